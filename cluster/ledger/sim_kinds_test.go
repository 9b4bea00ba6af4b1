package ledger

import (
	"fmt"

	"github.com/tollgate/tollgate/store/quota"
)

// simKinds describes the requests and windows of a schedule.
type simKinds struct {
	// callers is the number of callers, or 0 if all requests count together.
	callers int
	// evictsCallers makes nodes evict callers after a short idle time.
	evictsCallers bool
	// costs makes requests cost up to three units. settles makes some requests reserve and settle their units.
	costs, settles bool
	// extraCost is added to every cost, so that a remainder can be too small for any request.
	extraCost uint32
	// calendar makes windows end when the leader says so. resets ends some windows early.
	calendar, resets bool
	// fixed aligns windows to multiples of their length, and makes a rejection exhaust the window.
	fixed bool
	// several gives a request up to four parts that each count against one limit, like the descriptors of the
	// rate limit service.
	several bool
	// refunds makes clients refund the units they used, or more.
	refunds bool
	// halfPaid makes an endpoint's requests pay from a lease and then wait for the log. Their callers often
	// give up.
	halfPaid bool
	// products makes a product's consumers call the API; see sell.
	products bool
	// admittedOnly gives requests several limits, most of which ignore rejected requests; see setUpAdmittedOnly.
	admittedOnly bool
}

// drawKinds chooses a schedule's requests, windows and version. VersionInitial has only plain requests.
func (w *world) drawKinds() {
	if w.seed >= capSeeds {
		w.setUpCaps()
		return
	}
	if w.seed >= balanceSeeds {
		w.setUpBalances()
		return
	}
	if w.seed >= bucketSeeds {
		w.setUpBucket()
		return
	}
	if w.seed >= bulkSeeds {
		w.setUpBulkLeases()
		return
	}
	if w.seed >= admittedOnlySeeds {
		w.setUpAdmittedOnly()
		return
	}
	w.version = w.recentVersion()
	if w.chance(8) {
		w.version = quota.VersionCallers
	}
	if w.broken == sourceChangedHalfPaid || w.faults && w.chance(20) {
		w.setUpPartlyPaid()
		return
	}
	if w.broken == sourceChangedSold || w.broken == intact && w.seed%20 == 0 {
		w.setUpProduct()
		return
	}
	if w.broken == sourceChangedMoved || w.broken == intact && w.seed%20 == 10 {
		w.moveConsumers()
		return
	}
	switch w.rng.IntN(5) {
	case 0, 1:
		return
	case 2:
		w.version = quota.VersionInitial
		return
	}
	k := &w.kinds
	k.callers = w.rng.IntN(2) * (1 + w.rng.IntN(12))
	k.evictsCallers = w.chance(2)
	k.costs = w.chance(3)
	k.settles = w.chance(3)
	k.resets = w.chance(3)
	k.calendar = w.chance(4)
	if k.calendar {
		w.limits[0].ResetSeconds, w.limits[0].Period = 0, quota.Period{Unit: quota.Hour, Zone: "UTC"}
	}
	k.refunds = w.chance(3)
	k.fixed = w.chance(4)
	if k.fixed {
		k.calendar, k.costs = false, true
		w.limits = []quota.Limit{{Max: w.limit(), ResetSeconds: 1, Fixed: true}}
		if k.callers > 0 {
			w.limits[0].By, w.limits[0].MaxCallers = quota.ByIP, uint32(1+w.rng.IntN(12))
		}
		k.several = w.chance(2)
		if k.several {
			if w.chance(2) {
				*k = simKinds{several: true, fixed: true}
				w.limits[0].By, w.limits[0].MaxCallers = quota.ByAll, 0
			}
			w.limits[0].Endpoint = "l0"
			for i := range 1 + w.rng.IntN(2) {
				another := w.limits[0]
				another.Endpoint, another.Max = fmt.Sprint("l", i+1), w.limit()
				w.limits = append(w.limits, another)
			}
		}
		return
	}
	if k.callers > 0 {
		own := quota.Limit{Max: uint64(3 + w.rng.IntN(200)), ResetSeconds: longSeconds, By: quota.ByIP, MaxCallers: uint32(1 + w.rng.IntN(12))}
		if w.chance(3) {
			own.ResetSeconds = 1
		}
		if w.chance(3) {
			own.Plans = []quota.Plan{{Name: "high", Max: own.Max * 2}}
		}
		w.limits = append(w.limits, own)
		if w.chance(3) {
			w.limits = w.limits[len(w.limits)-1:]
		}
	}
}

