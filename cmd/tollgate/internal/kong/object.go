package kong

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// object is a mapping in a Kong file, together with its schema.
type object struct {
	file   *file
	values map[string]any
	schema schema
	// subject names the object in the report.
	subject string
}

// object wraps a decoded value. The defaults are decK's, and take precedence over the schema's.
func (f *file) object(subject string, v any, s schema, defaults map[string]any) *object {
	values, ok := mappingOf(v)
	o := &object{file: f, schema: s, subject: subject, values: merged(defaults, values)}
	if !ok {
		o.invalid("", nil, "a mapping") // the value might be a credential
	}
	return o
}

// merged returns base with the non-null values of overrides laid over it, record by record.
func merged(base, overrides map[string]any) map[string]any {
	all := map[string]any{}
	maps.Copy(all, base)
	for name, value := range overrides {
		inherited, _ := mappingOf(base[name])
		if record, ok := mappingOf(value); ok && inherited != nil {
			all[name] = merged(inherited, record)
		} else if value != nil {
			all[name] = value
		}
	}
	return all
}

func mappingOf(v any) (values map[string]any, ok bool) {
	switch v := v.(type) {
	case map[string]any:
		return v, true
	case map[any]any: // some keys are numbers
		values = map[string]any{}
		for name, value := range v {
			values[textOf(name)] = value
		}
		return values, true
	}
	return nil, v == nil
}

// maxErrors is the number of invalid values that are reported.
const maxErrors = 20

// invalid records a value that Kong would reject too. Substituting a default could leave a route unprotected.
func (o *object) invalid(name string, v any, want string) {
	text := strings.TrimSpace(o.subject+" "+name) + ": must be " + want
	if v != nil {
		text += fmt.Sprintf(", got %.60q", textOf(v))
	}
	if isPlaceholder(textOf(v)) {
		text += "; " + fillIn
	}
	if list := &o.file.errors; len(*list) < maxErrors && !slices.Contains(*list, text) {
		*list = append(*list, text)
	}
}

// review checks every field against the schema. It reports the values that are lost, and returns the names of
// those that might restrict access, or "" if there are none.
func (o *object) review() string {
	return strings.Join(o.reviewFields("", o.values), ", ")
}

// nulls matches the null fields in the printed form of a record.
var nulls = regexp.MustCompile(`\w+:<nil> ?`)

func (o *object) reviewFields(prefix string, values map[string]any) (restricting []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		v := values[name]
		f, known := o.schema[prefix+name]
		record, isRecord := mappingOf(v)
		switch {
		case isEmpty(v), known && nulls.ReplaceAllString(textOf(v), "") == f.initial:
		case !known && isRecord:
			restricting = append(restricting, o.reviewFields(prefix+name+".", record)...)
		case f.treatment == restricts:
			restricting = append(restricting, prefix+name)
		case f.treatment == differs:
			o.note(different, "%s%s is not converted: %s", prefix, name, f.note)
		}
	}
	return restricting
}

func (o *object) note(s section, format string, args ...any) {
	o.file.report.add(s, o.subject, format, args...)
}

// get returns a field, Kong's default for it, or nil. A dotted name reaches into a record.
func (o *object) get(name string) any {
	var v any = o.values
	for part := range strings.SplitSeq(name, ".") {
		record, ok := mappingOf(v)
		if !ok {
			o.invalid(name, v, "inside a mapping")
		}
		v = record[part]
	}
	if initial := o.schema[name].initial; v == nil && initial != "" {
		return initial
	}
	return v
}

func (o *object) has(name string) bool { return !isEmpty(o.get(name)) }

func isEmpty(v any) bool {
	list, isList := v.([]any)
	record, isRecord := mappingOf(v)
	return v == "" || (isList && len(list) == 0) || (isRecord && len(record) == 0)
}

func (o *object) text(name string) string { return textOf(o.get(name)) }

func textOf(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return fmt.Sprint(v)
}

