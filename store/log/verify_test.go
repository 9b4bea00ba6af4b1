package log

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

var flipStride = flag.Int("flip-stride", 499, "TestBitFlips flips every Nth bit")

var quiet = slog.New(slog.DiscardHandler)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func eachEngine(t *testing.T, test func(*testing.T, Engine)) {
	t.Parallel()
	for _, e := range []Engine{BoltDB, WAL} {
		t.Run(string(e), func(t *testing.T) {
			t.Parallel()
			test(t, e)
		})
	}
}

func openDir(dir string, e Engine) (*checkedEngine, *inspection, error) {
	return openVerified(Config{Dir: dir, Engine: e, Keys: [][]byte{testKey}, Logger: quiet}, func(error) {})
}

func markedEntry(index uint64) *raft.Log {
	return &raft.Log{Index: index, Term: 2, Data: fmt.Appendf(nil, "payload %03d.", index)}
}

// storedLog returns a directory with a vote, snapshots at indexes 4 and 10, and the entries from 8 to 60.
func storedLog(t *testing.T, e Engine) string {
	dir := t.TempDir()
	db, found, err := openDir(dir, e)
	must(t, err)
	if e == WAL { // start over with small segments, so that some are sealed
		path := filepath.Join(dir, walDir)
		must(t, db.engine.Close(), os.RemoveAll(path), os.Mkdir(path, 0o700))
		db.engine, err = wal.Open(path, wal.WithSegmentSize(2048))
		must(t, err)
	}

	members := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "127.0.0.1:1"}}}
	_, transport := raft.NewInmemTransport("")
	for _, index := range []uint64{4, 10} {
		sink, err := found.snapshots.Create(1, index, 2, members, 1, transport)
		must(t, err)
		must(t, snapshot{(&toy{Index: index}).Snapshot()}.Persist(sink))
	}
	must(t, db.SetUint64(keyIncarnation, 3), db.SetUint64([]byte(keyTerm), 2), db.SetUint64([]byte(keyVoteTerm), 2),
		db.Set([]byte(keyCandidate), []byte("n1")), db.Set(keyNodeID, []byte("n1")), db.Set(testKey, []byte("kept")))

	for i := uint64(1); i < 60; i += 3 {
		batch := []*raft.Log{markedEntry(i), markedEntry(i + 1), markedEntry(i + 2)}
		if i == 13 {
			batch[0].Type = raft.LogConfiguration
			batch[0].Data = raft.EncodeConfiguration(members)
			must(t, db.DeleteRange(1, 7))
		}
		must(t, db.StoreLogs(batch))
	}
	must(t, db.Close())
	return dir
}

// describeDir opens a storedLog, appends to it, and returns everything that raft would use.
func describeDir(t *testing.T, dir string) (string, error) {
	t.Helper()
	db, found, err := openDir(dir, "")
	if err != nil {
		return "", err
	}
	defer db.Close()

	meta, file, err := found.snapshots.Open(found.snapshot.ID)
	must(t, err)
	state, err := io.ReadAll(file)
	must(t, err, file.Close(), db.StoreLog(markedEntry(61)), db.SetUint64([]byte(keyTerm), 1<<21))

	a := found.actual
	text := fmt.Sprintln(meta.Index, meta.Term, meta.Size, meta.Configuration, meta.ConfigurationIndex, state,
		found.values, a.Last, a.Term >= 2, a.VoteTerm, a.Voted, a.Incarnation >= 3)
	for i := uint64(11); i <= 61; i++ {
		var e raft.Log
		must(t, db.GetLog(i, &e))
		text += fmt.Sprintln(e.Index, e.Term, e.Type, e.Data)
	}
	return text, nil
}

// readFiles returns the files below dir, by path.
func readFiles(t *testing.T, dir string) map[string][]byte {
	files := map[string][]byte{}
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files[path], err = os.ReadFile(path)
		}
		return err
	}))
	return files
}

