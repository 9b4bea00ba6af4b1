package plugin

import (
	"errors"
	"slices"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Quota decides whether requests are within their quotas. It must be safe for concurrent use.
type Quota interface {
	// Take counts a request against the limits that apply at its stage, and decides whether to admit it. It
	// blocks until there is a decision or the configured timeout expires. After an error, the request may or
	// may not have been counted.
	Take(*quota.Request) (quota.Verdict, error)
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
	quota Quota
	// request is a template that lacks only the caller and product. Its Domain is empty if none of the API's
	// quotas apply. Its Endpoint is empty if the endpoint has no quota, so that all such endpoints are counted
	// together.
	request quota.Request
	// settles is true if the cost depends on the response, in which case that cost settles all the request's
	// reservations.
	settles bool
	// waits is true if one of the API's concurrency limits lets requests queue.
	waits bool
	// byBody is true if the reservation depends on the request body.
	byBody bool
	// admit is true if requests fail open when Quota returns an error.
	admit              bool
	admitted, shadowed Counter
	rejected           func(product string, level quota.Level)
	// headers enables the RateLimit response headers.
	headers bool
	// ofDomain is true if there is an API-level quota, or if the only quotas are product quotas.
	ofDomain bool
	// limits lists this stage's limits.
	limits []quota.Limit
	// consumers is only set for the stage after authentication, and only if a product with quotas includes the
	// API.
	consumers *consumers
	// needsConsumer is true if a prepaid product sells the endpoint. Only Explain uses usage, which may be nil.
	needsConsumer bool
	usage         Usage
}

// buildUsageQuota returns the builder for one stage. It builds no step if no limit can apply at that stage.
func buildUsageQuota(stage quota.Stage) func(*Env, *config.Domain, *config.Endpoint) (Step, error) {
	return func(env *Env, d *config.Domain, e *config.Endpoint) (Step, error) {
		if e.Free || e.ShowsUsage && stage == quota.AfterAuth {
			return nil, nil
		}
		mine := config.Domain{Plugins: d.Plugins, Endpoints: []config.Endpoint{*e}}
		q := &usageQuota{
			quota: env.Quota, request: quota.Request{API: d.Key, Stage: stage},
			admit: d.AdmitsUndecided(e), admitted: env.Admitted, shadowed: env.Shadowed, rejected: env.OverQuota,
		}
		counts, rejects := env.consumers.quotas()
		if counts && stage == quota.AfterAuth {
			q.consumers, q.needsConsumer, q.usage = env.consumers, env.consumers.needsConsumer(e), env.Usage
		}
		later := rejects && stage == quota.BeforeAuth // a later stage may reject a request that this one has counted
		q.request.OnlyStage = stage == quota.AfterAuth || !counts
		for _, c := range mine.AllLimits() {
			q.waits = q.waits || c.InFlight && c.Wait > 0
			if c.InFlight || c.IsCap() { // handled by CONCURRENCY and by overflow
				continue
			}
			q.request.Domain = d.Key
			if c.AfterAuth == (stage == quota.AfterAuth) {
				q.limits = append(q.limits, c)
			} else {
				q.request.OnlyStage = false
				later = later || c.AfterAuth && !c.Shadow
			}
		}
		backend := d.Proxy(e)
		overflows := backend != nil && backend.Overflows() && reachesBackend(e)
		// The chain measures the cost just before its first quota step, so caps need one even without other limits.
		measures := overflows && e.Plugins.UsageCost != nil && backend.HasCaps()
		if len(q.limits) == 0 && (stage == quota.BeforeAuth || !counts && !measures) {
			return nil, nil
		}
		for _, of := range []*config.UsageQuota{d.Plugins.UsageQuota, e.Plugins.UsageQuota} {
			q.headers = q.headers || of != nil && of.Headers
		}
		if e.RateLimitHeaders != nil {
			q.headers = *e.RateLimitHeaders
		}
		q.ofDomain = d.Plugins.UsageQuota != nil && len(d.Plugins.UsageQuota.Beans) > 0
		if of := e.Plugins.UsageQuota; of != nil && len(of.Beans) > 0 {
			q.request.Endpoint = e.RouteID()
		} else {
			q.ofDomain = true
		}
		if cost := e.Plugins.UsageCost; cost != nil {
			q.request.Units = uint32(cost.Units)
			q.settles = cost.SettleHeader != "" || cost.SettleFrom != nil
			q.byBody = cost.ReadsBody()
		}
		q.settles = q.settles || overflows // the request is free if no target takes it
		if e.ShowsUsage {                  // the request skips the later stage without being counted for it
			q.request.OnlyStage, later = false, false
		}
		q.request.Reserve, q.request.Provisional = q.settles || later, later
		return q, nil
	}
}

var errExceedsBurst = errors.New("the request costs more than a token bucket's burst, so it can never pass")

// countsProduct reports whether product quotas apply to the request at this stage.
func (q *usageQuota) countsProduct(c *Exchange) bool {
	return q.request.Stage == quota.AfterAuth && c.product != nil && c.product.Counts
}

func (q *usageQuota) Serve(c *Exchange) (responded bool, err error) {
	if q.needsConsumer && c.Consumer == nil {
		c.refund(true)
		c.Cause = errNoPayer
		return false, apierror.InsufficientBalance
	}
	admitted := true
	if len(q.limits) > 0 || q.countsProduct(c) { // otherwise only product quotas exist here, and none applies
		admitted, err = q.take(c, true)
	}
	// The consumer may have moved to a product while the request was being decided. Its count may then have
	// been carried over without this request, so count the request against the product separately.
	if admitted && q.consumers != nil && q.consumers.followMove(c) && q.countsProduct(c) {
		admitted, err = q.take(c, false)
	}
	if admitted {
		q.settle(c)
	}
	return false, err
}

// take counts the request against its product's limits and, if withAPI is set, against the API's limits. If the
// request fails open, take returns false and a nil error.
func (q *usageQuota) take(c *Exchange, withAPI bool) (admitted bool, err error) {
	byProduct := q.countsProduct(c)
	n := c.accounting()
	if n.request = q.request; !withAPI {
		n.request.Domain, n.request.Endpoint = "", ""
	}
	n.request.Caller, n.request.Receipt = c, &n.receipt
	if byProduct {
		n.request.Product, n.request.ProductCaller = c.product.Key, (*productCaller)(c)
		n.awaitsSlot = c.product.HasAllowance && (q.waits || c.product.RequestsWait)
	}
	if n.awaitsSlot {
		n.request.Reserve, n.request.Provisional = true, true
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
	case err != nil && q.admit && !(byProduct && c.product.Rejects): // onUnavailable doesn't cover product quotas
		q.admitted.Inc()
		n.bill.undecided = err
		return false, nil
	case err != nil:
		c.Cause = err
		return false, apierror.QuotaUndecided
	}
	c.Units = int64(n.request.Cost())
	n.bill.reserved, n.billed = c.Units, c.Units
	if !v.Admitted {
		c.refund(v.ByCaller)
		if v.Insufficient { // waiting doesn't help, so there is no Retry-After
			return false, apierror.InsufficientBalance
		}
		if c.RetryAfter = wholeSeconds(v.RetryAfter); v.ExceedsBurst {
			c.Cause, c.RetryAfter = errExceedsBurst, 0
		}
		switch c.Level = v.Level; c.Level {
		case quota.OfEndpoint:
			c.By = config.PluginEndpointUsageQuota
		case quota.OfProduct:
			c.By = config.PluginUsageQuota
		}
		q.rejected(c.ProductKey(), v.Level)
		return false, apierror.QuotaExceeded
	}
	if v.Payment != nil {
		n.payment = v.Payment
	}
	if v.Reservation != nil {
		if q.settles && n.request.Provisional {
			n.settleCounted() // those of the earlier stage
			n.counted = v.Reservation.Split()
		}
		n.reserved = append(n.reserved, v.Reservation)
	}
	return true, nil
}

// settle charges the reservations now that no quota can reject the request, unless it may still have to queue.
func (q *usageQuota) settle(c *Exchange) {
	if q.request.Stage != quota.AfterAuth || c.accounts == nil {
		return
	}
	c.accounts.awaitsCost = q.settles
	if !c.accounts.awaitsSlot {
		c.settleKnown()
	}
}

// settleKnown charges the reservations whose cost doesn't depend on the response.
func (c *Exchange) settleKnown() {
	c.accounts.settleCounted()
	if !c.accounts.awaitsCost {
		c.SettleUnits(c.Units)
	}
}

// settleCounted charges the limits that count requests. The receiver may be nil.
func (n *accounting) settleCounted() {
	if n != nil && n.counted != nil {
		n.counted.Settle(1)
		n.counted = nil
	}
}

// pay charges the balance, if it is the payer, for a request that was served. Any other request is free. The receiver may
// be nil.
func (n *accounting) pay() {
	if n == nil || n.payment == nil {
		return
	}
	units := uint64(0)
	if n.bill.reached {
		units = uint64(n.billed)
	}
	n.payment.Settle(units)
	n.payment = nil
}

// refund returns the units taken by earlier limits after a later limit has rejected the request. If the
// response was supposed to report the cost, the request is free.
func (c *Exchange) refund(byCaller bool) {
	n := c.accounting()
	if n.counted != nil {
		n.counted.Refund(byCaller)
		n.counted = nil
		n.receipt.Clear()
	}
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

// hasReserved reports whether the request has unsettled reservations.
func (c *Exchange) hasReserved() bool { return c.accounts != nil && len(c.accounts.reserved) > 0 }

// SettleUnits charges the request's actual cost. It does nothing if the request is already settled.
func (c *Exchange) SettleUnits(units int64) {
	if !c.hasReserved() {
		return
	}
	for _, r := range c.accounts.reserved {
		r.Settle(uint64(units))
	}
	c.accounts.reserved, c.accounts.billed = c.accounts.reserved[:0], units
}

// wholeSeconds rounds up, so that a client that waits this long reaches the next window.
func wholeSeconds(d time.Duration) int64 {
	return max(1, int64((d+time.Second-1)/time.Second))
}

// claimNames returns the claims needed for quotas and for identifying consumers.
func claimNames(d *config.Domain, s *consumers) []string {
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
