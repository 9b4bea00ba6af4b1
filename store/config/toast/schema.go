package toast

import (
	"encoding/json"
	"fmt"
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
const partialSchemasSince = 6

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
			s.needs = max(s.needs, partialSchemasSince)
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

// conversion makes a JSON Schema (draft 2020-12) of a schema of the document. Swagger 2.0 and
// OpenAPI 3.0 have a dialect of their own.
type conversion struct {
	*schemaReader
	fields map[string]source.Value
	out    []string // finished members
	all    []string // schemas that must match, too
	nulled bool     // the type has null
	// set are the properties that the server sets (readOnly), also those of other schemas for the
	// same value.
	set map[string]bool
}

// Members of a schema by what stands in them.
var (
	plainKeywords = []string{"enum", "const", "multipleOf", "maximum", "minimum", "maxLength", "minLength", "pattern", "maxItems", "minItems", "uniqueItems",
		"maxProperties", "minProperties", "minContains", "maxContains", "dependentRequired"}
	schemaKeywords = []string{"not", "if", "then", "else", "contains", "propertyNames", "additionalProperties", "unevaluatedProperties", "unevaluatedItems"}
	listKeywords   = []string{"allOf", "prefixItems"}
	mapKeywords    = []string{"properties", "patternProperties", "dependentSchemas"}
	otherKeywords  = []string{"$dynamicRef", "$recursiveRef"}
	// checkedFormats are those that say what a value is. Others are notes.
	checkedFormats = []string{"date", "date-time"}
)

// convert returns the JSON Schema for one of the document.
func (s *schemaReader) convert(v source.Value, inline bool) string {
	return s.convertIn(v, inline, nil)
}

// convertIn is convert for a schema that stands in allOf.
func (s *schemaReader) convertIn(v source.Value, inline bool, set map[string]bool) string {
	if v.Kind() == source.KindBoolean {
		return v.Raw
	}
	if v.Kind() != source.KindObject {
		s.wrong(v, `a schema, such as {"type":"string"}`)
		return "true"
	}
	c := conversion{schemaReader: s, fields: map[string]source.Value{}, set: s.readOnly(v, set)}
	for _, m := range v.Fields() {
		c.fields[m.Key] = m.Value
	}
	ref, isRef := c.fields["$ref"]
	if isRef {
		target, ok := s.target(ref)
		if !ok {
			return "true"
		}
		c.put("$ref", refTo(c.useTogether(target)))
	}
	if !isRef || s.modern { // else what stands beside $ref has no effect
		c.keywords(v, inline)
	}
	if c.all != nil {
		c.put("allOf", "["+strings.Join(c.all, ",")+"]")
	}
	text := "{" + strings.Join(c.out, ",") + "}"
	if c.isNullable() && !c.nulled {
		return `{"anyOf":[{"type":"null"},` + text + `]}`
	}
	return text
}

func (c *conversion) put(name, json string) { c.out = append(c.out, source.Quote(name)+":"+json) }

// isNullable reads what versions before 3.1 have in place of the type null.
func (c *conversion) isNullable() bool {
	return isTrue(c.fields["nullable"]) || isTrue(c.fields["x-nullable"])
}

func (c *conversion) keywords(v source.Value, inline bool) {
	c.types()
	c.bounds()
	for _, name := range plainKeywords {
		if m, ok := c.fields[name]; ok {
			c.put(name, m.Raw)
		}
	}
	for _, name := range schemaKeywords {
		if m, ok := c.fields[name]; ok {
			c.put(name, c.convert(m, false))
		}
	}
	for _, name := range listKeywords {
		if m, ok := c.fields[name]; ok {
			if name == "allOf" {
				c.all = append(c.all, c.together(m)...)
			} else {
				c.put(name, "["+strings.Join(c.listed(m), ",")+"]")
			}
		}
	}
	for _, name := range mapKeywords {
		if m, ok := c.fields[name]; ok {
			c.put(name, c.mapped(m))
		}
	}
	for _, name := range otherKeywords {
		if m, ok := c.fields[name]; ok {
			c.fail(m, "is not supported by %s: write a $ref", config.PluginValidate)
		}
	}
	if items, ok := c.fields["items"]; ok {
		if items.Kind() == source.KindArray { // of drafts before 2020-12
			c.put("prefixItems", "["+strings.Join(c.listed(items), ",")+"]")
		} else {
			c.put("items", c.convert(items, false))
		}
	}
	c.alternatives()
	if required, ok := c.fields["required"]; ok && !inline {
		c.put("required", c.required(required))
	}
}

// listed converts a list of schemas.
func (c *conversion) listed(v source.Value) (list []string) {
	if v.Kind() != source.KindArray {
		c.wrong(v, "a list of schemas")
		return nil
	}
	for _, item := range v.Items() {
		list = append(list, c.convert(item, false))
	}
	return list
}

// mapped converts an object of schemas.
func (c *conversion) mapped(v source.Value) string {
	if v.Kind() != source.KindObject {
		c.wrong(v, "an object of schemas")
		return "{}"
	}
	var list []string
	for _, m := range v.Fields() {
		list = append(list, m.RawKey+":"+c.convert(m.Value, false))
	}
	return "{" + strings.Join(list, ",") + "}"
}

// types reads type and format.
func (c *conversion) types() {
	v, ok := c.fields["type"]
	if ok && v.Raw == `""` { // of Azure API Management
		c.warn(v, "is empty, so the value can have any type")
		c.needs, ok = max(c.needs, partialSchemasSince), false
	}
	if ok && v.Raw != `"file"` {
		if c.nulled = v.Kind() == source.KindString && c.isNullable() && !c.hasAny("enum", "const", "allOf", "anyOf", "oneOf", "not"); c.nulled {
			c.put("type", "["+v.Raw+`,"null"]`)
		} else {
			c.put("type", typeText(v))
		}
	}
	switch format := textOf(c.fields["format"]); {
	case format == "int32":
		c.all = append(c.all, `{"minimum":-2147483648,"maximum":2147483647}`)
	case format == "int64":
		c.all = append(c.all, `{"minimum":-9223372036854775808,"maximum":9223372036854775807}`)
	case slices.Contains(checkedFormats, format):
		c.put("format", source.Quote(format))
	}
}

// typeText is a type as JSON. YAML makes a value of the type null.
func typeText(v source.Value) string {
	switch v.Kind() {
	case source.KindNull:
		return `"null"`
	case source.KindArray:
		var list []string
		for _, item := range v.Items() {
			list = append(list, typeText(item))
		}
		return "[" + strings.Join(list, ",") + "]"
	}
	return v.Raw
}

func (c *conversion) hasAny(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { _, ok := c.fields[name]; return ok })
}

