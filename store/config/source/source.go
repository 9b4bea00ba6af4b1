// Package source reads JSON and YAML for the configuration readers. It converts both to compact JSON, and then
// navigates and edits that text in place, so that the author's key order and number formatting survive. It also
// collects problems, along with their JSON paths and source lines.
package source

import (
	"bytes"
	"fmt"
	"iter"
	"slices"

	"github.com/tollgate/tollgate/store/config"
)

// File is a JSON or YAML document converted to compact JSON. It can map offsets in that JSON back to source
// lines.
type File struct {
	JSON string
	YAML bool // the input was YAML

	raw   []byte
	lines []lineMark // YAML only; built lazily
}

// WantDocument describes the expected input in syntax error messages.
const WantDocument = "a Swagger 2.0 or OpenAPI 3 document in JSON or YAML"

// lineMark maps a JSON offset to a source line. If empty is set, the YAML value was left blank.
type lineMark struct {
	at, line int
	empty    bool
}

// Read parses a JSON or YAML document. Its error is of type config.Problems. If the document has duplicate keys
// or is nested too deeply, Read returns the File as well as the error, so that callers can look up line
// numbers.
func Read(raw []byte) (*File, error) {
	text, isYAML, err := ReadText(raw)
	if err != nil {
		return nil, err
	}

	s := &File{JSON: text, YAML: isYAML, raw: bytes.TrimPrefix(fromUTF16(raw), []byte("\ufeff"))}
	var r Report
	CheckStructure(text, &r)
	if problems := r.Problems(); problems != nil {
		return s, problems
	}
	return s, nil
}

// Line returns the 1-based source line for an offset in the JSON.
func (s *File) Line(at int) int {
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
		case c == '\\': // an escaped character cannot end the string
			i++
			at--
		}
		at--
	}
	return line
}

// Empty reports whether the value at an offset is null because it was left blank, as in "get:".
func (s *File) Empty(at int) bool { return s.YAML && s.mark(at).empty }

// mark returns the last mark at or before an offset.
func (s *File) mark(at int) (last lineMark) {
	if s.lines == nil {
		s.lines = []lineMark{}
		_, _ = (&yamlReader{lines: &s.lines}).read(s.raw) // it has been parsed successfully before
	}
	i, _ := slices.BinarySearchFunc(s.lines, at+1, func(m lineMark, at int) int { return m.at - at })
	if i > 0 {
		last = s.lines[i-1]
	}
	return last
}

// Part is an object field or array item in a File's JSON.
type Part struct {
	// Key is empty for an item. Name is the key as written, with quotes.
	Key, Name string
	// JSON is the value.
	JSON string
	// At is the offset of the key or item, and ValueAt is the offset of the value.
	At, ValueAt int
}

// Parts iterates over the children of the object or array at the given offset, in document order. It yields
// nothing for other values.
func Parts(json string, at int) iter.Seq[Part] {
	return func(yield func(Part) bool) {
		switch v := (Value{Raw: json, At: at}); v.Kind() {
		case KindObject:
			for _, m := range v.Fields() {
				if !yield(Part{m.Key, m.RawKey, m.Raw, m.KeyAt, m.At}) {
					return
				}
			}
		case KindArray: // v.Items would allocate a path for each of possibly millions of items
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

// Extension is the OpenAPI extension that holds the plugins, at the top level of a document and in each
// operation. ExtensionAlias is an alternative spelling, which is stored as Extension.
const (
	Extension      = "x-toastcloud-apigw"
	ExtensionAlias = "x-cloudtoast-apigw"
)

// IsExtension reports whether a field name is Extension or ExtensionAlias.
func IsExtension(field string) bool { return field == Extension || field == ExtensionAlias }

// CheckStructure reports duplicate keys, which different parsers would resolve differently, and nesting beyond
// config.MaxDepth. It returns false if the text is nested too deeply to read further.
func CheckStructure(text string, r *Report) (ok bool) {
	s := structureWalk{text: text, report: r}
	s.walk(0, 1, nil)
	return !s.tooDeep
}

type structureWalk struct {
	text    string
	report  *Report
	tooDeep bool
	native  *File // set if the text is a native file
}

// walk checks the value at pos and returns its end.
func (s *structureWalk) walk(pos, depth int, p *Path) int {
	c := s.text[pos]
	if c != '{' && c != '[' {
		return skip(s.text, pos)
	}
	if depth > config.MaxDepth {
		if !s.tooDeep {
			s.report.Add(pos, p, fmt.Sprintf("is nested too deeply: at most %d levels of objects and arrays are allowed",
				config.MaxDepth))
		}
		s.tooDeep = true
		return skip(s.text, pos)
	}

	if c == '[' {
		return s.walkArray(pos, depth, p)
	}
	return s.walkObject(pos, depth, p)
}

func (s *structureWalk) walkArray(pos, depth int, p *Path) int {
	pos++
	for i := 0; s.text[pos] != ']'; i++ {
		if s.text[pos] == ',' {
			pos++
		}
		if s.text[pos] == '{' || s.text[pos] == '[' {
			pos = s.walk(pos, depth+1, p.item(i))
		} else {
			pos = skip(s.text, pos)
		}
	}
	return pos + 1
}

func (s *structureWalk) walkObject(pos, depth int, p *Path) int {
	var seen map[string]int // occurrences per key; not allocated for an object with a single key
	first := ""
	pos++

	for n := 0; s.text[pos] != '}'; n++ {
		if s.text[pos] == ',' {
			pos++
		}
		keyAt := pos
		pos = skipString(s.text, pos)
		key := DecodeString(s.text[keyAt:pos])
		at := p.Field(key)

		switch n {
		case 0:
			first = key
		case 1:
			seen = map[string]int{first: 1}
			fallthrough
		default:
			seen[key]++
			if seen[key] == 2 && s.native != nil {
				s.native.duplicate(s.report, keyAt, at)
			} else if seen[key] == 2 {
				s.report.Add(keyAt, at, fmt.Sprintf("the key %s appears more than once in this object: keep one",
					Shorten(s.text[keyAt:pos], MaxShown)))
			}
		}

		pos = s.walk(pos+1, depth+1, at)
	}
	return pos + 1
}
