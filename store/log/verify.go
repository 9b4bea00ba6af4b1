package log

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// Contents describes a data directory at the time when it was opened.
type Contents struct {
	// Snapshot is the last index in the latest snapshot, or 0. Only later entries are applied again.
	Snapshot uint64
	// Members is the number of members in the latest configuration.
	Members int
}

// Contents describes what Open found.
func (l *Log) Contents() Contents { return l.contents }

// inspection verifies a data directory before raft uses it, and collects what it learns.
type inspection struct {
	dir    string
	keys   [][]byte
	logger *slog.Logger

	db        engine
	snapshots *snapshotFiles
	// written is the stored receipt, while actual describes what the engine contains.
	written, actual receipt
	values          stableValues
	// first is where the contiguous entries up to actual.Last begin.
	first uint64
	// snapshot is the latest intact snapshot, or the zero value.
	snapshot raft.SnapshotMeta
	// members is the latest configuration, and membersAt is the index of its entry.
	members   raft.Configuration
	membersAt uint64
}

// openVerified verifies the log and snapshots in cfg.Dir, and then opens them. It repairs and migrates nothing unless
// the verification succeeds. Damage that is found later is passed to onDamage.
func openVerified(cfg Config, onDamage func(error)) (*checkedEngine, *inspection, error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, nil, fmt.Errorf("data directory: %w", err)
	}
	found := &inspection{dir: cfg.Dir, keys: cfg.Keys, logger: cfg.Logger}
	db, err := found.open(cfg.Engine)
	if err != nil {
		return nil, nil, err
	}

	file, err := os.OpenFile(filepath.Join(cfg.Dir, receiptName), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	checked := &checkedEngine{
		engine:      db,
		dir:         cfg.Dir,
		onDamage:    onDamage,
		receipt:     found.actual,
		receiptFile: file,
		values:      found.values,
		first:       found.first,
	}
	checked.checkedFrom.Store(found.actual.CheckedFrom)

	// A crash during a snapshot's installation can leave older entries, after which the WAL would reject the next one.
	if last := found.actual.Last; checked.IsMonotonic() && 0 < last && last < found.snapshot.Index {
		if err := checked.DeleteRange(found.first, last); err != nil {
			return nil, nil, errors.Join(err, checked.Close())
		}
	}
	return checked, found, nil
}

// open verifies the log in its current engine, and returns it in the wanted one.
func (in *inspection) open(want Engine) (engine, error) {
	hasBolt, hasWAL := enginesIn(in.dir)
	current := engineInUse(hasBolt, hasWAL)
	want = cmp.Or(want, current)
	if !hasBolt && !hasWAL {
		current = want
	}
	tail, err := in.openCurrent(current)
	if err != nil {
		return nil, err
	}

	err = in.verify(tail)
	if err == nil && current == BoltDB && want == WAL { // the WAL doesn't allow gaps
		err = in.db.DeleteRange(0, in.first-1)
	}
	if err != nil {
		return nil, errors.Join(err, in.db.Close())
	}

	migrates := want != current || (hasBolt && hasWAL)
	if !migrates && !tail.interrupted() {
		return in.db, nil
	}
	if err := in.db.Close(); err != nil {
		return nil, err
	}
	if err := tail.repair(); err != nil {
		return nil, fmt.Errorf("cleaning up after an interrupted write: %w", err)
	}
	return openEngine(in.dir, want, in.keys, in.logger)
}

// openCurrent checks that the engine can safely read its files, and then opens it.
func (in *inspection) openCurrent(current Engine) (tail *walTail, err error) {
	boltPath := filepath.Join(in.dir, boltFile)
	if current == WAL {
		tail, err = verifyWAL(filepath.Join(in.dir, walDir))
	} else {
		err = openError(boltPath, verifyBolt(boltPath, "conf", "logs"))
	}
	if err != nil {
		return nil, err
	}
	if err := removeLeftovers(in.dir, in.logger); err != nil {
		return nil, err
	}

	if current == WAL {
		in.db, err = openEngine(in.dir, WAL, nil, in.logger)
	} else {
		in.db, err = openBolt(boltPath) // unlike openEngine, this doesn't finish a migration
	}
	return tail, err
}

