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
// up to Config.BodyBuffer bytes. Unless req.Whole is set, a body is streamed through a.Coming if it is longer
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
func (s *Server) Do(req *Request, a *Response) (retried bool, err error) {
	return s.do(req, a, req.deadline(&s.cfg), true)
}

// maxRefusals limits the attempts for a request that the backend declines to process.
const maxRefusals = 5

// shortDeadline is the shortest Request.Timeout whose expiry counts as a failure of the target. Clients choose
// that timeout, so without a minimum they could get any target ejected by asking for a one-microsecond timeout.
const shortDeadline = time.Second

// do is like Do, but takes a deadline. If the again argument is false, it never retries a request that the
// backend may have processed.
func (s *Server) do(req *Request, a *Response, deadline time.Time, again bool) (retried bool, err error) {
	a.Make(0, nil)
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
func (s *Server) attempt(req *Request, a *Response, deadline time.Time) (what delivery, err error) {
	r, what, err := s.transport.do(req, a, deadline)
	if err != nil || r == nil {
		return what, err
	}
	open := true
	defer func() { // even after a panic
		if open {
			r.close()
		}
	}()
	if a.Bodiless {
		return uncertain, nil
	}
	a.times = readLimits{pause: req.timeout(&s.cfg)}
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

// receiveBody buffers the body or leaves it streaming in a.Coming.
func (s *Server) receiveBody(r bodyReader, t *readLimits, req *Request, a *Response) error {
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

// collect buffers the body in a.Body, or in the returned Held if it outgrows a.Body. It returns io.EOF if the
// body is complete, and a nil error if the body exceeds limit.
func (s *Server) collect(r bodyReader, t *readLimits, a *Response, limit int) (h *Held, err error) {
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
			// Allow one extra byte to detect a body that is too long.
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

// stream sets up a.Coming to return the bytes buffered so far, followed by the rest of the body.
func (s *Server) stream(r bodyReader, t *readLimits, a *Response, h *Held) error {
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
	return &Error{Reason: TooLarge, Err: fmt.Errorf("the response's body is larger than %d bytes", s.cfg.MaxBody)}
}

// broken wraps a response failure in an *Error, unless the client or the request body caused it.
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

// watchdog cancels an HTTP/2 request if the backend takes too long or the client disconnects. Waits must be
// started and ended by a single goroutine.
type watchdog struct {
	client Client
	cancel context.CancelFunc // cancels the request
	// timeout is how long the backend may stall, either in responding or in reading an upload.
	timeout time.Duration
	// end is the overall deadline, or zero if there is none.
	end time.Time
	// longestGap is Config.longestPoll.
	longestGap time.Duration

	// hints queues the interim responses to forward. hintsMu is never held while calling a client.
	hintsMu sync.Mutex
	hints   []func()

	mu      sync.Mutex
	waiting bool
	upload  bool      // the request body is still being sent
	by      time.Time // deadline of the current wait, or zero
	look    time.Time // time of the next disconnect check
	gap     time.Duration
	timer   *time.Timer
	due     time.Time // when the timer fires, or zero if it is stopped
	ended   error
}

// begin starts a wait with the given deadline.
func (w *watchdog) begin(now, by time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting, w.by = true, by
	w.gap, w.look = minPollInterval, now.Add(minPollInterval)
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
func (w *watchdog) sending(server bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.upload {
		return
	}
	w.by = w.end
	if now := time.Now(); server {
		if by := now.Add(w.timeout); w.end.IsZero() || by.Before(w.end) {
			w.by = by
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
	w.waiting, w.upload = false, false
	if w.ended == nil && !w.end.IsZero() && !time.Now().Before(w.end) {
		return errTimeout
	}
	return w.ended
}

// arm ensures that the timer fires no later than needed. If the timer fires early, the check method rearms it.
// This is cheaper than resetting the timer for each of a request's many short waits.
func (w *watchdog) arm(now time.Time) {
	next := w.by
	if w.client != nil && (next.IsZero() || w.look.Before(next)) {
		next = w.look
	}
	if next.IsZero() || !w.due.IsZero() && !next.Before(w.due) {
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
	if !w.by.IsZero() && !now.Before(w.by) {
		w.fail(errTimeout)
		return
	}
	if w.client != nil && !now.Before(w.look) {
		left, again := w.client.Look()
		if left {
			w.fail(ErrLeft)
			return
		}
		if again == 0 {
			w.gap = min(2*w.gap, w.longestGap)
			again = w.gap
		}
		w.look = now.Add(again)
	}
	w.arm(now)
}

func (w *watchdog) fail(err error) {
	w.ended = err
	w.cancel()
}

// cut implements exchange.
func (w *watchdog) cut() { w.cancel() }

// tell queues a function that writes to the client, so that it runs during the current wait. It does not block.
func (w *watchdog) tell(f func()) {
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
	w.waiting, w.client = false, nil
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
func (s *BackendSession) Begin(ended func()) { s.ended, s.uses = ended, 1 }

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
