package store

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// BenchmarkMillionConsumers measures a product with a million consumers, each with a plan, a label and an API
// key. It reports memory use, how long a snapshot blocks the state, and the time to write and restore the
// snapshot, look up a key, and search all consumers.
func BenchmarkMillionConsumers(b *testing.B) {
	const consumers = 1_000_000
	for b.Loop() {
		before := heap()
		m := newMachine(func(string, uint64) {}, nil)
		s := &Store{machine: m}
		index := uint64(0)
		apply := func(c Command) {
			index++
			c.Level = Level6
			if res := m.Apply(index, 1, c.Append(nil)).(Result); res.Err != nil {
				b.Fatal(res.Err)
			}
		}
		put := catalog.Put(config.Draft{Key: "partners", Document: []byte("{}"), Offer: &config.Offer{APIs: []string{"shop", "chat", "orders-*"}}}, true)
		apply(Command{Kind: KindCatalog, Catalog: &put})
		key := func(i int) [sha256.Size]byte { return sha256.Sum256(fmt.Appendf(nil, "tg_%043d", i)) }
		took := elapsed(func() {
			for i := range consumers {
				c := catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "partners", ID: fmt.Sprintf("customer-%d", i), Plan: "team",
					Labels: []catalog.Label{{Name: "organisation", Value: fmt.Sprintf("company-%d", i/10)}}}
				apply(Command{Kind: KindConsumer, Consumer: c})
				apply(Command{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.AddKey, Owner: c.Owner, ID: c.ID, Prefix: fmt.Sprintf("tg_%08d", i), Digest: key(i)}})
			}
		})
		b.ReportMetric(took.Seconds()*1e6/consumers, "µs/new-consumer")
		b.ReportMetric(float64(heap()-before)/1e6, "MB")
		const finds = 100_000
		digests := make([][sha256.Size]byte, finds)
		for i := range digests {
			digests[i] = key(i * 7919 % consumers)
		}
		var times []time.Duration // some samples include interruptions by the OS
		for some := range slices.Chunk(digests, 100) {
			times = append(times, elapsed(func() {
				for _, digest := range some {
					if _, access := s.Caller("orders-eu", digest); access != catalog.KeyAllowed {
						b.Fatal("a key is not found")
					}
				}
			}))
		}
		slices.Sort(times)
		b.ReportMetric(float64(times[len(times)/2].Nanoseconds())/100, "ns/find")
		b.ReportMetric(elapsed(func() { s.FindConsumers("partners", catalog.ConsumerSearch{Text: "nobody"}, 10) }).Seconds(), "s/search")
		var shot *snapshot
		b.ReportMetric(elapsed(func() { shot, _ = m.snapshot() }).Seconds()*1e3, "ms/snapshot-held")
		var buf bytes.Buffer
		b.ReportMetric(elapsed(func() { _, _ = shot.WriteTo(&buf) }).Seconds(), "s/write")
		b.ReportMetric(float64(buf.Len())/1e6, "MB/snapshot")
		b.ReportMetric(elapsed(func() {
			if _, err := decodeState(buf.Bytes()); err != nil {
				b.Fatal(err)
			}
		}).Seconds(), "s/restore")
	}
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

// BenchmarkLargeImport measures the longest time for which one piece of an import of 400,000 consumers holds up the log.
func BenchmarkLargeImport(b *testing.B) {
	list := make([]catalog.ConsumerImport, 400_000)
	for i := range list {
		list[i] = catalog.ConsumerImport{ID: fmt.Sprintf("customer-%07d", i), Keys: [][sha256.Size]byte{numberedKey(i)}}
	}
	change := catalog.ImportConsumers("shop", list)
	pieces := splitIntoPieces(change.Append(nil))

	for name, level := range map[string]FeatureLevel{"plain": Level7, "staged": Level9} {
		b.Run(name, func(b *testing.B) {
			var longest time.Duration
			for b.Loop() {
				m := newMachine(func(string, uint64) {}, nil)
				apply := func(c Command) {
					c.Level = level
					longest = max(longest, elapsed(func() { m.Apply(m.state.applied+1, 1, c.Append(nil)) }))
				}

				apply(Command{Kind: KindCatalog, Catalog: new(catalog.Put(config.Draft{Key: "shop", Document: []byte("{}")}, true))})
				for _, p := range pieces {
					if m.state.pieces != nil {
						p.FirstIndex = m.state.pieces.firstIndex
					}
					apply(Command{Kind: KindPiece, Piece: p})
				}
			}
			b.ReportMetric(longest.Seconds()*1e3, "ms/longest-piece")
		})
	}
}
