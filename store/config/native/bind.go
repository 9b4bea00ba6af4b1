package native

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// bind checks v against t. If v doesn't fit, bind reports why and returns nil.
func (p *parser) bind(v source.Value, t *Type) *node {
	n := &node{Value: v}
	if t.Credential && !p.inCredential {
		p.inCredential = true
		defer func() { p.inCredential = false }()
	}

	switch kind := v.Kind(); {
	case kind == source.KindNull:
		return p.reject(v, "has no value%s: set it to %s, or remove it", keyHint(v.Path), t.Describe())
	case kind == source.KindString && slices.Contains(t.Words, v.Text()):
		n.word = strings.Clone(v.Text())
		return n
	}

	switch t.Kind {
	case List:
		return p.bindList(n, t)
	case Map:
		return p.bindMap(n, t)
	case Object:
		return p.bindObject(n, t)
	case Data:
		return p.bindData(n)
	case Spec:
		return p.bindSpec(n, t)
	}
	return p.bindLeaf(n, t)
}

// bindLeaf binds a value whose type demands a scalar.
func (p *parser) bindLeaf(n *node, t *Type) *node {
	v := n.Value
	if !isScalar(v) {
		hint := ""
		if t.Kind == Text && v.Kind() == source.KindObject {
			hint = quoteHint
		}
		return p.reject(v, "must be %s, not %s%s", t.Describe(), show(v), hint)
	}

	if t.Kind == Text && p.inCredential {
		return p.bindCredential(n, t)
	}
	text, ok := p.unescape(v, spelledAs(v))
	if !ok {
		return nil
	}
	if t.Kind == Text {
		n.Raw = source.Quote(text)
		n.text, ok = p.Text(n.Value, t.Describe())
		if !ok {
			p.incomplete = true
			return nil
		}
		return n
	}

	hint, ok := bindScalar(n, t, text)
	if !ok {
		return p.reject(v, "must be %s, not %s%s", t.Describe(), show(v), hint)
	}
	if n.dollars {
		p.Needs = max(p.Needs, level8)
	}
	return n
}

const (
	notInRelease = "not in this release"
	quoteHint    = "; quote the value if it contains braces or ends with a colon"
)

// reject reports a value that doesn't fit its type.
func (p *parser) reject(v source.Value, format string, args ...any) *node {
	p.Fail(v, format, args...)
	p.incomplete = true
	return nil
}

func isScalar(v source.Value) bool {
	return v.Kind() != source.KindObject && v.Kind() != source.KindArray
}

// spelledAs returns a scalar as the author wrote it.
func spelledAs(v source.Value) string {
	if v.Kind() == source.KindString {
		return v.Text()
	}
	return v.Raw
}

// show formats a value for a message, using YAML's names for collections.
func show(v source.Value) string {
	switch v.Kind() {
	case source.KindObject:
		return "a map"
	case source.KindArray:
		return "a list"
	}
	if strings.Contains(v.Raw, "@") {
		return "the given value" // it could be a URL with a password
	}
	return reader.Show(v)
}

// Regular expressions for scalars. The schema uses them too.
const (
	digitsPattern  = `(0|[1-9][0-9]*(_[0-9]+)*)`
	decimalPattern = `-?` + digitsPattern + `(\.[0-9]+)?`
	dollarsPattern = `\$` + digitsPattern + `(\.[0-9]+)?`
)

var (
	integerForm = regexp.MustCompile(`^` + digitsPattern + `$`)
	decimalForm = regexp.MustCompile(`^` + decimalPattern + `$`)
	// grouped matches a number with thousands separators, or the part of one that follows a comma.
	grouped = regexp.MustCompile(`^([0-9]{1,3}([,. '][0-9]{3})+|0[0-9]{2})$`)

	trueWords  = []string{"true", "True", "TRUE"}
	falseWords = []string{"false", "False", "FALSE"}
)

const thousandsHint = "write 1000 or 1_000, because a comma separates items"

