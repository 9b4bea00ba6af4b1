package ledger

import (
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// In some schedules, consumers of product "p" call API "d". Each of their requests counts against the limits of
// both.

// simOwners are the owners of limits.
var simOwners = [...]string{"d", "p"}

// productSeconds is the product's window length, which simOwner uses to recognize its windows.
const productSeconds = longSeconds + 1

func simOwner(limit quota.Limit) string {
	if limit.ResetSeconds == productSeconds || limit.Prepaid || limit.ThenPrepaid {
		return "p"
	}
	return "d"
}

// setUpProduct makes half of the requests come from the product's consumers.
func (w *world) setUpProduct() {
	w.kinds = simKinds{products: true, callers: 1 + w.rng.IntN(12), evictsCallers: w.chance(2), settles: w.chance(3)}
	w.limits = []quota.Limit{
		{Max: w.limit(), ResetSeconds: longSeconds, AfterAuth: true},
		{Max: w.limit(), ResetSeconds: productSeconds, AfterAuth: true},
		{Max: uint64(3 + w.rng.IntN(200)), ResetSeconds: productSeconds, AfterAuth: true, By: quota.ByConsumer, MaxCallers: uint32(1 + w.rng.IntN(12))},
	}
	if w.version >= quota.VersionCaps { // a cluster rejects exceptions before feature level 7
		w.limits[1+w.seed/3%2].Except = [][]string{{"c*", "dd"}, {"c", "d"}, {"d*"}}[w.seed%3]
	}
}

// assignConsumer assigns a request to a consumer, who may belong to the product.
func (w *world) assignConsumer(c *quota.Request) {
	c.Stage = quota.AfterAuth
	if w.chance(2) {
		c.Product, c.API, c.ProductCaller = "p", "d", c.Caller
	}
}

// deploy deploys the limits of both owners.
func (w *world) deploy(s *quota.State, limits []quota.Limit) {
	for _, owner := range simOwners {
		s.SetLimits(owner, slices.DeleteFunc(slices.Clone(limits), func(c quota.Limit) bool { return simOwner(c) != owner }), "")
	}
}

// rulesOf returns the rules of both owners, and rulesByOwner returns them for RulesChanged.
func rulesOf(s *quota.State) []quota.Rule { return slices.Concat(s.Rules("d"), s.Rules("p")) }

func rulesByOwner(s *quota.State) map[string][]quota.Rule {
	return map[string][]quota.Rule{"d": s.Rules("d"), "p": s.Rules("p"), quota.Budgets: s.Rules(quota.Budgets)}
}

// readingsOf returns the readings of the global counters.
func readingsOf(s *quota.State) []quota.Reading {
	return slices.Concat(s.Readings("d", 0), s.Readings("p", 0))
}

// checkBothOwners checks that an admitted request counts against every limit of its API and its product, and against
// none that excepts the API.
func (c *checker) checkBothOwners(r *simRequest) {
	if c.w.balances.on {
		c.checkPaidOnce(r)
		return
	}
	if r.request.Stage == quota.AtTarget {
		c.checkOnlyOwnCaps(r)
		return
	}
	if !c.w.kinds.products {
		return
	}
	want := c.w.logState.Rules("d")
	if r.request.Product != "" {
		want = slices.DeleteFunc(rulesOf(c.w.logState), func(r quota.Rule) bool {
			return slices.Contains(r.Except, "d") || slices.Contains(r.Except, "d*")
		})
	}
	want = slices.DeleteFunc(want, func(r quota.Rule) bool { return r.IsCap() })
	for _, rule := range want {
		if !slices.ContainsFunc(r.units, func(k counterWindow) bool { return k.counter == rule.ID }) {
			c.fail("a request with the product %q does not count on limit %d: it counts on %v", r.request.Product, rule.ID, r.units)
		}
	}
	if len(r.units) != len(want) {
		c.fail("a request with the product %q counts on %v, want %d limits", r.request.Product, r.units, len(want))
	}
}
