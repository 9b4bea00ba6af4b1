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
//	entry      self:s linked:u { name:s } remove:s parts:u(1 heard, 2 ask, 4 response, 8 stock, 16 reachable)
//	           [ statement ] [ ask ] [ response ] recall:u { target } settled:u { target asked:u }
//	           [ from:s taken:u empty:u { target } unsettled:u { target } ] [ reachable:u { name:s } ]
//	statement  from:s epoch:u number:u heardEpoch:u heard:u taken:u lostAt:u
//	           limits:u { target terms:16 bytes flags:u(1 capped, 2 lost) until:u }
//	ask        from:s epoch:u number:u wants:u { target limit:u used:u last:u(0|1) }
//	response   from:s responderEpoch:u epoch:u number:u rejected:u(0|1) sum:u given:u { target units:u }
//
//	regions    self:s epoch:u lostAt:u statementNumber:u
//	           peers:u { name:s removed:u statement epoch:u response accepted:u lostBeforeContact:u
//	                     past:u { target at:u } [ unreachable:u(0|1) ] }              before the owners
//	sharing    rejectAtEnd:u(0|1) regions:u { name:s weight:u } flags:u(1 undeployed, 2 unsure, 4 lost) number:u until:u
//	           current:u { terms } later:u { terms }
//	terms      max:u plans:u { name:s max:u } regions:u { name:s weight:u }
//	shares     elsewhere:u moves:u { region:s units:u(zigzag) } freeAfterTransfer:u askedAt:u
//	           flags:u(1 pending, 2 ranOut, 4 empty) [ empty:u { name:s } ]
//
// If a rule has the shared flag, sharing precedes its counters, and shares follows each of its windows.
// Feature level 7 added stock, reachable, unreachable and empty.

// MaxRegionBytes is the maximum length of a region's name.
const MaxRegionBytes = 64

// Flags for the parts of an entry.
const (
	partHeard = 1 << iota
	partAsk
	partResponse
	partStock
	partReachable
)

// Flags of a limit in a statement.
const (
	statedCapped = 1 << iota
	statedLost
)

// Flags of a rule's sharing.
const (
	sharingUndeployed = 1 << iota
	sharingUnsure
	sharingLost
)

// Flags of a window's shares.
const (
	sharesPending = 1 << iota
	sharesRanOut
	sharesEmpty
)

// Append appends the entry's encoding.
func (e *RegionEntry) Append(b []byte) []byte {
	b = appendNames(wire.AppendString(b, e.Self), e.Linked)
	b = wire.AppendString(b, e.Remove)

	parts := flagIf(e.Heard != nil, partHeard) |
		flagIf(e.Ask != nil, partAsk) |
		flagIf(e.Response != nil, partResponse) |
		flagIf(e.Stock != nil, partStock) |
		flagIf(e.Reachable != nil, partReachable)
	b = wire.AppendUints(b, parts)
	if e.Heard != nil {
		b = e.Heard.append(b)
	}
	if e.Ask != nil {
		b = wire.AppendString(b, e.Ask.From)
		b = wire.AppendUints(b, e.Ask.Epoch, e.Ask.Number)
		b = e.Ask.appendWants(b)
	}
	if e.Response != nil {
		b = e.Response.append(b)
	}

	b = wire.AppendUints(appendTargets(b, e.Recall), uint64(len(e.Settled)))
	for _, settled := range e.Settled {
		b = wire.AppendUints(settled.Target.Append(b), uint64(settled.Asked))
	}

	if e.Stock != nil {
		b = wire.AppendString(b, e.Stock.From)
		b = wire.AppendUints(b, e.Stock.Taken)
		b = appendTargets(b, e.Stock.Empty)
		b = appendTargets(b, e.Stock.Unsettled)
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

func (r reader) names(field string) []string {
	return wire.List(r.Reader, field, maxCount, func() string { return r.region(field, 1) })
}

func appendTargets(b []byte, list []Target) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, t := range list {
		b = t.Append(b)
	}
	return b
}

func (r reader) targets(field string) []Target {
	return wire.List(r.Reader, field, MaxWants, func() Target { return ReadTarget(r.Reader) })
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
		e.Ask = &TransferRequest{
			From:   r.region("from", 1),
			Epoch:  r.number("epoch"),
			Number: r.number("number"),
			Wants: wire.List(r.Reader, "wants", MaxWants, func() Want {
				return Want{
					Target:     ReadTarget(r.Reader),
					LimitValue: r.number("limit"),
					Used:       r.number("used"),
					Last:       r.flag("last"),
				}
			}),
		}
	}
	if parts&partResponse != 0 {
		response := r.response()
		e.Response = &response
	}

	e.Recall = r.targets("recall")
	e.Settled = wire.List(r.Reader, "settled", MaxWants, func() Settled {
		return Settled{ReadTarget(r.Reader), r.time("asked")}
	})

	if parts&partStock != 0 {
		e.Stock = &Stock{
			From:      r.region("from", 1),
			Taken:     r.number("taken"),
			Empty:     r.targets("empty"),
			Unsettled: r.targets("unsettled"),
		}
	}
	if parts&partReachable != 0 {
		e.Reachable = &Reachability{r.names("reachable")}
	}

	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("an entry about regions: %w", err)
	}
	return e, nil
}

