package docs

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest/process"
)

// byHand marks a block that no test can run, such as one that needs three machines. Its commands are still
// checked to exist.
const byHand = "by hand"

// ownTerminal marks a block that keeps running alongside the next ones, such as tollgate dev. The next such
// block replaces it, as if the reader had pressed Ctrl-C.
const ownTerminal = "terminal"

// inOwnTerminal starts such a block's command and waits until it reports that it is ready.
const inOwnTerminal = `[ -z "${terminal-}" ] || { kill $terminal; wait $terminal || true; }
rm -f terminal.log
%s >terminal.log 2>&1 &
terminal=$!
until grep -qs 'Ctrl-C stops' terminal.log; do kill -0 $terminal || { cat terminal.log; exit 1; }; sleep 0.1; done
`

// readersPort is the port of the reader's own API in the tutorials.
const readersPort = ":3000"

// prelude sets up the environment for a page's commands: make builds in their directory, and tollgate commands
// go to the first node. Standard error is kept separate from their output.
const prelude = `set -euo pipefail
exec 2>errors.log
here=$PWD
make() {
	command make -s -C "$ROOT" BIN="$here/bin/tollgate" "$@"
	ln -sf "$ROOT/bin/tollgate-bench" bin/
}
mkdir tmp
cp -r "$ROOT/docs" .
export PATH=$here/bin:$PATH
export TMPDIR=$here/tmp
export TOLLGATE_ADMIN_URL=http://127.0.0.1:9001
`

// TestCommands runs each page's commands in order in one shell against a fresh cluster, as if a reader had
// pasted them all at once. A text block after the commands is their expected output.
func TestCommands(t *testing.T) {
	for _, page := range userPages(t) {
		if testing.Short() && page != "README.md" && !strings.HasPrefix(page, "docs/start/") {
			continue // make check runs every command in the docs
		}
		run := runnable(blocks(t, page))
		if !slices.ContainsFunc(run, func(b block) bool { return b.language == "sh" }) {
			continue
		}
		t.Run(strings.ReplaceAll(strings.TrimPrefix(page, "docs/"), "/", "-"), func(t *testing.T) {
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

// runnable returns the command blocks that a test can run, their expected output, and the files they need.
func runnable(all []block) []block {
	var run []block
	printed := false // the previous block contains commands
	for _, b := range all {
		commands := b.language == "sh" && b.note != byHand
		if commands || b.file() != "" || b.language == "text" && printed {
			run = append(run, b)
		}
		printed = commands
	}
	return run
}

// threeNodes starts the nodes and backend for a page that does not start its own. Such a page tells the reader
// to run the same command.
var threeNodes = block{language: "sh", note: ownTerminal, text: "tollgate dev --demo --nodes 3\n"}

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
		case b.file() != "":
			fmt.Fprintf(&script, "mkdir -p %s\ncat >%s <<'END OF FILE'\n%sEND OF FILE\n", filepath.Dir(b.file()), b.file(), p.in(b.text))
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
	out, err := shell(t, dir, script.String(), "ROOT="+absolute)
	if err != nil {
		t.Errorf("%v; it printed\n%s", err, out)
	}
	for i, b := range run {
		if b.language == "text" && b.file() == "" {
			checkOutput(t, b, outputOf(out, i-1), p)
		}
	}
	if t.Failed() {
		showLogs(t, dir)
	}
}

// atPort makes a terminal's command start its first node on the given port.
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

// mark returns the marker that precedes block i's output.
func mark(i int) string { return fmt.Sprintf("--- block %d ---", i) }

// outputOf returns block i's output.
func outputOf(out string, i int) string {
	_, out, _ = strings.Cut(out, mark(i)+"\n")
	out, _, _ = strings.Cut(out, "--- block ")
	return out
}

// checkOutput checks that a block's lines appear in the output in order. An ellipsis matches anything.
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

// TestNoComments forbids comments in command blocks, because some shells treat a pasted # as a command with
// arguments.
func TestNoComments(t *testing.T) {
	for _, page := range userPages(t) {
		for _, b := range blocks(t, page) {
			for line := range strings.Lines(b.text) {
				if b.language == "sh" && strings.HasPrefix(strings.TrimSpace(line), "#") {
					t.Errorf("%s:%d: a block of commands has a comment: %s", page, b.line, line)
				}
			}
		}
	}
}
