package quota

import (
	"math"

	"github.com/tidwall/btree"
)

// callers holds a rule's per-caller counters. Most of them are at rest, meaning that no node has a lease on
// them. These are stored as pointer-free records, so that a million callers stay cheap. How a counter is stored
// depends only on its state (see isAtRest).
type callers struct {
	resting *btree.BTreeG[record]
	busy    *btree.BTreeG[busyCaller]
	// ends orders all callers by the end of their window. It is derived from resting and busy, so snapshots
	// omit it.
	ends *btree.BTreeG[callerEnd]
	// overflow is the overflow counter for callers beyond Limit.MaxCallers. It is nil until it is needed.
	overflow *counter
}

// record is the compact form of a counter at rest.
type record struct {
	caller       Digest
	windowID     int64
	ends         int64
	limitValue   uint64
	used         uint64
	rejectedCost uint32
	phase        Phase
	alerted      uint8
	revision     uint16
	served       int64
}

// busyCaller is a counter keyed by its caller.
type busyCaller struct {
	caller Digest
	*counter
}

// callerEnd is an entry in callers.ends.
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
			return a.at < b.at || (a.at == b.at && a.caller.compare(b.caller) < 0)
		}, unlocked),
	}
}

// clone returns a mutable copy. The copy shares ends, which snapshots never read.
func (cs *callers) clone() *callers {
	return &callers{resting: cs.resting.Copy(), busy: cs.busy.Copy(), ends: cs.ends, overflow: cs.overflow}
}

// count returns the number of callers that have their own counter.
func (cs *callers) count() int { return cs.resting.Len() + cs.busy.Len() }

// firstEnd returns the earliest end of any caller's window, or math.MaxInt64 if there are no callers.
func (cs *callers) firstEnd() int64 {
	if e, ok := cs.ends.Min(); ok {
		return e.at
	}
	return math.MaxInt64
}

// getCounter returns a mutable counter for the caller, or nil if there is none. Call storeCounter to keep changes.
func (s *State) getCounter(r *rule, caller Digest) *counter {
	cs := r.callers
	if b, ok := cs.busy.Get(busyCaller{caller: caller}); ok {
		c := b.clone(r.epoch, r)
		if c != b.counter {
			cs.busy.Set(busyCaller{caller, c})
		}

		former := c.window.ends
		c.advanceWindow(s.now)
		if c.window.ends != former && s.version >= VersionBudgets {
			s.spare(r, callerEnd{former, caller})
		}
		return c
	}

	if rec, ok := cs.resting.Get(record{caller: caller}); ok {
		c := s.spares.next()
		*c = rec.counter(r)
		return c
	}
	return nil
}

// peek returns a read-only counter for the caller, or nil if there is none.
func (r *rule) peek(caller Digest) *counter {
	if b, ok := r.callers.busy.Get(busyCaller{caller: caller}); ok {
		c := *b.counter
		c.rule = r // the stored counter may still point to a snapshot's copy
		return &c
	}
	if rec, ok := r.callers.resting.Get(record{caller: caller}); ok {
		c := rec.counter(r)
		return &c
	}
	return nil
}

func (rec record) counter(r *rule) counter {
	return counter{epoch: r.epoch, rule: r, caller: rec.caller, indexed: rec.ends, storage: atRest, window: window{
		start:        rec.ends - r.limit.Seconds()*1000,
		windowID:     rec.windowID,
		ends:         rec.ends,
		limitValue:   rec.limitValue,
		used:         rec.used,
		rejectedCost: rec.rejectedCost,
		phase:        rec.phase,
		alerted:      rec.alerted,
		revision:     rec.revision,
		tally:        r.restingTally(rec),
		elsewhere:    r.elsewhere(rec.limitValue, rec.ends),
	}}
}

// spares is a pool of reusable counters. A record is expanded into one of them for the duration of a command.
type spares struct {
	all  []*counter
	used int
}

// next returns a counter that stays valid until free is called.
func (sp *spares) next() *counter {
	if sp.used == len(sp.all) {
		sp.all = append(sp.all, new(counter))
	}
	sp.used++
	return sp.all[sp.used-1]
}

// free returns all spare counters to the pool. It clears their rule pointers, which could otherwise keep a
// removed rule and all its callers in memory.
func (sp *spares) free() {
	for _, c := range sp.all[:sp.used] {
		c.rule = nil
	}
	sp.used = 0
}

// isAtRest reports whether the counter fits in a record.
func (c *counter) isAtRest() bool {
	w := &c.window
	usesLeases := c.next != nil || len(w.leases) > 0 || len(w.holdings) > 0 || w.phase == Draining || w.bulkRecalled != 0
	hasLosses := w.lost != 0 || w.debt != 0 || len(w.writeOffs) > 0
	wasChanged := w.adjust != 0 || w.formerWindowID != 0 || w.inherited != 0
	hasTransfers := len(w.moves) > 0 || len(w.emptyRegions) > 0 || w.freeAfterTransfer != 0 || w.askedAt != 0
	if usesLeases || hasLosses || wasChanged || hasTransfers {
		return false
	}
	return w.elsewhere == c.rule.elsewhere(w.limitValue, w.ends)
}

