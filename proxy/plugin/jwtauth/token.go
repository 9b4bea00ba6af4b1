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

// maxKept limits the retained bytes per cached token. Larger tokens are verified every time.
const maxKept = 4 << 10

// Keep selects what to retain from valid tokens. Claim names that start with a slash are JSON Pointers (RFC
// 6901).
type Keep struct {
	// Claims lists the claims that quotas use.
	Claims []string
	// Headers lists the claims to forward to the backend.
	Headers []ClaimHeader
	// Scopes lists the claims that hold scopes. The default is scope and scp.
	Scopes []string
}

// scopeClaims are the claims that most providers use for scopes.
var scopeClaims = []string{"scope", "scp"}

// ClaimHeader maps a claim to a header.
type ClaimHeader struct{ Name, Claim string }

// Token holds the retained parts of a valid token. It is shared between requests and must not be modified.
type Token struct {
	// Claims holds the values of the claims listed in Keep.Claims. A string is stored as its content, and a
	// number or boolean as its JSON text. A list of exactly one string counts as that string, and other values
	// are omitted.
	Claims map[string][]byte
	// Headers holds HTTP/1.1 lines. List values are joined with commas.
	Headers []byte
	// Scopes holds the scopes from the claims in Keep.Scopes.
	Scopes []string
}

// HasScope reports whether a token has a scope.
func (t *Token) HasScope(scope string) bool { return slices.Contains(t.Scopes, scope) }

// emptyToken is the empty Token, which is shared by all tokens that have no claims to retain.
var emptyToken = &Token{}

