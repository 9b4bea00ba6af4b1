package plugin

import (
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/upstream"
)

// slotQueue looks after a request that may have to wait for a concurrency slot. The zero value does nothing.
type slotQueue struct {
	exchange *Exchange
	// customer is set if the request's body counts towards the bound on waiting bodies. That applies to prompts, which
	// are held whole.
	customer         string
	queued, outdated bool
}

func (q *slotQueue) begin(e *Exchange) {
	q.exchange = e
	e.accounting()
	if e.LLM != nil {
		q.customer = e.customer()
	}
}

// mayStay reports whether the request may remain in the queue. It runs concurrently with Slots.Enter, so it must not use
// the buffer of Exchange.CallerBy.
func (q *slotQueue) mayStay() bool {
	e := q.exchange
	if !q.queued {
		q.queued = true
		e.state.accounts.charge.BeginQueue() // even a request that may not stay can have to wait for the log

		if q.customer != "" && !e.Bodies.BeginWait(q.customer) {
			return false
		}
	}

	q.outdated = e.Route.HasChanged()
	return !q.outdated
}

func (q *slotQueue) end() {
	if q.queued {
		q.exchange.state.accounts.charge.EndQueue()
		q.exchange.Bodies.EndWait()
	}
}

// isOutdated reports whether a deploy has changed the request's route during its wait.
func (q *slotQueue) isOutdated(waited time.Duration) bool {
	return q.outdated || (q.exchange != nil && waited > 0 && q.exchange.Route.HasChanged())
}

// disconnectWatcher detects a client that disconnects while its request is waiting for a slot.
type disconnectWatcher struct {
	client upstream.Client

	mu      sync.Mutex
	gone    chan struct{}
	timer   *time.Timer
	mayStay func() bool
	queued  bool
	left    bool
	stopped bool
}

const (
	// queuedAfter is how long a request must have waited to count as queued.
	queuedAfter = 100 * time.Millisecond
	// lookEvery is the interval between a queued request's disconnect checks.
	lookEvery = 500 * time.Millisecond
)

// watch returns a channel that is closed when the client disconnects or mayStay returns false. Once the request counts as
// queued, mayStay is called regularly on behalf of its goroutine.
func (w *disconnectWatcher) watch(mayStay func() bool) <-chan struct{} {
	w.gone = make(chan struct{})
	w.mayStay = mayStay

	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(queuedAfter, w.look)
	return w.gone
}

// look calls Client.Look on behalf of the request's goroutine, which is blocked.
func (w *disconnectWatcher) look() {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.stopped {
		return
	}
	if !w.mayStay() {
		close(w.gone)
		return
	}
	if !w.queued {
		w.queued = true
		w.timer.Reset(lookEvery - queuedAfter)
		return
	}

	left, again := w.client.Look()
	if left {
		w.left = true
		close(w.gone)
		return
	}

	if again == 0 {
		again = lookEvery
	}
	w.timer.Reset(again)
}

// stop stops watching and reports whether the client has disconnected. If its argument is true, it first checks
// one last time, in case the client has disconnected since the previous check.
func (w *disconnectWatcher) stop(checkAgain bool) (left bool) {
	if w.timer == nil {
		return false
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	w.timer.Stop()
	if checkAgain && !w.left {
		w.left = hasLeft(w.client)
	}
	return w.left
}
