package ledger

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// In these schedules, requests reserve units of one limit or cap while nodes fail for longer than the cluster waits for
// them, and an operator refunds the losses at random moments. Once everything has been settled or refunded, the limit
// must count exactly what its requests have cost, apart from those that had ended on a node that crashed.

const lossStormLength = 20_000 * ms

// simLosses is the state of such a schedule.
type simLosses struct {
	*world
	limit    quota.Limit
	dollars  bool
	callers  []*lossCaller
	requests []*lossRequest
	// asking lists the requests that wait for the log.
	asking   []*lossRequest
	outcomes *lossOutcomes
}

// lossCaller is the owner of one counter.
type lossCaller struct {
	simCaller
	// admitted counts the open reservations and the final costs, and refunded is the sum of the refunds.
	admitted, refunded uint64
}

type lossRequest struct {
	quota.Request
	node    *simNode
	ledger  *Ledger // identifies the process
	caller  *lossCaller
	waiting *request
	// cost is valid once the request has settled.
	settled bool
	cost    uint64
}

func (r *lossRequest) isCrashed() bool { return !r.node.up || r.node.ledger != r.ledger }

// lossOutcomes counts what the schedules have reached.
type lossOutcomes struct{ admitted, rejected, leasedDollars, refunds, settledAfterRefund uint64 }

// simRefund is a log entry that refunds the API's losses.
type simRefund struct{ caps bool }

// TestLossSimulation runs the schedules in which losses are refunded.
func TestLossSimulation(t *testing.T) {
	t.Parallel()

	count := simCount()
	if *simSeeds == simDefault {
		count = max(count/10, 1)
	}

	var sum lossOutcomes
	for seed := *simFrom; seed < *simFrom+count; seed++ {
		s := newLossWorld(seed, &sum)
		s.run()
		if len(s.check.failed) > 0 {
			t.Fatalf("seed %d: %s\nto replay: go test ./cluster/ledger -run TestLossSimulation -seed %[1]d -seeds 1",
				seed, s.check.failed[0])
		}
	}

	t.Logf("%d schedules: %+v", count, sum)
	if count >= 50 && min(sum.rejected, sum.leasedDollars, sum.refunds, sum.settledAfterRefund) == 0 {
		t.Error("the schedules miss an outcome")
	}
}

func newLossWorld(seed uint64, outcomes *lossOutcomes) *simLosses {
	w := &world{rng: rand.New(rand.NewPCG(seed, 4)), seed: seed, version: quota.VersionLatest}
	w.check = newChecker(w)
	w.faults = !w.chance(6)
	w.params = quota.Params{LeaseMillis: 200, LongLeaseMillis: []uint32{200, 2000, 30_000}[w.rng.IntN(3)], MinLease: 2}
	w.logState = w.newState()

	s := &simLosses{world: w, dollars: w.chance(2), outcomes: outcomes}
	w.losses = s
	s.drawLimit()

	for i := range 3 {
		n := &simNode{id: fmt.Sprint("n", i+1), w: w, up: true, rate: 1, state: w.newState()}
		n.offset = longSeconds * 1000 * ms // a window must fit between the epoch and now
		w.nodes = append(w.nodes, n)
		n.boot()
	}
	w.elect(w.nodes[0])
	s.submit(simEntry{limits: []quota.Limit{s.limit}})

	for _, n := range w.nodes {
		w.tick(n)
		w.after(w.between(100, 3000), func() { s.burst(n) })
	}
	if seed%8 != 0 { // otherwise, nodes return before anything is refunded
		w.after(w.between(100, 3000), s.operate)
	}
	return s
}

func (s *simLosses) drawLimit() {
	s.limit = quota.Limit{
		Max:          []uint64{600, 2500, 5000, 40_000}[s.rng.IntN(4)],
		ResetSeconds: []uint32{600, longSeconds}[s.rng.IntN(2)],
		AfterAuth:    true,
		AdmittedOnly: true,
	}
	if s.seed%8 == 3 { // far from the limit, a lease can last longer than a node may be silent
		s.limit.Max *= 1000
	}
	s.callers = []*lossCaller{{simCaller: simCaller{name: "c0"}}}

	switch s.rng.IntN(5) {
	case 0:
		s.limit.Endpoint = quota.TargetEndpoint("t")
	case 1, 2:
		s.limit.By = quota.ByConsumer
		s.limit.MaxCallers = 100
		s.callers = append(s.callers, &lossCaller{simCaller: simCaller{name: "c1"}})
	}
}

// submit commits an administrator's entry, if the leader can.
func (s *simLosses) submit(e simEntry) {
	if s.canCommit() && s.inFlight == nil {
		e.term, e.stamp = s.term, s.stamp()
		s.commit(e)
	}
}

