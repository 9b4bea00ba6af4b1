package native

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// catchAll is the pattern that matches every path.
const catchAll = "/**"

// settings holds what applies to the requests of one route, or to an API's requests that no route takes.
type settings struct {
	// node is the route or the API. The key, method and pattern are empty for an API.
	*node
	method, pattern string
	// template holds everything that the route's endpoints have in common.
	template    config.Endpoint
	requirement requirement
	// cost is the route's or the API's cost key.
	cost *node
}

func isRouteKey(key string) bool {
	method, _, _ := strings.Cut(key, " /")
	return strings.HasPrefix(key, "/") || (reader.IsMethod(method) && method != key)
}

// splitRouteKey returns the method and pattern of a valid route key.
func splitRouteKey(key string) (method, pattern string) {
	if strings.HasPrefix(key, "/") {
		return config.AnyMethod, key
	}
	method, pattern, _ = strings.Cut(key, " ")
	return method, pattern
}

// checkRouteKey reports whether a key under routes is valid.
func (p *parser) checkRouteKey(m source.Field) bool {
	method, pattern := splitRouteKey(m.Key)
	pattern = strings.TrimSpace(pattern)

	switch {
	case strings.TrimSpace(m.Key) != m.Key:
		p.reject(m.Value, "begins or ends with a space; remove it")
	case isRouteKey(m.Key):
		p.Pattern(m.Value, pattern)
		p.warnOfBareVariable(m)
		return true
	case api.field(m.Key) != nil || route.field(m.Key) != nil:
		p.reject(m.Value, "is not a route; indent it under the route that it belongs to, or move it up to the API")
	case !strings.HasPrefix(pattern, "/"):
		p.reject(m.Value, "must be METHOD /pattern or /pattern, such as GET /items/{id}")
	case reader.IsMethod(strings.ToUpper(method)):
		p.reject(m.Value, "must be spelled %s %s", strings.ToUpper(method), source.Shorten(pattern, source.MaxShown))
	default:
		p.reject(m.Value, "has the method %s, which must be one of %s; for any method, write only %s",
			reader.Quoted(method), strings.Join(reader.Methods, ", "), source.Shorten(pattern, source.MaxShown))
	}
	return false
}

// routes reads the keys that routes can inherit, then the routes, and builds the API's endpoints.
func (p *parser) routes(api *node) {
	p.openSpec(api.get("openapi"))
	base := p.apiSettings(api)

	var routes []*settings
	p.declared = map[string]*node{}
	for _, n := range api.get("routes").all() {
		p.declared[n.key] = n
		routes = append(routes, p.routeSettings(n, base))
	}
	p.checkProviders(append([]*settings{base}, routes...))
	p.shareRewrite(base, routes)

	allFree := isFree(base.cost) && !slices.ContainsFunc(routes, func(r *settings) bool { return !r.template.Free })
	if limits := api.get("limits"); allFree && len(limits.all()) > 0 {
		p.Warn(limits.Value, "count no request, because the API has cost: 0 and no route has another cost")
	}

	if api.get("openapi") == nil {
		p.servePatterns(base, routes)
	} else if p.spec != nil {
		p.serveOperations(base, routes)
	}
	reader.SortEndpoints(p.model.Endpoints)

	p.checkMCPBypass(routes)
	p.warnOfDetours(base)
	p.checkResourceRoute(api.get("auth").get("jwt").get("resource"), routes)
}

// shareRewrite moves the API's rewrite from the endpoints to the API. The model can't switch off an API's rewrite for
// one endpoint, so it stays on the endpoints if a route has rewrite: none.
func (p *parser) shareRewrite(base *settings, routes []*settings) {
	rewrite := base.template.Plugins.URIRewrite
	if rewrite == nil || slices.ContainsFunc(routes, func(r *settings) bool { return r.get("rewrite").is(none) }) {
		return
	}

	p.model.Plugins.URIRewrite = rewrite
	for _, s := range append(routes, base) {
		if s.template.Plugins.URIRewrite == rewrite {
			s.template.Plugins.URIRewrite = nil
		}
	}
}

// apiSettings reads the API's keys that routes can override or add to.
func (p *parser) apiSettings(n *node) *settings {
	plugins := &p.model.Plugins
	plugins.UsageQuota, plugins.Concurrency = p.counters(n, false)
	plugins.ForwardAuth = p.forwardAuth(n.get("forwardAuth"))
	plugins.Validate = p.validate(n.get("validate"))

	s := &settings{node: n, requirement: p.requirement(n.get("auth").get("require"), n.get("scopes"), requirement{})}
	s.template.RateLimitHeaders = new(true)
	p.inheritable(s, true)
	return s
}

// inheritable reads the keys that the model keeps only on endpoints, over the values that s already has.
func (p *parser) inheritable(s *settings, wide bool) {
	e := &s.template
	e.RateLimitHeaders = cmp.Or(s.get("rateLimitHeaders").flag(), e.RateLimitHeaders)
	if n := s.get("preCheck"); n != nil {
		e.Plugins.PreAPI = p.preCheck(n)
	}
	if n := s.get("respond"); n != nil {
		e.Plugins.Mock = p.respond(n)
	}
	if n := s.get("rewrite"); n != nil {
		e.Plugins.URIRewrite = p.rewrite(n, wide)
	}

	if n := s.get("cost"); n != nil {
		s.cost = n
		e.Plugins.UsageCost = p.cost(n, e.Plugins.UsageCost)
		e.Free = isFree(n)
		p.checkCost(n, e.Plugins.UsageCost, p.model.Plugins.UsageQuota)
	}
	if p.model.Plugins.LLM != nil {
		e.Free = e.Plugins.Mock != nil
	}

	e.Plugins.Header = p.headers(s.node, e.Plugins.Header)
}

