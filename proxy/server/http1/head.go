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

// smallBuffer is large enough for nearly every request head. room is the minimum space for a body
// after the head. Both are in bytes.
const (
	smallBuffer = 4 << 10
	room        = 512
)

// buffers holds the buffers that no connection uses. A connection normally has a small buffer, and
// a large buffer only while a request head needs the space. A large buffer fits the longest allowed
// head.
type buffers struct{ small, large sync.Pool }

func newBuffers(maxHeader int) *buffers {
	of := func(size int) sync.Pool {
		return sync.Pool{New: func() any { return &buffer{make([]byte, size)} }}
	}
	return &buffers{of(smallBuffer), of(max(smallBuffer, maxHeader) + 2*room)}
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

// standIns are the requests that fasthttp reads instead of the real request heads. The first index
// is 1 for HTTP/1.0: the version decides about the Connection field of the response. The second
// index is 1 for HEAD: the response then has no body.
var standIns = [2][2][]byte{
	{[]byte("GET / HTTP/1.1\r\nHost: h\r\n\r\n"), []byte("HEAD / HTTP/1.1\r\nHost: h\r\n\r\n")},
	{[]byte("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"), []byte("HEAD / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")},
}

// Read waits for the next request and gives fasthttp the stand-in for the request head. io.EOF ends
// the connection; fasthttp then writes no response.
func (c *clientConn) Read(p []byte) (n int, err error) {
	defer c.contain(&err, nil)
	if len(c.stand) == 0 {
		c.endUpload()
		c.finish()
		if c.unserved || !c.next() {
			c.dropBuffer()
			return 0, io.EOF
		}
		c.unserved = true
		head := c.present()
		old, bare := 0, 0
		if first, _, _ := bytes.Cut(head, []byte("\r\n")); bytes.HasSuffix(first, []byte(" HTTP/1.0")) {
			old = 1
		}
		if bytes.HasPrefix(head, []byte("HEAD ")) {
			bare = 1
		}
		c.stand = standIns[old][bare]
	}
	n = copy(p, c.stand)
	c.stand = c.stand[n:]
	return n, nil
}

// present returns the head of the current request. If the request is refused, the head may be
// incomplete.
func (c *clientConn) present() []byte { return c.buf.b[c.scan.start:c.head] }

// next waits for the next request head. next returns false if no head comes. If a head cannot be
// read, next returns true, and refusal is the error response.
func (c *clientConn) next() bool {
	c.endUpload()
	if !c.leaveBody() {
		return false
	}
	c.scan, c.rejection = scanner{}, nil
	c.body.Start(nil, 0, body.Limits{}) // a request with a refused head has no body
	c.arrange()
	if c.entering {
		if c.entering = false; !c.enter() {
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
	first := c.begun
	c.begun = true
	cfg := &c.listener.server.cfg
	wait := cfg.IdleTimeout
	switch {
	case c.peer.Trusted: // load balancers open connections before they need them
		wait = cfg.TrustedIdleTimeout
	case !first:
		wait = cfg.HeaderTimeout
	}
	armed := false // true after the deadline for the rest of a head was set
	for {
		if c.w > 0 {
			if done := c.look(cfg.MaxHeader); done {
				if first || !c.beginsHTTP2() {
					return true
				}
				c.handOver(&replayConn{c.Conn, c, bytes.Clone(c.buf.b[c.scan.start:c.w])})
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
			n, err = c.rest(wait, !first)
		}
		c.w += n
		if n == 0 && err != nil {
			return c.broken(err)
		}
	}
}

// arrange moves the unread bytes to the beginning of the buffer. arrange replaces a large buffer
// with a small one if the unread bytes take less than half of the small one.
func (c *clientConn) arrange() {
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

// grow replaces the small buffer with a large one. grow returns false if the buffer is already
// large.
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

// look reports whether the buffer contains a complete head, or bytes that can only be refused.
func (c *clientConn) look(maxHeader int) bool {
	end, err := c.scan.scan(c.buf.b[:c.w])
	switch {
	case err != nil:
		c.rejection, _ = err.(*apierror.Sealed)
	case end-c.scan.start > maxHeader, end == 0 && c.w-c.scan.start >= maxHeader:
		c.rejection = apierror.HeaderTooLarge
	case end > 0:
		c.head, c.r = end, end
		if len(c.buf.b)-end < room {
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

// broken handles a read error before the end of a head. broken returns true if the client gets an
// error response: the client has sent a part of the head, and then was too slow or stopped sending.
func (c *clientConn) broken(err error) bool {
	switch {
	case c.w == c.scan.start:
		return false
	case isLate(err):
		c.rejection = lateHead
	case err == io.EOF:
		c.rejection = cutHead
	default:
		return false
	}
	c.head, c.r = c.w, c.w
	return true
}

// leaveBody reads the rest of a body that nobody wanted. leaveBody returns false if the rest is too
// long or cannot be read.
func (c *clientConn) leaveBody() bool {
	if c.body.Done() {
		return true
	}
	c.bodyPace = body.Pace{Timeout: c.listener.server.cfg.BodyTimeout}
	for left := lingerBytes; !c.body.Skip(); left -= c.w - c.r {
		if left < 0 {
			c.lingerOnClose()
			return false
		}
		if c.body.Err() != nil || (*bodySource)(c).Fill() != nil {
			return false
		}
	}
	return true
}

// await waits for the first bytes of a head. Most connections spend nearly all of their time here.
// So a waiting connection holds no buffer, unless it uses TLS or began with a PROXY header.
func (c *clientConn) await() (int, error) {
	if c.sock == nil {
		return c.Conn.Read(c.buf.b)
	}
	c.dropBuffer()
	return c.sock.ReadLate((*idleConn)(c))
}

// idleConn is a conn that waits for its next request head.
type idleConn clientConn

// Take implements socket.Buffer.
func (i *idleConn) Take() []byte {
	i.buf = i.listener.server.buffers.small.Get().(*buffer)
	return i.buf.b
}

// Drop implements socket.Buffer.
func (i *idleConn) Drop() { (*clientConn)(i).dropBuffer() }

// dropBuffer returns the buffer to the pool. dropBuffer is called when the connection waits or
// ends.
func (c *clientConn) dropBuffer() {
	if c.buf != nil {
		c.listener.server.buffers.put(c.buf)
		c.buf, c.r, c.w, c.head = nil, 0, 0, 0
		c.body.Start(nil, 0, body.Limits{})
	}
}

// scanner finds the end of a request head while the bytes arrive. The zero value is ready for a new
// head.
type scanner struct {
	// start is the offset of the head. Empty lines may come before the head (RFC 9112 2.2).
	// firstLine is the offset after the first line of the head; 0 until this line is complete.
	start, firstLine int

	line, seen int
}

// scan looks for the end of the head in data. data holds all bytes so far and begins with the same
// byte in every call. scan returns the offset after the head, or 0 if the head is incomplete. A
// line feed without a carriage return before it is an error. A first byte that cannot begin a
// method is also an error. scan reports these errors immediately, and does not wait for the rest of
// the head.
func (h *scanner) scan(data []byte) (end int, err error) {
	for {
		i := bytes.IndexByte(data[h.seen:], '\n')
		if i < 0 {
			h.seen = len(data)
			if h.firstLine == 0 && h.start < len(data) && !beginsMethod(data[h.start]) && data[h.start] != '\r' {
				return 0, badRequestLine
			}
			return 0, nil
		}
		i += h.seen
		if i == 0 || data[i-1] != '\r' {
			return 0, bareLF
		}
		empty := i-1 == h.line
		h.seen, h.line = i+1, i+1
		switch {
		case !empty && h.firstLine == 0 && !beginsMethod(data[h.start]):
			return 0, badRequestLine
		case !empty && h.firstLine == 0:
			h.firstLine = i + 1
		case empty && h.firstLine == 0:
			h.start = i + 1
		case empty:
			return i + 1, nil
		}
	}
}

func beginsMethod(c byte) bool { return header.IsToken([]byte{c}) }
