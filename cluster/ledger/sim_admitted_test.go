package ledger

import (
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// In these schedules, a request has several limits, most of which are AdmittedOnly. "Never early" is then checked
// in terms of admitted requests: the log must never count a unit as used unless it admitted a request.

// admittedOnlySeeds is the first seed of these schedules.
const admittedOnlySeeds = 1_000_000_000

// setUpAdmittedOnly mixes shared and per-caller limits of an API and either an endpoint or a product. They are large
// enough to be leased, small enough for a common lease, or so small that the log decides every request.
func (w *world) setUpAdmittedOnly() {
	w.version = w.latestVersion()
	w.kinds = simKinds{admittedOnly: true, callers: 1 + w.rng.IntN(4), evictsCallers: w.chance(2), costs: w.chance(3), settles: w.chance(4), products: w.chance(4)}
	w.params.MinLease = []uint32{2, 8}[w.rng.IntN(2)]
	narrow := quota.Limit{Endpoint: "e", ResetSeconds: longSeconds}
	if w.kinds.products {
		narrow = quota.Limit{ResetSeconds: productSeconds}
	}
	w.limits = []quota.Limit{{ResetSeconds: longSeconds}, narrow}
	if !w.chance(3) {
		w.limits = append(w.limits, quota.Limit{Endpoint: narrow.Endpoint, ResetSeconds: []uint32{1, 1, 2, 5}[w.rng.IntN(4)]})
	}
	for i := range w.limits {
		one := &w.limits[i]
		one.AfterAuth, one.AdmittedOnly, one.CountsRequests = w.kinds.products, !w.chance(6), w.chance(3)
		one.Max = w.limit()
		if one.ResetSeconds < longSeconds {
			one.Max = uint64(5 + w.rng.IntN(24*int(w.params.MinLease)))
		}
		if w.chance(3) {
			one.By, one.MaxCallers = quota.ByIP, 100
		}
	}
}

// hasRate reports whether setUpAdmittedOnly has added a limit with a short window, which setUpCommonLeases could
// duplicate.
func (w *world) hasRate() bool { return w.kinds.admittedOnly && len(w.limits) > 2 }

// costOn returns what a request of the given cost pays to a counter.
func (w *world) costOn(k counterWindow, cost uint64) uint64 {
	if !w.kinds.admittedOnly {
		return cost
	}
	if w.singles == nil {
		w.singles = map[uint64]bool{}
		for _, r := range slices.AppendSeq(rulesOf(w.logState), maps.Values(w.bulk.rules)) {
			w.singles[r.ID] = r.CountsRequests
		}
	}
	if w.singles[k.counter] {
		return 1
	}
	return cost
}

// rejectLater refunds a request that a limit after authentication has rejected.
func (w *world) rejectLater(n *simNode, r quota.Reservation, rec *simRequest) {
	for _, k := range rec.units {
		w.check.recordSettledBack(n, k, w.costOn(k, rec.cost))
	}
	r.Refund(w.chance(2))
	rec.voided = true
	w.balances.settled(rec, 0)
	w.pay(n, rec, 0)
	w.afterOnNode(n, 0, n.step)
}

// settlement is a number of reserved units that a node gives back with the batch seq.
type settlement struct{ counter, units, seq uint64 }

// recordSettledBack records that an admitted request did not need some of its reserved units.
func (c *checker) recordSettledBack(n *simNode, k counterWindow, units uint64) {
	c.windowHistory(k).admitted -= units
	if process := processOf(n.id, n.incarnation); c.w.kinds.admittedOnly {
		c.unsettled[process] = append(c.unsettled[process], settlement{k.counter, units, n.ledger.collector.seq + 1})
	}
}

// recordConsumed records the usage of the AdmittedOnly limits after a batch. Per-caller counters are slow to read, so
// they are read only when the log rejects a request.
func (c *checker) recordConsumed(s *quota.State, f *quota.Batch, res quota.Result) {
	if !c.w.kinds.admittedOnly {
		return
	}
	process := processOf(f.Node, f.Incarnation)
	c.unsettled[process] = slices.DeleteFunc(c.unsettled[process], func(one settlement) bool { return one.seq <= f.Seq })
	note := func(id quota.ID, window int64) {
		r := c.readCounter(s, id)
		if !r.AdmittedOnly || r.Window == 0 || r.Window != window {
			return
		}
		wl := c.windowHistory(counterWindow{id.Rule, r.Window})
		wl.consumed = max(wl.consumed, r.Used-min(r.Used, r.Lost+r.Reserved))
		if r.Lost > 0 && !c.w.faults && wl.former == nil { // raising a window writes off its leases
			c.fail("never early: counter %d has lost %d units without a fault", id.Rule, r.Lost)
		}
	}
	for _, rule := range rulesOf(s) {
		if rule.By == quota.ByAll {
			note(quota.ID{Rule: rule.ID}, rule.Window)
		}
	}
	for i, d := range res.Decisions {
		for j, taken := range d.Taken {
			if id := f.Takes[i].Items[j].ID; d.Decided > d.Admitted && id.Caller != (quota.Digest{}) {
				note(id, taken.Window)
			}
		}
	}
}

// checkOnlyAdmittedCount checks that every unit that an AdmittedOnly limit has ever counted as used went to an admitted
// request. The exceptions are a request that got no decision, because it timed out or its node crashed, and a
// reservation whose node crashed before the log heard of the settlement.
func (c *checker) checkOnlyAdmittedCount() {
	if !c.w.kinds.admittedOnly {
		return
	}
	undecided := maps.Clone(c.straddles)
	for request, rec := range c.waiting {
		if !c.w.faults && request.state.Load() == requestGone {
			c.fail("bounded: a request timed out without a fault")
		}
		for _, a := range request.targets {
			undecided[a.id.Rule] += c.w.costOn(counterWindow{counter: a.id.Rule}, rec.cost)
		}
	}
	for process, list := range c.unsettled {
		for _, one := range list {
			if c.isLost(process) {
				undecided[one.counter] += one.units
			}
		}
	}
	for k, wl := range c.windows {
		if admitted := wl.total().admitted; wl.consumed > admitted+undecided[k.counter] {
			c.fail("never early: counter %d used %d units in window %d, but admitted only %d, and %d went to requests without a decision",
				k.counter, wl.consumed, k.window, admitted, undecided[k.counter])
		}
	}
}
