package dev

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/overlay"
)

const (
	// look is between two looks at the document. Notifications of the system do not come
	// from the folders of other machines, nor from those that a container has mounted.
	look = 100 * time.Millisecond
	// still is how long a document must not change before it is read: editors write it in
	// pieces, or empty it first.
	still = 250 * time.Millisecond
	// gone is how long a document must be missing before that is told: editors move the old
	// file away before they put the new one in its place.
	gone = 2 * time.Second
)

// watched is a document that changes.
type watched struct {
	path string

	info  os.FileInfo // as it was last seen, nil while it is missing
	since time.Time   // when info changed last
	told  bool        // this state has been read, or told of
	text  []byte      // as it was last read
}

// change is what the files say now, or why one of them says nothing.
type change struct {
	files []overlay.File
	file  string
	err   error
}

// follow sends what the files say, and again whenever one of them has changed, until ctx ends.
// Programs often write several: it waits until all are still.
func follow(ctx context.Context, files []*watched, changes chan<- change) {
	tick := time.NewTicker(look)
	defer tick.Stop()
	changed := false
	for first := true; ; first = false {
		var found []change
		for _, w := range files {
			text, ok, err := w.look(time.Now(), first)
			if err != nil {
				found = append(found, change{file: w.path, err: err})
			}
			changed = changed || ok && text != nil
		}
		if changed && !slices.ContainsFunc(files, func(w *watched) bool { return !w.told || w.text == nil }) {
			changed = false
			all := change{}
			for _, w := range files {
				all.files = append(all.files, overlay.File{Name: w.path, Text: w.text})
			}
			found = append(found, all)
		}
		for _, c := range found {
			select {
			case changes <- c:
			case <-ctx.Done():
				return
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// look returns the text if it has changed since the last call, or why there is none. The first time
// it does not wait until the document is still.
func (w *watched) look(now time.Time, first bool) (changed []byte, ok bool, err error) {
	info, err := os.Stat(w.path)
	if err != nil {
		info = nil
	}
	if !same(w.info, info) {
		w.info, w.since, w.told = info, now, false
	}
	wait := still
	if info == nil {
		wait = gone
	}
	if w.told || !first && now.Sub(w.since) < wait {
		return nil, false, nil
	}
	w.told = true
	if info == nil {
		w.text = nil
		return nil, true, errors.New("cannot be read: " + plainError(err))
	}
	if replaced(info) {
		return nil, true, errors.New("cannot be followed: a new file has taken its place outside of the container. Mount the folder, and run `dev FILE`")
	}
	text, err := readDocument(w.path)
	switch {
	case err != nil:
		w.text = nil
		return nil, true, err
	case w.text != nil && bytes.Equal(text, w.text):
		return nil, false, nil
	}
	w.text = text
	return text, true, nil
}

func same(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && replaced(a) == replaced(b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

// readDocument reads the file, unless it is larger than any document may be.
func readDocument(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, errors.New("cannot be read: " + plainError(err))
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, catalog.MaxDocumentBytes+1))
	if err == nil && len(text) > catalog.MaxDocumentBytes {
		err = fmt.Errorf("is larger than %d MiB, the most that a document may have", catalog.MaxDocumentBytes>>20)
	}
	return text, err
}

// plainError is an error of a file without its path, which the caller names.
func plainError(err error) string {
	var at *os.PathError
	if errors.As(err, &at) {
		return at.Err.Error()
	}
	return err.Error()
}
