package quota

import (
	"maps"
	"math"
	"slices"
)

// recordsSince returns rule.since for a condition.
func (s *State) recordsSince(limit *Limit) int64 {
	if s.version < Fourth || !limit.IsRecorded() {
		return math.MaxInt64
	}
	return s.recorded
}

// beginRecords begins to record, with the windows that open from now on.
func (s *State) beginRecords() {
	s.recorded = max(s.windowID, s.now)
	for _, id := range slices.Sorted(maps.Keys(s.rules)) {
		r := s.rule(id)
		if r.callers != nil {
			s.sweep.Delete(ruleEnd{r.sweptAt(r.callers.firstEnd()), r.id})
		}
		r.since = s.recordsSince(&r.limit)
		s.index(r)
	}
}

// restingTally returns the tally of a caller at rest.
func (r *rule) restingTally(rec record) tally {
	if !r.records(rec.windowID) {
		return tally{}
	}
	return tally{first: rec.windowID, served: rec.served}
}

// openTally begins the tally of a window that has just opened.
func (s *State) openTally(c *counter) {
	if c.rule.records(c.window.windowID) {
		c.window.first = c.window.windowID
		s.indexClosing(c)
	}
}

// indexClosing puts the window of a counter of all or of the further callers into closings.
func (s *State) indexClosing(c *counter) {
	if c != nil && c.caller == (Digest{}) && c.window.first != 0 {
		s.closings.Set(ruleEnd{c.window.ends + recordAfter, c.rule.id})
	}
}

func (s *State) indexTally(r *rule) {
	if r.total != nil {
		s.indexClosing(r.total)
	} else {
		s.indexClosing(r.callers.shared)
	}
}

// closeEnded closes the tallies of windows that have ended without a call since, and looks at up to n
// windows that wait to be recorded. Counters of all calls are few: there is one for each condition.
func (s *State) closeEnded(n int) {
	for first, ok := s.closings.Min(); ok && first.at <= s.now; first, ok = s.closings.Min() {
		s.closings.Delete(first)
		r := s.rule(first.rule)
		if r == nil {
			continue
		}
		c := r.total
		if c == nil && r.callers.shared != nil {
			r.callers.shared = r.callers.shared.clone(r.epoch, r)
			c = r.callers.shared
		}
		if c != nil && c.window.ends+recordAfter == first.at { // else, the window was not opened after all
			s.close(r, c, &c.window)
		}
	}
	s.closeRetired(n)
	s.recordEnded(n)
}

// retire keeps the rule of a removed condition until all its windows are recorded.
func (s *State) retire(r *rule) {
	if r.since == math.MaxInt64 {
		return
	}
	r = r.clone(s.epoch)
	r.retired = true
	s.retired[r.id] = r
	if r.total != nil {
		s.close(r, r.total, &r.total.window)
	} else if c := r.callers.shared; c != nil {
		former := c.window
		s.close(r, c, &former)
		r.callers.shared = nil
	}
	s.dropRetired(r.id)
}

// ruleOf returns a rule for reading, which may be retired.
func (s *State) ruleOf(id uint64) *rule {
	if r := s.rules[id]; r != nil {
		return r
	}
	return s.retired[id]
}

// retiredRule returns the rule of a removed condition, ready to be changed; nil if there is none.
func (s *State) retiredRule(id uint64) *rule {
	r := s.retired[id]
	if r != nil && r.epoch != s.epoch {
		r = r.clone(s.epoch)
		s.retired[id] = r
	}
	return r
}

// dropRetired forgets the rule of a removed condition if all its windows are recorded.
func (s *State) dropRetired(id uint64) {
	r := s.retired[id]
	if r == nil || r.callers != nil && r.callers.count() > 0 {
		return
	}
	left := false
	s.ended.Ascend(&ended{rule: id}, func(one *ended) bool {
		left = one.rule == id
		return false
	})
	if !left {
		delete(s.retired, id)
	}
}

// closeRetired closes the tallies of up to n callers whose conditions are gone.
func (s *State) closeRetired(n int) {
	if len(s.retired) == 0 {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(s.retired)) {
		r := s.retiredRule(id)
		for ; n > 0 && r.callers != nil && r.callers.count() > 0; n-- {
			e, _ := r.callers.ends.Min()
			s.remove(r, e)
		}
		s.dropRetired(id)
	}
}

// closeCaller closes the tally of one caller whose condition is gone.
func (s *State) closeCaller(r *rule, d Digest) {
	if c := r.peek(d); c != nil {
		s.remove(r, callerEnd{c.indexed, d})
	}
}

// HasUnrecorded reports whether an entry of frames at the cluster time at would record windows, or remove
// callers whose windows have ended.
func (s *State) HasUnrecorded(at int64) bool {
	if s.version < Fourth {
		return false
	}
	swept, sweeps := s.sweep.Min()
	closing, closes := s.closings.Min()
	look, looks := s.looks.Min()
	for _, r := range s.retired {
		if r.callers != nil && r.callers.count() > 0 {
			return true
		}
	}
	return sweeps && swept.at <= at || closes && closing.at <= at || looks && look.at <= at
}
