// Package usage stores and queries a node's usage records, which are the basis for billing.
//
// Applying a log entry can produce records (quota.Record), and every node produces the same ones at the same
// index. They are not part of the replicated state, so snapshots don't grow with them. Instead, each node
// appends them to local files, skipping entries that are replayed after a restart:
//
//	usage/0000000000000000-00000000000f4240.usage   entries 1 to 1,000,000
//	usage/00000000000f4240.open                     the file being appended to
//
// Each file covers a range of log entries, including those without records. A node that has installed a
// snapshot has a gap, which it fills by copying from other nodes (Gaps, Export and Import). Records from
// another cluster's backup go into an archive.
//
// The log identifies callers only by digest, so names are resolved against the catalog at query time. When a
// consumer is changed or deleted, the files keep its previous version. As a result, records show the name,
// plan and labels that the consumer had when the window ended, and no index is needed.
//
// A record takes about 25 bytes, and files are streamed rather than loaded into memory.
package usage

import (
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Batch holds the records that one log entry produced.
type Batch struct {
	// Index is the entry's log index, and At is its cluster time, in ms.
	Index   uint64
	At      int64
	Records []quota.Record
	// Generation is the cluster's generation, starting at 1. It is 0 for entries before feature level 7. Their
	// records may already have been sent, so they keep their old event IDs.
	Generation uint64
	// Former holds the previous versions of the consumers that the entry changed or deleted.
	Former []*catalog.Consumer
	// FormerKeys holds the API keys that the entry deleted. It must be empty before feature level 8, because earlier
	// releases can't read them.
	FormerKeys []FormerKey
	// cluster is the source cluster's ID if the batch comes from an archive.
	cluster string
	// more is true for a partial batch that holds only former consumers or keys.
	more bool
	// provisional is true for a batch of Running.
	provisional bool
	// location is the batch's position in its file.
	location location
}

// Record is one caller's usage in one window. Records are immutable, so usage that is reported later gets a
// separate record with Late set.
type Record struct {
	quota.Record
	// Index and Part identify the record by its log entry and its zero-based position in that entry's batch.
	// They are the same on every node.
	Index uint64
	Part  int
	// Generation is Batch.Generation.
	Generation uint64
	// Cluster is the source cluster's ID if the record was restored from another cluster's backup.
	Cluster string
	// At is when the window was recorded.
	At time.Time
	// Value identifies the caller by label value or consumer ID. If an API's limit counted a product's
	// consumer, the value is prefixed with the product name ("partners/acme"). It is empty for shared limits,
	// and for callers that are not consumers and so have only a digest.
	Value string
	// Consumer is a read-only copy of the consumer as of the end of the window. It is nil unless the limit is
	// keyed by consumer or by API key.
	Consumer *catalog.Consumer
	// Key is set for a per-key limit, and Value is then the key's consumer.
	Key Key
	// Provisional is true if the window is not recorded yet, so Units can still change and the record has no ID.
	Provisional bool
	// earlier holds the versions of the consumer that were replaced during the window.
	earlier []*catalog.Consumer
	// hidden is true if Query.Hides applies to every consumer that matches the record.
	hidden bool
	// caller is nil unless the caller can have a name.
	caller *caller
}

// newRecord returns one of a batch's records, with the caller's name not yet resolved.
func newRecord(b *Batch, part int) Record {
	return Record{
		Record:      b.Records[part],
		Index:       b.Index,
		Part:        part,
		Generation:  b.Generation,
		Cluster:     b.cluster,
		At:          time.UnixMilli(b.At).UTC(),
		Provisional: b.provisional,
	}
}

// EventID identifies a record of the given cluster to billing systems, which deduplicate by this ID alone. It
// includes the generation because a recovered cluster can reuse log indexes.
func (r *Record) EventID(cluster string) string {
	if r.Generation == 0 {
		return r.ID()
	}
	return fmt.Sprintf("%s-%d-%d-%d", cluster, r.Generation, r.Index, r.Part)
}

// EventTime is the time at which billing systems should count the record, which is the window's last second.
// They sum over from <= time < to, so the window's end would already belong to the next period. The result is
// never in the future.
func (r *Record) EventTime() time.Time {
	if r.Late {
		return r.ActualEnd()
	}
	return time.UnixMilli(min(r.Ends-time.Second.Milliseconds(), r.At.UnixMilli())).UTC()
}

// ID identifies the record within this cluster.
func (r *Record) ID() string {
	if r.Cluster != "" {
		return fmt.Sprintf("%s-%d-%d", r.Cluster, r.Index, r.Part)
	}
	return fmt.Sprintf("%d-%d", r.Index, r.Part)
}

// Series names the quota or meter that counted the record, as a single string that a billing system can filter
// on. Within a series, each request is counted once. The name stays the same across deploys and clusters.
func (r *Record) Series() string {
	name := "api=" + r.Owner
	if p := r.Name.Period; p.Unit != quota.NoUnit {
		name += fmt.Sprintf(",window=%s,zone=%s", p.Unit, p.Zone)
	} else {
		name += fmt.Sprintf(",window=%d", r.Name.ResetSeconds)
	}

	if r.Name.By != quota.ByAll {
		name += ",by=" + string(r.Name.By)
	}
	if r.Name.Shadow {
		name += ",shadow"
	}
	if r.Name.Prepaid {
		name += ",prepaid"
	}
	if r.Name.Endpoint != "" {
		name += ",endpoint=" + r.Name.Endpoint
	}
	return name
}

// End returns the end of the window. For a Late record, it is when the units were reported.
func (r *Record) End() time.Time { return time.UnixMilli(r.Ends).UTC() }

// ActualEnd returns approximately when the window actually ended. That is before End if a reset or a deploy cut the
// window short.
func (r *Record) ActualEnd() time.Time { return time.UnixMilli(min(r.Ends, r.At.UnixMilli())).UTC() }

// Begin returns the start of the window. For a Late record it returns End, so that units reported after an
// invoice go on the next one.
func (r *Record) Begin() time.Time {
	if r.Late {
		return r.End()
	}
	return begin(r.Name, r.Ends)
}

func begin(name quota.LimitName, ends int64) time.Time {
	end := time.UnixMilli(ends).UTC()
	if name.Period.Unit == quota.NoUnit {
		return end.Add(-time.Duration(name.ResetSeconds) * time.Second)
	}

	zone, err := calendar.Load(name.Period.Zone)
	if err != nil { // unreachable, because the limit was validated on deploy
		zone = time.UTC
	}

	length := time.Duration(name.Period.Unit.Seconds()) * time.Second
	at := calendar.Next(name.Period.Unit, zone, end.Add(-length-length/2))
	for {
		next := calendar.Next(name.Period.Unit, zone, at)
		if !next.Before(end) {
			return at.UTC()
		}
		at = next
	}
}

// CallerName returns a display name for the caller: Value if it is set, and otherwise "others", "all", "unknown" or a
// prefix of the digest.
func (r *Record) CallerName() string {
	switch {
	case r.Value != "":
		return r.Value
	case r.Shared:
		return "others"
	case r.Caller == quota.Digest{}:
		return "all"
	case r.Caller == quota.UnknownCaller:
		return "unknown"
	}
	return hex.EncodeToString(r.Caller[:8])
}

// maxBuffered is the most records for which Records reads the files only once.
const maxBuffered = 1 << 14

// Records calls visit for each matching record, in log order. Its memory grows with the number of callers, but not with
// the number of records. visit must not retain the record.
func (f *Files) Records(q Query, consumers Consumers, visit func(*Record) error) error {
	names := f.newResolver(&q, consumers)
	var buffered []Record
	err := f.each(q, func(b *Batch, i int) error {
		names.want(&b.Records[i])
		if len(buffered) <= maxBuffered {
			buffered = append(buffered, newRecord(b, i))
		}
		return nil
	})
	if err == nil {
		err = names.resolve()
	}
	if err != nil {
		return err
	}

	emit := func(r *Record) error {
		if q.Caller != "" && r.Name.By == quota.ByKey && r.Value != q.Caller {
			return nil
		}
		return visit(r)
	}
	if len(buffered) > maxBuffered {
		return f.eachNamed(q, names, emit)
	}

	for i := range buffered {
		names.name(&buffered[i])
		if err := emit(&buffered[i]); err != nil {
			return err
		}
	}
	return nil
}

// eachNamed reads the records again, once their callers have been resolved.
func (f *Files) eachNamed(q Query, names *nameResolver, visit func(*Record) error) error {
	var r Record
	return f.each(q, func(b *Batch, i int) error {
		r = newRecord(b, i)
		if names.name(&r) {
			return visit(&r)
		}

		// The batch was added in the meantime.
		for j := range b.Records {
			if b.Records[j].Source == r.Source {
				names.want(&b.Records[j])
			}
		}
		if err := names.resolve(); err != nil {
			return err
		}
		names.name(&r)
		return visit(&r)
	})
}

// each visits the records that match q, without resolving callers' names. It therefore can't apply q.Caller to
// the records of per-key limits.
func (f *Files) each(q Query, visit func(b *Batch, i int) error) error {
	type window struct {
		name quota.LimitName
		ends int64
	}
	var last window
	chosen := false // whether the previous record's window is in the time range
	callers := map[quota.Seed]quota.Digest{}

	choose := func(b *Batch) error {
		for i := range b.Records {
			r := &b.Records[i]
			if q.Owner != "" && r.Owner != q.Owner {
				continue
			}
			if q.Limits != nil && !slices.Contains(q.Limits, r.Name) {
				continue
			}

			if !q.From.IsZero() || !q.To.IsZero() {
				if now := (window{r.Name, r.Ends}); now != last || r.Late { // consecutive records usually share a window
					at := (&Record{Record: *r}).Begin()
					last = now
					chosen = !at.Before(q.From) && (q.To.IsZero() || at.Before(q.To))
					if r.Late {
						last = window{}
					}
				}
				if !chosen {
					continue
				}
			}

			if q.Caller != "" && r.Name.By != quota.ByKey {
				digest, known := callers[r.Seed]
				if !known {
					digest = quota.DigestOf(r.Seed, []byte(q.Caller))
					callers[r.Seed] = digest
				}
				if r.Caller != digest {
					continue
				}
			}

			if err := visit(b, i); err != nil {
				return err
			}
		}
		return q.interrupted()
	}

	if err := f.archived(q.From, false, choose); err != nil {
		return err
	}
	if q.Running == nil {
		return f.batches(Span{0, math.MaxUint64}, q.From, false, choose, nil)
	}
	if err := f.batches(Span{0, q.Running.Index}, q.From, false, choose, nil); err != nil {
		return err
	}
	return q.Running.batches(q.Caller, choose)
}

// archived visits the batches of all archives.
func (f *Files) archived(since time.Time, onlyFormer bool, visit func(*Batch) error) error {
	for _, a := range f.Archives() {
		if err := f.readArchive(&a, since, onlyFormer, visit); err != nil {
			return fmt.Errorf("usage records of cluster %s: %w", a.Cluster, err)
		}
	}
	return nil
}

// maxRequestDuration is the longest that a request is assumed to keep running after its consumer has changed.
const maxRequestDuration = 24 * time.Hour

// eachFormer visits the former consumers and keys that may have used a window that began at the given time or later.
func (f *Files) eachFormer(since time.Time, visit func(*Batch) error) error {
	since = since.Add(-maxRequestDuration)
	if err := f.archived(since, true, visit); err != nil {
		return err
	}
	return f.batches(Span{0, math.MaxUint64}, since, true, visit, nil)
}
