package ledger

import (
	"bytes"
	"container/heap"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/quota"
)

// The simulation runs several nodes' ledgers and the quota state machine from a seed, in one goroutine and in
// virtual time. Everything between them is modeled, including Raft, which is reduced to one log and one leader
// at a time. Messages are dropped, duplicated, delayed and reordered. Nodes crash, pause or become partitioned,
// and their clocks are skewed and drift. Because the simulation sees everything, it can check every guarantee
// of docs/concepts/guarantees.md in every schedule.

const ms = int64(time.Millisecond)

// simMetrics is shared by all ledgers, because registries are costly and no test reads it.
var simMetrics = newMetrics(prometheus.NewRegistry())

// mutation disables one safeguard, to show that the checks can fail.
type mutation string

const (
	intact             mutation = ""
	timerFromReceipt   mutation = "the holder counts its time from the grant's receipt"
	stopAfterReport    mutation = "the holder stops spending after it has reported"
	trustStoredExpiry  mutation = "a new leader trusts the deadlines it finds"
	retryUnderNewID    mutation = "a frame is retried under a new sequence"
	windowByNodesClock mutation = "a node's wall clock chooses the window"
	lookAtOnce         mutation = "a look does not ask the leader"
	// The safeguard was removed from the source that this test was built from.
	sourceChanged mutation = "the state machine's source is changed"
	// Likewise, for a safeguard that matters to partly paid requests.
	sourceChangedHalfPaid mutation = "the source is changed, and calls give up half paid"
	// Likewise, for a safeguard that matters to a product's consumers.
	sourceChangedSold mutation = "the source is changed, and consumers of a product call"
	// Likewise, for a safeguard that matters when consumers move to a product.
	sourceChangedMoved mutation = "the source is changed, and consumers move to a product"
)

// world is one schedule.
type world struct {
	rng    *rand.Rand
	seed   uint64
	broken mutation
	faults bool
	// trafficStopped is set once clients stop sending requests.
	trafficStopped bool

	now    int64 // real time, ns
	events eventQueue
	order  int

	nodes  []*simNode
	limits []quota.Limit
	params quota.Params
	// timeout is the shortest time after which a caller gives up, in ms.
	timeout float64
	// relays makes the leader lease small counters on behalf of all nodes.
	relays bool
	// commonLeases is set if the limits are small enough for that.
	commonLeases bool
	// version applies to the state and all batches. kinds describes the requests.
	version quota.Version
	kinds   simKinds

	leader   *simNode
	term     uint64
	base     int64 // cluster time at the start of the term
	begun    int64 // the leader's monotonic clock at the same moment
	pending  []simBatch
	inFlight *simEntry
	log      []simEntry

	logState *quota.State // the state as of the latest committed entry
	// records holds the usage records that logState produced for each entry.
	records [][]quota.Record
	// faultsStopped is set once faults have stopped.
	faultsStopped bool
	check         checker
	moves         simMoves
	rejections    simRejections
	bulk          simBulk
	bucket        simBucket
	plans         simPlans
	retries       simRetries
	balances      simBalances
	caps          simCaps
	// mixed is set if the schedule combines features at random; see sim_mixed_test.go.
	mixed *simMixed
	// losses is set if the schedule refunds what failed nodes lose; see sim_losses_test.go.
	losses *simLosses
	// sick is set if one node has a wrong clock and perhaps a slow disk; see sim_sick_test.go.
	sick *simSick
	// singles caches which rules count requests rather than their cost.
	singles map[uint64]bool
	// region is set if the world is one of several regions.
	region *simRegion
}

// simBatch is a batch that has reached the leader.
type simBatch struct {
	from  *simNode
	inc   uint64
	batch []byte
}

// simEntry is one entry of the log.
type simEntry struct {
	term    uint64
	stamp   int64
	batches []simBatch
	limits  []quota.Limit // an optional deployment
	mixed   *mixedEntry   // an optional deployment or refund in a mixed schedule
	reset   *quota.Target // an optional reset
	adjust  *quota.Target // an optional adjustment
	carry   bool          // carries consumers' usage over to the product; see sim_moves_test.go
	ends    []quota.CalendarEnd
	region  *quota.RegionEntry // an optional message from other regions
	topUp   *simTopUp          // an optional top-up
	refund  *simRefund         // an optional refund of losses
	backup  []byte             // an optional state that replaces the current one
}

