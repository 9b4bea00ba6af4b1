package node

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster"
)

const (
	// announceInterval is the time between two attempts to send the addresses of this node to the
	// leader. After a refusal, the node waits for refusedInterval. The reason may disappear: for
	// example, a process still answers at the old address.
	announceInterval = 100 * time.Millisecond
	refusedInterval  = 2 * time.Second
	// announceTimeout limits one attempt, including the wait for a leader.
	announceTimeout = 500 * time.Millisecond
)

// announce sends the addresses of this node to the leader, and tries again until there is one. It
// returns false if the node is no longer a member.
func (n *Node) announce(ctx context.Context) bool {
	for ctx.Err() == nil {
		// A removed node finds no leader that could tell it.
		if _, removed := n.cluster.Membership(); removed {
			return false
		}
		if n.cluster.Leader() == "" {
			n.meetMembers(ctx)
		}
		err := n.announceOnce(ctx)
		var refusal *cluster.Rejection
		switch {
		case err == nil:
			n.setRefusal("")
			return true
		case errors.Is(err, cluster.ErrNotMember):
			return false
		case errors.As(err, &refusal):
			if n.whyRefused() != refusal.Message {
				n.cfg.Logger.Error("the cluster does not accept this node", "error", err)
			}
			n.setRefusal(refusal.Message)
			pause(ctx, refusedInterval)
		default:
			pause(ctx, announceInterval)
		}
	}
	return true
}

// announceOnce sends the addresses of this node to the leader.
func (n *Node) announceOnce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	return n.cluster.Announce(ctx, n.Self())
}

// meetMembers connects to all members at their known addresses and at the URLs of --join. This
// helps if this node, or others, have new addresses.
func (n *Node) meetMembers(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { n.cluster.MeetAll(ctx) })
	for _, url := range n.cfg.Join {
		wg.Go(func() {
			if who, err := n.askSelf(ctx, url); err == nil && who.ClusterID == n.store.ClusterID() {
				_ = n.cluster.Meet(ctx, who.ID, who.ClusterAddress) // another member may answer
			}
		})
	}
	wg.Wait()
}
