package ledger

import (
	"errors"
	"fmt"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

var (
	errStale          = fmt.Errorf("%w: a newer process is running with this node's ID", ErrUndecided)
	errResultMismatch = errors.New("the leader's response does not match the batch")
)

// applier applies a batch's result to the pending state and delivers the verdicts.
type applier struct {
	*pending
	ledger  *Ledger // for reservations
	stripes int     // per lease
	cluster *clusterClock
	metrics *metrics
}

// apply processes the result of the batch in flight.
func (a *applier) apply(fl *inFlight, res quota.Result, err error) {
	a.metrics.batches.Inc()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.completeBatch(fl.batch.Seq)

	switch {
	case err == nil && res.Stale:
		err = errStale
	case err == nil && !resultMatches(&fl.batch, &res):
		err = fmt.Errorf("%w: %w", ErrUndecided, errResultMismatch)
	}
	if err != nil {
		a.failBatch(fl, err)
		return
	}

	for i, use := range fl.signatures {
		use.response <- signatureResponse{result: res.Signatures[i]}
	}

	a.cluster.set(res.Now, fl.sent)
	for i, g := range res.Grants {
		lc := fl.reported[i]
		lc.asking = false
		if fl.batch.Reports[i].Next {
			a.applyNextGrant(lc, lc.usable(g), fl.sent)
		} else {
			a.applyGrant(lc, lc.usable(g), res.Now, fl.sent)
		}
	}

	resolveHolds(fl, res.BulkWindows)
	for i, g := range res.Bulks {
		a.applyBulkGrant(fl, i, g)
	}

	a.applyDecisions(fl, &res)
}

// failBatch fails everything that was waiting for the batch's result.
func (a *applier) failBatch(fl *inFlight, err error) {
	resolveHolds(fl, nil)
	for i := range fl.batch.Takes {
		a.fail(fl.groups[i], err)
	}
	for _, use := range fl.signatures {
		use.response <- signatureResponse{err: err}
	}

	for _, lc := range fl.reported {
		lc.asking = false
	}
	for _, b := range fl.bulks { // the log may not have the report, so the lease must be left to expire
		a.dropBulk(b, fl.sent.mono+a.bulkPolicy.interval)
	}
}

// applyDecisions responds to the requests that the log has decided, and queues the others again.
func (a *applier) applyDecisions(fl *inFlight, res *quota.Result) {
	var again []*request
	for i, d := range res.Decisions {
		a.learnRejectedCost(&fl.batch.Takes[i], fl.groups[i], d, res.Now)
		learnShortfalls(fl.groups[i][0], d, res.Now)
		if d.AwaitsRegions {
			noteRegionWait(fl.groups[i][0], d, fl.sent)
		}

		undecided := a.respond(fl, i, d)
		switch {
		case len(undecided) == 0:
		case d.Unreachable:
			a.fail(undecided, quota.ErrAwaitsRegions)
		case d.Held:
			a.ledger.askHolder(fl.key(undecided[0]), undecided)
		case d.Decided > 0:
			again = append(again, undecided...)
		default:
			a.park(fl.key(undecided[0]), undecided, a.ledger.clock().mono)
		}
	}

	a.putBehind(again)
	if len(a.parked.requests) == 0 {
		a.parked.backoff = 0
	}
}

// applyGrant processes one grant.
func (a *applier) applyGrant(lc *localCounter, g quota.Grant, now int64, sent instant) {
	lc.learn(g.Phase, grantedSpan(g, now))
	current := lc.lease.Load()                           // nil if the report returned the lease
	if g.Units > 0 && a.recalled.has(lc.id, sent.mono) { // the recall arrived while the batch was in flight
		a.markLocked(lc, 0)
	}

	switch {
	case lc.next != nil && lc.next.window == g.Window: // the window changed while the report was in flight
	case g.Units == 0:
		// Nothing more may be spent, so return the remaining units. The log ignores them if the window has
		// ended. If it is still leasing, then it has written them off while this node was silent.
		if current != nil && (g.Window != current.window || g.Phase != quota.Leasing || a.isWrittenOff(current)) {
			lc.returnLease = true
			a.markLocked(lc, 0)
		}
	case current != nil && current.window == g.Window:
		before := current.outstanding
		current.extend(g, sent)
		a.leased.add(lc, current.remains(2))
		a.metrics.leased.Add(float64(g.Units - min(before, g.Units)))
	default:
		fresh := newLease(lc.id, g.Window, a.stripes)
		fresh.reported = sent.mono
		fresh.common = lc.common
		fresh.recorded = a.version >= quota.VersionCommonLeases && lc.recorded
		if r := a.commonRules[lc.id.Rule]; r != nil && r.IsBucket() { // the debt is counted from now, so it is never too low
			fresh.pace = &pacer{Pace: r.Pace(g.Max), full: a.ledger.clock().mono + g.Debt}
		} else if lc.paced { // the rule is gone
			return
		}

		fresh.extend(g, sent)
		lc.lease.Store(fresh)
		a.leased.add(lc, fresh.remains(2))
		a.metrics.leased.Add(float64(g.Units))

		// While the result was in flight, the lease may have been recalled, or its limit removed. A removed limit's usage
		// record waits for the lease, and nothing else would return it.
		recalled := lc.isRecalled(g.Window)
		orphaned := fresh.recorded && a.ledger.isRemoved(lc)
		if a.closing || recalled || orphaned {
			lc.returnLease = true
			a.markLocked(lc, 0)
		}
	}
}

// respond delivers the verdicts for one Take, skipping requests that have timed out. Of the others, the first
// d.Admitted are admitted, the next ones up to d.Decided are rejected, and the rest are returned for a retry.
// Any leftover units go back to the log.
func (a *applier) respond(fl *inFlight, i int, d quota.Decision) (again []*request) {
	t, group := &fl.batch.Takes[i], fl.groups[i]
	if d.Superseded {
		a.fail(group, errSuperseded)
		return nil
	}

	if d.Decided > 0 {
		learnDecision(group[0], group[0].missing, d, fl.sent)
	}

	toAdmit, toReject := d.Admitted, d.Decided-d.Admitted
	balance := group[0].class.balanceMask // a request may be reused as soon as it has its response
	for _, req := range group {
		switch {
		case toAdmit == 0 && toReject == 0:
			again = append(again, req)
			continue
		case !req.state.CompareAndSwap(requestWaiting, requestDecided):
			a.refund(req)
			continue
		case toAdmit > 0:
			toAdmit--
			a.removeUndecided(req)
			a.ledger.fillReceipt(req.receipt, req.class, req.targets, req.paid, req.missing, d.Taken)
			v := quota.Verdict{Admitted: true, Payment: a.ledger.openPayment(req, d.Taken)}
			if req.reserves() {
				v.Reservation = a.ledger.newReservation(req.class, req.targets, req.paid, req.missing, req.price, d.Taken)
			}
			req.response <- response{verdict: v}
		default:
			toReject--
			a.removeUndecided(req)
			v := req.rejection(d)
			a.settleRejected(req, v.ByCaller)
			req.response <- response{verdict: v}
		}
	}

	if toAdmit > 0 {
		a.returnAbandoned(t, d, uint64(toAdmit), balance)
	}
	return again
}

// rejection returns the verdict on a request that the log or the leader has rejected. It names the counters that had too few
// units, among those that were asked. If all had enough, then one of them must be exhausted, but there is no telling which.
func (r *request) rejection(d quota.Decision) quota.Verdict {
	var verdict, fallback quota.Verdict
	next := 0
	for i, rule := range r.class.rules {
		if r.missing&(1<<i) == 0 {
			continue
		}

		units, _ := r.cost(i)
		taken := d.Taken[next]
		next++
		if rule.IsBudget() && d.Insufficient { // the decision doesn't say when the budget could pay
			continue
		}

		tooFewLeft := taken.Max > 0 && taken.Left < uint64(units)
		budgetSpent := rule.IsBudget() && d.RetryAfter > longestWindowMillis
		if tooFewLeft || budgetSpent {
			rejectBy(&verdict, rule)
		}
		if !rule.IsBudget() {
			rejectBy(&fallback, rule)
		}
	}

	if verdict.By == nil {
		verdict = fallback
	}
	verdict.RetryAfter = time.Duration(d.RetryAfter) * time.Millisecond
	verdict.Insufficient = d.Insufficient
	mayWait := verdict.By != nil && verdict.By.Wait > 0
	verdict.ByCaller = d.ByCaller || mayWait
	if d.Insufficient {
		verdict.Scope = quota.ScopeProduct
	}
	return verdict
}

// longestWindowMillis is more than any limit but a budget can make a request wait.
const longestWindowMillis = 10 * 365 * 24 * 3600 * 1000

// settleRejected disposes of the units that a rejected request has taken from leases. If a per-caller limit rejected
// the request, it counts against no other limit, so all the units go back. Otherwise only the per-caller units
// go back, because rejected requests still count against limit-wide counters.
func (a *applier) settleRejected(req *request, byCaller bool) {
	for i, le := range req.payments() {
		units, reserve := req.cost(i)
		back := !req.class.rules[i].countsRejected(byCaller)
		switch {
		case reserve:
			s := quota.Settle{Counter: le.counter, Window: le.window, Reserved: uint64(units)}
			if back {
				s.Back = s.Reserved
			} else {
				a.markUnserved(le, s.Reserved)
			}
			a.settleLocked(le, s)
		case back:
			a.unspend(le, uint64(units))
		default:
			a.markUnserved(le, uint64(units))
		}
	}
}

// returnAbandoned returns units that the log granted to n requests that have since timed out. The balance argument is
// class.balanceMask.
func (a *applier) returnAbandoned(t *quota.Take, d quota.Decision, n uint64, balance uint64) {
	for i, item := range t.Items {
		cost, reserve := t.Cost(i)
		window, units := d.Taken[i].Window, n*uint64(cost)
		// A bucket may have refilled since, and a client that never got a verdict must not raise its rate.
		if window == 0 || a.isCommonBucket(item.ID) {
			continue
		}

		if reserve || balance&(1<<i) != 0 {
			a.settles = append(a.settles, quota.Settle{Counter: item.ID, Window: window, Reserved: units, Back: units})
		} else {
			a.returns = append(a.returns, quota.Return{Counter: item.ID, Window: window, N: units})
		}
	}
}

// learnRejectedCost remembers that a counter has permanently rejected requests of this cost. It needs a Take
// with a single counter, since only then is it clear which counter rejected them. Per-caller counters are
// skipped, because their rejection may come from the overflow counter, which nodes do not track. So are
// caps, which keep their window ID when they are raised.
func (a *applier) learnRejectedCost(t *quota.Take, group []*request, d quota.Decision, now int64) {
	sameCostAboveOne := t.Units >= 2 && t.Singles == 0
	rejectedForGood := !d.Superseded && d.Decided != d.Admitted && d.RetryAfter > rejectedForNowMillis
	oneWindow := len(d.Taken) == 1 && d.Taken[0].Window != 0
	if !sameCostAboveOne || !rejectedForGood || !oneWindow {
		return
	}

	targets := group[0].targets
	if len(targets) != 1 || targets[0].id.Caller != (quota.Digest{}) || !group[0].class.rules[0].traits.NodesReject {
		return
	}
	taken, lc := d.Taken[0], targets[0].localCounter
	if taken.Window < lc.phaseWindow.window { // the window has been reset since
		return
	}

	if known := lc.rejectedCost.Load(); known == nil || known.window != taken.Window || t.Units < known.units {
		window := span{window: taken.Window, ends: now + taken.EndsIn, max: taken.Max}
		lc.rejectedCost.Store(&costRejection{span: window, units: t.Units})
	}
}

// rejectedForNowMillis is the longest RetryAfter of a temporary rejection. Anything longer is permanent.
const rejectedForNowMillis = int64(time.Second / time.Millisecond)

// learnDecision caches the state of a request's counters, as reported in a decision from the log or the leader.
func learnDecision(req *request, counters uint64, d quota.Decision, sent instant) {
	if d.Taken == nil {
		return
	}

	next := 0
	for i, tgt := range req.targets {
		if counters&(1<<i) == 0 {
			continue
		}

		if d.Insufficient && req.class.balanceMask&(1<<i) != 0 {
			tgt.insufficientUntil.Store(sent.mono + insufficientFor)
		}
		if taken := d.Taken[next]; taken.Max > 0 && req.class.buckets&(1<<i) != 0 {
			units, _ := req.cost(i)
			tgt.learnBucket(taken, units, d.Decided > d.Admitted, sent)
		} else if taken.Max > 0 {
			// After a temporary rejection, units may be back within a second.
			usedUp := d.Decided > d.Admitted && taken.Left == 0 && d.RetryAfter > rejectedForNowMillis
			tgt.lastDecision.Store(&decision{
				ends:   sent.mono + taken.EndsIn*int64(time.Millisecond),
				max:    taken.Max,
				left:   taken.Left,
				used:   taken.Used,
				usedUp: usedUp,
			})
			if le := tgt.lease.Load(); le != nil && le.window == taken.Window && taken.Used > 0 {
				le.topUp(0, taken.Used)
			}
		}
		next++
	}
}

// resultMatches reports whether the result has an entry for every item in the batch.
func resultMatches(batch *quota.Batch, res *quota.Result) bool {
	for i, d := range res.Decisions {
		if i < len(batch.Takes) && !d.Superseded && len(d.Taken) != len(batch.Takes[i].Items) {
			return false
		}
	}
	return len(res.Decisions) == len(batch.Takes) &&
		len(res.Grants) == len(batch.Reports) &&
		len(res.Signatures) == len(batch.Signatures) &&
		len(res.Bulks) == len(batch.Bulks)
}

// isWrittenOff reports whether the log has written off a lease for which it has just granted no units. A grant includes
// the units that the node already holds, so an empty one for an open lease means that the log no longer counts them as
// leased.
func (a *applier) isWrittenOff(le *lease) bool {
	return a.version >= quota.VersionBudgets && le.recorded && le.outstanding > 0 && !le.closed
}
