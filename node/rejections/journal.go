package rejections

import (
	"errors"
	"io"
	"io/fs"
	"os"
)

const (
	// fileName is the journal's name in the data directory.
	fileName = "rejections.log"
	// newSuffix marks the temporary file of a rewrite.
	newSuffix = ".new"
	// slackBytes is how far a small journal can grow between rewrites.
	slackBytes = 4 << 20
	// maxFileBytes caps what is read at startup. Within defaultBounds, only a damaged file is larger.
	maxFileBytes = 512 << 20
)

// journal is the file that lets the history survive a restart. It holds an encoded history, followed by the
// increments since then.
type journal struct {
	path string
	// size is the file's size, and compactSize is the size that the history had at startup or at the last rewrite.
	size, compactSize int
}

// load adds the file's contents to a history. If it returns an error, it has still added all that is readable.
func (j *journal) load(h *history) error {
	_ = os.Remove(j.path + newSuffix) // exists only after a crash during a rewrite

	f, err := os.Open(j.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()

	frames, readErr := io.ReadAll(io.LimitReader(f, maxFileBytes))
	incomplete, err := readFrames(frames, h.add)
	h.incomplete = max(h.incomplete, incomplete)
	j.size = len(frames)
	j.compactSize = len(h.encode())
	return errors.Join(readErr, err)
}

// isBloatedBy reports whether appending this many bytes would make the file more than twice as large as necessary.
func (j *journal) isBloatedBy(n int) bool { return j.size+n > 2*j.compactSize+slackBytes }

// append adds frames to the file. It doesn't sync, because the frames survive a crash of the process anyway, and the Raft log
// should not have to wait for them.
func (j *journal) append(frames []byte) error {
	if len(frames) == 0 {
		return nil
	}

	f, err := os.OpenFile(j.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	n, err := f.Write(frames)
	j.size += n
	return errors.Join(err, f.Close())
}

// replace atomically replaces the file's contents.
func (j *journal) replace(frames []byte) error {
	f, err := os.OpenFile(j.path+newSuffix, os.O_WRONLY|os.O_TRUNC|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	_, err = f.Write(frames)
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), j.path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // frees the space, in case the disk is full
		return err
	}

	j.size = len(frames)
	j.compactSize = len(frames)
	return nil
}
