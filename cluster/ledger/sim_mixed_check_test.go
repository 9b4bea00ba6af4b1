package ledger

import (
	"cmp"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// This file checks a mixed schedule's admissions and rejections, for each limit according to its kind. The checker reads
// every counter after every batch, and compares those readings with the history of the requests at the end.
// sim_mixed_books_test.go checks the bills.

// mixedChecker is what the checker has seen of the log.
type mixedChecker struct {
	rules []*mixedRule
	byID  map[uint64]*mixedRule
	// byWindowID finds a window under any of its IDs, and exhausted has the time at which an ID was exhausted.
	byWindowID map[counterWindow]*mixedWindow
	exhausted  map[counterWindow]int64
	// jumps lists how far each new leader moved cluster time forward.
	jumps  []clockJump
	latest struct {
		term      uint64
		now, real int64
	}
	// settles holds the settlements of each batch, however often it was sent.
	settles   map[batchID][]quota.Settle
	books     map[string]*mixedBook
	hadFaults bool
	// stopped holds the processes that stopped gracefully.
	stopped  map[*Ledger]bool
	outcomes mixedOutcomes
}

type batchID struct {
	node             string
	incarnation, seq uint64
}

type clockJump struct{ from, to, by int64 }

// mixedRule is a deployed limit.
type mixedRule struct {
	mixedLimit
	id uint64
	// lowestLimit and highestLimit are the extremes of Max over all deploys.
	lowestLimit, highestLimit uint64
	// windows lists each caller's windows in order. A limit-wide counter has the caller "".
	windows map[string][]*mixedWindow
}

func (r *mixedRule) counterOf(who simCaller) string {
	if r.By == quota.ByAll {
		return ""
	}
	return who.name
}

// costOf returns what a number of units costs on the limit.
func (r *mixedRule) costOf(units uint64) uint64 {
	if r.CountsRequests {
		return 1
	}
	return units
}

// mixedWindow is a window, or a bucket, under all of its IDs.
type mixedWindow struct {
	ends int64
	// from and to are the real times between which it was open, as far as the log shows.
	from, to int64
	// least and most are the extremes of its limit, and consumed is the most that it has counted, without lost and reserved
	// units.
	least, most, consumed uint64
	// room is the fewest units that it ever had left.
	room uint64
	// nearsEnd is set once half of an allowance's window has left the pool.
	nearsEnd bool
	// unseen is set if the log never showed the window.
	unseen bool
	// admitted lists the requests that it has counted.
	admitted []*mixedStage
}

// mixedOutcomes counts what the schedules have reached.
type mixedOutcomes struct {
	served, rejected, paid, reversed, lost, lostAllowance, refunded, inBulk, relayed, released, overridden, overBudget uint64
	// These count stages that were taken again after a wait, waits that a deploy ended, and exactly checked windows.
	retaken, dismissed, exact uint64
}

func (o *mixedOutcomes) add(p mixedOutcomes) {
	*o = mixedOutcomes{
		o.served + p.served, o.rejected + p.rejected, o.paid + p.paid, o.reversed + p.reversed, o.lost + p.lost,
		o.lostAllowance + p.lostAllowance, o.refunded + p.refunded, o.inBulk + p.inBulk, o.relayed + p.relayed,
		o.released + p.released, o.overridden + p.overridden, o.overBudget + p.overBudget,
		o.retaken + p.retaken, o.dismissed + p.dismissed, o.exact + p.exact,
	}
}

func newMixedChecker() mixedChecker {
	return mixedChecker{
		byID: map[uint64]*mixedRule{}, byWindowID: map[counterWindow]*mixedWindow{}, exhausted: map[counterWindow]int64{},
		books: map[string]*mixedBook{}, stopped: map[*Ledger]bool{}, settles: map[batchID][]quota.Settle{},
	}
}

// recordEntry notes an entry's deployment and time, before its batches are applied.
func (m *simMixed) recordEntry(s *quota.State, e simEntry) {
	if jump := (s.Now()-m.latest.now)*ms - (m.now - m.latest.real); m.latest.term != 0 && e.term != m.latest.term && jump > 0 {
		m.jumps = append(m.jumps, clockJump{m.latest.real, m.now + 600*ms, jump})
	}
	m.latest.term, m.latest.now, m.latest.real = e.term, s.Now(), m.now
	if e.mixed.deploys() {
		m.plan = e.mixed.plan
		for _, l := range m.plan {
			rule, _ := s.Lookup(l.owner(), l.Name())
			if m.byID[rule.ID] == nil {
				m.byID[rule.ID] = &mixedRule{mixedLimit: l, id: rule.ID, lowestLimit: l.LowestMax(), windows: map[string][]*mixedWindow{}}
				m.rules = append(m.rules, m.byID[rule.ID])
			}
			r := m.byID[rule.ID]
			r.lowestLimit, r.highestLimit = min(r.lowestLimit, l.LowestMax()), max(r.highestLimit, l.HighestMax())
		}
	}
	if len(e.batches) == 0 {
		m.observe(s)
	}
}

// observe reads every counter and balance.
func (m *simMixed) observe(s *quota.State) {
	note := func(owner, caller string, list []quota.Reading) {
		for i := range list {
			reading := &list[i]
			if reading.Window == 0 || reading.Meter || reading.IsBucket() {
				continue
			}
			at := slices.IndexFunc(m.rules, func(r *mixedRule) bool { return r.owner() == owner && r.Name() == reading.Name() })
			m.noteWindow(m.rules[at], caller, reading, s.Now())
			m.checkOverride(m.rules[at], caller, reading)
		}
	}
	for _, owner := range simOwners {
		note(owner, "", s.Readings(owner, 0))
		for _, who := range m.callers {
			note(owner, who.name, s.Callers(owner, 0, who.CallerBy))
		}
	}
	if m.has[withBalance] {
		m.observeBalances(s)
	}
	if m.has[withBudgets] {
		m.observeBudgets(s)
	}
}

func (m *simMixed) noteWindow(r *mixedRule, caller string, reading *quota.Reading, now int64) {
	list := r.windows[caller]
	if len(list) == 0 || list[len(list)-1].ends != reading.WindowEnds {
		list = append(list, &mixedWindow{ends: reading.WindowEnds, from: m.now, least: reading.WindowMax, room: reading.WindowMax})
		r.windows[caller] = list
	}
	w, k := list[len(list)-1], counterWindow{r.id, reading.Window}
	m.byWindowID[k] = w
	w.to = max(w.to, m.now+(w.ends-now)*ms)
	w.least, w.most = min(w.least, reading.WindowMax), max(w.most, reading.WindowMax)
	w.consumed = max(w.consumed, reading.Used-min(reading.Used, reading.Lost+reading.Reserved))
	w.room = min(w.room, reading.Pool+reading.Leased*bit(reading.Phase == quota.Leasing))
	if reading.Phase == quota.Exhausted && m.exhausted[k] == 0 {
		m.exhausted[k], w.room = m.now, 0
	}
	if r.ThenPrepaid && len(reading.Holders) > 0 && reading.Pool < reading.WindowMax/2 && !w.nearsEnd {
		w.nearsEnd = true
		m.pauseHolder(reading.Holders)
	}
}

// isCrashed reports whether the request's process has died without returning what it had.
func (r *mixedRequest) isCrashed() bool {
	return !r.m.stopped[r.ledger] && (!r.node.up || r.node.ledger != r.ledger)
}

// held returns the most units that a request can have had on a limit, and kept those that it had after settling.
func (stage *mixedStage) held(r *mixedRule) uint64 {
	return r.costOf(max(stage.parent.cost, stage.units))
}

func (stage *mixedStage) kept(r *mixedRule) uint64 {
	switch {
	case stage.refunded || stage.isVoided(r) || stage.settled != 0 && stage.parent.isReleased(r):
		return 0
	case stage.settled == 0:
		return r.costOf(stage.parent.cost)
	}
	return r.costOf(stage.units)
}

// isVoided reports whether a limit gets a request's units back because the request was never served.
func (stage *mixedStage) isVoided(r *mixedRule) bool {
	return r.ThenPrepaid && stage.parent.ended != 0 && !stage.parent.forwarded && stage.parent.m.version >= quota.VersionBudgets
}

// checkRequests checks every verdict.
func (m *simMixed) checkRequests() {
	var all []*mixedStage
	for _, r := range m.requests {
		all = append(all, r.asks...)
		m.outcomes.served += bit(r.forwarded)
	}
	for _, a := range all {
		if a.verdict.Admitted {
			m.checkCountedByAll(a)
		}
	}
	for _, a := range all {
		switch {
		case a.verdict.Admitted:
		case a.undecided && a.begun >= m.recovered:
			m.check.fail("bounded: a request that began at %d ms got no decision, long after the last fault", a.begun/ms)
		case a.done && !a.undecided:
			m.outcomes.rejected++
			m.checkRejectionJustified(a, all)
		}
	}
	for _, r := range m.rules {
		if r.IsBucket() {
			m.checkRefills(r, all)
		}
		for _, who := range m.callers[:1+(len(m.callers)-1)*int(bit(r.By != quota.ByAll))] {
			own := slices.DeleteFunc(slices.Clone(all), func(a *mixedStage) bool { return !a.appliesTo(r, who) })
			switch {
			case r.Shadow || r.Meter:
			case r.IsBucket():
				m.checkWithinPace(r, who, own)
			default:
				for _, w := range r.windows[r.counterOf(who)] {
					m.checkCountsOnlyRequests(r, w, own)
				}
			}
		}
	}
	for k, w := range m.byWindowID {
		m.checkWithinLimit(m.byID[k.counter], w)
	}
}

// appliesTo reports whether a request needs units from a caller's counter.
func (stage *mixedStage) appliesTo(r *mixedRule, who simCaller) bool {
	return slices.Contains(stage.rules, r) && r.counterOf(stage.parent.caller) == r.counterOf(who)
}

// checkCountedByAll checks that every limit that applies has counted an admitted request, that it has exactly one
// payer, and that none of its windows was exhausted when it began (guarantee 3). It adds the request to those windows.
func (m *simMixed) checkCountedByAll(a *mixedStage) {
	payers, prepaid := bit(a.verdict.Payment != nil), false
	for _, r := range a.rules {
		i := slices.IndexFunc(a.counted, func(item quota.ReceiptItem) bool { return item.Counter.Rule == r.id })
		prepaid = prepaid || r.Prepaid
		payers += bit(r.ThenPrepaid && i >= 0)
		switch {
		case r.Shadow || r.Prepaid || r.ThenPrepaid && i < 0:
		case i < 0:
			m.check.fail("never over: rule %d did not count a request that was admitted at %d ms", r.id, a.answered/ms)
		case r.Meter || r.IsBucket():
		default:
			if w := m.windowOf(r, a, a.counted[i]); w != nil {
				w.admitted = append(w.admitted, a)
			}
		}
	}
	if payers != bit(prepaid) {
		m.check.fail("books: a request that was admitted at %d ms has %d payers", a.answered/ms, payers)
	}
}

// windowOf returns the window that a receipt names, or nil if a bulk lease paid before the window was opened.
func (m *simMixed) windowOf(r *mixedRule, a *mixedStage, item quota.ReceiptItem) *mixedWindow {
	if item.Bulk {
		m.outcomes.inBulk++
		list := r.windows[a.parent.caller.name]
		if i := slices.IndexFunc(list, func(w *mixedWindow) bool { return w.ends == item.Window }); i >= 0 {
			return list[i]
		}
		return nil
	}
	k := counterWindow{r.id, item.Window}
	if at := m.exhausted[k]; at != 0 && a.begun > at {
		m.check.fail("consistent: rule %d admitted a request that began at %d ms, in a window that was exhausted at %d ms", r.id, a.begun/ms, at/ms)
	}
	if m.byWindowID[k] == nil { // it belongs to the overflow counter, or was opened ahead and ended between two entries
		m.byWindowID[k] = &mixedWindow{unseen: true}
	}
	return m.byWindowID[k]
}

// checkWithinLimit checks that a window's requests never had more units than its limit at the same time (guarantee 1).
// A cost above the reservation is charged regardless, so it is left out.
func (m *simMixed) checkWithinLimit(r *mixedRule, w *mixedWindow) {
	type change struct {
		at, units int64
		limit     uint64
	}
	var changes []change
	for _, a := range w.admitted {
		taken := r.costOf(a.parent.cost)
		changes = append(changes, change{a.answered, int64(taken), m.limitFor(r, w, a)})
		if a.settled != 0 || a.isVoided(r) {
			changes = append(changes, change{at: cmp.Or(a.settled, a.parent.ended), units: -int64(taken - min(taken, a.kept(r)))})
		}
	}
	slices.SortFunc(changes, func(a, b change) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.units, b.units)) })
	units := int64(0)
	for _, c := range changes {
		units += c.units
		if c.units > 0 && units > int64(c.limit) {
			m.check.fail("never over: rule %d had admitted %d units at %d ms, but its limit is %d", r.id, units, c.at/ms, c.limit)
			return
		}
	}
}

