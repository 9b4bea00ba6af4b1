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
func (e *Exchange) Conclude(status int) {
	if e.state == nil {
		return
	}

	accounts := &e.state.accounts
	accounts.charge.Finish(accounts.outcome, cmp.Or(status, accounts.unseenStatus))
	if returns := accounts.charge.Returns(); returns != nil {
		returns.AwaitReturns()
	}
}

// Cost returns what the request costs, and what it has reserved if its response reports the cost. If the response is
// still streaming, final receives the cost when it ends.
func (e *Exchange) Cost() (units, reserved int64, final *atomic.Int64) {
	if e.state == nil {
		return 0, 0, nil
	}
	accounts := &e.state.accounts
	return int64(accounts.charge.Units()), int64(accounts.charge.Reserved()), accounts.bill.charged
}

// streamCharge is the charge of a response that outlives its Exchange.
type streamCharge struct {
	charge  *charge.Charge
	outcome charge.Outcome
	// logged is the cost for the access log.
	logged atomic.Int64
}

// detach takes over the charge of a request whose response is streaming.
func (s *streamCharge) detach(e *Exchange) {
	accounts := &e.state.accounts
	s.outcome = accounts.outcome
	s.charge = accounts.charge.Detach(accounts.outcome, e.Response.Status)
	s.logged.Store(int64(s.charge.Units()))
	accounts.bill.charged = &s.logged
}

// finish charges the cost that a meter has read from the stream.
func (s *streamCharge) finish(units int64) {
	s.charge.Report(uint64(units))
	s.charge.Finish(s.outcome, charge.NoStatus)
	s.logged.Store(int64(s.charge.Units()))
}

// forward makes one attempt to send the request to a backend, and notes what that means for its charge.
func (p *httpProxy) forward(e *Exchange) (resent bool, err error) {
	if e.state == nil {
		return p.servers.Do(&e.Upstream, &e.Response, p.key(e))
	}
	accounts := &e.state.accounts

	// A gRPC call has no timeout, and its HTTP status says nothing, so it is canceled with its client.
	isGRPC := e.Upstream.ResponseTimeout == upstream.Forever
	if accounts.charge.AwaitsStatus() && e.Upstream.Client != nil && !isGRPC {
		resent, err = p.awaitStatus(e)
	} else {
		resent, err = p.servers.Do(&e.Upstream, &e.Response, p.key(e))
	}

	if failed, ok := err.(*upstream.Error); ok && failed.Unsent {
		return resent, err
	}
	accounts.charge.Forward()
	hasFailed := err != nil || e.Response.Status >= http.StatusBadRequest
	if hasFailed && e.isCutShort(err) {
		accounts.outcome = charge.Abandoned
	}
	return resent, err
}

// isCutShort reports whether an attempt has failed because of an unfinished upload or the client's own deadline.
func (e *Exchange) isCutShort(err error) bool {
	if e.Bodies.IsStalled() {
		return true
	}
	if failed, ok := err.(*upstream.Error); ok {
		return failed.Reason == upstream.Timeout && e.Upstream.Timeout > 0
	}
	_, uploadFailed := errors.AsType[*upstream.SourceError](err)
	return uploadFailed || (err == upstream.ErrLeft && !e.Bodies.IsComplete())
}

// awaitStatus sends a request whose price depends on its status. If the client hangs up, the request keeps its units
// and its concurrency slot until the backend responds or times out.
func (p *httpProxy) awaitStatus(e *Exchange) (resent bool, err error) {
	waiter := &statusWaiter{client: e.Upstream.Client, node: p.lingering, exchange: e}
	e.Upstream.Client = waiter
	p.lingering.open.Add(1)
	defer func() {
		e.Upstream.Client = waiter.client
		waiter.exchange = nil
		p.lingering.open.Add(-1)
	}()

	resent, err = p.servers.Do(&e.Upstream, &e.Response, p.key(e))
	if err == upstream.ErrLeft && e.hasStatus() {
		e.state.accounts.unseenStatus = e.Response.Status
	}
	return resent, err
}

// hasStatus reports whether the backend has sent its final status.
func (e *Exchange) hasStatus() bool { return e.Response.Status >= http.StatusOK }

// hasHungUp reports whether the request is only continuing for its status, so that another attempt would be wasted.
func (e *Exchange) hasHungUp() bool { return e.state != nil && e.state.accounts.hungUp }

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
	e := w.exchange
	if !left || e == nil || e.hasStatus() || !e.Bodies.IsComplete() || w.node.aborted.Load() {
		return left, again
	}

	e.state.accounts.hungUp = true
	return false, lookInterval
}
