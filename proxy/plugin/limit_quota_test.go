package plugin

import (
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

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
