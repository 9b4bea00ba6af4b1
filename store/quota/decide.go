package quota

import "math"

// part is what one counter contributes to a decision.
type part struct {
	c *counter
	// opened is true if the window was opened for these calls. before is the window before
	// that.
	opened bool
	before window
	// fits is the number of calls for which the counter has units.
	fits uint64
	// counted is true if the counter has counted anything.
	counted bool
	// final and known describe the calls beyond fits:
	//   - final: the counter refuses them until the window ends.
	//   - known, but not final: the counter refuses them for now. Reserved units may return.
	//   - not known: the answer depends on leased units that may return.
	final, known bool
	// shortage says whether the outcome is unknown because it depends on other regions.
	shortage shortage
}

// decide admits as many calls as the counter with the fewest units has room for, and
// charges them on every counter. The other calls:
//   - If a caller's counter refuses them, no other counter counts them.
//   - Else, if a counter of all calls refuses them, the other counters of all calls count
//     them. Counters of callers do not.
//   - Else they stay undecided, and the leases are called back.
//
// If no call is decided, no window is opened.
//
// taken has room for each of t.Items. decide stores there how each counter stands
// afterwards.
func (s *State) decide(h holder, t *Take, taken []Taken) Decision {
	d := Decision{Taken: taken}
	s.spares.free()
	var few [8]part
	parts, ok := s.parts(few[:0], t)
	if !ok {
		d.Superseded = true
		return d
	}
	n, units := uint64(t.N), uint64(t.Units)
	admitted := n
	for i := range parts {
		if parts[i].c == nil { // the end of its window is not known yet
			undo(parts)
			return d
		}
		parts[i].judge(s, t)
		admitted = min(admitted, parts[i].fits)
	}
	by := rejecter(parts, admitted, n)
	decided := n
	if by == nil && admitted < n {
		decided = admitted
		for i := range parts {
			switch p := &parts[i]; {
			case p.fits == n || p.known:
			case p.c.isHeld(s) && !t.Reserve && !t.Recall:
				d.Held = true
			default:
				p.c.drain(s)
			}
		}
	}
	if decided == 0 {
		d.awaitRegions(s, parts)
		undo(parts)
		by = nil
	}
	for i := range parts {
		p := &parts[i]
		if p.counted = admitted > 0; p.counted {
			p.c.window.used += admitted * units
			if t.Reserve {
				p.c.window.reserve(s, h, admitted*units)
			}
			p.c.window.take(h, admitted*units, t.Reserve)
		}
		if by != nil {
			d.RetryAfter = max(d.RetryAfter, p.reject(s, by, admitted, n, t))
		}
		p.done(s)
		if w := &p.c.window; decided > 0 && p.c.running(s.now) {
			d.Taken[i] = Taken{Window: w.windowID, EndsIn: w.ends - s.now, Max: w.whole(), Left: w.pool()}
		}
	}
	d.Decided, d.Admitted, d.ByCaller = uint32(decided), uint32(admitted), by != nil && by.c.rule.callers != nil
	return d
}

// awaitRegions tells the node which counters keep the requests undecided because of other regions.
func (d *Decision) awaitRegions(s *State, parts []part) {
	if s.version < Fifth {
		return
	}
	for i := range parts {
		d.Unreachable = d.Unreachable || parts[i].fits == 0 && parts[i].shortage == failUnreachable
	}
	for i := range parts {
		p, w := &parts[i], &parts[i].c.window
		if p.fits == 0 && p.shortage != rejectShort && d.Unreachable == (p.shortage == failUnreachable) {
			d.AwaitsRegions = true
			d.Taken[i] = Taken{EndsIn: w.ends - s.now, Max: w.whole(), Left: w.pool()}
		}
	}
}

// parts finds the counters of a Take. It returns false if a rule is gone. A part has no
// counter if the end of its new window is unknown.
func (s *State) parts(parts []part, t *Take) ([]part, bool) {
	for _, item := range t.Items {
		if r := s.rules[item.ID.Rule]; r == nil || (r.total == nil) == (item.ID.Caller == Digest{}) {
			return nil, false
		}
	}
	for _, item := range t.Items {
		p := part{c: s.counter(item.ID)}
		p.before = p.c.window
		p.opened = !p.c.running(s.now)
		if !p.c.openFor(s, item.LimitValue) {
			p.c = nil
		}
		parts = append(parts, p)
	}
	return parts, true
}

