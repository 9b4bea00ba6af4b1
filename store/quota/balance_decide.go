package quota

import "slices"

// decidePaid is decide for requests that may pay from a balance. Their Take names both the balance and the allowance,
// if there is one. All requests of one Decision have the same payer, and the other one's Taken is zero.
func (s *State) decidePaid(h holder, t *Take, taken []Taken) Decision {
	balance, allowance := -1, -1
	for i, item := range t.Items {
		switch r := s.rules[item.ID.Rule]; {
		case r == nil || item.ID.Caller == Digest{}:
		case r.limit.Kind() == KindBalance:
			balance = i
		case r.limit.Kind() == KindAllowance:
			allowance = i
		}
	}
	if balance < 0 {
		return s.decide(h, t, taken)
	}

	payer := t.Items[balance].ID.Caller
	if allowance < 0 {
		a, _ := s.account(payer)
		s.uncover(&a)
		return s.payFromBalance(h, t, taken, payer)
	}

	s.spendCredit(payer)

	// Decide without the item that doesn't pay. That gives one result fewer, so taken[1:] has room for them.
	var d Decision
	unused := balance
	if n := s.leftToAllowance(t, allowance, payer); n > 0 {
		first := t.without(balance)
		first.N = n // the node sends the others again
		d = s.decide(h, &first, taken[1:])
	} else {
		rest := t.without(allowance)
		d = s.payFromBalance(h, &rest, taken[1:], payer)
		unused = allowance
	}

	// Move the results to their items' positions, leaving a gap for the item that was left out.
	copy(taken[:unused], taken[1:])
	taken[unused] = Taken{}
	d.Taken = taken
	return d
}

// without returns a copy of the Take that lacks the ith item.
func (t *Take) without(i int) Take {
	rest := *t
	rest.Items = slices.Delete(slices.Clone(t.Items), i, i+1)
	rest.Singles = deleteBit(t.Singles, i)
	rest.Conditional = deleteBit(t.Conditional, i)
	return rest
}

// deleteBit removes bit i, and moves the higher bits down by one.
func deleteBit(set uint64, i int) uint64 {
	lower := uint64(1)<<i - 1
	return (set & lower) | ((set >> 1) &^ lower)
}

// leftToAllowance returns how many of the requests the allowance in the ith item has to decide. That is all of them,
// except for those that it would reject until its window ends. If it returns 0, it has recorded that rejection.
func (s *State) leftToAllowance(t *Take, i int, payer Digest) uint32 {
	s.spares.free()
	allowanceOnly := Take{
		Items:       t.Items[i : i+1],
		N:           t.N,
		Units:       t.Units,
		Reserve:     t.Reserve,
		Singles:     t.Singles >> i & 1,
		Provisional: t.Provisional,
		Conditional: t.Conditional >> i & 1,
	}
	var buf [1]part
	parts, ok := s.parts(buf[:0], &allowanceOnly)
	if !ok || parts[0].c == nil {
		return t.N
	}

	p := &parts[0]
	p.c.writeOffGone(s)
	p.judge(s, &allowanceOnly)
	p.counted = p.final && p.fits == 0
	if p.counted {
		p.c.rejectCost(s, p.units)
	}
	p.commit(s)
	if p.counted {
		s.cover(p.c, payer)
	}

	if p.final {
		return uint32(p.fits)
	}
	return t.N
}

// payFromBalance decides requests without an allowance, and reserves the cost of those that it admits. Even a known cost
// is only reserved, so that it is listed as lost instead of paid if the node dies before it hears of the decision.
func (s *State) payFromBalance(h holder, t *Take, taken []Taken, caller Digest) Decision {
	d := s.decide(h, t, taken)
	a, _ := s.account(caller)
	if units := uint64(d.Admitted) * uint64(t.Units); units > 0 {
		i := a.holdOf(h)
		a.holds[i].units += units
		s.balances.accounts.Set(a)
	}

	d.Insufficient = d.Decided > d.Admitted && a.free() < uint64(t.Units)
	if d.Insufficient {
		d.RetryAfter = 0
	}
	return d
}

// judgeBalance is judge for a balance. Its rejections are never final, because a top-up can arrive at any time.
func (p *part) judgeBalance(s *State, t *Take) {
	i := slices.IndexFunc(t.Items, func(item Item) bool { return item.ID.Rule == p.c.rule.id })
	a, _ := s.account(t.Items[i].ID.Caller)

	p.fits = min(uint64(t.N), a.free()/uint64(p.units))
	p.known = true
	p.reserve = true
}

// holdOf returns the index of a holder's hold, which it adds if necessary.
func (a *account) holdOf(h holder) int {
	i, ok := slices.BinarySearchFunc(a.holds, h, func(held hold, h holder) int { return held.holder.compare(h) })
	if !ok {
		a.holds = slices.Insert(a.holds, i, hold{holder: h})
	}
	return i
}

// settleBalance applies a settlement if its counter belongs to a balance. The rule and the window need not exist
// anymore.
func (s *State) settleBalance(h holder, r Settle) {
	a, ok := s.account(r.Counter.Caller)
	if !ok || r.Counter.Rule <= s.balances.restored {
		return
	}

	i := a.holdOf(h)
	held := &a.holds[i]
	if held.units+held.refunded < r.Reserved { // the node was removed from the cluster, so its reservations are lost
		return
	}

	refunded := min(held.refunded, r.Reserved) // the request still pays, if the balance can
	held.refunded = held.refunded - refunded
	held.units = held.units - (r.Reserved - refunded)
	if held.units+held.refunded == 0 {
		a.holds = slices.Delete(a.holds, i, i+1)
	}

	if r.Back > r.Reserved { // a refund of an earlier payment; see Settle.Back
		refund := min(r.Back-r.Reserved, a.paid)
		a.paid -= refund
		a.unpaid -= min(r.Back-r.Reserved-refund, a.unpaid)
	} else if cost := r.Reserved - r.Back + r.Over; cost > 0 {
		covered := min(cost, a.free())
		a.paid += covered
		a.unpaid += cost - covered
		s.notePayment(&a, r, covered)
		s.alertLow(&a)
	}

	s.balances.accounts.Set(a)
	s.spendCredit(a.caller)
}
