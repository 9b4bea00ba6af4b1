// Package toast reads and exports configuration in the TOAST format: Swagger 2.0 and OpenAPI 3 documents with
// plugins in the x-toastcloud-apigw extension. It also reads product files and Envoy rate limit configurations.
//
// [Parse] validates a document and returns both the [config.Domain] that it describes and the JSON to store.
// Every node parses the stored JSON again, so a new field or plugin must raise [reader.Document.Needs] to keep it away
// from older releases. [Export] turns stored JSON back into a document for users.
//
// The package reads no clock and does no I/O.
package toast

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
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
	if err != nil {
		return nil, err
	}
	p := &parser{opts: opts, yaml: isYAML}
	d := &config.Domain{}
	title := ""
	ok := source.CheckStructure(text, &p.problems)
	if ok && opts.New && p.problems.Empty() {
		if normalized := p.withBase(p.normalize(text)); normalized != text {
			text = normalized
			ok = source.CheckStructure(text, &p.problems)
		}
	}
	if ok {
		title = p.document(source.Value{Raw: text}, d)
	}
	if problems := p.problems.Problems(); problems != nil {
		return nil, problems
	}
	if opts.Advise && d.Limits == nil && d.Product == nil {
		p.advise(source.Value{Raw: text}, d)
	}
	stored := source.Apply(text, p.edits)
	if len(stored) > config.MaxDocumentBytes {
		return nil, source.RootProblem("the document has %d bytes with what was given beside it, such as its backend, at most %d are allowed", len(stored), config.MaxDocumentBytes)
	}
	if len(stored) > oldDocumentBytes || len(d.Endpoints) > oldEndpoints {
		p.needs = max(p.needs, largerSince)
	}
	return &reader.Document{JSON: stored, Title: title, Domain: d, Needs: p.needs, Warnings: p.warnings.Problems()}, nil
}

func (p *parser) document(root source.Value, d *config.Domain) (title string) {
	o, ok := p.object(root, source.WantDocument+", which is an object")
	if !ok || !isLimits(o) && !isProduct(o) && !p.version(o) {
		return ""
	}
	ext, isExt := p.extension(o)
	if !isExt {
		ext = nil
	}
	if isLimits(o) {
		p.rateLimitConfig(o, ext, d)
		return d.Name
	}
	if isProduct(o) {
		p.product(o, ext, d)
		return d.Name
	}
	d.Name, title = p.names(o, ext)
	b := p.basePath(o)
	p.public = p.publicURLs(o, ext)
	d.PublicURLs = p.public
	d.Key = p.key(o, ext, b)
	if p.opts.New && config.IsLimitsKey(d.Key) {
		p.fail(root, "has the key %s: keys that begin with %s belong to the rate limit service", source.Quote(d.Key), config.LimitsPrefix)
	}
	if d.Name == "" && p.opts.New && p.problems.Empty() {
		p.nameByKey(o, d.Key)
		d.Name, title = d.Key, d.Key
	}
	d.Schemes = p.schemes(o, ext)
	p.domain = d.Key
	proxy := p.domainPlugins(o, ext, &d.Plugins, b)
	if p.public != nil {
		p.prefix = b.path
	}
	p.readSecurity(o, ext, &d.Plugins)
	p.format(ext)
	p.store(o, ext)
	p.paths(o, d)
	p.schemas(d)
	p.unusedServers(o)
	p.warnUnusedTLS(d, proxy)
	p.checkQuotas(d)
	if n := len(d.AllLimits()); n > config.MaxLimits {
		p.fail(root, "has %d quota conditions, at most %d are allowed", n, config.MaxLimits)
	}
	return title
}

