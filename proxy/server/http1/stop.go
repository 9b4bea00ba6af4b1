package http1

import (
	"context"
	"runtime"
	"time"
)

// States of a client connection. A node that stops may close resting connections, and no others.
const (
	busy    uint32 = iota
	resting        // the connection waits for the first byte of a request
	waking         // Shutdown is about to end this wait
	woken          // Shutdown has ended this wait
)

const (
	// farewell is how long Shutdown continues to serve connections that are in use. A connection is
	// in use if its last rest began less than farewell ago. Such a connection will probably get
	// another request, and the response to this request closes the connection.
	farewell = time.Second
	// lastLook is how long a resting connection is read once more before Shutdown closes it. A
	// request may have arrived already.
	lastLook = 5 * time.Millisecond
	// firstLook replaces lastLook for a connection that had no request yet. A client that has just
	// connected is about to send a request.
	firstLook = time.Second
)

// rest waits for the first bytes of a request. The wait ends early when the node stops. A request
// that has arrived by then is still read and served.
func (c *clientConn) rest(wait time.Duration, first bool) (n int, err error) {
	p := c.listener.server
	now := time.Now()
	if err := c.Conn.SetReadDeadline(now.Add(wait)); err != nil {
		return 0, err
	}
	c.since.Store(now.UnixNano())
	c.doing.Store(resting)
	if !p.draining.Load() { // else drain may have missed this connection
		n, err = c.await()
	}
	if !c.doing.CompareAndSwap(resting, busy) {
		for c.doing.Load() != woken { // drain is setting the deadline
			runtime.Gosched()
		}
	}
	if n > 0 || !p.draining.Load() || err != nil && !isLate(err) {
		return n, err
	}
	look := lastLook
	if first {
		look = min(wait, firstLook)
	}
	for {
		if err := c.Conn.SetReadDeadline(time.Now().Add(look)); err != nil {
			return 0, err
		}
		if n, err = c.await(); n > 0 || !isLate(err) || !hasInput(c.Conn) {
			return n, err
		}
	}
}

// bidFarewell continues to serve while any resting connection is in use, for one second at most. If
// Proxy.Leave was called long enough before, no connection is in use any more.
func (s *Server) bidFarewell(ctx context.Context, listeners []*listener) {
	end := time.NewTimer(farewell)
	defer end.Stop()
	look := time.NewTicker(farewell / 50)
	defer look.Stop()
	for anyInUse(listeners) {
		select {
		case <-look.C:
		case <-end.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// anyInUse reports whether any connection began to rest within the last second and still rests.
func anyInUse(listeners []*listener) bool {
	recent := time.Now().Add(-farewell).UnixNano()
	for _, l := range listeners {
		for _, c := range l.list() {
			if c.doing.Load() == resting && c.since.Load() > recent {
				return true
			}
		}
	}
	return false
}

// drain ends the resting connections. drain then waits until all other connections have ended, or
// until ctx ends. The shutdown of fasthttp cannot do this: fasthttp considers a connection idle
// while a request head is arriving, and would drop this request.
func (p *Server) drain(ctx context.Context, listeners []*listener) {
	p.draining.Store(true)
	for _, l := range listeners {
		for _, c := range l.list() {
			if c.doing.CompareAndSwap(resting, waking) {
				_ = c.Conn.SetReadDeadline(time.Unix(1, 0)) // fails only if the connection is closed
				c.doing.Store(woken)
			}
		}
	}
	for _, l := range listeners {
		select {
		case <-l.left:
		case <-ctx.Done():
			return
		}
	}
}
