package toast

import (
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// parser reads one document and collects what is wrong with it. Its readers
// return zero values where they report a problem: nothing of a document with
// problems is used.
type parser struct {
	opts    ParseOptions
	yaml    bool // the document came so
	openapi bool // it is OpenAPI 3
	domain  string
	proxy   *config.HTTPProxy // the domain's; nil until it is known
	// prefix is the document's path where the domain's server has it behind its URL. named
	// are the endpoints that have got their server of ParseOptions.OwnServers.
	prefix string
	named  map[string]bool
	// isMissing: missingDefault has reported a variable.
	isMissing bool
	// access reads the document's security; nil: that does not count.
	access   *accessReader
	endpoint string // the pattern whose plugins are read; "" for the domain's
	problems source.Report
	warnings source.Report
	edits    []source.Edit // what the stored document spells otherwise
	sets     [][2]string   // members of Extension, and the JSON they get
	// kept are the stored secrets by their place, read when one is asked for.
	kept map[string]string
	// before is the stored document of the domain, nil until it is asked for.
	before *string
	// method is the ID of the endpoint whose plugins are read; required and costs are
	// checked when all plugins have been.
	method   string
	required []requirement
	costs    []costAt
	needs    uint32 // Draft.Needs
	// claimHeaders are the names that JWT writes claims into, in lower case.
	claimHeaders []string
	public       []config.PublicURL
	contracts    *contractReader // nil until VALIDATE acts on an endpoint
}

func (p *parser) warn(v source.Value, format string, args ...any) {
	p.warnings.Add(v.At, v.Path, fmt.Sprintf(format, args...))
}

func (p *parser) fail(v source.Value, format string, args ...any) {
	p.problems.Add(v.At, v.Path, fmt.Sprintf(format, args...))
}

// wrong reports a value that is not what it must be.
func (p *parser) wrong(v source.Value, want string) {
	p.fail(v, "must be %s, not %s", want, show(v))
}

// show is a value as a message repeats it.
func show(v source.Value) string {
	switch k := v.Kind(); k {
	case source.KindObject, source.KindArray:
		return string(k)
	}
	return source.Shorten(v.Raw, source.MaxShown)
}

// object reads the members of one JSON object by name. It remembers which
// names were asked for, so that done can report the others.
type object struct {
	p     *parser
	in    source.Value
	list  []source.Field
	names []string
}

// object opens v; of anything but an object it reports that it must be want,
// and opens nothing.
func (p *parser) object(v source.Value, want string) (*object, bool) {
	if v.Kind() != source.KindObject {
		p.wrong(v, want)
		return nil, false
	}
	return &object{p: p, in: v, list: v.Fields()}, true
}

// take is the member of that name, if there is one.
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

// has tells whether there is a member of that name.
func (o *object) has(name string) bool {
	_, ok := o.take(name)
	return ok
}

// stands tells whether there is a member of that name, for who does not know yet what the object is.
func (o *object) contains(name string) bool {
	return slices.ContainsFunc(o.list, func(m source.Field) bool { return m.Key == name })
}

// since says from which number of the log's rules on there is a member of that name.
// Whoever adds a field or a plugin to documents calls it: members of an older release
// could not read the document, and would not serve its domain.
func (o *object) requireLevel(rules uint32, name string) {
	if _, ok := o.take(name); ok {
		o.p.needs = max(o.p.needs, rules)
	}
}

// need is take for a member that must be there.
func (o *object) need(name, want string) (source.Value, bool) {
	v, ok := o.take(name)
	if !ok {
		o.missing(name, want)
	}
	return v, ok
}

func (o *object) missing(name, want string) {
	for _, m := range o.list {
		if m.Key != name && spelling.Nearest(m.Key, []string{name}) != "" {
			want += "; the name " + source.Shorten(source.Quote(m.Key), source.MaxShown) + " stands there"
		}
	}
	o.p.problems.Add(o.in.At, o.in.Path.Field(name), "is missing: must be "+want)
}

// done reports every member that nobody asked for.
func (o *object) done(owner string) {
	for _, m := range o.list {
		if !slices.Contains(o.names, m.Key) {
			o.p.fail(m.Value, "is unknown: %s has %s", owner, strings.Join(o.names, ", "))
		}
	}
}

// text decodes a string that the gateway acts on.
func (p *parser) text(v source.Value, want string) (string, bool) {
	if v.Kind() != source.KindString {
		p.wrong(v, want)
		return "", false
	}
	s := v.Text()
	if strings.ContainsRune(s, utf8.RuneError) {
		p.fail(v, "contains U+FFFD, which broken text turns into: must be %s", want)
		return "", false
	}
	return strings.Clone(s), true // the text itself need not stay in memory
}

// integer reads a whole number of least to most that must be there.
func (o *object) integer(name string, least, most int64) int64 {
	want := fmt.Sprintf("a whole number from %d to %d", least, most)
	v, ok := o.need(name, want)
	if !ok {
		return 0
	}
	n, ok := wholeNumber(v, least, most)
	if !ok {
		o.p.wrong(v, want)
	}
	return n
}

// wholeNumber is a number of least to most; 0 if v is none.
func wholeNumber(v source.Value, least, most int64) (n int64, ok bool) {
	n, err := strconv.ParseInt(v.Raw, 10, 64)
	if v.Kind() != source.KindNumber || err != nil || n < least || n > most {
		return 0, false
	}
	return n, true
}

// integerOrZero is integer for a number that may be missing, which is zero.
func (o *object) integerOrZero(name string, most int64) int64 {
	if _, ok := o.take(name); !ok {
		return 0
	}
	return o.integer(name, 0, most)
}

// boolean reads true or false; a missing one is false, or a problem if it is
// needed.
func (o *object) boolean(name string, needed bool, want string) bool {
	v, ok := o.take(name)
	switch {
	case !ok && needed:
		o.missing(name, want)
	case ok && v.Kind() != source.KindBoolean:
		o.p.wrong(v, want)
	case ok:
		return v.Raw == "true"
	}
	return false
}

// array reads an array; needed asks for one item at least.
func (o *object) array(name string, needed bool, want string) []source.Value {
	v, ok := o.take(name)
	switch {
	case !ok && needed:
		o.missing(name, want)
	case ok && v.Kind() != source.KindArray:
		o.p.wrong(v, want)
	case ok:
		items := v.Items()
		if needed && len(items) == 0 {
			o.p.fail(v, "is empty: must be %s", want)
		}
		return items
	}
	return nil
}

// decimal reads a number of least to most; nil if it is missing.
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
		p.wrong(v, fmt.Sprintf("a number from %d to %d, with at most %d digits behind the point", least, most, config.DecimalDigits))
		return nil
	}
	return &d
}

