package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/store"
)

const (
	// identifyTimeout bounds the question who answers at an address.
	identifyTimeout = 2 * time.Second
	// catchUpPoll is how often a joining node is asked how far it is.
	catchUpPoll = 20 * time.Millisecond
)

// Join makes a node a member, or confirms that it is one. The leader reaches it
// first, adds it without a vote, lets it catch up, and then gives it its vote.
// A node that is refused leaves the cluster as it was. A member that has lost its
// state leaves, and joins as a new node.
func (c *Cluster) Join(ctx context.Context, m store.Member) error {
	return c.join(ctx, m, false)
}

// Announce tells the cluster where this node's listeners are, which may have
// changed since it last ran. It fails with ErrNotMember on a node that has
// left, and with a *Refusal if the cluster does not want it there.
func (c *Cluster) Announce(ctx context.Context, self store.Member) error {
	return c.join(ctx, self, true)
}

func (c *Cluster) join(ctx context.Context, m store.Member, announce bool) error {
	index, err := onLeader(ctx, c,
		func() (uint64, error) { return c.joinHere(ctx, m, announce) },
		func(p clusterpb.ClusterClient) (uint64, error) {
			r, err := p.Join(ctx, &clusterpb.JoinRequest{
				Id: m.ID, ClusterAddress: m.ClusterAddress,
				AdminAddress: m.AdminAddress, ProxyAddress: m.ProxyAddress, Voter: m.Voter,
				Announce: announce,
			})
			return r.GetIndex(), err
		})
	if err != nil {
		return err
	}
	return c.store.WaitApplied(ctx, index)
}

// joinHere is join on the leader. It returns the index at which the node is
// known.
func (c *Cluster) joinHere(ctx context.Context, m store.Member, announce bool) (index uint64, err error) {
	done, err := c.changing(ctx)
	if err != nil {
		if announce && ctx.Err() != nil {
			return 0, ctx.Err() // a member that has to wait is not refused
		}
		return 0, err
	}
	defer done()
	servers := c.store.Servers()
	have := servers.Find(m.ID)
	if announce {
		if have == nil {
			return 0, ErrNotMember
		}
		m.Voter = have.Voter // a restart asks for no vote and gives none up
	}
	fresh := have == nil
	if m.ID != c.cfg.ID || !announce { // a leader need not ask itself who it is
		if fresh, err = c.checkJoiner(ctx, m, servers); err != nil {
			return 0, err
		}
	}
	if have != nil && have.Voter && fresh {
		// It has forgotten its vote and what it acknowledged, so it must not count as the
		// voter that it was. The others are a majority without it: they have just confirmed
		// this leader.
		c.cfg.Logger.Warn("a member has lost its state: it leaves, and joins as a new node", "id", m.ID)
		if err := c.dismiss(ctx, m.ID, servers.Index); err != nil {
			return 0, err
		}
		have, servers = nil, c.store.Servers()
	}
	want := store.Server{ID: m.ID, Address: m.ClusterAddress, Voter: m.Voter}
	switch {
	case have == nil || fresh:
		if err := c.admit(ctx, want, servers.Index); err != nil {
			return 0, err
		}
	case have.Voter && !m.Voter:
		return 0, conflict("%s is a member with a vote: to make it one without, let it leave first", m.ID)
	case *have != want:
		// It moved, or gets its vote.
		if err := c.store.Add(want, servers.Index); err != nil {
			return 0, err
		}
	}
	return c.record(ctx, m)
}

// record writes where the member's listeners are, unless it is known.
func (c *Cluster) record(ctx context.Context, m store.Member) (index uint64, err error) {
	have, known := c.store.Members()[m.ID]
	if known && have.AdminAddress == m.AdminAddress && have.ProxyAddress == m.ProxyAddress {
		return c.store.Applied(), nil
	}
	res, err := c.store.Apply(ctx, store.Command{Kind: store.KindMember, Member: m})
	return res.Index, err
}

