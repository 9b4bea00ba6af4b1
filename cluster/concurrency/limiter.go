// Package concurrency enforces cluster-wide concurrency limits on one node.
//
// The replicated state machine in store/slots allocates slots to nodes, and this package hands the node's slots
// to its requests. It asks for more when requests are waiting, and releases slots when other nodes need them.
// See DESIGN.md.
package concurrency

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// The cluster frees a node's slots once it has heard nothing from the node for the Silence period. The node
// stops using them before that. It cancels its requests when the Lease period runs out, counting from when it
// sent its latest acknowledged batch.
const (
	Silence = 10 * time.Second
	Lease   = 8 * time.Second
	// renewal is the interval at which a node renews its slots.
	renewal = Lease / 4
	// waitingRenewal is the renewal interval while the node has waiting requests.
	waitingRenewal = time.Second
	// tick is how often the lease is checked.
	tick = 250 * time.Millisecond
	// idleTicks is how many ticks a node keeps unused slots.
	idleTicks = 4
)

// maxWaiting limits the number of waiting requests per node.
const maxWaiting = 10_000

// Limiter hands out slots to a node's requests. It is safe for concurrent use.
type Limiter struct {
	cfg   Config
	rules atomic.Pointer[map[string]*ownerLimits]
	wake  chan struct{}
	// inUse is closed when the first limit is deployed.
	inUse     chan struct{}
	inUseOnce sync.Once

	mu       sync.Mutex
	counters map[quota.ID]*localSlots
	// marked lists the counters to include in the next batch.
	marked []*localSlots
	// blocked contains the counters whose free slots are set aside for a node that may be paused. They are
	// reported at the next tick, which lets the log skip that node.
	blocked map[*localSlots]struct{}
	// process identifies this process and its latest batch. The incarnation is 0 until Resume.
	process slots.Process
	// responded is the sequence number of the latest acknowledged batch.
	responded uint64
	// sent is when the latest batch was first sent, and leaseExpiry is when the lease expires.
	sent, leaseExpiry time.Duration
	// passes is the head of the list of in-flight requests.
	passes pass
	// generation is incremented whenever the node loses its slots.
	generation uint32
	waiting    int
	ticks      int
}

// localSlots is this node's share of a counter.
type localSlots struct {
	id         quota.ID
	rule       *rule
	name       string // the caller's display name
	limitValue uint32 // from the caller's plan, or 0 without plans
	// held is the number of slots allocated to this node, and running is how many of them are in use. The peak
	// field is the recent peak of slots in use.
	held, running, peak uint32
	queue               []*waiter
	// seq is the latest batch that included this counter, and step is the latest change that the node has seen.
	// Older updates are ignored.
	seq, step uint64
	// othersWaiting is true while requests are waiting on other nodes, and othersSince is when the oldest one started
	// waiting.
	othersWaiting bool
	othersSince   time.Duration
	// asks is true if the next batch should ask whether all slots are taken.
	asks   bool
	marked bool
}

// waiter is a request that is waiting for a slot.
type waiter struct {
	slot    // set once the request has a slot
	request *slots.Request
	since   time.Duration
	// mayWait is true if the request keeps waiting even when all slots are taken.
	mayWait bool
	// seq is the first batch that reported the request.
	seq   uint64
	state outcome
	ready chan struct{} // closed when state is set
}

type outcome uint8

const (
	queued outcome = iota
	acquired
	rejected
	limitRemoved // the limit no longer exists
	undecided
)

func (w *waiter) finish(o outcome) {
	w.state = o
	close(w.ready)
}

// mark adds the counter to the next batch. The caller must hold l.mu, as it must for all the methods from here
// to Limiter.freeSlot.
func (l *Limiter) mark(c *localSlots) {
	if !c.marked {
		c.marked = true
		l.marked = append(l.marked, c)
		select {
		case l.wake <- struct{}{}:
		default:
		}
	}
}

// isValid reports whether the node's lease on its slots is still valid.
func (l *Limiter) isValid() bool { return l.cfg.Now() < l.leaseExpiry }

// othersFirst reports whether a free slot should go to another node rather than to a local request that started
// waiting at the given time.
func (s *localSlots) othersFirst(since time.Duration) bool {
	return s.othersWaiting && s.othersSince <= since-s.headStart()
}

// headStart is the advantage that local requests get over those on other nodes. A node with many slots favors its
// own requests slightly, so that it can reuse slots without writing to the log.
func (s *localSlots) headStart() time.Duration {
	if s.held >= leasedSlots {
		return 20 * time.Millisecond
	}
	return 0
}

