// Package mutate supports mutation tests, which check that a test fails when a rule is removed from the code.
// Production code must not have switches that disable a guarantee, so the rule is removed by editing a copy of
// the source.
package mutate

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Change replaces a string that occurs exactly once in File, which is relative to the test's package.
type Change struct{ File, Is, Becomes string }

// Test applies the changes, runs the calling package's tests in a subprocess, and returns the output. The run
// argument is a pattern that selects the tests.
func Test(t *testing.T, changes []Change, run string, args ...string) string {
	t.Helper()
	dir := t.TempDir()
	replace := map[string]string{}
	for i, c := range changes {
		original, err := filepath.Abs(c.File)
		if err != nil {
			t.Fatal(err)
		}
		source, err := os.ReadFile(cmp.Or(replace[original], original)) // changes to one file accumulate
		if err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(string(source), c.Is); n != 1 {
			t.Fatalf("%s has the rule %d times, want once:\n%s", c.File, n, c.Is)
		}
		changed := filepath.Join(dir, fmt.Sprintf("changed%d.go", i))
		write(t, changed, []byte(strings.Replace(string(source), c.Is, c.Becomes, 1)))
		replace[original] = changed
	}
	overlay := filepath.Join(dir, "overlay.json")
	raw, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	write(t, overlay, raw)
	all := append([]string{"test", "-vet=off", "-overlay", overlay, "-run", run, ".", "-args"}, args...)
	out, err := exec.CommandContext(t.Context(), "go", all...).CombinedOutput()
	if err != nil {
		t.Logf("go test: %v", err)
	}
	return string(out)
}

func write(t *testing.T, name string, b []byte) {
	t.Helper()
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
}
