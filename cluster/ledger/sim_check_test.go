package ledger

import (
	"fmt"

	"github.com/tollgate/tollgate/store/quota"
)

// checker observes every response in a schedule and checks it against the guarantees.
type checker struct {
	w       *world
	waiting map[*request]*simRequest
	windows map[counterWindow]*windowLog
	// rejections lists the windows that rejected requests, per batch and per Take.
	rejections map[string][][]counterWindow
	// asked counts the requests that each process has sent to the log, and decided those that the log has
	// decided.
	asked, decided map[string]uint64
	// latestWindows is each caller's latest window, according to the log's decisions.
	latestWindows map[quota.ID]callerWindow
	// ends holds the end times of the callers' windows.
	ends map[counterWindow]int64
	// lost is the number of units that the state has written off, for each window.
	lost map[counterWindow]uint64
	// opened holds the windows that a leader opened ahead of their start.
	opened map[counterWindow]moment
	// closes holds each window's latest possible end according to the log, in real ns.
	closes map[counterWindow]int64
	// pendingRefunds counts the refunded units that have not reached the log yet.
	pendingRefunds map[clientRefund]int
	// unsettled holds each process's settlements that have not reached the log yet.
	unsettled map[string][]settlement
	// straddles counts, per rule, the units that a window may count without having admitted them: those admitted in
	// bulk just before it began, and those from a backup.
	straddles map[uint64]uint64
	failed    []string
	// crashes counts the crashed processes. mayRaise is set if a window may continue under another ID.
	crashes  int
	mayRaise bool
	// mayBeLate is set if windows were recorded before all nodes had reported.
	mayBeLate bool
	recorded  int // units in records

	admittedRequests, rejectedRequests int
	raised                             int // number of windows that continue another
	relays                             int // requests that the leader admitted from its leases
}

// counterWindow is one window of one counter.
type counterWindow struct {
	counter uint64
	window  int64
}

// callerWindow is a caller's window.
type callerWindow struct {
	window, ends int64
	reset        bool // another window may follow before its end
}

// windowLog is the history of a window.
type windowLog struct {
	limit        uint64 // the highest limit during the window
	lowestLimit  uint64 // the lowest limit during the window
	admitted     uint64
	rejected     uint64 // units of admitted requests that the gateway later rejected
	returned     uint64 // units of admitted requests that clients refunded
	charged      uint64 // requests that another counter rejected
	maybeCharged uint64 // rejected requests that this counter may have counted; see recordApplied
	rejectedAt   int64  // time of the first rejection (error 20004) in real ns, or 0
	// rejectedCost is the smallest cost that the log has definitively rejected, or 0.
	rejectedCost uint64
	// former is the window, if any, that this one continues under a higher limit.
	former *windowLog
	// consumed is the highest usage that the log has shown, without lost and reserved units. It is kept only for
	// AdmittedOnly limits.
	consumed uint64
}

// total sums the history of a window and the windows it continues. The sum's limit is the highest among them.
func (wl *windowLog) total() (sum windowLog) {
	for w := wl; w != nil; w = w.former {
		sum.admitted += w.admitted
		sum.returned += w.returned
		sum.charged += w.charged
		sum.limit = max(sum.limit, w.limit)
	}
	return sum
}

// simRequest is one client request.
type simRequest struct {
	begun   int64
	cost    uint64 // in units
	units   []counterWindow
	request *quota.Request
	// payment is set if a balance pays.
	payment quota.Reservation
	// process is the process that asked the log to decide the request.
	process string
	// served is the request's final cost, and voided is set if it was rejected after all. bulkEnds has the end of
	// the window for each rule that a bulk lease paid. They matter only in schedules with bulk leases.
	voided   bool
	served   uint64
	bulkEnds map[uint64]int64
}

// clientRefund identifies a client's refund at a node.
type clientRefund struct {
	node        string
	incarnation uint64
	quota.Return
}

// take records the units that leases paid for a request.
func (r *simRequest) take(targets []target, paid []*lease, missing uint64) {
	n := 0
	for i, a := range targets {
		if missing&(1<<i) == 0 {
			r.units = append(r.units, counterWindow{a.id.Rule, paid[n].window})
			n++
		}
	}
}

