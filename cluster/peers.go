package cluster

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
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

// maxMessageBytes bounds a message between nodes; a domain's document is the
// largest.
const maxMessageBytes = 32 << 20

// peers keeps one RPC connection to each node at each address.
type peers struct {
	transport *Transport

	mu     sync.Mutex
	conns  map[store.Server]*grpc.ClientConn
	closed bool
}

func newPeers(t *Transport) *peers {
	return &peers{transport: t, conns: map[store.Server]*grpc.ClientConn{}}
}

// maxDialInterval is the longest pause between two attempts to connect to a node that is down:
// a node that comes back waits for no longer than that.
const maxDialInterval = 100 * time.Millisecond

// at is the node id, at an address.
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
			// The transport encrypts, where there is a cluster key.
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
				return p.transport.dial(ctx, id, addr, forRPC)
			}),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: maxDialInterval},
				MinConnectTimeout: time.Second,
			}),
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes), grpc.MaxCallSendMsgSize(maxMessageBytes)),
			grpc.WithDisableServiceConfig(),
			grpc.WithDisableRetry(), // nothing that counts is sent twice behind our back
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

// moved has the addresses of members that were met elsewhere than the membership
// says. They are in it until the membership says so too, or nobody answers there.
type moved struct {
	mu   sync.Mutex
	here map[string]string // address by ID
}

// at is where a member is that the membership has at addr.
func (m *moved) at(id, addr string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if here := m.here[id]; here != "" {
		return here
	}
	return addr
}

// set has a member dialled at addr from now on.
func (m *moved) set(id, addr string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.here == nil {
		m.here = map[string]string{}
	}
	m.here[id] = addr
}

func (m *moved) forget(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.here, id)
}

// hintLife is how long a node believes what a member said of the leader.
const hintLife = 2 * time.Second

// hint is the leader of which a member told. A node that has moved follows no leader:
// the leader dials the old address.
type hint struct {
	mu       sync.Mutex
	id, addr string
	at       time.Time
}

func (h *hint) set(id, addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.id, h.addr, h.at = id, addr, time.Now()
}

func (h *hint) get() (id, addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.at) > hintLife {
		return "", ""
	}
	return h.id, h.addr
}

// leader is the leader that this node follows, or else the one it was told of;
// empty if it knows none.
func (c *Cluster) leader() (id, addr string) {
	if id, addr = c.store.Leader(); id == "" {
		id, addr = c.hint.get()
	}
	return id, addr
}

// Leader is the ID of the leader that this node follows or was told of; empty if it
// knows none.
func (c *Cluster) Leader() string {
	id, _ := c.leader()
	return id
}

// Meet looks for the member id at a cluster address, and tells it where this node
// is. Both then find each other there, although the membership may have other
// addresses for them, and this node learns of the leader. Nothing is changed by a
// node that is not the member it is said to be.
func (c *Cluster) Meet(ctx context.Context, id, addr string) error {
	if id == c.cfg.ID {
		return nil
	}
	if err := c.found(ctx, id, addr); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	peer, err := c.peers.at(id, addr)
	if err != nil {
		return err
	}
	who, err := peer.Identify(ctx, &clusterpb.IdentifyRequest{Asker: c.cfg.ID, AskerAddress: c.cfg.Address})
	if err != nil {
		return fromWire(err)
	}
	if who.GetLeader() != "" && who.GetLeader() != c.cfg.ID {
		c.hint.set(who.GetLeader(), who.GetLeaderAddress())
	}
	return nil
}

// MeetAll looks for all members where the membership has them.
func (c *Cluster) MeetAll(ctx context.Context) {
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() { _ = c.Meet(ctx, s.ID, s.Address) }) // others may answer
	}
	wg.Wait()
}

// found has a member dialled at addr, if it is there and no longer where the
// membership has it: a copied data directory must not draw what is meant for the
// member.
func (c *Cluster) found(ctx context.Context, id, addr string) error {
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
		return conflict("%s still answers at %s", id, s.Address)
	}
	c.cfg.Transport.moved.set(id, addr)
	c.cfg.Logger.Info("a member has moved", "id", id, "from", s.Address, "to", addr)
	c.leaderMoved.notify() // whoever waits for a leader may have found it
	return nil
}

// responds reports whether the member answers where the membership has it. A member that is only
// busy must not pass for one that has moved: a copy of its data would take its place. So it gets
// the whole time for an answer, however little the caller has, and one that accepts the
// connection is there.
func (c *Cluster) responds(ctx context.Context, s store.Server) bool {
	conn, err := c.cfg.Transport.dialAt(context.WithoutCancel(ctx), s.ID, s.Address, forRPC)
	if err == nil {
		conn.Close()
	}
	return err == nil || errors.Is(err, errStranger) && errors.Is(err, os.ErrDeadlineExceeded)
}

// maxHostLength is the longest name that DNS can hold (RFC 1035).
const maxHostLength = 253

var (
	idPattern   = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)
	hostPattern = regexp.MustCompile(`^[A-Za-z0-9_]([A-Za-z0-9._-]*[A-Za-z0-9_.])?$`)
	portPattern = regexp.MustCompile(`^[0-9]{1,5}$`)
)

// CheckID says what a node's ID must be, nil if it is.
func CheckID(id string) error {
	if !idPattern.MatchString(id) {
		return errors.New("must be 1 to 64 of A-Z a-z 0-9 . _ -")
	}
	return nil
}

const addressForm = "must be HOST:PORT, such as 10.0.0.5:7001"

// CheckAddress says what an address must be that other nodes are to connect to, nil
// if it is.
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
		return nil // a name
	case ip.IsUnspecified() || ip.IsMulticast() || ip.Zone() != "":
		return errors.New(addressForm + " with an address that other nodes can connect to")
	}
	return nil
}

// CheckListen says what an address must be that a node is to listen on, nil if it is:
// it may have port 0, and need not be one that others can connect to.
func CheckListen(addr string) error {
	host, err := splitAddress(addr, 0)
	if err != nil {
		return err
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && !ip.IsMulticast() {
		return nil
	}
	return CheckAddress(net.JoinHostPort(host, "1"))
}

// splitAddress takes the host out of HOST:PORT, with a port of leastPort or more.
func splitAddress(addr string, leastPort int) (host string, err error) {
	if strings.Contains(addr, "://") {
		return "", errors.New(addressForm + " (without http:// or the like)")
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return "", errors.New(addressForm)
	}
	if n, err := strconv.Atoi(port); err != nil || !portPattern.MatchString(port) || n < leastPort || n > 65535 {
		return "", errors.New(addressForm + " with a port from " + strconv.Itoa(leastPort) + " to 65535")
	}
	return host, nil
}
