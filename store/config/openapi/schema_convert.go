package openapi

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config/source"
)

// conversion translates one schema from the Swagger 2.0 or OpenAPI dialect to JSON Schema draft 2020-12.
type conversion struct {
	*schemaReader
	fields map[string]source.Value
	out    []string // converted keywords
	all    []string // additional schemas for allOf
	nulled bool     // the type already includes null
	// readOnlyProps includes the properties from other schemas that apply to the same value.
	readOnlyProps map[string]bool
}

// Schema keywords, grouped by the type of their value.
var (
	plainKeywords = []string{
		"enum", "const", "multipleOf", "maximum", "minimum", "maxLength", "minLength", "pattern", "maxItems", "minItems",
		"uniqueItems", "maxProperties", "minProperties", "minContains", "maxContains", "dependentRequired",
	}
	schemaKeywords = []string{
		"not", "if", "then", "else", "contains", "propertyNames", "additionalProperties", "unevaluatedProperties",
		"unevaluatedItems",
	}
	listKeywords        = []string{"allOf", "prefixItems"}
	mapKeywords         = []string{"properties", "patternProperties", "dependentSchemas"}
	unsupportedKeywords = []string{"$dynamicRef", "$recursiveRef"}
	// checkedFormats lists the formats that are validated. Others are treated as annotations.
	checkedFormats = []string{"date", "date-time"}
)

// convert translates a schema to JSON Schema.
func (s *schemaReader) convert(v source.Value, inline bool) string {
	return s.convertIn(v, inline, nil)
}

// convertIn is like convert, for a schema that inherits readOnly properties through allOf.
func (s *schemaReader) convertIn(v source.Value, inline bool, readOnlyProps map[string]bool) string {
	if v.Kind() == source.KindBoolean {
		return v.Raw
	}
	if v.Kind() != source.KindObject {
		s.InvalidValue(v, `a schema, such as {"type":"string"}`)
		return "true"
	}

	c := conversion{schemaReader: s, fields: fieldsOf(v), readOnlyProps: s.readOnly(v, readOnlyProps)}
	ref, isRef := c.fields["$ref"]
	if isRef {
		target, ok := s.target(ref)
		if !ok {
			return "true"
		}
		c.put("$ref", refTo(c.useIncluded(target)))
	}
	if !isRef || s.modern { // before OpenAPI 3.1, siblings of $ref are ignored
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

// isNullable reports whether the schema allows null in the syntax used before OpenAPI 3.1.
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
				c.all = append(c.all, c.allOf(m)...)
			} else {
				c.put(name, "["+strings.Join(c.convertList(m), ",")+"]")
			}
		}
	}
	for _, name := range mapKeywords {
		if m, ok := c.fields[name]; ok {
			c.put(name, c.convertMap(m))
		}
	}
	for _, name := range unsupportedKeywords {
		if m, ok := c.fields[name]; ok {
			c.Fail(m, "is not supported by %s: write a $ref", c.terms.Validate)
		}
	}

	if items, ok := c.fields["items"]; ok {
		if items.Kind() == source.KindArray { // tuple syntax from before draft 2020-12
			c.put("prefixItems", "["+strings.Join(c.convertList(items), ",")+"]")
		} else {
			c.put("items", c.convert(items, false))
		}
	}
	c.alternatives()
	if required, ok := c.fields["required"]; ok && !inline {
		c.put("required", c.required(required))
	}
}

// convertList converts a list of schemas.
func (c *conversion) convertList(v source.Value) (list []string) {
	if v.Kind() != source.KindArray {
		c.InvalidValue(v, "a list of schemas")
		return nil
	}
	for _, item := range v.Items() {
		list = append(list, c.convert(item, false))
	}
	return list
}

// convertMap converts an object of schemas.
func (c *conversion) convertMap(v source.Value) string {
	if v.Kind() != source.KindObject {
		c.InvalidValue(v, "an object of schemas")
		return "{}"
	}
	var list []string
	for _, m := range v.Fields() {
		list = append(list, m.RawKey+":"+c.convert(m.Value, false))
	}
	return "{" + strings.Join(list, ",") + "}"
}

