package quota

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/wire"
)

// Region entries and state are encoded as follows from feature level 6 on. See codec.go for u and s, and
// Target.Append for target.
//
//	entry      self:s linked:u { name:s } remove:s parts:u(1 heard, 2 ask, 4 answer, 8 stock, 16 reachable)
//	           [ statement ] [ ask ] [ answer ] recall:u { target } settled:u { target asked:u }
//	           [ from:s taken:u empty:u { target } unsettled:u { target } ] [ reachable:u { name:s } ]
//	statement  from:s epoch:u number:u heardEpoch:u heard:u taken:u lostAt:u
//	           conditions:u { target terms:16 bytes flags:u(1 capped, 2 lost) until:u }
//	ask        from:s epoch:u number:u wants:u { target limit:u used:u last:u(0|1) }
//	answer     from:s of:u epoch:u number:u refused:u(0|1) sum:u given:u { target units:u }
//
//	regions    self:s epoch:u lostAt:u said:u
//	           peers:u { name:s removed:u statement epoch:u answer accepted:u unknown:u
//	                     past:u { target at:u } [ unreachable:u(0|1) ] }              before the domains
//	sharing    refuseAtEnd:u(0|1) regions:u { name:s weight:u } flags:u(1 gone, 2 unsure, 4 lost) number:u until:u now:u { terms } later:u { terms }
//	terms      max:u plans:u { name:s max:u } regions:u { name:s weight:u }
//	shares     elsewhere:u moves:u { region:s units:u(zigzag) } had:u asked:u flags:u(1 open, 2 last, 4 empty) [ empty:u { name:s } ]
//
// If a rule has the shared flag, sharing precedes its counters, and shares follows each of its windows.
// Feature level 7 added stock, reachable, unreachable and empty.

// MaxRegionBytes is the maximum length of a region's name.
const MaxRegionBytes = 64

const (
	partHeard     = 1
	partAsk       = 2
	partResponse  = 4
	partStock     = 8
	partReachable = 16

	sharingGone   = 1
	sharingUnsure = 2
	sharingLost   = 4
)

// Append appends the entry's encoding.
func (e *RegionEntry) Append(b []byte) []byte {
	b = appendNames(wire.AppendString(b, e.Self), e.Linked)
	b = wire.AppendString(b, e.Remove)
	b = wire.AppendUints(b, bit(e.Heard != nil)*partHeard|bit(e.Ask != nil)*partAsk|bit(e.Response != nil)*partResponse|
		bit(e.Stock != nil)*partStock|bit(e.Reachable != nil)*partReachable)
	if e.Heard != nil {
		b = e.Heard.append(b)
	}
	if a := e.Ask; a != nil {
		b = a.appendWants(wire.AppendUints(wire.AppendString(b, a.From), a.Epoch, a.Number))
	}
	if e.Response != nil {
		b = e.Response.append(b)
	}
	b = wire.AppendUints(appendTargets(b, e.Recall), uint64(len(e.Settled)))
	for _, one := range e.Settled {
		b = wire.AppendUints(one.Target.Append(b), uint64(one.Asked))
	}
	if e.Stock != nil {
		b = appendTargets(appendTargets(wire.AppendUints(wire.AppendString(b, e.Stock.From), e.Stock.Taken), e.Stock.Empty), e.Stock.Unsettled)
	}
	if e.Reachable != nil {
		b = appendNames(b, e.Reachable.Regions)
	}
	return b
}

func appendNames(b []byte, names []string) []byte {
	b = wire.AppendUints(b, uint64(len(names)))
	for _, name := range names {
		b = wire.AppendString(b, name)
	}
	return b
}

func (r reader) names(of string) []string {
	return wire.List(r.Reader, of, maxCount, func() string { return r.region(of, 1) })
}

func appendTargets(b []byte, list []Target) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, t := range list {
		b = t.Append(b)
	}
	return b
}

func (r reader) targets(of string) []Target {
	return wire.List(r.Reader, of, MaxWants, func() Target { return ReadTarget(r.Reader) })
}

func (r *TransferRequest) appendWants(b []byte) []byte {
	b = wire.AppendUints(b, uint64(len(r.Wants)))
	for i := range r.Wants {
		w := &r.Wants[i]
		b = wire.AppendUints(w.Target.Append(b), w.LimitValue, w.Used, bit(w.Last))
	}
	return b
}

