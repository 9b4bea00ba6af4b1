package http1

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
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

// clientConn is one client connection. It caches facts about the peer so that they aren't computed per request.
//
// It also parses the requests, because fasthttp joins folded lines, accepts a bare LF as a line ending, and
// reads the body before the gateway has admitted the request. Read waits for the next request head (the request
// line and headers) and keeps it. fasthttp only receives a stand-in, which is a minimal request that produces
// the same kind of response. The handler reads the real body from the clientConn.
type clientConn struct {
	net.Conn
	// sock is the raw socket, or nil if it is wrapped for the PROXY protocol or TLS.
	sock     *socket.Conn
	listener *listener
	peer     server.Peer
	// ctx is fasthttp's context for the current request. It contains only the stand-in.
	ctx *fasthttp.RequestCtx
	// needsHandshake is true until the gateway starts reading the PROXY header or TLS handshake. proxied is nil
	// unless a PROXY header is expected, and secure is nil without TLS. With TLS, c.Conn is c.secure, which in
	// turn wraps c.paced.
	needsHandshake bool
	proxied        *proxyProtocolConn
	paced          *pacedConn
	secure         *tls.Conn

	// buf holds the bytes received from the client. The current request head comes first and ends at the offset
	// in the head field, and buf[r:w] is unread. This group of fields belongs to the connection's goroutine,
	// except during an upload, when it belongs to the goroutine that forwards the body.
	buf             *buffer
	scan            scanner
	head            int
	r, w            int
	begun           bool // the wait for the first request has begun
	rejection       *apierror.Sealed
	standIn         []byte // the unread part of the stand-in
	unserved        bool   // the handler has not seen the current request yet
	body            body.Reader
	bodyPace        body.Pace
	readPace        body.Pace // tracks how fast the client reads the response
	closes          bool      // the client asked to close the connection
	trailers        bool      // the client accepts trailers
	expectsContinue bool      // the client is waiting for "100 Continue"
	hold            time.Time // if set, a read that is still blocked at this time returns ErrPause
	// upload is set if the request body is streamed. It runs concurrently with the handler and may outlast the
	// response.
	upload *body.Upload

	// record tracks the current response for the access log. streams is true if more of the request body may
	// arrive after the response is recorded. chunked is true if the response is streamed with chunked encoding.
	record           telemetry.Request
	streams, chunked bool
	whole            wholeBody
	// early is the response byte that Look sent ahead, or 0.
	early byte

	// state is the connection's state: stateBusy, stateIdle, stateWaking or stateWoken.
	state atomic.Uint32
	// idleSince is when the connection last became idle, in Unix nanoseconds.
	idleSince atomic.Int64
	linger    atomic.Bool
	// unreadBody is true if the connection closes while the client may still be sending a request body.
	unreadBody atomic.Bool
	// handedOver is true after the HTTP/2 server has taken over the connection.
	handedOver atomic.Bool
	// outlived is true if an upload may still be running after the connection's last request.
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
	c.peer.Address = ip
	c.peer.Text = ip.AppendTo(nil)
}

// Write writes p, blocking for as long as the client keeps making progress.
func (c *clientConn) Write(p []byte) (written int, err error) {
	defer c.contain(&err, nil)
	if c.early != 0 {
		return c.sendRest(p)
	}
	return c.send(p)
}

func (c *clientConn) send(p []byte) (written int, err error) {
	if c.secure != nil {
		return c.secure.Write(p) // pacedConn applies the timeouts below TLS
	}
	return c.writePaced(c.Conn, p)
}

// writePaced writes p to a socket, extending the deadline for as long as the client keeps reading.
func (c *clientConn) writePaced(to net.Conn, p []byte) (written int, err error) {
	for {
		start := time.Now()
		if err := to.SetWriteDeadline(start.Add(c.readPace.NextTimeout())); err != nil {
			return written, c.record.Unsent(len(p)-written, err)
		}
		n, err := to.Write(p[written:])
		c.readPace.Note(n, time.Since(start))
		written += n

		slowButReading := n > 0 && isTimeout(err)
		failed := err != nil && !slowButReading
		if failed || written == len(p) {
			return written, c.record.Unsent(len(p)-written, err)
		}
	}
}

// SetDeadline never fails, even on a closed connection, because an error would stop fasthttp from calling the
// hijack handler.
func (c *clientConn) SetDeadline(t time.Time) error {
	if c.handedOver.Load() {
		return nil
	}
	_ = c.Conn.SetDeadline(t)
	return nil
}

// Limits on discarding data, such as an unwanted body or whatever a client sends while its connection is
// closing.
const (
	lingerTime  = 500 * time.Millisecond
	lingerBytes = 256 << 10
)

