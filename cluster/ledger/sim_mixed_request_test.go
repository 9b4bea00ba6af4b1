package ledger

import (
	"slices"

	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/quota"
)

// mixedRequest follows a request through the stages of the proxy: the limits before and after authentication, a wait for
// a concurrency slot, the target's caps, and the backend. Like the proxy, it only tells its Charge what happens.
type mixedRequest struct {
	m      *simMixed
	node   *simNode
	ledger *Ledger // identifies the process
	caller simCaller
	// api is "d", or "x" for another API of the product, which has no limits and which some of the product's limits except.
	api, endpoint string
	// cost is what the request takes or reserves, and metered is set if the response reports the final cost.
	cost    uint64
	metered bool
	asks    []*mixedStage
	route   charge.Route
	charge  charge.Charge
	outcome charge.Outcome

	// The remaining fields are for the checker. payment is set while a balance pays, and hasSlot once the request has
	// left the queue.
	payment quota.Reservation
	hasSlot bool
	// forwarded is set once a backend has the request. reported is then the cost that its response will report, and final is
	// what it will cost, given its status.
	forwarded       bool
	reported, final uint64
	status          int
	// ended is the real time at which the request was concluded, or 0.
	ended int64
}

// mixedStage is one call to the ledger.
type mixedStage struct {
	parent *mixedRequest
	quota.Request
	needs *charge.Needs
	// attempts counts the earlier asks of the same wait.
	attempts int
	waiting  *request
	// rules lists the limits that apply, according to the plan.
	rules           []*mixedRule
	begun, answered int64
	verdict         quota.Verdict
	// applied is the number of entries that the node had applied when it asked, and relayed is set if the leader decided.
	applied int
	relayed bool
	// undecided is set if the request got no verdict, and done once it needs none.
	undecided, done bool
	// counted lists the windows that counted an admitted request, whether or not they are recorded.
	counted []quota.ReceiptItem
	// settled is the time at which a reservation was replaced by units, or 0. A refund keeps nothing even of the limits
	// that count requests.
	settled  int64
	units    uint64
	refunded bool
	// reservations lists all of the verdict's reservations.
	reservations []*reservation
	next         func()
}

func (r *mixedRequest) isRunning() bool {
	return r.ended == 0 && r.node.up && r.node.ledger == r.ledger
}

// begin starts a request at a node.
func (m *simMixed) begin(n *simNode, who simCaller) {
	if !n.up || m.now < n.pausedUntil || n.applied == 0 || n.ledger.closing || n.ledger.paused {
		return
	}
	r := &mixedRequest{m: m, node: n, ledger: n.ledger, caller: who, api: "d", cost: 1, metered: m.has[withReservations] && !m.chance(4)}
	if m.has[withCosts] {
		r.cost += uint64(m.rng.IntN(8))
	}
	if m.has[withExcept] && m.chance(4) {
		r.api = "x"
	} else if m.has[withRoute] && m.chance(2) {
		r.endpoint = "e"
	}
	m.requests = append(m.requests, r)

	r.describeRoute()
	r.charge.Estimate(uint32(r.cost))
	if r.metered {
		r.charge.ExpectReport()
	}
	r.ask(r.route.Needs(quota.BeforeAuth), r.authenticated)
}

// describeRoute derives the request's route from the plan.
func (r *mixedRequest) describeRoute() {
	r.route = charge.Route{API: r.api, Endpoint: r.endpoint}
	for _, l := range slices.Concat(r.rules(quota.BeforeAuth), r.rules(quota.AfterAuth), r.rules(quota.AtTarget)) {
		switch {
		case !l.has[withProduct]:
			r.route.Limits = append(r.route.Limits, l.Limit)
		case l.Shadow:
			r.route.Products = max(r.route.Products, charge.ProductsCount)
		default:
			r.route.Products = charge.ProductsReject
		}
	}

	if r.m.has[withQueue] {
		r.route.Limits = append(r.route.Limits, quota.Limit{InFlight: true, Wait: 1000})
	}
	if r.m.has[withCostStatuses] {
		r.route.Statuses = successes
	}
	if r.metered || r.m.has[withCap] {
		r.route.Pricing = charge.Variable
	}
}

