package quota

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
