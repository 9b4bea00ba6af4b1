package concurrency

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

const ms = time.Millisecond

var (
	simSeeds = flag.Uint64("seeds", simDefault, "schedules of the simulation")
	simFrom  = flag.Uint64("seed", 1, "seed of the first schedule")
)

// TestSimulation runs seeded schedules of nodes, requests and a log in virtual time. It counts in-flight
// requests as the backends would see them.
func TestSimulation(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		*simSeeds = min(*simSeeds, 100)
	}
	var sum tally
	for seed := *simFrom; seed < *simFrom+*simSeeds; seed++ {
		w := newWorld(seed)
		w.run()
		sum.add(w.tally)
		if w.failed != "" {
			t.Fatalf("seed %d: %s\nto replay: go test ./cluster/concurrency -run 'TestSimulation$' -seed %d -seeds 1", seed, w.failed, seed)
		}
	}
	t.Logf("%d schedules: %+v", *simSeeds, sum)
}

// TestRejectionBeforeTheWinnerWakes replays a schedule in which one response gives the only slot to one request and
// rejects another, and the rejected request wakes up first.
func TestRejectionBeforeTheWinnerWakes(t *testing.T) {
	t.Parallel()

	w := newWorld(8831258)
	w.run()
	if w.failed != "" {
		t.Fatal(w.failed)
	}
}

// tally counts events, to show that the schedules cover them.
type tally struct{ Ran, Refused, Undecided, Cut, Crashed, Stopped, Lost, Entries int }

func (a *tally) add(b tally) {
	a.Ran += b.Ran
	a.Refused += b.Refused
	a.Undecided += b.Undecided
	a.Cut += b.Cut
	a.Crashed += b.Crashed
	a.Stopped += b.Stopped
	a.Lost += b.Lost
	a.Entries += b.Entries
}

// world is a set of nodes that share a log. The log is assumed correct, since store/log is tested separately.
type world struct {
	rand            *rand.Rand
	now             time.Duration
	nodes           []*simNode
	log             []logEntry
	leader          *simNode // nil during an election
	electionAt      time.Duration
	failureDetector *FailureDetector
	loads           map[quota.ID]*backendLoad
	max             uint64
	// changed is when the limit was lowered, and before is its previous value.
	changed time.Duration
	before  uint64
	// longest is the maximum duration of a request.
	longest time.Duration
	callers int
	// faultKind restricts faults to one kind, or is -1 to allow all.
	faultKind int
	// lastFaultEnd is when the last fault ended.
	lastFaultEnd time.Duration
	faults       bool
	late         bool          // some messages are delayed
	leaderSince  time.Duration // when the current leader took over
	// upgradeAt is when the cluster reaches feature level 7.
	upgradeAt time.Duration
	upgraded  bool
	// refuses is true if partitions are firewalls that refuse connections, rather than dropping packets.
	refuses bool
	// bursts is true if requests arrive together at the start of each second, and finish together as well.
	bursts bool
	// evicts is true if some requests must leave the queue as soon as they have joined it.
	evicts bool
	// idleSince is since when a counter has had both a free slot and a request that waits at a healthy node.
	idleSince map[quota.ID]time.Duration
	failed    string
	tally
}

// logEntry is an entry of the log.
type logEntry struct {
	at    int64
	rules bool // the entry changes the limits
	apply func(*slots.State) slots.Result
}

// backendLoad is the backends' view of a counter: the number of in-flight requests.
type backendLoad struct {
	open int
	// taken also counts the requests that hold this slot while waiting for one under another limit. low is when
	// such a slot was last freed.
	taken int
	low   time.Duration
}

