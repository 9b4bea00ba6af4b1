package catalog

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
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
	// maxPatterns bounds those with *, since each call may be compared with all of them.
	maxPatterns    = 32
	maxIssuerBytes = 1024
)

// productSince is the first version of the rules with products.
const productSince = 6

const fieldProduct = "product"

// Takes reports whether an API belongs to the product.
func (f *Offer) Takes(domain string) bool {
	return slices.ContainsFunc(f.APIs, func(api string) bool { return takes(api, domain) })
}

// TakesLater reports whether an API belongs to the product only because of a pattern.
func (f *Offer) TakesLater(domain string) bool {
	return !slices.Contains(f.APIs, domain) && f.Takes(domain)
}

// takes reports whether an entry of Offer.APIs matches a domain. Patterns do not match the limits of other gateways,
// which are no APIs.
func takes(api, domain string) bool {
	return api == domain || strings.Contains(api, "*") && !IsLimitsKey(domain) && hasPattern(api, domain)
}

// offer returns the part of a product that drafts contain. It is nil for an API.
func (d *Domain) offer() *Offer {
	if d.Product == nil {
		return nil
	}
	return &d.Product.Offer
}

// limits lists the quota conditions of the product.
func (f *Product) limits() (all []quota.Limit) {
	for i := range f.Quotas {
		all = append(all, f.Quotas[i].limit("", OrderAfterAuthentication))
	}
	return append(all, f.Concurrency.limits("", "")...)
}

// isProduct reports whether a document is that of a product, and not of an API.
func isProduct(o *object) bool {
	return !o.stands("swagger") && !o.stands("openapi") && o.stands(fieldProduct)
}

// product reads the document of a product.
func (p *parser) product(o, ext *object, d *Domain) {
	p.needs = max(p.needs, productSince)
	f := &Product{}
	d.Product = f
	d.Key, d.Name = p.nameProduct(o, p.opts.Key, p.opts.Name)
	v, _ := o.take(fieldProduct)
	if fault := keyFault(d.Key); fault != "" {
		p.fail(v, "%s; must be the key of the product, %s", fault, wantKey)
	} else if IsLimitsKey(d.Key) {
		p.fail(v, "begins with %s, as the limits of the rate limit service do: choose another key", limitsPrefix)
	}
	if v, ok := o.take("title"); ok && nameFault(d.Name) != "" {
		p.fail(v, "%s: must be %s", nameFault(d.Name), wantProductName)
	}
	if p.opts.Backend != "" || p.opts.Scheme != "" || p.opts.PublicURLs != nil || len(p.opts.OwnServers) > 0 {
		p.fail(o.in, "is a product, which gets no requests: leave out backends, schemes and public URLs")
	}
	f.APIs = p.offered(o)
	f.readQuotas(o)
	f.readConcurrency(o)
	f.readClaim(o)
	f.PassLabels = p.passLabels(o)
	p.format(ext)
	p.store(o, ext)
	if ext != nil {
		ext.take(fieldFormat)
		ext.done(Extension)
		o.take(Extension)
	}
	o.done("a product")
}

const wantProductName = "the name of the product, 1 to 256 characters"

// nameProduct returns the key and the name of a product. A given key or name replaces that of the document.
func (p *parser) nameProduct(o *object, givenKey, givenName string) (key, name string) {
	v, _ := o.take(fieldProduct)
	key = p.renamed(v, givenKey, "the key of the product, "+wantKey)
	title, ok := o.take("title")
	switch {
	case ok:
		return key, p.renamed(title, givenName, wantProductName)
	case givenName == "":
		return key, key
	}
	p.edits = append(p.edits, edit{o.in.at + 1, o.in.at + 1, `"title":` + quote(givenName) + ","})
	return key, givenName
}

// renamed returns the given text, which also replaces v in the document. Without a given text, it returns v.
func (p *parser) renamed(v value, given, want string) string {
	s := p.plain(v, want)
	if given == "" || given == s {
		return s
	}
	p.edits = append(p.edits, edit{v.at, v.at + len(v.raw), quote(given)})
	return given
}

