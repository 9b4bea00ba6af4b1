package upstream

import (
	"errors"
	"sync"
	"time"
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
