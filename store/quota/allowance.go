package quota

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"github.com/tidwall/btree"
)

// Every unit that an allowance loses is paid from the balance instead, so from VersionBudgets on, the state keeps a
// book for each allowance window in which either has happened. The book outlives its window. It lists the lost units
// until their holder accounts for them or they are refunded, and lets those that come back unspent reverse the window's
// payments.

// book is the record of one consumer's allowance window. Snapshots share its slices, so they are copied before they are
// changed.
type book struct {
	bookKey
	// last is the window's latest known ID, and ends is its end.
	last, ends int64
	// These fields come from the rule, which may be gone. countsRequests is Limit.CountsRequests.
	product        string
	seed           Seed
	countsRequests bool
	losses         []loss
	// payer identifies the account that has paid instead of the allowance, and payments lists what it paid, oldest first.
	payer    Digest
	payments []payment
	// credit counts the units that have come back while the payer had payments reserved, and that wait to replace those.
	credit uint64
}

// bookKey identifies a window by its counter and its first ID.
type bookKey struct {
	ID
	first int64
}

func (k bookKey) compare(o bookKey) int {
	return cmp.Or(cmp.Compare(k.Rule, o.Rule), k.Caller.compare(o.Caller), cmp.Compare(k.first, o.first))
}

func newBooks() *btree.BTreeG[book] {
	return btree.NewBTreeGOptions(func(a, b book) bool { return a.compare(b.bookKey) < 0 }, btree.Options{NoLocks: true})
}

// loss counts the units that a holder had leased or reserved under a window ID, and has not accounted for.
type loss struct {
	holder          holder
	window          int64
	units, reserved uint64
	// expected is set if the window merely ended first. Such units count as lost only once their holder is gone.
	expected bool
}

// payment is what an account has paid during one window of its balance limit, whose usage record shows it.
type payment struct {
	rule            uint64
	window          int64
	requests, units uint64
}

// keepsBook reports whether a counter belongs to one consumer's allowance.
func (s *State) keepsBook(c *counter) bool {
	return s.version >= VersionBudgets && c.rule.limit.ThenPrepaid && c.caller != Digest{} && !c.rule.retired
}

// bookOf returns a copy of the book of a counter's window, which is empty if there is none yet.
func (s *State) bookOf(c *counter) book {
	w := &c.window
	r := c.rule
	key := bookKey{c.id(), cmp.Or(w.formerWindowID, w.windowID)}
	b, ok := s.balances.books.Get(book{bookKey: key})
	if !ok {
		b = book{bookKey: key, ends: w.ends, product: r.owner, seed: r.seed, countsRequests: r.limit.CountsRequests}
	}
	b.last = w.windowID
	return b
}

// findBook returns a copy of the book that a window ID belongs to.
func (s *State) findBook(id ID, window int64) (found book, ok bool) {
	if s.balances.books.Len() == 0 {
		return found, false
	}

	s.balances.books.Descend(book{bookKey: bookKey{id, window}}, func(b book) bool {
		ok = b.ID == id && window <= b.last
		if ok {
			found = b
		}
		return false
	})
	return found, ok
}

// storeBook stores a book, or deletes it if nothing more can be entered in it.
func (s *State) storeBook(b book) {
	paymentsOver := func() bool { return s.now >= b.ends && !s.pays(b.payer, b.bookKey) }
	if len(b.losses) == 0 && (b.payer == Digest{} || paymentsOver()) {
		s.balances.books.Delete(b)
		return
	}
	s.balances.books.Set(b)
}

// pays reports whether an account's payments are entered in a book.
func (s *State) pays(payer Digest, key bookKey) bool {
	a, _ := s.balances.accounts.Get(account{caller: payer})
	return a.covers == key
}

// addLoss enters a holder's units in the book.
func (b *book) addLoss(l loss) {
	if l.units+l.reserved == 0 {
		return
	}

	b.losses = slices.Clone(b.losses)
	i := slices.IndexFunc(b.losses, func(o loss) bool {
		return o.holder == l.holder && o.window == l.window && o.expected == l.expected
	})
	if i < 0 {
		b.losses = append(b.losses, l)
		return
	}
	b.losses[i].units += l.units
	b.losses[i].reserved += l.reserved
}

// noteLoss enters units in the book of a counter's window, if it keeps one.
func (s *State) noteLoss(c *counter, l loss) {
	if !s.keepsBook(c) || l.units+l.reserved == 0 {
		return
	}

	b := s.bookOf(c)
	l.window = c.window.windowID
	b.addLoss(l)
	s.storeBook(b)
}

