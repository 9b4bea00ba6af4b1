package quota

import (
	"flag"
	"os"
	"testing"
)

// TestMain makes rapid try more than its default hundred cases, since they are cheap and this package is
// critical.
func TestMain(m *testing.M) {
	flag.Parse()
	if f := flag.Lookup("rapid.checks"); f.Value.String() == f.DefValue {
		if err := f.Value.Set("5000"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

// windowLimit returns a limit of that many requests per that many seconds.
func windowLimit(endpoint string, limit uint64, seconds uint32) Limit {
	return Limit{Endpoint: endpoint, Max: limit, ResetSeconds: seconds}
}

// counterID returns the ID of a rule's global counter.
func counterID(rule uint64) ID { return ID{Rule: rule} }

// take returns n requests on global counters.
func take(n uint32, rules ...uint64) Take {
	t := Take{N: n, Units: 1}
	for _, id := range rules {
		t.Items = append(t.Items, Item{ID: counterID(id)})
	}
	return t
}

// byIP returns an API-level limit of that many requests per minute per address.
func byIP(limit uint64) Limit {
	return Limit{Max: limit, ResetSeconds: 60, By: ByIP, MaxCallers: 3}
}