// bounds reads exclusive bounds, which are true or false before OpenAPI 3.1.
func (c *conversion) bounds() {
	for _, side := range [...][2]string{{"minimum", "exclusiveMinimum"}, {"maximum", "exclusiveMaximum"}} {
		exclusive, ok := c.fields[side[1]]
		switch {
		case !ok:
		case exclusive.Kind() != source.KindBoolean:
			c.put(side[1], exclusive.Raw)
		case isTrue(exclusive):
			if bound, ok := c.fields[side[0]]; ok {
				c.put(side[1], bound.Raw)
				delete(c.fields, side[0])
			}
		}
	}
}

// required lists the properties that a request must have: the server sets those that are
// readOnly.
func (c *conversion) required(v source.Value) string {
	if v.Kind() != source.KindArray || len(c.set) == 0 {
		return v.Raw
	}
	var list []string
	for _, item := range v.Items() {
		if item.Kind() != source.KindString || !c.set[item.Text()] {
			list = append(list, item.Raw)
		}
	}
	return "[" + strings.Join(list, ",") + "]"
}

// alternatives reads oneOf and anyOf. A discriminator chooses one of them.
func (c *conversion) alternatives() {
	for _, name := range [...]string{"oneOf", "anyOf"} {
		m, ok := c.fields[name]
		if !ok {
			continue
		}
		list := "[" + strings.Join(c.listed(m), ",") + "]"
		if chosen := c.discriminated(m); chosen != "" {
			c.all = append(c.all, fmt.Sprintf(`{%s,"else":{%s:%s}}`, chosen, source.Quote(name), list))
		} else {
			c.put(name, list)
		}
	}
}

// discriminated is the beginning of a schema whose if matches values that name their
// alternative, and whose then is that alternative; empty if there is no discriminator.
func (c *conversion) discriminated(list source.Value) string {
	d := c.fields["discriminator"]
	if !c.openapi || d.Raw == "" || d.Kind() != source.KindObject || list.Kind() != source.KindArray {
		return ""
	}
	attrs := fieldsOf(d)
	property := textOf(attrs["propertyName"])
	if property == "" {
		return ""
	}
	byName := map[string]int{} // schemas
	var names []string
	choose := func(name string, schema int) {
		if _, ok := byName[name]; !ok {
			names = append(names, name)
		}
		byName[name] = schema
	}
	for _, item := range list.Items() {
		for _, ref := range source.Find([]source.Value{item}, []string{"$ref"}) {
			if target, ok := c.refs.find(textOf(ref)); ok {
				choose(target.Path.Key, c.use(target))
			}
		}
	}
	if mapping := attrs["mapping"]; mapping.Raw != "" && mapping.Kind() == source.KindObject {
		for _, m := range mapping.Fields() {
			to := textOf(m.Value)
			target, ok := c.refs.find(to)
			if !ok {
				target, ok = c.refs.find("#/components/schemas/" + strings.NewReplacer("~", "~0", "/", "~1").Replace(to))
			}
			if ok {
				choose(m.Key, c.use(target))
			}
		}
	}
	if names == nil {
		return ""
	}
	var quoted, cases []string
	for _, name := range names {
		quoted = append(quoted, source.Quote(name))
		cases = append(cases, fmt.Sprintf(`{"if":{"properties":{%s:{"const":%s}}},"then":{"$ref":%s}}`, source.Quote(property), source.Quote(name), refTo(byName[name])))
	}
	return fmt.Sprintf(`"if":{"type":"object","required":[%s],"properties":{%s:{"enum":[%s]}}},"then":{"allOf":[%s]}`,
		source.Quote(property), source.Quote(property), strings.Join(quoted, ","), strings.Join(cases, ","))
}

