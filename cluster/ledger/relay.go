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

// maxRelays is how many times a request is relayed to a leader that holds the units but cannot spend them.
// After that, the log recalls the lease.
const maxRelays = 5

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
	leaders map[string]*leaderSession
	// wake signals that a message may be due.
	wake chan struct{}
}

// leaderSession is the state of the exchange with one current or former leader.
type leaderSession struct {
	// responded is the number of the latest message that got a response.
	responded uint64
	// needsAck is set while that node's latest response is unacknowledged, which means that it may still be holding
	// units. The tries field counts the messages sent only to acknowledge that response.
	needsAck bool
	tries    int
	// due is when to send an acknowledgment if no request comes first, in monotonic ns.
	due int64
}

// maxAckAttempts is how many times a node tries to send an acknowledgment to a former leader.
const maxAckAttempts = 3

func newRelay() relay {
	return relay{leaders: map[string]*leaderSession{}, wake: make(chan struct{}, 1)}
}

// wakeLoop wakes the relay loop.
func (r *relay) wakeLoop() {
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

	l.leaderChangedAt.Store(l.clock().mono)
	l.waiting = append(l.waiting, l.relay.requests...) // batches find the new leader by themselves
	clear(l.relay.requests)
	l.relay.requests = l.relay.requests[:0]

	for _, check := range l.leased {
		if lc := check.localCounter; former == l.node && lc.common && lc.lease.Load() != nil {
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}

	l.wakeBatchLoop()
	l.relay.wakeLoop()
}

// leads reports whether this node is the leader. The caller holds the lock.
func (l *Ledger) leads() bool { return l.relay.leader == l.node }

// suitsCommon reports whether common leases could pay some of the request's missing counters.
func (r *request) suitsCommon() bool {
	return r.missing&r.class.common != 0 && !r.needsLog(r.class.common)
}

// relayableCounters returns the bits of req.missing for the counters on which the leader may hold a common lease, or 0 if
// the log should decide the request. The caller holds the lock.
func (l *Ledger) relayableCounters(req *request) (counters uint64) {
	if !req.suitsCommon() || req.relays >= maxRelays {
		return 0
	}
	if l.version < quota.VersionCommonLeases || l.relay.leader == "" || l.leads() {
		return 0
	}

	at := l.clock()
	for i, tgt := range req.targets {
		if bit := uint64(1) << i; req.missing&req.class.common&bit != 0 && l.collector.mayLease(tgt.localCounter, at) {
			counters |= bit
		}
	}
	if req.class.together && counters != req.missing { // the leader's units would be spent before the log decides
		return 0
	}
	return counters
}

// route queues a request for either the leader's ledger or the log. The caller holds the lock.
func (l *Ledger) route(req *request) {
	if l.leads() && req.suitsCommon() && l.payCommon(req) { // the next window has started
		l.admitOrForward(req)
		return
	}
	if l.leads() && l.rejectPaced(req) {
		return
	}

	req.relayed = l.relayableCounters(req)
	if req.relayed == 0 {
		l.waiting = append(l.waiting, req)
		l.wakeBatchLoop()
		return
	}
	l.relay.requests = append(l.relay.requests, req)
	l.relay.wakeLoop()
}

// askHolder sends a group of undecided requests to the ledger that holds their units. The caller holds the
// lock.
func (l *Ledger) askHolder(kind groupKey, undecided []*request) {
	var again []*request
	for _, req := range undecided {
		req.relays++
		switch {
		case l.leads() && l.rejectPaced(req):
		case req.needsLog(req.class.common), req.class.together && !l.holdAgain(req):
			// Only the log can decide, so it must recall the common lease.
			req.relays = maxRelays
			l.waiting = append(l.waiting, req)
		case !l.leads():
			l.route(req)
		case !req.needsLog(req.class.common) && l.payCommon(req):
			l.admitOrForward(req)
		default: // other nodes have unconfirmed units, or the next window has not started
			l.release(req)
			again = append(again, req)
		}
	}

	if len(again) > 0 {
		l.park(kind, again, l.clock().mono)
	}
}

// payCommon pays a request's common counters from this node's leases. It returns false if they have too few
// units. The caller holds the lock.
func (l *Ledger) payCommon(req *request) bool {
	var buf [8]promise
	parts := buf[:0]
	common := req.missing & req.class.common
	if req.class.together && common != req.missing {
		return false
	}

	for i, tgt := range req.targets {
		if common&(1<<i) == 0 {
			continue
		}
		l.advanceWindow(tgt.localCounter, l.clock())
		le := tgt.lease.Load()
		if le == nil || !le.serves(tgt.limitValue) {
			return false
		}
		units, _ := req.cost(i)
		parts = append(parts, promise{lease: le, lc: tgt.localCounter, units: uint64(units)})
	}
	if len(parts) == 0 || !l.spendAll(parts) {
		return false
	}

	for _, p := range parts {
		if p.lease.pace != nil {
			at := l.clock()
			p.lc.learnBucket(p.lease.describeBucket(at, uint32(p.units), false), uint32(p.units), false, at)
		}
	}

	req.relayed = common
	l.pay(req, func(n int) *lease { return parts[n].lease })
	return true
}

// admitOrForward admits a request if all its counters are paid, and otherwise sends the rest to the log. The caller
// holds the lock.
func (l *Ledger) admitOrForward(req *request) {
	if req.missing != 0 {
		l.waiting = append(l.waiting, req)
		l.wakeBatchLoop()
		return
	}

	if req.state.CompareAndSwap(requestWaiting, requestDecided) {
		l.removeUndecided(req)
		l.fillReceipt(req.receipt, req.class, req.targets, req.paid, 0, nil)
		v := quota.Verdict{Admitted: true}
		if req.reserves() {
			v.Reservation = l.newReservation(req.class, req.targets, req.paid, 0, req.price, nil)
		}
		req.response <- response{verdict: v, relayed: true}
	} else {
		l.refund(req)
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
			res, err := l.relaySender.Relay(attempt, to, fl.buf, responded)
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
			l.wakeBatchLoop()
		}
		clear(r.requests)
		r.requests = r.requests[:0]
	}

	l.collectRelayed(fl)
	to = r.leader
	if len(fl.batch.Takes)+len(r.returns) == 0 {
		to = r.nextToAck(fl.sent.mono)
		if to == "" {
			return "", 0, false
		}
	} else if to == "" || l.leads() { // the units came from a former leader's lease
		l.returns = append(l.returns, r.returns...)
		r.returns = r.returns[:0]
		l.wakeBatchLoop()
		return "", 0, false
	}

	n := min(len(r.returns), maxOthers)
	fl.batch.Returns = append(fl.batch.Returns, r.returns[:n]...)
	r.returns = append(r.returns[:0], r.returns[n:]...)
	if r.leaders[to] == nil {
		r.leaders[to] = &leaderSession{}
	}

	r.seq++
	r.running = true
	batch := &fl.batch
	batch.Node = l.node
	batch.Incarnation = l.collector.incarnation
	batch.Seq = r.seq
	batch.Version = l.version
	fl.buf = batch.Append(fl.buf[:0])
	return to, r.leaders[to].responded, true
}

