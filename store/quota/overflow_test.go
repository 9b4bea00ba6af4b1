package quota

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

// crowded is a desk whose limit of 5, or 20 on the plan "pro", has overflowed: "first" has the only counter, and "kim"
// has used 3 units of the shared one.
type crowded struct {
	*desk
	limit Limit
}

func newCrowded(t *testing.T, v Version, burst uint32) *crowded {
	plans := []Plan{{Name: "pro", Max: 20, Burst: 4 * burst}}
	limit := hourly(Limit{Max: 5, Burst: burst, By: ByConsumer, MaxCallers: 1, Plans: plans})
	c := &crowded{recordDesk(t, limit), limit}
	c.Upgrade(v)

	c.ask("first", "", 1)
	c.ask("kim", "pro", 3)
	return c
}

func (c *crowded) id(who string) ID { return counterOf(c.Rules("d")[0], []byte(who)) }

func (c *crowded) ask(who, plan string, n uint32) (admitted uint32) {
	return c.decides(Take{Items: []Item{{c.id(who), c.limit.PlanValue(plan)}}, N: n, Units: 1}).Admitted
}

// raise deploys a higher bound, and continues from a snapshot.
func (c *crowded) raise(maxCallers uint32) {
	c.t.Helper()
	snapshot, before := c.Snapshot(), c.Append(nil)

	c.limit.MaxCallers = maxCallers
	c.SetLimits("d", []Limit{c.limit}, "")

	var written bytes.Buffer
	if _, err := snapshot.WriteTo(&written); err != nil || !bytes.Equal(written.Bytes(), before) {
		c.t.Fatalf("the deploy has changed an earlier snapshot (error: %v)", err)
	}
	restored, err := DecodeState(c.Append(nil), c.version)
	if err != nil {
		c.t.Fatal(err)
	}
	c.State = restored
}

// expectLeft checks that a caller is shown that many units, and then gets exactly those.
func (c *crowded) expectLeft(who, plan string, want uint64) {
	c.t.Helper()

	view := c.CallerViews("d", 0, func(By) []byte { return []byte(who) })[0]
	shown, admitted := view.For(plan).Left, uint64(c.ask(who, plan, 100))
	if shown != want || admitted != want {
		c.t.Errorf("%s is shown %d units and gets %d, want %d", who, shown, admitted, want)
	}
}

func (c *crowded) expectOverflow(want bool) {
	c.t.Helper()
	if got := c.Readings("d", 0)[0].Shared; got != want {
		c.t.Errorf("the limit reports an overflow: %t, want %t", got, want)
	}
}

func TestRaisingMaxCallers(t *testing.T) {
	c := newCrowded(t, VersionLatest, 0)
	c.expectOverflow(true)

	c.raise(3)
	c.expectLeft("kim", "pro", 17)
	c.expectLeft("lee", "", 2)
	c.expectOverflow(false)

	c.expectLeft("one too many", "pro", 2)
	c.expectOverflow(true)
	c.expectAlerts("a second overflow", "0% at 3")

	want := []string{"1+0", "17+0", "2+0", "5+0 shared"}
	if got := slices.Sorted(slices.Values(c.records(3700))); !slices.Equal(got, want) {
		t.Errorf("the records are %q, want %q", got, want)
	}
}

func TestRaisingMaxCallersNeedsSeventh(t *testing.T) {
	c := newCrowded(t, VersionBudgets, 0)
	c.raise(3)
	c.expectLeft("kim", "pro", 2)

	c.Upgrade(VersionRefunds)
	c.expectLeft("kim", "pro", 15)
	c.expectOverflow(false)
}

func TestInheritedWindowEndsWithSharedOne(t *testing.T) {
	c := newCrowded(t, VersionLatest, 0)
	c.records(3000)
	c.raise(3)
	c.expectLeft("kim", "pro", 17)

	c.records(600)
	c.expectLeft("kim", "pro", 20)
}

func TestBucketInheritsSharedUnits(t *testing.T) {
	c := newCrowded(t, VersionLatest, 5)
	c.raise(3)

	c.expectLeft("kim", "pro", 2)
	c.expectLeft("lee", "", 2)
	c.expectLeft("one too many", "pro", 2)
}

