// Package ledger is a node's side of quota enforcement. It decides each request from leased units or from the
// local replica if it can, and otherwise batches it for the leader to decide in the Raft log.
//
// See DESIGN.md.
package ledger

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/quota"
)

// tick is how often the ledger checks its leases and sends the charges for rejected requests.
const tick = 10 * time.Millisecond

// ErrUndecided means that a request timed out waiting for a decision. It may or may not have been counted.
var ErrUndecided = errors.New("the quota could not be decided in time")

// BatchSender delivers batches to the leader.
type BatchSender interface {
	// Send delivers a batch and returns its result, retrying as often as necessary. It fails only if ctx ends
	// or the node is not a member. The ledger sends one batch at a time, without holding its lock, and reuses
	// the bytes once Send returns. A periodic batch has the report on a bulk lease that is due on all nodes at
	// once, so it is worth waiting briefly for theirs.
	Send(ctx context.Context, batch []byte, periodic bool) (quota.Result, error)
}

// Config configures a Ledger. All fields except Paused, Replica and Counts are required.
type Config struct {
	// Node is this node's ID, and Incarnation counts its starts. Once the log has a batch from this
	// incarnation, it rejects those from earlier ones.
	Node        string
	Incarnation uint64
	// Paused holds back all batches until Resume, because they would make the log reject a Backlog.
	Paused bool
	// Wait is how long a request waits for its decision.
	Wait time.Duration
	// Leases are this node's lease settings. It asks for at least MinLease units, and uses the other fields to
	// estimate how long a lease will last.
	Leases quota.Params
	// Replica enables bulk leases.
	Replica Replica
	// Counts lets rejections outside the log take all of a request's limits into account for RetryAfter.
	Counts     Counts
	Sender     BatchSender
	Relay      Relay
	Registerer prometheus.Registerer
}

// Ledger decides one node's requests, from leased units if possible and otherwise through the log. Only one
// batch is in flight at a time. Everything that arrives in the meantime goes into the next one, so many
// requests share the cost of a round trip.
type Ledger struct {
	maxWait     time.Duration
	sender      BatchSender
	relaySender Relay
	counts      Counts
	metrics     *metrics
	clock       clock

	// classes maps API and endpoint to their classes. Requests read it without locking.
	classes atomic.Pointer[map[string]map[string]*classes]
	// noRules stands in for an API without limits when only a product's limits apply.
	noRules class
	cluster clusterClock
	// leaderChangedAt is when the node learned of the current leader, in monotonic ns.
	leaderChangedAt atomic.Int64
	// rulesChanged is closed and replaced whenever the rules change.
	rulesChanged atomic.Pointer[chan struct{}]

	stop      context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once

	// The locked fields come last, so that they do not share a cache line with those on the lock-free path.
	pending
	collector collector
	applier   applier
	// latest is the most recent batch. It belongs to the batch loop, and to Close once that has stopped.
	latest inFlight
}

// Open starts a ledger with no counters. It learns about them by acting as a store.QuotaObserver.
func Open(cfg Config) *Ledger {
	l := newLedger(cfg, newMetrics(cfg.Registerer), systemClock())
	l.start()
	return l
}

// newLedger returns a ledger that does nothing until start is called.
func newLedger(cfg Config, m *metrics, c clock) *Ledger {
	l := &Ledger{
		maxWait:     cfg.Wait,
		sender:      cfg.Sender,
		relaySender: cfg.Relay,
		counts:      cfg.Counts,
		metrics:     m,
		clock:       c,
		pending:     newPending(),
		stop:        func() {},
	}
	l.node = cfg.Node
	l.minCommonLease = max(cfg.Leases.MinLease, 1)
	l.replica = cfg.Replica
	l.paused = cfg.Paused

	l.collector = collector{
		pending:     &l.pending,
		incarnation: cfg.Incarnation,
		leases:      cfg.Leases,
		clock:       c,
		cluster:     &l.cluster,
		metrics:     m,
	}
	l.applier = applier{pending: &l.pending, ledger: l, stripes: runtime.GOMAXPROCS(0), cluster: &l.cluster, metrics: m}

	l.classes.Store(&map[string]map[string]*classes{})
	l.noRules.finish()
	rulesChanged := make(chan struct{})
	l.rulesChanged.Store(&rulesChanged)
	return l
}

// start launches the batch and relay loops.
func (l *Ledger) start() {
	ctx, stop := context.WithCancel(context.Background())
	l.stop = stop
	l.wg.Go(func() { l.run(ctx) })
	l.wg.Go(func() { l.runRelay(ctx) })
}

// Resume switches to a new incarnation and ends Config.Paused. The node must not have leased any units yet.
func (l *Ledger) Resume(incarnation uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.collector.incarnation = incarnation
	l.paused = false
}

