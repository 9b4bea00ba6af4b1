package kong

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// object is a mapping in a Kong file. It tracks which fields were read, so that the report can list the rest.
type object struct {
	members map[string]any
	// defaults supplies missing fields, as in decK.
	defaults map[string]any
	read     map[string]bool
	// subject names the object in the report.
	subject string
	// validationErrors is shared by the whole file, and lists values that Kong would also reject.
	validationErrors *[]string
}

// child returns a nested object.
func (o *object) child(subject string, v any, defaults map[string]any) *object {
	made := &object{defaults: defaults, read: map[string]bool{}, subject: subject, validationErrors: o.validationErrors}
	switch v := v.(type) {
	case nil:
	case map[string]any:
		made.members = v
	case map[any]any: // some keys are numbers
		made.members = map[string]any{}
		for name, member := range v {
			made.members[textOf(name)] = member
		}
	default:
		made.validationError("", v, "an object with fields")
	}
	return made
}

// maxValidationErrors is the maximum number of errors reported.
const maxValidationErrors = 20

// validationError records a value that Kong would also reject. Substituting a default could leave a route
// unprotected.
func (o *object) validationError(member string, v any, want string) {
	text := strings.Join(strings.Fields(fmt.Sprintf("%s %s", o.subject, member)), " ") + fmt.Sprintf(": is %.60q, must be %s", textOf(v), want)
	if isReference(textOf(v)) {
		text += ". Write the value into the file, or run `deck file render` with the variables"
	}
	if len(*o.validationErrors) < maxValidationErrors && !slices.Contains(*o.validationErrors, text) {
		*o.validationErrors = append(*o.validationErrors, text)
	}
}

// get returns a field or its default, or nil.
func (o *object) get(name string) any {
	o.read[name] = true
	if v, ok := o.members[name]; ok && v != nil {
		return v
	}
	return o.defaults[name]
}

// has reports whether a field is set to something other than an empty or false value.
func (o *object) has(name string) bool { return !isEmpty(o.get(name)) }

func isEmpty(v any) bool {
	switch v := v.(type) {
	case nil:
		return true
	case string:
		return v == ""
	case bool:
		return !v
	case []any:
		return len(v) == 0
	case map[string]any:
		for _, member := range v {
			if !isEmpty(member) {
				return false
			}
		}
		return true
	}
	return false
}

func (o *object) text(name string) string { return textOf(o.get(name)) }

func textOf(v any) string {
	if v == nil {
		return ""
	}
	if f, ok := v.(float64); ok && f == float64(int64(f)) {
		return fmt.Sprint(int64(f))
	}
	return fmt.Sprint(v)
}

// number returns an integer field, or the given default if the field is missing.
func (o *object) number(name string, otherwise int64) int64 {
	v := o.get(name)
	if v == nil {
		return otherwise
	}
	n, ok := numberOf(v)
	if !ok {
		o.validationError(name, v, "a number")
		return otherwise
	}
	return n
}

// numberOf parses a number. It also accepts strings, which is what variables expand to.
func numberOf(v any) (n int64, ok bool) {
	switch v := v.(type) {
	case int:
		return int64(v), true
	case int64:
		return v, true
	case uint64:
		return math.MaxInt64, true
	case float64:
		return int64(v), true
	case string:
		n, err := strconv.ParseInt(v, 10, 64)
		return n, err == nil
	}
	return 0, false
}

// flag returns a boolean field, or the given default if the field is missing.
func (o *object) flag(name string, otherwise bool) bool {
	switch v := o.get(name); v {
	case nil:
		return otherwise
	case true, "true":
		return true
	case false, "false":
		return false
	default:
		o.validationError(name, v, "true or false")
		return otherwise
	}
}

// list returns a field as a list, wrapping a single value.
func (o *object) list(name string) []any {
	switch v := o.get(name).(type) {
	case nil:
		return nil
	case []any:
		return v
	default:
		return []any{v}
	}
}

func (o *object) texts(name string) (list []string) {
	for _, v := range o.list(name) {
		list = append(list, textOf(v))
	}
	return list
}

// inner returns a nested object, which tracks its own unread fields.
func (o *object) inner(name string) *object {
	return o.child(o.subject+"."+name, o.get(name), nil)
}

// objects returns a field that is a list of objects.
func (o *object) objects(name, what string, defaults map[string]any) (list []*object) {
	for i, v := range o.list(name) {
		list = append(list, o.child(nameOf(what, i, v), v, defaults))
	}
	return list
}

// nameOf returns an entity's name for the report.
func nameOf(what string, i int, v any) string {
	members, _ := v.(map[string]any)
	for _, field := range []string{"name", "username", "custom_id", "id"} {
		if name := textOf(members[field]); name != "" {
			return what + " " + name
		}
	}
	return fmt.Sprintf("%s %d", what, i+1)
}

// known marks fields as read, which keeps them out of the report.
func (o *object) known(names ...string) {
	for _, name := range names {
		o.get(name)
	}
}

// reference returns the name or ID of a referenced entity, written as {name: x}, {id: x} or just x.
func (o *object) reference(name string) string { return referenceOf(o.get(name)) }

func referenceOf(v any) string {
	if members, ok := v.(map[string]any); ok {
		for _, field := range []string{"name", "username", "custom_id", "id"} {
			if text := textOf(members[field]); text != "" {
				return text
			}
		}
		return ""
	}
	return textOf(v)
}

// bookkeeping lists the fields that don't affect requests.
var bookkeeping = []string{"id", "name", "tags", "created_at", "updated_at", "ws_id", "instance_name"}

// unread returns the non-empty fields that were never read.
func (o *object) unread() (list []string) {
	for _, name := range slices.Sorted(maps.Keys(o.members)) {
		if !o.read[name] && !slices.Contains(bookkeeping, name) && !strings.HasPrefix(name, "_") && !isEmpty(o.members[name]) {
			list = append(list, name)
		}
	}
	return list
}

var references = regexp.MustCompile(`\$\{\{.*\}\}|\{vault://|^\$[A-Z_][A-Z0-9_]*$|[ /@]\$[A-Z_][A-Z0-9_]+\b|\$\{[A-Za-z_][A-Za-z0-9_]*\}`)

// isReference reports whether text refers to an external value, such as a variable.
func isReference(text string) bool { return references.MatchString(strings.TrimSpace(text)) }

// credentials lists the consumer fields that must be preserved exactly.
var credentials = []string{"key", "secret", "username", "custom_id", "group"}

// changedTexts finds credentials such as 0123 or 0x1F, which change their spelling when YAML parses them as
// numbers. Parsers disagree on these values, so we cannot know which key Kong accepts.
func changedTexts(n *yaml.Node) (list []string) {
	for i, member := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 1 && slices.Contains(credentials, n.Content[i-1].Value) && (member.Tag == "!!int" || member.Tag == "!!float") {
			if whole, err := strconv.ParseInt(member.Value, 10, 64); err != nil || strconv.FormatInt(whole, 10) != member.Value {
				list = append(list, fmt.Sprintf("line %d: %s is a number for YAML, which changes its text: write the value that Kong has in quotation marks", member.Line, n.Content[i-1].Value))
			}
		}
		list = append(list, changedTexts(member)...)
	}
	return list
}