// flipText flips a bit wherever a file below dir contains the text, and returns the last such file.
func flipText(t *testing.T, dir, text string) (file string) {
	t.Helper()
	for path, data := range readFiles(t, dir) {
		for at := bytes.Index(data, []byte(text)); at >= 0; at = bytes.Index(data, []byte(text)) {
			data[at] ^= 1
			must(t, writeDurably(path, data[at:at+1], int64(at)))
			file = path
		}
	}
	if file == "" {
		t.Fatalf("no file contains %q", text)
	}
	return file
}

func wantDamage(t *testing.T, err error, file string) {
	t.Helper()
	if damage, ok := errors.AsType[*DamageError](err); !ok || damage.File != file {
		t.Fatalf("got %v, want damage to %s", err, file)
	}
}

// TestBitFlips checks that a flipped bit in any file either has no effect, or causes an error that names the file.
func TestBitFlips(t *testing.T) {
	eachEngine(t, func(t *testing.T, e Engine) {
		dir := storedLog(t, e)
		files := readFiles(t, dir)
		want, err := describeDir(t, dir)
		must(t, err)

		flips, detected := 0, 0
		for path, data := range files {
			for bit := 0; bit < 8*len(data); bit += min(*flipStride, len(data)|1) {
				at := bit / 8
				if before := data[max(0, at-16) : at+1]; at > 16 && len(bytes.Trim(before, "\x00")) == 0 {
					continue // unused space
				}

				data[at] ^= 1 << (bit % 8)
				for path, data := range files {
					must(t, os.WriteFile(path, data, 0o600))
				}
				data[at] ^= 1 << (bit % 8)

				got, err := describeDir(t, dir)
				flips++
				if isDamage(err) && strings.Contains(err.Error(), filepath.Base(path)) {
					detected++
				} else if got != want {
					t.Errorf("%s, byte %d, bit %d: error %v, contents %.150s", path, at, bit%8, err, got)
				}

				for path := range readFiles(t, dir) {
					must(t, os.Remove(path))
				}
			}
		}
		t.Logf("%d of %d flips were detected", detected, flips)
	})
}

// TestDamagedLastEntry checks that neither a restart, a migration nor a recovery takes damage for a torn write.
func TestDamagedLastEntry(t *testing.T) {
	eachEngine(t, func(t *testing.T, e Engine) {
		dir := storedLog(t, e)
		file := flipText(t, dir, "payload 060")
		for _, next := range []Engine{BoltDB, WAL, e} {
			_, _, err := openDir(dir, next)
			wantDamage(t, err, file)
		}
		_, err := Recover(dir, "", [][]byte{testKey}, &toy{}, quiet, nil, nil)
		wantDamage(t, err, file)

		flipText(t, dir, "qayload 060")
		_, err = describeDir(t, dir)
		must(t, err)
	})
}

// TestTornWrite interrupts a write that seals a WAL segment. The log must open, and accept further entries.
func TestTornWrite(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		from, to int // the bytes that never reached the disk, counted from the end of the write
		last     uint64
	}{"nothing": {0, 0, 61}, "the commit frame": {8, 0, 60}, "the end": {1000, 0, 60}, "a sector": {1024, 512, 60}} {
		dir := storedLog(t, WAL)
		before := readFiles(t, dir)
		db, _, err := openDir(dir, WAL)
		must(t, err)
		must(t, db.StoreLog(&raft.Log{Index: 61, Term: 2, Data: bytes.Repeat([]byte("x"), 3000)}), db.Close())

		tail := entryFile(dir, 61)
		data := readFiles(t, dir)[tail]
		clear(data[len(data)-c.from : len(data)-c.to])
		before[tail] = data
		must(t, os.Remove(entryFile(dir, 62)))
		for path, data := range before {
			must(t, os.WriteFile(path, data, 0o600))
		}

		for last := c.last; last < c.last+2; last++ {
			db, found, err := openDir(dir, WAL)
			if err != nil || found.actual.Last != last {
				t.Fatalf("%s is missing: %+v, %v", name, found, err)
			}
			must(t, db.StoreLog(markedEntry(last+1)), db.Close())
		}
	}
}

