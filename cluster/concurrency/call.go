package concurrency

import (
	"errors"
	"time"

	"github.com/tollgate/tollgate/store/slots"
)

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
