package log

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/migrate"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
)

// Engine is an on-disk storage engine for the log.
type Engine string

// If the configured engine changes, the log is migrated at startup.
const (
	// BoltDB is a B-tree in a single file (hashicorp/raft-boltdb).
	BoltDB Engine = "boltdb"
	// WAL is a directory of append-only files (hashicorp/raft-wal). Each write costs one fsync.
	WAL Engine = "wal"
)

const (
	// boltFile holds BoltDB's log and stable store.
	boltFile = "raft.db"
	// walDir holds the WAL's log and stable store. walMeta is a bbolt database inside it, which also locks the
	// directory.
	walDir, walMeta = "wal", "wal-meta.db"
	// walSegment is the initial size of a WAL segment.
	walSegment = 8 << 20
	// migrateBatch is how many bytes a migration copies at a time.
	migrateBatch = 1 << 20
)

// movedNote is written to boltFile while the log is in walDir. Release 2b1396f knows only boltFile, and the
// note makes that release fail instead of starting with an empty log.
const movedNote = "The log of this node is in the directory wal beside this file: start it with --log-store wal.\n"

// engine is an open log with its stable store.
type engine interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// openEngine opens the log in dir with the requested engine, or with its current engine if none is requested.
// If the two differ, it first migrates the log and the given stable store keys.
func openEngine(dir string, want Engine, keys [][]byte, logger *slog.Logger) (engine, error) {
	hasBolt, hasWAL := enginesIn(dir)
	want = cmp.Or(want, engineInUse(hasBolt, hasWAL))
	switch {
	case want == BoltDB && hasWAL:
		if err := moveToBolt(dir, hasBolt, keys, logger); err != nil {
			return nil, fmt.Errorf("moving the log to %s: %w", BoltDB, err)
		}
	case want == WAL && hasBolt && !hasWAL:
		if err := moveToWAL(dir, keys, logger); err != nil {
			return nil, fmt.Errorf("moving the log to %s: %w", WAL, err)
		}
	}

	if want == WAL {
		if err := writeMovedNote(dir); err != nil {
			return nil, err
		}
		return openWAL(filepath.Join(dir, walDir), logger)
	}
	return openBolt(filepath.Join(dir, boltFile))
}

// removeLeftovers removes what an interrupted migration or snapshot has left in dir. No other process may be
// using the log. Call it before anything is written, because the leftovers may have filled the disk.
func removeLeftovers(dir string, logger *slog.Logger) error {
	removeUnfinished(filepath.Join(dir, snapshotDir), "", logger)
	for _, leftover := range []string{boltFile + ".new", walDir + ".new", walDir + ".old"} {
		if err := os.RemoveAll(filepath.Join(dir, leftover)); err != nil {
			return fmt.Errorf("data directory: %w", err)
		}
	}
	return nil
}

// enginesIn reports which engines have a log in dir. If both do, a migration was interrupted before its last
// step, and the two logs are identical.
func enginesIn(dir string) (hasBolt, hasWAL bool) {
	info, err := os.Stat(filepath.Join(dir, walDir))
	hasWAL = err == nil && info.IsDir()

	file := filepath.Join(dir, boltFile)
	if info, err = os.Stat(file); err != nil {
		return !errors.Is(err, fs.ErrNotExist), hasWAL
	}

	// No database is as small as the note. The note isn't synced, so a power failure can leave it empty.
	noteBytes := int64(len(movedNote))
	isNote := info.Size() == noteBytes || (hasWAL && info.Size() < noteBytes)
	return !isNote, hasWAL
}

func engineInUse(hasBolt, hasWAL bool) Engine {
	if hasWAL && !hasBolt {
		return WAL
	}
	return BoltDB
}

// writeMovedNote replaces boltFile with movedNote.
func writeMovedNote(dir string) error {
	file := filepath.Join(dir, boltFile)
	if err := os.WriteFile(file+".new", []byte(movedNote), 0o600); err != nil {
		return err
	}
	return renameDurably(file+".new", file)
}

// moveToWAL copies the log from boltFile to walDir. The caller then replaces boltFile.
func moveToWAL(dir string, keys [][]byte, logger *slog.Logger) error {
	src, err := openBolt(filepath.Join(dir, boltFile))
	if err != nil {
		return err
	}

	to := filepath.Join(dir, walDir)
	dst, err := openWAL(to+".new", logger)
	if err != nil {
		return errors.Join(err, src.Close())
	}

	if err := errors.Join(copyLog(dst, src, keys, WAL, logger), dst.Close(), src.Close()); err != nil {
		return err
	}
	return renameDurably(to+".new", to)
}

