// Package program provides the tollgate binary to tests that run it as a process.
package program

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest/midnight"
)

// Env is the environment variable that names an existing binary. The Makefile sets it, so that all packages share one
// build.
const Env = "TEST_BINARY"

// Path returns the absolute path of the binary under test, and builds it from this checkout if necessary. Because the
// binary runs on the real clock, Path waits for the next day if midnight is near.
func Path(t testing.TB) string {
	t.Helper()
	path, err := locate()
	if err != nil {
		t.Fatal(err)
	}

	midnight.Avoid(t, "UTC")
	return path
}

var locate = sync.OnceValues(func() (string, error) {
	path := os.Getenv(Env)
	if path == "" {
		return build()
	}

	// This also tells go test that a cached result depends on the file.
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("invalid %s: %w", Env, err)
	}
	return filepath.Abs(path)
})

// build builds bin/test/tollgate.
func build() (string, error) {
	list := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/tollgate/tollgate")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("finding the checkout: %w", err)
	}
	root := strings.TrimSpace(string(out))

	// Another package's tests may be running the binary, so replace it atomically.
	path := filepath.Join(root, "bin", "test", "tollgate")
	temporary := fmt.Sprintf("%s.%d", path, os.Getpid())
	if out, err := exec.Command("go", "-C", root, "build", "-o", temporary, "./cmd/tollgate").CombinedOutput(); err != nil {
		return "", fmt.Errorf("building tollgate: %w\n%s", err, out)
	}
	return path, os.Rename(temporary, path)
}
