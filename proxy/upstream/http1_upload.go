package upstream

import (
	"io"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
)

// Source is a streaming request body. A single goroutine calls Next and Close, but Stop may be called
// concurrently.
type Source interface {
	// Next waits for more of the body. The bytes are valid until the next call. io.EOF may accompany or follow
	// the last bytes.
	Next() ([]byte, error)
	// Trailers returns the trailers as HTTP/1.1 lines. It is valid after io.EOF.
	Trailers() []byte
	// Stop makes the current and all future calls to Next fail immediately.
	Stop()
	// Close is called once, after the last call of Next.
	Close()
}

// SourceError reports that a request's Source failed, so the backend received an incomplete request.
type SourceError struct{ Err error }

func (e *SourceError) Error() string { return "reading the request body: " + e.Err.Error() }
func (e *SourceError) Unwrap() error { return e.Err }

// upload sends a request with a streaming body. It runs in a separate goroutine, because the backend may
// respond before the body is complete.
type upload struct {
	server  *Server
	conn    *backendConn
	src     Source
	head    []byte // nil after the head was sent
	chunked bool
	// announced lists the trailers that may follow the last chunk.
	announced    header.List
	pieces       net.Buffers
	stallTimeout time.Duration // how long the backend may stall

	// last is true once src has returned the whole body, so that any unsent bytes are in memory.
	last atomic.Bool
	done chan struct{}

	mu sync.Mutex
	// responded is true once the response has started. stopped is true once the rest of the request body is no
	// longer needed.
	responded, stopped bool
	srcErr, sendErr    error
	// deadline is the deadline for the response, and is zero until the request has been sent. The end field is the
	// overall deadline, or zero if there is none.
	deadline, end time.Time
}

// lastWait limits how long to keep sending the rest of a request body after the response has finished. After
// that, the connection is closed.
const lastWait = time.Second

// startUpload takes ownership of the request body and starts sending the request.
func (s *Server) startUpload(c *backendConn, req *Request, deadline time.Time) *upload {
	u := &upload{
		server:       s,
		conn:         c,
		src:          req.Coming,
		head:         append([]byte(nil), req.head...),
		chunked:      req.chunked(),
		announced:    req.announced(),
		stallTimeout: req.timeout(&s.cfg),
		done:         make(chan struct{}),
	}
	if req.Timeout > 0 {
		u.end = deadline
	}

	req.Coming = nil
	go u.run()
	return u
}

func (u *upload) run() {
	defer close(u.done)
	defer u.server.uploads.leave()
	defer u.src.Close()

	var sendErr error
	for sendErr == nil && !u.last.Load() {
		data, err := u.src.Next()
		if err != nil && err != io.EOF {
			u.broken(err)
			return
		}
		u.last.Store(err == io.EOF)
		sendErr = u.send(data, err == io.EOF)
	}
	u.sent(sendErr)
}

// send writes a part of the body. The first call also writes the head.
func (u *upload) send(data []byte, last bool) error {
	p := u.pieces[:0]
	if u.head != nil {
		p = append(p, u.head)
		u.head = nil
	}
	var line [18]byte
	switch {
	case len(data) > 0 && u.chunked:
		size := append(strconv.AppendInt(line[:0], int64(len(data)), 16), "\r\n"...)
		p = append(p, size, data, crlf)
	case len(data) > 0:
		p = append(p, data)
	}
	if last && u.chunked {
		p = append(p, appendLastChunk(nil, u.announced, u.src.Trailers()))
	}
	u.pieces = p // the array is reused

	for len(p) > 0 {
		if err := u.conn.SetWriteDeadline(time.Now().Add(u.stallTimeout)); err != nil {
			return err
		}
		n, err := p.WriteTo(u.conn.Conn)
		// A TLS connection is unusable after a write times out.
		canContinue := isTimeout(err) && n > 0 && u.server.tls == nil
		if err != nil && !canContinue {
			return err
		}
	}
	return nil
}

var crlf = []byte("\r\n")

// broken resets the connection when reading the request body fails, so that the backend cannot mistake the
// partial body for a complete one.
func (u *upload) broken(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.stopped {
		u.srcErr = err
	}
	u.conn.cut()
}

// sent records that sending has ended and starts the response timeout, because from now on the gateway is only
// waiting for the backend.
func (u *upload) sent(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.sendErr = err
	if u.responded {
		return
	}

	now := time.Now()
	u.deadline = now
	if !isTimeout(err) { // after a write timeout, the backend has used up its time
		u.deadline = now.Add(u.stallTimeout)
	}
	// On a closed connection, Read fails anyway.
	_ = u.conn.SetReadDeadline(u.conn.wakeTime(now, u.until(), minPollInterval))
}

// handleTimeout replaces backendConn.handleTimeout while an upload is running.
func (u *upload) handleTimeout(timeoutErr error) error {
	again, err := u.conn.pollClient()
	if err != nil {
		return err
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	now := time.Now()
	deadline := u.until()
	if !deadline.IsZero() && !now.Before(deadline) {
		return timeoutErr
	}
	return u.conn.SetReadDeadline(u.conn.wakeTime(now, deadline, again))
}

// until returns the current deadline for the response, or zero if there is none yet.
func (u *upload) until() time.Time {
	endsEarlier := !u.end.IsZero() && u.end.Before(u.deadline)
	if u.deadline.IsZero() || endsEarlier {
		return u.end
	}
	return u.deadline
}

// responseBegun sets the deadline for the rest of the response head.
func (u *upload) responseBegun() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.responded = true
	u.conn.upload = nil
	now := time.Now()
	return u.conn.await(now, now.Add(u.stallTimeout))
}

// finish waits for the upload, or aborts it if the source hasn't returned the whole body. It reports whether
// the whole request was sent.
func (u *upload) finish() bool {
	select {
	case <-u.done:
	default:
		if u.last.Load() {
			timer := time.NewTimer(lastWait)
			defer timer.Stop()
			select {
			case <-u.done:
			case <-timer.C:
			}
		}
		u.stop()
	}
	return u.srcErr == nil && u.sendErr == nil && u.last.Load()
}

// stop aborts the upload, resets the connection and waits for the goroutine.
func (u *upload) stop() {
	select {
	case <-u.done:
		return
	default:
	}

	u.mu.Lock()
	u.stopped = u.srcErr == nil
	u.mu.Unlock()
	u.src.Stop()
	u.conn.cut()
	<-u.done
}

// sourceError returns a *SourceError if the Source failed. u may be nil.
func (u *upload) sourceError() error {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.srcErr == nil {
		return nil
	}
	return &SourceError{u.srcErr}
}

// semaphore limits concurrency to the channel's capacity.
type semaphore chan struct{}

// enter acquires a slot, waiting until the deadline if necessary.
func (s semaphore) enter(deadline time.Time) error {
	select {
	case s <- struct{}{}:
		return nil
	default:
	}

	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case s <- struct{}{}:
		return nil
	case <-timer.C:
		return errManyUploads
	}
}

func (s semaphore) leave() { <-s }
