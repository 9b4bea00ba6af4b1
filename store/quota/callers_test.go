package quota

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	_ "github.com/tollgate/tollgate/store/testutil/seeded"
)

// caller returns the digest of the n-th caller.
func caller(n uint64) (d Digest) {
	binary.BigEndian.PutUint64(d[:], n)
	d[15] = 1
	return d
}

// callerTake returns n requests from one caller, which count against a per-caller rule and the other, global
// rules.
func callerTake(n uint32, rule, callerID uint64, others ...uint64) Take {
	t := take(n)
	for _, id := range append([]uint64{rule}, others...) {
		item := Item{ID: counterID(id)}
		if id == rule {
			item.ID.Caller = caller(callerID)
		}
		t.Items = append(t.Items, item)
	}
	return t
}

// applyTake applies one Take and returns the decision.
func (f *fixture) applyTake(t Take) Decision {
	f.t.Helper()
	return f.send("n1", Batch{Takes: []Take{t}}).Decisions[0]
}

// strictFixture returns a fixture whose windows are strict from the first request.
func strictFixture(t *testing.T, limits ...Limit) *fixture {
	return &fixture{newStrictState(limits...), t, map[string]uint64{}}
}

// TestCallersCountByThemselves checks that each caller gets the full limit, with a counter that exists from its
// first request until its window ends.
func TestCallersCountByThemselves(t *testing.T) {
	f := strictFixture(t, byIP(2))
	f.expectDecision("one", f.applyTake(callerTake(3, 1, 1)), 3, 2)
	f.Advance(f.Now() + 30_000)
	f.expectDecision("another", f.applyTake(callerTake(1, 1, 2)), 1, 1)
	if n := f.Readings("d", 0)[0].Callers; n != 2 {
		t.Errorf("%d callers", n)
	}
	f.Advance(f.Now() + 30_000)
	f.expectDecision("the first, in its next window", f.applyTake(callerTake(1, 1, 1)), 1, 1)
	f.Advance(f.Now() + 60_000)
	f.BeginBatches(strictParams)
	if n := f.Readings("d", 0)[0].Callers; n != 0 || f.sweep.Len() != 0 {
		t.Errorf("%d callers at the end", n)
	}
}

// TestCallersBeyond checks that callers beyond MaxCallers share a counter with the lowest limit. During the
// shared window, new callers get no counter and existing callers keep theirs.
func TestCallersBeyond(t *testing.T) {
	limit := byIP(5)
	limit.Plans = []Plan{{Name: "free", Max: 3}}
	limit.By = ByConsumer
	f := strictFixture(t, limit)
	for callerID := range uint64(3) {
		f.expectDecision("with a counter", f.applyTake(callerTake(1, 1, callerID)), 1, 1)
	}
	f.Advance(f.Now() + 1000)
	f.expectDecision("one beyond", f.applyTake(callerTake(2, 1, 8)), 2, 2)
	f.expectDecision("another beyond", f.applyTake(callerTake(2, 1, 9)), 2, 1)
	f.expectDecision("one with a counter", f.applyTake(callerTake(5, 1, 0)), 5, 4)
	if events := f.TakeEvents(); len(events) != 1 || events[0].Percent != 0 || !events[0].Shared || !f.Readings("d", 0)[0].Shared {
		t.Errorf("%+v are told", events)
	}
	f.Advance(f.Now() + 59_500) // the three callers' windows have ended, but the shared one has not
	f.expectDecision("there is room", f.applyTake(callerTake(1, 1, 8)), 1, 0)
	f.Advance(f.Now() + 500)
	f.expectDecision("the shared window is over", f.applyTake(callerTake(5, 1, 8)), 5, 5)
	if r := f.Readings("d", 0)[0]; r.Shared || r.Callers != 1 {
		t.Errorf("%+v", r)
	}
}

