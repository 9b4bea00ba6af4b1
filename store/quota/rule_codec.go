package quota

import (
	"math"

	"github.com/tollgate/tollgate/store/wire"
)

// From feature level 3 on, the state is encoded as follows. The omitted fields are the same as in feature level 1.
//
//	state    now:u … lastID:u serial:u forgets:u [ recorded:u regions ] domains:u { key:s rules:u rule* }
//	         sessions:u { node:s incarnation:u forgets:u seq:u result }
//	         signatures:u { domain:s on:u skew:u forgotten:u signatures:u { at:u 16 bytes } }
//	rule     id:u endpoint:s reset:u unit:u zone:s by:s shadow:u flags:u(1 afterAuth, 2 fixed, 4 meter, 8 shared,
//	         16 admittedOnly, 32 countsRequests) max:u
//	         plans:u { name:s max:u } planClaim:s maxCallers:u alerts:s ends:u seed:16 bytes
//	         counter                                            without by
//	         callers:u { 16 bytes kind:u(0 resting|1 busy) … } shared:u(0|1) [ counter ]   with it
//	resting  serial:u ends:u limit:u used:u refusedFrom:u phase:u alerted:u [ served:u(zigzag) ]
//	busy     counter
//	counter  window, and from feature level 6 on flags:u(1 next, 2 bulkRecalled, 4 bulkClosed, 8 writeOffs, 16 inherited)
//	         [ window ] [ bulkRecalled:u ] [ writeOffs, from level 9 ] [ inherited:u, from level 9 ] tally
//	window   serial:u was:u start:u ends:u limit:u adjust:u(zigzag) used:u lost:u debt:u refusedFrom:u
//	         phase:u alerted:u drained:u
//	         leases:u { node:s incarnation:u forgets:u units:u reserved:u length:u expires:u }
//
// Callers are sorted by digest. Feature level 6 added recorded, meter, shared, served, next and tally. See
// tally.append for tallies and what follows the signatures, and region_codec.go for regions. If a rule's flags
// include 64, from level 7, its seed is preceded by except:u { api:s }. If they include 128, the seed is followed
// by the bulk leases (see bulk_codec.go). If they include 256, ends is followed by burst:u and by one burst:u per plan.
// Flag 512 marks a balance, whose seed is directly preceded by lowBalance:u, and 1024 marks an allowance. With flag
// 2048, from level 8, the seed is directly followed by the revisions (see rule.appendRevisions), and each caller
// ends with revision:u. Three more flags of that level each add a field before the bulk leases: 4096 the statuses, 8192 wait:u,
// and 16384 the overrides. From level 9, the overflow counter adds its overflowState to shared.

const (
	flagRevisions = 2048 << iota
	flagStatuses
	flagWait
	flagOverrides
)

