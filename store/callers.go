package store

import (
	"sync"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

const (
	// maxNamed limits NameCallers' cache.
	maxNamed = 10_000
	// maxIndexed limits NameAlerted's cache.
	maxIndexed = 2_000_000
)

// HasNamedCallers reports whether a quota is keyed by consumer, API key or consumer label. Unlike addresses,
// headers and claims, these are in the catalog, so their names can be recovered from a digest and are safe to show.
func HasNamedCallers(by quota.By) bool {
	_, label := by.Label()
	return label || by == quota.ByConsumer || by == quota.ByKey
}

// FindCaller returns the consumer that a caller's name refers to, or nil; see catalog.State.FindCaller.
func (s *Store) FindCaller(owner, name string) *catalog.Consumer {
	return read(s, func(st *state) *catalog.Consumer { return st.catalog.FindCaller(owner, name) })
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

// NameCallers fills in Value for the callers of an API's quotas by consumer, key and label, whose counters
// store only digests. It hashes the API's consumers until every caller is found, without blocking updates.
func (s *Store) NameCallers(owner string, list []quota.CallerReading) {
	s.nameCounters(owner, list)

	state := s.machine.catalog()
	var keys []*string
	for i := range list {
		switch r := &list[i]; r.By {
		case quota.ByConsumer:
			r.Value = state.CallerName(owner, r.Value)
		case quota.ByKey:
			keys = append(keys, &r.Value)
		}
	}
	s.NameKeys(owner, keys...)
}

// NameKeys replaces each CounterID with the name of its latest key at an API or product, or with "" if the key is gone.
// It doesn't block updates.
func (s *Store) NameKeys(owner string, ids ...*string) {
	var wanted []string
	for _, id := range ids {
		if *id != "" {
			wanted = append(wanted, *id)
		}
	}
	if wanted == nil {
		return
	}

	found := s.machine.catalog().KeysByCounter(owner, wanted)
	for _, id := range ids {
		k, ok := found[*id]
		*id = ""
		if ok {
			*id = k.CallerName(owner)
		}
	}
}

// nameCounters sets each Value to the name that its digest was computed from.
func (s *Store) nameCounters(owner string, list []quota.CallerReading) {
	seeds := map[quota.LimitName]quota.Seed{}
	for _, r := range read(s, func(st *state) []quota.Rule { return st.quota.Rules(owner) }) {
		seeds[r.Name()] = r.Seed
	}

	wanted := map[quota.Digest]*quota.CallerReading{}
	seedsBy := map[quota.By][]quota.Seed{} // seeds of the quotas with unnamed callers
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
			seedsBy[r.By] = append(seedsBy[r.By], seeds[name])
		}
	}
	if len(wanted) == 0 {
		return
	}

	s.eachCaller(owner, seedsBy, func(digest quota.Digest, value string) bool {
		if wanted[digest] != nil {
			wanted[digest].Value = value
			s.names.remember(digest, value, maxNamed)
			delete(wanted, digest)
		}
		return len(wanted) > 0
	})
}

// NameAlerted returns the consumer, key or label value that an event is about, as NameCallers would, or "" if
// there is none.
func (s *Store) NameAlerted(e *quota.Event) string {
	name := s.alertedCounter(e)
	if e.Name.By == quota.ByKey {
		s.NameKeys(e.Owner, &name)
	}
	if name == "" || e.Name.By != quota.ByConsumer {
		return name
	}
	return read(s, func(st *state) string { return st.catalog.CallerName(e.Owner, name) })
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

	rule, ok := s.QuotaRule(e.Owner, e.Name)
	if !ok {
		return ""
	}
	s.eachCaller(e.Owner, map[quota.By][]quota.Seed{rule.By: {rule.Seed}}, func(digest quota.Digest, value string) bool {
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
func (s *Store) eachCaller(owner string, seeds map[quota.By][]quota.Seed, visit func(quota.Digest, string) bool) {
	all := s.machine.catalog()
	more := true
	var values []string
	scan := func(key string) {
		all.EachConsumerOf(key, func(c *catalog.Consumer) bool {
			for by, seeds := range seeds {
				values = appendCallerValues(values[:0], owner, c, by)
				for _, value := range values {
					for _, seed := range seeds {
						more = more && visit(quota.DigestOf(seed, []byte(value)), value)
					}
				}
			}
			return more
		})
	}

	scan(owner)
	for _, summary := range all.Summaries() {
		if summary.Offer != nil && summary.Offer.Includes(owner) {
			scan(summary.Key)
		}
	}
}

// appendCallerValues appends the values by which a limit of an API or product counts a consumer's requests.
func appendCallerValues(values []string, owner string, c *catalog.Consumer, by quota.By) []string {
	if label, ok := by.Label(); ok {
		return append(values, c.Label(label))
	}
	if by != quota.ByKey {
		return append(values, c.CounterName(owner))
	}
	for i := range c.Keys {
		values = append(values, c.Keys[i].CounterID())
	}
	return values
}
