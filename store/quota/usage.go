package quota

import (
	"maps"
	"math"
	"slices"
	"time"
)

// A window keeps two counts: the one that enforces the limit, and a tally of what was actually served. Only the
// tally is recorded for billing. It never rejects a request, and no timeout closes it early.

const (
	// recordedSeconds is the shortest window that is recorded. Shorter ones are rate limits, and would produce
	// a record per caller every few seconds.
	recordedSeconds = 3600
	// recordAfter is the minimum delay before an ended window is recorded, in ms. It gives nodes time to report
	// and pending requests time to be decided.
	recordAfter = int64(10 * time.Second / time.Millisecond)
	// recordWithin is how long a window waits for silent holders, in ms.
	recordWithin = int64(time.Hour / time.Millisecond)
	// recordRetry is the interval between checks of a waiting window, in ms.
	recordRetry = int64(time.Minute / time.Millisecond)
)

// IsRecorded reports whether the limit's windows produce Records.
func (l *Limit) IsRecorded() bool { return l.Seconds() >= recordedSeconds && l.Kind().Traits().Records }

// Source identifies the limit that a Record belongs to.
type Source struct {
	// Rule is the deployed limit's ID, and Seed salts its callers' digests.
	Rule uint64
	Seed Seed
	// Owner is the name of the API or product.
	Owner string
	Name  LimitName
	Meter bool
	// Allowance is Limit.ThenPrepaid. Such a limit does not record the requests that a balance paid for.
	Allowance bool
}

// Record is one caller's usage in a window that has ended.
type Record struct {
	Source
	// Caller is zero for a limit-wide counter and for the overflow counter. Shared is set for the overflow
	// counter.
	Caller Digest
	Shared bool
	// Window is the window's latest ID.
	Window int64
	// Ends is the window's end in cluster time, in ms. A window that was reset keeps its scheduled end.
	Ends int64
	// Units counts the units served. Lost counts additional units that a lost node may have served.
	Units, Lost int64
	// Late marks a correction to an earlier Record. Units and Lost can then be negative, and Ends is the time
	// of the correction.
	Late bool
}

// Correction adjusts a window's tally, which by default counts all reported and charged units as served. Window
// 0 means the current window.
type Correction struct {
	Counter ID
	Window  int64
	// Served is added to the served units. It is negative for units that were charged to rejected requests.
	Served int64
	// Waits is the change in the number of units whose requests are still undecided.
	Waits int64
}

// tally counts what a window has served.
type tally struct {
	// first is the ID under which the window was opened, or 0 if the window is not recorded.
	first int64
	// served can be negative if a correction arrives before the units that it corrects.
	served   int64
	holdings []holding // sorted by holder
}

// holding counts the units that a holder still has to account for.
type holding struct {
	holder holder
	// units counts the leased units that have not been reported as spent or returned.
	units uint64
	// reserved counts the units of requests that are running or undecided. It is negative if they were settled
	// before they were reported.
	reserved int64
}

// entry is the change that one item of a batch makes to a tally.
type entry struct {
	served int64
	// units is subtracted from holding.units, and reserves is added to holding.reserved.
	units    uint64
	reserves int64
}

// holderEntry pairs an entry with the holder that sent it.
type holderEntry struct {
	holder
	entry
}

func (r *Report) entry() entry {
	return entry{served: int64(r.Spent - r.Reserved), units: r.Spent + r.Back, reserves: int64(r.Reserved)}
}

func (s *Settle) entry() entry {
	return entry{served: int64(s.Reserved - s.Back + s.Over), reserves: -int64(s.Reserved)}
}

func (c *Correction) entry() entry {
	return entry{served: c.Served, reserves: c.Waits}
}

// add applies a holder's entry. The list of holdings must not be shared with a snapshot.
func (t *tally) add(h holder, e entry) {
	t.served += e.served
	if e.units == 0 && e.reserves == 0 {
		return
	}

	i, ok := t.findHolding(h)
	held := holding{holder: h}
	if ok {
		held = t.holdings[i]
	}
	held.units -= min(held.units, e.units)
	held.reserved += e.reserves

	switch open := held.units != 0 || held.reserved != 0; {
	case ok && open:
		t.holdings[i] = held
	case ok:
		t.holdings = slices.Delete(t.holdings, i, i+1)
	case open:
		t.holdings = slices.Insert(t.holdings, i, held)
	}
}

