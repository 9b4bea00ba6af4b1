package toast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/openapi"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// parser reads one TOAST document.
type parser struct {
	reader.Parser
	yaml bool // the input was YAML
	// spec and operations are set for an API. The openapi flag distinguishes OpenAPI 3 from Swagger 2.0.
	spec *openapi.Document

	operations []openapi.Operation
	openapi    bool
	apiName    string
	proxy      *config.HTTPProxy // API-level HTTP_PROXY; nil until it has been read

	// prefix is the document's base path if that is appended to the backend URL. The named map marks the
	// entries of reader.Options.RouteBackends that have been used.
	prefix string
	named  map[string]bool
	// isMissing is set once missingDefault has reported a variable.
	isMissing bool

	// access is nil unless the gateway enforces the document's security requirements. commonAccess applies to
	// operations that have none; if it is nil too, the API's plugins decide.
	access       *openapi.Security
	commonAccess *config.Access

	endpoint      string           // path pattern being read; "" at the API level
	pendingFields []extensionField // see parser.set

	// kept holds the stored document's secrets by path. It is loaded lazily.
	kept map[string]string
	// before is the API's stored document. It is loaded lazily.
	before *string

	// method is the ID of the endpoint being read. The required and costs lists are checked after all plugins
	// have been read.
	method   string
	required []requirement
	costs    []costAt
	public   []config.PublicURL
}

// object reads the fields of a JSON object by name. It tracks which names were requested, so that object.done
// can report unknown fields.
type object struct {
	p     *parser
	in    source.Value
	list  []source.Field
	names []string
}

// object opens v for reading. If v is not an object, it reports a problem, in which want describes the expected
// value.
func (p *parser) object(v source.Value, want string) (*object, bool) {
	if v.Kind() != source.KindObject {
		p.InvalidValue(v, want)
		return nil, false
	}
	return &object{p: p, in: v, list: v.Fields()}, true
}

// take looks up a field and marks its name as known. A nil object, such as a missing extension, has no fields.
func (o *object) take(name string) (source.Value, bool) {
	if o == nil {
		return source.Value{}, false
	}

	if !slices.Contains(o.names, name) {
		o.names = append(o.names, name)
	}
	for _, m := range o.list {
		if m.Key == name {
			return m.Value, true
		}
	}
	return source.Value{}, false
}

// has reports whether a field is present, and marks its name as known.
func (o *object) has(name string) bool {
	_, ok := o.take(name)
	return ok
}

// contains is like object.has, but does not mark the name as known.
func (o *object) contains(name string) bool {
	return slices.ContainsFunc(o.list, func(m source.Field) bool { return m.Key == name })
}

// requireLevel raises the document's required feature level if the field is present. Call it for every new
// field or plugin, because older releases could not parse the document and would stop serving the API.
func (o *object) requireLevel(level uint32, name string) {
	if _, ok := o.take(name); ok {
		o.p.Needs = max(o.p.Needs, level)
	}
}

// need is like object.take, but reports a problem if the field is missing.
func (o *object) need(name, want string) (source.Value, bool) {
	v, ok := o.take(name)
	if !ok {
		o.missingField(name, want)
	}
	return v, ok
}

func (o *object) missingField(name, want string) { o.p.Missing(o.in, name, want) }

// done reports every field whose name was never requested.
func (o *object) done(owner string) {
	for _, m := range o.list {
		if !slices.Contains(o.names, m.Key) {
			o.p.Fail(m.Value, "is unknown: %s has %s", owner, strings.Join(o.names, ", "))
		}
	}
}

// integer reads a required integer within the given bounds.
func (o *object) integer(name string, low, high int64) int64 {
	want := fmt.Sprintf("an integer from %d to %d", low, high)
	v, ok := o.need(name, want)
	if !ok {
		return 0
	}
	n, ok := reader.WholeNumber(v, low, high)
	if !ok {
		o.p.InvalidValue(v, want)
	}
	return n
}

