package cluster

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
)

// maxMessageBytes limits the size of an RPC message. The largest ones carry OpenAPI documents.
const maxMessageBytes = 32 << 20

// The flow control windows are fixed, because gRPC otherwise estimates the bandwidth by responding to almost every
// small message with a ping, which triples the writes per call.
const (
	// streamWindow limits how much of a long stream, such as usage records, can queue ahead of a batch's result.
	// A single larger message is not held back, because gRPC extends the window to fit it.
	streamWindow = 1 << 20
	// connectionWindow allows 100 MB per second with a round trip of 40 ms.
	connectionWindow = 4 << 20
)

// peerKeepalive detects a dead peer during a quiet call.
var peerKeepalive = keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}

// newRPCServer returns the server that other nodes' peers connect to.
func newRPCServer() *grpc.Server {
	return grpc.NewServer(
		grpc.MaxRecvMsgSize(maxMessageBytes), grpc.MaxSendMsgSize(maxMessageBytes),
		grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connectionWindow),
		grpc.ConnectionTimeout(handshakeTimeout), grpc.WaitForHandlers(true),
		// The network can bunch pings together, or deliver one just after the last call has ended.
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: peerKeepalive.Time / 2, PermitWithoutStream: true}),
	)
}

// peers caches one RPC connection per node and address.
type peers struct {
	transport *Transport

	mu     sync.Mutex
	conns  map[store.Server]*grpc.ClientConn
	closed bool
}

func newPeers(t *Transport) *peers {
	return &peers{transport: t, conns: map[store.Server]*grpc.ClientConn{}}
}

// maxDialBackoff caps the reconnect backoff, and with it the time needed to notice that a node is back.
const maxDialBackoff = 100 * time.Millisecond

// at returns a client for the node id at addr.
func (p *peers) at(id, addr string) (clusterpb.ClusterClient, error) {
	conn, err := p.conn(id, addr)
	if err != nil {
		return nil, err
	}
	return clusterpb.NewClusterClient(conn), nil
}

func (p *peers) conn(id, addr string) (*grpc.ClientConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, errUnreachable
	}

	key := store.Server{ID: id, Address: addr}
	conn := p.conns[key]
	if conn == nil {
		var err error
		conn, err = grpc.NewClient("passthrough:///"+addr,
			// The transport provides TLS when there is a cluster key.
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
				return p.transport.dial(ctx, id, addr, forRPC)
			}),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff: backoff.Config{
					BaseDelay:  20 * time.Millisecond,
					Multiplier: 1.6,
					Jitter:     0.2,
					MaxDelay:   maxDialBackoff,
				},
				MinConnectTimeout: time.Second,
			}),
			grpc.WithKeepaliveParams(peerKeepalive),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes), grpc.MaxCallSendMsgSize(maxMessageBytes)),
			grpc.WithStaticStreamWindowSize(streamWindow), grpc.WithStaticConnWindowSize(connectionWindow),
			grpc.WithDisableServiceConfig(),
			grpc.WithDisableRetry(), // gRPC must not silently resend operations that are counted
		)
		if err != nil {
			return nil, err
		}
		p.conns[key] = conn
	}
	return conn, nil
}

func (p *peers) close() error {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.closed = true
	var errs []error
	for _, conn := range p.conns {
		errs = append(errs, conn.Close())
	}
	clear(p.conns)
	return errors.Join(errs...)
}

// movedMembers tracks members that were found at a different address than the one in the Raft configuration. An entry
// lasts until the configuration catches up or the new address stops responding.
type movedMembers struct {
	mu        sync.Mutex
	addresses map[string]string // address by ID
}

// at returns the address to dial for a member whose configured address is addr.
func (m *movedMembers) at(id, addr string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if here := m.addresses[id]; here != "" {
		return here
	}
	return addr
}

// set redirects connections for a member to addr.
func (m *movedMembers) set(id, addr string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.addresses == nil {
		m.addresses = map[string]string{}
	}
	m.addresses[id] = addr
}

func (m *movedMembers) forget(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.addresses, id)
}

// hintLife is how long a leader hint remains valid.
const hintLife = 2 * time.Second

// hint is the leader according to another member. A node that has moved needs it to find the leader, because
// the leader is still dialing the node's old address.
type hint struct {
	mu       sync.Mutex
	id, addr string
	at       time.Time
}

func (h *hint) set(id, addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.id = id
	h.addr = addr
	h.at = time.Now()
}

func (h *hint) get() (id, addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.at) > hintLife {
		return "", ""
	}
	return h.id, h.addr
}

// leader returns the leader according to Raft, or else according to the hint. The results are empty if neither
// knows one.
func (c *Cluster) leader() (id, addr string) {
	id, addr = c.store.Leader()
	if id == "" {
		id, addr = c.hint.get()
	}
	return id, addr
}

// Leader returns the leader's ID, or "" if this node doesn't know it.
func (c *Cluster) Leader() string {
	id, _ := c.leader()
	return id
}