// checkCountsOnlyRequests checks that a window has counted nothing but its requests, apart from the units that it
// lists as lost. Together with explain, this is guarantee 2.
func (m *simMixed) checkCountsOnlyRequests(r *mixedRule, w *mixedWindow, own []*mixedStage) {
	most := uint64(0)
	for _, a := range own {
		// An admitted request that names no window was paid in bulk, or by a balance that the allowance may have replaced.
		named := slices.ContainsFunc(a.counted, func(item quota.ReceiptItem) bool { return item.Counter.Rule == r.id && !item.Bulk })
		rejected := a.done && !a.undecided && !a.verdict.Admitted
		if a.verdict.Admitted && !a.refunded && a.parent.isReleased(r) && !m.hadFaults && m.check.crashes == 0 {
			m.outcomes.released++
			continue
		}
		// A limit with a wait rejects a request many times, so that must not count.
		waits := rejected && a.verdict.By.Wait > 0 && !m.hadFaults
		if slices.Contains(w.admitted, a) || !named && !(rejected && r.AdmittedOnly) && !waits {
			most += max(a.held(r), r.costOf(a.parent.reported))
		}
	}
	if w.consumed > most {
		m.check.fail("never early: rule %d counts %d units in the window from %d ms, but its requests had at most %d", r.id, w.consumed, w.from/ms, most)
	}
}

