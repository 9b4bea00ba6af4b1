package log

import (
	"errors"
	"runtime/debug"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// bounds limits the log's size in bytes. Counting entries is not enough, because they range from a few dozen
// bytes to over 100,000.
type bounds struct {
	// snapshot is how much the log may grow between snapshots. The latest snapshot's size applies instead if it
	// is larger, so that snapshots never cause more writes than the log itself.
	snapshot int
	// trailing is how much of the log is kept after a snapshot, for followers that are slightly behind.
	trailing int
	// memory is how much of the log's tail is cached, since those entries are about to be sent and applied.
	memory int
}

var defaultBounds = bounds{snapshot: 8 << 20, trailing: 4 << 20, memory: 2 << 20}

const (
	// maxRequestBytes limits an RPC to a follower, unless a single entry is larger. At 20 Mbit/s, it delays the
	// next heartbeat by 52 ms.
	maxRequestBytes = 128 << 10

	// boundsPoll is the interval between checks of the log's size.
	boundsPoll = time.Second
)

// entryBytes is an entry's approximate overhead.
const entryBytes = 64

// entrySize returns an entry's size in bytes.
func entrySize(e *raft.Log) int { return entryBytes + len(e.Data) + len(e.Extensions) }

// tailCache is a write-through cache for the log's tail. It also tracks the sizes of the last trailingLogs
// entries.
type tailCache struct {
	raft.LogStore
	limit int

	mu sync.Mutex
	// entries is the contiguous tail of the log, and bytes is its size.
	entries []*raft.Log
	bytes   int
	// sizes is a ring buffer of entry sizes, indexed by log index modulo trailingLogs.
	sizes [trailingLogs]struct {
		index uint64
		bytes int
	}
	last uint64 // the latest index

	// snapshot returns the latest snapshot's last index and term. It is nil in tests.
	snapshot func() (index, term uint64)
}

func newTailCache(store raft.LogStore, limit int) (*tailCache, error) {
	last, err := store.LastIndex()
	return &tailCache{LogStore: store, limit: limit, last: last}, err
}

// IsMonotonic implements raft.MonotonicLogStore.
func (r *tailCache) IsMonotonic() bool { return isMonotonic(r.LogStore) }

// isMonotonic reports whether a log store rejects gaps, as the WAL does.
func isMonotonic(store raft.LogStore) bool {
	m, ok := store.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// GetLog implements raft.LogStore. If the log starts right after the latest snapshot, GetLog synthesizes the
// snapshot's last entry, with only its index and term.
//
// Raft needs those two values to send the first entry after a snapshot, but remembers them only until the
// follower has stored such an entry. If the response is then lost, the follower would reject all further
// entries and be sent the snapshot again. The missing payload is harmless: to send the synthesized entry, a
// leader would need the entry before it.
func (r *tailCache) GetLog(index uint64, entry *raft.Log) error {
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
func (r *tailCache) StoreLog(entry *raft.Log) error { return r.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (r *tailCache) StoreLogs(entries []*raft.Log) error {
	if err := r.LogStore.StoreLogs(entries); err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range entries {
		if n := len(r.entries); n > 0 && e.Index != r.entries[n-1].Index+1 {
			r.clear()
		}
		r.entries = append(r.entries, e)
		r.bytes = r.bytes + entrySize(e)
		r.last = e.Index
		r.recordSize(e)
	}

	drop := 0
	for ; r.bytes > r.limit; drop++ {
		r.bytes -= entrySize(r.entries[drop])
		r.entries[drop] = nil
	}
	r.entries = r.entries[drop:] // the dropped slots are freed when append reallocates
	return nil
}

// DeleteRange implements raft.LogStore.
func (r *tailCache) DeleteRange(from, to uint64) error {
	r.mu.Lock()
	if n := len(r.entries); n > 0 && to >= r.entries[0].Index {
		r.clear()
	}
	r.mu.Unlock()

	if err := r.LogStore.DeleteRange(from, to); err != nil {
		return err
	}

	last, err := r.LogStore.LastIndex()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = last
	return err
}

func (r *tailCache) clear() { r.entries, r.bytes = nil, 0 }

func (r *tailCache) recordSize(e *raft.Log) {
	s := &r.sizes[e.Index%trailingLogs]
	s.index, s.bytes = e.Index, entrySize(e)
}

// bytesSince returns the total size of the entries after index, as far as their sizes are known.
func (r *tailCache) bytesSince(index uint64) (bytes int) {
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

// entriesWithin returns how many of the latest entries fit in that many bytes.
func (r *tailCache) entriesWithin(bytes int) (entries uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for ; entries < min(trailingLogs, r.last); entries++ {
		s := &r.sizes[(r.last-entries)%trailingLogs]
		bytes -= s.bytes
		if s.index != r.last-entries || bytes < 0 {
			break
		}
	}
	return entries
}

// watchBounds takes a snapshot whenever the log has grown past its bound, or the latest snapshot is damaged.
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
		withinBound := l.recent.bytesSince(index) < max(l.cfg.bounds.snapshot, int(size))
		if withinBound && !l.snapshotFiles.damaged.Load() {
			continue
		}
		if err := l.Snapshot(); err != nil {
			if l.raft.State() != raft.Shutdown {
				l.cfg.Logger.Warn("a snapshot is due, but it failed; retrying", "error", err)
			}
			continue
		}

		// Release the truncated entries now, since an idle process would hold the memory for minutes.
		debug.FreeOSMemory()
	}
}

// limitTrailingLogs tells raft how many entries to keep. It runs after a snapshot is written and before raft
// truncates the log.
func (l *Log) limitTrailingLogs() {
	r := l.running.Load()
	if r == nil {
		return
	}
	l.reload(r, func(conf *raft.ReloadableConfig) {
		conf.TrailingLogs = max(1, l.recent.entriesWithin(l.cfg.bounds.trailing))
	})
}

// snapshots is a snapshot store that tracks the latest snapshot.
type snapshots struct {
	raft.SnapshotStore
	// onWritten is called after a snapshot is written and before raft truncates the log.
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
		s.index = list[0].Index
		s.term = list[0].Term
		s.size = list[0].Size
	}
	return s, err
}

// latest returns the latest snapshot's index and size, or zeros.
func (s *snapshots) latest() (index uint64, size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.index, s.size
}

// end returns the latest snapshot's last index and term.
func (s *snapshots) end() (index, term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.index, s.term
}

// duration returns how long the latest snapshot took to write, or 0 if this process has not written one.
func (s *snapshots) duration() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.took
}

// Create implements raft.SnapshotStore.
func (s *snapshots) Create(
	version raft.SnapshotVersion,
	index, term uint64,
	configuration raft.Configuration,
	configurationIndex uint64,
	trans raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, err
	}
	return &snapshotWriter{SnapshotSink: sink, store: s, index: index, term: term, begin: time.Now()}, nil
}

// snapshotWriter is a snapshot that raft is writing.
type snapshotWriter struct {
	raft.SnapshotSink
	store  *snapshots
	index  uint64
	term   uint64
	size   int64
	begin  time.Time
	closed bool
}

// Write implements io.Writer.
func (w *snapshotWriter) Write(b []byte) (int, error) {
	n, err := w.SnapshotSink.Write(b)
	w.size += int64(n)
	return n, err
}

// Close completes the snapshot. Raft sometimes calls it twice.
func (w *snapshotWriter) Close() error {
	err := w.SnapshotSink.Close()
	if err != nil || w.closed {
		return err
	}

	w.closed = true
	w.store.mu.Lock()
	w.store.index = w.index
	w.store.term = w.term
	w.store.size = w.size
	w.store.took = time.Since(w.begin)
	w.store.mu.Unlock()

	w.store.onWritten()
	return nil
}
