package apply

import (
	"context"
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
)

// TestWatcher checks that a directory is applied once it settles, reapplied after each change, and retried with
// backoff after a failure.
func TestWatcher(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var says, applied string
		var at []time.Duration
		var reports []error
		var busy bool
		var fault error
		var mu sync.Mutex // guards all the variables here
		set := func(change func()) { mu.Lock(); defer mu.Unlock(); change() }
		began := time.Now()
		w := watcher{
			poll: func() [sha256.Size]byte { mu.Lock(); defer mu.Unlock(); return sha256.Sum256([]byte(says)) },
			busy: func() bool { mu.Lock(); defer mu.Unlock(); return busy },
			apply: func(context.Context) error {
				mu.Lock()
				defer mu.Unlock()
				at = append(at, time.Since(began).Round(time.Second))
				if fault == nil {
					applied = says
				}
				return fault
			},
			report: func(err error) { reports = append(reports, err) },
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		says = "a"
		running.Go(func() { w.run(ctx) })
		expect := func(after time.Duration, want string, times ...time.Duration) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			if applied != want || !slices.Equal(at, times) {
				t.Errorf("applied %q at %v, want %q at %v", applied, at, want, times)
			}
			began, at = time.Now(), nil
		}
		expect(time.Hour+time.Second, "a", watchInterval)
		for range 5 { // the files keep changing for a while
			set(func() { says += "b" })
			expect(watchInterval, "a")
		}
		expect(time.Minute, "abbbbb", time.Second) // the next poll
		set(func() { says, busy = "c", true })
		expect(3*time.Minute, "abbbbb")
		if len(reports) != 1 || !errors.Is(reports[0], errStillChanging) {
			t.Errorf("reported %v", reports)
		}
		set(func() { busy, fault = false, errors.New("no node responded") })
		expect(3*time.Minute, "abbbbb", 1*time.Second, 3*time.Second, 7*time.Second, 15*time.Second, 31*time.Second, 63*time.Second, 123*time.Second)
		if len(reports) != 2 || reports[1] != fault {
			t.Errorf("reported %v, want the fault once", reports)
		}
		set(func() { says = "d" }) // tried immediately
		expect(4*time.Second, "abbbbb", 3*time.Second)
		set(func() { fault = nil })
		expect(time.Hour, "d", time.Second)
		cancel()
		running.Wait()
	})
}

// TestWatcherAfterLongAttempt checks that a change saved during a slow apply is applied immediately afterwards.
func TestWatcherAfterLongAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var says atomic.Int32
		var at []time.Duration
		w := watcher{
			poll: func() [sha256.Size]byte { return [sha256.Size]byte{1, byte(says.Load())} },
			busy: func() bool { return false },
			apply: func(context.Context) error {
				says.Store(1)
				time.Sleep(40 * time.Second)
				at = append(at, time.Since(began))
				return nil
			},
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		w.run(ctx)
		if want := []time.Duration{watchInterval + 40*time.Second, 3*watchInterval + 80*time.Second}; !slices.Equal(at, want) {
			t.Errorf("applied at %v, want %v", at, want)
		}
	})
}

// TestGitIsWriting checks that git's lock is detected in both a checkout and a worktree.
func TestGitIsWriting(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	main, tree := filepath.Join(root, "main"), filepath.Join(root, "tree")
	own := filepath.Join(main, ".git", "worktrees", "tree")
	if err := errors.Join(os.MkdirAll(own, 0o700), os.MkdirAll(filepath.Join(main, "apis"), 0o700), os.MkdirAll(filepath.Join(tree, "apis"), 0o700),
		os.WriteFile(filepath.Join(tree, ".git"), []byte("gitdir: ../main/.git/worktrees/tree\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ lock, directory string }{{filepath.Join(main, ".git"), main}, {own, tree}} {
		apis := filepath.Join(c.directory, "apis")
		if gitIsWriting(apis) {
			t.Errorf("%s: busy without a lock", apis)
		}
		lock := filepath.Join(c.lock, "index.lock")
		if err := os.WriteFile(lock, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if !gitIsWriting(apis) {
			t.Errorf("%s: not busy with %s", apis, lock)
		}
		if err := os.Remove(lock); err != nil {
			t.Fatal(err)
		}
	}
}

// TestWatchNamedFiles checks that apply --watch notices a change in a file that a native file names, even if that
// file is outside the directory.
func TestWatchNamedFiles(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "dir")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("dir/tollgate.yaml", "apis: {a: {openapi: ../openapi.json}}")

	const spec = `{"openapi": "3.0.3", "info": {"title": "Orders"}, "paths": {"/orders": {"post": {}}}}`
	seen := map[[sha256.Size]byte]bool{}
	for _, text := range []string{spec, strings.Replace(spec, "post", "get", 1), "{"} {
		write("openapi.json", text)
		files, err := loadPath(&cli.Process{}, dir, Options{})
		seen[files.digest(err)] = true
	}
	if len(seen) != 3 {
		t.Errorf("three versions have %d digests", len(seen))
	}
}