// TestWhoIsCharged checks that a request rejected by a per-caller limit counts against no other limit. One
// rejected by a global limit counts against the other global limits, and creates no caller.
func TestWhoIsCharged(t *testing.T) {
	f := strictFixture(t, byIP(2), windowLimit("", 10, 60), windowLimit("e", 4, 60)) // rules 1, 2, 3
	used := func(name string, all, endpoint uint64) {
		t.Helper()
		r := f.Readings("d", 0)
		if r[0].Used != all || r[2].Used != endpoint {
			t.Errorf("%s: %d and %d are used, want %d and %d", name, r[0].Used, r[2].Used, all, endpoint)
		}
	}
	f.expectDecision("a caller's limit", f.applyTake(callerTake(5, 1, 1, 2, 3)), 5, 2)
	used("refused by the caller's", 2, 2)
	dec := f.applyTake(callerTake(5, 1, 1, 2, 3))
	f.expectDecision("again", dec, 5, 0)
	if !dec.ByCaller {
		t.Error("the decision doesn't name a per-caller limit")
	}
	used("again", 2, 2)
	f.expectDecision("the endpoint is used up", f.applyTake(take(3, 2, 3)), 3, 2)
	used("refused by the endpoint", 5, 4)
	f.expectDecision("a new caller", f.applyTake(callerTake(2, 1, 7, 2, 3)), 2, 0)
	used("counts on the domain", 7, 4)
	if n := f.Readings("d", 0)[1].Callers; n != 1 {
		t.Errorf("%d callers, want the first alone", n)
	}
}

// TestPlans checks that a window uses the highest limit of any plan that the caller had during it, even if it
// was exhausted. A downgrade takes effect in the next window.
func TestPlans(t *testing.T) {
	limit := byIP(2)
	limit.By, limit.Plans = ByConsumer, []Plan{{Name: "pro", Max: 5}}
	f := strictFixture(t, limit)
	onPlan := func(n uint32, limit uint64) Take {
		c := callerTake(n, 1, 1)
		c.Items[0].LimitValue = limit
		return c
	}
	f.expectDecision("no plan", f.applyTake(onPlan(3, 2)), 3, 2)
	before := f.rules[1].peek(caller(1)).window
	f.expectDecision("pro", f.applyTake(onPlan(2, 5)), 2, 2)
	after := f.rules[1].peek(caller(1)).window
	if after.windowID == before.windowID || after.ends != before.ends {
		t.Errorf("the exhausted window goes on as %+v, was %+v", after, before)
	}
	f.expectDecision("no plan again", f.applyTake(onPlan(2, 2)), 2, 1)
	f.Advance(f.Now() + 60_000)
	f.expectDecision("in the next window", f.applyTake(onPlan(3, 2)), 3, 2)
}

// TestRaisedByDeployment checks that a deployment raises an exhausted window's limit while keeping its end and
// usage. At older feature levels, the new limit takes effect in the next window.
func TestRaisedByDeployment(t *testing.T) {
	all, perCaller := windowLimit("", 3, 60), byIP(3)
	for _, one := range []struct {
		name  string
		limit Limit
		take  func(n uint32) Take
	}{
		{"all calls", all, func(n uint32) Take { return take(n, 1) }},
		{"a caller", perCaller, func(n uint32) Take { return callerTake(n, 1, 1) }},
	} {
		for _, v := range []Version{VersionCallers, VersionCommonLeases} {
			f := strictFixture(t, one.limit)
			f.Upgrade(v)
			f.expectDecision(one.name, f.applyTake(one.take(5)), 5, 3)
			raised := one.limit
			raised.Max = 10
			f.SetLimits("d", []Limit{raised}, "")
			if v == VersionCallers {
				f.expectDecision(one.name+", older rules", f.applyTake(one.take(9)), 9, 0)
				continue
			}
			f.expectDecision(one.name+", raised", f.applyTake(one.take(9)), 9, 7)
			f.SetLimits("d", []Limit{one.limit}, "")
			f.expectDecision(one.name+", lowered", f.applyTake(one.take(1)), 1, 0)
			f.SetLimits("d", []Limit{raised}, "")
			f.expectDecision(one.name+", raised to what is used", f.applyTake(one.take(1)), 1, 0)
		}
	}
}

func withCost(units uint32, reserve bool, t Take) Take {
	t.Units, t.Reserve = units, reserve
	return t
}

