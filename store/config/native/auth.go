package native

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// The authentication methods, and the rule that leaves the choice to the OpenAPI document.
const (
	methodKey   = "apiKey"
	methodJWT   = "jwt"
	methodHMAC  = "hmac"
	ruleOpenAPI = "openapi"
)

// credentials maps each authentication method to what it verifies.
var credentials = map[string]config.Credentials{
	methodKey:  config.WithKey,
	methodJWT:  config.WithToken,
	methodHMAC: config.WithSignature,
}

// DefaultHMACSkew is the default of auth.hmac.clockSkew, in seconds.
const DefaultHMACSkew = 300

// authMethods reads the methods that an API defines.
func (p *parser) authMethods(n *node) {
	if n == nil || n.is(none) {
		return
	}

	plugins := &p.model.Plugins
	if v := n.get(methodKey); v != nil {
		plugins.APIKey = p.apiKey(v)
	}
	if v := n.get(methodJWT); v != nil {
		plugins.JWT = p.jwt(v)
	}
	if v := n.get(methodHMAC); v != nil {
		plugins.HMAC = p.hmac(v)
	}

	p.exclusive(n, methodJWT, methodHMAC)
	p.checkAuthorization(n.get(methodKey).get("bearer"))
	p.checkAuthorization(n.get(methodKey).get("basic"))

	switch defined := p.definedMethods(); {
	case defined == nil:
		p.Fail(n.Value, "defines no method; add apiKey, jwt or hmac, or write auth: none")
	case len(defined) == 2 && plugins.APIKey != nil && n.get("require") == nil:
		rules := strings.Join(defined, " and ")
		if plugins.JWT != nil {
			rules += ", or require: " + strings.Join(defined, " or ")
		}
		p.missing(n, "require", "with two methods, write require: %s", rules)
	}
}

// definedMethods returns the API's authentication methods.
func (p *parser) definedMethods() (methods []string) {
	plugins := &p.model.Plugins
	if plugins.APIKey != nil {
		methods = append(methods, methodKey)
	}
	if plugins.JWT != nil {
		methods = append(methods, methodJWT)
	}
	if plugins.HMAC != nil {
		methods = append(methods, methodHMAC)
	}
	return methods
}

// needsMethod reports that the value at n depends on an authentication method that the API doesn't define.
// Products are exempt, because their APIs do the authenticating.
func (p *parser) needsMethod(n *node, method, why string) {
	if p.model.Product != nil || slices.Contains(p.definedMethods(), method) {
		return
	}

	fix := "define auth." + method + " on the API"
	if method == methodKey && p.definedMethods() == nil {
		fix = "add auth: apiKey to the API"
	}
	p.conflict(n.Value, "%s; %s", why, fix)
}

var keyParameterForm = regexp.MustCompile(`^` + keyParameter.Pattern + `$`)

func (p *parser) apiKey(n *node) *config.APIKey {
	k := &config.APIKey{Bearer: n.get("bearer").isTrue(), Basic: n.get("basic").isTrue()}
	if v := n.get("query"); v != nil && !v.is(none) {
		k.Query = v.text
		if !keyParameterForm.MatchString(v.text) {
			p.Fail(v.Value, "must be a name of 1 to 64 letters, digits and ._~-, not %s", show(v.Value))
		}
	}

	switch v := n.get("header"); {
	case v.is(none):
		k.QueryOnly = true
		if k.Query == "" && !k.InAuthorization() {
			p.Fail(v.Value, "leaves clients no way to send a key; set query too, enable bearer or basic, or name a header")
		}
	case v != nil:
		k.Header = v.text
		p.CheckKeyHeader(v.Value, v.text)
	}
	return k
}

func (p *parser) hmac(n *node) *config.HMAC {
	h := &config.HMAC{
		SecretKey: p.secret(n.get("secretKey"), reader.MaxSecretBytes),
		ClockSkew: n.get("clockSkew").numberOr(DefaultHMACSkew*second) / second,
		SingleUse: n.get("singleUse").isTrue(),
	}
	if h.SingleUse && h.ClockSkew == 0 {
		p.Fail(n.get("singleUse").Value, "can't be combined with clockSkew: none, "+
			"because signatures that never expire would have to be remembered forever")
	} else if h.SingleUse {
		p.WarnOfSingleUse(n.get("singleUse").Value, h.ClockSkew)
	}
	return h
}