// version checks the OpenAPI version and reports whether parsing should continue. Parsing a document in another
// format would only produce noise. The version may be a number, because that is how YAML parses it when it is
// unquoted.
func (p *parser) version(o *object) bool {
	const want, want3 = `"2.0"`, `"3.0.x", "3.1.x" or "3.2.x"`
	spelled := func(v source.Value) string {
		if v.Kind() == source.KindString {
			return v.Text()
		}
		return v.Raw
	}
	openapi, isOpenAPI := o.take("openapi")
	v, isSwagger := o.take("swagger")
	switch {
	case isOpenAPI && isSwagger:
		p.fail(openapi, "stands beside swagger: a document is of one version, keep one of the two")
	case isOpenAPI:
		if version := spelled(openapi); !strings.HasPrefix(version+".", "3.0.") && !strings.HasPrefix(version+".", "3.1.") {
			p.fail(openapi, "must be %s, not %s: Swagger 2.0 and OpenAPI 3.0 to 3.2 are read", want3, show(openapi))
			return false
		}
		p.openapi = true
	case !isSwagger:
		o.missingField("swagger", want+", or openapi "+want3)
	default:
		switch spelled(v) {
		case "2.0", "2":
		default:
			p.fail(v, "must be %s, not %s: Swagger 2.0 and OpenAPI 3.0 to 3.2 are read", want, show(v))
			return false
		}
	}
	return true
}

// format validates the format field and records whether the document was written in YAML.
func (p *parser) format(ext *object) {
	if ext != nil {
		if v, ok := ext.take(fieldFormat); ok && v.Raw != source.Quote(formatYAML) {
			p.invalidValue(v, source.Quote(formatYAML))
		}
	}
	if p.yaml { // put it first, as reimporting an export would
		p.sets = append([][2]string{{fieldFormat, source.Quote(formatYAML)}}, p.sets...)
	}
}

const wantName = "the domain's name, 1 to 256 characters"

func nameFault(name string) string {
	switch {
	case strings.TrimSpace(name) == "":
		return "is empty"
	case utf8.RuneCountInString(name) > config.MaxNameRunes:
		return fmt.Sprintf("has %d characters", utf8.RuneCountInString(name))
	case strings.ContainsFunc(name, unicode.IsControl):
		return "contains a control character"
	case strings.ContainsRune(name, utf8.RuneError):
		return "contains U+FFFD, which broken text turns into"
	}
	return ""
}

const wantKey = "1 to 64 of A-Z a-z 0-9 . _ ~ -"

func keyFault(key string) string {
	switch {
	case key == "":
		return "has no key"
	case key == "." || key == "..":
		return "has the key " + source.Quote(key) + ", which is a path step of its own"
	case strings.Contains(key, "/"):
		return source.Shorten(source.Quote(key), source.MaxShown) + " has a slash: a key has no path"
	case len(key) > config.MaxKeyBytes:
		return source.Shorten(source.Quote(key), source.MaxShown) + " is too long for a key"
	}
	for _, r := range key {
		if !isUnreserved(r) {
			return source.Quote(string(r)) + " is not allowed in a key"
		}
	}
	return ""
}

// isUnreserved reports whether r is allowed in an API's key. Keys use RFC 3986's unreserved characters, which
// have only one spelling in a URL.
func isUnreserved(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("._~-", r)
}

const (
	methodFields = "get, post, put, delete, head, patch, options"
	methodNames  = "GET, POST, PUT, DELETE, HEAD, PATCH, OPTIONS"
)

// paths reads the API's endpoints.
func (p *parser) paths(o *object, d *config.Domain) {
	const want = "an object of paths"
	v, ok := o.take("paths")
	if !ok && p.openapi {
		p.warnings.Add(o.in.At, o.in.Path.Field("paths"), "is missing: the domain has no endpoint, every call is answered 40401")
		return
	}
	if !ok {
		o.missingField("paths", want)
		return
	}
	if v.Kind() != source.KindObject {
		p.invalidValue(v, want)
		return
	}
	for _, m := range v.Fields() {
		switch {
		case m.Key == source.Extension || m.Key == source.ExtensionAlias:
			p.misplaced(m.Value)
		case strings.HasPrefix(m.Key, "x-"):
		default:
			p.pattern(m)
			p.pathItem(o.in, m, d)
		}
		if len(d.Endpoints) > config.MaxEndpoints {
			p.fail(v, "has more than %d endpoints, which is the most one domain may have", config.MaxEndpoints)
			return
		}
	}
	p.warnEndpoints(v, d)
	slices.SortFunc(d.Endpoints, func(a, b config.Endpoint) int {
		return cmp.Or(cmp.Compare(a.Pattern, b.Pattern), cmp.Compare(a.Method, b.Method))
	})
}