// Announce sends a batch even if there is nothing to report, so that the log learns that this node's earlier processes
// are gone.
func (l *Ledger) Announce() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.collector.announces = true
	l.wakeBatchLoop()
}

// ReportSpent reports what the node has spent from an API's or product's leases, along with any pending
// charges. It returns once the log has applied the report, or when ctx ends.
func (l *Ledger) ReportSpent(ctx context.Context, owner string) {
	l.mu.Lock()
	owing := len(l.owing) > 0
	for _, b := range l.activeBulks {
		if b.lease != 0 {
			b.urgent = true
			owing = true
		}
	}

	rules := map[uint64]bool{}
	for _, cls := range (*l.classes.Load())[owner] {
		for i := range cls {
			for _, r := range cls[i].rules {
				rules[r.ID] = true
			}
		}
	}
	for _, check := range l.leased {
		if le := check.lease.Load(); rules[check.id.Rule] && le != nil && le.left() != le.outstanding {
			l.markLocked(check.localCounter, 0)
		}
	}

	if !l.sending && !owing && len(l.marked) == 0 {
		l.mu.Unlock()
		return
	}

	l.collector.flushNow()
	next := l.collector.seq + 1 // the batch in flight may predate these reports
	if len(l.marked) == 0 && !owing {
		next = l.collector.seq
	}
	l.wakeBatchLoop()
	l.await(ctx, next)
	l.mu.Unlock()
}

// run sends batches, one at a time.
func (l *Ledger) run(ctx context.Context) {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	retry := time.NewTimer(time.Hour)
	defer retry.Stop()

	fl := &l.latest
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.wake:
		case <-ticker.C:
			l.checkLeases()
		case <-retry.C:
		}

		for l.collector.collect(fl) {
			res, err := l.sender.Send(ctx, fl.buf, fl.periodic)
			if err != nil && ctx.Err() != nil { // the batch stays in flight, for Close
				return
			}
			l.applier.apply(fl, res, err)
			Gather() // let the clients that just got a verdict send their next request
			select {
			case <-ticker.C: // under steady traffic to the log, this loop never ends
				l.checkLeases()
			default:
			}
		}
		retry.Reset(l.collector.untilDue(l.clock()))
	}
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

// checkLeases checks the leases that are due. It renews a lease that is in use halfway through its duration,
// returns an unused one before it expires, and drops one whose window has ended.
func (l *Ledger) checkLeases() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.callers.evictIdle(l.applied)
	at := l.clock()
	l.relay.wakeIfAckDue(at.mono)

	for lc := l.leased.next(at.mono); lc != nil; lc = l.leased.next(at.mono) {
		if next := l.checkLease(lc, at); next > 0 {
			l.leased.add(lc, max(next, at.mono+1))
		}
	}
}

// isRemoved reports whether a limit-wide counter belongs to a rule that is no longer deployed. The caller holds the lock.
func (l *Ledger) isRemoved(lc *localCounter) bool {
	return lc.id.Caller == (quota.Digest{}) && l.counters[lc.id] != lc
}

