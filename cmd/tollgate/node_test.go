package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// fakeNode is a runningNode that does nothing.
type fakeNode struct {
	done     chan struct{}
	err      error
	closed   int
	deadline time.Time // passed to Close
	closeErr error
	hang     bool // makes Close block forever
	reloaded func()
}

func (n *fakeNode) Stopping() string { return "the disk" }

func (n *fakeNode) Reload() error {
	if n.reloaded != nil {
		n.reloaded()
	}
	return nil
}

func (*fakeNode) ProxyAddr() string       { return "127.0.0.1:1" }
func (*fakeNode) AdminAddr() string       { return "127.0.0.1:2" }
func (*fakeNode) ClusterAddr() string     { return "127.0.0.1:3" }
func (n *fakeNode) Done() <-chan struct{} { return n.done }
func (n *fakeNode) Err() error            { return n.err }

func (n *fakeNode) Close(ctx context.Context) error {
	n.closed++
	if ctx.Err() == nil {
		n.deadline, _ = ctx.Deadline()
	}
	if n.hang {
		select {}
	}
	return n.closeErr
}

func opens(n *fakeNode) openFunc {
	return func(context.Context, node.Config) (runningNode, error) { return n, nil }
}

var nodeArgs = words("node --id n1 --data-dir /d --drain-timeout 5s --log-level error")

func TestNodeStops(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		node *fakeNode
		want outcome
	}{
		"in good order": {&fakeNode{}, outcome{cli.Done, "", ""}},
		"too late": {&fakeNode{closeErr: context.DeadlineExceeded},
			outcome{cli.Failed, "", "tollgate node: the node did not shut down cleanly: context deadline exceeded\n"}},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		began := time.Now()
		got := command{args: nodeArgs, open: opens(c.node)}.run(ctx)
		if got != c.want || c.node.closed != 1 {
			t.Errorf("%s: %+v, closed %d times", name, got, c.node.closed)
		}
		const want = 5*time.Second + node.StopGrace
		if c.node.deadline.Before(began.Add(want)) || c.node.deadline.After(time.Now().Add(want)) {
			t.Errorf("%s: %v to close in, want %v", name, c.node.deadline.Sub(began), want)
		}
	}
}

func TestNodeEndsByItself(t *testing.T) {
	t.Parallel()
	n := &fakeNode{done: make(chan struct{}), err: errors.New("the disk hangs")}
	close(n.done)
	got := command{args: nodeArgs, open: opens(n)}.run(t.Context())
	if want := (outcome{cli.Failed, "", "tollgate node: the node stopped unexpectedly: the disk hangs\n"}); got != want || n.closed != 1 {
		t.Errorf("%+v, closed %d times", got, n.closed)
	}
}

// TestNodeStoppedWhileStarting checks that a stop during startup is not a failure.
func TestNodeStoppedWhileStarting(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	got := command{args: nodeArgs, open: func(ctx context.Context, _ node.Config) (runningNode, error) { return nil, ctx.Err() }}.run(ctx)
	if got != (outcome{cli.Done, "", ""}) {
		t.Errorf("%+v", got)
	}
}

// TestPortTaken runs a real node on a port that is in use.
func TestPortTaken(t *testing.T) {
	t.Parallel()
	taken := listenSomewhere(t)
	var out, errs strings.Builder
	args := []string{"node", "--id", "n1", "--data-dir", t.TempDir(), "--listen", "127.0.0.1:0", "--cluster", "127.0.0.1:0", "--admin", taken, "--bootstrap", "--log-level", "error"}
	status := run(t.Context(), args, strings.NewReader(""), &out, &errs, nil)
	if status != cli.Failed || !strings.Contains(errs.String(), "--admin "+taken) || !strings.Contains(errs.String(), "address already in use") {
		t.Errorf("%d %s", status, errs.String())
	}
}

// envChild makes the test binary act as the program, with the named kind of fake node.
const envChild = "TOLLGATE_TEST_CHILD"

