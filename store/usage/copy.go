package usage

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"time"
)

// copyName is the file that is written while something is copied.
const copyName = "copy.part"

// Missing returns the first range of entries whose records are missing here. ok is false if there is
// none.
func (f *Files) Missing() (span Span, ok bool) {
	if gaps := f.Gaps(Span{0, math.MaxUint64}); len(gaps) > 0 {
		return gaps[0], true
	}
	return Span{}, false
}

// Gaps returns, in order, all ranges within a span whose records are missing here. Entries that the node has
// not applied yet are not gaps.
func (f *Files) Gaps(within Span) (gaps []Span) {
	f.mu.Lock()
	defer f.mu.Unlock()
	at := within.From
	for i := range f.files {
		if to := min(f.files[i].From, within.To); to > at {
			gaps = append(gaps, Span{at, to})
		}
		at = max(at, f.files[i].To)
	}
	return gaps
}

// Export writes what this node has of a range, for Import.
func (f *Files) Export(w io.Writer, span Span) error {
	out := bufio.NewWriterSize(w, 1<<16)
	if _, err := out.WriteString(magic); err != nil {
		return err
	}
	enc, buf := newEncoder(), []byte(nil)
	err := f.batches(span, time.Time{}, false, func(b *Batch) error {
		buf = enc.batch(buf[:0], b)
		_, err := out.Write(buf)
		return err
	}, func(s Span) error {
		enc = newEncoder() // the reader begins a new file
		buf = appendCovered(buf[:0], s.From, s.To)
		_, err := out.Write(buf)
		return err
	})
	if err != nil {
		return err
	}
	return out.Flush()
}

// Import adds what another node has exported, unless it is here already. After an error, what was whole
// before it stays. It returns whether anything was added.
func (f *Files) Import(r io.Reader) (added bool, err error) {
	f.copying.Lock()
	defer f.copying.Unlock()
	d, err := newDecoder(r)
	if err != nil {
		return false, err
	}
	part := filepath.Join(f.dir, copyName)
	defer os.Remove(part)
	for {
		d.sources = nil
		span, latest, err := f.importFile(d, part)
		if err == io.EOF {
			return added, nil
		}
		if err != nil {
			return added, fmt.Errorf("copying usage records: %w", err)
		}
		fresh, err := f.adopt(part, span, latest)
		if err != nil {
			return added, fmt.Errorf("copying usage records: %w", err)
		}
		added = added || fresh
	}
}

// importFile writes the batches up to the next covered range. newest is the cluster time of the last
// one.
func (f *Files) importFile(d *decoder, part string) (span Span, latest int64, err error) {
	out, err := os.Create(part)
	if err != nil {
		return span, 0, err
	}
	w, enc, buf := bufio.NewWriterSize(out, 1<<16), newEncoder(), []byte(magic)
	var b Batch
	for err == nil {
		var isBatch bool
		if _, err = w.Write(buf); err != nil {
			break
		}
		if span.From, span.To, isBatch, err = d.next(&b); err != nil || !isBatch {
			break
		}
		latest, buf = b.At, enc.batch(buf[:0], &b)
	}
	if err == nil {
		err = errors.Join(w.Flush(), out.Sync())
	}
	if closed := out.Close(); err == nil {
		err = closed
	}
	return span, latest, err
}

// adopt puts a copied file among the others if its whole range is missing.
func (f *Files) adopt(part string, span Span, latest int64) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.files {
		if one := &f.files[i]; one.From < span.To && span.From < one.To {
			return false, nil
		}
	}
	one := file{Span: span}
	if latest > 0 { // files expire by this time
		if err := os.Chtimes(part, time.Time{}, time.UnixMilli(latest)); err != nil {
			return false, err
		}
	}
	if err := errors.Join(os.Rename(part, f.path(&one)), syncDir(f.dir)); err != nil {
		return false, err
	}
	f.files = append(f.files, one)
	f.sort()
	return true, nil
}

// GiveUp says that no node has the records of a range, for example those from before an upgrade.
func (f *Files) GiveUp(span Span) error {
	f.copying.Lock()
	defer f.copying.Unlock()
	part := filepath.Join(f.dir, copyName)
	if err := os.WriteFile(part, []byte(magic), 0o600); err != nil {
		return err
	}
	_, err := f.adopt(part, span, 0)
	return err
}
