package http1

import (
	"errors"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/telemetry"
)

// fasthttp does not recover panics, neither in a handler nor in the methods of a connection. Each
// such panic would end the process. So all functions of this package that fasthttp or a goroutine
// calls recover their panics with the functions below.

// errPanicked is the error that fasthttp gets when a method of the connection has panicked.
var errPanicked = errors.New("the connection panicked")

// rescue is deferred around the handling of a whole request. Proxy.guard recovers most panics.
// After any other panic, the response may be incomplete, so rescue replaces the response with
// 50000.
func (c *clientConn) rescue(ctx *fasthttp.RequestCtx) {
	v := recover()
	if v == nil {
		return
	}
	c.listener.server.cfg.Panicked(v, keyAddress, string(c.peer.Text))
	c.unserved = false  // the handler has seen the request
	if ctx.Hijacked() { // the hijack handler writes the response and must still run
		return
	}
	resp := &ctx.Response
	resp.Reset()
	resp.SetStatusCode(apierror.Internal.Status)
	resp.Header.SetContentType(apierror.ContentType)
	resp.SetBody(apierror.Internal.Body)
	resp.SetConnectionClose()
	c.lingerOnClose()
}

// contain is deferred in functions that fasthttp calls, and in goroutines that work for the
// connection. After a panic, contain sets *err and calls after. Both err and after may be nil.
func (c *clientConn) contain(err *error, after func()) { c.contained(recover(), err, after) }

// contained does the work of contain. v is the result of recover.
func (c *clientConn) contained(v any, err *error, after func()) {
	if v == nil {
		return
	}
	c.listener.server.cfg.Panicked(v, keyAddress, string(c.peer.Text))
	c.record.CutBy(telemetry.ByGateway)
	if err != nil {
		*err = errPanicked
	}
	if after != nil {
		after()
	}
}

// finish records the end of the last response. This response was sent or never will be. After a
// panic in finish, the record is lost, but no request fails.
func (c *clientConn) finish() {
	defer c.contain(nil, nil)
	if c.streams {
		c.record.End(c.body.Received)
	} else {
		c.record.End(nil)
	}
}
