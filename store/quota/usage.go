package quota

import (
	"maps"
	"math"
	"slices"
	"time"
)

// A window has two counts. The count that limits is in window. The count of what was served is its
// tally. Only the tally is recorded: nothing in it refuses a call, and no clock closes it early.

const (
	// recordedSeconds is the length of the shortest windows that are recorded. Shorter ones are limits of
	// the rate, and would give a record for each caller and second.
	recordedSeconds = 3600
	// recordAfter is how long after its end a window is recorded at the earliest, in ms. Meanwhile, nodes
	// report what they have spent, and calls get their decisions.
	recordAfter = int64(10 * time.Second / time.Millisecond)
	// recordWithin is how long a window waits for holders that do not report, in ms.
	recordWithin = int64(time.Hour / time.Millisecond)
	// recordRetry is the time between two looks at a window that waits, in ms.
	recordRetry = int64(time.Minute / time.Millisecond)
)

// IsRecorded reports whether the windows of the condition give Records. Calls on Fixed conditions are
// served by another gateway.
func (c *Limit) IsRecorded() bool {
	return !c.Fixed && !c.InFlight && c.Seconds() >= recordedSeconds
}

// Source names the condition of a Record.
type Source struct {
	// Rule is the ID of the deployed condition. Seed is the seed of its callers' digests.
	Rule uint64
	Seed Seed
	// Domain is the key of the domain or product.
	Domain string
	Name   LimitName
	Meter  bool
}

// Record is what a caller has used in a window that has ended.
type Record struct {
	Source
	// Caller is the caller; zero for a condition of all calls, and for the callers beyond
	// Condition.MaxCallers, for which Shared is true.
	Caller Digest
	Shared bool
	// Window is the newest serial of the window.
	Window int64
	// Ends is the end of the window, in cluster time, ms. A window that was reset keeps its end.
	Ends int64
	// Units is the number of units that were served. Lost is the number of units that a lost node
	// may have served besides.
	Units, Lost int64
	// Late: the window was already recorded, and this corrects its Record. Units and Lost may then be
	// negative. Ends is the time of the correction.
	Late bool
}

// Correction corrects the tally of a window. The state takes reported and charged units as served.
// Window 0 is the running window.
type Correction struct {
	Counter ID
	Window  int64
	// Served is the number of units that were served besides. It is negative if units were charged to
	// refused calls.
	Served int64
	// Waits is the change of the number of units whose calls still wait for their decision.
	Waits int64
}

// tally counts what a window has served.
type tally struct {
	// first is the serial under which the window was opened; 0 if the window is not recorded.
	first int64
	// served is below zero while a correction has come before what it corrects.
	served   int64
	holdings []holding // sorted by holder
}

// holding is what a holder has yet to account for.
type holding struct {
	holder holder
	// units are leased, and not reported as spent or returned.
	units uint64
	// reserved belong to calls that run, or wait for their decision. Their number is below zero while they
	// are settled, but not yet reported.
	reserved int64
}

// entry is a change of a tally that a frame brings.
type entry struct {
	served int64
	// units is subtracted from what the holder has to account for, and reserves is added.
	units    uint64
	reserves int64
}

// by is an entry and the holder that sent it.
type by struct {
	holder
	entry
}

func (r *Report) entry() entry {
	return entry{served: int64(r.Spent - r.Reserved), units: r.Spent + r.Back, reserves: int64(r.Reserved)}
}

func (r *Settle) entry() entry {
	return entry{served: int64(r.Reserved - r.Back + r.Over), reserves: -int64(r.Reserved)}
}

func (r *Correction) entry() entry {
	return entry{served: r.Served, reserves: r.Waits}
}

// add applies an entry of a holder. It replaces the list of holdings, which snapshots may share.
func (t *tally) add(h holder, e entry) {
	t.served += e.served
	if e.units == 0 && e.reserves == 0 {
		return
	}
	i, ok := slices.BinarySearchFunc(t.holdings, h, func(one holding, h holder) int { return one.holder.compare(h) })
	own := holding{holder: h}
	if ok {
		own = t.holdings[i]
	}
	own.units -= min(own.units, e.units)
	own.reserved += e.reserves
	switch open := own.units != 0 || own.reserved != 0; {
	case ok && open:
		t.holdings[i] = own
	case ok:
		t.holdings = slices.Delete(t.holdings, i, i+1)
	case open:
		t.holdings = slices.Insert(t.holdings, i, own)
	}
}

// lend notes that a holder has got units.
func (t *tally) lend(h holder, units uint64) {
	if t.first == 0 {
		return
	}
	i, ok := slices.BinarySearchFunc(t.holdings, h, func(one holding, h holder) int { return one.holder.compare(h) })
	if !ok {
		t.holdings = slices.Insert(t.holdings, i, holding{holder: h})
	}
	t.holdings[i].units += units
}

// take notes units that admitted calls have taken in the log.
func (t *tally) take(h holder, units uint64, reserve bool) {
	switch {
	case t.first == 0:
	case reserve:
		t.add(h, entry{reserves: int64(units)})
	default:
		t.served += int64(units)
	}
}

// has reports whether units that a caller took under that serial belong to a window of the same caller whose
// newest serial is the other.
func (t *tally) has(windowID, latest int64) bool {
	return t.first != 0 && t.first <= windowID && windowID <= latest
}

// records reports whether the window with that serial is recorded.
func (r *rule) records(windowID int64) bool { return windowID > r.since }

// ended is a window that has ended and is not recorded yet.
type ended struct {
	rule     uint64
	caller   Digest
	windowID int64 // the newest
	ends     int64
	// closed is when the window really ended. look is when to look at it again.
	closed, look int64
	tally
}

