package quota

import (
	"fmt"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/wire"
)

// Encodings consist of uvarints (u) and length-prefixed strings (s). Feature level 1 uses these:
//
//	batch   node:s incarnation:u seq:u
//	        returns:u { counter:u window:u n:u }
//	        reports:u { counter:u window:u spent:u back:u want:u renew:u(0|1) }
//	        takes:u   { counters:u { counter:u, as its distance from the one before } n:u }
//	        charges:u { counter:u n:u }
//	result  stale:u(0|1) now:u
//	        decisions:u { decided:u admitted:u retryAfter:u windows:u { window:u } }
//	        grants:u    { units:u leaseMillis:u window:u endsIn:u phase:u }

// reader decodes this package's encodings.
type reader struct{ *wire.Reader }

func (r reader) number(name string) uint64 { return r.Uint(name, 0, math.MaxUint64) }

func (r reader) time(name string) int64 { return int64(r.Uint(name, 0, math.MaxInt64)) }

// Append appends the batch, encoded according to b.Version.
func (b *Batch) Append(buf []byte) []byte {
	if b.Version >= VersionCallers {
		return b.appendV3(buf)
	}

	buf = wire.AppendString(buf, b.Node)
	buf = wire.AppendUints(buf, b.Incarnation, b.Seq, uint64(len(b.Returns)))
	for _, r := range b.Returns {
		buf = wire.AppendUints(buf, r.Counter.Rule, uint64(r.Window), r.N)
	}

	buf = wire.AppendUints(buf, uint64(len(b.Reports)))
	for _, r := range b.Reports {
		buf = wire.AppendUints(buf, r.Counter.Rule, uint64(r.Window), r.Spent, r.Back, uint64(r.Want), bit(r.Renew))
	}

	buf = wire.AppendUints(buf, uint64(len(b.Takes)))
	for _, t := range b.Takes {
		buf = wire.AppendUints(buf, uint64(len(t.Items)))
		last := uint64(0)
		for _, item := range t.Items {
			buf = wire.AppendUints(buf, item.ID.Rule-last)
			last = item.ID.Rule
		}
		buf = wire.AppendUints(buf, uint64(t.N))
	}

	buf = wire.AppendUints(buf, uint64(len(b.Charges)))
	for _, c := range b.Charges {
		buf = wire.AppendUints(buf, c.Counter.Rule, c.N)
	}
	return buf
}

// DecodeBatch decodes the output of Batch.Append. The latest argument is the highest version to accept. It
// rejects batches that are truncated, have trailing bytes or exceed the size limits.
func DecodeBatch(b []byte, latest Version) (*Batch, error) {
	return decodeBatch(b, wire.NewReader(b), latest)
}

// DecodeOldBatch is like DecodeBatch for log entries of feature level 1, whose varints may be longer than
// necessary.
func DecodeOldBatch(b []byte) (*Batch, error) {
	return decodeBatch(b, wire.NewOldReader(b), VersionInitial)
}

// BatchNode returns the sender of an encoded batch, or "" if it cannot be decoded.
func BatchNode(b []byte) string {
	r := wire.NewOldReader(b)
	_ = r.Next(batchV3)
	return r.String("node", 0, maxNodeBytes)
}

func decodeBatch(b []byte, src *wire.Reader, latest Version) (*Batch, error) {
	if len(b) > MaxBatchBytes {
		return nil, fmt.Errorf("quota batch of %d bytes: must be at most %d", len(b), MaxBatchBytes)
	}

	r := reader{src}
	var batch *Batch
	switch isV3 := r.Next(batchV3); {
	case isV3 && latest < VersionCallers:
		return nil, errVersion(VersionCallers)
	case isV3:
		batch = r.batchV3(latest)
	default:
		batch = r.batchV1()
	}

	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("quota batch: %w", err)
	}
	return batch, nil
}

func (r reader) batchV1() *Batch {
	return &Batch{
		Version:     VersionInitial,
		Node:        r.String("node", 1, maxNodeBytes),
		Incarnation: r.number("incarnation"),
		Seq:         r.Uint("seq", 1, 1<<63),
		Returns:     wire.List(r.Reader, "returns", MaxBatchItems, r.returnV1),
		Reports:     wire.List(r.Reader, "reports", MaxBatchItems, r.reportV1),
		Takes:       wire.List(r.Reader, "takes", MaxBatchItems, r.takeV1),
		Charges:     wire.List(r.Reader, "charges", MaxBatchItems, r.chargeV1),
	}
}

func (r reader) idV1(name string) ID { return ID{Rule: r.number(name)} }

