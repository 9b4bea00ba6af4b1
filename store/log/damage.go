package log

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"runtime/debug"

	"github.com/hashicorp/raft"
)

// DamageError means that one of the log's files no longer contains what was written to it.
type DamageError struct {
	File  string
	Cause error
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("%s is damaged: %v. To recover, move this node's data directory aside and start the node "+
		"with --join and an empty directory. If the other members have no quorum, first run tollgate recover on "+
		"one of them. If no member is intact, create a new cluster and run tollgate restore with your latest backup",
		e.File, e.Cause)
}

func damaged(file, format string, args ...any) error {
	return &DamageError{file, fmt.Errorf(format, args...)}
}

func isDamage(err error) bool {
	_, ok := errors.AsType[*DamageError](err)
	return ok
}

// DamagedEntry returns a DamageError that names the file in which the log in dir stores an entry.
func DamagedEntry(dir string, index uint64, cause error) error {
	return damaged(entryFile(dir, index), "log entry %d: %w", index, cause)
}

// entryFile returns the file that holds an entry, or should hold it.
func entryFile(dir string, index uint64) string {
	if engineInUse(enginesIn(dir)) == BoltDB {
		return filepath.Join(dir, boltFile)
	}
	return segmentFile(filepath.Join(dir, walDir), index)
}

// stableFile returns the file that holds the stable store.
func stableFile(dir string) string {
	if engineInUse(enginesIn(dir)) == BoltDB {
		return filepath.Join(dir, boltFile)
	}
	return filepath.Join(dir, walDir, walMeta)
}

var errMalformed = errors.New("malformed data")

// catchPanic returns errMalformed if op panics or faults on a memory map, which is how the storage libraries react
// to many kinds of damage.
func catchPanic(op func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%w (%v)", errMalformed, cause)
		}
	}()
	return op()
}

// Halt is like Fail, but after a DamageError it also stops raft immediately. A leader would otherwise keep sending
// heartbeats, and prevent an election, for as long as the node drains its requests.
func (l *Log) Halt(err error) {
	l.Fail(err)
	if isDamage(err) && l.running.Load() != nil {
		l.stopRaft()
	}
}

// stopRaft starts raft's shutdown. It keeps the first future, because later ones don't wait for raft's goroutines.
func (l *Log) stopRaft() raft.Future {
	l.stopOnce.Do(func() { l.stopped = l.running.Load().Shutdown() })
	return l.stopped
}

// raftEntries is the log store as raft sees it. Only raft may use it.
type raftEntries struct {
	*tailCache
	log *Log
}

// GetLog implements raft.LogStore. It ends the calling goroutine at a damaged entry, because raft panics if it cannot
// read a committed one. Raft is already shutting down by then, and its goroutines clean up in deferred calls.
func (r raftEntries) GetLog(index uint64, entry *raft.Log) error {
	err := r.tailCache.GetLog(index, entry)
	if isDamage(err) && r.log.running.Load() != nil {
		runtime.Goexit()
	}
	return err
}
