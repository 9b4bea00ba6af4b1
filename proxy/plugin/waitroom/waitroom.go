// Package waitroom holds the requests that wait for a limit's units, as nginx's limit_req does without nodelay.
//
// Waiting is not part of the count. A waiter has nothing, and simply asks again when its units may be there, so every guarantee
// of the limit still applies. The room only decides who asks next: each counter has a queue on each node, and only the
// requests at its front ask.
//
// When several nodes wait for the same counter, a node that has had more than its share yields to the others for a
// while, so that the one nearest to the leader doesn't get all the units. See fairness.go.
package waitroom

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

const (
	// MaxWaiting is the most requests that wait on one node, and MaxQueued the most that wait for one counter.
	MaxWaiting = 1 << 14
	MaxQueued  = 1 << 12
	// Units can come back before they are due, so the front of a queue asks at intervals that double from minBackoff to
	// maxBackoff. Most of those attempts are rejected in memory.
	minBackoff = 10 * time.Millisecond
	maxBackoff = 200 * time.Millisecond
	// clientCheckInterval is the interval at which a waiter checks on its client.
	clientCheckInterval = 500 * time.Millisecond
	// One request at a time can't keep up with a fast limit, because each may take a round trip. In a long queue, one
	// request in frontShare asks at once, up to maxFront, if the counter is known to have units for them.
	frontShare = 8
	maxFront   = 64
)

// Limits decides requests. It must be safe for concurrent use.
type Limits interface {
	// Take counts a request against the limits that apply at its stage, and decides whether to admit it. It
	// blocks until there is a decision or the configured timeout expires. After an error, the request may or
	// may not have been counted.
	Take(*quota.Request) (quota.Verdict, error)
	// Queues appends the request's counters whose limits let it wait. It does not block.
	Queues(*quota.Request, []quota.Queue) []quota.Queue
}

// Client is the client of a request. The room calls it from the request's goroutine.
type Client interface {
	// BeginWait is called once, before the request joins a queue. It may block, and change the request. If it returns
	// ErrNoRoom, the request gets the verdict that it would have waited out.
	BeginWait(*quota.Request, quota.Verdict) error
	// Check returns an error if the request must stop waiting, for example because its client has disconnected.
	Check() error
}

// ErrNoRoom means that a request holds too much memory to wait.
var ErrNoRoom = errors.New("too many requests are waiting")

// Room holds a node's waiting requests. Its methods may be called concurrently.
type Room struct {
	waiting, turnedAway atomic.Int64

	// The reporter goroutine compares this node's shares with the other nodes'. It runs, with reporting set, until there
	// are no shares left or ctx is canceled.
	turns     Turns
	reporter  sync.WaitGroup
	reporting atomic.Bool
	ctx       context.Context
	cancel    context.CancelFunc

	mu     sync.Mutex
	queues map[quota.ID]*queue
	shares map[quota.ID]*share
	// outlasting counts the requests in Outlast.
	outlasting map[counterName]int
	// stopsAt is the latest time until which anything waits. It is zero unless the node is stopping.
	stopsAt time.Time
}

