package native

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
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
		rateTargets = append(rateTargets, planTarget{n, rates[i].QuotaLimit("", config.OrderAfterAuthentication), &rates[i].Plans, &rates[i].PlanBursts})
	}
	for _, n := range owner.get("concurrency").all() {
		b := p.callers(n)
		inFlight = append(inFlight, config.ConcurrencyLimit{
			Max: uint64(n.get("max").number), WaitMillis: uint32(n.get("wait").numberOr(0)),
			By: b.By, PlanClaim: b.PlanClaim, MaxCallers: b.MaxCallers, Shadow: b.Shadow,
		})
	}
	for i, n := range owner.get("concurrency").all() {
		slotTargets = append(slotTargets, planTarget{n, inFlight[i].QuotaLimit("", ""), &inFlight[i].Plans, nil})
	}
	if count := len(rates) + len(inFlight); count > config.MaxQuotaLimits {
		p.Fail(owner.get("concurrency").Value, "makes %d limits together with those in limits, but at most %d are allowed", count, config.MaxQuotaLimits)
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
	b := config.Limit{Shadow: n.get("shadow").isTrue(), MaxCallers: uint32(n.get("maxCallers").numberOr(0))}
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
		b.By = string(by)
	}
	if v := n.get("planClaim"); v != nil {
		b.PlanClaim, _ = p.Claim(v.Value)
		p.needsMethod(v, methodJWT, "names a claim, which comes from a verified token")
	}
	return b
}

// warnOfMergedSubjects warns about counting by sub, which is only unique per issuer (RFC 7519, 4.1.2).
func (p *parser) warnOfMergedSubjects(by *node, claim string) {
	if jwt := p.model.Plugins.JWT; jwt != nil && len(jwt.Providers) > 1 && strings.TrimPrefix(claim, "/") == "sub" {
		p.Warn(by.Value, "claim:sub merges the users of different providers, because two users with the same sub share one counter; count by a claim that is unique across the providers, or give each provider a separate API")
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
	b := p.callers(n)
	b.Meter, b.Max = n.get("max").is(unlimited), uint64(n.get("max").number)
	b.Dollars = n.get("max").dollars
	b.ResetTimeSeconds, b.Period = p.window(n)
	b.CountsRequests, b.Except = n.get("counts").is(countRequests), p.except(n.get("except"))
	b.BeforeAuth = n.get("beforeAuth").isTrue()
	if b.BeforeAuth && isIdentity(quota.By(b.By)) {
		p.Fail(n.get("beforeAuth").Value, "can't be combined with by: %s, which is known only after authentication", b.By)
	}
	b.AdmittedOnly = !n.get("countRejected").isTrue()
	if !b.AdmittedOnly {
		p.exclusive(n, "by", "countRejected")
	}
	for _, v := range n.get("alertAt").all() {
		percent, ok := parseInteger(strings.TrimSuffix(v.text, "%"))
		if !ok || percent < 1 || percent > 100 {
			p.InvalidValue(v.Value, "a percentage from 1% to 100%")
		} else if slices.Contains(b.AlertPercent, uint8(percent)) {
			p.Fail(v.Value, reader.ListedTwice)
		}
		b.AlertPercent = append(b.AlertPercent, uint8(percent))
	}
	slices.Sort(b.AlertPercent)
	p.regions(n, &b)
	p.bucket(n, &b)
	p.then(n, &b)
	p.countsByStatus(n, &b)
	p.wait(n, &b)
	if !b.Meter {
		return b
	}
	for _, v := range []*node{n.get("shadow"), n.get("alertAt"), n.get("regions")} {
		if v.isTrue() || len(v.all()) > 0 {
			p.Fail(v.Value, "can't be combined with max: unlimited, which only records usage")
		}
	}
	if limit := b.QuotaLimit("", ""); !limit.IsRecorded() && limit.Seconds() > 0 {
		p.Fail(n.get("per").Value, "is too short for max: unlimited, because usage is recorded only for windows of an hour or more")
	}
	return b
}

// bucket reads the burst key, which makes a limit a token bucket.
func (p *parser) bucket(n *node, b *config.Limit) {
	burst := n.get("burst")
	if burst == nil {
		return
	}
	b.Burst = uint32(burst.number)
	if n.get("counts") == nil {
		b.CountsRequests = !b.Dollars
	}
	p.checkSameCurrency(burst, n.get("max"), "max")
	p.exclusive(n, "burst", "regions", "alertAt")
	switch fault := config.BucketFault(b.Max, b.Burst, b.ResetTimeSeconds); {
	case b.Period != nil:
		p.Fail(n.get("per").Value, "must be a duration such as m, h or 24h, because a limit with burst refills continuously and doesn't follow the calendar")
	case b.Meter:
		p.Fail(burst.Value, "can't be combined with max: unlimited, because a bucket records no usage")
	case !b.AdmittedOnly:
		p.exclusive(n, "burst", "countRejected")
	case fault != "":
		p.Fail(burst.Value, "makes a bucket that %s", fault)
	}
}

// bareWindows lists the durations that need no number.
var bareWindows = map[string]int64{"s": second, "second": second, "m": 60 * second, "min": 60 * second, "h": hour}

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
	millis, ok := bareWindows[per.text]
	if !ok {
		millis, ok = parseQuantity(per.text, timeUnits)
	}
	switch {
	case per.text == "d":
		p.reject(per.Value, `the window "d" is ambiguous; write day for the calendar day, or 24h to start with the first request`)
	case !ok:
		p.reject(per.Value, "the window must be %s, not %s%s", window.Want, show(per.Value), suggestion(per.text, []string{"second", "minute", "hour", "day", "week", "month"}))
	case millis < second || millis > config.MaxResetSeconds*second || millis%second != 0:
		p.reject(per.Value, "the window must be in whole seconds, from 1s to %s, not %s", FormatDuration(config.MaxResetSeconds*second), show(per.Value))
	case zone != nil:
		p.Fail(zone.Value, "has no effect on a duration, which begins with the first request; use a calendar word such as day")
		fallthrough
	default:
		return uint32(millis / second), nil
	}
	return 0, nil
}

