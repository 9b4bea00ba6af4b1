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

// refreshTimeout is the timeout for one attempt to catch up with the leader.
const refreshTimeout = 2 * time.Second

// openMembership starts joining the cluster, and keeps the client port open while the node is a member.
func (n *Node) openMembership() (stopFunc, error) {
	restarted := !n.store.Fresh()
	n.announcing.Store(restarted)

	findCluster := func(ctx context.Context) { n.findCluster(ctx, restarted) }
	return runInBackground(findCluster, n.watchReadiness), nil
}

// findCluster announces a restarted member to its cluster. A new node joins or creates a cluster instead.
func (n *Node) findCluster(ctx context.Context, restarted bool) {
	if restarted {
		isMember := n.announce(ctx)
		if isMember {
			return
		}
	}
	if ctx.Err() != nil {
		return
	}

	switch {
	case len(n.cfg.Join) > 0:
		n.join(ctx)
	case restarted:
		n.cfg.Logger.Warn("this node has left its cluster; start it with --join to rejoin")
	case n.cfg.Bootstrap:
		if err := n.createCluster(ctx); err != nil && ctx.Err() == nil {
			n.fail(err)
		}
	default:
		n.cfg.Logger.Info("waiting to join a cluster",
			"hint", "send POST /v1/cluster/join to a member, or restart with --bootstrap or --join")
	}
}

// catchUp waits until the replica and the proxy have reached the leader's current state, and reports whether
// they did. It also ensures that this node's new quota batches are ordered after those it sent before a
// restart.
func (n *Node) catchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()

	if _, err := n.cluster.Refresh(ctx); err != nil {
		return false
	}
	if err := n.cluster.Resume(ctx); err != nil {
		if !errors.Is(err, cluster.ErrBacklog) {
			n.fail(err)
		}
		return false
	}

	if err := n.publisher.await(ctx, n.store.DeployedIndex()); err != nil {
		return false
	}
	n.publisher.caughtUp.Store(true)
	return true
}

// membershipConflict describes a membership conflict, in which another cluster lists this node as a member. It
// ignores the conflict if this node's own cluster has ever had other members, because it is then clear which
// cluster the node belongs to.
func (n *Node) membershipConflict() string {
	conflict, found := n.transport.MembershipConflict()
	if !found || n.store.HadOthers() {
		return ""
	}
	return conflictMessage(n.cfg.ID, conflict)
}

func conflictMessage(id string, c cluster.Conflict) string {
	return "cluster " + c.Cluster + " has " + id + " as a member: its member " + c.By + " is contacting this node; " +
		"to rejoin it, start this node with --join and an empty data directory"
}

// rejection is the leader's negative response to this node's latest announcement. The zero value means none.
type rejection struct {
	message string
	// inconclusive is set if the leader merely failed to contact this node. That can explain why the node isn't ready,
	// but doesn't close the client port, because a node that catches up can evidently be reached.
	inconclusive bool
}

