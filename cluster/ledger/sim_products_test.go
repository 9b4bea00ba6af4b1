package ledger

import (
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// In some schedules, consumers of the product "p" call the domain "d". Each of their calls counts on
// the conditions of both.

// simOwners are the owners of conditions.
var simOwners = [...]string{"d", "p"}

// productSeconds is the length of the product's windows, by which simOwner knows them.
const productSeconds = longSeconds + 1

func simOwner(limit quota.Limit) string {
	if limit.ResetSeconds == productSeconds {
		return "p"
	}
	return "d"
}

// sell has consumers of the product make half of the calls.
func (w *world) sell() {
	w.kinds = simKinds{products: true, callers: 1 + w.rng.IntN(12), forgetful: w.chance(2), settles: w.chance(3)}
	w.limits = []quota.Limit{
		{Max: w.limit(), ResetSeconds: longSeconds, AfterAuth: true},
		{Max: w.limit(), ResetSeconds: productSeconds, AfterAuth: true},
		{Max: uint64(3 + w.rng.IntN(200)), ResetSeconds: productSeconds, AfterAuth: true, By: quota.ByConsumer, MaxCallers: uint32(1 + w.rng.IntN(12))},
	}
}

// sold makes a call that of a consumer, who may belong to the product.
func (w *world) sold(c *quota.Request) {
	if c.Stage = quota.AfterAuth; w.chance(2) {
		c.Product, c.ProductCaller = "p", c.Caller
	}
}

// deploy deploys the conditions of both owners.
func (w *world) deploy(s *quota.State, limits []quota.Limit) {
	for _, owner := range simOwners {
		s.SetLimits(owner, slices.DeleteFunc(slices.Clone(limits), func(c quota.Limit) bool { return simOwner(c) != owner }), "")
	}
}

// rulesOf returns the rules of both owners, and rulesByOwner returns them for RulesChanged.
func rulesOf(s *quota.State) []quota.Rule { return slices.Concat(s.Rules("d"), s.Rules("p")) }

func rulesByOwner(s *quota.State) map[string][]quota.Rule {
	return map[string][]quota.Rule{"d": s.Rules("d"), "p": s.Rules("p")}
}

// readingsOf returns the counters of all calls.
func readingsOf(s *quota.State) []quota.Reading {
	return slices.Concat(s.Readings("d", 0), s.Readings("p", 0))
}

// byOwners checks that an admitted call counts on every condition of its domain and its product.
func (c *checker) byOwners(r *simRequest) {
	if !c.w.kinds.products {
		return
	}
	want := c.w.truth.Rules("d")
	if r.request.Product != "" {
		want = rulesOf(c.w.truth)
	}
	for _, rule := range want {
		if !slices.ContainsFunc(r.units, func(k counterWindow) bool { return k.counter == rule.ID }) {
			c.fail("a call with the product %q does not count on condition %d: it counts on %v", r.request.Product, rule.ID, r.units)
		}
	}
	if len(r.units) != len(want) {
		c.fail("a call with the product %q counts on %v, want %d conditions", r.request.Product, r.units, len(want))
	}
}
