package ledger

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// In these schedules, each request that the customer's limits admit is sent to the first target whose spending caps
// have room, and overflows to the next one if the provider declines it. Besides the usual faults, caps are changed,
// renamed, removed and reset while reservations are open. The general checks already show that no cap is exceeded and
// that the customer's records match what was served, and this file adds the checks that are specific to caps.

// capSeeds is the first seed of these schedules.
const capSeeds = 5_000_000_000

// simCaps is the state of a schedule with spending caps.
type simCaps struct {
	on bool
	// targets holds the targets' current names, in order. It is replaced rather than changed, because a request keeps
	// the list that it began with.
	targets []string
	// attempts has the requests that wait for a cap's verdict.
	attempts map[*quota.Request]*simAttempt
	// These counts show that the schedules reach every outcome.
	overflowed, unserved int
}

// simAttempt is a customer's request on its way through the targets.
type simAttempt struct {
	node        *simNode
	customer    *simRequest
	reservation quota.Reservation
	targets     []string
	at          int // index in targets
}

// setUpCaps deploys limits for the API and a product, and up to two caps on each of two or three targets.
func (w *world) setUpCaps() {
	w.version = w.latestVersion()
	w.kinds = simKinds{admittedOnly: true, products: true, callers: 1 + w.rng.IntN(3), costs: true, settles: true, resets: true}
	w.caps = simCaps{on: true, attempts: map[*quota.Request]*simAttempt{}}
	w.bulk.rules = map[uint64]quota.Rule{}
	w.limits = []quota.Limit{
		{Max: 20 * w.limit(), ResetSeconds: longSeconds, AfterAuth: true, AdmittedOnly: true},
		{Max: 20 * w.limit(), ResetSeconds: productSeconds, AfterAuth: true, AdmittedOnly: true, By: quota.ByConsumer, MaxCallers: 100},
	}
	for i := range 2 + w.rng.IntN(2) {
		name := fmt.Sprint("t", i)
		w.caps.targets = append(w.caps.targets, name)
		w.limits = append(w.limits, w.drawCaps(name)...)
	}
	w.after(w.between(20, 200), w.manageCaps)
}

// drawCaps returns one or two caps for a target.
func (w *world) drawCaps(target string) []quota.Limit {
	caps := []quota.Limit{{Endpoint: quota.TargetEndpoint(target), Max: uint64(10 + w.rng.IntN(300)), ResetSeconds: longSeconds, AdmittedOnly: true}}
	if w.chance(3) {
		caps = append(caps, quota.Limit{Endpoint: caps[0].Endpoint, Max: uint64(10 + w.rng.IntN(100)), ResetSeconds: 1, AdmittedOnly: true})
	}
	return caps
}

// manageCaps removes, renames or replaces a random target's caps, and schedules the next change.
func (w *world) manageCaps() {
	if w.trafficStopped {
		return
	}
	w.after(w.between(20, 200), w.manageCaps)
	if !w.canCommit() || w.inFlight != nil {
		return
	}
	i := w.rng.IntN(len(w.caps.targets))
	w.limits = slices.DeleteFunc(slices.Clone(w.limits), func(c quota.Limit) bool { return c.Endpoint == quota.TargetEndpoint(w.caps.targets[i]) })
	if w.chance(6) {
		w.caps.targets = slices.Clone(w.caps.targets)
		w.caps.targets[i] += "x"
	}
	if !w.chance(6) {
		w.limits = append(w.limits, w.drawCaps(w.caps.targets[i])...)
	}
	w.commit(simEntry{term: w.term, stamp: w.stamp(), limits: w.limits})
}

// rememberRules keeps the deployed rules, so that the checks can look them up after they have been removed.
func (w *world) rememberRules(s *quota.State) {
	for _, r := range rulesOf(s) {
		w.bulk.rules[r.ID] = r
	}
}

// drawCapped makes a customer's request reserve its cost, which is sometimes more than any cap allows.
func (w *world) drawCapped(c *quota.Request) {
	c.Reserve, c.Provisional = true, false
	if w.chance(30) {
		c.Units = uint32(4 + w.rng.IntN(400))
	}
}

// forward continues a request that the customer's limits or a target's caps have admitted.
func (w *world) forward(n *simNode, r quota.Reservation, rec *simRequest) {
	a := w.caps.attempts[rec.request]
	if a == nil {
		w.tryTarget(&simAttempt{node: n, customer: rec, reservation: r, targets: w.caps.targets})
		return
	}
	delete(w.caps.attempts, rec.request)
	w.afterOnNode(n, w.between(0.1, 60), func() {
		if w.chance(4) { // the provider declines
			w.settleAt(n, r, rec, 0)
			a.at++
			w.tryTarget(a)
			return
		}
		units := uint64(w.rng.IntN(int(rec.cost) + 1))
		w.settleAt(n, r, rec, units)
		w.settleAt(n, a.reservation, a.customer, units)
		w.mayReject(n, a.customer, units)
		w.caps.overflowed += min(a.at, 1)
	})
}

// tryTarget asks the caps of the request's next target. If there is none, the customer pays nothing.
func (w *world) tryTarget(a *simAttempt) {
	w.afterOnNode(a.node, w.between(0, 0.2), func() {
		if a.at == len(a.targets) {
			w.caps.unserved++
			w.settleAt(a.node, a.reservation, a.customer, 0)
			return
		}
		c := *a.customer.request // the product stays, to show that this stage ignores it
		c.Stage, c.Endpoint, c.Receipt = quota.AtTarget, quota.TargetEndpoint(a.targets[a.at]), new(quota.Receipt)
		w.caps.attempts[&c] = a
		w.ask(a.node, []*quota.Request{&c})
	})
}

