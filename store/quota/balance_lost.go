package quota

import (
	"fmt"
	"slices"
)

// A node's reservations and leases are lost once the node is gone. This file decides when that is, lists what each
// consumer has lost, and refunds it.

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

// lostAllowance returns Balance.LostAllowance.
func (s *State) lostAllowance(product, consumer string, now int64) (lost uint64) {
	s.allowances(product, consumer, func(c *counter) {
		switch {
		case s.version >= VersionBudgets:
			lost += s.heldByGone(c, now)
		case c.running(now):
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

	s.balances.accounts.Scan(func(a account) bool {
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

// Refund is what State.RefundLost has given back.
type Refund struct {
	// Reserved is the former Balance.Lost, which is free again. Allowance is the top-up that replaces the former
	// Balance.LostAllowance.
	Reserved, Allowance uint64
}

// RefundLost gives a consumer its lost units back, after which they are no longer listed, so repeating it adds nothing. The
// index is the log entry's. It needs VersionBudgets, and fails without any effect on the balance if TopUp would.
func (s *State) RefundLost(product, consumer string, index uint64) (r Refund, err error) {
	books := s.closeBooks(product, consumer)
	for _, b := range books {
		r.Allowance += b.worth(s.lostInBook(&b, s.now))
	}

	if r.Allowance > 0 {
		r.Allowance = min(r.Allowance, MaxTopUp)
		// The time tells apart the indexes of different clusters, whose top-ups a restore can bring together.
		topUp := TopUp{ID: fmt.Sprintf("lost-allowance-%d-%d", s.now, index), Amount: int64(r.Allowance), Index: index}
		if _, err := s.TopUp(product, consumer, topUp); err != nil {
			return Refund{}, err
		}
	}
	for _, b := range books {
		s.forgetLosses(b)
	}

	a := s.accountOf(product, consumer)
	r.Reserved = a.lost
	a.lost = 0
	for i := range a.holds {
		if h := &a.holds[i]; s.isGone(h.holder, s.now) {
			r.Reserved += h.units
			h.refunded += h.units
			h.units = 0
		}
	}

	if r.Reserved > 0 {
		a.alerted = false
		s.balances.accounts.Set(a)
	}
	return r, nil
}

// closeBooks writes off what holders who are gone still have of a consumer's allowances, and returns the consumer's books.
func (s *State) closeBooks(product, consumer string) []book {
	var counters []ID
	s.allowances(product, consumer, func(c *counter) { counters = append(counters, c.id()) })

	for _, id := range counters {
		s.spares.free()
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
		if b.product == product {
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

// stranded returns Reading.Stranded.
func (w *window) stranded(s *State) (n uint64) {
	for _, l := range w.leases {
		if s.isLatest(l.holder) && s.isGone(l.holder, s.now) {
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

	s.balances.accounts.Scan(func(a account) bool {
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
