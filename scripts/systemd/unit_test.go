// Package systemd contains a node's systemd unit and its test.
package systemd

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/tollgate/tollgate/store/testutil/needs"
)

// TestUnit checks that systemd accepts the unit, and that its exposure score is at most 2.0 out of 10.
func TestUnit(t *testing.T) {
	needs.Tool(t, "systemd-analyze")
	raw, err := os.ReadFile("tollgate.service")
	if err != nil {
		t.Fatal(err)
	}
	// The binary is not installed here.
	if !bytes.Contains(raw, []byte("ExecStart=/usr/bin/tollgate node\n")) {
		t.Fatal("the unit does not start a node")
	}
	if !bytes.Contains(raw, []byte("\nStartLimitIntervalSec=0\n")) {
		t.Error("systemd gives the node up after a few quick failures")
	}
	// Ubuntu 22.04 has systemd 249, which supports %S but not %d. Without /proc/sys, Go limits the listen
	// backlog to 128.
	for _, no := range []string{"%d", "ProcSubset=pid"} {
		if bytes.Contains(raw, []byte(no)) {
			t.Errorf("the unit has %s", no)
		}
	}
	unit := filepath.Join(t.TempDir(), "tollgate.service")
	if err := os.WriteFile(unit, bytes.Replace(raw, []byte("/usr/bin/tollgate node"), []byte("/bin/true"), 1), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"verify", "--man=no", unit}, {"security", "--offline=true", "--threshold=20", unit}} {
		if out, err := exec.Command("systemd-analyze", args...).CombinedOutput(); err != nil || args[0] == "verify" && len(out) > 0 {
			t.Errorf("systemd-analyze %s: %v\n%s", args[0], err, out)
		}
	}
}
