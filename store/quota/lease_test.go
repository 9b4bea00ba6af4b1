package quota

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// testLeases are short, and so small that nearly all units can be leased.
var testLeases = Params{LeaseMillis: 1000, MinLease: 4}

// leaseWait is how long the state waits for a lease of testLeases, in ms.
const leaseWait = 1000 + 1000*WaitPercent/100 + WaitMillis

// fixture is a state with API "d". Its methods send batches from several nodes.
type fixture struct {
	*State
	t    *testing.T
	seqs map[string]uint64
}

// newFixture returns a fixture whose units are shared by that many members.
func newFixture(t *testing.T, members int, limits ...Limit) *fixture {
	s := newStrictState(limits...)
	s.BeginBatches(testLeases)
	s.SetMembers(members)
	return &fixture{s, t, map[string]uint64{}}
}

// send applies a batch from the node's first incarnation.
func (f *fixture) send(node string, batch Batch) Result {
	f.t.Helper()
	f.seqs[node]++
	batch.Node, batch.Incarnation, batch.Seq = node, 1, f.seqs[node]
	res := f.Apply(&batch)
	if res.Stale {
		f.t.Fatalf("batch %+v is stale", batch)
	}
	return res
}

// report applies a node's report, which defaults to the current window.
func (f *fixture) report(node string, r Report) Grant {
	f.t.Helper()
	if r.Window == 0 && f.rules[r.Counter.Rule] != nil {
		r.Window = f.rules[r.Counter.Rule].total.window.windowID
	}
	return f.send(node, Batch{Reports: []Report{r}}).Grants[0]
}

// lease makes a node ask for units of the first counter.
func (f *fixture) lease(node string, want uint32) Grant {
	f.t.Helper()
	return f.report(node, Report{Counter: counterID(1), Want: want})
}

// request makes n requests on the first counter through a node.
func (f *fixture) request(node string, n uint32) Decision {
	f.t.Helper()
	return f.send(node, Batch{Takes: []Take{take(n, 1)}}).Decisions[0]
}

// elapse advances cluster time. Enough entries pass for holders to return their units.
func (f *fixture) elapse(ms int64) {
	for range drainEntries {
		f.BeginBatches(f.params)
	}
	f.Advance(f.Now() + ms)
}

// expectCounter checks a counter's state.
func (f *fixture) expectCounter(name string, id uint64, used, leased, pool uint64, phase Phase) {
	f.t.Helper()
	r := f.rules[id].total.read(f.State, f.now)
	if r.Used != used || r.Leased != leased || r.Pool != pool || r.Phase != phase {
		f.t.Errorf("%s: counter %d is used %d, leased %d, pool %d, %v; want %d, %d, %d, %v",
			name, id, r.Used, r.Leased, r.Pool, r.Phase, used, leased, pool, phase)
	}
}

// expectDecision checks a decision.
func (f *fixture) expectDecision(name string, got Decision, decided, admitted uint32) {
	f.t.Helper()
	if got.Decided != decided || got.Admitted != admitted || (got.RetryAfter > 0) != (admitted < decided) {
		f.t.Errorf("%s: %+v, want %d decided and %d admitted", name, got, decided, admitted)
	}
}

func TestGrantIsAShareOfThePool(t *testing.T) {
	for _, c := range []struct {
		members int
		want    uint32
		first   uint64 // of 999 units in the pool
		second  uint64
	}{
		{1, 1 << 20, 499, 250},
		{3, 1 << 20, 166, 138},
		{3, 10, 10, 10},
		{3, 167, 166, 138},
		{10, 1 << 20, 49, 47},
		{0, 1 << 20, 499, 250}, // no members are known yet
	} {
		f := newFixture(t, c.members, windowLimit("", 1000, 60))
		f.request("n1", 1)
		for i, want := range []uint64{c.first, c.second} {
			g := f.lease(fmt.Sprint("n", i), c.want)
			if g.Units != want || g.LeaseMillis != 1000 || g.EndsIn != 60_000 || g.Window != f.windowID || g.Phase != Leasing {
				t.Errorf("%+v: grant %d is %+v, want %d units", c, i+1, g, want)
			}
		}
		f.expectCounter("both", 1, 1, c.first+c.second, 999-c.first-c.second, Leasing)
	}
}

func TestGrantAddsToTheLease(t *testing.T) {
	f := newFixture(t, 1, windowLimit("", 1000, 60))
	f.request("n1", 1)
	f.lease("n1", 100)
	if g := f.report("n1", Report{Counter: counterID(1), Spent: 60, Want: 30}); g.Units != 70 {
		t.Errorf("40 left and 30 more are %+v", g)
	}
	f.expectCounter("then", 1, 61, 70, 869, Leasing)
	if g := f.report("n1", Report{Counter: counterID(1), Spent: 70, Renew: true}); g.Units != 0 || g.LeaseMillis != 0 {
		t.Errorf("nothing is left, renewed as %+v", g)
	}
	if len(f.rules[1].total.window.leases) != 0 {
		t.Error("an empty lease is kept")
	}
	if g := f.report("n1", Report{Counter: counterID(1), Want: 5}); g.Units != 5 {
		t.Errorf("a new lease is %+v", g)
	}
}

func TestShareTooSmallDrains(t *testing.T) {
	for pool, want := range map[uint64]Phase{24: Leasing, 23: Draining} { // the smallest pool that is leased: 2 * 3 members * 4 units
		f := newFixture(t, 3, windowLimit("", 100, 60))
		f.request("n1", 1)
		f.lease("n2", 5)
		f.request("n1", uint32(94-pool))
		f.expectCounter("before", 1, 95-pool, 5, pool, Leasing)
		g := f.lease("n1", 1)
		if g.Phase != want || (g.Units > 0) != (want == Leasing) {
			t.Errorf("a pool of %d: %+v, want %v", pool, g, want)
		}
		if g := f.lease("n2", 0); want == Draining && g.Units != 0 {
			t.Errorf("the other holder may go on: %+v", g)
		}
	}
	// Without open leases, the window becomes strict at once.
	f := newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 77)
	if g := f.lease("n1", 1); g.Phase != Strict || g.Units != 0 {
		t.Errorf("without leases: %+v", g)
	}
}

