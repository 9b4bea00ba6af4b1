package quota

import (
	"fmt"
	"slices"
	"testing"
)

// hourly returns a limit whose windows are recorded.
func hourly(c Limit) Limit {
	c.ResetSeconds = 3600
	return c
}

// recordDesk returns a desk at VersionCommonLeases.
func recordDesk(t *testing.T, limits ...Limit) *desk {
	s := NewState()
	s.Upgrade(VersionCommonLeases)
	s.SetMembers(1)
	s.Advance(1_000_000_000)
	s.SetLimits("d", limits, "")
	d := &desk{s, t, map[string]uint64{}}
	d.BeginBatches(testLeases)
	return d
}

// records advances time and returns each record as a string: the units, "+" and the lost units.
func (d *desk) records(seconds int64) (list []string) {
	d.Advance(d.Now() + seconds*1000)
	d.BeginBatches(testLeases)
	for _, r := range d.TakeRecords() {
		text := fmt.Sprintf("%d+%d", r.Units, r.Lost)
		if r.Late {
			text += " late"
		}
		if r.Shared {
			text += " shared"
		}
		list = append(list, text)
	}
	return list
}

func (d *desk) wants(what string, got []string, want ...string) {
	d.t.Helper()
	if !slices.Equal(got, want) {
		d.t.Errorf("%s: recorded %q, want %q", what, got, want)
	}
}

// TestRecordWaitsForReports checks that a window is recorded once its holders have accounted for their units.
// Reports that arrive after an hour correct the record.
func TestRecordWaitsForReports(t *testing.T) {
	d := recordDesk(t, hourly(Limit{Max: 1000}))
	d.request("n1", 3)
	first := d.lease("n1", 100)
	d.lease("n2", 50)
	d.wants("a running window", d.records(3599))
	d.wants("n1 and n2 have units", d.records(20))
	d.from("n1", Batch{Reports: []Report{{Counter: of(1), Window: first.Window, Spent: 30, Back: first.Units - 30}}})
	d.wants("n2 has units", d.records(600))
	d.wants("n2 is silent for an hour", d.records(3600), "33+50")
	d.from("n2", Batch{Reports: []Report{{Counter: of(1), Window: first.Window, Spent: 20, Back: 30}}})
	d.wants("n2 is back", d.records(0), "20+-50 late")
	d.wants("nothing is left", d.records(7200))
}

// TestRecordOfALostNode checks that a dead process's units count as lost without the one-hour wait.
func TestRecordOfALostNode(t *testing.T) {
	d := recordDesk(t, hourly(Limit{Max: 1000}))
	d.request("n1", 3)
	units := d.lease("n1", 100).Units
	d.Apply(&Batch{Node: "n1", Incarnation: 2, Seq: 1})
	d.wants("the end", d.records(3611), fmt.Sprintf("3+%d", units))
}

// TestRecordOfRejectedRequests checks that rejected requests consume a quota but do not appear in its record.
func TestRecordOfRejectedRequests(t *testing.T) {
	small := hourly(condition("GET /x", 5, 0))
	d := recordDesk(t, hourly(Limit{Max: 100}), small)
	d.says("8 calls", d.from("n1", Batch{Takes: []Take{take(8, 1, 2)}}).Decisions[0], 8, 5)
	d.reads("the domain", 1, 8, 0, 92, Leasing)
	d.from("n1", Batch{Charges: []Charge{{Counter: of(1), N: 4}}})
	d.wants("the end", d.records(3611), "5+0", "5+0")
}

// TestRecordOfReservations checks that the settled cost is recorded, and that the record waits for a request
// that is still running.
func TestRecordOfReservations(t *testing.T) {
	d := recordDesk(t, hourly(Limit{Max: 1000}))
	reserving := take(2, 1)
	reserving.Units, reserving.Reserve = 10, true
	window := d.from("n1", Batch{Takes: []Take{reserving}}).Decisions[0].Taken[0].Window
	d.from("n1", Batch{Settles: []Settle{{Counter: of(1), Window: window, Reserved: 10, Back: 7}}})
	d.wants("one call runs", d.records(3700))
	d.from("n1", Batch{Settles: []Settle{{Counter: of(1), Window: window, Reserved: 10, Over: 5}}})
	d.wants("both have ended", d.records(0), "18+0")
}

