package ledger

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// Relay brings calls to the ledger of the leader.
type Relay interface {
	// Relay lets the node to decide calls from its common leases (Ledger.Serve). It sends the
	// request once. After an error, the node may or may not have decided the calls. The ledger
	// calls Relay from one goroutine, without holding its lock.
	Relay(ctx context.Context, to string, relayRequest []byte, responded uint64) (quota.Result, error)
}

// relayWait is how long a node waits for the answer to a request, in ns. After that, the log
// decides the calls.
const relayWait = 100 * time.Millisecond

// A request with fewer than relayRequests calls delays the next one until relayInterval after its start.
// Otherwise, each request would carry one call, and cost more CPU time than the call.
const (
	relayInterval = 3 * time.Millisecond
	relayRequests = 4
)

// mostRelays is how often a call may find that the leader holds the units without being able to
// spend them. After that, the log calls the units back.
const mostRelays = 5

// relay has what waits for the next request to the leader. It is protected by pending.mu.
type relay struct {
	// leader is the node that leads; empty if this node knows none.
	leader   string
	requests []*request
	// returns has units that the leader has spent for calls of this node that did not use them.
	returns []quota.Return
	// seq numbers the requests. running: a request is on its way.
	seq     uint64
	running bool
	asked   map[string]*asked
	// wake holds a value when a request may be due.
	wake chan struct{}
}

// asked is what this node knows of a node that it has asked.
type asked struct {
	// responded is the number of the newest answered request.
	responded uint64
	// open is set while the node may keep units for this node, because it does not know whether
	// its newest answer has arrived. tries is the number of requests that were sent only to tell.
	open  bool
	tries int
	// due is when to tell, if no call comes before, in mono ns.
	due int64
}

// mostTells is how often a node tells a former leader which answers have arrived.
const mostTells = 3

func newRelay() relay { return relay{asked: map[string]*asked{}, wake: make(chan struct{}, 1)} }

