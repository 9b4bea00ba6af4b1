package usage

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// maxSpareBytes is the most disk space that a Spool leaves free.
const maxSpareBytes = 4 * maxFileBytes

// ErrNoSpace means that a Spool cannot store its records.
var ErrNoSpace = errors.New("cannot store the backup's usage records on this node's disk, so nothing was restored")

// Spool keeps a backup's records on disk until the whole backup has been verified. Write everything before the first
// Read. It uses a series of files, and deletes each one once it has been read, so an import needs little extra space.
type Spool struct {
	dir       string
	fileBytes int64
	// names lists the files that have not been read to their end.
	names []string
	// total is the size of all files, and last is the size of the last one.
	total, last int64
	reading     *os.File
}

// NewSpool returns an empty spool, which the caller must close. After a crash, Open removes its files.
func (f *Files) NewSpool() *Spool { return &Spool{dir: f.dir, fileBytes: maxFileBytes} }

// Write implements io.Writer. It fails before the disk is full, because a node exits if it can't write its log.
func (s *Spool) Write(b []byte) (int, error) {
	size := int64(len(b))
	if free := freeBytes(s.dir); free < size+min(s.total, maxSpareBytes) {
		return 0, fmt.Errorf("%w: %s has only %d MiB left after the first %d MiB", ErrNoSpace, s.dir, free>>20, s.total>>20)
	}

	out, err := s.openLast()
	if err == nil {
		_, err = out.Write(b)
		// Sync as we go, because a large backlog of writes would delay the log's syncs.
		err = errors.Join(err, out.Sync(), out.Close())
	}
	if err != nil {
		return 0, fmt.Errorf("%w: %w", ErrNoSpace, err)
	}

	s.total += size
	s.last += size
	return len(b), nil
}

// openLast opens the last file for appending, or creates the next one if it is full.
func (s *Spool) openLast() (*os.File, error) {
	if len(s.names) > 0 && s.last < s.fileBytes {
		return os.OpenFile(s.names[len(s.names)-1], os.O_WRONLY|os.O_APPEND, 0)
	}

	out, err := os.CreateTemp(s.dir, "restore-*.part")
	if err == nil {
		s.names = append(s.names, out.Name())
		s.last = 0
	}
	return out, err
}

// Read implements io.Reader.
func (s *Spool) Read(b []byte) (n int, err error) {
	for len(s.names) > 0 {
		if s.reading == nil {
			if s.reading, err = os.Open(s.names[0]); err != nil {
				return 0, err
			}
		}
		if n, err := s.reading.Read(b); err != io.EOF {
			return n, err
		}
		if err := s.removeFirst(); err != nil {
			return 0, err
		}
	}
	return 0, io.EOF
}

func (s *Spool) removeFirst() error {
	if s.reading != nil {
		_ = s.reading.Close() // it was only read
		s.reading = nil
	}
	name := s.names[0]
	s.names = s.names[1:]
	return os.Remove(name)
}

// Close deletes the remaining files. It is idempotent.
func (s *Spool) Close() (err error) {
	for len(s.names) > 0 {
		err = errors.Join(err, s.removeFirst())
	}
	return err
}

// syncEveryBytes is how much a syncingWriter writes between syncs.
const syncEveryBytes = 8 << 20

// syncingWriter writes a file of any size without building up a backlog that would delay the log's syncs.
type syncingWriter struct {
	file     *os.File
	unsynced int
}

// Write implements io.Writer.
func (w *syncingWriter) Write(b []byte) (int, error) {
	n, err := w.file.Write(b)
	w.unsynced += n
	if err != nil || w.unsynced < syncEveryBytes {
		return n, err
	}
	w.unsynced = 0
	return n, w.file.Sync()
}