func TestOverrunFollowsCallerOutOfOverflow(t *testing.T) {
	c := newCrowded(t, VersionLatest, 0)
	settle := c.reserves("n1", c.id("kim"), 1)
	c.raise(3)
	c.ask("kim", "pro", 1)

	settle(10)
	c.expectLeft("kim", "pro", 6)
}

func TestResetDuringOverflow(t *testing.T) {
	c := newCrowded(t, VersionLatest, 0)
	if err := c.Reset(Target{Owner: "d", Name: c.limit.Name(), Caller: c.id("first").Caller}); err != nil {
		t.Fatal(err)
	}
	c.expectLeft("first", "pro", 20)
}

func (c *crowded) named(who string) Target {
	return Target{Owner: "d", Name: c.limit.Name(), Caller: c.id(who).Caller}
}

func (c *crowded) expectAdjust(t Target, add int64, want error) {
	c.t.Helper()

	before := c.Append(nil)
	if err := c.Adjust(t, add); !errors.Is(err, want) {
		c.t.Fatalf("the adjustment returns %v, want %v", err, want)
	}
	if want != nil && !bytes.Equal(before, c.Append(nil)) {
		c.t.Error("a failed adjustment has changed the state")
	}
	if err := c.Check(); err != nil {
		c.t.Error(err)
	}
}

func TestAlertsIgnoreInheritedUnits(t *testing.T) {
	c := newCrowded(t, VersionLatest, 0)
	c.ask("kim", "pro", 2)
	c.limit.Alerts = []uint8{50, 100}
	c.raise(4)

	c.expectLeft("lee", "", 0)
	c.expectAlerts("rejecting a caller that was never served")

	c.expectAdjust(c.named("max"), -5, nil)
	c.expectAlerts("lowering the limit of a caller whose plan is unknown")

	c.ask("kim", "pro", 1)
	c.raise(5) // snapshots keep the inherited count
	c.ask("kim", "pro", 8)
	c.expectAlerts("spending 9 of 20")

	c.ask("kim", "pro", 1)
	c.expectLeft("kim", "pro", 5)
	c.expectAlerts("spending the rest", "50% at 10", "100% at 15")
}

func TestAdjustOpensInheritedWindow(t *testing.T) {
	c := newCrowded(t, VersionLatest, 0)
	c.expectAdjust(c.named("lee"), 5, ErrWindow)
	c.raise(3)

	c.expectAdjust(c.named("lee"), 4, nil)
	c.expectAdjust(c.named("lee"), 1, nil)
	c.expectLeft("lee", "", 7)

	kim := c.named("kim")
	kim.Window = 1
	c.expectAdjust(kim, 5, ErrWindow)
	kim.Window = c.CallerViews("d", 0, func(By) []byte { return []byte("kim") })[0].Window
	c.expectAdjust(kim, 5, nil)
	c.expectLeft("kim", "pro", 22)

	c.expectAdjust(c.named("one too many"), 5, ErrWindow)

	want := []string{"1+0", "22+0", "3+0 shared", "7+0"}
	if got := slices.Sorted(slices.Values(c.records(3700))); !slices.Equal(got, want) {
		t.Errorf("the records are %q, want %q", got, want)
	}
}

func TestAdjustingInheritedWindowNeedsSeventh(t *testing.T) {
	c := newCrowded(t, VersionBudgets, 0)
	c.raise(3)
	c.expectAdjust(c.named("lee"), 5, ErrWindow)
}

func TestResetClearsInheritedWindow(t *testing.T) {
	c := newCrowded(t, VersionLatest, 0)
	c.raise(3)

	if err := c.Reset(c.named("kim")); err != nil {
		t.Fatal(err)
	}
	c.expectLeft("kim", "pro", 20)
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
		d := recordDesk(t, hourly(Limit{Max: 1, By: c.by, MaxCallers: c.deployed}))
		d.Upgrade(c.version)
		if got := d.maxCallers(&d.rules[1].limit); got != c.want {
			t.Errorf("%+v: the bound is %d", c, got)
		}
	}
}