// recentVersion is like latestVersion, but returns VersionCommonLeases for one seed in seven.
func (w *world) recentVersion() quota.Version {
	if w.seed%7 == 0 {
		return quota.VersionCommonLeases
	}
	return w.latestVersion()
}

// latestVersion returns the latest version, or quota.VersionCaps for one seed in seven.
func (w *world) latestVersion() quota.Version {
	if w.seed%7 == 1 {
		return quota.VersionCaps
	}
	return quota.VersionLatest
}

// setUpPartlyPaid makes an endpoint's requests pay from a lease and then wait for the callers' shared counter, which is
// never leased. The leased counter has short windows and some nodes get little traffic, so a unit returned to a
// lease stays there for a while.
func (w *world) setUpPartlyPaid() {
	w.kinds = simKinds{halfPaid: true, callers: 5 + w.rng.IntN(12), evictsCallers: w.chance(2), settles: w.chance(3)}
	w.timeout = 0.5 + 4*w.rng.Float64()
	w.limits = []quota.Limit{
		{Max: uint64(20 + w.rng.IntN(200)), ResetSeconds: longSeconds},
		{Endpoint: "e", Max: 5000, ResetSeconds: longSeconds, By: quota.ByIP, MaxCallers: 1},
	}
}

// plain reports whether every request costs one unit on global counters.
func (k *simKinds) plain() bool { return *k == simKinds{} }

// apart reports whether there are several counters but every request costs one unit on a single global counter.
func (k *simKinds) apart() bool {
	return *k == simKinds{several: true, fixed: true}
}

func (w *world) newState() *quota.State {
	s := quota.NewState()
	s.Upgrade(w.version)
	return s
}

type simCaller struct {
	name string
	plan string
}

func (c simCaller) CallerBy(quota.By) []byte { return []byte(c.name) }
func (c simCaller) CallerPlan(string) string { return c.plan }

// request returns the parts of a random request.
func (w *world) request() []*quota.Request {
	if w.kinds.several {
		all := make([]*quota.Request, 1+w.rng.IntN(4))
		for i := range all {
			all[i] = w.draw(w.limits[w.rng.IntN(len(w.limits))].Endpoint)
		}
		return all
	}
	endpoint := ""
	if len(w.limits) > 1 && w.chance(2) {
		endpoint = "e"
	}
	return []*quota.Request{w.draw(endpoint)}
}

// draw returns a random request to an endpoint.
func (w *world) draw(endpoint string) *quota.Request {
	c := &quota.Request{Owner: "d", Endpoint: endpoint, Units: 1, Receipt: new(quota.Receipt)}
	if w.kinds.callers > 0 {
		who := simCaller{name: fmt.Sprint("c", w.rng.IntN(w.kinds.callers))}
		if w.chance(4) {
			who.plan = "high"
		}
		c.Caller = who
	}
	if w.kinds.costs {
		c.Units = uint32(1+w.rng.IntN(3)) + w.kinds.extraCost
	}
	if w.bulk.on {
		w.drawBulk(c)
	}
	c.Reserve = w.kinds.settles && w.chance(3)
	c.Provisional = c.Reserve && w.kinds.admittedOnly && w.chance(2)
	if w.kinds.products {
		w.assignConsumer(c)
	}
	if w.balances.on {
		w.drawPrepaid(c)
	}
	if w.caps.on {
		w.drawCapped(c)
	}
	return c
}

// settle settles a request's reservation after a delay, unless its node crashes first. The gateway may then
// reject the request.
func (w *world) settle(n *simNode, r quota.Reservation, rec *simRequest) {
	if w.caps.on {
		w.forward(n, r, rec)
		return
	}
	if r == nil {
		w.mayReject(n, rec, rec.cost)
		return
	}
	w.afterOnNode(n, w.between(0.1, 60), func() {
		if rec.request.Provisional && w.chance(2) {
			w.rejectLater(n, r, rec)
			return
		}
		if w.overrun(n, r, rec) {
			return
		}
		units := uint64(w.rng.IntN(int(rec.cost) + 1))
		for _, k := range rec.units {
			w.check.recordSettledBack(n, k, w.costOn(k, rec.cost)-w.costOn(k, units))
		}
		r.Settle(units)
		rec.served = units
		w.balances.settled(rec, units)
		w.mayReject(n, rec, units)
		w.afterOnNode(n, 0, n.step)
	})
}

