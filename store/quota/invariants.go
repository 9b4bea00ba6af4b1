package quota

import (
	"errors"
	"fmt"
	"slices"
)

// Check returns an error if the state breaks one of its internal invariants. It visits every counter, so it is meant for
// tests, which call it after each log entry.
func (s *State) Check() error {
	var errs []error
	fail := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	rules := 0
	s.owners.Scan(func(owner string, deployed *ownerRules) bool {
		for _, r := range deployed.rules {
			rules++
			if s.rules[r.id] != r || r.owner != owner || r.id > s.lastID || s.retired[r.id] != nil {
				fail("rule %d of %q is not indexed correctly", r.id, owner)
			}
			s.checkRule(r, fail)
		}
		return true
	})

	if rules != len(s.rules) {
		fail("the APIs have %d rules, but the index has %d", rules, len(s.rules))
	}
	if s.ended.Len() != s.checks.Len() {
		fail("%d windows wait to be recorded, but %d are scheduled", s.ended.Len(), s.checks.Len())
	}

	if !s.balances.accounts.isIndexed() {
		fail("the indexes don't match the accounts")
	}
	s.balances.accounts.Scan(func(a account) bool {
		if problem := s.accountProblem(&a); problem != "" {
			fail("the account of %q %s: %+v", a.consumer, problem, a)
		}
		return true
	})
	s.balances.books.Scan(func(b book) bool {
		if problem := s.bookProblem(&b); problem != "" {
			fail("a book of rule %d %s: %+v", b.Rule, problem, b)
		}
		return true
	})
	return errors.Join(errs...)
}

func (s *State) checkRule(r *rule, fail func(string, ...any)) {
	check := func(c counter) {
		c.rule = r // the stored counter may still point to a snapshot's copy
		if problem := s.windowProblem(&c); problem != "" {
			fail("a %v of rule %d %s: %+v", r.limit.Kind(), r.id, problem, c.window)
		}
	}

	if r.total != nil {
		check(*r.total)
		return
	}

	cs := r.callers
	if cs.overflow != nil {
		check(*cs.overflow)
	}
	if cs.ends.Len() != cs.count() {
		fail("rule %d has %d callers, but %d are scheduled for removal", r.id, cs.count(), cs.ends.Len())
	}

	cs.busy.Scan(func(b busyCaller) bool {
		if _, indexed := cs.ends.Get(callerEnd{b.indexed, b.caller}); !indexed {
			fail("a caller of rule %d is never removed", r.id)
		}
		if s.version >= VersionRefunds && b.indexed != b.lastEnd() {
			fail("a caller of rule %d would be removed at a different time after a snapshot", r.id)
		}
		check(*b.counter)
		return true
	})
	cs.resting.Scan(func(rec record) bool {
		check(rec.counter(r))
		return true
	})
}

// windowProblem says what is wrong with a counter's window, or returns "".
func (s *State) windowProblem(c *counter) string {
	w := &c.window
	traits := c.kind().Traits()

	switch leased := w.leased(); {
	case s.version < VersionCallers: // a removed node's leases share one anonymous holder
	case w.windowID > s.windowID || w.formerWindowID > w.windowID || w.first > w.windowID:
		return "has an ID that was not issued, or is out of order"
	case !isAscending(w.leases, func(a, b lease) int { return a.holder.compare(b.holder) }),
		!isAscending(w.holdings, func(a, b holding) int { return a.holder.compare(b.holder) }):
		return "lists its holders out of order"
	case slices.ContainsFunc(w.leases, func(l lease) bool { return l.units+l.reserved == 0 }):
		return "has an empty lease"
	case !isAscending(w.writeOffs, writeOff.compare), slices.ContainsFunc(w.writeOffs, writeOff.isEmpty):
		return "has write-offs that are empty or out of order"
	case s.refundsLosses(c.rule) && w.writeOffs.lost() > w.lost:
		return "would refund more than it has lost"
	case c.isBucket() && len(w.leases) > 1:
		return "has several holders"
	case c.isBucket(), c.rule.limit.Shadow:
	case leased > 0 && (w.phase > Draining || c.isOverflow || !traits.Leases):
		return "has leased units that only the log may spend"
	case leased > 0 && w.phase == Leasing && w.used+leased > w.max() && c.running(s.now):
		return "has leased more than its limit, and is not recalling it"
	case (w.phase == Exhausted) != (w.rejectedCost == 1):
		return "is exhausted without a rejection, or the reverse"
	case w.rejectedCost != 0 && !traits.RemembersRejection:
		return "remembers a rejection"
	case w.first != 0 && !c.rule.limit.IsRecorded():
		return "has a tally that is never recorded"
	}
	return ""
}

// accountProblem says what is wrong with an account, or returns "".
func (s *State) accountProblem(a *account) string {
	added := int64(0)
	for _, t := range a.topUps[a.former:] {
		added += t.Amount
	}
	_, covers := s.balances.books.Get(book{bookKey: a.covers})

	switch {
	case a.paid > a.added || a.paid+a.lost+a.reserved() > a.added:
		return "is below zero"
	case len(a.topUps) < maxTopUps-1 && added != int64(a.added):
		return "differs from its top-ups"
	case !isAscending(a.holds, func(a, b hold) int { return a.holder.compare(b.holder) }):
		return "lists its holders out of order"
	case slices.ContainsFunc(a.holds, func(h hold) bool { return h.units+h.refunded == 0 }):
		return "has an empty hold"
	case !covers && a.covers != bookKey{}:
		return "covers a book that doesn't exist"
	}
	return ""
}

// bookProblem says what is wrong with a book, or returns "".
func (s *State) bookProblem(b *book) string {
	a, _ := s.account(b.payer)
	paid := uint64(0)
	for _, p := range b.payments {
		paid += p.units
	}

	switch {
	case b.first > b.last:
		return "has IDs that are out of order"
	case len(b.losses) == 0 && b.payer == Digest{}:
		return "is empty"
	case slices.ContainsFunc(b.losses, func(l loss) bool { return l.units+l.reserved == 0 }):
		return "lists an empty loss"
	case b.payer != Digest{} && paid > a.paid:
		return "lists more than the account has paid"
	case b.credit > 0 && paid > 0:
		return "has credit that it could spend"
	}
	return ""
}

// isAscending reports whether a list is sorted and has no duplicates.
func isAscending[T any](list []T, compare func(a, b T) int) bool {
	for i := 1; i < len(list); i++ {
		if compare(list[i-1], list[i]) >= 0 {
			return false
		}
	}
	return true
}
