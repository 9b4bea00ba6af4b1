package schemacheck

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
	"github.com/tollgate/tollgate/store/config"
)

// Parameters validates everything but the body, and returns the violation, if any.
func (e *Endpoint) Parameters(r *httpreq.Request) (violation string) {
	if len(e.parameters) == 0 && e.query == nil {
		return ""
	}

	c := checks.Get().(*check)
	defer c.release()

	if e.query != nil {
		if violation := c.validateWholeQuery(e.query, bytes.TrimPrefix(r.Query, []byte("?"))); violation != "" {
			return violation
		}
	}

	if e.inQuery {
		c.readPairs(bytes.TrimPrefix(r.Query, []byte("?")))
	}
	var variables map[string]string
	if e.pattern != nil {
		variables, _ = e.pattern.Variables(string(r.Route))
	}

	for i := range e.parameters {
		p := &e.parameters[i]
		switch p.In {
		case config.InQuery:
			violation = c.validatePairs(p, c.pairs)
		case config.InHeader:
			violation = c.validateEach(p, headerLines(r.Fields, p.name))
		case config.InCookie:
			if found := cookies(r.Fields); p.Style == config.StyleCookie {
				violation = c.validatePairs(p, found)
			} else {
				violation = c.validateEach(p, valuesOfName(found, p.name))
			}
		case config.InPath:
			var value []byte
			if p.segment > 0 {
				value = segment(r.Route, p.segment)
			} else if v, ok := variables[p.Name]; ok {
				value = []byte(v)
			}
			if value != nil && r.Unescaped != nil {
				value = bytes.ReplaceAll(value, []byte(httpreq.EncodedSlash), []byte("/"))
			}
			if value != nil {
				violation = c.validateSerialized(p, value)
			}
		}
		if violation != "" {
			return violation
		}
	}
	return ""
}

// segment returns the i-th path segment, counting from 1, or nil. Like the router, it ignores repeated slashes.
func segment(path []byte, i int) []byte {
	for len(path) > 0 {
		for len(path) > 0 && path[0] == '/' {
			path = path[1:]
		}
		end := bytes.IndexByte(path, '/')
		if end < 0 {
			end = len(path)
		}

		i--
		if i == 0 && end > 0 {
			return path[:end]
		}
		path = path[end:]
	}
	return nil
}

// headerLines returns a header's value, joining repeated lines into one list.
func headerLines(fields header.List, name []byte) [][]byte {
	var all []byte
	found := false
	for i := range fields {
		f := &fields[i]
		if len(f.Name) != len(name) || !bytes.EqualFold(f.Name, name) {
			continue
		}
		if !found {
			all = f.Value
			found = true
		} else {
			all = append(append(bytes.Clone(all), ", "...), f.Value...)
		}
	}

	if !found {
		return nil
	}
	return [][]byte{all}
}

var cookie = []byte("Cookie")

// cookies returns the names and values of all cookies.
func cookies(fields header.List) (all []pair) {
	for i := range fields {
		f := &fields[i]
		if len(f.Name) != len(cookie) || !bytes.EqualFold(f.Name, cookie) {
			continue
		}
		for rest := f.Value; len(rest) > 0; {
			var item []byte
			item, rest, _ = bytes.Cut(rest, []byte(";"))
			name, value, _ := bytes.Cut(header.Trim(item), []byte("="))
			all = append(all, pair{name: name, value: value})
		}
	}
	return all
}

func valuesOfName(pairs []pair, name []byte) (values [][]byte) {
	for _, entry := range pairs {
		if bytes.Equal(entry.name, name) {
			values = append(values, entry.value)
		}
	}
	return values
}

// validateWholeQuery validates the query as a single value.
func (c *check) validateWholeQuery(body *bodyValidator, query []byte) string {
	for _, content := range body.content {
		switch {
		case content.validator == nil:
		case content.mediaType == config.FormType: // an empty object produces an empty query
			if len(query) == 0 && !body.required {
				return ""
			}
			return c.validateForm("query", content, query)
		case len(query) > 0 && config.IsJSON(content.mediaType):
			c.pairText = c.pairText[:0]
			if c.read(c.unescaped(bytes.ReplaceAll(query, []byte("+"), []byte("%2B")))) != nil {
				return "the query is not JSON"
			}
			if !c.validateRoot(content.validator) {
				return c.message("query")
			}
			return ""
		}
	}
	if len(query) == 0 && body.required {
		return "the query is missing"
	}
	return ""
}

