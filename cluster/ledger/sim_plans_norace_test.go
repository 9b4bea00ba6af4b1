//go:build !race

package ledger

const quotaRevision = "../../store/quota/revision.go"

// planMutations start at planSeeds.
var planMutations = map[string]seededMutation{
	"a deploy doesn't lower a window with plans": {0, sourceChange{
		quotaRevision, "return min(value, lowest)", "return max(value, lowest)"}},
	"a smaller plan applies at once": {0, sourceChange{
		quotaRevision, "next := max(c.rule.keptLimit(w.limitValue, w.revision), limitValue)\n\tif next != w", "next := limitValue\n\tif next != w"}},
	"a lowered window loses its adjustment": {0, sourceChange{
		quotaRevision, "c.raise(s, next, w.adjust)", "c.raise(s, next, 0)"}},
	"a window forgets which revision its limit comes from": {0, sourceChange{
		quotaRevision, "if next != w.limitValue || next == limitValue {", "if true {"}},
	"a request from before the deploy raises the window again": {0, sourceChange{
		"../../store/quota/decide.go", "limitValue, _ = c.rule.current(shown)", "limitValue = Item{LimitValue: shown}.Value()"}},
	"the log guesses the plan of a request from before the deploy": {0, sourceChange{
		quotaRevision, "return lowest, lowest == highest", "return max(lowest, highest), true"}},
	"an outdated window grants leases": {0, sourceChange{
		"../../store/quota/lease.go", " || c.isOutdated() {", " {"}},
	"a node keeps its leases on a lowered limit": {0, sourceChange{
		"lowered.go", "if len(lowered) > 0 {", "if false {"}},
	"a node spends a grant from before the deploy": {0, sourceChange{
		"lowered.go", "g.LeaseMillis = 0", ""}},
	"a late result exhausts an adjusted window": {128, sourceChange{
		"lease.go", "case s.window < lc.phaseWindow.window:", "case false:"}},
	"a bulk lease ignores a lowered plan": {0, sourceChange{
		"../../store/quota/bulk.go", "max(r.keptLimit(w.limitValue, w.revision), min(", "max(w.limitValue, min("}},
}

// retryMutations start at retrySeeds.
var retryMutations = map[string]seededMutation{
	"the log ignores the limits that don't reject": {0, sourceChange{
		"../../store/quota/decide.go", "rejectedBy != nil && s.version >= VersionBudgets", "false"}},
	"the replica's rejection ignores the other limits": {0, sourceChange{
		"fastpath.go", "l.extendRetry(&v, cl, targets, price)\n\t\treturn v, nil\n\t}\n\tif cl.b", "return v, nil\n\t}\n\tif cl.b"}},
	"a repeated rejection ignores the other limits": {0, sourceChange{
		"fastpath.go", "\t\t\tl.extendRetry(&v, cl, targets, price)\n", ""}},
	"the holder's rejection ignores the other limits": {0, sourceChange{
		"retry.go", "if resp.relayed && !resp.verdict.Admitted {", "if false {"}},
	"a lagging replica overrides the log's decision": {0, sourceChange{
		"retry.go", "until = max(until, s.until)", ""}},
	"a limit counts only once it has rejected a request": {0, sourceChange{
		"../../store/quota/retry.go", "uint64(units) > w.free()+c.mayReturn(s) &&", "false &&"}},
	"a limit with one unit left counts as used up": {0, sourceChange{
		"../../store/quota/retry.go", "uint64(units) > w.free()", "uint64(units) >= w.free()"}},
}
