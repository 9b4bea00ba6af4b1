package ledger

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// These schedules are variations on the plan schedules, and are judged by what the clients have really spent.

// The first seeds of the three kinds.
const (
	// From upgradeSeeds, plans differ by less than an adjustment adds.
	upgradeSeeds = planSeeds + 25_000_000
	// From overflowSeeds, there are more callers than counters, until deploys have raised the bound.
	overflowSeeds = planSeeds + 50_000_000
	// From alertSeeds, the limit has alerts, and requests reserve much more than they cost.
	alertSeeds = planSeeds + 75_000_000
)

// largeReservation is what most requests reserve in the alert schedules.
const largeReservation = 20

// TestSpendingSimulation runs the schedules with upgrades, overflows and alerts.
func TestSpendingSimulation(t *testing.T) {
	t.Parallel()

	for _, first := range []uint64{upgradeSeeds, overflowSeeds, alertSeeds} {
		simulate(t, first+*simFrom, max(simCount()/25, 1))
	}
}

func (w *world) hasOverflow() bool { return w.seed >= overflowSeeds && w.seed < alertSeeds }
func (w *world) hasAlerts() bool   { return w.seed >= alertSeeds && w.seed < retrySeeds }

// raiseMaxCallers deploys higher bounds until every caller has room.
func (w *world) raiseMaxCallers() {
	limit := w.limits[0]
	if w.trafficStopped || int(limit.MaxCallers) >= w.kinds.callers {
		return
	}
	w.after(w.between(20, 300), w.raiseMaxCallers)
	if !w.canCommit() || w.inFlight != nil {
		return
	}

	limit.MaxCallers += 1 + w.rng.Uint32N(3)
	w.limits = []quota.Limit{limit}
	w.plans.changes = append(w.plans.changes, &planChange{limit: limit, committed: w.now, index: len(w.log) + 1})
	w.commit(simEntry{term: w.term, stamp: w.stamp(), limits: w.limits})
}

// checkOverflowExit checks that no caller exceeds its plan across both counters. Without faults, a caller that has room
// lacks no more than the shared count, and no request is billed twice.
func (c *checker) checkOverflowExit() {
	w := c.w
	latest := w.plans.changes[len(w.plans.changes)-1]
	hasRoom := int(latest.limit.MaxCallers) >= w.kinds.callers
	undecided := len(w.bucket.waiting)

	for name, caller := range w.plans.callers {
		admitted, rejectedWithRoom := uint64(0), false
		for _, r := range w.bucket.decided[name] {
			if r.verdict.Admitted {
				admitted++
			} else if hasRoom && r.begun > latest.committed {
				rejectedWithRoom = true
			}
		}
		c.admittedRequests += int(admitted)

		most := latest.limit.PlanLimit(caller.plan)
		if admitted > most {
			c.fail("never over: %s was admitted %d times, but its limit is %d", name, admitted, most)
		}
		if rejectedWithRoom && !w.faults && admitted+uint64(undecided)+latest.limit.LowestMax() < most {
			c.fail("never early: %s was rejected after %d of %d requests, although it has room", name, admitted, most)
		}
	}

	billed := 0
	for record := range w.logState.Snapshot().Provisional("d") {
		billed += int(record.Units)
	}
	if !w.faults && billed > c.admittedRequests+undecided {
		c.fail("usage: %d requests were admitted, but %d are billed", c.admittedRequests, billed)
	}
}

// checkOverflowAlerts checks that no alert states more than its caller's own requests can have spent.
func (c *checker) checkOverflowAlerts() {
	w := c.w
	for _, e := range w.logState.TakeEvents() {
		for _, reading := range w.readCallers(w.limits[0]) {
			name := reading.who.name
			sent := uint64(len(w.bucket.decided[name]) + len(w.bucket.waiting))
			if !w.faults && !e.Shared && e.Caller == reading.id.Caller && e.Used > sent {
				c.fail("alerts: %d%% for %s states %d units after at most %d requests", e.Percent, name, e.Used, sent)
			}
		}
	}
}

// drawReservation makes a request reserve its cost, which is occasionally more than any plan allows.
func (w *world) drawReservation(one *quota.Request) {
	one.Reserve = true
	switch {
	case w.chance(50):
		one.Units = uint32(w.limits[0].HighestMax() + 1)
	case w.chance(3):
		one.Units = 2
	default:
		one.Units = largeReservation
	}
}

// settleSoon settles an admitted request a little later, or checks that a lasting rejection has caused an alert.
func (w *world) settleSoon(r *pacedRequest) {
	caller := w.plans.callers[r.caller.name]
	if !r.verdict.Admitted {
		isLasting := r.verdict.RetryAfter > time.Minute && r.cost <= largeReservation
		if isLasting && !w.faults && !slices.Contains(caller.alerted, 100) {
			w.check.fail("alerts: %s was rejected after spending %d units, without an alert", r.caller.name, caller.spent)
		}
		return
	}

	w.check.admittedRequests++
	w.afterOnNode(r.node, w.between(1, 60), func() {
		cost := w.rng.Uint64N(5)
		caller.spent += cost
		r.verdict.Reservation.Settle(cost)
		r.node.step()
	})
}

// checkAlerts checks the alerts that the latest batch has caused, and those that it should have caused.
func (c *checker) checkAlerts() {
	w := c.w
	events := w.logState.TakeEvents()

	for _, reading := range w.readCallers(w.limits[0]) {
		name := reading.who.name
		caller := w.plans.callers[name]
		for _, e := range events {
			if e.Caller != reading.id.Caller {
				continue
			}
			if problem := caller.alertProblem(e, w.faults); problem != "" {
				c.fail("alerts: %d%% for %s, with %d of %d units, %s", e.Percent, name, e.Used, e.Max, problem)
			}
			caller.alerted = append(caller.alerted, e.Percent)
		}

		settled := reading.Used - reading.Reserved
		for _, percent := range w.limits[0].Alerts {
			isDue := !w.faults && settled*100 >= reading.WindowMax*uint64(percent)
			if isDue && !slices.Contains(caller.alerted, percent) {
				c.fail("alerts: %s has settled %d of %d units, without %d%%", name, settled, reading.WindowMax, percent)
			}
		}
	}
}

// alertProblem says what is wrong with a new alert, or returns "". With faults, lost units can cause early rejections.
func (caller *planCaller) alertProblem(e quota.Event, faults bool) string {
	switch {
	case slices.Contains(caller.alerted, e.Percent):
		return "is repeated"
	case e.Used > caller.spent:
		return fmt.Sprintf("states more than the %d that were spent", caller.spent)
	case e.Percent < 100 && e.Used*100 < e.Max*uint64(e.Percent):
		return "is early"
	case e.Percent == 100 && !faults && e.Used+largeReservation <= e.Max:
		return "blames spending that leaves enough for a request"
	}
	return ""
}