// giveBack refunds units after a delay, either to the window that is current by then or to the request's own.
func (w *world) giveBack(n *simNode, one *quota.Request, rec *simRequest) {
	if !w.kinds.refunds || !w.chance(4) {
		return
	}
	units := uint64(1 + w.rng.IntN(9))
	if w.chance(4) {
		units = 5000 // more than any window has
	}
	w.afterOnNode(n, w.between(0.1, 1200), func() {
		cl := n.ledger.class(one)
		if cl == nil {
			return
		}
		targets := n.ledger.targets(cl.rules, cl.fixed, one, nil)
		n.ledger.mu.Lock()
		n.ledger.reportLocked(targets)
		for _, a := range targets {
			window := w.check.currentWindow(n.state, a.id)
			for _, k := range rec.units {
				if k.counter == a.id.Rule && w.chance(2) {
					window = k.window
				}
			}
			if window != 0 {
				w.check.pendingRefunds[clientRefund{n.id, n.incarnation, quota.Return{Counter: a.id, Window: window, N: units}}]++
				n.ledger.returnLocked([]target{a}, window, units)
			}
		}
		n.ledger.mu.Unlock()
		w.afterOnNode(n, 0, n.step)
	})
}

// readStatuses makes clients read a random limit's status without using it. The node first gets the log's length from
// the leader.
func (w *world) readStatuses(n *simNode) {
	w.after(w.between(5, 60), func() {
		w.readStatuses(n)
		if !n.up || w.now < n.pausedUntil || !w.canCommit() {
			return
		}
		one, begun, index := w.draw(w.limits[w.rng.IntN(len(w.limits))].Endpoint), w.now, len(w.log)
		if w.broken == lookAtOnce {
			index = n.applied
		}
		w.afterOnNode(n, w.between(0.2, 2), func() {
			cl := n.ledger.class(one)
			n.catchUp(index)
			if cl == nil || n.applied < index {
				return
			}
			for _, a := range n.ledger.targets(cl.rules, cl.fixed, one, nil) {
				w.check.checkReading(n.state, a.id, begun)
			}
		})
	})
}

// nextWindowEnds returns new ends for the calendar windows that are over.
func (w *world) nextWindowEnds(stamp int64) []quota.CalendarEnd {
	if !w.kinds.calendar {
		return nil
	}
	due, _ := w.logState.CalendarDue(max(stamp, w.logState.Now()), 10)
	if w.region != nil {
		w.region.setWindowEnds(due, max(stamp, w.logState.Now()))
		return due
	}
	for i := range due {
		due[i].End = max(stamp, w.logState.Now()) + 200 + int64(w.rng.IntN(1500))
	}
	return due
}

// resetOften resets windows, so that many are used up in one schedule.
func (w *world) resetOften() {
	w.after(w.between(40, 160), func() {
		w.resetOne()
		w.resetOften()
	})
}

// resetOne resets the window of a random limit. For a per-caller limit, it resets one caller's window.
func (w *world) resetOne() {
	if !w.canCommit() || w.inFlight != nil {
		return
	}
	limit := w.limits[w.rng.IntN(len(w.limits))]
	t := &quota.Target{Owner: simOwner(limit), Name: limit.Name()}
	if limit.By != quota.ByAll {
		for _, r := range rulesOf(w.logState) {
			if r.By == limit.By {
				t.Caller = quota.DigestOf(r.Seed, fmt.Appendf(nil, "c%d", w.rng.IntN(w.kinds.callers)))
			}
		}
	}
	for id, own := range w.check.latestWindows {
		if id.Caller == t.Caller {
			own.reset = true
			w.check.latestWindows[id] = own
		}
	}
	w.commit(simEntry{term: w.term, stamp: w.stamp(), reset: t})
}

// evictCallers makes a forgetful node check all its callers at once.
func (w *world) evictCallers(n *simNode) {
	if !w.kinds.evictsCallers {
		return
	}
	n.ledger.mu.Lock()
	defer n.ledger.mu.Unlock()
	for range callerShards {
		n.ledger.callers.evictIdle(n.ledger.applied)
	}
}
