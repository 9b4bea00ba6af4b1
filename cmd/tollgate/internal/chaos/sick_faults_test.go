//go:build linux

package chaos

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/testutil/needs"
)

func require(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// buildWithSkewedClock builds a gateway whose clock obeys setClock. Linux has no wall clock per process, and
// libfaketime doesn't affect Go programs.
func buildWithSkewedClock(t *testing.T) (binary string) {
	root, err := filepath.Abs("../../../..")
	require(t, err)
	clock, err := filepath.Abs("testdata/skewed_clock.go")
	require(t, err)

	config := filepath.Join(root, "node", "config.go")
	source, err := os.ReadFile(config)
	require(t, err)
	patched := bytes.Replace(source, []byte("c.Clock = time.Now"), []byte(`c.Clock = skewedClock(c.DataDir + ".clock")`), 1)
	if bytes.Equal(patched, source) {
		t.Fatalf("%s no longer sets the default clock", config)
	}

	dir := t.TempDir()
	write := func(name string, content []byte) string {
		file := filepath.Join(dir, name)
		require(t, os.WriteFile(file, content, 0o600))
		return file
	}
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": {
		config: write("config.go", patched),
		filepath.Join(root, "node", "skewed_clock.go"): clock,
	}})
	require(t, err)

	binary = filepath.Join(dir, "tollgate")
	build := exec.Command("go", "-C", root, "build", "-overlay", write("overlay.json", overlay), "-o", binary, "./cmd/tollgate")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building tollgate: %v\n%s", err, out)
	}
	return binary
}

// setClock sets the node's wall clock to the right time plus skew.
func (n *node) setClock(skew time.Duration) {
	require(n.c.t, os.WriteFile(n.data+".clock", []byte(skew.String()), 0o600))
}

// delaySyncs delays each of the node's disk syncs until the returned function is called.
func (n *node) delaySyncs(delay time.Duration) (cure func()) {
	const syncs = "fsync,fdatasync"
	strace := exec.Command(needs.Tool(n.c.t, "strace"), "-qq", "-f", "-o", os.DevNull, "-p", fmt.Sprint(n.pid()),
		"-e", "trace="+syncs, "-e", fmt.Sprintf("inject=%s:delay_exit=%d", syncs, delay.Microseconds()))
	strace.Stderr = os.Stderr
	require(n.c.t, strace.Start())

	return func() {
		_ = strace.Process.Signal(syscall.SIGTERM)
		_ = strace.Wait() // it reports the signal
	}
}

// flipBits changes one bit wherever a stopped node's log contains the text.
func (n *node) flipBits(text string) {
	segments, err := filepath.Glob(filepath.Join(n.data, "*", "*.wal"))
	require(n.c.t, err)

	damaged := []byte(text)
	damaged[0] ^= 1
	for _, file := range append(segments, filepath.Join(n.data, "raft.db")) {
		content, err := os.ReadFile(file)
		require(n.c.t, err)
		require(n.c.t, os.WriteFile(file, bytes.ReplaceAll(content, []byte(text), damaged), 0o600))
	}
}
