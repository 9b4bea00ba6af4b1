package upstream

import (
	"bufio"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/socket"
)

// pool holds the connections to one backend. It reuses the most recently used one first, so if that is stale,
// all the others are too. Idle connections are expired by a timer, which means that the pool needs no goroutine
// or Close.
type pool struct {
	// dial opens a connection before the given deadline.
	dial func(deadline time.Time) (*backendConn, error)
	// fits reports whether a connection's address is still valid for the backend.
	fits func(*backendConn) bool

	max                     int
	wait, idleTime, maxTime time.Duration

	mu   sync.Mutex
	idle []*backendConn // least recently used first
	// open counts the connections that are idle, in use or being dialed.
	open     int
	waiting  []*waiter // oldest first
	sweeping bool
}

// waiter is a request waiting for a connection. If it receives nil instead of a connection, it may dial a new
// one.
type waiter struct{ given chan *backendConn }

var errBusy = errors.New("all connections are in use")

// acquire returns a connection, which the caller must release or discard.
func (p *pool) acquire(deadline time.Time) (*backendConn, error) {
	now := time.Now()
	if !now.Before(deadline) {
		return nil, errTimeout
	}

	for {
		c, w := p.take()
		if w != nil {
			return p.await(w, deadline, now)
		}
		if c == nil {
			return p.dialNew(deadline)
		}
		if p.usable(c, now) {
			c.lastUse = now
			return c, nil
		}
		p.discard(c)
	}
}

// take returns an idle connection, or else enqueues and returns a waiter. If both results are nil, the caller
// may dial. It checks and enqueues under one lock, so that a connection released in between cannot be missed.
func (p *pool) take() (*backendConn, *waiter) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if n := len(p.idle); n > 0 {
		c := p.idle[n-1]
		p.idle[n-1] = nil
		p.idle = p.idle[:n-1]
		return c, nil
	}
	if p.open < p.max {
		p.open++
		return nil, nil
	}
	w := &waiter{make(chan *backendConn, 1)}
	p.waiting = append(p.waiting, w)
	return nil, w
}

func (p *pool) dialNew(deadline time.Time) (*backendConn, error) {
	ok := false
	defer func() { // even after a panic
		if !ok {
			p.leave()
		}
	}()
	c, err := p.dial(deadline)
	ok = err == nil
	return c, err
}

// await waits for another request to release or discard a connection.
func (p *pool) await(w *waiter, deadline, now time.Time) (*backendConn, error) {
	timer := time.NewTimer(min(p.wait, deadline.Sub(now)))
	defer timer.Stop()

	var c *backendConn
	select {
	case c = <-w.given:
	case <-timer.C:
		if p.withdraw(w) {
			return nil, errBusy
		}
		c = <-w.given // the connection arrived at the same moment
	}
	if c == nil {
		return p.dialNew(deadline)
	}
	return c, nil
}

// withdraw removes a waiter from the queue. It returns false if the waiter has already been served.
func (p *pool) withdraw(w *waiter) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.waiting {
		if p.waiting[i] == w {
			p.waiting = append(p.waiting[:i], p.waiting[i+1:]...)
			return true
		}
	}
	return false
}

// next dequeues the first waiter, or returns nil. The caller must hold mu.
func (p *pool) next() *waiter {
	if len(p.waiting) == 0 {
		return nil
	}
	w := p.waiting[0]
	p.waiting = append(p.waiting[:0], p.waiting[1:]...)
	return w
}

// usable reports whether an idle connection can be reused.
func (p *pool) usable(c *backendConn, now time.Time) bool {
	return now.Sub(c.lastUse) <= p.idleTime && now.Sub(c.openedAt) <= p.maxTime && p.fits(c)
}

// release returns a connection to the pool.
func (p *pool) release(c *backendConn) {
	c.used = true
	c.lastUse = time.Now()
	if c.lastUse.Sub(c.openedAt) > p.maxTime || !p.fits(c) {
		p.discard(c)
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.next(); w != nil {
		w.given <- c
		return
	}
	p.idle = append(p.idle, c)
	if !p.sweeping {
		p.sweeping = true
		time.AfterFunc(p.idleTime, p.sweep)
	}
}

// discard closes a connection and frees its slot.
func (p *pool) discard(c *backendConn) {
	_ = c.Close()
	p.leave()
}

// leave passes a connection's slot to the next waiter, or frees it.
func (p *pool) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.next(); w != nil {
		w.given <- nil
		return
	}
	p.open--
}