func (p *parser) routeSettings(n *node, base *settings) *settings {
	s := &settings{node: n, template: base.template, cost: base.cost}
	s.method, s.pattern = splitRouteKey(n.key)
	s.requirement = p.requirement(n.get("auth"), n.get("scopes"), base.requirement)
	p.inheritable(s, strings.ContainsAny(s.pattern, "*?{"))

	e := &s.template
	e.Route = n.key
	e.Closed = n.get("serve").isFalse()
	e.Plugins.ForwardAuth = p.forwardAuth(n.get("forwardAuth"))
	e.Plugins.Validate = p.validate(n.get("validate"))
	if n.get("backend") != nil || hostEntry(n) != nil {
		e.Plugins.HTTPProxy = p.backend(n, p.model.Plugins.HTTPProxy)
	}

	e.Plugins.UsageQuota, e.Plugins.Concurrency = p.counters(n, true)
	p.checkCost(s.cost, e.Plugins.UsageCost, e.Plugins.UsageQuota)
	if e.Free && len(n.get("limits").all()) > 0 {
		cause := "cost: 0"
		if p.model.Plugins.LLM != nil {
			cause = "respond on an API with llm"
		}
		p.conflict(n.get("limits").Value, "can't be combined with %s, which exempts the route from all limits", cause)
	}

	p.mcp(s, base)
	p.checkKeyLimits(s)
	p.checkNarrowPlans(n, "route")
	p.warnOfAnonymous(s)
	return s
}

// warnOfAnonymous warns if a route without authentication counts against a limit that is meant for each customer.
func (p *parser) warnOfAnonymous(s *settings) {
	if !isOpen(s.requirement.access) || s.template.Free || s.template.Closed {
		return
	}

	for _, q := range []*config.UsageQuota{p.model.Plugins.UsageQuota, s.template.Plugins.UsageQuota} {
		if q == nil {
			continue
		}
		if i := slices.IndexFunc(q.Limits, func(l config.Limit) bool { return isIdentity(quota.By(l.By)) }); i >= 0 {
			fix := "to exempt the route, add cost: 0"
			if p.model.Plugins.LLM != nil {
				fix = "require an API key, or give the route a fixed response with respond"
			}
			p.Warn(cmp.Or(s.get("auth"), s.node).Value, "has no authentication but counts against a limit by %s, "+
				"so all anonymous requests share one counter and can exhaust it; %s",
				q.Limits[i].By, fix)
			return
		}
	}
}

// addEndpoint adds an endpoint with the given settings. The access argument is what the endpoint's rule demands,
// before scopes are added.
func (p *parser) addEndpoint(s *settings, method, pattern string, access *config.Access) *config.Endpoint {
	e := s.template
	e.Method = method
	e.Pattern = pattern
	if e.Route == e.ID() {
		e.Route = ""
	}
	if p.definedMethods() != nil {
		e.Access, _ = p.withScopes(access, s.requirement.scopes)
	}
	p.model.Endpoints = append(p.model.Endpoints, e)
	return &p.model.Endpoints[len(p.model.Endpoints)-1]
}

// servePatterns builds the endpoints of an API without an OpenAPI document: one per route, and one for all
// other requests.
func (p *parser) servePatterns(base *settings, routes []*settings) {
	var locations []source.Value
	for _, s := range routes {
		p.addEndpoint(s, s.method, s.pattern, s.requirement.access)
		locations = append(locations, s.Value)
	}
	p.checkPatterns(routes, map[comparison]bool{})
	p.warnOfUnreachable(locations)

	if !slices.ContainsFunc(routes, func(s *settings) bool { return s.key == catchAll }) {
		rest := p.addEndpoint(base, config.AnyMethod, catchAll, base.requirement.access)
		for i, s := range routes {
			e := &p.model.Endpoints[i]
			isPrivileged := slices.ContainsFunc(s.all(), func(n *node) bool { return slices.Contains(privilegeKeys, n.key) })
			e.ExtendsCatchAll = p.model.AllowEncodedSlashes && p.model.Lacks(e, rest) == "" && !isPrivileged
		}
	}
}

// privilegeKeys lists the keys, besides those that control access, with which a route can give its requests something
// that the API's other requests don't get.
var privilegeKeys = []string{"backend", "rewrite", "requestHeaders", "responseHeaders", "cost", "mcp"}

// warnOfUnreachable warns about the endpoints that requests would not reach as intended, given their locations.
func (p *parser) warnOfUnreachable(locations []source.Value) {
	if p.Opts.Endpoints == nil || !p.Problems.Empty() {
		return
	}

	endpoints := p.model.Endpoints
	if p.model.AllowEncodedSlashes {
		endpoints = slices.Clone(endpoints)
		for i := range endpoints {
			endpoints[i].Pattern = strings.ReplaceAll(endpoints[i].Pattern, "%2F", "_2F") // or it would count as unreachable
		}
	}
	for i, hint := range p.Opts.Endpoints(endpoints) {
		if hint != "" {
			p.Warn(locations[i], "%s", hint)
		}
	}
}
