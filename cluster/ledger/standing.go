package ledger

import (
	"cmp"

	"github.com/tollgate/tollgate/store/quota"
)

// This file tells clients what is left of their limits. Nothing in it affects a decision.

// Standings appends the caller's remaining quota under each limit of the request's stage. It does not block.
func (l *Ledger) Standings(req *quota.Request, into []quota.Standing) []quota.Standing {
	cl := l.class(req)
	if cl == nil {
		return into
	}

	var buf [8]target
	at := l.clock()
	for i, tgt := range l.targets(cl.rules, cl.fixed, req, buf[:0]) {
		r := cl.rules[i]
		if r.Meter || r.IsBudget() { // neither is a limit per window
			continue
		}

		s := l.standing(r, tgt, at)
		costMayChange := !r.CountsRequests && (req.Reserve || len(req.Statuses) > 0)
		mayReturnUnits := len(r.Statuses) > 0 || costMayChange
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

func (l *Ledger) standing(r *rule, tgt target, at instant) quota.Standing {
	if r.IsBucket() {
		s := bucketStanding(r, tgt, at)
		s.Estimate = quota.Estimate{Remaining: s.Remaining, ResetMillis: s.ResetMillis, Known: s.Known}
		return s
	}

	s := quota.Standing{Name: r.Limit.Name(), Scope: r.scope, Max: cmp.Or(tgt.limitValue, r.Limit.Max)}
	if left := tgt.usedUpFor(l, at, tgt.limitValue); left > 0 {
		if exhausted := tgt.exhausted.Load(); exhausted != nil { // the window may have been adjusted, or opened under a larger plan
			s.Max = exhausted.max
		}
		s.Known = true
		s.ResetMillis = left
		s.Estimate = quota.Estimate{ResetMillis: left, Known: true}
		return s
	}

	if le := tgt.lease.Load(); le != nil && at.mono < le.windowEnds.Load() {
		left, outside := le.unused()
		if le.units.Load() >= 0 { // a lease that has been closed no longer knows its unspent units
			s.Estimate = quota.Estimate{
				Remaining:   left + outside,
				ResetMillis: max(le.windowEnds.Load()-at.mono, 0) / 1e6,
				Known:       true,
			}
		}
		if left > 0 && le.alive(at) { // no other node can spend these units
			s.Known = true
			s.Remaining = left
			s.Max = le.max.Load()
			s.ResetMillis = min(s.Estimate.ResetMillis, renewalMillis)
			return s
		}
	}

	if last := tgt.lastDecision.Load(); last != nil && at.mono < last.ends {
		s.Max = last.max
		s.ResetMillis = (last.ends - at.mono) / 1e6
		s.Known = last.left > 0 || last.usedUp
		s.Remaining = last.left
		if !s.Estimate.Known {
			s.Estimate = quota.Estimate{Remaining: s.Remaining, ResetMillis: s.ResetMillis, Known: s.Known}
			if last.used > 0 && !last.usedUp {
				s.Estimate.Remaining = last.max - min(last.used, last.max)
				s.Estimate.Known = true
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
