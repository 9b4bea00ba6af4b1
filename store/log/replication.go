package log

import (
	"errors"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Network connects the nodes. It guarantees that the other end of every connection belongs to the same cluster.
// Accept may return a Peer.
type Network interface {
	net.Listener
	// Dial connects to node id at addr, and fails if a different node is listening there.
	Dial(id, addr string, timeout time.Duration) (net.Conn, error)
}

// raftNetwork adapts Network to raft. Raft dials by address alone, but Network also needs an ID, so ServerAddr
// returns "ID@ADDRESS" and Dial splits it. raftNetwork also tracks the connections to each node, so that the
// reset method can close them.
type raftNetwork struct {
	Network
	self, address string
	// servers returns the current members.
	servers func() []raft.Server
	// ended reports incoming connections when they close.
	ended chan endedConn

	mu    sync.Mutex
	conns map[string]map[*dialedConn]struct{}
}

// dialedConn is an outgoing connection whose deadline grows by one transportTimeout per 256 KiB sent. Raft uses a
// fixed deadline for everything but snapshots, so on a slow link it would resend a large entry forever.
type dialedConn struct {
	net.Conn
	id string
	n  *raftNetwork

	deadline, began time.Time
	sent            int // bytes since began
}

// SetDeadline implements net.Conn. Raft calls it before each RPC.
func (d *dialedConn) SetDeadline(t time.Time) error {
	d.deadline = t
	d.began = time.Now()
	d.sent = 0
	return d.Conn.SetDeadline(t)
}

// Write implements net.Conn.
func (d *dialedConn) Write(b []byte) (int, error) {
	d.sent += len(b)
	more := time.Duration(d.sent / raft.DefaultTimeoutScale)
	if t := d.began.Add((1 + more) * transportTimeout); more > 0 && !d.deadline.IsZero() && t.After(d.deadline) {
		d.deadline = t
		if err := d.Conn.SetDeadline(t); err != nil {
			return 0, err
		}
	}
	return d.Conn.Write(b)
}

func newRaftNetwork(cfg Config, servers func() []raft.Server) *raftNetwork {
	return &raftNetwork{
		Network: cfg.Network,
		self:    cfg.ID,
		address: cfg.Address,
		servers: servers,
		ended:   make(chan endedConn, 16),
		conns:   map[string]map[*dialedConn]struct{}{},
	}
}

var errNoServer = errors.New("no member has this ID")

// ServerAddr implements raft.ServerAddressProvider.
func (n *raftNetwork) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if string(id) == n.self {
		return raft.ServerAddress(withID(n.self, n.address)), nil
	}
	for _, s := range n.servers() {
		if s.ID == id {
			return raft.ServerAddress(withID(string(id), string(s.Address))), nil
		}
	}
	return "", errNoServer
}

// withID prefixes an address with its node's ID, which cannot contain "@".
func withID(id, addr string) string { return id + "@" + addr }

// splitID is the inverse of withID. It returns an empty ID if s has none.
func splitID(s string) (id, addr string) {
	if id, addr, ok := strings.Cut(s, "@"); ok {
		return id, addr
	}
	return "", s
}

// Dial implements raft.StreamLayer.
func (n *raftNetwork) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, at := splitID(string(addr))
	if id == "" {
		return nil, errNoServer
	}
	if id == n.self { // a node can't always reach its own advertised address
		at = n.Network.Addr().String()
	}

	c, err := n.Network.Dial(id, at, timeout)
	if err != nil {
		return nil, err
	}

	d := &dialedConn{Conn: c, id: id, n: n}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.conns[id] == nil {
		n.conns[id] = map[*dialedConn]struct{}{}
	}
	n.conns[id][d] = struct{}{}
	return d, nil
}

// Close implements net.Conn.
func (d *dialedConn) Close() error {
	d.n.mu.Lock()
	delete(d.n.conns[d.id], d)
	d.n.mu.Unlock()
	return d.Conn.Close()
}

// reset closes all connections to a node, so that the next RPC opens a new one.
func (n *raftNetwork) reset(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for d := range n.conns[id] {
		_ = d.Conn.Close() // raft sees the error and closes it again
	}
	delete(n.conns, id)
}

// Addr implements raft.StreamLayer. It returns the advertised address.
func (n *raftNetwork) Addr() net.Addr { return advertised(n.address) }

type advertised string

func (advertised) Network() string  { return "tcp" }
func (a advertised) String() string { return string(a) }

// replication wraps raft's transport to work around five problems.
//
// It disables pipelining. After a failed pipelined AppendEntries, raft's sender can block on a decoder that has
// exited, and the follower then gets heartbeats but no entries until the leader changes (hashicorp/raft#612).
// Only one entry with quota batches is in flight at a time, so pipelining would gain nothing anyway.
//
// It limits each RPC to maxRequestBytes, because raft limits only the number of entries, and heartbeats queue
// behind a large RPC.
//
// It retries an unreachable member every retryInterval, whereas raft would back off for up to 10 s.
//
// It prevents heartbeats from changing a leader's term (see SetHeartbeatHandler).
//
// It gives a member time to install a snapshot (see InstallSnapshot).
type replication struct {
	*raft.NetworkTransport
	// leads reports whether this node is the leader in that term and id is still a member.
	leads func(term uint64, id raft.ServerID) bool
	// follows reports whether this node is a follower in that term.
	follows func(term uint64) bool
	// disconnect closes all connections to a member.
	disconnect func(id string)
	clock      *runClock
	closed     <-chan struct{}

	mu    sync.Mutex
	peers map[raft.ServerID]*peerProgress
	// gates pause the senders for members whose address is changing.
	gates map[raft.ServerID]*gate
}

