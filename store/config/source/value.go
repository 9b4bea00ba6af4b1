package source

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
)

// This file navigates JSON text in place. Documents are stored with their author's key order and number
// formatting, which decoding into Go values would lose. Everything after ReadText assumes valid JSON without
// whitespace.

// ReadText validates a JSON or YAML document and returns it as compact JSON.
func ReadText(raw []byte) (text string, isYAML bool, err error) {
	if len(raw) > config.MaxDocumentBytes {
		return "", false, RootProblem("the document has %d bytes, but the limit is %d (%d MiB)",
			len(raw), config.MaxDocumentBytes, config.MaxDocumentBytes>>20)
	}

	raw = bytes.TrimPrefix(fromUTF16(raw), []byte("\ufeff"))
	if len(bytes.TrimSpace(raw)) == 0 {
		return "", false, RootProblem("the document is empty: must be %s", WantDocument)
	}
	if at := firstInvalid(raw); at >= 0 {
		line, column := position(raw, at)
		return "", false, RootProblem("not UTF-8 at line %d, column %d: byte 0x%02x; must be JSON or YAML in UTF-8",
			line, column, raw[at])
	}
	if at := len(raw) - len(bytes.TrimLeft(raw, " \t\r\n")); isComment(raw, at) {
		return "", false, commentProblem(raw, at)
	}

	isYAML = !LooksLikeJSON(raw)
	if isYAML {
		text, err = YAMLToJSON(raw)
	} else {
		text, err = Compact(raw)
	}
	return text, isYAML, err
}

