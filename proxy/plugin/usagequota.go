package plugin

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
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
	// settles is true if the response reports the cost, in which case that cost settles all the request's
	// reservations.
	settles bool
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
			if c.InFlight { // handled by CONCURRENCY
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
		if len(q.limits) == 0 && (stage == quota.BeforeAuth || !counts) {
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
		if e.ShowsUsage { // the request skips the later stage without being counted for it
			q.request.OnlyStage, later = false, false
		}
		q.request.Reserve, q.request.Provisional = q.settles || later, later
		return q, nil
	}
}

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
		c.RetryAfter = wholeSeconds(v.RetryAfter)
		switch c.Level = v.Level; c.Level {
		case quota.OfEndpoint:
			c.By = config.PluginEndpointUsageQuota
		case quota.OfProduct:
			c.By = config.PluginUsageQuota
		}
		q.rejected(c.ProductKey(), v.Level)
		return false, apierror.QuotaExceeded
	}
	if v.Reservation != nil {
		if q.settles && q.request.Provisional {
			n.counted = v.Reservation.Split()
		}
		n.reserved = append(n.reserved, v.Reservation)
	}
	return true, nil
}

// settle charges the earlier stage's reservations now that no quota can reject the request, unless the response
// will report the cost.
func (q *usageQuota) settle(c *Exchange) {
	if q.request.Stage != quota.AfterAuth {
		return
	}
	c.accounts.settleCounted()
	if !q.settles {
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

var (
	rateLimitPolicy = []byte("RateLimit-Policy")
	rateLimit       = []byte("RateLimit")
)

// addRateLimitHeaders adds the headers from draft-ietf-httpapi-ratelimit-headers-11. RateLimit-Policy lists the
// limits. RateLimit gives a lower bound on the remaining units, and omits limits whose state this node doesn't
// know.
func (c *Exchange) addRateLimitHeaders() {
	n := c.accounts
	if n == nil || len(n.standings) == 0 {
		return
	}
	n.policies, n.limits = n.policies[:0], n.limits[:0]
	for i := range n.standings {
		s := &n.standings[i]
		n.policies = appendItem(n.policies, s)
		n.policies = strconv.AppendUint(append(n.policies, ";q="...), s.Max, 10)
		n.policies = strconv.AppendInt(append(n.policies, ";w="...), windowSeconds(&s.Name), 10)
		if !s.Known {
			continue
		}
		n.limits = appendItem(n.limits, s)
		n.limits = strconv.AppendUint(append(n.limits, ";r="...), s.Remaining, 10)
		n.limits = strconv.AppendInt(append(n.limits, ";t="...), (s.ResetMillis+999)/1000, 10)
	}
	c.Response.Set(rateLimitPolicy, n.policies)
	if len(n.limits) > 0 {
		c.Response.Set(rateLimit, n.limits)
	}
}

// appendItem appends a limit's name as a structured list item. The name encodes the limit's level, its window
// and what it is keyed by.
func appendItem(b []byte, s *quota.Standing) []byte {
	if len(b) > 0 {
		b = append(b, ", "...)
	}
	b = append(b, '"')
	switch {
	case s.Level == quota.OfProduct:
		b = append(b, "product-"...)
	case s.Name.Endpoint == "":
		b = append(b, "domain-"...)
	default:
		b = append(b, "endpoint-"...)
	}
	if unit := s.Name.Period.Unit; unit != quota.NoUnit {
		b = append(b, unit.String()...)
	} else {
		b = append(strconv.AppendUint(b, uint64(s.Name.ResetSeconds), 10), 's')
	}
	if s.Name.Bucket {
		b = append(b, "-bucket"...)
	}
	if s.Name.By != quota.ByAll {
		b = append(b, '-')
		for _, ch := range []byte(s.Name.By) {
			if ch < ' ' || ch > '~' || ch == '"' || ch == '\\' {
				ch = '?'
			}
			b = append(b, ch)
		}
	}
	return append(b, '"')
}

// windowSeconds returns the length of a window, in seconds. A month counts as 30 days.
func windowSeconds(n *quota.LimitName) int64 {
	return int64(max(n.ResetSeconds, n.Period.Unit.Seconds()))
}

// Counters reads an API's quota counters. For a per-caller limit, the callback identifies the caller whose
// counter is read. The now result is the cluster time in milliseconds.
type Counters func(domain string, caller func(quota.By) []byte) (now int64, readings []quota.Reading, err error)

// Explain implements Step. It reads the counters without changing them.
func (q *usageQuota) Explain(c *Exchange) Finding {
	if q.needsConsumer && c.Consumer == nil {
		return reject(apierror.InsufficientBalance, errNoPayer.Error())
	}
	units := ""
	if n := q.request.Cost(); n > 1 {
		units = fmt.Sprintf(" as %d units", n)
	}
	if q.byBody {
		units += ", or as many units as its body asks for,"
	}
	byProduct := q.countsProduct(c)
	if len(q.limits) == 0 && !byProduct {
		return pass("no quota applies to this caller; a product's quotas apply only to its consumers")
	}
	if c.Counters == nil {
		return unknown("a real request counts" + units + " against " + q.describe(c) + ", and fails with error 20004 if any of them is exhausted")
	}
	f := forecast{api: q.request.API, units: uint64(q.request.Cost())}
	err := error(nil)
	if len(q.limits) > 0 {
		err = f.read(c, q.request.Domain, quotaCaller{Caller: c, request: c}, q.limits)
	}
	if byProduct && err == nil {
		err = f.read(c, c.product.Key, quotaCaller{(*productCaller)(c), c, c.product.Key}, nil)
	}
	if byProduct && err == nil && c.product.Prepaid && q.usage != nil {
		if insufficient, ok := f.addBalance(q.usage.Balance(c.product.Key, c.Consumer.ID)); ok {
			return insufficient
		}
	}
	switch {
	case err != nil:
		return unknown("a real request counts" + units + " against " + q.describe(c) + "; their current usage is unavailable: " + err.Error())
	case len(f.rejected) > 0:
		found := reject(apierror.QuotaExceeded, strings.Join(f.rejected, "; "))
		if f.retry > 0 {
			found.Response.Headers = map[string]string{"Retry-After": strconv.FormatInt(wholeSeconds(f.retry), 10)}
		}
		return found
	case len(f.open) > 0:
		return unknown("only a real request can show whether it is admitted" + units + " by " + strings.Join(f.open, ", "))
	case len(f.said) == 0: // the product's quotas were just removed
		return pass("no quota applies to this caller")
	}
	return pass("a real request counts" + units + " against " + strings.Join(f.said, "; "))
}

// quotaCaller identifies a caller for either the API's quotas or a product's quotas.
type quotaCaller struct {
	quota.Caller
	request *Exchange
	// product is the product's name, or empty for the API's quotas.
	product string
}

// limit returns the limit value for the caller's plan.
func (w quotaCaller) limit(limit *quota.Limit) uint64 {
	if len(limit.Plans) == 0 {
		return limit.Max
	}
	return limit.PlanLimit(w.CallerPlan(limit.PlanClaim))
}

// forecast predicts the quota decision for a request.
type forecast struct {
	api   string
	units uint64 // the request's cost
	// These lists describe the limits that would reject the request (rejected), the limits that might (open),
	// and all limits with known counters (said).
	rejected, open, said []string
	retry                time.Duration
	// allowance is set if a limit with then: prepaid applies.
	allowance *allowanceForecast
}

// read adds an API's or product's limits to the forecast. If the list of limits is nil, it adds every limit
// that has a counter and doesn't except the API.
func (f *forecast) read(c *Exchange, key string, who quotaCaller, only []quota.Limit) error {
	now, readings, err := c.Counters(key, who.CallerBy)
	if err != nil {
		return err
	}
	if only == nil {
		for i := range readings {
			if !readings[i].Excepts(f.api) {
				f.addProductLimit(now, &readings[i], who)
			}
		}
	}
	for i := range only {
		at := slices.IndexFunc(readings, func(r quota.Reading) bool { return r.Name() == only[i].Name() })
		if at < 0 {
			f.add(now, &only[i], nil, who)
		} else {
			f.add(now, &only[i], &readings[at], who)
		}
	}
	return nil
}

// add adds one limit. r is nil if its counter is unavailable.
func (f *forecast) add(now int64, cond *quota.Limit, r *quota.Reading, who quotaCaller) {
	limit := who.limit(cond)
	text := describe(cond, who, limit)
	if r == nil || cond.By == quota.ByIP && !who.request.Client.IsValid() {
		f.open = append(f.open, text)
		return
	}
	units := f.units
	if cond.CountsRequests {
		units = 1
	}
	if cond.IsBucket() {
		f.addBucket(cond, r, who, units)
		return
	}
	prediction := predict(r, limit, units)
	if r.Window != 0 && (len(r.Plans) == 0 || r.WindowMax > limit) { // an adjusted limit applies until the window ends
		text = describe(cond, who, r.WindowMax)
	}
	f.said = append(f.said, text+", "+strconv.FormatUint(r.Used, 10)+" used")
	switch {
	case cond.Shadow || prediction == admits:
	case prediction == undecided:
		f.open = append(f.open, text)
	case prediction == rejectsAlways:
		f.rejected = append(f.rejected, text+" is less than the request's cost")
	case prediction == rejectsNow:
		f.rejected = append(f.rejected, text+" is reserved by in-flight requests")
		f.retry = max(f.retry, time.Second)
	default:
		ends := time.UnixMilli(r.WindowEnds)
		state := " is exhausted until "
		if left := r.Pool + r.Leased; left > 0 && r.Phase != quota.Exhausted {
			state = fmt.Sprintf(" has %d left until ", left)
		} else if len(r.Regions) > 0 {
			state = fmt.Sprintf(" has %d units in this region, which are exhausted until ", r.Here)
		}
		f.rejected = append(f.rejected, text+state+ends.UTC().Format(time.RFC3339))
		f.retry = max(f.retry, ends.Sub(time.UnixMilli(now)))
	}
}

// addBucket adds a token bucket.
func (f *forecast) addBucket(cond *quota.Limit, r *quota.Reading, who quotaCaller, units uint64) {
	pace, debt := r.Bucket(who.CallerPlan(cond.PlanClaim))
	own := *cond
	own.Burst = uint32(pace.Burst)
	text := describe(&own, who, pace.Max)
	f.said = append(f.said, fmt.Sprintf("%s, %d left", text, pace.Left(debt)))
	switch wait := time.Duration(pace.Wait(debt, uint32(units))); {
	case cond.Shadow || wait == 0:
	case units > pace.Burst:
		f.rejected = append(f.rejected, text+" has a burst below the request's cost")
	default:
		f.rejected = append(f.rejected, fmt.Sprintf("%s is exhausted for another %v", text, wait.Round(time.Millisecond)))
		f.retry = max(f.retry, wait)
	}
}

// The results of predict.
const (
	admits = iota
	undecided
	rejectsNow // in-flight requests may return part of their reservations
	rejects
	rejectsAlways // the request costs more than the whole limit
)

// predict returns what a counter would do with a request of the given cost. limit is this caller's limit value.
func predict(r *quota.Reading, limit, units uint64) int {
	if r.Window == 0 { // the request would open a new window
		switch {
		case r.Shared: // the request may fall into the counter that several callers share
			return undecided
		case units > limit:
			return rejectsAlways
		}
		return admits
	}
	more := uint64(0) // a plan upgrade raises the current window's limit
	if len(r.Plans) > 0 && limit > r.WindowMax {
		more = limit - r.WindowMax
	}
	switch {
	case r.Phase == quota.Exhausted && more < units:
		return rejects
	case r.Pool+more >= units:
		return admits
	case r.Pool+more+r.Leased >= units: // nodes have leased these units, and may have used them
		return undecided
	case r.Pool+more+r.Leased+r.Reserved >= units:
		return rejectsNow
	case len(r.Regions) > 0 && !r.RejectAtEnd: // other regions may transfer units
		return undecided
	}
	return rejects
}

// describe returns a human-readable description of all applicable limits.
func (q *usageQuota) describe(c *Exchange) string {
	var say []string
	who := quotaCaller{Caller: c, request: c}
	for i := range q.limits {
		say = append(say, describe(&q.limits[i], who, who.limit(&q.limits[i])))
	}
	if q.countsProduct(c) {
		say = append(say, "the quotas of the product "+c.product.Key)
	}
	return strings.Join(say, ", ")
}

// describe returns a human-readable description of one limit, including its value and the caller.
func describe(cond *quota.Limit, who quotaCaller, limit uint64) string {
	if who.request.NativeTerms {
		return spellLimit(cond, who, limit)
	}
	whose := "the API's"
	switch {
	case who.product != "":
		whose = "the product's (" + who.product + ")"
	case cond.Endpoint != "":
		whose = "the route's"
	}
	window := fmt.Sprintf("%d s", cond.ResetSeconds)
	if p := cond.Period; p.Unit != quota.NoUnit {
		window = p.Unit.String() + " in " + p.Zone
	}
	said := fmt.Sprintf("%s quota of %d per %s", whose, limit, window)
	if cond.By != quota.ByAll {
		said += fmt.Sprintf(" by %s (%s)", cond.By, who.shown(cond.By))
	}
	if cond.Shadow {
		said += " (shadow mode: never rejects)"
	}
	if len(cond.Regions) > 0 {
		names := make([]string, len(cond.Regions))
		for i, r := range cond.Regions {
			names[i] = r.Name
		}
		said += " for the regions " + strings.Join(names, ", ")
	}
	return said
}

// shown returns the caller for display. Header values are masked.
func (w quotaCaller) shown(by quota.By) string {
	value := w.CallerBy(by)
	_, header := by.Header()
	switch {
	case len(value) == 0:
		return "none, so it shares a counter with other unidentified callers"
	case header:
		return config.SecretPlaceholder
	case by == quota.ByIP:
		return w.request.callerAddress()
	}
	return string(value)
}
