package log

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// newMemoryLog returns a recent cache in front of an in-memory log.
func newMemoryLog(t *testing.T, limit int) (*tailCache, *raft.InmemStore) {
	t.Helper()
	store := raft.NewInmemStore()
	r, err := newTailCache(store, limit)
	if err != nil {
		t.Fatal(err)
	}
	return r, store
}

func entry(index uint64, size int) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Data: make([]byte, size-entryBytes)}
}

// TestRecent checks that the log returns the stored entries from memory or disk, and that the cache stays
// within its limit.
func TestRecent(t *testing.T) {
	t.Parallel()
	r, _ := newMemoryLog(t, 1000)
	put := func(entries ...*raft.Log) {
		t.Helper()
		if err := r.StoreLogs(entries); err != nil {
			t.Fatal(err)
		}
		if r.bytes > 1000 {
			t.Errorf("%d bytes are in memory", r.bytes)
		}
	}
	has := func(index uint64, size int) {
		t.Helper()
		var e raft.Log
		if err := r.GetLog(index, &e); err != nil || e.Index != index || entrySize(&e) != size {
			t.Errorf("entry %d: index %d of %d bytes, want %d: %v", index, e.Index, entrySize(&e), size, err)
		}
	}
	for i := range uint64(10) {
		put(entry(i+1, 300))
	}
	if len(r.entries) != 3 {
		t.Errorf("%d entries are in memory", len(r.entries))
	}
	for i := range uint64(10) {
		has(i+1, 300)
	}
	put(entry(11, 5000), entry(12, 200))
	has(11, 5000)
	has(12, 200)
	if got := r.bytesSince(9); got != 5500 {
		t.Errorf("since 9: %d bytes", got)
	}
	for bytes, want := range map[int]uint64{199: 0, 200: 1, 5199: 1, 5200: 2, 5799: 3, 5800: 4, 1 << 20: 12} {
		if got := r.entriesWithin(bytes); got != want {
			t.Errorf("%d bytes: the last %d entries, want %d", bytes, got, want)
		}
	}

	// A follower deletes its last entries and gets others.
	if err := r.DeleteRange(11, 12); err != nil {
		t.Fatal(err)
	}
	if err := r.GetLog(11, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("a deleted entry: %v", err)
	}
	put(entry(11, 100))
	has(11, 100)
	if got := r.bytesSince(9); got != 400 {
		t.Errorf("since 9, after the tail was rewritten: %d bytes", got)
	}
	// After a snapshot from the leader, the log starts again at a later index.
	put(entry(100, 100))
	has(100, 100)
	has(11, 100)
}

// TestSizesAfterRestart checks that after a restart, the log knows the sizes of the entries that raft has read.
func TestSizesAfterRestart(t *testing.T) {
	t.Parallel()
	_, store := newMemoryLog(t, 0)
	for i := range uint64(5) {
		if err := store.StoreLog(entry(i+1, 300)); err != nil {
			t.Fatal(err)
		}
	}
	r, err := newTailCache(store, 1000)
	if err != nil {
		t.Fatal(err)
	}
	for i := range uint64(3) {
		if err := r.GetLog(i+3, new(raft.Log)); err != nil {
			t.Fatal(err)
		}
	}
	if since, within := r.bytesSince(0), r.entriesWithin(1<<20); since != 900 || within != 3 {
		t.Errorf("%d bytes since 0; %d entries within 1 MiB", since, within)
	}
}

// TestEntriesPerRequest checks that a request contains as many entries as fit, and at least one.
func TestEntriesPerRequest(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		sizes []int
		want  int
	}{
		{nil, 0},
		{[]int{100, 100}, 2},
		{[]int{10 * maxRequestBytes, 100}, 1},
		{[]int{maxRequestBytes - 100, 100, 100}, 2},
		{[]int{100, 10 * maxRequestBytes, 100}, 1},
	} {
		var entries []*raft.Log
		for i, size := range c.sizes {
			entries = append(entries, entry(uint64(i+1), size))
		}
		if got := entriesPerRequest(entries); got != c.want {
			t.Errorf("of entries of %v bytes %d are carried, want %d", c.sizes, got, c.want)
		}
	}
}

// numberOfSize returns a toy's payload padded to the given size.
func numberOfSize(size int) []byte { return append(number(1), make([]byte, size)...) }

// TestBounds checks that each member's log stays within its limits for any entry size, and that a member that
// was down catches up.
func TestBounds(t *testing.T) {
	t.Parallel()
	small := func(cfg *Config) { cfg.bounds = bounds{snapshot: 256 << 10, trailing: 64 << 10, memory: 32 << 10} }
	leader, away := start(t, "n1", t.TempDir(), small), start(t, "n2", t.TempDir(), small)
	if err := leader.Bootstrap(); err != nil {
		t.Fatal(err)
	}
	lead(t, leader)
	if err := leader.Add(Server{ID: "n2", Address: away.cfg.Address}, 0); err != nil {
		t.Fatal(err)
	}
	if err := away.Close(); err != nil {
		t.Fatal(err)
	}
	for index := uint64(0); index == 0; index, _ = leader.snapshots.latest() {
		if _, err := leader.Propose(numberOfSize(16 << 10)).Wait(t.Context()); err != nil && !errors.Is(err, ErrNotLeader) {
			t.Fatal(err)
		}
	}
	poll.Until(t, "the log is cut", func() error {
		first, err := leader.db.FirstIndex()
		return poll.That(err == nil && first > 2, err, first)
	})
	index, _ := leader.snapshots.latest()
	first, _ := leader.db.FirstIndex()
	if before := leader.recent.bytesSince(first-1) - leader.recent.bytesSince(index); before > 64<<10 {
		t.Errorf("%d bytes are kept from before the snapshot", before)
	}
	ln := away.cfg.Network.(tcp)
	back := start(t, "n2", away.cfg.Dir, nil)
	ln.Close()
	if err := leader.Add(Server{ID: "n2", Address: back.cfg.Address}, 0); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the member is back", func() error { return poll.Equal(back.toy.state(), leader.toy.state()) })
}

// TestSnapshotEnd checks that a log that starts after the latest snapshot knows the term of the snapshot's last
// entry, but no earlier entries.
func TestSnapshotEnd(t *testing.T) {
	t.Parallel()
	store := raft.NewInmemStore()
	r, err := newTailCache(store, 0)
	if err != nil {
		t.Fatal(err)
	}
	r.snapshot = func() (index, term uint64) { return 202, 4 }
	if err := r.StoreLogs([]*raft.Log{{Index: 203, Term: 5}, {Index: 204, Term: 5}}); err != nil {
		t.Fatal(err)
	}
	for index, term := range map[uint64]uint64{201: 0, 202: 4, 203: 5, 204: 5, 205: 0} {
		var entry raft.Log
		if err := r.GetLog(index, &entry); (err == nil) != (term > 0) || err == nil && (entry.Index != index || entry.Term != term) {
			t.Errorf("entry %d: %+v, %v", index, entry, err)
		}
	}
}