// fromUTF16 converts text with a UTF-16 byte order mark to UTF-8, and returns other input unchanged. Windows
// produces such files when redirecting command output.
func fromUTF16(raw []byte) []byte {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(raw, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(raw, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	default:
		return raw
	}

	units := make([]uint16, len(raw)/2)
	for i := range units {
		units[i] = order.Uint16(raw[2*i:])
	}
	return []byte(string(utf16.Decode(units)))
}

// Readable reports whether raw is valid JSON or YAML.
func Readable(raw []byte) bool {
	_, _, err := ReadText(raw)
	return err == nil
}

// LooksLikeJSON guesses whether the author meant JSON or YAML, so that a syntax error is explained in the right
// terms. Falling back to YAML would not help: broken JSON is usually invalid YAML too, and sometimes means
// something else.
func LooksLikeJSON(raw []byte) bool {
	raw = bytes.TrimLeft(raw, " \t\r\n")
	if raw[0] == '[' || json.Valid(raw) {
		return true
	}
	if raw[0] != '{' {
		return false
	}
	raw = bytes.TrimLeft(raw[1:], " \t\r\n")
	return len(raw) == 0 || raw[0] == '"' || raw[0] == '}'
}

// Compact validates JSON and removes its whitespace.
func Compact(raw []byte) (string, error) {
	var whole json.RawMessage
	if err := json.Unmarshal(raw, &whole); err != nil {
		return "", notJSON(raw, err)
	}

	var b bytes.Buffer
	b.Grow(len(raw))
	if err := json.Compact(&b, raw); err != nil { // unreachable, since it was just validated
		return "", RootProblem("not JSON: %v", err)
	}
	return b.String(), nil
}

// notJSON explains a syntax error.
func notJSON(raw []byte, err error) error {
	at := len(raw)
	if syntax, ok := err.(*json.SyntaxError); ok {
		at = int(syntax.Offset) - 1
	}
	if isComment(raw, at) {
		return commentProblem(raw, at)
	}

	hint := ""
	isClosing := at < len(raw) && (raw[at] == '}' || raw[at] == ']')
	if isClosing && bytes.HasSuffix(bytes.TrimRight(raw[:at], " \t\r\n"), []byte(",")) {
		hint = " (remove the comma before it)"
	}
	line, column := position(raw, at)
	return RootProblem("not JSON at line %d, column %d: %v%s; must be %s", line, column, err, hint, WantDocument)
}

// isComment reports whether a JavaScript comment starts at an offset.
func isComment(raw []byte, at int) bool {
	return bytes.HasPrefix(raw[min(at, len(raw)):], []byte("//")) || bytes.HasPrefix(raw[min(at, len(raw)):], []byte("/*"))
}

func commentProblem(raw []byte, at int) error {
	line, column := position(raw, at)
	return RootProblem("a comment begins at line %d, column %d, but JSON does not allow comments: remove it, "+
		"or use YAML, where comments begin with #", line, column)
}

// firstInvalid returns the offset of the first invalid UTF-8 byte, or -1.
func firstInvalid(b []byte) int {
	for at := 0; at < len(b); {
		r, size := utf8.DecodeRune(b[at:])
		if r == utf8.RuneError && size == 1 {
			return at
		}
		at += size
	}
	return -1
}

// RootProblem returns a config.Problems with one problem that concerns the whole document.
func RootProblem(format string, args ...any) error {
	return config.Problems{{Path: "$", Message: fmt.Sprintf(format, args...)}}
}

// Kind is the type of a JSON value, worded for use in messages.
type Kind string

// The kinds of JSON values.
const (
	KindObject  Kind = "an object"
	KindArray   Kind = "an array"
	KindString  Kind = "a string"
	KindNumber  Kind = "a number"
	KindBoolean Kind = "a boolean"
	KindNull    Kind = "null"
)

// Value is a value within a compact JSON text.
type Value struct {
	Raw  string // the value's JSON
	At   int    // offset of Raw in the whole text
	Path *Path
}

// Field is an object's key together with its value.
type Field struct {
	Key    string // decoded
	KeyAt  int    // offset of the key's opening quote in the whole text
	RawKey string // with quotes
	Value
}

// Kind returns the value's type. It panics for the zero Value.
func (v Value) Kind() Kind {
	switch v.Raw[0] {
	case '{':
		return KindObject
	case '[':
		return KindArray
	case '"':
		return KindString
	case 't', 'f':
		return KindBoolean
	case 'n':
		return KindNull
	}
	return KindNumber
}

// Text decodes a string value.
func (v Value) Text() string { return DecodeString(v.Raw) }

// Fields returns an object's fields in document order.
func (v Value) Fields() []Field {
	var list []Field
	for pos := 1; v.Raw[pos] != '}'; {
		if v.Raw[pos] == ',' {
			pos++
		}
		colon := skipString(v.Raw, pos)
		end := skip(v.Raw, colon+1)
		m := Field{KeyAt: v.At + pos, RawKey: v.Raw[pos:colon], Key: DecodeString(v.Raw[pos:colon])}
		m.Value = Value{v.Raw[colon+1 : end], v.At + colon + 1, v.Path.Field(m.Key)}
		list = append(list, m)
		pos = end
	}
	return list
}

// Items returns an array's items.
func (v Value) Items() []Value {
	var list []Value
	for pos := 1; v.Raw[pos] != ']'; {
		if v.Raw[pos] == ',' {
			pos++
		}
		end := skip(v.Raw, pos)
		list = append(list, Value{v.Raw[pos:end], v.At + pos, v.Path.item(len(list))})
		pos = end
	}
	return list
}

// skip returns the end of the value that begins at pos.
func skip(s string, pos int) int {
	switch s[pos] {
	case '"':
		return skipString(s, pos)
	case '{', '[':
		for depth := 0; ; pos++ {
			switch s[pos] {
			case '"':
				pos = skipString(s, pos) - 1
			case '{', '[':
				depth++
			case '}', ']':
				depth--
				if depth == 0 {
					return pos + 1
				}
			}
		}
	}

	for pos < len(s) && s[pos] != ',' && s[pos] != '}' && s[pos] != ']' {
		pos++
	}
	return pos
}

// skipString returns the end of the string whose opening quote is at pos.
func skipString(s string, pos int) int {
	for pos++; s[pos] != '"'; pos++ {
		if s[pos] == '\\' {
			pos++
		}
	}
	return pos + 1
}

// DecodeString decodes a JSON string literal, which must be valid.
func DecodeString(raw string) string {
	if !strings.Contains(raw, `\`) {
		return raw[1 : len(raw)-1]
	}
	var s string
	if err := json.Unmarshal([]byte(raw), &s); err != nil {
		panic("catalog: text was not checked: " + err.Error())
	}
	return s
}

// Quote returns s as a JSON string, without HTML escaping.
func Quote(s string) string {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(s); err != nil {
		panic(err) // a string always encodes
	}
	return strings.TrimSuffix(b.String(), "\n")
}

// Edit replaces text[From:To] with With.
type Edit struct {
	From, To int
	With     string
}

// Replace returns an edit that replaces a value with the given JSON.
func Replace(v Value, json string) Edit { return Edit{From: v.At, To: v.At + len(v.Raw), With: json} }

// Prepend returns an edit that inserts text right after an object's opening brace.
func Prepend(object Value, text string) Edit {
	return Edit{From: object.At + 1, To: object.At + 1, With: text}
}

// Apply returns text with the edits applied. They must not overlap.
func Apply(text string, edits []Edit) []byte {
	slices.SortStableFunc(edits, func(a, b Edit) int { return a.From - b.From })
	b := make([]byte, 0, len(text)+64)
	pos := 0
	for _, e := range edits {
		b = append(append(b, text[pos:e.From]...), e.With...)
		pos = e.To
	}
	return append(b, text[pos:]...)
}

// position returns the 1-based line and column of an offset. Columns count characters.
func position(raw []byte, at int) (line, column int) {
	before := raw[:max(0, min(at, len(raw)))]
	start := bytes.LastIndexByte(before, '\n') + 1
	return bytes.Count(before, []byte("\n")) + 1, utf8.RuneCount(before[start:]) + 1
}

// Cut returns an edit that removes list[i] from its object, along with a comma.
func Cut(list []Field, i int) Edit {
	m := list[i]
	switch {
	case i+1 < len(list): // the following comma
		return Edit{m.KeyAt, list[i+1].KeyAt, ""}
	case i > 0: // the preceding comma
		return Edit{list[i-1].At + len(list[i-1].Raw), m.At + len(m.Raw), ""}
	}
	return Edit{m.KeyAt, m.At + len(m.Raw), ""}
}

// Indent formats compact JSON for reading, unless the result would exceed config.MaxDocumentBytes.
func Indent(text string) []byte {
	if indentedSize(text) > config.MaxDocumentBytes {
		return []byte(text)
	}
	var b bytes.Buffer
	if err := json.Indent(&b, []byte(text), "", "  "); err != nil {
		return nil
	}
	b.WriteByte('\n')
	return b.Bytes()
}

// Find descends from the given values by one level per step. Each step is a list of names and selects the
// fields with any of those names. An empty step selects all fields.
func Find(from []Value, steps ...[]string) []Value {
	for _, names := range steps {
		var next []Value
		for _, v := range from {
			if v.Kind() != KindObject {
				continue
			}
			for _, m := range v.Fields() {
				if len(names) == 0 || slices.Contains(names, m.Key) {
					next = append(next, m.Value)
				}
			}
		}
		from = next
	}
	return from
}

// Find is like the function of that name, starting at v.
func (v Value) Find(steps ...[]string) []Value { return Find([]Value{v}, steps...) }

// indentedSize predicts the output size of json.Indent, which deep nesting can make a hundred times larger than
// the input.
func indentedSize(text string) int {
	size, depth := len(text)+1, 0
	line := func() { size += 1 + 2*depth }

	for pos := 0; pos < len(text); pos++ {
		switch text[pos] {
		case '"':
			pos = skipString(text, pos) - 1
		case ':':
			size++
		case ',':
			line()
		case '{', '[':
			if next := text[pos+1]; next == '}' || next == ']' {
				pos++
				continue
			}
			depth++
			line()
		case '}', ']':
			depth--
			line()
		}
	}
	return size
}
