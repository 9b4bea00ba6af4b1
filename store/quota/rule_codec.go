package quota

import (
	"math"

	"github.com/tollgate/tollgate/store/wire"
)

// From feature level 3 on, the state is encoded as follows. The omitted fields are the same as in feature level 1.
//
//	state    now:u … lastID:u windowID:u forgets:u [ recorded:u regions ] owners:u { owner:s rules:u rule* }
//	         sessions:u { node:s incarnation:u forgets:u [ heard:u silent:u ] seq:u result }
//	         signatures:u { api:s on:u skew:u forgotten:u signatures:u { at:u 16 bytes } }
//	rule     id:u endpoint:s reset:u unit:u zone:s by:s shadow:u flags:u max:u
//	         plans:u { name:s max:u } planClaim:s maxCallers:u alerts:s ends:u
//	         [ burst:u, and one burst:u per plan ]   with ruleBucket
//	         [ except:u { api:s } ]                  with ruleExcept
//	         [ lowBalance:u ]                        with rulePrepaid
//	         seed:16 bytes
//	         [ revisions ]                           with ruleRevisions; see rule.appendRevisions
//	         [ statuses ]                            with ruleStatuses; see Statuses.append
//	         [ wait:u ]                              with ruleWait
//	         [ overrides ]                           with ruleOverrides; see Overrides.append
//	         [ bulk leases ]                         with ruleBulk; see bulk_codec.go
//	         [ sharing ]                             with ruleShared; see region_codec.go
//	         counter if by is empty, or else callers
//	callers  callers:u { 16 bytes kind:u(0 resting|1 busy) … [ revision:u, with ruleRevisions ] }
//	         overflow:u(0 none, or 1 + overflowState) [ counter ]
//	resting  windowID:u ends:u limit:u used:u rejectedCost:u phase:u alerted:u [ served:u(zigzag) ]
//	busy     counter
//	counter  window, and from feature level 6 on flags:u(1 next, 2 bulkRecalled, 4 bulkClosed, 8 writeOffs, 16 inherited)
//	         [ window ] [ bulkRecalled:u ] [ writeOffs ] [ inherited:u ] [ shares, with ruleShared ] tally
//	window   windowID:u formerWindowID:u start:u ends:u limit:u adjust:u(zigzag) used:u lost:u debt:u rejectedCost:u
//	         phase:u alerted:u drained:u
//	         leases:u { node:s incarnation:u forgets:u units:u reserved:u length:u expires:u }
//
// Callers are sorted by digest. Feature level 6 added recorded, regions and served, level 8 heard and silent, and level 9
// writeOffs, inherited and overflowState. knownRuleFlags says which version added each of a rule's flags. See
// usage_codec.go for tallies and what follows the signatures, and region_codec.go for regions and shares.

// Flags of a rule.
const (
	ruleAfterAuth = 1 << iota
	ruleFixed
	ruleMeter
	ruleShared
	ruleAdmittedOnly
	ruleCountsRequests
	ruleExcept
	ruleBulk
	ruleBucket
	rulePrepaid
	ruleThenPrepaid
	ruleRevisions
	ruleStatuses
	ruleWait
	ruleOverrides
)

// Flags of a counter.
const (
	counterNext = 1 << iota
	counterBulkRecalled
	counterBulkClosed
	counterWriteOffs
	counterInherited
)

// The kinds of caller.
const (
	callerResting = 0
	callerBusy    = 1
)

// knownRuleFlags returns the flags that a rule may have in a version.
func knownRuleFlags(v Version) uint64 {
	flags := uint64(ruleAfterAuth | ruleFixed)
	if v >= VersionCommonLeases {
		flags |= ruleMeter | ruleShared
	}
	if v >= VersionCaps {
		flags |= ruleAdmittedOnly | ruleCountsRequests | ruleExcept | ruleBulk | ruleBucket | rulePrepaid | ruleThenPrepaid
	}
	if v >= VersionBudgets {
		flags |= ruleRevisions | ruleStatuses | ruleWait | ruleOverrides
	}
	return flags
}

