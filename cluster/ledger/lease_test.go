package ledger

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// usableLeaseTime is how long the node may use a lease under rigLeases, counted from before it requests the lease. It is
// 1% shorter than the lease to allow for clock drift.
const usableLeaseTime = 990 * time.Millisecond

// newLeasedRig returns a rig that has just leased four units.
func newLeasedRig(t *testing.T) *rig {
	t.Helper()
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
	g.request("")
	g.sendAllBatches()
	if got := g.leasedUnits(1); got != 4 {
		t.Fatalf("leased %d units, want 4", got)
	}
	return g
}

// TestLeaseEnds checks that the node can use a lease until it expires, and no longer. The lease starts before
// the node sends its batch, however late the response arrives.
func TestLeaseEnds(t *testing.T) {
	for _, responded := range []time.Duration{0, 300 * time.Millisecond, usableLeaseTime - 1, usableLeaseTime, 5 * time.Second} {
		t.Run(responded.String(), func(t *testing.T) {
			g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
			g.request("")
			f := g.collect()
			res := g.decide(f)
			g.advance(responded)
			g.applier.apply(&g.inFlight, res, nil)
			if responded < usableLeaseTime {
				g.advance(usableLeaseTime - responded - 1)
				wantOutcomes(t, "a nanosecond before the end", []*testRequest{g.request("")}, admittedLocally)
				g.advance(1)
			}
			has := g.leasedUnits(1)
			wantOutcomes(t, "from the end on", []*testRequest{g.request("")}, stillWaiting)
			if got := g.leasedUnits(1); got != has {
				t.Errorf("%d units are left of %d: one that was taken too late is put back", got, has)
			}
		})
	}
}

// TestPauseBetweenTakeAndClock checks that a request takes its unit before reading the clocks, so a thread that
// pauses in between sees that the lease has expired.
func TestPauseBetweenTakeAndClock(t *testing.T) {
	g := newLeasedRig(t)
	clocks, taken := g.clock, uint64(0)
	g.clock = func() instant {
		taken = 4 - g.leasedUnits(1)
		g.advance(usableLeaseTime)
		return clocks()
	}
	one := g.request("")
	if one.outcome != stillWaiting || taken != 1 {
		t.Errorf("the request is %s, %d units were taken when the clock was read", one.outcome, taken)
	}
}

// TestLeaseEndsWithItsWindow checks that the node stops using a lease once the window has ended by its clock.
// The next batch reports the spent units.
func TestLeaseEndsWithItsWindow(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 1}) // leases of 100 ms
	g.request("")
	g.sendAllBatches()
	g.advance(960 * time.Millisecond)
	g.request("")
	g.sendAllBatches() // renewed for 100 ms, 40 ms before the window ends
	has := g.leasedUnits(1)
	g.advance(40*time.Millisecond - 1)
	wantOutcomes(t, "just before the end", []*testRequest{g.request("")}, admittedLocally)
	g.advance(1)
	g.collector.lastRenewalTick = g.collector.renewalTime(g.clock()) / renewalTick
	g.checkLeases()
	g.wantNoBatch("when a window has ended,")
	one := g.request("")
	if f := g.sendBatch(); len(f.Reports) != 1 || f.Reports[0].Spent+f.Reports[0].Back != has || f.Reports[0].Renew || f.Reports[0].Want == 0 {
		t.Errorf("of the lease of %d units is said %+v", has, f.Reports)
	}
	g.sendAllBatches()
	wantOutcomes(t, "in the next window", []*testRequest{one}, admittedByLog)
	if le := g.counters[counterID(1)].lease.Load(); le == nil || le.window != g.clusterTime()+1 {
		t.Errorf("the new lease is %+v", le)
	}
	g.wantCounter("the next window", 1, 1, 4, quota.Leasing)
}

