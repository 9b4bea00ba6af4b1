package store

import (
	"cmp"
	"context"
	"io"
	"math"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
	"github.com/tollgate/tollgate/store/wire"
)

// usageDir is the subdirectory of the data directory that holds usage records.
const usageDir = "usage"

// record stores the usage records that a log entry produced, along with the previous versions of any consumers
// it changed.
func (m *machine) record(index uint64) {
	b := usage.Batch{Index: index, At: m.state.quota.Now(), Records: m.state.quota.TakeRecords()}
	if m.state.level >= Level6 { // earlier levels have no usage records
		b.Former = m.state.former
	}
	if m.state.level >= Level7 {
		b.Generation = max(m.state.generation, 1)
	}
	if m.state.level >= Level8 {
		for _, old := range b.Former {
			b.FormerKeys = append(b.FormerKeys, usage.RemovedKeys(old, m.state.catalog.Consumer(old.Owner, old.ID))...)
		}
	}

	b.Former = append(b.Former, m.state.reimported...)
	m.state.former = nil
	m.state.reimported = nil
	m.usage.Add(b)
}

// consumersBefore captures the consumers that a command might change, before it is applied.
type consumersBefore struct {
	some []*catalog.Consumer
	// If all is set, compare all of the owner's consumers instead, or every consumer if owner is empty.
	all   *catalog.State
	owner string
}

func (s *state) consumersBefore(c *catalog.Command) (before consumersBefore) {
	switch c.Op {
	case catalog.OpConsumers:
		ids := make([]string, len(c.Consumers))
		for i := range c.Consumers {
			ids[i] = c.Consumers[i].ID
		}
		before.some = s.consumers(c.Key, ids...)
	case catalog.OpDelete, catalog.OpMove:
		before.all = s.catalog.Clone()
		before.owner = c.Key
	}
	return before
}

// consumers returns the API's consumers with the given IDs, skipping unknown ones.
func (s *state) consumers(owner string, ids ...string) (list []*catalog.Consumer) {
	for _, id := range ids {
		if c := s.catalog.Consumer(owner, id); c != nil {
			list = append(list, c)
		}
	}
	return list
}

// changedSince returns the captured consumers that have since been deleted, or changed in a way that usage records
// show. From Level8, that includes losing the last key of a counter.
func (s *state) changedSince(b consumersBefore) (list []*catalog.Consumer) {
	add := func(old *catalog.Consumer) bool {
		if s.affectsUsageRecords(old, s.catalog.Consumer(old.Owner, old.ID)) {
			list = append(list, old)
		}
		return true
	}

	switch {
	case b.all == nil:
		for _, old := range b.some {
			add(old)
		}
	case b.owner != "":
		b.all.EachConsumerOf(b.owner, add)
	default:
		for _, d := range b.all.Summaries() {
			b.all.EachConsumerOf(d.Key, add)
		}
	}
	return list
}

// affectsUsageRecords compares two versions of a consumer for changedSince. The current one is nil after a deletion.
func (s *state) affectsUsageRecords(old, current *catalog.Consumer) bool {
	switch {
	case current == nil:
		return true
	case current == old:
		return false
	case differInReports(old, current):
		return true
	}
	return s.level >= Level8 && old.CountersMissingFrom(current) != nil
}

// differInReports reports whether two versions of a consumer differ in their name, plan or labels.
func differInReports(a, b *catalog.Consumer) bool {
	return a.Name != b.Name || a.Plan != b.Plan || !slices.Equal(a.Labels, b.Labels)
}

// syncedSnapshot is a snapshot that syncs the usage records before it is written.
type syncedSnapshot struct {
	*snapshot
	records *usage.Files
}

// WriteTo implements io.WriterTo.
func (r syncedSnapshot) WriteTo(w io.Writer) (int64, error) {
	if err := r.records.Sync(r.applied); err != nil {
		return 0, err
	}
	return r.snapshot.WriteTo(w)
}

// Usage returns this node's usage records.
func (s *Store) Usage() *usage.Files { return s.machine.usage }