func newChecker(w *world) checker {
	return checker{
		w: w, straddles: map[uint64]uint64{}, unsettled: map[string][]settlement{}, waiting: map[*request]*simRequest{}, windows: map[counterWindow]*windowLog{}, rejections: map[string][][]counterWindow{},
		asked: map[string]uint64{}, decided: map[string]uint64{}, lost: map[counterWindow]uint64{}, opened: map[counterWindow]moment{}, closes: map[counterWindow]int64{}, pendingRefunds: map[clientRefund]int{}, ends: map[counterWindow]int64{}, latestWindows: map[quota.ID]callerWindow{},
	}
}

// recordQueued records that a node could not decide a request locally.
func (c *checker) recordQueued(n *simNode, cl *request, r *simRequest) {
	c.waiting[cl] = r
	r.process = processOf(n.id, n.incarnation)
	c.asked[r.process]++
}

func processOf(node string, incarnation uint64) string {
	return fmt.Sprintf("%s#%d", node, incarnation)
}

func (c *checker) fail(format string, args ...any) {
	c.failed = append(c.failed, fmt.Sprintf("at %.3f ms: ", float64(c.w.now)/float64(ms))+fmt.Sprintf(format, args...))
}

func (c *checker) windowHistory(k counterWindow) *windowLog {
	if c.windows[k] == nil {
		c.windows[k] = &windowLog{}
	}
	return c.windows[k]
}

// recordAdmitted records that a request was admitted.
func (c *checker) recordAdmitted(r *simRequest) {
	c.admittedRequests++
	c.checkPartsIndependent(r, r.units)
	c.checkBothOwners(r)
	c.checkCallerTotal(r)
	c.w.moves.admitted(c, r)
	c.w.region.checkAdmitted(r)
	for _, k := range r.units {
		wl := c.windowHistory(k)
		wl.admitted += c.w.costOn(k, r.cost)
		if k.window == 0 && c.w.bulk.on { // see admittedInBulk
			continue
		}
		c.checkWindowCurrent(r, k)
		if sum := wl.total(); wl.limit > 0 && c.w.region == nil && sum.admitted > sum.limit+sum.returned {
			c.fail("guarantee 1: %d requests admitted by counter %d in window %d and %d given back, its limit is %d", sum.admitted, k.counter, k.window, sum.returned, sum.limit)
		}
		if wl.rejectedAt > 0 && r.begun > wl.rejectedAt {
			c.fail("guarantee 3: a request begun at %.3f ms was admitted by counter %d in window %d, which returned 20004 at %.3f ms",
				float64(r.begun)/float64(ms), k.counter, k.window, float64(wl.rejectedAt)/float64(ms))
		}
	}
}

// recordRejected records that the window rejected a request with error 20004.
func (c *checker) recordRejected(counter uint64, window int64) {
	c.rejectedRequests++
	if wl := c.windowHistory(counterWindow{counter, window}); wl.rejectedAt == 0 {
		wl.rejectedAt = c.w.now
		c.w.region.recordRejected(counterWindow{counter, window})
	}
}

// recordLocalRejection records a request that the node's replica rejected.
func (c *checker) recordLocalRejection(n *simNode, r *simRequest, v quota.Verdict) {
	cl := n.ledger.class(r.request)
	if one := r.request; one.Stage == quota.AtTarget && !lacksRoom(c.w.logState, one.Endpoint, one.Units, false) {
		c.fail("never closed: %s rejects %d units at %s although it has room", n.id, one.Units, one.Endpoint)
	}
	var by []counterWindow
	for _, a := range n.ledger.targets(cl.rules, cl.fixed, r.request, nil) {
		if ex := a.exhausted.Load(); ex != nil && a.limitValue <= ex.max {
			by = append(by, counterWindow{a.id.Rule, ex.window})
			c.recordRejected(a.id.Rule, ex.window)
		} else if a.mayReject(r.request.Units) { // the counter already rejected this cost, so it does not count the request
			by = append(by, counterWindow{counter: a.id.Rule})
		} else if !v.ByCaller && a.id.Caller == (quota.Digest{}) {
			c.recordCharged(n, a)
		}
	}
	c.checkPartsIndependent(r, by)
	c.checkLocalRejection(by)
}

