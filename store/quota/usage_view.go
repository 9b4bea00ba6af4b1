package quota

import (
	"iter"
	"maps"
	"math"
	"slices"
)

// Provisional returns what an API or product has served in the windows that have no Record yet, whether they are still
// running or waiting to be recorded. Reserved units are left out until they are settled, and Lost is always 0.
func (s *Snapshot) Provisional(owner string) iter.Seq[Record] { return s.ProvisionalOf(owner, "") }

// ProvisionalOf is like Provisional, but may leave out other callers than the given one, unless that is empty.
func (s *Snapshot) ProvisionalOf(owner, caller string) iter.Seq[Record] {
	rules := map[uint64]*rule{}
	if deployed, ok := s.owners.Get(owner); ok {
		for _, r := range deployed.rules {
			rules[r.id] = r
		}
	}
	for id, r := range s.retired {
		if r.owner == owner {
			rules[id] = r
		}
	}

	return func(yield func(Record) bool) {
		for _, id := range slices.Sorted(maps.Keys(rules)) {
			if r := rules[id]; r.limit.IsRecorded() && !s.provisional(r, caller, yield) {
				return
			}
		}
	}
}

// provisional implements Provisional for one rule. It returns false once yield has.
func (s *Snapshot) provisional(r *rule, only string, yield func(Record) bool) bool {
	source := r.source()
	more := true
	add := func(caller Digest, windowID, ends int64, t tally) bool {
		if more && t.first != 0 && t.served != 0 {
			more = yield(Record{
				Source: source,
				Caller: caller,
				Shared: r.callers != nil && caller == Digest{},
				Window: windowID,
				Ends:   ends,
				Units:  t.served,
			})
		}
		return more
	}
	addCounter := func(c *counter) bool {
		return c == nil || add(c.caller, c.window.windowID, c.window.ends, c.window.tally)
	}

	s.ended.Ascend(&ended{rule: r.id}, func(e *ended) bool {
		return e.rule == r.id && add(e.caller, e.windowID, e.ends, e.tally)
	})
	if r.callers == nil {
		addCounter(r.total)
		return more
	}

	if only != "" && r.limit.By != ByKey { // any of the keys may be the caller's
		addCounter(r.peek(DigestOf(r.seed, []byte(only))))
		return more
	}

	addCounter(r.callers.overflow)
	r.callers.each(func(rec record, c *counter) bool {
		if c != nil {
			return addCounter(c)
		}
		return add(rec.caller, rec.windowID, rec.ends, r.restingTally(rec))
	})
	return more
}

// Unrecorded reports whether an API or product has usage that is still waiting for its Record, in a window that
// has ended by the given cluster time. It considers only the windows that the selects function accepts. If the
// caller argument is not empty, it considers only that caller's windows.
func (s *State) Unrecorded(owner string, caller []byte, now int64, selects func(name LimitName, ends int64) bool) bool {
	var rules []*rule
	if deployed, ok := s.owners.Get(owner); ok {
		rules = append(rules, deployed.rules...)
	}
	for _, r := range s.retired { // the order does not matter
		if r.owner == owner {
			rules = append(rules, r)
		}
	}

	for _, r := range rules {
		if r.isRecorded() && s.unrecorded(r, caller, max(now, s.now), selects) {
			return true
		}
	}
	return false
}

// unrecorded implements Unrecorded for one rule.
func (s *State) unrecorded(r *rule, caller []byte, now int64, selects func(LimitName, int64) bool) (found bool) {
	if r.retired { // all its windows are over
		now = math.MaxInt64
	}

	lastSkipped := int64(0) // most windows end at the same time, so the selects function is called once for that time
	selected := func(ends int64) bool {
		if ends != lastSkipped && selects(r.limit.Name(), ends) {
			return true
		}
		lastSkipped = ends
		return false
	}
	awaitsRecord := func(c *counter) bool {
		return c != nil && c.window.ends <= now && c.window.hasUsage() && selected(c.window.ends)
	}

	if r.limit.By == ByKey { // any of the keys may be the caller's
		caller = nil
	}

	// Look among the ended windows that are still in their counters.
	var only Digest
	switch {
	case len(caller) > 0 && r.callers == nil:
		return false
	case len(caller) > 0:
		only = DigestOf(r.seed, caller)
		found = awaitsRecord(r.peek(only))
	case r.callers == nil:
		found = awaitsRecord(r.total)
	case awaitsRecord(r.callers.overflow):
		return true
	default:
		r.callers.ends.Scan(func(e callerEnd) bool {
			found = e.at <= now && selected(e.at) && awaitsRecord(r.peek(e.caller))
			return !found && e.at <= now
		})
	}

	// Then look among those that have been closed.
	s.ended.Ascend(&ended{rule: r.id, caller: only}, func(e *ended) bool {
		otherCaller := len(caller) > 0 && e.caller != only
		if found || e.rule != r.id || otherCaller {
			return false
		}
		found = !e.isGracePeriod() && selected(e.ends)
		return true
	})
	return found
}