// DecodeRegionEntry decodes the output of RegionEntry.Append.
func DecodeRegionEntry(b []byte) (*RegionEntry, error) {
	r := reader{wire.NewReader(b)}
	e := &RegionEntry{Self: r.region("self", 0), Linked: r.names("linked"), Remove: r.region("remove", 0)}
	parts := r.Uint("parts", 0, partHeard|partAsk|partResponse|partStock|partReachable)
	if parts&partHeard != 0 {
		st := r.statement()
		e.Heard = &st
	}
	if parts&partAsk != 0 {
		e.Ask = &TransferRequest{From: r.region("from", 1), Epoch: r.number("epoch"), Number: r.number("number"), Wants: wire.List(r.Reader, "wants", MaxWants, func() Want {
			return Want{Target: ReadTarget(r.Reader), LimitValue: r.number("limit"), Used: r.number("used"), Last: r.flag("last")}
		})}
	}
	if parts&partResponse != 0 {
		a := r.response()
		e.Response = &a
	}
	e.Recall = r.targets("recall")
	e.Settled = wire.List(r.Reader, "settled", MaxWants, func() Settled { return Settled{ReadTarget(r.Reader), r.time("asked")} })
	if parts&partStock != 0 {
		e.Stock = &Stock{r.region("from", 1), r.number("taken"), r.targets("empty"), r.targets("unsettled")}
	}
	if parts&partReachable != 0 {
		e.Reachable = &Reachability{r.names("reachable")}
	}
	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("an entry about regions: %w", err)
	}
	return e, nil
}

func (r reader) region(name string, least int) string { return r.String(name, least, MaxRegionBytes) }

func (st *Statement) append(b []byte) []byte {
	b = wire.AppendUints(wire.AppendString(b, st.From), st.Epoch, st.Number, st.HeardEpoch, st.Heard, st.Taken, uint64(st.LostAt), uint64(len(st.Limits)))
	for i := range st.Limits {
		c := &st.Limits[i]
		b = append(c.Limit.Append(b), c.Terms[:]...)
		b = wire.AppendUints(b, bit(c.Capped)|bit(c.Lost)<<1, uint64(c.Until))
	}
	return b
}

func (r reader) statement() Statement {
	return Statement{
		From: r.region("from", 0), Epoch: r.number("epoch"), Number: r.number("number"), HeardEpoch: r.number("heard epoch"), Heard: r.number("heard"), Taken: r.number("taken"),
		LostAt: r.time("lost at"), Limits: wire.List(r.Reader, "conditions", maxCount, func() Stated {
			one := Stated{Limit: ReadTarget(r.Reader), Terms: r.digest()}
			flags := r.Uint("flags", 0, 3)
			one.Capped, one.Lost, one.Until = flags&1 != 0, flags&2 != 0, r.time("until")
			return one
		}),
	}
}

func (r *TransferResponse) append(b []byte) []byte {
	b = wire.AppendUints(wire.AppendString(b, r.From), r.Of, r.Epoch, r.Number, bit(r.Rejected), r.Sum, uint64(len(r.Given)))
	for i := range r.Given {
		b = wire.AppendUints(r.Given[i].Target.Append(b), r.Given[i].Units)
	}
	return b
}

func (r reader) response() TransferResponse {
	return TransferResponse{
		From: r.region("from", 0), Of: r.number("of"), Epoch: r.number("epoch"), Number: r.number("number"), Rejected: r.flag("refused"), Sum: r.number("sum"),
		Given: wire.List(r.Reader, "given", MaxWants, func() Given {
			return Given{ReadTarget(r.Reader), r.Uint("units", 1, math.MaxInt64)}
		}),
	}
}

func (r *regions) append(b []byte, v Version) []byte {
	b = wire.AppendUints(wire.AppendString(b, r.self), r.epoch, uint64(r.lostAt), r.said, uint64(len(r.peers)))
	for _, name := range slices.Sorted(maps.Keys(r.peers)) {
		p := r.peers[name]
		b = p.heard.append(wire.AppendUints(wire.AppendString(b, name), p.removed))
		b = wire.AppendUints(p.response.append(wire.AppendUints(b, p.epoch)), p.accepted, uint64(p.unknown), uint64(len(p.past)))
		for _, one := range p.past {
			b = wire.AppendUints(one.limit.Append(b), uint64(one.at))
		}
		if v >= VersionCaps {
			b = wire.AppendUints(b, bit(p.unreachable))
		}
	}
	return b
}