// Limits on discarding the rest of a request body before closing, in total and between two reads. They are the
// defaults of nginx's lingering_time and lingering_timeout.
const (
	bodyLingerTime = 30 * time.Second
	bodyLingerIdle = 5 * time.Second
)

// lingerOnClose makes Close drain the connection briefly. Closing a socket with unread data triggers a TCP
// reset, which could make a client that is still sending lose the response.
func (c *clientConn) lingerOnClose() { c.linger.Store(true) }

// Close closes the connection. Only the first call has an effect.
func (c *clientConn) Close() error {
	if c.handedOver.Load() {
		return nil
	}

	c.once.Do(func() {
		defer c.contain(&c.err, func() { _ = bottom(c.Conn).Close() })
		defer c.listener.forget(c)

		if c.outlived.Load() {
			c.endUpload()
		}
		c.finishRecord()
		if c.outlived.Load() {
			c.dropBuffer()
		}

		if c.unreadBody.Load() {
			drainBody(c.Conn, &c.listener.server.draining)
		} else if c.linger.Load() {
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

// drain half-closes c, then discards up to lingerBytes of input for at most the given time.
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

// drainBody half-closes c, then discards its input until the client closes too. Many clients only read the response
// once they have sent the whole body, so the limit is on time rather than size. Once stopping is set, drainBody returns
// within stoppingLinger, because Shutdown waits for it.
func drainBody(c net.Conn, stopping *atomic.Bool) {
	if closeWrite(c) != nil {
		return
	}

	c = bottom(c) // there is no need to decrypt
	buf := make([]byte, 16<<10)
	begun := time.Now()
	lastRead := begun
	for now := begun; now.Sub(begun) < bodyLingerTime && now.Sub(lastRead) < bodyLingerIdle; now = time.Now() {
		isLastRound := stopping.Load()
		_ = c.SetReadDeadline(now.Add(stoppingLinger))
		var err error
		for err == nil && time.Since(now) < stoppingLinger {
			if _, err = c.Read(buf); err == nil {
				lastRead = time.Now()
			}
		}
		if isLastRound || (err != nil && !isTimeout(err)) {
			return
		}
	}
}

// RawResponse serializes an error as an HTTP/1.1 response, for clients whose request was never read.
func RawResponse(e *apierror.Sealed, id, date []byte) []byte {
	return fmt.Appendf(nil, "HTTP/1.1 %d %s\r\nContent-Length: %d\r\nContent-Type: %s\r\n"+
		"X-Request-Id: %s\r\nDate: %s\r\nConnection: close\r\n\r\n%s",
		e.Status, http.StatusText(e.Status), len(e.Body), apierror.ContentType, id, date, e.Body)
}

// resetAfter is how long to allow for a TCP reset from a disconnected client to arrive.
const resetAfter = 100 * time.Millisecond

// Look implements upstream.Client.
func (c *clientConn) Look() (left bool, again time.Duration) {
	left, again = c.probe()
	if !left && again == 0 && c.listener.server.draining.Load() {
		again = server.StoppingLook
	}
	return left, again
}

// probe checks whether the client has disconnected. Its results are those of Look.
//
// A client that has disconnected looks the same as one that has only half-closed, because both send a FIN. The
// difference shows when we send a byte, which a closed socket answers with a reset. probe therefore sends the
// next byte of the response early. If the response has not started, that byte is the H of "HTTP/1.1". Between
// chunks it is the digit 0, since a chunk size may have leading zeros (RFC 9112 7.1). In an unchunked body the
// next byte is unknown, so the disconnect is only noticed on the next write.
func (c *clientConn) probe() (left bool, again time.Duration) {
	ended, gone, err := peerState(c.Conn)
	switch r := &c.record; {
	case err != nil:
		r.CutBy(telemetry.ByGateway) // the gateway has closed the connection
		return true, 0
	case gone:
		r.CutBy(telemetry.ByClient)
		return true, 0
	case !ended || c.early != 0 || c.isUploading():
		return false, 0
	case !r.Pending():
		c.early = 'H'
	case c.chunked:
		c.early = '0'
	default:
		return false, 0
	}

	c.lingerOnClose() // the TLS close_notify alert is still unread
	if _, err := c.send([]byte{c.early}); err != nil {
		return true, 0
	}
	return false, resetAfter
}

// sendRest performs the first write after Look has sent a byte early. If that byte was the H of the status
// line, it skips the first byte of p. An early 0 is only padding, so nothing is skipped in that case.
func (c *clientConn) sendRest(p []byte) (int, error) {
	early := c.early
	c.early = 0
	if early != 'H' || len(p) == 0 {
		return c.send(p)
	}
	n, err := c.send(p[1:])
	return n + 1, err
}