func (p *parser) jwt(n *node) *config.JWT {
	j := &config.JWT{ClockSkew: config.DefaultTokenSkew}
	switch providers := n.get("providers"); {
	case n.get("secretKey") != nil:
		j.SecretKey = p.secret(n.get("secretKey"), reader.MaxSecretBytes)
		j.ClockSkew = 0
		j.Provider = p.claims(n, n)
		p.exclusive(n, "secretKey", "jwksUrl", "keys", "providers")
	case providers != nil:
		p.exclusive(n, "providers", "issuer", "audience", "jwksUrl", "keys")
		j.Providers = p.identityProviders(providers, n)
	case cmp.Or(n.get("jwksUrl"), n.get("keys"), n.get("issuer")) == nil:
		p.missing(n, "issuer", "must be the URL of your identity provider; for HS256 tokens, set secretKey instead")
	default:
		j.Provider = p.provider(n, n)
	}
	j.ClockSkew = n.get("clockSkew").numberOr(j.ClockSkew*second) / second

	p.exclusive(n, "header", "cookie")
	if v := n.get("header"); v != nil {
		j.From = config.TokenInHeader + v.text
		if !reader.CarriesTokens(v.text) {
			p.InvalidValue(v.Value, "a header that clients can send a token in")
		}
	} else if v := n.get("cookie"); v != nil {
		j.From = config.TokenInCookie + v.text
		if !reader.IsToken(v.text) {
			p.InvalidValue(v.Value, "a cookie name")
		}
	}

	if v := n.get("claimHeaders"); v != nil {
		j.ClaimHeaders = p.ClaimHeaders(v.fields())
	}
	for _, v := range n.get("scopeClaims").values() {
		name, _ := p.Claim(v)
		j.ScopeClaims = append(j.ScopeClaims, name)
	}
	p.resource(n, j)
	return j
}

// identityProviders reads the list of providers under the jwt node.
func (p *parser) identityProviders(list, jwt *node) (providers []config.Provider) {
	for _, item := range list.all() {
		issuer := item.get("issuer")
		sameIssuer := func(other config.Provider) bool { return other.Issuer == issuer.text }
		switch {
		case issuer.str() == "":
			p.missing(item, "issuer", "must be the iss claim of this provider's tokens")
		case slices.ContainsFunc(providers, sameIssuer):
			p.Fail(issuer.Value, "is also the issuer of another provider; each needs a different one")
		default:
			providers = append(providers, p.provider(item, jwt))
		}
	}
	return providers
}

// claims reads the issuer and audience that tokens must have.
func (p *parser) claims(n, jwt *node) config.Provider {
	if issuer := n.get("issuer"); issuer != nil && issuer.text == "" { // as from an empty environment variable
		p.Fail(issuer.Value, "is empty, which would accept any issuer; set it to the iss claim of your tokens, or remove it")
	}

	audiences := p.strings(audience(n, jwt), func(s string) string {
		if s == "" {
			return "is empty: must be a value of the aud claim"
		}
		return ""
	})
	return config.Provider{Issuer: n.get("issuer").str(), Audience: audiences}
}

// provider reads an identity provider, which is either the jwt node itself or one of its providers.
func (p *parser) provider(n, jwt *node) config.Provider {
	provider := p.claims(n, jwt)
	if audience(n, jwt) == nil {
		p.missing(n, "audience", "must be the aud claim of tokens for this API; "+
			"to also accept tokens that were issued for other services, write audience: any")
	}

	p.exclusive(n, "keys", "jwksUrl")
	if v := n.get("keys"); v != nil {
		provider.Keys = p.KeySet(v.Value)
	} else if v := n.get("jwksUrl"); v != nil {
		provider.JWKSURL = p.URL(v.Value, true)
		p.CheckKeySource(v.Value, &provider)
	} else {
		p.CheckKeySource(n.get("issuer").Value, &provider)
	}
	return provider
}

// requirement is a parsed rule, together with the scopes that apply.
type requirement struct {
	// access is nil if all of the API's methods are needed, or if fromSpec is set.
	access *config.Access
	// fromSpec means that the OpenAPI document decides.
	fromSpec bool
	scopes   []string
	// scopesAt is the location of the scopes.
	scopesAt *node
}

// isOpen reports whether an Access admits everyone without looking at credentials.
func isOpen(a *config.Access) bool { return a != nil && len(a.Ways) == 0 }

