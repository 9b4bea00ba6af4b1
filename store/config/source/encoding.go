package source

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// This file deals with the ways in which editors save a native file: encodings, line endings and invisible
// characters.

// decodeText returns a file as UTF-8 with LF line endings and without a byte order mark. If the file is not valid
// in its encoding, the text is still good enough to recognize the format.
func decodeText(raw []byte) ([]byte, error) {
	text, err := toUTF8(raw)
	if bytes.IndexByte(text, '\r') >= 0 {
		text = bytes.ReplaceAll(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	}
	if err == nil && !utf8.Valid(text) {
		at := firstInvalid(text)
		line, column := position(text, at)
		err = RootProblem("line %d, column %d is not valid UTF-8 (byte 0x%02x), "+
			"so the file probably uses an encoding such as Latin-1; save it as UTF-8", line, column, text[at])
	}
	return text, err
}

// Text returns the content of a text file in UTF-8, UTF-16 or UTF-32. It returns false for any other file.
func Text(raw []byte) (text string, ok bool) {
	decoded, err := toUTF8(raw)
	return string(decoded), err == nil && utf8.Valid(decoded) && bytes.IndexByte(decoded, 0) < 0
}

// toUTF8 decodes UTF-16 and UTF-32, and removes byte order marks.
func toUTF8(raw []byte) (text []byte, err error) {
	text = raw
	if width, order := wideEncoding(raw); width > 0 {
		text, err = fromWide(raw, width, order)
	}
	for bytes.HasPrefix(text, []byte("\ufeff")) {
		text = text[len("\ufeff"):]
	}
	return text, err
}

// wideEncoding detects UTF-16 and UTF-32 as the YAML specification does: by the byte order mark, or by the zero
// bytes of the first character, which is ASCII. The width is in bytes, and is 0 for other encodings.
func wideEncoding(b []byte) (width int, order binary.ByteOrder) {
	if len(b) < 4 {
		return 0, nil
	}

	bigEndian := b[0] == 0 || bytes.HasPrefix(b, []byte{0xfe, 0xff})
	littleEndian := b[1] == 0 || bytes.HasPrefix(b, []byte{0xff, 0xfe})
	switch {
	case b[0] == 0 && b[1] == 0:
		return 4, binary.BigEndian
	case littleEndian && b[2] == 0 && b[3] == 0:
		return 4, binary.LittleEndian
	case bigEndian:
		return 2, binary.BigEndian
	case littleEndian:
		return 2, binary.LittleEndian
	}
	return 0, nil
}

// fromWide decodes UTF-16 or UTF-32, up to the first invalid character.
func fromWide(raw []byte, width int, order binary.ByteOrder) ([]byte, error) {
	text := make([]byte, 0, len(raw)/width)
	for len(raw) > 0 {
		r, size := rune(-1), width
		switch {
		case len(raw) < width:
		case width == 4:
			r = rune(order.Uint32(raw))
		default:
			r = rune(order.Uint16(raw))
			if utf16.IsSurrogate(r) && len(raw) >= 4 {
				if pair := utf16.DecodeRune(r, rune(order.Uint16(raw[2:]))); pair != unicode.ReplacementChar {
					r, size = pair, 4
				}
			}
		}

		if !utf8.ValidRune(r) {
			line, _ := position(text, len(text))
			return text, RootProblem("the file looks like UTF-%d, but line %d is not valid in that encoding; save it as UTF-8",
				8*width, line)
		}
		text = utf8.AppendRune(text, r)
		raw = raw[size:]
	}
	return text, nil
}

// checkCharacters rejects control characters, for which the YAML library gives no line, and the Unicode line
// separators, which end a line for the library but not for most editors.
func checkCharacters(text []byte) error {
	at := bytes.IndexFunc(text, func(r rune) bool { return r != '\n' && r != '\t' && isControl(r) })
	if at < 0 {
		return nil
	}

	r, _ := utf8.DecodeRune(text[at:])
	line, column := position(text, at)
	if r == 0 {
		return RootProblem("line %d, column %d has a NUL byte, so the file probably mixes encodings, "+
			"such as UTF-8 and UTF-16; save it as UTF-8", line, column)
	}
	return RootProblem(`line %d, column %d has the invisible control character %U; remove it, `+
		`or write \u%04x inside double quotes`, line, column, r, r)
}

func isControl(r rune) bool {
	return unicode.IsControl(r) || r == '\u2028' || r == '\u2029' || r == '\ufffe' || r == '\uffff'
}

// isOddSpace reports whether a character looks like a space or like nothing, but is not whitespace in YAML or
// JSON. Such characters come from web pages, word processors and input methods.
func isOddSpace(r rune) bool {
	return r >= utf8.RuneSelf && (unicode.Is(unicode.Zs, r) || r == '\u200b' || r == '\u2060' || r == '\ufeff')
}

func describeSpace(r rune) string {
	switch r {
	case '\u00a0', '\u202f':
		return fmt.Sprintf("a non-breaking space (%U)", r)
	case '\ufeff':
		return fmt.Sprintf("a byte order mark (%U)", r)
	}
	return fmt.Sprintf("an invisible Unicode space (%U)", r)
}