// rejectionReason returns the reason the cluster rejects this node, or "".
func (n *Node) rejectionReason() string {
	if successor := n.transport.Superseded(); successor != "" {
		return "the cluster was recovered without this node and now runs as " + successor +
			": empty this node's data directory and start it with --join"
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	if n.rejection.inconclusive {
		return ""
	}
	return n.rejection.message
}

// isMoving reports whether this node has restarted with a new cluster address, which the leader has yet to accept.
func (n *Node) isMoving() bool {
	return n.announcing.Load() && !n.cluster.IsAddressRecorded()
}

// whyStarting explains what a member is waiting for before it opens its client port.
func (n *Node) whyStarting() string {
	const catchingUp = "catching up with the cluster"
	if n.isMoving() {
		return "waiting for the leader to accept the cluster address " + n.Self().ClusterAddress
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	if n.rejection.inconclusive {
		return catchingUp + "; " + n.rejection.message
	}
	return catchingUp
}

// setRejection records the result of an announcement, and logs each new reason once.
func (n *Node) setRejection(r rejection) {
	n.mu.Lock()
	isNew := r != n.rejection
	n.rejection = r
	n.mu.Unlock()

	switch {
	case !isNew, r.message == "":
	case r.inconclusive:
		n.cfg.Logger.Warn("the leader could not contact this node; retrying", "error", r.message)
	default:
		n.cfg.Logger.Error("the cluster rejected this node", "error", r.message)
	}
}

// whyNotJoined returns the latest join error as a single line, or "".
func (n *Node) whyNotJoined() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.joinFailure
}

func (n *Node) setJoinFailure(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.joinFailure = ""
	if err != nil {
		n.joinFailure = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
}

// sleep sleeps for d. It returns false if ctx is canceled first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// A cluster must be bootstrapped only once, because two clusters would each admit the full quota. A node that
// has lost its disk or is partitioned could otherwise create a second one. Two guards prevent this:
//
//   - With --bootstrap and --join, a node creates a cluster only if every node in --join responds, none has
//     ever belonged to a cluster, and this node has the smallest ID. This lets all nodes use the same command
//     line.
//   - The node always listens on its cluster port for a while first, because an existing cluster never stops
//     dialing a missing member.

// createCluster bootstraps a cluster, unless an existing one lists this node as a member.
func (n *Node) createCluster(ctx context.Context) error {
	if !sleep(ctx, time.Until(n.listeningSince.Add(n.cfg.FoundingWait))) {
		return ctx.Err()
	}

	if conflict, found := n.transport.MembershipConflict(); found {
		return errors.New("--bootstrap: not creating a second cluster: " + conflictMessage(n.cfg.ID, conflict))
	}
	if !n.store.Fresh() { // the node was added to a cluster while it waited
		return nil
	}
	if len(n.cfg.Join) > 0 { // another node may have created the cluster in the meantime
		if isFounder, err := n.isFounder(ctx); err != nil || !isFounder {
			return errors.Join(err, errNotFounder)
		}
	}

	if err := n.store.Bootstrap(); err != nil {
		return fmt.Errorf("--bootstrap: %w", err)
	}
	n.cfg.Logger.Info("created a cluster", "id", n.cfg.ID, "cluster", n.store.ClusterID())
	n.announce(ctx) // records this node's addresses in the log
	return nil
}

var errNotFounder = errors.New("another node in --join will create the cluster")

// isFounder reports whether this node should bootstrap the cluster for the nodes in --join. It returns false if
// any of them already belongs to a cluster, because this node should join that cluster instead. Otherwise it
// returns an error as long as any of them fails to respond.
func (n *Node) isFounder(ctx context.Context) (bool, error) {
	others, err := n.fetchJoinNodes(ctx)
	for _, other := range others {
		if other.ID != "" && !other.Fresh {
			return false, nil
		}
	}
	if err != nil {
		return false, fmt.Errorf("--bootstrap with --join: waiting for every node in --join to respond before creating the cluster: %w",
			err)
	}

	self := n.Self()
	for _, other := range others {
		switch {
		case other.ID == self.ID && other.ClusterAddress != self.ClusterAddress:
			return false, fmt.Errorf("--bootstrap with --join: the node at %s also has the ID %s: each node needs its own ID",
				other.ClusterAddress, other.ID)
		case other.ID < self.ID:
			return false, fmt.Errorf("--bootstrap with --join: waiting for %s to create the cluster, because it has the smallest ID",
				other.ID)
		}
	}
	return true, nil
}

const (
	// joinTimeout is the timeout for a join request. The leader only responds once this node has caught up.
	joinTimeout = 40 * time.Second
	// fetchTimeout is the timeout for querying another node's state.
	fetchTimeout = 2 * time.Second
	// joinInterval is the delay between passes over the --join URLs.
	joinInterval = 500 * time.Millisecond
	// maxResponse is the maximum size of another node's response, in bytes.
	maxResponse = 64 << 10
)

// join tries the --join URLs until this node is a member. With --bootstrap, one of the nodes creates the
// cluster if none exists yet.
func (n *Node) join(ctx context.Context) {
	last := ""
	for {
		err := n.joinOnce(ctx)
		if ctx.Err() != nil {
			return
		}

		n.setJoinFailure(err)
		if err == nil {
			return
		}

		if err.Error() != last { // log each reason once
			last = err.Error()
			n.cfg.Logger.Warn("cannot join the cluster; retrying", "error", err)
		}
		if !sleep(ctx, joinInterval) {
			return
		}
	}
}

func (n *Node) joinOnce(ctx context.Context) error {
	if n.cfg.Bootstrap && n.store.Fresh() {
		isFounder, err := n.isFounder(ctx)
		if err != nil {
			return err
		}
		if isFounder {
			return n.createCluster(ctx)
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

// joinThrough sends a join request to one member.
func (n *Node) joinThrough(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	member, err := n.adminClient(url)
	if err != nil {
		return err
	}
	return member.Join(ctx, n.Self())
}

// fetchSelf fetches the state of the node at an admin URL.
func (n *Node) fetchSelf(ctx context.Context, url string) (self api.Self, err error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	other, err := n.adminClient(url)
	if err != nil {
		return self, err
	}
	return other.Self(ctx)
}

// fetchJoinNodes fetches the state of all --join nodes concurrently.
func (n *Node) fetchJoinNodes(ctx context.Context) ([]api.Self, error) {
	responses := make([]api.Self, len(n.cfg.Join))
	errs := make([]error, len(n.cfg.Join))

	var wg sync.WaitGroup
	for i, url := range n.cfg.Join {
		wg.Go(func() {
			responses[i], errs[i] = n.fetchSelf(ctx, url)
			if errs[i] != nil {
				errs[i] = fmt.Errorf("%s: %w", url, errs[i])
			}
		})
	}
	wg.Wait()
	return responses, errors.Join(errs...)
}

const (
	// announceInterval is the delay between attempts to send this node's addresses to the leader, and
	// rejectedBackoff is the delay after a rejection. Rejections are retried because they can be temporary, as
	// when a process is still listening on the old address.
	announceInterval = 100 * time.Millisecond
	rejectedBackoff  = 2 * time.Second
	// announceTimeout is the timeout for one attempt, including the wait for a leader. While a leader is known, it doubles
	// up to maxAnnounceTimeout, which allows for a slow link and lets the leader conclude that an address doesn't respond.
	announceTimeout    = 500 * time.Millisecond
	maxAnnounceTimeout = 8 * time.Second
)

// announce sends this node's addresses to the leader, retrying until it succeeds. It returns false if the node
// is no longer a member.
func (n *Node) announce(ctx context.Context) bool {
	defer n.announcing.Store(false)

	for timeout := announceTimeout; ctx.Err() == nil; timeout = min(2*timeout, maxAnnounceTimeout) {
		// Check locally, because a removed node will never hear from a leader.
		if _, removed := n.cluster.Membership(); removed {
			return false
		}
		if n.cluster.Leader() == "" {
			n.meetMembers(ctx)
		}
		if n.cluster.Leader() == "" {
			timeout = announceTimeout
		}

		err := n.announceOnce(ctx, timeout)
		var rejected *cluster.Rejection
		switch {
		case err == nil:
			n.setRejection(rejection{})
			return true
		case errors.Is(err, cluster.ErrNotMember):
			return false
		case errors.As(err, &rejected):
			n.setRejection(rejection{message: rejected.Message, inconclusive: n.cluster.IsInconclusive(rejected)})
			sleep(ctx, rejectedBackoff)
		default:
			sleep(ctx, announceInterval)
		}
	}
	return true
}

func (n *Node) announceOnce(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return n.cluster.Announce(ctx, n.Self())
}

// meetMembers dials every member at its known address and through the --join URLs, in case any addresses have
// changed.
func (n *Node) meetMembers(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { n.cluster.MeetAll(ctx) })
	for _, url := range n.cfg.Join {
		wg.Go(func() {
			if peer, err := n.fetchSelf(ctx, url); err == nil && peer.ClusterID == n.store.ClusterID() {
				_ = n.cluster.Meet(ctx, peer.ID, peer.ClusterAddress) // another member may respond
			}
		})
	}
	wg.Wait()
}
