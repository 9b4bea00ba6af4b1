package node

import (
	"context"
	"slices"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
)

// Balance implements admin.Balances.
func (c control) Balance(ctx context.Context, product, consumer string) (quota.Balance, bool, error) {
	c.n.cluster.Settle(ctx, product)
	now, err := c.refreshed(ctx, product)
	if err != nil {
		return quota.Balance{}, false, err
	}
	if c.n.store.ConsumerOf(product, consumer) == nil {
		return quota.Balance{}, false, catalog.ErrNoConsumer
	}
	b, prepaid := c.n.store.BalanceAt(product, consumer, now)
	return b, prepaid, nil
}

// refreshed brings the replica up to date, checks that a product exists, and returns the cluster time.
func (c control) refreshed(ctx context.Context, product string) (now int64, err error) {
	now, err = c.n.cluster.Refresh(ctx)
	if err != nil {
		return 0, err
	}
	if _, ok := c.n.store.API(product); !ok {
		return 0, catalog.ErrNotFound
	}
	return now, nil
}

// Balances implements admin.Balances.
func (c control) Balances(ctx context.Context, product, after string, n int) ([]quota.Balance, bool, error) {
	if after == "" { // once per listing, because it waits for a node that hangs
		c.n.cluster.Settle(ctx, product)
	}
	now, err := c.refreshed(ctx, product)
	if err != nil {
		return nil, false, err
	}
	consumers := c.n.store.FindConsumers(product, catalog.ConsumerSearch{After: after}, n)
	list := make([]quota.Balance, len(consumers))
	for i, one := range consumers {
		list[i], _ = c.n.store.BalanceAt(product, one.ID, now)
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
	now, err := c.refreshed(ctx, key)
	if err != nil {
		return err
	}
	list := c.n.store.Balances(key)
	for i, b := range list {
		if b.Reserved > 0 { // its node may have fallen silent since the latest command
			list[i], _ = c.n.store.BalanceAt(key, b.Consumer, now)
		}
	}
	if err := store.CheckDeletable(list); err != nil {
		return &admin.Rejection{Conflict: true, Message: err.Error(), Class: errclass.Of(err)}
	}
	return nil
}

// HasBalances implements admin.Balances.
func (c control) HasBalances() bool { return len(c.n.store.Balances("")) > 0 }

// Balance implements plugin.Usage.
func (u *customerUsage) Balance(product, consumer string) uint64 {
	b, _ := u.n.store.Balance(product, consumer)
	return b.Free
}

// Units implements plugin.Usage.
func (u *customerUsage) Units() *currency.Index { return u.n.units.Load() }

// withoutBalances removes the meter that records what balances pay, which is not a limit that anyone configured.
func withoutBalances(list []quota.Reading) []quota.Reading {
	return slices.DeleteFunc(list, func(r quota.Reading) bool { return r.Prepaid })
}

// publishLowBalance publishes the event about a balance that has fallen below its threshold.
func (e *events) publishLowBalance(one *quota.Event) {
	low := one.Low
	event := api.Event{Type: api.EventLowBalance, Domain: one.Owner, Consumer: low.Consumer, Balance: &low.Balance, LowBalance: low.Threshold, WindowID: one.Window}
	event.Unit = e.units().OfCost(one.Owner)
	e.broadcast(event)
	if !e.leads() {
		return
	}
	if e.mayLog() {
		e.logger.Warn("a prepaid balance is low", "domain", one.Owner, "consumer", low.Consumer, "balance", low.Balance, "lowBalance", low.Threshold, unitAttr(event.Unit))
	}
	if e.hook != nil && !e.hook.Enqueue(event) {
		e.dropped.Inc()
	}
}
