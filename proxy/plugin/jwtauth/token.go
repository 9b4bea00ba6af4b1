package jwtauth

import (
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/golang-jwt/jwt/v5"

	"github.com/tollgate/tollgate/store/config/jsonpointer"
)

// maxKept is how many bytes of a token a Cache keeps at most. Tokens with more are checked
// each time.
const maxKept = 4 << 10

// Keep says what of good tokens is kept. Names of claims that begin with a slash are JSON
// Pointers (RFC 6901).
type Keep struct {
	// Claims are those that quotas go by.
	Claims []string
	// Headers are sent to the backend.
	Headers []ClaimHeader
	// Scopes are the claims with scopes; nil means scope and scp.
	Scopes []string
}

// scopeClaims have the scopes of most providers.
var scopeClaims = []string{"scope", "scp"}

// ClaimHeader is a header with the value of a claim.
type ClaimHeader struct{ Name, Claim string }

// Token is what is kept of a good token. It is read-only: many requests share it.
type Token struct {
	// Claims has the values of Keep.Claims: the content of a string, or the JSON of a number or a
	// boolean. A list of exactly one string counts as that string. Other values are left out.
	Claims map[string][]byte
	// Headers are lines of the wire. Lists are joined by commas.
	Headers []byte
	// Scopes are those of the claims in Keep.Scopes.
	Scopes []string
}

// HasScope reports whether a token has a scope.
func (t *Token) HasScope(scope string) bool { return slices.Contains(t.Scopes, scope) }

// nothing is kept of many tokens.
var nothing = &Token{}

func (k *Keep) of(c *claims) *Token {
	var t Token
	from := k.Scopes
	if from == nil {
		from = scopeClaims
	}
	for _, name := range from {
		t.Scopes = append(t.Scopes, scopes(c.find(name))...)
	}
	for _, name := range k.Claims {
		raw := c.find(name)
		if name != "iss" { // an issuer is never a list (RFC 7519 4.1.1)
			raw = unwrapSingle(raw)
		}
		if s, ok := text(raw); ok {
			if t.Claims == nil {
				t.Claims = make(map[string][]byte, len(k.Claims))
			}
			t.Claims[name] = []byte(s)
		}
	}
	for _, h := range k.Headers {
		if value := headerValue(c.find(h.Claim)); value != "" {
			t.Headers = append(append(append(append(t.Headers, h.Name...), ": "...), value...), "\r\n"...)
		}
	}
	if t.size() == 0 {
		return nothing
	}
	return &t
}

func (t *Token) size() int {
	n := len(t.Headers)
	for name, value := range t.Claims {
		n += len(name) + len(value)
	}
	for _, s := range t.Scopes {
		n += len(s)
	}
	return n
}

// find is the claim of a name, nil if there is none.
func (c *claims) find(name string) json.RawMessage {
	if !strings.HasPrefix(name, "/") {
		return c.all[name]
	}
	steps := jsonpointer.Steps(name)
	raw := c.all[steps[0]]
	for _, step := range steps[1:] {
		raw = inside(raw, step)
	}
	return raw
}

// inside is a member of an object, or the item of a list at an index in decimal digits
// without a zero in front.
func inside(raw json.RawMessage, step string) json.RawMessage {
	var members map[string]json.RawMessage
	var items []json.RawMessage
	switch {
	case len(raw) == 0:
	case raw[0] == '{' && json.Unmarshal(raw, &members) == nil:
		return members[step]
	case raw[0] == '[' && json.Unmarshal(raw, &items) == nil:
		if i, err := strconv.Atoi(step); err == nil && strconv.Itoa(i) == step && 0 <= i && i < len(items) {
			return items[i]
		}
	}
	return nil
}

// unwrapSingle returns the only item of a list of one string, and any other value unchanged. Identity
// providers write claims such as aud in both forms.
func unwrapSingle(raw json.RawMessage) json.RawMessage {
	var items []json.RawMessage
	if len(raw) > 0 && raw[0] == '[' && json.Unmarshal(raw, &items) == nil && len(items) == 1 && items[0][0] == '"' {
		return items[0]
	}
	return raw
}

// text is the text of a string, a number or a truth value.
func text(raw json.RawMessage) (s string, ok bool) {
	switch {
	case len(raw) == 0 || raw[0] == '{' || raw[0] == '[' || string(raw) == "null":
		return "", false
	case raw[0] != '"':
		return string(raw), true
	}
	return s, json.Unmarshal(raw, &s) == nil
}

