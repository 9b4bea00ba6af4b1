package plugin

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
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

var (
	rateLimitPolicy = []byte("RateLimit-Policy")
	rateLimit       = []byte("RateLimit")
)

// addRateLimitHeaders adds the headers of draft-ietf-httpapi-ratelimit-headers-11.
// RateLimit-Policy lists the conditions. RateLimit says how many units remain at least; it leaves
// out conditions that this node does not know enough about.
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

// appendItem appends the name of a condition as an item of a structured list. The name says
// whether the condition belongs to the product, the domain or the endpoint, its window, and how it
// tells callers apart.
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

// Counters reads the quota counters of a domain. If a condition counts callers separately,
// Counters reads the counter of one caller, whose value the function caller returns. now is the
// cluster time in milliseconds.
type Counters func(domain string, caller func(quota.By) []byte) (now int64, readings []quota.Reading, err error)

// Explain implements Step. It reads the counters and changes none.
func (q *usageQuota) Explain(c *Exchange) Finding {
	units := ""
	if n := q.request.Cost(); n > 1 {
		units = fmt.Sprintf(" for %d units", n)
	}
	if q.byBody {
		units += ", or for as many as its body says,"
	}
	byProduct := q.countsProduct(c)
	if len(q.limits) == 0 && !byProduct {
		return pass("no quota counts this caller; those of products count their consumers")
	}
	if c.Counters == nil {
		return unknown("a real call counts" + units + " on " + q.describe(c) + ", and gets 20004 if one of them is used up")
	}
	f := forecast{units: uint64(q.request.Cost())}
	err := error(nil)
	if len(q.limits) > 0 {
		err = f.read(c, q.request.Domain, quotaCaller{Caller: c, request: c}, q.limits)
	}
	if byProduct && err == nil {
		err = f.read(c, c.product.Key, quotaCaller{(*productCaller)(c), c, c.product.Key}, nil)
	}
	switch {
	case err != nil:
		return unknown("a real call counts" + units + " on " + q.describe(c) + "; where they stand cannot be read now: " + err.Error())
	case len(f.rejected) > 0:
		found := reject(apierror.QuotaExceeded, strings.Join(f.rejected, "; "))
		if f.retry > 0 {
			found.Response.Headers = map[string]string{"Retry-After": strconv.FormatInt(wholeSeconds(f.retry), 10)}
		}
		return found
	case len(f.open) > 0:
		return unknown("only a real call shows whether it is admitted" + units + " by " + strings.Join(f.open, ", "))
	case len(f.said) == 0: // the product has lost its quotas meanwhile
		return pass("no quota counts this caller")
	}
	return pass("a real call counts" + units + " on " + strings.Join(f.said, "; "))
}

// quotaCaller is a caller as the quotas of the domain or of a product see it.
type quotaCaller struct {
	quota.Caller
	request *Exchange
	// product is the key of the product; empty for the domain.
	product string
}

// limit returns the maximum of a condition for the plan of this caller.
func (w quotaCaller) limit(limit *quota.Limit) uint64 {
	if len(limit.Plans) == 0 {
		return limit.Max
	}
	return limit.PlanLimit(w.CallerPlan(limit.PlanClaim))
}

// forecast says what the quotas will decide about a call.
type forecast struct {
	units uint64 // that the call costs
	// rejected, open and said describe the conditions that refuse, that may refuse, and all whose
	// counters are known.
	rejected, open, said []string
	retry                time.Duration
}

// read adds the conditions of a domain or product: those in only, or all that have counters if only
// is nil.
func (f *forecast) read(c *Exchange, key string, who quotaCaller, only []quota.Limit) error {
	now, readings, err := c.Counters(key, who.CallerBy)
	if err != nil {
		return err
	}
	if only == nil {
		for i := range readings {
			f.add(now, &readings[i].Limit, &readings[i], who)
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

// add adds one condition. r is nil if its counter cannot be read.
func (f *forecast) add(now int64, cond *quota.Limit, r *quota.Reading, who quotaCaller) {
	limit := who.limit(cond)
	text := describe(cond, who, limit)
	if r == nil || cond.By == quota.ByIP && !who.request.Client.IsValid() {
		f.open = append(f.open, text)
		return
	}
	prediction := predict(r, limit, f.units)
	if r.Window != 0 && (len(r.Plans) == 0 || r.WindowMax > limit) { // an adjusted maximum holds until the window ends
		text = describe(cond, who, r.WindowMax)
	}
	f.said = append(f.said, text+", "+strconv.FormatUint(r.Used, 10)+" used")
	switch {
	case cond.Shadow || prediction == admits:
	case prediction == undecided:
		f.open = append(f.open, text)
	case prediction == rejectsAlways:
		f.rejected = append(f.rejected, text+" is less than the call takes")
	case prediction == rejectsNow:
		f.rejected = append(f.rejected, text+" is reserved by calls under way")
		f.retry = max(f.retry, time.Second)
	default:
		ends := time.UnixMilli(r.WindowEnds)
		state := " is used up until "
		if left := r.Pool + r.Leased; left > 0 && r.Phase != quota.Exhausted {
			state = fmt.Sprintf(" has %d left until ", left)
		} else if len(r.Regions) > 0 {
			state = fmt.Sprintf(" has %d units in this region, which are used up until ", r.Here)
		}
		f.rejected = append(f.rejected, text+state+ends.UTC().Format(time.RFC3339))
		f.retry = max(f.retry, ends.Sub(time.UnixMilli(now)))
	}
}

// These are the results of predict.
const (
	admits = iota
	undecided
	rejectsNow // running calls may give back a part of their reservation
	rejects
	rejectsAlways // the call costs more than the maximum
)

// predict says what a counter would do with a call that costs `units`. limit is the maximum for
// this caller.
func predict(r *quota.Reading, limit, units uint64) int {
	if r.Window == 0 { // the call opens a new window
		switch {
		case r.Shared: // the call may use the counter that several callers share
			return undecided
		case units > limit:
			return rejectsAlways
		}
		return admits
	}
	more := uint64(0) // a higher plan raises the maximum of the window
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
	case len(r.Regions) > 0 && !r.RejectAtEnd: // other regions may give units
		return undecided
	}
	return rejects
}

// describe describes all conditions for people.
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

// describe describes one condition for people, with its maximum and the caller.
func describe(cond *quota.Limit, who quotaCaller, limit uint64) string {
	whose := "the domain's"
	switch {
	case who.product != "":
		whose = "the product's (" + who.product + ")"
	case cond.Endpoint != "":
		whose = "the endpoint's"
	}
	window := fmt.Sprintf("%d s", cond.ResetSeconds)
	if p := cond.Period; p.Unit != quota.NoUnit {
		window = p.Unit.String() + " of " + p.Zone
	}
	said := fmt.Sprintf("%s quota of %d per %s", whose, limit, window)
	if cond.By != quota.ByAll {
		said += fmt.Sprintf(" by %s (%s)", cond.By, who.shown(cond.By))
	}
	if cond.Shadow {
		said += " (shadow: it refuses nobody)"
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
		return "none: it shares a counter with others that have none"
	case header:
		return catalog.SecretPlaceholder
	case by == quota.ByIP:
		return w.request.callerAddress()
	}
	return string(value)
}
