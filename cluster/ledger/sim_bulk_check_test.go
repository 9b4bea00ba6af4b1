package ledger

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// A request that a bulk lease admits has no window ID, because its window may not exist yet. The checker assigns it to
// a window by watching the log, after which all the usual checks apply. It also bounds what callers lose.

// bulkChecker is the checker's state for bulk leases.
type bulkChecker struct {
	callers map[quota.ID]*callerLog
	// granted lists all bulk leases, and leases finds them by ID.
	granted []*bulkLeaseLog
	leases  map[int64]*bulkLeaseLog
	// ordinary is the largest ordinary lease that each process has had on a caller's counter.
	ordinary map[quota.ID]map[string]uint64
	// rules has every rule that was ever deployed, and least the highest value that its smallest plan has had.
	rules map[uint64]quota.Rule
	least map[uint64]uint64
	// ends has the end of every window, and served lists all admitted requests.
	ends   map[counterWindow]int64
	served []*simRequest
	// now is the cluster time of the latest observation.
	now int64
	// restores counts the restored backups.
	restores, stops, admitted int
	lost                      uint64
}

func newBulkChecker() bulkChecker {
	return bulkChecker{
		callers: map[quota.ID]*callerLog{}, leases: map[int64]*bulkLeaseLog{}, ordinary: map[quota.ID]map[string]uint64{},
		rules: map[uint64]quota.Rule{}, least: map[uint64]uint64{}, ends: map[counterWindow]int64{},
	}
}

// callerLog is the history of a caller's counter.
type callerLog struct {
	// windows lists the windows that the log has shown, oldest first. The last one is over if ended is set.
	windows []*seenWindow
	ended   bool
	// early lists the admitted requests for which the log has no window yet.
	early []earlyRequest
	// admitted counts all admitted units, and most is the highest limit that the caller has had.
	admitted, most uint64
	// recent lists the requests admitted in bulk, which a reset may still have to count.
	recent []earlyRequest
}

// seenWindow is a caller's window. Its ID changes when it is raised.
type seenWindow struct {
	id, ends int64
	lost     uint64
}

// earlyRequest is a request that a bulk lease admitted at a cluster time, for the window that ends at ends.
type earlyRequest struct {
	*simRequest
	at, ends int64
	// unit is the request's index in simRequest.units, and seq is the earliest batch that can report it.
	unit int
	seq  uint64
}

// bulkLeaseLog is the history of a bulk lease.
type bulkLeaseLog struct {
	rule uint64
	quota.BulkGrant
	// until is the cluster time of the lease's expiry. Silent is set if the log has ever passed it.
	until  int64
	silent bool
}

// limitCaller identifies a caller's counter across restores, which change rule IDs.
type limitCaller struct {
	limit quota.LimitName
	name  string
}

func (c *checker) callerLog(id quota.ID) *callerLog {
	b := &c.w.bulk
	if b.callers[id] == nil {
		b.callers[id] = &callerLog{}
	}
	return b.callers[id]
}

// eachCaller visits every caller's counter under every per-caller rule.
func (c *checker) eachCaller(s *quota.State, visit func(quota.Rule, quota.ID, string, quota.Reading)) {
	for _, owner := range simOwners {
		rules := slices.DeleteFunc(s.Rules(owner), func(r quota.Rule) bool { return r.By == quota.ByAll })
		for who := 0; who < c.w.kinds.callers && len(rules) > 0; who++ {
			name := fmt.Append(nil, "c", who)
			for i, r := range s.Callers(owner, 0, func(quota.By) []byte { return name }) {
				visit(rules[i], quota.ID{Rule: rules[i].ID, Caller: quota.DigestOf(rules[i].Seed, name)}, string(name), r)
			}
		}
	}
}

