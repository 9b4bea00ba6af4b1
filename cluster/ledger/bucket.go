package ledger

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// The leader leases a busy token bucket like a small limit, with two differences. The lease's units are only nominal,
// because a pacer decides when they may be spent. And since the holder knows when the next request is due, it may reject
// requests too. See store/quota/bucket.go for the log's side.

// pacer is a leased bucket. It is protected by the ledger's lock, so the fast path never spends a bucket.
type pacer struct {
	quota.Pace
	// full is when the bucket is full again, in monotonic ns.
	full int64
	// reported is the value of full that the log is known to have, or a lower one. If this node is lost, the log assumes
	// that it has taken Leasable units beyond that.
	reported int64
	// leasable caches Leasable.
	leasable uint64
	// rejectedSince is set if a request was rejected after the latest one was admitted.
	rejectedSince bool
}

func (p *pacer) debt(now int64) int64 { return max(p.full-now, 0) }

func (p *pacer) take(now int64, units uint64) {
	p.full = now + p.debt(now) + p.Refill(units)
	p.rejectedSince = false
}

// isSlow reports whether the lease covers less than the whole burst.
func (p *pacer) isSlow() bool { return p.leasable < p.Burst }

// headroom returns the refill time of the units that may be taken before the log has to hear of them, in ns.
func (p *pacer) headroom(now int64) int64 {
	return max(p.reported-now, 0) + p.Refill(p.leasable) - p.debt(now)
}

// confirm notes the debt that the log has stored, according to a grant.
func (p *pacer) confirm(debt int64, sent instant, renewed bool) {
	p.reported = p.full
	p.leasable = p.Leasable()
	if renewed { // more units may have been taken since the report
		p.reported = min(sent.mono+debt, p.full)
	}
}

// needsReport reports whether the log should hear of the debt before the next renewal. That is the case if half of the
// headroom is gone while the bucket has more units than the rest, or if other nodes need the debt for a long Retry-After.
func (p *pacer) needsReport(units uint64, now int64) bool {
	room, debt := p.headroom(now), p.debt(now)
	runningOut := room <= p.Refill(p.leasable)/2 && room < p.Refill(p.Burst)-debt
	return runningOut || p.Wait(debt, uint32(units)) > int64(time.Second)
}

// paceMark holds pacer.full from before and after some units were taken.
type paceMark struct{ before, after int64 }

// undo returns units whose requests never heard of them, unless a later decision has relied on their absence.
func (p *pacer) undo(m paceMark) {
	if p.full == m.after && !p.rejectedSince {
		p.full = m.before
		p.reported = min(p.reported, m.before)
	}
}

// isCommonBucket reports whether the counter is a token bucket that the leader may lease. The caller holds the lock.
func (p *pending) isCommonBucket(id quota.ID) bool {
	r := p.commonRules[id.Rule]
	return r != nil && r.IsBucket()
}

// serves reports whether the lease may pay for a caller with that limit value. Otherwise the log has to change the limit
// first.
func (l *lease) serves(limitValue uint64) bool {
	return limitValue <= l.base.Load() && (l.pace == nil || limitValue == l.max.Load())
}

// servesItem is like serves for another node's request.
func (l *lease) servesItem(r *rule, item quota.Item) bool {
	if r == nil {
		return false
	}

	value := item.Value()
	if l.pace != nil {
		value = item.LimitValue
	}
	return l.serves(r.CallerValue(item.ID.Caller, value))
}

// isDue reports whether all the buckets among the parts have their units. The caller holds the lock.
func isDue(parts []promise, now int64) bool {
	for _, p := range parts {
		if pace := p.lease.pace; pace != nil && pace.Wait(pace.debt(now), uint32(p.units)) > 0 {
			return false
		}
	}
	return true
}

// beyondLease returns the counter of a bucket among the parts whose lease doesn't cover the units, or nil. The caller holds
// the lock.
func beyondLease(parts []promise, now int64) *localCounter {
	for _, p := range parts {
		if pace := p.lease.pace; pace != nil && pace.isSlow() && pace.Refill(p.units) > pace.headroom(now) {
			return p.lc
		}
	}
	return nil
}

// handBack returns a lease with the next batch, so that the log can decide a request that the lease doesn't cover. Unlike a
// recall, this lets the node lease the counter again right away. The caller holds the lock.
func (p *pending) handBack(lc *localCounter) {
	lc.returnLease = true
	p.markLocked(lc, 0)
	p.wakeBatchLoop()
}

// takePaced takes units from a leased bucket. The caller holds the lock.
func (p *pending) takePaced(part promise, now int64) {
	part.lease.pace.take(now, part.units)
	if part.lease.pace.isSlow() && part.lease.pace.needsReport(part.units, now) {
		p.markLocked(part.lc, 0)
		p.wakeBatchLoop()
	}
}

// describeBucket describes a leased bucket to a request of that cost. If rejects is set, the request is about to be
// rejected. The caller holds the lock.
func (l *lease) describeBucket(at instant, units uint32, rejects bool) quota.Taken {
	l.pace.rejectedSince = l.pace.rejectedSince || rejects
	return l.pace.Taken(l.window, l.pace.debt(at.mono), units)
}

