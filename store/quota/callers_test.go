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

// calling returns n requests from one caller, which count against a per-caller rule and the other, global
// rules.
func calling(n uint32, rule, who uint64, others ...uint64) Take {
	t := take(n)
	for _, id := range append([]uint64{rule}, others...) {
		item := Item{ID: of(id)}
		if id == rule {
			item.ID.Caller = caller(who)
		}
		t.Items = append(t.Items, item)
	}
	return t
}

// decides applies one Take and returns the decision.
func (d *desk) decides(t Take) Decision {
	d.t.Helper()
	return d.from("n1", Batch{Takes: []Take{t}}).Decisions[0]
}

// strictDesk returns a desk whose windows are strict from the first request.
func strictDesk(t *testing.T, limits ...Limit) *desk {
	return &desk{machine(limits...), t, map[string]uint64{}}
}

// TestCallersCountByThemselves checks that each caller gets the full limit, with a counter that exists from its
// first request until its window ends.
func TestCallersCountByThemselves(t *testing.T) {
	d := strictDesk(t, byIP(2))
	d.says("one", d.decides(calling(3, 1, 1)), 3, 2)
	d.Advance(d.Now() + 30_000)
	d.says("another", d.decides(calling(1, 1, 2)), 1, 1)
	if n := d.Readings("d", 0)[0].Callers; n != 2 {
		t.Errorf("%d callers", n)
	}
	d.Advance(d.Now() + 30_000)
	d.says("the first, in its next window", d.decides(calling(1, 1, 1)), 1, 1)
	d.Advance(d.Now() + 60_000)
	d.BeginBatches(strictly)
	if n := d.Readings("d", 0)[0].Callers; n != 0 || d.sweep.Len() != 0 {
		t.Errorf("%d callers at the end", n)
	}
}

// TestCallersBeyond checks that callers beyond MaxCallers share a counter with the lowest limit. During the
// shared window, new callers get no counter and existing callers keep theirs.
func TestCallersBeyond(t *testing.T) {
	limit := byIP(5)
	limit.Plans = []Plan{{Name: "free", Max: 3}}
	limit.By = ByConsumer
	d := strictDesk(t, limit)
	for who := range uint64(3) {
		d.says("with a counter", d.decides(calling(1, 1, who)), 1, 1)
	}
	d.Advance(d.Now() + 1000)
	d.says("one beyond", d.decides(calling(2, 1, 8)), 2, 2)
	d.says("another beyond", d.decides(calling(2, 1, 9)), 2, 1)
	d.says("one with a counter", d.decides(calling(5, 1, 0)), 5, 4)
	if events := d.TakeEvents(); len(events) != 1 || events[0].Percent != 0 || !events[0].Shared || !d.Readings("d", 0)[0].Shared {
		t.Errorf("%+v are told", events)
	}
	d.Advance(d.Now() + 59_500) // the three callers' windows have ended, but the shared one has not
	d.says("there is room", d.decides(calling(1, 1, 8)), 1, 0)
	d.Advance(d.Now() + 500)
	d.says("the shared window is over", d.decides(calling(5, 1, 8)), 5, 5)
	if r := d.Readings("d", 0)[0]; r.Shared || r.Callers != 1 {
		t.Errorf("%+v", r)
	}
}

// TestWhoIsCharged checks that a request rejected by a per-caller limit counts against no other limit. One
// rejected by a global limit counts against the other global limits, and creates no caller.
func TestWhoIsCharged(t *testing.T) {
	d := strictDesk(t, byIP(2), condition("", 10, 60), condition("e", 4, 60)) // rules 1, 2, 3
	used := func(name string, all, endpoint uint64) {
		t.Helper()
		r := d.Readings("d", 0)
		if r[0].Used != all || r[2].Used != endpoint {
			t.Errorf("%s: %d and %d are used, want %d and %d", name, r[0].Used, r[2].Used, all, endpoint)
		}
	}
	d.says("a caller's limit", d.decides(calling(5, 1, 1, 2, 3)), 5, 2)
	used("refused by the caller's", 2, 2)
	dec := d.decides(calling(5, 1, 1, 2, 3))
	d.says("again", dec, 5, 0)
	if !dec.ByCaller {
		t.Error("the decision doesn't name a per-caller limit")
	}
	used("again", 2, 2)
	d.says("the endpoint is used up", d.decides(take(3, 2, 3)), 3, 2)
	used("refused by the endpoint", 5, 4)
	d.says("a new caller", d.decides(calling(2, 1, 7, 2, 3)), 2, 0)
	used("counts on the domain", 7, 4)
	if n := d.Readings("d", 0)[1].Callers; n != 1 {
		t.Errorf("%d callers, want the first alone", n)
	}
}

