package quota

import (
	"reflect"
	"testing"
)

// TestRecall: before a region answers another one that has nothing left, its nodes give back what they hold. If its window
// has not begun, the answer waits for that.
func TestRecall(t *testing.T) {
	limit := sharedLimit(100, 1, 1)
	_, b := twoRegions(limit)
	id, seq := ID{Rule: b.Rules("d")[0].ID}, uint64(0)
	report := func(r Report) Grant {
		seq++
		r.Counter = id
		b.BeginBatches(Params{LeaseMillis: 200, MinLease: 2})
		return b.Apply(&Batch{Node: "n", Incarnation: 1, Seq: seq, Version: Third, Reports: []Report{r}}).Grants[0]
	}
	takeShared(b, &seq, 20)
	g := report(Report{Want: 100})
	window := report(Report{Window: g.Window, Want: 100, Renew: true}).Window
	leased := b.Readings("d", 0)[0].Leased
	if leased <= 15 {
		t.Fatalf("the node holds %d units of 30", leased)
	}
	want := Want{Target: Target{Domain: "d", Name: limit.Name(), Window: b.Readings("d", 0)[0].WindowEnds}, LimitValue: 100, Used: 50, Last: true}
	held, coming := b.Held([]Want{want}, b.Now())
	if !reflect.DeepEqual(held, []Target{want.Target}) || coming {
		t.Fatalf("nodes must give back %+v, %t", held, coming)
	}
	if held, _ := b.Held([]Want{{Target: want.Target, LimitValue: 100, Used: 50}}, b.Now()); held != nil {
		t.Error("a region that has units left gets those of nodes")
	}
	b.ApplyRegions(&RegionEntry{Recall: held})
	if held, coming = b.Held([]Want{want}, b.Now()); len(held) != 0 || !coming {
		t.Errorf("while the node gives back: %+v, %t", held, coming)
	}
	report(Report{Window: window, Back: leased})
	if held, coming = b.Held([]Want{want}, b.Now()); len(held) != 0 || coming {
		t.Errorf("when the node has given back: %+v, %t", held, coming)
	}

	next := want
	next.Window += 3_600_000
	if _, coming = b.Held([]Want{next}, want.Window-earlyWithin-1); coming {
		t.Error("an answer waits long for the next window")
	}
	if _, coming = b.Held([]Want{next}, want.Window-earlyWithin); !coming {
		t.Error("an answer does not wait for a window that is about to begin")
	}
	if _, coming = b.Held([]Want{next}, want.Window); coming {
		t.Error("an answer waits for a window that has begun")
	}
}

// TestResponsesToEarlierQuestion: the answers to an earlier question do not end the wait for those to the last one.
func TestResponsesToEarlierQuestion(t *testing.T) {
	a, _ := twoRegions(sharedLimit(1000, 1, 1))
	var seq uint64
	takeShared(a, &seq, 375)
	earlier := a.TakeWants()[0]
	a.Advance(a.Now() + 5)
	takeShared(a, &seq, 126)
	last := a.TakeWants()
	a.ApplyRegions(&RegionEntry{Settled: []Settled{{earlier.Target, earlier.Asked}}})
	if takeShared(a, &seq, 1); a.Rules("d")[0].Phase == Exhausted {
		t.Error("a call is refused while the last question is under way")
	}
	a.ApplyRegions(&RegionEntry{Settled: []Settled{{earlier.Target, last[len(last)-1].Asked}}})
	if takeShared(a, &seq, 1); a.Rules("d")[0].Phase != Exhausted {
		t.Error("after all answers, no call is refused")
	}
}
