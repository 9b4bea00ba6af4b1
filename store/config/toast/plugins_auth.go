package toast

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/jsonpointer"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

const (
	maxProviders    = 8
	maxAudiences    = 32
	maxClaimHeaders = 32
	maxScopeClaims  = 8
	maxJWKSBytes    = 1 << 20
)

func readJWT(o *object) *config.JWT {
	_, isSecret := o.take("secretKey")
	skew := int64(config.DefaultTokenSkew)
	if _, written := o.take("clockSkew"); written || isSecret {
		skew = o.integerOrZero("clockSkew", config.MaxClockSkew)
	}
	j := &config.JWT{
		ClockSkew: skew, Provider: readProvider(o), Providers: readProviders(o),
		From: readTokenLocation(o), ClaimHeaders: readClaimHeaders(o), ScopeClaims: readScopeClaims(o),
	}
	o.requireLevel(6, "scopeClaims")
	for _, name := range []string{"providers", "from", "claimHeaders"} {
		o.requireLevel(4, name)
	}
	own := []string{"issuer", "audience", "jwksUrl", "keys"}
	if isSecret {
		j.SecretKey = o.secret("secretKey")
		o.exclude("secretKey", "the tokens are signed with it", "jwksUrl", "keys", "providers")
		return j
	}
	o.p.needs = max(o.p.needs, 4)
	if _, ok := o.take("providers"); ok {
		o.exclude("providers", "each provider has this field", own...)
		return j
	}
	if !slices.ContainsFunc(own, func(name string) bool { _, ok := o.take(name); return ok }) {
		o.missingField("secretKey", "the secret of HS256 tokens; for tokens of an identity provider, write its issuer instead")
		return j
	}
	o.checkKeys(&j.Provider)
	return j
}

// exclude reports each of the other fields as conflicting with the named one.
func (o *object) exclude(name, why string, others ...string) {
	for _, other := range others {
		if v, ok := o.take(other); ok {
			o.p.fail(v, "does not go with %s: %s", name, why)
		}
	}
}

