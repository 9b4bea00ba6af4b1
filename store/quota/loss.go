package quota

// From VersionRefunds on, a window lists what it has lost with failed nodes, and an operator can refund that. A loss is
// either a lease that the window has written off, or a lease or reservation that a failed node still holds. The latter
// needs no log entry to be listed, and leaves the list if its holder returns. A holder that returns after a refund is
// charged for what its requests really cost, and gives nothing back, so each unit is refunded once.

// abandoned returns the units of a lease that count as lost at cluster time now. A holder has no reason to send anything
// before its lease expires, so until then its silence says nothing about the leased units.
func (s *State) abandoned(l *lease, now int64) (leased, reserved uint64) {
	switch {
	case !s.isGone(l.holder, now):
		return 0, 0
	case s.isLatest(l.holder) && l.deadline(&s.terms) > now:
		return 0, l.reserved
	}
	return l.units, l.reserved
}

// addFailures sets the fields of a reading that describe failed nodes.
func (r *Reading) addFailures(s *State, c *counter, now int64) {
	w := &c.window
	r.Stranded = w.stranded(s)

	listsLosses := c.rule.limit.RefundsLosses() || c.kind() == KindAllowance
	if s.version < VersionRefunds || !listsLosses {
		return
	}

	for i := range w.leases {
		leased, reserved := s.abandoned(&w.leases[i], now)
		r.Abandoned.Leased += leased
		r.Abandoned.Reserved += reserved
		if s.isLatest(w.leases[i].holder) {
			r.Abandoned.Silent += reserved
		}
	}
}

// WithAbandonedAsLost returns the reading as operators see it, as if the units of failed nodes had been written off.
func (r Reading) WithAbandonedAsLost() Reading {
	r.Used += r.Abandoned.Leased
	r.Lost += r.Abandoned.Leased + r.Abandoned.Reserved
	r.Leased -= r.Abandoned.Leased
	r.Reserved -= r.Abandoned.Silent

	r.Stranded = 0
	r.Abandoned = Abandoned{}
	return r
}

// refundable returns the units that a refund would give back to a counter at cluster time now.
func (c *counter) refundable(s *State, now int64) uint64 {
	c = c.at(now)
	if !c.running(now) {
		return 0
	}

	units := c.window.writeOffs.lost()
	for i := range c.window.leases {
		leased, reserved := s.abandoned(&c.window.leases[i], now)
		units += leased + reserved
	}
	return units
}

// Loss is what one limit's current windows have lost with failed nodes.
type Loss struct {
	Owner string
	Limit Limit
	Units uint64
	// Counters breaks Units down by caller.
	Counters []CounterLoss
}

// CounterLoss is one counter's part of a Loss. Caller is zero for a limit-wide counter and for the overflow counter.
type CounterLoss struct {
	Caller Digest
	Units  uint64
}

// lossOf returns a rule's loss. It skips the callers at rest, which have neither leases nor write-offs.
func (s *State) lossOf(r *rule, now int64) Loss {
	loss := Loss{Owner: r.owner, Limit: r.limit}
	add := func(c *counter) {
		if c == nil {
			return
		}
		if units := c.refundable(s, now); units > 0 {
			loss.Units += units
			loss.Counters = append(loss.Counters, CounterLoss{Caller: c.caller, Units: units})
		}
	}

	add(r.total)
	if r.callers != nil {
		add(r.callers.overflow)
		r.callers.busy.Scan(func(busy busyCaller) bool {
			add(busy.counter)
			return true
		})
	}
	return loss
}

// lossesOf lists the losses of an API or product, which may be nil.
func (s *State) lossesOf(deployed *ownerRules, now int64) (list []Loss) {
	if deployed == nil {
		return nil
	}

	for _, r := range deployed.rules {
		if !s.refundsLosses(r) || r.isUndeployed() {
			continue
		}
		if loss := s.lossOf(r, now); loss.Units > 0 {
			list = append(list, loss)
		}
	}
	return list
}

// Losses lists the limits of an API or product that have refundable losses, as of cluster time now or of the latest
// command if that is later.
func (s *State) Losses(owner string, now int64) []Loss {
	deployed, _ := s.owners.Get(owner)
	return s.lossesOf(deployed, max(now, s.now))
}

// Losses is like State.Losses. The time must not be earlier than the state's was when the snapshot was taken.
func (s *Snapshot) Losses(owner string, now int64) []Loss {
	deployed, _ := s.owners.Get(owner)
	return s.holders(now).lossesOf(deployed, now)
}

// AllLosses is like Losses for all APIs and products.
func (s *Snapshot) AllLosses(now int64) (list []Loss) {
	view := s.holders(now)
	s.owners.Scan(func(owner string, deployed *ownerRules) bool {
		if owner != Budgets {
			list = append(list, view.lossesOf(deployed, now)...)
		}
		return true
	})
	return list
}

// holders returns a state that has just enough to tell which holders have failed.
func (s *Snapshot) holders(now int64) *State {
	view := &State{version: s.version, now: now, terms: s.terms, sessions: map[string]*session{}}
	for node, ses := range s.sessions {
		view.sessions[node] = &ses
	}
	return view
}

// RefundLosses gives an API's or product's lost units back to their windows, and returns what it has refunded. It leaves
// out spending caps unless caps is set.
func (s *State) RefundLosses(owner string, caps bool) (refunded []Loss) {
	for _, loss := range s.Losses(owner, s.now) {
		if loss.Limit.IsCap() && !caps {
			continue
		}

		r := s.find(owner, loss.Limit.Name())
		for _, counterLoss := range loss.Counters {
			s.refundCounter(r, counterLoss.Caller)
		}
		refunded = append(refunded, loss)
	}
	return refunded
}

