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
