package quota

import (
	"bytes"
	"testing"
)

// TestLoweredPlan checks that a deploy lowers a window that is at rest or busy, even after a snapshot or more deploys than
// a rule remembers, and that older versions keep the window's limit.
func TestLoweredPlan(t *testing.T) {
	for name, c := range map[string]struct {
		version Version
		deploys int
		adjust  int64
		want    uint32
	}{
		"at rest":   {VersionBudgets, 1, 0, 40},
		"adjusted":  {VersionBudgets, 1, 5, 45},
		"forgotten": {VersionBudgets, keptRevisions + 2, 0, 40},
		"level 7":   {VersionCaps, 1, 0, 90},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, 3)
			f.Upgrade(c.version)
			deploy := func(pro uint64) {
				f.SetLimits("p", []Limit{{Max: 20, ResetSeconds: 3600, By: ByConsumer, MaxCallers: 10, Plans: []Plan{{Name: "pro", Max: pro}}}}, "")
			}
			deploy(200)
			deploy(100)
			r := f.Rules("p")[0]
			id := ID{r.ID, DigestOf(r.Seed, []byte("acme"))}
			admits := func(n uint32) uint32 {
				r := f.Rules("p")[0]
				return f.send("n1", Batch{Takes: []Take{{N: n, Units: 1, Items: []Item{{id, r.Shown(r.PlanValue("pro"))}}}}}).Decisions[0].Admitted
			}
			admits(10)
			if err := f.Adjust(Target{Owner: "p", Name: r.Limit.Name(), Caller: id.Caller}, c.adjust); err != nil {
				t.Fatal(err)
			}
			for i := c.deploys - 1; i >= 0; i-- {
				deploy(50 + uint64(i))
			}
			encoded := f.Append(nil)
			restored, err := DecodeState(encoded, c.version)
			if err != nil || !bytes.Equal(restored.Append(nil), encoded) {
				t.Fatalf("the state does not survive a snapshot: %v", err)
			}
			f.State = restored
			if got := admits(1000); got != c.want {
				t.Errorf("admitted %d requests, want %d", got, c.want)
			}
		})
	}
}
