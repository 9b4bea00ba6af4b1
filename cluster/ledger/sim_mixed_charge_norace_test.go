//go:build !race

package ledger

import (
	"testing"

	"github.com/tollgate/tollgate/store/testutil/mutate"
)

// TestChargeCanFail removes one rule at a time from package charge, which the mixed schedules must detect.
func TestChargeCanFail(t *testing.T) {
	var mutants []mutate.Mutant
	for name, m := range chargeMutations {
		m.file = "../../store/charge/" + m.file
		mutants = append(mutants, simMutant(name, intact, mixedSeeds+m.showsAt, m.sourceChange))
	}
	mutate.Run(t, mutants)
}

var chargeMutations = map[string]seededMutation{
	"a challenge counts by its status": {9, sourceChange{
		"finish.go", "status = unlistedStatus", ""}},
	"an estimate is ignored": {0, sourceChange{
		"charge.go", "r.Units = c.estimate", ""}},
	"a reported cost is ignored": {0, sourceChange{
		"charge.go", "c.cost = units", ""}},
	"a variable cost isn't reserved": {0, sourceChange{
		"needs.go", "n.awaitsCost() || n.Request.Provisional", "n.Request.Provisional"}},
	"a variable cost is charged before the response": {0, sourceChange{
		"hold.go", "if !h.needs.awaitsCost() {", "if true {"}},
	"the first stage can't return its units": {420, sourceChange{
		"needs.go", " || slices.ContainsFunc(otherStage, isEnforced)", ""}},
	"a cap's waiter can't return its units": {0, sourceChange{
		"needs.go", "n.commitAt = hasResponse", ""}},
	"units are charged before the last wait": {0, sourceChange{
		"charge.go", "milestone < c.commitAt", "false"}},
	"a waiter keeps its units": {0, sourceChange{
		"charge.go", "h.cancel()", ""}},
	"a waiter keeps its payment": {339, sourceChange{
		"hold.go", "(waive)\n\th.pay(0)", "(waive)"}},
	"returned units aren't taken again": {0, sourceChange{
		"charge.go", "h.returned = true", ""}},
	"a rejected request stays counted": {165, sourceChange{
		"finish.go", "awaitsReadmission, outcome == OverOwnLimit", "awaitsReadmission"}},
	"a refunded request leaves the bill twice": {0, sourceChange{
		"hold.go", "h.receipt.ClearRefunded(h.provisional)", ""}},
	"a queued request is billed": {0, sourceChange{
		"charge.go", "c.holds[i].postpone()", "_ = i"}},
	"a request that leaves the queue isn't billed": {0, sourceChange{
		"hold.go", "h.endPostponement()", ""}},
	"an unserved request is billed": {0, sourceChange{
		"hold.go", "h.receipt.Void(h.units)", ""}},
	"an unserved request is paid": {0, sourceChange{
		"hold.go", "h.pay(0)\n\th.receipt", "h.pay(cost)\n\th.receipt"}},
	"an unserved request keeps a cost that was never reported": {713, sourceChange{
		"finish.go", "c.metered || (", "("}},
	"an undelivered request keeps its cost": {713, sourceChange{
		"finish.go", "undelivered && c.canWaive()", "undelivered && false"}},
	"a request without capacity matches statuses": {0, sourceChange{
		"finish.go", "h.refundConditional(waiver{cost: true})", ""}},
	"a request that no target took is served": {0, sourceChange{
		"charge.go", "c.state = admitting\n\tc.holds[atTarget]", "c.holds[atTarget]"}},
	"limits ignore the status": {0, sourceChange{
		"finish.go", "h.conditional.Release(status, c.Standings)", ""}},
	"a balance ignores the status": {0, sourceChange{
		"finish.go", "h.pay(0)", ""}},
	"a request without a response is free": {0, sourceChange{
		"finish.go", "status == NoStatus || ", ""}},
	"an abandoned request is free": {0, sourceChange{
		"finish.go", "(outcome == Abandoned &&", "(false &&"}},
	"a stream ignores its status": {0, sourceChange{
		"finish.go", "c.applyStatus(outcome, status)\n\tc.Reach", "c.Reach"}},
	"a stream is settled before it ends": {0, sourceChange{
		"finish.go", "c.state = finished\n\treturn stream", "return stream"}},
}
