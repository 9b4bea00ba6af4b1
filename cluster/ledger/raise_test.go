package ledger

import (
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// TestDeploymentRaisesExhausted: a node that refuses calls by itself asks the log again after a
// deployment has raised the maximum.
func TestDeploymentRaisesExhausted(t *testing.T) {
	for _, by := range []quota.By{quota.ByAll, quota.ByIP} {
		limit := quota.Limit{Max: 3, ResetSeconds: 3600, By: by, MaxCallers: 10}
		g := newRig(t, limit)
		one := func() *caller { return g.requestAs("kim") }
		for range 4 {
			one()
		}
		g.steps()
		are(t, "exhausted", []*caller{one()}, replica)
		limit.Max = 5
		g.deploy(limit)
		list := []*caller{one(), one(), one()}
		g.steps()
		are(t, "raised", list, logged, logged, rejected)
		are(t, "exhausted again", []*caller{one()}, replica)
	}
}