// TestWindowOutlastsItsLease covers a new leader whose clock is behind. Cluster time then stalls, so a window
// can still be current after it has ended by this node's clock. The node must not be granted units that it
// already spent, whether its report is in flight or not yet built.
func TestWindowOutlastsItsLease(t *testing.T) {
	for name, underWay := range map[string]bool{"not reported": false, "report under way": true} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 1}) // too large for the leader to lease on behalf of all nodes
			admitted := uint64(0)
			spend := func() {
				g.request("")
				g.sendAllBatches()
				for g.leasedUnits(1) > 1 && g.counters[counterID(1)].lease.Load().alive(g.clock()) {
					wantOutcomes(t, "a call", []*testRequest{g.request("")}, admittedLocally)
					admitted++
				}
				admitted++ // the request that the log decided
			}
			spend()
			var f *quota.Batch
			if underWay {
				f = g.collect()
				wantOutcomes(t, "the last unit", []*testRequest{g.request("")}, admittedLocally)
				admitted++
			}
			g.advance(time.Second)
			g.begun -= 900 // sets back the leader's clock, in ms
			g.checkLeases()
			if f != nil {
				g.respond(f)
			}
			for range 40 {
				c := g.request("")
				g.checkLeases()
				g.sendAllBatches()
				if is := c.poll(); is == admittedLocally || is == admittedByLog {
					admitted++
				}
			}
			if r := g.state.Readings("d", g.clusterTime())[0]; admitted > 100 || r.Used < admitted && r.Used+r.Leased < admitted {
				t.Errorf("%d requests admitted of 100; the log has %+v", admitted, r)
			}
		})
	}
}

// TestClocksThatComeApart checks that after a suspend or a wall clock jump, the node spends nothing until its
// lease is renewed.
func TestClocksThatComeApart(t *testing.T) {
	for apart, want := range map[int64]outcome{
		0: admittedLocally, maxDrift - 1: admittedLocally, 1 - maxDrift: admittedLocally,
		maxDrift: stillWaiting, -maxDrift: stillWaiting, int64(time.Hour): stillWaiting,
	} {
		g := newLeasedRig(t)
		g.now.drift += apart
		wantOutcomes(t, fmt.Sprintf("apart by %v", time.Duration(apart)), []*testRequest{g.request("")}, want)
		g.sendAllBatches()
		wantOutcomes(t, "renewed", []*testRequest{g.request("")}, admittedLocally)
	}
	// After an interruption between the readings of the two clocks, the node reads them
	// again.
	g := newLeasedRig(t)
	g.queuedReadings = []instant{{g.now.mono, g.now.drift + int64(time.Second)}}
	wantOutcomes(t, "one odd reading", []*testRequest{g.request("")}, admittedLocally)
}

// TestRenewedAtHalfTime checks that a used lease is renewed halfway through its duration, and no earlier. The
// new lease starts when the node requests it.
func TestRenewedAtHalfTime(t *testing.T) {
	g := newLeasedRig(t)
	wantOutcomes(t, "a call", []*testRequest{g.request("")}, admittedLocally)
	g.advance(usableLeaseTime - 500*time.Millisecond - 1)
	g.checkLeases()
	g.wantNoBatch("before half its time is over")
	g.advance(1)
	g.checkLeases()
	g.wantNoBatch("at half its time, before the renewal tick")
	if wait := time.Duration(g.collector.deferredUntil - g.now.mono); wait > 200*time.Millisecond {
		t.Errorf("the renewal tick is %v away: want a fifth of the lease's time at most", wait)
	}
	g.toRenewalTick()
	g.checkLeases()
	g.checkLeases() // must not ask twice
	f := g.collect()
	if f == nil || len(f.Reports) != 1 || len(f.Takes) != 0 {
		t.Fatalf("at the renewal tick there is %+v", f)
	}
	if r := f.Reports[0]; r.Spent != 1 || r.Back != 0 || !r.Renew || r.Window != g.counters[counterID(1)].lease.Load().window {
		t.Errorf("it is reported as %+v", r)
	}
	res := g.decide(f)
	g.advance(300 * time.Millisecond)
	wantOutcomes(t, "until then the old one is good", []*testRequest{g.request("")}, admittedLocally)
	g.applier.apply(&g.inFlight, res, nil)
	g.advance(usableLeaseTime - 300*time.Millisecond - 1)
	wantOutcomes(t, "to the end of the new one", []*testRequest{g.request("")}, admittedLocally)
	g.advance(1)
	wantOutcomes(t, "from its end", []*testRequest{g.request("")}, stillWaiting)
	// The request's own batch renews the lease.
	g.sendAllBatches()
	wantOutcomes(t, "renewed by that", []*testRequest{g.request("")}, admittedLocally)
}