func (p *parser) regions(n *node, b *config.Limit) {
	p.needs(n, "atEnd", "regions")
	if v := n.get("atEnd"); v != nil && !v.is(config.AtEndAsk) {
		b.AtEnd = config.AtEndRefuse
	}
	regions := n.get("regions")
	if regions == nil {
		return
	}
	if b.ResetTimeSeconds != 0 {
		p.Fail(regions.Value, "needs a calendar window such as per: day, because only those end at the same time in every region")
	}
	if b.By == string(quota.ByKey) {
		p.Fail(n.get("by").Value, "key "+notWithRegions)
	}
	b.Regions = map[string]uint32{}
	for _, v := range regions.all() {
		if fault := config.RegionFault(v.key); fault != "" {
			p.Fail(v.Value, "%s", fault)
		}
		b.Regions[v.key] = uint32(v.number)
	}
}

// planTarget is a limit whose maximum a plan may replace.
type planTarget struct {
	at    *node
	limit quota.Limit
	plans *map[string]uint64
	// bursts is nil for a concurrency limit.
	bursts *map[string]uint32
}

// applyPlan enters one item of a plan into the limit that it fits.
func (p *parser) applyPlan(plan string, item *node, targets []planTarget) {
	var want quota.Limit
	subject := "concurrency limit"
	if item.get("per") != nil {
		var b config.Limit
		b.ResetTimeSeconds, b.Period = p.window(item)
		want, subject = b.QuotaLimit("", ""), "limit per "+item.get("per").text
	}
	if v := item.get("by"); v != nil {
		want.By = p.by(v)
	}
	fits := slices.DeleteFunc(slices.Clone(targets), func(t planTarget) bool {
		l, shadow := &t.limit, item.get("shadow")
		return !hasPlans(l.By) || l.Meter || l.ResetSeconds != want.ResetSeconds || l.Period.Unit != want.Period.Unit ||
			want.By != quota.ByAll && l.By != want.By ||
			item.get("timeZone") != nil && l.Period.Zone != want.Period.Zone ||
			shadow != nil && l.Shadow != shadow.isTrue()
	})
	if most := item.get("max"); !most.is(unlimited) {
		differs := func(t planTarget) bool { return t.at.get("max").dollars != most.dollars }
		if same := slices.DeleteFunc(slices.Clone(fits), differs); len(same) > 0 {
			fits = same
		}
	}
	burst, isWindow := item.get("burst"), func(t planTarget) bool { return !t.limit.IsBucket() }
	if burst != nil || slices.ContainsFunc(fits, isWindow) {
		fits = slices.DeleteFunc(fits, func(t planTarget) bool { return isWindow(t) == (burst != nil) })
	}
	if burst != nil {
		subject += " with a burst"
	}
	switch {
	case len(fits) == 0:
		p.conflict(item.Value, "fits no limit: a plan only replaces a maximum, so there must be a %s by consumer, key or claim next to plans, with a number as its max", subject)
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
			p.conflict(t.at.Value, "has the same window and callers as an earlier limit, and those identify its counter; to limit different statuses, use different windows, such as m and minute")
		case t.limit.CountsRequests != earlier.CountsRequests:
			p.conflict(t.at.Value, "has the same window and callers as an earlier limit, and those identify its counter; to limit both requests and cost, use a duration for one and a calendar word for the other, such as m and minute")
		default:
			p.conflict(t.at.Value, "has the same window and callers as an earlier limit; keep the one with the smaller max")
		}
		switch claim, count := t.at.get("planClaim"), len(*t.plans); {
		case count > quota.MaxPlans:
			p.Fail(t.at.Value, "has %d plans, but at most %d are allowed", count, quota.MaxPlans)
		case claim != nil && count == 0:
			p.conflict(claim.Value, "has no effect, because no plan replaces this limit's max")
		case claim == nil && count > 0 && t.limit.By != quota.ByConsumer && t.limit.By != quota.ByKey:
			p.needsMethod(t.at, methodKey, "has plans but no planClaim, so the plan must come from the consumer")
		}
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
	if mode := onUnavailable(n.get("failOpen"), failLimits); rates != nil || mode == admit || mode != "" && onRoute {
		q = &config.UsageQuota{Limits: rates, Order: config.OrderAfterAuthentication, OnUnavailable: mode}
	}
	if mode := onUnavailable(n.get("failOpen"), failConcurrency); inFlight != nil || mode == admit || mode != "" && onRoute {
		c = &config.Concurrency{Limits: inFlight, OnUnavailable: mode}
	}
	return q, c
}