func TestMain(m *testing.M) {
	switch os.Getenv(envChild) {
	case "":
		os.Exit(m.Run())
	case "stops":
		os.Exit(supervise(opens(&fakeNode{})))
	case "hangs":
		os.Exit(supervise(opens(&fakeNode{hang: true})))
	case "reloads":
		os.Exit(supervise(opens(&fakeNode{reloaded: func() { fmt.Fprintln(os.Stderr, "reloaded") }})))
	case "real":
		os.Exit(supervise(openNode))
	case "in the past":
		os.Exit(supervise(openInThePast))
	case "hangs in its start":
		os.Exit(supervise(func(context.Context, node.Config) (runningNode, error) {
			fmt.Fprintln(os.Stderr, "starting")
			select {}
		}))
	}
	os.Exit(99)
}

// child is the program running in a separate process.
type child struct {
	cmd   *exec.Cmd
	lines *bufio.Reader
}

func startChild(t *testing.T, kind string, args ...string) *child {
	t.Helper()
	return startChildTo(t, nil, kind, args...)
}

// startChildTo starts a child whose standard output is stdout.
func startChildTo(t *testing.T, stdout *os.File, kind string, args ...string) *child {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, os.Args[0], append(words("node --id n1 --data-dir /d"), args...)...)
	cmd.Env = append(os.Environ(), envChild+"="+kind)
	if stdout != nil { // avoid a typed nil
		cmd.Stdout = stdout
	}
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return &child{cmd, bufio.NewReader(stderr)}
}

// signalAfter sends a signal once the child has logged a line with text.
func (c *child) signalAfter(t *testing.T, text string, sig syscall.Signal) {
	t.Helper()
	for {
		line, err := c.lines.ReadString('\n')
		if err != nil {
			t.Fatalf("no line with %q: %v", text, err)
		}
		if strings.Contains(line, text) {
			break
		}
	}
	if err := c.cmd.Process.Signal(sig); err != nil {
		t.Fatal(err)
	}
}

func (c *child) exit(t *testing.T) (status int, rest string) {
	t.Helper()
	raw, _ := io.ReadAll(c.lines)
	_ = c.cmd.Wait()
	return c.cmd.ProcessState.ExitCode(), string(raw)
}

func TestSignals(t *testing.T) {
	t.Parallel()
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		c := startChild(t, "stops")
		c.signalAfter(t, "node started", sig)
		if got, _ := c.exit(t); got != cli.Done {
			t.Errorf("%v: exit status %d", sig, got)
		}
	}
	c := startChild(t, "hangs")
	c.signalAfter(t, "node started", syscall.SIGTERM)
	c.signalAfter(t, "node stopping", syscall.SIGTERM)
	if got, _ := c.exit(t); got != cli.Failed {
		t.Errorf("second signal: exit status %d", got)
	}
}

// TestHangUps checks that SIGHUP triggers a reload and never kills the process, however often and whenever it
// arrives.
func TestHangUps(t *testing.T) {
	t.Parallel()
	c := startChild(t, "reloads")
	for range 2 {
		c.signalAfter(t, "", syscall.SIGHUP)
		c.signalAfter(t, "reloaded", syscall.SIGHUP)
	}
	c.signalAfter(t, "reloaded", syscall.SIGTERM)
	if got, rest := c.exit(t); got != cli.Done {
		t.Errorf("exit status %d: %s", got, rest)
	}
	c = startChild(t, "hangs in its start", "--drain-timeout", "1ms")
	c.signalAfter(t, "starting", syscall.SIGHUP)
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if got, rest := c.exit(t); got != cli.Failed || !strings.Contains(rest, "shutdown is stuck at: startup") {
		t.Errorf("SIGHUP while it starts: exit status %d: %s", got, rest)
	}
}

// TestHangingStop checks that a hung shutdown still exits, names the step and returns a failure status.
func TestHangingStop(t *testing.T) {
	t.Parallel()
	began := time.Now()
	c := startChild(t, "hangs", "--lame-duck", "100ms", "--drain-timeout", "200ms")
	c.signalAfter(t, "node started", syscall.SIGTERM)
	got, rest := c.exit(t)
	if got != cli.Failed || !strings.Contains(rest, "tollgate node: shutdown is stuck at: the disk; exiting anyway\n") {
		t.Errorf("exit status %d: %s", got, rest)
	}
	if took := time.Since(began); took < 5*time.Second {
		t.Errorf("it ended after %v, before its time", took)
	}
}

