//go:build !race

package ledger

const clockRules = "../../store/log/clocks/clocks.go"

// sickMutations remove the safeguards against one wrong clock.
var sickMutations = map[string]seededMutation{
	"a term ignores the log's time":   {0, sourceChange{clockRules, "return max(start, logTime)", "return start"}},
	"a term takes the upper median":   {0, sourceChange{clockRules, "sorted[(len(sorted)-1)/2]", "sorted[len(sorted)/2]"}},
	"a leader trusts its fast clock":  {0, sourceChange{clockRules, " && own <= start+Spread", ""}},
	"a leader trusts its slow clock":  {0, sourceChange{clockRules, "own >= start-Spread && ", ""}},
	"any majority counts as agreeing": {0, sourceChange{clockRules, "-sorted[i] <= Spread", "-sorted[i] >= 0"}},
	"a late time is never corrected":  {0, sourceChange{clockRules, "return Late", "return Unconfirmed"}},
}
