package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/config"
)

// maxCommandBytes caps the body of a simple command.
const maxCommandBytes = 4 << 10

// memoryPerCommandByte allows for a command that consists of nothing but invalid fields.
const memoryPerCommandByte = 32

// checkContentType accepts only JSON and YAML. In particular it rejects the types that an HTML form can send,
// since any web page could submit such a form here.
func checkContentType(h http.Header) error {
	if enc := h.Get("Content-Encoding"); enc != "" && !strings.EqualFold(enc, "identity") {
		return rejection(http.StatusUnsupportedMediaType, "unsupported Content-Encoding %s: send the body uncompressed",
			printable(enc))
	}

	value := h.Get("Content-Type")
	if value == "" {
		return nil
	}
	mediaType, args, err := mime.ParseMediaType(value)
	if err != nil || !(isJSON(mediaType) || isYAML(mediaType)) {
		return rejection(http.StatusUnsupportedMediaType,
			"unsupported Content-Type %s: send application/json, or application/yaml for a document",
			printable(value))
	}
	if charset := args["charset"]; charset != "" && !strings.EqualFold(charset, "utf-8") {
		return rejection(http.StatusUnsupportedMediaType, "unsupported charset %s: send UTF-8", printable(charset))
	}
	return nil
}

// isJSON reports whether mediaType is JSON, or a type that is based on it.
func isJSON(mediaType string) bool {
	hasSuffix := strings.HasPrefix(mediaType, "application/") && strings.HasSuffix(mediaType, "+json")
	return mediaType == typeJSON || hasSuffix
}

func checkJSON(raw []byte) error {
	var v json.RawMessage
	err := json.Unmarshal(raw, &v)
	if err == nil {
		return nil
	}

	var syntax *json.SyntaxError
	if errors.As(err, &syntax) {
		line := 1 + bytes.Count(raw[:max(syntax.Offset-1, 0)], []byte("\n"))
		return rejection(http.StatusBadRequest, "the body is not JSON: line %d: %v", line, err)
	}
	return rejection(http.StatusBadRequest, "the body is not JSON: %v", err)
}

// field describes one field of a request body. Its value is decoded to the "into" pointer, which is a *string,
// **string or **bool, a *json.RawMessage for an object, or a *rawValue for any value. A null value is treated
// as absent.
type field struct {
	name string
	into any
}

// command parses a small JSON object from the request body.
func (r *request) command(fields ...field) (problems []config.Problem, err error) {
	return r.object(maxCommandBytes, fields...)
}

// object parses a JSON object of at most limit bytes, treating an empty body as an empty object. It returns
// problems for invalid fields, and an error if the body cannot be read at all.
func (r *request) object(limit int64, fields ...field) (problems []config.Problem, err error) {
	raw, err := r.read(limit)
	if err != nil || len(bytes.TrimSpace(raw)) == 0 {
		return nil, err
	}
	if err := r.reserve(memoryPerCommandByte * int64(len(raw))); err != nil {
		return nil, err
	}
	if err := checkJSON(raw); err != nil {
		return nil, err
	}
	r.commandBody = raw
	return decode(raw, fields), nil
}

// decode is stricter than encoding/json: it rejects unknown, repeated and wrongly capitalized names. raw must
// be valid JSON.
func decode(raw []byte, fields []field) []config.Problem {
	if got := kindOf(raw); got != "an object" {
		return []config.Problem{{Path: "$", Message: "must be an object, got " + got}}
	}

	var problems []config.Problem
	bad := func(name, format string, args ...any) {
		problems = append(problems, problemf(pathOf(name), format, args...))
	}

	dec := json.NewDecoder(bytes.NewReader(raw))
	_, _ = dec.Token() // the {
	seen := map[string]bool{}
	for dec.More() && len(problems) < maxListed {
		token, _ := dec.Token()
		name, _ := token.(string)
		var value json.RawMessage
		_ = dec.Decode(&value)

		if seen[name] {
			bad(name, "is given more than once")
			continue
		}
		seen[name] = true

		f, known := findField(fields, name)
		if !known {
			bad(name, "unknown field; valid fields: %s", fieldNames(fields))
			continue
		}
		got := kindOf(value)
		if want := f.kind(); want != "" && got != want && got != "null" {
			bad(name, "must be %s, got %s", want, got)
			continue
		}
		_ = json.Unmarshal(value, f.into) // cannot fail: the type was checked
	}
	return problems
}

