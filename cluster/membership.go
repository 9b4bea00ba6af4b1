package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/errclass"
)

const (
	// identifyTimeout is the timeout for an Identify RPC.
	identifyTimeout = 2 * time.Second
	// catchUpPoll is how often the leader checks a joining node's progress.
	catchUpPoll = 20 * time.Millisecond
)

// Join adds a node to the cluster, or succeeds without a change if it is already a member. The leader checks
// that the node is reachable, adds it as a nonvoter, waits for it to catch up and then promotes it. A rejected
// join leaves the cluster unchanged. A member that has lost its state is removed and added again as a new node.
func (c *Cluster) Join(ctx context.Context, m store.Member) error {
	return c.join(ctx, m, false)
}

// Announce reports this node's listener addresses, which may have changed since it last ran. It returns
// ErrNotMember if the node has left, and a *Rejection if the cluster doesn't accept the addresses.
func (c *Cluster) Announce(ctx context.Context, self store.Member) error {
	return c.join(ctx, self, true)
}

// IsInconclusive reports whether an announcement was rejected only because the leader couldn't contact this node at its
// recorded address. Unlike other rejections, that can happen to a healthy member.
func (c *Cluster) IsInconclusive(r *Rejection) bool {
	return c.IsAddressRecorded() && r.Class == errclass.Unreachable
}

// IsAddressRecorded reports whether the Raft configuration has the cluster address that this node advertises.
func (c *Cluster) IsAddressRecorded() bool {
	self := c.store.Servers().Find(c.cfg.ID)
	return self != nil && self.Address == c.cfg.Address
}

// hasEnded reports whether ctx is canceled or past its deadline. A connection with the same deadline can time out just
// before ctx.Err says so.
func hasEnded(ctx context.Context) bool {
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		return true
	}
	return ctx.Err() != nil
}

func (c *Cluster) join(ctx context.Context, m store.Member, announce bool) error {
	index, err := onLeader(ctx, c,
		func() (uint64, error) { return c.joinHere(ctx, m, announce) },
		func(p clusterpb.ClusterClient) (uint64, error) {
			r, err := p.Join(ctx, &clusterpb.JoinRequest{
				Id:             m.ID,
				ClusterAddress: m.ClusterAddress,
				AdminAddress:   m.AdminAddress,
				ProxyAddress:   m.ProxyAddress,
				Voter:          m.Voter,
				Announce:       announce,
			})
			return r.GetIndex(), err
		})
	if err != nil {
		return err
	}
	return c.store.WaitApplied(ctx, index)
}

// joinHere implements join on the leader. It returns the log index at which the node is a member.
func (c *Cluster) joinHere(ctx context.Context, m store.Member, announce bool) (index uint64, err error) {
	done, err := c.beginMembershipChange(ctx)
	if err != nil {
		if announce && ctx.Err() != nil {
			return 0, ctx.Err() // a timeout is not a rejection
		}
		return 0, err
	}
	defer done()

	servers := c.store.Servers()
	existing := servers.Find(m.ID)
	if announce {
		if existing == nil {
			return 0, ErrNotMember
		}
		m.Voter = existing.Voter // a restart doesn't change the voter status
	}

	displaced, err := c.displacedBy(ctx, m, servers)
	if err != nil {
		return 0, err
	}

	fresh := existing == nil
	if m.ID != c.cfg.ID || !announce { // the leader doesn't need to identify itself
		fresh, err = c.checkJoiner(ctx, m, servers, announce)
		if err != nil {
			return 0, err
		}
	}

	if existing != nil && existing.Voter && fresh {
		// The node has forgotten its vote and the entries it acknowledged, so it must not count as the same
		// voter. Removing it is safe, because the other voters have just confirmed this leader and therefore
		// form a quorum.
		c.cfg.Logger.Warn("a member has lost its state; removing it and adding it as a new node", "id", m.ID)
		if err := c.removeMember(ctx, m.ID, servers.Index); err != nil {
			return 0, err
		}
		existing = nil
		servers = c.store.Servers()
	}

	if displaced != nil {
		if err := c.clearAddress(*displaced, servers.Index); err != nil {
			return 0, err
		}
		servers = c.store.Servers()
	}

	want := store.Server{ID: m.ID, Address: m.ClusterAddress, Voter: m.Voter}
	switch {
	case existing == nil || fresh:
		if err := c.admit(ctx, want, servers.Index); err != nil {
			return 0, err
		}
	case existing.Voter && !m.Voter:
		return 0, conflict("%s is a voter: to make it a non-voter, remove it first", m.ID)
	case *existing != want:
		// The node has a new address or is being promoted.
		if err := c.store.Add(want, servers.Index); err != nil {
			return 0, err
		}
	}
	return c.record(ctx, m)
}

