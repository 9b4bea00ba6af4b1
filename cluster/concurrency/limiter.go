// Package concurrency decides at a node which calls may run, so that all nodes together never run more than
// the conditions of calls in flight allow.
//
// A node holds places (store/slots) and gives them to its calls. It asks the log for more, and returns
// places when other nodes wait. See DESIGN.md.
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

// The cluster frees the places of a node that it has not heard for Silence. The node itself stops using
// them earlier: it ends its calls when Lease is over since it sent the newest frame that was answered.
const (
	Silence = 10 * time.Second
	Lease   = 8 * time.Second
	// renewal is the time between two frames of a node that holds places.
	renewal = Lease / 4
	// waitingRenewal is the same for a node with waiting calls.
	waitingRenewal = time.Second
	// tick is the time between two looks at the lease.
	tick = 250 * time.Millisecond
	// restTicks is how long a node keeps places that it does not use.
	restTicks = 4
)

// maxWaiting is the largest number of calls that wait at a node.
const maxWaiting = 10_000

// Limiter gives places to the calls of a node. Its methods may be called at the same time.
type Limiter struct {
	cfg   Config
	rules atomic.Pointer[map[string]*domain]
	wake  chan struct{}
	// inUse is closed when the first limit is deployed.
	inUse     chan struct{}
	inUseOnce sync.Once

	mu       sync.Mutex
	counters map[quota.ID]*localSlots
	// marked lists the counters that the next frame is about.
	marked []*localSlots
	// blocked contains the counters whose free slots are set aside for a node that may be paused. They are reported at
	// the next tick, which lets the log pass over that node.
	blocked map[*localSlots]struct{}
	// process is this node's, with its newest frame. It has no incarnation until the node may send.
	process slots.Process
	// responded is the newest frame with an answer.
	responded uint64
	// sent is when the newest frame was sent first. until is when the places are lost.
	sent, until time.Duration
	// passes is a list of the running calls.
	passes pass
	// life counts how often the node has lost its places.
	life    uint32
	waiting int
	ticks   int
}

// localSlots is this node's part of a counter.
type localSlots struct {
	id         quota.ID
	rule       *rule
	name       string // of the caller, for people
	limitValue uint32 // by the caller's plan; 0 without plans
	// held is the number of places of this node, and running the number of those that calls use. most is
	// the greatest value of running lately.
	held, running, most uint32
	queue               []*waiter
	// seq is the newest frame about this counter, and step the newest change that the node knows. What the
	// node learns must not be older.
	seq, step uint64
	// others is true while calls wait at other nodes. othersSince is when the first of them began.
	others      bool
	othersSince time.Duration
	// asks is true if the next frame is to ask whether all places are taken.
	asks   bool
	marked bool
}

// waiter is a call that waits for a place.
type waiter struct {
	seat    // its place, as soon as it has one
	request *slots.Request
	since   time.Duration
	// patient is true if the call waits although all places are taken.
	patient bool
	// seq is the first frame that counts the call.
	seq   uint64
	state outcome
	ready chan struct{} // closed when state is set
}

type outcome uint8

const (
	waits outcome = iota
	seated
	rejected
	free // the condition does not exist any more
	undecided
)

func (w *waiter) end(o outcome) {
	w.state = o
	close(w.ready)
}

// mark says that the next frame is to be about the counter. The caller holds the lock, as in all functions
// that follow.
func (d *Limiter) mark(c *localSlots) {
	if !c.marked {
		c.marked = true
		d.marked = append(d.marked, c)
		select {
		case d.wake <- struct{}{}:
		default:
		}
	}
}

// isValid reports whether the places of this node are still its own.
func (d *Limiter) isValid() bool { return d.cfg.Now() < d.until }

// othersFirst reports whether a free place belongs to another node, whose first call has waited longer than
// since.
func (c *localSlots) othersFirst(since time.Duration) bool {
	return c.others && c.othersSince <= since+c.slack()
}