// isFree reports whether a cost is the shorthand 0, which has no equivalent among the keys.
func isFree(cost *node) bool { return cost != nil && spelledAs(cost.Value) == "0" }

// cost reads what a request costs. It returns nil for one unit whatever the response, and for none. The outer cost is
// the one that it replaces, or nil. Its statuses still apply, so that a route's own price doesn't charge for errors again.
func (p *parser) cost(n *node, outer *config.UsageCost) *config.UsageCost {
	if n == nil || isFree(n) {
		return nil
	}
	reserve := n.get("reserve")
	c := &config.UsageCost{
		UnitsFrom: p.BodyPointers(reserve.get("from").values(), map[string]bool{}), UnitsWeight: p.decimal(reserve.get("weight"), 0, reader.MaxCostWeight),
		UnitsPerByte: p.decimal(reserve.get("perByte"), 0, reader.MaxPerByte), MaxUnits: reserve.get("max").numberOr(0),
		IncludeUsage: n.get("includeUsage").isTrue(), Statuses: p.statuses(n.get("statuses")),
	}
	if c.Statuses == nil && outer != nil {
		c.Statuses = outer.Statuses
	}
	p.needs(reserve, "weight", "from")
	c.Units = 1
	if c.UnitsFrom != nil { // a request that doesn't state its size could be of any size
		c.Units = c.MaxUnits
	}
	c.Units = reserve.get("default").numberOr(c.Units)
	if models := n.get("models"); models != nil {
		c.ModelFrom, c.ModelWeights = config.DefaultModelFrom, p.ModelWeights(models.get("weights").fields())
		if from := models.get("from"); from != nil {
			c.ModelFrom = p.BodyPointer(from.Value)
		}
	}
	if most := reserve.get("max"); most == nil && c.ReadsBody() {
		p.Fail(cmp.Or(reserve, n).Value, "needs reserve.max, the number of units to reserve for a request body that can't be read")
	} else if most != nil && c.MaxUnits < c.Units {
		p.Fail(most.Value, "is less than the default reservation of %d", c.Units)
	}
	p.charge(n.get("charge"), c)
	if c.IncludeUsage && c.SettleFrom == nil {
		p.Fail(n.get("includeUsage").Value, "needs a charge that says where the response body reports the usage")
	}
	if c.Units == 1 && n.get("charge") == nil && !c.ReadsBody() && c.ModelFrom == "" && c.Statuses == nil {
		return nil
	}
	return c
}

