package ledger

import (
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// newExhaustedRig returns a rig whose API quota of two requests is exhausted for the given time. The node has a lease
// for "e" but not for "f".
func newExhaustedRig(t *testing.T, seconds uint32) *rig {
	t.Helper()
	g := newRig(t,
		quota.Limit{Max: 2, ResetSeconds: seconds},
		quota.Limit{Endpoint: "e", Max: 1000, ResetSeconds: 3600},
		quota.Limit{Endpoint: "f", Max: 1000, ResetSeconds: 3600},
	)
	list := []*testRequest{g.request("e")}
	g.sendAllBatches()
	list = append(list, g.request(""))
	g.sendAllBatches()
	list = append(list, g.request(""))
	g.sendAllBatches()
	wantOutcomes(t, "two of three", list, admittedByLog, admittedByLog, rejectedByLog)
	g.wantCounter("the domain", 1, 2, 0, quota.Exhausted)
	g.wantCounter("e", 2, 1, 4, quota.Leasing)
	return g
}

// TestReplicaRejects checks that once the log has exhausted a window, the node rejects requests without sending
// a batch, and knows for how long.
func TestReplicaRejects(t *testing.T) {
	g := newExhaustedRig(t, 60)
	g.advance(500 * time.Millisecond)
	for range 10 {
		one := g.request("")
		wantOutcomes(t, "a call", []*testRequest{one}, rejectedLocally)
		if got := one.verdict.RetryAfter; got > 59500*time.Millisecond || got < 59400*time.Millisecond {
			t.Errorf("to be tried again after %v, the window goes on for 59.5s", got)
		}
	}
	g.wantNoBatch("for calls that the replica refuses")
	if got := g.decisionCounts(); got["replica"] != 10 || got["local"] != 0 {
		t.Errorf("the metrics count %v", got)
	}
}

// TestReplicaRejectsWhatOthersExhaust checks that the node also rejects requests when other nodes exhausted the
// window.
func TestReplicaRejectsWhatOthersExhaust(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	one := g.request("")
	g.sendAllBatches()
	g.takeOnOtherNode(96)
	g.sendBatch() // returns the lease
	g.takeOnOtherNode(5)
	g.wantCounter("without this node", 1, 100, 0, quota.Exhausted)
	wantOutcomes(t, "the first and the next", []*testRequest{one, g.request("")}, admittedByLog, rejectedLocally)

	// A node does not know the cluster time until a batch is acknowledged, so it asks the log.
	g = newRig(t, quota.Limit{Max: 1, ResetSeconds: 60})
	g.takeOnOtherNode(2)
	one = g.request("")
	wantOutcomes(t, "a node that knows no time", []*testRequest{one}, stillWaiting)
	g.sendAllBatches()
	wantOutcomes(t, "it is refused in the log, the next one here", []*testRequest{one, g.request("")}, rejectedByLog, rejectedLocally)
}

// TestRejectionChargesTheOthers checks that a request rejected by the replica still counts against the other
// limits. A lease pays if there is one; otherwise the next tick sends a charge.
func TestRejectionChargesTheOthers(t *testing.T) {
	g := newExhaustedRig(t, 60)
	wantOutcomes(t, "calls of e", g.requests(3, "e"), repeatOutcome(3, rejectedLocally)...)
	if got := g.leasedUnits(2); got != 1 {
		t.Errorf("%d units of e are left, want 1", got)
	}
	g.wantNoBatch("for what leases have paid")
	wantOutcomes(t, "more calls", append(g.requests(3, "e"), g.requests(5, "f")...), repeatOutcome(8, rejectedLocally)...)
	f := g.collect()
	want := []quota.Charge{{Counter: counterID(2), N: 2}, {Counter: counterID(3), N: 5}}
	if f == nil || !slices.Equal(f.Charges, want) || len(f.Takes)+len(f.Reports) != 0 {
		t.Fatalf("for what they owe there is %+v, want charges %v", f, want)
	}
	g.respond(f)
	g.wantCounter("f", 3, 5, 0, quota.Leasing)
	g.wantCounter("e, whose four have not been reported", 2, 3, 4, quota.Leasing)

	// Charges wait for the next tick unless they can piggyback on another batch.
	g.requests(2, "f")
	g.wantNoBatch("before the tick")
	g.advance(tick - 1)
	g.wantNoBatch("just before the tick")
	g.advance(1)
	if f := g.sendBatch(); f == nil || !slices.Equal(f.Charges, []quota.Charge{{Counter: counterID(3), N: 2}}) {
		t.Errorf("with the tick there is %+v", f)
	}
	g.requests(2, "f")
	g.mu.Lock()
	g.markLocked(g.counters[counterID(2)], 0)
	g.mu.Unlock()
	if f := g.sendBatch(); f == nil || len(f.Reports) != 1 || !slices.Equal(f.Charges, []quota.Charge{{Counter: counterID(3), N: 2}}) {
		t.Errorf("with a report there is %+v", f)
	}
	g.wantCounter("f", 3, 9, 0, quota.Leasing)
	g.wantNoBatch("with all said")
}

// TestRejectingEndsBeforeTheWindow checks that the node stops rejecting locally before the window can have
// ended, given that cluster time may run 1% faster than its clock.
func TestRejectingEndsBeforeTheWindow(t *testing.T) {
	g := newExhaustedRig(t, 4)
	info := g.state.Rules("d")[0]
	begun, sent := g.clusterTime(), g.now.mono // as of the latest batch
	rejecting := time.Duration(0)
	for ; rejecting < 5*time.Second; rejecting += time.Millisecond {
		if g.request("").outcome != rejectedLocally {
			break
		}
		passed := (g.now.mono - sent) / ms
		if fastest := begun + passed + passed/100; fastest >= info.Ends {
			t.Fatalf("rejected after %d ms, the window may have ended", passed)
		}
		g.advance(time.Millisecond)
	}
	if rejecting < 3900*time.Millisecond {
		t.Errorf("rejected for %v only, of 4s", rejecting)
	}
	// From now on, the node asks the log.
	g.waiting = nil
	one := g.request("")
	wantOutcomes(t, "then", []*testRequest{one}, stillWaiting)
	g.sendAllBatches()
	wantOutcomes(t, "before the end", []*testRequest{one}, rejectedByLog)
	wantOutcomes(t, "refused once more, it knows better", []*testRequest{g.request("")}, rejectedLocally)
	g.advance(time.Duration(info.Ends-g.clusterTime()) * time.Millisecond)
	one = g.request("")
	g.sendAllBatches()
	wantOutcomes(t, "at the end", []*testRequest{one}, admittedByLog)
}

// TestRejectingEndsWithItsStamp checks that the node stops trusting its bound on cluster time after a long
// period without a batch.
func TestRejectingEndsWithItsStamp(t *testing.T) {
	g := newExhaustedRig(t, 3600)
	g.advance(time.Duration(maxStampAge) - 1)
	wantOutcomes(t, "within the age of a stamp", []*testRequest{g.request("")}, rejectedLocally)
	g.advance(1)
	one := g.request("")
	wantOutcomes(t, "past it", []*testRequest{one}, stillWaiting)
	g.sendAllBatches()
	wantOutcomes(t, "asked", []*testRequest{one, g.request("")}, rejectedByLog, rejectedLocally)
}

// TestRejectionIsOfItsWindow checks that a late update about an ended window causes no rejections in the next
// one.
func TestRejectionIsOfItsWindow(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 1})
	g.withholdUpdates = true
	g.takeOnOtherNode(101)
	late := g.state.TakeChanges()
	g.advance(time.Second)
	one := g.request("")
	g.sendAllBatches()
	wantOutcomes(t, "in the next window", []*testRequest{one}, admittedByLog)
	g.PhasesChanged(late)
	wantOutcomes(t, "notified of the previous one", []*testRequest{g.request("")}, admittedLocally)
	if lc := g.counters[counterID(1)]; lc.phase != quota.Leasing {
		t.Errorf("the window that runs is %v", lc.phase)
	}
	g.wantNoBatch("for the window before")
}