// Bounds of single fields.
const (
	maxURLBytes         = 2048
	maxHeaders          = 100
	maxHeaderNameBytes  = 256
	maxHeaderValueBytes = 8192
)

// text reads a string; one that is missing and not needed is empty.
func (o *object) text(name string, needed bool, want string) string {
	v, ok := o.take(name)
	if !ok {
		if needed {
			o.missing(name, want)
		}
		return ""
	}
	s, _ := o.p.text(v, want)
	return s
}

// oneOf reads one of the words; a missing one is empty.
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
	o.p.wrong(v, `"`+strings.Join(words, `" or "`)+`"`)
	return ""
}

// strings reads a list of strings; fault says what is wrong with one.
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

// listed is array for a list that the original also takes as one text with commas.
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

// headers reads an object of header values. Two spellings of one name would
// be set in no certain order, and are refused.
func (o *object) headers(name string, request bool) map[string]string {
	const want = `an object of header values, such as {"x-a":"1"}`
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	if v.Kind() != source.KindObject {
		o.p.wrong(v, want)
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

// headerFault says what is wrong with a name, given in lower case. What frames
// a message or belongs to one connection is the gateway's own (RFC 9110 7.6.1).
func headerFault(lower string, request bool) string {
	switch {
	case !isToken(lower):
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

// isToken is RFC 9110's token.
func isToken(s string) bool {
	for _, c := range []byte(s) {
		if !isAlnum(c) && strings.IndexByte("!#$%&'*+-.^_`|~", c) < 0 {
			return false
		}
	}
	return s != ""
}

func isAlnum(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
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
		o.p.fail(v, "%s %s", showURL(s), fault)
	}
	return s
}

// targetFault says what is wrong with a URL that calls go to.
func (p *parser) targetFault(s string, query bool) string {
	fault := urlFault(s, query)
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

// showURL is a URL as a message repeats it, without what may be a password.
func showURL(s string) string {
	if strings.Contains(s, "@") {
		return "the URL"
	}
	return source.Shorten(source.Quote(s), source.MaxShown)
}

// urlFault says what is wrong with the URL of a backend, or of a Pre
// API, which may have a query.
func urlFault(s string, query bool) string {
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok || !strings.EqualFold(scheme, "http") && !strings.EqualFold(scheme, "https") {
		return `must start with "http://" or "https://"`
	}
	if len(s) > maxURLBytes {
		return "has " + strconv.Itoa(len(s)) + " bytes, at most " + strconv.Itoa(maxURLBytes) + " are allowed"
	}
	for _, c := range []byte(s) {
		if c <= ' ' || c >= 0x7f || strings.IndexByte("\"<>\\^`{|}", c) >= 0 {
			return "has a character that a URL cannot hold: it must be percent-encoded"
		}
	}
	if strings.Contains(s, "#") {
		return "has a fragment: drop what follows the #"
	}
	target, _, isQuery := strings.Cut(rest, "?")
	if isQuery && !query {
		return "has a query: drop what follows the ?"
	}
	authority, path, _ := strings.Cut(target, "/")
	if strings.Contains(authority, "@") {
		return "has a user name before the host: drop everything up to the @"
	}
	if fault := authorityFault(authority); fault != "" {
		return fault
	}
	for step := range strings.SplitSeq(path, "/") {
		step = strings.ReplaceAll(strings.ToLower(step), "%2e", ".")
		if step == "." || step == ".." {
			return "has a . or .. step in its path: write the path without it"
		}
	}
	if _, err := url.Parse(s); err != nil {
		return "has a percent sign that encodes nothing: must be % and two hexadecimal digits"
	}
	return ""
}

// authorityFault says what is wrong with host[:port].
func authorityFault(authority string) string {
	host, port := authority, "80"
	if i := strings.LastIndexByte(authority, ':'); i > strings.LastIndexByte(authority, ']') {
		host, port = authority[:i], authority[i+1:]
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "has the port " + source.Shorten(source.Quote(port), source.MaxShown) + ": must be 1 to 65535"
	}
	if host == "" {
		return "has no host"
	}
	if inner, ok := strings.CutPrefix(host, "["); ok {
		inner, closed := strings.CutSuffix(inner, "]")
		if addr, err := netip.ParseAddr(inner); !closed || err != nil || !addr.Is6() || addr.Zone() != "" {
			return "has a host in brackets that is no IPv6 address"
		}
		return ""
	}
	return hostFault(host)
}

func hostFault(host string) string {
	const fault = "has a host that is neither a name (letters, digits, - and . only) nor an IP address"
	if len(host) > 253 {
		return fault
	}
	last := ""
	for label := range strings.SplitSeq(strings.TrimSuffix(host, "."), ".") {
		for _, c := range []byte(label) {
			if !isAlnum(c) && c != '-' && c != '_' {
				return fault
			}
		}
		if label == "" || len(label) > 63 {
			return fault
		}
		last = label
	}
	// A name that ends in a number is taken for IPv4 (RFC 3986 3.2.2).
	if _, err := strconv.ParseUint(last, 0, 64); err == nil {
		if _, err := netip.ParseAddr(host); err != nil {
			return fault
		}
	}
	return ""
}

// originFault says what is wrong with an origin: browsers send scheme, host
// and, unless it is the scheme's own, port, all in lower case.
func originFault(s string) string {
	if s == "*" {
		return ""
	}
	scheme, authority, ok := strings.Cut(s, "://")
	if !ok || !isScheme(scheme) {
		return `must be "*" or an origin, such as "https://example.com"`
	}
	switch {
	case strings.ContainsAny(authority, "/?#@"):
		return "is more than an origin: must be scheme://host or scheme://host:port, without a slash behind"
	case s != strings.ToLower(s):
		return "must be in lower case, as browsers send it"
	case scheme == "http" && strings.HasSuffix(authority, ":80"), scheme == "https" && strings.HasSuffix(authority, ":443"):
		return "must go without its port, which is the scheme's own: browsers leave it out"
	}
	return authorityFault(authority)
}

// isScheme is RFC 3986's scheme: apps in browsers have their own.
func isScheme(s string) bool {
	for i, c := range []byte(s) {
		letter := isAlnum(c) && (c < '0' || c > '9')
		if !letter && (i == 0 || !isAlnum(c) && strings.IndexByte("+-.", c) < 0) {
			return false
		}
	}
	return s != ""
}
