package waitroom

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// queue holds the requests that wait for one counter, in the order of their arrival.
type queue struct {
	quota.Queue
	waiters []*waiter
	// front is how many of the first waiters may ask.
	front int
	// due is when the counter will have dueUnits, which it lacked for the latest request that asked. It is zero if they may come
	// back at any time.
	due      time.Time
	dueUnits uint64
}

// waiter is a request in a queue. Its fields are protected by the room's lock.
type waiter struct {
	units    uint64
	deadline time.Time
	// wake is signaled when the waiter has reached the front or has been dismissed.
	wake chan struct{}
	// dismissed is set if the waiter's units won't be there by its deadline, and retryAfter then says how far away they are.
	dismissed  bool
	retryAfter time.Duration
}

// dueOf returns the value of queue.due after a rejection.
func dueOf(v *quota.Verdict) time.Time {
	if v.Reason == quota.Reserved {
		return time.Time{}
	}
	return time.Now().Add(v.RetryAfter)
}

// dismissLate removes the waiters whose units won't be available in time, even if no other node takes any. The caller holds
// the lock.
func (r *Room) dismissLate(q *queue) {
	if q.due.IsZero() || len(q.waiters) == 0 {
		return
	}

	firstUnits := q.waiters[0].units
	unitsAhead := uint64(0)
	r.remove(q, func(w *waiter) bool {
		if w.units < q.dueUnits && !q.Limit.IsBucket() { // it may fit into what the window has left
			return false
		}

		// The first waiter's units arrive at q.due, and everything beyond them takes longer.
		due := q.dueAfter(max(unitsAhead+w.units, firstUnits) - firstUnits)
		if due.After(w.deadline) {
			w.dismissed = true
			w.retryAfter = max(time.Until(due), 1)
			w.signal()
			return true
		}
		unitsAhead += w.units
		return false
	})
}

// dueAfter returns the earliest time at which the counter can have gained the given units since q.due. To avoid an
// overflow, it looks no further ahead than just past the longest possible wait.
func (q *queue) dueAfter(units uint64) time.Time {
	maxSteps := uint64(quota.MaxWaitMillis*time.Millisecond/q.Interval) + 1
	steps := min(units/q.Step, maxSteps)
	return q.due.Add(time.Duration(steps) * q.Interval)
}

// remove takes waiters out of a queue, and wakes those at its front. The caller holds the lock.
func (r *Room) remove(q *queue, leaves func(*waiter) bool) {
	kept := q.waiters[:0]
	for _, w := range q.waiters {
		if !leaves(w) {
			kept = append(kept, w)
		}
	}
	removed := len(q.waiters) - len(kept)
	if removed == 0 {
		return
	}

	clear(q.waiters[len(kept):])
	q.waiters = kept
	r.waiting.Add(int64(-removed))
	if len(kept) == 0 {
		delete(r.queues, q.Counter)
	}
	q.wakeFront()
}

// wakeFront wakes the waiters that may ask. The caller holds the lock.
func (q *queue) wakeFront() {
	for _, w := range q.waiters[:min(len(q.waiters), q.front)] {
		w.signal()
	}
}

func (w *waiter) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}
