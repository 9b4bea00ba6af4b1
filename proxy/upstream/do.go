package upstream

import (
	"errors"
	"fmt"
	"io"
	"time"
)

// Do sends req and reads the response into a, without hop-by-hop headers and trailers. When Do
// returns, a body of up to Config.BodyBuffer bytes is complete. A longer body is in a.Coming, and
// so is a body that pauses before its length is known. If req.Whole is set, the body is always
// complete.
//
// The error is an *Error, or a *SourceError if the request's own body failed, or ErrLeft, or ErrCut.
// After an error, a contains no valid response.
//
// Do sends a request body while the body is still arriving. The backend may respond before the end
// of the request body. Do passes this response on. When the response has ended, the request has
// ended too.
//
// Do sends a request again if the backend has certainly not processed the request and the whole
// body is still available. Do also repeats a GET or HEAD once if a kept connection closes before
// the first byte of the response: most likely, the backend closed the connection while it was idle.
// Request.Once prevents this second case.
func (s *Server) Do(req *Request, a *Response) (retried bool, err error) {
	return s.do(req, a, req.deadline(&s.cfg), true)
}

// maxRefusals is how often Do sends a request that the backend refuses to process.
const maxRefusals = 5

// shortDeadline is the least Request.Timeout whose expiry counts against a target. The client chooses
// that timeout, and could otherwise eject any target by allowing it a microsecond.
const shortDeadline = time.Second

// do is Do with a deadline. If again is false, do never repeats a request that the backend may have
// processed.
func (s *Server) do(req *Request, a *Response, deadline time.Time, again bool) (retried bool, err error) {
	a.Make(0, nil)
	streams := req.Coming != nil
	if streams {
		if err := s.uploads.enter(deadline); err != nil {
			return false, s.unsent(err, Busy)
		}
		defer func() { // after Coming is taken, the sender of the body releases the place
			if req.Coming != nil {
				s.uploads.leave()
			}
		}()
	}
	for refusals := 1; ; {
		what, err := s.attempt(req, a, deadline)
		if err = req.BackendSession.explain(err); err == ErrCut {
			return retried, err
		}
		switch {
		case what == unprocessed && refusals < maxRefusals && (req.Coming != nil || !streams) && time.Now().Before(deadline):
			refusals++
		case what == idleClosed && again && !retried && req.repeatable(streams):
			retried = true
		default:
			if failed, ok := err.(*Error); ok && failed.Reason == Timeout && 0 < req.Timeout && req.Timeout < shortDeadline {
				failed.local = true
			}
			return retried, err
		}
	}
}

// attempt sends req once.
func (s *Server) attempt(req *Request, a *Response, deadline time.Time) (what fate, err error) {
	r, what, err := s.transport.do(req, a, deadline)
	if err != nil || r == nil {
		return what, err
	}
	open := true
	defer func() { // also after a panic
		if open {
			r.close()
		}
	}()
	if a.Bodiless {
		return uncertain, nil
	}
	a.times = times{pause: req.timeout(&s.cfg)}
	if req.Timeout > 0 {
		a.times.by = deadline
	}
	if err := s.receiveBody(r, &a.times, req, a); err != nil {
		a.DropBody()
		return uncertain, s.broken(err)
	}
	open = a.Coming == nil
	return uncertain, nil
}

// receiveBody holds the body, or leaves the body in a.Coming.
func (s *Server) receiveBody(r rest, t *times, req *Request, a *Response) error {
	limit := s.cfg.BodyBuffer
	if req.Whole {
		limit = s.cfg.MaxBody
	}
	left := r.left()
	if left > int64(limit) {
		if req.Whole {
			return s.tooLarge()
		}
		return s.stream(r, t, a, nil)
	}
	if left < 0 && !req.Whole {
		t.hold = time.Now().Add(s.cfg.Hold)
	}
	h, err := s.collect(r, t, a, limit)
	held := !t.hold.IsZero()
	t.hold = time.Time{}
	switch {
	case err == io.EOF:
		a.Held = h
		a.Trailers = r.trailers(a.Trailers[:0])
		return nil
	case err == nil && req.Whole:
		err = s.tooLarge()
	case err == nil || isTimeout(err) && held:
		return s.stream(r, t, a, h)
	}
	if h != nil {
		_ = h.Close()
	}
	return err
}

// collect reads the body. The error is io.EOF at the end of the body, and nil if the body has more
// than limit bytes. The bytes are in a.Body or, if a.Body is too small, in h.
func (s *Server) collect(r rest, t *times, a *Response, limit int) (h *Held, err error) {
	if a.small == nil {
		a.small = make([]byte, 0, freeBytes+1) // the extra byte shows whether the body ends here
	}
	into := a.small[:0]
	for {
		if r.ended() {
			err = io.EOF
		} else if len(into) == cap(into) || h != nil && len(into) > limit {
			if len(into) > limit {
				break
			}
			// The buffer may grow to limit + 1 bytes. The extra byte shows that the body is too
			// long.
			room := limit + 1
			if left := r.left(); left >= 0 {
				room = len(into) + int(left)
			} else {
				room = min(room, 4*len(into))
			}
			if h == nil {
				h = s.hold(into)
			}
			if err = h.grow(room); err != nil {
				break // into may be a.small, which h must not keep
			}
			into = h.bytes
			continue
		} else {
			var n int
			end := min(cap(into), limit+1)
			n, err = r.read(into[len(into):end], t)
			into = into[:len(into)+n]
		}
		if h != nil {
			h.bytes = into
		}
		if err != nil {
			break
		}
	}
	if h == nil {
		a.Body, a.Lasting = into, false
	}
	return h, err
}

// stream leaves the rest of the body to the reader of a.Coming. The reader first gets the bytes
// that are already collected.
func (s *Server) stream(r rest, t *times, a *Response, h *Held) error {
	share := r.buffers()
	if err := s.take(share); err != nil {
		if h != nil {
			_ = h.Close()
		}
		return err
	}
	if h == nil && len(a.Body) > 0 {
		h = s.hold(a.Body)
	}
	b := bodies.Get().(*Body)
	b.server, b.rest, b.times, b.share, b.begun = s, r, *t, share, h
	a.Body, a.Coming = nil, b
	return nil
}

func (s *Server) tooLarge() error {
	return &Error{Reason: TooLarge, Err: fmt.Errorf("the answer's body is larger than %d bytes", s.cfg.MaxBody)}
}

// broken turns the error that ended a response into an *Error. Errors of the request's own body and
// of the client stay as they are.
func (s *Server) broken(err error) error {
	if err == ErrLeft {
		return err
	}
	var cut *SourceError
	if errors.As(err, &cut) {
		return cut
	}
	return s.fail(err, Broken)
}
