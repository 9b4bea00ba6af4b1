package quota

import "math"

// part is one counter's contribution to a decision.
type part struct {
	c *counter
	// opened is set if the window was opened for these requests. The before field then holds the previous
	// window.
	opened bool
	before window
	// units is what each request costs on this counter, and reserve is set if those units are reserved.
	units   uint32
	reserve bool
	// fits is the number of requests that the counter has units for.
	fits uint64
	// counted is set once the counter has been charged.
	counted bool
	// lacks is set if requests were rejected, and this counter had no units for them.
	lacks bool
	// final and known describe the requests that do not fit:
	//   - If final is set, they are rejected until the window ends.
	//   - If only known is set, they are rejected temporarily, because reserved units may come back.
	//   - If neither is set, the outcome depends on leased units that may come back.
	final, known bool
	// shortage is the outcome of consulting other regions, if the limit is shared.
	shortage shortage
}

// decide admits as many requests as the tightest counter allows and charges them to every counter. For the
// remaining requests:
//   - If a per-caller counter rejects them, no other counter is charged.
//   - If a limit-wide counter rejects them, the other limit-wide counters are charged, but per-caller counters
//     and AdmittedOnly limits are not.
//   - Otherwise they stay undecided, and the leases are recalled.
//
// No window is opened unless a request is decided. Each counter's resulting state is stored in the taken slice,
// which has one element per item.
func (s *State) decide(h holder, t *Take, taken []Taken) Decision {
	d := Decision{Taken: taken}
	s.spares.free()
	var buf [8]part
	parts, ok := s.parts(buf[:0], t)
	if !ok {
		d.Superseded = true
		return d
	}

	n := uint64(t.N)
	admitted := n
	for i := range parts {
		if parts[i].c == nil {
			undo(parts)
			return d
		}
		parts[i].judge(s, t)
		admitted = min(admitted, parts[i].fits)
	}

	rejectedBy := rejecter(parts, admitted, n)
	decided := n
	if rejectedBy == nil && admitted < n {
		decided = admitted
		d.Held = s.recallFor(t, parts)
	}
	if decided == 0 {
		d.awaitRegions(s, parts)
		undo(parts)
		rejectedBy = nil
	}

	for i := range parts {
		p := &parts[i]
		p.counted = admitted > 0
		if p.counted && p.c.isBucket() {
			p.c.takeFromBucket(s, admitted*uint64(p.units))
		} else if p.counted {
			units := admitted * uint64(p.units)
			p.c.window.used += units
			if p.reserve {
				p.c.window.reserve(s, h, units)
			}
			p.c.window.take(h, units, p.reserve)
		}

		if rejectedBy != nil {
			p.lacks = p.known && p.fits == admitted
			d.RetryAfter = max(d.RetryAfter, p.reject(s, rejectedBy, admitted, n, t))
		}
		if rejectedBy != nil && s.version >= VersionBudgets && len(parts) > 1 {
			d.RetryAfter = max(d.RetryAfter, p.c.lacksUntil(s, p.units)-s.now)
		}

		p.commit(s)
		if decided > 0 && p.c.running(s.now) {
			d.Taken[i] = p.c.taken(s, p.units)
		}
	}

	d.Decided = uint32(decided)
	d.Admitted = uint32(admitted)
	d.ByCaller = rejectedBy != nil && rejectedBy.c.rule.callers != nil
	return d
}

// recallFor recalls the leases that keep some of a Take's requests undecided. It returns Decision.Held.
func (s *State) recallFor(t *Take, parts []part) (held bool) {
	for i := range parts {
		switch p := &parts[i]; {
		case p.fits == uint64(t.N) || p.known: // this counter's outcome is certain
		case p.c.isBucket() && len(p.c.window.leases) == 0: // it is waiting for bulk leases
		case p.c.isHeld(s) && !t.Reserve && !p.reserve && !t.Recall:
			held = true
		default:
			p.c.drain(s)
		}
	}
	return held
}

// awaitRegions marks the counters that are waiting for other regions, so that the node knows why its requests
// are undecided.
func (d *Decision) awaitRegions(s *State, parts []part) {
	if s.version < VersionCaps {
		return
	}
	for i := range parts {
		if parts[i].fits == 0 && parts[i].shortage == failUnreachable {
			d.Unreachable = true
		}
	}

	// If some counters depend on an unreachable region, mark only those, because they make the requests fail.
	for i := range parts {
		p := &parts[i]
		w := &parts[i].c.window
		if p.fits == 0 && p.shortage != rejectShort && d.Unreachable == (p.shortage == failUnreachable) {
			d.AwaitsRegions = true
			d.Taken[i] = Taken{EndsIn: w.ends - s.now, Max: w.globalMax(), Left: w.pool()}
		}
	}
}

