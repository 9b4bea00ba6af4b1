package ledger

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// cores gives a goroutine a number that other running goroutines are unlikely to have.
// sync.Pool keeps a value for the core on which it was put back.
var (
	coreNumbers atomic.Int64
	cores       = sync.Pool{New: func() any {
		n := int(coreNumbers.Add(1) - 1)
		return &n
	}}
)

// begin decides a call from what the node has. If the node cannot decide the call, begin
// returns it, ready for the log. core chooses the stripe of the leases.
func (l *Ledger) begin(cl *class, c *quota.Request, core int) (quota.Verdict, *request) {
	if len(cl.rules) == 0 {
		return quota.Verdict{Admitted: true}, nil
	}
	targets, units := cl.fixed, c.Cost()
	if targets == nil {
		var few [8]target // declared here, so that only these calls pay for zeroing it
		targets = l.targets(cl.rules, nil, c, few[:0])
	}
	if v, ok := l.reject(cl.rules, targets, units, core); ok {
		l.metrics.replica.add(core)
		return v, nil
	}
	var few [8]*lease
	paid, missing := l.spend(targets, units, c.Reserve, core, few[:0])
	if missing == 0 {
		l.metrics.local.add(core)
		if cl.recorded != 0 && c.Receipt != nil {
			l.fillFromLeases(c.Receipt, cl.recorded, targets, paid)
		}
		v := quota.Verdict{Admitted: true}
		if c.Reserve {
			v.Reservation = l.reserved(targets, paid, 0, units, nil)
		}
		return v, nil
	}
	w := requests.Get().(*request)
	w.class, w.missing, w.units, w.reserve, w.relayed, w.relays = cl, missing, units, c.Reserve, 0, 0
	w.receipt = c.Receipt
	w.targets = append(w.targets[:0], targets...)
	w.paid = append(w.paid[:0], paid...)
	w.state.Store(requestWaiting)
	return quota.Verdict{}, w
}

