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
		server:   s,
		readers:  readers{size: s.cfg.MaxHeader},
		switched: make(semaphore, s.cfg.MaxConns),
		pool: pool{
			dial:     s.dial,
			fits:     func(c *backendConn) bool { return s.resolver.has(c.addr) },
			max:      s.cfg.MaxConns,
			wait:     s.cfg.ConnWait,
			idleTime: s.cfg.IdleTimeout,
			maxTime:  s.cfg.MaxConnAge,
		},
	}
}

func (t *http1Transport) closeIdle() { t.pool.closeIdle() }
func (t *http1Transport) conns() int { return t.pool.conns() }

// do implements transport.
func (t *http1Transport) do(req *Request, resp *Response, deadline time.Time) (bodyReader, delivery, error) {
	req.head = req.appendHead(req.head[:0], t.server.hostHeader, t.server.prefix(req.Path))
	for {
		c, err := t.acquire(req, deadline)
		if err != nil {
			return nil, uncertain, t.server.unsent(err, Connect)
		}

		body, delivered, err := t.roundTrip(c, req, resp, deadline)
		switch {
		case err == errStaleConn: // try another connection
			continue
		case delivered == idleClosed: // the other connections have been idle even longer
			t.pool.closeIdle()
		}
		if body == nil { // a nil *http1Body in an interface is not nil
			return nil, delivered, err
		}
		return body, delivered, err
	}
}

// acquire returns a connection for a request.
func (t *http1Transport) acquire(req *Request, deadline time.Time) (*backendConn, error) {
	if len(req.Upgrade) > 0 {
		return t.dialDedicated(deadline)
	}
	return t.pool.acquire(deadline)
}

// roundTrip sends a request on a connection and reads the response head.
func (t *http1Transport) roundTrip(
	c *backendConn, req *Request, resp *Response, deadline time.Time,
) (_ *http1Body, delivered delivery, err error) {
	reused := c.used
	body := http1Bodies.Get().(*http1Body)
	body.transport = t
	body.conn = c
	body.buf = t.readers.get(c)
	mustClose := true
	defer func() { // even after a panic
		if mustClose {
			body.close()
		}
	}()

	if !req.BackendSession.enter(c) {
		return nil, uncertain, ErrCut
	}
	body.session = req.BackendSession
	body.hasBody = req.Coming != nil || len(req.Body) > 0
	c.longestPoll = t.server.cfg.longestPoll()
	if err := c.start(req.Client, deadline); err != nil {
		if reused {
			delivered = idleClosed
		}
		return nil, delivered, t.server.fail(err, Broken)
	}

	responded, err := t.exchange(body, req, resp, deadline)
	switch {
	case reused && errors.Is(err, errStaleConn):
		return nil, uncertain, errStaleConn
	case err != nil:
		if uploadErr := body.upload.sourceError(); uploadErr != nil {
			return nil, uncertain, uploadErr
		}
		err = t.server.broken(err)
		if reused && !responded && reasonOf(err) == Broken {
			delivered = idleClosed
		}
		return nil, delivered, err
	}

	mustClose = false
	if resp.Switched != nil { // the Tunnel has taken the connection
		return nil, uncertain, nil
	}
	return body, uncertain, nil
}

func reasonOf(err error) Reason {
	if failed, ok := err.(*Error); ok {
		return failed.Reason
	}
	return Reasons
}