// slack is how much longer a call of another node must have waited than a call here. If there are places
// enough for leases, the end of a call need not reach the log.
func (c *localSlots) slack() time.Duration {
	if c.held >= leasedSlots {
		return -20 * time.Millisecond
	}
	return 0
}

// leasedSlots is the number of places from which on a node keeps them for its own calls first.
const leasedSlots = 32

// seat gives free places to the calls that wait here.
func (d *Limiter) seat(c *localSlots) {
	for len(c.queue) > 0 && c.running < c.held && d.isValid() && !c.othersFirst(c.queue[0].since) {
		w := c.queue[0]
		d.unqueue(w)
		w.seat = d.use(c)
		w.end(seated)
		if len(c.queue) > 0 {
			d.mark(c) // says how long the next call has waited
		}
	}
	if c.others && c.running < c.held {
		d.mark(c) // returns the rest
	}
}

// use gives a place to a call.
func (d *Limiter) use(c *localSlots) seat {
	c.running++
	c.most = max(c.most, c.running)
	return seat{c, d.life}
}

// queue puts a new call behind those that wait.
func (d *Limiter) queue(c *localSlots, patient bool) *waiter {
	w := &waiter{seat: seat{counter: c}, since: d.cfg.Now(), patient: patient, ready: make(chan struct{})}
	c.queue = append(c.queue, w)
	d.waiting++
	c.asks = true
	d.mark(c)
	return w
}

// unqueue removes a call from the queue.
func (d *Limiter) unqueue(w *waiter) {
	c := w.counter
	for i := range c.queue {
		if c.queue[i] == w {
			if i == 0 { // the usual case, which must not move a long queue
				c.queue[0], c.queue = nil, c.queue[1:]
			} else {
				c.queue = slices.Delete(c.queue, i, i+1)
			}
			d.waiting--
			return
		}
	}
}

// stopWaiting is giveUp under the lock.
func (d *Limiter) stopWaiting(w *waiter, final bool) {
	if w.state != waits {
		return
	}
	heard := w.seq > 0 && w.seq <= d.responded
	if !heard && !final {
		return
	}
	d.unqueue(w)
	d.mark(w.counter)
	if heard {
		w.end(rejected)
	} else {
		w.end(undecided)
	}
}

// leave frees a place.
func (d *Limiter) leave(c *localSlots) {
	c.running--
	if c.others || len(c.queue) > 0 {
		d.seat(c)
	}
}

// ErrUndecided: the cluster has not answered in time.
var ErrUndecided = errors.New("the cluster does not answer, so nobody knows how many calls run")

// retryAfter is what a refused client hears. Nobody knows when a place will be free.
const retryAfter = time.Second

// pass is the places of a running call: a part of the list Desk.passes.
type pass struct {
	limiter    *Limiter
	prev, next *pass
	seats      []seat
	few        [2]seat // seats, without another allocation
	end        func()
	// uncounted is true if the call may go on without its places.
	uncounted bool
}

// seat is a place that a call uses. It is lost when the desk begins another life.
type seat struct {
	counter *localSlots
	life    uint32
}

// Enter waits until the call has a place in each condition that applies, or until one of them refuses. An
// error says that the cluster cannot decide.
func (d *Limiter) Enter(request *slots.Request) (slots.Verdict, error) {
	var few [8]*rule
	rules := d.rulesFor(request, few[:0])
	if len(rules) == 0 {
		return slots.Verdict{Admitted: true}, nil
	}
	e := d.entry(request, rules)
	for e.goOn() {
		e.verdict.Waited += d.wait(e.waiter, e.rules[0], request.Gone)
	}
	return e.verdict, e.err
}

// entry is a call on its way to its places.
type entry struct {
	request *slots.Request
	pass    *pass
	// rules are the conditions whose places are still missing. waiter waits for the first of them.
	rules   []*rule
	waiter  *waiter
	verdict slots.Verdict
	err     error
}

func (d *Limiter) entry(request *slots.Request, rules []*rule) *entry {
	p := &pass{limiter: d, end: request.End, uncounted: true}
	p.seats = p.few[:0]
	return &entry{request: request, pass: p, rules: rules}
}