func (a *ended) before(b *ended) bool {
	if a.rule != b.rule {
		return a.rule < b.rule
	}
	if n := a.caller.compare(b.caller); n != 0 {
		return n < 0
	}
	return a.windowID < b.windowID
}

// endedLook is an ended window and when to look at it.
type endedLook struct {
	at       int64
	rule     uint64
	caller   Digest
	windowID int64
}

func (a endedLook) before(b endedLook) bool {
	if a.at != b.at {
		return a.at < b.at
	}
	return (&ended{rule: a.rule, caller: a.caller, windowID: a.windowID}).before(&ended{rule: b.rule, caller: b.caller, windowID: b.windowID})
}

// close ends the tally of a window that has ended, was reset, or whose condition is gone.
func (s *State) close(r *rule, c *counter, w *window) {
	t := w.tally
	w.tally = tally{}
	if t.first == 0 || t.served == 0 && len(t.holdings) == 0 {
		return
	}
	e := &ended{rule: r.id, caller: c.caller, windowID: w.windowID, ends: w.ends, closed: min(s.now, w.ends), tally: t}
	e.look = e.closed + recordAfter
	if !s.record(r, e) {
		e.holdings = slices.Clone(e.holdings) // the window may belong to a snapshot
		s.keepEnded(e)
	}
}

func (s *State) keepEnded(e *ended) {
	s.ended.Set(e)
	s.looks.Set(endedLook{e.look, e.rule, e.caller, e.windowID})
}

// record gives the Record of an ended window if nothing can change it any more.
func (s *State) record(r *rule, e *ended) bool {
	if s.now < e.closed+recordAfter {
		return false
	}
	lost := int64(0)
	for i := range e.holdings {
		h := &e.holdings[i]
		if s.isLatest(h.holder) && s.now < e.closed+recordWithin {
			return false
		}
		lost += int64(h.units) + h.reserved
	}
	if e.served != 0 || lost != 0 {
		s.addRecord(r, Record{Caller: e.caller, Window: e.windowID, Ends: e.ends, Units: e.served, Lost: lost})
	}
	return true
}

func (s *State) addRecord(r *rule, one Record) {
	one.Source = Source{Rule: r.id, Seed: r.seed, Domain: r.domain, Name: r.limit.Name(), Meter: r.limit.Meter}
	one.Shared = r.callers != nil && one.Caller == Digest{}
	s.records = append(s.records, one)
}

// TakeRecords returns the records since the last call of TakeRecords. All replicas give the same ones
// with the same command.
func (s *State) TakeRecords() []Record {
	list := s.records
	s.records = nil
	return list
}

// settle applies an entry to the window with that serial. It returns true if that is the window of c.
func (s *State) settle(r *rule, c *counter, caller Digest, window int64, of by) bool {
	if of.entry == (entry{}) || r.since == math.MaxInt64 {
		return false
	}
	if window == 0 && c != nil && c.running(s.now) {
		window = c.window.windowID
	}
	if c != nil && c.window.has(window, c.window.windowID) {
		c.window.add(of.holder, of.entry)
		return true
	}
	s.settleEnded(r, caller, window, of)
	return false
}

// owns reports whether units under that serial belong to this shared counter. Window 0 is the running
// window: that of the caller's own counter if it runs.
func (c *counter) owns(window int64, own *counter, of by, now int64) bool {
	if window == 0 {
		return of.entry != (entry{}) && c.running(now) && (own == nil || !own.running(now))
	}
	return c.hasWindowID(window) // not tally.has: the serials of callers may lie between two of these
}

// settleEnded applies an entry to a window that does not run any more. If the window is already
// recorded, the entry gives a Record of its own.
func (s *State) settleEnded(r *rule, caller Digest, window int64, of by) {
	if window == 0 || !r.records(window) || of.entry == (entry{}) {
		return
	}
	if r.retired && r.callers != nil {
		s.closeCaller(r, caller)
	}
	for _, who := range [...]Digest{caller, {}} { // the caller may have used the shared counter
		found := s.findEnded(r, who, window)
		if found == nil {
			continue
		}
		own := *found
		own.holdings = slices.Clone(found.holdings)
		own.add(of.holder, of.entry)
		if s.record(r, &own) {
			s.forgetEnded(found)
		} else {
			s.ended.Set(&own)
		}
		return
	}
	e := of.entry
	lost := e.reserves - int64(e.units)
	if e.served != 0 || lost != 0 {
		s.addRecord(r, Record{Caller: caller, Window: window, Ends: s.now, Units: e.served, Lost: lost, Late: true})
	}
}

// findEnded returns the ended window to which that serial belongs; nil if there is none.
func (s *State) findEnded(r *rule, caller Digest, window int64) (found *ended) {
	s.ended.Ascend(&ended{rule: r.id, caller: caller, windowID: window}, func(one *ended) bool {
		if one.rule == r.id && one.caller == caller && one.has(window, one.windowID) {
			found = one
		}
		return false
	})
	return found
}

func (s *State) forgetEnded(e *ended) {
	s.ended.Delete(e)
	s.looks.Delete(endedLook{e.look, e.rule, e.caller, e.windowID})
	s.dropRetired(e.rule)
}

// recordEnded looks at up to n windows that have ended.
func (s *State) recordEnded(n int) {
	for range n {
		first, ok := s.looks.Min()
		if !ok || first.at > s.now {
			return
		}
		e, _ := s.ended.Get(&ended{rule: first.rule, caller: first.caller, windowID: first.windowID})
		if s.record(s.ruleOf(first.rule), e) {
			s.forgetEnded(e)
			continue
		}
		s.looks.Delete(first)
		own := *e
		own.look = min(s.now+recordRetry, max(e.closed+recordWithin, s.now+1))
		s.keepEnded(&own)
	}
}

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
