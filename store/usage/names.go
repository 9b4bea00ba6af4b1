package usage

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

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
