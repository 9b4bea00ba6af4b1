package support

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// The verdict considers every kind of request that a consumer could make, which is each route with each key. An obstacle
// blocks some of them, and the consumer can make a request unless all of them are blocked.

type obstacle struct {
	api.Obstacle
	blocks func(attempt) bool
}

func always(attempt) bool { return true }

// judge fills in the verdict with its obstacles and notes.
func (c *Customer) judge(out *api.ConsumerStatus) {
	attempts := c.attempts()
	out.Notes = append(c.accountNotes(), c.overflowNotes()...)

	// Routes that the plan doesn't include are no fault, unless it includes none.
	ofPlan, ofKeys := c.scopeObstacles(attempts)
	included := slices.DeleteFunc(slices.Clone(attempts), func(a attempt) bool {
		return slices.ContainsFunc(ofPlan, func(o obstacle) bool { return o.blocks(a) })
	})
	if len(included) > 0 {
		for _, o := range ofPlan {
			out.Notes = append(out.Notes, o.Reason)
		}
		attempts = included
		ofPlan = nil
	}

	obstacles := slices.Concat(
		c.accountObstacles(),
		ofPlan,
		ofKeys,
		c.budgetObstacles(attempts),
		c.limitObstacles(attempts),
		c.balanceObstacles(attempts),
		c.apiObstacles(attempts),
	)
	out.Verdict, out.Until, out.Obstacles = c.verdict(attempts, obstacles)
}

// verdict returns the verdict, when a VerdictNo ends, and the reasons.
func (c *Customer) verdict(
	attempts []attempt, obstacles []obstacle,
) (verdict api.Verdict, until time.Time, reasons []api.Obstacle) {
	// The obstacles that block everything come first.
	reasons = []api.Obstacle{}
	var partial []api.Obstacle
	for _, o := range obstacles {
		o.Everything = !slices.ContainsFunc(attempts, func(a attempt) bool { return !o.blocks(a) })
		if o.Everything {
			reasons = append(reasons, o.Obstacle)
		} else {
			partial = append(partial, o.Obstacle)
		}
	}
	reasons = append(reasons, partial...)
	if len(reasons) == 0 {
		return api.VerdictYes, time.Time{}, reasons
	}

	for _, a := range attempts {
		blocked, ends := c.blockedUntil(a, obstacles)
		if !blocked {
			return api.VerdictPartly, time.Time{}, reasons
		}
		if !ends.IsZero() && (until.IsZero() || ends.Before(until)) {
			until = ends
		}
	}
	return api.VerdictNo, until, reasons
}

// blockedUntil returns when the last obstacle to an attempt ends, or zero if one doesn't end by itself.
func (c *Customer) blockedUntil(a attempt, obstacles []obstacle) (blocked bool, until time.Time) {
	until = c.now
	for _, o := range obstacles {
		switch {
		case !o.blocks(a):
			continue
		case o.Until.IsZero() && !o.Brief:
			return true, time.Time{}
		case o.Until.After(until):
			until = o.Until
		}
		blocked = true
	}
	return blocked, until
}

// accountObstacles lists what keeps the consumer from being identified or admitted at all.
func (c *Customer) accountObstacles() (list []obstacle) {
	add := func(code int, remedy, format string, args ...any) {
		list = append(list, obstacle{api.Obstacle{Code: code, Reason: fmt.Sprintf(format, args...), Remedy: remedy}, always})
	}

	if c.Suspended {
		add(apierror.Suspended.Code, "Lift the suspension.", "The customer is suspended.")
	}
	switch {
	case c.owner == nil:
		add(0, "Deploy it.", "No revision of %s is live.", c.Owner)
	case c.exclusive != "":
		add(apierror.ProductRequired.Code, "Move the customer to the product.", "%s is sold only through the product %s.",
			c.Owner, c.exclusive)
	case len(c.apis)+len(c.hidden) == 0:
		add(0, "Deploy an API with auth: apiKey.",
			"%s has no live API that checks API keys, so no request counts as this customer's.",
			c.Owner)
	}

	switch {
	case c.validKeys() != nil || c.hasToken():
	case len(c.Keys) == 0:
		add(apierror.KeyUnknown.Code, "Create a key.", "The customer has no API key.")
	case len(c.Keys) == 1:
		add(apierror.KeyExpired.Code, "Create a key.", "The API key %s has expired.", c.Keys[0].Prefix)
	default:
		add(apierror.KeyExpired.Code, "Create a key.", "All %d API keys have expired.", len(c.Keys))
	}
	return list
}