// rule parses the value of require, or of a route's auth.
func (p *parser) rule(n *node) (r requirement) {
	words := strings.Fields(n.text)
	switch strings.Join(words, " ") {
	case ruleOpenAPI:
		if p.spec == nil {
			p.conflict(n.Value, "needs a document with security requirements; name one with openapi")
		}
		return requirement{fromSpec: p.spec != nil}
	case none:
		return requirement{access: &config.Access{}}
	}

	r.access = &config.Access{}
	if count := len(words); count > 2 && words[count-2] == "or" && words[count-1] == none {
		r.access.Optional = true
		words = words[:count-2]
	}
	methods := words
	either := false
	if len(words) == 3 && (words[1] == "and" || words[1] == "or") && words[0] != words[2] {
		methods = []string{words[0], words[2]}
		either = words[1] == "or"
	} else if len(words) != 1 {
		p.reject(n.Value, "must be %s, not %s", rule.Want, show(n.Value))
		return r
	}

	known := []string{methodKey, methodJWT, methodHMAC}
	var together config.Credentials
	for _, method := range methods {
		if !slices.Contains(known, method) {
			hint := suggestion(method, append(known, none, ruleOpenAPI))
			p.reject(n.Value, "must be %s, not %s%s", rule.Want, show(n.Value), hint)
			return r
		}
		p.needsMethod(n, method, "uses "+method+", which the API doesn't define")
		together |= credentials[method]
		if either {
			r.access.Ways = append(r.access.Ways, config.Way{Needs: credentials[method]})
		}
	}

	needsAll := !either && !r.access.Optional && len(methods) == len(p.definedMethods())
	switch {
	case needsAll:
		r.access = nil
	case p.model.Plugins.HMAC != nil:
		p.conflict(n.Value, "must be %s or none, because hmac can't be optional or one of several alternatives",
			strings.Join(p.definedMethods(), " and "))
	case !either:
		r.access.Ways = []config.Way{{Needs: together}}
	}
	return r
}

// requirement returns what the requests of an API or route need, given its rule and scopes. For a route, base
// is the API's requirement.
func (p *parser) requirement(rule, scopes *node, base requirement) requirement {
	r := base
	if rule != nil {
		r = p.rule(rule)
		if !isOpen(r.access) {
			r.scopes = base.scopes
			r.scopesAt = base.scopesAt
		}
	}
	if scopes != nil {
		r.scopes = p.scopes(scopes)
		r.scopesAt = scopes
	}

	inheritsBoth := rule == nil && scopes == nil
	if r.scopes == nil || r.fromSpec || inheritsBoth {
		return r
	}
	if _, ok := p.withScopes(r.access, r.scopes); ok {
		return r
	}

	const why = "every alternative of the auth rule must include apiKey or jwt, or other requests could skip the scopes"
	if scopes != nil {
		p.conflict(scopes.Value, why)
	} else {
		p.conflict(rule.Value, "inherits the API's scopes, so %s; to drop them, add scopes: none", why)
	}
	return r
}

// scopes reads a list of scopes.
func (p *parser) scopes(n *node) []string {
	return p.strings(n, func(s string) string {
		if !reader.IsScope(s) {
			return "is not a valid scope; write several scopes as a list"
		}
		return ""
	})
}

// withScopes adds scopes to every alternative of an Access, where nil means all of the API's methods. It fails
// if a request could pass with neither an API key nor a token.
func (p *parser) withScopes(a *config.Access, scopes []string) (_ *config.Access, ok bool) {
	if scopes == nil {
		return a, true
	}
	if a == nil {
		a = &config.Access{Ways: []config.Way{{Needs: p.model.Plugins.Credentials()}}}
	}

	scoped := &config.Access{}
	for _, way := range a.Ways {
		switch {
		case way.Needs.Has(config.WithToken):
		case way.Needs.Has(config.WithKey):
			p.Needs = max(p.Needs, level8)
		default:
			return a, false
		}

		way.Scopes = slices.Clone(way.Scopes)
		for _, scope := range scopes {
			if !slices.Contains(way.Scopes, scope) {
				way.Scopes = append(way.Scopes, scope)
			}
		}
		scoped.Ways = append(scoped.Ways, way)
	}
	return scoped, !a.Optional && !isOpen(a)
}