func TestDrainingGrantsAndRenewsNothing(t *testing.T) {
	f := newFixture(t, 1, windowLimit("", 100, 60))
	f.request("n1", 1)
	f.lease("n1", 40)
	f.expectDecision("beyond the pool", f.request("n2", 60), 59, 59)
	f.expectCounter("then", 1, 60, 40, 0, Draining)
	f.TakeChanges()
	expires := f.rules[1].total.window.leases[0].deadline(&f.terms)
	f.elapse(10)
	for _, r := range []Report{{Counter: counterID(1), Renew: true}, {Counter: counterID(1), Want: 5}, {Counter: counterID(1), Spent: 1, Renew: true}} {
		if g := f.report("n1", r); g.Units != 0 || g.LeaseMillis != 0 || g.Phase != Draining {
			t.Errorf("%+v of a draining counter: %+v", r, g)
		}
	}
	if l := f.rules[1].total.window.leases[0]; l.deadline(&f.terms) != expires || l.units != 39 {
		t.Errorf("the lease is %+v now, it was to expire at %d", l, expires)
	}
	if changed := f.TakeChanges(); len(changed) != 0 {
		t.Errorf("phases changed: %+v", changed)
	}
}

func TestDrainingEndsWithTheLastWord(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 1)
	f.lease("n1", 10)
	f.lease("n2", 10)
	f.expectDecision("all but the leases", f.request("n3", 85), 79, 79)
	f.report("n1", Report{Counter: counterID(1), Spent: 3, Back: 7})
	f.expectCounter("one is back", 1, 83, 10, 7, Draining)
	f.expectDecision("what came back is taken", f.request("n3", 9), 7, 7)
	f.expectDecision("no word of the rest", f.request("n3", 2), 0, 0)
	f.report("n2", Report{Counter: counterID(1), Spent: 4}) // n2 still holds six units
	f.expectDecision("no word of the rest", f.request("n3", 2), 0, 0)
	f.TakeChanges()
	f.report("n2", Report{Counter: counterID(1), Back: 6})
	f.expectCounter("both are back", 1, 94, 0, 6, Strict)
	if changed := f.TakeChanges(); len(changed) != 1 || changed[0].ID != counterID(1) || changed[0].Phase != Strict {
		t.Errorf("told %+v, want that counter 1 is strict", changed)
	}
	f.expectDecision("the rest", f.request("n3", 8), 8, 6)
	f.expectCounter("at the end", 1, 100, 0, 0, Exhausted)
}

// TestDrainingWaitsForUnexpiredLeasesOnly checks that the state waits for a lease exactly until it expires.
// Unreturned units then count as used.
func TestDrainingWaitsForUnexpiredLeasesOnly(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 1)
	f.lease("n1", 10)
	f.elapse(400)
	f.lease("n2", 10)
	f.expectDecision("all but the leases", f.request("n3", 85), 79, 79)
	f.elapse(leaseWait - 400)
	f.expectDecision("n1's is over, n2's is not", f.request("n3", 1), 0, 0)
	f.elapse(399)
	f.expectDecision("a millisecond before n2's end", f.request("n3", 1), 0, 0)
	f.expectCounter("then", 1, 80, 20, 0, Draining)
	f.elapse(1)
	f.expectDecision("at its end", f.request("n3", 1), 1, 0)
	f.expectCounter("then", 1, 100, 0, 0, Exhausted)
}

func TestExpiredLeaseCountsAsUsed(t *testing.T) {
	// In a draining window, the units count as used when the drain ends.
	f := newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 1)
	f.lease("n1", 10)
	f.lease("n2", 10)
	f.request("n3", 85)
	f.elapse(leaseWait)
	f.report("n2", Report{Counter: counterID(1), Spent: 2, Back: 8})
	f.expectCounter("n1 is lost, n2 is late and gives back", 1, 92, 0, 8, Strict)
	f.expectDecision("the pool", f.request("n3", 9), 9, 8)

	// The next request ends the drain, even if the pool has enough units for it.
	f = newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 1)
	f.lease("n1", 10)
	f.lease("n2", 10)
	f.request("n3", 85)
	f.report("n2", Report{Counter: counterID(1), Spent: 2, Back: 8})
	f.expectCounter("n1 is awaited", 1, 82, 10, 8, Draining)
	f.elapse(leaseWait)
	f.expectDecision("n1 is lost", f.request("n3", 3), 3, 3)
	f.expectCounter("then", 1, 95, 0, 5, Strict)

	// In a leasing window, the lease can still be renewed until the window has drained.
	f = newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 1)
	f.lease("n1", 10)
	f.elapse(leaseWait + 5000)
	if g := f.report("n1", Report{Counter: counterID(1), Spent: 4, Renew: true}); g.Units != 6 || g.LeaseMillis != 1000 {
		t.Errorf("a lease that nobody has missed is renewed as %+v", g)
	}
	f.elapse(leaseWait)
	f.expectDecision("the pool is enough", f.request("n2", 80), 80, 80)
	f.expectCounter("then", 1, 85, 6, 9, Leasing)
	f.expectDecision("past it", f.request("n2", 10), 9, 9)
	f.expectCounter("it is missed now", 1, 94, 6, 0, Draining)
	f.elapse(0)
	f.expectDecision("and lost", f.request("n2", 1), 1, 0)
	f.expectCounter("then", 1, 100, 0, 0, Exhausted)
	if r := f.Readings("d", 0)[0]; r.Lost != 6 {
		t.Errorf("it tells of %d lost units, want 6", r.Lost)
	}
}

