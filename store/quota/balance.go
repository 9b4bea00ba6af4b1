package quota

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/errclass"
)

// A prepaid product has one limit with Limit.Prepaid. Its windows are an ordinary meter's, and only produce usage
// records. The units themselves are in accounts, which belong to no rule or window, so that no deploy or reset can
// change them. balance_decide.go charges them.

// BalanceLimit returns the limit that makes a product's requests pay from balances. Usage records are written once
// per period. The low argument is Limit.LowBalance.
func BalanceLimit(period Period, low uint64) Limit {
	return Limit{
		Prepaid:      true,
		LowBalance:   low,
		Period:       period,
		Meter:        true,
		Max:          MeterMax,
		By:           ByConsumer,
		MaxCallers:   MaxMaxCallers,
		AfterAuth:    true,
		AdmittedOnly: true,
	}
}

// Bounds on top-ups.
const (
	// MaxTopUp bounds the amount of a top-up in both directions, and Limit.LowBalance.
	MaxTopUp        = 1_000_000_000_000_000
	MaxTopUpIDBytes = 128
	// A balance remembers up to maxTopUps top-ups, and forgets none that is younger than topUpDays.
	maxTopUps = 10_000
	topUpDays = 400
	maxAdded  = 1 << 62
)

// The reasons for rejecting a top-up.
var (
	ErrNotPrepaid    = errclass.Conflict.New("the product is not prepaid: deploy it with `prepaid: true` first")
	ErrTopUpConflict = errclass.Conflict.New("a top-up with this ID already has a different amount")
	ErrOverdraft     = errclass.Balance.New("a negative amount cannot exceed the free balance")
	ErrBalanceFull   = errclass.Conflict.New(fmt.Sprintf(
		"a balance can have at most %d top-ups in %d days, and %d units in total", maxTopUps, topUpDays, uint64(maxAdded)))
)

// TopUp is an amount that was added to a balance. A negative amount corrects a mistake.
type TopUp struct {
	ID     string
	Amount int64
	At     int64 // cluster time, ms
	// Index is the log entry that added the amount.
	Index uint64
}

// Balance is a consumer's prepaid units, for display.
type Balance struct {
	Product, Consumer string
	// Free is what requests can still spend. It equals Added - Paid - Reserved - Lost.
	Free uint64
	// Added is the sum of all top-ups. Lost counts the reservations whose node has restarted, left the cluster or fallen
	// silent, and those from a backup. A silent node may still settle them.
	Added, Paid, Reserved, Lost uint64
	// Unpaid is the cost above reservations that the balance could not cover. It is never collected.
	Unpaid uint64
	// LostAllowance counts the units that the product's allowances have lost with nodes. Some of them may have been
	// served. They are not part of the balance. Before VersionBudgets, it covers only the current windows.
	LostAllowance uint64
	// Holders breaks Reserved down by node.
	Holders []Holding
	// LowBalance is the deployed Limit.LowBalance.
	LowBalance uint64
	// TopUps lists the remembered top-ups, oldest first. It is read-only.
	TopUps []TopUp
}

// LowBalance describes a balance that has fallen below Limit.LowBalance.
type LowBalance struct {
	Consumer string
	// Balance includes the reserved units, because they may still come back.
	Balance, Threshold uint64
}

// balances holds every account.
type balances struct {
	accounts *accounts
	books    *btree.BTreeG[book]
	// restored is the last rule ID issued before the latest restore. Requests under such a rule paid from accounts
	// that no longer exist.
	restored uint64
}

func newBalances() balances { return balances{accounts: newAccounts(), books: newBooks()} }

// account is one consumer's balance. Snapshots share its slices, so they are copied before they are changed.
type account struct {
	caller                    Digest
	product, consumer         string
	added, paid, lost, unpaid uint64
	holds                     []hold
	// alerted is set from the event about a low balance until the next top-up.
	alerted bool
	topUps  []TopUp
	// former counts the first top-ups, which belonged to a deleted consumer with the same ID. They only keep their IDs from
	// being used again.
	former int
	// covers identifies the book in which payments are entered.
	covers bookKey
}

// hold counts the units that a holder's requests have reserved.
type hold struct {
	holder holder
	units  uint64
	// refunded counts further units, which were refunded while the holder was silent.
	refunded uint64
}

// balanceSeed returns the seed of a product's balance limit. Because it depends only on the name, a digest identifies
// the same account under every rule that the product ever has.
func balanceSeed(product string) Seed {
	sum := sha256.Sum256([]byte("balance\x00" + product))
	return Seed(sum[:len(Seed{})])
}

