package kong

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config/reader"
)

// This file is the model of Kong's router. It follows kong/router/transform.lua for Kong 3, and
// kong/router/traditional.lua for Kong 2. It only sees a request's host, method and path, so where Kong looks at
// more, or its choice is unspecified, the model names every route that might win.

// methods lists the methods that a native route can name.
var methods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}

// matcher is one way to reach a route: one of its paths, or one branch of its expression.
type matcher struct {
	route *route
	// hosts and methods are empty if they match everything. A host may begin or end with *.
	hosts, methods []string
	path           *pathMatcher
	// condition, if set, names something else that the request must satisfy.
	condition string
	rank      rank
}

// certainty says whether a matcher accepts a request.
type certainty uint8

const (
	no certainty = iota
	maybe
	// onPort means that the request must name a port in its Host header, which any client can do.
	onPort
	yes
)

// anyHost stands for the hosts that no route names.
const anyHost = ""

// onHost matches a host, a wildcard that stands for one label, or anyHost.
func (m *matcher) onHost(host string) (c certainty) {
	if len(m.hosts) == 0 {
		return yes
	}

	for _, h := range m.hosts {
		name := withoutPort(h)
		matched := yes
		if name != h {
			matched = onPort
		}

		suffix, leading := strings.CutPrefix(name, "*")
		prefix, trailing := strings.CutSuffix(name, "*")
		switch {
		case name == host, leading && strings.HasSuffix(host, suffix), trailing && strings.HasPrefix(host, prefix):
			c = max(c, matched)
		case host == anyHost && (leading || !mountable(name)), trailing && strings.HasPrefix(host, "*"), isPlaceholder(h):
			c = max(c, maybe)
		}
	}
	return c
}

func withoutPort(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		return name
	}
	return host
}

// mountable reports whether a native URL can have this host.
func mountable(host string) bool {
	u, err := reader.ParsePublicURL("https://" + host)
	return err == nil && u.Host == host
}

// legacyLiteral matches the paths that formats before 3.0 don't treat as regular expressions.
var legacyLiteral = regexp.MustCompile(`^[a-zA-Z0-9.\-_~/%]*$`)

// commonMatcher returns a matcher with what all of a traditional route's paths have in common.
func (r *route) commonMatcher() matcher {
	common := matcher{route: r}
	for _, h := range r.texts("hosts") {
		if isPlaceholder(h) {
			r.close("its host %s is a placeholder: %s", h, fillIn)
		} else {
			h = strings.ToLower(h)
		}
		common.hosts = append(common.hosts, h)
	}

	for _, m := range r.texts("methods") {
		common.methods = append(common.methods, strings.ToUpper(m))
		if isPlaceholder(m) {
			r.invalid("methods", m, "an HTTP method")
		}
	}

	for _, name := range []string{"headers", "snis", "sources", "destinations"} {
		if r.has(name) {
			common.condition = name
		}
	}
	return common
}

func (f *file) matchersOf(r *route) (list []*matcher) {
	if r.has("expression") {
		tokens := expressionToken.FindAllString(r.text("expression"), -1)
		return parseExpression(tokens, matcher{route: r, rank: rank{tier: expressionTier, priority: r.number("priority")}})
	}

	common := r.commonMatcher()
	paths := r.texts("paths")
	if len(paths) == 0 {
		paths = []string{""}
	}

	for _, text := range paths {
		m := common
		expr, isRegex := strings.CutPrefix(text, "~")
		if f.legacy && !legacyLiteral.MatchString(text) {
			isRegex = true
		}

		switch {
		case isPlaceholder(text):
			r.close("its path %s is a placeholder: %s", text, fillIn)
			m.path = unknownPath(text[:placeholders.FindStringIndex(strings.TrimSpace(text))[0]])
		case text != "" && !isRegex && text[0] != '/':
			r.invalid("paths", text, "a path that begins with /, or with ~ for a regular expression")
			continue
		case !isRegex && emptyOrDots.MatchString(normalize(text)):
			r.invalid("paths", text, "a path without empty, . or .. segments")
			continue
		case isRegex:
			m.path = regexPath(expr, !f.legacy)
		default:
			m.path = prefixPath(text)
			if strings.ContainsAny(text, "*{") {
				r.note(notes, "the path %s matches only itself, as in Kong, because it doesn't begin with ~", text)
			}
		}

		m.rank = f.rankOf(r, text, isRegex)
		list = append(list, &m)
		if isRegex && !f.legacy && r.number("regex_priority") < 0 {
			overflowed := m // Kong 3 may turn it into the highest priority
			overflowed.rank = rank{tier: overflowTier}
			overflowed.condition = "a negative regex_priority"
			list = append(list, &overflowed)
		}
	}
	return list
}

