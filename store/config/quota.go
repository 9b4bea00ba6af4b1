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
func (a *API) AllLimits() []quota.Limit {
	if a.Limits != nil {
		return a.Limits.Limits()
	}
	if a.Product != nil {
		return a.Product.limits()
	}

	var list []quota.Limit
	add := func(endpoint string, q *UsageQuota) {
		if q == nil {
			return
		}
		for _, limit := range q.Limits {
			list = append(list, limit.QuotaLimit(endpoint, q.Order))
		}
	}

	add("", a.Plugins.UsageQuota)
	inFlight := a.Plugins.Concurrency
	onUnavailable := ""
	if inFlight != nil {
		onUnavailable = inFlight.OnUnavailable
	}
	list = append(list, inFlight.limits("", "")...)

	seenRoutes := map[string]bool{}
	for i := range a.Endpoints {
		e := &a.Endpoints[i]
		hasLimits := e.Plugins.UsageQuota != nil || e.Plugins.Concurrency != nil || e.Plugins.MCP != nil
		if !hasLimits || seenRoutes[e.RouteID()] {
			continue
		}
		seenRoutes[e.RouteID()] = true
		add(e.RouteID(), e.Plugins.UsageQuota)
		list = append(list, e.Plugins.Concurrency.limits(e.RouteID(), onUnavailable)...)
		for _, t := range e.Tools() {
			add(e.ToolID(&t), t.UsageQuota)
		}
	}

	for _, t := range a.CappedTargets() {
		add(quota.TargetEndpoint(t.Name), &UsageQuota{Limits: t.Limits, Order: OrderAfterAuthentication})
	}
	return list
}

// QuotaLimit converts l to the form that the quota state machine uses.
func (l *Limit) QuotaLimit(endpoint, order string) quota.Limit {
	converted := quota.Limit{
		Endpoint:       endpoint,
		Max:            l.Max,
		ResetSeconds:   l.ResetTimeSeconds,
		By:             quota.By(l.By),
		Shadow:         l.Shadow,
		PlanClaim:      l.PlanClaim,
		Alerts:         l.AlertPercent,
		Meter:          l.Meter,
		Regions:        l.shares(),
		RejectAtEnd:    l.AtEnd == AtEndRefuse,
		AdmittedOnly:   l.AdmittedOnly,
		CountsRequests: l.CountsRequests,
		Except:         l.Except,
		ThenPrepaid:    l.ThenPrepaid,
		Burst:          l.Burst,
		Statuses:       l.Statuses,
		Wait:           l.WaitMillis,
	}

	if l.Meter {
		converted.Max = quota.MeterMax
	}
	if l.Period != nil {
		converted.Period.Unit, _ = quota.ParseUnit(l.Period.Unit)
		converted.Period.Zone = l.Period.TimeZone
	}

	for _, name := range slices.Sorted(maps.Keys(l.Plans)) {
		converted.Plans = append(converted.Plans, quota.Plan{Name: name, Max: l.Plans[name], Burst: l.PlanBursts[name]})
	}
	if converted.By != quota.ByAll {
		converted.MaxCallers = cmp.Or(l.MaxCallers, quota.DefaultMaxCallers)
	}

	wantsAfterAuth := order == OrderAfterAuthentication && !l.BeforeAuth
	converted.AfterAuth = wantsAfterAuth || converted.By.NeedsAuth()
	return converted
}

// AdmitsUndecided reports whether a request to the endpoint is admitted when its quotas cannot be decided in
// time. Every quota that applies must allow this, and an endpoint quota without a setting inherits the API's.
// An API quota without limits only provides that default.
func (a *API) AdmitsUndecided(e *Endpoint) bool {
	apiQuota, endpointQuota := a.Plugins.UsageQuota, e.Plugins.UsageQuota
	switch {
	case apiQuota != nil && len(apiQuota.Limits) > 0 && apiQuota.OnUnavailable != "admit":
		return false
	case endpointQuota != nil && endpointQuota.OnUnavailable != "":
		return endpointQuota.OnUnavailable == "admit"
	}
	return apiQuota != nil && apiQuota.OnUnavailable == "admit"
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
	common := Limit{Max: l.Max, By: l.By, Plans: l.Plans, PlanClaim: l.PlanClaim, MaxCallers: l.MaxCallers, Shadow: l.Shadow}
	converted := common.QuotaLimit(endpoint, OrderAfterAuthentication)
	converted.InFlight = true
	converted.Wait = l.WaitMillis
	converted.Uncounted = onUnavailable == "admit"
	return converted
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
	isInvalid := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_' && r != '.'
	}
	if len(name) < 1 || len(name) > MaxRegionBytes || strings.ContainsFunc(name, isInvalid) {
		return fmt.Sprintf("a region name must be 1 to %d letters, digits, -, _ or .", MaxRegionBytes)
	}
	return ""
}

// shares returns the regions sorted by name.
func (l *Limit) shares() (list []quota.RegionShare) {
	for _, name := range slices.Sorted(maps.Keys(l.Regions)) {
		list = append(list, quota.RegionShare{Name: name, Weight: l.Regions[name]})
	}
	return list
}
