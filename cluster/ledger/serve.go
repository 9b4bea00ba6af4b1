package ledger

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// served is what the leader has decided for another node.
type served struct {
	incarnation, seq uint64
	// promised has the units of the newest answer. They stay leased until the node tells whether the
	// answer has arrived.
	promised []promise
}

// promise is units of a lease for a call of another node.
type promise struct {
	lease *lease
	lc    *localCounter
	units uint64
}

// Serve decides calls of another node from the common leases of this node. It admits calls and never
// refuses one. answered is the newest request whose answer the node has got. Units of later requests
// return to their leases.
func (l *Ledger) Serve(f *quota.Batch, responded uint64) quota.Result {
	l.mu.Lock()
	defer l.mu.Unlock()
	to := l.served[f.Node]
	if to == nil || f.Incarnation > to.incarnation {
		if to != nil { // nobody can tell; the clients of that process got an answer or none
			l.keepPromises(to, true)
		}
		to = &served{incarnation: f.Incarnation}
		l.served[f.Node] = to
	}
	if f.Incarnation < to.incarnation || f.Seq <= to.seq {
		return quota.Result{Stale: true, Version: quota.Third}
	}
	l.keepPromises(to, to.seq <= responded)
	to.seq = f.Seq
	for _, r := range f.Returns {
		l.takeBack(r)
	}
	res := quota.Result{Version: quota.Third, Decisions: make([]quota.Decision, len(f.Takes))}
	for i := range f.Takes {
		res.Decisions[i] = l.serveTake(&f.Takes[i], to)
	}
	return res
}

// keepPromises settles the units of the newest answer to a node. The caller holds the lock.
func (l *Ledger) keepPromises(to *served, arrived bool) {
	for _, p := range to.promised {
		le := p.lease
		le.promised -= p.units
		if !arrived && !le.putBack(int64(p.units)) {
			le.returned += p.units
		}
		if (le.closed || le.short) && p.lc.lease.Load() == le { // the log waits for this report
			l.markLocked(p.lc, 0)
			l.due()
		}
	}
	clear(to.promised)
	to.promised = to.promised[:0]
}

// takeBack returns units that another node has not used. The caller holds the lock.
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

// serveTake admits as many calls as the leases have units for. The caller holds the lock.
func (l *Ledger) serveTake(t *quota.Take, to *served) (d quota.Decision) {
	var few [8]promise
	parts, at := few[:0], l.clock()
	for _, item := range t.Items {
		lc := l.counter(item.ID)
		if lc == nil || !lc.common {
			return d
		}
		l.turn(lc, at)
		le := lc.lease.Load()
		if le == nil || item.LimitValue > le.max.Load() {
			return d
		}
		if now := l.callers.tick.Load(); lc.seen.Load() != now {
			lc.seen.Store(now)
		}
		parts = append(parts, promise{lc: lc, lease: le, units: uint64(t.Units)})
	}
	for d.Admitted < t.N && l.spendAll(parts) {
		d.Admitted++
	}
	if d.Admitted < t.N {
		for _, p := range parts {
			l.runsShort(p.lc, p.lease, t.Units)
		}
	}
	if d.Decided = d.Admitted; d.Admitted == 0 {
		return d
	}
	d.Taken = make([]quota.Taken, len(parts))
	for i, p := range parts {
		p.units *= uint64(d.Admitted)
		p.lease.promised += p.units
		to.promised = append(to.promised, p)
		d.Taken[i] = quota.Taken{
			Window: p.lease.window, EndsIn: max(p.lease.windowEnds.Load()-at.mono, 0) / int64(time.Millisecond),
			Max: p.lease.max.Load(), Left: p.lease.left(),
		}
	}
	return d
}

// spendAll takes the units of one call from every lease, or from none. The caller holds the lock.
func (l *Ledger) spendAll(parts []promise) bool {
	n := 0
	for n < len(parts) && parts[n].lease.take(0, int64(parts[n].units)) {
		n++
	}
	all := n == len(parts)
	if at := l.clock(); all { // after the units were taken, never before
		for i := range parts {
			all = all && parts[i].lease.alive(at)
		}
	}
	if !all {
		for _, p := range parts[:n] {
			l.unspend(p.lease, p.units)
		}
	}
	return all
}