// TestPlans checks that a window uses the highest limit of any plan that the caller had during it, even if it
// was exhausted. A downgrade takes effect in the next window.
func TestPlans(t *testing.T) {
	limit := byIP(2)
	limit.By, limit.Plans = ByConsumer, []Plan{{Name: "pro", Max: 5}}
	d := strictDesk(t, limit)
	by := func(n uint32, limit uint64) Take {
		c := calling(n, 1, 1)
		c.Items[0].LimitValue = limit
		return c
	}
	d.says("no plan", d.decides(by(3, 2)), 3, 2)
	before := d.rules[1].peek(caller(1)).window
	d.says("pro", d.decides(by(2, 5)), 2, 2)
	after := d.rules[1].peek(caller(1)).window
	if after.windowID == before.windowID || after.ends != before.ends {
		t.Errorf("the exhausted window goes on as %+v, was %+v", after, before)
	}
	d.says("no plan again", d.decides(by(2, 2)), 2, 1)
	d.Advance(d.Now() + 60_000)
	d.says("in the next window", d.decides(by(3, 2)), 3, 2)
}

// TestRaisedByDeployment checks that a deployment raises an exhausted window's limit while keeping its end and
// usage. At older feature levels, the new limit takes effect in the next window.
func TestRaisedByDeployment(t *testing.T) {
	all, own := condition("", 3, 60), byIP(3)
	for _, one := range []struct {
		name  string
		limit Limit
		take  func(n uint32) Take
	}{
		{"all calls", all, func(n uint32) Take { return take(n, 1) }},
		{"a caller", own, func(n uint32) Take { return calling(n, 1, 1) }},
	} {
		for _, v := range []Version{VersionCallers, VersionCommonLeases} {
			d := strictDesk(t, one.limit)
			d.Upgrade(v)
			d.says(one.name, d.decides(one.take(5)), 5, 3)
			raised := one.limit
			raised.Max = 10
			d.SetLimits("d", []Limit{raised}, "")
			if v == VersionCallers {
				d.says(one.name+", older rules", d.decides(one.take(9)), 9, 0)
				continue
			}
			d.says(one.name+", raised", d.decides(one.take(9)), 9, 7)
			d.SetLimits("d", []Limit{one.limit}, "")
			d.says(one.name+", lowered", d.decides(one.take(1)), 1, 0)
			d.SetLimits("d", []Limit{raised}, "")
			d.says(one.name+", raised to what is used", d.decides(one.take(1)), 1, 0)
		}
	}
}

func cost(units uint32, reserve bool, t Take) Take {
	t.Units, t.Reserve = units, reserve
	return t
}

// TestCost checks that once a request is definitively rejected for lack of units, so are all that cost as much
// or more. Cheaper requests are still admitted.
func TestCost(t *testing.T) {
	d := strictDesk(t, condition("", 10, 60))
	d.says("two of four", d.decides(cost(4, false, take(3, 1))), 3, 2)
	d.giveBackOne(t)
	d.says("as much again, though there is room", d.decides(cost(4, false, take(1, 1))), 1, 0)
	d.says("more", d.decides(cost(5, false, take(1, 1))), 1, 0)
	d.says("cheaper", d.decides(cost(3, false, take(1, 1))), 1, 1)
	d.says("one each", d.decides(take(9, 1)), 9, 3)
	if r := d.Readings("d", 0)[0]; r.Used != 10 || r.Phase != Exhausted {
		t.Errorf("%+v", r)
	}
}

