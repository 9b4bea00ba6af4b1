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

// spends is how long the node may use a lease under rigLeases, counted from before it requests the lease. It is
// 1% shorter than the lease to allow for clock drift.
const spends = 990 * time.Millisecond

// leased returns a rig that has just leased four units.
func leased(t *testing.T) *rig {
	t.Helper()
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
	g.request("")
	g.steps()
	if got := g.left(1); got != 4 {
		t.Fatalf("leased %d units, want 4", got)
	}
	return g
}

// TestLeaseEnds checks that the node can use a lease until it expires, and no longer. The lease starts before
// the node sends its batch, however late the response arrives.
func TestLeaseEnds(t *testing.T) {
	for _, responded := range []time.Duration{0, 300 * time.Millisecond, spends - 1, spends, 5 * time.Second} {
		t.Run(responded.String(), func(t *testing.T) {
			g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
			g.request("")
			f := g.collect()
			res := g.decide(f)
			g.after(responded)
			g.applier.apply(&g.inFlight, res, nil)
			if responded < spends {
				g.after(spends - responded - 1)
				are(t, "a nanosecond before the end", []*caller{g.request("")}, local)
				g.after(1)
			}
			has := g.left(1)
			are(t, "from the end on", []*caller{g.request("")}, waits)
			if got := g.left(1); got != has {
				t.Errorf("%d units are left of %d: one that was taken too late is put back", got, has)
			}
		})
	}
}

// TestPauseBetweenTakeAndClock checks that a request takes its unit before reading the clocks, so a thread that
// pauses in between sees that the lease has expired.
func TestPauseBetweenTakeAndClock(t *testing.T) {
	g := leased(t)
	clocks, taken := g.clock, uint64(0)
	g.clock = func() instant {
		taken = 4 - g.left(1)
		g.after(spends)
		return clocks()
	}
	one := g.request("")
	if one.outcome != waits || taken != 1 {
		t.Errorf("the request is %s, %d units were taken when the clock was read", one.outcome, taken)
	}
}

// TestLeaseEndsWithItsWindow checks that the node stops using a lease once the window has ended by its clock.
// The next batch reports the spent units.
func TestLeaseEndsWithItsWindow(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 1}) // leases of 100 ms
	g.request("")
	g.steps()
	g.after(960 * time.Millisecond)
	g.request("")
	g.steps() // renewed for 100 ms, 40 ms before the window ends
	has := g.left(1)
	g.after(40*time.Millisecond - 1)
	are(t, "just before the end", []*caller{g.request("")}, local)
	g.after(1)
	g.collector.lastRenewalTick = g.collector.renewalTime(g.clock()) / renewalTick
	g.checkLeases()
	g.quiet("when a window has ended,")
	one := g.request("")
	if f := g.step(); len(f.Reports) != 1 || f.Reports[0].Spent+f.Reports[0].Back != has || f.Reports[0].Renew || f.Reports[0].Want == 0 {
		t.Errorf("of the lease of %d units is said %+v", has, f.Reports)
	}
	g.steps()
	are(t, "in the next window", []*caller{one}, logged)
	if le := g.counters[of(1)].lease.Load(); le == nil || le.window != g.stamp()+1 {
		t.Errorf("the new lease is %+v", le)
	}
	g.reads("the next window", 1, 1, 4, quota.Leasing)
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
				g.steps()
				for g.left(1) > 1 && g.counters[of(1)].lease.Load().alive(g.clock()) {
					are(t, "a call", []*caller{g.request("")}, local)
					admitted++
				}
				admitted++ // the request that the log decided
			}
			spend()
			var f *quota.Batch
			if underWay {
				f = g.collect()
				are(t, "the last unit", []*caller{g.request("")}, local)
				admitted++
			}
			g.after(time.Second)
			g.begun -= 900 // sets back the leader's clock, in ms
			g.checkLeases()
			if f != nil {
				g.respond(f)
			}
			for range 40 {
				c := g.request("")
				g.checkLeases()
				g.steps()
				if is := c.is(); is == local || is == logged {
					admitted++
				}
			}
			if r := g.state.Readings("d", g.stamp())[0]; admitted > 100 || r.Used < admitted && r.Used+r.Leased < admitted {
				t.Errorf("%d requests admitted of 100; the log has %+v", admitted, r)
			}
		})
	}
}

