package quota

// decideFirst is decide in version First. It charges the calls on every counter, and admits
// as many as the counter with the fewest units allows. It decides only the calls whose
// result every counter can tell. If one counter refuses in any case, decideFirst decides
// all calls and charges the others without waiting. A counter that no longer exists allows
// everything.
func (s *State) decideFirst(_ holder, t *Take, taken []Taken) Decision {
	d := Decision{Taken: taken}
	decided, rejected := uint64(t.N), false
	for _, item := range t.Items {
		r := s.rule(item.ID.Rule)
		if r == nil {
			continue
		}
		c := r.total
		c.open(s, c.rule.limit.Max)
		c.endDraining(s)
		if n := c.decidableFirst(s, uint64(t.N)); n < uint64(t.N) {
			c.drain(s)
			decided = min(decided, n)
		}
		rejected = rejected || c.window.phase == Exhausted
	}
	if rejected {
		decided = uint64(t.N)
	}
	admitted := decided
	for i, item := range t.Items {
		r := s.rule(item.ID.Rule)
		if r == nil || decided == 0 {
			continue
		}
		c := r.total
		d.Taken[i].Window = c.window.windowID
		switch {
		case rejected && c.window.phase != Exhausted && c.window.awaitsHolders(s):
			c.chargeFirst(s, decided)
			admitted = 0
		default:
			allowed := c.takeFirst(s, decided)
			admitted = min(admitted, allowed)
			if allowed < decided {
				d.RetryAfter = max(d.RetryAfter, c.window.ends-s.now)
			}
		}
	}
	d.Decided, d.Admitted = uint32(decided), uint32(admitted)
	return d
}

// decidableFirst returns how many of n calls can be decided now. Beyond the pool, the
// result is open while a node may still return units.
func (c *counter) decidableFirst(s *State, n uint64) uint64 {
	w := &c.window
	if w.phase == Exhausted || !w.awaitsHolders(s) {
		return n
	}
	return min(n, w.pool())
}

// takeFirst charges n decidable calls and returns how many of them the condition allows. A
// call beyond the pool is refused, so it exhausts the window.
func (c *counter) takeFirst(s *State, n uint64) uint64 {
	w := &c.window
	if w.phase == Exhausted {
		return 0
	}
	pool := w.pool()
	if n <= pool {
		w.used += n
		return n
	}
	w.used += pool
	w.writeOff() // not awaited: the holders of all remaining leases are lost
	w.debt = 0
	c.exhaust(s)
	return pool
}

// chargeFirst charges n calls that another condition has refused, without waiting for
// leases. If the pool is too small, the rest becomes a debt that returned units pay.
func (c *counter) chargeFirst(s *State, n uint64) {
	w := &c.window
	if w.phase == Exhausted || !w.awaitsHolders(s) {
		c.takeFirst(s, n)
		return
	}
	now := min(n, w.pool())
	w.used += now
	if now < n {
		w.debt += n - now
		c.drain(s)
	}
}
