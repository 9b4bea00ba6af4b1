package toast

import (
	"fmt"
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
func (o *object) stands(name string) bool {
	return slices.ContainsFunc(o.list, func(m source.Field) bool { return m.Key == name })
}

// since says from which number of the log's rules on there is a member of that name.
// Whoever adds a field or a plugin to documents calls it: members of an older release
// could not read the document, and would not serve its domain.
func (o *object) since(rules uint32, name string) {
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
