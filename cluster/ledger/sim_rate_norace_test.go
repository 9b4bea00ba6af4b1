//go:build !race

package ledger

const (
	quotaBulkSize   = "../../store/quota/bulk_size.go"
	quotaBulkBucket = "../../store/quota/bulk_bucket.go"
)

// rateMutations remove the safeguards of bulk leases on short windows.
var rateMutations = map[string]seededMutation{
	"a restore keeps a window that was opened in advance": {7_700_118, sourceChange{
		"../../store/quota/state.go", "c.next = nil", ""}},
	"a lease covers a tenth of the limit": {0, sourceChange{
		quotaBulkSize, "min(units/rateParts, MaxBulkUnits)", "min(units/10, MaxBulkUnits)"}},
	"all leases together cover half of the limit": {0, sourceChange{
		quotaBulkSize, "units / allRateParts}", "units / 2}"}},
	"a late report leaves more leased than the window has": {132, sourceChange{
		quotaBulk, "if s.version >= VersionBudgets { // a report", "if false { // a report"}},
	"a write-off leaves more leased than the window has": {74, sourceChange{
		quotaBulk, "if lost > 0 && s.version >= VersionBudgets {", "if false {"}},
	"abandoned promises are leased again": {676, sourceChange{
		"collector.go", " || le.promised > 0 || !c.mayLease", " || !c.mayLease"}},
	"a node stops before it has confirmed the leader's response": {93, sourceChange{
		"pending.go", "if leader.needsAck {", "if leader.needsAck && false {"}},
}

// bulkBucketMutations remove the safeguards of bulk leases on token buckets.
var bulkBucketMutations = map[string]seededMutation{
	"the log hands out what is set aside": {2, sourceChange{
		quotaBulkBucket, "left - min(left, aside)", "left - min(0, aside)"}},
	"the log rejects what is set aside": {0, sourceChange{
		quotaBucket, " || p.c.recallBucket(s)", " || true"}},
	"a recall needs no confirmation": {2, sourceChange{
		quotaBulkBucket, "c.window.bulkRecalled = s.entries", "c.window.bulkRecalled = 1"}},
	"the leader leases what is set aside": {4, sourceChange{
		quotaBucket, "mayGrant = c.recallBucket(s)", ""}},
	"the leader leases what a lost lease may have taken": {196, sourceChange{
		quotaBucket, "\t\tc.chargeLostBulk(s)\n", ""}},
	"a node ignores a recall": {2, sourceChange{
		quotaBulkBucket, "recalled := w.bulkRecalled != 0", "recalled := false"}},
	"a node ignores the leader's lease": {8, sourceChange{
		quotaBulkBucket, "heldByLeader := len(w.leases) > 0", "heldByLeader := false"}},
	"a node ignores what the bucket has": {0, sourceChange{
		quotaBulkBucket, " && left >= aside", " && (left >= aside || true)"}},
	"a report takes nothing": {0, sourceChange{
		quotaBulkBucket, "Refill(uint64(use.Units))", "Refill(0)"}},
	"a report is dated too early": {0, sourceChange{
		"bulk.go", "now -= int64(s.open) * refill", "now -= int64(s.open+1) * refill"}},
	"a report is dated before the bucket was full": {0, sourceChange{
		quotaBulkBucket, "since = max(since, c.window.fullAt())", ""}},
	"a lost lease takes nothing": {5, sourceChange{
		quotaBulkBucket, "units += l.units", ""}},
	"a lost lease costs every decision": {1, sourceChange{
		quotaBulkBucket, "l.spared.Set(c.caller)", ""}},
	"a rejection ignores a lost lease": {5, sourceChange{
		"../../store/quota/decide.go", "lost > 0 && p.known", "lost > 0 && false"}},
}
