package docs

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest/process"
	"github.com/tollgate/tollgate/node/nodetest/program"
)

// timeout is how long a page may take, builds included.
const timeout = 10 * time.Minute

// ports maps the ports in the docs to the ones that a test uses, since the originals may be taken. They are the
// node defaults 700N, 800N and 900N, 810N for backends, and 944N for other regions. The replacements keep the
// same spacing, which tollgate dev relies on, and the same last digit, which a page may loop over, as in
// 127.0.0.1:800$i.
type ports map[string]string

const portAttempts = 500

// taken holds the ports that freePorts has handed out, because pages run in parallel and a node may not be
// listening yet.
var taken struct {
	mu   sync.Mutex
	tens map[string]bool
}

// freePorts finds unused ports that no other page has reserved.
func freePorts(t *testing.T) ports {
	t.Helper()
	taken.mu.Lock()
	defer taken.mu.Unlock()
	if taken.tens == nil {
		taken.tens = map[string]bool{}
	}
	for range portAttempts {
		p := ports{}
		base := 1000 + rand.IntN(1600) // the page supplies the last digit
		for leading, above := range map[string]int{":700": 0, ":800": 100, ":810": 110, ":900": 200, ":944": 210} {
			p[leading] = fmt.Sprintf(":%d", base+above)
		}
		if p.free() {
			for _, tens := range p {
				taken.tens[tens] = true
			}
			return p
		}
	}
	t.Fatalf("no free ports in %d attempts", portAttempts)
	return nil
}

// free reports whether none of the ports is reserved or in use.
func (p ports) free() bool {
	for _, leading := range p {
		if taken.tens[leading] {
			return false
		}
		for last := range 4 {
			if process.CheckFree(fmt.Sprintf("127.0.0.1%s%d", leading, last)) != nil {
				return false
			}
		}
	}
	return true
}

// in substitutes the ports in a string.
func (p ports) in(text string) string {
	for from, to := range p {
		text = strings.ReplaceAll(text, from, to)
	}
	return text
}

// shell runs a bash script in a directory that contains bin/tollgate, kills anything it leaves running, and
// returns its output. The script is fed through standard input, like pasted text, so a command that reads stdin
// consumes the rest.
func shell(t *testing.T, dir, script string, env ...string) (string, error) {
	t.Helper()
	if err := os.MkdirAll(filepath.Join(dir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(program.Path(t), filepath.Join(dir, "bin", "tollgate")); err != nil && !errors.Is(err, os.ErrExist) {
		t.Fatal(err)
	}
	log := filepath.Join(dir, "output")
	if err := os.WriteFile(filepath.Join(dir, "script.sh"), []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := process.Start(process.Command{Name: "bash", Path: "bash", Args: []string{"-c", "exec bash -s <script.sh"}, Env: env, Dir: dir, Log: log})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	defer p.Kill()
	select {
	case <-p.Done():
	case <-ctx.Done():
		err = fmt.Errorf("it runs longer than %v", timeout)
	}
	out, readErr := os.ReadFile(log)
	if err == nil && !p.State().Success() {
		said, _ := os.ReadFile(filepath.Join(dir, "errors.log"))
		err = fmt.Errorf("%v: %s", p.State(), said)
	}
	return string(out), errors.Join(err, readErr)
}
