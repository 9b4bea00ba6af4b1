package ledger

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/tollgate/tollgate/store/quota"
)

// The scale simulation runs up to hundreds of ledgers and the quota state machine from a seed, in one goroutine
// and in virtual time. The ledgers, the batch encoding and the state machine are real. The traffic, network,
// disks and the leader's costs (scaleLeader) are modeled. Nothing fails and all clocks are accurate; faults are
// left to the other simulation (world).
//
// To fit many nodes and counters into one process, each ledger knows only the counters that its node has used,
// and all replicas share one state. A node is notified of a change at the time its own replica would have
// applied it.

// scaleSpec describes one simulation.
type scaleSpec struct {
	group           string // name of the table for this simulation
	nodes, counters int
	// delay is the one-way latency between any two nodes. lease and long are the lease durations near the end
	// of a window and far from it.
	delay, lease, long time.Duration
	// rate is the cluster's total requests per second, spread evenly across the nodes. skew is the Zipf
	// exponent for choosing counters: greater than 1, or 0 for a uniform choice.
	rate, skew float64
	// The simulation runs for warmup without measuring, and then for measured.
	warmup, measured time.Duration
	// endings is the number of additional counters whose windows end during the measurement. Each gets
	// endingRate requests per second.
	endings    int
	endingRate float64
	seed       uint64
}

const (
	// scaleEpoch is the cluster time at the start, in ms. It is a real date, because the
	// size of stamps matters.
	scaleEpoch = 1_750_000_000_000
	// scaleWait is a request's wait budget, set to the default.
	scaleWait = 2 * time.Second
	// scaleGroup is the interval at which a node issues the requests that are due, in ns.
	scaleGroup = ms
	// scaleTimeout is how long a finishing simulation waits for windows to end, requests to complete and leases
	// to be returned, in virtual ns.
	scaleTimeout = 5 * int64(time.Second)
	// farLimit is a limit that no simulation reaches.
	farLimit = 1_000_000_000
	// perDomain is the number of endpoints per API.
	perDomain = 1000
)

// fleet is one simulation.
type fleet struct {
	spec scaleSpec
	rng  *rand.Rand
	zipf *rand.Zipf

	now    int64 // ns
	events eventQueue
	order  int

	nodes  []*scaleNode
	leader scaleLeader

	scaleTally
	scaleWall
	requests *hdrhistogram.Histogram // wait times of all decided requests, µs
	waits    *hdrhistogram.Histogram // the same, for only the requests that waited
	windows  scaleWindows
}

func newFleet(spec scaleSpec) *fleet {
	f := &fleet{spec: spec, scaleWall: newScaleWall(), rng: rand.New(rand.NewPCG(spec.seed, 2))}
	if spec.skew > 0 {
		f.zipf = rand.NewZipf(f.rng, spec.skew, 1, uint64(spec.counters-1))
	}
	f.requests, f.waits = waitHistogram(), waitHistogram()
	f.windows.init(spec)
	f.leader.init(f)
	for i := range spec.nodes {
		f.nodes = append(f.nodes, newScaleNode(f, i))
	}
	return f
}

// waitHistogram returns a histogram of waits in µs, up to one minute.
func waitHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, time.Minute.Microseconds(), 3)
}

// params returns the bounds of the leases.
func (f *fleet) params() quota.Params {
	return quota.Params{
		LeaseMillis: uint32(f.spec.lease.Milliseconds()), LongLeaseMillis: uint32(f.spec.long.Milliseconds()),
		MinLease: quota.DefaultMinLease,
	}
}

// limits calls each with the limits of every API. A counter's ID is its 1-based index.
func (s *scaleSpec) limits(limits []uint64, each func(domain string, list []quota.Limit)) {
	for first := 0; first < s.counters; first += perDomain {
		var list []quota.Limit
		for i := first; i < min(first+perDomain, s.counters); i++ {
			list = append(list, quota.Limit{Endpoint: fmt.Sprintf("GET /e%06d/**", i), Max: farLimit, ResetSeconds: 3600})
		}
		each(fmt.Sprintf("d%04d", first/perDomain), list)
	}
	var list []quota.Limit
	for i, limit := range limits {
		list = append(list, quota.Limit{Endpoint: fmt.Sprintf("GET /end%02d/**", i), Max: limit, ResetSeconds: 3600})
	}
	each("ending", list)
}

