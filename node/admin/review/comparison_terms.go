package review

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
)

// A consumer's terms are what the configuration gives it: a plan, limits, and access to routes. This file compares the
// plans and limits.

// group is everything about a consumer that decides its terms.
type group struct {
	owner, former, plan string
	hasClaim            bool
}

// planAt returns the plan that the limits of an API or product apply to the group.
func (g group) planAt(key string) string {
	if key == g.owner || key == g.former {
		return g.plan
	}
	return ""
}

// transition is a consumer's group before and after a change. If keyScopes is set, it is about a key that is narrowed
// to those space-separated scopes.
type transition struct {
	from, to  group
	keyScopes string
}

// ownerTerms caches what a comparison derives from one version of an API or product.
type ownerTerms struct {
	plans    []string
	limits   []quota.Limit
	byName   map[quota.LimitName]*quota.Limit
	includes func(api string) bool
	apis     map[*currency.Index][]*config.API
}

// termsOf returns the terms of an API or product, which are empty if it is nil.
func (c *Comparison) termsOf(owner *config.API) *ownerTerms {
	return cached(&c.owners, owner, func() *ownerTerms {
		if owner == nil {
			return &ownerTerms{includes: func(string) bool { return false }}
		}

		terms := &ownerTerms{
			plans:    owner.PlanNames(),
			limits:   owner.AllLimits(),
			byName:   map[quota.LimitName]*quota.Limit{},
			includes: func(api string) bool { return api == owner.Key },
		}
		for i := range terms.limits {
			terms.byName[terms.limits[i].Name()] = &terms.limits[i]
		}
		if owner.Product != nil {
			terms.includes = owner.Product.Index()
		}
		return terms
	})
}

// apisOf returns the APIs in the token's scope that the consumers of an API or product can call.
func (c *Comparison) apisOf(index *currency.Index, key string) []*config.API {
	owner := index.API(key)
	switch {
	case owner == nil:
		return nil
	case owner.Product == nil:
		return []*config.API{owner}
	}

	return cached(&c.termsOf(owner).apis, index, func() []*config.API {
		return slices.DeleteFunc(index.APIsOf(owner.Product), func(api *config.API) bool {
			return api.Plugins.APIKey == nil || !c.InScope(api.Key)
		})
	})
}

// groupOf ignores a plan that no configuration defines, because there can be as many of those as consumers.
func (c *Comparison) groupOf(consumer *catalog.Consumer) group {
	g := group{owner: consumer.Owner, former: consumer.Former, hasClaim: consumer.Claim != ""}
	defines := func(key string) bool {
		return slices.Contains(c.termsOf(c.Before.API(key)).plans, consumer.Plan) ||
			slices.Contains(c.termsOf(c.After.API(key)).plans, consumer.Plan)
	}
	if consumer.Plan != "" && (defines(g.owner) || defines(g.former)) {
		g.plan = consumer.Plan
	}
	return g
}

func (c *Comparison) compareTerms(old, next *catalog.Consumer) {
	t := transition{from: c.groupOf(old)}
	t.to = t.from
	if next != old {
		t.to = c.groupOf(next)
	}
	if t.from == t.to && c.Before == c.After {
		return
	}

	c.addTransition(old, t)
	for i := range old.Keys {
		if k := &old.Keys[i]; k.Scopes() != nil && !k.Expires().Passed(c.Now) {
			t.keyScopes = strings.Join(k.Scopes(), " ")
			c.addTransition(old, t)
		}
	}
}

func (c *Comparison) addTransition(consumer *catalog.Consumer, t transition) {
	tallies := cached(&c.transitions, t, func() (list []*tally) {
		for _, e := range c.effectsOf(t) {
			list = append(list, c.tallyOf(e))
		}
		return list
	})
	for _, tally := range tallies {
		tally.add(consumer)
	}
}

// termsCheck collects the effects of one transition.
type termsCheck struct {
	*Comparison
	transition
	// old and next are the API or product that the consumers belong to.
	old, next *config.API
	effects   []effect
}

func (c *termsCheck) note(subject, format string, args ...any) {
	c.effects = append(c.effects, c.effectf(subject, format, args...))
}

func (c *Comparison) effectsOf(t transition) []effect {
	check := termsCheck{Comparison: c, transition: t, old: c.Before.API(t.from.owner), next: c.After.API(t.to.owner)}
	if check.old == nil {
		return nil
	}

	check.compareAccess()
	if !c.InScope(t.from.owner) {
		for i, e := range check.effects {
			check.effects[i] = c.effectf(e.subject, "takes away access from consumers of a product outside your scope")
		}
		return check.effects
	}

	choosesPlan := c.Operation == Edit || c.Operation == Import
	if t.keyScopes != "" || check.next == nil || choosesPlan {
		return check.effects
	}

	check.compareOwners()
	if c.Operation == Restore {
		check.compareRevived()
	}
	for _, api := range c.apisOf(c.Before, t.from.owner) {
		if next := c.After.API(api.Key); api != check.old && next != nil && next != api {
			check.compareLimits(api, next)
		}
		if next := check.successorOf(api); next != nil && next != api {
			check.compareCounting(api, next)
		}
	}
	return check.effects
}

