package cluster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store"
)

// TestWrongClocks checks that the status blames the right node, whichever node reports it.
func TestWrongClocks(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ahead    []float64 // seconds; any further voters are unreachable
		logAhead int64
		want     []string
	}{
		"all agree":           {[]float64{0, 0.4, -1}, 0, []string{"", "", ""}},
		"another one is fast": {[]float64{0, 60, 0}, 0, []string{"", "wrong clock: 1m0s ahead of the majority", ""}},
		"this one is slow":    {[]float64{0, 60, 60}, 0, []string{"wrong clock: 1m0s behind the majority", "", ""}},
		"one of two is slow": {[]float64{0, 60}, 55_000,
			[]string{"wrong clock: 1m0s behind n2, and no majority of the clocks agrees", "", ""}},
		"no others respond": {[]float64{0}, -3_600_000, []string{"", "", ""}},
	} {
		members := make([]MemberStatus, 3)
		for i := range members {
			members[i].Member = store.Member{ID: fmt.Sprint("n", i+1), Voter: true}
			if i < len(c.ahead) {
				members[i].Reachable = true
				members[i].ClockAheadSeconds = &c.ahead[i]
			}
		}

		noteWrongClocks(members, c.logAhead)
		if got := []string{members[0].Problem, members[1].Problem, members[2].Problem}; !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
