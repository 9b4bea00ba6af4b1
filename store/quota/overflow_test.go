package quota

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

// overflowFixture is a fixture whose limit of 5, or 20 on the plan "pro", has overflowed: "first" has the only counter, and "kim"
// has used 3 units of the shared one.
type overflowFixture struct {
	*fixture
	limit Limit
}

func newOverflowFixture(t *testing.T, v Version, burst uint32) *overflowFixture {
	plans := []Plan{{Name: "pro", Max: 20, Burst: 4 * burst}}
	limit := hourly(Limit{Max: 5, Burst: burst, By: ByConsumer, MaxCallers: 1, Plans: plans})
	f := &overflowFixture{recordFixture(t, limit), limit}
	f.Upgrade(v)

	f.requestAs("first", "", 1)
	f.requestAs("kim", "pro", 3)
	return f
}

func (f *overflowFixture) id(callerID string) ID { return counterOf(f.Rules("d")[0], []byte(callerID)) }

func (f *overflowFixture) requestAs(callerID, plan string, n uint32) (admitted uint32) {
	return f.applyTake(Take{Items: []Item{{f.id(callerID), f.limit.PlanValue(plan)}}, N: n, Units: 1}).Admitted
}

// raise deploys a higher bound, and continues from a snapshot.
func (f *overflowFixture) raise(maxCallers uint32) {
	f.t.Helper()
	snapshot, before := f.Snapshot(), f.Append(nil)

	f.limit.MaxCallers = maxCallers
	f.SetLimits("d", []Limit{f.limit}, "")

	var written bytes.Buffer
	if _, err := snapshot.WriteTo(&written); err != nil || !bytes.Equal(written.Bytes(), before) {
		f.t.Fatalf("the deploy has changed an earlier snapshot (error: %v)", err)
	}
	restored, err := DecodeState(f.Append(nil), f.version)
	if err != nil {
		f.t.Fatal(err)
	}
	f.State = restored
}

// expectLeft checks that a caller is shown that many units, and then gets exactly those.
func (f *overflowFixture) expectLeft(callerID, plan string, want uint64) {
	f.t.Helper()

	view := f.CallerViews("d", 0, func(By) []byte { return []byte(callerID) })[0]
	shown, admitted := view.For(plan).Left, uint64(f.requestAs(callerID, plan, 100))
	if shown != want || admitted != want {
		f.t.Errorf("%s is shown %d units and gets %d, want %d", callerID, shown, admitted, want)
	}
}

func (f *overflowFixture) expectOverflow(want bool) {
	f.t.Helper()
	if got := f.Readings("d", 0)[0].Shared; got != want {
		f.t.Errorf("the limit reports an overflow: %t, want %t", got, want)
	}
}

func TestRaisingMaxCallers(t *testing.T) {
	f := newOverflowFixture(t, VersionLatest, 0)
	f.expectOverflow(true)

	f.raise(3)
	f.expectLeft("kim", "pro", 17)
	f.expectLeft("lee", "", 2)
	f.expectOverflow(false)

	f.expectLeft("one too many", "pro", 2)
	f.expectOverflow(true)
	f.expectAlerts("a second overflow", "0% at 3")

	want := []string{"1+0", "17+0", "2+0", "5+0 shared"}
	if got := slices.Sorted(slices.Values(f.records(3700))); !slices.Equal(got, want) {
		t.Errorf("the records are %q, want %q", got, want)
	}
}

func TestRaisingMaxCallersNeedsSeventh(t *testing.T) {
	f := newOverflowFixture(t, VersionBudgets, 0)
	f.raise(3)
	f.expectLeft("kim", "pro", 2)

	f.Upgrade(VersionRefunds)
	f.expectLeft("kim", "pro", 15)
	f.expectOverflow(false)
}

func TestInheritedWindowEndsWithSharedOne(t *testing.T) {
	f := newOverflowFixture(t, VersionLatest, 0)
	f.records(3000)
	f.raise(3)
	f.expectLeft("kim", "pro", 17)

	f.records(600)
	f.expectLeft("kim", "pro", 20)
}

func TestBucketInheritsSharedUnits(t *testing.T) {
	f := newOverflowFixture(t, VersionLatest, 5)
	f.raise(3)

	f.expectLeft("kim", "pro", 2)
	f.expectLeft("lee", "", 2)
	f.expectLeft("one too many", "pro", 2)
}

func TestOverrunFollowsCallerOutOfOverflow(t *testing.T) {
	f := newOverflowFixture(t, VersionLatest, 0)
	settle := f.reserveUnits("n1", f.id("kim"), 1)
	f.raise(3)
	f.requestAs("kim", "pro", 1)

	settle(10)
	f.expectLeft("kim", "pro", 6)
}

