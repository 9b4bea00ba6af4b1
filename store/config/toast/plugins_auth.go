package toast

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

func readJWT(o *object) *config.JWT {
	_, hasSecret := o.take("secretKey")
	skew := int64(config.DefaultTokenSkew)
	if _, written := o.take("clockSkew"); written || hasSecret {
		skew = o.integerOrZero("clockSkew", config.MaxClockSkew)
	}
	j := &config.JWT{
		ClockSkew:    skew,
		Provider:     readProvider(o),
		Providers:    readProviders(o),
		From:         readTokenLocation(o),
		ClaimHeaders: readClaimHeaders(o),
		ScopeClaims:  readScopeClaims(o),
	}

	o.requireLevel(6, "scopeClaims")
	for _, name := range []string{"providers", "from", "claimHeaders"} {
		o.requireLevel(4, name)
	}

	providerNames := []string{"issuer", "audience", "jwksUrl", "keys"}
	if hasSecret {
		j.SecretKey = o.secret("secretKey")
		o.exclude("secretKey", "the key that signs the tokens", "jwksUrl", "keys", "providers")
		return j
	}

	o.p.Needs = max(o.p.Needs, 4)
	if _, ok := o.take("providers"); ok {
		o.exclude("providers", "set this field on each provider", providerNames...)
		return j
	}
	if !slices.ContainsFunc(providerNames, o.has) {
		o.missingField("secretKey", "the HS256 signing key; for tokens from an identity provider, set issuer instead")
		return j
	}
	o.checkKeys(&j.Provider)
	return j
}

// exclude reports each of the other fields as conflicting with the named one.
func (o *object) exclude(name, why string, others ...string) {
	for _, other := range others {
		if v, ok := o.take(other); ok {
			o.p.Fail(v, "cannot be combined with %s: %s", name, why)
		}
	}
}

func readProviders(o *object) (list []config.Provider) {
	const want = `a list of 1 to 8 providers, such as {"issuer":"https://login.example","audience":["shop-api"]}`
	items := o.array("providers", false, want)
	if v, ok := o.take("providers"); ok && hasBadLength(v, items, reader.MaxProviders) {
		o.p.Fail(v, "has %d providers: must be %s", len(items), want)
		return nil
	}

	for _, item := range items {
		in, ok := o.p.object(item, `an object such as {"issuer":"https://login.example","audience":["shop-api"]}`)
		if !ok {
			continue
		}
		t := readProvider(in)
		if v, ok := in.need("issuer", "the iss claim of this provider's tokens"); ok {
			switch {
			case t.Issuer == "" && v.Kind() == source.KindString:
				o.p.Fail(v, "is empty: must be the iss claim of this provider's tokens")
			case slices.ContainsFunc(list, func(other config.Provider) bool { return other.Issuer == t.Issuer }):
				o.p.Fail(v, "is already another provider's issuer: issuers must be unique")
			}
			in.checkKeys(&t)
		}

		in.done("a provider")
		list = append(list, t)
	}
	return list
}

// readProvider reads the fields that describe an identity provider.
func readProvider(o *object) config.Provider {
	t := config.Provider{Issuer: o.text("issuer", false, "a string")}
	for _, name := range []string{"audience", "jwksUrl", "keys"} {
		o.requireLevel(4, name)
	}
	t.Audience = o.audience("audience")
	if _, ok := o.take("jwksUrl"); ok {
		t.JWKSURL = o.url("jwksUrl", true)
	}
	if v, ok := o.take("keys"); ok {
		t.Keys = o.p.KeySet(v)
		o.exclude("keys", "the keys are in the document", "jwksUrl")
	}
	return t
}

func (o *object) audience(name string) (list []string) {
	const want = `a list of 1 to 32 values of aud, such as ["shop-api"]`
	items := o.array(name, false, want)
	if v, ok := o.take(name); ok && hasBadLength(v, items, reader.MaxAudiences) {
		o.p.Fail(v, "has %d values: must be %s", len(items), want)
	}
	for _, item := range items {
		if s, ok := o.p.Text(item, "a string"); ok && s == "" {
			o.p.Fail(item, "is empty: must be a value of aud")
		} else if ok {
			list = append(list, s)
		}
	}
	return list
}