// types converts type and format.
func (c *conversion) types() {
	v, ok := c.fields["type"]
	if ok && v.Raw == `""` { // Azure API Management exports this
		c.Warn(v, "is empty, so the value can have any type")
		c.Needs = max(c.Needs, partialSchemasSince)
		ok = false
	}
	if ok && v.Raw != `"file"` {
		c.nulled = v.Kind() == source.KindString && c.isNullable() &&
			!c.hasAny("enum", "const", "allOf", "anyOf", "oneOf", "not")
		if c.nulled {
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

// typeText returns a type as JSON, restoring the quotes around "null" that YAML lets authors omit.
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

// bounds converts exclusive bounds, which are booleans before OpenAPI 3.1.
func (c *conversion) bounds() {
	c.bound("minimum", "exclusiveMinimum")
	c.bound("maximum", "exclusiveMaximum")
}

func (c *conversion) bound(inclusiveKeyword, exclusiveKeyword string) {
	exclusive, ok := c.fields[exclusiveKeyword]
	switch {
	case !ok:
	case exclusive.Kind() != source.KindBoolean:
		c.put(exclusiveKeyword, exclusive.Raw)
	case isTrue(exclusive):
		if bound, ok := c.fields[inclusiveKeyword]; ok {
			c.put(exclusiveKeyword, bound.Raw)
			delete(c.fields, inclusiveKeyword)
		}
	}
}

// required converts the required keyword, omitting readOnly properties because clients don't send them.
func (c *conversion) required(v source.Value) string {
	if v.Kind() != source.KindArray || len(c.readOnlyProps) == 0 {
		return v.Raw
	}
	var list []string
	for _, item := range v.Items() {
		if item.Kind() != source.KindString || !c.readOnlyProps[item.Text()] {
			list = append(list, item.Raw)
		}
	}
	return "[" + strings.Join(list, ",") + "]"
}

// alternatives converts oneOf and anyOf, using the discriminator if there is one.
func (c *conversion) alternatives() {
	for _, name := range [...]string{"oneOf", "anyOf"} {
		m, ok := c.fields[name]
		if !ok {
			continue
		}
		list := "[" + strings.Join(c.convertList(m), ",") + "]"
		if chosen := c.discriminated(m); chosen != "" {
			c.all = append(c.all, fmt.Sprintf(`{%s,"else":{%s:%s}}`, chosen, source.Quote(name), list))
		} else {
			c.put(name, list)
		}
	}
}

// discriminated returns "if" and "then" keywords that validate a value against the alternative selected by its
// discriminator. It returns "" if there is no discriminator.
func (c *conversion) discriminated(list source.Value) string {
	d := c.fields["discriminator"]
	if !c.V3 || d.Raw == "" || d.Kind() != source.KindObject || list.Kind() != source.KindArray {
		return ""
	}
	attrs := fieldsOf(d)
	property := textOf(attrs["propertyName"])
	if property == "" {
		return ""
	}
	names, byName := c.discriminatorValues(list, attrs["mapping"])
	if names == nil {
		return ""
	}

	var quoted, cases []string
	for _, name := range names {
		quoted = append(quoted, source.Quote(name))
		cases = append(cases, fmt.Sprintf(`{"if":{"properties":{%s:{"const":%s}}},"then":{"$ref":%s}}`,
			source.Quote(property), source.Quote(name), refTo(byName[name])))
	}
	return fmt.Sprintf(`"if":{"type":"object","required":[%s],"properties":{%s:{"enum":[%s]}}},"then":{"allOf":[%s]}`,
		source.Quote(property), source.Quote(property), strings.Join(quoted, ","), strings.Join(cases, ","))
}

// discriminatorValues returns a discriminator's values in document order, and the index of the schema that each one
// selects. The explicit mapping overrides the names of the alternatives in list.
func (c *conversion) discriminatorValues(list, mapping source.Value) (names []string, byName map[string]int) {
	byName = map[string]int{}
	choose := func(name string, schema int) {
		if _, ok := byName[name]; !ok {
			names = append(names, name)
		}
		byName[name] = schema
	}

	for _, item := range list.Items() {
		for _, ref := range item.Find([]string{"$ref"}) {
			if target, ok := c.refs.Find(textOf(ref)); ok {
				choose(target.Path.Key, c.use(target))
			}
		}
	}

	if mapping.Raw != "" && mapping.Kind() == source.KindObject {
		for _, m := range mapping.Fields() {
			to := textOf(m.Value)
			target, ok := c.refs.Find(to)
			if !ok {
				target, ok = c.refs.Find("#/components/schemas/" + strings.NewReplacer("~", "~0", "/", "~1").Replace(to))
			}
			if ok {
				choose(m.Key, c.use(target))
			}
		}
	}
	return names, byName
}

// maxIncluded limits how many allOf schemas are searched for one value.
const maxIncluded = 200

// readOnly returns the given set, extended with the readOnly properties of v and of the schemas that v
// includes.
func (s *schemaReader) readOnly(v source.Value, readOnlyProps map[string]bool) map[string]bool {
	if !s.hasReadOnly() {
		return nil
	}

	found := maps.Clone(readOnlyProps)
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

// hasReadOnly reports whether the document has any readOnly property. Most have none.
func (s *schemaReader) hasReadOnly() bool {
	if s.readOnlyKnown == nil {
		found := strings.Contains(s.root.Raw, `"readOnly":true`)
		s.readOnlyKnown = &found
	}
	return *s.readOnlyKnown
}

// everySchema calls the given function for a schema and for every schema that it includes through $ref or
// allOf.
func (s *schemaReader) everySchema(v source.Value, each func(attrs map[string]source.Value)) {
	next := []source.Value{v}
	seen := map[int]bool{}
	for len(next) > 0 && len(seen) < maxIncluded {
		v, next = next[0], next[1:]
		if v.Kind() != source.KindObject || seen[v.At] {
			continue
		}
		seen[v.At] = true

		attrs := fieldsOf(v)
		if ref, ok := attrs["$ref"]; ok && ref.Kind() == source.KindString {
			if target, ok := s.refs.Find(ref.Text()); ok {
				next = append(next, target)
			}
			if !s.modern {
				continue // siblings of $ref are ignored
			}
		}

		each(attrs)
		if all, ok := attrs["allOf"]; ok && all.Kind() == source.KindArray {
			next = append(next, all.Items()...)
		}
	}
}

// allOf converts the schemas in allOf.
func (c *conversion) allOf(v source.Value) (list []string) {
	if v.Kind() != source.KindArray || len(c.readOnlyProps) == 0 {
		return c.convertList(v)
	}
	for _, item := range v.Items() {
		if c.requiresReadOnly(item) {
			list = append(list, `{"$ref":`+refTo(c.useIncluded(item))+"}")
		} else {
			list = append(list, c.convert(item, false))
		}
	}
	return list
}

// useIncluded is like schemaReader.use, for a schema that applies to the same value as c. If that schema
// requires a property that is readOnly in c, useIncluded registers a variant without the requirement.
func (c *conversion) useIncluded(v source.Value) int {
	if c.requiresReadOnly(v) {
		return c.enter(schemaSource{Value: v, readOnlyProps: c.readOnlyProps})
	}
	return c.use(v)
}

// requiresReadOnly reports whether v requires a property that only other schemas mark as readOnly.
func (c *conversion) requiresReadOnly(v source.Value) (found bool) {
	if len(c.readOnlyProps) == 0 {
		return false
	}

	markedHere := c.readOnly(v, nil)
	c.everySchema(v, func(attrs map[string]source.Value) {
		if required, ok := attrs["required"]; ok && required.Kind() == source.KindArray {
			for _, item := range required.Items() {
				if item.Kind() == source.KindString && c.readOnlyProps[item.Text()] && !markedHere[item.Text()] {
					found = true
				}
			}
		}
	})
	return found
}

func (s *schemaReader) isReadOnly(v source.Value) bool {
	for range MaxReferences {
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
		if v, ok = s.refs.Find(ref.Text()); !ok {
			return false
		}
	}
	return false
}
