package config

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

// UsageQuota configures the USAGE_QUOTA and ENDPOINT_USAGE_QUOTA plugins.
type UsageQuota struct {
	// Limits may be empty, in which case the quota only sets OnUnavailable for the other quotas that apply.
	Limits []Limit `json:"usageQuotaBeans"`
	// OnUnavailable is "reject" or "admit", and applies to requests that cannot be decided in time. An API
	// defaults to "reject", and an endpoint inherits the API's setting.
	OnUnavailable string `json:"onUnavailable,omitempty"`
	// Order is OrderAfterAuthentication or empty. By default, limits keyed by consumer, label or claim are
	// checked after authentication, and all others before it.
	Order string `json:"order,omitempty"`
	// Headers adds the remaining quota to every response.
	Headers bool `json:"headers,omitempty"`
}

// OrderAfterAuthentication checks all of a quota's limits after authentication.
const OrderAfterAuthentication = "afterAuthentication"

// Limit is one limit of a quota.
type Limit struct {
	// Max is the number of requests per window, from 1 to 10^12. It is 0 for a meter.
	Max uint64 `json:"maxUsageQuota,omitempty"`
	// ResetTimeSeconds is the window length, from 1 to 31,536,000, or 0 if Period is set. Any two limits of a
	// quota must differ in their window, By or Shadow.
	ResetTimeSeconds uint32 `json:"resetTimeSeconds,omitempty"`
	// The remaining fields extend the TOAST format. See quota.Limit.
	Period       *Period           `json:"period,omitempty"`
	By           string            `json:"by,omitempty"`
	Plans        map[string]uint64 `json:"plans,omitempty"`
	PlanClaim    string            `json:"planClaim,omitempty"`
	MaxCallers   uint32            `json:"maxCallers,omitempty"` // 0 means quota.DefaultMaxCallers
	Shadow       bool              `json:"shadow,omitempty"`
	Meter        bool              `json:"meter,omitempty"`
	AlertPercent []uint8           `json:"alertPercent,omitempty"`
	// Regions maps the regions that share this limit to their weights.
	Regions map[string]uint32 `json:"regions,omitempty"`
	// AtEnd is AtEndAsk (the default) or AtEndRefuse. It decides what happens to a request when its region runs
	// out of units.
	AtEnd string `json:"atEnd,omitempty"`
	// Burst makes the limit a token bucket, and PlanBursts overrides it for some of the Plans. Only the native format
	// has them.
	Burst      uint32            `json:"burst,omitempty"`
	PlanBursts map[string]uint32 `json:"planBursts,omitempty"`
	// BeforeAuth checks this limit before authentication, even if its quota has OrderAfterAuthentication.
	BeforeAuth bool `json:"beforeAuth,omitempty"`
	// AdmittedOnly means that a request consumes nothing from this limit if any other limit rejects it.
	AdmittedOnly bool `json:"admittedOnly,omitempty"`
	// CountsRequests charges one unit per request, whatever its UsageCost.
	CountsRequests bool `json:"countsRequests,omitempty"`
	// Except lists the APIs that a product's limit ignores, like quota.Limit.Except.
	Except []string `json:"except,omitempty"`
	// ThenPrepaid makes the limit an allowance: the consumer's balance pays for the requests that it would reject.
	ThenPrepaid bool `json:"thenPrepaid,omitempty"`
	// Statuses, if set, counts only the requests whose response has one of these statuses.
	Statuses quota.Statuses `json:"statuses,omitempty"`
	// WaitMillis is how long a request may wait for its units, from 0 to MaxWaitMillis.
	WaitMillis uint32 `json:"waitMillis,omitempty"`
	// Dollars is set if the limit's amounts were written in dollars. They are in units all the same.
	Dollars bool `json:"dollars,omitempty"`
}

// Period is a calendar window.
type Period struct {
	// Unit is "minute", "hour", "day", "week" or "month".
	Unit string `json:"unit"`
	// TimeZone is an IANA time zone name, such as "Asia/Seoul".
	TimeZone string `json:"timeZone"`
}

// AllLimits returns the limits that a deploy passes to the quota state machine: first the API-level ones, then
// each route's in the order of the endpoints, then the targets' caps.
func (d *API) AllLimits() []quota.Limit {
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
		for _, b := range q.Limits {
			list = append(list, b.QuotaLimit(endpoint, q.Order))
		}
	}
	add("", d.Plugins.UsageQuota)
	inFlight, onUnavailable := d.Plugins.Concurrency, ""
	if inFlight != nil {
		onUnavailable = inFlight.OnUnavailable
	}
	list = append(list, inFlight.limits("", "")...)
	shared := map[string]bool{}
	for i := range d.Endpoints {
		e := &d.Endpoints[i]
		if e.Plugins.UsageQuota == nil && e.Plugins.Concurrency == nil && e.Plugins.MCP == nil || shared[e.RouteID()] {
			continue
		}
		shared[e.RouteID()] = true
		add(e.RouteID(), e.Plugins.UsageQuota)
		list = append(list, e.Plugins.Concurrency.limits(e.RouteID(), onUnavailable)...)
		for _, t := range e.Tools() {
			add(e.ToolID(&t), t.UsageQuota)
		}
	}
	for _, t := range d.CappedTargets() {
		add(quota.TargetEndpoint(t.Name), &UsageQuota{Limits: t.Limits, Order: OrderAfterAuthentication})
	}
	return list
}

