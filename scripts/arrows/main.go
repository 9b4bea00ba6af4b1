// Command arrows fails if a package imports another that the layout does not
// allow: cmd → node → {cluster, proxy} → store, and nothing sideways.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
)

const module = "github.com/tollgate/tollgate/"

// allowed lists which rooms a room may import from, beside itself.
var allowed = map[string][]string{
	"cmd":     {"node", "cluster", "proxy", "store"},
	"node":    {"cluster", "proxy", "store"},
	"cluster": {"store"},
	"proxy":   {"store"},
	"store":   {},
	"bench":   {"node", "cluster", "proxy", "store"},
	"scripts": {},
}

// narrow are packages that import, of ours, nothing but what is listed: the log and the
// state machine know nothing of the product around them, and the ledger cannot reach the
// store, whose locks come before its own. Statistics know what was counted, and not what
// counts or asks.
var narrow = map[string][]string{
	"store/log":                {},
	"store/wire":               {},
	"store/quota":              {"store/wire"},
	"store/slots":              {"store/quota", "store/wire"},
	"cluster/ledger":           {"store/quota"},
	"cluster/concurrency":      {"store/slots", "store/quota"},
	"cluster/regions":          {"store/quota"},
	"cluster/regions/link":     {"cluster/pki"},
	"proxy/telemetry/reqstats": {"proxy/apierror"},
	"node/stats":               {"proxy/telemetry/reqstats"},
}

// raftPackage is the one package that imports Raft.
const raftPackage = "store/log"

// shared are packages that scripts and benchmarks may use too: what people run beside make
// calls nodes and runs them as everything else does, and the pages are compared with
// the error codes.
var shared = []string{"node/admin/api", "cmd/cli", "node/nodetest/process", "proxy/apierror"}

// modules are the folders of the modules whose packages are checked.
var modules = []string{".", "bench"}

// goPackage is what go list tells of a package.
type goPackage struct {
	ImportPath           string
	Imports, TestImports []string
	XTestImports         []string
}

func main() {
	packages, err := list()
	if err != nil {
		fmt.Fprintln(os.Stderr, "arrows:", err)
		os.Exit(1)
	}
	bad := check(packages)
	for _, line := range bad {
		fmt.Fprintln(os.Stderr, line)
	}
	if len(bad) > 0 {
		os.Exit(1)
	}
}

// list asks go for the packages of all modules.
func list() ([]goPackage, error) {
	var packages []goPackage
	for _, dir := range modules {
		out, err := exec.Command("go", "-C", dir, "list", "-json", "./...").Output()
		if err != nil {
			return nil, fmt.Errorf("go list in %s: %w", dir, err)
		}
		for dec := json.NewDecoder(bytes.NewReader(out)); ; {
			var p goPackage
			if err := dec.Decode(&p); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return nil, fmt.Errorf("go list in %s: %w", dir, err)
			}
			packages = append(packages, p)
		}
	}
	return packages, nil
}

// check returns a line for each arrow that is not allowed. Tests may import
// node, as nothing else but cmd may; they may look at anything below them.
func check(packages []goPackage) (bad []string) {
	for _, p := range packages {
		from := strings.TrimPrefix(p.ImportPath, module)
		for _, imp := range p.Imports {
			to, ours := strings.CutPrefix(imp, module)
			few, isNarrow := narrow[from]
			switch {
			case isNarrow && ours && !slices.Contains(few, to):
				bad = append(bad, fmt.Sprintf("%s imports %s: of ours it may import %v only", from, imp, few))
			case from != raftPackage && strings.Contains(imp, "hashicorp/raft"):
				bad = append(bad, fmt.Sprintf("%s imports %s: %s alone knows Raft", from, imp, raftPackage))
			case ours && !mayImport(from, to):
				bad = append(bad, fmt.Sprintf("%s imports %s: allowed for %s are %v", from, to, layer(from), allowed[layer(from)]))
			}
		}
		for _, imp := range append(p.TestImports, p.XTestImports...) {
			if to, ours := strings.CutPrefix(imp, module); ours && layer(from) != "node" && layer(to) != "node" && !mayImport(from, to) {
				bad = append(bad, fmt.Sprintf("a test of %s imports %s: allowed for %s are %v and node", from, to, layer(from), allowed[layer(from)]))
			}
		}
	}
	return bad
}

func mayImport(from, to string) bool {
	if (layer(from) == "scripts" || layer(from) == "bench") && slices.Contains(shared, to) {
		return true
	}
	return layer(from) == layer(to) || slices.Contains(allowed[layer(from)], layer(to))
}

// room is the top-level directory of a package.
func layer(pkg string) string {
	top, _, _ := strings.Cut(pkg, "/")
	return top
}