// bindScalar parses the text of a value that is neither Text nor a collection. If it fails, the hint may suggest
// a fix.
func bindScalar(n *node, t *Type, text string) (hint string, ok bool) {
	switch t.Kind {
	case Boolean:
		if slices.Contains(trueWords, text) {
			n.number = 1
		}
		if slices.Contains([]string{"on", "off", "yes", "no", "y", "n"}, strings.ToLower(text)) {
			hint = "; write true or false"
		}
		return hint, n.number == 1 || slices.Contains(falseWords, text)

	case Integer:
		n.number, ok = parseInteger(text)
		n.Raw = strconv.FormatInt(n.number, 10)
		if grouped.MatchString(text) {
			hint = "; write 1000 or 1_000"
		} else if t.Dollars && !ok {
			hint, ok = bindDollars(n, text)
		}

	case Decimal: // reader.Parser.Decimal checks the range
		if t.Dollars {
			text = strings.TrimPrefix(text, "$")
		}
		n.Raw = strings.ReplaceAll(text, "_", "")
		return "", decimalForm.MatchString(text)

	case Duration:
		n.number, ok = parseQuantity(text, timeUnits)
		if !ok {
			return "; write an integer followed by ms, s, m, h or d", false
		}
		if t.WholeSeconds && n.number%second != 0 {
			return "; it must be in whole seconds", false
		}

	case Size:
		n.number, ok = parseQuantity(text, sizeUnits)
		if !ok {
			return "; write an integer followed by B, KiB, MiB or GiB", false
		}

	case Word:
		return suggestion(text, t.Words), false
	}
	return hint, ok && t.Min <= n.number && n.number <= t.Max
}

func parseInteger(text string) (int64, bool) {
	n, err := strconv.ParseInt(strings.ReplaceAll(text, "_", ""), 10, 64)
	return n, err == nil && integerForm.MatchString(text)
}

// parseQuantity parses an integer that is followed by one of the units.
func parseQuantity(text string, units []unit) (int64, bool) {
	for _, u := range units {
		if digits, ok := strings.CutSuffix(text, u.suffix); ok {
			if n, ok := parseInteger(digits); ok {
				return min(n, 1<<62/u.value) * u.value, true // too large for any bound, but doesn't overflow
			}
		}
	}
	return 0, false
}

// suggestion returns "; did you mean X?" if text resembles one of the names.
func suggestion(text string, names []string) string {
	if len(text) > source.MaxShown {
		return ""
	}
	if near := spelling.Nearest(text, names); near != "" {
		return "; did you mean " + near + "?"
	}
	return ""
}

// unescape replaces $${ with ${ in the text of v, and rejects references, which a node can't resolve.
func (p *parser) unescape(v source.Value, text string) (string, bool) {
	for part := range strings.SplitSeq(text, "$${") {
		_, reference, found := strings.Cut(part, "${")
		switch kind, _, _ := strings.Cut(reference, ":"); {
		case !found:
			continue
		case kind == "secret":
			p.rejectSecret(v)
		case kind == "env" || kind == "file":
			p.reject(v, "contains ${%s:…}, but nodes read neither variables nor files; "+
				"deploy the file with tollgate apply, which resolves references",
				kind)
		default:
			p.reject(v, "contains ${, which must begin ${env:NAME}, ${file:NAME} or ${secret:NAME}; write $${ for a literal ${")
		}
		return "", false
	}
	return strings.ReplaceAll(text, "$${", "${"), true
}

// Escape returns text as it must be written in a native file.
func Escape(text string) string { return strings.ReplaceAll(text, "${", "$${") }

func (p *parser) bindList(n *node, t *Type) *node {
	items := []source.Value{n.Value}
	if n.Kind() == source.KindArray {
		if !p.checkLength(n.Value, t, "items") {
			return nil
		}
		items = n.Items()
	}

	for _, item := range items {
		n.children = append(n.children, p.bind(item, t.Elem))
	}
	if slices.Contains(n.children, nil) {
		return nil
	}
	return n
}

// checkLength checks the number of entries in a list or map, without loading more of them than are allowed.
func (p *parser) checkLength(v source.Value, t *Type, entries string) bool {
	count := int64(0)
	if v.Kind() == source.KindObject {
		count = int64(len(v.Fields()))
	} else {
		for range source.Parts(v.Raw, v.At) {
			count++
		}
	}

	switch {
	case count < t.Min:
		p.reject(v, "is empty: must be %s", t.Describe())
	case count > t.Max && t.Max > 0:
		p.reject(v, "has %d %s, but at most %d are allowed", count, entries, t.Max)
	default:
		return true
	}
	return false
}

