package ledger

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// A mixed schedule runs a plan as customers buy it, with several limits of any kind (sim_mixed_plan_test.go). Requests
// pass through the same stages as in the proxy (sim_mixed_request_test.go), and each limit is checked according to its
// kind (sim_mixed_check_test.go). sim_mixed_offers_test.go adds statuses, overrides and budgets. The schedule has three parts:
//
//  1. Traffic, with the usual faults, and with pauses, partitions and crashes that last for seconds or forever.
//  2. A calm with little traffic, for as long as a customer may have to wait for a failed node.
//  3. A last round of requests, each of which must be served if its customer can pay.

const (
	// mixedSeeds is the first seed of these schedules, and mixedDefault is the number of them in a test run.
	mixedSeeds   = 9_000_000_000
	mixedDefault = 1000

	stormLength = 2500 * ms
	// recoveryBound is how long after the last fault a customer may still be locked out. It is well within the documented
	// 15 seconds, because real elections take longer than simulated ones.
	recoveryBound = 11_000 * ms
)

// beforeBooks runs the mixed schedules at the version that has no books on allowances.
const beforeBooks mutation = "the cluster is below feature level 8"

// simMixed is the state of a mixed schedule.
type simMixed struct {
	*world
	has     features
	plan    []mixedLimit
	callers []simCaller
	// healed is when the latest long fault ends. From the time recovered on, every customer who can pay must be served.
	healed, recovered int64
	// From the time writtenOff on, no budget may wait for a failed node. That is later than recovered only if a node never
	// returns, because the log can't tell it from a slow one before quota.SilenceMillis.
	writtenOff int64
	// dead is set once a node has failed permanently, and moved once the long windows are about to end.
	dead, moved bool
	requests    []*mixedRequest
	asking      []*mixedStage
	// parked lists the requests that wait for a concurrency slot until all others have ended.
	parked []*mixedRequest
	// overrides lists all changes of overrides so far.
	overrides []*mixedOverride
	stops     mixedStops
	mixedChecker
}

// mixedEntry is a deployment, a refund of a consumer's lost units, or a change of an override or of budgets.
type mixedEntry struct {
	plan     []mixedLimit
	refund   string
	override *mixedOverride
	budgets  []mixedBudget
}

func (e *mixedEntry) deploys() bool { return e != nil && e.plan != nil }

func (e *mixedEntry) changesRules() bool { return e.deploys() || e != nil && e.override != nil }

// setUpMixed draws a mixed schedule and starts its nodes.
func (w *world) setUpMixed() {
	m := &simMixed{world: w, recovered: 1 << 62, writtenOff: 1 << 62, mixedChecker: newMixedChecker()}
	w.mixed = m
	m.plan, m.has = drawPlan(w.seed)
	m.callers = []simCaller{{"c0", "high"}, {name: "c1"}, {name: "c2"}}[:1+w.rng.IntN(3)]
	w.version, w.relays, w.faults = quota.VersionLatest, true, !w.chance(5)
	if w.broken == beforeBooks {
		w.version = quota.VersionCaps // TestMixedFindsFaultsWithoutBooks skips the plans that need more
	}
	w.kinds.evictsCallers, w.kinds.calendar = w.chance(4), m.has[withCalendar]
	w.params = quota.Params{LeaseMillis: simLeases[w.rng.IntN(len(simLeases))], LongLeaseMillis: uint32(w.rng.IntN(600)), MinLease: []uint32{1, 2, 8}[w.rng.IntN(3)]}
	if m.has[withBulkLeases] {
		w.bulk.policy = bulkPolicy{w.rng.IntN(2) * 4, w.between(100, 400)}
		w.params.LongLeaseMillis /= 20 // most callers count as rare
	}
	w.timeout = []float64{5, 100, 1000}[w.rng.IntN(3)]
	m.planClusterStops()
	w.logState = w.newState()
	for i := range 2 + w.rng.IntN(3) {
		n := &simNode{id: fmt.Sprintf("n%d", i+1), w: w, up: true, rate: 1 + (w.rng.Float64()-0.5)*0.004, state: w.newState()}
		if w.faults {
			n.offset = w.between(-200, 200)
		}
		w.nodes = append(w.nodes, n)
		n.boot()
	}
	w.elect(w.nodes[0])
	m.submit(simEntry{mixed: &mixedEntry{plan: m.plan, budgets: m.raiseBudgets()}})
	for _, n := range w.nodes {
		w.tick(n)
		m.traffic(n, w.between(3, 30))
	}
	if w.faults {
		w.after(w.between(5, 300), w.injectFault)
		w.after(w.between(50, 1000), m.longFault)
	}
	w.after(w.between(0, 20), m.operate)
}

