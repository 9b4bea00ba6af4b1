package http1

import (
	"io"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// begin prepares the connection for a request that fasthttp passes to the handler.
func (c *clientConn) begin(ctx *fasthttp.RequestCtx) {
	c.ctx = ctx
	c.unserved = false
	c.readPace = body.Pace{Timeout: c.listener.server.cfg.WriteTimeout}
	c.record.Begin()
	c.chunked, c.closes = false, false
}

// done is called after the request was handled. fasthttp writes the response next.
func (c *clientConn) done() {
	if c.ctx.Response.ConnectionClose() {
		if c.upload != nil { // Close waits for the upload
			c.outlived.Store(true)
		} else {
			c.dropBuffer()
		}
	}
	c.ctx = nil
}

// Peer implements server.Front.
func (c *clientConn) Peer() *server.Peer { return &c.peer }

// Began implements server.Front.
func (c *clientConn) Began() time.Time { return c.ctx.Time() }

// Old implements server.Front.
func (c *clientConn) Old() bool { return !c.ctx.Request.Header.IsHTTP11() }

// ReadHead implements server.Front.
func (c *clientConn) ReadHead(h *httpreq.Head) error {
	most := c.listener.server.cfg.MaxHeaderFields
	var m manner
	var err error
	if c.rejection != nil {
		err = c.rejection
	} else {
		m, err = readHead(c.present(), h, most)
	}
	if err != nil {
		salvage(c.present(), h, most)
		return err
	}
	c.closes, c.trailers = m.closes, m.trailers
	c.beginBody(h.Length, m.expectant, len(h.Announced) > 0)
	return nil
}

// LimitBody implements server.Front.
func (c *clientConn) LimitBody(most int64) { c.body.Limit(most) }

// ReadBody implements server.Front. A short body stays in the buffer of the connection. A longer
// body is held in memory, up to a limit. A body above this limit streams. A body of unknown length
// also streams as soon as the client pauses. With room.Wait, a pause changes nothing.
func (c *clientConn) ReadBody(into *upstream.Request, account body.Account, room *server.BodyBuffer) error {
	r := &c.body
	for n := r.Rest(); n >= 0 && n <= c.bodyRoom(); {
		if whole, ok := r.Window(); ok {
			if room.Window[0] = whole; len(whole) > 0 {
				into.Body = room.Window[:]
			}
			return nil
		}
		if err := (*bodySource)(c).Fill(); err != nil {
			return err
		}
	}
	cfg := &c.listener.server.cfg
	length := r.Rest()
	if !room.Wait && (length < 0 || length > int64(cfg.BodyBuffer)) {
		c.hold = time.Now().Add(holdTime)
	}
	err := room.Held.Collect(cfg.Bodies, account, r, cfg.BodyBuffer)
	c.hold = time.Time{}
	switch err {
	case io.EOF:
		into.Body, into.Trailers = room.Held.Pieces, r.Trailers()
	case nil, body.ErrPause:
		c.upload = body.NewUpload(c, r, room.Held)
		into.Coming, into.Length = c.upload, length
		room.Held, room.Begun = body.Held{}, room.Held.Pieces
	default:
		return err
	}
	return nil
}

// EarlyHints implements upstream.Interim. EarlyHints passes a 103 response to the client (RFC
// 8297). Clients of HTTP/1.0 get no 103, because HTTP/1.0 allows only one response to a request.
func (c *clientConn) EarlyHints(fields header.List) {
	if c.Old() {
		return
	}
	lines := append([]byte(nil), "HTTP/1.1 103 Early Hints\r\n"...)
	for i := range fields {
		lines = header.AppendLine(lines, fields[i].Name, fields[i].Value)
	}
	_, _ = c.Write(append(lines, "\r\n"...)) // if this fails, the response fails, too
}

// Record implements server.Front.
func (c *clientConn) Record(a *telemetry.Outcome) {
	if c.streams = c.upload != nil; !c.streams {
		a.BytesIn = c.body.Received()
	}
	c.record.Respond(a)
}

// settle decides what happens to the connection if nobody has read the whole request body. If the
// body is short, the gateway reads the rest later, before the next request. The connection is
// closed after the response if the client waits for "100 Continue" or has much left to send, and
// also if the body streamed or had an error.
func (c *clientConn) settle() {
	b := &c.body
	if !c.underWay() && b.Skip() {
		return
	}
	// The upstream answered without reading the whole body.
	if c.upload != nil || b.Err() != nil || c.expectant || b.Rest() > lingerBytes {
		c.ctx.Response.SetConnectionClose()
	}
	if c.ctx.Response.ConnectionClose() {
		c.lingerOnClose()
	}
}
