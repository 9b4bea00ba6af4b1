package upstream

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// http1Transport is the HTTP/1.1 transport. Each request has exclusive use of a pooled connection.
type http1Transport struct {
	server   *Server
	pool     pool
	readers  readers
	switched semaphore
}

func newHTTP1Transport(s *Server) *http1Transport {
	return &http1Transport{
		server: s, readers: readers{size: s.cfg.MaxHeader}, switched: make(semaphore, s.cfg.MaxConns),
		pool: pool{
			dial: s.dial, fits: func(c *backendConn) bool { return s.resolver.has(c.addr) },
			max: s.cfg.MaxConns, wait: s.cfg.ConnWait, idleTime: s.cfg.IdleTimeout, maxTime: s.cfg.MaxConnAge,
		},
	}
}

func (w *http1Transport) closeIdle() { w.pool.closeIdle() }
func (w *http1Transport) conns() int { return w.pool.conns() }

// do implements transport.
func (w *http1Transport) do(req *Request, a *Response, by time.Time) (bodyReader, delivery, error) {
	req.head = req.appendHead(req.head[:0], w.server.hostHeader, w.server.prefix(req.Path))
	for {
		c, err := w.acquire(req, by)
		if err != nil {
			return nil, uncertain, w.server.unsent(err, Connect)
		}
		r, what, err := w.ask(c, req, a, by)
		switch {
		case err == errSpoiled: // try another connection
			continue
		case what == idleClosed: // the other connections have been idle even longer
			w.pool.closeIdle()
		}
		if r == nil { // a nil *http1Body in an interface is not nil
			return nil, what, err
		}
		return r, what, err
	}
}

// acquire returns a connection for a request.
func (w *http1Transport) acquire(req *Request, deadline time.Time) (*backendConn, error) {
	if len(req.Upgrade) > 0 {
		return w.ownConn(deadline)
	}
	return w.pool.acquire(deadline)
}

// ask sends a request on a connection and reads the response head.
func (w *http1Transport) ask(c *backendConn, req *Request, a *Response, deadline time.Time) (_ *http1Body, what delivery, err error) {
	kept := c.used
	r := http1Bodies.Get().(*http1Body)
	r.transport, r.conn, r.buf = w, c, w.readers.get(c)
	open := true
	defer func() { // even after a panic
		if open {
			r.close()
		}
	}()
	if !req.BackendSession.enter(c) {
		return nil, uncertain, ErrCut
	}
	r.session, r.hasBody = req.BackendSession, req.Coming != nil || len(req.Body) > 0
	c.longestPause = w.server.cfg.longestPoll()
	if err := c.start(req.Client, deadline); err != nil {
		if kept {
			what = idleClosed
		}
		return nil, what, w.server.fail(err, Broken)
	}
	responded, err := w.exchange(r, req, a, deadline)
	switch {
	case kept && errors.Is(err, errSpoiled):
		return nil, uncertain, errSpoiled
	case err != nil:
		if cut := r.upload.cut(); cut != nil {
			return nil, uncertain, cut
		}
		if err = w.server.broken(err); kept && !responded && reasonOf(err) == Broken {
			what = idleClosed
		}
		return nil, what, err
	}
	open = a.Switched == nil
	if !open {
		return nil, uncertain, nil
	}
	open = false
	return r, uncertain, nil
}

func reasonOf(err error) Reason {
	if failed, ok := err.(*Error); ok {
		return failed.Reason
	}
	return Reasons
}

