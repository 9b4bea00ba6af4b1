package ledger

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// cores hands out numbers that concurrently running goroutines are unlikely to share, because sync.Pool caches
// values per CPU core.
var (
	coreNumbers atomic.Int64
	cores       = sync.Pool{New: func() any {
		n := int(coreNumbers.Add(1) - 1)
		return &n
	}}
)

// begin tries to decide a request locally, in this order:
//  1. A cached rejection, from a window or else from a bucket, rejects it.
//  2. Leases pay every counter that they can. If none is missing, the request is admitted. This is the fast path.
//  3. If only a balance is missing and the allowance has paid in its place, it is admitted too.
//  4. Bulk leases admit it if they can pay all the missing counters.
//
// Otherwise begin returns a request to submit to the leader or the log. The core argument selects the lease stripe.
func (l *Ledger) begin(cl *class, req *quota.Request, core int) (quota.Verdict, *request) {
	if len(cl.rules) == 0 {
		return quota.Verdict{Admitted: true}, nil
	}

	targets := cl.fixed
	price := cl.price(req)
	if targets == nil {
		var buf [8]target // declared here so that other requests do not pay to zero it
		targets = l.targets(cl.rules, nil, req, buf[:0])
	}

	if v, ok := l.reject(cl.rules, targets, price, core); ok {
		l.metrics.replica.add(core)
		l.extendRetry(&v, cl, targets, price)
		return v, nil
	}
	if cl.buckets != 0 {
		if v, ok := l.rejectUndue(cl, targets, price); ok {
			l.metrics.replica.add(core)
			l.extendRetry(&v, cl, targets, price)
			return v, nil
		}
	}

	var buf [8]*lease
	var gate *gate
	if cl.together {
		gate = l.gates.enter(core)
		defer gate.Unlock()
	}

	// Units are held while their request waits for a verdict, and reserved while its final cost is unknown. They can't
	// be both, so a request that may have to hold them reserves them only once it is admitted; see pending.endHold.
	upfront := price
	reservesLater := cl.together && !price.reserve && price.conditional != 0
	if reservesLater {
		upfront.conditional = 0
	}
	paid, missing := l.spend(targets, upfront, core, buf[:0])

	if missing == 0 {
		if reservesLater {
			l.reserveLeased(paid, missing, price)
		}
		l.metrics.local.add(core)
		if cl.recorded != 0 && req.Receipt != nil {
			l.fillFromLeases(req.Receipt, cl, targets, paid)
		}
		v := quota.Verdict{Admitted: true}
		if price.reserves() {
			v.Reservation = l.newReservation(cl, targets, paid, 0, price, nil)
		}
		return v, nil
	}

	if cl.allowanceHasPaid(missing) {
		if reservesLater {
			l.reserveLeased(paid, missing, price)
		}
		l.metrics.local.add(core)
		return l.admitByAllowance(cl, targets, paid, price, req.Receipt), nil
	}

	var fullShare bulkSpender // see request.fullShare
	if cl.suitsBulk(missing, price) {
		var v quota.Verdict
		fullShare, v = l.admitInBulk(gate, core, cl, targets, paid, missing, req)
		if v.Admitted {
			if reservesLater {
				l.reserveLeased(paid, missing, price)
			}
			l.metrics.local.add(core)
			return v, nil
		}
	}

	return quota.Verdict{}, l.newRequest(cl, targets, paid, missing, price, req.Receipt, fullShare)
}

// newRequest prepares a request that begin could not decide. If the class pays together, the caller must still hold
// its gate, so that no report counts the paid units as spent.
func (l *Ledger) newRequest(
	cl *class, targets []target, paid []*lease, missing uint64, price price, receipt *quota.Receipt, fullShare bulkSpender,
) *request {
	queued := requests.Get().(*request)
	queued.class = cl
	queued.missing = missing
	queued.price = price
	queued.relayed = 0
	queued.relays = 0
	queued.released = 0
	queued.receipt = receipt
	queued.fullShare = fullShare
	queued.notBefore = 0
	queued.targets = append(queued.targets[:0], targets...)
	queued.paid = append(queued.paid[:0], paid...)
	queued.state.Store(requestWaiting)

	if cl.together && len(paid) > 0 {
		l.mu.Lock()
		l.hold(queued)
		l.mu.Unlock()
	}
	return queued
}

// spend takes units from every counter that the node has leased. Each target ends up in exactly one of the results:
// either its lease is appended to paid, which must start out empty, or its bit is set in the mask of missing counters.
// If the second of three targets is missing, the mask is 0b010, and paid[1] is the third target's lease.
func (l *Ledger) spend(targets []target, price price, core int, paid []*lease) ([]*lease, uint64) {
	locked := price.reserves()
	if locked { // a report must see spent and reserved units change together
		l.mu.Lock()
		defer l.mu.Unlock()
	}

	missing := uint64(0)
	for i, tgt := range targets {
		units, reserve := price.cost(i)
		le := tgt.lease.Load()
		if le == nil || !le.suitsFastPath(tgt.limitValue) || !le.take(core, int64(units)) {
			missing |= 1 << i
			continue
		}

		if reserve {
			le.reserved += uint64(units)
		}
		needsTopUp := le.units.Load() <= le.low.Load() && !le.asked.Load()
		if needsTopUp && le.asked.CompareAndSwap(false, true) { // only one request asks
			l.withLock(locked, func() { l.requestTopUp(tgt.localCounter, le) })
		}
		paid = append(paid, le)
	}

	if len(paid) == 0 {
		return paid, missing
	}
	if allAlive(paid, l.clock()) { // the clock must be read after taking the units
		return paid, missing
	}
	return l.refundExpired(targets, paid, missing, price, locked)
}

