package schemacheck

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/tollgate/tollgate/store/config"
)

// Check returns the problems in a list of schemas. It implements reader.Options.Schemas.
func Check(schemas []string) []config.SchemaFault {
	c, faults := compileAll(schemas)
	return append(faults, c.skipped...)
}

// compiler turns schemas into validators. The jsonschema library checks and parses each schema, but we resolve
// references ourselves, because the library's linear search takes minutes for thousands of schemas.
type compiler struct {
	library    *jsonschema.Compiler
	validators []*validator // indexed by schema number
	// skipped lists the patterns that are not enforced.
	skipped []config.SchemaFault
}

func compile(schemas []string) (validators []*validator, faults []config.SchemaFault) {
	c, faults := compileAll(schemas)
	return c.validators, faults
}

func compileAll(schemas []string) (c *compiler, faults []config.SchemaFault) {
	c = &compiler{library: jsonschema.NewCompiler(), validators: make([]*validator, len(schemas))}
	c.library.DefaultDraft(jsonschema.Draft2020)
	c.library.AssertFormat()
	c.library.UseLoader(noLoader{})
	c.library.UseRegexpEngine(func(s string) (jsonschema.Regexp, error) { return newPattern(s) })

	first := make(map[string]int, len(schemas)) // deduplicates schemas, since most parameters share a few
	for i, text := range schemas {
		if at, ok := first[text]; ok {
			c.validators[i] = c.validators[at]
			continue
		}
		first[text] = i
		c.validators[i] = new(validator)
	}

	found := map[int][]config.SchemaFault{}
	var skipped []config.SchemaFault
	for i, text := range schemas {
		if first[text] == i {
			c.skipped = nil
			found[i] = c.compile(i, text)
			found[i] = append(found[i], c.skipped...)
		}
		for _, fault := range found[first[text]] {
			fault.Schema = i
			if fault.Skipped {
				skipped = append(skipped, fault)
			} else {
				faults = append(faults, fault)
			}
		}
	}
	c.skipped = skipped

	if skipped != nil {
		relaxSkipped(c.validators)
	}
	if faults == nil {
		markCycles(c.validators)
	}
	return c, faults
}

// noLoader rejects external schemas, which the document parser has already ruled out.
type noLoader struct{}

func (noLoader) Load(url string) (any, error) { return nil, errors.New("nothing is loaded") }

func (c *compiler) compile(i int, schema string) []config.SchemaFault {
	document, err := jsonschema.UnmarshalJSON(strings.NewReader(schema))
	if err != nil {
		return []config.SchemaFault{{Message: err.Error()}}
	}
	hideReferences(document)

	url := "tollgate:" + strconv.Itoa(i)
	if err := c.library.AddResource(url, document); err != nil {
		return []config.SchemaFault{{Message: err.Error()}}
	}
	s, err := c.library.Compile(url)
	if err != nil {
		return faultsOf(err)
	}

	c.fill(c.validators[i], s)
	return nil
}

// hideReferences moves each $ref to $comment, which the library preserves without resolving it.
func hideReferences(v any) {
	switch v := v.(type) {
	case map[string]any:
		if ref, ok := v["$ref"].(string); ok && strings.HasPrefix(ref, refPrefix) {
			delete(v, "$ref")
			v["$comment"] = ref
		}
		for _, child := range v {
			hideReferences(child)
		}
	case []any:
		for _, child := range v {
			hideReferences(child)
		}
	}
}

const refPrefix = "#/$defs/"

// validator converts a compiled schema. It returns nil if everything matches.
func (c *compiler) validator(s *jsonschema.Schema) *validator {
	acceptsAll := s == nil || (s.Bool != nil && *s.Bool)
	if acceptsAll {
		return nil
	}

	r := new(validator)
	c.fill(r, s)
	if r.bare && len(r.allOf) == 1 {
		return r.allOf[0]
	}
	return r
}

// anything is a validator that accepts every value. It is used for keywords whose mere presence matters.
var anything = &validator{types: allKinds, accepted: allKinds}