// after schedules g in d ns.
func (f *fleet) after(d int64, g func()) {
	f.order++
	heap.Push(&f.events, event{f.now + max(d, 0), f.order, g})
}

// latency returns the latency of a message between two nodes, which is the delay with up to 10% jitter.
func (f *fleet) latency(from, to *scaleNode) int64 {
	if from == to {
		return 0
	}
	return int64(float64(f.spec.delay) * (0.9 + 0.2*f.rng.Float64()))
}

// runUntil runs until a time, or until done returns true.
func (f *fleet) runUntil(at int64, done func() bool) {
	for f.now < at && !done() {
		e := heap.Pop(&f.events).(event)
		f.now = max(f.now, e.at)
		e.f()
	}
}

// run runs the whole simulation and returns its result.
func (f *fleet) run() (x scaleFigures) {
	never := func() bool { return false }
	f.runUntil(int64(f.spec.warmup), never)
	f.scaleTally, f.scaleWall = scaleTally{}, newScaleWall()
	f.requests.Reset()
	f.waits.Reset()
	f.runUntil(int64(f.spec.warmup+f.spec.measured), never)
	x.scaleTally = f.scaleTally
	x.requests, x.waits = waitsOf(f.requests), waitsOf(f.waits)
	x.snapshot = len(f.leader.state.Append(nil))
	f.runUntil(f.now+scaleTimeout, f.windows.ended)
	x.ends, x.tail = f.windows.means(), waitsOf(f.windows.tail)
	x.finished = f.finish()
	x.exactness = f.windows.check(f.leader.state)
	return x
}

// finish stops the traffic and makes every ledger return its units. It returns false on timeout.
func (f *fleet) finish() bool {
	for _, n := range f.nodes {
		n.calling = false
	}
	f.runUntil(f.now+scaleTimeout, f.idle)
	for _, n := range f.nodes {
		n.giveBack()
	}
	f.runUntil(f.now+scaleTimeout, f.idle)
	return f.idle()
}

// idle reports whether no node has anything to send.
func (f *fleet) idle() bool {
	for _, n := range f.nodes {
		if n.ledger.busy() {
			return false
		}
	}
	return true
}

// pickCounter chooses the counter for a request.
func (f *fleet) pickCounter() uint64 {
	s := &f.spec
	ending := float64(s.endings) * s.endingRate
	if ending > 0 && f.rng.Float64()*(s.rate+ending) < ending {
		return uint64(s.counters) + 1 + f.rng.Uint64N(uint64(s.endings))
	}
	rank := uint64(0)
	if f.zipf != nil {
		rank = f.zipf.Uint64()
	} else {
		rank = f.rng.Uint64N(uint64(s.counters))
	}
	// Spread the busiest counters over all IDs, because the size of IDs matters.
	return rank*7919%uint64(s.counters) + 1
}

// recordDecided records a decided request. local is true if the node decided it without the log.
func (f *fleet) recordDecided(c scaleRequest, admitted, local bool) {
	if admitted {
		f.windows.admitted(c.counter, c.begun)
	} else {
		f.windows.rejected(f.now, c.counter)
	}
	recordDuration(f.requests, f.now-c.begun)
	if !local {
		recordDuration(f.waits, f.now-c.begun)
		f.windows.waited(f.now, c.counter, c.begun)
	}
	switch {
	case f.windows.ending(c.counter) != nil:
	case local:
		f.local++
	default:
		f.logged++
	}
}

// recordUndecided records an undecided request.
func (f *fleet) recordUndecided(counter uint64) {
	if f.windows.ending(counter) == nil {
		f.undecided++
	}
}

