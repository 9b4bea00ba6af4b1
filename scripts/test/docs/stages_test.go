package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestStagesReportEveryFailure checks that make check continues after a stage fails, as CONTRIBUTING.md says.
func TestStagesReportEveryFailure(t *testing.T) {
	script, err := filepath.Abs(filepath.Join(root, "scripts/test/stages"))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	const makefile = "first:; @echo '--- FAIL: TestOne'; false\nsecond:; @false\ngood:; @true\n"
	if err := os.WriteFile(filepath.Join(dir, "Makefile"), []byte(makefile), 0o600); err != nil {
		t.Fatal(err)
	}

	for lanes, want := range map[string]string{
		"good":              "",
		"first good,second": "make first\n    --- FAIL: TestOne\nmake second\n",
	} {
		cmd := exec.Command(script, strings.Split(lanes, ",")...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()

		times, failures, _ := strings.Cut(string(out), "== failed\n")
		if failures != want || !strings.Contains(times, "  good\n") {
			t.Errorf("%s: got\n%s\nwant the failures %q", lanes, out, want)
		}
		if failed := err != nil; failed != (want != "") {
			t.Errorf("%s: got error %v", lanes, err)
		}
	}
}
