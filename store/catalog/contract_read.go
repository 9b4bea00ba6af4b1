package catalog

import (
	"slices"
	"strings"
)

// maxParameters bounds the parameters of an endpoint.
const maxParameters = 1000

// contractReader reads the contracts of a document.
type contractReader struct {
	*schemaReader
	// consumes are the media types of Swagger 2.0 for operations that name none.
	consumes []string
}

func (p *parser) newContractReader(root value) *contractReader {
	c := &contractReader{schemaReader: newSchemaReader(p, root)}
	if !p.openapi {
		c.consumes = c.mediaTypes(root)
	}
	return c
}

// schemas gives the domain the schemas of its contracts.
func (p *parser) schemas(d *Domain) {
	if p.contracts == nil {
		return
	}
	d.Schemas = p.contracts.schemas()
	if check := p.opts.Schemas; check != nil && p.problems.list == nil {
		p.contracts.report(check(d.Schemas))
	}
}

// mediaType is the name of a media type without its parameters.
func mediaType(s string) string {
	s, _, _ = strings.Cut(s, ";")
	return strings.ToLower(strings.TrimSpace(s))
}

// contract reads what an operation takes, as far as that is checked.
func (c *contractReader) contract(item, operation value, v *Validate) *Contract {
	result := &Contract{}
	var form []field // fields of a form of Swagger 2.0
	for _, p := range c.parameters(operation, item) {
		said := fieldsOf(p)
		location := textOf(said["in"])
		switch inBody := !c.openapi && (location == "body" || location == "formData"); {
		case !inBody && v.ChecksParameters():
			c.parameter(result, p, said, location)
		case !inBody || !v.ChecksBody():
		case location == "formData":
			form = append(form, field{key: textOf(said["name"]), value: p})
		case result.Body == nil:
			result.Body = c.swaggerBody(operation, said)
		}
	}
	if form != nil {
		result.Body = c.swaggerForm(operation, form)
	}
	if c.openapi && v.ChecksBody() {
		for _, body := range find([]value{operation}, []string{"requestBody"}) {
			if body, ok := c.followed(body); ok {
				result.Body = c.body(body)
			}
		}
	}
	if len(result.Parameters) > maxParameters {
		c.fail(operation, "has %d parameters, at most %d are allowed with %s", len(result.Parameters), maxParameters, PluginValidate)
	}
	return result
}

// parameters lists those of an operation, then those of its path.
func (c *contractReader) parameters(operation, item value) (all []value) {
	for _, of := range []value{operation, item} {
		for _, list := range find([]value{of}, []string{"parameters"}) {
			if list.kind() != kindArray {
				c.wrong(list, "a list of parameters")
				continue
			}
			for _, v := range list.items() {
				if p, ok := c.followed(v); ok {
					all = append(all, p)
				}
			}
		}
	}
	return all
}

// fieldsOf are the members of an object by name.
func fieldsOf(v value) map[string]value {
	said := map[string]value{}
	for _, m := range v.fields() {
		said[m.key] = m.value
	}
	return said
}

// textOf is a text, empty if v is none.
func textOf(v value) string {
	if v.raw == "" || v.kind() != kindString {
		return ""
	}
	return strings.Clone(v.text())
}

func isTrue(v value) bool { return v.raw == "true" }

// ignoredHeaders are described elsewhere in a document of OpenAPI, not by parameters.
var ignoredHeaders = []string{"accept", "content-type", "authorization"}