// giveBackOne returns one request's four units.
func (d *desk) giveBackOne(t *testing.T) {
	t.Helper()
	d.from("n1", Batch{Returns: []Return{{of(1), d.rules[1].total.window.windowID, 4}}})
	if r := d.Readings("d", 0)[0]; r.Used != 4 {
		t.Fatalf("%+v", r)
	}
}

// TestReservations checks that a rejection is only temporary while reserved units could still pay for the
// request. Settled units are returned unless the window is exhausted. The reservations of a dead holder count
// as used.
func TestReservations(t *testing.T) {
	d := strictDesk(t, condition("", 100, 60))
	d.says("80 reserved", d.decides(cost(40, true, take(2, 1))), 2, 2)
	dec := d.decides(cost(40, true, take(1, 1)))
	d.says("for now", dec, 1, 0)
	if dec.RetryAfter != 1000 {
		t.Errorf("%+v", dec)
	}
	window := d.rules[1].total.window.windowID
	d.from("n1", Batch{Settles: []Settle{{of(1), window, 40, 35, 0}}})
	d.says("there is room now", d.decides(cost(40, true, take(1, 1))), 1, 1)
	d.reserved(t, 85, 80)
	d.from("n1", Batch{Settles: []Settle{{of(1), window, 40, 0, 3}}})
	d.reserved(t, 88, 40)
	dec = d.decides(cost(53, false, take(1, 1)))
	d.says("more than could come back", dec, 1, 0)
	if dec.RetryAfter != 60_000 {
		t.Errorf("%+v", dec)
	}
	d.says("all that is left", d.decides(take(13, 1)), 13, 12)
	d.reserved(t, 100, 40)
	if p := d.Readings("d", 0)[0].Phase; p == Exhausted {
		t.Error("exhausted, with 40 units that may come back")
	}
	d.Apply(&Batch{Node: "n1", Incarnation: 2, Seq: 1}) // the process with the reservation is gone
	d.seqs["n2"] = 0
	d.says("nothing comes back", d.from("n2", Batch{Takes: []Take{take(1, 1)}}).Decisions[0], 1, 0)
	if p := d.Readings("d", 0)[0].Phase; p != Exhausted {
		t.Errorf("%v", p)
	}
}

func (d *desk) reserved(t *testing.T, used, reserved uint64) {
	t.Helper()
	if r := d.Readings("d", 0)[0]; r.Used != used || r.Reserved != reserved {
		t.Errorf("%d used, %d reserved, want %d and %d", r.Used, r.Reserved, used, reserved)
	}
}

// TestReset checks that the first request after a reset opens a new window, and that late reports on the old
// window change nothing.
func TestReset(t *testing.T) {
	d := strictDesk(t, condition("", 5, 60), byIP(2))
	d.says("five", d.decides(take(6, 1)), 6, 5)
	was := d.rules[1].total.window.windowID
	if err := d.Reset(Target{Owner: "d", Window: was}); !errors.Is(err, ErrNoLimit) {
		t.Errorf("no such limit: %v", err)
	}
	target := Target{Owner: "d", Name: LimitName{ResetSeconds: 60}, Window: was}
	if err := d.Reset(target); err != nil {
		t.Fatal(err)
	}
	if err := d.Reset(target); !errors.Is(err, ErrWindow) {
		t.Errorf("again: %v", err)
	}
	d.says("five more, in the same millisecond", d.decides(take(6, 1)), 6, 5)
	d.from("n1", Batch{Returns: []Return{{of(1), was, 3}}})
	d.says("late returns", d.decides(take(1, 1)), 1, 0)
	d.says("a caller", d.decides(calling(2, 2, 1)), 2, 2)
	target = Target{Owner: "d", Name: LimitName{ResetSeconds: 60, By: ByIP}, Caller: caller(1)}
	if err := d.Reset(target); err != nil {
		t.Fatal(err)
	}
	d.says("a caller, reset", d.decides(calling(3, 2, 1)), 3, 2)
}

