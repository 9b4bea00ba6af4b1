package native

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
)

// SchemaFile is the name under which the JSON Schema is published in the docs directory.
const SchemaFile = "tollgate.schema.json"

// SchemaComment is the first line of generated files, which makes editors load the schema.
const SchemaComment = "# yaml-language-server: $schema=https://raw.githubusercontent.com/tollgate/tollgate/main/docs/" + SchemaFile + "\n"

// schema is the subset of JSON Schema that describes the format. It uses draft 7, which all editors support.
type schema struct {
	Dialect     string `json:"$schema,omitempty"`
	Title       string `json:"title,omitempty"`
	Description string `json:"description,omitempty"`
	Ref         string `json:"$ref,omitempty"`

	AnyOf   []*schema `json:"anyOf,omitempty"`
	Type    []string  `json:"type,omitempty"`
	Enum    []string  `json:"enum,omitempty"`
	Pattern string    `json:"pattern,omitempty"`
	Minimum *int64    `json:"minimum,omitempty"`
	Maximum *int64    `json:"maximum,omitempty"`

	Items    *schema `json:"items,omitempty"`
	MinItems int64   `json:"minItems,omitempty"`
	MaxItems int64   `json:"maxItems,omitempty"`

	Required          []string           `json:"required,omitempty"`
	Properties        map[string]*schema `json:"properties,omitempty"`
	PatternProperties map[string]*schema `json:"patternProperties,omitempty"`
	PropertyNames     *schema            `json:"propertyNames,omitempty"`
	// Additional is the JSON of a schema, or false.
	Additional    json.RawMessage `json:"additionalProperties,omitempty"`
	MinProperties int64           `json:"minProperties,omitempty"`
	MaxProperties int64           `json:"maxProperties,omitempty"`

	Definitions map[string]*schema `json:"definitions,omitempty"`
}

// Schema returns the JSON Schema of a file as its author writes it, with references unresolved. It accepts every
// file that the reader accepts, but doesn't check how keys relate to each other.
func Schema() []byte {
	root := &schema{Definitions: map[string]*schema{
		"reference": {
			Description: "Text with ${env:NAME} or ${file:NAME}.",
			Type:        []string{"string"},
			Pattern:     referencePattern,
		},
		"merge": {
			Description: "A YAML merge key, which copies the keys of other maps.",
			Type:        []string{"object", "array"},
			Items:       ofType("object"),
		},
	}}

	file := root.object(File)
	file.Dialect = "http://json-schema.org/draft-07/schema#"
	file.Title = "Tollgate configuration"
	file.Definitions = root.Definitions
	file.PatternProperties["^x-"] = &schema{Description: "Ignored, so that it can hold YAML anchors."}
	file.AnyOf = []*schema{{Required: []string{keyAPIs}}, {Required: []string{keyProducts}}}

	var text strings.Builder
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	_ = e.Encode(file) // the value always encodes
	return []byte(text.String())
}

const (
	referencePattern = `\$\{(env|file):`
	mergePattern     = `^<<$`
)

// mapping returns the schema of any YAML mapping. Editors validate a merge key without expanding it first.
func mapping() *schema {
	return &schema{Type: []string{"object"}, PatternProperties: map[string]*schema{mergePattern: refer("merge")}}
}

func ofType(types ...string) *schema { return &schema{Type: types} }

func matching(pattern string) *schema {
	return &schema{Type: []string{"string"}, Pattern: "^(" + pattern + ")$"}
}

func refer(name string) *schema { return &schema{Ref: "#/definitions/" + name} }

func quantityPattern(units []unit) *schema {
	var suffixes []string
	for _, u := range units {
		suffixes = append(suffixes, u.suffix)
	}
	return matching(digitsPattern + "(" + strings.Join(suffixes, "|") + ")")
}

