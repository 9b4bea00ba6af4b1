package ledger

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// In these multi-region schedules, each request has other limits beside the shared one. Every feature is drawn
// independently, so that all combinations occur. sim_regions_mix_check_test.go has the checks.

// regionFeature is a limit that a schedule deploys beside the shared one, or an option of the shared limit or the requests.
type regionFeature string

const (
	besideRate      regionFeature = "rate limit"
	besideBucket    regionFeature = "bucket"
	besideQuota     regionFeature = "per-caller quota"
	besideShadow    regionFeature = "shadow limit"
	besideMeter     regionFeature = "meter"
	besideBalance   regionFeature = "balance"
	besideAllowance regionFeature = "allowance"
	besideShared    regionFeature = "second shared limit"
	sharedByCaller  regionFeature = "shared per caller"
	sharedAtEnd     regionFeature = "rejecting at the end of the share"
	usingCosts      regionFeature = "costs"
	usingReserves   regionFeature = "reserved costs"
	usingBulk       regionFeature = "bulk leases"
)

var regionFeatures = []regionFeature{
	besideRate, besideBucket, besideQuota, besideShadow, besideMeter, besideBalance, besideAllowance, besideShared,
	sharedByCaller, sharedAtEnd, usingCosts, usingReserves, usingBulk,
}

// regionMix is the state of a schedule with several limits.
type regionMix struct {
	has map[regionFeature]bool
	// others are the limits that stay deployed while operators change the first shared one.
	others  []quota.Limit
	callers int
	// credit is what each consumer's balance starts with, in each region.
	credit   uint64
	requests []*regionRequest
	// inBulk counts the requests that bulk leases paid for.
	inBulk int
}

// regionRequest is a request as its client sees it.
type regionRequest struct {
	*quota.Request
	region  *simRegion
	node    *simNode
	waiting *request
	// answered is zero until the request has a verdict or has failed. If decided is set it has a
	// verdict, and otherwise an error.
	begun, answered regionTime
	decided         bool
	err             error
	verdict         quota.Verdict
	// units is the final cost, or the reservation until that is settled.
	units uint64
}

// regionTime is a moment in real ns, and in a region's cluster time and term.
type regionTime struct {
	real, cluster int64
	term          uint64
	// latest is the highest cluster time in any region's log.
	latest int64
}

func (r *simRegion) moment() regionTime {
	now := regionTime{real: r.w.now, cluster: max(r.w.logState.Now(), r.w.stamp()), term: r.w.term}
	for _, one := range r.regions {
		now.latest = max(now.latest, one.w.logState.Now())
	}
	return now
}

func (r *simRegion) isMixed() bool { return r != nil && r.mix != nil }

// newRegionMix returns a schedule that has no faults, only link outages, or faults of links and nodes along with
// changes to the shared limit.
func newRegionMix(seed uint64, broken mutation) *federation {
	l := drawFederation(seed, broken, seed%3 == 2)
	l.outages, l.flapping = seed%3 == 1, true
	l.drawMix()
	m := l.mix
	for _, r := range l.regions {
		w := r.w
		w.seed, w.version, w.relays = seed/3, quota.VersionLatest, true
		w.params.MinLease = []uint32{2, 8}[l.rng.IntN(2)]
		if m.has[usingBulk] {
			w.params.LongLeaseMillis = uint32(l.rng.IntN(30)) // most callers count as rare
		}
		w.kinds = simKinds{calendar: true, callers: m.callers, costs: m.has[usingCosts], settles: m.has[usingReserves], evictsCallers: l.rng.IntN(2) == 0}
		w.limits = slices.Concat(l.choices[:1], m.others)
		r.idle = []float64{25, 25, 100}[l.rng.IntN(3)]
	}
	l.start()
	for _, r := range l.regions {
		for who := 0; who < m.callers && m.has[besideBalance]; who++ {
			topUp := &simTopUp{fmt.Sprint("c", who), quota.TopUp{ID: "first", Amount: int64(m.credit)}}
			r.w.commit(simEntry{term: r.w.term, stamp: r.w.stamp(), topUp: topUp})
		}
	}
	switch {
	case l.faults:
		l.regions[0].w.after(0, l.fault)
	case l.outages:
		l.regions[0].w.after(l.regions[0].w.between(0, 1000), l.outage)
	}
	return l
}