// TestCost checks that once a request is definitively rejected for lack of units, so are all that cost as much
// or more. Cheaper requests are still admitted.
func TestCost(t *testing.T) {
	f := strictFixture(t, windowLimit("", 10, 60))
	f.expectDecision("two of four", f.applyTake(withCost(4, false, take(3, 1))), 3, 2)
	f.giveBackOne(t)
	f.expectDecision("as much again, though there is room", f.applyTake(withCost(4, false, take(1, 1))), 1, 0)
	f.expectDecision("more", f.applyTake(withCost(5, false, take(1, 1))), 1, 0)
	f.expectDecision("cheaper", f.applyTake(withCost(3, false, take(1, 1))), 1, 1)
	f.expectDecision("one each", f.applyTake(take(9, 1)), 9, 3)
	if r := f.Readings("d", 0)[0]; r.Used != 10 || r.Phase != Exhausted {
		t.Errorf("%+v", r)
	}
}

// giveBackOne returns one request's four units.
func (f *fixture) giveBackOne(t *testing.T) {
	t.Helper()
	f.send("n1", Batch{Returns: []Return{{counterID(1), f.rules[1].total.window.windowID, 4}}})
	if r := f.Readings("d", 0)[0]; r.Used != 4 {
		t.Fatalf("%+v", r)
	}
}

// TestReservations checks that a rejection is only temporary while reserved units could still pay for the
// request. Settled units are returned unless the window is exhausted. The reservations of a dead holder count
// as used.
func TestReservations(t *testing.T) {
	f := strictFixture(t, windowLimit("", 100, 60))
	f.expectDecision("80 reserved", f.applyTake(withCost(40, true, take(2, 1))), 2, 2)
	dec := f.applyTake(withCost(40, true, take(1, 1)))
	f.expectDecision("for now", dec, 1, 0)
	if dec.RetryAfter != 1000 {
		t.Errorf("%+v", dec)
	}
	window := f.rules[1].total.window.windowID
	f.send("n1", Batch{Settles: []Settle{{counterID(1), window, 40, 35, 0}}})
	f.expectDecision("there is room now", f.applyTake(withCost(40, true, take(1, 1))), 1, 1)
	f.expectReserved(t, 85, 80)
	f.send("n1", Batch{Settles: []Settle{{counterID(1), window, 40, 0, 3}}})
	f.expectReserved(t, 88, 40)
	dec = f.applyTake(withCost(53, false, take(1, 1)))
	f.expectDecision("more than could come back", dec, 1, 0)
	if dec.RetryAfter != 60_000 {
		t.Errorf("%+v", dec)
	}
	f.expectDecision("all that is left", f.applyTake(take(13, 1)), 13, 12)
	f.expectReserved(t, 100, 40)
	if p := f.Readings("d", 0)[0].Phase; p == Exhausted {
		t.Error("exhausted, with 40 units that may come back")
	}
	f.Apply(&Batch{Node: "n1", Incarnation: 2, Seq: 1}) // the process with the reservation is gone
	f.seqs["n2"] = 0
	f.expectDecision("nothing comes back", f.send("n2", Batch{Takes: []Take{take(1, 1)}}).Decisions[0], 1, 0)
	if p := f.Readings("d", 0)[0].Phase; p != Exhausted {
		t.Errorf("%v", p)
	}
}

func (f *fixture) expectReserved(t *testing.T, used, reserved uint64) {
	t.Helper()
	if r := f.Readings("d", 0)[0]; r.Used != used || r.Reserved != reserved {
		t.Errorf("%d used, %d reserved, want %d and %d", r.Used, r.Reserved, used, reserved)
	}
}

// TestReset checks that the first request after a reset opens a new window, and that late reports on the old
// window change nothing.
func TestReset(t *testing.T) {
	f := strictFixture(t, windowLimit("", 5, 60), byIP(2))
	f.expectDecision("five", f.applyTake(take(6, 1)), 6, 5)
	formerID := f.rules[1].total.window.windowID
	if err := f.Reset(Target{Owner: "d", Window: formerID}); !errors.Is(err, ErrNoLimit) {
		t.Errorf("no such limit: %v", err)
	}
	target := Target{Owner: "d", Name: LimitName{ResetSeconds: 60}, Window: formerID}
	if err := f.Reset(target); err != nil {
		t.Fatal(err)
	}
	if err := f.Reset(target); !errors.Is(err, ErrWindow) {
		t.Errorf("again: %v", err)
	}
	f.expectDecision("five more, in the same millisecond", f.applyTake(take(6, 1)), 6, 5)
	f.send("n1", Batch{Returns: []Return{{counterID(1), formerID, 3}}})
	f.expectDecision("late returns", f.applyTake(take(1, 1)), 1, 0)
	f.expectDecision("a caller", f.applyTake(callerTake(2, 2, 1)), 2, 2)
	target = Target{Owner: "d", Name: LimitName{ResetSeconds: 60, By: ByIP}, Caller: caller(1)}
	if err := f.Reset(target); err != nil {
		t.Fatal(err)
	}
	f.expectDecision("a caller, reset", f.applyTake(callerTake(3, 2, 1)), 3, 2)
}

