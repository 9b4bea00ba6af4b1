package documents

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// request is a request for an operation.
type request struct {
	method, path string
	query        url.Values
	header       map[string]string
	contentType  string
	body         any // optional
	// wrongParameter names a query parameter that must be a number, if there is one.
	wrongParameter string
}

// request builds a request for an operation. It returns nil if that needs something unsupported, such as a
// file.
func (m *maker) request(method, pattern string, item, operation schema) *request {
	r := &request{method: strings.ToUpper(method), path: pattern, query: url.Values{}, header: map[string]string{}}
	m.leaves = nil
	seen := map[string]bool{}
	form := url.Values{}
	isForm := false
	shared, _ := item["parameters"].([]any)
	own, _ := operation["parameters"].([]any)
	for _, from := range append(slices.Clone(own), shared...) {
		p := m.resolve(from)
		name, _ := p["name"].(string)
		in, _ := p["in"].(string)
		if seen[in+" "+name] {
			continue
		}
		seen[in+" "+name] = true
		if in == "body" {
			r.body = m.value(p["schema"], nil)
			r.contentType = "application/json"
			continue
		}
		of := p["schema"]
		if m.swagger {
			of = p
		}
		if p["content"] != nil {
			if p["required"] == true {
				return nil
			}
			continue
		}
		leaves := m.leaves
		value := m.value(of, nil)
		m.leaves = leaves
		s, _ := m.flat(of, 0)
		if in == "query" && (s["type"] == "integer" || s["type"] == "number") && s["enum"] == nil && r.wrongParameter == "" {
			r.wrongParameter = name
		}
		if p["required"] != true && in != "path" {
			continue
		}
		texts := []string{}
		switch value := value.(type) {
		case []any:
			for _, v := range value {
				texts = append(texts, fmt.Sprint(v))
			}
			if in != "query" || m.swagger && p["collectionFormat"] != "multi" || p["explode"] == false {
				texts = []string{strings.Join(texts, ",")}
			}
		case schema:
			return nil
		default:
			texts = append(texts, fmt.Sprint(value))
		}
		switch in {
		case "path":
			if texts[0] == "" || strings.ContainsAny(texts[0], `/\`) {
				texts[0] = "a"
			}
			r.path = strings.ReplaceAll(r.path, "{"+name+"}", url.PathEscape(texts[0]))
		case "query":
			r.query[name] = texts
		case "header":
			r.header[name] = texts[0]
		case "cookie":
			r.header["Cookie"] += name + "=" + texts[0] + ";"
		case "formData":
			form[name], isForm = texts, true
			if p["type"] == "file" {
				return nil
			}
		}
	}
	if isForm {
		r.contentType, r.body = "application/x-www-form-urlencoded", form
		m.leaves = nil
	}
	if m.swagger && r.body != nil {
		types, _ := operation["consumes"].([]any)
		if types == nil {
			types, _ = m.root["consumes"].([]any)
		}
		if !isForm && types != nil && !slices.Contains(types, any(r.contentType)) {
			return nil
		}
		return r
	}
	if body := m.resolve(operation["requestBody"]); body != nil && !m.swagger {
		content, _ := body["content"].(schema)
		for _, name := range slices.Sorted(maps.Keys(content)) {
			if kind, _, _ := strings.Cut(name, ";"); kind == "application/json" || strings.HasSuffix(kind, "+json") {
				r.contentType = kind
				of, _ := content[name].(schema)
				r.body = m.value(of["schema"], nil)
				return r
			}
		}
		if body["required"] == true {
			return nil
		}
	}
	return r
}

// text returns a body in its wire form.
func text(body any) string {
	if form, ok := body.(url.Values); ok {
		return form.Encode()
	}
	b, _ := json.Marshal(body) // it came from JSON
	return string(b)
}

// wrong returns a copy of a body with a value of the wrong type at a leaf.
func wrong(body any, l leaf) any {
	var copied any
	_ = json.Unmarshal([]byte(text(body)), &copied) // it was just marshaled
	value := any("wrong")
	if l.kind == "string" {
		value = 7
	}
	if len(l.path) == 0 {
		return value
	}
	in := copied
	for i, step := range l.path {
		last := i == len(l.path)-1
		switch of := in.(type) {
		case schema:
			if last {
				of[step.(string)] = value
			}
			in = of[step.(string)]
		case []any:
			if last {
				of[step.(int)] = value
			}
			in = of[step.(int)]
		}
	}
	return copied
}

// place returns a leaf's JSON path.
func (l *leaf) place() string {
	b := "$"
	for _, step := range l.path {
		name, isName := step.(string)
		switch {
		case !isName:
			b += fmt.Sprintf("[%d]", step)
		case identifier.MatchString(name):
			b += "." + name
		default:
			b += "['" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(name) + "']"
		}
	}
	return b
}

var identifier = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