// leasedSlots is the allocation at which a node starts to favor its own requests.
const leasedSlots = 32

// assignSlots hands free slots to waiting requests.
func (l *Limiter) assignSlots(c *localSlots) {
	for len(c.queue) > 0 && c.running < c.held && l.isValid() && !c.othersFirst(c.queue[0].since) {
		w := c.queue[0]
		l.dequeue(w)
		w.slot = l.takeSlot(c)
		w.finish(acquired)
		if len(c.queue) > 0 {
			l.mark(c) // report how long the next request has waited
		}
	}

	if c.othersWaiting && c.running < c.held {
		l.mark(c) // release the remaining slots
	}
}

// takeSlot takes a slot for a request.
func (l *Limiter) takeSlot(c *localSlots) slot {
	c.running++
	c.peak = max(c.peak, c.running)
	return slot{c, l.generation}
}

// enqueue adds a request to the end of the queue.
func (l *Limiter) enqueue(c *localSlots, mayWait bool) *waiter {
	w := &waiter{slot: slot{counter: c}, since: l.cfg.Now(), mayWait: mayWait, ready: make(chan struct{})}
	c.queue = append(c.queue, w)
	l.waiting++
	c.asks = true
	l.mark(c)
	return w
}

// dequeue removes a request from the queue.
func (l *Limiter) dequeue(w *waiter) {
	c := w.counter
	for i := range c.queue {
		if c.queue[i] == w {
			if i == 0 { // the common case, which must not copy a long queue
				c.queue[0] = nil
				c.queue = c.queue[1:]
			} else {
				c.queue = slices.Delete(c.queue, i, i+1)
			}
			l.waiting--
			return
		}
	}
}

// stopWaiting implements giveUp.
func (l *Limiter) stopWaiting(w *waiter) {
	if w.state != queued {
		return
	}

	heard := w.seq > 0 && w.seq <= l.responded
	if !heard && l.cfg.Now()-w.since < l.cfg.Wait {
		w.mayWait = false
		return
	}

	l.dequeue(w)
	l.mark(w.counter)
	if heard {
		w.finish(rejected)
	} else {
		w.finish(undecided)
	}
}

// freeSlot frees a slot.
func (l *Limiter) freeSlot(c *localSlots) {
	c.running--
	if c.othersWaiting || len(c.queue) > 0 {
		l.assignSlots(c)
	}
}

// ErrUndecided means that the cluster did not respond in time.
var ErrUndecided = errors.New("the cluster is unreachable, so the number of in-flight requests is unknown")

// retryAfter is the Retry-After value for rejected requests. It is fixed, because there is no way to predict
// when a slot will be free.
const retryAfter = time.Second

// pass holds the slots of an in-flight request. It is an element of the list Limiter.passes.
type pass struct {
	limiter    *Limiter
	prev, next *pass
	slots      []slot
	slotBuf    [2]slot // backing array for the slots slice, to avoid an allocation
	end        func()
	// failsOpen is true if the request may continue after losing its slots.
	failsOpen bool
}

// slot is a slot in use. It is valid only while its generation matches Limiter.generation.
type slot struct {
	counter    *localSlots
	generation uint32
}

// Enter blocks until the request has a slot in every limit that applies, or until one limit rejects it. It
// returns an error if the cluster can't decide.
func (l *Limiter) Enter(request *slots.Request) (slots.Verdict, error) {
	var buf [8]*rule
	rules := l.rulesFor(request, buf[:0])
	if len(rules) == 0 {
		return slots.Verdict{Admitted: true}, nil
	}

	e := l.newEntry(request, rules)
	for e.advance() {
		e.verdict.Waited += l.wait(e.waiter, e.rules[0], request.Gone)
	}
	return e.verdict, e.err
}

// entry tracks a request while it acquires its slots.
type entry struct {
	request *slots.Request
	pass    *pass
	// rules lists the limits for which the request still needs a slot. The waiter is queued on the first of
	// them.
	rules   []*rule
	waiter  *waiter
	verdict slots.Verdict
	err     error
}

func (l *Limiter) newEntry(request *slots.Request, rules []*rule) *entry {
	p := &pass{limiter: l, end: request.End, failsOpen: !request.FailClosed}
	p.slots = p.slotBuf[:0]
	return &entry{request: request, pass: p, rules: rules}
}

