package ledger

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/tollgate/tollgate/store/quota"
)

// class is the rules that apply to one kind of calls at one stage.
type class struct {
	// rules decide the calls. shadows only count them. Both are sorted by ID.
	rules, shadows []*rule
	// fixed has the counters of the calls if all calls of the class use the same ones. It
	// is nil if one of the rules has By.
	fixed []target
	// joined has the classes of the calls by consumers of products, by product: see with.
	joined atomic.Pointer[map[string]joint]
	// common has a bit for each of rules of which only the leader leases units.
	common uint64
	// recorded has a bit for each of rules whose windows are recorded.
	recorded uint64
	// askAgain marks a class with undecided calls while putBehind sorts the waiting calls.
	// It is protected by the ledger's lock.
	askAgain bool
}

// classes has the classes of an endpoint, by stage.
type classes [quota.AfterAuth + 1]class

// rule is a deployed condition.
type rule struct {
	quota.Rule
	total *localCounter // nil if the rule has By
	level quota.Level
	// isCommon: only the leader leases units.
	isCommon bool
}

// target is a counter that a call takes units from.
type target struct {
	*localCounter
	// limitValue is the deployed maximum of a caller, by the caller's plan if there are plans. If it
	// is above the maximum of the window, the log must decide, which then raises the window. It
	// is 0 for a meter, and for a counter of all calls: each deployment updates those windows.
	limitValue uint64
}

// targets returns the counters that a call uses by these rules. If fixed is set, it is the
// result. Else the counters are appended to few.
func (l *Ledger) targets(rules []*rule, fixed []target, c *quota.Request, few []target) []target {
	if fixed != nil {
		return fixed
	}
	for _, r := range rules {
		a := target{localCounter: r.total}
		if r.total == nil {
			who := c.Caller
			if r.level == quota.OfProduct {
				who = c.ProductCaller
			}
			a.localCounter = l.callers.get(quota.ID{Rule: r.ID, Caller: quota.DigestOf(r.Seed, who.CallerBy(r.By))})
			switch {
			case len(r.Plans) > 0:
				a.limitValue = r.PlanLimit(who.CallerPlan(r.PlanClaim))
			case !r.Meter:
				a.limitValue = r.Limit.Max
			}
		}
		few = append(few, a)
	}
	return few
}

// classify returns the classes by endpoint. The domain's rules apply to every endpoint.
// classify removes the local counters that stay in use from gone.
func (l *Ledger) classify(rules []quota.Rule, gone map[*localCounter]bool) map[string]*classes {
	own := &classes{}
	all := map[string]*classes{"": own}
	for _, one := range rules { // the domain's own rules come first
		cls := all[one.Endpoint]
		if cls == nil {
			cls = &classes{}
			for i := range own {
				cls[i].rules, cls[i].shadows = slices.Clone(own[i].rules), slices.Clone(own[i].shadows)
			}
			all[one.Endpoint] = cls
		}
		stage := quota.BeforeAuth
		if one.AfterAuth {
			stage = quota.AfterAuth
		}
		cl := &cls[stage]
		if r := l.rule(one, gone); one.Shadow {
			cl.shadows = append(cl.shadows, r)
		} else {
			cl.rules = append(cl.rules, r)
		}
	}
	for _, cls := range all {
		for i := range cls {
			cls[i].finish()
		}
	}
	return all
}

func (cl *class) finish() {
	byID := func(a, b *rule) int { return cmp.Compare(a.ID, b.ID) }
	slices.SortFunc(cl.rules, byID)
	slices.SortFunc(cl.shadows, byID)
	for i, r := range cl.rules {
		if r.isCommon {
			cl.common |= 1 << i
		}
		if r.IsRecorded() {
			cl.recorded |= 1 << i
		}
	}
	if slices.ContainsFunc(cl.rules, func(r *rule) bool { return r.total == nil }) {
		return
	}
	cl.fixed = make([]target, len(cl.rules))
	for i, r := range cl.rules {
		cl.fixed[i].localCounter = r.total
	}
}

// rule returns the rule with its local counter, which keeps its state if it exists. The
// caller holds the ledger's lock.
func (l *Ledger) rule(one quota.Rule, gone map[*localCounter]bool) *rule {
	r := &rule{Rule: one, level: quota.OfDomain, isCommon: !one.Shadow && one.IsCommon(l.collector.leases)}
	if one.Endpoint != "" {
		r.level = quota.OfEndpoint
	}
	if r.isCommon {
		l.commonRules[one.ID] = r
	}
	if one.IsRecorded() {
		l.recorded[one.ID] = true
	}
	if one.By != quota.ByAll {
		return r
	}
	id := quota.ID{Rule: one.ID}
	if r.total = l.counters[id]; r.total == nil {
		r.total = &localCounter{id: id}
		l.counters[id] = r.total
	}
	delete(gone, r.total)
	r.total.learn(one.Phase, span{one.Window, one.Ends, one.Info.Max})
	return r
}
