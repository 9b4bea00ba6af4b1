package mutate

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// Search runs one of the calling package's simulations over a range of seeds.
//
// The simulation takes its first seed from the flag -seed. It reports a violation as "seed N: ...", or as
// "all seeds: ..." if only the sum over the schedules shows it.
type Search struct {
	// Test is the name of the simulation's test function.
	Test        string
	From, Seeds uint64
	// SeedsFlag is the flag that sets the number of seeds, if it isn't -seeds.
	SeedsFlag string
	// Flags are passed to the test as they are.
	Flags []string
}

// only narrows the search to one seed.
func (s Search) only(seed uint64) Search {
	s.From, s.Seeds = seed, 1
	return s
}

func (s Search) args() []string {
	args := []string{
		"-test.run", "^" + s.Test + "$",
		"-seed", fmt.Sprint(s.From),
		cmp.Or(s.SeedsFlag, "-seeds"), fmt.Sprint(s.Seeds),
	}
	return append(args, s.Flags...)
}

// run runs the search in a test binary, and returns its output.
func (s Search) run(ctx context.Context, binary string) (string, error) {
	cmd := exec.CommandContext(ctx, binary, s.args()...)
	cmd.Env = environ()
	out, err := cmd.CombinedOutput()
	return string(out), err
}

var violationLine = regexp.MustCompile(`(?:seed (\d+)|all seeds): .*`)

// violation finds the violation in the search's output, and returns the narrowest search that reproduces it.
func (s Search) violation(out string) (line string, culprit Search, found bool) {
	match := violationLine.FindStringSubmatch(out)
	if match == nil {
		return "", s, false
	}
	if seed, err := strconv.ParseUint(match[1], 10, 64); err == nil {
		s = s.only(seed)
	}
	return match[0], s, true
}

// onRealCode maps a search's arguments to a func() error that runs it once, because many mutants share a seed.
var onRealCode sync.Map

// WantPass fails the test unless the real code passes the search. A schedule that fails with all rules in place
// would otherwise appear to detect any mutant.
func (s Search) WantPass(t *testing.T) {
	t.Helper()
	result, _ := onRealCode.LoadOrStore(strings.Join(s.args(), " "), sync.OnceValue(func() error {
		self, err := os.Executable()
		if err != nil {
			return err
		}
		out, err := s.run(t.Context(), self)
		if err != nil || strings.Contains(out, "no tests to run") {
			return fmt.Errorf("the real code doesn't pass %q:\n%s", s.args(), out)
		}
		return nil
	}))
	if err := result.(func() error)(); err != nil {
		t.Fatal(err)
	}
}