// checkPartsIndependent checks that each part of a multi-part request was decided only by its own limit.
func (c *checker) checkPartsIndependent(r *simRequest, by []counterWindow) {
	if !c.w.kinds.several {
		return
	}
	for _, rule := range rulesOf(c.w.logState) {
		if rule.Endpoint == r.request.Endpoint && len(by) == 1 && by[0].counter == rule.ID {
			return
		}
	}
	c.fail("a request on limit %s was decided by the counters %v, not by its own alone", r.request.Endpoint, by)
}

// recordCharged records that this counter counts a request that another counter rejected. The node either pays from
// its lease or owes the unit.
func (c *checker) recordCharged(n *simNode, a target) {
	if owed := a.owed.Load(); owed > n.owes[a.localCounter] {
		n.owes[a.localCounter] = owed
		return
	}
	if le := a.lease.Load(); le != nil { // otherwise nothing was paid, because a safeguard is disabled
		c.windowHistory(counterWindow{a.id.Rule, le.window}).charged++
	}
}

// recordCollected records which window counts the units that a node owed before its next batch. That is the window of
// its lease, or the one that is current when the batch reaches the log.
func (c *checker) recordCollected(n *simNode) {
	c.w.rejections.collected(n)
	for lc, owed := range n.owes {
		n.owes[lc] = lc.owed.Load()
		paid, window := owed-n.owes[lc], int64(0)
		for _, charge := range n.inFlight.batch.Charges {
			if charge.Counter == lc.id {
				paid -= int64(charge.N)
			}
		}
		for _, report := range n.inFlight.batch.Reports {
			if report.Counter == lc.id {
				window = report.Window
			}
		}
		if le := lc.lease.Load(); window == 0 && le != nil {
			window = le.window
		}
		c.windowHistory(counterWindow{lc.id.Rule, window}).charged += uint64(paid)
	}
}

// recordRefunds records how many units the next batch refunds, which is at most the number used. Callers beyond the
// caller limit share a counter, which does not reveal their usage.
func (c *checker) recordRefunds(s *quota.State, f *quota.Batch) {
	if c.rejections[string(f.Append(nil))] != nil {
		return // a retried batch refunds nothing
	}
	for _, r := range f.Returns {
		g := clientRefund{f.Node, f.Incarnation, r}
		if c.pendingRefunds[g] == 0 {
			continue
		}
		c.pendingRefunds[g]--
		n := r.N
		if r.Counter.Caller == (quota.Digest{}) {
			n = min(n, c.readCounter(s, r.Counter).Used)
		}
		c.windowHistory(counterWindow{r.Counter.Rule, r.Window}).returned += n
		// A window whose limit was raised continues under another ID, with the same end.
		ends := c.ends[counterWindow{r.Counter.Rule, r.Window}]
		if now := c.readCounter(s, r.Counter); now.Window != r.Window && ends != 0 && now.WindowEnds == ends {
			c.windowHistory(counterWindow{r.Counter.Rule, now.Window}).returned += n
		}
	}
}

// checkReading checks a replica's reading of a counter. If the window rejected a request before the read began, the
// reading must show it.
func (c *checker) checkReading(s *quota.State, id quota.ID, begun int64) {
	r := c.readCounter(s, id)
	wl := c.windows[counterWindow{id.Rule, r.Window}]
	if r.Window != 0 && wl != nil && wl.rejectedAt > 0 && wl.rejectedAt < begun && r.Phase != quota.Exhausted {
		c.fail("guarantee 3: a look begun at %.3f ms finds window %d of counter %d open, which returned 20004 at %.3f ms",
			float64(begun)/float64(ms), r.Window, id.Rule, float64(wl.rejectedAt)/float64(ms))
	}
}

// readCounter returns the state of a global or per-caller counter.
func (c *checker) readCounter(s *quota.State, id quota.ID) (r quota.Reading) {
	if id.Caller != (quota.Digest{}) {
		return c.reading(s, id)
	}
	for _, rule := range rulesOf(s) {
		for _, one := range readingsOf(s) {
			if rule.ID == id.Rule && one.Limit.Name() == rule.Limit.Name() {
				r = one
			}
		}
	}
	return r
}