var emptyOrDots = regexp.MustCompile(`//|/\.\.?(/|$)`)

// router finds matchers by host and by the literal text with which their paths begin.
type router struct {
	all    []*matcher
	legacy bool
	index  map[indexKey][]*matcher
}

type indexKey struct{ host, literal string }

// These keys of the index find all matchers with a leading wildcard, and those with any text.
const someWildcard, someText = "*", "\x00"

func (f *file) newRouter() *router {
	r := &router{legacy: f.legacy, index: map[indexKey][]*matcher{}}
	for _, route := range f.routes {
		for _, m := range f.matchersOf(route) {
			r.all = append(r.all, m)
			for _, host := range m.indexHosts() {
				for _, key := range []indexKey{{host, m.path.literal}, {host, someText}} {
					r.index[key] = append(r.index[key], m)
				}
			}
		}
	}
	return r
}

// indexHosts returns the hosts under which the router's index lists a matcher.
func (m *matcher) indexHosts() []string {
	var hosts set
	for _, h := range m.hosts {
		h = withoutPort(h)
		if mountable(h) && h[0] == '*' {
			hosts.add(someWildcard)
		}
		hosts.add(h)
	}

	unmountable := func(h string) bool { return h != someWildcard && !mountable(h) }
	if len(m.hosts) == 0 || slices.ContainsFunc(hosts.items, unmountable) {
		return []string{anyHost}
	}
	return hosts.items
}

// collect returns the matchers in the given lists that might accept a host, by descending rank.
func collect(host string, lists ...[]*matcher) (found []*matcher) {
	seen := map[*matcher]bool{}
	for _, m := range slices.Concat(lists...) {
		if !seen[m] && m.onHost(host) != no {
			seen[m] = true
			found = append(found, m)
		}
	}
	slices.SortStableFunc(found, func(a, b *matcher) int { return b.rank.compare(a.rank) })
	return found
}

// lookup returns the matchers that might accept a host, and whose literal text is one of the given strings.
func (r *router) lookup(host string, texts ...string) []*matcher {
	keys := []string{anyHost, cmp.Or(host, someWildcard)}
	for i, c := range host {
		if c == '.' {
			keys = append(keys, "*"+host[i:])
		}
	}

	var lists [][]*matcher
	for _, k := range keys {
		for _, text := range texts {
			if list := r.index[indexKey{k, text}]; list != nil {
				lists = append(lists, list)
			}
		}
	}
	return collect(host, lists...)
}

// along returns the matchers for a host whose literal text is a prefix of path.
func (r *router) along(host, path string) []*matcher {
	prefixes := make([]string, len(path)+1)
	for n := range prefixes {
		prefixes[n] = path[:n]
	}
	return r.lookup(host, prefixes...)
}

// hit is a matcher that might accept a host and path.
type hit struct {
	*matcher
	certainty certainty
	// matched is the length of the path's matching part, and upstream is the path that the backend would get.
	matched  int
	upstream string
}

// hits returns the matchers that might accept a host and a normalized path, by descending rank.
func (r *router) hits(host, path string) (list []hit) {
	for _, m := range r.along(host, path) {
		c := m.onHost(host)
		if m.condition != "" || m.path.unsupported != "" {
			c = maybe
		}
		matched, ok := m.path.match(path)
		if !ok {
			continue
		}

		upstream := r.upstreamPath(m.route, path, matched)
		if pol := m.route.policy; pol != nil && pol.URI != "" {
			upstream = pol.URI.path(m.path, path)
		} else if m.path.unsupported != "" && m.route.strip {
			upstream = "unknown " + m.path.unsupported
		}
		list = append(list, hit{m, c, matched, upstream})
	}
	return list
}

