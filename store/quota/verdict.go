package quota

import "time"

// Verdict is the decision on one request.
type Verdict struct {
	// Admitted is set if no limit was exceeded.
	Admitted bool
	// Reason says why the request was rejected.
	Reason Reason
	// RetryAfter is how long a rejected client should wait. If units are UsedUp, that is until all exceeded windows
	// have ended.
	RetryAfter time.Duration
	// ByCaller is set if a per-caller limit, or one with a Wait, rejected the request, which then counts against no other.
	ByCaller bool
	// By is the read-only limit that rejected the request. If several did, it is the key's budget, or else the one with the
	// shortest Wait.
	By *Limit
	// Scope is the widest scope in which a limit rejected the request, or NoScope.
	Scope Scope
	// Shadowed is set if a shadow limit would have rejected the request.
	Shadowed bool
	// Insufficient is set if the request was rejected and the balance cannot cover it.
	Insufficient bool
	// Reservation is set if the request asked to reserve its units and was admitted.
	Reservation Reservation
	// Payment is set if the consumer's balance pays for the request. Its units stay reserved, even if the cost is known,
	// so settle it only once the request has been served, or with 0 once it is certain that it won't be.
	Payment Reservation
	// Conditional is set if the request was admitted, and some of its limits count it only if its status matches or it is
	// served. Those limits are in neither Reservation nor the Receipt.
	Conditional Conditional
	// Returns is set if the client's next request may need the units that this one has reserved.
	Returns Returns
}

// Reason says what a rejected request would have to wait for.
type Reason uint8

const (
	// UsedUp means that the units won't be available before a window ends, a bucket refills or a balance is topped up.
	UsedUp Reason = iota
	// Reserved means that running requests hold the units, which may come back at any moment.
	Reserved
	// ExceedsBurst means that the request costs more than one of its buckets can ever hold, so waiting doesn't help.
	ExceedsBurst
	// Queued means that the limit wasn't asked, because other requests are waiting for it.
	Queued
	// Reconfigured means that a deploy has changed the request's route while it was waiting.
	Reconfigured
)

// AwaitsReservations reports whether the request was rejected only because running requests have reserved the units for
// its cost.
func (v *Verdict) AwaitsReservations() bool {
	return v.Reason == Reserved && (v.Insufficient || !v.By.CountsRequests)
}

// Returns lets a response wait until the units that its request didn't need are available on all nodes.
type Returns interface {
	// AwaitReturns blocks until the log has the settlements that have returned units so far, but only briefly.
	AwaitReturns()
}

// RejectedForNow is the RetryAfter of a request that may pass at any moment.
const RejectedForNow = rejectedForNowMillis * time.Millisecond

// Conditional holds a request's units until its outcome is known. Its owner must call either Settle or Refund, once. No
// method blocks.
type Conditional interface {
	// AwaitsStatus reports whether Release could return any units.
	AwaitsStatus() bool
	// Release returns the units of the limits that don't count a response with that status, and adds them to those
	// limits' standings.
	Release(status int, standings []Standing)
	// Settle sets the final cost for the other limits, as Reservation.Settle does. A request that was not served still counts
	// against them, but is not billed, and costs no allowance or budget anything.
	Settle(units uint64, served bool)
	// Refund is the method of Reservation.
	Refund(byCaller bool)
}

// Queue describes a counter whose limit lets a request wait for it.
type Queue struct {
	Counter ID
	Limit   *Limit // read-only
	Scope   Scope
	// Units is what the request needs from the counter, and Left is how many units it is known to have.
	Units, Left uint64
	// InVain is set if another of the request's counters is known to lack its units for longer than that one lets it wait.
	InVain bool
	// The counter regains Step units in each Interval.
	Step     uint64
	Interval time.Duration
}

// Reservation holds a request's units until its final cost is known. Its owner must call either Settle or
// Refund, once. No method blocks.
type Reservation interface {
	// Settle sets the final cost. Surplus units return to the window unless it is exhausted, and any shortfall
	// is charged. Limits that count requests keep their one unit.
	Settle(units uint64)
	// Refund reports that a later limit rejected the request, which then no longer counts against per-caller
	// limits. If that later limit was itself per caller, the request does not count against the other limits
	// either. It never counts against AdmittedOnly limits.
	Refund(byCaller bool)
	// Split moves the limits that count requests to a separate Reservation, which can then be settled before the
	// cost is known. It returns nil if there are none.
	Split() Reservation
}
