package quota

import "testing"

// TestBucketKeepsUnitsAcrossPlans checks that a caller with tokens for two plans cannot refill its bucket by switching
// between them.
func TestBucketKeepsUnitsAcrossPlans(t *testing.T) {
	for name, other := range map[string]Plan{
		"faster":  {Name: "other", Max: 3600},
		"smaller": {Name: "other", Max: 1, Burst: 2},
		"larger":  {Name: "other", Max: 100, Burst: 50},
	} {
		t.Run(name, func(t *testing.T) {
			limit := Limit{Max: 1, ResetSeconds: 3600, Burst: 5, By: ByConsumer, MaxCallers: 10, AdmittedOnly: true, Plans: []Plan{other}}
			f := newFixture(t, 3)
			f.Upgrade(VersionCaps)
			f.BeginBatches(testLeases)
			f.SetLimits("p", []Limit{limit}, "")
			r := f.Rules("p")[0]
			admits := func(plan string, n, want uint32) {
				t.Helper()
				item := Item{ID: ID{r.ID, DigestOf(r.Seed, []byte("acme"))}, LimitValue: limit.PlanValue(plan)}
				if got := f.send("n1", Batch{Takes: []Take{{N: n, Units: 1, Items: []Item{item}}}}).Decisions[0].Admitted; got != want {
					t.Fatalf("plan %q: admitted %d of %d requests, want %d", plan, got, n, want)
				}
			}
			admits("", 3, 3)
			reading := f.Callers("p", f.Now(), func(By) []byte { return []byte("acme") })[0]
			if pace, debt := reading.Bucket("other"); pace.Left(debt) != 2 {
				t.Errorf("the other plan shows %d units, want 2", pace.Left(debt))
			}
			admits("other", 1, 1)
			admits("", 100, 1)
			admits("other", 100, 0)
			admits("", 100, 0)
		})
	}
}

func TestPaceConvert(t *testing.T) {
	const second = 1000 * millisecond
	slow, fast := Pace{Max: 1, Burst: 5, interval: 10 * second}, Pace{Max: 10, Burst: 20, interval: second}
	yearly := Pace{Max: 1, Burst: 1, interval: MaxRefillSeconds * second}
	for name, c := range map[string]struct {
		from, to   Pace
		debt, want int64
	}{
		"half a unit":         {slow, fast, 45 * second, 19*second + second/2},
		"more than the burst": {fast, slow, second, 0},
		"an overdraft":        {fast, slow, 23 * second, 80 * second},
		"a huge overdraft":    {fast, yearly, MaxRefillSeconds * second, 2 * MaxRefillSeconds * second},
	} {
		if got := c.to.convert(c.from, c.debt); got != c.want {
			t.Errorf("%s: got %d ns, want %d", name, got, c.want)
		}
	}
}

// TestLostBucketLease checks what a lost holder costs, which depends on the version that granted its lease.
func TestLostBucketLease(t *testing.T) {
	for granted, want := range map[Version]uint32{VersionCaps: 0, VersionBudgets: 944} {
		limit := Limit{Max: 1000, ResetSeconds: 86_400, Burst: 1000, AdmittedOnly: true}
		f := newFixture(t, 3)
		f.Upgrade(granted)
		f.SetLimits("p", []Limit{limit}, "")
		id := ID{Rule: f.Rules("p")[0].ID}
		admits := func(n uint32) uint32 {
			return f.send("n2", Batch{Takes: []Take{{N: n, Units: 1, Items: []Item{{id, limit.PlanValue("")}}}}}).Decisions[0].Admitted
		}
		admits(6)
		f.send("n1", Batch{Reports: []Report{{Counter: id, Want: 1, Common: true}}})
		f.Upgrade(VersionBudgets)
		f.elapse(1000)
		admits(1) // recalls the lease
		f.elapse(0)
		if got := admits(1000); got != want {
			t.Errorf("version %d: admitted %d requests, want %d", granted, got, want)
		}
	}
}
