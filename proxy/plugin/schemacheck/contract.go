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
func NewSet(d *config.API) (*Set, error) {
	validators, faults := compile(d.Schemas)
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
	of := &Endpoint{}
	segments := strings.Split(pattern, "/")
	for _, p := range e.Contract.Parameters {
		one := parameter{Parameter: p, name: []byte(p.Name), validator: s.validator(p.Schema)}
		one.kinds = one.accepts()
		if isForm := p.In == config.InQuery && p.Style == config.StyleForm || p.Style == config.StyleCookie; isForm && p.Explode && one.kinds&^null == object {
			one.isSpread, one.fields = true, one.validator.fieldNames()
		}
		switch p.In {
		case config.InQuery:
			of.inQuery = true
		case config.InPath:
			if !strings.Contains(pattern, "{"+p.Name+"}") && !strings.Contains(pattern, "{"+p.Name+":") {
				continue // not in the path, so it cannot be sent
			}
			if i := slices.Index(segments, "{"+p.Name+"}"); i > 0 && !strings.Contains(pattern, "**") && !strings.Contains(pattern, "//") {
				one.segment = i
			} else if of.pattern == nil {
				compiled, err := route.Compile(pattern)
				if err != nil {
					return nil, err
				}
				of.pattern = compiled
			}
		}
		of.parameters = append(of.parameters, one)
	}
	if q := e.Contract.Query; q != nil {
		of.query = s.body(q)
	}
	if b := e.Contract.Body; b != nil {
		of.body = s.body(b)
	}
	return of, nil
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

func (s *Set) body(from *config.BodyContract) *bodyValidator {
	b := &bodyValidator{required: from.Required}
	var types []string
	for _, one := range from.Content {
		b.content = append(b.content, &Content{one.Type, s.validator(one.Schema), one.Forms})
		types = append(types, one.Type)
	}
	const few = 5
	if len(types) > few {
		types = append(types[:few], "others")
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
func (e *Endpoint) Of(mediaType []byte) (how *Content, violation string) {
	if e.body == nil || len(e.body.content) == 0 {
		return nil, ""
	}
	given := strings.ToLower(string(mediaType))
	best := -1
	for _, one := range e.body.content {
		if n := one.fits(given); n > best {
			how, best = one, n
		}
	}
	if best < 0 {
		if given == "" {
			return nil, "the header Content-Type is missing: it must be " + e.body.types
		}
		return nil, "the header Content-Type must be " + e.body.types
	}
	if how.validator == nil || !config.IsJSON(given) && given != config.FormType {
		return nil, ""
	}
	if how.mediaType != given { // matched a wildcard
		how = &Content{given, how.validator, how.forms}
	}
	return how, ""
}

// fits returns how specifically c matches a media type, or -1 if it doesn't.
func (c *Content) fits(mediaType string) int {
	if c.mediaType == mediaType {
		return len(mediaType) + 1
	}
	before, after, ok := strings.Cut(c.mediaType, "*")
	switch {
	case !ok:
	case before == "": // */*
		return 0
	case len(mediaType) > len(before)+len(after) && strings.HasPrefix(mediaType, before) && strings.HasSuffix(mediaType, after): // text/* or application/*+json
		return len(before) + len(after)
	}
	return -1
}

// Check validates a complete body and returns the violation, if any. It doesn't retain body.
func (c *Content) Check(body []byte) (violation string) {
	k := checks.Get().(*check)
	defer k.release()
	if c.mediaType == config.FormType {
		return k.form("$", c, body)
	}
	if err := k.read(body); err != nil {
		return "the body " + err.Error()
	}
	if k.root(c.validator) {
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
	if next := f.in(inner[1:]); len(after) > 0 && after[0] == '[' {
		next.add(after, value, depth+1)
	} else {
		next.values = append(next.values, value)
	}
}

// in returns the named subfield, creating it if necessary.
func (f *field) in(name []byte) *field {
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

// form validates a form as an object. name is the object's name in error messages.
func (c *check) form(name string, how *Content, body []byte) string {
	c.readPairs(body)
	var all field
	for i := range c.pairs {
		one := &c.pairs[i]
		key, rest := one.name, []byte(nil)
		if at := bytes.IndexByte(key, '['); at > 0 && how.validator.part(string(key)) == nil {
			key, rest = key[:at], key[at:]
		}
		if f := all.in(key); rest != nil {
			f.add(rest, one.value, 0)
		} else {
			f.values = append(f.values, one.value)
		}
	}
	first := ""
	for _, asText := range [...]bool{false, true} {
		c.start()
		c.field(&all, how.validator, asText, how.forms)
		if c.root(how.validator) {
			return ""
		}
		if first == "" {
			first = c.message(name)
		}
	}
	return first
}

// field adds a form field to the tree.
func (c *check) field(f *field, r *validator, asText bool, forms map[string]config.Form) {
	kinds := r.accepts()
	switch {
	case f.fields != nil && kinds != every && kinds&array != 0 && kinds&object == 0:
		end := c.open(array, f.name)
		n := len(f.fields)
		for _, item := range f.fields { // a[0], a[1] or a[]
			if item.fields != nil {
				c.field(item, r.item(), asText, nil)
				continue
			}
			for _, v := range item.values {
				c.one(r.item().accepts(), asText, nil, v)
			}
			n += len(item.values) - 1
		}
		end(n)
	case f.fields != nil || f.name == nil:
		end := c.open(object, f.name)
		for _, field := range f.fields {
			c.field(field, r.part(string(field.name)), asText, forms)
		}
		end(len(f.fields))
	case kinds != every && kinds&array != 0 && (kinds&^array == 0 || len(f.values) > 1 || !isOne(kinds, f.values[0])):
		values := f.values
		if how, ok := forms[string(f.name)]; ok && !how.Explode && len(values) == 1 {
			values = parts(values[0], delimiter(how))
		}
		c.listOf(r.item(), asText, f.name, values)
	default:
		// The backend may use any of a repeated field's values, so check them all.
		for _, v := range f.values {
			c.one(kinds, asText, f.name, v)
		}
	}
}

// faultsOf locates the errors in an invalid schema.
func faultsOf(err error) (faults []config.SchemaFault) {
	var invalid *jsonschema.SchemaValidationError
	var wrong *jsonschema.ValidationError
	if !errors.As(err, &invalid) || !errors.As(invalid.Err, &wrong) {
		return []config.SchemaFault{{Message: err.Error()}}
	}
	var add func(*jsonschema.ValidationError)
	add = func(e *jsonschema.ValidationError) {
		for _, cause := range e.Causes {
			add(cause)
		}
		at := e.InstanceLocation
		if len(e.Causes) > 0 || slices.ContainsFunc(faults, func(f config.SchemaFault) bool { return isWithin(f.Pointer, at) }) {
			return
		}
		faults = slices.DeleteFunc(faults, func(f config.SchemaFault) bool { return isWithin(at, f.Pointer) }) // keep the more specific error
		faults = append(faults, config.SchemaFault{Pointer: at, Message: "is not valid here in a schema: " + reasonOf(e)})
	}
	add(wrong)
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

func count(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return strconv.Itoa(n) + " " + what
}

func appendIndex(b []byte, i int) []byte {
	return append(strconv.AppendInt(append(b, '['), int64(i), 10), ']')
}

// appendKey appends a step of a JSON path.
func appendKey(b, name []byte) []byte {
	plain := len(name) > 0
	for i, c := range name {
		plain = plain && (c == '_' || c|0x20 >= 'a' && c|0x20 <= 'z' || i > 0 && c >= '0' && c <= '9')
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
