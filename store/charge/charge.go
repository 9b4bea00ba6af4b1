// Package charge decides what a request costs. A Charge holds everything that one request has counted, reserved or
// paid, and no other code settles or refunds any of it. Both the proxy and the ledger's simulation drive this package.
//
// A request is decided in up to three stages: before authentication, after it, and at a backend target. For each one,
// the caller builds a request with Ask, submits it to the ledger, and passes the verdict to Add. It then reports what
// happens to the request, and ends the charge with Finish:
//
//	           BeginWait              BeginQueue
//	waiting <------------> admitting <----------> queued
//	              Add        |   ^     EndQueue
//	                 Forward v   | ReleaseTarget
//	                       forwarded
//
// docs/concepts/request-costs.md lists what each outcome costs.
package charge

import "github.com/tollgate/tollgate/store/quota"

// Charge is one request's account. The zero Charge is ready to use. Its methods never block, and must not be called
// concurrently.
type Charge struct {
	// Standings holds what the client is told about its limits. The caller appends to it after each verdict, and the
	// Charge corrects it when units go back.
	Standings []quota.Standing

	holds [positions]hold
	progress
}

// progress is the part of a Charge that keeps no memory between requests.
type progress struct {
	state state
	// estimate replaces the route's configured cost unless it is 0, and reserved is what the limits were asked for.
	estimate, reserved uint32
	// cost is the request's cost as far as it is known.
	cost uint64
	// metered is set by ExpectReport, and reported by Report.
	metered, reported bool
	// free is set once the request turns out to cost its customer nothing. Limits may count it nevertheless.
	free     bool
	commitAt Milestone
	returns  quota.Returns
}

type state uint8

const (
	admitting state = iota
	// waiting means that the request waits for a limit, and has returned the units of the earlier stages.
	waiting
	// queued means that the request waits for a concurrency slot, and is left out of the usage records.
	queued
	// forwarded means that a backend may have started work on the request, or that the gateway has served it.
	forwarded
	finished
)

// Milestone is a point on a request's way to its response.
type Milestone uint8

const (
	// PassedLimits means that the limits after authentication have admitted the request.
	PassedLimits Milestone = iota
	// HasSlot means that the concurrency limits have admitted it too.
	HasSlot
	hasResponse
)

// Estimate sets what the request reserves instead of the route's configured cost, unless units is 0.
func (c *Charge) Estimate(units uint32) { c.estimate = units }

// ExpectReport notes that the response is going to report the cost, so the request costs nothing unless it is
// forwarded.
func (c *Charge) ExpectReport() { c.metered = true }

// Ask fills in the request with which the ledger decides a stage. The request refers to the Charge until Add is called.
func (c *Charge) Ask(r *quota.Request, needs *Needs, payer Payer) {
	h := &c.holds[needs.position]
	h.needs = needs

	*r = needs.Request
	r.Caller = payer.Caller
	r.Budget = payer.Budget && needs.position == afterAuth
	r.Product = payer.Product
	r.ProductCaller = payer.ProductCaller
	if needs.position != atTarget { // customers aren't billed by a cap
		r.Receipt = &h.receipt
	}
	if c.estimate > 0 && needs.pricing != PerMessage {
		r.Units = c.estimate
	}

	// An allowance stays reserved in a queue, so that a crash lists its units as lost rather than used.
	c.commitAt = max(c.commitAt, needs.commitAt)
	if payer.HasAllowance && (needs.queuesForSlot || payer.QueuesForSlot) {
		c.commitAt = max(c.commitAt, HasSlot)
		makeProvisional(r)
	}
}

// makeProvisional makes a request reserve all of its units, so that it can return them.
func makeProvisional(r *quota.Request) {
	r.Reserve = true
	r.Provisional = true
}

// Add takes over the verdict on a request from Ask. If that admits the request after a wait, the caller must continue with
// Returned.
func (c *Charge) Add(r *quota.Request, needs *Needs, v *quota.Verdict) {
	c.state = admitting
	if needs.pricing != PerMessage || c.reserved == 0 {
		c.reserved = r.Cost()
		c.cost = uint64(c.reserved)
	}
	if !v.Admitted {
		return
	}

	c.holds[needs.position].take(r, v)
	if v.Returns != nil {
		c.returns = v.Returns
	}
}

