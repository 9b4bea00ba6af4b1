package plugin

import (
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// TestPredictRegions: a region without units may get some from others, unless it does not ask or has had its
// answers.
func TestPredictRegions(t *testing.T) {
	t.Parallel()
	empty := quota.Reading{Window: 1, WindowMax: 10, Phase: quota.Strict}
	empty.Regions = []quota.RegionShare{{Name: "eu", Weight: 1}, {Name: "us", Weight: 1}}
	rejecting, exhausted := empty, empty
	rejecting.RejectAtEnd, exhausted.Phase = true, quota.Exhausted
	for name, c := range map[string]struct {
		r    quota.Reading
		want int
	}{"asks": {empty, undecided}, "does not ask": {rejecting, rejects}, "has asked": {exhausted, rejects}} {
		if got := predict(&c.r, 10, 1); got != c.want {
			t.Errorf("a region that %s: %d, want %d", name, got, c.want)
		}
	}
}

// TestExplainRegions: a region may have used all of its units before the maximum is reached, for example because a
// higher maximum holds from the next window.
func TestExplainRegions(t *testing.T) {
	t.Parallel()
	r := quota.Reading{Window: 1, WindowMax: 200, Here: 100, Used: 100, Phase: quota.Exhausted, WindowEnds: 3_600_000}
	r.ResetSeconds, r.Max, r.Regions = 3600, 200, []quota.RegionShare{{Name: "eu", Weight: 1}, {Name: "us", Weight: 1}}
	f := forecast{units: 1}
	f.add(0, &r.Limit, &r, quotaCaller{request: &Exchange{}})
	want := []string{"the API's quota of 200 per 3600 s for the regions eu, us has 100 units in this region, which are exhausted until 1970-01-01T01:00:00Z"}
	if !slices.Equal(f.rejected, want) {
		t.Errorf("%q, want %q", f.rejected, want)
	}
}
