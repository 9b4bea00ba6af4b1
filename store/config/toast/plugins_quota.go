package toast

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

func readUsageQuota(o *object) *config.UsageQuota {
	const want = `a list of at least one {"maxUsageQuota":1000,"resetTimeSeconds":60}`
	q := &config.UsageQuota{Limits: o.quotaLimits("usageQuotaBeans", true, want)}
	q.OnUnavailable = o.oneOf("onUnavailable", "reject", "admit")
	q.Order = o.oneOf("order", config.OrderAfterAuthentication)
	q.Headers = o.boolean("headers", false, "true (send the RateLimit headers) or false")
	return q
}

// quotaLimits reads a quota's limits. If the needed argument is true, there must be at least one.
func (o *object) quotaLimits(name string, needed bool, want string) (list []config.Limit) {
	items := o.array(name, needed, want)
	if len(items) > config.MaxQuotaLimits {
		o.p.Fail(items[config.MaxQuotaLimits], "has %d limits, but a quota can have at most %d", len(items), config.MaxQuotaLimits)
	}

	seen := map[quota.LimitName]bool{}
	for _, item := range items {
		entry, ok := o.p.object(item, `an object such as {"maxUsageQuota":1000,"resetTimeSeconds":60}`)
		if !ok {
			continue
		}
		b := readQuotaLimit(entry)
		limit := b.QuotaLimit("", "")
		if name := limit.Name(); seen[name] && (b.ResetTimeSeconds != 0 || b.Period != nil) {
			o.p.Fail(windowOf(entry), "another limit has the same window and callers: keep the one with the smaller maxUsageQuota")
		} else {
			seen[name] = true
		}
		list = append(list, b)
	}
	return list
}

// windowOf returns the field that defines a limit's window.
func windowOf(limit *object) source.Value {
	if v, ok := limit.take("resetTimeSeconds"); ok {
		return v
	}
	v, _ := limit.take("period")
	return v
}

func readQuotaLimit(o *object) config.Limit {
	b := config.Limit{Meter: o.boolean("meter", false, "true (count without a limit) or false")}
	if !b.Meter {
		b.Max = uint64(o.integer("maxUsageQuota", 1, config.MaxQuota))
	}

	b.Period = o.period("period")
	_, hasSeconds := o.take("resetTimeSeconds")
	switch {
	case b.Period == nil:
		b.ResetTimeSeconds = uint32(o.integer("resetTimeSeconds", 1, config.MaxResetSeconds))
	case hasSeconds:
		o.p.Fail(windowOf(o), "cannot be combined with period: keep one of the two")
	}

	b.By = o.by("by")
	b.Plans, b.PlanClaim = o.plans(b.By, config.MaxQuota)
	b.MaxCallers = o.maxCallers(b.By)
	b.Shadow = o.boolean("shadow", false, wantShadow)
	b.AlertPercent = o.percents("alertPercent")
	o.regions(&b)
	if b.Meter {
		o.meter(&b)
	}
	o.done("a limit")
	return b
}

// meter rejects settings that make no sense for a meter, which only counts usage.
func (o *object) meter(b *config.Limit) {
	o.p.Needs = max(o.p.Needs, productSince)
	for _, name := range []string{"maxUsageQuota", "plans", "shadow", "alertPercent", "regions", "atEnd"} {
		if v, ok := o.take(name); ok {
			o.p.Fail(v, "cannot be combined with meter, which has no limit and never rejects a request")
		}
	}
	if limit := b.QuotaLimit("", ""); !limit.IsRecorded() && limit.Seconds() > 0 {
		o.p.Fail(windowOf(o), "is too short for a meter, which needs at least an hour")
	}
}

const wantShadow = "true (count, but never reject) or false"

// maxCallers reads how many callers get a separate counter. It returns 0 if the field is missing.
func (o *object) maxCallers(by string) uint32 {
	n := uint32(o.optional("maxCallers", 1, quota.MaxMaxCallers))
	if v, ok := o.take("maxCallers"); ok && by == "" {
		o.p.Fail(v, "needs by: without it, all callers share one counter")
	}
	return n
}

// period reads a calendar window. It returns nil if the field is missing.
func (o *object) period(name string) *config.Period {
	const want = `an object such as {"unit":"month","timeZone":"Asia/Seoul"}`
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	in, ok := o.p.object(v, want)
	if !ok {
		return &config.Period{}
	}

	p := &config.Period{Unit: in.oneOf("unit", "minute", "hour", "day", "week", "month")}
	if _, ok := in.take("unit"); !ok {
		in.missingField("unit", `"minute", "hour", "day", "week" or "month"`)
	}

	p.TimeZone = in.text("timeZone", true, `a time zone such as "Asia/Seoul" or "UTC"`)
	if v, ok := in.take("timeZone"); ok && p.TimeZone != "" {
		if _, err := calendar.Load(p.TimeZone); err != nil || len(p.TimeZone) > config.MaxZoneBytes {
			o.p.InvalidValue(v, `an IANA time zone, such as "Asia/Seoul", "America/New_York" or "UTC"`)
		}
	}
	in.done(name)
	return p
}