// compareCounting reports the requests that escape limits which may themselves look unchanged.
func (c *termsCheck) compareCounting(old, next *config.API) {
	limits := c.termsOf(old).limits
	if old.Key != next.Key && slices.ContainsFunc(limits, func(l quota.Limit) bool { return countsConsumers(&l) }) {
		c.note(next.Key, "replaces the API %q with %q, where %s of %q will start without their counts and individual limits",
			old.Key, next.Key, who, c.from.owner)
	}

	isQuota := func(l quota.Limit) bool { return !l.InFlight && !l.Shadow }
	if !slices.ContainsFunc(limits, isQuota) && !slices.ContainsFunc(c.termsOf(c.old).limits, isQuota) {
		return
	}
	if routes := exemptedRoutes(old, next); routes != nil {
		c.note(next.Key, "exempts %s on the API %q from the limits and billing of %s of %q, because of cost: 0",
			describe.List(routes), next.Key, who, c.from.owner)
	}
}

// exemptedRoutes returns the existing routes that become free, although they reach a backend.
func exemptedRoutes(old, next *config.API) (routes []string) {
	wasCounted := make(map[string]bool, len(old.Endpoints))
	for i := range old.Endpoints {
		e := &old.Endpoints[i]
		wasCounted[e.ID()] = !e.Free && !e.Closed
	}

	for i := range next.Endpoints {
		if e := &next.Endpoints[i]; e.Free && !e.Closed && e.Plugins.Mock == nil && wasCounted[e.ID()] {
			routes = append(routes, e.ID())
		}
	}
	return routes
}

// compareOwners compares the API or product that the consumers belong to.
func (c *termsCheck) compareOwners() {
	key := c.next.Key
	c.compareLimits(c.old, c.next)

	switch was, is := isPrepaid(c.old), isPrepaid(c.next); {
	case is && !was:
		c.note(key, "makes %s of %q pay from a prepaid balance, so their requests can get HTTP 402 until it is topped up",
			who, key)
	case was && !is && c.Operation == Restore: // a deploy reports what is left in the balances instead
		c.note(key, "stops charging %s of %q to a prepaid balance", who, key)
	}

	if c.old.KeyLifetime.For(c.from.plan) != 0 && c.next.KeyLifetime.For(c.to.plan) == 0 {
		c.note(key, "lifts the keyLifetime for %s of %q, so their new keys will never expire", who, key)
	}

	if old, next := c.old.Offer(), c.next.Offer(); c.from.hasClaim && old != nil && next != nil && old.Claim != "" {
		if old.Claim != next.Claim || old.Issuer != next.Issuer {
			c.note(key, "changes or removes the consumerClaim by which tokens identify %s of %q", who, key)
		}
	}
}

func isPrepaid(owner *config.API) bool { return owner.Product != nil && owner.Product.Prepaid }

// compareLimits compares two versions of an API or product, or an API with the product that its consumers move to.
func (c *termsCheck) compareLimits(old, next *config.API) {
	key := next.Key
	oldPlan, nextPlan := c.from.planAt(old.Key), c.to.planAt(key)
	keepsPlan := oldPlan == nextPlan
	if keepsPlan && c.comparePlan(old, next, oldPlan) {
		return
	}

	for _, was := range c.termsOf(old).limits {
		if was.Prepaid || was.Shadow || was.IsCap() {
			continue
		}

		from := valueFor(&was, oldPlan)
		limit := fmt.Sprintf("the limit %q of %q", c.Before.OfLimit(old.Key, &was).SpellLimit(&was, from), old.Key)
		is := c.termsOf(next).byName[was.Name()]
		if is == nil {
			if c.Operation == Restore { // a deploy reports every removed limit, and after a move it still applies
				c.note(key, "removes %s for %s", limit, who)
			}
			continue
		}

		to := valueFor(is, nextPlan)
		value := describe.LimitValue(is, to, c.After.OfLimit(key, is))
		switch change := c.changeOf(old, &was, is, from, to); {
		case c.Operation == Move:
			if to < from && !is.Excepts(old.Key) {
				c.note(key, "lowers %s to the %s of %q for %s", limit, value, key, who)
			}
		case change != "":
			c.note(key, "changes %s for %s: %s", limit, who, change)
		case from == to || !keepsPlan:
		case hasPlan(&was, oldPlan) && !hasPlan(is, nextPlan):
			c.note(key, "removes %s from the plan %q, which leaves %s with the base limit of %s",
				limit, oldPlan, who, value)
		case c.Operation == Restore:
			c.note(key, "changes %s back to %s for %s", limit, value, who)
		}
	}
}

