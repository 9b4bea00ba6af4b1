package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Cached addresses have fixed lifetimes, because the system resolver doesn't report TTLs.
const (
	// refreshAfter is the age at which addresses are refreshed in the background.
	refreshAfter = 15 * time.Second
	// staleAfter is the age at which requests wait for the refresh. They don't wait if the last lookup failed,
	// because the old addresses are then the best available.
	staleAfter = 30 * time.Second
	// retryAfter is the delay before a failed lookup is retried in the background.
	retryAfter = 5 * time.Second
	// slowFor is how long an address stays at the end of the dialing order after a slow or failed connection
	// attempt.
	slowFor = 30 * time.Second
)

// resolver resolves and caches a backend's addresses.
type resolver struct {
	network Network
	host    string
	timeout time.Duration
	now     func() time.Time
	known   atomic.Pointer[addresses]

	mu      sync.Mutex
	pending *lookup // the lookup in progress, if any
	slow    map[netip.Addr]time.Time
	turn    int
}

// addresses is the immutable result of a lookup.
type addresses struct {
	list []netip.Addr
	// found is the time of the last successful lookup, and tried is the time of the last attempt. Both are zero
	// for an IP literal.
	found, tried time.Time
	literal      bool
}

// failed reports whether the last lookup failed.
func (a *addresses) failed() bool { return a.tried.After(a.found) }

// lookup is a DNS lookup in progress, shared by all requests that need it.
type lookup struct {
	done chan struct{}
	err  error
}

func newResolver(cfg *Config, host string) *resolver {
	n := &resolver{network: cfg.Network, host: host, timeout: cfg.ConnectTimeout, now: cfg.Clock}
	if addr, err := netip.ParseAddr(host); err == nil {
		n.known.Store(&addresses{list: []netip.Addr{addr}, literal: true})
	}
	return n
}

// current returns the addresses, waiting for a lookup if necessary.
func (r *resolver) current(ctx context.Context) ([]netip.Addr, error) {
	known, pending := r.refresh()
	if pending == nil {
		return known.list, nil
	}

	select {
	case <-pending.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	known = r.known.Load()
	if known != nil {
		return known.list, nil
	}
	return nil, pending.err
}

// has reports whether the name still resolves to addr. It may wait for a lookup.
func (r *resolver) has(addr netip.Addr) bool {
	known := r.known.Load()
	if known == nil || known.literal {
		return true
	}

	known, pending := r.refresh()
	if pending != nil { // bounded by the lookup timeout
		<-pending.done
		known = r.known.Load()
	}
	return slices.Contains(known.list, addr)
}

// refresh returns the cached addresses and starts a lookup if one is due. If the addresses are missing or
// stale, it also returns the lookup, which the caller must wait for.
func (r *resolver) refresh() (*addresses, *lookup) {
	known := r.known.Load()
	if known == nil {
		return nil, r.startLookup()
	}
	if known.literal {
		return known, nil
	}

	now := r.now()
	due := refreshAfter
	if known.failed() {
		due = retryAfter
	}
	if now.Sub(known.tried) < due {
		return known, nil
	}

	pending := r.startLookup()
	if known.failed() || now.Sub(known.found) < staleAfter {
		pending = nil
	}
	return known, pending
}

// startLookup starts a lookup, or returns the one in progress. Its goroutine only refers to r and finishes within the
// timeout.
func (r *resolver) startLookup() *lookup {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending != nil {
		return r.pending
	}

	l := &lookup{done: make(chan struct{})}
	r.pending = l
	go func() {
		defer close(l.done)
		ctx, cancel := context.WithTimeout(context.Background(), r.timeout)
		defer cancel()
		list, err := r.network.LookupNetIP(ctx, "ip", r.host)

		r.mu.Lock()
		defer r.mu.Unlock()
		r.pending = nil
		l.err = r.storeResult(list, err)
	}()
	return l
}

func (r *resolver) storeResult(list []netip.Addr, err error) error {
	now := r.now()
	if err == nil && len(list) == 0 {
		err = errors.New("no address")
	}
	if err != nil {
		if old := r.known.Load(); old != nil {
			r.known.Store(&addresses{list: old.list, found: old.found, tried: now})
		}
		return fmt.Errorf("looking up %s: %w", r.host, err)
	}

	unmapped := make([]netip.Addr, len(list))
	for i, a := range list {
		unmapped[i] = a.Unmap()
	}
	r.known.Store(&addresses{list: unmapped, found: now, tried: now})
	for a := range r.slow {
		if !slices.Contains(unmapped, a) {
			delete(r.slow, a)
		}
	}
	return nil
}

// order sorts the addresses for dialing. It rotates the starting address, alternates IPv4 and IPv6 (RFC 8305),
// and puts recently slow or failed addresses last.
func (r *resolver) order(list []netip.Addr) []netip.Addr {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(list) < 2 {
		return list
	}

	r.turn++
	var firstFamily, otherFamily, slowOnes []netip.Addr
	now := r.now()
	turn := r.turn % len(list)
	for i := range list {
		a := list[(turn+i)%len(list)]
		switch at, slow := r.slow[a]; {
		case slow && now.Sub(at) < slowFor:
			slowOnes = append(slowOnes, a)
		case len(firstFamily) == 0 || a.Is4() == firstFamily[0].Is4():
			firstFamily = append(firstFamily, a)
		default:
			otherFamily = append(otherFamily, a)
		}
	}

	ordered := make([]netip.Addr, 0, len(list))
	for i := range max(len(firstFamily), len(otherFamily)) {
		if i < len(firstFamily) {
			ordered = append(ordered, firstFamily[i])
		}
		if i < len(otherFamily) {
			ordered = append(ordered, otherFamily[i])
		}
	}
	return append(ordered, slowOnes...)
}

// markSlow records whether connecting to an address was slow or failed.
func (r *resolver) markSlow(addr netip.Addr, slow bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slow {
		delete(r.slow, addr)
		return
	}
	if r.slow == nil {
		r.slow = map[netip.Addr]time.Time{}
	}
	r.slow[addr] = r.now()
}
