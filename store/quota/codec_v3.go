package quota

import (
	"fmt"
	"math"

	"github.com/tollgate/tollgate/store/wire"
)

// From feature level 3 on, batches and results use these encodings, in the notation of codec.go.
// An id is rule<<1|caller:u, followed by 16 bytes if caller is 1.
//
//	batch   0:byte node:s incarnation:u seq:u
//	        returns:u { id window:u n:u }
//	        settles:u { id window:u reserved:u back:u over:u }
//	        reports:u { id window:u spent:u back:u reserved:u want:u flags:u(1 renew, 2 common, 4 next, 8 paced,
//	                    16 dollars) [ debt:u ] }
//	        takes:u   { items:u { id, its rule as the distance from the one before; limit:u } n:u units:u
//	                    flags:u(1 reserve, 2 recall, 4 singles, 8 provisional, 16 conditional)
//	                    [ singles:u ] [ conditional:u ] }
//	        charges:u { id n:u limit:u }
//	        signatures:u  { api:s 16 bytes at:u }
//	        [ corrections:u { id window:u served:u(zigzag) waits:u(zigzag) }          not written if both are empty
//	          [ bulk reports ] ]                                                      not written if empty
//	result  kind:u(2, 1 stale, 4 bulk grants, 8 bulk windows, 16 usage) now:u
//	        decisions:u { decided:u admitted:u flags:u(1 superseded, 2 byCaller, 4 held, 8 awaitsRegions,
//	                      16 unreachable, 32 insufficient) retryAfter:u
//	                      taken:u { window:u endsIn:u max:u left:u } }
//	        grants:u    { units:u leaseMillis:u window:u endsIn:u max:u phase:u(+4 with debt, +8 with added)
//	                      [ debt:u ] [ added:u ] }
//	        signatures:u    { result:u }
//	        [ bulk grants [ bulk windows ] ] [ used:u for each taken and grant ]
//
// Feature level 6 added the corrections and the common, next, recall and held flags. Feature level 7 added
// singles, provisional, debts and the bulk lists (see bulk_codec.go), and level 8 conditional and the bulk windows.
// Level 9 added the dollars flag and a grant's added units.
//
// The first byte identifies the version. In feature level 1, a batch begins with the length of a name, which is
// never 0, and a result begins with 0 or 1.

// batchV3 is the first byte of a batch.
const batchV3 = 0

// idHasCaller is the lowest bit of an id.
const idHasCaller = 1

// Flags of a report.
const (
	reportRenew = 1 << iota
	reportCommon
	reportNext
	reportPaced
	reportDollars
)

// Flags of a take.
const (
	takeReserve = 1 << iota
	takeRecall
	takeSingles
	takeProvisional
	takeConditional
)

// Flags in a result's kind.
const (
	resultStale = 1 << iota
	resultV3
	resultBulks
	resultWindows
	resultUsage
)

// Flags of a decision.
const (
	decisionSuperseded = 1 << iota
	decisionByCaller
	decisionHeld
	// These flags were added at feature level 7.
	decisionAwaitsRegions
	decisionUnreachable
	decisionInsufficient

	allDecisionFlags = 1<<iota - 1
)

// Flags above the two bits of a grant's phase.
const (
	grantDebt = 4 << iota
	grantAdded
)

func appendID(b []byte, id ID, last uint64) []byte {
	hasCaller := id.Caller != Digest{}
	b = wire.AppendUints(b, (id.Rule-last)<<1|flagIf(hasCaller, idHasCaller))
	if hasCaller {
		b = append(b, id.Caller[:]...)
	}
	return b
}

// maxRule is the largest rule ID. It leaves room for the shift in appendID.
const maxRule = math.MaxUint64 >> 2

// id decodes an ID whose rule is stored as a delta from the previous rule ID, last.
func (r reader) id(last, minDelta uint64) ID {
	n := r.Uint("rule", minDelta<<1, maxRule<<1|idHasCaller)
	id := ID{Rule: last + n>>1}
	if n&idHasCaller != 0 {
		id.Caller = r.digest()
		if id.Caller == (Digest{}) {
			r.Fail("a caller without a digest")
		}
	}
	return id
}

func (r reader) digest() (d Digest) {
	copy(d[:], r.Fixed("digest", len(d)))
	return d
}

func (r reader) flag(name string) bool { return r.Uint(name, 0, 1) == 1 }