// These constants model the leader's hardware and the cost of its work, as measured on the machine in
// bench/SCALE.md. Each end of a loopback exchange accounts for half of its cost.
const (
	leaderCores = 8
	leaderWire  = 1.25 // bytes per ns (10 Gbit/s)

	// A batch is one RPC. Its items are decoded, and their results encoded.
	rpcTime, rpcByteTime = 30_000, 1.7 // ns, ns per byte
	rpcItemTime          = 200         // ns
	// The leader looks up the sender in a copy of the member list.
	memberTime = 140 // ns per member
	// Each follower receives an entry in a separate message.
	appendTime, appendByteTime = 20_000, 0.5
	// An entry is synced to disk at the leader, and then at the followers. diskByteTime and
	// half of diskTime are the CPU time of bbolt.
	diskTime, diskByteTime = 400_000, 6
	// Entries are applied one after the other. BenchmarkScale also measures the real time:
	// apply-ns.
	applyBatchTime, applyItemTime = 1_000, 700

	// entryBytes is the maximum total size of the batches in one entry, as in package cluster.
	entryBytes = 1 << 20

	// entryHead and batchHead are an entry's overhead in bytes, per entry and per batch.
	entryHead, batchHead = 24, 3

	// messageBytes is the overhead of one message.
	messageBytes = 200
)

// scaleLeader is a fleet's leader, with its queued batches, one in-flight log entry, and the state machine.
type scaleLeader struct {
	f       *fleet
	state   *quota.State
	batches []scaleBatch // waiting for the next entry
	busy    bool
	// changes lists all phase changes of counters. told is how many of them the followers know.
	changes []quota.Info
	told    int
	buf     []byte
}

// scaleBatch is a batch at the leader. Its response callback runs at the sender.
type scaleBatch struct {
	from     *scaleNode
	bytes    []byte
	response func(quota.Result)
}

func (l *scaleLeader) init(f *fleet) {
	l.f, l.state = f, newState()
	l.state.Advance(scaleEpoch)
	l.state.BeginBatches(f.params())
	l.state.SetMembers(f.spec.nodes)
	f.spec.limits(f.windows.limits(), limitSetter(l.state))
}

// node returns the leading node.
func (l *scaleLeader) node() *scaleNode { return l.f.nodes[0] }

// receive accepts a batch.
func (l *scaleLeader) receive(batch scaleBatch) {
	if batch.from != l.node() {
		l.f.in += uint64(len(batch.bytes)) + messageBytes
	}
	l.f.batches++
	l.batches = append(l.batches, batch)
	l.propose()
}

// propose combines the waiting batches into an entry, unless one is already in flight.
func (l *scaleLeader) propose() {
	if l.busy || len(l.batches) == 0 {
		return
	}
	l.busy = true
	l.announce() // an entry also tells the followers what was committed before
	batches := l.take()
	e := scaleEntry{begun: l.f.now, stamp: scaleEpoch + l.f.now/ms, batches: batches, followers: l.f.spec.nodes - 1, bytes: entryHead}
	for _, batch := range batches {
		e.bytes += len(batch.bytes) + batchHead
	}
	follower := l.f.nodes[len(l.f.nodes)-1]
	e.commit = l.f.now + 2*e.diskTime() + appendTime + l.f.latency(l.node(), follower) + l.f.latency(follower, l.node())
	l.f.after(e.commit-l.f.now, func() { l.commit(e) })
}

// take removes and returns the batches for the next entry.
func (l *scaleLeader) take() []scaleBatch {
	n, size := 0, 0
	for n < len(l.batches) && (n == 0 || size+len(l.batches[n].bytes) <= entryBytes) {
		size += len(l.batches[n].bytes)
		n++
	}
	batches := l.batches[:n:n]
	l.batches = l.batches[n:]
	return batches
}

// announce lets the followers apply what is committed.
func (l *scaleLeader) announce() {
	if l.told == len(l.changes) {
		return
	}
	l.told = len(l.changes)
	for _, n := range l.f.nodes[1:] {
		changes := l.told
		l.f.after(l.f.latency(l.node(), n), func() { n.applyChanges(changes) })
	}
}

