package kong

import (
	"reflect"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
)

// This file closes what a route with a shorter path would take otherwise, although Kong sends it elsewhere
// or asks for credentials.

// beginnings closes paths that only begin like that of a route, as /admin-old does like /admin. Kong sends
// them to this route. Here, a route with a shorter path would take them, and may let in others.
func (f *file) beginnings(all router, list []*site, closed []location, traits map[*route]*traits) {
	at := map[location]*site{} // nil for the closed ones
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

// sameEffect tells whether two rules let in the same clients, and send the same request to the same backend.
func sameEffect(a, b *routePath, traits map[*route]*traits) bool {
	keepsPath := func(r *routePath) bool { return !r.route.strip || strings.Trim(r.path, "/") == "" }
	return traits[a.route] != nil && reflect.DeepEqual(traits[a.route], traits[b.route]) && a.route.service == b.route.service &&
		a.route.preserveHost == b.route.preserveHost && keepsPath(a) && keepsPath(b)
}

// has tells whether the site has an endpoint with a pattern.
func (s *site) has(pattern string) bool {
	return slices.ContainsFunc(s.endpoints, func(e endpoint) bool { return e.pattern == pattern })
}

// guards are the plugins that decide who gets in.
var guards = []string{catalog.PluginAPIKey, catalog.PluginJWT, catalog.PluginIPACL}

// hide has a document refuse the paths of places below that are closed, or that let in others. With
// public URLs, nobody finds them here. But each document also has the URL /KEY/, where they would be open.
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

// needed leaves out closed places at which no other one would take the requests.
func needed(closed []location, list []*site) []location {
	return slices.DeleteFunc(closed, func(c location) bool {
		return !slices.ContainsFunc(list, func(s *site) bool {
			wild, isWild := strings.CutPrefix(s.host, "*")
			return (s.host == c.host || isWild && strings.HasSuffix(c.host, wild)) && strings.HasPrefix(c.prefix+"/", s.prefix+"/")
		})
	})
}

// notFound are the plugins of an endpoint that nobody finds.
func notFound() map[string]any {
	return map[string]any{catalog.PluginMock: map[string]any{"statusCode": 404, "body": ""}}
}

func closedResponse() map[string]any {
	return map[string]any{"statusCode": 503, "headers": map[string]any{"Content-Type": "text/plain"}, "body": "This route was not converted.\n"}
}