// number returns a field's integer part, or 0 if the field is missing.
func (o *object) number(name string) int64 { return o.numberIn(name, o.get(name)) }

// numberIn also accepts a string, which is what variables expand to.
func (o *object) numberIn(name string, v any) int64 {
	n, err := strconv.ParseFloat(textOf(v), 64)
	if v != nil && (err != nil || math.IsNaN(n)) {
		o.invalid(name, v, "a number")
		return 0
	}
	return int64(max(-1<<53, min(n, 1<<53)))
}

func (o *object) flag(name string) bool {
	text := o.text(name)
	if text != "true" && text != "false" {
		o.invalid(name, text, "true or false")
	}
	return text == "true"
}

// list returns a field as a list, wrapping a single value. Lua writes an empty list as {}.
func (o *object) list(name string) []any {
	v := o.get(name)
	if list, ok := v.([]any); ok || isEmpty(v) {
		return list
	}
	return []any{v}
}

func (o *object) texts(names ...string) (list []string) {
	for _, name := range names {
		for _, v := range o.list(name) {
			list = append(list, textOf(v))
		}
	}
	return list
}

// objects returns a field that is a list of entities of the given kind.
func (o *object) objects(name, kind string, s schema) (list []*object) {
	defaults, _ := mappingOf(o.file.defaults[kind])
	for i, v := range o.list(name) {
		subject := fmt.Sprintf("%s %d", kind, i+1)
		if _, ok := mappingOf(v); ok && referenceOf(v) != "" {
			subject = kind + " " + referenceOf(v)
		} else if o != o.file.root {
			subject += " of " + o.subject
		}
		list = append(list, o.file.object(subject, v, s, defaults))
	}
	return list
}

// identifiers lists the fields by which other entities can refer to an entity.
var identifiers = []string{"name", "username", "custom_id", "id"}

// referenceOf returns the name or ID of an entity, which is written as {name: x}, {id: x} or just x.
func referenceOf(v any) string {
	values, ok := mappingOf(v)
	if !ok {
		return textOf(v)
	}
	for _, name := range identifiers {
		if text := textOf(values[name]); text != "" {
			return text
		}
	}
	return ""
}

// index finds entities by any of their identifiers. A name that is ambiguous finds all that have it.
type index[T comparable] map[string][]T

func (ix index[T]) add(o *object, entity T) {
	for _, name := range identifiers {
		if id := textOf(o.values[name]); id != "" && !slices.Contains(ix[id], entity) {
			ix[id] = append(ix[id], entity)
		}
	}
}

func (ix index[T]) find(reference any) []T { return ix[referenceOf(reference)] }

// require is like find, but a reference to nothing is invalid, because dropping it could lift a restriction.
func (ix index[T]) require(o *object, name string, reference any) []T {
	if len(ix.find(reference)) == 0 {
		o.invalid(name, referenceOf(reference), "the name or ID of an entity in the file")
	}
	return ix.find(reference)
}

// placeholders matches variables, vault references, templates and text such as <HOST>.
var placeholders = regexp.MustCompile(`\{\{.*\}\}|\{vault://|` +
	`^\$[A-Z_][A-Z0-9_]*$|[ /@]\$[A-Z_][A-Z0-9_]+\b|\$\{[A-Za-z_][^}]*\}|` +
	`(^|[^?P])<[A-Za-z_][\w .-]*>`)

// isPlaceholder reports whether text stands in for a value that is not in the file.
func isPlaceholder(text string) bool { return placeholders.MatchString(strings.TrimSpace(text)) }

// placeholderIn returns only the placeholder, since the text around it may contain a password.
func placeholderIn(text string) string {
	found := placeholders.FindString(strings.TrimSpace(text))
	return found[strings.IndexAny(found, "{$<"):]
}

// fillIn is the remedy for a placeholder.
const fillIn = "write the real value into the file, or expand its variables with `deck file render`"
