package ledger

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// Relay forwards requests to the leader's ledger.
type Relay interface {
	// Relay asks the given node to decide requests from its common leases (see Ledger.Serve). It sends the
	// message only once, so after an error the requests may or may not have been decided. The ledger calls it
	// from one goroutine, without holding its lock.
	Relay(ctx context.Context, to string, relayRequest []byte, responded uint64) (quota.Result, error)
}

// relayWait is the timeout for a relay message, after which its requests go to the log.
const relayWait = 100 * time.Millisecond

// After a message with fewer than minRelayBatch requests, the next one waits until relayInterval has passed.
// Otherwise each message would carry a single request, and cost more CPU than the request itself.
const (
	relayInterval = 3 * time.Millisecond
	minRelayBatch = 4
)

// mostRelays is how many times a request is relayed to a leader that holds the units but cannot spend them.
// After that, the log recalls the lease.
const mostRelays = 5

// relay holds what is waiting for the next message to the leader. It is protected by pending.mu.
type relay struct {
	// leader is the current leader's ID, if known.
	leader   string
	requests []*request
	// returns holds units that the leader spent on this node's requests but that went unused.
	returns []quota.Return
	// seq numbers the messages, and running is set while one is in flight.
	seq     uint64
	running bool
	asked   map[string]*asked
	// wake signals that a message may be due.
	wake chan struct{}
}

// asked is the state of the exchange with one current or former leader.
type asked struct {
	// responded is the number of the latest message that got a response.
	responded uint64
	// open is set while that node's latest response is unacknowledged, which means that it may still be holding
	// units. The tries field counts the messages sent only to acknowledge that response.
	open  bool
	tries int
	// due is when to send an acknowledgment if no request comes first, in monotonic ns.
	due int64
}

// mostTells is how many times a node tries to send an acknowledgment to a former leader.
const mostTells = 3

func newRelay() relay { return relay{asked: map[string]*asked{}, wake: make(chan struct{}, 1)} }

// due wakes the relay loop.
func (r *relay) due() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Follow sets the current leader, or "" if none is known. A node that has lost leadership returns its common
// leases.
func (l *Ledger) Follow(leader string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	former := l.relay.leader
	l.relay.leader = leader
	if former == leader {
		return
	}
	l.followed.Store(l.clock().mono)
	l.waiting = append(l.waiting, l.relay.requests...) // batches find the new leader by themselves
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

// leads reports whether this node is the leader. The caller holds the lock.
func (l *Ledger) leads() bool { return l.relay.leader == l.node }

// relayed returns the bits of c.missing for the counters on which the leader may hold a common lease, or 0 if
// the log should decide the request. The caller holds the lock.
func (l *Ledger) relayed(c *request) (counters uint64) {
	if c.needsLog(c.class.common) || c.missing&c.class.common == 0 || l.version < quota.VersionCommonLeases || l.relay.leader == "" || l.leads() || c.relays >= mostRelays {
		return 0
	}
	at := l.clock()
	for i, a := range c.targets {
		if bit := uint64(1) << i; c.missing&c.class.common&bit != 0 && l.collector.mayLease(a.localCounter, at) {
			counters |= bit
		}
	}
	if c.class.together && counters != c.missing { // the leader's units would be spent before the log decides
		return 0
	}
	return counters
}

// route queues a request for either the leader's ledger or the log. The caller holds the lock.
func (l *Ledger) route(c *request) {
	if l.leads() && c.missing&c.class.common != 0 && !c.needsLog(c.class.common) && l.payCommon(c) { // the next window has started
		l.decided(c)
		return
	}
	if l.leads() && l.rejectPaced(c) {
		return
	}
	c.relayed = l.relayed(c)
	if c.relayed == 0 {
		l.waiting = append(l.waiting, c)
		l.due()
		return
	}
	l.relay.requests = append(l.relay.requests, c)
	l.relay.due()
}

// askHolder sends a group of undecided requests to the ledger that holds their units. The caller holds the
// lock.
func (l *Ledger) askHolder(kind groupKey, undecided []*request) {
	var again []*request
	for _, c := range undecided {
		c.relays++
		switch {
		case l.leads() && l.rejectPaced(c):
		case c.needsLog(c.class.common) || c.class.together && !l.holdAgain(c): // only the log can decide, so it must recall the common lease
			c.relays = mostRelays
			l.waiting = append(l.waiting, c)
		case !l.leads():
			l.route(c)
		case !c.needsLog(c.class.common) && l.payCommon(c):
			l.decided(c)
		default: // other nodes have unconfirmed units, or the next window has not started
			l.release(c)
			again = append(again, c)
		}
	}
	if len(again) > 0 {
		l.park(kind, again, l.clock().mono)
	}
}

// payCommon pays a request's common counters from this node's leases. It returns false if they have too few
// units. The caller holds the lock.
func (l *Ledger) payCommon(c *request) bool {
	var few [8]promise
	parts, common := few[:0], c.missing&c.class.common
	if c.class.together && common != c.missing {
		return false
	}
	for i, a := range c.targets {
		if common&(1<<i) == 0 {
			continue
		}
		l.turn(a.localCounter, l.clock())
		le := a.lease.Load()
		if le == nil || !le.serves(a.limitValue) {
			return false
		}
		units, _ := c.cost(i)
		parts = append(parts, promise{lease: le, lc: a.localCounter, units: uint64(units)})
	}
	if len(parts) == 0 || !l.spendAll(parts) {
		return false
	}
	for _, p := range parts {
		if p.lease.pace != nil {
			at := l.clock()
			p.lc.learnBucket(p.lease.paced(at, uint32(p.units), false), uint32(p.units), false, at)
		}
	}
	c.relayed = common
	l.pay(c, func(n int) *lease { return parts[n].lease })
	return true
}

// decided admits a request if all its counters are paid, and otherwise sends the rest to the log. The caller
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
		v := quota.Verdict{Admitted: true}
		if c.reserves() {
			v.Reservation = l.reserved(c.class, c.targets, c.paid, 0, c.price, nil)
		}
		c.response <- response{verdict: v, relayed: true}
	} else {
		l.refund(c)
	}
}

