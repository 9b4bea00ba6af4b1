package toast

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

func readUsageQuota(o *object) *config.UsageQuota {
	const want = `a list of at least one {"maxUsageQuota":1000,"resetTimeSeconds":60}`
	q := &config.UsageQuota{Beans: o.beans("usageQuotaBeans", true, want)}
	q.OnUnavailable = o.oneOf("onUnavailable", "reject", "admit")
	q.Order = o.oneOf("order", config.OrderAfterAuthentication)
	q.Headers = o.boolean("headers", false, "true (every answer tells what is left) or false")
	return q
}

// beans reads the conditions of a quota; needed asks for one at least.
func (o *object) beans(name string, needed bool, want string) (list []config.UsageQuotaBean) {
	items := o.array(name, needed, want)
	if len(items) > config.MaxQuotaLimits {
		o.p.fail(items[config.MaxQuotaLimits], "there are %d conditions, one quota has at most %d", len(items), config.MaxQuotaLimits)
	}
	seen := map[quota.LimitName]bool{}
	for _, item := range items {
		bean, ok := o.p.object(item, `an object such as {"maxUsageQuota":1000,"resetTimeSeconds":60}`)
		if !ok {
			continue
		}
		b := readBean(bean)
		limit := b.Limit("", "")
		if name := limit.Name(); seen[name] && (b.ResetTimeSeconds != 0 || b.Period != nil) {
			o.p.fail(windowOf(bean), "another condition has this window already, by the same callers: keep the smaller maxUsageQuota of the two")
		} else {
			seen[name] = true
		}
		list = append(list, b)
	}
	return list
}

// windowOf is the member of a condition that says its window.
func windowOf(bean *object) source.Value {
	if v, ok := bean.take("resetTimeSeconds"); ok {
		return v
	}
	v, _ := bean.take("period")
	return v
}

func readBean(o *object) config.UsageQuotaBean {
	b := config.UsageQuotaBean{Meter: o.boolean("meter", false, "true (count without a maximum) or false")}
	if !b.Meter {
		b.MaxUsageQuota = uint64(o.integer("maxUsageQuota", 1, config.MaxQuota))
	}
	b.Period = o.period("period")
	_, both := o.take("resetTimeSeconds")
	switch {
	case b.Period == nil:
		b.ResetTimeSeconds = uint32(o.integer("resetTimeSeconds", 1, config.MaxResetSeconds))
	case both:
		o.p.fail(windowOf(o), "does not go with period: keep the one that says when the window ends")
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
	o.done("a condition")
	return b
}

// meter checks a condition without a maximum.
func (o *object) meter(b *config.UsageQuotaBean) {
	o.p.needs = max(o.p.needs, productSince)
	for _, name := range []string{"maxUsageQuota", "plans", "shadow", "alertPercent", "regions", "atEnd"} {
		if v, ok := o.take(name); ok {
			o.p.fail(v, "does not go with meter, which has no maximum and never refuses a request")
		}
	}
	if limit := b.Limit("", ""); !limit.IsRecorded() && limit.Seconds() > 0 {
		o.p.fail(windowOf(o), "is too short for a meter: it needs an hour at least")
	}
}

const wantShadow = "true (count, and never refuse) or false"

// maxCallers reads how many callers have a counter of their own; 0 where nothing is said.
func (o *object) maxCallers(by string) uint32 {
	n := uint32(o.optional("maxCallers", 1, quota.MaxMaxCallers))
	if v, ok := o.take("maxCallers"); ok && by == "" {
		o.p.fail(v, "needs by: without it all callers have one counter")
	}
	return n
}

// period reads a window of the calendar; nil where there is none.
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
		in.missing("unit", `"minute", "hour", "day", "week" or "month"`)
	}
	p.TimeZone = in.text("timeZone", true, `a time zone such as "Asia/Seoul" or "UTC"`)
	if v, ok := in.take("timeZone"); ok && p.TimeZone != "" {
		if _, err := calendar.Load(p.TimeZone); err != nil || len(p.TimeZone) > config.MaxZoneBytes {
			o.p.wrong(v, `a time zone of the IANA database, such as "Asia/Seoul", "America/New_York" or "UTC"`)
		}
	}
	in.done(name)
	return p
}

// by reads what callers are told apart by.
func (o *object) by(name string) string {
	const want = `"ip", "consumer", "label:NAME", "header:NAME" or "claim:NAME"`
	v, ok := o.take(name)
	if !ok {
		return ""
	}
	s, ok := o.p.text(v, want)
	if !ok {
		return ""
	}
	by := quota.By(s)
	if header, ok := by.Header(); ok {
		if !isToken(header) || len(header) > maxHeaderNameBytes/4 {
			o.p.fail(v, "has no header name behind header: such as header:X-Tenant")
		}
		return string(quota.ByHeader(strings.ToLower(header)))
	}
	if label, ok := by.Label(); ok {
		label = strings.ToLower(label)
		if fault := config.LabelFault(label); fault != "" {
			o.p.fail(v, "names no label: %s", fault)
		}
		o.p.needs = max(o.p.needs, productSince)
		o.p.require(v, config.PluginAPIKey, "labels are those of a consumer, who is known by a key")
		return string(quota.ByLabel(label))
	}
	claim, ok := by.Claim()
	switch {
	case ok && (claim == "" || len(claim) > config.MaxClaimBytes):
		o.p.fail(v, "must name a claim of 1 to %d bytes behind claim: such as claim:sub", config.MaxClaimBytes)
	case ok:
		o.p.pointer(v, claim)
		o.p.require(v, config.PluginJWT, "a claim is one of the verified token")
	case by == quota.ByConsumer:
		o.p.require(v, config.PluginAPIKey, "a consumer is known by its key")
	case by != quota.ByIP:
		o.p.wrong(v, want)
	}
	return s
}

