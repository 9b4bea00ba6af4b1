// Package schemacheck validates requests against an OpenAPI document for the VALIDATE plugin. It checks values
// in place, and its work is bounded in proportion to the request's size, no matter how the schemas refer to
// each other.
package schemacheck

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	kinds "github.com/santhosh-tekuri/jsonschema/v6/kind"
	"golang.org/x/text/language"
	"golang.org/x/text/message"

	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/store/config"
)

// Set holds an API's compiled schemas. It is immutable.
type Set struct{ validators []*validator }

// NewSet compiles an API's schemas.
func NewSet(api *config.API) (*Set, error) {
	validators, faults := compile(api.Schemas)
	if faults != nil {
		return nil, fmt.Errorf("schema %d: %s", faults[0].Schema, faults[0].Message)
	}
	return &Set{validators}, nil
}

// validator returns the validator for a schema number.
func (s *Set) validator(schema int) *validator {
	if schema == config.NoSchema || schema >= len(s.validators) {
		return nil
	}
	return s.validators[schema]
}

// Endpoint validates one endpoint's requests. It is immutable.
type Endpoint struct {
	parameters []parameter
	// inQuery is true if there are query parameters.
	inQuery bool
	// pattern extracts path variables, if any parameter needs that.
	pattern *route.Pattern
	body    *bodyValidator
	// query, if set, describes the query as a whole instead of as parameters.
	query *bodyValidator
}

type parameter struct {
	config.Parameter
	name []byte
	*validator
	kinds kind
	// segment is the position of the parameter's path segment, counting from 1. It is 0 if the value is
	// extracted with Endpoint.pattern instead.
	segment int
	// isSpread is true for an object whose fields are sent as separate query parameters or cookies. fields
	// lists the object's properties, and any other names are ignored.
	isSpread bool
	fields   []string
}

// Endpoint compiles an endpoint's contract. pattern is its path in the form that the router matches.
func (s *Set) Endpoint(e *config.Endpoint, pattern string) (*Endpoint, error) {
	endpoint := &Endpoint{}
	segments := strings.Split(pattern, "/")
	for _, p := range e.Contract.Parameters {
		param := parameter{Parameter: p, name: []byte(p.Name), validator: s.validator(p.Schema)}
		param.kinds = param.accepts()
		isForm := (p.In == config.InQuery && p.Style == config.StyleForm) || p.Style == config.StyleCookie
		if isForm && p.Explode && param.kinds&^null == object {
			param.isSpread = true
			param.fields = param.validator.fieldNames()
		}

		switch p.In {
		case config.InQuery:
			endpoint.inQuery = true
		case config.InPath:
			if !strings.Contains(pattern, "{"+p.Name+"}") && !strings.Contains(pattern, "{"+p.Name+":") {
				continue // not in the path, so it cannot be sent
			}
			hasFixedPositions := !strings.Contains(pattern, "**") && !strings.Contains(pattern, "//")
			if i := slices.Index(segments, "{"+p.Name+"}"); i > 0 && hasFixedPositions {
				param.segment = i
			} else if endpoint.pattern == nil {
				compiled, err := route.Compile(pattern)
				if err != nil {
					return nil, err
				}
				endpoint.pattern = compiled
			}
		}
		endpoint.parameters = append(endpoint.parameters, param)
	}

	if q := e.Contract.Query; q != nil {
		endpoint.query = s.body(q)
	}
	if b := e.Contract.Body; b != nil {
		endpoint.body = s.body(b)
	}
	return endpoint, nil
}

// bodyValidator describes the acceptable request bodies.
type bodyValidator struct {
	required bool
	content  []*Content
	types    string // the media types, for error messages
}

// Content validates bodies of one media type. It is immutable.
type Content struct {
	mediaType string
	*validator
	forms map[string]config.Form
}

func (s *Set) body(contract *config.BodyContract) *bodyValidator {
	b := &bodyValidator{required: contract.Required}
	var types []string
	for _, content := range contract.Content {
		b.content = append(b.content, &Content{content.Type, s.validator(content.Schema), content.Forms})
		types = append(types, content.Type)
	}

	const maxShown = 5
	if len(types) > maxShown {
		types = append(types[:maxShown], "others")
	}
	b.types = strings.Join(types, " or ")
	return b
}

// NoBody returns the violation, if any, for a request without a body.
func (e *Endpoint) NoBody() (violation string) {
	if e.body != nil && e.body.required {
		return "the body is missing"
	}
	return ""
}

// TakesBody reports whether the document describes a request body.
func (e *Endpoint) TakesBody() bool { return e.body != nil }

