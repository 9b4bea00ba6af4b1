package usage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"
)

// batches visits the batches of the entries after span.From, up to span.To, in their order. With
// onlyFormer, it visits former consumers alone. since leaves out
// files without newer batches. visit must not keep the batch. covered, if it is not nil, is called after the
// batches of each file.
func (f *Files) batches(span Span, since time.Time, onlyFormer bool, visit func(*Batch) error, covered func(Span) error) error {
	f.mu.Lock()
	files, size, next := slices.Clone(f.files), f.size, f.next
	if f.unwritten != 0 {
		files[len(files)-1].To = f.unwritten - 1
	}
	f.mu.Unlock()
	for i := range files {
		one := &files[i]
		part := Span{max(one.From, span.From), min(one.To, span.To)}
		if part.To <= part.From {
			continue
		}
		var from location
		if next.isFor(one, part) {
			from = next
		}
		if err := f.readFile(one, from, part, size, since, onlyFormer, visit); err != nil {
			return fmt.Errorf("usage records in %s: %w", f.path(one), err)
		}
		if covered != nil {
			if err := covered(part); err != nil {
				return err
			}
		}
	}
	return nil
}

// readFile visits the batches of one file that begin at a place or later. size is that of the open file.
func (f *Files) readFile(one *file, first location, span Span, size int64, since time.Time, onlyFormer bool, visit func(*Batch) error) error {
	in, err := os.Open(f.path(one))
	if errors.Is(err, os.ErrNotExist) && one.open { // it was closed meanwhile
		closed := *one
		f.mu.Lock()
		if i := slices.IndexFunc(f.files, func(o file) bool { return o.From == one.From }); i >= 0 {
			closed = f.files[i]
		}
		f.mu.Unlock()
		in, err = os.Open(f.path(&closed))
	}
	if err != nil {
		return err
	}
	defer in.Close()
	if info, err := in.Stat(); err != nil || !one.open && info.ModTime().Before(since) {
		return err
	}
	if _, err := in.Seek(first.at, io.SeekStart); err != nil {
		return err
	}
	from := io.Reader(in)
	if one.open { // more may be under way
		from = io.LimitReader(in, size-first.at)
	}
	return read(from, first, span, onlyFormer, visit)
}

// read visits the batches of one file from a place on.
func read(from io.Reader, first location, span Span, onlyFormer bool, visit func(*Batch) error) error {
	d, err := newDecoderAt(from, first)
	if err != nil {
		return err
	}
	d.onlyFormer = onlyFormer
	var b Batch
	for {
		at, sources := d.at, slices.Clip(d.sources)
		_, _, isBatch, err := d.next(&b)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%w: stop the node, delete the file, and start the node, which then copies it from another", err)
		}
		if isBatch && span.From < b.Index && b.Index <= span.To {
			b.location = location{b.Index, at, sources}
			if err := visit(&b); err != nil {
				return err
			}
		}
	}
}