// QuotaLimit converts b to the form that the quota state machine uses.
func (b *Limit) QuotaLimit(endpoint, order string) quota.Limit {
	c := quota.Limit{
		Endpoint: endpoint, Max: b.Max, ResetSeconds: b.ResetTimeSeconds,
		By: quota.By(b.By), Shadow: b.Shadow, PlanClaim: b.PlanClaim, Alerts: b.AlertPercent, Meter: b.Meter,
		Regions: b.shares(), RejectAtEnd: b.AtEnd == AtEndRefuse, AdmittedOnly: b.AdmittedOnly, CountsRequests: b.CountsRequests,
		Except: b.Except, ThenPrepaid: b.ThenPrepaid, Burst: b.Burst, Statuses: b.Statuses, Wait: b.WaitMillis,
	}
	if b.Meter {
		c.Max = quota.MeterMax
	}
	if b.Period != nil {
		c.Period.Unit, _ = quota.ParseUnit(b.Period.Unit)
		c.Period.Zone = b.Period.TimeZone
	}
	for _, name := range slices.Sorted(maps.Keys(b.Plans)) {
		c.Plans = append(c.Plans, quota.Plan{Name: name, Max: b.Plans[name], Burst: b.PlanBursts[name]})
	}
	if c.By != quota.ByAll {
		c.MaxCallers = cmp.Or(b.MaxCallers, quota.DefaultMaxCallers)
	}
	c.AfterAuth = order == OrderAfterAuthentication && !b.BeforeAuth || c.By.NeedsAuth()
	return c
}

// AdmitsUndecided reports whether a request to the endpoint is admitted when its quotas cannot be decided in
// time. Every quota that applies must allow this, and an endpoint quota without a setting inherits the API's.
// An API quota without limits only provides that default.
func (d *API) AdmitsUndecided(e *Endpoint) bool {
	domain, endpoint := d.Plugins.UsageQuota, e.Plugins.UsageQuota
	switch {
	case domain != nil && len(domain.Limits) > 0 && domain.OnUnavailable != "admit":
		return false
	case endpoint != nil && endpoint.OnUnavailable != "":
		return endpoint.OnUnavailable == "admit"
	}
	return domain != nil && domain.OnUnavailable == "admit"
}

// Bounds for the CONCURRENCY plugin.
const (
	// MaxInFlight is the largest allowed concurrency limit.
	MaxInFlight = 1_000_000
	// MaxWaitMillis is the longest that a request may wait for a slot, or for the units of a limit.
	MaxWaitMillis = quota.MaxWaitMillis
)

// Concurrency limits in-flight requests, for the CONCURRENCY plugin or a product.
type Concurrency struct {
	// Limits, together with the quota limits at the same level, may have at most MaxQuotaLimits entries. If it
	// is empty, the value only sets OnUnavailable.
	Limits []ConcurrencyLimit `json:"limits"`
	// OnUnavailable is "reject" or "admit", and applies while the cluster cannot decide. An API defaults to
	// "reject", and an endpoint inherits the API's setting.
	OnUnavailable string `json:"onUnavailable,omitempty"`
}

// ConcurrencyLimit is one limit on in-flight requests.
type ConcurrencyLimit struct {
	// Max ranges from 1 to MaxInFlight.
	Max uint64 `json:"max"`
	// WaitMillis is how long a request may wait for a slot, from 0 to MaxWaitMillis.
	WaitMillis uint32 `json:"waitMillis,omitempty"`
	// The remaining fields have the same meaning as in Limit.
	By         string            `json:"by,omitempty"`
	Plans      map[string]uint64 `json:"plans,omitempty"`
	PlanClaim  string            `json:"planClaim,omitempty"`
	MaxCallers uint32            `json:"maxCallers,omitempty"`
	Shadow     bool              `json:"shadow,omitempty"`
}

// limits converts c to quota limits, using onUnavailable as the default.
func (c *Concurrency) limits(endpoint, onUnavailable string) (list []quota.Limit) {
	if c == nil {
		return nil
	}
	if c.OnUnavailable != "" {
		onUnavailable = c.OnUnavailable
	}
	for i := range c.Limits {
		list = append(list, c.Limits[i].QuotaLimit(endpoint, onUnavailable))
	}
	return list
}

// QuotaLimit converts l to the form that the state machine uses.
func (l *ConcurrencyLimit) QuotaLimit(endpoint, onUnavailable string) quota.Limit {
	b := Limit{Max: l.Max, By: l.By, Plans: l.Plans, PlanClaim: l.PlanClaim, MaxCallers: l.MaxCallers, Shadow: l.Shadow}
	c := b.QuotaLimit(endpoint, OrderAfterAuthentication)
	c.InFlight, c.Wait, c.Uncounted = true, l.WaitMillis, onUnavailable == "admit"
	return c
}

