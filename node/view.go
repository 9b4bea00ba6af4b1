package node

import (
	"context"
	"math"
	"sync"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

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

func (v view) Consumers(key string, by catalog.ConsumerSearch) []*catalog.Consumer {
	return v.store.FindConsumers(key, by, math.MaxInt)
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

// Backends implements admin.Overviews.
func (c control) Backends(ctx context.Context, key string) (traffic []cluster.TargetTraffic, down []admin.DownTarget, missing []string) {
	responses, missing := c.n.cluster.Overview(ctx)
	for _, response := range responses {
		for _, t := range response.Traffic {
			if t.API == key {
				traffic = append(traffic, t)
			}
		}
		for _, t := range response.Down {
			if t.API == key {
				down = append(down, admin.DownTarget{API: key, Target: t.Target, Node: response.Node, Since: t.Since})
			}
		}
	}
	return traffic, down, missing
}
