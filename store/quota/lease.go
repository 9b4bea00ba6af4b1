package quota

import "slices"

// The state machine waits slightly longer for a lease than the holder may spend it. The margin covers clock
// rates that differ by up to 2%, suspensions too short for the holder to notice, and timestamps truncated to
// milliseconds.
const (
	WaitPercent = 2
	WaitMillis  = 60
)

// LeaseMillis returns the duration of a lease on a window. The arguments give the window's age in ms (elapsed),
// its remaining units (pool) and its limit (capacity). The lease lasts a twentieth of the time that the pool will
// last at the current rate, within the bounds set by p.
//
// Leases must be short when the limit is nearly reached, because requests have to wait for a lost holder's
// lease to expire. Far from the limit they should be long, because short leases on many counters would expire
// unused or need constant renewal.
func (l *Limit) LeaseMillis(p Params, elapsed int64, pool, capacity uint64) int64 {
	tenth := max(MinLeaseMillis, l.Seconds()*1000/10)
	shortest := max(MinLeaseMillis, min(int64(p.LeaseMillis), tenth))
	longest := min(max(int64(p.LongLeaseMillis), shortest), tenth)

	// ratio compares the remaining units with the consumed ones, and is capped at 1000.
	consumed := max(minus(capacity, pool), 1)
	ratio := min(pool/consumed, 1000)
	return max(shortest, min(longest, max(elapsed, 0)*int64(ratio)/20))
}

// leaseMillis returns the duration of a lease granted now.
func (c *counter) leaseMillis(s *State) int64 {
	w := &c.window
	if c.isCommon(s) && c.isShort() { // the holder has every unit, so it never renews
		return leaseMillisUntilEnd(w.ends - s.now)
	}
	return c.rule.limit.LeaseMillis(s.params, s.now-w.start, w.pool(), w.max())
}

// leaseMillisUntilEnd returns the duration of a lease that outlasts its window, even if the holder's clock runs 1% fast.
func leaseMillisUntilEnd(endsIn int64) int64 { return endsIn + endsIn/50 + MinLeaseMillis }

// renew records that the lease was just granted or renewed for t ms. The holder may keep using an earlier,
// longer grant until it hears of this one, so the longer of the two counts.
func (l *lease) renew(s *State, t int64) {
	l.expires = l.deadline(&s.terms)
	l.term = s.terms.latest

	until := s.now + waitFor(t)
	l.length = max(l.length, t)
	if until >= l.expires {
		l.length = t
	}
	l.expires = max(l.expires, until)
}

// deadline returns the cluster time, in ms, at which to stop waiting for the lease. A new term restarts the
// wait.
func (l *lease) deadline(t *terms) int64 {
	if l.term >= t.latest {
		return l.expires
	}
	return max(l.expires, t.began+waitFor(l.length))
}

// waitFor returns how long to wait for a lease of t ms, in ms.
func waitFor(t int64) int64 { return t + t*WaitPercent/100 + WaitMillis }

// leaseOf returns the holder's lease, or nil.
func (w *window) leaseOf(h holder) *lease {
	if i, ok := w.findLease(h); ok {
		return &w.leases[i]
	}
	return nil
}

func (w *window) findLease(h holder) (int, bool) {
	return slices.BinarySearchFunc(w.leases, h, func(l lease, h holder) int { return l.holder.compare(h) })
}

// orphan detaches a removed node's leases from its name. The state machine still waits for those leases. A node
// that later joins under the same name may reuse incarnation numbers, and must not be mistaken for their
// holder.
func (w *window) orphan(node string) {
	for i := range w.leases {
		if l := &w.leases[i]; l.holder.node == node {
			l.holder = holder{}
		}
	}
	slices.SortStableFunc(w.leases, func(a, b lease) int { return a.holder.compare(b.holder) })
}