// rawValue captures a raw JSON value of any type.
type rawValue json.RawMessage

// UnmarshalJSON implements json.Unmarshaler.
func (v *rawValue) UnmarshalJSON(b []byte) error {
	*v = append((*v)[:0], b...)
	return nil
}

func (f field) kind() string {
	switch f.into.(type) {
	case **bool:
		return "true or false"
	case *json.RawMessage:
		return "an object"
	case *rawValue:
		return ""
	}
	return "a string"
}

func findField(fields []field, name string) (field, bool) {
	for _, f := range fields {
		if f.name == name {
			return f, true
		}
	}
	return field{}, false
}

func fieldNames(fields []field) string {
	if len(fields) == 0 {
		return "none"
	}
	list := make([]string, len(fields))
	for i, f := range fields {
		list[i] = f.name
	}
	return strings.Join(list, ", ")
}

// kindOf names a JSON value's type, based on its first byte.
func kindOf(raw []byte) string {
	switch bytes.TrimLeft(raw, " \t\r\n")[0] {
	case '{':
		return "an object"
	case '[':
		return "an array"
	case '"':
		return "a string"
	case 't', 'f':
		return "true or false"
	case 'n':
		return "null"
	}
	return "a number"
}

// pathOf returns the JSON path of a top-level field.
func pathOf(name string) string {
	if describe.IsIdentifier(name) {
		return "$." + printable(name)
	}
	return "$['" + printable(name) + "']"
}

// kind is a query parameter's type.
type kind int

const (
	boolean kind = iota // "true" or "false"
	text
	repeatedText // may be repeated
)

// params declares the query parameters that a route accepts.
type params map[string]kind

// query contains a request's validated query parameters.
type query map[string]string

// is reports whether a boolean parameter is true.
func (q query) is(name string) bool { return q[name] == "true" }

// valueSeparator is the separator for the values of a repeated parameter. Values may not contain it.
const valueSeparator = "\n"

// all returns the values of a repeated parameter.
func (q query) all(name string) []string {
	if q[name] == "" {
		return nil
	}
	return strings.Split(q[name], valueSeparator)
}

// read validates a raw query. It rejects unknown parameters, so that a misspelled dryRun cannot turn into a
// real change.
func (p params) read(raw string) (query, error) {
	values, err := url.ParseQuery(raw)
	if err != nil {
		return nil, rejection(http.StatusBadRequest, "cannot parse the query: %v", err)
	}

	var problems []config.Problem
	bad := func(name, format string, args ...any) {
		problems = append(problems, problemf("?"+name, format, args...))
	}

	q := query{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value := values[name]
		kind, known := p[name]
		switch {
		case !known:
			bad(printable(name), "unknown parameter; %s", p.names())
		case kind == repeatedText && strings.Contains(strings.Join(value, ""), valueSeparator):
			bad(name, "contains a line break")
		case kind == repeatedText:
			q[name] = strings.Join(value, valueSeparator)
		case len(value) > 1:
			bad(name, "is given %d times; give it once", len(value))
		case kind == boolean && value[0] != "true" && value[0] != "false":
			bad(name, "must be true or false, got %q", printable(value[0]))
		default:
			q[name] = value[0]
		}
	}

	if problems != nil {
		return nil, invalidInput("the query", problems)
	}
	return q, nil
}

func (p params) names() string {
	if len(p) == 0 {
		return "this route has no parameters"
	}
	return "this route accepts " + strings.Join(slices.Sorted(maps.Keys(p)), ", ")
}
