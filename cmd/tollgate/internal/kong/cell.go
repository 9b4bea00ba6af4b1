package kong

import (
	"cmp"
	"net/url"
	"regexp/syntax"
	"slices"
	"strings"

	native "github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/store/config"
)

// cell is the set of paths for which Tollgate's router picks one pattern of a site.
type cell struct {
	pattern
	text   string
	probes []sample
	// actions has an entry for each of the site's methods.
	actions []action
	// rivals holds the other cells that might take some of the probes if this one had no route.
	rivals map[*cell]bool
}

// sample is a probe, and what the model says about it.
type sample struct {
	path string
	hits []hit
}

// action is what a native route does. The zero value responds with HTTP 404.
type action struct {
	route *route
	forwarding
	closed *closure
	// excess names the working routes whose requests are closed too.
	excess []string
}

// forwarding says how the backend's path is derived: by appending the rest of the request path to base, or by
// a rewrite.
type forwarding struct{ base, from, to string }

// key is the same for actions that behave alike.
func (a action) key() string {
	switch {
	case a.closed != nil:
		return "closed"
	case a.route != nil:
		return a.route.policy.id + " " + a.base + " " + a.from + " " + a.to
	}
	return ""
}

// otherMethod stands for the methods that no route names.
const otherMethod = "OTHER"

// divide works out a site's cells and their actions.
func (l *layout) divide(s *site) {
	matchers := collect(s.host, l.router.along(s.host, s.prefix+"/"), s.matchers)
	s.methods = methodsOf(matchers)
	s.requireSlash = l.needsSlash(s)
	letters, candidates, programs := s.probeInputs(matchers)

	if closed := l.failed[s.location]; closed != nil {
		s.closeAll(candidates[0], closed)
		return
	}

	sampled := l.sample(s, letters, candidates, programs)
	if !sampled {
		var subjects set
		subjects.add(mapped(matchers, func(m *matcher) string { return m.route.subject })...)
		s.closeAll(candidates[0], &closure{
			subject: subjects.String(),
			reason:  "these routes overlap in too many ways to check. Use .* only at the end of a regular expression",
		})
		return
	}

	s.cells = slices.DeleteFunc(s.cells, func(c *cell) bool { return c.probes == nil && c.text != "/**" })
	for _, c := range s.cells {
		for _, method := range s.methods {
			outcomes := mapped(c.probes, func(p sample) outcome { return choose(p.hits, method) })
			c.actions = append(c.actions, s.merge(c, outcomes))
		}
	}
}

// probeInputs returns the alphabet for a site's probes, the patterns that may become cells, beginning with the
// catch-all, and the automata for Kong's paths and the children's prefixes.
func (s *site) probeInputs(matchers []*matcher) (letters []letter, candidates []pattern, programs []*syntax.Prog) {
	candidates = []pattern{{segments: []segment{anySegments}}, {}}
	contested := slices.ContainsFunc(matchers, func(m *matcher) bool { return m.path.regex != nil })
	letters = slices.Clone(alphabet)

	for _, m := range matchers {
		if m.path.selective {
			letters = slices.Concat(alphabet, encodedReserved)
		}
		programs = append(programs, m.path.program)
		candidates = append(candidates, s.project(contested, m.path.patterns...)...)
	}

	for _, child := range s.children {
		p := prefixPath(child.prefix + "/")
		programs = append(programs, p.program)
		if child.requireSlash {
			candidates = append(candidates, s.project(false, p.patterns[1:]...)...)
		}
	}
	return letters, candidates, programs
}

// closeAll replaces a site's cells with a closed catch-all.
func (s *site) closeAll(catchAll pattern, closed *closure) {
	s.methods = []string{otherMethod}
	s.requireSlash = false
	s.cells = []*cell{{pattern: catchAll, text: catchAll.String(), actions: []action{{closed: closed}}}}
}

