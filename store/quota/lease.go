package quota

import "slices"

// The state waits for a lease a little longer than the holder may spend it. The rates of
// two clocks may differ by up to 2 %. A suspension of the holder's machine may be too short
// for the holder to notice. And stamps are cut to milliseconds.
const (
	WaitPercent = 2
	WaitMillis  = 60
)

// LeaseMillis returns how long, in ms, a holder may spend a lease. The window has run for
// elapsed ms, and pool of its maximum most are left. The result is a twentieth of the time
// that the pool will last at the present rate, within the bounds of p.
//
// Near the maximum, a lease must be short: when a holder is lost, calls wait until its
// lease has expired. Far from the maximum, a lease may be long: short leases of many
// counters would expire unused and need constant renewal.
func (c *Limit) LeaseMillis(p Params, elapsed int64, pool, most uint64) int64 {
	tenth := max(MinLeaseMillis, c.Seconds()*1000/10)
	shortest := max(MinLeaseMillis, min(int64(p.LeaseMillis), tenth))
	longest := min(max(int64(p.LongLeaseMillis), shortest), tenth)
	// times is the pool divided by the units that are gone. 1000 or more is far from the
	// maximum.
	times := min(pool/max(most-min(most, pool), 1), 1000)
	return max(shortest, min(longest, max(elapsed, 0)*int64(times)/20))
}

// leaseMillis returns how long a lease lasts that is granted now, in ms.
func (c *counter) leaseMillis(s *State) int64 {
	w := &c.window
	if c.isCommon(s) && c.isShort() { // the holder has all units and needs no renewal
		rest := w.ends - s.now
		return rest + rest/50 + MinLeaseMillis // the holder's clock may be 1 % fast
	}
	return c.rule.limit.LeaseMillis(s.params, s.now-w.start, w.pool(), w.max())
}

// renew notes that the lease was granted or renewed now, for t ms. The holder may follow an
// earlier, longer grant until it learns of this one, so the state waits for the longer of
// the two.
func (l *lease) renew(s *State, t int64) {
	l.expires, l.term = l.waitedUntil(&s.terms), s.terms.latest
	until := s.now + waitFor(t)
	if l.length = max(l.length, t); until >= l.expires {
		l.length = t
	}
	l.expires = max(l.expires, until)
}

// waitedUntil returns the cluster time, in ms, at which the state stops waiting for the
// lease. Each new term extends the wait; only the newest term matters.
func (l *lease) waitedUntil(t *terms) int64 {
	if l.term >= t.latest {
		return l.expires
	}
	return max(l.expires, t.began+waitFor(l.length))
}

// waitFor returns how long the state waits for a lease of t ms, in ms.
func waitFor(t int64) int64 { return t + t*WaitPercent/100 + WaitMillis }

// leaseOf returns the holder's lease; nil if there is none.
func (w *window) leaseOf(h holder) *lease {
	if i, ok := w.findLease(h); ok {
		return &w.leases[i]
	}
	return nil
}

func (w *window) findLease(h holder) (int, bool) {
	return slices.BinarySearchFunc(w.leases, h, func(l lease, h holder) int { return l.holder.compare(h) })
}

// orphan removes a node's name from its leases. The state still waits for them. A node that
// joins later under the same name may count its incarnations anew. It must not pass for the
// holder of these leases, whose units may be spent.
func (w *window) orphan(node string) {
	for i := range w.leases {
		if l := &w.leases[i]; l.holder.node == node {
			l.holder = holder{}
		}
	}
	slices.SortStableFunc(w.leases, func(a, b lease) int { return a.holder.compare(b.holder) })
}

