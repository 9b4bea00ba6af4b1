package store

import (
	"cmp"
	"fmt"
	"math"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// ActionTopUp is the audit log action for a top-up.
const ActionTopUp = "balance.add"

// ErrHasBalance rejects the deletion of a consumer or product, because prepaid units would disappear with it.
var ErrHasBalance = errclass.Balance.New("cannot delete a prepaid balance")

// TopUpCommand is the payload of KindTopUp.
type TopUpCommand struct {
	Product, Consumer string
	// ID makes the command idempotent. Each balance has its own IDs.
	ID     string
	Amount int64
}

// Check returns an error if the command is invalid.
func (c *TopUpCommand) Check() error {
	if c.Amount == 0 || c.Amount < -quota.MaxTopUp || c.Amount > quota.MaxTopUp {
		return fmt.Errorf("invalid amount %d: must be between -%d and %[2]d, and not 0", c.Amount, int64(quota.MaxTopUp))
	}
	return cmp.Or(
		config.CheckLength("the product's name", len(c.Product), 1, config.MaxKeyBytes),
		config.CheckLength("the consumer's ID", len(c.Consumer), 1, catalog.MaxConsumerBytes),
		config.CheckLength("the top-up's ID", len(c.ID), 1, quota.MaxTopUpIDBytes),
	)
}

// append appends product:s consumer:s id:s amount:u(zigzag).
func (c *TopUpCommand) append(b []byte) []byte {
	b = wire.AppendString(wire.AppendString(wire.AppendString(b, c.Product), c.Consumer), c.ID)
	return wire.AppendUints(b, wire.Zigzag(c.Amount))
}

func readTopUpCommand(r *wire.Reader) TopUpCommand {
	text := func(field string) string { return r.String(field, 0, MaxCallerBytes) }
	c := TopUpCommand{
		Product:  text("product"),
		Consumer: text("consumer"),
		ID:       text("top-up"),
		Amount:   wire.Unzigzag(r.Uint("amount", 0, math.MaxUint64)),
	}
	if err := c.Check(); err != nil {
		r.Fail("%w", err)
	}
	return c
}

// topUp applies a KindTopUp command.
func (s *state) topUp(c *TopUpCommand, by *catalog.Origin) error {
	if _, ok := s.catalog.Entry(c.Product); !ok {
		return catalog.ErrNotFound
	}
	if s.catalog.Consumer(c.Product, c.Consumer) == nil {
		return catalog.ErrNoConsumer
	}

	topUp := quota.TopUp{ID: c.ID, Amount: c.Amount, Index: s.applied}
	repeated, err := s.quota.TopUp(c.Product, c.Consumer, topUp)
	if repeated || err != nil || by.IsZero() {
		return err
	}

	s.addAudit(by, ActionTopUp, c.Product, 0)
	last := &s.audit[len(s.audit)-1]
	last.Consumer = c.Consumer
	last.Amount = c.Amount
	if s.level >= Level8 {
		last.TopUp = c.ID
	}
	return nil
}

// CheckDeletable returns an error that wraps ErrHasBalance if one of the balances has free or reserved units.
func CheckDeletable(list []quota.Balance) error {
	for _, b := range list {
		switch {
		case b.Free > 0:
			return fmt.Errorf("%w: consumer %q of %q has %d free units; take them back with a negative top-up first",
				ErrHasBalance, b.Consumer, b.Product, b.Free)
		case b.Reserved > 0:
			return fmt.Errorf("%w: consumer %q of %q has %d units reserved on node %s; "+
				"wait for its requests to end, or for a failed node's units to be listed as lost",
				ErrHasBalance, b.Consumer, b.Product, b.Holders[0].Units, b.Holders[0].Node)
		}
	}
	return nil
}

// balancesToDelete returns a product's balances for deleteBalances, or only the one that prevents their deletion.
func (s *state) balancesToDelete(product string) []quota.Balance {
	if funded := s.quota.FirstFunded(product, 0); funded != nil {
		return funded
	}
	return s.quota.Balances(product)
}

// deleteBalances calls remove, which deletes the owners of the balances, and then forgets the balances. It does neither if
// one of them has free or reserved units.
func (s *state) deleteBalances(list []quota.Balance, remove func() error) error {
	if err := CheckDeletable(list); err != nil {
		return err
	}
	if err := remove(); err != nil {
		return err
	}

	for _, b := range list {
		s.quota.DropBalance(b.Product, b.Consumer)
	}
	return nil
}

// applyConsumer applies a consumer command to the catalog, unless it would delete a balance.
func (s *state) applyConsumer(c *catalog.ConsumerCommand) error {
	var deleted []quota.Balance
	if c.Op == catalog.DeleteConsumer {
		deleted = append(deleted, s.quota.Balance(c.Owner, c.ID))
	}
	if s.level >= Level8 {
		s.catalog.NumberNamesake(c)
		s.catalog.ContinueKey(c, s.rotationTime())
	}

	return s.deleteBalances(deleted, func() error { return s.catalog.ApplyConsumer(*c, s.quota.Now(), s.level >= Level6) })
}

// applyCatalog applies a command to the catalog, unless it would delete a balance. A move cannot, because consumers
// only move away from APIs, which have no balances.
func (s *state) applyCatalog(c *catalog.Command, now int64) (res catalog.Result, err error) {
	var deleted []quota.Balance
	if c.Op == catalog.OpDelete && c.Key != "" {
		deleted = s.balancesToDelete(c.Key)
	}
	if c.Op == catalog.OpConsumers && s.level >= Level8 {
		s.catalog.NumberNamesakes(c.Key, c.Consumers)
	}

	err = s.deleteBalances(deleted, func() (err error) {
		res, err = s.catalog.Apply(*c, now)
		return err
	})
	return res, err
}

// Balance returns a consumer's balance as of the latest command, and whether the live product is prepaid.
func (s *Store) Balance(product, consumer string) (b quota.Balance, prepaid bool) {
	return s.BalanceAt(product, consumer, 0)
}

// BalanceAt is like Balance, but counts the units of nodes that are silent at cluster time now as lost.
func (s *Store) BalanceAt(product, consumer string, now int64) (b quota.Balance, prepaid bool) {
	b = read(s, func(st *state) quota.Balance {
		prepaid = st.quota.IsPrepaid(product)
		return st.quota.BalanceAt(product, consumer, now)
	})
	return b, prepaid
}

// IsRepeated reports whether the top-up in the log entry at index was a repetition, which added nothing. This replica must
// have applied that entry.
func (s *Store) IsRepeated(c *TopUpCommand, index uint64) bool {
	return read(s, func(st *state) bool { return st.quota.IsRepeated(c.Product, c.Consumer, c.ID, index) })
}

// Balances returns a product's balances, or all balances if product is empty; see quota.State.Balances.
func (s *Store) Balances(product string) []quota.Balance {
	return read(s, func(st *state) []quota.Balance { return st.quota.Balances(product) })
}

// HasBalances reports whether any consumer has ever been topped up.
func (s *Store) HasBalances() bool {
	return read(s, func(st *state) bool { return st.quota.HasAccounts() })
}

// CheckDeletable is like the function of that name, for a product at cluster time now. It doesn't block updates.
func (s *Store) CheckDeletable(product string, now int64) error {
	quotas, latest := s.machine.quotaSnapshot()
	return CheckDeletable(quotas.FirstFunded(product, max(now, latest)))
}

// FreeUnits returns the free balance of each of a product's consumers that has one. It doesn't block updates.
func (s *Store) FreeUnits(product string) map[string]uint64 {
	quotas, _ := s.machine.quotaSnapshot()
	return quotas.FreeUnits(product)
}

// HoldsUnits reports whether a node has open leases or reservations; see quota.State.HoldsUnits.
func (s *Store) HoldsUnits(node string) bool {
	return read(s, func(st *state) bool { return st.quota.HoldsUnits(node) })
}

// IsPrepaid reports whether the live product is prepaid.
func (s *Store) IsPrepaid(product string) bool {
	return read(s, func(st *state) bool { return st.quota.IsPrepaid(product) })
}