func (b *Batch) appendV3(buf []byte) []byte {
	buf = append(buf, batchV3)
	buf = wire.AppendString(buf, b.Node)
	buf = wire.AppendUints(buf, b.Incarnation, b.Seq, uint64(len(b.Returns)))
	for _, r := range b.Returns {
		buf = wire.AppendUints(appendID(buf, r.Counter, 0), uint64(r.Window), r.N)
	}

	buf = wire.AppendUints(buf, uint64(len(b.Settles)))
	for _, r := range b.Settles {
		buf = wire.AppendUints(appendID(buf, r.Counter, 0), uint64(r.Window), r.Reserved, r.Back, r.Over)
	}

	buf = wire.AppendUints(buf, uint64(len(b.Reports)))
	for _, r := range b.Reports {
		flags := flagIf(r.Renew, reportRenew) |
			flagIf(r.Common, reportCommon) |
			flagIf(r.Next, reportNext) |
			flagIf(r.Paced, reportPaced) |
			flagIf(r.Dollars, reportDollars)
		buf = appendID(buf, r.Counter, 0)
		buf = wire.AppendUints(buf, uint64(r.Window), r.Spent, r.Back, r.Reserved, uint64(r.Want), flags)
		if r.Paced {
			buf = wire.AppendUints(buf, uint64(r.Debt))
		}
	}

	buf = wire.AppendUints(buf, uint64(len(b.Takes)))
	for _, t := range b.Takes {
		buf = wire.AppendUints(buf, uint64(len(t.Items)))
		last := uint64(0)
		for _, item := range t.Items {
			buf = wire.AppendUints(appendID(buf, item.ID, last), item.LimitValue)
			last = item.ID.Rule
		}

		flags := flagIf(t.Reserve, takeReserve) |
			flagIf(t.Recall, takeRecall) |
			flagIf(t.Singles != 0, takeSingles) |
			flagIf(t.Provisional, takeProvisional) |
			flagIf(t.Conditional != 0, takeConditional)
		buf = wire.AppendUints(buf, uint64(t.N), uint64(t.Units), flags)
		if t.Singles != 0 {
			buf = wire.AppendUints(buf, t.Singles)
		}
		if t.Conditional != 0 {
			buf = wire.AppendUints(buf, t.Conditional)
		}
	}

	buf = wire.AppendUints(buf, uint64(len(b.Charges)))
	for _, c := range b.Charges {
		buf = wire.AppendUints(appendID(buf, c.Counter, 0), c.N, c.LimitValue)
	}

	buf = wire.AppendUints(buf, uint64(len(b.Signatures)))
	for _, c := range b.Signatures {
		buf = append(wire.AppendString(buf, c.API), c.Digest[:]...)
		buf = wire.AppendUints(buf, uint64(c.At))
	}

	if len(b.Corrections)+len(b.Bulks) == 0 {
		return buf
	}
	buf = wire.AppendUints(buf, uint64(len(b.Corrections)))
	for _, r := range b.Corrections {
		buf = wire.AppendUints(appendID(buf, r.Counter, 0), uint64(r.Window), wire.Zigzag(r.Served), wire.Zigzag(r.Waits))
	}

	if len(b.Bulks) == 0 {
		return buf
	}
	return appendBulkReports(buf, b.Bulks)
}

// units decodes one item's number of units.
func (r reader) units(name string, minimum uint64) uint64 {
	return r.Uint(name, minimum, MaxRequests*MaxUnits)
}

// limitValue decodes Item.LimitValue.
func (r reader) limitValue(latest Version) uint64 {
	if latest < VersionCaps {
		return r.units("limit", 0)
	}
	return r.Uint("limit", 0, 1<<(2*burstBits)-1)
}

func (r reader) batchV3(latest Version) *Batch {
	var items slab[Item]
	batch := &Batch{
		Version:     VersionCallers,
		Node:        r.String("node", 1, maxNodeBytes),
		Incarnation: r.number("incarnation"),
		Seq:         r.Uint("seq", 1, 1<<63),
		Returns: wire.List(r.Reader, "returns", MaxBatchItems, func() Return {
			return Return{r.id(0, 0), r.time("window"), r.units("units", 1)}
		}),
		Settles: wire.List(r.Reader, "settles", MaxBatchItems, func() Settle {
			return Settle{
				Counter:  r.id(0, 0),
				Window:   r.time("window"),
				Reserved: r.units("reserved", 0),
				Back:     r.units("back", 0),
				Over:     r.units("over", 0),
			}
		}),
		Reports: wire.List(r.Reader, "reports", MaxBatchItems, func() Report { return r.reportV3(latest) }),
		Takes:   wire.List(r.Reader, "takes", MaxBatchItems, func() Take { return r.takeV3(&items, latest) }),
		Charges: wire.List(r.Reader, "charges", MaxBatchItems, func() Charge {
			return Charge{r.id(0, 0), r.units("units", 1), r.limitValue(latest)}
		}),
		Signatures: wire.List(r.Reader, "claims", MaxBatchItems, func() SignatureUse {
			return SignatureUse{r.String("domain", 1, maxOwnerBytes), r.digest(), r.time("at")}
		}),
	}

	if latest >= VersionCommonLeases && r.Left() {
		batch.Corrections = wire.List(r.Reader, "corrections", MaxBatchItems, func() Correction {
			return Correction{
				Counter: r.id(0, 0),
				Window:  r.time("window"),
				Served:  wire.Unzigzag(r.units("served", 0)),
				Waits:   wire.Unzigzag(r.units("waits", 0)),
			}
		})
		if latest >= VersionCaps && r.Left() {
			batch.Bulks = r.bulkReports(latest)
			if len(batch.Bulks) == 0 {
				r.Fail("an empty list of bulk reports")
			}
		} else if len(batch.Corrections) == 0 {
			r.Fail("an empty list of corrections")
		}
	}
	return batch
}

