package reader

import (
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// WantURL describes what Parser.URL accepts.
const WantURL = `an http or https URL, such as "http://10.0.0.5:8080"`

// URL reads a URL that the gateway sends requests to. The query argument says whether a query string is allowed.
func (p *Parser) URL(v source.Value, query bool) string {
	s, ok := p.Text(v, WantURL)
	if !ok {
		return ""
	}
	if fault := p.TargetFault(s, query); fault != "" {
		p.Fail(v, "%s %s", ShowURL(s), fault)
	}
	return s
}

// TargetFault explains why the gateway cannot send requests to a URL, or returns "".
func (p *Parser) TargetFault(s string, query bool) string {
	fault := URLFault(s, query)
	if fault != "" || p.Opts.Target == nil {
		return fault
	}

	u, err := url.Parse(s)
	if err == nil {
		err = p.Opts.Target(u)
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// ProtocolFault explains why a backend's protocol doesn't fit its other settings, or returns "".
func ProtocolFault(p *config.HTTPProxy) string {
	if p.HealthCheck != nil && p.HealthCheck.GRPC && p.Protocol != config.H2 && p.Protocol != config.H2C {
		return "grpc in healthCheck needs the protocol h2 or h2c"
	}
	for _, t := range p.Servers() {
		switch isTLS := isHTTPS(t.URL); {
		case p.Protocol == config.H2 && !isTLS:
			return "h2 needs https URLs: for HTTP/2 without TLS, write h2c"
		case p.Protocol == config.H2C && isTLS:
			return "h2c needs http URLs: for HTTP/2 over TLS, write h2"
		}
	}
	return ""
}

// UsesTLS reports whether any of an API's backends uses https.
func UsesTLS(api *config.API) bool {
	uses := func(p *config.HTTPProxy) bool {
		return p != nil && slices.ContainsFunc(p.Servers(), func(t config.Target) bool { return isHTTPS(t.URL) })
	}
	return uses(api.Plugins.HTTPProxy) || slices.ContainsFunc(api.Endpoints, func(e config.Endpoint) bool {
		return uses(e.Plugins.HTTPProxy)
	})
}

// ShowURL formats a URL for an error message, hiding it if it may contain a password.
func ShowURL(s string) string {
	if strings.Contains(s, "@") {
		return "the URL"
	}
	return source.Shorten(source.Quote(s), source.MaxShown)
}

// URLFault explains why a URL is invalid, or returns "". The query argument says whether a query string is
// allowed.
func URLFault(s string, query bool) string {
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok || (!strings.EqualFold(scheme, "http") && !strings.EqualFold(scheme, "https")) {
		return `must start with "http://" or "https://"`
	}
	if len(s) > MaxURLBytes {
		return "has " + strconv.Itoa(len(s)) + " bytes, but at most " + strconv.Itoa(MaxURLBytes) + " are allowed"
	}
	for _, c := range []byte(s) {
		if c <= ' ' || c >= 0x7f || strings.IndexByte("\"<>\\^`{|}", c) >= 0 {
			return "has a character that must be percent-encoded in a URL"
		}
	}

	if strings.Contains(s, "#") {
		return "has a fragment: remove the # and everything after it"
	}
	target, _, isQuery := strings.Cut(rest, "?")
	if isQuery && !query {
		return "has a query: remove the ? and everything after it"
	}

	authority, path, _ := strings.Cut(target, "/")
	if strings.Contains(authority, "@") {
		return "has a user name before the host: remove everything up to the @"
	}
	if fault := AuthorityFault(authority); fault != "" {
		return fault
	}

	for step := range strings.SplitSeq(path, "/") {
		step = strings.ReplaceAll(strings.ToLower(step), "%2e", ".")
		if step == "." || step == ".." {
			return "has a . or .. segment in its path: remove it"
		}
	}
	if _, err := url.Parse(s); err != nil {
		return "has invalid percent-encoding: % must be followed by two hexadecimal digits"
	}
	return ""
}

// AuthorityFault explains why host[:port] is invalid, or returns "".
func AuthorityFault(authority string) string {
	host, port := authority, "80"
	if i := strings.LastIndexByte(authority, ':'); i > strings.LastIndexByte(authority, ']') {
		host, port = authority[:i], authority[i+1:]
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "has the port " + source.Shorten(source.Quote(port), source.MaxShown) + ": must be 1 to 65535"
	}

	if host == "" {
		return "has no host"
	}
	if inner, ok := strings.CutPrefix(host, "["); ok {
		inner, closed := strings.CutSuffix(inner, "]")
		if addr, err := netip.ParseAddr(inner); !closed || err != nil || !addr.Is6() || addr.Zone() != "" {
			return "has a host in brackets that is not an IPv6 address"
		}
		return ""
	}
	return hostFault(host)
}

func hostFault(host string) string {
	const fault = "has a host that is neither a name (letters, digits, - and . only) nor an IP address"
	if len(host) > maxHostBytes {
		return fault
	}

	last := ""
	for label := range strings.SplitSeq(strings.TrimSuffix(host, "."), ".") {
		for _, c := range []byte(label) {
			if !isAlnum(c) && c != '-' && c != '_' {
				return fault
			}
		}
		if label == "" || len(label) > maxLabelBytes {
			return fault
		}
		last = label
	}

	// A name that ends in a number is treated as an IPv4 address (RFC 3986, 3.2.2).
	if _, err := strconv.ParseUint(last, 0, 64); err == nil {
		if _, err := netip.ParseAddr(host); err != nil {
			return fault
		}
	}
	return ""
}

// OriginFault explains why an origin is invalid, or returns "". Browsers send the scheme, the host and any
// non-default port, all in lowercase.
func OriginFault(s string) string {
	if s == "*" {
		return ""
	}
	scheme, authority, ok := strings.Cut(s, "://")
	if !ok || !isScheme(scheme) {
		return `must be "*" or an origin, such as "https://example.com"`
	}

	switch {
	case strings.ContainsAny(authority, "/?#@"):
		return "is not just an origin: must be scheme://host or scheme://host:port, without a trailing slash"
	case s != strings.ToLower(s):
		return "must be in lower case, as browsers send it"
	case scheme == "http" && strings.HasSuffix(authority, ":80"), scheme == "https" && strings.HasSuffix(authority, ":443"):
		return "must omit the scheme's default port, as browsers do"
	}
	return AuthorityFault(authority)
}

// isScheme reports whether s is a scheme as defined by RFC 3986. Browser apps can use custom schemes.
func isScheme(s string) bool {
	for i, c := range []byte(s) {
		isLetter := isAlnum(c) && (c < '0' || c > '9')
		if i == 0 && !isLetter {
			return false
		}
		if !isAlnum(c) && strings.IndexByte("+-.", c) < 0 {
			return false
		}
	}
	return s != ""
}

func isAlnum(c byte) bool {
	return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9')
}

func isHTTPS(url string) bool {
	return len(url) > len("https:") && strings.EqualFold(url[:len("https:")], "https:")
}

// SameServer normalizes a backend URL for comparison.
func SameServer(url string) string {
	scheme, rest, _ := strings.Cut(url, "://")
	authority, path, _ := strings.Cut(rest, "/")
	scheme, authority = strings.ToLower(scheme), strings.ToLower(authority)
	switch scheme {
	case "http":
		authority = strings.TrimSuffix(authority, ":80")
	case "https":
		authority = strings.TrimSuffix(authority, ":443")
	}
	return scheme + "://" + authority + "/" + strings.TrimRight(path, "/")
}