// commit applies an entry and responds to its batches.
func (l *scaleLeader) commit(e scaleEntry) {
	began := time.Now()
	l.state.Advance(e.stamp)
	l.state.BeginTerm(1)
	l.state.BeginBatches(l.f.params())
	results := make([]quota.Result, len(e.batches))
	for i := range e.batches {
		batch, err := quota.DecodeBatch(e.batches[i].bytes, quota.VersionCallers)
		if err != nil {
			panic(err)
		}
		e.items += len(batch.Returns) + len(batch.Reports) + len(batch.Takes) + len(batch.Charges)
		results[i] = l.state.Apply(batch)
	}
	l.f.applied(time.Since(began), &e)
	l.recordPhaseChanges(e)
	for i := range results {
		e.batchBytes += len(e.batches[i].bytes)
		if e.batches[i].from != l.node() {
			l.buf = results[i].Append(l.buf[:0])
			e.resultBytes += len(l.buf) + messageBytes
		}
	}
	l.f.count(&e)
	l.f.after(e.done()-l.f.now, func() {
		l.busy = false
		for i := range e.batches {
			from := e.batches[i].from
			l.f.after(l.f.latency(l.node(), from), func() { e.batches[i].response(results[i]) })
		}
		l.propose()
	})
}

// recordPhaseChanges records an entry's phase changes. The followers learn of them with the next entry, or after a
// delay if none follows.
func (l *scaleLeader) recordPhaseChanges(e scaleEntry) {
	news := l.state.TakeChanges()
	if len(news) == 0 {
		return
	}
	l.f.windows.recordPhases(e.commit, news)
	l.changes = append(l.changes, news...)
	l.node().applyChanges(len(l.changes))
	idle := 20*ms + l.f.rng.Int64N(20*ms) // one to two times Raft's commit timeout
	l.f.after(idle, l.announce)
}

// scaleEntry is a log entry of the leader.
type scaleEntry struct {
	begun, commit, stamp int64
	batches              []scaleBatch
	followers            int
	// items is the number of items in the batches. batchBytes and resultBytes are the sizes of the batches and
	// their results.
	items                          int
	bytes, batchBytes, resultBytes int
}

func (e *scaleEntry) diskTime() int64 { return diskTime + diskByteTime*int64(e.bytes) }

func (e *scaleEntry) applyTime() int64 {
	return applyBatchTime*int64(len(e.batches)) + applyItemTime*int64(e.items)
}

// bytesSent returns the number of bytes that the leader sends for the entry.
func (e *scaleEntry) bytesSent() int { return e.followers*(e.bytes+messageBytes) + e.resultBytes }

// cpu returns the leader's CPU time for the entry, in ns.
func (e *scaleEntry) cpu() int64 {
	rpc := float64(rpcTime+memberTime*(e.followers+1))*float64(len(e.batches)) + rpcByteTime*float64(e.batchBytes+e.resultBytes) + rpcItemTime*float64(e.items)
	appends := float64(e.followers) * (appendTime + appendByteTime*float64(e.bytes))
	return int64(rpc+appends) + e.diskTime() - diskTime/2 + e.applyTime()
}

// bounds returns when the entry is done, as limited by its own path, by the leader's cores,
// and by the leader's network. Only one entry is in flight, so the latest of the three
// starts the next entry.
func (e *scaleEntry) bounds() (path, cores, wire int64) {
	return e.commit + e.applyTime(), e.begun + e.cpu()/leaderCores, e.begun + int64(float64(e.bytesSent())/leaderWire)
}

func (e *scaleEntry) done() int64 {
	path, cores, wire := e.bounds()
	return max(path, cores, wire)
}

// scaleNode is a node's ledger and a model of the loop that sends its batches.
type scaleNode struct {
	f      *fleet
	ledger *Ledger
	// classes has one class for each counter that the node has used.
	classes map[uint64]*class
	heard   int // number of the leader's changes that the node knows

	calling bool
	nextAt  int64 // when the next request is due
	ticks   int
	waiting map[*request]scaleRequest
	// queue holds the requests that had to wait, in order, including some that are done. free holds requests
	// for reuse.
	queue []queuedRequest
	gone  int // number of completed requests in queue
	free  []*request

	inFlight inFlight
	sending  bool
	retried  int64 // when the parked requests are retried
	attempt  int   // number of the current attempt to send the batch
	sentAt   int64
	tried    int64 // when the attempt started
}

