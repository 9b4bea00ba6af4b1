package quota

import (
	"bytes"
	"fmt"
	"testing"
)

// Restoring another cluster's backup gives its bulk leases new IDs, which must not depend on map order, even for
// removed limits.
func TestRestoreOfBulkLeasesIsDeterministic(t *testing.T) {
	fresh := func() *fixture {
		f := newFixture(t, 3)
		f.Upgrade(VersionCaps)
		f.BeginBatches(testLeases)
		return f
	}
	source := fresh()
	for i := range 4 {
		api := fmt.Sprint("api", i)
		source.SetLimits(api, []Limit{{Max: 10_000, ResetSeconds: 3600, By: ByIP, MaxCallers: 1000}}, "")
		if g := source.send("n1", Batch{Bulks: []BulkReport{{Rule: source.Rules(api)[0].ID, Want: 64}}}).Bulks[0]; g.Lease == 0 {
			t.Fatal("got no lease")
		}
		source.SetLimits(api, nil, "")
	}
	var first []byte
	for range 20 {
		backup, err := DecodeState(source.Append(nil), VersionCaps)
		if err != nil {
			t.Fatal(err)
		}
		f := fresh()
		f.Replace(backup, false)
		if first == nil {
			first = f.Append(nil)
		}
		if !bytes.Equal(f.Append(nil), first) {
			t.Fatal("the same restore produced different states")
		}
	}
}

// TestLeaseLeavesWhatIsSetAside covers a rule that the simulation rarely reaches, because a node's share of the pool usually
// ends before the units that are set aside for bulk leases begin.
func TestLeaseLeavesWhatIsSetAside(t *testing.T) {
	var s scenario
	s.deploy(VersionBudgets, []Limit{{Max: 4000, Period: Period{Hour, "UTC"}, By: ByIP, MaxCallers: DefaultMaxCallers}}, 1, false)
	state := s.stateOf("")
	ann := counterOf(state.Rules("api")[0], []byte("ann"))
	for i := range 10 {
		s.send(fmt.Sprint("bulk", i), Batch{Bulks: []BulkReport{{Rule: ann.Rule, Seen: state.entries, Want: 100}}})
	}
	s.send("n1", Batch{Takes: []Take{{N: 3950, Units: 1, Items: []Item{{ID: ann}}}}})
	if got, want := s.send("n1", Batch{Reports: []Report{{Counter: ann, Want: 100}}}), "lease=10 phase=leasing"; got != want {
		t.Errorf("with 50 units left and 40 set aside, got %s, want %s", got, want)
	}
}

// TestOverflowWaitsForBulkLeases covers a rule that the simulation doesn't reach. A holder may have admitted a caller that the log
// doesn't know yet, who would then count in both its own window and the overflow counter.
func TestOverflowWaitsForBulkLeases(t *testing.T) {
	const limitValue = 1000
	var s scenario
	s.deploy(VersionBudgets, []Limit{{Max: 4000, Period: Period{Hour, "UTC"}, By: ByIP, MaxCallers: limitValue}}, 1, false)
	state := s.stateOf("")
	rule := state.Rules("api")[0]
	s.send("n1", Batch{Bulks: []BulkReport{{Rule: rule.ID, Seen: state.entries, Want: 10}}})
	admits := func(caller int) (admitted uint32) {
		take := Take{N: 1, Units: 1, Items: []Item{{ID: counterOf(rule, fmt.Append(nil, caller))}}}
		_, _ = fmt.Sscanf(s.send("n2", Batch{Takes: []Take{take}}), "admitted=%d", &admitted)
		return admitted
	}
	for caller := range limitValue {
		if admits(caller) != 1 {
			t.Fatalf("caller %d was not admitted", caller)
		}
	}
	if admits(limitValue) != 0 {
		t.Error("the overflow counter opened while a node held a bulk lease")
	}
	s.send("n1", Batch{Bulks: []BulkReport{{Rule: rule.ID, Lease: s.bulk["n1"].Lease, Seen: state.entries}}})
	if admits(limitValue) != 1 {
		t.Error("the overflow counter did not open once the lease was returned")
	}
}

