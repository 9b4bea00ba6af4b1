package usage

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Consumers looks up the current consumers.
type Consumers interface {
	// CallersOf calls visit for each consumer with access to an API or product, until visit returns false. The
	// value that it passes is the key under which per-consumer limits count the consumer.
	CallersOf(domain string, visit func(value string, c *catalog.Consumer) bool)
	// Narrow may leave out the consumers that have none of a limit's digests, and none of the given values. Of those that
	// share a label value, it may keep only one.
	Narrow(s *quota.Source, digests []quota.Digest, values []string) Consumers
}

// maxNarrowed is the most callers for which looking each one up is cheaper than hashing all consumers.
const maxNarrowed = 10_000

// caller is what is known about one digest of a limit.
type caller struct {
	// value, key and hidden are as in Record.
	value  string
	key    *Key
	hidden bool
	// versions lists the consumer's current version, if any, followed by its former ones.
	versions []version
	// sum is the group to which Files.Sum added the caller's previous record, whose consumer was summedAs.
	sum      *Sum
	summedAs *catalog.Consumer
}

// version is a consumer until it was replaced, in ms.
type version struct {
	consumer *catalog.Consumer
	until    int64
}

// limitCallers holds the callers of one limit.
type limitCallers struct {
	source quota.Source
	// known has the resolved callers, and wanted those that the next call to resolve is for.
	known, wanted map[quota.Digest]*caller
	// keysOf lists the wanted callers of a per-key limit by consumer.
	keysOf map[string][]*caller
}

// nameResolver names the callers of records. It resolves each caller once, however many records that caller has.
type nameResolver struct {
	files     *Files
	consumers Consumers
	query     *Query
	limits    map[quota.Source]*limitCallers
	// since is the earliest start of any record's window.
	since time.Time

	// Consecutive records usually share their limit and window.
	last     *limitCallers
	lastEnds int64
}

func (f *Files) newResolver(q *Query, consumers Consumers) *nameResolver {
	return &nameResolver{
		files:     f,
		consumers: consumers,
		query:     q,
		limits:    map[quota.Source]*limitCallers{},
		since:     time.UnixMilli(math.MaxInt64),
	}
}

// limitOf returns the callers of a record's limit, or nil if the record's caller can't have a name.
func (n *nameResolver) limitOf(r *quota.Record) *limitCallers {
	if r.Caller == (quota.Digest{}) {
		return nil
	}
	if n.last != nil && n.last.source == r.Source {
		return n.last
	}
	if _, byLabel := r.Name.By.Label(); !byLabel && r.Name.By != quota.ByConsumer && r.Name.By != quota.ByKey {
		return nil
	}

	n.last = n.limits[r.Source]
	n.lastEnds = 0
	if n.last == nil {
		n.last = &limitCallers{source: r.Source, wanted: map[quota.Digest]*caller{}}
		n.limits[r.Source] = n.last
	}
	return n.last
}

// want adds a record's caller to those that resolve will look for.
func (n *nameResolver) want(r *quota.Record) {
	l := n.limitOf(r)
	if l == nil {
		return
	}

	if r.Ends != n.lastEnds {
		n.lastEnds = r.Ends
		if start := begin(r.Name, r.Ends); start.Before(n.since) {
			n.since = start
		}
	}
	if l.wanted[r.Caller] == nil && l.known[r.Caller] == nil {
		l.wanted[r.Caller] = &caller{}
	}
}