// wakeIfAckDue wakes the relay loop if an acknowledgment is due.
func (r *relay) wakeIfAckDue(now int64) {
	for _, leader := range r.leaders {
		if leader.needsAck && now >= leader.due {
			r.wakeLoop()
		}
	}
}

// nextToAck returns a node that is owed an acknowledgment, or "".
func (r *relay) nextToAck(now int64) (node string) {
	for id, leader := range r.leaders {
		if leader.needsAck && now >= leader.due && (node == "" || id < node) {
			node = id
		}
	}

	if node != "" {
		leader := r.leaders[node]
		leader.tries++
		if leader.tries >= maxAckAttempts { // give up and let its leases expire
			leader.needsAck = false
		}
	}
	return node
}

// collectRelayed moves waiting requests into the message. Identical requests share a Take.
func (l *Ledger) collectRelayed(fl *inFlight) {
	size, taken := 0, 0
	requests := l.relay.requests
	for _, req := range requests {
		if req.state.Load() == requestGone {
			l.refund(req)
			taken++
			continue
		}

		key := fl.key(req)
		key.missing = req.relayed
		i, ok := fl.index[key]
		if !ok {
			size += takeBytes + callerBytes*len(req.targets)
			if len(fl.batch.Takes) == maxTakes || size > batchBudget/2 {
				break
			}
			i = fl.addTake(key, req)
		}
		fl.batch.Takes[i].N++
		fl.groups[i] = append(fl.groups[i], req)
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
		err = errResultMismatch
	}

	leader := l.relay.leaders[to]
	leader.due = l.clock().mono + int64(tick)
	if err != nil {
		leader.needsAck = true
		for i := range fl.batch.Takes {
			l.waiting = append(l.waiting, fl.groups[i]...)
		}
		l.wakeBatchLoop()
		return
	}

	leader.responded = fl.batch.Seq
	leader.needsAck = false
	leader.tries = 0
	before := len(l.waiting)
	for i, d := range res.Decisions {
		leader.needsAck = leader.needsAck || d.Admitted > 0
		l.applyRelayed(fl.groups[i], &fl.batch.Takes[i], d, fl.sent)
	}
	if len(l.waiting) > before {
		l.wakeBatchLoop()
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
func consistent(batch *quota.Batch, res *quota.Result) bool {
	if len(res.Decisions) != len(batch.Takes) {
		return false
	}
	for i, d := range res.Decisions {
		if d.Admitted > d.Decided || d.Decided > batch.Takes[i].N {
			return false
		}
		if d.Decided > 0 && len(d.Taken) != len(batch.Takes[i].Items) {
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
	for i, req := range group {
		if i >= int(d.Decided) {
			l.waiting = append(l.waiting, req)
			continue
		}
		if i >= int(d.Admitted) {
			l.rejectByBucket(req, req.rejection(d))
			continue
		}

		l.pay(req, func(n int) *lease {
			return &lease{counter: t.Items[n].ID, window: d.Taken[n].Window, paidByLeader: true}
		})
		l.admitOrForward(req)
	}
}

// pay records that common leases have paid the counters in req.relayed. The payer function returns the lease that
// paid the nth of those counters. The caller holds the lock.
func (p *pending) pay(req *request, payer func(n int) *lease) {
	if req.held { // nothing else is missing
		p.endHold(req, true)
	}

	paid := make([]*lease, 0, len(req.targets))
	local, common := 0, 0
	for i := range req.targets {
		switch bit := uint64(1) << i; {
		case req.relayed&bit != 0:
			paid = append(paid, payer(common))
			common++
		case req.missing&bit == 0:
			paid = append(paid, req.paid[local])
			local++
		}
	}

	req.paid = append(req.paid[:0], paid...)
	req.missing &^= req.relayed
	req.relayed = 0
}
