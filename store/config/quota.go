package config

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

// UsageQuota limits calls (plugins USAGE_QUOTA and ENDPOINT_USAGE_QUOTA).
type UsageQuota struct {
	Beans []UsageQuotaBean `json:"usageQuotaBeans"`
	// OnUnavailable is what happens to a call that cannot be decided in
	// time: "reject" or "admit". Empty means reject; at an endpoint it means
	// what the domain says. Ours, not the original's.
	OnUnavailable string `json:"onUnavailable,omitempty"`
	// Order is OrderAfterAuthentication, or empty: conditions by consumer or claim
	// are decided behind authentication, the others before. Ours.
	Order string `json:"order,omitempty"`
	// Headers has every answer tell where the call stands. Ours.
	Headers bool `json:"headers,omitempty"`
}

// OrderAfterAuthentication has all conditions of a quota decided behind authentication.
const OrderAfterAuthentication = "afterAuthentication"

// UsageQuotaBean is one condition of a quota.
type UsageQuotaBean struct {
	// MaxUsageQuota is calls per window, 1 to 10^12; 0 of a Meter.
	MaxUsageQuota uint64 `json:"maxUsageQuota,omitempty"`
	// ResetTimeSeconds is the window's length, 1 to 31,536,000 s; 0 where there is
	// a Period. Conditions of one quota differ in window, By or Shadow.
	ResetTimeSeconds uint32 `json:"resetTimeSeconds,omitempty"`
	// The rest is ours, and as in quota.Condition.
	Period       *Period           `json:"period,omitempty"`
	By           string            `json:"by,omitempty"`
	Plans        map[string]uint64 `json:"plans,omitempty"`
	PlanClaim    string            `json:"planClaim,omitempty"`
	MaxCallers   uint32            `json:"maxCallers,omitempty"` // 0 means quota.DefaultMaxCallers
	Shadow       bool              `json:"shadow,omitempty"`
	Meter        bool              `json:"meter,omitempty"`
	AlertPercent []uint8           `json:"alertPercent,omitempty"`
	// Regions are the weights of the regions that share the units, by name.
	Regions map[string]uint32 `json:"regions,omitempty"`
	// AtEnd is AtEndAsk or AtEndRefuse: what happens to a call when its region has no units left. Empty
	// means the first.
	AtEnd string `json:"atEnd,omitempty"`
}

// Period is a window of the calendar.
type Period struct {
	// Unit is "minute", "hour", "day", "week" or "month".
	Unit string `json:"unit"`
	// TimeZone is a name of the IANA database, such as "Asia/Seoul".
	TimeZone string `json:"timeZone"`
}

// AllLimits lists the domain's quota conditions, its own first, then its
// endpoints' in order: what a deploy hands to the quota state machine.
func (d *Domain) AllLimits() []quota.Limit {
	if d.Limits != nil {
		return d.Limits.Limits()
	}
	if d.Product != nil {
		return d.Product.limits()
	}
	var list []quota.Limit
	add := func(endpoint string, q *UsageQuota) {
		if q == nil {
			return
		}
		for _, b := range q.Beans {
			list = append(list, b.Limit(endpoint, q.Order))
		}
	}
	add("", d.Plugins.UsageQuota)
	inFlight, onUnavailable := d.Plugins.Concurrency, ""
	if inFlight != nil {
		onUnavailable = inFlight.OnUnavailable
	}
	list = append(list, inFlight.limits("", "")...)
	for i := range d.Endpoints {
		e := &d.Endpoints[i]
		add(e.ID(), e.Plugins.UsageQuota)
		list = append(list, e.Plugins.Concurrency.limits(e.ID(), onUnavailable)...)
	}
	return list
}

// Limit is the bean as the quota state machine takes it.
func (b *UsageQuotaBean) Limit(endpoint, order string) quota.Limit {
	c := quota.Limit{
		Endpoint: endpoint, Max: b.MaxUsageQuota, ResetSeconds: b.ResetTimeSeconds,
		By: quota.By(b.By), Shadow: b.Shadow, PlanClaim: b.PlanClaim, Alerts: b.AlertPercent, Meter: b.Meter,
		Regions: b.shares(), RejectAtEnd: b.AtEnd == AtEndRefuse,
	}
	if b.Meter {
		c.Max = quota.MeterMax
	}
	if b.Period != nil {
		c.Period.Unit, _ = quota.ParseUnit(b.Period.Unit)
		c.Period.Zone = b.Period.TimeZone
	}
	for _, name := range slices.Sorted(maps.Keys(b.Plans)) {
		c.Plans = append(c.Plans, quota.Plan{Name: name, Max: b.Plans[name]})
	}
	if c.By != quota.ByAll {
		c.MaxCallers = cmp.Or(b.MaxCallers, quota.DefaultMaxCallers)
	}
	_, byClaim := c.By.Claim()
	_, byLabel := c.By.Label()
	c.AfterAuth = order == OrderAfterAuthentication || byClaim || byLabel || c.By == quota.ByConsumer
	return c
}

