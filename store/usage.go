package store

import (
	"cmp"
	"context"
	"io"
	"math"
	"slices"
	"sync"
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
	m.state.former = nil
	m.usage.Add(b)
}

// consumersBefore captures the consumers that a command might change, before it is applied.
type consumersBefore struct {
	some []*catalog.Consumer
	all  *catalog.State // if set, compare all consumers of the API in the "of" field, or of every API if that is empty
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

// consumers returns the API's consumers with the given IDs, skipping unknown ones.
func (s *state) consumers(domain string, ids ...string) (list []*catalog.Consumer) {
	for _, id := range ids {
		if c := s.catalog.Consumer(domain, id); c != nil {
			list = append(list, c)
		}
	}
	return list
}

// changed returns the captured consumers that have since been deleted, or changed in a way that usage records
// show.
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

// recorded is a snapshot that syncs the usage records before it is written.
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

// Usage returns this node's usage records.
func (s *Store) Usage() *usage.Files { return s.machine.usage }

// UsageSum aggregates usage records; see usage.Files.Sum.
func (s *Store) UsageSum(q usage.Query, by usage.Group, zone *time.Location) (usage.Sums, error) {
	return s.machine.usage.Sum(q, by, zone, s.people())
}

// UsagePending reports whether any window that matches the query has ended but is not recorded yet. The now
// argument is the cluster time, in ms.
func (s *Store) UsagePending(q usage.Query, now int64) bool {
	return read(s, func(st *state) bool { return st.quota.Unrecorded(q.Domain, []byte(q.Caller), now, q.Selects) })
}

// people implements usage.People using the catalog.
type people struct{ *catalog.State }

func (s *Store) people() people { return people{s.machine.catalog()} }

// CallersOf implements usage.People.
func (p people) CallersOf(domain string, visit func(value string, c *catalog.Consumer) bool) {
	p.EachConsumerOf(domain, func(c *catalog.Consumer) bool { return visit(c.CounterName(domain), c) })
	for _, d := range p.Summaries() {
		if d.Offer != nil && d.Offer.Takes(domain) {
			p.EachConsumerOf(d.Key, func(c *catalog.Consumer) bool { return visit(d.Key+"/"+c.ID, c) })
		}
	}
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
	return s.Usage().Next(sent.Index, sent.Part, n, s.people())
}

// ConfirmUsage records in the log that the usage webhook has received every record up to and including the
// given one.
func (s *Store) ConfirmUsage(ctx context.Context, last *usage.Record) error {
	_, err := s.Apply(ctx, Command{Kind: KindUsageSent, UsageSent: UsageSent{last.Index, last.Part}})
	return err
}

const (
	// maxNamed limits NameCallers' cache.
	maxNamed = 10_000
	// maxIndexed limits NameAlerted's cache.
	maxIndexed = 2_000_000
)

// HasNamedCallers reports whether a quota is keyed by consumer or by consumer label. Unlike addresses, headers
// and claims, these are in the catalog, so their names can be recovered from a digest and are safe to show.
func HasNamedCallers(by quota.By) bool {
	_, label := by.Label()
	return label || by == quota.ByConsumer
}

// FindCaller returns the consumer that a caller's name refers to, or nil; see catalog.State.FindCaller.
func (s *Store) FindCaller(domain, name string) *catalog.Consumer {
	return read(s, func(st *state) *catalog.Consumer { return st.catalog.FindCaller(domain, name) })
}

// callerNames caches callers' names by digest. Entries never go stale, because a digest always has the same
// name.
type callerNames struct {
	mu    sync.Mutex
	known map[quota.Digest]string
}

func (n *callerNames) find(d quota.Digest) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.known[d]
}

func (n *callerNames) remember(d quota.Digest, name string, limit int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.known == nil || len(n.known) >= limit {
		n.known = map[quota.Digest]string{}
	}
	n.known[d] = name
}