// TestAdjust checks that an adjustment takes effect immediately and survives a deployment. An exhausted window
// continues under a new window ID.
func TestAdjust(t *testing.T) {
	d := strictDesk(t, condition("", 5, 60))
	d.says("five", d.decides(take(6, 1)), 6, 5)
	was := d.rules[1].total.window.windowID
	target := Target{Owner: "d", Name: LimitName{ResetSeconds: 60}, Window: was}
	if err := d.Adjust(target, 3); err != nil {
		t.Fatal(err)
	}
	if err := d.Adjust(target, 3); !errors.Is(err, ErrWindow) {
		t.Errorf("repeated: %v", err)
	}
	d.says("three more", d.decides(take(2, 1)), 2, 2)
	d.SetLimits("d", []Limit{condition("", 6, 60)}, "")
	d.says("six and three", d.decides(take(4, 1)), 4, 2)
	target.Window = 0
	if err := d.Adjust(target, -100); err != nil {
		t.Fatal(err)
	}
	d.says("nothing", d.decides(take(1, 1)), 1, 0)
	d.Advance(d.Now() + 60_000)
	d.says("in the next window", d.decides(take(7, 1)), 7, 6)
}

// TestCalendar checks that a calendar window ends when the log says so, including for callers. Requests stay
// undecided until the end is known.
func TestCalendar(t *testing.T) {
	monthly := Limit{Max: 3, Period: Period{Month, "Asia/Seoul"}}
	mine := Limit{Max: 2, Period: Period{Day, "UTC"}, By: ByIP, MaxCallers: 10}
	d := strictDesk(t, monthly, mine)
	d.says("nobody knows", d.decides(take(1, 1)), 0, 0)
	due, periods := d.CalendarDue(d.Now(), 10)
	if len(due) != 2 || periods[0] != monthly.Period {
		t.Fatalf("%+v %+v are due", due, periods)
	}
	d.SetEnd(CalendarEnd{1, d.Now()}) // in the past: ignored
	d.says("nobody knows better", d.decides(take(1, 1)), 0, 0)
	d.SetEnd(CalendarEnd{1, d.Now() + 5000})
	d.SetEnd(CalendarEnd{1, d.Now() + 9000}) // ignored, because the known window has not ended
	d.SetEnd(CalendarEnd{2, d.Now() + 2000})
	d.says("known", d.decides(take(4, 1)), 4, 3)
	d.says("a caller", d.decides(calling(3, 2, 1)), 3, 2)
	d.Advance(d.Now() + 2000)
	d.says("the caller's day is over", d.decides(calling(1, 2, 1)), 0, 0)
	d.SetEnd(CalendarEnd{2, d.Now() + 2000})
	d.says("the next", d.decides(calling(3, 2, 1)), 3, 2)
	d.Advance(d.Now() + 2999)
	d.says("the month runs", d.decides(take(1, 1)), 1, 0)
	d.Advance(d.Now() + 1)
	d.says("and is over", d.decides(take(1, 1)), 0, 0)
	if due, _ := d.CalendarDue(d.Now(), 10); len(due) != 2 {
		t.Errorf("%+v are due", due)
	}
}

// TestShadow checks that a shadow limit keeps counting beyond its value, and reports the excess.
func TestShadow(t *testing.T) {
	limit := condition("", 5, 60)
	limit.Shadow = true
	d := strictDesk(t, limit)
	d.from("n1", Batch{Charges: []Charge{{Counter: of(1), N: 5}}})
	if r := d.Readings("d", 0)[0]; r.Used != 5 || r.Phase == Exhausted {
		t.Errorf("%+v", r)
	}
	d.from("n1", Batch{Charges: []Charge{{Counter: of(1), N: 3}}})
	if r := d.Readings("d", 0)[0]; r.Used != 8 || r.Phase != Exhausted {
		t.Errorf("%+v", r)
	}
}

