package store

import (
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// PlacesObserver is told what a node must know of calls in flight. The rules of QuotaObserver apply.
type PlacesObserver interface {
	// RulesChanged: the conditions of some domains, by key, are now these; none where a domain has none.
	RulesChanged(changed map[string][]slots.Rule)
	// PlacesChanged: these counters have changed; nil means that any may have. info tells what a node must know
	// of one. It may be called until PlacesChanged returns.
	PlacesChanged(changed []quota.ID, info func(node string, id quota.ID) slots.Info)
}

// noPlaces observes nothing.
type noPlaces struct{}

func (noPlaces) RulesChanged(map[string][]slots.Rule)                        {}
func (noPlaces) PlacesChanged([]quota.ID, func(string, quota.ID) slots.Info) {}

// ObservePlaces tells o all conditions of calls in flight, and from then on what changes.
func (s *Store) ObservePlaces(o PlacesObserver) {
	m := s.machine
	m.mu.Lock()
	defer m.mu.Unlock()
	m.places = o
	m.tellPlaces(m.state.places.Domains()...)
}

// tellPlaces tells the observer the conditions of domains.
func (m *machine) tellPlaces(keys ...string) {
	if len(keys) == 0 {
		return
	}
	all := make(map[string][]slots.Rule, len(keys))
	for _, key := range keys {
		all[key] = m.state.places.Rules(key)
	}
	m.places.RulesChanged(all)
}

// observePlaces tells the observer what a command has changed.
func (m *machine) observePlaces(res Result) {
	if res.Catalog.Deployed || res.Catalog.Deleted {
		m.tellPlaces(res.Catalog.Key)
	}
	if changed := m.state.places.TakeChanges(); len(changed) > 0 {
		m.places.PlacesChanged(changed, m.state.places.Info)
	}
}

// replacePlaces tells the observer that the state is another one. gone are the domains with conditions before.
func (m *machine) replacePlaces(gone []string) {
	m.tellPlaces(append(gone, m.state.places.Domains()...)...)
	m.state.places.TakeChanges()
	m.places.PlacesChanged(nil, m.state.places.Info)
}

// PlaceHolders lists the processes that hold places of calls in flight, or wait for some.
func (s *Store) PlaceHolders() []slots.Process {
	return read(s, func(st *state) []slots.Process { return st.places.Holders() })
}

// PlaceIncarnation returns the latest incarnation of a node that has reported on concurrency limits, or 0.
func (s *Store) PlaceIncarnation(node string) uint64 {
	return read(s, func(st *state) uint64 { return st.places.Incarnation(node) })
}