func (r reader) reportV3(latest Version) Report {
	report := Report{
		Counter:  r.id(0, 0),
		Window:   r.time("window"),
		Spent:    r.number("spent"),
		Back:     r.number("back"),
		Reserved: r.number("reserved"),
		Want:     uint32(r.Uint("want", 0, math.MaxUint32)),
	}

	known := reportRenew |
		flagIf(latest >= VersionCommonLeases, reportCommon|reportNext) |
		flagIf(latest >= VersionCaps, reportPaced) |
		flagIf(latest >= VersionRefunds, reportDollars)
	flags := r.Uint("flags", 0, known)
	report.Renew = flags&reportRenew != 0
	report.Common = flags&reportCommon != 0
	report.Next = flags&reportNext != 0
	report.Paced = flags&reportPaced != 0
	report.Dollars = flags&reportDollars != 0

	if report.Paced {
		report.Debt = r.time("debt")
	}
	return report
}

func (r reader) takeV3(items *slab[Item], latest Version) Take {
	n := int(r.Uint("number of counters", 1, MaxCounters))
	t := Take{Items: items.take(n)[:0]}
	last := uint64(0)
	for range n {
		item := Item{r.id(last, 1), r.limitValue(latest)}
		if item.ID.Rule > maxRule || item.ID.Rule < last {
			r.Fail("a rule beyond %d", uint64(maxRule))
		}
		last = item.ID.Rule
		t.Items = append(t.Items, item)
	}

	t.N = uint32(r.Uint("calls", 1, MaxRequests))
	t.Units = uint32(r.Uint("units", 1, MaxUnits))

	known := takeReserve |
		flagIf(latest >= VersionCommonLeases, takeRecall) |
		flagIf(latest >= VersionCaps, takeSingles|takeProvisional) |
		flagIf(latest >= VersionBudgets, takeConditional)
	flags := r.Uint("flags", 0, known)
	t.Reserve = flags&takeReserve != 0
	t.Recall = flags&takeRecall != 0
	t.Provisional = flags&takeProvisional != 0

	if flags&takeSingles != 0 {
		t.Singles = r.Uint("singles", 1, 1<<n-1)
	}
	if flags&takeConditional != 0 {
		t.Conditional = r.Uint("conditional", 1, 1<<n-1)
	}
	return t
}

// usage yields the result's Used fields, which are encoded last unless all of them are 0.
func (res *Result) usage(yield func(*uint64) bool) {
	for _, d := range res.Decisions {
		for i := range d.Taken {
			if !yield(&d.Taken[i].Used) {
				return
			}
		}
	}
	for i := range res.Grants {
		if !yield(&res.Grants[i].Used) {
			return
		}
	}
}

func (res *Result) hasUsage() bool {
	for used := range res.usage {
		if *used > 0 {
			return true
		}
	}
	return false
}

