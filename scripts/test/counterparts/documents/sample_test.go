package documents

import (
	"maps"
	"net/url"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
)

// maker generates requests from a document's description of an operation. It parses the document independently,
// because the gateway's parser is under test.
type maker struct {
	root map[string]any
	// swagger is true for Swagger 2.0.
	swagger bool
	// leaves lists the generated body's values whose type the schema states unambiguously.
	leaves []leaf
	// unsure is positive inside schemas that offer a choice.
	unsure int
}

// leaf is a value of a body.
type leaf struct {
	path []any // names and indexes
	kind string
}

type schema = map[string]any

// resolve follows an object's $ref.
func (m *maker) resolve(v any) schema {
	for range 20 {
		o, _ := v.(schema)
		ref, ok := o["$ref"].(string)
		if !ok {
			return o
		}
		v = any(m.root)
		plain, err := url.PathUnescape(strings.TrimPrefix(ref, "#/"))
		if err != nil {
			return nil
		}
		for _, step := range strings.Split(plain, "/") {
			step = strings.NewReplacer("~1", "/", "~0", "~").Replace(step)
			switch in := v.(type) {
			case schema:
				v = in[step]
			case []any:
				i, _ := strconv.Atoi(step)
				if i >= len(in) {
					return nil
				}
				v = in[i]
			}
		}
	}
	return nil
}

// flat merges a schema with its allOf schemas and the first of its oneOf and anyOf schemas.
func (m *maker) flat(v any, depth int) (s schema, choice bool) {
	s = maps.Clone(m.resolve(v))
	if s == nil || depth > 20 {
		return schema{}, false
	}
	add := func(other schema) {
		for name, of := range other {
			switch had := s[name].(type) {
			case nil:
				s[name] = of
			case schema:
				if name != "properties" {
					continue
				}
				all := maps.Clone(had)
				for property, of := range of.(schema) {
					if _, ok := all[property]; !ok {
						all[property] = of
					}
				}
				s[name] = all
			case []any:
				if name == "required" {
					s[name] = append(slices.Clone(had), of.([]any)...)
				}
			}
		}
	}
	all, _ := s["allOf"].([]any)
	delete(s, "allOf")
	for _, one := range all {
		other, isChoice := m.flat(one, depth+1)
		choice = choice || isChoice
		add(other)
	}
	for _, name := range []string{"oneOf", "anyOf"} {
		list, _ := s[name].([]any)
		delete(s, name)
		for _, one := range list {
			other, _ := m.flat(one, depth+1)
			if other["type"] == "null" {
				continue
			}
			choice = true
			if d, ok := s["discriminator"].(schema); ok {
				other = maps.Clone(other)
				m.discriminate(other, d, one)
			}
			add(other)
			break
		}
	}
	return s, choice
}

// discriminate sets a schema's discriminator to its name.
func (m *maker) discriminate(s, d schema, from any) {
	property, _ := d["propertyName"].(string)
	ref, _ := from.(schema)["$ref"].(string)
	if property == "" || ref == "" {
		return
	}
	name := ref[strings.LastIndexByte(ref, '/')+1:]
	mapping, _ := d["mapping"].(schema)
	for _, of := range slices.Sorted(maps.Keys(mapping)) {
		if to := mapping[of]; to == ref || to == name {
			name = of
		}
	}
	properties, _ := s["properties"].(schema)
	properties = maps.Clone(properties)
	if properties == nil {
		properties = schema{}
	}
	own, _ := m.flat(properties[property], 0)
	if own["enum"] == nil && own["const"] == nil {
		properties[property] = schema{"enum": []any{name}}
	}
	s["properties"] = properties
	required, _ := s["required"].([]any)
	s["required"] = append(slices.Clone(required), property)
}

// value returns a value that matches a schema.
func (m *maker) value(of any, path []any) any {
	s, choice := m.flat(of, 0)
	if choice {
		m.unsure++
		defer func() { m.unsure-- }()
	}
	if list, ok := s["enum"].([]any); ok && len(list) > 0 {
		if list[0] == nil && len(list) > 1 {
			return list[1]
		}
		return list[0]
	}
	if v, ok := s["const"]; ok {
		return v
	}
	kind, _ := s["type"].(string)
	if kinds, ok := s["type"].([]any); ok {
		for _, k := range kinds {
			if kind == "" || kind == "null" {
				kind, _ = k.(string)
			}
		}
	}
	if kind == "" && s["properties"] != nil {
		kind = "object"
	} else if kind == "" && s["items"] != nil {
		kind = "array"
	} else if named, ok := s["type"].(string); ok && m.unsure == 0 && named != "null" && named != "file" {
		m.leaves = append(m.leaves, leaf{slices.Clone(path), kind})
	}
	switch kind {
	case "object":
		return m.object(s, path)
	case "array":
		return m.array(s, path)
	case "integer", "number":
		return numberOf(s)
	case "boolean":
		return true
	case "null":
		return nil
	}
	return textOf(s)
}