// simNode is one node.
type simNode struct {
	id              string
	w               *world
	up, partitioned bool
	pausedUntil     int64
	rate            float64
	offset          int64 // of the wall clock, ns
	suspended       int64 // how long the monotonic clock was stopped, ns
	suspendedAt     int64 // the monotonic clock when it was last stopped, ns
	lag             int64 // delay of all messages to the node, ns
	// behind is the time until which a slow disk keeps the node from applying entries. Its batches still get
	// responses.
	behind int64

	incarnation uint64
	ledger      *Ledger
	state       *quota.State
	applied     int

	inFlight inFlight
	sending  bool
	// relayRequest is the latest request to the leader.
	relayRequest inFlight
	// loops is when the loop next gets a CPU and builds a batch.
	loops int64
	// stampedIn is the term of the latest result.
	stampedIn uint64
	// retry is when the parked requests are retried, in monotonic ns.
	retry int64
	// owes is what the node owed to its counters when the checker last looked.
	owes map[*localCounter]int64
	// leases holds the leases that the in-flight batch reports on, for stopAfterReport.
	leases map[*localCounter]*lease
}

// simLeases are short lease durations, so that a short schedule is eventful. The longer one far outlasts an
// election.
var simLeases = []uint32{60, 200}

func newWorld(seed uint64, broken mutation) *world {
	w := &world{rng: rand.New(rand.NewPCG(seed, 1)), seed: seed, broken: broken}
	w.check = newChecker(w)
	if seed >= mixedSeeds {
		w.setUpMixed()
		return w
	}
	hasSickNode := seed >= sickSeeds && seed < admittedOnlySeeds
	w.faults = w.rng.IntN(4) > 0 || broken != intact || hasSickNode
	w.params = quota.Params{LeaseMillis: simLeases[w.rng.IntN(len(simLeases))], LongLeaseMillis: uint32(w.rng.IntN(600)), MinLease: 2}
	if broken == timerFromReceipt { // a response must be able to arrive after the lease expires
		w.params = quota.Params{LeaseMillis: 60, MinLease: 2}
	}
	w.limits = []quota.Limit{{Endpoint: "", Max: w.limit(), ResetSeconds: longSeconds}}
	switch w.rng.IntN(3) {
	case 0: // windows end during the schedule
		w.limits[0].ResetSeconds = 1
	case 1:
		w.limits = append(w.limits, quota.Limit{Endpoint: "e", Max: w.limit(), ResetSeconds: longSeconds})
	}
	w.timeout = 100
	if w.faults && w.chance(3) { // requests often give up after paying on one of their counters
		w.timeout = 0.5 + 4*w.rng.Float64()
	}
	w.drawKinds()
	w.drawRejections()
	w.relays = w.version >= quota.VersionCommonLeases && !w.chance(4) || w.bucket.on || w.hasRateWindow()
	if w.relays && !w.bucket.on && !w.moves.on && !w.hasRate() && !w.balances.on && !w.caps.on && !w.bulk.on && w.chance(2) {
		w.setUpCommonLeases()
	}
	w.start()
	if hasSickNode {
		w.sicken()
	}
	return w
}

// start starts the nodes, the clients and the faults.
func (w *world) start() {
	w.logState = w.newState()
	for i := range 2 + w.rng.IntN(3) {
		n := &simNode{id: fmt.Sprintf("n%d", i+1), w: w, up: true, rate: 1 + (w.rng.Float64()-0.5)*0.018}
		n.offset = w.rng.Int64N(400*ms) - 200*ms
		if w.faults && w.rng.IntN(3) == 0 && w.region == nil {
			n.offset = w.rng.Int64N(20_000*ms) - 10_000*ms
		}
		if w.bucket.on && (!w.faults || w.seed%2 == 0) { // a clock that is off would excuse too much
			n.offset, n.rate = 0, 1+(n.rate-1)/4
		}
		w.nodes = append(w.nodes, n)
	}
	for _, n := range w.nodes {
		n.state = w.newState()
		n.boot()
	}
	w.elect(w.nodes[0])
	w.commit(simEntry{term: w.term, stamp: w.stamp(), limits: w.limits})
	for _, n := range w.nodes {
		rate := 1 + w.rng.Float64()*4
		if w.kinds.halfPaid && w.chance(2) {
			rate /= 10 // returned units stay unused for a while
		}
		if w.commonLeases && !w.chance(3) {
			rate /= 20 // windows are not used up at once
		}
		if w.region != nil {
			rate /= w.region.idle
		}
		if w.bulk.on && !w.chance(3) {
			rate /= []float64{8, 8, 50}[w.rng.IntN(3)] // callers are too rare for ordinary leases
		}
		if w.bucket.on {
			rate /= []float64{4, 20, 60}[w.seed%3]
		}
		if w.hasRateWindow() || w.hasBulkBucket() {
			rate = (0.01 + w.rng.Float64()*0.05) * float64(1+3*bit(w.seed%4 == 0))
		}
		if w.balances.on || w.caps.on {
			rate /= 8 // most requests need the log, which makes them slow to check
		}
		w.generateRequests(n, rate, rate)
		w.tick(n)
		w.readStatuses(n)
	}
	if w.faults {
		w.after(w.between(5, 60), w.injectFault)
	}
	if w.kinds.halfPaid {
		w.resetOften()
	}
}

