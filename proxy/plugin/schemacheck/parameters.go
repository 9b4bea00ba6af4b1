package schemacheck

import (
	"bytes"
	"slices"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/store/catalog"
)

// Parameters checks what stands outside the body. It returns what is wrong, empty if nothing is.
func (e *Endpoint) Parameters(r *httpreq.Request) (violation string) {
	if len(e.parameters) == 0 && e.query == nil {
		return ""
	}
	c := checks.Get().(*check)
	defer c.release()
	if e.query != nil {
		if violation := c.wholeQuery(e.query, bytes.TrimPrefix(r.Query, []byte("?"))); violation != "" {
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
		case catalog.InQuery:
			violation = c.inPairs(p, c.pairs)
		case catalog.InHeader:
			violation = c.given(p, headerLines(r.Fields, p.name))
		case catalog.InCookie:
			if found := cookies(r.Fields); p.Style == catalog.StyleCookie {
				violation = c.inPairs(p, found)
			} else {
				violation = c.given(p, valuesOfName(found, p.name))
			}
		case catalog.InPath:
			value := []byte(nil)
			if p.segment > 0 {
				value = segment(r.Route, p.segment)
			} else if v, ok := variables[p.Name]; ok {
				value = []byte(v)
			}
			if value != nil {
				violation = c.text1(p, value)
			}
		}
		if violation != "" {
			return violation
		}
	}
	return ""
}

// segment is the i-th part of a path, counted from 1; nil: there is none. Slashes that follow
// another count once, as for the route.
func segment(path []byte, i int) []byte {
	for len(path) > 0 {
		for len(path) > 0 && path[0] == '/' {
			path = path[1:]
		}
		end := bytes.IndexByte(path, '/')
		if end < 0 {
			end = len(path)
		}
		if i--; i == 0 && end > 0 {
			return path[:end]
		}
		path = path[end:]
	}
	return nil
}

// headerLines are the values of a header. Those of several lines are one list.
func headerLines(fields header.List, name []byte) [][]byte {
	var all []byte
	found := false
	for i := range fields {
		f := &fields[i]
		if len(f.Name) != len(name) || !bytes.EqualFold(f.Name, name) {
			continue
		}
		if !found {
			all, found = f.Value, true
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

// cookies are the names and values of all cookies.
func cookies(fields header.List) (all []pair) {
	for i := range fields {
		f := &fields[i]
		if len(f.Name) != len(cookie) || !bytes.EqualFold(f.Name, cookie) {
			continue
		}
		for rest := f.Value; len(rest) > 0; {
			var one []byte
			one, rest, _ = bytes.Cut(rest, []byte(";"))
			name, value, _ := bytes.Cut(header.Trim(one), []byte("="))
			all = append(all, pair{name: name, value: value})
		}
	}
	return all
}

func valuesOfName(pairs []pair, name []byte) (values [][]byte) {
	for _, one := range pairs {
		if bytes.Equal(one.name, name) {
			values = append(values, one.value)
		}
	}
	return values
}

// wholeQuery checks a query that is one value.
func (c *check) wholeQuery(of *bodyValidator, query []byte) string {
	for _, how := range of.content {
		switch {
		case how.validator == nil:
		case how.mediaType == catalog.FormType: // an empty object leaves no trace
			if len(query) == 0 && !of.required {
				return ""
			}
			return c.form("query", how, query)
		case len(query) > 0 && catalog.IsJSON(how.mediaType):
			c.room = c.room[:0]
			if c.read(c.unescaped(bytes.ReplaceAll(query, []byte("+"), []byte("%2B")))) != nil {
				return "the query is not JSON"
			}
			if !c.root(how.validator) {
				return c.message("query")
			}
			return ""
		}
	}
	if len(query) == 0 && of.required {
		return "the query is missing"
	}
	return ""
}

// label names a parameter for people.
func (p *parameter) label() string { return p.In + " parameter " + p.Name }

func (c *check) missing(p *parameter) string {
	if p.Required {
		return p.label() + " is missing"
	}
	return ""
}

// given checks the values of a parameter, each of which the backend may take.
func (c *check) given(p *parameter, values [][]byte) string {
	if len(values) == 0 {
		return c.missing(p)
	}
	for _, v := range values {
		if violation := c.text1(p, v); violation != "" {
			return violation
		}
	}
	return ""
}

// inPairs checks a parameter of the query, or a cookie, among all of them.
func (c *check) inPairs(p *parameter, pairs []pair) string {
	switch {
	case p.Style == catalog.StyleDeep && p.kinds&object != 0:
		return c.deep(p, pairs)
	case p.isSpread:
		return c.fields(p, pairs)
	case p.kinds&array != 0 && p.kinds != every && (p.Style == catalog.StyleForm || p.Style == catalog.StyleCookie) && p.Explode:
		return c.repeated(p, pairs)
	}
	found := false
	for i := range pairs {
		one := &pairs[i]
		if !bytes.Equal(one.name, p.name) {
			continue
		}
		found = true
		if len(one.value) == 0 && p.Empty || c.isListOf(p, one.raw) {
			continue
		}
		if violation := c.text1(p, one.value); violation != "" {
			return violation
		}
	}
	if !found {
		return c.missing(p)
	}
	return ""
}

// repeated checks a list whose items have the same name.
func (c *check) repeated(p *parameter, pairs []pair) string {
	values := make([][]byte, 0, 8)
	for i := range pairs {
		if one := &pairs[i]; bytes.Equal(one.name, p.name) {
			values = append(values, one.value)
		}
	}
	switch {
	case len(values) == 0:
		return c.missing(p)
	case len(values) == 1 && (len(values[0]) == 0 && p.Empty || p.kinds&^array != 0 && c.scalar(p, values[0]) == ""):
		return ""
	}
	return c.attempts(p, func(asText bool) {
		c.list(p.validator.item(), asText, values)
	})
}

// fields checks an object whose members stand for themselves.
func (c *check) fields(p *parameter, pairs []pair) string {
	var all field
	for i := range pairs {
		if one := &pairs[i]; slices.Contains(p.fields, string(one.name)) {
			f := all.in(one.name)
			f.values = append(f.values, one.value)
		}
	}
	return c.object1(p, &all)
}

// deep checks an object whose members are name[member].
func (c *check) deep(p *parameter, pairs []pair) string {
	var all field
	for i := range pairs {
		one := &pairs[i]
		if rest, ok := bytes.CutPrefix(one.name, p.name); ok && len(rest) > 0 && rest[0] == '[' {
			all.add(rest, one.value, 0)
		}
	}
	return c.object1(p, &all)
}

// object1 checks an object that is made of several pairs. One without members leaves no trace in
// the query.
func (c *check) object1(p *parameter, all *field) string {
	violation := ""
	if all.fields != nil || p.Required {
		violation = c.attempts(p, func(asText bool) { c.field(all, p.validator, asText, nil) })
	}
	if violation != "" && all.fields == nil {
		return c.missing(p)
	}
	return violation
}