func (r *rule) append(c *chunks, t *terms, v Version) {
	limit := &r.limit
	b := wire.AppendString(wire.AppendUints(c.b, r.id), limit.Endpoint)
	b = wire.AppendUints(b, uint64(limit.ResetSeconds), uint64(limit.Period.Unit))
	b = wire.AppendString(wire.AppendString(b, limit.Period.Zone), string(limit.By))
	flags := bit(limit.AfterAuth) | bit(limit.Fixed)<<1 | bit(limit.Meter)<<2 | bit(r.sharing != nil)<<3 | bit(limit.AdmittedOnly)<<4 | bit(limit.CountsRequests)<<5 |
		bit(len(limit.Except) > 0)<<6 | bit(len(r.bulk) > 0)<<7 | bit(limit.IsBucket())<<8 | bit(limit.Prepaid)<<9 | bit(limit.ThenPrepaid)<<10 |
		flagRevisions*bit(len(r.former) > 0) | flagStatuses*bit(len(limit.Statuses) > 0) | flagWait*bit(limit.Wait > 0) | flagOverrides*bit(len(r.overrides) > 0)
	b = wire.AppendUints(b, bit(limit.Shadow), flags, limit.Max, uint64(len(limit.Plans)))
	for _, p := range limit.Plans {
		b = wire.AppendUints(wire.AppendString(b, p.Name), p.Max)
	}
	b = wire.AppendUints(wire.AppendString(b, limit.PlanClaim), uint64(limit.MaxCallers))
	b = wire.AppendUints(wire.AppendString(b, limit.Alerts), uint64(r.ends))
	if limit.IsBucket() {
		b = wire.AppendUints(b, uint64(limit.Burst))
		for _, p := range limit.Plans {
			b = wire.AppendUints(b, uint64(p.Burst))
		}
	}
	if len(limit.Except) > 0 {
		b = wire.AppendUints(b, uint64(len(limit.Except)))
		for _, api := range limit.Except {
			b = wire.AppendString(b, api)
		}
	}
	if limit.Prepaid {
		b = wire.AppendUints(b, limit.LowBalance)
	}
	c.b = append(b, r.seed[:]...)
	if len(r.former) > 0 {
		c.b = r.appendRevisions(c.b)
	}
	if len(limit.Statuses) > 0 {
		c.b = limit.Statuses.append(c.b)
	}
	if limit.Wait > 0 {
		c.b = wire.AppendUints(c.b, uint64(limit.Wait))
	}
	if len(r.overrides) > 0 {
		c.b = r.overrides.append(c.b)
	}
	if len(r.bulk) > 0 {
		c.b = appendBulkLeases(c.b, r.bulk, t)
	}
	if r.sharing != nil {
		c.b = r.sharing.append(c.b, limit)
	}
	if r.total != nil {
		c.b = r.total.append(c.b, t, v)
		return
	}
	c.b = wire.AppendUints(c.b, uint64(r.callers.count()))
	r.callers.each(func(rec record, busy *counter) bool {
		if busy != nil {
			c.b = append(append(c.b, busy.caller[:]...), 1)
			c.b = busy.append(c.b, t, v)
		} else {
			c.b = append(append(c.b, rec.caller[:]...), 0)
			c.b = wire.AppendUints(c.b, uint64(rec.windowID), uint64(rec.ends), rec.limitValue, rec.used,
				uint64(rec.rejectedCost), uint64(rec.phase), uint64(rec.alerted))
			if v >= VersionCommonLeases {
				c.b = wire.AppendUints(c.b, wire.Zigzag(rec.served))
			}
		}
		if len(r.former) > 0 && busy != nil {
			c.b = wire.AppendUints(c.b, uint64(busy.window.revision))
		} else if len(r.former) > 0 {
			c.b = wire.AppendUints(c.b, uint64(rec.revision))
		}
		return c.flush(chunk)
	})
	if shared := r.callers.shared; shared != nil {
		c.b = shared.append(wire.AppendUints(c.b, 1+uint64(shared.overflow)), t, v)
	} else {
		c.b = wire.AppendUints(c.b, 0)
	}
}

func (c *counter) append(b []byte, t *terms, v Version) []byte {
	b = c.window.append(b, t)
	if v < VersionCommonLeases {
		return b
	}
	recalled := c.window.bulkRecalled
	flags := bit(c.next != nil) | bit(recalled != 0)<<1 | bit(c.window.bulkClosed)<<2 |
		bit(len(c.window.writeOffs) > 0)<<3 | bit(c.window.inherited > 0)<<4
	b = wire.AppendUints(b, flags)
	if c.next != nil {
		b = c.next.append(b, t)
	}
	if recalled != 0 {
		b = wire.AppendUints(b, recalled)
	}
	if len(c.window.writeOffs) > 0 {
		b = c.window.writeOffs.append(b)
	}
	if c.window.inherited > 0 {
		b = wire.AppendUints(b, c.window.inherited)
	}
	if c.rule.sharing != nil {
		b = c.window.appendShares(b)
	}
	return c.window.tally.append(b)
}

func (w *window) append(b []byte, t *terms) []byte {
	b = wire.AppendUints(b, uint64(w.windowID), uint64(w.formerWindowID), uint64(w.start), uint64(w.ends), w.limitValue, wire.Zigzag(w.adjust),
		w.used, w.lost, w.debt, uint64(w.rejectedCost), uint64(w.phase), uint64(w.alerted), w.drained, uint64(len(w.leases)))
	for _, l := range w.leases {
		b = wire.AppendString(b, l.holder.node)
		b = wire.AppendUints(b, l.holder.incarnation, l.holder.forgets, l.units, l.reserved, uint64(l.length), uint64(l.waitedUntil(t)))
	}
	return b
}

