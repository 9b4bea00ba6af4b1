package catalog

import (
	"bytes"
	"iter"
	"slices"
)

// Source is a document, JSON or YAML, as JSON without white space. It knows the lines that its values
// came from.
type Source struct {
	JSON string
	YAML bool // it came so

	raw   []byte
	lines []lineMark // of YAML; nil until they are asked for
}

// WantDocument is what messages ask for where a text is neither JSON nor YAML.
const WantDocument = wantDocument

// lineMark says that the line of a document begins at an offset of its JSON. empty: the value is
// an empty one of YAML.
type lineMark struct {
	at, line int
	empty    bool
}

// ReadSource reads a document. Its error is of type Problems. A document that can be read, but has a
// key twice or is nested too deep, is returned beside the error, so that the lines can be told.
func ReadSource(raw []byte) (*Source, error) {
	text, isYAML, err := readText(raw)
	if err != nil {
		return nil, err
	}
	s := &Source{JSON: text, YAML: isYAML, raw: bytes.TrimPrefix(fromUTF16(raw), []byte("\ufeff"))}
	var r report
	structure(text, &r)
	if problems := r.problems(); problems != nil {
		return s, problems
	}
	return s, nil
}

// Line is the line, from 1, of what begins at an offset of the JSON.
func (s *Source) Line(at int) int {
	if s.YAML {
		return s.mark(at).line
	}
	line := 1
	inString := false
	for i := 0; i < len(s.raw); i++ {
		switch c := s.raw[i]; {
		case c == '\n':
			line++
			continue
		case !inString && (c == ' ' || c == '\t' || c == '\r'):
			continue
		case at <= 0:
			return line
		case c == '"':
			inString = !inString
		case c == '\\': // what follows is no end of the string
			i++
			at--
		}
		at--
	}
	return line
}

// Empty reports whether the value at an offset is null because nothing stands there, as in "get:".
func (s *Source) Empty(at int) bool { return s.YAML && s.mark(at).empty }

// mark is the last one up to an offset.
func (s *Source) mark(at int) (last lineMark) {
	if s.lines == nil {
		s.lines = []lineMark{}
		_, _ = (&yamlReader{lines: &s.lines}).read(s.raw) // it was read before
	}
	i, _ := slices.BinarySearchFunc(s.lines, at+1, func(m lineMark, at int) int { return m.at - at })
	if i > 0 {
		last = s.lines[i-1]
	}
	return last
}

// Part is a member of an object, or an item of an array, in the JSON of a Source.
type Part struct {
	// Key is empty for an item. Name is the key as it is spelled, with quotes.
	Key, Name string
	// JSON is the value.
	JSON string
	// At and ValueAt are the offsets of the key, or of the item, and of the value.
	At, ValueAt int
}

// Parts lists what an object or an array has, in document order. at is the offset of the value. It is
// nil for other values.
func Parts(json string, at int) iter.Seq[Part] {
	return func(yield func(Part) bool) {
		switch v := (value{raw: json, at: at}); v.kind() {
		case kindObject:
			for _, m := range v.fields() {
				if !yield(Part{m.key, m.rawKey, m.raw, m.keyAt, m.at}) {
					return
				}
			}
		case kindArray: // not v.items, which would allocate a path for each of millions of items
			for pos := 1; json[pos] != ']'; {
				if json[pos] == ',' {
					pos++
				}
				end := skip(json, pos)
				if !yield(Part{"", "", json[pos:end], at + pos, at + pos}) {
					return
				}
				pos = end
			}
		}
	}
}
