package toast

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// parser reads one document and collects its problems. After reporting a problem, its methods return zero
// values, which is safe because an invalid document is never used.
type parser struct {
	opts    reader.Options
	yaml    bool // the input was YAML
	openapi bool // OpenAPI 3 rather than Swagger 2.0
	domain  string
	proxy   *config.HTTPProxy // API-level HTTP_PROXY; nil until it has been read
	// prefix is the document's base path if that is appended to the backend URL. The named map marks the
	// entries of reader.Options.OwnServers that have been used.
	prefix string
	named  map[string]bool
	// isMissing is set once missingDefault has reported a variable.
	isMissing bool
	// access is nil unless the gateway enforces the document's security requirements.
	access   *accessReader
	endpoint string // path pattern being read; "" at the API level
	problems source.Report
	warnings source.Report
	edits    []source.Edit // changes to make in the stored document
	sets     [][2]string   // extension fields to store, as name and JSON
	// kept holds the stored document's secrets by path. It is loaded lazily.
	kept map[string]string
	// before is the API's stored document. It is loaded lazily.
	before *string
	// method is the ID of the endpoint being read. The required and costs lists are checked after all plugins
	// have been read.
	method   string
	required []requirement
	costs    []costAt
	needs    uint32 // required feature level
	// claimHeaders lists the headers that JWT sets from claims, in lowercase.
	claimHeaders []string
	public       []config.PublicURL
	contracts    *contractReader // nil until VALIDATE applies to an endpoint
}

func (p *parser) warn(v source.Value, format string, args ...any) {
	p.warnings.Add(v.At, v.Path, fmt.Sprintf(format, args...))
}

func (p *parser) fail(v source.Value, format string, args ...any) {
	p.problems.Add(v.At, v.Path, fmt.Sprintf(format, args...))
}

// invalidValue reports that v is invalid. The want argument describes the expected value.
func (p *parser) invalidValue(v source.Value, want string) {
	p.fail(v, "must be %s, not %s", want, show(v))
}

// show formats a value for an error message.
func show(v source.Value) string {
	switch k := v.Kind(); k {
	case source.KindObject, source.KindArray:
		return string(k)
	}
	return source.Shorten(v.Raw, source.MaxShown)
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
		p.invalidValue(v, want)
		return nil, false
	}
	return &object{p: p, in: v, list: v.Fields()}, true
}

