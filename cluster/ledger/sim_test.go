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

// The simulation runs the ledgers of some nodes and the quota state machine in one
// goroutine and in virtual time, from a seed. Everything between them is a model, Raft
// included: one log and one leader at a time. Messages are lost, repeated, delayed and
// overtaken. Nodes crash, pause or are cut off. Clocks have offsets and rates of their own.
// The simulation sees everything, so it can check every promise of docs/quotas.md in every
// schedule.

const ms = int64(time.Millisecond)

// simMetrics is shared by all ledgers, because registries are costly and no test reads it.
var simMetrics = newMetrics(prometheus.NewRegistry())

// mutation switches off one rule, to show that the checks can fail.
type mutation string

const (
	intact             mutation = ""
	timerFromReceipt   mutation = "the holder counts its time from the grant's receipt"
	stopAfterReport    mutation = "the holder stops spending after it has reported"
	trustStoredExpiry  mutation = "a new leader trusts the deadlines it finds"
	retryUnderNewID    mutation = "a frame is retried under a new sequence"
	windowByNodesClock mutation = "a node's wall clock chooses the window"
	lookAtOnce         mutation = "a look does not ask the leader"
	// The rule is missing in the source from which this test was built.
	sourceChanged mutation = "the state machine's source is changed"
	// The same, for a rule that matters when calls have paid a part of what they need.
	sourceChangedHalfPaid mutation = "the source is changed, and calls give up half paid"
	// The same, for a rule that matters to consumers of products.
	sourceChangedSold mutation = "the source is changed, and consumers of a product call"
	// The same, for a rule that matters when consumers move to a product.
	sourceChangedMoved mutation = "the source is changed, and consumers move to a product"
)

// world is one schedule.
type world struct {
	rng    *rand.Rand
	seed   uint64
	broken mutation
	faults bool
	// resting: clients make no more calls.
	resting bool

	now    int64 // real time, ns
	events eventQueue
	order  int

	nodes  []*simNode
	limits []quota.Limit
	params quota.Params
	// timeout is the shortest time after which a caller gives up, in ms.
	timeout float64
	// relays makes the leader lease small counters for all nodes.
	relays bool
	// forAll: the limits are such small ones.
	forAll bool
	// version applies to the state and all frames. kinds describes the calls.
	version quota.Version
	kinds   simKinds

	leader   *simNode
	term     uint64
	base     int64 // cluster time at the start of the term
	begun    int64 // the leader's monotonic clock at the same moment
	pending  []simBatch
	inFlight *simEntry
	log      []simEntry

	truth *quota.State // the state of the log, up to the newest committed entry
	// records has what truth has recorded with each entry.
	records [][]quota.Record
	// calm: there are no more faults.
	calm       bool
	check      checker
	moves      simMoves
	rejections simRejections
	// region is set if the world is one of several regions.
	region *simRegion
}

// simBatch is a frame at the leader.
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
	limits  []quota.Limit // a deployment; nil if there is none
	reset   *quota.Target // a reset; nil if there is none
	carry   bool          // what consumers have used counts on the product, see sim_moves_test.go
	ends    []quota.CalendarEnd
	region  *quota.RegionEntry // what the regions say; nil if there is nothing
	backup  []byte             // a state that replaces the present one; nil if there is none
}

// simNode is one node.
type simNode struct {
	id          string
	w           *world
	up, cut     bool
	pausedUntil int64
	rate        float64
	offset      int64 // of the wall clock, ns
	suspended   int64 // how long the monotonic clock stood still, ns
	lag         int64 // delay of all messages to the node, ns
	// behind is until when the node applies no entries, because its disk is slow. Its frames
	// are still answered.
	behind int64

	incarnation uint64
	ledger      *Ledger
	state       *quota.State
	applied     int

	inFlight inFlight
	sending  bool
	// relayRequest is the newest request to the leader.
	relayRequest inFlight
	// loops is when the loop gets a processor and makes the next frame.
	loops int64
	// retry is when the parked calls ask again, in mono ns.
	retry int64
	// owes is what the node owed to its counters when the checker last looked.
	owes map[*localCounter]int64
	// leases has the leases that the frame in flight reports on, for stopAfterReport.
	leases map[*localCounter]*lease
}

// simLeases are short, so that much happens in a short schedule. The longer ones outlast an
// election by far.
var simLeases = []uint32{60, 200}