// checkLease checks one counter's lease. It returns the time of the next check in monotonic ns, or 0 if none is
// needed.
func (l *Ledger) checkLease(lc *localCounter, at instant) (next int64) {
	le := lc.lease.Load()
	advanced := l.advanceWindow(lc, at)
	switch {
	case l.isRemoved(lc):
		return 0
	case advanced:
		return lc.lease.Load().windowEnds.Load() - nextAhead
	case le == nil && lc.next != nil:
		return lc.next.starts
	case le == nil:
		return 0
	}

	switch timeLeft := le.deadline.Load() - at.mono; {
	case lc.asking:
		// A report is in flight, and its grant will include the units that the lease had when it was sent. Keep
		// the lease, because nothing else knows what has been spent since.
	case at.mono >= le.windowEnds.Load() && le.needsFinalReport():
		// The window has ended by this node's clock, but it may still be open if a new leader's clock is
		// behind. Report the spent units before asking for more. The log also needs this report to record the
		// window.
		lc.returnLease = true
		l.reportLater(lc, at, l.collector.untilRenewalTick(at, renewalTick))
	case at.mono >= le.windowEnds.Load(), timeLeft <= 0 && le.outstanding == 0:
		lc.lease.Store(nil)
		le.close()
		return 0
	case le.isWhole():
		if askAt := le.windowEnds.Load() - nextAhead; at.mono < askAt {
			return askAt
		}
		l.wantNext(lc, le, at)
		return le.windowEnds.Load()
	case timeLeft > le.length/2:
		return le.remains(2)
	case lc.marked:
	case le.left() == le.outstanding && !lc.renewsIdle(le): // unused, but keep it available until shortly before it expires
		if timeLeft < le.length/8 {
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	case timeLeft > le.length/4 && le.canWait():
		l.reportLater(lc, at, l.collector.untilRenewalTick(at, le.renewalInterval()))
		return le.remains(4)
	default:
		l.markLocked(lc, 0)
	}
	return at.mono // check again at the next tick
}

// RulesChanged implements store.QuotaObserver. The argument maps each affected API to its new rules, which are
// empty if the API was removed. Requests read the classes without locking, so RulesChanged modifies a copy,
// which it makes once for all the APIs.
func (l *Ledger) RulesChanged(changed map[string][]quota.Rule, v quota.Version) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.version = max(l.version, v)
	l.unpark() // retry under the new rules
	all := maps.Clone(*l.classes.Load())
	l.voidLeases(l.outdatedCounters(all, changed))

	gone := map[*localCounter]bool{}
	for owner, rules := range changed {
		l.retireRules(all[owner], gone)
		delete(all, owner)
		if len(rules) > 0 {
			all[owner] = l.classify(rules, gone)
		}
	}

	byRule := func(a, b *localCounter) int { return cmp.Compare(a.id.Rule, b.id.Rule) }
	for _, lc := range slices.SortedFunc(maps.Keys(gone), byRule) {
		delete(l.counters, lc.id)
		if le := lc.lease.Load(); le != nil && le.recorded { // nothing else would return it
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}

	l.classes.Store(&all)
	rulesChanged := make(chan struct{})
	close(*l.rulesChanged.Swap(&rulesChanged))
}

// retireRules forgets an owner's former rules, and adds their limit-wide counters to gone. The caller holds the lock.
func (l *Ledger) retireRules(endpoints map[string]*classes, gone map[*localCounter]bool) {
	for _, cls := range endpoints {
		for i := range cls {
			for _, r := range append(cls[i].rules, cls[i].shadows...) {
				delete(l.commonRules, r.ID)
				delete(l.recorded, r.ID)
				if r.bulk != nil {
					r.bulk.maxBudget = 0
					delete(l.bulks, r.ID)
				}
				if r.total != nil {
					gone[r.total] = true
				}
			}
		}
	}
}

// Restored implements store.QuotaObserver. It forgets cached rejections, which a restore invalidates.
func (l *Ledger) Restored() {
	l.mu.Lock()
	defer l.mu.Unlock()

	forget := func(lc *localCounter) {
		lc.exhausted.Store(nil)
		lc.rejectedCost.Store(nil)
	}
	for _, lc := range l.counters {
		forget(lc)
	}
	l.callers.each(forget)
}

// PhasesChanged implements store.QuotaObserver. If a counter is draining or its window was ended, the next
// batch returns this node's lease. Callers that the node does not track are skipped.
func (l *Ledger) PhasesChanged(changed []quota.Info) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, info := range changed {
		l.hurryBulk(info.ID.Rule, info.BulkRecalled)
		lc := l.counter(info.ID)
		if lc == nil {
			continue
		}

		l.unpark() // parked requests may have been waiting for this
		l.parked.backoff = 0
		lc.askLogAgain()
		lc.bucket.Store(nil)
		lc.learn(info.Phase, announcedSpan(info))
		if lc.next != nil && lc.next.window < info.Window { // the log has discarded it
			lc.next = nil
		}

		le := lc.lease.Load()
		switch {
		case le == nil:
		case le.window == info.Window && info.Phase == quota.Draining:
			l.metrics.drains.Inc()
			if lc.common && le.left() > 0 && l.clock().mono >= lc.shortUntil {
				lc.inLogUntil = l.clock().mono + recallCooldown
			}
			l.markLocked(lc, 0)
		case le.window == info.Window && info.Phase == quota.Leasing && info.BulkRecalled != 0:
			// Only bulk leases are recalled.
		case le.window == info.Window: // the cluster has written this lease off
			l.metrics.lost.Add(float64(le.outstanding))
			l.markLocked(lc, 0)
		case le.window < info.Window: // the window was reset or raised
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}
	l.wakeBatchLoop()
}

// counter returns the local counter for id, or nil. The caller holds the lock.
func (p *pending) counter(id quota.ID) *localCounter {
	if id.Caller != (quota.Digest{}) {
		return p.callers.find(id)
	}
	return p.counters[id]
}

// Gather yields to other goroutines so that they can join the next batch. Without it, the first client to get a
// verdict would get a batch to itself, and the others would wait two round trips instead of one.
func Gather() {
	for range 16 {
		runtime.Gosched()
	}
}
