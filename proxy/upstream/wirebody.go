package upstream

import (
	"bufio"
	"io"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// wireRest is the part of an HTTP/1.1 response after the head.
type wireRest struct {
	wire *wire
	conn *backendConn
	buf  *bufio.Reader
	// upload sends the request body. upload is nil if the body was complete at the start.
	upload  *upload
	session *BackendSession // of the call
	// hasBody is true if the request has a body.
	hasBody bool

	framing    httpsyntax.Framing
	untilClose bool // the body ends when the connection ends
	keep       bool // the connection can carry another request
	err        error
}

var wireRests = sync.Pool{New: func() any { return new(wireRest) }}

// left implements rest.
func (r *wireRest) left() int64 {
	if r.untilClose || r.framing.Chunked() {
		return -1
	}
	return r.framing.Left()
}

// ended implements rest.
func (r *wireRest) ended() bool { return r.framing.Ended() && r.err == nil }

// buffers implements rest.
func (r *wireRest) buffers() int { return r.buf.Size() + Piece }

// read implements rest.
func (r *wireRest) read(p []byte, t *times) (n int, err error) {
	if r.err != nil {
		return 0, r.err
	}
	for n < len(p) && err == nil && (n == 0 || r.ready()) {
		var m int
		m, err = r.step(p[n:], t)
		n += m
	}
	if err != nil && err != io.EOF && !isTimeout(err) {
		if cut := r.upload.cut(); cut != nil {
			err = cut
		}
		err = r.session.explain(err)
		r.err = err
	}
	if n > 0 && err != io.EOF {
		return n, nil // the next call returns the error
	}
	return n, err
}

// ready reports whether the next step can run without waiting.
func (r *wireRest) ready() bool {
	// Without chunks, one step has already read the buffer.
	return r.framing.Chunked() && r.buf.Buffered() > 0
}

// step reads some bytes of the body, or the bytes between two chunks. io.EOF means the end of the
// body. If the connection ends earlier, the error is a different one, unless the body lasts until
// the end of the connection. After a timeout, step can be called again.
func (r *wireRest) step(p []byte, t *times) (n int, err error) {
	if r.framing.Ended() {
		return 0, io.EOF
	}
	if r.buf.Buffered() == 0 {
		now := time.Now()
		if err := r.conn.await(now, t.until(now)); err != nil {
			return 0, err
		}
	}
	if !r.framing.Data() {
		return 0, r.between()
	}
	n, err = r.buf.Read(p[:min(int64(len(p)), r.framing.Left())])
	r.framing.Take(n)
	if err == io.EOF && !r.untilClose {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// between reads the bytes between two chunks, or after the last chunk.
func (r *wireRest) between() error {
	if _, err := r.buf.Peek(1); err == io.EOF {
		return io.ErrUnexpectedEOF
	} else if err != nil {
		return err
	}
	have, _ := r.buf.Peek(r.buf.Buffered())
	n, err := r.framing.Parse(have)
	_, _ = r.buf.Discard(n) // cannot fail: the bytes are in the buffer
	if err != nil {
		return malformed(err)
	}
	if r.framing.Ended() {
		return io.EOF
	}
	return nil
}

// trailers implements rest.
func (r *wireRest) trailers(to header.List) header.List {
	for lines := r.framing.Trailers(); len(lines) > 0; {
		line, after, err := httpsyntax.Line(lines)
		if err != nil {
			break // cannot happen: the lines were checked before
		}
		lines = after
		if f, err := httpsyntax.Field(line); err == nil && f.Traits&notTrailers == 0 {
			to = append(to, f)
		}
	}
	return to
}

// close implements rest. The connection returns to the pool only if the body was read to its end
// and the backend has sent no further bytes.
func (r *wireRest) close() {
	w, c, session := r.wire, r.conn, r.session
	keep := r.keep && r.ended() && r.buf.Buffered() == 0
	if r.upload != nil && !r.upload.finish() {
		keep = false
	}
	// A slot is about to be released, so the backend must not keep receiving the request. Without a
	// slot, a complete request is still delivered after its client has left.
	if session != nil && r.hasBody && !r.ended() {
		c.cut()
	}
	w.readers.put(r.buf)
	*r = wireRest{}
	wireRests.Put(r)
	c.client, c.upload = nil, nil
	if session.detach() {
		keep = false
	}
	defer session.leave()
	switch {
	case c.own:
		w.closeOwn(c)
	case keep:
		w.pool.release(c)
	default:
		w.pool.discard(c)
	}
}
