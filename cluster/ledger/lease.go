package ledger

import (
	"container/heap"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// localCounter is what this node holds and knows of one counter. Calls use the first fields
// without a lock. The fields from phase on are protected by the ledger's lock.
type localCounter struct {
	id quota.ID
	// lease has the units that the node may spend; nil if there is none.
	lease atomic.Pointer[lease]
	// exhausted is the window that is used up, as this node's replica knows; nil if there
	// is none.
	exhausted atomic.Pointer[span]
	// rejectedCost is the smallest cost that the log has refused for good, for calls that
	// needed only this counter. The node refuses calls of at least this cost without
	// asking. For a cost of 1, exhausted does the same.
	rejectedCost atomic.Pointer[costRejection]
	// seen is the tick of the caller's last call. The fields above are read by every call.
	seen atomic.Int64
	// owed is the number of units for which the counter is still to be charged. The calls
	// were refused by other counters, or this is a shadow condition. owedLimit is the
	// highest maximum that the callers' plans gave.
	owed      atomic.Int64
	owedLimit atomic.Uint64
	// owedUnserved is the part of owed of a shadow condition whose calls were refused.
	owedUnserved atomic.Int64
	// lastDecision is how the counter stood at the newest decision of the log.
	lastDecision atomic.Pointer[decision]
	// regionWait is set once requests have waited for other regions.
	regionWait atomic.Pointer[regionWait]

	// phase is the newest known phase. phaseWindow is the window of that phase.
	phase       quota.Phase
	phaseWindow span
	// visit is the time of the next check, in mono ns; 0 if none is planned.
	visit int64
	// marked: the next frame reports on the counter. deferred: a report can wait for a
	// renewal tick. asking: the frame in flight has a report.
	marked, deferred, asking bool
	// voided is set while the counter is in corrections.voided.
	voided bool
	// asked is when a frame last asked the log to decide calls of this counter, in mono ns.
	asked int64
	// want is the least number of units that the next report asks for.
	want uint32
	// returnLease: the next report returns the lease.
	returnLease bool
	// common: this node leases the counter for all nodes. inLogUntil is until when the log decides
	// its calls, in mono ns.
	common     bool
	inLogUntil int64
	// next is the lease of the window after the running one; nil if there is none. wantNext: the next
	// report asks for it.
	next     *lease
	wantNext bool
}

// span is a window, its end in cluster time, ms, and its maximum.
type span struct {
	window, ends int64
	max          uint64
}

// costRejection is a window and the smallest cost that it refuses until its end.
type costRejection struct {
	span
	units uint32
}

// learn updates what is known of the counter's phase.
func (lc *localCounter) learn(p quota.Phase, of span) {
	if of.window > lc.phaseWindow.window || of.window == lc.phaseWindow.window && p > lc.phase {
		lc.phase, lc.phaseWindow = p, of
	}
	switch ex := lc.exhausted.Load(); {
	case p == quota.Exhausted && (ex == nil || of.window >= ex.window):
		lc.exhausted.Store(&of)
	case ex != nil && of.window > ex.window: // another window runs
		lc.exhausted.Store(nil)
	}
	if d := lc.rejectedCost.Load(); d != nil && of.window > d.window {
		lc.rejectedCost.Store(nil)
	}
}

// lease is a block of units that this node may spend.
//
// The first fields are those that every call reads. They share a cache line.
type lease struct {
	// units is the number of units left outside the stripes. After close, units and all
	// stripes are far below zero.
	units atomic.Int64
	// deadline is when spending must end, in mono ns. drift is the drift of the clocks when
	// the deadline was set.
	deadline, drift atomic.Int64
	// When units falls to low, the node asks for more. asked is then set, so that the node
	// asks only once.
	low   atomic.Int64
	asked atomic.Bool
	// striped is set when a stripe gets units for the first time.
	striped atomic.Bool
	// max is the maximum of the window.
	max atomic.Uint64
	// Each core has a stripe with a few units, so that the cores do not compete for one
	// number. moving is held while units move into or out of a stripe.
	stripes []stripe
	moving  sync.Mutex
	counter quota.ID
	window  int64

	// The fields below are protected by the ledger's lock. out is the number of units that
	// the cluster counts as leased to this node. last is the number of units that the
	// newest grant with new units has added.
	out, last uint64
	// reserved is the number of units that calls have reserved and not settled, without
	// those that were already reported as spent.
	reserved uint64
	// promised is the number of units that other nodes may have used for their calls. They stay
	// leased until those nodes say so. returned is the number of them that were not used, and came
	// back after the lease was closed.
	promised, returned uint64
	// common: the units are for the calls of all nodes.
	common bool
	// recorded: the log records what was served in the window, so the node accounts for each unit. It
	// never changes, and is also read without the lock.
	recorded bool
	// waits is the number of units of calls that wait for the decision of other counters, and toldWaits is
	// what the log knows of them. Only recorded leases have them.
	waits, toldWaits int64
	// closed: the lease was returned, except for the promised units. short: it has too few units for
	// a call that now waits for the log.
	closed, short bool
	// starts is the start of the window, in mono ns. It is set only for localCounter.next.
	starts int64
	// theirs: the leader has paid the units of one call from its lease. Nothing else is set then but
	// counter and window.
	theirs bool
	// windowEnds is the end of the window, in mono ns; it is also read without the lock.
	// reported is the time of the last report, in mono ns. length is the duration of the
	// lease, in ns.
	windowEnds       atomic.Int64
	length, reported int64
	// idle: no unit was spent before the newest report, which only renewed the lease.
	idle bool
	// rate is the recent spending at the newest report, in units per ns. granted is the
	// number of units that were left after the newest grant.
	rate    float64
	granted int64
}

// renewsIdle reports whether to renew a lease that nobody has used. A caller's lease is
// renewed once. Callers call at random, and many of them seldom. Returning the lease would
// cost their next calls, and the cluster, more than a report.
func (lc *localCounter) renewsIdle(l *lease) bool {
	return lc.id.Caller != (quota.Digest{}) && l.canWait() && !l.idle
}

// stripe is a number of units in a cache line of its own.
type stripe struct {
	units atomic.Int64
	_     [56]byte
}

const (
	closedUnits = math.MinInt64 / 2
	// stripeUnits is the largest number of units that fill moves to a stripe.
	stripeUnits = 64
	// leastSupply is the shortest time for which a lease should have units, in ns. A long
	// lease should have units for a quarter of its time. With fewer, the node would often
	// wait for a round trip. With more, more units would be lost with the node.
	leastSupply = int64(quota.DefaultLeaseMillis * time.Millisecond)
)

func newLease(counter quota.ID, window int64, stripes int) *lease {
	return &lease{counter: counter, window: window, stripes: make([]stripe, stripes)}
}

// takeFrom takes n units, or none if there are fewer. The number never falls below zero,
// not even for a moment: a close in that moment would count too few units.
func takeFrom(units *atomic.Int64, n int64) bool {
	for {
		have := units.Load()
		if have < n {
			return false
		}
		if units.CompareAndSwap(have, have-n) {
			return true
		}
	}
}

// take spends n units if the lease has them, if possible from the core's stripe. After
// take, the caller reads the clocks and asks alive. In this order, a pause between the two
// steps cannot admit a call late.
func (l *lease) take(core int, n int64) bool {
	own := &l.stripes[core%len(l.stripes)].units
	if l.striped.Load() && takeFrom(own, n) || n == 1 && l.share() >= 2 && l.fill(own) || takeFrom(&l.units, n) {
		return true
	}
	if !l.striped.Load() {
		return false
	}
	for i := range l.stripes {
		if takeFrom(&l.stripes[i].units, n) {
			return true
		}
	}
	return n > 1 && l.gather(n)
}

// gather collects the units of all stripes and takes n of them.
func (l *lease) gather(n int64) bool {
	l.moving.Lock()
	defer l.moving.Unlock()
	for i := range l.stripes {
		own := &l.stripes[i].units
		if have := own.Load(); have > 0 && takeFrom(own, have) {
			l.units.Add(have)
		}
	}
	return takeFrom(&l.units, n)
}

// share is the number of units that fill moves to a stripe. Fewer than 2 are not worth it.
func (l *lease) share() int64 { return min(l.units.Load()/int64(4*len(l.stripes)), stripeUnits) }

// fill moves a share of the units to a stripe and takes one of them. fill and close exclude
// each other. Otherwise, units on their way to the stripe would be lost when the lease is
// closed.
func (l *lease) fill(stripe *atomic.Int64) bool {
	l.moving.Lock()
	defer l.moving.Unlock()
	l.striped.Store(true) // set before the move: a call that finds no units must search the stripes
	n := l.share()
	if n < 2 || !takeFrom(&l.units, n) {
		return false
	}
	stripe.Add(n - 1)
	return true
}

// alive reports whether the lease still ran at that reading. The caller must take its units
// before it reads the clocks.
func (l *lease) alive(at instant) bool {
	drift := at.drift - l.drift.Load()
	return at.mono < l.deadline.Load() && drift < maxDrift && drift > -maxDrift
}

// putBack puts back units that were taken, not used and not reported. It returns false if the
// lease was closed meanwhile: the units were then reported as spent.
func (l *lease) putBack(n int64) bool { return l.units.Add(n) > 0 }

// left returns the number of unspent units.
func (l *lease) left() uint64 {
	l.moving.Lock()
	defer l.moving.Unlock()
	n := max(l.units.Load(), 0)
	for i := range l.stripes {
		n += max(l.stripes[i].units.Load(), 0)
	}
	return uint64(n)
}

// close ends spending and returns the number of unspent units.
func (l *lease) close() uint64 {
	l.moving.Lock()
	defer l.moving.Unlock()
	n := max(l.units.Swap(closedUnits), 0)
	for i := range l.stripes {
		n += max(l.stripes[i].units.Swap(closedUnits), 0)
	}
	return uint64(n)
}

// extend applies a grant to the lease. sent is the reading of the clocks from before the
// frame was first sent.
func (l *lease) extend(g quota.Grant, sent instant) {
	windowEnds := sent.mono + g.EndsIn*int64(time.Millisecond)
	l.windowEnds.Store(windowEnds)
	l.max.Store(g.Max)
	l.length = g.LeaseMillis * int64(time.Millisecond)
	// The rates of two clocks may differ by 1 %.
	l.deadline.Store(min(sent.mono+l.length-l.length/100, windowEnds))
	l.drift.Store(sent.drift)
	if g.Units > l.out {
		l.last = g.Units - l.out
		l.units.Add(int64(l.last))
		l.short = false
	}
	l.out = g.Units
	l.granted = int64(l.left())
	low := l.granted / 4
	if l.canWait() {
		low = max(low, min(int64(math.Ceil(enough(l.rate*float64(l.renewalInterval()+usualRoundTrip)))), l.granted/2))
	}
	if l.isWhole() { // there is no more to get
		low = -1
	}
	l.low.Store(low)
	l.asked.Store(false)
}

// isWhole reports whether the lease has all units of its window until the window ends.
func (l *lease) isWhole() bool { return l.common && l.deadline.Load() == l.windowEnds.Load() }

// remains returns when an nth of the lease's time is left, in mono ns, or the end of the
// window if that is earlier.
func (l *lease) remains(n int64) int64 { return min(l.deadline.Load()-l.length/n, l.windowEnds.Load()) }

// lasts reports whether low units will last for wait ns. Calls come at random, so the
// estimate joins the spending since the newest report with the spending before it. Each
// counts by its length of time.
func (l *lease) lasts(wait, now int64) bool {
	low, before := l.low.Load(), float64(l.supply())
	spent := l.rate*before + float64(l.granted-low)
	return float64(low)*(before+float64(now-l.reported)) >= spent*float64(wait)
}

// supply returns the time for which the lease should have units, in ns.
func (l *lease) supply() int64 { return min(l.length, max(leastSupply, l.length/4)) }

// demand returns how many units more the lease should have, so that it lasts at the recent
// rate. spent is the number of units spent since the last report.
func (l *lease) demand(spent uint64, now int64) uint32 {
	rate := float64(spent) / float64(max(now-l.reported, int64(time.Millisecond)))
	l.rate = max(rate, (l.rate+rate)/2)
	target := enough(2 * l.rate * float64(l.supply()))
	// Growing at most fourfold finds the right size in a few round trips. A single burst
	// does not take the units that other nodes need.
	target = min(target, 4*float64(max(l.last, l.out)))
	return uint32(min(max(target-float64(l.left()), 0), math.MaxUint32/2))
}

// enough returns how many units are enough when that many are expected to be spent. Calls
// come at random, so it adds three standard deviations.
func enough(expected float64) float64 { return expected + 3*math.Sqrt(expected) }

// leaseQueue is a heap of local counters with a lease, sorted by the time of their next check.
// If a check became due earlier than planned, the heap has two visits of the counter. The
// later visit is void.
type leaseQueue []visit

// visit is a local counter and the time at which to check it, in mono ns.
type visit struct {
	at int64
	*localCounter
}

func (a leaseQueue) Len() int           { return len(a) }
func (a leaseQueue) Less(i, j int) bool { return a[i].at < a[j].at }
func (a leaseQueue) Swap(i, j int)      { a[i], a[j] = a[j], a[i] }
func (a *leaseQueue) Push(v any)        { *a = append(*a, v.(visit)) }

func (a *leaseQueue) Pop() any {
	last := len(*a) - 1
	v := (*a)[last]
	(*a)[last] = visit{}
	*a = (*a)[:last]
	return v
}

// add plans a check at a time, in mono ns, unless an earlier one is already planned.
func (a *leaseQueue) add(lc *localCounter, at int64) {
	if lc.visit == 0 || at < lc.visit {
		lc.visit = at
		heap.Push(a, visit{at, lc})
	}
}

// next removes and returns a local counter whose check is due at now, in mono ns; nil if
// there is none.
func (a *leaseQueue) next(now int64) *localCounter {
	for len(*a) > 0 && (*a)[0].at <= now {
		if v := heap.Pop(a).(visit); v.at == v.localCounter.visit {
			v.localCounter.visit = 0
			return v.localCounter
		}
	}
	return nil
}
