package store

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// TestOwner checks that a directory belongs to the node that created it.
func TestOwner(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := found(t, dir)
	fill(t, s)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := openAt(t, "n2", dir); err == nil || !strings.Contains(err.Error(), "belongs to node n1") {
		t.Errorf("opened by n2: %v", err)
	}
	lead(t, mustOpen(t, "n1", dir))
}

// TestIncarnationOfACopy checks that a node whose directory was restored from a copy does not reuse earlier
// batch numbers.
func TestIncarnationOfACopy(t *testing.T) {
	t.Parallel()
	s := found(t, t.TempDir())
	fill(t, s) // a batch of incarnation 1
	if s.Incarnation() != 1 {
		t.Fatalf("incarnation %d", s.Incarnation())
	}
	later := quota.Batch{Node: "n1", Incarnation: 7, Seq: 1}
	mustApply(t, s, Command{Kind: KindBatches, Batches: [][]byte{later.Append(nil)}})
	if err := s.RaiseIncarnation(); err != nil || s.Incarnation() != 8 {
		t.Errorf("incarnation %d, want 8: %v", s.Incarnation(), err)
	}
	batch := quota.Batch{Node: "n1", Incarnation: s.Incarnation(), Seq: 1, Takes: []quota.Take{take(1, 1)}}
	res := mustApply(t, s, Command{Kind: KindBatches, Batches: [][]byte{batch.Append(nil)}})
	if res.Batches[0].Stale {
		t.Error("the frame is stale")
	}
}

// TestPrivateFiles checks that only the owner can read the store's files, even if the store did not create the
// directory.
func TestPrivateFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	s := found(t, dir)
	fill(t, s)
	if err := s.Snapshot(); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"raft.db", "snapshots"} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		if perm := info.Mode().Perm(); perm&0o077 != 0 {
			t.Errorf("%s has mode %o", name, perm)
		}
	}
}