// currentWindow returns a counter's current window in the given state.
func (c *checker) currentWindow(s *quota.State, id quota.ID) int64 {
	return c.readCounter(s, id).Window
}

// recordApplied records that the log applied a batch with the given result.
func (c *checker) recordApplied(s *quota.State, f *quota.Batch, res quota.Result) {
	infos := map[uint64]quota.Rule{}
	for _, info := range rulesOf(s) {
		infos[info.ID] = info
		if info.By != quota.ByAll {
			continue
		}
		wl := c.windowHistory(counterWindow{info.ID, info.Window})
		for _, limit := range c.w.limits {
			if limit.Name() == info.Limit.Name() {
				wl.limit = max(wl.limit, limit.Max)
				if wl.lowestLimit == 0 || limit.Max < wl.lowestLimit {
					wl.lowestLimit = limit.Max
				}
			}
		}
	}
	c.w.region.recordWindowEnds(f, res)
	if res.Stale {
		return
	}
	c.w.rejections.applied(f)
	c.recordBulkLeases(s, f, res)
	for _, r := range readingsOf(s) {
		if r.Fixed && r.WindowEnds%(r.Seconds()*1000) != 0 {
			c.fail("a fixed window ends at %d", r.WindowEnds)
		}
		for _, info := range infos {
			if r.Limit.Name() == info.Limit.Name() && r.WindowEnds != 0 && r.By == quota.ByAll {
				c.lost[counterWindow{info.ID, info.Window}] = r.Lost
			}
		}
	}
	for i, g := range res.Grants {
		if g.Units > 0 {
			k := counterWindow{f.Reports[i].Counter.Rule, g.Window}
			wl := c.windowHistory(k)
			wl.limit = max(wl.limit, g.Max)
			c.closes[k] = max(c.closes[k], c.w.now+g.EndsIn*ms)
			if rule := infos[k.counter]; f.Reports[i].Next && res.Now <= c.w.stamp() { // otherwise cluster time does not advance
				c.opened[k] = moment{res.Now + g.EndsIn - rule.Seconds()*1000, c.w.term}
			}
		}
	}
	lists := make([][]counterWindow, len(f.Takes))
	process, again := processOf(f.Node, f.Incarnation), c.rejections[string(f.Append(nil))] != nil
	if !again {
		c.checkCorrections(f, res)
	}
	if !again && c.w.balances.on {
		c.checkChosenPayer(s, f, res)
	}
	if !again && c.w.caps.on {
		c.checkCapRejections(s, f, res)
	}
	for _, charge := range f.Charges {
		if !again {
			c.windowHistory(counterWindow{charge.Counter.Rule, infos[charge.Counter.Rule].Window}).charged += charge.N
		}
	}
	for i, t := range f.Takes {
		for j, taken := range res.Decisions[i].Taken {
			k := counterWindow{t.Items[j].ID.Rule, taken.Window}
			c.closes[k] = max(c.closes[k], c.w.now+taken.EndsIn*ms)
		}
		if !again { // a retried batch has the same result
			c.decided[process] += uint64(res.Decisions[i].Decided)
			c.checkWindowOrder(t, res.Decisions[i], res.Now)
			c.checkRejectionsJustified(t, res.Decisions[i])
		}
		for j, item := range t.Items {
			d, id := res.Decisions[i], item.ID.Rule
			k := counterWindow{id, infos[id].Window}
			if item.ID.Caller != (quota.Digest{}) {
				k.window = c.caller(s, item.ID)
				if taken := d.Taken; len(taken) > j && taken[j].Window != 0 {
					wl := c.windowHistory(counterWindow{id, taken[j].Window})
					wl.limit = max(wl.limit, taken[j].Max)
				}
			}
			switch {
			case d.Decided == d.Admitted || item.ID.Caller != (quota.Digest{}) && !d.ByCaller:
			case c.isExhausted(s, infos[id], item.ID, d.Taken[j].Window, t.Reserve):
				lists[i] = append(lists[i], k)
				if len(lists[i]) > 1 { // one counter may have rejected before the other was exhausted
					for _, one := range lists[i] {
						c.windowHistory(one).maybeCharged += uint64(d.Decided - d.Admitted)
					}
				}
			case !d.ByCaller:
				c.windowHistory(k).charged += uint64(d.Decided - d.Admitted)
			}
		}
	}
	c.recordConsumed(s, f, res)
	c.rejections[string(f.Append(nil))] = lists
	if decided, asked := c.decided[process], c.asked[process]; decided > asked {
		c.fail("exactly once: %s has asked for %d requests, and the log has decided %d", process, asked, decided)
	}
}

