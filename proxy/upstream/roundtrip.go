package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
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
func (s *Server) attempt(req *Request, a *Response, deadline time.Time) (what delivery, err error) {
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

// receiveBody holds the body, or leaves the body in a.Coming.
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

// collect reads the body. The error is io.EOF at the end of the body, and nil if the body has more
// than limit bytes. The bytes are in a.Body or, if a.Body is too small, in h.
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

// watchdog ends a request on a shared connection if a wait for the backend takes too long, or if the
// client has disconnected. Only one goroutine begins and ends the waits.
type watchdog struct {
	client Client
	cancel context.CancelFunc // ends the request
	// timeout is how long the backend may be silent, or may accept no bytes of an upload.
	timeout time.Duration
	// end is the deadline of the whole call. The zero Time: there is no deadline.
	end time.Time

	// hints are the interim responses that still have to be passed on. hintsMu is only held for a
	// moment, and never while a client is called.
	hintsMu sync.Mutex
	hints   []func()

	mu      sync.Mutex
	waiting bool
	upload  bool      // the request body is still being sent
	by      time.Time // the end of the wait; the zero Time: no end
	look    time.Time // the time of the next Client.Look
	gap     time.Duration
	timer   *time.Timer
	due     time.Time // when the timer fires; the zero Time: the timer is stopped
	ended   error
}

// begin begins a wait. by is the end of the wait.
func (w *watchdog) begin(now, by time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting, w.by = true, by
	w.gap, w.look = firstLook, now.Add(firstLook)
	w.arm(now)
}

// beginUpload begins the wait for the response to a request whose body is still arriving. The end
// of this wait depends on the side that the gateway waits for, see sending.
func (w *watchdog) beginUpload() {
	w.mu.Lock()
	w.upload = true
	w.mu.Unlock()
	w.begin(time.Now(), w.end)
}

// sending says which side the upload waits for: the backend if server is true, else the client.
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

// pause ends a wait. If the watch has ended the request, pause returns the reason. nil means that
// the error from the backend is the real reason. pause also returns errTimeout if the deadline of
// the call has passed: a backend with the same time limit may end the request a moment before the
// timer fires.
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

// arm makes sure that the timer fires in time. The timer may fire too early, and check then sets
// the timer again. This saves work: a request has many waits, and most waits are short.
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

// check runs when the timer fires. check calls Client.Look under the lock. For the client, this is
// the same as a call from the waiting goroutine.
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
			w.gap = min(2*w.gap, longestInterval)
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

// tell runs f during the wait, to pass something to the client. tell itself does not wait for the
// client.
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

// stop ends the watch and cancels the request.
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

// BackendSession is the time that a call spends with its backends: from before the first byte until the last
// connection of the call is idle or closed. Retries belong to the same Stay, and so do streams and
// tunnels that go on after Do. A nil Stay watches nothing. The methods may be called at the same
// time.
type BackendSession struct {
	ended func()

	mu sync.Mutex
	// uses counts the exchanges whose connection is neither idle nor closed, and one more until Done.
	uses int
	// cut is true after Cut. running is the exchange that Cut must end; nil: there is none.
	cut     bool
	running exchange
}

// exchange is a request with its response on one connection.
type exchange interface {
	// cut makes the exchange fail at once. cut must not block.
	cut()
}

// ErrCut is the error of a call that Stay.Cut has ended. The backend is not at fault.
var ErrCut = errors.New("the gateway has ended the call")

// Begin begins the stay of a call. ended is called once, when the stay is over.
func (s *BackendSession) Begin(ended func()) { s.ended, s.uses = ended, 1 }

// Done says that Do will not be called again. The stay lasts until the last response has ended.
func (s *BackendSession) Done() { s.leave() }

// Cut ends the call: the running request or response fails, and no other request begins. Cut may be
// called after the end of the stay.
func (s *BackendSession) Cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut = true
	if s.running != nil {
		s.running.cut()
	}
}

// wasCut reports whether the call must end.
func (s *BackendSession) wasCut() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cut
}

// enter notes that e is about to send its first byte. The result is false if the call must end: e
// must not send anything.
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

// detach protects the connection of the running exchange from Cut, before other calls get it. The
// result is true if Cut has already closed the connection.
func (s *BackendSession) detach() (cut bool) {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = nil
	return s.cut
}

// leave notes that the connection of an exchange is idle or closed.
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

// explain returns ErrCut in place of the error that Cut has caused.
func (s *BackendSession) explain(err error) error {
	if err != nil && s.wasCut() {
		return ErrCut
	}
	return err
}
