package ledger

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// served is the leader's state for one node that relays requests to it.
type served struct {
	incarnation, seq uint64
	// promised holds the units in the latest response, which stay leased until the node says whether the
	// response arrived.
	promised []promise
}

// promise is a number of leased units set aside for requests that may yet go without them.
type promise struct {
	lease *lease
	lc    *localCounter
	units uint64
	pace  paceMark
}

// Serve decides another node's requests from this node's common leases. It rejects a request only if a bucket
// lacks the units. The responded argument is the number of the latest message whose response reached that node. Units
// promised for any later message go back into their leases.
func (l *Ledger) Serve(batch *quota.Batch, responded uint64) quota.Result {
	l.mu.Lock()
	defer l.mu.Unlock()

	peer := l.served[batch.Node]
	if peer == nil || batch.Incarnation > peer.incarnation {
		if peer != nil { // the old process cannot confirm, so assume that its clients were served
			l.endPromises(peer, true)
		}
		peer = &served{incarnation: batch.Incarnation}
		l.served[batch.Node] = peer
	}
	if batch.Incarnation < peer.incarnation || batch.Seq <= peer.seq {
		return quota.Result{Stale: true, Version: quota.VersionCallers}
	}

	l.endPromises(peer, peer.seq <= responded)
	peer.seq = batch.Seq
	for _, r := range batch.Returns {
		l.takeBack(r)
	}

	res := quota.Result{Version: quota.VersionCallers, Decisions: make([]quota.Decision, len(batch.Takes))}
	for i := range batch.Takes {
		res.Decisions[i] = l.serveTake(&batch.Takes[i], peer)
	}
	return res
}

// endPromises settles the units in the latest response to a node. The caller holds the lock.
func (l *Ledger) endPromises(peer *served, arrived bool) {
	for _, p := range peer.promised {
		l.endPromise(p, arrived)
	}
	clear(peer.promised)
	peer.promised = peer.promised[:0]
}

// endPromise spends promised units, or returns them to their lease. The caller holds the lock.
func (p *pending) endPromise(part promise, spent bool) {
	le := part.lease
	le.promised -= part.units
	if le.pace != nil && !spent {
		le.pace.undo(part.pace)
	}
	if !spent && !le.putBack(int64(part.units)) {
		le.returned += part.units
	}

	if (le.closed || le.short) && part.lc.lease.Load() == le { // the log is waiting for this report
		p.markLocked(part.lc, 0)
		p.wakeBatchLoop()
	}
}

// takeBack accepts units that another node did not use. The caller holds the lock.
func (l *Ledger) takeBack(r quota.Return) {
	if lc := l.counter(r.Counter); lc != nil {
		if le := lc.lease.Load(); le != nil && le.window == r.Window {
			l.unspend(le, r.N)
			return
		}
	}
	l.returns = append(l.returns, r)
	l.wakeBatchLoop()
}

// serveTake admits as many requests as the leases allow. The caller holds the lock.
func (l *Ledger) serveTake(t *quota.Take, peer *served) (d quota.Decision) {
	var buf [8]promise
	parts := buf[:0]
	at := l.clock()
	for i, item := range t.Items {
		lc := l.counter(item.ID)
		if lc == nil || !lc.common {
			return d
		}
		l.advanceWindow(lc, at)
		le := lc.lease.Load()
		if le == nil || !le.servesItem(l.commonRules[item.ID.Rule], item) {
			return d
		}

		if now := l.callers.tick.Load(); lc.seen.Load() != now {
			lc.seen.Store(now)
		}
		units, _ := t.Cost(i)
		parts = append(parts, promise{lc: lc, lease: le, units: uint64(units)})
		if le.pace != nil {
			parts[i].pace.before = le.pace.full
		}
	}

	for d.Admitted < t.N && l.spendAll(parts) {
		d.Admitted++
	}
	d.Decided = d.Admitted
	at = l.clock()
	if d.Admitted < t.N {
		l.rejectRest(&d, t.N, parts, at)
	}

	if d.Decided > 0 {
		d.Taken = l.promiseUnits(peer, parts, d.Admitted, at)
	}
	return d
}

