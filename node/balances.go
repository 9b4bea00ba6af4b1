package node

import (
	"context"
	"slices"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
)

// Balance implements admin.Balances.
func (c control) Balance(ctx context.Context, product, consumer string) (quota.Balance, bool, error) {
	c.n.cluster.Settle(ctx, product)
	if _, err := c.Consumer(ctx, product, consumer); err != nil {
		return quota.Balance{}, false, err
	}
	b, prepaid := c.n.store.Balance(product, consumer)
	return b, prepaid, nil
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
	if _, err := c.Domain(ctx, key); err != nil {
		return err
	}
	if err := store.CheckDeletable(c.n.store.Balances(key)); err != nil {
		return &admin.Rejection{Conflict: true, Message: err.Error()}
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

// withoutBalances removes the meter that records what balances pay, which is not a limit that anyone configured.
func withoutBalances(list []quota.Reading) []quota.Reading {
	return slices.DeleteFunc(list, func(r quota.Reading) bool { return r.Prepaid })
}

// publishLowBalance publishes the event about a balance that has fallen below its threshold.
func (e *events) publishLowBalance(one *quota.Event) {
	low := one.Low
	event := api.Event{Type: api.EventLowBalance, Domain: one.Domain, Consumer: low.Consumer, Balance: &low.Balance, LowBalance: low.Threshold, WindowID: one.Window}
	e.broadcast(event)
	if !e.leads() {
		return
	}
	if e.mayLog() {
		e.logger.Warn("a prepaid balance is low", "domain", one.Domain, "consumer", low.Consumer, "balance", low.Balance, "lowBalance", low.Threshold)
	}
	if e.hook != nil && !e.hook.Enqueue(event) {
		e.dropped.Inc()
	}
}
