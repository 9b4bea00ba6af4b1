package native

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/openapi"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// terms names the format's keys for package openapi.
var terms = openapi.Terms{
	Validate:      "validate",
	APIKey:        "auth.apiKey",
	JWT:           "auth.jwt",
	StopEnforcing: "write an auth rule other than openapi",
}

// NotInDocument begins the message for a route that names no operation. The command replaces its last words
// with the name of the file.
const NotInDocument = "is not in the OpenAPI document"

// openSpec opens the API's OpenAPI document, if it has one.
func (p *parser) openSpec(n *node) {
	if n == nil {
		return
	}
	p.spec = openapi.Open(&p.Parser, n.Value, terms, true)
	if p.spec == nil {
		p.incomplete = true
		return
	}

	if strings.Contains(n.Raw, source.ExtensionAlias) || strings.Contains(n.Raw, source.Extension) {
		root := []source.Value{n.Value}
		paths := source.Find(root, []string{"paths"})
		pathItems := source.Find(root, []string{"paths"}, nil)
		owners := slices.Concat(root, paths, pathItems)
		for _, v := range source.Find(owners, []string{source.Extension, source.ExtensionAlias}) {
			p.rejectExtension(v)
		}
	}
}

// rejectExtension reports gateway settings in the OpenAPI document. Ignoring them could leave the API open.
func (p *parser) rejectExtension(v source.Value) {
	if !p.foundExtension {
		p.foundExtension = true
		v.Path = v.Path.Parent
		p.Fail(v, "contains gateway settings in the older format, which would be ignored here; "+
			"run tollgate convert on the document to move them into tollgate.yaml")
	}
}

// serveOperations builds the endpoints of an API with an OpenAPI document: one per operation, and those that
// routes add with serve: true.
func (p *parser) serveOperations(base *settings, routes []*settings) {
	operations := p.spec.Operations(p.otherField, p.spec.PathItem)
	s := &operationBinder{
		parser:   p,
		base:     base,
		index:    newRouteIndex(routes),
		used:     map[*settings]bool{},
		ids:      map[string]bool{},
		compared: map[comparison]bool{},
	}

	for i := range operations {
		op := &operations[i]
		for _, v := range op.Value.Find([]string{source.Extension, source.ExtensionAlias}) {
			p.rejectExtension(v)
		}
		s.add(op.Method, op.Path, op, op.Value)
	}
	s.addPatterns(routes)

	p.checkVariables(routes, operations)
	for _, r := range routes {
		if !s.used[r] {
			p.Fail(r.Value, "%s%s", NotInDocument, s.nearest(r, operations))
		}
	}

	api := p.model
	if len(api.Endpoints) > config.MaxEndpoints {
		p.Fail(base.Value, "has %d operations and routes, but at most %d are allowed", len(api.Endpoints), config.MaxEndpoints)
	}
	api.Schemas = p.spec.Schemas()
	p.warnOfUnreachable(s.locations)
	if p.Opts.Advise && p.Problems.Empty() {
		p.spec.Advise(operations)
		p.adviseOnSpec(base.get("openapi").Value, operations)
	}
}

// otherField handles the fields of a path item that are not operations.
func (p *parser) otherField(m source.Field) (handled bool) {
	if source.IsExtension(m.Key) {
		p.rejectExtension(m.Value)
	}
	handled = m.Key == "query" || m.Key == "additionalOperations"
	if handled { // OpenAPI 3.2
		p.Warn(m.Value, "is not served, because only %s are read from a document; "+
			"to serve other methods, add a route with serve: true",
			strings.Join(reader.Methods, ", "))
	}
	return handled
}

// operationBinder assigns endpoints to routes.
type operationBinder struct {
	*parser
	base  *settings
	index routeIndex
	// used marks the routes that name at least one endpoint.
	used map[*settings]bool
	// ids and locations describe the endpoints added so far.
	ids       map[string]bool
	locations []source.Value
	compared  map[comparison]bool
	// security is opened when the first rule needs it. common is the document's top-level requirement.
	security *openapi.Security
	common   *config.Access
	// searched counts the calls of nearest.
	searched int
}