// New returns an empty Room. If turns is nil, the node doesn't take turns with others.
func New(turns Turns) *Room {
	r := &Room{
		turns:      turns,
		queues:     map[quota.ID]*queue{},
		shares:     map[quota.ID]*share{},
		outlasting: map[counterName]int{},
	}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Close stops taking turns with other nodes.
func (r *Room) Close() {
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.reporter.Wait()
}

// Waiting returns the number of requests that are waiting.
func (r *Room) Waiting() int64 { return r.waiting.Load() }

// TurnedAway returns the number of requests that were rejected because too many were waiting.
func (r *Room) TurnedAway() int64 { return r.turnedAway.Load() }

// EndBy ends all waits by the given time, so that a node that is stopping can reject those requests rather than cut them off.
func (r *Room) EndBy(t time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.stopsAt = t
	for _, q := range r.queues {
		for _, w := range q.waiters {
			r.shorten(w)
			w.signal()
		}
		r.dismissLate(q)
	}
}

// shorten applies Room.stopsAt to a waiter. The caller holds the lock.
func (r *Room) shorten(w *waiter) {
	if !r.stopsAt.IsZero() && r.stopsAt.Before(w.deadline) {
		w.deadline = r.stopsAt
	}
}

// Take is like Limits.Take, except that the request waits if the limit that rejects it allows that and will have its units in
// time. Once it has waited, it returns only the client's errors.
func (r *Room) Take(limits Limits, request *quota.Request, client Client) (quota.Verdict, error) {
	var counters []quota.Queue
	if r.waiting.Load() > 0 || r.reporting.Load() {
		counters = limits.Queues(request, nil)
		if q, ok := r.contendedCounter(counters); ok {
			behind := quota.Verdict{
				Reason: quota.Queued, RetryAfter: quota.RejectedForNow, ByCaller: true, By: q.Limit, Scope: q.Scope,
			}
			return r.wait(limits, request, client, behind)
		}
	}

	v, err := limits.Take(request)
	if v.Admitted && counters != nil {
		r.recordAdmission(counters, false)
	}
	if err != nil || !allowsWait(&v) {
		return v, err
	}
	return r.wait(limits, request, client, v)
}

// allowsWait reports whether a verdict is a rejection that the request may wait out.
func allowsWait(v *quota.Verdict) bool {
	return !v.Admitted && v.By != nil && v.By.Wait > 0 && !v.Insufficient && v.Reason != quota.ExceedsBurst
}

// contendedCounter returns a counter of the request for which others are already waiting. It returns false if the
// request is bound to be rejected anyway, because it would otherwise take the place of one that can be served.
func (r *Room) contendedCounter(counters []quota.Queue) (quota.Queue, bool) {
	if len(counters) == 0 || counters[0].InVain {
		return quota.Queue{}, false
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, q := range counters {
		if r.queues[q.Counter] != nil || r.shares[q.Counter].yields() {
			return q, true
		}
	}
	return quota.Queue{}, false
}

// counterOf returns the request's counter under a limit, unless a deploy has just removed that.
func counterOf(counters []quota.Queue, limit *quota.Limit) (quota.Queue, bool) {
	i := slices.IndexFunc(counters, func(q quota.Queue) bool { return q.Limit == limit })
	if i < 0 {
		i = slices.IndexFunc(counters, func(q quota.Queue) bool { return q.Limit.Name() == limit.Name() })
	}
	if i < 0 {
		return quota.Queue{}, false
	}
	return counters[i], true
}

// visit is one request's stay in the room.
type visit struct {
	room    *Room
	limits  Limits
	request *quota.Request
	client  Client
	// verdict is the latest one.
	verdict quota.Verdict
	// yields is set if it was still another node's turn when the request last looked.
	yields bool
}

// hasAsked reports whether the verdict comes from the limits.
func (s *visit) hasAsked() bool { return s.verdict.Reason != quota.Queued }

// beginWait tells the client of its request's first wait, and reports whether the request may wait.
func (r *Room) beginWait(request *quota.Request, client Client, v quota.Verdict) (bool, error) {
	if request.Waited {
		return true, nil
	}

	err := client.BeginWait(request, v)
	if err == ErrNoRoom {
		r.turnedAway.Add(1)
		return false, nil
	}
	request.Waited = true
	return err == nil, err
}

// wait takes a request through the queue of each limit that rejects it.
func (r *Room) wait(limits Limits, request *quota.Request, client Client, v quota.Verdict) (quota.Verdict, error) {
	s := &visit{room: r, limits: limits, request: request, client: client, verdict: v}
	arrived := time.Now()

	for allowsWait(&s.verdict) {
		counter, ok := counterOf(limits.Queues(request, nil), s.verdict.By)
		if !ok {
			break
		}
		if !counter.Limit.IsBucket() && counter.Units > counter.Step { // no window could ever admit it
			break
		}

		deadline := arrived.Add(time.Duration(counter.Limit.Wait) * time.Millisecond)
		if s.hasAsked() && dueOf(&s.verdict).After(deadline) {
			break
		}
		mayWait, err := r.beginWait(request, client, s.verdict)
		if !mayWait {
			return s.verdict, err
		}

		w := &waiter{units: counter.Units, deadline: deadline, wake: make(chan struct{}, 1)}
		q := s.enqueue(counter, w)
		if q == nil {
			break
		}
		movesOn, err := s.waitInQueue(q, w)
		if err != nil || !movesOn {
			return s.verdict, err
		}
	}
	return s.verdict, nil
}

// enqueue adds a waiter to a counter's queue. It returns nil if the waiter can't be served in time, or if there is no
// room.
func (s *visit) enqueue(counter quota.Queue, w *waiter) *queue {
	s.room.mu.Lock()
	defer s.room.mu.Unlock()

	q := s.room.queues[counter.Counter]
	if q == nil {
		q = &queue{front: 1}
	}
	q.Queue = counter
	if s.hasAsked() && len(q.waiters) == 0 {
		q.due = dueOf(&s.verdict)
		q.dueUnits = w.units
	}

	if len(q.waiters) >= MaxQueued || s.room.waiting.Load() >= MaxWaiting {
		s.room.turnedAway.Add(1)
		return nil
	}

	s.room.queues[counter.Counter] = q
	q.waiters = append(q.waiters, w)
	s.room.waiting.Add(1)
	s.room.shorten(w)
	s.room.dismissLate(q)
	if w.dismissed {
		s.verdict.RetryAfter = max(s.verdict.RetryAfter, w.retryAfter)
		return nil
	}

	s.room.trackShare(counter)
	if s.hasAsked() {
		s.room.shares[counter.Counter].recordRejection()
	}
	return q
}

// waitInQueue keeps a request in a queue until it has its verdict, or moves on because another limit has rejected it.
func (s *visit) waitInQueue(q *queue, w *waiter) (movesOn bool, err error) {
	limit := s.verdict.By
	unitsLeft := uint64(0)
	defer func() { s.room.dequeue(q, w, unitsLeft) }()

	pause := time.Duration(0)
	backoff := minBackoff
	if s.hasAsked() {
		pause = min(s.verdict.RetryAfter, backoff)
	}

	for ; ; backoff = min(2*backoff, maxBackoff) {
		asks, err := s.awaitTurn(q, w, pause)
		if !asks {
			return false, err
		}

		v, err := s.limits.Take(s.request)
		if err != nil { // the cluster may decide before the wait is over, and the request must not fail open
			pause = backoff
			continue
		}

		s.verdict = v
		pause = min(v.RetryAfter, backoff)
		if v.Admitted {
			counters := s.limits.Queues(s.request, nil)
			s.room.recordAdmission(counters, s.yields)
			counter, _ := counterOf(counters, limit)
			unitsLeft = counter.Left
		}

		if !allowsWait(&v) || v.By.Name() != limit.Name() {
			return allowsWait(&v), nil
		}
		s.recordRejection(q, w)
	}
}

// recordRejection notes that the queue's limit has rejected the request.
func (s *visit) recordRejection(q *queue, w *waiter) {
	s.room.mu.Lock()
	defer s.room.mu.Unlock()

	q.front = 1
	q.due = dueOf(&s.verdict)
	q.dueUnits = w.units
	s.room.shares[q.Counter].recordRejection()
	s.room.dismissLate(q)
}

// dequeue removes a waiter unless it was dismissed. The counter is known to have the given units left.
func (r *Room) dequeue(q *queue, w *waiter, left uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if left > 0 {
		servable := int(min(left/w.units, maxFront))
		q.front = max(min(servable, len(q.waiters)/frontShare), 1)
	}
	r.remove(q, func(other *waiter) bool { return other == w })
}

// awaitTurn blocks for the pause, and until the waiter is at the front. It returns false if the request must not ask
// again, because it was dismissed, its time is up or its client has left. If the deadline passes during the call, a
// waiter at the front gets one last attempt.
func (s *visit) awaitTurn(q *queue, w *waiter, pause time.Duration) (asks bool, err error) {
	begun := time.Now()
	timer := time.NewTimer(clientCheckInterval)
	defer timer.Stop()

	for {
		s.room.mu.Lock()
		deadline := w.deadline
		dismissed := w.dismissed
		retryAfter := w.retryAfter
		inFront := slices.Contains(q.waiters[:min(len(q.waiters), q.front)], w)
		s.yields = s.room.shares[q.Counter].yields()
		s.room.mu.Unlock()

		if dismissed {
			s.verdict.RetryAfter = retryAfter
			return false, nil
		}
		expiredOnEntry := !begun.Before(deadline)
		if err := s.client.Check(); err != nil || expiredOnEntry {
			return false, err
		}

		wait := time.Until(deadline)
		if inFront && s.yields {
			wait = min(wait, yieldTimeout-time.Since(begun))
		} else if inFront {
			wait = min(wait, pause-time.Since(begun))
		}
		if wait <= 0 {
			return inFront, nil
		}

		timer.Reset(min(wait, clientCheckInterval))
		select {
		case <-w.wake:
		case <-timer.C:
		}
	}
}