// rules returns the limits that apply to the request at a stage.
func (r *mixedRequest) rules(stage quota.Stage) []*mixedRule {
	return slices.DeleteFunc(slices.Clone(r.m.rules), func(l *mixedRule) bool {
		switch {
		case l.has[withProduct]:
			return stage != quota.AfterAuth || l.has[withExcept] && r.api == "x"
		case r.api == "x", l.has[withCap] != (stage == quota.AtTarget):
			return true
		}
		return !l.has[withCap] && (l.AfterAuth != (stage == quota.AfterAuth) || l.Endpoint != "" && l.Endpoint != r.endpoint)
	})
}

// ask tells the ledger to decide one stage, and calls next if the request is admitted.
func (r *mixedRequest) ask(needs *charge.Needs, next func()) {
	stage := needs.Request.Stage
	a := &mixedStage{parent: r, needs: needs, rules: r.rules(stage), next: next}
	payer := charge.Payer{Caller: r.caller, Budget: stage == quota.AfterAuth && r.m.hasBudget(r.caller)}
	if len(a.rules) == 0 && !payer.Budget {
		next()
		return
	}

	if stage == quota.AfterAuth && r.m.has[withProduct] {
		payer.Product = "p"
		payer.ProductCaller = r.caller
		payer.HasAllowance = r.hasAllowance()
	}
	r.charge.Ask(&a.Request, needs, payer)
	if a.Receipt == nil { // the checker needs a cap's window too
		a.Receipt = new(quota.Receipt)
	}
	a.send()
}

func (r *mixedRequest) hasAllowance() bool {
	return slices.ContainsFunc(r.rules(quota.AfterAuth), func(l *mixedRule) bool { return l.ThenPrepaid })
}

// send passes the request to the ledger.
func (stage *mixedStage) send() {
	r, m, l := stage.parent, stage.parent.m, stage.parent.ledger
	stage.begun = m.now
	stage.applied = r.node.applied

	cl := l.class(&stage.Request)
	cl.recorded = (1<<len(cl.rules) - 1) &^ cl.balanceMask // so that the receipt names every window
	r.asks = append(r.asks, stage)
	v, waiting, err := l.ask(&stage.Request, 0)
	if waiting == nil {
		stage.decided(v, err)
		return
	}
	stage.waiting, m.asking = waiting, append(m.asking, stage)
	timeout := m.between(m.timeout, 2*m.timeout)
	if m.faultsStopped {
		timeout = 1500 * ms
	}
	m.afterOnNode(r.node, timeout, stage.giveUp)
	m.afterOnNode(r.node, 0, r.node.step)
	m.collect()
}

// returnAbandoned abandons a request that is still waiting for its verdict.
func (stage *mixedStage) giveUp() {
	if !stage.done && stage.waiting.state.CompareAndSwap(requestWaiting, requestGone) {
		stage.decided(quota.Verdict{}, ErrUndecided)
	}
}

// collect continues the requests whose verdicts have arrived.
func (m *simMixed) collect() {
	var arrived []func()
	m.asking = slices.DeleteFunc(m.asking, func(a *mixedStage) bool {
		if a.done || !a.parent.isRunning() {
			return true
		}
		select {
		case response := <-a.waiting.response:
			a.done = true
			a.relayed = response.relayed
			m.outcomes.relayed += bit(response.relayed)
			arrived = append(arrived, func() {
				if response.err == nil {
					a.parent.ledger.complete(a.waiting.class, &a.Request, &response.verdict)
				}
				a.decided(response.verdict, response.err)
			})
			return true
		default:
			return false
		}
	})
	for _, proceed := range arrived {
		proceed()
	}
}

