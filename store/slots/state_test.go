package slots

import (
	"bytes"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/store/quota"
	_ "github.com/tollgate/tollgate/store/testutil/seeded"
)

func encoded(s *State) []byte {
	var b bytes.Buffer
	_, _ = s.WriteTo(&b) // writing to a buffer cannot fail
	return b.Bytes()
}

// TestNeverOver checks that whatever nodes report, they never hold more slots than the limit unless it was
// lowered. A copy and a decoded state must behave identically.
func TestNeverOver(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := NewState()
		seqs := map[string]*Process{}
		greatest := uint64(0)
		deploy := func(t *rapid.T) {
			limitValue := rapid.Uint64Range(1, 6).Draw(t, "max")
			greatest = max(greatest, limitValue)
			s.SetLimits("d", []quota.Limit{{InFlight: true, Max: limitValue}, {InFlight: true, Max: limitValue, By: quota.ByConsumer, Plans: []quota.Plan{{Name: "p", Max: 7}}}}, "salt")
		}
		deploy(t)
		t.Repeat(map[string]func(*rapid.T){
			"deploy":  deploy,
			"upgrade": func(*rapid.T) { s.LimitGrants() },
			"time":    func(t *rapid.T) { s.Advance(s.now + rapid.Int64Range(0, 5000).Draw(t, "ms")) },
			"free": func(t *rapid.T) {
				if p := seqs[node(t)]; p != nil {
					s.Free(*p)
				}
			},
			"forget": func(t *rapid.T) {
				n := node(t)
				s.Forget(n)
				delete(seqs, n)
			},
			"frame": func(t *rapid.T) {
				n := node(t)
				p := seqs[n]
				if p == nil || rapid.IntRange(0, 9).Draw(t, "restart") == 0 {
					next := &Process{Node: n, Incarnation: 1}
					if p != nil {
						next.Incarnation = p.Incarnation + 1
					}
					p, seqs[n] = next, next
				}
				p.Seq++
				f := &Batch{Process: *p, Items: rapid.SliceOfN(rapid.Custom(genItem), 0, 3).Draw(t, "items")}
				first := s.Apply(f)
				before := encoded(s)
				if again := s.Apply(f); !reflect.DeepEqual(again, first) || !bytes.Equal(encoded(s), before) {
					t.Fatalf("a repeated frame gives %+v, first %+v", again, first)
				}
			},
			"": func(t *rapid.T) {
				s.counters.Scan(func(c semaphore) bool {
					held := uint64(0)
					for _, sh := range c.shares {
						held += uint64(sh.held)
					}
					if held > max(greatest, 7) {
						t.Fatalf("%d slots in use, but there were never more than %d", held, max(greatest, 7))
					}
					return true
				})
				if err := decodes(s); err != nil {
					t.Fatal(err)
				}
			},
		})
	})
}

func decodes(s *State) error {
	b := encoded(s)
	back, err := Decode(b)
	if err == nil && (!bytes.Equal(encoded(back), b) || !reflect.DeepEqual(back.counters.Items(), s.counters.Items())) {
		panic("the decoded state has other bytes")
	}
	return err
}

func node(t *rapid.T) string { return rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "node") }

func genItem(t *rapid.T) Item {
	i := Item{
		Counter: quota.ID{Rule: rapid.Uint64Range(1, 3).Draw(t, "rule")},
		Keep:    rapid.Uint32Range(0, 8).Draw(t, "keep"), Want: rapid.Uint32Range(0, 4).Draw(t, "want"), Spare: rapid.Uint32Range(0, 4).Draw(t, "spare"),
		Waited: rapid.Uint32Range(0, 99).Draw(t, "waited"), Ask: rapid.Bool().Draw(t, "ask"), Step: rapid.Uint64Range(0, 99).Draw(t, "step"),
	}
	if i.Counter.Rule == 2 {
		i.Counter.Caller[0], i.LimitValue = byte(rapid.IntRange(1, 2).Draw(t, "caller")), rapid.SampledFrom([]uint32{0, 7}).Draw(t, "limit")
	}
	return i
}

