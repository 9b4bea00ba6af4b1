package usage

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
)

// TestNext checks that a receiver gets each record once and in order, for any batch size, while files grow, are
// closed and expire.
func TestNext(t *testing.T) {
	for seed := range uint64(30) {
		random, f := rand.New(rand.NewPCG(seed, 1)), open(t, t.TempDir())
		var got []string
		last, entry := Record{}, uint64(0)
		take := func(n int) {
			list, err := f.Next(last.Index, last.Part, n, people{})
			if err != nil || len(list) > n {
				t.Fatal(len(list), n, err)
			}
			for i := range list {
				last = list[i]
				got = append(got, fmt.Sprintf("%s %s %d", last.ID(), last.CallerName(), last.Units))
			}
		}
		for range 60 {
			entry++
			switch random.IntN(8) {
			case 0:
				if err := f.rotate(f.latest().To); err != nil {
					t.Fatal(err)
				}
			case 1:
				f.Add(Batch{Index: entry, At: january.UnixMilli(), Former: []*catalog.Consumer{{Owner: "d", ID: "x"}}})
			default:
				b := batch(entry)
				for i := range random.IntN(5) {
					s := monthly
					s.Owner = fmt.Sprint("d", random.IntN(20)) // so that files keep describing new sources
					b.Records = append(b.Records, used(s, "", january, int64(i)))
				}
				f.Add(b)
			}
			take(1 + random.IntN(6))
		}
		take(1000)
		if want := all(t, f, Query{}, people{}); !slices.Equal(got, want) {
			t.Fatalf("seed %d: %q, want %q", seed, got, want)
		}
	}
}

// TestNextReadsOn checks that a receiver that has caught up does not reread the file from the start.
func TestNextReadsOn(t *testing.T) {
	f := open(t, t.TempDir())
	const entries = 5000
	for i := range uint64(entries) {
		f.Add(batch(i+1, used(total, "", january, 1)))
	}
	for range 2 {
		if list, err := f.Next(entries, 0, 9, people{}); err != nil || len(list) != 0 {
			t.Fatal(list, err)
		}
	}
	if left := f.size - f.next.at; f.next.index != entries || left > 100 {
		t.Errorf("the next question reads %d bytes, from entry %d on", left, f.next.index)
	}
}
