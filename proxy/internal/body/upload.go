package body

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/revocation"
)

// ErrStopped means that the rest of the body is no longer needed.
var ErrStopped = errors.New("the rest of the body is no longer needed")

// Upload implements upstream.Source for a body that streams to the backend. It belongs to the client's
// connection or stream, because the response may be sent before the body ends.
type Upload struct {
	owner  Owner
	reader *Reader
	// held is the buffered start of the body, and sent counts how many of its pieces Next has returned.
	// Afterwards, one of the pieces is reused as buf for the rest of the body.
	held Held
	sent int
	buf  []byte

	stopped atomic.Bool
	whole   atomic.Bool // the client has sent all of the body
	done    chan struct{}
	// waited is the time spent in completed reads from the client, and readingSince is the start of the current one, or
	// 0. Both are in ns, the latter since epoch.
	waited, readingSince atomic.Int64
	// credential is set by Guard.
	credential *revocation.Watch
}

// Owner is the connection or stream that an Upload reads from.
type Owner interface {
	// Contain is deferred around each read, and converts a panic into an error.
	Contain(*error)
	// Halt makes the current and all future reads fail immediately.
	Halt()
	// Trailers returns the trailer lines once the body has ended.
	Trailers() []byte
}

// NewUpload returns an Upload that sends the buffered start of the body and then the rest. It takes ownership
// of held.
func NewUpload(owner Owner, reader *Reader, held Held) *Upload {
	u := &Upload{owner: owner, reader: reader, held: held, done: make(chan struct{})}
	if len(held.Pieces) == 1 && len(held.Pieces[0]) == 0 { // the empty piece from Prepare
		u.sent = 1
	}
	return u
}

// Guard aborts the upload once the credential is revoked, after which Next returns a *revocation.Error. It must be called
// before the first call of Next.
func (u *Upload) Guard(c revocation.Credential) { u.credential = revocation.Start(c, u) }

// Abort implements revocation.Target.
func (u *Upload) Abort() { u.Stop() }

// Next implements upstream.Source.
func (u *Upload) Next() (piece []byte, err error) {
	defer u.owner.Contain(&err)
	piece, err = u.next()
	if revoked := u.credential.Err(); revoked != nil {
		return nil, revoked
	}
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

	begun := int64(time.Since(epoch))
	u.readingSince.Store(begun)
	n, err := u.reader.Read(u.buf)
	u.waited.Add(int64(time.Since(epoch)) - begun)
	u.readingSince.Store(0)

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

// Stopped reports whether Stop was called. u may be nil.
func (u *Upload) Stopped() bool { return u != nil && u.stopped.Load() }

// Close implements upstream.Source.
func (u *Upload) Close() {
	u.credential.Stop()
	u.held.Release()
	close(u.done)
}

// UnderWay reports whether the body is still being read from the client. It becomes false as soon as the last
// byte has been read, because a backend may respond before Close is called. u may be nil.
func (u *Upload) UnderWay() bool { return !u.closed() && !u.whole.Load() }

// IsWhole reports whether the last byte has been read from the client.
func (u *Upload) IsWhole() bool { return u.whole.Load() }

// epoch lets an atomic integer hold a reading of the monotonic clock.
var epoch = time.Now()

// Waited returns roughly how long the upload has waited for the client, rather than for the backend.
func (u *Upload) Waited() time.Duration {
	var current time.Duration
	if since := u.readingSince.Load(); since != 0 {
		current = time.Since(epoch) - time.Duration(since)
	}
	return current + time.Duration(u.waited.Load())
}

// Charged returns the memory that the upload holds. It must not be called once Next has been.
func (u *Upload) Charged() int64 { return u.held.Charged() }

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

// End stops the upload and waits for its reader to finish. u may be nil.
func (u *Upload) End() {
	if !u.closed() {
		u.Stop()
		<-u.done
	}
}