// burst sends a node some requests, may fail it in their midst, and schedules the next burst. The gaps are long enough
// for a healthy node to fall silent.
func (s *simLosses) burst(n *simNode) {
	if s.faultsStopped {
		return
	}

	for range 1 + s.rng.IntN(150) {
		s.afterOnNode(n, s.between(0, 400), func() { s.begin(n, s.callers[s.rng.IntN(len(s.callers))], 2+s.rng.Uint32N(11)) })
	}
	if s.faults && s.chance(2) {
		s.afterOnNode(n, s.between(50, 500), func() { s.failNode(n) })
	}
	s.after(s.between(500, 12_000), func() { s.burst(n) })
}

// failNode pauses, partitions or kills a node, unless another one has failed.
func (s *simLosses) failNode(n *simNode) {
	hasFailed := func(n *simNode) bool { return !n.up || n.partitioned || s.now < n.pausedUntil }
	if s.faultsStopped || slices.ContainsFunc(s.nodes, hasFailed) {
		return
	}

	d := s.between(2000, 2*quota.SilenceMillis)
	switch s.rng.IntN(4) {
	case 0:
		s.crashFor(n, d)
	case 1:
		n.partitioned = true
		s.after(d, func() { n.partitioned = false })
	default:
		n.pausedUntil = s.now + d
	}

	s.afterOnNode(n, d, n.heartbeat)
	if n == s.leader {
		s.after(s.between(20, 300), s.leaderLost)
	}
}

// operate refunds the losses from time to time.
func (s *simLosses) operate() {
	if !s.trafficStopped {
		s.submit(simEntry{refund: &simRefund{caps: s.chance(2)}})
		s.after(s.between(100, 6000), s.operate)
	}
}

// begin starts a request that reserves at least 2 units. A rejection therefore never exhausts the window, which would
// ignore later settlements.
func (s *simLosses) begin(n *simNode, who *lossCaller, units uint32) {
	r := &lossRequest{node: n, ledger: n.ledger, caller: who}
	r.Request = quota.Request{Owner: "d", Stage: quota.AfterAuth, Units: units, Reserve: true, Caller: who.simCaller}
	r.Dollars = s.dollars
	if s.limit.IsCap() {
		r.Stage = quota.AtTarget
		r.Endpoint = s.limit.Endpoint
	}
	s.requests = append(s.requests, r)

	verdict, waiting, _ := n.ledger.ask(&r.Request, 0)
	s.afterOnNode(n, 0, n.step)
	if waiting == nil {
		s.outcomes.leasedDollars += bit(s.dollars && verdict.Admitted)
		s.decided(r, verdict)
		return
	}

	r.waiting = waiting
	s.asking = append(s.asking, r)
	s.afterOnNode(n, 1000*ms, func() { waiting.state.CompareAndSwap(requestWaiting, requestGone) })
}

// collect continues the requests whose verdicts have arrived.
func (s *simLosses) collect() {
	s.asking = slices.DeleteFunc(s.asking, func(r *lossRequest) bool {
		select {
		case response := <-r.waiting.response:
			r.ledger.complete(r.waiting.class, &r.Request, &response.verdict)
			s.decided(r, response.verdict)
			return true
		default:
			return r.isCrashed() || r.waiting.state.Load() == requestGone
		}
	})
}

// decided checks that a limit admits no more than its value and its refunds, and runs an admitted request.
func (s *simLosses) decided(r *lossRequest, v quota.Verdict) {
	if !v.Admitted {
		s.outcomes.rejected++
		return
	}

	who := r.caller
	s.outcomes.admitted++
	who.admitted += uint64(r.Units)
	if who.admitted > s.limit.Max+who.refunded {
		s.check.fail("never over: %d units were admitted under %d, with %d refunded", who.admitted, s.limit.Max, who.refunded)
	}

	duration := s.between(1, 80)
	if !s.faultsStopped && s.chance(100) {
		duration = s.between(1000, 2*quota.SilenceMillis)
	}

	refundedBefore := who.refunded
	s.afterOnNode(r.node, duration, func() {
		r.settled = true
		r.cost = s.rng.Uint64N(uint64(r.Units) + 1)
		who.admitted -= uint64(r.Units) - r.cost
		s.outcomes.settledAfterRefund += bit(who.refunded > refundedBefore)

		v.Reservation.Settle(r.cost)
		r.node.step()
	})
}

// shown returns a caller's counter as an operator sees it.
func (s *simLosses) shown(who *lossCaller) quota.Reading {
	if s.limit.By == quota.ByAll {
		return s.logState.Readings("d", 0)[0].WithAbandonedAsLost()
	}
	return s.logState.Callers("d", 0, who.CallerBy)[0].WithAbandonedAsLost()
}