func (m *maker) object(s schema, path []any) any {
	result := schema{}
	properties, _ := s["properties"].(schema)
	required, _ := s["required"].([]any)
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		p := m.resolve(properties[name])
		needed := slices.Contains(required, any(name))
		if p["readOnly"] == true || !needed && len(path) > 2 {
			continue
		}
		if len(path) > 30 {
			return result
		}
		result[name] = m.value(properties[name], append(path, name))
	}
	for _, name := range required {
		if text, _ := name.(string); result[text] == nil && properties[text] == nil {
			result[text] = "a"
			if more, ok := s["additionalProperties"].(schema); ok {
				result[text] = m.value(more, append(path, text))
			}
		}
	}
	least, _ := s["minProperties"].(float64)
	for i := 0; len(result) < int(least); i++ {
		result["a"+strconv.Itoa(i)] = m.value(s["additionalProperties"], append(path, "a"+strconv.Itoa(i)))
	}
	return result
}

func (m *maker) array(s schema, path []any) any {
	least, _ := s["minItems"].(float64)
	most, isMost := s["maxItems"].(float64)
	n := max(int(least), 1)
	if len(path) > 6 {
		n = int(least)
	}
	if isMost {
		n = min(n, int(most))
	}
	list := []any{}
	for i := range n {
		v := m.value(s["items"], append(path, i))
		if s["uniqueItems"] == true && i > 0 {
			if text, ok := v.(string); ok {
				v = text + strconv.Itoa(i)
			} else if number, ok := v.(float64); ok {
				v = number + float64(i)
			}
		}
		list = append(list, v)
	}
	return list
}

func numberOf(s schema) any {
	least, isLeast := s["minimum"].(float64)
	most, isMost := s["maximum"].(float64)
	if above, ok := s["exclusiveMinimum"].(float64); ok {
		least, isLeast = above+1, true
	}
	if below, ok := s["exclusiveMaximum"].(float64); ok {
		most, isMost = below-1, true
	}
	if s["exclusiveMinimum"] == true {
		least++
	}
	n := 1.0
	if isLeast && n < least {
		n = least
	}
	if isMost && n > most {
		n = most
	}
	if step, ok := s["multipleOf"].(float64); ok && step >= 1 {
		n = step
		for isLeast && n < least {
			n += step
		}
	}
	return n
}

func textOf(s schema) any {
	text := "text"
	switch s["format"] {
	case "date":
		text = "2024-02-29"
	case "date-time":
		text = "2024-02-29T12:00:00Z"
	case "uuid":
		text = "6f7e6d3c-6d4f-4e5b-8d3f-2c1f0a9b8c7d"
	case "email":
		text = "a@example.com"
	case "uri", "url":
		text = "https://example.com/"
	}
	if pattern, ok := s["pattern"].(string); ok {
		if parsed, err := syntax.Parse(pattern, syntax.Perl); err == nil {
			text = matching(parsed.Simplify())
		}
	}
	if least, ok := s["minLength"].(float64); ok && len(text) < int(least) {
		text += strings.Repeat("a", int(least)-len(text))
	}
	if most, ok := s["maxLength"].(float64); ok && len(text) > int(most) {
		text = text[:int(most)]
	}
	return text
}

// matching returns a string that matches a regular expression.
func matching(r *syntax.Regexp) string {
	switch r.Op {
	case syntax.OpLiteral:
		return string(r.Rune)
	case syntax.OpCharClass:
		for i := 0; i < len(r.Rune); i += 2 { // a letter or digit, if there is one
			for _, c := range "a0A" {
				if r.Rune[i] <= c && c <= r.Rune[i+1] {
					return string(c)
				}
			}
		}
		if len(r.Rune) > 0 {
			return string(r.Rune[0])
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return "a"
	case syntax.OpCapture, syntax.OpPlus:
		return matching(r.Sub[0])
	case syntax.OpRepeat:
		return strings.Repeat(matching(r.Sub[0]), max(r.Min, 0))
	case syntax.OpConcat:
		text := ""
		for _, sub := range r.Sub {
			text += matching(sub)
		}
		return text
	case syntax.OpAlternate:
		return matching(r.Sub[0])
	}
	return ""
}