// TestHoldersAreGivenTime covers a log that stalls for longer than a lease, so that holders learn of the drain
// late. They still get a few entries in which to return their units, although their leases expired long ago.
func TestHoldersAreGivenTime(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 1)
	f.lease("n1", 10)
	f.lease("n2", 10)
	f.request("n3", 80) // starts the drain
	entry := func(ms int64) {
		f.BeginBatches(f.params)
		f.Advance(f.Now() + ms)
	}
	entry(3 * leaseWait)
	f.expectDecision("the next one", f.request("n3", 1), 0, 0)
	entry(1)
	f.report("n1", Report{Counter: counterID(1), Spent: 7, Back: 3})
	f.expectDecision("what came back", f.request("n3", 5), 3, 3)
	for range drainEntries - 3 {
		entry(1)
		f.expectDecision("n2 is awaited", f.request("n3", 1), 0, 0)
	}
	f.expectCounter("then", 1, 90, 10, 0, Draining)
	entry(0)
	f.expectDecision("n2 is lost", f.request("n3", 1), 1, 0)
	f.expectCounter("at the end", 1, 100, 0, 0, Exhausted)
}

// TestExhaustedOnlyWhenNobodyHoldsAUnit makes a request while the pool is empty but nodes may still hold units.
func TestExhaustedOnlyWhenNobodyHoldsAUnit(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(f *fixture)
		want    Phase
	}{
		"a lease":          {func(f *fixture) {}, Draining},
		"an expired lease": {func(f *fixture) { f.elapse(leaseWait) }, Draining}, // the holder does not know yet that the window drains
		"a renewed lease": {func(f *fixture) {
			f.elapse(leaseWait - 1)
			f.report("n2", Report{Counter: counterID(1), Renew: true})
			f.elapse(leaseWait - 1)
		}, Draining},
		"spent to the last": {func(f *fixture) { f.report("n2", Report{Counter: counterID(1), Spent: 10}) }, Exhausted},
		"a new leader": {func(f *fixture) {
			f.elapse(leaseWait)
			f.BeginTerm(2) // the state waits for the lease again, whenever it was granted
		}, Draining},
		"the next one of a node": {func(f *fixture) {
			f.Apply(&Batch{Node: "n2", Incarnation: 2, Seq: 1, Reports: []Report{{Counter: counterID(1), Window: f.Now(), Back: 10}}})
		}, Draining},
		"of a node that left": {func(f *fixture) { f.Forget("n2"); f.SetMembers(2) }, Draining},
	} {
		f := newFixture(t, 3, windowLimit("", 100, 60))
		f.request("n1", 1)
		f.lease("n2", 10)
		f.request("n1", 89)
		c.prepare(f)
		got := f.request("n1", 1)
		if r := f.rules[1].total.read(f.State, f.now); r.Phase != c.want {
			t.Errorf("%s: %v after %+v, want %v", name, r.Phase, got, c.want)
		}
		if (got.Decided == 1) != (c.want == Exhausted) || got.Admitted != 0 {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestGiveBackIsCreditedOnce(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 1000, 60))
	f.request("n1", 1)
	f.lease("n1", 100)
	batch := &Batch{Node: "n1", Incarnation: 1, Seq: 3, Reports: []Report{{Counter: counterID(1), Window: f.windowID, Spent: 20, Back: 80}}}
	first := f.Apply(batch)
	f.elapse(5)
	if again := f.Apply(batch); !reflect.DeepEqual(first, again) {
		t.Errorf("sent again: %+v, first %+v", again, first)
	}
	f.expectCounter("sent twice", 1, 21, 0, 979, Leasing)
	f.seqs["n1"] = 3
	f.report("n1", Report{Counter: counterID(1), Spent: 20, Back: 80}) // a new batch, but the lease is gone
	f.expectCounter("said twice", 1, 21, 0, 979, Leasing)

	f.lease("n1", 10)
	f.report("n1", Report{Counter: counterID(1), Spent: 4, Back: 100}) // more than the lease has
	f.expectCounter("too much back", 1, 25, 0, 975, Leasing)
	f.lease("n1", 10)
	f.report("n1", Report{Counter: counterID(1), Spent: 1 << 63, Back: 1 << 63})
	f.expectCounter("too much spent", 1, 35, 0, 965, Leasing)
}

func TestOnlyTheHolderGivesBack(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 1000, 60))
	f.request("n1", 1)
	f.lease("n1", 100)
	back := func(node string, incarnation uint64) {
		batch := Batch{Node: node, Incarnation: incarnation, Seq: 9, Reports: []Report{{Counter: counterID(1), Window: f.Now(), Spent: 1, Back: 50, Renew: true}}}
		if g := f.Apply(&batch).Grants; len(g) != 1 || g[0].Units != 0 {
			t.Errorf("%s, incarnation %d, renews to %+v", node, incarnation, g)
		}
		f.expectCounter(node, 1, 1, 100, 899, Leasing)
	}
	back("n2", 1)
	back("n", 1)
	back("n1", 2) // a restarted node cannot return its previous process's units, which may have been spent
	if res := f.Apply(&Batch{Node: "n1", Incarnation: 1, Seq: 10, Reports: []Report{{Counter: counterID(1), Window: f.Now(), Back: 50}}}); !res.Stale {
		t.Errorf("a batch that the dead process left behind: %+v", res)
	}
	f.expectCounter("and its own word, too late", 1, 1, 100, 899, Leasing)
	g := f.Apply(&Batch{Node: "n1", Incarnation: 2, Seq: 10, Reports: []Report{{Counter: counterID(1), Want: 20}}}).Grants[0]
	if g.Units != 20 {
		t.Errorf("the new process is granted %+v, want units of its own only", g)
	}
	f.expectCounter("two leases of a node", 1, 1, 120, 879, Leasing)
}

// TestRejoinedNodeIsAnotherHolder covers a node that rejoins with an empty disk, which restarts its incarnation
// count. It must not inherit its earlier leases, whose units may have been spent.
func TestRejoinedNodeIsAnotherHolder(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 1000, 60))
	f.request("n1", 1)
	f.lease("n1", 100)
	f.lease("n0", 7)
	f.lease("n2", 7)
	f.Forget("n1")
	f.seqs["n1"] = 0
	if g := f.lease("n1", 20); g.Units != 20 {
		t.Errorf("n1, come back, is granted %+v, want 20 units", g)
	}
	f.expectCounter("both", 1, 1, 134, 865, Leasing)
	f.Forget("n1")
	f.seqs["n1"] = 0
	if g := f.lease("n1", 0); g.Units != 0 {
		t.Errorf("n1, come back again, has %+v", g)
	}
	f.report("n1", Report{Counter: counterID(1), Back: 120})
	f.expectCounter("nothing of theirs comes back", 1, 1, 134, 865, Leasing)
	f.report("n0", Report{Counter: counterID(1), Back: 7})
	f.report("n2", Report{Counter: counterID(1), Back: 7})
	f.expectCounter("the others' does", 1, 1, 120, 879, Leasing)
	restored, err := DecodeState(f.Append(nil), VersionCallers)
	if err != nil || !bytes.Equal(restored.Append(nil), f.Append(nil)) {
		t.Fatalf("a snapshot of it: %v", err)
	}
	f.expectDecision("it is waited for", f.request("n2", 880), 879, 879)
	f.elapse(leaseWait)
	f.expectDecision("for a lease time", f.request("n2", 1), 1, 0)
}