// add adds an endpoint for an operation, or for a pattern that the document lacks if op is nil.
func (s *operationBinder) add(method, path string, op *openapi.Operation, at source.Value) {
	id := (&config.Endpoint{Method: method, Pattern: path}).ID()
	if s.ids[id] {
		return
	}
	s.ids[id] = true
	s.locations = append(s.locations, at)

	winner := s.base
	naming := s.index.naming(method, path)
	takesMethod := func(r *settings) bool { return r.method == method || r.method == config.AnyMethod }
	if i := slices.IndexFunc(naming, takesMethod); i >= 0 {
		winner = naming[i]
	}

	for _, r := range naming {
		fits := takesMethod(r)
		s.used[r] = s.used[r] || fits
		// A route for one method on the same pattern gets its own endpoint, so it loses nothing to this one.
		if r != winner && (fits || r.pattern != path) {
			s.compare(winner, r, s.compared)
		}
	}

	access := winner.requirement.access
	if winner.requirement.fromSpec {
		access = s.accessOf(op, id, winner)
	}
	e := s.addEndpoint(winner, method, path, access)
	if v := s.model.Validate(e); v != nil && op != nil && !e.Closed {
		e.Contract = s.spec.Contract(op, v)
	}
}

// accessOf returns what the document requires for an operation, or for any other request if op is nil.
func (s *operationBinder) accessOf(op *openapi.Operation, id string, r *settings) *config.Access {
	if s.security == nil {
		s.security = s.spec.Security(&s.model.Plugins)
		s.common = s.security.Of(s.base.get("openapi").Value)
	}

	access := s.common
	if op != nil {
		access = cmp.Or(s.security.Of(op.Value), access)
	}

	// Like auth: none, a public operation drops the scopes that it would inherit from the API.
	inherited := r.requirement.scopesAt == s.base.requirement.scopesAt
	dropsScopes := isOpen(access) && inherited
	if _, ok := s.withScopes(access, r.requirement.scopes); !ok && !dropsScopes {
		s.conflict(r.requirement.scopesAt.Value, "can't be enforced, because the document lets %s pass without an "+
			"API key or a JWT; give that route another auth rule, or scopes: none",
			source.Shorten(id, source.MaxShown))
	}
	return access
}

// addPatterns adds the patterns of the routes with serve: true. Such a pattern may be a catch-all, so the routes
// below it become patterns too. Otherwise they would protect only the operations that the document lists.
func (s *operationBinder) addPatterns(routes []*settings) {
	var patterns []*settings
	for _, r := range routes {
		isPattern := r.get("serve").isTrue()
		if isPattern {
			s.add(r.method, r.pattern, nil, r.Value)
		}
		for _, wider := range s.index.naming(r.method, r.pattern) {
			if wider != r && wider.get("serve").isTrue() {
				s.add(cmp.Or(r.method, wider.method), r.pattern, nil, r.Value)
				isPattern = true
			}
		}
		if isPattern {
			patterns = append(patterns, r)
		}
	}
	s.checkPatterns(patterns, s.compared)
}

// routeIndex finds the routes that name an operation.
type routeIndex struct {
	exact map[string][]*settings
	// below holds the routes that end in /**, by the shape of their prefix.
	below map[string][]*settings
}

// variable matches the name of a path variable.
var variable = regexp.MustCompile(`\{[^{}:]*([:}])`)

// shape returns a pattern without the names of its variables, which don't affect what it matches.
func shape(pattern string) string {
	if !strings.Contains(pattern, "{") {
		return pattern
	}
	return variable.ReplaceAllString(pattern, "{$1")
}

// Names reports whether a route's pattern names the operations with the given path.
func Names(pattern, path string) bool {
	prefix, wide := strings.CutSuffix(pattern, catchAll)
	return pattern == path || (wide && strings.HasPrefix(shape(path)+"/", shape(prefix)+"/"))
}