// TestSecretsOfAProcess runs a node with a generated cluster key and a token file. SIGHUP must reload the
// tokens, and the node must stop cleanly.
func TestSecretsOfAProcess(t *testing.T) {
	t.Parallel()
	key := writeFile(t, "cluster.key", command{args: words("keygen")}.run(t.Context()).out)
	const first, second = "first-" + secret32, "second-" + secret32
	tokens, admin := writeFile(t, "admin.tokens", "admin me "+first+"\n"), nodetest.FreeAddr(t)
	c := startChild(t, "real", "--data-dir", t.TempDir(), "--bootstrap", "--founding-wait", "1ms", "--listen", "127.0.0.1:0", "--cluster", "127.0.0.1:0",
		"--admin", admin, "--cluster-key-file", key, "--admin-token-file", tokens)
	env := []string{"TOLLGATE_ADMIN_URL=" + admin, "TOLLGATE_CLUSTER_KEY_FILE=" + key}
	poll.Until(t, "the node is ready", func() error {
		got := command{args: words("ready"), env: env}.run(t.Context())
		return poll.That(got.status == cli.Done, got)
	})
	list := func(token string) outcome {
		return command{args: words("domains --json --token " + token), env: env}.run(t.Context())
	}
	if got := list(first); got != (outcome{cli.Done, "[]\n", ""}) {
		t.Errorf("%+v", got)
	}
	if got := list(second); got.status != cli.Failed || !strings.Contains(got.err, "(40100)") {
		t.Errorf("a token that is not in the file: %+v", got)
	}
	if err := os.WriteFile(tokens, []byte("admin me "+second+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := c.cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the new token is good", func() error {
		got := list(second)
		return poll.That(got.status == cli.Done, got)
	})
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if got, rest := c.exit(t); got != cli.Done || !strings.Contains(rest, "reloading certificates and token files, reopening") {
		t.Errorf("exit status %d: %s", got, rest)
	}
}

// TestNodeCheck checks that --check prints an equivalent config file with each value's source, without starting
// or writing anything.
func TestNodeCheck(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	config := writeFile(t, "node.yaml", "id: file\nquota-wait: 3s\nmax-conns: 500\njoin: [\"https://a:1\", \"https://b:2\"]\n")
	args := []string{"--config", config, "--data-dir", dir, "--body-memory=64MiB"}
	env := []string{"TOLLGATE_ID=n1", "TOLLGATE_CLUSTER_KEY=" + secret32}
	got := command{args: append([]string{"node", "--check"}, args...), env: env}.run(t.Context())
	if got.status != cli.Done || got.err != "" {
		t.Fatalf("%+v", got)
	}
	lines := map[string]string{}
	for line := range strings.Lines(got.out) {
		text, from, _ := strings.Cut(strings.TrimRight(line, "\n"), "  # ")
		lines[strings.TrimSpace(text)] = strings.TrimSpace(from)
	}
	for text, from := range map[string]string{
		"id: n1": "TOLLGATE_ID", "data-dir: " + dir: "--data-dir", "quota-wait: 3s": "quota-wait in " + config,
		"max-conns: 500": "max-conns in " + config, "max-conns-per-client: 250": "default", "body-memory: 64MiB": "--body-memory",
		`join: ['https://a:1', 'https://b:2']`: "join in " + config, "bootstrap: false": "default", "log-level: info": "default",
		"# cluster key: ********": "TOLLGATE_CLUSTER_KEY",
	} {
		if lines[text] != from {
			t.Errorf("%q comes from %q, want %q", text, lines[text], from)
		}
	}
	if strings.Contains(got.out, secret32) {
		t.Errorf("it shows the secret:\n%s", got.out)
	}
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the data directory: %v", err)
	}
	// The output round-trips as a config file.
	printed := writeFile(t, "printed.yaml", got.out)
	want, _ := configOf(t, env, args...)
	again, o := configOf(t, env[1:], "--config", printed)
	if want == nil || again == nil {
		t.Fatalf("%+v", o)
	}
	again.Logger = want.Logger
	check(t, again, *want)
}