func (res Result) appendV3(b []byte) []byte {
	hasUsage := res.hasUsage()
	kind := resultV3 |
		flagIf(res.Stale, resultStale) |
		flagIf(len(res.Bulks) > 0, resultBulks) |
		flagIf(len(res.BulkWindows) > 0, resultWindows) |
		flagIf(hasUsage, resultUsage)
	b = wire.AppendUints(b, kind, uint64(res.Now))

	b = wire.AppendUints(b, uint64(len(res.Decisions)))
	for _, d := range res.Decisions {
		flags := flagIf(d.Superseded, decisionSuperseded) |
			flagIf(d.ByCaller, decisionByCaller) |
			flagIf(d.Held, decisionHeld) |
			flagIf(d.AwaitsRegions, decisionAwaitsRegions) |
			flagIf(d.Unreachable, decisionUnreachable) |
			flagIf(d.Insufficient, decisionInsufficient)
		b = wire.AppendUints(b, uint64(d.Decided), uint64(d.Admitted), flags, uint64(d.RetryAfter), uint64(len(d.Taken)))
		for _, t := range d.Taken {
			b = wire.AppendUints(b, uint64(t.Window), uint64(t.EndsIn), t.Max, t.Left)
		}
	}

	b = wire.AppendUints(b, uint64(len(res.Grants)))
	for _, g := range res.Grants {
		phase := uint64(g.Phase) | flagIf(g.Debt != 0, grantDebt) | flagIf(g.Added != 0, grantAdded)
		b = wire.AppendUints(b, g.Units, uint64(g.LeaseMillis), uint64(g.Window), uint64(g.EndsIn), g.Max, phase)
		if g.Debt != 0 {
			b = wire.AppendUints(b, uint64(g.Debt))
		}
		if g.Added != 0 {
			b = wire.AppendUints(b, g.Added)
		}
	}

	b = wire.AppendUints(b, uint64(len(res.Signatures)))
	for _, c := range res.Signatures {
		b = wire.AppendUints(b, uint64(c))
	}

	if len(res.Bulks) > 0 {
		b = appendBulkWindows(appendBulkGrants(b, res.Bulks), res.BulkWindows)
	}
	if hasUsage {
		for used := range res.usage {
			b = wire.AppendUints(b, *used)
		}
	}
	return b
}

func (r reader) resultV3(stale bool) Result {
	var taken slab[Taken]
	return Result{
		Version:   VersionCallers,
		Stale:     stale,
		Now:       r.time("now"),
		Decisions: wire.List(r.Reader, "decisions", MaxBatchItems, func() Decision { return r.decisionV3(&taken) }),
		Grants:    wire.List(r.Reader, "grants", MaxBatchItems, r.grantV3),
		Signatures: wire.List(r.Reader, "claims", MaxBatchItems, func() SignatureResult {
			return SignatureResult(r.Uint("claim", 0, uint64(SignatureSuperseded)))
		}),
	}
}

func (r reader) decisionV3(taken *slab[Taken]) Decision {
	d := Decision{
		Decided:  uint32(r.Uint("decided", 0, MaxRequests)),
		Admitted: uint32(r.Uint("admitted", 0, MaxRequests)),
	}

	flags := r.Uint("flags", 0, allDecisionFlags)
	d.Superseded = flags&decisionSuperseded != 0
	d.ByCaller = flags&decisionByCaller != 0
	d.Held = flags&decisionHeld != 0
	d.AwaitsRegions = flags&decisionAwaitsRegions != 0
	d.Unreachable = flags&decisionUnreachable != 0
	d.Insufficient = flags&decisionInsufficient != 0

	d.RetryAfter = r.time("retry after")
	d.Taken = taken.take(int(r.Uint("number of counters", 0, MaxCounters)))
	for i := range d.Taken {
		d.Taken[i] = Taken{
			Window: r.time("window"),
			EndsIn: r.time("ends in"),
			Max:    r.number("max"),
			Left:   r.number("left"),
		}
	}
	return d
}

func (r reader) grantV3() Grant {
	g := Grant{
		Units:       r.number("units"),
		LeaseMillis: r.time("lease"),
		Window:      r.time("window"),
		EndsIn:      r.time("ends in"),
		Max:         r.number("max"),
	}

	phase := r.Uint("phase", 0, grantAdded|grantDebt|uint64(Exhausted))
	g.Phase = Phase(phase &^ (grantDebt | grantAdded))
	if phase&grantDebt != 0 {
		g.Debt = int64(r.Uint("debt", 1, math.MaxInt64))
	}
	if phase&grantAdded != 0 {
		g.Added = r.Uint("added", 1, g.Max)
	}
	return g
}

// errVersion returns the error for a batch that is too new for its log entry.
func errVersion(v Version) error { return fmt.Errorf("quota batch of version %d", v) }

// slab allocates many short slices from one larger allocation.
type slab[T any] struct {
	free []T
	room int // size of the next allocation, in elements
}

// Bounds on the size of a slab's allocations, in elements.
const (
	minSlab = 8
	maxSlab = 128
)

// take returns a zeroed slice of length n, or nil if n is 0.
func (s *slab[T]) take(n int) []T {
	if n == 0 {
		return nil
	}

	if n > len(s.free) {
		s.room = max(s.room, n, minSlab)
		s.free = make([]T, s.room)
		s.room = min(2*s.room, maxSlab)
	}

	list := s.free[:n:n]
	s.free = s.free[n:]
	return list
}
