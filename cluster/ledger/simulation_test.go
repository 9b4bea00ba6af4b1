package ledger

import (
	"flag"
	"testing"
)

var (
	simSeeds = flag.Uint64("seeds", simDefault, "schedules of the quota simulation")
	simFrom  = flag.Uint64("seed", 1, "seed of the first schedule")
	// When a safeguard is disabled, every schedule has faults.
	simBroken = flag.String("broken", "", "rule that is switched off; see type mutation")
)

const simLength = 1500 * ms

// TestSimulation runs seeded schedules and checks every guarantee of docs/concepts/guarantees.md in each.
func TestSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, *simFrom, simCount())
}

// TestAdmittedOnlySimulation runs the schedules whose limits ignore rejected requests.
func TestAdmittedOnlySimulation(t *testing.T) {
	t.Parallel()
	simulate(t, admittedOnlySeeds+*simFrom, max(simCount()/10, 1))
}

// TestBulkSimulation runs the schedules with bulk leases.
func TestBulkSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, bulkSeeds+*simFrom, max(simCount()/5, 1))
}

// TestBucketSimulation runs the schedules with token buckets.
func TestBucketSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, bucketSeeds+*simFrom, max(simCount()/5, 1))
}

// TestRateSimulation runs the schedules with bulk leases on short windows.
func TestRateSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, rateSeeds+*simFrom, max(simCount()/5, 1))
}

// TestRareSchedules replays schedules whose events the default seeds don't combine.
func TestRareSchedules(t *testing.T) {
	t.Parallel()
	for name, seed := range map[string]uint64{
		"a snapshot follows the restore of a window that was opened in advance": rateSeeds + 7_700_118,
		"a moved consumer's request is undecided when the traffic ends":         7_700_210,
	} {
		t.Run(name, func(t *testing.T) { simulate(t, seed, 1) })
	}
}

// TestBulkBucketSimulation runs the schedules with bulk leases on token buckets.
func TestBulkBucketSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, bulkBucketSeeds+*simFrom, max(simCount()/5, 1))
}

// TestPlanSimulation runs the schedules in which deploys change the limits of plans.
func TestPlanSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, planSeeds+*simFrom, max(simCount()/10, 1))
}

// TestRetrySimulation runs the schedules that check Retry-After for requests with several limits.
func TestRetrySimulation(t *testing.T) {
	t.Parallel()
	simulate(t, retrySeeds+*simFrom, max(simCount()/10, 1))
}

// TestBalanceSimulation runs the schedules with prepaid balances.
func TestBalanceSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, balanceSeeds+*simFrom, max(simCount()/10, 1))
}

// TestCapSimulation runs the schedules in which requests overflow from one capped target to the next.
func TestCapSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, capSeeds+*simFrom, max(simCount()/25, 1))
}

// TestMixedSimulation runs the schedules whose limits and features are drawn independently.
func TestMixedSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, mixedSeeds+*simFrom, mixedCount())
}

// TestPinnedSeeds replays schedules that once failed, and that lie beyond the seeds of a normal run.
func TestPinnedSeeds(t *testing.T) {
	t.Parallel()

	for name, seed := range map[string]uint64{
		"a restored overflow counter remembers what it rejected":     bulkSeeds + 7254,
		"a unit is returned after a restore has recorded its window": bulkSeeds + 12996,
		"a lease arrives after a restore has replaced its limit":     bulkSeeds + 40086,
	} {
		t.Run(name, func(t *testing.T) { simulate(t, seed, 1) })
	}
}

// mixedCount returns the number of mixed schedules. By default there are fewer than of the others, because each takes
// longer.
func mixedCount() uint64 {
	if testing.Short() || *simSeeds == simDefault {
		return max(min(simCount()*2/5, mixedDefault), 1)
	}
	return *simSeeds
}

func simCount() uint64 {
	if testing.Short() {
		return min(*simSeeds, 50)
	}
	return *simSeeds
}

func simulate(t *testing.T, from, count uint64) {
	if from >= mixedSeeds {
		simulateMixed(t, from, count)
		return
	}
	var admitted, refused, raised, relays, recorded, rejected, inBulk, lost int
	var paid, byAllowance, insufficient, overflowed, unserved int
	var lostUnits, unpaid uint64
	for seed := from; seed < from+count; seed++ {
		w := newWorld(seed, mutation(*simBroken))
		w.run(w.length())
		admitted += w.check.admittedRequests
		refused += w.check.rejectedRequests
		raised += w.check.raised
		relays += w.check.relays
		inBulk, lost = inBulk+w.bulk.admitted+w.bucket.bulk.admitted, lost+int(w.bulk.lost)+w.bucket.bulk.losers()
		b := &w.balances
		paid, byAllowance, insufficient, lostUnits, unpaid = paid+len(b.payments), byAllowance+b.byAllowance, insufficient+b.insufficient, lostUnits+b.lost, unpaid+b.unpaid
		overflowed, unserved = overflowed+w.caps.overflowed, unserved+w.caps.unserved
		rejected += w.rejections.count
		recorded += w.check.recorded
		if len(w.check.failed) > 0 {
			t.Fatalf("seed %d: %s\n%d more; to replay: go test ./cluster/ledger -run 'TestSimulation$' -seed %d -seeds 1",
				seed, w.check.failed[0], len(w.check.failed)-1, seed)
		}
	}
	t.Logf("%d schedules, %d requests admitted, %d of them by the leader's leases, %d rejected, %d rejected later, %d windows raised, %d units recorded", count, admitted, relays, refused, rejected, raised, recorded)
	if from >= capSeeds {
		t.Logf("%d requests served by a later target, %d by none", overflowed, unserved)
		if count >= 20 && min(overflowed, unserved) < admitted/50 {
			t.Error("the schedules miss an outcome")
		}
		return
	}
	if from >= balanceSeeds {
		t.Logf("%d requests paid by balances, %d by allowances, %d decisions found too little, %d units lost, %d unpaid", paid, byAllowance, insufficient, lostUnits, unpaid)
		if count >= 20 && (min(paid, byAllowance, insufficient) < admitted/20 || min(lostUnits, unpaid) == 0) {
			t.Error("the schedules miss an outcome")
		}
		return
	}
	if from >= bucketSeeds && from < bulkBucketSeeds && count >= 20 && relays < admitted/4 {
		t.Error("the leader hardly decides any bucket in memory")
	}
	if from < bucketSeeds && from >= bulkSeeds || from >= bulkBucketSeeds && from < planSeeds {
		t.Logf("%d requests admitted in bulk, %d losses", inBulk, lost)
		if count >= 20 && (inBulk < admitted/20 || lost == 0) {
			t.Error("the schedules hardly use or never lose bulk leases")
		}
	}
}
