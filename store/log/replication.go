package log

import (
	"errors"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Network connects the nodes of a cluster. The other end of each connection is a member of the same
// cluster. Accept may return a Peer.
type Network interface {
	net.Listener
	// Dial connects to the node id at addr, and fails if another node answers there.
	Dial(id, addr string, timeout time.Duration) (net.Conn, error)
}

// raftNetwork is Network as raft sees it. Raft dials addresses, but Network also needs the ID. So
// ServerAddr returns "ID@ADDRESS", which Dial splits again. raftNetwork remembers the connections
// to each node, so that reset can close them.
type raftNetwork struct {
	Network
	self, address string
	// servers returns the members.
	servers func() []raft.Server
	// ended receives connections from other nodes when they end.
	ended chan endedConn

	mu    sync.Mutex
	conns map[string]map[*dialled]struct{}
}

// dialled is a connection to another node with deadlines that depend on the size of a request. Raft
// gives all requests except snapshots the same deadline. On a slow line, raft would send a large
// entry again and again for ever. Here, a request gets another transportTimeout for each 256 KiB.
type dialled struct {
	net.Conn
	id string
	n  *raftNetwork

	deadline, began time.Time
	sent            int // bytes since began
}

// SetDeadline implements net.Conn. Raft calls it before each request.
func (d *dialled) SetDeadline(t time.Time) error {
	d.deadline, d.began, d.sent = t, time.Now(), 0
	return d.Conn.SetDeadline(t)
}

// Write implements net.Conn.
func (d *dialled) Write(b []byte) (int, error) {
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
	return &raftNetwork{Network: cfg.Network, self: cfg.ID, address: cfg.Address, servers: servers,
		ended: make(chan endedConn, 16), conns: map[string]map[*dialled]struct{}{}}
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

// withID returns an address with the ID of its node. IDs contain no @.
func withID(id, addr string) string { return id + "@" + addr }

// splitID is the inverse of withID. The ID is empty if s has none.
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
	c, err := n.Network.Dial(id, at, timeout)
	if err != nil {
		return nil, err
	}
	d := &dialled{Conn: c, id: id, n: n}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.conns[id] == nil {
		n.conns[id] = map[*dialled]struct{}{}
	}
	n.conns[id][d] = struct{}{}
	return d, nil
}

// Close implements net.Conn.
func (d *dialled) Close() error {
	d.n.mu.Lock()
	delete(d.n.conns[d.id], d)
	d.n.mu.Unlock()
	return d.Conn.Close()
}

// reset closes the connections to a node. The next request opens a new one.
func (n *raftNetwork) reset(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for d := range n.conns[id] {
		_ = d.Conn.Close() // raft notices the error and closes it, too
	}
	delete(n.conns, id)
}

// Addr implements raft.StreamLayer. It returns the address for other members.
func (n *raftNetwork) Addr() net.Addr { return advertised(n.address) }

type advertised string

func (advertised) Network() string  { return "tcp" }
func (a advertised) String() string { return string(a) }

// replication is the transport of raft, without four faults.
//
// It does not pipeline. After a pipelined AppendEntries without success, the sender in raft may
// wait for a decoder that has ended. The follower then gets heartbeats but no entries until the
// leader changes (hashicorp/raft#612). The leader has only one entry with quota frames under way,
// so a pipeline would gain nothing.
//
// It sends at most maxRequestBytes at a time. Raft only limits the number of entries, and
// heartbeats wait behind a large request.
//
// It tries to reach a member every retryInterval. Raft itself would pause for up to 10 s after the
// member is back.
//
// It keeps heartbeats from changing the term of a leader: see SetHeartbeatHandler.
type replication struct {
	*raft.NetworkTransport
	// leads reports whether this node leads in that term and the ID belongs to a member.
	leads func(term uint64, id raft.ServerID) bool
	// follows reports whether this node is a follower in that term.
	follows func(term uint64) bool
	closed  <-chan struct{}

	mu    sync.Mutex
	peers map[raft.ServerID]*peerProgress
	// gates stop the senders of members whose address changes.
	gates map[raft.ServerID]*gate
}

// gate stops the goroutine that sends the log to a member. The goroutine closes arrived. The one
// that changes the address closes open.
type gate struct {
	arrived, open chan struct{}
	once          sync.Once
}

// peerProgress is what the answers of a member tell.
type peerProgress struct {
	// matched is the newest index that the member has confirmed in term. answered is the time of
	// its last answer.
	matched   uint64
	term      uint64
	responded time.Time
	// failed is the time of the last failed transfer of leadership to the member.
	failed time.Time
}

// retryInterval is the time between two attempts to reach a member.
const retryInterval = 50 * time.Millisecond

var errOtherTerm = errors.New("a heartbeat does not begin a term: an entry must come first")

// SetHeartbeatHandler implements raft.Transport. Raft handles heartbeats beside its main goroutine. If a leader was suspended and
// another one was elected, a heartbeat could change the term while the former leader writes an entry. Its entry would get the new
// term, pass for the first entry of the new leader, and be applied on this node alone. So only heartbeats that change neither term
// nor role are handled there. The next request with a place in the log, which the main goroutine handles, brings the new term.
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
func (r *replication) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	args.Entries = args.Entries[:entriesPerRequest(args.Entries)] // raft sends the rest next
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

// gateWait limits the wait for the sender of a member. The sender comes to its gate at least every
// two commit timeouts, unless it sends a snapshot.
const gateWait = 500 * time.Millisecond

// pauseSender stops the goroutine that sends the log to a member, until the caller calls release.
// Without the pause, there would be a data race: the goroutine reads the ID of the member without a
// lock while raft writes the address (raft.updateLastAppended, startStopReplication).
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

// waitAtGate waits while the sender of the member is paused.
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

// entriesPerRequest returns how many of the entries fit into one request. It is at least one.
func entriesPerRequest(entries []*raft.Log) int {
	size := 0
	for i, e := range entries {
		if size += entrySize(e); size > maxRequestBytes && i > 0 {
			return i
		}
	}
	return len(entries)
}

// isHeartbeat reports whether a request is a heartbeat. Unlike requests with entries, heartbeats do
// not refer to the log.
func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return len(args.Entries) == 0 && args.PrevLogEntry == 0 && args.LeaderCommitIndex == 0
}

// AppendEntriesPipeline implements raft.Transport.
func (r *replication) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (r *replication) responded(id raft.ServerID, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.peers[id]
	if p == nil || p.term != args.Term {
		p = &peerProgress{term: args.Term}
		r.peers[id] = p
	}
	p.responded = time.Now()
	if resp.Success && !isHeartbeat(args) {
		p.matched = max(p.matched, args.PrevLogEntry+uint64(len(args.Entries)))
	}
}

// transferFailed notes a failed transfer of leadership to a member.
func (r *replication) transferFailed(id raft.ServerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.peers[id]; p != nil {
		p.failed = time.Now()
	}
}

// progress returns what is known of a member in that term.
func (r *replication) progress(id raft.ServerID, term uint64) peerProgress {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.peers[id]; p != nil && p.term == term {
		return *p
	}
	return peerProgress{}
}
