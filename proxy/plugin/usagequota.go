package plugin

import (
	"errors"
	"slices"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/waitroom"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Quota decides whether requests are within their quotas. It must be safe for concurrent use.
type Quota interface {
	waitroom.Limits
	// Standings appends the caller's current state in each limit that applies to the request at its stage. It
	// does not block.
	Standings(*quota.Request, []quota.Standing) []quota.Standing
	// UseSignature marks a signature as used. It returns false if the signature was already used or is
	// unacceptable, and blocks like Take.
	UseSignature(domain string, signature []byte, at time.Time) (bool, error)
}

// usageQuota implements USAGE_QUOTA and ENDPOINT_USAGE_QUOTA for one stage, either before or after
// authentication. The stage after authentication also includes product quotas in its decision.
type usageQuota struct {
	env     *Env
	needs   *charge.Needs
	budgets budgetUse
	// failsOpen is true if requests pass when the API's limits can't be decided.
	failsOpen bool
	// consumers is only set for the stage after authentication, and only if a product with quotas includes the
	// API. needsConsumer is true if a prepaid product sells the endpoint.
	consumers     *consumers
	needsConsumer bool

	// name is the plugin that logs attribute the step to, headers enables the RateLimit response headers, and byBody
	// tells Explain that the reservation depends on the request body.
	name            string
	headers, byBody bool
}

// budgetUse says whether a step charges the budgets of API keys.
type budgetUse uint8

const (
	noBudgets budgetUse = iota
	alsoBudgets
	// onlyBudgets means that the step has no other purpose.
	onlyBudgets
)

// buildUsageQuota returns the builder for one stage. It builds no step if no limit can apply at that stage.
func buildUsageQuota(stage quota.Stage) func(*Env, *config.API, *config.Endpoint) (Step, error) {
	return func(env *Env, d *config.API, e *config.Endpoint) (Step, error) {
		afterAuth := stage == quota.AfterAuth
		if e.Free || (e.ShowsUsage && afterAuth) {
			return nil, nil
		}

		route, cost := chargedRoute(env, d, e), e.Plugins.UsageCost
		q := &usageQuota{
			env:       env,
			needs:     route.Needs(stage),
			failsOpen: d.AdmitsUndecided(e),
			name:      config.PluginUsageQuota,
			headers:   showsLimits(d, e),
			byBody:    d.Plugins.LLM != nil || (cost != nil && cost.ReadsBody()),
		}
		if route.Endpoint != "" && !hasLimits(d.Plugins.UsageQuota) {
			q.name = config.PluginEndpointUsageQuota
		}
		if afterAuth && route.Products != charge.ProductsIgnore {
			q.consumers = env.consumers
			q.needsConsumer = env.consumers.needsConsumer(e)
		}

		// The chain measures the cost just before its first quota step, so caps need one even without other limits.
		measuresForCaps := afterAuth && cost != nil && failsOver(d, e) && d.Proxy(e).HasCaps()
		isNeeded := len(q.needs.Limits) > 0 || q.consumers != nil || measuresForCaps
		hasKeys := afterAuth && d.Plugins.APIKey != nil
		switch {
		case isNeeded && hasKeys:
			q.budgets = alsoBudgets
		case hasKeys:
			q.budgets = onlyBudgets
		case !isNeeded:
			return nil, nil
		}
		return q, nil
	}
}

// chargedRoute describes an endpoint to package charge.
func chargedRoute(env *Env, d *config.API, e *config.Endpoint) *charge.Route {
	own := config.API{Plugins: d.Plugins, Endpoints: []config.Endpoint{*e}}
	route := &charge.Route{API: d.Key, Limits: own.AllLimits(), Products: env.consumers.quotas()}
	if hasLimits(e.Plugins.UsageQuota) {
		route.Endpoint = e.RouteID()
	}
	if d.Plugins.LLM != nil {
		route.Dollars = true
		route.LLMWait = d.Plugins.LLM.Wait
	}

	if cost := e.Plugins.UsageCost; cost != nil {
		route.Units = uint32(cost.Units)
		route.Statuses = cost.Statuses
		if cost.SettleHeader != "" || cost.SettleFrom != nil {
			route.Pricing = charge.Variable
		}
	}

	switch {
	case e.ShowsUsage:
		route.Handler = charge.UsagePage
	case e.Plugins.Mock != nil:
		route.Handler = charge.StaticResponse
	case failsOver(d, e):
		route.Pricing = charge.Variable
	}
	return route
}

func hasLimits(q *config.UsageQuota) bool { return q != nil && len(q.Limits) > 0 }

// failsOver reports whether an endpoint's requests try their targets in order.
func failsOver(d *config.API, e *config.Endpoint) bool {
	backend := d.Proxy(e)
	return backend != nil && backend.Overflows() && reachesBackend(e)
}

// showsLimits reports whether an endpoint's responses have the RateLimit headers.
func showsLimits(d *config.API, e *config.Endpoint) bool {
	if e.RateLimitHeaders != nil {
		return *e.RateLimitHeaders
	}
	hasHeaders := func(q *config.UsageQuota) bool { return q != nil && q.Headers }
	return hasHeaders(d.Plugins.UsageQuota) || hasHeaders(e.Plugins.UsageQuota)
}

var errExceedsBurst = errors.New("the request costs more than a token bucket's burst, so it can never pass")

// countsProduct reports whether product quotas apply to the request at this stage.
func (q *usageQuota) countsProduct(c *Exchange) bool {
	return q.needs.Request.Stage == quota.AfterAuth && c.product != nil && c.product.Counts
}

// hasBudget reports whether the request's key has a budget that this stage must charge.
func (q *usageQuota) hasBudget(c *Exchange) bool {
	if q.budgets == noBudgets {
		return false
	}
	key := c.Key()
	return key != nil && key.Budget() > 0
}

// ignores reports whether the step has nothing to do with a request.
func (q *usageQuota) ignores(c *Exchange) bool { return q.budgets == onlyBudgets && !q.hasBudget(c) }

func (q *usageQuota) Serve(c *Exchange) (responded bool, err error) {
	if q.ignores(c) {
		return false, nil
	}
	if q.needsConsumer && c.Consumer == nil {
		c.accounting().outcome = charge.OverOwnLimit
		c.Cause = errNoPayer
		return false, apierror.InsufficientBalance
	}

	admitted := true
	if len(q.needs.Limits) > 0 || q.countsProduct(c) || q.hasBudget(c) { // otherwise it is in none of the products
		admitted, err = q.take(c, q.needs)
	}

	// The consumer may have moved to a product while the request was being decided. Its count may then have
	// been carried over without this request, so count the request against the product separately.
	if admitted && q.consumers != nil && q.consumers.followMove(c) && q.countsProduct(c) {
		admitted, err = q.take(c, q.needs.ProductOnly())
	}

	if admitted && q.needs.Request.Stage == quota.AfterAuth && c.accounts != nil {
		c.accounts.charge.Reach(charge.PassedLimits)
	}
	return false, err
}

// take decides the request. If the request fails open, take returns false and a nil error.
func (q *usageQuota) take(c *Exchange, needs *charge.Needs) (admitted bool, err error) {
	n := c.accounting()
	n.steps[needs.Request.Stage] = q
	n.charge.Ask(&n.request, needs, q.payer(c))

	v, err := c.decide(q.env, needs, needs.LLMWait)
	if v.Admitted && n.request.Waited {
		if err := c.retake(needs.Request.Stage); err != nil {
			return false, err
		}
	}

	if q.headers {
		n.charge.Standings = q.env.Quota.Standings(&n.request, n.charge.Standings)
	}
	if v.Shadowed {
		c.Shadowed = true
		q.env.Shadowed.Inc()
	}

	switch {
	case err != nil:
		return false, q.undecided(c, needs, err)
	case !v.Admitted:
		return false, q.reject(c, &v)
	}
	return true, nil
}

func (q *usageQuota) payer(c *Exchange) charge.Payer {
	payer := charge.Payer{Caller: c, Budget: q.hasBudget(c)}
	if q.countsProduct(c) {
		payer.Product = c.product.Key
		payer.ProductCaller = (*productCaller)(c)
		payer.HasAllowance = c.product.HasAllowance
		payer.QueuesForSlot = c.product.RequestsWait
	}
	return payer
}

// undecided returns the error for a request without a verdict, or nil if it fails open.
func (q *usageQuota) undecided(c *Exchange, needs *charge.Needs, err error) error {
	n := c.accounts
	beyondAPI := n.request.Budget || (q.countsProduct(c) && c.product.Rejects)
	switch {
	case endsWait(err):
		return err
	case errors.Is(err, quota.ErrAwaitsRegions): // onUnavailable applies only to the local cluster
		c.RetryAfter = 1
	case q.failsOpen && !beyondAPI: // and only to the API's limits
		q.env.Admitted.Inc()
		n.charge.FailOpen(needs)
		n.undecided = err
		return nil
	}

	c.Cause = err
	return apierror.QuotaUndecided
}

// reject returns the error for a request that a verdict rejects.
func (q *usageQuota) reject(c *Exchange, v *quota.Verdict) error {
	c.accounts.outcome = charge.RejectedBy(v)
	q.noteExceeded(c, v)
	if v.Reason != quota.Reconfigured {
		q.noteShortfall(c, v)
	} else if c.LLM != nil {
		c.LLM.shortfall = "the configuration changed while the request was waiting; retry it"
	}

	isBudget := v.By != nil && v.By.IsBudget()
	needsTopUp := v.Reason == quota.UsedUp && (v.Insufficient || isBudget)
	if v.Reason == quota.ExceedsBurst {
		c.Cause = errExceedsBurst
	} else if !needsTopUp {
		c.RetryAfter = wholeSeconds(v.RetryAfter)
	}

	switch {
	case v.Insufficient:
		return apierror.InsufficientBalance
	case isBudget:
		return apierror.BudgetExhausted
	case v.Scope == quota.ScopeEndpoint:
		c.By = config.PluginEndpointUsageQuota
	case v.Scope == quota.ScopeProduct:
		c.By = config.PluginUsageQuota
	}
	c.LimitScope = v.Scope
	q.env.OverQuota(c.ProductKey(), v.Scope)
	return apierror.QuotaExceeded
}

// wholeSeconds rounds up, so that a client that waits this long reaches the next window.
func wholeSeconds(d time.Duration) int64 {
	return max(1, int64((d+time.Second-1)/time.Second))
}

// claimNames returns the claims needed for quotas and for identifying consumers.
func claimNames(d *config.API, s *consumers) []string {
	names := append(s.claimNames(), quotaClaims(d.AllLimits())...)
	if limitsUsage(d) && slices.ContainsFunc(d.Endpoints, func(e config.Endpoint) bool { return e.ShowsUsage }) {
		names = append(names, issuerClaim, subjectClaim)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// quotaClaims returns the claims that limits use to identify callers or their plans.
func quotaClaims(limits []quota.Limit) (names []string) {
	for _, c := range limits {
		if claim, ok := c.By.Claim(); ok {
			names = append(names, claim)
		}
		if c.PlanClaim != "" {
			names = append(names, c.PlanClaim)
		}
	}
	return names
}