// maxTogether bounds how many schemas of allOf are looked through for one value.
const maxTogether = 200

// readOnly adds the readOnly properties of a schema, and of those that hold for the same value, to
// a set.
func (s *schemaReader) readOnly(v source.Value, set map[string]bool) map[string]bool {
	if !s.hasReadOnly() {
		return nil
	}
	found := maps.Clone(set)
	s.everySchema(v, func(attrs map[string]source.Value) {
		properties, ok := attrs["properties"]
		if !ok || properties.Kind() != source.KindObject {
			return
		}
		for _, m := range properties.Fields() {
			if s.isReadOnly(m.Value) {
				if found == nil {
					found = map[string]bool{}
				}
				found[m.Key] = true
			}
		}
	})
	return found
}

// hasReadOnly tells whether the document has such a property at all: most have none.
func (s *schemaReader) hasReadOnly() bool {
	if s.readOnlyKnown == nil {
		found := strings.Contains(s.refs.root.Raw, `"readOnly":true`)
		s.readOnlyKnown = &found
	}
	return *s.readOnlyKnown
}

// everySchema calls each with the members of a schema and of those in its allOf.
func (s *schemaReader) everySchema(v source.Value, each func(attrs map[string]source.Value)) {
	next := []source.Value{v}
	seen := map[int]bool{}
	for len(next) > 0 && len(seen) < maxTogether {
		v, next = next[0], next[1:]
		if v.Kind() != source.KindObject || seen[v.At] {
			continue
		}
		seen[v.At] = true
		attrs := fieldsOf(v)
		if ref, ok := attrs["$ref"]; ok && ref.Kind() == source.KindString {
			if target, ok := s.refs.find(ref.Text()); ok {
				next = append(next, target)
			}
			if !s.modern {
				continue // what stands beside $ref has no effect
			}
		}
		each(attrs)
		if all, ok := attrs["allOf"]; ok && all.Kind() == source.KindArray {
			next = append(next, all.Items()...)
		}
	}
}

// together converts the schemas of allOf.
func (c *conversion) together(v source.Value) (list []string) {
	if v.Kind() != source.KindArray || len(c.set) == 0 {
		return c.listed(v)
	}
	for _, item := range v.Items() {
		if c.requiresSet(item) {
			list = append(list, `{"$ref":`+refTo(c.useTogether(item))+"}")
		} else {
			list = append(list, c.convert(item, false))
		}
	}
	return list
}

// useTogether returns the number of a schema that holds for the same value as this one. It can
// require a property that is readOnly here: it then holds without that property.
func (c *conversion) useTogether(v source.Value) int {
	if c.requiresSet(v) {
		return c.enter(schemaSource{Value: v, set: c.set})
	}
	return c.use(v)
}

// requiresSet tells whether a schema requires a property that only other schemas leave to the
// server.
func (c *conversion) requiresSet(v source.Value) (found bool) {
	if len(c.set) == 0 {
		return false
	}
	own := c.readOnly(v, nil)
	c.everySchema(v, func(attrs map[string]source.Value) {
		if required, ok := attrs["required"]; ok && required.Kind() == source.KindArray {
			for _, item := range required.Items() {
				found = found || item.Kind() == source.KindString && c.set[item.Text()] && !own[item.Text()]
			}
		}
	})
	return found
}

func (s *schemaReader) isReadOnly(v source.Value) bool {
	for range maxReferences {
		if v.Kind() != source.KindObject {
			return false
		}
		attrs := fieldsOf(v)
		if isTrue(attrs["readOnly"]) {
			return true
		}
		ref, ok := attrs["$ref"]
		if !ok || ref.Kind() != source.KindString {
			return false
		}
		if v, ok = s.refs.find(ref.Text()); !ok {
			return false
		}
	}
	return false
}