// present is like the validator method, but returns nil only if there is no schema.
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
	r.types = allKinds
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
			r.allOf = append(r.allOf, &validator{types: allKinds, allowed: r.allowed})
		}
		r.allowed = valuesOf([]any{*s.Const})
	}

	r.allOf = append(r.allOf, c.list(s.AllOf)...)
	r.anyOf = c.list(s.AnyOf)
	r.oneOf = c.list(s.OneOf)
	r.not = c.validator(s.Not)
	r.ifSchema = c.present(s.If)
	r.thenSchema = c.validator(s.Then)
	r.elseSchema = c.validator(s.Else)
	if s.Not != nil && r.not == nil {
		r.never = true
	}

	r.objects = c.objects(s)
	r.arrays = c.arrays(s)
	r.texts = c.texts(s)
	r.numbers = numbersOf(s)

	restrictsValue := r.never || r.types != allKinds || r.allowed != nil
	hasSubschemas := r.allOf != nil || r.anyOf != nil || r.oneOf != nil || r.not != nil || r.ifSchema != nil
	hasRules := r.objects != nil || r.arrays != nil || r.texts != nil || r.numbers != nil
	r.bare = !restrictsValue && !hasSubschemas && !hasRules

	if number, ok := strings.CutPrefix(s.Comment, refPrefix); ok {
		if i, err := strconv.Atoi(number); err == nil && i < len(c.validators) {
			r.allOf = append(r.allOf, c.validators[i])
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
			kinds = kinds | number
			isNumber = true
		case "integer":
			kinds = kinds | number
			whole = true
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

// valuesOf builds the set for an enum or const.
func valuesOf(list []any) *valueSet {
	set := &valueSet{texts: map[string]bool{}}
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
			set.texts[string(t.appendCanonical(nil, 0))] = true
			set.kinds |= t.values[0].kind
			names = append(names, strings.TrimSpace(b.String()))
		}
	}

	const maxShown = 5
	if len(names) > maxShown {
		names = append(names[:maxShown], fmt.Sprintf("one of %d others", len(names)-maxShown))
	}
	set.shown = strings.Join(names, " or ")
	return set
}

func intOr(n *int, otherwise int) int {
	if n == nil {
		return otherwise
	}
	return *n
}

func (c *compiler) objects(s *jsonschema.Schema) *objects {
	describesFields := len(s.Properties) > 0 || s.PatternProperties != nil || s.AdditionalProperties != nil ||
		s.UnevaluatedProperties != nil || s.PropertyNames != nil
	limitsFields := len(s.Required) > 0 || s.MinProperties != nil || s.MaxProperties != nil
	hasDependents := s.DependentRequired != nil || s.DependentSchemas != nil
	if !describesFields && !limitsFields && !hasDependents {
		return nil
	}

	o := &objects{
		properties:    map[string]property{},
		required:      s.Required,
		unevaluated:   c.present(s.UnevaluatedProperties),
		names:         c.validator(s.PropertyNames),
		minProperties: intOr(s.MinProperties, 0),
		maxProperties: intOr(s.MaxProperties, -1),
		dependents:    s.DependentRequired,
	}

	for name, schema := range s.Properties {
		o.properties[name] = property{validator: c.validator(schema), known: true}
	}
	for i, name := range s.Required {
		if i < requiredBits {
			p := o.properties[name]
			p.required |= 1 << i
			o.properties[name] = p
		}
	}

	for expression, schema := range s.PatternProperties {
		p := patternValidator{expression.(*pattern), c.validator(schema)}
		if p.skipped { // any name may match
			c.skip(s.Location, "patternProperties", p.text)
			p.validator = nil
		}
		o.patterns = append(o.patterns, p)
	}
	slices.SortFunc(o.patterns, func(a, b patternValidator) int { return strings.Compare(a.String(), b.String()) })

	switch schema := s.AdditionalProperties.(type) {
	case bool:
		o.additional = anything
		if !schema {
			o.additional = &validator{never: true}
		}
	case *jsonschema.Schema:
		o.additional = c.present(schema)
	}

	for name, schema := range s.DependentSchemas {
		if o.dependentValidators == nil {
			o.dependentValidators = map[string]*validator{}
		}
		o.dependentValidators[name] = c.validator(schema)
	}
	return o
}

