package kong

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
)

// location is a host and a path prefix made of whole segments. Each location is served by one spec.
type location struct{ host, prefix string }

// endpoint is a pattern within a location, with the plugins for each method.
type endpoint struct {
	pattern string
	methods map[string]map[string]any
}

// site is the converted configuration for a location.
type site struct {
	location
	owner     *routePath
	domain    map[string]any // API-level plugins
	proxy     map[string]any // API-level HTTP_PROXY
	endpoints []endpoint
	https     bool
}

// unknownPath is a path suffix that no route matches specifically.
const unknownPath = "/\x01"

// prefixOf returns the prefix of a route path's location. If the path is a regular expression, it also returns
// the pattern, or false if the expression has no equivalent.
func (r *routePath) prefixOf() (prefix string, p *pattern, ok bool) {
	if r.regex == nil {
		return strings.TrimRight(r.path, "/"), nil, true
	}
	made, ok := patternOf(r.path)
	return made.prefix, &made, ok
}

// sites returns the converted sites, and the locations that must be blocked.
func (f *file) sites(opts *Options) (list []*site, closed []location) {
	routes := f.enabledRoutes()
	traits := f.traitsOfAll(routes, opts)
	all := newRouter(routes)
	byURL := func(a, b location) int { return strings.Compare(a.host+a.prefix, b.host+b.prefix) }
	for _, at := range slices.SortedFunc(maps.Keys(all.locations()), byURL) {
		if s := f.siteAt(at, all, traits); s != nil {
			list = append(list, s)
		} else {
			closed = append(closed, at)
		}
	}
	for _, r := range routes {
		if r.rejection != "" {
			f.report.add(rejected, r.subject, "%s", r.rejection)
		}
	}
	f.beginnings(all, list, closed, traits)
	for _, s := range list {
		s.hide(list, closed)
	}
	return list, closed
}

// enabledRoutes returns the routes whose service is not disabled.
func (f *file) enabledRoutes() (list []*route) {
	for _, r := range f.routes {
		if r.service != nil && !r.service.flag("enabled", true) {
			f.report.add(missing, r.subject, "the service is disabled, so that Kong does not know the route")
			continue
		}
		list = append(list, r)
	}
	return list
}

// traitsOfAll converts the plugins of every route that has not already been rejected.
func (f *file) traitsOfAll(routes []*route, opts *Options) map[*route]*traits {
	all := map[*route]*traits{}
	for _, r := range routes {
		if r.rejection == "" {
			r.rejection = r.service.rejection
		}
		if r.rejection == "" {
			all[r] = f.traitsOf(r, opts)
			r.rejection = all[r].rejection
		}
	}
	return all
}

// locations returns all locations, and rejects routes whose expression has no equivalent.
func (list router) locations() map[location]bool {
	locations := map[location]bool{}
	for _, r := range list {
		prefix, _, ok := r.prefixOf()
		if !ok && r.route.rejection == "" {
			r.route.rejection = "nothing is like the regular expression " + r.path + ": write the endpoints by hand"
		}
		for _, host := range r.route.locations {
			locations[location{host, prefix}] = true
		}
	}
	return locations
}

// siteAt builds a location's site, or returns nil if the location must be blocked.
func (f *file) siteAt(at location, all router, traits map[*route]*traits) *site {
	s := &site{location: at}
	var above []*routePath // expressions from shorter prefixes that also match here
	blocked, differ := false, false
	for _, r := range all {
		if r.regex == nil || !r.route.isAt(at.host) {
			continue
		}
		prefix, p, ok := r.prefixOf()
		part, here := p.below(at.prefix)
		if !here {
			continue
		}
		changes := prefix == at.prefix || slices.ContainsFunc(methods, func(m string) bool {
			other := all.withoutExpressions().find(at.host, at.prefix+unknownPath, m)
			return r.route.takes(m) && (other == nil || !sameEffect(r, other, traits))
		})
		switch {
		case !ok && changes:
			blocked = true
			f.report.add(rejected, "http://"+at.host+at.prefix, "all routes there are closed, because they would get requests of %s", r.route.subject)
		case ok && prefix == at.prefix:
			s.endpoints = append(s.endpoints, f.expressions(s, r, part, all, traits)...)
		case ok:
			above, differ = append(above, r), differ || changes
		}
	}
	if blocked {
		return nil
	}
	f.remainder(s, all, traits)
	if s.owner == nil {
		return nil
	}
	if differ {
		var first []endpoint
		for _, r := range above {
			_, p, _ := r.prefixOf()
			part, _ := p.below(at.prefix)
			made := f.expressions(s, r, part, all, traits)
			if first = append(first, made...); part.whole && part.rest == "/**" {
				first = append(first, f.exactly(s, r, made[0], all, traits))
			}
		}
		s.endpoints = append(first, s.endpoints...)
	}
	return s
}

