package native

import (
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/openapi"
	"github.com/tollgate/tollgate/store/config/source"
)

// This file finds the ways in which a request could escape a route that was meant to protect or count it.

// foreignWildcard matches the wildcards of Go's ServeMux and of AWS, which here would be ordinary variables.
var foreignWildcard = regexp.MustCompile(`\{(\$|[^{}:]*(\.\.\.|\+))\}`)

// foreignVariable matches a variable as Express and Rails spell it.
var foreignVariable = regexp.MustCompile(`/:([A-Za-z_]\w*)`)

// checkPatterns checks the routes that are served as patterns, and compares those that overlap.
func (p *parser) checkPatterns(routes []*settings, compared map[comparison]bool) {
	for _, s := range routes {
		if found := foreignWildcard.FindString(s.pattern); found != "" {
			p.Fail(s.Value, "%s would match exactly one segment; write ** for the rest of the path, or nothing to end it",
				source.Shorten(found, source.MaxShown))
		} else if found := foreignVariable.FindStringSubmatch(s.pattern); found != nil {
			p.Fail(s.Value, ":%s would match only itself; for a variable, write {%[1]s}",
				source.Shorten(found[1], source.MaxShown))
		}
	}
	p.checkTwins(routes)

	if p.Opts.Overlaps == nil || !p.Problems.Empty() || !slices.ContainsFunc(routes, (*settings).restricts) {
		return
	}
	patterns := make([]config.Endpoint, len(routes))
	for i, s := range routes {
		patterns[i] = config.Endpoint{Method: s.method, Pattern: s.pattern}
	}
	for _, o := range p.Opts.Overlaps(patterns) {
		p.compare(routes[o.Winner], routes[o.Loser], compared)
	}
}

// checkTwins warns if a route lacks an access key of the route that would have taken its requests had it not been
// declared: the same pattern with or without a trailing slash, or GET instead of HEAD.
func (p *parser) checkTwins(routes []*settings) {
	byPattern := map[string][]*settings{}
	for _, s := range routes {
		pattern := strings.TrimSuffix(s.pattern, "/")
		byPattern[pattern] = append(byPattern[pattern], s)
	}

	for _, s := range routes {
		for _, twin := range byPattern[strings.TrimSuffix(s.pattern, "/")] {
			sameMethods := s.method == twin.method || s.method == config.AnyMethod || twin.method == config.AnyMethod
			differsBySlash := s.pattern != twin.pattern && sameMethods
			isHeadOfGet := s.method == http.MethodHead && twin.method == http.MethodGet
			isTwin := differsBySlash || isHeadOfGet
			lacks := slices.IndexFunc(accessKeys, func(key string) bool { return twin.get(key) != nil && s.get(key) == nil })
			if isTwin && lacks >= 0 && !s.template.Closed {
				p.Warn(s.Value, "doesn't set %s as the route %s does, although many backends treat the two alike",
					accessKeys[lacks], source.Shorten(twin.key, source.MaxShown))
				break
			}
		}
	}
}

// checkVariables warns about operations that a protected route doesn't name, but whose variables match paths
// below it. For example, GET /{page} also serves /admin, whatever the route /admin/** says.
func (p *parser) checkVariables(routes []*settings, operations []openapi.Operation) {
	routes = slices.DeleteFunc(slices.Clone(routes), func(s *settings) bool {
		guards := s.template.Closed || slices.ContainsFunc(accessKeys, func(key string) bool {
			return s.get(key) != nil && !s.get(key).is(none) && s.get(key).text != none
		})
		return !guards || s.pattern == catchAll || !strings.HasSuffix(s.pattern, catchAll)
	})
	if len(routes) == 0 || p.Opts.Overlaps == nil || !p.Problems.Empty() {
		return
	}

	var patterns []config.Endpoint
	for _, s := range routes {
		patterns = append(patterns, config.Endpoint{Method: s.method, Pattern: s.pattern})
	}
	for _, op := range operations {
		if strings.ContainsAny(op.Path, "{*?") {
			patterns = append(patterns, config.Endpoint{Method: op.Method, Pattern: op.Path})
		}
	}

	warned := map[int]bool{}
	for _, o := range p.Opts.Overlaps(patterns) {
		r, op := min(o.Winner, o.Loser), max(o.Winner, o.Loser)
		isRouteAndOperation := r < len(routes) && op >= len(routes)
		if isRouteAndOperation && !warned[r] && !Names(routes[r].pattern, patterns[op].Pattern) {
			warned[r] = true
			p.Warn(routes[r].Value, "doesn't apply to the operation %s, which also matches some of these paths; "+
				"if that matters, give the operation a route too",
				source.Shorten(patterns[op].ID(), source.MaxShown))
		}
	}
}

