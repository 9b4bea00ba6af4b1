package toast

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

const (
	methodFields = "get, post, put, delete, head, patch, options"
	methodNames  = "GET, POST, PUT, DELETE, HEAD, PATCH, OPTIONS"
)

// isMethod tells the seven methods an endpoint can have.
func isMethod(method string) bool {
	switch method {
	case "GET", "POST", "PUT", "DELETE", "HEAD", "PATCH", "OPTIONS":
		return true
	}
	return false
}

// paths reads the endpoints.
func (p *parser) paths(o *object, d *config.Domain) {
	const want = "an object of paths"
	v, ok := o.take("paths")
	if !ok && p.openapi {
		p.warnings.Add(o.in.At, o.in.Path.Field("paths"), "is missing: the domain has no endpoint, every call is answered 40401")
		return
	}
	if !ok {
		o.missing("paths", want)
		return
	}
	if v.Kind() != source.KindObject {
		p.wrong(v, want)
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

// warnEndpoints tells of the endpoints that are not reached as they were meant.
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

// pattern checks what any path pattern must be.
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
		p.wrong(path.Value, "an object with the path's endpoints: "+methodFields)
		return
	}
	for _, m := range path.Fields() {
		method := strings.ToUpper(m.Key)
		if !isMethod(method) || m.Key != strings.ToLower(method) {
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

// notEndpoint reports members of a path item that look like endpoints and
// would silently be none.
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
	case isMethod(method):
		p.fail(m.Value, "must be spelled %q: methods are in lower case here", strings.ToLower(method))
	case m.Kind() == source.KindObject:
		p.fail(m.Value, "is not a method: must be one of %s", methodFields)
	}
}

// misplaced reports plugins at a place where nothing would read them.
func (p *parser) misplaced(v source.Value) {
	p.fail(v, "does nothing here: put an endpoint's plugins into its operation (get, post, …), the domain's at the top of the document")
}