// advance acquires slots until the request has to wait, and returns false once the request is admitted or
// rejected. All requests acquire slots in the same order, which prevents deadlocks.
func (e *entry) advance() (waiting bool) {
	l := e.pass.limiter
	for ; len(e.rules) > 0; e.rules = e.rules[1:] {
		r := e.rules[0]
		var result outcome
		var s slot
		if e.waiter != nil { // the previous call had to wait for this limit, and that wait is over
			result = e.waiter.state
			s = e.waiter.slot
			e.waiter = nil
		} else {
			result, s, e.waiter = l.tryAcquire(e.request, r)
		}
		if e.waiter != nil {
			return true
		}

		switch {
		case result == acquired:
			e.pass.slots = append(e.pass.slots, s)
			e.pass.failsOpen = e.pass.failsOpen && r.Uncounted
		case result == limitRemoved: // no slot is needed
		case result == undecided && r.Uncounted && !e.request.FailClosed: // fail open, without a slot
		case r.Shadow:
			e.verdict.Shadowed = e.verdict.Shadowed || result == rejected
		case result == undecided:
			l.release(e.pass)
			e.err = ErrUndecided
			return false
		default:
			l.release(e.pass)
			e.verdict.Rejected = &r.Limit
			e.verdict.Scope = r.scope
			e.verdict.RetryAfter = retryAfter
			return false
		}
	}

	if len(e.pass.slots) > 0 {
		if !l.start(e.pass) { // one slot was lost while waiting for another
			e.err = ErrUndecided
			return false
		}
		e.verdict.Pass = e.pass
	}
	e.verdict.Admitted = true
	return false
}

// tryAcquire tries to acquire a slot for one limit. If the request must wait, it is queued and its waiter is
// returned.
func (l *Limiter) tryAcquire(request *slots.Request, r *rule) (o outcome, s slot, w *waiter) {
	id, limitValue, name := r.counter(request)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.checkLease()

	c := l.counters[id]
	if c == nil {
		// The Limiter may have dropped this counter earlier. Ignore updates from before that, or the node would
		// regain slots that it has released.
		c = &localSlots{id: id, name: name, seq: l.responded}
		l.counters[id] = c
	}

	c.rule = r
	if c.limitValue != limitValue { // the caller's plan has changed
		c.limitValue = limitValue
		l.mark(c)
	}

	switch {
	case len(c.queue) == 0 && c.running < c.held && !c.othersWaiting && l.isValid():
		return acquired, l.takeSlot(c), nil
	case l.waiting >= maxWaiting:
		return rejected, slot{}, nil
	}

	w = l.enqueue(c, r.Wait > 0 && !r.Shadow)
	w.request = request
	return queued, slot{}, w
}

// wait blocks until the request has a slot or times out.
func (l *Limiter) wait(w *waiter, r *rule, gone <-chan struct{}) (waited time.Duration) {
	begin := l.cfg.Now()
	timeout := l.cfg.Wait
	if w.mayWait {
		timeout = time.Duration(r.Wait) * time.Millisecond
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()

	for {
		select {
		case <-w.ready:
			return l.cfg.Now() - begin
		case <-gone:
			gone = nil
		case <-timer.C:
		}

		l.giveUp(w)
		timer.Reset(begin + l.cfg.Wait - l.cfg.Now())
	}
}

// giveUp dequeues a request that has timed out or must leave the queue. If the cluster has not responded yet, it still
// gets all of Config.Wait to admit or reject the request. Without that, a slow commit would look like an outage, and
// a limit that fails open would let the request through.
func (l *Limiter) giveUp(w *waiter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopWaiting(w)
}

// start registers an in-flight request. It returns false if the request has lost a slot that it needs.
func (l *Limiter) start(p *pass) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, s := range p.slots {
		if s.generation != l.generation && !p.failsOpen {
			l.releaseLocked(p)
			return false
		}
	}

	p.prev, p.next = l.passes.prev, &l.passes
	p.prev.next, p.next.prev = p, p
	return true
}

func (p *pass) unlink() {
	if p.next != nil {
		p.prev.next, p.next.prev = p.next, p.prev
		p.prev, p.next = nil, nil
	}
}

// Leave implements slots.Pass.
func (p *pass) Leave() {
	p.limiter.release(p)
}

// release releases a request's slots.
func (l *Limiter) release(p *pass) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p.unlink()
	l.releaseLocked(p)
}

func (l *Limiter) releaseLocked(p *pass) {
	for _, s := range p.slots {
		if s.generation == l.generation {
			l.freeSlot(s.counter)
		}
	}
	p.slots = nil
}