// RefundBudget is like RefundLosses for one key's budget.
func (s *State) RefundBudget(id string) (units uint64) {
	r := s.find(Budgets, budgetLimit.Name())
	if r == nil || !s.refundsLosses(r) {
		return 0
	}

	caller := DigestOf(r.seed, []byte(id))
	if c := r.peek(caller); c != nil {
		units = c.refundable(s, s.now)
	}
	if units > 0 {
		s.refundCounter(r, caller)
	}
	return units
}

// refundCounter refunds one of a mutable rule's counters, which must have a loss.
func (s *State) refundCounter(r *rule, caller Digest) {
	if r.total != nil {
		r.total.refund(s)
		return
	}

	s.spares.free()
	c := s.getCounter(r, caller)
	if c == nil {
		c = r.callers.overflow.clone(r.epoch, r)
	}
	c.refund(s)
	s.storeCounter(c)
}

// refund returns the lost units to the pool, and lets the window admit requests again.
func (c *counter) refund(s *State) {
	w := &c.window
	w.refundWriteOffs(s)
	w.refundAbandoned(s)
	c.payDebt()

	switch {
	case w.rejectedCost != 0:
		c.reopen(s)
	case c.spansRegions():
		w.ranOut = false
		c.refill(s)
	default:
		s.announce(c) // wakes the requests that were waiting for the failed holder
	}
}

// refundWriteOffs refunds the leases that were written off, and forgets the holders that can't return.
func (w *window) refundWriteOffs(s *State) {
	units := w.writeOffs.lost()
	w.used -= min(units, w.used)
	w.lost -= min(units, w.lost)

	var kept writeOffs
	for _, entry := range w.writeOffs {
		if s.isLatest(entry.holder) {
			entry.refundedLease += entry.lost
			entry.lost = 0
			kept = append(kept, entry)
		}
	}
	w.writeOffs = kept
}

// refundAbandoned takes the leases and reservations of failed nodes away from them.
func (w *window) refundAbandoned(s *State) {
	var kept []lease
	for _, l := range w.leases {
		leased, reserved := s.abandoned(&l, s.now)
		l.units -= leased
		l.reserved -= reserved
		w.used -= min(reserved, w.used)
		if l.units+l.reserved > 0 {
			kept = append(kept, l)
		}

		if s.isLatest(l.holder) {
			entry := w.writeOffs.get(l.holder, w.windowID)
			entry.refundedLease += leased
			entry.refundedReservations += reserved
			w.writeOffs = w.writeOffs.with(entry)
		}
	}
	w.leases = kept
}

// reportsWriteOff reports whether a report is about a lease that was written off or refunded.
func (c *counter) reportsWriteOff(s *State, h holder, r Report) bool {
	w := &c.window
	if len(w.writeOffs) == 0 || !c.running(s.now) || !s.refundsLosses(c.rule) {
		return false
	}

	isOpen := r.Window == w.windowID && w.leasedTo(h) > 0
	entry := w.writeOffs.get(h, r.Window)
	return !isOpen && entry.lost+entry.refundedLease > 0
}

// applyLateReport applies a report for which reportsWriteOff is true. The spent units are no longer lost, and count again
// if they have been refunded.
func (c *counter) applyLateReport(s *State, h holder, r Report) {
	w := &c.window
	entry := w.writeOffs.get(h, r.Window)

	spent := deduct(&entry.lost, r.Spent)
	unspent := deduct(&entry.lost, r.Back)
	spentRefunded := deduct(&entry.refundedLease, r.Spent-spent)
	deduct(&entry.refundedLease, r.Back-unspent)
	w.writeOffs = w.writeOffs.with(entry)

	w.lost -= min(spent, w.lost)
	w.used += spentRefunded
	if reserved := min(r.Reserved, spent+spentRefunded); reserved > 0 {
		w.reserve(s, h, reserved)
	}

	// Unspent dollars need no refund, unless guarantee 3 keeps them out of the pool.
	if r.Dollars && w.phase != Exhausted {
		w.lost -= min(unspent, w.lost)
		c.giveBack(s, w.windowID, unspent)
	} else {
		w.writeOffs = w.writeOffs.withLost(holder{}, 0, unspent)
	}
	c.drainExcess(s)
}

// withoutRefunded rewrites a settlement that covers refunded reservations, so that it charges their final cost instead of
// returning the rest. Units are interchangeable, so the holder's open reservations are settled first.
func (c *counter) withoutRefunded(s *State, h holder, r Settle) Settle {
	w := &c.window
	if len(w.writeOffs) == 0 || !s.refundsLosses(c.rule) {
		return r
	}

	unknown := r.Reserved
	if l := w.leaseOf(h); l != nil {
		deduct(&unknown, l.reserved)
	}

	var refunded uint64
	for _, entry := range w.writeOffs {
		if entry.holder == h {
			refunded += deduct(&entry.refundedReservations, unknown-refunded)
			w.writeOffs = w.writeOffs.with(entry)
		}
	}

	unused := deduct(&r.Back, refunded)
	r.Reserved -= refunded
	r.Over += refunded - unused
	return r
}

// restoreLosses lists the reservations in a backup as lost, since no holder will settle them or report any lease.
func (c *counter) restoreLosses(s *State) {
	w := &c.window
	var reserved uint64
	for _, l := range w.leases {
		reserved += l.reserved
	}

	switch {
	case s.refundsLosses(c.rule):
		w.lost += reserved
		w.writeOffs = writeOffs{}.withLost(holder{}, 0, w.writeOffs.lost()+reserved)
	case c.kind() == KindBudget:
		w.lost += reserved
	}
}

// deduct subtracts up to n from a count, and returns how much it has subtracted.
func deduct(count *uint64, n uint64) uint64 {
	n = min(n, *count)
	*count -= n
	return n
}
