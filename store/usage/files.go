package usage

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// The open file is rotated when it reaches maxFileBytes or its oldest record is maxFileDays old.
	maxFileBytes = 64 << 20
	maxFileDays  = 31
	// maxPendingBytes limits how many bytes are buffered in memory while disk writes fail.
	maxPendingBytes = 64 << 20
	// formerPerFrame limits the number of former consumers per frame.
	formerPerFrame = 20_000
)

// errClosed is returned after Close.
var errClosed = errors.New("the usage records are closed")

// Span is the range of log indexes (From, To].
type Span struct{ From, To uint64 }

// file describes one file of records. Only the last one is open for appending.
type file struct {
	Span
	open bool
}

func (f *file) name() string {
	if f.open {
		return fmt.Sprintf("%016x.open", f.From)
	}
	return fmt.Sprintf("%016x-%016x.usage", f.From, f.To)
}

// Files stores one node's usage records. It is safe for concurrent use. A nil *Files discards all records.
type Files struct {
	dir    string
	logger *slog.Logger
	// copying guards the file copyName. It must be acquired before mu.
	copying sync.Mutex

	mu    sync.Mutex
	files []file // sorted; the last one is open
	// archives are sorted by cluster.
	archives []Archive
	out      *os.File
	enc      *encoder
	size     int64 // size of the open file
	first    int64 // cluster time of the open file's first batch, in ms, or 0 if the file is empty
	// next is where Next last started reading.
	next location
	// pending buffers data that could not be written yet. The lost field is set if the buffer overflowed, after
	// which this process stores no more records.
	pending []byte
	lost    error
	// unwritten is the first log index whose batch is pending or lost, or 0.
	unwritten uint64
}

// Open opens the files in dir, creating it if necessary. It truncates a partial write left by a crash, because
// replaying the log produces those records again.
func Open(dir string, logger *slog.Logger) (*Files, error) {
	f := &Files{dir: dir, logger: logger}
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = f.load()
	}
	if err != nil {
		return nil, fmt.Errorf("usage records: %w", err)
	}
	return f, nil
}

func (f *Files) path(dataFile *file) string { return filepath.Join(f.dir, dataFile.name()) }

// load scans the directory, removes unfinished files and opens the last file for writing.
func (f *Files) load() error {
	entries, err := os.ReadDir(f.dir)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		var dataFile file
		var err error
		kind := filepath.Ext(entry.Name())
		switch name := strings.TrimSuffix(entry.Name(), kind); strings.TrimPrefix(kind, ".") {
		case "open":
			dataFile.open = true
			_, err = fmt.Sscanf(name, "%x", &dataFile.From)
		case "usage":
			_, err = fmt.Sscanf(name, "%x-%x", &dataFile.From, &dataFile.To)
		case "archive":
			a, err := parseArchive(entry.Name())
			if err != nil {
				return fmt.Errorf("%s: %w", entry.Name(), err)
			}
			f.archives = append(f.archives, a)
			continue
		case "part": // an incomplete copy
			if err := os.Remove(filepath.Join(f.dir, entry.Name())); err != nil {
				return err
			}
			continue
		default:
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: %w", entry.Name(), err)
		}
		f.files = append(f.files, dataFile)
	}

	f.sort()
	slices.SortFunc(f.archives, func(a, b Archive) int { return cmp.Compare(a.Cluster, b.Cluster) })

	last := uint64(0)
	if n := len(f.files); n > 0 {
		if f.files[n-1].open {
			return f.resume()
		}
		last = f.files[n-1].To
	}
	return f.begin(last)
}

