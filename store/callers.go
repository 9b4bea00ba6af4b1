package store

import (
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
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

// NameCallers fills in Value for the callers of an API's quotas by consumer, key and label, whose counters
// store only digests. It doesn't block updates.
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

	found := s.keysByCounter(owner, wanted)
	for _, id := range ids {
		k, ok := found[*id]
		*id = ""
		if ok {
			*id = k.CallerName(owner)
		}
	}
}

// keysByCounter returns the latest key with each of these CounterIDs, among those that can call an API or product.
func (s *Store) keysByCounter(owner string, ids []string) map[string]catalog.OwnedKey {
	k := keying{owner: owner, by: quota.ByKey}
	rules := s.QuotaRules(owner)
	if i := slices.IndexFunc(rules, func(r quota.Rule) bool { return r.By == quota.ByKey }); i >= 0 {
		k.seed = rules[i].Seed // any seed would do, but this one saves an index
	}

	digests := make([]quota.Digest, len(ids))
	for i, id := range ids {
		digests[i] = quota.DigestOf(k.seed, []byte(id))
	}

	keys := map[string]catalog.OwnedKey{}
	for _, known := range s.findCallers(k, digests...) {
		c := s.ConsumerOf(known.consumer.Owner, known.consumer.ID)
		if key := c.KeyByCounter(known.value); key != nil {
			keys[known.value] = catalog.OwnedKey{Consumer: c, Key: key}
		}
	}
	return keys
}

// KeyOwner returns the consumer whose key a counter of a per-key limit counts, or nil.
func (s *Store) KeyOwner(owner string, r *quota.CallerReading) *catalog.Consumer {
	id := s.counterNames(owner, r.Name(), r.Digest)[r.Digest].value
	return s.keysByCounter(owner, []string{id})[id].Consumer
}

// counterNames looks up some digests of a deployed limit.
func (s *Store) counterNames(owner string, limit quota.LimitName, digests ...quota.Digest) map[quota.Digest]knownCaller {
	rule, ok := s.QuotaRule(owner, limit)
	if !ok {
		return nil
	}
	return s.findCallers(keying{owner, rule.By, rule.Seed}, digests...)
}

// nameCounters sets each Value to the name that its digest was computed from.
func (s *Store) nameCounters(owner string, list []quota.CallerReading) {
	wanted := map[quota.LimitName][]quota.Digest{}
	for i := range list {
		if r := &list[i]; HasNamedCallers(r.By) {
			wanted[r.Name()] = append(wanted[r.Name()], r.Digest)
		}
	}

	found := map[quota.Digest]knownCaller{}
	for _, rule := range s.QuotaRules(owner) {
		if digests := wanted[rule.Name()]; digests != nil {
			maps.Copy(found, s.findCallers(keying{owner, rule.By, rule.Seed}, digests...))
		}
	}
	for i := range list {
		if r := &list[i]; HasNamedCallers(r.By) {
			r.Value = found[r.Digest].value
		}
	}
}

// NameAlerted returns the consumer, key or label value that an event is about, as NameCallers would, or "" if
// there is none.
func (s *Store) NameAlerted(e *quota.Event) string {
	if e.Shared || e.Caller == (quota.Digest{}) || !HasNamedCallers(e.Name.By) {
		return ""
	}

	name := s.counterNames(e.Owner, e.Name, e.Caller)[e.Caller].value
	if e.Name.By == quota.ByKey {
		s.NameKeys(e.Owner, &name)
	}
	if name == "" || e.Name.By != quota.ByConsumer {
		return name
	}
	return read(s, func(st *state) string { return st.catalog.CallerName(e.Owner, name) })
}
