package quota

// Replace replaces the rules and counters with those of another state, such as a backup.
// Replace takes over the data of from.
//
// What this state knows about nodes stays: sessions, terms and cluster time. No lease
// survives. Units that were leased in the backup count as used. Current leases lose their
// counters and windows, because all rules get new IDs and all windows get new serials. Used
// signatures of both states are kept, so that no signature becomes valid again.
//
// Units are recorded once. The windows of this state end. If own is set, the backup is of this cluster:
// its windows then begin with nothing served, because this state has recorded those calls. Else,
// the windows go on with what the backup says.
func (s *State) Replace(from *State, own bool) {
	offset := s.lastID
	s.lastID += from.lastID
	domains, claimed := from.domains, from.signatures
	s.domains.Scan(func(_ string, d *domain) bool {
		for _, r := range d.rules {
			s.retire(r)
		}
		return true
	})
	if !own {
		s.adopt(from, offset)
	}
	fresh := NewState()
	s.regions.rules, s.regions.leaving = nil, nil
	s.domains, s.rules, s.calendar, s.sweep = fresh.domains, fresh.rules, fresh.calendar, fresh.sweep
	s.changed, s.events = nil, nil
	domains.Scan(func(key string, d *domain) bool {
		d.epoch = s.epoch
		for _, r := range d.rules {
			r.epoch, r.id = s.epoch, r.id+offset
			r.since = s.recordsSince(&r.limit)
			if r.sharing != nil {
				r.sharing.self = s.regions.self
			}
			if r.total != nil {
				s.restart(r, r.total, own)
				continue
			}
			r.callers = s.restartAll(r, own)
		}
		s.add(key, d)
		return true
	})
	claimed.domains.Scan(func(key string, sig *domainSignatures) bool {
		s.changeSignatures(key, func(own *domainSignatures) {
			own.on, own.skew = sig.on, max(sig.skew, own.skew)
			own.forgotten = max(sig.forgotten, own.forgotten)
			before := own.used.Len()
			sig.used.Scan(func(one signature) bool {
				own.used.Set(one)
				return true
			})
			s.signatures.count += own.used.Len() - before
		})
		return true
	})
	var off []string // domains that check signatures here, but do not exist in from
	s.signatures.domains.Scan(func(key string, sig *domainSignatures) bool {
		if _, known := claimed.domains.Get(key); !known && sig.on {
			off = append(off, key)
		}
		return true
	})
	for _, key := range off {
		s.SetSingleUse(key, false, 0)
	}
	s.regions.epoch = max(s.regions.epoch, from.regions.epoch)
	s.LoseUnits(s.now)
}

// restart continues a counter under a new serial, without leases.
func (s *State) restart(r *rule, c *counter, own bool) {
	w := &c.window
	c.epoch = s.epoch
	if w.windowID == 0 {
		return
	}
	w.writeOff()
	w.leases, w.formerWindowID, w.drained = nil, 0, 0
	w.windowID = s.nextWindowID()
	if own {
		w.tally = tally{}
	}
	if r.records(w.windowID) {
		w.first = w.windowID
	}
	if w.phase == Draining {
		w.phase = Strict
	}
	c.payDebt()
}

// restartAll restarts all counters of a rule's callers.
func (s *State) restartAll(r *rule, own bool) *callers {
	cs := newCallers()
	r.callers.each(func(rec record, busy *counter) bool {
		if busy == nil {
			rec.windowID = s.nextWindowID()
			if own {
				rec.served = 0
			}
			cs.resting.Load(rec)
			cs.ends.Set(callerEnd{rec.ends, rec.caller})
			return true
		}
		s.restart(r, busy, own)
		busy.indexed = busy.window.ends
		cs.ends.Set(callerEnd{busy.window.ends, busy.caller})
		if busy.rests() {
			cs.resting.Load(busy.record())
		} else {
			cs.busy.Load(busyCaller{busy.caller, busy})
		}
		return true
	})
	if cs.shared = r.callers.shared; cs.shared != nil {
		s.restart(r, cs.shared, own)
	}
	return cs
}

// adopt takes over the windows of another cluster that have ended and are not recorded yet.
func (s *State) adopt(from *State, offset uint64) {
	if from.version < Fourth || s.version < Fourth {
		return
	}
	for id, r := range from.retired { // the order does not matter
		r.epoch, r.id = s.epoch, id+offset
		r.since = s.recordsSince(&r.limit)
		s.retired[r.id] = r
	}
	from.ended.Scan(func(e *ended) bool {
		own := *e
		own.rule += offset
		s.keepEnded(&own)
		return true
	})
}