// exactly takes the endpoint for a regular expression and derives the endpoint for the location's own path. If
// Kong prefers a literal path for some HTTP methods, those are left for file.remainder to handle.
func (f *file) exactly(s *site, r *routePath, e endpoint, all router, traits map[*route]*traits) endpoint {
	exact := endpoint{"/", map[string]map[string]any{}}
	for m, plugins := range e.methods {
		if first := all.preferred(r, s.location, e.pattern, m); first.regex != nil {
			exact.methods[m] = plugins
			if plugins[config.PluginMock] == nil && !first.route.strip {
				exact.methods[m] = f.withoutSlash(first, s.prefix, plugins, traits[first.route])
			}
		}
	}
	return exact
}

// expressions returns the endpoint for a regular expression at a site. It adds a second endpoint if another
// expression could capture the same requests.
func (f *file) expressions(s *site, r *routePath, p pattern, all router, traits map[*route]*traits) []endpoint {
	list := []endpoint{f.expression(s, r, p, all, traits)}
	others := slices.ContainsFunc(all, func(other *routePath) bool { return other.regex != nil && other != r && other.route.isAt(s.host) })
	if end, ok := p.ending(); ok && others {
		list = append(list, f.expression(s, r, end, all, traits))
	}
	return list
}

// expression builds the endpoint for a regular expression at a site, following whichever route Kong prefers. If
// that route was rejected, the endpoint blocks requests so that they cannot fall through to another route.
func (f *file) expression(s *site, r *routePath, p pattern, all router, traits map[*route]*traits) endpoint {
	e := endpoint{or(p.rest, "/"), map[string]map[string]any{}}
	for _, m := range methods {
		if !r.route.takes(m) {
			continue
		}
		first := all.preferred(r, s.location, e.pattern, m)
		plugins, ok := map[string]any(nil), false
		if first.route.rejection == "" {
			plugins, ok = f.adopt(s, first, traits[first.route], m)
		}
		if ok && first.regex != nil && first.route.strip {
			_, own, _ := first.prefixOf()
			part, _ := own.below(s.prefix)
			if plugins[config.PluginURIRewrite], ok = part.rewrite(); !ok {
				first.route.rejection = "nothing can strip the path " + first.path + ": set strip_path to false, or write a URI_REWRITE"
			}
		}
		if !ok {
			plugins = map[string]any{config.PluginMock: closedResponse()}
		}
		e.methods[m] = plugins
	}
	return e
}

// remainder adds a location's catch-all endpoint, which sends each method where Kong would.
func (f *file) remainder(s *site, all router, traits map[*route]*traits) {
	e, exact := endpoint{"/**", map[string]map[string]any{}}, endpoint{"/", map[string]map[string]any{}}
	plain, differ := all.withoutExpressions(), false
	for _, m := range methods {
		r := plain.find(s.host, s.prefix+unknownPath, m)
		if r == nil || r.route.rejection != "" {
			continue
		}
		if plugins, ok := f.adopt(s, r, traits[r.route], m); ok {
			e.methods[m], exact.methods[m] = plugins, plugins
			if own := f.withoutSlash(r, s.prefix, plugins, traits[r.route]); own != nil {
				exact.methods[m], differ = own, true
			}
		}
	}
	if len(e.methods) > 0 {
		s.endpoints = append(s.endpoints, e)
	}
	if differ {
		s.endpoints = append(s.endpoints, exact)
	}
}

// withoutSlash returns the plugins for the location's own path. They keep the gateway from appending a slash,
// because many backends treat the result as a different path. It returns nil if appending the slash is correct.
func (f *file) withoutSlash(r *routePath, prefix string, plugins map[string]any, t *traits) map[string]any {
	base := r.baseOf(prefix)
	at := strings.LastIndexByte(base, '/')
	if at < 0 || prefix == "" && r.route.service.slash {
		return nil
	}
	f.report.add(differs, "", "a slash behind the whole path of a route, as in /orders/, does not reach the backend")
	made := maps.Clone(plugins)
	proxy, parent := f.proxyOf(r, base[:at], t), map[string]any{}
	if _, own := plugins[config.PluginHTTPProxy]; own {
		parent = proxy
	}
	for _, name := range []string{"url", "targets"} {
		if proxy[name] != nil {
			parent[name] = proxy[name]
		}
	}
	made[config.PluginHTTPProxy] = parent
	made[config.PluginURIRewrite] = map[string]any{"uriPattern": "/", "rewriteUri": strings.ReplaceAll(base[at:], "%", "%%")}
	return made
}

