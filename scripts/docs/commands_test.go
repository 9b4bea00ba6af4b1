package docs

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest/process"
)

// guides are the pages for users.
var guides = []string{
	"README.md", "docs/start.md", "docs/existing.md", "docs/publish.md", "docs/quotas.md", "docs/budgets.md", "docs/validate.md", "docs/ratelimit.md", "docs/regions.md", "docs/clients.md", "docs/products.md", "docs/usage.md", "docs/moving.md", "docs/errors.md",
	"docs/operate.md", "docs/monitor.md", "docs/capacity.md", "docs/security.md", "docs/compatibility.md",
	"docs/plugins.md", "docs/settings.md", "docs/api.md", "bench/README.md",
}

// byHand is the note of a block of commands that no test can run, such as one
// that needs three machines. It is looked up all the same.
const byHand = "by hand"

// ownTerminal is the note of a block that goes on running while the next ones do:
// tollgate dev. The next such block takes its place, as a reader stops it by Ctrl-C.
const ownTerminal = "terminal"

// inOwnTerminal runs the command of such a block until it says that it is there.
const inOwnTerminal = `[ -z "${terminal-}" ] || { kill $terminal; wait $terminal || true; }
rm -f terminal.log
%s >terminal.log 2>&1 &
terminal=$!
until grep -qs 'Ctrl-C stops' terminal.log; do kill -0 $terminal || { cat terminal.log; exit 1; }; sleep 0.1; done
`

// readersPort is where the README has the reader's own API run, readersFile its document.
const (
	readersPort     = ":3000"
	readersFile     = "shop.yaml"
	readersDocument = `{openapi: 3.0.3, info: {title: Shop, version: "1"}, paths: {"/items/{id}": {get: {}}}}`
)

// prelude is what a page's commands find: make builds where they run, and the
// commands of tollgate ask the first node.
// What they say on standard error is kept apart from what they print.
const prelude = `set -euo pipefail
exec 2>errors.log
here=$PWD
make() {
	command make -s -C "$ROOT" BIN="$here/bin/tollgate" "$@"
	ln -sf "$ROOT/bin/tollgate-bench" bin/
}
mkdir tmp
export TMPDIR=$here/tmp
export TOLLGATE_ADMIN_URL=http://127.0.0.1:9001
`

// TestCommands runs the commands of each page, in its order, in one shell, as a
// reader does who pastes them all at once: against a cluster that has just started.
// A block of text behind the commands is what they print.
func TestCommands(t *testing.T) {
	for i, page := range guides {
		if i >= 2 && testing.Short() {
			break // make check runs the commands of all pages
		}
		run := runnable(blocks(t, page))
		if len(run) == 0 {
			continue
		}
		t.Run(filepath.Base(page), func(t *testing.T) {
			starts := slices.ContainsFunc(run, func(b block) bool {
				return b.note == ownTerminal || strings.Contains(b.text, "tollgate node")
			})
			if !starts {
				run = append([]block{threeNodes}, run...)
			}
			runBlocks(t, run)
		})
	}
}

// runnable are the blocks of commands that a test can run, and what they print.
func runnable(all []block) []block {
	var run []block
	printed := false // the block before is one of commands
	for _, b := range all {
		commands := b.language == "sh" && b.note != byHand
		if commands || b.language == "text" && printed {
			run = append(run, b)
		}
		printed = commands
	}
	return run
}

// threeNodes is the block that starts the nodes and the backend which a page without
// nodes of its own needs. Such a page tells its reader to run the same command.
var threeNodes = block{language: "sh", note: ownTerminal, text: "bin/tollgate dev --nodes 3\n"}

// runBlocks runs the commands among the blocks in one shell.
func runBlocks(t *testing.T, run []block) {
	t.Helper()
	p := freePorts(t)
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL.Path) }))
	defer api.Close()
	_, apiPort, _ := net.SplitHostPort(api.Listener.Addr().String())
	p[readersPort] = ":" + apiPort
	var script strings.Builder
	script.WriteString(p.in(prelude))
	for i, b := range run {
		switch {
		case b.note == ownTerminal:
			fmt.Fprintf(&script, inOwnTerminal, p.in(atPort(strings.TrimSpace(b.text), p[":800"][1:]+"1")))
		case b.language == "sh":
			fmt.Fprintf(&script, "echo '%s'\n%s\n", mark(i), p.in(b.text))
		}
	}
	absolute, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, readersFile), []byte(readersDocument), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := shell(t, dir, script.String(), "ROOT="+absolute)
	if err != nil {
		t.Errorf("%v; it printed\n%s", err, out)
	}
	for i, b := range run {
		if b.language == "text" {
			checkOutput(t, b, outputOf(out, i-1), p)
		}
	}
	if t.Failed() {
		showLogs(t, dir)
	}
}

// atPort has a command of a terminal start its first node at that port.
func atPort(command, port string) string {
	if command == "make run" {
		first, _ := strconv.Atoi(port)
		return fmt.Sprintf(`command make -s -C "$ROOT" BIN="$here/bin/tollgate" run BASE_PORT=%d`, first-1001)
	}
	return strings.Replace(command, "tollgate dev", "tollgate dev --port "+port, 1)
}

// showLogs shows what the nodes of a page logged.
func showLogs(t *testing.T, dir string) {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "tmp", "*", "*.log"))
	if err != nil {
		t.Fatal(err)
	}
	for _, log := range logs {
		t.Logf("%s\n%s", filepath.Base(log), process.Tail(log))
	}
}

// mark stands in the output in front of what block i prints.
func mark(i int) string { return fmt.Sprintf("--- block %d ---", i) }

// outputOf is what block i printed.
func outputOf(out string, i int) string {
	_, out, _ = strings.Cut(out, mark(i)+"\n")
	out, _, _ = strings.Cut(out, "--- block ")
	return out
}

// checkOutput looks for the lines of a block in what was printed, in their order.
// An ellipsis stands for anything.
func checkOutput(t *testing.T, want block, got string, p ports) {
	t.Helper()
	rest := got
	for line := range strings.Lines(p.in(want.text)) {
		line = strings.TrimRight(line, "\n")
		pattern := strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*")
		pattern = regexp.MustCompile(` +`).ReplaceAllString(pattern, " +")
		at := regexp.MustCompile(`(?m)^` + pattern + `$`).FindStringIndex(rest)
		if at == nil {
			t.Errorf("%s:%d: the commands do not print, behind the lines before,\n%s\nbut\n%s", want.page, want.line, line, got)
			return
		}
		rest = rest[at[1]:]
	}
}

// TestNoComments: some shells take a # that is pasted for a command, and what stands
// behind it for its arguments.
func TestNoComments(t *testing.T) {
	for _, page := range guides {
		for _, b := range blocks(t, page) {
			for line := range strings.Lines(b.text) {
				if b.language == "sh" && strings.HasPrefix(strings.TrimSpace(line), "#") {
					t.Errorf("%s:%d: a block of commands has a comment: %s", page, b.line, line)
				}
			}
		}
	}
}

// TestREADMEWords: the first page stays one that is read to its end.
func TestREADMEWords(t *testing.T) {
	const most = 800
	if n := len(strings.Fields(readPage(t, "README.md"))); n > most {
		t.Errorf("README.md has %d words, at most %d", n, most)
	}
}
