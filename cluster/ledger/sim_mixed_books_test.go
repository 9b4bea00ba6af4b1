package ledger

import (
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// This file checks what a mixed schedule's customers pay, and what the usage records say.

// mixedBook is what the checker knows about a consumer's balance.
type mixedBook struct {
	// forwarded is the cost of the requests that the balance pays for and that a backend has received.
	forwarded uint64
	// free lists the free balance whenever it changed.
	free []freeAt
	// paid is the latest Balance.Paid, and refund is the sum of the refunds.
	paid   uint64
	refund quota.Refund
	// overruns is what forwarded requests cost beyond their reservations, and everLost adds up the increases of lost, the
	// latest Balance.Lost.
	overruns, lost, everLost uint64
}

type freeAt struct {
	at    int64
	units uint64
}

func (m *simMixed) book(consumer string) *mixedBook {
	if m.books[consumer] == nil {
		m.books[consumer] = &mixedBook{free: []freeAt{{}}}
	}
	return m.books[consumer]
}

// lacked reports whether the free balance was too low for a request at any time while it was decided.
func (b *mixedBook) lacked(a *mixedStage) bool {
	for i, f := range b.free {
		if f.units < a.parent.cost && f.at <= a.answered && (i == len(b.free)-1 || b.free[i+1].at >= a.begun) {
			return true
		}
	}
	return false
}

// forwarded notes that a backend has received a request.
func (m *simMixed) forwarded(r *mixedRequest) {
	if r.payment != nil {
		book := m.book(r.caller.name)
		book.forwarded += r.final
		book.overruns += r.final - min(r.final, r.cost)
		m.outcomes.paid++
	}
}

// observeBalances checks that every unit that a customer has paid so far was forwarded.
func (m *simMixed) observeBalances(s *quota.State) {
	for _, who := range m.callers {
		b, book := s.Balance("p", who.name), m.book(who.name)
		if b.Paid+b.Unpaid > book.forwarded {
			m.check.fail("paid but not served: %s has been charged for %d units, but only %d were forwarded: %+v", who.name, b.Paid+b.Unpaid, book.forwarded, b)
		}
		if b.Free != b.Added-b.Paid-b.Reserved-b.Lost {
			m.check.fail("books: the balance doesn't add up: %+v", b)
		}
		if b.Free != book.free[len(book.free)-1].units {
			book.free = append(book.free, freeAt{m.now, b.Free})
		}
		if b.Lost+b.LostAllowance > 0 && !m.faults && !m.hadFaults && m.check.crashes == 0 {
			m.check.fail("books: %s has lost units, although no node has failed: %+v", who.name, b)
		}
		m.outcomes.reversed += book.paid - min(book.paid, b.Paid)
		book.everLost += b.Lost - min(b.Lost, book.lost)
		book.paid, book.lost = b.Paid, b.Lost
		m.checkNothingPaidEarly(s, who, b)
	}
}

// lastingAllowance returns the plan's allowance, if each caller has its own window that lasts for the whole schedule.
func (m *simMixed) lastingAllowance() *mixedRule {
	i := slices.IndexFunc(m.rules, func(r *mixedRule) bool { return r.ThenPrepaid })
	if i < 0 || m.rules[i].has[withOverflow] || m.rules[i].ResetSeconds != longSeconds {
		return nil
	}
	return m.rules[i]
}

// checkNothingPaidEarly checks that units return to an allowance's pool only once they have replaced all of its
// payments, even those that were still reserved. That is all that the balance can have paid if the limit is fixed and
// every request fits.
func (m *simMixed) checkNothingPaidEarly(s *quota.State, who simCaller, b quota.Balance) {
	allowance, book := m.lastingAllowance(), m.book(who.name)
	if allowance == nil || allowance.has[withExcept] || m.has[withCosts] && !allowance.CountsRequests || m.version < quota.VersionBudgets || m.moved {
		return
	}
	if windows := allowance.windows[who.name]; len(windows) == 0 || windows[0].least != windows[0].most {
		return
	}
	unforeseen := book.overruns + book.everLost
	for _, reading := range s.Callers("p", 0, who.CallerBy) {
		if reading.ThenPrepaid && reading.Pool > 0 && b.Paid > unforeseen {
			m.check.fail("allowance first: %s has paid %d units, although %d have returned to its allowance", who.name, b.Paid, reading.Pool)
		}
	}
}

// refund refunds a consumer's lost units, and checks that it gets what was listed, once.
func (m *simMixed) refund(s *quota.State, consumer string, isLog bool) {
	before := s.Balance("p", consumer)
	creditors := s.Creditors("p", slices.Values([]string{consumer}))
	if isOwed := before.Lost+before.LostAllowance > 0; isOwed != slices.Contains(creditors, consumer) {
		m.check.fail("refund: the creditors are %q, but the balance is %+v", creditors, before)
	}
	got, err := s.RefundLost("p", consumer, uint64(len(before.TopUps)))
	if !isLog {
		return
	}
	after, book := s.Balance("p", consumer), m.book(consumer)
	replaced := before.LostAllowance - after.LostAllowance // a lease that has not expired yet stays listed
	if err != nil || got.Reserved != before.Lost || got.Allowance < replaced || got.Allowance > replaced && !m.has[withSingles] ||
		after.Free != before.Free+got.Reserved+got.Allowance || after.Lost != 0 {
		m.check.fail("books: refunding %+v gave %+v and %v, and left %+v", before, got, err, after)
	}
	book.refund.Reserved += got.Reserved
	book.refund.Allowance += got.Allowance
	m.outcomes.refunded += got.Reserved + got.Allowance
}

// checkBooks compares each balance with its requests, after all windows have ended. Only the requests of crashed
// processes are in doubt.
func (m *simMixed) checkBooks() {
	if !m.has[withBalance] {
		return
	}
	listed := uint64(0)
	for _, who := range m.callers {
		b := m.logState.Balance("p", who.name)
		var settled, doubtful, open uint64
		for _, r := range m.requests {
			switch {
			case r.caller != who:
			case r.isCrashed():
				open += r.cost
				doubtful += r.final * bit(r.payment != nil)
			case r.payment != nil:
				settled += r.final
			}
		}
		if charged := b.Paid + b.Unpaid; b.Reserved > 0 || b.Lost > open || charged > settled+doubtful || charged < settled && !m.has[withAllowance] {
			m.check.fail("books: %s was served %d units, %d more perhaps, and %d died with a node, but has %+v", who.name, settled, doubtful, open, b)
		}
		if b.LostAllowance > 0 && m.check.crashes == 0 {
			m.check.fail("books: %s has lost %d units of its allowance, although every node has returned", who.name, b.LostAllowance)
		}
		m.checkAllowanceFirst(who, b)
		m.checkLossesListed(who, b)
		listed += b.Lost + b.LostAllowance
		m.outcomes.lost += b.Lost
		m.outcomes.lostAllowance += b.LostAllowance
	}
	if all := m.logState.LostUnits(0)["p"]; all != listed && m.version >= quota.VersionBudgets {
		m.check.fail("books: the product has lost %d units, but its consumers have lost %d", all, listed)
	}
}

// checkLossesListed checks that whatever running requests had reserved when their node died is listed as lost, unless
// it has been refunded.
func (m *simMixed) checkLossesListed(who simCaller, b quota.Balance) {
	var onBalance, onAllowance uint64
	for _, r := range m.requests {
		if r.caller != who || r.ended != 0 || !r.isCrashed() {
			continue
		}
		onBalance += r.cost * bit(r.payment != nil)
		for _, a := range r.asks {
			reserves := func(l *mixedRule) bool { return l.ThenPrepaid && !l.CountsRequests && !l.has[withOverflow] }
			onAllowance += r.cost * bit((r.reservesAllowance() || a.Statuses != nil) && a.counts() && a.verdict.Payment == nil && slices.ContainsFunc(a.rules, reserves))
		}
	}
	if refund := m.book(who.name).refund; b.Lost+refund.Reserved < onBalance || b.LostAllowance+refund.Allowance < onAllowance {
		m.check.fail("not listed: %s had reserved %d units of its balance and %d of its allowance on nodes that died, but has %+v after refunds of %+v",
			who.name, onBalance, onAllowance, b, refund)
	}
}

// checkAllowanceFirst checks that a balance has paid only for what the allowance could not, apart from the units that are
// listed as lost or have been refunded. It needs a window that lasts for the whole schedule.
func (m *simMixed) checkAllowanceFirst(who simCaller, b quota.Balance) {
	allowance := m.lastingAllowance()
	if allowance == nil || len(allowance.windows[who.name]) == 0 {
		return
	}
	w := allowance.windows[who.name][0]
	// used is the most that requests have taken from the allowance. The balance has paid for the others: inPlace counts
	// them in the allowance's units, and charged is their cost, plus the cost of the requests that it does not cover.
	var used, inPlace, charged, dearest uint64
	for _, r := range m.requests {
		if r.caller != who {
			continue
		}
		charged += r.final * bit(r.payment != nil)
		for _, a := range r.asks {
			switch {
			case !slices.Contains(a.rules, allowance):
			case a.verdict.Payment != nil:
				inPlace += allowance.costOf(r.final) * bit(r.final > 0 && a.counts() && !r.isCrashed())
				dearest = max(dearest, allowance.costOf(r.cost))
			case r.isCrashed() && (a.verdict.Admitted || !a.done || a.undecided):
				used += a.held(allowance) * bit(r.ended != 0 || a.refunded || !r.reservesAllowance() || allowance.CountsRequests) // otherwise it is still reserved
			case a.verdict.Admitted:
				used += a.kept(allowance)
			}
		}
	}
	unused := w.least - min(w.least, used+dearest)
	excused := b.LostAllowance + m.book(who.name).refund.Allowance
	if harm := min(unused, inPlace); b.Paid+harm > charged+excused {
		m.check.fail("allowance first: %s has paid %d of %d units, although %d units of its allowance were never used and only %d are listed or refunded",
			who.name, b.Paid, charged, unused, excused)
	}
}

// checkRecords compares each limit's usage records with the requests that were served.
func (m *simMixed) checkRecords() {
	recorded, lost := map[uint64]int64{}, map[uint64]int64{}
	for _, list := range m.records {
		for _, r := range list {
			recorded[r.Rule] += r.Units
			lost[r.Rule] += r.Lost
		}
	}
	var charged, reversed int64
	for _, who := range m.callers {
		b := m.logState.Balance("p", who.name)
		charged += int64(b.Paid + b.Unpaid)
		reversed += int64(m.book(who.name).forwarded - b.Paid - b.Unpaid)
	}
	for _, rule := range m.rules {
		served, doubtful := m.served(rule)
		switch units := recorded[rule.id]; {
		case !rule.IsRecorded():
			served, doubtful = 0, 0
		case rule.Prepaid:
			served, doubtful = charged, 0
		case rule.ThenPrepaid && rule.CountsRequests: // a reversal moves whole requests
			served += min(max(units-served, min(reversed, 1)), reversed)
		case rule.ThenPrepaid:
			served += reversed
		case rule.Shadow && rule.has[withCalendar]: // a correction applies to the current window, which may be the next one
			continue
		}
		if units := recorded[rule.id]; units < served-doubtful || units > served+doubtful || lost[rule.id] != 0 && m.check.crashes == 0 {
			m.check.fail("records: rule %d has %d units and %d lost ones, but %d were served, give or take %d", rule.id, units, lost[rule.id], served, doubtful)
		}
	}
}

// checkQueuedUnbilled checks that the usage records would leave out the parked requests if all nodes crashed now.
func (m *simMixed) checkQueuedUnbilled() {
	billed, view := map[uint64]int64{}, m.logState.Snapshot()
	for _, owner := range simOwners {
		for record := range view.Provisional(owner) {
			billed[record.Rule] += record.Units
		}
	}
	for _, rule := range m.rules {
		if served, doubtful := m.served(rule); billed[rule.id] > served+doubtful && !rule.Shadow {
			m.check.fail("billed but not served: rule %d shows %d units, but only %d were served, give or take %d", rule.id, billed[rule.id], served, doubtful)
		}
	}
}

// served returns the units that a limit's records must show, and by how many they may differ because of crashes.
func (m *simMixed) served(rule *mixedRule) (served, doubtful int64) {
	for _, r := range m.requests {
		if rule.ThenPrepaid && rule.has[withExcept] && r.api == "x" && r.payment != nil && r.isCrashed() {
			doubtful += int64(r.final) // a payment that was never settled looks like one that was reversed
		}
		for _, a := range r.asks {
			if !slices.Contains(a.rules, rule) {
				continue
			}
			if r.forwarded && a.counts() && !(rule.ThenPrepaid && r.payment != nil) && !r.isReleased(rule) {
				served += int64(rule.costOf(r.reported))
			}
			if r.isCrashed() {
				doubtful += int64(max(r.cost, r.reported))
			}
		}
	}
	return served, doubtful
}

// TestMixedFindsFaultsWithoutBooks shows what the books on allowances are for. Below feature level 8, the mixed schedules
// must find both a customer who is locked out by a dead node and one who pays for a paused node.
func TestMixedFindsFaultsWithoutBooks(t *testing.T) {
	t.Parallel()
	if testing.Short() || simDefault < mixedDefault {
		t.Skip("long: make check runs it without the race detector")
	}
	missing := []string{"locked out:", "allowance first:"}
	for seed := uint64(mixedSeeds + 1); seed <= mixedSeeds+mixedDefault && len(missing) > 0; seed++ {
		if _, has := drawPlan(seed); !has[withAllowance] || seed%3 == 0 {
			continue
		}
		w := newWorld(seed, beforeBooks)
		w.run(0)
		missing = slices.DeleteFunc(missing, func(fault string) bool {
			i := slices.IndexFunc(w.check.failed, func(failure string) bool { return strings.Contains(failure, fault) })
			if i >= 0 {
				t.Logf("seed %d: %s", seed, w.check.failed[i])
			}
			return i >= 0
		})
	}
	if len(missing) > 0 {
		t.Errorf("no schedule found %q", missing)
	}
}