// TestEarlierRenewalTickCounts checks that if a report is waiting for a renewal tick and an earlier tick
// becomes necessary, the earlier one wins.
func TestEarlierRenewalTickCounts(t *testing.T) {
	g := newLeasedRig(t)
	g.request("")
	for _, wait := range []time.Duration{200, 100, 150} {
		g.reportLater(g.counters[counterID(1)], g.clock(), int64(wait*time.Millisecond))
	}
	g.advance(100*time.Millisecond - 1)
	g.wantNoBatch("before the first renewal tick")
	g.advance(1)
	if f := g.collect(); f == nil || len(f.Reports) != 1 {
		t.Errorf("at the first renewal tick there is %+v", f)
	}
}

// TestUnusedLeaseGoesBack checks that an unused lease is returned only shortly before it expires, because
// requests may still arrive.
func TestUnusedLeaseGoesBack(t *testing.T) {
	g := newLeasedRig(t)
	g.advance(usableLeaseTime - 200*time.Millisecond)
	g.checkLeases()
	g.wantNoBatch("a while before its end")
	g.advance(100 * time.Millisecond)
	g.checkLeases()
	f := g.collect()
	if f == nil || len(f.Reports) != 1 || f.Reports[0] != (quota.Report{Counter: counterID(1), Window: f.Reports[0].Window, Back: 4}) {
		t.Fatalf("unused, there is %+v", f)
	}
	wantOutcomes(t, "its units are gone before the word is out", []*testRequest{g.request("")}, stillWaiting)
	g.respond(f)
	g.wantCounter("then", 1, 1, 0, quota.Leasing)
	g.sendAllBatches()
	g.wantCounter("the call that came meanwhile", 1, 2, 4, quota.Leasing)

	// A lease that was used only once is also returned.
	g = newLeasedRig(t)
	g.request("")
	for range 4 {
		g.advance(usableLeaseTime - 500*time.Millisecond)
		g.checkLeases()
		g.sendAllBatches()
	}
	g.wantCounter("in the end", 1, 2, 0, quota.Leasing)
	if g.counters[counterID(1)].lease.Load() != nil {
		t.Error("the lease is kept")
	}
	g.checkLeases()
	g.wantNoBatch("with nothing held")
}

// TestCallersLeaseIsRenewedOnce checks that a caller's unused lease is renewed once before it is returned,
// because a caller's requests arrive at random.
func TestCallersLeaseIsRenewedOnce(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1_000_000, ResetSeconds: 3600, By: quota.ByHeader("x"), MaxCallers: 10})
	g.params = quota.Params{LeaseMillis: quota.DefaultLeaseMillis, LongLeaseMillis: quota.DefaultLongLeaseMillis, MinLease: 4}
	g.collector.leases = g.params
	rest := func(ticks int) {
		for range ticks {
			g.sendAllBatches()
			g.advance(tick)
			g.checkLeases()
		}
	}
	g.requestAs("kim")
	rest(10)
	g.requestAs("kim")
	rest(220) // leases last two seconds
	wantOutcomes(t, "after its first lease", []*testRequest{g.requestAs("kim")}, admittedLocally)
	rest(400)
	wantOutcomes(t, "after two that were not used", []*testRequest{g.requestAs("kim")}, stillWaiting)
	g.sendAllBatches()
	r := g.state.Callers("d", 0, func(quota.By) []byte { return []byte("kim") })[0]
	if r.Used != 4 || r.Leased != 0 {
		t.Errorf("in the end: %+v", r)
	}
}

// TestLeaseFollowsTheUse checks that under steady load, the lease grows until no request waits and batches are
// rare. When the load stops, all units are returned.
func TestLeaseFollowsTheUse(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1 << 30, ResetSeconds: 3600})
	const perMilli, millis = 5, 6000
	waited, late, batches := 0, 0, 0
	var due int64
	var res quota.Result
	for i := range millis {
		for range perMilli {
			if g.request("").outcome != admittedLocally {
				waited++
				if i > millis/2 {
					late++
				}
			}
		}
		g.advance(time.Millisecond)
		if i%10 == 0 {
			g.checkLeases()
		}
		switch { // a batch takes 3 ms
		case due > 0 && g.now.mono >= due:
			g.applier.apply(&g.inFlight, res, nil)
			due = 0
		case due == 0:
			if f := g.collect(); f != nil {
				batches++
				res, due = g.decide(f), g.now.mono+3*ms
			}
		}
	}
	if late > 0 || waited > 10*3*perMilli {
		t.Errorf("%d requests waited, %d of them late", waited, late)
	}
	if batches > 40 {
		t.Errorf("%d batches for %d ms of steady requests", batches, millis)
	}
	if le := g.counters[counterID(1)].lease.Load(); le.outstanding > 4*perMilli*1000 {
		t.Errorf("%d units are held at %d a second", le.outstanding, perMilli*1000)
	}
	g.sendAllBatches()
	for range 4 {
		g.advance(500 * time.Millisecond)
		g.checkLeases()
		g.sendAllBatches()
	}
	g.wantCounter("calls have ceased", 1, perMilli*millis, 0, quota.Leasing)
}

