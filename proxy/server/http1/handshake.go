package http1

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/internal/socket"
	"github.com/tollgate/tollgate/proxy/server"
)

// Steps that can fail before the first request of a connection.
const (
	FailedTLS   = "tls"
	FailedProxy = "proxyProtocol"
)

// challengeProtocol is the TLS protocol name (ALPN) with which a CA checks who controls a host name
// (RFC 8737). The server accepts this protocol only if ClientTLS offers it.
const challengeProtocol = "acme-tls/1"

// prepare finds out whether the connection comes from a trusted proxy. prepare also wraps Conn in
// the layers for the PROXY header and for TLS. prepare does not read or write yet.
func (c *clientConn) prepare() {
	p := c.listener.server
	c.peer.Trusted = p.cfg.Trusted.Contains(c.peer.Address)
	if p.cfg.ClientTLS == nil && !(p.cfg.ProxyProtocol && c.peer.Trusted) {
		c.sock, _ = c.Conn.(*socket.Conn)
	}
	if p.cfg.ProxyProtocol && c.peer.Trusted {
		c.proxied = &proxyProtocolConn{Conn: c.Conn}
		c.Conn, c.entering = c.proxied, true
	}
	if p.cfg.ClientTLS != nil {
		c.paced = &pacedConn{Conn: c.Conn, client: c}
		c.paced.handshaking.Store(true)
		c.secure = tls.Server(c.paced, p.cfg.ClientTLS())
		c.Conn, c.peer.Scheme, c.entering = c.secure, "https", true
	}
}

// enter reads what precedes the first request: the PROXY header of a trusted proxy, then the TLS
// handshake. Both together may take HeaderTimeout. The goroutine that serves the connection calls
// enter, so a slow client delays no other client. If enter returns false, the caller must close the
// connection without a response.
func (c *clientConn) enter() bool {
	if c.Conn.SetDeadline(time.Now().Add(c.listener.server.cfg.HeaderTimeout)) != nil {
		return false
	}
	if c.proxied != nil {
		addr, err := c.proxied.readHeader()
		if err != nil {
			c.listener.failed(c, FailedProxy, err)
			return false
		}
		if addr.IsValid() && !c.listener.rename(c, addr) {
			c.rejection = apierror.TooManyConns
		}
	}
	if c.secure != nil {
		err := c.secure.Handshake()
		c.paced.endHandshake()
		if err != nil {
			c.listener.failed(c, FailedTLS, err)
			c.respondPlain(err)
			return false
		}
		if c.secure.ConnectionState().NegotiatedProtocol == challengeProtocol {
			return false // the CA needs only the handshake
		}
	}
	return c.Conn.SetDeadline(time.Time{}) == nil
}

// respondPlain sends an error response to a client that speaks HTTP without TLS: HTTPS is required.
func (c *clientConn) respondPlain(err error) {
	var plain tls.RecordHeaderError
	if !errors.As(err, &plain) || plain.Conn == nil || !beginsRequest(plain.RecordHeader[:]) {
		return
	}
	if c.listener.server.cfg.Rejected(plain.Conn, c.peer.Text, apierror.HTTPSRequired) == nil {
		drain(plain.Conn, lingerTime)
	}
}

// beginsRequest reports whether b looks like the beginning of a request line. Other bytes that are
// not TLS get no response.
func beginsRequest(b []byte) bool {
	for _, c := range b {
		if c == ' ' {
			return true
		}
		if c < 'A' || c > 'Z' {
			return false
		}
	}
	return true
}

// pacedConn is the connection below TLS. If a deadline cuts off a write, the TLS connection cannot
// continue. So paced waits for slow clients below TLS: there, progress is visible even in the
// middle of a TLS record.
type pacedConn struct {
	net.Conn
	client *clientConn
	// bounded is true while a caller has set a write deadline. Write then obeys this deadline.
	bounded atomic.Bool
	// handshaking is true until endHandshake. working is true while the connection holds a place in
	// Server.handshakes. mu guards both, because Close may write the closing alert of TLS at any
	// time.
	handshaking atomic.Bool
	mu          sync.Mutex
	working     bool
}

// work takes a place in Server.handshakes, or gives the place back. A handshake holds a place only
// while it computes, not while it waits for the client. So only a few handshakes use the CPU at the
// same time, however many clients connect. Requests get the rest of the processors.
func (p *pacedConn) work(on bool) {
	if p.handshaking.Load() {
		p.change(on, true)
	}
}

// endHandshake must be called after the handshake, even if the handshake has failed.
func (p *pacedConn) endHandshake() { p.change(false, false) }

func (p *pacedConn) change(working, handshaking bool) {
	p.mu.Lock()
	changed := p.handshaking.Load() && p.working != working
	if p.handshaking.Load() { // a handshake that has ended does not begin again
		p.working = working
		p.handshaking.Store(handshaking)
	}
	p.mu.Unlock()
	if !changed {
		return
	}
	if handshakes := p.client.listener.server.handshakes; working {
		handshakes <- struct{}{}
	} else {
		<-handshakes
	}
}

