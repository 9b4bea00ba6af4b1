// Package httpsyntax reads what requests and responses of HTTP/1 have in common: header lines,
// lengths and chunks (RFC 9112). It is stricter than fasthttp: bytes that two programs could
// read in two ways are an error. It also has what the packages that read paths share.
package httpsyntax

import (
	"bytes"
	"math"

	"github.com/tollgate/tollgate/proxy/header"
)

// Malformed says what is wrong with bytes that can be read in two ways, or in none.
type Malformed string

func (m Malformed) Error() string { return string(m) }

// The errors of Line and Field.
const (
	BareLF   = Malformed("header line without CR LF at its end")
	Folded   = Malformed("folded header line")
	BadName  = Malformed("header name is not a token")
	BadValue = Malformed("control character in a header value")
)

// Line cuts the first line off a header block, without its CR LF.
func Line(block []byte) (line, rest []byte, err error) {
	i := bytes.IndexByte(block, '\n')
	if i < 1 || block[i-1] != '\r' {
		return nil, nil, BareLF
	}
	return block[:i-1], block[i+1:], nil
}

// Field reads a header line, which is not empty. The field refers to its bytes.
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

// Split is Field without a look at the characters of name and value.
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

// Fields appends the fields of a header block to a list, as Split reads them, up to the empty line
// at the end of the block or until the list has more than most. seen is the rules of all of them.
func Fields(list header.List, block []byte, most int) (all header.List, seen header.Traits, err error) {
	for len(block) > 0 && len(list) <= most {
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
		list, block = append(list, f), rest
		seen |= f.Traits
	}
	return list, seen, nil
}

// BadFraming: nobody can say where the body of a message ends.
const BadFraming = Malformed("Content-Length and Transfer-Encoding contradict each other or are not understood")

// BodyLength is the length of a request's body by its fields: 0 without a body, Chunked where only
// the chunks tell (RFC 9112 6.3).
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
		if length = Length(size); length < 0 {
			return 0, BadFraming
		}
	}
	return length, nil
}

// IsText reports whether b has no control characters but tabs.
func IsText(b []byte) bool {
	for _, c := range b {
		if c < ' ' && c != '\t' || c == 0x7f {
			return false
		}
	}
	return true
}

// Length reads the value of Content-Length; -1: it is no length.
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

// Segment recognises "." and "..", also with ;parameters behind them, which
// Java servers cut off before they resolve the dots.
type Segment struct {
	dots          int
	other, params bool
}

// Add takes the next byte of the segment, decoded.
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

// Unhex reads the %XX at the start of b.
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

// hexValue is the value of a hexadecimal digit; -1: it is none.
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