func (c *compiler) arrays(s *jsonschema.Schema) *arrays {
	a := &arrays{
		prefix:           c.list(s.PrefixItems),
		items:            c.present(s.Items2020),
		unevaluatedItems: c.present(s.UnevaluatedItems),
		minItems:         intOr(s.MinItems, 0),
		maxItems:         intOr(s.MaxItems, -1),
		unique:           s.UniqueItems,
		contains:         c.present(s.Contains),
		minContains:      intOr(s.MinContains, 1),
		maxContains:      intOr(s.MaxContains, -1),
	}

	describesItems := a.prefix != nil || a.items != nil || a.unevaluatedItems != nil || a.contains != nil
	limitsLength := a.minItems != 0 || a.maxItems >= 0
	if !describesItems && !limitsLength && !a.unique {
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
		t.pattern = s.Pattern.(*pattern)
		if t.pattern.skipped {
			c.skip(s.Location, "pattern", t.pattern.text)
		}
	}
	return t
}

func numbersOf(s *jsonschema.Schema) *numbers {
	hasRange := s.Minimum != nil || s.Maximum != nil || s.ExclusiveMinimum != nil || s.ExclusiveMaximum != nil
	if !hasRange && s.MultipleOf == nil {
		return nil
	}
	return &numbers{
		min:          newBound(s.Minimum),
		max:          newBound(s.Maximum),
		exclusiveMin: newBound(s.ExclusiveMinimum),
		exclusiveMax: newBound(s.ExclusiveMaximum),
		multipleOf:   newBound(s.MultipleOf),
	}
}

// markCycles marks validators that refer back to themselves while checking the same value. This happens, for
// example, when Pet is defined as one of Cat or Dog and both of those extend Pet. It also computes the kinds
// that each validator accepts.
func markCycles(validators []*validator) {
	m := marker{state: map[*validator]int{}, next: slices.Clone(validators)}
	for len(m.next) > 0 {
		r := m.next[len(m.next)-1]
		m.next = m.next[:len(m.next)-1]
		m.visit(r)
	}
}

type marker struct {
	state map[*validator]int
	next  []*validator // validators for nested values
}

const (
	visiting = iota + 1
	visited
)

func (m *marker) visit(r *validator) {
	if r == nil || r == anything || m.state[r] == visited {
		return
	}
	if m.state[r] == visiting {
		r.cyclic = true
		if r.bare { // a cycle of bare references imposes no constraint
			r.bare = false
		}
		return
	}

	m.state[r] = visiting
	r.accepted = allKinds
	for _, list := range [...][]*validator{r.allOf, r.anyOf, r.oneOf, {r.not, r.ifSchema, r.thenSchema, r.elseSchema}} {
		for _, other := range list {
			m.visit(other)
		}
	}

	if o := r.objects; o != nil {
		for _, other := range o.dependentValidators {
			m.visit(other)
		}
		for _, p := range o.properties {
			m.next = append(m.next, p.validator)
		}
		for _, p := range o.patterns {
			m.next = append(m.next, p.validator)
		}
		m.next = append(m.next, o.additional, o.unevaluated, o.names)
	}
	if a := r.arrays; a != nil {
		m.next = append(append(m.next, a.prefix...), a.items, a.unevaluatedItems, a.contains)
	}

	m.state[r] = visited
	r.accepted = acceptedBy(r)
}

// acceptedBy computes validator.accepted. Cyclic references are assumed to accept everything.
func acceptedBy(r *validator) kind {
	kinds := r.types
	if r.allowed != nil {
		kinds &= r.allowed.kinds
	}
	for _, other := range r.allOf {
		kinds &= other.accepts()
	}
	if r.anyOf != nil {
		kinds &= kindsOfAny(r.anyOf)
	}
	if r.oneOf != nil {
		kinds &= kindsOfAny(r.oneOf)
	}
	return kinds
}