func (c *counter) record() record {
	w := &c.window
	return record{
		caller:       c.caller,
		windowID:     w.windowID,
		ends:         w.ends,
		limitValue:   w.limitValue,
		used:         w.used,
		rejectedCost: w.rejectedCost,
		phase:        w.phase,
		alerted:      w.alerted,
		revision:     w.revision,
		served:       w.served,
	}
}

// storeCounter stores a counter that State.getCounter or State.counterForRequest returned.
func (s *State) storeCounter(c *counter) {
	r := c.rule
	if c.window.windowID == 0 { // the window was never opened
		return
	}
	if c.isOverflow {
		s.storeOverflow(c)
		return
	}

	cs := r.callers
	if ends := c.lastEnd(); c.indexed != ends {
		s.changeCallers(r, func() {
			if c.indexed != 0 {
				cs.ends.Delete(callerEnd{c.indexed, c.caller})
			}
			cs.ends.Set(callerEnd{ends, c.caller})
		})
		c.indexed = ends
	}

	rests := c.isAtRest()
	switch {
	case rests && c.storage == amongBusy:
		cs.busy.Delete(busyCaller{caller: c.caller})
	case !rests && c.storage == atRest:
		cs.resting.Delete(record{caller: c.caller})
	}
	switch {
	case rests:
		cs.resting.Set(c.record())
	case c.storage != amongBusy: // c may be a spare, so store a copy
		stored := *c
		stored.storage = amongBusy
		cs.busy.Set(busyCaller{c.caller, &stored})
	}
}

// storeOverflow stores a rule's overflow counter. If its window is new, it emits an event and closes the previous one.
func (s *State) storeOverflow(c *counter) {
	r := c.rule
	previous := r.callers.overflow
	sameWindow := previous != nil &&
		(previous.window.windowID == c.window.windowID || previous.window.windowID == c.window.formerWindowID)

	if !sameWindow {
		s.addEvent(c, 0, c.window.used)
		if previous != nil {
			former := previous.window
			s.closeWindow(r, previous, &former)
		}
	}
	r.callers.overflow = c
}

// remove deletes a caller's counter and queues its window for recording.
func (s *State) remove(r *rule, e callerEnd) {
	if r.isRecorded() {
		if c := r.peek(e.caller); c != nil {
			former := c.window
			s.closeWindow(r, c, &former)
		}
	}
	if r.limit.ThenPrepaid {
		if c := r.peek(e.caller); c != nil {
			s.noteUnaccounted(c)
		}
	}

	s.spare(r, e)
	s.changeCallers(r, func() { r.callers.ends.Delete(e) })
	_, wasResting := r.callers.resting.Delete(record{caller: e.caller})
	if !wasResting {
		r.callers.busy.Delete(busyCaller{caller: e.caller})
	}
}

// changeCallers runs the change function, which adds or removes callers, and then updates the rule's position in
// State.sweep.
func (s *State) changeCallers(r *rule, change func()) {
	before := r.callers.firstEnd()
	change()
	if r.callers.firstEnd() != before && !r.retired {
		s.sweep.Delete(ruleEnd{r.sweptAt(before), r.id})
		s.sweepNext(r)
	}
}

// sweepNext schedules the rule in State.sweep for the time when the first of its callers' windows ends.
func (s *State) sweepNext(r *rule) {
	if first := r.callers.firstEnd(); first < math.MaxInt64 {
		s.sweep.Set(ruleEnd{r.sweptAt(first), r.id})
	}
}

// sweptAt returns the time at which to remove a caller, given the end of its window. If the window produces a
// usage record, the caller stays until the record can be written, because that is the cheapest way to keep the
// window.
func (r *rule) sweptAt(end int64) int64 {
	if !r.isRecorded() || end == math.MaxInt64 {
		return end
	}
	return end + recordAfter
}

// removeEnded removes up to n callers whose windows have ended, oldest first. Nothing is lost, because their
// next request starts a new window anyway.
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

// counterForRequest returns the mutable counter for a request from d. While the caller's window is open, that is the
// caller's own counter. Otherwise the caller gets a new counter, or the overflow counter if the rule has no room.
// The result is nil while that has to wait for the holders of bulk leases, who may have admitted d.
func (s *State) counterForRequest(r *rule, d Digest) *counter {
	c := s.getCounter(r, d)
	if c != nil && c.running(s.now) {
		return c
	}
	if c != nil {
		s.remove(r, callerEnd{c.indexed, d})
	}

	s.removeEnded(sweptPerCaller)
	if !s.hasRoom(r, s.now) {
		return s.overflowCounter(r)
	}

	if s.isFull(r) {
		ended, _ := r.callers.ends.Min()
		s.remove(r, ended)
	}
	c = s.spares.next()
	*c = counter{epoch: r.epoch, rule: r, caller: d}
	return c
}

// each calls visit for every caller in digest order, until visit returns false. It passes a counter for a busy
// caller and a record otherwise.
func (cs *callers) each(visit func(record, *counter) bool) {
	busy := cs.busy.Iter()
	defer busy.Release()
	moreBusy := busy.First()
	proceed := true
	cs.resting.Scan(func(rec record) bool {
		for moreBusy && proceed && busy.Item().caller.compare(rec.caller) < 0 {
			proceed = visit(record{}, busy.Item().counter)
			moreBusy = busy.Next()
		}
		proceed = proceed && visit(rec, nil)
		return proceed
	})

	for moreBusy && proceed {
		proceed = visit(record{}, busy.Item().counter)
		moreBusy = busy.Next()
	}
}
