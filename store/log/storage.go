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

// Engine is the storage of the log on the disk.
type Engine string

// The engines. If another engine is configured, the log moves when the node starts.
const (
	// BoltDB is a B-tree in one file (hashicorp/raft-boltdb).
	BoltDB Engine = "boltdb"
	// WAL is a directory of files that only grow (hashicorp/raft-wal). A write costs one fsync.
	WAL Engine = "wal"
)

const (
	// boltFile contains the log and the stable store of BoltDB.
	boltFile = "raft.db"
	// walDir contains the log and the stable store of WAL. The file walMeta in it is a bbolt
	// database, which locks the directory.
	walDir, walMeta = "wal", "wal-meta.db"
	// walSegment is the initial size of a file in walDir.
	walSegment = 8 << 20
	// migrateBatch is the number of bytes that are copied at once.
	migrateBatch = 1 << 20
)

// movedNote is the content of boltFile while the log is in walDir. Release 2b1396f knows only
// boltFile. It refuses this file, instead of starting with an empty log.
const movedNote = "The log of this node is in the directory wal beside this file: start it with --log-store wal.\n"

// engine is an open log with its stable store.
type engine interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// openEngine opens the log in dir. An empty want is the engine that has the log now. If another
// engine has the log, openEngine first moves it, together with the values of keys in the stable
// store.
func openEngine(dir string, want Engine, keys [][]byte, logger *slog.Logger) (engine, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	for _, leftover := range []string{boltFile + ".new", walDir + ".new", walDir + ".old"} { // from an interrupted move
		if err := os.RemoveAll(filepath.Join(dir, leftover)); err != nil {
			return nil, fmt.Errorf("data directory: %w", err)
		}
	}
	hasBolt, hasWAL := enginesIn(dir)
	switch want = cmp.Or(want, engineInUse(hasBolt, hasWAL)); {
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

// enginesIn returns which engines have a log in dir. If both have one, a move was interrupted
// before its last step, and both logs are equal.
func enginesIn(dir string) (hasBolt, hasWAL bool) {
	info, err := os.Stat(filepath.Join(dir, walDir))
	hasWAL = err == nil && info.IsDir()
	file := filepath.Join(dir, boltFile)
	if info, err = os.Stat(file); err == nil && info.Size() == int64(len(movedNote)) {
		text, err := os.ReadFile(file)
		return err != nil || string(text) != movedNote, hasWAL
	}
	return !errors.Is(err, fs.ErrNotExist), hasWAL
}

func engineInUse(hasBolt, hasWAL bool) Engine {
	if hasWAL && !hasBolt {
		return WAL
	}
	return BoltDB
}

// writeMovedNote replaces boltFile by movedNote.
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
	if err := renameDurably(from, from+".old"); err != nil { // in one step: an interrupted removal must not leave half a log
		return err
	}
	return os.RemoveAll(from + ".old")
}

// copyLog copies all entries, and the values of raft's own keys, of ours, and of the given keys.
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
	for _, key := range [][]byte{[]byte(keyTerm), []byte("LastVoteTerm"), keyIncarnation} {
		n, err := getUint64(src, key)
		if err == nil && n > 0 {
			err = dst.SetUint64(key, n)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	for _, key := range append([][]byte{[]byte("LastVoteCand"), keyNodeID, keyHadOthers}, keys...) {
		v, err := get(src, key)
		if err == nil && len(v) > 0 {
			err = dst.Set(key, v)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	logger.Info("the log is moved", "to", to, "firstIndex", first, "lastIndex", last)
	return nil
}

// renameDurably renames a file or directory. The new name is on the disk when it returns.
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

// get reads a value of a stable store. The result is nil without one.
func get(s raft.StableStore, key []byte) ([]byte, error) {
	v, err := s.Get(key)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, nil
	}
	return v, err
}

// getUint64 reads a number of a stable store. The result is 0 without one.
func getUint64(s raft.StableStore, key []byte) (uint64, error) {
	n, err := s.GetUint64(key)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return 0, nil
	}
	return n, err
}

// openBolt opens a log of BoltDB, and creates it if it is missing.
func openBolt(path string) (engine, error) {
	if err := checkNotTruncated(path); err != nil {
		return nil, openError(path, err)
	}
	db, err := raftboltdb.New(raftboltdb.Options{
		Path: path,
		// bbolt would write its list of free pages with every commit. The list is cheap to rebuild
		// at a start.
		BoltOptions: &bbolt.Options{Timeout: time.Second, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	if err != nil {
		return nil, openError(path, err)
	}
	return db, nil
}

// openWAL opens a log of WAL, and creates it if it is missing.
func openWAL(dir string, logger *slog.Logger) (engine, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := checkNotTruncated(filepath.Join(dir, walMeta)); err != nil { // without this check, WAL waits for ever if another process has the file
		return nil, openError(dir, err)
	}
	w, err := wal.Open(dir, wal.WithSegmentSize(walSegment), wal.WithLogger(raftLogger(logger)))
	if err != nil {
		return nil, openError(dir, err)
	}
	return w, nil
}

func openError(path string, err error) error {
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return fmt.Errorf("%s is in use by another process", path)
	}
	return fmt.Errorf("opening %s: %w", path, err)
}

// checkNotTruncated fails if a database is shorter than its header says, for example because the
// disk was full when somebody copied it. bbolt would panic in another goroutine.
func checkNotTruncated(path string) error {
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return nil // the file is new, or opening it returns the error
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second, ReadOnly: true})
	if err != nil {
		return err
	}
	defer db.Close()
	return db.View(func(tx *bbolt.Tx) error {
		info, err := os.Stat(path)
		if err == nil && info.Size() < tx.Size() {
			err = fmt.Errorf("the file is cut off: it has %d bytes, must have %d or more", info.Size(), tx.Size())
		}
		return err
	})
}

// logBytes returns the size of all files with the log in dir.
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

// keyTerm is raft's own key for the current term.
const keyTerm = "CurrentTerm"

// guarded is an engine that refuses all writes after a failed one, because nobody knows what the
// failed write left on the disk.
type guarded struct {
	engine
	dir    string
	fail   func(error) // gets the first error
	failed atomic.Pointer[error]
}

// write runs a write, unless an earlier one has failed.
func (g *guarded) write(op func() error) error {
	if err := g.failed.Load(); err != nil {
		return *err
	}
	err := op()
	if err == nil {
		return nil
	}
	err = fmt.Errorf("a write to %s has failed: %w", g.dir, err)
	if g.failed.CompareAndSwap(nil, &err) {
		g.fail(err)
	}
	return err
}

// IsMonotonic implements raft.MonotonicLogStore.
func (g *guarded) IsMonotonic() bool { return isMonotonic(g.engine) }

// StoreLog implements raft.LogStore.
func (g *guarded) StoreLog(l *raft.Log) error {
	return g.write(func() error { return g.engine.StoreLog(l) })
}

// StoreLogs implements raft.LogStore.
func (g *guarded) StoreLogs(l []*raft.Log) error {
	return g.write(func() error { return g.engine.StoreLogs(l) })
}

// DeleteRange implements raft.LogStore.
func (g *guarded) DeleteRange(least, most uint64) error {
	return g.write(func() error { return g.engine.DeleteRange(least, most) })
}

// Set implements raft.StableStore.
func (g *guarded) Set(key, value []byte) error {
	return g.write(func() error { return g.engine.Set(key, value) })
}

// SetUint64 implements raft.StableStore. If raft cannot store its term, it panics. So SetUint64
// hides this error, and the node stops in its usual order. Meanwhile the node stores no entry and
// no vote, so no other node relies on the lost term.
func (g *guarded) SetUint64(key []byte, value uint64) error {
	err := g.write(func() error { return g.engine.SetUint64(key, value) })
	if string(key) == keyTerm {
		return nil
	}
	return err
}

// snapshotDir is the name that raft gives to the directory with the snapshots.
const snapshotDir = "snapshots"

// Our keys in the stable store. Data directories of all releases contain these names.
var (
	keyIncarnation = []byte("TollgateIncarnation")
	keyNodeID      = []byte("TollgateNodeID")
	keyHadOthers   = []byte("TollgateHadOthers")
)

// readStable checks whose data this is, and counts this start.
func (l *Log) readStable() error {
	if err := l.readOwner(); err != nil {
		return err
	}
	n, err := getUint64(l.db, keyIncarnation)
	if err != nil {
		return err
	}
	if n == 0 && !l.fresh {
		// The log is missing, but not the snapshots. This node has forgotten its vote. It would
		// also count its starts from 1 again, and the group would take its new quota frames for old
		// ones.
		return fmt.Errorf("%s is lost, but there are snapshots beside it: put it back, or let this node leave and start from an empty directory", filepath.Join(l.cfg.Dir, boltFile))
	}
	return l.setIncarnation(n + 1)
}

// readOwner fails if the directory belongs to another node. With another ID, the group would count
// this node twice.
func (l *Log) readOwner() error {
	owner, err := l.Stable(keyNodeID)
	if err != nil {
		return err
	}
	if len(owner) > 0 && string(owner) != l.cfg.ID {
		return fmt.Errorf("it belongs to node %s: start it with --id %s, or give %s a directory of its own", owner, owner, l.cfg.ID)
	}
	return l.db.Set(keyNodeID, []byte(l.cfg.ID))
}

// Stable returns a value that SetStable has stored on this node; nil without one.
func (l *Log) Stable(key []byte) ([]byte, error) { return get(l.db, key) }

// SetStable stores a value on this node only. The value is on the disk when SetStable returns.
// Config.Keys must contain the key.
func (l *Log) SetStable(key, value []byte) error { return l.db.Set(key, value) }

// Incarnation returns how often this replica was opened, including this time.
func (l *Log) Incarnation() uint64 { return l.incarnation.Load() }

// RaiseIncarnation makes the incarnation greater than seen, which another member remembers. This is
// necessary after somebody has restored an older copy of the directory.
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

// HadOthers reports whether the group of this node has ever had another member.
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
		l.cfg.Logger.Error("could not remember that the cluster has other members", "error", err)
	}
	l.hadOthers.Store(stored != nil)
	return stored != nil
}
