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
type Counters func(owner string, caller func(quota.By) []byte) (now int64, readings []quota.Reading, err error)

// Explain implements Step. It reads the counters without changing them.
func (q *usageQuota) Explain(e *Exchange) Finding {
	if q.needsConsumer && e.Consumer == nil {
		return reject(apierror.InsufficientBalance, errNoPayer.Error())
	}
	if len(q.needs.Limits) == 0 && !q.countsProduct(e) && !q.hasBudget(e) {
		return pass("no quota applies to this caller; a product's quotas apply only to its consumers")
	}

	units := q.describeCost(e)
	counts := "a real request counts" + units + " against "
	if e.Counters == nil {
		return unknown(counts + q.describe(e) + ", and fails with error 20004 if any of them is exhausted")
	}

	finding, err := q.predict(e, units)
	if err != nil {
		return unknown(counts + q.describe(e) + "; their current usage is unavailable: " + err.Error())
	}
	return finding
}

// describeCost returns the words that follow "a request counts", which are empty if it costs one unit.
func (q *usageQuota) describeCost(e *Exchange) string {
	if e.CostUnit == config.Microdollars {
		return " at the price of its tokens"
	}

	text := ""
	if cost := q.needs.Request.Cost(); cost > 1 {
		text = fmt.Sprintf(" as %d units", cost)
	}
	if q.byBody {
		text += ", or as many units as its body asks for,"
	}
	return text
}

// predict reads the API's limits, the product's, the key's budget and the balance. units is the result of describeCost.
func (q *usageQuota) predict(e *Exchange, units string) (Finding, error) {
	f := forecast{api: q.needs.Request.API, units: uint64(q.needs.Request.Cost()), unit: e.CostUnit}
	if len(q.needs.Limits) > 0 {
		if err := f.read(e, q.needs.Request.Owner, quotaCaller{Caller: e, request: e}, q.needs.Limits); err != nil {
			return Finding{}, err
		}
	}

	if q.countsProduct(e) {
		caller := quotaCaller{Caller: (*productCaller)(e), request: e, product: e.product.Key}
		if err := f.read(e, e.product.Key, caller, nil); err != nil {
			return Finding{}, err
		}
	}

	if q.hasBudget(e) && q.env.Usage != nil {
		budget, err := q.env.Usage.Budget(e.Key().CounterID())
		if err != nil {
			return Finding{}, err
		}
		text := "the key's budget of " + f.unit.Format(budget.Units)
		if left := budget.Left(); left < f.units {
			reason := fmt.Sprintf("the request costs %s, but %s has %s left", f.cost(), text, f.unit.Format(left))
			return reject(apierror.BudgetExhausted, reason), nil
		}
		f.known = append(f.known, text+", "+f.unit.Format(budget.Used)+" used")
	}

	if q.countsProduct(e) && e.product.Prepaid && q.env.Usage != nil {
		rejection, insufficient := f.addBalance(q.env.Usage.Balance(e.product.Key, e.Consumer.ID))
		if insufficient {
			return rejection, nil
		}
	}
	return f.finding(units), nil
}