// admittedInBulk adds the window that a bulk lease has paid to a request's units. Until the log has that window, the
// request is kept under window 0.
func (c *checker) admittedInBulk(n *simNode, r *simRequest, lc *localCounter) {
	c.w.bulk.admitted++
	h, ends, window := c.callerLog(lc.id), lc.share.ends, int64(0)
	one := earlyRequest{r, c.w.logState.Now(), ends, len(r.units), n.ledger.collector.seq + 1}
	r.process = processOf(n.id, n.incarnation)
	if r.bulkEnds == nil {
		r.bulkEnds = map[uint64]int64{}
	}
	r.bulkEnds[lc.id.Rule] = ends
	calendar := c.w.bulk.rules[lc.id.Rule].Period.Unit != quota.NoUnit
	for i, w := range h.windows {
		open := i == len(h.windows)-1 && !h.ended
		if ends == 0 && open || ends == w.ends && (open || !calendar || w.ends <= c.w.logState.Now()) {
			window = w.id
		}
		if ends == 0 && open && c.w.endsBeforeReport(lc.id.Rule, w.ends) {
			c.straddles[lc.id.Rule] += c.w.costOn(counterWindow{counter: lc.id.Rule}, r.cost)
		}
	}
	h.recent = append(h.recent, one)
	if window == 0 {
		h.early = append(h.early, one)
		c.w.loseRequest(n, r)
	}
	if ends != 0 && c.w.canCommit() && c.w.term == n.stampedIn && c.w.stamp() > ends+quota.WaitMillis {
		c.fail("never over: counter %d admitted a request %d ms after its window ended", lc.id.Rule, c.w.stamp()-ends)
	}
	r.units = append(r.units, counterWindow{lc.id.Rule, window})
}

// checkCallerTotal checks a caller's total, which includes what the overflow counter has admitted.
func (c *checker) checkCallerTotal(r *simRequest) {
	b := &c.w.bulk
	if !b.on {
		return
	}
	b.served, r.served = append(b.served, r), r.cost
	if c.w.moves.on || c.w.faultsStopped {
		return
	}
	for _, k := range r.units {
		rule := b.rules[k.counter]
		if rule.By == quota.ByAll || rule.ResetSeconds != longSeconds || c.w.kinds.resets || c.w.kinds.settles || b.restores > 0 {
			continue
		}
		h := c.callerLog(quota.ID{Rule: rule.ID, Caller: quota.DigestOf(rule.Seed, r.request.Caller.CallerBy(rule.By))})
		h.admitted += c.w.costOn(k, r.cost)
		if h.admitted > h.most {
			c.fail("never over: counter %d admitted %d units for %s, whose limit is %d", rule.ID, h.admitted, r.request.Caller, h.most)
		}
	}
}

// observe follows the callers' windows after a change to the log's state. If reset is set, the change may have ended
// windows early.
func (c *checker) observe(s *quota.State, reset bool) {
	b := &c.w.bulk
	if b.now != 0 && s.Now() > b.now+5000 && !c.w.faultsStopped { // a new leader's clock is so far ahead that records cannot wait
		c.mayBeLate = true
	}
	b.now = s.Now()
	for _, l := range b.leases {
		l.silent = l.silent || s.Now() > l.until
	}
	for _, r := range rulesOf(s) {
		b.rules[r.ID], b.least[r.ID] = r, max(b.least[r.ID], r.LowestMax())
	}
	c.eachCaller(s, func(rule quota.Rule, id quota.ID, _ string, r quota.Reading) {
		h := c.callerLog(id)
		h.most = max(h.most, rule.HighestMax(), r.WindowMax)
		var last *seenWindow
		if len(h.windows) > 0 && !h.ended {
			last = h.windows[len(h.windows)-1]
		}
		replaced := reset && last != nil && last.id != r.Window
		if replaced && rule.Period.Unit != quota.NoUnit { // their reports cannot tell the two windows apart
			for _, one := range h.recent {
				if one.ends == last.ends && one.seq > b.latest(s, one.process) {
					c.straddles[id.Rule] += c.w.costOn(counterWindow{counter: id.Rule}, one.cost)
				}
			}
		}
		h.ended = r.Window == 0
		if h.ended {
			return
		}
		k := counterWindow{id.Rule, r.Window}
		wl := c.windowHistory(k)
		wl.limit, b.ends[k] = max(wl.limit, r.WindowMax), r.WindowEnds
		c.closes[k] = max(c.closes[k], c.w.now+(r.WindowEnds-s.Now())*ms)
		switch {
		case last == nil || replaced || last.ends != r.WindowEnds:
			last = &seenWindow{id: r.Window, ends: r.WindowEnds}
			h.windows = append(h.windows, last)
			c.recordWindowOpened(rule, h, last)
		case last.id != r.Window:
			wl.former, last.id = c.windowHistory(counterWindow{id.Rule, last.id}), r.Window
		}
		if r.Lost > last.lost {
			last.lost = r.Lost
			c.checkCallerLoss(rule, id, h)
		}
	})
}

