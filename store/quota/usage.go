package quota

import (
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