// comparePlan reports whether a plan disappears or loses all its limits, which explains any other difference in them.
func (c *termsCheck) comparePlan(old, next *config.API, plan string) (removed bool) {
	before, after := c.termsOf(old), c.termsOf(next)
	inPlan := func(l quota.Limit) bool { return hasPlan(&l, plan) }
	losesLimits := slices.ContainsFunc(before.limits, inPlan) && !slices.ContainsFunc(after.limits, inPlan)
	stillExists := slices.Contains(after.plans, plan)
	losesPlan := old == c.old && slices.Contains(before.plans, plan) && !stillExists

	switch {
	case c.Operation == Move:
		removed = losesPlan && len(after.plans)+len(after.limits) > 0
		if removed {
			c.note(next.Key, "leaves %s with only the base limits of %q, which has no plan %q", who, next.Key, plan)
		}
		return removed
	case !losesLimits && !losesPlan:
		return false
	}

	part := "the plan"
	if stillExists {
		part = "the limits of the plan"
	}
	c.note(next.Key, "removes %s %q, which leaves %s with only the base limits; "+
		"keep the plan until you have moved them to another (tollgate consumers %s --plan %s)",
		part, plan, who, c.from.owner, describe.Printable(plan))
	return true
}

// changeOf describes how a limit with the given values changes its meaning, or returns "" if at most its number does.
func (c *termsCheck) changeOf(owner *config.API, was, is *quota.Limit, from, to uint64) string {
	apis := c.apisOf(c.Before, owner.Key)
	if countsConsumers(was) || c.Operation == Restore { // otherwise, see changedLimits
		if change := redefinition(was, is, from, to, apis); change != "" {
			return change
		}
	}

	var excepted []string
	for _, api := range apis {
		if is.Excepts(api.Key) && !was.Excepts(api.Key) {
			excepted = append(excepted, api.Key)
		}
	}
	if excepted != nil {
		return "it no longer counts requests to " + describe.List(excepted)
	}
	return ""
}

// redefinition describes how a limit on some APIs comes to count or reject something else, or returns "".
func redefinition(was, is *quota.Limit, from, to uint64, apis []*config.API) string {
	const keeps = ", but the current counts and individual limits keep their numbers, " +
		"so callers can be locked out or get too much; to start from zero, use another window or tollgate quota reset"
	changesUnit := was.CountsRequests != is.CountsRequests && slices.ContainsFunc(apis, hasCosts)

	switch {
	case changesUnit && is.CountsRequests:
		return "it counts requests instead of their cost" + keeps
	case changesUnit:
		return "it counts the cost instead of requests" + keeps
	case describe.IsUnlimited(is, to) && !describe.IsUnlimited(was, from):
		return "it becomes unlimited"
	case was.Statuses.Counts(http.StatusOK) && !is.Statuses.Counts(http.StatusOK):
		return "it no longer counts successful requests"
	case !was.Statuses.Counts(http.StatusOK) && is.Statuses.Counts(http.StatusOK):
		return "it now also counts successful requests"
	case !was.Statuses.Counts(http.StatusOK) && countsFailedLogins(was) && !countsFailedLogins(is):
		return "it no longer counts failed logins"
	case was.ThenPrepaid && !is.ThenPrepaid:
		return "without then: prepaid, it is no longer a free allowance, and rejects the requests beyond it"
	case !was.ThenPrepaid && is.ThenPrepaid:
		return "with then: prepaid, it no longer rejects requests, and those within it are free"
	}
	return ""
}

func countsFailedLogins(l *quota.Limit) bool {
	return !l.AfterAuth && l.Statuses.Counts(http.StatusUnauthorized)
}

// hasCosts reports whether a request to an API can cost anything but one unit.
func hasCosts(api *config.API) bool {
	hasPricedTool := func(e config.Endpoint) bool {
		return slices.ContainsFunc(e.Tools(), func(t config.Tool) bool { return t.UsageCost != nil })
	}
	return api.Plugins.LLM != nil || describe.HasCosts(api) || slices.ContainsFunc(api.Endpoints, hasPricedTool)
}

// countsConsumers reports whether all callers of a limit are consumers.
func countsConsumers(l *quota.Limit) bool {
	_, byLabel := l.By.Label()
	return byLabel || l.By == quota.ByConsumer || l.By == quota.ByKey
}

// hasPlan reports whether a limit has a value for the consumers on a plan.
func hasPlan(l *quota.Limit, plan string) bool {
	return l.PlanClaim == "" && slices.ContainsFunc(l.Plans, func(p quota.Plan) bool { return p.Name == plan })
}

func valueFor(l *quota.Limit, plan string) uint64 {
	if !hasPlan(l, plan) {
		return l.Max
	}
	return l.PlanLimit(plan)
}