// Values of Limit.AtEnd.
const (
	AtEndAsk    = "ask"
	AtEndRefuse = "refuse"
)

// MaxRegionBytes limits the length of a region name.
const MaxRegionBytes = 64

// RegionFault explains why a region name is invalid, or returns "" if it is valid.
func RegionFault(name string) string {
	isOther := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_' && r != '.'
	}
	if len(name) < 1 || len(name) > MaxRegionBytes || strings.ContainsFunc(name, isOther) {
		return fmt.Sprintf("a region name must be 1 to %d letters, digits, -, _ or .", MaxRegionBytes)
	}
	return ""
}

// shares returns the regions sorted by name.
func (b *Limit) shares() (list []quota.RegionShare) {
	for _, name := range slices.Sorted(maps.Keys(b.Regions)) {
		list = append(list, quota.RegionShare{Name: name, Weight: b.Regions[name]})
	}
	return list
}

// Product is a bundle of APIs that customers subscribe to. It has its own consumers, keys and quotas.
type Product struct {
	Offer
	// Quotas count the consumers' requests across all of the product's APIs.
	Quotas []Limit
	// Concurrency limits in-flight requests across all of the product's APIs.
	Concurrency *Concurrency `json:",omitempty"`
	// PassLabels names the consumer labels that are forwarded to backends, in lowercase.
	PassLabels []string `json:",omitempty"`
	// Prepaid makes requests pay from their consumer's balance. An event is sent when one falls below LowBalance.
	Prepaid    bool   `json:",omitempty"`
	LowBalance uint64 `json:",omitempty"`
	// LowBalanceInDollars is set if LowBalance was written in dollars.
	LowBalanceInDollars bool `json:",omitempty"`
}

// Offer is the part of a product that the catalog needs to know without parsing the document.
type Offer struct {
	// APIs lists the included APIs by Domain.Key. A * matches zero or more characters.
	APIs []string
	// Issuer and Claim let a verified token replace a consumer's API key. The token's iss claim must equal
	// Issuer, and Claim names the claim that identifies the consumer. Both are empty if the product accepts
	// only keys.
	Issuer, Claim string `json:",omitempty"`
	// Exclusive rejects the API keys of the included APIs' own consumers. It needs feature level 8.
	Exclusive bool `json:",omitempty"`
}

// Size limits for products.
const (
	// MaxProductAPIs limits the length of Offer.APIs. Below feature level 7, and in TOAST product files, the limit
	// is MaxTOASTProductAPIs.
	MaxProductAPIs      = quota.MaxExcept
	MaxTOASTProductAPIs = 1000
	// MaxProductPatterns limits the wildcard entries, since each request may be compared with all of them.
	MaxProductPatterns = 32
	MaxIssuerBytes     = 1024
)

// Takes reports whether the product includes an API.
func (o *Offer) Takes(domain string) bool {
	return slices.ContainsFunc(o.APIs, func(api string) bool { return MatchesAPI(api, domain) })
}

// Index returns a function that is equivalent to Takes, but whose time doesn't grow with the number of names.
func (o *Offer) Index() func(domain string) bool {
	names, patterns := make(map[string]bool, len(o.APIs)), &Offer{}
	for _, api := range o.APIs {
		if strings.Contains(api, "*") {
			patterns.APIs = append(patterns.APIs, api)
		} else {
			names[api] = true
		}
	}
	return func(domain string) bool { return names[domain] || patterns.Takes(domain) }
}

// TakesLater reports whether the product includes an API only through a wildcard.
func (o *Offer) TakesLater(domain string) bool {
	return !slices.Contains(o.APIs, domain) && o.Takes(domain)
}

// MatchesAPI reports whether an entry of Offer.APIs matches an API. Wildcards never match rate limit
// configurations.
func MatchesAPI(api, domain string) bool {
	return api == domain || strings.Contains(api, "*") && !IsLimitsKey(domain) && hasPattern(api, domain)
}

// limits returns the product's quota and concurrency limits.
func (p *Product) limits() (all []quota.Limit) {
	for i := range p.Quotas {
		limit := p.Quotas[i].QuotaLimit("", OrderAfterAuthentication)
		limit.AfterAuth = true // only authentication reveals the product
		all = append(all, limit)
	}
	if p.Prepaid {
		all = append(all, p.balanceLimit(all))
	}
	return append(all, p.Concurrency.limits("", "")...)
}

// Equal reports whether two offers are equal. Either may be nil.
func (o *Offer) Equal(other *Offer) bool {
	if o == nil || other == nil {
		return o == other
	}
	return o.Issuer == other.Issuer && o.Claim == other.Claim && o.Exclusive == other.Exclusive && slices.Equal(o.APIs, other.APIs)
}