// resolve looks for the wanted callers among the current and former consumers.
func (n *nameResolver) resolve() error {
	limits := slices.DeleteFunc(slices.Collect(maps.Values(n.limits)), func(l *limitCallers) bool { return len(l.wanted) == 0 })
	if len(limits) == 0 {
		return nil
	}
	if err := n.resolveKeys(limits); err != nil {
		return err
	}

	for _, l := range limits {
		n.eachCandidate(l, func(value string, c *catalog.Consumer) { n.offer(l, value, version{c, math.MaxInt64}) })
	}
	err := n.files.eachFormer(n.since, func(b *Batch) error {
		for _, c := range b.Former {
			for _, l := range limits {
				n.offer(l, c.CounterName(l.source.Owner), version{c, b.At})
			}
		}
		return n.query.interrupted()
	})
	if err != nil {
		return err
	}

	for _, l := range limits {
		if l.known == nil {
			l.known = l.wanted
		} else {
			maps.Copy(l.known, l.wanted)
		}
		l.wanted = map[quota.Digest]*caller{}
		l.keysOf = nil
	}
	return n.query.interrupted()
}

// eachCandidate visits the current consumers that may be among a limit's wanted callers.
func (n *nameResolver) eachCandidate(l *limitCallers, visit func(value string, c *catalog.Consumer)) {
	consumers := n.consumers
	_, byLabel := l.source.Name.By.Label()
	needsAll := byLabel && n.query.Hides != nil // a label value is hidden only if all of its consumers are
	if len(l.wanted) <= maxNarrowed && !needsAll {
		consumers = consumers.Narrow(&l.source, slices.Collect(maps.Keys(l.wanted)), slices.Collect(maps.Keys(l.keysOf)))
	}

	consumers.CallersOf(l.source.Owner, func(value string, c *catalog.Consumer) bool {
		visit(value, c)
		return n.query.interrupted() == nil
	})
}

// offer matches one version of a consumer, which per-consumer limits count under name, against a limit's wanted callers.
func (n *nameResolver) offer(l *limitCallers, name string, v version) {
	if l.source.Name.By == quota.ByKey {
		for _, c := range l.keysOf[name] {
			c.versions = append(c.versions, v)
		}
		return
	}

	value := name
	label, byLabel := l.source.Name.By.Label()
	if byLabel {
		value = v.consumer.Label(label)
	}
	c := l.wanted[quota.DigestOf(l.source.Seed, []byte(value))]
	if c == nil || value == "" {
		return
	}

	c.hidden = (c.hidden || c.value == "") && n.query.hides(name)
	c.value = value
	if !byLabel {
		c.versions = append(c.versions, v)
	}
}

// name fills in a record's Value, Consumer and Key. It returns false if the caller has not been resolved.
func (n *nameResolver) name(r *Record) bool {
	l := n.limitOf(&r.Record)
	if l == nil {
		return true
	}
	c := l.known[r.Caller]
	if c == nil {
		return false
	}

	r.caller = c
	r.Value = c.value
	r.hidden = c.hidden
	if c.key != nil {
		r.Key = *c.key
	}

	over := min(r.Ends, r.At.UnixMilli())
	best := int64(0)
	for _, v := range c.versions {
		if v.until < over && r.beganBefore(v.until) {
			r.earlier = append(r.earlier, v.consumer)
		}
		if closer(v.until, best, over) {
			best = v.until
			r.Consumer = v.consumer
		}
	}
	return true
}

// beganBefore reports whether the record's window began before a time, in ms. It avoids the calendar where it can.
func (r *Record) beganBefore(at int64) bool {
	nominal := int64(max(r.Name.ResetSeconds, r.Name.Period.Unit.Seconds())) * 1000
	return at > r.Ends-2*nominal && at > r.Begin().UnixMilli()
}

// resolveNames fills in each record's Value, Consumer and Key.
func (f *Files) resolveNames(list []Record, consumers Consumers) error {
	n := f.newResolver(&Query{}, consumers)
	for i := range list {
		n.want(&list[i].Record)
	}

	err := n.resolve()
	for i := range list {
		n.name(&list[i])
	}
	return err
}

// closer compares two versions of a consumer, which were replaced at times a and b. It reports whether the
// first is the better match for the given time. The best match is the first version replaced after that time
// or, failing that, the last one replaced before it.
func closer(a, b, at int64) bool {
	if (a >= at) != (b >= at) {
		return a >= at
	}
	return b == 0 || (a < b) == (a >= at)
}
