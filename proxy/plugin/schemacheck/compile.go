package schemacheck

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/tollgate/tollgate/store/catalog"
)

// Check is catalog.ParseOptions.Schemas.
func Check(schemas []string) []catalog.SchemaFault {
	c, faults := compileAll(schemas)
	return append(faults, c.skipped...)
}

// compiler makes rules of schemas. The library checks the schemas and reads them. It does not get
// their references: it would look for each schema in a list, which takes minutes if thousands
// refer to each other.
type compiler struct {
	library    *jsonschema.Compiler
	validators []*validator // by the number of the schema
	// skipped are the patterns that are not checked.
	skipped []catalog.SchemaFault
}

func compile(schemas []string) (validators []*validator, faults []catalog.SchemaFault) {
	c, faults := compileAll(schemas)
	return c.validators, faults
}

func compileAll(schemas []string) (c *compiler, faults []catalog.SchemaFault) {
	c = &compiler{library: jsonschema.NewCompiler(), validators: make([]*validator, len(schemas))}
	c.library.DefaultDraft(jsonschema.Draft2020)
	c.library.AssertFormat()
	c.library.UseLoader(noLoader{})
	c.library.UseRegexpEngine(func(s string) (jsonschema.Regexp, error) { return newPattern(s) })
	first := make(map[string]int, len(schemas)) // by text: most parameters of a large document have the same few schemas
	for i, text := range schemas {
		if at, ok := first[text]; ok {
			c.validators[i] = c.validators[at]
			continue
		}
		first[text], c.validators[i] = i, new(validator)
	}
	found, skipped := map[int][]catalog.SchemaFault{}, []catalog.SchemaFault(nil)
	for i, text := range schemas {
		if first[text] == i {
			c.skipped = nil
			found[i] = c.compile(i, text)
			found[i] = append(found[i], c.skipped...)
		}
		for _, fault := range found[first[text]] {
			if fault.Schema = i; fault.Skipped {
				skipped = append(skipped, fault)
			} else {
				faults = append(faults, fault)
			}
		}
	}
	if c.skipped = skipped; skipped != nil {
		settle(c.validators)
	}
	if faults == nil {
		markCycles(c.validators)
	}
	return c, faults
}

// noLoader is for schemas that stand elsewhere. There are none: catalog refuses them.
type noLoader struct{}

func (noLoader) Load(url string) (any, error) { return nil, errors.New("nothing is loaded") }

func (c *compiler) compile(i int, schema string) []catalog.SchemaFault {
	from, err := jsonschema.UnmarshalJSON(strings.NewReader(schema))
	if err != nil {
		return []catalog.SchemaFault{{Message: err.Error()}}
	}
	hideReferences(from)
	url := "tollgate:" + strconv.Itoa(i)
	if err := c.library.AddResource(url, from); err != nil {
		return []catalog.SchemaFault{{Message: err.Error()}}
	}
	s, err := c.library.Compile(url)
	if err != nil {
		return faultsOf(err)
	}
	c.fill(c.validators[i], s)
	return nil
}

// hideReferences puts the references of a schema where the library only keeps them.
func hideReferences(v any) {
	switch v := v.(type) {
	case map[string]any:
		if ref, ok := v["$ref"].(string); ok && strings.HasPrefix(ref, refPrefix) {
			delete(v, "$ref")
			v["$comment"] = ref
		}
		for _, in := range v {
			hideReferences(in)
		}
	case []any:
		for _, in := range v {
			hideReferences(in)
		}
	}
}

const refPrefix = "#/$defs/"

// validator makes a rule of a compiled schema; nil for one that everything matches.
func (c *compiler) validator(s *jsonschema.Schema) *validator {
	if s == nil || s.Bool != nil && *s.Bool {
		return nil
	}
	r := new(validator)
	c.fill(r, s)
	if r.bare && len(r.all) == 1 {
		return r.all[0]
	}
	return r
}

// anything is a rule that lets everything pass, where it matters that there is one.
var anything = &validator{types: every, accepted: every}

// present is the rule of a schema, nil only if there is no schema.
func (c *compiler) present(s *jsonschema.Schema) *validator {
	if r := c.validator(s); r != nil || s == nil {
		return r
	}
	return anything
}

func (c *compiler) list(from []*jsonschema.Schema) (list []*validator) {
	for _, s := range from {
		list = append(list, c.validator(s))
	}
	return list
}

func (c *compiler) fill(r *validator, s *jsonschema.Schema) {
	r.types = every
	if s.Bool != nil {
		r.never = !*s.Bool
		return
	}
	r.bare = true
	if s.Types != nil {
		r.types, r.whole = kindsOf(s.Types)
	}
	if s.Enum != nil {
		r.allowed = valuesOf(s.Enum.Values)
	}
	if s.Const != nil {
		if r.allowed != nil {
			r.all = append(r.all, &validator{types: every, allowed: r.allowed})
		}
		r.allowed = valuesOf([]any{*s.Const})
	}
	r.all = append(r.all, c.list(s.AllOf)...)
	r.any, r.one = c.list(s.AnyOf), c.list(s.OneOf)
	r.not, r.when, r.then, r.without = c.validator(s.Not), c.present(s.If), c.validator(s.Then), c.validator(s.Else)
	if s.Not != nil && r.not == nil {
		r.never = true
	}
	r.objects, r.arrays, r.texts, r.numbers = c.objects(s), c.arrays(s), c.texts(s), numbersOf(s)
	r.bare = !r.never && r.types == every && r.allowed == nil && r.all == nil && r.any == nil && r.one == nil && r.not == nil && r.when == nil &&
		r.objects == nil && r.arrays == nil && r.texts == nil && r.numbers == nil
	if number, ok := strings.CutPrefix(s.Comment, refPrefix); ok {
		if i, err := strconv.Atoi(number); err == nil && i < len(c.validators) {
			r.all = append(r.all, c.validators[i])
		}
	}
}