// displacedBy returns the other member that is recorded at m's cluster address, if there is one. Containers can restart
// with each other's addresses, so that is no conflict if m is a member and the handshake proves that it is there now.
func (c *Cluster) displacedBy(ctx context.Context, m store.Member, servers store.Servers) (*store.Server, error) {
	i := slices.IndexFunc(servers.List, func(s store.Server) bool { return s.Address == m.ClusterAddress && s.ID != m.ID })
	if i < 0 {
		return nil, nil
	}
	holder := &servers.List[i]

	if servers.Find(m.ID) != nil && c.cfg.Transport.occupant(ctx, *holder) == m.ID {
		return holder, nil
	}
	if hasEnded(ctx) {
		return nil, context.DeadlineExceeded // a timeout is not a rejection
	}
	return nil, conflict("cluster address %s belongs to %s: use the address of %s, or remove %s first",
		holder.Address, holder.ID, m.ID, holder.ID)
}

// clearAddress replaces a member's address with a placeholder, because Raft allows each address only once. The member
// keeps its vote, and announces its new address like any other that has moved.
func (c *Cluster) clearAddress(s store.Server, prev uint64) error {
	c.cfg.Logger.Info("another member has taken over a member's address", "id", s.ID, "address", s.Address)
	s.Address = "unknown-" + s.ID // it has no port, so dialing it fails without a DNS query
	return c.store.Add(s, prev)
}

// record stores the member's listener addresses if they have changed.
func (c *Cluster) record(ctx context.Context, m store.Member) (index uint64, err error) {
	existing, known := c.store.Members()[m.ID]
	if known && existing.AdminAddress == m.AdminAddress && existing.ProxyAddress == m.ProxyAddress {
		return c.store.Applied(), nil
	}

	res, err := c.store.Apply(ctx, store.Command{Kind: store.KindMember, Member: m})
	return res.Index, err
}

// checkJoiner verifies that the named node is listening at the address, and that it either has no state (fresh)
// or belongs to this cluster. Both checks matter: a voter counts toward the quorum size even if it doesn't
// exist, and a node with a different history would never converge.
func (c *Cluster) checkJoiner(
	ctx context.Context, m store.Member, servers store.Servers, announce bool,
) (fresh bool, err error) {
	existing := servers.Find(m.ID)
	purpose := forRPC
	if existing == nil {
		purpose = forJoin
	}

	identity, err := c.identify(ctx, m.ID, m.ClusterAddress, purpose)
	var other *wrongNodeError
	if errors.As(err, &other) {
		return false, reject("the node at %s is %s, not %s: use its own ID", m.ClusterAddress, other.id, m.ID)
	}
	if errors.Is(err, errForeign) {
		return false, conflict("the node at %s belongs to another cluster, and clusters cannot be merged; "+
			"to add it to this one, start it with an empty data directory", m.ClusterAddress)
	}
	if err != nil && announce && hasEnded(ctx) {
		return false, err // a timeout is not a rejection
	}
	if err != nil {
		message := fmt.Sprintf("cluster address %s of %s %s %s: %v", m.ClusterAddress, m.ID, unreachableText, c.cfg.ID, err)
		return false, &Rejection{Message: message, Class: errclass.Unreachable}
	}

	hasMoved := existing != nil && existing.Address != m.ClusterAddress
	switch {
	case identity.GetProtocol() != protocol:
		return false, reject("%s uses version %d of the cluster protocol, but this cluster uses version %d",
			m.ID, identity.GetProtocol(), protocol)
	case !levelsOf(identity).Has(c.store.Level()):
		return false, reject("%s supports %v, but this cluster is at feature level %d: start it with the same release as the other nodes",
			m.ID, levelsOf(identity), c.store.Level())
	case hasMoved && existing.Voter && identity.GetFresh():
		return false, conflict("%s is already a member, at %s: give the new node a different ID, or remove the old one first",
			m.ID, existing.Address)
	case hasMoved && m.ID != c.cfg.ID && c.responds(ctx, *existing):
		// Two nodes have the same ID and history, so the data directory was copied.
		return false, conflict("%s is still running at %s: stop it there before moving it to %s",
			m.ID, existing.Address, m.ClusterAddress)
	}
	return identity.GetFresh(), nil
}

