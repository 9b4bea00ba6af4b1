package config

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config/jwks"
)

// Access describes the credentials that an endpoint requires, according to the document's security
// requirements.
type Access struct {
	// Ways lists alternatives, any one of which is sufficient. If it is empty, no credentials are required.
	Ways []Way
	// Optional admits requests without credentials. Credentials that are sent must still be valid.
	Optional bool
}

// Accepts reports whether any alternative needs the given credentials.
func (a *Access) Accepts(kind Credentials) bool {
	return slices.ContainsFunc(a.Ways, func(w Way) bool { return w.Needs.Has(kind) })
}

// Way is one alternative of an Access.
type Way struct {
	// Needs lists the credentials that must be presented together.
	Needs Credentials
	// Scopes lists the required scopes. If the way needs a token, the token must have them, and otherwise the API key.
	Scopes []string
}

// Admits reports whether a request with the given valid credentials satisfies the way, apart from its scopes. A way
// that needs nothing admits nobody, because only an Access without ways is public.
func (w Way) Admits(valid Credentials) bool { return w.Needs != 0 && valid.Has(w.Needs) }

// Credentials is a set of kinds of credentials.
type Credentials uint8

// The kinds of credentials.
const (
	WithKey Credentials = 1 << iota
	WithToken
	WithSignature
)

// Has reports whether c includes all of the others.
func (c Credentials) Has(others Credentials) bool { return c&others == others }

// Credentials returns the kinds of credentials that the API can verify.
func (p *APIPlugins) Credentials() (all Credentials) {
	if p.APIKey != nil {
		all |= WithKey
	}
	if p.JWT != nil {
		all |= WithToken
	}
	if p.HMAC != nil {
		all |= WithSignature
	}
	return all
}

// ReadsTokenFrom reports whether tokens are read from the given header or cookie.
func (j *JWT) ReadsTokenFrom(in, name string) bool {
	if j.From == "" {
		return in == "header" && strings.EqualFold(name, "Authorization")
	}

	location, wanted, _ := strings.Cut(j.From, ":")
	if location != in {
		return false
	}
	if in == InHeader {
		return strings.EqualFold(name, wanted)
	}
	return name == wanted
}

// ReadsKeyFrom reports whether API keys are read from the given header or query parameter.
func (k *APIKey) ReadsKeyFrom(in, name string) bool {
	if in != InHeader {
		return in == InQuery && name != "" && name == k.Query
	}

	isNamed := func(header string) bool { return strings.EqualFold(name, header) }
	if k.InAuthorization() && isNamed("Authorization") {
		return true
	}
	if k.SDKs && slices.ContainsFunc(SDKKeyHeaders, isNamed) {
		return true
	}
	return name != "" && isNamed(k.HeaderName())
}

// InAuthorization reports whether API keys are read from the Authorization header.
func (k *APIKey) InAuthorization() bool { return k.Bearer || k.Basic }

// Sources describes where API keys are read from, such as "the X-Api-Key header".
func (k *APIKey) Sources() string {
	var all []string
	if k.SDKs {
		for _, name := range SDKKeyHeaders {
			all = append(all, "the "+name+" header")
		}
	} else if !k.QueryOnly {
		all = append(all, "the "+k.HeaderName()+" header")
	}

	if k.Bearer {
		all = append(all, "the Authorization: Bearer header")
	}
	if k.Basic {
		all = append(all, "the Authorization: Basic header")
	}
	if k.Query != "" {
		all = append(all, "the "+k.Query+" query parameter")
	}
	return strings.Join(all, " or ")
}

// HeaderName returns Header or its default, or "" if keys have no header of their own.
func (k *APIKey) HeaderName() string {
	if k.Header == "" && !k.QueryOnly {
		return DefaultAPIKeyHeader
	}
	return k.Header
}

// HMAC configures the HMAC plugin, which verifies request signatures.
type HMAC struct {
	SecretKey string `json:"secretKey"`
	// ClockSkew is the allowed clock skew in seconds, up to 86400. Zero disables the timestamp check.
	ClockSkew int64 `json:"clockSkew"`
	// SingleUse accepts each signature only once across the cluster. It requires a non-zero ClockSkew.
	SingleUse bool `json:"singleUse,omitempty"`
}

