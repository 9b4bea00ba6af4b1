package upstream

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Passive health checking parameters.
const (
	// failureThreshold is the number of consecutive failures that eject a target. A failure is a connection error,
	// a missing or invalid response, or status 502, 503 or 504. Status 500 doesn't count, because it usually
	// reflects the request rather than the backend.
	failureThreshold = 5
	// The ejection time starts at firstEjection and doubles up to longestEjection. It resets once the last
	// ejection ended more than forgetAfter ago.
	firstEjection   = 10 * time.Second
	longestEjection = 5 * time.Minute
	forgetAfter     = 5 * time.Minute
	// maxDoublings is how often firstEjection must double to exceed longestEjection.
	maxDoublings = 5
	// slowStart is the slow start period, during which a returning target ramps up from a tenth of its share.
	slowStart = 10 * time.Second
	// holdOff is how long a target is skipped after refusing a connection. One request then probes it.
	holdOff = time.Second
)

// monoTime is the time since the process started, in nanoseconds on the monotonic clock.
type monoTime int64

var processStart = time.Now()

func (g *Group) monoNow() monoTime { return monoTime(g.now().Sub(processStart)) }

// health is a target's health state, which a Group shares with its replacement.
type health struct {
	inFlight atomic.Int64
	// consecutiveFailures counts consecutive failed requests.
	consecutiveFailures atomic.Int32
	// firstFailureAt is the monoTime at which the current run of failed requests began. failsSince is the same for failed
	// health checks.
	firstFailureAt, failsSince atomic.Int64
	// refusedUntil is the monoTime until which the target is skipped after refusing a connection, or 0.
	refusedUntil atomic.Int64
	// returnsAt is the monoTime at which the target returned, or will return, to the rotation. It is 0 if the target
	// never left.
	returnsAt atomic.Int64
	// isEjected is true from an ejection until a request notices that the ejection has expired.
	isEjected atomic.Bool
	// failing is true while the target is failing its health check.
	failing  atomic.Bool
	backoffs backoffs

	mu sync.Mutex
	// ejections counts successive ejections that were less than forgetAfter apart.
	ejections int
	// refusals is true if refused connections caused the last ejection.
	refusals bool
}

// Event is a change in the state of a target.
type Event uint8

const (
	// Ejected means that too many consecutive requests failed.
	Ejected Event = iota
	// Returned means that an ejection has expired.
	Returned
	// Failing means that the target started failing its health check.
	Failing
	// Passing means that the target passes its health check again.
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
	// Cause is the last failure, or nil for Returned and Passing.
	Cause error
}

// recordResult updates a target's health after a request. hasTime is false if the request had too little time left to
// connect, in which case a timeout is not the target's fault.
func (g *Group) recordResult(t *target, status int, err error, hasTime bool) {
	failed, isUpstream := err.(*Error) // errors.As would allocate
	switch {
	case err == nil && isFailureStatus(status):
		t.reached()
		g.countTowardsEjection(t, fmt.Errorf("status %d", status), false)
	case err == nil:
		t.reached()
		if t.consecutiveFailures.Load() != 0 {
			t.consecutiveFailures.Store(0)
		}
	case !isUpstream:
		t.reached() // the request itself failed
	case failed.local:
	case failed.Unsent:
		// Otherwise all connections were in use, or the time was too short.
		couldNotConnect := failed.Reason == Connect || (failed.Reason == Timeout && hasTime)
		if couldNotConnect {
			t.refusedUntil.Store(int64(g.monoNow()) + int64(holdOff))
			g.countTowardsEjection(t, err, true)
		}
	default:
		t.reached()
		if failed.Reason == Broken || failed.Reason == Timeout {
			g.countTowardsEjection(t, err, false)
		}
	}
}

// isFailureStatus reports whether a response counts against its target's health.
func isFailureStatus(status int) bool {
	return status == http.StatusBadGateway || status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout
}

// isTargetFault reports whether err has one of the given reasons, and was caused by neither the gateway nor the client.
func isTargetFault(err error, reasons ...Reason) bool {
	failed, ok := err.(*Error) // errors.As would allocate
	return ok && !failed.local && slices.Contains(reasons, failed.Reason)
}

// failsCheck reports whether a target is failing its health check, if the Group has one.
func (g *Group) failsCheck(t *target) bool { return g.check != nil && t.failing.Load() }

// reached records a successful connection to the target.
func (h *health) reached() {
	if h.refusedUntil.Load() != 0 {
		h.refusedUntil.Store(0)
	}
}

func (h *health) refuses(now monoTime) bool {
	until := h.refusedUntil.Load()
	return until != 0 && int64(now) < until
}

// claimProbe reports whether this request may probe a target that refused a connection. It returns false if another
// request is already doing so.
func (h *health) claimProbe(now monoTime) bool {
	until := h.refusedUntil.Load()
	return until == 0 || h.refusedUntil.CompareAndSwap(until, int64(now)+int64(holdOff))
}

func (g *Group) countTowardsEjection(t *target, cause error, refused bool) {
	if g.recordFailure(t) < failureThreshold {
		return
	}
	if length := g.eject(t, refused); length > 0 {
		t.observer.Changed(Change{Event: Ejected, For: length, Cause: cause})
	}
}