// TestEmptyPlaceholder checks that a WAL still opens after a power failure has emptied the raft.db beside it.
func TestEmptyPlaceholder(t *testing.T) {
	dir := storedLog(t, WAL)
	want, err := describeDir(t, storedLog(t, WAL))
	must(t, err, os.Truncate(filepath.Join(dir, boltFile), 0))

	if got, err := describeDir(t, dir); err != nil || got != want {
		t.Errorf("the directory contains %q, %v; want %q", got, err, want)
	}
}

// TestRollback checks that a log opens after a release without checksums has changed it.
func TestRollback(t *testing.T) {
	eachEngine(t, func(t *testing.T, e Engine) {
		dir := storedLog(t, e)
		old, err := openEngine(dir, e, nil, quiet)
		must(t, err)
		must(t, old.SetUint64(keyIncarnation, 4), old.Set(testKey, []byte("changed")),
			old.DeleteRange(50, 60), old.StoreLog(markedEntry(50)), old.Close())

		for i := range uint64(2) {
			db, _, err := openDir(dir, e)
			must(t, err)
			must(t, db.StoreLog(markedEntry(51+i)), db.Close())
		}
	})
}

// TestTruncationsAndGaps checks that entries that raft has deleted or skipped don't count as lost.
func TestTruncationsAndGaps(t *testing.T) { eachEngine(t, testTruncationsAndGaps) }

func testTruncationsAndGaps(t *testing.T, e Engine) {
	dir := storedLog(t, e)
	db, _, err := openDir(dir, "")
	must(t, err)
	must(t, db.DeleteRange(9, 60), db.Close())

	db, _, err = openDir(dir, "")
	must(t, err)
	must(t, db.StoreLog(markedEntry(11)))
	if err := db.GetLog(9, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("an entry in the gap: %v", err)
	}
	must(t, db.Close())

	db, _, err = openDir(dir, WAL)
	must(t, err)
	must(t, db.GetLog(11, new(raft.Log)), db.Close())
}

// TestIntactLogOpens checks that no history of appends and truncations looks like damage.
func TestIntactLogOpens(t *testing.T) {
	eachEngine(t, func(t *testing.T, e Engine) {
		random := rand.New(rand.NewPCG(1, 2))
		dir := t.TempDir()
		first, next := uint64(1), uint64(1)
		for range 12 {
			db, found, err := openDir(dir, e)
			must(t, err)
			if found.first != first || found.actual.Last != next-1 {
				t.Fatalf("found entries %d to %d, want %d to %d", found.first, found.actual.Last, first, next-1)
			}

			var batch []*raft.Log
			for range 10 + random.IntN(1000) {
				batch = append(batch, entry(next, entryBytes+1<<random.IntN(15)))
				next++
			}
			must(t, db.StoreLogs(batch))

			cut := first + 1 + random.Uint64N(next-first-1)
			if random.IntN(3) == 0 {
				must(t, db.DeleteRange(cut, next-1))
				next = cut
			} else {
				sink, err := found.snapshots.Create(1, cut-1, 1, raft.Configuration{}, 1, nil)
				must(t, err)
				must(t, sink.Close(), db.DeleteRange(first, cut-1))
				first = cut
			}
			must(t, db.Close())
		}
	})
}

func TestUnfinishedSnapshots(t *testing.T) {
	t.Parallel()
	dir := storedLog(t, BoltDB)
	must(t, os.MkdirAll(filepath.Join(dir, snapshotDir, "2-20-5.tmp", "part"), 0o700))
	db, found, err := openDir(dir, "")
	must(t, err)
	defer db.Close()

	sink, err := found.snapshots.Create(1, 30, 2, raft.Configuration{}, 1, nil)
	must(t, err)
	meta := sink.(unfinishedSnapshot).path(snapshotMeta)
	must(t, os.Remove(meta), os.Mkdir(meta, 0o700))
	if sink.Close() == nil {
		t.Fatal("the snapshot was completed without its metadata")
	}
	if left, _ := os.ReadDir(found.snapshots.dir); len(left) != 2 {
		t.Errorf("the snapshots are %v", left)
	}
}

