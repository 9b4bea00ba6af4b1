package catalog

import "github.com/tollgate/tollgate/store/quota"

// Bounds of the limits of CONCURRENCY.
const (
	// MaxInFlight is the largest number of calls that a limit lets run at the same time.
	MaxInFlight = 1_000_000
	// MaxWaitMillis is the longest time that a call waits for a place.
	MaxWaitMillis = 60_000
)

// slotsSince are the rules of the log by which members know CONCURRENCY.
const slotsSince = 6

// Concurrency limits the calls that run at the same time (plugin CONCURRENCY, and products). Ours.
type Concurrency struct {
	// RateLimitConfig and the conditions of the quota at the same place are MaxQuotaLimits at most.
	RateLimitConfig []ConcurrencyLimit `json:"limits"`
	// OnUnavailable is "reject" or "admit": what happens to a call while the cluster cannot decide.
	// Empty means refuse, or what the domain says if this is an endpoint.
	OnUnavailable string `json:"onUnavailable,omitempty"`
}

// ConcurrencyLimit is one condition of a Concurrency.
type ConcurrencyLimit struct {
	// Max is 1 to MaxInFlight calls.
	Max uint64 `json:"max"`
	// WaitMillis is how long a call waits for a place, up to MaxWaitMillis; 0: it does not.
	WaitMillis uint32 `json:"waitMillis,omitempty"`
	// The rest is as in UsageQuotaBean.
	By         string            `json:"by,omitempty"`
	Plans      map[string]uint64 `json:"plans,omitempty"`
	PlanClaim  string            `json:"planClaim,omitempty"`
	MaxCallers uint32            `json:"maxCallers,omitempty"`
	Shadow     bool              `json:"shadow,omitempty"`
}

const wantLimits = `a list of at least one {"max":8,"by":"consumer"}`

func readConcurrency(o *object) *Concurrency {
	o.p.needs = max(o.p.needs, slotsSince) // members before do not know the plugin
	return &Concurrency{
		RateLimitConfig: o.p.limitsInFlight(o.array("limits", true, wantLimits)),
		OnUnavailable:   o.oneOf("onUnavailable", "reject", "admit"),
	}
}

// concurrency reads what a product has: a list of limits, or an object as that of the plugin.
func (f *Product) readConcurrency(o *object) {
	const name = "concurrency"
	v, ok := o.take(name)
	switch {
	case !ok:
		return
	case v.kind() == kindObject:
		in, _ := o.p.object(v, wantLimits)
		f.Concurrency = readConcurrency(in)
		in.done(name)
	default:
		f.Concurrency = &Concurrency{RateLimitConfig: o.p.limitsInFlight(o.array(name, true, wantLimits))}
	}
	o.p.checkTogether(v, len(f.Quotas), f.Concurrency)
}

func (p *parser) limitsInFlight(items []value) (list []ConcurrencyLimit) {
	seen := map[quota.LimitName]bool{}
	for _, item := range items {
		o, ok := p.object(item, `an object such as {"max":8,"by":"consumer"}`)
		if !ok {
			continue
		}
		l := ConcurrencyLimit{Max: uint64(o.integer("max", 1, MaxInFlight)), By: o.by("by")}
		l.Plans, l.PlanClaim = o.plans(l.By, MaxInFlight)
		l.WaitMillis = uint32(o.integerOrZero("waitMillis", MaxWaitMillis))
		l.MaxCallers = o.maxCallers(l.By)
		l.Shadow = o.boolean("shadow", false, wantShadow)
		o.rejectRegions()
		o.done("a limit")
		limit := l.limit("", "")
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
func (p *parser) checkTogether(v value, quotas int, c *Concurrency) {
	if c != nil && quotas+len(c.RateLimitConfig) > MaxQuotaLimits {
		p.fail(v, "makes %d conditions together with the quota beside it: at most %d are allowed", quotas+len(c.RateLimitConfig), MaxQuotaLimits)
	}
}

// limits lists the limits for the state. onUnavailable holds if c does not say anything itself.
func (c *Concurrency) limits(endpoint, onUnavailable string) (list []quota.Limit) {
	if c == nil {
		return nil
	}
	if c.OnUnavailable != "" {
		onUnavailable = c.OnUnavailable
	}
	for i := range c.RateLimitConfig {
		list = append(list, c.RateLimitConfig[i].limit(endpoint, onUnavailable))
	}
	return list
}

func (l *ConcurrencyLimit) limit(endpoint, onUnavailable string) quota.Limit {
	b := UsageQuotaBean{MaxUsageQuota: l.Max, By: l.By, Plans: l.Plans, PlanClaim: l.PlanClaim, MaxCallers: l.MaxCallers, Shadow: l.Shadow}
	c := b.limit(endpoint, OrderAfterAuthentication)
	c.InFlight, c.Wait, c.Uncounted = true, l.WaitMillis, onUnavailable == "admit"
	return c
}
