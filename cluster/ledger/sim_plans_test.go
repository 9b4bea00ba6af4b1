package ledger

import (
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// In these schedules, deploys raise and lower a per-caller limit and its plans, while callers move to other plans and get
// adjustments. No window ends. Like the bucket schedules, whose requests they share, they are judged as a client would.

// planSeeds is the first seed of these schedules.
const planSeeds = bucketSeeds + 400_000_000

// simPlans is the state of such a schedule.
type simPlans struct {
	on, bulk bool

	changes []*planChange
	callers map[string]*planCaller
}

// planChange is a deploy, or an adjustment for one caller.
type planChange struct {
	limit    quota.Limit
	adjusted string
	// committed is when the log had the change, and applied when all nodes had it, in real ns. The latter is 0 until then.
	committed, applied int64
	// index is the length of the log with the change.
	index int
}

// planCaller is a caller, which moves to another plan at most once.
type planCaller struct {
	first, plan string
	moved       int64
	// In the alert schedules, spent counts the units that the caller has settled, and alerted lists its alerts.
	spent   uint64
	alerted []uint8
}

var simPlanNames = []string{"", "a", "b"}

// setUpPlans deploys the limit, which has no plans at first in some schedules.
func (w *world) setUpPlans() {
	w.version, w.kinds, w.timeout = quota.VersionLatest, simKinds{callers: 2 + w.rng.IntN(5), evictsCallers: w.chance(2)}, 1500
	w.faults = w.faults && w.chance(2)
	w.bucket = simBucket{on: true, decided: map[string][]*pacedRequest{}}
	w.plans = simPlans{on: true, bulk: w.chance(3), callers: map[string]*planCaller{}}
	limit := quota.Limit{Max: w.planValue(0), ResetSeconds: longSeconds, By: quota.ByIP, MaxCallers: 100, AdmittedOnly: true}
	if !w.chance(4) {
		limit.Plans = []quota.Plan{{Name: "a", Max: w.planValue(1)}, {Name: "b", Max: w.planValue(2)}}
	}
	if w.plans.bulk { // callers are too rare for ordinary leases
		w.params.LongLeaseMillis, w.bulk.policy = 0, bulkPolicy{0, 200 * ms}
	}
	w.limits, w.plans.changes = []quota.Limit{limit}, []*planChange{{limit: limit, applied: 1}}
	for i := range w.kinds.callers {
		plan := simPlanNames[w.rng.IntN(1+len(limit.Plans))]
		w.plans.callers[fmt.Sprint("c", i)] = &planCaller{first: plan, plan: plan}
	}
	switch {
	case w.hasAlerts():
		w.limits[0].Alerts = []uint8{30, 95, 100}
	case w.hasOverflow():
		w.limits[0].Alerts = []uint8{30, 100}
		w.limits[0].MaxCallers = 1
		w.plans.changes[0].limit = w.limits[0]
		w.after(w.between(100, 500), w.raiseMaxCallers)
	default:
		w.after(w.between(100, 500), w.operatePlans)
	}
	w.after(w.between(100, 500), w.delayReplica)
}

// planValue returns a value for the base limit (0) or a plan. In half of the schedules the plans are tiers, and in the others
// they often share or swap their values.
func (w *world) planValue(plan int) uint64 {
	if w.seed >= upgradeSeeds && w.seed < overflowSeeds {
		return uint64(10 + 10*w.rng.IntN(4))
	}
	if w.seed%2 == 0 {
		return uint64(100 + 120*plan + 40*w.rng.IntN(3))
	}
	return 100 * uint64(1+w.rng.IntN(4))
}

// operatePlans moves a caller, adjusts its window, or deploys other values.
func (w *world) operatePlans() {
	if w.trafficStopped {
		return
	}
	w.after(w.between(20, 300), w.operatePlans)
	if !w.canCommit() || w.inFlight != nil {
		return
	}
	p, e := &w.plans, simEntry{term: w.term, stamp: w.stamp()}
	change, name := &planChange{limit: w.limits[0], committed: w.now}, fmt.Sprint("c", w.rng.IntN(w.kinds.callers))
	switch w.rng.IntN(5) {
	case 0, 1:
		if c := p.callers[name]; c.moved == 0 {
			c.plan, c.moved = simPlanNames[w.rng.IntN(1+len(change.limit.Plans))], w.now
		}
		return
	case 2:
		r := w.logState.Rules("d")[0]
		id := quota.ID{Rule: r.ID, Caller: quota.DigestOf(r.Seed, []byte(name))}
		if reading := w.check.readCounter(w.logState, id); reading.Window == 0 || reading.Adjusted != 0 {
			return
		}
		change.adjusted, e.adjust = name, &quota.Target{Owner: "d", Name: r.Limit.Name(), Caller: id.Caller}
	default:
		limit := &change.limit
		limit.Plans = slices.Clone(limit.Plans)
		if limit.Plans == nil && w.chance(4) {
			limit.Plans = []quota.Plan{{Name: "a", Max: limit.Max}, {Name: "b", Max: limit.Max}}
		}
		for range 1 + w.rng.IntN(2) {
			if i := w.rng.IntN(3); i < len(limit.Plans) {
				limit.Plans[i].Max = w.planValue(i + 1)
			} else {
				limit.Max = w.planValue(0)
			}
		}
		w.limits = []quota.Limit{*limit}
		e.limits = w.limits
	}
	p.changes = append(p.changes, change)
	change.index = len(w.log) + 1
	w.commit(e)
	w.awaitChange(change)
}

// awaitChange notes when all nodes have applied a change.
func (w *world) awaitChange(change *planChange) {
	if w.allKnow(change.index) {
		change.applied = w.now
		return
	}
	w.after(ms/10, func() { w.awaitChange(change) })
}

// changesFor returns the changes that had reached the log when a request was answered. Those from the index settled on may
// have been in effect for it, and all nodes had applied the ones up to that index when it began.
func (p *simPlans) changesFor(r *pacedRequest) (changes []*planChange, settled int) {
	for i, change := range p.changes {
		if change.committed > r.answered {
			break
		}
		changes = p.changes[:i+1]
		if change.applied != 0 && change.applied < r.begun {
			settled = i
		}
	}
	return changes, settled
}

func adjustment(changes []*planChange, name string) uint64 {
	if slices.ContainsFunc(changes, func(c *planChange) bool { return c.adjusted == name }) {
		return simAdjustment
	}
	return 0
}

// highestLimit returns the highest limit that may have applied to a request. A caller's former plan still counts.
func (p *simPlans) highestLimit(r *pacedRequest) (most uint64) {
	changes, settled := p.changesFor(r)
	c := p.callers[r.caller.name]
	for _, change := range changes[settled:] {
		most = max(most, change.limit.PlanLimit(c.first), change.limit.PlanLimit(r.caller.plan))
		if c.moved != 0 && c.moved <= r.answered {
			most = max(most, change.limit.PlanLimit(c.plan))
		}
	}
	return most + adjustment(changes, r.caller.name)
}

// checkLease checks a lease's limit against the first entries of the log, which its holder or its grantor has applied.
func (c *checker) checkLease(name string, limit uint64, applied int, what string) {
	p, most := &c.w.plans, uint64(0)
	for _, change := range p.changes {
		if change.index <= applied {
			most = 0
		}
		most = max(most, change.limit.PlanLimit(p.callers[name].first), change.limit.PlanLimit(p.callers[name].plan))
	}
	most += adjustment(p.changes, name)
	if limit > most {
		c.fail("never over: a lease for %s is %s under a limit of %d, which was lowered to %d", name, what, limit, most)
	}
}

// checkGrantsCurrent checks that the log grants no lease under a limit that has been lowered.
func (c *checker) checkGrantsCurrent(f *quota.Batch, res quota.Result) {
	for i, g := range res.Grants {
		for who := 0; g.Units > 0 && who < c.w.kinds.callers; who++ {
			name := fmt.Sprint("c", who)
			if quota.DigestOf(c.w.logState.Rules("d")[0].Seed, []byte(name)) == f.Reports[i].Counter.Caller {
				c.checkLease(name, g.Max, len(c.w.log), "granted")
			}
		}
	}
}

// checkLeasesCurrent checks that a node has no usable lease under a limit that it knows to be lowered.
func (c *checker) checkLeasesCurrent(n *simNode) {
	r := c.w.logState.Rules("d")[0]
	for who := range c.w.kinds.callers {
		name := fmt.Sprint("c", who)
		lc := n.ledger.callers.find(quota.ID{Rule: r.ID, Caller: quota.DigestOf(r.Seed, []byte(name))})
		if lc == nil {
			continue
		}
		if le := lc.lease.Load(); le != nil && le.alive(n.clock()) && le.left() > 0 {
			c.checkLease(name, le.max.Load(), n.applied, "usable")
		}
	}
}

// lowestLimit returns the lowest limit that may have applied to a request. If the caller had used its former plan, it
// keeps that plan's lowest limit, provided that no other plan has had the same value and its new plan has always been
// smaller.
func (p *simPlans) lowestLimit(r *pacedRequest, usedFormer bool) uint64 {
	changes, settled := p.changesFor(r)
	c := p.callers[r.caller.name]
	least, kept := changes[settled].limit.PlanLimit(r.caller.plan), changes[0].limit.PlanLimit(c.first)
	for _, change := range changes[settled:] {
		least = min(least, change.limit.PlanLimit(r.caller.plan))
	}
	for _, change := range changes {
		kept = min(kept, change.limit.PlanLimit(c.first))
	}
	for _, change := range changes {
		shares := func(plan string) bool {
			return plan != c.first && change.limit.PlanLimit(plan) == change.limit.PlanLimit(c.first)
		}
		usedFormer = usedFormer && !slices.ContainsFunc(simPlanNames, shares) && change.limit.PlanLimit(r.caller.plan) < kept
	}
	if usedFormer {
		least = kept
	}
	return least + adjustment(changes[:settled+1], r.caller.name)
}

// checkPlans checks that a lowered limit binds once all nodes have applied it, and that without faults, a caller is
// rejected only when it has used its limit, including its adjustment and what it keeps from a former plan.
func (c *checker) checkPlans() {
	p := &c.w.plans
	for i := range c.w.kinds.callers {
		name := fmt.Sprint("c", i)
		all := c.w.bucket.decided[name]
		admitted := slices.DeleteFunc(slices.Clone(all), func(r *pacedRequest) bool { return !r.verdict.Admitted })
		c.admittedRequests, c.rejectedRequests = c.admittedRequests+len(admitted), c.rejectedRequests+len(all)-len(admitted)
		answeredBy := func(at int64) uint64 {
			n, _ := slices.BinarySearchFunc(admitted, at, func(r *pacedRequest, at int64) int { return int(r.answered - at) })
			return uint64(n)
		}
		usedFormer := len(admitted) > 0 && admitted[0].answered+200*ms < p.callers[name].moved
		for _, r := range all {
			if r.verdict.Admitted {
				if used, most := answeredBy(r.begun), p.highestLimit(r); used >= most {
					c.fail("never over: %s was admitted at %d ms after %d requests, but its limit is %d", name, r.begun/ms, used, most)
				}
			} else if used, least := answeredBy(r.answered+10*ms), p.lowestLimit(r, usedFormer); !c.w.faults && used < least {
				c.fail("never early: %s was rejected at %d ms after %d requests, but its limit is %d", name, r.begun/ms, used, least)
			}
		}
	}
}