// exchange writes the request and reads the response head. responded is true if any part of a response arrived.
func (t *http1Transport) exchange(body *http1Body, req *Request, resp *Response, deadline time.Time) (responded bool, err error) {
	var sendErr error
	switch whole := req.inOnePiece(); {
	case whole != nil && body.conn.deferSend(whole): // Peek sends the request
	case body.conn.used && !body.conn.silent():
		return false, errStaleConn
	case req.Coming != nil:
		var end time.Time
		if req.Timeout > 0 {
			end = deadline
		}
		if err := body.conn.SetDeadline(body.conn.wakeTime(time.Now(), end, minPollInterval)); err != nil {
			return false, err
		}
		body.upload = t.server.startUpload(body.conn, req, deadline)
		body.conn.upload = body.upload
	default:
		// The deadline that backendConn.start set only lasts until the first disconnect check.
		if err := body.conn.SetWriteDeadline(body.conn.deadline); err != nil {
			return false, err
		}
		sendErr = req.writeTo(body.conn)
	}

	// A backend may reject a large body partway through and close the connection, so there can be a response
	// even if sending failed.
	if _, err := body.buf.Peek(1); err != nil {
		if body.upload != nil {
			body.upload.stop()
			sendErr = body.upload.sendErr
		}
		if sendErr != nil && err != ErrLeft {
			err = sendErr
		}
		return false, err
	}

	if body.upload != nil {
		if err := body.upload.responseBegun(); err != nil {
			return true, err
		}
	}
	if err := receiveHead(body.buf, req, resp); err != nil {
		return true, err
	}
	h := &resp.head
	body.keep = !h.closes && !h.old && sendErr == nil
	if resp.Status == 101 {
		return true, t.switchOver(body, req, resp)
	}

	version := Version11
	if h.old {
		version = Version10
	}
	resp.adoptHead(req, version)

	length := h.length
	switch {
	case resp.Bodiless:
		// A misbehaving backend may send a body anyway, which the next client would receive as its response.
		// Don't reuse the connection.
		length = 0
		body.keep = false
	case h.chunked:
		length = httpsyntax.Chunked
	case length < 0:
		length = math.MaxInt64
		body.untilClose = true
	}
	body.framing.Start(length, httpsyntax.Limits{Body: math.MaxInt64, Trailers: body.buf.Size(), Keep: true})
	return true, nil
}

// maxInterim limits the number of 1xx responses per request.
const maxInterim = 10

// receiveHead reads the final response head. It skips interim responses, passing any 103 to req.Interim.
func receiveHead(r *bufio.Reader, req *Request, resp *Response) error {
	for range maxInterim + 1 {
		text, err := readHead(r)
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
		if err := resp.parseHead(text); err != nil {
			return err
		}
		_, _ = r.Discard(len(text)) // cannot fail: the bytes are in the buffer

		switch {
		case resp.Status == 101 && len(req.Upgrade) == 0:
			return errors.New("the response has status 101, but no upgrade was requested")
		case resp.Status >= 200 || resp.Status == 101:
			return nil
		case resp.Status == 103 && req.Interim != nil:
			req.Interim.EarlyHints(resp.head.endToEnd(false, len(req.ID) > 0))
		}
	}
	return fmt.Errorf("more than %d interim responses", maxInterim)
}

// start sets the initial deadline on a connection that was just acquired.
func (c *backendConn) start(client Client, deadline time.Time) error {
	c.client = client
	c.deadline = deadline
	c.pollInterval = minPollInterval
	return c.SetDeadline(c.wakeTime(c.lastUse, deadline, minPollInterval))
}

// await sets the deadline for the next reads.
func (c *backendConn) await(now, deadline time.Time) error {
	c.deadline = deadline
	c.pollInterval = minPollInterval
	return c.SetReadDeadline(c.wakeTime(now, deadline, minPollInterval))
}

// wakeTime returns the time at which a blocked Read should wake up. This is the deadline, unless a disconnect check
// is due earlier.
func (c *backendConn) wakeTime(now, deadline time.Time, after time.Duration) time.Time {
	if c.client == nil {
		return deadline
	}
	if poll := now.Add(after); deadline.IsZero() || poll.Before(deadline) {
		return poll
	}
	return deadline
}

// Read implements net.Conn. It returns ErrLeft if the client disconnects.
func (c *backendConn) Read(p []byte) (int, error) {
	for {
		n, err := c.receive(p)
		if err == nil || c.client == nil || !isTimeout(err) {
			return n, err
		}
		if err = c.handleTimeout(err); err != nil {
			return n, err
		}
	}
}

// handleTimeout handles a read timeout. If the real deadline has passed, it returns the timeout error that it was given.
// Otherwise it checks whether the client has disconnected and extends the deadline.
func (c *backendConn) handleTimeout(timeoutErr error) error {
	if c.upload != nil {
		return c.upload.handleTimeout(timeoutErr)
	}
	if !c.deadline.IsZero() && !time.Now().Before(c.deadline) {
		return timeoutErr
	}
	again, err := c.pollClient()
	if err != nil {
		return err
	}
	return c.SetReadDeadline(c.wakeTime(time.Now(), c.deadline, again))
}

