package ledger

import (
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// withReceipt returns a function that takes a unit from the leases of four recorded limits, with a receipt.
func withReceipt(tb testing.TB) func() {
	l := rich(1 << 50)
	l.classOf("d", "e").recorded = 0b1111
	c := &quota.Call{Domain: "d", Endpoint: "e", Receipt: new(quota.Receipt)}
	return func() {
		c.Receipt.Clear()
		if v, err := l.Take(c); err != nil || !v.Admitted || len(c.Receipt.Items) != 4 {
			tb.Fatalf("%+v with %+v, %v", v, c.Receipt, err)
		}
	}
}

func TestReceiptsDoNotAllocate(t *testing.T) {
	if n := testing.AllocsPerRun(1000, withReceipt(t)); n != 0 {
		t.Errorf("%v allocations per request", n)
	}
}

// BenchmarkReceipt is BenchmarkLocal with a receipt, on one core.
func BenchmarkReceipt(b *testing.B) {
	take := withReceipt(b)
	for b.Loop() {
		take()
	}
}
