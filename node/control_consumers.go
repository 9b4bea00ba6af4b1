package node

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// KeyChanges implements admin.Backups.
func (c control) KeyChanges(
	ctx context.Context, b *store.Restorable,
) (list []store.KeyChange, restored, ended int, err error) {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return nil, 0, 0, err
	}
	return c.n.store.KeyChanges(b)
}

// Consumers implements admin.Consumers.
func (c control) Consumers(
	ctx context.Context, owner string, search catalog.ConsumerSearch, n int,
) ([]*catalog.Consumer, error) {
	if _, err := c.API(ctx, owner); err != nil {
		return nil, err
	}
	return c.n.store.FindConsumers(owner, search, n), nil
}

// Consumer implements admin.Consumers.
func (c control) Consumer(ctx context.Context, owner, id string) (*catalog.Consumer, error) {
	if _, err := c.API(ctx, owner); err != nil {
		return nil, err
	}
	if found := c.n.store.ConsumerOf(owner, id); found != nil {
		return found, nil
	}
	return nil, catalog.ErrNoConsumer
}

// ChangeConsumer implements admin.Consumers.
func (c control) ChangeConsumer(ctx context.Context, change catalog.ConsumerCommand) (pending []string, err error) {
	if _, err := c.API(ctx, change.Owner); err != nil {
		return nil, err
	}
	if c.n.store.Level() < store.Level6 { // older members cannot decode a partial update
		change = change.Resolved(c.n.store.ConsumerOf(change.Owner, change.ID))
	}

	done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindConsumer, Consumer: change, By: admin.Origin(ctx)})
	if err != nil {
		return nil, err
	}
	return c.n.cluster.AwaitServed(ctx, done.Index), nil
}

// TakeIn implements admin.Consumers.
func (c control) TakeIn(
	ctx context.Context, owner string, list []catalog.ConsumerImport, dryRun bool,
) (admin.Imported, error) {
	if _, err := c.API(ctx, owner); err != nil {
		return admin.Imported{}, err
	}

	changed, changes, faults := c.n.store.PlanConsumerImport(owner, list)
	if faults != nil || changed == nil {
		return admin.Imported{Changes: changes, Faults: faults}, nil
	}

	change := catalog.ImportConsumers(owner, changed)
	change.By = admin.Origin(ctx)
	cmd := store.Command{Kind: store.KindCatalog, Catalog: &change}
	if size := len(cmd.Append(nil)); size > store.MaxCommandBytes {
		parts := size/store.MaxCommandBytes + 1
		return admin.Imported{}, invalidf("%d consumers are too many for one change: split the list into %d parts",
			len(changed), parts)
	}
	if dryRun {
		return admin.Imported{Changes: changes}, nil
	}

	done, err := c.n.cluster.Apply(ctx, cmd)
	if err != nil {
		return admin.Imported{}, err
	}
	return admin.Imported{Changes: changes, Pending: c.n.cluster.AwaitServed(ctx, done.Index)}, nil
}

// MoveConsumers implements admin.Consumers.
func (c control) MoveConsumers(ctx context.Context, apiName, product string) (moved int, late []string, err error) {
	for _, key := range []string{apiName, product} {
		if _, err := c.API(ctx, key); err != nil {
			return 0, nil, err
		}
	}

	moved = c.n.store.CountConsumers(apiName)
	change := func(cmd catalog.Command) (uint64, error) {
		cmd.By = admin.Origin(ctx)
		done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindCatalog, Catalog: &cmd})
		return done.Index, err
	}

	index, err := change(catalog.Move(apiName, product))
	if err != nil || !c.n.store.Moving(apiName, product) {
		return moved, nil, err
	}

	// A node that has not applied the move does not count requests against the product, so we don't carry the
	// counts over while such a node is serving. An unreachable node is different: it can only spend its leases,
	// which already count as used. Waiting for that node would give the consumers a fresh quota for as long as
	// it is down.
	late = c.n.cluster.AwaitServed(ctx, index)
	silent := c.n.cluster.RecallLeases(ctx, apiName, product)
	if slices.ContainsFunc(late, func(id string) bool { return !slices.Contains(silent, id) }) {
		return moved, late, nil
	}

	index, err = change(catalog.Carry(apiName, product))
	if err == nil {
		c.n.cluster.AwaitServed(ctx, index)
	}
	return moved, nil, err
}

// SuspensionChanges implements admin.Backups.
func (c control) SuspensionChanges(b *store.Restorable) store.SuspensionChanges {
	return c.n.store.SuspensionChanges(b)
}

// FindKeys implements admin.Keys.
func (c control) FindKeys(key, name string) []catalog.OwnedKey {
	return c.n.store.Catalog().FindKeys(key, name)
}

// FindCaller implements admin.Quotas.
func (c control) FindCaller(ctx context.Context, key, name string) (*catalog.Consumer, error) {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return nil, err
	}
	return c.n.store.FindCaller(key, name), nil
}

// LabelValues implements admin.Quotas.
func (c control) LabelValues(key, label string, visible func(product string) bool) (map[string]bool, bool) {
	return c.n.store.LabelValues(key, label, visible)
}

// SharesLabelValue implements admin.Quotas.
func (c control) SharesLabelValue(key, label, value string, visible func(product string) bool) bool {
	return c.n.store.SharesLabelValue(key, label, value, visible)
}

// maxSettled bounds the APIs and products for which one View asks all members. For any others, the members' latest
// periodic reports apply.
const maxSettled = 32

// View implements admin.Replica.
func (c control) View(ctx context.Context, settle ...string) (admin.View, error) {
	var wg sync.WaitGroup
	for _, key := range settle[:min(len(settle), maxSettled)] {
		wg.Go(func() { c.n.cluster.Settle(ctx, key) })
	}
	wg.Wait()

	now, err := c.n.cluster.Refresh(ctx)
	return view{c.n.store, now}, err
}

// view implements admin.View.
type view struct {
	store *store.Store
	now   int64
}

func (v view) Now() int64 { return v.now }

func (v view) Consumers(key string, search catalog.ConsumerSearch) []*catalog.Consumer {
	return v.store.FindConsumers(key, search, math.MaxInt)
}

func (v view) FindCaller(key, name string) *catalog.Consumer { return v.store.FindCaller(key, name) }

func (v view) Readings(key string) []quota.Reading {
	return withoutBalances(v.store.Readings(key, v.now))
}

func (v view) CallerReadings(key string, value func(quota.By) []byte) []quota.Reading {
	return withoutBalances(v.store.CallerReadings(key, v.now, value))
}

func (v view) Balance(product, consumer string) quota.Balance {
	b, _ := v.store.BalanceAt(product, consumer, v.now)
	return b
}

func (v view) FreeUnits(product string) map[string]uint64 { return v.store.FreeUnits(product) }

func (v view) Version() store.Version { return v.store.Version() }