// TestDraining checks that when the window drains, the node closes its lease before reporting it. From then on
// the log decides every request, down to the last unit.
func TestDraining(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	g.request("")
	g.sendAllBatches()
	wantOutcomes(t, "of the lease", []*testRequest{g.request("")}, admittedLocally)
	loaded := g.counters[counterID(1)].lease.Load() // the lease as seen by a request that then paused
	g.takeOnOtherNode(96)
	g.wantCounter("the pool is empty", 1, 96, 4, quota.Draining)

	f := g.collect()
	if f == nil || len(f.Reports) != 1 || len(f.Takes) != 0 {
		t.Fatalf("told that it drains, the node sends %+v", f)
	}
	if r := f.Reports[0]; r.Spent != 1 || r.Back != 3 || r.Want != 0 || r.Renew {
		t.Errorf("it reports %+v", r)
	}
	if loaded.take(0, 1) || g.leasedUnits(1) != 0 {
		t.Error("with the word under way, a unit can still be spent")
	}
	one := g.request("")
	wantOutcomes(t, "a call", []*testRequest{one}, stillWaiting)
	g.respond(f)
	g.wantCounter("all is back", 1, 97, 0, quota.Strict)

	four := append(g.requests(3, ""), one)
	f = g.sendBatch()
	if len(f.Reports) != 0 {
		t.Errorf("in a strict window the node asks for %+v", f.Reports)
	}
	wantOutcomes(t, "strictly", four, admittedByLog, admittedByLog, rejectedByLog, admittedByLog) // one has waited longest, so it comes first
	g.wantCounter("at the end", 1, 100, 0, quota.Exhausted)
	wantOutcomes(t, "afterwards", []*testRequest{g.request("")}, rejectedLocally)
	g.wantNoBatch("afterwards")
}

// TestDrainingOvertakesTheGrant covers a node that learns of a drain before it receives the response granting a
// lease. It must return the lease immediately instead of at its next check.
func TestDrainingOvertakesTheGrant(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	one := g.request("")
	f := g.collect()
	res := g.decide(f)
	g.takeOnOtherNode(96)
	g.wantCounter("the pool is empty", 1, 96, 4, quota.Draining)
	g.applier.apply(&g.inFlight, res, nil)
	wantOutcomes(t, "the call", []*testRequest{one}, admittedByLog)
	if f := g.sendBatch(); f == nil || len(f.Reports) != 1 || f.Reports[0].Back != 4 {
		t.Errorf("then there is %+v, want all four given back", f)
	}
	g.wantCounter("then", 1, 96, 0, quota.Strict)

	// The same applies to a response that renews a lease.
	g = newLeasedRig(t)
	g.deploy(quota.Limit{Max: 100, ResetSeconds: 60})
	g.advance(usableLeaseTime - 500*time.Millisecond)
	g.request("")
	g.checkLeases()
	g.toRenewalTick()
	res = g.decide(g.collect())
	g.takeOnOtherNode(99)
	g.applier.apply(&g.inFlight, res, nil)
	if f := g.sendBatch(); f == nil || len(f.Reports) != 1 || f.Reports[0].Back == 0 || g.leasedUnits(1) != 0 {
		t.Errorf("then there is %+v, and %d units are here", f, g.leasedUnits(1))
	}
}

// TestMissedDrain checks that a node with a lagging replica learns of the drain from the response to its next
// batch, and returns its units. That batch is sent at the first renewal tick after half the lease's duration.
func TestMissedDrain(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	g.withholdUpdates = true
	g.request("")
	g.sendAllBatches()
	g.request("")
	g.takeOnOtherNode(98)
	g.wantCounter("the pool is empty", 1, 96, 4, quota.Draining)
	g.wantNoBatch("unheard")
	wantOutcomes(t, "what it holds is good", []*testRequest{g.request("")}, admittedLocally)
	g.advance(usableLeaseTime - 500*time.Millisecond)
	g.checkLeases()
	g.toRenewalTick()
	g.sendAllBatches()
	g.wantCounter("then", 1, 98, 0, quota.Strict)
	if g.leasedUnits(1) != 0 {
		t.Errorf("%d units are here still", g.leasedUnits(1))
	}
}

