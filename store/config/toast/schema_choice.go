package toast

import (
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/store/config/source"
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
			c.all = append(c.all, fmt.Sprintf(`{%s,"else":{%s:%s}}`, chosen, source.Quote(name), list))
		} else {
			c.put(name, list)
		}
	}
}

// discriminated is the beginning of a schema whose if matches values that name their
// alternative, and whose then is that alternative; empty if there is no discriminator.
func (c *conversion) discriminated(list source.Value) string {
	d := c.fields["discriminator"]
	if !c.openapi || d.Raw == "" || d.Kind() != source.KindObject || list.Kind() != source.KindArray {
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
	for _, item := range list.Items() {
		for _, ref := range source.Find([]source.Value{item}, []string{"$ref"}) {
			if target, ok := c.refs.find(textOf(ref)); ok {
				choose(target.Path.Key, c.use(target))
			}
		}
	}
	if mapping := said["mapping"]; mapping.Raw != "" && mapping.Kind() == source.KindObject {
		for _, m := range mapping.Fields() {
			to := textOf(m.Value)
			target, ok := c.refs.find(to)
			if !ok {
				target, ok = c.refs.find("#/components/schemas/" + strings.NewReplacer("~", "~0", "/", "~1").Replace(to))
			}
			if ok {
				choose(m.Key, c.use(target))
			}
		}
	}
	if names == nil {
		return ""
	}
	var quoted, cases []string
	for _, name := range names {
		quoted = append(quoted, source.Quote(name))
		cases = append(cases, fmt.Sprintf(`{"if":{"properties":{%s:{"const":%s}}},"then":{"$ref":%s}}`, source.Quote(property), source.Quote(name), refTo(byName[name])))
	}
	return fmt.Sprintf(`"if":{"type":"object","required":[%s],"properties":{%s:{"enum":[%s]}}},"then":{"allOf":[%s]}`,
		source.Quote(property), source.Quote(property), strings.Join(quoted, ","), strings.Join(cases, ","))
}
