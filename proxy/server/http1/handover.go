package http1

import (
	"bytes"
	"context"
	"net"

	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/server"
)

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

// resumed is a connection without TLS whose first bytes were already read. Read returns these bytes
// first.
type resumed struct {
	net.Conn
	client *clientConn
	first  []byte
}

// Read implements net.Conn.
func (b *resumed) Read(p []byte) (int, error) {
	if len(b.first) > 0 {
		n := copy(p, b.first)
		b.first = b.first[n:]
		return n, nil
	}
	return b.Conn.Read(p)
}

// Write implements net.Conn.
func (b *resumed) Write(p []byte) (int, error) { return b.client.writePaced(b.Conn, p) }

// Close implements net.Conn.
func (b *resumed) Close() error {
	defer b.client.over()
	return b.Conn.Close()
}
