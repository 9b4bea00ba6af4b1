package upstream

import (
	"context"
	"sync"
	"time"
)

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
