package upstream

import (
	"time"

	"github.com/tollgate/tollgate/proxy/header"
)

// transport sends requests to a backend and reads the responses, in one protocol. A transport
// manages connections. Its callers manage retries, health, memory, and the held part of a body. The
// methods may be called at the same time.
type transport interface {
	// do sends a request and reads the response head into a. by is the deadline. The caller must
	// close r. r is nil after an error, and if a.Switched holds the connection. After an error,
	// what says what the backend has done with the request.
	do(req *Request, a *Response, by time.Time) (r rest, what fate, err error)
	// closeIdle closes the connections without requests.
	closeIdle()
	// conns returns the number of open connections.
	conns() int
}

// fate says what a backend has done with a request that got no response.
type fate uint8

const (
	// uncertain: the backend may have processed the request.
	uncertain fate = iota
	// idleClosed: a kept connection was closed before the first byte of a response. Most likely,
	// the backend closed the connection while it was idle.
	idleClosed
	// unprocessed: the backend has certainly not processed the request.
	unprocessed
)

// rest is the part of a response after the head. Only one goroutine uses a rest.
type rest interface {
	// read reads at least one byte of the body, and waits as long as t allows. After a timeout that
	// t.hold caused, read may be called again. io.EOF means that the body is complete.
	read(p []byte, t *times) (n int, err error)
	// left returns the number of body bytes that are still to be read, or -1 if the length is
	// unknown until the end.
	left() int64
	// ended reports whether the whole body has been read. ended does not wait, and may therefore
	// miss an end that has not been read yet.
	ended() bool
	// trailers appends the trailers. The body must have ended.
	trailers(to header.List) header.List
	// buffers returns the number of bytes of memory that are needed to pass the body on.
	buffers() int
	// close releases the connection. close aborts a request or response that has not ended.
	close()
}

// times bounds the waits for a response body.
type times struct {
	// pause bounds the wait for the next byte. by is the deadline for the whole body. hold is the
	// time until which the body is held. by and hold may be zero: there is no such limit.
	pause    time.Duration
	by, hold time.Time
}

// until returns the end of a wait that begins now.
func (t *times) until(now time.Time) time.Time {
	next := now.Add(t.pause)
	for _, other := range [...]time.Time{t.by, t.hold} {
		if !other.IsZero() && other.Before(next) {
			next = other
		}
	}
	return next
}
