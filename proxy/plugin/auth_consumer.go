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
	Caller(api string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess)
	// CallerByClaim returns the consumer that a claim's value identifies. The claim must come from a verified
	// token of the given issuer.
	CallerByClaim(api, issuer, claim, value string) (*catalog.Consumer, catalog.KeyAccess)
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
func ProductOf(definition *config.API, limits []quota.Limit, api string) Product {
	settings := definition.Product
	p := Product{
		Key:         definition.Key,
		Issuer:      settings.Issuer,
		Claim:       settings.Claim,
		PassLabels:  settings.PassLabels,
		QuotaClaims: quotaClaims(limits),
		UsagePath:   definition.UsagePath,
		Prepaid:     settings.Prepaid,
		Grants:      definition.Grants,
	}

	for _, limit := range limits {
		if limit.InFlight {
			p.LimitsRequests = true
			p.RequestsWait = p.RequestsWait || limit.Wait > 0
		} else if !limit.Excepts(api) {
			p.Counts = true
			p.Rejects = p.Rejects || !limit.Shadow
			p.HasAllowance = p.HasAllowance || limit.ThenPrepaid
		}
	}
	return p
}

// Equal reports whether all fields of two products are equal.
func (p Product) Equal(o Product) bool {
	return p.Key == o.Key &&
		p.Issuer == o.Issuer && p.Claim == o.Claim &&
		p.Counts == o.Counts && p.Rejects == o.Rejects &&
		p.LimitsRequests == o.LimitsRequests && p.RequestsWait == o.RequestsWait &&
		p.Prepaid == o.Prepaid && p.HasAllowance == o.HasAllowance &&
		p.UsagePath == o.UsagePath &&
		slices.Equal(p.PassLabels, o.PassLabels) &&
		slices.Equal(p.QuotaClaims, o.QuotaClaims) &&
		p.Grants.Equal(o.Grants)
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

func newConsumers(env *Env, api *config.API) *consumers {
	s := &consumers{keys: env.Keys, api: api.Key, products: map[string]*product{}, grants: api.Grants, latest: env.Latest}
	s.sendsPlan = sendsPlan(api)
	s.countsKeys = countsKeys(api)

	for _, from := range env.Products {
		p := &product{Product: from}
		for _, label := range from.PassLabels {
			name := textproto.CanonicalMIMEHeaderKey("X-Consumer-Label-" + label)
			p.labels = append(p.labels, labelHeader{label, []byte(name)})
		}
		s.products[p.Key] = p

		claim := consumerClaim{p.Issuer, p.Claim}
		if api.Plugins.JWT != nil && p.Claim != "" && !slices.Contains(s.claims, claim) {
			s.claims = append(s.claims, claim)
		}
	}
	return s
}

// quotas returns what product quotas can do to this API's requests.
func (c *consumers) quotas() charge.Products {
	effect := charge.ProductsIgnore
	if c.authenticate == nil && len(c.claims) == 0 { // consumers cannot be identified
		return effect
	}

	for _, p := range c.products {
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
func (c *consumers) limitsRequests() bool {
	if c.authenticate == nil && len(c.claims) == 0 { // consumers cannot be identified
		return false
	}
	for _, p := range c.products {
		if p.LimitsRequests {
			return true
		}
	}
	return false
}

// issuerClaim is the JWT claim that names the issuer.
const issuerClaim = "iss"

// claimNames returns the claims that byToken, keylessCaller and the product quotas need.
func (c *consumers) claimNames() (names []string) {
	if c.countsKeys {
		names = append(names, issuerClaim, subjectClaim)
	}
	for _, claim := range c.claims {
		names = append(names, issuerClaim, claim.name)
	}
	for _, p := range c.products {
		names = append(names, p.QuotaClaims...)
	}
	return names
}

// byKey identifies the consumer by API key.
func (c *consumers) byKey(e *Exchange, key []byte) error {
	id := e.identity()
	id.keyDigest = sha256.Sum256(key)
	if id.assumed != nil {
		return c.byAssumption(e)
	}
	consumer, access := c.keys.Caller(c.api, id.keyDigest)
	return c.admit(e, consumer, access)
}

// followMove checks whether the request's consumer has moved from this API to a product since it was
// authenticated. If so, it makes the product's consumer the caller and returns true.
func (c *consumers) followMove(e *Exchange) bool {
	if e.Consumer == nil || e.product != nil {
		return false
	}

	consumer, access := c.keys.Caller(c.api, e.identity().keyDigest)
	allowed := access == catalog.KeyAllowed || access == catalog.KeyExpired // it was valid when the request arrived
	if !allowed || consumer.Former != c.api {
		return false
	}
	return c.admit(e, consumer, catalog.KeyAllowed) == nil
}

// byToken finds the consumer that owns the request's verified token. A token without a consumer is not an
// error. Consumers of products that don't include this API are ignored, because the identity provider issued
// the token, and joining an unrelated product must not invalidate the token for this API.
func (c *consumers) byToken(e *Exchange) error {
	for _, claim := range c.claims {
		value := e.claim(claim.name)
		if len(value) == 0 || string(e.claim(issuerClaim)) != claim.issuer {
			continue
		}

		consumer, access := c.keys.CallerByClaim(c.api, claim.issuer, claim.name, string(value))
		if access == catalog.KeyAllowed {
			e.identity().byClaim = true
			return c.admit(e, consumer, access)
		}
	}
	return nil
}

// admit makes a consumer the request's caller. A product's consumers are only accepted once this node serves
// the product, because the product's quotas are unknown until then.
func (c *consumers) admit(e *Exchange, consumer *catalog.Consumer, access catalog.KeyAccess) error {
	if access == catalog.KeyUnknown {
		return apierror.KeyUnknown
	}

	id := e.identity()
	if id.owners != nil {
		*id.owners = append(*id.owners, consumer.Owner)
	}

	product := c.products[consumer.Owner]
	switch {
	case access == catalog.KeyExpired:
		expiry := consumer.KeyExpiry(id.keyDigest)
		e.Cause = errors.New("the key of " + c.describe(consumer) + " expired at " + expiry.String())
		return apierror.KeyExpired
	case access == catalog.KeyExcluded:
		e.Cause = errors.New(c.describe(consumer) +
			" belongs to the API itself, but a product with exclusive: true includes the API")
		return apierror.ProductRequired
	case access != catalog.KeyAllowed, product == nil && consumer.Owner != c.api:
		e.Cause = errors.New("the consumer " + consumer.ID + " belongs to the product " + consumer.Owner +
			", which does not include this API")
		return apierror.OutsideProduct
	case consumer.Suspended:
		e.Cause = errors.New(c.describe(consumer) + " is suspended")
		return apierror.Suspended
	}

	e.Consumer = consumer
	e.product = product
	e.moved = consumer.Former == c.api
	id.verifier = c

	buf := e.buffers()
	buf.consumer = appendConsumer(buf.consumer[:0], consumer, product)
	if c.sendsPlan {
		buf.consumer = appendPlan(buf.consumer, consumer.Plan)
	}
	e.Upstream.Consumer = buf.consumer
	return nil
}

// Credential returns what identified the request's consumer, so that it can be verified again while a stream is open.
func (e *Exchange) Credential() revocation.Credential {
	if e.Consumer == nil {
		return revocation.Credential{}
	}

	credential := revocation.Credential{
		Verifier: e.state.identity.verifier,
		Consumer: e.Consumer.ID,
		Key:      e.state.identity.keyDigest,
		Scopes:   e.state.identity.granted,
	}
	if e.state.identity.byClaim {
		credential.Product = e.Consumer.Owner
		credential.Claim = e.Consumer.Claim
	}
	return credential
}

// verifyAgain returns the error for a request whose credential was revoked while it waited, if any.
func (e *Exchange) verifyAgain() error {
	if e.Consumer == nil {
		return nil
	}
	if rejection := e.state.identity.verifier.Verify(e.Credential()); rejection != nil {
		return rejection
	}
	return nil
}

// Verify implements revocation.Verifier. Unlike admit, it accepts a product that c doesn't know, because the consumer
// may have moved to a product that was deployed after the stream began.
func (c *consumers) Verify(credential revocation.Credential) *apierror.Sealed {
	var consumer *catalog.Consumer
	var access catalog.KeyAccess
	if product := c.products[credential.Product]; product != nil {
		consumer, access = c.keys.CallerByClaim(c.api, product.Issuer, product.Claim, credential.Claim)
	} else {
		consumer, access = c.keys.Caller(c.api, credential.Key)
	}

	switch {
	case access == catalog.KeyUnknown, consumer.ID != credential.Consumer:
		return apierror.KeyUnknown
	case access == catalog.KeyExpired:
		return apierror.KeyExpired
	case access == catalog.KeyExcluded:
		return apierror.ProductRequired
	case access != catalog.KeyAllowed:
		return apierror.OutsideProduct
	case consumer.Suspended:
		return apierror.Suspended
	case len(credential.Scopes) > 0 && c.hasLost(consumer, credential):
		return apierror.KeyScopeMissing
	}
	return nil
}

// describe returns a human-readable name for a consumer.
func (c *consumers) describe(consumer *catalog.Consumer) string {
	if consumer.Owner == c.api {
		return "the consumer " + consumer.ID
	}
	return "the consumer " + consumer.ID + " of the product " + consumer.Owner
}

var (
	consumerID      = []byte("X-Consumer-Id")
	consumerProduct = []byte("X-Consumer-Product")
)

// appendConsumer appends the headers that identify the consumer to the backend. The product is nil if the
// consumer belongs directly to the API.
func appendConsumer(dst []byte, consumer *catalog.Consumer, p *product) []byte {
	dst = header.AppendLine(dst, consumerID, []byte(consumer.ID))
	if p == nil {
		return dst
	}

	dst = header.AppendLine(dst, consumerProduct, []byte(p.Key))
	for _, l := range p.labels {
		if value := consumer.Label(l.label); value != "" {
			dst = header.AppendLine(dst, l.name, []byte(value))
		}
	}
	return dst
}

// ProductKey returns the name of the caller's product, or "" if there is none.
func (e *Exchange) ProductKey() string {
	if e.product == nil {
		return ""
	}
	return e.product.Key
}

// hideConsumer strips client-supplied consumer headers from outgoing requests.
func (e *Exchange) hideConsumer() { e.Request.HideAll(header.Consumer, header.Replaced) }

// Key returns the API key that has identified the request's consumer, or nil.
func (e *Exchange) Key() *catalog.Key {
	if e.Consumer == nil || e.state == nil || e.state.identity.byClaim {
		return nil
	}
	return e.Consumer.FindKey(e.state.identity.keyDigest)
}