// rejectRest rejects those of the n requests that d hasn't admitted, if a bucket lacks the units. Otherwise they stay
// undecided and go to the log. The caller holds the lock.
func (l *Ledger) rejectRest(d *quota.Decision, n uint32, parts []promise, at instant) {
	for _, p := range parts {
		l.reportIfShort(p.lc, p.lease, uint32(p.units))
		if p.lease.rejectsPaced(at, uint32(p.units)) {
			d.Decided = n
			d.ByCaller = d.ByCaller || p.lc.id.Caller != quota.Digest{}
			d.RetryAfter = max(d.RetryAfter, p.lease.describeBucket(at, uint32(p.units), true).EndsIn)
		}
	}

	if d.Decided > d.Admitted { // a window may be used up for longer than the bucket
		for _, p := range parts {
			d.RetryAfter = max(d.RetryAfter, p.lease.spentFor(at, uint32(p.units)).Milliseconds())
		}
	}
}

// promiseUnits keeps the admitted requests' units leased until their node confirms the response. It returns the state
// of each counter. The caller holds the lock.
func (l *Ledger) promiseUnits(peer *served, parts []promise, admitted uint32, at instant) []quota.Taken {
	taken := make([]quota.Taken, len(parts))
	for i, p := range parts {
		left, outside := p.lease.unused()
		limit := p.lease.max.Load()
		taken[i] = quota.Taken{
			Window: p.lease.window,
			EndsIn: max(p.lease.windowEnds.Load()-at.mono, 0) / int64(time.Millisecond),
			Max:    limit,
			Left:   left,
		}
		if l.version >= quota.VersionBudgets { // earlier releases can't decode it
			taken[i].Used = limit - min(limit, left+outside)
		}
		if p.lease.pace != nil {
			taken[i] = p.lease.describeBucket(at, uint32(p.units), false)
			p.pace.after = p.lease.pace.full
		}

		p.units *= uint64(admitted)
		if p.units > 0 {
			p.lease.promised += p.units
			peer.promised = append(peer.promised, p)
		}
	}
	return taken
}

// spendAll takes one request's units from every lease, or from none. The caller holds the lock.
func (l *Ledger) spendAll(parts []promise) bool {
	taken := 0
	for taken < len(parts) && parts[taken].lease.take(0, int64(parts[taken].units)) {
		taken++
	}

	ok := taken == len(parts)
	at := l.clock() // the clock must be read after taking the units
	ok = ok && isDue(parts, at.mono)
	if ok {
		for i := range parts {
			ok = ok && parts[i].lease.alive(at)
		}
	}
	if lc := beyondLease(parts, at.mono); ok && lc != nil {
		l.handBack(lc)
		ok = false
		lc.shortUntil = at.mono + minSupply
	}

	if !ok {
		for _, p := range parts[:taken] {
			l.unspend(p.lease, p.units)
		}
		return false
	}

	for _, p := range parts {
		if p.lease.pace != nil {
			l.takePaced(p, at.mono)
		}
	}
	return true
}

// reportIfShort schedules a report on a common lease that cannot cover a request, so that the log can decide the
// request. The caller holds the lock.
func (l *Ledger) reportIfShort(lc *localCounter, le *lease, units uint32) {
	if le.left() >= uint64(units) || le.short {
		return
	}
	le.short = true
	l.markLocked(lc, units)
	l.wakeBatchLoop()
}

// Notice inspects another node's batch for common counters that are in use, and leases them. The batch must
// already be on its way to the log, because only a request can open a window.
func (l *Ledger) Notice(batch *quota.Batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing || l.version < quota.VersionCommonLeases || !l.leads() {
		return
	}

	at := l.clock()
	marked := len(l.marked)
	l.noticeBulks(batch, at)
	for i := range batch.Takes {
		t := &batch.Takes[i]
		if t.Reserve {
			continue
		}
		for n, item := range t.Items {
			r := l.commonRules[item.ID.Rule]
			if r == nil || t.Conditional&(1<<n) != 0 {
				continue
			}
			if r.IsBucket() && r.Pace(r.CallerValue(item.ID.Caller, item.LimitValue)).Leasable() == 0 {
				continue
			}

			lc := r.total
			if lc == nil {
				lc = l.callers.get(item.ID)
			}
			l.wantCommon(lc, t.N, at)
		}
	}

	if len(l.marked) > marked {
		l.wakeBatchLoop()
	}
}

const (
	// commonInterval is the longest gap, in ns, between two of a counter's requests in the log. If they are
	// further apart, the leader does not lease the counter.
	commonInterval = int64(2 * time.Second)
	// recallCooldown is how long the log decides a counter's requests after recalling its common lease, in
	// ns. Some of those requests need the log, and would just recall the next lease too.
	recallCooldown = int64(10 * time.Second)
	// While bulk leases serve a rule, an occasional request in the log doesn't justify relaying all the others. A counter
	// then needs busyRequests of them within busyInterval ns.
	busyRequests = 4
	busyInterval = int64(time.Second)
)