// TestRejectedCounterSpendsNothing checks that by the time the cluster writes off a lease and exhausts the
// window, the lease has also expired at its node.
func TestRejectedCounterSpendsNothing(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	g.withholdUpdates = true
	g.request("")
	g.sendAllBatches()
	g.advance(usableLeaseTime + 100*time.Millisecond) // the cluster waits for 1080 ms
	g.takeOnOtherNode(96)
	for range 10 { // these requests wait until the cluster writes off the lease
		g.takeOnOtherNode(1)
	}
	g.wantCounter("without this node", 1, 100, 0, quota.Exhausted)
	g.withholdUpdates = false
	has := g.leasedUnits(1)
	if has != 4 {
		t.Fatalf("%d units are here, want 4", has)
	}
	one := g.request("")
	wantOutcomes(t, "unheard, with an ended lease", []*testRequest{one}, stillWaiting)
	g.sendAllBatches()
	wantOutcomes(t, "then", []*testRequest{one, g.request("")}, rejectedByLog, rejectedLocally)
}

// TestClusterClock checks that the cluster time is unknown before the first stamp and after the stamp expires.
// In between, the estimate is ahead of every possible clock.
func TestClusterClock(t *testing.T) {
	var c clusterClock
	if _, known := c.upperBound(instant{mono: 5}); known {
		t.Error("a time is known before the first stamp")
	}
	sent := int64(3 * time.Second)
	c.set(1_000_000, instant{mono: sent, drift: 77})
	for passed, want := range map[time.Duration]int64{
		0: 1_000_001, time.Millisecond: 1_000_002, 99 * time.Millisecond: 1_000_100,
		100 * time.Millisecond: 1_000_102, 9 * time.Second: 1_009_091,
	} {
		if got, known := c.upperBound(instant{mono: sent + int64(passed)}); got != want || !known {
			t.Errorf("after %v: %d, known %t; want %d", passed, got, known, want)
		}
	}
	if _, known := c.upperBound(instant{mono: sent + maxStampAge}); known {
		t.Error("a stamp is trusted past its age")
	}
}