func TestGiveBackComesTooLate(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(f *fixture)
		used    uint64
		phase   Phase
	}{
		"exhausted": {func(f *fixture) {
			f.request("n2", 95)
			f.elapse(leaseWait)
			f.request("n2", 1)
		}, 100, Exhausted},
		"lost, but not yet exhausted": {func(f *fixture) {
			f.request("n2", 95) // n2 holds eight units and returns five
			f.elapse(leaseWait)
			f.report("n2", Report{Counter: counterID(1), Spent: 3, Back: 5})
		}, 95, Strict},
		"another window": {func(f *fixture) {
			f.elapse(60_000)
			f.request("n2", 7)
		}, 7, Leasing},
		"another window that it leased too": {func(f *fixture) {
			f.elapse(60_000)
			f.request("n2", 7)
		}, 7, Leasing},
	} {
		f := newFixture(t, 3, windowLimit("", 100, 60))
		f.request("n1", 1)
		f.lease("n1", 10)
		if name == "lost, but not yet exhausted" {
			f.lease("n2", 8)
		}
		old := f.Now()
		c.prepare(f)
		leased := uint64(0)
		if name == "another window that it leased too" {
			leased = 10
			f.lease("n1", 10)
		}
		before := f.rules[1].total.read(f.State, f.now)
		f.report("n1", Report{Counter: counterID(1), Window: old, Spent: 1, Back: 9})
		f.expectCounter(name, 1, c.used, leased, before.Pool, c.phase)
		f.report("n1", Report{Counter: counterID(1), Window: old, Back: 9, Renew: true})
		f.expectCounter(name+", said again", 1, c.used, leased, before.Pool, c.phase)
	}
	// A return also changes nothing if the window has ended and no new one has started.
	f := newFixture(t, 3, windowLimit("", 100, 1))
	f.request("n1", 1)
	f.lease("n1", 10)
	old := f.Now()
	f.elapse(1000)
	if g := f.report("n1", Report{Counter: counterID(1), Window: old, Back: 10, Want: 5, Renew: true}); g != (Grant{}) {
		t.Errorf("a window that has ended is granted %+v", g)
	}
	if w := &f.rules[1].total.window; w.used != 1 || w.leased() != 10 {
		t.Errorf("the window that has ended changed: %+v", w)
	}
}

func TestBeginTermRenews(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 1000, 60), windowLimit("e", 100, 2), windowLimit("f", 100, 60))
	f.send("n1", Batch{Takes: []Take{take(1, 1, 2)}})
	f.send("n1", Batch{Reports: []Report{{Counter: counterID(1), Want: 50}, {Counter: counterID(2), Want: 10}}})
	f.BeginTerm(5)
	f.elapse(300)
	f.lease("n2", 50)
	expiries := func() (list []int64) {
		for id := uint64(1); id <= 3; id++ {
			for _, l := range f.rules[id].total.window.leases {
				list = append(list, l.deadline(&f.terms)-f.Now())
			}
		}
		return list
	}
	short := 200 + 200*int64(WaitPercent)/100 + WaitMillis // a lease lasts a tenth of its short window
	if got, want := expiries(), []int64{leaseWait - 300, leaseWait, short - 300}; !slices.Equal(got, want) {
		t.Fatalf("leases are waited for %v ms, want %v", got, want)
	}
	f.BeginTerm(5)
	f.BeginTerm(4)
	if got, want := expiries(), []int64{leaseWait - 300, leaseWait, short - 300}; !slices.Equal(got, want) {
		t.Errorf("no new term: leases are waited for %v ms, want %v", got, want)
	}
	f.BeginTerm(6)
	if got, want := expiries(), []int64{leaseWait, leaseWait, short}; !slices.Equal(got, want) {
		t.Errorf("a new term: leases are waited for %v ms, want %v", got, want)
	}
	// The wait is the same if the new leader's clock is ahead of the former leader's.
	f.elapse(3_000_000)
	f.BeginTerm(7)
	if got, want := expiries(), []int64{leaseWait, leaseWait, short}; !slices.Equal(got, want) {
		t.Errorf("a new term, an hour later by its clock: leases are waited for %v ms, want %v", got, want)
	}
	if got := len(f.TakeChanges()); got != 0 {
		t.Errorf("%d phases changed", got)
	}
}

func TestLeaseOfAShortWindow(t *testing.T) {
	for reset, want := range map[uint32]int64{1: 100, 5: 500, 10: 1000, 3600: 1000} {
		f := newFixture(t, 3, windowLimit("", 1000, reset))
		f.request("n1", 1)
		if g := f.lease("n1", 10); g.LeaseMillis != want {
			t.Errorf("a window of %d s has leases of %d ms, want %d", reset, g.LeaseMillis, want)
		}
	}
	f := newFixture(t, 3, windowLimit("", 1000, 3600))
	f.BeginBatches(Params{LeaseMillis: 1, MinLease: 1})
	f.request("n1", 1)
	if g := f.lease("n1", 10); g.LeaseMillis != MinLeaseMillis {
		t.Errorf("the shortest lease is %d ms, want %d", g.LeaseMillis, MinLeaseMillis)
	}
}

