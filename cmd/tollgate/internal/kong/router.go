package kong

import (
	"math/bits"
	"regexp"
	"slices"
	"strings"

	endpoints "github.com/tollgate/tollgate/proxy/route"
)

// routePath is a route of Kong with one of its paths. Kong looks at each path alone.
type routePath struct {
	route *route
	// path is how requests begin; empty: they all match. With regex, the expression counts.
	path  string
	regex *regexp.Regexp
}

// attribute is something of a request that a route asks for. The greater one decides first.
type attribute uint

const (
	byMethod attribute = 1 << iota
	byPath
	byHost
)

// router selects a route as Kong does: https://developer.konghq.com/gateway/traffic-control/routing.
// The route that asks for the most attributes comes first.
type router []*routePath

func newRouter(routes []*route) router {
	var list router
	for _, r := range routes {
		if len(r.paths) == 0 {
			list = append(list, &routePath{route: r})
		}
		for _, p := range r.paths {
			if p.regex != nil || plainPath.MatchString(p.text) {
				list = append(list, &routePath{r, p.text, p.regex})
			}
		}
	}
	slices.SortStableFunc(list, compareRules)
	return list
}

func (r *routePath) asks() (a attribute) {
	if len(r.route.hosts) > 0 {
		a |= byHost
	}
	if r.path != "" {
		a |= byPath
	}
	if len(r.route.methods) > 0 {
		a |= byMethod
	}
	return a
}

// compareRules is negative if a comes before b.
func compareRules(a, b *routePath) int {
	prefer := func(first, second bool) int {
		switch {
		case first == second:
			return 0
		case first:
			return -1
		}
		return 1
	}
	x, y := a.asks(), b.asks()
	if n := bits.OnesCount(uint(y)) - bits.OnesCount(uint(x)); n != 0 {
		return n
	}
	if x != y {
		return int(y) - int(x)
	}
	if n := prefer(!a.route.wildcard(), !b.route.wildcard()); n != 0 {
		return n
	}
	if n := prefer(a.regex != nil, b.regex != nil); n != 0 {
		return n
	}
	if n := b.route.regexPriority - a.route.regexPriority; a.regex != nil && n != 0 {
		return int(n)
	}
	if n := len(b.path) - len(a.path); n != 0 {
		return n
	}
	if a.route.created != 0 && b.route.created != 0 {
		return int(a.route.created - b.route.created)
	}
	return 0
}

// find returns the rule for a request; nil if there is none. host is one of those that the conversion
// publishes.
func (list router) find(host, path, method string) *routePath {
	for _, r := range list {
		if r.route.isAt(host) && r.matches(path) && r.route.takes(method) {
			return r
		}
	}
	return nil
}

// preferred returns the rule that Kong prefers for the requests of an expression's endpoint.
func (list router) preferred(r *routePath, at location, pattern, method string) *routePath {
	compiled, err := endpoints.Compile(pattern)
	if err != nil {
		return r // nobody accepts the document
	}
	path := at.prefix + compiled.Sample()
	for _, other := range list {
		// A longer path has a place of its own.
		if other.route.isAt(at.host) && other.route.takes(method) && other.matches(path) && (other.regex != nil || strings.HasPrefix(at.prefix+"/", other.path)) {
			return other
		}
		if other == r {
			break
		}
	}
	return r
}

// withoutExpressions returns the rules without a regular expression.
func (list router) withoutExpressions() router {
	return slices.DeleteFunc(slices.Clone(list), func(r *routePath) bool { return r.regex != nil })
}

func (r *routePath) matches(path string) bool {
	if r.regex != nil {
		at := r.regex.FindStringIndex(path)
		return at != nil && at[0] == 0
	}
	return strings.HasPrefix(path, r.path)
}

// methods are those that a route without methods takes here.
var methods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}

func (r *route) takes(method string) bool {
	return len(r.methods) == 0 || slices.Contains(r.methods, method)
}

// isAt tells whether clients find the route at a host.
func (r *route) isAt(host string) bool { return slices.Contains(r.locations, host) }

func (r *route) wildcard() bool {
	return slices.ContainsFunc(r.hosts, func(h string) bool { return strings.Contains(h, "*") })
}
