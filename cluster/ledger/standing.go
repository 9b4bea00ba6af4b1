package ledger

import (
	"cmp"

	"github.com/tollgate/tollgate/store/quota"
)

// This file tells clients what is left of their limits. Nothing in it affects a decision.

// Standings appends the caller's remaining quota under each limit of the request's stage. It does not block.
func (l *Ledger) Standings(c *quota.Request, into []quota.Standing) []quota.Standing {
	cl := l.class(c)
	if cl == nil {
		return into
	}
	var few [8]target
	at := l.clock()
	for i, a := range l.targets(cl.rules, cl.fixed, c, few[:0]) {
		r := cl.rules[i]
		if r.Meter || r.IsBudget() { // neither is a limit per window
			continue
		}
		s := l.standing(r, a, at)
		mayReturnUnits := len(r.Statuses) > 0 || !r.CountsRequests && (c.Reserve || len(c.Statuses) > 0)
		if s.Estimate.Remaining == 0 && mayReturnUnits {
			s.Estimate.Known = s.Known
		}
		if !r.IsUnlimited(s.Max) {
			into = append(into, s)
		}
	}
	return into
}

// renewalMillis is the time within which a nearly empty lease is refilled. For a lease, Standings reports a
// reset time no longer than this. Otherwise a client would spread the lease's few units over the rest of the
// window, even though the quota has more.
const renewalMillis = 1000

func (l *Ledger) standing(r *rule, a target, at instant) quota.Standing {
	if r.IsBucket() {
		s := bucketStanding(r, a, at)
		s.Estimate = quota.Estimate{Remaining: s.Remaining, ResetMillis: s.ResetMillis, Known: s.Known}
		return s
	}
	s := quota.Standing{Name: r.Limit.Name(), Scope: r.level, Max: cmp.Or(a.limitValue, r.Limit.Max)}
	if left := a.usedUpFor(l, at, a.limitValue); left > 0 {
		if ex := a.exhausted.Load(); ex != nil { // the window may have been adjusted, or opened under a larger plan
			s.Max = ex.max
		}
		s.Known, s.ResetMillis, s.Estimate = true, left, quota.Estimate{ResetMillis: left, Known: true}
		return s
	}
	if le := a.lease.Load(); le != nil && at.mono < le.windowEnds.Load() {
		left, outside := le.unused()
		if le.units.Load() >= 0 { // a lease that has been closed no longer knows its unspent units
			s.Estimate = quota.Estimate{Remaining: left + outside, ResetMillis: max(le.windowEnds.Load()-at.mono, 0) / 1e6, Known: true}
		}
		if left > 0 && le.alive(at) { // no other node can spend these units
			s.Known, s.Remaining, s.Max = true, left, le.max.Load()
			s.ResetMillis = min(s.Estimate.ResetMillis, renewalMillis)
			return s
		}
	}
	if st := a.lastDecision.Load(); st != nil && at.mono < st.ends {
		s.Max, s.ResetMillis = st.max, (st.ends-at.mono)/1e6
		s.Known, s.Remaining = st.left > 0 || st.usedUp, st.left
		if !s.Estimate.Known {
			s.Estimate = quota.Estimate{Remaining: s.Remaining, ResetMillis: s.ResetMillis, Known: s.Known}
			if st.used > 0 && !st.usedUp {
				s.Estimate.Remaining, s.Estimate.Known = st.max-min(st.used, st.max), true
			}
		}
	}
	return s
}

// keepEstimate saves the usage that a lease knows of before the lease is returned, for the requests that it has just paid. The
// caller holds the ledger's lock.
func (lc *localCounter) keepEstimate(le *lease) {
	if le.pace != nil {
		return
	}
	left, outside := le.unused()
	kept := decision{ends: le.windowEnds.Load(), max: le.max.Load()}
	kept.used = kept.max - min(kept.max, left+outside)
	if before := lc.lastDecision.Load(); before != nil && before.ends > le.reported {
		kept.left = min(before.left, left+outside)
	}
	lc.lastDecision.Store(&kept)
}

// decision is a counter's state as of the log's latest decision.
type decision struct {
	ends int64 // monotonic ns
	// These fields are as in quota.Taken.
	max, left, used uint64
	// usedUp is set if a request was rejected permanently and no units are left.
	usedUp bool
}