// latest returns the sequence number of a process's latest batch in the log.
func (b *bulkChecker) latest(s *quota.State, process string) uint64 {
	var node int
	var incarnation uint64
	_, _ = fmt.Sscanf(process, "n%d#%d", &node, &incarnation)
	_, seq := s.Progress(fmt.Sprint("n", node), incarnation)
	return seq
}

// recordWindowOpened assigns early requests to a new window. To a client, the window began with the first of them,
// even if the log never hears of it.
func (c *checker) recordWindowOpened(rule quota.Rule, h *callerLog, w *seenWindow) {
	length := rule.Seconds() * 1000
	for _, one := range h.early {
		if one.ends != 0 && one.ends != w.ends {
			continue
		}
		k := counterWindow{rule.ID, w.id}
		cost := c.w.costOn(k, one.cost)
		if one.ends == 0 && w.ends-length >= one.at+length { // the log may count it, but doesn't have to
			c.straddles[rule.ID] += cost
			continue
		}
		c.windowHistory(one.units[one.unit]).admitted -= cost
		one.units[one.unit] = k
		c.windowHistory(k).admitted += cost
	}
	h.early = nil
}

// checkCallerLoss checks the units that a caller has lost. Apart from ordinary leases, it may lose the units of each
// silent bulk lease once, and only in the calendar window of that lease.
func (c *checker) checkCallerLoss(rule quota.Rule, id quota.ID, h *callerLog) {
	b, last := &c.w.bulk, h.windows[len(h.windows)-1]
	b.lost++
	if b.restores > 0 { // the backup has lost its own leases
		return
	}
	var ordinary, bulk, lost uint64
	for _, units := range b.ordinary[id] {
		ordinary += units
	}
	for _, l := range b.granted {
		if l.rule == id.Rule && l.silent && (l.Ends == 0 || l.Ends == last.ends) {
			bulk += uint64(l.Each)
		}
	}
	for _, w := range h.windows {
		if rule.Period.Unit == quota.NoUnit || w.ends == last.ends {
			lost += w.lost - min(w.lost, ordinary)
		}
	}
	_, most := c.w.bulkBounds(rule.Seconds(), b.least[id.Rule])
	if own := last.lost - min(last.lost, ordinary); lost > bulk || own > most {
		c.fail("never early: a caller of counter %d has lost %d units to bulk leases of %d, %d of them in one window", id.Rule, lost, bulk, own)
	}
}