// checkJoiner makes sure that the address leads to the node that is named, and
// that the node is fresh or ours. A server that is added unseen counts towards the
// majority whether it exists or not. A node with another history never agrees with
// the others. fresh: it has no state, and remembers no vote of the member that it may be.
func (c *Cluster) checkJoiner(ctx context.Context, m store.Member, servers store.Servers) (fresh bool, err error) {
	for _, s := range servers.List {
		if s.Address == m.ClusterAddress && s.ID != m.ID {
			return false, conflict("cluster address %s is %s's: give the address of %s, or let %s leave first", s.Address, s.ID, m.ID, s.ID)
		}
	}
	have := servers.Find(m.ID)
	purpose := forRPC
	if have == nil {
		purpose = forJoin
	}
	who, err := c.identify(ctx, m.ID, m.ClusterAddress, purpose)
	var other *otherError
	if errors.As(err, &other) {
		return false, reject("the node at %s is %s, not %s: give its own ID", m.ClusterAddress, other.id, m.ID)
	}
	if errors.Is(err, errForeign) {
		return false, conflict("the node at %s belongs to another cluster: clusters do not merge; start it with an empty data directory to join it to this one", m.ClusterAddress)
	}
	if err != nil {
		return false, reject("cluster address %s of %s cannot be reached from the leader %s: %v", m.ClusterAddress, m.ID, c.cfg.ID, err)
	}
	switch {
	case who.GetProtocol() != protocol:
		return false, reject("%s speaks version %d of the cluster protocol, this cluster version %d", m.ID, who.GetProtocol(), protocol)
	case !levelsOf(who).Has(c.store.Level()):
		return false, reject("%s knows %v of the log, this cluster has come to rules %d: start it with the release that the others run", m.ID, levelsOf(who), c.store.Level())
	case have != nil && have.Voter && who.GetFresh() && have.Address != m.ClusterAddress:
		return false, conflict("%s is a member already, at %s: give the new node another ID, or let the old one leave first", m.ID, have.Address)
	case have != nil && have.Address != m.ClusterAddress && m.ID != c.cfg.ID && c.responds(ctx, *have):
		// Two nodes of one ID and one history: the data were copied.
		return false, conflict("%s still answers at %s: stop it there before it moves to %s", m.ID, have.Address, m.ClusterAddress)
	}
	return who.GetFresh(), nil
}

// admit adds a node without a vote, waits until it has the log, and then gives
// it its vote. On failure it is no member.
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
		return fmt.Errorf("%w; and it could not be taken back, so %s stays a member without a vote: %v", err, want.ID, undo)
	}
	return err
}

// awaitCaughtUp waits until the node has applied what this leader had when it
// began to wait.
func (c *Cluster) awaitCaughtUp(ctx context.Context, s store.Server) error {
	target, applied := c.store.Applied(), uint64(0)
	for {
		who, err := c.identify(ctx, s.ID, s.Address, forJoin)
		if err == nil {
			if applied = who.GetAppliedIndex(); applied >= target {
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

// identify asks the node id, at a cluster address, how it is; for a join, it also
// invites the node to take part in Raft.
func (c *Cluster) identify(ctx context.Context, id, addr string, purpose byte) (*clusterpb.IdentifyResponse, error) {
	return identify(ctx, c.cfg.Transport, c.peers, id, addr, purpose, &clusterpb.IdentifyRequest{Asker: c.cfg.ID})
}

func identify(ctx context.Context, t *Transport, p *peers, id, addr string, purpose byte, ask *clusterpb.IdentifyRequest) (*clusterpb.IdentifyResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	// A connection of our own first: its error is plain, and tells a foreign
	// cluster from a dead address.
	conn, err := t.dial(ctx, id, addr, purpose)
	if err != nil {
		return nil, err
	}
	conn.Close()
	peer, err := p.at(id, addr)
	if err != nil {
		return nil, err
	}
	who, err := peer.Identify(ctx, ask, grpc.WaitForReady(true))
	return who, fromWire(err)
}

// names lists the IDs of servers for a message.
func names(servers store.Servers) string {
	ids := make([]string, 0, len(servers.List))
	for _, s := range servers.List {
		ids = append(ids, s.ID)
	}
	return strings.Join(ids, ", ")
}

// Leave ends a membership: any member's, this node's and the leader's own
// included. It is refused where the rest could not go on. Errors are the store's, a
// *Refusal and ErrNoMember.
func (c *Cluster) Leave(ctx context.Context, id string) error {
	_, err := onLeader(ctx, c,
		func() (struct{}, error) { return struct{}{}, c.leaveHere(ctx, id) },
		func(p clusterpb.ClusterClient) (struct{}, error) {
			_, err := p.Leave(ctx, &clusterpb.LeaveRequest{Id: id})
			return struct{}{}, err
		})
	return err
}

// leaveHere is Leave on the leader. A leader that is to leave hands over first
// and answers ErrNotLeader, so that the caller turns to the next one. If it removed
// itself, the calls under way would be lost with it.
func (c *Cluster) leaveHere(ctx context.Context, id string) error {
	done, err := c.changing(ctx)
	if err != nil {
		return err
	}
	defer done()
	servers := c.store.Servers()
	s := servers.Find(id)
	if s == nil {
		return fmt.Errorf("%w: %q; members are %s", ErrNoMember, id, names(servers))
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
	return c.dismiss(ctx, id, servers.Index)
}

// dismiss removes a member from the configuration that index names, and what the log
// remembers of it.
func (c *Cluster) dismiss(ctx context.Context, id string, index uint64) error {
	if err := c.store.Remove(id, index); err != nil {
		return err
	}
	_, err := c.store.Apply(ctx, store.Command{Kind: store.KindForget, Member: store.Member{ID: id}})
	return err
}

// checkQuorumWithout refuses a leave after which the voters that can be
// reached are no majority.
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
		return conflict("%s is the last member with a vote: a cluster cannot be left by its last voter; stop the node instead", id)
	}
	if alive <= voters/2 {
		return conflict("without %s only %d of the %d voters left can be reached, which is no majority: bring the others back first", id, alive, voters)
	}
	return nil
}

// Transfer hands leadership to the voter id, or to any if id is empty. Its errors are
// those of Leave.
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
			return conflict("%s is the only member: there is nobody to hand leadership to", c.cfg.ID)
		}
		return c.handOver(nil)
	}
	to := servers.Find(id)
	switch {
	case to == nil:
		return fmt.Errorf("%w: %q; members are %s", ErrNoMember, id, names(servers))
	case !to.Voter:
		return conflict("%s has no vote and cannot lead", id)
	case id == c.cfg.ID:
		return nil
	}
	return c.handOver(to)
}

