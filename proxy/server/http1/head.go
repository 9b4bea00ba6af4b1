package http1

import (
	"bytes"
	"io"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/body"
)

// buffer holds the bytes that a connection has received.
type buffer struct{ b []byte }

// smallBuffer is large enough for nearly every request head, and minBodyRoom is the minimum space left for a body
// after the head. Both are in bytes.
const (
	smallBuffer = 4 << 10
	minBodyRoom = 512
)

// buffers pools the connection buffers. A connection normally uses a small buffer and only switches to a large
// one when it has to. A large buffer fits the longest allowed head.
type buffers struct{ small, large sync.Pool }

func newBuffers(maxHeader int) *buffers {
	newPool := func(size int) sync.Pool {
		return sync.Pool{New: func() any { return &buffer{make([]byte, size)} }}
	}
	return &buffers{small: newPool(smallBuffer), large: newPool(max(smallBuffer, maxHeader) + 2*minBodyRoom)}
}

func (p *buffers) put(b *buffer) {
	if len(b.b) == smallBuffer {
		p.small.Put(b)
	} else {
		p.large.Put(b)
	}
}

var (
	lateHead = apierror.Malformed("the header did not come in time")
	cutHead  = apierror.Malformed("the connection ended in the header")
)

// The stand-ins are the requests that fasthttp reads instead of the real ones.
var (
	standInGet11  = []byte("GET / HTTP/1.1\r\nHost: h\r\n\r\n")
	standInHead11 = []byte("HEAD / HTTP/1.1\r\nHost: h\r\n\r\n")
	standInGet10  = []byte("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
	standInHead10 = []byte("HEAD / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
)

// standInFor returns the stand-in for a request head. HTTP/1.0 affects the response's Connection header, and the
// response to HEAD has no body.
func standInFor(head []byte) []byte {
	requestLine, _, _ := bytes.Cut(head, []byte("\r\n"))
	isHTTP10 := bytes.HasSuffix(requestLine, []byte(" HTTP/1.0"))
	isHead := bytes.HasPrefix(head, []byte("HEAD "))

	switch {
	case isHTTP10 && isHead:
		return standInHead10
	case isHTTP10:
		return standInGet10
	case isHead:
		return standInHead11
	}
	return standInGet11
}

// Read waits for the next request and returns its stand-in to fasthttp. Returning io.EOF makes fasthttp close
// the connection without a response.
func (c *clientConn) Read(p []byte) (n int, err error) {
	defer c.contain(&err, nil)
	if len(c.standIn) == 0 {
		c.endUpload()
		c.finishRecord()
		if c.unserved || !c.nextRequest() {
			c.dropBuffer()
			return 0, io.EOF
		}
		c.unserved = true
		c.standIn = standInFor(c.currentHead())
	}

	n = copy(p, c.standIn)
	c.standIn = c.standIn[n:]
	return n, nil
}

// currentHead returns the current request head, which may be incomplete if the request was rejected.
func (c *clientConn) currentHead() []byte { return c.buf.b[c.scan.start:c.head] }

// nextRequest waits for the next request head, and returns false if none arrives. For a malformed head, it sets
// c.rejection and returns true.
func (c *clientConn) nextRequest() bool {
	c.endUpload()
	if !c.discardBody() {
		return false
	}

	c.scan = scanner{}
	c.rejection = nil
	c.body.Start(nil, 0, body.Limits{}) // a rejected head has no body
	c.compactBuffer()

	if c.needsHandshake {
		c.needsHandshake = false
		if !c.handshake() {
			return false
		}
		if c.speaksHTTP2() {
			if c.rejection == nil {
				c.handOver(c.secure)
			}
			return false
		}
		if c.rejection != nil {
			c.head = 0
			return true
		}
	}
	return c.receiveHead()
}

// receiveHead reads until the buffer holds a request head. It has the same result as nextRequest.
func (c *clientConn) receiveHead() bool {
	isFirst := !c.begun
	c.begun = true
	cfg := &c.listener.server.cfg
	wait := cfg.IdleTimeout
	switch {
	case c.peer.Trusted: // load balancers open connections before they need them
		wait = cfg.TrustedIdleTimeout
	case isFirst:
		wait = cfg.HeaderTimeout
	}

	armed := false // whether the header deadline has been set
	for {
		if c.w > 0 {
			if done := c.scanHead(cfg.MaxHeader); done {
				if !isFirst || !c.beginsHTTP2() {
					return true
				}
				c.handOver(&replayConn{Conn: c.Conn, client: c, first: bytes.Clone(c.buf.b[c.scan.start:c.w])})
				return false
			}
			wait = cfg.HeaderTimeout
		}

		if !armed && c.w > 0 {
			if c.Conn.SetReadDeadline(time.Now().Add(wait)) != nil {
				return false
			}
			armed = true
		}

		var n int
		var err error
		if c.w > 0 {
			n, err = c.Conn.Read(c.buf.b[c.w:])
		} else {
			n, err = c.waitIdle(wait, isFirst)
		}
		c.w += n
		if n == 0 && err != nil {
			return c.rejectPartialHead(err)
		}
	}
}

// compactBuffer moves the unread bytes to the start of the buffer. It switches back to a small buffer if they would
// fill less than half of it.
func (c *clientConn) compactBuffer() {
	pool := c.listener.server.buffers
	left := c.w - c.r
	switch {
	case c.buf == nil:
		c.buf = pool.small.Get().(*buffer)
	case len(c.buf.b) > smallBuffer && left < smallBuffer/2:
		large := c.buf
		c.buf = pool.small.Get().(*buffer)
		copy(c.buf.b, large.b[c.r:c.w])
		pool.put(large)
	case left > 0:
		copy(c.buf.b, c.buf.b[c.r:c.w])
	}
	c.r, c.w = 0, left
}

// grow switches to a large buffer. It returns false if the buffer is already large.
func (c *clientConn) grow() bool {
	if len(c.buf.b) > smallBuffer {
		return false
	}
	pool := c.listener.server.buffers
	small := c.buf
	c.buf = pool.large.Get().(*buffer)
	copy(c.buf.b, small.b[:c.w])
	pool.put(small)
	return true
}

// scanHead reports whether the buffer holds a complete head, or enough to reject the request.
func (c *clientConn) scanHead(maxHeader int) bool {
	end, err := c.scan.scan(c.buf.b[:c.w])
	switch {
	case err != nil:
		c.rejection, _ = err.(*apierror.Sealed)
	case end-c.scan.start > maxHeader, end == 0 && c.w-c.scan.start >= maxHeader:
		c.rejection = apierror.HeaderTooLarge
	case end > 0:
		c.head, c.r = end, end
		if len(c.buf.b)-end < minBodyRoom {
			c.grow()
		}
		return true
	case c.w < len(c.buf.b) || c.grow():
		return false
	default: // the buffer is full of empty lines
		c.rejection = apierror.HeaderTooLarge
	}
	c.head, c.r = c.w, c.w
	return true
}

// rejectPartialHead handles a read error before the end of a head, and reports whether an error response should be sent.
// This is the case if the client sent part of the head and then timed out or half-closed.
func (c *clientConn) rejectPartialHead(err error) bool {
	switch {
	case c.w == c.scan.start:
		return false
	case isTimeout(err):
		c.rejection = lateHead
	case err == io.EOF:
		c.rejection = cutHead
	default:
		return false
	}
	c.head, c.r = c.w, c.w
	return true
}

// discardBody discards the rest of the previous request's body. It returns false if the rest is too long or
// cannot be read.
func (c *clientConn) discardBody() bool {
	if c.body.Done() {
		return true
	}
	c.bodyPace = body.Pace{Timeout: c.listener.server.cfg.BodyTimeout}
	for left := lingerBytes; !c.body.Skip(); left -= c.w - c.r {
		if left < 0 {
			c.unreadBody.Store(true)
			return false
		}
		if c.body.Err() != nil || (*bodySource)(c).Fill() != nil {
			return false
		}
	}
	return true
}

// await waits for the first bytes of a request. Most connections spend nearly all their time here, so they
// release their buffer while waiting, unless they use TLS or the PROXY protocol.
func (c *clientConn) await() (int, error) {
	if c.sock == nil {
		return c.Conn.Read(c.buf.b)
	}
	c.dropBuffer()
	return c.sock.ReadLate((*idleConn)(c))
}

// idleConn lends a buffer to a waiting clientConn once data arrives.
type idleConn clientConn

// Take implements socket.Buffer.
func (i *idleConn) Take() []byte {
	i.buf = i.listener.server.buffers.small.Get().(*buffer)
	return i.buf.b
}

// Drop implements socket.Buffer.
func (i *idleConn) Drop() { (*clientConn)(i).dropBuffer() }

// dropBuffer returns the buffer to the pool when the connection goes idle or closes.
func (c *clientConn) dropBuffer() {
	if c.buf != nil {
		c.listener.server.buffers.put(c.buf)
		c.buf = nil
		c.r = 0
		c.w = 0
		c.head = 0
		c.body.Start(nil, 0, body.Limits{})
	}
}

// scanner incrementally finds the end of a request head. The zero value is ready to use.
type scanner struct {
	// start is the offset of the head, after any leading empty lines (RFC 9112 2.2). firstLine is the offset
	// after the request line, or 0 until that line is complete.
	start, firstLine int

	line, seen int
}

// scan returns the offset after the head, or 0 if the head is incomplete. data must hold everything received so
// far, starting from the same byte on every call. A bare LF, or a first byte that cannot start a method, is
// reported as an error immediately.
func (s *scanner) scan(data []byte) (end int, err error) {
	for {
		i := bytes.IndexByte(data[s.seen:], '\n')
		if i < 0 {
			s.seen = len(data)
			if s.firstLine == 0 && s.start < len(data) && !beginsMethod(data[s.start]) && data[s.start] != '\r' {
				return 0, badRequestLine
			}
			return 0, nil
		}

		i += s.seen
		if i == 0 || data[i-1] != '\r' {
			return 0, bareLF
		}
		empty := i-1 == s.line
		s.seen, s.line = i+1, i+1
		switch {
		case !empty && s.firstLine == 0 && !beginsMethod(data[s.start]):
			return 0, badRequestLine
		case !empty && s.firstLine == 0:
			s.firstLine = i + 1
		case empty && s.firstLine == 0:
			s.start = i + 1
		case empty:
			return i + 1, nil
		}
	}
}

func beginsMethod(c byte) bool { return header.IsToken([]byte{c}) }
