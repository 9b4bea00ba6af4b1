package http1

import (
	"cmp"
	"errors"
	"io"
	"os"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/internal/socket"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// begin resets the per-request state before the handler runs.
func (c *clientConn) begin(ctx *fasthttp.RequestCtx) {
	c.ctx = ctx
	c.unserved = false
	c.readPace = body.Pace{Timeout: c.listener.server.cfg.WriteTimeout}
	c.record.Begin()
	c.chunked = false
	c.closes = false
}

// done runs after the handler and before fasthttp writes the response.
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

// Peer implements server.Downstream.
func (c *clientConn) Peer() *server.Peer { return &c.peer }

// Began implements server.Downstream.
func (c *clientConn) Began() time.Time { return c.ctx.Time() }

// Old implements server.Downstream.
func (c *clientConn) Old() bool { return !c.ctx.Request.Header.IsHTTP11() }

// ReadHead implements server.Downstream.
func (c *clientConn) ReadHead(h *httpreq.Head) error {
	maxFields := c.listener.server.cfg.MaxHeaderFields
	var opts connOptions
	var err error
	if c.rejection != nil {
		err = c.rejection
	} else {
		opts, err = readHead(c.currentHead(), h, maxFields)
	}
	if err != nil {
		salvage(c.currentHead(), h, maxFields)
		return err
	}

	c.closes = opts.closes
	c.trailers = opts.trailers
	c.beginBody(h.Length, opts.expectsContinue, len(h.Announced) > 0)
	return nil
}

// LimitBody implements server.Downstream.
func (c *clientConn) LimitBody(limit int64) { c.body.Limit(limit) }

// ReadBody implements server.Downstream. A short body stays in the connection's buffer, a longer one is
// buffered up to a limit, and anything larger is streamed. A body of unknown length also starts streaming as
// soon as the client pauses, unless buf.Wait is set.
func (c *clientConn) ReadBody(req *upstream.Request, account body.Account, buf *server.BodyBuffer) error {
	r := &c.body
	for n := r.Rest(); n >= 0 && n <= c.bodyRoom(); {
		if whole, ok := r.Window(); ok {
			buf.Window[0] = whole
			if len(whole) > 0 {
				req.Body = buf.Window[:]
			}
			return nil
		}
		if err := (*bodySource)(c).Fill(); err != nil {
			return err
		}
	}

	cfg := &c.listener.server.cfg
	length := r.Rest()
	if !buf.Wait && (length < 0 || length > int64(cfg.BodyBuffer)) {
		c.hold = time.Now().Add(holdTime)
	}
	err := buf.Held.Collect(cfg.Bodies, account, r, cmp.Or(buf.Limit, cfg.BodyBuffer))
	c.hold = time.Time{}

	switch err {
	case io.EOF:
		req.Body = buf.Held.Pieces
		req.Trailers = r.Trailers()
	case nil, body.ErrPause:
		c.upload = body.NewUpload(c, r, buf.Held)
		req.Coming = c.upload
		req.Length = length
		buf.Begun = buf.Held.Pieces
		buf.Held = body.Held{}
	default:
		return err
	}
	return nil
}

// EarlyHints implements upstream.Interim by forwarding a 103 response (RFC 8297). It skips HTTP/1.0 clients,
// which expect only one response per request.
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

// Record implements server.Downstream.
func (c *clientConn) Record(outcome *telemetry.Outcome) {
	c.streams = c.upload != nil
	if !c.streams {
		outcome.BytesIn = c.body.Received()
	}
	c.record.Respond(outcome)
}

// handleUnreadBody handles a request body that was not fully read. A short remainder is discarded before the next
// request. The connection is closed instead if the client is waiting for "100 Continue", if a lot of the body
// remains, or if the body was streamed or could not be read.
func (c *clientConn) handleUnreadBody() {
	b := &c.body
	if !c.isUploading() && b.Skip() {
		return
	}
	// The response came before the whole body was read.
	if c.upload != nil || b.Err() != nil || c.expectsContinue || b.Rest() > lingerBytes {
		c.ctx.Response.SetConnectionClose()
	}
	if c.ctx.Response.ConnectionClose() {
		c.lingerOnClose()
		c.unreadBody.Store(c.upload != nil || !isTimeout(b.Err())) // a client that timed out gets no more time
	}
}

// bodySource reads the body of the current request from its connection.
type bodySource clientConn

// directRead is the smallest read, in bytes, that bypasses the buffer.
const directRead = 2 << 10

// beginBody prepares the body of the current request for reading.
func (c *clientConn) beginBody(length int64, expectsContinue, trailers bool) {
	cfg := &c.listener.server.cfg
	// A client that has started sending the body is not waiting for "100 Continue".
	c.expectsContinue = expectsContinue && c.r == c.w
	c.bodyPace = body.Pace{Timeout: cfg.BodyTimeout}
	c.body.Start((*bodySource)(c), length, body.Limits{Body: cfg.MaxBody, Trailers: cfg.MaxHeader, Keep: trailers})
}

// Buffered implements body.Source.
func (s *bodySource) Buffered() []byte {
	if s.buf == nil {
		return nil
	}
	return s.buf.b[s.r:s.w]
}

// Discard implements body.Source.
func (s *bodySource) Discard(n int) { s.r += n }

// Fill implements body.Source.
func (s *bodySource) Fill() error {
	if s.r == s.w {
		s.r, s.w = s.head, s.head
	}
	n, err := s.receive(s.buf.b[s.w:])
	s.w += n
	return err
}

// Read implements body.Source.
func (s *bodySource) Read(p []byte) (int, error) {
	if s.r == s.w {
		if len(p) >= directRead {
			return s.receive(p)
		}
		if err := s.Fill(); err != nil {
			return 0, err
		}
	}
	n := copy(p, s.buf.b[s.r:s.w])
	s.r += n
	return n, nil
}

var continueResponse = []byte("HTTP/1.1 100 Continue\r\n\r\n")

// receive blocks until it can return at least one byte of the body or an error.
func (s *bodySource) receive(p []byte) (int, error) {
	if s.expectsContinue {
		s.expectsContinue = false
		if _, err := (*clientConn)(s).Write(continueResponse); err != nil {
			return 0, err
		}
	}

	start := time.Now()
	timeout := s.bodyPace.NextTimeout()
	mayPause := false
	if !s.hold.IsZero() {
		if left := s.hold.Sub(start); left < timeout {
			timeout = left
			mayPause = true
		}
	}
	if err := s.Conn.SetReadDeadline(start.Add(timeout)); err != nil {
		return 0, err
	}
	if s.upload != nil && s.upload.Stopped() { // we may have just overwritten Halt's deadline
		return 0, body.ErrStopped
	}

	n, err := s.Conn.Read(p)
	paused := mayPause && isTimeout(err)
	if n > 0 || paused {
		s.bodyPace.Note(n, time.Since(start))
	}
	switch {
	case n > 0:
		return n, nil
	case paused:
		s.hold = time.Now().Add(holdTime)
		return 0, body.ErrPause
	}
	return 0, err
}

// holdTime is how long ReadBody waits for the end of a body that could be streamed. After that, it forwards
// what has arrived, because the backend may be waiting for that data.
const holdTime = 100 * time.Millisecond

// bodyRoom returns the size of the largest body that fits in the buffer.
func (c *clientConn) bodyRoom() int64 {
	if c.r == c.w {
		return int64(len(c.buf.b) - c.head)
	}
	return int64(len(c.buf.b) - c.r)
}

// isTimeout reports whether err is an expired deadline.
func isTimeout(err error) bool { return errors.Is(err, os.ErrDeadlineExceeded) }

// Contain implements body.Owner.
func (c *clientConn) Contain(err *error) { c.contained(recover(), err, nil) }

// Halt implements body.Owner.
func (c *clientConn) Halt() {
	_ = c.Conn.SetReadDeadline(socket.Interrupt) // if the connection is closed, Read fails anyway
}

// Trailers implements body.Owner.
func (c *clientConn) Trailers() []byte { return c.body.Trailers() }

// isUploading reports whether an upload is still reading the body.
func (c *clientConn) isUploading() bool { return c.upload.UnderWay() }

// endUpload waits until the upload has stopped reading the body.
func (c *clientConn) endUpload() {
	c.upload.End()
	c.upload = nil
}