// parts looks up the counters of a Take, and returns false if a rule no longer exists, or if a deploy has made it
// unclear which limit the caller has. A part's counter is nil if its window cannot be opened yet.
func (s *State) parts(parts []part, t *Take) ([]part, bool) {
	// Items and parts are used in place, because copying them is measurable in BenchmarkApply.
	for i := range t.Items {
		item := &t.Items[i]
		r := s.rules[item.ID.Rule]
		if r == nil || !r.hasCounterFor(item.ID.Caller) {
			return nil, false
		}
		if _, ok := r.current(item.LimitValue); !ok {
			return nil, false
		}
	}

	for i := range t.Items {
		item := &t.Items[i]
		parts = append(parts, part{})
		p := &parts[len(parts)-1]
		p.c = s.counter(item.ID)
		p.units, p.reserve = t.Cost(i)
		if p.c != nil {
			p.before = p.c.window
			p.opened = !p.c.running(s.now)
			isOpen := p.c.openFor(s, item.LimitValue)
			if !isOpen {
				p.c = nil
			}
		}
	}
	return parts, true
}

// counter returns a mutable counter for id, or nil; see State.counterForRequest. The rule must exist.
func (s *State) counter(id ID) *counter {
	r := s.rule(id.Rule)
	if r.total != nil {
		return r.total
	}
	return s.counterForRequest(r, id.Caller)
}

// openFor opens a window if necessary and brings its limit up to date. If there are plans, the window gets the
// highest plan limit of any request in it so far (see followPlan); otherwise it gets the deployed value. openFor
// returns false if the end of a new window is unknown.
func (c *counter) openFor(s *State, shown uint64) bool {
	if c.isBucket() {
		c.openBucket(s, shown)
		return true
	}

	limit := &c.rule.limit
	custom := c.override()
	limitValue := limit.Max
	switch {
	case limit.IsBudget(): // a budget that exists has an open window with its limit
		return c.open(s, 0)
	case custom != nil:
		limitValue = custom.max
	case c.isOverflow:
		limitValue = limit.LowestMax()
	case len(limit.Plans) > 0 && shown > 0:
		limitValue, _ = c.rule.current(shown)
	}

	shared := c.predecessor(s.now)
	isOpen := c.open(s, limitValue)
	if !isOpen {
		return false
	}
	if shared != nil {
		c.inherit(shared)
	}

	w := &c.window
	switch {
	case len(limit.Plans) > 0 && !c.isOverflow && custom == nil:
		c.followPlan(s, limitValue)
	case limitValue != w.limitValue && (len(limit.Plans) == 0 || s.version >= VersionBudgets):
		c.setLimit(s, limitValue) // a deploy changed the limit since the counter was last used
	}
	if len(limit.Plans) == 0 {
		w.revision = c.rule.revision
	}

	if w.elsewhere != c.rule.elsewhere(w.limitValue, w.ends) {
		c.raise(s, w.limitValue, w.adjust) // the regions have agreed on a share
	}
	c.endDraining(s)
	return true
}

// judge works out how many of the requests fit, and what happens to the rest.
func (p *part) judge(s *State, t *Take) {
	switch p.c.kind() {
	case KindBucket:
		p.judgeBucket(s, t)
		return
	case KindBalance:
		p.judgeBalance(s, t)
		return
	}

	w := &p.c.window
	n := uint64(t.N)
	units := uint64(p.units)
	if w.rejects(p.units) {
		p.final = true
		p.known = true
		return
	}

	outstanding := p.outInBulk(s, n*units)
	p.fits = min(n, p.c.free()/units)
	rest := w.pool() - p.fits*units
	if w.awaitsHolders(s) {
		outstanding += w.leased()
	}
	reserved := p.c.mayReturn(s)
	if p.reserve && p.c.rule.limit.AdmittedOnly { // the requests that fit may be refunded too
		reserved += p.fits * units
	}

	p.final = rest+outstanding+reserved < units
	if p.c.kind() == KindFixed { // once a request is rejected, no node may admit another
		p.final = outstanding == 0 && rest < units
	}
	p.known = p.final || outstanding == 0

	// Even a temporary rejection, which lasts only until reservations are settled, must wait for the other
	// regions.
	rejects := p.final || (p.known && s.version >= VersionCaps)
	if !rejects || p.fits == n {
		return
	}

	p.shortage = s.requestUnits(p.c)
	if p.shortage != rejectShort {
		p.final = false
		p.known = false
	}
	if p.shortage == askForUnits { // the window must remember the transfer request
		p.stayOpen(s)
	}
}