// checkWithinPace checks that a bucket admitted at most its burst and its refill in every interval.
func (m *simMixed) checkWithinPace(r *mixedRule, who simCaller, own []*mixedStage) {
	pace := m.paces(r, who).fastest
	admitted := slices.DeleteFunc(slices.Clone(own), func(a *mixedStage) bool { return !a.verdict.Admitted })
	slices.SortFunc(admitted, func(a, b *mixedStage) int { return cmp.Compare(a.answered, b.answered) })
	for _, first := range admitted {
		units, refunded := uint64(0), uint64(0)
		for _, a := range admitted {
			taken := r.costOf(a.parent.cost)
			if a.begun < first.begun { // a refund can add what refilled while the reservation was held
				refunded += (taken - min(taken, a.kept(r))) * bit(a.settled != 0 && (m.hadFaults || a.settled >= first.begun-20*ms))
				continue
			}
			units += min(taken, a.kept(r))
			d := a.answered - first.begun
			for _, j := range m.jumps {
				d += j.by * int64(bit(j.from <= a.answered && first.begun <= j.to))
			}
			most := uint64(pace.Burst) + refunded + uint64(d+d/100+4*ms)*pace.Max/uint64(1000*ms) + 1
			if r.has[withOverflow] { // a caller can move between its own bucket and the shared one
				most *= 2
			}
			if units > most {
				m.check.fail("never over: bucket %d admitted %d units from %d to %d ms, but may admit %d", r.id, units, first.begun/ms, a.answered/ms, most)
				return
			}
		}
	}
}