// spend takes units of every counter that the node has leased. It returns the leases that
// have paid, and a bit for every counter without enough units.
func (l *Ledger) spend(targets []target, units uint32, reserve bool, core int, paid []*lease) ([]*lease, uint64) {
	if reserve { // a report must contain reserved units together with spent ones
		l.mu.Lock()
		defer l.mu.Unlock()
	}
	missing := uint64(0)
	for i, a := range targets {
		le := a.lease.Load()
		if le == nil || a.limitValue != 0 && a.limitValue > le.max.Load() || !le.take(core, int64(units)) {
			missing |= 1 << i
			continue
		}
		if reserve {
			le.reserved += uint64(units)
		}
		if le.units.Load() <= le.low.Load() && !le.asked.Load() && le.asked.CompareAndSwap(false, true) {
			if !reserve {
				l.mu.Lock()
			}
			l.runsLow(a.localCounter, le)
			if !reserve {
				l.mu.Unlock()
			}
		}
		paid = append(paid, le)
	}
	if len(paid) == 0 {
		return paid, missing
	}
	if allAlive(paid, l.clock()) { // after the units were taken, never before
		return paid, missing
	}
	// An interruption between the readings of the two clocks looks like a drift. A second
	// reading shows whether the machine was really suspended.
	at := l.clock()
	alive, n := paid[:0], 0
	for i := range targets {
		if missing&(1<<i) != 0 {
			continue
		}
		if le := paid[n]; le.alive(at) {
			alive = append(alive, le)
		} else {
			missing |= 1 << i
			if reserve {
				l.unreserve(le, units)
			} else {
				l.mu.Lock()
				l.unspend(le, uint64(units))
				l.mu.Unlock()
			}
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

// runsLow asks for more units when few are left in a lease. The caller holds the ledger's
// lock.
func (l *Ledger) runsLow(lc *localCounter, le *lease) {
	if lc.asking { // a report is in flight; if its grant is too small, a later call asks again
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
	l.due()
}

// reject refuses a call by this node's replica alone, if a counter is used up and its
// window certainly still runs. If no caller's counter refuses the call, the other counters
// of all calls are charged without waiting.
func (l *Ledger) reject(rules []*rule, targets []target, units uint32, core int) (quota.Verdict, bool) {
	retry, byCaller, level := int64(0), false, quota.NoLevel
	at := instant{}
	for i, a := range targets {
		if !a.mayReject(units) {
			continue
		}
		if at == (instant{}) {
			at = l.clock()
		}
		if left := a.rejectedFor(l, at, a.limitValue, units); left > 0 {
			retry, byCaller = max(retry, left), byCaller || a.id.Caller != quota.Digest{}
			level = level.Widest(rules[i].level)
		}
	}
	if retry == 0 {
		return quota.Verdict{}, false
	}
	for _, a := range targets {
		if byCaller || a.id.Caller != (quota.Digest{}) || a.mayReject(units) {
			continue
		}
		if le := a.lease.Load(); le == nil || le.recorded || !le.take(core, int64(units)) {
			l.owe(a, uint64(units)) // a recorded lease pays later, under the lock: see payOwed
		}
	}
	return quota.Verdict{RetryAfter: time.Duration(retry) * time.Millisecond, ByCaller: byCaller, Level: level}, true
}

// mayReject reports whether the counter may be known to refuse calls of this cost.
func (lc *localCounter) mayReject(units uint32) bool {
	if lc.exhausted.Load() != nil {
		return true
	}
	return units > 1 && lc.rejectsCost(units)
}

func (lc *localCounter) rejectsCost(units uint32) bool {
	d := lc.rejectedCost.Load()
	return d != nil && units >= d.units
}

// rejectedFor returns how long the counter certainly refuses a call of this cost, in ms; 0
// if it may admit the call. limit is the maximum that the caller's plan gives.
func (lc *localCounter) rejectedFor(l *Ledger, at instant, limitValue uint64, units uint32) int64 {
	if left := lc.usedUpFor(l, at, limitValue); left > 0 {
		return left
	}
	d := lc.rejectedCost.Load()
	if d == nil || units < d.units || limitValue > d.max {
		return 0
	}
	left, over := l.leftOf(at, d.ends)
	if over {
		lc.rejectedCost.CompareAndSwap(d, nil)
	}
	return left
}

// leftOf returns how long a window certainly still runs, in ms, and whether it may be over.
// ends is the cluster time of its end. Without a recent stamp, leftOf returns 0 and false.
func (l *Ledger) leftOf(at instant, ends int64) (left int64, over bool) {
	now, known := l.cluster.atMost(at)
	if !known {
		return 0, false
	}
	return max(ends-now, 0), now >= ends
}

// usedUpFor returns how long the counter is certainly used up, in ms; 0 if it may not be.
// limit is the maximum that the caller's plan gives.
func (lc *localCounter) usedUpFor(l *Ledger, at instant, limitValue uint64) int64 {
	ex := lc.exhausted.Load()
	if ex == nil || limitValue > ex.max {
		return 0
	}
	left, over := l.leftOf(at, ex.ends)
	if over {
		lc.exhausted.CompareAndSwap(ex, nil)
	}
	return left
}

// Standings appends how a call stands with each condition of its stage. It does not wait.
func (l *Ledger) Standings(c *quota.Request, into []quota.Standing) []quota.Standing {
	cl := l.class(c)
	if cl == nil {
		return into
	}
	var few [8]target
	at := l.clock()
	for i, a := range l.targets(cl.rules, cl.fixed, c, few[:0]) {
		if !cl.rules[i].Meter { // it has no maximum to tell
			into = append(into, l.standing(cl.rules[i], a, at))
		}
	}
	return into
}

// renewalMillis is the time in which a lease that runs low gets more units. Standings names
// at most this time until more units may be left. Otherwise, a client would stretch the few
// units of a lease over the rest of the window, although the quota has more.
const renewalMillis = 1000

func (l *Ledger) standing(r *rule, a target, at instant) quota.Standing {
	s := quota.Standing{Name: r.Limit.Name(), Level: r.level, Max: max(r.Limit.Max, a.limitValue)}
	if left := a.usedUpFor(l, at, a.limitValue); left > 0 {
		s.Known, s.ResetMillis = true, left
		return s
	}
	if le := a.lease.Load(); le != nil && le.alive(at) {
		if left := le.left(); left > 0 { // no other node can spend these units
			s.Known, s.Remaining, s.Max = true, left, le.max.Load()
			s.ResetMillis = min(max(le.windowEnds.Load()-at.mono, 0)/1e6, renewalMillis)
			return s
		}
	}
	if st := a.lastDecision.Load(); st != nil && at.mono < st.ends {
		s.Max, s.ResetMillis = st.max, (st.ends-at.mono)/1e6
		s.Known, s.Remaining = st.left > 0 || st.usedUp, st.left
	}
	return s
}

// decision is how a counter stood at the newest decision of the log.
type decision struct {
	ends      int64 // mono, ns
	max, left uint64
	// usedUp: a call was refused for good, and no unit is left.
	usedUp bool
}
