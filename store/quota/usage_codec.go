package quota

import (
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/wire"
)

// Served units are encoded as follows from feature level 6 on.
//
//	tally    first:u served:u(zigzag) holdings:u { node:s incarnation:u forgets:u units:u reserved:u(zigzag) }
//	retired  rules:u { owner:s rule }                             rule as in rule_codec.go
//	ended    windows:u { rule:u 16 bytes windowID:u ends:u closed:u nextCheck:u tally }
//
// Both lists are sorted, and follow the signatures. From feature level 9, an ended window with ID 0 is a retired
// rule's grace period.

func (t *tally) append(b []byte) []byte {
	b = wire.AppendUints(b, uint64(t.first), wire.Zigzag(t.served), uint64(len(t.holdings)))
	for _, h := range t.holdings {
		b = h.holder.append(b)
		b = wire.AppendUints(b, h.units, wire.Zigzag(h.reserved))
	}
	return b
}

func (r reader) tally() tally {
	return tally{
		first:  r.time("first"),
		served: wire.Unzigzag(r.number("served")),
		holdings: wire.List(r.Reader, "holdings", maxCount, func() holding {
			return holding{
				holder:   r.holder(),
				units:    r.number("units"),
				reserved: wire.Unzigzag(r.number("reserved")),
			}
		}),
	}
}

func (s *Snapshot) appendEnded(c *chunkWriter) {
	c.b = wire.AppendUints(c.b, uint64(len(s.retired)))
	for _, id := range slices.Sorted(maps.Keys(s.retired)) {
		r := s.retired[id]
		c.b = wire.AppendString(c.b, r.owner)
		r.append(c, &s.terms, s.version)
		if !c.flush(chunkBytes) {
			return
		}
	}

	c.b = wire.AppendUints(c.b, uint64(s.ended.Len()))
	s.ended.Scan(func(e *ended) bool {
		c.b = append(wire.AppendUints(c.b, e.rule), e.caller[:]...)
		c.b = wire.AppendUints(c.b, uint64(e.windowID), uint64(e.ends), uint64(e.closed), uint64(e.nextCheck))
		c.b = e.tally.append(c.b)
		return c.flush(chunkBytes)
	})
}

func (r reader) ended(s *State) {
	last := uint64(0)
	for i := range r.Uint("number of retired rules", 0, maxCount) {
		owner := r.String("domain", 0, maxOwnerBytes)
		retired := r.ruleV3(s)
		if r.Err() != nil {
			return
		}
		outOfOrder := i > 0 && retired.id <= last
		if s.rules[retired.id] != nil || outOfOrder {
			r.Fail("retired rule %d is duplicated or out of order", retired.id)
			return
		}

		last = retired.id
		retired.owner = owner
		retired.retired = true
		s.addRetired(retired)
		s.indexBulk(retired)
	}

	var previous *ended
	for range r.Uint("number of ended windows", 0, maxCount) {
		e := &ended{
			rule:      r.number("rule"),
			caller:    r.digest(),
			windowID:  r.time("serial"),
			ends:      r.time("ends"),
			closed:    r.time("closed"),
			nextCheck: r.time("look"),
			tally:     r.tally(),
		}
		if r.Err() != nil {
			return
		}
		outOfOrder := previous != nil && !previous.before(e)
		if s.ruleOf(e.rule) == nil || outOfOrder {
			r.Fail("an ended window has no rule, or is out of order")
			return
		}

		previous = e
		s.storeEnded(e)
	}
}