// NameCallers fills in Value for the callers of an API's per-consumer and per-label quotas, whose counters
// store only digests. It hashes the API's consumers until every caller is found, without blocking updates.
func (s *Store) NameCallers(domain string, list []quota.CallerReading) {
	s.nameCounters(domain, list)
	state := s.machine.catalog()
	for i := range list {
		if r := &list[i]; r.By == quota.ByConsumer {
			r.Value = state.CallerName(domain, r.Value)
		}
	}
}

// nameCounters sets each Value to the name that its digest was computed from.
func (s *Store) nameCounters(domain string, list []quota.CallerReading) {
	seeds := map[quota.LimitName]quota.Seed{}
	for _, r := range read(s, func(st *state) []quota.Rule { return st.quota.Rules(domain) }) {
		seeds[r.Name()] = r.Seed
	}
	wanted := map[quota.Digest]*quota.CallerReading{}
	by := map[quota.By][]quota.Seed{} // seeds of the quotas with unnamed callers
	known := map[quota.LimitName]bool{}
	for i := range list {
		r := &list[i]
		if !HasNamedCallers(r.By) {
			continue
		}
		r.Value = s.names.find(r.Digest)
		if r.Value != "" {
			continue
		}
		wanted[r.Digest] = r
		if name := r.Name(); !known[name] {
			known[name] = true
			by[r.By] = append(by[r.By], seeds[name])
		}
	}
	if len(wanted) == 0 {
		return
	}
	s.eachCaller(domain, by, func(digest quota.Digest, value string) bool {
		if wanted[digest] != nil {
			wanted[digest].Value = value
			s.names.remember(digest, value, maxNamed)
			delete(wanted, digest)
		}
		return len(wanted) > 0
	})
}

// NameAlerted returns the consumer ID or label value that an event is about, as NameCallers would, or "" if
// there is none.
func (s *Store) NameAlerted(e *quota.Event) string {
	name := s.alertedCounter(e)
	if name == "" || e.Name.By != quota.ByConsumer {
		return name
	}
	return read(s, func(st *state) string { return st.catalog.CallerName(e.Domain, name) })
}

// alertedCounter returns the name that an event's digest was computed from. Every consumer may cause an alert sooner or
// later, so it caches all the digests that it computes instead of searching the consumers once per event.
func (s *Store) alertedCounter(e *quota.Event) (name string) {
	if e.Shared || e.Caller == (quota.Digest{}) || !HasNamedCallers(e.Name.By) {
		return ""
	}
	name = s.alerted.find(e.Caller)
	if name != "" {
		return name
	}
	rule, ok := s.QuotaRule(e.Domain, e.Name)
	if !ok {
		return ""
	}
	s.eachCaller(e.Domain, map[quota.By][]quota.Seed{rule.By: {rule.Seed}}, func(digest quota.Digest, value string) bool {
		s.alerted.remember(digest, value, maxIndexed)
		if digest == e.Caller {
			name = value
		}
		return true
	})
	return name
}

// eachCaller goes through the consumers that can call an API. It passes visit each digest and name under which
// the API's quotas count a consumer, until visit returns false. The seeds argument holds the seeds of those
// quotas.
func (s *Store) eachCaller(domain string, seeds map[quota.By][]quota.Seed, visit func(quota.Digest, string) bool) {
	all := s.machine.catalog()
	more := true
	scan := func(of string) {
		all.EachConsumerOf(of, func(c *catalog.Consumer) bool {
			for by, seeds := range seeds {
				value := c.CounterName(domain)
				if label, ok := by.Label(); ok {
					value = c.Label(label)
				}
				for _, seed := range seeds {
					more = more && visit(quota.DigestOf(seed, []byte(value)), value)
				}
			}
			return more
		})
	}
	scan(domain)
	for _, d := range all.Summaries() {
		if d.Offer != nil && d.Offer.Takes(domain) {
			scan(d.Key)
		}
	}
}
