package ledger

import (
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// shadow counts a request against its shadow limits, unless a per-caller limit rejected it. AdmittedOnly
// limits skip all rejected requests.
func (l *Ledger) shadow(cl *class, c *quota.Request, v *quota.Verdict) {
	if len(cl.shadows) == 0 || v.ByCaller {
		return
	}
	var few [8]target
	at := l.clock()
	targets := l.targets(cl.shadows, nil, c, few[:0])
	for _, a := range targets {
		if ends := a.usedUpFor(l, at, a.limitValue); ends > 0 {
			v.Shadowed = true
		}
	}
	if v.Admitted {
		l.fillShadows(c.Receipt, cl.shadows, targets)
	}
	for i, a := range targets {
		r := cl.shadows[i]
		units, reserve := c.Cost(), c.Reserve
		if r.CountsRequests {
			units, reserve = 1, c.Reserve && c.Provisional
		}
		switch {
		case v.Admitted && reserve:
			l.shadowLater(reservedPart{rule: r, target: a, units: uint64(units)}, v)
		case v.Admitted || !r.AdmittedOnly:
			l.oweShadow(a, uint64(units), v.Admitted)
		}
	}
}

// oweShadow charges a shadow limit and records whether the request was served.
func (l *Ledger) oweShadow(a target, units uint64, served bool) {
	if !served {
		a.owedUnserved.Add(int64(units)) // before calling l.owe, so that both counts go into the same batch
	}
	l.owe(a, units)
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
func (l *Ledger) owe(a target, units uint64) {
	if a.limitValue > a.owedLimit.Load() {
		a.owedLimit.Store(a.limitValue)
	}
	if before := a.owed.Add(int64(units)) - int64(units); before == 0 {
		l.mu.Lock()
		l.owing = append(l.owing, a.localCounter)
		l.mu.Unlock()
	}
}

// reservation implements quota.Reservation.
type reservation struct {
	l     *Ledger
	parts []reservedPart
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
}

// isMoney reports whether the reservation is on a balance or an allowance.
func (p *reservedPart) isMoney() bool { return p.rule.Prepaid || p.rule.ThenPrepaid }

// reserved builds an admitted request's reservation. The paid argument lists the leases that supplied units.
// For the other counters, which have a bit set in missing, taken says what the log supplied.
func (l *Ledger) reserved(cl *class, targets []target, paid []*lease, missing uint64, price price, taken []quota.Taken) *reservation {
	r := &reservation{l: l, parts: make([]reservedPart, 0, len(targets)+len(cl.shadows))}
	for i, a := range targets {
		units, reserve := price.cost(i)
		part := reservedPart{rule: cl.rules[i], target: a, units: uint64(units)}
		if missing&(1<<i) == 0 {
			part.lease, part.window, paid = paid[0], paid[0].window, paid[1:]
		} else {
			part.window, taken = taken[0].Window, taken[1:]
		}
		if !reserve || part.window == 0 || cl.balance&(1<<i) != 0 { // a balance that pays has a separate reservation
			continue
		}
		r.parts = append(r.parts, part)
		if part.isMoney() {
			l.unsettled.Add(1)
		}
	}
	return r
}

// Settle implements quota.Reservation.
func (r *reservation) Settle(units uint64) {
	r.each(true, func(p *reservedPart) uint64 {
		if p.rule.CountsRequests {
			return 1
		}
		return units
	})
}

// Refund implements quota.Reservation.
func (r *reservation) Refund(byCaller bool) {
	r.each(false, func(p *reservedPart) uint64 {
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
	return &reservation{r.l, singles}
}

// each settles every counter, calling the worth function to get its final cost. The served argument is false if
// those units are charged for a rejected request.
func (r *reservation) each(served bool, worth func(*reservedPart) uint64) {
	l := r.l
	for i := range r.parts {
		if p := &r.parts[i]; p.rule.Shadow && worth(p) > 0 {
			l.oweShadow(p.target, worth(p), served)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range r.parts {
		p := &r.parts[i]
		if p.rule.Shadow {
			continue
		}
		if p.isMoney() {
			l.unsettled.Add(-1)
		}
		units := worth(p)
		s := quota.Settle{Counter: p.id, Window: p.window, Reserved: p.units}
		if units < p.units {
			s.Back = p.units - units
		} else {
			s.Over = min(units-p.units, quota.MaxUnits*quota.MaxRequests)
		}
		l.settleLocked(p.lease, s)
		if !served && p.rule.IsRecorded() { // even if the rule has been replaced since
			l.corrected.add(p.id, p.window, -int64(units), 0)
		}
	}
	r.parts = nil
}

// settleLocked settles reserved units, within the lease as far as it has unreported ones, and the rest through the
// log. Units are interchangeable, so it does not matter which request reserved which, as long as the log is never
// asked to settle more than it knows of. The caller holds the lock.
func (p *pending) settleLocked(le *lease, s quota.Settle) {
	if le != nil {
		unreported := min(le.reserved, s.Reserved)
		back := min(s.Back, unreported)
		le.reserved -= unreported
		s.Reserved, s.Back = s.Reserved-unreported, s.Back-back
		if back > 0 && !le.putBack(int64(back)) {
			p.giveBack(le, back)
		}
	}
	if s.Reserved == 0 && s.Over == 0 {
		return
	}
	p.settles = append(p.settles, s)
	p.due()
}

// unreserve cancels a reservation. The caller holds the lock.
func (p *pending) unreserve(le *lease, units uint32) {
	n := uint64(units)
	p.settleLocked(le, quota.Settle{Counter: le.counter, Window: le.window, Reserved: n, Back: n})
}