func (f *Files) sort() {
	slices.SortFunc(f.files, func(a, b file) int {
		return cmp.Or(compareBools(a.open, b.open), cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
}

// latest returns the open file.
func (f *Files) latest() *file { return &f.files[len(f.files)-1] }

// resume reopens the open file and truncates it after its last complete batch.
func (f *Files) resume() error {
	dataFile := f.latest()
	out, err := os.OpenFile(f.path(dataFile), os.O_RDWR, 0)
	if err != nil {
		return err
	}

	dataFile.To = dataFile.From
	f.out = out
	f.enc = newEncoder()
	f.first = 0
	f.size = 0

	if d, err := newDecoder(out); err == nil {
		f.size = d.at
		var b Batch
		for {
			_, to, isBatch, err := d.next(&b)
			if err != nil {
				break
			}
			if isBatch && b.more { // a batch that spans frames is complete only with its last one
				continue
			}

			if isBatch && f.first == 0 {
				f.first = b.At
			}
			f.size = d.at
			dataFile.To = max(dataFile.To, to)

			// Frames refer to sources by number, so the encoder must continue the file's numbering.
			for n := len(f.enc.sources); n < len(d.sources); n++ {
				f.enc.sources[d.sources[n]] = uint64(n)
			}
		}
	}

	if f.size == 0 { // the crash happened before the first frame
		_, err = out.WriteAt([]byte(magic), 0)
		f.size = int64(len(magic))
	}
	if err == nil {
		err = out.Truncate(f.size)
	}
	if err != nil {
		return errors.Join(err, out.Close())
	}
	return nil
}

// begin starts a new file for the entries after the given log index.
func (f *Files) begin(from uint64) error {
	dataFile := file{Span: Span{from, from}, open: true}
	out, err := os.OpenFile(f.path(&dataFile), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if _, err = out.WriteString(magic); err != nil {
		return errors.Join(err, out.Close())
	}

	f.files = append(f.files, dataFile)
	f.out = out
	f.enc = newEncoder()
	f.size = int64(len(magic))
	f.first = 0
	return nil
}

// Add appends a log entry's batch. Batches must be added in log order, and replayed ones are ignored. Add
// doesn't sync, so a power failure can lose everything since the last Sync.
func (f *Files) Add(b Batch) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.out == nil || f.lost != nil || b.Index <= f.latest().To {
		return
	}
	f.latest().To = b.Index
	if len(b.Records)+len(b.Former)+len(b.FormerKeys) == 0 {
		return
	}

	if f.first == 0 {
		f.first = b.At
	}
	f.pending = f.enc.batch(f.pending, &b)
	f.unwritten = cmp.Or(f.unwritten, b.Index)
	if err := f.write(); err != nil && len(f.pending) > maxPendingBytes {
		f.lost = fmt.Errorf("too many writes failed; the records will be replayed from the log after a restart: %w", err)
		f.logger.Error("stopped writing usage records; free up disk space and restart the node", "directory", f.dir, "error", err)
		f.pending = nil
	}
}

// write writes the pending data, and keeps it if the write fails. The caller must hold f.mu.
func (f *Files) write() error {
	if f.lost != nil || len(f.pending) == 0 {
		return f.lost
	}
	if _, err := f.out.WriteAt(f.pending, f.size); err != nil {
		f.logger.Error("cannot write usage records; retrying", "directory", f.dir, "error", err)
		return err
	}

	f.size += int64(len(f.pending))
	f.pending = f.pending[:0]
	f.unwritten = 0
	return nil
}

// Sync makes all records up to a log index durable. The log must not discard those entries until Sync has
// returned.
func (f *Files) Sync(index uint64) error {
	if f == nil {
		return nil
	}

	out, err := f.flush(index)
	if err != nil {
		return fmt.Errorf("usage records: %w", err)
	}
	if err := out.Sync(); err != nil && !errors.Is(err, os.ErrClosed) { // files are synced before they are closed
		return fmt.Errorf("usage records: %w", err)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	isOld := f.first != 0 && time.Since(time.UnixMilli(f.first)) > maxFileDays*24*time.Hour
	if f.out == out && (isOld || f.size >= maxFileBytes) {
		return f.rotate(f.latest().To) // cheap, because the file was just synced
	}
	return nil
}

// flush writes the pending data along with a marker that the entries up to index are covered.
func (f *Files) flush(index uint64) (*os.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.out == nil {
		return nil, errClosed
	}
	if dataFile := f.latest(); index > dataFile.From && f.lost == nil {
		f.pending = appendCovered(f.pending, dataFile.From, min(index, dataFile.To))
	}
	return f.out, f.write()
}

// rotate closes the open file and starts a new one for the entries after the given log index. The caller must
// hold f.mu.
func (f *Files) rotate(from uint64) error {
	if err := f.write(); err != nil {
		return err
	}
	old := *f.latest()
	if old.To == old.From && from == old.From {
		return nil
	}

	closed := file{Span: old.Span}
	err := errors.Join(f.out.Sync(), f.out.Close())
	f.out = nil
	if err == nil && old.To == old.From { // the file covers no entries
		f.files = f.files[:len(f.files)-1]
		err = os.Remove(f.path(&old))
	} else if err == nil {
		*f.latest() = closed
		err = os.Rename(f.path(&old), f.path(&closed))
	}

	if err == nil {
		err = f.begin(from)
	}
	if err == nil {
		err = syncDir(f.dir)
	}
	return err
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Restored reports that the node has installed a snapshot at index. Any entries that it skipped become a gap.
func (f *Files) Restored(index uint64) error {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.out == nil || index <= f.latest().To {
		return nil
	}
	return f.rotate(index)
}

// Expire empties the closed files that were last modified before the given time.
func (f *Files) Expire(before time.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	var names []string
	for i := range f.files {
		if dataFile := &f.files[i]; !dataFile.open {
			names = append(names, dataFile.name())
		}
	}
	for i := range f.archives {
		names = append(names, f.archives[i].name())
	}

	for _, name := range names {
		name = filepath.Join(f.dir, name)
		info, err := os.Stat(name)
		if err == nil && info.Size() > int64(len(magic)) && info.ModTime().Before(before) {
			err = os.Truncate(name, int64(len(magic))) // keep an empty file, so that the range is not seen as a gap
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Close syncs and closes the files. It is idempotent.
func (f *Files) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.out == nil {
		return nil
	}
	err := errors.Join(f.write(), f.out.Sync(), f.out.Close())
	f.out = nil
	return err
}
