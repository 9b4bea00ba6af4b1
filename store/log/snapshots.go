package log

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// snapshots is a snapshot store that remembers the newest snapshot.
type snapshots struct {
	raft.SnapshotStore
	// onWritten is called when a snapshot is complete, before raft deletes older entries.
	onWritten func()

	mu    sync.Mutex
	index uint64
	term  uint64
	size  int64
	took  time.Duration
}

func newSnapshots(store raft.SnapshotStore, onWritten func()) (*snapshots, error) {
	list, err := store.List()
	s := &snapshots{SnapshotStore: store, onWritten: onWritten}
	if len(list) > 0 {
		s.index, s.term, s.size = list[0].Index, list[0].Term, list[0].Size
	}
	return s, err
}

// latest returns the index and the size of the newest snapshot; 0 without one.
func (s *snapshots) latest() (index uint64, size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.index, s.size
}

// end returns the index and the term of the last entry in the newest snapshot.
func (s *snapshots) end() (index, term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.index, s.term
}

// duration returns how long it took to write the newest snapshot; 0 if this process has written
// none.
func (s *snapshots) duration() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.took
}

// Create implements raft.SnapshotStore.
func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration, configurationIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, err
	}
	return &snapshotWriter{SnapshotSink: sink, store: s, index: index, term: term, begin: time.Now()}, nil
}

// snapshotWriter is a snapshot that raft is writing.
type snapshotWriter struct {
	raft.SnapshotSink
	store *snapshots
	index uint64
	term  uint64
	size  int64
	begin time.Time
	// closed is true when the snapshot is complete.
	closed bool
}

// Write implements io.Writer.
func (m *snapshotWriter) Write(b []byte) (int, error) {
	n, err := m.SnapshotSink.Write(b)
	m.size += int64(n)
	return n, err
}

// Close implements io.Closer. The snapshot is then complete. Raft closes some snapshots twice.
func (m *snapshotWriter) Close() error {
	err := m.SnapshotSink.Close()
	if err != nil || m.closed {
		return err
	}
	m.closed = true
	m.store.mu.Lock()
	m.store.index, m.store.term, m.store.size, m.store.took = m.index, m.term, m.size, time.Since(m.begin)
	m.store.mu.Unlock()
	m.store.onWritten()
	return nil
}