// submit commits an administrator's entry, if the leader can.
func (m *simMixed) submit(e simEntry) {
	if m.canCommit() && m.inFlight == nil {
		e.term, e.stamp = m.term, m.stamp()
		m.commit(e)
	}
}

// traffic sends a node a request every gap ns on average, and far fewer once the faults have stopped.
func (m *simMixed) traffic(n *simNode, gap int64) {
	wait := gap
	if m.faultsStopped {
		wait = 700 * ms
	}
	m.after(int64(m.rng.ExpFloat64()*float64(wait)), func() {
		if m.trafficStopped {
			return
		}
		m.begin(n, m.callers[m.rng.IntN(len(m.callers))])
		m.traffic(n, gap)
	})
}

// longFault fails a node for longer than the cluster waits for it, and schedules the next such fault.
func (m *simMixed) longFault() {
	if m.faultsStopped {
		return
	}
	m.after(m.between(300, 2500), m.longFault)
	n, d := m.nodes[m.rng.IntN(len(m.nodes))], m.between(400, 2000)
	if m.now < m.healed || m.dead || !n.up || n.partitioned || m.now < n.pausedUntil {
		return
	}
	if m.chance(3) {
		d = m.between(quota.SilenceMillis, quota.SilenceMillis+3000)
	}
	switch m.rng.IntN(4) {
	case 0, 1:
		n.pausedUntil = m.now + d
		m.afterOnNode(n, d, n.heartbeat)
	case 2:
		n.partitioned = true
		m.after(d, func() {
			n.partitioned = false
			m.afterOnNode(n, 0, n.heartbeat)
		})
	case 3:
		m.dead = len(m.nodes) > 2 && m.chance(2)
		if m.dead {
			m.crashFor(n, 1<<60)
			d = 0
		} else {
			m.crashFor(n, d)
		}
	}
	m.healed = m.now + d
	if n == m.leader {
		m.after(m.between(20, 300), m.leaderLost)
	}
}

// pauseHolder sometimes pauses a follower that holds some of an allowance's last units. That is when a pause costs money,
// and random faults rarely find the moment.
func (m *simMixed) pauseHolder(holders []quota.Holding) {
	id := holders[m.rng.IntN(len(holders))].Node
	i := slices.IndexFunc(m.nodes, func(n *simNode) bool { return n.id == id })
	if i < 0 || !m.faults || m.faultsStopped || m.chance(2) {
		return
	}
	if n, d := m.nodes[i], m.between(150, 600); n != m.leader && n.up && m.now >= n.pausedUntil {
		n.pausedUntil = m.now + d
		m.afterOnNode(n, d, n.heartbeat)
	}
}