// Patterns that Go cannot match in linear time, such as look-aheads, are skipped. They are valid in OpenAPI, so
// they must not cause the document to be rejected.

// everything is the regular expression that replaces skipped patterns. It matches any string.
var everything = regexp.MustCompile("")

// isSkipped reports whether a parse error may come from valid syntax that Go doesn't support.
func isSkipped(err error) bool {
	var syntaxErr *syntax.Error
	if !errors.As(err, &syntaxErr) {
		return false
	}

	switch syntaxErr.Code {
	case syntax.ErrInvalidPerlOp, syntax.ErrInvalidEscape:
		return true
	case syntax.ErrInvalidCharRange:
		return strings.HasPrefix(strings.ToLower(syntaxErr.Expr), `\p`)
	}
	return false
}

// skip records a skipped pattern. location is the URL of its schema.
func (c *compiler) skip(location, keyword, expression string) {
	_, fragment, _ := strings.Cut(location, "#")
	if plain, err := url.PathUnescape(fragment); err == nil {
		fragment = plain
	}

	var pointer []string
	for _, step := range strings.Split(fragment, "/")[1:] {
		pointer = append(pointer, strings.NewReplacer("~1", "/", "~0", "~").Replace(step))
	}

	c.skipped = append(c.skipped, config.SchemaFault{
		Pointer: append(pointer, keyword),
		Skipped: true,
		Message: "the pattern " + expression + " is not checked: " +
			"it uses a look-ahead or another feature that RE2 does not support",
	})
}

// affectedBySkipped returns the validators that depend on a skipped pattern, directly or through others.
func affectedBySkipped(validators []*validator) map[*validator]bool {
	users := map[*validator][]*validator{} // reverse references
	var pending []*validator               // validators that depend on a skipped pattern
	next := append([]*validator(nil), validators...)
	seen := map[*validator]bool{}
	for len(next) > 0 {
		r := next[len(next)-1]
		next = next[:len(next)-1]
		if r == nil || seen[r] {
			continue
		}

		seen[r] = true
		if r.texts != nil && r.texts.pattern != nil && r.texts.pattern.skipped {
			pending = append(pending, r)
		}
		for _, other := range r.references() {
			if other != nil {
				users[other] = append(users[other], r)
				next = append(next, other)
			}
		}
	}

	affected := map[*validator]bool{}
	for len(pending) > 0 {
		r := pending[len(pending)-1]
		pending = pending[:len(pending)-1]
		if !affected[r] {
			affected[r] = true
			pending = append(pending, users[r]...)
		}
	}
	return affected
}

// relaxSkipped relaxes the keywords that depend on a skipped pattern. A skipped pattern matches everything, so
// keywords such as "not" and "oneOf" would otherwise reject valid values.
func relaxSkipped(validators []*validator) {
	affected := affectedBySkipped(validators)
	for r := range affected {
		if affected[r.not] {
			r.not = nil
		}
		if affected[r.ifSchema] {
			r.ifSchema = nil
			r.thenSchema = nil
			r.elseSchema = nil
		}
		for _, alternative := range r.oneOf {
			if affected[alternative] {
				r.allOf = append(r.allOf, &validator{types: allKinds, anyOf: r.oneOf})
				r.oneOf = nil
				break
			}
		}
		if r.arrays != nil && affected[r.contains] {
			r.maxContains = -1
		}
	}
}

// references returns the validators that r refers to.
func (r *validator) references() (list []*validator) {
	for _, some := range [...][]*validator{r.allOf, r.anyOf, r.oneOf, {r.not, r.ifSchema, r.thenSchema, r.elseSchema}} {
		list = append(list, some...)
	}

	if o := r.objects; o != nil {
		for _, other := range o.dependentValidators {
			list = append(list, other)
		}
		for _, p := range o.properties {
			list = append(list, p.validator)
		}
		for _, p := range o.patterns {
			list = append(list, p.validator)
		}
		list = append(list, o.additional, o.unevaluated, o.names)
	}
	if a := r.arrays; a != nil {
		list = append(append(list, a.prefix...), a.items, a.unevaluatedItems, a.contains)
	}
	return list
}