// apply applies the rest of an entry, after its time and term.
func (s *simLosses) apply(state *quota.State, e simEntry, isLog bool) (results []quota.Result) {
	switch {
	case e.limits != nil:
		state.SetLimits("d", e.limits, "")
	case e.refund != nil && isLog:
		s.checkRefund(e.refund.caps)
	case e.refund != nil:
		state.RefundLosses("d", e.refund.caps)
	}

	for _, sent := range e.batches {
		batch, err := quota.DecodeBatch(sent.batch, s.version)
		if err != nil {
			panic(err)
		}
		results = append(results, state.Apply(batch))
	}

	if isLog {
		s.checkExposure()
	}
	return results
}

// checkExposure checks what a crash could cost right now, and that healthy nodes lose nothing.
func (s *simLosses) checkExposure() {
	for _, who := range s.callers {
		r := s.shown(who)
		for _, h := range r.Holders {
			if s.dollars && h.Units*uint64(len(s.nodes)) > s.limit.Max/100 {
				s.check.fail("costs little: %s has leased %d units of %d", h.Node, h.Units, s.limit.Max)
			}
		}
		if r.Lost > 0 && !s.faults && !s.faultsStopped {
			s.check.fail("listed: %d units are lost, although no node has failed", r.Lost)
		}
	}
}

// checkRefund refunds the losses, and checks that each counter gets exactly what it has listed.
func (s *simLosses) checkRefund(caps bool) {
	var before []quota.Reading
	for _, who := range s.callers {
		before = append(before, s.shown(who))
	}

	var reported, listed uint64
	for _, loss := range s.logState.RefundLosses("d", caps) {
		reported += loss.Units
		s.outcomes.refunds++
	}

	for i, who := range s.callers {
		was, is := before[i], s.shown(who)
		want := was.Lost * bit(caps || !s.limit.IsCap())
		if freed := was.Used + was.Leased - is.Used - is.Leased; freed != want {
			s.check.fail("refund: %d units were freed, want %d", freed, want)
		}
		if want > 0 && is.Pool > 0 && s.rejects(who, is.Pool) {
			s.check.fail("never early: the window still rejects its %d free units after a refund", is.Pool)
		}
		who.refunded += want
		listed += want
	}
	if reported != listed {
		s.check.fail("refund: it reports %d units, but %d were listed", reported, listed)
	}
}

// rejects reports whether the log would reject a request, by asking a copy of the state.
func (s *simLosses) rejects(who *lossCaller, units uint64) bool {
	state, err := quota.DecodeState(s.logState.Append(nil), s.version)
	if err != nil {
		s.check.fail("the snapshot is unreadable: %v", err)
		return false
	}

	rule := state.Rules("d")[0]
	id := quota.ID{Rule: rule.ID}
	if rule.By != quota.ByAll {
		id.Caller = quota.DigestOf(rule.Seed, who.CallerBy(rule.By))
	}

	take := quota.Take{Items: []quota.Item{{ID: id}}, N: 1, Units: uint32(units)}
	return state.Apply(&quota.Batch{Node: "probe", Seq: 1, Takes: []quota.Take{take}}).Decisions[0].Admitted == 0
}

func (s *simLosses) run() {
	s.runUntil(lossStormLength)
	s.faultsStopped = true
	s.runUntil(s.now + (2*quota.SilenceMillis+2000)*ms) // all nodes return, and all requests end
	s.trafficStopped = true
	s.faults = false
	for _, n := range s.nodes {
		n.heartbeat()
	}
	s.returnAll()
	s.moveTime(60)

	for _, who := range s.callers {
		if r := s.shown(who); r.Lost > 0 && s.dollars && s.check.crashes == 0 {
			s.check.fail("listed: %d units are lost, although every node has returned", r.Lost)
		}
	}

	s.submit(simEntry{refund: &simRefund{caps: true}})
	for _, who := range s.callers {
		s.checkCount(who)
	}
	if err := s.checkReplicasEqual(); err != nil {
		s.check.fail("%v", err)
	}
}

// checkCount compares a counter with its requests after the last refund.
func (s *simLosses) checkCount(who *lossCaller) {
	var spent, doubtful uint64
	for _, r := range s.requests {
		switch {
		case r.caller != who || !r.settled:
		case r.isCrashed():
			doubtful += uint64(r.Units)
		default:
			spent += r.cost
		}
	}

	r := s.shown(who)
	if r.Used < spent || r.Used > spent+doubtful {
		s.check.fail("refunded once: %d units are used, but requests cost %d and perhaps %d more", r.Used, spent, doubtful)
	}
	if r.Lost+r.Leased+r.Reserved > 0 {
		s.check.fail("refund: it leaves %d units lost, %d leased and %d reserved", r.Lost, r.Leased, r.Reserved)
	}
}