// notAdmitted continues a request that a target's caps have rejected, or left undecided with an error.
func (w *world) notAdmitted(c *quota.Request, err error) {
	a := w.caps.attempts[c]
	if a == nil {
		return
	}
	delete(w.caps.attempts, c)
	switch {
	case err == nil:
		a.at++
	case !errors.Is(err, errSuperseded):
		a.at = len(a.targets)
	}
	w.tryTarget(a)
}

// settleAt settles a reservation, which is nil if no limit applied.
func (w *world) settleAt(n *simNode, r quota.Reservation, rec *simRequest, units uint64) {
	if r == nil {
		return
	}
	for _, k := range rec.units {
		w.check.recordSettledBack(n, k, rec.cost-units)
	}
	r.Settle(units)
	w.afterOnNode(n, 0, n.step)
}

// checkOnlyOwnCaps checks that a request at a target counts against that target's caps and nothing else, so that the
// customer pays once.
func (c *checker) checkOnlyOwnCaps(r *simRequest) {
	for _, k := range r.units {
		if rule := c.w.bulk.rules[k.counter]; rule.Endpoint != r.request.Endpoint {
			c.fail("pays once: a request at %s counts against limit %d of %q", r.request.Endpoint, k.counter, rule.Endpoint)
		}
	}
}

// checkAllCapsAsked checks that a request is about to be decided by every cap that its node knows for the target.
func (c *checker) checkAllCapsAsked(n *simNode, r *quota.Request) {
	want := slices.DeleteFunc(n.state.Rules("d"), func(one quota.Rule) bool { return one.Endpoint != r.Endpoint })
	if cl := n.ledger.class(r); cl != nil && len(cl.rules) < len(want) {
		c.fail("a request at %s is decided by %d of its %d caps", r.Endpoint, len(cl.rules), len(want))
	}
}

// lacksRoom reports whether one of a target's caps has fewer than the given units left. If evenLater is set, it must
// also lack them once all open reservations have come back.
func lacksRoom(s *quota.State, endpoint string, units uint32, evenLater bool) bool {
	return slices.ContainsFunc(s.Readings("d", 0), func(r quota.Reading) bool {
		left := r.Max - min(r.Max, r.Used)
		if evenLater {
			left += r.Reserved
		}
		return r.Endpoint == endpoint && left < uint64(units)
	})
}

// checkCapRejections checks that the log rejects only requests that do not fit, whatever it has rejected before, and that
// it asks for a long wait only if no settlement can make room.
func (c *checker) checkCapRejections(s *quota.State, f *quota.Batch, res quota.Result) {
	for i, d := range res.Decisions {
		t := &f.Takes[i]
		if rule := c.w.bulk.rules[t.Items[0].ID.Rule]; rule.IsCap() && d.Decided > d.Admitted && !lacksRoom(s, rule.Endpoint, t.Units, d.RetryAfter > 1000) {
			c.fail("never closed: %s rejects %d units for %d ms although it has room", rule.Endpoint, t.Units, d.RetryAfter)
		}
	}
}

// auditCaps lets all requests finish. Each cap must then have counted exactly what its target has served, apart from the
// reservations of crashed processes.
func (w *world) auditCaps() {
	w.faultsStopped = true
	busy := func(n *simNode) bool { return !n.up || n.sending || len(n.ledger.settles) > 0 }
	for quiet, rounds := 0, 0; quiet < 3; rounds++ {
		if rounds == 1000 {
			w.check.fail("bounded: the nodes still have work long after the last request")
			return
		}
		w.moveTime()
		w.runUntil(w.now + 40*ms)
		quiet++
		if len(w.caps.attempts) > 0 && w.check.crashes == 0 || slices.ContainsFunc(w.nodes, busy) {
			quiet = 0
		}
	}
	c, lost := &w.check, map[uint64]uint64{}
	for request, rec := range c.waiting {
		for _, a := range request.targets {
			if c.isLost(rec.process) {
				lost[a.id.Rule] += rec.cost
			}
		}
	}
	for process, list := range c.unsettled {
		for _, one := range list {
			if c.isLost(process) {
				lost[one.counter] += one.units
			}
		}
	}
	for _, rule := range w.logState.Rules("d") {
		r := c.readCounter(w.logState, quota.ID{Rule: rule.ID})
		if !rule.IsCap() || r.Window == 0 {
			continue
		}
		if served := c.windowHistory(counterWindow{rule.ID, r.Window}).total().admitted; r.Used+r.Leased < served || r.Used+r.Leased > served+lost[rule.ID] {
			c.fail("keeps nothing: %s has %d units used and %d leased, but served %d and lost at most %d", rule.Endpoint, r.Used, r.Leased, served, lost[rule.ID])
		}
	}
}

// checkCapsUnbilled checks that no cap has produced a usage record.
func (c *checker) checkCapsUnbilled() {
	for _, r := range slices.Concat(c.w.records...) {
		if rule := c.w.bulk.rules[r.Rule]; rule.IsCap() {
			c.fail("pays once: %s has a usage record of %d units", rule.Endpoint, r.Units)
		}
	}
}