// counter returns the counter with that ID, ready to be changed. The rule must exist.
func (s *State) counter(id ID) *counter {
	r := s.rule(id.Rule)
	if r.total != nil {
		return r.total
	}
	return s.caller(r, id.Caller)
}

// openFor opens a window if none runs, and updates its maximum. Without plans, the maximum
// is the deployed one. With plans, it is the highest that a call has shown in this window.
// It returns false if the end of a new window is unknown.
func (c *counter) openFor(s *State, shown uint64) bool {
	limit := &c.rule.limit
	limitValue := limit.Max
	switch {
	case c.shared:
		limitValue = limit.Least()
	case len(limit.Plans) > 0 && shown > 0:
		limitValue = shown
	}
	if !c.open(s, limitValue) {
		return false
	}
	w := &c.window
	switch {
	case limitValue > w.limitValue && len(limit.Plans) > 0 && !c.shared:
		c.raise(s, limitValue, w.adjust)
	case limitValue != w.limitValue && len(limit.Plans) == 0:
		c.setLimit(s, limitValue) // a deployment changed Max after the counter was last used
	case w.elsewhere != c.rule.elsewhere(w.limitValue, w.ends):
		c.raise(s, w.limitValue, w.adjust) // the regions have agreed on a share
	}
	c.endDraining(s)
	return true
}

// judge determines how many of the calls fit, and what happens to the others.
func (p *part) judge(s *State, t *Take) {
	w, n, units := &p.c.window, uint64(t.N), uint64(t.Units)
	if w.rejects(t.Units) {
		p.final, p.known = true, true
		return
	}
	pool := w.pool()
	p.fits = min(n, pool/units)
	rest := pool - p.fits*units
	out := uint64(0)
	if w.awaitsHolders(s) {
		out = w.leased()
	}
	p.final = rest+out+w.reserved(s) < units
	if p.c.rule.limit.Fixed { // no node may admit anything once a call is refused
		p.final = out == 0 && rest < units
	}
	p.known = p.final || out == 0
	// Even a rejection that lasts only until reservations are settled must wait for the other regions.
	if rejects := p.final || p.known && s.version >= Fifth; !rejects || p.fits == n {
		return
	}
	if p.shortage = s.requestUnits(p.c); p.shortage != rejectShort {
		p.final, p.known = false, false
	}
	if p.shortage == askForUnits && p.opened { // the window must remember the transfer request
		s.close(p.c.rule, p.c, &p.before)
		p.opened = false
	}
}

// rejects reports whether calls of this cost are refused until the window ends.
func (w *window) rejects(units uint32) bool {
	return w.phase == Exhausted || w.rejectedCost != 0 && units >= w.rejectedCost
}

// rejecter returns the part that refuses the calls beyond the admitted ones; nil if none
// does. Counters of callers come first. Then a refusal for good comes before a refusal for
// now.
func rejecter(parts []part, admitted, n uint64) (by *part) {
	if admitted == n {
		return nil
	}
	rank := func(p *part) int {
		switch {
		case p.fits > admitted || !p.known:
			return 0
		case p.c.rule.callers != nil:
			return 3 + int(bit(p.final))
		}
		return 1 + int(bit(p.final))
	}
	best := 0
	for i := range parts {
		if r := rank(&parts[i]); r > best {
			best, by = r, &parts[i]
		}
	}
	return by
}

// rejectedForNowMillis is how long a client should wait after a refusal for now, in ms.
const rejectedForNowMillis = 1000

