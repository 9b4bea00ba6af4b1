package plugin

import (
	"crypto/sha256"
	"errors"
	"net/textproto"
	"slices"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Keys finds consumers by their credentials. A consumer is read-only. The methods do not block, and
// may be called at the same time.
type Keys interface {
	// Caller returns the consumer with the key that has this SHA-256 digest, and whether the key is
	// good for the domain.
	Caller(domain string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess)
	// CallerByClaim returns the consumer to whom a verified token of an issuer belongs. value is the
	// value of the claim.
	CallerByClaim(domain, issuer, claim, value string) (*catalog.Consumer, catalog.KeyAccess)
}

// Product is a product that includes the domain, as far as plugins must know it.
type Product struct {
	Key string
	// Issuer and Claim have a token stand for the key of a consumer. Both are empty if the product
	// has only keys.
	Issuer, Claim string
	// PassLabels are the labels of consumers that backends get.
	PassLabels []string
	// Counts is true if the product has quotas. Refuses is true if one of them can refuse calls.
	Counts, Rejects bool
	// LimitsRequests is true if the product limits the calls that run at the same time. RequestsWait is true
	// if its calls may wait for a place.
	LimitsRequests, RequestsWait bool
	// QuotaClaims are the claims of tokens that the quotas use.
	QuotaClaims []string
}

// ProductOf returns what plugins must know of a product.
func ProductOf(d *catalog.Domain) Product {
	of := d.Product
	limits := d.AllLimits()
	p := Product{Key: d.Key, Issuer: of.Issuer, Claim: of.Claim, PassLabels: of.PassLabels, QuotaClaims: quotaClaims(limits)}
	for _, c := range limits {
		if c.InFlight {
			p.LimitsRequests, p.RequestsWait = true, p.RequestsWait || c.Wait > 0
		} else {
			p.Counts, p.Rejects = true, p.Rejects || !c.Shadow
		}
	}
	return p
}

// Equal reports whether all fields of two products are equal.
func (p Product) Equal(o Product) bool {
	return p.Key == o.Key && p.Issuer == o.Issuer && p.Claim == o.Claim && p.Counts == o.Counts && p.Rejects == o.Rejects &&
		p.LimitsRequests == o.LimitsRequests && p.RequestsWait == o.RequestsWait &&
		slices.Equal(p.PassLabels, o.PassLabels) && slices.Equal(p.QuotaClaims, o.QuotaClaims)
}

// product is a Product with the names of the headers for its labels.
type product struct {
	Product
	labels []labelHeader
}

type labelHeader struct {
	label string
	name  []byte
}

// consumers finds out which consumer calls the domain. API_KEY and JWT share it.
type consumers struct {
	keys     Keys
	domain   string
	products map[string]*product
	// claims are the claims that can stand for a key, without duplicates.
	claims []consumerClaim
	// authenticate is the challenge of API_KEY. It is nil if the domain has no API_KEY.
	authenticate []byte
}

// consumerClaim is a claim of the tokens of an issuer.
type consumerClaim struct{ issuer, name string }

func newConsumers(env *Env, d *catalog.Domain) *consumers {
	s := &consumers{keys: env.Keys, domain: d.Key, products: map[string]*product{}}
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

// quotas reports whether quotas of products may count calls of the domain, and refuse them.
func (s *consumers) quotas() (counts, rejects bool) {
	if s.authenticate == nil && len(s.claims) == 0 { // no product can be known
		return false, false
	}
	for _, p := range s.products {
		counts, rejects = counts || p.Counts, rejects || p.Rejects
	}
	return counts, rejects
}

// limitsRequests reports whether products may limit the running calls of the domain.
func (s *consumers) limitsRequests() bool {
	if s.authenticate == nil && len(s.claims) == 0 { // no product can be known
		return false
	}
	for _, p := range s.products {
		if p.LimitsRequests {
			return true
		}
	}
	return false
}

// issuerClaim is the claim with the issuer of a token.
const issuerClaim = "iss"

// claimNames lists the claims of tokens that byToken and the quotas of products need.
func (s *consumers) claimNames() (names []string) {
	for _, c := range s.claims {
		names = append(names, issuerClaim, c.name)
	}
	for _, p := range s.products {
		names = append(names, p.QuotaClaims...)
	}
	return names
}

// byKey finds the consumer with an API key.
func (s *consumers) byKey(c *Exchange, key []byte) error {
	n := c.accounting()
	n.keyDigest = sha256.Sum256(key)
	who, access := s.keys.Caller(s.domain, n.keyDigest)
	return s.admit(c, who, access)
}

// followMove checks whether the request's consumer has moved from this API to a product since it was
// authenticated. If so, it makes the product's consumer the caller and returns true.
func (s *consumers) followMove(c *Exchange) bool {
	if c.Consumer == nil || c.product != nil {
		return false
	}
	who, access := s.keys.Caller(s.domain, c.accounting().keyDigest)
	return access == catalog.KeyAllowed && who.Former == s.domain && s.admit(c, who, access) == nil
}

// byToken finds the consumer to whom the verified token of the request belongs. A token without a
// consumer is not an error. Consumers of products that don't include this API are ignored, because the
// identity provider issued the token, and joining an unrelated product must not invalidate it here.
func (s *consumers) byToken(c *Exchange) error {
	for _, claim := range s.claims {
		value := c.claim(claim.name)
		if len(value) == 0 || string(c.claim(issuerClaim)) != claim.issuer {
			continue
		}
		if who, access := s.keys.CallerByClaim(s.domain, claim.issuer, claim.name, string(value)); access == catalog.KeyAllowed {
			return s.admit(c, who, access)
		}
	}
	return nil
}

// admit makes a consumer the caller. A product counts from the moment in which the gateway serves
// it, because its quotas are known by then.
func (s *consumers) admit(c *Exchange, who *catalog.Consumer, access catalog.KeyAccess) error {
	if access == catalog.KeyUnknown {
		return apierror.KeyUnknown
	}
	of := s.products[who.Domain]
	switch {
	case access != catalog.KeyAllowed, of == nil && who.Domain != s.domain:
		c.Cause = errors.New("the consumer " + who.ID + " belongs to the product " + who.Domain + ", which does not include this domain")
		return apierror.OutsideProduct
	case who.Suspended:
		c.Cause = errors.New(s.describe(who) + " is suspended")
		return apierror.Suspended
	}
	c.Consumer, c.product, c.moved = who, of, who.Former == s.domain
	n := c.accounting()
	n.consumer = appendConsumer(n.consumer[:0], who, of)
	c.Upstream.Consumer = n.consumer
	return nil
}

// describe names a consumer for people.
func (s *consumers) describe(who *catalog.Consumer) string {
	if who.Domain == s.domain {
		return "the consumer " + who.ID
	}
	return "the consumer " + who.ID + " of the product " + who.Domain
}

var (
	consumerID      = []byte("X-Consumer-Id")
	consumerProduct = []byte("X-Consumer-Product")
)

// appendConsumer appends the headers that tell the backend who calls. of is nil for a consumer of
// the domain.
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

// ProductKey returns the key of the caller's product; empty if the caller has none.
func (c *Exchange) ProductKey() string {
	if c.product == nil {
		return ""
	}
	return c.product.Key
}

// hideConsumer removes what the client says about the consumer from requests to other servers.
func (c *Exchange) hideConsumer() { c.Request.HideAll(header.Consumer, header.Replaced) }

// productCaller is a Call as the quotas of the product see it: there, the consumer has a plan, and
// no prefix.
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

// apiKey is the plugin API_KEY: the client must send the API key of a consumer. The consumer
// belongs to the domain, or to a product that includes the domain.
type apiKey struct {
	*consumers
	header []byte
}

func buildAPIKey(env *Env, d *catalog.Domain) (Step, error) {
	from := d.Plugins.APIKey
	if from == nil {
		return nil, nil
	}
	k := &apiKey{consumers: env.consumers, header: []byte(catalog.DefaultAPIKeyHeader)}
	if from.Header != "" {
		k.header = []byte(from.Header)
	}
	k.authenticate = newChallenge("ApiKey", d.Key, `, header="`+string(k.header)+`"`)
	return k, nil
}

// check finds the consumer by the key.
func (k *apiKey) check(c *Exchange) error {
	value, _ := c.Request.Fields.Value(k.header)
	k.hide(c)
	c.Challenge = k.authenticate
	if len(value) == 0 {
		return apierror.KeyUnknown
	}
	return k.byKey(c, value)
}

// Serve implements Step. If a token may replace the key, JWT decides about a call without a key.
func (k *apiKey) Serve(c *Exchange) (responded bool, err error) {
	err = k.check(c)
	if len(k.claims) > 0 && !k.isSent(c) {
		return false, nil
	}
	return false, err
}

func (k *apiKey) isSent(c *Exchange) bool {
	value, _ := c.Request.Fields.Value(k.header)
	return len(value) > 0
}

// hide removes the API key, and what the client says about the consumer, from requests to other
// servers.
func (k *apiKey) hide(c *Exchange) {
	c.Request.Hide(k.header, header.Replaced)
	c.hideConsumer()
}

// Sender returns the consumer who sent the call, for logs; nil if there is none. It also works if a
// step before API_KEY has ended the call, or if API_KEY has refused the consumer.
func (d *Domain) Sender(c *Exchange) *catalog.Consumer {
	if c.Consumer != nil || d.keys == nil {
		return c.Consumer
	}
	value, _ := c.Request.Fields.Value(d.keys.header)
	if len(value) == 0 {
		return nil
	}
	who, _ := d.keys.keys.Caller(d.keys.domain, sha256.Sum256(value))
	return who
}

// rejectConsumer is the finding for a consumer that may not call.
func rejectConsumer(c *Exchange, err error) Finding {
	rejection, _ := err.(*apierror.Sealed)
	return reject(rejection, c.Cause.Error())
}

// Explain implements Step.
func (k *apiKey) Explain(c *Exchange) Finding {
	name := string(k.header)
	switch err := k.check(c); {
	case err == nil:
		return pass("the key is that of " + k.describe(c.Consumer))
	case !k.isSent(c) && len(k.claims) > 0:
		return pass(name + " is missing; a token may replace the key")
	case !k.isSent(c):
		return reject(apierror.KeyUnknown, name+" is missing")
	case err == apierror.KeyUnknown:
		return reject(apierror.KeyUnknown, name+" holds the key of no consumer of this domain")
	default:
		return rejectConsumer(c, err)
	}
}