// respondToReport grants the units or the renewal that a report asks for.
func (c *counter) respondToReport(s *State, h holder, r Report) Grant {
	w := &c.window
	if !c.running(s.now) || c.isOutdated() {
		return Grant{Phase: w.phase}
	}
	if c.isBucket() {
		return c.grantBucket(s, h, r)
	}

	if s.version >= VersionCallers {
		c.writeOffForgotten(s, h, r)
	}
	if r.Next {
		return c.openNext(s, h)
	}

	if r.Dollars && w.leasedTo(h) > c.maxDollarLease(s) { // the limit was lowered, so the holder must start over
		r.Want = 0
		r.Renew = false
	}
	if r.Want > 0 {
		c.grant(s, h, r)
	}

	g := Grant{Phase: w.phase, Window: w.windowID, EndsIn: w.ends - s.now, Max: w.globalMax(), Used: w.shownUsed(s)}
	if s.version >= VersionRefunds {
		g.Added = w.added()
	}

	wantsLease := r.Renew || r.Want > 0
	if l := w.leaseOf(h); l != nil && l.units > 0 && wantsLease && w.phase == Leasing {
		g.LeaseMillis = c.leaseMillis(s)
		l.renew(s, g.LeaseMillis)
		g.Units = l.units
	}
	return g
}

// writeOffForgotten closes a lease if its holder asks for units as though it had none. Such a holder has
// forgotten the lease and may have spent it, so the units count as used and lost.
func (c *counter) writeOffForgotten(s *State, h holder, r Report) {
	w := &c.window
	if l := w.leaseOf(h); l != nil && r.Want > 0 && !c.hasWindowID(s, r.Window) {
		s.noteLoss(c, loss{units: l.units})
		w.used += l.units
		w.lost += l.units
		l.units = 0
		w.prune(h)
	}
}