// reject applies the refusal by another part, or by this one, to this counter. If this
// counter refuses the calls, refuse returns the time in ms until it may admit such calls
// again; else 0.
func (p *part) reject(s *State, by *part, admitted, n uint64, t *Take) int64 {
	callers := by.c.rule.callers != nil
	switch {
	case (p.c.rule.callers != nil) != callers:
		return 0
	case p.fits == admitted && p.final:
		p.counted = true
		cost := t.Units
		if p.c.rule.limit.Fixed && !t.Reserve {
			cost = 1
		}
		p.c.rejectCost(s, cost)
		return p.c.window.ends - s.now
	case p == by:
		return min(rejectedForNowMillis, p.c.window.ends-s.now)
	case !callers:
		p.counted = true
		p.c.chargeRejected(s, n-admitted, t.Units)
	}
	return 0
}

// rejectCost notes that a call of this cost was refused for good.
func (c *counter) rejectCost(s *State, units uint32) {
	w := &c.window
	if w.rejects(units) {
		return
	}
	w.rejectedCost = units
	if units == 1 {
		c.exhaust(s)
	}
}

// exhaust makes the window exhausted. The state no longer waits for its leases.
func (c *counter) exhaust(s *State) {
	w := &c.window
	w.writeOff()
	w.debt = 0
	if s.version >= Third {
		w.rejectedCost, w.drained = 1, 0
	}
	c.enterPhase(s, Exhausted)
}

// chargeRejected charges n calls that another condition has refused, without waiting for
// leases. If the pool is too small, the rest becomes a debt that returned units pay. If no
// units return, this counter would have refused the calls itself.
func (c *counter) chargeRejected(s *State, n uint64, units uint32) {
	w, each := &c.window, uint64(units)
	if w.rejects(units) {
		return
	}
	if !w.awaitsHolders(s) {
		fits := min(n, w.pool()/each)
		w.used += fits * each
		if fits < n && w.pool()+w.reserved(s) < each && s.shortage(c) == rejectShort {
			c.rejectCost(s, units)
		}
		return
	}
	now := min(n*each, w.pool())
	w.used += now
	if now < n*each {
		w.debt += n*each - now
		c.drain(s)
	}
}

// done stores the counter. If its window was opened for these calls and counted none, done
// closes the window again.
func (p *part) done(s *State) {
	switch {
	case p.opened && !p.counted:
		p.c.window = p.before
	case p.opened:
		s.close(p.c.rule, p.c, &p.before)
	}
	s.alert(p.c)
	if p.c.rule.callers != nil {
		s.keep(p.c)
	}
}

// undo closes the windows that were opened for undecided calls.
func undo(parts []part) {
	for i := range parts {
		if p := &parts[i]; p.c != nil && p.opened {
			p.c.window = p.before
		}
	}
}

// charge counts calls that the node has already decided.
func (s *State) charge(ch Charge) {
	r := s.rule(ch.Counter.Rule)
	if r == nil || (r.total == nil) == (ch.Counter.Caller == Digest{}) {
		return
	}
	if s.version < Third {
		r.total.open(s, r.limit.Max)
		r.total.chargeFirst(s, ch.N)
		return
	}
	s.spares.free()
	c := s.counter(ch.Counter)
	before, opened := c.window, !c.running(s.now)
	if !c.openFor(s, ch.LimitValue) {
		return
	}
	if opened {
		s.close(r, c, &before)
	}
	if r.limit.Shadow {
		c.window.used += min(ch.N, math.MaxInt64-c.window.used)
		c.window.take(holder{}, ch.N, false)
		if c.window.used > c.window.max() && (s.version < Fifth || s.requestUnits(c) == rejectShort) {
			c.rejectCost(s, 1)
		}
	} else {
		c.chargeRejected(s, ch.N, 1)
	}
	s.alert(c)
	if r.callers != nil {
		s.keep(c)
	}
}

