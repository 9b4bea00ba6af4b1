package upstream

import (
	"context"
	"sync"
	"time"
)

// watch ends a request on a shared connection if a wait for the backend takes too long, or if the
// client has disconnected. Only one goroutine begins and ends the waits.
type watch struct {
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
func (w *watch) begin(now, by time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting, w.by = true, by
	w.gap, w.look = firstLook, now.Add(firstLook)
	w.arm(now)
}

// beginUpload begins the wait for the response to a request whose body is still arriving. The end
// of this wait depends on the side that the gateway waits for, see sending.
func (w *watch) beginUpload() {
	w.mu.Lock()
	w.upload = true
	w.mu.Unlock()
	w.begin(time.Now(), w.end)
}

// sending says which side the upload waits for: the backend if server is true, else the client.
func (w *watch) sending(server bool) {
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
func (w *watch) pause() error {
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
func (w *watch) arm(now time.Time) {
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
func (w *watch) check() {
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

func (w *watch) fail(err error) {
	w.ended = err
	w.cancel()
}

// cut implements exchange.
func (w *watch) cut() { w.cancel() }

// tell runs f during the wait, to pass something to the client. tell itself does not wait for the
// client.
func (w *watch) tell(f func()) {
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

func (w *watch) passHints() {
	w.hintsMu.Lock()
	hints := w.hints
	w.hints = nil
	w.hintsMu.Unlock()
	for _, f := range hints {
		f()
	}
}

// stop ends the watch and cancels the request.
func (w *watch) stop() {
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
