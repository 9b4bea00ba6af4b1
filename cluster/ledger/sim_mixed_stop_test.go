package ledger

import (
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// Some mixed schedules stop the whole cluster, so that the last nodes have no quorum. The checker doesn't count that as
// a crash, so the balances and usage records must come out exact.

// mixedStops is the state of a schedule's cluster stops.
type mixedStops struct {
	// disks holds each node's saved backlog.
	disks map[*simNode][]byte
	// replays holds the functions that await the result of a saved batch.
	replays map[*simNode]func(simBatch, quota.Result)
	// together makes the nodes wait for all backlogs before they resume, so that the checker sees no new traffic.
	together bool
}

// planClusterStops decides whether the schedule stops the cluster. Half of those that do have no crashes, which would
// excuse too much.
func (m *simMixed) planClusterStops() {
	if !slices.Contains([]uint64{7, 8, 15, 16}, m.seed%20) { // other features depend on the seed's parity
		return
	}

	m.stops.disks = map[*simNode][]byte{}
	m.stops.replays = map[*simNode]func(simBatch, quota.Result){}
	m.faults = m.faults && m.chance(2)
	m.after(m.between(10, 600), m.stopCluster)
}

// stopCluster stops all nodes at nearly the same time, starts them again one by one, and schedules the next stop.
func (m *simMixed) stopCluster() {
	if m.faultsStopped {
		return
	}
	m.after(m.between(50, 400), m.stopCluster)

	isUnready := func(n *simNode) bool { return !n.up || m.now < n.pausedUntil || n.ledger.closing || n.ledger.paused }
	if m.now < m.healed || slices.ContainsFunc(m.nodes, isUnready) {
		return
	}

	m.faults = true // from now on, messages get lost and nodes may be late
	m.stops.together = m.chance(2)
	for _, n := range m.nodes {
		restart := m.between(200, 400)
		if m.chance(15) { // the others list its units as lost, and may refund them
			restart += m.between(500, quota.SilenceMillis+3000)
		}
		m.healed = max(m.healed, m.now+restart+300*ms)

		restartAt := m.now + restart
		m.afterOnNode(n, m.between(0, 120), func() { m.terminate(n, restartAt) })
	}
	m.after(m.healed-m.now, m.resumeAll) // another fault may have kept a node from stopping
}

// terminate takes a node through the steps of Ledger.Close, with a deadline that may be very short.
func (m *simMixed) terminate(n *simNode, restartAt int64) {
	if n.ledger.closing {
		return
	}
	m.interruptAll(n)
	n.ledger.beginClose()

	m.afterOnNode(n, m.between(0, 20)*int64(m.rng.IntN(2)), func() {
		if n.ledger.relay.running { // the node sends nothing more, so it doesn't matter whom it was asking
			to := slices.Sorted(maps.Keys(n.ledger.relay.leaders))[0]
			n.ledger.applyRelay(&n.relayRequest, to, quota.Result{}, errNoResponse)
		}

		inFlight, _ := n.ledger.abandon(&n.inFlight)
		if backlog := n.ledger.backlog(&n.inFlight, inFlight); backlog != nil {
			m.stops.disks[n] = backlog.Encode()
		}
		m.exit(n, restartAt-m.now)
	})
}

func (m *simMixed) interruptAll(n *simNode) {
	for _, r := range m.requests {
		if r.ledger == n.ledger {
			r.interrupt()
		}
	}
}

// exit ends a process that has nothing to lose, and starts the next one after d ns.
func (m *simMixed) exit(n *simNode, d int64) {
	m.stopped[n.ledger] = true
	m.restartAfter(n, d)
	m.after(m.between(20, 60), m.leaderLost)
}

// submitBacklog does the work of Cluster.Resume for a process that has just started.
func (m *simMixed) submitBacklog(n *simNode) {
	delete(m.stops.replays, n)
	n.ledger.paused = m.stops.together || len(m.stops.disks[n]) > 0
	if len(m.stops.disks[n]) == 0 {
		m.resumeNode(n)
		return
	}

	backlog, err := DecodeBacklog(m.stops.disks[n])
	if err != nil || !backlog.Continues(m.logState) {
		m.check.fail("graceful stop: %s cannot use its backlog: %v", n.id, err)
		return
	}
	save := func(data []byte) error {
		m.stops.disks[n] = data
		return nil
	}

	m.stops.replays[n] = func(sent simBatch, res quota.Result) {
		if sent.inc != n.incarnation || !slices.Equal(sent.batch, backlog.batches[0].Append(nil)) {
			return
		}
		if !m.faultsStopped && m.chance(6) { // the process crashes
			m.exit(n, m.between(1, 20))
			return
		}

		_ = backlog.advance(res, save) // only save could fail
		if len(backlog.batches) == 0 {
			delete(m.stops.replays, n)
			m.resumeNode(n)
		}
	}
	m.sendBacklog(n, backlog)
}

// sendBacklog keeps sending a backlog's first batch until none is left.
func (m *simMixed) sendBacklog(n *simNode, backlog *Backlog) {
	if len(backlog.batches) == 0 {
		return
	}

	leader := m.leader
	sent := simBatch{n, n.incarnation, backlog.batches[0].Append(nil)}
	m.deliver(n, leader, func() { m.receive(leader, sent) })
	m.afterOnNode(n, m.between(3, 15), func() { m.sendBacklog(n, backlog) })
}

// resumeNode lets a node without a backlog serve requests, unless it has to wait for the others.
func (m *simMixed) resumeNode(n *simNode) {
	if !m.stops.together {
		n.ledger.Resume(n.incarnation)
		return
	}

	isPending := func(n *simNode) bool { return !n.ledger.paused || len(m.stops.disks[n]) > 0 }
	if slices.ContainsFunc(m.nodes, isPending) {
		return
	}

	if m.check.crashes == 0 {
		m.checkNothingHeld()
	}
	m.resumeAll()
}

// resumeAll ends the nodes' wait for each other.
func (m *simMixed) resumeAll() {
	m.stops.together = false
	for _, n := range m.nodes {
		if len(m.stops.disks[n]) == 0 {
			n.ledger.Resume(n.incarnation)
		}
	}
}

// checkNothingHeld checks that the stopped processes have accounted for every lease and reservation.
func (m *simMixed) checkNothingHeld() {
	if m.logState.HasBulkHolders() {
		m.check.fail("graceful stop: a bulk lease is still open")
	}

	for _, who := range m.callers {
		if b := m.logState.Balance("p", who.name); b.Reserved+b.Lost > 0 {
			m.check.fail("graceful stop: %s has an unsettled balance: %+v", who.name, b)
		}

		for _, owner := range simOwners {
			for _, r := range append(m.logState.Readings(owner, 0), m.logState.Callers(owner, 0, who.CallerBy)...) {
				if r.Leased+r.Reserved > 0 {
					m.check.fail("graceful stop: %+v still has %d units leased and %d reserved", r.Name(), r.Leased, r.Reserved)
				}
			}
		}
	}
}
