package plugin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Counters reads an API's quota counters. For a per-caller limit, the callback identifies the caller whose
// counter is read. The now result is the cluster time in milliseconds.
type Counters func(domain string, caller func(quota.By) []byte) (now int64, readings []quota.Reading, err error)

// Explain implements Step. It reads the counters without changing them.
func (q *usageQuota) Explain(c *Exchange) Finding {
	if q.needsConsumer && c.Consumer == nil {
		return reject(apierror.InsufficientBalance, errNoPayer.Error())
	}
	units := ""
	if n := q.needs.Request.Cost(); n > 1 {
		units = fmt.Sprintf(" as %d units", n)
	}
	if c.CostUnit == config.Microdollars {
		units = " at the price of its tokens"
	} else if q.byBody {
		units += ", or as many units as its body asks for,"
	}
	byProduct := q.countsProduct(c)
	if len(q.needs.Limits) == 0 && !byProduct && !q.hasBudget(c) {
		return pass("no quota applies to this caller; a product's quotas apply only to its consumers")
	}
	if c.Counters == nil {
		return unknown("a real request counts" + units + " against " + q.describe(c) + ", and fails with error 20004 if any of them is exhausted")
	}
	f := forecast{api: q.needs.Request.API, units: uint64(q.needs.Request.Cost()), unit: c.CostUnit}
	err := error(nil)
	if len(q.needs.Limits) > 0 {
		err = f.read(c, q.needs.Request.Owner, quotaCaller{Caller: c, request: c}, q.needs.Limits)
	}
	if byProduct && err == nil {
		err = f.read(c, c.product.Key, quotaCaller{Caller: (*productCaller)(c), request: c, product: c.product.Key}, nil)
	}
	if q.hasBudget(c) && err == nil && q.env.Usage != nil {
		var budget quota.Budget
		budget, err = q.env.Usage.Budget(c.Key().CounterID())
		left := budget.Left()
		f.said = append(f.said, fmt.Sprintf("the key's budget of %s, %s used", f.unit.Format(budget.Units), f.unit.Format(budget.Used)))
		if err == nil && left < f.units {
			return reject(apierror.BudgetExhausted, fmt.Sprintf("the request costs %s, but the key's budget of %s has %s left", f.cost(), f.unit.Format(budget.Units), f.unit.Format(left)))
		}
	}
	if byProduct && err == nil && c.product.Prepaid && q.env.Usage != nil {
		if insufficient, ok := f.addBalance(q.env.Usage.Balance(c.product.Key, c.Consumer.ID)); ok {
			return insufficient
		}
	}
	switch {
	case err != nil:
		return unknown("a real request counts" + units + " against " + q.describe(c) + "; their current usage is unavailable: " + err.Error())
	case len(f.rejected) > 0 && f.retry > 0 && f.retry <= f.wait:
		return unknown(fmt.Sprintf("a real request waits for up to %v, because %s", f.wait, strings.Join(f.rejected, "; ")))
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
	// individual is true if the caller has an override of the limit that is being described.
	individual bool
}

// plan returns the caller's plan under a limit.
func (w quotaCaller) plan(limit *quota.Limit) string {
	if len(limit.Plans) == 0 {
		return ""
	}
	return w.CallerPlan(limit.PlanClaim)
}

// limit returns the limit value for the caller's plan.
func (w quotaCaller) limit(limit *quota.Limit) uint64 { return limit.PlanLimit(w.plan(limit)) }

// forecast predicts the quota decision for a request.
type forecast struct {
	api   string
	units uint64 // the request's cost
	unit  config.Unit
	// These lists describe the limits that would reject the request (rejected), the limits that might (open),
	// and all limits with known counters (said).
	rejected, open, said []string
	// retry is how long the request would be rejected, and wait how long all the limits that reject it let it wait.
	retry, wait time.Duration
	// allowance is set if a limit with then: prepaid applies.
	allowance *allowanceForecast
}

// cost spells the request's cost. In dollars, it depends on a body that Explain doesn't have.
func (f *forecast) cost() string {
	if f.unit == config.Microdollars {
		return "at least " + f.unit.Format(f.units)
	}
	return f.unit.Format(f.units)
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

// unitsUnder returns the units that the request needs from a limit.
func (f *forecast) unitsUnder(limit *quota.Limit) uint64 {
	if limit.CountsRequests {
		return 1
	}
	return f.units
}

// add adds one limit. r is nil if its counter is unavailable.
func (f *forecast) add(now int64, cond *quota.Limit, r *quota.Reading, who quotaCaller) {
	defer f.noteWait(cond, len(f.rejected))

	unknownCaller := cond.By == quota.ByIP && !who.request.Client.IsValid()
	if r == nil || unknownCaller {
		f.open = append(f.open, describe(cond, who, who.limit(cond)))
		return
	}

	who.individual = r.Override.Max != 0
	rest := r.For(who.plan(cond))
	if cond.IsBucket() {
		f.addBucket(cond, rest, who)
		return
	}

	text := describe(cond, who, rest.Max)
	unit := f.unit.OfLimit(cond)
	f.said = append(f.said, text+", "+unit.Format(rest.Used)+" used")
	if cond.Shadow {
		return
	}

	switch rest.Outlook(f.unitsUnder(cond)) {
	case quota.MayAdmit:
		f.open = append(f.open, text)
	case quota.NeverAdmits:
		f.rejected = append(f.rejected, text+" is less than the request's cost")
	case quota.RejectsForNow:
		f.rejected = append(f.rejected, text+" is reserved by in-flight requests")
		f.retry = max(f.retry, time.Second)
	case quota.Rejects:
		text += describeShortage(r, rest, unit)
		if r.Window != 0 {
			ends := time.UnixMilli(r.WindowEnds)
			text += " until " + ends.UTC().Format(time.RFC3339)
			f.retry = max(f.retry, ends.Sub(time.UnixMilli(now)))
		}
		f.rejected = append(f.rejected, text)
	}
}

// describeShortage continues the description of a limit that has too few units.
func describeShortage(r *quota.Reading, rest quota.Remainder, unit config.Unit) string {
	switch {
	case rest.LeftHere() > 0:
		return " has " + unit.Format(rest.LeftHere()) + " left"
	case len(r.Regions) == 0:
		return " is exhausted"
	case unit == config.Microdollars:
		return " has " + unit.Format(r.Here) + " in this region, which is exhausted"
	}
	return fmt.Sprintf(" has %d units in this region, which are exhausted", r.Here)
}

// noteWait updates forecast.wait if a limit has added a rejection to the given number of them.
func (f *forecast) noteWait(cond *quota.Limit, before int) {
	wait := time.Duration(cond.Wait) * time.Millisecond
	if len(f.rejected) > before && (before == 0 || wait < f.wait) {
		f.wait = wait
	}
}

// addBucket adds a token bucket.
func (f *forecast) addBucket(cond *quota.Limit, rest quota.Remainder, who quotaCaller) {
	own := *cond
	own.Burst = uint32(rest.Max)
	text := describe(&own, who, rest.Pace.Max)
	f.said = append(f.said, fmt.Sprintf("%s, %s left", text, f.unit.OfLimit(cond).Format(rest.Left)))
	if cond.Shadow {
		return
	}

	switch units := f.unitsUnder(cond); rest.Outlook(units) {
	case quota.NeverAdmits:
		f.rejected = append(f.rejected, text+" has a burst below the request's cost")
	case quota.Rejects:
		wait := rest.Wait(units)
		f.rejected = append(f.rejected, fmt.Sprintf("%s is exhausted for another %v", text, wait.Round(time.Millisecond)))
		f.retry = max(f.retry, wait)
	}
}

// describe returns a human-readable description of all applicable limits.
func (q *usageQuota) describe(c *Exchange) string {
	var say []string
	who := quotaCaller{Caller: c, request: c}
	for i := range q.needs.Limits {
		say = append(say, describe(&q.needs.Limits[i], who, who.limit(&q.needs.Limits[i])))
	}
	if q.countsProduct(c) {
		say = append(say, "the quotas of the product "+c.product.Key)
	}
	if q.hasBudget(c) {
		say = append(say, "the key's budget")
	}
	return strings.Join(say, ", ")
}

// describe returns a human-readable description of one limit, including its value and the caller.
func describe(cond *quota.Limit, who quotaCaller, limit uint64) string {
	if who.individual {
		who.individual = false
		return describe(cond, who, limit) + " (an individual limit)"
	}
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
	case by == quota.ByKey && w.request.Key() != nil:
		return w.request.Key().Prefix
	case by == quota.ByKey:
		return "a token"
	case by == quota.ByIP:
		return w.request.callerAddress()
	}
	return string(value)
}
