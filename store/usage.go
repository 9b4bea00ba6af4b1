package store

import (
	"io"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/usage"
)

// usageDir has the usage records, in the directory of the log.
const usageDir = "usage"

// record keeps what an entry of the log has recorded, and what consumers were before it.
func (m *machine) record(index uint64) {
	b := usage.Batch{Index: index, At: m.state.quota.Now(), Records: m.state.quota.TakeRecords()}
	if m.state.level >= Level6 { // earlier rules record nothing
		b.Former = m.state.former
	}
	if m.state.level >= Level7 {
		b.Generation = max(m.state.generation, 1)
	}
	m.state.former = nil
	m.usage.Add(b)
}

// consumersBefore has the consumers that a command may change, as they are before it.
type consumersBefore struct {
	some []*catalog.Consumer
	all  *catalog.State // with the consumers of domain of, or with all if that is empty; else nil
	of   string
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
		before.all, before.of = s.catalog.Clone(), c.Key
	}
	return before
}

// consumers returns those of a domain that exist.
func (s *state) consumers(domain string, ids ...string) (list []*catalog.Consumer) {
	for _, id := range ids {
		if c := s.catalog.Consumer(domain, id); c != nil {
			list = append(list, c)
		}
	}
	return list
}

// changed lists the consumers that records would show differently now.
func (b consumersBefore) changed(now *catalog.State) (list []*catalog.Consumer) {
	add := func(old *catalog.Consumer) bool {
		is := now.Consumer(old.Domain, old.ID)
		if is == nil || is != old && (is.Name != old.Name || is.Plan != old.Plan || !slices.Equal(is.Labels, old.Labels)) {
			list = append(list, old)
		}
		return true
	}
	switch {
	case b.all == nil:
		for _, old := range b.some {
			add(old)
		}
	case b.of != "":
		b.all.EachConsumerOf(b.of, add)
	default:
		for _, d := range b.all.Summaries() {
			b.all.EachConsumerOf(d.Key, add)
		}
	}
	return list
}

// recorded is a snapshot that is written after its records.
type recorded struct {
	*snapshot
	records *usage.Files
}

// WriteTo implements io.WriterTo.
func (r recorded) WriteTo(w io.Writer) (int64, error) {
	if err := r.records.Sync(r.applied); err != nil {
		return 0, err
	}
	return r.snapshot.WriteTo(w)
}

// Usage has the usage records of this node.
func (s *Store) Usage() *usage.Files { return s.machine.usage }

// UsageSum adds up usage; see usage.Files.Sum.
func (s *Store) UsageSum(q usage.Query, by usage.Group, zone *time.Location) (usage.Sums, error) {
	return s.machine.usage.Sum(q, by, zone, s.people())
}

// UsagePending reports whether a window that the query selects has ended by the cluster time now, in ms, but
// is not recorded yet.
func (s *Store) UsagePending(q usage.Query, now int64) bool {
	return read(s, func(st *state) bool { return st.quota.Unrecorded(q.Domain, []byte(q.Caller), now, q.Selects) })
}

// people finds the live consumers of callers. It implements usage.People.
type people struct{ *catalog.State }

func (s *Store) people() people { return people{s.machine.catalog()} }

// CallersOf implements usage.People.
func (p people) CallersOf(domain string, visit func(value string, c *catalog.Consumer) bool) {
	p.EachConsumerOf(domain, func(c *catalog.Consumer) bool { return visit(c.ID, c) })
	for _, d := range p.Summaries() {
		if d.Offer != nil && d.Offer.Takes(domain) {
			p.EachConsumerOf(d.Key, func(c *catalog.Consumer) bool { return visit(d.Key+"/"+c.ID, c) })
		}
	}
}

// HasUnrecorded reports whether windows have ended and can be recorded with the next entry of the log. It
// is false on a node that does not lead.
func (s *Store) HasUnrecorded() bool {
	if !s.IsLeader() {
		return false
	}
	stamp, err := s.Stamp()
	return err == nil && read(s, func(st *state) bool { return st.quota.HasUnrecorded(stamp.Time) })
}
