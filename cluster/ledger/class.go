package ledger

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/tollgate/tollgate/store/quota"
)

// class is the set of rules that apply to one kind of request at one stage.
type class struct {
	// rules can reject a request, while shadows only count it. Both lists are sorted by ID.
	rules, shadows []*rule
	// fixed lists the counters if every request in the class uses the same ones. It is nil if any rule is per
	// caller.
	fixed []target
	// joined caches, by product, the classes that combine this one with a product's limits.
	joined atomic.Pointer[map[jointKey]joint]
	// common has bit i set if rules[i] uses a common lease.
	common uint64
	// recorded has bit i set if rules[i] produces usage records that a receipt can correct.
	recorded uint64
	// singles has bit i set if rules[i] counts requests rather than their cost.
	singles uint64
	// bulk has bit i set if rules[i] can have a bulk lease.
	bulk uint64
	// buckets has bit i set if rules[i] is a token bucket.
	buckets uint64
	// balanceMask has bit i set if rules[i] is a balance. standbyMask is the same, but only if an allowance pays first.
	balanceMask, standbyMask uint64
	// conditional has bit i set if rules[i] is conditional for every request, and followsCost if it is so for those with
	// Statuses; see conditional.go.
	conditional, followsCost uint64
	// waits is set if any of the rules lets requests wait.
	waits bool
	// together is set if a request must pay all of the rules or none; see together.go.
	together bool
	// excepts is set if any rule or shadow ignores some APIs.
	excepts bool
	// askAgain is scratch space for putBehind, which sets it on classes that have undecided requests. It is
	// protected by the ledger's lock.
	askAgain bool
}

// classes holds an endpoint's classes, indexed by classIndex.
type classes [2 * stages]class

const stages = int(quota.AfterAuth) + 1

// capIndex is the position of a target's only class. Its caps are stored like the limits of an endpoint.
const capIndex = stages + int(quota.AfterAuth)

// classIndex returns the position of a stage's class. The second half is for quota.Request.OnlyStage.
func classIndex(stage quota.Stage, only bool) int {
	if only {
		return stages + int(stage)
	}
	return int(stage)
}

// add adds a rule to the class of its stage, and to the classes of requests that skip that stage.
func (cls *classes) add(r *rule) {
	if r.IsCap() {
		cls[capIndex].add(r)
		return
	}

	stage := quota.BeforeAuth
	if r.AfterAuth {
		stage = quota.AfterAuth
	}
	cls[classIndex(stage, false)].add(r)
	cls[classIndex(quota.AfterAuth, true)].add(r)
	if !r.By.NeedsAuth() {
		cls[classIndex(quota.BeforeAuth, true)].add(r)
	}
}

func (cl *class) add(r *rule) {
	if r.Shadow {
		cl.shadows = append(cl.shadows, r)
	} else {
		cl.rules = append(cl.rules, r)
	}
}

// price is what a request pays to the counters of its class.
type price struct {
	units                uint32
	reserve, provisional bool
	dollars              bool
	singles, conditional uint64
}

func (cl *class) price(req *quota.Request) price {
	p := price{
		units:       req.Cost(),
		reserve:     req.Reserve,
		provisional: req.Reserve && req.Provisional,
		dollars:     req.Dollars,
		singles:     cl.singles,
		conditional: cl.conditional,
	}
	if len(req.Statuses) > 0 {
		p.conditional |= cl.followsCost
	}
	return p
}

// cost returns the units that the class's ith counter charges, and whether they are reserved.
func (p price) cost(i int) (units uint32, reserve bool) {
	bit := uint64(1) << (i & 63)
	if p.singles&bit != 0 {
		return 1, p.provisional || p.conditional&bit != 0
	}
	return p.units, p.reserve || p.conditional&bit != 0
}

// reserves reports whether the request may reserve units of any counter.
func (p price) reserves() bool { return p.reserve || p.conditional != 0 }

// needsLog reports whether the request reserves units of some of these counters, which the holder of a common lease can't do.
func (p price) needsLog(counters uint64) bool { return p.reserve || p.conditional&counters != 0 }

// suitsBulk reports whether bulk leases could pay for a request's missing counters.
func (cl *class) suitsBulk(missing uint64, p price) bool {
	if missing&^cl.bulk != 0 || p.needsLog(missing&cl.buckets) {
		return false
	}
	return p.units <= quota.MaxBulkUnits || missing&^cl.singles == 0
}

// rule is a deployed limit.
type rule struct {
	quota.Rule
	total  *localCounter // nil for a per-caller limit
	scope  quota.Scope
	traits quota.Traits
	// isCommon is set if only the leader leases the rule's units.
	isCommon bool
	// bulk is nil unless the rule can have a bulk lease, and isRate is set if that is the lease of a rate.
	bulk   *bulk
	isRate bool
}

// countsRejected reports whether the rule counts a request that another limit has rejected. The argument says
// whether that other limit is per caller.
func (r *rule) countsRejected(byCaller bool) bool {
	return !byCaller && r.total != nil && !r.AdmittedOnly
}

