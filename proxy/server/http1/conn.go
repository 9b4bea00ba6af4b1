package http1

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/internal/socket"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/proxy/telemetry"
)

// clientConn is the connection of one client. Facts about the client are computed once for each
// connection, not for each request.
//
// conn also finds the requests in the bytes of the client. fasthttp never sees these bytes, for
// three reasons: fasthttp joins folded lines, accepts a bare LF as the end of a line, and reads a
// body before the gateway has decided about the request. Read waits for the next request head
// (request line and header fields) and keeps the head. Read then gives fasthttp a short stand-in: a
// request without a body that leads to the same kind of response. The handler reads the real body
// from conn.
type clientConn struct {
	net.Conn
	// sock is Conn if no layer (PROXY header, TLS) lies between conn and the socket, else nil.
	sock     *socket.Conn
	listener *listener
	peer     server.Peer
	// ctx is the context of fasthttp for the current request. ctx contains only the stand-in, no
	// data of the client's request.
	ctx *fasthttp.RequestCtx
	// entering is true until the connection starts to read what precedes the first request: the
	// PROXY header and the TLS handshake. proxied reads the PROXY header; nil if no header is
	// expected. secure does the TLS handshake; nil without TLS. With TLS, Conn is secure, and paced
	// lies below secure.
	entering bool
	proxied  *proxyProtocolConn
	paced    *pacedConn
	secure   *tls.Conn

	// buf holds bytes from the client. The head of the current request comes first and ends at
	// offset head. The bytes from r to w are not read yet. Only the goroutine that serves the
	// connection uses the fields of this group. One exception: while upload reads the body, the
	// goroutine that sends the body to the backend uses them.
	buf       *buffer
	scan      scanner
	head      int
	r, w      int
	begun     bool // the wait for the first request has begun
	rejection *apierror.Sealed
	stand     []byte // the part of the stand-in that fasthttp has not read yet
	unserved  bool   // the handler has not seen the current request yet
	body      body.Reader
	bodyPace  body.Pace
	readPace  body.Pace // how fast the client reads the response
	closes    bool      // the client wants the connection to be closed
	trailers  bool      // the client accepts trailers
	expectant bool      // the client waits for "100 Continue"
	hold      time.Time // from this time on, a pause in the body ends a read with ErrPause; zero: never
	// upload reads a body that streams; nil if the body does not stream. The upload runs while the
	// request is handled, and may continue after the response.
	upload *body.Upload

	// record is the log record of the current response. streams is true if a part of the request
	// body may still arrive after the response is recorded. chunked is true if the response body is
	// sent in chunks while the body arrives from the backend.
	record           telemetry.Request
	streams, chunked bool
	whole            wholeBody
	// early is a byte of the response that Look has sent in advance; 0: none.
	early byte

	// doing is busy, resting, waking or woken.
	doing atomic.Uint32
	// since is when the connection last began to rest, in Unix nanoseconds.
	since  atomic.Int64
	linger atomic.Bool
	// handed is true after the HTTP/2 server has taken over the connection.
	handed atomic.Bool
	// outlived is true if the upload may continue after the last request of the connection was
	// handled.
	outlived atomic.Bool
	once     sync.Once
	err      error
}

func newConn(c net.Conn, l *listener) *clientConn {
	cc := &clientConn{Conn: socket.New(c), listener: l, peer: server.Peer{Scheme: "http", Text: unknownAddress}}
	if port, err := netip.ParseAddrPort(c.RemoteAddr().String()); err == nil {
		cc.setAddress(subnet.Plain(port.Addr()))
	}
	cc.body.Start(nil, 0, body.Limits{})
	return cc
}

var unknownAddress = []byte("unknown")

func (c *clientConn) setAddress(ip netip.Addr) {
	c.peer.Address, c.peer.Text = ip, ip.AppendTo(nil)
}

// Write writes p and waits for the client as long as the client keeps reading.
func (c *clientConn) Write(p []byte) (written int, err error) {
	defer c.contain(&err, nil)
	if c.early != 0 {
		return c.sendRest(p)
	}
	return c.send(p)
}

func (c *clientConn) send(p []byte) (written int, err error) {
	if c.secure != nil {
		return c.secure.Write(p) // secure writes to paced, and paced waits for the client
	}
	return c.writePaced(c.Conn, p)
}