// operate performs a random administrative action and schedules the next one.
func (m *simMixed) operate() {
	if m.trafficStopped {
		return
	}
	m.after(m.between(10, 120)*(1+10*int64(bit(m.faultsStopped))), m.operate)
	caller := m.callers[m.rng.IntN(len(m.callers))]
	who := caller.name
	switch action := m.rng.IntN(20); {
	case action == 0 && !m.faultsStopped:
		m.stopGracefully(m.nodes[m.rng.IntN(len(m.nodes))])
	case action == 1 && !m.faultsStopped && m.has[withDeploys]:
		plan := slices.Clone(m.plan)
		if l := &plan[m.rng.IntN(len(plan))]; !l.Meter && !l.IsBucket() {
			l.Max = max(l.Max*uint64(1+m.rng.IntN(4))/2, 1)
			m.submit(simEntry{mixed: &mixedEntry{plan: plan}})
		}
	case (action == 2 || action < 6 && m.faultsStopped) && m.has[withBalance] && m.version >= quota.VersionBudgets && m.seed%2 == 0:
		m.submit(simEntry{mixed: &mixedEntry{refund: who}})
	case action == 6 && m.has[withBudgets]:
		m.submit(simEntry{mixed: &mixedEntry{budgets: m.raiseBudgets()}})
	case action > 6 && action <= 10 && !m.faultsStopped && m.has[withOverrides]:
		m.submit(simEntry{mixed: &mixedEntry{override: m.drawOverride(caller)}})
	case action > 10 && m.has[withBalance]:
		m.submit(simEntry{topUp: &simTopUp{who, quota.TopUp{ID: fmt.Sprint(len(m.log)), Amount: int64(1 + m.rng.IntN(150))}}})
	}
}

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// stopGracefully restarts a follower as SIGTERM does: it ends the node's requests, and then closes its ledger. That must
// lose nothing, unless the node cannot reach the log in time.
func (m *simMixed) stopGracefully(n *simNode) {
	if !n.up || n == m.leader || n.ledger.closing || n.ledger.paused || m.now < n.pausedUntil {
		return
	}
	for _, r := range m.requests {
		if r.ledger == n.ledger {
			r.interrupt()
		}
	}
	n.ledger.beginClose()
	begun := m.now
	var wait func()
	wait = func() {
		n.step()
		switch {
		case !n.ledger.busy() && n != m.leader:
			m.stopped[n.ledger] = true
			n.boot()
		case m.now > begun+int64(giveBackWait):
			m.crash(n)
			m.after(m.between(20, 60), m.leaderLost)
		default:
			m.afterOnNode(n, ms, wait)
		}
	}
	wait()
}

// apply applies the rest of an entry, after its time and term.
func (m *simMixed) apply(s *quota.State, e simEntry, isLog bool) (results []quota.Result) {
	switch x := e.mixed; {
	case x.deploys():
		for _, owner := range simOwners {
			var limits []quota.Limit
			for _, l := range x.plan {
				if l.owner() == owner {
					limits = append(limits, l.Limit)
				}
			}
			s.SetLimits(owner, limits, "")
		}
	case x != nil && x.refund != "":
		m.refund(s, x.refund, isLog)
	case x != nil && x.override != nil:
		m.applyOverride(s, x.override, isLog)
	case e.topUp != nil:
		if _, err := s.TopUp("p", e.topUp.consumer, e.topUp.TopUp); err != nil {
			m.check.fail("a top-up failed: %v", err)
		}
	}
	if e.mixed != nil {
		for _, b := range e.mixed.budgets {
			s.SetBudget(b.key, b.units)
		}
	}
	if isLog {
		m.recordEntry(s, e)
	}
	for _, sent := range e.batches {
		b, err := quota.DecodeBatch(sent.batch, m.version)
		if err != nil {
			panic(err)
		}
		if slices.ContainsFunc(b.Reports, func(r quota.Report) bool { return r.Spent > quota.MaxUnits }) {
			m.check.fail("books: %s has spent more than it knows of: %+v", b.Node, b.Reports)
		}
		results = append(results, s.Apply(b))
		if isLog {
			m.settles[batchID{b.Node, b.Incarnation, b.Seq}] = b.Settles
			m.observe(s)
		}
	}
	return results
}

