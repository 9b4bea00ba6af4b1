package charge

import "github.com/tollgate/tollgate/store/quota"

// Outcome says how a request has ended.
type Outcome uint8

const (
	// Completed means that the request has run its course. If it wasn't forwarded, for example because it failed
	// validation, it counts against the limits but isn't billed.
	Completed Outcome = iota
	// Abandoned means that the client has cut the request short. Once forwarded, it counts whatever its status is,
	// because the client could otherwise provoke a free status after the backend has done the work.
	Abandoned
	// Undelivered means that the request got no concurrency slot or no target, so any cost that it still has reserved
	// is waived.
	Undelivered
	// NoCapacity is like Undelivered, but a concurrency limit or the targets' limits have rejected the request, so it
	// counts under no statuses.
	NoCapacity
	// OverSharedLimit means that a limit for all callers has rejected the request, which still counts against the other
	// such limits that count rejected requests.
	OverSharedLimit
	// OverOwnLimit means that a per-caller limit or one with a wait has rejected the request, which counts against no
	// other limit.
	OverOwnLimit
	// Challenged is like Completed, but the gateway has asked a client without any credentials to authenticate. That
	// counts under no statuses, because it is not a failed login, and some clients send credentials only when asked.
	Challenged
)

// RejectedBy returns the outcome of a request that a verdict rejects.
func RejectedBy(v *quota.Verdict) Outcome {
	if v.ByCaller {
		return OverOwnLimit
	}
	return OverSharedLimit
}

// NoStatus is the status of a request that has ended without a response. It counts under all statuses, or a client
// could guess passwords for free.
const NoStatus = 0

// unlistedStatus is a status that no list of statuses can include.
const unlistedStatus = quota.MaxStatus + 1

// Finish settles everything that the request holds, given the HTTP status of its response. Later calls do nothing.
//
// A forwarded request is charged its cost wherever its status counts, and only Abandoned changes that. Any other request
// is neither billed nor paid for, and the outcome decides what happens to the handles that each hold still has:
//
//	outcome               counted   reserved      conditional
//	Completed, Abandoned  settled   settled (1)   settled if the status counts
//	Challenged            settled   settled (1)   settled unless it has statuses
//	Undelivered           settled   settled at 0  settled if the status counts
//	NoCapacity            settled   settled at 0  canceled
//	OverSharedLimit       refunded  refunded (2)  refunded (2)
//	OverOwnLimit          canceled  canceled      canceled
//
// If the request is metered, (1) is settled at 0 and (2) is canceled. A stage whose units were returned for a wait is
// canceled whatever the outcome, and so is every later one. The hold type defines these terms.
//
// There are three passes. refundUnserved ends the handles that the table refunds or cancels, and sets the cost to 0
// where the table says so. applyStatus then releases what the status doesn't count, and hold.settle charges whatever is
// left. A new outcome therefore usually needs only a case in refundUnserved.
func (c *Charge) Finish(outcome Outcome, status int) {
	if c.state == finished {
		return
	}

	c.EndQueue()
	served := c.state == forwarded
	if !served {
		c.refundUnserved(outcome)
	}

	if served && outcome == Abandoned && c.cost == 0 { // a provoked error reports no cost
		c.cost = uint64(c.reserved)
	}

	c.applyStatus(outcome, status)
	for i := range c.holds {
		if h := &c.holds[i]; h.wasAsked() {
			h.settle(c.cost, served)
		}
	}
	c.state = finished
}

// refundUnserved returns the units that a request which was never served doesn't count for.
func (c *Charge) refundUnserved(outcome Outcome) {
	undelivered := outcome == Undelivered || outcome == NoCapacity
	if c.metered || (undelivered && c.canWaive()) {
		c.cost = 0
	}

	// A request that ends while it waits was never admitted, so it must not be logged with the cost of an earlier stage.
	c.free = c.state == waiting

	// A stage that has admitted the request after a wait doesn't count it until the earlier ones have passed it again.
	awaitsReadmission := false
	for i := range c.holds {
		h := &c.holds[i]
		awaitsReadmission = awaitsReadmission || h.returned
		switch {
		case awaitsReadmission, outcome == OverOwnLimit:
			h.cancel()
		case outcome == OverSharedLimit:
			h.refund(waiver{cost: c.metered})
		case outcome == NoCapacity:
			h.refundConditional(waiver{cost: true}) // "canceled" in the table
		}
	}
}

// canWaive reports whether the cost has not been charged yet.
func (c *Charge) canWaive() bool {
	for i := range c.holds {
		if h := &c.holds[i]; h.reserved != nil || (h.wasAsked() && h.needs.awaitsCost()) {
			return true
		}
	}
	return false
}

// applyStatus returns the units that don't count for a response with that status.
func (c *Charge) applyStatus(outcome Outcome, status int) {
	if outcome == Challenged {
		status = unlistedStatus
	}
	if status == NoStatus || (outcome == Abandoned && c.state == forwarded) {
		return
	}

	for i := range c.holds {
		h := &c.holds[i]
		if h.conditional != nil {
			h.conditional.Release(status, c.Standings)
		}
		if h.wasAsked() && !h.needs.Request.Statuses.Counts(status) {
			c.free = true
			h.pay(0)
		}
	}
}

// Detach is for a forwarded request whose response streams on after the Charge is reused. It settles what the status
// decides, and moves the rest to a new Charge, which the caller must finish when the stream ends.
func (c *Charge) Detach(outcome Outcome, status int) *Charge {
	c.applyStatus(outcome, status)
	c.Reach(hasResponse)

	stream := &Charge{holds: c.holds, progress: c.progress}
	for i := range stream.holds {
		stream.holds[i].receipt = quota.Receipt{} // a served request needs none, and its memory is reused
	}
	c.state = finished
	return stream
}

// Grant charges a verdict's whole reservation. It is for units that are handed to another proxy, rather than spent on a
// request.
func Grant(v *quota.Verdict, units uint64) {
	settle(&v.Reservation, units)
}