// The timeout for one attempt to send a batch, and the backoff after a failure, as in package cluster.
const (
	batchAttempt = time.Second
	retryPause   = 20 * time.Millisecond
)

// scaleRequest is a waiting request.
type scaleRequest struct {
	counter uint64
	begun   int64
}

// queuedRequest is a queue entry. Its request may since have completed and been reused.
type queuedRequest struct {
	request *request
	begun   int64
}

func newScaleNode(f *fleet, i int) *scaleNode {
	n := &scaleNode{f: f, classes: map[uint64]*class{}, waiting: map[*request]scaleRequest{}, calling: true}
	n.ledger = newLedger(Config{Node: fmt.Sprintf("n%03d", i+1), Incarnation: 1, Wait: scaleWait, Leases: f.params()}, simMetrics, n.clock)
	n.ledger.applier.stripes = 2 // fixed, so that a seed gives the same result with any number of cores
	n.nextAt = n.gap()
	f.after(scaleGroup*int64(i)/int64(f.spec.nodes), n.issueDueRequests) // stagger the nodes
	return n
}

func (n *scaleNode) clock() instant { return instant{mono: n.f.now} }

// gap returns the time until the node's next request, in ns.
func (n *scaleNode) gap() int64 {
	s := &n.f.spec
	rate := (s.rate + float64(s.endings)*s.endingRate) / float64(s.nodes)
	return int64(n.f.rng.ExpFloat64() / rate * float64(time.Second))
}

// issueDueRequests issues the requests that are due, and does the work of the ledger's ticker.
func (n *scaleNode) issueDueRequests() {
	n.f.after(scaleGroup, n.issueDueRequests)
	n.expire()
	for n.calling && n.nextAt <= n.f.now {
		n.request(n.f.pickCounter())
		n.nextAt += n.gap()
	}
	n.ticks++
	if int64(n.ticks)*scaleGroup%int64(tick) == 0 {
		n.ledger.checkLeases()
	}
	if n.sending && n.f.now-n.tried >= int64(batchAttempt) {
		n.retry()
	}
	n.step()
}

// request makes one request, in the same way as Ledger.begin and Take.
func (n *scaleNode) request(id uint64) {
	l, f := n.ledger, n.f
	cl := n.class(id)
	if _, ok := l.reject(cl.rules, cl.fixed, price{units: 1}, 0); ok {
		f.recordDecided(scaleRequest{id, f.now}, false, true)
		return
	}
	var few [8]*lease
	paid, missing := l.spend(cl.fixed, price{units: 1}, 0, few[:0])
	if missing == 0 {
		f.recordDecided(scaleRequest{id, f.now}, true, true)
		return
	}
	c := n.newRequest()
	c.class, c.missing, c.paid, c.units = cl, missing, append(c.paid[:0], paid...), 1
	c.targets = append(c.targets[:0], cl.fixed...)
	c.state.Store(requestWaiting)
	if l.enqueue(c) != nil {
		l.refund(c)
		n.free = append(n.free, c)
		f.recordUndecided(id)
		return
	}
	n.waiting[c] = scaleRequest{id, f.now}
	n.queue = append(n.queue, queuedRequest{c, f.now})
}

func (n *scaleNode) newRequest() *request {
	if last := len(n.free) - 1; last >= 0 {
		c := n.free[last]
		n.free = n.free[:last]
		return c
	}
	return &request{response: make(chan response, 1)}
}

