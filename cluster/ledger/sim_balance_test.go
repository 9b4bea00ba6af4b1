package ledger

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// In these schedules, the consumers of product "p" pay from balances, often after an allowance. Besides the usual
// faults, top-ups are repeated and corrected, the balance limit is replaced, and backups are restored.
// sim_balance_check_test.go has the additional checks.

// balanceSeeds is the first seed of these schedules.
const balanceSeeds = 4_000_000_000

// simBalances is the state of a schedule with balances.
type simBalances struct {
	on bool
	// books belongs to the current accounts. A restore starts new ones, so byRule has them for every balance limit.
	books  simBooks
	byRule map[uint64]simBooks
	// backup is the latest backup, and backedUp the books as of then.
	backup   []byte
	backedUp simBooks
	// payments has the admitted requests that a balance pays for.
	payments map[*simRequest]*simPayment
	// rejectsFrom is the lowest cost that each window of an allowance could no longer pay.
	rejectsFrom map[counterWindow]uint64
	// overruns has each process's costs above reservations that have not reached the log yet.
	overruns map[string][]simRejection
	// now is the cluster time of the latest entry.
	now int64
	// These counts show that the schedules reach every outcome.
	byAllowance, insufficient int
	lost, unpaid              uint64
}

// simTopUp is a top-up in the log.
type simTopUp struct {
	consumer string
	quota.TopUp
}

// setUpBalances deploys a balance, usually with an allowance, and sometimes with another limit.
func (w *world) setUpBalances() {
	w.version = quota.VersionCaps
	w.kinds = simKinds{admittedOnly: true, products: true, callers: 1 + w.rng.IntN(3), evictsCallers: w.chance(2), costs: !w.chance(3), settles: !w.chance(3)}
	w.balances = simBalances{
		on: true, books: simBooks{}, byRule: map[uint64]simBooks{}, payments: map[*simRequest]*simPayment{},
		rejectsFrom: map[counterWindow]uint64{}, overruns: map[string][]simRejection{},
	}
	w.bulk.rules = map[uint64]quota.Rule{}
	balance := quota.BalanceLimit(quota.Period{}, 0)
	balance.ResetSeconds = productSeconds
	w.limits = []quota.Limit{balance}
	if !w.chance(4) {
		w.limits = append(w.limits, quota.Limit{
			Max: uint64(3 + w.rng.IntN(200)), ResetSeconds: []uint32{1, productSeconds}[w.rng.IntN(2)], By: quota.ByConsumer, MaxCallers: 100,
			ThenPrepaid: true, AfterAuth: true, AdmittedOnly: true, CountsRequests: w.chance(4),
		})
	}
	if w.chance(2) {
		other := quota.Limit{Max: w.limit(), ResetSeconds: longSeconds, AfterAuth: true, AdmittedOnly: !w.chance(4), CountsRequests: w.chance(3)}
		switch w.rng.IntN(3) {
		case 0:
			other.By, other.MaxCallers = quota.ByIP, 100
		case 1: // small enough for a common lease
			other.Max, other.ResetSeconds = uint64(20+w.rng.IntN(25)), 1
		}
		w.limits = append(w.limits, other)
	}
	w.after(w.between(1, 10), w.manageBalances)
}

// drawPrepaid makes a request come from a consumer of the product.
func (w *world) drawPrepaid(c *quota.Request) {
	c.Product, c.API, c.ProductCaller = "p", "d", c.Caller
	known := !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.applied == 0 }) // until then, it has no consumers
	if known && !slices.ContainsFunc(w.limits, func(c quota.Limit) bool { return simOwner(c) == "d" }) {
		c.Owner = ""
	}
}

// manageBalances performs a random administrative action and schedules the next one.
func (w *world) manageBalances() {
	if w.trafficStopped {
		return
	}
	b, wait := &w.balances, w.between(0.5, 2)
	defer func() { w.after(wait, w.manageBalances) }()
	if !w.canCommit() || w.inFlight != nil {
		return
	}
	e := simEntry{term: w.term, stamp: w.stamp()}
	restores := w.faults && w.seed%2 == 0 && w.seed/3%3 != 2 // a replaced rule takes no late reports; see recordAll
	wait = w.between(5, 50)
	switch w.rng.IntN(12) {
	case 0:
		if restores {
			b.backup, b.backedUp = w.logState.Append(nil), b.backUp(w.logState)
		}
	case 1:
		e.backup = b.backup
		if e.backup != nil {
			w.commit(e)
			w.limits = nil
			for _, r := range rulesOf(w.logState) {
				w.limits = append(w.limits, r.Limit)
			}
		}
	case 2:
		if restores {
			w.limits = slices.Clone(w.limits)
			w.limits[slices.IndexFunc(w.limits, func(c quota.Limit) bool { return c.Prepaid })].ResetSeconds++
			e.limits = w.limits
			w.commit(e)
		}
	default:
		id := w.rng.IntN(20)
		e.topUp = &simTopUp{fmt.Sprint("c", w.rng.IntN(w.kinds.callers)), quota.TopUp{ID: fmt.Sprint(id), Amount: int64(1 + id*id/6)}}
		if w.chance(5) { // a correction, or a conflict
			e.topUp.Amount = -int64(1 + w.rng.IntN(30))
		}
		w.commit(e)
	}
}

