package charge

import "github.com/tollgate/tollgate/store/quota"

// hold is what one stage has taken for a request. Each handle becomes nil when it is settled or refunded, so neither
// can happen twice. These methods end them:
//   - commit settles the units that don't depend on the response, while the request is still running.
//   - settle charges the final cost to all remaining handles.
//   - refund returns the units after a rejection, except to the limits that count rejected requests.
//   - cancel is a refund without that exception.
//   - pay ends only the payment, so pay(0) returns the balance's units. Both settle and refund call it.
type hold struct {
	// needs is nil unless the stage was asked.
	needs *Needs

	// reserved holds the cost. If that has to wait for the response, counted holds the limits that count requests.
	reserved, counted quota.Reservation
	// conditional holds the units that depend on the outcome, and payment those of a prepaid balance.
	conditional quota.Conditional
	payment     quota.Reservation

	// receipt lists the usage records that count the request, each of which has been charged units.
	receipt quota.Receipt
	units   uint64
	// endPostponement is set while the receipt is postponed.
	endPostponement func()

	// provisional is set while all units are reserved. returned is set from when they go back for a wait, until the
	// stage has passed the request again.
	provisional, returned bool
}

func (h *hold) wasAsked() bool { return h.needs != nil }

// take stores the handles of a verdict that admits the request.
func (h *hold) take(r *quota.Request, v *quota.Verdict) {
	h.units = uint64(r.Cost())
	h.provisional = r.Provisional
	h.returned = false
	h.conditional = v.Conditional
	h.payment = v.Payment

	if h.needs.pricing == PerMessage {
		h.counted = v.Reservation
		return
	}
	h.reserved = v.Reservation
	if h.reserved != nil && h.provisional && h.needs.awaitsCost() {
		h.counted = h.reserved.Split()
	}
}

// commit charges the units that don't depend on the response.
func (h *hold) commit() {
	if !h.provisional {
		return
	}

	h.provisional = false
	settle(&h.counted, 1)
	if !h.needs.awaitsCost() {
		settle(&h.reserved, h.units)
	}
}

// postpone takes the request out of the usage records. Reserved units aren't in them yet.
func (h *hold) postpone() {
	switch {
	case h.provisional:
	case h.reserved != nil:
		h.endPostponement = h.receipt.Postpone(0)
	case h.wasAsked():
		h.endPostponement = h.receipt.Postpone(h.units)
	}
}

// resume reverses postpone.
func (h *hold) resume() {
	if h.endPostponement != nil {
		h.endPostponement()
		h.endPostponement = nil
	}
}

func (h *hold) awaitsStatus() bool {
	if h.payment != nil && len(h.needs.Request.Statuses) > 0 {
		return true
	}
	return h.conditional != nil && h.conditional.AwaitsStatus()
}

// settle charges the final cost to everything that is still held. A request that wasn't served still counts against the
// limits, but pays nothing and leaves the usage records.
func (h *hold) settle(cost uint64, served bool) {
	if h.reserved != nil { // the cost of any other stage was final when it was taken
		h.units = cost
	}
	settle(&h.reserved, h.units)
	settle(&h.counted, 1)
	if h.conditional != nil {
		h.conditional.Settle(h.units, served)
		h.conditional = nil
	}

	if served {
		h.pay(cost)
		return
	}
	h.pay(0)
	h.receipt.Void(h.units)
}

// pay charges the prepaid balance, if it is the payer.
func (h *hold) pay(units uint64) { settle(&h.payment, units) }

// waiver says what a refund returns even to the limits that count rejected requests.
type waiver struct {
	request bool // hold.counted
	cost    bool // hold.reserved and hold.conditional
}

// cancel returns all reserved units.
func (h *hold) cancel() { h.refund(waiver{request: true, cost: true}) }

// refund returns the units of a request that another limit has rejected. Limits that count rejected requests keep
// theirs, unless those are waived.
func (h *hold) refund(waive waiver) {
	if h.reserved != nil || h.counted != nil {
		h.receipt.ClearRefunded(h.provisional)
	}
	h.provisional = false

	refund(&h.counted, waive.request)
	refund(&h.reserved, waive.cost)
	h.refundConditional(waive)
	h.pay(0)
}

// refundConditional keeps a rejection's HTTP 429 from matching any statuses.
func (h *hold) refundConditional(waive waiver) {
	if h.conditional != nil {
		h.conditional.Refund(waive.cost)
		h.conditional = nil
	}
}

func settle(r *quota.Reservation, units uint64) {
	if *r != nil {
		(*r).Settle(units)
		*r = nil
	}
}

func refund(r *quota.Reservation, waive bool) {
	if *r != nil {
		(*r).Refund(waive)
		*r = nil
	}
}