// TestAdjust checks that an adjustment takes effect immediately and survives a deployment. An exhausted window
// continues under a new window ID.
func TestAdjust(t *testing.T) {
	f := strictFixture(t, windowLimit("", 5, 60))
	f.expectDecision("five", f.applyTake(take(6, 1)), 6, 5)
	formerID := f.rules[1].total.window.windowID
	target := Target{Owner: "d", Name: LimitName{ResetSeconds: 60}, Window: formerID}
	if err := f.Adjust(target, 3); err != nil {
		t.Fatal(err)
	}
	if err := f.Adjust(target, 3); !errors.Is(err, ErrWindow) {
		t.Errorf("repeated: %v", err)
	}
	f.expectDecision("three more", f.applyTake(take(2, 1)), 2, 2)
	f.SetLimits("d", []Limit{windowLimit("", 6, 60)}, "")
	f.expectDecision("six and three", f.applyTake(take(4, 1)), 4, 2)
	target.Window = 0
	if err := f.Adjust(target, -100); err != nil {
		t.Fatal(err)
	}
	f.expectDecision("nothing", f.applyTake(take(1, 1)), 1, 0)
	f.Advance(f.Now() + 60_000)
	f.expectDecision("in the next window", f.applyTake(take(7, 1)), 7, 6)
}

// TestCalendar checks that a calendar window ends when the log says so, including for callers. Requests stay
// undecided until the end is known.
func TestCalendar(t *testing.T) {
	monthly := Limit{Max: 3, Period: Period{Month, "Asia/Seoul"}}
	perCaller := Limit{Max: 2, Period: Period{Day, "UTC"}, By: ByIP, MaxCallers: 10}
	f := strictFixture(t, monthly, perCaller)
	f.expectDecision("nobody knows", f.applyTake(take(1, 1)), 0, 0)
	due, periods := f.CalendarDue(f.Now(), 10)
	if len(due) != 2 || periods[0] != monthly.Period {
		t.Fatalf("%+v %+v are due", due, periods)
	}
	f.SetEnd(CalendarEnd{1, f.Now()}) // in the past: ignored
	f.expectDecision("nobody knows better", f.applyTake(take(1, 1)), 0, 0)
	f.SetEnd(CalendarEnd{1, f.Now() + 5000})
	f.SetEnd(CalendarEnd{1, f.Now() + 9000}) // ignored, because the known window has not ended
	f.SetEnd(CalendarEnd{2, f.Now() + 2000})
	f.expectDecision("known", f.applyTake(take(4, 1)), 4, 3)
	f.expectDecision("a caller", f.applyTake(callerTake(3, 2, 1)), 3, 2)
	f.Advance(f.Now() + 2000)
	f.expectDecision("the caller's day is over", f.applyTake(callerTake(1, 2, 1)), 0, 0)
	f.SetEnd(CalendarEnd{2, f.Now() + 2000})
	f.expectDecision("the next", f.applyTake(callerTake(3, 2, 1)), 3, 2)
	f.Advance(f.Now() + 2999)
	f.expectDecision("the month runs", f.applyTake(take(1, 1)), 1, 0)
	f.Advance(f.Now() + 1)
	f.expectDecision("and is over", f.applyTake(take(1, 1)), 0, 0)
	if due, _ := f.CalendarDue(f.Now(), 10); len(due) != 2 {
		t.Errorf("%+v are due", due)
	}
}

// TestShadow checks that a shadow limit keeps counting beyond its value, and reports the excess.
func TestShadow(t *testing.T) {
	limit := windowLimit("", 5, 60)
	limit.Shadow = true
	f := strictFixture(t, limit)
	f.send("n1", Batch{Charges: []Charge{{Counter: counterID(1), N: 5}}})
	if r := f.Readings("d", 0)[0]; r.Used != 5 || r.Phase == Exhausted {
		t.Errorf("%+v", r)
	}
	f.send("n1", Batch{Charges: []Charge{{Counter: counterID(1), N: 3}}})
	if r := f.Readings("d", 0)[0]; r.Used != 8 || r.Phase != Exhausted {
		t.Errorf("%+v", r)
	}
}

