// Package httpsyntax parses the HTTP/1 syntax that requests and responses share: header lines, lengths and
// chunks (RFC 9112). It is stricter than fasthttp and rejects anything that two programs could interpret
// differently. It also provides helpers for parsing paths.
package httpsyntax

import (
	"bytes"
	"math"

	"github.com/tollgate/tollgate/proxy/header"
)

// Malformed is the error for invalid or ambiguous syntax.
type Malformed string

func (m Malformed) Error() string { return string(m) }

// The errors of Line and Field.
const (
	BareLF   = Malformed("header line without CR LF at its end")
	Folded   = Malformed("folded header line")
	BadName  = Malformed("header name is not a token")
	BadValue = Malformed("control character in a header value")
)

// Line splits the first line off a header block and removes its CRLF.
func Line(block []byte) (line, rest []byte, err error) {
	i := bytes.IndexByte(block, '\n')
	if i < 1 || block[i-1] != '\r' {
		return nil, nil, BareLF
	}
	return block[:i-1], block[i+1:], nil
}

// Field parses and validates a non-empty header line. The result points into line.
func Field(line []byte) (header.Field, error) {
	f, err := Split(line)
	switch {
	case err != nil:
		return header.Field{}, err
	case !header.IsToken(f.Name):
		return header.Field{}, BadName
	case !IsText(f.Value):
		return header.Field{}, BadValue
	}
	return f, nil
}

// Split is like Field, but doesn't validate the characters in the name and value.
func Split(line []byte) (header.Field, error) {
	if line[0] == ' ' || line[0] == '\t' {
		return header.Field{}, Folded
	}
	colon := bytes.IndexByte(line, ':')
	if colon < 0 {
		return header.Field{}, BadName
	}
	name := line[:colon]
	return header.Field{Name: name, Value: header.Trim(line[colon+1:]), Traits: header.Lookup(name)}, nil
}

// Fields appends a header block's fields to list, using Split. It stops at the empty line, or once the length
// of the list exceeds the given maximum. The seen result is the union of the fields' traits.
func Fields(list header.List, block []byte, maxFields int) (all header.List, seen header.Traits, err error) {
	for len(block) > 0 && len(list) <= maxFields {
		line, rest, err := Line(block)
		if err != nil {
			return list, seen, err
		}
		if len(line) == 0 {
			break
		}

		f, err := Split(line)
		if err != nil {
			return list, seen, err
		}
		list = append(list, f)
		block = rest
		seen |= f.Traits
	}
	return list, seen, nil
}

// BadFraming means that the end of the body cannot be determined.
const BadFraming = Malformed("Content-Length and Transfer-Encoding contradict each other or are not understood")

// BodyLength returns a request's body length according to its headers (RFC 9112 6.3). The result is 0 if there
// is no body, and Chunked for a chunked body.
func BodyLength(fields header.List) (length int64, err error) {
	size, sized := fields.First(header.ContentLength)
	coding, coded := fields.First(header.TransferEncoding)
	switch {
	case sized && coded:
		return 0, BadFraming
	case coded && !bytes.EqualFold(coding, []byte("chunked")):
		return 0, BadFraming
	case coded:
		return Chunked, nil
	case sized:
		length = Length(size)
		if length < 0 {
			return 0, BadFraming
		}
	}
	return length, nil
}

// IsText reports whether b has no control characters other than tabs.
func IsText(b []byte) bool {
	for _, c := range b {
		if (c < ' ' && c != '\t') || c == 0x7f {
			return false
		}
	}
	return true
}

// Length parses a Content-Length value, and returns -1 if it is invalid.
func Length(value []byte) int64 {
	n := int64(0)
	for _, c := range value {
		if c < '0' || c > '9' || n > (math.MaxInt64-9)/10 {
			return -1
		}
		n = n*10 + int64(c-'0')
	}
	if len(value) == 0 {
		return -1
	}
	return n
}

// Segment recognizes the path segments "." and "..". It ignores trailing ;parameters, which Java servers strip
// before resolving dots.
type Segment struct {
	dots          int
	other, params bool
}

// Add adds the segment's next decoded byte.
func (s *Segment) Add(c byte) {
	switch {
	case s.params:
	case c == ';':
		s.params = true
	case c == '.':
		s.dots++
	default:
		s.other = true
	}
}

// IsDots reports whether the segment is "." or "..".
func (s *Segment) IsDots() bool { return !s.other && (s.dots == 1 || s.dots == 2) }

// Unhex decodes the %XX at the start of b.
func Unhex[T []byte | string](b T) (c byte, ok bool) {
	if len(b) < 3 || b[0] != '%' {
		return 0, false
	}
	hi, lo := hexValue[b[1]], hexValue[b[2]]
	if hi < 0 || lo < 0 {
		return 0, false
	}
	return byte(hi)<<4 | byte(lo), true
}

// hexValue maps hexadecimal digits to their values, and other bytes to -1.
var hexValue = func() (t [256]int8) {
	for i := range t {
		t[i] = -1
	}
	for i := range 10 {
		t['0'+i] = int8(i)
	}
	for i := range 6 {
		t['a'+i], t['A'+i] = int8(10+i), int8(10+i)
	}
	return t
}()
