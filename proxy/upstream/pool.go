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

// pool keeps the connections to a backend. The pool uses the most recently used connection first:
// if this connection is stale, all others are stale too. The pool has no goroutine and needs no
// Close. A timer runs while connections are idle.
type pool struct {
	// dial makes a connection. by is the deadline.
	dial func(by time.Time) (*backendConn, error)
	// fits reports whether the address of a connection still allows its reuse.
	fits func(*backendConn) bool

	max                     int
	wait, idleTime, maxTime time.Duration

	mu   sync.Mutex
	idle []*backendConn // the least recently used connection first
	// open counts all connections: idle, in use, and being made.
	open     int
	waiting  []*waiter // the longest waiting call first
	sweeping bool
}

// waiter is a call that waits for a connection. The call receives a connection, or nil: the call
// may then make a connection.
type waiter struct{ given chan *backendConn }

var errBusy = errors.New("all connections are in use")

// acquire returns a connection. The connection belongs to the caller until release or discard.
func (p *pool) acquire(by time.Time) (*backendConn, error) {
	now := time.Now()
	if !now.Before(by) {
		return nil, errTimeout
	}
	for {
		c, w := p.take()
		if w != nil {
			return p.await(w, by, now)
		}
		if c == nil {
			return p.make(by)
		}
		if p.usable(c, now) {
			c.lastUse = now
			return c, nil
		}
		p.discard(c)
	}
}

// take returns an idle connection or a place in the queue. If both are nil, the caller may make a
// connection. take checks for a free connection and joins the queue under the same lock. Otherwise
// a connection that is released between the two steps would miss the waiter.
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

func (p *pool) make(by time.Time) (*backendConn, error) {
	ok := false
	defer func() { // also after a panic
		if !ok {
			p.leave()
		}
	}()
	c, err := p.dial(by)
	ok = err == nil
	return c, err
}

// await waits until another call releases a connection or a place.
func (p *pool) await(w *waiter, by, now time.Time) (*backendConn, error) {
	timer := time.NewTimer(min(p.wait, by.Sub(now)))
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
		return p.make(by)
	}
	return c, nil
}

// withdraw removes a waiter from the queue. false: the waiter has already been served.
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

// next removes the first waiter from the queue. The result is nil if the queue is empty. The caller
// holds mu.
func (p *pool) next() *waiter {
	if len(p.waiting) == 0 {
		return nil
	}
	w := p.waiting[0]
	p.waiting = append(p.waiting[:0], p.waiting[1:]...)
	return w
}

// usable reports whether an idle connection may carry another request.
func (p *pool) usable(c *backendConn, now time.Time) bool {
	return now.Sub(c.lastUse) <= p.idleTime && now.Sub(c.born) <= p.maxTime && p.fits(c)
}

// release returns a connection to the pool.
func (p *pool) release(c *backendConn) {
	c.used, c.lastUse = true, time.Now()
	if c.lastUse.Sub(c.born) > p.maxTime || !p.fits(c) {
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

// discard closes a connection and frees its place.
func (p *pool) discard(c *backendConn) {
	_ = c.Close()
	p.leave()
}

// leave gives the place of a connection to the next waiter, or frees the place.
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
	if p.sweeping = len(p.idle) > 0; p.sweeping {
		time.AfterFunc(max(p.idleTime-now.Sub(p.idle[0].lastUse), time.Millisecond), p.sweep)
	}
	p.mu.Unlock()
	for _, c := range old {
		p.discard(c)
	}
}

// closeIdle closes the connections that no call is using.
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
	// addr is the remote address. The zero Addr: the address is unknown.
	addr netip.Addr
	// born is the time at which the connection was made. lastUse is the time at which the
	// connection last entered or left the pool.
	born, lastUse time.Time
	used          bool
	// own is true if the connection does not belong to the pool.
	own bool
	// sock is the socket. sock is nil in tests without a socket.
	sock *socket.Conn
	// secure is true if the connection uses TLS.
	secure bool
	// request is the request that the next receive sends. nil: receive only reads.
	request []byte

	// client is the client that waits for the response. nil: nobody checks whether a client has
	// disconnected.
	client Client
	// by is the deadline of a waiting Read. The zero Time: there is no deadline. While upload is
	// not nil, the upload determines the deadline instead.
	by     time.Time
	upload *upload
	// pause is the present pause between two calls of Client.Look.
	pause time.Duration
}

func newConn(plain net.Conn, addr netip.Addr) *backendConn {
	now := time.Now()
	c := &backendConn{Conn: socket.New(plain), addr: addr, born: now, lastUse: now}
	c.sock, _ = c.Conn.(*socket.Conn)
	return c
}

// errSpoiled means that a kept connection was closed, or holds unexpected bytes. Nothing was sent
// on the connection.
var errSpoiled = errors.New("the server has closed the connection, or sent what nobody asked for, before the request")

// silent reports whether a kept connection can carry a request.
//
// If the backend has closed the connection, even a POST can still use a new connection, because
// nothing was sent. If the connection holds bytes, no request has asked for them, and they would
// become the response to this request. With TLS, readable bytes are nearly always the backend's
// close message. If they are something else, the only cost is a new handshake.
func (c *backendConn) silent() bool { return c.sock == nil || c.sock.Silent() }

// later leaves the sending of a request to the next receive: sending and reading together need
// fewer system calls. The result is false if the connection does not support this.
func (c *backendConn) later(request []byte) bool {
	if c.sock == nil || c.secure {
		return false
	}
	c.request = request
	return true
}

// receive sends the request that later has stored, if any, and reads once.
func (c *backendConn) receive(p []byte) (int, error) {
	if c.request == nil {
		return c.Conn.Read(p)
	}
	n, unsent, err := c.sock.Ask(c.request, p)
	// Not for ETIMEDOUT, which means a broken connection.
	if len(unsent) > 0 && errors.Is(err, errTimeout) {
		c.request = unsent
		return 0, err // the deadline had already passed: the next receive sends the rest
	}
	c.request = nil
	if err == socket.ErrSpoken {
		return 0, errSpoiled
	}
	if err != nil || len(unsent) == 0 {
		return n, err
	}
	// The operating system did not accept the whole request at once.
	if err := c.SetWriteDeadline(c.by); err != nil {
		return 0, err
	}
	if _, err := c.Conn.Write(unsent); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// cut implements exchange by resetting the connection. After an orderly close, the kernel would keep
// delivering buffered data, and a slow backend would keep working on a request that the gateway
// considers finished. cut closes the socket below TLS, because TLS would wait until its closing
// message is sent.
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

// readers is a pool of the buffers through which responses are read.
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
