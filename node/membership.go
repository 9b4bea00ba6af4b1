package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/api"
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

// A cluster must be created only once. Otherwise, two clusters would each admit the whole quota.
// This could happen if a node has lost its disk, or cannot reach the others. So there are two
// guards:
//
//   - With --bootstrap and --join, a node creates a cluster only if all nodes of --join answer, none
//     of them has ever belonged to a cluster, and this node has the smallest ID. So all nodes can
//     have the same command line.
//   - In any case, the node first listens at its cluster port for a while, because the members of a
//     cluster never stop dialling a missing member.

// createCluster creates a cluster, unless another one claims this node.
func (n *Node) createCluster(ctx context.Context) error {
	if !pause(ctx, time.Until(n.listeningSince.Add(n.cfg.FoundingWait))) {
		return ctx.Err()
	}
	if claim, standing := n.transport.Claimed(); standing {
		return errors.New("--bootstrap: no second cluster is founded: " + claimMessage(n.cfg.ID, claim))
	}
	if !n.store.Fresh() { // somebody has added the node to a cluster meanwhile
		return nil
	}
	if len(n.cfg.Join) > 0 { // another node may have created the cluster meanwhile
		if isFounder, err := n.isFounder(ctx); err != nil || !isFounder {
			return errors.Join(err, errNotFounder)
		}
	}
	if err := n.store.Bootstrap(); err != nil {
		return fmt.Errorf("--bootstrap: %w", err)
	}
	n.cfg.Logger.Info("founded a cluster", "id", n.cfg.ID, "cluster", n.store.ClusterID())
	n.announce(ctx) // writes the addresses of this node to the log
	return nil
}

var errNotFounder = errors.New("another node of --join creates the cluster")

// isFounder reports whether this node creates the cluster of the nodes in --join. Until all of them
// answer, it returns an error. If one of them already belongs to a cluster, the result is false:
// this node then joins that cluster.
func (n *Node) isFounder(ctx context.Context) (bool, error) {
	others, err := n.askAll(ctx)
	for _, o := range others {
		if o.ID != "" && !o.Fresh {
			return false, nil
		}
	}
	if err != nil {
		return false, fmt.Errorf("--bootstrap with --join: waiting for all nodes of --join, before the first of them creates the cluster: %w", err)
	}
	self := n.Self()
	for _, o := range others {
		switch {
		case o.ID == self.ID && o.ClusterAddress != self.ClusterAddress:
			return false, fmt.Errorf("--bootstrap with --join: the node at %s also has the ID %s: each node needs its own ID", o.ClusterAddress, o.ID)
		case o.ID < self.ID:
			return false, fmt.Errorf("--bootstrap with --join: waiting for %s to create the cluster, because it has the smallest ID", o.ID)
		}
	}
	return true, nil
}

// Self implements admin.Control.
func (c control) Self() api.Self {
	return api.Self{Member: c.n.Self(), ClusterID: c.n.store.ClusterID(), Fresh: c.n.store.Fresh(), Region: c.n.cfg.Links.Region}
}

const (
	// joinAttempt limits a request to join. The leader answers when this node has caught up.
	joinAttempt = 40 * time.Second
	// askTimeout limits a request for the state of a node.
	askTimeout = 2 * time.Second
	// joinInterval is the time between two attempts with all URLs of --join.
	joinInterval = 500 * time.Millisecond
	// maxResponse limits the response of another node, in bytes.
	maxResponse = 64 << 10
)

// join tries the URLs of --join until this node is a member. With --bootstrap, if no node belongs
// to a cluster, one of them creates it.
func (n *Node) join(ctx context.Context) {
	last := ""
	for {
		err := n.joinOnce(ctx)
		if ctx.Err() != nil {
			return
		}
		if n.setJoinFailure(err); err == nil {
			return
		}
		if err.Error() != last { // log each reason once
			last = err.Error()
			n.cfg.Logger.Warn("could not join; trying again", "error", err)
		}
		if !pause(ctx, joinInterval) {
			return
		}
	}
}

func (n *Node) joinOnce(ctx context.Context) error {
	if n.cfg.Bootstrap && n.store.Fresh() {
		isFounder, err := n.isFounder(ctx)
		if err == nil && isFounder {
			return n.createCluster(ctx)
		} else if err != nil {
			return err
		}
	}
	var errs []error
	for _, url := range n.cfg.Join {
		err := n.joinThrough(ctx, url)
		if err == nil {
			n.cfg.Logger.Info("joined", "through", url)
			return nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", url, err))
	}
	return errors.Join(errs...)
}

// joinThrough sends a request to join to one member.
func (n *Node) joinThrough(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeout(ctx, joinAttempt)
	defer cancel()
	member, err := n.adminClient(url)
	if err != nil {
		return err
	}
	return member.Join(ctx, n.Self())
}

// askSelf asks the node at an admin URL for its state.
func (n *Node) askSelf(ctx context.Context, url string) (who api.Self, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	other, err := n.adminClient(url)
	if err != nil {
		return who, err
	}
	return other.Self(ctx)
}

// askAll asks all nodes of --join for their state at the same time.
func (n *Node) askAll(ctx context.Context) ([]api.Self, error) {
	responses, errs := make([]api.Self, len(n.cfg.Join)), make([]error, len(n.cfg.Join))
	var wg sync.WaitGroup
	for i, url := range n.cfg.Join {
		wg.Go(func() {
			if responses[i], errs[i] = n.askSelf(ctx, url); errs[i] != nil {
				errs[i] = fmt.Errorf("%s: %w", url, errs[i])
			}
		})
	}
	wg.Wait()
	return responses, errors.Join(errs...)
}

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
