//go:build !race

package ledger

const (
	quotaOverride = "../../store/quota/override.go"
	ledgerOutcome = "conditional.go"
)

// offerMutations remove the safeguards of statuses, waits, overrides and budgets.
var offerMutations = map[string]seededMutation{
	"the log spends conditional units": {0, sourceChange{
		"../../store/quota/batch.go", "conditional := t.Conditional&(1<<i) != 0", "conditional := false"}},
	"a lease spends conditional units": {18, sourceChange{
		ledgerOutcome, "paid[0].reserved += uint64(units)", "_ = units"}},
	"a relayed request spends its conditional units": {90, sourceChange{
		"together.go", "if spent && reserve {", "if false && reserve {"}},
	"a bulk lease spends conditional units": {9, sourceChange{
		"bulk_report.go", "use.Reserved = s.reportHolds(fl)", "s.reportHolds(fl)"}},
	"a released unit stays in the bulk lease's report": {126, sourceChange{
		ledgerOutcome, "s.putBack(h.units)", ""}},
	"a request that ends during its report is never settled": {306, sourceChange{
		ledgerOutcome, "h.settle()", ""}},
	"the cost's statuses are ignored": {3, sourceChange{
		ledgerOutcome, " || (r.followsCost() && !c.statuses.Counts(status))", ""}},
	"an unserved request pays from its budget": {33, sourceChange{
		ledgerOutcome, "return r.traits.Money", "return r.ThenPrepaid"}},
	"a budget waits for a node that is silent": {2100, sourceChange{
		"../../store/quota/budget.go", "!s.isGone(l.holder, s.now)", "s.isLatest(l.holder)"}},
	"a budget is blamed for a balance's rejection": {44286, sourceChange{
		"applier.go", "rule.IsBudget() && d.Insufficient", "false"}},
	"the log charges other limits for a request that may wait": {159, sourceChange{
		"../../store/quota/decide.go", "case rejectedBy.c.rule.limit.Wait > 0:", "case false:"}},
	"a node charges other limits for a request that may wait": {159, sourceChange{
		"retry.go", " || r.Wait > 0", ""}},
	"an override waits for the next request": {9, sourceChange{
		quotaOverride, "c.raise(s, limitValue, c.window.adjust)", ""}},
	"a request shows its override as its plan": {1890, sourceChange{
		"inflight.go", "Shown(tgt.planValue)", "Shown(tgt.limitValue)"}},
	"a node keeps its lease after an override": {540, sourceChange{
		"lowered.go", "range r.Overrides.Changed(old.Overrides)", "range r.Overrides.Changed(r.Overrides)"}},
	"a bulk lease pays for a caller with an override": {9, sourceChange{
		quotaBulk, " || r.overrides.Has(item.ID.Caller)", ""}},
	"a bulk lease is ignored before its holder knows of the override": {2655, sourceChange{
		quotaBulk, "o != nil && l.seen >= o.since", "o != nil"}},
}
