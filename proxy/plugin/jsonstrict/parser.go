package jsonstrict

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// The errors for a body that is not a JSON object.
var (
	ErrEmpty = errors.New("the body is empty, but must be a JSON object")
	ErrBatch = errors.New("the body is an array, but must be a single JSON object")

	errNoObject  = errors.New("the body must be a JSON object in UTF-8")
	errOrderMark = errors.New("the body starts with a byte order mark, but must be a JSON object in plain UTF-8")
	errDepth     = fmt.Errorf("the body is nested more than %d levels deep", MaxDepth)
)

// parser is a recursive descent parser for RFC 8259. It keeps nothing but the positions of the wanted values.
type parser struct {
	body *Body
	// piece is the unread part of the current piece, which ends at offset limit. rest holds the later pieces.
	piece []byte
	limit int
	rest  [][]byte
	depth int
	// name holds the start of the last field name that was decoded.
	name []rune
}

// end is what peek returns after the last byte.
const end = -1

// peek returns the next byte without consuming it.
func (p *parser) peek() int {
	for len(p.piece) == 0 {
		if len(p.rest) == 0 {
			return end
		}
		p.piece, p.rest = p.rest[0], p.rest[1:]
		p.limit += len(p.piece)
	}
	return int(p.piece[0])
}

// accept consumes the next byte if it is c.
func (p *parser) accept(c byte) bool {
	if p.peek() != int(c) {
		return false
	}
	p.piece = p.piece[1:]
	return true
}

func (p *parser) offset() int { return p.limit - len(p.piece) }

// skipSpace returns the first byte after any white space.
func (p *parser) skipSpace() int {
	for {
		c := p.peek()
		if c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return c
		}
		p.piece = p.piece[1:]
	}
}

// token consumes white space, and then the next byte if it is c.
func (p *parser) token(c byte) bool { return p.skipSpace() == int(c) && p.accept(c) }

func (p *parser) invalid() error {
	if p.peek() == end {
		return errors.New("the body ends before its JSON is complete")
	}
	return fmt.Errorf("the body is not valid JSON at byte %d", p.offset()+1)
}

func (p *parser) document() error {
	switch p.skipSpace() {
	case '{':
	case end:
		return ErrEmpty
	case '[':
		return ErrBatch
	case 0xef, 0xfe, 0xff:
		return errOrderMark
	default:
		return errNoObject
	}

	if err := p.value(&p.body.spec.root); err != nil {
		return err
	}
	if p.skipSpace() != end {
		return p.invalid()
	}
	return nil
}

// value parses one value, and records its position unless f is nil.
func (p *parser) value(f *field) (err error) {
	c := p.skipSpace()
	start := p.offset()
	kind := Number

	switch c {
	case '{':
		kind = Object
		err = p.container('{', '}', f)
	case '[':
		kind = Array
		err = p.container('[', ']', f)
	case '"':
		kind = String
		err = p.text(0)
	case 't':
		kind = Bool
		err = p.literal("true")
	case 'f':
		kind = Bool
		err = p.literal("false")
	case 'n':
		kind = Null
		err = p.literal("null")
	default:
		err = p.number()
	}

	if f != nil {
		p.body.values[f.id] = value{kind: kind, start: start, end: p.offset()}
	}
	return err
}

// container parses an object or an array.
func (p *parser) container(opening, closing byte, f *field) (err error) {
	if p.depth == MaxDepth {
		return errDepth
	}

	p.accept(opening)
	if p.token(closing) {
		p.body.empty = p.depth == 0
		return nil
	}

	if f != nil && len(f.children) == 0 {
		f = nil
	}

	p.depth++
	for i := 0; ; i++ {
		var child *field
		if opening == '{' {
			child, err = p.fieldName(f)
			if err != nil {
				return err
			}
		} else if f != nil {
			child = f.child(strconv.Itoa(i))
		}
		if err := p.value(child); err != nil {
			return err
		}

		if p.token(closing) {
			p.depth--
			return nil
		}
		if !p.accept(',') {
			return p.invalid()
		}
	}
}

// fieldName parses a name and its colon. It returns the matching child of parent, or nil.
func (p *parser) fieldName(parent *field) (*field, error) {
	keep := 0
	if parent != nil {
		keep = p.body.spec.longest + 1 // enough to tell that a name is longer than any wanted one
	}

	if p.skipSpace() != '"' {
		return nil, p.invalid()
	}
	if err := p.text(keep); err != nil {
		return nil, err
	}
	if !p.token(':') {
		return nil, p.invalid()
	}
	if parent == nil {
		return nil, nil
	}

	var similar *field
	for _, f := range parent.children {
		switch exact := slices.Equal(p.name, f.letters); {
		case exact && p.body.values[f.id].kind != Missing:
			return nil, fmt.Errorf("the body has the field %s twice", f.path)
		case exact:
			return f, nil
		case confusable(p.name, f.letters):
			similar = f
		}
	}

	if similar != nil {
		return nil, fmt.Errorf("the body has a field that could be mistaken for %s", similar.path)
	}
	return nil, nil
}