// accountOf returns a copy of a consumer's account, which is empty if it was never topped up.
func (s *State) accountOf(product, consumer string) account {
	caller := DigestOf(balanceSeed(product), []byte(consumer))
	a, _ := s.account(caller)
	a.caller = caller
	a.product = product
	a.consumer = consumer
	return a
}

// account returns a copy of an account, in which the reservations of dead holders count as lost.
func (s *State) account(caller Digest) (account, bool) {
	a, ok := s.balances.accounts.Get(account{caller: caller})
	a.loseHolds(s.isLatest)
	return a, ok
}

// loseHolds replaces the list of holds with a copy that has only those of live holders.
func (a *account) loseHolds(isAlive func(holder) bool) {
	all := a.holds
	a.holds = nil
	for _, h := range all {
		if isAlive(h.holder) {
			a.holds = append(a.holds, h)
		} else {
			a.lost += h.units
		}
	}
}

func (a *account) reserved() (n uint64) {
	for _, h := range a.holds {
		n += h.units
	}
	return n
}

func (a *account) free() uint64 { return a.added - a.paid - a.lost - a.reserved() }

// balanceRule returns a product's read-only balance limit, or nil.
func (s *State) balanceRule(product string) *rule {
	if deployed, ok := s.owners.Get(product); ok {
		if i := slices.IndexFunc(deployed.rules, func(r *rule) bool { return r.limit.Prepaid }); i >= 0 {
			return deployed.rules[i]
		}
	}
	return nil
}

// IsPrepaid reports whether a product has a balance limit.
func (s *State) IsPrepaid(product string) bool { return s.balanceRule(product) != nil }

// TopUp adds an amount to a balance, unless a top-up with the same ID and amount is already there. A product that is
// no longer prepaid still accepts negative amounts, so that its balances can be emptied.
func (s *State) TopUp(product, consumer string, topUp TopUp) (repeated bool, err error) {
	a := s.accountOf(product, consumer)
	amount := topUp.Amount
	topUp.At = s.now
	if i := slices.IndexFunc(a.topUps, func(t TopUp) bool { return t.ID == topUp.ID }); i >= 0 {
		if a.topUps[i].Amount != amount {
			return false, fmt.Errorf("%w: %d", ErrTopUpConflict, a.topUps[i].Amount)
		}
		return true, nil
	}

	for len(a.topUps) >= maxTopUps && s.mayForget(a.topUps[0]) {
		a.topUps = a.topUps[1:]
		a.former = max(a.former-1, 0)
	}

	listFull := len(a.topUps) >= maxTopUps
	emptiesFullList := len(a.topUps) == maxTopUps && uint64(-amount) == a.free() // which is still allowed
	switch {
	case amount > 0 && !s.IsPrepaid(product):
		return false, ErrNotPrepaid
	case amount < 0 && uint64(-amount) > a.free():
		return false, fmt.Errorf("%w of %d", ErrOverdraft, a.free())
	case amount > 0 && (listFull || a.added+uint64(amount) > maxAdded):
		return false, ErrBalanceFull
	case listFull && !emptiesFullList:
		return false, ErrBalanceFull
	}

	a.added += uint64(amount)
	a.topUps = append(slices.Clip(a.topUps), topUp)
	if amount > 0 {
		a.alerted = false
	} else {
		s.alertLow(&a)
	}
	s.balances.accounts.Set(a)
	return false, nil
}

// alertLow emits an event if a balance that has just shrunk is below its threshold.
func (s *State) alertLow(a *account) {
	r := s.balanceRule(a.product)
	left := a.free() + a.reserved()
	if a.alerted || r == nil || left >= r.limit.LowBalance {
		return
	}

	a.alerted = true
	s.events = append(s.events, Event{
		Owner:  a.product,
		Name:   r.limit.Name(),
		Caller: a.caller,
		Window: s.nextWindowID(),
		Low:    &LowBalance{Consumer: a.consumer, Balance: left, Threshold: r.limit.LowBalance},
	})
}

// mayForget reports whether a top-up's ID need no longer be remembered.
func (s *State) mayForget(t TopUp) bool { return s.now-t.At > topUpDays*int64(Day.Seconds())*1000 }

// IsRepeated reports whether a consumer had a top-up with this ID before the log entry at index.
func (s *State) IsRepeated(product, consumer, id string, index uint64) bool {
	return slices.ContainsFunc(s.accountOf(product, consumer).topUps, func(t TopUp) bool {
		return t.ID == id && t.Index != index
	})
}

