package schemacheck

import (
	"bytes"
	"slices"
	"strconv"
)

// appendCanonical appends a value so that equal values have the same text.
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
		slices.SortStableFunc(fields, func(a, b int32) int { return bytes.Compare(t.name(&t.values[a]), t.name(&t.values[b])) })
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

// appendText appends a text in quotes. Texts of parameters have no escapes, and may have any bytes.
func appendText(b, raw []byte, escaped bool) []byte {
	if raw = decode(raw, escaped); !bytes.ContainsAny(raw, `"\`) {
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

// appendNumber appends a number in one of its spellings. Very long ones keep theirs.
func appendNumber(b, raw []byte) []byte {
	if len(raw) > exactDigits {
		return append(b, raw...)
	}
	f := approximate(raw)
	if f == 0 {
		f = 0 // and not -0
	}
	return strconv.AppendFloat(b, f, 'g', -1, 64)
}