// TestClocksThatComeApart checks that after a suspend or a wall clock jump, the node spends nothing until its
// lease is renewed.
func TestClocksThatComeApart(t *testing.T) {
	for apart, want := range map[int64]outcome{
		0: local, maxDrift - 1: local, 1 - maxDrift: local,
		maxDrift: waits, -maxDrift: waits, int64(time.Hour): waits,
	} {
		g := leased(t)
		g.now.drift += apart
		are(t, fmt.Sprintf("apart by %v", time.Duration(apart)), []*caller{g.request("")}, want)
		g.steps()
		are(t, "renewed", []*caller{g.request("")}, local)
	}
	// After an interruption between the readings of the two clocks, the node reads them
	// again.
	g := leased(t)
	g.odd = []instant{{g.now.mono, g.now.drift + int64(time.Second)}}
	are(t, "one odd reading", []*caller{g.request("")}, local)
}

// TestRenewedAtHalfTime checks that a used lease is renewed halfway through its duration, and no earlier. The
// new lease starts when the node requests it.
func TestRenewedAtHalfTime(t *testing.T) {
	g := leased(t)
	are(t, "a call", []*caller{g.request("")}, local)
	g.after(spends - 500*time.Millisecond - 1)
	g.checkLeases()
	g.quiet("before half its time is over")
	g.after(1)
	g.checkLeases()
	g.quiet("at half its time, before the renewal tick")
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
	if r := f.Reports[0]; r.Spent != 1 || r.Back != 0 || !r.Renew || r.Window != g.counters[of(1)].lease.Load().window {
		t.Errorf("it is reported as %+v", r)
	}
	res := g.decide(f)
	g.after(300 * time.Millisecond)
	are(t, "until then the old one is good", []*caller{g.request("")}, local)
	g.applier.apply(&g.inFlight, res, nil)
	g.after(spends - 300*time.Millisecond - 1)
	are(t, "to the end of the new one", []*caller{g.request("")}, local)
	g.after(1)
	are(t, "from its end", []*caller{g.request("")}, waits)
	// The request's own batch renews the lease.
	g.steps()
	are(t, "renewed by that", []*caller{g.request("")}, local)
}

// TestEarlierRenewalTickCounts checks that if a report is waiting for a renewal tick and an earlier tick
// becomes necessary, the earlier one wins.
func TestEarlierRenewalTickCounts(t *testing.T) {
	g := leased(t)
	g.request("")
	for _, wait := range []time.Duration{200, 100, 150} {
		g.reportLater(g.counters[of(1)], g.clock(), int64(wait*time.Millisecond))
	}
	g.after(100*time.Millisecond - 1)
	g.quiet("before the first renewal tick")
	g.after(1)
	if f := g.collect(); f == nil || len(f.Reports) != 1 {
		t.Errorf("at the first renewal tick there is %+v", f)
	}
}

// TestUnusedLeaseGoesBack checks that an unused lease is returned only shortly before it expires, because
// requests may still arrive.
func TestUnusedLeaseGoesBack(t *testing.T) {
	g := leased(t)
	g.after(spends - 200*time.Millisecond)
	g.checkLeases()
	g.quiet("a while before its end")
	g.after(100 * time.Millisecond)
	g.checkLeases()
	f := g.collect()
	if f == nil || len(f.Reports) != 1 || f.Reports[0] != (quota.Report{Counter: of(1), Window: f.Reports[0].Window, Back: 4}) {
		t.Fatalf("unused, there is %+v", f)
	}
	are(t, "its units are gone before the word is out", []*caller{g.request("")}, waits)
	g.respond(f)
	g.reads("then", 1, 1, 0, quota.Leasing)
	g.steps()
	g.reads("the call that came meanwhile", 1, 2, 4, quota.Leasing)

	// A lease that was used only once is also returned.
	g = leased(t)
	g.request("")
	for range 4 {
		g.after(spends - 500*time.Millisecond)
		g.checkLeases()
		g.steps()
	}
	g.reads("in the end", 1, 2, 0, quota.Leasing)
	if g.counters[of(1)].lease.Load() != nil {
		t.Error("the lease is kept")
	}
	g.checkLeases()
	g.quiet("with nothing held")
}