func (stage *mixedStage) decided(v quota.Verdict, err error) {
	r := stage.parent
	stage.done, stage.answered, stage.verdict, stage.undecided = true, r.m.now, v, err != nil
	mayWait := !v.Admitted && v.By != nil && v.By.Wait > 0 && !v.Insufficient
	switch {
	case err != nil && stage.Stage == quota.AtTarget:
		r.finish(charge.Undelivered)
	case err != nil:
		r.finish(charge.Completed)
	case mayWait && stage.attempts < maxAttempts && !r.m.chance(4):
		stage.wait()
	case v.Admitted:
		stage.noteAdmission(&v)
		r.charge.Add(&stage.Request, stage.needs, &v)
		stage.proceed()
	case stage.Stage == quota.AtTarget:
		r.charge.Add(&stage.Request, stage.needs, &v)
		r.finish(charge.NoCapacity)
	default:
		r.charge.Add(&stage.Request, stage.needs, &v)
		r.finish(charge.RejectedBy(&v))
	}
}

// maxAttempts is how often a waiting request asks again.
const maxAttempts = 2

// wait makes a rejected request ask again after a while, unless its client leaves or a deploy dismisses it.
func (stage *mixedStage) wait() {
	r, m := stage.parent, stage.parent.m
	again := &mixedStage{parent: r, Request: stage.Request, needs: stage.needs, rules: stage.rules, attempts: stage.attempts + 1, next: stage.next}
	if !again.Waited {
		again.Waited = true
		r.charge.BeginWait(&again.Request, stage.needs)
		r.noteWait(stage.Stage)
	}

	m.afterOnNode(r.node, m.between(10, 400), func() {
		switch {
		case r.ended != 0:
		case stage.sawDeploy() && m.chance(2):
			m.outcomes.dismissed++
			r.finish(charge.OverOwnLimit)
		case m.chance(10):
			r.finish(charge.Completed)
		default:
			again.send()
		}
	})
}

// sawDeploy reports whether the node has applied a deploy since it asked.
func (stage *mixedStage) sawDeploy() bool {
	since := stage.parent.m.log[min(stage.applied, stage.parent.node.applied):stage.parent.node.applied]
	return slices.ContainsFunc(since, func(e simEntry) bool { return e.mixed.deploys() })
}

// proceed continues an admitted request, first with the stages whose units it has returned for a wait.
func (stage *mixedStage) proceed() {
	r := stage.parent
	if needs := r.charge.Returned(stage.Stage); needs != nil {
		r.m.outcomes.retaken++
		r.ask(needs, stage.proceed)
		return
	}
	stage.next()
}

func (r *mixedRequest) authenticated() { r.ask(r.route.Needs(quota.AfterAuth), r.admitted) }

// admitted makes the request wait for a concurrency slot, which it may not get.
func (r *mixedRequest) admitted() {
	m := r.m
	r.charge.Reach(charge.PassedLimits)

	// Only a request that fails validation, or a similar check, returns units that an allowance has already spent.
	if m.has[withAllowance] && !m.has[withQueue] && m.chance(6) {
		r.conclude()
		return
	}

	if !m.has[withQueue] || m.chance(2) {
		r.takeSlot()
		return
	}
	wait := m.between(0, 300)
	if wait > queuedAfter {
		m.afterOnNode(r.node, queuedAfter, r.queue)
	}
	switch {
	case wait < 290*ms:
		m.afterOnNode(r.node, wait, r.leaveQueue)
	case m.faults || m.hadFaults || m.has[withBalance] || m.has[withBudgets]: // their checks need all reservations to end
		m.afterOnNode(r.node, longQueue, r.leaveQueue)
	default:
		m.parked = append(m.parked, r)
	}
}