// gate pauses the goroutine that replicates to a member. That goroutine closes the arrived channel, and the
// goroutine that changes the address closes the open channel.
type gate struct {
	arrived, open chan struct{}
	once          sync.Once
}

// peerProgress is what a member's responses have revealed.
type peerProgress struct {
	// matched is the latest index that the member has acknowledged in the given term. The responded field is
	// the time of its last response.
	matched   uint64
	term      uint64
	responded time.Time
	// failed is when a leadership transfer to the member last failed.
	failed time.Time
	// writes times the requests that carry entries, each of which waits for the member's disk.
	writes writeLatency
	// installing is set while the member receives or installs a snapshot.
	installing bool
}

// retryInterval is the delay between attempts to reach a member.
const retryInterval = 50 * time.Millisecond

var errOtherTerm = errors.New("a heartbeat cannot begin a term: an entry must come first")

// SetHeartbeatHandler implements raft.Transport. Raft handles heartbeats outside its main goroutine. When a
// suspended leader resumes, a heartbeat from its successor can therefore change the term while the old leader
// is writing an entry. That entry would get the new term, pass for the new leader's first entry, and be applied
// on this node only. To prevent that, only heartbeats that change neither term nor role are accepted. The new
// term arrives with the next regular AppendEntries, which the main goroutine handles.
func (r *replication) SetHeartbeatHandler(handle func(raft.RPC)) {
	r.NetworkTransport.SetHeartbeatHandler(r.guarded(handle))
}

func (r *replication) guarded(handle func(raft.RPC)) func(raft.RPC) {
	return func(rpc raft.RPC) {
		if args, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && !r.follows(args.Term) {
			rpc.Respond(nil, errOtherTerm)
			return
		}
		handle(rpc)
	}
}

// AppendEntries implements raft.Transport.
func (r *replication) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	args.Entries = args.Entries[:entriesPerRequest(args.Entries)] // raft sends the rest next
	if len(args.Entries) > 0 {
		r.update(id, args.Term, func(p *peerProgress) { p.writes.begin(r.clock.now()) })
		defer r.update(id, args.Term, func(p *peerProgress) { p.writes.end(r.clock.now()) })
	}

	for {
		if !isHeartbeat(args) {
			r.waitAtGate(id)
		}
		err := r.NetworkTransport.AppendEntries(id, target, args, resp)
		if err == nil {
			r.responded(id, args, resp)
			return nil
		}
		if isHeartbeat(args) || !r.leads(args.Term, id) {
			return err
		}

		pause := time.NewTimer(retryInterval)
		select {
		case <-pause.C:
		case <-r.closed:
			pause.Stop()
			return err
		}
	}
}

// gateWait is how long to wait for a member's sender to pause. A sender reaches its gate at least once every
// two commit timeouts, unless it is sending a snapshot.
const gateWait = 500 * time.Millisecond

// pauseSender pauses the goroutine that replicates to a member, until the returned function is called. This
// avoids a data race in raft, where that goroutine reads the member's ID without a lock while the address is
// being written (raft.updateLastAppended, startStopReplication).
func (r *replication) pauseSender(id raft.ServerID) (release func()) {
	g := &gate{arrived: make(chan struct{}), open: make(chan struct{})}
	r.mu.Lock()
	r.gates[id] = g
	r.mu.Unlock()

	wait := time.NewTimer(gateWait)
	defer wait.Stop()
	select {
	case <-g.arrived:
	case <-wait.C:
	case <-r.closed:
	}

	return func() {
		r.mu.Lock()
		delete(r.gates, id)
		r.mu.Unlock()
		close(g.open)
	}
}

// waitAtGate blocks while the member's sender is paused.
func (r *replication) waitAtGate(id raft.ServerID) {
	r.mu.Lock()
	g := r.gates[id]
	r.mu.Unlock()
	if g == nil {
		return
	}

	g.once.Do(func() { close(g.arrived) })
	select {
	case <-g.open:
	case <-r.closed:
	}
}

// entriesPerRequest returns how many of the entries fit in one RPC, which is always at least one.
func entriesPerRequest(entries []*raft.Log) int {
	size := 0
	for i, e := range entries {
		size += entrySize(e)
		if size > maxRequestBytes && i > 0 {
			return i
		}
	}
	return len(entries)
}

// isHeartbeat reports whether an RPC is a heartbeat, meaning that it does not refer to the log.
func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return len(args.Entries) == 0 && args.PrevLogEntry == 0 && args.LeaderCommitIndex == 0
}

// AppendEntriesPipeline implements raft.Transport.
func (r *replication) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (r *replication) responded(id raft.ServerID, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	r.update(id, args.Term, func(p *peerProgress) {
		p.responded = time.Now()
		if resp.Success && !isHeartbeat(args) {
			p.matched = max(p.matched, args.PrevLogEntry+uint64(len(args.Entries)))
		}
	})
}

// update changes a member's progress in that term, unless a later term has begun.
func (r *replication) update(id raft.ServerID, term uint64, change func(*peerProgress)) {
	r.mu.Lock()
	defer r.mu.Unlock()

	p := r.peers[id]
	if p == nil || p.term < term {
		p = &peerProgress{term: term}
		r.peers[id] = p
	}
	if p.term == term {
		change(p)
	}
}

// transferFailed records a failed leadership transfer to a member.
func (r *replication) transferFailed(id raft.ServerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.peers[id]; p != nil {
		p.failed = time.Now()
	}
}

// progress returns a member's progress in that term.
func (r *replication) progress(id raft.ServerID, term uint64) peerProgress {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.peers[id]; p != nil && p.term == term {
		return *p
	}
	return peerProgress{}
}
