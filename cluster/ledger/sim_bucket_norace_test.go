//go:build !race

package ledger

const quotaBucket = "../../store/quota/bucket.go"

var bucketMutations = map[string]seededMutation{
	"the log decides while the bucket is leased": {0, sourceChange{
		quotaBucket, "if len(p.c.window.leases) > 0 {", "if false {"}},
	"a lost lease leaves the bucket as it was": {0, sourceChange{
		quotaBucket, "range c.window.leases {\n\t\texpiry", "range c.window.leases[:0] {\n\t\texpiry"}},
	"a returned bucket is full": {0, sourceChange{
		quotaBucket, "c.releaseBucket(s, r.Debt)", "c.releaseBucket(s, 0)"}},
	"a returned bucket is empty": {0, sourceChange{
		quotaBucket, "c.releaseBucket(s, r.Debt)", "c.loseBucket(s)"}},
	"two nodes lease a bucket": {0, sourceChange{
		quotaBucket, "r.Window == 0 && len(w.leases) == 0 && ", "r.Window == 0 && "}},
	"a leased bucket starts full": {0, sourceChange{
		"applier.go", "a.ledger.clock().mono + g.Debt", "0"}},
	"the holder ignores the pace": {0, sourceChange{
		"serve.go", "ok && isDue(parts, at.mono)", "ok || false"}},
	"the fast path ignores the pace": {0, sourceChange{
		"fastpath.go", "if l.pace != nil {", "if false {"}},
	"a deposed leader keeps admitting": {0, sourceChange{
		"serve.go", "ok = ok && parts[i].lease.alive(at)", "_ = i"}},
	"a lost response refunds what a rejection relied on": {0, sourceChange{
		"bucket.go", "if p.full == m.after && !p.rejectedSince {", "if true {"}},
	"a lost lease empties a slow bucket": {0, sourceChange{
		quotaBucket, "if l.units == wholeBucket {", "if true {"}},
	"a lost lease costs a tenth of the burst": {0, sourceChange{
		quotaBucket, "leasableParts = 20", "leasableParts = 10"}},
	"the holder takes more than the log assumes": {0, sourceChange{
		"serve.go", "ok && lc != nil {", "false {"}},
	"a node rejects for longer than the bucket": {0, sourceChange{
		"bucket.go", "b.until = min(b.due, sent.mono+bucketTrust)", "b.until = sent.mono + bucketTrust"}},
}