// plans reads the maxima of plans, 1 to most.
func (o *object) plans(by string, most int64) (plans map[string]uint64, claim string) {
	claim = o.text("planClaim", false, "the name of a claim")
	at, hasClaim := o.take("planClaim")
	if hasClaim {
		if len(claim) > config.MaxClaimBytes || claim == "" {
			o.p.wrong(at, "the name of a claim, of 1 to 100 bytes")
		}
		o.p.pointer(at, claim)
		o.p.require(at, config.PluginJWT, "a claim is one of the verified token")
	}
	v, ok := o.take("plans")
	if !ok {
		if hasClaim {
			o.p.fail(at, "needs plans, of which it chooses one")
		}
		return nil, claim
	}
	if by != string(quota.ByConsumer) && !strings.HasPrefix(by, string(quota.ByClaim(""))) {
		o.p.fail(v, `needs by "consumer" or "claim:NAME": nobody else has a plan`)
	}
	if !hasClaim {
		o.p.require(v, config.PluginAPIKey, "a consumer has a plan; or name the claim that has it in planClaim")
	}
	in, ok := o.p.object(v, `an object of maxima, such as {"free":1000,"pro":100000}`)
	if !ok {
		return nil, claim
	}
	if len(in.list) == 0 || len(in.list) > quota.MaxPlans {
		o.p.fail(v, "has %d plans, must have 1 to %d", len(in.list), quota.MaxPlans)
	}
	plans = map[string]uint64{}
	for _, m := range in.list {
		if m.Key == "" || len(m.Key) > config.MaxPlanBytes {
			o.p.fail(m.Value, "a plan's name has %d bytes, must have 1 to %d", len(m.Key), config.MaxPlanBytes)
		}
		plans[strings.Clone(m.Key)] = uint64(in.integer(m.Key, 1, most))
	}
	return plans, claim
}

// percents reads thresholds.
func (o *object) percents(name string) (list []uint8) {
	items := o.array(name, false, "a list of percentages, such as [80, 100]")
	if len(items) > quota.MaxAlerts {
		o.p.fail(items[quota.MaxAlerts], "there are %d, at most %d are allowed", len(items), quota.MaxAlerts)
	}
	for _, item := range items {
		n, ok := wholeNumber(item, 1, 100)
		if !ok {
			o.p.wrong(item, "a whole number from 1 to 100")
			continue
		}
		if slices.Contains(list, uint8(n)) {
			o.p.fail(item, "stands there twice")
		}
		list = append(list, uint8(n))
	}
	slices.Sort(list)
	return list
}

func readAPIKey(o *object) *config.APIKey {
	k := &config.APIKey{Header: o.text("header", false, "a header name")}
	if v, ok := o.take("header"); ok {
		if fault := headerFault(strings.ToLower(k.Header), true); fault != "" || strings.EqualFold(k.Header, "Authorization") {
			o.p.fail(v, "must be the name of a header that has no other meaning here, such as %s", config.DefaultAPIKeyHeader)
		}
	}
	return k
}

// requirement is a plugin that a value of the document needs.
type requirement struct {
	at          source.Value
	plugin, why string
}

func (p *parser) require(at source.Value, plugin, why string) {
	p.required = append(p.required, requirement{at, plugin, why})
}

// costAt is a USAGE_COST of an endpoint: what each call takes, or, if most is true, what a call
// takes at most.
type costAt struct {
	at       source.Value
	endpoint string
	units    uint64
	most     bool
}

// checkQuotas checks what depends on more than one plugin.
func (p *parser) checkQuotas(d *config.Domain) {
	for _, r := range p.required {
		if has := r.plugin == config.PluginJWT && d.Plugins.JWT != nil || r.plugin == config.PluginAPIKey && d.Plugins.APIKey != nil; !has {
			p.fail(r.at, "needs the plugin %s: %s", r.plugin, r.why)
		}
	}
	if len(p.costs) == 0 {
		return
	}
	limits := d.AllLimits()
	for _, c := range p.costs {
		for _, limit := range limits {
			if limit.Endpoint != "" && limit.Endpoint != c.endpoint || limit.Shadow || limit.InFlight || c.units <= limit.Most() {
				continue
			}
			if c.most {
				p.warn(c.at, "is more than a maxUsageQuota that applies, %d: no request with a long body could ever pass", limit.Most())
				break
			}
			p.fail(c.at, "is more than a maxUsageQuota that applies, %d: no call could ever pass", limit.Most())
			break
		}
	}
}