// exchange writes the request and reads the response head. responded is true if any part of a response arrived.
func (w *http1Transport) exchange(r *http1Body, req *Request, a *Response, deadline time.Time) (responded bool, err error) {
	var sendErr error
	switch whole := req.inOnePiece(); {
	case whole != nil && r.conn.later(whole): // Peek sends the request
	case r.conn.used && !r.conn.silent():
		return false, errSpoiled
	case req.Coming != nil:
		var end time.Time
		if req.Timeout > 0 {
			end = deadline
		}
		if err := r.conn.SetDeadline(r.conn.wake(time.Now(), end, minPollInterval)); err != nil {
			return false, err
		}
		r.upload = w.server.begin(r.conn, req, deadline)
		r.conn.upload = r.upload
	default:
		// The deadline that backendConn.start set only lasts until the first disconnect check.
		if err := r.conn.SetWriteDeadline(r.conn.by); err != nil {
			return false, err
		}
		sendErr = req.writeTo(r.conn)
	}
	// A backend may reject a large body partway through and close the connection, so there can be a response
	// even if sending failed.
	if _, err := r.buf.Peek(1); err != nil {
		if r.upload != nil {
			r.upload.stop()
			sendErr = r.upload.sendErr
		}
		if sendErr != nil && err != ErrLeft {
			err = sendErr
		}
		return false, err
	}
	if r.upload != nil {
		if err := r.upload.responseBegun(); err != nil {
			return true, err
		}
	}
	if err := receiveHead(r.buf, req, a); err != nil {
		return true, err
	}
	h := &a.head
	r.keep = !h.closes && !h.old && sendErr == nil
	if a.Status == 101 {
		return true, w.switchOver(r, req, a)
	}
	version := Version11
	if h.old {
		version = Version10
	}
	a.pass(req, version)
	length := h.length
	switch {
	case a.Bodiless:
		// A misbehaving backend may send a body anyway, which the next client would receive as its response.
		// Don't reuse the connection.
		length, r.keep = 0, false
	case h.chunked:
		length = httpsyntax.Chunked
	case length < 0:
		length, r.untilClose = math.MaxInt64, true
	}
	r.framing.Start(length, httpsyntax.Limits{Body: math.MaxInt64, Trailers: r.buf.Size(), Keep: true})
	return true, nil
}

// maxInterim limits the number of 1xx responses per request.
const maxInterim = 10

// receiveHead reads the final response head. It skips interim responses, passing any 103 to req.Interim.
func receiveHead(r *bufio.Reader, req *Request, a *Response) error {
	for range maxInterim + 1 {
		text, err := readHead(r)
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
		if err := a.take(text); err != nil {
			return err
		}
		_, _ = r.Discard(len(text)) // cannot fail: the bytes are in the buffer
		switch {
		case a.Status == 101 && len(req.Upgrade) == 0:
			return errors.New("the response has status 101, but no upgrade was requested")
		case a.Status >= 200 || a.Status == 101:
			return nil
		case a.Status == 103 && req.Interim != nil:
			req.Interim.EarlyHints(a.head.endToEnd(false, len(req.ID) > 0))
		}
	}
	return fmt.Errorf("more than %d interim responses", maxInterim)
}

// start sets the initial deadline on a connection that was just acquired.
func (c *backendConn) start(client Client, by time.Time) error {
	c.client, c.by, c.pause = client, by, minPollInterval
	return c.SetDeadline(c.wake(c.lastUse, by, minPollInterval))
}

// await sets the deadline for the next reads.
func (c *backendConn) await(now, by time.Time) error {
	c.by, c.pause = by, minPollInterval
	return c.SetReadDeadline(c.wake(now, by, minPollInterval))
}

// wake returns the time at which a blocked Read should wake up. This is the deadline, unless a disconnect check
// is due earlier.
func (c *backendConn) wake(now, by time.Time, after time.Duration) time.Time {
	if c.client == nil {
		return by
	}
	if look := now.Add(after); by.IsZero() || look.Before(by) {
		return look
	}
	return by
}

// Read implements net.Conn. It returns ErrLeft if the client disconnects.
func (c *backendConn) Read(p []byte) (int, error) {
	for {
		n, err := c.receive(p)
		if err == nil || c.client == nil || !isTimeout(err) {
			return n, err
		}
		if err = c.goOn(err); err != nil {
			return n, err
		}
	}
}

// goOn handles a read timeout. If the real deadline has passed, it returns the timeout error that it was given.
// Otherwise it checks whether the client has disconnected and extends the deadline.
func (c *backendConn) goOn(late error) error {
	if c.upload != nil {
		return c.upload.goOn(late)
	}
	if !c.by.IsZero() && !time.Now().Before(c.by) {
		return late
	}
	again, err := c.look()
	if err != nil {
		return err
	}
	return c.SetReadDeadline(c.wake(time.Now(), c.by, again))
}

// look checks for a client disconnect and returns the interval until the next check.
func (c *backendConn) look() (again time.Duration, err error) {
	left, again := c.client.Look()
	if left {
		return 0, ErrLeft
	}
	if again == 0 {
		c.pause = min(2*c.pause, c.longestPause)
		again = c.pause
	}
	return again, nil
}

