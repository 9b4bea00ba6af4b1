package node

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster"
)

// refreshTimeout limits one attempt to catch up with the leader.
const refreshTimeout = 2 * time.Second

// openMembership makes the node a member, and opens the client port while it is one.
func (n *Node) openMembership() (func(context.Context) error, error) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { n.findCluster(ctx) })
	wg.Go(func() { n.watchReadiness(ctx) })
	return func(context.Context) error {
		cancel()
		wg.Wait()
		return nil
	}, nil
}

// findCluster tells the cluster that this member is back. A new node joins a cluster or creates
// one.
func (n *Node) findCluster(ctx context.Context) {
	switch {
	case !n.store.Fresh() && n.announce(ctx), ctx.Err() != nil:
	case len(n.cfg.Join) > 0:
		n.join(ctx)
	case !n.store.Fresh():
		n.cfg.Logger.Warn("this node has left its cluster; start it with --join to return")
	case n.cfg.Bootstrap:
		if err := n.createCluster(ctx); err != nil && ctx.Err() == nil {
			n.fail(err)
		}
	default:
		n.cfg.Logger.Info("waiting to be joined to a cluster", "hint", "POST /v1/cluster/join at a member, or restart with --bootstrap or --join")
	}
}

// caughtUp waits until the replica and the proxy have everything that the leader had at the time of
// the call. Then it makes new quota frames of this node newer than those before its restart.
func (n *Node) caughtUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if _, err := n.cluster.Refresh(ctx); err != nil {
		return false
	}
	if err := n.cluster.Resume(); err != nil {
		n.fail(err)
		return false
	}
	return n.domains.await(ctx, n.store.DeployedIndex()) == nil
}

// whyClaimed returns a message if another cluster claims this node as a member. The claim counts
// only if the cluster of this node never had other members. Otherwise, the node belongs to its own
// cluster.
func (n *Node) whyClaimed() string {
	claim, standing := n.transport.Claimed()
	if !standing || n.store.HadOthers() {
		return ""
	}
	return claimMessage(n.cfg.ID, claim)
}

func claimMessage(id string, c cluster.Conflict) string {
	return "cluster " + c.Cluster + " has " + id + " as a member: its member " + c.By + " calls this node; " +
		"to return to it, start this node with --join and an empty data directory"
}

// whyRefused returns why the cluster does not accept this node; empty if it does.
func (n *Node) whyRefused() string {
	if later := n.transport.Superseded(); later != "" {
		return "the cluster was recovered without this node, and goes on as " + later + ": empty this node's data directory and start it with --join"
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.refusal
}

func (n *Node) setRefusal(why string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refusal = why
}

// whyNotJoined returns the error of the last attempt to join, in one line; empty if there is none.
func (n *Node) whyNotJoined() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.joinFailure
}

func (n *Node) setJoinFailure(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.joinFailure = ""; err != nil {
		n.joinFailure = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
}

// pause waits. It returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
