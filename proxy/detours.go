package proxy

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/plugin/rewrite"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// maxProbes bounds the work of Detours, which grows with the number of routes times the number of rewrites.
const maxProbes = 500_000

// Detours implements reader.Options.Detours. Routes match the client's path, so a rewrite or a backend's base path can
// lead another route to the backend URLs that a route protects. Detours takes sample requests of each protected
// endpoint, works backwards from their backend URLs to other requests, and routes those. Every detour that it reports
// exists, but it may miss some.
func Detours(api *config.API) []reader.Detour {
	s := &detourSearch{api: api, reported: map[[2]int]bool{}, probes: maxProbes}
	if !s.readMappings() {
		return nil
	}

	var err error
	if s.routes, err = route.NewGuardedTable(routesOf(api.Endpoints)); err != nil {
		return nil
	}
	isClosed := func(r route.Route) bool { return api.Endpoints[r.Index].Closed }
	if s.open, err = route.NewGuardedTable(slices.DeleteFunc(routesOf(api.Endpoints), isClosed)); err != nil {
		return nil
	}

	s.sampleResults()
	unprotected := &config.Endpoint{
		Access:  &config.Access{},
		Plugins: config.EndpointPlugins{ForwardAuth: &config.ForwardAuth{Enabled: new(false)}},
	}
	for i := range api.Endpoints {
		e := &api.Endpoints[i]
		// A closed catch-all only says that the other routes are the whole API.
		isClosedCatchAll := e.Closed && e.Pattern == "/**"
		if s.probes <= 0 || s.mappings[i] == nil || isClosedCatchAll {
			continue
		}
		if api.Lacks(unprotected, e) != "" {
			s.searchAround(i)
		}
	}
	return s.found
}

type detourSearch struct {
	api *config.API
	// open is like routes, but lacks the closed endpoints.
	routes, open *route.Table
	// mappings is indexed like the endpoints, and holds nil for those that respond themselves. distinct lists each
	// mapping once.
	mappings, distinct []*mapping
	// results holds sample results of the rewrites.
	results  []string
	found    []reader.Detour
	reported map[[2]int]bool
	probes   int
}

// mapping is how one or more endpoints turn the client's path into a backend URL.
type mapping struct {
	// bases holds each target's host and base path.
	bases []string
	// rule and inverse are nil without a rewrite. fixed is the literal beginning of its results.
	rule    *rewrite.Rewrite
	inverse *rewrite.Inverse
	fixed   string
	// prefix is the literal beginning of the first endpoint's pattern.
	prefix string
}

// readMappings reports whether two different paths can have the same backend URL at all.
func (s *detourSearch) readMappings() bool {
	type key struct {
		bases string
		rule  config.URIRewrite
	}
	api := s.api
	known := map[key]*mapping{}
	s.mappings = make([]*mapping, len(api.Endpoints))
	for i := range api.Endpoints {
		e := &api.Endpoints[i]
		if e.Plugins.Mock != nil && !e.Closed {
			continue
		}

		bases := basesOf(api.Proxy(e))
		k := key{strings.Join(bases, " "), *cmp.Or(e.Plugins.URIRewrite, api.Plugins.URIRewrite, &config.URIRewrite{})}
		if known[k] == nil {
			known[k] = newMapping(bases, k.rule, e.Pattern)
			s.distinct = append(s.distinct, known[k])
		}
		s.mappings[i] = known[k]
	}

	if len(s.distinct) == 1 {
		return s.distinct[0].rule != nil
	}
	return len(s.distinct) > 1
}

// basesOf identifies each target by its virtual host, address and base path.
func basesOf(backend *config.HTTPProxy) (bases []string) {
	for _, t := range backend.Servers() {
		if u, err := url.Parse(reader.SameServer(t.URL)); err == nil {
			bases = append(bases, backend.Host+"@"+u.Host+strings.TrimRight(u.Path, "/"))
		}
	}
	return bases
}

func newMapping(bases []string, from config.URIRewrite, pattern string) *mapping {
	m := &mapping{bases: bases, prefix: literalPrefix(pattern, "{*?"), fixed: literalPrefix(from.RewriteURI, "{%?")}
	if rule, err := rewrite.Compile(from.URIPattern, from.RewriteURI); err == nil {
		m.rule = rule
		m.inverse, _ = rule.Inverse() // without one, sources still has other guesses
	}
	return m
}

// literalPrefix returns the whole segments that precede the first special character, without a trailing slash.
func literalPrefix(pattern, special string) string {
	if i := strings.IndexAny(pattern, special); i >= 0 {
		return pattern[:max(0, strings.LastIndexByte(pattern[:i], '/'))]
	}
	return pattern
}

// apply returns the path that follows the backend's base path, or false if the request would be rejected.
func (m *mapping) apply(path string) (string, bool) {
	if m.rule == nil {
		return path, true
	}
	out, matched, err := m.rule.Append(nil, []byte(path))
	if !matched {
		return path, true
	}
	path, _, _ = strings.Cut(string(out), "?")
	return path, err == nil
}

