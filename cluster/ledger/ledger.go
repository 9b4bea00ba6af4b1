// Package ledger decides the calls of one node. A decision comes from leased units, from
// the node's replica, or from a frame that the leader puts into the log.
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

const (
	// tick is the interval at which the ledger checks its leases and sends the charges of
	// refused calls.
	tick = 10 * time.Millisecond
	// giveBackWait is how long a closing ledger tries to return its units. Without a
	// leader, the leases expire instead.
	giveBackWait = 500 * time.Millisecond
)

// ErrUndecided means that a call was not decided within its wait budget. The call may or
// may not have been counted.
var ErrUndecided = errors.New("the quota could not be decided in time")

// BatchSender lets the leader decide frames.
type BatchSender interface {
	// Send gives a frame to the leader and returns the result, however many attempts that
	// takes. It fails only if ctx ends or the node is not a member. The ledger sends one
	// frame at a time, without holding its lock. After Send has returned, the ledger reuses
	// the bytes for the next frame.
	Send(ctx context.Context, batch []byte) (quota.Result, error)
}

// Config is what Open needs. All fields are required.
type Config struct {
	// Node is the ID of this node. Incarnation is the number of its newest start. Once the
	// log has a frame of this incarnation, it refuses frames of earlier ones.
	Node        string
	Incarnation uint64
	// Wait is the wait budget: how long a call waits for its decision.
	Wait time.Duration
	// Leases are the bounds that this node proposes for leases. The node asks for at least
	// MinLease units. It uses the other fields to estimate how long a lease will last.
	Leases quota.Params
	Sender BatchSender
	Relay  Relay
	// Registerer receives the ledger's metrics.
	Registerer prometheus.Registerer
}

// Ledger decides the calls of one node: from leased units if possible, else in the node's
// next frame. A node has one frame in flight. Everything that arrives meanwhile goes into
// the next frame, so many calls share the cost of one round trip.
type Ledger struct {
	budget  time.Duration
	sender  BatchSender
	by      Relay
	metrics *metrics
	clock   clock

	// classes has the classes by domain and endpoint. Every call reads it without a lock.
	classes atomic.Pointer[map[string]map[string]*classes]
	// noRules is the class of a domain without conditions. Calls by consumers of products need
	// it.
	noRules class
	cluster clusterClock
	// rulesChanged is closed and replaced whenever rules change.
	rulesChanged atomic.Pointer[chan struct{}]

	stop context.CancelFunc
	wg   sync.WaitGroup

	// The fields under the lock come last. So a call that needs no lock does not share a
	// cache line with them.
	pending
	collector collector
	applier   applier
}

// Open returns a ledger without counters and starts sending frames. The ledger learns of
// counters as a store.QuotaObserver.
func Open(cfg Config) *Ledger {
	l := newLedger(cfg, newMetrics(cfg.Registerer), systemClock())
	l.start()
	return l
}

// newLedger returns a ledger that sends no frames before start.
func newLedger(cfg Config, m *metrics, c clock) *Ledger {
	l := &Ledger{
		budget: cfg.Wait, sender: cfg.Sender, by: cfg.Relay, metrics: m, clock: c,
		pending: newPending(), stop: func() {},
	}
	l.node, l.leastCommon = cfg.Node, max(cfg.Leases.MinLease, 1)
	l.collector = collector{
		pending: &l.pending, incarnation: cfg.Incarnation, leases: cfg.Leases,
		clock: c, cluster: &l.cluster, metrics: m,
	}
	l.applier = applier{pending: &l.pending, ledger: l, stripes: runtime.GOMAXPROCS(0), cluster: &l.cluster, metrics: m}
	l.classes.Store(&map[string]map[string]*classes{})
	l.noRules.finish()
	moved := make(chan struct{})
	l.rulesChanged.Store(&moved)
	return l
}

// start starts sending frames and requests.
func (l *Ledger) start() {
	ctx, stop := context.WithCancel(context.Background())
	l.stop = stop
	l.wg.Go(func() { l.run(ctx) })
	l.wg.Go(func() { l.runRelay(ctx) })
}

// Resume sends further frames under that incarnation. The node must not have leased any
// units yet.
func (l *Ledger) Resume(incarnation uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.collector.incarnation = incarnation
}

