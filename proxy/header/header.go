// Package header holds header fields with their original spelling, and knows which fields end at a
// gateway.
//
// The header types of fasthttp are not suitable: they merge trailers into the header, keep only the
// last of two Content-Type fields, and rewrite cookies.
package header

import "bytes"

// Field is one header field. The slices belong to the code that has filled the list.
type Field struct {
	Name, Value []byte
	// Traits contains the rules that Lookup returns for Name. Other rules may be added later, such
	// as Hop for a name that Connection lists.
	Traits Traits
}

// List contains header fields in the order in which they are sent.
type List []Field

// First returns the value of the first field that has one of the rules. ok is false if there is no
// such field.
func (l List) First(traits Traits) (value []byte, ok bool) {
	for i := range l {
		if l[i].Traits&traits != 0 {
			return l[i].Value, true
		}
	}
	return nil, false
}

// Value returns the value of the first field with the given name. The case of the name does not
// matter.
func (l List) Value(name []byte) (value []byte, ok bool) {
	if i := l.index(name); i >= 0 {
		return l[i].Value, true
	}
	return nil, false
}

// Only returns the value of a field that occurs exactly once. The case of the name does not matter.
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

// Without returns the list without the fields that have one of the rules. The result overwrites the
// array of l.
func (l List) Without(traits Traits) List {
	kept := l[:0]
	for _, f := range l {
		if f.Traits&traits == 0 {
			kept = append(kept, f)
		}
	}
	return kept
}

// Mark adds rules to all fields with the given name. The case of the name does not matter.
func (l List) Mark(name []byte, traits Traits) {
	for i := range l {
		if len(l[i].Name) == len(name) && bytes.EqualFold(l[i].Name, name) {
			l[i].Traits |= traits
		}
	}
}

// MarkAll adds rules to all fields that have one of the rules in of.
func (l List) MarkAll(of, traits Traits) {
	for i := range l {
		if l[i].Traits&of != 0 {
			l[i].Traits |= traits
		}
	}
}

// AppendEndToEnd appends the fields that a gateway passes on to dst, each as a line of HTTP/1.1.
// Fields that have one of the rules in without are left out.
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

// AppendLine appends one field as a line of HTTP/1.1.
func AppendLine(dst, name, value []byte) []byte {
	dst = append(dst, name...)
	dst = append(dst, ": "...)
	dst = append(dst, value...)
	return append(dst, "\r\n"...)
}

// Line makes a configured value safe for a header field: line breaks and zero bytes become spaces.
func Line(value string) []byte {
	line := []byte(value)
	for i, c := range line {
		if c == '\r' || c == '\n' || c == 0 {
			line[i] = ' '
		}
	}
	return line
}

// NextToken cuts the first element off a comma-separated value, such as the value of Connection.
// done is true if value was empty. Elements may be empty.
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

// Traits is what a gateway must know about a header field. Most rules follow from the name of the
// field.
type Traits uint32

// The first rules say how the gateway treats a field. The other rules say which field it is.
const (
	// Hop fields concern one connection. The gateway never passes these fields on (RFC 9110 7.6.1).
	Hop Traits = 1 << iota
	// Ours fields are written or withheld by the gateway. The backend believes that their values
	// come from the gateway, so the values of a client must not reach the backend.
	Ours
	// Protected fields influence a decision. Connection may not name these fields: otherwise, they
	// would be removed after the gateway has checked them.
	Protected
	// Subject fields describe the body, or select a part or a version of what the URL names. A Pre
	// API gets neither the body nor the URL, so a Pre API gets none of these fields. Otherwise, a
	// Pre API could answer a Range with 206 or an If-None-Match with 304, and such a response would
	// end the request.
	Subject
	// Replaced is set on a field that a plugin, such as HEADER, writes or removes.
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
	// RequestMethod and RequestHeaders are the method and the headers that a CORS preflight asks
	// for.
	RequestMethod
	RequestHeaders
	// Via names the gateways that a message has passed through.
	Via
	// Date is when a response was made.
	Date
	// Upgrade lists the protocols to which the connection could switch.
	Upgrade
	// Location is the URL to which a response sends the client.
	Location
	// SetCookie gives the client a cookie. The cookie may be valid for some paths only.
	SetCookie
	// These fields say where a request comes from.
	ForwardedFor
	ForwardedProto
	ForwardedHost
	ForwardedPrefix
	Forwarded
	// RequestID identifies a request in logs.
	RequestID
	// Trace fields say which trace a request belongs to (W3C Trace Context).
	Trace
	// Trailer names the fields that follow a body. TE says whether a client accepts such fields.
	Trailer
	TE
	// Consumer fields say which consumer sends a request. API_KEY and JWT write them.
	Consumer
)

// Provenance contains the fields in which a gateway says where a request comes from.
const Provenance = ForwardedFor | ForwardedProto | ForwardedHost | ForwardedPrefix | Forwarded

// Withheld fields never go from a client to a backend.
const Withheld = Hop | Ours | Replaced

// Single fields influence a decision of the gateway or of the backend. Two fields with the same
// name would be ambiguous: some programs read the first, and some the last.
const Single = Authorization | Timestamp | Host | ContentLength | TransferEncoding | ContentType | Expect | Origin | RequestMethod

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
	// Via stops requests that go in circles. If Via is removed, such a request never ends.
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

// table holds the rules at the hash of each name. If this place is taken, the rules are in the next
// free place. A map would take four times as long, and each request has a dozen fields.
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

func hash(name []byte) uint8 {
	n := len(name)
	return uint8(n) + 31*(name[0]|0x20) + 7*(name[n/2]|0x20) + 3*(name[n-1]|0x20)
}

// Lookup returns the rules for a name. The case of the name does not matter.
func Lookup(name []byte) Traits {
	if len(name) == 0 {
		return 0
	}
	for i := hash(name); table[i].name != ""; i++ {
		if e := &table[i]; len(e.name) == len(name) && hasPrefix(name, e.name) {
			return e.traits
		}
	}
	if name[0]|0x20 != 'x' {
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
			c |= 0x20
		}
		if c != prefix[i] {
			return false
		}
	}
	return true
}

// families are groups of names with the same prefix. Each prefix must begin with x.
var families = [...]struct {
	prefix string
	traits Traits
}{
	{"x-forwarded-", Protected | Ours},
	{"x-tc-", Protected},
	{"x-consumer-label-", Consumer},
}

// MediaType returns the value of the first Content-Type without its parameters; empty without a
// Content-Type.
func (l List) MediaType() []byte {
	value, _ := l.First(ContentType)
	kind, _, _ := bytes.Cut(value, []byte{';'})
	return Trim(kind)
}
