package source

import (
	"bytes"
	"fmt"
	"iter"
	"slices"

	"github.com/tollgate/tollgate/store/config"
)

// File is a document, JSON or YAML, as JSON without white space. It knows the lines that its values
// came from.
type File struct {
	JSON string
	YAML bool // it came so

	raw   []byte
	lines []lineMark // of YAML; nil until they are asked for
}

// WantDocument is what messages ask for where a text is neither JSON nor YAML.
const WantDocument = "a Swagger 2.0 or OpenAPI 3 document in JSON or YAML"

// lineMark says that the line of a document begins at an offset of its JSON. empty: the value is
// an empty one of YAML.
type lineMark struct {
	at, line int
	empty    bool
}

// Read reads a document. Its error is of type Problems. A document that can be read, but has a
// key twice or is nested too deep, is returned beside the error, so that the lines can be told.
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

// Line is the line, from 1, of what begins at an offset of the JSON.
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
		case c == '\\': // what follows is no end of the string
			i++
			at--
		}
		at--
	}
	return line
}

// Empty reports whether the value at an offset is null because nothing stands there, as in "get:".
func (s *File) Empty(at int) bool { return s.YAML && s.mark(at).empty }

// mark is the last one up to an offset.
func (s *File) mark(at int) (last lineMark) {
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
		switch v := (Value{Raw: json, At: at}); v.Kind() {
		case KindObject:
			for _, m := range v.Fields() {
				if !yield(Part{m.Key, m.RawKey, m.Raw, m.KeyAt, m.At}) {
					return
				}
			}
		case KindArray: // not v.items, which would allocate a path for each of millions of items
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

// Extension is the member that holds the plugins, at the top of a document
// and in each operation. extensionAlias is another spelling of it in use; it
// is stored as Extension.
const (
	Extension      = "x-toastcloud-apigw"
	ExtensionAlias = "x-cloudtoast-apigw"
)

// IsExtension tells whether a member of a document has the name of Extension, or its other spelling.
func IsExtension(field string) bool { return field == Extension || field == ExtensionAlias }

// CheckStructure reports what is wrong with the JSON itself, wherever it stands:
// keys that appear twice in one object, of which readers would pick different
// ones, and nesting beyond MaxDepth. ok is false when it nests too deep to be
// read on.
func CheckStructure(text string, r *Report) (ok bool) {
	s := structureWalk{text: text, report: r}
	s.walk(0, 1, nil)
	return !s.tooDeep
}

type structureWalk struct {
	text    string
	report  *Report
	tooDeep bool
}

// walk checks the value at pos and returns its end.
func (s *structureWalk) walk(pos, depth int, p *Path) int {
	c := s.text[pos]
	if c != '{' && c != '[' {
		return skip(s.text, pos)
	}
	if depth > config.MaxDepth {
		if !s.tooDeep {
			s.report.Add(pos, p, fmt.Sprintf("is nested too deep: at most %d levels of objects and arrays are allowed", config.MaxDepth))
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
	var seen map[string]int // how often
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
			if seen[key]++; seen[key] == 2 {
				s.report.Add(keyAt, at, fmt.Sprintf("the key %s stands more than once in this object: keep one", Shorten(s.text[keyAt:pos], MaxShown)))
			}
		}
		pos = s.walk(pos+1, depth+1, at)
	}
	return pos + 1
}
