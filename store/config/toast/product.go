package toast

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// productSince is the feature level that products require.
const productSince = 6

const fieldProduct = "product"

// isProduct reports whether a document describes a product.
func isProduct(o *object) bool {
	return !o.contains("swagger") && !o.contains("openapi") && o.contains(fieldProduct)
}

// product reads a product file.
func (p *parser) product(o, ext *object, d *config.Domain) {
	p.needs = max(p.needs, productSince)
	f := &config.Product{}
	d.Product = f
	d.Key, d.Name = p.nameProduct(o, p.opts.Key, p.opts.Name)
	v, _ := o.take(fieldProduct)
	if fault := keyFault(d.Key); fault != "" {
		p.fail(v, "%s; must be the key of the product, %s", fault, wantKey)
	} else if config.IsLimitsKey(d.Key) {
		p.fail(v, "begins with %s, as the limits of the rate limit service do: choose another key", config.LimitsPrefix)
	}
	if v, ok := o.take("title"); ok && nameFault(d.Name) != "" {
		p.fail(v, "%s: must be %s", nameFault(d.Name), wantProductName)
	}
	if p.opts.Backend != "" || p.opts.Scheme != "" || p.opts.PublicURLs != nil || len(p.opts.OwnServers) > 0 {
		p.fail(o.in, "is a product, which gets no requests: leave out backends, schemes and public URLs")
	}
	f.APIs = p.productAPIs(o)
	readProductQuotas(o, f)
	readProductConcurrency(o, f)
	readProductClaim(o, f)
	f.PassLabels = p.passLabels(o)
	p.format(ext)
	p.store(o, ext)
	if ext != nil {
		ext.take(fieldFormat)
		ext.done(source.Extension)
		o.take(source.Extension)
	}
	o.done("a product")
}

const wantProductName = "the name of the product, 1 to 256 characters"

// nameProduct returns a product's key and name. A non-empty givenKey or givenName overrides the document.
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
	p.edits = append(p.edits, source.Edit{From: o.in.At + 1, To: o.in.At + 1, With: `"title":` + source.Quote(givenName) + ","})
	return key, givenName
}

// renamed overwrites v with the given string and returns that string. If the string is empty, it returns v's
// value instead.
func (p *parser) renamed(v source.Value, given, want string) string {
	s := p.plain(v, want)
	if given == "" || given == s {
		return s
	}
	p.edits = append(p.edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: source.Quote(given)})
	return given
}

// productAPIs reads the apis field.
func (p *parser) productAPIs(o *object) (list []string) {
	const want, wantAPI = `a list of the keys of APIs, such as ["shop","orders-*"]`, "the key of an API, or a pattern such as orders-*"
	v, ok := o.need("apis", want)
	if !ok {
		return nil
	}
	items := o.array("apis", true, want)
	if len(items) > config.MaxProductAPIs {
		p.fail(v, "has %d entries, at most %d are allowed: use patterns such as orders-*", len(items), config.MaxProductAPIs)
		return nil
	}
	patterns := 0
	for _, item := range items {
		if k := item.Kind(); k == source.KindObject || k == source.KindArray {
			p.invalidValue(item, wantAPI)
			continue
		}
		api := p.plain(item, wantAPI)
		fault := keyFault(strings.ReplaceAll(api, "*", "x"))
		switch {
		case api == "":
			p.fail(item, "is empty: must be %s", wantAPI)
		case fault != "":
			p.fail(item, "%s; must be %s", fault, wantAPI)
		case config.IsLimitsKey(api):
			p.fail(item, "belongs to the rate limit service, whose clients have no keys")
		case slices.Contains(list, api):
			p.fail(item, "stands there twice")
		}
		if strings.Contains(api, "*") {
			if patterns++; patterns == config.MaxProductPatterns+1 {
				p.fail(item, "there are more than %d entries with *", config.MaxProductPatterns)
			}
		}
		list = append(list, api)
	}
	return list
}

func readProductQuotas(o *object, f *config.Product) {
	const want = `a list such as [{"maxUsageQuota":1000,"resetTimeSeconds":60,"by":"consumer"}]`
	f.Quotas = o.beans("quotas", false, want)
}

func readProductClaim(o *object, f *config.Product) {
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
		if f.Issuer == "" || len(f.Issuer) > config.MaxIssuerBytes {
			o.p.fail(at, "has %d bytes: must be %s, of 1 to %d bytes", len(f.Issuer), wantIssuer, config.MaxIssuerBytes)
		}
	}
	if at, ok := in.need("claim", "the name of a claim, such as client_id"); ok {
		f.Claim, _ = o.p.claim(at)
	}
	in.done("consumerClaim")
}

// passLabels reads the names of the labels to forward to backends.
func (p *parser) passLabels(o *object) (names []string) {
	const want = `a list of the names of labels, such as ["organisation"]`
	items := o.array("passLabels", false, want)
	if len(items) > config.MaxLabels {
		p.fail(items[config.MaxLabels], "there are %d labels, at most %d are allowed", len(items), config.MaxLabels)
	}
	for _, item := range items {
		name := strings.ToLower(p.plain(item, "the name of a label"))
		if fault := config.LabelFault(name); fault != "" {
			p.fail(item, "%s", fault)
		} else if slices.Contains(names, name) {
			p.fail(item, "stands there twice")
		}
		names = append(names, name)
	}
	return names
}