// drawMix draws the features and their limits. Each limit is about as large as the demand, so that any of them may
// be the one that rejects.
func (fed *federation) drawMix() {
	m := &regionMix{has: map[regionFeature]bool{}, callers: 1 + fed.rng.IntN(5)}
	fed.mix = m
	coin := func() bool { return fed.rng.IntN(2) == 0 }
	for _, f := range regionFeatures {
		m.has[f] = coin()
	}
	m.has[besideBalance] = m.has[besideBalance] && coin() || m.has[besideAllowance] // an allowance needs a balance
	m.has[sharedAtEnd] = m.has[sharedAtEnd] && coin()
	// draw completes a limit with random options and a value of least to most units for all callers together.
	draw := func(limit quota.Limit, byCaller bool, least, most int) quota.Limit {
		limit.Max = uint64(least + fed.rng.IntN(most-least))
		if byCaller {
			limit.By, limit.MaxCallers, limit.Max = quota.ByConsumer, 100, limit.Max/uint64(m.callers)
		}
		limit.AfterAuth, limit.AdmittedOnly, limit.CountsRequests = true, fed.rng.IntN(3) > 0, fed.rng.IntN(4) == 0
		return limit
	}
	shared := draw(fed.choices[0], m.has[sharedByCaller], 100, 1500)
	if !m.has[sharedByCaller] {
		shared.By, shared.MaxCallers = quota.ByAll, 0
	}
	shared.RejectAtEnd, fed.most = m.has[sharedAtEnd], shared.Max
	for i := range fed.choices {
		shared.Regions = fed.choices[i].Regions
		fed.choices[i] = shared
	}
	add := func(f regionFeature, limit quota.Limit) {
		if m.has[f] {
			m.others = append(m.others, limit)
		}
	}
	add(besideRate, draw(quota.Limit{ResetSeconds: 1}, coin(), 100, 700))
	add(besideQuota, draw(quota.Limit{ResetSeconds: longSeconds}, true, 500, 4000))
	add(besideShadow, draw(quota.Limit{ResetSeconds: longSeconds, Shadow: true}, coin(), 20, 500))
	bucket := draw(quota.Limit{ResetSeconds: 1, Burst: uint32(5 + fed.rng.IntN(60))}, coin(), 100, 700)
	bucket.AdmittedOnly = true
	add(besideBucket, bucket)
	meter := draw(quota.Limit{ResetSeconds: 2 * longSeconds, Meter: true}, coin(), 0, 1)
	meter.Max = quota.MeterMax
	add(besideMeter, meter)
	allowance := draw(quota.Limit{ResetSeconds: productSeconds, ThenPrepaid: true}, true, 20, 1000)
	allowance.AdmittedOnly, allowance.CountsRequests = true, false
	add(besideAllowance, allowance)
	balance := quota.BalanceLimit(quota.Period{}, 0)
	balance.ResetSeconds, m.credit = productSeconds+1, uint64((200+fed.rng.IntN(3000))/m.callers)
	add(besideBalance, balance)
	second := quota.Limit{Period: quota.Period{Unit: quota.Hour, Zone: "Asia/Seoul"}, Regions: fed.choices[1].Regions, Shadow: fed.rng.IntN(4) == 0}
	add(besideShared, draw(second, coin(), 100, 1500))
}

// describeMix lists the schedule's limits, one per line.
func (fed *federation) describeMix() string {
	text := fmt.Sprintf("%d regions, %d consumers with %d units of credit, bulk leases: %t", len(fed.regions), fed.mix.callers, fed.mix.credit, fed.mix.has[usingBulk])
	for _, one := range slices.Concat(fed.choices[:1], fed.mix.others) {
		text += fmt.Sprintf("\n%v: %d per %d s by %q, burst %d, regions %v, RejectAtEnd %t, Shadow %t, AdmittedOnly %t, CountsRequests %t",
			one.Kind(), one.Max, one.Seconds(), one.By, one.Burst, one.Regions, one.RejectAtEnd, one.Shadow, one.AdmittedOnly, one.CountsRequests)
	}
	return text
}

// askMixed submits a request from a consumer of the product.
func (r *simRegion) askMixed(n *simNode, one *quota.Request) {
	one.Endpoint, one.Stage = "", quota.AfterAuth
	one.Product, one.API, one.ProductCaller = "p", "d", one.Caller
	q := &regionRequest{Request: one, region: r, node: n, begun: r.moment(), units: uint64(one.Units)}
	r.mix.requests = append(r.mix.requests, q)
	spent := len(n.ledger.gates[0].spent)
	v, waiting, err := n.ledger.ask(one, 0)
	if len(n.bulkPaid(spent)) > 0 {
		r.mix.inBulk++
	}
	if waiting == nil {
		q.answer(v, err)
		return
	}
	q.waiting, r.waiting = waiting, append(r.waiting, q)
	r.w.afterOnNode(n, 0, n.step)
	r.w.after(int64(r.w.timeout)*ms, func() {
		gaveUp := waiting.state.CompareAndSwap(requestWaiting, requestGone)
		if gaveUp {
			q.answer(quota.Verdict{}, ErrUndecided)
		}
	})
	r.collectMixed()
}

