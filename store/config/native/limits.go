package native

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quantity"
	"github.com/tollgate/tollgate/store/quota"
)

// limits reads the limits, concurrency and plans of an API, route or product.
func (p *parser) limits(owner *node) (rates []config.Limit, inFlight []config.ConcurrencyLimit) {
	var rateTargets, slotTargets []planTarget
	for _, n := range owner.get("limits").all() {
		rates = append(rates, p.limit(n))
	}
	for i, n := range owner.get("limits").all() {
		p.checkCurrency(n, &rates[i], owner)
		rateTargets = append(rateTargets, planTarget{
			at:     n,
			limit:  rates[i].QuotaLimit("", config.OrderAfterAuthentication),
			plans:  &rates[i].Plans,
			bursts: &rates[i].PlanBursts,
		})
	}

	for _, n := range owner.get("concurrency").all() {
		callers := p.callers(n)
		inFlight = append(inFlight, config.ConcurrencyLimit{
			Max:        uint64(n.get("max").number),
			WaitMillis: uint32(n.get("wait").numberOr(0)),
			By:         callers.By,
			PlanClaim:  callers.PlanClaim,
			MaxCallers: callers.MaxCallers,
			Shadow:     callers.Shadow,
		})
	}
	for i, n := range owner.get("concurrency").all() {
		slotTargets = append(slotTargets, planTarget{
			at:    n,
			limit: inFlight[i].QuotaLimit("", ""),
			plans: &inFlight[i].Plans,
		})
	}

	if count := len(rates) + len(inFlight); count > config.MaxQuotaLimits {
		p.Fail(owner.get("concurrency").Value, "makes %d limits together with those in limits, but at most %d are allowed",
			count, config.MaxQuotaLimits)
	}

	for _, plan := range owner.get("plans").all() {
		if plan.key == "" || len(plan.key) > config.MaxPlanBytes {
			p.Fail(plan.Value, "has a name of %d bytes, but it must have 1 to %d", len(plan.key), config.MaxPlanBytes)
		}
		if len(plan.all()) == 0 {
			p.Fail(plan.Value, "is empty: must have limits, concurrency, scopes or keyLifetime")
		}
		for _, item := range plan.get("limits").all() {
			p.applyPlan(plan.key, item, rateTargets)
		}
		for _, item := range plan.get("concurrency").all() {
			p.applyPlan(plan.key, item, slotTargets)
		}
	}

	p.checkTargets(slices.Concat(rateTargets, slotTargets))
	return rates, inFlight
}

// callers reads the keys that rate limits and concurrency limits share.
func (p *parser) callers(n *node) config.Limit {
	limit := config.Limit{Shadow: n.get("shadow").isTrue(), MaxCallers: uint32(n.get("maxCallers").numberOr(0))}
	p.needs(n, "maxCallers", "by")
	if v := n.get("by"); v != nil {
		by := p.by(v)
		if claim, ok := by.Claim(); ok {
			p.needsMethod(v, methodJWT, "counts by a claim, which comes from a verified token")
			p.warnOfMergedSubjects(v, claim)
		} else if by == quota.ByKey {
			p.needsMethod(v, methodKey, "counts by API key")
		} else if isIdentity(by) {
			p.needsMethod(v, methodKey, "counts by consumer or label, which come from an API key")
		}
		limit.By = string(by)
	}

	if v := n.get("planClaim"); v != nil {
		limit.PlanClaim, _ = p.Claim(v.Value)
		p.needsMethod(v, methodJWT, "names a claim, which comes from a verified token")
	}
	return limit
}

// warnOfMergedSubjects warns about counting by sub, which is only unique per issuer (RFC 7519, 4.1.2).
func (p *parser) warnOfMergedSubjects(by *node, claim string) {
	if jwt := p.model.Plugins.JWT; jwt != nil && len(jwt.Providers) > 1 && strings.TrimPrefix(claim, "/") == "sub" {
		p.Warn(by.Value, "claim:sub merges the users of different providers, because two users with the same sub "+
			"share one counter; "+
			"count by a claim that is unique across the providers, or give each provider a separate API")
	}
}

