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

func (q *slotQueue) begin(c *Exchange) {
	q.exchange = c
	c.accounting()
	if c.LLM != nil {
		q.customer = c.customer()
	}
}

// mayStay reports whether the request may remain in the queue. It runs concurrently with Slots.Enter, so it must not use
// the buffer of Exchange.CallerBy.
func (q *slotQueue) mayStay() bool {
	c := q.exchange
	if !q.queued {
		q.queued = true
		c.accounts.charge.BeginQueue() // even a request that may not stay can have to wait for the log

		if q.customer != "" && !c.Bodies.BeginWait(q.customer) {
			return false
		}
	}

	q.outdated = c.Route.HasChanged()
	return !q.outdated
}

func (q *slotQueue) end() {
	if q.queued {
		q.exchange.accounts.charge.EndQueue()
		q.exchange.Bodies.EndWait()
	}
}

// isOutdated reports whether a deploy has changed the request's route during its wait.
func (q *slotQueue) isOutdated(waited time.Duration) bool {
	return q.outdated || (q.exchange != nil && waited > 0 && q.exchange.Route.HasChanged())
}

// disconnectWatcher detects a client that disconnects while its request is waiting for a slot.
type disconnectWatcher struct {
	of upstream.Client

	mu      sync.Mutex
	gone    chan struct{}
	timer   *time.Timer
	mayStay func() bool
	queued  bool
	left    bool
	stopped bool
}

// A request counts as queued once it has waited queuedAfter. From then on, lookEvery is the interval between disconnect checks.
const queuedAfter, lookEvery = 100 * time.Millisecond, 500 * time.Millisecond

// watch returns a channel that is closed when the client disconnects or mayStay returns false. Once the request counts as
// queued, mayStay is called regularly on behalf of its goroutine.
func (l *disconnectWatcher) watch(mayStay func() bool) <-chan struct{} {
	l.gone, l.mayStay = make(chan struct{}), mayStay
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer = time.AfterFunc(queuedAfter, l.look)
	return l.gone
}

// look calls Client.Look on behalf of the request's goroutine, which is blocked.
func (l *disconnectWatcher) look() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		return
	}
	if !l.mayStay() {
		close(l.gone)
		return
	}
	if !l.queued {
		l.queued = true
		l.timer.Reset(lookEvery - queuedAfter)
		return
	}
	left, again := l.of.Look()
	if left {
		l.left = true
		close(l.gone)
		return
	}
	if again == 0 {
		again = lookEvery
	}
	l.timer.Reset(again)
}

// stop stops watching and reports whether the client has disconnected. If its argument is true, it first checks
// one last time, in case the client has disconnected since the previous check.
func (l *disconnectWatcher) stop(again bool) (left bool) {
	if l.timer == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopped = true
	l.timer.Stop()
	if again && !l.left {
		l.left = hasLeft(l.of)
	}
	return l.left
}