// TestAlerts checks that a window produces one event per alert.
func TestAlerts(t *testing.T) {
	limit := byIP(10)
	limit.Alerts = []uint8{50, 100}
	d := strictDesk(t, limit)
	for i, want := range []string{"", "\x32", "\x64", "", "\x32\x64"} {
		if i == 4 {
			d.Advance(d.Now() + 60_000)
		}
		d.decides(calling([]uint32{4, 4, 4, 4, 10}[i], 1, 1))
		var got []uint8
		for _, e := range d.TakeEvents() {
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
	d := strictDesk(t)
	use := func(name string, who uint64, at int64, want SignatureResult) {
		t.Helper()
		if got := d.from("n1", Batch{Signatures: []SignatureUse{{"d", caller(who), at}}}).Signatures[0]; got != want {
			t.Errorf("%s: %d, want %d", name, got, want)
		}
	}
	now := d.Now()
	use("not deployed", 1, now, SignatureSuperseded)
	d.SetSingleUse("d", true, 60_000)
	use("the first", 1, now, SignatureAccepted)
	use("the second", 1, now, SignatureRejected)
	use("another", 2, now, SignatureAccepted)
	use("the oldest that may be", 3, now-64_999, SignatureAccepted)
	use("too old", 4, now-65_000, SignatureRejected)
	use("the newest that may be", 5, now+65_000, SignatureAccepted)
	use("too new", 6, now+65_001, SignatureRejected)
	d.SetSingleUse("d", false, 0)
	d.SetSingleUse("d", true, 60_000)
	use("after a deploy without", 1, now, SignatureRejected)
	d.Advance(now + 64_999)
	use("at the edge", 1, now, SignatureRejected)
	d.Advance(now + 65_000)
	d.BeginBatches(strictly)
	if n := d.State.signatures.count; n != 1 {
		t.Errorf("%d are kept, want only the latest", n)
	}
	d.SetSingleUse("d", true, 600_000)
	use("forgotten, by a wider skew", 1, now, SignatureRejected)
	use("the newest, still", 5, now+65_000, SignatureRejected)
	d.SetSingleUse("d", false, 0)
	d.Advance(now + 1<<40)
	d.BeginBatches(strictly)
	d.BeginBatches(strictly)
	if n := d.State.signatures.apis.Len(); n != 0 {
		t.Errorf("%d APIs are kept", n)
	}
}

// TestLeasedCallers checks that per-caller units are leased like global ones. A caller is removed when its
// window ends, even if units are still leased.
func TestLeasedCallers(t *testing.T) {
	d := newDesk(t, 3, Limit{Max: 1000, ResetSeconds: 60, By: ByIP, MaxCallers: 10})
	id := ID{1, caller(1)}
	if g := d.from("n1", Batch{Reports: []Report{{Counter: id, Want: 10}}}).Grants[0]; g.Units != 0 {
		t.Errorf("without a window: %+v", g)
	}
	d.decides(calling(1, 1, 1))
	g := d.from("n1", Batch{Reports: []Report{{Counter: id, Want: 10}}}).Grants[0]
	if g.Units != 10 || d.rules[1].callers.busy.Len() != 1 {
		t.Errorf("%+v", g)
	}
	g = d.from("n1", Batch{Reports: []Report{{Counter: id, Window: g.Window, Spent: 4, Back: 6}}}).Grants[0]
	if w := d.rules[1].peek(caller(1)).window; g.Units != 0 || w.used != 5 || d.rules[1].callers.resting.Len() != 1 || d.rules[1].callers.busy.Len() != 0 {
		t.Errorf("%+v, %+v", g, w)
	}
	g = d.from("n1", Batch{Reports: []Report{{Counter: id, Want: 10}}}).Grants[0]
	d.Advance(d.Now() + 60_000)
	d.BeginBatches(testLeases)
	d.decides(calling(1, 1, 1))
	d.from("n1", Batch{Reports: []Report{{Counter: id, Window: g.Window, Spent: 4, Back: 6}}, Returns: []Return{{id, g.Window, 5}}})
	if w := d.rules[1].peek(caller(1)).window; w.used != 1 {
		t.Errorf("late words count: %+v", w)
	}
}

// TestCallersByRandom applies random batches to rules of every kind. It checks that a state restored at any
// point has identical bytes, that snapshots are unaffected by being written later, and that no window exceeds
// its limit.
func TestCallersByRandom(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := newCrowd(t)
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			b.step()
		}
		b.end()
	})
}

