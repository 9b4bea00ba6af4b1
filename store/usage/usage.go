// Package usage keeps what callers have used, in files of one node, and reads it.
//
// Applying the log gives records (quota.Record). All nodes get the same ones, each with the same entry
// of the log. They are not part of the replicated state, so snapshots do not grow with them. Each node
// adds them to its own files, once for each entry: after a restart, the log gives some entries again.
//
//	usage/0000000000000000-00000000000f4240.usage   entries 1 to 1,000,000
//	usage/00000000000f4240.open                     the file that grows
//
// A file knows which entries it covers, also those without records. Where entries are missing, because
// the node has installed a snapshot, the node copies them from others (Missing, Export, Import). A backup brings
// the records of another cluster into an archive.
//
// The log has no names, only digests of callers. Live consumers are found in the catalogue. When a
// consumer is changed or deleted, the files keep what it was before. So records show the name, plan and
// labels that a consumer had when the window ended, and need no index.
//
// A record takes some 25 bytes. A file is never held in memory.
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

// Batch is what one entry of the log adds.
type Batch struct {
	// Index is the index of the entry, and At its cluster time, in ms.
	Index   uint64
	At      int64
	Records []quota.Record
	// Generation is the cluster's generation, from 1. It is 0 for entries before feature level 7, whose
	// records keep the event IDs under which they may already have been sent.
	Generation uint64
	// Former has consumers as they were before the entry changed or deleted them.
	Former []*catalog.Consumer
	// cluster is the ID of the cluster if the batch is in an archive; else empty.
	cluster string
	// more: this is only a part with former consumers, and the rest follows.
	more bool
	// location is where the batch was read.
	location location
}

// Record is what one caller has used in one window. It never changes. What comes after the record of a
// window has a record of its own, with Late.
type Record struct {
	quota.Record
	// Index and Part name the record: the entry of the log, and the place among its records, from 0. All nodes
	// have the same ones.
	Index uint64
	Part  int
	// Generation is Batch.Generation.
	Generation uint64
	// Cluster is the ID of another cluster if a backup has brought the record; else empty.
	Cluster string
	// At is when the window was recorded.
	At time.Time
	// Value is what identifies the caller to the condition: the ID of a consumer, with the key of its
	// product in front if it calls an API of the product ("partners/acme"), or the value of a label. It is empty
	// for all calls together, and for callers that are no consumers, who have only a Digest.
	Value string
	// Consumer is the consumer as it was when the window ended. It is nil if the condition does not
	// count by consumer, and read-only.
	Consumer *catalog.Consumer
	// earlier has the consumer's versions that were replaced while the window ran.
	earlier []*catalog.Consumer
}

// newRecord returns a record of a batch without the name of its caller.
func newRecord(b *Batch, part int) Record {
	return Record{Record: b.Records[part], Index: b.Index, Part: part, Generation: b.Generation, Cluster: b.cluster, At: time.UnixMilli(b.At).UTC()}
}

// EventID identifies a record of the given cluster to billing systems, which deduplicate by this ID alone. It
// includes the generation because a recovered cluster can reuse log indexes.
func (r *Record) EventID(cluster string) string {
	if r.Generation == 0 {
		return r.ID()
	}
	return fmt.Sprintf("%s-%d-%d-%d", cluster, r.Generation, r.Index, r.Part)
}

