package quota

import (
	"reflect"
	"slices"
	"testing"
)

// regionA is region a of several, with a share of 10 units per region. The tests play the other regions.
type regionA struct {
	*State
	t   *testing.T
	seq uint64
}

func newRegionA(t *testing.T, regions int, change func(*Limit)) *regionA {
	limit := sharedLimit(uint64(10*regions), slices.Repeat([]uint32{1}, regions)...)
	change(&limit)
	states := make([]*State, regions)
	for i := range states {
		s := NewState()
		s.Upgrade(VersionCaps)
		s.SetMembers(1)
		s.Advance(100 * 3_600_000)
		s.ApplyRegions(&RegionEntry{Self: limit.Regions[i].Name})
		s.SetLimits("d", []Limit{limit}, "")
		s.SetEnd(ends(s)[0])
		states[i] = s
	}
	for range 6 {
		for _, from := range states {
			for _, to := range states {
				statement := from.StatementFor(to.regions.self)
				to.ApplyRegions(&RegionEntry{Heard: &statement})
			}
		}
	}
	return &regionA{State: states[0], t: t}
}

// expect sends a request, to a state that has been through a snapshot, and checks the outcome.
func (a *regionA) expect(take Take, want string) {
	a.t.Helper()
	var err error
	if a.State, err = DecodeState(a.Append(nil), VersionCaps); err != nil {
		a.t.Fatal(err)
	}
	a.seq++
	take.Items, take.N = []Item{{ID: ID{Rule: a.Rules("d")[0].ID}}}, 1
	got := "rejected"
	switch d := a.Apply(&Batch{Node: "n", Incarnation: 1, Seq: a.seq, Version: VersionCallers, Takes: []Take{take}}).Decisions[0]; {
	case d.Admitted == 1:
		got = "admitted"
	case d.Unreachable:
		got = "unreachable"
	case d.AwaitsRegions:
		got = "waits"
	case d.Decided == 0:
		got = "undecided"
	}
	if got != want {
		a.t.Fatalf("request %d: %s, want %s", a.seq, got, want)
	}
}

// settle ends the transfer request in flight. The named regions report that they have nothing left.
func (a *regionA) settle(empty ...string) {
	wants := a.TakeWants()
	w := wants[len(wants)-1]
	for _, name := range empty {
		a.ApplyRegions(&RegionEntry{Stock: &Stock{From: name, Empty: []Target{w.Target}}})
	}
	a.ApplyRegions(&RegionEntry{Settled: []Settled{{w.Target, w.Asked}}})
}

func (a *regionA) reaches(names ...string) {
	a.ApplyRegions(&RegionEntry{Reachable: &Reachability{names}})
}

func TestEndOfSharedQuota(t *testing.T) {
	one, share, unchanged := Take{Units: 1}, Take{Units: 10}, func(*Limit) {}
	t.Run("silence is not a report", func(t *testing.T) {
		a := newRegionA(t, 2, unchanged)
		a.expect(share, "admitted")
		a.expect(one, "waits")
		a.Advance(a.Now() + 60_000)
		a.expect(one, "waits")
		a.settle()
		a.reaches()
		a.expect(one, "unreachable")
		a.reaches("b")
		a.expect(one, "waits")
		a.settle("b")
		a.expect(one, "rejected")
	})
	t.Run("a removed region is empty", func(t *testing.T) {
		a := newRegionA(t, 2, unchanged)
		a.reaches()
		a.expect(share, "admitted")
		a.expect(one, "unreachable")
		a.ApplyRegions(&RegionEntry{Remove: "b"})
		a.expect(one, "rejected")
	})
	t.Run("an earlier report stands", func(t *testing.T) {
		a := newRegionA(t, 3, unchanged)
		a.reaches("b")
		a.expect(share, "admitted")
		a.expect(one, "waits")
		a.settle("b")
		a.expect(one, "unreachable")
		a.reaches("c")
		a.Advance(a.Now() + askAgainAfter)
		a.expect(one, "waits")
		a.settle("c")
		a.expect(one, "rejected")
	})
	t.Run("a region that the limit does not name is not awaited", func(t *testing.T) {
		a := newRegionA(t, 2, unchanged)
		a.ApplyRegions(&RegionEntry{Linked: []string{"z"}})
		a.reaches("b")
		a.expect(share, "admitted")
		a.expect(one, "waits")
		a.settle("b")
		a.expect(one, "rejected")
	})
	t.Run("reserved units do not hide those of other regions", func(t *testing.T) {
		a := newRegionA(t, 2, unchanged)
		a.expect(Take{Units: 10, Reserve: true}, "admitted")
		a.expect(one, "waits")
	})
	t.Run("atEnd refuse does not ask", func(t *testing.T) {
		a := newRegionA(t, 2, func(c *Limit) { c.RejectAtEnd = true })
		a.reaches()
		a.expect(share, "admitted")
		a.expect(one, "rejected")
	})
	t.Run("atEnd refuse waits for its share", func(t *testing.T) {
		a := newRegionA(t, 2, unchanged)
		other := sharedLimit(20, 1, 1)
		other.Period.Unit, other.RejectAtEnd = Day, true
		a.SetLimits("d", nil, "")
		a.SetLimits("d", []Limit{other}, "")
		a.SetEnd(ends(a.State)[0])
		a.expect(one, "waits")
		a.reaches()
		a.expect(one, "unreachable")
	})
}