// noteUnaccounted enters the leases and reservations that are still open when a window is removed.
func (s *State) noteUnaccounted(c *counter) {
	for _, l := range c.window.leases {
		s.noteLoss(c, loss{holder: l.holder, units: l.units, reserved: l.reserved, expected: true})
	}
}

// bookEnded moves the leases and reservations of an allowance's window to its book if the window has ended but has not been
// removed yet. Such a window ignores reports, so their holders can account for them only there.
func (s *State) bookEnded(id ID) {
	r := s.rules[id.Rule]
	if r == nil || !r.limit.ThenPrepaid || r.callers == nil {
		return
	}
	if c := r.peek(id.Caller); c == nil || !s.keepsBook(c) || c.running(s.now) || len(c.window.leases) == 0 {
		return
	}

	s.spares.free()
	c := s.getCounter(s.rule(id.Rule), id.Caller)
	s.noteUnaccounted(c)
	c.window.leases = nil
	s.storeCounter(c)
}

// writeOffGone stops waiting for the holders of an allowance that are gone. What they had leased or reserved counts as used
// and lost, and never returns to the pool unless they report it.
func (c *counter) writeOffGone(s *State) {
	w := &c.window
	if s.version < VersionBudgets {
		return
	}

	for _, l := range slices.Clone(w.leases) {
		if !s.isGone(l.holder, s.now) {
			continue
		}
		if l.deadline(&s.terms) > s.now { // a process that has been replaced may still be spending them
			l.units = 0
		}

		s.noteLoss(c, loss{holder: l.holder, units: l.units, reserved: l.reserved})
		w.used += l.units
		w.lost += l.units + l.reserved

		stored := w.leaseOf(l.holder)
		stored.units = stored.units - l.units
		stored.reserved = 0
		w.prune(l.holder)
	}

	if w.leased() == 0 { // other leases are left to the next request, so that a refund covers only what was listed
		c.endDraining(s)
	}
}

// renewsWrittenOff reports whether a holder is trying to renew a lease that the log no longer has. It must
// return that lease before it gets another, or the two sides would disagree about how many units it holds.
func (c *counter) renewsWrittenOff(s *State, h holder, r Report) bool {
	if !r.Renew {
		return false
	}
	if !s.keepsBook(c) {
		return c.reportsWriteOff(s, h, r)
	}
	l := c.window.leaseOf(h)
	return l == nil || l.units == 0
}

// cover notes that an account pays for the requests that a counter's allowance rejects. The counter must have been stored.
func (s *State) cover(c *counter, payer Digest) {
	a, ok := s.account(payer)
	if !ok || !s.keepsBook(c) {
		return
	}

	b := s.bookOf(c)
	formerKey := a.covers
	b.payer = payer
	a.covers = b.bookKey
	s.balances.books.Set(b)
	if formerKey == b.bookKey {
		return
	}

	s.balances.accounts.Set(a)
	for _, other := range s.booksOf(b.ID) {
		s.storeBook(other) // which deletes the finished ones
	}
	if former, ok := s.balances.books.Get(book{bookKey: formerKey}); ok {
		s.applyCredit(former) // no payments are entered there anymore, so this releases the credit
	}
}

// uncover stops entering an account's payments in the book of a window that has ended.
func (s *State) uncover(a *account) {
	b, ok := s.balances.books.Get(book{bookKey: a.covers})
	if ok && s.now >= b.ends {
		a.covers = bookKey{}
		s.balances.accounts.Set(*a)
		s.storeBook(b)
	}
}

// booksOf returns copies of a counter's books.
func (s *State) booksOf(id ID) (list []book) {
	s.balances.books.Ascend(book{bookKey: bookKey{ID: id}}, func(b book) bool {
		if b.ID == id {
			list = append(list, b)
		}
		return b.ID == id
	})
	return list
}

// notePayment enters a settled payment in the book of the allowance that the account covers, if any.
func (s *State) notePayment(a *account, r Settle, units uint64) {
	b, ok := s.balances.books.Get(book{bookKey: a.covers})
	if !ok || units == 0 {
		return
	}

	b.payments = slices.Clone(b.payments)
	i := slices.IndexFunc(b.payments, func(p payment) bool { return p.rule == r.Counter.Rule && p.window == r.Window })
	if i < 0 {
		i = len(b.payments)
		b.payments = append(b.payments, payment{rule: r.Counter.Rule, window: r.Window})
	}

	b.payments[i].requests++
	b.payments[i].units += units
	s.balances.books.Set(b)
}