// checkKeys checks the source of a provider's keys.
func (o *object) checkKeys(t *config.Provider) {
	at := o.in
	if v, ok := o.take("issuer"); ok {
		at = v
	}
	if v, ok := o.take("jwksUrl"); ok {
		at = v
	}

	hasInvalidKeys := t.Keys == nil && o.has("keys")
	if hasInvalidKeys || !o.p.CheckKeySource(at, t) {
		return // already reported
	}
	if len(t.Audience) == 0 {
		o.p.Warn(o.in, "has no audience, so tokens issued for other services are also accepted; "+
			"set audience to this API's aud value")
	}
}

func readTokenLocation(o *object) string {
	const want = `"header:NAME" or "cookie:NAME"`
	v, ok := o.take("from")
	if !ok {
		return ""
	}
	s, ok := o.p.Text(v, want)
	if !ok {
		return ""
	}

	name, isHeader := strings.CutPrefix(s, config.TokenInHeader)
	if !isHeader {
		if name, ok = strings.CutPrefix(s, config.TokenInCookie); !ok || !reader.IsToken(name) {
			o.p.InvalidValue(v, want)
		}
		return s
	}
	if !reader.CarriesTokens(name) {
		o.p.Fail(v, "does not name a header that clients can send a token in; must be %s", want)
	}
	return s
}

func readClaimHeaders(o *object) map[string]string {
	const want = `an object of header names and claims, such as {"X-User":"sub"}`
	v, ok := o.take("claimHeaders")
	if !ok {
		return nil
	}
	in, ok := o.p.object(v, want)
	if !ok {
		return nil
	}
	if len(in.list) > reader.MaxClaimHeaders {
		o.p.Fail(v, "has %d headers, but the limit is %d", len(in.list), reader.MaxClaimHeaders)
		return nil
	}
	return o.p.ClaimHeaders(in.list)
}

func readScopeClaims(o *object) (names []string) {
	const want = `a list of 1 to 8 claims, such as ["permissions"]`
	items := o.array("scopeClaims", false, want)
	if v, ok := o.take("scopeClaims"); ok && hasBadLength(v, items, reader.MaxScopeClaims) {
		o.p.Fail(v, "has %d claims: must be %s", len(items), want)
	}
	for _, item := range items {
		if name, ok := o.p.Claim(item); ok {
			names = append(names, name)
		}
	}
	return names
}

func readForwardAuth(o *object) *config.ForwardAuth {
	o.p.Needs = max(o.p.Needs, 4)
	f := &config.ForwardAuth{}
	if o.has("isUse") {
		on := o.boolean("isUse", false, "true (call the service) or false (skip the check)")
		f.Enabled = &on
	}
	if o.has("url") || f.IsEnabled() {
		f.URL = o.url("url", true)
	}
	f.PassHeaders = o.strings("passHeaders", false, `a list of header names, such as "X-Auth-Request-Email"`,
		reader.PassHeaderFault)
	if v, _ := o.take("passHeaders"); len(f.PassHeaders) > reader.MaxPassHeaders {
		o.p.Fail(v, "has %d headers, but the limit is %d", len(f.PassHeaders), reader.MaxPassHeaders)
	}
	if o.p.endpoint != "" { // at the API level, JWT may not have been read yet
		o.p.checkPassHeaders(o.in, f)
	}
	return f
}

// checkPassHeaders rejects headers that JWT also sets.
func (p *parser) checkPassHeaders(plugin source.Value, f *config.ForwardAuth) {
	if f != nil && len(f.PassHeaders) > 0 {
		p.CheckPassHeaders(plugin.Find([]string{"passHeaders"})[0], f.PassHeaders)
	}
}

// fieldSecurity is the extension field that makes the gateway enforce the document's security requirements.
const fieldSecurity = "security"

const securityOfDocument = "document"

// readSecurity reads the top-level security requirements if the extension enables them.
func (p *parser) readSecurity(root, ext *object, plugins *config.APIPlugins) {
	if ext == nil {
		return
	}
	ext.requireLevel(4, fieldSecurity)

	v, ok := ext.take(fieldSecurity)
	if !ok {
		if plugins.JWT != nil && plugins.JWT.ScopeClaims != nil {
			p.Warn(ext.in, "has scopeClaims in %s, which have no effect without \"security\":\"document\"", config.PluginJWT)
		}
		return
	}
	if v.Kind() != source.KindString || v.Text() != securityOfDocument {
		p.InvalidValue(v, source.Quote(securityOfDocument)+", which lets the document's security requirements decide "+
			"which credentials each route needs")
		return
	}

	p.access = p.spec.Security(plugins)
	p.commonAccess = p.access.Of(root.in)
}
