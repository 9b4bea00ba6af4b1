package slots

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/tollgate/tollgate/store/quota"
)

// TestScenarios runs the protocol walkthroughs in testdata/scenarios. The lines after each directive's "----"
// show every node's view afterward. To update them, pass -rewrite.
//
//	deploy limit=N
//	report NODE [keep=N] [want=N] [waited=MS] [ask]   keep N slots and request more; see Item
//	restart NODE                                      the first batch of the node's next process
//	free NODE                                         the leader has found that the node failed
//	wait ms=N
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		s := scenario{state: NewState(), nodes: map[string]Process{}}
		datadriven.RunTest(t, path, s.run)
	})
}

type scenario struct {
	state   *State
	counter quota.ID
	nodes   map[string]Process
}

func (s *scenario) run(t *testing.T, d *datadriven.TestData) string {
	number := func(key string) uint32 {
		var n int
		if d.HasArg(key) {
			d.ScanArgs(t, key, &n)
		}
		return uint32(n)
	}
	node := d.CmdArgs[0].Key
	p := s.nodes[node]
	switch d.Cmd {
	case "deploy":
		s.state.LimitGrants()
		s.state.Advance(1_000_000)
		s.state.SetLimits("api", []quota.Limit{{InFlight: true, Max: uint64(number("limit"))}}, "")
		s.counter = quota.ID{Rule: s.state.Rules("api")[0].ID}
		return "ok"
	case "wait":
		s.state.Advance(s.state.now + int64(number("ms")))
		return "ok"
	case "report":
		s.nodes[node] = Process{node, max(p.Incarnation, 1), p.Seq + 1}
		s.state.Apply(&Batch{s.nodes[node], []Item{{
			Counter: s.counter, Keep: number("keep"), Want: number("want"),
			Waited: number("waited"), Next: number("waited"), Ask: d.HasArg("ask"), Step: s.state.step,
		}}})
	case "restart":
		s.nodes[node] = Process{node, p.Incarnation + 1, 1}
		s.state.Apply(&Batch{Process: s.nodes[node]})
	case "free":
		s.state.Free(p)
	default:
		d.Fatalf(t, "unknown directive %q", d.Cmd)
	}
	return s.views()
}

// views describes what each node learns from its replica.
func (s *scenario) views() string {
	var out strings.Builder
	for _, node := range slices.Sorted(maps.Keys(s.nodes)) {
		info := s.state.Info(node, s.counter)
		fmt.Fprintf(&out, "%s holds %d", node, info.Held)
		if info.Asked {
			out.WriteString(", must release idle slots")
		}
		if info.Full {
			out.WriteString(", knows that all slots are in use")
		}
		if info.SetAside {
			out.WriteString(", free slots are set aside until a grant is confirmed")
		}
		out.WriteString("\n")
	}
	return out.String()
}