// parameter adds a parameter, unless the operation itself has described it before.
func (c *contractReader) parameter(to *Contract, in value, said map[string]value, location string) {
	p := Parameter{Name: textOf(said["name"]), In: location, Required: isTrue(said["required"]), Empty: isTrue(said["allowEmptyValue"]), Schema: NoSchema}
	switch {
	case c.openapi && location == inQuerystring:
		c.needs = max(c.needs, laxSince)
		if to.Query == nil {
			to.Query = c.body(in)
		}
		return
	case p.Name == "":
		c.fail(in, "has no name: %s needs the name of each parameter", PluginValidate)
		return
	case location != InPath && location != InQuery && location != InHeader && location != InCookie:
		c.fail(in, "stands in %s: a parameter must stand in path, query, header or cookie", shorten(quote(location), maxShown))
		return
	case location == InHeader && slices.Contains(ignoredHeaders, strings.ToLower(p.Name)):
		return
	case slices.ContainsFunc(to.Parameters, func(other Parameter) bool { return other.Name == p.Name && other.In == p.In }):
		return
	}
	p.Form = Form{Style: StyleSimple}
	if location == InQuery || location == InCookie {
		p.Form = Form{Style: StyleForm, Explode: true}
	}
	if !c.openapi {
		p.Form = collectionForm(textOf(said["collectionFormat"]))
		p.Schema = c.useInline(in)
		to.Parameters = append(to.Parameters, p)
		return
	}
	if style, ok := said["style"]; ok {
		p.Style = textOf(style)
		if !slices.Contains(stylesOf[location], p.Style) {
			c.wrong(style, `"`+strings.Join(stylesOf[location], `" or "`)+`" for a parameter in `+location)
		}
		if p.Explode = p.Style == StyleForm || p.Style == StyleCookie; p.Style == StyleCookie {
			c.needs = max(c.needs, laxSince)
		}
	}
	if explode, ok := said["explode"]; ok {
		p.Explode = isTrue(explode)
	}
	if schema, ok := said["schema"]; ok {
		p.Schema = c.use(schema)
	}
	if content, ok := said["content"]; ok && content.kind() == kindObject {
		for _, m := range content.fields() {
			if !IsJSON(mediaType(m.key)) || m.kind() != kindObject {
				continue
			}
			of, _ := c.followed(m.value) // components/mediaTypes
			if schema := find([]value{of}, []string{"schema"}); len(schema) > 0 {
				p.Style, p.Schema = StyleJSON, c.use(schema[0])
			}
		}
	}
	to.Parameters = append(to.Parameters, p)
}

var stylesOf = map[string][]string{
	InPath:   {StyleSimple, StyleLabel, StyleMatrix},
	InQuery:  {StyleForm, StyleSpaces, StylePipes, StyleDeep},
	InHeader: {StyleSimple},
	InCookie: {StyleForm, StyleCookie},
}

// body reads a requestBody, or a parameter that is the whole query.
func (c *contractReader) body(in value) *BodyContract {
	said := fieldsOf(in)
	body := &BodyContract{Required: isTrue(said["required"])}
	content, ok := said["content"]
	if !ok || content.kind() != kindObject {
		return body
	}
	for _, m := range content.fields() {
		one := Content{Type: mediaType(m.key), Schema: NoSchema}
		if m.kind() == kindObject && (IsJSON(one.Type) || one.Type == FormType || strings.HasSuffix(one.Type, "*")) {
			described, _ := c.followed(m.value) // components/mediaTypes
			of := fieldsOf(described)
			if schema, ok := of["schema"]; ok {
				one.Schema = c.use(schema)
			}
			if encoding, ok := of["encoding"]; ok && one.Type == FormType {
				one.Forms = formsOf(encoding)
			}
		}
		body.Content = append(body.Content, one)
	}
	return body
}

// formsOf reads how the fields of a form spell lists.
func formsOf(encoding value) map[string]Form {
	if encoding.kind() != kindObject {
		return nil
	}
	var forms map[string]Form
	for _, m := range encoding.fields() {
		if m.kind() != kindObject {
			continue
		}
		said := fieldsOf(m.value)
		f := Form{Style: StyleForm, Explode: true}
		if style := textOf(said["style"]); slices.Contains(stylesOf[InQuery], style) {
			f = Form{Style: style, Explode: style == StyleForm}
		}
		if explode, ok := said["explode"]; ok {
			f.Explode = isTrue(explode)
		}
		if f != (Form{Style: StyleForm, Explode: true}) && f.Style != StyleDeep {
			if forms == nil {
				forms = map[string]Form{}
			}
			forms[strings.Clone(m.key)] = f
		}
	}
	return forms
}
