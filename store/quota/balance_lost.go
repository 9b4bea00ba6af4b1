package quota

import (
	"fmt"
	"iter"
	"slices"
)

// This file lists what each consumer of a prepaid product has lost with nodes that are gone (see State.isGone), and
// refunds it. Units are written off lazily, so a lost unit is in one of two places:
//
//	           not written off yet                   written off
//	balance    account.holds, under a gone holder    account.lost
//	allowance  window.leases, under a gone holder    book.losses
//
// A write-off moves units from left to right, so the sum of both columns counts each unit once. It also adds an
// allowance's units to window.lost, which is needed here only before VersionBudgets introduced books. A book also
// lists the open leases of an ended window, which are lost only if their holder is gone; see loss.expected.

const (
	// HeartbeatMillis is the longest that a node with open reservations on an allowance or a balance may go without
	// sending a batch.
	HeartbeatMillis = 2000
	// SilenceMillis is how long after its latest batch a node counts as silent.
	SilenceMillis = 4 * HeartbeatMillis
)

// isGone reports whether a holder has been replaced, removed or silent as of cluster time now. A silent one may return.
func (s *State) isGone(h holder, now int64) bool {
	return !s.isLatest(h) || (s.version >= VersionBudgets && s.sessions[h.node].isSilent(now))
}

func (s *session) isSilent(now int64) bool { return s.silent || now-s.heard > SilenceMillis }

// noteSilence marks the silent nodes, so that they stay silent in a new term.
func (s *State) noteSilence() {
	if s.version < VersionBudgets {
		return
	}
	for _, ses := range s.sessions {
		ses.silent = ses.isSilent(s.now)
	}
}

// restartSilence gives the nodes that are not silent yet their full time again.
func (s *State) restartSilence() {
	for _, ses := range s.sessions {
		ses.heard = s.now
	}
}

// allowances calls visit with the consumer's read-only counter under each of a product's allowances.
func (s *State) allowances(product, consumer string, visit func(*counter)) {
	deployed, ok := s.owners.Get(product)
	if !ok {
		return
	}

	for _, r := range deployed.rules {
		if !r.limit.ThenPrepaid || r.callers == nil {
			continue
		}
		if c := r.peek(DigestOf(r.seed, []byte(consumer))); c != nil {
			visit(c)
		}
	}
}

// lostAllowance returns the units that a consumer's allowances have lost, whether or not they are written off yet.
func (s *State) lostAllowance(product, consumer string, now int64) (lost uint64) {
	s.allowances(product, consumer, func(c *counter) {
		switch {
		case s.version >= VersionBudgets: // the written-off units are in the books below
			lost += s.heldByGone(c, now)
		case c.running(now): // without books, losses are forgotten when the window ends
			lost += s.heldByGone(c, now) + c.window.lost
		}
	})

	for _, b := range s.consumerBooks(product, consumer) {
		lost += s.lostInBook(&b, now)
	}
	return lost
}

// heldByGone returns the units of a window that holders who are gone still have.
func (s *State) heldByGone(c *counter, now int64) (n uint64) {
	for _, l := range c.window.leases {
		if s.isGone(l.holder, now) {
			n += l.units + l.reserved
		}
	}
	return n
}

// LostUnits returns the sum of Balance.Lost and Balance.LostAllowance over each product's consumers, as of cluster time
// now. It omits the products that have lost nothing, and needs VersionBudgets to include all allowances.
func (s *State) LostUnits(now int64) map[string]uint64 {
	now = max(now, s.now)
	lost := map[string]uint64{}
	add := func(product string, n uint64) {
		if n > 0 {
			lost[product] += n
		}
	}

	s.balances.accounts.scanUnsettled(func(a account) bool {
		add(a.product, a.lost)
		for _, h := range a.holds {
			if s.isGone(h.holder, now) {
				add(a.product, h.units)
			}
		}
		return true
	})

	s.balances.books.Scan(func(b book) bool {
		add(b.product, s.lostInBook(&b, now))
		return true
	})

	for _, r := range s.rules {
		if r.limit.ThenPrepaid && r.callers != nil {
			r.callers.busy.Scan(func(c busyCaller) bool {
				add(r.owner, s.heldByGone(c.counter, now))
				return true
			})
		}
	}
	return lost
}

// Creditors returns the sorted IDs of the consumers for which RefundLost has something to do. Allowances know only
// digests, so if they have lost units, it searches the IDs of all of the product's consumers.
func (s *State) Creditors(product string, consumers iter.Seq[string]) (ids []string) {
	s.balances.accounts.scanUnsettled(func(a account) bool {
		if a.product == product && a.lost+a.reserved() > s.reservedByPresent(&a) {
			ids = append(ids, a.consumer)
		}
		return true
	})

	for seed, wanted := range s.allowanceCreditors(product) { // the order does not matter
		for id := range consumers {
			if caller := DigestOf(seed, []byte(id)); wanted[caller] {
				ids = append(ids, id)
				delete(wanted, caller)
			}
			if len(wanted) == 0 {
				break
			}
		}
	}

	slices.Sort(ids)
	return slices.Compact(ids)
}