// simNode is a node with its replica.
type simNode struct {
	w           *world
	id          string
	incarnation uint64
	limiter     *Limiter
	state       *slots.State
	applied     int
	lag         time.Duration // of the replica
	rate        float64
	// down, stopped and cut are the times until which the process is dead, paused or partitioned.
	down, stopped, partitioned time.Duration
	batch                      *slots.Batch
	resend                     time.Duration
	inbox                      []message
	requests                   []*simRequest
	lastTick                   time.Duration
	// pausedAt is when the process was paused and fell silent, and kept is what it held a few seconds later.
	pausedAt time.Duration
	kept     map[quota.ID]uint32
	// ended is when the process last crashed.
	ended time.Duration
	// lastReport is the node's latest batch in the log, and allowed is how many slots it may hold until the
	// next one.
	lastReport slots.Process
	allowed    map[quota.ID]uint32
	links      map[*simNode]*simLink
}

// message is a message in transit to a node.
type message struct {
	at   time.Duration
	read func()
}

type simRequest struct {
	entry   *entry
	who     caller
	slots   []quota.ID // while the request is in flight
	taken   []quota.ID
	until   time.Duration // the client's deadline, or the end of the request
	wait    time.Duration
	began   time.Duration
	asked   time.Duration // when it began waiting for its latest slot
	running bool
	ended   bool // aborted by the limiter
}

func newWorld(seed uint64) *world {
	r := rand.New(rand.NewPCG(seed, 42))
	w := &world{rand: r, loads: map[quota.ID]*backendLoad{}, max: uint64(1 + r.IntN(12)), faults: r.IntN(4) > 0, late: r.IntN(2) == 0, callers: 3}
	if r.IntN(4) == 0 {
		w.callers = 50
	}
	w.faultKind = r.IntN(8) - 4
	w.faultKind = max(w.faultKind, -1)
	w.longest = []time.Duration{900 * ms, 900 * ms, 4 * time.Second, 25 * time.Second}[r.IntN(4)]
	if r.IntN(8) == 0 {
		w.max = 200 // nodes have leases
	}
	for i := range 1 + r.IntN(4) {
		n := &simNode{w: w, id: fmt.Sprint("n", i), state: slots.NewState(), rate: 0.99 + 0.02*r.Float64(), allowed: map[quota.ID]uint32{}}
		w.nodes = append(w.nodes, n)
		n.start()
	}
	w.refuses, w.bursts = seed%3 == 0, seed%16 == 2
	w.evicts = seed%10 == 7
	if w.bursts { // pauses are the only faults
		w.faults, w.late, w.faultKind, w.longest = true, false, 1, 900*ms
	}
	w.upgradeAt = ms
	if seed%9 < 3 { // a third of the schedules run mostly at level 6
		w.upgradeAt = simLength - 10*time.Second
	}
	w.deploy(w.max)
	w.elect()
	return w
}

// deploy appends a global limit and a per-caller limit to the log.
func (w *world) deploy(most uint64) {
	wait := uint32(0)
	if w.rand.IntN(2) == 0 || w.bursts {
		wait = 1000
	}
	list := []quota.Limit{{InFlight: true, Max: most, Wait: wait}, {InFlight: true, Max: most, Wait: wait, By: quota.ByConsumer}}
	w.append(func(s *slots.State) slots.Result {
		s.SetLimits("d", list[:1+int(most)%2], "")
		return slots.Result{}
	})
	w.log[len(w.log)-1].rules = true
}

func (w *world) append(apply func(*slots.State) slots.Result) {
	w.log = append(w.log, logEntry{int64(w.now / ms), false, apply})
	w.Entries++
}

func (w *world) elect() {
	w.leader, w.failureDetector = nil, nil
	for _, i := range w.rand.Perm(len(w.nodes)) {
		if n := w.nodes[i]; n.reachable() {
			w.leader, w.failureDetector, w.leaderSince = n, NewFailureDetector(), w.now
			return
		}
	}
}

func (n *simNode) isRunning() bool { return n.w.now >= n.down && n.w.now >= n.stopped }
func (n *simNode) reachable() bool { return n.isRunning() && n.w.now >= n.partitioned }

// start starts a process. Its connections to the backends are new.
func (n *simNode) start() {
	n.incarnation++
	n.limiter = newLimiter(Config{Node: n.id, Wait: 200 * ms, Now: n.clock, Ended: func() { n.w.Lost++ }})
	n.limiter.Resume(n.incarnation)
	n.batch, n.inbox, n.requests, n.links = nil, nil, nil, map[*simNode]*simLink{}
	n.notifyLimiter()
}

