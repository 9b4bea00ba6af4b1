package nodetest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
)

// reportedTest pretends to have passed or failed, and records what is logged.
type reportedTest struct {
	testing.TB
	failed bool
	output string
}

func (r *reportedTest) Failed() bool { return r.failed }

func (r *reportedTest) Logf(format string, args ...any) { r.output += fmt.Sprintf(format, args...) }

func TestOnlyFailedTestsPrintLogs(t *testing.T) {
	t.Setenv("NODETEST_LOG", "")
	for _, failed := range []bool{false, true} {
		test := &reportedTest{failed: failed}
		t.Run(fmt.Sprint("failed=", failed), func(t *testing.T) {
			test.TB = t
			nodetest.Start(test, 1)
		})

		if printed := strings.Contains(test.output, "n1's log:\ntime="); printed != failed {
			t.Errorf("a test with failed=%t printed %q", failed, test.output)
		}
	}
}
