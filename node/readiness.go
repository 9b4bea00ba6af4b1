package node

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// membershipProblem returns the reason this node isn't a working member of its cluster, or "".
func (n *Node) membershipProblem() string {
	member, removed := n.cluster.Membership()
	if removed {
		return "this node was removed from the cluster; restart it with --join to rejoin"
	}
	if !member {
		if why := n.whyNotJoined(); why != "" {
			return "this node is not in a cluster yet and is still trying to join: " + why
		}
		return "this node is not in a cluster yet: add it with POST /v1/cluster/join on a member"
	}

	if reason := n.rejectionReason(); reason != "" {
		return "the cluster rejected this node: " + reason
	}
	if conflict := n.membershipConflict(); conflict != "" {
		return conflict
	}
	return n.cluster.Diverged()
}

// leaderProblem describes the lack of a leader, or returns "" if this node knows one.
func (n *Node) leaderProblem() string {
	if leader, _ := n.store.Leader(); leader != "" {
		return ""
	}

	problem := "no known leader"
	if why := n.transport.UnexpectedPeer(); why != "" {
		problem += "; " + why
	}
	return problem
}

// servingProblem returns the reason this node doesn't serve all deployed APIs, or "".
func (n *Node) servingProblem() string {
	switch n.currentPhase() {
	case starting:
		return n.whyStarting()
	case stopping:
		return "stopping"
	default:
		return n.publisher.problem()
	}
}

const (
	// watchInterval is how often the node checks whether it may serve clients.
	watchInterval = 50 * time.Millisecond
	// maxWarningInterval is the longest interval between warnings about a closed client port.
	maxWarningInterval = time.Hour
)

// firstWarning is how long the client port can stay closed before the reason is logged. Later warnings back off
// exponentially. Tests shorten it.
var firstWarning = 10 * time.Second

// watchReadiness opens the client port once the node has joined at its current address and caught up. It closes the
// port if the node is removed, if another cluster lists the node as a member, or if the node's replica diverges. Losing
// the leader does not close the port, because APIs without quotas work without a leader.
func (n *Node) watchReadiness(ctx context.Context) {
	open := false
	closedSince := time.Now()
	nextWarning := firstWarning

	for {
		member, _ := n.cluster.Membership()
		mayServe := member && n.rejectionReason() == "" && n.membershipConflict() == "" && n.cluster.Diverged() == ""

		switch {
		case !open && mayServe && !n.isMoving() && n.catchUp(ctx):
			if err := n.openClientPort(); err != nil {
				n.fail(err)
				return
			}
			open = true
		case open && !mayServe:
			open = false
			n.closeClientPort(ctx)
			n.cfg.Logger.Warn("the client port is closed", "reason", n.whyNotReady())
			closedSince = time.Now()
			nextWarning = firstWarning
		case !open && time.Since(closedSince) > nextWarning:
			n.cfg.Logger.Warn("the client port is still closed",
				"reason", n.whyNotReady(), "seconds", int(time.Since(closedSince).Seconds()))
			nextWarning = min(2*nextWarning, nextWarning+maxWarningInterval)
		}

		if !sleep(ctx, watchInterval) {
			return
		}
	}
}

func (n *Node) openClientPort() error {
	n.proxy.SetCluster(n.store.ClusterID())
	n.proxy.SetOpen(true) // before the first connection can arrive
	n.rateLimits.SetOpen(true)
	if n.currentPhase() == stopping {
		return nil
	}

	if err := n.proxyListener.Open(); err != nil {
		return listenError("listen", n.ProxyAddr(), err)
	}
	n.setPhase(serving) // only now, because it makes /readyz succeed
	n.cfg.Logger.Info("ready", "id", n.cfg.ID, "proxy", n.ProxyAddr(), "admin", n.AdminAddr(), "cluster", n.ClusterAddr())
	return nil
}

// closeClientPort stops serving clients without stopping the node. Requests on existing connections fail with
// HTTP 503 (error 50301).
func (n *Node) closeClientPort(ctx context.Context) {
	n.setPhase(starting)
	n.proxy.SetOpen(false)
	n.rateLimits.SetOpen(false)
	n.refuseClients(ctx)
}

// refuseClients makes the client port refuse new connections, so that clients try other nodes. Existing
// connections stay open.
func (n *Node) refuseClients(ctx context.Context) {
	if err := n.proxyListener.Shut(ctx); err != nil {
		n.fail(fmt.Errorf("client listener %s: %w", n.ProxyAddr(), err))
	}
}

// whyNotReady returns the failing /readyz checks as one line.
func (n *Node) whyNotReady() string {
	var why []string
	checks, _ := control{n}.Ready()
	for _, check := range checks {
		if check.Problem != "" {
			why = append(why, check.Name+": "+check.Problem)
		}
	}
	return strings.Join(why, "; ")
}
