package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

// Draft is a validated document, together with the facts that the catalog needs in order to store and deploy it
// without parsing it.
type Draft struct {
	Key  string
	Name string
	// Endpoints is the number of endpoints, which is shown in listings.
	Endpoints int
	// Document is the JSON to store. The catalog retains the slice, so it must not be modified.
	Document []byte
	// Size is the uncompressed size in bytes if Document is compressed, and 0 otherwise.
	Size int
	// Limits is the result of Domain.AllLimits. The limits take effect when the draft is deployed.
	Limits []quota.Limit
	// SingleUse is the allowed clock skew in seconds if HMAC signatures are single-use, and 0 otherwise.
	SingleUse uint32
	// PublicURLs holds Domain.Mounts in their stored form. The draft cannot be deployed while another live
	// API uses one of them.
	PublicURLs []string
	// OnlyPublicURLs means that the API is not served at its name, so other APIs' URLs may begin with it.
	OnlyPublicURLs bool
	// Offer is set only for products.
	Offer *Offer
	// Needs is the feature level that every cluster member must support before the draft is saved, because
	// older members could not parse the document. It is 0 if every release can. Commands do not encode this
	// field.
	Needs uint32
}

// IsPlain reports whether feature level 2 can represent the draft.
func (d *Draft) IsPlain() bool { return isPlain(d.Limits) && d.SingleUse == 0 }

// NeedsLevel7 reports whether the draft has a URL without a host, lacks the URL of its name, has a limit that
// excepts APIs, a balance or a spending cap, or includes more APIs than earlier feature levels allow.
func (d *Draft) NeedsLevel7() bool {
	return d.OnlyPublicURLs || slices.ContainsFunc(d.PublicURLs, func(u string) bool { return strings.HasPrefix(u, "/") }) ||
		slices.ContainsFunc(d.Limits, func(c quota.Limit) bool { return len(c.Except) > 0 || c.Prepaid || c.ThenPrepaid || c.IsCap() }) ||
		d.Offer != nil && len(d.Offer.APIs) > MaxTOASTProductAPIs
}

// NeedsLevel8 reports whether the draft is an exclusive product, or has a limit that counts by status or by key, makes
// requests wait for units, or has an unlimited plan.
func (d *Draft) NeedsLevel8() bool {
	return d.Offer != nil && d.Offer.Exclusive || slices.ContainsFunc(d.Limits, func(c quota.Limit) bool {
		return len(c.Statuses) > 0 || c.By == quota.ByKey || c.Wait > 0 && !c.InFlight || !c.Meter && c.HighestMax() > MaxQuota
	})
}

// SingleUseSeconds returns the value for Draft.SingleUse.
func (d *API) SingleUseSeconds() uint32 {
	if h := d.Plugins.HMAC; h != nil && h.SingleUse {
		return uint32(h.ClockSkew)
	}
	return 0
}

func checkRegions(c *quota.Limit) error {
	switch {
	case len(c.Regions) == 0 && c.RejectAtEnd:
		return errors.New("a limit without regions cannot set what happens when its share runs out")
	case len(c.Regions) == 0:
		return nil
	case len(c.Regions) > quota.MaxRegions:
		return fmt.Errorf("%d regions, but the limit is %d", len(c.Regions), quota.MaxRegions)
	case c.Period.Unit == quota.NoUnit || c.Meter || c.InFlight || c.Fixed:
		return errors.New("a limit with regions needs a calendar window and a limit value")
	}
	for i, r := range c.Regions {
		fault := RegionFault(r.Name)
		switch {
		case fault != "":
			return fmt.Errorf("the region %q: %s", r.Name, fault)
		case r.Weight < 1 || r.Weight > quota.MaxWeight:
			return fmt.Errorf("region %q has weight %d, but it must be 1 to %d", r.Name, r.Weight, quota.MaxWeight)
		case i > 0 && cmp.Compare(c.Regions[i-1].Name, r.Name) >= 0:
			return errors.New("regions are not sorted by name")
		}
	}
	return nil
}

// Offer returns the value for Draft.Offer, which is nil unless d is a product.
func (d *API) Offer() *Offer {
	if d.Product == nil {
		return nil
	}
	return &d.Product.Offer
}

// Check returns an error if the catalog could not encode the offer. A nil offer is valid.
func (o *Offer) Check() error {
	switch {
	case o == nil:
		return nil
	case len(o.APIs) > MaxProductAPIs:
		return fmt.Errorf("%d APIs, but the limit is %d", len(o.APIs), MaxProductAPIs)
	case (o.Issuer == "") != (o.Claim == ""):
		return fmt.Errorf("invalid issuer %q or claim %q", o.Issuer, o.Claim)
	}
	for _, api := range o.APIs {
		if err := CheckLength("API", len(api), 1, MaxKeyBytes); err != nil {
			return err
		}
	}
	if err := CheckLength("issuer", len(o.Issuer), 0, MaxIssuerBytes); err != nil {
		return err
	}
	return CheckLength("claim", len(o.Claim), 0, MaxClaimBytes)
}