// sources guesses the client paths that lead to a path at the backend.
func (m *mapping) sources(path string) []string {
	list := []string{path}
	if m.inverse == nil {
		return list
	}
	if source, ok := m.inverse.Source(path); ok {
		list = append(list, source)
	}
	// The rule may leave a part of the path open that the route spells out.
	if rest, ok := strings.CutPrefix(path, m.fixed); ok {
		list = append(list, m.prefix+rest)
	}
	return list
}

func (s *detourSearch) sampleResults() {
	for _, m := range s.distinct {
		if m.inverse == nil {
			continue
		}
		if result, ok := m.apply(m.inverse.Sample()); ok {
			s.results = append(s.results, result)
		}
	}
}

// protectedRequest is a sample request of a protected endpoint.
type protectedRequest struct {
	endpoint     int
	method, path string
	// via is the request's mapping, and base is the entry of via.bases that it goes to.
	via  *mapping
	base string
}

// searchAround looks for detours around one endpoint.
func (s *detourSearch) searchAround(protected int) {
	e := &s.api.Endpoints[protected]
	pattern := s.routes.Pattern(protected)
	methods := []string{e.Method}
	if e.Method == config.AnyMethod {
		methods = []string{"GET", "POST", "PUT", "PATCH", "DELETE"}
	}

	paths := samplesOf(pattern)
	for _, path := range s.results { // a rewrite may lead to just a few of the endpoint's paths
		s.probes--
		if s.probes > 0 && pattern.Match(path) {
			paths = append(paths, path)
		}
	}

	for _, path := range paths {
		for _, method := range methods {
			if at, found := s.routes.Find(method, path); !found || at != protected {
				continue
			}

			via := s.mappings[protected]
			if wider, found := s.open.Find(method, path); e.Closed && found { // where the request would have gone
				via = cmp.Or(s.mappings[wider], via)
			}
			for _, base := range via.bases {
				s.probe(protectedRequest{endpoint: protected, method: method, path: path, via: via, base: base})
			}
		}
	}
}

// samplesOf returns paths that match a pattern, with words and numbers of segments that suit the usual rewrites.
func samplesOf(p *route.Pattern) (paths []string) {
	for _, word := range []string{"x", "1"} {
		for _, depth := range []int{1, 2, 0} {
			if path := p.SampleWith(word, depth); !slices.Contains(paths, path) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

// probe records a detour for each less protected endpoint that can reach the request's backend URL.
func (s *detourSearch) probe(sample protectedRequest) {
	forwarded, ok := sample.via.apply(sample.path)
	if !ok {
		return
	}

	backendURL := sample.base + forwarded
	protected := &s.api.Endpoints[sample.endpoint]
	for _, m := range s.distinct {
		for _, base := range m.bases {
			s.probes--
			if s.probes < 0 {
				return
			}
			want, ok := strings.CutPrefix(backendURL, base)
			if !ok || !strings.HasPrefix(want, "/") {
				continue
			}

			for _, path := range m.sources(want) {
				at, found := s.routes.Find(sample.method, path)
				if !found || s.mappings[at] != m || s.reported[[2]int{at, sample.endpoint}] {
					continue
				}
				if got, ok := m.apply(path); !ok || got != want {
					continue
				}
				through := &s.api.Endpoints[at]
				isLessProtected := s.api.Lacks(through, protected) != ""
				if !isLessProtected || s.routes.Ambiguous(sample.method, path, at) || s.isIntended(sample, at, base) {
					continue
				}

				s.found = append(s.found, reader.Detour{
					Method:        sample.method,
					Path:          path,
					ProtectedPath: sample.path,
					Through:       through,
					Protected:     protected,
				})
				s.reported[[2]int{at, sample.endpoint}] = true
			}
		}
	}
}

// isIntended recognizes the usual ways of closing a detour, which would otherwise count as detours themselves.
func (s *detourSearch) isIntended(sample protectedRequest, through int, base string) bool {
	m := s.mappings[through]
	protected := &s.api.Endpoints[sample.endpoint]
	prefix := literalPrefix(s.api.Endpoints[through].Pattern, "{*?") + "/"
	if !protected.Closed {
		// /old/admin/** guards a part of /old/**, and doesn't mean that the backend has paths below /old.
		rewritten, _ := m.apply(sample.path)
		return sample.via.rule == nil && prefix != "/" && strings.HasPrefix(sample.path, prefix) && rewritten != sample.path
	}

	// A route or rewrite that spells out the closed paths is meant to be the only way to them.
	closed, _ := sample.via.apply(literalPrefix(protected.Pattern, "{*?") + "/")
	if closed == "/" {
		return false
	}
	closedURL := sample.base + closed
	spelled, _ := m.apply(prefix)
	return strings.HasPrefix(base+spelled, closedURL) || strings.HasPrefix(base+m.fixed+"/", closedURL)
}