// recordBulkLeases follows the leases that a batch was granted or has returned.
func (c *checker) recordBulkLeases(s *quota.State, f *quota.Batch, res quota.Result) {
	b := &c.w.bulk
	if !b.on {
		return
	}
	for i, g := range res.Grants {
		id, process := f.Reports[i].Counter, processOf(f.Node, f.Incarnation)
		if b.ordinary[id] == nil {
			b.ordinary[id] = map[string]uint64{}
		}
		b.ordinary[id][process] += g.Units
	}
	c.observe(s, false)
	for i, g := range res.Bulks {
		rep := f.Bulks[i]
		if g.Lease != 0 && b.leases[g.Lease] == nil {
			b.leases[g.Lease] = &bulkLeaseLog{rule: rep.Rule, BulkGrant: g}
			b.granted = append(b.granted, b.leases[g.Lease])
		}
		spent := uint32(0)
		for _, use := range rep.Uses {
			spent += use.Units
		}
		rule := b.rules[rep.Rule]
		each, _ := c.w.bulkBounds(rule.Seconds(), b.least[rep.Rule])
		switch {
		case spent > rep.Budget:
			c.fail("records: a crash would have lost %d units, but recorded only %d as lost", spent, rep.Budget)
		case g.Ends != 0 && g.Ends <= res.Now:
			c.fail("a bulk lease is renewed for a window that has ended, so the next window gets none")
		case uint64(g.Each) > each:
			c.fail("never early: a bulk lease has %d units per caller", g.Each)
		case g.Lease != 0:
			b.leases[g.Lease].until = res.Now + g.LeaseMillis
		case rep.Lease != 0 && rep.Want == 0 && !rep.Partial:
			b.leases[rep.Lease].until = 1 << 62
		}
	}
	for id, rule := range b.rules {
		sum := map[int64]uint64{}
		_, most := c.w.bulkBounds(rule.Seconds(), b.least[id])
		for _, l := range b.granted {
			if l.rule == id && l.until < 1<<62 && (l.Ends != 0 || s.Now() < l.until+rule.Seconds()*1000) {
				sum[l.Ends] += uint64(l.Each)
				if sum[l.Ends] > most {
					c.fail("never early: losing the bulk leases of counter %d would cost %d of %d units", id, sum[l.Ends], b.least[id])
				}
			}
		}
	}
}

// usage returns the lowest cost that each open window has rejected and, for a caller's window, the units that it has
// admitted for good.
func (c *checker) usage() map[limitCaller]windowLog {
	all := map[limitCaller]windowLog{}
	c.eachCaller(c.w.logState, func(rule quota.Rule, id quota.ID, name string, r quota.Reading) {
		if r.Window != 0 {
			wl := c.windowHistory(counterWindow{id.Rule, r.Window})
			all[limitCaller{rule.Limit.Name(), name}] = windowLog{admitted: wl.total().admitted, rejectedCost: wl.rejectedCost}
		}
	})
	for _, rule := range rulesOf(c.w.logState) {
		if wl := c.sharedWindow(c.w.logState, rule); wl != nil {
			all[limitCaller{limit: rule.Limit.Name()}] = windowLog{rejectedCost: wl.rejectedCost}
		}
	}
	return all
}

// sharedWindow returns the history of the window that a rule's callers share. For a per-caller limit, that is the
// overflow counter's window, or nil if that counter is not in use.
func (c *checker) sharedWindow(s *quota.State, rule quota.Rule) *windowLog {
	if rule.By == quota.ByAll {
		return c.windowHistory(counterWindow{rule.ID, rule.Window})
	}
	if !c.readCounter(s, quota.ID{Rule: rule.ID}).Shared {
		return nil
	}

	// Only a decision reveals the overflow counter's window, so send a new caller's request to a copy of the state.
	scratch, err := quota.DecodeState(s.Append(nil), c.w.version)
	if err != nil {
		panic(err)
	}
	stranger := quota.ID{Rule: rule.ID, Caller: quota.DigestOf(rule.Seed, []byte("stranger"))}
	take := quota.Take{Items: []quota.Item{{ID: stranger, LimitValue: rule.LowestMax()}}, N: 1, Units: 1}
	res := scratch.Apply(&quota.Batch{Node: "checker", Incarnation: 1, Seq: 1, Takes: []quota.Take{take}})

	return c.windowHistory(counterWindow{rule.ID, res.Decisions[0].Taken[0].Window})
}