// take looks up a field and marks its name as known.
func (o *object) take(name string) (source.Value, bool) {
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
func (o *object) requireLevel(rules uint32, name string) {
	if _, ok := o.take(name); ok {
		o.p.needs = max(o.p.needs, rules)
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

func (o *object) missingField(name, want string) {
	for _, m := range o.list {
		if m.Key != name && spelling.Nearest(m.Key, []string{name}) != "" {
			want += "; the name " + source.Shorten(source.Quote(m.Key), source.MaxShown) + " stands there"
		}
	}
	o.p.problems.Add(o.in.At, o.in.Path.Field(name), "is missing: must be "+want)
}

// done reports every field whose name was never requested.
func (o *object) done(owner string) {
	for _, m := range o.list {
		if !slices.Contains(o.names, m.Key) {
			o.p.fail(m.Value, "is unknown: %s has %s", owner, strings.Join(o.names, ", "))
		}
	}
}

// text decodes and validates a string.
func (p *parser) text(v source.Value, want string) (string, bool) {
	if v.Kind() != source.KindString {
		p.invalidValue(v, want)
		return "", false
	}
	s := v.Text()
	if strings.ContainsRune(s, utf8.RuneError) {
		p.fail(v, "contains U+FFFD, which broken text turns into: must be %s", want)
		return "", false
	}
	return strings.Clone(s), true // don't pin the whole document in memory
}

// integer reads a required integer within the given bounds.
func (o *object) integer(name string, least, most int64) int64 {
	want := fmt.Sprintf("a whole number from %d to %d", least, most)
	v, ok := o.need(name, want)
	if !ok {
		return 0
	}
	n, ok := wholeNumber(v, least, most)
	if !ok {
		o.p.invalidValue(v, want)
	}
	return n
}

// wholeNumber parses an integer within the given bounds. It returns 0 and false for any other value.
func wholeNumber(v source.Value, least, most int64) (n int64, ok bool) {
	n, err := strconv.ParseInt(v.Raw, 10, 64)
	if v.Kind() != source.KindNumber || err != nil || n < least || n > most {
		return 0, false
	}
	return n, true
}

// integerOrZero reads an optional integer from 0 to the given maximum. The default is 0.
func (o *object) integerOrZero(name string, most int64) int64 {
	if _, ok := o.take(name); !ok {
		return 0
	}
	return o.integer(name, 0, most)
}

// boolean reads a boolean. A missing field yields false, and is reported as a problem if the needed argument is
// true.
func (o *object) boolean(name string, needed bool, want string) bool {
	v, ok := o.take(name)
	switch {
	case !ok && needed:
		o.missingField(name, want)
	case ok && v.Kind() != source.KindBoolean:
		o.p.invalidValue(v, want)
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
		o.p.invalidValue(v, want)
	case ok:
		items := v.Items()
		if needed && len(items) == 0 {
			o.p.fail(v, "is empty: must be %s", want)
		}
		return items
	}
	return nil
}

// decimal reads a number within the given bounds. It returns nil if the field is missing.
func (o *object) decimal(name string, least, most int64) *config.Decimal {
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	return o.p.decimal(v, least, most)
}

func (p *parser) decimal(v source.Value, least, most int64) *config.Decimal {
	d, ok := config.ParseDecimal(v.Raw)
	if v.Kind() != source.KindNumber || !ok || d < config.Decimal(least)*config.One || d > config.Decimal(most)*config.One {
		p.invalidValue(v, fmt.Sprintf("a number from %d to %d, with at most %d digits behind the point", least, most, config.DecimalDigits))
		return nil
	}
	return &d
}

// Size limits for individual fields.
const (
	maxHeaders          = 100
	maxHeaderNameBytes  = 256
	maxHeaderValueBytes = 8192
)

// text reads a string. A missing optional field yields "".
func (o *object) text(name string, needed bool, want string) string {
	v, ok := o.take(name)
	if !ok {
		if needed {
			o.missingField(name, want)
		}
		return ""
	}
	s, _ := o.p.text(v, want)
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
	o.p.invalidValue(v, `"`+strings.Join(words, `" or "`)+`"`)
	return ""
}

// strings reads a list of strings and validates each one with the fault function.
func (o *object) strings(name string, needed bool, want string, fault func(string) string) []string {
	var list []string
	for _, item := range o.listed(name, needed, want) {
		s, ok := o.p.text(item, "a string")
		if !ok {
			continue
		}
		if f := fault(s); f != "" {
			o.p.fail(item, "%s %s", show(item), f)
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
		if part = strings.TrimSpace(part); part != "" {
			items = append(items, source.Value{Raw: source.Quote(part), At: v.At, Path: v.Path})
		}
	}
	return items
}

// headers reads a map of header values. It rejects names that differ only in case, because the order of setting
// them would be undefined.
func (o *object) headers(name string, request bool) map[string]string {
	const want = `an object of header values, such as {"x-a":"1"}`
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	if v.Kind() != source.KindObject {
		o.p.invalidValue(v, want)
		return nil
	}
	fields := v.Fields()
	if len(fields) > maxHeaders {
		o.p.fail(v, "has %d headers, at most %d are allowed", len(fields), maxHeaders)
		return nil
	}
	headers, spelled := map[string]string{}, map[string]string{}
	for _, m := range fields {
		lower := strings.ToLower(m.Key)
		if fault := headerFault(lower, request); fault != "" {
			o.p.fail(m.Value, "%s", fault)
		}
		if other, twice := spelled[lower]; twice && other != m.Key {
			o.p.fail(m.Value, "is the same header as %s: keep one", source.Shorten(other, source.MaxShown))
		}
		if request && slices.Contains(o.p.claimHeaders, lower) {
			o.p.fail(m.Value, "is a header in claimHeaders of %s: keep one of the two", config.PluginJWT)
		}
		spelled[lower] = m.Key
		s, ok := o.p.text(m.Value, "a string")
		switch {
		case !ok:
		case len(s) > maxHeaderValueBytes:
			o.p.fail(m.Value, "has %d bytes, a header value has at most %d", len(s), maxHeaderValueBytes)
		case strings.ContainsFunc(s, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }):
			o.p.fail(m.Value, "contains a control character: must be one line of text")
		default:
			headers[strings.Clone(m.Key)] = s
		}
	}
	return headers
}

// headerFault explains why a lowercase header name cannot be set, or returns "". Framing and hop-by-hop headers
// are reserved for the gateway (RFC 9110, 7.6.1).
func headerFault(lower string, request bool) string {
	switch {
	case !reader.IsToken(lower):
		return "is no header name: must be letters, digits and !#$%&'*+-.^_`|~ only"
	case len(lower) > maxHeaderNameBytes:
		return "is too long: a header name has at most " + strconv.Itoa(maxHeaderNameBytes) + " bytes"
	case strings.HasPrefix(lower, "proxy-"):
		return "belongs to one connection, the gateway sets it: leave it out"
	}
	switch lower {
	case "content-length", "transfer-encoding", "connection", "keep-alive", "te", "trailer", "upgrade":
		return "belongs to one connection, the gateway sets it: leave it out"
	case "host", "expect":
		if request {
			return "is set by the gateway: leave it out"
		}
	}
	return ""
}

func (o *object) url(name string, query bool) string {
	const want = `an http or https URL, such as "http://10.0.0.5:8080"`
	v, ok := o.need(name, want)
	if !ok {
		return ""
	}
	s, ok := o.p.text(v, want)
	if !ok {
		return ""
	}
	if fault := o.p.targetFault(s, query); fault != "" {
		o.p.fail(v, "%s %s", reader.ShowURL(s), fault)
	}
	return s
}

// targetFault explains why the gateway cannot send requests to a URL, or returns "".
func (p *parser) targetFault(s string, query bool) string {
	fault := reader.URLFault(s, query)
	if fault != "" || p.opts.Target == nil {
		return fault
	}
	u, err := url.Parse(s)
	if err == nil {
		err = p.opts.Target(u)
	}
	if err != nil {
		return err.Error()
	}
	return ""
}
