package ledger

import (
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// usedUp returns a rig whose API quota of two requests is exhausted for the given time. The node has a lease
// for "e" but not for "f".
func usedUp(t *testing.T, seconds uint32) *rig {
	t.Helper()
	g := newRig(t,
		quota.Limit{Max: 2, ResetSeconds: seconds},
		quota.Limit{Endpoint: "e", Max: 1000, ResetSeconds: 3600},
		quota.Limit{Endpoint: "f", Max: 1000, ResetSeconds: 3600},
	)
	list := []*caller{g.request("e")}
	g.steps()
	list = append(list, g.request(""))
	g.steps()
	list = append(list, g.request(""))
	g.steps()
	are(t, "two of three", list, logged, logged, rejected)
	g.reads("the domain", 1, 2, 0, quota.Exhausted)
	g.reads("e", 2, 1, 4, quota.Leasing)
	return g
}

// TestReplicaRejects checks that once the log has exhausted a window, the node rejects requests without sending
// a batch, and knows for how long.
func TestReplicaRejects(t *testing.T) {
	g := usedUp(t, 60)
	g.after(500 * time.Millisecond)
	for range 10 {
		one := g.request("")
		are(t, "a call", []*caller{one}, replica)
		if got := one.verdict.RetryAfter; got > 59500*time.Millisecond || got < 59400*time.Millisecond {
			t.Errorf("to be tried again after %v, the window goes on for 59.5s", got)
		}
	}
	g.quiet("for calls that the replica refuses")
	if got := g.ways(); got["replica"] != 10 || got["local"] != 0 {
		t.Errorf("the metrics count %v", got)
	}
}

// TestReplicaRejectsWhatOthersExhaust checks that the node also rejects requests when other nodes exhausted the
// window.
func TestReplicaRejectsWhatOthersExhaust(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	one := g.request("")
	g.steps()
	g.take(96)
	g.step() // returns the lease
	g.take(5)
	g.reads("without this node", 1, 100, 0, quota.Exhausted)
	are(t, "the first and the next", []*caller{one, g.request("")}, logged, replica)

	// A node does not know the cluster time until a batch is acknowledged, so it asks the log.
	g = newRig(t, quota.Limit{Max: 1, ResetSeconds: 60})
	g.take(2)
	one = g.request("")
	are(t, "a node that knows no time", []*caller{one}, waits)
	g.steps()
	are(t, "it is refused in the log, the next one here", []*caller{one, g.request("")}, rejected, replica)
}

// TestRejectionChargesTheOthers checks that a request rejected by the replica still counts against the other
// limits. A lease pays if there is one; otherwise the next tick sends a charge.
func TestRejectionChargesTheOthers(t *testing.T) {
	g := usedUp(t, 60)
	are(t, "calls of e", g.requests(3, "e"), all(3, replica)...)
	if got := g.left(2); got != 1 {
		t.Errorf("%d units of e are left, want 1", got)
	}
	g.quiet("for what leases have paid")
	are(t, "more calls", append(g.requests(3, "e"), g.requests(5, "f")...), all(8, replica)...)
	f := g.collect()
	want := []quota.Charge{{Counter: of(2), N: 2}, {Counter: of(3), N: 5}}
	if f == nil || !slices.Equal(f.Charges, want) || len(f.Takes)+len(f.Reports) != 0 {
		t.Fatalf("for what they owe there is %+v, want charges %v", f, want)
	}
	g.respond(f)
	g.reads("f", 3, 5, 0, quota.Leasing)
	g.reads("e, whose four have not been reported", 2, 3, 4, quota.Leasing)

	// Charges wait for the next tick unless they can piggyback on another batch.
	g.requests(2, "f")
	g.quiet("before the tick")
	g.after(tick - 1)
	g.quiet("just before the tick")
	g.after(1)
	if f := g.step(); f == nil || !slices.Equal(f.Charges, []quota.Charge{{Counter: of(3), N: 2}}) {
		t.Errorf("with the tick there is %+v", f)
	}
	g.requests(2, "f")
	g.mu.Lock()
	g.markLocked(g.counters[of(2)], 0)
	g.mu.Unlock()
	if f := g.step(); f == nil || len(f.Reports) != 1 || !slices.Equal(f.Charges, []quota.Charge{{Counter: of(3), N: 2}}) {
		t.Errorf("with a report there is %+v", f)
	}
	g.reads("f", 3, 9, 0, quota.Leasing)
	g.quiet("with all said")
}

// TestRejectingEndsBeforeTheWindow checks that the node stops rejecting locally before the window can have
// ended, given that cluster time may run 1% faster than its clock.
func TestRejectingEndsBeforeTheWindow(t *testing.T) {
	g := usedUp(t, 4)
	info := g.state.Rules("d")[0]
	begun, sent := g.stamp(), g.now.mono // as of the latest batch
	rejecting := time.Duration(0)
	for ; rejecting < 5*time.Second; rejecting += time.Millisecond {
		if g.request("").outcome != replica {
			break
		}
		passed := (g.now.mono - sent) / ms
		if fastest := begun + passed + passed/100; fastest >= info.Ends {
			t.Fatalf("rejected after %d ms, the window may have ended", passed)
		}
		g.after(time.Millisecond)
	}
	if rejecting < 3900*time.Millisecond {
		t.Errorf("rejected for %v only, of 4s", rejecting)
	}
	// From now on, the node asks the log.
	g.waiting = nil
	one := g.request("")
	are(t, "then", []*caller{one}, waits)
	g.steps()
	are(t, "before the end", []*caller{one}, rejected)
	are(t, "refused once more, it knows better", []*caller{g.request("")}, replica)
	g.after(time.Duration(info.Ends-g.stamp()) * time.Millisecond)
	one = g.request("")
	g.steps()
	are(t, "at the end", []*caller{one}, logged)
}

// TestRejectingEndsWithItsStamp checks that the node stops trusting its bound on cluster time after a long
// period without a batch.
func TestRejectingEndsWithItsStamp(t *testing.T) {
	g := usedUp(t, 3600)
	g.after(time.Duration(maxStampAge) - 1)
	are(t, "within the age of a stamp", []*caller{g.request("")}, replica)
	g.after(1)
	one := g.request("")
	are(t, "past it", []*caller{one}, waits)
	g.steps()
	are(t, "asked", []*caller{one, g.request("")}, rejected, replica)
}

// TestRejectionIsOfItsWindow checks that a late update about an ended window causes no rejections in the next
// one.
func TestRejectionIsOfItsWindow(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 1})
	g.deaf = true
	g.take(101)
	late := g.state.TakeChanges()
	g.after(time.Second)
	one := g.request("")
	g.steps()
	are(t, "in the next window", []*caller{one}, logged)
	g.PhasesChanged(late)
	are(t, "told of the one before", []*caller{g.request("")}, local)
	if lc := g.counters[of(1)]; lc.phase != quota.Leasing {
		t.Errorf("the window that runs is %v", lc.phase)
	}
	g.quiet("for the window before")
}

// TestRejectedCounterSpendsNothing checks that by the time the cluster writes off a lease and exhausts the
// window, the lease has also expired at its node.
func TestRejectedCounterSpendsNothing(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	g.deaf = true
	g.request("")
	g.steps()
	g.after(spends + 100*time.Millisecond) // the cluster waits for 1080 ms
	g.take(96)
	for range 10 { // these requests wait until the cluster writes off the lease
		g.take(1)
	}
	g.reads("without this node", 1, 100, 0, quota.Exhausted)
	g.deaf = false
	has := g.left(1)
	if has != 4 {
		t.Fatalf("%d units are here, want 4", has)
	}
	one := g.request("")
	are(t, "unheard, with an ended lease", []*caller{one}, waits)
	g.steps()
	are(t, "then", []*caller{one, g.request("")}, rejected, replica)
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
			t.Fatal("the clock stands still")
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
		g.steps()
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
	g.take(7)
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
	g.after(61 * time.Second)
	want("in the next window", 6, true, true)
}
