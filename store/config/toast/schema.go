package toast

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// schemaReader collects the schemas that contracts need, each once, and those that they refer to.
type schemaReader struct {
	*parser
	refs references
	// locations has the number of each schema.
	locations map[schemaLocation]int
	list      []schemaSource
	texts     []string
	bytes     int
	// modern is true if schemas are those of JSON Schema, as from OpenAPI 3.1 on.
	modern bool
	// readOnlyKnown is whether a property of the document is readOnly, nil until somebody asks.
	readOnlyKnown *bool
}

// schemaLocation names a schema by its offset in the document and by schemaSource.set, whose names
// stand in it in JSON.
type schemaLocation struct {
	at  int
	set string
}

// schemaSource is a schema as it stands in the document.
type schemaSource struct {
	source.Value
	// set are properties that other schemas for the same value leave to the server.
	set    map[string]bool
	inline bool   // it is a parameter of Swagger 2.0 that is also its schema
	text   string // the finished schema, if it is made of several places
}

// laxSince are the rules (Draft.Needs) of members that skip what they cannot check. Those before
// do not serve the domain.
const laxSince = 6

// Bounds of the schemas of one domain.
const (
	maxSchemas     = 100_000
	maxSchemaBytes = config.MaxDocumentBytes
)

func newSchemaReader(p *parser, root source.Value) *schemaReader {
	s := &schemaReader{parser: p, refs: references{root: root}, locations: map[schemaLocation]int{}}
	for _, v := range source.Find([]source.Value{root}, []string{"openapi"}) {
		s.modern = strings.HasPrefix(strings.Trim(v.Raw, `"`), "3.1")
	}
	return s
}

// use returns the number of a schema.
func (s *schemaReader) use(v source.Value) int { return s.enter(schemaSource{Value: v}) }

// useInline is use for a parameter that is its own schema.
func (s *schemaReader) useInline(v source.Value) int {
	return s.enter(schemaSource{Value: v, inline: true})
}

func (s *schemaReader) enter(from schemaSource) int {
	location := schemaLocation{at: from.At}
	if from.set != nil {
		names, _ := json.Marshal(slices.Sorted(maps.Keys(from.set))) // texts always encode
		location.set = string(names)
	}
	if i, ok := s.locations[location]; ok {
		return i
	}
	s.locations[location] = len(s.list)
	s.list = append(s.list, from)
	return len(s.list) - 1
}

// add takes a schema that does not stand in the document; v is the place to report.
func (s *schemaReader) add(v source.Value, text string) int {
	s.list = append(s.list, schemaSource{Value: v, text: text})
	return len(s.list) - 1
}

// refTo is a $ref to a schema, as JSON.
func refTo(schema int) string { return `"#/$defs/` + strconv.Itoa(schema) + `"` }

// schemas converts all schemas. Those that they refer to are found on the way.
func (s *schemaReader) schemas() []string {
	for i := 0; i < len(s.list); i++ {
		from := s.list[i]
		text := from.text
		if text == "" {
			text = s.convertIn(from.Value, from.inline, from.set)
		}
		if s.bytes += len(text); s.bytes > maxSchemaBytes || len(s.list) > maxSchemas {
			s.fail(from.Value, "is one schema too many: the requests of a domain can have %d schemas and %d bytes of them", maxSchemas, maxSchemaBytes)
			return nil
		}
		s.texts = append(s.texts, text)
	}
	return s.texts
}

// report reports faults where the schemas stand in the document.
func (s *schemaReader) report(faults []config.SchemaFault) {
	for _, f := range faults {
		v := s.list[f.Schema].Value
		for _, step := range f.Pointer { // the conversion has added some
			switch {
			case v.Kind() == source.KindObject:
				if next := source.Find([]source.Value{v}, []string{step}); len(next) > 0 {
					v = next[0]
				}
			case v.Kind() == source.KindArray:
				if i, err := strconv.Atoi(step); err == nil && i >= 0 && i < len(v.Items()) {
					v = v.Items()[i]
				}
			}
		}
		if f.Skipped {
			s.warn(v, "%s", f.Message)
			s.needs = max(s.needs, laxSince)
			continue
		}
		s.fail(v, "%s (%s checks requests by this schema)", f.Message, config.PluginValidate)
	}
}

// followed is what an object with a $ref leads to, or the object.
func (s *schemaReader) followed(v source.Value) (source.Value, bool) {
	for range maxReferences {
		if v.Kind() != source.KindObject {
			s.wrong(v, "an object")
			return v, false
		}
		ref := source.Find([]source.Value{v}, []string{"$ref"})
		if len(ref) == 0 {
			return v, true
		}
		next, ok := s.target(ref[0])
		if !ok {
			return v, false
		}
		v = next
	}
	s.fail(v, "has more than %d references behind one another", maxReferences)
	return v, false
}

// target is what a $ref leads to. One that leads out of the document is a problem.
func (s *schemaReader) target(ref source.Value) (source.Value, bool) {
	if ref.Kind() != source.KindString {
		s.wrong(ref, `a reference, such as "#/components/schemas/Pet"`)
		return ref, false
	}
	text := ref.Text()
	found, ok := s.refs.find(text)
	switch {
	case ok:
		return found, true
	case !strings.HasPrefix(text, "#"):
		s.fail(ref, "%s stands in another file, which %s cannot read: bundle the files into one document first", source.Shorten(source.Quote(text), source.MaxShown), config.PluginValidate)
	default:
		s.fail(ref, "%s leads to nothing in the document: correct the reference", source.Shorten(source.Quote(text), source.MaxShown))
	}
	return ref, false
}