// TestAlerts checks that a window produces one event per alert.
func TestAlerts(t *testing.T) {
	limit := byIP(10)
	limit.Alerts = []uint8{50, 100}
	f := strictFixture(t, limit)
	for i, want := range []string{"", "\x32", "\x64", "", "\x32\x64"} {
		if i == 4 {
			f.Advance(f.Now() + 60_000)
		}
		f.applyTake(callerTake([]uint32{4, 4, 4, 4, 10}[i], 1, 1))
		var got []uint8
		for _, e := range f.TakeEvents() {
			got = append(got, e.Percent)
		}
		if string(got) != want {
			t.Errorf("after %d: %v, want %q", i, got, want)
		}
	}
}

// TestSignaturesAreGoodOnce checks that each signature is accepted only once while its timestamp is valid, even
// if the plugin's clockSkew changes.
func TestSignaturesAreGoodOnce(t *testing.T) {
	f := strictFixture(t)
	use := func(name string, callerID uint64, at int64, want SignatureResult) {
		t.Helper()
		if got := f.send("n1", Batch{Signatures: []SignatureUse{{"d", caller(callerID), at}}}).Signatures[0]; got != want {
			t.Errorf("%s: %d, want %d", name, got, want)
		}
	}
	now := f.Now()
	use("not deployed", 1, now, SignatureSuperseded)
	f.SetSingleUse("d", true, 60_000)
	use("the first", 1, now, SignatureAccepted)
	use("the second", 1, now, SignatureRejected)
	use("another", 2, now, SignatureAccepted)
	use("the oldest that may be", 3, now-64_999, SignatureAccepted)
	use("too old", 4, now-65_000, SignatureRejected)
	use("the newest that may be", 5, now+65_000, SignatureAccepted)
	use("too new", 6, now+65_001, SignatureRejected)
	f.SetSingleUse("d", false, 0)
	f.SetSingleUse("d", true, 60_000)
	use("after a deploy without", 1, now, SignatureRejected)
	f.Advance(now + 64_999)
	use("at the edge", 1, now, SignatureRejected)
	f.Advance(now + 65_000)
	f.BeginBatches(strictParams)
	if n := f.State.signatures.count; n != 1 {
		t.Errorf("%d are kept, want only the latest", n)
	}
	f.SetSingleUse("d", true, 600_000)
	use("forgotten, by a wider skew", 1, now, SignatureRejected)
	use("the newest, still", 5, now+65_000, SignatureRejected)
	f.SetSingleUse("d", false, 0)
	f.Advance(now + 1<<40)
	f.BeginBatches(strictParams)
	f.BeginBatches(strictParams)
	if n := f.State.signatures.apis.Len(); n != 0 {
		t.Errorf("%d APIs are kept", n)
	}
}

// TestLeasedCallers checks that per-caller units are leased like global ones. A caller is removed when its
// window ends, even if units are still leased.
func TestLeasedCallers(t *testing.T) {
	f := newFixture(t, 3, Limit{Max: 1000, ResetSeconds: 60, By: ByIP, MaxCallers: 10})
	id := ID{1, caller(1)}
	if g := f.send("n1", Batch{Reports: []Report{{Counter: id, Want: 10}}}).Grants[0]; g.Units != 0 {
		t.Errorf("without a window: %+v", g)
	}
	f.applyTake(callerTake(1, 1, 1))
	g := f.send("n1", Batch{Reports: []Report{{Counter: id, Want: 10}}}).Grants[0]
	if g.Units != 10 || f.rules[1].callers.busy.Len() != 1 {
		t.Errorf("%+v", g)
	}
	g = f.send("n1", Batch{Reports: []Report{{Counter: id, Window: g.Window, Spent: 4, Back: 6}}}).Grants[0]
	if w := f.rules[1].peek(caller(1)).window; g.Units != 0 || w.used != 5 || f.rules[1].callers.resting.Len() != 1 || f.rules[1].callers.busy.Len() != 0 {
		t.Errorf("%+v, %+v", g, w)
	}
	g = f.send("n1", Batch{Reports: []Report{{Counter: id, Want: 10}}}).Grants[0]
	f.Advance(f.Now() + 60_000)
	f.BeginBatches(testLeases)
	f.applyTake(callerTake(1, 1, 1))
	f.send("n1", Batch{Reports: []Report{{Counter: id, Window: g.Window, Spent: 4, Back: 6}}, Returns: []Return{{id, g.Window, 5}}})
	if w := f.rules[1].peek(caller(1)).window; w.used != 1 {
		t.Errorf("late words count: %+v", w)
	}
}

