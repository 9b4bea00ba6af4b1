package openapi

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// schemaReader collects and deduplicates the schemas that contracts use, including those they refer to.
type schemaReader struct {
	*Document
	// locations maps each schema to its index in list.
	locations map[schemaLocation]int
	list      []schemaSource
	texts     []string
	bytes     int
	// modern is set for OpenAPI 3.1 and later, which use standard JSON Schema.
	modern bool
	// readOnlyKnown caches the result of hasReadOnly.
	readOnlyKnown *bool
}

// schemaLocation identifies a schema by its offset in the document and by the JSON-encoded names in
// schemaSource.readOnlyProps.
type schemaLocation struct {
	at            int
	readOnlyProps string
}

// schemaSource is a schema as it appears in the document.
type schemaSource struct {
	source.Value
	// readOnlyProps holds the properties that are marked readOnly by other schemas that apply to the same value.
	readOnlyProps map[string]bool
	inline        bool   // a Swagger 2.0 parameter that is also its own schema
	text          string // the converted schema, if it was assembled from several parts
}

// partialSchemasSince is the feature level at which nodes skip the parts of a schema that they cannot check.
// Older nodes would not serve the API at all.
const partialSchemasSince = 6

// Limits on the schemas of one API.
const (
	maxSchemas     = 100_000
	maxSchemaBytes = config.MaxDocumentBytes
)

func newSchemaReader(d *Document) *schemaReader {
	s := &schemaReader{Document: d, locations: map[schemaLocation]int{}}
	for _, v := range d.root.Find([]string{"openapi"}) {
		s.modern = isVersion(v, "3.1") || isVersion(v, "3.2")
	}
	return s
}

// use registers a schema and returns its index.
func (s *schemaReader) use(v source.Value) int { return s.enter(schemaSource{Value: v}) }

// useInline is like schemaReader.use, for a parameter that is its own schema.
func (s *schemaReader) useInline(v source.Value) int {
	return s.enter(schemaSource{Value: v, inline: true})
}

func (s *schemaReader) enter(from schemaSource) int {
	location := schemaLocation{at: from.At}
	if from.readOnlyProps != nil {
		names, _ := json.Marshal(slices.Sorted(maps.Keys(from.readOnlyProps))) // strings always encode
		location.readOnlyProps = string(names)
	}
	if i, ok := s.locations[location]; ok {
		return i
	}
	s.locations[location] = len(s.list)
	s.list = append(s.list, from)
	return len(s.list) - 1
}

// add registers a synthesized schema, whose problems are reported at v.
func (s *schemaReader) add(v source.Value, text string) int {
	s.list = append(s.list, schemaSource{Value: v, text: text})
	return len(s.list) - 1
}

// refTo returns the JSON value of a $ref to a schema.
func refTo(schema int) string { return `"#/$defs/` + strconv.Itoa(schema) + `"` }

// schemas converts all registered schemas, discovering referenced ones along the way.
func (s *schemaReader) schemas() []string {
	for i := 0; i < len(s.list); i++ {
		from := s.list[i]
		text := from.text
		if text == "" {
			text = s.convertIn(from.Value, from.inline, from.readOnlyProps)
		}
		s.bytes += len(text)
		if s.bytes > maxSchemaBytes || len(s.list) > maxSchemas {
			s.Fail(from.Value, "is one schema too many: an API can validate against at most %d schemas, with %d bytes in total",
				maxSchemas, maxSchemaBytes)
			return nil
		}
		s.texts = append(s.texts, text)
	}
	return s.texts
}

// report maps schema faults back to their locations in the document.
func (s *schemaReader) report(faults []config.SchemaFault) {
	for _, f := range faults {
		v := s.list[f.Schema].Value
		for _, step := range f.Pointer { // skip steps that the conversion added
			switch {
			case v.Kind() == source.KindObject:
				if next := v.Find([]string{step}); len(next) > 0 {
					v = next[0]
				}
			case v.Kind() == source.KindArray:
				if i, err := strconv.Atoi(step); err == nil && i >= 0 && i < len(v.Items()) {
					v = v.Items()[i]
				}
			}
		}

		if f.Skipped {
			s.Warn(v, "%s", f.Message)
			s.Needs = max(s.Needs, partialSchemasSince)
			continue
		}
		s.Fail(v, "%s (%s validates requests against this schema)", f.Message, s.terms.Validate)
	}
}

// followed follows a chain of $ref fields and returns the final object.
func (s *schemaReader) followed(v source.Value) (source.Value, bool) {
	for range MaxReferences {
		if v.Kind() != source.KindObject {
			s.InvalidValue(v, "an object")
			return v, false
		}
		ref := v.Find([]string{"$ref"})
		if len(ref) == 0 {
			return v, true
		}
		next, ok := s.target(ref[0])
		if !ok {
			return v, false
		}
		v = next
	}
	s.Fail(v, "has more than %d references in a chain", MaxReferences)
	return v, false
}

// target resolves a $ref. External and dangling references are reported as problems.
func (s *schemaReader) target(ref source.Value) (source.Value, bool) {
	if ref.Kind() != source.KindString {
		s.InvalidValue(ref, `a reference, such as "#/components/schemas/Pet"`)
		return ref, false
	}

	text := ref.Text()
	found, ok := s.refs.Find(text)
	switch {
	case ok:
		return found, true
	case !strings.HasPrefix(text, "#"):
		s.Fail(ref, "%s is in another file, which %s cannot read: bundle the files into one document first",
			reader.Quoted(text), s.terms.Validate)
	default:
		s.Fail(ref, "%s does not resolve to anything in the document: correct the reference", reader.Quoted(text))
	}
	return ref, false
}