// isIdentity reports whether callers are known only after authentication.
func isIdentity(by quota.By) bool {
	_, label := by.Label()
	return label || hasPlans(by)
}

// hasPlans reports whether callers of this kind can be on a plan.
func hasPlans(by quota.By) bool {
	_, claim := by.Claim()
	return claim || by == quota.ByConsumer || by == quota.ByKey
}

func (p *parser) limit(n *node) config.Limit {
	limit := p.callers(n)
	limit.Meter = n.get("max").is(unlimited)
	limit.Max = uint64(n.get("max").number)
	limit.Dollars = n.get("max").dollars
	limit.ResetTimeSeconds, limit.Period = p.window(n)
	limit.CountsRequests = n.get("counts").is(countRequests)
	limit.Except = p.except(n.get("except"))

	limit.BeforeAuth = n.get("beforeAuth").isTrue()
	if limit.BeforeAuth && isIdentity(quota.By(limit.By)) {
		p.Fail(n.get("beforeAuth").Value, "can't be combined with by: %s, which is known only after authentication", limit.By)
	}
	limit.AdmittedOnly = !n.get("countRejected").isTrue()
	if !limit.AdmittedOnly {
		p.exclusive(n, "by", "countRejected")
	}

	limit.AlertPercent = p.alerts(n.get("alertAt"))
	p.regions(n, &limit)
	p.bucket(n, &limit)
	p.then(n, &limit)
	p.countsByStatus(n, &limit)
	p.wait(n, &limit)
	if limit.Meter {
		p.checkMeter(n, &limit)
	}
	return limit
}

// alerts reads the alertAt key, and sorts its percentages.
func (p *parser) alerts(n *node) (percents []uint8) {
	for _, v := range n.all() {
		percent, ok := parseInteger(strings.TrimSuffix(v.text, "%"))
		if !ok || percent < 1 || percent > 100 {
			p.InvalidValue(v.Value, "a percentage from 1% to 100%")
		} else if slices.Contains(percents, uint8(percent)) {
			p.Fail(v.Value, reader.ListedTwice)
		}
		percents = append(percents, uint8(percent))
	}
	slices.Sort(percents)
	return percents
}

// checkMeter checks a limit with max: unlimited.
func (p *parser) checkMeter(n *node, meter *config.Limit) {
	for _, v := range []*node{n.get("shadow"), n.get("alertAt"), n.get("regions")} {
		if v.isTrue() || len(v.all()) > 0 {
			p.Fail(v.Value, "can't be combined with max: unlimited, which only records usage")
		}
	}
	if limit := meter.QuotaLimit("", ""); !limit.IsRecorded() && limit.Seconds() > 0 {
		p.Fail(n.get("per").Value, "is too short for max: unlimited, because usage is recorded only for windows of an hour or more")
	}
}

// bucket reads the burst key, which makes a limit a token bucket.
func (p *parser) bucket(n *node, limit *config.Limit) {
	burst := n.get("burst")
	if burst == nil {
		return
	}
	limit.Burst = uint32(burst.number)
	if n.get("counts") == nil {
		limit.CountsRequests = !limit.Dollars
	}

	p.checkSameCurrency(burst, n.get("max"), "max")
	p.exclusive(n, "burst", "regions", "alertAt")
	switch fault := config.BucketFault(limit.Max, limit.Burst, limit.ResetTimeSeconds); {
	case limit.Period != nil:
		p.Fail(n.get("per").Value, "must be a duration such as m, h or 24h, "+
			"because a limit with burst refills continuously and doesn't follow the calendar")
	case limit.Meter:
		p.Fail(burst.Value, "can't be combined with max: unlimited, because a bucket records no usage")
	case !limit.AdmittedOnly:
		p.exclusive(n, "burst", "countRejected")
	case fault != "":
		p.Fail(burst.Value, "makes a bucket that %s", fault)
	}
}

