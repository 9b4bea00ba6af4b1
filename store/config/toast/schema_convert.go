package toast

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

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
		c.needs, ok = max(c.needs, laxSince), false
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