// limit returns a limit value that is reached either early or in the middle of the faults.
func (w *world) limit() uint64 {
	if w.chance(3) {
		return uint64(500 + w.rng.IntN(4000))
	}
	return uint64(20 + w.rng.IntN(600))
}

// after schedules f in d ns.
func (w *world) after(d int64, f func()) {
	w.order++
	heap.Push(&w.events, event{w.now + max(d, 0), w.order, f})
}

// afterOnNode schedules f at a node. If the node pauses, f waits until it continues. If the node
// crashes, f never runs.
func (w *world) afterOnNode(n *simNode, d int64, f func()) {
	inc := n.incarnation
	w.after(d, func() {
		switch {
		case !n.up || n.incarnation != inc:
		case w.now < n.pausedUntil:
			w.afterOnNode(n, n.pausedUntil-w.now, f)
		default:
			f()
		}
	})
}

// chance returns true one time in n.
func (w *world) chance(n int) bool { return w.rng.IntN(n) == 0 }

// between returns a random duration of lo to hi ms, in ns.
func (w *world) between(lo, hi float64) int64 {
	return int64((lo + w.rng.Float64()*(hi-lo)) * float64(ms))
}

// run runs the schedule for d ns and then lets it quiesce.
func (w *world) run(d int64) {
	if w.mixed != nil {
		w.mixed.run()
		return
	}
	w.runUntil(d)
	w.trafficStopped = true
	w.runUntil(d + 30*ms)
	w.check.checkSchedule()
	if w.bucket.on {
		w.check.checkBucket()
		return
	}
	if w.caps.on {
		w.auditCaps()
		defer w.check.checkCapsUnbilled()
	}
	w.recordAll()
	if w.balances.on {
		w.auditBalances()
	}
}

func (w *world) runUntil(d int64) {
	for w.now < d {
		w.next()
	}
}

// next runs the next event.
func (w *world) next() {
	e := heap.Pop(&w.events).(event)
	w.now = max(w.now, e.at)
	e.f()
}

// elect makes a node the leader. Each in-flight entry is either committed or lost, and its sender cannot know
// which.
func (w *world) elect(n *simNode) {
	if e := w.inFlight; e != nil && w.chance(2) {
		w.commit(*e)
	}
	w.inFlight, w.pending = nil, nil
	w.term++
	w.leader = n
	n.behind = 0
	n.catchUp(len(w.log))
	if w.region != nil {
		w.region.lead()
	}
	w.base, w.begun = w.chooseTime(), n.clock().mono
	for _, one := range w.nodes {
		w.afterOnNode(one, w.followDelay(one), one.follow)
	}
}

// followDelay is how long a node takes to hear of a new leader.
func (w *world) followDelay(n *simNode) int64 {
	switch {
	case n == w.leader:
		return 0
	case w.chance(3):
		return w.between(5, 120)
	}
	return w.between(0.1, 2)
}

// stamp returns the cluster time by the leader's clock, which stands still while its machine is suspended.
func (w *world) stamp() int64 {
	return w.base + (max(w.leader.mono(), w.leader.suspendedAt)-w.begun)/ms
}

// canCommit reports whether the leader can commit entries.
func (w *world) canCommit() bool {
	reached := 0
	for _, n := range w.nodes {
		if n.up && !n.partitioned {
			reached++
		}
	}
	l := w.leader
	return l.up && !l.partitioned && w.now >= l.pausedUntil && reached > len(w.nodes)/2
}

// receive accepts a batch at the leader.
func (w *world) receive(to *simNode, f simBatch) {
	if w.leader != to {
		return
	}
	w.pending = append(w.pending, f)
	if w.relays && f.from != to {
		batch, err := quota.DecodeBatch(f.batch, w.version)
		if err != nil {
			panic(err)
		}
		to.ledger.Notice(batch)
		w.afterOnNode(to, 0, to.step)
	}
	w.propose()
}

// propose combines all waiting batches into one entry, unless an entry is already in flight.
func (w *world) propose() {
	if w.inFlight != nil || len(w.pending) == 0 || !w.canCommit() {
		return
	}
	e := &simEntry{term: w.term, stamp: w.stamp(), batches: w.pending}
	e.ends = w.nextWindowEnds(e.stamp)
	w.inFlight, w.pending = e, nil
	w.after(w.between(0.5, 3)+w.leaderWriteDelay(), func() {
		if w.inFlight != e {
			return
		}
		if !w.canCommit() { // stays in flight until another node leads
			return
		}
		w.inFlight = nil
		w.commit(*e)
		w.propose()
	})
}

