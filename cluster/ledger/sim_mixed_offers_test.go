package ledger

import (
	"cmp"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/quota"
)

// This file adds the individual parts of an offer to the mixed schedules: limits that count by status, overrides that change
// while leases are out, and the budgets of keys.

var successes = quota.NewStatuses(quota.StatusRange{From: 200, To: 299})

// The statuses of simulated responses. A client that hangs up gets none.
const statusOK, statusFailed, statusUnserved, statusNone = 200, 500, 503, 0

// drawStatus returns the status of a request that has reached the backend, or of one that never will.
func (m *simMixed) drawStatus(forwarded bool) int {
	switch {
	case !m.has[withStatuses] && !m.has[withCostStatuses]:
		return statusOK
	case m.chance(8):
		return statusNone
	case !forwarded:
		return statusUnserved
	case m.chance(3):
		return statusFailed
	}
	return statusOK
}

// isFree reports whether the cost's statuses exclude the request's.
func (r *mixedRequest) isFree() bool {
	return r.m.has[withCostStatuses] && r.status != statusNone && r.status != statusOK
}

// isReleased reports whether a limit doesn't count the request because of its status.
func (r *mixedRequest) isReleased(l *mixedRule) bool {
	if r.outcome != charge.NoCapacity && (r.status == statusNone || r.status == statusOK) {
		return false
	}
	return l.has[withStatuses] || r.m.has[withCostStatuses] && !l.has[withCap] && (!l.CountsRequests || l.ThenPrepaid)
}

// conditionalItems returns the windows in which a request's conditional units are reserved.
func conditionalItems(v quota.Verdict) (items []quota.ReceiptItem) {
	c, _ := v.Conditional.(*conditional)
	if c == nil {
		return nil
	}
	for _, p := range c.parts {
		item := quota.ReceiptItem{Counter: p.id, Window: p.window}
		if p.hold != nil {
			item.Bulk, item.Window = true, p.hold.ends
		}
		items = append(items, item)
	}
	return items
}

// mixedOverride sets a caller's override, or removes it if its Max is 0.
type mixedOverride struct {
	quota.Override
	rule *mixedRule
	who  simCaller
	// index is the number of entries that a node has applied once it knows of it, and until is the real time of the next change.
	index int
	until int64
}

// drawOverride returns a change for one of the caller's limits, or nil if that limit can't have one.
func (m *simMixed) drawOverride(who simCaller) *mixedOverride {
	r := m.rules[m.rng.IntN(len(m.rules))]
	if !r.AllowsOverrides() || r.has[withOverflow] {
		return nil
	}
	o := &mixedOverride{Override: quota.Override{Name: r.Name(), Caller: who.name}, rule: r, who: who, until: math.MaxInt64}
	if m.override(r, who) != nil && m.chance(2) {
		return o
	}
	o.Max = max(r.Max*uint64(1+m.rng.IntN(24))/8, 1)
	for _, reading := range m.logState.Callers(r.owner(), 0, who.CallerBy) {
		if reading.Name() == r.Name() && !r.IsBucket() && m.chance(2) { // the leases then have more than is left
			o.Max = reading.Used + 1 + uint64(m.rng.IntN(6))
		}
	}
	if r.IsBucket() && m.chance(2) {
		o.Burst = uint32(9 + m.rng.IntN(60))
	}
	return o
}

// override returns the caller's current override, or nil.
func (m *simMixed) override(r *mixedRule, who simCaller) *mixedOverride {
	for _, o := range m.overrides {
		if o.rule == r && o.who == who && o.until == math.MaxInt64 && o.Max != 0 {
			return o
		}
	}
	return nil
}

func (m *simMixed) applyOverride(s *quota.State, o *mixedOverride, isLog bool) {
	var err error
	if o.Max == 0 {
		err = s.UnsetOverride(o.rule.owner(), o.Name, o.Caller, o.who.plan)
	} else {
		err = s.SetOverride(o.rule.owner(), o.Override)
	}
	if err != nil {
		m.check.fail("an override failed: %v", err)
	}
	if !isLog {
		return
	}
	if former := m.override(o.rule, o.who); former != nil {
		former.until = m.now
	}
	o.index, m.overrides = len(m.log), append(m.overrides, o)
	m.outcomes.overridden++
}

// checkOverride checks that a window has its caller's override as its limit, and no more than some plan allows otherwise.
func (m *simMixed) checkOverride(r *mixedRule, caller string, reading *quota.Reading) {
	i := slices.IndexFunc(m.callers, func(who simCaller) bool { return who.name == caller })
	if i < 0 {
		return
	}
	if o := m.override(r, m.callers[i]); o != nil && reading.WindowMax != o.Max || o == nil && reading.WindowMax > r.highestLimit {
		m.check.fail("override: rule %d gives %s a limit of %d, but its override is %+v", r.id, caller, reading.WindowMax, o)
	}
}

