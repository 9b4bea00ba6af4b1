package openapi

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// swaggerFields and openapiFields list the top-level fields of each specification, up to OpenAPI 3.2.
var (
	swaggerFields = []string{
		"swagger", "info", "host", "basePath", "schemes", "consumes", "produces", "paths", "definitions", "parameters",
		"responses", "securityDefinitions", "security", "tags", "externalDocs",
	}
	openapiFields = []string{
		"openapi", "info", "jsonSchemaDialect", "servers", "paths", "webhooks", "components", "security", "tags",
		"externalDocs", "$self",
	}
)

// successors maps fields of one version to their equivalents in the other.
var successors = map[string]string{
	"host":                "servers",
	"basePath":            "servers",
	"schemes":             "servers",
	"definitions":         "components.schemas",
	"parameters":          "components.parameters",
	"responses":           "components.responses",
	"securityDefinitions": "components.securitySchemes",
	"servers":             "host and basePath",
	"components":          "definitions, parameters and responses",
}

// Advise warns about the parts of a document that the gateway does not honor, whatever the API's settings.
func (d *Document) Advise(operations []Operation) {
	for _, m := range d.root.Fields() {
		d.topLevel(m)
	}
	d.warnOfInlineSettings()
	for _, v := range d.root.Find([]string{"paths"}, nil, []string{awsAnyMethod}) {
		d.Warn(v, "is AWS's shorthand for all methods, and is not served: list get, post and the path's other methods")
	}

	for i := range operations {
		op := &operations[i]
		if !strings.Contains(op.Path, "{") {
			continue
		}
		for _, list := range op.parameterLists() {
			if list.Kind() == source.KindArray {
				for _, v := range list.Items() {
					d.slashes(op.Path, v)
				}
			}
		}
	}
}

// awsAnyMethod is the catch-all method in AWS API Gateway exports.
const awsAnyMethod = "x-amazon-apigateway-any-method"

// ignoredExtension is the extension under which users might expect to put gateway settings. There is no such
// extension, because a generator would erase the settings and leave the API open.
const ignoredExtension = "x-tollgate"

// warnOfInlineSettings warns about ignoredExtension in the document, its path items and its operations.
func (d *Document) warnOfInlineSettings() {
	if !strings.Contains(d.root.Raw, ignoredExtension) {
		return
	}
	root := []source.Value{d.root}
	items := source.Find(root, []string{"paths"}, nil)
	for _, v := range source.Find(slices.Concat(root, items, source.Find(items, nil)), []string{ignoredExtension}) {
		d.Warn(v, "has no effect: put the gateway's settings in tollgate.yaml, and name this document there with openapi")
	}
}

// topLevel warns about an unknown top-level field and suggests the nearest one. A typo in "paths", for example,
// would leave the API without operations.
func (d *Document) topLevel(m source.Field) {
	version, fields := "Swagger 2.0", swaggerFields
	if d.V3 {
		version, fields = "OpenAPI 3", openapiFields
	}
	if slices.Contains(fields, m.Key) || strings.HasPrefix(strings.ToLower(m.Key), "x-") {
		return
	}

	hint := "extensions begin with x-"
	if strings.Contains(m.Key, "\u00a0") {
		hint = "it contains a non-breaking space; replace it with an ordinary one"
	} else if near := spelling.Nearest(m.Key, fields); near != "" {
		hint = fmt.Sprintf("did you mean %s?", near)
	} else if other := successors[m.Key]; other != "" {
		hint = version + " has " + other
	}
	d.Warn(m.Value, "is not a field of %s and has no effect: %s", version, hint)
}

// negated matches negated character classes.
var negated = regexp.MustCompile(`\[\^[^\]]*\]`)

// slashes warns about a path parameter whose values contain slashes, as grpc-gateway generates them. A path
// variable matches only within one segment.
func (d *Document) slashes(pattern string, v source.Value) {
	v = d.follow(v)
	var name, in, expression string
	for _, m := range v.Fields() {
		switch {
		case m.Key == "name" && m.Kind() == source.KindString:
			name = m.Text()
		case m.Key == "in" && m.Kind() == source.KindString:
			in = m.Text()
		case m.Key == "pattern" && m.Kind() == source.KindString:
			expression = m.Text()
		case m.Key == "schema":
			for _, s := range d.follow(m.Value).Find([]string{"pattern"}) {
				if s.Kind() == source.KindString {
					expression = s.Text()
				}
			}
		}
	}

	if in != "path" || !strings.Contains(pattern, "{"+name+"}") {
		return
	}
	if !strings.Contains(negated.ReplaceAllString(expression, ""), "/") {
		return
	}

	segments := strings.ReplaceAll(negated.ReplaceAllString(strings.Trim(expression, "^$"), "*"), "*+", "*")
	example := strings.Replace(pattern, "{"+name+"}", strings.ReplaceAll(segments, `\/`, "/"), 1)
	d.Warn(v, "{%s} matches a single path segment, but values of this pattern span several: spell them out, as in %s",
		name, source.Shorten(example, source.MaxPathKey))
}

// follow resolves v's $ref, if it has one. It returns an empty object if the result is not an object.
func (d *Document) follow(v source.Value) source.Value {
	for _, ref := range v.Find([]string{"$ref"}) {
		if ref.Kind() == source.KindString {
			if found, ok := d.refs.Find(ref.Text()); ok {
				found.At, found.Path = v.At, v.Path // report problems at the point of use
				v = found
			}
		}
	}
	if v.Kind() != source.KindObject {
		v.Raw = "{}"
	}
	return v
}