// crowd drives two replicas. One of them is restored from a snapshot now and then.
type crowd struct {
	t        *rapid.T
	s, other *State
	seq      uint64
	shots    []*Snapshot
	were     [][]byte
	admitted map[int64]uint64 // by window
	most     map[int64]uint64
	// From VersionCommonLeases on, callers' windows last an hour and are recorded.
	version Version
	seconds uint32
	// all, ip and consumer are the IDs of the rules.
	all, ip, consumer uint64
}

func newCrowd(t *rapid.T) *crowd {
	b := &crowd{t: t, s: NewState(), other: NewState(), admitted: map[int64]uint64{}, most: map[int64]uint64{}, version: VersionCallers, seconds: 2}
	if b.pick(2) == 0 {
		b.version, b.seconds = VersionCommonLeases, 3600
	}
	b.both(func(s *State) {
		s.Upgrade(b.version)
		s.SetMembers(2)
		s.Advance(1_000_000_000)
	})
	b.deploy()
	return b
}

func (b *crowd) both(do func(*State)) {
	do(b.s)
	do(b.other)
}

func (b *crowd) pick(n int) int { return rapid.IntRange(0, n-1).Draw(b.t, "pick") }

func (b *crowd) deploy() {
	limit := func() uint64 { return uint64(5 + b.pick(40)) }
	list := []Limit{
		condition("", 10*limit(), 3),
		{Max: limit(), ResetSeconds: b.seconds, By: ByIP, MaxCallers: 3},
		{Max: limit(), Period: Period{Minute, "UTC"}, By: ByConsumer, MaxCallers: 4, Plans: []Plan{{Name: "pro", Max: 60}}, Alerts: []uint8{80}},
	}
	if b.version >= VersionCommonLeases {
		list[2].Period.Unit = Hour
	}
	renew := b.version >= VersionCommonLeases && b.pick(3) == 0 // replace the limits with new ones
	b.both(func(s *State) {
		if renew {
			s.SetLimits("d", nil, "salt")
		}
		s.SetLimits("d", list, "salt")
	})
	for _, r := range b.s.Rules("d") {
		switch r.By {
		case ByAll:
			b.all = r.ID
		case ByIP:
			b.ip = r.ID
		case ByConsumer:
			b.consumer = r.ID
		}
	}
}

// record takes the records of both replicas, which must be equal.
func (b *crowd) record() {
	list := b.s.TakeRecords()
	if other := b.other.TakeRecords(); !slices.Equal(list, other) {
		b.t.Fatalf("the replica that was restored records\n%+v, the other\n%+v", other, list)
	}
}

func (b *crowd) step() {
	b.record() // the store takes them after each command
	switch b.pick(8) {
	case 0:
		ms := int64(b.pick(1500))
		if b.version >= VersionCommonLeases && b.pick(3) == 0 {
			ms = int64([]int{11_000, 61_000, 3_600_000}[b.pick(3)])
		}
		b.both(func(s *State) { s.Advance(s.Now() + ms) })
	case 1:
		b.shots = append(b.shots, b.s.Snapshot())
		b.were = append(b.were, b.s.Append(nil))
	case 2:
		restored, err := DecodeState(b.other.Append(nil), b.version)
		if err != nil {
			b.t.Fatal(err)
		}
		b.other = restored
	case 3:
		b.deploy()
	case 4:
		target := Target{Owner: "d", Name: LimitName{ResetSeconds: b.seconds, By: ByIP}, Caller: caller(uint64(b.pick(5)))}
		add := int64(b.pick(30)) - 10
		adjust := b.pick(2) == 0
		b.both(func(s *State) {
			if adjust {
				_ = s.Adjust(target, add)
			} else {
				_ = s.Reset(target)
			}
		})
	default:
		b.batch()
	}
}

