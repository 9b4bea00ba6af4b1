package upstream

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// wire is the transport for HTTP/1.1. Each request has a connection for itself. The connection is
// kept for the next request.
type wire struct {
	server   *Server
	pool     pool
	readers  readers
	switched semaphore
}

func newWire(s *Server) *wire {
	return &wire{
		server: s, readers: readers{size: s.cfg.MaxHeader}, switched: make(semaphore, s.cfg.MaxConns),
		pool: pool{
			dial: s.dial, fits: func(c *backendConn) bool { return s.names.has(c.addr) },
			max: s.cfg.MaxConns, wait: s.cfg.ConnWait, idleTime: s.cfg.IdleTimeout, maxTime: s.cfg.MaxConnAge,
		},
	}
}

func (w *wire) closeIdle() { w.pool.closeIdle() }
func (w *wire) conns() int { return w.pool.conns() }

// do implements transport.
func (w *wire) do(req *Request, a *Response, by time.Time) (rest, fate, error) {
	req.head = req.appendHead(req.head[:0], w.server.host, w.server.base)
	for {
		c, err := w.acquire(req, by)
		if err != nil {
			return nil, uncertain, w.server.unsent(err, Connect)
		}
		r, what, err := w.ask(c, req, a, by)
		switch {
		case err == errSpoiled: // try another connection
			continue
		case what == idleClosed: // the other connections were idle for at least as long
			w.pool.closeIdle()
		}
		if r == nil { // a nil *wireRest in an interface is not nil
			return nil, what, err
		}
		return r, what, err
	}
}

// acquire returns a connection for a request.
func (w *wire) acquire(req *Request, deadline time.Time) (*backendConn, error) {
	if len(req.Upgrade) > 0 {
		return w.ownConn(deadline)
	}
	return w.pool.acquire(deadline)
}

// ask sends a request on a connection and reads the response head.
func (w *wire) ask(c *backendConn, req *Request, a *Response, deadline time.Time) (_ *wireRest, what fate, err error) {
	kept := c.used
	r := wireRests.Get().(*wireRest)
	r.wire, r.conn, r.buf = w, c, w.readers.get(c)
	open := true
	defer func() { // also after a panic
		if open {
			r.close()
		}
	}()
	if !req.BackendSession.enter(c) {
		return nil, uncertain, ErrCut
	}
	r.session, r.hasBody = req.BackendSession, req.Coming != nil || len(req.Body) > 0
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
	if open = a.Switched == nil; !open {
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

// exchange writes the request and reads the response head. answered is true if the first byte of
// the response has arrived.
func (w *wire) exchange(r *wireRest, req *Request, a *Response, deadline time.Time) (responded bool, err error) {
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
		if err := r.conn.SetDeadline(r.conn.wake(time.Now(), end, firstLook)); err != nil {
			return false, err
		}
		r.upload = w.server.begin(r.conn, req, deadline)
		r.conn.upload = r.upload
	default:
		// start has set only the time of the first call of Client.Look.
		if err := r.conn.SetWriteDeadline(r.conn.by); err != nil {
			return false, err
		}
		sendErr = req.writeTo(r.conn)
	}
	// A backend may reject a large body in the middle and close the connection. The response can
	// then be available although the request was not sent completely.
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
		// The backend may still send a body, against the rules. This body would become the response
		// for the next client, so the connection is not reused.
		length, r.keep = 0, false
	case h.chunked:
		length = httpsyntax.Chunked
	case length < 0:
		length, r.untilClose = math.MaxInt64, true
	}
	r.framing.Start(length, httpsyntax.Limits{Body: math.MaxInt64, Trailers: r.buf.Size(), Keep: true})
	return true, nil
}

// maxInterim bounds the number of 1xx responses before the final response.
const maxInterim = 10

// receiveHead reads the head of the final response, and skips the interim responses. If req.Interim
// is set, it receives each 103.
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
			return errors.New("the answer's status is 101, which nobody asked for")
		case a.Status >= 200 || a.Status == 101:
			return nil
		case a.Status == 103 && req.Interim != nil:
			req.Interim.EarlyHints(a.head.endToEnd(false, len(req.ID) > 0))
		}
	}
	return fmt.Errorf("more than %d interim answers", maxInterim)
}
