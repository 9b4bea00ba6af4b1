package upstream

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/h2flow"
)

// Protocol is the protocol that a backend speaks.
type Protocol uint8

const (
	// HTTP1 is HTTP/1.1.
	HTTP1 Protocol = iota
	// HTTP2 is HTTP/2. https backends use HTTP/2 over TLS. http backends use HTTP/2 from the first
	// byte on, without an upgrade from HTTP/1.1.
	HTTP2
)

// shared is the transport for HTTP/2. Each connection carries many requests at a time. net/http
// reads and writes the frames.
type shared struct {
	server *Server
	client *http.Transport
	// requests has one place for each request. making has one place in total: one call makes a
	// connection, and the other calls wait and then share this connection.
	requests, making semaphore

	mu   sync.Mutex
	list []*sharedConn
}

// sharedConn is one HTTP/2 connection.
type sharedConn struct {
	*http.ClientConn
	addr netip.Addr
	born time.Time
	// used is true after the first request on the connection.
	used atomic.Bool
	// conn is what net/http reads and writes.
	conn *heardConn
}

var errNotHTTP2 = errors.New("the server does not speak HTTP/2, which protocol in HTTP_PROXY says")

func newShared(s *Server) *shared {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // net/http sees a conn, and not the TLS below
	if s.tls != nil {
		s.tls.NextProtos = []string{"h2"}
	}
	h := &shared{server: s, requests: make(semaphore, s.cfg.MaxConns), making: make(semaphore, 1)}
	h.client = &http.Transport{
		Protocols: &protocols, DisableCompression: true,
		DialContext:            h.dial, // with the backend's own addresses and TLS
		MaxResponseHeaderBytes: int64(s.cfg.MaxHeader), IdleConnTimeout: s.cfg.IdleTimeout,
		// The gateway sends no pings: gRPC servers close a connection with more than one ping in 5
		// minutes. A dead connection is found in two other ways: by TCP, and by a request that gets
		// no response.
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerConnection: connWindow, MaxReceiveBufferPerStream: h2flow.MostWindow},
	}
	return h
}

const (
	// connWindow bounds the unread body bytes that one connection holds. Streams that fit into
	// connWindow never wait for each other.
	connWindow = 1 << 30
	// spareWindow is the part of connWindow that is available to streams with a fast reader.
	spareWindow = 64 << 20
)

type dialedKey struct{}

// dial makes a connection for net/http. dial stores the address and the read time in the sharedConn
// of open.
func (h *shared) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	c, err := h.server.dialContext(ctx)
	if err != nil {
		return nil, err
	}
	if secure, ok := c.Conn.(*tls.Conn); ok && secure.ConnectionState().NegotiatedProtocol != "h2" {
		_ = c.Close()
		return nil, errNotHTTP2
	}
	heard := &heardConn{Conn: c.Conn, flow: h2flow.NewClient(connWindow, spareWindow, h.server.cfg.Memory)}
	of := ctx.Value(dialedKey{}).(*sharedConn)
	of.addr, of.conn = c.addr, heard
	return heard, nil
}

// heardConn is a connection that counts its unread bodies in the memory budget for responses.
type heardConn struct {
	net.Conn
	flow *h2flow.Control
	// last is the time at which the backend last sent any bytes, in nanoseconds of Unix time.
	last atomic.Int64
}

// Read implements net.Conn.
func (c *heardConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.last.Store(time.Now().UnixNano())
	c.flow.Received(p[:n])
	return n, err
}

// Write implements net.Conn.
func (c *heardConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(c.flow.Sent(p))
	c.flow.Written()
	return min(n, len(p)), err
}

// Close implements net.Conn.
func (c *heardConn) Close() error {
	defer c.flow.End()
	return c.Conn.Close()
}

// open reserves a request on a connection. open makes a new connection if all others are full, too
// old or broken.
func (h *shared) open(by time.Time) (*sharedConn, error) {
	// Check the memory budget first: the gateway cannot refuse the data of a stream that is already
	// open.
	if err := h.server.take(h2flow.FirstWindow); err != nil {
		return nil, err
	}
	h.server.give(h2flow.FirstWindow)
	if c := h.free(); c != nil {
		return c, nil
	}
	if latest := time.Now().Add(h.server.cfg.ConnectTimeout); latest.Before(by) {
		by = latest
	}
	if h.making.enter(by) != nil {
		return nil, errTimeout
	}
	defer h.making.leave()
	if c := h.free(); c != nil {
		return c, nil
	}
	c := &sharedConn{born: time.Now()}
	ctx, cancel := context.WithDeadline(context.WithValue(context.Background(), dialedKey{}, c), by)
	defer cancel()
	var err error
	if c.ClientConn, err = h.client.NewClientConn(ctx, "http", net.JoinHostPort(h.server.names.host, strconv.Itoa(h.server.port))); err != nil {
		return nil, err
	}
	if err := c.Reserve(); err != nil {
		_ = c.Close()
		return nil, err
	}
	h.mu.Lock()
	h.list = append(h.list, c)
	h.mu.Unlock()
	return c, nil
}

// free reserves a request on an existing connection. The result is nil if no connection has room.
func (h *shared) free() *sharedConn {
	h.mu.Lock()
	all := slices.Clone(h.list)
	h.mu.Unlock()
	now := time.Now()
	for _, c := range all {
		switch {
		// names.has may wait for a look-up.
		case c.Err() != nil || now.Sub(c.born) > h.server.cfg.MaxConnAge || !h.server.names.has(c.addr):
			h.forget(c)
		case c.InFlight() < (connWindow-spareWindow)/h2flow.FirstWindow && c.Available() > 0 && c.Reserve() == nil:
			return c
		}
	}
	return nil
}

// forget stops new requests on a connection. Running requests continue. The connection closes after
// Config.IdleTimeout without requests.
func (h *shared) forget(c *sharedConn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.list, c); i >= 0 {
		h.list = slices.Delete(h.list, i, i+1)
	}
}

// closeIdle implements transport.
func (h *shared) closeIdle() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.list = slices.DeleteFunc(h.list, func(c *sharedConn) bool {
		idle := c.InFlight() == 0
		if idle {
			_ = c.Close()
		}
		return idle
	})
}

// conns implements transport.
func (h *shared) conns() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.list)
}
