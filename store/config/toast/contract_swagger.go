package toast

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// This file reads what Swagger 2.0 says otherwise than OpenAPI 3.

// mediaTypes reads consumes of Swagger 2.0.
func (c *contractReader) mediaTypes(in source.Value) (types []string) {
	for _, list := range source.Find([]source.Value{in}, []string{"consumes"}) {
		if list.Kind() != source.KindArray {
			c.wrong(list, `a list of media types, such as ["application/json"]`)
			continue
		}
		for _, item := range list.Items() {
			if s, ok := c.text(item, `a media type, such as "application/json"`); ok {
				types = append(types, mediaType(s))
			}
		}
	}
	return types
}

// collectionForm is a collectionFormat of Swagger 2.0.
func collectionForm(format string) config.Form {
	switch format {
	case "ssv":
		return config.Form{Style: config.StyleSpaces}
	case "tsv":
		return config.Form{Style: config.StyleTabs}
	case "pipes":
		return config.Form{Style: config.StylePipes}
	case "multi":
		return config.Form{Style: config.StyleForm, Explode: true}
	}
	return config.Form{Style: config.StyleSimple}
}

// swaggerTypes are the media types that an operation of Swagger 2.0 takes.
func (c *contractReader) swaggerTypes(operation source.Value) []string {
	if types := c.mediaTypes(operation); types != nil {
		return types
	}
	return c.consumes
}

// swaggerBody reads a parameter that is the body.
func (c *contractReader) swaggerBody(operation source.Value, said map[string]source.Value) *config.BodyContract {
	body := &config.BodyContract{Required: isTrue(said["required"])}
	schema := config.NoSchema
	if v, ok := said["schema"]; ok {
		schema = c.use(v)
	}
	types := c.swaggerTypes(operation)
	if types == nil {
		types = []string{"application/json"} // as the tools of Swagger take it
	}
	for _, name := range types {
		body.Content = append(body.Content, config.Content{Type: name, Schema: schema})
	}
	return body
}

// swaggerForm makes one schema of the fields of a form.
func (c *contractReader) swaggerForm(operation source.Value, fields []source.Field) *config.BodyContract {
	body := &config.BodyContract{}
	var properties, required []string
	var forms map[string]config.Form
	seen := map[string]bool{}
	for _, m := range fields {
		if seen[m.Key] { // the operation says something else than its path
			continue
		}
		seen[m.Key] = true
		said := fieldsOf(m.Value)
		properties = append(properties, source.Quote(m.Key)+`:{"$ref":`+refTo(c.useInline(m.Value))+"}")
		if isTrue(said["required"]) {
			body.Required = true
			required = append(required, source.Quote(m.Key))
		}
		if f := collectionForm(textOf(said["collectionFormat"])); textOf(said["type"]) == "array" && !f.Explode {
			if forms == nil {
				forms = map[string]config.Form{}
			}
			forms[m.Key] = f
		}
	}
	schema := c.add(operation, `{"type":"object","properties":{`+strings.Join(properties, ",")+`},"required":[`+strings.Join(required, ",")+`]}`)
	types := c.swaggerTypes(operation)
	if !slices.ContainsFunc(types, isForm) {
		types = []string{config.FormType, "multipart/form-data"}
	}
	for _, name := range types {
		if isForm(name) {
			body.Content = append(body.Content, config.Content{Type: name, Schema: schema, Forms: forms})
		}
	}
	return body
}

func isForm(mediaType string) bool {
	return mediaType == config.FormType || mediaType == "multipart/form-data"
}