// headerValue is a claim as a header has it, empty if it cannot be in one.
func headerValue(raw json.RawMessage) string {
	if len(raw) == 0 || raw[0] != '[' {
		return line(raw)
	}
	var items []json.RawMessage
	_ = json.Unmarshal(raw, &items)
	var kept []string
	for _, item := range items {
		// A comma would make two items of one, such as a role that the client does not have.
		if s := line(item); s != "" && !strings.Contains(s, ",") {
			kept = append(kept, s)
		}
	}
	return strings.Join(kept, ",")
}

// line is a text that has no control character.
func line(raw json.RawMessage) string {
	s, _ := text(raw)
	if strings.ContainsFunc(s, unicode.IsControl) {
		return ""
	}
	return s
}

// scopes reads a claim with scopes: a text with spaces between them (RFC 8693 4.2), or a list.
func scopes(raw json.RawMessage) []string {
	if s, ok := text(raw); ok {
		return strings.Fields(s)
	}
	var list []string
	_ = json.Unmarshal(raw, &list)
	return list
}

// claims are the claims that decide, as the token has them. golang-jwt's own
// would not do: RegisteredClaims takes "EXP" for exp and a string for a number,
// and both it and MapClaims convert numbers beyond int64 as the processor
// pleases.
type claims struct {
	exp, nbf, iss json.RawMessage
	all           map[string]json.RawMessage
}

// UnmarshalJSON takes claims by their exact names. Of a name that stands twice
// the last counts (RFC 7519 4). Bytes that are not UTF-8 are read differently by
// everybody, and JSON is UTF-8 (RFC 8259 8.1).
func (c *claims) UnmarshalJSON(b []byte) error {
	if !utf8.Valid(b) {
		return errNotUTF8
	}
	var all map[string]json.RawMessage
	if err := json.Unmarshal(b, &all); err != nil {
		return err
	}
	c.exp, c.nbf, c.iss, c.all = all["exp"], all["nbf"], all["iss"], all
	return nil
}

// GetExpirationTime implements jwt.Claims.
func (c *claims) GetExpirationTime() (*jwt.NumericDate, error) { return numericDate(c.exp) }

// GetNotBefore implements jwt.Claims.
func (c *claims) GetNotBefore() (*jwt.NumericDate, error) { return numericDate(c.nbf) }

// GetIssuer implements jwt.Claims. golang-jwt asks only where an issuer is
// configured.
func (c *claims) GetIssuer() (iss string, err error) {
	if c.iss == nil {
		return "", nil
	}
	return iss, json.Unmarshal(c.iss, &iss)
}

// GetIssuedAt implements jwt.Claims; iat decides nothing.
func (c *claims) GetIssuedAt() (*jwt.NumericDate, error) { return nil, nil }

// GetSubject implements jwt.Claims; sub decides nothing.
func (c *claims) GetSubject() (string, error) { return "", nil }

// GetAudience implements jwt.Claims. Verifier reads aud itself, which decides only where an
// audience is configured.
func (c *claims) GetAudience() (jwt.ClaimStrings, error) { return nil, nil }

// lastSecond is the end of the year 9999. Nobody means a later date, and a token
// that is good for ever is what exp is there to prevent.
const lastSecond = 253402300799

var (
	errNotUTF8 = errors.New("the payload is not UTF-8")
	errNoDate  = errors.New("a date is no number of seconds since 1970, or is behind the year 9999")
)

// numericDate reads a NumericDate (RFC 7519 2), nil where there is none.
// Fractions count. Numbers below zero are refused: nobody means a date before
// 1970.
func numericDate(raw json.RawMessage) (*jwt.NumericDate, error) {
	if raw == nil {
		return nil, nil
	}
	if raw[0] < '0' || raw[0] > '9' { // it is JSON: a string, null, -1, …
		return nil, errNoDate
	}
	seconds, _ := strconv.ParseFloat(string(raw), 64) // +Inf where out of range
	whole, part := math.Modf(seconds)
	if whole > lastSecond {
		return nil, errNoDate
	}
	return &jwt.NumericDate{Time: time.Unix(int64(whole), int64(part*1e9))}, nil
}

// ed25519Method is EdDSA by the name that RFC 9864 gives it.
type ed25519Method struct{ *jwt.SigningMethodEd25519 }

// Alg implements jwt.SigningMethod.
func (ed25519Method) Alg() string { return "Ed25519" }

// golang-jwt finds algorithms only in its own list.
func init() {
	method := ed25519Method{jwt.SigningMethodEdDSA}
	jwt.RegisterSigningMethod(method.Alg(), func() jwt.SigningMethod { return method })
}
