// Package clientlimit counts connections and requests per client, so that no single client can exhaust a node.
package clientlimit

import (
	"net/netip"
	"sync"
	"sync/atomic"
)

// Clients tracks the usage of all clients. It is safe for concurrent use.
type Clients struct {
	maxConns, maxConnsPerClient int

	mu     sync.Mutex
	conns  int
	byAddr map[netip.Addr]*Use
	free   []*Use // free list of at most maxFree entries
}

// maxFree limits the length of the free list. The list is worthwhile because, behind a trusted proxy, every
// request may need a new Use.
const maxFree = 1000

// Use tracks the usage of one client, where a client is an IPv4 address or an IPv6 /64. It exists as long as
// the client has open connections or in-flight requests through a trusted proxy.
type Use struct {
	key netip.Addr
	// conns counts the client's connections, and refs counts its connections plus its requests through trusted
	// proxies. Both are guarded by Clients.mu.
	conns, refs int
	// requests counts in-flight requests.
	requests atomic.Int64
}

// New returns a Clients with a total and a per-client connection limit.
func New(maxConns, maxConnsEach int) *Clients {
	return &Clients{maxConns: maxConns, maxConnsPerClient: maxConnsEach, byAddr: make(map[netip.Addr]*Use)}
}

// clientKey groups IPv6 addresses by /64, because a host usually controls the whole prefix.
func clientKey(ip netip.Addr) netip.Addr {
	if !ip.Is6() {
		return ip
	}
	p, err := ip.Prefix(64)
	if err != nil {
		return ip
	}
	return p.Addr()
}

// Reasons for rejecting a connection.
const (
	Full     = "full"     // the total connection limit is reached
	TooMany  = "client"   // the per-client connection limit is reached
	Stopping = "stopping" // the node is shutting down
)

// Enter counts a new connection, or returns the reason for rejecting it. The per-client limit doesn't apply to
// exempt clients or unknown addresses.
func (c *Clients) Enter(ip netip.Addr, exempt bool) (use *Use, rejected string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.conns >= c.maxConns {
		return nil, Full
	}
	use = c.add(ip, exempt)
	if use == nil {
		return nil, TooMany
	}
	c.conns++
	return use, ""
}

// add counts a connection for a client. It returns nil if the client is at its limit.
func (c *Clients) add(ip netip.Addr, exempt bool) *Use {
	use := c.hold(ip)
	if use.key.IsValid() && use.conns >= c.maxConnsPerClient && !exempt {
		c.drop(use)
		return nil
	}
	use.conns++
	return use
}

// Move transfers a connection to another client. If that client is at its limit, nothing changes and ok is
// false.
func (c *Clients) Move(from *Use, to netip.Addr, exempt bool) (use *Use, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	use = c.add(to, exempt)
	if use == nil {
		return from, false
	}
	from.conns--
	c.drop(from)
	return use, true
}

// Leave stops counting a connection.
func (c *Clients) Leave(use *Use) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conns--
	use.conns--
	c.drop(use)
}

// Request is an in-flight request, which counts against its client's limit until End is called. The zero value
// counts nothing.
type Request struct {
	use     *Use
	clients *Clients // set if the request holds a reference to use
}

// Begin counts a request from a directly connected client.
func (u *Use) Begin() Request {
	u.requests.Add(1)
	return Request{use: u}
}

// Begin counts a request that comes through a trusted proxy.
func (c *Clients) Begin(ip netip.Addr) Request {
	c.mu.Lock()
	use := c.hold(ip)
	c.mu.Unlock()
	use.requests.Add(1)
	return Request{use, c}
}

// InFlight returns the client's number of in-flight requests.
func (r Request) InFlight() int64 { return r.use.requests.Load() }

// Key returns the address that identifies the client.
func (u *Use) Key() netip.Addr { return u.key }

// Key returns the address that identifies the client.
func (r Request) Key() netip.Addr { return r.use.key }

// End stops counting the request and resets r to the zero value.
func (r *Request) End() {
	use := r.use
	clients := r.clients
	*r = (Request{})
	if use == nil {
		return
	}

	use.requests.Add(-1)
	if clients != nil {
		clients.mu.Lock()
		clients.drop(use)
		clients.mu.Unlock()
	}
}

// Known returns the number of tracked clients and their total connections.
func (c *Clients) Known() (clients, conns int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byAddr), c.conns
}

// Connections returns a client's number of connections.
func (c *Clients) Connections(ip netip.Addr) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if use := c.byAddr[clientKey(ip)]; use != nil {
		return use.conns
	}
	return 0
}

// hold finds or creates a client's entry and takes a reference, which drop releases.
func (c *Clients) hold(ip netip.Addr) *Use {
	key := clientKey(ip)
	use := c.byAddr[key]
	if use == nil {
		if last := len(c.free) - 1; last >= 0 {
			use = c.free[last]
			c.free = c.free[:last]
		} else {
			use = new(Use)
		}
		use.key = key
		c.byAddr[key] = use
	}
	use.refs++
	return use
}

func (c *Clients) drop(use *Use) {
	use.refs--
	if use.refs > 0 {
		return
	}
	delete(c.byAddr, use.key)
	if len(c.free) < maxFree && use.requests.Load() == 0 {
		c.free = append(c.free, use)
	}
}
