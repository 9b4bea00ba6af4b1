// Package body reads request bodies strictly, and buffers them within a total and a per-client memory budget.
package body

import (
	"errors"
	"io"
	"os"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
	"github.com/tollgate/tollgate/proxy/internal/revocation"
)

// maxWaste limits the chunk framing overhead that a client may send.
const maxWaste = 16 << 10

// Special lengths for bodies that end with a last chunk or with io.EOF.
const (
	Chunked = httpsyntax.Chunked
	Open    = httpsyntax.Open
)

// Limits holds the limits for one body. Start sets Waste.
type Limits = httpsyntax.Limits

// ErrPause means that the client has paused briefly. Reading can continue.
var ErrPause = errors.New("a pause in the body")

// Source is the connection that a body is read from.
type Source interface {
	// Buffered returns the available bytes without blocking or consuming them. They are valid until the next
	// call.
	Buffered() []byte
	// Discard consumes n buffered bytes.
	Discard(n int)
	// Fill waits for more bytes and adds them to the buffer, which must have room. It returns io.EOF once the
	// client has stopped sending, and may be called again after ErrPause.
	Fill() error
	// Read consumes buffered bytes, or waits for more if there are none.
	Read(p []byte) (int, error)
}

// Reader reads one body. It validates and strips chunk framing, and drops trailers unless Limits.Keep is set.
type Reader struct {
	src     Source
	framing httpsyntax.Framing
	err     error
}

// Start begins a body of the given length, which may be Chunked or Open.
func (r *Reader) Start(src Source, length int64, limits Limits) {
	r.src = src
	r.err = nil
	limits.Waste = maxWaste
	r.framing.Start(length, limits)
}

// Done reports whether the body was read to its end.
func (r *Reader) Done() bool { return r.framing.Ended() }

// Limit lowers the size limit. It must be called before the first Read.
func (r *Reader) Limit(bytes int64) {
	r.framing.Limit(bytes)
}

// Err returns the permanent read error, if any.
func (r *Reader) Err() error { return r.err }

// Received returns the number of body bytes consumed.
func (r *Reader) Received() int64 {
	return r.framing.Taken()
}

// Trailers returns the trailer lines if Limits.Keep is set.
func (r *Reader) Trailers() []byte { return r.framing.Trailers() }

// Rest returns the number of bytes remaining, or Chunked if it is unknown.
func (r *Reader) Rest() int64 {
	if !r.framing.Sized() && !r.Done() {
		return Chunked
	}
	return r.framing.Left()
}

// Read implements io.Reader. It returns io.EOF only for a complete body, and io.ErrUnexpectedEOF if the
// connection ends early. It may be called again after ErrPause.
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
			err = r.readFraming()
		}
	}
	return 0, r.status(err)
}

// status returns the permanent error if there is one, and err otherwise.
func (r *Reader) status(err error) error {
	if r.err != nil {
		return r.err
	}
	return err
}

// Ended reports whether the buffered bytes show that the body is complete. It never blocks.
func (r *Reader) Ended() bool {
	for r.err == nil && !r.Done() && !r.framing.Data() && len(r.src.Buffered()) > 0 {
		_ = r.readFraming() // stored in r.err
	}
	return r.Done()
}

// await waits for data without consuming it. It returns io.EOF at the end of the body.
func (r *Reader) await() (err error) {
	for err == nil && r.err == nil {
		switch {
		case r.Done():
			return io.EOF
		case !r.framing.Data():
			err = r.readFraming()
		case len(r.src.Buffered()) > 0:
			return nil
		default:
			err = r.fail(r.src.Fill())
		}
	}
	return r.status(err)
}

// readFraming reads chunk framing.
func (r *Reader) readFraming() error {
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

// fail records err if it is permanent.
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

// Skip discards the buffered part of the body without blocking, and reports whether that completed it.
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
		_ = r.readFraming() // stored in r.err
	}
	return r.Done()
}

// Window consumes and returns the body without copying, if its length is known and it is entirely in the
// source's buffer.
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

// A slow client is tolerated as long as it makes progress. Each stall may last up to the timeout. Once the
// total wait exceeds slowStart, the client's average rate must also be at least slowRate.
const (
	slowStart = 10 * time.Second
	slowRate  = 240 // bytes per second
)

// Pace tracks a client's transfer rate while we wait for it.
type Pace struct {
	// Timeout limits each stall.
	Timeout time.Duration

	moved  int64
	waited time.Duration
	// paused is the time since the last byte.
	paused time.Duration
}

// NextTimeout returns how long to wait for the next byte.
func (p *Pace) NextTimeout() time.Duration {
	totalAllowed := max(slowStart, time.Duration(p.moved)*(time.Second/slowRate))
	return min(p.Timeout-p.paused, totalAllowed-p.waited)
}

// Note records a wait that transferred n bytes.
func (p *Pace) Note(n int, waited time.Duration) {
	p.moved += int64(n)
	p.waited += waited
	p.paused += waited
	if n > 0 {
		p.paused = 0
	}
}

var truncatedBody = apierror.Malformed("the connection ended in the body")

// Rejection returns the error response for a body that could not be read.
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
		return truncatedBody
	}

	if revoked, ok := errors.AsType[*revocation.Error](err); ok {
		return revoked.Rejection
	}
	var m httpsyntax.Malformed
	if errors.As(err, &m) {
		return malformedBodies[m]
	}
	return truncatedBody // the connection was reset, so the response will not be read
}

// malformedBodies holds the response for each of httpsyntax.MalformedBodies.
var malformedBodies = func() map[httpsyntax.Malformed]*apierror.Sealed {
	m := make(map[httpsyntax.Malformed]*apierror.Sealed)
	for _, malformed := range httpsyntax.MalformedBodies {
		m[malformed] = apierror.Malformed(string(malformed))
	}
	return m
}()
