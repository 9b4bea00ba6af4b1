package ledger

import (
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// In these schedules, every request needs a token bucket, and those to endpoint "e" need a window too. A bucket has no
// windows to account for, so the checker judges it as a client would, by when requests began and were answered.

// bucketSeeds is the first seed of these schedules.
const bucketSeeds = 3_000_000_000

// simBucket is the state of a schedule with a bucket.
type simBucket struct {
	on      bool
	waiting []*pacedRequest
	// decided lists the requests of each caller that got a verdict.
	decided map[string][]*pacedRequest
	// fastest is the highest rate that was deployed, in units per second. If deploys is not set, it never changes.
	fastest uint64
	deploys bool
	// credits lists what leader changes and restores may have added.
	credits []bucketCredit
	// latest describes the latest entry.
	latest struct {
		term      uint64
		now, real int64
	}
	backup   []byte
	isolated *simNode
	// inMemory counts the requests that the leader decided from its lease.
	inMemory int
	// slow is set if the burst takes much longer than a second to refill.
	slow bool
	bulk simBulkBucket
}

// pacedRequest is a request with the real times at which it began and was answered.
type pacedRequest struct {
	*request
	caller          simCaller
	cost            uint64
	withWindow      bool
	begun, answered int64
	verdict         quota.Verdict
	// The remaining fields describe the request, the node and the log as of when it began; see checkRetryAfter.
	asked           *quota.Request
	node            *simNode
	applied, logged int
	long            *localCounter
	told            bool
}

// bucketCredit is a jump of cluster time, or a restore, between two real times.
type bucketCredit struct {
	from, to, jump int64
	restore        bool
}

// setUpBucket deploys the bucket, and in half of the schedules the window.
func (w *world) setUpBucket() {
	if w.seed >= retrySeeds {
		w.combineLimits()
		return
	}
	if w.seed >= planSeeds {
		w.setUpPlans()
		return
	}
	if w.hasBulkBucket() {
		w.limitRateByBucket()
		return
	}
	w.version, w.kinds = w.latestVersion(), simKinds{callers: 1 + w.rng.IntN(3), evictsCallers: w.chance(2), costs: w.chance(3)}
	bucket := quota.Limit{Max: uint64(20 + w.rng.IntN(300)), ResetSeconds: 1, Burst: uint32(3 + w.rng.IntN(40)), AdmittedOnly: true}
	slow := w.seed%5 >= 3
	if slow { // the loss bound may be zero, less than a request's cost, or many units
		bucket.Burst = uint32(3 + w.rng.IntN([]int{17, 100, 1500}[w.rng.IntN(3)]))
		bucket.Max, bucket.ResetSeconds = uint64(1+w.rng.IntN(20)), []uint32{1, 3600}[w.rng.IntN(2)]
	}
	if !w.chance(3) {
		bucket.By, bucket.MaxCallers = quota.ByIP, 100
		bucket.Plans = []quota.Plan{{Name: "high", Max: 2 * bucket.Max, Burst: 2 * bucket.Burst}}[:w.rng.IntN(2)]
	}
	w.limits = []quota.Limit{bucket}
	if w.chance(2) {
		w.limits = append(w.limits, quota.Limit{Endpoint: "e", Max: uint64(10 + w.rng.IntN(300)), ResetSeconds: longSeconds, AdmittedOnly: true})
	}
	w.bucket = simBucket{on: true, decided: map[string][]*pacedRequest{}, fastest: bucket.Max, deploys: w.faults && w.chance(5), slow: slow}
	w.timeout = 1500
	w.after(w.between(100, 900), w.operateBucket)
}

// operateBucket transfers leadership, isolates or pauses the leader, or takes or restores a backup.
func (w *world) operateBucket() {
	if w.trafficStopped {
		return
	}
	w.after(w.between(200, 900), w.operateBucket)
	switch b := &w.bucket; {
	case !w.canCommit() || w.inFlight != nil || b.isolated != nil:
	case !w.faults:
		w.leaderLost()
	case !b.deploys && b.slow && w.chance(3):
		w.leader.pausedUntil = w.now + w.between(300, 900)
		w.after(w.between(20, 60), w.leaderLost)
	case !b.deploys:
		w.isolateLeader()
	case b.backup == nil:
		b.backup = w.logState.Append(nil)
	default:
		w.commit(simEntry{term: w.term, stamp: w.stamp(), backup: b.backup})
	}
}

// isolateLeader partitions the leader for longer than its leases last. It doesn't learn that it has been deposed.
func (w *world) isolateLeader() {
	n := w.leader
	n.partitioned, w.bucket.isolated = true, n
	w.after(w.between(20, 60), w.leaderLost)
	w.after(w.between(600, 900), func() {
		n.partitioned, w.bucket.isolated = false, nil
		w.afterOnNode(n, 0, n.heartbeat)
		w.afterOnNode(n, 0, n.follow)
	})
}

// applyPaced applies an entry's adjustment or restore, and notes how the entry moves cluster time.
func (w *world) applyPaced(s *quota.State, e simEntry, isLog bool) {
	b := &w.bucket
	if e.adjust != nil {
		_ = s.Adjust(*e.adjust, simAdjustment) // the window exists
	}
	if e.backup != nil {
		old, err := quota.DecodeState(e.backup, w.version)
		if err != nil {
			panic(err)
		}
		s.Replace(old, true)
	}
	if !isLog {
		return
	}
	b.fastest = max(b.fastest, w.limits[0].Max)
	if e.backup != nil || e.limits != nil && len(w.log) > 1 {
		b.credits = append(b.credits, bucketCredit{from: w.now, to: w.now + 600*ms, restore: true})
	}
	if jump := (s.Now()-b.latest.now)*ms - (w.now - b.latest.real); b.latest.term != 0 && e.term != b.latest.term && jump > 0 {
		b.credits = append(b.credits, bucketCredit{from: b.latest.real, to: w.now + 600*ms, jump: jump})
	}
	b.latest.term, b.latest.now, b.latest.real = e.term, s.Now(), w.now
}

// applyBatch applies a batch, and checks its grants against the plans, or what it costs a bucket whose holder is lost.
func (w *world) applyBatch(s *quota.State, f *quota.Batch) quota.Result {
	if w.plans.on && s == w.logState {
		_, latest := s.Progress(f.Node, f.Incarnation)
		res := s.Apply(f)
		if f.Seq > latest { // a retried batch gets its original grants
			w.check.checkGrantsCurrent(f, res)
		}
		if w.hasAlerts() {
			w.check.checkAlerts()
		}
		if w.hasOverflow() {
			w.check.checkOverflowAlerts()
		}
		return res
	}
	if w.hasBulkBucket() && s == w.logState {
		return w.applyBulkBatch(s, f)
	}
	if !w.bucket.on || w.seed >= planSeeds || s != w.logState || w.version < quota.VersionBudgets || w.bucket.deploys || !w.faults {
		return s.Apply(f)
	}
	before := w.readCallers(w.limits[0])
	res := s.Apply(f)
	for i, after := range w.readCallers(w.limits[0]) {
		if was := before[i]; was.Window != 0 && was.Phase != quota.Strict && after.Window != was.Window {
			w.check.checkLossBound(was, after, f, res)
		}
	}
	return res
}

// callerReading is the state of the counter that a caller uses.
type callerReading struct {
	quota.Reading
	id  quota.ID
	who simCaller
}

// readCallers returns each caller's counter under a limit, according to the log.
func (w *world) readCallers(limit quota.Limit) (list []callerReading) {
	for _, r := range w.logState.Rules("d") {
		for i := 0; i < w.kinds.callers && r.Limit.Name() == limit.Name(); i++ {
			one := callerReading{id: quota.ID{Rule: r.ID}, who: w.onPlan(fmt.Sprint("c", i))}
			if r.By != quota.ByAll {
				one.id.Caller = quota.DigestOf(r.Seed, []byte(one.who.name))
			}
			one.Reading = w.check.readCounter(w.logState, one.id)
			list = append(list, one)
		}
	}
	return list
}

// checkLossBound checks a batch that has ended a bucket's lease. Unless the holder returned it, the bucket may have
// lost a second's refill or 5% of its burst, in whole units, but it must lack all that the holder has admitted.
func (c *checker) checkLossBound(before, after callerReading, f *quota.Batch, res quota.Result) {
	if slices.ContainsFunc(f.Reports, func(r quota.Report) bool { return r.Paced && !r.Renew && r.Window == before.Window }) {
		return
	}
	pace, was := before.Bucket(before.who.plan)
	_, is := after.Bucket(before.who.plan)
	for i, t := range f.Takes {
		if slices.ContainsFunc(t.Items, func(item quota.Item) bool { return item.ID == before.id }) {
			was += pace.Refill(uint64(res.Decisions[i].Admitted) * uint64(t.Units))
		}
	}
	if most := max(pace.Max/uint64(before.ResetSeconds), pace.Burst*5/100); is-was > pace.Refill(most) {
		c.fail("bounded loss: a lost lease cost a bucket %.2f units, but may cost %d", float64(is-was)/float64(pace.Refill(1)), most)
	}
	name, admitted := before.who.name, uint64(0)
	if before.By == quota.ByAll {
		name = ""
	}
	for _, r := range c.w.bucket.decided[name] {
		if r.verdict.Admitted {
			admitted += r.cost
		}
	}
	jump, _ := c.w.bucket.creditsBetween(0, c.w.now)
	if left := pace.Left(is); float64(admitted+left) > float64(pace.Burst)+c.refilled(pace, c.w.now+c.w.now/100+jump+4*ms) {
		c.fail("never over: a bucket of %d units has %d left after a lost lease, although it has admitted %d", pace.Burst, left, admitted)
	}
}

// checkWithinLease checks that the log would assume at least what a bucket's holder has taken, if it lost the holder
// now. It skips the buckets that refill noticeably during a schedule.
func (c *checker) checkWithinLease(n *simNode, one *quota.Request) {
	cl := n.ledger.class(one)
	if cl == nil || c.w.limits[0].ResetSeconds == 1 {
		return
	}
	a := n.ledger.targets(cl.rules, cl.fixed, one, nil)[0]
	if le := a.lease.Load(); le != nil && le.alive(n.clock()) {
		r, left := c.readCounter(c.w.logState, a.id), le.pace.Left(le.pace.debt(n.mono()))
		if r.Window == le.window && r.Pool > left+le.pace.Burst*5/100+1 {
			c.fail("never over: the holder has %d of a bucket's %d units left, but has reported %d", left, le.pace.Burst, r.Pool)
		}
	}
}

// onPlan returns a caller with its plan. Unless the schedule is about plans, only c0 has one, which is "high".
func (w *world) onPlan(name string) simCaller {
	if w.plans.on {
		return simCaller{name, w.plans.callers[name].plan}
	}
	if name == "c0" {
		return simCaller{name, "high"}
	}
	return simCaller{name: name}
}

// askPaced submits a request.
func (w *world) askPaced(n *simNode, one *quota.Request) {
	who := w.onPlan(one.Caller.(simCaller).name)
	if w.hasBulkBucket() {
		who = w.drawRare(one)
	}
	one.Caller = who
	if w.hasAlerts() {
		w.drawReservation(one)
	}
	if w.bucket.slow && w.kinds.costs && w.chance(40) {
		one.Units = 1 + w.rng.Uint32N(w.limits[0].Burst/8+1)
	}
	if w.limits[0].By == quota.ByAll {
		who = simCaller{}
	}
	r := &pacedRequest{caller: who, cost: uint64(one.Units), withWindow: one.Endpoint != "", begun: w.now}
	r.asked, r.node, r.applied, r.logged = one, n, n.applied, len(w.log)
	if cl := n.ledger.class(one); w.retries.on && cl != nil {
		r.long = n.ledger.targets(cl.rules, cl.fixed, one, nil)[1].localCounter
		r.told = w.retries.told[r.long]
	}
	spent := len(n.ledger.gates[0].spent)
	v, waits, err := n.ledger.ask(one, 0)
	if w.hasBulkBucket() && len(n.bulkPaid(spent)) > 0 {
		w.admittedRare(n)
	}
	if w.bucket.slow && !w.bucket.deploys && n == w.leader {
		w.check.checkWithinLease(n, one)
	}
	r.request = waits
	switch {
	case waits != nil:
		w.bucket.waiting = append(w.bucket.waiting, r)
		w.afterOnNode(n, 0, n.step)
		w.after(int64(w.timeout)*ms, func() { waits.state.CompareAndSwap(requestWaiting, requestGone) })
		w.collectPaced()
	case err == nil:
		w.decidedPaced(r, v, false)
	}
}

// collectPaced records the verdicts that have arrived.
func (w *world) collectPaced() {
	w.bucket.waiting = slices.DeleteFunc(w.bucket.waiting, func(r *pacedRequest) bool {
		select {
		case a := <-r.response:
			if a.relayed {
				w.bucket.inMemory++
			}
			if a.err == nil {
				r.node.ledger.extendRelayedRetry(&a, r.class, r.asked)
				w.decidedPaced(r, a.verdict, !a.relayed)
			}
			return true
		default:
			return false
		}
	})
}

func (w *world) decidedPaced(r *pacedRequest, v quota.Verdict, byLog bool) {
	r.answered, r.verdict = w.now, v
	if w.hasAlerts() {
		w.settleSoon(r)
	}
	if w.retries.on && !v.Admitted {
		w.check.rejectedRequests++
		w.check.checkRetryAfter(r, byLog)
	}
	w.bucket.decided[r.caller.name] = append(w.bucket.decided[r.caller.name], r)
}

// checkBucket checks the guarantees of the bucket, and that the window and the bucket never take units for each other's
// rejections.
func (c *checker) checkBucket() {
	w, b, windowed := c.w, &c.w.bucket, uint64(0)
	switch {
	case w.hasAlerts(): // checked as they happen
	case w.hasOverflow():
		c.checkOverflowExit()
	case w.plans.on:
		c.checkPlans()
	}
	if w.plans.on || w.retries.on {
		return
	}
	for _, all := range b.decided {
		limit := w.limits[0]
		limit.Max = b.fastest
		pace := limit.Pace(limit.PlanValue(all[0].caller.plan))
		pace.Max = max(pace.Max, b.fastest)
		admitted := slices.DeleteFunc(slices.Clone(all), func(r *pacedRequest) bool { return !r.verdict.Admitted })
		c.admittedRequests += len(admitted)
		c.rejectedRequests += len(all) - len(admitted)
		c.checkNeverOverPace(admitted, pace)
		for _, r := range all {
			switch {
			case r.verdict.Admitted && r.withWindow:
				windowed += r.cost
			case !r.verdict.Admitted && !r.withWindow && !b.deploys:
				c.checkNotBeforeDue(r, admitted)
				c.checkBucketRejections(r, admitted, pace)
			}
		}
	}
	c.relays = b.inMemory
	if len(w.limits) == 1 || b.deploys {
		return
	}
	if w.hasBulkBucket() {
		c.checkWithinQuotas()
		return
	}
	if r := w.logState.Readings("d", 0)[1]; windowed > r.Max || !w.faults && r.Used > windowed+c.pendingUnits() {
		c.fail("the window has admitted %d of %d units, and counts %d", windowed, r.Max, r.Used)
	}
}

// pendingUnits returns the units of the requests that are still undecided. None may have waited long without a fault.
func (c *checker) pendingUnits() (units uint64) {
	for _, r := range c.w.bucket.waiting {
		units += r.cost
		if c.w.now-r.begun > 300*ms {
			c.fail("bounded: a request has waited for %d ms without a fault", (c.w.now-r.begun)/ms)
		}
	}
	return units
}

// refilled returns the units that a bucket gains in d ns.
func (c *checker) refilled(p quota.Pace, d int64) float64 {
	return float64(p.Max) * float64(d) / float64(time.Second) / float64(c.w.limits[0].ResetSeconds)
}

// checkNeverOverPace checks every interval that begins with a request. The admitted ones are sorted by when they were
// answered.
func (c *checker) checkNeverOverPace(admitted []*pacedRequest, p quota.Pace) {
	for _, first := range admitted {
		units := uint64(0)
		for _, last := range admitted {
			if last.begun < first.begun {
				continue
			}
			units += last.cost
			jump, restores := c.w.bucket.creditsBetween(first.begun, last.answered)
			d := last.answered - first.begun
			if most := float64(p.Burst*(1+2*restores)) + c.refilled(p, d+d/100+jump+4*ms); float64(units) > most {
				c.fail("never over: a bucket admitted %d units in the %d ms from %d ms, but may admit %.1f", units, d/ms, first.begun/ms, most)
				return
			}
		}
	}
}

// creditsBetween returns the jumps of cluster time and the number of restores and deploys that affect an interval.
func (b *simBucket) creditsBetween(from, to int64) (jump int64, restores uint64) {
	for _, g := range b.credits {
		if g.from <= to && from <= g.to {
			jump += g.jump
			if g.restore {
				restores++
			}
		}
	}
	return jump, restores
}

// checkNotBeforeDue checks that no later request of the same cost passed before the time that a rejection named.
func (c *checker) checkNotBeforeDue(r *pacedRequest, admitted []*pacedRequest) {
	wait := int64(r.verdict.RetryAfter)
	if wait == 0 {
		c.fail("never early: a request was rejected at %d ms, but told that it is due", r.answered/ms)
	}
	for _, a := range admitted {
		if a.begun <= r.answered || a.cost < r.cost || a.answered >= r.begun+wait {
			continue
		}
		if jump, _ := c.w.bucket.creditsBetween(r.begun, a.answered); a.answered < r.begun+wait-wait/50-jump-4*ms {
			c.fail("consistent: a request passed at %d ms, but one at %d ms was told to wait %d ms", a.answered/ms, r.begun/ms, wait/ms)
		}
	}
}

// checkBucketRejections checks that, without faults, a request is rejected only if its caller has exceeded the rate.
// Each lease and leader may withhold a few ms of refill, and a bulk lease what refills until its report.
func (c *checker) checkBucketRejections(r *pacedRequest, admitted []*pacedRequest, p quota.Pace) {
	if c.w.faults {
		return
	}
	units := r.cost
	for _, a := range slices.Backward(admitted) {
		if a.begun > r.answered {
			continue
		}
		d := r.begun - a.answered
		units += a.cost
		if float64(units) > float64(p.Burst)+c.refilled(p, d-d/20-25*ms-c.w.reportDelay()) {
			return
		}
	}
	if c.w.now-r.answered > 100*ms { // otherwise the requests that explain it may still be undecided
		c.fail("never early: a bucket rejected a request at %d ms although its caller was within the rate", r.begun/ms)
	}
}
