package usage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// batches calls visit for each batch in the span, in order. The visit function must not retain the batch. Files
// with nothing newer than the since argument are skipped. If onlyFormer is true, only former consumers are
// decoded. The optional covered function is called after each file.
func (f *Files) batches(
	span Span, since time.Time, onlyFormer bool, visit func(*Batch) error, covered func(Span) error,
) error {
	f.mu.Lock()
	files := slices.Clone(f.files)
	size := f.size
	next := f.next
	if f.unwritten != 0 {
		files[len(files)-1].To = f.unwritten - 1
	}
	f.mu.Unlock()

	for i := range files {
		dataFile := &files[i]
		part := Span{max(dataFile.From, span.From), min(dataFile.To, span.To)}
		if part.To <= part.From {
			continue
		}

		var first location
		if next.isFor(dataFile, part) {
			first = next
		}
		if err := f.readFile(dataFile, first, part, size, since, onlyFormer, visit); err != nil {
			return fmt.Errorf("usage records in %s: %w", f.path(dataFile), err)
		}
		if covered != nil {
			if err := covered(part); err != nil {
				return err
			}
		}
	}
	return nil
}

// readFile visits one file's batches, starting at the given location. The size argument is the length of the
// open file.
func (f *Files) readFile(
	dataFile *file, first location, span Span, size int64, since time.Time, onlyFormer bool, visit func(*Batch) error,
) error {
	in, err := os.Open(f.path(dataFile))
	if errors.Is(err, os.ErrNotExist) && dataFile.open { // rotated in the meantime
		closed := *dataFile
		f.mu.Lock()
		if i := slices.IndexFunc(f.files, func(o file) bool { return o.From == dataFile.From }); i >= 0 {
			closed = f.files[i]
		}
		f.mu.Unlock()
		in, err = os.Open(f.path(&closed))
	}
	if err != nil {
		return err
	}
	defer in.Close()

	if info, err := in.Stat(); err != nil || (!dataFile.open && info.ModTime().Before(since)) {
		return err
	}
	if _, err := in.Seek(first.at, io.SeekStart); err != nil {
		return err
	}

	frames := io.Reader(in)
	if dataFile.open { // a write may be in progress
		frames = io.LimitReader(in, size-first.at)
	}
	return read(frames, first, span, onlyFormer, visit)
}

// read visits the batches in a reader that is already positioned at the given location.
func read(frames io.Reader, first location, span Span, onlyFormer bool, visit func(*Batch) error) error {
	d, err := newDecoderAt(frames, first)
	if err != nil {
		return err
	}

	d.onlyFormer = onlyFormer
	var b Batch
	for {
		at := d.at
		sources := slices.Clip(d.sources)
		_, _, isBatch, err := d.next(&b)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%w: stop the node, delete the file and start the node again, which copies it from another member",
				err)
		}

		if isBatch && span.From < b.Index && b.Index <= span.To {
			b.location = location{b.Index, at, sources}
			if err := visit(&b); err != nil {
				return err
			}
		}
	}
}

// location is the position of a batch in its file. The webhook sender repeatedly asks for the records after the
// last one it sent, and without a saved position, each call would reread the whole file.
type location struct {
	index uint64 // the batch's log index, or 0 for no location
	at    int64  // byte offset
	// sources holds the sources that the file defined before this position.
	sources []quota.Source
}

// isFor reports whether the location is in the given file, and no later than the start of span.
func (l *location) isFor(dataFile *file, span Span) bool {
	return dataFile.From < l.index && l.index <= dataFile.To && l.index <= span.From+1
}

var errEnough = errors.New("enough records")

// Next returns up to n records that follow the given record, in log order. Pass index 0 to start from the
// beginning. Other clusters' records are left out. Next stops at the first gap, because a receiver that
// confirmed a later record would never get the records that are copied into the gap.
func (f *Files) Next(index uint64, part, n int, consumers Consumers) (list []Record, err error) {
	f.mu.Lock()
	span := Span{max(index, 1) - 1, f.latest().To} // a gap that opens from now on comes after this span
	f.mu.Unlock()
	if gaps := f.Gaps(span); len(gaps) > 0 {
		span.To = gaps[0].From
	}

	first := true
	err = f.batches(span, time.Time{}, false, func(b *Batch) error {
		if first {
			first = false
			f.mu.Lock()
			f.next = b.location
			f.mu.Unlock()
		}

		for i := range b.Records {
			if b.Index == index && i <= part {
				continue
			}
			list = append(list, newRecord(b, i))
			if len(list) == n {
				return errEnough
			}
		}
		return nil
	}, nil)
	if err != nil && !errors.Is(err, errEnough) {
		return nil, err
	}
	return list, f.resolveNames(list, consumers)
}
