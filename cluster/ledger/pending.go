package ledger

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// maxWaiting is the maximum number of requests that can wait for a decision on one node. Any more fail
// immediately.
const maxWaiting = 1 << 16

// pending is the state that the ledger's parts share: what the node holds, and what is waiting for the next
// batch.
type pending struct {
	// The store calls the ledger while holding its own lock, so that lock comes before mu. Never call anything
	// that might take the store's lock while holding mu.
	mu sync.Mutex
	// gates come before mu too.
	gates gates

	node string
	// version is the latest batch encoding that the cluster accepts.
	version  quota.Version
	counters map[quota.ID]*localCounter // limit-wide counters; the others are in callers
	callers  *callers
	leased   leaseQueue

	waiting    []*request
	parked     parked
	marked     []*localCounter // to report in the next batch
	deferred   []*localCounter // to report with another batch, or at deferredUntil
	owing      []*localCounter // to charge
	returns    []quota.Return
	returned   uint64 // the number of returns sent so far
	settles    []quota.Settle
	signatures []*signatureUse
	corrected  corrections
	recalled   recall
	// kept holds the settlements that wait for another batch, or until keptUntil in monotonic ns.
	kept      []quota.Settle
	keptUntil int64
	// unsettled counts the open reservations on balances, allowances and budgets. It may be changed without the lock.
	unsettled atomic.Int64

	// relay holds the requests for the leader's ledger. The served map tracks what this node, as leader, has
	// decided for other nodes.
	relay  relay
	served map[string]*served
	// commonRules holds the rules that use common leases, and minCommonLease is the smallest such lease to ask
	// for.
	commonRules    map[uint64]*rule
	minCommonLease uint32
	// recorded is the set of rules whose leases the log waits for even after their window has ended, because it writes usage
	// records or keeps books on them.
	recorded map[uint64]bool
	// bulks holds the rules that may get bulk leases, and activeBulks those with a lease or something to report. The
	// replica is nil if bulk leases are disabled. It is known to have applied this node's batches up to applied.
	bulks       map[uint64]*bulk
	activeBulks []*bulk
	bulkPolicy  bulkPolicy
	replica     Replica
	applied     uint64

	sending bool // a batch is in flight
	closing bool
	paused  bool // see Config.Paused
	// deferredUntil is when the earliest deferred report is due, in monotonic ns.
	deferredUntil int64
	// responded is the Seq of the latest completed batch. batchResponded is closed and replaced whenever it
	// changes.
	responded      uint64
	batchResponded chan struct{}
	// returnedIn is the Seq of the batch with the latest settlement that returns units.
	returnedIn uint64
	// wake signals that a batch may be due.
	wake chan struct{}
}

func newPending() pending {
	return pending{
		gates:          newGates(),
		version:        quota.VersionInitial,
		counters:       map[quota.ID]*localCounter{},
		callers:        newCallers(),
		relay:          newRelay(),
		served:         map[string]*served{},
		commonRules:    map[uint64]*rule{},
		recorded:       map[uint64]bool{},
		bulks:          map[uint64]*bulk{},
		bulkPolicy:     defaultBulkPolicy,
		batchResponded: make(chan struct{}),
		wake:           make(chan struct{}, 1),
	}
}

// enqueue queues a request for the leader or for the next batch. It fails if the request cannot wait, or
// depends on an unreachable region.
func (l *Ledger) enqueue(req *request) error {
	awaits, unreachable := l.awaitsRegions(req, 0)
	l.mu.Lock()
	defer l.mu.Unlock()

	l.addUndecided(req)
	full := l.queuedRequests() >= maxWaiting
	unsupported := l.version < quota.VersionCallers && (req.units > 1 || req.reserves())
	if unreachable || l.closing || full || unsupported {
		return undecidedError(awaits)
	}

	if l.awaitsReport(req) {
		l.waiting = append(l.waiting, req)
		return nil
	}
	l.route(req)
	return nil
}

// queuedRequests returns the number of requests that are waiting to be sent. The caller holds the lock.
func (p *pending) queuedRequests() int {
	return len(p.waiting) + len(p.parked.requests) + len(p.relay.requests)
}

// wakeBatchLoop wakes the batch loop.
func (p *pending) wakeBatchLoop() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// markLocked schedules a report on the counter. The want argument is the minimum number of units to ask for.
// The caller holds the lock.
func (p *pending) markLocked(lc *localCounter, want uint32) {
	lc.want = max(lc.want, want)
	if !lc.marked {
		lc.marked = true
		p.marked = append(p.marked, lc)
	}
}

// refund returns the units that a request has paid without being admitted. The caller holds the lock.
func (p *pending) refund(req *request) {
	p.removeUndecided(req)
	if req.held {
		p.endHold(req, false)
	} else {
		for i, le := range req.payments() {
			p.refundCounter(le, req.price, i)
		}
	}
	req.paid = req.paid[:0]
}

// refundCounter returns what a request has taken from the lease of its ith counter. The caller holds the lock.
func (p *pending) refundCounter(le *lease, price price, i int) {
	if units, reserve := price.cost(i); reserve {
		p.unreserve(le, units)
	} else {
		p.unspend(le, uint64(units))
	}
}

// unspend returns units that a request took from a lease but did not use. Unreported units go back into the
// lease. Reported units must go back through the log, which counts them as used and may have rejected a request
// since. Spending them again could then admit a request after that rejection. Units are interchangeable, so it
// does not matter which request took which. The caller holds the lock.
func (p *pending) unspend(le *lease, n uint64) {
	if le.paidByLeader {
		p.relay.returns = append(p.relay.returns, quota.Return{Counter: le.counter, Window: le.window, N: n})
		p.relay.wakeLoop()
		return
	}

	reported := le.left()+le.reserved+le.promised+n > le.outstanding
	if reported || !le.putBack(int64(n)) {
		p.giveBack(le, n)
	}
}

