package toast

import (
	"encoding/json"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/jsonpointer"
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
	o.since(6, "scopeClaims")
	for _, name := range []string{"providers", "from", "claimHeaders"} {
		o.since(4, name)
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
		o.missing("secretKey", "the secret of HS256 tokens; for tokens of an identity provider, write its issuer instead")
		return j
	}
	o.checkKeys(&j.Provider)
	return j
}

// exclude reports each field that does not go with the one named.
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

// readProvider reads the fields that say whose tokens are accepted.
func readProvider(o *object) config.Provider {
	t := config.Provider{Issuer: o.text("issuer", false, "a string")}
	for _, name := range []string{"audience", "jwksUrl", "keys"} {
		o.since(4, name)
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
		o.p.wrong(v, want)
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

// checkKeys checks where the keys of a provider are.
func (o *object) checkKeys(t *config.Provider) {
	at := o.in
	if v, ok := o.take("issuer"); ok {
		at = v
	}
	from := t.JWKSURL
	if from == "" && t.Keys == nil {
		from = t.Issuer
		if _, tried := o.take("keys"); tried {
			return // told already
		}
		if fault := o.p.targetFault(from, false); fault != "" {
			o.p.fail(at, "%s %s: the keys are looked for at this URL; for other issuers, write secretKey, jwksUrl or keys as well", showURL(from), fault)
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
		if name, ok = strings.CutPrefix(s, config.TokenInCookie); !ok || !isToken(name) {
			o.p.wrong(v, want)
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

// claim reads the name of a claim, or a JSON Pointer to one.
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

// claimHeaderFault says why no claim can be told in a header, given in lower case.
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

// pointer checks the name of a claim that begins with a slash: a JSON Pointer (RFC 6901).
func (p *parser) pointer(v source.Value, name string) {
	if !strings.HasPrefix(name, "/") {
		return
	}
	p.needs = max(p.needs, 4) // those before look for a claim of that very name
	if !jsonpointer.Valid(name) {
		p.fail(v, notPointer)
	}
}

const notPointer = "is no JSON Pointer: ~ is written ~0, and a slash in a name ~1"
