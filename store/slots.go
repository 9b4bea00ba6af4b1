package store

import (
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// SlotsObserver is told what a node must know of calls in flight. The rules of QuotaObserver apply.
type SlotsObserver interface {
	// RulesChanged: the conditions of some domains, by key, are now these; none where a domain has none.
	RulesChanged(changed map[string][]slots.Rule)
	// SlotsChanged: these counters have changed; nil means that any may have. info tells what a node must know
	// of one. It may be called until SlotsChanged returns.
	SlotsChanged(changed []quota.ID, info func(node string, id quota.ID) slots.Info)
}

// noSlots observes nothing.
type noSlots struct{}

func (noSlots) RulesChanged(map[string][]slots.Rule)                       {}
func (noSlots) SlotsChanged([]quota.ID, func(string, quota.ID) slots.Info) {}

// ObserveSlots tells o all conditions of calls in flight, and from then on what changes.
func (s *Store) ObserveSlots(o SlotsObserver) {
	m := s.machine
	m.mu.Lock()
	defer m.mu.Unlock()
	m.slots = o
	m.tellSlots(m.state.slots.Domains()...)
}

// tellSlots tells the observer the conditions of domains.
func (m *machine) tellSlots(keys ...string) {
	if len(keys) == 0 {
		return
	}
	all := make(map[string][]slots.Rule, len(keys))
	for _, key := range keys {
		all[key] = m.state.slots.Rules(key)
	}
	m.slots.RulesChanged(all)
}

// observeSlots tells the observer what a command has changed.
func (m *machine) observeSlots(res Result) {
	if res.Catalog.Deployed || res.Catalog.Deleted {
		m.tellSlots(res.Catalog.Key)
	}
	if changed := m.state.slots.TakeChanges(); len(changed) > 0 {
		m.slots.SlotsChanged(changed, m.state.slots.Info)
	}
}

// replaceSlots tells the observer that the state is another one. gone are the domains with conditions before.
func (m *machine) replaceSlots(gone []string) {
	m.tellSlots(append(gone, m.state.slots.Domains()...)...)
	m.state.slots.TakeChanges()
	m.slots.SlotsChanged(nil, m.state.slots.Info)
}

// SlotHolders lists the processes that hold places of calls in flight, or wait for some.
func (s *Store) SlotHolders() []slots.Process {
	return read(s, func(st *state) []slots.Process { return st.slots.Holders() })
}

// SlotIncarnation returns the latest incarnation of a node that has reported on concurrency limits, or 0.
func (s *Store) SlotIncarnation(node string) uint64 {
	return read(s, func(st *state) uint64 { return st.slots.Incarnation(node) })
}