// forType returns the schema of a type, and adds the objects that it uses to the definitions.
func (root *schema) forType(t *Type) *schema {
	forms := root.forms(t)
	var distinct []*schema
	for _, form := range forms {
		if form.Ref == "" || !slices.ContainsFunc(distinct, func(s *schema) bool { return s.Ref == form.Ref }) {
			distinct = append(distinct, form)
		}
	}
	if len(distinct) == 1 && distinct[0].Ref == "" {
		return distinct[0]
	}
	return &schema{AnyOf: distinct} // draft 7 would ignore a description next to $ref
}

// forms returns the alternative schemas of a type.
func (root *schema) forms(t *Type) (forms []*schema) {
	reference := refer("reference")
	switch t.Kind {
	case Text:
		if t.Pattern == "" {
			return []*schema{ofType("string", "number", "boolean")}
		}
		forms = []*schema{matching(t.Pattern), reference}
		if regexp.MustCompile(forms[0].Pattern).MatchString("1") || t == statusOrClass { // YAML parsers read such text as a number
			forms = append(forms, ofType("integer"))
		}
	case Integer:
		forms = []*schema{{Type: []string{"integer"}, Minimum: &t.Min, Maximum: &t.Max}, matching(digitsPattern), reference}
	case Decimal:
		forms = []*schema{{Type: []string{"number"}, Minimum: &t.Min, Maximum: &t.Max}, matching(decimalPattern), reference}
	case Boolean:
		forms = []*schema{ofType("boolean"), matching(strings.Join(slices.Concat(trueWords, falseWords), "|")), reference}
	case Duration:
		forms = []*schema{quantityPattern(timeUnits), reference}
	case Size:
		forms = []*schema{quantityPattern(sizeUnits), reference}
	case Data:
		forms = []*schema{ofType("string", "number", "boolean", "object", "array")}
	case Spec:
		forms = []*schema{ofType("string", "object")}
	case List:
		forms = append(root.forms(t.Elem), &schema{
			Type:     []string{"array"},
			Items:    root.forType(t.Elem),
			MinItems: t.Min,
			MaxItems: t.Max,
		})
	case Map:
		forms = []*schema{root.mapOf(t)}
		for _, short := range t.Short {
			forms = append(forms, root.forms(short)...)
		}
	case Object:
		if root.Definitions[t.Name] == nil {
			root.Definitions[t.Name] = root.object(t)
		}
		forms = []*schema{refer(t.Name)}
		for _, short := range t.Short {
			if short.Kind == List && short.Elem.Kind == Object { // a map is the object itself, never a single item
				singleItemForms := len(root.forms(short.Elem))
				forms = append(forms, root.forms(short)[singleItemForms:]...)
			} else {
				forms = append(forms, root.forms(short)...)
			}
		}
	}

	if t.Dollars {
		forms = append(forms, matching(dollarsPattern))
	}
	if t.Words != nil {
		forms = append(forms, &schema{Enum: t.Words}, reference)
	}
	return forms
}

func (root *schema) mapOf(t *Type) *schema {
	value := root.forType(t.Elem)
	if t.Blank {
		value.AnyOf = append(value.AnyOf, ofType("null"))
	}

	s := mapping()
	s.MinProperties, s.MaxProperties = t.Min, t.Max
	s.Additional, _ = json.Marshal(value) // the value always encodes
	if t.Pattern != "" {
		s.PropertyNames = &schema{Pattern: "^(" + t.Pattern + ")$|" + mergePattern + "|" + referencePattern}
	}
	return s
}

func (root *schema) object(t *Type) *schema {
	s := mapping()
	s.Properties = map[string]*schema{}
	s.Additional = json.RawMessage("false")
	for _, f := range t.Fields {
		property := root.forType(f.Type)
		property.Description = f.Help
		if f.Default != "" {
			property.Description += " Default: " + f.Default + "."
		}
		s.Properties[f.Name] = property

		if f.Unless != "" {
			s.AnyOf = []*schema{{Required: []string{f.Name}}, {Required: []string{f.Unless}}}
		} else if f.Required {
			s.Required = append(s.Required, f.Name)
		}
	}
	return s
}
