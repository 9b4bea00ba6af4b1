package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/store"
)

// handshakeTimeout bounds a greeting, TLS included.
const handshakeTimeout = 3 * time.Second

// Network is how a node reaches the network; tests cut nodes off with it.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// TCP is the ordinary Network.
type TCP struct{}

// Listen implements Network. Go would listen for Multipath TCP, too, but Linux cannot filter the
// packets of such sockets. Package listener needs that.
func (TCP) Listen(addr string) (net.Listener, error) {
	var cfg net.ListenConfig
	cfg.SetMultipathTCP(false)
	return cfg.Listen(context.Background(), "tcp", addr)
}

// Dial implements Network.
func (TCP) Dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// Transport is the node's cluster port, and the way to those of others.
type Transport struct {
	network Network
	ln      net.Listener
	id      string
	// certificates is nil without a cluster key.
	certificates *certificates
	logger       *slog.Logger
	conflicts    conflicts
	moved        moved
	// later is a later generation of this node's cluster; nil if it has heard of none.
	later atomic.Pointer[string]
	// stranger says where a member should be and something else answers; nil once a
	// member has answered.
	stranger atomic.Pointer[string]

	mu        sync.Mutex
	self      Identity
	handshake map[net.Conn]struct{}
	closed    bool
	invited   atomic.Bool

	raft, rpc *acceptQueue
	wg        sync.WaitGroup
}

// Listen opens the cluster port of the node id. With the authority of a cluster
// key, connections are TLS, and both ends must show a certificate of it.
func Listen(network Network, addr, id string, authority *pki.Authority, logger *slog.Logger) (*Transport, error) {
	t := &Transport{network: network, id: id, logger: logger, handshake: map[net.Conn]struct{}{}}
	if authority != nil {
		t.certificates = &certificates{authority: authority, id: id}
	}
	ln, err := network.Listen(addr)
	if err != nil {
		return nil, err
	}
	t.ln = ln
	t.raft, t.rpc = newAcceptQueue(ln.Addr()), newAcceptQueue(ln.Addr())
	return t, nil
}

// Addr is the address the port really has.
func (t *Transport) Addr() string { return t.ln.Addr().String() }

// Identity is what a node is to others.
type Identity interface {
	// Identity names the cluster the node belongs to, and its generation; empty
	// while it does not know of any.
	Identity() string
	// Fresh reports whether the node has no state at all.
	Fresh() bool
}

// Serve starts to accept connections.
func (t *Transport) Serve(self Identity) {
	t.self = self
	t.wg.Go(t.accept)
}

// Raft is the part of the transport that carries Raft.
func (t *Transport) Raft() RaftNetwork { return RaftNetwork{t.raft, t} }

// Close closes the port and all that is waiting in it.
func (t *Transport) Close() error {
	t.mu.Lock()
	if t.closed {
		t.mu.Unlock()
		return nil
	}
	t.closed = true
	for c := range t.handshake {
		c.Close()
	}
	t.mu.Unlock()
	err := errors.Join(t.ln.Close(), t.raft.Close(), t.rpc.Close())
	t.wg.Wait()
	return err
}

// accept takes connections until the port closes. Running out of files is a
// state that passes.
func (t *Transport) accept() {
	for {
		c, err := t.ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			t.logger.Warn("cluster port: cannot accept", "error", err)
			time.Sleep(50 * time.Millisecond)
			continue
		}
		t.mu.Lock()
		if t.closed {
			c.Close()
		} else {
			t.handshake[c] = struct{}{}
			t.wg.Go(func() { t.welcome(c) })
		}
		t.mu.Unlock()
	}
}

// welcome reads the greeting and passes the connection on.
func (t *Transport) welcome(c net.Conn) {
	conn, purpose, err := t.receive(c)
	t.mu.Lock()
	delete(t.handshake, c)
	t.mu.Unlock()
	if err != nil {
		t.logger.Debug("cluster port: connection refused", "from", c.RemoteAddr(), "error", err)
		c.Close()
		return
	}
	switch purpose {
	case forRaft:
		t.raft.put(conn)
	case forRPC:
		t.rpc.put(conn)
	default:
		c.Close()
	}
}

