package usage

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// copyName is the temporary file that a copy is written to.
const copyName = "copy.part"

// Missing returns the first range of log entries whose records are missing, if any.
func (f *Files) Missing() (span Span, ok bool) {
	if gaps := f.Gaps(Span{0, math.MaxUint64}); len(gaps) > 0 {
		return gaps[0], true
	}
	return Span{}, false
}

// Complete reports whether the files contain the records of every entry that the node has applied.
func (f *Files) Complete() bool {
	_, missing := f.Missing()

	f.mu.Lock()
	defer f.mu.Unlock()
	return !missing && f.unwritten == 0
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

// Export writes this node's records in a range, in the format that Import reads.
func (f *Files) Export(w io.Writer, span Span) error {
	out := bufio.NewWriterSize(w, 1<<16)
	if _, err := out.WriteString(magic); err != nil {
		return err
	}

	enc := newEncoder()
	var buf []byte
	err := f.batches(span, time.Time{}, false, func(b *Batch) error {
		buf = enc.batch(buf[:0], b)
		_, err := out.Write(buf)
		return err
	}, func(s Span) error {
		enc = newEncoder() // the importer starts a new file here
		buf = appendCovered(buf[:0], s.From, s.To)
		_, err := out.Write(buf)
		return err
	})
	if err != nil {
		return err
	}
	return out.Flush()
}

// Import adds the exported ranges that this node is missing, and reports whether it added any. If it fails, the
// ranges that were already complete are kept.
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

// importFile copies batches to the file named by part, up to the end of the next covered range. The latest
// result is the cluster time of the last batch.
func (f *Files) importFile(d *decoder, part string) (span Span, latest int64, err error) {
	out, err := os.Create(part)
	if err != nil {
		return span, 0, err
	}

	w := bufio.NewWriterSize(out, 1<<16)
	enc := newEncoder()
	buf := []byte(magic)
	var b Batch
	for err == nil {
		var isBatch bool
		if _, err = w.Write(buf); err != nil {
			break
		}
		if span.From, span.To, isBatch, err = d.next(&b); err != nil || !isBatch {
			break
		}
		latest = b.At
		buf = enc.batch(buf[:0], &b)
	}

	if err == nil {
		err = errors.Join(w.Flush(), out.Sync())
	}
	if closeErr := out.Close(); err == nil {
		err = closeErr
	}
	return span, latest, err
}

// adopt moves a copied file into place if its whole range is missing.
func (f *Files) adopt(part string, span Span, latest int64) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for i := range f.files {
		if dataFile := &f.files[i]; dataFile.From < span.To && span.From < dataFile.To {
			return false, nil
		}
	}

	dataFile := file{Span: span}
	if latest > 0 { // Expire uses the modification time
		if err := os.Chtimes(part, time.Time{}, time.UnixMilli(latest)); err != nil {
			return false, err
		}
	}
	if err := errors.Join(os.Rename(part, f.path(&dataFile)), syncDir(f.dir)); err != nil {
		return false, err
	}

	f.files = append(f.files, dataFile)
	f.sort()
	return true, nil
}

// GiveUp marks a range as empty because no node has its records, for example because it predates an upgrade.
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

// An archive holds the records restored from another cluster's backup. It is a separate file, because that
// cluster's log indexes are unrelated to ours:
//
//	usage/0b7f….00000000000f4240.archive     the cluster ID and the last log index
//
// It changes only when a later backup of the same cluster is restored.

// Archive identifies an archive.
type Archive struct {
	// Cluster is the ID of the other cluster.
	Cluster string
	// To is the last log index that the archive covers.
	To uint64
}

func (a *Archive) name() string { return fmt.Sprintf("%s.%016x.archive", a.Cluster, a.To) }

func parseArchive(name string) (a Archive, err error) {
	cluster, rest, _ := strings.Cut(name, ".")
	a.Cluster = cluster
	_, err = fmt.Sscanf(rest, "%x.archive", &a.To)
	return a, err
}

// Archives lists the archives, sorted by cluster.
func (f *Files) Archives() []Archive {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.archives)
}

// findArchive returns the index of a cluster's archive, or the index at which to insert it. The caller must
// hold f.mu.
func (f *Files) findArchive(cluster string) (int, bool) {
	return slices.BinarySearchFunc(f.archives, cluster, func(a Archive, cluster string) int {
		return cmp.Compare(a.Cluster, cluster)
	})
}