// finding sums up the limits that have been added. units is the result of describeCost.
func (f *forecast) finding(units string) Finding {
	switch {
	case len(f.rejected) > 0 && f.retry > 0 && f.retry <= f.wait:
		return unknown(fmt.Sprintf("a real request waits for up to %v, because %s", f.wait, strings.Join(f.rejected, "; ")))
	case len(f.rejected) > 0:
		found := reject(apierror.QuotaExceeded, strings.Join(f.rejected, "; "))
		if f.retry > 0 {
			found.Response.Headers = map[string]string{"Retry-After": strconv.FormatInt(wholeSeconds(f.retry), 10)}
		}
		return found
	case len(f.uncertain) > 0:
		return unknown("only a real request can show whether it is admitted" + units + " by " + strings.Join(f.uncertain, ", "))
	case len(f.known) == 0: // the product's quotas were just removed
		return pass("no quota applies to this caller")
	}
	return pass("a real request counts" + units + " against " + strings.Join(f.known, "; "))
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
func (q quotaCaller) plan(limit *quota.Limit) string {
	if len(limit.Plans) == 0 {
		return ""
	}
	return q.CallerPlan(limit.PlanClaim)
}

// limit returns the limit value for the caller's plan.
func (q quotaCaller) limit(limit *quota.Limit) uint64 { return limit.PlanLimit(q.plan(limit)) }

// forecast predicts the quota decision for a request.
type forecast struct {
	api   string
	units uint64 // the request's cost
	unit  config.Unit
	// These lists describe the limits that would reject the request (rejected), the limits that might (uncertain),
	// and all limits with known counters (known).
	rejected, uncertain, known []string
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
func (f *forecast) read(e *Exchange, owner string, caller quotaCaller, only []quota.Limit) error {
	now, readings, err := e.Counters(owner, caller.CallerBy)
	if err != nil {
		return err
	}

	if only == nil {
		for i := range readings {
			if !readings[i].Excepts(f.api) {
				f.addProductLimit(now, &readings[i], caller)
			}
		}
	}
	for i := range only {
		at := slices.IndexFunc(readings, func(r quota.Reading) bool { return r.Name() == only[i].Name() })
		if at < 0 {
			f.add(now, &only[i], nil, caller)
		} else {
			f.add(now, &only[i], &readings[at], caller)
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
func (f *forecast) add(now int64, limit *quota.Limit, r *quota.Reading, caller quotaCaller) {
	defer f.noteWait(limit, len(f.rejected))

	unknownCaller := limit.By == quota.ByIP && !caller.request.Client.IsValid()
	if r == nil || unknownCaller {
		f.uncertain = append(f.uncertain, describe(limit, caller, caller.limit(limit)))
		return
	}

	caller.individual = r.Override.Max != 0
	rest := r.For(caller.plan(limit))
	if limit.IsBucket() {
		f.addBucket(limit, rest, caller)
		return
	}

	text := describe(limit, caller, rest.Max)
	unit := f.unit.OfLimit(limit)
	f.known = append(f.known, text+", "+unit.Format(rest.Used)+" used")
	if limit.Shadow {
		return
	}

	switch rest.Outlook(f.unitsUnder(limit)) {
	case quota.MayAdmit:
		f.uncertain = append(f.uncertain, text)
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
func (f *forecast) noteWait(limit *quota.Limit, before int) {
	wait := time.Duration(limit.Wait) * time.Millisecond
	if len(f.rejected) > before && (before == 0 || wait < f.wait) {
		f.wait = wait
	}
}

// addBucket adds a token bucket.
func (f *forecast) addBucket(limit *quota.Limit, rest quota.Remainder, caller quotaCaller) {
	effective := *limit
	effective.Burst = uint32(rest.Max)
	text := describe(&effective, caller, rest.Pace.Max)
	f.known = append(f.known, fmt.Sprintf("%s, %s left", text, f.unit.OfLimit(limit).Format(rest.Left)))
	if limit.Shadow {
		return
	}

	switch units := f.unitsUnder(limit); rest.Outlook(units) {
	case quota.NeverAdmits:
		f.rejected = append(f.rejected, text+" has a burst below the request's cost")
	case quota.Rejects:
		wait := rest.Wait(units)
		f.rejected = append(f.rejected, fmt.Sprintf("%s is exhausted for another %v", text, wait.Round(time.Millisecond)))
		f.retry = max(f.retry, wait)
	}
}

// describe returns a human-readable description of all applicable limits.
func (q *usageQuota) describe(e *Exchange) string {
	var parts []string
	caller := quotaCaller{Caller: e, request: e}
	for i := range q.needs.Limits {
		parts = append(parts, describe(&q.needs.Limits[i], caller, caller.limit(&q.needs.Limits[i])))
	}
	if q.countsProduct(e) {
		parts = append(parts, "the quotas of the product "+e.product.Key)
	}
	if q.hasBudget(e) {
		parts = append(parts, "the key's budget")
	}
	return strings.Join(parts, ", ")
}

// describe returns a human-readable description of one limit, including its value and the caller.
func describe(limit *quota.Limit, caller quotaCaller, value uint64) string {
	if caller.individual {
		caller.individual = false
		return describe(limit, caller, value) + " (an individual limit)"
	}
	if caller.request.NativeTerms {
		return spellLimit(limit, caller, value)
	}

	owner := "the API's"
	switch {
	case caller.product != "":
		owner = "the product's (" + caller.product + ")"
	case limit.Endpoint != "":
		owner = "the route's"
	}
	window := fmt.Sprintf("%d s", limit.ResetSeconds)
	if p := limit.Period; p.Unit != quota.NoUnit {
		window = p.Unit.String() + " in " + p.Zone
	}

	text := fmt.Sprintf("%s quota of %d per %s", owner, value, window)
	if limit.By != quota.ByAll {
		text += fmt.Sprintf(" by %s (%s)", limit.By, caller.shown(limit.By))
	}
	if limit.Shadow {
		text += " (shadow mode: never rejects)"
	}
	if len(limit.Regions) > 0 {
		names := make([]string, len(limit.Regions))
		for i, r := range limit.Regions {
			names[i] = r.Name
		}
		text += " for the regions " + strings.Join(names, ", ")
	}
	return text
}

// shown returns the caller for display. Header values are masked.
func (q quotaCaller) shown(by quota.By) string {
	value := q.CallerBy(by)
	_, header := by.Header()
	switch {
	case len(value) == 0:
		return "none, so it shares a counter with other unidentified callers"
	case header:
		return config.SecretPlaceholder
	case by == quota.ByKey && q.request.Key() != nil:
		return q.request.Key().Prefix
	case by == quota.ByKey:
		return "a token"
	case by == quota.ByIP:
		return q.request.callerAddress()
	}
	return string(value)
}