// A route doesn't inherit from a wider one, so a narrower route that lacks one of these keys escapes the wider
// route's setting. That is an error for the keys that control access, and a warning for those that count.
var (
	accessKeys  = []string{"auth", "scopes", "forwardAuth", "preCheck"}
	countedKeys = []string{"limits", "concurrency", "cost"}
)

func (s *settings) restricts() bool {
	return s.template.Closed || s.get("mcp") != nil || slices.ContainsFunc(s.all(), func(n *node) bool {
		return slices.Contains(accessKeys, n.key) || slices.Contains(countedKeys, n.key)
	})
}

// comparison identifies a key that has been reported as missing from a route.
type comparison struct {
	winner *settings
	key    string
}

// compare checks a route that takes some requests from another.
func (p *parser) compare(winner, loser *settings, reported map[comparison]bool) {
	if winner.template.Closed {
		return
	}
	if loser.template.Closed {
		p.warnOfReopening(winner, loser, reported)
	}
	p.checkEscapedKeys(winner, loser, reported)
}

// warnOfReopening warns if a route seems to serve the requests of a closed one by accident.
func (p *parser) warnOfReopening(winner, loser *settings, reported map[comparison]bool) {
	// A literal exception to a closed route is intended, but one through a variable may not be.
	id := comparison{winner, "serve"}
	if !reported[id] && strings.HasSuffix(loser.pattern, catchAll) && !Names(loser.pattern, winner.pattern) {
		reported[id] = true
		p.Warn(winner.Value, "also serves some paths below the closed route %s", source.Shorten(loser.key, source.MaxShown))
	}

	// A route for any method is rarely meant as an exception to one that closes a single method.
	id = comparison{winner, loser.method}
	closingRoute := loser.method + " " + winner.pattern
	reopensMethod := winner.method == config.AnyMethod && loser.method != config.AnyMethod
	if reopensMethod && p.declared[closingRoute] == nil && !reported[id] {
		reported[id] = true
		p.Warn(winner.Value, `reopens %s requests that the route %s closes, because routes inherit only from the `+
			`API; add "%s: {serve: false}", or give that route other settings if they should be served`,
			loser.method, source.Shorten(loser.key, source.MaxShown), source.Shorten(closingRoute, source.MaxShown))
	}
}

// checkEscapedKeys reports the loser's keys that don't apply to the requests that the winner takes.
func (p *parser) checkEscapedKeys(winner, loser *settings, reported map[comparison]bool) {
	for _, n := range loser.all() {
		id := comparison{winner, n.key}
		if winner.get(n.key) != nil || reported[id] {
			continue
		}

		name := source.Shorten(loser.key, source.MaxShown)
		hasLimits := n.key != "cost" && slices.Contains(countedKeys, n.key) && len(n.all()) > 0
		isExempt := n.key == "limits" && winner.template.Free
		switch {
		case n.key == "scopes" && winner.get("auth") != nil && isOpen(winner.requirement.access): // auth: none says it already
			continue
		case n.key == "mcp" && p.bypassesMCP(winner, loser):
			p.conflict(winner.Value, "takes requests from the route %s, so tool calls could bypass its mcp; "+
				"set mcp here too, or serve: false",
				name)
		case slices.Contains(accessKeys, n.key):
			p.conflict(winner.Value, "takes requests from the route %s, which sets %s, "+
				"but routes inherit only from the API; set %s here too, or serve: false",
				name, n.key, n.key)
		case n.key == "cost" && loser.template.Plugins.UsageCost != nil:
			p.Warn(winner.Value, "takes requests from the route %s, whose cost won't apply to them; set cost here too", name)
		case n.key == "limits" && winner.get("mcp") != nil && len(n.all()) > 0:
			p.Warn(winner.Value, "takes requests from the route %s, whose limits won't count them; "+
				"move the limits to the API if they should",
				name)
		case hasLimits && !isExempt:
			p.Warn(winner.Value, "takes requests from the route %s, whose %s won't count them; "+
				"set %s here too, or move them to the API",
				name, n.key, n.key)
		default:
			continue
		}
		reported[id] = true
	}
}
