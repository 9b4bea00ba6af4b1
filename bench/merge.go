package bench

import (
	"cmp"
	"slices"

	"github.com/tollgate/tollgate/bench/report"
)

// Merge replaces every scenario in stored that the later run has measured, including its peers' results, and records
// where the new results came from.
func Merge(stored, later *report.Run) {
	update := report.Update{Began: later.Began, Commit: later.Commit, Command: later.Command}
	for i := range later.Results {
		update.Scenarios = union(update.Scenarios, []string{later.Results[i].Scenario})
	}

	replaced := func(scenario string) bool { return slices.Contains(update.Scenarios, scenario) }
	stored.Results = slices.DeleteFunc(stored.Results, func(r report.Result) bool { return replaced(r.Scenario) })
	stored.Results = append(stored.Results, later.Results...)

	order := scenarioNames()
	slices.SortStableFunc(stored.Results, func(a, b report.Result) int {
		return cmp.Compare(slices.Index(order, a.Scenario), slices.Index(order, b.Scenario))
	})

	for i := range stored.Updates {
		stored.Updates[i].Scenarios = slices.DeleteFunc(stored.Updates[i].Scenarios, replaced)
	}
	stored.Updates = slices.DeleteFunc(stored.Updates, func(u report.Update) bool { return len(u.Scenarios) == 0 })
	stored.Updates = append(stored.Updates, update)
	stored.Missing = union(stored.Missing, later.Missing)
}