// ReportSpent reports to the log what the node has spent of the leases of a domain or product,
// and what the node owes. It returns when the log has applied the report, or when ctx ends.
func (l *Ledger) ReportSpent(ctx context.Context, domain string) {
	l.mu.Lock()
	owing := len(l.owing) > 0
	rules := map[uint64]bool{}
	for _, cls := range (*l.classes.Load())[domain] {
		for i := range cls {
			for _, r := range cls[i].rules {
				rules[r.ID] = true
			}
		}
	}
	for _, h := range l.leased {
		if le := h.lease.Load(); rules[h.id.Rule] && le != nil && le.left() != le.out {
			l.markLocked(h.localCounter, 0)
		}
	}
	if !l.sending && !owing && len(l.marked) == 0 {
		l.mu.Unlock()
		return
	}
	l.collector.flushNow()
	next := l.collector.seq + 1 // the frame in flight may be older than these reports
	if len(l.marked) == 0 && !owing {
		next = l.collector.seq
	}
	l.due()
	l.await(ctx, next)
	l.mu.Unlock()
}

// Close leaves waiting calls undecided and returns the leased units, unless ctx ends
// before. It may be called twice.
func (l *Ledger) Close(ctx context.Context) {
	l.mu.Lock()
	l.closing = true
	for _, h := range l.leased {
		if h.lease.Load() != nil {
			h.returnLease = true
			l.markLocked(h.localCounter, 0)
		}
	}
	l.due()
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, giveBackWait)
	defer cancel()
	for l.busy() && ctx.Err() == nil {
		sleep(ctx, time.Millisecond)
	}
	l.stop()
	l.wg.Wait()
}