func (n *simNode) clock() time.Duration { return time.Duration(float64(n.w.now)*n.rate) + time.Hour }

func (n *simNode) notifyLimiter() {
	all := map[string][]slots.Rule{"d": nil}
	for _, d := range n.state.Owners() {
		all[d] = n.state.Rules(d)
	}
	n.limiter.RulesChanged(all)
}

const simLength = 40 * time.Second

func (w *world) run() {
	for w.failed == "" && w.now < simLength {
		w.now += ms
		if w.now == w.upgradeAt {
			w.upgrade()
		}
		w.injectFault()
		w.lead()
		for _, n := range w.nodes {
			if n.isRunning() {
				n.step()
			}
		}
		if w.now%(100*ms) == 0 {
			w.checkNotStuck()
			w.checkGrants()
		}
	}
	if left := w.nodes[0].state.Holders(); w.failed == "" && len(left) > 0 {
		w.fail("no request runs, and there are slots in use: %+v", left)
	}
}

// checkNotStuck checks that no request waits while slots are free.
func (w *world) checkNotStuck() {
	if w.now < w.lastFaultEnd+15*time.Second || w.now < w.changed+12*time.Second {
		return
	}
	for _, n := range w.nodes {
		for _, c := range n.requests {
			if wait := c.entry.waiter; wait != nil && wait.state == queued && n.clock()-wait.since > 500*ms {
				if j := w.loadOf(wait.counter.id); j.taken < int(w.max) && w.now-j.low > 300*ms {
					w.fail("a request waits for %v with %d of %d slots taken", n.clock()-wait.since, j.taken, w.max)
				}
			}
		}
	}
}

// injectFault injects faults during the first half of a schedule.
func (w *world) injectFault() {
	if w.rand.IntN(4000) == 0 && w.max < 200 {
		w.before = max(w.max, w.before)
		w.max = uint64(1 + w.rand.IntN(12))
		w.changed = w.now
		w.deploy(w.max)
	}
	seldom := 1500
	if w.faultKind >= 0 {
		seldom = 700
	}
	if !w.faults || w.now > simLength/2 || w.rand.IntN(seldom) > 0 {
		return
	}
	n := w.nodes[w.rand.IntN(len(w.nodes))]
	if w.now < max(n.partitioned, n.stopped) { // nothing can protect against a process that is both paused and partitioned
		return
	}
	long := time.Duration(w.rand.IntN(15000)) * ms
	kind := w.faultKind
	if kind < 0 {
		kind = w.rand.IntN(4)
	}
	switch kind {
	case 0:
		if w.faultKind == 0 { // close to the cluster's timeout
			long = Silence - 2*time.Second + long/4
		}
		n.partitioned = w.now + long
		w.Cut++
	case 1:
		n.stopped, n.pausedAt, n.kept = w.now+long, w.now, map[quota.ID]uint32{}
		w.Stopped++
	case 2: // the process exits, which closes its backend connections
		for _, c := range n.requests {
			w.recordFinished(c)
		}
		n.requests = nil
		n.down = w.now + long/4
		if w.rand.IntN(2) == 0 {
			n.down = w.now + 100*ms // it is restarted immediately
		}
		n.ended = w.now
		w.Crashed++
	case 3:
		w.leader = nil
	}
	w.lastFaultEnd = max(w.lastFaultEnd, w.now+long)
}

