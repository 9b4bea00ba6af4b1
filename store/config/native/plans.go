package native

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// planTarget is a limit whose maximum a plan may replace.
type planTarget struct {
	at    *node
	limit quota.Limit
	plans *map[string]uint64
	// bursts is nil for a concurrency limit.
	bursts *map[string]uint32
}

// fittingTargets returns the limits that one item of a plan could replace.
func (p *parser) fittingTargets(item *node, targets []planTarget) []planTarget {
	var want quota.Limit
	if item.get("per") != nil {
		var limit config.Limit
		limit.ResetTimeSeconds, limit.Period = p.window(item)
		want = limit.QuotaLimit("", "")
	}
	if v := item.get("by"); v != nil {
		want.By = p.by(v)
	}

	fits := filterTargets(targets, func(t planTarget) bool {
		l := &t.limit
		windowFits := l.ResetSeconds == want.ResetSeconds && l.Period.Unit == want.Period.Unit
		callersFit := want.By == quota.ByAll || l.By == want.By
		zoneFits := item.get("timeZone") == nil || l.Period.Zone == want.Period.Zone
		shadowFits := item.get("shadow") == nil || l.Shadow == item.get("shadow").isTrue()
		return hasPlans(l.By) && !l.Meter && windowFits && callersFit && zoneFits && shadowFits
	})

	if value := item.get("max"); !value.is(unlimited) {
		sameCurrency := filterTargets(fits, func(t planTarget) bool { return t.at.get("max").dollars == value.dollars })
		if len(sameCurrency) > 0 {
			fits = sameCurrency
		}
	}

	// An item with a burst needs a bucket, and one without prefers a window.
	if item.get("burst") != nil {
		return filterTargets(fits, func(t planTarget) bool { return t.limit.IsBucket() })
	}
	if windows := filterTargets(fits, func(t planTarget) bool { return !t.limit.IsBucket() }); len(windows) > 0 {
		return windows
	}
	return fits
}

func filterTargets(targets []planTarget, keep func(planTarget) bool) []planTarget {
	return slices.DeleteFunc(slices.Clone(targets), func(t planTarget) bool { return !keep(t) })
}

// applyPlan enters one item of a plan into the limit that it fits.
func (p *parser) applyPlan(plan string, item *node, targets []planTarget) {
	subject := "concurrency limit"
	if per := item.get("per"); per != nil {
		subject = "limit per " + per.text
	}
	burst := item.get("burst")
	if burst != nil {
		subject += " with a burst"
	}

	fits := p.fittingTargets(item, targets)
	switch {
	case len(fits) == 0:
		p.conflict(item.Value, "fits no limit: a plan only replaces a maximum, so there must be a %s by consumer, "+
			"key or claim next to plans, with a number as its max",
			subject)
	case len(fits) > 1:
		p.conflict(item.Value, "fits %d limits; add by, timeZone or shadow to select one", len(fits))
	case (*fits[0].plans)[plan] != 0:
		p.Fail(item.Value, "replaces the same limit as an earlier item of this plan; remove one")
	default:
		plans := fits[0].plans
		if *plans == nil {
			*plans = map[string]uint64{}
		}
		for _, v := range []*node{item.get("max"), burst} {
			p.checkSameCurrency(v, fits[0].at.get("max"), "the limit that it replaces")
		}
		(*plans)[plan] = p.planMax(item.get("max"), &fits[0].limit)
		p.applyBurst(plan, item, fits[0])
	}
}

// planMax returns a plan's value for a limit.
func (p *parser) planMax(n *node, limit *quota.Limit) uint64 {
	if !n.is(unlimited) {
		return uint64(n.number)
	}

	p.Needs = max(p.Needs, level8)
	switch {
	case len(limit.Regions) > 0:
		p.Fail(n.Value, "unlimited "+notWithRegions)
	case limit.InFlight:
		return config.MaxInFlight
	case limit.IsBucket():
		return quota.MaxBurst
	}
	return quota.Unlimited
}

// applyBurst completes a plan's item for a token bucket.
func (p *parser) applyBurst(plan string, item *node, t planTarget) {
	if !t.limit.IsBucket() {
		return
	}

	burst := uint32(item.get("burst").numberOr(int64(t.limit.Burst)))
	isUnlimited := item.get("max").is(unlimited)
	if isUnlimited {
		burst = quota.MaxBurst
	}

	if fault := config.BucketFault((*t.plans)[plan], burst, t.limit.ResetSeconds); fault != "" {
		p.Fail(item.Value, "makes a bucket that %s", fault)
	}
	if item.get("burst") != nil || isUnlimited {
		if *t.bursts == nil {
			*t.bursts = map[string]uint32{}
		}
		(*t.bursts)[plan] = burst
	}
}

// checkTargets checks the limits of one API, route or product after their plans have been applied.
func (p *parser) checkTargets(targets []planTarget) {
	seen := map[quota.LimitName]*quota.Limit{}
	for _, t := range targets {
		switch earlier := seen[t.limit.Name()]; {
		case earlier == nil:
			seen[t.limit.Name()] = &t.limit
		case t.limit.InFlight:
			p.conflict(t.at.Value, "counts the same callers as an earlier limit; keep the one with the smaller max")
		case !slices.Equal(t.limit.Statuses, earlier.Statuses):
			p.conflict(t.at.Value, "has the same window and callers as an earlier limit, "+
				"and those identify its counter; "+
				"to limit different statuses, use different windows, such as m and minute")
		case t.limit.CountsRequests != earlier.CountsRequests:
			p.conflict(t.at.Value, "has the same window and callers as an earlier limit, "+
				"and those identify its counter; to limit both requests and cost, "+
				"use a duration for one and a calendar word for the other, such as m and minute")
		default:
			p.conflict(t.at.Value, "has the same window and callers as an earlier limit; keep the one with the smaller max")
		}

		claim := t.at.get("planClaim")
		switch count := len(*t.plans); {
		case count > quota.MaxPlans:
			p.Fail(t.at.Value, "has %d plans, but at most %d are allowed", count, quota.MaxPlans)
		case claim != nil && count == 0:
			p.conflict(claim.Value, "has no effect, because no plan replaces this limit's max")
		case claim == nil && count > 0 && t.limit.By != quota.ByConsumer && t.limit.By != quota.ByKey:
			p.needsMethod(t.at, methodKey, "has plans but no planClaim, so the plan must come from the consumer")
		}
	}
}
