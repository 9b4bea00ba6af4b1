package admin

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Keys is the part of Control that looks up API keys and their budgets.
type Keys interface {
	// FindKeys returns the keys that a name may refer to at an API or product; see catalog.State.FindKeys. It only
	// consults the local replica.
	FindKeys(key, name string) []catalog.OwnedKey
	// Budgets returns the budgets with these counter IDs. A closed budget is zero.
	Budgets(ctx context.Context, ids []string) (map[string]quota.Budget, error)
}

// describeConsumers converts consumers for a response. It asks the cluster only if a key has a budget.
func (s *server) describeConsumers(r *request, list ...*catalog.Consumer) (out []api.Consumer, err error) {
	var ids []string
	for _, c := range list {
		for id := range c.OpenBudgets() {
			ids = append(ids, id)
		}
	}
	var budgets map[string]quota.Budget
	if ids != nil {
		if budgets, err = s.Control.Budgets(r.Context(), ids); err != nil {
			return nil, err
		}
	}

	out = make([]api.Consumer, len(list))
	for i, c := range list {
		out[i] = newConsumer(c)
		out[i].Keys = make([]api.Key, len(c.Keys))
		for at := range c.Keys {
			out[i].Keys[at] = describeKey(&c.Keys[at], budgets)
			if budget := &out[i].Keys[at].Budget; budget.Units != 0 {
				budget.Unit = s.Control.Units(r.Context()).OfCost(c.Owner)
			}
		}
	}
	return out, nil
}

// describeKey converts a key, given the open budgets by counter ID.
func describeKey(k *catalog.Key, budgets map[string]quota.Budget) api.Key {
	out := api.Key{
		Prefix:    k.Prefix,
		CreatedAt: time.UnixMilli(k.Created).UTC().Format(timeForm),
		ExpiresAt: k.Expires().String(),
		Name:      k.Name(),
		Scopes:    api.NewScopes(k.Scopes()...),
	}
	if k.LastUsed != 0 {
		out.LastUsedAt = time.Unix(k.LastUsed, 0).UTC().Format(time.RFC3339)
	}
	if k.Budget() == 0 {
		return out
	}

	b := budgets[k.CounterID()]
	if b.Units == 0 {
		b, _ = k.FinalBudget()
	}
	out.Budget = api.KeyBudget{Units: k.Budget(), Used: b.Used, Reserved: b.Reserved, Lost: b.Lost}
	return out
}
