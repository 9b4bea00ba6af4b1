package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/store"
)

// handshakeTimeout is the timeout for the handshake, including TLS.
const handshakeTimeout = 3 * time.Second

// Network abstracts the network so that tests can partition nodes.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// TCP is the real Network.
type TCP struct{}

// Listen implements Network. It disables Multipath TCP, which Go enables by default, because package listener
// attaches a packet filter and Linux doesn't support filters on such sockets.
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

// Transport accepts connections on this node's cluster port and dials the cluster ports of other nodes.
type Transport struct {
	network Network
	ln      net.Listener
	id      string
	// certificates is nil without a cluster key.
	certificates *certificates
	logger       *slog.Logger
	conflicts    conflicts
	moved        movedMembers
	// laterGeneration is set once this node has heard of a later generation of its cluster.
	laterGeneration atomic.Pointer[string]
	// unexpectedPeer describes an unexpected peer that was found at a member's address. It is cleared when any member
	// responds.
	unexpectedPeer atomic.Pointer[string]

	mu        sync.Mutex
	self      Identity
	handshake map[net.Conn]struct{}
	closed    bool
	invited   atomic.Bool

	raft, rpc *acceptQueue
	wg        sync.WaitGroup
}

// Listen opens the cluster port for the node id. If authority is not nil, connections use mutual TLS with
// certificates from that authority.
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
	t.raft = newAcceptQueue(ln.Addr())
	t.rpc = newAcceptQueue(ln.Addr())
	return t, nil
}

// Addr returns the address that the port is bound to.
func (t *Transport) Addr() string { return t.ln.Addr().String() }

// Identity describes this node to its peers.
type Identity interface {
	// Identity returns the node's cluster ID and generation, or "" if it has no cluster yet.
	Identity() string
	// Fresh reports whether the node has no state at all.
	Fresh() bool
}

// Serve starts accepting connections.
func (t *Transport) Serve(self Identity) {
	t.self = self
	t.wg.Go(t.accept)
}

// Raft returns the network that Raft should use.
func (t *Transport) Raft() RaftNetwork { return RaftNetwork{t.raft, t} }

// Close closes the port and any connections that have not been handed over yet.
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

// accept accepts connections until the port closes. It retries after errors, because running out of file
// descriptors is usually temporary.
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
			t.wg.Go(func() { t.handleConn(c) })
		}
		t.mu.Unlock()
	}
}

// handleConn performs the handshake and hands the connection to Raft or the RPC server.
func (t *Transport) handleConn(c net.Conn) {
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

// receive performs the server side of the handshake. It returns an error if the connection is rejected.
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

	hello, err := readHandshake(c)
	if err != nil {
		return nil, 0, err
	}
	if t.certificates != nil {
		if err := t.certificates.check(c, hello.cluster, hello.from); err != nil {
			return nil, 0, err
		}
	}

	response := handshakeResponse{t.verdictOn(hello, cluster), cluster, t.id}
	if err := response.writeTo(c); err != nil {
		return nil, 0, err
	}
	if err := response.err(); err != nil {
		return nil, 0, fmt.Errorf("%s of cluster %q asks for %s: %w", hello.from, hello.cluster, hello.to, err)
	}
	return peerConn{c, hello.from}, hello.purpose, c.SetDeadline(time.Time{})
}

// peerConn is a connection from an identified node.
type peerConn struct {
	net.Conn
	id string
}

// Peer implements store.Peer.
func (p peerConn) Peer() string { return p.id }

// verdictOn returns the verdict on a handshake, given this node's cluster.
func (t *Transport) verdictOn(hello handshake, cluster string) byte {
	foreign := hello.cluster != "" && cluster != "" && hello.cluster != cluster
	t.noteGeneration(hello.cluster, cluster)
	uninvited := hello.purpose == forRaft && t.self.Fresh() && !t.invited.Load()

	switch {
	case hello.to != t.id && foreign:
		return responseForeign
	case hello.to != t.id:
		return responseOther
	case hello.purpose == forJoin && !foreign:
		t.invited.Store(true)
		return responseWelcome
	}

	// If the dialer is from another cluster and is not inviting this node, it must consider this node a missing
	// member.
	if hello.purpose != forJoin && hello.cluster != "" && hello.cluster != cluster && !t.invited.Load() {
		t.conflicts.add(hello.cluster, hello.from)
	}

	switch {
	case foreign:
		return responseForeign
	case uninvited:
		return responseUninvited
	}
	return responseWelcome
}

