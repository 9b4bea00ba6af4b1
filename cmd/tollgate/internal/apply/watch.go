package apply

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
)

const (
	// watchInterval is the polling interval. Files are considered fully written once two consecutive polls
	// agree.
	watchInterval = 2 * time.Second
	// sleepFactor limits the cost of polling: the watcher sleeps at least this many times as long as a poll
	// took.
	sleepFactor = 20
	// The backoff after a failure doubles from minBackoff to maxBackoff.
	minBackoff = watchInterval
	maxBackoff = time.Minute
	// settleTimeout is how long files can keep changing before the user is warned.
	settleTimeout = time.Minute
	// stopGrace is how long an in-flight request may continue after SIGTERM.
	stopGrace = 10 * time.Second
)

var (
	// errStopped means that a run was canceled between two APIs.
	errStopped       = errors.New("stopped")
	errStillChanging = errors.New("waiting for the files to settle: " +
		"they have been changing for a minute, or git has left a stale index.lock")
)

// Watch is like Run, but reapplies the files whenever they change, until ctx is canceled. It passes failures to report
// and retries. Each attempt calls connect for a new client, since tokens and certificates may have changed.
func Watch(
	ctx context.Context,
	process *cli.Process,
	connect func() (*client.Client, error),
	path string,
	options Options,
	report func(error),
) {
	var files Files
	var loadErr error
	w := watcher{
		poll: func() [sha256.Size]byte {
			files, loadErr = loadPath(process, path, options)
			return files.digest(loadErr)
		},
		apply: func(ctx context.Context) error {
			if loadErr != nil {
				return loadErr
			}
			c, err := connect()
			if err != nil {
				return err
			}
			return reapply(ctx, process, c, files, options)
		},
		busy:   func() bool { return gitIsWriting(path) },
		report: func(err error) { report(fmt.Errorf("%w\nretrying until it succeeds", err)) },
	}

	w.run(ctx)
}

// reapply makes one attempt for Watch.
func reapply(ctx context.Context, process *cli.Process, c *client.Client, files Files, options Options) error {
	requestCtx, cancel := withGracePeriod(ctx, stopGrace)
	defer cancel()

	r := &run{Process: process, options: options, ctx: requestCtx, stop: ctx}
	plans, err := r.plan(c, files)
	if err != nil {
		return err
	}

	if plans.isUpToDate() && !options.JSON {
		first := plans[0]
		return process.Print(fmt.Appendf(nil, "%s: up to date\n", first.formatCount(len(first.changes))))
	}
	return plans.finish(options.DryRun)
}

// withGracePeriod returns a context that stays alive for the grace period after its parent is canceled.
func withGracePeriod(parent context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		select {
		case <-ctx.Done():
		case <-time.After(grace):
			cancel()
		}
	})
	return ctx, func() { stop(); cancel() }
}

// watcher reapplies a directory whenever its specs change. It polls the contents because file notifications
// don't work on network file systems, and miss the symlink swaps that Kubernetes and git-sync use.
type watcher struct {
	// poll reads the directory and returns a digest of its contents.
	poll func() [sha256.Size]byte
	// busy reports whether another program is still updating the files.
	busy func() bool
	// apply deploys the files from the latest call to poll.
	apply func(context.Context) error
	// report reports a failure. Repeats of the same error are suppressed.
	report func(error)

	// seen and applied are the digests of the latest poll and of the latest successful apply. The zero digest never
	// matches a directory.
	seen, applied [sha256.Size]byte
	backoff       time.Duration // 0 unless the current contents have failed
	retryAt       time.Time
	changingSince time.Time // zero once the files have settled
	lastReported  string
}

// run applies changes one at a time until ctx is canceled.
func (w *watcher) run(ctx context.Context) {
	for {
		polledAt := time.Now()
		digest := w.poll()
		pollTime := time.Since(polledAt)

		settled := digest == w.seen && !w.busy()
		if digest != w.seen { // new contents reset the backoff
			w.seen = digest
			w.backoff = 0
			w.retryAt = time.Time{}
		}

		if settled && digest != w.applied && !time.Now().Before(w.retryAt) {
			err := w.apply(ctx)
			if ctx.Err() != nil {
				return
			}
			w.recordAttempt(err)
		}
		w.warnIfUnsettled(settled, polledAt)

		select {
		case <-ctx.Done():
			return
		case <-time.After(max(watchInterval, sleepFactor*pollTime)):
		}
	}
}

// recordAttempt marks the current contents as applied, or schedules a retry.
func (w *watcher) recordAttempt(err error) {
	if err == nil {
		w.applied = w.seen
		w.backoff = 0
		w.lastReported = ""
		return
	}

	w.backoff = min(max(2*w.backoff, minBackoff), maxBackoff)
	w.retryAt = time.Now().Add(w.backoff)
	w.reportOnce(err)
}

// warnIfUnsettled tracks how long the files have been changing, and reports when that exceeds settleTimeout.
func (w *watcher) warnIfUnsettled(settled bool, now time.Time) {
	switch {
	case settled:
		w.changingSince = time.Time{}
	case w.changingSince.IsZero():
		w.changingSince = now
	case now.Sub(w.changingSince) > settleTimeout:
		w.reportOnce(errStillChanging)
	}
}

func (w *watcher) reportOnce(err error) {
	if err.Error() != w.lastReported {
		w.lastReported = err.Error()
		w.report(err)
	}
}

// digest hashes the files' contents and any read errors.
func (f Files) digest(loadErr error) [sha256.Size]byte {
	h := sha256.New()
	write := func(text []byte) { fmt.Fprintf(h, "%d\n%s", len(text), text) }

	if loadErr != nil {
		write([]byte(loadErr.Error()))
	}
	for _, source := range f.Sources {
		write([]byte(source.File))
		write(source.Document.Text)
	}
	for _, err := range f.Errors {
		write([]byte(err.Error()))
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// gitIsWriting reports whether git is updating the checkout, by looking for index.lock. During a large checkout,
// the specs can appear stable for a while.
func gitIsWriting(path string) bool {
	dir, err := filepath.EvalSymlinks(path)
	if err != nil {
		return false
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return false
	}

	for ; ; dir = filepath.Dir(dir) {
		gitDir := filepath.Join(dir, ".git")
		if info, err := os.Stat(gitDir); err == nil {
			if !info.IsDir() { // in a worktree, .git is a file that points to the directory
				gitDir = worktreeGitDir(gitDir)
			}
			_, err := os.Stat(filepath.Join(gitDir, "index.lock"))
			return err == nil
		}
		if dir == filepath.Dir(dir) {
			return false
		}
	}
}

// worktreeGitDir returns the directory that a worktree's .git file points to.
func worktreeGitDir(file string) string {
	f, err := os.Open(file)
	if err != nil {
		return ""
	}
	defer f.Close()

	const maxPathBytes = 4096
	text, _ := io.ReadAll(io.LimitReader(f, maxPathBytes))
	dir := strings.TrimSpace(strings.TrimPrefix(string(text), "gitdir:"))
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(filepath.Dir(file), dir)
	}
	return dir
}
