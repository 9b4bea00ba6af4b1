package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ReadSecretFile is like ReadTextFile, but rejects a world-readable or world-writable file with an error that
// shows how to fix it. Group access is allowed because Kubernetes and systemd need it.
func ReadSecretFile(path string, limit int64) ([]byte, error) {
	return readText(path, limit, func(info fs.FileInfo) error {
		// Only check regular files, since shells also pass pipes.
		if perm := info.Mode().Perm(); info.Mode().IsRegular() && perm&0o006 != 0 {
			return fmt.Errorf("%s: is readable or writable by every user on this machine (mode %04o): run chmod o-rw %s",
				path, perm, path)
		}
		return nil
	})
}

// ReadTextFile reads a text file as UTF-8. It strips a byte-order mark, and converts UTF-16 if the mark calls
// for it. A file larger than limit bytes is rejected, because it is probably the wrong one.
func ReadTextFile(path string, limit int64) ([]byte, error) {
	return readText(path, limit, func(fs.FileInfo) error { return nil })
}

func readText(path string, limit int64, check func(fs.FileInfo) error) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, withPath(path, err)
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if err := check(info); err != nil {
		return nil, err
	}
	return ReadText(path, f, limit)
}

// ReadText is like ReadTextFile, but reads from an io.Reader. The path is only used in errors.
func ReadText(path string, from io.Reader, limit int64) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(from, limit+1))
	switch {
	case err != nil:
		return nil, withPath(path, err)
	case int64(len(raw)) > limit:
		return nil, fmt.Errorf("%s: is larger than %d bytes; check that it is the right file", path, limit)
	}

	for _, magic := range []string{"PK\x03\x04", "\xd0\xcf\x11\xe0"} { // current and legacy Office formats
		if bytes.HasPrefix(raw, []byte(magic)) {
			return nil, fmt.Errorf("%s: is a spreadsheet or an archive, not a text file: save spreadsheets as “CSV UTF-8”", path)
		}
	}

	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", path, err)
	case bytes.IndexByte(text, 0) >= 0:
		return nil, fmt.Errorf("%s: contains NUL bytes, so it may be UTF-16 without a byte order mark: save it as UTF-8", path)
	}
	return text, nil
}

// withPath prefixes err with path, without repeating a path that err already contains.
func withPath(path string, err error) error {
	if err == nil {
		return nil
	}
	var pathErr *fs.PathError
	if errors.As(err, &pathErr) {
		err = pathErr.Err
	}
	return fmt.Errorf("%s: %w", path, err)
}

// fileInterval is how often watched files are checked for changes.
const fileInterval = time.Second

// watchedFiles is a set of files that are reloaded together when any of them changes. If a reload fails, the
// previous content stays in use.
type watchedFiles struct {
	flag  string // the setting, for the log
	paths []string
	load  func() error

	mu   sync.Mutex
	seen []os.FileInfo // nil for a missing file
	// broken is the latest load error, or nil. Loads have been failing since brokenSince.
	broken      error
	brokenSince time.Time
}

// watchFiles calls load now, and again whenever one of the files changes.
func (n *Node) watchFiles(flag string, load func() error, paths ...string) error {
	w := &watchedFiles{flag: flag, paths: paths, load: load}
	w.changed()
	if err := load(); err != nil {
		return err
	}
	n.files = append(n.files, w)
	return nil
}

// changed reports whether a file has changed since the last call.
func (w *watchedFiles) changed() bool {
	current := make([]os.FileInfo, len(w.paths))
	changed := w.seen == nil
	for i, path := range w.paths {
		if info, err := os.Stat(path); err == nil {
			current[i] = info
		}
		if w.seen != nil && !sameFile(w.seen[i], current[i]) {
			changed = true
		}
	}

	w.seen = current
	return changed
}

func sameFile(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime()) && a.Mode() == b.Mode()
}

// reload reloads the files if they have changed, or unconditionally if the always argument is true.
func (n *Node) reload(w *watchedFiles, always bool) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	// Stat before reading, so that the next check notices a change made in between.
	changed := w.changed()
	if !changed && !always {
		return nil
	}

	if err := w.load(); err != nil {
		if w.broken == nil {
			w.brokenSince = n.cfg.Clock()
		}
		w.broken = err
		n.cfg.Logger.Error("cannot reload a file; keeping the previous contents", "what", w.flag, "error", err)
		return fmt.Errorf("%s: %w", w.flag, err)
	}

	w.broken = nil
	n.cfg.Logger.Info("reloaded", "what", w.flag)
	return nil
}

// brokenFiles describes the files that failed to reload, or returns "".
func (n *Node) brokenFiles() string {
	var list []string
	for _, w := range n.files {
		w.mu.Lock()
		if w.broken != nil {
			list = append(list, fmt.Sprintf("broken since %s: %v", w.brokenSince.UTC().Format(time.RFC3339), w.broken))
		}
		w.mu.Unlock()
	}
	return strings.Join(list, "; ")
}

var fileBroken = prometheus.NewDesc("tollgate_file_broken_since_seconds",
	"Unix time at which a token or certificate file became unusable, by setting, or 0 if the file is valid.",
	[]string{"setting"}, nil)

// fileMetrics exports which files failed to reload.
type fileMetrics struct{ *Node }

// Describe implements prometheus.Collector.
func (fileMetrics) Describe(ch chan<- *prometheus.Desc) { ch <- fileBroken }

// Collect implements prometheus.Collector.
func (m fileMetrics) Collect(ch chan<- prometheus.Metric) {
	for _, w := range m.files {
		w.mu.Lock()
		since := 0.0
		if w.broken != nil {
			since = float64(w.brokenSince.Unix())
		}
		w.mu.Unlock()
		ch <- prometheus.MustNewConstMetric(fileBroken, prometheus.GaugeValue, since, strings.TrimPrefix(w.flag, "--"))
	}
}

// Reload reloads all certificate and token files and reopens the access log. It is called on SIGHUP. If a file
// fails to load, its previous content stays in use.
func (n *Node) Reload() error {
	var errs []error
	for _, w := range n.files {
		errs = append(errs, n.reload(w, true))
	}
	return errors.Join(append(errs, n.reopenAccessLog())...)
}

// watchSecrets loads all secrets and starts watching their files.
func (n *Node) watchSecrets() (stopFunc, error) {
	if err := n.loadSecrets(); err != nil {
		return nil, err
	}
	if len(n.files) == 0 {
		return nil, nil
	}

	n.registry.MustRegister(fileMetrics{n})
	return runInBackground(n.reloadChangedFiles), nil
}

// reloadChangedFiles polls the watched files until ctx is canceled.
func (n *Node) reloadChangedFiles(ctx context.Context) {
	tick := time.NewTicker(fileInterval)
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			for _, w := range n.files {
				_ = n.reload(w, false) // reload has logged the error
			}
		}
	}
}