// moveToBolt copies the log from walDir to boltFile, unless hasBolt says that boltFile is complete.
// Then it removes walDir.
func moveToBolt(dir string, hasBolt bool, keys [][]byte, logger *slog.Logger) error {
	from, to := filepath.Join(dir, walDir), filepath.Join(dir, boltFile)
	if !hasBolt {
		src, err := openWAL(from, logger)
		if err != nil {
			return err
		}
		dst, err := openBolt(to + ".new")
		if err != nil {
			return errors.Join(err, src.Close())
		}

		if err := errors.Join(copyLog(dst, src, keys, BoltDB, logger), dst.Close(), src.Close()); err != nil {
			return err
		}
		if err := renameDurably(to+".new", to); err != nil {
			return err
		}
	}

	// Rename first, so that an interrupted removal cannot leave half a log.
	if err := renameDurably(from, from+".old"); err != nil {
		return err
	}
	return os.RemoveAll(from + ".old")
}

// copyLog copies all entries. It also copies the stable store values under raft's keys, this package's keys and
// the given keys.
func copyLog(dst, src engine, keys [][]byte, to Engine, logger *slog.Logger) error {
	first, err := src.FirstIndex()
	if err != nil {
		return err
	}
	last, err := src.LastIndex()
	if err == nil && last > 0 {
		err = migrate.CopyLogs(context.Background(), dst, src, migrateBatch, nil)
	}
	if err != nil {
		return err
	}

	for _, key := range [][]byte{[]byte(keyTerm), []byte(keyVoteTerm), keyIncarnation} {
		n, err := getUint64(src, key)
		if err == nil && n > 0 {
			err = dst.SetUint64(key, n)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}

	for _, key := range append([][]byte{[]byte(keyCandidate), keyNodeID, keyHadOthers}, keys...) {
		v, err := get(src, key)
		if err == nil && len(v) > 0 {
			err = dst.Set(key, v)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}

	logger.Info("migrated the Raft log", "to", to, "firstIndex", first, "lastIndex", last)
	return nil
}

// renameDurably renames a file or directory and syncs the change to disk.
func renameDurably(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// writeDurably writes data at an offset in a file, which it creates if necessary, and syncs the file.
func writeDurably(path string, data []byte, offset int64) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(data, offset)
	return errors.Join(err, file.Sync(), file.Close())
}

// get reads a value from a stable store, returning nil if it is missing.
func get(s raft.StableStore, key []byte) ([]byte, error) {
	v, err := s.Get(key)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, nil
	}
	return v, err
}

// getUint64 reads a number from a stable store, returning 0 if it is missing.
func getUint64(s raft.StableStore, key []byte) (uint64, error) {
	n, err := s.GetUint64(key)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return 0, nil
	}
	return n, err
}

