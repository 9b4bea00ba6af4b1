package node_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/tollgate/tollgate/store/testutil/release"
)

// TestOutsideProgram checks that a program using the public Go packages compiles and behaves the same against
// release 1.0.0 and against this checkout; see docs/reference/compatibility.md.
func TestOutsideProgram(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	program, err := filepath.Abs("testdata/embed/main.go")
	if err != nil {
		t.Fatal(err)
	}
	run := func(t *testing.T, module string) {
		cmd := exec.CommandContext(t.Context(), "go", "run", program, t.TempDir())
		cmd.Dir = module
		const want = "invalid document: 422 true\nsigned request: 200 hello\nquota: 1 of 5\n"
		if got, err := cmd.CombinedOutput(); err != nil || string(got) != want {
			t.Errorf("got error %v and output\n%s\nwant\n%s", err, got, want)
		}
	}
	t.Run("current", func(t *testing.T) { run(t, "..") })
	t.Run("1.0.0", func(t *testing.T) { run(t, release.Source(t, release.V100)) })
}