// target is a counter that a request takes units from.
type target struct {
	*localCounter
	// limitValue is the caller's deployed limit, taking its plan into account. If it exceeds the window's
	// limit before adjustments, the request goes to the log, which raises it. It is 0 for meters and limit-wide
	// counters, because every deploy already updates their windows. Buckets always have one.
	limitValue uint64
	// planValue is the same without the caller's override. It is what the log is told, which applies overrides itself.
	planValue uint64
}

// totalTarget returns the rule's limit-wide counter.
func (r *rule) totalTarget() target {
	if r.IsBucket() {
		value := r.PlanValue("")
		return target{localCounter: r.total, limitValue: value, planValue: value}
	}
	return target{localCounter: r.total}
}

// targets returns the counters that a request uses under these rules. If the fixed argument is set, it is
// returned as is. Otherwise the counters are appended to buf.
func (l *Ledger) targets(rules []*rule, fixed []target, req *quota.Request, buf []target) []target {
	if fixed != nil {
		return fixed
	}

	for _, r := range rules {
		tgt := r.totalTarget()
		if r.total == nil {
			caller := req.Caller
			if r.scope == quota.ScopeProduct {
				caller = req.ProductCaller
			}
			tgt.localCounter = l.callers.get(quota.ID{Rule: r.ID, Caller: quota.DigestOf(r.Seed, caller.CallerBy(r.By))})

			switch {
			case len(r.Plans) > 0:
				tgt.planValue = r.PlanValue(caller.CallerPlan(r.PlanClaim))
			case !r.Meter:
				tgt.planValue = r.PlanValue("")
			}
			tgt.limitValue = r.CallerValue(tgt.id.Caller, tgt.planValue)
		}
		buf = append(buf, tgt)
	}
	return buf
}

