package upstream

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// These constants control how a Group ejects targets and takes them back.
const (
	// rowOfFailures is the number of failures in a row that eject a target. Failures are: failed
	// connections; responses with 502, 503 or 504; and calls for which the gateway itself responds
	// with such a status, because the target sent no response or an invalid response. A 500 is no
	// failure: a 500 says something about the call, not about the backend.
	rowOfFailures = 5
	// firstEjection is the duration of the first ejection. Each further ejection lasts twice as
	// long, up to longestEjection. The duration starts again at firstEjection if the last ejection
	// ended more than forgetAfter ago.
	firstEjection, longestEjection, forgetAfter = 10 * time.Second, 5 * time.Minute, 5 * time.Minute
	// slowReturn is how long a target gets less than its full share of the calls after its return.
	// The share grows from a tenth to the full share.
	slowReturn = 10 * time.Second
	// holdOff is how long a target gets no calls after a refused connection. After this time, one
	// call tests the target.
	holdOff = time.Second
)

// moment is a time in nanoseconds since the process started. moment uses the monotonic clock, which
// nobody can set.
type moment int64

var processStart = time.Now()

func (g *Group) moment() moment { return moment(g.now().Sub(processStart)) }

// health is the state of a target. A Group shares this state with the Group that replaces it.
type health struct {
	inFlight atomic.Int64
	// row is the number of calls that have failed in a row.
	row atomic.Int32
	// lost is the moment at which the first call of the row failed. failsSince is the moment at
	// which the first check of the present row of failed checks failed.
	lost, failsSince atomic.Int64
	// refused is the moment until which the target gets no calls after a refused connection. 0:
	// there was no refused connection.
	refused atomic.Int64
	// from is the moment at which the target returned to the balance, or will return. 0: the target
	// was never out.
	from atomic.Int64
	// away is true until a call has noticed the end of an ejection.
	away atomic.Bool
	// failing is true if the target fails its health check.
	failing atomic.Bool

	mu sync.Mutex
	// ejections is the number of ejections that followed each other within forgetAfter.
	ejections int
	// refusals is true if refused connections caused the last ejection.
	refusals bool
}

// Event is a change in the state of a target.
type Event uint8

const (
	// Ejected: too many calls in a row have failed.
	Ejected Event = iota
	// Returned: an ejection is over.
	Returned
	// Failing: the target fails its health check.
	Failing
	// Passing: the target passes its health check again.
	Passing
	// Events is the number of events.
	Events
)

func (e Event) String() string {
	return [Events]string{"ejected", "returned", "failing", "passing"}[e]
}

// Change is an Event with its details.
type Change struct {
	Event Event
	// For is the duration of an ejection.
	For time.Duration
	// Cause is the last failure. Cause is nil for Returned and Passing.
	Cause error
}

// judge updates the health of a target after a call. hasTime is false if the call had too little
// time left for a connection. The target is then not blamed for a timeout.
func (g *Group) judge(t *target, status int, err error, hasTime bool) {
	failed, isOurs := err.(*Error) // errors.As would allocate
	switch {
	case err == nil && (status == 502 || status == 503 || status == 504):
		t.reached()
		g.failed(t, fmt.Errorf("status %d", status), false)
	case err == nil:
		t.reached()
		if t.row.Load() != 0 {
			t.row.Store(0)
		}
	case !isOurs:
		t.reached() // the request itself failed
	case failed.local:
	case failed.Unsent && (failed.Reason == Connect || failed.Reason == Timeout && hasTime):
		t.refused.Store(int64(g.moment()) + int64(holdOff))
		g.failed(t, err, true)
	case failed.Unsent: // all connections were in use, or the time was too short
	default:
		t.reached()
		if failed.Reason == Broken || failed.Reason == Timeout {
			g.failed(t, err, false)
		}
	}
}

// fails reports whether a target fails its health check. Without a check in the Group, the result
// is false.
func (g *Group) fails(t *target) bool { return g.check != nil && t.failing.Load() }

// reached records that the gateway had a connection to the target.
func (h *health) reached() {
	if h.refused.Load() != 0 {
		h.refused.Store(0)
	}
}