func (r reader) returnV1() Return {
	return Return{r.idV1("counter"), r.time("window"), r.Uint("units", 1, MaxRequests)}
}

func (r reader) reportV1() Report {
	return Report{
		Counter: r.idV1("counter"),
		Window:  r.time("window"),
		Spent:   r.number("spent"),
		Back:    r.number("back"),
		Want:    uint32(r.Uint("want", 0, math.MaxUint32)),
		Renew:   r.flag("renew"),
	}
}

// takeV1 decodes a Take whose counters are delta-encoded. Each delta must be positive, because a repeated counter
// would be charged twice for one request.
func (r reader) takeV1() Take {
	n := r.Uint("number of counters", 1, MaxCounters)
	t := Take{Items: make([]Item, 0, n), Units: 1}
	last := uint64(0)
	for range n {
		last += r.Uint("distance of counters", 1, math.MaxUint64-last)
		t.Items = append(t.Items, Item{ID: ID{Rule: last}})
	}
	t.N = uint32(r.Uint("calls", 1, MaxRequests))
	return t
}

func (r reader) chargeV1() Charge {
	return Charge{Counter: r.idV1("counter"), N: r.Uint("calls", 1, MaxRequests)}
}

// Append appends the result, encoded according to res.Version.
func (res Result) Append(b []byte) []byte {
	if res.Version >= VersionCallers {
		return res.appendV3(b)
	}

	b = wire.AppendUints(b, bit(res.Stale), uint64(res.Now), uint64(len(res.Decisions)))
	for _, d := range res.Decisions {
		b = wire.AppendUints(b, uint64(d.Decided), uint64(d.Admitted), uint64(d.RetryAfter), uint64(len(d.Taken)))
		for _, t := range d.Taken {
			b = wire.AppendUints(b, uint64(t.Window))
		}
	}

	b = wire.AppendUints(b, uint64(len(res.Grants)))
	for _, g := range res.Grants {
		b = wire.AppendUints(b, g.Units, uint64(g.LeaseMillis), uint64(g.Window), uint64(g.EndsIn), uint64(g.Phase))
	}
	return b
}

// DecodeResult decodes the output of Result.Append.
func DecodeResult(b []byte) (Result, error) {
	r := reader{wire.NewReader(b)}
	res := r.result()
	if err := r.Done(); err != nil {
		return Result{}, fmt.Errorf("quota result: %w", err)
	}
	return res, nil
}

func (r reader) result() Result {
	kind := r.Uint("version and stale", 0, resultStale|resultV3|resultBulks|resultWindows|resultUsage)
	stale := kind&resultStale != 0
	if kind < resultV3 {
		return r.resultV1(stale)
	}

	res := r.resultV3(stale)
	hasBulks := kind&resultBulks != 0
	hasWindows := kind&resultWindows != 0
	if kind&resultV3 == 0 || (hasWindows && !hasBulks) {
		r.Fail("an unknown kind of result")
	}

	if hasBulks {
		res.Bulks = r.bulkGrants()
	}
	if hasWindows {
		res.BulkWindows = r.bulkWindows()
	}
	if kind&resultUsage != 0 {
		for used := range res.usage {
			*used = r.number("used")
		}
		if !res.hasUsage() {
			r.Fail("a result with empty usage")
		}
	}
	return res
}

func (r reader) resultV1(stale bool) Result {
	return Result{
		Version: VersionInitial,
		Stale:   stale,
		Now:     r.time("now"),
		Decisions: wire.List(r.Reader, "decisions", MaxBatchItems, func() Decision {
			return Decision{
				Decided:    uint32(r.Uint("decided", 0, MaxRequests)),
				Admitted:   uint32(r.Uint("admitted", 0, MaxRequests)),
				RetryAfter: r.time("retry after"),
				Taken:      wire.List(r.Reader, "windows", MaxCounters, func() Taken { return Taken{Window: r.time("window")} }),
			}
		}),
		Grants: wire.List(r.Reader, "grants", MaxBatchItems, func() Grant {
			return Grant{
				Units:       r.number("units"),
				LeaseMillis: r.time("lease"),
				Window:      r.time("window"),
				EndsIn:      r.time("ends in"),
				Phase:       r.phase(),
			}
		}),
	}
}

func (r reader) phase() Phase { return Phase(r.Uint("phase", 0, uint64(Exhausted))) }

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// flagIf returns the flags if set is true, and otherwise 0.
func flagIf(set bool, flags uint64) uint64 {
	if set {
		return flags
	}
	return 0
}

// sortedKeys returns a map's keys in order, so that encodings do not depend on map iteration.
func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