// eject removes a target from the rotation and returns the duration of the ejection. It returns 0 if the target
// is already out, or if ejecting it would leave more than half the targets out. Without that cap, a client
// could take down an API by requesting a URL that always returns 503.
func (g *Group) eject(t *target, refused bool) (length time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()

	now := g.monoNow()
	out := 1
	for _, other := range g.targets {
		isOut := g.failsCheck(other) || int64(now) < other.returnsAt.Load()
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
	if from := t.returnsAt.Load(); int64(now)-from > int64(forgetAfter) {
		t.ejections = 0
	}
	length = longestEjection
	if t.ejections < maxDoublings {
		length = min(length, firstEjection<<t.ejections)
	}

	t.ejections++
	t.refusals = refused
	t.returnsAt.Store(int64(now) + int64(length))
	t.isEjected.Store(true)
	return length
}

// sharePercent returns the percentage of its normal share that a target currently gets, from 0 to 100 (the
// constant fullShare).
func (g *Group) sharePercent(t *target, now monoTime) int64 {
	from := t.returnsAt.Load()
	if from == 0 {
		return fullShare
	}
	since := int64(now) - from
	if since < 0 {
		return 0
	}

	if t.isEjected.Load() && t.isEjected.CompareAndSwap(true, false) {
		t.observer.Changed(Change{Event: Returned})
	}
	if since >= int64(slowStart) {
		return fullShare
	}
	return max(fullShare/10, fullShare*since/int64(slowStart))
}

// recordCheck updates a target's health after a check. It takes and returns the number of consecutive failed
// checks, and must not be called concurrently for the same target.
func (g *Group) recordCheck(t *target, err error, failed int) int {
	if outOfResources(err) {
		return failed
	}

	if err != nil {
		if failed == 0 {
			t.failsSince.Store(int64(g.monoNow()))
		}
		failed++
		if failed >= checksToFail && !t.failing.Swap(true) {
			t.observer.Changed(Change{Event: Failing, Cause: err})
		}
		return failed
	}

	t.reached()
	if g.restore(t) {
		t.observer.Changed(Change{Event: Passing})
	}
	return 0
}

// restore restores a target after a successful check, and reports whether it had been failing.
func (g *Group) restore(t *target) (failed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := int64(g.monoNow())
	from := t.returnsAt.Load()
	if t.refusals && now < from { // the check has shown that connections work
		from = now
		t.returnsAt.Store(from)
		t.consecutiveFailures.Store(0)
	}

	failed = t.failing.Load()
	if failed {
		t.returnsAt.Store(max(now, from))
		t.failing.Store(false)
	}
	return failed
}

// skipReason explains why a target is skipped, or returns "" if it is eligible.
func (g *Group) skipReason(t *target, now monoTime) string {
	switch left := t.returnsAt.Load() - int64(now); {
	case t.weight == 0:
		return "has weight 0"
	case g.failsCheck(t):
		return "is failing its health check"
	case t.refuses(now):
		return "has just refused a connection"
	case left > 0:
		return fmt.Sprintf("is ejected for another %v, after %d consecutive failures",
			time.Duration(left).Round(time.Second), failureThreshold)
	}
	return ""
}

// Healthy calls report with each target's label and whether that target is in the rotation.
func (g *Group) Healthy(report func(label string, healthy bool)) {
	now := int64(g.monoNow())
	for _, t := range g.targets {
		report(t.label, !g.failsCheck(t) && now >= t.returnsAt.Load())
	}
}

// recordFailure counts a failure and returns the number of consecutive failures.
func (g *Group) recordFailure(t *target) int32 {
	failures := t.consecutiveFailures.Add(1)
	if failures == 1 {
		t.firstFailureAt.Store(int64(g.monoNow()))
	}
	return failures
}

// recordSingleResult records the result of a request to a Group's only target. Since there is no other target to fail over
// to, the result only affects what Down reports.
func (g *Group) recordSingleResult(t *target, status int, err error) {
	switch {
	case err != nil && !isTargetFault(err, Connect, Broken, Timeout):
	// This error says nothing about the target.
	case err != nil, isFailureStatus(status):
		g.recordFailure(t)
	case t.consecutiveFailures.Load() != 0:
		t.consecutiveFailures.Store(0)
	}
}

// Down calls report for each target that is down, passing the time it went down. A target is down if
// it is failing its health check, or if at least failureThreshold consecutive requests have failed. It stays down
// until a request or check shows otherwise. Targets with weight 0 are ignored.
func (g *Group) Down(report func(label string, since time.Time)) {
	now := g.now()
	for _, t := range g.targets {
		since := monoTime(0)
		switch {
		case t.weight == 0:
			continue
		case g.failsCheck(t):
			since = monoTime(t.failsSince.Load())
		case t.consecutiveFailures.Load() >= failureThreshold || int64(g.monoNow()) < t.returnsAt.Load():
			since = monoTime(t.firstFailureAt.Load())
		default:
			continue
		}
		report(t.label, now.Add(-time.Duration(g.monoNow()-since)))
	}
}
