package ledger

import (
	"fmt"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// withReceipt returns a function that takes a unit from the leases of four limits, with a receipt. The first
// n limits are recorded.
func withReceipt(tb testing.TB, n int) func() {
	l := newBenchLedger(1 << 50)
	l.classOf("d", "e").recorded = 1<<n - 1
	c := &quota.Request{Owner: "d", Endpoint: "e", Receipt: new(quota.Receipt)}
	return func() {
		c.Receipt.Clear()
		if v, err := l.Take(c); err != nil || !v.Admitted || len(c.Receipt.Items) != n {
			tb.Fatalf("%+v with %+v, %v", v, c.Receipt, err)
		}
	}
}

func TestReceiptsDoNotAllocate(t *testing.T) {
	if n := testing.AllocsPerRun(1000, withReceipt(t, 4)); n != 0 {
		t.Errorf("%v allocations per request", n)
	}
}

// BenchmarkReceipt is BenchmarkLocal with a receipt, on one core. Compare its results with each other, because
// BenchmarkLocal runs a different loop.
func BenchmarkReceipt(b *testing.B) {
	for _, n := range []int{0, 1, 4} {
		b.Run(fmt.Sprint("recorded=", n), func(b *testing.B) {
			take := withReceipt(b, n)
			for b.Loop() {
				take()
			}
		})
	}
}