// TestExpiredHere checks that a lease expires while there is no leader. Once there is one again, the node
// reports its spent units and can use the rest.
func TestExpiredHere(t *testing.T) {
	g := newLeasedRig(t)
	wantOutcomes(t, "a call", []*testRequest{g.request("")}, admittedLocally)
	g.advance(5 * time.Second)
	late := g.requests(2, "")
	wantOutcomes(t, "past the end", late, stillWaiting, stillWaiting)
	g.checkLeases()
	f := g.collect()
	if len(f.Reports) != 1 || f.Reports[0].Spent != 1 || !f.Reports[0].Renew {
		t.Errorf("it is reported as %+v", f.Reports)
	}
	g.respond(f)
	wantOutcomes(t, "then", append(late, g.request("")), admittedByLog, admittedByLog, admittedLocally)
	g.wantCounter("one was admitted here, two logged", 1, 4, g.counters[counterID(1)].lease.Load().outstanding, quota.Leasing)
}

// TestNewWindowNewLease checks that a new window gets a new lease rather than an extension of the old one.
func TestNewWindowNewLease(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 1})
	g.request("")
	g.sendAllBatches()
	old := g.counters[counterID(1)].lease.Load()
	g.advance(time.Second)
	one := g.request("") // no tick has checked the leases meanwhile
	g.sendAllBatches()
	wantOutcomes(t, "a call", []*testRequest{one}, admittedByLog)
	g.sendAllBatches()
	two := g.request("")
	g.sendAllBatches()
	now := g.counters[counterID(1)].lease.Load()
	if now == nil || now == old || now.window == old.window || uint64(g.leasedUnits(1)) > now.outstanding {
		t.Errorf("the lease is %+v, was %+v", now, old)
	}
	if got := two.poll(); got != admittedLocally && got != admittedByLog {
		t.Errorf("the second request is %s", got)
	}
	if r := g.state.Readings("d", 0)[0]; r.Used+r.Leased > 20 {
		t.Errorf("in the new window: %+v", r)
	}
}

// TestWhoIsWorthALease checks that a caller gets a lease if its next request arrives within the lease's
// duration. A less frequent caller's requests all go through the log. A lease that was short because its window
// had just started does not affect the next decision.
func TestWhoIsWorthALease(t *testing.T) {
	byCaller := quota.Limit{Max: 1_000_000, ResetSeconds: 3600, By: quota.ByHeader("x"), MaxCallers: 10}
	for _, c := range []struct {
		name   string
		longMs uint32
		burst  int // number of simultaneous requests before the single ones
		pause  time.Duration
		want   []outcome
		leases int // number of leases that the node asks for
	}{
		{"once a second", 2000, 0, time.Second, []outcome{admittedByLog, admittedByLog, admittedLocally, admittedLocally, admittedLocally, admittedLocally}, 1},
		{"every three seconds", 2000, 0, 3 * time.Second, repeatOutcome(6, admittedByLog), 0},
		{"once a second, leases of half a second", 500, 0, time.Second, repeatOutcome(6, admittedByLog), 0},
		{"at once, then once a second", 2000, 3, time.Second, []outcome{admittedByLog, admittedByLog, admittedByLog, admittedByLog, admittedByLog, admittedLocally, admittedLocally}, 2},
	} {
		g := newRig(t, byCaller)
		g.params = quota.Params{LeaseMillis: quota.DefaultLeaseMillis, LongLeaseMillis: c.longMs, MinLease: 4}
		g.collector.leases = g.params
		asked := 0
		var requests []*testRequest
		for range c.burst {
			requests = append(requests, g.requestAs("kim"))
		}
		for len(requests) < len(c.want) {
			requests = append(requests, g.requestAs("kim"))
			for range int64(c.pause) / int64(tick) { // as the ledger's loop does
				for f := g.sendBatch(); f != nil; f = g.sendBatch() {
					for _, r := range f.Reports {
						if r.Want > 0 && !r.Renew {
							asked++
						}
					}
				}
				g.advance(tick)
				g.checkLeases()
			}
		}
		wantOutcomes(t, c.name, requests, c.want...)
		if asked != c.leases {
			t.Errorf("%s: %d leases were asked for, want %d", c.name, asked, c.leases)
		}
	}
}