// admit adds a node as a nonvoter, waits for it to catch up and then promotes it. If that fails, it removes the
// node again.
func (c *Cluster) admit(ctx context.Context, want store.Server, prev uint64) error {
	observer := want
	observer.Voter = false
	if err := c.store.Add(observer, prev); err != nil {
		return err
	}

	err := c.awaitCaughtUp(ctx, want)
	if err == nil && want.Voter {
		err = c.store.Add(want, c.store.Servers().Index)
	}
	if err == nil || errors.Is(err, store.ErrNotLeader) {
		return err
	}

	if undo := c.store.Remove(want.ID, c.store.Servers().Index); undo != nil {
		return fmt.Errorf("%w; the join could not be undone, so %s remains a non-voter: %v", err, want.ID, undo)
	}
	return err
}

// awaitCaughtUp waits until the node reaches the index that the leader had applied at the time of the call.
func (c *Cluster) awaitCaughtUp(ctx context.Context, s store.Server) error {
	target := c.store.Applied()
	applied := uint64(0)
	for {
		identity, err := c.identify(ctx, s.ID, s.Address, forJoin)
		if err == nil {
			applied = identity.GetAppliedIndex()
			if applied >= target {
				return nil
			}
		}

		select {
		case <-ctx.Done():
			return reject("%s did not catch up with the log in time (it has applied %d of %d)", s.ID, applied, target)
		case <-time.After(catchUpPoll):
		}
	}
}

// identify requests the status of the node with the given ID and address. If the purpose is forJoin, it also
// invites the node to take part in Raft.
func (c *Cluster) identify(ctx context.Context, id, addr string, purpose byte) (*clusterpb.IdentifyResponse, error) {
	return identify(ctx, c.cfg.Transport, c.peers, id, addr, purpose, &clusterpb.IdentifyRequest{Asker: c.cfg.ID})
}

func identify(
	ctx context.Context, t *Transport, p *peers, id, addr string, purpose byte, request *clusterpb.IdentifyRequest,
) (*clusterpb.IdentifyResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()

	// Dial directly first, because our error distinguishes a foreign cluster from a dead address, and gRPC's
	// does not.
	conn, err := t.dial(ctx, id, addr, purpose)
	if err != nil {
		return nil, err
	}
	conn.Close()

	peer, err := p.at(id, addr)
	if err != nil {
		return nil, err
	}
	identity, err := peer.Identify(ctx, request, grpc.WaitForReady(true))
	return identity, fromWire(err)
}

// formatIDs formats the servers' IDs for an error message.
func formatIDs(servers store.Servers) string {
	ids := make([]string, 0, len(servers.List))
	for _, s := range servers.List {
		ids = append(ids, s.ID)
	}
	return strings.Join(ids, ", ")
}

// Leave removes a member, which may be this node or the leader. It fails if the remaining voters would have no
// quorum. It returns the store's errors, a *Rejection or ErrNoMember.
func (c *Cluster) Leave(ctx context.Context, id string) error {
	_, err := onLeader(ctx, c,
		func() (struct{}, error) { return struct{}{}, c.leaveHere(ctx, id) },
		func(p clusterpb.ClusterClient) (struct{}, error) {
			_, err := p.Leave(ctx, &clusterpb.LeaveRequest{Id: id})
			return struct{}{}, err
		})
	return err
}

// leaveHere implements Leave on the leader. A leader never removes itself, because that would lose its
// in-flight proposals. Instead it transfers leadership and returns ErrNotLeader, so that the caller retries on
// the new leader.
func (c *Cluster) leaveHere(ctx context.Context, id string) error {
	done, err := c.beginMembershipChange(ctx)
	if err != nil {
		return err
	}
	defer done()

	servers := c.store.Servers()
	s := servers.Find(id)
	if s == nil {
		return fmt.Errorf("%w: %q; members are %s", ErrNoMember, id, formatIDs(servers))
	}
	if s.Voter {
		if err := c.checkQuorumWithout(ctx, id, servers); err != nil {
			return err
		}
	}

	if id == c.cfg.ID {
		if err := c.handOver(nil); err != nil {
			return err
		}
		return store.ErrNotLeader
	}
	return c.removeMember(ctx, id, servers.Index)
}

