package native

import (
	"cmp"

	"github.com/tollgate/tollgate/store/config/source"
)

// warnOfDetours warns if a rewrite or a backend's base path lets requests reach the backend paths of a protected route
// through another route.
func (p *parser) warnOfDetours(base *settings) {
	if p.Opts.Detours == nil || !p.Problems.Empty() {
		return
	}

	short := func(s string) string { return source.Shorten(s, source.MaxShown) }
	reported := map[[2]string]bool{}
	for _, d := range p.Opts.Detours(p.model) {
		pair := [2]string{d.Through.RouteID(), d.Protected.RouteID()}
		if reported[pair] {
			continue
		}
		reported[pair] = true

		through, protected := p.declared[pair[0]], p.declared[pair[1]]
		at := cmp.Or(
			through.get("rewrite"), protected.get("rewrite"), base.get("rewrite"),
			through.get("backend"), protected.get("backend"), base.node,
		)
		bypassed := p.model.Lacks(d.Through, d.Protected)
		p.Warn(at.Value, "lets %s %s reach the same backend path as %s, and so bypass %s on %s, "+
			"because %s serves it; protect that path too, or close it with serve: false",
			d.Method, short(d.Path), short(d.ProtectedPath), bypassed, p.routeName(pair[1]), p.routeName(pair[0]))
	}
}

// routeName describes the route with the given ID for a message.
func (p *parser) routeName(id string) string {
	switch shown := source.Shorten(id, source.MaxShown); {
	case p.declared[id] != nil:
		return "the route " + shown
	case p.spec != nil:
		return "the operation " + shown
	}
	return "the implicit catch-all " + catchAll
}