// handOver hands leadership to the voter to, or to any if it is nil. Where that
// fails, as with a voter that is down, this node goes on leading.
func (c *Cluster) handOver(to *store.Server) error {
	err := c.store.Transfer(to)
	if err == nil || errors.Is(err, store.ErrNotLeader) {
		return err
	}
	whom := "another voter"
	if to != nil {
		whom = to.ID
	}
	return conflict("%s still leads, leadership could not be handed to %s: %v", c.cfg.ID, whom, err)
}

// stepDown hands leadership over if this node leads and another could, so that
// its stop is not felt. It is best effort.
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
		c.cfg.Logger.Warn("could not hand leadership over; the others elect a leader", "error", err)
	}
}

// Survivor is a member that was asked how far its log goes.
type Survivor struct {
	store.Server
	// Index and Term are of the newest entry in its log.
	Index, Term uint64
	// Err is why it has not answered; nil if it has.
	Err error
}

// Ahead reports whether the survivor's log has more than one that ends there.
func (s Survivor) Ahead(index, term uint64) bool {
	return s.Err == nil && (s.Term > term || s.Term == term && s.Index > index)
}

// Survey asks members how far their logs go, on behalf of the member self, which does not
// run. identity is that of the cluster; authority is nil where it has no key.
func Survey(ctx context.Context, self, identity string, authority *pki.Authority, members []store.Server) []Survivor {
	t := &Transport{network: TCP{}, id: self, logger: slog.New(slog.DiscardHandler), handshake: map[net.Conn]struct{}{}, self: absent(identity)}
	if authority != nil {
		t.certificates = &certificates{authority: authority, id: self}
	}
	peers := newPeers(t)
	defer func() { _ = peers.close() }() // nothing is under way
	responses := make([]Survivor, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			responses[i] = Survivor{Server: m}
			who, err := identify(ctx, t, peers, m.ID, m.Address, forRPC, &clusterpb.IdentifyRequest{Asker: self, Log: true})
			switch {
			case err != nil:
				responses[i].Err = err
			case who.GetId() != m.ID || who.GetFresh():
				responses[i].Err = errors.New("it has no data of the cluster")
			default:
				responses[i].Index, responses[i].Term = max(who.GetLastIndex(), who.GetAppliedIndex()), who.GetLastTerm()
			}
		})
	}
	wg.Wait()
	return responses
}

// absent is the Identity of a node that does not run.
type absent string

func (a absent) Identity() string { return string(a) }
func (absent) Fresh() bool        { return false }
