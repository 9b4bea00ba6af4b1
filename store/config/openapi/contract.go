package openapi

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// maxParameters is the maximum number of parameters per endpoint.
const maxParameters = 1000

// contractReader builds the contracts for a document's endpoints.
type contractReader struct {
	*schemaReader
	// consumes lists the default request media types of a Swagger 2.0 document.
	consumes []string
}

// Contract reads the parts of an operation that the configuration v validates. Call Schemas after the last one.
func (d *Document) Contract(op *Operation, v *config.Validate) *config.Contract {
	if d.contracts == nil {
		d.contracts = &contractReader{schemaReader: newSchemaReader(d)}
		if !d.V3 {
			d.contracts.consumes = d.contracts.mediaTypes(d.root)
		}
	}
	return d.contracts.contract(op, v)
}

// Schemas checks and returns the schemas that the contracts use, for config.API.Schemas.
func (d *Document) Schemas() []string {
	if d.contracts == nil {
		return nil
	}
	schemas := d.contracts.schemas()
	if check := d.Opts.Schemas; check != nil && d.Problems.Empty() {
		d.contracts.report(check(schemas))
	}
	return schemas
}

// mediaType returns a media type in lowercase, without its parameters.
func mediaType(s string) string {
	s, _, _ = strings.Cut(s, ";")
	return strings.ToLower(strings.TrimSpace(s))
}

func (c *contractReader) contract(op *Operation, v *config.Validate) *config.Contract {
	operation := op.Value
	result := &config.Contract{}
	var form []source.Field // Swagger 2.0 form fields
	for _, p := range c.parameters(op) {
		attrs := fieldsOf(p)
		location := textOf(attrs["in"])
		switch inBody := !c.V3 && (location == "body" || location == "formData"); {
		case !inBody && v.ChecksParameters():
			c.parameter(result, p, attrs, location)
		case !inBody || !v.ChecksBody():
		case location == "formData":
			form = append(form, source.Field{Key: textOf(attrs["name"]), Value: p})
		case result.Body == nil:
			result.Body = c.swaggerBody(operation, attrs)
		}
	}

	if form != nil {
		result.Body = c.swaggerForm(operation, form)
	}
	if c.V3 && v.ChecksBody() {
		for _, body := range operation.Find([]string{"requestBody"}) {
			if body, ok := c.followed(body); ok {
				result.Body = c.body(body)
			}
		}
	}

	if len(result.Parameters) > maxParameters {
		c.Fail(operation, "has %d parameters, but the limit is %d with %s",
			len(result.Parameters), maxParameters, c.terms.Validate)
	}
	return result
}

// parameterLists returns the operation's list of parameters, followed by the path item's.
func (op *Operation) parameterLists() []source.Value {
	lists := op.Value.Find([]string{"parameters"})
	if op.shared.Raw != "" {
		lists = append(lists, op.shared)
	}
	return lists
}

// parameters returns an operation's parameters with their references resolved.
func (c *contractReader) parameters(op *Operation) (all []source.Value) {
	for _, list := range op.parameterLists() {
		if list.Kind() != source.KindArray {
			c.InvalidValue(list, "a list of parameters")
			continue
		}
		for _, v := range list.Items() {
			if p, ok := c.followed(v); ok {
				all = append(all, p)
			}
		}
	}
	return all
}

// fieldsOf returns an object's fields by name.
func fieldsOf(v source.Value) map[string]source.Value {
	attrs := map[string]source.Value{}
	for _, m := range v.Fields() {
		attrs[m.Key] = m.Value
	}
	return attrs
}

// textOf returns v's value if it is a string, and "" otherwise.
func textOf(v source.Value) string {
	if v.Raw == "" || v.Kind() != source.KindString {
		return ""
	}
	return strings.Clone(v.Text())
}

func isTrue(v source.Value) bool { return v.Raw == "true" }

// ignoredHeaders lists the headers that OpenAPI does not describe with parameters.
var ignoredHeaders = []string{"accept", "content-type", "authorization"}

