package plugin

import (
	"cmp"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/charge"
)

// This file tells a request's charge how the request has ended, even if its client has left.

// Conclude finishes the request's charge, and must run before the request is logged. The status is the response's, or
// charge.NoStatus if the client has left without one.
func (c *Exchange) Conclude(status int) {
	n := c.accounts
	if n == nil {
		return
	}

	n.charge.Finish(n.outcome, cmp.Or(status, n.unseenStatus))
	if returns := n.charge.Returns(); returns != nil {
		returns.AwaitReturns()
	}
}

// Cost returns what the request costs, and what it has reserved if its response reports the cost. If the response is
// still streaming, final receives the cost when it ends.
func (c *Exchange) Cost() (units, reserved int64, final *atomic.Int64) {
	n := c.accounts
	if n == nil {
		return 0, 0, nil
	}
	return int64(n.charge.Units()), int64(n.charge.Reserved()), n.bill.charged
}

// streamCharge is the charge of a response that outlives its Exchange.
type streamCharge struct {
	charge  *charge.Charge
	outcome charge.Outcome
	// logged is the cost for the access log.
	logged atomic.Int64
}

// detach takes over the charge of a request whose response is streaming.
func (s *streamCharge) detach(c *Exchange) {
	n := c.accounts
	s.outcome = n.outcome
	s.charge = n.charge.Detach(n.outcome, c.Response.Status)
	s.logged.Store(int64(s.charge.Units()))
	n.bill.charged = &s.logged
}

// finish charges the cost that a meter has read from the stream.
func (s *streamCharge) finish(units int64) {
	s.charge.Report(uint64(units))
	s.charge.Finish(s.outcome, charge.NoStatus)
	s.logged.Store(int64(s.charge.Units()))
}

// forward makes one attempt to send the request to a backend, and notes what that means for its charge.
func (p *httpProxy) forward(c *Exchange) (resent bool, err error) {
	n := c.accounts
	if n == nil {
		return p.servers.Do(&c.Upstream, &c.Response, p.key(c))
	}

	// A gRPC call has no timeout, and its HTTP status says nothing, so it is canceled with its client.
	isGRPC := c.Upstream.ResponseTimeout == upstream.Forever
	if n.charge.AwaitsStatus() && c.Upstream.Client != nil && !isGRPC {
		resent, err = p.awaitStatus(c)
	} else {
		resent, err = p.servers.Do(&c.Upstream, &c.Response, p.key(c))
	}

	if failed, ok := err.(*upstream.Error); ok && failed.Unsent {
		return resent, err
	}
	n.charge.Forward()
	hasFailed := err != nil || c.Response.Status >= http.StatusBadRequest
	if hasFailed && c.isCutShort(err) {
		n.outcome = charge.Abandoned
	}
	return resent, err
}

// isCutShort reports whether an attempt has failed because of an unfinished upload or the client's own deadline.
func (c *Exchange) isCutShort(err error) bool {
	if c.Bodies.IsStalled() {
		return true
	}
	if failed, ok := err.(*upstream.Error); ok {
		return failed.Reason == upstream.Timeout && c.Upstream.Timeout > 0
	}
	_, uploadFailed := errors.AsType[*upstream.SourceError](err)
	return uploadFailed || (err == upstream.ErrLeft && !c.Bodies.IsComplete())
}

// awaitStatus sends a request whose price depends on its status. If the client hangs up, the request keeps its units
// and its concurrency slot until the backend responds or times out.
func (p *httpProxy) awaitStatus(c *Exchange) (resent bool, err error) {
	waiter := &statusWaiter{client: c.Upstream.Client, node: p.lingering, exchange: c}
	c.Upstream.Client = waiter
	p.lingering.open.Add(1)
	defer func() {
		c.Upstream.Client = waiter.client
		waiter.exchange = nil
		p.lingering.open.Add(-1)
	}()

	resent, err = p.servers.Do(&c.Upstream, &c.Response, p.key(c))
	if err == upstream.ErrLeft && c.hasStatus() {
		c.accounts.unseenStatus = c.Response.Status
	}
	return resent, err
}

// hasStatus reports whether the backend has sent its final status.
func (c *Exchange) hasStatus() bool { return c.Response.Status >= http.StatusOK }

// hasHungUp reports whether the request is only continuing for its status, so that another attempt would be wasted.
func (c *Exchange) hasHungUp() bool { return c.accounts != nil && c.accounts.hungUp }

// statusWaiter implements upstream.Client. It hides a disconnect until the backend has sent its status.
type statusWaiter struct {
	client upstream.Client
	node   *LingeringRequests
	// exchange is nil once the attempt has returned, although a streaming response still calls Look.
	exchange *Exchange
}

// Look implements upstream.Client.
func (w *statusWaiter) Look() (left bool, again time.Duration) {
	left, again = w.client.Look()
	c := w.exchange
	if !left || c == nil || c.hasStatus() || !c.Bodies.IsComplete() || w.node.aborted.Load() {
		return left, again
	}

	c.accounts.hungUp = true
	return false, lookInterval
}
