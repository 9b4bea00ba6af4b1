// Package mutate supports mutation tests, which check that a simulation fails when a rule is removed from the
// code. Production code must not have switches that disable a guarantee, so the rule is removed by editing a copy
// of the source.
//
// Every mutant needs its own build, which takes seconds. A mutant therefore runs only if the files that it edits
// have changed since it was last detected, according to a record in the package's test data.
package mutate

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

var (
	runAll = flag.Bool("mutants.all", false, "also run the mutants whose code is unchanged since they were last detected")
	update = flag.Bool("mutants.record", false, "record the detected mutants in testdata/mutants")
)

// Change replaces a string that occurs exactly once in File, which is relative to the test's package.
type Change struct{ File, Is, Becomes string }

// Mutant is the code without one rule, and the search that must notice the difference.
type Mutant struct {
	Name    string
	Changes []Change
	Search  Search
}

// Run checks each mutant in a subtest. It always checks that the mutant's changes still apply, and stops there
// with -short. Otherwise it runs the search's first seed on the real code, and then the search on the mutant,
// unless the record shows that it has been detected in the same code.
func Run(t *testing.T, mutants []Mutant) {
	t.Helper()
	detected, err := readRecord(filepath.Join("testdata", "mutants", t.Name()+".txt"), mutants)
	if err != nil {
		t.Fatal(err)
	}
	if *update {
		t.Cleanup(func() {
			if err := detected.write(); err != nil {
				t.Error(err)
			}
		})
	}

	for _, m := range mutants {
		t.Run(m.Name, func(t *testing.T) {
			sources, err := m.sources()
			if err != nil {
				t.Fatal(err)
			}
			if testing.Short() {
				return
			}

			t.Parallel()
			m.Search.only(m.Search.From).WantPass(t)
			digest := m.digest(sources)
			if !*runAll && detected.has(m.Name, digest) {
				return
			}
			detected.remove(m.Name)
			m.wantDetected(t, sources)
			detected.add(m.Name, digest)
		})
	}
}

// sources returns the contents of the edited files, by name.
func (m Mutant) sources() (map[string]string, error) {
	sources := map[string]string{}
	for _, c := range m.Changes {
		if _, ok := sources[c.File]; !ok {
			original, err := os.ReadFile(c.File)
			if err != nil {
				return nil, err
			}
			sources[c.File] = string(original)
		}
		if n := strings.Count(sources[c.File], c.Is); n != 1 {
			return nil, fmt.Errorf("the mutant's pattern occurs %d times in %s, want once:\n%s", n, c.File, c.Is)
		}
		sources[c.File] = strings.Replace(sources[c.File], c.Is, c.Becomes, 1)
	}
	return sources, nil
}

// wantDetected fails the test unless the search finds a violation that the real code doesn't have.
func (m Mutant) wantDetected(t *testing.T, sources map[string]string) {
	t.Helper()
	out, err := m.Search.run(t.Context(), build(t, sources))
	violation, culprit, found := m.Search.violation(out)
	if err == nil || !found {
		t.Fatalf("no schedule violated a guarantee, so the simulation would not notice that this rule is missing\n%s", out)
	}
	t.Log(violation)
	culprit.WantPass(t)
}

// build compiles the calling package's tests with the given files replaced, and returns the binary's path.
func build(t *testing.T, sources map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	var overlay struct{ Replace map[string]string }
	overlay.Replace = map[string]string{}
	for file, source := range sources {
		edited := filepath.Join(dir, fmt.Sprintf("edited%d.go", len(overlay.Replace)))
		write(t, edited, []byte(source))
		overlay.Replace[file] = edited
	}
	raw, err := json.Marshal(overlay)
	if err != nil {
		t.Fatal(err)
	}
	overlayFile, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "mutant.test")
	write(t, overlayFile, raw)

	// Most mutants are detected within a few seeds, so the build costs more than the search. Leaving out inlining
	// and debug information makes it a third cheaper. Other modules keep their flags, and so stay cached.
	cmd := exec.CommandContext(t.Context(), "go", "test", "-c", "-o", binary, "-vet=off", "-overlay", overlayFile,
		"-gcflags=github.com/tollgate/tollgate/...=-l -dwarf=false", "-ldflags=-s -w", ".")
	cmd.Env = environ()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("the mutant doesn't compile: %v\n%s", err, out)
	}
	return binary
}

// environ returns the environment for the compiler and the simulations, which trade memory for CPU time.
func environ() []string { return append(os.Environ(), "GOGC=400") }

func write(t *testing.T, name string, b []byte) {
	t.Helper()
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
}
