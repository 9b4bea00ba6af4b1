package log

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Raft stores each snapshot in a directory named TERM-INDEX-TIME, which has a suffix until it is complete.
const (
	unfinishedSuffix = ".tmp"
	snapshotState    = "state.bin"
	snapshotMeta     = "meta.json"
	// snapshotMetaSum is our addition, because raft's checksum doesn't cover the members in snapshotMeta.
	snapshotMetaSum = "meta.crc"
)

// snapshotFiles wraps raft's snapshot store, which skips damaged snapshots, trusts their metadata, and leaves unfinished
// ones behind.
type snapshotFiles struct {
	store  *raft.FileSnapshotStore
	dir    string
	logger *slog.Logger
	// damaged is set from when a snapshot turns out to be damaged until a new one has been written.
	damaged atomic.Bool
}

// openSnapshotFiles opens the snapshots in a data directory, which the caller must have locked.
func openSnapshotFiles(dataDir string, logger *slog.Logger) (*snapshotFiles, error) {
	// Raft must not delete old snapshots, because it takes their paths from the unverified metadata.
	store, err := raft.NewFileSnapshotStoreWithLogger(dataDir, math.MaxInt, raftLogger(logger))
	if err != nil {
		return nil, err
	}

	s := &snapshotFiles{store: store, dir: filepath.Join(dataDir, snapshotDir), logger: logger}
	return s, os.Chmod(s.dir, 0o700) // raft creates it world-readable
}

func (s *snapshotFiles) path(parts ...string) string {
	return filepath.Join(s.dir, filepath.Join(parts...))
}

// removeUnfinished removes the unfinished snapshots in dir whose names begin with prefix.
func removeUnfinished(dir, prefix string, logger *slog.Logger) {
	entries, _ := os.ReadDir(dir) // listing the snapshots reports the error
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), prefix) || !strings.HasSuffix(entry.Name(), unfinishedSuffix) {
			continue
		}

		path := filepath.Join(dir, entry.Name())
		if err := os.RemoveAll(path); err != nil {
			logger.Warn("cannot remove an unfinished snapshot", "directory", path, "error", err)
		} else {
			logger.Info("removed an unfinished snapshot", "directory", path)
		}
	}
}

type snapshotName struct {
	id                string
	term, index, time uint64
}

func snapshotPrefix(term, index uint64) string { return fmt.Sprintf("%d-%d-", term, index) }

// names lists the complete snapshots, latest first.
func (s *snapshotFiles) names() (names []snapshotName, err error) {
	entries, err := os.ReadDir(s.dir)
	for _, entry := range entries {
		n := snapshotName{id: entry.Name()}
		if _, err := fmt.Sscanf(n.id, "%d-%d-%d\n", &n.term, &n.index, &n.time); err == nil && entry.IsDir() {
			names = append(names, n)
		}
	}

	slices.SortFunc(names, func(a, b snapshotName) int {
		return cmp.Or(cmp.Compare(b.term, a.term), cmp.Compare(b.index, a.index), cmp.Compare(b.time, a.time))
	})
	return names, err
}

// membersChecksum covers the metadata that can't be verified against the snapshot's name or state.
func membersChecksum(members raft.Configuration, index uint64) []byte {
	sum := crc32.New(castagnoli)
	fmt.Fprintln(sum, index)
	for _, m := range members.Servers {
		fmt.Fprintln(sum, int(m.Suffrage), m.ID, m.Address)
	}
	return sum.Sum(nil)
}

// readMeta returns a snapshot's verified metadata.
func (s *snapshotFiles) readMeta(id string) (*raft.SnapshotMeta, error) {
	path := s.path(id, snapshotMeta)
	var meta raft.SnapshotMeta
	raw, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(raw, &meta)
	}
	if err != nil {
		return nil, blame(path, err)
	}
	if meta.Version != 1 || meta.ID != id || !strings.HasPrefix(id, snapshotPrefix(meta.Term, meta.Index)) {
		return nil, damaged(path, "it describes a different snapshot")
	}

	sum, err := os.ReadFile(s.path(id, snapshotMetaSum))
	switch {
	case errors.Is(err, fs.ErrNotExist): // written by an older release
	case err != nil:
		return nil, blame(s.path(id, snapshotMetaSum), err)
	case !bytes.Equal(sum, membersChecksum(meta.Configuration, meta.ConfigurationIndex)):
		return nil, damaged(path, "it doesn't match the checksum in %s", snapshotMetaSum)
	}
	return &meta, nil
}

