package upstream

import (
	"errors"
	"fmt"
	"io"
	"time"
)

// Do sends req and stores the response in the given Response, dropping hop-by-hop fields. It buffers a body of
// up to Config.BodyBuffer bytes. Unless req.Whole is set, a body is streamed through resp.Coming if it is longer
// than that, or if it has an unknown length and stalls.
//
// The error is an *Error, ErrLeft, ErrCut, or a *SourceError if the request body failed. After an error, the
// Response is not valid.
//
// The backend may respond before a streaming request body is complete. Do returns that response, and the upload
// ends when the response does.
//
// Do retries a request that the backend certainly didn't process, provided that the whole body is still
// available. Unless Request.Once is set, it also retries a GET or HEAD once if a reused connection closes
// before the response starts. This usually means that the backend closed the connection while it was idle.
func (s *Server) Do(req *Request, resp *Response) (retried bool, err error) {
	return s.do(req, resp, req.deadline(&s.cfg), true)
}

// maxRefusals limits the attempts for a request that the backend declines to process.
const maxRefusals = 5

// shortDeadline is the shortest Request.Timeout whose expiry counts as a failure of the target. Clients choose
// that timeout, so without a minimum they could get any target ejected by asking for a one-microsecond timeout.
const shortDeadline = time.Second

// do is like Do, but takes a deadline. If mayRetry is false, it never retries a request that the
// backend may have processed.
func (s *Server) do(req *Request, resp *Response, deadline time.Time, mayRetry bool) (retried bool, err error) {
	resp.Make(0, nil)
	streams := req.Coming != nil
	if streams {
		if err := s.uploads.enter(deadline); err != nil {
			return false, s.unsent(err, Busy)
		}
		defer func() { // if Coming was taken, its sender releases the slot
			if req.Coming != nil {
				s.uploads.leave()
			}
		}()
	}

	for refusals := 1; ; {
		delivered, err := s.attempt(req, resp, deadline)
		err = req.BackendSession.explain(err)
		if err == ErrCut {
			return retried, err
		}

		hasBody := !streams || req.Coming != nil
		switch {
		case delivered == unprocessed && refusals < maxRefusals && hasBody && time.Now().Before(deadline):
			refusals++
		case delivered == idleClosed && mayRetry && !retried && req.repeatable(streams):
			retried = true
		default:
			hadShortDeadline := 0 < req.Timeout && req.Timeout < shortDeadline
			if failed, ok := err.(*Error); ok && failed.Reason == Timeout && hadShortDeadline {
				failed.local = true
			}
			return retried, err
		}
	}
}

// attempt sends req once.
func (s *Server) attempt(req *Request, resp *Response, deadline time.Time) (delivered delivery, err error) {
	body, delivered, err := s.transport.do(req, resp, deadline)
	if err != nil || body == nil {
		return delivered, err
	}
	mustClose := true
	defer func() { // even after a panic
		if mustClose {
			body.close()
		}
	}()
	if resp.Bodiless {
		return uncertain, nil
	}

	resp.limits = readLimits{stallTimeout: req.timeout(&s.cfg)}
	if req.Timeout > 0 {
		resp.limits.deadline = deadline
	}
	if err := s.receiveBody(body, &resp.limits, req, resp); err != nil {
		resp.DropBody()
		return uncertain, s.broken(err)
	}
	mustClose = resp.Coming == nil
	return uncertain, nil
}

// receiveBody buffers the body or leaves it streaming in resp.Coming.
func (s *Server) receiveBody(body bodyReader, limits *readLimits, req *Request, resp *Response) error {
	limit := s.cfg.BodyBuffer
	if req.Whole {
		limit = s.cfg.MaxBody
	}
	left := body.left()
	if left > int64(limit) {
		if req.Whole {
			return s.tooLarge()
		}
		return s.stream(body, limits, resp, nil)
	}

	if left < 0 && !req.Whole {
		limits.hold = time.Now().Add(s.cfg.Hold)
	}
	h, err := s.collect(body, limits, resp, limit)
	wasHolding := !limits.hold.IsZero()
	limits.hold = time.Time{}

	switch {
	case err == io.EOF:
		resp.Held = h
		resp.Trailers = body.trailers(resp.Trailers[:0])
		return nil
	case err == nil && req.Whole:
		err = s.tooLarge()
	case err == nil || (isTimeout(err) && wasHolding):
		return s.stream(body, limits, resp, h)
	}
	if h != nil {
		_ = h.Close()
	}
	return err
}

// collect buffers the body in resp.Body, or in the returned Held if it outgrows resp.Body. It returns io.EOF if the
// body is complete, and a nil error if the body exceeds limit.
func (s *Server) collect(body bodyReader, limits *readLimits, resp *Response, limit int) (h *Held, err error) {
	if resp.small == nil {
		resp.small = make([]byte, 0, freeBytes+1) // the extra byte shows whether the body ends here
	}

	buf := resp.small[:0]
	for err == nil {
		if body.ended() {
			err = io.EOF
			break
		}

		isFull := len(buf) == cap(buf)
		if len(buf) > limit && (isFull || h != nil) {
			break
		}
		if isFull {
			// Allow one extra byte to detect a body that is too long.
			capacity := min(limit+1, 4*len(buf))
			if left := body.left(); left >= 0 {
				capacity = len(buf) + int(left)
			}
			if h == nil {
				h = s.hold(buf)
			}
			if err = h.grow(capacity); err != nil {
				break // buf may be resp.small, which h must not keep
			}
			buf = h.bytes
			continue
		}

		var n int
		end := min(cap(buf), limit+1)
		n, err = body.read(buf[len(buf):end], limits)
		buf = buf[:len(buf)+n]
		if h != nil {
			h.bytes = buf
		}
	}

	if h == nil {
		resp.Body = buf
		resp.Lasting = false
	}
	return h, err
}

// stream sets up resp.Coming to return the bytes buffered so far, followed by the rest of the body.
func (s *Server) stream(body bodyReader, limits *readLimits, resp *Response, h *Held) error {
	share := body.buffers()
	if err := s.take(share); err != nil {
		if h != nil {
			_ = h.Close()
		}
		return err
	}

	if h == nil && len(resp.Body) > 0 {
		h = s.hold(resp.Body)
	}
	b := bodies.Get().(*Body)
	b.server = s
	b.rest = body
	b.limits = *limits
	b.share = share
	b.begun = h
	resp.Body = nil
	resp.Coming = b
	return nil
}

func (s *Server) tooLarge() error {
	return &Error{Reason: TooLarge, Err: fmt.Errorf("the response's body is larger than %d bytes", s.cfg.MaxBody)}
}

// broken wraps a response failure in an *Error, unless the client or the request body caused it.
func (s *Server) broken(err error) error {
	if err == ErrLeft {
		return err
	}
	var uploadErr *SourceError
	if errors.As(err, &uploadErr) {
		return uploadErr
	}
	return s.fail(err, Broken)
}
