package ledger

import (
	"fmt"
	"math"

	"github.com/tollgate/tollgate/store/quota"
)

// These schedules run the ordinary plan: a small per-caller rate limit, often next to a quota, with bulk leases for the rare
// callers and common leases for the busy ones. If the rate is a window, they extend the schedules of sim_bulk_test.go, and
// if it is a token bucket, those of sim_bucket_test.go.

// rateSeeds and bulkBucketSeeds are the first seeds of the two kinds.
const (
	rateSeeds       = bulkSeeds + 500_000_000
	bulkBucketSeeds = bucketSeeds + 300_000_000
)

func (w *world) hasRateWindow() bool { return w.seed >= rateSeeds && w.seed < bucketSeeds }
func (w *world) hasBulkBucket() bool { return w.seed >= bulkBucketSeeds && w.seed < planSeeds }

// rateLimit returns the limit value of a rate, which allows one to four units per lease.
func (w *world) rateLimit() uint64 { return uint64(20 + w.rng.IntN(1+w.rng.IntN(100))) }

// limitRateByWindow deploys a window of one or two seconds, which is small enough for common leases.
func (w *world) limitRateByWindow() {
	w.version, w.params.MinLease = quota.VersionLatest, 16
	w.kinds = simKinds{admittedOnly: true, callers: 2 + w.rng.IntN(10), evictsCallers: w.chance(2), costs: w.chance(4), resets: w.chance(6)}
	rate := quota.Limit{Max: w.rateLimit(), ResetSeconds: uint32(1 + w.rng.IntN(4)/3), By: quota.ByIP, MaxCallers: 1000, AdmittedOnly: true}
	if w.chance(4) {
		rate.Plans = []quota.Plan{{Name: "high", Max: 2 * rate.Max}}
	}
	w.limits = []quota.Limit{rate}
	if w.chance(2) {
		w.limits = append(w.limits, quota.Limit{Endpoint: "e", Max: w.bulkLimit(), ResetSeconds: longSeconds, By: quota.ByIP, MaxCallers: 1000, AdmittedOnly: true})
	}
	w.after(w.between(50, 400), w.operate)
}

// bulkBounds returns the most units per caller that one lost bulk lease may cost, and that all of a window's may, according
// to docs/concepts/guarantees.md. The size is the smallest plan's limit or burst.
func (w *world) bulkBounds(seconds int64, size uint64) (each, all uint64) {
	if w.version >= quota.VersionBudgets && seconds <= 60 {
		return min(max(size*5/100, 1), 4), size / 4
	}
	return 4, size / 100
}

// endsBeforeReport reports whether a rate's window may end before a request that is admitted now is reported, in which case the
// request counts in the next window. Without faults, that takes one interval between reports and a tick of the ledger.
func (w *world) endsBeforeReport(rule uint64, ends int64) bool {
	seconds := int64(w.bulk.rules[rule].ResetSeconds)
	return w.version >= quota.VersionBudgets && seconds <= 60 && (w.faults || w.stamp()+seconds*1000/40+int64(tick)/ms >= ends)
}

// simBulkBucket is the state of a schedule with bulk leases on a bucket.
type simBulkBucket struct {
	leases map[int64]*bulkLeaseLog
	// lost has the refill time that each caller's bucket has lost, in ns, and drained the time of its latest expensive request.
	lost, drained map[string]int64
	admitted      int
}

// limitRateByBucket deploys a bucket that fills within a second, a few seconds or a minute.
func (w *world) limitRateByBucket() {
	w.version, w.kinds = quota.VersionLatest, simKinds{callers: 2 + w.rng.IntN(12), evictsCallers: w.chance(2), costs: w.chance(4)}
	burst := w.rateLimit()
	bucket := quota.Limit{Max: burst, ResetSeconds: []uint32{1, 4, 60, 60}[w.rng.IntN(4)], Burst: uint32(burst), By: quota.ByIP, MaxCallers: 1000, AdmittedOnly: true}
	if w.chance(3) {
		bucket.Plans = []quota.Plan{{Name: "high", Max: 2 * bucket.Max, Burst: 2 * bucket.Burst}}
	}
	w.limits = []quota.Limit{bucket}
	if w.chance(2) {
		w.limits = append(w.limits, quota.Limit{Endpoint: "e", Max: w.bulkLimit(), ResetSeconds: longSeconds, By: quota.ByIP, MaxCallers: 1000, AdmittedOnly: true})
	}
	w.bucket = simBucket{on: true, decided: map[string][]*pacedRequest{}, fastest: bucket.Max}
	w.bucket.bulk = simBulkBucket{leases: map[int64]*bulkLeaseLog{}, lost: map[string]int64{}, drained: map[string]int64{}}
	w.bulk.policy, w.timeout = bulkPolicy{0, w.between(100, 400)}, 1500
	w.after(w.between(100, 900), w.operateBucket)
	w.after(w.between(0, 2500), w.pauseAllBulk)
}

// pauseAllBulk makes all nodes return their bulk leases for a while, so that the leader leases buckets without a recall.
func (w *world) pauseAllBulk() {
	d := w.between(50, 400)
	for _, n := range w.nodes {
		w.afterOnNode(n, 0, func() {
			n.ledger.recallLocked([]string{AllBulk})
			n.ledger.recalled.until = n.mono() + d
		})
	}
}

// readBucket returns a caller's bucket according to the log.
func (w *world) readBucket(who simCaller) quota.Reading {
	return w.logState.Callers("d", 0, who.CallerBy)[0]
}