// lead elects a leader and makes it look for lost processes.
func (w *world) lead() {
	if w.leader != nil && !w.leader.reachable() {
		w.leader = nil
	}
	if w.leader == nil {
		if w.electionAt == 0 {
			w.electionAt = w.now + time.Duration(300+w.rand.IntN(1500))*ms
		}
		if w.now >= w.electionAt {
			w.electionAt = 0
			w.elect()
		}
		return
	}
	if w.now%(250*ms) != 0 {
		return
	}
	l := w.leader
	if l.applied < len(w.log) { // it has just become leader
		return
	}
	w.checkPausedProcess(l.state)
	for _, p := range w.failureDetector.Lost(l.clock(), l.state.Holders(), w.reach) {
		free := message{w.now + w.delay(), func() {
			if l == w.leader {
				w.append(func(s *slots.State) slots.Result {
					s.Free(p)
					return slots.Result{}
				})
			}
		}}
		l.inbox = append(l.inbox, free)
		if w.late { // and once more, when the node may have come back
			free.at += time.Duration(w.rand.IntN(8000)) * ms
			l.inbox = append(l.inbox, free)
		}
	}
	w.checkEndedProcesses(l.state)
}

// checkEndedProcesses checks that a process that has ended keeps its slots for no longer than 3 s, unless messages are
// delayed. If the leader was not connected to it at the time, the process counts as partitioned and Silence is added.
func (w *world) checkEndedProcesses(s *slots.State) {
	for _, p := range s.Holders() {
		n := w.node(p.Node)
		limit := 3 * time.Second
		if link := w.leader.links[n]; link == nil || link.sawExit != p.Incarnation {
			limit += Silence
		}
		if p.Incarnation == n.incarnation && w.now < n.down && w.now >= n.partitioned && w.now > max(n.ended, w.leaderSince)+limit && !w.late {
			w.fail("%s has ended %v ago, and has slots", n.id, w.now-n.ended)
		}
	}
}

func (w *world) node(id string) *simNode {
	return w.nodes[slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.id == id })]
}

// checkPausedProcess checks that a paused process gets no more slots.
func (w *world) checkPausedProcess(s *slots.State) {
	for _, n := range w.nodes {
		if w.now >= n.stopped || w.now < n.pausedAt+5*time.Second {
			continue
		}
		for id := range w.loads {
			held := s.Info(n.id, id).Held
			if kept, ok := n.kept[id]; ok && held > kept {
				w.fail("%s has been paused for %v and gets more slots", n.id, w.now-n.pausedAt)
			}
			n.kept[id] = held
		}
	}
}

func (w *world) reach(id string) Reach {
	n := w.node(id)
	switch {
	case n == w.leader:
		return Responsive
	case w.leader.links[n] != nil && w.leader.links[n].Ended(w.leader.state.Incarnation(id)):
		return Ended
	case w.now < n.partitioned, w.now < n.down:
		return Unreachable
	case w.now < n.stopped:
		return Paused
	}
	return Responsive
}

// step simulates one millisecond at a node.
func (n *simNode) step() {
	w := n.w
	if n.down > 0 {
		n.down = 0
		n.start()
	}
	if w.now >= n.partitioned {
		n.replicate()
	}
	if w.now%(100*ms) == 0 {
		n.watch()
	}
	all := n.inbox
	n.inbox = nil
	for _, m := range all {
		if w.now >= m.at {
			m.read()
		} else {
			n.inbox = append(n.inbox, m)
		}
	}
	if w.now-n.lastTick >= tick {
		n.lastTick = w.now
		n.limiter.releaseIdle()
	}
	n.send()
	for _, c := range n.requests {
		n.advance(c)
	}
	n.requests = slices.DeleteFunc(n.requests, func(c *simRequest) bool { return c.until == 0 })
	if rules := n.limiter.rulesFor(&slots.Request{API: "d"}, nil); len(rules) > 0 && w.arrives() && w.now < simLength-7*time.Second {
		who := caller(fmt.Sprint(w.rand.IntN(w.callers)))
		c := &simRequest{who: who, wait: time.Duration(rules[0].Wait) * ms, began: w.now}
		c.entry = n.limiter.newEntry(&slots.Request{API: "d", Caller: who, End: func() { w.recordFinished(c); c.ended = true }}, rules)
		c.until = w.now + max(c.wait, 200*ms)
		n.requests = append(n.requests, c)
		n.enter(c)
	}
}

