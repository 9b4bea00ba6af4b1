package quota

// A rejected client should retry only when all of its limits have units again, so Retry-After also covers the limits that
// didn't reject the request but would reject the retry.

// lacksUntil returns the cluster time before which a running counter certainly lacks the units, or 0. Leased and reserved
// units may come back, so they count as available. For a leased bucket, the time is as of the latest report.
func (c *counter) lacksUntil(s *State, units uint32) int64 {
	w := &c.window
	switch c.kind() {
	case KindMeter, KindBalance, KindAllowance: // the balance pays when the allowance is used up
		return 0
	case KindBucket:
		if wait := c.pace().Taken(0, c.bucketDebt(s.now), units).EndsIn; wait > 0 {
			return s.now + wait
		}
		return 0
	}

	if w.rejects(units) {
		return w.ends
	}
	if uint64(units) > w.free()+c.mayReturn(s) && s.shortage(c) == rejectShort {
		return w.ends
	}
	return 0
}

// LacksUntil returns the cluster time before which a counter has too few units for a request of that cost, or 0 if it may
// have enough. It also returns the time of the latest command. It doesn't change the state, so calls may run concurrently
// with each other.
func (s *State) LacksUntil(item Item, units uint32) (until, now int64) {
	r := s.rules[item.ID.Rule]
	if r == nil {
		return 0, s.now
	}

	// Give the copy the limit that the request would give the counter, as openFor does.
	c := s.viewCounter(r, item.ID.Caller)
	value, known := r.current(item.LimitValue)
	switch {
	case !c.running(s.now) || !known:
		return 0, s.now
	case r.total != nil && !c.isBucket(), c.isOverflow, r.limit.IsBudget(): // the caller's plan doesn't matter
	case c.isBucket():
		if custom := c.override(); custom != nil {
			value = custom.replace(&r.limit, value)
		}
		if value != c.window.limitValue { // the next request changes the pace
			return 0, s.now
		}
	case len(r.limit.Plans) == 0:
		c.preview(r.limit.Max)
	default:
		c.preview(value)
	}

	return c.lacksUntil(s, units), s.now
}

// viewCounter returns a read-only copy of the counter that a caller's request would use, which may not be running.
func (s *State) viewCounter(r *rule, caller Digest) (c counter) {
	if r.total != nil {
		c = *r.total
	} else if b, ok := r.callers.busy.Get(busyCaller{caller: caller}); ok {
		c = *b.counter
	} else if rec, ok := r.callers.resting.Get(record{caller: caller}); ok {
		c = rec.counter(r)
	}

	c.advanceWindow(s.now)
	if !c.running(s.now) && r.runningOverflow(s.now) != nil {
		return s.viewNewcomer(r, caller, s.now)
	}
	c.rule = r // the stored counter may still point to a snapshot's copy
	return c
}