// warnEndpoints warns about endpoints that requests would not reach as intended.
func (p *parser) warnEndpoints(paths source.Value, d *config.Domain) {
	if p.opts.Endpoints == nil || !p.problems.Empty() {
		return
	}
	var hints map[string]string
	for i, hint := range p.opts.Endpoints(d.Endpoints) {
		if hint != "" {
			if hints == nil {
				hints = map[string]string{}
			}
			hints[d.Endpoints[i].ID()] = hint
		}
	}
	if hints == nil {
		return
	}
	for _, item := range paths.Fields() {
		if item.Kind() != source.KindObject {
			continue
		}
		for _, m := range item.Fields() {
			if hint := hints[strings.ToUpper(m.Key)+" "+item.Key]; hint != "" {
				p.warn(m.Value, "%s", hint)
			}
		}
	}
}

// pattern validates a path pattern.
func (p *parser) pattern(m source.Field) {
	switch {
	case m.Key == "$ref":
		p.fail(m.Value, "is not followed: bundle the files into one document first")
	case !strings.HasPrefix(m.Key, "/"):
		p.fail(m.Value, `must start with "/", such as "/v1/**"`)
	case len(m.Key) > config.MaxPatternBytes:
		p.fail(m.Value, "has %d bytes, a path pattern has at most %d", len(m.Key), config.MaxPatternBytes)
	case strings.ContainsFunc(m.Key, unicode.IsControl) || strings.ContainsRune(m.Key, utf8.RuneError):
		p.fail(m.Value, "contains a control character or U+FFFD: must be a path pattern of printable characters")
	case p.opts.Pattern != nil:
		if err := p.opts.Pattern(m.Key); err != nil {
			p.fail(m.Value, "is no path pattern: %v", err)
		}
	}
}

func (p *parser) pathItem(root source.Value, path source.Field, d *config.Domain) {
	if path.Kind() != source.KindObject {
		p.invalidValue(path.Value, "an object with the path's endpoints: "+methodFields)
		return
	}
	for _, m := range path.Fields() {
		method := strings.ToUpper(m.Key)
		if !reader.IsMethod(method) || m.Key != strings.ToLower(method) {
			p.notEndpoint(m, method)
			continue
		}
		e := config.Endpoint{Method: method, Pattern: strings.Clone(path.Key)}
		if o, ok := p.object(m.Value, "an operation, which is an object"); ok {
			p.endpoint, p.method = e.Pattern, e.ID()
			p.endpointPlugins(o, &e.Plugins)
			if p.access != nil {
				if e.Access = p.access.of(o); e.Access == nil {
					e.Access = p.access.common
				}
			}
			if v := d.Validate(&e); v != nil {
				if p.contracts == nil {
					p.contracts = p.newContractReader(root)
				}
				e.Contract = p.contracts.contract(path.Value, m.Value, v)
			}
		}
		d.Endpoints = append(d.Endpoints, e)
	}
}

// notEndpoint reports path item fields that look like endpoints but would otherwise be silently ignored.
func (p *parser) notEndpoint(m source.Field, method string) {
	switch {
	case p.notServed(m):
	case m.Key == "$ref":
		p.warn(m.Value, "is kept and not followed: the path has no endpoint but those that stand here; write its operations here, or bundle the files into one document")
	case m.Key == source.Extension || m.Key == source.ExtensionAlias:
		p.misplaced(m.Value)
	case strings.HasPrefix(m.Key, "x-"):
	case p.openapi && m.Key == "trace":
		p.warn(m.Value, "the method TRACE is not served: a call of it is answered 50100")
	case method == "TRACE" || method == "CONNECT":
		p.fail(m.Value, "the method %s is not served: must be one of %s", method, methodFields)
	case reader.IsMethod(method):
		p.fail(m.Value, "must be spelled %q: methods are in lower case here", strings.ToLower(method))
	case m.Kind() == source.KindObject:
		p.fail(m.Value, "is not a method: must be one of %s", methodFields)
	}
}

// misplaced reports plugins in a location where they would have no effect.
func (p *parser) misplaced(v source.Value) {
	p.fail(v, "does nothing here: put an endpoint's plugins into its operation (get, post, …), the domain's at the top of the document")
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
