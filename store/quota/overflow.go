package quota

import "math"

// Callers beyond a rule's bound share its overflow counter, which doesn't know how much each of them has used. A caller
// that gets its own counter while the shared window is open must therefore assume that it has used all of it. The new
// counter inherits that count, but not the tally, so nothing is billed twice. Its alerts ignore that count too.
//
// Inheriting needs VersionRefunds. Before that, no caller gets its own counter until the shared window ends.

// overflowState says whether new callers have to use an overflow counter. Snapshots store these values. Zero
// marks a window from before VersionRefunds, whose rule may have had its bound raised since.
type overflowState uint8

const (
	// overflowFull makes all new callers share the window, even if other counters expire. Otherwise, a flood of
	// callers would get the rest of the shared limit once more with each counter that becomes free.
	overflowFull overflowState = iota + 1
	// overflowRelieved means that the bound was raised, and that no caller has had to share the window since.
	overflowRelieved
)

// maxCallers returns how many of a limit's callers get their own counter. The catalog already bounds consumers and
// keys, so the default doesn't apply to them. Stored revisions have the default filled in, which is why it is replaced
// here rather than when a config file is read.
func (s *State) maxCallers(l *Limit) int {
	if s.version >= VersionRefunds && l.By.inCatalog() && l.MaxCallers == DefaultMaxCallers {
		return MaxMaxCallers
	}
	return int(l.MaxCallers)
}

// inCatalog reports whether the catalog lists all callers of this kind.
func (b By) inCatalog() bool { return b == ByConsumer || b == ByKey }

// runningOverflow returns the rule's read-only overflow counter if its window is open, and otherwise nil.
func (r *rule) runningOverflow(now int64) *counter {
	if r.callers == nil || r.callers.overflow == nil || !r.callers.overflow.running(now) {
		return nil
	}
	return r.callers.overflow
}

// mustShare reports whether an open overflow window takes all new callers, whether or not the rule has room for them.
func (s *State) mustShare(r *rule, now int64) bool {
	shared := r.runningOverflow(now)
	return shared != nil && (s.version < VersionRefunds || shared.overflowState == overflowFull)
}

// isFull reports whether a rule has as many counters as it may have, including those whose windows have ended.
func (s *State) isFull(r *rule) bool { return r.callers.count() >= s.maxCallers(&r.limit) }

// hasRoom reports whether a new caller would get its own counter.
func (s *State) hasRoom(r *rule, now int64) bool {
	return !s.mustShare(r, now) && (!s.isFull(r) || r.callers.firstEnd() <= now)
}

// overflows reports whether callers are sharing the rule's overflow counter.
func (s *State) overflows(r *rule, now int64) bool {
	shared := r.runningOverflow(now)
	return shared != nil && shared.overflowState != overflowRelieved && !s.hasRoom(r, now)
}

// overflowCounter returns the mutable counter for a caller that the rule has no room for; see State.counterForRequest.
func (s *State) overflowCounter(r *rule) *counter {
	switch shared := r.runningOverflow(s.now); {
	case s.mustShare(r, s.now):
		return shared.clone(r.epoch, r)
	case shared != nil: // the new bound is too low as well
		r.setOverflow(overflowFull)
		s.addEvent(r.callers.overflow, 0, shared.window.used)
		return r.callers.overflow
	case r.hasBulkHolders():
		return nil
	}

	c := &counter{epoch: r.epoch, rule: r, isOverflow: true}
	if s.version >= VersionRefunds {
		c.overflowState = overflowFull
	}
	return c
}

func (r *rule) setOverflow(state overflowState) {
	r.callers.overflow = r.callers.overflow.clone(r.epoch, r)
	r.callers.overflow.overflowState = state
}

// relieveOverflow lets callers leave the overflow counter if the limit that is about to be deployed has a higher bound.
func (s *State) relieveOverflow(r *rule, next *Limit) {
	raised := s.maxCallers(next) > s.maxCallers(&r.limit)
	if s.version >= VersionRefunds && raised && r.runningOverflow(s.now) != nil {
		r.setOverflow(overflowRelieved)
	}
}

// predecessor returns the overflow counter whose count this counter's next window starts from, or nil. A meter starts
// from zero, because it admits everything anyway.
func (c *counter) predecessor(now int64) *counter {
	if c.running(now) || c.isOverflow || c.rule.limit.Meter {
		return nil
	}
	return c.rule.runningOverflow(now)
}

// inherit makes a new window continue the overflow counter's. A bucket keeps the shared bucket's units, as it does
// after a change of plan.
func (c *counter) inherit(shared *counter) {
	w := &c.window
	from := &shared.window
	w.used = from.used
	w.start = from.start
	w.ends = from.ends
	if c.isBucket() {
		w.limitValue = from.limitValue
		return
	}

	// Remembering the count keeps the counter out of a compact record, which a flood of addresses would make expensive.
	if limit := &c.rule.limit; len(limit.Alerts) > 0 || limit.By.inCatalog() {
		w.inherited = from.used
	}
}