func (r reader) region(name string, minBytes int) string {
	return r.String(name, minBytes, MaxRegionBytes)
}

func (st *Statement) append(b []byte) []byte {
	b = wire.AppendString(b, st.From)
	b = wire.AppendUints(b, st.Epoch, st.Number, st.HeardEpoch, st.Heard, st.Taken, uint64(st.LostAt))

	b = wire.AppendUints(b, uint64(len(st.Limits)))
	for i := range st.Limits {
		stated := &st.Limits[i]
		b = append(stated.Limit.Append(b), stated.Terms[:]...)
		flags := flagIf(stated.Capped, statedCapped) | flagIf(stated.Lost, statedLost)
		b = wire.AppendUints(b, flags, uint64(stated.Until))
	}
	return b
}

func (r reader) statement() Statement {
	return Statement{
		From:       r.region("from", 0),
		Epoch:      r.number("epoch"),
		Number:     r.number("number"),
		HeardEpoch: r.number("heard epoch"),
		Heard:      r.number("heard"),
		Taken:      r.number("taken"),
		LostAt:     r.time("lost at"),
		Limits: wire.List(r.Reader, "conditions", maxCount, func() StatedLimit {
			stated := StatedLimit{Limit: ReadTarget(r.Reader), Terms: r.digest()}
			flags := r.Uint("flags", 0, statedCapped|statedLost)
			stated.Capped = flags&statedCapped != 0
			stated.Lost = flags&statedLost != 0
			stated.Until = r.time("until")
			return stated
		}),
	}
}

func (r *TransferResponse) append(b []byte) []byte {
	b = wire.AppendUints(wire.AppendString(b, r.From), r.ResponderEpoch, r.Epoch, r.Number, bit(r.Rejected), r.Sum, uint64(len(r.Given)))
	for i := range r.Given {
		b = wire.AppendUints(r.Given[i].Target.Append(b), r.Given[i].Units)
	}
	return b
}

func (r reader) response() TransferResponse {
	return TransferResponse{
		From:           r.region("from", 0),
		ResponderEpoch: r.number("of"),
		Epoch:          r.number("epoch"),
		Number:         r.number("number"),
		Rejected:       r.flag("refused"),
		Sum:            r.number("sum"),
		Given: wire.List(r.Reader, "given", MaxWants, func() Given {
			return Given{ReadTarget(r.Reader), r.Uint("units", 1, math.MaxInt64)}
		}),
	}
}

func (r *regions) append(b []byte, v Version) []byte {
	b = wire.AppendUints(wire.AppendString(b, r.self), r.epoch, uint64(r.lostAt), r.statementNumber, uint64(len(r.peers)))
	for _, name := range slices.Sorted(maps.Keys(r.peers)) {
		p := r.peers[name]
		b = wire.AppendString(b, name)
		b = wire.AppendUints(b, p.removed)
		b = p.heard.append(b)
		b = wire.AppendUints(b, p.epoch)
		b = p.response.append(b)
		b = wire.AppendUints(b, p.accepted, uint64(p.lostBeforeContact), uint64(len(p.past)))
		for _, old := range p.past {
			b = wire.AppendUints(old.limit.Append(b), uint64(old.at))
		}
		if v >= VersionCaps {
			b = wire.AppendUints(b, bit(p.unreachable))
		}
	}
	return b
}