func kindsOf(types *jsonschema.Types) (kinds kind, whole bool) {
	isNumber := false
	for _, name := range types.ToStrings() {
		switch name {
		case "null":
			kinds |= null
		case "boolean":
			kinds |= boolean
		case "number":
			kinds, isNumber = kinds|number, true
		case "integer":
			kinds, whole = kinds|number, true
		case "string":
			kinds |= text
		case "array":
			kinds |= array
		case "object":
			kinds |= object
		}
	}
	return kinds, whole && !isNumber
}

// valuesOf lists values that came from JSON.
func valuesOf(list []any) *values {
	all := &values{texts: map[string]bool{}}
	var names []string
	for _, v := range list {
		var b bytes.Buffer
		e := json.NewEncoder(&b)
		e.SetEscapeHTML(false)
		if e.Encode(v) != nil {
			continue
		}
		var t tree
		if t.read(b.Bytes()) == nil {
			all.texts[string(t.appendCanonical(nil, 0))] = true
			all.kinds |= t.values[0].kind
			names = append(names, strings.TrimSpace(b.String()))
		}
	}
	const few = 5
	if len(names) > few {
		names = append(names[:few], fmt.Sprintf("one of %d others", len(names)-few))
	}
	all.shown = strings.Join(names, " or ")
	return all
}

func intOr(n *int, otherwise int) int {
	if n == nil {
		return otherwise
	}
	return *n
}

func (c *compiler) objects(s *jsonschema.Schema) *objects {
	if len(s.Properties) == 0 && len(s.Required) == 0 && s.PatternProperties == nil && s.AdditionalProperties == nil && s.PropertyNames == nil &&
		s.MinProperties == nil && s.MaxProperties == nil && s.DependentRequired == nil && s.DependentSchemas == nil && s.UnevaluatedProperties == nil {
		return nil
	}
	o := &objects{
		properties: map[string]property{}, required: s.Required, unevaluated: c.present(s.UnevaluatedProperties), names: c.validator(s.PropertyNames),
		fewest: intOr(s.MinProperties, 0), most: intOr(s.MaxProperties, -1), dependents: s.DependentRequired,
	}
	for name, of := range s.Properties {
		o.properties[name] = property{validator: c.validator(of), known: true}
	}
	for i, name := range s.Required {
		if i < 64 {
			p := o.properties[name]
			p.required |= 1 << i
			o.properties[name] = p
		}
	}
	for expression, of := range s.PatternProperties {
		p := patternValidator{expression.(*pattern), c.validator(of)}
		if p.skipped { // any name may match
			c.skip(s.Location, "patternProperties", p.text)
			p.validator = nil
		}
		o.patterns = append(o.patterns, p)
	}
	slices.SortFunc(o.patterns, func(a, b patternValidator) int { return strings.Compare(a.String(), b.String()) })
	switch of := s.AdditionalProperties.(type) {
	case bool:
		if o.additional = anything; !of {
			o.additional = &validator{never: true}
		}
	case *jsonschema.Schema:
		o.additional = c.present(of)
	}
	for name, of := range s.DependentSchemas {
		if o.dependentValidators == nil {
			o.dependentValidators = map[string]*validator{}
		}
		o.dependentValidators[name] = c.validator(of)
	}
	return o
}

func (c *compiler) arrays(s *jsonschema.Schema) *arrays {
	a := &arrays{
		prefix: c.list(s.PrefixItems), items: c.present(s.Items2020), unevaluatedItems: c.present(s.UnevaluatedItems),
		shortest: intOr(s.MinItems, 0), longest: intOr(s.MaxItems, -1), unique: s.UniqueItems,
		contains: c.present(s.Contains), least: intOr(s.MinContains, 1), atMost: intOr(s.MaxContains, -1),
	}
	if a.prefix == nil && a.items == nil && a.unevaluatedItems == nil && a.shortest == 0 && a.longest < 0 && !a.unique && a.contains == nil {
		return nil
	}
	return a
}

func (c *compiler) texts(s *jsonschema.Schema) *texts {
	if s.MinLength == nil && s.MaxLength == nil && s.Pattern == nil && s.Format == nil {
		return nil
	}
	t := &texts{minLength: intOr(s.MinLength, 0), maxLength: intOr(s.MaxLength, -1), format: s.Format}
	if s.Pattern != nil {
		if t.pattern = s.Pattern.(*pattern); t.pattern.skipped {
			c.skip(s.Location, "pattern", t.pattern.text)
		}
	}
	return t
}

func numbersOf(s *jsonschema.Schema) *numbers {
	if s.Minimum == nil && s.Maximum == nil && s.ExclusiveMinimum == nil && s.ExclusiveMaximum == nil && s.MultipleOf == nil {
		return nil
	}
	return &numbers{newBound(s.Minimum), newBound(s.Maximum), newBound(s.ExclusiveMinimum), newBound(s.ExclusiveMaximum), newBound(s.MultipleOf)}
}
