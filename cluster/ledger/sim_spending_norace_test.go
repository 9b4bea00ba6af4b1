//go:build !race

package ledger

const (
	quotaAlert    = "../../store/quota/alert.go"
	quotaOverflow = "../../store/quota/overflow.go"
)

// upgradeMutations start at upgradeSeeds.
var upgradeMutations = map[string]seededMutation{
	"a node compares a plan with the adjusted limit": {0, sourceChange{
		"lease.go", "return s.max - s.added", "return s.max"}},
	"a grant hides the adjustment": {64, sourceChange{
		"lease.go", ", added: g.Added}", "}"}},
}

// overflowMutations start at overflowSeeds.
var overflowMutations = map[string]seededMutation{
	"a higher bound waits for the next window": {0, sourceChange{
		quotaOverflow, "r.setOverflow(overflowRelieved)", ""}},
	"a new counter forgets the shared count": {0, sourceChange{
		quotaOverflow, "w.used = from.used", ""}},
	"a new counter bills the shared count": {0, sourceChange{
		quotaOverflow, "w.used = from.used", "w.used, w.served = from.used, from.served"}},
	"the shared count causes alerts": {5, sourceChange{
		quotaOverflow, "w.inherited = from.used", ""}},
}

// alertMutations start at alertSeeds.
var alertMutations = map[string]seededMutation{
	"reservations count as spending": {0, sourceChange{
		quotaAlert, "uncertain += w.leases[i].reserved", "_ = i"}},
	"lost units count as spending": {0, sourceChange{
		quotaAlert, "uncertain := w.lost", "uncertain := uint64(0)"}},
	"a rejection causes no alert": {0, sourceChange{
		quotaAlert, "s.alertOnce(c, len(alerts)-1, settled)", ""}},
	"a rejection suppresses lower thresholds": {0, sourceChange{
		quotaAlert, "len(alerts)-1, settled)", "len(alerts)-1, settled)\n\tw.alerted = 255"}},
	"spending is blamed for reservations": {0, sourceChange{
		quotaAlert, "fitsOnceSettled := needed <= w.max()", "fitsOnceSettled := false"}},
	"spending is blamed for a request that never fits": {0, sourceChange{
		quotaAlert, "minus(needed, settled) <= w.globalMax()", "true"}},
}