// parameter adds a parameter unless the operation has already defined it.
func (c *contractReader) parameter(to *config.Contract, in source.Value, attrs map[string]source.Value, location string) {
	p := config.Parameter{
		Name:     textOf(attrs["name"]),
		In:       location,
		Required: isTrue(attrs["required"]),
		Empty:    isTrue(attrs["allowEmptyValue"]),
		Schema:   config.NoSchema,
	}
	isSame := func(other config.Parameter) bool { return other.Name == p.Name && other.In == p.In }

	switch {
	case c.V3 && location == config.InQuerystring:
		c.Needs = max(c.Needs, partialSchemasSince)
		if to.Query == nil {
			to.Query = c.body(in)
		}
		return
	case p.Name == "":
		c.Fail(in, "has no name: %s needs the name of each parameter", c.terms.Validate)
		return
	case stylesOf[location] == nil:
		c.Fail(in, "is located in %s: a parameter must be in path, query, header or cookie", reader.Quoted(location))
		return
	case location == config.InHeader && slices.Contains(ignoredHeaders, strings.ToLower(p.Name)):
		return
	case slices.ContainsFunc(to.Parameters, isSame):
		return
	}

	if c.V3 {
		c.readStyle(&p, attrs)
		c.readSchema(&p, attrs)
	} else {
		p.Form = collectionForm(textOf(attrs["collectionFormat"]))
		p.Schema = c.useInline(in)
	}
	to.Parameters = append(to.Parameters, p)
}

// readStyle reads how an OpenAPI 3 parameter is serialized.
func (c *contractReader) readStyle(p *config.Parameter, attrs map[string]source.Value) {
	location := p.In
	p.Form = config.Form{Style: config.StyleSimple}
	if location == config.InQuery || location == config.InCookie {
		p.Form = config.Form{Style: config.StyleForm, Explode: true}
	}

	if style, ok := attrs["style"]; ok {
		p.Style = textOf(style)
		if !slices.Contains(stylesOf[location], p.Style) {
			c.InvalidValue(style, `"`+strings.Join(stylesOf[location], `" or "`)+`" for a parameter in `+location)
		}
		p.Explode = p.Style == config.StyleForm || p.Style == config.StyleCookie
		if p.Style == config.StyleCookie {
			c.Needs = max(c.Needs, partialSchemasSince)
		}
	}
	if explode, ok := attrs["explode"]; ok {
		p.Explode = isTrue(explode)
	}
}

// readSchema reads an OpenAPI 3 parameter's schema. JSON content takes precedence over the schema and style fields.
func (c *contractReader) readSchema(p *config.Parameter, attrs map[string]source.Value) {
	if schema, ok := attrs["schema"]; ok {
		p.Schema = c.use(schema)
	}
	if content, ok := attrs["content"]; ok && content.Kind() == source.KindObject {
		for _, m := range content.Fields() {
			if !config.IsJSON(mediaType(m.Key)) || m.Kind() != source.KindObject {
				continue
			}
			media, _ := c.followed(m.Value) // may refer to components/mediaTypes
			if schema := media.Find([]string{"schema"}); len(schema) > 0 {
				p.Style, p.Schema = config.StyleJSON, c.use(schema[0])
			}
		}
	}
}

// stylesOf lists the styles that each parameter location allows.
var stylesOf = map[string][]string{
	config.InPath:   {config.StyleSimple, config.StyleLabel, config.StyleMatrix},
	config.InQuery:  {config.StyleForm, config.StyleSpaces, config.StylePipes, config.StyleDeep},
	config.InHeader: {config.StyleSimple},
	config.InCookie: {config.StyleForm, config.StyleCookie},
}

// body reads a requestBody, or a parameter that describes the entire query string.
func (c *contractReader) body(in source.Value) *config.BodyContract {
	attrs := fieldsOf(in)
	body := &config.BodyContract{Required: isTrue(attrs["required"])}
	content, ok := attrs["content"]
	if !ok || content.Kind() != source.KindObject {
		return body
	}

	for _, m := range content.Fields() {
		media := config.Content{Type: mediaType(m.Key), Schema: config.NoSchema}
		canValidate := config.IsJSON(media.Type) || media.Type == config.FormType || strings.HasSuffix(media.Type, "*")
		if m.Kind() == source.KindObject && canValidate {
			described, _ := c.followed(m.Value) // may refer to components/mediaTypes
			fields := fieldsOf(described)
			if schema, ok := fields["schema"]; ok {
				media.Schema = c.use(schema)
			}
			if encoding, ok := fields["encoding"]; ok && media.Type == config.FormType {
				media.Forms = formsOf(encoding)
			}
		}
		body.Content = append(body.Content, media)
	}
	return body
}

