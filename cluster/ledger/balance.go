package ledger

import (
	"math/bits"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// A prepaid request is paid either by its plan's allowance, if there is one, or by the consumer's balance. Its class
// has a rule for each, and is decided in one of two ways:
//
//   - Locally, if leases cover every rule but the balance, which is never leased. The allowance has then paid.
//   - By the log, which gets all of the request's counters (see together.go) and chooses the payer.
//
// Either way, the one that did not pay gets a zero quota.Taken, which receipts and reservations skip. What a balance
// pays stays reserved until the request has been served, so that a crash lists it as lost rather than paid.

// findBalance sets the class's balanceMask and standbyMask.
func (cl *class) findBalance() {
	i := slices.IndexFunc(cl.rules, func(r *rule) bool { return r.Kind() == quota.KindBalance })
	if i < 0 {
		return
	}

	cl.balanceMask = 1 << i
	if slices.ContainsFunc(cl.rules, func(r *rule) bool { return r.Kind() == quota.KindAllowance }) {
		cl.standbyMask = cl.balanceMask
	}
}

// allowanceHasPaid reports whether the only rule that leases don't cover is a balance that stands by for an allowance.
// The mask of such rules must not be 0.
func (cl *class) allowanceHasPaid(missing uint64) bool { return missing == cl.standbyMask }

// admitByAllowance admits a request for which leases have paid everything but the balance.
func (l *Ledger) admitByAllowance(cl *class, targets []target, paid []*lease, price price, r *quota.Receipt) quota.Verdict {
	// Proceed as if the log had been asked about the balance, and had not charged it.
	missing := cl.balanceMask
	var notCharged [1]quota.Taken
	l.fillReceipt(r, cl, targets, paid, missing, notCharged[:])

	v := quota.Verdict{Admitted: true}
	if price.reserves() {
		v.Reservation = l.newReservation(cl, targets, paid, missing, price, notCharged[:])
	}
	return v
}

// openPayment starts tracking the reservation that the log has made on a balance for an admitted request. It returns
// nil unless the balance is the payer. The log was asked for all of the request's counters, so taken has the indexes of
// targets.
func (l *Ledger) openPayment(r *request, taken []quota.Taken) quota.Reservation {
	if r.class.balanceMask == 0 {
		return nil
	}
	i := bits.TrailingZeros64(r.class.balanceMask)
	if taken[i].Window == 0 { // the allowance has paid
		return nil
	}

	l.unsettled.Add(1)
	return &reservation{l: l, parts: []reservedPart{{
		rule:   r.class.rules[i],
		target: r.targets[i],
		units:  uint64(r.units),
		window: taken[i].Window,
	}}}
}

// heartbeat is how long a node with unsettled reservations on balances, allowances or budgets goes without a batch, in ns.
const heartbeat = quota.HeartbeatMillis * int64(time.Millisecond)

// needsHeartbeat reports whether a batch must go out to keep the log from counting this node's reservations as lost. The
// caller holds the lock.
func (c *collector) needsHeartbeat(at instant) bool {
	return c.version >= quota.VersionBudgets && c.unsettled.Load() > 0 && at.mono-c.lastSent >= heartbeat
}