// checkWindowOrder checks that a caller's new window starts only after the old one has ended, been reset, or been raised
// while keeping its end. This applies to both per-caller counters and the shared one.
func (c *checker) checkWindowOrder(t quota.Take, d quota.Decision, now int64) {
	for j, item := range t.Items {
		if item.ID.Caller == (quota.Digest{}) || len(d.Taken) <= j || d.Taken[j].Window == 0 {
			continue
		}
		before, is := c.latestWindows[item.ID], callerWindow{window: d.Taken[j].Window, ends: now + d.Taken[j].EndsIn}
		c.ends[counterWindow{item.ID.Rule, is.window}] = is.ends
		if is.window != before.window && now < before.ends && is.ends != before.ends && !before.reset {
			c.fail("a caller's window %d was to end in %d ms, and the log has window %d after it", before.window, before.ends-now, is.window)
		}
		if is.window != before.window {
			c.latestWindows[item.ID] = is
			if is.ends == before.ends && !before.reset {
				c.recordContinuation(item.ID.Rule, before.window, is.window)
			}
		}
	}
}

// recordContinuation records that a window continues another under a higher limit.
func (c *checker) recordContinuation(counter uint64, former, now int64) {
	c.windowHistory(counterWindow{counter, now}).former = c.windowHistory(counterWindow{counter, former})
	c.raised++
}

// recordDeploy records which global windows a deployment continues, given the rules before and after it.
func (c *checker) recordDeploy(before, after []quota.Rule) {
	for _, is := range after {
		for _, was := range before {
			if is.ID == was.ID && was.Window != 0 && is.Window != was.Window && is.Ends == was.Ends {
				c.recordContinuation(is.ID, was.Window, is.Window)
			}
		}
	}
}

// checkRejectionsJustified checks that each definitively rejected request either did not fit into a window, or cost at
// least as much as one that the window had already rejected.
func (c *checker) checkRejectionsJustified(t quota.Take, d quota.Decision) {
	if d.Decided == d.Admitted || d.RetryAfter <= 1000 {
		return
	}
	why := false
	for j, item := range t.Items {
		units := c.w.costOn(counterWindow{counter: item.ID.Rule}, uint64(t.Units))
		if d.Taken[j].Window == 0 {
			why = true // the decision did not open a window
			continue
		}
		wl := c.windowHistory(counterWindow{item.ID.Rule, d.Taken[j].Window})
		fits := d.Taken[j].Left >= units && (wl.rejectedCost == 0 || units < wl.rejectedCost)
		why = why || !fits
		if !fits && (wl.rejectedCost == 0 || units < wl.rejectedCost) {
			wl.rejectedCost = units
		}
	}
	if !why {
		c.fail("guarantee 2: requests of %d units were rejected where they fit: %+v", t.Units, d)
	}
}

// reading returns the state of a caller's counter.
func (c *checker) reading(s *quota.State, id quota.ID) (r quota.Reading) {
	for _, rule := range rulesOf(s) {
		if rule.ID != id.Rule {
			continue
		}
		for who := range c.w.kinds.callers {
			if value := fmt.Appendf(nil, "c%d", who); quota.DigestOf(rule.Seed, value) == id.Caller {
				for _, one := range s.Callers(simOwner(rule.Limit), 0, func(quota.By) []byte { return value }) {
					if one.Limit.Name() == rule.Limit.Name() {
						r = one
					}
				}
			}
		}
	}
	return r
}

// caller returns the current window of a caller's counter.
func (c *checker) caller(s *quota.State, id quota.ID) int64 { return c.reading(s, id).Window }