// openVerified verifies an entire snapshot, and opens its state.
func (s *snapshotFiles) openVerified(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, err := s.readMeta(id)
	if err != nil {
		return nil, nil, err
	}

	path := s.path(id, snapshotState)
	info, err := os.Stat(path)
	if err != nil {
		return nil, nil, blame(path, err)
	}
	if info.Size() != meta.Size {
		return nil, nil, damaged(path, "it has %d bytes, but %s specifies %d", info.Size(), snapshotMeta, meta.Size)
	}

	_, state, err := s.store.Open(id)
	if err != nil {
		return nil, nil, blame(path, fmt.Errorf("verifying it against the checksum in %s: %w", snapshotMeta, err))
	}
	return meta, state, nil
}

// List implements raft.SnapshotStore. It returns only the latest snapshot, because raft would fall back to an older one
// without checking that the log continues from there.
func (s *snapshotFiles) List() ([]*raft.SnapshotMeta, error) {
	names, err := s.names()
	if err != nil || len(names) == 0 {
		return nil, err
	}

	meta, err := s.readMeta(names[0].id)
	if err != nil {
		return nil, s.noteDamage(err)
	}
	return []*raft.SnapshotMeta{meta}, nil
}

// Open implements raft.SnapshotStore.
func (s *snapshotFiles) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, state, err := s.openVerified(id)
	return meta, state, s.noteDamage(err)
}

// noteDamage requests a new snapshot after a DamageError, and drops the error's advice. A running node has the whole
// state in memory, possibly as the cluster's only intact copy, so it must not stop.
func (s *snapshotFiles) noteDamage(err error) error {
	damage, ok := errors.AsType[*DamageError](err)
	if !ok {
		return err
	}

	if s.damaged.CompareAndSwap(false, true) {
		s.logger.Error("a snapshot is damaged; replacing it", "file", damage.File, "error", damage.Cause)
	}
	return fmt.Errorf("%s: %w", damage.File, damage.Cause)
}

// explain replaces an error from raft's startup if the machine has rejected the snapshot, because raft omits the reason.
func (s *snapshotFiles) explain(err error, machine *fsm) error {
	names, _ := s.names()
	if machine.restoreErr == nil || len(names) == 0 {
		return err
	}
	return fmt.Errorf("loading %s: %w", s.path(names[0].id, snapshotState), machine.restoreErr)
}

// Create implements raft.SnapshotStore.
func (s *snapshotFiles) Create(
	version raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersAt uint64, trans raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.store.Create(version, index, term, members, membersAt, trans)
	if err != nil {
		removeUnfinished(s.dir, snapshotPrefix(term, index), s.logger)
		return nil, err
	}

	unfinished := unfinishedSnapshot{sink, s}
	if err := writeDurably(unfinished.path(snapshotMetaSum), membersChecksum(members, membersAt), 0); err != nil {
		return nil, errors.Join(err, unfinished.Cancel())
	}
	return unfinished, nil
}

// removeOld removes the snapshots that are no longer retained.
func (s *snapshotFiles) removeOld() error {
	names, err := s.names()
	for _, name := range names[min(retainedSnapshots, len(names)):] {
		err = errors.Join(err, os.RemoveAll(s.path(name.id)))
	}
	return err
}

// unfinishedSnapshot is a snapshot that leaves no files behind if it fails.
type unfinishedSnapshot struct {
	raft.SnapshotSink
	files *snapshotFiles
}

func (u unfinishedSnapshot) path(file string) string {
	return u.files.path(u.ID()+unfinishedSuffix, file)
}

// Close implements raft.SnapshotSink.
func (u unfinishedSnapshot) Close() error {
	if err := u.SnapshotSink.Close(); err != nil {
		return errors.Join(err, u.Cancel())
	}
	u.files.damaged.Store(false)
	return u.files.removeOld()
}

// Cancel implements raft.SnapshotSink. On a full disk, raft neither closes nor removes the state file, so only
// truncating it frees the space.
func (u unfinishedSnapshot) Cancel() error {
	err := u.SnapshotSink.Cancel()
	_ = os.Truncate(u.path(snapshotState), 0) // it is usually gone
	removeUnfinished(u.files.dir, u.ID(), u.files.logger)
	return err
}