// applyBalances applies an entry's top-up or restore.
func (w *world) applyBalances(s *quota.State, e simEntry, isLog bool) {
	b := &w.balances
	if e.backup != nil {
		old, err := quota.DecodeState(e.backup, w.version)
		if err != nil {
			w.check.fail("the backup cannot be read: %v", err)
			return
		}
		s.Replace(old, true)
		if isLog {
			b.books = b.backedUp.clone()
			w.check.restoredBalances(s)
		}
	}
	if t := e.topUp; t != nil {
		free := s.Balance("p", t.consumer).Free
		if repeated, err := s.TopUp("p", t.consumer, t.TopUp); isLog {
			w.check.checkTopUp(t, free, repeated, err)
		}
	}
	if !isLog {
		return
	}
	for _, r := range rulesOf(s) {
		if _, known := w.bulk.rules[r.ID]; !known {
			w.bulk.rules[r.ID], w.singles, b.byRule[r.ID] = r, nil, b.books
		}
	}
	if replaced := len(w.bulk.rules) > len(rulesOf(s)); replaced && s.Now() > b.now+5000 && !w.faultsStopped {
		w.check.mayBeLate = true // a new leader's clock is so far ahead that the records of a replaced rule cannot wait
	}
	b.now = s.Now()
	w.check.checkBooks(s)
}

// checkTopUp compares the outcome of a top-up with the books. The free argument is the balance before it.
func (c *checker) checkTopUp(t *simTopUp, free uint64, repeated bool, err error) {
	book := c.w.balances.books.forConsumer(t.consumer)
	amount, known := book.topUps[t.ID]
	var want error
	switch {
	case known && amount != t.Amount:
		want = quota.ErrTopUpConflict
	case known:
	case -t.Amount > int64(free):
		want = quota.ErrOverdraft
	default:
		book.topUps[t.ID] = t.Amount
		book.added += t.Amount
	}
	if !errors.Is(err, want) || repeated != (known && want == nil) {
		c.fail("top-up %+v with %d free: repeated %v and error %v, want error %v", *t, free, repeated, err, want)
	}
}

// overrun sometimes settles a request that a balance pays for above its reservation, and reports whether it did.
func (w *world) overrun(n *simNode, r quota.Reservation, rec *simRequest) bool {
	if w.balances.payments[rec] == nil || !w.chance(4) {
		return false
	}
	units := rec.cost + uint64(1+w.rng.IntN(8))
	for _, k := range rec.units { // the other limits are charged the excess even if that exceeds them
		wl, over := w.check.windowHistory(k), w.costOn(k, units)-w.costOn(k, rec.cost)
		wl.admitted, wl.returned = wl.admitted+over, wl.returned+over
		wl.rejected += over // no record can show it until the log has the settlement
		process := processOf(n.id, n.incarnation)
		w.balances.overruns[process] = append(w.balances.overruns[process], simRejection{k, over, n.ledger.collector.seq + 1})
	}
	r.Settle(units)
	w.balances.settled(rec, units)
	w.pay(n, rec, units)
	return true
}

// pay settles a request's payment, if a balance is the payer.
func (w *world) pay(n *simNode, rec *simRequest, units uint64) {
	if rec.payment != nil {
		rec.payment.Settle(units)
		w.afterOnNode(n, 0, n.step)
	}
}

// simBooks is what the checker knows about each consumer's balance.
type simBooks map[string]*simBook

type simBook struct {
	topUps map[string]int64
	added  int64
	// restored is the balance in the backup that these books began with.
	restored quota.Balance
	// committed counts the units of admitted requests, as far as their reservations cover them.
	committed uint64
	// rejectsFrom is simBalances.rejectsFrom for the allowance in the backup.
	rejectsFrom uint64
}

func (bs simBooks) forConsumer(consumer string) *simBook {
	if bs[consumer] == nil {
		bs[consumer] = &simBook{topUps: map[string]int64{}}
	}
	return bs[consumer]
}

func (bs simBooks) clone() simBooks {
	all := simBooks{}
	for consumer, book := range bs {
		all[consumer] = &simBook{topUps: maps.Clone(book.topUps), added: book.added, restored: book.restored, rejectsFrom: book.rejectsFrom}
	}
	return all
}

// backUp returns the books that a restore of the state's backup would begin with.
func (b *simBalances) backUp(s *quota.State) simBooks {
	all := b.books.clone()
	for consumer, book := range all {
		book.restored = s.Balance("p", consumer)
		for i, r := range s.Callers("p", 0, simCaller{name: consumer}.CallerBy) {
			if r.ThenPrepaid {
				book.rejectsFrom = b.rejectsFrom[counterWindow{s.Rules("p")[i].ID, r.Window}]
			}
		}
	}
	return all
}