// AdmitsUndecided tells whether a call of the endpoint passes when its quotas
// cannot be decided in time: when each quota it counts on says so. One of an
// endpoint that says nothing does as the domain's.
func (d *Domain) AdmitsUndecided(e *Endpoint) bool {
	domain, endpoint := d.Plugins.UsageQuota, e.Plugins.UsageQuota
	switch {
	case domain != nil && domain.OnUnavailable != "admit":
		return false
	case endpoint != nil && endpoint.OnUnavailable != "":
		return endpoint.OnUnavailable == "admit"
	}
	return domain != nil
}

// Bounds of the limits of CONCURRENCY.
const (
	// MaxInFlight is the largest number of calls that a limit lets run at the same time.
	MaxInFlight = 1_000_000
	// MaxWaitMillis is the longest time that a call waits for a place.
	MaxWaitMillis = 60_000
)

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

// limits lists the limits for the state. onUnavailable holds if c does not say anything itself.
func (c *Concurrency) limits(endpoint, onUnavailable string) (list []quota.Limit) {
	if c == nil {
		return nil
	}
	if c.OnUnavailable != "" {
		onUnavailable = c.OnUnavailable
	}
	for i := range c.RateLimitConfig {
		list = append(list, c.RateLimitConfig[i].Limit(endpoint, onUnavailable))
	}
	return list
}

func (l *ConcurrencyLimit) Limit(endpoint, onUnavailable string) quota.Limit {
	b := UsageQuotaBean{MaxUsageQuota: l.Max, By: l.By, Plans: l.Plans, PlanClaim: l.PlanClaim, MaxCallers: l.MaxCallers, Shadow: l.Shadow}
	c := b.Limit(endpoint, OrderAfterAuthentication)
	c.InFlight, c.Wait, c.Uncounted = true, l.WaitMillis, onUnavailable == "admit"
	return c
}

// Values of UsageQuotaBean.AtEnd.
const (
	AtEndAsk    = "ask"
	AtEndRefuse = "refuse"
)

const MaxRegionBytes = 64

// RegionFault says what is wrong with the name of a region; empty: nothing.
func RegionFault(name string) string {
	isOther := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_' && r != '.'
	}
	if len(name) < 1 || len(name) > MaxRegionBytes || strings.ContainsFunc(name, isOther) {
		return fmt.Sprintf("a region has a name of 1 to %d letters, digits, -, _ and .", MaxRegionBytes)
	}
	return ""
}

// shares is the list for the state, sorted by name.
func (b *UsageQuotaBean) shares() (list []quota.RegionShare) {
	for _, name := range slices.Sorted(maps.Keys(b.Regions)) {
		list = append(list, quota.RegionShare{Name: name, Weight: b.Regions[name]})
	}
	return list
}

// Product is what customers subscribe to: some APIs, with consumers, keys and quotas of its own.
type Product struct {
	Offer
	// Quotas count the calls that the consumers of the product send to all its APIs.
	Quotas []UsageQuotaBean
	// Concurrency limits the calls to all its APIs that run at the same time.
	Concurrency *Concurrency `json:",omitempty"`
	// PassLabels are the labels of consumers that backends get, in lower case.
	PassLabels []string `json:",omitempty"`
}

// Offer is the part of a product that the state knows without reading the document.
type Offer struct {
	// APIs are the keys of domains. In some of them, * stands for any text, also for none.
	APIs []string
	// Issuer and Claim let a verified token replace the key of a consumer. The iss of the token must be
	// Issuer, and the value of Claim must be Consumer.Claim. Both are empty if the product has only keys.
	Issuer, Claim string `json:",omitempty"`
}

// Bounds of products.
const (
	// MaxProductAPIs bounds Offer.APIs.
	MaxProductAPIs = 1000
	// MaxProductPatterns bounds those with *, since each call may be compared with all of them.
	MaxProductPatterns = 32
	MaxIssuerBytes     = 1024
)

// Takes reports whether an API belongs to the product.
func (f *Offer) Takes(domain string) bool {
	return slices.ContainsFunc(f.APIs, func(api string) bool { return MatchesAPI(api, domain) })
}

// TakesLater reports whether an API belongs to the product only because of a pattern.
func (f *Offer) TakesLater(domain string) bool {
	return !slices.Contains(f.APIs, domain) && f.Takes(domain)
}

// MatchesAPI reports whether an entry of Offer.APIs matches a domain. Patterns do not match the limits of other gateways,
// which are no APIs.
func MatchesAPI(api, domain string) bool {
	return api == domain || strings.Contains(api, "*") && !IsLimitsKey(domain) && hasPattern(api, domain)
}

// limits lists the quota conditions of the product.
func (f *Product) limits() (all []quota.Limit) {
	for i := range f.Quotas {
		all = append(all, f.Quotas[i].Limit("", OrderAfterAuthentication))
	}
	return append(all, f.Concurrency.limits("", "")...)
}

// Equal reports whether two offers are equal. An offer of nil equals only nil.
func (f *Offer) Equal(o *Offer) bool {
	if f == nil || o == nil {
		return f == o
	}
	return f.Issuer == o.Issuer && f.Claim == o.Claim && slices.Equal(f.APIs, o.APIs)
}
