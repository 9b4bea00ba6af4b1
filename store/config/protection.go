package config

import (
	"cmp"
	"slices"
)

// Protection names a setting that keeps requests away from a backend, as the native format spells it.
type Protection string

// The kinds of protection.
const (
	ByClosing     Protection = "serve: false"
	ByAuth        Protection = "auth"
	ByScopes      Protection = "scopes"
	ByForwardAuth Protection = "forwardAuth"
	ByPreCheck    Protection = "preCheck"
)

// Lacks returns a protection of the other endpoint that a request to e need not pass, or "" if there is none.
func (a *API) Lacks(e, other *Endpoint) Protection {
	switch {
	case e.Closed:
		return ""
	case other.Closed:
		return ByClosing
	}

	wanted := a.ways(other)
	for _, given := range a.ways(e) {
		hasCredentials := func(w Way) bool { return given.Needs.Has(w.Needs) }
		hasScopes := func(w Way) bool {
			sameHolder := given.Needs.Has(WithToken) == w.Needs.Has(WithToken)
			return hasCredentials(w) && !slices.ContainsFunc(w.Scopes, func(s string) bool {
				return !sameHolder || !slices.Contains(given.Scopes, s)
			})
		}

		if !slices.ContainsFunc(wanted, hasCredentials) {
			return ByAuth
		}
		if !slices.ContainsFunc(wanted, hasScopes) {
			return ByScopes
		}
	}

	if url := a.forwardAuthURL(other); url != "" && url != a.forwardAuthURL(e) {
		return ByForwardAuth
	}
	if check := other.Plugins.PreAPI; check != nil && (e.Plugins.PreAPI == nil || e.Plugins.PreAPI.URL != check.URL) {
		return ByPreCheck
	}
	return ""
}

// ways returns the sets of credentials that an endpoint admits. For a public endpoint, that is the empty set.
func (a *API) ways(e *Endpoint) []Way {
	switch {
	case e.Access == nil:
		return []Way{{Needs: a.Plugins.Credentials()}}
	case e.Access.Optional || len(e.Access.Ways) == 0:
		return []Way{{}}
	}
	return e.Access.Ways
}

func (a *API) forwardAuthURL(e *Endpoint) string {
	if f := cmp.Or(e.Plugins.ForwardAuth, a.Plugins.ForwardAuth); f != nil && f.IsEnabled() {
		return f.URL
	}
	return ""
}