// openInherited opens the window that the target's next request would inherit, so that an administrator can change the
// window that CallerViews shows. It does nothing if there is no such window.
func (s *State) openInherited(t Target) (opened bool) {
	r := s.find(t.Owner, t.Name)
	if r == nil || r.limit.IsBucket() || r.limit.Meter || t.Caller == (Digest{}) {
		return false
	}
	shared := r.runningOverflow(s.now)
	if shared == nil || !s.hasRoom(r, s.now) { // before VersionRefunds, there is no room during an overflow
		return false
	}
	if t.Window != 0 && t.Window != shared.window.windowID {
		return false
	}

	s.spares.free()
	if existing := r.peek(t.Caller); existing != nil && existing.at(s.now).running(s.now) {
		return false
	}

	c := s.counterForRequest(r, t.Caller)
	if c.isOverflow { // after the bound was lowered, removing ended counters may not make room
		return false
	}
	isOpen := c.open(s, c.lowestValue())
	if !isOpen {
		return false
	}

	c.window.revision = r.revision
	c.inherit(shared)
	s.storeCounter(c)
	return true
}

// chargeSuccessor charges the excess of a reservation on the overflow counter to the counter that its caller has got in
// the meantime, which has inherited only the reserved units. The overflow counter's tally bills it.
func (s *State) chargeSuccessor(settle Settle) {
	if settle.Over == 0 || s.version < VersionRefunds {
		return
	}
	r := s.rules[settle.Counter.Rule]
	if r == nil || r.limit.Meter || r.limit.IsBucket() { // settleBucket charges the caller's current bucket
		return
	}
	if shared := r.runningOverflow(s.now); shared == nil || !shared.hasWindowID(s, settle.Window) {
		return
	}

	s.withCounter(settle.Counter, 0, holderEntry{}, func(c *counter) {
		c.window.used += min(settle.Over, math.MaxInt64-c.window.used)
		c.drainExcess(s)
	})
}

// reopenAfterReset gives a caller an empty window if its next request would otherwise find the shared count.
func (s *State) reopenAfterReset(r *rule, caller Digest) {
	if s.version < VersionRefunds || r.runningOverflow(s.now) == nil || r.limit.IsBucket() {
		return
	}

	c := &counter{epoch: r.epoch, rule: r, caller: caller}
	c.open(s, c.lowestValue())
	c.window.revision = r.revision
	s.storeCounter(c)
}

// lowestValue returns the limit of a caller's window until a request shows its plan.
func (c *counter) lowestValue() uint64 {
	if custom := c.override(); custom != nil {
		return custom.max
	}
	return c.rule.limit.LowestMax()
}

// overflowValue returns the limit value of the overflow counter, which is the lowest of any plan.
func (l *Limit) overflowValue() uint64 {
	value := l.PlanValue("")
	for _, p := range l.Plans {
		value = min(value, l.PlanValue(p.Name))
	}
	return value
}

// viewNewcomer returns a read-only copy of the counter that a caller without an open window would get. It is running
// only if it is the overflow counter or inherits from it.
func (s *State) viewNewcomer(r *rule, caller Digest, now int64) counter {
	if !s.hasRoom(r, now) {
		c := counter{isOverflow: true}
		if shared := r.runningOverflow(now); shared != nil {
			c = *shared
		}
		c.rule = r // the stored counter may still point to a snapshot's copy
		return c
	}

	c := counter{rule: r, caller: caller}
	if shared := c.predecessor(now); shared != nil {
		c.window = window{windowID: shared.window.windowID, limitValue: c.lowestValue(), revision: r.revision}
		c.window.elsewhere = r.elsewhere(c.window.limitValue, shared.window.ends)
		c.inherit(shared)
	}
	return c
}

// CallerViews is like Callers, but shows the counters that the caller's next request would use. If that is an overflow
// counter, then Reading.Shared is set, and the Limit has no plans and the value that applies to that counter.
func (s *State) CallerViews(owner string, now int64, value func(By) []byte) []Reading {
	return s.readCallers(owner, now, value, s.readNext)
}

// readNext implements CallerViews for one rule.
func (s *State) readNext(r *rule, caller Digest, now int64) Reading {
	reading := s.readOwn(r, caller, now)
	if reading.Window != 0 {
		return reading
	}

	switch c := s.viewNewcomer(r, caller, now); {
	case c.isOverflow:
		return s.readOverflow(c, now)
	case c.running(now):
		return c.read(s, now)
	}
	return reading
}

// readOverflow reads a copy of an overflow counter as if its value were the limit's only one.
func (s *State) readOverflow(c counter, now int64) Reading {
	flat := *c.rule
	limit := &flat.limit
	if limit.IsBucket() {
		pace := limit.Pace(limit.overflowValue())
		limit.Max = pace.Max
		limit.Burst = uint32(pace.Burst)
	} else {
		limit.Max = limit.LowestMax()
	}
	limit.Plans = nil
	c.rule = &flat

	reading := c.read(s, now)
	reading.Shared = true
	return reading
}
