package upstream

import (
	"cmp"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// maxBackoffs limits the scopes that a target remembers, and maxSizes the request sizes in each, because clients can choose both.
const (
	maxBackoffs = 1024
	maxSizes    = 8
)

// backoffs records until when a target should get no requests of some kind, such as those for one model.
type backoffs struct {
	// latest is the monoTime at which the last backoff ends, so that most requests need no lock.
	latest atomic.Int64
	// failures counts the consecutive requests that Record judged as failed. Once there are failureThreshold, probeAt is the
	// monoTime at which the next request may test the target.
	failures atomic.Int32
	probeAt  atomic.Int64

	mu     sync.Mutex
	scopes map[string][]backoff
	// failed lists up to failureThreshold of the callers whose requests are among the failures.
	failed []string
}

// backoff applies to the requests that are not clearly smaller than the one that caused it.
type backoff struct {
	until monoTime
	size  Size
}

// Size measures a request that a target may reject as too large. A backoff with the zero Size applies to all requests.
type Size struct {
	// Bytes is the length of the body, and Output is how much the request asks for, in any unit. Either is 0 if unknown.
	Bytes, Output int64
}

// clearlySmaller reports whether s is less than half of other in one respect, by at least a margin.
func (s Size) clearlySmaller(other Size) bool {
	const margin = 1024
	smallerBody := s.Bytes > 0 && 2*s.Bytes+margin <= other.Bytes
	smallerOutput := 2*s.Output+margin <= other.Output
	return smallerBody || smallerOutput
}

// BackOff starts a backoff for a scope of the Group's only target. Like the target's health, it survives a deploy. If there
// are too many backoffs, the one that ends first is forgotten.
func (g *Group) BackOff(scope string, size Size, length time.Duration) {
	b := &g.targets[0].backoffs
	now := g.monoNow()
	until := now + monoTime(length)

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.scopes == nil {
		b.scopes = map[string][]backoff{}
	}
	list := append(b.scopes[scope], backoff{until, size})
	slices.SortFunc(list, func(x, y backoff) int { return cmp.Compare(y.until, x.until) })
	b.scopes[scope] = list[:min(len(list), maxSizes)]
	b.latest.Store(max(int64(until), b.latest.Load()))
	if len(b.scopes) <= maxBackoffs {
		return
	}

	first := scope
	for other, list := range b.scopes {
		if list[0].until < b.scopes[first][0].until {
			first = other
		}
	}
	delete(b.scopes, first)
}

// Backoff returns how much longer a request of that size must stay away from a scope, or 0 if it may be sent.
func (g *Group) Backoff(scope string, size Size) time.Duration {
	b := &g.targets[0].backoffs
	now := g.monoNow()
	if int64(now) >= b.latest.Load() {
		return 0
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	for _, running := range b.scopes[scope] {
		if !size.clearlySmaller(running.size) {
			return time.Duration(max(0, running.until-now))
		}
	}
	return 0
}

// Record notes the result of a request that the Group's only target has accepted, for Suspension. The caller function
// identifies who sent it.
func (g *Group) Record(status int, err error, caller func() string) {
	b := &g.targets[0].backoffs
	switch {
	case err != nil && !isTargetFault(err, Broken, Timeout):
	// This error says nothing about the target.
	case err != nil,
		status == http.StatusInternalServerError, status == http.StatusBadGateway, status == http.StatusGatewayTimeout:
		b.fail(caller(), g.monoNow())
	case b.failures.Load() != 0:
		b.failures.Store(0)
	}
}

func (b *backoffs) fail(caller string, now monoTime) {
	b.mu.Lock()
	defer b.mu.Unlock()

	switch b.failures.Add(1) {
	case 1:
		b.failed = b.failed[:0]
	case failureThreshold:
		b.probeAt.Store(int64(now) + int64(firstEjection))
	}
	if len(b.failed) < failureThreshold && !slices.Contains(b.failed, caller) {
		b.failed = append(b.failed, caller)
	}
}

// suspends reports whether the failures speak for a caller. A few callers may have composed requests that fail, so they
// suspend the target only for themselves.
func (b *backoffs) suspends(caller string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.failed) == failureThreshold || slices.Contains(b.failed, caller)
}

// Suspension returns how long a caller should pass over a target that accepts requests but keeps failing them, or 0 if it
// may send one. One request per interval tests such a target, and any success ends the suspension.
func (g *Group) Suspension(caller func() string) time.Duration {
	b := &g.targets[0].backoffs
	if b.failures.Load() < failureThreshold || !b.suspends(caller()) {
		return 0
	}

	now := int64(g.monoNow())
	at := b.probeAt.Load()
	switch {
	case now < at:
		return time.Duration(at - now)
	case b.probeAt.CompareAndSwap(at, now+int64(firstEjection)):
		return 0
	}
	return firstEjection
}

// FailoverReason is the reason why a request moved past a target that serves it.
type FailoverReason string

// The reasons for a failover, as they appear in metrics.
const (
	OverCap     FailoverReason = "cap"
	BackingOff  FailoverReason = "backoff"
	Overloaded  FailoverReason = "overloaded"
	Unreachable FailoverReason = "unreachable"
	// AccountRejected means that a provider did not accept the gateway's key, or that its account is empty.
	AccountRejected FailoverReason = "account"
)

// FailedOver tells the observer of the Group's only target that a request moved past it.
func (g *Group) FailedOver(why FailoverReason) { g.targets[0].observer.FailedOver(why) }
