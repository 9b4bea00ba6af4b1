package quota

import (
	"bytes"
	"fmt"
	"testing"
)

// Restoring another cluster's backup gives its bulk leases new IDs, which must not depend on map order, even for
// removed limits.
func TestRestoreOfBulkLeasesIsDeterministic(t *testing.T) {
	fresh := func() *desk {
		d := newDesk(t, 3)
		d.Upgrade(Fifth)
		d.BeginBatches(testLeases)
		return d
	}
	source := fresh()
	for i := range 4 {
		api := fmt.Sprint("api", i)
		source.SetLimits(api, []Limit{{Max: 10_000, ResetSeconds: 3600, By: ByIP, MaxCallers: 1000}}, "")
		if g := source.from("n1", Batch{Bulks: []BulkReport{{Rule: source.Rules(api)[0].ID, Want: 64}}}).Bulks[0]; g.Lease == 0 {
			t.Fatal("got no lease")
		}
		source.SetLimits(api, nil, "")
	}
	var first []byte
	for range 20 {
		backup, err := DecodeState(source.Append(nil), Fifth)
		if err != nil {
			t.Fatal(err)
		}
		d := fresh()
		d.Replace(backup, false)
		if first == nil {
			first = d.Append(nil)
		}
		if !bytes.Equal(d.Append(nil), first) {
			t.Fatal("the same restore produced different states")
		}
	}
}

// TestLeaseLeavesWhatIsSetAside covers a rule that the simulation rarely reaches, because a node's share of the pool usually
// ends before the units that are set aside for bulk leases begin.
func TestLeaseLeavesWhatIsSetAside(t *testing.T) {
	var s scenario
	s.deploy(Sixth, []Limit{{Max: 4000, Period: Period{Hour, "UTC"}, By: ByIP, MaxCallers: DefaultMaxCallers}}, 1, false)
	state := s.stateOf("")
	ann := counterOf(state.Rules("api")[0], []byte("ann"))
	for i := range 10 {
		s.send(fmt.Sprint("bulk", i), Batch{Bulks: []BulkReport{{Rule: ann.Rule, Seen: state.entries, Want: 100}}})
	}
	s.send("n1", Batch{Takes: []Take{{N: 3950, Units: 1, Items: []Item{{ID: ann}}}}})
	if got, want := s.send("n1", Batch{Reports: []Report{{Counter: ann, Want: 100}}}), "lease=10 phase=leasing"; got != want {
		t.Errorf("with 50 units left and 40 set aside, got %s, want %s", got, want)
	}
}