// FailOpen lets the request pass a stage that the ledger couldn't decide.
func (c *Charge) FailOpen(needs *Needs) { c.holds[needs.position].returned = false }

// BeginWait returns the units of the earlier stages, because a request that waits for one limit must not keep other
// requests from passing another. It may change the request, which is the one from Ask.
func (c *Charge) BeginWait(r *quota.Request, needs *Needs) {
	c.state = waiting
	if c.holds[afterMove].wasAsked() { // asking again would count the request twice against the product
		return
	}

	for i := range needs.position {
		h := &c.holds[i]
		if h.provisional {
			h.cancel()
			h.returned = true
		}
		if h.returned { // that stage may now reject the request after this one has admitted it
			makeProvisional(r)
		}
	}
}

// Returned returns the first stage before the given one that must be decided again because of BeginWait, or nil.
func (c *Charge) Returned(before quota.Stage) *Needs {
	for i := range c.holds {
		if h := &c.holds[i]; h.returned && h.needs.Request.Stage < before {
			return h.needs
		}
	}
	return nil
}

// Reach reports a milestone. As soon as nothing can require the units back, it charges those that don't depend on the
// response, because a limit can't reject anything for good while it has reservations.
func (c *Charge) Reach(milestone Milestone) {
	if milestone < c.commitAt {
		return
	}
	for i := range c.holds {
		c.holds[i].commit()
	}
}

// BeginQueue takes a request that waits for a concurrency slot out of the usage records, so that a crash doesn't bill
// it.
func (c *Charge) BeginQueue() {
	c.state = queued
	for i := range c.holds {
		c.holds[i].postpone()
	}
}

// EndQueue reverses BeginQueue, if that was called.
func (c *Charge) EndQueue() {
	if c.state != queued {
		return
	}

	c.state = admitting
	for i := range c.holds {
		c.holds[i].resume()
	}
}

// Forward notes that the request is served, so it is billed whatever happens next.
func (c *Charge) Forward() { c.state = forwarded }

// IsForwarded reports whether the request is being served.
func (c *Charge) IsForwarded() bool { return c.state == forwarded }

// ReleaseTarget reverses Forward and frees the target's caps, because the target has certainly done no work.
func (c *Charge) ReleaseTarget() {
	c.state = admitting
	c.holds[atTarget].settle(0, false)
}

// AwaitsStatus reports whether the response's status can make the request count for less.
func (c *Charge) AwaitsStatus() bool {
	for i := range c.holds {
		if c.holds[i].awaitsStatus() {
			return true
		}
	}
	return false
}

// AwaitsCost reports whether any limit is waiting for Report.
func (c *Charge) AwaitsCost() bool {
	for i := range c.holds {
		if c.holds[i].reserved != nil {
			return !c.reported
		}
	}
	return false
}

// Report sets the cost that a meter has read from the response. Without it, a request costs its reservation.
func (c *Charge) Report(units uint64) {
	c.cost = units
	c.reported = true
}

// Units returns what the request costs, as far as that is known.
func (c *Charge) Units() uint64 {
	if c.free {
		return 0
	}
	return c.cost
}

// Reserved returns the units that the limits were asked for if the response reports the cost, and otherwise 0.
func (c *Charge) Reserved() uint64 {
	if !c.metered {
		return 0
	}
	return uint64(c.reserved)
}

// Returns is not nil if the response must wait for the units that Finish gives back.
func (c *Charge) Returns() quota.Returns { return c.returns }

// Reset prepares a finished Charge for another request, and keeps its memory.
func (c *Charge) Reset() {
	c.Standings = c.Standings[:0]
	c.progress = progress{}
	for i := range c.holds {
		if h := &c.holds[i]; h.wasAsked() {
			*h = hold{receipt: quota.Receipt{Items: h.receipt.Items[:0]}}
		}
	}
}
