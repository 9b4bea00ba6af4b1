package store

import (
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// The catalog says which keys have a budget, and package quota counts them. The functions in this file keep the two in
// step within each log entry.

// maxSweptPerEntry limits how many consumers' keys one log entry sweeps, because many keys can expire together.
const maxSweptPerEntry = 100

// sweepKeys frees the state of disposable keys that have expired. An idle cluster does so with its checkpoints.
func (s *state) sweepKeys(res *Result) {
	swept := s.catalog.SweepKeys(s.quota.Now(), maxSweptPerEntry, func(id string) quota.Budget {
		b, _ := s.quota.Budget(id, s.quota.Now())
		return b
	})

	for i := range swept {
		s.former = append(s.former, s.changedSince(consumersBefore{some: swept[i : i+1]})...)
		s.followConsumers(swept[i:i+1], res)
	}
}

// followConsumers updates budgets and overrides after some consumers of one API or product have been changed or
// deleted. It takes their previous versions, and must not be called for consumers that have moved.
func (s *state) followConsumers(previous []*catalog.Consumer, res *Result) {
	if s.level < Level8 {
		return
	}

	var deleted []*catalog.Consumer
	keys := map[string]bool{}
	for _, old := range previous {
		current := s.catalog.Consumer(old.Owner, old.ID)
		s.followBudgets(old.OpenBudgets(), current.OpenBudgets(), res)
		for _, id := range old.CountersMissingFrom(current) {
			keys[id] = true
		}
		if current == nil {
			deleted = append(deleted, old)
		}
	}

	if len(deleted)+len(keys) > 0 {
		s.dropOverrides(previous[0].Owner, deleted, keys, res)
	}
}

// followBudgets applies the difference between two results of Consumer.OpenBudgets.
func (s *state) followBudgets(before, after map[string]uint64, res *Result) {
	for _, id := range slices.Sorted(maps.Keys(before)) {
		if after[id] == 0 {
			s.quota.DeleteBudget(id)
		}
	}

	for _, id := range slices.Sorted(maps.Keys(after)) {
		if after[id] == before[id] {
			continue
		}
		first := s.quota.SetBudget(id, after[id])
		if first {
			res.Rules = append(res.Rules, quota.Budgets)
		}
	}
}

// Budget returns the budget with a key's CounterID at cluster time now, in ms. The result is zero if the budget has
// been closed.
func (s *Store) Budget(id string, now int64) quota.Budget {
	return read(s, func(st *state) quota.Budget {
		b, _ := st.quota.Budget(id, now)
		return b
	})
}