// TestCallersLeaseIsRenewedOnce checks that a caller's unused lease is renewed once before it is returned,
// because a caller's requests arrive at random.
func TestCallersLeaseIsRenewedOnce(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1_000_000, ResetSeconds: 3600, By: quota.ByHeader("x"), MaxCallers: 10})
	g.params = quota.Params{LeaseMillis: quota.DefaultLeaseMillis, LongLeaseMillis: quota.DefaultLongLeaseMillis, MinLease: 4}
	g.collector.leases = g.params
	rest := func(ticks int) {
		for range ticks {
			g.steps()
			g.after(tick)
			g.checkLeases()
		}
	}
	g.requestAs("kim")
	rest(10)
	g.requestAs("kim")
	rest(220) // leases last two seconds
	are(t, "after its first lease", []*caller{g.requestAs("kim")}, local)
	rest(400)
	are(t, "after two that were not used", []*caller{g.requestAs("kim")}, waits)
	g.steps()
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
			if g.request("").outcome != local {
				waited++
				if i > millis/2 {
					late++
				}
			}
		}
		g.after(time.Millisecond)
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
	if le := g.counters[of(1)].lease.Load(); le.outstanding > 4*perMilli*1000 {
		t.Errorf("%d units are held at %d a second", le.outstanding, perMilli*1000)
	}
	g.steps()
	for range 4 {
		g.after(500 * time.Millisecond)
		g.checkLeases()
		g.steps()
	}
	g.reads("calls have ceased", 1, perMilli*millis, 0, quota.Leasing)
}

// TestDraining checks that when the window drains, the node closes its lease before reporting it. From then on
// the log decides every request, down to the last unit.
func TestDraining(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	g.request("")
	g.steps()
	are(t, "of the lease", []*caller{g.request("")}, local)
	loaded := g.counters[of(1)].lease.Load() // the lease as seen by a request that then paused
	g.take(96)
	g.reads("the pool is empty", 1, 96, 4, quota.Draining)

	f := g.collect()
	if f == nil || len(f.Reports) != 1 || len(f.Takes) != 0 {
		t.Fatalf("told that it drains, the node sends %+v", f)
	}
	if r := f.Reports[0]; r.Spent != 1 || r.Back != 3 || r.Want != 0 || r.Renew {
		t.Errorf("it reports %+v", r)
	}
	if loaded.take(0, 1) || g.left(1) != 0 {
		t.Error("with the word under way, a unit can still be spent")
	}
	one := g.request("")
	are(t, "a call", []*caller{one}, waits)
	g.respond(f)
	g.reads("all is back", 1, 97, 0, quota.Strict)

	four := append(g.requests(3, ""), one)
	f = g.step()
	if len(f.Reports) != 0 {
		t.Errorf("in a strict window the node asks for %+v", f.Reports)
	}
	are(t, "strictly", four, logged, logged, rejected, logged) // one has waited longest, so it comes first
	g.reads("at the end", 1, 100, 0, quota.Exhausted)
	are(t, "afterwards", []*caller{g.request("")}, replica)
	g.quiet("afterwards")
}

// TestDrainingOvertakesTheGrant covers a node that learns of a drain before it receives the response granting a
// lease. It must return the lease immediately instead of at its next check.
func TestDrainingOvertakesTheGrant(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	one := g.request("")
	f := g.collect()
	res := g.decide(f)
	g.take(96)
	g.reads("the pool is empty", 1, 96, 4, quota.Draining)
	g.applier.apply(&g.inFlight, res, nil)
	are(t, "the call", []*caller{one}, logged)
	if f := g.step(); f == nil || len(f.Reports) != 1 || f.Reports[0].Back != 4 {
		t.Errorf("then there is %+v, want all four given back", f)
	}
	g.reads("then", 1, 96, 0, quota.Strict)

	// The same applies to a response that renews a lease.
	g = leased(t)
	g.deploy(quota.Limit{Max: 100, ResetSeconds: 60})
	g.after(spends - 500*time.Millisecond)
	g.request("")
	g.checkLeases()
	g.toRenewalTick()
	res = g.decide(g.collect())
	g.take(99)
	g.applier.apply(&g.inFlight, res, nil)
	if f := g.step(); f == nil || len(f.Reports) != 1 || f.Reports[0].Back == 0 || g.left(1) != 0 {
		t.Errorf("then there is %+v, and %d units are here", f, g.left(1))
	}
}

