package load

import (
	"sync/atomic"
	"time"
)

// pacer wakes an open loop's connections when their requests are due. Request i belongs to connection i modulo
// the connection count, so a single goroutine can wake any number of connections in order.
//
// Connections don't sleep on their own because the Go runtime waits in whole milliseconds, and so wakes an idle
// process up to 1 ms late. On two cores, Go timers sent requests in clumps and 0.6 ms late, and that delay
// counts as latency. An alarm (timerfd) sends them only 0.05 to 0.1 ms late. Waking for every request costs an
// extra 0.3 cores at 5,000 requests per second, including the CPU time of a no-op server. Spinning would take a
// whole core away from the gateway.
type pacer struct {
	rate    float64
	whole   time.Duration
	stopped *atomic.Bool
	// passed is the number of requests that have become due, as last seen by the pacer.
	passed  atomic.Int64
	waiters []waiter
}

// waiter is where a connection waits until its next request is due.
type waiter struct {
	// request is the index of the awaited request plus one, or 0 if the connection is not waiting.
	request atomic.Int64
	wake    chan struct{}
}

// minSleep is the pacer's minimum sleep. It limits the cost of wakeups at high rates, and delays requests by at most
// this much.
const minSleep = 100 * time.Microsecond

// longestSleep limits how long the pacer takes to notice that the load was stopped.
const longestSleep = 50 * time.Millisecond

func newPacer(p *Plan, stopped *atomic.Bool) *pacer {
	s := &pacer{rate: p.Rate, whole: p.whole(), stopped: stopped, waiters: make([]waiter, p.Connections)}
	for i := range s.waiters {
		s.waiters[i].wake = make(chan struct{}, 1)
	}
	return s
}

// due returns the scheduled time of request i.
func (s *pacer) due(i int64) time.Duration {
	return time.Duration(float64(i) / s.rate * float64(time.Second))
}

// run wakes waiting connections until the last request is due or the load is stopped. It leaves no connection
// waiting.
func (s *pacer) run(clock func() time.Duration, a *alarm) error {
	now := clock()
	for i := int64(0); ; {
		due := s.due(i)
		stop := s.stopped.Load()
		switch {
		case due >= s.whole && !stop:
			return nil
		case stop:
			s.releaseAll()
			return nil
		case due <= now:
			s.passed.Store(i + 1)
			s.release(i)
			i++
			continue
		}

		if err := a.sleep(min(max(due-now, minSleep), longestSleep)); err != nil {
			return err
		}
		now = clock()
	}
}

// release wakes the connection that is waiting for request i.
func (s *pacer) release(i int64) {
	p := &s.waiters[i%int64(len(s.waiters))]
	if p.request.CompareAndSwap(i+1, 0) {
		p.wake <- struct{}{}
	}
}

// releaseAll wakes all waiting connections.
func (s *pacer) releaseAll() {
	s.passed.Store(1<<63 - 1)
	for i := range s.waiters {
		if s.waiters[i].request.Swap(0) != 0 {
			s.waiters[i].wake <- struct{}{}
		}
	}
}

// wait blocks connection conn until its request i is due or the load is stopped.
func (s *pacer) wait(conn int, i int64) {
	p := &s.waiters[conn]
	p.request.Store(i + 1)
	// The pacer stores s.passed and then loads p.request. We store p.request and then load s.passed, so at
	// least one side sees the other's write.
	if s.passed.Load() > i && p.request.CompareAndSwap(i+1, 0) {
		return
	}
	<-p.wake
}
