package ledger

import (
	"errors"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// These checks judge a schedule with several limits as its clients would, by when requests began and what responses
// they got. Each limit is checked according to its kind.

func (q *regionRequest) consumer() string { return q.Caller.(simCaller).name }

func (q *regionRequest) paidByBalance() bool { return q.verdict.Payment != nil }

// callerUnder returns the name of the request's counter under a limit.
func (q *regionRequest) callerUnder(limit *quota.Limit) string {
	if limit.By == quota.ByAll {
		return ""
	}
	return q.consumer()
}

// unitsUnder returns what a limit charges for a cost.
func unitsUnder(limit *quota.Limit, cost uint64) uint64 {
	if limit.CountsRequests {
		return 1
	}
	return cost
}

// countShared adds an admitted request to the shared windows on its receipt, or subtracts it if sign is negative. It
// checks that the regions together stay within each limit.
func (r *simRegion) countShared(q *regionRequest, sign int64) {
	for _, item := range q.Receipt.Items {
		limit := r.limits[item.Counter.Rule]
		if len(limit.Regions) == 0 || limit.Shadow {
			continue
		}
		window := sharedWindow{limit.Name(), q.callerUnder(&limit), r.windows[counterWindow{item.Counter.Rule, item.Window}]}
		r.used[window] += uint64(sign) * unitsUnder(&limit, q.units)
		if r.used[window] > limit.Max {
			r.fail("never over: %s admits unit %d of %d in the window of %q that ends at %d", r.name, r.used[window], limit.Max, window.caller, window.ends)
		}
	}
}

// checkMix runs the checks that need the complete schedule.
func (fed *federation) checkMix() {
	for _, r := range fed.regions {
		for i := range fed.mix.others {
			for caller, admitted := range r.admittedUnder(&fed.mix.others[i]) {
				r.checkLimit(&fed.mix.others[i], caller, admitted)
			}
		}
	}
	if fed.faults {
		return
	}
	for _, q := range fed.mix.requests {
		switch {
		case q.verdict.Admitted:
			q.checkAdmission()
		case q.decided && !q.isExplained(false):
			fed.fail("never early: %s rejects %d units for %s at %d ms although every limit has room: %+v", q.region.name, q.Units, q.consumer(), q.answered.real/ms, q.verdict)
		case fed.outages && errors.Is(q.err, quota.ErrAwaitsRegions): // see simRegion.checkUndecided
		case !q.decided && q.begun.real > recoveryTime:
			fed.fail("bounded: %s leaves a request from %d ms undecided: %v", q.region.name, q.begun.real/ms, q.err)
		}
		if q.verdict.Shadowed && !q.isExplained(true) {
			fed.fail("never early: %s reports %s at %d ms although every shadow limit has room", q.region.name, q.consumer(), q.answered.real/ms)
		}
	}
}

// admittedUnder returns the region's admitted requests, in the order in which they began, for each counter of a limit.
func (r *simRegion) admittedUnder(limit *quota.Limit) map[string][]*regionRequest {
	all := map[string][]*regionRequest{}
	for _, q := range r.mix.requests {
		if q.region != r {
			continue
		}
		caller := q.callerUnder(limit)
		admitted := all[caller]
		if q.verdict.Admitted {
			admitted = append(admitted, q)
		}
		all[caller] = admitted
	}
	return all
}

// checkLimit checks one counter of a limit that belongs to this region alone.
func (r *simRegion) checkLimit(limit *quota.Limit, caller string, admitted []*regionRequest) {
	var served uint64
	for _, q := range admitted {
		served += unitsUnder(limit, q.units)
	}
	switch kind := limit.Kind(); {
	case len(limit.Regions) > 0: // see countShared
	case kind == quota.KindAllowance: // it is checked along with its balance
	case kind == quota.KindBalance:
		r.checkPayments(caller, served)
	case limit.ResetSeconds == 1:
		r.checkRate(limit, admitted)
	case !limit.Shadow && served > limit.Max:
		r.fail("never over: %s admits %d units for %q under a limit of %d", r.name, served, caller, limit.Max)
	case !r.w.faults:
		// In particular, a request that fails while it waits for another region must cost nothing.
		used := r.readingOf(limit, caller).Used
		if used < served || used > served && limit.AdmittedOnly {
			r.fail("books: %s served %d units for %q, but its %v (shadow: %t) counts %d", r.name, served, caller, kind, limit.Shadow, used)
		}
	}
}

// readingOf returns the state of a limit's counter.
func (r *simRegion) readingOf(limit *quota.Limit, caller string) quota.Reading {
	all := r.w.logState.Readings(simOwner(*limit), 0)
	if limit.By != quota.ByAll {
		all = r.w.logState.Callers(simOwner(*limit), 0, simCaller{name: caller}.CallerBy)
	}
	return all[slices.IndexFunc(all, func(one quota.Reading) bool { return one.Limit.Name() == limit.Name() })]
}

// allowance returns the allowance, or nil.
func (m *regionMix) allowance() *quota.Limit {
	if i := slices.IndexFunc(m.others, func(limit quota.Limit) bool { return limit.ThenPrepaid }); i >= 0 {
		return &m.others[i]
	}
	return nil
}

// checkPayments checks that a consumer was served no more than it could pay for and, unless nodes failed, that it paid
// for exactly what it was served.
func (r *simRegion) checkPayments(consumer string, served uint64) {
	balance := r.w.logState.Balance("p", consumer)
	paid, funds := balance.Paid, r.mix.credit
	if allowance := r.mix.allowance(); allowance != nil {
		paid, funds = paid+r.readingOf(allowance, consumer).Used, funds+allowance.Max
	}
	if served > funds {
		r.fail("never below zero: %s served %d units to %s, who could pay for %d", r.name, served, consumer, funds)
	}
	if !r.w.faults && (paid != served || balance.Reserved+balance.Lost > 0) {
		r.fail("books: %s served %d units to %s, who paid %d: %+v", r.name, served, consumer, paid, balance)
	}
}

// checkRate checks every interval of up to a second against a bucket, or against a rate limit, of which such an
// interval can touch two windows.
func (r *simRegion) checkRate(limit *quota.Limit, admitted []*regionRequest) {
	for i, first := range admitted {
		var units uint64
		var d int64
		for _, last := range admitted[i:] {
			d = max(d, last.answered.real-first.begun.real)
			if d > 950*ms || last.answered.term != first.begun.term { // a new leader's clock may be ahead
				break
			}
			units += unitsUnder(limit, last.units)
			most := 2 * limit.Max
			if limit.IsBucket() {
				most = uint64(limit.Burst) + limit.Max*uint64(d+d/50+10*ms)/uint64(1000*ms)
			}
			if units > most {
				r.fail("never over: %s admits %d units in the %d ms from %d ms, but its %v allows %d", r.name, units, d/ms, first.begun.real/ms, limit.Kind(), most)
				return
			}
		}
	}
}

// checkAdmission checks that a request counts against the shared limits, and that the allowance pays first.
func (q *regionRequest) checkAdmission() {
	r := q.region
	for _, limit := range r.w.limits {
		isLimit := func(item quota.ReceiptItem) bool { return limit.Equal(r.limits[item.Counter.Rule]) }
		if len(limit.Regions) > 0 && !slices.ContainsFunc(q.Receipt.Items, isLimit) {
			r.fail("never over: %s admits a request at %d ms without counting it against %+v", r.name, q.answered.real/ms, limit.Name())
		}
	}
	if allowance := r.mix.allowance(); allowance != nil && q.paidByBalance() && !q.mayExceed(allowance, allowance.Max, anyRequest) {
		r.fail("allowance first: %s charges the balance of %s at %d ms", r.name, q.consumer(), q.answered.real/ms)
	}
}

// isExplained reports whether the demand on at least one limit was high enough to reject the request. It considers either
// the shadow limits or the others.
func (q *regionRequest) isExplained(shadow bool) bool {
	return slices.ContainsFunc(q.region.w.limits, func(limit quota.Limit) bool {
		switch kind := limit.Kind(); {
		case limit.Shadow != shadow || kind == quota.KindMeter:
			return false
		case kind == quota.KindAllowance:
			return q.verdict.RetryAfter <= time.Second && q.mayExceed(&limit, limit.Max, anyRequest) && q.awaitsSettlement(&limit)
		case len(limit.Regions) > 0:
			return q.mayExceedShared(&limit)
		case kind == quota.KindBalance:
			return q.mayExceed(&limit, q.region.mix.credit, func(o *regionRequest) bool { return o.paidByBalance() || !o.decided })
		case kind == quota.KindBucket:
			return q.mayExceedBucket(&limit)
		case limit.ResetSeconds == 1:
			return q.mayExceed(&limit, limit.Max, func(o *regionRequest) bool { return o.answered.real > q.begun.real-1100*ms })
		}
		return q.mayExceed(&limit, limit.Max, anyRequest)
	})
}

func anyRequest(*regionRequest) bool { return true }

// awaitsSettlement reports whether another request may have had a reservation on the allowance. Until the log has its
// settlement, it can't tell which source must pay, and rejects requests temporarily.
func (q *regionRequest) awaitsSettlement(allowance *quota.Limit) bool {
	return slices.ContainsFunc(q.region.mix.requests, func(o *regionRequest) bool {
		return q.competesWith(o, allowance) && o.Reserve && o.verdict.Admitted && !o.paidByBalance() &&
			o.begun.real <= q.answered.real && o.answered.real > q.begun.real-300*ms
	})
}

// mayExceed reports whether the request exceeds the given room together with the others that may have counted on its
// counter. The function counts selects the candidates.
func (q *regionRequest) mayExceed(limit *quota.Limit, room uint64, counts func(*regionRequest) bool) bool {
	units := unitsUnder(limit, uint64(q.Units))
	for _, o := range q.region.mix.requests {
		if o.begun.real > q.answered.real || units > room {
			break
		}
		if q.competesWith(o, limit) && counts(o) {
			units += o.heldUnder(limit)
		}
	}
	return units > room
}

// competesWith reports whether another request uses the same counter.
func (q *regionRequest) competesWith(o *regionRequest, limit *quota.Limit) bool {
	return o != q && (o.region == q.region || len(limit.Regions) > 0) && o.callerUnder(limit) == q.callerUnder(limit)
}

// heldUnder returns the most that the request can have held of a limit.
func (q *regionRequest) heldUnder(limit *quota.Limit) uint64 {
	if q.decided && !q.verdict.Admitted && limit.AdmittedOnly {
		return 0
	}
	return unitsUnder(limit, uint64(q.Units))
}

// mayExceedShared reports whether the regions together may have used up a window in which the request was decided.
func (q *regionRequest) mayExceedShared(limit *quota.Limit) bool {
	slack := int64(20) // ms by which nodes can misjudge cluster time
	if limit.Shadow {
		slack = 250 // nodes charge these afterwards
	}
	for window := (q.begun.cluster - slack) / simPeriod; window <= (q.answered.cluster+slack)/simPeriod; window++ {
		inWindow := func(o *regionRequest) bool {
			return (o.begun.cluster-slack)/simPeriod <= window && window <= (o.answered.cluster+slack)/simPeriod
		}
		room := limit.Max
		if limit.RejectAtEnd || q.answered.latest >= (window+1)*simPeriod { // a region whose window is over gives nothing
			room = q.region.leastKept(limit)
		}
		if q.mayExceed(limit, room, inWindow) {
			return true
		}
	}
	return false
}

// leastKept returns how many units of a shared window the region has at least if it gets none from the others.
func (r *simRegion) leastKept(limit *quota.Limit) uint64 {
	var own, all uint64
	for _, share := range limit.Regions {
		all += uint64(share.Weight)
		if share.Name == r.name {
			own = uint64(share.Weight)
		}
	}
	return limit.Max * own / all / 32 // it may have given the rest of its share to busier regions
}

// mayExceedBucket reports whether some interval that ends with the request has more demand than the bucket allows. Each
// lease may withhold a few ms of refill.
func (q *regionRequest) mayExceedBucket(limit *quota.Limit) bool {
	units := unitsUnder(limit, uint64(q.Units))
	for _, o := range slices.Backward(q.region.mix.requests) {
		if o.begun.real > q.answered.real || !q.competesWith(o, limit) {
			continue
		}
		units += o.heldUnder(limit)
		d := q.begun.real - o.answered.real
		if units > uint64(limit.Burst)+limit.Max*uint64(max(d-d/20-25*ms, 0))/uint64(1000*ms) {
			return true
		}
	}
	return false
}
