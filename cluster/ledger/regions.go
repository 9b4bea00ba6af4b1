package ledger

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// regionWaitLasts is how long a regionWait stays valid, in ns. When it expires, the next request asks the log
// again, which is how the node notices units that came back locally, or that it has lost its own quorum.
const regionWaitLasts = int64(time.Second)

// regionWait records that the log left requests undecided on a counter because of other regions.
type regionWait struct {
	until int64 // mono, ns
	// The wait applies to requests that cost more than left, unless their plan allows more than max.
	left, max uint64
	// unreachable is set if such requests can fail without asking the log. It applies until rules is closed,
	// which also happens when a region becomes reachable or is removed.
	unreachable bool
	rules       <-chan struct{}
}

// noteRegionWait remembers the counters that keep a request undecided. The caller holds the lock.
func noteRegionWait(c *request, d quota.Decision, sent instant) {
	taken := d.Taken
	for i, one := range c.targets {
		if c.missing&(1<<i) == 0 {
			continue
		}
		if t := taken[0]; t.EndsIn > 0 {
			until := sent.mono + min(regionWaitLasts, t.EndsIn*int64(time.Millisecond))
			// An adjustment can lower the window's maximum below the plan that the log has just seen.
			one.regionWait.Store(&regionWait{until, t.Left, max(t.Max, one.limitValue), d.Unreachable, c.rules})
		}
		taken = taken[1:]
	}
}

// askLogAgain sends the counter's next request to the log, because units may have arrived.
func (lc *localCounter) askLogAgain() {
	if w := lc.regionWait.Load(); w != nil && w.unreachable {
		again := *w
		again.unreachable = false
		lc.regionWait.Store(&again)
	}
}

// awaitsRegions reports whether the request's outcome has depended on other regions at any time while it waited,
// and whether one of those is unreachable.
func (l *Ledger) awaitsRegions(c *request, waited time.Duration) (awaits, unreachable bool) {
	for _, one := range c.targets {
		w := one.regionWait.Load()
		if w == nil || uint64(c.units) <= w.left || one.limitValue > w.max || l.clock().mono-int64(waited) >= w.until {
			continue
		}
		awaits = true
		select {
		case <-w.rules:
		default:
			unreachable = unreachable || w.unreachable
		}
	}
	return awaits, unreachable
}

// undecidedError returns the error for a request that got no decision.
func undecidedError(awaitsRegions bool) error {
	if awaitsRegions {
		return quota.ErrAwaitsRegions
	}
	return ErrUndecided
}
