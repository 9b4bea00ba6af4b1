package native

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// This file finds the routes through which a tool call could reach an MCP server without passing its tool list.

// reach describes a set of backend URLs that an endpoint can forward requests to.
type reach struct {
	// server is the backend's host and port, and base is its own path.
	server, base string
	// path is the folded path at the backend, or what all such paths begin with if isPrefix is set.
	path     string
	isPrefix bool
	// rewritten is set if the path comes from a rewrite rather than from the client.
	rewritten bool
}

// The literal part of a path ends at a variable or wildcard, and also at percent-encoding or a path parameter, which
// backends interpret in different ways.
const (
	patternSpecials  = "{*?%;"
	templateSpecials = "{%;"
)

// reaches returns where an endpoint's requests can go. A rewrite adds to this, since it may not match every request.
func reaches(api *config.API, e *config.Endpoint) (all []reach) {
	if e.Closed || e.Plugins.Mock != nil {
		return nil
	}
	rewrite := e.Plugins.URIRewrite
	if rewrite == nil {
		rewrite = api.Plugins.URIRewrite
	}

	for _, t := range api.Proxy(e).Servers() {
		u, err := url.Parse(t.URL)
		if err != nil {
			continue
		}

		server := strings.ToLower(u.Host)
		server = strings.TrimSuffix(server, ":80")
		server = strings.TrimSuffix(server, ":443")
		r := reach{server: server, base: strings.TrimRight(u.Path, "/")}
		all = append(all, r.below(e.Pattern, patternSpecials))
		r.rewritten = true
		if rewrite != nil {
			to, _, _ := strings.Cut(rewrite.RewriteURI, "?")
			all = append(all, r.below(to, templateSpecials))
		}
	}
	return all
}

// below completes a reach with a pattern or template, which is literal up to the first of the special characters.
func (r reach) below(pattern, special string) reach {
	if i := strings.IndexAny(pattern, special); i >= 0 {
		pattern = pattern[:i]
		r.isPrefix = true
	}

	segments := strings.FieldsFunc(r.base+pattern, func(c rune) bool { return c == '/' })
	r.path = strings.ToLower(strings.Join(segments, "/"))
	if r.path != "" && (!r.isPrefix || strings.HasSuffix(pattern, "/")) {
		r.path += "/"
	}
	return r
}

// overlaps reports whether requests to two different endpoints could have the same backend URL. If both forward the
// client's path to the same base, the router keeps their patterns apart, except for what only backends treat alike.
// For example, /** never gets a request for /mcp, whereas /MCP may be the same path to the backend.
func (r reach) overlaps(other reach) bool {
	if r.server != other.server {
		return false
	}
	forwardAlike := r.base == other.base && !r.rewritten && !other.rewritten
	if forwardAlike && (r.isPrefix || other.isPrefix) {
		return false
	}
	return r.includes(other.path) || other.includes(r.path)
}

func (r reach) includes(path string) bool {
	if r.isPrefix {
		return strings.HasPrefix(path, r.path)
	}
	return path == r.path
}

// checkMCPBypass reports the MCP routes whose backend path is also reachable through an endpoint without mcp.
func (p *parser) checkMCPBypass(routes []*settings) {
	routes = slices.DeleteFunc(slices.Clone(routes), func(s *settings) bool { return s.template.Plugins.MCP == nil })
	if len(routes) == 0 || !p.Problems.Empty() {
		return
	}
	if len(routes) > config.MaxMCPRoutes {
		p.Fail(routes[config.MaxMCPRoutes].Value, "is one of %d routes with mcp, but an API can have at most %d",
			len(routes), config.MaxMCPRoutes)
		return
	}

	api := p.model
	guarded := make([][]reach, len(routes))
	for i, s := range routes {
		e := s.template
		e.Pattern = s.pattern
		guarded[i] = reaches(api, &e)
	}

	for i := range api.Endpoints {
		e := &api.Endpoints[i]
		if e.Plugins.MCP != nil {
			continue
		}
		for _, r := range reaches(api, e) {
			if onlyReads(e.Method) && r.isPrefix { // tool calls are POST requests, so a route such as GET /** is harmless
				continue
			}
			for j, s := range routes {
				if slices.ContainsFunc(guarded[j], r.overlaps) {
					hint := ""
					if r.rewritten && r.isPrefix {
						hint = "; if its rewrite only adds a prefix, put it in the backend's URL instead"
					}
					p.Fail(s.get("mcp").Value, "could be bypassed through %s, which can reach the same backend "+
						"path; give that route mcp too, serve: false, or another backend%s",
						source.Shorten(e.ID(), source.MaxShown), hint)
					guarded[j] = nil
				}
			}
		}
	}
}

func onlyReads(method string) bool {
	return method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions
}

// bypassesMCP reports whether a route without mcp, which takes some requests from the given MCP route, would forward
// tool calls to its server.
func (p *parser) bypassesMCP(winner, mcp *settings) bool {
	servers := reaches(p.model, &mcp.template)
	return !onlyReads(winner.method) && slices.ContainsFunc(reaches(p.model, &winner.template), func(r reach) bool {
		return slices.ContainsFunc(servers, func(o reach) bool { return r.server == o.server })
	})
}