// TestCallersByRandom applies random batches to rules of every kind. It checks that a state restored at any
// point has identical bytes, that snapshots are unaffected by being written later, and that no window exceeds
// its limit.
func TestCallersByRandom(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := newReplicaPair(t)
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			p.step()
		}
		p.end()
	})
}

// replicaPair drives two replicas. One of them is restored from a snapshot now and then.
type replicaPair struct {
	t            *rapid.T
	s, other     *State
	seq          uint64
	shots        []*Snapshot
	were         [][]byte
	admitted     map[int64]uint64 // by window
	highestLimit map[int64]uint64
	// From VersionCommonLeases on, callers' windows last an hour and are recorded.
	version Version
	seconds uint32
	// all, ip and consumer are the IDs of the rules.
	all, ip, consumer uint64
}

func newReplicaPair(t *rapid.T) *replicaPair {
	p := &replicaPair{t: t, s: NewState(), other: NewState(), admitted: map[int64]uint64{}, highestLimit: map[int64]uint64{}, version: VersionCallers, seconds: 2}
	if p.pick(2) == 0 {
		p.version, p.seconds = VersionCommonLeases, 3600
	}
	p.both(func(s *State) {
		s.Upgrade(p.version)
		s.SetMembers(2)
		s.Advance(1_000_000_000)
	})
	p.deploy()
	return p
}

func (p *replicaPair) both(do func(*State)) {
	do(p.s)
	do(p.other)
}

func (p *replicaPair) pick(n int) int { return rapid.IntRange(0, n-1).Draw(p.t, "pick") }

func (p *replicaPair) deploy() {
	limit := func() uint64 { return uint64(5 + p.pick(40)) }
	list := []Limit{
		windowLimit("", 10*limit(), 3),
		{Max: limit(), ResetSeconds: p.seconds, By: ByIP, MaxCallers: 3},
		{Max: limit(), Period: Period{Minute, "UTC"}, By: ByConsumer, MaxCallers: 4, Plans: []Plan{{Name: "pro", Max: 60}}, Alerts: []uint8{80}},
	}
	if p.version >= VersionCommonLeases {
		list[2].Period.Unit = Hour
	}
	renew := p.version >= VersionCommonLeases && p.pick(3) == 0 // replace the limits with new ones
	p.both(func(s *State) {
		if renew {
			s.SetLimits("d", nil, "salt")
		}
		s.SetLimits("d", list, "salt")
	})
	for _, r := range p.s.Rules("d") {
		switch r.By {
		case ByAll:
			p.all = r.ID
		case ByIP:
			p.ip = r.ID
		case ByConsumer:
			p.consumer = r.ID
		}
	}
}

// record takes the records of both replicas, which must be equal.
func (p *replicaPair) record() {
	list := p.s.TakeRecords()
	if other := p.other.TakeRecords(); !slices.Equal(list, other) {
		p.t.Fatalf("the replica that was restored records\n%+v, the other\n%+v", other, list)
	}
}

func (p *replicaPair) step() {
	p.record() // the store takes them after each command
	switch p.pick(8) {
	case 0:
		ms := int64(p.pick(1500))
		if p.version >= VersionCommonLeases && p.pick(3) == 0 {
			ms = int64([]int{11_000, 61_000, 3_600_000}[p.pick(3)])
		}
		p.both(func(s *State) { s.Advance(s.Now() + ms) })
	case 1:
		p.shots = append(p.shots, p.s.Snapshot())
		p.were = append(p.were, p.s.Append(nil))
	case 2:
		restored, err := DecodeState(p.other.Append(nil), p.version)
		if err != nil {
			p.t.Fatal(err)
		}
		p.other = restored
	case 3:
		p.deploy()
	case 4:
		target := Target{Owner: "d", Name: LimitName{ResetSeconds: p.seconds, By: ByIP}, Caller: caller(uint64(p.pick(5)))}
		add := int64(p.pick(30)) - 10
		adjust := p.pick(2) == 0
		p.both(func(s *State) {
			if adjust {
				_ = s.Adjust(target, add)
			} else {
				_ = s.Reset(target)
			}
		})
	default:
		p.batch()
	}
}

