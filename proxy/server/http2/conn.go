package http2

import (
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/h2flow"
)

const (
	// readAhead is the read buffer size in bytes, which batches short frames.
	readAhead = 2 << 10
	// maxWaiting is how many bytes may be queued before Write blocks, excluding the write in progress.
	maxWaiting = 16 << 10
	// closeTimeout limits how long Close waits for queued bytes to be sent.
	closeTimeout = time.Second
)

// clientConn buffers the connection that net/http serves. net/http reads each frame in two steps and writes a
// response's head and body separately, and each of these operations would cost a system call and a TLS record.
// clientConn therefore reads ahead and writes from a background goroutine. That goroutine yields before
// writing, which batches frames on a busy node without adding latency on an idle one.
type clientConn struct {
	net.Conn
	close func() error // closes Conn, once
	// flow observes every frame.
	flow *h2flow.Control

	// in[r:w] has been read from the client but not yet by net/http.
	in   [readAhead]byte
	r, w int

	mu      sync.Mutex
	changed sync.Cond // signaled when the queue is emptied or sending stops
	waiting *[]byte   // queued bytes, or nil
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

// Read implements net.Conn. It must not be called concurrently.
func (c *clientConn) Read(p []byte) (n int, err error) {
	if c.r == c.w {
		if len(p) >= len(c.in) {
			n, err = c.Conn.Read(p)
			c.flow.Received(p[:n])
			return n, err
		}
		n, err = c.Conn.Read(c.in[:])
		if n == 0 {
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

// Write implements net.Conn. It only queues p. If sending the queued bytes fails later, the connection is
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

// send writes until the queue is empty.
func (c *clientConn) send() {
	runtime.Gosched() // let runnable goroutines queue more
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
			_ = c.close() // net/http may never write again, but it is always reading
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

// Close implements net.Conn. It flushes the queue first.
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
