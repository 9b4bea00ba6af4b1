package upstream

import (
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
)

// sharedRest is the part of an HTTP/2 response after the head.
type sharedRest struct {
	of       *shared
	watch    watch
	session  *sharedSession // nil if the call has no Stay
	response *http.Response
	// upload is the request body if that body is still arriving. held is the request body if that
	// body is complete. Either may be nil.
	upload *sharedUpload
	held   *heldBody
	// length is the number of body bytes that are still to be read, or negative if the length is
	// unknown.
	length int64
	done   bool
	err    error

	// ahead delivers the result of a read that took longer than its caller could wait. got is the
	// result that has arrived.
	ahead chan got
	got   got
}

// got is the result of a read, with its buffer.
type got struct {
	buf  *[Piece]byte
	left []byte
	err  error
}

// left implements rest.
func (r *sharedRest) left() int64 { return r.length }

// ended implements rest.
func (r *sharedRest) ended() bool { return r.done }

// buffers implements rest.
func (r *sharedRest) buffers() int { return 2 * Piece }

// read implements rest.
func (r *sharedRest) read(p []byte, t *times) (n int, err error) {
	if r.done || r.err != nil {
		return 0, r.status()
	}
	now := time.Now()
	if !t.hold.IsZero() || r.ahead != nil || r.got.buf != nil {
		n, err = r.readAhead(p, t, now)
	} else {
		r.watch.begin(now, t.until(now))
		n, err = r.response.Body.Read(p)
		if ended := r.watch.pause(); err != nil && err != io.EOF && ended != nil {
			err = ended
		}
	}
	if r.length > 0 {
		if r.length -= int64(n); r.length == 0 && err == nil { // the trailers follow the last byte
			var none [1]byte
			_, err = r.read(none[:], t)
		}
	}
	switch {
	case err == io.EOF:
		r.done = true
	case err != nil && !(isTimeout(err) && r.ahead != nil):
		if cut := r.upload.failed(); cut != nil {
			err = cut
		}
		if r.session != nil {
			err = r.session.of.explain(err)
		}
		r.err = err
	}
	return n, err
}

func (r *sharedRest) status() error {
	if r.done {
		return io.EOF
	}
	return r.err
}

var aheads = sync.Pool{New: func() any { return new([Piece]byte) }}

// readAhead is read in a separate goroutine, which may run longer than the call of readAhead. An
// interrupted read of net/http would end the whole request.
func (r *sharedRest) readAhead(p []byte, t *times, now time.Time) (n int, err error) {
	if r.got.buf == nil {
		if r.ahead == nil {
			r.ahead = make(chan got, 1)
			go func(from io.Reader, to chan<- got) {
				buf := aheads.Get().(*[Piece]byte)
				n, err := from.Read(buf[:])
				to <- got{buf, buf[:n], err}
			}(r.response.Body, r.ahead)
		}
		if err := r.awaitAhead(t, now); err != nil {
			return 0, err
		}
	}
	n = copy(p, r.got.left)
	if r.got.left = r.got.left[n:]; len(r.got.left) > 0 {
		return n, nil
	}
	err = r.got.err
	aheads.Put(r.got.buf)
	r.got = got{}
	return n, err
}

// awaitAhead waits for the running read.
func (r *sharedRest) awaitAhead(t *times, now time.Time) error {
	if t.hold.IsZero() {
		r.watch.begin(now, t.until(now))
		r.got = <-r.ahead
		if ended := r.watch.pause(); ended != nil && r.got.err != nil && r.got.err != io.EOF {
			r.got.err = ended
		}
		r.ahead = nil
		return nil
	}
	timer := time.NewTimer(t.until(now).Sub(now))
	defer timer.Stop()
	select {
	case r.got = <-r.ahead:
		r.ahead = nil
		return nil
	case <-timer.C:
		return errTimeout
	}
}

// trailers implements rest.
func (r *sharedRest) trailers(to header.List) header.List {
	for name, values := range r.response.Trailer {
		if rules := header.Lookup([]byte(name)); rules&notTrailers == 0 {
			for _, value := range values {
				to = append(to, header.Field{Name: []byte(name), Value: []byte(value), Traits: rules})
			}
		}
	}
	return to
}

// close implements rest.
func (r *sharedRest) close() {
	if !r.done && r.watch.cancel != nil {
		r.watch.cancel() // otherwise Close waits for the backend
	}
	r.upload.finish()
	if r.response != nil {
		_ = r.response.Body.Close()
	}
	r.watch.stop()
	r.of.requests.leave()
	r.session.close()
}
