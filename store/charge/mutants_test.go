package charge

import (
	"testing"

	"github.com/tollgate/tollgate/store/testutil/mutate"
)

// TestScenariosCanFail removes the rules that the ledger's simulation can't observe, or that only MCP, LLMs and moved
// consumers need. TestChargeCanFail in package ledger removes the others.
func TestScenariosCanFail(t *testing.T) {
	var mutants []mutate.Mutant
	for _, m := range []struct{ name, file, is, becomes string }{
		{"a fixed cost stays reserved", "hold.go", "if !h.needs.awaitsCost() {", "if false {"},
		{"a count waits for the cost", "hold.go", "h.counted = h.reserved.Split()", ""},
		{"two meters report a cost", "charge.go", "return !c.reported", "return true"},
		{"an allowance is charged in the queue", "charge.go", "c.commitAt = max(c.commitAt, HasSlot)", ""},
		{"an allowance isn't reserved for the queue", "charge.go", "if payer.HasAllowance &&", "if false &&"},
		{"reserved counts are postponed", "hold.go", "case h.provisional:\n", ""},
		{"a reserved cost is postponed", "hold.go", "Postpone(0)", "Postpone(h.units)"},
		{"a request ends while it is postponed", "finish.go", "c.EndQueue()", ""},
		{"a rejected request keeps its reserved cost", "finish.go",
			"h.refund(waiver{cost: c.metered})", "h.refund(waiver{})"},
		{"a shared limit's rejection is never counted", "finish.go", "h.refund(waiver{cost: c.metered})", "h.cancel()"},
		{"a per-caller rejection is counted", "finish.go", "if v.ByCaller {", "if false {"},
		{"a rejection matches statuses", "hold.go", "h.refundConditional(waive)", ""},
		{"a challenge is a failed login", "finish.go", "status = unlistedStatus", ""},
		{"a message reserves its tool's cost", "charge.go",
			"c.estimate > 0 && needs.pricing != PerMessage", "c.estimate > 0"},
		{"a message is charged its tool's cost", "hold.go", "h.needs.pricing == PerMessage", "false"},
		{"a tool is charged its message's cost", "charge.go",
			"needs.pricing != PerMessage || c.reserved == 0", "true"},
		{"a skipped target keeps its reservation", "charge.go", "c.holds[atTarget].settle(0, false)", ""},
		{"a waiter is logged with its cost", "finish.go", "c.free = c.state == waiting", ""},
		{"a stage that fails open is asked forever", "charge.go", "c.holds[needs.position].returned = false", ""},
		{"a waiter can't return what it has waited for", "charge.go", "if h.returned { //", "if false { //"},
		{"a waiter keeps what it has waited for", "finish.go", "awaitsReadmission || h.returned", "false"},
		{"a moved consumer is asked again", "charge.go", "c.holds[afterMove].wasAsked()", "false"},
		{"a moved consumer pays its budget twice", "charge.go", " && needs.position == afterAuth", ""},
		{"a moved consumer is counted twice by the API", "needs.go", "n.Request.Owner = \"\"", ""},
		{"a balance doesn't wait for the status", "hold.go", "if h.payment != nil &&", "if false &&"},
		{"a response overtakes its refund", "charge.go", "c.returns = v.Returns", ""},
		{"a free status is logged with its cost", "finish.go", "c.free = true", ""},
		{"a provoked error reports no cost", "finish.go", "c.cost = uint64(c.reserved)", ""},
		{"a stream keeps its count reserved", "finish.go", "c.Reach(hasResponse)", ""},
		{"an LLM request is counted for each attempt", "needs.go", "!countsEachAttempt(n.Limits)", "true"},
		{"the usage page reserves its units", "needs.go", "r.Handler != UsagePage", "true"},
	} {
		mutants = append(mutants, mutate.Mutant{
			Name:    m.name,
			Changes: []mutate.Change{{File: m.file, Is: m.is, Becomes: m.becomes}},
			Search:  mutate.Search{Test: "TestScenarios", Seeds: uint64(len(scenarios))},
		})
	}
	mutate.Run(t, mutants)
}
