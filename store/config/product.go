package config

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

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
