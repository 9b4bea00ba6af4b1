package plugin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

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