func (p *parser) bindMap(n *node, t *Type) *node {
	if n.Kind() != source.KindObject && t.Short != nil {
		return p.bind(n.Value, t.Short[0])
	}
	if n.Kind() != source.KindObject {
		return p.reject(n.Value, "must be %s, not %s", t.Describe(), show(n.Value))
	}
	if !p.checkLength(n.Value, t, "entries") {
		return nil
	}

	for _, field := range n.Fields() {
		field.Key = p.mapKey(field)
		if t.Blank && field.Kind() == source.KindNull {
			field.Raw = "{}"
		}
		if t.Elem == route && !p.checkRouteKey(field) {
			continue
		}
		if child := p.bind(field.Value, t.Elem); child != nil {
			child.key = strings.Clone(field.Key)
			n.children = append(n.children, child)
		}
	}
	return n
}

// bindObject binds the fields of an object. An API, route or product merely loses the keys that don't fit, so
// that its other problems are still found. Any other object is dropped as a whole.
func (p *parser) bindObject(n *node, t *Type) *node {
	var fields []source.Field
	switch {
	case n.Kind() == source.KindObject:
		fields = n.Fields()
	case t.expand == nil && t.Short != nil && isScalar(n.Value):
		return p.bind(n.Value, t.Short[0])
	case t.expand == nil:
		return p.reject(n.Value, "must be %s, not %s", t.Describe(), show(n.Value))
	default:
		fields = t.expand(n.Value)
		if fields == nil {
			return p.rejectShorthand(n.Value, t)
		}
	}

	ok := true
	var meant []string
	for _, field := range fields {
		known := t.field(field.Key)
		if known == nil {
			message, name := unknownKey(field, t)
			p.reject(field.Value, "%s", message)
			meant = append(meant, name)
			ok = false
			continue
		}

		p.Needs = max(p.Needs, known.Level)
		child := p.bind(field.Value, known.Type)
		if child == nil {
			ok = false
			continue
		}
		child.key = known.Name
		n.children = append(n.children, child)
	}

	for _, known := range t.Fields {
		satisfies := func(key string) bool { return key == known.Name || (key == known.Unless && key != "") }
		present := slices.ContainsFunc(fields, func(field source.Field) bool { return satisfies(field.Key) })
		if known.Required && !present && !slices.ContainsFunc(meant, satisfies) {
			p.reject(source.Value{At: n.At, Path: n.Path.Field(known.Name)}, "is missing: must be %s", known.Type.Describe())
			ok = false
		}
	}

	keepsValidKeys := t == api || t == route || t == product
	if !ok && !keepsValidKeys {
		return nil
	}
	return n
}

// rejectShorthand reports a scalar or list that is not one of the type's shorthands.
func (p *parser) rejectShorthand(v source.Value, t *Type) *node {
	hint := ""
	if isScalar(v) {
		text, ok := p.unescape(v, spelledAs(v))
		if !ok {
			return nil
		}
		hint = suggestion(text, t.Words)
		if t.field("per") != nil && (integerForm.MatchString(text) || dollarsForm.MatchString(text)) {
			hint = "; add a window, as in " + source.Shorten(text, source.MaxShown) + "/m"
			if v.Path.Index >= 0 { // YAML splits [1,000/day] into two items
				hint = "; for thousands, " + thousandsHint
			}
		} else if slices.ContainsFunc(t.Short, func(s *Type) bool { return s.Kind == Boolean }) {
			hint, _ = bindScalar(&node{}, boolean, text)
		}
	}
	return p.reject(v, "must be %s, not %s%s", t.Describe(), show(v), hint)
}