// writePaced writes p to a socket and waits for the client as long as the client keeps reading.
func (c *clientConn) writePaced(to net.Conn, p []byte) (written int, err error) {
	for {
		start := time.Now()
		if err := to.SetWriteDeadline(start.Add(c.readPace.NextTimeout())); err != nil {
			return written, c.record.Unsent(len(p)-written, err)
		}
		n, err := to.Write(p[written:])
		c.readPace.Note(n, time.Since(start))
		written += n
		late := errors.Is(err, os.ErrDeadlineExceeded)
		if err != nil && !(late && n > 0) || written == len(p) {
			return written, c.record.Unsent(len(p)-written, err)
		}
	}
}

// SetDeadline never returns an error, even if the connection is closed. fasthttp calls SetDeadline
// before the handler of a hijacked connection. After an error, fasthttp would never call this
// handler.
func (c *clientConn) SetDeadline(t time.Time) error {
	if c.handed.Load() {
		return nil
	}
	_ = c.Conn.SetDeadline(t)
	return nil
}

// Limits for reading data that nobody needs: the rest of an unwanted body, and what a client still
// sends before the gateway closes the connection.
const (
	lingerTime  = 500 * time.Millisecond
	lingerBytes = 256 << 10
)

// lingerOnClose makes Close read for a moment before Close closes the socket. If a socket is closed
// while it contains unread data, the system sends a reset. A client that is still sending would
// then lose the response.
func (c *clientConn) lingerOnClose() { c.linger.Store(true) }

// Close closes the connection. Only the first call has an effect.
func (c *clientConn) Close() error {
	if c.handed.Load() {
		return nil
	}
	c.once.Do(func() {
		defer c.contain(&c.err, func() { _ = bottom(c.Conn).Close() })
		defer c.listener.forget(c)
		if c.outlived.Load() {
			c.endUpload()
		}
		c.finish()
		if c.outlived.Load() {
			c.dropBuffer()
		}
		if c.linger.Load() {
			within := lingerTime
			if c.listener.server.draining.Load() { // Shutdown waits for this Close
				within = stoppingLinger
			}
			drain(c.Conn, within)
		}
		c.err = c.Conn.Close()
	})
	return c.err
}

// drain closes the sending side of c. drain then reads and drops what the client still sends, for
// at most the given time and lingerBytes.
func drain(c net.Conn, within time.Duration) {
	if closeWrite(c) != nil {
		return
	}
	_ = c.SetReadDeadline(time.Now().Add(within))
	var buf [4 << 10]byte
	for left := lingerBytes; left > 0; {
		n, err := c.Read(buf[:])
		if err != nil {
			return
		}
		left -= n
	}
}

// RawResponse returns an error response as the bytes of HTTP/1.1. RawResponse is for clients whose
// request was not read.
func RawResponse(e *apierror.Sealed, id, date []byte) []byte {
	return fmt.Appendf(nil, "HTTP/1.1 %d %s\r\nContent-Length: %d\r\nContent-Type: %s\r\nX-Request-Id: %s\r\nDate: %s\r\nConnection: close\r\n\r\n%s",
		e.Status, http.StatusText(e.Status), len(e.Body), apierror.ContentType, id, date, e.Body)
}

// resetAfter is how long the reset from a client that has left may take to arrive.
const resetAfter = 100 * time.Millisecond

// Look implements upstream.Client.
//
// A client that has left and a client that has only closed its sending side look the same: both
// have sent a FIN. They differ when the gateway sends them a byte: if the client has left, its
// system answers with a reset. So Look sends the next byte of the response in advance. Before the
// response, this byte is the H of HTTP/1.1. Between two chunks, this byte is a zero, because the
// size of any chunk may begin with a zero (RFC 9112 7.1). In a body without chunks, the next byte
// is not known in advance. There, the gateway notices that the client has left when it sends the
// next piece.
func (c *clientConn) Look() (left bool, again time.Duration) {
	ended, gone, err := peerState(c.Conn)
	switch r := &c.record; {
	case err != nil:
		r.CutBy(telemetry.ByGateway) // the gateway has closed the connection
		return true, 0
	case gone:
		r.CutBy(telemetry.ByClient)
		return true, 0
	case !ended || c.early != 0 || c.underWay():
		return false, 0
	case !r.Pending():
		c.early = 'H'
	case c.chunked:
		c.early = '0'
	default:
		return false, 0
	}
	c.lingerOnClose() // the closing alert of TLS is not read yet
	if _, err := c.send([]byte{c.early}); err != nil {
		return true, 0
	}
	return false, resetAfter
}

// sendRest is Write after Look has sent the early byte. An early H is the first byte of p, so
// sendRest skips this byte. An early zero is not a part of p.
func (c *clientConn) sendRest(p []byte) (int, error) {
	early := c.early
	c.early = 0
	if early != 'H' || len(p) == 0 {
		return c.send(p)
	}
	n, err := c.send(p[1:])
	return n + 1, err
}