// label returns the parameter's name for error messages.
func (p *parameter) label() string { return p.In + " parameter " + p.Name }

// wants reports whether the schema allows a kind of value without allowing every kind.
func (p *parameter) wants(k kind) bool { return p.kinds != allKinds && p.kinds&k != 0 }

func (c *check) missingMessage(p *parameter) string {
	if p.Required {
		return p.label() + " is missing"
	}
	return ""
}

// validateEach validates every value of a parameter, because the backend may use any of them.
func (c *check) validateEach(p *parameter, values [][]byte) string {
	if len(values) == 0 {
		return c.missingMessage(p)
	}
	for _, v := range values {
		if violation := c.validateSerialized(p, v); violation != "" {
			return violation
		}
	}
	return ""
}

// validatePairs finds and validates a query parameter or cookie.
func (c *check) validatePairs(p *parameter, pairs []pair) string {
	switch {
	case p.Style == config.StyleDeep && p.kinds&object != 0:
		return c.validateDeepObject(p, pairs)
	case p.isSpread:
		return c.validateSpread(p, pairs)
	case p.wants(array) && (p.Style == config.StyleForm || p.Style == config.StyleCookie) && p.Explode:
		return c.validateRepeated(p, pairs)
	}

	found := false
	for i := range pairs {
		entry := &pairs[i]
		if !bytes.Equal(entry.name, p.name) {
			continue
		}

		found = true
		allowedEmpty := len(entry.value) == 0 && p.Empty
		if allowedEmpty || c.isValidRawList(p, entry.raw) {
			continue
		}
		if violation := c.validateSerialized(p, entry.value); violation != "" {
			return violation
		}
	}
	if !found {
		return c.missingMessage(p)
	}
	return ""
}

// validateRepeated validates a list that is sent by repeating its name.
func (c *check) validateRepeated(p *parameter, pairs []pair) string {
	values := make([][]byte, 0, 8)
	for i := range pairs {
		if entry := &pairs[i]; bytes.Equal(entry.name, p.name) {
			values = append(values, entry.value)
		}
	}

	switch {
	case len(values) == 0:
		return c.missingMessage(p)
	case len(values) > 1: // can only be a list
	case len(values[0]) == 0 && p.Empty:
		return ""
	case p.kinds&^array != 0 && c.validateScalar(p, values[0]) == "":
		return ""
	}
	return c.buildAndValidate(p, func(asText bool) {
		c.addList(p.validator.forItems(), asText, values)
	})
}

// validateSpread validates an object whose fields are separate parameters.
func (c *check) validateSpread(p *parameter, pairs []pair) string {
	var root field
	for i := range pairs {
		if entry := &pairs[i]; slices.Contains(p.fields, string(entry.name)) {
			f := root.subfield(entry.name)
			f.values = append(f.values, entry.value)
		}
	}
	return c.validateAssembled(p, &root)
}

// validateDeepObject validates an object in the form name[field].
func (c *check) validateDeepObject(p *parameter, pairs []pair) string {
	var root field
	for i := range pairs {
		entry := &pairs[i]
		if rest, ok := bytes.CutPrefix(entry.name, p.name); ok && len(rest) > 0 && rest[0] == '[' {
			root.add(rest, entry.value, 0)
		}
	}
	return c.validateAssembled(p, &root)
}

// validateAssembled validates an object built from several pairs. An empty object produces no pairs at all.
func (c *check) validateAssembled(p *parameter, root *field) string {
	violation := ""
	if root.fields != nil || p.Required {
		violation = c.buildAndValidate(p, func(asText bool) { c.addField(root, p.validator, asText, nil) })
	}
	if violation != "" && root.fields == nil {
		return c.missingMessage(p)
	}
	return violation
}

// The functions below build JSON values from parameter strings, using the schema to decide their types.

// pair is a decoded name and value. raw is the value as sent.
type pair struct{ name, value, raw []byte }