// verify checks the open engine and the snapshots. The tail is nil unless the engine is an existing WAL.
func (in *inspection) verify(tail *walTail) error {
	if err := in.verifyStable(); err != nil {
		return err
	}
	if tail != nil {
		in.actual.Last = min(in.actual.Last, tail.last)
	}
	if err := in.verifyEntries(); err != nil {
		return err
	}

	redundant, err := in.chooseSnapshot()
	if err != nil {
		return err
	}
	if err := in.verifyCoverage(); err != nil {
		return err
	}

	for id, damage := range redundant {
		in.logger.Warn("removing a damaged snapshot, because the other files contain all of its data",
			"file", damage.File, "error", damage.Cause)
		if err := os.RemoveAll(in.snapshots.path(id)); err != nil {
			return err
		}
	}
	if in.membersAt <= in.snapshot.Index {
		in.members = in.snapshot.Configuration
	}
	return nil
}

// verifyStable compares the stable store with the receipt.
func (in *inspection) verifyStable() error {
	err := catchPanic(func() (err error) {
		if in.actual, in.values, err = summarizeStable(in.db, in.keys); err == nil {
			in.actual.Last, err = in.db.LastIndex()
		}
		return err
	})
	if err != nil {
		return &DamageError{stableFile(in.dir), err}
	}

	written, err := readReceipt(in.dir, in.logger)
	if err != nil {
		return err
	}
	if written == nil || written.predates(&in.actual) {
		in.written = receipt{CheckedFrom: math.MaxUint64}
		return nil
	}

	in.written = *written
	if err := written.checkStable(&in.actual); err != nil {
		return &DamageError{stableFile(in.dir), err}
	}
	return nil
}

// verifyEntries reads the log backwards, up to its beginning or a gap. BoltDB has a gap after the node has installed a
// snapshot, and the entries before it are obsolete.
func (in *inspection) verifyEntries() error {
	in.actual.CheckedFrom = min(in.written.CheckedFrom, in.actual.Last+1)

	var entry raft.Log
	for in.first = in.actual.Last + 1; in.first > 1; in.first-- {
		index := in.first - 1
		err := readEntry(in.db, index, in.actual.CheckedFrom, &entry)
		if errors.Is(err, raft.ErrLogNotFound) && index < in.actual.Last {
			break
		}
		if err == nil && entry.Type == raft.LogConfiguration {
			err = in.readMembers(&entry)
		}
		if err != nil {
			return DamagedEntry(in.dir, index, err)
		}
	}
	return nil
}

func (in *inspection) readMembers(entry *raft.Log) error {
	return catchPanic(func() error {
		members := raft.DecodeConfiguration(entry.Data)
		if entry.Index > in.membersAt {
			in.members = members
			in.membersAt = entry.Index
		}
		return nil
	})
}

// chooseSnapshot finds the latest intact snapshot. It returns the later, damaged ones by ID, and fails unless the log
// still has every entry that they add.
func (in *inspection) chooseSnapshot() (redundant map[string]*DamageError, err error) {
	if in.snapshots, err = openSnapshotFiles(in.dir, in.logger); err != nil {
		return nil, fmt.Errorf("snapshots: %w", err)
	}
	names, err := in.snapshots.names()
	if err != nil {
		return nil, fmt.Errorf("snapshots: %w", err)
	}

	redundant = map[string]*DamageError{}
	for _, name := range names {
		meta, state, err := in.snapshots.openVerified(name.id)
		if damage, ok := errors.AsType[*DamageError](err); ok {
			redundant[name.id] = damage
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("snapshots: %w", err)
		}

		in.snapshot = *meta
		_ = state.Close() // it was only read
		break
	}

	if len(redundant) > 0 && !in.canReplay(names[0]) {
		return nil, redundant[names[0].id]
	}
	return redundant, nil
}

// canReplay reports whether the log leads from the chosen snapshot to the end of a later one.
func (in *inspection) canReplay(to snapshotName) bool {
	var entry raft.Log
	err := readEntry(in.db, to.index, in.actual.CheckedFrom, &entry)
	return err == nil && entry.Term == to.term && in.first <= in.snapshot.Index+1
}

// verifyCoverage checks that the snapshot and the log together contain every entry that was written.
func (in *inspection) verifyCoverage() error {
	if in.first > in.snapshot.Index+1 {
		return damaged(stableFile(in.dir), "entries %d to %d are missing, and no snapshot in %s covers them",
			in.snapshot.Index+1, in.first-1, in.snapshots.dir)
	}
	if end := max(in.actual.Last, in.snapshot.Index); end < in.written.Last {
		return damaged(entryFile(in.dir, end+1), "the log is readable up to entry %d, but entry %d was written",
			end, in.written.Last)
	}
	return nil
}

func (in *inspection) contents() Contents {
	return Contents{Snapshot: in.snapshot.Index, Members: len(in.members.Servers)}
}