func (p *parser) decimal(n *node, least, most int64) *config.Decimal {
	if n == nil {
		return nil
	}
	return p.Decimal(n.Value, least, most)
}

// charge reads where the response reports the actual cost.
func (p *parser) charge(n *node, c *config.UsageCost) {
	seen := map[string]bool{}
	for _, item := range n.all() {
		from := item.get("from")
		name, isHeader := strings.CutPrefix(from.all()[0].text, chargeHeader)
		switch {
		case !isHeader:
			weight := p.decimal(item.get("weight"), -reader.MaxCostWeight, reader.MaxCostWeight)
			c.SettleFrom = append(c.SettleFrom, config.Settlement{At: p.BodyPointers(from.values(), seen), Weight: weight})
		case len(n.all()) > 1 || !isScalar(item.Value):
			p.Fail(item.Value, "a header must be the only charge, without a weight: write charge: header:NAME")
		case !reader.IsToken(name):
			p.Fail(item.Value, "needs a header name after the colon, as in header:X-Usage-Units")
		default:
			c.SettleHeader = name
		}
	}
}

// checkCost reports a cost that exceeds a limit, which would reject every request.
func (p *parser) checkCost(n *node, c *config.UsageCost, q *config.UsageQuota) {
	if c == nil || q == nil {
		return
	}
	p.checkCostStatuses(n, c, q)
	for _, b := range q.Limits {
		limit := b.QuotaLimit("", "")
		most := limit.HighestMax()
		switch {
		case b.Shadow || b.CountsRequests:
		case limit.IsBucket():
			burst := b.Burst
			for _, own := range b.PlanBursts {
				burst = min(burst, own)
			}
			if cost := max(c.Units, c.MaxUnits); cost > int64(burst) {
				p.conflict(n.Value, "can be %d units, but a bucket that counts cost has a burst of only %d, so such a request could never pass; raise the burst", cost, burst)
				return
			}
		case uint64(c.Units) > most && n.get("reserve").get("default") != nil:
			p.conflict(n.Value, "reserves %d units, but a limit allows only %d, so no request could pass; if that limit is meant for requests, give it counts: requests", c.Units, most)
			return
		case uint64(c.MaxUnits) > most:
			p.Warn(n.get("reserve").get("max").Value, "is more than a limit of %d allows, so a request whose size is unknown can never pass", most)
			return
		}
	}
}