// extract returns the parts of a token's claims that k selects.
func (k *Keep) extract(c *claims) *Token {
	var t Token
	scopeNames := k.Scopes
	if scopeNames == nil {
		scopeNames = scopeClaims
	}
	for _, name := range scopeNames {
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
			t.Headers = append(t.Headers, h.Name...)
			t.Headers = append(t.Headers, ": "...)
			t.Headers = append(t.Headers, value...)
			t.Headers = append(t.Headers, "\r\n"...)
		}
	}

	if t.size() == 0 {
		return emptyToken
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

// find returns the named claim, or nil.
func (c *claims) find(name string) json.RawMessage {
	if !strings.HasPrefix(name, "/") {
		return c.all[name]
	}

	steps := jsonpointer.Steps(name)
	raw := c.all[steps[0]]
	for _, step := range steps[1:] {
		raw = childValue(raw, step)
	}
	return raw
}

// childValue applies one JSON Pointer step to a value. It returns an object's field, or a list's item if the step
// is a decimal index without leading zeros.
func childValue(raw json.RawMessage, step string) json.RawMessage {
	var fields map[string]json.RawMessage
	var items []json.RawMessage
	switch {
	case len(raw) == 0:
	case raw[0] == '{' && json.Unmarshal(raw, &fields) == nil:
		return fields[step]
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

// text converts a JSON string, number or boolean to a string.
func text(raw json.RawMessage) (s string, ok bool) {
	switch {
	case len(raw) == 0 || raw[0] == '{' || raw[0] == '[' || string(raw) == "null":
		return "", false
	case raw[0] != '"':
		return string(raw), true
	}
	return s, json.Unmarshal(raw, &s) == nil
}

// headerValue formats a claim as a header value, or returns "" if that is impossible.
func headerValue(raw json.RawMessage) string {
	if len(raw) == 0 || raw[0] != '[' {
		return singleLine(raw)
	}

	var items []json.RawMessage
	_ = json.Unmarshal(raw, &items)
	var kept []string
	for _, item := range items {
		// A comma would split the item in two, which could grant the client an extra role.
		if s := singleLine(item); s != "" && !strings.Contains(s, ",") {
			kept = append(kept, s)
		}
	}
	return strings.Join(kept, ",")
}

// singleLine is like text, but returns "" if the value has control characters.
func singleLine(raw json.RawMessage) string {
	s, _ := text(raw)
	if strings.ContainsFunc(s, unicode.IsControl) {
		return ""
	}
	return s
}

// scopes parses a scope claim, which is a space-separated string (RFC 8693 4.2) or a list.
func scopes(raw json.RawMessage) []string {
	if s, ok := text(raw); ok {
		return strings.Fields(s)
	}
	var list []string
	_ = json.Unmarshal(raw, &list)
	return list
}

// claims holds a token's raw claims. golang-jwt's own types are too lax. RegisteredClaims accepts "EXP" for exp
// and accepts strings for numbers. Both RegisteredClaims and MapClaims convert numbers beyond int64 in a
// platform-dependent way.
type claims struct {
	exp, nbf, iss json.RawMessage
	all           map[string]json.RawMessage
}

// UnmarshalJSON matches claim names exactly, and the last duplicate wins (RFC 7519 4). It rejects invalid
// UTF-8, which parsers interpret differently (RFC 8259 8.1).
func (c *claims) UnmarshalJSON(b []byte) error {
	if !utf8.Valid(b) {
		return errNotUTF8
	}
	var all map[string]json.RawMessage
	if err := json.Unmarshal(b, &all); err != nil {
		return err
	}

	c.exp = all["exp"]
	c.nbf = all["nbf"]
	c.iss = all["iss"]
	c.all = all
	return nil
}

// GetExpirationTime implements jwt.Claims.
func (c *claims) GetExpirationTime() (*jwt.NumericDate, error) { return numericDate(c.exp) }

// GetNotBefore implements jwt.Claims.
func (c *claims) GetNotBefore() (*jwt.NumericDate, error) { return numericDate(c.nbf) }

// GetIssuer implements jwt.Claims. golang-jwt only calls it if an issuer is configured.
func (c *claims) GetIssuer() (iss string, err error) {
	if c.iss == nil {
		return "", nil
	}
	return iss, json.Unmarshal(c.iss, &iss)
}

// GetIssuedAt implements jwt.Claims. iat is ignored.
func (c *claims) GetIssuedAt() (*jwt.NumericDate, error) { return nil, nil }

// GetSubject implements jwt.Claims. sub is ignored.
func (c *claims) GetSubject() (string, error) { return "", nil }

// GetAudience implements jwt.Claims. It returns nothing, because isAudience checks aud.
func (c *claims) GetAudience() (jwt.ClaimStrings, error) { return nil, nil }

// lastSecond is the end of the year 9999. A later exp is either an error or defeats the purpose of expiry.
const lastSecond = 253402300799

var (
	errNotUTF8 = errors.New("the payload is not UTF-8")
	errNoDate  = errors.New("a date is not a Unix time, or is after the year 9999")
)

// numericDate parses an optional NumericDate (RFC 7519 2), including fractions. It rejects dates before 1970.
func numericDate(raw json.RawMessage) (*jwt.NumericDate, error) {
	if raw == nil {
		return nil, nil
	}
	if raw[0] < '0' || raw[0] > '9' { // valid JSON, but not a non-negative number
		return nil, errNoDate
	}

	seconds, _ := strconv.ParseFloat(string(raw), 64) // +Inf where out of range
	whole, part := math.Modf(seconds)
	if whole > lastSecond {
		return nil, errNoDate
	}
	return &jwt.NumericDate{Time: time.Unix(int64(whole), int64(part*1e9))}, nil
}

// ed25519Method is EdDSA under its RFC 9864 name.
type ed25519Method struct{ *jwt.SigningMethodEd25519 }

// Alg implements jwt.SigningMethod.
func (ed25519Method) Alg() string { return "Ed25519" }

// golang-jwt only accepts registered algorithms.
func init() {
	method := ed25519Method{jwt.SigningMethodEdDSA}
	jwt.RegisterSigningMethod(method.Alg(), func() jwt.SigningMethod { return method })
}
