package cluster_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestRespondToRegion checks that the leader responds to another region's message, whichever node received it.
func TestRespondToRegion(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	_, err := c.Nodes[1].Cluster().RespondToRegion(timeout(t), "us", []byte("m"))
	refusal(t, "without --region", err, true, "--region")
	for _, n := range c.Nodes {
		n.Cluster().ResponseWith(func(_ context.Context, from string, message []byte) ([]byte, error) {
			return fmt.Appendf(nil, "%s answers %s of %s", n.ID, message, from), nil
		})
	}
	for _, n := range c.Nodes {
		poll.Until(t, "the leader responds at "+n.ID, func() error { // the leader can change meanwhile
			got, err := n.Cluster().RespondToRegion(timeout(t), "us", []byte("m"))
			return poll.That(err == nil && string(got) == c.Leader().ID+" answers m of us", err, got)
		})
	}
}
