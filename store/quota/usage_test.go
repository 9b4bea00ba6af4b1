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

// recordFixture returns a fixture at VersionCommonLeases.
func recordFixture(t *testing.T, limits ...Limit) *fixture {
	s := NewState()
	s.Upgrade(VersionCommonLeases)
	s.SetMembers(1)
	s.Advance(1_000_000_000)
	s.SetLimits("d", limits, "")
	f := &fixture{s, t, map[string]uint64{}}
	f.BeginBatches(testLeases)
	return f
}

// records advances time and returns each record as a string: the units, "+" and the lost units.
func (f *fixture) records(seconds int64) (list []string) {
	f.Advance(f.Now() + seconds*1000)
	f.BeginBatches(testLeases)
	for _, r := range f.TakeRecords() {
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

func (f *fixture) expectRecords(name string, got []string, want ...string) {
	f.t.Helper()
	if !slices.Equal(got, want) {
		f.t.Errorf("%s: recorded %q, want %q", name, got, want)
	}
}

// TestRecordWaitsForReports checks that a window is recorded once its holders have accounted for their units.
// Reports that arrive after an hour correct the record.
func TestRecordWaitsForReports(t *testing.T) {
	f := recordFixture(t, hourly(Limit{Max: 1000}))
	f.request("n1", 3)
	first := f.lease("n1", 100)
	f.lease("n2", 50)
	f.expectRecords("a running window", f.records(3599))
	f.expectRecords("n1 and n2 have units", f.records(20))
	f.send("n1", Batch{Reports: []Report{{Counter: counterID(1), Window: first.Window, Spent: 30, Back: first.Units - 30}}})
	f.expectRecords("n2 has units", f.records(600))
	f.expectRecords("n2 is silent for an hour", f.records(3600), "33+50")
	f.send("n2", Batch{Reports: []Report{{Counter: counterID(1), Window: first.Window, Spent: 20, Back: 30}}})
	f.expectRecords("n2 is back", f.records(0), "20+-50 late")
	f.expectRecords("nothing is left", f.records(7200))
}

// TestRecordOfALostNode checks that a dead process's units count as lost without the one-hour wait.
func TestRecordOfALostNode(t *testing.T) {
	f := recordFixture(t, hourly(Limit{Max: 1000}))
	f.request("n1", 3)
	units := f.lease("n1", 100).Units
	f.Apply(&Batch{Node: "n1", Incarnation: 2, Seq: 1})
	f.expectRecords("the end", f.records(3611), fmt.Sprintf("3+%d", units))
}

// TestRecordOfRejectedRequests checks that rejected requests consume a quota but do not appear in its record.
func TestRecordOfRejectedRequests(t *testing.T) {
	small := hourly(windowLimit("GET /x", 5, 0))
	f := recordFixture(t, hourly(Limit{Max: 100}), small)
	f.expectDecision("8 calls", f.send("n1", Batch{Takes: []Take{take(8, 1, 2)}}).Decisions[0], 8, 5)
	f.expectCounter("the domain", 1, 8, 0, 92, Leasing)
	f.send("n1", Batch{Charges: []Charge{{Counter: counterID(1), N: 4}}})
	f.expectRecords("the end", f.records(3611), "5+0", "5+0")
}

// TestRecordOfReservations checks that the settled cost is recorded, and that the record waits for a request
// that is still running.
func TestRecordOfReservations(t *testing.T) {
	f := recordFixture(t, hourly(Limit{Max: 1000}))
	reserving := take(2, 1)
	reserving.Units, reserving.Reserve = 10, true
	window := f.send("n1", Batch{Takes: []Take{reserving}}).Decisions[0].Taken[0].Window
	f.send("n1", Batch{Settles: []Settle{{Counter: counterID(1), Window: window, Reserved: 10, Back: 7}}})
	f.expectRecords("one call runs", f.records(3700))
	f.send("n1", Batch{Settles: []Settle{{Counter: counterID(1), Window: window, Reserved: 10, Over: 5}}})
	f.expectRecords("both have ended", f.records(0), "18+0")
}

// TestRecordAfterChanges checks that a window is still recorded if it is reset or raised, or its limit is
// removed.
func TestRecordAfterChanges(t *testing.T) {
	limit := hourly(Limit{Max: 5})
	f := recordFixture(t, limit)
	f.expectDecision("6 calls", f.request("n1", 6), 6, 5)
	limit.Max = 9
	f.SetLimits("d", []Limit{limit}, "")
	f.expectDecision("after a higher maximum", f.request("n1", 2), 2, 2)
	if err := f.Reset(Target{Owner: "d", Name: limit.Name()}); err != nil {
		t.Fatal(err)
	}
	f.request("n1", 1)
	f.expectRecords("a reset", f.records(11), "7+0")
	f.SetLimits("d", nil, "")
	f.expectRecords("a removed condition", f.records(11), "1+0")
	if len(f.retired) != 0 {
		t.Errorf("%d removed rules are left", len(f.retired))
	}
}

// TestCorrectionOfARemovedLimit checks that a unit that is returned after a removed limit's last record is taken off the
// bill. Earlier versions must keep ignoring it, because replicas on older releases do.
func TestCorrectionOfARemovedLimit(t *testing.T) {
	for version, want := range map[Version][]string{VersionBudgets: nil, VersionRefunds: {"-1+0 late"}} {
		f := recordFixture(t, hourly(Limit{Max: 5}))
		f.Upgrade(version)
		window := f.request("n1", 3).Taken[0].Window

		f.SetLimits("d", nil, "")
		f.expectRecords("the limit is removed", f.records(11), "3+0")
		if f.Unrecorded("d", nil, 0, func(LimitName, int64) bool { return true }) || f.HasUnrecorded(f.Now()) {
			t.Errorf("version %d: usage is still reported as pending after its record", version)
		}

		restarted, err := DecodeState(f.Append(nil), version)
		if err != nil {
			t.Fatal(err)
		}
		f.State = restarted
		f.expectRecords("almost an hour later", f.records(3588))
		if len(f.retiring) != 0 {
			t.Errorf("version %d: every log entry still visits the removed rule", version)
		}

		f.send("n1", Batch{Returns: []Return{{Counter: counterID(1), Window: window, N: 1}}})
		f.expectRecords("a unit is returned", f.records(0), want...)

		f.expectRecords("the hour is over", f.records(1))
		if len(f.retired) != 0 {
			t.Errorf("version %d: the removed rule is kept for more than an hour", version)
		}
	}
}

// TestRecordOfCallers checks that many windows ending at once are recorded a few at a time, even if their limit
// is removed. Callers beyond MaxCallers share one record.
func TestRecordOfCallers(t *testing.T) {
	const callers = 3 * sweptPerEntry
	for _, remove := range []bool{false, true} {
		f := recordFixture(t, hourly(Limit{Max: 100, By: ByIP, MaxCallers: callers}))
		for callerID := range uint64(callers + 10) {
			f.applyTake(callerTake(2, 1, callerID+1))
		}
		if remove {
			f.SetLimits("d", nil, "")
		}
		total, shared := 0, 0
		f.Advance(f.Now() + 3_700_000)
		for range 12 {
			got := f.records(60)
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
	f := recordFixture(t, hourly(Limit{Max: 5, Shadow: true}))
	f.send("n1", Batch{Charges: []Charge{{Counter: counterID(1), N: 9}}, Corrections: []Correction{{Counter: counterID(1), Served: -2}}})
	f.expectRecords("the end", f.records(3611), "7+0")
}

// TestRecordsBegin checks that windows opened before the upgrade are not recorded, because their served
// requests are unknown.
func TestRecordsBegin(t *testing.T) {
	s := newStrictState(hourly(Limit{Max: 100}), hourly(Limit{Max: 100, By: ByIP, MaxCallers: 9}))
	f := &fixture{s, t, map[string]uint64{}}
	requests := func() { f.send("n1", Batch{Takes: []Take{callerTake(3, 2, 1, 1)}}) }
	requests()
	f.Upgrade(VersionCommonLeases)
	requests()
	f.expectRecords("a window from before", f.records(3700))
	requests()
	f.expectRecords("the next one", f.records(3700), "3+0", "3+0")
}

// TestMeter checks that a meter never rejects, and that its units are leased.
func TestMeter(t *testing.T) {
	f := recordFixture(t, hourly(Limit{Max: MeterMax, Meter: true}))
	largest := take(MaxRequests, 1)
	largest.Units = MaxUnits
	for range 3 {
		if got := f.send("n1", Batch{Takes: []Take{largest}}).Decisions[0]; got.Admitted != MaxRequests {
			t.Fatalf("a meter admits %d of %d requests", got.Admitted, MaxRequests)
		}
	}
	if g := f.lease("n1", 1_000_000); g.Units != 1_000_000 {
		t.Errorf("n1 gets %d units", g.Units)
	}
}

// TestRestoreRecordsOnce checks that each served unit is recorded once after a restore. The units in this
// cluster's own backup are recorded anyway, whereas another cluster's backup adds new ones.
func TestRestoreRecordsOnce(t *testing.T) {
	for _, sameCluster := range []bool{true, false} {
		f := recordFixture(t, hourly(Limit{Max: 100}), hourly(Limit{Max: 100, By: ByIP, MaxCallers: 9}))
		requests := func(n uint32) {
			rules := f.Rules("d")
			slices.SortFunc(rules, func(a, b Rule) int { return int(a.ID) - int(b.ID) })
			f.send("n1", Batch{Takes: []Take{callerTake(n, rules[1].ID, 1, rules[0].ID)}})
		}
		requests(3)
		backup, err := DecodeState(f.Append(nil), VersionCommonLeases)
		if err != nil {
			t.Fatal(err)
		}
		if !sameCluster {
			f = recordFixture(t)
		} else {
			requests(4)
		}
		f.Replace(backup, sameCluster)
		requests(5)
		got := f.records(3700)
		slices.Sort(got)
		if want := []string{"5+0", "5+0", "7+0", "7+0"}; sameCluster {
			f.expectRecords("a backup of this cluster", got, want...)
		} else {
			f.expectRecords("a backup of another cluster", got, "8+0", "8+0")
		}
	}
}

// TestUnrecorded checks that a window is pending from its end until its record, however it ends.
func TestUnrecorded(t *testing.T) {
	for _, limit := range []Limit{hourly(Limit{Max: 5}), hourly(Limit{Max: 5, By: ByConsumer, MaxCallers: 9})} {
		for _, how := range []string{"expires", "reset", "removed"} {
			f := recordFixture(t, limit)
			one, rule := take(1), f.Rules("d")[0]
			one.Items = []Item{{ID: ID{Rule: rule.ID}}}
			if limit.By != ByAll {
				one.Items[0].ID.Caller = DigestOf(rule.Seed, []byte("kim"))
			}
			f.applyTake(one)
			now := f.Now()
			pending := func(caller string, selected bool) bool {
				return f.Unrecorded("d", []byte(caller), now, func(LimitName, int64) bool { return selected })
			}
			if pending("", true) {
				t.Errorf("by %q: a running window is pending", limit.By)
			}
			switch how {
			case "expires":
				now += 3600_000
			case "reset":
				_ = f.Reset(Target{Owner: "d", Name: limit.Name(), Caller: one.Items[0].ID.Caller})
			case "removed":
				f.SetLimits("d", nil, "")
			}
			if got, want := [...]bool{pending("", true), pending("kim", true), pending("lee", true), pending("", false)}, [...]bool{true, limit.By != ByAll, false, false}; got != want {
				t.Errorf("by %q, %s: pending for all, kim, lee and another month: %v, want %v", limit.By, how, got, want)
			}
			f.expectRecords(how, append(f.records(0), f.records(3620)...), "1+0")
			if pending("", true) {
				t.Errorf("by %q, %s: a recorded window is pending", limit.By, how)
			}
		}
	}
}
