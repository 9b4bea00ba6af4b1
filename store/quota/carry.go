package quota

// Carried is a caller whose use counts on another condition from now on.
type Carried struct {
	// From is the caller's value for the first condition, To that for the other one, with the Plan.
	From, To, Plan string
}

// Carry adds what callers have used of one condition to their use of another one, which has windows
// of the same length. The caller's window then ends when that of the first condition does.
//
// Units that nodes hold count as used: nobody knows yet whether calls have spent them. So the other
// condition never admits more than its maximum, if all calls that count on the first condition alone
// had begun before. The first condition stays as it is.
func (s *State) Carry(domain string, name LimitName, other string, otherName LimitName, list []Carried) {
	from, to := s.find(domain, name), s.find(other, otherName)
	if from == nil || to == nil || from.callers == nil || to.callers == nil {
		return
	}
	for _, one := range list {
		c := from.peek(DigestOf(from.seed, []byte(one.From)))
		if c == nil || !c.running(s.now) {
			continue
		}
		s.spares.free()
		caller := DigestOf(to.seed, []byte(one.To))
		w := window{start: c.window.start, ends: c.window.ends, limitValue: to.limit.PlanLimit(one.Plan), used: c.window.used + c.window.leased(), moves: c.window.moves}
		if before := s.get(to, caller); before != nil {
			// As with Reset, nodes may still spend what they have leased of this window.
			if before.running(s.now) {
				w.used += before.window.used + before.window.leased()
				for _, m := range before.window.moves {
					w.addMove(m.region, m.units)
				}
			}
			s.remove(to, callerEnd{before.indexed, caller})
		} else if to.callers.count() >= int(to.limit.MaxCallers) {
			continue // the caller shares a counter with others
		}
		w.elsewhere = to.elsewhere(w.limitValue, w.ends)
		w.windowID = s.nextWindowID()
		made := s.spares.next()
		*made = counter{epoch: to.epoch, rule: to, caller: caller, window: w}
		if made.startsStrict(s) {
			made.window.phase = Strict
		}
		s.openTally(made) // what was served before is in the record of the first condition
		s.announce(made)
		s.keep(made)
	}
}
