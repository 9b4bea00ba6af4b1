// Package body reads the bodies of requests off a connection, strictly, and
// holds them in memory that is bounded for all clients together and for each.
package body

import (
	"errors"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// maxWaste bounds what a client may send around its data.
const maxWaste = 16 << 10

// The lengths of bodies whose end is not known at their beginning: chunks say it, or io.EOF.
const (
	Chunked = httpsyntax.Chunked
	Open    = httpsyntax.Open
)

// Limits are those of one body. Start sets Waste.
type Limits = httpsyntax.Limits

// ErrPause: nothing has come for a moment. Reading may go on.
var ErrPause = errors.New("a pause in the body")

// Source is the connection that a body comes from, behind its head.
type Source interface {
	// Buffered returns bytes that are already here, without taking them. It
	// waits for nothing; what it returns is good until the next call.
	Buffered() []byte
	// Discard takes the first n of them.
	Discard(n int)
	// Fill waits for bytes and adds them to those that are buffered, for which
	// there must be room. io.EOF means that the client sends no more; after
	// ErrPause it can be called again.
	Fill() error
	// Read takes bytes, buffered ones first, and else waits for some.
	Read(p []byte) (int, error)
}

// Reader reads one body. What it returns is data only: chunk lines are checked
// and dropped, and so are trailers unless Limits.Keep is true.
type Reader struct {
	src     Source
	framing httpsyntax.Framing
	err     error
}

// Start begins the body of a given length, Chunked or Open.
func (r *Reader) Start(src Source, length int64, limits Limits) {
	r.src, r.err = src, nil
	limits.Waste = maxWaste
	r.framing.Start(length, limits)
}

// Done reports whether the body was read to its end.
func (r *Reader) Done() bool { return r.framing.Ended() }

// Limit lowers how long the body may become. It is to be called before the
// first Read.
func (r *Reader) Limit(bytes int64) {
	r.framing.Limit(bytes)
}

// Err is why the body cannot be read on, nil as long as it can.
func (r *Reader) Err() error { return r.err }

// Received is how many bytes of the body have been taken.
func (r *Reader) Received() int64 {
	return r.framing.Taken()
}

// Trailers are the lines behind the last chunk, if Limits.Keep is true.
func (r *Reader) Trailers() []byte { return r.framing.Trailers() }

// Rest is what is left of a body whose length is known, else Chunked.
func (r *Reader) Rest() int64 {
	if !r.framing.Sized() && !r.Done() {
		return Chunked
	}
	return r.framing.Left()
}

// Read reads some of the body. io.EOF means that this was the whole of it;
// where the connection ended before, the error is io.ErrUnexpectedEOF, never
// io.EOF. After ErrPause it can be called again.
func (r *Reader) Read(p []byte) (n int, err error) {
	for err == nil && r.err == nil {
		switch {
		case r.Done():
			return 0, io.EOF
		case len(p) == 0:
			return 0, nil
		case r.framing.Data():
			n, err = r.src.Read(p[:min(int64(len(p)), r.framing.Left())])
			r.framing.Take(n)
			if r.framing.TooLarge() {
				return 0, r.fail(httpsyntax.ErrTooLarge)
			}
			if n > 0 {
				return n, nil
			}
			err = r.fail(err)
		default:
			err = r.between()
		}
	}
	return 0, r.status(err)
}

// status is why reading has stopped: for good, or by err for now.
func (r *Reader) status(err error) error {
	if r.err != nil {
		return r.err
	}
	return err
}

// Ended reports whether the whole body has been read, as far as what is
// buffered shows. It waits for nothing.
func (r *Reader) Ended() bool {
	for r.err == nil && !r.Done() && !r.framing.Data() && len(r.src.Buffered()) > 0 {
		_ = r.between() // it is in r.err
	}
	return r.Done()
}

// await waits for data without taking any. io.EOF means that none is to come.
func (r *Reader) await() (err error) {
	for err == nil && r.err == nil {
		switch {
		case r.Done():
			return io.EOF
		case !r.framing.Data():
			err = r.between()
		case len(r.src.Buffered()) > 0:
			return nil
		default:
			err = r.fail(r.src.Fill())
		}
	}
	return r.status(err)
}

// between reads what stands between data.
func (r *Reader) between() error {
	b := r.src.Buffered()
	if len(b) == 0 {
		return r.fail(r.src.Fill())
	}
	n, err := r.framing.Parse(b)
	r.src.Discard(n)
	if err != nil {
		r.err = err
	}
	return err
}

// fail remembers why the body cannot be read on, unless it can.
func (r *Reader) fail(err error) error {
	if err == io.EOF {
		if r.framing.End() {
			return err
		}
		err = io.ErrUnexpectedEOF
	}
	if err != ErrPause {
		r.err = err
	}
	return err
}

// Skip drops what is buffered of the body and reports whether that was the
// rest of it. It waits for nothing.
func (r *Reader) Skip() bool {
	for r.err == nil && !r.Done() {
		b := r.src.Buffered()
		if len(b) == 0 {
			return false
		}
		if r.framing.Data() {
			n := int(min(int64(len(b)), r.framing.Left()))
			r.src.Discard(n)
			r.framing.Take(n)
			continue
		}
		_ = r.between() // it is in r.err
	}
	return r.Done()
}

// Window returns the whole body where it stands in the source's buffer, and
// takes it, when its length is known and all of it is there.
func (r *Reader) Window() (body []byte, ok bool) {
	b := r.src.Buffered()
	if r.err != nil || !r.framing.Sized() || int64(len(b)) < r.framing.Left() {
		return nil, false
	}
	b = b[:r.framing.Left()]
	if len(b) > 0 {
		r.src.Discard(len(b))
		r.framing.Take(len(b))
	}
	return b, true
}

// A client that sends or reads slowly is waited for as long as it gets on: a
// pause may last for the timeout, and when it has been waited for longer than
// slowStart, slowRate bytes must have moved for each second of that.
const (
	slowStart = 10 * time.Second
	slowRate  = 240 // bytes a second
)

// Pace is what one client did while it was waited for.
type Pace struct {
	// Timeout is how long a pause may last.
	Timeout time.Duration

	moved  int64
	waited time.Duration
	// paused is the wait since the last byte.
	paused time.Duration
}

// NextTimeout is how long to wait for the next byte.
func (p *Pace) NextTimeout() time.Duration {
	return min(p.Timeout-p.paused, max(slowStart, time.Duration(p.moved)*(time.Second/slowRate))-p.waited)
}

// Note adds one wait and what it brought.
func (p *Pace) Note(n int, waited time.Duration) {
	p.moved += int64(n)
	p.waited += waited
	if p.paused += waited; n > 0 {
		p.paused = 0
	}
}

// ErrStopped: nobody wants the rest of the body.
var ErrStopped = errors.New("nobody wants the rest of the body")

// Upload is a body that goes to the backend while it comes. It belongs to the connection or
// stream of the client: the request may be answered before the body has ended. It implements
// upstream.Source.
type Upload struct {
	owner  Owner
	reader *Reader
	// held is what has come of the body, sent are how many of its pieces are; then buf, one
	// of them, is what the rest goes through.
	held Held
	sent int
	buf  []byte

	stopped atomic.Bool
	whole   atomic.Bool // the client has sent all of the body
	done    chan struct{}
}

// Owner is the connection or stream that an Upload reads from.
type Owner interface {
	// Contain is deferred around each read, and makes a panic an error.
	Contain(*error)
	// Halt makes reads fail without waiting, now and from then on.
	Halt()
	// Trailers are the lines behind a body that has ended.
	Trailers() []byte
}

// NewUpload makes an Upload of what is held of a body, which it takes over, and the rest.
func NewUpload(owner Owner, reader *Reader, held Held) *Upload {
	u := &Upload{owner: owner, reader: reader, held: held, done: make(chan struct{})}
	if len(held.Pieces) == 1 && len(held.Pieces[0]) == 0 { // of Prepare
		u.sent = 1
	}
	return u
}

// Next implements upstream.Source.
func (u *Upload) Next() (piece []byte, err error) {
	defer u.owner.Contain(&err)
	piece, err = u.next()
	if err == io.EOF {
		u.whole.Store(true)
	}
	return piece, err
}

func (u *Upload) next() (piece []byte, err error) {
	if u.sent < len(u.held.Pieces) {
		piece = u.held.Pieces[u.sent]
		u.sent++
		if u.sent == len(u.held.Pieces) && u.reader.Ended() {
			return piece, io.EOF
		}
		return piece, nil
	}
	if u.buf == nil {
		u.buf = u.held.Keep()
	}
	n, err := u.reader.Read(u.buf)
	if err == nil && u.reader.Ended() {
		err = io.EOF
	}
	return u.buf[:n], err
}

// Trailers implements upstream.Source.
func (u *Upload) Trailers() []byte { return u.owner.Trailers() }

// Stop implements upstream.Source.
func (u *Upload) Stop() {
	u.stopped.Store(true)
	u.owner.Halt()
}

// Stopped tells whether Stop was called. u may be nil.
func (u *Upload) Stopped() bool { return u != nil && u.stopped.Load() }

// Close implements upstream.Source.
func (u *Upload) Close() {
	u.held.Release()
	close(u.done)
}

// UnderWay reports whether the client still has to send a part of the body, and somebody reads it.
// A backend may have answered the last piece before Close is called. u may be nil.
func (u *Upload) UnderWay() bool { return !u.closed() && !u.whole.Load() }

// closed reports whether Close was called.
func (u *Upload) closed() bool {
	if u == nil {
		return true
	}
	select {
	case <-u.done:
		return true
	default:
		return false
	}
}

// End waits until nobody reads the body any more. u may be nil.
func (u *Upload) End() {
	if !u.closed() {
		u.Stop()
		<-u.done
	}
}

var cutBody = apierror.Malformed("the connection ended in the body")

// Rejection is the answer to a request whose body could not be read.
func Rejection(err error) *apierror.Sealed {
	switch {
	case errors.Is(err, httpsyntax.ErrTooLarge):
		return apierror.BodyTooLarge
	case errors.Is(err, httpsyntax.ErrTrailers):
		return apierror.HeaderTooLarge
	case errors.Is(err, ErrNoMemory):
		return apierror.NoMemory
	case errors.Is(err, os.ErrDeadlineExceeded):
		return apierror.BodyLate
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return cutBody
	}
	var m httpsyntax.Malformed
	if errors.As(err, &m) {
		return malformedBodies[m]
	}
	return cutBody // reset: nobody reads it
}

// malformedBodies are the answers to httpsyntax.MalformedBodies.
var malformedBodies = func() map[httpsyntax.Malformed]*apierror.Sealed {
	m := make(map[httpsyntax.Malformed]*apierror.Sealed)
	for _, what := range httpsyntax.MalformedBodies {
		m[what] = apierror.Malformed(string(what))
	}
	return m
}()
