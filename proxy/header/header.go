// Package header represents HTTP headers with their original order and spelling, and classifies those that a
// gateway must treat specially.
//
// fasthttp's header types are unsuitable because they merge trailers into the header, keep only the last of two
// Content-Type fields, and rewrite cookies.
package header

import "bytes"

// Field is one header field. Its slices are owned by the code that built the list.
type Field struct {
	Name, Value []byte
	// Traits starts as the result of Lookup(Name). More may be added later, such as Hop for a name that
	// Connection lists.
	Traits Traits
}

// List holds header fields in wire order.
type List []Field

// First returns the value of the first field that has any of the given traits.
func (l List) First(traits Traits) (value []byte, ok bool) {
	for i := range l {
		if l[i].Traits&traits != 0 {
			return l[i].Value, true
		}
	}
	return nil, false
}

// Value returns the value of the first field with the given name, ignoring case.
func (l List) Value(name []byte) (value []byte, ok bool) {
	if i := l.index(name); i >= 0 {
		return l[i].Value, true
	}
	return nil, false
}

// Only returns the value of the named field if it occurs exactly once, ignoring case.
func (l List) Only(name []byte) (value []byte, ok bool) {
	if i := l.index(name); i >= 0 && l[i+1:].index(name) < 0 {
		return l[i].Value, true
	}
	return nil, false
}

func (l List) index(name []byte) int {
	for i := range l {
		if f := &l[i]; len(f.Name) == len(name) && bytes.EqualFold(f.Name, name) {
			return i
		}
	}
	return -1
}

// Without removes the fields that have any of the given traits. It reuses l's array.
func (l List) Without(traits Traits) List {
	kept := l[:0]
	for _, f := range l {
		if f.Traits&traits == 0 {
			kept = append(kept, f)
		}
	}
	return kept
}

// Mark adds traits to all fields with the given name, ignoring case.
func (l List) Mark(name []byte, traits Traits) {
	for i := range l {
		if len(l[i].Name) == len(name) && bytes.EqualFold(l[i].Name, name) {
			l[i].Traits |= traits
		}
	}
}

// MarkAll adds traits to every field that already has one of the traits in the first argument.
func (l List) MarkAll(having, traits Traits) {
	for i := range l {
		if l[i].Traits&having != 0 {
			l[i].Traits |= traits
		}
	}
}

// AppendEndToEnd appends the forwardable fields as HTTP/1.1 lines, omitting any field that has one of the given
// traits.
func (l List) AppendEndToEnd(dst []byte, without Traits) []byte {
	without |= Withheld
	for i := range l {
		if l[i].Traits&without != 0 {
			continue
		}
		dst = AppendLine(dst, l[i].Name, l[i].Value)
	}
	return dst
}

// AppendLine appends one field as an HTTP/1.1 line.
func AppendLine(dst, name, value []byte) []byte {
	dst = append(dst, name...)
	dst = append(dst, ": "...)
	dst = append(dst, value...)
	return append(dst, "\r\n"...)
}

// Line sanitizes a configured header value by replacing CR, LF and NUL with spaces.
func Line(value string) []byte {
	line := []byte(value)
	for i, c := range line {
		if c == '\r' || c == '\n' || c == 0 {
			line[i] = ' '
		}
	}
	return line
}

// NextToken splits the first element, which may be empty, off a comma-separated value. done is true if value
// was empty.
func NextToken(value []byte) (token, rest []byte, done bool) {
	if len(value) == 0 {
		return nil, nil, true
	}
	token, rest, _ = bytes.Cut(value, []byte{','})
	return Trim(token), rest, false
}

// Trim removes spaces and tabs from both ends.
func Trim(b []byte) []byte {
	for len(b) > 0 && (b[0] == ' ' || b[0] == '\t') {
		b = b[1:]
	}
	for len(b) > 0 && (b[len(b)-1] == ' ' || b[len(b)-1] == '\t') {
		b = b[:len(b)-1]
	}
	return b
}

// IsToken reports whether b is a token (RFC 9110 5.6.2). Field names are tokens.
func IsToken(b []byte) bool {
	for _, c := range b {
		if !tokenChars[c] {
			return false
		}
	}
	return len(b) > 0
}

var tokenChars = func() (t [256]bool) {
	for c := '0'; c <= '9'; c++ {
		t[c] = true
	}
	for c := 'a'; c <= 'z'; c++ {
		t[c], t[c-'a'+'A'] = true, true
	}
	for _, c := range "!#$%&'*+-.^_`|~" {
		t[c] = true
	}
	return t
}()

// Traits is a set of flags that classify a header field. Most are determined by its name.
type Traits uint32

// The first five traits say how the gateway treats a field, and the rest identify specific fields.
const (
	// Hop marks hop-by-hop fields, which are never forwarded (RFC 9110 7.6.1).
	Hop Traits = 1 << iota
	// Ours marks fields that only the gateway may set. Backends trust them, so a client's values must not be
	// forwarded.
	Ours
	// Protected marks fields that affect the gateway's decisions. The Connection header may not list them, or
	// they would be removed after the gateway had checked them.
	Protected
	// Subject marks fields that describe the body or select a range or version of the resource. A Pre API
	// receives neither the body nor the URL, so it doesn't get these fields. Otherwise it might respond with
	// 206 or 304, which would end the request.
	Subject
	// Replaced marks a field that a plugin has overridden or removed.
	Replaced

	Connection
	Authorization
	Timestamp
	Host
	ContentLength
	TransferEncoding
	ContentType
	Expect
	Origin
	// RequestMethod and RequestHeaders are the Access-Control-Request-* fields of a CORS preflight.
	RequestMethod
	RequestHeaders
	Via
	Date
	Upgrade
	Location
	SetCookie
	// The X-Forwarded-* fields and Forwarded.
	ForwardedFor
	ForwardedProto
	ForwardedHost
	ForwardedPrefix
	Forwarded
	// RequestID is X-Request-Id.
	RequestID
	// Trace marks traceparent and tracestate (W3C Trace Context).
	Trace
	// Trailer announces trailers, and TE says whether the client accepts them.
	Trailer
	TE
	// Consumer marks the X-Consumer-* fields, which API_KEY and JWT set.
	Consumer
)

