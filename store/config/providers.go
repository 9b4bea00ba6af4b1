package config

import (
	"cmp"
	"slices"
	"strings"
)

// DefaultModelFrom is where a request names its model, unless UsageCost.ModelFrom says otherwise.
const DefaultModelFrom = "/model"

// HasProviders reports whether the targets are providers, which serve the gateway's account rather than the client's.
func (p *HTTPProxy) HasProviders() bool {
	return slices.ContainsFunc(p.Targets, func(t Target) bool { return t.Models != nil || t.Limits != nil || t.RequestHeaders != nil })
}

// FailsOver reports whether each request tries the targets in order.
func (p *HTTPProxy) FailsOver() bool {
	return p.Balance == InOrder && len(p.Targets) > 1 || p.HasProviders()
}

// RoutesByModel reports whether the model that a request names decides its target.
func (p *HTTPProxy) RoutesByModel() bool {
	return slices.ContainsFunc(p.Targets, func(t Target) bool { return t.Models != nil })
}

// HasCaps reports whether any target has limits.
func (p *HTTPProxy) HasCaps() bool {
	return slices.ContainsFunc(p.Targets, func(t Target) bool { return t.Limits != nil })
}

// ModelName reports whether the target serves a model, and returns its name there. An exact entry wins, followed by
// the longest matching pattern.
func (t *Target) ModelName(model string) (name string, served bool) {
	if name, exact := t.Models[model]; exact || t.Models == nil {
		return cmp.Or(name, model), true
	}
	best := ""
	for pattern := range t.Models {
		if (len(pattern) > len(best) || len(pattern) == len(best) && pattern < best) && matches(pattern, model) {
			best = pattern
		}
	}
	return cmp.Or(t.Models[best], model), best != ""
}

// MayServe reports whether the target serves any of the models that a pattern with * wildcards matches.
func (t *Target) MayServe(pattern string) bool {
	for own := range t.Models {
		if overlap(own, pattern) {
			return true
		}
	}
	return t.Models == nil
}

// overlap reports whether some name matches both patterns. If both have a wildcard, only their ends can rule that out.
func overlap(a, b string) bool {
	x, y := strings.Split(a, "*"), strings.Split(b, "*")
	if len(x) == 1 || len(y) == 1 {
		return matches(a, b) || matches(b, a)
	}
	endX, endY := x[len(x)-1], y[len(y)-1]
	return (strings.HasPrefix(x[0], y[0]) || strings.HasPrefix(y[0], x[0])) && (strings.HasSuffix(endX, endY) || strings.HasSuffix(endY, endX))
}

// CappedTargets returns the targets that have limits, once per name, because targets with the same name share their
// counters.
func (d *API) CappedTargets() (targets []*Target) {
	seen := map[string]bool{}
	add := func(p *HTTPProxy) {
		for i := 0; p != nil && i < len(p.Targets); i++ {
			if t := &p.Targets[i]; t.Limits != nil && !seen[t.Name] {
				seen[t.Name], targets = true, append(targets, t)
			}
		}
	}
	add(d.Plugins.HTTPProxy)
	for i := range d.Endpoints {
		add(d.Endpoints[i].Plugins.HTTPProxy)
	}
	return targets
}