// enter advances a request to its next slot.
func (n *simNode) enter(c *simRequest) {
	before := len(c.entry.rules)
	waiting := c.entry.advance()
	if waiting || len(c.entry.rules)+1 < before { // the slot belongs to a different limit than the one it waited for
		c.asked = n.w.now
	}
	n.w.recordSlots(c, c.entry.pass.slots)
	if !waiting {
		n.decided(c)
	} else if n.w.evicts && c.began%(4*ms) == 0 {
		n.limiter.giveUp(c.entry.waiter)
	}
}

type caller string

func (c caller) CallerBy(quota.By) []byte { return []byte(c) }
func (c caller) CallerPlan(string) string { return "" }

// replicate applies the log's entries after a delay.
func (n *simNode) replicate() {
	for n.applied < len(n.w.log) && (n == n.w.leader || n.w.now >= time.Duration(n.w.log[n.applied].at)*ms+n.lag) {
		n.apply()
	}
	if n.w.rand.IntN(50) == 0 {
		n.lag = time.Duration(n.w.rand.IntN(40)) * ms
	}
}

func (n *simNode) apply() slots.Result {
	e := n.w.log[n.applied]
	n.applied++
	n.state.Advance(e.at)
	res := e.apply(n.state)
	if e.rules {
		n.notifyLimiter()
	}
	n.limiter.SlotsChanged(n.state.TakeChanges(), n.state.Info)
	return res
}

// send delivers the node's batch to the leader, retrying until it gets a response.
func (n *simNode) send() {
	w := n.w
	if n.batch == nil {
		n.batch = n.limiter.collect()
		if n.batch == nil {
			return
		}
		n.resend = 0
	}
	if w.now < n.resend {
		return
	}
	n.resend = w.now + time.Duration(100+w.rand.IntN(400))*ms
	f, err := slots.DecodeBatch(n.batch.Append(nil))
	if err != nil {
		w.failed = err.Error()
		return
	}
	there := w.now + w.delay()
	l := w.leader
	if l == nil || w.now < n.partitioned {
		return
	}
	l.inbox = append(l.inbox, message{there, func() {
		if l != w.leader || !l.reachable() { // the leader cannot commit
			return
		}
		for l.applied < len(w.log) {
			l.apply()
		}
		w.append(func(s *slots.State) slots.Result { return s.Apply(f) })
		n.pausedAt, n.kept = w.now, map[quota.ID]uint32{} // the cluster has heard from it, perhaps late
		res := l.apply()
		n.reported(f, res)
		back := w.now + w.delay()
		of := n.incarnation
		n.inbox = append(n.inbox, message{back, func() {
			if n.batch != nil && n.batch.Process == f.Process && n.incarnation == of && w.now >= n.partitioned {
				n.limiter.applyResult(n.batch, res)
				n.batch = nil
			}
		}})
	}})
}

// delay returns a message's transit time, which is occasionally very long.
func (w *world) delay() time.Duration {
	d := time.Duration(w.rand.IntN(3)) * ms
	if w.faults && w.late && w.now < simLength/2 && w.rand.IntN(20) == 0 {
		d += time.Duration(w.rand.IntN(12000)) * ms
		w.lastFaultEnd = max(w.lastFaultEnd, w.now+d)
	}
	return d
}

// advance advances a request.
func (n *simNode) advance(c *simRequest) {
	w := n.w
	switch {
	case c.until == 0:
	case c.running && (c.ended || w.now >= c.until): // the response has ended, or the connection is closed
		if !c.ended {
			w.recordFinished(c)
		}
		c.until = 0
		c.entry.pass.Leave()
	case c.running:
	case c.entry.waiter.state != queued:
		n.enter(c)
	case w.now >= c.until:
		n.limiter.giveUp(c.entry.waiter)
		c.until += 200 * ms
	}
}

