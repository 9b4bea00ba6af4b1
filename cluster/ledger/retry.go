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
func learnShortfalls(req *request, d quota.Decision, now int64) {
	if d.Decided == d.Admitted || len(req.targets) == 1 {
		return
	}

	taken := d.Taken
	for i, tgt := range req.targets {
		if req.missing&(1<<i) == 0 {
			continue
		}

		units, _ := req.cost(i)
		causedRetry := taken[0].EndsIn == d.RetryAfter && taken[0].Left < uint64(units)
		if causedRetry && d.RetryAfter > rejectedForNowMillis {
			tgt.shortfall.Store(&shortfall{units: units, limitValue: tgt.limitValue, decided: now, until: now + d.RetryAfter})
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
	for i, tgt := range targets {
		r := cl.rules[i]
		units, _ := price.cost(i)
		if r.Meter || r.ThenPrepaid { // neither ever rejects a request
			continue
		}
		if lacks := l.lacksFor(r, tgt, units, at); lacks > 0 {
			v.RetryAfter = max(v.RetryAfter, lacks)
			blame(v, r)
		}
	}
}

// lacksFor returns how long a counter lacks the units, or 0. It reads the replica only if the local counter can't tell.
func (l *Ledger) lacksFor(r *rule, tgt target, units uint32, at instant) time.Duration {
	if b := tgt.bucket.Load(); b != nil && b.rejects(at, l.leaderChangedAt.Load(), units, tgt.limitValue) {
		return time.Duration(b.latest - at.mono)
	}
	if left := tgt.rejectedFor(l, at, tgt.limitValue, units); left > 0 && r.traits.NodesReject {
		return time.Duration(left) * time.Millisecond
	}
	if le := tgt.lease.Load(); le != nil && le.pace == nil && le.alive(at) && le.units.Load() >= int64(units) {
		return 0
	}

	until, now := l.counts.LacksUntil(quota.Item{ID: tgt.id, LimitValue: r.Shown(tgt.planValue)}, units)
	if s := tgt.shortfall.Load(); s != nil && now <= s.decided && units >= s.units && tgt.limitValue == s.limitValue {
		until = max(until, s.until)
	}
	if latest, known := l.cluster.upperBound(at); known {
		now = max(now, latest)
	}
	return time.Duration(max(until-now, 0)) * time.Millisecond
}

// extendRelayedRetry calls extendRetry if a bucket's holder has rejected the request.
func (l *Ledger) extendRelayedRetry(resp *response, cl *class, req *quota.Request) {
	if resp.relayed && !resp.verdict.Admitted {
		var buf [8]target
		l.extendRetry(&resp.verdict, cl, l.targets(cl.rules, cl.fixed, req, buf[:0]), cl.price(req))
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

// Queues appends the counters of a request whose limits let it wait. It does not block.
func (l *Ledger) Queues(req *quota.Request, into []quota.Queue) []quota.Queue {
	cl := l.class(req)
	if cl == nil || !cl.waits {
		return into
	}

	var buf [8]target
	at := l.clock()
	price := cl.price(req)
	targets := l.targets(cl.rules, cl.fixed, req, buf[:0])
	inVain := l.waitsInVain(cl, targets, price, at)

	for i, tgt := range targets {
		r := cl.rules[i]
		if r.Wait == 0 {
			continue
		}

		units, _ := price.cost(i)
		s := l.standing(r, tgt, at)
		q := quota.Queue{
			Counter:  tgt.id,
			Limit:    &r.Limit,
			Scope:    r.scope,
			InVain:   inVain,
			Units:    uint64(units),
			Left:     s.Remaining,
			Step:     max(s.Max, 1),
			Interval: time.Duration(r.Seconds()) * time.Second,
		}
		if r.IsBucket() {
			q.Step = 1
			q.Interval = time.Duration(r.Pace(tgt.limitValue).Refill(1))
		}
		into = append(into, q)
	}
	return into
}

// waitsInVain returns quota.Queue.InVain.
func (l *Ledger) waitsInVain(cl *class, targets []target, price price, at instant) bool {
	if len(targets) == 1 || l.counts == nil {
		return false
	}

	for i, tgt := range targets {
		r := cl.rules[i]
		units, _ := price.cost(i)
		if r.Prepaid && at.mono < tgt.insufficientUntil.Load() {
			return true
		}
		maxWait := time.Duration(r.Wait) * time.Millisecond
		if l.lacksFor(r, tgt, units, at) > maxWait && !r.ThenPrepaid {
			return true
		}
	}
	return false
}

// insufficientFor is how long a node assumes that a balance stays too low, in ns. That only keeps requests out of queues.
const insufficientFor = int64(time.Second)

// blame makes a rule one of the reasons for a rejection.
func blame(v *quota.Verdict, r *rule) {
	waitsLess := v.By != nil && !v.By.IsBudget() && r.Wait < v.By.Wait
	if v.By == nil || r.IsBudget() || waitsLess {
		v.By = &r.Limit
	}
}

// rejectBy is like blame for a rule that has rejected the request itself.
func rejectBy(v *quota.Verdict, r *rule) {
	blame(v, r)
	v.ByCaller = v.ByCaller || r.total == nil || r.Wait > 0
	v.Scope = v.Scope.Widest(r.scope)
}
