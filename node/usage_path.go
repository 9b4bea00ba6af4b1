package node

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

const (
	// usageMaxAge is how old the counts at a usagePath may be. However many customers poll, a node asks the cluster
	// only once in that time for each API or product.
	usageMaxAge = 900 * time.Millisecond
	// historyShare is the inverse of the share of its time that a node may spend on rereading one limit's records.
	historyShare = 20
	// usageKept is how long a node keeps what no customer has asked for.
	usageKept = 10 * time.Minute
)

var errUsageSlow = errors.New("the usage could not be read in time")

// customerUsage implements plugin.Usage.
type customerUsage struct {
	n *Node
	// synced holds, per API or product, the cluster time at which this replica had all nodes' reports.
	synced    loadCache[string, int64]
	histories loadCache[historyKey, versionedHistory]
}

type historyKey struct {
	owner string
	limit quota.LimitName
}

type versionedHistory struct {
	*usage.History
	version int64
}

// Current implements plugin.Usage.
func (u *customerUsage) Current(owner string, caller func(quota.By) []byte) (int64, []quota.Reading, error) {
	now, err := u.sync(owner)
	if err != nil {
		return 0, nil, err
	}
	return now, u.n.store.CallerReadings(owner, now, caller), nil
}

// Budget implements plugin.Usage.
func (u *customerUsage) Budget(id string) (quota.Budget, error) {
	now, err := u.sync(quota.Budgets)
	if err != nil {
		return quota.Budget{}, err
	}
	return u.n.store.Budget(id, now), nil
}

// sync returns a recent cluster time at which this replica had all nodes' reports for an API or product.
func (u *customerUsage) sync(owner string) (int64, error) {
	isFresh := func(last *result[int64]) bool { return time.Since(last.began) < usageMaxAge }
	return u.synced.get(owner, u.n.cfg.QuotaWait, isFresh, func() (int64, error) {
		ctx, cancel := context.WithTimeout(context.Background(), refreshTimeout)
		defer cancel()
		u.n.cluster.Settle(ctx, owner)
		return u.n.cluster.Refresh(ctx)
	})
}

// History implements plugin.Usage.
func (u *customerUsage) History(owner string, limit quota.LimitName, caller []byte) ([]usage.Total, error) {
	files := u.n.store.Usage()
	version := files.Version()
	isFresh := func(last *result[versionedHistory]) bool {
		unchanged := last.err == nil && last.value.version == version
		return unchanged || time.Since(last.began) < max(usageMaxAge, historyShare*last.took)
	}

	h, err := u.histories.get(historyKey{owner, limit}, u.n.cfg.QuotaWait, isFresh, func() (versionedHistory, error) {
		h, err := files.History(owner, limit, u.n.cfg.Clock())
		return versionedHistory{h, version}, err
	})
	if err != nil {
		return nil, err
	}
	return h.Of(caller), nil
}

// loadCache lets concurrent requests share one result per key.
type loadCache[K comparable, V any] struct {
	mu      sync.Mutex
	results map[K]*result[V]
	swept   time.Time
}

// result is the outcome of one load. Apart from lastUsed, which loadCache.mu protects, it may be read once done is closed.
type result[V any] struct {
	done            chan struct{}
	value           V
	err             error
	began, lastUsed time.Time
	took            time.Duration
}

func (r *result[V]) isDone() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// get returns the key's latest result if that is fresh, even if it is an error. Otherwise it calls load, unless another
// request is already doing so, for which it waits up to the timeout.
func (s *loadCache[K, V]) get(key K, timeout time.Duration, isFresh func(*result[V]) bool, load func() (V, error)) (V, error) {
	r, mustLoad := s.claim(key, isFresh)
	if mustLoad {
		defer close(r.done)
		r.value, r.err = load()
		r.took = time.Since(r.began)
		return r.value, r.err
	}

	select {
	case <-r.done:
		return r.value, r.err
	case <-time.After(timeout):
		var zero V
		return zero, errUsageSlow
	}
}

// claim returns the result to use, and whether the caller has to load it.
func (s *loadCache[K, V]) claim(key K, isFresh func(*result[V]) bool) (r *result[V], mustLoad bool) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.results == nil {
		s.results = map[K]*result[V]{}
	}
	if now.Sub(s.swept) > usageKept {
		s.swept = now
		maps.DeleteFunc(s.results, func(_ K, r *result[V]) bool { return now.Sub(r.lastUsed) > usageKept })
	}

	r = s.results[key]
	isStale := r != nil && r.isDone() && !isFresh(r)
	mustLoad = r == nil || isStale
	if mustLoad {
		r = &result[V]{done: make(chan struct{}), began: now}
		s.results[key] = r
	}
	r.lastUsed = now
	return r, mustLoad
}

// Balance implements plugin.Usage.
func (u *customerUsage) Balance(product, consumer string) uint64 {
	b, _ := u.n.store.Balance(product, consumer)
	return b.Free
}

// Units implements plugin.Usage.
func (u *customerUsage) Units() *currency.Index { return u.n.units.Load() }