// TestRecordAfterChanges checks that a window is still recorded if it is reset or raised, or its limit is
// removed.
func TestRecordAfterChanges(t *testing.T) {
	limit := hourly(Limit{Max: 5})
	d := recordDesk(t, limit)
	d.says("6 calls", d.request("n1", 6), 6, 5)
	limit.Max = 9
	d.SetLimits("d", []Limit{limit}, "")
	d.says("after a higher maximum", d.request("n1", 2), 2, 2)
	if err := d.Reset(Target{Owner: "d", Name: limit.Name()}); err != nil {
		t.Fatal(err)
	}
	d.request("n1", 1)
	d.wants("a reset", d.records(11), "7+0")
	d.SetLimits("d", nil, "")
	d.wants("a removed condition", d.records(11), "1+0")
	if len(d.retired) != 0 {
		t.Errorf("%d removed rules are left", len(d.retired))
	}
}

// TestCorrectionOfARemovedLimit checks that a unit that is returned after a removed limit's last record is taken off the
// bill. Earlier versions must keep ignoring it, because replicas on older releases do.
func TestCorrectionOfARemovedLimit(t *testing.T) {
	for version, want := range map[Version][]string{VersionBudgets: nil, VersionRefunds: {"-1+0 late"}} {
		d := recordDesk(t, hourly(Limit{Max: 5}))
		d.Upgrade(version)
		window := d.request("n1", 3).Taken[0].Window

		d.SetLimits("d", nil, "")
		d.wants("the limit is removed", d.records(11), "3+0")
		if d.Unrecorded("d", nil, 0, func(LimitName, int64) bool { return true }) || d.HasUnrecorded(d.Now()) {
			t.Errorf("version %d: usage is still reported as pending after its record", version)
		}

		restarted, err := DecodeState(d.Append(nil), version)
		if err != nil {
			t.Fatal(err)
		}
		d.State = restarted
		d.wants("almost an hour later", d.records(3588))
		if len(d.retiring) != 0 {
			t.Errorf("version %d: every log entry still visits the removed rule", version)
		}

		d.from("n1", Batch{Returns: []Return{{Counter: of(1), Window: window, N: 1}}})
		d.wants("a unit is returned", d.records(0), want...)

		d.wants("the hour is over", d.records(1))
		if len(d.retired) != 0 {
			t.Errorf("version %d: the removed rule is kept for more than an hour", version)
		}
	}
}

// TestRecordOfCallers checks that many windows ending at once are recorded a few at a time, even if their limit
// is removed. Callers beyond MaxCallers share one record.
func TestRecordOfCallers(t *testing.T) {
	const callers = 3 * sweptPerEntry
	for _, remove := range []bool{false, true} {
		d := recordDesk(t, hourly(Limit{Max: 100, By: ByIP, MaxCallers: callers}))
		for who := range uint64(callers + 10) {
			d.decides(calling(2, 1, who+1))
		}
		if remove {
			d.SetLimits("d", nil, "")
		}
		total, shared := 0, 0
		d.Advance(d.Now() + 3_700_000)
		for range 12 {
			got := d.records(60)
			total += len(got)
			if slices.Contains(got, "20+0 shared") {
				shared++
			}
			if len(got) > 2*sweptPerEntry+1 {
				t.Errorf("one entry has %d records", len(got))
			}
		}
		if total != callers+1 || shared != 1 {
			t.Errorf("removed %v: %d records and %d of the further callers, want %d and 1", remove, total, shared, callers+1)
		}
	}
}

// TestRecordOfAShadow checks that a shadow limit counts all requests, but records only those that were served.
func TestRecordOfAShadow(t *testing.T) {
	d := recordDesk(t, hourly(Limit{Max: 5, Shadow: true}))
	d.from("n1", Batch{Charges: []Charge{{Counter: of(1), N: 9}}, Corrections: []Correction{{Counter: of(1), Served: -2}}})
	d.wants("the end", d.records(3611), "7+0")
}

