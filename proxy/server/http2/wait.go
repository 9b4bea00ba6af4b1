package http2

import (
	"sync"
	"time"
)

// wait limits how long a stream waits for its client. The deadlines of net/http are not enough, for
// two reasons. First, a deadline that has passed cannot be moved, so the deadline would also end a
// stream that waits for the backend. Second, each change of a deadline is a message to the
// goroutine that serves the connection.
type wait struct {
	// end ends the wait. end is called while the stream waits.
	end   func()
	timer *time.Timer

	mu sync.Mutex
	by time.Time // zero if the stream does not wait
}

func newWait(end func()) *wait {
	w := &wait{end: end}
	w.timer = time.AfterFunc(time.Hour, w.check)
	w.timer.Stop()
	return w
}

// start begins a wait that may last for d. stop ends it.
func (w *wait) start(d time.Duration) {
	w.mu.Lock()
	w.by = time.Now().Add(d)
	w.mu.Unlock()
	w.timer.Reset(d)
}

func (w *wait) stop() {
	w.timer.Stop()
	w.mu.Lock()
	w.by = time.Time{}
	w.mu.Unlock()
}

// check runs when the timer expires. The wait may have ended before.
func (w *wait) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.by.IsZero() && !time.Now().Before(w.by) {
		w.end()
	}
}