func (r reader) regions(local *regions, v Version) {
	local.self = r.region("self", 0)
	local.epoch = r.number("epoch")
	local.lostAt = r.time("lost at")
	local.statementNumber = r.number("said")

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

		local.peers[name] = &remoteRegion{
			removed:           r.number("removed"),
			heard:             r.statement(),
			epoch:             r.number("epoch"),
			response:          r.response(),
			accepted:          r.number("accepted"),
			lostBeforeContact: r.time("unknown"),
			past: wire.List(r.Reader, "past", maxCount, func() pastLimit {
				return pastLimit{ReadTarget(r.Reader), r.time("at")}
			}),
		}
		if v >= VersionCaps {
			local.peers[name].unreachable = r.flag("unreachable")
		}
	}
}

func appendShares(b []byte, list []RegionShare) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, region := range list {
		b = wire.AppendUints(wire.AppendString(b, region.Name), uint64(region.Weight))
	}
	return b
}

func (r reader) shares(minCount uint64) []RegionShare {
	list := wire.List(r.Reader, "regions", MaxRegions, func() RegionShare {
		return RegionShare{r.region("region", 1), uint32(r.Uint("weight", 1, MaxWeight))}
	})
	if uint64(len(list)) < minCount {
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
	flags := flagIf(sh.undeployed, sharingUndeployed) | flagIf(sh.unsure, sharingUnsure) | flagIf(sh.lost, sharingLost)
	b = wire.AppendUints(b, flags, sh.number, uint64(sh.until))
	return appendTerms(appendTerms(b, sh.current), sh.later)
}

func (r reader) sharing(limit *Limit) *sharing {
	limit.RejectAtEnd = r.flag("refuse at end")
	limit.Regions = r.shares(1)
	flags := r.Uint("flags", 0, sharingUndeployed|sharingUnsure|sharingLost)
	return &sharing{
		undeployed: flags&sharingUndeployed != 0,
		unsure:     flags&sharingUnsure != 0,
		lost:       flags&sharingLost != 0,
		number:     r.number("number"),
		until:      r.time("until"),
		current:    r.terms(),
		later:      r.terms(),
	}
}

func (w *window) appendShares(b []byte) []byte {
	b = wire.AppendUints(b, w.elsewhere, uint64(len(w.moves)))
	for _, m := range w.moves {
		b = wire.AppendUints(wire.AppendString(b, m.region), wire.Zigzag(m.units))
	}

	flags := flagIf(w.transferPending, sharesPending) |
		flagIf(w.ranOut, sharesRanOut) |
		flagIf(len(w.emptyRegions) > 0, sharesEmpty)
	b = wire.AppendUints(b, w.freeAfterTransfer, uint64(w.askedAt), flags)
	if len(w.emptyRegions) > 0 {
		b = appendNames(b, w.emptyRegions)
	}
	return b
}

func (r reader) windowShares(w *window) {
	w.elsewhere = r.number("elsewhere")
	w.moves = wire.List(r.Reader, "moves", maxCount, func() move {
		return move{r.region("region", 1), wire.Unzigzag(r.number("units"))}
	})
	w.freeAfterTransfer = r.number("had")
	w.askedAt = r.time("asked")

	flags := r.Uint("flags", 0, sharesPending|sharesRanOut|sharesEmpty)
	w.transferPending = flags&sharesPending != 0
	w.ranOut = flags&sharesRanOut != 0
	if flags&sharesEmpty == 0 {
		return
	}

	w.emptyRegions = r.names("empty")
	if len(w.emptyRegions) == 0 || !slices.IsSorted(w.emptyRegions) {
		r.Fail("the list of empty regions is empty or not sorted")
	}
}
