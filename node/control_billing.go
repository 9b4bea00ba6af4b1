package node

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// Balance implements admin.Balances.
func (c control) Balance(ctx context.Context, product, consumer string) (quota.Balance, bool, error) {
	c.n.cluster.Settle(ctx, product)
	now, err := c.refreshFor(ctx, product)
	if err != nil {
		return quota.Balance{}, false, err
	}
	if c.n.store.ConsumerOf(product, consumer) == nil {
		return quota.Balance{}, false, catalog.ErrNoConsumer
	}

	b, prepaid := c.n.store.BalanceAt(product, consumer, now)
	return b, prepaid, nil
}

// Balances implements admin.Balances.
func (c control) Balances(ctx context.Context, product, after string, n int) ([]quota.Balance, bool, error) {
	if after == "" { // once per listing, because it waits for a node that hangs
		c.n.cluster.Settle(ctx, product)
	}
	now, err := c.refreshFor(ctx, product)
	if err != nil {
		return nil, false, err
	}

	consumers := c.n.store.FindConsumers(product, catalog.ConsumerSearch{After: after}, n)
	list := make([]quota.Balance, len(consumers))
	for i, consumer := range consumers {
		list[i], _ = c.n.store.BalanceAt(product, consumer.ID, now)
	}
	return list, c.n.store.IsPrepaid(product), nil
}

// Owed implements admin.Balances.
func (c control) Owed(ctx context.Context, product, consumer string) uint64 {
	if e, ok := c.n.store.API(product); !ok || e.Draft.Offer == nil {
		return 0
	}

	now, _ := c.n.cluster.Refresh(ctx) // without a leader, the replica's own time is the best there is
	if consumer == "" {
		return c.n.store.LostUnits(now)[product]
	}
	b, _ := c.n.store.BalanceAt(product, consumer, now)
	return b.Lost + b.LostAllowance
}

// Refund implements admin.Balances.
func (c control) Refund(ctx context.Context, refund store.RefundCommand) ([]store.Refunded, []string, error) {
	c.n.cluster.Settle(ctx, refund.Product) // a node that is back may still account for its units
	_, err := c.API(ctx, refund.Product)
	if refund.Consumer != "" {
		_, err = c.Consumer(ctx, refund.Product, refund.Consumer)
	}
	if err != nil {
		return nil, nil, err
	}

	done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindRefund, Refund: refund, By: admin.Origin(ctx)})
	if err != nil {
		return nil, nil, err
	}

	list, err := c.n.store.Refunds(done.Index)
	if err != nil || len(list) == 0 {
		return nil, nil, err
	}
	return list, c.n.cluster.AwaitServed(ctx, done.Index), nil
}

// TopUp implements admin.Balances.
func (c control) TopUp(ctx context.Context, topUp store.TopUpCommand) (admin.ToppedUp, error) {
	if topUp.Amount < 0 { // reservations that have already ended must not block the correction
		c.n.cluster.Settle(ctx, topUp.Product)
	}
	if _, err := c.Consumer(ctx, topUp.Product, topUp.Consumer); err != nil {
		return admin.ToppedUp{}, err
	}

	done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindTopUp, TopUp: topUp, By: admin.Origin(ctx)})
	if err != nil {
		return admin.ToppedUp{}, err
	}
	if err := c.n.store.WaitApplied(ctx, done.Index); err != nil {
		return admin.ToppedUp{}, err
	}

	out := admin.ToppedUp{Repeated: done.Repeated, Pending: c.n.cluster.AwaitServed(ctx, done.Index)}
	out.Balance, out.Prepaid = c.n.store.Balance(topUp.Product, topUp.Consumer)
	return out, nil
}

// CheckDelete implements admin.Balances.
func (c control) CheckDelete(ctx context.Context, key string) error {
	now, err := c.refreshFor(ctx, key)
	if err != nil {
		return err
	}

	if err := c.n.store.CheckDeletable(key, now); err != nil {
		return &admin.Rejection{Conflict: true, Message: err.Error(), Class: errclass.Of(err)}
	}
	return nil
}

// HasBalances implements admin.Balances.
func (c control) HasBalances() bool { return c.n.store.HasBalances() }

// Losses implements admin.Losses.
func (c control) Losses(ctx context.Context, key string) []store.NamedLoss {
	now, _ := c.n.cluster.Refresh(ctx) // without a leader, the replica's own time is the best there is
	return c.n.store.Losses(key, now)
}

// HasPrepaidLosses implements admin.Losses. It scans the balances only to confirm what the latest search has found.
func (c control) HasPrepaidLosses(product string) bool {
	latest := c.n.losses.byProduct.Load()
	return latest != nil && (*latest)[product] > 0 && c.n.store.LostUnits(0)[product] > 0
}

// RefundLosses implements admin.Losses.
func (c control) RefundLosses(
	ctx context.Context, refund store.RefundLossesCommand,
) (*store.RefundedLosses, []string, error) {
	c.n.cluster.Settle(ctx, refund.Owner) // a node that is back may still account for its units
	if _, err := c.API(ctx, refund.Owner); err != nil {
		return nil, nil, err
	}

	command := store.Command{Kind: store.KindRefundLosses, RefundLosses: refund, By: admin.Origin(ctx)}
	applied, err := c.n.cluster.Apply(ctx, command)
	if err != nil {
		return nil, nil, err
	}

	done, err := c.n.store.RefundedLosses(applied.Index)
	if err != nil {
		return nil, nil, err
	}
	return done, c.n.cluster.AwaitServed(ctx, applied.Index), nil
}

// Usage implements admin.Usage.
func (c control) Usage(ctx context.Context, q usage.Query, group usage.Group, zone *time.Location) (usage.Sums, bool, error) {
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return usage.Sums{}, false, err
	}

	// Check both before summing. Otherwise a record that arrived in between would be omitted without a warning.
	pending := c.n.store.UsagePending(q, now)
	_, missing := c.n.store.Usage().Missing()
	q.Interrupted = ctx.Err
	sums, err := c.n.store.UsageSum(q, group, zone)
	if ctx.Err() != nil {
		return usage.Sums{}, false, admin.ErrSlowReport
	}
	if err != nil {
		return usage.Sums{}, false, err
	}

	_, exists := c.n.store.API(q.Owner)
	hasRecords := len(sums.Groups) > 0 || pending
	if !exists && !hasRecords { // a deleted API may still have records
		return usage.Sums{}, false, catalog.ErrNotFound
	}

	sums.Pending = pending
	return sums, !missing, nil
}

// RunningUsage implements admin.Usage.
func (c control) RunningUsage(ctx context.Context, key string) (*usage.Running, error) {
	c.n.cluster.Settle(ctx, key)
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	return c.n.store.RunningUsage(key, now), nil
}