// receive answers a greeting. An error means that the connection is refused.
func (t *Transport) receive(c net.Conn) (net.Conn, byte, error) {
	if err := c.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, 0, err
	}
	cluster := t.self.Identity()
	if t.certificates != nil {
		cfg, err := t.certificates.config(cluster)
		if err != nil {
			return nil, 0, err
		}
		c = tls.Server(c, cfg)
	}
	g, err := readHandshake(c)
	if err != nil {
		return nil, 0, err
	}
	if t.certificates != nil {
		if err := t.certificates.check(c, g.cluster, g.from); err != nil {
			return nil, 0, err
		}
	}
	a := handshakeResponse{t.judge(g, cluster), cluster, t.id}
	if err := a.writeTo(c); err != nil {
		return nil, 0, err
	}
	if err := a.err(); err != nil {
		return nil, 0, fmt.Errorf("%s of cluster %q asks for %s: %w", g.from, g.cluster, g.to, err)
	}
	return peerConn{c, g.from}, g.purpose, c.SetDeadline(time.Time{})
}

// peerConn is a connection from a node that has told its ID.
type peerConn struct {
	net.Conn
	id string
}

// Peer implements store.Peer.
func (p peerConn) Peer() string { return p.id }

// judge says what to answer to a greeting, for a node of the given cluster.
func (t *Transport) judge(g handshake, cluster string) byte {
	foreign := g.cluster != "" && cluster != "" && g.cluster != cluster
	t.hearOf(g.cluster, cluster)
	uninvited := g.purpose == forRaft && t.self.Fresh() && !t.invited.Load()
	switch {
	case g.to != t.id && foreign:
		return responseForeign
	case g.to != t.id:
		return responseOther
	case g.purpose == forJoin && !foreign:
		t.invited.Store(true)
		return responseWelcome
	}
	// A dialler that neither makes this node a member nor is of the same cluster takes
	// it for a member that it misses.
	if g.purpose != forJoin && g.cluster != "" && g.cluster != cluster && !t.invited.Load() {
		t.conflicts.add(g.cluster, g.from)
	}
	switch {
	case foreign:
		return responseForeign
	case uninvited:
		return responseUninvited
	}
	return responseWelcome
}

// hearOf notes that a later generation of this node's cluster is there.
func (t *Transport) hearOf(other, own string) {
	if store.Supersedes(other, own) {
		t.later.Store(&other)
	}
}

// Superseded is the later generation of this node's cluster that it has heard of: the
// cluster was recovered without it. It is empty if there is none.
func (t *Transport) Superseded() string {
	later := t.later.Load()
	if later == nil || !store.Supersedes(*later, t.self.Identity()) {
		return ""
	}
	return *later
}

// dial connects to the cluster port of the node id, which is at addr unless it
// has moved.
func (t *Transport) dial(ctx context.Context, id, addr string, purpose byte) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	at := t.moved.at(id, addr)
	conn, err := t.dialAt(ctx, id, at, purpose)
	if err != nil && at != addr {
		t.moved.forget(id) // it may be back
	}
	if err == nil {
		t.stranger.Store(nil)
		return conn, nil
	}
	for _, known := range []error{errFirstRelease, errStranger} {
		if errors.Is(err, known) {
			why := fmt.Sprintf("%s is not at %s: %v", id, at, known)
			t.stranger.Store(&why)
			break
		}
	}
	return conn, err
}

// Stranger says where this node looked for a member and something else answered, such as
// a node with another cluster key. It is empty once a member has answered.
func (t *Transport) Stranger() string {
	if why := t.stranger.Load(); why != nil {
		return *why
	}
	return ""
}

