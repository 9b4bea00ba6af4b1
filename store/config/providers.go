package config

import (
	"cmp"
	"slices"
)

// DefaultModelFrom is where a request names its model, unless UsageCost.ModelFrom says otherwise.
const DefaultModelFrom = "/model"

// HasProviders reports whether the targets are providers, which serve the gateway's account rather than the client's.
func (p *HTTPProxy) HasProviders() bool {
	return slices.ContainsFunc(p.Targets, func(t Target) bool {
		return t.Models != nil || t.Limits != nil || t.RequestHeaders != nil
	})
}

// FailsOver reports whether each request tries the targets in order.
func (p *HTTPProxy) FailsOver() bool {
	return (p.Balance == InOrder && len(p.Targets) > 1) || p.HasProviders()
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
		if outranks(pattern, best) && matches(pattern, model) {
			best = pattern
		}
	}
	return cmp.Or(t.Models[best], model), best != ""
}

// MayServe reports whether the target serves any of the models that a pattern with * wildcards matches.
func (t *Target) MayServe(pattern string) bool {
	for served := range t.Models {
		if overlap(served, pattern) {
			return true
		}
	}
	return t.Models == nil
}

// CappedTargets returns the targets that have limits, once per name, because targets with the same name share their
// counters.
func (a *API) CappedTargets() (targets []*Target) {
	seen := map[string]bool{}
	add := func(p *HTTPProxy) {
		for i := 0; p != nil && i < len(p.Targets); i++ {
			if t := &p.Targets[i]; t.Limits != nil && !seen[t.Name] {
				seen[t.Name] = true
				targets = append(targets, t)
			}
		}
	}

	add(a.Plugins.HTTPProxy)
	for i := range a.Endpoints {
		add(a.Endpoints[i].Plugins.HTTPProxy)
	}
	return targets
}