// Of returns the validator for a media type, or nil if such bodies are not checked. It returns a violation if
// the endpoint doesn't accept the type.
func (e *Endpoint) Of(mediaType []byte) (content *Content, violation string) {
	if e.body == nil || len(e.body.content) == 0 {
		return nil, ""
	}

	given := strings.ToLower(string(mediaType))
	best := -1
	for _, candidate := range e.body.content {
		if n := candidate.specificity(given); n > best {
			content = candidate
			best = n
		}
	}
	if best < 0 {
		if given == "" {
			return nil, "the header Content-Type is missing: it must be " + e.body.types
		}
		return nil, "the header Content-Type must be " + e.body.types
	}

	checkable := content.validator != nil && (config.IsJSON(given) || given == config.FormType)
	if !checkable {
		return nil, ""
	}
	if content.mediaType != given { // matched a wildcard
		content = &Content{given, content.validator, content.forms}
	}
	return content, ""
}

// specificity returns how specifically c matches a media type, or -1 if it doesn't.
func (c *Content) specificity(mediaType string) int {
	if c.mediaType == mediaType {
		return len(mediaType) + 1
	}

	before, after, ok := strings.Cut(c.mediaType, "*")
	switch {
	case !ok:
	case before == "": // */*
		return 0
	case len(mediaType) <= len(before)+len(after): // nothing is left for the wildcard
	case strings.HasPrefix(mediaType, before) && strings.HasSuffix(mediaType, after): // text/* or application/*+json
		return len(before) + len(after)
	}
	return -1
}

// Check validates a complete body and returns the violation, if any. It doesn't retain body.
func (c *Content) Check(body []byte) (violation string) {
	k := checks.Get().(*check)
	defer k.release()

	if c.mediaType == config.FormType {
		return k.validateForm("$", c, body)
	}
	if err := k.read(body); err != nil {
		return "the body " + err.Error()
	}
	if k.validateRoot(c.validator) {
		return ""
	}
	return k.message("$")
}

// field is a form field with all its values and subfields.
type field struct {
	name   []byte
	values [][]byte
	fields []*field
	byName map[string]*field
}

// maxFieldDepth limits the nesting of names such as a[b][c].
const maxFieldDepth = 10

// add adds a value under a bracketed suffix such as [b][c].
func (f *field) add(rest, value []byte, depth int) {
	inner, after, ok := bytes.Cut(rest, []byte("]"))
	if !ok || inner[0] != '[' || depth == maxFieldDepth {
		f.values = append(f.values, value)
		return
	}

	next := f.subfield(inner[1:])
	if len(after) > 0 && after[0] == '[' {
		next.add(after, value, depth+1)
	} else {
		next.values = append(next.values, value)
	}
}

// subfield returns the named subfield, creating it if necessary.
func (f *field) subfield(name []byte) *field {
	next := f.byName[string(name)]
	if next == nil {
		next = &field{name: name}
		if f.byName == nil {
			f.byName = map[string]*field{}
		}
		f.byName[string(name)] = next
		f.fields = append(f.fields, next)
	}
	return next
}

// validateForm validates a form as an object. name is the object's name in error messages.
func (c *check) validateForm(name string, content *Content, body []byte) string {
	c.readPairs(body)
	var root field
	for i := range c.pairs {
		pair := &c.pairs[i]
		key := pair.name
		var rest []byte
		if at := bytes.IndexByte(key, '['); at > 0 && content.validator.forField(string(key)) == nil {
			key, rest = key[:at], key[at:]
		}
		f := root.subfield(key)
		if rest != nil {
			f.add(rest, pair.value, 0)
		} else {
			f.values = append(f.values, pair.value)
		}
	}

	firstViolation := ""
	for _, asText := range [...]bool{false, true} {
		c.start()
		c.addField(&root, content.validator, asText, content.forms)
		if c.validateRoot(content.validator) {
			return ""
		}
		if firstViolation == "" {
			firstViolation = c.message(name)
		}
	}
	return firstViolation
}