// removeMember removes a member from the Raft configuration at index, and deletes its replicated state.
func (c *Cluster) removeMember(ctx context.Context, id string, index uint64) error {
	if err := c.store.Remove(id, index); err != nil {
		return err
	}
	_, err := c.store.Apply(ctx, store.Command{Kind: store.KindForget, Member: store.Member{ID: id}})
	return err
}

// checkQuorumWithout returns an error if the reachable voters would not form a quorum without id.
func (c *Cluster) checkQuorumWithout(ctx context.Context, id string, servers store.Servers) error {
	voters, alive := 0, 0
	status := c.identifyAll(ctx, servers)
	for i, s := range servers.List {
		if !s.Voter || s.ID == id {
			continue
		}
		voters++
		if status[i] != nil {
			alive++
		}
	}

	if voters == 0 {
		return conflict("%s is the last voter and cannot leave the cluster; stop the node instead", id)
	}
	if alive <= voters/2 {
		return conflict("without %s, only %d of the %d remaining voters are reachable, which is not a quorum: bring the others back first",
			id, alive, voters)
	}
	return nil
}

// Transfer transfers leadership to the voter id, or to any voter if id is empty. It returns the same errors as
// Leave.
func (c *Cluster) Transfer(ctx context.Context, id string) error {
	_, err := onLeader(ctx, c,
		func() (struct{}, error) { return struct{}{}, c.transferHere(id) },
		func(p clusterpb.ClusterClient) (struct{}, error) {
			_, err := p.Transfer(ctx, &clusterpb.TransferRequest{Id: id})
			return struct{}{}, err
		})
	return err
}

func (c *Cluster) transferHere(id string) error {
	if !c.store.IsLeader() {
		return store.ErrNotLeader
	}

	servers := c.store.Servers()
	if id == "" {
		if len(servers.List) == 1 {
			return conflict("%s is the only member, so leadership cannot be transferred", c.cfg.ID)
		}
		return c.handOver(nil)
	}

	to := servers.Find(id)
	switch {
	case to == nil:
		return fmt.Errorf("%w: %q; members are %s", ErrNoMember, id, formatIDs(servers))
	case !to.Voter:
		return conflict("%s is a non-voter and cannot become the leader", id)
	case id == c.cfg.ID:
		return nil
	}
	return c.handOver(to)
}

// handOver transfers leadership to the given voter, or to any voter if the argument is nil. If the transfer
// fails, for example because the voter is down, this node remains the leader.
func (c *Cluster) handOver(to *store.Server) error {
	err := c.store.Transfer(to)
	if err == nil || errors.Is(err, store.ErrNotLeader) {
		return err
	}

	successor := "another voter"
	if to != nil {
		successor = to.ID
	}
	return conflict("%s is still the leader: cannot transfer leadership to %s: %v", c.cfg.ID, successor, err)
}

// stepDown makes a best-effort attempt to transfer leadership, so that stopping this node doesn't interrupt the
// cluster.
func (c *Cluster) stepDown() {
	if !c.store.IsLeader() {
		return
	}

	voters := 0
	for _, s := range c.store.Servers().List {
		if s.Voter {
			voters++
		}
	}
	if voters < 2 {
		return
	}

	if err := c.store.Transfer(nil); err != nil {
		c.cfg.Logger.Warn("cannot transfer leadership; the other nodes will hold an election", "error", err)
	}
}

// closeMargin is the part of its time that Close keeps for the steps that follow the leadership transfer.
const closeMargin = 200 * time.Millisecond

// stepDownInTime is like stepDown, but returns ahead of ctx's deadline. A transfer to a member that has just stopped
// can't be canceled, so it continues until the election timeout or until the store closes.
func (c *Cluster) stepDownInTime(ctx context.Context) {
	deadline, ok := ctx.Deadline()
	if !ok {
		c.stepDown()
		return
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		c.stepDown()
	}()

	select {
	case <-done:
	case <-time.After(time.Until(deadline) - closeMargin):
	}
}
