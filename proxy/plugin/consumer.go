package plugin

import (
	"crypto/sha256"
	"errors"
	"net/textproto"
	"slices"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/revocation"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Keys looks up consumers by their credentials. Its methods must not block and are called concurrently. The
// returned consumers are read-only.
type Keys interface {
	// Caller returns the consumer whose API key has this SHA-256 digest, and whether the key is valid for the
	// API.
	Caller(domain string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess)
	// CallerByClaim returns the consumer that a claim's value identifies. The claim must come from a verified
	// token of the given issuer.
	CallerByClaim(domain, issuer, claim, value string) (*catalog.Consumer, catalog.KeyAccess)
}

// Product holds what plugins need to know about a product that includes the API.
type Product struct {
	Key string
	// Issuer and Claim let a token identify a consumer instead of an API key. Both are empty if the product
	// only accepts keys.
	Issuer, Claim string
	// PassLabels lists the consumer labels that are forwarded to backends.
	PassLabels []string
	// Counts is true if the product has quotas for the API, and Rejects if any of them is enforced.
	Counts, Rejects bool
	// Prepaid is true if requests pay from their consumer's balance, and HasAllowance if an allowance pays first.
	Prepaid, HasAllowance bool
	// LimitsRequests is true if the product has concurrency limits, and RequestsWait if requests may queue for
	// a slot.
	LimitsRequests, RequestsWait bool
	// QuotaClaims lists the token claims that the quotas use.
	QuotaClaims []string
	// UsagePath is where the consumers can read their usage, if anywhere.
	UsagePath string
	// Grants holds the consumers' scopes.
	Grants config.Grants
}

// ProductOf extracts a Product from its definition and the result of its AllLimits, as it applies to one API.
func ProductOf(d *config.API, limits []quota.Limit, api string) Product {
	of := d.Product
	p := Product{Key: d.Key, Issuer: of.Issuer, Claim: of.Claim, PassLabels: of.PassLabels, QuotaClaims: quotaClaims(limits), UsagePath: d.UsagePath, Prepaid: of.Prepaid, Grants: d.Grants}
	for _, c := range limits {
		if c.InFlight {
			p.LimitsRequests, p.RequestsWait = true, p.RequestsWait || c.Wait > 0
		} else if !c.Excepts(api) {
			p.Counts, p.Rejects = true, p.Rejects || !c.Shadow
			p.HasAllowance = p.HasAllowance || c.ThenPrepaid
		}
	}
	return p
}

// Equal reports whether all fields of two products are equal.
func (p Product) Equal(o Product) bool {
	return p.Key == o.Key && p.Issuer == o.Issuer && p.Claim == o.Claim && p.Counts == o.Counts && p.Rejects == o.Rejects &&
		p.LimitsRequests == o.LimitsRequests && p.RequestsWait == o.RequestsWait && p.UsagePath == o.UsagePath && p.Prepaid == o.Prepaid &&
		p.HasAllowance == o.HasAllowance && slices.Equal(p.PassLabels, o.PassLabels) && slices.Equal(p.QuotaClaims, o.QuotaClaims) && p.Grants.Equal(o.Grants)
}

// product adds the precomputed label header names to a Product.
type product struct {
	Product
	labels []labelHeader
}

type labelHeader struct {
	label string
	name  []byte
}

// consumers identifies the consumer behind a request. API_KEY and JWT share it.
type consumers struct {
	keys     Keys
	api      string
	products map[string]*product
	// claims lists the distinct claims that can substitute for an API key.
	claims []consumerClaim
	// authenticate is the API_KEY challenge, or nil if that plugin is not configured.
	authenticate []byte
	// grants holds the scopes of the API's own consumers.
	grants config.Grants
	// sendsPlan is true if the backend gets the consumer's plan, and countsKeys if the API has a limit by key.
	sendsPlan, countsKeys bool
	// latest is Env.Latest.
	latest func() *API
}

// consumerClaim names a claim in one issuer's tokens.
type consumerClaim struct{ issuer, name string }

func newConsumers(env *Env, d *config.API) *consumers {
	s := &consumers{keys: env.Keys, api: d.Key, products: map[string]*product{}, grants: d.Grants, latest: env.Latest}
	s.sendsPlan, s.countsKeys = sendsPlan(d), countsKeys(d)
	for _, from := range env.Products {
		p := &product{Product: from}
		for _, label := range from.PassLabels {
			p.labels = append(p.labels, labelHeader{label, []byte(textproto.CanonicalMIMEHeaderKey("X-Consumer-Label-" + label))})
		}
		s.products[p.Key] = p
		if claim := (consumerClaim{p.Issuer, p.Claim}); d.Plugins.JWT != nil && p.Claim != "" && !slices.Contains(s.claims, claim) {
			s.claims = append(s.claims, claim)
		}
	}
	return s
}

// quotas returns what product quotas can do to this API's requests.
func (s *consumers) quotas() charge.Products {
	effect := charge.ProductsIgnore
	if s.authenticate == nil && len(s.claims) == 0 { // consumers cannot be identified
		return effect
	}

	for _, p := range s.products {
		if p.Rejects {
			return charge.ProductsReject
		}
		if p.Counts {
			effect = charge.ProductsCount
		}
	}
	return effect
}

// limitsRequests reports whether product concurrency limits can apply to this API.
func (s *consumers) limitsRequests() bool {
	if s.authenticate == nil && len(s.claims) == 0 { // consumers cannot be identified
		return false
	}
	for _, p := range s.products {
		if p.LimitsRequests {
			return true
		}
	}
	return false
}

// issuerClaim is the JWT claim that names the issuer.
const issuerClaim = "iss"

// claimNames returns the claims that byToken, keylessCaller and the product quotas need.
func (s *consumers) claimNames() (names []string) {
	if s.countsKeys {
		names = append(names, issuerClaim, subjectClaim)
	}
	for _, c := range s.claims {
		names = append(names, issuerClaim, c.name)
	}
	for _, p := range s.products {
		names = append(names, p.QuotaClaims...)
	}
	return names
}

// byKey identifies the consumer by API key.
func (s *consumers) byKey(c *Exchange, key []byte) error {
	n := c.accounting()
	n.keyDigest = sha256.Sum256(key)
	if n.assumed != nil {
		return s.byAssumption(c)
	}
	who, access := s.keys.Caller(s.api, n.keyDigest)
	return s.admit(c, who, access)
}

// followMove checks whether the request's consumer has moved from this API to a product since it was
// authenticated. If so, it makes the product's consumer the caller and returns true.
func (s *consumers) followMove(c *Exchange) bool {
	if c.Consumer == nil || c.product != nil {
		return false
	}
	who, access := s.keys.Caller(s.api, c.accounting().keyDigest)
	allowed := access == catalog.KeyAllowed || access == catalog.KeyExpired // it was valid when the request arrived
	return allowed && who.Former == s.api && s.admit(c, who, catalog.KeyAllowed) == nil
}

// byToken finds the consumer that owns the request's verified token. A token without a consumer is not an
// error. Consumers of products that don't include this API are ignored, because the identity provider issued
// the token, and joining an unrelated product must not invalidate the token for this API.
func (s *consumers) byToken(c *Exchange) error {
	for _, claim := range s.claims {
		value := c.claim(claim.name)
		if len(value) == 0 || string(c.claim(issuerClaim)) != claim.issuer {
			continue
		}
		if who, access := s.keys.CallerByClaim(s.api, claim.issuer, claim.name, string(value)); access == catalog.KeyAllowed {
			c.accounting().byClaim = true
			return s.admit(c, who, access)
		}
	}
	return nil
}

// admit makes a consumer the request's caller. A product's consumers are only accepted once this node serves
// the product, because the product's quotas are unknown until then.
func (s *consumers) admit(c *Exchange, who *catalog.Consumer, access catalog.KeyAccess) error {
	if access == catalog.KeyUnknown {
		return apierror.KeyUnknown
	}
	n := c.accounting()
	if n.owners != nil {
		*n.owners = append(*n.owners, who.Owner)
	}
	of := s.products[who.Owner]
	switch {
	case access == catalog.KeyExpired:
		c.Cause = errors.New("the key of " + s.describe(who) + " expired at " + who.KeyExpiry(n.keyDigest).String())
		return apierror.KeyExpired
	case access == catalog.KeyExcluded:
		c.Cause = errors.New(s.describe(who) + " belongs to the API itself, but a product with exclusive: true includes the API")
		return apierror.ProductRequired
	case access != catalog.KeyAllowed, of == nil && who.Owner != s.api:
		c.Cause = errors.New("the consumer " + who.ID + " belongs to the product " + who.Owner + ", which does not include this API")
		return apierror.OutsideProduct
	case who.Suspended:
		c.Cause = errors.New(s.describe(who) + " is suspended")
		return apierror.Suspended
	}
	c.Consumer, c.product, c.moved, n.verifier = who, of, who.Former == s.api, s
	n.consumer = appendConsumer(n.consumer[:0], who, of)
	if s.sendsPlan {
		n.consumer = appendPlan(n.consumer, who.Plan)
	}
	c.Upstream.Consumer = n.consumer
	return nil
}

// Credential returns what identified the request's consumer, so that it can be verified again while a stream is open.
func (c *Exchange) Credential() revocation.Credential {
	if c.Consumer == nil {
		return revocation.Credential{}
	}
	credential := revocation.Credential{Verifier: c.accounts.verifier, Consumer: c.Consumer.ID, Key: c.accounts.keyDigest, Scopes: c.accounts.granted}
	if c.accounts.byClaim {
		credential.Product, credential.Claim = c.Consumer.Owner, c.Consumer.Claim
	}
	return credential
}

// verifyAgain returns the error for a request whose credential was revoked while it waited, if any.
func (c *Exchange) verifyAgain() error {
	if c.Consumer == nil {
		return nil
	}
	if rejection := c.accounts.verifier.Verify(c.Credential()); rejection != nil {
		return rejection
	}
	return nil
}

// Verify implements revocation.Verifier. Unlike admit, it accepts a product that s doesn't know, because the consumer
// may have moved to a product that was deployed after the stream began.
func (s *consumers) Verify(credential revocation.Credential) *apierror.Sealed {
	var who *catalog.Consumer
	var access catalog.KeyAccess
	if of := s.products[credential.Product]; of != nil {
		who, access = s.keys.CallerByClaim(s.api, of.Issuer, of.Claim, credential.Claim)
	} else {
		who, access = s.keys.Caller(s.api, credential.Key)
	}
	switch {
	case access == catalog.KeyUnknown, who.ID != credential.Consumer:
		return apierror.KeyUnknown
	case access == catalog.KeyExpired:
		return apierror.KeyExpired
	case access == catalog.KeyExcluded:
		return apierror.ProductRequired
	case access != catalog.KeyAllowed:
		return apierror.OutsideProduct
	case who.Suspended:
		return apierror.Suspended
	case len(credential.Scopes) > 0 && s.hasLost(who, credential):
		return apierror.KeyScopeMissing
	}
	return nil
}

// describe returns a human-readable name for a consumer.
func (s *consumers) describe(who *catalog.Consumer) string {
	if who.Owner == s.api {
		return "the consumer " + who.ID
	}
	return "the consumer " + who.ID + " of the product " + who.Owner
}

var (
	consumerID      = []byte("X-Consumer-Id")
	consumerProduct = []byte("X-Consumer-Product")
)

// appendConsumer appends the headers that identify the consumer to the backend. The product is nil if the
// consumer belongs directly to the API.
func appendConsumer(dst []byte, who *catalog.Consumer, of *product) []byte {
	dst = header.AppendLine(dst, consumerID, []byte(who.ID))
	if of == nil {
		return dst
	}
	dst = header.AppendLine(dst, consumerProduct, []byte(of.Key))
	for _, l := range of.labels {
		if value := who.Label(l.label); value != "" {
			dst = header.AppendLine(dst, l.name, []byte(value))
		}
	}
	return dst
}

// ProductKey returns the name of the caller's product, or "" if there is none.
func (c *Exchange) ProductKey() string {
	if c.product == nil {
		return ""
	}
	return c.product.Key
}

// hideConsumer strips client-supplied consumer headers from outgoing requests.
func (c *Exchange) hideConsumer() { c.Request.HideAll(header.Consumer, header.Replaced) }

// productCaller adapts an Exchange for a product's quotas. For those quotas, the consumer's plan applies, and
// the consumer's ID has no product prefix.
type productCaller Exchange

// CallerBy implements quota.Caller.
func (p *productCaller) CallerBy(by quota.By) []byte {
	c := (*Exchange)(p)
	if by == quota.ByConsumer {
		return c.callerBuffer(c.Consumer.ID)
	}
	return c.CallerBy(by)
}

// CallerPlan implements quota.Caller.
func (p *productCaller) CallerPlan(claim string) string {
	c := (*Exchange)(p)
	if claim == "" {
		return c.Consumer.Plan
	}
	return c.CallerPlan(claim)
}