// adopt returns the endpoint plugins for a route path. The first route path at a location determines the
// API-level plugins. If a later route path needs different API-level plugins, adopt returns false.
func (f *file) adopt(s *site, r *routePath, t *traits, method string) (plugins map[string]any, ok bool) {
	proxy := f.proxyOf(r, r.baseOf(s.prefix), t)
	if s.owner == nil {
		s.owner, s.domain, s.proxy, s.https = r, t.domain, proxy, r.route.httpsOnly
	}
	if !reflect.DeepEqual(s.domain, t.domain) || s.https != r.route.httpsOnly {
		f.report.add(rejected, r.route.subject, "%s http://%s%s: %s has the same URL with other plugins, and a document has one set of them. Give the route a path or a host of its own", method, s.host, s.prefix, s.owner.route.subject)
		return nil, false
	}
	r.route.published = true
	plugins = maps.Clone(t.endpoint)
	if !reflect.DeepEqual(s.proxy, proxy) {
		plugins[config.PluginHTTPProxy] = proxy
	}
	return plugins, true
}

// The code below blocks requests that Kong would send elsewhere or require credentials for, but that in
// Tollgate would fall through to a route with a shorter path.

// beginnings blocks paths that match a route's prefix in the middle of a segment, as /admin-old matches /admin.
// Kong sends such requests to that route, but in Tollgate they would fall through to a route with a shorter
// path, which may be less protected.
func (f *file) beginnings(all router, list []*site, closed []location, traits map[*route]*traits) {
	at := map[location]*site{} // nil for blocked locations
	for _, s := range list {
		at[s.location] = s
	}
	for _, p := range closed {
		at[p] = nil
	}
	above := func(host, path string) *site {
		for i := strings.LastIndexByte(path, '/'); i >= 0; i = strings.LastIndexByte(path[:i], '/') {
			if s, ok := at[location{host, path[:i]}]; ok {
				return s
			}
		}
		return nil
	}
	plain := all.withoutExpressions()
	for _, r := range plain {
		if r.path == "" || strings.HasSuffix(r.path, "/") {
			continue
		}
		f.report.add(differs, "", "the path of a route takes whole segments: /orders takes /orders/7, but not /orders-old, as in Kong")
		for _, host := range r.route.locations {
			s := above(host, r.path)
			if s == nil {
				continue
			}
			e := endpoint{r.path[len(s.prefix):] + "?*/**", map[string]map[string]any{}}
			for _, m := range methods {
				kong, here := plain.find(host, r.path+"\x01", m), plain.find(host, s.prefix+unknownPath, m)
				if kong != nil && here != nil && !sameEffect(kong, here, traits) {
					e.methods[m] = notFound()
				}
			}
			if len(e.methods) > 0 && !s.has(e.pattern) {
				s.endpoints = append(s.endpoints, e)
			}
		}
	}
}

// sameEffect reports whether two route paths admit the same clients and send the same request to the same
// backend.
func sameEffect(a, b *routePath, traits map[*route]*traits) bool {
	keepsPath := func(r *routePath) bool { return !r.route.strip || strings.Trim(r.path, "/") == "" }
	return traits[a.route] != nil && reflect.DeepEqual(traits[a.route], traits[b.route]) && a.route.service == b.route.service &&
		a.route.preserveHost == b.route.preserveHost && keepsPath(a) && keepsPath(b)
}

// has reports whether the site has an endpoint with this pattern.
func (s *site) has(pattern string) bool {
	return slices.ContainsFunc(s.endpoints, func(e endpoint) bool { return e.pattern == pattern })
}

// guards lists the access control plugins.
var guards = []string{config.PluginAPIKey, config.PluginJWT, config.PluginIPACL}

// hide blocks the paths of nested locations that are closed or have different access control. Requests for
// those paths never reach a site through its public URLs. However, every API is also reachable at /KEY/, where
// the paths would be exposed.
func (s *site) hide(list []*site, closed []location) {
	below := func(p location) {
		rest, ok := strings.CutPrefix(p.prefix, s.prefix+"/")
		if !ok || p.host != s.host || s.has("/"+rest+"/**") {
			return
		}
		e := endpoint{"/" + rest + "/**", map[string]map[string]any{}}
		for _, m := range methods {
			e.methods[m] = notFound()
		}
		s.endpoints = append(s.endpoints, e)
	}
	for _, p := range closed {
		below(p)
	}
	for _, other := range list {
		if slices.ContainsFunc(guards, func(g string) bool { return !reflect.DeepEqual(s.domain[g], other.domain[g]) }) {
			below(other.location)
		}
	}
}

// needed drops the closed locations whose requests would not fall through to another site.
func needed(closed []location, list []*site) []location {
	return slices.DeleteFunc(closed, func(c location) bool {
		return !slices.ContainsFunc(list, func(s *site) bool {
			wild, isWild := strings.CutPrefix(s.host, "*")
			return (s.host == c.host || isWild && strings.HasSuffix(c.host, wild)) && strings.HasPrefix(c.prefix+"/", s.prefix+"/")
		})
	})
}

// notFound returns the plugins for an endpoint that always responds with HTTP 404.
func notFound() map[string]any {
	return map[string]any{config.PluginMock: map[string]any{"statusCode": 404, "body": ""}}
}

func closedResponse() map[string]any {
	return map[string]any{"statusCode": 503, "headers": map[string]any{"Content-Type": "text/plain"}, "body": "This route was not converted.\n"}
}
