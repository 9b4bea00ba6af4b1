// Package concurrency decides at a node which calls may run, so that all nodes together never run more than
// the conditions of calls in flight allow.
//
// A node holds places (store/slots) and gives them to its calls. It asks the log for more, and returns
// places when other nodes wait. See DESIGN.md.
package concurrency

import (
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