// TestBatchRoundTrip checks that each batch and result has exactly one encoding.
func TestBatchRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		f := &Batch{Process: Process{node(t), rapid.Uint64().Draw(t, "incarnation"), 7}, Items: rapid.SliceOfN(rapid.Custom(genItem), 1, 4).Draw(t, "items")}
		b := f.Append(nil)
		if back, err := DecodeBatch(b); err != nil || !reflect.DeepEqual(back, f) {
			t.Fatalf("%+v became %+v, %v", f, back, err)
		}
		if _, err := DecodeBatch(b[:len(b)-1]); err == nil {
			t.Fatal("a cut frame was accepted")
		}
		s := NewState()
		s.SetLimits("d", []quota.Limit{{InFlight: true, Max: 1}}, "")
		res := s.Apply(f)
		if back, err := DecodeResult(res.Append(nil), f); err != nil || !reflect.DeepEqual(back, res) {
			t.Fatalf("%+v became %+v, %v", res, back, err)
		}
	})
}

// TestLowerMaximum checks that lowering the limit revokes no slots, but tells the nodes that they hold too
// many.
func TestLowerMaximum(t *testing.T) {
	t.Parallel()
	s := NewState()
	deploy := func(limitValue uint64) {
		s.SetLimits("d", []quota.Limit{{InFlight: true, Max: limitValue}}, "")
	}
	deploy(5)
	id := quota.ID{Rule: s.Rules("d")[0].ID}
	say := func(node string, seq uint64, i Item) Info {
		i.Counter = id
		return s.Apply(&Batch{Process{node, 1, seq}, []Item{i}}).Infos[0]
	}
	if got := say("a", 1, Item{Want: 5}); got.Held != 5 {
		t.Fatalf("%+v, want 5 slots", got)
	}
	deploy(2)
	if got := s.Info("a", id); got.Held != 5 || got.Others != Over {
		t.Errorf("%+v after a lower limit, want 5 slots and too many", got)
	}
	if got := say("b", 1, Item{Want: 1}); got.Held != 0 {
		t.Errorf("%+v while 5 of 2 are in use", got)
	}
	say("a", 2, Item{Keep: 1})
	if got := s.Info("b", id); got.Held != 1 {
		t.Errorf("%+v with 1 of 2 in use", got)
	}
	s.SetLimits("d", nil, "")
	if got := s.Info("b", id); !got.Gone || s.counters.Len() != 0 {
		t.Errorf("%+v and %d counters without the limit", got, s.counters.Len())
	}
}

// TestPausedNodeGetsOneSlot checks that at feature level 7, a node that stops reporting gets one of the freed
// slots, and the healthy node gets the rest. At level 6, it still gets them all.
func TestPausedNodeGetsOneSlot(t *testing.T) {
	t.Parallel()
	for limited, want := range map[bool]uint32{true: 1, false: 8} {
		s := NewState()
		if limited {
			s.LimitGrants()
		}
		s.SetLimits("d", []quota.Limit{{InFlight: true, Max: 8}}, "")
		id := quota.ID{Rule: 1}
		s.Apply(&Batch{Process{"healthy", 1, 1}, []Item{{Counter: id, Want: 8}}})
		s.Apply(&Batch{Process{"paused", 1, 1}, []Item{{Counter: id, Want: 10}}})
		s.Advance(1000)
		s.Apply(&Batch{Process{"healthy", 1, 2}, []Item{{Counter: id, Want: 10}}})
		s.Advance(1250)
		s.Apply(&Batch{Process{"healthy", 1, 3}, []Item{{Counter: id, Want: 10, Waited: 250}}})
		if paused, healthy := s.Info("paused", id).Held, s.Info("healthy", id).Held; paused != want || healthy != 8-want {
			t.Errorf("limited grants %v: the paused node holds %d slots and the healthy one %d, want %d and %d", limited, paused, healthy, want, 8-want)
		}
	}
}