// checkRefills checks that a bucket gets back only units that admitted requests didn't need. checkWithinPace allows
// for those, and any others could raise the rate.
func (m *simMixed) checkRefills(r *mixedRule, all []*mixedStage) {
	var unneeded, returned uint64
	for _, a := range all {
		if taken := r.costOf(a.parent.cost); a.verdict.Admitted && slices.Contains(a.rules, r) {
			unneeded += taken - min(taken, a.kept(r))
		}
	}

	for _, settles := range m.settles {
		for _, s := range settles {
			if s.Counter.Rule == r.id {
				returned += s.Back
			}
		}
	}
	if returned > unneeded {
		m.check.fail("never over: bucket %d got %d units back, but its requests returned only %d", r.id, returned, unneeded)
	}
}

// checkRejectionJustified checks that some limit had a reason to reject a request (guarantee 2), and in particular
// that a customer who can pay is not locked out.
func (m *simMixed) checkRejectionJustified(a *mixedStage, all []*mixedStage) {
	if m.exceedsBudget(a, all) {
		return
	}
	var allowance *mixedRule
	prepaid := false
	for _, r := range a.rules {
		switch r.Kind() {
		case quota.KindAllowance:
			allowance = r
		case quota.KindBalance:
			prepaid = true
		case quota.KindBucket:
			if !r.Shadow && m.exceedsPace(r, a, all) {
				return
			}
		case quota.KindWindow, quota.KindCap:
			if !r.Shadow && m.lackedRoom(r, a) {
				return
			}
		}
	}
	spent := allowance == nil || m.lackedRoom(allowance, a)
	switch {
	case prepaid && spent && m.book(a.parent.caller.name).lacked(a):
	case allowance == nil || !spent:
		m.check.fail("never early: no limit had a reason to reject %d units of %s at %d ms: %+v", a.parent.cost, a.parent.caller.name, a.begun/ms, a.verdict)
	case a.begun >= m.recovered && !slices.ContainsFunc(all, func(other *mixedStage) bool { return other.mayReturn(allowance, a) }):
		m.check.fail("locked out: %s can pay, but was rejected at %d ms, long after the last fault: %+v", a.parent.caller.name, a.begun/ms, a.verdict)
	}
}

