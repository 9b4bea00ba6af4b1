package jwtauth

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"unicode"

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