func newRouteIndex(routes []*settings) routeIndex {
	index := routeIndex{exact: map[string][]*settings{}, below: map[string][]*settings{}}
	withMethodFirst := func(a, b *settings) int { return cmp.Compare(b.method, a.method) }
	for _, r := range slices.SortedStableFunc(slices.Values(routes), withMethodFirst) {
		if prefix, ok := strings.CutSuffix(r.pattern, catchAll); ok {
			index.below[shape(prefix)] = append(index.below[shape(prefix)], r)
		} else {
			index.exact[r.pattern] = append(index.exact[r.pattern], r)
		}
	}
	return index
}

// naming returns the routes that name a path and agree with the method, from the most specific to the least.
func (ri routeIndex) naming(method, path string) []*settings {
	list := slices.Clone(ri.exact[path])
	for prefix := shape(path); len(ri.below) > 0; prefix = prefix[:strings.LastIndexByte(prefix, '/')] {
		from := len(list)
		list = append(list, ri.below[prefix]...)
		// Patterns of the same shape differ only in their variables, so the one that is spelled alike wins.
		slices.SortStableFunc(list[from:], func(a, b *settings) int {
			return cmp.Or(
				cmp.Compare(b.method, a.method),
				cmp.Compare(differs(a, path), differs(b, path)),
				cmp.Compare(a.pattern, b.pattern),
			)
		})
		if !strings.Contains(prefix, "/") {
			break
		}
	}

	return slices.DeleteFunc(list, func(r *settings) bool {
		return r.method != method && r.method != config.AnyMethod && method != config.AnyMethod
	})
}

// differs returns 0 if the prefix of a route that ends in /** is literally a prefix of the path, and 1 otherwise.
func differs(r *settings, path string) int {
	if strings.HasPrefix(path, strings.TrimSuffix(r.pattern, catchAll)) {
		return 0
	}
	return 1
}

// nearest suggests the operation that a route was probably meant to name.
func (s *operationBinder) nearest(r *settings, operations []openapi.Operation) string {
	const maxSearches, maxCompared = 20, 100 // each search looks at every operation
	s.searched++
	if s.searched > maxSearches || len(operations) == 0 {
		return ""
	}

	pattern := source.Shorten(strings.TrimSuffix(r.pattern, catchAll), maxCompared)
	var best *openapi.Operation
	bestDistance := 0
	for i := range operations {
		op := &operations[i]
		distance := 2 * spelling.Distance(pattern, source.Shorten(op.Path, maxCompared))
		if r.method != config.AnyMethod && r.method != op.Method {
			distance++
		}
		if best == nil || distance < bestDistance {
			best = op
			bestDistance = distance
		}
	}
	return "; the nearest operation is " + best.Method + " " + source.Shorten(best.Path, source.MaxPathKey)
}

// adviseOnSpec warns where the document suggests other settings than the API has.
func (p *parser) adviseOnSpec(spec source.Value, operations []openapi.Operation) {
	backend := p.model.Plugins.HTTPProxy.Servers()[0].URL
	if path, at := p.spec.BasePath(); path != "" && openapi.PathOf(backend) == "" {
		p.Warn(at, "has the path %s, which is ignored; if the backend expects it, write backend: %s%s",
			source.Shorten(path, source.MaxShown), strings.TrimRight(backend, "/"), source.Shorten(path, source.MaxShown))
	}

	if p.definedMethods() != nil || p.model.Plugins.ForwardAuth != nil {
		return
	}
	owners := []source.Value{spec}
	for i := range operations {
		owners = append(owners, operations[i].Value)
	}
	isAnonymous := func(item source.Value) bool { return item.Raw == "{}" }
	for _, v := range source.Find(owners, []string{"security"}) {
		if v.Kind() == source.KindArray && v.Raw != "[]" && !slices.ContainsFunc(v.Items(), isAnonymous) {
			p.Warn(v, "requires credentials, but the API has no auth, so only the backend can check them")
			return
		}
	}
}
