package quota

import (
	"math"

	"github.com/tidwall/btree"
)

// callers has a counter for each caller of a rule. Most counters are at rest: no node holds
// their units. Such a counter is stored as a record without pointers, so that a million of
// them cost little. The others are stored as counters. The state of a counter alone decides
// how it is stored (rests).
type callers struct {
	resting *btree.BTreeG[record]
	busy    *btree.BTreeG[busyCaller]
	// ends lists all callers by the end of their window. It can be derived from resting and
	// busy, so snapshots do not contain it.
	ends *btree.BTreeG[callerEnd]
	// shared counts the callers beyond Condition.MaxCallers; nil until there are any.
	shared *counter
}

// record is a counter at rest, in short form.
type record struct {
	caller       Digest
	windowID     int64
	ends         int64
	limitValue   uint64
	used         uint64
	rejectedCost uint32
	phase        Phase
	alerted      uint8
	served       int64
}

// busyCaller is a counter, sorted by its caller.
type busyCaller struct {
	caller Digest
	*counter
}

// callerEnd is a caller and the end of its window.
type callerEnd struct {
	at     int64 // cluster time, ms
	caller Digest
}

func newCallers() *callers {
	unlocked := btree.Options{NoLocks: true}
	return &callers{
		resting: btree.NewBTreeGOptions(func(a, b record) bool { return a.caller.compare(b.caller) < 0 }, unlocked),
		busy:    btree.NewBTreeGOptions(func(a, b busyCaller) bool { return a.caller.compare(b.caller) < 0 }, unlocked),
		ends: btree.NewBTreeGOptions(func(a, b callerEnd) bool {
			return a.at < b.at || a.at == b.at && a.caller.compare(b.caller) < 0
		}, unlocked),
	}
}

// clone returns a copy that the state may change. The copy shares ends, because snapshots
// never read it.
func (cs *callers) clone() *callers {
	return &callers{resting: cs.resting.Copy(), busy: cs.busy.Copy(), ends: cs.ends, shared: cs.shared}
}

// count returns the number of callers with a counter of their own.
func (cs *callers) count() int { return cs.resting.Len() + cs.busy.Len() }

// firstEnd returns the earliest end of a caller's window; the greatest number if there is
// none.
func (cs *callers) firstEnd() int64 {
	if e, ok := cs.ends.Min(); ok {
		return e.at
	}
	return math.MaxInt64
}

// get returns a caller's counter, ready to be changed; nil if there is none. keep stores it
// afterwards.
func (s *State) get(r *rule, d Digest) *counter {
	cs := r.callers
	if b, ok := cs.busy.Get(busyCaller{caller: d}); ok {
		c := b.clone(r.epoch, r)
		if c != b.counter {
			cs.busy.Set(busyCaller{d, c})
		}
		c.turn(s.now)
		return c
	}
	if rec, ok := cs.resting.Get(record{caller: d}); ok {
		c := s.spares.next()
		*c = rec.counter(r)
		return c
	}
	return nil
}

// peek returns a caller's counter for reading; nil if there is none.
func (r *rule) peek(d Digest) *counter {
	if b, ok := r.callers.busy.Get(busyCaller{caller: d}); ok {
		return b.counter
	}
	if rec, ok := r.callers.resting.Get(record{caller: d}); ok {
		c := rec.counter(r)
		return &c
	}
	return nil
}

func (rec record) counter(r *rule) counter {
	return counter{epoch: r.epoch, rule: r, caller: rec.caller, indexed: rec.ends, kept: atRest, window: window{
		start: rec.ends - r.limit.Seconds()*1000, windowID: rec.windowID, ends: rec.ends, limitValue: rec.limitValue, used: rec.used,
		rejectedCost: rec.rejectedCost, phase: rec.phase, alerted: rec.alerted, tally: r.restingTally(rec),
		elsewhere: r.elsewhere(rec.limitValue, rec.ends),
	}}
}

// spares are counters that are used again and again. When a command changes a caller at
// rest, its record becomes a counter only for that time.
type spares struct {
	all  []*counter
	used int
}

// next returns a counter that is valid until free.
func (sp *spares) next() *counter {
	if sp.used == len(sp.all) {
		sp.all = append(sp.all, new(counter))
	}
	sp.used++
	return sp.all[sp.used-1]
}

// free makes all spares available again. It clears their rules: a removed rule, with a
// million callers, would otherwise stay in memory.
func (sp *spares) free() {
	for _, c := range sp.all[:sp.used] {
		c.rule = nil
	}
	sp.used = 0
}