func newWorld(seed uint64, broken mutation) *world {
	w := &world{rng: rand.New(rand.NewPCG(seed, 1)), seed: seed, broken: broken}
	w.check = newChecker(w)
	w.faults = w.rng.IntN(4) > 0 || broken != intact
	w.params = quota.Params{LeaseMillis: simLeases[w.rng.IntN(len(simLeases))], LongLeaseMillis: uint32(w.rng.IntN(600)), MinLease: 2}
	if broken == timerFromReceipt { // the answer must be able to come after the end of a lease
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
	if w.faults && w.chance(3) { // calls often give up after they have paid from one of their counters
		w.timeout = 0.5 + 4*w.rng.Float64()
	}
	w.drawKinds()
	w.drawRejections()
	if w.relays = w.version >= quota.Fourth && !w.chance(4); w.relays && !w.moves.on && w.chance(2) {
		w.leaseForAll()
	}
	w.start()
	return w
}

// start starts the nodes, the clients and the faults.
func (w *world) start() {
	w.truth = w.newState()
	for i := range 2 + w.rng.IntN(3) {
		n := &simNode{id: fmt.Sprintf("n%d", i+1), w: w, up: true, rate: 1 + (w.rng.Float64()-0.5)*0.018}
		n.offset = w.rng.Int64N(400*ms) - 200*ms
		if w.faults && w.rng.IntN(3) == 0 && w.region == nil {
			n.offset = w.rng.Int64N(20_000*ms) - 10_000*ms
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
			rate /= 10 // units that come back stay for a while
		}
		if w.forAll && !w.chance(3) {
			rate /= 20 // windows are not used up at once
		}
		if w.region != nil {
			rate /= w.region.idle
		}
		w.requests(n, rate, rate)
		w.tick(n)
		w.looks(n)
	}
	if w.faults {
		w.after(w.between(5, 60), w.fault)
	}
	if w.kinds.halfPaid {
		w.resetOften()
	}
}

// limit returns a maximum that is reached soon, or in the middle of the faults.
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

// on schedules f at a node. If the node pauses, f waits until it continues. If the node
// crashes, f never runs.
func (w *world) on(n *simNode, d int64, f func()) {
	inc := n.incarnation
	w.after(d, func() {
		switch {
		case !n.up || n.incarnation != inc:
		case w.now < n.pausedUntil:
			w.on(n, n.pausedUntil-w.now, f)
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

// run runs the schedule for d ns and then lets it come to rest.
func (w *world) run(d int64) {
	w.runUntil(d)
	w.resting = true
	w.runUntil(d + 30*ms)
	w.check.end()
	w.recordAll()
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

// elect makes a node the leader. Entries on their way are now either in the log or lost,
// and their senders cannot know which.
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
	w.base, w.begun = n.wall()/ms, n.clock().mono
	for _, one := range w.nodes {
		w.on(one, w.followDelay(one), one.follow)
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

// stamp returns the cluster time by the leader's clock.
func (w *world) stamp() int64 { return w.base + (w.leader.clock().mono-w.begun)/ms }

// leads reports whether the leader can commit entries.
func (w *world) leads() bool {
	reached := 0
	for _, n := range w.nodes {
		if n.up && !n.cut {
			reached++
		}
	}
	l := w.leader
	return l.up && !l.cut && w.now >= l.pausedUntil && reached > len(w.nodes)/2
}

// receive accepts a frame at the leader.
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
		w.on(to, 0, to.step)
	}
	w.propose()
}

// propose makes an entry of all waiting frames, if none is in flight.
func (w *world) propose() {
	if w.inFlight != nil || len(w.pending) == 0 || !w.leads() {
		return
	}
	e := &simEntry{term: w.term, stamp: w.stamp(), batches: w.pending}
	e.ends = w.ends(e.stamp)
	w.inFlight, w.pending = e, nil
	w.after(w.between(0.5, 3), func() {
		if w.inFlight != e {
			return
		}
		if !w.leads() { // stays in flight until another node leads
			return
		}
		w.inFlight = nil
		w.commit(*e)
		w.propose()
	})
}

// commit adds an entry to the log. truth applies it now, and the nodes apply it later.
func (w *world) commit(e simEntry) {
	w.log = append(w.log, e)
	at := len(w.log)
	results := w.apply(w.truth, e, true)
	w.records = append(w.records, w.truth.TakeRecords())
	for i, f := range e.batches {
		if n := f.from; w.leader.up {
			w.deliver(w.leader, n, func() { n.responded(f, results[i]) })
		}
	}
	w.leader.catchUp(at)
	for _, n := range w.nodes {
		if n != w.leader {
			w.deliver(w.leader, n, func() { n.catchUp(at) })
			w.on(n, w.between(20, 80)+n.lag, func() { n.catchUp(at) })
		}
	}
}

// apply applies an entry to the state of a replica.
func (w *world) apply(s *quota.State, e simEntry, truth bool) (results []quota.Result) {
	s.Advance(e.stamp)
	if w.broken != trustStoredExpiry {
		s.BeginTerm(e.term)
	}
	s.BeginBatches(w.params)
	s.SetMembers(len(w.nodes))
	for _, end := range e.ends {
		s.SetEnd(end)
	}
	if e.reset != nil {
		_ = s.Reset(*e.reset) // the window may not exist
	}
	if e.carry {
		w.carry(s)
	}
	if w.region != nil {
		w.region.apply(s, e, truth)
	}
	if e.limits != nil {
		before := rulesOf(s)
		w.deploy(s, e.limits)
		if truth {
			w.check.deploys(before, rulesOf(s))
		}
	}
	for _, sf := range e.batches {
		f, err := quota.DecodeBatch(sf.batch, w.version)
		if err != nil {
			panic(err)
		}
		if truth {
			w.check.receives(s, f)
		}
		res := s.Apply(f)
		if truth {
			w.check.applied(s, f, res)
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
		w.on(to, d+to.lag, func() {
			if from == to || !from.cut && !to.cut {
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

// equal compares every replica with a new one that applies the same log. A replica may have
// been restored from a snapshot after a crash.
func (w *world) equal() error {
	for _, n := range w.nodes {
		s := w.newState()
		for i, e := range w.log[:n.applied] {
			w.apply(s, e, false)
			w.check.sameRecords(n.id, i, s.TakeRecords())
		}
		if !bytes.Equal(s.Append(nil), n.state.Append(nil)) {
			return fmt.Errorf("%s differs from the log at %d", n.id, n.applied)
		}
	}
	return nil
}

// event is something that happens.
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
