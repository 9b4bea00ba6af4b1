// Package jsonstrict reads the fields of a JSON request body that decide where the request may go and what it
// costs. It rejects any body in which a backend's parser might find other values for those fields. Memory use
// doesn't depend on the size of the body.
package jsonstrict

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config/jsonpointer"
)

const (
	// MaxText is the size in bytes of the longest string that Body.Text returns, as written in the body.
	MaxText = 2048
	// MaxDepth limits how deeply objects and arrays may be nested.
	MaxDepth = 256
)

// Spec lists the fields to read. It is immutable.
type Spec struct {
	root     field
	pointers []string
	// fields[i] is the field that pointers[i] refers to. count is the number of fields, including parents.
	fields []*field
	count  int
	// longest is the length of the longest name, in characters.
	longest int
}

// field is a step in the tree of JSON Pointers.
type field struct {
	name     string
	letters  []rune
	path     string // for error messages
	id       int    // index in Body.values
	children []*field
}

// NewSpec returns a Spec for valid JSON Pointers, which may repeat or contain one another. The methods of Body
// identify a field by the index of its pointer.
func NewSpec(pointers ...string) *Spec {
	s := &Spec{pointers: pointers, count: 1}
	for _, pointer := range pointers {
		f := &s.root
		for _, step := range jsonpointer.Steps(pointer) {
			child := f.child(step)
			if child == nil {
				child = &field{name: step, letters: []rune(step), path: f.path + "/" + step, id: s.count}
				f.children = append(f.children, child)
				s.count++
				s.longest = max(s.longest, len(child.letters))
			}
			f = child
		}
		s.fields = append(s.fields, f)
	}
	return s
}

// child returns the field with the given name, or nil.
func (f *field) child(name string) *field {
	for _, c := range f.children {
		if c.name == name {
			return c
		}
	}
	return nil
}

// Kind is the type of a JSON value.
type Kind uint8

// The kinds of value.
const (
	Missing Kind = iota
	Null
	Bool
	Number
	String
	Array
	Object
)

// Body is a valid JSON object and the positions of a Spec's fields in it. It refers to the pieces that it was
// read from.
type Body struct {
	spec   *Spec
	pieces [][]byte
	values []value
	empty  bool // the object has no fields
}

// value is the position of a field's value, and its replacement, if any.
type value struct {
	kind        Kind
	start, end  int
	replacement []byte
}

// Read validates a body that is split into pieces at any positions. An error describes the fault in words that
// can be sent to the client.
func (s *Spec) Read(pieces [][]byte) (*Body, error) {
	b := &Body{spec: s, pieces: pieces, values: make([]value, s.count)}
	p := parser{body: b, rest: pieces}
	if err := p.document(); err != nil {
		return nil, err
	}
	return b, nil
}

// Index returns the index of a pointer, or -1 if the Spec doesn't have it.
func (b *Body) Index(pointer string) int { return slices.Index(b.spec.pointers, pointer) }

func (b *Body) value(i int) *value { return &b.values[b.spec.fields[i].id] }

// Kind returns the type of field i.
func (b *Body) Kind(i int) Kind { return b.value(i).kind }

// Len returns the length of Raw(i).
func (b *Body) Len(i int) int { return b.value(i).end - b.value(i).start }

// Raw returns the value of field i as the client wrote it, or nil if the field is missing. The caller must not
// modify it.
func (b *Body) Raw(i int) []byte {
	var buf [2][]byte
	switch parts := b.appendRange(buf[:0], b.value(i).start, b.value(i).end); len(parts) {
	case 0:
		return nil
	case 1:
		return parts[0]
	default:
		return bytes.Join(parts, nil)
	}
}

// Text returns the string in field i. It returns false for any other value, for a string beyond MaxText, and
// for a string that backends may decode differently, which is one with a control character, a lone surrogate or
// the replacement character.
func (b *Body) Text(i int) (text string, ok bool) {
	if b.Kind(i) != String || b.Len(i) > MaxText+len(`""`) {
		return "", false
	}

	if raw := b.Raw(i); bytes.IndexByte(raw, '\\') < 0 {
		text = string(raw[1 : len(raw)-1])
	} else if text, ok = unquote(raw); !ok {
		return "", false
	}

	if strings.ContainsFunc(text, func(r rune) bool { return unicode.IsControl(r) || r == utf8.RuneError }) {
		return "", false
	}
	return text, true
}

func unquote(raw []byte) (string, bool) {
	var text string
	err := json.Unmarshal(raw, &text)
	return text, err == nil
}

// Set makes Pieces replace the value of field i with the given JSON, or add the field if it is a missing
// top-level field. Nil restores the original. Set doesn't affect the methods that read values.
func (b *Body) Set(i int, text []byte) { b.value(i).replacement = text }

// Pieces returns the body with the changes made by Set, in non-empty pieces. All other bytes are unchanged.
func (b *Body) Pieces() [][]byte {
	var edits []value
	for _, v := range b.values {
		if v.replacement != nil && v.kind != Missing {
			edits = append(edits, v)
		}
	}
	slices.SortFunc(edits, func(a, b value) int { return cmp.Compare(a.start, b.start) })

	if added := b.additions(); added != nil {
		brace := b.values[0].end - 1
		edits = append(edits, value{start: brace, end: brace, replacement: added})
	}

	pieces := make([][]byte, 0, len(b.pieces)+2*len(edits))
	at := 0
	for _, e := range edits {
		if e.start >= at { // otherwise its parent was replaced
			pieces = append(b.appendRange(pieces, at, e.start), e.replacement)
			at = e.end
		}
	}
	return b.appendRange(pieces, at, math.MaxInt)
}

// additions returns the text to insert before the closing brace, or nil.
func (b *Body) additions() (text []byte) {
	for _, f := range b.spec.root.children {
		v := &b.values[f.id]
		if v.kind != Missing || v.replacement == nil {
			continue
		}

		if text != nil || !b.empty {
			text = append(text, ',')
		}
		name, _ := json.Marshal(f.name) // a string always encodes
		text = append(text, name...)
		text = append(text, ':')
		text = append(text, v.replacement...)
	}
	return text
}

// appendRange appends the non-empty parts of the body between two offsets.
func (b *Body) appendRange(parts [][]byte, start, end int) [][]byte {
	for _, p := range b.pieces {
		if from, to := max(start, 0), min(end, len(p)); from < to {
			parts = append(parts, p[from:to:to])
		}
		start -= len(p)
		end -= len(p)
	}
	return parts
}