// isAllowance reports whether units that come back to a counter go through State.refillAllowance.
func (s *State) isAllowance(id ID, window int64) bool {
	if s.version < VersionBudgets || id.Caller == (Digest{}) {
		return false
	}
	if r := s.rules[id.Rule]; r != nil && r.limit.ThenPrepaid {
		return true
	}
	_, ok := s.findBook(id, window)
	return ok
}

// regainLease applies a report to the units that a book lists as lost, and removes those from the report.
func (s *State) regainLease(h holder, r *Report) {
	s.bookEnded(r.Counter)
	b, ok := s.findBook(r.Counter, r.Window)
	if !ok {
		return
	}

	b.losses = slices.Clone(b.losses)
	var accounted, back uint64
	for i := range b.losses {
		l := &b.losses[i]
		if l.holder != h || l.window != r.Window {
			continue
		}

		spent := min(r.Spent, l.units)
		unspent := min(r.Back, l.units-spent)
		reserved := min(r.Reserved, spent)
		r.Spent -= spent
		r.Back -= unspent
		r.Reserved -= reserved

		l.units -= spent + unspent
		l.reserved += reserved
		accounted += spent - reserved + unspent
		back += unspent
	}

	s.regained(b, accounted, back)
}

// settleAllowance applies a settlement to the reservations that a book lists as lost, and then to the open ones.
func (s *State) settleAllowance(h holder, r Settle) {
	// rest is left for the open reservations. It returns no units, because those must reverse payments first.
	rest := r
	rest.Back = 0

	s.bookEnded(r.Counter)
	b, booked := s.findBook(r.Counter, r.Window)
	b.losses = slices.Clone(b.losses)
	for i := range b.losses {
		if l := &b.losses[i]; l.holder == h {
			settled := min(l.reserved, rest.Reserved)
			l.reserved -= settled
			rest.Reserved -= settled
		}
	}

	open := uint64(0)
	s.withCounter(r.Counter, r.Window, holderEntry{}, func(c *counter) {
		if l := c.window.leaseOf(h); l != nil && c.hasWindowID(s, r.Window) {
			open = min(l.reserved, rest.Reserved)
		}
	})

	settledInBook := r.Reserved - rest.Reserved
	back := min(r.Back, settledInBook+open) // the others have been refunded
	if booked {
		s.regained(b, settledInBook, back)
	} else {
		s.refillAllowance(r.Counter, r.Window, back)
	}
	s.withCounter(r.Counter, r.Window, holderEntry{h, r.entry()}, func(c *counter) { c.settleReserved(s, h, rest) })
}

// returnToAllowance applies a Return.
func (s *State) returnToAllowance(h holder, r Return) {
	s.withCounter(r.Counter, r.Window, holderEntry{h, entry{served: -int64(r.N)}}, tallyOnly)
	s.unspend(r.Counter, r.Window, r.N)
}

// unspend takes back units that an allowance has counted as used. The caller corrects the tally.
func (s *State) unspend(id ID, window int64, n uint64) {
	if b, booked := s.findBook(id, window); booked {
		s.regained(b, 0, n)
	} else {
		s.refillAllowance(id, window, n)
	}
}

// regained stores a book in which a holder has accounted for some lost units, and some units have come back unspent. Those
// replace the window's payments, first the settled ones and then any that are still reserved. The rest returns to the pool.
func (s *State) regained(b book, accounted, back uint64) {
	b.losses = slices.DeleteFunc(slices.Clone(b.losses), func(l loss) bool { return l.units+l.reserved == 0 })
	b.credit += back

	a, _ := s.account(b.payer)
	replaced := s.reverse(&b, &a)

	rest := b.credit
	if a.covers == b.bookKey {
		rest -= min(rest, s.reservedByPresent(&a))
	}
	b.credit -= rest
	s.storeBook(b)

	s.refillAllowance(b.ID, b.first, rest) // first, or an alert would take these units for settled usage
	s.withCounter(b.ID, b.first, holderEntry{entry: entry{served: int64(replaced)}}, func(c *counter) {
		if c.hasWindowID(s, b.first) {
			c.window.lost -= min(accounted, c.window.lost)
		}
	})
}

// applyCredit spends or releases the credit that a book already has; see regained.
func (s *State) applyCredit(b book) { s.regained(b, 0, 0) }