func (b *crowd) batch() {
	b.seq++
	f := &Batch{Node: "n1", Incarnation: 1, Seq: b.seq, Version: VersionCallers}
	for range 1 + b.pick(3) {
		t := Take{N: uint32(1 + b.pick(12)), Units: uint32(1 + b.pick(3)), Reserve: b.pick(4) == 0, Items: []Item{{ID: of(b.all)}}}
		for _, rule := range []uint64{b.ip, b.consumer} {
			if b.pick(2) == 0 {
				item := Item{ID: ID{rule, caller(uint64(b.pick(6)))}}
				if rule == b.consumer {
					item.LimitValue = []uint64{20, 60}[b.pick(2)]
				}
				t.Items = append(t.Items, item)
			}
		}
		f.Takes = append(f.Takes, t)
	}
	id := ID{b.ip, caller(uint64(b.pick(6)))}
	var window int64
	if c := b.s.rules[b.ip].peek(id.Caller); c != nil {
		window = c.window.windowID
	}
	f.Reports = append(f.Reports, Report{Counter: id, Window: window, Spent: uint64(b.pick(3)), Back: uint64(b.pick(3)), Want: uint32(b.pick(6))})
	end := CalendarEnd{b.consumer, b.s.Now() + 700}
	var results [2]Result
	for i, s := range []*State{b.s, b.other} {
		s.SetEnd(end)
		s.BeginBatches(Params{LeaseMillis: 50, MinLease: 2})
		results[i] = s.Apply(f)
	}
	b.record()
	if got, want := results[1].Append(nil), results[0].Append(nil); !bytes.Equal(got, want) {
		b.t.Fatalf("the replica that was restored returns\n%+v, the other\n%+v", results[1], results[0])
	}
	for i, d := range results[0].Decisions {
		for _, taken := range d.Taken {
			if taken.Window == 0 {
				continue
			}
			b.most[taken.Window] = max(b.most[taken.Window], taken.Max)
			b.admitted[taken.Window] += uint64(d.Admitted) * uint64(f.Takes[i].Units)
			if b.admitted[taken.Window] > b.most[taken.Window] {
				b.t.Fatalf("window %d admits %d of %d", taken.Window, b.admitted[taken.Window], b.most[taken.Window])
			}
		}
	}
}

func (b *crowd) end() {
	if !bytes.Equal(b.s.Append(nil), b.other.Append(nil)) {
		b.t.Fatal("the replicas differ")
	}
	for i, shot := range b.shots {
		var buf bytes.Buffer
		_, _ = shot.WriteTo(&buf)
		if !bytes.Equal(buf.Bytes(), b.were[i]) {
			b.t.Fatalf("snapshot %d has changed", i)
		}
	}
	for range 20 { // all windows end, and are recorded
		b.both(func(s *State) {
			s.Advance(s.Now() + 3_700_000)
			s.BeginBatches(strictly)
		})
		b.record()
	}
	if n, looks, retired := b.s.ended.Len(), b.s.looks.Len(), len(b.s.retired); n+looks+retired != 0 {
		b.t.Fatalf("%d windows, %d looks and %d rules are left for ever", n, looks, retired)
	}
	for id, r := range b.s.rules {
		if r.callers != nil && r.callers.ends.Len() != r.callers.count() {
			b.t.Fatalf("rule %d has %d callers, and %d ends", id, r.callers.count(), r.callers.ends.Len())
		}
	}
}

// TestGoneCallersAreLetGo checks that deciding a caller's request does not keep a removed rule and all its
// callers in memory.
func TestGoneCallersAreLetGo(t *testing.T) {
	d := strictDesk(t, byIP(5))
	d.says("a call", d.decides(calling(1, 1, 1)), 1, 1)
	d.SetLimits("d", nil, "")
	d.decides(calling(1, 1, 1)) // superseded
	for _, c := range d.spares.all {
		if c.rule != nil {
			t.Errorf("rule %d is kept", c.rule.id)
		}
	}
}
