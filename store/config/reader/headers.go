package reader

import (
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// IsToken reports whether s is a token as defined by RFC 9110.
func IsToken(s string) bool {
	for _, c := range []byte(s) {
		if !isAlnum(c) && strings.IndexByte("!#$%&'*+-.^_`|~", c) < 0 {
			return false
		}
	}
	return s != ""
}

// TokenFault explains why s is not a token, or returns "".
func TokenFault(s string) string {
	if !IsToken(s) {
		return "must be letters, digits and !#$%&'*+-.^_`|~ only"
	}
	return ""
}

// MethodFault explains why s is not a method name, or returns "".
func MethodFault(s string) string {
	if upper := strings.ToUpper(s); s != upper && IsMethod(upper) {
		return "is not " + source.Quote(upper) + ": methods are in upper case"
	}
	return TokenFault(s)
}

// HeaderFault explains why a header cannot be set on a request or response, or returns "". Framing and
// hop-by-hop headers are reserved for the gateway (RFC 9110, 7.6.1).
func HeaderFault(name string, request bool) string {
	const hopByHop = "is a hop-by-hop or framing header, which the gateway sets: remove it"
	lower := strings.ToLower(name)
	switch {
	case !IsToken(lower):
		return "is not a valid header name: " + TokenFault(lower)
	case len(lower) > MaxHeaderNameBytes:
		return "is too long: a header name has at most " + strconv.Itoa(MaxHeaderNameBytes) + " bytes"
	case strings.HasPrefix(lower, "proxy-"):
		return hopByHop
	}

	switch lower {
	case "content-length", "transfer-encoding", "connection", "keep-alive", "te", "trailer", "upgrade":
		return hopByHop
	case "host", "expect":
		if request {
			return "is set by the gateway: remove it"
		}
	}
	return ""
}

// Headers reads the headers to set on a request or response. Call ClaimHeaders first, so that conflicts are found.
func (p *Parser) Headers(fields []source.Field, request bool) map[string]string {
	headers := map[string]string{}
	spelled := map[string]string{}
	for _, m := range fields {
		p.HeaderName(m, request, spelled)
		if request {
			p.CheckNotClaimHeader(m.Value, m.Key)
		}
		if s, ok := p.HeaderValue(m.Value); ok {
			headers[strings.Clone(m.Key)] = s
		}
	}
	return headers
}

// HeaderName checks a header's name, and adds it to spelled, which holds the earlier names of the same map. It
// rejects names that differ only in case, because the order of setting them would be undefined.
func (p *Parser) HeaderName(m source.Field, request bool, spelled map[string]string) {
	lower := strings.ToLower(m.Key)
	if fault := HeaderFault(lower, request); fault != "" {
		p.Fail(m.Value, "%s", fault)
	}
	if other, twice := spelled[lower]; twice && other != m.Key {
		p.Fail(m.Value, "is the same header as %s: keep one", source.Shorten(other, source.MaxShown))
	}
	spelled[lower] = m.Key
}

// CheckNotClaimHeader reports, at v, a request header that is also set from a claim.
func (p *Parser) CheckNotClaimHeader(v source.Value, name string) {
	if slices.Contains(p.claimHeaders, strings.ToLower(name)) {
		p.Fail(v, "is also in claimHeaders: keep one of the two")
	}
}

// HeaderValue reads the value of a header.
func (p *Parser) HeaderValue(v source.Value) (string, bool) {
	s, ok := p.Text(v, "a string")
	switch {
	case !ok:
	case len(s) > MaxHeaderValueBytes:
		p.Fail(v, "has %d bytes, but a header value can have at most %d", len(s), MaxHeaderValueBytes)
	case strings.ContainsFunc(s, func(r rune) bool { return (r < ' ' && r != '\t') || r == 0x7f }):
		p.Fail(v, "contains a control character: must be one line of text")
	default:
		return s, true
	}
	return "", false
}

// ClaimHeaders reads a map from request headers to the token claims that they carry.
func (p *Parser) ClaimHeaders(fields []source.Field) map[string]string {
	headers := map[string]string{}
	for _, m := range fields {
		lower := strings.ToLower(m.Key)
		if fault := identityHeaderFault(lower); fault != "" {
			p.Fail(m.Value, "%s", fault)
		}
		if slices.Contains(p.claimHeaders, lower) {
			p.Fail(m.Value, "duplicates another header: keep one")
		}
		p.claimHeaders = append(p.claimHeaders, lower)

		if claim, ok := p.Claim(m.Value); ok {
			headers[strings.Clone(m.Key)] = claim
		}
	}
	return headers
}

// identityHeaderFault explains why a lowercase header name cannot tell the backend who the client is, or
// returns "".
func identityHeaderFault(lower string) string {
	if fault := HeaderFault(lower, true); fault != "" {
		return fault
	}
	switch lower {
	case "authorization", "cookie", "content-type", "via", "forwarded", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host",
		"x-forwarded-prefix", "x-real-ip", "x-request-id", "traceparent", "tracestate", "x-consumer-id":
		return "has a special meaning for backends: choose a name such as X-User"
	}
	if strings.Contains(lower, "_") {
		return "has an underscore, which many servers treat as a hyphen: use a hyphen"
	}
	return ""
}

// PassHeaderFault explains why a header cannot be passed from an auth service to the backend, or returns "".
func PassHeaderFault(name string) string {
	lower := strings.ToLower(name)
	if lower == "authorization" {
		return ""
	}
	return identityHeaderFault(lower)
}

// CheckPassHeaders reports, at v, the passed headers that are also set from claims.
func (p *Parser) CheckPassHeaders(v source.Value, names []string) {
	for _, name := range names {
		if slices.Contains(p.claimHeaders, strings.ToLower(name)) {
			p.Fail(v, "%s is also in claimHeaders: keep one of the two", source.Quote(name))
		}
	}
}

// CheckKeyHeader reports, at v, a header that cannot carry API keys.
func (p *Parser) CheckKeyHeader(v source.Value, name string) {
	if HeaderFault(name, true) != "" || strings.EqualFold(name, "Authorization") {
		p.Fail(v, "must be a header name with no special meaning, such as %s", config.DefaultAPIKeyHeader)
	}
}

// CarriesTokens reports whether clients can send a token in the named header.
func CarriesTokens(name string) bool {
	return HeaderFault(name, true) == "" && !strings.EqualFold(name, "Cookie")
}