// CheckPublicURLs returns an error if the list exceeds its size limits or contains a duplicate.
func CheckPublicURLs(list []string) error {
	if len(list) > MaxPublicURLs {
		return fmt.Errorf("%d public URLs, but the limit is %d", len(list), MaxPublicURLs)
	}
	seen := map[string]bool{}
	for _, u := range list {
		location := LocationOf(u)
		if location == "" || seen[location] {
			return errors.New("a public URL is empty or duplicated")
		}
		seen[location] = true
		if err := CheckLength("public URL", len(u), 1, MaxPublicURLBytes); err != nil {
			return err
		}
	}
	return nil
}

// PublicURLStrings returns the value for Draft.PublicURLs.
func (d *API) PublicURLStrings() (list []string) {
	for _, u := range d.Mounts() {
		list = append(list, u.String())
	}
	return list
}

// CheckLimits returns an error if a limit is out of range, or if two limits would share a counter.
func CheckLimits(list []quota.Limit) error {
	if len(list) > MaxLimits {
		return fmt.Errorf("%d limits, but the limit is %d", len(list), MaxLimits)
	}
	seen := make(map[quota.LimitName]bool, len(list))
	for i := range list {
		c := &list[i]
		name := c.Name()
		if err := checkLimit(c); err != nil {
			return err
		}
		if seen[name] {
			return fmt.Errorf("two limits of %q have the same resetTimeSeconds %d, period %v, by %q, shadow %v and inFlight %v", c.Endpoint, c.ResetSeconds, c.Period, c.By, c.Shadow, c.InFlight)
		}
		seen[name] = true
	}
	return nil
}

func checkLimit(c *quota.Limit) error {
	switch {
	case len(c.Endpoint) > MaxEndpointBytes:
		return fmt.Errorf("a route has %d bytes, but at most %d are allowed", len(c.Endpoint), MaxEndpointBytes)
	case c.Meter && (c.Max != quota.MeterMax || !c.IsRecorded() || c.Shadow || len(c.Plans) > 0 || len(c.Alerts) > 0):
		return errors.New("a meter cannot have a limit, a short window, plans or alerts")
	case !c.Meter && (c.Max < 1 || c.Max > MaxQuota):
		return fmt.Errorf("maxUsageQuota is %d, must be 1 to %d", c.Max, uint64(MaxQuota))
	case c.InFlight && (c.HighestMax() > MaxInFlight || c.Wait > MaxWaitMillis):
		return fmt.Errorf("a concurrency limit of %d with a wait of %d ms: at most %d and %d are allowed", c.HighestMax(), c.Wait, MaxInFlight, MaxWaitMillis)
	case c.InFlight && (c.ResetSeconds != 0 || c.Period != quota.Period{} || c.Fixed || !c.AfterAuth || len(c.Alerts) > 0):
		return errors.New("a concurrency limit cannot have a window or alerts, or run before authentication")
	case (c.InFlight || c.Fixed) && (c.AdmittedOnly || c.CountsRequests):
		return errors.New("only a quota can ignore rejected requests or costs")
	case !c.InFlight && c.Uncounted:
		return errors.New("only a concurrency limit can let requests run without a slot")
	case !c.InFlight && c.Period.Unit == quota.NoUnit && (c.ResetSeconds < 1 || c.ResetSeconds > MaxResetSeconds || c.Period.Zone != ""):
		return fmt.Errorf("resetTimeSeconds is %d, must be 1 to %d", c.ResetSeconds, MaxResetSeconds)
	case c.Period.Unit != quota.NoUnit && (c.ResetSeconds != 0 || c.Period.Zone == ""):
		return fmt.Errorf("invalid period in time zone %q with resetTimeSeconds %d", c.Period.Zone, c.ResetSeconds)
	case c.Fixed && c.ResetSeconds == 0:
		return errors.New("a fixed window needs a length")
	case (c.By == quota.ByAll) != (c.MaxCallers == 0):
		return fmt.Errorf("by %q with maxCallers %d", c.By, c.MaxCallers)
	case c.By == quota.ByAll && (len(c.Plans) > 0 || c.PlanClaim != ""):
		return fmt.Errorf("%d plans on a limit that is not per caller", len(c.Plans))
	}
	byName := func(a, b quota.Plan) int { return cmp.Compare(a.Name, b.Name) }
	if !slices.IsSortedFunc(c.Plans, byName) || len(slices.CompactFunc(slices.Clone(c.Plans), func(a, b quota.Plan) bool { return a.Name == b.Name })) != len(c.Plans) {
		return errors.New("plans are not sorted by name")
	}
	for i, percent := range c.Alerts {
		if percent < 1 || percent > 100 || i > 0 && percent <= c.Alerts[i-1] {
			return fmt.Errorf("alerts %v: must be ascending, from 1 to 100", c.Alerts)
		}
	}
	return cmp.Or(checkBucket(c), checkExcept(c), checkRegions(c), checkPrepaid(c), checkCap(c), checkVariations(c))
}

