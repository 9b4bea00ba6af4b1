package quota

import "math"

// Unrecorded reports whether an API or product has a window with usage that has ended by the cluster time now,
// but has no Record yet. Only windows for which selects returns true count. If caller is not empty, only the
// windows of the caller with that value count.
func (s *State) Unrecorded(key string, caller []byte, now int64, selects func(name LimitName, ends int64) bool) bool {
	var rules []*rule
	if d, ok := s.domains.Get(key); ok {
		rules = append(rules, d.rules...)
	}
	for _, r := range s.retired { // the order does not matter
		if r.domain == key {
			rules = append(rules, r)
		}
	}
	for _, r := range rules {
		if r.since != math.MaxInt64 && s.unrecorded(r, caller, max(now, s.now), selects) {
			return true
		}
	}
	return false
}

// unrecorded is Unrecorded for one rule.
func (s *State) unrecorded(r *rule, caller []byte, now int64, selects func(LimitName, int64) bool) (found bool) {
	if r.retired { // all its windows are over
		now = math.MaxInt64
	}
	skipped := int64(0) // most windows have the same end, so selects is asked only once for it
	selected := func(ends int64) bool {
		if ends != skipped && selects(r.limit.Name(), ends) {
			return true
		}
		skipped = ends
		return false
	}
	waits := func(c *counter) bool {
		return c != nil && c.window.ends <= now && c.window.first != 0 && (c.window.served != 0 || len(c.window.holdings) > 0) && selected(c.window.ends)
	}
	var only Digest
	switch {
	case len(caller) > 0 && r.callers == nil:
		return false
	case len(caller) > 0:
		only = DigestOf(r.seed, caller)
		found = waits(r.peek(only))
	case r.callers == nil:
		found = waits(r.total)
	case waits(r.callers.shared):
		return true
	default:
		r.callers.ends.Scan(func(e callerEnd) bool {
			found = e.at <= now && selected(e.at) && waits(r.peek(e.caller))
			return !found && e.at <= now
		})
	}
	s.ended.Ascend(&ended{rule: r.id, caller: only}, func(e *ended) bool {
		if found || e.rule != r.id || len(caller) > 0 && e.caller != only {
			return false
		}
		found = selected(e.ends)
		return true
	})
	return found
}
