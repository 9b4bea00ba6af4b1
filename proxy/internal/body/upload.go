package body

import (
	"errors"
	"io"
	"sync/atomic"
)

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