// formsOf reads how a form's fields encode lists.
func formsOf(encoding source.Value) map[string]config.Form {
	if encoding.Kind() != source.KindObject {
		return nil
	}

	var forms map[string]config.Form
	for _, m := range encoding.Fields() {
		if m.Kind() != source.KindObject {
			continue
		}
		attrs := fieldsOf(m.Value)
		f := config.Form{Style: config.StyleForm, Explode: true}
		if style := textOf(attrs["style"]); slices.Contains(stylesOf[config.InQuery], style) {
			f = config.Form{Style: style, Explode: style == config.StyleForm}
		}
		if explode, ok := attrs["explode"]; ok {
			f.Explode = isTrue(explode)
		}

		if f != (config.Form{Style: config.StyleForm, Explode: true}) && f.Style != config.StyleDeep {
			if forms == nil {
				forms = map[string]config.Form{}
			}
			forms[strings.Clone(m.Key)] = f
		}
	}
	return forms
}

// The rest of this file handles the differences between Swagger 2.0 and OpenAPI 3.

// mediaTypes reads a consumes field.
func (c *contractReader) mediaTypes(in source.Value) (types []string) {
	for _, list := range in.Find([]string{"consumes"}) {
		if list.Kind() != source.KindArray {
			c.InvalidValue(list, `a list of media types, such as ["application/json"]`)
			continue
		}
		for _, item := range list.Items() {
			if s, ok := c.Text(item, `a media type, such as "application/json"`); ok {
				types = append(types, mediaType(s))
			}
		}
	}
	return types
}

// collectionForm converts a collectionFormat to a Form.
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

// swaggerTypes returns the media types that an operation accepts.
func (c *contractReader) swaggerTypes(operation source.Value) []string {
	if types := c.mediaTypes(operation); types != nil {
		return types
	}
	return c.consumes
}

// swaggerBody reads a body parameter.
func (c *contractReader) swaggerBody(operation source.Value, attrs map[string]source.Value) *config.BodyContract {
	body := &config.BodyContract{Required: isTrue(attrs["required"])}
	schema := config.NoSchema
	if v, ok := attrs["schema"]; ok {
		schema = c.use(v)
	}
	types := c.swaggerTypes(operation)
	if types == nil {
		types = []string{"application/json"} // the default in Swagger's tools
	}
	for _, name := range types {
		body.Content = append(body.Content, config.Content{Type: name, Schema: schema})
	}
	return body
}

// swaggerForm combines a form's fields into one schema.
func (c *contractReader) swaggerForm(operation source.Value, fields []source.Field) *config.BodyContract {
	body := &config.BodyContract{}
	var properties, required []string
	var forms map[string]config.Form
	seen := map[string]bool{}
	for _, m := range fields {
		if seen[m.Key] { // the operation overrides its path item
			continue
		}
		seen[m.Key] = true

		attrs := fieldsOf(m.Value)
		properties = append(properties, source.Quote(m.Key)+`:{"$ref":`+refTo(c.useInline(m.Value))+"}")
		if isTrue(attrs["required"]) {
			body.Required = true
			required = append(required, source.Quote(m.Key))
		}
		if f := collectionForm(textOf(attrs["collectionFormat"])); textOf(attrs["type"]) == "array" && !f.Explode {
			if forms == nil {
				forms = map[string]config.Form{}
			}
			forms[m.Key] = f
		}
	}

	schema := c.add(operation, fmt.Sprintf(`{"type":"object","properties":{%s},"required":[%s]}`,
		strings.Join(properties, ","), strings.Join(required, ",")))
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