// TestNodeCheckFindsFiles checks that --check detects unusable files.
func TestNodeCheckFindsFiles(t *testing.T) {
	t.Parallel()
	empty := writeFile(t, "empty", "")
	for args, want := range map[string]string{
		"--quota-wait 2m":                                            "--quota-wait 2m0s: must be more than 0 and at most 1m0s",
		"--upstream-ca /nowhere":                                     "--upstream-ca /nowhere: no such file or directory",
		"--upstream-ca " + empty:                                     "--upstream-ca " + empty + ": contains no PEM certificate",
		"--tls-cert /nowhere":                                        "--tls-cert and --tls-key: each certificate needs a key, in the same order; got 1 and 0",
		"--tls-cert " + empty + " --tls-key /nowhere":                "--tls-key /nowhere: no such file or directory",
		"--client-ca " + empty:                                       "--client-ca: client certificates need TLS, so also set --tls-cert and --tls-key",
		"--trusted-proxies 10.0.0.0/8 --trusted-proxies 10.0.0.1/33": `--trusted-proxies: "10.0.0.1/33" is neither an address nor a subnet, such as 10.0.0.0/8`,
		"--proxy-protocol":                                           "--proxy-protocol: requires --trusted-proxies, because only trusted proxies may send a PROXY header",
		"--admin-token-file /nowhere":                                "--admin-token-file /nowhere: no such file or directory",
		"--listen 0.0.0.0:1 --id ../n":                               "the node's settings have 2 problems\n  --id \"../n\": must be 1 to 64 characters from A-Z a-z 0-9 . _ -\n  --listen 0.0.0.0:1 is not an address that other nodes can connect to: also set --advertise-listen HOST:PORT",
	} {
		got := command{args: words("node --check --id n1 --data-dir /d " + args)}.run(t.Context())
		if want := (outcome{cli.Usage, "", "tollgate node: " + want + "\nSee: tollgate node --help\n"}); got != want {
			t.Errorf("%s\n got %+v\nwant %+v", args, got, want)
		}
	}
}

// TestContainer checks that the image runs the demo without settings, and a node with any setting, even an
// invalid one.
func TestContainer(t *testing.T) {
	t.Parallel()
	dockerfile, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	image := regexp.MustCompile(`TOLLGATE_[A-Z_]+=\S+`).FindAllString(string(dockerfile), -1)
	for setting, want := range map[string]string{
		"PATH=/bin":                  "dev",
		"TOLLGATE_ID=":               "dev",
		"TOLLGATE_ID=n1":             "node",
		"TOLLGATE_LISTEN=:80":        "node",
		"TOLLGATE_TOKEN=x":           "node",
		"TOLLGATE_CLUSTER_KEYFILE=x": "node",
	} {
		env := map[string]string{}
		for _, variable := range append(image, setting) {
			name, value, _ := strings.Cut(variable, "=")
			env[name] = value
		}
		if got := containerCommand(env); got != want {
			t.Errorf("with %s, the container runs %s, want %s", setting, got, want)
		}
	}
	got := command{env: append(image, "TOLLGATE_CLUSTER_KEY_FILE=/none")}.run(t.Context())
	if !strings.HasPrefix(got.err, "tollgate node: --cluster-key-file /none") {
		t.Errorf("a node without its key: %+v", got)
	}
}

// TestLimitMemory checks that Go's memory limit follows the container's, unless GOMEMLIMIT is set.
func TestLimitMemory(t *testing.T) {
	before := debug.SetMemoryLimit(-1)
	defer debug.SetMemoryLimit(before)
	t.Setenv("GOMEMLIMIT", "1GiB")
	limitMemory(slog.New(slog.DiscardHandler), memlimit.Limit(1<<32))
	if got := debug.SetMemoryLimit(-1); got != before {
		t.Errorf("with GOMEMLIMIT, the limit becomes %d, was %d", got, before)
	}
	t.Setenv("GOMEMLIMIT", "")
	limitMemory(slog.New(slog.DiscardHandler), memlimit.Limit(1<<32))
	if got, want := debug.SetMemoryLimit(-1), int64(1<<32*9/10); got != want {
		t.Errorf("the limit is %d, want %d", got, want)
	}
}

// TestNotify checks that systemd is notified when a node starts listening and when it stops.
func TestNotify(t *testing.T) {
	name := filepath.Join(t.TempDir(), "notify")
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	t.Setenv("NOTIFY_SOCKET", name)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan outcome, 1)
	go func() { ended <- command{args: nodeArgs, open: opens(&fakeNode{})}.run(ctx) }()
	for _, want := range []string{"READY=1", "STOPPING=1"} {
		b := make([]byte, 100)
		if err := socket.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		n, err := socket.Read(b)
		if err != nil || string(b[:n]) != want {
			t.Fatalf("systemd hears %q, %v, want %q", b[:n], err, want)
		}
		cancel()
	}
	if got := <-ended; got != (outcome{cli.Done, "", ""}) {
		t.Errorf("%+v", got)
	}
}