// TestRejectedRequestsChargeThroughDebt checks that a request rejected by one counter is charged to the other,
// even if all of that counter's remaining units are leased.
func TestRejectedRequestsChargeThroughDebt(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 1, 60), windowLimit("e", 100, 60))
	f.send("n1", Batch{Takes: []Take{take(1, 2)}})
	f.report("n1", Report{Counter: counterID(2), Want: 10})
	f.report("n2", Report{Counter: counterID(2), Want: 10})
	f.send("n1", Batch{Takes: []Take{take(2, 1)}}) // exhausts the API's counter

	// The pool pays while it has units.
	res := f.send("n3", Batch{Takes: []Take{take(70, 1, 2)}})
	f.expectDecision("refused", res.Decisions[0], 70, 0)
	f.expectCounter("charged", 2, 71, 20, 9, Leasing)
	for i, taken := range res.Decisions[0].Taken {
		if w := f.rules[uint64(i+1)].total.window; taken.Window != w.windowID || taken.Left != w.pool() || taken.Max != w.limitValue {
			t.Errorf("charged in %+v, which is %+v", taken, w)
		}
	}
	// Beyond the pool, the charge becomes a debt and the leases are recalled. No request waits.
	f.expectDecision("refused", f.send("n3", Batch{Takes: []Take{take(14, 1, 2)}}).Decisions[0], 14, 0)
	f.expectCounter("charged", 2, 80, 20, 0, Draining)
	f.send("n3", Batch{Charges: []Charge{{Counter: counterID(2), N: 4}}})
	if debt := f.rules[2].total.window.debt; debt != 9 {
		t.Errorf("%d units are owed, want 5 and 4", debt)
	}
	// Returned units pay the debt first.
	f.report("n1", Report{Counter: counterID(2), Spent: 2, Back: 8})
	f.expectCounter("eight are back", 2, 90, 10, 0, Draining)
	f.report("n2", Report{Counter: counterID(2), Back: 10})
	f.expectCounter("ten more are back", 2, 91, 0, 9, Strict)
	if debt := f.rules[2].total.window.debt; debt != 0 {
		t.Errorf("%d units are owed still", debt)
	}
	f.expectDecision("one more than there are", f.send("n3", Batch{Takes: []Take{take(10, 2)}}).Decisions[0], 10, 9)
}

// TestDebtOfALostLease checks that if the leased units are never returned, the debt expires with the window and
// usage never exceeds the limit.
func TestDebtOfALostLease(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 1)
	f.lease("n1", 10)
	f.send("n3", Batch{Charges: []Charge{{Counter: counterID(1), N: 95}}})
	f.expectCounter("charged", 1, 90, 10, 0, Draining)
	f.elapse(leaseWait)
	f.expectDecision("past it", f.request("n3", 1), 1, 0)
	f.expectCounter("then", 1, 100, 0, 0, Exhausted)
	if debt := f.rules[1].total.window.debt; debt != 0 {
		t.Errorf("an exhausted window is owed %d units", debt)
	}
	f.send("n3", Batch{Charges: []Charge{{Counter: counterID(1), N: 95}}})
	f.expectCounter("charged again", 1, 100, 0, 0, Exhausted)
}

// TestDebtIsPaidOfARaisedLimit checks that the added units pay the debt when the drain ends.
func TestDebtIsPaidOfARaisedLimit(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 1)
	f.lease("n1", 10)
	f.send("n3", Batch{Charges: []Charge{{Counter: counterID(1), N: 95}}})
	f.SetLimits("d", []Limit{windowLimit("", 120, 60)}, "")
	f.expectCounter("raised", 1, 90, 10, 20, Draining)
	f.report("n1", Report{Counter: counterID(1), Spent: 10})
	f.expectCounter("settled", 1, 106, 0, 14, Strict)
}

func TestChargeOpensAWindowAndCounts(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 100, 60))
	f.send("n1", Batch{Charges: []Charge{{Counter: counterID(1), N: 30}, {Counter: counterID(77), N: 5}}})
	f.expectCounter("charged", 1, 30, 0, 70, Leasing)
	f.send("n1", Batch{Charges: []Charge{{Counter: counterID(1), N: 71}}})
	f.expectCounter("charged past the end", 1, 100, 0, 0, Exhausted)
}

// TestNarrowestCounterDecides checks that requests waiting for one counter take no units from the others.
func TestNarrowestCounterDecides(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 100, 60), windowLimit("e", 1000, 60))
	both := []Take{take(30, 1, 2)}
	f.send("n1", Batch{Takes: both})
	f.lease("n2", 10)
	f.report("n2", Report{Counter: counterID(2), Want: 10})
	f.send("n1", Batch{Takes: both})
	f.expectDecision("beyond the first one's pool", f.send("n1", Batch{Takes: []Take{take(50, 1, 2)}}).Decisions[0], 30, 30)
	f.expectCounter("the narrow one", 1, 90, 10, 0, Draining)
	f.expectCounter("the other one", 2, 90, 10, 900, Leasing)
	f.expectDecision("none is left", f.send("n1", Batch{Takes: both}).Decisions[0], 0, 0)
	f.expectCounter("the other one", 2, 90, 10, 900, Leasing)
	f.report("n2", Report{Counter: counterID(1), Spent: 5, Back: 5})
	f.expectDecision("all is back", f.send("n1", Batch{Takes: both}).Decisions[0], 30, 5)
	f.expectCounter("the other one", 2, 120, 10, 870, Leasing)
}

