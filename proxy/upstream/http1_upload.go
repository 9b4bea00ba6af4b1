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

// Source is a request body that is still arriving. One goroutine calls Next and Close. Stop may be
// called at the same time.
type Source interface {
	// Next waits for more bytes of the body. The bytes are valid until the next call. io.EOF comes
	// with the last bytes, or alone after them.
	Next() ([]byte, error)
	// Trailers returns the trailers as HTTP/1.1 lines. Trailers may be called after io.EOF.
	Trailers() []byte
	// Stop makes the running Next and all later calls of Next fail at once.
	Stop()
	// Close is called once, after the last call of Next.
	Close()
}

// SourceError is the error of a call whose request could not be sent because its Source failed. The
// backend has received an incomplete request.
type SourceError struct{ Err error }

func (e *SourceError) Error() string { return "reading the request's body: " + e.Err.Error() }
func (e *SourceError) Unwrap() error { return e.Err }

// upload sends a request whose body is still arriving. upload has its own goroutine, because the
// backend may respond before the whole body has arrived.
type upload struct {
	server  *Server
	conn    *backendConn
	src     Source
	head    []byte // nil after the head was sent
	chunked bool
	// announced are the trailers that may follow the last chunk.
	announced header.List
	pieces    net.Buffers
	pause     time.Duration // how long the backend may accept no bytes

	// last is true when src has returned the whole body. The bytes that are not sent yet are then
	// in memory.
	last atomic.Bool
	done chan struct{}

	mu sync.Mutex
	// responded is true after the first byte of the response has arrived. stopped is true when the
	// rest of the body is no longer needed.
	responded, stopped bool
	srcErr, sendErr    error
	// by is the end of the wait for the response. The zero Time: the wait has no end before the
	// request is sent. end is the deadline of the whole call. The zero Time: there is no deadline.
	by, end time.Time
}

// lastWait bounds the time for sending the last bytes of a body after the response has already
// ended. After lastWait, the connection is closed.
const lastWait = time.Second

// begin takes over the request body and starts to send the request.
func (s *Server) begin(c *backendConn, req *Request, deadline time.Time) *upload {
	u := &upload{
		server: s, conn: c, src: req.Coming, head: append([]byte(nil), req.head...),
		chunked: req.chunked(), announced: req.announced(), pause: req.timeout(&s.cfg), done: make(chan struct{}),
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
		if err := u.conn.SetWriteDeadline(time.Now().Add(u.pause)); err != nil {
			return err
		}
		n, err := p.WriteTo(u.conn.Conn)
		// After a deadline has interrupted a TLS write, the connection cannot be used for more
		// writes.
		if err != nil && !(isTimeout(err) && n > 0 && u.server.tls == nil) {
			return err
		}
	}
	return nil
}

var crlf = []byte("\r\n")

// broken resets the connection of a request whose body failed. Otherwise the backend could take the
// incomplete body for the whole body.
func (u *upload) broken(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.stopped {
		u.srcErr = err
	}
	u.conn.cut()
}

// sent sets the limit for the wait for the response. From now on, the gateway waits only for the
// work of the backend.
func (u *upload) sent(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.sendErr = err
	if u.responded {
		return
	}
	now := time.Now()
	u.by = now
	if !isTimeout(err) { // after a timeout, this wait is already over
		u.by = now.Add(u.pause)
	}
	// On a closed connection, Read fails anyway.
	_ = u.conn.SetReadDeadline(u.conn.wake(now, u.until(), firstLook))
}

// goOn is conn.goOn for a Read that waits for the response while an upload is running.
func (u *upload) goOn(late error) error {
	again, err := u.conn.look()
	if err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	now := time.Now()
	by := u.until()
	if !by.IsZero() && !now.Before(by) {
		return late
	}
	return u.conn.SetReadDeadline(u.conn.wake(now, by, again))
}

// until returns the present end of the wait for the response. The zero Time: the end is still
// unknown.
func (u *upload) until() time.Time {
	if u.by.IsZero() || !u.end.IsZero() && u.end.Before(u.by) {
		return u.end
	}
	return u.by
}

// responseBegun sets the limit for the rest of the response head.
func (u *upload) responseBegun() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.responded = true
	u.conn.upload = nil
	now := time.Now()
	return u.conn.await(now, now.Add(u.pause))
}

// finish waits for the end of the upload. If the source has not returned the whole body yet, finish
// stops the upload. The result is true if the whole request was sent.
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

// cut returns a *SourceError if the Source has failed, else nil. u may be nil.
func (u *upload) cut() error {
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

// semaphore is a semaphore, for example for the uploads to a backend.
type semaphore chan struct{}

// enter waits for a free place. by is the deadline.
func (p semaphore) enter(by time.Time) error {
	select {
	case p <- struct{}{}:
		return nil
	default:
	}
	timer := time.NewTimer(time.Until(by))
	defer timer.Stop()
	select {
	case p <- struct{}{}:
		return nil
	case <-timer.C:
		return errManyUploads
	}
}

func (p semaphore) leave() { <-p }
