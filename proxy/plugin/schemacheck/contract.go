// Package schemacheck checks requests against what the document of a domain says about them: plugin
// VALIDATE. Values are checked where they stand in the request. A rule takes at most as many steps
// as are in proportion to the request, however the schemas refer to each other.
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
	"github.com/tollgate/tollgate/store/catalog"
)

// Set has the schemas of a domain. It is read-only.
type Set struct{ validators []*validator }

// NewSet compiles the schemas of a domain.
func NewSet(d *catalog.Domain) (*Set, error) {
	validators, faults := compile(d.Schemas)
	if faults != nil {
		return nil, fmt.Errorf("schema %d: %s", faults[0].Schema, faults[0].Message)
	}
	return &Set{validators}, nil
}

// validator is that of a schema.
func (s *Set) validator(schema int) *validator {
	if schema == catalog.NoSchema || schema >= len(s.validators) {
		return nil
	}
	return s.validators[schema]
}

// Endpoint checks the requests of one endpoint. It is read-only.
type Endpoint struct {
	parameters []parameter
	// inQuery is true if a parameter stands in the query.
	inQuery bool
	// pattern finds the variables of the path; nil: no parameter needs one.
	pattern *route.Pattern
	body    *bodyValidator
	// query is what the whole query must be; nil: parameters describe it.
	query *bodyValidator
}

type parameter struct {
	catalog.Parameter
	name []byte
	*validator
	kinds kind
	// segment is which part of the path the parameter is, counted from 1; 0: pattern says it.
	segment int
	// isSpread: the parameter is an object whose members stand for themselves, in the query or as
	// cookies. fields are its properties; other members pass.
	isSpread bool
	fields   []string
}

// Endpoint compiles the contract of an endpoint. pattern is its path as requests are matched.
func (s *Set) Endpoint(e *catalog.Endpoint, pattern string) (*Endpoint, error) {
	of := &Endpoint{}
	segments := strings.Split(pattern, "/")
	for _, p := range e.Contract.Parameters {
		one := parameter{Parameter: p, name: []byte(p.Name), validator: s.validator(p.Schema)}
		one.kinds = one.accepts()
		if isForm := p.In == catalog.InQuery && p.Style == catalog.StyleForm || p.Style == catalog.StyleCookie; isForm && p.Explode && one.kinds&^null == object {
			one.isSpread, one.fields = true, one.validator.fieldNames()
		}
		switch p.In {
		case catalog.InQuery:
			of.inQuery = true
		case catalog.InPath:
			if !strings.Contains(pattern, "{"+p.Name+"}") && !strings.Contains(pattern, "{"+p.Name+":") {
				continue // nobody can send it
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

// bodyValidator is what bodies must be.
type bodyValidator struct {
	required bool
	content  []*Content
	types    string // those of content, for people
}

// Content checks bodies of one media type. It is read-only.
type Content struct {
	mediaType string
	*validator
	forms map[string]catalog.Form
}

func (s *Set) body(from *catalog.BodyContract) *bodyValidator {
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

// NoBody checks a request without a body. It returns what is wrong, empty if nothing is.
func (e *Endpoint) NoBody() (violation string) {
	if e.body != nil && e.body.required {
		return "the body is missing"
	}
	return ""
}

// TakesBody tells whether the document says something about bodies.
func (e *Endpoint) TakesBody() bool { return e.body != nil }

// Of finds out how a body of a media type is checked; nil: it is not. The mistake says that the
// endpoint does not take this type.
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
	if how.validator == nil || !catalog.IsJSON(given) && given != catalog.FormType {
		return nil, ""
	}
	if how.mediaType != given { // it is a range
		how = &Content{given, how.validator, how.forms}
	}
	return how, ""
}

// fits tells how exactly a media type is meant, -1: not at all.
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

// Check checks a whole body. It returns what is wrong, empty if nothing is. Nothing of the body is
// kept.
func (c *Content) Check(body []byte) (violation string) {
	k := checks.Get().(*check)
	defer k.release()
	if c.mediaType == catalog.FormType {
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

// field is a field of a form, with all that has been sent for it.
type field struct {
	name   []byte
	values [][]byte
	fields []*field
	byName map[string]*field
}

// maxFieldDepth bounds names such as a[b][c].
const maxFieldDepth = 10

// add adds a value for what follows a name, such as [b][c].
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

// in is the field of a name.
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

// form checks a form. Its fields are the members of an object, which messages call by its name.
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

// field adds what was sent for a field.
func (c *check) field(f *field, r *validator, asText bool, forms map[string]catalog.Form) {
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
		// Of several values for one, the backend may take any: each is there.
		for _, v := range f.values {
			c.one(kinds, asText, f.name, v)
		}
	}
}

// faultsOf finds the places of the mistakes in a schema.
func faultsOf(err error) (faults []catalog.SchemaFault) {
	var invalid *jsonschema.SchemaValidationError
	var wrong *jsonschema.ValidationError
	if !errors.As(err, &invalid) || !errors.As(invalid.Err, &wrong) {
		return []catalog.SchemaFault{{Message: err.Error()}}
	}
	var add func(*jsonschema.ValidationError)
	add = func(e *jsonschema.ValidationError) {
		for _, cause := range e.Causes {
			add(cause)
		}
		at := e.InstanceLocation
		if len(e.Causes) > 0 || slices.ContainsFunc(faults, func(f catalog.SchemaFault) bool { return isWithin(f.Pointer, at) }) {
			return
		}
		faults = slices.DeleteFunc(faults, func(f catalog.SchemaFault) bool { return isWithin(at, f.Pointer) }) // this one tells more
		faults = append(faults, catalog.SchemaFault{Pointer: at, Message: "is not what a schema can have here: " + reasonOf(e)})
	}
	add(wrong)
	return faults
}

// reasonOf says what is wrong, with the value that stands there.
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
			for at = at[:n-1]; len(at) > 1 && at[len(at)-2] == "anyOf"; { // the conversion of nullable
				at = at[:len(at)-2]
			}
			if n := len(at); n > 1 && at[n-2] == "properties" {
				return "true belongs into the object around the property, as required: [" + at[n-1] + "]"
			}
			return "true belongs beside the schema of a parameter, or into the object around a property, as a list of names"
		}
	}
	return reason
}

// isWithin tells whether a pointer leads to a place, or into it.
func isWithin(pointer, location []string) bool {
	return len(pointer) >= len(location) && slices.Equal(pointer[:len(location)], location)
}

// english has the messages of the library.
var english = message.NewPrinter(language.English)

// nameOf names kinds of values for people.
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