func TestLimitLoweredDrains(t *testing.T) {
	set := func(f *fixture, limit uint64) { f.SetLimits("d", []Limit{windowLimit("", limit, 60)}, "") }
	start := func() *fixture {
		f := newFixture(t, 3, windowLimit("", 100, 60))
		f.request("n1", 50)
		f.lease("n1", 5)
		f.lease("n2", 5)
		f.TakeChanges()
		return f
	}
	f := start()
	set(f, 60)
	f.expectCounter("to what is used and leased", 1, 50, 10, 0, Leasing)
	set(f, 59)
	f.expectCounter("a unit below that", 1, 50, 10, 0, Draining)
	if changed := f.TakeChanges(); len(changed) != 1 || changed[0].Phase != Draining {
		t.Errorf("told %+v, want that it drains", changed)
	}
	f.report("n1", Report{Counter: counterID(1), Spent: 2, Back: 3})
	f.report("n2", Report{Counter: counterID(1), Spent: 0, Back: 5})
	f.expectCounter("all is back", 1, 52, 0, 7, Strict)
	f.expectDecision("the rest", f.request("n1", 8), 8, 7)

	f = start()
	set(f, 20)
	f.expectCounter("below what is used", 1, 50, 10, 0, Draining)
	f.expectDecision("no request is rejected before all leases are returned", f.request("n1", 1), 0, 0)
	f.report("n1", Report{Counter: counterID(1), Spent: 5})
	f.report("n2", Report{Counter: counterID(1), Spent: 1, Back: 4})
	f.expectCounter("all is back", 1, 56, 0, 0, Strict)
	set(f, 60)
	f.expectCounter("raised again", 1, 56, 0, 4, Strict)
	f.expectDecision("the rest", f.request("n1", 8), 8, 4)
	set(f, 1000)
	f.expectDecision("raised after a refusal", f.request("n1", 1), 1, 0)
	f.elapse(60_000)
	f.expectDecision("from the next window on", f.request("n1", 800), 800, 800)

	f = start()
	set(f, 1000)
	f.expectCounter("raised", 1, 50, 10, 940, Leasing)
	if g := f.lease("n1", 1000); g.Units != 5+156 {
		t.Errorf("of the raised limit: %+v, want a sixth of 940 more", g)
	}

	// Without open leases, the window becomes strict at once.
	f = newFixture(t, 3, windowLimit("", 100, 60))
	f.request("n1", 50)
	set(f, 49)
	f.expectCounter("no node holds a lease", 1, 50, 0, 0, Strict)
}

// TestSmallWindowStartsStrict checks that requests never wait for leases if even the first share is below the
// minimum lease.
func TestSmallWindowStartsStrict(t *testing.T) {
	for limit, want := range map[uint64]Phase{23: Strict, 24: Leasing, 1: Strict} {
		f := newFixture(t, 3, windowLimit("", limit, 60))
		f.request("n1", 1)
		if got := f.rules[1].total.window.phase; got != want {
			t.Errorf("a window of %d for 3 members starts %v, want %v", limit, got, want)
		}
		if got := f.TakeChanges(); len(got) != 0 {
			t.Errorf("a window that starts is told as a change: %+v", got)
		}
	}
	f := newFixture(t, 3, windowLimit("", 23, 60))
	f.request("n1", 1)
	if g := f.lease("n1", 5); g.Units != 0 || g.Phase != Strict {
		t.Errorf("it is leased: %+v", g)
	}
	f.elapse(60_000)
	f.SetMembers(2)
	f.request("n1", 1)
	if g := f.lease("n1", 5); g.Units != 5 {
		t.Errorf("with fewer members the next window is worth sharing: %+v", g)
	}
}

// TestWantOpensNoWindow checks that only requests open a window. A node gets no units before the first request
// or after the last window has ended.
func TestWantOpensNoWindow(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 1000, 1))
	if g := f.lease("n1", 10); g != (Grant{}) {
		t.Errorf("before the first request: %+v", g)
	}
	if f.rules[1].total.window.windowID != 0 {
		t.Error("the window began")
	}
	// The node does get units in the first request's batch, because Takes are applied first.
	res := f.send("n1", Batch{Reports: []Report{{Counter: counterID(1), Want: 10}}, Takes: []Take{take(1, 1)}})
	if res.Grants[0].Units != 10 || res.Grants[0].Window != f.windowID {
		t.Errorf("with the first request: %+v", res)
	}
	start := f.rules[1].total.window.windowID
	f.elapse(1000)
	if g := f.report("n1", Report{Counter: counterID(1), Window: start, Want: 10, Renew: true}); g != (Grant{}) {
		t.Errorf("after its end: %+v", g)
	}
	if f.rules[1].total.window.windowID != start {
		t.Error("the next window began")
	}
	if g := f.send("n1", Batch{Reports: []Report{{Counter: counterID(9), Want: 10}}}).Grants[0]; g != (Grant{Phase: Strict}) {
		t.Errorf("a counter that is gone: %+v", g)
	}
}

// TestSessionKeepsGrants checks that a retried batch gets the same grant, even after a restore, and that the
// units are leased only once.
func TestSessionKeepsGrants(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 1000, 60))
	batch := &Batch{Node: "n1", Incarnation: 1, Seq: 1, Reports: []Report{{Counter: counterID(1), Want: 10}}, Takes: []Take{take(3, 1)}}
	first := f.Apply(batch)
	f.elapse(500)
	restored, err := DecodeState(f.Append(nil), VersionCallers)
	if err != nil {
		t.Fatal(err)
	}
	if again := restored.Apply(batch); !reflect.DeepEqual(first, again) {
		t.Errorf("sent again: %+v, first %+v", again, first)
	}
	if r := restored.Readings("d", 0)[0]; r.Leased != 10 || r.Used != 3 {
		t.Errorf("sent again it counts twice: %+v", r)
	}
}

// heldUnits is a spender's lease on one counter.
type heldUnits struct {
	window    int64
	out, left uint64
}

// spender is a process that ignores all clocks and spends its units at any time. Its reports are accurate but
// may never arrive.
type spender struct {
	name             string
	incarnation, seq uint64
	held             map[uint64]*heldUnits
	last             *Batch
	lastResult       Result
	// owing lists the units that its requests took through the log and may still return.
	owing []Return
}

// spenders is a state with several processes that spend its units.
type spenders struct {
	t        *rapid.T
	s        *State
	nodes    []*spender
	old      []*spender // processes that are presumed dead
	admitted map[[2]int64]uint64
	limits   map[[2]int64]uint64 // the highest limit of each window
}

func newSpenders(t *rapid.T) *spenders {
	sp := &spenders{t: t, s: NewState(), admitted: map[[2]int64]uint64{}, limits: map[[2]int64]uint64{}}
	sp.s.Upgrade(rapid.SampledFrom([]Version{VersionInitial, VersionCallers, VersionCommonLeases}).Draw(t, "version"))
	sp.s.Advance(1_000_000)
	sp.s.BeginBatches(testLeases)
	sp.s.SetMembers(3)
	sp.deploy()
	for i := range 3 {
		sp.nodes = append(sp.nodes, &spender{name: fmt.Sprint("n", i+1), incarnation: 1, held: map[uint64]*heldUnits{}})
	}
	return sp
}