func (r reader) counter(of *rule, s *State) *counter {
	c := &counter{rule: of, window: r.window(s.terms.latest)}
	flags := uint64(0)
	if s.version >= VersionCommonLeases {
		flags = r.Uint("flags", 0, 1|bit(s.version >= VersionCaps)*(2|4)|bit(s.version >= VersionRefunds)*(8|16))
	}
	if flags&1 != 0 {
		next := r.window(s.terms.latest)
		c.next = &next
	}
	if flags&2 != 0 {
		c.window.bulkRecalled, c.window.bulkClosed = r.Uint("bulk recall", 1, math.MaxUint64), flags&4 != 0
	}
	if flags&8 != 0 {
		c.window.writeOffs = r.writeOffs()
	}
	if flags&16 != 0 {
		c.window.inherited = r.Uint("inherited", 1, math.MaxUint64)
	}
	if of.sharing != nil {
		r.windowShares(&c.window)
	}
	if s.version >= VersionCommonLeases {
		c.window.tally = r.tally()
	}
	return c
}

func (r reader) window(term uint64) window {
	return window{
		windowID: r.time("serial"), formerWindowID: r.time("was"), start: r.time("start"), ends: r.time("ends"),
		limitValue: r.number("limit"), adjust: wire.Unzigzag(r.number("adjust")),
		used: r.number("used"), lost: r.number("lost"), debt: r.number("debt"),
		rejectedCost: uint32(r.Uint("refused from", 0, MaxUnits)), phase: r.phase(),
		alerted: uint8(r.Uint("alerted", 0, math.MaxUint8)), drained: r.number("drained"),
		leases: wire.List(r.Reader, "leases", maxCount, func() lease {
			return lease{
				holder: holder{r.String("node", 0, maxNodeBytes), r.number("incarnation"), r.number("forgets")},
				units:  r.number("units"), reserved: r.number("reserved"),
				length: r.time("length"), expires: r.time("expires"), term: term,
			}
		}),
	}
}

func (r reader) ruleThird(s *State) *rule {
	one := &rule{id: r.Uint("id", 0, maxRule)}
	limit := &one.limit
	limit.Endpoint = r.String("endpoint", 0, maxEndpointBytes)
	limit.ResetSeconds = uint32(r.Uint("reset", 0, math.MaxUint32))
	limit.Period.Unit = Unit(r.Uint("unit", 0, uint64(Month)))
	limit.Period.Zone = r.String("zone", 0, maxNameBytes)
	limit.By = By(r.String("by", 0, maxByBytes))
	limit.Shadow = r.flag("shadow")
	flags := r.Uint("flags", 0, 3|bit(s.version >= VersionCommonLeases)*(4|8)|bit(s.version >= VersionCaps)*(16|32|64|128|256|512|1024)|bit(s.version >= VersionBudgets)*(flagRevisions|flagStatuses|flagWait|flagOverrides))
	limit.AfterAuth, limit.Fixed, limit.Meter = flags&1 != 0, flags&2 != 0, flags&4 != 0
	limit.AdmittedOnly, limit.CountsRequests = flags&16 != 0, flags&32 != 0
	limit.Max = r.number("max")
	limit.Plans = r.plans()
	limit.PlanClaim = r.String("plan claim", 0, maxByBytes)
	limit.MaxCallers = uint32(r.Uint("callers at most", 0, MaxMaxCallers))
	if alerts := r.String("alerts", 0, MaxAlerts); alerts != "" {
		limit.Alerts = []uint8(alerts)
	}
	one.ends = r.time("ends")
	if flags&256 != 0 {
		limit.Burst = uint32(r.Uint("burst", 1, MaxBurst))
		for i := range limit.Plans {
			limit.Plans[i].Burst = uint32(r.Uint("burst", 0, MaxBurst))
		}
	}
	if flags&64 != 0 {
		limit.Except = wire.List(r.Reader, "excepted APIs", MaxExcept, func() string { return r.String("API", 1, maxNameBytes) })
	}
	limit.Prepaid, limit.ThenPrepaid = flags&512 != 0, flags&1024 != 0
	if limit.Prepaid {
		limit.LowBalance = r.Uint("low balance", 0, MaxTopUp)
	}
	one.seed = Seed(r.digest())
	if flags&flagRevisions != 0 {
		r.revisions(one)
	}
	if flags&flagStatuses != 0 {
		limit.Statuses = r.statuses()
	}
	if flags&flagWait != 0 {
		limit.Wait = uint32(r.Uint("wait", 1, MaxWaitMillis))
	}
	if flags&flagOverrides != 0 {
		one.overrides = r.overrides(one.seed)
	}
	if flags&128 != 0 {
		one.bulk = r.bulkLeases(s.terms.latest)
	}
	one.since = s.recordsSince(limit)
	if flags&8 != 0 {
		one.sharing = r.sharing(limit)
		one.sharing.self = s.regions.self
	}
	if limit.By == ByAll {
		one.total = r.counter(one, s)
	} else {
		r.readCallers(one, s)
	}
	return one
}

