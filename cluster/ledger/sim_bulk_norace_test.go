//go:build !race

package ledger

// seededMutation removes a safeguard. The search for a failing schedule starts showsAt seeds into its kind of schedules.
type seededMutation struct {
	showsAt uint64
	sourceChange
}

const quotaBulk = "../../store/quota/bulk.go"

var bulkMutations = map[string]seededMutation{
	"the log hands out what is set aside": {0, sourceChange{
		quotaBulk, "return pool - min(pool, aside)", "return pool - min(0, aside)"}},
	"a recall needs no confirmation": {0, sourceChange{
		quotaBulk, "if all > lost {", "if all > lost && false {"}},
	"any report confirms a recall": {0, sourceChange{
		quotaBulk, "l.seen = max(l.seen, rep.Seen)", "l.seen = s.entries"}},
	"a lost lease is not written off": {38, sourceChange{
		quotaBulk, "\tw.used += lost\n\tw.lost += lost\n", ""}},
	"a lost lease is renewed": {243, sourceChange{
		quotaBulk, " || r.bulk[at].lost || ", " || "}},
	"a lease outlives its calendar window": {0, sourceChange{
		quotaBulk, " || r.bulk[at].ends != r.ends {", " {"}},
	"a lost lease costs later calendar windows": {2, sourceChange{
		quotaBulk, "l.lost = true", "l.ends, l.lost = 0, true"}},
	"a lost lease ignores windows that begin after it": {859, sourceChange{
		quotaBulk, "l.expires + 2*r.limit.recoveryMillis()", "l.expires + r.limit.recoveryMillis()"}},
	"a lost lease costs a caller twice": {316, sourceChange{
		quotaBulk, "l.spared.Set(e.caller)", ""}},
	"lost leases may exceed a hundredth of the limit": {0, sourceChange{
		quotaBulkSize, "units / quotaParts}", "units / 10}"}},
	"a lost lease leaves no usage record": {3, sourceChange{
		quotaBulk, "if !r.isRecorded() || l.id == 0 {", "if true {"}},
	"a lease that is returned late stays lost in the records": {3, sourceChange{
		quotaBulk, "if l == nil || l.lost {", "if false {"}},
	"a late report counts in the next window": {156, sourceChange{
		quotaBulk, "if use.Ends != 0 && use.Ends != c.window.ends {", "if false {"}},
	"a report on an ended window is not billed": {16, sourceChange{
		quotaBulk, "s.billEnded(r, use.Caller, use.Ends, served)", ""}},
	"an older log gets a correction that names no window": {1242, sourceChange{
		quotaBulk, "s.version < VersionBudgets && v.Ends == 0", "false && v.Ends == 0"}},
	"a restore forgets the leases in the backup": {350, sourceChange{
		"../../store/quota/state.go", "s.restoreBulk(r, &from.terms, sameCluster)", "r.bulk = nil"}},
	"a replaced limit takes no late corrections": {12996, sourceChange{
		"../../store/quota/usage.go", "s.beginGracePeriod(r)", ""}},
	"a node keeps a late lease on a replaced limit": {40086, sourceChange{
		"applier.go", "fresh.recorded && a.ledger.isRemoved(lc)", "false"}},
	"a node ignores a recall": {0, sourceChange{
		quotaBulk, " && w.bulkRecalled == 0 && w.rejectedCost", " && w.rejectedCost"}},
	"a node ignores a rejection": {555, sourceChange{
		quotaBulk, " && w.rejectedCost == 0", ""}},
	"a node ignores the size of the pool": {269, sourceChange{
		quotaBulk, "aside > 0 && w.pool() >= aside", "aside > 0"}},
	"a share is free once its report is sent": {0, sourceChange{
		"bulk.go", "if v.Applied >= s.sentIn {", "if true {"}},
	"a node forgets a caller that its replica doesn't show yet": {615, sourceChange{
		"bulk.go", "s.sent > 0 && applied < s.sentIn", "false"}},
	"a grant applies before the replica has it": {96, sourceChange{
		"bulk.go", "if grants[i].seq <= applied {", "if true {"}},
	"a node spends an expired lease": {162, sourceChange{
		"bulk.go", "if !isBefore(at, grant.deadline, grant.drift) || millisLeft == 0 {", "if millisLeft == 0 {"}},
	"a node spends after the window has ended": {115, sourceChange{
		"bulk.go", "grant.drift) || millisLeft == 0 {", "grant.drift) {"}},
	"a node exceeds its budget": {16, sourceChange{
		"bulk.go", "if !takeFrom(&r.bulk.left, int64(units)) {", "if false {"}},
	"a node spends a lease that it has returned": {3, sourceChange{
		"bulk_report.go", "\t\tb.grants.Store(nil)\n\t\tb.mustReturn", "\t\tdefer b.left.Store(64)\n\t\tb.mustReturn"}},
	"a graceful stop keeps the lease": {7, sourceChange{
		"bulk_report.go", "if c.closing || b.mustReturn", "if b.mustReturn"}},
	"a rejected request stays in the usage record": {0, sourceChange{
		"corrections.go", "l.voidBulk(item, units)", ""}},
	"a move ignores what is set aside": {116, sourceChange{
		"../../store/quota/admin.go", "c.window.leased() + aside", "c.window.leased() + 0*aside"}},
}
