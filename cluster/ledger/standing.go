package ledger

import "github.com/tollgate/tollgate/store/quota"

// Standings appends how a call stands with each condition of its stage. It does not wait.
func (l *Ledger) Standings(c *quota.Request, into []quota.Standing) []quota.Standing {
	cl := l.class(c)
	if cl == nil {
		return into
	}
	var few [8]target
	at := l.clock()
	for i, a := range l.targets(cl.rules, cl.fixed, c, few[:0]) {
		if !cl.rules[i].Meter { // it has no maximum to tell
			into = append(into, l.standing(cl.rules[i], a, at))
		}
	}
	return into
}

// renewalMillis is the time in which a lease that runs low gets more units. Standings names
// at most this time until more units may be left. Otherwise, a client would stretch the few
// units of a lease over the rest of the window, although the quota has more.
const renewalMillis = 1000

func (l *Ledger) standing(r *rule, a target, at instant) quota.Standing {
	s := quota.Standing{Name: r.Limit.Name(), Level: r.level, Max: max(r.Limit.Max, a.limitValue)}
	if left := a.usedUpFor(l, at, a.limitValue); left > 0 {
		s.Known, s.ResetMillis = true, left
		return s
	}
	if le := a.lease.Load(); le != nil && le.alive(at) {
		if left := le.left(); left > 0 { // no other node can spend these units
			s.Known, s.Remaining, s.Max = true, left, le.max.Load()
			s.ResetMillis = min(max(le.windowEnds.Load()-at.mono, 0)/1e6, renewalMillis)
			return s
		}
	}
	if st := a.lastDecision.Load(); st != nil && at.mono < st.ends {
		s.Max, s.ResetMillis = st.max, (st.ends-at.mono)/1e6
		s.Known, s.Remaining = st.left > 0 || st.usedUp, st.left
	}
	return s
}

// decision is how a counter stood at the newest decision of the log.
type decision struct {
	ends      int64 // mono, ns
	max, left uint64
	// usedUp: a call was refused for good, and no unit is left.
	usedUp bool
}
