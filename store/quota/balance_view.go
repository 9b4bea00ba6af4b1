package quota

import "slices"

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

// HasAccounts reports whether Balances would return anything for some product.
func (s *State) HasAccounts() bool { return len(s.balances.accounts.perProduct) > 0 }

// FirstFunded returns the first of a product's Balances that has free or reserved units at cluster time now, if any.
func (s *State) FirstFunded(product string, now int64) []Balance {
	now = max(now, s.now)
	isReserved := func(h hold) bool { return h.units > 0 && !s.isGone(h.holder, now) }

	first := ""
	s.balances.accounts.scanProduct(product, func(a account) {
		isFunded := a.free() > 0 || slices.ContainsFunc(a.holds, isReserved)
		if isFunded && (first == "" || a.consumer < first) {
			first = a.consumer
		}
	})
	if first == "" {
		return nil
	}
	return []Balance{s.BalanceAt(product, first, now)}
}

// FirstFunded is like State.FirstFunded. The time must not be earlier than the state's was when the snapshot was taken.
func (s *Snapshot) FirstFunded(product string, now int64) []Balance {
	view := s.holders(now)
	view.balances = s.balances
	return view.FirstFunded(product, now)
}

// FreeUnits returns Balance.Free for each of a product's consumers that has any.
func (s *Snapshot) FreeUnits(product string) map[string]uint64 {
	free := make(map[string]uint64, s.balances.accounts.perProduct[product])
	s.balances.accounts.scanProduct(product, func(a account) {
		if units := a.free(); units > 0 {
			free[a.consumer] = units
		}
	})
	return free
}
