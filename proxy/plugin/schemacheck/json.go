package schemacheck

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"unicode/utf8"
)

// kind is a bitmask of JSON types.
type kind uint8

const (
	null kind = 1 << iota
	boolean
	number
	text
	array
	object
)

// maxDepth limits nesting.
const maxDepth = 200

// value is one node of a tree.
type value struct {
	kind kind
	// escaped and keyEscaped are true if the string or its key contains escapes.
	escaped, keyEscaped bool
	// text[from:to] is the value, excluding a string's quotes, and text[key:keyTo] is its field name.
	from, to, key, keyTo int32
	// next is the index after the value and its descendants, and count is its number of children.
	next, count int32
}

// tree is a parsed JSON value, stored in pre-order. Values are decoded lazily, because most are only inspected.
type tree struct {
	text   []byte
	values []value
	depth  int
	pos    int
}

var (
	errJSON = errors.New("is not JSON")
	errDeep = errors.New("is nested too deep: at most 200 levels are allowed")
)

// read parses JSON. The tree retains text.
func (t *tree) read(text []byte) error {
	t.text = text
	t.values = t.values[:0]
	t.depth = 0
	t.pos = 0

	t.skipSpace()
	if err := t.readValue(0, 0, false); err != nil {
		return err
	}

	t.skipSpace()
	if t.pos < len(t.text) {
		return errJSON
	}
	return nil
}

func (t *tree) skipSpace() {
	for t.pos < len(t.text) {
		switch t.text[t.pos] {
		case ' ', '\t', '\r', '\n':
			t.pos++
		default:
			return
		}
	}
}

// readValue parses the value at pos. The arguments describe its field name.
func (t *tree) readValue(key, keyTo int, keyEscaped bool) error {
	if t.pos >= len(t.text) {
		return errJSON
	}

	v := value{from: int32(t.pos), key: int32(key), keyTo: int32(keyTo), keyEscaped: keyEscaped}
	at := len(t.values)
	t.values = append(t.values, v)

	var err error
	switch c := t.text[t.pos]; c {
	case '"':
		v.kind = text
		v.from++
		var to int
		to, v.escaped, err = t.readText()
		v.to = int32(to)
	case '{', '[':
		v.kind = array
		if c == '{' {
			v.kind = object
		}
		t.depth++
		if t.depth > maxDepth {
			return errDeep
		}
		v.count, err = t.readContainer(c)
		t.depth--
		v.to = int32(t.pos)
	case 't':
		v.kind = boolean
		err = t.readWord("true")
	case 'f':
		v.kind = boolean
		err = t.readWord("false")
	case 'n':
		v.kind = null
		err = t.readWord("null")
	default:
		v.kind = number
		err = t.readNumber()
	}

	if v.to == 0 {
		v.to = int32(t.pos)
	}
	v.next = int32(len(t.values))
	t.values[at] = v
	return err
}

func (t *tree) readWord(word string) error {
	if !bytes.HasPrefix(t.text[t.pos:], []byte(word)) {
		return errJSON
	}
	t.pos += len(word)
	return nil
}

// readText parses the string whose opening quote is at pos, and returns where it ends.
func (t *tree) readText() (to int, escaped bool, err error) {
	for i := t.pos + 1; i < len(t.text); i++ {
		switch c := t.text[i]; {
		case c == '"':
			t.pos = i + 1
			return i, escaped, nil
		case c < ' ':
			return 0, false, errJSON
		case c == '\\':
			escaped = true
			i++
			if i < len(t.text) && t.text[i] == 'u' {
				if len(t.text)-i < 5 || !isHex(t.text[i+1:i+5]) {
					return 0, false, errJSON
				}
				i += 4
			} else if i == len(t.text) || bytes.IndexByte([]byte(`"\/bfnrt`), t.text[i]) < 0 {
				return 0, false, errJSON
			}
		}
	}
	return 0, false, errJSON
}

func isHex(b []byte) bool {
	for _, c := range b {
		if (c < '0' || c > '9') && (c|0x20 < 'a' || c|0x20 > 'f') {
			return false
		}
	}
	return true
}

