package quota

import (
	"bytes"
	"runtime"
	"testing"
	"time"
)

// BenchmarkMillionCallers measures a rule with a million callers. It reports memory use, how long a snapshot
// blocks the state, the time to write and restore the snapshot, and the slowest entry while all callers are
// removed.
func BenchmarkMillionCallers(b *testing.B) {
	const callers = 1_000_000
	for b.Loop() {
		before := heap()
		s := newStrictState(Limit{Max: 100, ResetSeconds: 3600, By: ByIP, MaxCallers: callers})
		f := batchOf("n1", 1, 0)
		f.Version = VersionCallers
		took := elapsed(func() {
			for n := range uint64(callers) {
				f.Takes = append(f.Takes, callerTake(1, 1, n*0x9e3779b97f4a7c15))
				if len(f.Takes) == 500 {
					f.Seq++
					s.BeginBatches(strictParams)
					s.Apply(f)
					f.Takes = f.Takes[:0]
				}
			}
		})
		b.ReportMetric(took.Seconds()*1e9/callers, "ns/first-call")
		b.ReportMetric(float64(heap()-before)/1e6, "MB")
		var shot *Snapshot
		b.ReportMetric(elapsed(func() { shot = s.Snapshot() }).Seconds()*1e3, "ms/snapshot-held")
		var buf bytes.Buffer
		b.ReportMetric(elapsed(func() { _, _ = shot.WriteTo(&buf) }).Seconds(), "s/write")
		b.ReportMetric(float64(buf.Len())/1e6, "MB/snapshot")
		b.ReportMetric(elapsed(func() {
			if _, err := DecodeState(buf.Bytes(), VersionCallers); err != nil {
				b.Fatal(err)
			}
		}).Seconds(), "s/restore")
		s.Advance(s.Now() + 3_600_000)
		longest := time.Duration(0)
		for s.rules[1].callers.count() > 0 {
			longest = max(longest, elapsed(func() { s.BeginBatches(strictParams) }))
		}
		b.ReportMetric(longest.Seconds()*1e3, "ms/longest-entry")
	}
}

// BenchmarkCallers measures decoding and applying per-caller batch items, and encoding the result. An item is
// either a request from one of 100,000 rare callers or a lease report for one of 1,000 frequent callers.
func BenchmarkCallers(b *testing.B) {
	const aBatch = 50
	far := Limit{Max: 1 << 39, ResetSeconds: 3600, By: ByIP, MaxCallers: 1_000_000}
	leasing := NewState().params
	apply := func(s *State, f *Batch, buf []byte) []byte {
		f.Seq++
		f.Version = VersionCallers
		decoded, err := DecodeBatch(f.Append(buf[:0]), VersionCallers)
		if err != nil {
			b.Fatal(err)
		}
		s.Advance(s.Now() + 1)
		s.BeginBatches(leasing)
		return s.Apply(decoded).Append(buf[:0])
	}
	b.Run("call", func(b *testing.B) {
		const callers = 100_000
		s, f, buf, next := newStrictState(far), batchOf("n1", 1, 0), []byte(nil), uint64(0)
		some := func() {
			f.Takes = f.Takes[:0]
			for range aBatch {
				f.Takes = append(f.Takes, callerTake(1, 1, next%callers*0x9e3779b97f4a7c15))
				next++
			}
			buf = apply(s, f, buf)
		}
		for range callers / aBatch {
			some()
		}
		b.ReportAllocs()
		for b.Loop() {
			some()
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/aBatch, "ns/item")
	})
	b.Run("report", func(b *testing.B) {
		const callers = 1000
		s, buf, next := newStrictState(far), []byte(nil), uint64(0)
		nodes := []*Batch{batchOf("n1", 1, 0), batchOf("n2", 1, 0), batchOf("n3", 1, 0)}
		s.SetMembers(len(nodes))
		some := func(report Report) {
			f := nodes[next/callers%uint64(len(nodes))]
			f.Reports = f.Reports[:0]
			for range aBatch {
				report.Counter = ID{Rule: counterID(1).Rule, Caller: caller(next % callers * 0x9e3779b97f4a7c15)}
				f.Reports = append(f.Reports, report)
				next++
			}
			buf = apply(s, f, buf)
		}
		opened := batchOf("n1", 1, 0)
		for n := range uint64(callers) {
			opened.Takes = append(opened.Takes[:0], callerTake(1, 1, n*0x9e3779b97f4a7c15))
			buf = apply(s, opened, buf)
		}
		nodes[0].Seq = opened.Seq
		for range callers / aBatch * len(nodes) {
			some(Report{Want: 20})
		}
		if busy := s.rules[1].callers.busy.Len(); busy != callers {
			b.Fatalf("units of %d callers are leased", busy)
		}
		b.ReportAllocs()
		for b.Loop() {
			some(Report{Window: s.rules[1].peek(caller(0)).window.windowID, Spent: 0, Want: 1, Renew: true})
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/aBatch, "ns/item")
	})
}

func elapsed(do func()) time.Duration {
	begin := time.Now()
	do()
	return time.Since(begin)
}

// heap returns the number of bytes in use.
func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