func (p *replicaPair) batch() {
	p.seq++
	f := &Batch{Node: "n1", Incarnation: 1, Seq: p.seq, Version: VersionCallers}
	for range 1 + p.pick(3) {
		t := Take{N: uint32(1 + p.pick(12)), Units: uint32(1 + p.pick(3)), Reserve: p.pick(4) == 0, Items: []Item{{ID: counterID(p.all)}}}
		for _, rule := range []uint64{p.ip, p.consumer} {
			if p.pick(2) == 0 {
				item := Item{ID: ID{rule, caller(uint64(p.pick(6)))}}
				if rule == p.consumer {
					item.LimitValue = []uint64{20, 60}[p.pick(2)]
				}
				t.Items = append(t.Items, item)
			}
		}
		f.Takes = append(f.Takes, t)
	}
	id := ID{p.ip, caller(uint64(p.pick(6)))}
	var window int64
	if c := p.s.rules[p.ip].peek(id.Caller); c != nil {
		window = c.window.windowID
	}
	f.Reports = append(f.Reports, Report{Counter: id, Window: window, Spent: uint64(p.pick(3)), Back: uint64(p.pick(3)), Want: uint32(p.pick(6))})
	end := CalendarEnd{p.consumer, p.s.Now() + 700}
	var results [2]Result
	for i, s := range []*State{p.s, p.other} {
		s.SetEnd(end)
		s.BeginBatches(Params{LeaseMillis: 50, MinLease: 2})
		results[i] = s.Apply(f)
	}
	p.record()
	if got, want := results[1].Append(nil), results[0].Append(nil); !bytes.Equal(got, want) {
		p.t.Fatalf("the replica that was restored returns\n%+v, the other\n%+v", results[1], results[0])
	}
	for i, d := range results[0].Decisions {
		for _, taken := range d.Taken {
			if taken.Window == 0 {
				continue
			}
			p.highestLimit[taken.Window] = max(p.highestLimit[taken.Window], taken.Max)
			p.admitted[taken.Window] += uint64(d.Admitted) * uint64(f.Takes[i].Units)
			if p.admitted[taken.Window] > p.highestLimit[taken.Window] {
				p.t.Fatalf("window %d admits %d of %d", taken.Window, p.admitted[taken.Window], p.highestLimit[taken.Window])
			}
		}
	}
}

func (p *replicaPair) end() {
	if !bytes.Equal(p.s.Append(nil), p.other.Append(nil)) {
		p.t.Fatal("the replicas differ")
	}
	for i, shot := range p.shots {
		var buf bytes.Buffer
		_, _ = shot.WriteTo(&buf)
		if !bytes.Equal(buf.Bytes(), p.were[i]) {
			p.t.Fatalf("snapshot %d has changed", i)
		}
	}
	for range 20 { // all windows end, and are recorded
		p.both(func(s *State) {
			s.Advance(s.Now() + 3_700_000)
			s.BeginBatches(strictParams)
		})
		p.record()
	}
	if n, looks, retired := p.s.ended.Len(), p.s.checks.Len(), len(p.s.retired); n+looks+retired != 0 {
		p.t.Fatalf("%d windows, %d looks and %d rules are left forever", n, looks, retired)
	}
	for id, r := range p.s.rules {
		if r.callers != nil && r.callers.ends.Len() != r.callers.count() {
			p.t.Fatalf("rule %d has %d callers, and %d ends", id, r.callers.count(), r.callers.ends.Len())
		}
	}
}

// TestGoneCallersAreLetGo checks that deciding a caller's request does not keep a removed rule and all its
// callers in memory.
func TestGoneCallersAreLetGo(t *testing.T) {
	f := strictFixture(t, byIP(5))
	f.expectDecision("a call", f.applyTake(callerTake(1, 1, 1)), 1, 1)
	f.SetLimits("d", nil, "")
	f.applyTake(callerTake(1, 1, 1)) // superseded
	for _, c := range f.spares.all {
		if c.rule != nil {
			t.Errorf("rule %d is kept", c.rule.id)
		}
	}
}