func (sp *spenders) deploy() {
	limit := func() uint64 { return uint64(sp.pick(1, 30, 60, 150, 400)) }
	sp.s.SetLimits("d", []Limit{windowLimit("", limit(), 3), windowLimit("e", limit(), 1)}, "")
}

// watch notes the limits of all windows.
func (sp *spenders) watch() {
	for id, r := range sp.s.rules {
		w := &r.total.window
		k := [2]int64{int64(id), w.windowID}
		sp.limits[k] = max(sp.limits[k], w.max())
	}
}

// admit counts admitted units and fails if they exceed the limit.
func (sp *spenders) admit(id uint64, window int64, n uint64) {
	k := [2]int64{int64(id), window}
	sp.admitted[k] += n
	if sp.admitted[k] > sp.limits[k] {
		sp.t.Fatalf("counter %d, window %d: %d units admitted, the limit is %d", id, window, sp.admitted[k], sp.limits[k])
	}
}

// spend spends some of the units that a process holds.
func (sp *spenders) spend(n *spender) {
	for id := uint64(1); id <= 2; id++ {
		if h := n.held[id]; h != nil && h.left > 0 {
			units := h.left / uint64(sp.pick(1, 1, 2, 5))
			h.left -= units
			sp.admit(id, h.window, units)
		}
	}
}

// batch builds and applies a process's batch.
func (sp *spenders) batch(n *spender) {
	n.seq++
	f := &Batch{Node: n.name, Incarnation: n.incarnation, Seq: n.seq}
	if len(n.owing) > 0 && rapid.Bool().Draw(sp.t, "return") {
		for _, r := range n.owing {
			f.Returns = append(f.Returns, r)
			sp.admitted[[2]int64{int64(r.Counter.Rule), r.Window}] -= r.N
		}
		n.owing = nil
	}
	for id := uint64(1); id <= 2; id++ {
		if sp.pick(0, 1, 2) == 0 {
			continue // no report on this counter
		}
		r := Report{Counter: counterID(id), Want: uint32(sp.pick(0, 5, 20, 60)), Renew: rapid.Bool().Draw(sp.t, "renew")}
		if h := n.held[id]; h != nil {
			r.Window, r.Spent = h.window, h.out-h.left
			r.Back = h.left * uint64(sp.pick(0, 0, 0, 1, 2)) / 2
			h.left -= r.Back
			h.out = h.left
		}
		f.Reports = append(f.Reports, r)
	}
	for range sp.pick(0, 1, 1, 2) {
		ids := rapid.SampledFrom([][]uint64{{1}, {1, 2}, {2}}).Draw(sp.t, "counters")
		f.Takes = append(f.Takes, take(uint32(sp.pick(1, 1, 5, 20, 60)), ids...))
	}
	if sp.pick(0, 0, 0, 1) == 1 {
		f.Charges = []Charge{{Counter: counterID(1), N: uint64(sp.pick(1, 5, 40))}}
	}
	n.last, n.lastResult = f, sp.s.Apply(f)
	sp.watch()
	sp.applyResult(n)
}

// applyResult gives a process the result of its batch.
func (sp *spenders) applyResult(n *spender) {
	if n.lastResult.Stale {
		return
	}
	for i, d := range n.lastResult.Decisions {
		t := n.last.Takes[i]
		if d.Admitted > d.Decided || d.Decided > t.N {
			sp.t.Fatalf("of %+v: %+v", t, d)
		}
		if d.Admitted == 0 {
			continue
		}
		for j, item := range t.Items {
			sp.admit(item.ID.Rule, d.Taken[j].Window, uint64(d.Admitted))
			n.owing = append(n.owing, Return{item.ID, d.Taken[j].Window, uint64(d.Admitted)})
		}
	}
	if len(n.owing) > 6 {
		n.owing = nil
	}
	for i, g := range n.lastResult.Grants {
		if g.Units == 0 {
			continue
		}
		id := n.last.Reports[i].Counter.Rule
		h := n.held[id]
		if h == nil || h.window != g.Window {
			h = &heldUnits{window: g.Window}
			n.held[id] = h
		}
		if g.Units < h.out {
			sp.t.Fatalf("%s holds %d units, and is told it has %d", n.name, h.out, g.Units)
		}
		h.left += g.Units - h.out
		h.out = g.Units
	}
}

// steps lists the random events. Frequent events are listed several times, because rapid
// draws evenly from a list, but prefers small numbers.
var steps = []string{
	"frame", "frame", "frame", "frame", "frame", "frame", "spend", "spend", "spend", "spend",
	"time", "again", "restart", "rejoin", "term", "deploy", "the dead spend",
}

// step is one random event.
func (sp *spenders) step() {
	i := sp.pick(0, 1, 2)
	n := sp.nodes[i]
	switch rapid.SampledFrom(steps).Draw(sp.t, "step") {
	case "time":
		sp.s.Advance(sp.s.Now() + int64(sp.pick(1, 60, 600, 1100, 4000)))
	case "restart": // the previous process may keep spending
		sp.old = append(sp.old, n)
		sp.nodes[i] = &spender{name: n.name, incarnation: n.incarnation + 1, held: map[uint64]*heldUnits{}}
	case "rejoin": // the node leaves, and joins again with an empty disk
		sp.old = append(sp.old, n)
		sp.s.Forget(n.name)
		sp.nodes[i] = &spender{name: n.name, incarnation: 1, held: map[uint64]*heldUnits{}}
	case "term":
		sp.s.BeginTerm(sp.s.terms.latest + 1)
	case "deploy":
		sp.deploy()
		sp.watch()
	case "again":
		if n.last != nil {
			if again := sp.s.Apply(n.last); fmt.Sprint(again) != fmt.Sprint(n.lastResult) {
				sp.t.Fatalf("%+v sent again: %+v, first %+v", n.last, again, n.lastResult)
			}
		}
	case "the dead spend":
		if len(sp.old) > 0 {
			sp.spend(rapid.SampledFrom(sp.old).Draw(sp.t, "dead"))
		}
	case "spend":
		sp.spend(n)
	default:
		sp.batch(n)
	}
}