// integerOrZero reads an optional integer from 0 to the given maximum. The default is 0.
func (o *object) integerOrZero(name string, high int64) int64 {
	if _, ok := o.take(name); !ok {
		return 0
	}
	return o.integer(name, 0, high)
}

// boolean reads a boolean. A missing field yields false, and is reported as a problem if the needed argument is
// true.
func (o *object) boolean(name string, needed bool, want string) bool {
	v, ok := o.take(name)
	switch {
	case !ok && needed:
		o.missingField(name, want)
	case ok && v.Kind() != source.KindBoolean:
		o.p.InvalidValue(v, want)
	case ok:
		return v.Raw == "true"
	}
	return false
}

// array reads an array. If the needed argument is true, the array must have at least one item.
func (o *object) array(name string, needed bool, want string) []source.Value {
	v, ok := o.take(name)
	switch {
	case !ok && needed:
		o.missingField(name, want)
	case ok && v.Kind() != source.KindArray:
		o.p.InvalidValue(v, want)
	case ok:
		items := v.Items()
		if needed && len(items) == 0 {
			o.p.Fail(v, "is empty: must be %s", want)
		}
		return items
	}
	return nil
}

// hasBadLength reports whether v is an array that is empty or has more than maxItems items.
func hasBadLength(v source.Value, items []source.Value, maxItems int) bool {
	return v.Kind() == source.KindArray && (len(items) == 0 || len(items) > maxItems)
}

// decimal reads a number within the given bounds. It returns nil if the field is missing.
func (o *object) decimal(name string, low, high int64) *config.Decimal {
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	return o.p.Decimal(v, low, high)
}

// text reads a string. A missing optional field yields "".
func (o *object) text(name string, needed bool, want string) string {
	v, ok := o.take(name)
	if !ok {
		if needed {
			o.missingField(name, want)
		}
		return ""
	}
	s, _ := o.p.Text(v, want)
	return s
}

// oneOf reads a string that must be one of the given words. A missing field yields "".
func (o *object) oneOf(name string, words ...string) string {
	v, ok := o.take(name)
	if !ok {
		return ""
	}
	for _, w := range words {
		if v.Kind() == source.KindString && v.Text() == w {
			return w
		}
	}
	o.p.InvalidValue(v, `"`+strings.Join(words, `" or "`)+`"`)
	return ""
}

// strings reads a list of strings and validates each one with the fault function.
func (o *object) strings(name string, needed bool, want string, fault func(string) string) []string {
	var list []string
	for _, item := range o.listed(name, needed, want) {
		s, ok := o.p.Text(item, "a string")
		if !ok {
			continue
		}
		if f := fault(s); f != "" {
			o.p.Fail(item, "%s %s", reader.Show(item), f)
		}
		list = append(list, s)
	}
	return list
}

// listed is like object.array, but also accepts a comma-separated string, as the TOAST gateway does.
func (o *object) listed(name string, needed bool, want string) []source.Value {
	v, ok := o.take(name)
	if !ok || v.Kind() != source.KindString || strings.Trim(v.Text(), ", ") == "" {
		return o.array(name, needed, want)
	}
	var items []source.Value
	for part := range strings.SplitSeq(v.Text(), ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			items = append(items, source.Value{Raw: source.Quote(part), At: v.At, Path: v.Path})
		}
	}
	return items
}

// headers reads a map of header values.
func (o *object) headers(name string, request bool) map[string]string {
	const want = `an object of header values, such as {"x-a":"1"}`
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	if v.Kind() != source.KindObject {
		o.p.InvalidValue(v, want)
		return nil
	}
	fields := v.Fields()
	if len(fields) > reader.MaxHeaders {
		o.p.Fail(v, "has %d headers, but the limit is %d", len(fields), reader.MaxHeaders)
		return nil
	}
	return o.p.Headers(fields, request)
}

func (o *object) url(name string, query bool) string {
	v, ok := o.need(name, reader.WantURL)
	if !ok {
		return ""
	}
	return o.p.URL(v, query)
}
