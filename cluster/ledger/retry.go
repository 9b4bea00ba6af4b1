package ledger

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// When a node or a bucket's holder rejects a request, the log never sees the request's other limits. One of them may be used
// up for much longer, so the node looks them up in its replica before it tells the client when to retry.

// Counts is the node's copy of the counters. The ledger calls it concurrently, and never while holding its lock.
type Counts interface {
	// LacksUntil is the method of quota.State.
	LacksUntil(item quota.Item, units uint32) (until, now int64)
}

// shortfall records that the log found a counter with too few units for a cost. It stands in for a replica that hasn't
// applied that decision yet.
type shortfall struct {
	units      uint32
	limitValue uint64
	// decided and until are in cluster time.
	decided, until int64
}

// learnShortfalls remembers the counters that have determined the RetryAfter of a decision from the log.
func learnShortfalls(c *request, d quota.Decision, now int64) {
	if d.Decided == d.Admitted || len(c.targets) == 1 {
		return
	}
	taken := d.Taken
	for i, a := range c.targets {
		if c.missing&(1<<i) == 0 {
			continue
		}
		if units, _ := c.cost(i); taken[0].EndsIn == d.RetryAfter && taken[0].Left < uint64(units) && d.RetryAfter > rejectedForNowMillis {
			a.shortfall.Store(&shortfall{units, a.limitValue, now, now + d.RetryAfter})
		}
		taken = taken[1:]
	}
}

// extendRetry extends a rejection's RetryAfter until all of the request's counters may have units again. The caller must not
// hold the lock.
func (l *Ledger) extendRetry(v *quota.Verdict, cl *class, targets []target, price price) {
	if len(targets) == 1 || l.counts == nil {
		return
	}
	at := l.clock()
	for i, a := range targets {
		r := cl.rules[i]
		units, _ := price.cost(i)
		if !r.Meter && !r.ThenPrepaid { // neither ever rejects a request
			v.RetryAfter = max(v.RetryAfter, l.lacksFor(r, a, units, at))
		}
	}
}

// lacksFor returns how long a counter lacks the units, or 0. It reads the replica only if the local counter can't tell.
func (l *Ledger) lacksFor(r *rule, a target, units uint32, at instant) time.Duration {
	if b := a.bucket.Load(); b != nil && b.rejects(at, units, a.limitValue) {
		return time.Duration(b.latest - at.mono)
	}
	if left := a.rejectedFor(l, at, a.limitValue, units); left > 0 && r.traits.NodesReject {
		return time.Duration(left) * time.Millisecond
	}
	if le := a.lease.Load(); le != nil && le.pace == nil && le.alive(at) && le.units.Load() >= int64(units) {
		return 0
	}
	until, now := l.counts.LacksUntil(quota.Item{ID: a.id, LimitValue: r.Shown(a.limitValue)}, units)
	if s := a.shortfall.Load(); s != nil && now <= s.decided && units >= s.units && a.limitValue == s.limitValue {
		until = max(until, s.until)
	}
	if latest, known := l.cluster.atMost(at); known {
		now = max(now, latest)
	}
	return time.Duration(max(until-now, 0)) * time.Millisecond
}

// extendRelayedRetry calls extendRetry if a bucket's holder has rejected the request.
func (l *Ledger) extendRelayedRetry(a *response, cl *class, c *quota.Request) {
	if a.relayed && !a.verdict.Admitted {
		var few [8]target
		l.extendRetry(&a.verdict, cl, l.targets(cl.rules, cl.fixed, c, few[:0]), cl.price(c))
	}
}

// spentFor returns the rest of the window if the lease has all of its units and too few of them are left, and otherwise 0.
// No replica shows that until the lease is reported. The caller holds the lock.
func (l *lease) spentFor(at instant, units uint32) time.Duration {
	if l.pace != nil || l.closed || !l.isWhole() || l.left() >= uint64(units) {
		return 0
	}
	return time.Duration(max(l.windowEnds.Load()-at.mono, 0))
}