// outInBulk returns the units that are set aside for bulk leases, after recalling them if the need exceeds the rest.
func (p *part) outInBulk(s *State, need uint64) uint64 {
	aside, _ := p.c.aside()
	if aside == 0 {
		return 0
	}
	if p.c.free() >= need && !p.c.isOverflow { // late reports never count against the overflow counter
		return aside
	}

	released := p.c.recallBulk(s)
	if released {
		return 0
	}
	p.stayOpen(s) // the window must remember the recall
	s.announce(p.c)
	aside, _ = p.c.aside()
	return aside
}

// stayOpen keeps a window that was opened for these requests, even if none of them is decided.
func (p *part) stayOpen(s *State) {
	if p.opened {
		s.closeWindow(p.c.rule, p.c, &p.before)
		p.opened = false
	}
}

// rejects reports whether requests of this cost are rejected until the window ends.
func (w *window) rejects(units uint32) bool {
	return w.phase == Exhausted || (w.rejectedCost != 0 && units >= w.rejectedCost)
}

// rejecter returns the part that rejects the requests that were not admitted, or nil. Per-caller counters take
// precedence over limit-wide ones, and permanent rejections over temporary ones.
func rejecter(parts []part, admitted, n uint64) (chosen *part) {
	if admitted == n {
		return nil
	}

	rank := func(p *part) int {
		perCaller := p.c.rule.callers != nil
		switch {
		case p.fits > admitted || !p.known: // it rejects nothing
			return 0
		case perCaller && p.final:
			return 4
		case perCaller:
			return 3
		case p.final:
			return 2
		}
		return 1
	}

	best := 0
	for i := range parts {
		if r := rank(&parts[i]); r > best {
			best = r
			chosen = &parts[i]
		}
	}
	return chosen
}

// rejectedForNowMillis is how long a client should wait after a temporary rejection.
const rejectedForNowMillis = 1000

// reject updates this counter after the remaining requests were rejected. rejectedBy is the part that
// rejected them. If this counter rejects them too, reject returns the time in ms until they could be admitted;
// otherwise it returns 0.
func (p *part) reject(s *State, rejectedBy *part, admitted, n uint64, t *Take) int64 {
	byCaller := rejectedBy.c.rule.callers != nil

	switch {
	case p.c.isBucket():
		if _, lost := p.c.aside(); lost > 0 && p.known && p.fits == admitted { // the wait must include the lost units
			p.counted = true
			p.c.chargeLostBulk(s)
		}
		return p.c.taken(s, p.units).EndsIn

	case (p.c.rule.callers != nil) != byCaller: // per-caller and limit-wide counters don't pay for each other's rejections
		if p.c.rule.limit.AdmittedOnly && p.fits == admitted && p.final { // an earlier retry would fail here
			return p.c.window.ends - s.now
		}
		return 0

	case p.fits == admitted && p.final && !p.c.kind().Traits().RemembersRejection:
		return p.c.window.ends - s.now

	case p.fits == admitted && p.final:
		p.counted = true
		cost := p.units
		if p.c.kind() == KindFixed && !t.Reserve {
			cost = 1
		}
		p.c.rejectCost(s, cost)
		return p.c.window.ends - s.now

	case p == rejectedBy: // temporarily, since the cases above cover permanent rejections
		return min(rejectedForNowMillis, p.c.window.ends-s.now)
	case rejectedBy.c.isBucket(): // a bucket's rejection counts against no other limit
	case rejectedBy.c.rule.limit.Wait > 0: // the request may be decided many times
	case !byCaller && !p.c.rule.limit.AdmittedOnly:
		p.counted = true
		p.c.chargeRejected(s, n-admitted, p.units)
	}
	return 0
}

// rejectCost records that a request of this cost was rejected permanently.
func (c *counter) rejectCost(s *State, units uint32) {
	w := &c.window
	if w.rejects(units) {
		return
	}

	s.alertRejection(c, units) // nodes may reject further requests without asking the log
	w.rejectedCost = units
	if units == 1 {
		c.exhaust(s)
	}
}

// exhaust marks the window as exhausted and stops waiting for its leases.
func (c *counter) exhaust(s *State) {
	w := &c.window
	c.writeOff(s)
	w.debt = 0
	if s.version >= VersionCallers {
		w.rejectedCost = 1
		w.drained = 0
	}
	c.enterPhase(s, Exhausted)
}

// chargeRejected charges n requests that another limit rejected, without waiting for leases. Whatever the pool
// cannot cover becomes a debt, which is paid when units are returned. If no units can come back, this counter
// would have rejected the requests too, so it records a rejection.
func (c *counter) chargeRejected(s *State, n uint64, units uint32) {
	w := &c.window
	cost := uint64(units)
	if w.rejects(units) {
		return
	}

	if !w.awaitsHolders(s) {
		fits := min(n, w.pool()/cost)
		w.used += fits * cost
		if fits < n && w.pool()+w.reserved(s) < cost && s.shortage(c) == rejectShort {
			c.rejectCost(s, units)
		}
		return
	}

	covered := min(n*cost, w.pool())
	w.used += covered
	if covered < n*cost {
		w.debt += n*cost - covered
		c.drain(s)
	}
}