func (sp *spenders) pick(list ...int) int { return rapid.SampledFrom(list).Draw(sp.t, "pick") }

// check verifies the invariants.
func (sp *spenders) check() {
	for id, r := range sp.s.rules {
		w := &r.total.window
		if w.used <= w.max() && w.used+w.leased()+w.pool() != w.max() && w.used+w.leased() < w.max() {
			sp.t.Fatalf("counter %d: %d used, %d leased and %d in the pool make up %d", id, w.used, w.leased(), w.pool(), w.max())
		}
		if (w.phase == Strict || w.phase == Exhausted) && len(w.leases) > 0 {
			sp.t.Fatalf("counter %d is %v, with leases %+v", id, w.phase, w.leases)
		}
		if w.phase == Exhausted && (w.pool() > 0 && w.used < w.max() || w.debt > 0) {
			sp.t.Fatalf("counter %d is exhausted, with %d in the pool and %d owed", id, w.pool(), w.debt)
		}
		if !slices.IsSortedFunc(w.leases, func(a, sp lease) int { return a.holder.compare(sp.holder) }) {
			sp.t.Fatalf("counter %d: leases are not in order: %+v", id, w.leases)
		}
	}
}

// TestNeverOverWhateverTheClocks checks that no window exceeds its limit, however late holders spend, die,
// return units, report or retry a batch. The processes have no notion of time, because guarantee 1 does not
// depend on clocks.
func TestNeverOverWhateverTheClocks(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		sp := newSpenders(t)
		for range sp.pick(5, 20, 60) {
			sp.step()
			sp.check()
		}
	})
}

// TestRestoreWithLeases checks that a replica restored from a snapshot has the same bytes and gives the same
// results as its source.
func TestRestoreWithLeases(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		sp := newSpenders(t)
		for range sp.pick(1, 5, 20, 40) {
			sp.step()
		}
		bytesOf := sp.s.Append(nil)
		restored, err := DecodeState(bytesOf, sp.s.version)
		if err != nil {
			t.Fatal(err)
		}
		if again := restored.Append(nil); !bytes.Equal(again, bytesOf) {
			t.Fatalf("restored, the state differs:\n%x\n%x", bytesOf, again)
		}
		sp.s.TakeChanges()
		for range 8 {
			n := rapid.SampledFrom(sp.nodes).Draw(t, "node")
			ms, term := int64(sp.pick(0, 1, 60, 1100)), sp.s.terms.latest+uint64(sp.pick(0, 0, 1))
			for _, s := range []*State{sp.s, restored} {
				s.Advance(s.Now() + ms)
				s.BeginTerm(term)
			}
			// A snapshot stores the wait that a new term has extended, so this state computes it after each
			// term, whereas the other does so lazily.
			if restored, err = DecodeState(restored.Append(nil), restored.version); err != nil {
				t.Fatal(err)
			}
			sp.batch(n)
			if got := restored.Apply(n.last); fmt.Sprintf("%+v", got) != fmt.Sprintf("%+v", n.lastResult) {
				t.Fatalf("%+v gives %+v after the restore, %+v without", n.last, got, n.lastResult)
			}
			if a, sp := sp.s.TakeChanges(), restored.TakeChanges(); !reflect.DeepEqual(a, sp) {
				t.Fatalf("phases change to %+v after the restore, to %+v without", sp, a)
			}
		}
		if !bytes.Equal(sp.s.Append(nil), restored.Append(nil)) {
			t.Fatal("the restored state went another way")
		}
		if sp.s.lastID != restored.lastID {
			t.Fatal("counters would be numbered differently")
		}
	})
}

// TestLongLeases checks that leases are long while the pool will last, and short when it is nearly empty.
func TestLongLeases(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 10_000, 3600))
	f.BeginBatches(Params{LeaseMillis: 200, LongLeaseMillis: 2000, MinLease: 4})
	granted := func(when string, want int64) {
		t.Helper()
		if g := f.lease("n1", 1); g.LeaseMillis != want {
			t.Errorf("%s: leased for %d ms, want %d", when, g.LeaseMillis, want)
		}
	}
	f.request("n1", 1)
	granted("at first", 200)
	f.elapse(6)
	granted("a few gone in 6 ms", 300) // so the pool lasts for at least 6 s
	f.elapse(994)
	granted("a few gone in a second", 2000)
	f.request("n2", 2000) // a burst
	granted("a fifth gone in a second", 200)
	f.elapse(1000)
	granted("and nothing in the next", 300)
	f.request("n2", 4000)
	granted("more than half gone", 200)
}

// TestNewTermWaitsForLongLeases checks that a new term waits for the longest grant that the holder may still be
// using.
func TestNewTermWaitsForLongLeases(t *testing.T) {
	f := newFixture(t, 3, windowLimit("", 10_000, 3600))
	f.BeginBatches(Params{LeaseMillis: 200, LongLeaseMillis: 2000, MinLease: 4})
	f.request("n1", 1)
	f.elapse(1000)
	f.lease("n1", 10) // for 2000 ms
	f.request("n2", 6000)
	f.report("n1", Report{Counter: counterID(1), Renew: true}) // for 200 ms, but the holder may still be using the 2000 ms grant
	expires := func(when string, want int64) {
		t.Helper()
		if got := f.rules[1].total.window.leases[0].deadline(&f.terms) - f.Now(); got != want {
			t.Errorf("%s: waited for %d ms more, want %d", when, got, want)
		}
	}
	expires("renewed", 2100)
	f.BeginTerm(2)
	f.elapse(1000)
	expires("a second later", 1100)
	f.BeginTerm(3)
	expires("a new term", 2100)
	f.elapse(1900)
	f.report("n1", Report{Counter: counterID(1), Renew: true})
	expires("renewed again, the long one is over in a moment", 264)
	f.BeginTerm(4)
	expires("a new term", 264)
}