// runRelay sends relay messages, one at a time.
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
			if pause := relayInterval - time.Since(last); pause > 0 && fl.requests() < minRelayBatch {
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

// collectRelay builds the next relay message. It returns the destination node and the number of the latest
// message that the destination has responded to. It returns false if there is nothing to send.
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
		to = r.untold(fl.sent.mono)
		if to == "" {
			return "", 0, false
		}
	} else if to == "" || l.leads() { // the units came from a former leader's lease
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

// tell wakes the relay loop if an acknowledgment is due.
func (r *relay) tell(now int64) {
	for _, a := range r.asked {
		if a.open && now >= a.due {
			r.due()
		}
	}
}

// untold returns a node that is owed an acknowledgment, or "".
func (r *relay) untold(now int64) (node string) {
	for id, a := range r.asked {
		if a.open && now >= a.due && (node == "" || id < node) {
			node = id
		}
	}
	if node != "" {
		a := r.asked[node]
		a.tries++
		if a.tries >= mostTells { // give up and let its leases expire
			a.open = false
		}
	}
	return node
}

// collectRelayed moves waiting requests into the message. Identical requests share a Take.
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

// applyRelay processes the leader's response. Requests that it did not decide go to the log.
func (l *Ledger) applyRelay(fl *inFlight, to string, res quota.Result, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.relay.running = false
	if err == nil && (res.Stale || !consistent(&fl.batch, &res)) {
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

// requests returns the number of requests in the batch.
func (fl *inFlight) requests() (n int) {
	for i := range fl.batch.Takes {
		n += int(fl.batch.Takes[i].N)
	}
	return n
}

// consistent reports whether the leader's response is consistent with the message.
func consistent(f *quota.Batch, res *quota.Result) bool {
	if len(res.Decisions) != len(f.Takes) {
		return false
	}
	for i, d := range res.Decisions {
		if d.Admitted > d.Decided || d.Decided > f.Takes[i].N || d.Decided > 0 && len(d.Taken) != len(f.Takes[i].Items) {
			return false
		}
	}
	return true
}

// applyRelayed processes the decision on one Take, admitting requests from the front of the group.
func (l *Ledger) applyRelayed(group []*request, t *quota.Take, d quota.Decision, sent instant) {
	if d.Decided > 0 {
		learnDecision(group[0], group[0].relayed, d, sent)
	}
	for i, c := range group {
		if i >= int(d.Decided) {
			l.waiting = append(l.waiting, c)
			continue
		}
		if i >= int(d.Admitted) {
			l.rejected(c, c.rejection(d))
			continue
		}
		l.pay(c, func(n int) *lease { return &lease{counter: t.Items[n].ID, window: d.Taken[n].Window, theirs: true} })
		l.decided(c)
	}
}

// pay records that common leases have paid the counters in c.relayed. The by function returns the lease that
// paid the nth of those counters. The caller holds the lock.
func (p *pending) pay(c *request, by func(n int) *lease) {
	if c.held { // nothing else is missing
		p.endHold(c, true)
	}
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
