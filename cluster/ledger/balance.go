package ledger

import (
	"math/bits"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// A balance is never leased, so only the log can charge it. A prepaid request's class has both the balance and the
// allowance, if there is one, and pays together. If leases cover everything but the balance, the allowance has paid.
// Otherwise the log chooses the payer, and names no window for the other one.

// findBalance sets the class's balance and standby fields.
func (cl *class) findBalance() {
	i := slices.IndexFunc(cl.rules, func(r *rule) bool { return r.Kind() == quota.KindBalance })
	if i < 0 {
		return
	}
	cl.balance = 1 << i
	if slices.ContainsFunc(cl.rules, func(r *rule) bool { return r.Kind() == quota.KindAllowance }) {
		cl.standby = cl.balance
	}
}

// admitByAllowance admits a request for which leases have paid everything but the balance.
func (l *Ledger) admitByAllowance(cl *class, targets []target, paid []*lease, price price, r *quota.Receipt) quota.Verdict {
	var unused [1]quota.Taken
	l.fillReceipt(r, cl, targets, paid, cl.balance, unused[:])
	v := quota.Verdict{Admitted: true}
	if price.reserve {
		v.Reservation = l.reserved(cl, targets, paid, cl.balance, price, unused[:])
	}
	return v
}

// reservedOnBalance returns the reservation that the log has made for each admitted request like r, if the balance is
// the payer. The log was asked for all of the request's counters, so taken has the indexes of targets.
func (r *request) reservedOnBalance(taken []quota.Taken) (s quota.Settle, ok bool) {
	if r.class.balance == 0 {
		return s, false
	}
	i := bits.TrailingZeros64(r.class.balance)
	return quota.Settle{Counter: r.targets[i].id, Window: taken[i].Window, Reserved: uint64(r.units)}, taken[i].Window != 0
}

// payBalance reports whether the balance pays for a request that the log has admitted. If the cost is final, it settles
// the reservation. The caller holds the lock.
func (p *pending) payBalance(c *request, taken []quota.Taken) bool {
	s, ok := c.reservedOnBalance(taken)
	if ok && !c.reserve {
		p.settleLocked(nil, s)
	}
	return ok
}

// refundBalance returns what a request that was not served has paid. The refund queues behind the request's
// settlement, which a Correction could overtake. The caller holds the lock.
func (p *pending) refundBalance(item quota.ReceiptItem, units uint64) {
	p.settles = append(p.settles, quota.Settle{Counter: item.Counter, Window: item.Window, Back: min(units, quota.MaxUnits*quota.MaxRequests)})
	p.due()
}
