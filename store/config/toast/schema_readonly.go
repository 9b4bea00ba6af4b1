package toast

import (
	"maps"
	"strings"

	"github.com/tollgate/tollgate/store/config/source"
)

// maxTogether bounds how many schemas of allOf are looked through for one value.
const maxTogether = 200

// readOnly adds the readOnly properties of a schema, and of those that hold for the same value, to
// a set.
func (s *schemaReader) readOnly(v source.Value, set map[string]bool) map[string]bool {
	if !s.hasReadOnly() {
		return nil
	}
	found := maps.Clone(set)
	s.everySchema(v, func(said map[string]source.Value) {
		properties, ok := said["properties"]
		if !ok || properties.Kind() != source.KindObject {
			return
		}
		for _, m := range properties.Fields() {
			if s.isReadOnly(m.Value) {
				if found == nil {
					found = map[string]bool{}
				}
				found[m.Key] = true
			}
		}
	})
	return found
}

// hasReadOnly tells whether the document has such a property at all: most have none.
func (s *schemaReader) hasReadOnly() bool {
	if s.readOnlyKnown == nil {
		found := strings.Contains(s.refs.root.Raw, `"readOnly":true`)
		s.readOnlyKnown = &found
	}
	return *s.readOnlyKnown
}

// everySchema calls each with the members of a schema and of those in its allOf.
func (s *schemaReader) everySchema(v source.Value, each func(said map[string]source.Value)) {
	next := []source.Value{v}
	seen := map[int]bool{}
	for len(next) > 0 && len(seen) < maxTogether {
		v, next = next[0], next[1:]
		if v.Kind() != source.KindObject || seen[v.At] {
			continue
		}
		seen[v.At] = true
		said := fieldsOf(v)
		if ref, ok := said["$ref"]; ok && ref.Kind() == source.KindString {
			if target, ok := s.refs.find(ref.Text()); ok {
				next = append(next, target)
			}
			if !s.modern {
				continue // what stands beside $ref has no effect
			}
		}
		each(said)
		if all, ok := said["allOf"]; ok && all.Kind() == source.KindArray {
			next = append(next, all.Items()...)
		}
	}
}

// together converts the schemas of allOf.
func (c *conversion) together(v source.Value) (list []string) {
	if v.Kind() != source.KindArray || len(c.set) == 0 {
		return c.listed(v)
	}
	for _, item := range v.Items() {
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
func (c *conversion) useTogether(v source.Value) int {
	if c.requiresSet(v) {
		return c.enter(schemaSource{Value: v, set: c.set})
	}
	return c.use(v)
}

// requiresSet tells whether a schema requires a property that only other schemas leave to the
// server.
func (c *conversion) requiresSet(v source.Value) (found bool) {
	if len(c.set) == 0 {
		return false
	}
	own := c.readOnly(v, nil)
	c.everySchema(v, func(said map[string]source.Value) {
		if required, ok := said["required"]; ok && required.Kind() == source.KindArray {
			for _, item := range required.Items() {
				found = found || item.Kind() == source.KindString && c.set[item.Text()] && !own[item.Text()]
			}
		}
	})
	return found
}

func (s *schemaReader) isReadOnly(v source.Value) bool {
	for range maxReferences {
		if v.Kind() != source.KindObject {
			return false
		}
		said := fieldsOf(v)
		if isTrue(said["readOnly"]) {
			return true
		}
		ref, ok := said["$ref"]
		if !ok || ref.Kind() != source.KindString {
			return false
		}
		if v, ok = s.refs.find(ref.Text()); !ok {
			return false
		}
	}
	return false
}
