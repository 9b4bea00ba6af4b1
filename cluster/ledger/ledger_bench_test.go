package ledger

import (
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// newBenchLedger returns a ledger with one-hour leases on four counters: two for API "d" and two for its endpoint "e".
func newBenchLedger(units int64) *Ledger {
	l := newLedger(Config{Node: "n1", Incarnation: 1, Wait: time.Second, Leases: strictParams}, simMetrics, systemClock())
	l.RulesChanged(map[string][]quota.Rule{"d": {{ID: 1}, {ID: 2}, ruleOf(3, "e"), ruleOf(4, "e")}}, quota.VersionCallers)
	for _, lc := range l.counters {
		le := newLease(lc.id, 1, l.applier.stripes)
		le.units.Store(units)
		le.deadline.Store(int64(time.Hour))
		lc.lease.Store(le)
	}
	return l
}

// BenchmarkLocal measures a decision from leases, with four limits. Run it with -cpu 1,2 to see how it scales.
func BenchmarkLocal(b *testing.B) {
	l := newBenchLedger(1 << 50)
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if v, err := l.takeOne("d", "e"); err != nil || !v.Admitted {
				b.Fatalf("%+v, %v", v, err)
			}
		}
	})
}

// BenchmarkReplica measures a rejection by the replica, with four limits.
func BenchmarkReplica(b *testing.B) {
	l := newBenchLedger(1 << 50)
	l.cluster.set(1000, l.clock())
	l.PhasesChanged([]quota.Info{{ID: counterID(1), Phase: quota.Exhausted, Window: 1, Ends: 1 << 40}})
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if v, err := l.takeOne("d", "e"); err != nil || v.Admitted {
				b.Fatalf("%+v, %v", v, err)
			}
		}
	})
}

func TestLocalDecisionsDoNotAllocate(t *testing.T) {
	l := newBenchLedger(1 << 50)
	if n := testing.AllocsPerRun(1000, func() { _, _ = l.takeOne("d", "e") }); n != 0 {
		t.Errorf("%v allocations a local decision", n)
	}
	l.cluster.set(1000, l.clock())
	l.PhasesChanged([]quota.Info{{ID: counterID(1), Phase: quota.Exhausted, Window: 1, Ends: 1 << 40}})
	if n := testing.AllocsPerRun(1000, func() { _, _ = l.takeOne("d", "e") }); n != 0 {
		t.Errorf("%v allocations per rejection by the replica", n)
	}
}

// benchCaller is a caller with a value of 36 bytes.
type benchCaller struct{ value []byte }

func (c *benchCaller) CallerBy(quota.By) []byte { return c.value }
func (c *benchCaller) CallerPlan(string) string { return "" }

// hotCaller returns a ledger with one-hour leases for one caller, and a request from that caller. The request
// counts against the limit of API "d" and, if product is set, two product limits.
func hotCaller(product bool) (*Ledger, *quota.Request) {
	l := newLedger(Config{Node: "n1", Incarnation: 1, Wait: time.Second, Leases: strictParams}, simMetrics, systemClock())
	by := func(id uint64, by quota.By) quota.Rule {
		return quota.Rule{ID: id, Seed: quota.Seed{byte(id)}, Limit: quota.Limit{By: by}}
	}
	l.RulesChanged(map[string][]quota.Rule{
		"d": {by(1, quota.ByConsumer)}, "partners": {by(2, quota.ByConsumer), by(3, quota.ByLabel("organisation"))},
	}, quota.VersionCallers)
	who := &benchCaller{[]byte("0f0e0d0c-0b0a-4908-8706-050403020100")}
	c := &quota.Request{Owner: "d", Caller: who}
	if product {
		c.Product, c.ProductCaller = "partners", who
	}
	for _, t := range l.targets(l.class(c).rules, nil, c, nil) {
		le := newLease(t.id, 1, l.applier.stripes)
		le.units.Store(1 << 50)
		le.deadline.Store(int64(time.Hour))
		t.lease.Store(le)
	}
	return l, c
}

// BenchmarkCaller measures a decision from a caller's leases, including the caller's digests. An API's consumer
// uses one lease, and a product's consumer three.
func BenchmarkCaller(b *testing.B) {
	for name, product := range map[string]bool{"domain": false, "product": true} {
		b.Run(name, func(b *testing.B) {
			l, c := hotCaller(product)
			b.ReportAllocs()
			for b.Loop() {
				if v, err := l.Take(c); err != nil || !v.Admitted {
					b.Fatalf("%+v, %v", v, err)
				}
			}
		})
	}
}

func TestCallersDoNotAllocate(t *testing.T) {
	for _, product := range []bool{false, true} {
		l, c := hotCaller(product)
		if n := testing.AllocsPerRun(1000, func() { _, _ = l.Take(c) }); n != 0 {
			t.Errorf("%v allocations a decision for a caller; of a product: %v", n, product)
		}
	}
}