// Meet contacts the member id at addr and tells it this node's address. Afterward the two can reach each other
// even if the Raft configuration has outdated addresses, and this node knows the leader. Meet changes nothing
// if a different node responds.
func (c *Cluster) Meet(ctx context.Context, id, addr string) error {
	if id == c.cfg.ID {
		return nil
	}
	if err := c.redirect(ctx, id, addr); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	peer, err := c.peers.at(id, addr)
	if err != nil {
		return err
	}

	identity, err := peer.Identify(ctx, &clusterpb.IdentifyRequest{Asker: c.cfg.ID, AskerAddress: c.cfg.Address})
	if err != nil {
		return fromWire(err)
	}

	if identity.GetLeader() != "" && identity.GetLeader() != c.cfg.ID {
		c.hint.set(identity.GetLeader(), identity.GetLeaderAddress())
	}
	return nil
}

// MeetAll calls Meet for every member at its configured address. Members may have exchanged addresses, so it also meets
// any member that it finds at another's address, including this node's previous one.
func (c *Cluster) MeetAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()

	servers := c.store.Servers()
	var wg sync.WaitGroup
	for _, s := range servers.List {
		wg.Go(func() { _ = c.Meet(ctx, s.ID, s.Address) }) // other members may still respond
		if s.Address == c.cfg.Address {
			continue
		}

		wg.Go(func() {
			if id := c.cfg.Transport.occupant(ctx, s); id != s.ID && servers.Find(id) != nil {
				_ = c.Meet(ctx, id, s.Address)
			}
		})
	}
	wg.Wait()
}

// redirect redirects a member to addr, provided that it responds there and no longer responds at its configured
// address. The second check keeps a node with a copied data directory from taking over the member's traffic.
func (c *Cluster) redirect(ctx context.Context, id, addr string) error {
	s := c.store.Servers().Find(id)
	if s == nil || s.Address == addr || c.cfg.Transport.moved.at(id, "") == addr {
		return nil
	}

	conn, err := c.cfg.Transport.dialAt(ctx, id, addr, forRPC)
	if err != nil {
		return err
	}
	conn.Close()

	if c.responds(ctx, *s) {
		return conflict("%s is still running at %s", id, s.Address)
	}

	c.cfg.Transport.moved.set(id, addr)
	c.cfg.Logger.Info("a member's address has changed", "id", id, "from", s.Address, "to", addr)
	c.leaderMoved.notify() // wake callers that are waiting for a leader
	return nil
}

// responds reports whether a member is still at its configured address. Mistaking a busy member for one that
// has moved would let a copy replace it. This method therefore ignores the caller's deadline, and counts an
// accepted connection as a response.
func (c *Cluster) responds(ctx context.Context, s store.Server) bool {
	conn, err := c.cfg.Transport.dialAt(context.WithoutCancel(ctx), s.ID, s.Address, forRPC)
	if err == nil {
		conn.Close()
	}
	return err == nil || errors.Is(err, errSilent)
}

// maxHostLength is the maximum length of a DNS name (RFC 1035).
const maxHostLength = 253

var (
	idPattern   = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)
	hostPattern = regexp.MustCompile(`^[A-Za-z0-9_]([A-Za-z0-9._-]*[A-Za-z0-9_.])?$`)
	portPattern = regexp.MustCompile(`^[0-9]{1,5}$`)
)

// CheckID returns an error if id is not a valid node ID.
func CheckID(id string) error {
	if !idPattern.MatchString(id) {
		return errors.New("must be 1 to 64 characters from A-Z a-z 0-9 . _ -")
	}
	return nil
}

const addressForm = "must be HOST:PORT, such as 10.0.0.5:7001"

// CheckAddress returns an error unless addr is an address that other nodes can connect to.
func CheckAddress(addr string) error {
	host, err := splitAddress(addr, 1)
	if err != nil {
		return err
	}

	ip, err := netip.ParseAddr(host)
	switch {
	case err != nil && (len(host) > maxHostLength || !hostPattern.MatchString(host)):
		return errors.New(addressForm + " with a host name or an IP address")
	case err != nil:
		return nil // a host name
	case ip.IsUnspecified() || ip.IsMulticast() || ip.Zone() != "":
		return errors.New(addressForm + " with an address that other nodes can connect to")
	}
	return nil
}

// CheckListen returns an error unless addr is a valid listen address. Unlike CheckAddress, it accepts port 0
// and wildcard hosts.
func CheckListen(addr string) error {
	host, err := splitAddress(addr, 0)
	if err != nil {
		return err
	}

	ip, err := netip.ParseAddr(host)
	isUnicastOrWildcard := err == nil && !ip.IsMulticast()
	if host == "" || isUnicastOrWildcard {
		return nil
	}
	return CheckAddress(net.JoinHostPort(host, "1"))
}

// splitAddress returns the host from HOST:PORT, and checks that the port is at least minPort.
func splitAddress(addr string, minPort int) (host string, err error) {
	if strings.Contains(addr, "://") {
		return "", errors.New(addressForm + " (without a scheme such as http://)")
	}

	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return "", errors.New(addressForm)
	}

	if n, err := strconv.Atoi(port); err != nil || !portPattern.MatchString(port) || n < minPort || n > 65535 {
		return "", errors.New(addressForm + " with a port from " + strconv.Itoa(minPort) + " to 65535")
	}
	return host, nil
}