// addField adds a form field to the tree.
func (c *check) addField(f *field, r *validator, asText bool, forms map[string]config.Form) {
	kinds := r.accepts()
	wantsArray := kinds != allKinds && kinds&array != 0

	switch {
	case f.fields != nil && wantsArray && kinds&object == 0:
		end := c.open(array, f.name)
		n := len(f.fields)
		for _, item := range f.fields { // a[0], a[1] or a[]
			if item.fields != nil {
				c.addField(item, r.forItems(), asText, nil)
				continue
			}
			for _, v := range item.values {
				c.addValue(r.forItems().accepts(), asText, nil, v)
			}
			n += len(item.values) - 1
		}
		end(n)

	case f.fields != nil || f.name == nil:
		end := c.open(object, f.name)
		for _, field := range f.fields {
			c.addField(field, r.forField(string(field.name)), asText, forms)
		}
		end(len(f.fields))

	case wantsArray && (kinds&^array == 0 || len(f.values) > 1 || !isSingleValue(kinds, f.values[0])):
		values := f.values
		if form, ok := forms[string(f.name)]; ok && !form.Explode && len(values) == 1 {
			values = splitTrimmed(values[0], delimiter(form))
		}
		c.addNamedList(r.forItems(), asText, f.name, values)

	default:
		// The backend may use any of a repeated field's values, so check them all.
		for _, v := range f.values {
			c.addValue(kinds, asText, f.name, v)
		}
	}
}

// faultsOf locates the errors in an invalid schema.
func faultsOf(err error) (faults []config.SchemaFault) {
	var invalid *jsonschema.SchemaValidationError
	var root *jsonschema.ValidationError
	if !errors.As(err, &invalid) || !errors.As(invalid.Err, &root) {
		return []config.SchemaFault{{Message: err.Error()}}
	}

	var add func(*jsonschema.ValidationError)
	add = func(e *jsonschema.ValidationError) {
		for _, cause := range e.Causes {
			add(cause)
		}

		at := e.InstanceLocation
		isAsSpecific := func(f config.SchemaFault) bool { return isWithin(f.Pointer, at) }
		if len(e.Causes) > 0 || slices.ContainsFunc(faults, isAsSpecific) {
			return
		}

		// Keep the more specific error.
		faults = slices.DeleteFunc(faults, func(f config.SchemaFault) bool { return isWithin(at, f.Pointer) })
		faults = append(faults, config.SchemaFault{Pointer: at, Message: "is not valid here in a schema: " + reasonOf(e)})
	}
	add(root)
	return faults
}

// reasonOf describes a schema error, including the offending value.
func reasonOf(e *jsonschema.ValidationError) string {
	reason := e.ErrorKind.LocalizedString(english)
	at := e.InstanceLocation
	switch k := e.ErrorKind.(type) {
	case *kinds.Enum:
		if got, ok := k.Got.(string); ok {
			return reason + ", not '" + got + "'"
		}
	case *kinds.Type:
		if n := len(at); n > 0 && at[n-1] == "required" && k.Got == "boolean" {
			for at = at[:n-1]; len(at) > 1 && at[len(at)-2] == "anyOf"; { // added when converting nullable
				at = at[:len(at)-2]
			}
			if n := len(at); n > 1 && at[n-2] == "properties" {
				return "true belongs in the enclosing object, as required: [" + at[n-1] + "]"
			}
			return "true belongs next to a parameter's schema; for a property, list its name in the enclosing object"
		}
	}
	return reason
}

// isWithin reports whether pointer refers to location or something inside it.
func isWithin(pointer, location []string) bool {
	return len(pointer) >= len(location) && slices.Equal(pointer[:len(location)], location)
}

// english formats the library's messages.
var english = message.NewPrinter(language.English)

// nameOf returns a human-readable name for a set of kinds.
func nameOf(kinds kind, whole bool) string {
	numberName := "a number"
	if whole {
		numberName = "a whole number"
	}

	var names []string
	for i, name := range [...]string{"null", "true or false", numberName, "a text", "a list", "an object"} {
		if kinds&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " or ")
}

func pluralize(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return strconv.Itoa(n) + " " + noun
}

func appendIndex(b []byte, i int) []byte {
	return append(strconv.AppendInt(append(b, '['), int64(i), 10), ']')
}

// appendKey appends a step of a JSON path.
func appendKey(b, name []byte) []byte {
	plain := len(name) > 0
	for i, c := range name {
		letter := c == '_' || (c|0x20 >= 'a' && c|0x20 <= 'z')
		laterDigit := i > 0 && c >= '0' && c <= '9'
		plain = plain && (letter || laterDigit)
	}
	if plain {
		return append(append(b, '.'), name...)
	}

	b = append(b, "['"...)
	for _, c := range string(name) {
		switch {
		case c == '\'' || c == '\\':
			b = append(b, '\\', byte(c))
		case c < ' ' || c == 0x7f:
			b = append(b, '?')
		default:
			b = append(b, string(c)...)
		}
	}
	return append(b, "']"...)
}
