package waitroom

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// bucket is a token bucket that takes a round trip to decide.
type bucket struct {
	limit               quota.Limit
	interval, roundTrip time.Duration
	burst               int
	// cost is what the room is told that a request costs.
	cost uint64

	mu   sync.Mutex
	full time.Time
	// reserved and failing reject requests temporarily, and leave them undecided.
	reserved, failing bool
}

func newBucket(interval time.Duration, burst int, wait time.Duration) *bucket {
	return &bucket{limit: quota.Limit{Wait: uint32(wait.Milliseconds())}, interval: interval, burst: burst, cost: 1, roundTrip: time.Millisecond}
}

// debt returns how long the bucket takes to fill. The caller holds the lock.
func (b *bucket) debt() time.Duration { return max(time.Until(b.full), 0) }

func (b *bucket) set(field *bool, value bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	*field = value
}

func (b *bucket) Take(*quota.Request) (quota.Verdict, error) {
	time.Sleep(b.roundTrip)
	b.mu.Lock()
	defer b.mu.Unlock()
	switch wait := b.debt() - time.Duration(b.burst-1)*b.interval; {
	case b.failing:
		return quota.Verdict{}, errors.New("undecided")
	case b.reserved:
		return quota.Verdict{By: &b.limit, Reason: quota.Reserved, RetryAfter: quota.RejectedForNow}, nil
	case wait > 0:
		return quota.Verdict{By: &b.limit, RetryAfter: wait}, nil
	}
	b.full = time.Now().Add(b.debt() + b.interval)
	return quota.Verdict{Admitted: true}, nil
}

func (b *bucket) Queues(_ *quota.Request, into []quota.Queue) []quota.Queue {
	b.mu.Lock()
	defer b.mu.Unlock()
	left := max(time.Duration(b.burst)*b.interval-b.debt(), 0) / b.interval
	return append(into, quota.Queue{Limit: &b.limit, Units: b.cost, Left: uint64(left), Step: 1, Interval: b.interval})
}

type client struct {
	left   atomic.Bool
	waited bool
	// The outcome is valid once the request has ended.
	verdict quota.Verdict
	err     error
	took    time.Duration
	ended   time.Time
}

func (c *client) BeginWait(*quota.Request, quota.Verdict) error {
	c.waited = true
	return nil
}

var errLeft = errors.New("the client has left")

func (c *client) Check() error {
	if c.left.Load() {
		return errLeft
	}
	return nil
}

// send starts requests one gap apart. The function that it returns waits for them.
func send(room *Room, b *bucket, n int, gap time.Duration) ([]*client, func()) {
	var wg sync.WaitGroup
	clients := make([]*client, n)
	for i := range clients {
		c := new(client)
		clients[i] = c
		wg.Go(func() {
			begun := time.Now()
			c.verdict, c.err = room.Take(b, new(quota.Request), c)
			c.took, c.ended = time.Since(begun), time.Now()
		})
		time.Sleep(gap)
	}
	return clients, wg.Wait
}

func TestOrderAndEarlyRejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		room := New(nil)
		clients, wait := send(room, newBucket(100*time.Millisecond, 1, 550*time.Millisecond), 10, 2*time.Millisecond)
		wait()
		for i, c := range clients {
			switch {
			case c.verdict.Admitted != (i < 6) || c.err != nil:
				t.Errorf("request %d: %+v, %v", i, c.verdict, c.err)
			case i >= 6 && (c.took > time.Millisecond || c.verdict.RetryAfter < 500*time.Millisecond):
				t.Errorf("request %d can't be served in time, but got %+v after %v", i, c.verdict, c.took)
			case i > 0 && i < 6 && !c.ended.After(clients[i-1].ended):
				t.Errorf("request %d has overtaken the one before it", i)
			}
		}
		if room.Waiting() != 0 || len(room.queues) != 0 {
			t.Errorf("%d requests and %d queues are left", room.Waiting(), len(room.queues))
		}
	})
}

func TestFastLimitDrainsItsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(time.Millisecond, 50, 3*time.Second)
		b.roundTrip = 5 * time.Millisecond // one request at a time would manage a fifth of the rate
		clients, wait := send(New(nil), b, 2000, 100*time.Microsecond)
		wait()
		if i := slices.IndexFunc(clients, func(c *client) bool { return !c.verdict.Admitted }); i >= 0 {
			t.Errorf("request %d was rejected after %v", i, clients[i].took)
		}
	})
}

func TestReservations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(time.Hour, 3, 500*time.Millisecond)
		b.reserved = true
		clients, wait := send(New(nil), b, 5, 10*time.Millisecond)
		b.set(&b.reserved, false)
		wait()
		for i, c := range clients {
			if c.verdict.Admitted != (i < 3) || c.took > 200*time.Millisecond {
				t.Errorf("request %d got %+v after %v", i, c.verdict, c.took)
			}
		}
	})
}

func TestRequestLargerThanAnyWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(time.Second, 1, time.Minute)
		b.reserved, b.cost = true, 2
		clients, wait := send(New(nil), b, 1, 0)
		wait()
		if clients[0].waited {
			t.Errorf("the request has blocked the queue for %v", clients[0].took)
		}
	})
}

func TestWaitRunsOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(time.Second/2, 1, 2*time.Second)
		clients, wait := send(New(nil), b, 3, 10*time.Millisecond)
		b.set(&b.failing, true)
		wait()
		for _, c := range clients[1:] {
			if c.verdict.Admitted || c.err != nil || c.verdict.By == nil || c.took.Round(100*time.Millisecond) != 2*time.Second {
				t.Errorf("got %+v and %v after %v, want an ordinary rejection after the wait", c.verdict, c.err, c.took)
			}
		}
	})
}

func TestEndBy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		room := New(nil)
		clients, wait := send(room, newBucket(time.Second, 1, time.Minute), 6, 10*time.Millisecond)
		room.EndBy(time.Now().Add(2500 * time.Millisecond))
		wait()
		for i, c := range clients {
			if c.verdict.Admitted != (i < 3) || i >= 3 && c.took > 100*time.Millisecond {
				t.Errorf("request %d got %+v after %v", i, c.verdict, c.took)
			}
		}
	})
}

func TestClientLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clients, wait := send(New(nil), newBucket(100*time.Millisecond, 1, time.Second), 3, 10*time.Millisecond)
		clients[1].left.Store(true)
		wait()
		if clients[1].err != errLeft || !clients[2].verdict.Admitted || clients[2].took > 100*time.Millisecond {
			t.Errorf("the client that left got %v, and the next one %+v after %v", clients[1].err, clients[2].verdict, clients[2].took)
		}
	})
}

func TestQueueIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		room, b := New(nil), newBucket(time.Hour, 1, time.Second)
		b.reserved = true
		_, wait := send(room, b, MaxQueued+3, 0)
		time.Sleep(5 * time.Millisecond)
		if room.Waiting() != MaxQueued || room.TurnedAway() != 3 {
			t.Errorf("%d requests wait, and %d were turned away", room.Waiting(), room.TurnedAway())
		}
		wait()
	})
}

// window is a monthly limit whose free units are reserved until settled is set.
type window struct {
	limit   quota.Limit
	left    uint32
	settled atomic.Bool
}

func (w *window) Take(r *quota.Request) (quota.Verdict, error) {
	switch {
	case !w.settled.Load():
		return quota.Verdict{By: &w.limit, Reason: quota.Reserved, RetryAfter: quota.RejectedForNow}, nil
	case r.Units > w.left:
		return quota.Verdict{By: &w.limit, RetryAfter: 24 * time.Hour}, nil
	}
	return quota.Verdict{Admitted: true}, nil
}

func (w *window) Queues(r *quota.Request, into []quota.Queue) []quota.Queue {
	return append(into, quota.Queue{Limit: &w.limit, Units: uint64(r.Units), Step: 1000, Interval: 30 * 24 * time.Hour})
}

func TestSmallRequestOutlastsALargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		room := New(nil)
		var wg sync.WaitGroup
		w := &window{limit: quota.Limit{Wait: 30_000}, left: 50}
		for _, units := range []uint32{100, 10} {
			wg.Go(func() {
				v, err := room.Take(w, &quota.Request{Units: units}, new(client))
				if err != nil || v.Admitted != (units <= w.left) {
					t.Errorf("a request for %d units got %+v, %v", units, v, err)
				}
			})
			synctest.Wait()
		}
		w.settled.Store(true)
		wg.Wait()
	})
}

func TestOutlastingIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		room, w := New(nil), new(window)
		reserved, _ := w.Take(nil)

		var wg sync.WaitGroup
		for _, api := range append(slices.Repeat([]string{"busy"}, MaxQueued+3), "other") {
			wg.Go(func() {
				_, _ = room.Outlast(w, &quota.Request{API: api}, new(client), reserved, time.Now().Add(minBackoff))
			})
		}
		synctest.Wait()
		if room.Waiting() != MaxQueued+1 || room.TurnedAway() != 3 {
			t.Errorf("%d requests wait, and %d were turned away", room.Waiting(), room.TurnedAway())
		}

		wg.Wait()
		if room.Waiting() != 0 || len(room.outlasting) != 0 {
			t.Errorf("%d requests and %d counters are left", room.Waiting(), len(room.outlasting))
		}
	})
}