// class returns the class of the requests that use only this counter.
func (n *scaleNode) class(id uint64) *class {
	cl := n.classes[id]
	if cl == nil {
		lc := &localCounter{id: counterID(id)}
		for _, info := range n.f.leader.changes[:n.heard] {
			if info.ID == counterID(id) {
				lc.learn(info.Phase, announcedSpan(info))
			}
		}
		n.ledger.counters[counterID(id)] = lc
		cl = &class{rules: []*rule{{}}, fixed: []target{{localCounter: lc}}}
		n.classes[id] = cl
	}
	return cl
}

// expire abandons the requests whose wait budget is spent.
func (n *scaleNode) expire() {
	for ; n.gone < len(n.queue); n.gone++ {
		q := n.queue[n.gone]
		if n.f.now-q.begun < int64(scaleWait) {
			break
		}
		if w, ok := n.waiting[q.request]; ok && w.begun == q.begun && q.request.state.CompareAndSwap(requestWaiting, requestGone) {
			delete(n.waiting, q.request) // the ledger still uses the request
			n.f.recordUndecided(w.counter)
		}
	}
	if n.gone > len(n.queue)/2 {
		n.queue = slices.Delete(n.queue, 0, n.gone)
		n.gone = 0
	}
}

// step simulates the ledger's loop, which sends one batch at a time.
func (n *scaleNode) step() {
	if n.sending {
		return
	}
	if !n.ledger.collector.collect(&n.inFlight) {
		if parked := &n.ledger.parked; len(parked.requests) > 0 && n.retried != parked.until { // they are retried later
			n.retried = parked.until
			n.f.after(parked.until-n.f.now, n.step)
		}
		return
	}
	n.sending, n.sentAt = true, n.f.now
	n.f.sent(&n.inFlight)
	n.send()
}

// send delivers the batch to the leader, and the response back.
func (n *scaleNode) send() {
	n.tried = n.f.now
	leader, attempt := &n.f.leader, n.attempt
	batch := scaleBatch{from: n, bytes: slices.Clone(n.inFlight.buf), response: func(res quota.Result) {
		if n.sending && n.attempt == attempt {
			n.responded(res)
		}
	}}
	n.f.after(n.f.latency(n, leader.node()), func() { leader.receive(batch) })
}

// retry starts a new attempt after a backoff, as package cluster does. The response to the old attempt is
// ignored.
func (n *scaleNode) retry() {
	n.attempt++
	n.f.retries++
	n.tried = n.f.now + int64(retryPause)
	attempt := n.attempt
	n.f.after(int64(retryPause), func() {
		if n.attempt == attempt {
			n.send()
		}
	})
}

// responded applies the batch's result.
func (n *scaleNode) responded(res quota.Result) {
	n.sending = false
	n.attempt++
	n.f.round += n.f.now - n.sentAt
	n.f.responded++
	n.ledger.applier.apply(&n.inFlight, res, nil)
	for i := range n.inFlight.batch.Takes {
		for _, c := range n.inFlight.groups[i] {
			select {
			case a := <-c.response:
				n.decided(c, a)
			default:
			}
		}
	}
	n.step()
}

// decided records the response to a waiting request.
func (n *scaleNode) decided(c *request, a response) {
	w := n.waiting[c]
	delete(n.waiting, c)
	if a.err != nil {
		n.f.recordUndecided(w.counter)
	} else {
		n.f.recordDecided(w, a.verdict.Admitted, false)
	}
	n.free = append(n.free, c)
}

// applyChanges applies the leader's changes, up to the given count, to the node's replica.
func (n *scaleNode) applyChanges(changes int) {
	if changes <= n.heard {
		return
	}
	news := n.f.leader.changes[n.heard:changes]
	n.heard = changes
	n.ledger.PhasesChanged(news)
	n.f.windows.recordInformed(n.f.now, news, n.f.spec.nodes)
	n.step()
}

// giveBack makes the ledger return all its units, as when it closes.
func (n *scaleNode) giveBack() {
	l := n.ledger
	before := len(l.marked)
	l.closing = true
	for _, lc := range l.counters {
		if lc.lease.Load() != nil {
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}
	slices.SortFunc(l.marked[before:], func(a, b *localCounter) int { return int(a.id.Rule) - int(b.id.Rule) })
	n.step()
}
