package store

import (
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// SlotsObserver receives the changes that a node's concurrency limiter needs. It has the same locking rules as
// QuotaObserver.
type SlotsObserver interface {
	// RulesChanged reports the new concurrency limits of some APIs, by name. An empty list means that the API
	// has none.
	RulesChanged(changed map[string][]slots.Rule)
	// SlotsChanged reports which counters have changed; a nil list means that any of them may have. The info
	// function returns a node's view of a counter, and is valid only during the call.
	SlotsChanged(changed []quota.ID, info func(node string, id quota.ID) slots.Info)
}

// noSlots is the no-op SlotsObserver.
type noSlots struct{}

func (noSlots) RulesChanged(map[string][]slots.Rule)                       {}
func (noSlots) SlotsChanged([]quota.ID, func(string, quota.ID) slots.Info) {}

// ObserveSlots sends all current concurrency limits to o, and then notifies it of changes.
func (s *Store) ObserveSlots(o SlotsObserver) {
	m := s.machine
	m.mu.Lock()
	defer m.mu.Unlock()
	m.slots = o
	m.notifySlots(m.state.slots.Owners()...)
}

// notifySlots sends the concurrency limits of the given APIs to the observer.
func (m *machine) notifySlots(keys ...string) {
	if len(keys) == 0 {
		return
	}
	all := make(map[string][]slots.Rule, len(keys))
	for _, key := range keys {
		all[key] = m.state.slots.Rules(key)
	}
	m.slots.RulesChanged(all)
}

// observeSlots notifies the observer of a command's changes.
func (m *machine) observeSlots(res Result) {
	m.notifySlots(res.Changed...)
	if changed := m.state.slots.TakeChanges(); len(changed) > 0 {
		m.slots.SlotsChanged(changed, m.state.slots.Info)
	}
}

// replaceSlots notifies the observer that the state has been replaced. The argument lists the APIs that had
// limits before.
func (m *machine) replaceSlots(gone []string) {
	m.notifySlots(append(gone, m.state.slots.Owners()...)...)
	m.state.slots.TakeChanges()
	m.slots.SlotsChanged(nil, m.state.slots.Info)
}

// SlotHolders returns the processes that hold or are waiting for concurrency slots.
func (s *Store) SlotHolders() []slots.Process {
	return read(s, func(st *state) []slots.Process { return st.slots.Holders() })
}

// SlotIncarnation returns the latest incarnation of a node that has reported on concurrency limits, or 0.
func (s *Store) SlotIncarnation(node string) uint64 {
	return read(s, func(st *state) uint64 { return st.slots.Incarnation(node) })
}