// openBolt opens a BoltDB log, creating it if necessary.
func openBolt(path string) (engine, error) {
	db, err := raftboltdb.New(raftboltdb.Options{
		Path: path,
		// By default bbolt writes its free list on every commit, but the list is cheap to rebuild at startup.
		BoltOptions: &bbolt.Options{Timeout: time.Second, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	if err != nil {
		return nil, openError(path, err)
	}
	return db, nil
}

// openWAL opens a WAL, creating it if necessary. It blocks while another process has it open, which verifyWAL detects.
func openWAL(dir string, logger *slog.Logger) (engine, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	w, err := wal.Open(dir, wal.WithSegmentSize(walSegment), wal.WithLogger(raftLogger(logger)))
	if err != nil {
		return nil, openError(dir, err)
	}
	return w, nil
}

func openError(path string, err error) error {
	if err == nil || isDamage(err) {
		return err
	}
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return fmt.Errorf("%s is in use by another process", path)
	}
	return fmt.Errorf("opening %s: %w", path, err)
}

// logBytes returns the total size of the log's files in dir.
func logBytes(dir string) (bytes int64) {
	for _, pattern := range []string{boltFile, filepath.Join(walDir, "*")} {
		files, _ := filepath.Glob(filepath.Join(dir, pattern)) // the patterns are valid
		for _, file := range files {
			if info, err := os.Stat(file); err == nil {
				bytes += info.Size()
			}
		}
	}
	return bytes
}

// These are raft's keys for the current term and the latest vote.
const (
	keyTerm      = "CurrentTerm"
	keyVoteTerm  = "LastVoteTerm"
	keyCandidate = "LastVoteCand"
)

// failStopEngine is an engine that rejects all writes after one has failed, because the state on disk is then unknown.
type failStopEngine struct {
	engine
	dir    string
	fail   func(error) // receives the first error
	failed atomic.Pointer[error]
}

// write performs a write unless an earlier one has failed.
func (g *failStopEngine) write(op func() error) error {
	if err := g.failed.Load(); err != nil {
		return *err
	}

	err := op()
	if err == nil {
		return nil
	}

	err = fmt.Errorf("a write to %s failed: %w", g.dir, err)
	if g.failed.CompareAndSwap(nil, &err) {
		g.fail(err)
	}
	return err
}

// IsMonotonic implements raft.MonotonicLogStore.
func (g *failStopEngine) IsMonotonic() bool { return isMonotonic(g.engine) }

// StoreLog implements raft.LogStore.
func (g *failStopEngine) StoreLog(l *raft.Log) error {
	return g.write(func() error { return g.engine.StoreLog(l) })
}

// StoreLogs implements raft.LogStore.
func (g *failStopEngine) StoreLogs(l []*raft.Log) error {
	return g.write(func() error { return g.engine.StoreLogs(l) })
}

// DeleteRange implements raft.LogStore.
func (g *failStopEngine) DeleteRange(from, to uint64) error {
	return g.write(func() error { return g.engine.DeleteRange(from, to) })
}

// Set implements raft.StableStore.
func (g *failStopEngine) Set(key, value []byte) error {
	return g.write(func() error { return g.engine.Set(key, value) })
}

// SetUint64 implements raft.StableStore. Raft panics if it cannot store its term, so SetUint64 hides that error
// to let the node shut down cleanly. This is safe: the node stores no further entries or votes, so no other
// node can come to rely on the lost term.
func (g *failStopEngine) SetUint64(key []byte, value uint64) error {
	err := g.write(func() error { return g.engine.SetUint64(key, value) })
	if string(key) == keyTerm {
		return nil
	}
	return err
}

// snapshotDir is raft's name for the snapshot directory.
const snapshotDir = "snapshots"

// These stable store keys appear in the data directories of every release.
var (
	keyIncarnation = []byte("TollgateIncarnation")
	keyNodeID      = []byte("TollgateNodeID")
	keyHadOthers   = []byte("TollgateHadOthers")
)

// readStable verifies that the data belongs to this node, and increments the incarnation.
func (l *Log) readStable() error {
	if err := l.readOwner(); err != nil {
		return err
	}

	n, err := getUint64(l.db, keyIncarnation)
	if err != nil {
		return err
	}
	if n == 0 && !l.fresh {
		// The log is missing but the snapshots are not, so this node has forgotten its vote. Its incarnation
		// would also restart at 1, and the cluster would discard its quota batches as stale.
		return fmt.Errorf("%s is missing, but its snapshots exist: restore it, or remove this node from the cluster and start it with an empty directory",
			filepath.Join(l.cfg.Dir, boltFile))
	}
	return l.setIncarnation(n + 1)
}

// readOwner fails if the directory belongs to a different node ID, because the cluster would then count one
// node twice.
func (l *Log) readOwner() error {
	owner, err := l.Stable(keyNodeID)
	if err != nil {
		return err
	}
	if len(owner) > 0 && string(owner) != l.cfg.ID {
		return fmt.Errorf("it belongs to node %s: start it with --id %s, or give %s its own directory", owner, owner, l.cfg.ID)
	}
	return l.db.Set(keyNodeID, []byte(l.cfg.ID))
}

// Stable returns a value stored with SetStable, or nil.
func (l *Log) Stable(key []byte) ([]byte, error) { return get(l.db, key) }

// SetStable durably stores a value on this node only. The key must be listed in Config.Keys.
func (l *Log) SetStable(key, value []byte) error { return l.db.Set(key, value) }

// Incarnation returns how many times this replica has been opened, including now.
func (l *Log) Incarnation() uint64 { return l.incarnation.Load() }

// RaiseIncarnation raises the incarnation above the given value, which the cluster has already seen. This is
// necessary after the directory was restored from an older copy.
func (l *Log) RaiseIncarnation(seen uint64) error {
	if seen < l.Incarnation() {
		return nil
	}
	return l.setIncarnation(seen + 1)
}

func (l *Log) setIncarnation(n uint64) error {
	if err := l.db.SetUint64(keyIncarnation, n); err != nil {
		return err
	}
	l.incarnation.Store(n)
	return nil
}

// HadOthers reports whether this node's cluster has ever had another member.
func (l *Log) HadOthers() bool {
	if l.hadOthers.Load() {
		return true
	}

	stored, err := l.Stable(keyHadOthers)
	if err == nil && stored == nil && len(l.configured()) > 1 {
		stored = []byte{1}
		err = l.SetStable(keyHadOthers, stored)
	}
	if err != nil {
		l.cfg.Logger.Error("cannot record that the cluster has other members", "error", err)
	}
	l.hadOthers.Store(stored != nil)
	return stored != nil
}