// limitFor returns the most units that a window may have once it has admitted a request. That is the caller's override if the
// node knew of it, unless a former leader may have decided.
func (m *simMixed) limitFor(r *mixedRule, w *mixedWindow, a *mixedStage) uint64 {
	for _, o := range m.overrides {
		if o.rule == r && o.who == a.parent.caller && o.Max != 0 && a.applied >= o.index && a.answered < o.until && !(a.relayed && m.hadFaults) {
			return o.Max
		}
	}
	if w.unseen {
		return m.paces(r, a.parent.caller).fastest.Max
	}
	return w.most
}

// paceRange holds the extremes of a caller's limit and burst.
type paceRange struct{ slowest, fastest quota.Plan }

// paces returns the extremes of a caller's limit over all plans and overrides.
func (m *simMixed) paces(r *mixedRule, who simCaller) paceRange {
	plan := quota.Plan{Max: r.PlanLimit(who.plan), Burst: r.PlanBurst(who.plan)}
	all := paceRange{plan, plan}
	if !r.IsBucket() {
		all.fastest.Max = r.highestLimit
	}
	for _, o := range m.overrides {
		if burst := cmp.Or(o.Burst, plan.Burst); o.rule == r && o.who == who && o.Max != 0 {
			all.slowest = quota.Plan{Max: min(all.slowest.Max, o.Max), Burst: min(all.slowest.Burst, burst)}
			all.fastest = quota.Plan{Max: max(all.fastest.Max, o.Max), Burst: max(all.fastest.Burst, burst)}
		}
	}
	return all
}

// mixedBudget raises the budget of a caller's key.
type mixedBudget struct {
	key   string
	units uint64
}

// hasBudget reports whether a caller's key has a budget. One of the three callers never has one.
func (m *simMixed) hasBudget(who simCaller) bool { return m.has[withBudgets] && who.name != "c1" }

// raiseBudgets returns budgets that are a little higher than the current ones.
func (m *simMixed) raiseBudgets() (list []mixedBudget) {
	for _, who := range m.callers {
		if m.hasBudget(who) {
			b, _ := m.logState.Budget(who.name, 0)
			list = append(list, mixedBudget{who.name, b.Units + uint64(1+m.rng.IntN(120))})
		}
	}
	return list
}

// budgetBook returns the history of what a caller's budget had left.
func (m *simMixed) budgetBook(who simCaller) *mixedBook { return m.book("the budget of " + who.name) }

func (m *simMixed) observeBudgets(s *quota.State) {
	for _, who := range m.callers {
		b, ok := s.Budget(who.name, 0)
		if book, free := m.budgetBook(who), b.Units-min(b.Units, b.Used); ok && free != book.free[len(book.free)-1].units {
			book.free = append(book.free, freeAt{m.now, free})
		}
		if b.Lost > 0 && !m.faults && !m.hadFaults && m.check.crashes == 0 {
			m.check.fail("budget: %s has lost units, although no node has failed: %+v", who.name, b)
		}
	}
}

// exceedsBudget reports whether the caller's budget was too low for a request. It checks that a rejection names the budget only
// then, and that it is final unless a running request may return units.
func (m *simMixed) exceedsBudget(a *mixedStage, all []*mixedStage) bool {
	lacked := a.Budget && m.budgetBook(a.parent.caller).lacked(a)
	if !a.verdict.By.IsBudget() {
		return false
	}
	if !lacked && !m.hadFaults {
		m.check.fail("budget: a request of %s was rejected at %d ms by a budget that had its units", a.parent.caller.name, a.begun/ms)
	}
	running := func(o *mixedStage) bool {
		return o != a && o.Budget && o.parent.caller == a.parent.caller && o.begun <= a.answered && o.parent.ended+20*ms >= a.begun
	}
	if a.begun >= m.writtenOff && a.verdict.RetryAfter <= quota.RejectedForNow && !slices.ContainsFunc(all, running) {
		m.check.fail("budget: %s is told to retry at %d ms, but no request can return any units", a.parent.caller.name, a.begun/ms)
	}
	m.outcomes.overBudget++
	return lacked || m.hadFaults && a.begun < m.recovered // a lagging node may not know of an increase
}

// checkBudgets checks that each budget has paid for exactly the requests that were served, apart from those of crashed nodes,
// and has never admitted more than it had.
func (m *simMixed) checkBudgets() {
	for _, who := range m.callers {
		if !m.hasBudget(who) {
			continue
		}
		var served, admitted, doubtful, died uint64
		for _, r := range m.requests {
			if r.caller != who || !slices.ContainsFunc(r.asks, func(a *mixedStage) bool { return a.Budget && a.counts() }) {
				continue
			}
			admitted += min(r.cost, r.final)
			switch {
			case !r.isCrashed():
				served += r.final
			case r.ended == 0:
				died += r.cost
			default:
				doubtful += r.final
			}
		}
		b, _ := m.logState.Budget(who.name, 0)
		if paid := b.Used - b.Lost; b.Reserved > 0 || paid < served || paid > served+doubtful || b.Lost < died || admitted > b.Units {
			m.check.fail("budget: %s was admitted %d units and served %d, %d more perhaps, and %d died with a node, but has %+v", who.name, admitted, served, doubtful, died, b)
		}
	}
}
