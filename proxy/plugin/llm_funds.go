package plugin

import (
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// This file decides whether a rejected LLM request has anything to wait for.

// Funds reads the counters on the local replica, without waiting for other nodes. The times are in Unix ms. It must be safe for
// concurrent use.
type Funds interface {
	Readings(owner string, now int64) []quota.Reading
	CallerReadings(owner string, now int64, caller func(quota.By) []byte) []quota.Reading
	Budget(id string, now int64) quota.Budget
	Balance(product, consumer string) (b quota.Balance, prepaid bool)
}

// readingOf returns the caller's counter under the limit that has rejected accounting.request.
func (e *Exchange) readingOf(funds Funds, v *quota.Verdict, now int64) (r quota.Reading, found bool) {
	owner, caller := e.state.accounts.request.API, quota.Caller(e)
	if v.Scope == quota.ScopeProduct {
		owner, caller = e.product.Key, (*productCaller)(e)
	}

	var readings []quota.Reading
	if v.By.By == quota.ByAll {
		readings = funds.Readings(owner, now)
	} else {
		readings = funds.CallerReadings(owner, now, caller.CallerBy)
	}

	i := slices.IndexFunc(readings, func(r quota.Reading) bool { return r.Name() == v.By.Name() })
	if i < 0 {
		return r, false
	}
	return readings[i], true
}

// llmLimits corrects the reason of two rejections, neither of which changes what is admitted. A balance's rejection is temporary
// if running requests have reserved what it lacks. A limit's rejection is final if failed nodes have.
type llmLimits struct {
	Quota
	exchange *Exchange
	funds    Funds
}

// Take implements Quota.
func (l llmLimits) Take(request *quota.Request) (quota.Verdict, error) {
	v, err := l.Quota.Take(request)
	if err != nil || v.Reason == quota.ExceedsBurst {
		return v, err
	}

	cost := uint64(request.Cost())
	switch {
	case v.Insufficient:
		b, _ := l.funds.Balance(l.exchange.product.Key, l.exchange.Consumer.ID)
		if b.Free+b.Reserved >= cost {
			v.Reason = quota.Reserved
			v.RetryAfter = quota.RejectedForNow
		}
	case v.AwaitsReservations() && !v.By.ThenPrepaid && !v.By.IsBudget():
		// Under an allowance or a budget, the log itself ignores failed nodes.
		now := time.Now().UnixMilli()
		r, found := l.exchange.readingOf(l.funds, &v, now)
		if found && r.Stranded > 0 && r.For(l.exchange.planUnder(&v)).WithoutStranded().Outlook(cost) == quota.Rejects {
			v.Reason = quota.UsedUp
			v.RetryAfter = time.Duration(r.WindowEnds-now) * time.Millisecond
		}
	}
	return v, err
}