// Read implements net.Conn.
func (p *pacedConn) Read(b []byte) (int, error) {
	p.work(false)
	n, err := p.Conn.Read(b)
	p.work(true)
	return n, err
}

// Write implements net.Conn.
func (p *pacedConn) Write(b []byte) (int, error) {
	if p.handshaking.Load() {
		p.work(false)
		defer p.work(true)
	}
	if p.bounded.Load() {
		return p.Conn.Write(b)
	}
	return p.client.writePaced(p.Conn, b)
}

// SetWriteDeadline implements net.Conn.
func (p *pacedConn) SetWriteDeadline(t time.Time) error {
	p.bounded.Store(!t.IsZero())
	return p.Conn.SetWriteDeadline(t)
}

// SetDeadline implements net.Conn.
func (p *pacedConn) SetDeadline(t time.Time) error {
	p.bounded.Store(!t.IsZero())
	return p.Conn.SetDeadline(t)
}

// Close implements net.Conn.
func (p *pacedConn) Close() error {
	defer p.client.over()
	return p.Conn.Close()
}

// NetConn returns the connection below.
func (p *pacedConn) NetConn() net.Conn { return p.Conn }

// CloseWrite closes the sending side.
func (p *pacedConn) CloseWrite() error { return closeWrite(p.Conn) }

func closeWrite(c net.Conn) error {
	half, ok := c.(interface{ CloseWrite() error })
	if !ok {
		return errors.ErrUnsupported
	}
	return half.CloseWrite()
}

// bottom returns the lowest connection below c: the socket.
func bottom(c net.Conn) net.Conn {
	for {
		above, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			return c
		}
		c = above.NetConn()
	}
}

// hasInput reports whether bytes from the client wait in the socket below c. On a busy node, a
// deadline can pass before Read looks for such bytes. Read then fails, although the client was in
// time.
func hasInput(c net.Conn) bool {
	sock, ok := bottom(c).(*socket.Conn)
	return ok && !sock.Silent()
}

// HTTP2 serves the connections of clients that speak HTTP/2. Its methods may be called
// concurrently.
type HTTP2 interface {
	// Take serves c and closes c at the end. c is a *tls.Conn after its handshake, or a connection
	// without TLS. After Shutdown, Take returns false, and the caller must close c.
	Take(c net.Conn, peer *server.Peer) bool
	// Shutdown closes each connection when its requests have ended. Shutdown returns early if ctx
	// ends.
	Shutdown(ctx context.Context) error
}

// http2Name is the name of HTTP/2 in a TLS handshake. preface is the beginning of an HTTP/2
// connection without TLS, up to the end of the part that looks like a request head (RFC 9113 3.4).
const http2Name = "h2"

var preface = []byte("PRI * HTTP/2.0\r\n\r\n")

// handOver passes the connection to the HTTP/2 server. fasthttp is still waiting for a request:
// after handOver, Read must tell fasthttp that the connection has ended.
func (c *clientConn) handOver(to net.Conn) {
	c.readPace = body.Pace{Timeout: c.listener.server.cfg.WriteTimeout}
	c.peer.HTTP2 = true
	c.handed.Store(true)
	if !c.listener.server.cfg.HTTP2.Take(to, &c.peer) {
		_ = to.Close()
	}
}

// speaksHTTP2 reports whether the client and the node agreed on HTTP/2 in the TLS handshake.
func (c *clientConn) speaksHTTP2() bool {
	return c.listener.server.cfg.HTTP2 != nil && c.secure != nil && c.secure.ConnectionState().NegotiatedProtocol == http2Name
}

// beginsHTTP2 reports whether the first request head is the beginning of HTTP/2 without TLS.
func (c *clientConn) beginsHTTP2() bool {
	cfg := &c.listener.server.cfg
	return cfg.H2C && cfg.HTTP2 != nil && c.secure == nil && bytes.Equal(c.present(), preface)
}

// over is called when a connection is closed. over removes a connection of the HTTP/2 server from
// the listener.
func (c *clientConn) over() {
	if c.handed.Load() {
		c.listener.forget(c)
	}
}

// replayConn is a connection without TLS whose first bytes were already read. Read returns these bytes
// first.
type replayConn struct {
	net.Conn
	client *clientConn
	first  []byte
}

// Read implements net.Conn.
func (b *replayConn) Read(p []byte) (int, error) {
	if len(b.first) > 0 {
		n := copy(p, b.first)
		b.first = b.first[n:]
		return n, nil
	}
	return b.Conn.Read(p)
}

// Write implements net.Conn.
func (b *replayConn) Write(p []byte) (int, error) { return b.client.writePaced(b.Conn, p) }

// Close implements net.Conn.
func (b *replayConn) Close() error {
	defer b.client.over()
	return b.Conn.Close()
}