func TestResetDuringOverflow(t *testing.T) {
	f := newOverflowFixture(t, VersionLatest, 0)
	if err := f.Reset(Target{Owner: "d", Name: f.limit.Name(), Caller: f.id("first").Caller}); err != nil {
		t.Fatal(err)
	}
	f.expectLeft("first", "pro", 20)
}

func (f *overflowFixture) targetOf(callerID string) Target {
	return Target{Owner: "d", Name: f.limit.Name(), Caller: f.id(callerID).Caller}
}

func (f *overflowFixture) expectAdjust(t Target, add int64, want error) {
	f.t.Helper()

	before := f.Append(nil)
	if err := f.Adjust(t, add); !errors.Is(err, want) {
		f.t.Fatalf("the adjustment returns %v, want %v", err, want)
	}
	if want != nil && !bytes.Equal(before, f.Append(nil)) {
		f.t.Error("a failed adjustment has changed the state")
	}
	if err := f.Check(); err != nil {
		f.t.Error(err)
	}
}

func TestAlertsIgnoreInheritedUnits(t *testing.T) {
	f := newOverflowFixture(t, VersionLatest, 0)
	f.requestAs("kim", "pro", 2)
	f.limit.Alerts = []uint8{50, 100}
	f.raise(4)

	f.expectLeft("lee", "", 0)
	f.expectAlerts("rejecting a caller that was never served")

	f.expectAdjust(f.targetOf("max"), -5, nil)
	f.expectAlerts("lowering the limit of a caller whose plan is unknown")

	f.requestAs("kim", "pro", 1)
	f.raise(5) // snapshots keep the inherited count
	f.requestAs("kim", "pro", 8)
	f.expectAlerts("spending 9 of 20")

	f.requestAs("kim", "pro", 1)
	f.expectLeft("kim", "pro", 5)
	f.expectAlerts("spending the rest", "50% at 10", "100% at 15")
}

func TestAdjustOpensInheritedWindow(t *testing.T) {
	f := newOverflowFixture(t, VersionLatest, 0)
	f.expectAdjust(f.targetOf("lee"), 5, ErrWindow)
	f.raise(3)

	f.expectAdjust(f.targetOf("lee"), 4, nil)
	f.expectAdjust(f.targetOf("lee"), 1, nil)
	f.expectLeft("lee", "", 7)

	kim := f.targetOf("kim")
	kim.Window = 1
	f.expectAdjust(kim, 5, ErrWindow)
	kim.Window = f.CallerViews("d", 0, func(By) []byte { return []byte("kim") })[0].Window
	f.expectAdjust(kim, 5, nil)
	f.expectLeft("kim", "pro", 22)

	f.expectAdjust(f.targetOf("one too many"), 5, ErrWindow)

	want := []string{"1+0", "22+0", "3+0 shared", "7+0"}
	if got := slices.Sorted(slices.Values(f.records(3700))); !slices.Equal(got, want) {
		t.Errorf("the records are %q, want %q", got, want)
	}
}

func TestAdjustingInheritedWindowNeedsSeventh(t *testing.T) {
	f := newOverflowFixture(t, VersionBudgets, 0)
	f.raise(3)
	f.expectAdjust(f.targetOf("lee"), 5, ErrWindow)
}

func TestResetClearsInheritedWindow(t *testing.T) {
	f := newOverflowFixture(t, VersionLatest, 0)
	f.raise(3)

	if err := f.Reset(f.targetOf("kim")); err != nil {
		t.Fatal(err)
	}
	f.expectLeft("kim", "pro", 20)
}

func TestDefaultMaxCallers(t *testing.T) {
	for _, c := range []struct {
		version  Version
		by       By
		deployed uint32
		want     int
	}{
		{VersionRefunds, ByConsumer, DefaultMaxCallers, MaxMaxCallers},
		{VersionRefunds, ByKey, DefaultMaxCallers, MaxMaxCallers},
		{VersionRefunds, ByConsumer, 2, 2},
		{VersionRefunds, ByIP, DefaultMaxCallers, DefaultMaxCallers},
		{VersionBudgets, ByConsumer, DefaultMaxCallers, DefaultMaxCallers},
	} {
		f := recordFixture(t, hourly(Limit{Max: 1, By: c.by, MaxCallers: c.deployed}))
		f.Upgrade(c.version)
		if got := f.maxCallers(&f.rules[1].limit); got != c.want {
			t.Errorf("%+v: the bound is %d", c, got)
		}
	}
}