// applyReport removes spent and returned units from the holder's lease. Apart from a refund, this is the only
// way for leased units to reach the pool. A report on another window is too late and has no effect.
func (c *counter) applyReport(s *State, h holder, r Report) {
	w := &c.window
	if c.isBucket() {
		c.applyBucketReport(s, h, r)
		return
	}
	if c.next != nil && c.next.windowID == r.Window { // the next window is returned unused
		c.next = nil
		return
	}
	if c.reportsWriteOff(s, h, r) {
		c.applyLateReport(s, h, r)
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

// reserve records that a holder's requests have reserved n units.
func (w *window) reserve(s *State, h holder, n uint64) {
	i, ok := w.findLease(h)
	if !ok {
		w.leases = slices.Insert(w.leases, i, lease{holder: h, term: s.terms.latest})
	}
	w.leases[i].reserved += n
}

// settleReserved settles a holder's reservation. Unused units return to the window unless it is exhausted, and
// any excess is charged.
func (c *counter) settleReserved(s *State, h holder, r Settle) {
	w := &c.window
	if !c.running(s.now) || !c.hasWindowID(s, r.Window) {
		return
	}

	r = c.withoutRefunded(s, h, r)
	if l := w.leaseOf(h); l != nil {
		l.reserved -= min(l.reserved, r.Reserved)
		w.prune(h)
	}

	if r.Over > 0 { // the request was already admitted, so charge even an empty pool
		w.used += r.Over
		c.drainExcess(s)
	}
	c.giveBack(s, r.Window, min(r.Back, r.Reserved))
}

// prune removes the holder's lease if it is empty.
func (w *window) prune(h holder) {
	if i, ok := w.findLease(h); ok && w.leases[i].units == 0 && w.leases[i].reserved == 0 {
		w.leases = slices.Delete(w.leases, i, i+1)
	}
}

// grant leases up to r.Want units to the holder. If a node's share has fallen below the minimum lease, it
// starts draining the window instead.
func (c *counter) grant(s *State, h holder, r Report) {
	if c.window.phase != Leasing || c.isOverflow {
		return
	}
	renewsOldWindow := r.Renew && r.Window != c.window.windowID
	if renewsOldWindow && (c.window.first != 0 || s.keepsBook(c)) {
		return // the holder must account for its old window first
	}

	want := uint64(r.Want)
	share := c.share(s)
	switch common := c.isCommon(s); {
	case common != r.Common:
		return
	case common:
		want, share = c.commonShare(h, want)
	case share < uint64(s.params.MinLease):
		c.drain(s)
		return
	}

	if r.Dollars {
		want = min(want, c.maxDollarLease(s)-c.window.leasedTo(h))
	}
	c.lend(s, h, min(want, share, c.free()))
}

// DollarLeaseParts bounds what a crash costs a limit in dollars: the members' leases together cover at most one part in
// this many.
const DollarLeaseParts = 100

// maxDollarLease returns the size of the largest lease on a limit in dollars.
func (c *counter) maxDollarLease(s *State) uint64 {
	return c.window.max() / DollarLeaseParts / uint64(max(s.members, 1))
}

// leasedTo returns the number of units that a holder has leased.
func (w *window) leasedTo(h holder) uint64 {
	if l := w.leaseOf(h); l != nil {
		return l.units
	}
	return 0
}

// lend moves units from the pool into the holder's lease.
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

// terms tracks the current Raft term.
type terms struct {
	latest uint64
	began  int64 // cluster time of the term's first command, in ms
}

// BeginTerm declares the Raft term of the commands that follow. In a new term, the state machine waits for
// every open lease as if it had just been granted. This is because the old leader's clock may have been wrong,
// so its deadlines mean nothing on the new leader's clock. Requests are already waiting for the new leader at
// this point, so BeginTerm runs in constant time.
func (s *State) BeginTerm(term uint64) {
	if term > s.terms.latest {
		s.terms = terms{term, s.now}
		s.restartSilence()
	}
}

// A limit that is too small to split between nodes, but admits several requests per second, uses a common
// lease: only the leader leases its units, and spends them on behalf of all nodes. To the state machine, it is
// an ordinary lease.

// commonWhole is the longest window, in ms, that the leader leases in full. If the leader is lost, those units
// are unavailable until the window ends.
const commonWhole = 2000

// isCommon reports whether only the leader may lease the counter.
func (c *counter) isCommon(s *State) bool {
	return s.version >= VersionCommonLeases && !c.isOverflow && c.rule.limit.IsCommon(s.params)
}

// isShort reports whether the leader leases each window in full.
func (c *counter) isShort() bool { return c.rule.limit.Seconds()*1000 <= commonWhole }

// commonShare returns how many units the holder of a common lease wants, and how many it may have.
func (c *counter) commonShare(h holder, want uint64) (uint64, uint64) {
	w := &c.window
	for i := range w.leases {
		if l := &w.leases[i]; l.units > 0 && l.holder != h { // a previous leader still holds units
			return 0, 0
		}
	}

	if c.isShort() {
		return w.pool(), w.pool()
	}
	return want, (w.pool() + 1) / 2
}

// openNext opens the following window in advance and leases it to the holder, which lets one log entry
// open windows for many callers. Limits with plans are excluded, because a downgrade must take effect in the
// next window and only a request reveals the plan.
func (c *counter) openNext(s *State, h holder) Grant {
	w := &c.window
	limit := &c.rule.limit
	if c.next == nil {
		if !c.isCommon(s) || !c.isShort() || len(limit.Plans) > 0 || limit.Period.Unit != NoUnit || c.override() != nil {
			return Grant{Phase: w.phase}
		}

		c.next = &window{
			windowID:   s.nextWindowID(),
			start:      w.ends,
			ends:       w.ends + limit.Seconds()*1000,
			limitValue: limit.Max,
			leases:     []lease{{holder: h, units: limit.Max, term: s.terms.latest}},
		}
		if s.version >= VersionBudgets { // a bulk lease may pay for a request just as this window starts
			upcoming := counter{rule: c.rule, caller: c.caller, window: *c.next}
			aside, _ := upcoming.aside()
			c.next.leases[0].units -= min(aside, limit.Max-1)
		}
	}

	next := c.next
	l := next.leaseOf(h)
	if l == nil {
		return Grant{Phase: w.phase}
	}

	endsIn := next.ends - s.now
	length := leaseMillisUntilEnd(endsIn)
	l.renew(s, length)
	return Grant{
		Units:       l.units,
		LeaseMillis: length,
		Window:      next.windowID,
		EndsIn:      endsIn,
		Max:         next.max(),
		Phase:       next.phase,
	}
}

// advanceWindow switches to the next window once the current one has ended.
func (c *counter) advanceWindow(now int64) {
	if c.next != nil && now >= c.window.ends {
		c.window = *c.next
		c.next = nil
	}
}

// at returns a read-only view of the counter at cluster time now.
func (c *counter) at(now int64) *counter {
	if c.next == nil || now < c.window.ends {
		return c
	}
	view := *c
	view.advanceWindow(now)
	return &view
}

// lastEnd returns the end of the latest open window.
func (c *counter) lastEnd() int64 {
	if c.next != nil {
		return c.next.ends
	}
	return c.window.ends
}

// isHeld reports whether the holder of a common lease can still decide requests.
func (c *counter) isHeld(s *State) bool {
	if c.window.phase != Leasing || !c.isCommon(s) {
		return false
	}
	for i := range c.window.leases {
		if l := &c.window.leases[i]; l.units > 0 && l.deadline(&s.terms) > s.now {
			return true
		}
	}
	return false
}