func (n *simNode) decided(c *simRequest) {
	w := n.w
	c.until = 0
	switch {
	case c.entry.err != nil:
		w.Undecided++
		if w.now > w.lastFaultEnd+15*time.Second && w.now > 3*time.Second {
			w.fail("%s cannot decide, %v after the last fault", n.id, w.now-w.lastFaultEnd)
		}
	case !c.entry.verdict.Admitted:
		w.Refused++
		w.checkRejection(c)
	default:
		w.Ran++
		c.running = true
		c.until = min(w.now+time.Duration(1+w.rand.IntN(int(w.longest/ms)))*ms, simLength-5*time.Second)
		if w.bursts {
			c.until = c.until.Truncate(time.Second) + time.Second + 200*ms
		}
		w.recordStarted(c)
	}
}

func (w *world) fail(format string, args ...any) {
	if w.failed == "" {
		w.failed = fmt.Sprintf("at %v: ", w.now) + fmt.Sprintf(format, args...)
	}
}

func (w *world) loadOf(id quota.ID) *backendLoad {
	if w.loads[id] == nil {
		w.loads[id] = &backendLoad{}
	}
	return w.loads[id]
}

// recordStarted checks the main guarantee: in-flight requests never outnumber slots.
func (w *world) recordStarted(c *simRequest) {
	most := w.max
	if w.now-w.changed < 12*time.Second { // partitioned nodes do not know yet
		most = max(most, w.before)
	} else {
		w.before = 0
	}
	w.checkFairness(c)
	for _, s := range c.entry.pass.slots {
		c.slots = append(c.slots, s.counter.id)
		j := w.loadOf(s.counter.id)
		j.open++
		if j.open > int(most) {
			w.fail("%d open requests, at most %d may run", j.open, most)
		}
	}
}

// checkFairness checks that a slot went to the node whose request has waited longest.
func (w *world) checkFairness(c *simRequest) {
	if w.now < w.lastFaultEnd+15*time.Second || w.now < w.changed+time.Second || w.max > 12 {
		return
	}
	last := c.entry.pass.slots[len(c.entry.pass.slots)-1].counter.id
	for _, n := range w.nodes {
		of := n.limiter.counters[last]
		if of == nil || len(of.queue) == 0 || w.leader == nil || w.leader.state.Info(n.id, last).Held > of.held { // a slot is in transit
			continue
		}
		if others := n.clock() - of.queue[0].since; others > w.now-c.asked+400*ms {
			w.fail("a request has got its slot after %v, and another one has waited for %v", w.now-c.asked, others)
		}
	}
}

func (w *world) recordFinished(c *simRequest) {
	for _, id := range c.slots {
		w.loadOf(id).open--
	}
	c.slots = nil
	w.recordSlots(c, nil)
}

// recordSlots records which slots a request now holds.
func (w *world) recordSlots(c *simRequest, seats []slot) {
	for i, id := range c.taken {
		j := w.loadOf(id)
		j.taken--
		if i >= len(seats) {
			j.low = w.now
		}
	}
	c.taken = nil
	for _, s := range seats {
		c.taken = append(c.taken, s.counter.id)
		w.loadOf(s.counter.id).taken++
	}
}

// checkRejection checks that requests are rejected only if all slots were taken. After a fault, a lost node may still
// hold slots.
func (w *world) checkRejection(c *simRequest) {
	id, _, _ := c.entry.rules[0].counter(&slots.Request{Caller: c.who})
	j := w.loadOf(id)

	// Other requests may be ahead of this one without being counted in j.taken. Either a free slot is in transit to
	// them, or the limiter has just handed them one and they have yet to wake up.
	ahead := 0
	for _, n := range w.nodes {
		for _, o := range n.requests {
			other := o.entry.waiter
			if other != nil && other.counter.id == id && (other.state == queued || other.state == acquired) {
				ahead++
			}
		}
	}

	if w.now > w.lastFaultEnd+15*time.Second && w.now-w.changed > 12*time.Second && j.taken+ahead < int(w.max) && j.low < c.began {
		w.fail("rejected with %d of %d slots taken since %v", j.taken, w.max, j.low)
	}
}

// The checks below ensure that a paused node cannot starve the others. Both guarantees need feature level 7.