// collectMixed records the verdicts that have arrived.
func (r *simRegion) collectMixed() {
	r.waiting = slices.DeleteFunc(r.waiting, func(q *regionRequest) bool {
		select {
		case a := <-q.waiting.response:
			if a.err == nil {
				q.node.ledger.chargeShadows(q.waiting.class, q.Request, &a.verdict) // as Ledger.finish does
			}
			q.answer(a.verdict, a.err)
		default:
		}
		return q.answered != regionTime{}
	})
}

// answer records a request's outcome, and later settles its reservation and its payment.
func (q *regionRequest) answer(v quota.Verdict, err error) {
	r, w := q.region, q.region.w
	q.answered, q.decided, q.err, q.verdict = r.moment(), err == nil, err, v
	r.checkUndecided(err)
	if !v.Admitted {
		return
	}
	r.countShared(q, 1)
	if v.Reservation == nil && v.Payment == nil {
		return
	}
	w.afterOnNode(q.node, w.between(0.1, 60), func() {
		if q.Reserve {
			r.countShared(q, -1)
			q.units = uint64(w.rng.IntN(int(q.Units) + 1))
			r.countShared(q, 1)
		}
		for _, open := range []quota.Reservation{v.Reservation, v.Payment} {
			if open != nil {
				open.Settle(q.units)
			}
		}
		w.afterOnNode(q.node, 0, q.node.step)
	})
}

// runMix runs the schedule, lets the requests finish and the nodes report, and checks the outcome.
func (fed *federation) runMix() {
	const length = 5500 * ms
	fed.runUntil(length)
	for _, r := range fed.regions {
		r.w.trafficStopped, r.w.faultsStopped = true, true
	}
	fed.run(length + 4000*ms)
	fed.checkMix()
}

// TestRegionMixes runs multi-region schedules with several limits.
func TestRegionMixes(t *testing.T) {
	t.Parallel()
	seeds := cmp.Or(*regionSeeds, max(*simSeeds/25, 1))
	if testing.Short() {
		seeds = min(seeds, 12)
	}
	outcomes, pairs := map[string]int{}, map[[2]regionFeature]bool{}
	for seed := *simFrom; seed < *simFrom+seeds; seed++ {
		l := newRegionMix(seed, mutation(*simBroken))
		l.runMix()
		if len(l.failed) > 0 {
			t.Fatalf("seed %d: %s\n%s\n%d more; to replay: go test ./cluster/ledger -run TestRegionMixes -seed %d -regionseeds 1",
				seed, l.failed[0], l.describeMix(), len(l.failed)-1, seed)
		}
		l.mix.countOutcomes(outcomes)
		for _, a := range regionFeatures {
			for _, b := range regionFeatures {
				pair := [2]regionFeature{a, b}
				pairs[pair] = pairs[pair] || l.mix.has[a] && l.mix.has[b]
			}
		}
	}
	t.Logf("%d schedules: %v", seeds, outcomes)
	if seeds < 100 { // a smaller sample can be unlucky
		return
	}
	for pair, covered := range pairs {
		if !covered {
			t.Errorf("no schedule combines regions with %s and %s", pair[0], pair[1])
		}
	}
	for _, outcome := range slices.Sorted(maps.Keys(outcomes)) {
		if outcomes[outcome] == 0 {
			t.Errorf("no request was %s", outcome)
		}
	}
}

// countOutcomes adds the schedule's requests to the counts, which show that the schedules reach every outcome.
func (m *regionMix) countOutcomes(counts map[string]int) {
	count := func(outcome string, happened bool) {
		counts[outcome] += 0
		if happened {
			counts[outcome]++
		}
	}
	for _, q := range m.requests {
		count("admitted", q.verdict.Admitted)
		count("rejected", q.decided && !q.verdict.Admitted)
		count("undecided", !q.decided)
		count("paid by a balance", q.paidByBalance())
		count("short of a balance", q.verdict.Insufficient)
		count("over a shadow limit", q.verdict.Shadowed)
	}
	counts["paid by a bulk lease"] += m.inBulk
}