// TestSystemClock checks that both clocks advance without drifting apart.
func TestSystemClock(t *testing.T) {
	clock := systemClock()
	first := clock()
	for deadline := time.Now().Add(timeout); ; {
		now := clock()
		if drift := now.drift - first.drift; drift > maxDrift || drift < -maxDrift {
			t.Fatalf("the clocks come apart by %v", time.Duration(drift))
		}
		if now.mono > first.mono {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("the clock does not advance")
		}
	}
}

// TestRejectedCost checks that once the log has definitively rejected a cost, the node rejects equal and higher
// costs locally until the window ends or is reset. It still asks the log about lower costs.
func TestRejectedCost(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 10, ResetSeconds: 60})
	take := func(units uint32) (v quota.Verdict, asked bool) {
		t.Helper()
		c := &quota.Request{Owner: "d", Units: units}
		v, w := g.begin(g.class(c), c, 0)
		if w == nil {
			return v, false
		}
		if g.enqueue(w) != nil {
			t.Fatal("nothing may wait")
		}
		g.sendAllBatches()
		a := <-w.response
		if a.err != nil {
			t.Fatal(a.err)
		}
		return a.verdict, true
	}
	want := func(what string, units uint32, admitted, asks bool) {
		t.Helper()
		if v, asked := take(units); v.Admitted != admitted || asked != asks || !admitted && v.RetryAfter <= 0 {
			t.Errorf("%s: a request of %d units: %+v, asked %v; want admitted %v, asked %v", what, units, v, asked, admitted, asks)
		}
	}
	g.takeOnOtherNode(7)
	want("three units are left", 5, false, true)
	want("again", 5, false, false)
	want("more", 9, false, false)
	want("less than was refused", 4, false, true)
	want("as much as that", 4, false, false)
	want("what is left", 3, true, true)
	g.mu.Lock()
	if err := g.state.Reset(quota.Target{Owner: "d", Name: quota.LimitName{ResetSeconds: 60}}); err != nil {
		t.Error(err)
	}
	changed := g.state.TakeChanges()
	g.mu.Unlock()
	g.PhasesChanged(changed)
	want("after a reset", 5, true, true)
	want("five are left", 6, false, true)
	g.advance(61 * time.Second)
	want("in the next window", 6, true, true)
}