// TestRandomRequestsStayHere sends random requests from a hundred callers. Nearly all must be served from
// leases, at little more than one batch per renewal tick.
func TestRandomRequestsStayHere(t *testing.T) {
	for _, rate := range []float64{3, 9} { // requests per second per caller
		testRandomRequestsStayHere(t, rate)
	}
}

func testRandomRequestsStayHere(t *testing.T, rate float64) {
	g := newRig(t, quota.Limit{Max: 1_000_000, ResetSeconds: 3600, By: quota.ByHeader("x"), MaxCallers: 1000})
	g.params = quota.Params{LeaseMillis: quota.DefaultLeaseMillis, LongLeaseMillis: quota.DefaultLongLeaseMillis, MinLease: 4}
	g.collector.leases = g.params
	rng := rand.New(rand.NewPCG(1, 2))
	const callers, seconds, warm = 100, 40, 5
	const pause = 5 * time.Millisecond // a batch takes one to eight of these
	var under *quota.Batch
	made, waited, batches, responded := 0, 0, 0, 0
	for step := range seconds * int(time.Second/pause) {
		counts := step >= warm*int(time.Second/pause)
		for who := range callers {
			if rng.Float64() >= rate*pause.Seconds() {
				continue
			}
			if c := g.requestAs(fmt.Sprint(who)); counts {
				made++
				if c.outcome == stillWaiting {
					waited++
				}
			}
		}
		if under != nil && step >= responded {
			g.respond(under)
			under = nil
		}
		g.checkLeases()
		if under == nil {
			under, responded = g.collect(), step+1+rng.IntN(8)
			if under != nil && counts {
				batches++
			}
		}
		g.advance(pause)
	}
	if waited > made/1000 {
		t.Errorf("%v requests per second: %d of %d found no units", rate, waited, made)
	}
	if most := (seconds - warm) * int(int64(time.Second)/renewalTick) / 4 * 15 / 14; batches > most { // every fourth renewal tick
		t.Errorf("%v requests per second: %d batches in %d s, want at most %d", rate, batches, seconds-warm, most)
	}
}

// TestStripesAddUp extends and closes a lease while all cores take units from it, and checks that no unit is
// lost or spent twice.
func TestStripesAddUp(t *testing.T) {
	for range 400 {
		le := newLease(counterID(1), 1, 3)
		at := instant{}
		le.extend(quota.Grant{Units: 500, LeaseMillis: 1000, EndsIn: 1000}, at)
		var taken atomic.Int64
		var left uint64
		var wg sync.WaitGroup
		for core := range 4 {
			wg.Go(func() {
				for range 200 {
					if le.take(core, 1) {
						taken.Add(1)
					}
				}
			})
		}
		wg.Go(func() { // one after the other, as under the ledger's lock
			le.extend(quota.Grant{Units: 600, LeaseMillis: 1000, EndsIn: 1000}, at)
			left = le.close()
		})
		wg.Wait()
		if taken.Load()+int64(left) != 600 {
			t.Fatalf("%d of 600 units were taken, and %d left", taken.Load(), left)
		}
		for core := range 4 {
			if le.take(core, 1) {
				t.Fatal("a closed lease is spent")
			}
		}
		if le.left() != 0 || le.close() != 0 {
			t.Fatal("a closed lease has units")
		}
	}
}

// TestDeploymentRaisesExhausted checks that a node that is rejecting locally asks the log again after a
// deployment raises the limit.
func TestDeploymentRaisesExhausted(t *testing.T) {
	for _, by := range []quota.By{quota.ByAll, quota.ByIP} {
		limit := quota.Limit{Max: 3, ResetSeconds: 3600, By: by, MaxCallers: 10}
		g := newRig(t, limit)
		one := func() *testRequest { return g.requestAs("kim") }
		for range 4 {
			one()
		}
		g.sendAllBatches()
		wantOutcomes(t, "exhausted", []*testRequest{one()}, rejectedLocally)
		limit.Max = 5
		g.deploy(limit)
		list := []*testRequest{one(), one(), one()}
		g.sendAllBatches()
		wantOutcomes(t, "raised", list, admittedByLog, admittedByLog, rejectedByLog)
		wantOutcomes(t, "exhausted again", []*testRequest{one()}, rejectedLocally)
	}
}