// noteGeneration records the other identity if it is a later generation of this node's cluster.
func (t *Transport) noteGeneration(other, local string) {
	if store.Supersedes(other, local) {
		t.laterGeneration.Store(&other)
	}
}

// Superseded returns the identity of a later generation of this node's cluster, which means that the cluster
// was recovered without this node. It returns "" if none has been seen.
func (t *Transport) Superseded() string {
	later := t.laterGeneration.Load()
	if later == nil || !store.Supersedes(*later, t.self.Identity()) {
		return ""
	}
	return *later
}

// dial connects to the node with the given ID. It uses addr unless the node is known to have moved.
func (t *Transport) dial(ctx context.Context, id, addr string, purpose byte) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()

	at := t.moved.at(id, addr)
	conn, err := t.dialAt(ctx, id, at, purpose)
	if err != nil && at != addr {
		t.moved.forget(id) // it may have moved back
	}
	if err == nil {
		t.unexpectedPeer.Store(nil)
		return conn, nil
	}

	if errors.Is(err, errSilent) {
		t.unexpectedPeer.Store(new(fmt.Sprintf("%s at %s does not respond: %v", id, at, errSilent)))
	}
	for _, known := range []error{errFirstRelease, errStranger} {
		if errors.Is(err, known) {
			why := fmt.Sprintf("%s is not at %s: %v", id, at, known)
			t.unexpectedPeer.Store(&why)
			break
		}
	}
	return conn, err
}

// UnexpectedPeer describes an unexpected or silent peer at a member's address, such as a node with a different cluster
// key. It returns "" once any member has responded.
func (t *Transport) UnexpectedPeer() string {
	if why := t.unexpectedPeer.Load(); why != nil {
		return *why
	}
	return ""
}

// dialAt connects to the node id at exactly addr.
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

// occupant returns the ID of the node that responds at a member's recorded address. It returns "" if none does, or if
// that node belongs to another cluster.
func (t *Transport) occupant(ctx context.Context, s store.Server) string {
	conn, err := t.dialAt(ctx, s.ID, s.Address, forRPC)
	if err == nil {
		conn.Close()
		return s.ID
	}

	if other, ok := errors.AsType[*wrongNodeError](err); ok {
		return other.id
	}
	return ""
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
	var response handshakeResponse
	if err == nil {
		response, err = readResponse(c)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, fmt.Errorf("%w: %w", errSilent, os.ErrDeadlineExceeded)
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", errStranger, err)
	}

	if t.certificates != nil {
		if err := t.certificates.check(c, response.cluster, response.id); err != nil {
			return nil, err
		}
	}

	t.noteGeneration(response.cluster, cluster)
	if err := response.err(); err != nil {
		return nil, err
	}
	if response.id != id { // the peer should have rejected the handshake itself
		return nil, &wrongNodeError{response.id}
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

// acceptQueue is a net.Listener that yields connections accepted by the Transport.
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

// certificates provides mutual TLS 1.3 for the cluster port, using certificates from the authority that is
// derived from the cluster key.
type certificates struct {
	authority *pki.Authority
	id        string

	mu sync.Mutex
	// cfg is cached until the node's cluster changes.
	cfg     *tls.Config
	cluster string
}

// config returns the TLS configuration for this node as a member of the given cluster.
func (c *certificates) config(cluster string) (*tls.Config, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg != nil && c.cluster == cluster {
		return c.cfg, nil
	}

	cert, err := c.authority.Member(cluster, c.id)
	if err != nil {
		return nil, err
	}

	c.cluster = cluster
	c.cfg = &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{cert},
		ClientAuth:   tls.RequireAnyClientCert,
		// Peers are verified by authority and ID rather than by host name. That happens below and in
		// certificates.check.
		InsecureSkipVerify: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			_, _, err := c.authority.Verify(cs.PeerCertificates)
			if err != nil && isFirstReleaseChain(cs.PeerCertificates) {
				return errFirstRelease
			}
			return err
		},
	}
	return c.cfg, nil
}

// check verifies that the peer's certificate matches the identity in its handshake.
func (c *certificates) check(conn net.Conn, cluster, id string) error {
	haveCluster, haveID, err := c.authority.Verify(conn.(*tls.Conn).ConnectionState().PeerCertificates)
	if err == nil && (haveCluster != cluster || haveID != id) {
		err = fmt.Errorf("it identifies itself as %q of cluster %q, but its certificate says %q of %q",
			id, cluster, haveID, haveCluster)
	}
	return err
}