// pollClient checks for a client disconnect and returns the interval until the next check.
func (c *backendConn) pollClient() (again time.Duration, err error) {
	left, again := c.client.Look()
	if left {
		return 0, ErrLeft
	}
	if again == 0 {
		c.pollInterval = min(2*c.pollInterval, c.longestPoll)
		again = c.pollInterval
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
func (b *http1Body) left() int64 {
	if b.untilClose || b.framing.Chunked() {
		return -1
	}
	return b.framing.Left()
}

// ended implements bodyReader.
func (b *http1Body) ended() bool { return b.framing.Ended() && b.err == nil }

// buffers implements bodyReader.
func (b *http1Body) buffers() int { return b.buf.Size() + Piece }

// read implements bodyReader.
func (b *http1Body) read(p []byte, limits *readLimits) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}

	for n < len(p) && err == nil && (n == 0 || b.ready()) {
		var m int
		m, err = b.step(p[n:], limits)
		n += m
	}

	if err != nil && err != io.EOF && !isTimeout(err) {
		if uploadErr := b.upload.sourceError(); uploadErr != nil {
			err = uploadErr
		}
		err = b.session.explain(err)
		b.err = err
	}
	if n > 0 && err != io.EOF {
		return n, nil // the next call returns the error
	}
	return n, err
}

// ready reports whether the next step can run without blocking.
func (b *http1Body) ready() bool {
	// For an unchunked body, one step drains the buffer.
	return b.framing.Chunked() && b.buf.Buffered() > 0
}

// step reads some body data or chunk framing, and may be called again after a timeout. It returns io.EOF only
// at the real end of the body, not if the connection closes prematurely.
func (b *http1Body) step(p []byte, limits *readLimits) (n int, err error) {
	if b.framing.Ended() {
		return 0, io.EOF
	}
	if b.buf.Buffered() == 0 {
		now := time.Now()
		if err := b.conn.await(now, limits.until(now)); err != nil {
			return 0, err
		}
	}
	if !b.framing.Data() {
		return 0, b.readFraming()
	}

	n, err = b.buf.Read(p[:min(int64(len(p)), b.framing.Left())])
	b.framing.Take(n)
	if err == io.EOF && !b.untilClose {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// readFraming reads the framing between chunks or after the last one.
func (b *http1Body) readFraming() error {
	if _, err := b.buf.Peek(1); err == io.EOF {
		return io.ErrUnexpectedEOF
	} else if err != nil {
		return err
	}

	have, _ := b.buf.Peek(b.buf.Buffered())
	n, err := b.framing.Parse(have)
	_, _ = b.buf.Discard(n) // cannot fail: the bytes are in the buffer
	if err != nil {
		return malformed(err)
	}
	if b.framing.Ended() {
		return io.EOF
	}
	return nil
}

// trailers implements bodyReader.
func (b *http1Body) trailers(to header.List) header.List {
	for lines := b.framing.Trailers(); len(lines) > 0; {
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
func (b *http1Body) Abort() {
	b.aborted = true
	b.conn.cut()
}

// close implements bodyReader. The connection is only reused if the body was fully read and nothing follows it.
func (b *http1Body) close() {
	transport := b.transport
	c := b.conn
	session := b.session
	keep := b.keep && !b.aborted && b.ended() && b.buf.Buffered() == 0
	if b.upload != nil && !b.upload.finish() {
		keep = false
	}

	// If the request holds a concurrency slot, that slot is about to be released, so the backend must not keep
	// receiving the request. Without a slot, a complete request is still delivered even if its client has
	// disconnected.
	if session != nil && b.hasBody && !b.ended() {
		c.cut()
	}

	transport.readers.put(b.buf)
	*b = http1Body{}
	http1Bodies.Put(b)

	c.client = nil
	c.upload = nil
	if session.detach() {
		keep = false
	}
	defer session.leave()
	switch {
	case c.dedicated:
		transport.closeDedicated(c)
	case keep:
		transport.pool.release(c)
	default:
		transport.pool.discard(c)
	}
}