// dialAt connects to the node id at addr and nowhere else.
func (t *Transport) dialAt(ctx context.Context, id, addr string, purpose byte) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	c, err := t.network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	conn, err := t.sendHandshake(ctx, c, id, purpose)
	if err != nil {
		c.Close()
		if t.certificates == nil && errors.Is(err, errStranger) && t.isFirstRelease(ctx, addr) {
			err = errFirstRelease
		}
		return nil, fmt.Errorf("node at %s: %w", addr, err)
	}
	return conn, nil
}

func (t *Transport) sendHandshake(ctx context.Context, c net.Conn, id string, purpose byte) (net.Conn, error) {
	if deadline, ok := ctx.Deadline(); ok {
		if err := c.SetDeadline(deadline); err != nil {
			return nil, err
		}
	}
	cluster := t.self.Identity()
	if t.certificates != nil {
		cfg, err := t.certificates.config(cluster)
		if err != nil {
			return nil, err
		}
		c = tls.Client(c, cfg)
	}
	err := handshake{purpose, cluster, t.id, id}.writeTo(c)
	var a handshakeResponse
	if err == nil {
		a, err = readResponse(c)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errStranger, err)
	}
	if t.certificates != nil {
		if err := t.certificates.check(c, a.cluster, a.id); err != nil {
			return nil, err
		}
	}
	t.hearOf(a.cluster, cluster)
	if err := a.err(); err != nil {
		return nil, err
	}
	if a.id != id { // it should have said so itself
		return nil, &otherError{a.id}
	}
	return c, c.SetDeadline(time.Time{})
}

// RaftNetwork implements store.Network.
type RaftNetwork struct {
	net.Listener
	t *Transport
}

// Dial implements store.Network.
func (n RaftNetwork) Dial(id, addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return n.t.dial(ctx, id, addr, forRaft)
}

// acceptQueue is a net.Listener of connections that were accepted elsewhere.
type acceptQueue struct {
	addr  net.Addr
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newAcceptQueue(addr net.Addr) *acceptQueue {
	return &acceptQueue{addr: addr, conns: make(chan net.Conn), done: make(chan struct{})}
}

func (q *acceptQueue) put(c net.Conn) {
	select {
	case q.conns <- c:
	case <-q.done:
		c.Close()
	}
}

// Accept implements net.Listener.
func (q *acceptQueue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (q *acceptQueue) Close() error {
	q.once.Do(func() { close(q.done) })
	return nil
}

// Addr implements net.Listener.
func (q *acceptQueue) Addr() net.Addr { return q.addr }

// certificates is the encryption of the cluster port: TLS 1.3, with a certificate of
// the cluster key's authority at both ends.
type certificates struct {
	authority *pki.Authority
	id        string

	mu sync.Mutex
	// cfg is for the cluster this node belonged to when it was last asked for.
	cfg     *tls.Config
	cluster string
}

// config is for connections of this node as a member of the given cluster.
func (s *certificates) config(cluster string) (*tls.Config, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cfg != nil && s.cluster == cluster {
		return s.cfg, nil
	}
	cert, err := s.authority.Member(cluster, s.id)
	if err != nil {
		return nil, err
	}
	s.cluster = cluster
	s.cfg = &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{cert},
		ClientAuth:   tls.RequireAnyClientCert,
		// Host names prove nothing here; the authority and the IDs do, below and
		// in check.
		InsecureSkipVerify: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			_, _, err := s.authority.Verify(cs.PeerCertificates)
			if err != nil && ofFirstRelease(cs.PeerCertificates) {
				return errFirstRelease
			}
			return err
		},
	}
	return s.cfg, nil
}

// check makes sure that the other end of a connection is who it says it is.
func (s *certificates) check(c net.Conn, cluster, id string) error {
	haveCluster, haveID, err := s.authority.Verify(c.(*tls.Conn).ConnectionState().PeerCertificates)
	if err == nil && (haveCluster != cluster || haveID != id) {
		err = fmt.Errorf("it says that it is %q of cluster %q, its certificate %q of %q", id, cluster, haveID, haveCluster)
	}
	return err
}
