// Package mutate runs a test against source that lacks a rule. A state machine must have no switch that
// breaks a promise, not even for a test. So the rule is taken out of the source by its exact text.
package mutate

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Change replaces a text that a file has once. File is relative to the package of the test.
type Change struct{ File, Is, Becomes string }

// Test builds the test run of the calling package from the changed source, runs it in a process of its own, and
// returns its output.
func Test(t *testing.T, changes []Change, run string, args ...string) string {
	t.Helper()
	dir := t.TempDir()
	replace := map[string]string{}
	for i, c := range changes {
		source, err := os.ReadFile(c.File)
		if err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(string(source), c.Is); n != 1 {
			t.Fatalf("%s has the rule %d times, want once:\n%s", c.File, n, c.Is)
		}
		original, err := filepath.Abs(c.File)
		if err != nil {
			t.Fatal(err)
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