func (r *rule) flags() uint64 {
	limit := &r.limit
	return flagIf(limit.AfterAuth, ruleAfterAuth) |
		flagIf(limit.Fixed, ruleFixed) |
		flagIf(limit.Meter, ruleMeter) |
		flagIf(r.sharing != nil, ruleShared) |
		flagIf(limit.AdmittedOnly, ruleAdmittedOnly) |
		flagIf(limit.CountsRequests, ruleCountsRequests) |
		flagIf(len(limit.Except) > 0, ruleExcept) |
		flagIf(len(r.bulk) > 0, ruleBulk) |
		flagIf(limit.IsBucket(), ruleBucket) |
		flagIf(limit.Prepaid, rulePrepaid) |
		flagIf(limit.ThenPrepaid, ruleThenPrepaid) |
		flagIf(len(r.former) > 0, ruleRevisions) |
		flagIf(len(limit.Statuses) > 0, ruleStatuses) |
		flagIf(limit.Wait > 0, ruleWait) |
		flagIf(len(r.overrides) > 0, ruleOverrides)
}

func (r *rule) append(c *chunkWriter, t *terms, v Version) {
	limit := &r.limit
	b := wire.AppendUints(c.b, r.id)
	b = wire.AppendString(b, limit.Endpoint)
	b = wire.AppendUints(b, uint64(limit.ResetSeconds), uint64(limit.Period.Unit))
	b = wire.AppendString(wire.AppendString(b, limit.Period.Zone), string(limit.By))
	b = wire.AppendUints(b, bit(limit.Shadow), r.flags(), limit.Max)
	b = appendPlans(b, limit.Plans)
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
	} else {
		r.appendCallers(c, t, v)
	}
}

// appendPlans appends plans:u { name:s max:u }.
func appendPlans(b []byte, plans []Plan) []byte {
	b = wire.AppendUints(b, uint64(len(plans)))
	for _, p := range plans {
		b = wire.AppendString(b, p.Name)
		b = wire.AppendUints(b, p.Max)
	}
	return b
}