func (t *tree) readContainer(open byte) (count int32, err error) {
	end := open + 2 // in ASCII, '}' and ']' come two after '{' and '['
	t.pos++
	t.skipSpace()
	if t.pos < len(t.text) && t.text[t.pos] == end {
		t.pos++
		return 0, nil
	}

	for {
		var key, keyTo int
		var escaped bool
		if open == '{' {
			if t.pos >= len(t.text) || t.text[t.pos] != '"' {
				return 0, errJSON
			}
			key = t.pos + 1
			keyTo, escaped, err = t.readText()
			if err != nil {
				return 0, err
			}
			t.skipSpace()
			if t.pos >= len(t.text) || t.text[t.pos] != ':' {
				return 0, errJSON
			}
			t.pos++
			t.skipSpace()
		}

		if err := t.readValue(key, keyTo, escaped); err != nil {
			return 0, err
		}
		count++

		t.skipSpace()
		if t.pos >= len(t.text) {
			return 0, errJSON
		}
		c := t.text[t.pos]
		t.pos++
		switch c {
		case end:
			return count, nil
		case ',':
			t.skipSpace()
		default:
			return 0, errJSON
		}
	}
}

func (t *tree) readNumber() error {
	n := numberLength(t.text[t.pos:])
	if n == 0 {
		return errJSON
	}
	t.pos += n
	return nil
}

// numberLength returns the length of the JSON number at the start of b, or 0.
func numberLength(b []byte) int {
	i := 0
	digits := func() bool {
		from := i
		for i < len(b) && b[i] >= '0' && b[i] <= '9' {
			i++
		}
		return i > from
	}

	if i < len(b) && b[i] == '-' {
		i++
	}
	if i < len(b) && b[i] == '0' {
		i++
	} else if !digits() {
		return 0
	}

	if i < len(b) && b[i] == '.' {
		i++
		if !digits() {
			return 0
		}
	}

	if i < len(b) && b[i]|0x20 == 'e' {
		i++
		if i < len(b) && (b[i] == '+' || b[i] == '-') {
			i++
		}
		if !digits() {
			return 0
		}
	}
	return i
}

// raw returns a value's source text.
func (t *tree) raw(v *value) []byte { return t.text[v.from:v.to] }

// decoded returns an unescaped string value.
func (t *tree) decoded(v *value) []byte { return decode(t.raw(v), v.escaped) }

// name returns a value's unescaped field name.
func (t *tree) name(v *value) []byte { return decode(t.text[v.key:v.keyTo], v.keyEscaped) }

func decode(raw []byte, escaped bool) []byte {
	if !escaped {
		return raw
	}

	quoted := make([]byte, 0, len(raw)+2)
	quoted = append(append(append(quoted, '"'), raw...), '"')
	var s string
	if json.Unmarshal(quoted, &s) != nil { // cannot happen: already validated
		return raw
	}
	return []byte(s)
}

// length returns the number of characters in a string.
func length(b []byte) int { return utf8.RuneCount(b) }

// appendCanonical appends a canonical encoding, in which equal values are identical.
func (t *tree) appendCanonical(b []byte, at int32) []byte {
	v := &t.values[at]
	switch v.kind {
	case text:
		return appendText(b, t.raw(v), v.escaped)
	case number:
		return appendNumber(b, t.raw(v))
	case array:
		b = append(b, '[')
		for i := at + 1; i < v.next; i = t.values[i].next {
			b = append(t.appendCanonical(b, i), ',')
		}
		return append(b, ']')
	case object:
		fields := make([]int32, 0, v.count)
		for i := at + 1; i < v.next; i = t.values[i].next {
			fields = append(fields, i)
		}
		slices.SortStableFunc(fields, func(a, b int32) int {
			return bytes.Compare(t.name(&t.values[a]), t.name(&t.values[b]))
		})

		b = append(b, '{')
		for _, i := range fields {
			m := &t.values[i]
			b = append(appendText(b, t.text[m.key:m.keyTo], m.keyEscaped), ':')
			b = append(t.appendCanonical(b, i), ',')
		}
		return append(b, '}')
	}
	return append(b, t.raw(v)...)
}

// appendText appends a quoted string. Parameter values are unescaped and may contain any bytes.
func appendText(b, raw []byte, escaped bool) []byte {
	raw = decode(raw, escaped)
	if !bytes.ContainsAny(raw, `"\`) {
		return append(append(append(b, '"'), raw...), '"')
	}

	b = append(b, '"')
	for _, c := range raw {
		if c == '"' || c == '\\' {
			b = append(b, '\\')
		}
		b = append(b, c)
	}
	return append(b, '"')
}

// appendNumber appends a normalized number. Very long ones are left unchanged.
func appendNumber(b, raw []byte) []byte {
	if len(raw) > exactDigits {
		return append(b, raw...)
	}
	f := approximate(raw)
	if f == 0 {
		f = 0 // normalize -0
	}
	return strconv.AppendFloat(b, f, 'g', -1, 64)
}
