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

// The stages at which a connection can fail before its first request.
const (
	FailedTLS   = "tls"
	FailedProxy = "proxyProtocol"
)

// challengeProtocol is the ALPN name of the ACME TLS challenge (RFC 8737). It is accepted only if ClientTLS
// offers it.
const challengeProtocol = "acme-tls/1"

// prepare checks whether the peer is a trusted proxy, and wraps Conn for the PROXY protocol and TLS. It
// performs no I/O.
func (c *clientConn) prepare() {
	cfg := &c.listener.server.cfg
	c.peer.Trusted = cfg.Trusted.Contains(c.peer.Address)
	hasProxyHeader := cfg.ProxyProtocol && c.peer.Trusted
	if cfg.ClientTLS == nil && !hasProxyHeader {
		c.sock, _ = c.Conn.(*socket.Conn)
	}

	if hasProxyHeader {
		c.proxied = &proxyProtocolConn{Conn: c.Conn}
		c.Conn = c.proxied
		c.needsHandshake = true
	}
	if cfg.ClientTLS != nil {
		c.paced = &pacedConn{Conn: c.Conn, client: c}
		c.paced.handshaking.Store(true)
		c.secure = tls.Server(c.paced, cfg.ClientTLS())
		c.Conn = c.secure
		c.peer.Scheme = "https"
		c.needsHandshake = true
	}
}

// handshake reads the PROXY header and completes the TLS handshake, both within a single HeaderTimeout. It runs on
// the connection's goroutine, so a slow client doesn't delay others. If it returns false, the caller must close
// the connection without responding.
func (c *clientConn) handshake() bool {
	if c.Conn.SetDeadline(time.Now().Add(c.listener.server.cfg.HeaderTimeout)) != nil {
		return false
	}

	if c.proxied != nil {
		addr, err := c.proxied.readHeader()
		if err != nil {
			c.listener.failed(c, FailedProxy, err)
			return false
		}
		if addr.IsValid() && !c.listener.reassign(c, addr) {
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

// respondPlain tells a client that sent plain HTTP to a TLS port that HTTPS is required.
func (c *clientConn) respondPlain(err error) {
	var plain tls.RecordHeaderError
	if !errors.As(err, &plain) || plain.Conn == nil || !beginsRequest(plain.RecordHeader[:]) {
		return
	}
	if c.listener.server.cfg.Rejected(plain.Conn, c.peer.Text, apierror.HTTPSRequired) == nil {
		drain(plain.Conn, lingerTime)
	}
}

// beginsRequest reports whether b looks like the start of an HTTP request line.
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

// pacedConn sits below TLS and applies the write timeouts. A TLS connection is unusable after a write times
// out, so waiting for a slow client has to happen at this layer, where progress within a record is visible.
type pacedConn struct {
	net.Conn
	client *clientConn
	// bounded is true while the caller has set an explicit write deadline, which Write then honors.
	bounded atomic.Bool
	// handshaking is true until endHandshake is called. working is true while the connection holds a slot in
	// Server.handshakes. mu guards both fields, because Close may write a TLS alert at any time.
	handshaking atomic.Bool
	mu          sync.Mutex
	working     bool
}

// setWorking acquires or releases a slot in Server.handshakes. A handshake holds its slot only while computing, not
// while waiting for the client. This limits the CPU that handshakes can take from requests, however many
// clients connect.
func (p *pacedConn) setWorking(on bool) {
	if p.handshaking.Load() {
		p.change(on, true)
	}
}

// endHandshake must be called after the handshake, even if it failed.
func (p *pacedConn) endHandshake() { p.change(false, false) }

func (p *pacedConn) change(working, handshaking bool) {
	p.mu.Lock()
	changed := p.handshaking.Load() && p.working != working
	if p.handshaking.Load() { // a finished handshake never resumes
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
	p.setWorking(false)
	n, err := p.Conn.Read(b)
	p.setWorking(true)
	return n, err
}

// Write implements net.Conn.
func (p *pacedConn) Write(b []byte) (int, error) {
	if p.handshaking.Load() {
		p.setWorking(false)
		defer p.setWorking(true)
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
	defer p.client.forgetHTTP2()
	return p.Conn.Close()
}

// NetConn returns the underlying connection.
func (p *pacedConn) NetConn() net.Conn { return p.Conn }

// CloseWrite half-closes the connection.
func (p *pacedConn) CloseWrite() error { return closeWrite(p.Conn) }

func closeWrite(c net.Conn) error {
	half, ok := c.(interface{ CloseWrite() error })
	if !ok {
		return errors.ErrUnsupported
	}
	return half.CloseWrite()
}

// bottom unwraps c down to the socket.
func bottom(c net.Conn) net.Conn {
	for {
		above, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			return c
		}
		c = above.NetConn()
	}
}

// HTTP2 serves the connections that negotiate HTTP/2. It must be safe for concurrent use.
type HTTP2 interface {
	// Take takes ownership of c, which is either a plain connection or a *tls.Conn that has completed its
	// handshake. After Shutdown it returns false, and the caller must close c.
	Take(c net.Conn, peer *server.Peer) bool
	// Shutdown closes each connection once its requests have finished, and returns early if ctx expires.
	Shutdown(ctx context.Context) error
}

// http2Name is the ALPN name of HTTP/2. preface is the part of the HTTP/2 connection preface that looks like a
// request head (RFC 9113 3.4).
const http2Name = "h2"

var preface = []byte("PRI * HTTP/2.0\r\n\r\n")

// handOver passes the connection to the HTTP/2 server. fasthttp is still waiting for a request, so Read must
// then return EOF.
func (c *clientConn) handOver(to net.Conn) {
	c.readPace = body.Pace{Timeout: c.listener.server.cfg.WriteTimeout}
	c.peer.HTTP2 = true
	c.handedOver.Store(true)
	if !c.listener.server.cfg.HTTP2.Take(to, &c.peer) {
		_ = to.Close()
	}
}

// speaksHTTP2 reports whether the TLS handshake negotiated HTTP/2.
func (c *clientConn) speaksHTTP2() bool {
	return c.listener.server.cfg.HTTP2 != nil && c.secure != nil && c.secure.ConnectionState().NegotiatedProtocol == http2Name
}

// beginsHTTP2 reports whether the first request head is a cleartext HTTP/2 preface.
func (c *clientConn) beginsHTTP2() bool {
	cfg := &c.listener.server.cfg
	return cfg.H2C && cfg.HTTP2 != nil && c.secure == nil && bytes.Equal(c.currentHead(), preface)
}

// forgetHTTP2 removes a closed HTTP/2 connection from the listener.
func (c *clientConn) forgetHTTP2() {
	if c.handedOver.Load() {
		c.listener.forget(c)
	}
}

// replayConn is a plain connection that replays the bytes already read from it.
type replayConn struct {
	net.Conn
	client *clientConn
	first  []byte
}

// Read implements net.Conn.
func (r *replayConn) Read(p []byte) (int, error) {
	if len(r.first) > 0 {
		n := copy(p, r.first)
		r.first = r.first[n:]
		return n, nil
	}
	return r.Conn.Read(p)
}

// Write implements net.Conn.
func (r *replayConn) Write(p []byte) (int, error) { return r.client.writePaced(r.Conn, p) }

// Close implements net.Conn.
func (r *replayConn) Close() error {
	defer r.client.forgetHTTP2()
	return r.Conn.Close()
}
