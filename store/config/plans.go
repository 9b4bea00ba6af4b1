package config

import (
	"maps"
	"slices"
)

// Grants holds the scopes that an API or product gives to its own consumers. Each list is sorted.
type Grants struct {
	// All is granted to every consumer. Only products have it.
	All []string `json:",omitempty"`
	// Plans holds the additional scopes of the consumers on a plan.
	Plans map[string][]string `json:",omitempty"`
}

// Has reports whether the consumers on a plan have a scope.
func (g Grants) Has(plan, scope string) bool {
	return slices.Contains(g.All, scope) || slices.Contains(g.Plans[plan], scope)
}

// For returns the sorted scopes of the consumers on a plan.
func (g Grants) For(plan string) []string {
	scopes := slices.Concat(g.All, g.Plans[plan])
	slices.Sort(scopes)
	return slices.Compact(scopes)
}

// Equal reports whether both grant the same scopes in the same way.
func (g Grants) Equal(other Grants) bool {
	return slices.Equal(g.All, other.All) && maps.EqualFunc(g.Plans, other.Plans, slices.Equal)
}

// PlanNames returns the sorted names of the plans that make a difference to the API's or product's own consumers. That
// excludes plans which only a token's planClaim can select.
func (a *API) PlanNames() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(a.Grants.Plans)), maps.Keys(a.KeyLifetime.Plans))
	for _, limit := range a.AllLimits() {
		if limit.PlanClaim != "" {
			continue
		}
		for _, plan := range limit.Plans {
			names = append(names, plan.Name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}