// drawRare makes a few callers busy and lets the others arrive one by one. Some requests take nearly all that is left.
func (w *world) drawRare(c *quota.Request) simCaller {
	arrived := min(1+float64(w.kinds.callers)*float64(w.now)/float64(w.length()*2/3), float64(w.kinds.callers))
	who := w.onPlan(fmt.Sprint("c", int(arrived*math.Pow(w.rng.Float64(), 0.5+float64(w.seed%3)))))
	if b := &w.bucket.bulk; w.chance(4+int(w.seed%5)*8) && w.now > b.drained[who.name]+200*ms {
		r := w.readBucket(who)
		pace, debt := r.Bucket(who.plan)
		c.Units, b.drained[who.name] = uint32(max(int(pace.Left(debt))-w.rng.IntN(14), 1)), w.now
	}
	return who
}

// admittedRare notes a request that a bulk lease has paid, and sometimes fails its node before the report.
func (w *world) admittedRare(n *simNode) {
	w.bucket.bulk.admitted++
	switch {
	case !w.faults || n == w.leader || len(w.nodes) < 3 || !w.chance(25):
	case w.chance(2):
		w.afterOnNode(n, 0, func() { w.crash(n) })
	default:
		n.pausedUntil = max(n.pausedUntil, w.now+w.between(200, 900))
	}
}

// applyBulkBatch applies a batch, and checks that no bucket has lost more than the units of each silent bulk lease, once.
// sim_bucket_test.go checks what a common lease costs.
func (w *world) applyBulkBatch(s *quota.State, f *quota.Batch) quota.Result {
	b, rule := &w.bucket.bulk, s.Rules("d")[0]
	before := make([]quota.Reading, w.kinds.callers)
	for i := range before {
		before[i] = w.readBucket(w.onPlan(fmt.Sprint("c", i)))
	}
	silent := uint64(0)
	for _, l := range b.leases {
		l.silent = l.silent || s.Now() > l.until
		silent += uint64(l.Each) * bit(l.silent)
	}
	res := s.Apply(f)
	if res.Stale {
		return res
	}
	b.follow(w, rule, f, res)
	for i, was := range before {
		if was.Window != 0 && was.Phase != quota.Strict {
			continue
		}
		who := w.onPlan(fmt.Sprint("c", i))
		pace, id := rule.Pace(rule.PlanValue(who.plan)), quota.ID{Rule: rule.ID, Caller: quota.DigestOf(rule.Seed, []byte(who.name))}
		b.lost[who.name] += max(w.readBucket(who).Debt-was.Debt-pace.Refill(unitsOf(id, f, res)), 0)
		if b.lost[who.name] > pace.Refill(silent) {
			w.check.fail("bounded loss: %s has lost %d units to bulk leases of %d", who.name, b.lost[who.name]/pace.Refill(1), silent)
		}
	}
	return res
}

// follow notes the bulk leases that a batch was granted or has returned, and checks their size.
func (b *simBulkBucket) follow(w *world, rule quota.Rule, f *quota.Batch, res quota.Result) {
	each, _ := w.bulkBounds(rule.Seconds(), uint64(rule.Burst))
	for i, g := range res.Bulks {
		switch rep := f.Bulks[i]; {
		case rep.Rule != rule.ID:
		case uint64(g.Each) > each:
			w.check.fail("bounded loss: a bulk lease has %d of a bucket's %d units", g.Each, rule.Burst)
		case g.Lease != 0 && b.leases[g.Lease] == nil:
			b.leases[g.Lease] = &bulkLeaseLog{BulkGrant: g, until: res.Now + g.LeaseMillis}
		case g.Lease != 0:
			b.leases[g.Lease].until = res.Now + g.LeaseMillis
		case rep.Lease != 0 && rep.Want == 0 && !rep.Partial:
			b.leases[rep.Lease].until = math.MaxInt64
		}
	}
}

// losers returns the number of callers that have lost units.
func (b *simBulkBucket) losers() (n int) {
	for _, lost := range b.lost {
		n += int(bit(lost > 0))
	}
	return n
}

// unitsOf returns the units of a counter that a batch has reported or was admitted.
func unitsOf(id quota.ID, f *quota.Batch, res quota.Result) (units uint64) {
	for i, t := range f.Takes {
		for _, item := range t.Items {
			units += uint64(res.Decisions[i].Admitted) * uint64(t.Units) * bit(item.ID == id)
		}
	}
	for _, rep := range f.Bulks {
		for _, use := range rep.Uses {
			units += uint64(use.Units) * bit(quota.ID{Rule: rep.Rule, Caller: use.Caller} == id)
		}
	}
	return units
}

// reportDelay returns how much later than its admission a request can be taken from the bucket, in the absence of faults.
func (w *world) reportDelay() int64 {
	if !w.hasBulkBucket() {
		return 0
	}
	return min(renewalTick, w.limits[0].Seconds()*1000*ms/40)
}

// checkWithinQuotas checks each caller's quota, which must count only the requests that the bucket has admitted.
func (c *checker) checkWithinQuotas() {
	for name, all := range c.w.bucket.decided {
		admitted := uint64(0)
		for _, r := range all {
			admitted += r.cost * bit(r.verdict.Admitted && r.withWindow)
		}
		r := c.w.logState.Callers("d", 0, simCaller{name: name}.CallerBy)[1]
		if admitted > r.Max || !c.w.faults && r.Used > admitted+c.pendingUnits() {
			c.fail("the quota of %s has admitted %d of %d units, and counts %d", name, admitted, r.Max, r.Used)
		}
	}
}
