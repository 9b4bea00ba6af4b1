package schemacheck

import (
	"bytes"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
)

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
