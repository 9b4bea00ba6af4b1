package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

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
	// APIs lists the included APIs by API.Key. A * matches zero or more characters.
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

// Includes reports whether the product includes an API.
func (o *Offer) Includes(api string) bool {
	return slices.ContainsFunc(o.APIs, func(entry string) bool { return MatchesAPI(entry, api) })
}

// Index returns a function that is equivalent to Includes, but whose time doesn't grow with the number of names.
func (o *Offer) Index() func(api string) bool {
	names := make(map[string]bool, len(o.APIs))
	patterns := &Offer{}
	for _, entry := range o.APIs {
		if strings.Contains(entry, "*") {
			patterns.APIs = append(patterns.APIs, entry)
		} else {
			names[entry] = true
		}
	}
	return func(api string) bool { return names[api] || patterns.Includes(api) }
}

// IncludesByWildcard reports whether the product includes an API only through a wildcard.
func (o *Offer) IncludesByWildcard(api string) bool {
	return !slices.Contains(o.APIs, api) && o.Includes(api)
}

// MatchesAPI reports whether an entry of Offer.APIs matches an API. Wildcards never match rate limit
// configurations.
func MatchesAPI(entry, api string) bool {
	if entry == api {
		return true
	}
	return strings.Contains(entry, "*") && !IsLimitsKey(api) && matches(entry, api)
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
	return o.Issuer == other.Issuer && o.Claim == other.Claim && o.Exclusive == other.Exclusive &&
		slices.Equal(o.APIs, other.APIs)
}

// balanceLimit returns the limit that makes requests pay from their consumer's balance. Its period only decides how
// the usage records are cut, so it is chosen to line up with the records of the product's other limits.
func (p *Product) balanceLimit(others []quota.Limit) quota.Limit {
	period := quota.Period{Unit: quota.Day, Zone: "UTC"}
	zoned := false
	for i := range others {
		l := &others[i]
		if !l.IsRecorded() {
			continue
		}
		if l.Seconds() < int64(quota.Day.Seconds()) {
			period.Unit = quota.Hour
		}
		if !zoned && l.Period.Unit != quota.NoUnit {
			period.Zone = l.Period.Zone
			zoned = true
		}
	}
	return quota.BalanceLimit(period, p.LowBalance)
}

// Offer returns the value for Draft.Offer, which is nil except for a product.
func (a *API) Offer() *Offer {
	if a.Product == nil {
		return nil
	}
	return &a.Product.Offer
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