// due wakes the loop, because a request may be due.
func (r *relay) due() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Follow tells the ledger which node leads; empty if none is known. A node that no longer leads
// returns its common leases.
func (l *Ledger) Follow(leader string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	former := l.relay.leader
	l.relay.leader = leader
	if former == leader {
		return
	}
	l.waiting = append(l.waiting, l.relay.requests...) // the log finds out who leads
	clear(l.relay.requests)
	l.relay.requests = l.relay.requests[:0]
	for _, v := range l.leased {
		if lc := v.localCounter; former == l.node && lc.common && lc.lease.Load() != nil {
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}
	l.due()
	l.relay.due()
}

// leads reports whether this node leads. The caller holds the lock.
func (l *Ledger) leads() bool { return l.relay.leader == l.node }

// relayed returns the counters of a call that the leader may have leased for all nodes, as bits of
// call.missing. It returns 0 if the log should decide the call. The caller holds the lock.
func (l *Ledger) relayed(c *request) (counters uint64) {
	if c.reserve || c.missing&c.class.common == 0 || l.version < quota.Fourth || l.relay.leader == "" || l.leads() || c.relays >= mostRelays {
		return 0
	}
	at := l.clock()
	for i, a := range c.targets {
		if bit := uint64(1) << i; c.missing&c.class.common&bit != 0 && l.collector.mayLease(a.localCounter, at) {
			counters |= bit
		}
	}
	return counters
}

// route makes a call wait for the leader's ledger or for the log. The caller holds the lock.
func (l *Ledger) route(c *request) {
	if l.leads() && c.missing&c.class.common != 0 && !c.reserve && l.payCommon(c) { // the next window has begun
		l.decided(c)
		return
	}
	if c.relayed = l.relayed(c); c.relayed == 0 {
		l.waiting = append(l.waiting, c)
		l.due()
		return
	}
	l.relay.requests = append(l.relay.requests, c)
	l.relay.due()
}

// askHolder has undecided calls of one kind decided by the ledger that holds the units. The caller
// holds the lock.
func (l *Ledger) askHolder(kind groupKey, undecided []*request) {
	var again []*request
	for _, c := range undecided {
		c.relays++
		switch {
		case !l.leads():
			l.route(c)
		case l.payCommon(c):
			l.decided(c)
		default: // other nodes have not told yet what they have used, or the next window has not begun
			again = append(again, c)
		}
	}
	if len(again) > 0 {
		l.park(kind, again, l.clock().mono)
	}
}

// payCommon pays the common counters of a call from the leases of this node. It returns false if the
// leases have too few units. The caller holds the lock.
func (l *Ledger) payCommon(c *request) bool {
	var few [8]promise
	parts, common := few[:0], c.missing&c.class.common
	for i, a := range c.targets {
		if common&(1<<i) == 0 {
			continue
		}
		l.turn(a.localCounter, l.clock())
		le := a.lease.Load()
		if le == nil || a.limitValue > le.max.Load() {
			return false
		}
		parts = append(parts, promise{lease: le, units: uint64(c.units)})
	}
	if len(parts) == 0 || !l.spendAll(parts) {
		return false
	}
	c.relayed = common
	c.pay(func(n int) *lease { return parts[n].lease })
	return true
}

// decided admits a call if all its counters are paid. Else the log decides the others. The caller
// holds the lock.
func (l *Ledger) decided(c *request) {
	if c.missing != 0 {
		l.waiting = append(l.waiting, c)
		l.due()
		return
	}
	if c.state.CompareAndSwap(requestWaiting, requestDecided) {
		l.decides(c)
		l.fillReceipt(c.receipt, c.class, c.targets, c.paid, 0, nil)
		c.response <- response{verdict: quota.Verdict{Admitted: true}, relayed: true}
	} else {
		l.refund(c)
	}
}

// runRelay sends one request after the other.
func (l *Ledger) runRelay(ctx context.Context) {
	var fl inFlight
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.relay.wake:
		}
		for {
			if pause := relayInterval - time.Since(last); pause > 0 && fl.requests() < relayRequests {
				sleep(ctx, pause)
			}
			last = time.Now()
			to, responded, ok := l.collectRelay(&fl)
			if !ok {
				break
			}
			attempt, cancel := context.WithTimeout(ctx, relayWait)
			res, err := l.by.Relay(attempt, to, fl.buf, responded)
			cancel()
			l.applyRelay(&fl, to, res, err)
			Gather()
		}
	}
}

// collectRelay makes the next request. It returns the node to ask, and the newest request that the
// node has answered. ok is false if there is nothing to send.
func (l *Ledger) collectRelay(fl *inFlight) (to string, responded uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fl.reset()
	fl.sent = l.clock()
	r := &l.relay
	if l.closing || r.leader == "" || l.leads() {
		l.waiting = append(l.waiting, r.requests...)
		if len(r.requests) > 0 {
			l.due()
		}
		clear(r.requests)
		r.requests = r.requests[:0]
	}
	l.collectRelayed(fl)
	to = r.leader
	if len(fl.batch.Takes)+len(r.returns) == 0 {
		if to = r.untold(fl.sent.mono); to == "" {
			return "", 0, false
		}
	} else if to == "" || l.leads() { // the units were leased by a node that no longer leads
		l.returns = append(l.returns, r.returns...)
		r.returns = r.returns[:0]
		l.due()
		return "", 0, false
	}
	n := min(len(r.returns), maxOthers)
	fl.batch.Returns = append(fl.batch.Returns, r.returns[:n]...)
	r.returns = append(r.returns[:0], r.returns[n:]...)
	if r.asked[to] == nil {
		r.asked[to] = &asked{}
	}
	r.seq++
	r.running = true
	f := &fl.batch
	f.Node, f.Incarnation, f.Seq, f.Version = l.node, l.collector.incarnation, r.seq, l.version
	fl.buf = f.Append(fl.buf[:0])
	return to, r.asked[to].responded, true
}

// tell wakes the loop if a node waits to hear which answers have arrived.
func (r *relay) tell(now int64) {
	for _, a := range r.asked {
		if a.open && now >= a.due {
			r.due()
		}
	}
}