// TestRecordsBegin checks that windows opened before the upgrade are not recorded, because their served
// requests are unknown.
func TestRecordsBegin(t *testing.T) {
	s := machine(hourly(Limit{Max: 100}), hourly(Limit{Max: 100, By: ByIP, MaxCallers: 9}))
	d := &desk{s, t, map[string]uint64{}}
	requests := func() { d.from("n1", Batch{Takes: []Take{calling(3, 2, 1, 1)}}) }
	requests()
	d.Upgrade(VersionCommonLeases)
	requests()
	d.wants("a window from before", d.records(3700))
	requests()
	d.wants("the next one", d.records(3700), "3+0", "3+0")
}

// TestMeter checks that a meter never rejects, and that its units are leased.
func TestMeter(t *testing.T) {
	d := recordDesk(t, hourly(Limit{Max: MeterMax, Meter: true}))
	most := take(MaxRequests, 1)
	most.Units = MaxUnits
	for range 3 {
		if got := d.from("n1", Batch{Takes: []Take{most}}).Decisions[0]; got.Admitted != MaxRequests {
			t.Fatalf("a meter admits %d of %d requests", got.Admitted, MaxRequests)
		}
	}
	if g := d.lease("n1", 1_000_000); g.Units != 1_000_000 {
		t.Errorf("n1 gets %d units", g.Units)
	}
}

// TestRestoreRecordsOnce checks that each served unit is recorded once after a restore. The units in this
// cluster's own backup are recorded anyway, whereas another cluster's backup adds new ones.
func TestRestoreRecordsOnce(t *testing.T) {
	for _, own := range []bool{true, false} {
		d := recordDesk(t, hourly(Limit{Max: 100}), hourly(Limit{Max: 100, By: ByIP, MaxCallers: 9}))
		requests := func(n uint32) {
			rules := d.Rules("d")
			slices.SortFunc(rules, func(a, b Rule) int { return int(a.ID) - int(b.ID) })
			d.from("n1", Batch{Takes: []Take{calling(n, rules[1].ID, 1, rules[0].ID)}})
		}
		requests(3)
		backup, err := DecodeState(d.Append(nil), VersionCommonLeases)
		if err != nil {
			t.Fatal(err)
		}
		if !own {
			d = recordDesk(t)
		} else {
			requests(4)
		}
		d.Replace(backup, own)
		requests(5)
		got := d.records(3700)
		slices.Sort(got)
		if want := []string{"5+0", "5+0", "7+0", "7+0"}; own {
			d.wants("a backup of this cluster", got, want...)
		} else {
			d.wants("a backup of another cluster", got, "8+0", "8+0")
		}
	}
}

// TestUnrecorded checks that a window is pending from its end until its record, however it ends.
func TestUnrecorded(t *testing.T) {
	for _, limit := range []Limit{hourly(Limit{Max: 5}), hourly(Limit{Max: 5, By: ByConsumer, MaxCallers: 9})} {
		for _, how := range []string{"expires", "reset", "removed"} {
			d := recordDesk(t, limit)
			one, rule := take(1), d.Rules("d")[0]
			one.Items = []Item{{ID: ID{Rule: rule.ID}}}
			if limit.By != ByAll {
				one.Items[0].ID.Caller = DigestOf(rule.Seed, []byte("kim"))
			}
			d.decides(one)
			now := d.Now()
			pending := func(caller string, selected bool) bool {
				return d.Unrecorded("d", []byte(caller), now, func(LimitName, int64) bool { return selected })
			}
			if pending("", true) {
				t.Errorf("by %q: a running window is pending", limit.By)
			}
			switch how {
			case "expires":
				now += 3600_000
			case "reset":
				_ = d.Reset(Target{Owner: "d", Name: limit.Name(), Caller: one.Items[0].ID.Caller})
			case "removed":
				d.SetLimits("d", nil, "")
			}
			if got, want := [...]bool{pending("", true), pending("kim", true), pending("lee", true), pending("", false)}, [...]bool{true, limit.By != ByAll, false, false}; got != want {
				t.Errorf("by %q, %s: pending for all, kim, lee and another month: %v, want %v", limit.By, how, got, want)
			}
			d.wants(how, append(d.records(0), d.records(3620)...), "1+0")
			if pending("", true) {
				t.Errorf("by %q, %s: a recorded window is pending", limit.By, how)
			}
		}
	}
}
