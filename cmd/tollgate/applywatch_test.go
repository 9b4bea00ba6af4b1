package main

import (
	"bytes"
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
	"github.com/tollgate/tollgate/node/nodetest"
)

// TestWatcher: what a folder says is applied once it is quiet, again after each change, and
// after a failure with longer and longer pauses.
func TestWatcher(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var says, applied string
		var at []time.Duration
		var reports []error
		var busy bool
		var fault error
		var mu sync.Mutex // of all of them
		set := func(change func()) { mu.Lock(); defer mu.Unlock(); change() }
		began := time.Now()
		w := watcher{
			look: func() [sha256.Size]byte { mu.Lock(); defer mu.Unlock(); return sha256.Sum256([]byte(says)) },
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
		for range 5 { // half written, for a while
			set(func() { says += "b" })
			expect(watchInterval, "a")
		}
		expect(time.Minute, "abbbbb", time.Second) // the next look
		set(func() { says, busy = "c", true })
		expect(3*time.Minute, "abbbbb")
		if len(reports) != 1 || !errors.Is(reports[0], errUnquiet) {
			t.Errorf("reported %v", reports)
		}
		set(func() { busy, fault = false, errors.New("no node answered") })
		expect(3*time.Minute, "abbbbb", 1*time.Second, 3*time.Second, 7*time.Second, 15*time.Second, 31*time.Second, 63*time.Second, 123*time.Second)
		if len(reports) != 2 || reports[1] != fault {
			t.Errorf("reported %v, want the fault once", reports)
		}
		set(func() { says = "d" }) // is tried at once
		expect(4*time.Second, "abbbbb", 3*time.Second)
		set(func() { fault = nil })
		expect(time.Hour, "d", time.Second)
		cancel()
		running.Wait()
	})
}

// TestWatcherAfterLongAttempt: a change that is saved while a slow cluster applies the last one is
// applied right behind it.
func TestWatcherAfterLongAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var says atomic.Int32
		var at []time.Duration
		w := watcher{
			look: func() [sha256.Size]byte { return [sha256.Size]byte{1, byte(says.Load())} },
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

// TestApplyWatch: a folder that is mounted as Kubernetes mounts a ConfigMap. A change arrives, a
// wrong document and a cluster that is away change nothing, and the end is in good order.
func TestApplyWatch(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	mount := t.TempDir()
	publish := func(version, name, text string) {
		t.Helper()
		if err := errors.Join(os.Mkdir(filepath.Join(mount, version), 0o700), os.WriteFile(filepath.Join(mount, version, name), []byte(text), 0o600),
			os.Symlink(version, filepath.Join(mount, "..new")), os.Rename(filepath.Join(mount, "..new"), filepath.Join(mount, "..data"))); err != nil {
			t.Fatal(err)
		}
	}
	publish("..1", "shop.json", document)
	if err := os.Symlink("..data/shop.json", filepath.Join(mount, "shop.json")); err != nil {
		t.Fatal(err)
	}
	// The folder is found through a link, as that of git-sync.
	link := filepath.Join(t.TempDir(), "current")
	if err := os.Symlink(mount, link); err != nil {
		t.Fatal(err)
	}
	var out, errs lockedBuffer
	ctx, stop := context.WithCancel(t.Context())
	a := &app{Process: &cli.Process{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errs, Env: map[string]string{"TOLLGATE_ADMIN_URL": "http://" + n.AdminAddr()}}}
	status := make(chan int, 1)
	go func() { status <- a.run(ctx, []string{"apply", "-f", link, "--watch"}) }()
	said := func(b *lockedBuffer, text string) {
		t.Helper()
		nodetest.Eventually(t, "it says "+text, func() bool { return strings.Contains(b.String(), text) })
	}
	said(&out, "shop: revision 1 is live, from "+link+"/shop.json\n")
	publish("..2", "shop.json", "swagger: [")
	said(&errs, "tollgate apply: nothing was changed\n  "+link+"/shop.json: not YAML")
	said(&errs, "  trying again until it succeeds\n")
	n.Stop()
	publish("..3", "shop.json", strings.Replace(document, `"Shop"`, `"Store"`, 1))
	said(&errs, "no node answered")
	n.Start()
	said(&out, "shop: revision 2 is live")
	// Plugins beside a document belong to it.
	if err := os.WriteFile(filepath.Join(mount, "shop.gateway.yaml"), []byte("x-toastcloud-apigw: {plugins: {MAINTENANCE: {isUse: true, statusCode: 503}}}"), 0o600); err != nil {
		t.Fatal(err)
	}
	said(&out, "shop: revision 3 is live, from "+link+"/shop.json with ")
	stop()
	if got := <-status; got != cli.Done {
		t.Errorf("it ends with status %d: %s", got, errs.String())
	}
	if got := strings.Count(out.String(), "is live"); got != 3 {
		t.Errorf("%d changes:\n%s", got, out.String())
	}
}

// TestGitWrites: while git has its lock, the documents of a checkout and of a worktree wait.
func TestGitWrites(t *testing.T) {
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
		if gitWrites(apis) {
			t.Errorf("%s: busy without a lock", apis)
		}
		lock := filepath.Join(c.lock, "index.lock")
		if err := os.WriteFile(lock, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if !gitWrites(apis) {
			t.Errorf("%s: not busy with %s", apis, lock)
		}
		if err := os.Remove(lock); err != nil {
			t.Fatal(err)
		}
	}
}

// lockedBuffer may be read while a command writes to it.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
