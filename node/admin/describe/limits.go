package describe

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quantity"
	"github.com/tollgate/tollgate/store/quota"
)

// LimitSpeller describes the limits of one API or product.
type LimitSpeller struct {
	// Owner is the name of the API or product.
	Owner string
	// Units says which limits are in dollars.
	Units *currency.Index
	// HasCosts is true if a request may cost more than one unit.
	HasCosts bool
}

// HasCosts reports whether any of an API's routes sets a cost.
func HasCosts(d *config.API) bool {
	return slices.ContainsFunc(d.Endpoints, func(e config.Endpoint) bool { return e.Plugins.UsageCost != nil })
}

// Status describes a limit for a caller on a plan, without its counter. The reading supplies any individual limit.
func (s LimitSpeller) Status(q *quota.Reading, plan string) api.LimitStatus {
	l := &q.Limit
	value := q.PlanLimit(plan)
	out := api.LimitStatus{
		Domain:         s.Owner,
		Kind:           l.Kind().String(),
		Unit:           s.Units.OfLimit(s.Owner, l),
		Text:           "unlimited",
		OverrideTarget: api.OverrideTarget{Endpoint: l.Endpoint, By: string(l.By), Shadow: l.Shadow, Bucket: l.IsBucket()},
	}
	if l.InFlight {
		out.Kind = "concurrency"
	} else {
		out.Window = api.Window(cmp.Or(l.Period.Unit.String(), strconv.Itoa(int(l.ResetSeconds))))
	}

	out.Config = LimitValue(l, value, out.Unit)
	if l.By != quota.ByAll {
		out.Config += " by " + string(l.By)
	}
	if !IsUnlimited(l, value) {
		out.Text = string(config.AppendLimit(nil, l, value, s.Measure(out.Unit)))
		if l.IsBucket() {
			out.Options = []string{"burst: " + out.Unit.FormatInFile(uint64(q.PlanBurst(plan)))}
		}
	}
	out.Options = append(out.Options, LimitOptions(l)...)

	if q.Override.Max != 0 {
		out.Source = api.SourceIndividual
	} else if slices.ContainsFunc(l.Plans, func(p quota.Plan) bool { return p.Name == plan }) {
		out.Source = api.SourcePlan
	}
	return out
}

// Measure returns what the amounts of a limit with this unit are called.
func (s LimitSpeller) Measure(unit config.Unit) config.Measure {
	switch {
	case unit == config.Microdollars:
		return config.Dollars
	case s.HasCosts:
		return config.Units
	}
	return config.Requests
}

// IsUnlimited reports whether a limit with this value never rejects a request.
func IsUnlimited(l *quota.Limit, value uint64) bool {
	return l.Meter || l.IsUnlimited(value) || (l.InFlight && value >= config.MaxInFlight)
}

// LimitValue spells a limit's value and window as the native format does, such as 100/m or $50/month.
func LimitValue(l *quota.Limit, value uint64, unit config.Unit) string {
	text := "unlimited"
	if !IsUnlimited(l, value) {
		text = unit.FormatInFile(value)
	}
	if l.InFlight {
		return text
	}
	return text + "/" + quantity.RateWindow(l.Name())
}

// LimitOptions lists the keys that change which requests a limit counts or rejects.
func LimitOptions(l *quota.Limit) (list []string) {
	addIf := func(isSet bool, text string) {
		if isSet {
			list = append(list, text)
		}
	}

	addIf(l.ThenPrepaid, "then: prepaid")
	addIf(l.Shadow, "shadow: true")
	addIf(l.CountsRequests && !l.IsBucket(), "counts: requests")
	addIf(len(l.Statuses) > 0, "statuses: "+l.Statuses.String())
	addIf(l.Wait > config.NoWaitMillis, "wait: "+(time.Duration(l.Wait)*time.Millisecond).String())
	addIf(l.Period.Zone != "" && l.Period.Zone != "UTC", "timeZone: "+l.Period.Zone)
	addIf(len(l.Except) > 0, "except: "+List(slices.Clone(l.Except)))
	addIf(l.PlanClaim != "", "planClaim: "+l.PlanClaim)
	return list
}

// Counter returns the usage of a quota by a caller on a plan. Leased units count as left, so the members should have
// just reported what they have spent.
func Counter(q *quota.Reading, plan string) *api.Counter {
	rest := q.For(plan)
	c := &api.Counter{Used: rest.Used, Reserved: q.Reserved, Unlimited: rest.Unlimited}
	if q.Window != 0 {
		c.ResetsAt = time.UnixMilli(q.WindowEnds).UTC()
	}
	if !rest.Unlimited {
		c.Max = rest.Max
		c.Left = rest.Left
	}
	return c
}