// by reads what a limit is keyed by.
func (o *object) by(name string) string {
	v, ok := o.take(name)
	if !ok {
		return ""
	}
	by := o.p.By(v)
	if _, ok := by.Label(); ok {
		o.p.require(v, config.PluginAPIKey, "labels belong to consumers, which are identified by API key")
	} else if _, ok := by.Claim(); ok {
		o.p.require(v, config.PluginJWT, "claims come from a verified token")
	} else if by == quota.ByConsumer {
		o.p.require(v, config.PluginAPIKey, "consumers are identified by API key")
	}
	return string(by)
}

// plans reads the limit value for each plan. The values must be between 1 and the given maximum.
func (o *object) plans(by string, high int64) (plans map[string]uint64, claim string) {
	claim = o.text("planClaim", false, "the name of a claim")
	at, hasClaim := o.take("planClaim")
	if hasClaim {
		if len(claim) > config.MaxClaimBytes || claim == "" {
			o.p.InvalidValue(at, "a claim name of 1 to 100 bytes")
		}
		o.p.ClaimPointer(at, claim)
		o.p.require(at, config.PluginJWT, "claims come from a verified token")
	}

	v, ok := o.take("plans")
	if !ok {
		if hasClaim {
			o.p.Fail(at, "needs plans to choose from")
		}
		return nil, claim
	}
	if by != string(quota.ByConsumer) && !strings.HasPrefix(by, string(quota.ByClaim(""))) {
		o.p.Fail(v, `needs by "consumer" or "claim:NAME", because other callers have no plan`)
	}
	if !hasClaim {
		o.p.require(v, config.PluginAPIKey,
			"plans belong to consumers; alternatively, set planClaim to the claim that names the plan")
	}

	in, ok := o.p.object(v, `an object of limits by plan, such as {"free":1000,"pro":100000}`)
	if !ok {
		return nil, claim
	}
	if len(in.list) == 0 || len(in.list) > quota.MaxPlans {
		o.p.Fail(v, "has %d plans, but must have 1 to %d", len(in.list), quota.MaxPlans)
	}

	plans = map[string]uint64{}
	for _, m := range in.list {
		if m.Key == "" || len(m.Key) > config.MaxPlanBytes {
			o.p.Fail(m.Value, "a plan name has %d bytes, but must have 1 to %d", len(m.Key), config.MaxPlanBytes)
		}
		plans[strings.Clone(m.Key)] = uint64(in.integer(m.Key, 1, high))
	}
	return plans, claim
}

// percents reads alert thresholds.
func (o *object) percents(name string) (list []uint8) {
	items := o.array(name, false, "a list of percentages, such as [80, 100]")
	if len(items) > quota.MaxAlerts {
		o.p.Fail(items[quota.MaxAlerts], "has %d entries, but the limit is %d", len(items), quota.MaxAlerts)
	}
	for _, item := range items {
		n, ok := reader.WholeNumber(item, 1, 100)
		if !ok {
			o.p.InvalidValue(item, "an integer from 1 to 100")
			continue
		}
		if slices.Contains(list, uint8(n)) {
			o.p.Fail(item, "appears twice")
		}
		list = append(list, uint8(n))
	}
	slices.Sort(list)
	return list
}

func readAPIKey(o *object) *config.APIKey {
	k := &config.APIKey{Header: o.text("header", false, "a header name")}
	if v, ok := o.take("header"); ok {
		o.p.CheckKeyHeader(v, k.Header)
	}
	return k
}

// requirement records that a value in the document depends on a plugin.
type requirement struct {
	at          source.Value
	plugin, why string
}

func (p *parser) require(at source.Value, plugin, why string) {
	p.required = append(p.required, requirement{at, plugin, why})
}

// costAt records an endpoint's USAGE_COST.
type costAt struct {
	at       source.Value
	endpoint string
	units    uint64
	isMax    bool // units is the maximum cost per request, rather than a fixed one
}

// checkQuotas runs the checks that involve more than one plugin.
func (p *parser) checkQuotas(d *config.API) {
	enabled := map[string]bool{config.PluginJWT: d.Plugins.JWT != nil, config.PluginAPIKey: d.Plugins.APIKey != nil}
	for _, r := range p.required {
		if !enabled[r.plugin] {
			p.Fail(r.at, "needs the %s plugin: %s", r.plugin, r.why)
		}
	}

	if len(p.costs) == 0 {
		return
	}
	limits := d.AllLimits()
	for _, c := range p.costs {
		for _, limit := range limits {
			applies := limit.Endpoint == "" || limit.Endpoint == c.endpoint
			if !applies || limit.Shadow || limit.InFlight || c.units <= limit.HighestMax() {
				continue
			}
			if c.isMax {
				p.Warn(c.at, "exceeds an applicable maxUsageQuota of %d, so no request with a large body could ever be admitted",
					limit.HighestMax())
				break
			}
			p.Fail(c.at, "exceeds an applicable maxUsageQuota of %d, so no request could ever be admitted", limit.HighestMax())
			break
		}
	}
}