func readProviders(o *object) (list []config.Provider) {
	const want = `a list of 1 to 8 providers, such as {"issuer":"https://login.example","audience":["shop-api"]}`
	items := o.array("providers", false, want)
	if v, ok := o.take("providers"); ok && v.Kind() == source.KindArray && (len(items) == 0 || len(items) > maxProviders) {
		o.p.fail(v, "has %d providers: must be %s", len(items), want)
		return nil
	}
	for _, item := range items {
		in, ok := o.p.object(item, `an object such as {"issuer":"https://login.example","audience":["shop-api"]}`)
		if !ok {
			continue
		}
		t := readProvider(in)
		if v, ok := in.need("issuer", "the value of iss in the tokens of this provider"); ok {
			switch {
			case t.Issuer == "" && v.Kind() == source.KindString:
				o.p.fail(v, "is empty: must be the value of iss in the tokens of this provider")
			case slices.ContainsFunc(list, func(other config.Provider) bool { return other.Issuer == t.Issuer }):
				o.p.fail(v, "is the issuer of another provider: each needs one of its own")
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
		t.Keys = o.keys(v)
		o.exclude("keys", "the keys are in the document", "jwksUrl")
	}
	return t
}

func (o *object) audience(name string) (list []string) {
	const want = `a list of 1 to 32 values of aud, such as ["shop-api"]`
	items := o.array(name, false, want)
	if v, ok := o.take(name); ok && v.Kind() == source.KindArray && (len(items) == 0 || len(items) > maxAudiences) {
		o.p.fail(v, "has %d values: must be %s", len(items), want)
	}
	for _, item := range items {
		if s, ok := o.p.text(item, "a string"); ok && s == "" {
			o.p.fail(item, "is empty: must be a value of aud")
		} else if ok {
			list = append(list, s)
		}
	}
	return list
}

func (o *object) keys(v source.Value) json.RawMessage {
	const want = `a JWK set, such as {"keys":[{"kty":"RSA","kid":"1","n":"…","e":"AQAB"}]}, or a string with public keys in PEM`
	if v.Kind() != source.KindObject && v.Kind() != source.KindString {
		o.p.invalidValue(v, want)
		return nil
	}
	if len(v.Raw) > maxJWKSBytes {
		o.p.fail(v, "has %d bytes, at most %d are allowed", len(v.Raw), maxJWKSBytes)
		return nil
	}
	raw := json.RawMessage(v.Raw)
	set, err := (&config.Provider{Keys: raw}).KeySet()
	switch {
	case err != nil:
		o.p.fail(v, "%s", source.Shorten(err.Error(), 300))
	case set.Odd:
		o.p.needs = max(o.p.needs, 6)
	}
	return raw
}

// checkKeys checks the source of a provider's keys.
func (o *object) checkKeys(t *config.Provider) {
	at := o.in
	if v, ok := o.take("issuer"); ok {
		at = v
	}
	from := t.JWKSURL
	if from == "" && t.Keys == nil {
		from = t.Issuer
		if _, tried := o.take("keys"); tried {
			return // already reported
		}
		if fault := o.p.targetFault(from, false); fault != "" {
			o.p.fail(at, "%s %s: the keys are looked for at this URL; for other issuers, write secretKey, jwksUrl or keys as well", reader.ShowURL(from), fault)
			return
		}
	}
	if u, err := url.Parse(from); err == nil && strings.EqualFold(u.Scheme, "http") && !isLocal(u.Hostname()) {
		if v, ok := o.take("jwksUrl"); ok {
			at = v
		}
		o.p.warn(at, "is fetched without TLS: whoever is on the way can replace the keys and sign tokens; use https")
	}
	if len(t.Audience) == 0 {
		o.p.warn(o.in, "has no audience: tokens that the issuer made for other services are accepted, too; write the value of aud that is for this API")
	}
}

func isLocal(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

func readTokenLocation(o *object) string {
	const want = `"header:NAME" or "cookie:NAME"`
	v, ok := o.take("from")
	if !ok {
		return ""
	}
	s, ok := o.p.text(v, want)
	if !ok {
		return ""
	}
	name, isHeader := strings.CutPrefix(s, config.TokenInHeader)
	if !isHeader {
		if name, ok = strings.CutPrefix(s, config.TokenInCookie); !ok || !reader.IsToken(name) {
			o.p.invalidValue(v, want)
		}
		return s
	}
	if fault := headerFault(strings.ToLower(name), true); fault != "" || strings.EqualFold(name, "Cookie") {
		o.p.fail(v, "has no header behind header: that clients can send a token in; must be %s", want)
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
	if len(in.list) > maxClaimHeaders {
		o.p.fail(v, "has %d headers, at most %d are allowed", len(in.list), maxClaimHeaders)
		return nil
	}
	headers := map[string]string{}
	for _, m := range in.list {
		lower := strings.ToLower(m.Key)
		if fault := claimHeaderFault(lower); fault != "" {
			o.p.fail(m.Value, "%s", fault)
		}
		if slices.Contains(o.p.claimHeaders, lower) {
			o.p.fail(m.Value, "is the same header as another one: keep one")
		}
		o.p.claimHeaders = append(o.p.claimHeaders, lower)
		if claim, ok := o.p.claim(m.Value); ok {
			headers[strings.Clone(m.Key)] = claim
		}
	}
	return headers
}

// claim reads a claim name or a JSON Pointer to a claim.
func (p *parser) claim(v source.Value) (name string, ok bool) {
	name, ok = p.text(v, "the name of a claim")
	if !ok {
		return "", false
	}
	if name == "" || len(name) > config.MaxClaimBytes {
		p.fail(v, "must name a claim, of 1 to %d bytes", config.MaxClaimBytes)
		return "", false
	}
	p.pointer(v, name)
	return name, true
}

func readScopeClaims(o *object) (names []string) {
	const want = `a list of 1 to 8 claims, such as ["permissions"]`
	items := o.array("scopeClaims", false, want)
	if v, ok := o.take("scopeClaims"); ok && v.Kind() == source.KindArray && (len(items) == 0 || len(items) > maxScopeClaims) {
		o.p.fail(v, "has %d claims: must be %s", len(items), want)
	}
	for _, item := range items {
		if name, ok := o.p.claim(item); ok {
			names = append(names, name)
		}
	}
	return names
}

// claimHeaderFault explains why a lowercase header name cannot carry a claim, or returns "".
func claimHeaderFault(lower string) string {
	if fault := headerFault(lower, true); fault != "" {
		return fault
	}
	switch lower {
	case "authorization", "cookie", "content-type", "via", "forwarded", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host",
		"x-forwarded-prefix", "x-real-ip", "x-request-id", "traceparent", "tracestate", "x-consumer-id":
		return "has another meaning for backends: choose a name such as X-User"
	}
	if strings.Contains(lower, "_") {
		return "has an underscore, which many programs take for a hyphen: write a hyphen"
	}
	return ""
}

// pointer validates a claim name as a JSON Pointer (RFC 6901) if it starts with a slash.
func (p *parser) pointer(v source.Value, name string) {
	if !strings.HasPrefix(name, "/") {
		return
	}
	p.needs = max(p.needs, 4) // older releases would treat it as a literal name
	if !jsonpointer.Valid(name) {
		p.fail(v, notPointer)
	}
}

const notPointer = "is no JSON Pointer: ~ is written ~0, and a slash in a name ~1"

const maxPassHeaders = 32

func readForwardAuth(o *object) *config.ForwardAuth {
	o.p.needs = max(o.p.needs, 4)
	f := &config.ForwardAuth{}
	if o.has("isUse") {
		on := o.boolean("isUse", false, "true (the service is asked) or false (nobody is asked)")
		f.IsUse = &on
	}
	if o.has("url") || f.Asks() {
		f.URL = o.url("url", true)
	}
	f.PassHeaders = o.strings("passHeaders", false, `a list of header names, such as "X-Auth-Request-Email"`, passHeaderFault)
	if v, _ := o.take("passHeaders"); len(f.PassHeaders) > maxPassHeaders {
		o.p.fail(v, "has %d headers, at most %d are allowed", len(f.PassHeaders), maxPassHeaders)
	}
	if o.p.endpoint != "" { // at the API level, JWT may not have been read yet
		o.p.checkPassHeaders(o.in, f)
	}
	return f
}

// passHeaderFault explains why a header cannot be passed to the backend, or returns "".
func passHeaderFault(name string) string {
	lower := strings.ToLower(name)
	if lower == "authorization" {
		return ""
	}
	return claimHeaderFault(lower)
}

// checkPassHeaders rejects headers that JWT also sets.
func (p *parser) checkPassHeaders(plugin source.Value, f *config.ForwardAuth) {
	if f == nil {
		return
	}
	for _, name := range f.PassHeaders {
		if slices.Contains(p.claimHeaders, strings.ToLower(name)) {
			p.fail(source.Find([]source.Value{plugin}, []string{"passHeaders"})[0], "%s is a header in claimHeaders of %s: keep one of the two", source.Quote(name), config.PluginJWT)
		}
	}
}

// fieldSecurity is the extension field that makes the gateway enforce the document's security requirements.
const fieldSecurity = "security"

const securityOfDocument = "document"

// MaxWays limits the alternatives in a security list, and maxScopes limits the scopes in each.
const (
	MaxWays   = 32
	maxScopes = 64
)

// accessReader reads a document's security requirements.
type accessReader struct {
	*parser
	refs    references
	plugins *config.DomainPlugins
	// schemes holds the security scheme definitions by name.
	schemes map[string]source.Value
	// where is the location of the definitions, for error messages.
	where string
	// common applies to operations without a security field. If it is nil, the API's plugins decide.
	common *config.Access
}

// readSecurity reads the top-level security requirements if the extension enables them.
func (p *parser) readSecurity(root, ext *object, plugins *config.DomainPlugins) {
	if ext == nil {
		return
	}
	ext.requireLevel(4, fieldSecurity)
	if v, ok := ext.take(fieldSecurity); !ok {
		if plugins.JWT != nil && plugins.JWT.ScopeClaims != nil {
			p.warn(ext.in, "has scopeClaims in %s, which have no effect without \"security\":\"document\"", config.PluginJWT)
		}
		return
	} else if v.Kind() != source.KindString || v.Text() != securityOfDocument {
		p.invalidValue(v, source.Quote(securityOfDocument)+", which has the security of the document decide who needs which credentials")
		return
	}
	a := p.newAccessReader(root.in, plugins)
	a.common = a.of(root)
	p.access = a
}

func (p *parser) newAccessReader(root source.Value, plugins *config.DomainPlugins) *accessReader {
	a := &accessReader{parser: p, refs: references{root: root}, plugins: plugins, schemes: map[string]source.Value{}, where: "securityDefinitions"}
	if p.openapi {
		a.where = "components.securitySchemes"
	}
	found := []source.Value{root}
	for name := range strings.SplitSeq(a.where, ".") {
		found = source.Find(found, []string{name})
	}
	for _, v := range found {
		if v.Kind() == source.KindObject {
			for _, m := range v.Fields() {
				a.schemes[m.Key] = m.Value
			}
		}
	}
	return a
}

// of reads the security field of the document or an operation. It returns nil if that field is missing.
func (a *accessReader) of(o *object) *config.Access {
	const want = `a list of objects, such as [{"oauth":["read"]}]`
	v, ok := o.take("security")
	if !ok {
		return nil
	}
	access := &config.Access{}
	if v.Kind() != source.KindArray {
		a.invalidValue(v, want)
		return access
	}
	for _, item := range v.Items() {
		if item.Kind() != source.KindObject {
			a.invalidValue(item, `an object, such as {"oauth":["read"]}`)
			continue
		}
		if fields := item.Fields(); len(fields) == 0 {
			access.Optional = true
		} else if way, ok := a.way(fields); ok {
			access.Ways = append(access.Ways, way)
		}
	}
	if len(access.Ways) > MaxWays {
		a.fail(v, "has %d alternatives, at most %d are allowed", len(access.Ways), MaxWays)
	}
	if access.Optional && len(access.Ways) == 0 { // accept any credential that the API supports
		if a.plugins.APIKey != nil {
			access.Ways = append(access.Ways, config.Way{Key: true})
		}
		if a.plugins.JWT != nil {
			access.Ways = append(access.Ways, config.Way{Token: true})
		}
	}
	return access
}

func (a *accessReader) way(schemes []source.Field) (way config.Way, ok bool) {
	ok = true
	for _, m := range schemes {
		isKey, fault := a.scheme(m.Key)
		var scopes []string
		if m.Kind() != source.KindArray {
			a.invalidValue(m.Value, "a list of scopes, which may be empty")
			continue
		}
		for _, item := range m.Items() {
			if s, isText := a.text(item, "the name of a scope"); isText && !slices.Contains(scopes, s) {
				scopes = append(scopes, s)
			}
		}
		switch {
		case fault != "":
		case isKey && len(scopes) > 0:
			fault = "has scopes, which keys do not have: write an empty list"
		case len(scopes) > maxScopes:
			fault = fmt.Sprintf("has %d scopes, at most %d are allowed", len(scopes), maxScopes)
		case slices.ContainsFunc(scopes, func(s string) bool { return scopeFault(s) }):
			fault = "has a scope with a space, a quote or another character that no scope can have"
		}
		if fault != "" {
			a.fail(m.Value, "%s", fault)
			ok = false
		}
		way.Key, way.Token = way.Key || isKey, way.Token || !isKey
		way.Scopes = append(way.Scopes, scopes...)
	}
	return way, ok
}

// scopeFault reports whether a scope is invalid according to RFC 6749, 3.3.
func scopeFault(scope string) bool {
	return scope == "" || strings.ContainsFunc(scope, func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '"' || r == '\\' })
}

// scheme maps a security scheme to a plugin: isKey is true for API_KEY and false for JWT. If the scheme cannot
// be enforced, fault explains why.
func (a *accessReader) scheme(name string) (isKey bool, fault string) {
	v, ok := a.schemes[name]
	if !ok {
		return false, fmt.Sprintf("is not defined in %s", a.where)
	}
	for _, ref := range source.Find([]source.Value{v}, []string{"$ref"}) {
		if ref.Kind() == source.KindString {
			if found, ok := a.refs.find(ref.Text()); ok {
				v = found
			}
		}
	}
	attrs := map[string]string{}
	if v.Kind() == source.KindObject {
		for _, m := range v.Fields() {
			if m.Kind() == source.KindString {
				attrs[m.Key] = m.Text()
			}
		}
	}
	needs := config.PluginJWT
	switch {
	case attrs["type"] == "oauth2" || attrs["type"] == "openIdConnect" || attrs["type"] == "http" && strings.EqualFold(attrs["scheme"], "bearer"):
	case attrs["type"] != "apiKey":
		return false, fmt.Sprintf("is of the type %s, which no plugin checks: use bearer, oauth2, openIdConnect or apiKey, or remove \"security\" from %s",
			source.Shorten(source.Quote(strings.TrimSpace(attrs["type"]+" "+attrs["scheme"])), source.MaxShown), source.Extension)
	case a.plugins.JWT != nil && a.plugins.JWT.ReadsTokenFrom(attrs["in"], attrs["name"]): // Swagger 2.0 has no other way to describe a bearer token
	default:
		isKey, needs = true, config.PluginAPIKey
		if key := a.plugins.APIKey; key != nil && (attrs["in"] != "header" || !strings.EqualFold(attrs["name"], key.HeaderName())) {
			return true, fmt.Sprintf("is a key in the %s %s, and %s reads the header %s: write the same in both", attrs["in"], source.Shorten(source.Quote(attrs["name"]), source.MaxShown), config.PluginAPIKey, key.HeaderName())
		}
	}
	if needs == config.PluginJWT && a.plugins.JWT == nil || isKey && a.plugins.APIKey == nil {
		return isKey, fmt.Sprintf("needs the plugin %s, which the domain does not have", needs)
	}
	return isKey, ""
}