// decideFirst is decide in version First. It charges the calls on every counter, and admits
// as many as the counter with the fewest units allows. It decides only the calls whose
// result every counter can tell. If one counter refuses in any case, decideFirst decides
// all calls and charges the others without waiting. A counter that no longer exists allows
// everything.
func (s *State) decideFirst(_ holder, t *Take, taken []Taken) Decision {
	d := Decision{Taken: taken}
	decided, rejected := uint64(t.N), false
	for _, item := range t.Items {
		r := s.rule(item.ID.Rule)
		if r == nil {
			continue
		}
		c := r.total
		c.open(s, c.rule.limit.Max)
		c.endDraining(s)
		if n := c.decidableFirst(s, uint64(t.N)); n < uint64(t.N) {
			c.drain(s)
			decided = min(decided, n)
		}
		rejected = rejected || c.window.phase == Exhausted
	}
	if rejected {
		decided = uint64(t.N)
	}
	admitted := decided
	for i, item := range t.Items {
		r := s.rule(item.ID.Rule)
		if r == nil || decided == 0 {
			continue
		}
		c := r.total
		d.Taken[i].Window = c.window.windowID
		switch {
		case rejected && c.window.phase != Exhausted && c.window.awaitsHolders(s):
			c.chargeFirst(s, decided)
			admitted = 0
		default:
			allowed := c.takeFirst(s, decided)
			admitted = min(admitted, allowed)
			if allowed < decided {
				d.RetryAfter = max(d.RetryAfter, c.window.ends-s.now)
			}
		}
	}
	d.Decided, d.Admitted = uint32(decided), uint32(admitted)
	return d
}

// decidableFirst returns how many of n calls can be decided now. Beyond the pool, the
// result is open while a node may still return units.
func (c *counter) decidableFirst(s *State, n uint64) uint64 {
	w := &c.window
	if w.phase == Exhausted || !w.awaitsHolders(s) {
		return n
	}
	return min(n, w.pool())
}

// takeFirst charges n decidable calls and returns how many of them the condition allows. A
// call beyond the pool is refused, so it exhausts the window.
func (c *counter) takeFirst(s *State, n uint64) uint64 {
	w := &c.window
	if w.phase == Exhausted {
		return 0
	}
	pool := w.pool()
	if n <= pool {
		w.used += n
		return n
	}
	w.used += pool
	w.writeOff() // not awaited: the holders of all remaining leases are lost
	w.debt = 0
	c.exhaust(s)
	return pool
}

// chargeFirst charges n calls that another condition has refused, without waiting for
// leases. If the pool is too small, the rest becomes a debt that returned units pay.
func (c *counter) chargeFirst(s *State, n uint64) {
	w := &c.window
	if w.phase == Exhausted || !w.awaitsHolders(s) {
		c.takeFirst(s, n)
		return
	}
	now := min(n, w.pool())
	w.used += now
	if now < n {
		w.debt += n - now
		c.drain(s)
	}
}

// Event says that a window has reached one of the condition's Alerts. An Event with Percent
// 0 says that callers beyond Condition.MaxCallers now share a counter.
type Event struct {
	Domain string
	Name   LimitName
	// Caller is the caller of the counter; zero for a condition of all calls. Shared is
	// true for the counter that callers beyond Condition.MaxCallers share.
	Caller Digest
	Shared bool
	// Percent is the reached alert; 0 if there is none.
	Percent uint8
	// Used is the number of used units of the maximum Max, without leased units.
	Used, Max uint64
	// Window is the serial of the window. Ends is its end, in cluster time, ms.
	Window, Ends int64
}

// alert adds an event for each alert that the window has reached, once for each.
func (s *State) alert(c *counter) {
	s.watchUnits(c)
	w := &c.window
	for i, percent := range c.rule.limit.Alerts {
		if s.version < Third || w.alerted&(1<<i) != 0 || !c.running(s.now) || c.isShared() && w.max() == 0 || !reached(w.used, w.max(), percent) {
			continue
		}
		w.alerted |= 1 << i
		s.addEvent(c, percent)
	}
}

func (s *State) addEvent(c *counter, percent uint8) {
	w := &c.window
	s.events = append(s.events, Event{
		Domain: c.rule.domain, Name: c.rule.limit.Name(), Caller: c.caller, Shared: c.shared,
		Percent: percent, Used: w.used, Max: w.max(), Window: w.windowID, Ends: w.ends,
	})
}

// reached reports whether used is at least that percentage of most.
func reached(used, most uint64, percent uint8) bool {
	return used/100 >= most || used*100 >= most*uint64(percent) // the first comparison keeps the products from overflowing
}

// TakeEvents returns the events since the last call of TakeEvents.
func (s *State) TakeEvents() []Event {
	list := s.events
	s.events = nil
	return list
}
