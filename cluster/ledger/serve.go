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
func (l *Ledger) Serve(f *quota.Batch, responded uint64) quota.Result {
	l.mu.Lock()
	defer l.mu.Unlock()
	to := l.served[f.Node]
	if to == nil || f.Incarnation > to.incarnation {
		if to != nil { // the old process cannot confirm, so assume that its clients were served
			l.keepPromises(to, true)
		}
		to = &served{incarnation: f.Incarnation}
		l.served[f.Node] = to
	}
	if f.Incarnation < to.incarnation || f.Seq <= to.seq {
		return quota.Result{Stale: true, Version: quota.VersionCallers}
	}
	l.keepPromises(to, to.seq <= responded)
	to.seq = f.Seq
	for _, r := range f.Returns {
		l.takeBack(r)
	}
	res := quota.Result{Version: quota.VersionCallers, Decisions: make([]quota.Decision, len(f.Takes))}
	for i := range f.Takes {
		res.Decisions[i] = l.serveTake(&f.Takes[i], to)
	}
	return res
}

// keepPromises settles the units in the latest response to a node. The caller holds the lock.
func (l *Ledger) keepPromises(to *served, arrived bool) {
	for _, p := range to.promised {
		l.endPromise(p, arrived)
	}
	clear(to.promised)
	to.promised = to.promised[:0]
}

