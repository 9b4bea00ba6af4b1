package plugin

import (
	"errors"
	"slices"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Quota decides whether calls are within their quotas. Its methods may be called at the same
// time.
type Quota interface {
	// Take counts a call on the conditions of its domain and endpoint at its stage, and decides
	// whether they admit the call. It blocks until there is a decision, or until the configured
	// wait is over. After an error, it is unknown whether the call was counted.
	Take(*quota.Request) (quota.Verdict, error)
	// Standings appends the state of these conditions for the caller. It does not block.
	Standings(*quota.Request, []quota.Standing) []quota.Standing
	// UseSignature marks a signature with this timestamp as used. It returns false if the signature was
	// already used or is not acceptable. It blocks like Take.
	UseSignature(domain string, signature []byte, at time.Time) (bool, error)
}

// usageQuota is USAGE_QUOTA and ENDPOINT_USAGE_QUOTA at one stage: before or after
// authentication. After authentication, it is also the quotas of products: one decision covers all.
type usageQuota struct {
	quota Quota
	// request is the template for the calls to quota; the caller and the product are missing. Its
	// domain is empty if no quota of the domain applies. Its endpoint is empty if the endpoint has no
	// quota of its own, so that the calls of such endpoints are counted together.
	request quota.Request
	// settles is true if the response reports the cost of a call. The response then settles all
	// reservations of the call.
	settles bool
	// byBody is true if the request body decides how many units the call reserves.
	byBody bool
	// admit is true if calls pass when Quota returns an error.
	admit              bool
	admitted, shadowed Counter
	rejected           func(product string, level quota.Level)
	// headers is true if responses have RateLimit headers.
	headers bool
	// ofDomain is true if the domain has a quota, or if only products have one.
	ofDomain bool
	// limits are the conditions of this stage. Only Explain uses them.
	limits []quota.Limit
	// consumers is set after authentication if a product with quotas includes the API.
	consumers *consumers
}

// buildUsageQuota builds the step of one stage. There is no step if no conditions can apply there.
func buildUsageQuota(stage quota.Stage) func(*Env, *catalog.Domain, *catalog.Endpoint) (Step, error) {
	return func(env *Env, d *catalog.Domain, e *catalog.Endpoint) (Step, error) {
		mine := catalog.Domain{Plugins: d.Plugins, Endpoints: []catalog.Endpoint{*e}}
		q := &usageQuota{
			quota: env.Quota, request: quota.Request{Stage: stage},
			admit: d.AdmitsUndecided(e), admitted: env.Admitted, shadowed: env.Shadowed, rejected: env.OverQuota,
		}
		counts, rejects := env.consumers.quotas()
		if counts && stage == quota.AfterAuth {
			q.consumers = env.consumers
		}
		later := rejects && stage == quota.BeforeAuth // a later stage may refuse a call that this stage has counted
		for _, c := range mine.AllLimits() {
			if c.InFlight { // for CONCURRENCY
				continue
			}
			q.request.Domain = d.Key
			switch {
			case c.AfterAuth == (stage == quota.AfterAuth):
				q.limits = append(q.limits, c)
			case c.AfterAuth && !c.Shadow:
				later = true
			}
		}
		if len(q.limits) == 0 && (stage == quota.BeforeAuth || !counts) {
			return nil, nil
		}
		for _, of := range []*catalog.UsageQuota{d.Plugins.UsageQuota, e.Plugins.UsageQuota} {
			q.headers = q.headers || of != nil && of.Headers
		}
		q.ofDomain = d.Plugins.UsageQuota != nil && len(d.Plugins.UsageQuota.Beans) > 0
		if of := e.Plugins.UsageQuota; of != nil && len(of.Beans) > 0 {
			q.request.Endpoint = e.ID()
		} else {
			q.ofDomain = true
		}
		if cost := e.Plugins.UsageCost; cost != nil {
			q.request.Units = uint32(cost.Units)
			q.settles = cost.SettleHeader != "" || cost.SettleFrom != nil
			q.byBody = cost.ReadsBody()
		}
		q.request.Reserve = q.settles || later
		return q, nil
	}
}

// countsProduct reports whether the quotas of a product count the call at this stage.
func (q *usageQuota) countsProduct(c *Exchange) bool {
	return q.request.Stage == quota.AfterAuth && c.product != nil && c.product.Counts
}

func (q *usageQuota) Serve(c *Exchange) (responded bool, err error) {
	admitted := true
	if len(q.limits) > 0 || q.countsProduct(c) { // otherwise, this stage counts only the consumers of products
		admitted, err = q.take(c, true)
	}
	// If the consumer moved to a product while the request was being decided, the count may have been carried over
	// without this request, so the product counts it separately.
	if admitted && q.consumers != nil && q.consumers.followMove(c) && q.countsProduct(c) {
		admitted, err = q.take(c, false)
	}
	if admitted {
		q.settle(c)
	}
	return false, err
}

// take counts the request against the limits of its product and, if withAPI is set, of its API. admitted is false
// without an error if the request fails open.
func (q *usageQuota) take(c *Exchange, withAPI bool) (admitted bool, err error) {
	byProduct := q.countsProduct(c)
	n := c.accounting()
	if n.request = q.request; !withAPI {
		n.request.Domain, n.request.Endpoint = "", ""
	}
	n.request.Caller, n.request.Receipt = c, &n.receipt
	if byProduct {
		n.request.Product, n.request.ProductCaller = c.product.Key, (*productCaller)(c)
	}
	if n.bill.units > 0 {
		n.request.Units = uint32(n.bill.units)
	}
	v, err := q.quota.Take(&n.request)
	if q.headers {
		n.standings = q.quota.Standings(&n.request, n.standings)
	}
	if v.Shadowed {
		c.Shadowed = true
		q.shadowed.Inc()
	}
	switch {
	case errors.Is(err, quota.ErrAwaitsRegions): // onUnavailable applies only to the local cluster
		c.Cause, c.RetryAfter = err, 1
		return false, apierror.QuotaUndecided
	case err != nil && q.admit && !(byProduct && c.product.Rejects): // onUnavailable speaks for the domain only
		q.admitted.Inc()
		return false, nil
	case err != nil:
		c.Cause = err
		return false, apierror.QuotaUndecided
	}
	c.Units = int64(n.request.Cost())
	n.bill.reserved, n.billed = c.Units, c.Units
	if !v.Admitted {
		c.refund(v.ByCaller)
		c.RetryAfter = wholeSeconds(v.RetryAfter)
		switch c.Level = v.Level; c.Level {
		case quota.OfEndpoint:
			c.By = catalog.PluginEndpointUsageQuota
		case quota.OfProduct:
			c.By = catalog.PluginUsageQuota
		}
		q.rejected(c.ProductKey(), v.Level)
		return false, apierror.QuotaExceeded
	}
	if v.Reservation != nil {
		n.reserved = append(n.reserved, v.Reservation)
	}
	return true, nil
}

// settle charges what the earlier stage has reserved, unless the response will report the cost: no
// later quota can refuse the call.
func (q *usageQuota) settle(c *Exchange) {
	if q.request.Stage == quota.AfterAuth && !q.settles {
		c.SettleUnits(c.Units)
	}
}

// refund gives back the units of earlier conditions after a later condition has refused the call.
// If a response was to report the cost, the call costs nothing.
func (c *Exchange) refund(byCaller bool) {
	n := c.accounting()
	if n.bill.metered {
		c.SettleUnits(0)
		return
	}
	for _, r := range n.reserved {
		r.Refund(byCaller)
		n.receipt.Clear() // a refund already corrects the usage records
	}
	n.reserved = n.reserved[:0]
}

// hasReserved reports whether the call has reservations that are not settled.
func (c *Exchange) hasReserved() bool { return c.accounts != nil && len(c.accounts.reserved) > 0 }

// SettleUnits charges the real cost of the call. It does nothing if the call is already settled.
func (c *Exchange) SettleUnits(units int64) {
	if !c.hasReserved() {
		return
	}
	for _, r := range c.accounts.reserved {
		r.Settle(uint64(units))
	}
	c.accounts.reserved, c.accounts.billed = c.accounts.reserved[:0], units
}

// wholeSeconds rounds up, so that a client that waits this long finds a new window.
func wholeSeconds(d time.Duration) int64 {
	return max(1, int64((d+time.Second-1)/time.Second))
}

// claimNames lists the claims that decide about calls: those of the quotas, and those that name a
// consumer.
func claimNames(d *catalog.Domain, s *consumers) []string {
	names := append(s.claimNames(), quotaClaims(d.AllLimits())...)
	slices.Sort(names)
	return slices.Compact(names)
}

// quotaClaims lists the claims that identify callers to conditions, or name their plans.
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