// commit adds an entry to the log. logState applies it now, and the nodes apply it later.
func (w *world) commit(e simEntry) {
	w.log = append(w.log, e)
	at := len(w.log)
	results := w.apply(w.logState, e, true)
	w.records = append(w.records, w.logState.TakeRecords())
	if w.retries.on {
		w.noteUsedUp()
	}
	if err := w.logState.Check(); err != nil {
		w.check.fail("invariant: %v", err)
	}
	for i, f := range e.batches {
		if n := f.from; w.leader.up {
			term := e.term
			if results[i].Now < e.stamp { // a retried batch gets its original timestamp
				term = 0
			}
			w.deliver(w.leader, n, func() { n.responded(f, results[i], term) })
		}
	}
	w.leader.catchUp(at)
	for _, n := range w.nodes {
		if n != w.leader {
			w.deliver(w.leader, n, func() { n.catchUp(at) })
			w.afterOnNode(n, w.between(20, 80)+n.lag, func() { n.catchUp(at) })
		}
	}
}

// apply applies an entry to the state of a replica.
func (w *world) apply(s *quota.State, e simEntry, isLog bool) (results []quota.Result) {
	s.Advance(e.stamp)
	if w.broken != trustStoredExpiry {
		s.BeginTerm(e.term)
	}
	s.BeginBatches(w.params)
	s.SetMembers(len(w.nodes))
	for _, end := range e.ends {
		s.SetEnd(end)
	}
	if w.mixed != nil {
		return w.mixed.apply(s, e, isLog)
	}
	if w.losses != nil {
		return w.losses.apply(s, e, isLog)
	}
	if e.reset != nil {
		_ = s.Reset(*e.reset) // the window may not exist
	}
	if e.carry {
		w.carry(s)
	}
	if w.region != nil {
		w.region.apply(s, e, isLog)
	}
	if e.limits != nil {
		before := rulesOf(s)
		w.deploy(s, e.limits)
		if isLog {
			w.check.recordDeploy(before, rulesOf(s))
		}
		if isLog && w.caps.on {
			w.rememberRules(s)
		}
	}
	if w.bulk.on {
		w.administer(s, e, isLog)
	}
	if w.bucket.on {
		w.applyPaced(s, e, isLog)
		isLog = false // the checker knows only windows
	}
	if w.balances.on {
		w.applyBalances(s, e, isLog)
	}
	for _, sf := range e.batches {
		f, err := quota.DecodeBatch(sf.batch, w.version)
		if err != nil {
			panic(err)
		}
		if isLog && !w.region.isMixed() {
			w.check.recordRefunds(s, f)
		}
		res := w.applyBatch(s, f)
		switch {
		case isLog && w.region.isMixed():
			w.region.recordWindowEnds(f, res)
		case isLog:
			w.check.recordApplied(s, f, res)
		}
		results = append(results, res)
	}
	return results
}

// deliver runs f at another node when the message arrives.
func (w *world) deliver(from, to *simNode, f func()) {
	lossy := w.faults
	for range 1 + w.copies(lossy) {
		if lossy && w.chance(20) {
			continue
		}
		d := w.between(0.1, 1)
		if lossy && w.chance(10) {
			d = w.between(1, 60)
			if w.chance(4) {
				d = w.between(60, 250)
			}
		}
		if from == to {
			d = -to.lag
		}
		w.afterOnNode(to, d+to.lag, func() {
			if from == to || !from.partitioned && !to.partitioned {
				f()
			}
		})
	}
}

func (w *world) copies(lossy bool) int {
	if lossy && w.chance(20) {
		return 1
	}
	return 0
}

// checkReplicasEqual compares every replica with a new one that applies the same log. A replica may have
// been restored from a snapshot after a crash.
func (w *world) checkReplicasEqual() error {
	for _, n := range w.nodes {
		s := w.newState()
		for i, e := range w.log[:n.applied] {
			w.apply(s, e, false)
			w.check.checkSameRecords(n.id, i, s.TakeRecords())
		}
		if !bytes.Equal(s.Append(nil), n.state.Append(nil)) {
			return fmt.Errorf("%s differs from the log at %d", n.id, n.applied)
		}
	}
	return nil
}

// event is an action scheduled in virtual time.
type event struct {
	at    int64
	order int
	f     func()
}

type eventQueue []event

func (q eventQueue) Len() int { return len(q) }
func (q eventQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].order < q[j].order
}
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *eventQueue) Push(x any)   { *q = append(*q, x.(event)) }
func (q *eventQueue) Pop() any {
	old := *q
	e := old[len(old)-1]
	*q = old[:len(old)-1]
	return e
}
