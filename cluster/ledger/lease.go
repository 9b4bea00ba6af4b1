package ledger

import (
	"container/heap"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// localCounter is this node's view of one counter. Requests use the atomic fields without locking. The phase
// field and all that follow it are protected by the ledger's lock.
type localCounter struct {
	id quota.ID
	// lease holds the units that the node may spend, if any.
	lease atomic.Pointer[lease]
	// exhausted is the window that this node's replica knows to be exhausted, if any.
	exhausted atomic.Pointer[span]
	// rejectedCost is the lowest cost that the log has rejected permanently for requests that needed only this
	// counter. The node rejects that cost and higher ones locally. A rejected cost of 1 is tracked in the
	// exhausted field instead.
	rejectedCost atomic.Pointer[costRejection]
	// seen is the tick of the caller's last request. The fields up to here are read by every request.
	seen atomic.Int64
	// pause is the number of ticks between the caller's last request and the last one in an earlier tick.
	pause atomic.Int64
	// owed counts the units that still have to be charged, either for requests that other counters rejected or
	// for a shadow limit. owedLimit is the highest plan limit among those requests.
	owed      atomic.Int64
	owedLimit atomic.Uint64
	// owedUnserved applies to shadow limits. It counts how many of the owed units belong to rejected requests.
	owedUnserved atomic.Int64
	lastDecision atomic.Pointer[decision]
	// regionWait is set once requests have waited for other regions.
	regionWait atomic.Pointer[regionWait]
	bucket     atomic.Pointer[bucketState]
	shortfall  atomic.Pointer[shortfall]
	// insufficientUntil is shortly after a balance was last found to be too low, in monotonic ns.
	insufficientUntil atomic.Int64
	// share has its own lock.
	share bulkShare

	// phase is the latest known phase, and phaseWindow is the window that it belongs to.
	phase       quota.Phase
	phaseWindow span
	// nextCheck is the time of the next check in monotonic ns, or 0 if none is scheduled.
	nextCheck int64
	// These flags track the counter's report: marked means that it goes into the next batch, deferred that it
	// is waiting for a renewal tick, and asking that it is in flight.
	marked, deferred, asking bool
	// recorded says whether the rule produced usage records when the report was sent. The rule may be gone by the
	// time its grant arrives.
	recorded bool
	// paced says the same about whether the rule was a bucket.
	paced bool
	// dollars is set if the latest request that asked for a lease paid this counter in dollars.
	dollars bool
	// voided is set while the counter is in corrections.voided.
	voided bool
	// lastSent is when this counter's requests were last sent or reported to the log, in monotonic ns.
	lastSent int64
	// want is the minimum number of units that the next report asks for.
	want uint32
	// returnLease makes the next report return the lease.
	returnLease bool
	// outdatedGrant is set if the limit was lowered while a report was in flight.
	outdatedGrant bool
	// common is set if this node leases the counter on behalf of all nodes. Before the time inLogUntil, in
	// monotonic ns, the counter's requests are decided in the log instead.
	common     bool
	inLogUntil int64
	// logged counts the requests that the leader has seen in the log since loggedSince, in monotonic ns.
	logged      uint32
	loggedSince int64
	// lastFull is when a request last found the caller's share full, in monotonic ns.
	lastFull int64
	// shortUntil is shortly after a bucket's lease last covered too few units, in monotonic ns. A recall before then is
	// due to that, so it doesn't keep the bucket in the log.
	shortUntil int64
	// next is the lease on the following window, if any. wantNext makes the next report ask for it.
	next     *lease
	wantNext bool
}

// span is a window's ID, its end in cluster time and its limit.
type span struct {
	window, ends int64
	max, added   uint64 // as in quota.Info
}

// base returns the window's limit before adjustments. A plan that allows more raises the window.
func (s *span) base() uint64 { return s.max - s.added }

// announcedSpan returns the window that the replica describes.
func announcedSpan(info quota.Info) span {
	return span{window: info.Window, ends: info.Ends, max: info.Max, added: info.Added}
}

// grantedSpan returns the window of a grant from cluster time now.
func grantedSpan(g quota.Grant, now int64) span {
	return span{window: g.Window, ends: now + g.EndsIn, max: g.Max, added: g.Added}
}

// costRejection is a window and the lowest cost that it rejects until it ends.
type costRejection struct {
	span
	units uint32
}

// learn updates the counter's known phase.
func (lc *localCounter) learn(phase quota.Phase, s span) {
	laterPhase := s.window == lc.phaseWindow.window && phase > lc.phase
	if s.window > lc.phaseWindow.window || laterPhase {
		lc.phase = phase
		lc.phaseWindow = s
	}

	switch exhausted := lc.exhausted.Load(); {
	case s.window < lc.phaseWindow.window: // a late result describes a window that has been raised or replaced since
	case phase == quota.Exhausted && (exhausted == nil || s.window >= exhausted.window):
		lc.exhausted.Store(&s)
	case exhausted != nil && s.window > exhausted.window: // a new window has opened
		lc.exhausted.Store(nil)
	}

	if rejected := lc.rejectedCost.Load(); rejected != nil && s.window > rejected.window {
		lc.rejectedCost.Store(nil)
	}
}

// isRecalled reports whether the window is known to be past its leasing phase. The caller holds the ledger's lock.
func (lc *localCounter) isRecalled(window int64) bool {
	return lc.phase != quota.Leasing && lc.phaseWindow.window == window
}

// lease is a block of units that this node may spend. The fields that every request reads come first, so that
// they share a cache line.
type lease struct {
	// units counts the unspent units outside the stripes. Closing the lease sets this field and all stripes far
	// below zero.
	units atomic.Int64
	// deadline is when spending must stop, in monotonic ns. The drift field holds instant.drift from the moment
	// the deadline was set.
	deadline, drift atomic.Int64
	// When the unspent units fall to the threshold in low, the node requests more. It then sets the asked flag,
	// so that it does so only once.
	low   atomic.Int64
	asked atomic.Bool
	// striped is set once any stripe has received units.
	striped atomic.Bool
	// max is the window's limit, and base is the same without what adjustments have added.
	max, base atomic.Uint64
	// Each core has a stripe with a few units, which avoids contention on a single counter. The moving mutex is
	// held while units move into or out of a stripe.
	stripes []stripe
	moving  sync.Mutex
	// outside counts the window's units that are neither used nor part of this lease, as far as the log has said. It only informs
	// clients, and is protected by moving.
	outside uint64
	counter quota.ID
	window  int64
	// pace is set if the lease is on a bucket. The pointer never changes.
	pace *pacer

	// The remaining fields are protected by the ledger's lock. Of these two, outstanding is the lease's size according
	// to the log, and lastTopUp is the size of the latest top-up.
	outstanding, lastTopUp uint64
	// reserved counts the units that are reserved but neither settled nor reported.
	reserved uint64
	// promised counts the units given to other nodes' requests, which stay leased until those nodes confirm
	// them. The returned field counts promised units that came back unused after the lease was closed.
	promised, returned uint64
	// held is the part of promised that this node's own undecided requests hold; see together.go.
	held uint64
	// common is set if the lease serves requests from all nodes.
	common bool
	// recorded is set if the window produces a usage record, so the node must account for every unit. It never
	// changes, so it can be read without the lock.
	recorded bool
	// undecided counts the units paid by requests that are waiting for other counters, and reportedUndecided is the value
	// last sent to the log. They are kept only for recorded leases.
	undecided, reportedUndecided int64
	// closed is set once the lease has been returned, apart from its promised units. The short flag is set if
	// the lease had too few units for a request that is now waiting for the log.
	closed, short bool
	// starts is the window's start in monotonic ns. It is set only for localCounter.next.
	starts int64
	// paidByLeader marks a placeholder for units that the leader paid from its lease. Only counter and window are
	// set.
	paidByLeader bool
	// windowEnds is the window's end, which can be read without the lock, and reported is the time of the last
	// report. Both are in monotonic ns. The length field is the lease's duration in ns.
	windowEnds       atomic.Int64
	length, reported int64
	// idle is set if the latest report renewed the lease without anything having been spent.
	idle bool
	// rate is the recent spending rate as of the latest report, in units per ns. The granted field is the
	// number of units left after the latest grant.
	rate    float64
	granted int64
}

// renewsIdle reports whether to renew an unused lease. An unused per-caller lease is renewed once, because
// requests arrive at random. One extra report costs less than returning the lease would, both for the caller's
// next requests and for the cluster.
func (lc *localCounter) renewsIdle(l *lease) bool {
	return lc.id.Caller != (quota.Digest{}) && l.canWait() && !l.idle
}

// stripe is a counter that fills a whole cache line.
type stripe struct {
	units atomic.Int64
	_     [56]byte
}

const (
	closedUnits = math.MinInt64 / 2
	// stripeUnits is the maximum number of units that lease.fill moves to a stripe.
	stripeUnits = 64
	// minSupply is the minimum time that a lease's units should last, in ns. For a long lease, the target is
	// a quarter of its duration. A smaller supply would often stall requests for a round trip, and a larger one
	// would lose more units if the node dies.
	minSupply = int64(quota.DefaultLeaseMillis * time.Millisecond)
)

func newLease(counter quota.ID, window int64, stripes int) *lease {
	return &lease{counter: counter, window: window, stripes: make([]stripe, stripes)}
}

// takeFrom takes n units, or none if there are too few. The count never dips below zero, even briefly, because
// a concurrent lease.close would then see too few units.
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

// take spends n units if the lease has them, preferring the core's own stripe. Afterwards, the caller must read
// the clocks and call lease.alive. This order ensures that a pause between the two steps cannot admit a request
// after the deadline.
func (l *lease) take(core int, n int64) bool {
	stripe := &l.stripes[core%len(l.stripes)].units
	if l.striped.Load() && takeFrom(stripe, n) {
		return true
	}
	if n == 1 && l.share() >= 2 && l.fill(stripe) {
		return true
	}
	if takeFrom(&l.units, n) {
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

// gather pulls the units out of all stripes and then takes n.
func (l *lease) gather(n int64) bool {
	l.moving.Lock()
	defer l.moving.Unlock()

	for i := range l.stripes {
		stripe := &l.stripes[i].units
		if have := stripe.Load(); have > 0 && takeFrom(stripe, have) {
			l.units.Add(have)
		}
	}
	return takeFrom(&l.units, n)
}

// share returns how many units lease.fill would move. Fewer than 2 are not worth moving.
func (l *lease) share() int64 { return min(l.units.Load()/int64(4*len(l.stripes)), stripeUnits) }

// fill moves a share of the units to a stripe and takes one of them. It never runs concurrently with
// lease.close, which would otherwise miss the units in transit.
func (l *lease) fill(stripe *atomic.Int64) bool {
	l.moving.Lock()
	defer l.moving.Unlock()

	l.striped.Store(true) // set first, so that a request that finds no units searches the stripes
	n := l.share()
	if n < 2 || !takeFrom(&l.units, n) {
		return false
	}
	stripe.Add(n - 1)
	return true
}

// alive reports whether the lease was still valid at the given clock reading. The caller must take its units
// before reading the clocks.
func (l *lease) alive(at instant) bool { return isBefore(at, l.deadline.Load(), l.drift.Load()) }

// isBefore reports whether a clock reading is before a deadline, and the clocks have kept in step since the deadline was
// set at the given drift.
func isBefore(at instant, deadline, drift int64) bool {
	drift = at.drift - drift
	return at.mono < deadline && drift < maxDrift && drift > -maxDrift
}

// putBack returns units that were taken but neither used nor reported. It returns false if the lease has been
// closed, in which case they were reported as spent.
func (l *lease) putBack(n int64) bool { return l.units.Add(n) > 0 }

// left returns the number of unspent units.
func (l *lease) left() uint64 {
	left, _ := l.unused()
	return left
}

// unused returns the number of unspent units, and how many more the window has.
func (l *lease) unused() (left, outside uint64) {
	l.moving.Lock()
	defer l.moving.Unlock()
	n := max(l.units.Load(), 0)
	for i := range l.stripes {
		n += max(l.stripes[i].units.Load(), 0)
	}
	return uint64(n), l.outside
}

// topUp adds units, and notes the usage that the log has seen. Both change together, so that clients never see the units twice.
// The caller holds the ledger's lock, and has updated l.outstanding.
func (l *lease) topUp(units, used uint64) {
	l.moving.Lock()
	defer l.moving.Unlock()
	l.units.Add(int64(units))
	limit := l.max.Load()
	l.outside = limit - min(limit, used+l.outstanding)
}

// close stops all spending and returns the number of unspent units.
func (l *lease) close() uint64 {
	l.moving.Lock()
	defer l.moving.Unlock()
	n := max(l.units.Swap(closedUnits), 0)
	for i := range l.stripes {
		n += max(l.stripes[i].units.Swap(closedUnits), 0)
	}
	return uint64(n)
}

// extend applies a grant to the lease. The sent argument is the clock reading from just before the batch was
// first sent.
func (l *lease) extend(g quota.Grant, sent instant) {
	windowEnds := sent.mono + g.EndsIn*int64(time.Millisecond)
	l.windowEnds.Store(windowEnds)
	l.max.Store(g.Max)
	l.base.Store(g.Max - g.Added)
	l.length = g.LeaseMillis * int64(time.Millisecond)

	// Allow for clock rates that differ by 1%.
	l.deadline.Store(min(sent.mono+l.length-l.length/100, windowEnds))
	l.drift.Store(sent.drift)
	if l.pace != nil {
		l.pace.confirm(g.Debt, sent, l.outstanding > 0)
	}

	added := g.Units - min(g.Units, l.outstanding)
	if added > 0 {
		l.lastTopUp = added
		l.short = false
	}
	l.outstanding = g.Units
	l.topUp(added, g.Used)
	l.granted = int64(l.left())

	low := l.granted / 4
	if l.canWait() {
		untilRenewal := float64(l.renewalInterval() + usualRoundTrip)
		needed := int64(math.Ceil(withMargin(l.rate * untilRenewal)))
		low = max(low, min(needed, l.granted/2))
	}
	if l.isWhole() { // there are no more units to ask for
		low = -1
	}
	l.low.Store(low)
	l.asked.Store(false)
}

// isWhole reports whether the lease covers the entire window, in both units and time.
func (l *lease) isWhole() bool { return l.common && l.deadline.Load() == l.windowEnds.Load() }

// awaitsPromises reports whether the node must keep a returned lease in order to report on its promised units. Once
// the window is over, it stops waiting for other nodes, which may have failed.
func (l *lease) awaitsPromises(over bool) bool { return l.held > 0 || (l.promised > 0 && !over) }

// needsFinalReport reports whether the log must hear of the lease even though its window has ended.
func (l *lease) needsFinalReport() bool {
	return l.left() < l.outstanding || (l.recorded && l.outstanding > 0)
}

// remains returns the time at which 1/n of the lease's duration is left, in monotonic ns, or the window's end
// if that is earlier.
func (l *lease) remains(n int64) int64 { return min(l.deadline.Load()-l.length/n, l.windowEnds.Load()) }

// lasts reports whether l.low units are enough for the given wait, in ns. To smooth out random arrivals, it
// takes a time-weighted average of the spending rates before and after the latest report.
func (l *lease) lasts(wait, now int64) bool {
	low := l.low.Load()
	before := float64(l.supply())
	spent := l.rate*before + float64(l.granted-low)
	return float64(low)*(before+float64(now-l.reported)) >= spent*float64(wait)
}

// supply returns how long the lease's units should last, in ns.
func (l *lease) supply() int64 { return min(l.length, max(minSupply, l.length/4)) }

// demand returns how many more units the lease needs at the recent rate. The spent argument is the number of
// units used since the last report.
func (l *lease) demand(spent uint64, now int64) uint32 {
	rate := float64(spent) / float64(max(now-l.reported, int64(time.Millisecond)))
	l.rate = max(rate, (l.rate+rate)/2)
	target := withMargin(2 * l.rate * float64(l.supply()))

	// The lease grows at most fourfold each time. This finds the right size in a few round trips, without
	// letting one burst take units that other nodes need.
	target = min(target, 4*float64(max(l.lastTopUp, l.outstanding)))
	missing := max(target-float64(l.left()), 0)
	return uint32(min(missing, math.MaxUint32/2))
}

// withMargin adds three standard deviations to an expected number of units, because requests arrive at random.
func withMargin(expected float64) float64 { return expected + 3*math.Sqrt(expected) }

// leaseQueue is a heap of leased counters, ordered by the time of their next check. Rescheduling a check to an
// earlier time leaves a stale entry behind, which leaseQueue.next skips.
type leaseQueue []leaseCheck

// leaseCheck schedules a check of a counter, in monotonic ns.
type leaseCheck struct {
	at int64
	*localCounter
}

func (q leaseQueue) Len() int           { return len(q) }
func (q leaseQueue) Less(i, j int) bool { return q[i].at < q[j].at }
func (q leaseQueue) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *leaseQueue) Push(v any)        { *q = append(*q, v.(leaseCheck)) }

func (q *leaseQueue) Pop() any {
	last := len(*q) - 1
	check := (*q)[last]
	(*q)[last] = leaseCheck{}
	*q = (*q)[:last]
	return check
}

// add schedules a check at the given time, unless an earlier one is already scheduled.
func (q *leaseQueue) add(lc *localCounter, at int64) {
	if lc.nextCheck == 0 || at < lc.nextCheck {
		lc.nextCheck = at
		heap.Push(q, leaseCheck{at, lc})
	}
}

// next removes and returns a counter whose check is due, or nil if there is none.
func (q *leaseQueue) next(now int64) *localCounter {
	for len(*q) > 0 && (*q)[0].at <= now {
		check := heap.Pop(q).(leaseCheck)
		if check.at == check.localCounter.nextCheck {
			check.localCounter.nextCheck = 0
			return check.localCounter
		}
	}
	return nil
}
