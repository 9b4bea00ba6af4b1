package kong

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// location is an API's URL: a host and a path prefix made of whole segments.
type location struct{ host, prefix string }

func (l location) String() string {
	if l.host == anyHost {
		return cmp.Or(l.prefix, "/")
	}
	return "https://" + l.host + l.prefix
}

// site is what one API serves at a location.
type site struct {
	location
	// owner is the route for which the site exists. It is nil if the site only takes tails.
	owner *route
	// matchers holds those whose literal text ends below the prefix, and outside of any child.
	matchers []*matcher
	children []*site

	// requireSlash is true if the parent takes the prefix itself.
	requireSlash bool
	// closedBelow holds patterns for the children that are closed entirely.
	closedBelow []pattern
	// methods has one method of each kind that the site's routes tell apart, ending with otherMethod.
	methods []string
	// cells begins with the catch-all.
	cells []*cell
}

// layout assigns Kong's routes to sites.
type layout struct {
	router *router
	sites  map[location]*site
	// ordered lists the sites by host, with parents before their children.
	ordered []*site
	// failed holds the locations that must be closed entirely.
	failed map[location]*closure
}

// maxSites limits the work for a file in which many routes without hosts meet many hosts.
const maxSites = 100_000

// hosts returns the hosts that get sites.
func (f *file) hosts(r *router) []string {
	var hosts set
	everywhere := false
	for _, m := range r.all {
		for _, h := range m.hosts {
			name := withoutPort(h)
			if name != h {
				m.route.note(different, "the port in a host is ignored")
			}
			if mountable(name) {
				hosts.add(name)
			} else {
				m.route.note(different, "is not served at %s, because a native URL can't have that host", name)
			}
			if strings.HasPrefix(name, "*.") {
				m.route.note(different, "a wildcard matches only one label, so hosts such as a.b%s are not served", name[1:])
			}
			everywhere = everywhere || !mountable(name)
		}

		everywhere = everywhere || len(m.hosts) == 0
		if len(m.hosts) == 0 && f.opts.Hosts != nil {
			f.report.add(different, "", "routes without hosts are only served at %s and at the hosts that other routes name",
				strings.Join(f.opts.Hosts, ", "))
		}
	}

	for _, h := range f.opts.Hosts {
		hosts.add(strings.ToLower(h))
	}
	if everywhere && f.opts.Hosts == nil {
		hosts.items = append(hosts.items, anyHost)
	}

	slices.Sort(hosts.items)
	return hosts.items
}

func newLayout(r *router, hosts []string, failed map[location]*closure) (*layout, error) {
	l := &layout{router: r, sites: map[location]*site{}, failed: failed}
	for _, host := range hosts {
		l.place(host)
		if len(l.sites) > maxSites {
			return nil, fmt.Errorf("needs more than %d URLs, because routes without hosts apply to every host: "+
				"give the routes hosts, or split the file", maxSites)
		}
	}

	l.ordered = slices.SortedFunc(maps.Values(l.sites), func(a, b *site) int {
		return cmp.Or(strings.Compare(a.host, b.host), strings.Compare(a.prefix, b.prefix))
	})
	for _, s := range l.ordered {
		if parent := l.parent(s); parent != nil {
			parent.children = append(parent.children, s)
		}
	}

	for _, s := range slices.Backward(l.ordered) { // a parent must know what its children leave to it
		l.divide(s)
	}
	return l, nil
}

// nearest returns the site with the longest prefix of a path, or nil.
func (l *layout) nearest(host, path string) *site {
	for n := len(path); n >= 0; n = strings.LastIndexByte(path[:n], '/') {
		if s := l.sites[location{host, path[:n]}]; s != nil {
			return s
		}
	}
	return nil
}

func (l *layout) parent(s *site) *site {
	if s.prefix == "" {
		return nil
	}
	return l.nearest(s.host, s.prefix[:strings.LastIndexByte(s.prefix, '/')])
}

// serving returns the site that takes a path, or nil.
func (l *layout) serving(host, path string) *site {
	s := l.nearest(host, path)
	if s != nil && s.prefix == path && s.requireSlash {
		return l.parent(s)
	}
	return s
}

// mount is one of a matcher's patterns, together with the prefix of the site that it asks for.
type mount struct {
	*matcher
	pattern
	prefix string
}

// order sorts the mounts whose prefixes have the same length. A plain path gives the site its name, and a tail never
// does.
func (m mount) order() int {
	switch {
	case m.tail:
		return 2
	case m.path.regex != nil:
		return 1
	}
	return 0
}

// mountsOf returns the matchers' mounts. Shorter prefixes come first, so that longer ones can join them.
func mountsOf(matchers []*matcher) (mounts []mount) {
	for _, m := range matchers {
		for i, p := range m.path.patterns {
			if i > 0 && p.slash && m.path.patterns[i-1].open() && len(p.segments)+1 == len(m.path.patterns[i-1].segments) {
				continue // it only tells /a/ from /a, which needs no API
			}

			prefix := p.directory()
			for !strings.HasPrefix(m.path.literal, prefix) { // such as /v1/0 for /v1.0
				prefix = prefix[:strings.LastIndexByte(prefix, '/')]
			}
			mounts = append(mounts, mount{m, p, prefix})
		}
	}

	slices.SortStableFunc(mounts, func(a, b mount) int {
		return cmp.Or(len(a.prefix)-len(b.prefix), a.order()-b.order())
	})
	return mounts
}

// place creates a host's sites.
func (l *layout) place(host string) {
	matchers := l.router.lookup(host, someText)
	for _, m := range mountsOf(matchers) {
		at := location{host, m.prefix}
		s := l.nearest(host, m.prefix)
		fits := s != nil && (s.location == at || m.tail || joins(m.matcher, s.owner))
		if !fits {
			s = &site{location: at}
			l.sites[at] = s
		}
		if s.owner == nil && s.prefix == m.prefix && !m.tail {
			s.owner = m.route
		}
	}

	for _, m := range matchers {
		directory := m.path.literal[:max(strings.LastIndexByte(m.path.literal, '/'), 0)]
		if s := l.nearest(host, directory); s != nil {
			s.matchers = append(s.matchers, m)
		}
	}
}

// joins reports whether a matcher belongs in the API of a route with a shorter prefix. Each prefix gets its own
// API, unless that would split a counter.
func joins(m *matcher, owner *route) bool {
	if owner == nil || owner.policy == nil || m.route.policy == nil {
		return false
	}
	if owner.service != m.route.service || conflict(owner.policy, m.route.policy) != "" {
		return false
	}
	return m.path.regex != nil || slices.ContainsFunc(m.route.policy.limiters, func(l *limiter) bool {
		return !l.inProduct(owner.policy) && slices.Contains(owner.policy.limiters, l)
	})
}
