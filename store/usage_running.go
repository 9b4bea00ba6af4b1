package store

import (
	"iter"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// RunningUsage captures the usage of an API or product that has no records yet. The now argument is the cluster time, in
// ms. Reading the result doesn't block updates.
func (s *Store) RunningUsage(owner string, now int64) *usage.Running {
	m := s.machine
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counting.Lock()
	defer m.counting.Unlock()

	quotas := m.state.quota.Snapshot()
	// The extra millisecond puts the capture after a change to a consumer in the latest entry.
	return &usage.Running{
		Index:     m.state.applied,
		At:        max(now, m.state.quota.Now()) + 1,
		Records:   quotas.Provisional(owner),
		RecordsOf: func(caller string) iter.Seq[quota.Record] { return quotas.ProvisionalOf(owner, caller) },
	}
}