// regionsSince is the feature level that multi-region limits require.
const regionsSince = 6

// regions reads which regions share a limit, and what happens when a region runs out of units.
func (o *object) regions(b *config.Limit) {
	const want = `an object of regions and their weights, such as {"eu":2,"us":1}`
	b.AtEnd = o.oneOf("atEnd", config.AtEndAsk, config.AtEndRefuse)
	v, ok := o.take("regions")
	if !ok {
		if at, ok := o.take("atEnd"); ok {
			o.p.Fail(at, "needs regions: without them there is no other region to ask")
		}
		return
	}

	o.p.Needs = max(o.p.Needs, regionsSince)
	if b.Period == nil && !b.Meter {
		o.p.Fail(v, `needs period, such as {"unit":"day","timeZone":"UTC"}, because only calendar windows end at the `+
			`same time in every region`)
	}
	in, ok := o.p.object(v, want)
	if !ok {
		return
	}
	if len(in.list) == 0 || len(in.list) > quota.MaxRegions {
		o.p.Fail(v, "has %d regions, but must have 1 to %d", len(in.list), quota.MaxRegions)
	}

	b.Regions = map[string]uint32{}
	for _, m := range in.list {
		if fault := config.RegionFault(m.Key); fault != "" {
			o.p.Fail(m.Value, "%s, as in --region", fault)
		}
		b.Regions[strings.Clone(m.Key)] = uint32(in.integer(m.Key, 1, quota.MaxWeight))
	}
}

// rejectRegions reports region settings on a concurrency limit, which does not support them.
func (o *object) rejectRegions() {
	o.list = slices.DeleteFunc(slices.Clone(o.list), func(m source.Field) bool {
		if m.Key != "regions" && m.Key != "atEnd" {
			return false
		}
		o.p.Fail(m.Value, "is not supported for concurrency limits, which each region enforces separately: remove it, "+
			"and set max per region")
		return true
	})
}

// slotsSince is the feature level that CONCURRENCY requires.
const slotsSince = 6

const wantLimits = `a list of at least one {"max":8,"by":"consumer"}`

func readConcurrency(o *object) *config.Concurrency {
	o.p.Needs = max(o.p.Needs, slotsSince)
	return &config.Concurrency{
		Limits:        o.p.concurrencyLimits(o.array("limits", true, wantLimits)),
		OnUnavailable: o.oneOf("onUnavailable", "reject", "admit"),
	}
}

// readProductConcurrency accepts either a list of limits or an object in the plugin's format.
func readProductConcurrency(o *object, f *config.Product) {
	const name = "concurrency"
	v, ok := o.take(name)
	switch {
	case !ok:
		return
	case v.Kind() == source.KindObject:
		in, _ := o.p.object(v, wantLimits)
		f.Concurrency = readConcurrency(in)
		in.done(name)
	default:
		f.Concurrency = &config.Concurrency{Limits: o.p.concurrencyLimits(o.array(name, true, wantLimits))}
	}
	o.p.checkLimitCount(v, len(f.Quotas), f.Concurrency)
}

func (p *parser) concurrencyLimits(items []source.Value) (list []config.ConcurrencyLimit) {
	seen := map[quota.LimitName]bool{}
	for _, item := range items {
		o, ok := p.object(item, `an object such as {"max":8,"by":"consumer"}`)
		if !ok {
			continue
		}

		l := config.ConcurrencyLimit{Max: uint64(o.integer("max", 1, config.MaxInFlight)), By: o.by("by")}
		l.Plans, l.PlanClaim = o.plans(l.By, config.MaxInFlight)
		l.WaitMillis = uint32(o.integerOrZero("waitMillis", config.MaxWaitMillis))
		l.MaxCallers = o.maxCallers(l.By)
		l.Shadow = o.boolean("shadow", false, wantShadow)
		o.rejectRegions()
		o.done("a limit")

		limit := l.QuotaLimit("", "")
		if seen[limit.Name()] {
			p.Fail(item, "another limit counts the same callers: keep the one with the smaller max")
		}
		seen[limit.Name()] = true
		list = append(list, l)
	}
	return list
}

// checkLimitCount caps the combined quota and concurrency limits at one level, so that no request exceeds
// catalog.MaxRequestLimits. It reports the problem at v.
func (p *parser) checkLimitCount(v source.Value, quotas int, c *config.Concurrency) {
	if c != nil && quotas+len(c.Limits) > config.MaxQuotaLimits {
		p.Fail(v, "makes %d limits together with the quota at the same level, but at most %d are allowed",
			quotas+len(c.Limits), config.MaxQuotaLimits)
	}
}
