package needs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// outcome records how a test was ended.
type outcome struct {
	testing.TB
	how []string
}

func (o *outcome) Fatalf(string, ...any) { o.how = append(o.how, "failed") }
func (o *outcome) Skipf(string, ...any)  { o.how = append(o.how, "skipped") }

func TestMissingTool(t *testing.T) {
	for ci, want := range map[string]string{"": "skipped", "true": "failed"} {
		t.Setenv("CI", ci)
		o := &outcome{TB: t}
		if path := Tool(o, "no-such-tool", "sh"); path == "" || len(o.how) > 0 {
			t.Errorf("CI=%q: got path %q and outcome %v for an installed tool", ci, path, o.how)
		}
		Tool(o, "no-such-tool")
		if len(o.how) == 0 || o.how[0] != want {
			t.Errorf("CI=%q: got %v, want %s", ci, o.how, want)
		}
	}
}

// byMode matches the conditions under which a test may skip itself, because another stage of CI runs it.
var byMode = regexp.MustCompile(`^(testing\.Short\(\)|raced|runtime\.GOOS != "linux"| \|\| )+$`)

// deliberate lists the other skips, by file and condition.
var deliberate = map[string][]string{
	// It runs without the race detector.
	"cluster/ledger/sim_mixed_books_test.go": {"testing.Short() || simDefault < mixedDefault"},
	// It runs before a release.
	"scripts/test/counterparts/console/support_test.go": {"!*many"},
	// These are the subprocesses of TestFlood.
	"proxy/flood_test.go": {`server == ""`, `addr == ""`},
	// The reference implementation's files are not part of this repository.
	"store/config/toast/ratelimit_test.go": {"err != nil || len(files) == 0"},
}

// TestNoSilentSkips checks that tests call Missing, rather than skipping themselves, when the machine lacks something.
func TestNoSilentSkips(t *testing.T) {
	const root = "../../.."
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && entry.Name() == ".git" {
			return fs.SkipDir // other tests add and remove worktrees there
		}
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		positions := token.NewFileSet()
		file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(filepath.ToSlash(path), root+"/")
		ast.PreorderStack(file, nil, func(n ast.Node, stack []ast.Node) bool {
			if f, ok := n.(*ast.FuncLit); ok && strings.Contains(types.ExprString(f.Type), "*rapid.T") {
				return false // in a property, Skip discards only one input
			}
			if isSkip(n) && !byMode.MatchString(condition(stack)) && !slices.Contains(deliberate[name], condition(stack)) {
				t.Errorf("%s:%d: this skip would go unnoticed in CI; use needs.Tool or needs.Missing", name, positions.Position(n.Pos()).Line)
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// skipCall matches the functions that skip a test. It leaves out benchmarks, which CI doesn't run.
var skipCall = regexp.MustCompile(`^(t|tb|f)\.Skip(f|Now)?$`)

func isSkip(n ast.Node) bool {
	call, ok := n.(*ast.CallExpr)
	return ok && skipCall.MatchString(types.ExprString(call.Fun))
}

// condition returns the condition of the innermost if statement in a stack of nodes.
func condition(stack []ast.Node) string {
	for _, n := range slices.Backward(stack) {
		if s, ok := n.(*ast.IfStmt); ok {
			return types.ExprString(s.Cond)
		}
	}
	return ""
}