// UsageSum aggregates usage records; see usage.Files.Sum.
func (s *Store) UsageSum(q usage.Query, by usage.Group, zone *time.Location) (usage.Sums, error) {
	return s.machine.usage.Sum(q, by, zone, s.usageConsumers())
}

// UsagePending reports whether any window that matches the query has ended but is not recorded yet. The now
// argument is the cluster time, in ms.
func (s *Store) UsagePending(q usage.Query, now int64) bool {
	return read(s, func(st *state) bool { return st.quota.Unrecorded(q.Owner, []byte(q.Caller), now, q.Selects) })
}

// catalogConsumers implements usage.Consumers using the catalog.
type catalogConsumers struct {
	store *Store
	all   *catalog.State
	// only is nil until Narrow has been called.
	only map[*catalog.Consumer]bool
}

func (s *Store) usageConsumers() catalogConsumers {
	return catalogConsumers{store: s, all: s.machine.catalog()}
}

// CallersOf implements usage.Consumers.
func (p catalogConsumers) CallersOf(owner string, visit func(value string, c *catalog.Consumer) bool) {
	named := func(c *catalog.Consumer) bool {
		if c.Owner == owner {
			return visit(c.CounterName(owner), c)
		}
		return visit(c.Owner+"/"+c.ID, c)
	}

	sellers := sellersOf(p.all, owner)
	if p.only == nil {
		for _, seller := range sellers {
			p.all.EachConsumerOf(seller, named)
		}
	}
	for c := range p.only {
		if slices.Contains(sellers, c.Owner) && !named(c) {
			return
		}
	}
}

// Narrow implements usage.Consumers.
func (p catalogConsumers) Narrow(s *quota.Source, digests []quota.Digest, values []string) usage.Consumers {
	p.only = map[*catalog.Consumer]bool{}
	_, byLabel := s.Name.By.Label()
	for _, known := range p.store.findCallers(keying{s.Owner, s.Name.By, s.Seed}, digests...) {
		c := known.consumer
		if !byLabel { // the current version may have another label value
			c = p.all.Consumer(c.Owner, c.ID)
		}
		p.only[c] = true
	}
	for _, value := range values {
		p.only[p.all.FindCaller(s.Owner, value)] = true
	}

	delete(p.only, nil)
	return p
}

// HasUnrecorded reports whether the next log entry would produce usage records for ended windows. It returns
// false on a follower.
func (s *Store) HasUnrecorded() bool {
	if !s.IsLeader() {
		return false
	}
	stamp, err := s.Stamp()
	return err == nil && read(s, func(st *state) bool { return st.quota.HasUnrecorded(stamp.Time) })
}

// UsageSent identifies the latest usage record that the usage webhook has acknowledged.
type UsageSent struct {
	Index uint64
	Part  int
}

// after reports whether u comes after o.
func (u UsageSent) after(o UsageSent) bool {
	return cmp.Or(cmp.Compare(u.Index, o.Index), cmp.Compare(u.Part, o.Part)) > 0
}

func (u UsageSent) append(b []byte) []byte { return wire.AppendUints(b, u.Index, uint64(u.Part)) }

func readUsageSent(r *wire.Reader) UsageSent {
	return UsageSent{r.Uint("index", 0, math.MaxUint64), int(r.Uint("part", 0, math.MaxInt32))}
}

// WriteTo implements io.WriterTo.
func (u UsageSent) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(u.append(nil))
	return int64(n), err
}

// UnsentUsage returns up to n unacknowledged usage records, in order. It returns nothing on a follower, and
// stops at a gap that this node has yet to copy from the others.
func (s *Store) UnsentUsage(n int) ([]usage.Record, error) {
	sent := read(s, func(st *state) UsageSent { return st.usageSent })
	if !s.IsLeader() {
		return nil, nil
	}
	return s.Usage().Next(sent.Index, sent.Part, n, s.usageConsumers())
}

// ConfirmUsage records in the log that the usage webhook has received every record up to and including the
// given one.
func (s *Store) ConfirmUsage(ctx context.Context, last *usage.Record) error {
	_, err := s.Apply(ctx, Command{Kind: KindUsageSent, UsageSent: UsageSent{last.Index, last.Part}})
	return err
}
