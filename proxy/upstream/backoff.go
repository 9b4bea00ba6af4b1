package upstream

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// maxBackoffs limits the scopes that a target remembers, because clients can choose them.
const maxBackoffs = 1024

// backoffs records until when a target should get no requests of some kind, such as those for one model.
type backoffs struct {
	// latest is the monoTime at which the last backoff ends, so that most requests need no lock.
	latest atomic.Int64
	// failures counts the consecutive requests that Record judged as failed. Once there are rowOfFailures, probeAt is the
	// monoTime at which the next request may test the target.
	failures atomic.Int32
	probeAt  atomic.Int64

	mu    sync.Mutex
	until map[string]monoTime
}

// BackOff starts a backoff for a scope of the Group's only target, unless a longer one is running. Like the target's
// health, it survives a deploy. If there are too many scopes, the one that ends first is forgotten.
func (g *Group) BackOff(scope string, length time.Duration) {
	b, until := &g.targets[0].backoffs, g.moment()+monoTime(length)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.until == nil {
		b.until = map[string]monoTime{}
	}
	b.until[scope] = max(until, b.until[scope])
	b.latest.Store(max(int64(until), b.latest.Load()))
	if len(b.until) <= maxBackoffs {
		return
	}
	first := scope
	for other, ends := range b.until {
		if ends < b.until[first] {
			first = other
		}
	}
	delete(b.until, first)
}

// Backoff returns how much longer the backoff for a scope lasts, or 0 if there is none.
func (g *Group) Backoff(scope string) time.Duration {
	b, now := &g.targets[0].backoffs, g.moment()
	if int64(now) >= b.latest.Load() {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Duration(max(0, b.until[scope]-now))
}

// Record notes the result of a request that the Group's only target has accepted, for Suspension.
func (g *Group) Record(status int, err error) {
	b := &g.targets[0].backoffs
	failed, isOurs := err.(*Error)
	switch {
	case err != nil && (!isOurs || failed.local || failed.Reason != Broken && failed.Reason != Timeout):
		// This error says nothing about the target.
	case err != nil, status == http.StatusBadGateway, status == http.StatusGatewayTimeout:
		if b.failures.Add(1) == rowOfFailures {
			b.probeAt.Store(int64(g.moment()) + int64(firstEjection))
		}
	case b.failures.Load() != 0:
		b.failures.Store(0)
	}
}

// Suspension returns how long to pass over a target that accepts requests but keeps failing them, or 0 if the caller
// may send one. One request per interval tests such a target, and any success ends the suspension.
func (g *Group) Suspension() time.Duration {
	b := &g.targets[0].backoffs
	if b.failures.Load() < rowOfFailures {
		return 0
	}
	now, at := int64(g.moment()), b.probeAt.Load()
	switch {
	case now < at:
		return time.Duration(at - now)
	case b.probeAt.CompareAndSwap(at, now+int64(firstEjection)):
		return 0
	}
	return firstEjection
}

// Overflow is the reason why a request moved past a target that serves it.
type Overflow string

// The reasons for an overflow, as they appear in metrics.
const (
	OverCap     Overflow = "cap"
	BackingOff  Overflow = "backoff"
	Overloaded  Overflow = "overloaded"
	Unreachable Overflow = "unreachable"
)

// Overflowed tells the observer of the Group's only target that a request moved past it.
func (g *Group) Overflowed(why Overflow) { g.targets[0].observer.Overflowed(why) }