// respondToReport grants what a report asks for.
func (c *counter) respondToReport(s *State, h holder, r Report) Grant {
	w := &c.window
	if !c.running(s.now) {
		return Grant{Phase: w.phase}
	}
	if s.version >= Third {
		c.writeOffForgotten(h, r)
	}
	if r.Next {
		return c.openNext(s, h)
	}
	if r.Want > 0 {
		c.grant(s, h, r)
	}
	g := Grant{Phase: w.phase, Window: w.windowID, EndsIn: w.ends - s.now, Max: w.whole()}
	if l := w.leaseOf(h); l != nil && l.units > 0 && (r.Renew || r.Want > 0) && w.phase == Leasing {
		g.LeaseMillis = c.leaseMillis(s)
		l.renew(s, g.LeaseMillis)
		g.Units = l.units
	}
	return g
}

// writeOffForgotten closes the lease of a holder that asks for units as if it had none. The
// holder has forgotten the lease and may have spent it, so its units count as used and
// lost.
func (c *counter) writeOffForgotten(h holder, r Report) {
	w := &c.window
	if l := w.leaseOf(h); l != nil && r.Want > 0 && !c.hasWindowID(r.Window) {
		w.used += l.units
		w.lost += l.units
		l.units = 0
		w.prune(h)
	}
}

// applyReport moves units that a holder has spent or returned out of its lease. Only a
// report in the log does that. A report about another window, or about a lease that was
// written off, comes too late and changes nothing.
func (c *counter) applyReport(s *State, h holder, r Report) {
	w := &c.window
	if c.next != nil && c.next.windowID == r.Window { // nobody has used it yet
		c.next = nil
		return
	}
	l := w.leaseOf(h)
	if l == nil || w.windowID != r.Window || !c.running(s.now) {
		return
	}
	spent := min(r.Spent, l.units)
	back := min(r.Back, l.units-spent)
	w.used += spent
	l.units -= spent + back
	l.reserved += min(r.Reserved, spent)
	w.prune(h)
	if back > 0 {
		c.payDebt()
	}
	c.endDraining(s)
}

// reserve notes that calls of a holder have reserved n units.
func (w *window) reserve(s *State, h holder, n uint64) {
	i, ok := w.findLease(h)
	if !ok {
		w.leases = slices.Insert(w.leases, i, lease{holder: h, term: s.terms.latest})
	}
	w.leases[i].reserved += n
}

// settleReserved settles units that a holder has reserved. Unused units return to the
// window, unless it is exhausted. Units beyond the reserved ones are charged.
func (c *counter) settleReserved(s *State, h holder, r Settle) {
	w := &c.window
	if !c.running(s.now) || !c.hasWindowID(r.Window) {
		return
	}
	if l := w.leaseOf(h); l != nil {
		l.reserved -= min(l.reserved, r.Reserved)
		w.prune(h)
	}
	if r.Over > 0 { // the call was admitted: charge it even if the pool is empty
		w.used += r.Over
		c.drainExcess(s)
	}
	c.giveBack(s, r.Window, min(r.Back, r.Reserved))
}

// prune removes a holder's lease if it is empty.
func (w *window) prune(h holder) {
	if i, ok := w.findLease(h); ok && w.leases[i].units == 0 && w.leases[i].reserved == 0 {
		w.leases = slices.Delete(w.leases, i, i+1)
	}
}

// grant leases up to r.Want units to the holder. If a share is below the smallest lease, the
// window starts draining instead.
func (c *counter) grant(s *State, h holder, r Report) {
	if c.window.phase != Leasing || c.shared {
		return
	}
	if r.Renew && r.Window != c.window.windowID && c.window.first != 0 { // the holder must first account for the other window
		return
	}
	want, share := uint64(r.Want), c.share(s)
	switch common := c.isCommon(s); {
	case common != r.Common:
		return
	case common:
		want, share = c.commonShare(h, want)
	case share < uint64(s.params.MinLease):
		c.drain(s)
		return
	}
	c.lend(s, h, min(want, share))
}

// lend moves units from the pool to the lease of a holder.
func (c *counter) lend(s *State, h holder, units uint64) {
	if units == 0 {
		return
	}
	w := &c.window
	i, ok := w.findLease(h)
	if !ok {
		w.leases = slices.Insert(w.leases, i, lease{holder: h, term: s.terms.latest})
	}
	w.leases[i].units += units
	w.tally.lend(h, units)
}

