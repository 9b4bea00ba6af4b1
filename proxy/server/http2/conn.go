package http2

import (
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/h2flow"
)

const (
	// readAhead is how many bytes are read from a client at once while it sends short frames.
	readAhead = 2 << 10
	// maxWaiting is how many bytes wait for the client before writers wait, too. The bytes that
	// are being sent come on top.
	maxWaiting = 16 << 10
	// closeTimeout is how long a closed connection may take to send the bytes that wait.
	closeTimeout = time.Second
)

// clientConn is the connection that net/http serves. net/http reads each frame in two steps, and writes
// the head and the body of a response one after the other. Each step would be a system call and,
// over TLS, a record. So conn reads ahead, and a goroutine sends the written bytes. On a busy node,
// this goroutine runs after the goroutines that are ready, and so sends several frames at once. On
// an idle node, this goroutine runs immediately.
type clientConn struct {
	net.Conn
	close func() error // closes Conn, once
	// flow sees all frames.
	flow *h2flow.Control

	// The bytes of in from r to w were read from the client. net/http has not read them yet.
	in   [readAhead]byte
	r, w int

	mu      sync.Mutex
	changed sync.Cond // signals that waiting was taken, or that sending has ended
	waiting *[]byte   // nil if nothing waits
	sending bool
	err     error
}

func newConn(c net.Conn, control *h2flow.Control) *clientConn {
	cc := &clientConn{Conn: c, flow: control, close: sync.OnceValue(func() error {
		control.End()
		return c.Close()
	})}
	cc.changed.L = &cc.mu
	return cc
}

// Read implements net.Conn. Only one goroutine may call it at a time.
func (c *clientConn) Read(p []byte) (n int, err error) {
	if c.r == c.w {
		if len(p) >= len(c.in) {
			n, err = c.Conn.Read(p)
			c.flow.Received(p[:n])
			return n, err
		}
		if n, err = c.Conn.Read(c.in[:]); n == 0 {
			return 0, err
		}
		c.flow.Received(c.in[:n])
		c.r, c.w = 0, n // the next Read returns the error again
	}
	n = copy(p, c.in[c.r:c.w])
	c.r += n
	return n, nil
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// Write implements net.Conn. Write returns before p is sent. If sending fails, the connection is
// closed.
func (c *clientConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.err == nil && c.waiting != nil && len(*c.waiting) >= maxWaiting {
		c.changed.Wait()
	}
	if c.err != nil {
		return 0, c.err
	}
	if c.waiting == nil {
		c.waiting = buffers.Get().(*[]byte)
	}
	*c.waiting = append(*c.waiting, c.flow.Sent(p)...)
	if !c.sending {
		c.sending = true
		go c.send()
	}
	return len(p), nil
}

// send sends the waiting bytes until no bytes are left.
func (c *clientConn) send() {
	runtime.Gosched() // goroutines that are ready may have more to write
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.waiting != nil {
		b := c.waiting
		c.waiting = nil
		c.changed.Broadcast()
		c.mu.Unlock()
		_, err := c.Conn.Write(*b)
		*b = (*b)[:0]
		buffers.Put(b)
		if err != nil {
			_ = c.close() // net/http may have nothing more to write, but always reads
		}
		c.mu.Lock()
		if err != nil {
			c.err = err
			break
		}
	}
	c.sending = false
	c.changed.Broadcast()
}

// Close implements net.Conn. Close first sends the waiting bytes.
func (c *clientConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = net.ErrClosed
	}
	if c.sending {
		late := time.AfterFunc(closeTimeout, func() { _ = c.close() })
		defer late.Stop()
	}
	for c.sending {
		c.changed.Wait()
	}
	return c.close()
}
