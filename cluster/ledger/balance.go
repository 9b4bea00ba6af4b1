package ledger

import (
	"math/bits"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// A balance is never leased, so only the log can charge it. A prepaid request's class has both the balance and the
// allowance, if there is one, and pays together. If leases cover everything but the balance, the allowance has paid.
// Otherwise the log chooses the payer, and names no window for the other one. What a balance pays stays
// reserved until the request has been served, so that a crash lists it as lost rather than paid.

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

// allowanceHasPaid reports whether the only missing counter is a balance that stands by for an allowance. At least one
// counter must be missing.
func (cl *class) allowanceHasPaid(missing uint64) bool { return missing == cl.standby }

// admitByAllowance admits a request for which leases have paid everything but the balance.
func (l *Ledger) admitByAllowance(cl *class, targets []target, paid []*lease, price price, r *quota.Receipt) quota.Verdict {
	var unused [1]quota.Taken
	l.fillReceipt(r, cl, targets, paid, cl.balance, unused[:])

	v := quota.Verdict{Admitted: true}
	if price.reserves() {
		v.Reservation = l.newReservation(cl, targets, paid, cl.balance, price, unused[:])
	}
	return v
}

// payment returns the reservation that the log has made for an admitted request, or nil unless the balance is the payer.
// The log was asked for all of the request's counters, so taken has the indexes of targets.
func (l *Ledger) payment(r *request, taken []quota.Taken) quota.Reservation {
	i := bits.TrailingZeros64(r.class.balance)
	if r.class.balance == 0 || taken[i].Window == 0 {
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

// isWrittenOff reports whether the log has written off a lease for which it has just granted no units.
func (a *applier) isWrittenOff(le *lease) bool {
	return a.version >= quota.VersionBudgets && le.recorded && le.outstanding > 0 && !le.closed
}

// heartbeat is how long a node with unsettled reservations on balances, allowances or budgets goes without a batch, in ns.
const heartbeat = quota.HeartbeatMillis * int64(time.Millisecond)

// needsHeartbeat reports whether a batch must go out to keep the log from counting this node's reservations as lost. The
// caller holds the lock.
func (c *collector) needsHeartbeat(at instant) bool {
	return c.version >= quota.VersionBudgets && c.unsettled.Load() > 0 && at.mono-c.lastSent >= heartbeat
}