// commit stores the counter. If a window was just opened but nothing was charged to it, commit reverts that window
// first.
func (p *part) commit(s *State) {
	switch {
	case p.opened && !p.counted:
		p.c.window = p.before
	case p.opened:
		s.closeWindow(p.c.rule, p.c, &p.before)
	}
	s.usageChanged(p.c)
	if p.lacks {
		s.alertRejection(p.c, p.units)
	}
	if p.c.rule.callers != nil {
		s.storeCounter(p.c)
	}
}

// undo reverts the windows that were opened for undecided requests.
func undo(parts []part) {
	for i := range parts {
		if p := &parts[i]; p.c != nil && p.opened {
			p.c.window = p.before
		}
	}
}

// charge counts requests that the node has already decided.
func (s *State) charge(ch Charge) {
	r := s.rule(ch.Counter.Rule)
	if r == nil || !r.hasCounterFor(ch.Counter.Caller) {
		return
	}
	if s.version < VersionCallers {
		r.total.open(s, r.limit.Max)
		r.total.chargeV1(s, ch.N)
		return
	}

	s.spares.free()
	c := s.counter(ch.Counter)
	if c == nil {
		return
	}

	before := c.window
	opened := !c.running(s.now)
	isOpen := c.openFor(s, r.guessRevision(ch.LimitValue))
	if !isOpen {
		return
	}
	if opened {
		s.closeWindow(r, c, &before)
	}

	switch {
	case c.isBucket():
		c.chargeBucket(s, ch.N)
	case r.limit.Shadow:
		c.chargeShadow(s, ch.N)
	default:
		c.chargeRejected(s, ch.N, 1)
	}

	s.usageChanged(c)
	if r.callers != nil {
		s.storeCounter(c)
	}
}

// chargeShadow counts units even beyond a shadow limit, and notes when an enforced limit would have rejected them.
func (c *counter) chargeShadow(s *State, units uint64) {
	w := &c.window
	w.used += min(units, math.MaxInt64-w.used)
	w.take(holder{}, units, false)
	if w.used <= w.max() {
		return
	}

	outcome := rejectShort
	if s.version >= VersionCaps {
		outcome = s.requestUnits(c)
	}
	if outcome == rejectShort {
		c.rejectCost(s, 1)
	}
}

// decideV1 implements decide for feature level 1. It charges every counter and admits as many requests as
// the tightest one allows, but decides only those whose outcome is certain on all counters. If one counter is
// exhausted, all requests are decided and the other counters are charged without waiting. A counter that no
// longer exists allows everything.
func (s *State) decideV1(_ holder, t *Take, taken []Taken) Decision {
	d := Decision{Taken: taken}
	decided := uint64(t.N)
	rejected := false
	for _, item := range t.Items {
		r := s.rule(item.ID.Rule)
		if r == nil {
			continue
		}

		c := r.total
		c.open(s, c.rule.limit.Max)
		c.endDraining(s)
		if n := c.decidableV1(s, uint64(t.N)); n < uint64(t.N) {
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
			c.chargeV1(s, decided)
			admitted = 0
		default:
			allowed := c.takeV1(s, decided)
			admitted = min(admitted, allowed)
			if allowed < decided {
				d.RetryAfter = max(d.RetryAfter, c.window.ends-s.now)
			}
		}
	}

	d.Decided = uint32(decided)
	d.Admitted = uint32(admitted)
	return d
}

// decidableV1 returns how many of n requests can be decided now. Requests that the pool cannot cover stay
// undecided as long as a node may still return units.
func (c *counter) decidableV1(s *State, n uint64) uint64 {
	w := &c.window
	if w.phase == Exhausted || !w.awaitsHolders(s) {
		return n
	}
	return min(n, w.pool())
}

// takeV1 charges n decidable requests and returns how many are allowed. A request beyond the pool is
// rejected and exhausts the window.
func (c *counter) takeV1(s *State, n uint64) uint64 {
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
	c.writeOff(s) // any remaining holders are lost
	w.debt = 0
	c.exhaust(s)
	return pool
}

// chargeV1 implements chargeRejected for feature level 1.
func (c *counter) chargeV1(s *State, n uint64) {
	w := &c.window
	if w.phase == Exhausted || !w.awaitsHolders(s) {
		c.takeV1(s, n)
		return
	}

	covered := min(n, w.pool())
	w.used += covered
	if covered < n {
		w.debt += n - covered
		c.drain(s)
	}
}