// http1Body implements bodyReader for HTTP/1.1.
type http1Body struct {
	transport *http1Transport
	conn      *backendConn
	buf       *bufio.Reader
	// upload sends a streaming request body. It is nil if the body was buffered.
	upload  *upload
	session *BackendSession
	hasBody bool

	framing    httpsyntax.Framing
	untilClose bool // the body is delimited by closing the connection
	keep       bool // the connection can be reused
	aborted    bool // Abort has closed the connection
	err        error
}

var http1Bodies = sync.Pool{New: func() any { return new(http1Body) }}

// left implements bodyReader.
func (r *http1Body) left() int64 {
	if r.untilClose || r.framing.Chunked() {
		return -1
	}
	return r.framing.Left()
}

// ended implements bodyReader.
func (r *http1Body) ended() bool { return r.framing.Ended() && r.err == nil }

// buffers implements bodyReader.
func (r *http1Body) buffers() int { return r.buf.Size() + Piece }

// read implements bodyReader.
func (r *http1Body) read(p []byte, t *readLimits) (n int, err error) {
	if r.err != nil {
		return 0, r.err
	}
	for n < len(p) && err == nil && (n == 0 || r.ready()) {
		var m int
		m, err = r.step(p[n:], t)
		n += m
	}
	if err != nil && err != io.EOF && !isTimeout(err) {
		if cut := r.upload.cut(); cut != nil {
			err = cut
		}
		err = r.session.explain(err)
		r.err = err
	}
	if n > 0 && err != io.EOF {
		return n, nil // the next call returns the error
	}
	return n, err
}

// ready reports whether the next step can run without blocking.
func (r *http1Body) ready() bool {
	// For an unchunked body, one step drains the buffer.
	return r.framing.Chunked() && r.buf.Buffered() > 0
}

// step reads some body data or chunk framing, and may be called again after a timeout. It returns io.EOF only
// at the real end of the body, not if the connection closes prematurely.
func (r *http1Body) step(p []byte, t *readLimits) (n int, err error) {
	if r.framing.Ended() {
		return 0, io.EOF
	}
	if r.buf.Buffered() == 0 {
		now := time.Now()
		if err := r.conn.await(now, t.until(now)); err != nil {
			return 0, err
		}
	}
	if !r.framing.Data() {
		return 0, r.between()
	}
	n, err = r.buf.Read(p[:min(int64(len(p)), r.framing.Left())])
	r.framing.Take(n)
	if err == io.EOF && !r.untilClose {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// between reads the framing between chunks or after the last one.
func (r *http1Body) between() error {
	if _, err := r.buf.Peek(1); err == io.EOF {
		return io.ErrUnexpectedEOF
	} else if err != nil {
		return err
	}
	have, _ := r.buf.Peek(r.buf.Buffered())
	n, err := r.framing.Parse(have)
	_, _ = r.buf.Discard(n) // cannot fail: the bytes are in the buffer
	if err != nil {
		return malformed(err)
	}
	if r.framing.Ended() {
		return io.EOF
	}
	return nil
}

// trailers implements bodyReader.
func (r *http1Body) trailers(to header.List) header.List {
	for lines := r.framing.Trailers(); len(lines) > 0; {
		line, after, err := httpsyntax.Line(lines)
		if err != nil {
			break // cannot happen: the lines were checked before
		}
		lines = after
		if f, err := httpsyntax.Field(line); err == nil && f.Traits&notTrailers == 0 {
			to = append(to, f)
		}
	}
	return to
}

// Abort implements bodyReader.
func (r *http1Body) Abort() {
	r.aborted = true
	r.conn.cut()
}

// close implements bodyReader. The connection is only reused if the body was fully read and nothing follows it.
func (r *http1Body) close() {
	w, c, session := r.transport, r.conn, r.session
	keep := r.keep && !r.aborted && r.ended() && r.buf.Buffered() == 0
	if r.upload != nil && !r.upload.finish() {
		keep = false
	}
	// If the request holds a concurrency slot, that slot is about to be released, so the backend must not keep
	// receiving the request. Without a slot, a complete request is still delivered even if its client has
	// disconnected.
	if session != nil && r.hasBody && !r.ended() {
		c.cut()
	}
	w.readers.put(r.buf)
	*r = http1Body{}
	http1Bodies.Put(r)
	c.client, c.upload = nil, nil
	if session.detach() {
		keep = false
	}
	defer session.leave()
	switch {
	case c.own:
		w.closeOwn(c)
	case keep:
		w.pool.release(c)
	default:
		w.pool.discard(c)
	}
}
