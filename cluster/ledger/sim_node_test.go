package ledger

import (
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// mono is the node's monotonic clock. wall is its wall clock.
func (n *simNode) mono() int64 { return int64(float64(n.w.now-n.suspended) * n.rate) }
func (n *simNode) wall() int64 {
	begin := 1_000_000 * ms
	if n.w.region != nil {
		begin *= 10 // simulate hours of uptime
	}
	if n.w.bulk.on || n.w.bucket.on || n.w.mixed != nil {
		begin *= 10_000 // a month must fit between the epoch and now
	}
	return begin + n.offset + n.mono() + n.suspended
}

func (n *simNode) clock() instant {
	m := n.mono()
	return instant{m, n.wall() - m}
}

// boot starts a new incarnation of the node with its stored state.
func (n *simNode) boot() {
	n.incarnation++
	n.ledger = newLedger(Config{Node: n.id, Incarnation: n.incarnation, Wait: time.Hour, Leases: n.w.params, Counts: n}, simMetrics, n.clock)
	n.ledger.applier.stripes = 2 // fixed, so that a seed gives the same schedule with any number of cores
	if n.w.bulk.on || n.w.plans.bulk || n.w.hasBulkBucket() || n.w.mixed != nil && n.w.mixed.has[withBulkLeases] {
		n.ledger.replica, n.ledger.bulkPolicy = n, n.w.bulk.policy
	}
	if r := n.w.region; r.isMixed() && r.mix.has[usingBulk] {
		n.ledger.replica, n.ledger.bulkPolicy = n, bulkPolicy{interval: 200 * ms}
	}
	if n.w.kinds.evictsCallers {
		n.ledger.callers.maxIdleTicks = callerShards // one tick here, because forget checks all shards in each tick
	}
	n.inFlight, n.relayRequest, n.sending, n.retry, n.leases = inFlight{}, inFlight{}, false, 0, map[*localCounter]*lease{}
	n.owes = map[*localCounter]int64{}
	n.ledger.RulesChanged(rulesByOwner(n.state), n.w.version)
	// A node announces itself as in Cluster.Resume. The other schedules must recover even without that.
	if m := n.w.mixed; m != nil && m.has[withBudgets] && n.w.logState.HoldsUnits(n.id) {
		n.ledger.Announce()
	}
	if n.w.mixed != nil {
		n.w.mixed.submitBacklog(n)
	}
	if n.w.leader != nil {
		n.w.afterOnNode(n, n.w.followDelay(n), n.follow)
	}
}

// LacksUntil implements Counts.
func (n *simNode) LacksUntil(item quota.Item, units uint32) (until, now int64) {
	return n.state.LacksUntil(item, units)
}

// catchUp applies the committed entries up to an index.
func (n *simNode) catchUp(to int) {
	if wait := n.behind - n.w.now; wait > 0 {
		n.w.afterOnNode(n, wait, func() { n.catchUp(to) })
		return
	}
	for n.applied < to {
		e := n.w.log[n.applied]
		n.applied++
		n.w.apply(n.state, e, false)
		n.w.check.checkSameRecords(n.id, n.applied-1, n.state.TakeRecords())
		if e.backup != nil {
			n.ledger.Restored()
		}
		if e.limits != nil || e.mixed.changesRules() || e.backup != nil || e.region != nil && e.region.ChangesOutlook() {
			n.ledger.RulesChanged(rulesByOwner(n.state), n.w.version)
		}
		if changed := n.state.TakeChanges(); len(changed) > 0 {
			n.ledger.PhasesChanged(changed)
		}
	}
	n.w.afterOnNode(n, 0, n.step)
}

// heartbeat delivers the entries whose messages were lost.
func (n *simNode) heartbeat() {
	if !n.partitioned && !n.w.leader.partitioned && n.w.leader.up {
		n.catchUp(len(n.w.log))
	}
}

// tick does the work of the ledger's ticker.
func (w *world) tick(n *simNode) {
	w.after(int64(tick), func() {
		if n.up && w.now >= n.pausedUntil {
			n.ledger.checkLeases()
			w.evictCallers(n)
			n.step()
		}
		w.tick(n)
	})
}

// step simulates the ledger's loop, which sends one batch at a time.
func (n *simNode) step() {
	n.stepRelay()
	if n.sending || n.w.now < n.loops {
		return
	}
	if n.w.broken == stopAfterReport {
		for _, h := range n.ledger.leased {
			n.leases[h.localCounter] = h.lease.Load()
		}
	}
	if !n.ledger.collector.collect(&n.inFlight) {
		n.stepLater()
		return
	}
	n.w.check.recordCollected(n)
	n.sending = true
	if n.w.broken == stopAfterReport {
		n.eachGivenBack(func(lc *localCounter, units uint64) {
			n.leases[lc].units.Store(int64(units))
			lc.lease.Store(n.leases[lc])
		})
	}
	n.send(append([]byte(nil), n.inFlight.buf...), n.inFlight.batch.Seq)
}

// eachGivenBack visits the units that the in-flight batch returns.
func (n *simNode) eachGivenBack(f func(*localCounter, uint64)) {
	for i, rep := range n.inFlight.batch.Reports {
		if rep.Back > 0 {
			f(n.inFlight.reported[i], rep.Back)
		}
	}
}

// send retries a batch until it gets a response.
func (n *simNode) send(batch []byte, seq uint64) {
	if !n.sending || n.inFlight.batch.Seq != seq {
		return
	}
	if leader := n.w.leader; leader.up {
		f := simBatch{n, n.incarnation, batch}
		n.w.deliver(n, leader, func() { n.w.receive(leader, f) })
	}
	n.w.afterOnNode(n, n.w.between(15, 40), func() {
		if n.w.broken == retryUnderNewID && n.sending && n.inFlight.batch.Seq == seq {
			n.inFlight.batch.Seq++
			n.ledger.collector.seq++
			batch, seq = n.inFlight.batch.Append(nil), n.inFlight.batch.Seq
		}
		n.send(batch, seq)
	})
}

// responded applies a result from the given term, once.
func (n *simNode) responded(f simBatch, res quota.Result, term uint64) {
	if m := n.w.mixed; m != nil && m.stops.replays[n] != nil {
		m.stops.replays[n](f, res)
		return
	}
	if !n.sending || f.inc != n.incarnation || string(f.batch) != string(n.inFlight.batch.Append(nil)) {
		return
	}
	n.sending, n.stampedIn = false, term
	w := n.w
	switch w.broken {
	case stopAfterReport:
		n.eachGivenBack(func(lc *localCounter, _ uint64) {
			n.leases[lc].close()
			lc.lease.CompareAndSwap(n.leases[lc], nil)
		})
	case timerFromReceipt:
		n.inFlight.sent = n.clock()
	case windowByNodesClock:
		for i := range res.Grants {
			if g := &res.Grants[i]; g.Units > 0 {
				g.EndsIn += (n.offset + n.suspended) / ms
				g.LeaseMillis = max(g.LeaseMillis, g.EndsIn)
			}
		}
	}
	n.ledger.applier.apply(&n.inFlight, res, nil)
	if w.plans.on && len(res.Grants) > 0 {
		w.check.checkLeasesCurrent(n)
	}
	w.check.checkResponses(n, f, res)
	n.loops = w.now + w.loopDelay()
	w.afterOnNode(n, n.loops-w.now, n.step)
}

// loopDelay returns how long a node's loop waits for a CPU while requests keep arriving.
func (w *world) loopDelay() int64 {
	switch {
	case !w.faults || !w.chance(3):
		return 0
	case w.chance(4):
		return w.between(0, 30)
	}
	return w.between(0, 3)
}

// stepLater schedules the retry of parked requests.
func (n *simNode) stepLater() {
	parked := &n.ledger.parked
	if len(parked.requests) == 0 || n.retry == parked.until {
		return
	}
	n.retry = parked.until
	n.w.afterOnNode(n, int64(float64(parked.until-n.mono())/n.rate)+1, n.step)
}

// generateRequests sends the node an average of rate requests per millisecond. The delay before the first one is drawn
// from the rate next.
func (w *world) generateRequests(n *simNode, rate, next float64) {
	if w.trafficStopped {
		return
	}
	w.after(int64(w.rng.ExpFloat64()/next*float64(ms)), func() {
		next := rate
		if n.up && !w.trafficStopped && w.now >= n.pausedUntil && w.ask(n, w.assignMovedOwner(n, w.request())) { // after a rejection, a few requests are enough
			next = 0.5
			if w.hasRateWindow() {
				next = rate
			}
		}
		w.generateRequests(n, rate, next)
	})
}

// ask submits the parts of one client request, each of which gets a separate verdict. It reports whether the
// node's replica rejected all of them.
func (w *world) ask(n *simNode, all []*quota.Request) bool {
	if w.bucket.on {
		w.askPaced(n, all[0])
		return false
	}
	if w.region.isMixed() {
		w.region.askMixed(n, all[0])
		return false
	}
	recs, decided := make([]*simRequest, len(all)), make([]int, len(all))
	for i, one := range all {
		recs[i] = &simRequest{begun: w.now, cost: uint64(one.Units), request: one}
		if one.Stage == quota.AtTarget {
			w.check.checkAllCapsAsked(n, one)
		}
	}
	rejected, spent := 0, len(n.ledger.gates[0].spent)
	sent := n.ledger.askEach(all, 0, func(i int, v quota.Verdict, err error) {
		decided[i]++
		if err != nil {
			w.region.checkUndecided(err)
			w.notAdmitted(all[i], err)
			return
		}
		if v.Admitted {
			w.admitted(n, recs[i], v.Reservation, n.bulkPaid(spent))
			return
		}
		rejected++
		w.check.recordLocalRejection(n, recs[i], v)
		w.notAdmitted(all[i], nil)
	})
	for i, c := range sent {
		if c != nil {
			decided[i]++
			recs[i].take(c.targets, c.paid, c.missing)
			w.check.recordQueued(n, c, recs[i])
			w.check.recordAdmittedByLeader(n, c) // the leader may have paid for its own request from the next window
			w.afterOnNode(n, 0, n.step)
			w.after(w.between(w.timeout, 2.5*w.timeout), func() {
				if c.state.CompareAndSwap(requestWaiting, requestGone) && w.caps.on && !w.check.isLost(recs[i].process) {
					w.notAdmitted(all[i], ErrUndecided)
				}
			})
		}
		if decided[i] != 1 {
			w.check.fail("a call with %d requests got %d verdicts for request %d", len(all), decided[i], i+1)
		}
	}
	return rejected == len(all)
}

// admitted records a request that leases paid for. For the counters in bulk, those were bulk leases.
func (w *world) admitted(n *simNode, rec *simRequest, r quota.Reservation, bulk []*localCounter) {
	cl := n.ledger.class(rec.request)
	for _, a := range n.ledger.targets(cl.rules, cl.fixed, rec.request, nil) {
		if slices.Contains(bulk, a.localCounter) {
			w.check.admittedInBulk(n, rec, a.localCounter)
			continue
		}
		if w.balances.on && w.bulk.rules[a.id.Rule].Prepaid && a.lease.Load() == nil { // the allowance has paid
			continue
		}
		rec.units = append(rec.units, counterWindow{a.id.Rule, a.lease.Load().window})
	}
	w.check.recordAdmitted(rec)
	w.giveBack(n, rec.request, rec)
	w.settle(n, r, rec)
}

// injectFault injects a random fault and schedules the next one.
func (w *world) injectFault() {
	if w.faultsStopped || w.bucket.on && w.seed%4 < 2 { // frequent elections would keep extending the wait for a lost bucket
		return
	}
	n := w.nodes[w.rng.IntN(len(w.nodes))]
	kind := w.rng.IntN(11)
	if w.kinds.resets && w.chance(3) {
		kind = 11
	}
	if w.kinds.halfPaid && w.chance(2) {
		kind = 9 + w.rng.IntN(2) // a node learns of a rejection long after another node's clients
	}
	if w.bulk.on && w.chance(3) {
		kind = []int{2, 5, 10}[w.rng.IntN(3)] // leases are lost, and replicas lag
	}
	switch w.broken {
	case timerFromReceipt: // detectable only if the holder gets all messages too late
		kind = 9
	case trustStoredExpiry: // detectable only if the holder gets nothing in time and the leader writes off its lease
		kind = []int{0, 5, 9}[w.rng.IntN(3)]
	}
	if (w.bucket.on || w.mixed != nil) && w.now < n.pausedUntil { // these schedules hold an election instead
		kind = 0
	}
	switch kind {
	case 0, 1:
		w.leaderLost()
	case 2:
		if w.losesNodes() {
			w.crash(n)
		}
	case 3: // cutting a suspension short would turn the monotonic clock back
		n.pausedUntil = max(n.pausedUntil, w.now+w.between(10, 300))
	case 4: // the machine is suspended, which stops the monotonic clock
		d := w.between(10, 400)
		n.pausedUntil = max(n.pausedUntil, w.now) + d
		n.suspendedAt = max(n.suspendedAt, n.mono())
		n.suspended += d // the node reads no clock until it resumes
	case 5:
		n.partitioned = true
		d := w.between(20, 300)
		if w.bucket.on { // long enough for a lease to be lost
			d *= 4
		}
		w.after(d, func() {
			n.partitioned = false
			w.afterOnNode(n, w.between(0, 60), n.heartbeat) // responses may arrive before the log does
		})
	case 6:
		if !w.canCommit() || w.inFlight != nil || w.region != nil || w.mixed != nil || w.bucket.on && !w.bucket.deploys {
			break
		}
		w.limits = append([]quota.Limit(nil), w.limits...)
		i := w.rng.IntN(len(w.limits))
		if w.limits[i].Prepaid {
			break
		}
		w.limits[i].Max = w.limit()
		if w.bulk.on && !w.chance(4) {
			w.limits[i].Max = w.bulkLimit()
		}
		if w.hasRateWindow() && i == 0 {
			w.limits[i].Max = w.rateLimit()
		}
		w.check.mayRaise = true
		w.commit(simEntry{term: w.term, stamp: w.stamp(), limits: w.limits})
	case 7:
		n.offset += w.between(-50, 50) // the wall clock jumps
	case 8:
		n.ledger.mu.Lock() // a node that is about to stop returns its units
		for _, h := range n.ledger.leased {
			if h.lease.Load() != nil {
				h.returnLease = true
				n.ledger.markLocked(h.localCounter, 0)
			}
		}
		n.ledger.mu.Unlock()
	case 9: // all messages to the node are delayed
		n.lag = w.between(30, 250)
		w.after(w.between(50, 400), func() { n.lag = 0 })
	case 10:
		if n != w.leader {
			n.behind = w.now + w.between(20, 300)
		}
	case 11:
		w.resetOne()
	}
	if !w.canCommit() {
		w.after(w.between(20, 60), w.leaderLost)
	}
	w.after(w.between(5, 120), w.injectFault)
}

// leaderLost elects a reachable node, if there is a majority.
func (w *world) leaderLost() {
	var able []*simNode
	up := 0
	for _, n := range w.nodes {
		if n.up && !n.partitioned {
			up++
			if w.now >= n.pausedUntil {
				able = append(able, n)
			}
		}
	}
	if up <= len(w.nodes)/2 || len(able) == 0 {
		w.after(w.between(10, 30), w.leaderLost)
		return
	}
	w.elect(able[w.rng.IntN(len(able))])
}

// crash kills a node's process and later restarts it from disk.
func (w *world) crash(n *simNode) {
	if n.up {
		w.crashFor(n, w.between(10, 200))
	}
}

// crashFor kills a running node's process, and restarts it after d ns.
func (w *world) crashFor(n *simNode, d int64) {
	w.check.crashes++
	w.restartAfter(n, d)
}

// restartAfter ends a node's process, and starts the next one after d ns.
func (w *world) restartAfter(n *simNode, d int64) {
	n.up, n.sending, n.loops = false, false, 0
	w.after(d, func() {
		b := n.state.Append(nil)
		s, err := quota.DecodeState(b, n.w.version)
		if err != nil { // the state is inconsistent, so an earlier failure may explain it
			w.check.fail("%s cannot read its snapshot: %v", n.id, err)
			s = n.state
		}
		n.state = s
		n.up = true
		n.boot()
		n.heartbeat()
	})
}