// readPairs parses a query or form body.
func (c *check) readPairs(text []byte) {
	c.pairs = c.pairs[:0]
	c.pairText = c.pairText[:0]
	if cap(c.pairText) < len(text) {
		c.pairText = make([]byte, 0, len(text)) // pairs point into it, so it must not grow
	}

	for len(text) > 0 {
		var item []byte
		item, text, _ = bytes.Cut(text, []byte("&"))
		if len(item) == 0 {
			continue
		}
		name, value, _ := bytes.Cut(item, []byte("="))
		c.pairs = append(c.pairs, pair{c.unescaped(name), c.unescaped(value), value})
	}
}

// unescaped decodes form encoding, leaving invalid escapes unchanged.
func (c *check) unescaped(b []byte) []byte {
	if !bytes.ContainsAny(b, "%+") {
		return b
	}

	begin := len(c.pairText)
	for i := 0; i < len(b); i++ {
		switch b[i] {
		case '+':
			c.pairText = append(c.pairText, ' ')
			continue
		case '%':
			if v, ok := httpsyntax.Unhex(b[i:]); ok {
				c.pairText = append(c.pairText, v)
				i += 2
				continue
			}
		}
		c.pairText = append(c.pairText, b[i])
	}
	return c.pairText[begin:len(c.pairText):len(c.pairText)]
}

// start begins a new tree to be built from strings.
func (c *check) start() {
	c.values = c.values[:0]
	c.text = c.built[:0]
}

// put appends b to the tree's text and returns its bounds.
func (c *check) put(b []byte) (from, to int32) {
	from = int32(len(c.text))
	c.text = append(c.text, b...)
	c.built = c.text
	return from, int32(len(c.text))
}

// addEmbeddedJSON adds a form value that contains JSON, and reports whether it was valid.
func (c *check) addEmbeddedJSON(key, b []byte) (ok bool) {
	before := len(c.values)
	from, to := c.put(key)
	start, _ := c.put(b)

	c.pos = int(start)
	c.depth = 0
	if c.readValue(int(from), int(to), false) != nil || c.pos < len(c.text) {
		c.values = c.values[:before]
		return false
	}
	return true
}

// addValue adds a single value to the tree. If asText is set, something that looks like a number stays a
// string, provided that the schema allows strings.
func (c *check) addValue(kinds kind, asText bool, key, b []byte) {
	if kinds&text == 0 && startsContainer(b) {
		added := c.addEmbeddedJSON(key, b)
		if added {
			return
		}
	}

	v := value{kind: text}
	if kinds != allKinds && (!asText || kinds&text == 0) {
		v.kind = kindOf(kinds, b)
	}
	v.key, v.keyTo = c.put(key)
	v.from, v.to = c.put(b)
	c.values = append(c.values, v)
	c.values[len(c.values)-1].next = int32(len(c.values))
}

// startsContainer reports whether b starts like a JSON object or array.
func startsContainer(b []byte) bool { return len(b) > 0 && (b[0] == '{' || b[0] == '[') }

// kindOf returns which of the allowed kinds b represents, defaulting to a string.
func kindOf(kinds kind, b []byte) kind {
	switch word := string(b); {
	case kinds&number != 0 && len(b) > 0 && numberLength(b) == len(b):
		return number
	case kinds&boolean != 0 && (word == "true" || word == "false"):
		return boolean
	case kinds&null != 0 && word == "null":
		return null
	case kinds&null != 0 && word == "" && kinds&text == 0:
		return null
	}
	return text
}

// isSingleValue reports whether b is valid as a single value of these kinds, as opposed to a one-item list.
func isSingleValue(kinds kind, b []byte) bool {
	return kinds&kindOf(kinds, b) != 0 || (startsContainer(b) && json.Valid(b))
}

// open begins an array or object, and returns a function that ends it.
func (c *check) open(k kind, key []byte) (end func(count int)) {
	at := len(c.values)
	v := value{kind: k}
	v.key, v.keyTo = c.put(key)
	c.values = append(c.values, v)

	return func(count int) {
		c.values[at].next = int32(len(c.values))
		c.values[at].count = int32(count)
	}
}

// addList adds a list.
func (c *check) addList(items *validator, asText bool, values [][]byte) {
	c.addNamedList(items, asText, nil, values)
}

func (c *check) addNamedList(items *validator, asText bool, key []byte, values [][]byte) {
	kinds := items.accepts()
	end := c.open(array, key)
	for _, v := range values {
		c.addValue(kinds, asText, nil, v)
	}
	end(len(values))
}

