package catalog

import (
	"fmt"
	"strings"
)

// alternatives reads oneOf and anyOf. A discriminator chooses one of them.
func (c *conversion) alternatives() {
	for _, name := range [...]string{"oneOf", "anyOf"} {
		m, ok := c.fields[name]
		if !ok {
			continue
		}
		list := "[" + strings.Join(c.listed(m), ",") + "]"
		if chosen := c.discriminated(m); chosen != "" {
			c.all = append(c.all, fmt.Sprintf(`{%s,"else":{%s:%s}}`, chosen, quote(name), list))
		} else {
			c.put(name, list)
		}
	}
}

// discriminated is the beginning of a schema whose if matches values that name their
// alternative, and whose then is that alternative; empty if there is no discriminator.
func (c *conversion) discriminated(list value) string {
	d := c.fields["discriminator"]
	if !c.openapi || d.raw == "" || d.kind() != kindObject || list.kind() != kindArray {
		return ""
	}
	said := fieldsOf(d)
	property := textOf(said["propertyName"])
	if property == "" {
		return ""
	}
	byName := map[string]int{} // schemas
	var names []string
	choose := func(name string, schema int) {
		if _, ok := byName[name]; !ok {
			names = append(names, name)
		}
		byName[name] = schema
	}
	for _, item := range list.items() {
		for _, ref := range find([]value{item}, []string{"$ref"}) {
			if target, ok := c.refs.find(textOf(ref)); ok {
				choose(target.path.key, c.use(target))
			}
		}
	}
	if mapping := said["mapping"]; mapping.raw != "" && mapping.kind() == kindObject {
		for _, m := range mapping.fields() {
			to := textOf(m.value)
			target, ok := c.refs.find(to)
			if !ok {
				target, ok = c.refs.find("#/components/schemas/" + strings.NewReplacer("~", "~0", "/", "~1").Replace(to))
			}
			if ok {
				choose(m.key, c.use(target))
			}
		}
	}
	if names == nil {
		return ""
	}
	var quoted, cases []string
	for _, name := range names {
		quoted = append(quoted, quote(name))
		cases = append(cases, fmt.Sprintf(`{"if":{"properties":{%s:{"const":%s}}},"then":{"$ref":%s}}`, quote(property), quote(name), refTo(byName[name])))
	}
	return fmt.Sprintf(`"if":{"type":"object","required":[%s],"properties":{%s:{"enum":[%s]}}},"then":{"allOf":[%s]}`,
		quote(property), quote(property), strings.Join(quoted, ","), strings.Join(cases, ","))
}