// realNode returns the flags for a single-node cluster, and its client and admin addresses.
func realNode(t *testing.T) (flags []string, listen, admin string) {
	listen, admin = nodetest.FreeAddr(t), nodetest.FreeAddr(t)
	return []string{"--data-dir", t.TempDir(), "--bootstrap", "--founding-wait", "1ms",
		"--listen", listen, "--admin", admin, "--cluster", "127.0.0.1:0"}, listen, admin
}

func waitReady(t *testing.T, admin string) {
	t.Helper()
	poll.Until(t, "the node is ready", func() error {
		got := command{args: words("ready"), env: []string{"TOLLGATE_ADMIN_URL=" + admin}}.run(t.Context())
		return poll.That(got.status == cli.Done, got)
	})
}

// ask requests a nonexistent API and returns the request ID.
func ask(t *testing.T, listen, id string) string {
	req, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+listen+"/nope/"+id, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("X-Request-Id", id)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Error(err)
		return ""
	}
	_, _ = io.Copy(io.Discard, resp.Body)
	resp.Body.Close()
	return resp.Header.Get("X-Request-Id")
}

// TestAccessLogRotates checks that logrotate-style rotation loses no lines, under load or at shutdown.
func TestAccessLogRotates(t *testing.T) {
	t.Parallel()
	flags, listen, admin := realNode(t)
	path := filepath.Join(t.TempDir(), "access.log")
	c := startChild(t, "real", append(flags, "--access-log", path)...)
	waitReady(t, admin)
	var wg sync.WaitGroup
	var made atomic.Int64
	done := make(chan struct{})
	for w := range 4 {
		wg.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-done:
					return
				default:
					ask(t, listen, fmt.Sprintf("%d-%d", w, i))
					made.Add(1)
				}
			}
		})
	}
	const turns = 5
	for i := range turns {
		before := made.Load()
		poll.Until(t, "requests are made", func() error { return poll.Above(made.Load(), before+20) })
		if err := os.Rename(path, fmt.Sprintf("%s.%d", path, i)); err != nil {
			t.Fatal(err)
		}
		if err := c.cmd.Process.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		poll.Until(t, "the file is recreated", func() error { _, err := os.Stat(path); return err })
	}
	close(done)
	wg.Wait()
	http.DefaultClient.CloseIdleConnections()
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if got, rest := c.exit(t); got != cli.Done {
		t.Errorf("exit status %d: %s", got, rest)
	}
	files, _ := filepath.Glob(path + "*")
	lines := int64(0)
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if !json.Valid([]byte(line)) || !strings.HasSuffix(line, "}\n") {
				t.Errorf("%s: %q", f, line)
			}
			lines++
		}
	}
	if len(files) != turns+1 || lines != made.Load() {
		t.Errorf("%d files with %d lines for %d requests", len(files), lines, made.Load())
	}
}

// TestAccessLogReaderLeaves checks that a node keeps serving and counting when its standard output is closed.
func TestAccessLogReaderLeaves(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	flags, listen, admin := realNode(t)
	c := startChildTo(t, w, "real", append(flags, "--access-log", "-")...)
	w.Close()
	waitReady(t, admin)
	ask(t, listen, "read")
	buf := make([]byte, 4096)
	if n, err := r.Read(buf); err != nil || !strings.Contains(string(buf[:n]), `"requestId":"read"`) {
		t.Errorf("read %q, %v", buf[:n], err)
	}
	r.Close()
	poll.Until(t, "a line is lost", func() error {
		ask(t, listen, "lost")
		resp, err := http.Get("http://" + admin + "/metrics")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		_, rest, _ := strings.Cut(string(text), `tollgate_access_log_dropped_total{reason="failed"} `)
		return poll.That(rest != "" && rest[0] != '0', rest)
	})
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if got, rest := c.exit(t); got != cli.Done || !strings.Contains(rest, "cannot write the access log") {
		t.Errorf("exit status %d: %s", got, rest)
	}
}
