//go:build unix

package ledger

import (
	"fmt"
	"runtime"
	"syscall"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// BenchmarkScaleCost measures how CPU time and memory grow with the number of counters, holders or APIs. It
// calls the code directly, because the simulation's virtual time hides these costs.
func BenchmarkScaleCost(b *testing.B) {
	for _, size := range []struct{ counters, holders int }{
		{10_000, 3}, {100_000, 3}, {1_000_000, 3}, {10_000, 50}, {100_000, 50}, {10_000, 200},
	} {
		b.Run(fmt.Sprintf("state/counters=%d/holders=%d", size.counters, size.holders), func(b *testing.B) {
			for b.Loop() {
				stateCost(b, size.counters, size.holders)
			}
		})
	}
	for _, counters := range []int{10_000, 100_000, 1_000_000} {
		b.Run(fmt.Sprintf("ledger/counters=%d", counters), func(b *testing.B) {
			for b.Loop() {
				ledgerCost(b, counters)
			}
		})
	}
	for _, domains := range []int{1_000, 3_000, 10_000} {
		b.Run(fmt.Sprintf("domains=%d", domains), func(b *testing.B) {
			for b.Loop() {
				apisCost(b, domains)
			}
		})
	}
}

// memoryInUse returns the number of bytes of memory in use.
func memoryInUse() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// measureCPU returns the CPU time of f in ms, including garbage collection.
func measureCPU(f func()) float64 {
	began := cpuTime()
	f()
	return float64(cpuTime()-began) / float64(ms)
}

// cpuTime returns the CPU time that this process has used, in ns.
func cpuTime() int64 {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return u.Utime.Nano() + u.Stime.Nano()
}

// stateCost measures a state with that many counters, each leased to that many nodes.
func stateCost(b *testing.B, counters, holders int) {
	spec := scaleSpec{counters: counters, nodes: holders}
	before := memoryInUse()
	s := newState()
	s.Advance(scaleEpoch)
	s.SetMembers(holders)
	spec.limits(nil, limitSetter(s))
	empty := memoryInUse()
	apply := 0.0 // measured on the renewal batches, which are each node's last
	for round := range 2 {
		apply = measureCPU(func() { leaseAll(s, counters, holders, round) })
	}
	leased := memoryInUse()
	b.ReportMetric((empty-before)/float64(counters), "B/counter")
	b.ReportMetric((leased-empty)/float64(counters*holders), "B/lease")
	b.ReportMetric(apply*1e6/float64(counters*holders), "renew-ns")
	var snapshot []byte
	b.ReportMetric(measureCPU(func() { snapshot = s.Append(nil) }), "snapshot-ms")
	b.ReportMetric(float64(len(snapshot))/1e6, "snapshot-MB")
	b.ReportMetric(measureCPU(func() {
		if _, err := quota.DecodeState(snapshot, quota.VersionCallers); err != nil {
			b.Fatal(err)
		}
	}), "restore-ms")
	b.ReportMetric(measureCPU(func() { s.BeginTerm(2) }), "term-ms")
	b.ReportMetric(measureCPU(func() { s.Forget("n001") }), "forget-ms")
}

// limitSetter returns a function that sets an API's limits.
func limitSetter(s *quota.State) func(string, []quota.Limit) {
	return func(key string, list []quota.Limit) { s.SetLimits(key, list, "") }
}

// leaseAll makes every node report on every counter, in full batches. The first round requests leases, and the
// next renews them.
func leaseAll(s *quota.State, counters, holders, round int) {
	var windows []int64
	for _, key := range s.Owners() {
		for _, r := range s.Rules(key) {
			windows = append(windows, r.Window)
		}
	}
	batch := quota.Batch{Incarnation: 1}
	batch.Version = quota.VersionCallers
	var encoded, result []byte
	for first := 0; first < counters; first += maxReports {
		for n := range holders {
			batch.Node, batch.Seq = fmt.Sprintf("n%03d", n+1), batch.Seq+1
			batch.Reports, batch.Takes = batch.Reports[:0], batch.Takes[:0]
			for id := first + 1; id <= min(first+maxReports, counters); id++ {
				rep := quota.Report{Counter: counterID(uint64(id)), Want: quota.DefaultMinLease}
				if round > 0 {
					rep = quota.Report{Counter: counterID(uint64(id)), Window: windows[id-1], Spent: 1, Want: 1, Renew: true}
				} else if n == 0 { // opens the window
					batch.Takes = append(batch.Takes, takeOf(1, uint64(id)))
				}
				batch.Reports = append(batch.Reports, rep)
			}
			encoded = batch.Append(encoded[:0])
			decoded, err := quota.DecodeBatch(encoded, quota.VersionCallers)
			if err != nil {
				panic(err)
			}
			result = s.Apply(decoded).Append(result[:0])
		}
	}
}

// ledgerCost measures a node's ledger with that many counters.
func ledgerCost(b *testing.B, counters int) {
	s := newState()
	spec := scaleSpec{counters: counters}
	spec.limits(nil, limitSetter(s))
	domains := s.Owners()
	infos := make(map[string][]quota.Rule, len(domains))
	for _, key := range domains {
		infos[key] = s.Rules(key)
	}
	l := newLedger(Config{Node: "n001", Incarnation: 1, Wait: scaleWait, Leases: quota.Params{MinLease: quota.DefaultMinLease}}, simMetrics, systemClock())
	l.applier.stripes = 2
	before := memoryInUse()
	b.ReportMetric(measureCPU(func() {
		l.RulesChanged(infos, quota.VersionCallers)
	}), "learn-ms")
	known := memoryInUse()
	b.ReportMetric((known-before)/float64(counters), "B/counter")
	b.ReportMetric(measureCPU(l.checkLeases), "look-idle-ms")
	fl := inFlight{sent: l.clock()}
	for _, lc := range l.counters {
		g := quota.Grant{Units: 16, LeaseMillis: 1 << 40, Window: scaleEpoch, EndsIn: 1 << 40}
		l.applier.applyGrant(lc, g, scaleEpoch, fl.sent)
	}
	b.ReportMetric((memoryInUse()-known)/float64(counters), "B/lease")
	b.ReportMetric(measureCPU(l.checkLeases), "look-leased-ms")
}

// apisCost measures loading that many APIs at once, as a node does at startup, and then adding one more.
func apisCost(b *testing.B, domains int) {
	l := newLedger(Config{Node: "n001", Incarnation: 1, Wait: scaleWait, Leases: quota.Params{MinLease: quota.DefaultMinLease}}, simMetrics, systemClock())
	infos := map[string][]quota.Rule{}
	for i := range domains {
		infos[fmt.Sprintf("d%05d", i)] = []quota.Rule{{ID: uint64(i + 1)}}
	}
	b.ReportMetric(measureCPU(func() { l.RulesChanged(infos, quota.VersionCallers) }), "learn-ms")
	b.ReportMetric(measureCPU(func() {
		l.RulesChanged(map[string][]quota.Rule{"one": {{ID: uint64(domains + 1)}}}, quota.VersionCallers)
	}), "one-more-ms")
}
