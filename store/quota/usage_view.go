package quota

import (
	"iter"
	"maps"
	"slices"
)

// Provisional returns what an API or product has served in the windows that have no Record yet, whether they are still
// running or waiting to be recorded. Reserved units are left out until they are settled, and Lost is always 0.
func (s *Snapshot) Provisional(owner string) iter.Seq[Record] {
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
			if r := rules[id]; r.limit.IsRecorded() && !s.provisional(r, yield) {
				return
			}
		}
	}
}

// provisional implements Provisional for one rule. It returns false once yield has.
func (s *Snapshot) provisional(r *rule, yield func(Record) bool) bool {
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

	addCounter(r.callers.overflow)
	r.callers.each(func(rec record, c *counter) bool {
		if c != nil {
			return addCounter(c)
		}
		return add(rec.caller, rec.windowID, rec.ends, r.restingTally(rec))
	})
	return more
}
