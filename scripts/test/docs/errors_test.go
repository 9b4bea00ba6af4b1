package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/apierror"
)

// codeRow is a row of docs/reference/errors.md that explains a code.
var codeRow = regexp.MustCompile(`(?m)^\| (\d{5}) \| (\d{3}) \| `)

// TestErrors checks that docs/reference/errors.md lists exactly the codes that a client can get, in order.
func TestErrors(t *testing.T) {
	var codes []int
	for _, m := range codeRow.FindAllStringSubmatch(readPage(t, "docs/reference/errors.md"), -1) {
		code, _ := strconv.Atoi(m[1])
		codes = append(codes, code)
		inResult := code == 40305 && m[2] == "200"          // an MCP client gets this error as the result of its tool call
		if code >= 40000 && m[1][:3] != m[2] && !inResult { // the others are TOAST's
			t.Errorf("docs/reference/errors.md has the status %s for %s", m[2], m[1])
		}
	}
	if !slices.Equal(codes, apierror.Codes) {
		t.Errorf("docs/reference/errors.md has the codes\n%v, and clients can get\n%v", codes, apierror.Codes)
	}
}

// message is a row of docs/operations/troubleshooting.md that explains a message of the program.
var message = regexp.MustCompile("(?m)^\\| `([^`]+)` \\|")

// TestMessages checks that every message in docs/operations/troubleshooting.md exists in the program.
func TestMessages(t *testing.T) {
	var source strings.Builder
	for _, dir := range []string{"node", "cluster", "store"} {
		err := filepath.WalkDir(filepath.Join(root, dir), func(name string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
				return err
			}
			text, err := os.ReadFile(name)
			source.Write(text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	found := message.FindAllStringSubmatch(readPage(t, "docs/operations/troubleshooting.md"), -1)
	if len(found) == 0 {
		t.Fatal("docs/operations/troubleshooting.md explains no message")
	}
	for _, m := range found {
		if !strings.Contains(source.String(), m[1]) {
			t.Errorf("no message has %q", m[1])
		}
	}
}