// rests reports whether a record can store the whole counter.
func (c *counter) rests() bool {
	w := &c.window
	return c.next == nil && len(w.leases) == 0 && len(w.holdings) == 0 && w.lost == 0 && w.debt == 0 && w.adjust == 0 && w.formerWindowID == 0 && w.phase != Draining &&
		len(w.moves) == 0 && len(w.empty) == 0 && w.had == 0 && w.asked == 0 && w.elsewhere == c.rule.elsewhere(w.limitValue, w.ends)
}

func (c *counter) record() record {
	w := &c.window
	return record{c.caller, w.windowID, w.ends, w.limitValue, w.used, w.rejectedCost, w.phase, w.alerted, w.served}
}

// keep stores a counter that came from get or caller.
func (s *State) keep(c *counter) {
	r := c.rule
	if c.window.windowID == 0 { // the window was never opened
		return
	}
	if c.shared {
		if before := r.callers.shared; before == nil || before.window.windowID != c.window.windowID && before.window.windowID != c.window.formerWindowID {
			s.addEvent(c, 0)
			if before != nil {
				former := before.window
				s.close(r, before, &former)
			}
		}
		r.callers.shared = c
		return
	}
	cs := r.callers
	if ends := c.lastEnd(); c.indexed != ends {
		s.sweeping(r, func() {
			if c.indexed != 0 {
				cs.ends.Delete(callerEnd{c.indexed, c.caller})
			}
			cs.ends.Set(callerEnd{ends, c.caller})
		})
		c.indexed = ends
	}
	rests := c.rests()
	switch {
	case rests && c.kept == amongBusy:
		cs.busy.Delete(busyCaller{caller: c.caller})
	case !rests && c.kept == atRest:
		cs.resting.Delete(record{caller: c.caller})
	}
	switch {
	case rests:
		cs.resting.Set(c.record())
	case c.kept != amongBusy: // c may be a spare, so the list gets a copy
		own := *c
		own.kept = amongBusy
		cs.busy.Set(busyCaller{c.caller, &own})
	}
}

// remove removes a caller's counter. The window is recorded.
func (s *State) remove(r *rule, e callerEnd) {
	if r.records(math.MaxInt64) {
		if c := r.peek(e.caller); c != nil {
			former := c.window
			s.close(r, c, &former)
		}
	}
	s.sweeping(r, func() { r.callers.ends.Delete(e) })
	if _, ok := r.callers.resting.Delete(record{caller: e.caller}); !ok {
		r.callers.busy.Delete(busyCaller{caller: e.caller})
	}
}

// sweeping runs change, which adds or removes callers. If the earliest end changes,
// sweeping updates the rule's place in State.sweep.
func (s *State) sweeping(r *rule, change func()) {
	before := r.callers.firstEnd()
	change()
	if r.callers.firstEnd() != before && !r.retired {
		s.sweep.Delete(ruleEnd{r.sweptAt(before), r.id})
		s.sweepNext(r)
	}
}

// sweepNext puts a rule into State.sweep, at the earliest end of its callers' windows.
func (s *State) sweepNext(r *rule) {
	if first := r.callers.firstEnd(); first < math.MaxInt64 {
		s.sweep.Set(ruleEnd{r.sweptAt(first), r.id})
	}
}

// sweptAt returns when a caller is removed whose window has that end. Until a window can be recorded,
// it costs least where it is.
func (r *rule) sweptAt(end int64) int64 {
	if r.since == math.MaxInt64 || end == math.MaxInt64 {
		return end
	}
	return end + recordAfter
}

// removeEnded removes up to n callers whose windows have ended, in the order of the ends.
// This loses nothing: the next call of such a caller starts a new counter.
func (s *State) removeEnded(n int) {
	for range n {
		first, ok := s.sweep.Min()
		if !ok || first.at > s.now {
			return
		}
		r := s.rule(first.rule)
		e, _ := r.callers.ends.Min()
		s.remove(r, e)
	}
}

// caller returns the counter for a call of caller d, ready to be changed. While the
// caller's own window runs, that is its own counter. Else it is the shared counter, if its
// window runs or if there are already MaxCallers callers. Else it is a new counter.
func (s *State) caller(r *rule, d Digest) *counter {
	c := s.get(r, d)
	if c != nil && c.running(s.now) {
		return c
	}
	if c != nil {
		s.remove(r, callerEnd{c.indexed, d})
	}
	s.removeEnded(sweptPerCaller)
	if shared := r.callers.shared; shared != nil && shared.running(s.now) {
		return shared.clone(r.epoch, r)
	}
	if r.callers.count() >= int(r.limit.MaxCallers) {
		if e, ok := r.callers.ends.Min(); ok && e.at <= s.now {
			s.remove(r, e)
		} else {
			return &counter{epoch: r.epoch, rule: r, shared: true}
		}
	}
	c = s.spares.next()
	*c = counter{epoch: r.epoch, rule: r, caller: d}
	return c
}
