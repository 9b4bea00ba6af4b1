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
func (v *Snapshot) LostUnits(now int64) map[string]uint64 {
	view := v.holders(now)
	view.balances = v.balances
	view.rules = map[uint64]*rule{}
	v.owners.Scan(func(_ string, d *ownerRules) bool {
		for _, r := range d.rules {
			view.rules[r.id] = r
		}
		return true
	})
	lost := view.LostUnits(now)
	for _, r := range view.rules {
		if r.limit.Prepaid {
			lost[r.owner] += 0
		}
	}
	return lost
}