// endPromise spends promised units, or returns them to their lease. The caller holds the lock.
func (p *pending) endPromise(of promise, spent bool) {
	le := of.lease
	le.promised -= of.units
	if le.pace != nil && !spent {
		le.pace.undo(of.pace)
	}
	if !spent && !le.putBack(int64(of.units)) {
		le.returned += of.units
	}
	if (le.closed || le.short) && of.lc.lease.Load() == le { // the log is waiting for this report
		p.markLocked(of.lc, 0)
		p.due()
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
	l.due()
}

// serveTake admits as many requests as the leases allow. The caller holds the lock.
func (l *Ledger) serveTake(t *quota.Take, to *served) (d quota.Decision) {
	var few [8]promise
	parts, at := few[:0], l.clock()
	for i, item := range t.Items {
		lc := l.counter(item.ID)
		if lc == nil || !lc.common {
			return d
		}
		l.turn(lc, at)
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
	d.Decided, at = d.Admitted, l.clock()
	if d.Admitted < t.N {
		for _, p := range parts {
			l.runsShort(p.lc, p.lease, uint32(p.units))
			if p.lease.rejectsPaced(at, uint32(p.units)) {
				d.Decided, d.ByCaller = t.N, d.ByCaller || p.lc.id.Caller != quota.Digest{}
				d.RetryAfter = max(d.RetryAfter, p.lease.paced(at, uint32(p.units), true).EndsIn)
			}
		}
	}
	if d.Decided > d.Admitted {
		for _, p := range parts {
			d.RetryAfter = max(d.RetryAfter, p.lease.spentFor(at, uint32(p.units)).Milliseconds())
		}
	}
	if d.Decided == 0 {
		return d
	}
	d.Taken = make([]quota.Taken, len(parts))
	for i, p := range parts {
		left, outside := p.lease.unused()
		most := p.lease.max.Load()
		d.Taken[i] = quota.Taken{
			Window: p.lease.window, EndsIn: max(p.lease.windowEnds.Load()-at.mono, 0) / int64(time.Millisecond),
			Max: most, Left: left,
		}
		if l.version >= quota.VersionBudgets { // earlier releases can't decode it
			d.Taken[i].Used = most - min(most, left+outside)
		}
		if p.lease.pace != nil {
			d.Taken[i], p.pace.after = p.lease.paced(at, uint32(p.units), false), p.lease.pace.full
		}
		p.units *= uint64(d.Admitted)
		if p.units > 0 {
			p.lease.promised += p.units
			to.promised = append(to.promised, p)
		}
	}
	return d
}

// spendAll takes one request's units from every lease, or from none. The caller holds the lock.
func (l *Ledger) spendAll(parts []promise) bool {
	n := 0
	for n < len(parts) && parts[n].lease.take(0, int64(parts[n].units)) {
		n++
	}
	all := n == len(parts)
	at := l.clock() // the clock must be read after taking the units
	all = all && isDue(parts, at.mono)
	if all {
		for i := range parts {
			all = all && parts[i].lease.alive(at)
		}
	}
	if lc := beyondLease(parts, at.mono); all && lc != nil {
		l.handBack(lc)
		all, lc.shortUntil = false, at.mono+leastSupply
	}
	if !all {
		for _, p := range parts[:n] {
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

// runsShort schedules a report on a common lease that cannot cover a request, so that the log can decide the
// request. The caller holds the lock.
func (l *Ledger) runsShort(lc *localCounter, le *lease, units uint32) {
	if le.left() >= uint64(units) || le.short {
		return
	}
	le.short = true
	l.markLocked(lc, units)
	l.due()
}

// Notice inspects another node's batch for common counters that are in use, and leases them. The batch must
// already be on its way to the log, because only a request can open a window.
func (l *Ledger) Notice(f *quota.Batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing || l.version < quota.VersionCommonLeases || !l.leads() {
		return
	}
	at, marked := l.clock(), len(l.marked)
	l.noticeBulks(f, at)
	for i := range f.Takes {
		t := &f.Takes[i]
		if t.Reserve {
			continue
		}
		for n, item := range t.Items {
			r := l.commonRules[item.ID.Rule]
			if r == nil || t.Conditional&(1<<n) != 0 || r.IsBucket() && r.Pace(r.CallerValue(item.ID.Caller, item.LimitValue)).Leasable() == 0 {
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
		l.due()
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
	busyRequests, busyInterval = 4, int64(time.Second)
)

// wantCommon asks for a common lease on a counter unless the counter is rarely used. The argument n is the
// number of the counter's requests in the log. The caller holds the lock.
func (p *pending) wantCommon(lc *localCounter, n uint32, at instant) {
	since := at.mono - lc.asked
	lc.asked = at.mono
	if p.isInBulk(lc.id.Rule, at) && lc.countLogged(n, at) < busyRequests {
		return
	}
	if n == 1 && since >= commonInterval || at.mono < lc.inLogUntil || lc.asking {
		return
	}
	if lc.id.Caller != (quota.Digest{}) && p.callers.find(lc.id) != lc { // see collector.askFor
		return
	}
	if le := lc.lease.Load(); le != nil && at.mono < le.windowEnds.Load() && (le.closed || le.left() > 0) {
		return
	}
	lc.common = true
	p.markLocked(lc, p.leastCommon)
}

// countLogged counts n more of the counter's requests in the log, and returns their number in the current busyInterval. The
// caller holds the lock.
func (lc *localCounter) countLogged(n uint32, at instant) uint32 {
	if at.mono-lc.loggedSince >= busyInterval {
		lc.logged, lc.loggedSince = 0, at.mono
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
	if r := l.commonRules[lc.id.Rule]; r == nil || len(r.Plans) > 0 || r.Period.Unit != quota.NoUnit || r.Overrides.Has(lc.id.Caller) {
		return
	}
	lc.wantNext = true
	l.reportLater(lc, at, l.collector.untilRenewalTick(at, renewalTick))
}

// grantedNext processes the grant for the next window.
func (a *applier) grantedNext(lc *localCounter, g quota.Grant, sent instant) {
	if g.Units == 0 || g.LeaseMillis == 0 { // see localCounter.usable
		return
	}
	next := newLease(lc.id, g.Window, a.stripes)
	next.reported, next.common = sent.mono, true
	next.extend(g, sent)
	next.starts = a.ledger.clock().mono + g.EndsIn*int64(time.Millisecond) // measured from now rather than from the send time, so it is never early
	if r := a.commonRules[lc.id.Rule]; r != nil {
		next.starts -= r.Seconds() * int64(time.Second)
	}
	lc.next = next
	a.leased.add(lc, next.starts)
	a.metrics.leased.Add(float64(g.Units))
}

// turn switches to a counter's next window once that has started. The caller holds the lock.
func (p *pending) turn(lc *localCounter, at instant) bool {
	next := lc.next
	if next == nil || at.mono < next.starts {
		return false
	}
	lc.next = nil
	if former := lc.lease.Swap(next); former != nil {
		former.close()
	}
	p.leased.add(lc, next.windowEnds.Load()-nextAhead)
	calledBack := lc.phase != quota.Leasing && lc.phaseWindow.window == next.window
	if p.relay.leader != p.node || p.closing || calledBack {
		lc.returnLease = true
		p.markLocked(lc, 0)
	}
	return true
}

// returnNext returns the lease on a window that has not started, if this node is closing or no longer the
// leader.
func (c *collector) returnNext(lc *localCounter) (rep quota.Report, ok bool) {
	next := lc.next
	if next == nil || !c.closing && c.relay.leader == c.node {
		return rep, false
	}
	lc.next = nil
	return quota.Report{Counter: lc.id, Window: next.window, Back: next.out}, true
}