// untold returns a node that should hear which answers have arrived; empty if there is none.
func (r *relay) untold(now int64) (node string) {
	for id, a := range r.asked {
		if a.open && now >= a.due && (node == "" || id < node) {
			node = id
		}
	}
	if node != "" {
		a := r.asked[node]
		if a.tries++; a.tries >= mostTells { // its leases end without being told
			a.open = false
		}
	}
	return node
}

// collectRelayed moves waiting calls into the request. Calls that want the same share a Take.
func (l *Ledger) collectRelayed(fl *inFlight) {
	size, taken := 0, 0
	requests := l.relay.requests
	for _, one := range requests {
		if one.state.Load() == requestGone {
			l.refund(one)
			taken++
			continue
		}
		key := fl.key(one)
		key.missing = one.relayed
		i, ok := fl.index[key]
		if !ok {
			size += takeBytes + callerBytes*len(one.targets)
			if len(fl.batch.Takes) == maxTakes || size > batchBudget/2 {
				break
			}
			i = fl.addTake(key, one)
		}
		fl.batch.Takes[i].N++
		fl.groups[i] = append(fl.groups[i], one)
		taken++
	}
	rest := copy(requests, requests[taken:])
	clear(requests[rest:])
	l.relay.requests = requests[:rest]
}

// applyRelay applies the answer to a request. Calls that the leader has not admitted go into the
// log.
func (l *Ledger) applyRelay(fl *inFlight, to string, res quota.Result, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.relay.running = false
	if err == nil && (res.Stale || !responds(&fl.batch, &res)) {
		err = errMisfit
	}
	at := l.relay.asked[to]
	at.due = l.clock().mono + int64(tick)
	if err != nil {
		at.open = true
		for i := range fl.batch.Takes {
			l.waiting = append(l.waiting, fl.groups[i]...)
		}
		l.due()
		return
	}
	at.responded, at.open, at.tries = fl.batch.Seq, false, 0
	before := len(l.waiting)
	for i, d := range res.Decisions {
		at.open = at.open || d.Admitted > 0
		l.applyRelayed(fl.groups[i], &fl.batch.Takes[i], d, fl.sent)
	}
	if len(l.waiting) > before {
		l.due()
	}
}

// requests returns the number of calls in the frame.
func (fl *inFlight) requests() (n int) {
	for i := range fl.batch.Takes {
		n += int(fl.batch.Takes[i].N)
	}
	return n
}

// responds reports whether the leader's answer has an entry for everything that it admits.
func responds(f *quota.Batch, res *quota.Result) bool {
	if len(res.Decisions) != len(f.Takes) {
		return false
	}
	for i, d := range res.Decisions {
		if d.Admitted > f.Takes[i].N || d.Admitted > 0 && len(d.Taken) != len(f.Takes[i].Items) {
			return false
		}
	}
	return true
}

// applyRelayed applies the decision on one Take. The first calls are admitted.
func (l *Ledger) applyRelayed(group []*request, t *quota.Take, d quota.Decision, sent instant) {
	if d.Admitted > 0 {
		learnDecision(group[0], group[0].relayed, d, sent)
	}
	for i, c := range group {
		if i >= int(d.Admitted) {
			l.waiting = append(l.waiting, c)
			continue
		}
		c.pay(func(n int) *lease { return &lease{counter: t.Items[n].ID, window: d.Taken[n].Window, theirs: true} })
		l.decided(c)
	}
}

// pay notes that common leases have paid the counters in relayed. by returns the lease for the nth of
// them.
func (c *request) pay(by func(n int) *lease) {
	paid := make([]*lease, 0, len(c.targets))
	own, common := 0, 0
	for i := range c.targets {
		switch bit := uint64(1) << i; {
		case c.relayed&bit != 0:
			paid = append(paid, by(common))
			common++
		case c.missing&bit == 0:
			paid = append(paid, c.paid[own])
			own++
		}
	}
	c.paid = append(c.paid[:0], paid...)
	c.missing &^= c.relayed
	c.relayed = 0
}