// suitsFastPath reports whether spend may use the lease for a target with that limitValue.
func (l *lease) suitsFastPath(limitValue uint64) bool {
	if l.pace != nil { // a bucket's pacer needs the lock
		return false
	}
	return limitValue == 0 || limitValue <= l.base.Load() // otherwise the log must raise the window first
}

// withLock calls f under the ledger's lock. The locked argument says whether the caller already holds it.
func (l *Ledger) withLock(locked bool, f func()) {
	if !locked {
		l.mu.Lock()
		defer l.mu.Unlock()
	}
	f()
}

// refundExpired returns the units that spend has taken from expired leases, and moves those counters from paid to missing.
func (l *Ledger) refundExpired(targets []target, paid []*lease, missing uint64, price price, locked bool) ([]*lease, uint64) {
	// Being preempted between the two clock readings looks like drift, so read them again to see whether the
	// machine was really suspended.
	at := l.clock()
	alive := paid[:0]
	n := 0
	for i := range targets {
		if missing&(1<<i) != 0 {
			continue
		}
		if le := paid[n]; le.alive(at) {
			alive = append(alive, le)
		} else {
			missing |= 1 << i
			l.withLock(locked, func() { l.refundCounter(le, price, i) })
		}
		n++
	}
	return alive, missing
}

func allAlive(paid []*lease, at instant) bool {
	for _, le := range paid {
		if !le.alive(at) {
			return false
		}
	}
	return true
}

// requestTopUp asks for more units for a lease that is nearly empty. The caller holds the ledger's lock.
func (l *Ledger) requestTopUp(lc *localCounter, le *lease) {
	if lc.asking { // a report is in flight; if it yields too few units, a later request asks again
		return
	}

	if le.canWait() {
		at := l.clock()
		for every := le.renewalInterval(); every >= renewalTick; every /= 2 {
			if wait := l.collector.untilRenewalTick(at, every); le.lasts(wait+usualRoundTrip, at.mono) {
				l.reportLater(lc, at, wait)
				return
			}
		}
	}

	l.markLocked(lc, 0)
	l.wakeBatchLoop()
}

// reject rejects a request locally if the replica shows that a counter is exhausted and its window is certainly
// still open. The other limit-wide counters are then charged asynchronously, unless the exhausted counter is
// per caller or they are AdmittedOnly.
func (l *Ledger) reject(rules []*rule, targets []target, price price, core int) (v quota.Verdict, ok bool) {
	at := instant{}
	for i, tgt := range targets {
		units, _ := price.cost(i)
		if !tgt.mayReject(units) || !rules[i].traits.NodesReject {
			continue
		}
		if at == (instant{}) {
			at = l.clock()
		}
		if left := tgt.rejectedFor(l, at, tgt.limitValue, units); left > 0 {
			v.RetryAfter = max(v.RetryAfter, time.Duration(left)*time.Millisecond)
			rejectBy(&v, rules[i])
		}
	}
	if v.By == nil {
		return v, false
	}

	for i, tgt := range targets {
		units, _ := price.cost(i)
		if !rules[i].countsRejected(v.ByCaller) || tgt.mayReject(units) {
			continue
		}
		if le := tgt.lease.Load(); le == nil || le.recorded || !le.take(core, int64(units)) {
			l.owe(tgt, uint64(units)) // a recorded lease pays later, under the lock; see payOwed
		}
	}
	return v, true
}

// mayReject quickly checks for a cached rejection that applies to requests of this cost.
func (lc *localCounter) mayReject(units uint32) bool {
	if lc.exhausted.Load() != nil {
		return true
	}
	return units > 1 && lc.rejectsCost(units)
}

func (lc *localCounter) rejectsCost(units uint32) bool {
	rejected := lc.rejectedCost.Load()
	return rejected != nil && units >= rejected.units
}

// rejectedFor returns how long the counter is certain to reject this cost, in ms, or 0 if it might admit it.
// limitValue is the limit under the caller's plan.
func (lc *localCounter) rejectedFor(l *Ledger, at instant, limitValue uint64, units uint32) int64 {
	if left := lc.usedUpFor(l, at, limitValue); left > 0 {
		return left
	}

	rejected := lc.rejectedCost.Load()
	if rejected == nil || units < rejected.units || limitValue > rejected.max {
		return 0
	}
	left, over := l.timeLeft(at, rejected.ends)
	if over {
		lc.rejectedCost.CompareAndSwap(rejected, nil)
	}
	return left
}

// timeLeft takes a window's end in cluster time. It returns how long the window is certain to stay open, in ms,
// and whether it may already be over. Without a recent timestamp, it returns 0 and false.
func (l *Ledger) timeLeft(at instant, ends int64) (left int64, over bool) {
	now, known := l.cluster.upperBound(at)
	if !known {
		return 0, false
	}
	return max(ends-now, 0), now >= ends
}

// usedUpFor returns how long the counter is certain to stay exhausted, in ms, or 0. limitValue is the limit
// under the caller's plan.
func (lc *localCounter) usedUpFor(l *Ledger, at instant, limitValue uint64) int64 {
	exhausted := lc.exhausted.Load()
	if exhausted == nil || limitValue > exhausted.base() {
		return 0
	}
	left, over := l.timeLeft(at, exhausted.ends)
	if over {
		lc.exhausted.CompareAndSwap(exhausted, nil)
	}
	return left
}
