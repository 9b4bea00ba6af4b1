package config

import (
	"encoding/json"
	"errors"
	"strings"

	"github.com/tollgate/tollgate/store/config/jwks"
)

// Access is what a request to an endpoint must bring, as the document's own security says.
type Access struct {
	// Ways are the alternatives: each is enough by itself. None: nothing is needed.
	Ways []Way
	// Optional lets in who sends no credentials at all. Credentials that are sent must be good.
	Optional bool
}

// Way is credentials that are needed together.
type Way struct {
	// Key is the key of a consumer (API_KEY), Token a token (JWT).
	Key, Token bool
	// Scopes are those that the token must have.
	Scopes []string
}

// ReadsTokenFrom tells whether tokens stand in this place of a request.
func (j *JWT) ReadsTokenFrom(in, name string) bool {
	if j.From == "" {
		return in == "header" && strings.EqualFold(name, "Authorization")
	}
	location, of, _ := strings.Cut(j.From, ":")
	return location == in && (name == of || in == "header" && strings.EqualFold(name, of))
}

func (k *APIKey) HeaderName() string {
	if k.Header == "" {
		return DefaultAPIKeyHeader
	}
	return k.Header
}

// HMAC checks signed requests (plugin HMAC).
type HMAC struct {
	SecretKey string `json:"secretKey"`
	// ClockSkew in seconds, 0 to 86400; 0 switches the time check off.
	ClockSkew int64 `json:"clockSkew"`
	// SingleUse has each signature be good once in the cluster; ClockSkew is not 0
	// then. Ours.
	SingleUse bool `json:"singleUse,omitempty"`
}

// APIKey lets in who sends the key of a consumer (plugin API_KEY). Ours.
type APIKey struct {
	// Header holds the key; empty means DefaultAPIKeyHeader.
	Header string `json:"header,omitempty"`
}

// DefaultAPIKeyHeader is the header of an APIKey that names none.
const DefaultAPIKeyHeader = "X-Api-Key"

// DefaultTokenSkew is the ClockSkew for tokens of identity providers: their clocks are often ahead.
const DefaultTokenSkew = 60

// JWT checks tokens (plugin JWT).
type JWT struct {
	// SecretKey checks HS256 tokens; empty: Trusted has the keys.
	SecretKey string `json:"secretKey"`
	// ClockSkew in seconds, 0 to 86400: leeway for exp and nbf. A document that names none has
	// DefaultTokenSkew, or 0 if it has a SecretKey.
	ClockSkew int64 `json:"clockSkew"`
	Provider
	// Providers are several, in place of the one above; each has an issuer of its own.
	Providers []Provider `json:"providers,omitempty"`
	// From is where the token stands: header:NAME or cookie:NAME; empty is Authorization.
	From string `json:"from,omitempty"`
	// ClaimHeaders are headers for the backend, by name, and the claims that they tell. A
	// claim that begins with a slash is a JSON Pointer.
	ClaimHeaders map[string]string `json:"claimHeaders,omitempty"`
	// ScopeClaims are the claims that have the scopes of a token, also as JSON Pointers; nil
	// means scope and scp.
	ScopeClaims []string `json:"scopeClaims,omitempty"`
}

// Provider is who issues tokens.
type Provider struct {
	// Issuer that the iss claim must equal; empty accepts any. Without JWKSURL and Keys, it is
	// the URL whose discovery document names the keys.
	Issuer string `json:"issuer"`
	// Audience has the values of which the token needs one; empty accepts any.
	Audience []string `json:"audience,omitempty"`
	// JWKSURL is where the keys are; empty: Keys or Issuer say.
	JWKSURL string `json:"jwksUrl,omitempty"`
	// Keys are an object, a JWK set, or a string with PEM.
	Keys json.RawMessage `json:"keys,omitempty"`
}

// ForwardAuth asks a service whether a call may go on (plugin FORWARD_AUTH). Ours.
type ForwardAuth struct {
	// IsUse false asks nobody; nil means true.
	IsUse *bool `json:"isUse,omitempty"`
	// URL is that of the service, perhaps with a query. It may be empty where nobody is
	// asked.
	URL string `json:"url,omitempty"`
	// PassHeaders are headers of the service's answer that the backend gets.
	PassHeaders []string `json:"passHeaders,omitempty"`
}

// Asks tells whether the service is asked.
func (f *ForwardAuth) Asks() bool { return f.IsUse == nil || *f.IsUse }

// Issuers are the providers whose tokens are accepted; none where SecretKey checks them.
func (j *JWT) Issuers() []Provider {
	switch {
	case j.SecretKey != "":
		return nil
	case len(j.Providers) > 0:
		return j.Providers
	}
	return []Provider{j.Provider}
}

// KeySet reads Keys; nil where there are none.
func (t *Provider) KeySet() (*jwks.Set, error) {
	if len(t.Keys) == 0 {
		return nil, nil
	}
	if t.Keys[0] != '"' {
		return jwks.Parse(t.Keys)
	}
	var text string
	if err := json.Unmarshal(t.Keys, &text); err != nil {
		return nil, errors.New("is no string")
	}
	return jwks.ParsePEM([]byte(text))
}

// The places of a token, as From has them before the name.
const (
	TokenInHeader = "header:"
	TokenInCookie = "cookie:"
)