func (r *rule) appendCallers(c *chunkWriter, t *terms, v Version) {
	c.b = wire.AppendUints(c.b, uint64(r.callers.count()))
	r.callers.each(func(rec record, busy *counter) bool {
		if busy != nil {
			c.b = append(c.b, busy.caller[:]...)
			c.b = append(c.b, callerBusy)
			c.b = busy.append(c.b, t, v)
		} else {
			c.b = append(c.b, rec.caller[:]...)
			c.b = append(c.b, callerResting)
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
		return c.flush(chunkBytes)
	})

	if shared := r.callers.overflow; shared != nil {
		c.b = shared.append(wire.AppendUints(c.b, 1+uint64(shared.overflowState)), t, v)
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
	flags := flagIf(c.next != nil, counterNext) |
		flagIf(recalled != 0, counterBulkRecalled) |
		flagIf(c.window.bulkClosed, counterBulkClosed) |
		flagIf(len(c.window.writeOffs) > 0, counterWriteOffs) |
		flagIf(c.window.inherited > 0, counterInherited)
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
	b = wire.AppendUints(b, uint64(w.windowID), uint64(w.formerWindowID), uint64(w.start), uint64(w.ends))
	b = wire.AppendUints(b, w.limitValue, wire.Zigzag(w.adjust), w.used, w.lost, w.debt)
	b = wire.AppendUints(b, uint64(w.rejectedCost), uint64(w.phase), uint64(w.alerted), w.drained)

	b = wire.AppendUints(b, uint64(len(w.leases)))
	for _, l := range w.leases {
		b = l.holder.append(b)
		b = wire.AppendUints(b, l.units, l.reserved, uint64(l.length), uint64(l.deadline(t)))
	}
	return b
}

func (r reader) counter(parent *rule, s *State) *counter {
	c := &counter{rule: parent, window: r.window(s.terms.latest)}
	flags := uint64(0)
	if s.version >= VersionCommonLeases {
		known := counterNext |
			flagIf(s.version >= VersionCaps, counterBulkRecalled|counterBulkClosed) |
			flagIf(s.version >= VersionRefunds, counterWriteOffs|counterInherited)
		flags = r.Uint("flags", 0, known)
	}

	if flags&counterNext != 0 {
		next := r.window(s.terms.latest)
		c.next = &next
	}
	if flags&counterBulkRecalled != 0 {
		c.window.bulkRecalled = r.Uint("bulk recall", 1, math.MaxUint64)
		c.window.bulkClosed = flags&counterBulkClosed != 0
	}
	if flags&counterWriteOffs != 0 {
		c.window.writeOffs = r.writeOffs()
	}
	if flags&counterInherited != 0 {
		c.window.inherited = r.Uint("inherited", 1, math.MaxUint64)
	}

	if parent.sharing != nil {
		r.windowShares(&c.window)
	}
	if s.version >= VersionCommonLeases {
		c.window.tally = r.tally()
	}
	return c
}

func (r reader) window(term uint64) window {
	return window{
		windowID:       r.time("serial"),
		formerWindowID: r.time("was"),
		start:          r.time("start"),
		ends:           r.time("ends"),
		limitValue:     r.number("limit"),
		adjust:         wire.Unzigzag(r.number("adjust")),
		used:           r.number("used"),
		lost:           r.number("lost"),
		debt:           r.number("debt"),
		rejectedCost:   uint32(r.Uint("refused from", 0, MaxUnits)),
		phase:          r.phase(),
		alerted:        uint8(r.Uint("alerted", 0, math.MaxUint8)),
		drained:        r.number("drained"),
		leases: wire.List(r.Reader, "leases", maxCount, func() lease {
			return lease{
				holder:   r.holder(),
				units:    r.number("units"),
				reserved: r.number("reserved"),
				length:   r.time("length"),
				expires:  r.time("expires"),
				term:     term,
			}
		}),
	}
}

func (r reader) ruleV3(s *State) *rule {
	decoded := &rule{id: r.Uint("id", 0, maxRule)}
	limit := &decoded.limit
	limit.Endpoint = r.String("endpoint", 0, maxEndpointBytes)
	limit.ResetSeconds = uint32(r.Uint("reset", 0, math.MaxUint32))
	limit.Period.Unit = Unit(r.Uint("unit", 0, uint64(Month)))
	limit.Period.Zone = r.String("zone", 0, maxNameBytes)
	limit.By = By(r.String("by", 0, maxByBytes))
	limit.Shadow = r.flag("shadow")

	flags := r.Uint("flags", 0, knownRuleFlags(s.version))
	limit.AfterAuth = flags&ruleAfterAuth != 0
	limit.Fixed = flags&ruleFixed != 0
	limit.Meter = flags&ruleMeter != 0
	limit.AdmittedOnly = flags&ruleAdmittedOnly != 0
	limit.CountsRequests = flags&ruleCountsRequests != 0
	limit.Prepaid = flags&rulePrepaid != 0
	limit.ThenPrepaid = flags&ruleThenPrepaid != 0

	limit.Max = r.number("max")
	limit.Plans = r.plans()
	limit.PlanClaim = r.String("plan claim", 0, maxByBytes)
	limit.MaxCallers = uint32(r.Uint("callers at most", 0, MaxMaxCallers))
	if alerts := r.String("alerts", 0, MaxAlerts); alerts != "" {
		limit.Alerts = []uint8(alerts)
	}
	decoded.ends = r.time("ends")

	if flags&ruleBucket != 0 {
		limit.Burst = uint32(r.Uint("burst", 1, MaxBurst))
		for i := range limit.Plans {
			limit.Plans[i].Burst = uint32(r.Uint("burst", 0, MaxBurst))
		}
	}
	if flags&ruleExcept != 0 {
		limit.Except = wire.List(r.Reader, "excepted APIs", MaxExcept, func() string {
			return r.String("API", 1, maxNameBytes)
		})
	}
	if limit.Prepaid {
		limit.LowBalance = r.Uint("low balance", 0, MaxTopUp)
	}

	decoded.seed = Seed(r.digest())
	if flags&ruleRevisions != 0 {
		r.revisions(decoded)
	}
	if flags&ruleStatuses != 0 {
		limit.Statuses = r.statuses()
	}
	if flags&ruleWait != 0 {
		limit.Wait = uint32(r.Uint("wait", 1, MaxWaitMillis))
	}
	if flags&ruleOverrides != 0 {
		decoded.overrides = r.overrides(decoded.seed)
	}
	if flags&ruleBulk != 0 {
		decoded.bulk = r.bulkLeases(s.terms.latest)
	}

	decoded.since = s.recordsSince(limit)
	if flags&ruleShared != 0 {
		decoded.sharing = r.sharing(limit)
		decoded.sharing.self = s.regions.self
	}

	if limit.By == ByAll {
		decoded.total = r.counter(decoded, s)
	} else {
		r.readCallers(decoded, s)
	}
	return decoded
}

func (r reader) plans() []Plan {
	return wire.List(r.Reader, "plans", MaxPlans, func() Plan {
		return Plan{Name: r.String("plan", 1, maxNameBytes), Max: r.number("max")}
	})
}

func (r reader) readCallers(parent *rule, s *State) {
	cs := newCallers()
	parent.callers = cs

	var last Digest
	for i := range r.Uint("number of callers", 0, maxCount) {
		caller := r.digest()
		busy := r.flag("busy")
		if r.Err() != nil {
			return
		}
		if i > 0 && caller.compare(last) <= 0 {
			r.Fail("callers are out of order")
			return
		}
		last = caller

		if busy {
			c := r.counter(parent, s)
			if len(parent.former) > 0 {
				c.window.revision = r.revision()
			}
			c.caller = caller
			c.indexed = c.lastEnd()
			c.storage = amongBusy
			cs.busy.Load(busyCaller{caller, c})
			cs.ends.Set(callerEnd{c.indexed, caller})
			if c.isAtRest() {
				r.Fail("an idle caller is encoded as a busy one")
			}
			continue
		}

		rec := record{
			caller:       caller,
			windowID:     r.time("serial"),
			ends:         r.time("ends"),
			limitValue:   r.number("limit"),
			used:         r.number("used"),
			rejectedCost: uint32(r.Uint("refused from", 0, MaxUnits)),
			phase:        r.phase(),
			alerted:      uint8(r.Uint("alerted", 0, math.MaxUint8)),
		}
		if s.version >= VersionCommonLeases {
			rec.served = wire.Unzigzag(r.number("served"))
		}
		if len(parent.former) > 0 {
			rec.revision = r.revision()
		}

		cs.resting.Load(rec)
		cs.ends.Set(callerEnd{rec.ends, caller})
	}

	maxShared := uint64(1)
	if s.version >= VersionRefunds {
		maxShared += uint64(overflowRelieved)
	}
	if shared := r.Uint("shared", 0, maxShared); shared > 0 {
		cs.overflow = r.counter(parent, s)
		cs.overflow.isOverflow = true
		cs.overflow.overflowState = overflowState(shared - 1)
	}
}

func (c *counter) appendV1(b []byte, t *terms) []byte {
	w, r := &c.window, c.rule
	b = wire.AppendUints(b, r.id)
	b = wire.AppendString(b, r.limit.Endpoint)
	b = wire.AppendUints(b, uint64(r.limit.ResetSeconds), r.limit.Max,
		uint64(w.start), w.limitValue, w.used, w.lost, w.debt, uint64(w.phase), w.drained, uint64(len(w.leases)))
	for _, l := range w.leases {
		b = wire.AppendString(b, l.holder.node)
		b = wire.AppendUints(b, l.holder.incarnation, l.units, uint64(l.length), uint64(l.deadline(t)))
	}
	return b
}

func (r reader) rule(s *State) *rule {
	if s.version >= VersionCallers {
		return r.ruleV3(s)
	}

	decoded := &rule{id: r.Uint("id", 0, maxRule), limit: Limit{
		Endpoint:     r.String("endpoint", 0, maxEndpointBytes),
		ResetSeconds: uint32(r.Uint("reset", 1, math.MaxUint32)),
		Max:          r.number("max"),
	}}
	decoded.since = s.recordsSince(&decoded.limit)
	decoded.total = &counter{rule: decoded, window: window{
		start:      r.time("start"),
		limitValue: r.number("max"),
		used:       r.number("used"),
		lost:       r.number("lost"),
		debt:       r.number("debt"),
		phase:      r.phase(),
		drained:    r.number("drained"),
		leases: wire.List(r.Reader, "leases", maxCount, func() lease {
			return lease{
				holder:  holder{node: r.String("node", 0, maxNodeBytes), incarnation: r.number("incarnation")},
				units:   r.number("units"),
				length:  r.time("length"),
				expires: r.time("expires"),
				term:    s.terms.latest,
			}
		}),
	}}

	if w := &decoded.total.window; w.start != 0 {
		w.windowID = w.start
		w.ends = w.start + decoded.limit.Seconds()*1000
	}
	return decoded
}
