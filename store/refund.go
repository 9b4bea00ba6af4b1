package store

import (
	"cmp"
	"errors"
	"iter"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// ActionRefund is the audit log action for a refund of lost units.
const ActionRefund = "balance.refund"

const (
	// maxAuditedRefunds is how many consumers of one refund get an audit log entry each. The others share one, so that a
	// large refund doesn't push everything else out of the log.
	maxAuditedRefunds = 100
	// keptRefunds is how many results a replica keeps for Store.Refunds.
	keptRefunds = 16
)

// RefundCommand is the payload of KindRefund. It needs no ID, because refunded units are no longer lost.
type RefundCommand struct {
	Product string
	// Consumer is empty to refund all of the product's consumers.
	Consumer string
}

// Refunded is what one consumer got from a RefundCommand.
type Refunded struct {
	Consumer string
	quota.Refund
	// Err is set if the balance could not take the refund, in which case the units are still listed as lost.
	Err error
}

// append appends product:s consumer:s.
func (c *RefundCommand) append(b []byte) []byte {
	return wire.AppendString(wire.AppendString(b, c.Product), c.Consumer)
}

func readRefundCommand(r *wire.Reader) RefundCommand {
	return RefundCommand{r.String("product", 1, config.MaxKeyBytes), r.String("consumer", 0, catalog.MaxConsumerBytes)}
}

// refund applies a KindRefund command. It lists the consumers that were owed something, sorted by ID.
func (s *state) refund(c *RefundCommand, by *catalog.Origin) (list []Refunded, err error) {
	if _, ok := s.catalog.Entry(c.Product); !ok {
		return nil, catalog.ErrNotFound
	}

	refund := func(consumer string) {
		r, err := s.quota.RefundLost(c.Product, consumer, s.applied)
		if r != (quota.Refund{}) || err != nil {
			list = append(list, Refunded{consumer, r, err})
		}
	}

	switch {
	case c.Consumer == "":
		for id := range s.creditors(c.Product) {
			refund(id)
		}
		if !slices.ContainsFunc(list, func(r Refunded) bool { return r.Err != nil }) {
			s.quota.ForgetLosses(c.Product)
		}
	case s.catalog.Consumer(c.Product, c.Consumer) == nil:
		return nil, catalog.ErrNoConsumer
	default:
		refund(c.Consumer)
	}

	s.recordRefunds(by, c.Product, list)
	return list, nil
}

// creditors returns the IDs of the consumers that a refund of a whole product visits, in order. Before Level9 those are
// all consumers, because a visit can tidy up a counter even if it refunds nothing.
func (s *state) creditors(product string) iter.Seq[string] {
	all := func(yield func(string) bool) {
		s.catalog.EachConsumerOf(product, func(c *catalog.Consumer) bool { return yield(c.ID) })
	}
	if s.level < Level9 {
		return all
	}

	isDeleted := func(id string) bool { return s.catalog.Consumer(product, id) == nil }
	return slices.Values(slices.DeleteFunc(s.quota.Creditors(product, all), isDeleted))
}

// recordRefunds adds the successful refunds to the audit log.
func (s *state) recordRefunds(by *catalog.Origin, product string, list []Refunded) {
	entries := 0
	for _, r := range list {
		if r.Err != nil || by.IsZero() {
			continue
		}

		if entries < maxAuditedRefunds+1 { // the extra entry is shared by all remaining consumers
			s.addAudit(by, ActionRefund, product, 0)
			entries++
		}

		last := &s.audit[len(s.audit)-1]
		last.Amount = int64(min(uint64(last.Amount)+r.Reserved+r.Allowance, math.MaxInt64))
		if entries <= maxAuditedRefunds {
			last.Consumer = r.Consumer
		}
	}
}

// keepRefunds remembers the result of a refund. The caller holds the lock.
func (m *machine) keepRefunds(res Result) {
	if len(m.refunds) == keptRefunds {
		m.refunds = slices.Delete(m.refunds, 0, 1)
	}
	m.refunds = append(m.refunds, res)
}

// errRefundsUnknown means that a replica has skipped a refund's entry by installing a snapshot, or has forgotten it.
var errRefundsUnknown = errors.New("the refund is committed, but this node does not know its amounts: see the audit log")

// Refunds returns the read-only result of the recent KindRefund command at index, which this replica must have applied.
func (s *Store) Refunds(index uint64) ([]Refunded, error) {
	res, err := s.refundResult(index)
	return res.Refunds, err
}

func (s *Store) refundResult(index uint64) (Result, error) {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()

	i, found := slices.BinarySearchFunc(s.machine.refunds, index, func(r Result, index uint64) int {
		return cmp.Compare(r.Index, index)
	})
	if !found {
		return Result{}, errRefundsUnknown
	}
	return s.machine.refunds[i], nil
}

// LostUnits returns the units that each product's consumers have lost as of cluster time now, or as of the latest command
// if that is later. It omits the products that have lost nothing. It doesn't block updates.
func (s *Store) LostUnits(now int64) map[string]uint64 {
	if !read(s, func(st *state) bool { return st.quota.HasBalances() }) {
		return nil
	}

	m := s.machine
	m.mu.Lock()
	m.counting.Lock()
	now = max(now, m.state.quota.Now())
	quotas := m.state.quota.Snapshot()
	products := m.state.catalog.Clone()
	m.counting.Unlock()
	m.mu.Unlock()

	lost := quotas.LostUnits(now)
	for product := range lost {
		if _, ok := products.Entry(product); !ok { // a node has failed with leases from a deleted product
			delete(lost, product)
		}
	}
	return lost
}
