//go:build !race

package ledger

const (
	quotaBooks = "../../store/quota/allowance.go"
	quotaLost  = "../../store/quota/balance_lost.go"
)

// mixedMutations remove the safeguards of guarantees 6 and 7, and others that only mixed plans need.
var mixedMutations = map[string]seededMutation{
	"a silent node never counts as gone": {213, sourceChange{
		quotaLost, " || (s.version >= VersionBudgets && s.sessions[h.node].isSilent(now))", ""}},
	"a node with long requests sends no heartbeat": {33, sourceChange{
		"balance.go", "c.unsettled.Load() > 0", "false"}},
	"an allowance waits for a node that is gone": {404, sourceChange{
		quotaPayer, "p.c.writeOffGone(s)", ""}},
	"the reservations of a node that is gone return to the pool": {80, sourceChange{
		quotaBooks, "w.used += l.units\n", "w.used += l.units - l.reserved\n"}},
	"the reservations of a node that is gone are not listed": {51, sourceChange{
		quotaBooks, "units: l.units, reserved: l.reserved})", "units: l.units})"}},
	"an expired lease is not listed": {22, sourceChange{
		"../../store/quota/counter.go", "s.noteLoss(c, loss{holder: l.holder, units: l.units})", "_ = l"}},
	"losses vanish with their window": {166, sourceChange{
		"../../store/quota/callers.go", "s.noteUnaccounted(c)", "_ = c"}},
	"a late report leaves its units listed": {2, sourceChange{
		"../../store/quota/batch.go", "s.regainLease(h, &r)", ""}},
	"a report just after the window's end leaves its units listed": {33, sourceChange{
		quotaBooks, "c.window.leases = nil", ""}},
	"a lease that was written off is renewed": {640, sourceChange{
		"../../store/quota/batch.go", "slices.Contains(writtenOff, i)", "slices.Contains(writtenOff, -1)"}},
	"units that come back reverse no payment": {35, sourceChange{
		quotaBooks, "b.credit > 0 && len(b.payments) > 0", "false"}},
	"units that come back ignore reserved payments": {51100, sourceChange{
		quotaBooks, "min(rest, s.reservedByPresent(&a))", "0"}},
	"an exhausted allowance ignores units that come back": {907, sourceChange{
		quotaBooks, "c.isOverflow || !c.hasWindowID(s, window)", "true"}},
	"a reversed payment stays in the balance's record": {10, sourceChange{
		quotaBooks, "served: -int64(amount)", "served: 0"}},
	"a reversed payment is missing from the allowance's record": {10, sourceChange{
		quotaBooks, "served: int64(replaced)", "served: 0 * int64(replaced)"}},
	"a refund leaves the allowance's units listed": {22, sourceChange{
		quotaLost, "s.forgetLosses(b)\n\t}\n\treturn amount", "_ = b\n\t}\n\treturn amount"}},
	"a refund leaves the reservations listed": {332, sourceChange{
		quotaLost, "h.refunded += h.units\n\t\t\th.units = 0", ""}},
	"an unserved request uses up the allowance": {35, sourceChange{
		"../../store/quota/batch.go", "r.Served < 0 && r.Waits == 0", "false"}},
	"a queued request stays in the record": {249, sourceChange{
		"corrections.go", "return item.Units(cost) == 0 ||", "return !item.Bulk || item.Units(cost) == 0 ||"}},
	"a queued request stays in the record of a bulk lease": {6, sourceChange{
		"corrections.go", "item.Bulk && l.version < quota.VersionBudgets", "item.Bulk"}},
	"a request that leaves the queue stays undecided": {6, sourceChange{
		"corrections.go", "l.correctWaits(item, -int64(item.Units(cost)))", "_ = item"}},
	"a request that leaves the queue is missing from the record of a bulk lease": {6, sourceChange{
		quotaBulk, "use.Units+use.Resumed", "use.Units"}},
	"a resumed use is merged into the use before it": {6, sourceChange{
		"corrections.go", "void.Resumed == 0 && ", ""}},
	"an abandoned reservation refills a bucket": {0, sourceChange{
		"applier.go", " || a.isCommonBucket(item.ID)", ""}},
	"a node that stops forgets its batch in flight": {7, sourceChange{
		"close.go", "if l.sending {", "if false {"}},
	"a node that stops saves only its batch in flight": {7, sourceChange{
		"close.go", "; l.collector.collect(fl);", "; false;"}},
	"a new process overtakes the backlog": {48, sourceChange{
		"collector.go", "if c.paused {", "if false {"}},
	"the result of the batch in flight is not saved": {35, sourceChange{
		"backlog.go", "if answered ||", "if false ||"}},
	"the requests in flight keep their units": {35, sourceChange{
		"backlog_unanswered.go", "units == 0 ||", "true ||"}},
	"the requests in flight keep their payments": {348, sourceChange{
		"backlog_unanswered.go", "kind == quota.KindBalance", "false"}},
	"a lease in flight is not returned": {28, sourceChange{
		"backlog_unanswered.go", "report.Back > 0 &&", "report.Back > 0 && false &&"}},
	"a bulk reservation in flight is not settled": {675, sourceChange{
		"backlog_unanswered.go", "h.Reserved > 0", "false"}},
	"an unserved bulk reservation in flight is billed": {675, sourceChange{
		"backlog_unanswered.go", "h.Unserved > 0", "false"}},
	"the balance pays before the request is served": {10, sourceChange{
		"balance.go", "l.unsettled.Add(1)",
		"l.settleLocked(nil, quota.Settle{Counter: r.targets[i].id, Window: taken[i].Window, Reserved: uint64(r.units)})"}},
}