// wantCommon asks for a common lease on a counter unless the counter is rarely used. The argument n is the
// number of the counter's requests in the log. The caller holds the lock.
func (p *pending) wantCommon(lc *localCounter, n uint32, at instant) {
	since := at.mono - lc.lastSent
	lc.lastSent = at.mono
	if p.isInBulk(lc.id.Rule, at) && lc.countLogged(n, at) < busyRequests {
		return
	}

	rare := n == 1 && since >= commonInterval
	if rare || at.mono < lc.inLogUntil || lc.asking {
		return
	}
	if lc.id.Caller != (quota.Digest{}) && p.callers.find(lc.id) != lc { // see collector.requestLease
		return
	}
	if le := lc.lease.Load(); le != nil && at.mono < le.windowEnds.Load() && (le.closed || le.left() > 0) {
		return
	}

	lc.common = true
	p.markLocked(lc, p.minCommonLease)
}

// countLogged counts n more of the counter's requests in the log, and returns their number in the current busyInterval. The
// caller holds the lock.
func (lc *localCounter) countLogged(n uint32, at instant) uint32 {
	if at.mono-lc.loggedSince >= busyInterval {
		lc.logged = 0
		lc.loggedSince = at.mono
	}
	lc.logged += n
	return lc.logged
}

// Opening each window of a small limit would take a log entry. The leader therefore opens the next windows of
// busy callers in advance, many at a time. Such a window starts when the previous one ends, rather than with
// its first request.

const (
	// nextAhead is how long before a window's end the leader asks for the next one, in ns. It allows for two
	// renewal ticks and a round trip.
	nextAhead = 2*renewalTick + usualRoundTrip
	// busyUnits is how many of the current window's units must have been spent for the leader to ask for the
	// next window.
	busyUnits = 1
)

// wantNext asks for a counter's next window if the current one is busy enough. The caller holds the lock.
func (l *Ledger) wantNext(lc *localCounter, le *lease, at instant) {
	if lc.next != nil || !l.leads() || l.closing || uint64(le.granted) < le.left()+busyUnits {
		return
	}
	if l.isInBulk(lc.id.Rule, at) && 2*le.left() > le.max.Load() { // the bulk leases can serve the caller again
		return
	}
	r := l.commonRules[lc.id.Rule]
	if r == nil || len(r.Plans) > 0 || r.Period.Unit != quota.NoUnit || r.Overrides.Has(lc.id.Caller) {
		return
	}

	lc.wantNext = true
	l.reportLater(lc, at, l.collector.untilRenewalTick(at, renewalTick))
}

// applyNextGrant processes the grant for the next window.
func (a *applier) applyNextGrant(lc *localCounter, g quota.Grant, sent instant) {
	if g.Units == 0 || g.LeaseMillis == 0 { // see localCounter.usable
		return
	}

	next := newLease(lc.id, g.Window, a.stripes)
	next.reported = sent.mono
	next.common = true
	next.extend(g, sent)

	// The start is measured from now rather than from the send time, so it is never early.
	next.starts = a.ledger.clock().mono + g.EndsIn*int64(time.Millisecond)
	if r := a.commonRules[lc.id.Rule]; r != nil {
		next.starts -= r.Seconds() * int64(time.Second)
	}

	lc.next = next
	a.leased.add(lc, next.starts)
	a.metrics.leased.Add(float64(g.Units))
}

// advanceWindow switches to a counter's next window once that has started. The caller holds the lock.
func (p *pending) advanceWindow(lc *localCounter, at instant) bool {
	next := lc.next
	if next == nil || at.mono < next.starts {
		return false
	}

	lc.next = nil
	if former := lc.lease.Swap(next); former != nil {
		former.close()
	}
	p.leased.add(lc, next.windowEnds.Load()-nextAhead)

	if p.relay.leader != p.node || p.closing || lc.isRecalled(next.window) {
		lc.returnLease = true
		p.markLocked(lc, 0)
	}
	return true
}

// returnNext returns the lease on a window that has not started, if this node is closing or no longer the
// leader.
func (c *collector) returnNext(lc *localCounter) (rep quota.Report, ok bool) {
	next := lc.next
	stillLeads := !c.closing && c.relay.leader == c.node
	if next == nil || stillLeads {
		return rep, false
	}
	lc.next = nil
	return quota.Report{Counter: lc.id, Window: next.window, Back: next.outstanding}, true
}
