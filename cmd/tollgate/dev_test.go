package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

// devChild is a `tollgate dev` process.
type devChild struct {
	cmd  *exec.Cmd
	pipe io.Closer // closes out
	out  *bufio.Reader
	text string // the output up to the end of the guide
	tmp  string // its temporary directory
}

// startDev starts the process with unrelated variables set, and waits until the API is deployed.
func startDev(t *testing.T, args ...string) *devChild {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	c := &devChild{cmd: exec.CommandContext(ctx, os.Args[0], append([]string{"dev"}, args...)...), tmp: t.TempDir()}
	c.cmd.Env = append(os.Environ(), envChild+"=real", "TMPDIR="+c.tmp,
		"TOLLGATE_TOKEN=of-another-gateway", "TOLLGATE_ADMIN_URL=http://127.0.0.1:1", "TOLLGATE_LISTEN=no address", "TOLLGATE_CLUSTER_KEY=short",
		"http_proxy=http://127.0.0.1:1", "HTTP_PROXY=http://127.0.0.1:1")
	out, err := c.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	c.cmd.Stderr = c.cmd.Stdout
	c.pipe, c.out = out, bufio.NewReader(out)
	if err := c.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for !strings.Contains(c.text, "Ctrl-C stops") {
		line, err := c.out.ReadString('\n')
		c.text += line
		if err != nil {
			t.Fatalf("it ended: %v\n%s", err, c.text)
		}
	}
	return c
}

// gone waits for the process to exit cleanly and checks that it left nothing behind.
func (c *devChild) gone(t *testing.T) {
	t.Helper()
	rest, _ := c.out.ReadString(0)
	if err := c.cmd.Wait(); err != nil {
		t.Errorf("%v\n%s%s", err, c.text, rest)
	}
	if left, err := os.ReadDir(c.tmp); err != nil || len(left) > 0 {
		t.Errorf("it leaves %v, %v", left, err)
	}
}

// TestDevEnds checks that dev mode cleans up however it is stopped.
func TestDevEnds(t *testing.T) {
	// Under nohup, the tests ignore SIGHUP, and their children would inherit that.
	hangUps := make(chan os.Signal, 1)
	signal.Notify(hangUps, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(hangUps) })
	for name, signals := range map[string][]syscall.Signal{
		"Ctrl-C":          {syscall.SIGINT},
		"told twice":      {syscall.SIGINT, syscall.SIGTERM}, // two identical signals could be coalesced
		"closed terminal": {syscall.SIGHUP},
		"killed":          {syscall.SIGTERM},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startDev(t)
			for _, s := range signals {
				if err := c.cmd.Process.Signal(s); err != nil {
					t.Fatal(err)
				}
			}
			c.gone(t)
		})
	}
}

// TestDevUnread checks that dev mode exits when its output is closed.
func TestDevUnread(t *testing.T) {
	t.Parallel()
	c := startDev(t)
	_, url, _ := strings.Cut(c.text, "curl ")
	url, _, _ = strings.Cut(url, "\n")
	c.pipe.Close()
	if resp, err := patient.Get(url); err == nil { // triggers a write to the closed pipe
		resp.Body.Close()
	}
	if err := c.cmd.Wait(); c.cmd.ProcessState.ExitCode() != cli.Failed {
		t.Errorf("it ends with: %v", err)
	}
	if left, err := os.ReadDir(c.tmp); err != nil || len(left) > 0 {
		t.Errorf("it leaves %v, %v", left, err)
	}
}

// TestDevExample checks that the printed example request works with each kind of authentication.
func TestDevExample(t *testing.T) {
	t.Parallel()
	for _, tool := range []string{"sh", "curl"} {
		needs.Tool(t, tool)
	}
	for name, plugins := range map[string]string{
		"nothing":     "{}",
		"an API key":  "{API_KEY: {header: X-Key}}",
		"a signature": "{HMAC: {secretKey: 'it''s a secret', clockSkew: 60}}",
		"a token":     "{JWT: {secretKey: '0123456789 0123456789 0123456789', clockSkew: 60, issuer: the shop}}",
		"an audience": "{JWT: {secretKey: '0123456789 0123456789 0123456789', clockSkew: 60, audience: [the api, other]}}",
		"a cookie":    "{JWT: {secretKey: '0123456789 0123456789 0123456789', clockSkew: 60, from: 'cookie:session'}}",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), "shop.yaml")
			document := fmt.Sprintf("openapi: 3.0.3\ninfo: {title: Shop}\npaths: {'/items/**': {post: {}, get: {}}}\nx-toastcloud-apigw: {plugins: %s}\n", plugins)
			if err := os.WriteFile(file, []byte(document), 0o600); err != nil {
				t.Fatal(err)
			}
			c := startDev(t, file)
			_, example, _ := strings.Cut(c.text, "Try it:\n\n")
			example, _, _ = strings.Cut(example, "\n\n")
			cmd := exec.Command("sh", "-c", example)
			cmd.Env = append(os.Environ(), envChild+"=real")
			if out, err := cmd.Output(); err != nil || !strings.Contains(string(out), `"path":"/items/1"`) {
				t.Errorf("%s\nanswers %s, %v", example, out, err)
			}
			if err := c.cmd.Process.Signal(syscall.SIGINT); err != nil {
				t.Fatal(err)
			}
			c.gone(t)
		})
	}
}

// TestDevUsage checks that usage errors are reported before anything starts.
func TestDevUsage(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"dev --nodes 0":                  "invalid --nodes 0: must be between 1 and 9",
		"dev --port 70000":               "invalid --port 70000: must be a port number such as 8001",
		"dev --endpoint-server http://x": "--endpoint-server requires a FILE",
		"dev a b":                        "unexpected argument",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		got := command{args: words(args)}.run(ctx)
		cancel()
		if got.status != cli.Usage || !strings.Contains(got.err, want) {
			t.Errorf("%s: %+v", args, got)
		}
	}
}