// Provenance covers the fields that describe where a request came from.
const Provenance = ForwardedFor | ForwardedProto | ForwardedHost | ForwardedPrefix | Forwarded

// Withheld covers the client's fields that are never forwarded.
const Withheld = Hop | Ours | Replaced

// Single covers the fields that may appear only once. Duplicates would be ambiguous, because some programs read
// the first and others the last.
const Single = Authorization | Timestamp | Host | ContentLength | TransferEncoding | ContentType |
	Expect | Origin | RequestMethod

var traits = map[string]Traits{
	"authorization":     Authorization | Protected,
	"x-tc-timestamp":    Timestamp | Protected,
	"host":              Host | Protected | Ours,
	"content-length":    ContentLength | Protected | Ours | Subject,
	"transfer-encoding": TransferEncoding | Hop,
	"content-type":      ContentType | Protected | Subject,
	"expect":            Expect | Hop,
	"origin":            Origin | Protected,
	"cookie":            Protected,
	// Removing Via would defeat loop detection.
	"via":      Via | Protected,
	"date":     Date,
	"location": Location,

	"set-cookie": SetCookie,

	"x-consumer-id":      Consumer,
	"x-consumer-product": Consumer,

	"x-request-id": RequestID,
	"traceparent":  Trace,
	"tracestate":   Trace,

	"access-control-request-method":  RequestMethod,
	"access-control-request-headers": RequestHeaders,

	"content-encoding":    Subject,
	"content-language":    Subject,
	"content-location":    Subject,
	"content-range":       Subject,
	"content-disposition": Subject,
	"content-md5":         Subject,
	"content-digest":      Subject,
	"repr-digest":         Subject,
	"digest":              Subject,
	"range":               Subject,
	"if-match":            Subject,
	"if-none-match":       Subject,
	"if-modified-since":   Subject,
	"if-unmodified-since": Subject,
	"if-range":            Subject,

	"connection":          Connection | Hop,
	"keep-alive":          Hop,
	"te":                  TE | Hop,
	"trailer":             Trailer | Hop,
	"upgrade":             Upgrade | Hop,
	"http2-settings":      Hop,
	"proxy-connection":    Hop,
	"proxy-authenticate":  Hop,
	"proxy-authorization": Hop,

	"x-forwarded-for":    ForwardedFor | Protected | Ours,
	"x-forwarded-proto":  ForwardedProto | Protected | Ours,
	"x-forwarded-host":   ForwardedHost | Protected | Ours,
	"x-forwarded-prefix": ForwardedPrefix | Protected | Ours,
	"forwarded":          Forwarded | Protected | Ours,
	"x-real-ip":          Protected | Ours,
	"proxy":              Ours, // a CGI program would read this field as HTTP_PROXY (httpoxy)
}

// table is a hash table with linear probing. A map would be four times slower, and every request has a dozen
// fields to look up.
var table = func() (t [256]entry) {
	for name, r := range traits {
		i := hash([]byte(name))
		for t[i].name != "" {
			i++
		}
		t[i] = entry{name, r}
	}
	return t
}()

type entry struct {
	name   string
	traits Traits
}

// caseBit is the bit that makes an ASCII letter lowercase.
const caseBit = 0x20

func hash(name []byte) uint8 {
	n := len(name)
	return uint8(n) + 31*(name[0]|caseBit) + 7*(name[n/2]|caseBit) + 3*(name[n-1]|caseBit)
}

// Lookup returns the traits for a field name, ignoring case.
func Lookup(name []byte) Traits {
	if len(name) == 0 {
		return 0
	}

	for i := hash(name); table[i].name != ""; i++ {
		if e := &table[i]; len(e.name) == len(name) && hasPrefix(name, e.name) {
			return e.traits
		}
	}

	if name[0]|caseBit != 'x' {
		return 0
	}
	for _, f := range families {
		if hasPrefix(name, f.prefix) {
			return f.traits
		}
	}
	return 0
}

// hasPrefix reports whether name begins with prefix. prefix must be in lower case.
func hasPrefix(name []byte, prefix string) bool {
	if len(name) < len(prefix) {
		return false
	}
	for i := range len(prefix) {
		c := name[i]
		if 'A' <= c && c <= 'Z' {
			c |= caseBit
		}
		if c != prefix[i] {
			return false
		}
	}
	return true
}

// families assigns traits by name prefix. Every prefix must start with x.
var families = [...]struct {
	prefix string
	traits Traits
}{
	{"x-forwarded-", Protected | Ours},
	{"x-tc-", Protected},
	{"x-consumer-label-", Consumer},
}

// MediaType returns the first Content-Type without its parameters, or nothing if there is none.
func (l List) MediaType() []byte {
	value, _ := l.First(ContentType)
	kind, _, _ := bytes.Cut(value, []byte{';'})
	return Trim(kind)
}
