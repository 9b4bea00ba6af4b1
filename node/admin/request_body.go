package admin

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/tollgate/tollgate/node/admin/memory"
	"github.com/tollgate/tollgate/store/catalog"
)

const (
	// Other requests may be waiting for a request's memory, so its client has stallTimeout to send each stallBytes.
	stallTimeout = 10 * time.Second
	stallBytes   = 64 << 10
	// While others are in fact waiting, a transfer may fall at most maxLag behind contendedBytesPerSecond. Otherwise a
	// trickle from any token could block large deploys for hours.
	contendedBytesPerSecond = 1 << 20
	maxLag                  = 5 * time.Second
	// discardTimeout limits the time spent on the rest of a rejected body.
	discardTimeout = 10 * time.Second
	// memoryPerBodyByte allows for a body and for one copy of it.
	memoryPerBodyByte = 2
)

// reserve reserves memory until the request ends. It waits while other large requests are running.
func (r *request) reserve(bytes int64) error { return r.memory.Grow(r.Context(), bytes) }

// queueToReread waits until the request may work on stored revisions.
func (r *request) queueToReread(revisions ...catalog.Revision) error {
	return r.memory.Queue(r.Context(), memory.ToReread(revisions...))
}

// read returns the request body, which may be at most limit bytes.
func (r *request) read(limit int64) ([]byte, error) {
	body, err := r.openBody(limit)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(body)
}

// bodyReader reads a request body, and reserves memory for it as it arrives.
type bodyReader struct {
	r               *request
	received, limit int64
	// err is either io.EOF or an error for the client.
	err error
	// timeLeft is the time that the client has left for the current stallBytes.
	timeLeft time.Duration
	// lag is how far the client has fallen behind contendedBytesPerSecond.
	lag time.Duration
}

// openBody returns a reader for a body of at most limit bytes.
func (r *request) openBody(limit int64) (*bodyReader, error) {
	if err := checkContentType(r.Header); err != nil {
		return nil, err
	}

	r.unread = true
	if r.ContentLength > limit {
		return nil, rejection(http.StatusRequestEntityTooLarge, "the body has %d bytes, but this route accepts at most %d",
			r.ContentLength, limit)
	}
	return &bodyReader{r: r, limit: limit, timeLeft: stallTimeout}, nil
}

// Read implements io.Reader.
func (b *bodyReader) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}

	n, err := b.receive(p)
	b.r.unread = err == nil
	switch {
	case b.received > b.limit:
		b.err = rejection(http.StatusRequestEntityTooLarge, "the body exceeds this route's limit of %d bytes", b.limit)
	case err != nil && !errors.Is(err, io.EOF):
		b.err = rejection(http.StatusBadRequest, "the request body is incomplete: %v", err)
	case err == nil && b.lag > maxLag:
		b.err = fmt.Errorf("the upload is too slow while %w", memory.ErrBusy)
	default:
		b.err = b.r.reserve(memoryPerBodyByte * int64(n))
	}
	if b.err != nil {
		return 0, b.err
	}

	b.err = err
	return n, err
}

// receive reads from the client with a deadline. If the ResponseWriter doesn't support one, the server's timeouts apply.
func (b *bodyReader) receive(p []byte) (int, error) {
	began := time.Now()
	control := http.NewResponseController(b.r.w)
	_ = control.SetReadDeadline(began.Add(min(b.timeLeft, b.r.deadline.Sub(began))))
	n, err := b.r.Body.Read(p)
	if err == nil || errors.Is(err, io.EOF) {
		// If the deadline expired while the handler was still running, the server would treat that as a disconnect.
		_ = control.SetReadDeadline(time.Time{})
	}

	waited := time.Since(began)
	if b.r.memory.DelaysOthers() {
		b.lag = max(b.lag+waited-time.Duration(n)*time.Second/contendedBytesPerSecond, 0)
	}

	b.timeLeft -= waited
	if b.received%stallBytes+int64(n) >= stallBytes {
		b.timeLeft = stallTimeout
	}
	b.received += int64(n)
	return n, err
}

// rejectUnread rejects a request whose body is still arriving. It then discards the rest, because many HTTP/1.1 clients
// read the response only after they have sent the whole body.
func (s *server) rejectUnread(w http.ResponseWriter, r *http.Request, err error) {
	control := http.NewResponseController(w)
	_ = control.EnableFullDuplex()
	w.Header().Set("Connection", "close")
	s.reject(w, r, err)

	if control.Flush() == nil && control.SetReadDeadline(time.Now().Add(discardTimeout)) == nil {
		_, _ = io.Copy(io.Discard, r.Body)
	}
}
