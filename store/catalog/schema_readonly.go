package catalog

import (
	"maps"
	"strings"
)

// maxTogether bounds how many schemas of allOf are looked through for one value.
const maxTogether = 200

// readOnly adds the readOnly properties of a schema, and of those that hold for the same value, to
// a set.
func (s *schemaReader) readOnly(v value, set map[string]bool) map[string]bool {
	if !s.hasReadOnly() {
		return nil
	}
	found := maps.Clone(set)
	s.everySchema(v, func(said map[string]value) {
		properties, ok := said["properties"]
		if !ok || properties.kind() != kindObject {
			return
		}
		for _, m := range properties.fields() {
			if s.isReadOnly(m.value) {
				if found == nil {
					found = map[string]bool{}
				}
				found[m.key] = true
			}
		}
	})
	return found
}

// hasReadOnly tells whether the document has such a property at all: most have none.
func (s *schemaReader) hasReadOnly() bool {
	if s.readOnlyKnown == nil {
		found := strings.Contains(s.refs.root.raw, `"readOnly":true`)
		s.readOnlyKnown = &found
	}
	return *s.readOnlyKnown
}

// everySchema calls each with the members of a schema and of those in its allOf.
func (s *schemaReader) everySchema(v value, each func(said map[string]value)) {
	next := []value{v}
	seen := map[int]bool{}
	for len(next) > 0 && len(seen) < maxTogether {
		v, next = next[0], next[1:]
		if v.kind() != kindObject || seen[v.at] {
			continue
		}
		seen[v.at] = true
		said := fieldsOf(v)
		if ref, ok := said["$ref"]; ok && ref.kind() == kindString {
			if target, ok := s.refs.find(ref.text()); ok {
				next = append(next, target)
			}
			if !s.modern {
				continue // what stands beside $ref has no effect
			}
		}
		each(said)
		if all, ok := said["allOf"]; ok && all.kind() == kindArray {
			next = append(next, all.items()...)
		}
	}
}

// together converts the schemas of allOf.
func (c *conversion) together(v value) (list []string) {
	if v.kind() != kindArray || len(c.set) == 0 {
		return c.listed(v)
	}
	for _, item := range v.items() {
		if c.requiresSet(item) {
			list = append(list, `{"$ref":`+refTo(c.useTogether(item))+"}")
		} else {
			list = append(list, c.convert(item, false))
		}
	}
	return list
}

// useTogether returns the number of a schema that holds for the same value as this one. It can
// require a property that is readOnly here: it then holds without that property.
func (c *conversion) useTogether(v value) int {
	if c.requiresSet(v) {
		return c.enter(schemaSource{value: v, set: c.set})
	}
	return c.use(v)
}

// requiresSet tells whether a schema requires a property that only other schemas leave to the
// server.
func (c *conversion) requiresSet(v value) (found bool) {
	if len(c.set) == 0 {
		return false
	}
	own := c.readOnly(v, nil)
	c.everySchema(v, func(said map[string]value) {
		if required, ok := said["required"]; ok && required.kind() == kindArray {
			for _, item := range required.items() {
				found = found || item.kind() == kindString && c.set[item.text()] && !own[item.text()]
			}
		}
	})
	return found
}

func (s *schemaReader) isReadOnly(v value) bool {
	for range maxReferences {
		if v.kind() != kindObject {
			return false
		}
		said := fieldsOf(v)
		if isTrue(said["readOnly"]) {
			return true
		}
		ref, ok := said["$ref"]
		if !ok || ref.kind() != kindString {
			return false
		}
		if v, ok = s.refs.find(ref.text()); !ok {
			return false
		}
	}
	return false
}