// checkVariations checks where a limit counts by status or by key, makes requests wait, or has an unlimited plan.
func checkVariations(c *quota.Limit) error {
	waits, byStatus := c.Wait > 0 && !c.InFlight, len(c.Statuses) > 0
	switch {
	case len(c.Regions) > 0 && (waits || byStatus || c.By == quota.ByKey || c.IsUnlimited(c.HighestMax())):
		return errors.New("a limit with regions cannot count by status or by key, make requests wait, or have an unlimited plan")
	case waits && (c.Wait > MaxWaitMillis || c.Shadow || c.Meter || c.ThenPrepaid || c.Fixed):
		return fmt.Errorf("only a limit that rejects requests can make them wait, and for at most %d ms", MaxWaitMillis)
	case byStatus && (c.InFlight || c.Fixed || c.ThenPrepaid):
		return errors.New("only a window, token bucket or meter can count by status")
	}
	return nil
}

func checkBucket(c *quota.Limit) error {
	if !c.IsBucket() {
		if slices.ContainsFunc(c.Plans, func(p quota.Plan) bool { return p.Burst > 0 }) {
			return errors.New("only the plans of a token bucket can have a burst")
		}
		return nil
	}
	if c.ResetSeconds == 0 || c.Fixed || c.Meter || !c.AdmittedOnly || len(c.Regions)+len(c.Alerts) > 0 {
		return errors.New("a token bucket needs a duration, and cannot have regions or alerts, or count rejected requests")
	}
	for _, p := range append(slices.Clone(c.Plans), quota.Plan{Max: c.Max}) {
		if fault := BucketFault(p.Max, cmp.Or(p.Burst, c.Burst), c.ResetSeconds); fault != "" {
			return errors.New("a token bucket " + fault)
		}
	}
	return nil
}

// BucketFault says what is wrong with a token bucket that refills by most units in the given number of seconds, or
// returns "".
func BucketFault(most uint64, burst, seconds uint32) string {
	switch {
	case most > quota.MaxBurst || burst > quota.MaxBurst:
		return fmt.Sprintf("can have a max and burst of at most %d", quota.MaxBurst)
	case uint64(burst)*uint64(seconds) > most*quota.MaxRefillSeconds:
		return "would take more than a year to refill; lower burst or raise max"
	}
	return ""
}

func checkPrepaid(c *quota.Limit) error {
	balance := quota.BalanceLimit(c.Period, min(c.LowBalance, quota.MaxTopUp))
	balance.Except = c.Except
	switch {
	case (c.Prepaid || c.LowBalance != 0) && !c.Equal(balance):
		return fmt.Errorf("a balance must be a meter by consumer, with a threshold of at most %d", uint64(quota.MaxTopUp))
	case c.ThenPrepaid && (c.By != quota.ByConsumer || c.IsBucket() || c.Meter || c.Shadow || c.Fixed || c.InFlight || len(c.Regions) > 0):
		return errors.New("only a quota by consumer, without shadow, burst or regions, can fall back to a balance")
	}
	return nil
}

func checkExcept(c *quota.Limit) error {
	if len(c.Except) > quota.MaxExcept || len(c.Except) > 0 && (c.InFlight || c.Fixed || c.Endpoint != "") {
		return fmt.Errorf("only a product's quota can except APIs, and at most %d", quota.MaxExcept)
	}
	for i, api := range c.Except {
		if i > 0 && quota.CompareAPIs(c.Except[i-1], api) >= 0 {
			return errors.New("the excepted APIs are not sorted")
		}
		if err := CheckLength("API", len(api), 1, MaxKeyBytes); err != nil {
			return err
		}
	}
	return nil
}

// isPlain reports whether feature levels 1 and 2 can represent all of the limits.
func isPlain(list []quota.Limit) bool {
	return !slices.ContainsFunc(list, func(c quota.Limit) bool { return !c.IsPlain() })
}

// CheckLength returns an error if a length of n bytes is outside the given bounds. The what argument names the
// value in the error message.
func CheckLength(what string, n, least, most int) error {
	if n < least || n > most {
		return fmt.Errorf("%s has %d bytes, but must have %d to %d", what, n, least, most)
	}
	return nil
}

// Check returns an error if the catalog could not encode the draft.
func (d *Draft) Check() error {
	endpoints := error(nil)
	if d.Endpoints < 0 || d.Endpoints > MaxEndpoints {
		endpoints = fmt.Errorf("%d routes, must be 0 to %d", d.Endpoints, MaxEndpoints)
	}
	return cmp.Or(
		CheckLength("key", len(d.Key), 1, MaxKeyBytes),
		CheckLength("name", len(d.Name), 0, MaxNameBytes),
		endpoints,
		CheckLength("document", len(d.Document), 1, MaxDocumentBytes),
		CheckLength("uncompressed document", d.Size, 0, MaxDocumentBytes),
		CheckLimits(d.Limits),
		CheckPublicURLs(d.PublicURLs),
		d.Offer.Check(),
	)
}