func methodsOf(matchers []*matcher) []string {
	var all set
	for _, m := range matchers {
		if len(m.methods) > 0 {
			all.add(methods...)
			all.add(m.methods...)
		}
	}
	return append(slices.DeleteFunc(all.items, func(m string) bool { return m == "TRACE" || m == "CONNECT" }), otherMethod)
}

// needsSlash reports whether Kong treats a site's prefix differently with and without a trailing slash, which
// the site's routes can't tell apart.
func (l *layout) needsSlash(s *site) bool {
	bareHits := l.router.hits(s.host, cmp.Or(s.prefix, "/"))
	slashHits := l.router.hits(s.host, s.prefix+"/")
	return s.prefix != "" && slices.ContainsFunc(methodsOf(l.router.along(s.host, s.prefix+"/")), func(method string) bool {
		without := choose(bareHits, method)
		with := choose(slashHits, method)
		if without.served() && with.served() {
			if without.route.policy.URI == "" {
				without.upstream = strings.TrimSuffix(without.upstream, "/") + "/"
			}
			return !without.sameAs(with.hit)
		}
		onlyClosedWithout := without.closed != nil && with.closed == nil
		return without.served() || with.served() || onlyClosedWithout
	})
}

// project returns the parts of patterns that apply within the site, each with its twin if a trailing slash
// matters. A pattern that ends with ** loses to any that doesn't, so if the site is contested by regular
// expressions, it also gets a version without.
func (s *site) project(contested bool, patterns ...pattern) (list []pattern) {
	for _, p := range patterns {
		p, ok := p.below(s.prefix)
		if !ok {
			continue
		}

		if p.open() {
			list = append(list, p)
			if !contested {
				continue
			}
			p = p.exact()
		}
		list = append(list, p, p.twin())
	}
	return list
}

// sample creates a cell for each valid pattern, and hands it the probes that Tollgate's router sends there.
func (l *layout) sample(s *site, letters []letter, candidates []pattern, kong []*syntax.Prog) bool {
	var routes []native.Route
	var programs []*syntax.Prog
	known := map[string]*cell{}
	s.cells = nil
	for _, p := range candidates {
		text := p.String()
		if c := known[text]; c != nil {
			c.tail = c.tail && p.tail
		} else if _, err := native.Compile(text); err == nil && len(text) <= config.MaxPatternBytes {
			known[text] = &cell{pattern: p, text: text, rivals: map[*cell]bool{}}
			routes = append(routes, native.Route{Pattern: text, Index: len(s.cells)})
			s.cells = append(s.cells, known[text])
			programs = append(programs, p.program(s.prefix))
		}
	}

	elsewhere := func(path string) bool { return l.serving(s.host, path) != s }
	table, err := native.NewTable(routes)
	probes, ok := explore(s.prefix, letters, kong, programs, elsewhere)
	if err != nil || !ok {
		return false
	}

	add := func(p probe) *cell {
		if elsewhere(p.path) {
			return nil
		}

		decoded, _ := url.PathUnescape(p.path[len(s.prefix):])
		i, _ := table.Find("GET", cmp.Or(decoded, "/")) // the catch-all always matches
		c := s.cells[i]
		c.probes = append(c.probes, sample{p.path, l.router.hits(s.host, p.path)})
		for _, other := range p.patterns {
			rival := s.cells[other]
			c.rivals[rival] = true
			c.rivals[cmp.Or(known[rival.twin().String()], c)] = true
		}
		return c
	}

	if s.prefix != "" {
		add(probe{path: s.prefix})
	}
	for _, p := range probes {
		// One probe shows which route wins, but it takes several to see how a route derives the backend's path.
		c := add(p)
		if !c.tail {
			for _, suffix := range []string{"/", "x", "/y", "/y/z/"} {
				add(probe{path: strings.ReplaceAll(p.path+suffix, "//", "/")})
			}
		}
	}
	return true
}