func (r reader) regions(g *regions, v Version) {
	g.self, g.epoch, g.lostAt, g.said = r.region("self", 0), r.number("epoch"), r.time("lost at"), r.number("said")
	last := ""
	for i := range r.Uint("number of peers", 0, maxCount) {
		name := r.region("peer", 1)
		if r.Err() != nil {
			return
		}
		if i > 0 && name <= last {
			r.Fail("region %q does not come after %q", name, last)
			return
		}
		last = name
		g.peers[name] = &remoteRegion{removed: r.number("removed"), heard: r.statement(), epoch: r.number("epoch"), response: r.response(), accepted: r.number("accepted"), unknown: r.time("unknown"),
			past: wire.List(r.Reader, "past", maxCount, func() past { return past{ReadTarget(r.Reader), r.time("at")} })}
		g.peers[name].unreachable = v >= VersionCaps && r.flag("unreachable")
	}
}

func appendShares(b []byte, list []RegionShare) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, one := range list {
		b = wire.AppendUints(wire.AppendString(b, one.Name), uint64(one.Weight))
	}
	return b
}

func (r reader) shares(least uint64) []RegionShare {
	list := wire.List(r.Reader, "regions", MaxRegions, func() RegionShare {
		return RegionShare{r.region("region", 1), uint32(r.Uint("weight", 1, MaxWeight))}
	})
	if uint64(len(list)) < least {
		r.Fail("a shared limit without regions")
	}
	return list
}

func appendTerms(b []byte, list []Terms) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, t := range list {
		b = t.append(b)
	}
	return b
}

func (r reader) terms() []Terms {
	return wire.List(r.Reader, "terms", maxTerms, func() Terms {
		return Terms{r.number("max"), r.plans(), r.shares(1)}
	})
}

func (sh *sharing) append(b []byte, limit *Limit) []byte {
	b = appendShares(wire.AppendUints(b, bit(limit.RejectAtEnd)), limit.Regions)
	b = wire.AppendUints(b, bit(sh.gone)*sharingGone|bit(sh.unsure)*sharingUnsure|bit(sh.lost)*sharingLost, sh.number, uint64(sh.until))
	return appendTerms(appendTerms(b, sh.now), sh.later)
}

func (r reader) sharing(limit *Limit) *sharing {
	limit.RejectAtEnd, limit.Regions = r.flag("refuse at end"), r.shares(1)
	flags := r.Uint("flags", 0, sharingGone|sharingUnsure|sharingLost)
	return &sharing{gone: flags&sharingGone != 0, unsure: flags&sharingUnsure != 0, lost: flags&sharingLost != 0, number: r.number("number"), until: r.time("until"), now: r.terms(), later: r.terms()}
}

func (w *window) appendShares(b []byte) []byte {
	b = wire.AppendUints(b, w.elsewhere, uint64(len(w.moves)))
	for _, m := range w.moves {
		b = wire.AppendUints(wire.AppendString(b, m.region), wire.Zigzag(m.units))
	}
	b = wire.AppendUints(b, w.had, uint64(w.asked), bit(w.open)|bit(w.last)<<1|bit(len(w.empty) > 0)<<2)
	if len(w.empty) > 0 {
		b = appendNames(b, w.empty)
	}
	return b
}

func (r reader) windowShares(w *window) {
	w.elsewhere = r.number("elsewhere")
	w.moves = wire.List(r.Reader, "moves", maxCount, func() move { return move{r.region("region", 1), wire.Unzigzag(r.number("units"))} })
	w.had, w.asked = r.number("had"), r.time("asked")
	flags := r.Uint("flags", 0, 7)
	w.open, w.last = flags&1 != 0, flags&2 != 0
	if flags&4 == 0 {
		return
	}
	w.empty = r.names("empty")
	if len(w.empty) == 0 || !slices.IsSorted(w.empty) {
		r.Fail("the list of empty regions is empty or not sorted")
	}
}