// run runs the three parts of the schedule, and then ends all windows.
func (m *simMixed) run() {
	m.runUntil(stormLength)
	m.faultsStopped = true
	m.runUntil(max(m.now, m.healed) + 700*ms) // the short faults have ended too
	m.hadFaults, m.faults = m.faults, false
	for _, n := range m.nodes {
		m.afterOnNode(n, 0, n.heartbeat)
	}
	m.leaderLost()
	wait := 1000 * ms
	if m.hadFaults && m.has[withBalance] {
		wait = recoveryBound
	} else if m.hadFaults {
		wait = 3000 * ms
	}
	m.runUntil(m.now + wait)
	m.recovered = m.now
	if m.dead && m.has[withBudgets] && wait < recoveryBound {
		m.lastRound()
		m.runUntil(m.recovered - wait + recoveryBound)
	}
	m.writtenOff = m.now
	m.lastRound()
	m.trafficStopped = true
	m.endRequests()
	m.returnAll()
	if err := m.checkReplicasEqual(); err != nil {
		m.check.fail("%v", err)
	}
	m.checkRequests()
	m.checkCounts()
	m.moved = true
	m.moveTime(longSeconds, longSeconds, longSeconds)
	for m.logState.HasUnrecorded(m.logState.Now()) {
		m.moveTime(longSeconds)
	}
	m.checkRecords()
	m.checkBooks()
	m.checkBudgets()
}

// endRequests runs until all requests have ended. The parked ones come last, after the check that they aren't billed.
func (m *simMixed) endRequests() {
	isBusy := func(r *mixedRequest) bool { return r.isRunning() && !slices.Contains(m.parked, r) }
	for {
		for slices.ContainsFunc(m.requests, isBusy) {
			m.runUntil(m.now + 200*ms)
			m.submit(simEntry{}) // time passes while the nodes have nothing to send
		}
		if len(m.parked) == 0 {
			return
		}
		m.runUntil(m.now + correctionInterval + 500*ms)
		m.checkQueuedUnbilled()
		for _, r := range m.parked {
			m.afterOnNode(r.node, 0, r.leaveQueue)
		}
		m.parked = nil
	}
}

// lastRound sends a few requests from every caller.
func (m *simMixed) lastRound() {
	for range 4 {
		for _, who := range m.callers {
			m.begin(m.nodes[m.rng.IntN(len(m.nodes))], who)
			m.runUntil(m.now + 30*ms)
		}
	}
}

// simulateMixed runs some mixed schedules.
func simulateMixed(t *testing.T, from, count uint64) {
	var sum mixedOutcomes
	for seed := from; seed < from+count; seed++ {
		w := newWorld(seed, mutation(*simBroken))
		w.run(0)
		if len(w.check.failed) > 0 {
			t.Fatalf("seed %d: %s\n%d more, with %s\nto replay: go test ./cluster/ledger -run 'TestSimulation$' -seed %d -seeds 1",
				seed, w.check.failed[0], len(w.check.failed)-1, w.mixed.describe(), seed)
		}
		sum.add(w.mixed.outcomes)
	}
	t.Logf("%d schedules: %+v", count, sum)
	if count >= 80 && min(sum.served, sum.rejected, sum.paid, sum.reversed, sum.lost, sum.lostAllowance, sum.refunded, sum.inBulk, sum.relayed, sum.released, sum.overridden, sum.overBudget) == 0 {
		t.Error("the schedules miss an outcome")
	}
	if count >= mixedDefault && min(sum.retaken, sum.dismissed, sum.exact) == 0 {
		t.Error("the schedules miss a rare outcome")
	}
}

// describe lists the schedule's limits and workload.
func (m *simMixed) describe() (text string) {
	names := func(from []feature, has features) []feature {
		return slices.DeleteFunc(slices.Clone(from), func(f feature) bool { return !has[f] })
	}
	for _, r := range m.rules {
		text += fmt.Sprintf("\n  rule %d: %q, max %d per %d s", r.id, names(slices.Concat(limitKinds, limitOptions), r.has), r.Max, r.Seconds())
	}
	return fmt.Sprintf("%d nodes, %d callers, %q and:%s", len(m.nodes), len(m.callers), names(workloads, m.has), text)
}