// TestIdleRegionGivesUpLostLease checks that a region without traffic, whose only lease belongs to a dead node,
// eventually reports that it has nothing left.
func TestIdleRegionGivesUpLostLease(t *testing.T) {
	a := newRegionA(t, 2, func(c *Limit) { c.Max = 2000 })
	a.expect(Take{Units: 1}, "admitted")
	rule := a.Rules("d")[0]
	lease := Report{Counter: ID{Rule: rule.ID}, Window: rule.Window, Want: 400}
	if g := a.Apply(&Batch{Node: "dead", Incarnation: 1, Seq: 1, Version: VersionCallers, Reports: []Report{lease}}).Grants[0]; g.Units == 0 {
		t.Fatal("the node got no lease")
	}
	wants := []Want{{Target: Target{Owner: "d", Name: rule.Limit.Name(), Window: rule.Ends}, LimitValue: 2000, Used: 1000, Last: true}}
	for number := uint64(1); len(a.Unsettled(wants)) > 0; number++ {
		if number > 100 {
			t.Fatalf("the region never becomes empty: %+v", a.Readings("d", 0)[0])
		}
		a.Advance(a.Now() + askAgainAfter)
		held, _ := a.Held(wants, a.Now())
		statement := a.regions.peers["b"].heard
		a.ApplyRegions(&RegionEntry{Recall: held, Ask: &TransferRequest{From: "b", Epoch: statement.Epoch, Number: number, Wants: wants}})
		statement.Taken = number
		a.ApplyRegions(&RegionEntry{Heard: &statement})
	}
	if r := a.Readings("d", 0)[0]; r.Lost != 400 || r.Pool != 0 {
		t.Errorf("the region is empty with %+v", r)
	}
}

// TestUnitsInTransit checks that a region does not count as empty by a report that it made before it received a
// transfer, even if its confirmation overtakes the report.
func TestUnitsInTransit(t *testing.T) {
	a := newRegionA(t, 2, func(*Limit) {})
	rule, statement := a.Rules("d")[0], a.regions.peers["b"].heard
	wants := []Want{{Target: Target{Owner: "d", Name: rule.Limit.Name(), Window: a.rules[rule.ID].ends}, LimitValue: 20, Used: 10, Last: true}}
	a.ApplyRegions(&RegionEntry{Ask: &TransferRequest{From: "b", Epoch: statement.Epoch, Number: 1, Wants: wants}})
	if again := a.Unconfirmed("b"); again == nil || again.Given[0].Units != 10 || len(a.Unsettled(wants)) != 1 {
		t.Fatalf("after giving all its units, the region would resend %+v and report %v as unsettled", again, a.Unsettled(wants))
	}
	a.expect(Take{Units: 1}, "waits")
	statement.Taken = 1
	a.ApplyRegions(&RegionEntry{Heard: &statement})
	if a.Unconfirmed("b") != nil || len(a.Unsettled(wants)) != 0 {
		t.Fatal("the units are still in transit after the confirmation")
	}
	a.settle("b") // reported with Taken 0
	a.expect(Take{Units: 1}, "waits")
	a.ApplyRegions(&RegionEntry{Stock: &Stock{From: "b", Taken: 1, Empty: []Target{wants[0].Target}}})
	a.expect(Take{Units: 1}, "rejected")
}

