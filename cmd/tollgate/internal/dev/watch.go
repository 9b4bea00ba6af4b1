package dev

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/overlay"
)

const (
	// pollInterval is how often files are checked. Notifications don't work for network file systems or container
	// mounts.
	pollInterval = 100 * time.Millisecond
	// settleTime is how long a file must be unchanged before it is read, because editors may truncate it or write it
	// in pieces.
	settleTime = 250 * time.Millisecond
	// missingTime is how long a file must be missing before we report it, because editors may move the old file
	// away before they write the new one.
	missingTime = 2 * time.Second
)

// watchedFile is a file being polled for changes.
type watchedFile struct {
	path string

	info    os.FileInfo // the latest stat, or nil if the file is missing
	since   time.Time   // when info last changed
	handled bool        // whether this state has been read or reported
	text    []byte      // the latest content
}

// change is either the files' new contents or an error reading one of them.
type change struct {
	files  []overlay.File
	native *assembled // set if the files are native
	file   string
	err    error
}

// watcher polls the files from the command line, and the files that they name.
type watcher struct {
	files, named []*watchedFile
	// assemble returns nil unless the files are native.
	assemble func([]overlay.File) *assembled
}

// load builds a change from the files' latest contents, and starts to watch the files that they name.
func (w *watcher) load() (c change) {
	for _, f := range w.files {
		c.files = append(c.files, overlay.File{Name: f.path, Text: f.text})
	}

	w.named = nil
	c.native = w.assemble(c.files)
	if c.native == nil {
		return c
	}

	for _, f := range c.native.Named {
		if !slices.ContainsFunc(w.files, func(given *watchedFile) bool { return filepath.Clean(given.path) == f.Name }) {
			// The first poll compares the file with what was assembled, so no change in between is missed.
			w.named = append(w.named, &watchedFile{path: f.Name, text: f.Text, since: time.Now(), handled: f.Text == nil})
		}
	}
	return c
}

// follow sends the files' contents initially and after each change, until ctx is canceled. It waits for all
// files to settle, because programs often write several together.
func (w *watcher) follow(ctx context.Context, changes chan<- change) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	changed := true
	for first := true; ; first = false {
		found, modified, settled := w.poll(first)
		changed = changed || modified
		if changed && settled {
			changed = false
			found = append(found, w.load())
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

// poll checks every file once. It returns the errors to report, whether any content has changed, and whether all
// files are ready to be loaded.
func (w *watcher) poll(first bool) (failures []change, modified, settled bool) {
	settled = true
	for _, f := range w.files {
		text, ok, err := f.poll(time.Now(), first)
		if err != nil {
			failures = append(failures, change{file: f.path, err: err})
		}
		if ok && text != nil {
			modified = true
		}
		settled = settled && f.handled && f.text != nil
	}

	for _, f := range w.named { // if one cannot be read, assembling reports it with the line that names it
		wasReadable := f.text != nil
		text, ok, err := f.poll(time.Now(), false)
		if err != nil && f.text != nil {
			failures = append(failures, change{file: f.path, err: err})
		}
		becameUnreadable := wasReadable && f.text == nil
		if ok && (text != nil || becameUnreadable) {
			modified = true
		}
		settled = settled && f.handled
	}
	return failures, modified, settled
}

// poll returns the file's content if it has changed since the last call, or an error if it is unreadable. The
// first call does not wait for the file to settle.
func (w *watchedFile) poll(now time.Time, first bool) (changed []byte, ok bool, err error) {
	info, err := os.Stat(w.path)
	if err != nil {
		info = nil
	}
	if !same(w.info, info) {
		w.info = info
		w.since = now
		w.handled = false
	}

	wait := settleTime
	if info == nil {
		wait = missingTime
	}
	settling := !first && now.Sub(w.since) < wait
	if w.handled || settling {
		return nil, false, nil
	}

	w.handled = true
	if info == nil {
		w.text = nil
		return nil, true, errors.New("cannot be read: " + plainError(err))
	}
	if replaced(info) {
		return nil, true, errors.New("can no longer be watched, because it was replaced outside the container; " +
			"mount its directory instead, and run `dev FILE`")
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

// readDocument reads a file, up to the maximum size of a spec.
func readDocument(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, errors.New("cannot be read: " + plainError(err))
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, config.MaxDocumentBytes+1))
	if err == nil && len(text) > config.MaxDocumentBytes {
		err = fmt.Errorf("exceeds the size limit of %d MiB", config.MaxDocumentBytes>>20)
	}
	return text, err
}

// plainError returns a file error's message without the path, which the caller adds.
func plainError(err error) string {
	var at *os.PathError
	if errors.As(err, &at) {
		return at.Err.Error()
	}
	return err.Error()
}