// sweep closes the connections that have been idle for too long.
func (p *pool) sweep() {
	now := time.Now()
	p.mu.Lock()
	n := 0
	for n < len(p.idle) && now.Sub(p.idle[n].lastUse) >= p.idleTime {
		n++
	}
	old := append([]*backendConn(nil), p.idle[:n]...)
	p.idle = append(p.idle[:0], p.idle[n:]...)
	clear(p.idle[len(p.idle):cap(p.idle)])
	p.sweeping = len(p.idle) > 0
	if p.sweeping {
		time.AfterFunc(max(p.idleTime-now.Sub(p.idle[0].lastUse), time.Millisecond), p.sweep)
	}
	p.mu.Unlock()

	for _, c := range old {
		p.discard(c)
	}
}

// closeIdle closes all idle connections.
func (p *pool) closeIdle() {
	p.mu.Lock()
	old := p.idle
	p.idle = nil
	p.mu.Unlock()
	for _, c := range old {
		p.discard(c)
	}
}

func (p *pool) conns() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.open
}

// backendConn is one connection to the backend.
type backendConn struct {
	net.Conn
	// addr is the remote address, or zero if it is unknown.
	addr netip.Addr
	// openedAt is when the connection was opened, and lastUse is when it last entered or left the pool.
	openedAt, lastUse time.Time
	used              bool
	// dedicated is true if the connection does not belong to the pool.
	dedicated bool
	// sock is the raw socket. It may be nil in tests.
	sock *socket.Conn
	// secure is true if the connection uses TLS.
	secure bool
	// longestPoll is Config.longestPoll.
	longestPoll time.Duration
	// unwatch, if set, stops waiting for the end of Config.Lifetime.
	unwatch func() bool
	// request, if set, is sent by the next call to receive.
	request []byte

	// client, if set, is checked for a disconnect while waiting for the response.
	client Client
	// deadline is the read deadline, or zero for none. While an upload is running, the upload's deadline
	// applies instead.
	deadline time.Time
	upload   *upload
	// pollInterval is the current interval between disconnect checks.
	pollInterval time.Duration
}

func newConn(plain net.Conn, addr netip.Addr) *backendConn {
	now := time.Now()
	c := &backendConn{Conn: socket.New(plain), addr: addr, openedAt: now, lastUse: now}
	c.sock, _ = c.Conn.(*socket.Conn)
	return c
}

// Close implements net.Conn.
func (c *backendConn) Close() error {
	if c.unwatch != nil {
		c.unwatch()
	}
	return c.Conn.Close()
}

// errStaleConn means that an idle connection was closed or had unexpected data, and nothing was sent on it.
var errStaleConn = errors.New("the server closed the connection or sent unsolicited data before the request")

// silent reports whether an idle connection is still open and has no pending data.
//
// If the backend has closed it, even a POST can move to a new connection, because nothing was sent. Any pending
// data is unsolicited and would be mistaken for this request's response. With TLS, such data is nearly always a
// close alert, and discarding a good connection by mistake only costs a handshake.
func (c *backendConn) silent() bool { return c.sock == nil || c.sock.Silent() }

// deferSend stores a request so that the next call to receive sends it, which saves system calls. It returns false
// if the connection doesn't support this.
func (c *backendConn) deferSend(request []byte) bool {
	if c.sock == nil || c.secure {
		return false
	}
	c.request = request
	return true
}

// receive sends the deferred request, if any, and then reads once.
func (c *backendConn) receive(p []byte) (int, error) {
	if c.request == nil {
		return c.Conn.Read(p)
	}

	n, unsent, err := c.sock.Ask(c.request, p)
	// This excludes ETIMEDOUT, which means that the connection is broken.
	if len(unsent) > 0 && errors.Is(err, errTimeout) {
		c.request = unsent
		return 0, err // the deadline had already passed: the next receive sends the rest
	}
	c.request = nil
	if err == socket.ErrNotIdle {
		return 0, errStaleConn
	}
	if err != nil || len(unsent) == 0 {
		return n, err
	}

	// The kernel accepted only part of the request.
	if err := c.SetWriteDeadline(c.deadline); err != nil {
		return 0, err
	}
	if _, err := c.Conn.Write(unsent); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// cut implements exchange by resetting the connection. After an orderly close, the kernel would keep delivering
// buffered data, and a slow backend would keep working on a request that the gateway considers finished. The
// reset bypasses the TLS layer, which would block while sending its close alert.
func (c *backendConn) cut() {
	plain := c.Conn
	if secure, ok := plain.(*tls.Conn); ok {
		plain = secure.NetConn()
	}
	if tcp, ok := plain.(interface{ SetLinger(int) error }); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is already closed
	}
	_ = plain.Close()
}

// readers pools the buffered readers for responses.
type readers struct {
	size int
	pool sync.Pool
}

func (p *readers) get(c net.Conn) *bufio.Reader {
	if r, ok := p.pool.Get().(*bufio.Reader); ok {
		r.Reset(c)
		return r
	}
	return bufio.NewReaderSize(c, p.size)
}

func (p *readers) put(r *bufio.Reader) {
	r.Reset(nil)
	p.pool.Put(r)
}