// goOn takes one place after the other, until the call must wait. It returns false when the call is decided.
// All calls take their places in the same order, so no two calls wait for each other.
func (e *entry) goOn() (waiting bool) {
	d := e.pass.limiter
	for ; len(e.rules) > 0; e.rules = e.rules[1:] {
		r := e.rules[0]
		var o outcome
		var s seat
		if e.waiter != nil {
			o, s, e.waiter = e.waiter.state, e.waiter.seat, nil
		} else if o, s, e.waiter = d.request(e.request, r); e.waiter != nil {
			return true
		}
		switch {
		case o == seated:
			e.pass.seats = append(e.pass.seats, s)
			e.pass.uncounted = e.pass.uncounted && r.Uncounted
		case o == free, o == undecided && r.Uncounted:
		case r.Shadow:
			e.verdict.Shadowed = e.verdict.Shadowed || o == rejected
		case o == undecided:
			d.vacate(e.pass)
			e.err = ErrUndecided
			return false
		default:
			d.vacate(e.pass)
			e.verdict.Rejected, e.verdict.Level, e.verdict.RetryAfter = &r.Limit, r.level, retryAfter
			return false
		}
	}
	if len(e.pass.seats) > 0 {
		if !d.start(e.pass) { // a place was lost while the call waited for another one
			e.err = ErrUndecided
			return false
		}
		e.verdict.Pass = e.pass
	}
	e.verdict.Admitted = true
	return false
}

// request asks for a place by one condition. If the call must wait, w is its place in the queue.
func (d *Limiter) request(request *slots.Request, r *rule) (o outcome, s seat, w *waiter) {
	id, limitValue, name := r.counter(request)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.check()
	c := d.counters[id]
	if c == nil {
		// The desk may have forgotten this counter after its newest frame about it. Older news would give the node places that it
		// has returned.
		c = &localSlots{id: id, name: name, seq: d.responded}
		d.counters[id] = c
	}
	c.rule = r
	if c.limitValue != limitValue { // the caller has another plan
		c.limitValue = limitValue
		d.mark(c)
	}
	switch {
	case len(c.queue) == 0 && c.running < c.held && !c.others && d.isValid():
		return seated, d.use(c), nil
	case d.waiting >= maxWaiting:
		return rejected, seat{}, nil
	}
	w = d.queue(c, r.Wait > 0 && !r.Shadow)
	w.request = request
	return waits, seat{}, w
}

// wait waits until a call has a place, or until its time is over.
func (d *Limiter) wait(w *waiter, r *rule, gone <-chan struct{}) (waited time.Duration) {
	begin := d.cfg.Now()
	timeout := d.cfg.Wait
	if w.patient {
		timeout = time.Duration(r.Wait) * time.Millisecond
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		select {
		case <-w.ready:
			return d.cfg.Now() - begin
		case <-gone:
			d.giveUp(w, true)
			gone = nil
		case <-timer.C:
			// The cluster may need some more time to say that all places are taken.
			late := d.cfg.Now()-begin >= d.cfg.Wait
			d.giveUp(w, late)
			timer.Reset(d.cfg.Wait)
		}
	}
}

// giveUp ends the waiting of a call whose time is over, or whose client has left. If the cluster has not
// answered yet and may still do so, the call goes on to wait.
func (d *Limiter) giveUp(w *waiter, final bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stopWaiting(w, final)
}

// start adds a call to those that run. It returns false if the call has lost a place that it needs.
func (d *Limiter) start(p *pass) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range p.seats {
		if s.life != d.life && !p.uncounted {
			d.returnAll(p)
			return false
		}
	}
	p.prev, p.next = d.passes.prev, &d.passes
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
	p.limiter.vacate(p)
}

// vacate frees the places of a call.
func (d *Limiter) vacate(p *pass) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p.unlink()
	d.returnAll(p)
}

func (d *Limiter) returnAll(p *pass) {
	for _, s := range p.seats {
		if s.life == d.life {
			d.leave(s.counter)
		}
	}
	p.seats = nil
}
