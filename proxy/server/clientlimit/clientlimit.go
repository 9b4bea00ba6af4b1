// Package clientlimit counts what each client takes of a node, so that none takes everything.
package clientlimit

import (
	"net/netip"
	"sync"
	"sync/atomic"
)

// Clients counts what clients take. Its methods may be called at the same time.
type Clients struct {
	maxConns, maxConnsEach int

	mu    sync.Mutex
	conns int
	by    map[netip.Addr]*Use
	free  []*Use // to be used again, maxFree at most
}

// maxFree is how many Uses are kept: behind a trusted proxy each call may
// want another.
const maxFree = 1000

// Use is what one client takes: that of one address, or one /64 of IPv6, for as long as it has
// connections, or calls on those of trusted proxies.
type Use struct {
	key netip.Addr
	// conns are its connections, refs those and its calls through trusted
	// proxies. Both are guarded by clients.mu.
	conns, refs int
	// requests are those in flight.
	requests atomic.Int64
}

// New bounds the connections of all clients together, and of each.
func New(maxConns, maxConnsEach int) *Clients {
	return &Clients{maxConns: maxConns, maxConnsEach: maxConnsEach, by: make(map[netip.Addr]*Use)}
}

// clientKey is what counts as one client: whoever has one address of IPv6 has
// the /64 around it.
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

// Reasons for which a connection is turned away.
const (
	Full     = "full"     // as many as all clients may have are open
	TooMany  = "client"   // as many as its client may have are
	Stopping = "stopping" // the node finishes its last requests
)

// Enter counts a connection in, or says why it may not. A client whose address
// is not known has no limit of its own, nor has one that is exempt.
func (s *Clients) Enter(ip netip.Addr, exempt bool) (who *Use, rejected string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns >= s.maxConns {
		return nil, Full
	}
	if who = s.add(ip, exempt); who == nil {
		return nil, TooMany
	}
	s.conns++
	return who, ""
}

// add counts a connection for a client, or returns nil.
func (s *Clients) add(ip netip.Addr, exempt bool) *Use {
	who := s.hold(ip)
	if who.key.IsValid() && who.conns >= s.maxConnsEach && !exempt {
		s.drop(who)
		return nil
	}
	who.conns++
	return who
}

// Move counts a connection over to another client. It stays where it is, and ok
// is false, when that one has as many as it may have.
func (s *Clients) Move(from *Use, to netip.Addr, exempt bool) (who *Use, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if who = s.add(to, exempt); who == nil {
		return from, false
	}
	from.conns--
	s.drop(from)
	return who, true
}

// Leave counts a connection out.
func (s *Clients) Leave(who *Use) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns--
	who.conns--
	s.drop(who)
}

// Request is a request that counts for a client until End. The zero value is none.
type Request struct {
	use *Use
	of  *Clients // not nil: the client is held for this request only
}

// Begin counts a request of a client that has a connection.
func (u *Use) Begin() Request {
	u.requests.Add(1)
	return Request{use: u}
}

// Begin counts a request that comes through a trusted proxy.
func (s *Clients) Begin(ip netip.Addr) Request {
	s.mu.Lock()
	use := s.hold(ip)
	s.mu.Unlock()
	use.requests.Add(1)
	return Request{use, s}
}

// InFlight is how many requests of the client are.
func (c Request) InFlight() int64 { return c.use.requests.Load() }

// Key is what stands for the client.
func (u *Use) Key() netip.Addr { return u.key }

// Key is what stands for the client.
func (c Request) Key() netip.Addr { return c.use.key }

// End counts the request out. c is none then.
func (c *Request) End() {
	use, of := c.use, c.of
	if *c = (Request{}); use == nil {
		return
	}
	use.requests.Add(-1)
	if of != nil {
		of.mu.Lock()
		of.drop(use)
		of.mu.Unlock()
	}
}

// Known is how many clients are counted now, and how many connections all of them have.
func (s *Clients) Known() (clients, conns int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.by), s.conns
}

// Connections is how many of them a client has.
func (s *Clients) Connections(ip netip.Addr) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if use := s.by[clientKey(ip)]; use != nil {
		return use.conns
	}
	return 0
}

// hold finds a client and keeps it until drop.
func (s *Clients) hold(ip netip.Addr) *Use {
	key := clientKey(ip)
	who := s.by[key]
	if who == nil {
		if last := len(s.free) - 1; last >= 0 {
			who, s.free = s.free[last], s.free[:last]
		} else {
			who = new(Use)
		}
		who.key = key
		s.by[key] = who
	}
	who.refs++
	return who
}

func (s *Clients) drop(who *Use) {
	if who.refs--; who.refs > 0 {
		return
	}
	delete(s.by, who.key)
	if len(s.free) < maxFree && who.requests.Load() == 0 {
		s.free = append(s.free, who)
	}
}
