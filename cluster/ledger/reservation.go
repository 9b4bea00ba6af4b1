package ledger

import (
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// complete adds to a verdict what doesn't depend on who has decided it.
func (l *Ledger) complete(cl *class, req *quota.Request, v *quota.Verdict) {
	if !v.Admitted {
		v.Reason = l.reason(cl, req, v)
	}
	l.chargeShadows(cl, req, v)

	r, reserves := v.Reservation.(*reservation)
	holdsLastUnits := reserves && slices.ContainsFunc(r.parts, reservedPart.hasLastUnits)
	mayRefundPayment := v.Payment != nil && (len(req.Statuses) > 0 || req.Refundable)
	if holdsLastUnits || mayRefundPayment {
		v.Returns = l
	}
	if reserves {
		r.keepAlive()
		l.separateConditional(r, req, v)
	}
}

// reason returns the reason for a rejection. The log's released encoding has no field for it, and marks a temporary
// rejection by its RetryAfter instead.
func (l *Ledger) reason(cl *class, req *quota.Request, v *quota.Verdict) quota.Reason {
	switch {
	case l.exceedsBurst(cl, req):
		return quota.ExceedsBurst
	case v.Insufficient, v.By == nil, v.By.IsBucket():
		return quota.UsedUp
	case v.RetryAfter == quota.RejectedForNow, v.By.IsBudget() && v.RetryAfter < quota.RejectedForNow:
		return quota.Reserved
	}
	return quota.UsedUp
}

// hasLastUnits reports whether the log has left the counter with hardly enough for another request.
func (p reservedPart) hasLastUnits() bool {
	if p.lease != nil || p.hold != nil || p.rule.Shadow {
		return false
	}
	d := p.lastDecision.Load()
	return d != nil && d.left < 2*p.units
}

// returnsWait is the longest that AwaitReturns blocks. It covers two round trips to a healthy leader.
const returnsWait = 100 * time.Millisecond

// AwaitReturns implements quota.Returns.
func (l *Ledger) AwaitReturns() {
	l.mu.Lock()
	batch := l.returnedIn
	l.mu.Unlock()

	var timeout <-chan time.Time
	for {
		l.mu.Lock()
		responded, next := l.responded, l.batchResponded
		l.mu.Unlock()
		if responded >= batch {
			return
		}

		if timeout == nil {
			timeout = time.After(returnsWait)
		}
		select {
		case <-next:
		case <-timeout:
			return
		}
	}
}

// chargeShadows counts a request against its shadow limits, unless a per-caller limit rejected it. AdmittedOnly
// limits skip all rejected requests.
func (l *Ledger) chargeShadows(cl *class, req *quota.Request, v *quota.Verdict) {
	if len(cl.shadows) == 0 || v.ByCaller {
		return
	}

	var buf [8]target
	at := l.clock()
	targets := l.targets(cl.shadows, nil, req, buf[:0])
	for _, tgt := range targets {
		if ends := tgt.usedUpFor(l, at, tgt.limitValue); ends > 0 {
			v.Shadowed = true
		}
	}
	if v.Admitted {
		l.fillShadows(req.Receipt, cl.shadows, targets)
	}

	for i, tgt := range targets {
		r := cl.shadows[i]
		units := req.Cost()
		reserve := req.Reserve
		if r.CountsRequests {
			units = 1
			reserve = req.Reserve && req.Provisional
		}
		switch {
		case v.Admitted && (reserve || r.isConditional(req)):
			l.shadowLater(reservedPart{rule: r, target: tgt, units: uint64(units)}, v)
		case v.Admitted || !r.AdmittedOnly:
			l.oweShadow(tgt, uint64(units), v.Admitted)
		}
	}
}

// oweShadow charges a shadow limit and records whether the request was served.
func (l *Ledger) oweShadow(tgt target, units uint64, served bool) {
	if !served {
		tgt.owedUnserved.Add(int64(units)) // before calling l.owe, so that both counts go into the same batch
	}
	l.owe(tgt, units)
}

// shadowLater defers an admitted request's shadow charge until its final cost is known.
func (l *Ledger) shadowLater(p reservedPart, v *quota.Verdict) {
	r, ok := v.Reservation.(*reservation)
	if !ok { // only shadow limits apply
		r = &reservation{l: l}
		v.Reservation = r
	}
	r.parts = append(r.parts, p)
}

// owe queues a charge for a request that is already decided.
func (l *Ledger) owe(tgt target, units uint64) {
	if tgt.planValue > tgt.owedLimit.Load() {
		tgt.owedLimit.Store(tgt.planValue)
	}

	owed := tgt.owed.Add(int64(units))
	if owed == int64(units) { // nothing was owed before
		l.mu.Lock()
		l.owing = append(l.owing, tgt.localCounter)
		l.mu.Unlock()
	}
}

// reservation implements quota.Reservation.
type reservation struct {
	l     *Ledger
	parts []reservedPart
	// conditional is set if the parts belong to a quota.Conditional.
	conditional bool
}

// reservedPart is a reservation on one counter. A shadow limit has no window or lease, because it is charged
// only once the final cost is known.
type reservedPart struct {
	rule *rule
	target
	units  uint64
	window int64
	// lease is the lease that paid the units, or nil if the log granted them.
	lease *lease
	// hold is set instead if a bulk lease paid them.
	hold *bulkHold
	// lasting is set if the part counts in pending.unsettled because of keepAlive.
	lasting bool
}

func (r *reservation) add(p reservedPart) {
	r.parts = append(r.parts, p)
	if p.rule.traits.Money {
		r.l.unsettled.Add(1)
	}
}

// keepAlive makes the node send heartbeats until the reservation is settled, so that it isn't listed as lost.
func (r *reservation) keepAlive() {
	for i := range r.parts {
		if p := &r.parts[i]; !p.rule.traits.Money && p.rule.RefundsLosses() {
			p.lasting = true
			r.l.unsettled.Add(1)
		}
	}
}

// newReservation builds an admitted request's reservation. The paid argument lists the leases that supplied units.
// For the other counters, which have a bit set in missing, taken says what the log supplied.
func (l *Ledger) newReservation(
	cl *class, targets []target, paid []*lease, missing uint64, price price, taken []quota.Taken,
) *reservation {
	r := &reservation{l: l, parts: make([]reservedPart, 0, len(targets)+len(cl.shadows))}
	for i, tgt := range targets {
		units, reserve := price.cost(i)
		part := reservedPart{rule: cl.rules[i], target: tgt, units: uint64(units)}
		if missing&(1<<i) == 0 {
			part.lease = paid[0]
			part.window = paid[0].window
			paid = paid[1:]
		} else {
			part.window, taken = taken[0].Window, taken[1:]
		}

		if !reserve || part.window == 0 || cl.balanceMask&(1<<i) != 0 { // a balance that pays has a separate reservation
			continue
		}
		r.add(part)
	}
	return r
}

// Settle implements quota.Reservation.
func (r *reservation) Settle(units uint64) { r.settleAll(true, finalCost(units)) }

// finalCost returns the function that gives each counter's share of a final cost.
func finalCost(units uint64) func(*reservedPart) uint64 {
	return func(p *reservedPart) uint64 {
		if p.rule.CountsRequests {
			return 1
		}
		return units
	}
}

// Refund implements quota.Reservation.
func (r *reservation) Refund(byCaller bool) {
	r.settleAll(false, func(p *reservedPart) uint64 {
		if p.rule.countsRejected(byCaller) {
			return p.units
		}
		return 0
	})
}

// Split implements quota.Reservation.
func (r *reservation) Split() quota.Reservation {
	var singles []reservedPart
	r.parts = slices.DeleteFunc(r.parts, func(p reservedPart) bool {
		if p.rule.CountsRequests {
			singles = append(singles, p)
		}
		return p.rule.CountsRequests
	})
	if singles == nil {
		return nil
	}
	return &reservation{l: r.l, parts: singles}
}

// settleAll settles every counter, calling the cost function to get its final cost. The served argument is false if
// those units are charged for a rejected request.
func (r *reservation) settleAll(served bool, cost func(*reservedPart) uint64) {
	if len(r.parts) == 0 {
		return
	}

	l := r.l
	for i := range r.parts {
		if p := &r.parts[i]; p.rule.Shadow && cost(p) > 0 {
			l.oweShadow(p.target, cost(p), served)
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range r.parts {
		p := &r.parts[i]
		if p.rule.Shadow {
			continue
		}
		if p.rule.traits.Money || p.lasting {
			l.unsettled.Add(-1)
		}
		l.settlePart(p, cost(p), served, r.conditional)
	}
	r.parts = nil
}

// settlePart replaces the reservation on one counter with its final cost. The caller holds the lock.
func (l *Ledger) settlePart(p *reservedPart, units uint64, served, conditional bool) {
	if p.hold != nil && l.settleBulk(p, units, served) {
		return
	}

	s := quota.Settle{Counter: p.id, Window: p.window, Reserved: p.units}
	if units < p.units {
		s.Back = p.units - units
	} else {
		s.Over = min(units-p.units, quota.MaxUnits*quota.MaxRequests)
	}

	if conditional && served && p.mayWait(s) {
		if rest, ok := l.settleInLease(p.lease, s); ok {
			l.keep(rest, l.clock().mono)
		}
		return
	}

	l.settleLocked(p.lease, s)
	if !served && p.rule.IsRecorded() { // even if the rule has been replaced since
		l.corrected.add(p.id, p.window, -int64(units), 0)
	}
}

// settleLocked settles reserved units, within the lease as far as it has unreported ones, and the rest through the
// log. The caller holds the lock.
func (p *pending) settleLocked(le *lease, s quota.Settle) {
	rest, ok := p.settleInLease(le, s)
	if !ok {
		return
	}

	p.settles = append(p.settles, rest)
	p.wakeBatchLoop()
	if rest.Back > 0 {
		p.returnedIn = p.responded + 1
	}
	if rest.Back > 0 && p.sending {
		p.returnedIn++
	}
}

// settleInLease settles what it can within a lease, which may be nil, and returns what is left for the log, if anything. Units
// are interchangeable, so it does not matter which request reserved which, as long as the log is never asked to settle more
// than it knows of. The caller holds the lock.
func (p *pending) settleInLease(le *lease, s quota.Settle) (rest quota.Settle, ok bool) {
	if le != nil {
		unreported := min(le.reserved, s.Reserved)
		back := min(s.Back, unreported)
		le.reserved -= unreported
		s.Reserved -= unreported
		s.Back -= back
		if back > 0 && !le.putBack(int64(back)) {
			p.giveBack(le, back)
		}
	}
	return s, s.Reserved > 0 || s.Over > 0
}

// unreserve cancels a reservation. The caller holds the lock.
func (p *pending) unreserve(le *lease, units uint32) {
	n := uint64(units)
	p.settleLocked(le, quota.Settle{Counter: le.counter, Window: le.window, Reserved: n, Back: n})
}