func TestBulkSizes(t *testing.T) {
	for _, c := range []struct {
		name    string
		limit   Limit
		version Version
		want    bulkSize
	}{
		{"the smallest rate", Limit{Max: 20, ResetSeconds: 1}, VersionBudgets, bulkSize{1, 5}},
		{"a smaller one", Limit{Max: 19, ResetSeconds: 1}, VersionBudgets, bulkSize{0, 4}},
		{"a smaller plan", Limit{Max: 100, ResetSeconds: 1, Plans: []Plan{{Name: "free", Max: 10}}}, VersionBudgets, bulkSize{0, 2}},
		{"a minute", Limit{Max: 60, ResetSeconds: 60}, VersionBudgets, bulkSize{3, 15}},
		{"a calendar minute", Limit{Max: 600, Period: Period{Minute, "UTC"}}, VersionBudgets, bulkSize{4, 150}},
		{"a longer window", Limit{Max: 600, ResetSeconds: 61}, VersionBudgets, bulkSize{4, 6}},
		{"a bucket", Limit{Max: 20, ResetSeconds: 1, Burst: 40}, VersionBudgets, bulkSize{2, 10}},
		{"a bucket that takes longer than a minute to fill", Limit{Max: 1, ResetSeconds: 1, Burst: 600}, VersionBudgets, bulkSize{}},
		{"a plan that does", Limit{Max: 20, ResetSeconds: 1, Burst: 40, Plans: []Plan{{Name: "slow", Max: 1, Burst: 61}}}, VersionBudgets, bulkSize{}},
		{"a rate before feature level 8", Limit{Max: 200, ResetSeconds: 1}, VersionCaps, bulkSize{}},
		{"a minute before feature level 8", Limit{Max: 200, ResetSeconds: 60}, VersionCaps, bulkSize{2, 2}},
		{"a bucket before feature level 8", Limit{Max: 400, ResetSeconds: 1, Burst: 400}, VersionCaps, bulkSize{}},
	} {
		c.limit.By = ByIP
		if got := c.limit.bulkSize(scenarioLeases, c.version); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

// bulkRate is a scenario with one caller of a rate limit, on which the node n1 has a bulk lease.
type bulkRate struct {
	scenario
	*State
	ann ID
}

func newBulkRate(limit Limit) *bulkRate {
	r := new(bulkRate)
	limit.By, limit.MaxCallers = ByIP, DefaultMaxCallers
	r.deploy(VersionBudgets, []Limit{limit}, 3, false)
	r.State = r.stateOf("")
	r.ann = counterOf(r.Rules("api")[0], []byte("ann"))
	r.report()
	return r
}

// report renews n1's lease.
func (r *bulkRate) report(uses ...BulkUse) {
	r.send("n1", Batch{Bulks: []BulkReport{{Rule: r.ann.Rule, Lease: r.scenario.bulk["n1"].Lease, Seen: r.entries, Want: 100, Uses: uses}}})
}

// admits sends n requests through the log, and returns how many it admits.
func (r *bulkRate) admits(n uint32) (admitted uint32) {
	_, _ = fmt.Sscanf(r.send("n2", Batch{Takes: []Take{{N: n, Units: 1, Items: []Item{{ID: r.ann}}}}}), "admitted=%d", &admitted)
	return admitted
}

// wait lets some time pass, after which the log applies some empty entries.
func (r *bulkRate) wait(millis int64, entries int) {
	r.Advance(r.Now() + millis)
	for range entries {
		r.BeginBatches(scenarioLeases)
	}
}

func (r *bulkRate) isOpen() bool {
	return r.ViewBulk("n1", 1, Item{r.ann, r.Rules("api")[0].PlanValue("")}).Open
}

// A bucket that has only just filled still lacks what a lost lease has taken, so forgetting it must not spare the caller.
func TestLostBulkLeaseOutlastsBucket(t *testing.T) {
	r := newBulkRate(Limit{Max: 1, ResetSeconds: 1, Burst: 20})
	r.admits(5)
	r.wait(5001, drainEntries+1)
	if got := r.admits(20); got != 19 {
		t.Errorf("the bucket admitted %d units, want 19", got)
	}
}

// The log gives up on a lease only after several entries. Until then, a bucket may be used without paying for it.
func TestLostBulkLeaseCoversBucketAfterIdleLog(t *testing.T) {
	r := newBulkRate(Limit{Max: 1, ResetSeconds: 1, Burst: 20})
	r.wait(100_000, drainEntries+1)
	if got := r.admits(20); got != 19 {
		t.Errorf("the bucket admitted %d units, want 19", got)
	}
}

func TestBucketRecallIsLifted(t *testing.T) {
	r := newBulkRate(Limit{Max: 20, ResetSeconds: 1, Burst: 40})
	r.admits(40)
	for second := range 4 {
		for range 20 { // the caller never pauses for long enough to be forgotten
			r.wait(50, 0)
			r.report()
		}
		r.admits(1)
		if want := second == 3; r.isOpen() != want {
			t.Errorf("after %d seconds, bulk leases may serve the caller: %t, want %t", second+1, !want, want)
		}
	}
}

// A node with an outdated replica may admit a request just as the next window starts.
func TestNextWindowLeavesWhatIsSetAside(t *testing.T) {
	r := newBulkRate(Limit{Max: 20, ResetSeconds: 1})
	r.admits(1)
	r.send("n3", Batch{Reports: []Report{{Counter: r.ann, Want: 16, Common: true}}})
	r.send("n3", Batch{Reports: []Report{{Counter: r.ann, Window: r.windows["n3"], Renew: true, Next: true}}})
	r.wait(1001, 0)
	r.report(BulkUse{Caller: r.ann.Caller, Units: 1})
	if got, want := r.status("", []byte("ann")), "phase=leasing used=1 lost=0 pool=0 n3=19"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestBulkUseDatesItsWindow(t *testing.T) {
	for _, c := range []struct{ age, left int64 }{{30, 970}, {-5, 1000}, {900, 1000 - backdatedMillis}} {
		r := newBulkRate(Limit{Max: 20, ResetSeconds: 1})
		r.report(BulkUse{Caller: r.ann.Caller, Units: 1, Taken: r.Now() - c.age})
		sent, err := DecodeBatch(r.batches["n1"].Append(nil), VersionBudgets)
		if err != nil || sent.Bulks[0].Uses[0] != r.batches["n1"].Bulks[0].Uses[0] {
			t.Fatalf("the use is decoded as %+v, %v", sent, err)
		}
		if left := r.ViewBulk("n1", 1, Item{ID: r.ann}).Ends - r.Now(); left != c.left {
			t.Errorf("a use from %d ms ago opens a window with %d ms left, want %d", c.age, left, c.left)
		}
	}
}

func TestLateBulkUseKeepsBucketOnItsPlan(t *testing.T) {
	r := newBulkRate(Limit{Max: 20, ResetSeconds: 60, Burst: 20, Plans: []Plan{{Name: "pro", Max: 6000, Burst: 6000}}})
	r.admits(10)
	r.report(BulkUse{Caller: r.ann.Caller, Units: 1, LimitValue: r.Rules("api")[0].PlanValue("pro")})
	r.wait(1000, 0)
	r.report()
	if got := r.admits(20); got != 8 { // one unit is set aside
		t.Errorf("the bucket admitted %d units, want 8", got)
	}
}

func TestLostBulkLeaseSparesWindowOpenedAhead(t *testing.T) {
	r := newBulkRate(Limit{Max: 20, ResetSeconds: 1})
	r.admits(1)
	r.wait(500, drainEntries+1)
	r.send("n3", Batch{Reports: []Report{{Counter: r.ann, Want: 16, Common: true}}})
	r.send("n3", Batch{Reports: []Report{{Counter: r.ann, Window: r.windows["n3"], Renew: true, Next: true}}})
	r.wait(501, 0)
	r.send("n3", Batch{Reports: []Report{{Counter: r.ann, Window: r.windows["n3"], Back: 19}}})
	if got := r.admits(21); got != 20 {
		t.Errorf("the second window admitted %d units, want 20", got)
	}
}