// window reads the per and timeZone keys of a limit.
func (p *parser) window(n *node) (seconds uint32, period *config.Period) {
	per, zone := n.get("per"), n.get("timeZone")
	if unit, ok := quota.ParseUnit(per.text); ok && unit != quota.NoUnit {
		period = &config.Period{Unit: per.text, TimeZone: "UTC"}
		if zone != nil {
			period.TimeZone = zone.text
			if _, err := calendar.Load(zone.text); err != nil || zone.text == "" || len(zone.text) > config.MaxZoneBytes {
				p.InvalidValue(zone.Value, "an IANA time zone such as Asia/Seoul, America/New_York or UTC")
			}
		}
		return 0, period
	}

	length, ok := quantity.BareWindow(per.text)
	millis := length.Milliseconds()
	if !ok {
		millis, ok = parseQuantity(per.text, timeUnits)
	}

	switch {
	case per.text == "d":
		p.reject(per.Value, `the window "d" is ambiguous; write day for the calendar day, or 24h to start with the first request`)
	case !ok:
		hint := suggestion(per.text, []string{"second", "minute", "hour", "day", "week", "month"})
		p.reject(per.Value, "the window must be %s, not %s%s", window.Want, show(per.Value), hint)
	case millis < second || millis > config.MaxResetSeconds*second || millis%second != 0:
		p.reject(per.Value, "the window must be in whole seconds, from 1s to %s, not %s",
			FormatDuration(config.MaxResetSeconds*second), show(per.Value))
	case zone != nil:
		p.Fail(zone.Value, "has no effect on a duration, which begins with the first request; use a calendar word such as day")
		fallthrough
	default:
		return uint32(millis / second), nil
	}
	return 0, nil
}

func (p *parser) regions(n *node, limit *config.Limit) {
	p.needs(n, "atEnd", "regions")
	if v := n.get("atEnd"); v != nil && !v.is(config.AtEndAsk) {
		limit.AtEnd = config.AtEndRefuse
	}

	regions := n.get("regions")
	if regions == nil {
		return
	}
	if limit.ResetTimeSeconds != 0 {
		p.Fail(regions.Value, "needs a calendar window such as per: day, because only those end at the same time in every region")
	}
	if limit.By == string(quota.ByKey) {
		p.Fail(n.get("by").Value, "key "+notWithRegions)
	}

	limit.Regions = map[string]uint32{}
	for _, v := range regions.all() {
		if fault := config.RegionFault(v.key); fault != "" {
			p.Fail(v.Value, "%s", fault)
		}
		limit.Regions[v.key] = uint32(v.number)
	}
}

// The values of OnUnavailable in the model.
const (
	admit  = "admit"
	refuse = "reject"
)

// onUnavailable translates failOpen for one kind of limit. It returns "" if the key is not set.
func onUnavailable(failOpen *node, kind string) string {
	switch {
	case failOpen == nil:
		return ""
	case failOpen.isTrue() || failOpen.is(kind):
		return admit
	}
	return refuse
}

// counters reads the limits of an API or route, together with its failOpen.
func (p *parser) counters(n *node, onRoute bool) (q *config.UsageQuota, c *config.Concurrency) {
	rates, inFlight := p.limits(n)
	// An API that fails closed without limits of its own must not keep its routes from failing open.
	matters := func(mode string) bool { return mode == admit || (mode != "" && onRoute) }

	if mode := onUnavailable(n.get("failOpen"), failLimits); rates != nil || matters(mode) {
		q = &config.UsageQuota{Limits: rates, Order: config.OrderAfterAuthentication, OnUnavailable: mode}
	}
	if mode := onUnavailable(n.get("failOpen"), failConcurrency); inFlight != nil || matters(mode) {
		c = &config.Concurrency{Limits: inFlight, OnUnavailable: mode}
	}
	return q, c
}