// mayReturn reports whether a running request had units of an allowance reserved while another one was decided.
func (stage *mixedStage) mayReturn(allowance *mixedRule, other *mixedStage) bool {
	shares := stage.appliesTo(allowance, other.parent.caller) || allowance.has[withOverflow] && slices.Contains(stage.rules, allowance)
	return stage != other && shares && (stage.Reserve || stage.Statuses != nil) && stage.begun <= other.answered && stage.parent.ended+20*ms >= other.begun && stage.verdict.Admitted
}

// lackedRoom reports whether a window that was open during a request ever had too little left for it.
func (m *simMixed) lackedRoom(r *mixedRule, a *mixedStage) bool {
	if r.has[withOverflow] && len(m.callers) > 1 { // callers who share a counter can be rejected early
		return true
	}
	slack := 20 * ms
	if m.hadFaults && a.begun < m.recovered { // a node may lag, and cluster time may stop advancing
		slack = 1500 * ms
	}
	return slices.ContainsFunc(r.windows[r.counterOf(a.parent.caller)], func(w *mixedWindow) bool {
		return w.from <= a.answered && a.begun <= w.to+slack && w.room < r.costOf(a.parent.cost)
	})
}

// exceedsPace reports whether the caller may have exceeded a bucket's rate with a request. While there are faults, a lost
// lease or a leader's clock can empty the bucket too.
func (m *simMixed) exceedsPace(r *mixedRule, a *mixedStage, all []*mixedStage) bool {
	if m.hadFaults && a.begun < m.recovered || r.has[withOverflow] && len(m.callers) > 1 {
		return true
	}
	pace := m.paces(r, a.parent.caller).slowest
	if r.has[withOverflow] {
		pace = quota.Plan{Max: r.Max, Burst: r.Burst}
	}
	type use struct {
		until int64
		units uint64
	}
	var uses []use
	for _, other := range all {
		if other != a && other.appliesTo(r, a.parent.caller) && other.begun <= a.answered && (other.verdict.Admitted || other.undecided || !other.done) {
			uses = append(uses, use{max(other.answered, other.settled) + 20*ms, other.held(r)})
		}
	}
	slices.SortFunc(uses, func(a, b use) int { return cmp.Compare(b.until, a.until) })
	units := r.costOf(a.parent.cost)
	for _, u := range uses {
		units += u.units
		d := max(a.begun-u.until, 0)
		if units > uint64(pace.Burst)+uint64(max(d-d/20-25*ms, 0))*pace.Max/uint64(1000*ms) {
			return true
		}
	}
	return false
}
