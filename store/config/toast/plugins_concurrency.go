package toast

import (
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// slotsSince are the rules of the log by which members know CONCURRENCY.
const slotsSince = 6

const wantLimits = `a list of at least one {"max":8,"by":"consumer"}`

func readConcurrency(o *object) *config.Concurrency {
	o.p.needs = max(o.p.needs, slotsSince) // members before do not know the plugin
	return &config.Concurrency{
		RateLimitConfig: o.p.limitsInFlight(o.array("limits", true, wantLimits)),
		OnUnavailable:   o.oneOf("onUnavailable", "reject", "admit"),
	}
}

// concurrency reads what a product has: a list of limits, or an object as that of the plugin.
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
		f.Concurrency = &config.Concurrency{RateLimitConfig: o.p.limitsInFlight(o.array(name, true, wantLimits))}
	}
	o.p.checkTogether(v, len(f.Quotas), f.Concurrency)
}

func (p *parser) limitsInFlight(items []source.Value) (list []config.ConcurrencyLimit) {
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
		limit := l.Limit("", "")
		if seen[limit.Name()] {
			p.fail(item, "another limit counts the same callers: keep the smaller max of the two")
		}
		seen[limit.Name()] = true
		list = append(list, l)
	}
	return list
}

// checkTogether checks how many conditions stand at one place, so that no call counts on more than
// MaxRequestLimits. v is the place of the limits.
func (p *parser) checkTogether(v source.Value, quotas int, c *config.Concurrency) {
	if c != nil && quotas+len(c.RateLimitConfig) > config.MaxQuotaLimits {
		p.fail(v, "makes %d conditions together with the quota beside it: at most %d are allowed", quotas+len(c.RateLimitConfig), config.MaxQuotaLimits)
	}
}