func (t *tally) findHolding(h holder) (int, bool) {
	return slices.BinarySearchFunc(t.holdings, h, func(held holding, h holder) int { return held.holder.compare(h) })
}

// hasUsage reports whether the tally is recorded and has anything to record.
func (t *tally) hasUsage() bool { return t.first != 0 && (t.served != 0 || len(t.holdings) > 0) }

// lend records that a holder has leased units.
func (t *tally) lend(h holder, units uint64) {
	if t.first == 0 {
		return
	}

	i, ok := t.findHolding(h)
	if !ok {
		t.holdings = slices.Insert(t.holdings, i, holding{holder: h})
	}
	t.holdings[i].units += units
}

// take records units that the log granted to admitted requests.
func (t *tally) take(h holder, units uint64, reserve bool) {
	switch {
	case t.first == 0:
	case reserve:
		t.add(h, entry{reserves: int64(units)})
	default:
		t.served += int64(units)
	}
}

// has reports whether windowID belongs to this tally's window. The latest argument is that window's most recent
// ID. Both IDs must be from the same caller.
func (t *tally) has(windowID, latest int64) bool {
	return t.first != 0 && t.first <= windowID && windowID <= latest
}

// isRecorded reports whether any of the rule's windows are recorded.
func (r *rule) isRecorded() bool { return r.since != math.MaxInt64 }

// records reports whether the window with that ID is recorded.
func (r *rule) records(windowID int64) bool { return windowID > r.since }