// A request leaves the usage records once it has waited queuedAfter for a slot. A few wait for longQueue, which outlasts
// most faults.
const queuedAfter, longQueue = 100 * ms, 2000 * ms

func (r *mixedRequest) queue() {
	if r.ended == 0 {
		r.charge.BeginQueue()
	}
}

// leaveQueue gives the request its slot, or ends it in one of the ways in which a request can fail to be served.
func (r *mixedRequest) leaveQueue() {
	r.charge.EndQueue()
	switch {
	case r.ended != 0:
	case r.m.chance(3):
		r.finish([]charge.Outcome{charge.Completed, charge.Undelivered, charge.NoCapacity}[r.m.rng.IntN(3)])
	default:
		r.takeSlot()
	}
}

func (r *mixedRequest) takeSlot() {
	r.hasSlot = true
	r.charge.Reach(charge.HasSlot)
	r.ask(r.route.TargetNeeds("t"), r.forward)
}

// forward sends the request to the backend, which reports its cost sooner or later.
func (r *mixedRequest) forward() {
	m := r.m
	r.checkStages()
	r.charge.Forward()
	if m.has[withCap] && m.chance(10) { // the target is unreachable
		r.charge.ReleaseTarget()
		r.finish(charge.Undelivered)
		return
	}

	r.forwarded, r.final = true, r.cost
	if r.metered {
		r.final = uint64(m.rng.IntN(int(r.cost) + 2))
	}
	r.reported, r.status = r.final, m.drawStatus(true)
	if r.isFree() {
		r.final = 0
	}
	m.forwarded(r)
	d := m.between(0.1, 80)
	if r.metered && !m.faultsStopped && m.chance(150) {
		d = m.between(500, quota.SilenceMillis+3000)
	} else if (r.metered || r.payment != nil) && m.now >= m.recovered && !m.hadFaults && m.chance(20) { // it outlasts its node's other traffic
		d = (quota.SilenceMillis + 1500) * ms
	}
	m.afterOnNode(r.node, d, r.conclude)
}

// interrupt ends a request because its node is stopping.
func (r *mixedRequest) interrupt() {
	if r.ended == 0 && len(r.asks) > 0 {
		r.asks[len(r.asks)-1].giveUp()
	}
	r.conclude()
}

// conclude ends a request that has run its course.
func (r *mixedRequest) conclude() { r.finish(charge.Completed) }

// finish ends the request and its charge.
func (r *mixedRequest) finish(outcome charge.Outcome) {
	if r.ended != 0 {
		return
	}

	m := r.m
	r.ended = m.now
	r.outcome = outcome
	if r.forwarded {
		r.respond()
	} else {
		r.respondLocally()
	}

	r.noteEnd()
	m.afterOnNode(r.node, 0, r.node.step)
}

// respondLocally finishes the charge of a request that was never forwarded. A challenge must cost the same as a response
// whose status doesn't count, even if its own status does.
func (r *mixedRequest) respondLocally() {
	r.status = r.m.drawStatus(false)

	isChallenge := r.outcome == charge.Completed && r.status == statusUnserved && r.ended%2 == 0
	if isChallenge {
		r.charge.Finish(charge.Challenged, statusOK)
	} else {
		r.charge.Finish(r.outcome, r.status)
	}
}

// respond finishes the charge of a forwarded request, in one of the ways that must all cost the same.
func (r *mixedRequest) respond() {
	c, outcome, status := &r.charge, charge.Completed, r.status
	if status == statusNone && r.m.chance(2) && r.reported > 0 { // the client has provoked an error
		outcome = charge.Abandoned
		status = statusFailed
	}

	if r.metered && r.m.chance(2) { // the response streams
		c = r.charge.Detach(outcome, status)
		r.charge.Finish(outcome, status)
		r.charge.Reset()
		status = charge.NoStatus
	}
	if r.metered {
		c.Report(r.reported)
	}
	c.Finish(outcome, status)
}