// ExportArchive writes an archive in the format that ImportArchive reads.
func (f *Files) ExportArchive(w io.Writer, cluster string) error {
	f.mu.Lock()
	i, ok := f.findArchive(cluster)
	if !ok {
		f.mu.Unlock()
		return fmt.Errorf("no usage records of cluster %s", cluster)
	}
	a := f.archives[i]
	f.mu.Unlock()

	out := bufio.NewWriterSize(w, 1<<16)
	enc := newEncoder()
	buf := []byte(magic)
	err := f.readArchive(&a, time.Time{}, false, func(b *Batch) error {
		buf = enc.batch(buf, b)
		_, err := out.Write(buf)
		buf = buf[:0]
		return err
	})
	if err != nil {
		return err
	}

	if _, err := out.Write(appendCovered(buf, 0, a.To)); err != nil {
		return err
	}
	return out.Flush()
}

// ImportArchive stores another cluster's records, as written by Export or ExportArchive. It does nothing unless
// they reach a later log index than the existing archive.
func (f *Files) ImportArchive(cluster string, r io.Reader) error {
	if cluster == "" || strings.ContainsAny(cluster, `./\`) {
		return fmt.Errorf("usage records of a cluster with the ID %q", cluster)
	}

	f.copying.Lock()
	defer f.copying.Unlock()
	part := filepath.Join(f.dir, copyName)
	defer os.Remove(part)

	a := Archive{Cluster: cluster}
	latest, err := copyArchive(part, r, &a)
	if err != nil {
		return fmt.Errorf("usage records of cluster %s: %w", cluster, err)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	i, known := f.findArchive(cluster)
	if a.To == 0 || (known && f.archives[i].To >= a.To) {
		return nil
	}

	if latest > 0 { // Expire uses the modification time
		err = os.Chtimes(part, time.Time{}, time.UnixMilli(latest))
	}
	if err = errors.Join(err, os.Rename(part, filepath.Join(f.dir, a.name())), syncDir(f.dir)); err != nil {
		return err
	}

	if known {
		former := f.archives[i]
		f.archives[i] = a
		return os.Remove(filepath.Join(f.dir, former.name()))
	}
	f.archives = slices.Insert(f.archives, i, a)
	return nil
}

// copyArchive writes all batches to one file, and returns the cluster time of the last batch.
func copyArchive(name string, r io.Reader, a *Archive) (latest int64, err error) {
	d, err := newDecoder(r)
	if err != nil {
		return 0, err
	}
	out, err := os.Create(name)
	if err != nil {
		return 0, err
	}

	w := bufio.NewWriterSize(&syncingWriter{file: out}, 1<<16)
	enc := newEncoder()
	buf := []byte(magic)
	var b Batch
	for {
		if _, err = w.Write(buf); err != nil {
			break
		}
		buf = buf[:0]

		_, to, isBatch, readErr := d.next(&b)
		if readErr != nil {
			err = readErr
			break
		}
		if isBatch {
			latest = b.At
			buf = enc.batch(buf, &b)
		} else { // source numbers restart with each range
			d.sources = nil
			a.To = max(a.To, to)
		}
	}

	if err == io.EOF {
		err = errors.Join(w.Flush(), out.Sync())
	}
	return latest, errors.Join(err, out.Close())
}

// readArchive visits the batches of an archive.
func (f *Files) readArchive(a *Archive, since time.Time, onlyFormer bool, visit func(*Batch) error) error {
	in, err := os.Open(filepath.Join(f.dir, a.name()))
	if errors.Is(err, os.ErrNotExist) { // replaced by a later archive
		return nil
	}
	if err != nil {
		return err
	}
	defer in.Close()
	if info, err := in.Stat(); err != nil || info.ModTime().Before(since) {
		return err
	}

	err = read(in, location{}, Span{0, math.MaxUint64}, onlyFormer, func(b *Batch) error {
		b.cluster = a.Cluster
		return visit(b)
	})
	if errors.Is(err, errDamaged) {
		return fmt.Errorf("usage records in %s: %w", in.Name(), err)
	}
	return err
}