// reverse spends a book's credit on reversing its payments, latest first, and returns the units that it has spent.
func (s *State) reverse(b *book, a *account) (spent uint64) {
	b.payments = slices.Clone(b.payments)
	for b.credit > 0 && len(b.payments) > 0 {
		p := &b.payments[len(b.payments)-1]
		units := min(b.credit, p.units)
		amount := units
		if b.countsRequests { // each unit replaces an average payment
			units = min(b.credit, p.requests)
			amount = mulDiv(p.units, units, p.requests)
			p.requests -= units
		}

		p.units -= amount
		b.credit -= units
		spent += units
		a.paid -= min(amount, a.paid)
		s.balances.accounts.Set(*a)
		s.withCounter(ID{p.rule, b.payer}, p.window, holderEntry{entry: entry{served: -int64(amount)}}, tallyOnly)

		if p.units == 0 || p.requests == 0 {
			b.payments = b.payments[:len(b.payments)-1]
		}
	}
	return spent
}

// spendCredit uses or releases the credit of the book that an account covers, whose reservations may have ended.
func (s *State) spendCredit(payer Digest) {
	if s.balances.books.Len() == 0 {
		return
	}

	a, _ := s.balances.accounts.Get(account{caller: payer})
	if b, _ := s.balances.books.Get(book{bookKey: a.covers}); b.credit > 0 {
		s.applyCredit(b)
	}
}

// mulDiv returns total × part / whole, where part is at most whole.
func mulDiv(total, part, whole uint64) uint64 {
	hi, lo := bits.Mul64(total, part)
	n, _ := bits.Div64(hi, lo, whole)
	return n
}

// refillAllowance returns unspent units to an allowance. Unlike other limits, it accepts them even after it has rejected a
// request, because its rejections only make the balance pay.
func (s *State) refillAllowance(id ID, window int64, n uint64) {
	if n == 0 {
		return
	}

	s.withCounter(id, window, holderEntry{}, func(c *counter) {
		w := &c.window
		if c.isOverflow || !c.hasWindowID(s, window) {
			c.giveBack(s, window, n)
			return
		}

		w.used -= min(n, w.used)
		if w.phase == Exhausted {
			c.reopen(s)
		}
		w.rejectedCost = 0
	})
}

// isLost reports whether a loss is listed at cluster time now.
func (s *State) isLost(l loss, now int64) bool { return !l.expected || s.isGone(l.holder, now) }

// lostInBook returns the units that a book lists as lost.
func (s *State) lostInBook(b *book, now int64) (n uint64) {
	for _, l := range b.losses {
		if s.isLost(l, now) {
			n += l.units + l.reserved
		}
	}
	return n
}

// worth returns what some of the allowance's units are worth in a balance. If it counts requests, that is the average
// payment for each of them.
func (b *book) worth(units uint64) uint64 {
	var all payment
	for _, p := range b.payments {
		all.requests = all.requests + p.requests
		all.units = all.units + p.units
	}

	if !b.countsRequests || all.requests == 0 {
		return units
	}

	average := (all.units + all.requests - 1) / all.requests // rounded up
	return min(units, MaxUnits) * min(average, MaxUnits)
}

// consumerBooks returns copies of a consumer's books, under every allowance that the product has ever had.
func (s *State) consumerBooks(product, consumer string) (list []book) {
	// The consumer's digest differs for each rule, so visit the first book of every rule to learn its product and seed.
	for rule := uint64(0); rule < math.MaxUint64; {
		next := uint64(math.MaxUint64)
		s.balances.books.Ascend(book{bookKey: bookKey{ID: ID{Rule: rule}}}, func(b book) bool {
			if b.product == product {
				list = append(list, s.booksOf(ID{b.Rule, DigestOf(b.seed, []byte(consumer))})...)
			}
			next = b.Rule + 1
			return false
		})
		rule = next
	}
	return list
}

// beginBooks enters the units that the running windows had lost before VersionBudgets. Their holders are unknown.
func (s *State) beginBooks() {
	for _, r := range s.rules { // the order does not matter, because every window has its own book
		if !r.limit.ThenPrepaid || r.callers == nil {
			continue
		}
		r.callers.busy.Scan(func(busy busyCaller) bool {
			if c := r.peek(busy.caller); c.running(s.now) {
				s.noteLoss(c, loss{units: c.window.lost})
			}
			return true
		})
	}
}
