package toast

import (
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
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
func (p *parser) product(o, ext *object, d *config.API) {
	p.Needs = max(p.Needs, productSince)
	f := &config.Product{}
	d.Product = f

	d.Key, d.Name = p.nameProduct(o, p.Opts.Key, p.Opts.Name)
	v, _ := o.take(fieldProduct)
	if fault := keyFault(d.Key); fault != "" {
		p.Fail(v, "%s; must be the product's name, %s", fault, reader.WantKey)
	} else if config.IsLimitsKey(d.Key) {
		p.Fail(v, "begins with %s, which is reserved for the rate limit service: choose another name", config.LimitsPrefix)
	}
	if v, ok := o.take("title"); ok && reader.NameFault(d.Name) != "" {
		p.Fail(v, "%s: must be %s", reader.NameFault(d.Name), wantProductName)
	}
	if p.Opts.Backend != "" || p.Opts.Scheme != "" || p.Opts.PublicURLs != nil || len(p.Opts.RouteBackends) > 0 {
		p.Fail(o.in, "is a product, which receives no requests: remove backends, schemes and public URLs")
	}

	f.APIs = p.productAPIs(o)
	readProductQuotas(o, f)
	readProductConcurrency(o, f)
	readProductClaim(o, f)
	f.PassLabels = p.passLabels(o)

	p.formatOnlyExtension(o, ext)
	o.done("a product")
}

// formatOnlyExtension reads and stores the extension of a document that has no plugins, where it can only record the
// format.
func (p *parser) formatOnlyExtension(o, ext *object) {
	p.format(ext)
	p.store(o, ext)
	if ext != nil {
		ext.done(source.Extension)
		o.take(source.Extension)
	}
}

const wantProductName = "the product's title, 1 to 256 characters"

// nameProduct returns a product's key and name. A non-empty givenKey or givenName overrides the document.
func (p *parser) nameProduct(o *object, givenKey, givenName string) (key, name string) {
	v, _ := o.take(fieldProduct)
	key = p.renamed(v, givenKey, "the product's name, "+reader.WantKey)
	title, ok := o.take("title")
	switch {
	case ok:
		return key, p.renamed(title, givenName, wantProductName)
	case givenName == "":
		return key, key
	}
	p.Edits = append(p.Edits, source.Prepend(o.in, `"title":`+source.Quote(givenName)+","))
	return key, givenName
}

// renamed overwrites v with the given string and returns that string. If the string is empty, it returns v's
// value instead.
func (p *parser) renamed(v source.Value, given, want string) string {
	s := p.plain(v, want)
	if given == "" || given == s {
		return s
	}
	p.Edits = append(p.Edits, source.Replace(v, source.Quote(given)))
	return given
}

// productAPIs reads the apis field.
func (p *parser) productAPIs(o *object) (list []string) {
	const want, wantAPI = `a list of API names, such as ["shop","orders-*"]`, "an API name, or a pattern such as orders-*"
	v, ok := o.need("apis", want)
	if !ok {
		return nil
	}
	items := o.array("apis", true, want)
	if len(items) > config.MaxTOASTProductAPIs {
		p.Fail(v, "has %d entries, but the limit is %d: use patterns such as orders-*", len(items), config.MaxTOASTProductAPIs)
		return nil
	}

	var scalars []source.Value
	for _, item := range items {
		if k := item.Kind(); k == source.KindObject || k == source.KindArray {
			p.InvalidValue(item, wantAPI)
			continue
		}
		scalars = append(scalars, item)
		list = append(list, p.plain(item, wantAPI))
	}
	p.ProductAPIs(scalars, list, "name")
	return list
}

func readProductQuotas(o *object, f *config.Product) {
	const want = `a list such as [{"maxUsageQuota":1000,"resetTimeSeconds":60,"by":"consumer"}]`
	f.Quotas = o.quotaLimits("quotas", false, want)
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

	const wantIssuer = "the tokens' iss claim"
	if at, ok := in.need("issuer", wantIssuer); ok {
		f.Issuer, _ = o.p.Text(at, wantIssuer)
		if f.Issuer == "" || len(f.Issuer) > config.MaxIssuerBytes {
			o.p.Fail(at, "has %d bytes: must be %s, of 1 to %d bytes", len(f.Issuer), wantIssuer, config.MaxIssuerBytes)
		}
	}
	if at, ok := in.need("claim", "the name of a claim, such as client_id"); ok {
		f.Claim, _ = o.p.Claim(at)
	}
	in.done("consumerClaim")
}

// passLabels reads the names of the labels to forward to backends.
func (p *parser) passLabels(o *object) (names []string) {
	const want = `a list of label names, such as ["organisation"]`
	items := o.array("passLabels", false, want)
	if len(items) > config.MaxLabels {
		p.Fail(items[config.MaxLabels], "there are %d labels, but the limit is %d", len(items), config.MaxLabels)
	}
	for _, item := range items {
		names = p.AddLabel(names, item, p.plain(item, "the name of a label"))
	}
	return names
}