// giveBack queues a return of units that were reported as spent but never used. The log ignores it if the
// window is exhausted. The caller holds the lock.
func (p *pending) giveBack(le *lease, n uint64) {
	p.returns = append(p.returns, quota.Return{Counter: le.counter, Window: le.window, N: n})
	p.wakeBatchLoop()
}

// completeBatch marks the batch in flight as complete. The caller holds the lock.
func (p *pending) completeBatch(seq uint64) {
	p.sending = false
	p.responded = seq
	close(p.batchResponded)
	p.batchResponded = make(chan struct{})
}

// fail fails a group of requests and refunds what they have paid. The caller holds the lock.
func (p *pending) fail(group []*request, err error) {
	for _, req := range group {
		p.refund(req)
		if req.state.CompareAndSwap(requestWaiting, requestDecided) {
			req.response <- response{err: err}
		}
	}
}

// busy reports whether anything is still queued or in flight, or promised units are not confirmed yet, either by another
// node or by this one.
func (p *pending) busy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, peer := range p.served {
		if len(peer.promised) > 0 {
			return true
		}
	}
	for _, leader := range p.relay.leaders {
		if leader.needsAck {
			return true
		}
	}

	requests := p.queuedRequests() + len(p.signatures)
	reports := len(p.marked) + len(p.activeBulks)
	updates := len(p.returns) + len(p.settles) + len(p.kept) + len(p.owing) + len(p.corrected.list)
	return p.sending || p.relay.running || requests+reports+updates > 0
}

// The backoff before undecided requests are retried doubles from minBackoff to maxBackoff.
const (
	minBackoff = int64(2 * time.Millisecond)
	maxBackoff = int64(50 * time.Millisecond)
)

// parked holds requests that are undecided because other nodes may still return units. They are retried after a
// phase change or a backoff, behind other requests. New requests of the same kind are parked too.
type parked struct {
	requests []*request
	kinds    map[groupKey]bool
	// until is the time of the next retry in monotonic ns, and backoff is the latest delay.
	until, backoff int64
}

// park parks a group of undecided requests. The caller holds the lock.
func (p *pending) park(kind groupKey, undecided []*request, now int64) {
	parked := &p.parked
	if len(parked.requests) == 0 {
		parked.backoff = min(max(2*parked.backoff, minBackoff), maxBackoff)
		parked.until = now + parked.backoff
		parked.kinds = map[groupKey]bool{}
	}
	parked.kinds[kind] = true
	parked.requests = append(parked.requests, undecided...)
}

// has reports whether requests of this kind are parked.
func (p *parked) has(kind groupKey) bool { return len(p.requests) > 0 && p.kinds[kind] }

// unpark requeues the parked requests for the next batch. The caller holds the lock.
func (p *pending) unpark() {
	parked := &p.parked
	p.putBehind(parked.requests)
	clear(parked.requests)
	parked.requests = parked.requests[:0]
}

// putBehind requeues undecided requests behind those of other classes, so that requests waiting for a lost
// node's units cannot starve other APIs. Within a class, the order is preserved. The caller holds the lock.
func (p *pending) putBehind(again []*request) {
	if len(again) == 0 {
		return
	}

	for _, req := range again {
		req.class.askAgain = true
	}
	sorted := make([]*request, 0, len(p.waiting)+len(again))
	var later []*request
	for _, req := range p.waiting {
		if req.class.askAgain {
			later = append(later, req)
		} else {
			sorted = append(sorted, req)
		}
	}
	for _, req := range again {
		req.class.askAgain = false
	}

	sorted = append(sorted, again...)
	p.waiting = append(sorted, later...)
}

// regionWaitLasts is how long a regionWait stays valid, in ns. When it expires, the next request asks the log
// again. This is how the node notices that units have come back locally, or that its own cluster has lost
// quorum.
const regionWaitLasts = int64(time.Second)

// regionWait records that the log left requests undecided on a counter because of other regions.
type regionWait struct {
	until int64 // monotonic ns
	// The wait applies to requests that cost more than the units left, unless their plan's limit is higher than
	// the max field.
	left, max uint64
	// unreachable is set if such requests can fail without asking the log. It applies until the rules channel
	// is closed, which also happens when a region becomes reachable or is removed.
	unreachable bool
	rules       <-chan struct{}
}

// noteRegionWait remembers the counters that keep a request undecided. The caller holds the lock.
func noteRegionWait(req *request, d quota.Decision, sent instant) {
	taken := d.Taken
	for i, tgt := range req.targets {
		if req.missing&(1<<i) == 0 {
			continue
		}
		if t := taken[0]; t.EndsIn > 0 {
			tgt.regionWait.Store(&regionWait{
				until: sent.mono + min(regionWaitLasts, t.EndsIn*int64(time.Millisecond)),
				left:  t.Left,
				// An adjustment can lower the window's limit below the plan that the log has just seen.
				max:         max(t.Max, tgt.limitValue),
				unreachable: d.Unreachable,
				rules:       req.rules,
			})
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
func (l *Ledger) awaitsRegions(req *request, waited time.Duration) (awaits, unreachable bool) {
	for i, tgt := range req.targets {
		units, _ := req.cost(i)
		w := tgt.regionWait.Load()
		applies := w != nil && uint64(units) > w.left && tgt.limitValue <= w.max
		if !applies || l.clock().mono-int64(waited) >= w.until {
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
