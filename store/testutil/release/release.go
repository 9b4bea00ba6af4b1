// Package release gives compatibility tests the source code of earlier releases.
package release

import (
	"os/exec"
	"testing"

	"github.com/tollgate/tollgate/store/testutil/needs"
)

// The commits of the numbered releases.
const (
	V100 = "cb79f47e852871c0b325c7f75b7aa20e8c56c37f"
	V110 = "f289a2a34a5ddd317a21137d42d1e2ae11c2f684"
	V120 = "2abe4a852722b59f365b8069b64055a572dc207d"

	// Latest is the release that CI upgrades from, and compares the public Go packages with.
	Latest = V120
)

// Source extracts a commit from the git history, and returns its directory.
func Source(t testing.TB, commit string) string {
	t.Helper()
	needs.Commit(t, commit)

	dir := t.TempDir()
	const script = `cd "$(git rev-parse --show-toplevel)" && git archive "$0" | tar -x -C "$1"`
	if out, err := exec.Command("sh", "-c", script, commit, dir).CombinedOutput(); err != nil {
		t.Fatalf("extracting %s: %v\n%s", commit, err, out)
	}
	return dir
}