// merge returns the one action that is right for all of a cell's probes, or else closes it.
func (s *site) merge(c *cell, outcomes []outcome) action {
	var unserved int
	var working set
	var closed *closure
	var first *route
	for _, o := range outcomes {
		if o.served() {
			first = cmp.Or(first, o.route)
		} else if o.closed == nil {
			unserved++
		} else {
			closed = cmp.Or(closed, o.closed)
		}
		if o.matcher != nil && o.route.policy != nil && (o.closed == nil || o.closed.subject != o.route.subject) {
			working.add(o.route.subject)
		}
	}

	hasOtherPolicy := func(o outcome) bool { return o.route.policy.id != first.policy.id }
	switch {
	case unserved == len(outcomes):
		return action{}
	case closed != nil:
		return action{closed: closed, excess: working.items}
	case unserved == 0 && !slices.ContainsFunc(outcomes, hasOtherPolicy):
		if f, ok := s.forwarding(c, outcomes); ok {
			return action{route: first, forwarding: f}
		}
		closed = &closure{
			subject: first.subject,
			reason:  "no rewrite strips exactly what its path matches. Set strip_path to false, or simplify the path",
		}
		if first.policy.URI != "" {
			closed.reason = "no rewrite yields the path in its replace.uri. " +
				"Insert only groups of its regular expression that capture whole segments"
		}
	default:
		closed = &closure{
			subject: first.subject,
			reason:  "no native pattern matches exactly the paths that it wins in Kong. Simplify the regular expressions here",
		}
	}

	if c.tail {
		return action{closed: tailClosure(first.subject)}
	}
	return action{closed: closed, excess: working.items[1:]}
}

func tailClosure(subject string) *closure {
	return &closure{
		subject: subject,
		reason: "Kong also matches a path mid-segment, as /orders matches /orders-old; " +
			"such requests get HTTP 503 rather than reaching another route",
		fringe: true,
	}
}

// forwarding finds a way to give every probe the backend path that Kong would.
func (s *site) forwarding(c *cell, outcomes []outcome) (forwarding, bool) {
	first := outcomes[0]
	if first.route.policy.Respond != nil {
		return forwarding{}, true
	}
	if first.route.policy.URI != "" {
		return s.replacing(c, outcomes)
	}

	fits := func(derive func(rest string) string) bool {
		for i, o := range outcomes {
			if cmp.Or(derive(c.probes[i].path[len(s.prefix):]), "/") != o.upstream {
				return false
			}
		}
		return true
	}

	// Appending is only right if Kong strips nothing below the prefix, whatever a few probes suggest.
	if !slices.ContainsFunc(outcomes, func(o outcome) bool { return o.route.strip && o.matched > len(s.prefix)+1 }) {
		base := strings.TrimSuffix(strings.TrimSuffix(first.upstream, c.probes[0].path[len(s.prefix):]), "/")
		if fits(func(rest string) string { return base + rest }) {
			return forwarding{base: base}, true
		}
	}

	base := strings.TrimSuffix(normalize(first.route.service.path), "/")
	to := strings.ReplaceAll(escapePath(base), "%", "%%")
	// Each rewrite matches any path, because one that didn't match would be forwarded without the base.
	if fits(func(rest string) string { return base + rest[len(strings.TrimSuffix(rest, "/")):] }) {
		if base == "" {
			return forwarding{from: ".*", to: "/"}, true
		}
		return forwarding{from: ".*?(/?)", to: to + "%1"}, true
	}

	for n := 1; n <= len(c.segments); n++ {
		if fits(func(rest string) string { return base + dropSegments(rest, n) }) {
			if base == "" {
				return forwarding{from: strings.Repeat("/*[^/]*", n) + "/?(.*)", to: "/%1"}, true
			}
			return forwarding{from: strings.Repeat("/*[^/]*", n) + "(.*)", to: to + "%1"}, true
		}
	}

	constant := len(c.segments) == 0 && fits(func(string) string { return first.upstream })
	return forwarding{from: ".*", to: strings.ReplaceAll(escapePath(first.upstream), "%", "%%")}, constant
}

func dropSegments(path string, n int) string {
	if parts := strings.SplitN(path, "/", n+2); len(parts) == n+2 {
		return "/" + parts[n+1]
	}
	return ""
}
