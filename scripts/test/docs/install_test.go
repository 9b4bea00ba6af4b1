package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// TestInstallWaitsForEachGateway checks that scripts/test/install doesn't mistake the previous gateway's output for a
// sign that the next one is ready.
func TestInstallWaitsForEachGateway(t *testing.T) {
	script, err := os.ReadFile(filepath.Join(root, "scripts/test/install"))
	if err != nil {
		t.Fatal(err)
	}
	start := regexp.MustCompile(`(?ms)^start\(\) \{$.*?^\}$`).Find(script)

	// This grep starts no process, so it tends to run before the background job does, as on a busy machine.
	const restarts = `
		grep() { local text; read -r text <"$3"; [[ $text == *"$2"* ]]; }
		gateway() { sleep 0.01; echo "gateway $1: Ctrl-C stops"; exec sleep 60; }
		touch "$dir/log"
		for number in {1..20}; do
			start gateway $number
			read -r output <"$dir/log" || true
			kill -KILL $dev
			[[ $output == "gateway $number:"* ]] || { echo "gateway $number is not ready: '$output'"; exit 1; }
		done`

	cmd := exec.CommandContext(t.Context(), "bash", "-euc", string(start)+restarts)
	cmd.Env = append(os.Environ(), "dir="+t.TempDir())
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
