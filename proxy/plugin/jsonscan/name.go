package jsonscan

import (
	"unicode/utf16"
	"unicode/utf8"
)

// name is a string of JSON that is read byte by byte. One that is longer than MaxText is none.
type name struct {
	text   [MaxText + utf8.UTFMax]byte
	length int
	// escaped is true behind a backslash, digits is how many are missing behind \u.
	escaped bool
	digits  int
	unit    rune
	high    rune // the first half of a pair, 0: there is none
}

func (n *name) reset() { n.length, n.escaped, n.digits, n.high = 0, false, 0, 0 }

// bytes is the name, empty if it is too long.
func (n *name) bytes() []byte {
	if n.length > MaxText {
		return nil
	}
	return n.text[:n.length]
}

// add takes a byte behind the first quotation mark, and reports whether that is the last one.
func (n *name) add(c byte) (ended bool) {
	switch {
	case n.digits > 0:
		n.unit = n.unit<<4 | hex(c)
		if n.digits--; n.digits == 0 {
			n.putUnit(n.unit)
		}
	case n.escaped:
		n.escaped = false
		if c == 'u' {
			n.digits, n.unit = 4, 0
		} else {
			n.put(unescaped(c))
		}
	case c == '\\':
		n.escaped = true
	case c == '"':
		n.endPair()
		return true
	default:
		n.put(c)
	}
	return false
}

func (n *name) put(c byte) {
	n.endPair()
	if n.length <= MaxText {
		n.text[n.length] = c
		n.length++
	}
}

func (n *name) putRune(r rune) {
	if n.length <= MaxText {
		n.length += utf8.EncodeRune(n.text[n.length:], r)
	}
}

// putUnit takes a unit of UTF-16.
func (n *name) putUnit(u rune) {
	if n.high != 0 {
		if r := utf16.DecodeRune(n.high, u); r != utf8.RuneError {
			n.high = 0
			n.putRune(r)
			return
		}
		n.endPair()
	}
	if utf16.IsSurrogate(u) && u < 0xdc00 {
		n.high = u
		return
	}
	n.putRune(u) // a half is U+FFFD
}

// endPair: the second half of a pair is missing.
func (n *name) endPair() {
	if n.high != 0 {
		n.high = 0
		n.putRune(utf8.RuneError)
	}
}

func unescaped(c byte) byte {
	switch c {
	case 'b':
		return '\b'
	case 'f':
		return '\f'
	case 'n':
		return '\n'
	case 'r':
		return '\r'
	case 't':
		return '\t'
	}
	return c
}

func hex(c byte) rune {
	switch {
	case '0' <= c && c <= '9':
		return rune(c - '0')
	case 'a' <= c|0x20 && c|0x20 <= 'f':
		return rune(c|0x20-'a') + 10
	}
	return 0
}
