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
