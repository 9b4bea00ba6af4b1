package quota

import (
	"maps"

	"github.com/tidwall/btree"
)

// accounts stores the accounts by caller. Its indexes let small jobs skip the many accounts that don't concern them. They
// are derived from the accounts, so encoded snapshots omit them.
type accounts struct {
	all *btree.BTreeG[account]
	// unsettled lists the accounts that have reservations or lost units.
	unsettled *btree.BTreeG[Digest]
	// perProduct counts the accounts of existing consumers, and omits the products that have none.
	perProduct map[string]int
}

func newAccounts() *accounts {
	unlocked := btree.Options{NoLocks: true}
	return &accounts{
		all:        btree.NewBTreeGOptions(func(a, b account) bool { return a.caller.compare(b.caller) < 0 }, unlocked),
		unsettled:  btree.NewBTreeGOptions(func(a, b Digest) bool { return a.compare(b) < 0 }, unlocked),
		perProduct: map[string]int{},
	}
}

// The following methods are as in btree.BTreeG.

func (as *accounts) Len() int                                      { return as.all.Len() }
func (as *accounts) Get(key account) (account, bool)               { return as.all.Get(key) }
func (as *accounts) Scan(visit func(account) bool)                 { as.all.Scan(visit) }
func (as *accounts) Ascend(from account, visit func(account) bool) { as.all.Ascend(from, visit) }

func (as *accounts) Copy() *accounts {
	return &accounts{all: as.all.Copy(), unsettled: as.unsettled.Copy(), perProduct: maps.Clone(as.perProduct)}
}

func (as *accounts) Set(a account) {
	old, _ := as.all.Set(a)
	as.reindex(&old, &a)
}

func (as *accounts) Load(a account) {
	old, _ := as.all.Load(a)
	as.reindex(&old, &a)
}

func (as *accounts) Delete(key account) {
	old, _ := as.all.Delete(key)
	as.reindex(&old, &account{})
}

// reindex updates the indexes after an account has been replaced. The zero account stands for none.
func (as *accounts) reindex(old, updated *account) {
	switch was, is := old.isUnsettled(), updated.isUnsettled(); {
	case is && !was:
		as.unsettled.Set(updated.caller)
	case was && !is:
		as.unsettled.Delete(old.caller)
	}

	switch was, is := old.hasConsumer(), updated.hasConsumer(); {
	case is && !was:
		as.perProduct[updated.product]++
	case was && !is && as.perProduct[old.product] == 1:
		delete(as.perProduct, old.product)
	case was && !is:
		as.perProduct[old.product]--
	}
}

func (a *account) isUnsettled() bool { return a.lost > 0 || len(a.holds) > 0 }
func (a *account) hasConsumer() bool { return a.product != "" && !a.isDeleted() }

// scanUnsettled is like Scan, but visits only the accounts that have reservations or lost units.
func (as *accounts) scanUnsettled(visit func(account) bool) {
	as.unsettled.Scan(func(caller Digest) bool {
		a, _ := as.all.Get(account{caller: caller})
		return visit(a)
	})
}

// scanProduct visits the accounts of a product's existing consumers, or those of all products if it is empty.
func (as *accounts) scanProduct(product string, visit func(account)) {
	if product != "" && as.perProduct[product] == 0 {
		return
	}
	as.all.Scan(func(a account) bool {
		if !a.isDeleted() && (product == "" || a.product == product) {
			visit(a)
		}
		return true
	})
}

// isIndexed reports whether the indexes match the accounts.
func (as *accounts) isIndexed() bool {
	perProduct := map[string]int{}
	unsettled := 0
	matches := true
	as.all.Scan(func(a account) bool {
		if a.hasConsumer() {
			perProduct[a.product]++
		}
		if a.isUnsettled() {
			unsettled++
			_, matches = as.unsettled.Get(a.caller)
		}
		return matches
	})
	return matches && unsettled == as.unsettled.Len() && maps.Equal(perProduct, as.perProduct)
}
