// Package needs handles tests that depend on something that a machine may lack. Such a test is skipped on a
// developer's machine, but fails in CI, where a skip would go unnoticed.
package needs

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Missing ends a test that cannot run here. The test fails if the environment variable CI is set, and is skipped
// otherwise.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf("CI must run this test, but "+format, args...)
	}
	t.Skipf(format, args...)
}

// Tool returns the path of the first of the named programs that is installed, or ends the test as Missing does.
func Tool(t testing.TB, names ...string) string {
	t.Helper()
	for _, name := range names {
		for _, file := range []string{name, "/usr/sbin/" + name} { // only root has sbin in its PATH
			if path, err := exec.LookPath(file); err == nil {
				return path
			}
		}
	}
	Missing(t, "%s is not installed (.ci/run lists the Debian packages)", strings.Join(names, " or "))
	return ""
}

// Commit ends the test as Missing does unless the commit is in the checkout's history.
func Commit(t testing.TB, hash string) {
	t.Helper()
	if err := exec.Command("git", "cat-file", "-e", hash+"^{commit}").Run(); err != nil {
		Missing(t, "commit %s is not in this checkout's history (try git fetch --unshallow): %v", hash, err)
	}
}
