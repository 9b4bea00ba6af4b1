package ledger

import (
	"cmp"
	"errors"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// These checks cover the exhaustion of a multi-region quota. A region may reject only when the others have
// nothing left, and a request may stay undecided only while some region is unreachable or not ready.

// recoveryTime is how long after an outage requests may still be undecided, in ns.
const recoveryTime = 1200 * ms

// callerWindowEnd identifies a caller's window in all regions.
type callerWindowEnd struct {
	caller quota.Digest
	ends   int64
}

// reading returns the state of a caller's counter, and false if the limit is not deployed.
func (r *simRegion) reading(caller quota.Digest) (quota.Reading, bool) {
	rules := r.w.logState.Rules("d")
	if len(rules) == 0 {
		return quota.Reading{}, false
	}
	return r.w.check.readCounter(r.w.logState, quota.ID{Rule: rules[0].ID, Caller: caller}), true
}

// noteDrained notes the windows of a transfer request in which this region has no units at this moment.
func (r *simRegion) noteDrained(ask *quota.TransferRequest) {
	for _, want := range ask.Wants {
		one, deployed := r.reading(want.Caller)
		if !deployed || one.WindowEnds == want.Window && one.Pool+one.Leased == 0 {
			r.drained[callerWindowEnd{want.Caller, want.Window}] = true
		}
	}
}

// checkRejection checks the first rejection in a window. The limit may no longer be deployed, because it still
// decides the requests of nodes that have not heard of its removal.
func (r *simRegion) checkRejection(limit quota.Limit, k callerWindowEnd) {
	if r.rejected[k] {
		return
	}
	r.rejected[k] = true
	if r.w.version < quota.VersionCaps || limit.RejectAtEnd {
		return
	}
	own, _ := r.reading(k.caller)
	used := own.Used
	for _, other := range r.regions {
		if other == r {
			continue
		}
		if other.w.logState.Now() >= k.ends {
			return
		}
		if !other.drained[k] {
			r.fail("guarantee 3: %s rejects in the window that ends at %d, although %s has never been empty in it", r.name, k.ends, other.name)
		}
		if one, _ := other.reading(k.caller); one.WindowEnds == k.ends {
			used += one.Used
		}
	}
	// With a third region, units can move between two others that have already reported.
	if r.outages && len(r.regions) == 2 && !r.w.kinds.costs && used < r.most {
		r.fail("guarantee 3: %s rejects with %d of %d units used", r.name, used, r.most)
	}
}

// checkUndecided checks a request that has failed without a decision.
func (r *simRegion) checkUndecided(err error) {
	if r == nil || !errors.Is(err, quota.ErrAwaitsRegions) {
		return
	}
	r.failedAtOnce++
	if r.outages && r.now > r.healthyFrom+recoveryTime {
		r.fail("%s fails a request although every region has been reachable for %d ms", r.name, (r.now-r.healthyFrom)/ms)
	}
}

// watchWaiting periodically checks that no request waits long while all regions are ready.
func (r *simRegion) watchWaiting() {
	from, limit := r.healthyFrom, recoveryTime
	if r.w.kinds.extraCost > 0 { // in every window, the regions take turns collecting the remainder before they reject
		from, limit = max(from, r.now-r.now%(simPeriod*ms)), 2000*ms
	}
	for c, rec := range r.w.check.waiting {
		if c.state.Load() == requestWaiting && r.now > max(rec.begun, from)+limit {
			r.fail("a request waits in %s although every region is ready", r.name)
			return
		}
	}
	r.at(100*ms, r.watchWaiting)
}

// outage temporarily partitions a region or pauses one of its followers, and schedules the next outage.
func (fed *federation) outage() {
	r := fed.regions[fed.rng.IntN(len(fed.regions))]
	d, pause := r.w.between(10, 900), r.w.between(100, 3000)
	if fed.flapping && fed.now%(simPeriod*ms) < recoveryTime { // drop individual messages while the regions trade units
		d, pause = r.w.between(5, 30), r.w.between(10, 150)
	}
	if n := r.w.nodes[1]; !fed.flapping && fed.rng.IntN(2) == 0 { // the node cannot return its lease when asked
		n.pausedUntil = fed.now + d
	} else {
		r.partitioned = true
	}
	fed.healthyFrom = max(fed.healthyFrom, fed.now+d)
	r.at(d, func() { r.partitioned = false })
	r.at(d+pause, fed.outage)
}

// newOutages returns a schedule whose only faults are outages and a region that deploys the limit late.
func newOutages(seed uint64, broken mutation) *federation {
	l := drawFederation(seed, broken, false)
	l.outages, l.flapping = true, l.rng.IntN(2) == 0
	l.choices[0].RejectAtEnd = false
	if seed%4 == 0 { // all regions are busy, and none can use the last units
		for _, r := range l.regions {
			r.w.kinds.costs, r.w.kinds.extraCost, r.idle = true, uint32(l.most/4), 25
		}
	}
	late := l.regions[l.rng.IntN(len(l.regions))]
	if l.rng.IntN(2) == 0 {
		late.w.limits = []quota.Limit{}
	}
	l.start()
	if len(late.w.limits) == 0 {
		late.w.limits, l.healthyFrom = l.choices[:1], late.w.between(50, 1000)
		late.at(l.healthyFrom, func() { late.deploy(l.choices[:1]) })
	}
	late.at(late.w.between(0, 1000)*int64(l.rng.IntN(2)), l.outage)
	for _, r := range l.regions {
		r.watchWaiting()
	}
	return l
}

// TestRegionOutages runs schedules in which links fail and return.
func TestRegionOutages(t *testing.T) {
	t.Parallel()
	seeds := cmp.Or(*regionSeeds, max(*simSeeds/32, 1))
	if testing.Short() {
		seeds = min(seeds, 10)
	}
	rejected, failed := 0, 0
	for seed := *simFrom; seed < *simFrom+seeds; seed++ {
		l := newOutages(seed, mutation(*simBroken))
		l.run(6000 * ms)
		if len(l.failed) > 0 {
			t.Fatalf("seed %d: %s\n%d more; to replay: go test ./cluster/ledger -run TestRegionOutages -seed %d -regionseeds 1",
				seed, l.failed[0], len(l.failed)-1, seed)
		}
		for _, r := range l.regions {
			rejected, failed = rejected+len(r.rejected), failed+r.failedAtOnce
		}
	}
	if seeds >= 10 && (rejected == 0 || failed == 0) {
		t.Errorf("the schedules miss a case: %d windows were exhausted, and %d requests failed for an unreachable region", rejected, failed)
	}
	t.Logf("%d schedules, %d exhausted windows, %d requests failed for an unreachable region", seeds, rejected, failed)
}