// ended is a window that has ended but is not recorded yet.
type ended struct {
	rule     uint64
	caller   Digest
	windowID int64 // its latest ID
	ends     int64
	// closed is when the window actually ended. nextCheck is the time of its next check.
	closed, nextCheck int64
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

// endedCheck schedules a check of an ended window.
type endedCheck struct {
	at       int64
	rule     uint64
	caller   Digest
	windowID int64
}

func (a endedCheck) before(b endedCheck) bool {
	if a.at != b.at {
		return a.at < b.at
	}

	x := ended{rule: a.rule, caller: a.caller, windowID: a.windowID}
	y := ended{rule: b.rule, caller: b.caller, windowID: b.windowID}
	return x.before(&y)
}

// closeWindow closes the tally of a window that has ended, was reset, or belongs to a removed limit.
func (s *State) closeWindow(r *rule, c *counter, w *window) {
	t := w.tally
	w.tally = tally{}
	if !t.hasUsage() {
		return
	}

	e := &ended{
		rule:     r.id,
		caller:   c.caller,
		windowID: w.windowID,
		ends:     w.ends,
		closed:   min(s.now, w.ends),
		tally:    t,
	}
	e.nextCheck = e.closed + recordAfter
	recorded := s.record(r, e)
	if !recorded {
		e.holdings = slices.Clone(e.holdings) // a snapshot may share the window
		s.storeEnded(e)
	}
}

func (s *State) storeEnded(e *ended) {
	s.ended.Set(e)
	s.checks.Set(endedCheck{e.nextCheck, e.rule, e.caller, e.windowID})
}

// record emits an ended window's Record and returns true, unless the window can still change.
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

func (r *rule) source() Source {
	return Source{
		Rule:      r.id,
		Seed:      r.seed,
		Owner:     r.owner,
		Name:      r.limit.Name(),
		Meter:     r.limit.Meter,
		Allowance: r.limit.ThenPrepaid,
	}
}

func (s *State) addRecord(r *rule, rec Record) {
	rec.Source = r.source()
	rec.Shared = r.callers != nil && rec.Caller == Digest{}
	s.records = append(s.records, rec)
}

// TakeRecords returns and clears the pending records. Every replica produces the same records for the same
// command.
func (s *State) TakeRecords() []Record {
	list := s.records
	s.records = nil
	return list
}

// applyEntry applies an entry to the window with the given ID, and reports whether that window belongs to c.
func (s *State) applyEntry(r *rule, c *counter, caller Digest, window int64, change holderEntry) bool {
	if change.entry == (entry{}) || !r.isRecorded() {
		return false
	}

	if window == 0 && c != nil && c.running(s.now) {
		window = c.window.windowID
	}
	if c != nil && c.window.has(window, c.window.windowID) {
		c.window.add(change.holder, change.entry)
		return true
	}
	s.settleEnded(r, caller, window, change)
	return false
}

// owns reports whether units taken under the given window ID belong to this overflow counter. ID 0 means the
// current window, which is the caller's own window if the caller has one open.
func (c *counter) owns(s *State, window int64, callerCounter *counter, change holderEntry) bool {
	if window == 0 {
		hasOwnWindow := callerCounter != nil && callerCounter.running(s.now)
		return change.entry != (entry{}) && c.running(s.now) && !hasOwnWindow
	}
	return c.hasWindowID(s, window) // tally.has would also match other callers' IDs in between
}

// settleEnded applies an entry to a window that has ended. If the window was already recorded, the entry
// produces a late Record.
func (s *State) settleEnded(r *rule, caller Digest, window int64, change holderEntry) {
	if window == 0 || !r.records(window) || change.entry == (entry{}) {
		return
	}
	if r.retired && r.callers != nil {
		s.closeCaller(r, caller)
	}

	for _, candidate := range [...]Digest{caller, {}} { // the caller may have used the overflow counter
		found := s.findEnded(r, candidate, window)
		if found == nil {
			continue
		}

		updated := *found
		updated.holdings = slices.Clone(found.holdings)
		updated.add(change.holder, change.entry)
		recorded := s.record(r, &updated)
		if recorded {
			s.forgetEnded(found)
		} else {
			s.ended.Set(&updated)
		}
		return
	}

	e := change.entry
	lost := e.reserves - int64(e.units)
	if e.served != 0 || lost != 0 {
		s.addRecord(r, Record{Caller: caller, Window: window, Ends: s.now, Units: e.served, Lost: lost, Late: true})
	}
}

// findEnded returns the ended window that the ID belongs to, or nil.
func (s *State) findEnded(r *rule, caller Digest, window int64) (found *ended) {
	s.ended.Ascend(&ended{rule: r.id, caller: caller, windowID: window}, func(e *ended) bool {
		if e.rule == r.id && e.caller == caller && e.has(window, e.windowID) {
			found = e
		}
		return false
	})
	return found
}

func (s *State) forgetEnded(e *ended) {
	s.ended.Delete(e)
	s.checks.Delete(endedCheck{e.nextCheck, e.rule, e.caller, e.windowID})
	s.dropRetired(e.rule)
}

// recordEnded checks up to n ended windows that are due.
func (s *State) recordEnded(n int) {
	for range n {
		first, ok := s.checks.Min()
		if !ok || first.at > s.now {
			return
		}

		e, _ := s.ended.Get(&ended{rule: first.rule, caller: first.caller, windowID: first.windowID})
		recorded := s.record(s.ruleOf(first.rule), e)
		if recorded {
			s.forgetEnded(e)
			continue
		}

		s.checks.Delete(first)
		postponed := *e
		postponed.nextCheck = min(s.now+recordRetry, max(e.closed+recordWithin, s.now+1))
		s.storeEnded(&postponed)
	}
}

// recordsSince returns the value of rule.since for a limit.
func (s *State) recordsSince(limit *Limit) int64 {
	if s.version < VersionCommonLeases || !limit.IsRecorded() {
		return math.MaxInt64
	}
	return s.recorded
}

// beginRecords enables recording for the windows that open from now on.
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

// openTally starts the tally of a newly opened window.
func (s *State) openTally(c *counter) {
	if c.rule.records(c.window.windowID) {
		c.window.first = c.window.windowID
		s.indexClosing(c)
	}
}

// indexClosing adds the counter's window to State.closings. It is used for limit-wide counters and overflow
// counters.
func (s *State) indexClosing(c *counter) {
	if c != nil && c.caller == (Digest{}) && c.window.first != 0 {
		s.closings.Set(ruleEnd{c.window.ends + recordAfter, c.rule.id})
	}
}

func (s *State) indexTally(r *rule) {
	if r.total != nil {
		s.indexClosing(r.total)
	} else {
		s.indexClosing(r.callers.overflow)
	}
}

// closeEnded does two things: it closes the tallies of windows that ended with no later request, and it checks
// up to n windows that are waiting to be recorded. The first step is unbounded, but each limit has at most one
// window to close.
func (s *State) closeEnded(n int) {
	for first, ok := s.closings.Min(); ok && first.at <= s.now; first, ok = s.closings.Min() {
		s.closings.Delete(first)
		r := s.rule(first.rule)
		if r == nil {
			continue
		}

		c := r.total
		if c == nil && r.callers.overflow != nil {
			r.callers.overflow = r.callers.overflow.clone(r.epoch, r)
			c = r.callers.overflow
		}
		if c != nil && c.window.ends+recordAfter == first.at { // otherwise, opening the window was undone
			s.closeWindow(r, c, &c.window)
		}
	}

	s.closeRetired(n)
	s.recordEnded(n)
}

// retire keeps a removed limit's rule until all its windows are recorded and its grace period is over.
func (s *State) retire(r *rule) {
	if !r.isRecorded() {
		return
	}

	r = r.clone(s.epoch)
	r.retired = true
	s.addRetired(r)
	if s.version >= VersionRefunds {
		s.beginGracePeriod(r)
	}

	if r.total != nil {
		s.closeWindow(r, r.total, &r.total.window)
	} else if c := r.callers.overflow; c != nil {
		former := c.window
		s.closeWindow(r, c, &former)
		r.callers.overflow = nil
	}
	s.dropRetired(r.id)
}

func (s *State) addRetired(r *rule) {
	s.retired[r.id] = r
	s.retiring[r.id] = struct{}{}
}

// beginGracePeriod keeps a retired rule for as long as a window would wait for a silent holder. Even a node that holds
// nothing may owe a correction, for example if the log admitted a request that had already timed out, and the late Record
// can't be written without the rule.
//
// The grace period is stored as an ended window without an ID or any units, which expires without producing a Record.
func (s *State) beginGracePeriod(r *rule) {
	s.storeEnded(&ended{rule: r.id, closed: s.now, nextCheck: s.now + recordWithin})
}

func (a *ended) isGracePeriod() bool { return a.windowID == 0 }

// isInUse reports whether a retired rule still has callers to close or bulk leases to wait for.
func (r *rule) isInUse() bool {
	return (r.callers != nil && r.callers.count() > 0) || r.hasBulkHolders()
}

// ruleOf returns a read-only rule, which may be retired.
func (s *State) ruleOf(id uint64) *rule {
	if r := s.rules[id]; r != nil {
		return r
	}
	return s.retired[id]
}

// retiredRule returns the mutable rule of a removed limit, or nil.
func (s *State) retiredRule(id uint64) *rule {
	r := s.retired[id]
	if r != nil && r.epoch != s.epoch {
		r = r.clone(s.epoch)
		s.retired[id] = r
	}
	return r
}

// dropRetired forgets a retired rule once all its windows are recorded and its grace period is over.
func (s *State) dropRetired(id uint64) {
	r := s.retired[id]
	if r == nil || r.isInUse() {
		return
	}
	delete(s.retiring, id)

	hasWindows := false
	s.ended.Ascend(&ended{rule: id}, func(e *ended) bool {
		hasWindows = e.rule == id
		return false
	})
	if !hasWindows {
		delete(s.retired, id)
	}
}

// closeRetired closes up to n per-caller tallies that belong to retired rules.
func (s *State) closeRetired(n int) {
	if len(s.retiring) == 0 {
		return
	}

	for _, id := range slices.Sorted(maps.Keys(s.retiring)) {
		r := s.retiredRule(id)
		for ; n > 0 && r.callers != nil && r.callers.count() > 0; n-- {
			e, _ := r.callers.ends.Min()
			s.remove(r, e)
		}
		s.dropRetired(id)
	}
}

// closeCaller closes one caller's tally under a retired rule.
func (s *State) closeCaller(r *rule, d Digest) {
	if c := r.peek(d); c != nil {
		s.remove(r, callerEnd{c.indexed, d})
	}
}

// HasUnrecorded reports whether a log entry at the given cluster time would record windows, remove callers
// whose windows have ended, or help to give up on a bulk lease.
func (s *State) HasUnrecorded(at int64) bool {
	if s.version < VersionCommonLeases {
		return false
	}

	for id := range s.retiring { // the order does not matter
		if r := s.retired[id]; r.callers != nil && r.callers.count() > 0 {
			return true
		}
	}

	if first, ok := s.sweep.Min(); ok && first.at <= at {
		return true
	}
	if first, ok := s.closings.Min(); ok && first.at <= at {
		return true
	}
	if first, ok := s.checks.Min(); ok && first.at <= at {
		return true
	}
	return s.hasExpiredBulk(at)
}
