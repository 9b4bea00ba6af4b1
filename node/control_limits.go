package node

import (
	"context"
	"slices"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// Quota implements admin.Control.
func (c control) Quota(ctx context.Context, key string) ([]quota.Reading, error) {
	c.n.cluster.Settle(ctx, key)
	now, err := c.refreshFor(ctx, key)
	if err != nil {
		return nil, err
	}
	return withoutBalances(c.n.store.Readings(key, now)), nil
}

// Callers implements admin.Quotas.
func (c control) Callers(ctx context.Context, key string, value func(quota.By) []byte) ([]quota.Reading, error) {
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	return withoutBalances(c.n.store.CallerReadings(key, now, value)), nil
}

// Top implements admin.Quotas.
func (c control) Top(ctx context.Context, key string, n int, nearest bool) ([]quota.CallerReading, error) {
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return nil, err
	}

	order := quota.MostUsed
	if nearest {
		order = quota.Nearest
	}

	top := c.n.store.TopCallers(key, now, n, order)
	c.n.store.NameCallers(key, top)
	return top, nil
}

// ResetQuota implements admin.Quotas.
func (c control) ResetQuota(ctx context.Context, t quota.Target, value []byte) error {
	return c.changeWindow(ctx, store.Command{Kind: store.KindReset, Target: t}, value)
}

// AdjustQuota implements admin.Quotas.
func (c control) AdjustQuota(ctx context.Context, t quota.Target, value []byte, add int64) error {
	return c.changeWindow(ctx, store.Command{Kind: store.KindAdjust, Target: t, Add: add}, value)
}

// changeWindow resets or adjusts the current window, and waits until all reachable members have applied the
// change.
func (c control) changeWindow(ctx context.Context, cmd store.Command, value []byte) error {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return err
	}

	rule, ok := c.n.store.QuotaRule(cmd.Target.Owner, cmd.Target.Name)
	if !ok {
		if _, exists := c.n.store.API(cmd.Target.Owner); !exists {
			return catalog.ErrNotFound
		}
		return quota.ErrNoLimit
	}

	if rule.Meter && cmd.Kind == store.KindAdjust {
		return &admin.Rejection{Message: "this is a meter, which only counts and has no limit to adjust"}
	}
	if rule.IsBucket() && cmd.Kind == store.KindAdjust {
		return &admin.Rejection{Message: "this is a token bucket, which has no window to adjust; reset it to fill it"}
	}

	if store.HasNamedCallers(rule.By) && len(value) <= store.MaxCallerBytes {
		cmd.Caller = string(value)
	}
	if rule.By == quota.ByKey {
		c.n.store.NameKeys(cmd.Target.Owner, &cmd.Caller)
	}

	cmd.Target.Name = rule.Limit.Name()
	if rule.By != quota.ByAll {
		cmd.Target.Caller = quota.DigestOf(rule.Seed, value)
		c.n.cluster.Settle(ctx, cmd.Target.Owner) // the window may exist only in an unreported bulk lease
	}

	cmd.By = admin.Origin(ctx)
	done, err := c.n.cluster.Apply(ctx, cmd)
	if err == nil {
		c.n.cluster.AwaitServed(ctx, done.Index)
	}
	return err
}

// InFlight implements admin.Quotas.
func (c control) InFlight(ctx context.Context, key string) (limits []quota.Limit, uses []slots.Use, missing []string) {
	limits, uses, missing = c.slotsInUse(ctx, key)

	var keys []*string
	for i := range uses {
		if uses[i].Limit.By == quota.ByKey {
			keys = append(keys, &uses[i].Caller)
		}
	}
	c.n.store.NameKeys(key, keys...)
	return limits, uses, missing
}

// slotsInUse is like InFlight, but identifies keys by their counter IDs.
func (c control) slotsInUse(ctx context.Context, key string) (limits []quota.Limit, uses []slots.Use, missing []string) {
	entry, _ := c.n.store.API(key)
	limits = slices.DeleteFunc(slices.Clone(entry.Deployed.Limits), func(l quota.Limit) bool { return !l.InFlight })
	if len(limits) > 0 {
		uses, missing = c.n.cluster.SlotsInUse(ctx, key)
	}
	return limits, uses, missing
}

// Overrides implements admin.Overrides.
func (c control) Overrides(_ context.Context, key string) []store.Override {
	return c.n.store.Overrides(key)
}

// StoredOverrides implements admin.Overrides.
func (c control) StoredOverrides(key string) []quota.Override { return c.n.store.StoredOverrides(key) }

// ChangeOverride implements admin.Overrides.
func (c control) ChangeOverride(ctx context.Context, change store.OverrideCommand) (pending []string, err error) {
	done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindOverride, Override: change, By: admin.Origin(ctx)})
	if err != nil {
		return nil, err
	}
	return c.n.cluster.AwaitServed(ctx, done.Index), nil
}

// Budgets implements admin.Keys.
func (c control) Budgets(ctx context.Context, ids []string) (map[string]quota.Budget, error) {
	c.n.cluster.Settle(ctx, quota.Budgets)
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return nil, err
	}

	all := make(map[string]quota.Budget, len(ids))
	for _, id := range ids {
		all[id] = c.n.store.Budget(id, now)
	}
	return all, nil
}

// withoutBalances removes the meter that records what balances pay, which is not a limit that anyone configured.
func withoutBalances(list []quota.Reading) []quota.Reading {
	return slices.DeleteFunc(list, func(r quota.Reading) bool { return r.Prepaid })
}