// upstreamPath follows get_upstream_uri_v0 in kong/router/utils.lua.
func (r *router) upstreamPath(route *route, path string, matched int) string {
	if route.service == nil {
		return ""
	}

	base := normalize(route.service.path)
	rest := path[1:]
	if route.strip {
		rest = path[max(matched, 1):]
	}

	trimmed := strings.TrimSuffix(base, "/")
	switch {
	case r.legacy && route.text("path_handling") == "v1" && trimmed == base:
		return base + rest
	case rest != "":
		return trimmed + "/" + strings.TrimPrefix(rest, "/")
	case path == "/":
		return base
	case strings.HasSuffix(path, "/"):
		return trimmed + "/"
	}
	return cmp.Or(trimmed, "/")
}

// outcome is what happens to a request. The zero value means that no route matches.
type outcome struct {
	hit
	closed *closure
}

func (o outcome) served() bool { return o.matcher != nil && o.closed == nil }

// sameAs reports whether it makes no difference which of two working routes serves a request.
func (h hit) sameAs(other hit) bool {
	return h.route.policy.id == other.route.policy.id && (h.upstream == other.upstream || h.route.policy.Respond != nil)
}

// choose picks among the hits for a method. The result is closed unless every possible winner behaves alike.
func choose(hits []hit, method string) outcome {
	var possible []hit
	best := no
	for _, h := range hits {
		if best == yes && h.rank != possible[len(possible)-1].rank {
			break
		}
		if len(h.methods) == 0 || slices.Contains(h.methods, method) {
			possible = append(possible, h)
			best = max(best, h.certainty)
		}
	}
	if best == no {
		return outcome{}
	}

	alike := !slices.ContainsFunc(possible, func(h hit) bool { return h.route.closed != nil || !h.sameAs(possible[0]) })
	if best >= onPort && alike {
		return outcome{hit: possible[0]}
	}

	// Blame the route that is the obstacle, and remember one that might have worked.
	at := max(0, slices.IndexFunc(possible, func(h hit) bool { return h.route.closed != nil || h.certainty != yes }))
	last := possible[len(possible)-1]
	return outcome{last, possible[at].obstacle(last.route)}
}

// obstacle explains why the model can't tell whether this hit or another route serves a request.
func (h hit) obstacle(other *route) *closure {
	c := &closure{subject: h.route.subject}
	switch {
	case h.route.closed != nil:
		return h.route.closed
	case h.condition != "":
		c.reason = "it selects requests by " + h.condition + ", but Tollgate only routes by host, path and method. " +
			"Give the route its own host or path"
	case h.path.unsupported != "":
		c.reason = "its path " + h.path.unsupported + " can't be translated. Write it without look-around, " +
			"word boundaries, percent-encoding or a | outside of parentheses"
	case h.certainty == onPort:
		c.reason = "it differs from " + other.subject + " in the port, which Tollgate ignores. Give the route its own host"
	case h.certainty == maybe:
		c.reason = "a native URL can't match an IP address or every host that a wildcard does. " +
			"List host names in the route, or name them with --host"
	default:
		c.reason = fmt.Sprintf("it has the same priority as %s, so Kong's choice is unspecified. Set regex_priority, "+
			"or remove one of them", other.subject)
	}
	return c
}

var percentEscape = regexp.MustCompile(`%[0-9a-fA-F]{2}`)

// normalize decodes a path as kong/tools/uri.lua does, leaving reserved characters encoded.
func normalize(path string) string {
	if !strings.Contains(path, "%") {
		return path
	}
	return percentEscape.ReplaceAllStringFunc(path, func(escape string) string {
		n, _ := strconv.ParseUint(escape[1:], 16, 8)
		if strings.IndexByte("!*'();:@&=+$,/?%#[]", byte(n)) >= 0 {
			return strings.ToUpper(escape)
		}
		return string([]byte{byte(n)})
	})
}