// uncachedLeader starts a sole member that reads every entry from disk, and commits one that contains "marked".
func uncachedLeader(t *testing.T, e Engine) *replica {
	r := start(t, "n1", t.TempDir(), func(c *Config) {
		c.Engine = e
		c.bounds = bounds{snapshot: 1 << 20, trailing: 1, memory: 1}
	})
	must(t, r.Bootstrap())
	lead(t, r)
	_, err := r.Propose(append(number(7), "marked"...)).Wait(t.Context())
	must(t, err)
	return r
}

func failureOf(t *testing.T, l *Log) error {
	select {
	case err := <-l.Failed():
		return err
	case <-time.After(timeout):
		t.Fatal("the log is still running")
		return nil
	}
}

// TestDamageDuringReplication checks that a leader stops, rather than sending a damaged entry.
func TestDamageDuringReplication(t *testing.T) {
	eachEngine(t, func(t *testing.T, e Engine) {
		leader := uncachedLeader(t, e)
		file := flipText(t, leader.cfg.Dir, "marked")
		follower := start(t, "n2", t.TempDir(), nil)
		leader.raft.AddNonvoter("n2", raft.ServerAddress(follower.cfg.Address), 0, 0)

		wantDamage(t, failureOf(t, leader.Log), file)
		poll.Until(t, "it no longer leads", func() error { return poll.That(!leader.IsLeader()) })
		if state := follower.toy.state(); state[0] != 0 {
			t.Errorf("the follower has applied %v", state)
		}
	})
}

// TestDamageDuringReplay checks that raft doesn't panic if an entry is damaged between startup and its replay.
func TestDamageDuringReplay(t *testing.T) {
	eachEngine(t, func(t *testing.T, e Engine) {
		r := uncachedLeader(t, e)
		must(t, r.Close())

		flipped := make(chan struct{})
		r = start(t, "n1", r.cfg.Dir, func(c *Config) {
			c.wrapLog = func(s raft.LogStore) raft.LogStore { return heldAppends{s, flipped} }
		})
		file := flipText(t, r.cfg.Dir, "marked")
		close(flipped)

		wantDamage(t, failureOf(t, r.Log), file)
		must(t, r.Close())
		if state := r.toy.state(); state[0] != 0 {
			t.Errorf("it has applied %v", state)
		}
	})
}

// heldAppends delays all appends until a channel is closed.
type heldAppends struct {
	raft.LogStore
	until <-chan struct{}
}

func (h heldAppends) StoreLogs(entries []*raft.Log) error {
	<-h.until
	return h.LogStore.StoreLogs(entries)
}

// TestDamagedSnapshotIsReplaced checks that a new member catches up even if the leader's snapshot is damaged.
func TestDamagedSnapshotIsReplaced(t *testing.T) {
	t.Parallel()
	for _, text := range []string{`7,"Index"`, "127.0.0.1"} {
		leader := uncachedLeader(t, BoltDB)
		must(t, leader.Snapshot())
		flipText(t, leader.snapshotFiles.dir, text)

		follower := start(t, "n2", t.TempDir(), nil)
		must(t, leader.Add(Server{ID: "n2", Address: follower.cfg.Address}, 0))
		poll.Until(t, "the follower catches up", func() error { return poll.Equal(follower.toy.state(), leader.toy.state()) })
	}
}

// BenchmarkChecksums measures what checksums and the receipt add to an append.
func BenchmarkChecksums(b *testing.B) {
	for _, e := range []Engine{BoltDB, WAL} {
		b.Run(string(e), func(b *testing.B) {
			var stores [2]raft.LogStore
			for i := range stores {
				db, _, err := openDir(b.TempDir(), e)
				must(b, err)
				defer db.Close()
				stores[i] = [2]raft.LogStore{db.engine, db}[i]
			}

			var took [2]time.Duration
			for index := uint64(1); b.Loop(); index++ {
				for i, store := range stores {
					begin := time.Now()
					must(b, store.StoreLog(entry(index, 500)))
					took[i] += time.Since(begin)
				}
			}
			b.ReportMetric(float64(took[0])/float64(b.N), "plain-ns/op")
			b.ReportMetric(float64(took[1])/float64(b.N), "checked-ns/op")
		})
	}
}
