package httpreq

import (
	"bytes"
	"unicode/utf8"

	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

var (
	notOrigin    = malformed("request target does not begin with a slash")
	badAuthority = malformed("the authority of the request target is not that of Host")
	badByte      = malformed("control or non-ASCII character in the request target: percent-encode it")
	fragment     = malformed("# in the request target")
	badEncoding  = malformed("invalid percent-encoding in the path")
	notUTF8      = malformed("percent-encoded bytes in the path are not UTF-8")
	control      = malformed("encoded control character in the path")
	twoEncodings = malformed("both %2F and %252F in the path")
	dotSegment   = malformed("dot segment in the path")
	root         = []byte("/")
	asterisk     = []byte("*")
)

// ErrSlash is the error for a path with a backslash or an encoded slash.
var ErrSlash = malformed("backslash or encoded slash in the path")

// EncodedSlash is how an encoded slash appears in Request.Route.
const EncodedSlash = "%2F"

// readTarget parses the request target. The query is passed through untouched. The path selects the endpoint,
// so it is rejected if two programs could interpret it differently.
func (r *Request) readTarget(target []byte, encodedSlashes bool) error {
	r.authority = nil
	r.port = ""
	r.Unescaped = nil

	if len(target) == 0 {
		return notOrigin
	}
	if target[0] != '/' && !(r.Method == "OPTIONS" && string(target) == "*") {
		target = r.cutAuthority(target)
		if target == nil {
			return notOrigin
		}
	}

	r.Asterisk = target[0] == '*'
	if r.Asterisk {
		r.Target = target
		r.Path = root
		r.Route = root
		r.Query = nil
		return nil
	}

	r.Target = target
	path, query := target, []byte(nil)
	if i := bytes.IndexByte(target, '?'); i >= 0 {
		path, query = target[:i], target[i:]
	}
	if err := checkBytes(target); err != nil {
		return err
	}
	encoded, err := checkPath(path, encodedSlashes)
	if err != nil {
		return err
	}

	r.Path = path
	r.Route = path
	r.Query = query
	if !encoded {
		return nil
	}

	r.decoded = appendDecoded(r.decoded[:0], path)
	r.Route = r.decoded
	if err := checkDecoded(r.decoded); err != nil || !encodedSlashes {
		return err
	}
	return r.keepEncodedSlashes()
}

// keepEncodedSlashes moves the fully decoded Route to Unescaped, and replaces it with one that has the segments of Path.
func (r *Request) keepEncodedSlashes() error {
	if bytes.Contains(r.decoded, []byte(EncodedSlash)) { // Route could not tell the two apart
		return twoEncodings
	}

	end := len(r.decoded)
	for i := 0; i < len(r.Path); i++ {
		c, escaped := httpsyntax.Unhex(r.Path[i:])
		switch {
		case !escaped:
			r.decoded = append(r.decoded, r.Path[i])
			continue
		case c == '/':
			r.decoded = append(r.decoded, EncodedSlash...)
		default:
			r.decoded = append(r.decoded, c)
		}
		i += 2
	}

	r.Unescaped = r.decoded[:end:end]
	r.Route = r.decoded[end:]
	return nil
}

// cutAuthority returns the path and query of an absolute-form target, or nil for any other form. Some servers
// prefer the authority over Host, so Check requires the two to match. OPTIONS without a path means "*".
func (r *Request) cutAuthority(target []byte) []byte {
	scheme, rest, ok := bytes.Cut(target, []byte("://"))
	if !ok || len(rest) == 0 {
		return nil
	}
	switch {
	case equalFold(scheme, "http"):
		r.port = "80"
	case equalFold(scheme, "https"):
		r.port = "443"
	default:
		return nil
	}

	i := bytes.IndexAny(rest, "/?#")
	if i < 0 {
		r.authority = rest
		if r.Method == "OPTIONS" {
			return asterisk // RFC 9112 section 3.2.4
		}
		return root
	}
	if i == 0 {
		return nil
	}

	r.authority = rest[:i]
	if rest[i] == '/' {
		return rest[i:]
	}
	r.absolute = append(append(r.absolute[:0], '/'), rest[i:]...)
	return r.absolute
}

// isAuthority reports whether the target's authority matches host, ignoring case, a default port and a trailing
// dot (RFC 3986 6.2.3).
func (r *Request) isAuthority(host []byte) bool {
	name, port := cutPort(r.authority, r.port)
	other, otherPort := cutPort(host, r.port)
	return bytes.EqualFold(withoutDot(name), withoutDot(other)) && bytes.Equal(port, otherPort)
}

// cutPort splits an authority. port is empty if it is the default.
func cutPort(authority []byte, usual string) (name, port []byte) {
	i := bytes.LastIndexByte(authority, ':')
	if i < 0 || bytes.IndexByte(authority[i:], ']') >= 0 {
		return authority, nil
	}
	name, port = authority[:i], authority[i+1:]
	if string(port) == usual {
		port = nil
	}
	return name, port
}

// IsPath reports whether b is an unambiguous absolute path. It must have no query, and no double slash that
// could be read as the start of a host.
func IsPath(b []byte) bool {
	if len(b) == 0 || b[0] != '/' || bytes.IndexByte(b, '?') >= 0 || bytes.Contains(b, twoSlashes) || checkBytes(b) != nil {
		return false
	}
	_, err := checkPath(b, false)
	return err == nil
}

var twoSlashes = []byte("//")

// checkBytes allows only visible ASCII except "#", which some servers treat as the start of a fragment.
func checkBytes(target []byte) error {
	for _, c := range target {
		switch {
		case c <= ' ' || c >= 0x7f:
			return badByte
		case c == '#':
			return fragment
		}
	}
	return nil
}

// checkPath validates the decoded path and reports whether it contained any escapes. It decodes only once, so
// %252f is the literal text %2f.
func checkPath(path []byte, encodedSlashes bool) (encoded bool, err error) {
	var segment httpsyntax.Segment
	for i := 0; i < len(path); i++ {
		c := path[i]
		if c == '/' {
			if segment.IsDots() {
				return false, dotSegment
			}
			segment = httpsyntax.Segment{}
			continue
		}

		if c == '%' {
			var ok bool
			if c, ok = httpsyntax.Unhex(path[i:]); !ok {
				return false, badEncoding
			}
			i += 2
			encoded = true
		}
		switch {
		case c < ' ' || c == 0x7f:
			return false, control
		case c != '/' && c != '\\':
			segment.Add(c)
		case c == '\\' || !encodedSlashes:
			return false, ErrSlash
		case segment.IsDots():
			return false, dotSegment
		default:
			segment = httpsyntax.Segment{}
		}
	}

	if segment.IsDots() {
		return false, dotSegment
	}
	return encoded, nil
}

// checkDecoded rejects non-ASCII control characters and invalid UTF-8, including overlong forms such as %c0%ae,
// which a lax decoder reads as a dot.
func checkDecoded(path []byte) error {
	for i := 0; i < len(path); {
		r, n := utf8.DecodeRune(path[i:])
		switch {
		case r == utf8.RuneError && n == 1:
			return notUTF8
		case r >= 0x80 && r < 0xa0, r == 0x2028, r == 0x2029: // C1 controls, and the line and paragraph separators
			return control
		}
		i += n
	}
	return nil
}

// appendDecoded decodes valid percent-encoding.
func appendDecoded(dst, path []byte) []byte {
	for i := 0; i < len(path); i++ {
		c := path[i]
		if c == '%' {
			c, _ = httpsyntax.Unhex(path[i:])
			i += 2
		}
		dst = append(dst, c)
	}
	return dst
}

// MaxHostName is the maximum length of a host name, in bytes.
const MaxHostName = 253

// AppendHostName appends the normalized name from a Host value, in lower case and without a port or trailing
// dot. It appends nothing for an IPv6 address or an overlong name.
func AppendHostName(dst, host []byte) []byte {
	if i := bytes.IndexByte(host, ':'); i >= 0 {
		host = host[:i]
	}
	host = withoutDot(host)
	if len(host) > MaxHostName || (len(host) > 0 && host[0] == '[') {
		return dst
	}

	for _, c := range host {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}

// withoutDot strips the trailing dot from a fully qualified name.
func withoutDot(name []byte) []byte {
	if n := len(name); n > 1 && name[n-1] == '.' {
		return name[:n-1]
	}
	return name
}
