package quota

// HasBalances reports whether any product is prepaid or still has balances or losses.
func (s *State) HasBalances() bool {
	if s.balances.accounts.Len() > 0 || s.balances.books.Len() > 0 {
		return true
	}
	for _, r := range s.rules {
		if r.limit.Prepaid {
			return true
		}
	}
	return false
}

// LostUnits is like State.LostUnits, whose scan would keep the state from changing. It also lists the prepaid products
// that have lost nothing. The time must not be earlier than the state's was when the snapshot was taken.
func (s *Snapshot) LostUnits(now int64) map[string]uint64 {
	view := s.holders(now)
	view.balances = s.balances
	view.rules = map[uint64]*rule{}
	s.owners.Scan(func(_ string, deployed *ownerRules) bool {
		for _, r := range deployed.rules {
			view.rules[r.id] = r
		}
		return true
	})

	lost := view.LostUnits(now)
	for _, r := range view.rules {
		if _, listed := lost[r.owner]; r.limit.Prepaid && !listed {
			lost[r.owner] = 0
		}
	}
	return lost
}
