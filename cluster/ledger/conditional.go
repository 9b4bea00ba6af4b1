package ledger

import (
	"math/bits"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// Some counters keep a request's units only if it ends well: those with statuses, and a key's budget. They reserve the units
// like any cost that is not known yet, but nearly all of these reservations are kept, so that case must not need the log:
//   - Leases and bulk leases pay for them as for any other request, and most are settled before the next report.
//   - The settlement of one that was reported waits for the next batch, because no request is waiting for its units.

const (
	// keptDelay is the longest that the settlement of kept units waits for another batch, in ns.
	keptDelay = 2 * renewalTick
	// With fewer than nearEnd units left, it is sent at once, because the counter can't reject anything for good until then.
	nearEnd = 16
)

// followsCost reports whether quota.Request.Statuses applies to the rule. An allowance must agree with the balance that pays
// in its place.
func (r *rule) followsCost() bool { return !r.Prepaid && (!r.CountsRequests || r.ThenPrepaid) }

// isConditional reports whether a request's units depend on its outcome.
func (r *rule) isConditional(req *quota.Request) bool {
	return len(r.Statuses) > 0 || r.IsBudget() || (len(req.Statuses) > 0 && r.followsCost())
}

// reserveLeased marks the conditional units that leases have paid as reserved. The request still holds its gate, so no report
// has seen them.
func (l *Ledger) reserveLeased(paid []*lease, missing uint64, p price) {
	if p.conditional&^missing == 0 {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for i := 0; len(paid) > 0; i++ {
		if missing&(1<<i) != 0 {
			continue
		}
		if units, reserve := p.cost(i); reserve {
			paid[0].reserved += uint64(units)
		}
		paid = paid[1:]
	}
}

// conditional implements quota.Conditional.
type conditional struct {
	reservation
	// statuses is quota.Request.Statuses.
	statuses quota.Statuses
}

// separateConditional moves an admitted request's conditional counters from its Reservation and Receipt to a Conditional.
func (l *Ledger) separateConditional(all *reservation, req *quota.Request, v *quota.Verdict) {
	var parts []reservedPart
	if req.Reserve {
		all.parts = slices.DeleteFunc(all.parts, func(p reservedPart) bool {
			if p.rule.isConditional(req) {
				parts = append(parts, p)
			}
			return p.rule.isConditional(req)
		})
	} else {
		parts = all.parts
		v.Reservation = nil
	}
	if len(parts) == 0 {
		return
	}

	v.Conditional = &conditional{
		reservation: reservation{l: l, parts: parts, conditional: true},
		statuses:    req.Statuses,
	}
	if req.Receipt != nil {
		req.Receipt.Items = slices.DeleteFunc(req.Receipt.Items, func(item quota.ReceiptItem) bool {
			return slices.ContainsFunc(parts, func(p reservedPart) bool { return p.id == item.Counter })
		})
	}
}

// AwaitsStatus implements quota.Conditional.
func (c *conditional) AwaitsStatus() bool {
	hasStatuses := func(p reservedPart) bool { return len(p.rule.Statuses) > 0 }
	return len(c.statuses) > 0 || slices.ContainsFunc(c.parts, hasStatuses)
}

// Release implements quota.Conditional.
func (c *conditional) Release(status int, standings []quota.Standing) {
	isFree := func(r *rule) bool {
		return !r.Statuses.Counts(status) || (r.followsCost() && !c.statuses.Counts(status))
	}

	for i := range c.parts {
		if p := &c.parts[i]; isFree(p.rule) {
			p.addTo(standings)
		}
	}
	c.free(isFree)
}

// addTo adds released units to their limit's standing, which was read while they were reserved.
func (p *reservedPart) addTo(standings []quota.Standing) {
	for i := range standings {
		s := &standings[i]
		if s.Scope != p.rule.scope || s.Name != p.rule.Name() {
			continue
		}

		limit := s.Max
		if p.rule.IsBucket() { // the next request can pass at once
			limit = p.rule.Pace(p.limitValue).Burst
			s.ResetMillis = 0
			s.Estimate.ResetMillis = 0
		}
		s.Remaining = min(s.Remaining+p.units, limit)
		s.Estimate.Remaining = min(s.Estimate.Remaining+p.units, limit)
		s.Estimate.Known = s.Estimate.Known || s.Estimate.ResetMillis > 0 // it was withheld if these were the last units
	}
}

// Settle implements quota.Conditional.
func (c *conditional) Settle(units uint64, served bool) {
	if !served {
		c.free(func(r *rule) bool { return r.traits.Money })
	}
	c.settleAll(served, finalCost(units))
}

// free returns the units of some rules.
func (c *conditional) free(isFree func(*rule) bool) {
	freed := reservation{l: c.l, conditional: true}
	c.parts = slices.DeleteFunc(c.parts, func(p reservedPart) bool {
		if isFree(p.rule) {
			freed.parts = append(freed.parts, p)
		}
		return isFree(p.rule)
	})
	freed.settleAll(true, func(*reservedPart) uint64 { return 0 })
}

// mayWait reports whether a settlement can wait for another batch. The caller holds the lock.
func (p *reservedPart) mayWait(s quota.Settle) bool {
	if s.Back > 0 || s.Over > 0 || p.rule.traits.Money {
		return false
	}
	if p.lease != nil {
		return p.lease.left() > 0
	}
	d := p.lastDecision.Load()
	return d != nil && d.left >= nearEnd
}

// keep queues a settlement that can wait. The caller holds the lock.
func (p *pending) keep(s quota.Settle, now int64) {
	if len(p.kept) == 0 {
		p.keptUntil = now + keptDelay
	}
	p.kept = append(p.kept, s)
}

// collectKept adds the waiting settlements to those for the batch, if that is sent anyway or they are due.
func (c *collector) collectKept(fl *inFlight) {
	batch := &fl.batch
	sentAnyway := len(batch.Takes)+len(batch.Reports)+len(batch.Bulks)+len(c.settles) > 0
	if sentAnyway || c.closing || fl.sent.mono >= c.keptUntil {
		c.settles = append(c.settles, c.kept...)
		c.kept = c.kept[:0]
	}
}

// bulkHold is a reservation that a bulk lease has paid. It stays in the caller's share until the next report, whose result
// names the window in which the log has reserved it. Its fields are protected by the ledger's lock.
type bulkHold struct {
	bulkSpender
	units uint32
	// ends is quota.BulkUse.Ends.
	ends int64
	// reported is set once a batch has the units, and answered once its result has arrived. The window is then as in
	// quota.Result.BulkWindows.
	reported, answered bool
	window             int64
	// settle is set if the request has ended in between.
	settle func()
}

// settleBulk settles a reservation that a bulk lease has paid, whose cost is either its units or 0. It returns false if
// the log has the reservation, so that it can be settled like any other. The caller holds the lock.
func (l *Ledger) settleBulk(p *reservedPart, units uint64, served bool) (done bool) {
	h := p.hold
	kept := units > 0
	switch {
	case h.window != 0:
		p.window = h.window
		return false
	case h.reported && !h.answered:
		later := *p
		h.settle = func() { l.settlePart(&later, units, served, true) }
		return true
	case !h.reported:
		h.lc.share.settle(h, kept)
	}

	// A reported hold gets here only if it has no window, in which case its units count as served.
	countsAsServed := kept || h.reported
	billable := kept && served
	if countsAsServed && !billable && p.rule.IsRecorded() {
		l.voidBulk(quota.ReceiptItem{Counter: p.id, Window: h.ends}, p.units)
	}
	return true
}

// newBulkReservation is like Ledger.newReservation for a request whose missing counters bulk leases have paid.
func (l *Ledger) newBulkReservation(
	cl *class, targets []target, paid []*lease, missing uint64, price price, spends []bulkSpend,
) *reservation {
	r := &reservation{l: l, parts: make([]reservedPart, 0, bits.OnesCount64(price.conditional))}
	for i, tgt := range targets {
		units, reserve := price.cost(i)
		part := reservedPart{rule: cl.rules[i], target: tgt, units: uint64(units)}
		switch {
		case missing&(1<<i) == 0:
			part.lease = paid[0]
			part.window = paid[0].window
			paid = paid[1:]
		case reserve:
			part.hold, spends = spends[0].hold(), spends[1:]
		default:
			spends = spends[1:]
		}
		if reserve {
			r.add(part)
		}
	}
	return r
}

// hold reserves units that the request has just taken from the share. The request still holds its gate.
func (s bulkSpend) hold() *bulkHold {
	h := &bulkHold{bulkSpender: s.bulkSpender, units: s.units, ends: s.ends}
	s.lc.share.mu.Lock()
	defer s.lc.share.mu.Unlock()
	s.lc.share.holds = append(s.lc.share.holds, h)
	return h
}

// settle ends a reservation that is not reported yet.
func (s *bulkShare) settle(h *bulkHold, kept bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds = slices.DeleteFunc(s.holds, func(o *bulkHold) bool { return o == h })
	if !kept {
		s.putBack(h.units)
	}
}

// reportHolds moves the share's reservations into a batch, and returns their units. The caller holds both locks.
func (s *bulkShare) reportHolds(fl *inFlight) (units uint32) {
	if len(s.holds) == 0 {
		return 0
	}

	for _, h := range s.holds {
		h.reported = true
		units += h.units
	}
	fl.holds = append(fl.holds, s.holds)
	s.holds = nil
	return units
}

// resolveHolds gives a batch's reservations their windows, which are missing if it has failed. The caller holds the lock.
func resolveHolds(fl *inFlight, windows []int64) {
	for i, holds := range fl.holds {
		for _, h := range holds {
			h.answered = true
			if i < len(windows) {
				h.window = windows[i]
			}
			if h.settle != nil {
				h.settle()
			}
		}
	}
}