func (r reader) plans() []Plan {
	return wire.List(r.Reader, "plans", MaxPlans, func() Plan { return Plan{Name: r.String("plan", 1, maxNameBytes), Max: r.number("max")} })
}

func (r reader) readCallers(of *rule, s *State) {
	cs := newCallers()
	of.callers = cs
	var last Digest
	for i := range r.Uint("number of callers", 0, maxCount) {
		d := r.digest()
		busy := r.flag("busy")
		if r.Err() != nil {
			return
		}
		if i > 0 && d.compare(last) <= 0 {
			r.Fail("callers are out of order")
			return
		}
		last = d
		if busy {
			c := r.counter(of, s)
			if len(of.former) > 0 {
				c.window.revision = r.revision()
			}
			c.caller, c.indexed, c.kept = d, c.lastEnd(), amongBusy
			cs.busy.Load(busyCaller{d, c})
			cs.ends.Set(callerEnd{c.indexed, d})
			if c.rests() {
				r.Fail("an idle caller is encoded as a busy one")
			}
			continue
		}
		rec := record{
			caller: d, windowID: r.time("serial"), ends: r.time("ends"), limitValue: r.number("limit"), used: r.number("used"),
			rejectedCost: uint32(r.Uint("refused from", 0, MaxUnits)), phase: r.phase(), alerted: uint8(r.Uint("alerted", 0, math.MaxUint8)),
		}
		if s.version >= VersionCommonLeases {
			rec.served = wire.Unzigzag(r.number("served"))
		}
		if len(of.former) > 0 {
			rec.revision = r.revision()
		}
		cs.resting.Load(rec)
		cs.ends.Set(callerEnd{rec.ends, d})
	}
	if shared := r.Uint("shared", 0, 1+bit(s.version >= VersionRefunds)*uint64(overflowRelieved)); shared > 0 {
		cs.shared = r.counter(of, s)
		cs.shared.shared = true
		cs.shared.overflow = overflowState(shared - 1)
	}
}

func (c *counter) appendFirst(b []byte, t *terms) []byte {
	w, r := &c.window, c.rule
	b = wire.AppendUints(b, r.id)
	b = wire.AppendString(b, r.limit.Endpoint)
	b = wire.AppendUints(b, uint64(r.limit.ResetSeconds), r.limit.Max,
		uint64(w.start), w.limitValue, w.used, w.lost, w.debt, uint64(w.phase), w.drained, uint64(len(w.leases)))
	for _, l := range w.leases {
		b = wire.AppendString(b, l.holder.node)
		b = wire.AppendUints(b, l.holder.incarnation, l.units, uint64(l.length), uint64(l.waitedUntil(t)))
	}
	return b
}

func (r reader) rule(s *State) *rule {
	if s.version >= VersionCallers {
		return r.ruleThird(s)
	}
	one := &rule{id: r.Uint("id", 0, maxRule), limit: Limit{
		Endpoint:     r.String("endpoint", 0, maxEndpointBytes),
		ResetSeconds: uint32(r.Uint("reset", 1, math.MaxUint32)),
		Max:          r.number("max"),
	}}
	one.since = s.recordsSince(&one.limit)
	one.total = &counter{rule: one, window: window{
		start: r.time("start"), limitValue: r.number("max"), used: r.number("used"), lost: r.number("lost"), debt: r.number("debt"),
		phase: r.phase(), drained: r.number("drained"),
		leases: wire.List(r.Reader, "leases", maxCount, func() lease {
			return lease{
				holder: holder{node: r.String("node", 0, maxNodeBytes), incarnation: r.number("incarnation")},
				units:  r.number("units"), length: r.time("length"), expires: r.time("expires"), term: s.terms.latest,
			}
		}),
	}}
	if w := &one.total.window; w.start != 0 {
		w.windowID, w.ends = w.start, w.start+one.limit.Seconds()*1000
	}
	return one
}