// APIKey configures the API_KEY plugin, which authenticates consumers by API key.
type APIKey struct {
	// Header names the header that carries the key, and defaults to DefaultAPIKeyHeader.
	Header string `json:"header,omitempty"`
	// Query names the query parameter that carries the key if the header doesn't. With QueryOnly, keys have no
	// header of their own, and Header is empty.
	Query     string `json:"query,omitempty"`
	QueryOnly bool   `json:"queryOnly,omitempty"`
	// Bearer also reads keys from the Authorization header, after Header and before Query.
	Bearer bool `json:"bearer,omitempty"`
	// Basic does the same for HTTP Basic credentials. The key is the password, or the user name if that is empty.
	Basic bool `json:"basic,omitempty"`
	// SDKs also reads keys from the SDKKeyHeaders. Bearer is set along with it, unless another method needs the
	// Authorization header.
	SDKs bool `json:"sdks,omitempty"`
}

// SDKKeyHeaders lists the headers, other than Authorization, in which the SDKs of Anthropic, Gemini and Azure OpenAI
// send a key.
var SDKKeyHeaders = []string{DefaultAPIKeyHeader, "X-Goog-Api-Key", "Api-Key"}

// DefaultAPIKeyHeader is the default for APIKey.Header.
const DefaultAPIKeyHeader = "X-Api-Key"

// DefaultTokenSkew is the default ClockSkew for tokens from identity providers, whose clocks are often ahead.
const DefaultTokenSkew = 60

// JWT configures the JWT plugin, which verifies tokens.
type JWT struct {
	// SecretKey verifies HS256 tokens. If it is empty, the providers' public keys are used.
	SecretKey string `json:"secretKey"`
	// ClockSkew is the leeway for exp and nbf in seconds, up to 86400. It defaults to DefaultTokenSkew, or to 0
	// if SecretKey is set.
	ClockSkew int64 `json:"clockSkew"`
	Provider
	// Providers lists several providers, each with a different issuer. It is used instead of the embedded
	// Provider.
	Providers []Provider `json:"providers,omitempty"`
	// From is the token's location, either header:NAME or cookie:NAME. The default is the Authorization header.
	From string `json:"from,omitempty"`
	// ClaimHeaders maps backend request headers to the claims that they carry. A claim that starts with a slash
	// is a JSON Pointer.
	ClaimHeaders map[string]string `json:"claimHeaders,omitempty"`
	// ScopeClaims names the claims, or JSON Pointers, that hold a token's scopes. It defaults to scope and scp.
	ScopeClaims []string `json:"scopeClaims,omitempty"`
	// Resource, if set, lets clients discover the login. Only the native format has it.
	Resource *Resource `json:"resource,omitempty"`
}

// Provider is an identity provider that issues tokens.
type Provider struct {
	// Issuer, if set, must equal the iss claim. Without JWKSURL or Keys, it is also the URL used to discover
	// the keys.
	Issuer string `json:"issuer"`
	// Audience, if set, lists the accepted audiences. A token must have at least one.
	Audience []string `json:"audience,omitempty"`
	// JWKSURL is the optional URL of the provider's JWK set.
	JWKSURL string `json:"jwksUrl,omitempty"`
	// Keys holds inline keys, as either a JWK set or a PEM string.
	Keys json.RawMessage `json:"keys,omitempty"`
}

// ForwardAuth configures the FORWARD_AUTH plugin, which asks an external service to authorize each request.
type ForwardAuth struct {
	// Enabled enables the plugin, and defaults to true.
	Enabled *bool `json:"isUse,omitempty"`
	// URL is the service's URL, with an optional query. It may be empty if the plugin is disabled.
	URL string `json:"url,omitempty"`
	// PassHeaders lists the headers to copy from the service's response to the backend request.
	PassHeaders []string `json:"passHeaders,omitempty"`
}

// IsEnabled reports whether the plugin is enabled.
func (f *ForwardAuth) IsEnabled() bool { return f.Enabled == nil || *f.Enabled }

// Issuers returns the providers whose tokens are accepted, or nil if SecretKey is set.
func (j *JWT) Issuers() []Provider {
	switch {
	case j.SecretKey != "":
		return nil
	case len(j.Providers) > 0:
		return j.Providers
	}
	return []Provider{j.Provider}
}

// KeySet parses Keys. It returns nil if there are no inline keys.
func (p *Provider) KeySet() (*jwks.Set, error) {
	if len(p.Keys) == 0 {
		return nil, nil
	}
	if p.Keys[0] != '"' {
		return jwks.Parse(p.Keys)
	}

	var text string
	if err := json.Unmarshal(p.Keys, &text); err != nil {
		return nil, errors.New("is not a string")
	}
	return jwks.ParsePEM([]byte(text))
}

// Prefixes of JWT.From.
const (
	TokenInHeader = "header:"
	TokenInCookie = "cookie:"
)

// SecretPlaceholder replaces secrets in a redacted export. On import, a reader replaces it with the secret stored
// at the same location. If there is no such secret, the reader rejects the placeholder, so that it never becomes an
// API's actual secret.
const SecretPlaceholder = "********"