// addObject adds an object.
func (c *check) addObject(r *validator, asText bool, fields []pair) {
	end := c.open(object, nil)
	for _, m := range fields {
		c.addValue(r.forField(string(m.name)).accepts(), asText, m.name, m.value)
	}
	end(len(fields))
}

// buildAndValidate validates the value that the add function builds. It tries twice, because input such as 5 may be
// either a number or a string.
func (c *check) buildAndValidate(p *parameter, add func(asText bool)) string {
	firstViolation := ""
	for _, asText := range [...]bool{false, true} {
		c.start()
		add(asText)
		if c.validateRoot(p.validator) {
			return ""
		}
		if firstViolation == "" {
			firstViolation = c.message(p.label())
		}
	}
	return firstViolation
}

// validateScalar validates a single value.
func (c *check) validateScalar(p *parameter, b []byte) string {
	return c.buildAndValidate(p, func(asText bool) { c.addValue(p.kinds, asText, nil, b) })
}

// validateSerialized validates a parameter whose whole value is one string.
func (c *check) validateSerialized(p *parameter, b []byte) string {
	if p.validator == nil {
		return ""
	}
	if p.Style == config.StyleJSON {
		if err := c.read(b); err != nil {
			return p.label() + " " + err.Error()
		}
		if !c.validateRoot(p.validator) {
			return c.message(p.label())
		}
		return ""
	}

	switch p.Style {
	case config.StyleLabel:
		b = bytes.TrimPrefix(b, []byte("."))
	case config.StyleMatrix:
		b = bytes.TrimPrefix(b, []byte(";"))
		if p.kinds&object == 0 || !p.Explode {
			b = bytes.TrimPrefix(b, append(p.name[:len(p.name):len(p.name)], '='))
		}
	}

	isList := p.wants(array)
	isObject := p.wants(object)
	if !isList && !isObject {
		return c.validateScalar(p, b)
	}
	if p.kinds&^(array|object) != 0 && c.validateScalar(p, b) == "" {
		return ""
	}

	parts := split(p, b)
	if isList {
		return c.buildAndValidate(p, func(asText bool) { c.addList(p.validator.forItems(), asText, parts) })
	}

	var fields []pair
	if p.Explode {
		for _, part := range parts {
			name, value, _ := bytes.Cut(part, []byte("="))
			fields = append(fields, pair{name: name, value: value})
		}
	} else {
		for i := 0; i+1 < len(parts); i += 2 {
			fields = append(fields, pair{name: parts[i], value: parts[i+1]})
		}
	}
	return c.buildAndValidate(p, func(asText bool) { c.addObject(p.validator, asText, fields) })
}

// encodedComma matches an encoded comma.
var encodedComma = regexp.MustCompile(`%2[cC]`)

// isValidRawList reports whether a query value is a valid list when only unencoded commas separate its items (RFC
// 6570 3.2.1). Many clients encode the separator too, so the caller tries again with the decoded value.
func (c *check) isValidRawList(p *parameter, raw []byte) bool {
	if !p.wants(array) || delimiter(p.Form) != "," || !encodedComma.Match(raw) {
		return false
	}

	items := bytes.Split(raw, []byte(","))
	for i := range items {
		items[i] = c.unescaped(items[i])
	}
	return c.buildAndValidate(p, func(asText bool) { c.addList(p.validator.forItems(), asText, items) }) == ""
}

// split splits a list into its items.
func split(p *parameter, b []byte) [][]byte {
	separator := delimiter(p.Form)
	switch {
	case p.Style == config.StyleLabel && p.Explode:
		separator = "."
	case p.Style == config.StyleMatrix && p.Explode && p.kinds&array != 0:
		separator = ";" + p.Name + "="
	case p.Style == config.StyleMatrix && p.Explode:
		separator = ";"
	}
	return splitTrimmed(b, separator)
}

// delimiter returns the separator between list items.
func delimiter(f config.Form) string {
	switch f.Style {
	case config.StyleSpaces:
		return " "
	case config.StylePipes:
		return "|"
	case config.StyleTabs:
		return "\t"
	}
	return ","
}

func splitTrimmed(b []byte, separator string) [][]byte {
	if len(b) == 0 {
		return nil
	}
	list := bytes.Split(b, []byte(separator))
	for i := range list {
		list[i] = bytes.TrimSpace(list[i])
	}
	return list
}
