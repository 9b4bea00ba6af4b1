package reader

import (
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config/source"
)

// MaxURLBytes limits the length of a URL that the gateway sends requests to.
const MaxURLBytes = 2048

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
	if !ok || !strings.EqualFold(scheme, "http") && !strings.EqualFold(scheme, "https") {
		return `must start with "http://" or "https://"`
	}
	if len(s) > MaxURLBytes {
		return "has " + strconv.Itoa(len(s)) + " bytes, at most " + strconv.Itoa(MaxURLBytes) + " are allowed"
	}
	for _, c := range []byte(s) {
		if c <= ' ' || c >= 0x7f || strings.IndexByte("\"<>\\^`{|}", c) >= 0 {
			return "has a character that a URL cannot hold: it must be percent-encoded"
		}
	}
	if strings.Contains(s, "#") {
		return "has a fragment: drop what follows the #"
	}
	target, _, isQuery := strings.Cut(rest, "?")
	if isQuery && !query {
		return "has a query: drop what follows the ?"
	}
	authority, path, _ := strings.Cut(target, "/")
	if strings.Contains(authority, "@") {
		return "has a user name before the host: drop everything up to the @"
	}
	if fault := AuthorityFault(authority); fault != "" {
		return fault
	}
	for step := range strings.SplitSeq(path, "/") {
		step = strings.ReplaceAll(strings.ToLower(step), "%2e", ".")
		if step == "." || step == ".." {
			return "has a . or .. step in its path: write the path without it"
		}
	}
	if _, err := url.Parse(s); err != nil {
		return "has a percent sign that encodes nothing: must be % and two hexadecimal digits"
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
			return "has a host in brackets that is no IPv6 address"
		}
		return ""
	}
	return HostFault(host)
}

func HostFault(host string) string {
	const fault = "has a host that is neither a name (letters, digits, - and . only) nor an IP address"
	if len(host) > 253 {
		return fault
	}
	last := ""
	for label := range strings.SplitSeq(strings.TrimSuffix(host, "."), ".") {
		for _, c := range []byte(label) {
			if !IsAlnum(c) && c != '-' && c != '_' {
				return fault
			}
		}
		if label == "" || len(label) > 63 {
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
		return "is more than an origin: must be scheme://host or scheme://host:port, without a slash behind"
	case s != strings.ToLower(s):
		return "must be in lower case, as browsers send it"
	case scheme == "http" && strings.HasSuffix(authority, ":80"), scheme == "https" && strings.HasSuffix(authority, ":443"):
		return "must go without its port, which is the scheme's own: browsers leave it out"
	}
	return AuthorityFault(authority)
}

// isScheme reports whether s is a scheme as defined by RFC 3986. Browser apps can use custom schemes.
func isScheme(s string) bool {
	for i, c := range []byte(s) {
		letter := IsAlnum(c) && (c < '0' || c > '9')
		if !letter && (i == 0 || !IsAlnum(c) && strings.IndexByte("+-.", c) < 0) {
			return false
		}
	}
	return s != ""
}

func IsAlnum(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
}
