package store

import (
	"sync"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

const (
	// maxNamed bounds the names that NameCallers remembers.
	maxNamed = 10_000
	// maxIndexed bounds the names that NameAlerted remembers.
	maxIndexed = 2_000_000
)

// HasNamedCallers reports whether a quota counts consumers or their labels. Unlike addresses, headers and claims,
// these are in the catalog, so their names can be recovered from a digest and are safe to show.
func HasNamedCallers(by quota.By) bool {
	_, label := by.Label()
	return label || by == quota.ByConsumer
}

// callerNames remembers names of callers: a digest never gets another one.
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

// NameCallers sets the Value of callers of a domain's conditions by consumer and by label: the
// counters have only digests. It computes those of all consumers that can call the domain, until
// each caller has a name, and holds nobody up.
func (s *Store) NameCallers(domain string, list []quota.CallerReading) {
	seeds := map[quota.LimitName]quota.Seed{}
	for _, r := range read(s, func(st *state) []quota.Rule { return st.quota.Rules(domain) }) {
		seeds[r.Name()] = r.Seed
	}
	wanted := map[quota.Digest]*quota.CallerReading{}
	by := map[quota.By][]quota.Seed{} // of the callers that have no name
	known := map[quota.LimitName]bool{}
	for i := range list {
		r := &list[i]
		if !HasNamedCallers(r.By) {
			continue
		}
		if r.Value = s.names.find(r.Digest); r.Value != "" {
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

// NameAlerted returns the consumer ID or label value that an event is about, as NameCallers would, or "" if there
// is none. Every consumer may cause an alert sooner or later, so it remembers all the digests that it computes
// instead of searching the consumers once per event.
func (s *Store) NameAlerted(e *quota.Event) (name string) {
	if e.Shared || e.Caller == (quota.Digest{}) || !HasNamedCallers(e.Name.By) {
		return ""
	}
	if name = s.alerted.find(e.Caller); name != "" {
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

// eachCaller visits the digests and names under which the quotas of an API count the consumers that can call it,
// until visit returns false. seeds has the seeds of these quotas.
func (s *Store) eachCaller(domain string, seeds map[quota.By][]quota.Seed, visit func(quota.Digest, string) bool) {
	all := s.machine.catalog()
	more := true
	scan := func(of, prefix string) {
		all.EachConsumerOf(of, func(c *catalog.Consumer) bool {
			for by, seeds := range seeds {
				value := prefix + c.ID
				if c.Former == domain {
					value = c.ID
				}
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
	scan(domain, "")
	for _, d := range all.Summaries() {
		if d.Offer != nil && d.Offer.Takes(domain) {
			scan(d.Key, d.Key+"/")
		}
	}
}
