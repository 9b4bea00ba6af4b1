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
	UseSignature(api string, signature []byte, at time.Time) (bool, error)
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
	return func(env *Env, api *config.API, endpoint *config.Endpoint) (Step, error) {
		afterAuth := stage == quota.AfterAuth
		if endpoint.Free || (endpoint.ShowsUsage && afterAuth) {
			return nil, nil
		}

		route := chargedRoute(env, api, endpoint)
		cost := endpoint.Plugins.UsageCost
		q := &usageQuota{
			env:       env,
			needs:     route.Needs(stage),
			failsOpen: api.AdmitsUndecided(endpoint),
			name:      config.PluginUsageQuota,
			headers:   showsLimits(api, endpoint),
			byBody:    api.Plugins.LLM != nil || (cost != nil && cost.ReadsBody()),
		}
		if route.Endpoint != "" && !hasLimits(api.Plugins.UsageQuota) {
			q.name = config.PluginEndpointUsageQuota
		}
		if afterAuth && route.Products != charge.ProductsIgnore {
			q.consumers = env.consumers
			q.needsConsumer = env.consumers.needsConsumer(endpoint)
		}

		// The chain measures the cost just before its first quota step, so caps need one even without other limits.
		measuresForCaps := afterAuth && cost != nil && failsOver(api, endpoint) && api.Proxy(endpoint).HasCaps()
		isNeeded := len(q.needs.Limits) > 0 || q.consumers != nil || measuresForCaps
		hasKeys := afterAuth && api.Plugins.APIKey != nil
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
func chargedRoute(env *Env, api *config.API, endpoint *config.Endpoint) *charge.Route {
	narrowed := config.API{Plugins: api.Plugins, Endpoints: []config.Endpoint{*endpoint}}
	route := &charge.Route{API: api.Key, Limits: narrowed.AllLimits(), Products: env.consumers.quotas()}
	if hasLimits(endpoint.Plugins.UsageQuota) {
		route.Endpoint = endpoint.RouteID()
	}
	if api.Plugins.LLM != nil {
		route.Dollars = true
		route.LLMWait = api.Plugins.LLM.Wait
	}

	if cost := endpoint.Plugins.UsageCost; cost != nil {
		route.Units = uint32(cost.Units)
		route.Statuses = cost.Statuses
		if cost.SettleHeader != "" || cost.SettleFrom != nil {
			route.Pricing = charge.Variable
		}
	}

	switch {
	case endpoint.ShowsUsage:
		route.Handler = charge.UsagePage
	case endpoint.Plugins.Mock != nil:
		route.Handler = charge.StaticResponse
	case failsOver(api, endpoint):
		route.Pricing = charge.Variable
	}
	return route
}

func hasLimits(q *config.UsageQuota) bool { return q != nil && len(q.Limits) > 0 }

// failsOver reports whether an endpoint's requests try their targets in order.
func failsOver(api *config.API, endpoint *config.Endpoint) bool {
	backend := api.Proxy(endpoint)
	return backend != nil && backend.FailsOver() && reachesBackend(endpoint)
}

// showsLimits reports whether an endpoint's responses have the RateLimit headers.
func showsLimits(api *config.API, endpoint *config.Endpoint) bool {
	if endpoint.RateLimitHeaders != nil {
		return *endpoint.RateLimitHeaders
	}
	hasHeaders := func(q *config.UsageQuota) bool { return q != nil && q.Headers }
	return hasHeaders(api.Plugins.UsageQuota) || hasHeaders(endpoint.Plugins.UsageQuota)
}

var errExceedsBurst = errors.New("the request costs more than a token bucket's burst, so it can never pass")

// countsProduct reports whether product quotas apply to the request at this stage.
func (q *usageQuota) countsProduct(e *Exchange) bool {
	return q.needs.Request.Stage == quota.AfterAuth && e.product != nil && e.product.Counts
}

// hasBudget reports whether the request's key has a budget that this stage must charge.
func (q *usageQuota) hasBudget(e *Exchange) bool {
	if q.budgets == noBudgets {
		return false
	}
	key := e.Key()
	return key != nil && key.Budget() > 0
}

// ignores reports whether the step has nothing to do with a request.
func (q *usageQuota) ignores(e *Exchange) bool { return q.budgets == onlyBudgets && !q.hasBudget(e) }

func (q *usageQuota) Serve(e *Exchange) (responded bool, err error) {
	if q.ignores(e) {
		return false, nil
	}
	if q.needsConsumer && e.Consumer == nil {
		e.accounting().outcome = charge.OverOwnLimit
		e.Cause = errNoPayer
		return false, apierror.InsufficientBalance
	}

	admitted := true
	if len(q.needs.Limits) > 0 || q.countsProduct(e) || q.hasBudget(e) { // otherwise it is in none of the products
		admitted, err = q.take(e, q.needs)
	}

	// The consumer may have moved to a product while the request was being decided. Its count may then have
	// been carried over without this request, so count the request against the product separately.
	if admitted && q.consumers != nil {
		moved := q.consumers.followMove(e)
		if moved && q.countsProduct(e) {
			admitted, err = q.take(e, q.needs.ProductOnly())
		}
	}

	if admitted && q.needs.Request.Stage == quota.AfterAuth && e.state != nil {
		e.state.accounts.charge.Reach(charge.PassedLimits)
	}
	return false, err
}

// take decides the request. If the request fails open, take returns false and a nil error.
func (q *usageQuota) take(e *Exchange, needs *charge.Needs) (admitted bool, err error) {
	accounts := e.accounting()
	accounts.steps[needs.Request.Stage] = q
	accounts.charge.Ask(&accounts.request, needs, q.payer(e))

	v, err := e.decide(q.env, needs, needs.LLMWait)
	if v.Admitted && accounts.request.Waited {
		if err := e.retake(needs.Request.Stage); err != nil {
			return false, err
		}
	}

	if q.headers {
		accounts.charge.Standings = q.env.Quota.Standings(&accounts.request, accounts.charge.Standings)
	}
	if v.Shadowed {
		e.Shadowed = true
		q.env.Shadowed.Inc()
	}

	switch {
	case err != nil:
		return false, q.undecided(e, needs, err)
	case !v.Admitted:
		return false, q.reject(e, &v)
	}
	return true, nil
}

func (q *usageQuota) payer(e *Exchange) charge.Payer {
	payer := charge.Payer{Caller: e, Budget: q.hasBudget(e)}
	if q.countsProduct(e) {
		payer.Product = e.product.Key
		payer.ProductCaller = (*productCaller)(e)
		payer.HasAllowance = e.product.HasAllowance
		payer.QueuesForSlot = e.product.RequestsWait
	}
	return payer
}

// undecided returns the error for a request without a verdict, or nil if it fails open.
func (q *usageQuota) undecided(e *Exchange, needs *charge.Needs, err error) error {
	accounts := &e.state.accounts
	beyondAPI := accounts.request.Budget || (q.countsProduct(e) && e.product.Rejects)
	switch {
	case endsWait(err):
		return err
	case errors.Is(err, quota.ErrAwaitsRegions): // onUnavailable applies only to the local cluster
		e.RetryAfter = 1
	case q.failsOpen && !beyondAPI: // and only to the API's limits
		q.env.Admitted.Inc()
		accounts.charge.FailOpen(needs)
		accounts.undecided = err
		return nil
	}

	e.Cause = err
	return apierror.QuotaUndecided
}

// reject returns the error for a request that a verdict rejects.
func (q *usageQuota) reject(e *Exchange, v *quota.Verdict) error {
	e.state.accounts.outcome = charge.RejectedBy(v)
	q.noteExceeded(e, v)
	if v.Reason != quota.Reconfigured {
		q.noteShortfall(e, v)
	} else if e.LLM != nil {
		e.LLM.shortfall = "the configuration changed while the request was waiting; retry it"
	}

	isBudget := v.By != nil && v.By.IsBudget()
	needsTopUp := v.Reason == quota.UsedUp && (v.Insufficient || isBudget)
	if v.Reason == quota.ExceedsBurst {
		e.Cause = errExceedsBurst
	} else if !needsTopUp {
		e.RetryAfter = wholeSeconds(v.RetryAfter)
	}

	switch {
	case v.Insufficient:
		return apierror.InsufficientBalance
	case isBudget:
		return apierror.BudgetExhausted
	case v.Scope == quota.ScopeEndpoint:
		e.By = config.PluginEndpointUsageQuota
	case v.Scope == quota.ScopeProduct:
		e.By = config.PluginUsageQuota
	}
	e.LimitScope = v.Scope
	q.env.OverQuota(e.ProductKey(), v.Scope)
	return apierror.QuotaExceeded
}

// wholeSeconds rounds up, so that a client that waits this long reaches the next window.
func wholeSeconds(d time.Duration) int64 {
	return max(1, int64((d+time.Second-1)/time.Second))
}

// claimNames returns the claims needed for quotas and for identifying consumers.
func claimNames(api *config.API, s *consumers) []string {
	names := append(s.claimNames(), quotaClaims(api.AllLimits())...)
	if limitsUsage(api) && slices.ContainsFunc(api.Endpoints, func(e config.Endpoint) bool { return e.ShowsUsage }) {
		names = append(names, issuerClaim, subjectClaim)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// quotaClaims returns the claims that limits use to identify callers or their plans.
func quotaClaims(limits []quota.Limit) (names []string) {
	for _, limit := range limits {
		if claim, ok := limit.By.Claim(); ok {
			names = append(names, claim)
		}
		if limit.PlanClaim != "" {
			names = append(names, limit.PlanClaim)
		}
	}
	return names
}
