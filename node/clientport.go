package node

import (
	"context"
	"fmt"
	"strings"
	"time"
)

const (
	// watchInterval is the time between two checks whether the node may serve clients.
	watchInterval = 50 * time.Millisecond
	// maxWarningInterval is the longest time between two warnings about a closed client port.
	maxWarningInterval = time.Hour
)

// firstWarning is how long the client port may be closed before the log says why. The time until
// the next warning doubles. Tests wait for less.
var firstWarning = 10 * time.Second

// watchReadiness opens the client port when the node is a member and has caught up. It closes the
// port if the node is removed, if another cluster claims the node, or if its state differs from
// that of the others. Without a leader, the port stays open, because domains without quotas need
// none.
func (n *Node) watchReadiness(ctx context.Context) {
	open := false
	closedSince, nextWarning := time.Now(), firstWarning
	for {
		member, _ := n.cluster.Membership()
		mayServe := member && n.whyRefused() == "" && n.whyClaimed() == "" && n.cluster.Diverged() == ""
		switch {
		case !open && mayServe && n.caughtUp(ctx):
			if err := n.openClientPort(); err != nil {
				n.fail(err)
				return
			}
			open = true
		case open && !mayServe:
			open = false
			n.closeClientPort(ctx)
			n.cfg.Logger.Warn("the client port is closed", "reason", n.whyNotReady())
			closedSince, nextWarning = time.Now(), firstWarning
		case !open && time.Since(closedSince) > nextWarning:
			n.cfg.Logger.Warn("the client port is still closed", "reason", n.whyNotReady(), "seconds", int(time.Since(closedSince).Seconds()))
			nextWarning = min(2*nextWarning, nextWarning+maxWarningInterval)
		}
		if !pause(ctx, watchInterval) {
			return
		}
	}
}

// openClientPort starts to serve clients.
func (n *Node) openClientPort() error {
	n.proxy.SetCluster(n.store.ClusterID())
	n.proxy.SetOpen(true) // before the first connection
	n.limits.SetOpen(true)
	if n.currentPhase() == stopping {
		return nil
	}
	if err := n.proxyListener.Open(); err != nil {
		return listenError("listen", n.ProxyAddr(), err)
	}
	n.setPhase(serving) // after the port is open, because /readyz then reports ready
	n.cfg.Logger.Info("ready", "id", n.cfg.ID, "proxy", n.ProxyAddr(), "admin", n.AdminAddr(), "cluster", n.ClusterAddr())
	return nil
}

// closeClientPort stops serving clients while the node itself continues. Connected clients get
// 50301.
func (n *Node) closeClientPort(ctx context.Context) {
	n.setPhase(starting)
	n.proxy.SetOpen(false)
	n.limits.SetOpen(false)
	n.refuseClients(ctx)
}

// refuseClients refuses new connections, so that clients go to other nodes. Existing connections
// stay open.
func (n *Node) refuseClients(ctx context.Context) {
	if err := n.proxyListener.Shut(ctx); err != nil {
		n.fail(fmt.Errorf("client listener %s: %w", n.ProxyAddr(), err))
	}
}

// whyNotReady returns the problems in /readyz as one line.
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