// terms is what leases need to know about Raft terms.
type terms struct {
	latest uint64
	began  int64 // cluster time of the term's first command, ms
}

// BeginTerm says that the following commands were proposed in that Raft term. In a new
// term, the state waits for every open lease as if it had been granted now. The clock of
// the former leader may have been wrong, so its deadlines mean nothing to the clock of the
// new leader. BeginTerm touches no lease, however many there are: calls wait for a new
// leader.
func (s *State) BeginTerm(term uint64) {
	if term > s.terms.latest {
		s.terms = terms{term, s.now}
	}
}

// Small maxima that admit some calls a second have a common lease: the leader leases the units
// alone, and its ledger spends them for the calls of all nodes. To the state, this is a lease as
// any other.

// commonWhole is the longest window of which the leader gets all units at once, in ms. If the
// leader is lost, the units are lost until the window ends.
const commonWhole = 2000

// isCommon reports whether only the leader leases the counter.
func (c *counter) isCommon(s *State) bool {
	return s.version >= Fourth && !c.shared && c.rule.limit.IsCommon(s.params)
}

// isShort reports whether the leader gets all units of a window at once.
func (c *counter) isShort() bool { return c.rule.limit.Seconds()*1000 <= commonWhole }

// commonShare returns how many units the holder of a common lease wants, and how many it may get.
func (c *counter) commonShare(h holder, want uint64) (uint64, uint64) {
	w := &c.window
	for i := range w.leases {
		if l := &w.leases[i]; l.units > 0 && l.holder != h { // a former leader still has units
			return 0, 0
		}
	}
	if c.isShort() {
		return w.pool(), w.pool()
	}
	return want, (w.pool() + 1) / 2
}

// openNext opens the window after the running one, and leases all of it to the holder. Many callers
// can thus get their next windows in one log entry. A condition with plans has no next windows: a
// lower plan must hold from the next window, and only a call shows the plan.
func (c *counter) openNext(s *State, h holder) Grant {
	w, limit := &c.window, &c.rule.limit
	if c.next == nil {
		if !c.isCommon(s) || !c.isShort() || len(limit.Plans) > 0 || limit.Period.Unit != NoUnit {
			return Grant{Phase: w.phase}
		}
		c.next = &window{
			windowID: s.nextWindowID(), start: w.ends, ends: w.ends + limit.Seconds()*1000, limitValue: limit.Max,
			leases: []lease{{holder: h, units: limit.Max, term: s.terms.latest}},
		}
	}
	next := c.next
	l := next.leaseOf(h)
	if l == nil {
		return Grant{Phase: w.phase}
	}
	rest := next.ends - s.now
	t := rest + rest/50 + MinLeaseMillis
	l.renew(s, t)
	return Grant{Units: l.units, LeaseMillis: t, Window: next.windowID, EndsIn: rest, Max: next.max(), Phase: next.phase}
}

// turn begins the next window if the running one has ended.
func (c *counter) turn(now int64) {
	if c.next != nil && now >= c.window.ends {
		c.window, c.next = *c.next, nil
	}
}

// at returns the counter as it is at the cluster time now, for reading.
func (c *counter) at(now int64) *counter {
	if c.next == nil || now < c.window.ends {
		return c
	}
	own := *c
	own.turn(now)
	return &own
}

// lastEnd returns the end of the newest window that is open.
func (c *counter) lastEnd() int64 {
	if c.next != nil {
		return c.next.ends
	}
	return c.window.ends
}

// isHeld reports whether the holder of a common lease can still decide calls.
func (c *counter) isHeld(s *State) bool {
	if c.window.phase != Leasing || !c.isCommon(s) {
		return false
	}
	for i := range c.window.leases {
		if l := &c.window.leases[i]; l.units > 0 && l.waitedUntil(&s.terms) > s.now {
			return true
		}
	}
	return false
}