// Balance returns a consumer's balance as of the latest command.
func (s *State) Balance(product, consumer string) Balance {
	return s.BalanceAt(product, consumer, s.now)
}

// BalanceAt returns a consumer's balance at the given cluster time, or at the latest command's time if that is later.
func (s *State) BalanceAt(product, consumer string, now int64) Balance {
	now = max(now, s.now)
	a := s.accountOf(product, consumer)
	b := Balance{
		Product:       product,
		Consumer:      consumer,
		Free:          a.free(),
		TopUps:        slices.Clip(a.topUps[a.former:]),
		Added:         a.added,
		Paid:          a.paid,
		Lost:          a.lost,
		Unpaid:        a.unpaid,
		LostAllowance: s.lostAllowance(product, consumer, now),
	}

	for _, h := range a.holds {
		switch {
		case s.isGone(h.holder, now):
			b.Lost += h.units
		case h.units > 0:
			b.Reserved += h.units
			b.Holders = append(b.Holders, Holding{h.holder.node, h.units})
		}
	}

	if r := s.balanceRule(product); r != nil {
		b.LowBalance = r.limit.LowBalance
	}
	return b
}

// Balances returns the balances that were ever topped up, sorted by product and consumer, without their top-ups. If
// product is empty, it returns those of all products.
func (s *State) Balances(product string) (list []Balance) {
	s.balances.accounts.scanProduct(product, func(a account) {
		b := s.Balance(a.product, a.consumer)
		b.TopUps = nil
		list = append(list, b)
	})

	slices.SortFunc(list, func(a, b Balance) int {
		return cmp.Or(strings.Compare(a.Product, b.Product), strings.Compare(a.Consumer, b.Consumer))
	})
	return list
}

// isDeleted reports whether the account only remembers the top-ups of a deleted consumer.
func (a *account) isDeleted() bool { return a.former > 0 && a.former == len(a.topUps) }

// DropBalance forgets a consumer's balance and lost units. From VersionBudgets on, it keeps the IDs of the top-ups, so
// that a payment that is delivered again adds nothing to a new consumer with the same ID.
func (s *State) DropBalance(product, consumer string) {
	a := s.accountOf(product, consumer)
	s.balances.accounts.Delete(a)
	if s.version < VersionBudgets {
		return
	}

	for _, b := range s.writeOffAllowances(product, consumer) {
		s.balances.books.Delete(b)
	}
	s.sweepDeleted(a.caller)
	if len(a.topUps) == 0 {
		return
	}

	for i := range a.holds { // a silent node may still settle them
		h := &a.holds[i]
		h.refunded += h.units
		h.units = 0
	}
	s.balances.accounts.Set(account{
		caller:   a.caller,
		product:  product,
		consumer: consumer,
		holds:    a.holds,
		topUps:   a.topUps,
		former:   len(a.topUps),
	})
}

// sweptPerDeletion is how many accounts are checked for expiry when one is deleted.
const sweptPerDeletion = 16

// sweepDeleted forgets some deleted accounts whose top-ups have expired. Digests are random, so in time it visits all
// of them.
func (s *State) sweepDeleted(from Digest) {
	var next []account
	s.balances.accounts.Ascend(account{caller: from}, func(a account) bool {
		next = append(next, a)
		return len(next) < sweptPerDeletion
	})

	for _, a := range next {
		if a.isDeleted() && s.mayForget(a.topUps[a.former-1]) {
			s.balances.accounts.Delete(a)
		}
	}
}

// restoreBalances replaces the accounts with a backup's, whose reservations will never be settled. The last
// argument is the last rule ID that was issued before the restore.
func (s *State) restoreBalances(from *State, last uint64) {
	s.balances = newBalances()
	s.balances.restored = last
	if from.version == VersionCaps {
		from.Upgrade(s.version) // which enters what its allowances have lost
	}

	from.balances.accounts.Scan(func(a account) bool {
		a.loseHolds(func(holder) bool { return false })
		a.covers = bookKey{}
		s.balances.accounts.Load(a)
		return true
	})

	from.balances.books.Scan(func(b book) bool {
		losses := b.losses
		b.Rule = b.Rule + last
		b.losses = nil
		b.payer = Digest{}
		b.credit = 0
		for _, l := range losses {
			b.addLoss(loss{units: l.units, reserved: l.reserved})
		}
		s.storeBook(b)
		return true
	})
}