// accountNotes lists what may surprise a customer although it keeps no valid key from working.
func (c *Customer) accountNotes() []string {
	notes := []string{}
	fromPlan := func(l appliedLimit) bool { return l.Source == api.SourcePlan }
	unknownPlan := c.Plan != "" && c.owner != nil && !slices.Contains(c.owner.PlanNames(), c.Plan)
	if unknownPlan && !slices.ContainsFunc(c.limits, fromPlan) {
		notes = append(notes, fmt.Sprintf("%s has no plan named %s, so its defaults apply.", c.Owner, c.Plan))
	}
	if c.validKeys() == nil && !c.hasToken() { // an obstacle says so
		return notes
	}

	var expired []string
	for i := range c.Keys {
		if c.Keys[i].Expires().Passed(c.now) {
			expired = append(expired, c.Keys[i].Prefix)
		}
	}
	if expired != nil {
		notes = append(notes, fmt.Sprintf(
			"Requests that still use an expired API key (%s) are rejected.", describe.List(expired)))
	}
	return notes
}

// overflowNotes lists the limits that have no separate counter for the customer.
func (c *Customer) overflowNotes() (notes []string) {
	for i := range c.limits {
		if l := &c.limits[i]; l.reading.Shared && l.Counter != nil {
			notes = append(notes, fmt.Sprintf("The limit %s of %s has more callers than maxCallers, so the customer "+
				"shares an overflow counter, which ignores plans and is billed to \"others\". Raise maxCallers.",
				l.Config, l.Domain))
		}
	}
	return slices.Compact(notes) // several keys may share the same counter
}

// requiredScopes returns the alternative sets of scopes that let an API key call an endpoint. It returns nil if a key needs
// none, or if a token's scopes decide.
func requiredScopes(e *config.Endpoint) (sets [][]string) {
	if e == nil || e.Access == nil {
		return nil
	}
	for _, way := range e.Access.Ways {
		switch {
		case !way.Needs.Has(config.WithKey):
		case len(way.Scopes) == 0 || way.Needs.Has(config.WithToken):
			return nil
		default:
			sets = append(sets, way.Scopes)
		}
	}
	return sets
}

// hasScopes reports whether the consumer has all scopes in one of the sets. Unless keyScopes is nil, only the scopes that
// it lists count.
func (c *Customer) hasScopes(sets [][]string, keyScopes []string) bool {
	lacks := func(scope string) bool {
		keyLacks := keyScopes != nil && !slices.Contains(keyScopes, scope)
		return !c.owner.Grants.Has(c.Plan, scope) || keyLacks
	}
	return slices.ContainsFunc(sets, func(set []string) bool { return !slices.ContainsFunc(set, lacks) })
}

// scopeObstacles lists the scopes that routes require, but that the consumer or one of its keys lacks.
func (c *Customer) scopeObstacles(attempts []attempt) (ofPlan, ofKeys []obstacle) {
	type missingScopes struct{ scopes, prefix string } // the prefix is empty if the consumer itself lacks the scopes
	routes := map[missingScopes][]string{}
	blocked := map[attempt]missingScopes{}
	for _, a := range attempts {
		sets := requiredScopes(a.endpoint)
		if sets == nil || a.key == nil || c.hasScopes(sets, a.key.Scopes()) {
			continue
		}

		var names []string
		for _, set := range sets {
			names = append(names, strings.Join(set, " and "))
		}
		missing := missingScopes{scopes: strings.Join(names, " or ")}
		if c.hasScopes(sets, nil) {
			missing.prefix = a.key.Prefix
		}
		routes[missing] = append(routes[missing], a.endpoint.ID()+" on "+a.api)
		blocked[a] = missing
	}

	byPrefix := func(a, b missingScopes) int { return strings.Compare(a.prefix+a.scopes, b.prefix+b.scopes) }
	for _, missing := range slices.SortedFunc(maps.Keys(routes), byPrefix) {
		where := describe.List(slices.Compact(routes[missing]))
		newObstacle := func(subject, remedy string) obstacle {
			reason := fmt.Sprintf("%s the scope %s, which is required for %s.", subject, missing.scopes, where)
			return obstacle{
				Obstacle: api.Obstacle{Code: apierror.KeyScopeMissing.Code, Reason: reason, Remedy: remedy},
				blocks:   func(a attempt) bool { return blocked[a] == missing },
			}
		}

		if missing.prefix == "" {
			ofPlan = append(ofPlan, newObstacle("The customer's plan doesn't include", "Choose a plan that has the scope."))
		} else {
			ofKeys = append(ofKeys, newObstacle("The API key "+missing.prefix+" lacks", "Use a key that has the scope."))
		}
	}
	return ofPlan, ofKeys
}

