package log

import (
	"errors"
	"runtime/debug"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// bounds limit the log in bytes. A limit in entries is not enough: an entry has between some dozen
// bytes and more than 100,000.
type bounds struct {
	// snapshot is how much the log may grow before the next snapshot. If the newest snapshot is
	// larger, its size counts instead. Otherwise, snapshots would cause more writes than the log.
	snapshot int
	// trailing is the size of the log that stays before a snapshot, for followers that are a little
	// behind.
	trailing int
	// memory is the size of the newest entries that stay in memory. They are about to be sent and
	// applied.
	memory int
}

var defaultBounds = bounds{snapshot: 8 << 20, trailing: 4 << 20, memory: 2 << 20}

const (
	// maxRequestBytes limits a request to a follower, unless a single entry is larger. The next
	// heartbeat waits behind the request: 52 ms at 20 Mbit/s.
	maxRequestBytes = 128 << 10

	// boundsPoll is the time between two checks of the size of the log.
	boundsPoll = time.Second
)

// entryBytes is about what an entry takes in addition to its payload.
const entryBytes = 64

// entrySize returns the size of an entry in bytes.
func entrySize(e *raft.Log) int { return entryBytes + len(e.Data) + len(e.Extensions) }

// recent is a log that keeps its newest entries also in memory, and that knows the sizes of the
// last trailingLogs entries. All entries are on the disk before they are in memory.
type recent struct {
	raft.LogStore
	limit int

	mu sync.Mutex
	// entries are the newest ones, without a gap. bytes is their size.
	entries []*raft.Log
	bytes   int
	// sizes has the size of the entry with that index, at index modulo trailingLogs.
	sizes [trailingLogs]struct {
		index uint64
		bytes int
	}
	last uint64 // newest index

	// snapshot returns the index and the term of the last entry in the newest snapshot; nil in
	// tests.
	snapshot func() (index, term uint64)
}

func newRecent(store raft.LogStore, limit int) (*recent, error) {
	last, err := store.LastIndex()
	return &recent{LogStore: store, limit: limit, last: last}, err
}

// IsMonotonic implements raft.MonotonicLogStore.
func (r *recent) IsMonotonic() bool { return isMonotonic(r.LogStore) }

// isMonotonic reports whether a log refuses gaps, as WAL does.
func isMonotonic(store raft.LogStore) bool {
	m, ok := store.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// GetLog implements raft.LogStore. If the log begins right after the newest snapshot, GetLog also
// knows index and term of the last entry in the snapshot.
//
// Raft needs them when it sends the first entry after the snapshot, because a follower compares
// them with its own log. Raft itself remembers them only until the follower has an entry after the
// snapshot. If the answer to that first entry is lost, the follower would reject all further
// entries, and get the snapshot again. The payload is missing, but no leader sends this entry: for
// that, the leader would need the entry before.
func (r *recent) GetLog(index uint64, entry *raft.Log) error {
	r.mu.Lock()
	if n := len(r.entries); n > 0 && index >= r.entries[0].Index && index <= r.entries[n-1].Index {
		*entry = *r.entries[index-r.entries[0].Index]
		r.mu.Unlock()
		return nil
	}
	r.mu.Unlock()
	err := r.LogStore.GetLog(index, entry)
	if err == nil {
		r.mu.Lock()
		r.recordSize(entry)
		r.mu.Unlock()
	}
	if errors.Is(err, raft.ErrLogNotFound) && r.snapshot != nil && index > 1 {
		if at, term := r.snapshot(); at == index {
			*entry = raft.Log{Index: index, Term: term}
			return nil
		}
	}
	return err
}

// StoreLog implements raft.LogStore.
func (r *recent) StoreLog(entry *raft.Log) error { return r.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (r *recent) StoreLogs(entries []*raft.Log) error {
	if err := r.LogStore.StoreLogs(entries); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range entries {
		if n := len(r.entries); n > 0 && e.Index != r.entries[n-1].Index+1 {
			r.clear()
		}
		r.entries, r.bytes, r.last = append(r.entries, e), r.bytes+entrySize(e), e.Index
		r.recordSize(e)
	}
	drop := 0
	for ; r.bytes > r.limit; drop++ {
		r.bytes -= entrySize(r.entries[drop])
		r.entries[drop] = nil
	}
	r.entries = r.entries[drop:] // append sometimes moves the rest to a new array, which frees the others
	return nil
}

// DeleteRange implements raft.LogStore.
func (r *recent) DeleteRange(least, most uint64) error {
	r.mu.Lock()
	if n := len(r.entries); n > 0 && most >= r.entries[0].Index {
		r.clear()
	}
	r.mu.Unlock()
	if err := r.LogStore.DeleteRange(least, most); err != nil {
		return err
	}
	last, err := r.LogStore.LastIndex()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = last
	return err
}

func (r *recent) clear() { r.entries, r.bytes = nil, 0 }

func (r *recent) recordSize(e *raft.Log) {
	s := &r.sizes[e.Index%trailingLogs]
	s.index, s.bytes = e.Index, entrySize(e)
}

// bytesSince returns the size of the entries after an index, as far as their sizes are known.
func (r *recent) bytesSince(index uint64) (bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := r.last; i > index; i-- {
		s := &r.sizes[i%trailingLogs]
		if s.index != i {
			break
		}
		bytes += s.bytes
	}
	return bytes
}

// entriesWithin returns how many of the newest entries fit into so many bytes.
func (r *recent) entriesWithin(bytes int) (entries uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for ; entries < min(trailingLogs, r.last); entries++ {
		s := &r.sizes[(r.last-entries)%trailingLogs]
		if bytes -= s.bytes; s.index != r.last-entries || bytes < 0 {
			break
		}
	}
	return entries
}

// watchBounds makes a snapshot when the log has grown by its limit.
func (l *Log) watchBounds() {
	tick := time.NewTicker(boundsPoll)
	defer tick.Stop()
	for {
		select {
		case <-l.closed:
			return
		case <-tick.C:
		}
		index, size := l.snapshots.latest()
		if l.recent.bytesSince(index) < max(l.cfg.bounds.snapshot, int(size)) {
			continue
		}
		if err := l.Snapshot(); err != nil {
			if l.raft.State() != raft.Shutdown {
				l.cfg.Logger.Warn("the log has grown by its bound, but no snapshot could be taken; this is tried again", "error", err)
			}
			continue
		}
		// The entries are garbage now. An idle process would keep the memory for minutes.
		debug.FreeOSMemory()
	}
}

// limitTrailingLogs tells raft how many entries to keep before a snapshot. It runs when a snapshot
// is complete, before raft deletes older entries.
func (l *Log) limitTrailingLogs() {
	r := l.running.Load()
	if r == nil {
		return
	}
	l.reload(r, func(conf *raft.ReloadableConfig) {
		conf.TrailingLogs = max(1, l.recent.entriesWithin(l.cfg.bounds.trailing))
	})
}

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
