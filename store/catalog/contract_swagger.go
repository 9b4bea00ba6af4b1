package catalog

import (
	"slices"
	"strings"
)

// This file reads what Swagger 2.0 says otherwise than OpenAPI 3.

// mediaTypes reads consumes of Swagger 2.0.
func (c *contractReader) mediaTypes(in value) (types []string) {
	for _, list := range find([]value{in}, []string{"consumes"}) {
		if list.kind() != kindArray {
			c.wrong(list, `a list of media types, such as ["application/json"]`)
			continue
		}
		for _, item := range list.items() {
			if s, ok := c.text(item, `a media type, such as "application/json"`); ok {
				types = append(types, mediaType(s))
			}
		}
	}
	return types
}

// collectionForm is a collectionFormat of Swagger 2.0.
func collectionForm(format string) Form {
	switch format {
	case "ssv":
		return Form{Style: StyleSpaces}
	case "tsv":
		return Form{Style: StyleTabs}
	case "pipes":
		return Form{Style: StylePipes}
	case "multi":
		return Form{Style: StyleForm, Explode: true}
	}
	return Form{Style: StyleSimple}
}

// swaggerTypes are the media types that an operation of Swagger 2.0 takes.
func (c *contractReader) swaggerTypes(operation value) []string {
	if types := c.mediaTypes(operation); types != nil {
		return types
	}
	return c.consumes
}

// swaggerBody reads a parameter that is the body.
func (c *contractReader) swaggerBody(operation value, said map[string]value) *BodyContract {
	body := &BodyContract{Required: isTrue(said["required"])}
	schema := NoSchema
	if v, ok := said["schema"]; ok {
		schema = c.use(v)
	}
	types := c.swaggerTypes(operation)
	if types == nil {
		types = []string{"application/json"} // as the tools of Swagger take it
	}
	for _, name := range types {
		body.Content = append(body.Content, Content{Type: name, Schema: schema})
	}
	return body
}

// swaggerForm makes one schema of the fields of a form.
func (c *contractReader) swaggerForm(operation value, fields []field) *BodyContract {
	body := &BodyContract{}
	var properties, required []string
	var forms map[string]Form
	seen := map[string]bool{}
	for _, m := range fields {
		if seen[m.key] { // the operation says something else than its path
			continue
		}
		seen[m.key] = true
		said := fieldsOf(m.value)
		properties = append(properties, quote(m.key)+`:{"$ref":`+refTo(c.useInline(m.value))+"}")
		if isTrue(said["required"]) {
			body.Required = true
			required = append(required, quote(m.key))
		}
		if f := collectionForm(textOf(said["collectionFormat"])); textOf(said["type"]) == "array" && !f.Explode {
			if forms == nil {
				forms = map[string]Form{}
			}
			forms[m.key] = f
		}
	}
	schema := c.add(operation, `{"type":"object","properties":{`+strings.Join(properties, ",")+`},"required":[`+strings.Join(required, ",")+`]}`)
	types := c.swaggerTypes(operation)
	if !slices.ContainsFunc(types, isForm) {
		types = []string{FormType, "multipart/form-data"}
	}
	for _, name := range types {
		if isForm(name) {
			body.Content = append(body.Content, Content{Type: name, Schema: schema, Forms: forms})
		}
	}
	return body
}

func isForm(mediaType string) bool {
	return mediaType == FormType || mediaType == "multipart/form-data"
}
