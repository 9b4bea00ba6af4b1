package cluster

import (
	"slices"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestSwappedAddresses checks that members can restart with each other's addresses, even without --join.
func TestSwappedAddresses(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		// The nodes in rotated each take the next one's addresses. Those in late start only once the others are ready.
		rotated, late []int
	}{
		"two at once":                 {rotated: []int{1, 2}},
		"one after the other":         {rotated: []int{0, 1}, late: []int{0}},
		"two while the third is down": {rotated: []int{1, 2}, late: []int{0}},
		"all three":                   {rotated: []int{0, 1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := nodetest.Start(t, 3, e2e.Secured(t))
			c.Digest() // every node has the whole membership

			var early, late []*nodetest.Node
			for i, n := range c.Nodes {
				switch {
				case slices.Contains(test.late, i):
					late = append(late, n)
				case slices.Contains(test.rotated, i):
					early = append(early, n)
				default:
					continue
				}
				n.Stop()
				n.Config().Join = nil
			}

			for i := range len(test.rotated) - 1 {
				a, b := c.Nodes[test.rotated[i]].Config(), c.Nodes[test.rotated[i+1]].Config()
				a.Cluster, b.Cluster = b.Cluster, a.Cluster
				a.Admin, b.Admin = b.Admin, a.Admin
				a.Listen, b.Listen = b.Listen, a.Listen
			}
			startTogether(early)
			startTogether(late)

			for _, n := range c.Nodes {
				poll.Until(t, "the membership has the addresses of "+n.ID, func() error {
					m := c.Leader().Store().Members()[n.ID]
					return poll.That(m.Voter && m.ClusterAddress == n.ClusterAddr() && m.AdminAddress == n.AdminAddr(), m)
				})
			}
			c.Digest()
		})
	}
}

func startTogether(nodes []*nodetest.Node) {
	for _, n := range nodes {
		n.Start()
	}
	for _, n := range nodes {
		n.WaitReady()
	}
}
