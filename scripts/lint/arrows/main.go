// Command arrows checks that imports follow the layering of the top-level directories: cmd → node → {cluster,
// proxy} → store. It rejects imports that point up or sideways.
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

// allowed lists the other layers that each layer may import.
var allowed = map[string][]string{
	"cmd":     {"node", "cluster", "proxy", "store"},
	"node":    {"cluster", "proxy", "store"},
	"cluster": {"store"},
	"proxy":   {"store"},
	"store":   {},
	"bench":   {"node", "cluster", "proxy", "store"},
	"scripts": {},
}

// narrow restricts some packages to an explicit list of Tollgate imports. The log and the state machines must
// stay independent of the gateway. The ledger must not call the store, because the store's locks come first in
// the lock order. The statistics packages must not depend on the code that produces or consumes statistics.
var narrow = map[string][]string{
	"store/log":                {"store/log/clocks"},
	"store/log/clocks":         {},
	"store/wire":               {},
	"store/errclass":           {},
	"store/quota":              {"store/wire", "store/errclass"},
	"store/charge":             {"store/quota"},
	"store/turns":              {"store/quota"},
	"store/slots":              {"store/quota", "store/wire"},
	"cluster/ledger":           {"store/quota"},
	"cluster/concurrency":      {"store/slots", "store/quota"},
	"cluster/regions":          {"store/quota"},
	"cluster/regions/link":     {"cluster/pki"},
	"proxy/telemetry/reqstats": {"proxy/apierror"},
	"node/stats":               {"proxy/telemetry/reqstats"},
	"node/rejections":          {"store/wire"},
}

// raftPackage is the only package that may import Raft.
const raftPackage = "store/log"

// shared lists extra packages that scripts and benchmarks may import. They need these to run and call nodes in
// the usual way, to check the docs against the error codes, and to write their own tests.
var shared = []string{
	"node/admin/api", "cmd/cli", "node/nodetest/process", "proxy/apierror",
	"store/testutil/needs", "store/testutil/poll", "store/testutil/release",
}

// modules lists the directories of the modules to check.
var modules = []string{".", "bench"}

// goPackage is one entry in the output of go list.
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

// list returns the packages in all modules.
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

// check returns one message per forbidden import. Tests may additionally import node from any layer, and node's
// tests may import any layer.
func check(packages []goPackage) (bad []string) {
	for _, p := range packages {
		from := strings.TrimPrefix(p.ImportPath, module)
		for _, imp := range p.Imports {
			to, ours := strings.CutPrefix(imp, module)
			permitted, isNarrow := narrow[from]
			switch {
			case isNarrow && ours && !slices.Contains(permitted, to):
				bad = append(bad, fmt.Sprintf("%s imports %s: within this module, it may import only %v", from, imp, permitted))
			case from != raftPackage && strings.Contains(imp, "hashicorp/raft"):
				bad = append(bad, fmt.Sprintf("%s imports %s: only %s may import Raft", from, imp, raftPackage))
			case ours && !mayImport(from, to):
				bad = append(bad, fmt.Sprintf("%s imports %s: %s may import only %v", from, to, layer(from), allowed[layer(from)]))
			}
		}

		for _, imp := range append(p.TestImports, p.XTestImports...) {
			to, ours := strings.CutPrefix(imp, module)
			if ours && layer(from) != "node" && layer(to) != "node" && !mayImport(from, to) {
				bad = append(bad, fmt.Sprintf("a test of %s imports %s: %s may import only %v and node",
					from, to, layer(from), allowed[layer(from)]))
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

// layer returns a package's top-level directory.
func layer(pkg string) string {
	top, _, _ := strings.Cut(pkg, "/")
	return top
}