// isExhausted reports whether a counter's window is exhausted. A rejection must exhaust a fixed window, unless
// the request would only have reserved its units.
func (c *checker) isExhausted(s *quota.State, rule quota.Rule, id quota.ID, rejectedIn int64, reserves bool) bool {
	fixed := c.w.kinds.fixed && !reserves
	if id.Caller != (quota.Digest{}) {
		r := c.reading(s, id)
		return r.Window != 0 && (fixed && r.Window == rejectedIn || r.Phase == quota.Exhausted)
	}
	return fixed && rule.Window == rejectedIn || rule.Phase == quota.Exhausted
}

// checkResponses checks the responses that a node gave after applying a result.
func (c *checker) checkResponses(n *simNode, f simBatch, res quota.Result) {
	if c.w.mixed != nil {
		c.w.mixed.collect()
		return
	}
	if c.w.losses != nil {
		c.w.losses.collect()
		return
	}
	if c.w.bucket.on {
		c.w.collectPaced()
		return
	}
	if c.w.region.isMixed() {
		c.w.region.collectMixed()
		return
	}
	lists := c.rejections[string(f.batch)]
	for i, group := range n.inFlight.groups[:len(n.inFlight.batch.Takes)] {
		for _, request := range group {
			rec := c.waiting[request]
			select {
			case a := <-request.response:
				delete(c.waiting, request)
				rec.paidBy(request)
				switch {
				case a.err != nil:
					c.w.region.checkUndecided(a.err)
					c.w.notAdmitted(rec.request, a.err)
				case a.relayed:
					c.relays++
					c.decided[processOf(n.id, n.incarnation)]++
					c.recordAdmitted(rec)
					c.w.giveBack(n, rec.request, rec)
					c.w.mayReject(n, rec, rec.cost)
				case a.verdict.Admitted:
					for j, item := range n.inFlight.batch.Takes[i].Items {
						if c.w.balances.on && res.Decisions[i].Taken[j].Window == 0 { // not the payer; see checkPaidOnce
							continue
						}
						rec.units = append(rec.units, counterWindow{item.ID.Rule, res.Decisions[i].Taken[j].Window})
					}
					c.recordAdmitted(rec)
					c.checkVerdictPayer(rec, a.verdict)
					rec.payment = a.verdict.Payment
					c.w.giveBack(n, rec.request, rec)
					c.w.settle(n, a.verdict.Reservation, rec)
				default:
					c.w.notAdmitted(rec.request, nil)
					if len(lists[i]) > 0 {
						c.checkPartsIndependent(rec, lists[i])
					}
					for _, k := range lists[i] {
						c.recordRejected(k.counter, k.window)
					}
					for _, k := range rec.units { // rejected requests still count on the counters that leases paid for
						c.windowHistory(k).charged++
					}
				}
			default:
			}
		}
	}
}

// checkSchedule runs the checks that need the complete schedule.
func (c *checker) checkSchedule() {
	if err := c.w.checkReplicasEqual(); err != nil {
		c.fail("%v", err)
	}
	c.closeAccounts()
	c.checkOnlyAdmittedCount()
	if c.w.faults || !c.w.kinds.plain() {
		return
	}
	for k, wl := range c.windows {
		sum := wl.total()
		if counted := sum.admitted + sum.charged + wl.maybeCharged; wl.rejectedAt > 0 && counted*1000 < wl.limit*999 {
			c.fail("guarantee 2: counter %d returned 20004 in window %d after %d of %d requests", k.counter, k.window, counted, wl.limit)
		}
	}
}

// closeAccounts checks that, whatever the faults, every unit is accounted for in a window that rejected
// requests. Each unit was admitted, charged, lost with its holder, or taken for a request that got no response
// because its caller gave up or its node crashed.
func (c *checker) closeAccounts() {
	if k := c.w.kinds; !k.apart() && (len(c.w.limits) > 1 || !k.plain()) {
		return // a rejection may be attributed to the wrong one of two counters
	}
	for k, wl := range c.windows {
		sum := wl.total()
		counted := sum.admitted + sum.charged + c.lost[k] + uint64(len(c.waiting))
		if wl.rejectedAt > 0 && wl.lowestLimit > counted {
			c.fail("guarantee 2: counter %d returned 20004 in window %d with %d requests counted, %d lost, %d without a response, of %d",
				k.counter, k.window, sum.admitted+sum.charged, c.lost[k], len(c.waiting), wl.lowestLimit)
		}
	}
}