// upgrade raises the feature level to 7.
func (w *world) upgrade() {
	w.append(func(s *slots.State) slots.Result {
		s.LimitGrants()
		return slots.Result{}
	})
	w.upgraded = true
}

// reported records how many slots a node may hold until its next report: those that it kept, and one grant. The
// grant is either part of the response to this report, or a single slot later on.
func (n *simNode) reported(f *slots.Batch, res slots.Result) {
	if !n.w.upgraded || res.Stale || f.Process == n.lastReport {
		return
	}
	n.lastReport = f.Process
	for i, item := range f.Items {
		n.allowed[item.Counter] = max(res.Infos[i].Held, item.Keep+1)
	}
}

// checkGrants checks that no node has more than one unconfirmed grant, and that the remaining slots reach the
// requests that wait at healthy nodes.
func (w *world) checkGrants() {
	if !w.upgraded || w.leader == nil || w.leader.applied < len(w.log) {
		return
	}
	state := w.leader.state
	waiting := map[quota.ID]time.Duration{}
	for _, n := range w.nodes {
		for id, allowed := range n.allowed {
			if held := state.Info(n.id, id).Held; held > allowed {
				w.fail("%s holds %d slots, but its last report allows only %d", n.id, held, allowed)
			}
		}
		// After a fault, the node may need a retry to reach the leader.
		if w.late || w.now < max(n.partitioned, n.stopped, n.down, w.leaderSince)+time.Second {
			continue
		}
		for id, c := range n.limiter.counters {
			if len(c.queue) > 0 {
				waiting[id] = max(waiting[id], n.clock()-c.queue[0].since)
			}
		}
	}
	const limit = 500 * ms
	idle := map[quota.ID]time.Duration{}
	for id, waited := range waiting {
		held := uint64(0)
		for _, n := range w.nodes {
			held += uint64(state.Info(n.id, id).Held)
		}
		if held >= w.max {
			continue
		}
		since, ok := w.idleSince[id]
		if !ok {
			since = w.now
		}
		idle[id] = since
		if w.now-since > limit && waited > limit {
			w.fail("a request has waited for %v while the nodes hold only %d of %d slots", waited, held, w.max)
		}
	}
	w.idleSince = idle
}

// arrives decides whether a new request arrives at a node in this millisecond.
func (w *world) arrives() bool {
	interval := 15 + 400/int(w.max)
	if w.bursts {
		return w.now%time.Second < 100*ms && w.rand.IntN(interval/10) == 0
	}
	return w.rand.IntN(interval) == 0
}

// simLink is a node's idle connection to another node.
type simLink struct {
	Witness
	// to is the incarnation at the other end, or 0 without a connection. known is the same once the log has named it.
	to, known uint64
	// exiting is an incarnation that has just closed the connection, and sawExit one whose port was then found
	// closed. The checker uses these, so that it does not depend on the Witness.
	exiting, sawExit uint64
}

// watch tells the node's witnesses what has happened to their connections.
func (n *simNode) watch() {
	w := n.w
	for _, peer := range w.nodes {
		if peer == n {
			continue
		}
		l := n.links[peer]
		if l == nil {
			l = &simLink{}
			n.links[peer] = l
		}
		partitioned, down := w.now < max(n.partitioned, peer.partitioned), peer.down > 0
		exiting := l.exiting
		l.exiting = 0
		switch {
		case l.to > 0 && partitioned:
			l.to = 0
			l.Closed(false)
		case l.to > 0 && (down || l.to != peer.incarnation):
			l.to, l.exiting = 0, l.known
			l.Closed(true)
		case partitioned:
			l.DialFailed(w.refuses)
		case down:
			l.sawExit = max(l.sawExit, exiting)
			l.DialFailed(true)
		case l.to == 0 && w.now < peer.stopped: // the handshake times out
			l.DialFailed(false)
		default:
			l.to, l.known = peer.incarnation, n.state.Incarnation(peer.id)
			l.Open(l.known)
		}
	}
}