// confusable reports whether a backend might take one name for the other. Some parsers ignore letter case,
// including that of letters such as the long s and the dotless i, and some stop at a NUL.
func confusable(name, wanted []rune) bool {
	if i := slices.Index(name, 0); i >= 0 {
		name = name[:i]
	}
	return slices.EqualFunc(name, wanted, func(a, b rune) bool {
		return unicode.ToLower(unicode.ToUpper(a)) == unicode.ToLower(unicode.ToUpper(b))
	})
}

// plain marks the ASCII characters that stand for themselves in a string.
var plain = func() (set [256]bool) {
	for c := ' '; c < utf8.RuneSelf; c++ {
		set[c] = c != '"' && c != '\\'
	}
	return set
}()

// text parses a string, and decodes up to keep characters of it into p.name.
func (p *parser) text(keep int) error {
	p.accept('"')
	p.name = p.name[:0]

	for {
		if len(p.name) == keep { // the common case, which only has to find the next special byte
			piece := p.piece
			i := 0
			for i < len(piece) && plain[piece[i]] {
				i++
			}
			p.piece = piece[i:]
		}

		r := rune(p.peek())
		ok := true
		switch {
		case r < ' ':
			ok = false
		case r == '"':
			p.accept('"')
			return nil
		case r == '\\':
			r, ok = p.escape()
		case r >= utf8.RuneSelf:
			at := p.offset()
			r, ok = p.multibyte()
			if !ok {
				return fmt.Errorf("the body is not valid UTF-8 at byte %d", at+1)
			}
		default:
			p.piece = p.piece[1:]
		}
		if !ok {
			return p.invalid()
		}

		if len(p.name) < keep {
			p.addLetter(r)
		}
	}
}

// addLetter appends a character to p.name, and joins the halves of a surrogate pair.
func (p *parser) addLetter(r rune) {
	if last := len(p.name) - 1; last >= 0 {
		if pair := utf16.DecodeRune(p.name[last], r); pair != utf8.RuneError {
			p.name[last] = pair
			return
		}
	}
	p.name = append(p.name, r)
}

// escape parses an escape sequence. The result may be half of a surrogate pair.
func (p *parser) escape() (r rune, ok bool) {
	p.accept('\\')
	if !p.accept('u') {
		i := strings.IndexRune(`"\/bfnrt`, rune(p.peek()))
		if i < 0 {
			return 0, false
		}
		p.piece = p.piece[1:]
		return rune("\"\\/\b\f\n\r\t"[i]), true
	}

	for range 4 {
		switch c := rune(p.peek()); {
		case '0' <= c && c <= '9':
			r = r<<4 | (c - '0')
		case 'a' <= c|0x20 && c|0x20 <= 'f':
			r = r<<4 | (c | 0x20 - 'a' + 10)
		default:
			return 0, false
		}
		p.piece = p.piece[1:]
	}
	return r, true
}

// multibyte parses a UTF-8 sequence, which may continue in later pieces.
func (p *parser) multibyte() (r rune, ok bool) {
	r, size := utf8.DecodeRune(p.piece)
	if size > 1 {
		p.piece = p.piece[size:]
		return r, true
	}

	sequence := make([]byte, 0, utf8.UTFMax)
	for !utf8.FullRune(sequence) && p.peek() != end {
		sequence = append(sequence, p.piece[0])
		p.piece = p.piece[1:]
	}
	r, size = utf8.DecodeRune(sequence)
	return r, size > 1
}

func (p *parser) literal(word string) error {
	for i := range len(word) {
		if !p.accept(word[i]) {
			return p.invalid()
		}
	}
	return nil
}

func (p *parser) number() error {
	p.accept('-')
	ok := p.accept('0') || p.digits()
	if ok && p.accept('.') {
		ok = p.digits()
	}
	if ok && (p.accept('e') || p.accept('E')) {
		if !p.accept('+') {
			p.accept('-')
		}
		ok = p.digits()
	}

	if !ok {
		return p.invalid()
	}
	return nil
}

// digits consumes decimal digits, and reports whether there were any.
func (p *parser) digits() (found bool) {
	for c := p.peek(); '0' <= c && c <= '9'; c = p.peek() {
		p.piece = p.piece[1:]
		found = true
	}
	return found
}
