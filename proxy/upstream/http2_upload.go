package upstream

import (
	"errors"
	"io"
	"net/http"
	"sync"
)

// http2Upload is a streaming request body for an HTTP/2 backend. It keeps the start of the body, so that the
// request can be retried if the backend refuses the stream.
type http2Upload struct {
	source Source
	server *Server

	mu       sync.Mutex
	changed  sync.Cond
	fetching bool   // source.Next is running
	next     []byte // bytes from the source that have not yet been sent or copied to kept
	end      bool   // next holds the last bytes of the body
	err      error
	// kept holds the start of the body for retries. lost is set once later bytes have been sent, which makes a
	// retry impossible.
	kept   []byte
	lost   bool
	closed bool
}

// maxKept is the maximum length of kept, in bytes. body.Overhead includes these bytes.
const maxKept = 8 << 10

func newHTTP2Upload(from Source) *http2Upload {
	u := &http2Upload{source: from}
	u.changed.L = &u.mu
	return u
}

// fetch gets the next bytes from the source.
func (u *http2Upload) fetch() {
	next, err := u.source.Next()

	u.mu.Lock()
	defer u.mu.Unlock()
	u.fetching = false
	u.changed.Broadcast()

	u.next = next
	if !u.lost && len(u.kept)+len(next) <= maxKept {
		u.kept = append(u.kept, next...)
		u.next = nil
	}
	u.end = err == io.EOF
	if err != nil && !u.end {
		u.err = &SourceError{err}
	}
}

// repeatable reports whether the body can be replayed.
func (u *http2Upload) repeatable() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return !u.lost && u.err == nil
}

// sourceError returns the source's error, if any. u may be nil.
func (u *http2Upload) sourceError() error {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.err
}

// finish closes the body and releases its upload slot. u may be nil.
func (u *http2Upload) finish() {
	if u != nil {
		u.Close()
		u.server.uploads.leave()
	}
}

// Close implements Source.
func (u *http2Upload) Close() {
	u.mu.Lock()
	defer u.mu.Unlock()

	u.closed = true
	u.changed.Broadcast()
	if u.fetching {
		u.source.Stop()
	}
	for u.fetching {
		u.changed.Wait()
	}
	u.source.Close()
}

// Next always fails. http2Upload implements Source only so that Request.Coming can carry it to the next
// attempt, which reads it through an uploadReader.
func (*http2Upload) Next() ([]byte, error) { return nil, errClosedBody }

// Trailers implements Source.
func (u *http2Upload) Trailers() []byte { return u.source.Trailers() }

// Stop implements Source.
func (u *http2Upload) Stop() { u.source.Stop() }

// uploadReader presents an http2Upload to net/http. Each attempt gets a new one.
type uploadReader struct {
	upload   *http2Upload
	watch    *watchdog
	trailers http.Header
	at       int // position in upload.kept
	closed   bool
}

var errClosedBody = errors.New("the request body is no longer being sent")

// Read implements io.Reader.
func (r *uploadReader) Read(p []byte) (n int, err error) {
	u := r.upload
	u.mu.Lock()
	defer u.mu.Unlock()

	if r.isEmpty() && !r.closed && !u.closed {
		r.watch.sending(false)
		if !u.fetching {
			u.fetching = true
			go u.fetch()
		}
		for u.fetching && !r.closed && !u.closed {
			u.changed.Wait()
		}
		r.watch.sending(true)
	}

	switch {
	case r.closed || u.closed:
		return 0, errClosedBody
	case r.at < len(u.kept):
		n = copy(p, u.kept[r.at:])
		r.at += n
	case len(u.next) > 0:
		n = copy(p, u.next)
		u.next = u.next[n:]
		u.lost = true
	}

	switch {
	case r.at < len(u.kept) || len(u.next) > 0:
		return n, nil
	case u.end:
		setTrailers(r.trailers, u.source.Trailers())
		return n, io.EOF
	}
	return n, u.err
}

// isEmpty reports whether Read needs more bytes from the source.
func (r *uploadReader) isEmpty() bool {
	u := r.upload
	return r.at == len(u.kept) && len(u.next) == 0 && !u.end && u.err == nil
}

// Close implements io.Closer. It also interrupts a blocked Read.
func (r *uploadReader) Close() error {
	r.upload.mu.Lock()
	defer r.upload.mu.Unlock()
	r.closed = true
	r.upload.changed.Broadcast()
	return nil
}

// heldBody presents a buffered request body to net/http, which may keep reading after the response has arrived.
// By then, the body's memory may belong to another request.
type heldBody struct {
	mu     sync.Mutex
	pieces [][]byte
	closed bool
}

// Read implements io.Reader.
func (h *heldBody) Read(p []byte) (n int, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return 0, errClosedBody
	}

	for n < len(p) && len(h.pieces) > 0 {
		m := copy(p[n:], h.pieces[0])
		n += m
		h.pieces[0] = h.pieces[0][m:]
		if len(h.pieces[0]) == 0 {
			h.pieces = h.pieces[1:]
		}
	}
	if len(h.pieces) == 0 {
		return n, io.EOF
	}
	return n, nil
}

// Close implements io.Closer.
func (h *heldBody) Close() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	h.pieces = nil
	return nil
}

// keep copies the unsent bytes so that their buffers can be reused. h may be nil.
func (h *heldBody) keep() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range h.pieces {
		h.pieces[i] = append([]byte(nil), h.pieces[i]...)
	}
}