// runsShort reports what was spent of a common lease that has too few units for a call, so that the
// log can decide the call. The caller holds the lock.
func (l *Ledger) runsShort(lc *localCounter, le *lease, units uint32) {
	if le.left() >= uint64(units) || le.short {
		return
	}
	le.short = true
	l.markLocked(lc, units)
	l.due()
}

// Notice learns from a frame of another node which small counters are used, and leases them. The
// frame must be on its way into the log before, because only a call opens a window.
func (l *Ledger) Notice(f *quota.Batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing || l.version < quota.Fourth || !l.leads() {
		return
	}
	at, marked := l.clock(), len(l.marked)
	for i := range f.Takes {
		t := &f.Takes[i]
		if t.Reserve {
			continue
		}
		for _, item := range t.Items {
			r := l.commonRules[item.ID.Rule]
			if r == nil {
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
	// commonInterval is the longest pause between two calls in the log after which the leader leases a
	// counter, in ns. The leader does not lease counters of rarer calls.
	commonInterval = int64(2 * time.Second)
	// calledBackInterval is how long the log decides the calls of a counter after it has called back a
	// common lease, in ns. Some of its calls need the log, and would call back the next lease, too.
	calledBackInterval = int64(10 * time.Second)
)

// wantCommon asks for a common lease of a counter, unless its calls are rare. n is the number of calls
// that are in the log. The caller holds the lock.
func (p *pending) wantCommon(lc *localCounter, n uint32, at instant) {
	since := at.mono - lc.asked
	lc.asked = at.mono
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

// Each window of a small limit would need an entry of the log to open. So the leader asks for the next
// windows of busy callers before they begin, for many callers together. Such a window begins when the
// one before it ends, and not with its first call.

const (
	// nextAhead is how long before the end of a window the leader asks for the next one, in ns: at one
	// of two renewal ticks, and early enough for the answer.
	nextAhead = 2*renewalTick + usualRoundTrip
	// busyUnits is how many units of a window must be spent by then.
	busyUnits = 1
)

// wantNext asks for the next window of a counter, if enough units of the running one are spent. The
// caller holds the lock.
func (l *Ledger) wantNext(lc *localCounter, le *lease, at instant) {
	if lc.next != nil || !l.leads() || l.closing || uint64(le.granted) < le.left()+busyUnits {
		return
	}
	if r := l.commonRules[lc.id.Rule]; r == nil || len(r.Plans) > 0 || r.Period.Unit != quota.NoUnit {
		return
	}
	lc.wantNext = true
	l.reportLater(lc, at, l.collector.untilRenewalTick(at, renewalTick))
}

// grantedNext applies the grant of the next window.
func (a *applier) grantedNext(lc *localCounter, g quota.Grant, sent instant) {
	if g.Units == 0 {
		return
	}
	next := newLease(lc.id, g.Window, a.stripes)
	next.reported, next.common = sent.mono, true
	next.extend(g, sent)
	next.starts = a.ledger.clock().mono + g.EndsIn*int64(time.Millisecond) // not from sent: never too early
	if r := a.commonRules[lc.id.Rule]; r != nil {
		next.starts -= r.Seconds() * int64(time.Second)
	}
	lc.next = next
	a.leased.add(lc, next.starts)
	a.metrics.leased.Add(float64(g.Units))
}

// turn begins the next window of a counter if the running one has ended. The caller holds the lock.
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

// returnNext returns the lease of a window that has not begun, if this node returns its leases.
func (c *collector) returnNext(lc *localCounter) (rep quota.Report, ok bool) {
	next := lc.next
	if next == nil || !c.closing && c.relay.leader == c.node {
		return rep, false
	}
	lc.next = nil
	return quota.Report{Counter: lc.id, Window: next.window, Back: next.out}, true
}
