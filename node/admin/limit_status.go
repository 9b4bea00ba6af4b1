package admin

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

// limitSpeller describes the limits of one API or product.
type limitSpeller struct {
	key   string
	units *currency.Index
	// hasCosts is true if a request may cost more than one unit.
	hasCosts bool
}

// hasCosts reports whether any of an API's routes sets a cost.
func hasCosts(d *config.API) bool {
	return slices.ContainsFunc(d.Endpoints, func(e config.Endpoint) bool { return e.Plugins.UsageCost != nil })
}

// status describes a limit for a caller on a plan, without its counter. The reading supplies any individual limit.
func (sp limitSpeller) status(q *quota.Reading, plan string) api.LimitStatus {
	l, most := &q.Limit, q.PlanLimit(plan)
	out := api.LimitStatus{
		Domain: sp.key, Kind: l.Kind().String(), Unit: sp.units.OfLimit(sp.key, l), Text: "unlimited",
		OverrideTarget: api.OverrideTarget{Endpoint: l.Endpoint, By: string(l.By), Shadow: l.Shadow, Bucket: l.IsBucket()},
	}
	if l.InFlight {
		out.Kind = "concurrency"
	} else {
		out.Window = api.Window(cmp.Or(l.Period.Unit.String(), strconv.Itoa(int(l.ResetSeconds))))
	}
	out.Config = spellValue(l, most, out.Unit)
	if l.By != quota.ByAll {
		out.Config += " by " + string(l.By)
	}
	if !isUnlimited(l, most) {
		out.Text = string(config.AppendLimit(nil, l, most, sp.measure(out.Unit)))
		if l.IsBucket() {
			out.Options = []string{"burst: " + out.Unit.FormatInFile(uint64(q.PlanBurst(plan)))}
		}
	}
	out.Options = append(out.Options, spellOptions(l)...)
	if q.Override.Max != 0 {
		out.Source = api.SourceIndividual
	} else if slices.ContainsFunc(l.Plans, func(p quota.Plan) bool { return p.Name == plan }) {
		out.Source = api.SourcePlan
	}
	return out
}

func (sp limitSpeller) measure(unit config.Unit) config.Measure {
	switch {
	case unit == config.Microdollars:
		return config.Dollars
	case sp.hasCosts:
		return config.Units
	}
	return config.Requests
}

func isUnlimited(l *quota.Limit, most uint64) bool {
	return l.Meter || l.IsUnlimited(most) || l.InFlight && most >= config.MaxInFlight
}

// spellValue spells a limit's value and window as the native format does, such as 100/m or $50/month.
func spellValue(l *quota.Limit, most uint64, unit config.Unit) string {
	text := "unlimited"
	if !isUnlimited(l, most) {
		text = unit.FormatInFile(most)
	}
	if l.InFlight {
		return text
	}
	return text + "/" + quantity.RateWindow(l.Name())
}

// spellOptions lists the keys that change which requests a limit counts or rejects.
func spellOptions(l *quota.Limit) (list []string) {
	for _, option := range []struct {
		set  bool
		text string
	}{
		{l.ThenPrepaid, "then: prepaid"},
		{l.Shadow, "shadow: true"},
		{l.CountsRequests && !l.IsBucket(), "counts: requests"},
		{len(l.Statuses) > 0, "statuses: " + l.Statuses.String()},
		{l.Wait > config.NoWaitMillis, "wait: " + (time.Duration(l.Wait) * time.Millisecond).String()},
		{l.Period.Zone != "" && l.Period.Zone != "UTC", "timeZone: " + l.Period.Zone},
		{len(l.Except) > 0, "except: " + some(slices.Clone(l.Except))},
		{l.PlanClaim != "", "planClaim: " + l.PlanClaim},
	} {
		if option.set {
			list = append(list, option.text)
		}
	}
	return list
}

// counterOf returns the usage of a quota by a caller on a plan. Leased units count as left, so the members should have
// just reported what they have spent.
func counterOf(q *quota.Reading, plan string) *api.Counter {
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