// allowanceCreditors returns the callers whose allowances have lost units, by the seed of their digests.
func (s *State) allowanceCreditors(product string) map[Seed]map[Digest]bool {
	found := map[Seed]map[Digest]bool{}
	add := func(seed Seed, caller Digest) {
		if found[seed] == nil {
			found[seed] = map[Digest]bool{}
		}
		found[seed][caller] = true
	}

	s.balances.books.Scan(func(b book) bool {
		if s.lostInBook(&b, s.now) > 0 && b.product == product {
			add(b.seed, b.Caller)
		}
		return true
	})

	for _, r := range s.rules {
		if r.owner != product || !r.limit.ThenPrepaid || r.callers == nil {
			continue
		}
		r.callers.busy.Scan(func(busy busyCaller) bool {
			if s.heldByGone(busy.at(s.now), s.now) > 0 {
				add(r.seed, busy.caller)
			}
			return true
		})
	}
	return found
}

// Refund is what State.RefundLost has given back.
type Refund struct {
	// Reserved is the former Balance.Lost, which is free again. Allowance is the top-up that replaces the former
	// Balance.LostAllowance.
	Reserved, Allowance uint64
}

// RefundLost gives a consumer its lost units back, after which they are no longer listed, so repeating it adds nothing. The
// index is the log entry's. It needs VersionBudgets, and fails without any effect on the balance if TopUp would. Leases
// that have not expired yet stay listed, and are left to a later refund.
func (s *State) RefundLost(product, consumer string, index uint64) (Refund, error) {
	allowance, err := s.refundAllowances(product, consumer, index)
	if err != nil {
		return Refund{}, err
	}
	return Refund{Reserved: s.refundReservations(product, consumer), Allowance: allowance}, nil
}

// refundAllowances turns what a consumer's allowances have lost into a top-up, and returns its amount. If the top-up
// fails, the units remain written off, and so are still listed as lost.
func (s *State) refundAllowances(product, consumer string, index uint64) (amount uint64, err error) {
	books := s.writeOffAllowances(product, consumer)
	for _, b := range books {
		amount += b.worth(s.lostInBook(&b, s.now))
	}

	if amount > 0 {
		amount = min(amount, MaxTopUp)
		// The time tells apart the indexes of different clusters, whose top-ups a restore can bring together.
		topUp := TopUp{ID: fmt.Sprintf("lost-allowance-%d-%d", s.now, index), Amount: int64(amount), Index: index}
		if _, err := s.TopUp(product, consumer, topUp); err != nil {
			return 0, err
		}
	}

	for _, b := range books {
		s.forgetLosses(b)
	}
	return amount, nil
}

// refundReservations frees the lost reservations on a consumer's balance, and returns their sum.
func (s *State) refundReservations(product, consumer string) (freed uint64) {
	a := s.accountOf(product, consumer)
	freed = a.lost
	a.lost = 0
	for i := range a.holds {
		if h := &a.holds[i]; s.isGone(h.holder, s.now) {
			freed += h.units
			h.refunded += h.units
			h.units = 0
		}
	}

	if freed > 0 {
		a.alerted = false
		s.balances.accounts.Set(a)
	}
	return freed
}

// writeOffAllowances moves what gone holders still have of a consumer's allowances to its books, and returns those.
// It leaves the leases that have not expired yet, because a replaced process may still be spending them.
func (s *State) writeOffAllowances(product, consumer string) []book {
	var counters []ID
	s.allowances(product, consumer, func(c *counter) { counters = append(counters, c.id()) })

	for _, id := range counters {
		s.spares.free() // lets getCounter reuse the previous iteration's working copy
		c := s.getCounter(s.rule(id.Rule), id.Caller)
		c.writeOffGone(s)
		s.storeCounter(c)
	}
	return s.consumerBooks(product, consumer)
}

// forgetLosses removes the listed losses from a book.
func (s *State) forgetLosses(b book) {
	b.losses = slices.DeleteFunc(slices.Clone(b.losses), func(l loss) bool { return s.isLost(l, s.now) })
	s.storeBook(b)
}

// ForgetLosses stops listing what a product's allowances have lost. Call it once the product is deleted or all of its
// consumers have been refunded, when the rest belongs to consumers that no longer exist.
func (s *State) ForgetLosses(product string) {
	var books []book
	s.balances.books.Scan(func(b book) bool {
		isUnaffected := len(b.losses) == 0 && b.payer != Digest{} && s.now < b.ends
		if b.product == product && !isUnaffected {
			books = append(books, b)
		}
		return true
	})

	for _, b := range books {
		s.forgetLosses(b)
	}
}

// reservedByPresent returns the units that are reserved on an account by holders who are not gone.
func (s *State) reservedByPresent(a *account) (n uint64) {
	for _, h := range a.holds {
		if !s.isGone(h.holder, s.now) {
			n += h.units
		}
	}
	return n
}

// stranded returns the units that silent nodes have reserved in the window. Unlike a replaced process, they may return.
func (w *window) stranded(s *State) (n uint64) {
	for _, l := range w.leases {
		if isSilent := s.isLatest(l.holder) && s.isGone(l.holder, s.now); isSilent {
			n += l.reserved
		}
	}
	return n
}

// HoldsUnits reports whether any process of a node has an open lease or reservation.
func (s *State) HoldsUnits(node string) (found bool) {
	holds := func(c *counter) bool {
		return c != nil && slices.ContainsFunc(c.window.leases, func(l lease) bool { return l.holder.node == node })
	}

	s.balances.accounts.scanUnsettled(func(a account) bool {
		found = slices.ContainsFunc(a.holds, func(h hold) bool { return h.holder.node == node })
		return !found
	})

	for _, r := range s.rules { // the order does not matter
		found = found || holds(r.total)
		if found || r.callers == nil {
			continue
		}
		found = holds(r.callers.overflow)
		r.callers.busy.Scan(func(c busyCaller) bool {
			found = found || holds(c.counter)
			return !found
		})
	}
	return found
}