// TestMissedDrain checks that a node with a lagging replica learns of the drain from the response to its next
// batch, and returns its units. That batch is sent at the first renewal tick after half the lease's duration.
func TestMissedDrain(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	g.deaf = true
	g.request("")
	g.steps()
	g.request("")
	g.take(98)
	g.reads("the pool is empty", 1, 96, 4, quota.Draining)
	g.quiet("unheard")
	are(t, "what it holds is good", []*caller{g.request("")}, local)
	g.after(spends - 500*time.Millisecond)
	g.checkLeases()
	g.toRenewalTick()
	g.steps()
	g.reads("then", 1, 98, 0, quota.Strict)
	if g.left(1) != 0 {
		t.Errorf("%d units are here still", g.left(1))
	}
}

// TestExpiredHere checks that a lease expires while there is no leader. Once there is one again, the node
// reports its spent units and can use the rest.
func TestExpiredHere(t *testing.T) {
	g := leased(t)
	are(t, "a call", []*caller{g.request("")}, local)
	g.after(5 * time.Second)
	late := g.requests(2, "")
	are(t, "past the end", late, waits, waits)
	g.checkLeases()
	f := g.collect()
	if len(f.Reports) != 1 || f.Reports[0].Spent != 1 || !f.Reports[0].Renew {
		t.Errorf("it is reported as %+v", f.Reports)
	}
	g.respond(f)
	are(t, "then", append(late, g.request("")), logged, logged, local)
	g.reads("one was admitted here, two logged", 1, 4, g.counters[of(1)].lease.Load().outstanding, quota.Leasing)
}

// TestNewWindowNewLease checks that a new window gets a new lease rather than an extension of the old one.
func TestNewWindowNewLease(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 1})
	g.request("")
	g.steps()
	old := g.counters[of(1)].lease.Load()
	g.after(time.Second)
	one := g.request("") // no tick has checked the leases meanwhile
	g.steps()
	are(t, "a call", []*caller{one}, logged)
	g.steps()
	two := g.request("")
	g.steps()
	now := g.counters[of(1)].lease.Load()
	if now == nil || now == old || now.window == old.window || uint64(g.left(1)) > now.outstanding {
		t.Errorf("the lease is %+v, was %+v", now, old)
	}
	if got := two.is(); got != local && got != logged {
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
		{"once a second", 2000, 0, time.Second, []outcome{logged, logged, local, local, local, local}, 1},
		{"every three seconds", 2000, 0, 3 * time.Second, all(6, logged), 0},
		{"once a second, leases of half a second", 500, 0, time.Second, all(6, logged), 0},
		{"at once, then once a second", 2000, 3, time.Second, []outcome{logged, logged, logged, logged, logged, local, local}, 2},
	} {
		g := newRig(t, byCaller)
		g.params = quota.Params{LeaseMillis: quota.DefaultLeaseMillis, LongLeaseMillis: c.longMs, MinLease: 4}
		g.collector.leases = g.params
		asked := 0
		var requests []*caller
		for range c.burst {
			requests = append(requests, g.requestAs("kim"))
		}
		for len(requests) < len(c.want) {
			requests = append(requests, g.requestAs("kim"))
			for range int64(c.pause) / int64(tick) { // as the ledger's loop does
				for f := g.step(); f != nil; f = g.step() {
					for _, r := range f.Reports {
						if r.Want > 0 && !r.Renew {
							asked++
						}
					}
				}
				g.after(tick)
				g.checkLeases()
			}
		}
		are(t, c.name, requests, c.want...)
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
				if c.outcome == waits {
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
		g.after(pause)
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
		le := newLease(of(1), 1, 3)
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
		one := func() *caller { return g.requestAs("kim") }
		for range 4 {
			one()
		}
		g.steps()
		are(t, "exhausted", []*caller{one()}, replica)
		limit.Max = 5
		g.deploy(limit)
		list := []*caller{one(), one(), one()}
		g.steps()
		are(t, "raised", list, logged, logged, rejected)
		are(t, "exhausted again", []*caller{one()}, replica)
	}
}