func (h *health) refuses(now moment) bool {
	until := h.refused.Load()
	return until != 0 && int64(now) < until
}

// claim reports whether this call may test a target that has refused a connection. false: another
// call is testing the target.
func (h *health) claim(now moment) bool {
	until := h.refused.Load()
	return until == 0 || h.refused.CompareAndSwap(until, int64(now)+int64(holdOff))
}

func (g *Group) failed(t *target, cause error, refused bool) {
	if g.lose(t) < rowOfFailures {
		return
	}
	if length := g.eject(t, refused); length > 0 {
		t.observer.Changed(Change{Event: Ejected, For: length, Cause: cause})
	}
}

// eject takes a target out of the balance and returns the duration. 0 means no ejection: the target
// was out already, or more than half of the targets would be out. This limit is a protection: a
// client could otherwise switch off a domain by calling a URL that always returns 503.
func (g *Group) eject(t *target, refused bool) (length time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.moment()
	out := 1
	for _, other := range g.targets {
		isOut := g.fails(other) || int64(now) < other.from.Load()
		if other == t && isOut {
			return 0
		}
		if isOut {
			out++
		}
	}
	if 2*out > len(g.targets) {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if from := t.from.Load(); int64(now)-from > int64(forgetAfter) {
		t.ejections = 0
	}
	length = longestEjection
	if t.ejections < 5 {
		length = min(length, firstEjection<<t.ejections)
	}
	t.ejections++
	t.refusals = refused
	t.from.Store(int64(now) + int64(length))
	t.away.Store(true)
	return length
}

// returning is the part of its full share that a target gets now, from 0 to whole.
func (g *Group) returning(t *target, now moment) int64 {
	from := t.from.Load()
	if from == 0 {
		return whole
	}
	since := int64(now) - from
	if since < 0 {
		return 0
	}
	if t.away.Load() && t.away.CompareAndSwap(true, false) {
		t.observer.Changed(Change{Event: Returned})
	}
	if since >= int64(slowReturn) {
		return whole
	}
	return max(whole/10, whole*since/int64(slowReturn))
}

// checked updates the health of a target after a health check. The checks of one target call
// checked one after the other. failed is the number of checks in a row that failed before this
// check. The result is the new number.
func (g *Group) checked(t *target, err error, failed int) int {
	if outOfResources(err) {
		return failed
	}
	if err != nil {
		if failed == 0 {
			t.failsSince.Store(int64(g.moment()))
		}
		if failed++; failed >= checksToFail && !t.failing.Swap(true) {
			t.observer.Changed(Change{Event: Failing, Cause: err})
		}
		return failed
	}
	t.reached()
	if g.passes(t) {
		t.observer.Changed(Change{Event: Passing})
	}
	return 0
}

// passes takes a target back after a passed check. The result is true if the target was failing its
// health check before.
func (g *Group) passes(t *target) (failed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now, from := int64(g.moment()), t.from.Load()
	if t.refusals && now < from { // the check has shown that connections work
		from = now
		t.from.Store(from)
		t.row.Store(0)
	}
	if failed = t.failing.Load(); failed {
		t.from.Store(max(now, from))
		t.failing.Store(false)
	}
	return failed
}

// out says why a target is not tried. Empty means that the target is tried.
func (g *Group) out(t *target, now moment) string {
	switch left := t.from.Load() - int64(now); {
	case t.weight == 0:
		return "has weight 0"
	case g.fails(t):
		return "fails its health check"
	case t.refuses(now):
		return "has just refused a connection"
	case left > 0:
		return fmt.Sprintf("is ejected for %v more, after %d failures in a row", time.Duration(left).Round(time.Second), rowOfFailures)
	}
	return ""
}

// Healthy calls tell for each target. healthy is true if the target is in the balance.
func (g *Group) Healthy(tell func(label string, healthy bool)) {
	now := int64(g.moment())
	for _, t := range g.targets {
		tell(t.label, !g.fails(t) && now >= t.from.Load())
	}
}