// shortfall completes a sentence about an amount that doesn't cover a cost.
func shortfall(left, reserved uint64, need demand, unit config.Unit) (text string, brief bool) {
	switch {
	case left+reserved >= need.cost:
		return "is reserved by requests in flight", true
	case left == 0:
		return "is used up", false
	}
	return fmt.Sprintf("has %s left, which is too little for %s", unit.FormatInProse(left), need.describe(unit)), false
}

func (c *Customer) budgetObstacles(attempts []attempt) (list []obstacle) {
	for i := range c.Keys {
		key := &c.Keys[i]
		b := c.keys[i].Budget
		left := b.Units - min(b.Units, b.Used)
		blocks := func(a attempt) bool { return a.key == key && b.Units > 0 && left < a.cost }
		need := cheapest(attempts, blocks)
		if need.cost == 0 {
			continue
		}

		state, brief := shortfall(left, b.Reserved, need, b.Unit)
		list = append(list, obstacle{api.Obstacle{
			Code:   apierror.BudgetExhausted.Code,
			Brief:  brief,
			Remedy: "Raise the budget, or use another key.",
			Reason: fmt.Sprintf(
				"The budget of %s for the API key %s %s.", b.Unit.FormatInProse(b.Units), key.Prefix, state),
		}, blocks})
	}
	return list
}

// counts reports whether an attempt would use the limit's counter.
func (c *Customer) counts(l *appliedLimit, a attempt) bool {
	if l.counterID != "" && (a.key == nil || a.key.CounterID() != l.counterID) {
		return false
	}
	if l.Domain == c.Owner && c.owner.Product != nil {
		return !l.reading.Excepts(a.api)
	}
	if l.Domain != a.api {
		return false
	}
	return l.Endpoint == "" || (a.endpoint != nil && a.endpoint.RouteID() == l.Endpoint)
}

// costOf returns what an attempt takes from the limit.
func (l *appliedLimit) costOf(cost uint64) uint64 {
	if l.reading.CountsRequests || l.reading.InFlight {
		return 1
	}
	return cost
}

// nextMax returns the most that the counter holds after its reset, when adjustments and a former plan no longer count.
func (l *appliedLimit) nextMax() uint64 {
	if l.reading.IsBucket() {
		return l.Counter.Max
	}
	return l.reading.PlanLimit(l.plan)
}

// lacks reports whether the limit would reject a request of that cost.
func (l *appliedLimit) lacks(cost uint64) bool {
	return l.Counter != nil && !l.Counter.Unlimited && !l.Shadow && l.Counter.Left < l.costOf(cost)
}

// limitObstacles lists the limits that reject requests. Allowances and caps don't, because something else takes over.
func (c *Customer) limitObstacles(attempts []attempt) (list []obstacle) {
	for i := range c.limits {
		l := &c.limits[i]
		if l.reading.ThenPrepaid || l.reading.IsCap() {
			continue
		}

		blocks := func(a attempt) bool { return c.counts(l, a) && l.lacks(a.cost) }
		need := cheapest(attempts, blocks)
		if need.cost == 0 && l.Endpoint != "" && l.lacks(1) { // the limit of an MCP tool, or of a public route
			need.cost = 1
		}
		if need.cost > 0 {
			list = append(list, obstacle{c.limitObstacle(l, need), blocks})
		}
	}
	return list
}

