package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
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

// watchdog cancels an HTTP/2 request if the backend takes too long or the client disconnects. Waits must be
// started and ended by a single goroutine.
type watchdog struct {
	client Client
	cancel context.CancelFunc // cancels the request
	// timeout is how long the backend may stall, either in responding or in reading an upload.
	timeout time.Duration
	// end is the overall deadline, or zero if there is none.
	end time.Time
	// longestPoll is Config.longestPoll.
	longestPoll time.Duration

	// hints queues the interim responses to forward. hintsMu is never held while calling a client.
	hintsMu sync.Mutex
	hints   []func()

	mu           sync.Mutex
	waiting      bool
	upload       bool      // the request body is still being sent
	deadline     time.Time // deadline of the current wait, or zero
	nextPoll     time.Time // time of the next disconnect check
	pollInterval time.Duration
	timer        *time.Timer
	due          time.Time // when the timer fires, or zero if it is stopped
	ended        error
}

// begin starts a wait with the given deadline.
func (w *watchdog) begin(now, deadline time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting = true
	w.deadline = deadline
	w.pollInterval = minPollInterval
	w.nextPoll = now.Add(minPollInterval)
	w.arm(now)
}

// beginUpload starts waiting for the response to a streaming request. The deadline depends on which side is
// blocking the upload; see sending.
func (w *watchdog) beginUpload() {
	w.mu.Lock()
	w.upload = true
	w.mu.Unlock()
	w.begin(time.Now(), w.end)
}

// sending records whether the upload is waiting for the backend (true) or the client (false).
func (w *watchdog) sending(waitsForBackend bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.upload {
		return
	}
	w.deadline = w.end
	if now := time.Now(); waitsForBackend {
		if deadline := now.Add(w.timeout); w.end.IsZero() || deadline.Before(w.end) {
			w.deadline = deadline
		}
		w.arm(now)
	}
}

// pause ends a wait. If the watchdog canceled the request, it returns the reason. It also returns errTimeout if
// the overall deadline has passed, because a backend with the same timeout may abort the request just before
// our timer fires.
func (w *watchdog) pause() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.passHints()
	w.waiting = false
	w.upload = false
	if w.ended == nil && !w.end.IsZero() && !time.Now().Before(w.end) {
		return errTimeout
	}
	return w.ended
}

// arm ensures that the timer fires no later than needed. If the timer fires early, the check method rearms it.
// This is cheaper than resetting the timer for each of a request's many short waits.
func (w *watchdog) arm(now time.Time) {
	next := w.deadline
	if w.client != nil && (next.IsZero() || w.nextPoll.Before(next)) {
		next = w.nextPoll
	}
	firesInTime := !w.due.IsZero() && !next.Before(w.due)
	if next.IsZero() || firesInTime {
		return
	}

	w.due = next
	if w.timer == nil {
		w.timer = time.AfterFunc(next.Sub(now), w.check)
	} else {
		w.timer.Reset(next.Sub(now))
	}
}

// check runs when the timer fires. It holds the lock while calling Client.Look, which makes the call as safe as
// one from the waiting goroutine.
func (w *watchdog) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.due = time.Time{}
	if !w.waiting || w.ended != nil {
		return
	}

	now := time.Now()
	if !w.deadline.IsZero() && !now.Before(w.deadline) {
		w.fail(errTimeout)
		return
	}
	if w.client != nil && !now.Before(w.nextPoll) {
		left, again := w.client.Look()
		if left {
			w.fail(ErrLeft)
			return
		}
		if again == 0 {
			w.pollInterval = min(2*w.pollInterval, w.longestPoll)
			again = w.pollInterval
		}
		w.nextPoll = now.Add(again)
	}
	w.arm(now)
}

func (w *watchdog) fail(err error) {
	w.ended = err
	w.cancel()
}

// cut implements exchange.
func (w *watchdog) cut() { w.cancel() }

// queueHint queues a function that writes to the client, so that it runs during the current wait. It does not block.
func (w *watchdog) queueHint(f func()) {
	w.hintsMu.Lock()
	w.hints = append(w.hints, f)
	w.hintsMu.Unlock()
	go func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.waiting {
			w.passHints()
		}
	}()
}

func (w *watchdog) passHints() {
	w.hintsMu.Lock()
	hints := w.hints
	w.hints = nil
	w.hintsMu.Unlock()
	for _, f := range hints {
		f()
	}
}

// stop stops the watchdog and cancels the request.
func (w *watchdog) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting = false
	w.client = nil
	if w.timer != nil {
		w.timer.Stop()
	}
	if w.cancel != nil {
		w.cancel()
	}
}

// BackendSession tracks how long a request occupies its backends, from before the first byte is sent until its
// last connection is idle or closed. This period includes any retries, as well as streams and tunnels that
// outlive Do. A BackendSession is safe for concurrent use, and a nil session tracks nothing.
type BackendSession struct {
	ended func()

	mu sync.Mutex
	// uses counts the exchanges with an active connection, plus one until Done is called.
	uses int
	// cut is set by Cut, and running is the exchange that it must abort, if any.
	cut     bool
	running exchange
}

// exchange is one request and response on one connection.
type exchange interface {
	// cut aborts the exchange without blocking.
	cut()
}

// ErrCut is returned for a request that BackendSession.Cut aborted. The backend is not at fault.
var ErrCut = errors.New("the gateway aborted the request")

// Begin starts the session. The ended callback is called once, when the session is over.
func (s *BackendSession) Begin(ended func()) {
	s.ended = ended
	s.uses = 1
}

// Done signals that Do will not be called again. The session lasts until the last response has ended.
func (s *BackendSession) Done() { s.leave() }

// Cut aborts the current exchange and prevents new ones. It is safe to call after the session has ended.
func (s *BackendSession) Cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut = true
	if s.running != nil {
		s.running.cut()
	}
}

// wasCut reports whether Cut has been called.
func (s *BackendSession) wasCut() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cut
}

// enter registers e before it sends its first byte. If it returns false, the session was cut and e must not
// send anything.
func (s *BackendSession) enter(e exchange) bool {
	if s == nil {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cut {
		return false
	}
	s.uses++
	s.running = e
	return true
}

// detach dissociates the current connection from the session, so that Cut cannot abort it once another request
// reuses it. It reports whether Cut has already been called.
func (s *BackendSession) detach() (cut bool) {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = nil
	return s.cut
}

// leave records that an exchange's connection is idle or closed.
func (s *BackendSession) leave() {
	if s == nil {
		return
	}
	s.mu.Lock()
	s.uses--
	over := s.uses == 0
	s.mu.Unlock()
	if over {
		s.ended()
	}
}

// explain replaces an error caused by Cut with ErrCut.
func (s *BackendSession) explain(err error) error {
	if err != nil && s.wasCut() {
		return ErrCut
	}
	return err
}