// TestOverflowWaitsForShares checks that callers beyond MaxCallers get nothing from other regions, but are not
// rejected while this region's share is still unknown.
func TestOverflowWaitsForShares(t *testing.T) {
	limit := sharedLimit(20, 1, 1)
	limit.By, limit.MaxCallers = "ip", 1
	s := NewState()
	s.Upgrade(VersionCaps)
	s.SetMembers(1)
	s.Advance(100 * 3_600_000)
	s.ApplyRegions(&RegionEntry{Self: "a", Linked: []string{"b"}})
	s.SetLimits("d", []Limit{limit}, "")
	s.SetEnd(ends(s)[0])
	seq := uint64(0)
	request := func(caller byte) Decision {
		seq++
		take := Take{Items: []Item{{ID: ID{Rule: s.Rules("d")[0].ID, Caller: Digest{caller}}}}, N: 1, Units: 1}
		return s.Apply(&Batch{Node: "n", Incarnation: 1, Seq: seq, Version: VersionCallers, Takes: []Take{take}}).Decisions[0]
	}
	for caller := range byte(3) {
		if d := request(caller + 1); d.Decided > 0 || !d.AwaitsRegions {
			t.Errorf("caller %d: %+v", caller+1, d)
		}
	}
}

// TestRecall checks that a region recalls its leases before responding to a region that has nothing left. If
// its window has not started, the response waits until it does.
func TestRecall(t *testing.T) {
	limit := sharedLimit(100, 1, 1)
	_, b := twoRegions(limit)
	id, seq := ID{Rule: b.Rules("d")[0].ID}, uint64(0)
	report := func(r Report) Grant {
		seq++
		r.Counter = id
		b.BeginBatches(Params{LeaseMillis: 200, MinLease: 2})
		return b.Apply(&Batch{Node: "n", Incarnation: 1, Seq: seq, Version: VersionCallers, Reports: []Report{r}}).Grants[0]
	}
	takeShared(b, &seq, 20)
	g := report(Report{Want: 100})
	window := report(Report{Window: g.Window, Want: 100, Renew: true}).Window
	leased := b.Readings("d", 0)[0].Leased
	if leased <= 15 {
		t.Fatalf("the node holds %d units of 30", leased)
	}
	want := Want{Target: Target{Owner: "d", Name: limit.Name(), Window: b.Readings("d", 0)[0].WindowEnds}, LimitValue: 100, Used: 50, Last: true}
	held, coming := b.Held([]Want{want}, b.Now())
	if !reflect.DeepEqual(held, []Target{want.Target}) || coming {
		t.Fatalf("nodes must give back %+v, %t", held, coming)
	}
	if held, _ := b.Held([]Want{{Target: want.Target, LimitValue: 100, Used: 50}}, b.Now()); held != nil {
		t.Error("a region that has units left gets those of nodes")
	}
	b.ApplyRegions(&RegionEntry{Recall: held})
	held, coming = b.Held([]Want{want}, b.Now())
	if len(held) != 0 || !coming {
		t.Errorf("while the node gives back: %+v, %t", held, coming)
	}
	report(Report{Window: window, Back: leased})
	held, coming = b.Held([]Want{want}, b.Now())
	if len(held) != 0 || coming {
		t.Errorf("when the node has given back: %+v, %t", held, coming)
	}

	next := want
	next.Window += 3_600_000
	_, coming = b.Held([]Want{next}, want.Window-earlyWithin-1)
	if coming {
		t.Error("a response waits long for the next window")
	}
	_, coming = b.Held([]Want{next}, want.Window-earlyWithin)
	if !coming {
		t.Error("a response does not wait for a window that is about to begin")
	}
	_, coming = b.Held([]Want{next}, want.Window)
	if coming {
		t.Error("a response waits for a window that has begun")
	}
}

// TestResponsesToEarlierRequest checks that responses to an earlier transfer request do not end the wait for
// the latest one.
func TestResponsesToEarlierRequest(t *testing.T) {
	a, _ := twoRegions(sharedLimit(1000, 1, 1))
	var seq uint64
	takeShared(a, &seq, 375)
	earlier := a.TakeWants()[0]
	a.Advance(a.Now() + 5)
	takeShared(a, &seq, 126)
	last := a.TakeWants()
	a.ApplyRegions(&RegionEntry{Settled: []Settled{{earlier.Target, earlier.Asked}}})
	takeShared(a, &seq, 1)
	if a.Rules("d")[0].Phase == Exhausted {
		t.Error("a request is rejected while the last transfer request is pending")
	}
	a.ApplyRegions(&RegionEntry{Settled: []Settled{{earlier.Target, last[len(last)-1].Asked}}})
	takeShared(a, &seq, 1)
	if a.Rules("d")[0].Phase != Exhausted {
		t.Error("after all responses, no request is rejected")
	}
}
