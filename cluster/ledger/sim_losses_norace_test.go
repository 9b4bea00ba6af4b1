//go:build !race

package ledger

import (
	"testing"

	"github.com/tollgate/tollgate/store/testutil/mutate"
)

const (
	quotaLosses    = "../../store/quota/loss.go"
	quotaWriteOffs = "../../store/quota/writeoff.go"
)

// lossMutations remove the rules that bound, list and refund what a limit loses with a node.
var lossMutations = map[string]seededMutation{
	"a lease on dollars has no bound": {7, sourceChange{
		"../../store/quota/lease.go", "want = min(want, c.maxDollarLease(s)-c.window.leasedTo(h))", ""}},
	"a report doesn't say that it is about dollars": {7, sourceChange{
		"dollars.go", "return p.dollars &&", "return false &&"}},
	"a long request looks like a failure": {13, sourceChange{
		"reservation.go", "p.rule.RefundsLosses()", "false"}},
	"a long lease looks like a failure": {211, sourceChange{
		quotaLosses, "l.deadline(&s.terms) > now", "false"}},
	"a failed node's reservations are not listed": {6, sourceChange{
		quotaLosses, "return l.units, l.reserved", "return l.units, 0"}},
	"a lease that was written off is not refunded": {2, sourceChange{
		quotaWriteOffs, "c.window.windowID, l.units)", "c.window.windowID, 0)"}},
	"caps are always refunded": {6, sourceChange{
		quotaLosses, "IsCap() && !caps", "IsCap() && false"}},
	"refunded reservations stay listed": {2, sourceChange{
		quotaLosses, "l.reserved -= reserved", ""}},
	"a refunded window keeps rejecting": {196, sourceChange{
		quotaLosses, "c.reopen(s)", ""}},
	"a refunded reservation is returned again": {14, sourceChange{
		quotaLosses, "entry.refundedReservations += reserved", ""}},
	"a refunded request is free": {14, sourceChange{
		quotaLosses, "r.Over += refunded - unused", "_ = unused"}},
	"what a refunded lease has served is free": {17, sourceChange{
		quotaLosses, "w.used += spentRefunded", ""}},
	"a refunded lease is renewed": {34, sourceChange{
		quotaBooks, "return c.reportsWriteOff(s, h, r)", "return false"}},
	"unspent dollars stay lost when their holder returns": {96, sourceChange{
		quotaLosses, "r.Dollars && w.phase != Exhausted", "false"}},
}

// TestLossesCanFail checks that TestLossSimulation detects each of lossMutations.
func TestLossesCanFail(t *testing.T) {
	var mutants []mutate.Mutant
	for name, m := range lossMutations {
		mutant := simMutant(name, intact, m.showsAt, m.sourceChange)
		mutant.Search.Test = "TestLossSimulation"
		mutants = append(mutants, mutant)
	}
	mutate.Run(t, mutants)
}
