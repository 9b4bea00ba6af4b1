package quota

import (
	"flag"
	"os"
	"testing"
)

// TestMain lets rapid try more than its usual hundred cases. They are cheap here, and this
// package is the heart of the product.
func TestMain(m *testing.M) {
	flag.Parse()
	if f := flag.Lookup("rapid.checks"); f.Value.String() == f.DefValue {
		if err := f.Value.Set("5000"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

// condition returns a condition for a number of calls in a number of seconds.
func condition(endpoint string, limit uint64, seconds uint32) Limit {
	return Limit{Endpoint: endpoint, Max: limit, ResetSeconds: seconds}
}

// of returns the ID of a rule's counter of all calls.
func of(rule uint64) ID { return ID{Rule: rule} }

// take returns n calls on counters of all calls.
func take(n uint32, rules ...uint64) Take {
	t := Take{N: n, Units: 1}
	for _, id := range rules {
		t.Items = append(t.Items, Item{ID: of(id)})
	}
	return t
}

// byIP returns a condition of the domain that admits limit calls a minute from each
// address.
func byIP(limit uint64) Limit {
	return Limit{Max: limit, ResetSeconds: 60, By: ByIP, MaxCallers: 3}
}
