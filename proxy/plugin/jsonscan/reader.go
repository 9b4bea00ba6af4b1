package jsonscan

import (
	"bytes"
	"unicode/utf16"
	"unicode/utf8"
)

// Reader extracts a Spec's values from one body without allocating. Start must be called first.
type Reader struct {
	scanner scanner
	events  bool
	line    lineState
	// matched is how many bytes of the field name "data" the current line has matched. It is negative while the
	// stream may still start with a byte order mark.
	matched int
	// doneMatched is how many bytes of lastEvent the event's data has matched, or -1 after a mismatch.
	doneMatched int
	// afterCR is set after a CR, so that a following LF is skipped.
	afterCR bool
	done    bool
}

// lineState is the position within a line of an event stream.
type lineState uint8

const (
	fieldName lineState = iota
	beforeData
	fieldData
	otherField
)

const (
	dataName  = "data"
	orderMark = "\xef\xbb\xbf"
	lastEvent = "[DONE]"
)

// Start begins a new body. The body is a series of JSON values or, if events is true, a series of server-sent
// events with JSON data.
func (r *Reader) Start(spec *Spec, events bool) {
	r.scanner.start(spec)

	r.events = events
	r.line = fieldName
	r.matched = -len(orderMark)
	r.doneMatched = 0
	r.afterCR = false
	r.done = false
}

// Write scans the next bytes of the body, which may be split anywhere. It doesn't retain p.
func (r *Reader) Write(p []byte) {
	if !r.events {
		r.scanner.write(p)
		return
	}

	for len(p) > 0 {
		switch r.line {
		case fieldName:
			if r.readFieldName(p[0]) {
				p = p[1:]
			}
		case beforeData:
			r.line = fieldData
			r.doneMatched = 0
			if p[0] == ' ' {
				p = p[1:]
			}
		default:
			p = p[r.readRestOfLine(p):]
		}
	}
}

// readFieldName processes one byte of an event's field name, and reports whether it consumed it.
func (r *Reader) readFieldName(c byte) bool {
	afterCR := r.afterCR
	r.afterCR = false

	switch {
	case r.matched < 0 && c == orderMark[len(orderMark)+r.matched]:
		r.matched++
	case r.matched == -len(orderMark):
		r.matched = 0
		return false
	case c == '\n' && afterCR:
	case c == '\n' || c == '\r':
		if r.matched == 0 { // an empty line ends the event
			r.scanner.endValue()
		}
		r.matched = 0
		r.afterCR = c == '\r'
	case 0 <= r.matched && r.matched < len(dataName) && c == dataName[r.matched]:
		r.matched++
	case r.matched == len(dataName) && c == ':':
		r.line = beforeData
	default:
		r.line = otherField
	}
	return true
}

var lineEnd = []byte{'\n'}

// readRestOfLine consumes the available part of a line after its field name, and returns its length.
func (r *Reader) readRestOfLine(p []byte) int {
	end := bytes.IndexByte(p, '\n')
	if end < 0 {
		end = len(p)
	}
	if cr := bytes.IndexByte(p[:end], '\r'); cr >= 0 {
		end = cr
	}

	if r.line == fieldData {
		r.matchDone(p[:end])
		r.scanner.write(p[:end])
	}
	if end == len(p) {
		return end
	}

	if r.line == fieldData {
		r.scanner.write(lineEnd)
	}
	r.line = fieldName
	r.matched = 0
	r.afterCR = p[end] == '\r'
	return end + 1
}

// matchDone looks for the final event of an OpenAI stream.
func (r *Reader) matchDone(data []byte) {
	for _, c := range data {
		if r.doneMatched < 0 || r.doneMatched == len(lastEvent) {
			return
		}
		if c != lastEvent[r.doneMatched] {
			r.doneMatched = -1
			return
		}

		r.doneMatched++
		if r.doneMatched == len(lastEvent) {
			r.done = true
		}
	}
}

// Done reports whether the final [DONE] event has arrived.
func (r *Reader) Done() bool { return r.done }

// Number returns the last number found for index i, or the sum over the last list if that is larger. When a
// response has both a total and a list of its parts, the order of the two therefore doesn't matter.
func (r *Reader) Number(i int) (n Number, ok bool) {
	s := &r.scanner
	return max(s.numbers[i], s.sums[i].total), s.found[i] || s.sums[i].list > 0
}

// Ambiguous reports whether a backend might read a different string than Text returns. This can happen if the
// field is repeated, is spelled in a different case, or has a value that is empty, too long or not a string.
func (r *Reader) Ambiguous() bool { return r.scanner.ambiguous }

// Foreign reports whether a request body is something other than plain JSON, such as a form, UTF-16 or JSON
// with comments. In such a body, a backend might find fields that the Reader has missed. Foreign only checks
// the bytes outside strings, not the grammar.
func (r *Reader) Foreign() bool { return r.scanner.foreign }

// Text returns the last string found, if any. It is valid until the next Start.
func (r *Reader) Text() []byte { return r.scanner.text.bytes() }

// stringDecoder decodes a JSON string byte by byte. Strings longer than MaxText are discarded.
type stringDecoder struct {
	text   [MaxText + utf8.UTFMax]byte
	length int
	// escaped is true after a backslash, and digits counts the hex digits still expected after \u.
	escaped bool
	digits  int
	unit    rune
	high    rune // a pending high surrogate, or 0
}

func (n *stringDecoder) reset() {
	n.length = 0
	n.escaped = false
	n.digits = 0
	n.high = 0
}

// bytes returns the string, or nil if it is too long.
func (n *stringDecoder) bytes() []byte {
	if n.length > MaxText {
		return nil
	}
	return n.text[:n.length]
}

// add processes a byte after the opening quote, and reports whether it was the closing quote.
func (n *stringDecoder) add(c byte) (ended bool) {
	switch {
	case n.digits > 0:
		n.unit = n.unit<<4 | hex(c)
		n.digits--
		if n.digits == 0 {
			n.putUnit(n.unit)
		}
	case n.escaped:
		n.escaped = false
		if c == 'u' {
			n.digits = 4
			n.unit = 0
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

func (n *stringDecoder) put(c byte) {
	n.endPair()
	if n.length <= MaxText {
		n.text[n.length] = c
		n.length++
	}
}

func (n *stringDecoder) putRune(r rune) {
	if n.length <= MaxText {
		n.length += utf8.EncodeRune(n.text[n.length:], r)
	}
}

// putUnit appends a UTF-16 code unit.
func (n *stringDecoder) putUnit(u rune) {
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
	n.putRune(u) // a lone surrogate becomes U+FFFD
}

// endPair replaces an unpaired high surrogate.
func (n *stringDecoder) endPair() {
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
