// Package toast reads and exports configuration in the TOAST format: Swagger 2.0 and OpenAPI 3 documents with
// plugins in the x-toastcloud-apigw extension. It also reads product files and Envoy rate limit configurations.
//
// [Parse] validates a document and returns both the [config.API] that it describes and the JSON to store.
// Every node parses the stored JSON again, so a new field or plugin must raise [reader.Document.Needs] to keep it away
// from older releases. [Export] turns stored JSON back into a document for users.
//
// The package reads no clock and does no I/O.
package toast

import (
	"cmp"
	"regexp"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/openapi"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// Size limits of older releases. A larger document requires feature level largerSince.
const (
	oldDocumentBytes = 8 << 20
	oldEndpoints     = 20_000
	largerSince      = 4
)

// Parse reads a Swagger 2.0 or OpenAPI 3 document, a product or a rate limit configuration, in JSON or YAML.
// Its error is of type config.Problems and lists every problem with its JSON path, in document order.
//
// Parsing a Document's JSON, or its Export with secrets, yields an equal Document.
func Parse(raw []byte, opts reader.Options) (*reader.Document, error) {
	text, isYAML, err := source.ReadText(raw)
	if err == nil && opts.Converted != nil {
		err = opts.Converted(text)
	}
	if err != nil {
		return nil, err
	}

	p := &parser{Parser: reader.Parser{Opts: opts}, yaml: isYAML}
	d := &config.API{}
	title := ""
	ok := source.CheckStructure(text, &p.Problems)
	if ok && opts.New && p.Problems.Empty() {
		if normalized := p.withBase(p.normalize(text)); normalized != text {
			text = normalized
			ok = source.CheckStructure(text, &p.Problems)
		}
	}

	if ok {
		title = p.document(source.Value{Raw: text}, d)
	}
	if problems := p.Problems.Problems(); problems != nil {
		return nil, problems
	}
	if opts.Advise && d.Limits == nil && d.Product == nil {
		p.advise(source.Value{Raw: text}, d)
	}

	stored := source.Apply(text, p.Edits)
	if len(stored) > config.MaxDocumentBytes {
		return nil, source.RootProblem("the document has %d bytes including the values passed with it, "+
			"such as its backend; the limit is %d", len(stored), config.MaxDocumentBytes)
	}
	if len(stored) > oldDocumentBytes || len(d.Endpoints) > oldEndpoints {
		p.Needs = max(p.Needs, largerSince)
	}
	return &reader.Document{JSON: stored, Title: title, API: d, Needs: p.Needs, Warnings: p.Warnings.Problems()}, nil
}

// document reads any kind of document into d, and returns its title.
func (p *parser) document(root source.Value, d *config.API) (title string) {
	o, ok := p.object(root, source.WantDocument+", which is an object")
	if !ok {
		return ""
	}
	isAPI := !isLimits(o) && !isProduct(o)
	if isAPI && !p.version(o) {
		return ""
	}

	ext, _ := p.extension(o)
	switch {
	case isAPI:
		return p.api(o, ext, d)
	case isLimits(o):
		p.rateLimitConfig(o, ext, d)
	default:
		p.product(o, ext, d)
	}
	return d.Name
}

// api reads an OpenAPI document with its plugins, and returns its title.
func (p *parser) api(o, ext *object, d *config.API) (title string) {
	root := o.in
	d.Name, title = p.names(o, ext)
	b := p.basePath(o)
	p.public = p.publicURLs(o, ext)
	d.PublicURLs = p.public
	d.Key = p.key(o, ext, b)
	if p.Opts.New && config.IsLimitsKey(d.Key) {
		p.Fail(root, "has the name %s, but names that begin with %s are reserved for the rate limit service",
			source.Quote(d.Key), config.LimitsPrefix)
	}
	if d.Name == "" && p.Opts.New && p.Problems.Empty() {
		p.nameByKey(o, d.Key)
		d.Name, title = d.Key, d.Key
	}
	d.Schemes = p.schemes(o, ext)
	p.apiName = d.Key

	proxy := p.apiPlugins(o, ext, &d.Plugins, b)
	if p.public != nil {
		p.prefix = b.path
	}
	p.readSecurity(o, ext, &d.Plugins)
	p.format(ext)
	p.store(o, ext)

	p.paths(d)
	d.Schemas = p.spec.Schemas()
	p.unusedServers(o)

	p.warnUnusedTLS(d, proxy)
	p.checkQuotas(d)
	if n := len(d.AllLimits()); n > config.MaxLimits {
		p.Fail(root, "has %d limits, but the limit is %d", n, config.MaxLimits)
	}
	return title
}

// terms names the TOAST settings for package openapi.
var terms = openapi.Terms{
	Validate:      config.PluginValidate,
	APIKey:        "the " + config.PluginAPIKey + " plugin",
	JWT:           "the " + config.PluginJWT + " plugin",
	StopEnforcing: `remove "security" from ` + source.Extension,
}

// version opens the OpenAPI document and reports whether its version is known. Stored documents never have
// version 3.2, because normalize replaces it.
func (p *parser) version(o *object) bool {
	p.spec = openapi.Open(&p.Parser, o.in, terms, false)
	if p.spec != nil {
		p.openapi = p.spec.V3
	}
	return p.spec != nil
}

// keyFault explains why an API's key is invalid, or returns "".
func keyFault(key string) string { return reader.KeyFault(key, "name") }

// format validates the format field and records whether the document was written in YAML.
func (p *parser) format(ext *object) {
	if v, ok := ext.take(fieldFormat); ok && v.Raw != source.Quote(formatYAML) {
		p.InvalidValue(v, source.Quote(formatYAML))
	}
	if p.yaml { // put it first, as reimporting an export would
		p.pendingFields = slices.Insert(p.pendingFields, 0, extensionField{fieldFormat, source.Quote(formatYAML)})
	}
}

const wantName = "the API's title, 1 to 256 characters"

const methodNames = "GET, POST, PUT, DELETE, HEAD, PATCH, OPTIONS"

// paths reads the API's endpoints.
func (p *parser) paths(d *config.API) {
	p.operations = p.spec.Operations(func(m source.Field) bool {
		if source.IsExtension(m.Key) {
			p.misplaced(m.Value)
		}
		return p.notServed(m)
	}, source.Value.Fields)

	for i := range p.operations {
		op := &p.operations[i]
		e := config.Endpoint{Method: op.Method, Pattern: op.Path}
		p.endpoint, p.method = e.Pattern, e.ID()
		p.endpointPlugins(&object{p: p, in: op.Value, list: op.Fields()}, &e.Plugins)
		if p.access != nil {
			e.Access = cmp.Or(p.access.Of(op.Value), p.commonAccess)
		}
		if v := d.Validate(&e); v != nil {
			e.Contract = p.spec.Contract(op, v)
		}
		d.Endpoints = append(d.Endpoints, e)
	}

	if p.Opts.Endpoints != nil && p.Problems.Empty() {
		for i, hint := range p.Opts.Endpoints(d.Endpoints) {
			if hint != "" {
				p.Warn(p.operations[i].Value, "%s", hint)
			}
		}
	}
	reader.SortEndpoints(d.Endpoints)
}

// misplaced reports plugins in a location where they would have no effect.
func (p *parser) misplaced(v source.Value) {
	p.Fail(v, "has no effect here: put a route's plugins in its operation (get, post, …), "+
		"and the API's at the top of the document")
}

// documentMarker recognizes a document by its top-level fields when the text cannot be parsed.
var documentMarker = regexp.MustCompile(`(?m)^(openapi|swagger|descriptors|product)\s*:|^\s*\{?\s*["'](openapi|swagger|descriptors|product)["']\s*:`)

// IsDocument reports whether raw is meant to be a document, even an invalid one.
func IsDocument(raw []byte) bool {
	text, _, err := source.ReadText(raw)
	if err != nil {
		return documentMarker.Match(raw)
	}
	return len(source.Find([]source.Value{{Raw: text}}, []string{"openapi", "swagger", "descriptors", fieldProduct})) > 0
}

// IsProduct reports whether raw is meant to be a product, even an invalid one.
func IsProduct(raw []byte) bool {
	text, _, err := source.ReadText(raw)
	if err != nil {
		return false
	}
	o, ok := (&parser{}).object(source.Value{Raw: text}, "")
	return ok && isProduct(o)
}

// ConfigMapFile is one data entry of a Kubernetes ConfigMap.
type ConfigMapFile struct {
	Name string
	Text []byte
}

// ConfigMapFiles returns the files in a ConfigMap, in order. If raw is not a ConfigMap, ok is false.
func ConfigMapFiles(raw []byte) (files []ConfigMapFile, ok bool) {
	text, _, err := source.ReadText(raw)
	if err != nil {
		return nil, false
	}
	root := []source.Value{{Raw: text}}
	for _, kind := range source.Find(root, []string{"kind"}) {
		ok = kind.Raw == `"ConfigMap"`
	}
	if !ok {
		return nil, false
	}
	for _, v := range source.Find(root, []string{"data"}, nil) {
		if v.Kind() == source.KindString {
			files = append(files, ConfigMapFile{v.Path.Key, []byte(v.Text())})
		}
	}
	return files, true
}