// restored makes the restored windows continue from what they had admitted and rejected when the backup was taken.
func (c *checker) restored(s *quota.State) {
	c.w.bulk.restores++
	c.w.singles, c.mayRaise = nil, true
	c.eachCaller(s, func(rule quota.Rule, id quota.ID, name string, r quota.Reading) {
		if r.Window != 0 {
			wl, before := c.windowHistory(counterWindow{id.Rule, r.Window}), c.w.bulk.backedUp[limitCaller{rule.Limit.Name(), name}]
			wl.former, wl.rejectedCost = &before, before.rejectedCost
			c.straddles[id.Rule] += r.Used - min(r.Used, before.admitted)
		}
	})
	for _, rule := range rulesOf(s) {
		if wl := c.sharedWindow(s, rule); wl != nil {
			wl.rejectedCost = c.w.bulk.backedUp[limitCaller{limit: rule.Limit.Name()}].rejectedCost
		}
		if rule.By == quota.ByAll {
			c.straddles[rule.ID] += c.readCounter(s, quota.ID{Rule: rule.ID}).Used
		}
	}
}

// invoice identifies what a customer is billed for: a caller's usage of a rule in one calendar window, or in all
// windows if the rule has no calendar.
type invoice struct {
	quota.ID
	ends int64
}

// checkInvoices compares each invoice with what was served. The record of a lost bulk lease has no caller, so it counts
// for all of them.
func (c *checker) checkInvoices(unacknowledged int64) {
	b, bills := &c.w.bulk, map[invoice]*bill{}
	of := func(id quota.ID, ends int64) *bill {
		if b.rules[id.Rule].Period.Unit == quota.NoUnit || c.mayBeLate { // a late record has the time of its correction
			ends = 0
		}
		if bills[invoice{id, ends}] == nil {
			bills[invoice{id, ends}] = &bill{}
		}
		return bills[invoice{id, ends}]
	}
	for _, list := range c.w.records {
		for _, r := range list {
			if r.Caller == quota.UnknownCaller && r.Units != 0 {
				c.fail("records: %d units of a lost bulk lease are billed", r.Units)
			}
			one := of(quota.ID{Rule: r.Rule, Caller: r.Caller}, r.Ends)
			one.units, one.lost = one.units+r.Units, one.lost+r.Lost
		}
	}
	for _, r := range b.served {
		for i, k := range r.units {
			if rule := b.rules[k.counter]; rule.IsRecorded() && rule.By != quota.ByAll && !r.voided {
				one := of(quota.ID{Rule: rule.ID, Caller: quota.DigestOf(rule.Seed, r.request.Caller.CallerBy(rule.By))}, c.endOf(r, i))
				one.served += int64(c.w.costOn(k, r.served))
			}
		}
	}
	for _, list := range c.w.rejections.unlogged {
		for _, r := range list {
			unacknowledged += int64(r.units)
		}
	}
	for k, one := range bills {
		if rule := b.rules[k.Rule]; k.Caller == quota.UnknownCaller || rule.By == quota.ByAll || int(rule.MaxCallers) < c.w.kinds.callers {
			continue
		}
		sum := *one
		if unknown := bills[invoice{quota.ID{Rule: k.Rule, Caller: quota.UnknownCaller}, k.ends}]; unknown != nil {
			sum.lost += unknown.lost
		}
		c.agrees(fmt.Sprintf("a caller of counter %d until %d", k.Rule, k.ends), &sum, unacknowledged)
	}
}

// endOf returns the end of the window that paid a request's ith unit.
func (c *checker) endOf(r *simRequest, i int) int64 {
	if ends, ok := r.bulkEnds[r.units[i].counter]; ok {
		return ends
	}
	return cmp.Or(c.w.bulk.ends[r.units[i]], c.ends[r.units[i]])
}