// offered reads apis: the APIs of the product.
func (p *parser) offered(o *object) (list []string) {
	const want, wantAPI = `a list of the keys of APIs, such as ["shop","orders-*"]`, "the key of an API, or a pattern such as orders-*"
	v, ok := o.need("apis", want)
	if !ok {
		return nil
	}
	items := o.array("apis", true, want)
	if len(items) > MaxProductAPIs {
		p.fail(v, "has %d entries, at most %d are allowed: use patterns such as orders-*", len(items), MaxProductAPIs)
		return nil
	}
	patterns := 0
	for _, item := range items {
		if k := item.kind(); k == kindObject || k == kindArray {
			p.wrong(item, wantAPI)
			continue
		}
		api := p.plain(item, wantAPI)
		fault := keyFault(strings.ReplaceAll(api, "*", "x"))
		switch {
		case api == "":
			p.fail(item, "is empty: must be %s", wantAPI)
		case fault != "":
			p.fail(item, "%s; must be %s", fault, wantAPI)
		case IsLimitsKey(api):
			p.fail(item, "belongs to the rate limit service, whose clients have no keys")
		case slices.Contains(list, api):
			p.fail(item, "stands there twice")
		}
		if strings.Contains(api, "*") {
			if patterns++; patterns == maxPatterns+1 {
				p.fail(item, "there are more than %d entries with *", maxPatterns)
			}
		}
		list = append(list, api)
	}
	return list
}

func (f *Product) readQuotas(o *object) {
	const want = `a list such as [{"maxUsageQuota":1000,"resetTimeSeconds":60,"by":"consumer"}]`
	f.Quotas = o.beans("quotas", false, want)
}

func (f *Product) readClaim(o *object) {
	const want = `an object such as {"issuer":"https://login.example","claim":"client_id"}`
	v, ok := o.take("consumerClaim")
	if !ok {
		return
	}
	in, ok := o.p.object(v, want)
	if !ok {
		return
	}
	const wantIssuer = "the value of iss in the tokens"
	if at, ok := in.need("issuer", wantIssuer); ok {
		f.Issuer, _ = o.p.text(at, wantIssuer)
		if f.Issuer == "" || len(f.Issuer) > maxIssuerBytes {
			o.p.fail(at, "has %d bytes: must be %s, of 1 to %d bytes", len(f.Issuer), wantIssuer, maxIssuerBytes)
		}
	}
	if at, ok := in.need("claim", "the name of a claim, such as client_id"); ok {
		f.Claim, _ = o.p.claim(at)
	}
	in.done("consumerClaim")
}

// passLabels reads the names of the labels that backends get.
func (p *parser) passLabels(o *object) (names []string) {
	const want = `a list of the names of labels, such as ["organisation"]`
	items := o.array("passLabels", false, want)
	if len(items) > MaxLabels {
		p.fail(items[MaxLabels], "there are %d labels, at most %d are allowed", len(items), MaxLabels)
	}
	for _, item := range items {
		name := strings.ToLower(p.plain(item, "the name of a label"))
		if fault := LabelFault(name); fault != "" {
			p.fail(item, "%s", fault)
		} else if slices.Contains(names, name) {
			p.fail(item, "stands there twice")
		}
		names = append(names, name)
	}
	return names
}

// appendOffer appends the encoding of f. For an API, f is nil, and nothing is appended.
func appendOffer(b []byte, f *Offer) []byte {
	if f == nil {
		return b
	}
	b = wire.AppendUints(b, uint64(len(f.APIs)))
	for _, api := range f.APIs {
		b = wire.AppendString(b, api)
	}
	return wire.AppendString(wire.AppendString(b, f.Issuer), f.Claim)
}

func (d *decoder) offer() *Offer {
	f := &Offer{APIs: wire.List(d.Reader, "APIs", MaxProductAPIs, func() string { return d.String("API", 1, MaxKeyBytes) })}
	f.Issuer, f.Claim = d.String("issuer", 0, maxIssuerBytes), d.String("claim", 0, maxClaimBytes)
	if err := f.check(); err != nil && d.Err() == nil {
		d.Fail("%v", err)
	}
	return f
}

// check returns an error if the offer exceeds the bounds of its encoding.
func (f *Offer) check() error {
	switch {
	case f == nil:
		return nil
	case len(f.APIs) > MaxProductAPIs:
		return fmt.Errorf("%d APIs, at most %d are allowed", len(f.APIs), MaxProductAPIs)
	case (f.Issuer == "") != (f.Claim == ""):
		return fmt.Errorf("the issuer %q with the claim %q", f.Issuer, f.Claim)
	}
	for _, api := range f.APIs {
		if err := checkLength("API", len(api), 1, MaxKeyBytes); err != nil {
			return err
		}
	}
	if err := checkLength("issuer", len(f.Issuer), 0, maxIssuerBytes); err != nil {
		return err
	}
	return checkLength("claim", len(f.Claim), 0, maxClaimBytes)
}

// Equal reports whether two offers are equal. An offer of nil equals only nil.
func (f *Offer) Equal(o *Offer) bool {
	if f == nil || o == nil {
		return f == o
	}
	return f.Issuer == o.Issuer && f.Claim == o.Claim && slices.Equal(f.APIs, o.APIs)
}