// classify groups an API's rules into classes by endpoint. API-wide rules apply to every endpoint, but not to
// targets. Local counters that remain in use are deleted from the gone map.
func (l *Ledger) classify(rules []quota.Rule, gone map[*localCounter]bool) map[string]*classes {
	apiWide := &classes{}
	all := map[string]*classes{"": apiWide}
	for _, deployed := range rules { // API-wide rules come first
		cls := all[deployed.Endpoint]
		if cls == nil {
			cls = &classes{}
			if !deployed.IsCap() {
				for i := range apiWide {
					cls[i].rules = slices.Clone(apiWide[i].rules)
					cls[i].shadows = slices.Clone(apiWide[i].shadows)
				}
			}
			all[deployed.Endpoint] = cls
		}
		cls.add(l.buildRule(deployed, gone))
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

	hasExcept := func(r *rule) bool { return len(r.Except) > 0 }
	cl.excepts = slices.ContainsFunc(cl.rules, hasExcept) || slices.ContainsFunc(cl.shadows, hasExcept)
	cl.findBalance()

	for i, r := range cl.rules {
		if r.isCommon {
			cl.common |= 1 << i
		}
		// A balance records only what its payments settle, and an allowance of any length takes back unserved units.
		hasRecords := r.IsRecorded() && r.Kind() != quota.KindBalance
		if hasRecords || r.Kind() == quota.KindAllowance {
			cl.recorded |= 1 << i
		}
		if r.bulk != nil {
			cl.bulk |= 1 << i
		}
		if r.IsBucket() {
			cl.buckets |= 1 << i
		}
		if r.CountsRequests {
			cl.singles |= 1 << i
		}
		if r.isConditional(&quota.Request{}) {
			cl.conditional |= 1 << i
		}
		if r.followsCost() {
			cl.followsCost |= 1 << i
		}
		if r.Wait > 0 {
			cl.waits = true
		}
		if r.AdmittedOnly && len(cl.rules) > 1 {
			cl.together = true
		}
	}

	if slices.ContainsFunc(cl.rules, func(r *rule) bool { return r.total == nil }) {
		return
	}
	cl.fixed = make([]target, len(cl.rules))
	for i, r := range cl.rules {
		cl.fixed[i] = r.totalTarget()
	}
}

// buildRule builds a rule, reusing its local counter if there is one. The caller holds the ledger's lock.
func (l *Ledger) buildRule(deployed quota.Rule, gone map[*localCounter]bool) *rule {
	r := &rule{
		Rule:     deployed,
		scope:    quota.ScopeAPI,
		traits:   deployed.Kind().Traits(),
		isCommon: !deployed.Shadow && deployed.IsCommon(l.collector.leases),
		bulk:     l.bulkFor(&deployed),
	}
	r.isRate = deployed.IsRate(l.version)
	if deployed.Endpoint != "" && !deployed.IsBudget() {
		r.scope = quota.ScopeEndpoint
	}

	if r.isCommon {
		l.commonRules[deployed.ID] = r
	}
	if deployed.IsRecorded() || deployed.Kind() == quota.KindAllowance {
		l.recorded[deployed.ID] = true
	}
	if deployed.By != quota.ByAll {
		return r
	}

	id := quota.ID{Rule: deployed.ID}
	r.total = l.counters[id]
	if r.total == nil {
		r.total = &localCounter{id: id}
		l.counters[id] = r.total
	}
	delete(gone, r.total)
	r.total.learn(deployed.Phase, announcedSpan(deployed.Info))
	return r
}

// jointKey identifies the part of a product's limits that applies to an API.
type jointKey struct {
	product string
	// rules and shadows have bit i set if the product's ith rule or shadow ignores the API.
	rules, shadows uint64
}

func excepting(rules []*rule, api string) (bits uint64) {
	for i, r := range rules {
		if r.Excepts(api) {
			bits |= 1 << i
		}
	}
	return bits
}

// joint is the class for requests that count against both an API's and a product's limits.
type joint struct {
	// product is the product's class from which the combined class was built.
	product *class
	// both is the combined class. It is nil if the combination has more limits than one request may have.
	both *class
}

// class returns a request's class, falling back to the API's class if the endpoint has no limits. It returns
// nil if this node's replica has no limits for the API. The API may then have been deleted or not replicated
// yet, so the request cannot be decided.
func (l *Ledger) class(req *quota.Request) *class {
	all := *l.classes.Load()
	if req.Stage == quota.AtTarget && req.Waited && all[req.Owner] == nil {
		return &l.noRules
	}
	if req.Stage == quota.AtTarget {
		return l.capClass(all[req.Owner], req.Endpoint)
	}

	cl := l.limitClass(all, req)
	if cl == nil || !req.Budget {
		return cl
	}

	budgets := all[quota.Budgets][quota.BudgetEndpoint]
	if budgets == nil {
		return nil
	}
	return cl.with(jointKey{product: quota.Budgets}, &budgets[quota.AfterAuth])
}

// limitClass is class without the key's budget.
func (l *Ledger) limitClass(all map[string]map[string]*classes, req *quota.Request) *class {
	apiClass := &l.noRules
	skipsAPI := req.Owner == "" && (req.Product != "" || req.Budget)
	if !skipsAPI {
		endpoints := all[req.Owner]
		cls, ok := endpoints[req.Endpoint]
		if !ok {
			cls = endpoints[""]
		}
		if cls != nil {
			apiClass = &cls[classIndex(req.Stage, req.OnlyStage)]
		} else if !req.Waited {
			return nil
		}
	}

	if req.Product == "" {
		return apiClass
	}
	product := all[req.Product][""]
	if product == nil { // the product has no limits; the store would have announced them before its keys
		return apiClass
	}

	productClass := &product[req.Stage]
	key := jointKey{product: req.Product}
	if productClass.excepts {
		key.rules = excepting(productClass.rules, req.API)
		key.shadows = excepting(productClass.shadows, req.API)
	}
	return apiClass.with(key, productClass)
}

// capClass returns the class with a target's spending caps, or nil if the API is unknown. A deploy reaches the ledger
// before the proxy, so a target that has no caps here has had them removed.
func (l *Ledger) capClass(api map[string]*classes, endpoint string) *class {
	if api == nil {
		return nil
	}
	if cls := api[endpoint]; cls != nil {
		return &cls[capIndex]
	}
	return &l.noRules
}

// with returns the class that combines cl with a product's limits, or with the budgets. It is built on first use and rebuilt when
// the product's limits change. Concurrent requests may each build one, which is harmless because the counters
// are the same.
func (cl *class) with(key jointKey, product *class) *class {
	known := cl.joined.Load()
	if known != nil {
		if j := (*known)[key]; j.product == product {
			return j.both
		}
	}

	updated := map[jointKey]joint{}
	if known != nil {
		updated = maps.Clone(*known)
	}
	both := cl.join(product, key)
	updated[key] = joint{product, both}
	cl.joined.CompareAndSwap(known, &updated)
	return both
}

// join returns a class with the rules of both classes, apart from those that the key excepts. It returns nil if
// that is too many for one request, but validation prevents such a combination from being deployed.
func (cl *class) join(product *class, key jointKey) *class {
	both := &class{rules: slices.Clone(cl.rules), shadows: slices.Clone(cl.shadows)}
	if key.product == quota.Budgets {
		both.rules = append(both.rules, product.rules...)
	} else {
		both.rules = appendProductRules(both.rules, product.rules, key.rules)
	}
	both.shadows = appendProductRules(both.shadows, product.shadows, key.shadows)
	if len(both.rules) > quota.MaxCounters {
		return nil
	}

	both.finish()
	return both
}

// appendProductRules appends copies of the rules that identify callers as the product's consumers. It skips the ith
// rule if bit i of excepted is set.
func appendProductRules(dst, rules []*rule, excepted uint64) []*rule {
	for i, r := range rules {
		if excepted&(1<<i) == 0 {
			scoped := *r
			scoped.scope = quota.ScopeProduct
			dst = append(dst, &scoped)
		}
	}
	return dst
}