func (c *Customer) limitObstacle(l *appliedLimit, need demand) api.Obstacle {
	if cost := l.costOf(need.cost); cost != need.cost {
		need = demand{destination: destination{cost: cost}}
	}

	o := api.Obstacle{Code: apierror.QuotaExceeded.Code}
	state := "is reached"
	switch {
	case l.reading.InFlight:
		o.Code = apierror.CodeNoSlot
		o.Brief = true
	case need.cost > max(l.Counter.Max, l.nextMax()):
		state = "is too low for " + need.describe(l.Unit)
		o.Remedy = "Raise the limit, or choose another plan."
	case l.reading.IsBucket():
		pace, debt := l.reading.Bucket(l.plan)
		o.Until = c.now.Add(time.Duration(pace.Wait(debt, uint32(need.cost))))
	default:
		reserved := l.Counter.Reserved
		if l.reading.Phase == quota.Exhausted { // it stays so, whatever comes back
			reserved = 0
		}
		state, o.Brief = shortfall(l.Counter.Left, reserved, need, l.Unit)
		if !o.Brief && need.cost <= l.nextMax() {
			o.Until = l.Counter.ResetsAt
		}
	}

	o.Reason = fmt.Sprintf("The limit of %s%s %s.", l.enforced, c.limitQualifier(l), state)
	if l.reading.Shared {
		o.Remedy = "Raise maxCallers."
	}
	if l.enforced != l.Text {
		o.Reason += " After the reset, the limit is " + l.Text + "."
	}
	return o
}

// limitQualifier says where a limit applies and who shares it, unless it is simply the consumer's own.
func (c *Customer) limitQualifier(l *appliedLimit) (text string) {
	if l.Endpoint != "" {
		text = " for " + l.Endpoint
	}
	if l.Domain != c.Owner {
		text += " on " + l.Domain
	}

	label, byLabel := l.reading.By.Label()
	switch {
	case l.reading.Shared:
		return text + ", which all callers beyond maxCallers share,"
	case byLabel && l.Caller == "":
		return text + ", which all customers without the label " + label + " share,"
	case byLabel:
		return text + ", which all customers with " + label + "=" + l.Caller + " share,"
	case l.reading.By == quota.ByAll:
		return text + ", which all customers share,"
	case l.reading.By == quota.ByKey:
		return text + " for the API key " + strings.TrimPrefix(l.Caller, c.Owner+"/")
	}
	return text
}

// balanceObstacles reports a balance that cannot pay for the requests that no allowance covers.
func (c *Customer) balanceObstacles(attempts []attempt) []obstacle {
	b := c.balance
	if b == nil || !b.Prepaid {
		return nil
	}

	allowanceOf := func(a attempt) *appliedLimit {
		for i := range c.limits {
			if l := &c.limits[i]; l.reading.ThenPrepaid && c.counts(l, a) {
				return l
			}
		}
		return nil
	}

	// The two differ in when they end, so they are separate obstacles.
	uncovered := func(a attempt) bool { return b.Balance < a.cost && allowanceOf(a) == nil }
	spent := func(a attempt) bool { return b.Balance < a.cost && !uncovered(a) && allowanceOf(a).lacks(a.cost) }

	var list []obstacle
	for _, blocks := range []func(attempt) bool{uncovered, spent} {
		need := cheapest(attempts, blocks)
		if need.cost == 0 {
			continue
		}

		state, brief := shortfall(b.Balance, b.Reserved, need, b.Unit)
		if b.Balance == 0 && !brief {
			state = "is empty"
		}
		o := api.Obstacle{
			Code:   apierror.InsufficientBalance.Code,
			Brief:  brief,
			Reason: "The prepaid balance " + state + ".",
			Remedy: "Top up the balance.",
		}
		if l := allowanceOf(attempts[slices.IndexFunc(attempts, blocks)]); l != nil {
			allowance := c.limitObstacle(l, need)
			o.Reason = fmt.Sprintf("The allowance of %s is used up, and the prepaid balance %s.", l.enforced, state)
			o.Brief = o.Brief || allowance.Brief
			if !o.Brief {
				o.Until = allowance.Until
			}
		}
		list = append(list, obstacle{o, blocks})
	}
	return list
}