// EventTime is the time at which billing systems should count the record. It is the window's last second,
// because they sum from <= time < to and the end already belongs to the next period. It is never in the future.
func (r *Record) EventTime() time.Time {
	if r.Late {
		return r.Over()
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

// Series names the quota or meter that counted the record, as one string by which a billing system can filter.
// Within a series, each request is counted once. The name stays the same across deploys and clusters.
func (r *Record) Series() string {
	name := "api=" + r.Domain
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
	if r.Name.Endpoint != "" {
		name += ",endpoint=" + r.Name.Endpoint
	}
	return name
}

// End is the end of the window. That of a Late record is when the units were reported.
func (r *Record) End() time.Time { return time.UnixMilli(r.Ends).UTC() }

// Over is when the window was over, or soon after. End is later if a reset or a deploy has ended the window early.
func (r *Record) Over() time.Time { return time.UnixMilli(min(r.Ends, r.At.UnixMilli())).UTC() }

// Begin is the beginning of the window. That of a Late record is its End, so that units which come after an
// invoice belong to the next one.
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
	if err != nil { // the condition could not have been deployed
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

// Who names the caller for people: its Value, else the beginning of its digest, else "all" or "others".
func (r *Record) Who() string {
	switch {
	case r.Value != "":
		return r.Value
	case r.Shared:
		return "others"
	case r.Caller == quota.Digest{}:
		return "all"
	}
	return hex.EncodeToString(r.Caller[:8])
}

// People knows the live consumers.
type People interface {
	// CallersOf visits the consumers that can call a domain or product, until visit returns false. value is
	// what identifies a consumer to conditions by consumer.
	CallersOf(domain string, visit func(value string, c *catalog.Consumer) bool)
}

// atOnce is how many records wait in memory for the names of their callers.
const atOnce = 1 << 16

// Records visits records in the order of the log. visit must not keep them. Memory is bounded, however many
// there are.
func (f *Files) Records(q Query, people People, visit func(*Record) error) error {
	var list []Record
	flush := func() error {
		if err := f.name(list, people); err != nil {
			return err
		}
		for i := range list {
			if err := visit(&list[i]); err != nil {
				return err
			}
		}
		list = list[:0]
		return nil
	}
	err := f.each(q, func(b *Batch, i int) error {
		list = append(list, newRecord(b, i))
		if len(list) == atOnce {
			return flush()
		}
		return nil
	})
	if err != nil {
		return err
	}
	return flush()
}

// each visits the records that q chooses, without the names of callers.
func (f *Files) each(q Query, visit func(b *Batch, i int) error) error {
	type window struct {
		name quota.LimitName
		ends int64
	}
	var last window
	chosen := false // by the times of last
	callers := map[quota.Seed]quota.Digest{}
	choose := func(b *Batch) error {
		for i := range b.Records {
			r := &b.Records[i]
			if q.Domain != "" && r.Domain != q.Domain || q.Limits != nil && !slices.Contains(q.Limits, r.Name) {
				continue
			}
			if !q.From.IsZero() || !q.To.IsZero() {
				if now := (window{r.Name, r.Ends}); now != last || r.Late { // mostly, many records have the same window
					at := (&Record{Record: *r}).Begin()
					last, chosen = now, !at.Before(q.From) && (q.To.IsZero() || at.Before(q.To))
					if r.Late {
						last = window{}
					}
				}
				if !chosen {
					continue
				}
			}
			if q.Caller != "" {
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
		return nil
	}
	if err := f.archived(q.From, false, choose); err != nil {
		return err
	}
	return f.batches(Span{0, math.MaxUint64}, q.From, false, choose, nil)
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

// lateBy is how long after the change of a consumer a call may end that began before, at most.
const lateBy = 24 * time.Hour

// names finds the callers of some records.
type names struct {
	list []Record
	// first and next list the records of each digest.
	first map[quota.Digest]int32
	next  []int32
	// until is the end of the time for which the best known consumer of a record was as it is; 0 if none is
	// known.
	until []int64
	// begins is the start of each record's window, in ms.
	begins []int64
}

// name sets the Value and the Consumer of records.
func (f *Files) name(list []Record, people People) error {
	n := names{list: list, first: map[quota.Digest]int32{}, next: make([]int32, len(list)), until: make([]int64, len(list)), begins: make([]int64, len(list))}
	sources := map[quota.Source]bool{}
	since := time.UnixMilli(math.MaxInt64)
	for i := range list {
		r := &list[i]
		if _, label := r.Name.By.Label(); r.Caller == (quota.Digest{}) || !label && r.Name.By != quota.ByConsumer {
			continue
		}
		sources[r.Source] = true
		n.next[i] = n.first[r.Caller]
		n.first[r.Caller] = int32(i) + 1
		begin := r.Begin()
		if n.begins[i] = begin.UnixMilli(); begin.Before(since) {
			since = begin
		}
	}
	if len(sources) == 0 {
		return nil
	}
	for s := range sources {
		people.CallersOf(s.Domain, func(value string, c *catalog.Consumer) bool {
			n.offer(&s, value, c, math.MaxInt64)
			return true
		})
	}
	former := func(b *Batch) error {
		for _, c := range b.Former {
			for s := range sources {
				value := c.ID
				if c.Domain != s.Domain { // a consumer of a product
					value = c.Domain + "/" + c.ID
				}
				n.offer(&s, value, c, b.At)
			}
		}
		return nil
	}
	since = since.Add(-lateBy)
	if err := f.archived(since, true, former); err != nil {
		return err
	}
	return f.batches(Span{0, math.MaxUint64}, since, true, former, nil)
}

// offer names the records of a consumer that was so until that time, in ms.
func (n *names) offer(s *quota.Source, value string, c *catalog.Consumer, until int64) {
	label, byLabel := s.Name.By.Label()
	if byLabel {
		value = c.Label(label)
	}
	if value == "" {
		return
	}
	for at := n.first[quota.DigestOf(s.Seed, []byte(value))]; at != 0; at = n.next[at-1] {
		r := &n.list[at-1]
		if r.Source != *s {
			continue
		}
		over := r.Over().UnixMilli()
		if !byLabel && until < over && until > n.begins[at-1] {
			r.earlier = append(r.earlier, c)
		}
		if !closer(until, n.until[at-1], over) {
			continue
		}
		n.until[at-1], r.Value = until, value
		if !byLabel {
			r.Consumer = c
		}
	}
}

// closer reports whether a consumer that was so until a tells more about the time at than one until b: the
// first change after that time counts, else the last one before.
func closer(a, b, at int64) bool {
	if (a >= at) != (b >= at) {
		return a >= at
	}
	return b == 0 || (a < b) == (a >= at)
}