// run sends one frame after the other.
func (l *Ledger) run(ctx context.Context) {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	retry := time.NewTimer(time.Hour)
	defer retry.Stop()
	var fl inFlight
	for {
		select {
		case <-ctx.Done():
			l.abandon()
			return
		case <-l.wake:
		case <-ticker.C:
			l.checkLeases()
		case <-retry.C:
		}
		for l.collector.collect(&fl) {
			res, err := l.sender.Send(ctx, fl.buf)
			l.applier.apply(&fl, res, err)
			Gather() // lets the callers that were just answered call again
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

// abandon answers all waiting calls with ErrUndecided when the ledger closes.
func (l *Ledger) abandon() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unpark()
	l.fail(l.relay.requests, ErrUndecided)
	l.relay.requests = nil
	l.fail(l.waiting, ErrUndecided)
	for _, c := range l.signatures {
		c.response <- signatureResponse{err: ErrUndecided}
	}
	l.waiting, l.signatures = nil, nil
}

// checkLeases checks the leases that are due. Used leases are renewed when half of their
// time is over. Unused leases are returned before they end. Leases of ended windows are
// dropped.
func (l *Ledger) checkLeases() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.callers.forget()
	at := l.clock()
	l.relay.tell(at.mono)
	for lc := l.leased.next(at.mono); lc != nil; lc = l.leased.next(at.mono) {
		if next := l.checkLease(lc, at); next > 0 {
			l.leased.add(lc, max(next, at.mono+1))
		}
	}
}

// checkLease checks the lease of one counter. It returns the time of the next check, in
// mono ns; 0 for never.
func (l *Ledger) checkLease(lc *localCounter, at instant) (next int64) {
	le, turned := lc.lease.Load(), l.turn(lc, at)
	switch {
	case lc.id.Caller == (quota.Digest{}) && l.counters[lc.id] != lc:
		return 0
	case turned:
		return lc.lease.Load().windowEnds.Load() - nextAhead
	case le == nil && lc.next != nil:
		return lc.next.starts
	case le == nil:
		return 0
	}
	switch left := le.deadline.Load() - at.mono; {
	case lc.asking:
		// A report on the lease is in flight. Its grant will include the units that the
		// lease had when the frame was made. Only the lease knows what was spent since
		// then, so keep it.
	case at.mono >= le.windowEnds.Load() && (le.left() < le.out || le.recorded && le.out > 0):
		// The window has ended by this node's clock. But if the clock of a new leader is
		// behind, cluster time stands still and the window still runs. So report the spent
		// units before asking for more. The log waits for this report to record the window.
		lc.returnLease = true
		l.reportLater(lc, at, l.collector.untilRenewalTick(at, renewalTick))
	case at.mono >= le.windowEnds.Load(), left <= 0 && le.out == 0:
		lc.lease.Store(nil)
		le.close()
		return 0
	case le.isWhole():
		if asks := le.windowEnds.Load() - nextAhead; at.mono < asks {
			return asks
		}
		l.wantNext(lc, le, at)
		return le.windowEnds.Load()
	case left > le.length/2:
		return le.remains(2)
	case lc.marked:
	case le.left() == le.out && !lc.renewsIdle(le): // unused, but calls may use it until shortly before it ends
		if left < le.length/8 {
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	case left > le.length/4 && le.canWait():
		l.reportLater(lc, at, l.collector.untilRenewalTick(at, le.renewalInterval()))
		return le.remains(4)
	default:
		l.markLocked(lc, 0)
	}
	return at.mono // check again at the next tick
}

// RulesChanged implements store.QuotaObserver. changed has the new rules of some domains; a
// removed domain has none. Calls read the map without a lock, so RulesChanged replaces the
// map by a changed copy, one for all domains.
func (l *Ledger) RulesChanged(changed map[string][]quota.Rule, v quota.Version) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.version = max(l.version, v)
	l.unpark() // ask again by the new rules
	all := maps.Clone(*l.classes.Load())
	gone := map[*localCounter]bool{}
	for domain, rules := range changed {
		for _, cls := range all[domain] {
			for i := range cls {
				for _, r := range append(cls[i].rules, cls[i].shadows...) {
					delete(l.commonRules, r.ID)
					delete(l.recorded, r.ID)
					if r.total != nil {
						gone[r.total] = true
					}
				}
			}
		}
		delete(all, domain)
		if len(rules) > 0 {
			all[domain] = l.classify(rules, gone)
		}
	}
	for _, lc := range slices.SortedFunc(maps.Keys(gone), func(a, b *localCounter) int { return cmp.Compare(a.id.Rule, b.id.Rule) }) {
		delete(l.counters, lc.id)
		if le := lc.lease.Load(); le != nil && le.recorded { // nothing else returns it now
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}
	l.classes.Store(&all)
	moved := make(chan struct{})
	close(*l.rulesChanged.Swap(&moved))
}

// Restored implements store.QuotaObserver. After a restore, earlier refusals mean nothing,
// so the ledger forgets them.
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

// PhasesChanged implements store.QuotaObserver. If a counter drains, or its window was
// ended, the next frame returns the node's units. Callers that this node does not remember
// are skipped.
func (l *Ledger) PhasesChanged(changed []quota.Info) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, info := range changed {
		lc := l.counter(info.ID)
		if lc == nil {
			continue
		}
		l.unpark() // parked calls may have waited for this change
		l.parked.backoff = 0
		lc.askLogAgain()
		lc.learn(info.Phase, span{info.Window, info.Ends, info.Max})
		if lc.next != nil && lc.next.window < info.Window { // the log has forgotten it
			lc.next = nil
		}
		le := lc.lease.Load()
		switch {
		case le == nil:
		case le.window == info.Window && info.Phase == quota.Draining:
			l.metrics.drains.Inc()
			if lc.common && le.left() > 0 {
				lc.inLogUntil = l.clock().mono + calledBackInterval
			}
			l.markLocked(lc, 0)
		case le.window == info.Window: // the cluster has stopped waiting for this lease
			l.metrics.lost.Add(float64(le.out))
			l.markLocked(lc, 0)
		case le.window < info.Window: // the window was reset or raised
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}
	l.due()
}

// counter returns the local counter with that ID; nil if the node has none. The caller
// holds the lock.
func (p *pending) counter(id quota.ID) *localCounter {
	if id.Caller != (quota.Digest{}) {
		return p.callers.find(id)
	}
	return p.counters[id]
}

// instant is one reading of the node's two clocks.
type instant struct {
	// mono is the monotonic clock, in ns since the node started.
	mono int64
	// drift is how far the wall clock has moved away from the monotonic clock since then,
	// in ns. While a machine is suspended, the monotonic clock stands still and the wall
	// clock does not.
	drift int64
}

// clock reads the node's clocks. Simulations have their own clocks.
type clock func() instant

// maxDrift is how far the two clocks may move apart while the node may spend a lease. A
// shorter suspension of the machine goes unnoticed. So the cluster waits for a lost lease
// by more than maxDrift (quota.WaitMillis).
const maxDrift = (quota.WaitMillis - 10) * int64(time.Millisecond)

func systemClock() clock {
	begin := time.Now()
	wall := begin.UnixNano()
	return func() instant {
		now := time.Now()
		mono := now.Sub(begin).Nanoseconds()
		return instant{mono, now.UnixNano() - wall - mono}
	}
}

// clusterClock gives an upper bound of cluster time: the stamp of the newest frame, plus
// the time since before that frame was sent.
type clusterClock struct{ sample atomic.Pointer[stamp] }

type stamp struct {
	now  int64 // cluster time, ms
	sent int64 // mono, ns, read before the frame was sent
}

// steady reads the clocks again until no interruption has separated the readings of the
// two. After eight more attempts it gives up. Granted leases start at this reading.
func (c clock) steady() instant {
	at := c()
	for range 8 {
		again := c()
		if d := again.drift - at.drift; d < int64(time.Millisecond) && d > -int64(time.Millisecond) {
			return at
		}
		at = again
	}
	return at
}

// maxStampAge is how long a stamp is useful, in ns.
const maxStampAge = int64(10 * time.Second)

func (c *clusterClock) set(now int64, sent instant) { c.sample.Store(&stamp{now, sent.mono}) }

// atMost returns a cluster time, in ms, that has certainly not been passed. It returns
// false if there is no recent stamp. The rates of two clocks may differ by up to 1 %.
func (c *clusterClock) atMost(at instant) (int64, bool) {
	s := c.sample.Load()
	if s == nil {
		return 0, false
	}
	age := at.mono - s.sent
	return s.now + (age+age/100)/int64(time.Millisecond) + 1, age < maxStampAge
}

// Gather lets other goroutines run, so that they can add to the next batch before it is
// made. Without Gather, the first caller that was just answered gets a batch of its own,
// and the others wait for two round trips instead of one.
func Gather() {
	for range 16 {
		runtime.Gosched()
	}
}

// metrics has the metrics of a ledger. Their names begin with tollgate_quota_.
type metrics struct {
	local, replica                  *tally
	strict, relayed, unavailable    prometheus.Counter
	leased, givenBack, lost, drains prometheus.Counter
	batches, signaturesFull         prometheus.Counter
	waiting                         prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer) *metrics {
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		reg.MustRegister(c)
		return c
	}
	decisions := func(way string) prometheus.CounterOpts {
		return prometheus.CounterOpts{
			Name:        "tollgate_quota_decisions_total",
			Help:        "Requests by the way their quota was decided: local (leased units), relayed (units that the leader has leased for all nodes), strict (the log), replica (known to be exhausted) or unavailable (no decision within --quota-wait).",
			ConstLabels: prometheus.Labels{"way": way},
		}
	}
	m := &metrics{
		local:          newTally(),
		replica:        newTally(),
		strict:         prometheus.NewCounter(decisions("strict")),
		relayed:        prometheus.NewCounter(decisions("relayed")),
		unavailable:    prometheus.NewCounter(decisions("unavailable")),
		leased:         counter("tollgate_quota_units_leased_total", "Units that the node has leased."),
		givenBack:      counter("tollgate_quota_units_given_back_total", "Leased units that the node returned unused."),
		lost:           counter("tollgate_quota_units_lost_total", "Leased units that count as used, because the node hung or was cut off and did not report them in time."),
		drains:         counter("tollgate_quota_drains_total", "Leases that the leader called back, because a quota came near its end."),
		signaturesFull: counter("tollgate_quota_claims_full_total", "Requests refused because the cluster cannot remember more signatures for singleUse."),
		batches:        counter("tollgate_quota_frames_total", "Frames (batches of quota changes) that the leader has decided for the node."),
		waiting: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tollgate_quota_wait_seconds",
			Help:    "Time that requests waited for the leader to decide their quota.",
			Buckets: prometheus.ExponentialBuckets(0.0005, 2, 13),
		}),
	}
	reg.MustRegister(
		prometheus.NewCounterFunc(decisions("local"), m.local.sum),
		prometheus.NewCounterFunc(decisions("replica"), m.replica.sum),
		m.strict, m.relayed, m.unavailable, m.waiting,
	)
	return m
}

// tally is a counter that many cores can increase without competing for one number.
type tally struct{ stripes []stripe }

func newTally() *tally { return &tally{make([]stripe, runtime.GOMAXPROCS(0))} }

func (t *tally) add(core int) { t.stripes[core%len(t.stripes)].units.Add(1) }

func (t *tally) sum() float64 {
	n := int64(0)
	for i := range t.stripes {
		n += t.stripes[i].units.Load()
	}
	return float64(n)
}

// waited counts a call that waited for the log, decided or not.
func (m *metrics) waited(a response, d time.Duration) {
	m.waiting.Observe(d.Seconds())
	switch {
	case a.err != nil:
		m.unavailable.Inc()
	case a.relayed:
		m.relayed.Inc()
	default:
		m.strict.Inc()
	}
}
