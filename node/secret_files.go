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

// ReadSecretFile reads a file with a secret, like ReadTextFile. If everybody on the machine can
// read or write the file, it fails, and the error contains the command that corrects this. The
// group may read the file, because Kubernetes and systemd need that.
func ReadSecretFile(path string, limit int64) ([]byte, error) {
	return readText(path, limit, func(info fs.FileInfo) error {
		// Other kinds of files are pipes of a shell.
		if perm := info.Mode().Perm(); info.Mode().IsRegular() && perm&0o006 != 0 {
			return fmt.Errorf("%s: everybody on this machine can read or change it (mode %04o): chmod o-rw %s", path, perm, path)
		}
		return nil
	})
}

// ReadTextFile reads a text of at most limit bytes, because a larger file is probably the wrong
// one. The result is UTF-8: ReadTextFile removes a byte-order mark, and converts UTF-16 with a
// mark.
func ReadTextFile(path string, limit int64) ([]byte, error) {
	return readText(path, limit, func(fs.FileInfo) error { return nil })
}

func readText(path string, limit int64, check func(fs.FileInfo) error) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, pathOnce(path, err)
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

// ReadText reads from like ReadTextFile; errors call it path.
func ReadText(path string, from io.Reader, limit int64) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(from, limit+1))
	switch {
	case err != nil:
		return nil, pathOnce(path, err)
	case int64(len(raw)) > limit:
		return nil, fmt.Errorf("%s: is larger than %d bytes: is it the right file?", path, limit)
	}
	for _, start := range []string{"PK\x03\x04", "\xd0\xcf\x11\xe0"} { // new and old files of Office
		if bytes.HasPrefix(raw, []byte(start)) {
			return nil, fmt.Errorf("%s: is a spreadsheet or an archive, and no text: save a spreadsheet as “CSV UTF-8”", path)
		}
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", path, err)
	case bytes.IndexByte(text, 0) >= 0:
		return nil, fmt.Errorf("%s: is no text: it has zero bytes. Is it UTF-16 without a byte-order mark? Save it as UTF-8", path)
	}
	return text, nil
}

// pathOnce puts the path in front of an error that may already contain it.
func pathOnce(path string, err error) error {
	if err == nil {
		return nil
	}
	var at *fs.PathError
	if errors.As(err, &at) {
		err = at.Err
	}
	return fmt.Errorf("%s: %w", path, err)
}

// fileInterval is the time between two checks whether a file has changed.
const fileInterval = time.Second

// watchedFiles are files that the node loads again when one of them changes. If this fails, the
// node continues with the former content.
type watchedFiles struct {
	what  string // the setting, for the log
	paths []string
	load  func() error

	mu   sync.Mutex
	seen []os.FileInfo // nil for a missing file
	// broken is why the files could not be loaded since brokenSince; nil if they could.
	broken      error
	brokenSince time.Time
}

// watchFiles loads files now, and again when one of them changes.
func (n *Node) watchFiles(what string, load func() error, paths ...string) error {
	w := &watchedFiles{what: what, paths: paths, load: load}
	w.changed()
	if err := load(); err != nil {
		return err
	}
	n.files = append(n.files, w)
	return nil
}

// changed reports whether a file has changed since the last call.
func (w *watchedFiles) changed() bool {
	now := make([]os.FileInfo, len(w.paths))
	changed := w.seen == nil
	for i, path := range w.paths {
		if info, err := os.Stat(path); err == nil {
			now[i] = info
		}
		if w.seen != nil && !sameFile(w.seen[i], now[i]) {
			changed = true
		}
	}
	w.seen = now
	return changed
}

func sameFile(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime()) && a.Mode() == b.Mode()
}

// reload loads the files if they have changed, or always.
func (n *Node) reload(w *watchedFiles, always bool) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Look at the files before reading them. The next check then notices a change in between.
	if changed := w.changed(); !changed && !always {
		return nil
	}
	if err := w.load(); err != nil {
		if w.broken == nil {
			w.brokenSince = n.cfg.Clock()
		}
		w.broken = err
		n.cfg.Logger.Error("cannot reload; what was loaded before stays in use", "what", w.what, "error", err)
		return fmt.Errorf("%s: %w", w.what, err)
	}
	w.broken = nil
	n.cfg.Logger.Info("reloaded", "what", w.what)
	return nil
}

// brokenFiles describes the files that could not be loaded; empty if there are none.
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
	"Unix time since when a file of tokens or certificates is unusable, by its setting; 0 if it is in order.", []string{"setting"}, nil)

// fileMetrics reports files that could not be loaded. It implements prometheus.Collector.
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
		ch <- prometheus.MustNewConstMetric(fileBroken, prometheus.GaugeValue, since, strings.TrimPrefix(w.what, "--"))
	}
}

// Reload loads all files with certificates and tokens, and opens the access log again. SIGHUP calls
// it. If a file fails, the former content stays in use.
func (n *Node) Reload() error {
	var errs []error
	for _, w := range n.files {
		errs = append(errs, n.reload(w, true))
	}
	return errors.Join(append(errs, n.reopenAccessLog())...)
}

// watchSecrets loads all secrets, and checks their files for changes.
func (n *Node) watchSecrets() (func(context.Context) error, error) {
	if err := n.loadSecrets(); err != nil {
		return nil, err
	}
	if len(n.files) == 0 {
		return nil, nil
	}
	n.registry.MustRegister(fileMetrics{n})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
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
	})
	return func(context.Context) error {
		cancel()
		wg.Wait()
		return nil
	}, nil
}
