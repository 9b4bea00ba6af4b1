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