// rejectsPaced reports whether the lease is on a bucket that is known to lack the units. The caller holds the lock.
func (l *lease) rejectsPaced(at instant, units uint32) bool {
	return l.pace != nil && l.alive(at) && l.units.Load() > 0 && l.pace.Wait(l.pace.debt(at.mono), units) > 0
}

// rejectPaced rejects a request if this node holds one of its buckets, and that lacks the units. The caller holds the
// lock.
func (l *Ledger) rejectPaced(req *request) bool {
	if req.class.buckets == 0 {
		return false
	}

	var v quota.Verdict
	var spent time.Duration
	at := l.clock()
	for i, tgt := range req.targets {
		units, _ := req.cost(i)
		le := tgt.lease.Load()
		if le == nil || !le.serves(tgt.limitValue) {
			continue
		}

		spent = max(spent, le.spentFor(at, units))
		if le.rejectsPaced(at, units) {
			taken := le.describeBucket(at, units, true)
			state := tgt.learnBucket(taken, units, true, at)
			state.addTo(&v, req.class.rules[i], at)
		}
	}

	if v.RetryAfter > 0 {
		v.RetryAfter = max(v.RetryAfter, spent)
		l.rejectByBucket(req, v)
	}
	return v.RetryAfter > 0
}

// rejectByBucket rejects a request on behalf of a bucket, which leaves all its other limits untouched. The caller
// holds the lock.
func (l *Ledger) rejectByBucket(req *request, v quota.Verdict) {
	l.refund(req)
	if req.state.CompareAndSwap(requestWaiting, requestDecided) {
		req.response <- response{verdict: v, relayed: true}
	}
}

// bucketTrust is how long a node rejects requests after a bucket has rejected one, in ns. It asks again before the next
// unit is due, because a refund or a deploy may have come in between.
const bucketTrust = int64(time.Second)

// bucketState is a bucket's state as of its latest decision for this node.
type bucketState struct {
	value, left uint64
	// A request that costs at least cost will not pass before due, and is rejected locally before until. Both are in
	// monotonic ns.
	cost       uint32
	due, until int64
	// latest is an upper bound on the real due time.
	latest int64
	// sent is a clock reading from before the decision.
	sent instant
}

// rejects reports whether the node may repeat the bucket's rejection. It may not after the machine was suspended, because
// the bucket has refilled in the meantime, nor under a new leader, whose clock may be ahead.
func (b *bucketState) rejects(at instant, followed int64, units uint32, limitValue uint64) bool {
	current := b.sent.mono >= followed && at.drift-b.sent.drift < int64(time.Millisecond)
	return current && at.mono < b.until && units >= b.cost && b.value == limitValue
}

// learnBucket stores the outcome of a decision that was made after the given clock reading.
func (lc *localCounter) learnBucket(t quota.Taken, cost uint32, rejected bool, sent instant) *bucketState {
	wait := t.EndsIn * int64(time.Millisecond)
	b := &bucketState{value: t.Max, left: t.Left, cost: cost, latest: sent.mono + wait, sent: sent}
	b.due = b.latest - wait/50 - 2*int64(time.Millisecond) // allows for clock rates and rounding
	if rejected {
		b.until = min(b.due, sent.mono+bucketTrust)
	}

	lc.bucket.Store(b)
	return b
}

// addTo makes the bucket one of the reasons for a rejection.
func (b *bucketState) addTo(v *quota.Verdict, r *rule, at instant) {
	v.RetryAfter = max(v.RetryAfter, time.Duration(b.latest-at.mono), 1)
	rejectBy(v, r)
}

// rejectUndue rejects a request locally if one of its buckets has just rejected one like it.
func (l *Ledger) rejectUndue(cl *class, targets []target, price price) (v quota.Verdict, ok bool) {
	at := l.clock()
	for i, tgt := range targets {
		units, _ := price.cost(i)
		if b := tgt.bucket.Load(); b != nil && b.rejects(at, l.leaderChangedAt.Load(), units, tgt.limitValue) {
			b.addTo(&v, cl.rules[i], at)
		}
	}
	return v, v.RetryAfter > 0
}

// exceedsBurst reports whether a request costs more than the burst of one of its buckets, on the caller's plan.
func (l *Ledger) exceedsBurst(cl *class, req *quota.Request) bool {
	costed := cl.buckets &^ cl.singles
	if costed == 0 || req.Cost() == 1 {
		return false
	}

	var buf [8]target
	for i, tgt := range l.targets(cl.rules, cl.fixed, req, buf[:0]) {
		if costed&(1<<i) != 0 && uint64(req.Cost()) > cl.rules[i].Pace(tgt.limitValue).Burst {
			return true
		}
	}
	return false
}

// bucketStanding is Ledger.standing for a bucket. The reset time says when the next request will pass.
func bucketStanding(r *rule, tgt target, at instant) quota.Standing {
	s := quota.Standing{Name: r.Limit.Name(), Scope: r.scope, Max: r.Pace(tgt.limitValue).Max}
	if b := tgt.bucket.Load(); b != nil && b.value == tgt.limitValue {
		s.Remaining = b.left
		s.ResetMillis = max(b.latest-at.mono+int64(time.Millisecond)-1, 0) / int64(time.Millisecond) // rounded up
		s.Known = b.left > 0 || s.ResetMillis > 0
	}
	return s
}
