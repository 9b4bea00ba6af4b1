package ledger

import (
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// The tests below leave a node with the last unit of the API's window. A request pays with this unit and waits
// for a strict limit. A report counts the unit as spent, and the log then definitively rejects another node's
// request. When the first request gives up, its unit must not admit a later one.

func newLastUnitRig(t *testing.T) *rig {
	t.Helper()
	g := newRig(t, quota.Limit{Max: 200, ResetSeconds: 3600}, quota.Limit{Endpoint: "e", Max: 3, ResetSeconds: 3600})
	g.request("")
	g.sendAllBatches()
	g.takeOnOtherNode(uint32(199 - g.leasedUnits(1))) // the pool is empty
	for g.leasedUnits(1) > 1 {
		wantOutcomes(t, "from the lease", []*testRequest{g.request("")}, admittedLocally)
	}
	return g
}

// exhaust makes the log definitively reject another node's request, without this node's knowledge.
func (g *rig) exhaust() {
	g.t.Helper()
	g.withholdUpdates = true
	if d := g.takeOnOtherNode(1); d.Decided != 1 || d.Admitted != 0 {
		g.t.Fatalf("another node's request is decided as %+v, want a rejection", d)
	}
}

// report adds a report on a counter to the next batch.
func (g *rig) report(id uint64) {
	g.Ledger.mu.Lock()
	defer g.Ledger.mu.Unlock()
	g.markLocked(g.counters[counterID(id)], 0)
}

func TestReportedUnitOfRequestThatGivesUp(t *testing.T) {
	g := newLastUnitRig(t)
	waiting := g.request("e")
	f := g.collect()
	waiting.abandon()
	g.withholdUpdates = true
	result := g.decide(f)
	g.exhaust()
	g.applier.apply(&g.inFlight, result, nil)
	wantOutcomes(t, "after the refusal", []*testRequest{g.request("")}, stillWaiting)
}

// A reservation that no report contains yet leaves the lease with fewer units than the cluster
// counts. This must not make room for a unit that was reported.
func TestReportedUnitBesideReservation(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 200, ResetSeconds: 3600}, quota.Limit{Endpoint: "e", Max: 3, ResetSeconds: 3600})
	g.request("")
	g.sendAllBatches()
	waiting := g.request("e")
	g.report(1)
	g.collect()
	wantOutcomes(t, "reserved from the lease", []*testRequest{g.startRequest(&quota.Request{Reserve: true, Units: 1})}, admittedLocally)
	before := g.leasedUnits(1)
	g.Ledger.mu.Lock()
	g.refund(waiting.request)
	g.Ledger.mu.Unlock()
	if left := g.leasedUnits(1); left != before {
		t.Errorf("the lease has %d units, before %d: the reported unit came back", left, before)
	}
}

func TestReportedUnitOfExpiredLease(t *testing.T) {
	g := newLastUnitRig(t)
	le := g.counters[counterID(1)].lease.Load()
	if !le.take(0, 1) { // a request takes the unit and is interrupted before it reads the clock
		t.Fatal("the lease has no unit")
	}
	g.report(1)
	g.sendBatch()
	g.exhaust()
	g.Ledger.mu.Lock()
	g.unspend(le, 1)
	g.Ledger.mu.Unlock()
	wantOutcomes(t, "after the refusal", []*testRequest{g.request("")}, stillWaiting)
}

// A small reservation that was reported can settle against a large one that was not. The large one must then not ask the
// log for units that it has never heard of, or they would stay reserved until the window ends.
func TestReservationsSettleAcrossAReport(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100_000, ResetSeconds: 3600})
	g.request("")
	g.sendAllBatches()
	small := g.startRequest(&quota.Request{Reserve: true, Units: 1})
	g.report(1)
	g.sendAllBatches()
	large := g.startRequest(&quota.Request{Reserve: true, Units: 8})
	wantOutcomes(t, "reserved from the lease", []*testRequest{small, large}, admittedLocally, admittedLocally)
	small.verdict.Reservation.Settle(0)
	large.verdict.Reservation.Settle(0)
	g.report(1)
	g.sendAllBatches()
	if r := g.usage(); r.Used != 1 || r.Reserved != 0 {
		t.Errorf("%d units are used and %d reserved, want 1 and 0", r.Used, r.Reserved)
	}
}