// unknownKey explains a key that t doesn't have. It also returns the key that was probably meant, if any.
func unknownKey(field source.Field, t *Type) (message, meant string) {
	var names []string
	for _, f := range t.Fields {
		names = append(names, f.Name)
	}

	before, _, hasColon := strings.Cut(field.Key, ":")
	switch {
	case slices.Contains(reservedKeys[t.Name], field.Key):
		return "is " + notInRelease, ""
	case t == api && isRouteKey(field.Key):
		return "looks like a route; indent it under routes", ""
	case hasColon && t.field(before) != nil:
		return "is unknown; put a space after the colon", before
	case field.Kind() == source.KindNull && field.Key != "" && strings.Trim(field.Key, "0123456789") == "":
		return "is unknown; " + thousandsHint, ""
	case t == targetLimit && limits.Elem.field(field.Key) != nil:
		return "can't set " + field.Key + " on a target's limit, which caps all requests to the target together; " +
			"the keys here are " + strings.Join(names, ", "), ""
	case t == route && api.field(field.Key) != nil:
		return "can only be set on the API, not on a route", ""
	case t == api && route.field(field.Key) != nil:
		return "can only be set on a route", ""
	}

	meant = synonyms[strings.ToLower(field.Key)]
	if t.field(meant) == nil && len(field.Key) <= source.MaxShown {
		meant = spelling.Nearest(field.Key, names)
	}
	if t.field(meant) != nil {
		return "is unknown; did you mean " + meant + "?", meant
	}

	message = "is unknown; the keys here are " + strings.Join(names, ", ")
	if t == headerEdit {
		message += quoteHint
	}
	return message, ""
}

// keyHint explains why YAML may have found a key without a value.
func keyHint(at *source.Path) string {
	if at != nil && at.Index < 0 && strings.Contains(at.Key, ":") {
		return " (put a space after the colon)"
	}
	return ""
}

// bindData accepts any value. A scalar becomes text, and in a map or list only the strings are unescaped.
func (p *parser) bindData(n *node) *node {
	if isScalar(n.Value) {
		return p.bind(n.Value, text)
	}
	if !strings.Contains(n.Raw, "${") {
		return n
	}

	var edits []source.Edit
	ok := true
	var walk func(v source.Value)
	walk = func(v source.Value) {
		switch v.Kind() {
		case source.KindObject:
			for _, m := range v.Fields() {
				if key := p.mapKey(m); key != m.Key {
					edits = append(edits, source.Edit{
						From: m.KeyAt - n.At,
						To:   m.KeyAt - n.At + len(m.RawKey),
						With: source.Quote(key),
					})
				}
				walk(m.Value)
			}
		case source.KindArray:
			for _, item := range v.Items() {
				walk(item)
			}
		case source.KindString:
			s, valid := p.unescape(v, v.Text())
			ok = ok && valid
			edits = append(edits, source.Edit{From: v.At - n.At, To: v.At - n.At + len(v.Raw), With: source.Quote(s)})
		}
	}

	walk(n.Value)
	if !ok {
		return nil
	}
	n.Raw = string(source.Apply(n.Raw, edits))
	return n
}

func (p *parser) bindSpec(n *node, t *Type) *node {
	switch n.Kind() {
	case source.KindObject:
		return n
	case source.KindString:
		return p.reject(n.Value, "names a file, but nodes don't read files; deploy with tollgate apply, which includes the document")
	}
	return p.reject(n.Value, "must be %s, not %s", t.Describe(), show(n.Value))
}

// asField returns the field that the shorthand v stands for.
func asField(key string, v source.Value) []source.Field { return []source.Field{{Key: key, Value: v}} }

// part returns a field for one part of the shorthand v.
func part(key, text string, v source.Value) source.Field {
	v.Raw = source.Quote(text)
	return source.Field{Key: key, Value: v}
}

// scalarAs returns an expand function for which any scalar is the value of the given key.
func scalarAs(key string) func(source.Value) []source.Field {
	return func(v source.Value) []source.Field {
		if !isScalar(v) {
			return nil
		}
		return asField(key, v)
	}
}

// matchAs returns an expand function for which the groups of a regular expression are the values of the keys.
func matchAs(pattern string, keys ...string) func(source.Value) []source.Field {
	form := regexp.MustCompile(fmt.Sprintf("^%s$", pattern))
	return func(v source.Value) (fields []source.Field) {
		if !isScalar(v) {
			return nil
		}
		groups := form.FindStringSubmatch(spelledAs(v))
		for i := 1; i < len(groups); i++ {
			if groups[i] != "" {
				fields = append(fields, part(keys[i-1], groups[i], v))
			}
		}
		return fields
	}
}
