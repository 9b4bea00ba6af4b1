package jsonstrict

import (
	"unicode"
	"unicode/utf8"
)

// MaxPrefix is how many bytes of a string or a field name a Cursor keeps.
const MaxPrefix = 256

// Cursor visits the values of a Body in order, for callers that can't list the wanted fields in advance. It is
// always positioned at a value, which Fields, Items and Scalar consume. Because the body is valid, nothing can fail.
// Repeated and confusable names are left to the caller.
type Cursor struct {
	p      parser
	prefix [MaxPrefix]byte
}

// Cursor returns a Cursor at the top-level object. It ignores the changes made by Set.
func (b *Body) Cursor() *Cursor { return &Cursor{p: parser{body: &Body{}, rest: b.pieces}} }

// Kind returns the type of the current value.
func (c *Cursor) Kind() Kind {
	switch c.p.skipSpace() {
	case '{':
		return Object
	case '[':
		return Array
	case '"':
		return String
	case 't', 'f':
		return Bool
	case 'n':
		return Null
	}
	return Number
}

// Fields calls visit for each field of the current value, which must be an Object, with the cursor at the field's
// value. The name is valid until the cursor moves. A value that visit doesn't consume is skipped.
func (c *Cursor) Fields(visit func(name []byte)) {
	for c.p.token('{'); !c.p.token('}'); c.p.token(',') {
		name, _ := c.Scalar()
		c.p.token(':')
		c.p.skipSpace()
		start := c.p.offset()
		visit(name)
		c.skipFrom(start)
	}
}

// Items is like Fields for an Array.
func (c *Cursor) Items(visit func(index int)) {
	c.p.token('[')
	for i := 0; !c.p.token(']'); i++ {
		start := c.p.offset()
		visit(i)
		c.skipFrom(start)
		c.p.token(',')
	}
}

// skipFrom skips the value at an offset, unless it has been consumed.
func (c *Cursor) skipFrom(start int) {
	if c.p.offset() == start {
		_ = c.p.value(nil) // Read has validated it
	}
}

// Scalar consumes the current value, which must not be an Object or an Array. It returns the first MaxPrefix bytes,
// which are valid until the cursor moves, and the total size. A string is decoded, except that each half of an
// escaped surrogate pair becomes a replacement character.
func (c *Cursor) Scalar() (prefix []byte, size int) {
	add := func(text []byte) {
		copy(c.prefix[min(size, MaxPrefix):], text)
		size += len(text)
	}

	p := &c.p
	if !p.token('"') {
		for b := p.peek(); b > ' ' && b != ',' && b != ']' && b != '}'; b = p.peek() {
			add(p.piece[:1])
			p.piece = p.piece[1:]
		}
		return c.prefix[:min(size, MaxPrefix)], size
	}

	for !p.accept('"') {
		if p.peek() == '\\' {
			var buf [utf8.UTFMax]byte
			r, _ := p.escape()
			add(utf8.AppendRune(buf[:0], r))
			continue
		}

		piece := p.piece
		i := 0
		for i < len(piece) && piece[i] != '"' && piece[i] != '\\' {
			i++
		}
		add(piece[:i])
		p.piece = piece[i:]
	}
	return c.prefix[:min(size, MaxPrefix)], size
}

// AppendFolded appends a lowercase form of a field name that it shares with all names that a backend might
// mistake it for.
func AppendFolded(folded, name []byte) []byte {
	for len(name) > 0 && name[0] != 0 {
		r, size := utf8.DecodeRune(name)
		folded = utf8.AppendRune(folded, unicode.ToLower(unicode.ToUpper(r)))
		name = name[size:]
	}
	return folded
}
