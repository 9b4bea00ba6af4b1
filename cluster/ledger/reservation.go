package ledger

import "github.com/tollgate/tollgate/store/quota"

// reservation is the units that an admitted call has reserved.
type reservation struct {
	l     *Ledger
	units uint64
	parts []reservedPart
	// shadows count the call once its final number of units is known.
	shadows []target
}

// reservedPart is the reserved units of one counter.
type reservedPart struct {
	id     quota.ID
	window int64
	// lease is the lease that has paid the units; nil if they were taken in the log.
	lease *lease
}

// reserved returns the reservation of an admitted call. paid are the leases that have paid.
// taken is what the log has taken from the counters in missing.
func (l *Ledger) reserved(targets []target, paid []*lease, missing uint64, units uint32, taken []quota.Taken) *reservation {
	r := &reservation{l: l, units: uint64(units), parts: make([]reservedPart, 0, len(targets))}
	p, t := 0, 0
	for i, a := range targets {
		part := reservedPart{id: a.id}
		if missing&(1<<i) == 0 {
			part.lease, part.window = paid[p], paid[p].window
			p++
		} else {
			part.window = taken[t].Window
			t++
		}
		r.parts = append(r.parts, part)
	}
	return r
}

// Settle implements quota.Reservation.
func (r *reservation) Settle(units uint64) {
	r.each(true, func(quota.ID) uint64 { return units })
}

// Refund implements quota.Reservation.
func (r *reservation) Refund(byCaller bool) {
	r.each(false, func(id quota.ID) uint64 {
		if byCaller || id.Caller != (quota.Digest{}) {
			return 0
		}
		return r.units
	})
}

// each settles the units of each counter. worth returns the final number of units. They are those of a
// served call, or were charged to a refused one.
func (r *reservation) each(served bool, worth func(quota.ID) uint64) {
	l := r.l
	for _, a := range r.shadows {
		if units := worth(a.id); units > 0 {
			l.oweShadow(a, units, served)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range r.parts {
		units := worth(p.id)
		s := quota.Settle{Counter: p.id, Window: p.window, Reserved: r.units}
		if units < r.units {
			s.Back = r.units - units
		} else {
			s.Over = min(units-r.units, quota.MaxUnits*quota.MaxRequests)
		}
		l.settleLocked(p.lease, s)
		if !served && l.recorded[p.id.Rule] {
			l.corrected.add(p.id, p.window, -int64(units), 0)
		}
	}
	r.parts, r.shadows = nil, nil
}

// settleLocked settles reserved units. Units that were not yet reported as spent are
// settled in the lease, all others in the log. Only the numbers matter, not which call has
// reserved which units. The caller holds the lock.
func (p *pending) settleLocked(le *lease, s quota.Settle) {
	if le != nil && le.reserved >= s.Reserved {
		le.reserved -= s.Reserved
		back := s.Back
		s.Reserved, s.Back = 0, 0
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
