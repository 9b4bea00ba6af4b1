package quota

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// TestShares checks that the regions' shares add up to the limit, and that each is less than one unit from its
// exact proportion.
func TestShares(t *testing.T) {
	for _, c := range []struct {
		limit   uint64
		weights []uint32
		want    []uint64
	}{
		{5, []uint32{2, 2, 1}, []uint64{2, 2, 1}},
		{5, []uint32{1, 1, 1}, []uint64{2, 2, 1}},
		{1, []uint32{1, 5}, []uint64{0, 1}},
		{1_000_000, []uint32{2, 2, 1}, []uint64{400_000, 400_000, 200_000}},
		{1_000_000_000_000, []uint32{1000, 1}, []uint64{999_000_999_001, 999_000_999}},
	} {
		if got := sharesOf(c.limit, c.weights); !slices.Equal(got, c.want) {
			t.Errorf("%d by %v is %v, want %v", c.limit, c.weights, got, c.want)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		limit := rapid.Uint64Range(1, 1_000_000_000_000).Draw(t, "limit")
		weights := rapid.SliceOfN(rapid.Uint32Range(1, MaxWeight), 1, MaxRegions).Draw(t, "weights")
		sum, all := uint64(0), uint64(0)
		for _, w := range weights {
			all += uint64(w)
		}
		for i, share := range sharesOf(limit, weights) {
			sum += share
			if exact := limit * uint64(weights[i]) / all; share != exact && share != exact+1 {
				t.Fatalf("region %d has %d of %d, want %d or one more", i, share, limit, exact)
			}
		}
		if sum != limit {
			t.Fatalf("the shares of %d are %d together", limit, sum)
		}
	})
}

func sharesOf(limit uint64, weights []uint32) (shares []uint64) {
	t := Terms{Max: limit}
	for i, w := range weights {
		t.Regions = append(t.Regions, RegionShare{fmt.Sprintf("r%02d", i), w})
	}
	for _, r := range t.Regions {
		shares = append(shares, t.share(r.Name, limit))
	}
	return shares
}

// sharedLimit returns a quota shared by regions a and b.
func sharedLimit(limitValue uint64, weights ...uint32) Limit {
	c := Limit{Max: limitValue, Period: Period{Hour, "UTC"}}
	for i, w := range weights {
		c.Regions = append(c.Regions, RegionShare{string(rune('a' + i)), w})
	}
	return c
}

// twoRegions returns the states of the regions a and b, which know each other, at the beginning of a window.
func twoRegions(limit Limit) (a, b *State) {
	const hour = 3_600_000
	states := [2]*State{NewState(), NewState()}
	for i, s := range states {
		s.Upgrade(VersionCommonLeases)
		s.SetMembers(1)
		s.Advance(100 * hour)
		s.ApplyRegions(&RegionEntry{Self: string(rune('a' + i)), Linked: []string{string(rune('b' - i))}})
		s.SetLimits("d", []Limit{limit}, "")
	}
	exchangeStatements(states[0], states[1])
	return states[0], states[1]
}

// exchangeStatements exchanges statements between two regions until they converge, and sets the windows' ends.
func exchangeStatements(a, b *State) {
	for range 6 {
		for _, s := range []*State{a, b} {
			for _, end := range ends(s) {
				s.SetEnd(end)
			}
		}
		toB, toA := a.StatementFor("b"), b.StatementFor("a")
		a.ApplyRegions(&RegionEntry{Heard: &toA})
		b.ApplyRegions(&RegionEntry{Heard: &toB})
	}
}

func ends(s *State) []CalendarEnd {
	const hour = 3_600_000
	due, _ := s.CalendarDue(s.Now(), 10)
	for i := range due {
		due[i].End = (s.Now()/hour + 1) * hour
	}
	return due
}

// takeShared makes n sequential requests through one node.
func takeShared(s *State, seq *uint64, n int) (admitted int) {
	for range n {
		*seq++
		s.BeginBatches(Params{LeaseMillis: 200, MinLease: 16})
		f := &Batch{Node: "n", Incarnation: 1, Seq: *seq, Version: VersionCallers, Takes: []Take{{Items: []Item{{ID: ID{Rule: s.Rules("d")[0].ID}}}, N: 1, Units: 1}}}
		admitted += int(s.Apply(f).Decisions[0].Admitted)
	}
	return admitted
}

// TestGiveOnce checks that transferred units leave the sender and arrive exactly once, however often messages
// are duplicated.
func TestGiveOnce(t *testing.T) {
	a, b := twoRegions(sharedLimit(100, 1, 1))
	var seqA, seqB uint64
	if got := takeShared(a, &seqA, 80); got != 50 {
		t.Fatalf("region a has admitted %d of 80 requests, want its share of 50", got)
	}
	var last Want
	for _, w := range a.TakeWants() {
		if w.Last {
			last = w
		}
	}
	if last.Used != 50 {
		t.Fatalf("without units, region a wants %+v", last)
	}
	epoch, number := a.NextTransferRequest("b")
	ask := &TransferRequest{From: "a", Epoch: epoch, Number: number, Wants: []Want{last}}
	first := b.ApplyRegions(&RegionEntry{Ask: ask})
	if again := b.ApplyRegions(&RegionEntry{Ask: ask}); !reflect.DeepEqual(again, first) || len(first.Given) != 1 || first.Given[0].Units != 50 {
		t.Fatalf("region b responds with %+v, and then %+v", first, again)
	}
	if r := b.ReadRegions().Others[0]; r.OnTheWay != 50 {
		t.Errorf("before the response has arrived, region b reads %+v", r)
	}
	if got := takeShared(b, &seqB, 10); got != 0 {
		t.Errorf("region b has given everything, and admits %d requests", got)
	}
	for range 2 {
		a.ApplyRegions(&RegionEntry{Response: &first})
	}
	exchangeStatements(a, b)
	if r := b.ReadRegions().Others[0]; r.OnTheWay != 0 {
		t.Errorf("when the response has arrived, region b reads %+v", r)
	}
	if got := takeShared(a, &seqA, 80); got != 50 {
		t.Errorf("region a has got 50 units, and admits %d requests", got)
	}
	if r := a.Readings("d", 0)[0]; r.Here != 100 || r.WindowMax != 100 || !reflect.DeepEqual(r.Moves, []RegionMove{{"b", -50}}) {
		t.Errorf("region a reads %+v", r)
	}
	same, err := DecodeState(a.Append(nil), VersionCommonLeases)
	if err != nil || !slices.Equal(same.Append(nil), a.Append(nil)) {
		t.Errorf("the state is another one after a snapshot: %v", err)
	}
}

// TestChangedShares checks that a changed share takes effect in the first window after both regions have it.
func TestChangedShares(t *testing.T) {
	const hour = 3_600_000
	a, b := twoRegions(sharedLimit(100, 1, 1))
	next := sharedLimit(200, 3, 1)
	share := func(s *State) [2]uint64 {
		r := s.ReadRegions().Limits[0]
		return [2]uint64{r.Share, r.Next}
	}
	a.SetLimits("d", []Limit{next}, "")
	exchangeStatements(a, b)
	if got := a.ReadRegions().Limits[0]; got.Share != 50 || got.Next != 50 || !slices.Equal(got.WaitsFor, []string{"b"}) {
		t.Errorf("before region b has the change, region a reads %+v", got)
	}
	b.SetLimits("d", []Limit{next}, "")
	exchangeStatements(a, b)
	if a, b := share(a), share(b); a != [2]uint64{50, 150} || b != [2]uint64{50, 50} {
		t.Errorf("when both have the change, the shares of this window and the next are %d and %d", a, b)
	}
	for _, s := range []*State{a, b} {
		s.Advance(101*hour + 1)
	}
	exchangeStatements(a, b)
	if a, b := share(a), share(b); a[0] != 150 || b[0] != 50 {
		t.Errorf("in the next window, the shares are %d and %d", a, b)
	}
}

// TestLostState checks that a region that lost state has no share until the window ends, and that its forgotten
// transfer requests are harmless.
func TestLostState(t *testing.T) {
	const hour = 3_600_000
	a, b := twoRegions(sharedLimit(100, 1, 1))
	copied, err := DecodeState(a.Append(nil), VersionCommonLeases)
	if err != nil {
		t.Fatal(err)
	}
	var seq uint64
	takeShared(a, &seq, 30)
	a.Replace(copied, true)
	exchangeStatements(a, b)
	seq += 1000
	if got := takeShared(a, &seq, 10); got != 0 {
		t.Errorf("after a restore, region a admits %d requests of its own share", got)
	}
	for _, s := range []*State{a, b} {
		s.Advance(102 * hour)
	}
	exchangeStatements(a, b)
	if got := takeShared(a, &seq, 80); got != 50 {
		t.Errorf("in the next window, region a admits %d requests of its own share, want 50", got)
	}
}

// TestRemovedRegion checks that the others stop waiting for a removed region, and that it starts afresh if it
// returns.
func TestRemovedRegion(t *testing.T) {
	const hour = 3_600_000
	a, b := twoRegions(sharedLimit(100, 1, 1))
	oneRegion := sharedLimit(100, 1)
	a.SetLimits("d", []Limit{oneRegion}, "")
	a.ApplyRegions(&RegionEntry{Remove: "b"})
	a.Advance(101*hour + 1)
	for _, end := range ends(a) {
		a.SetEnd(end)
	}
	if r := a.ReadRegions(); r.Limits[0].Share != 100 || !r.Others[0].Removed {
		t.Errorf("without region b, region a reads %+v", r)
	}
	b.Advance(101*hour + 1)
	exchangeStatements(a, b)
	if r := b.ReadRegions(); r.Limits[0].Share != 0 || r.Limits[0].Next != 0 {
		t.Errorf("region b comes back, and reads %+v", r)
	}
	if r := a.ReadRegions(); r.Others[0].Removed || !r.Others[0].Heard {
		t.Errorf("when region b has come back, region a reads %+v", r)
	}
}

// TestAskPause checks that a region requests a counter's units once per second, and does not wait for a request
// that it never sent.
func TestAskPause(t *testing.T) {
	a, _ := twoRegions(sharedLimit(1000, 1, 1))
	var seq uint64
	takeShared(a, &seq, 375)
	wants := a.TakeWants()
	if len(wants) != 1 || wants[0].Last || wants[0].Used != 375 {
		t.Fatalf("with a quarter left, region a wants %+v", wants)
	}
	a.ApplyRegions(&RegionEntry{Settled: []Settled{{wants[0].Target, wants[0].Asked}}})
	takeShared(a, &seq, 100) // more than three quarters of the rest
	if wants := a.TakeWants(); len(wants) != 0 {
		t.Errorf("in the same second, region a wants %+v", wants)
	}
	takeShared(a, &seq, 25)
	if len(a.TakeWants()) != 0 {
		t.Error("region a asks again before it has nothing left")
	}
	takeShared(a, &seq, 1)
	wants = a.TakeWants()
	if len(wants) != 1 || !wants[0].Last {
		t.Errorf("without units, region a wants %+v", wants)
	}
	a.ApplyRegions(&RegionEntry{Settled: []Settled{{wants[0].Target, wants[0].Asked}}})
	takeShared(a, &seq, 1)
	if a.Rules("d")[0].Phase != Exhausted {
		t.Error("after the responses, region a still rejects no request")
	}
}

// TestRestoreBeforeName checks that a cluster that restores a region's backup before it gets the region's name
// also has no share of the current window.
func TestRestoreBeforeName(t *testing.T) {
	a, _ := twoRegions(sharedLimit(100, 1, 1))
	fresh := NewState()
	fresh.Upgrade(VersionCommonLeases)
	fresh.SetMembers(1)
	fresh.Advance(a.Now())
	fresh.Replace(a, false)
	fresh.ApplyRegions(&RegionEntry{Self: "a", Linked: []string{"b"}})
	for _, end := range ends(fresh) {
		fresh.SetEnd(end)
	}
	if r := fresh.ReadRegions().Limits[0]; r.Share != 0 || r.Next != 0 {
		t.Errorf("after a restore, the region has the share %d, and %d in the next window", r.Share, r.Next)
	}
}

// TestSharedPlans checks that each region has its share of a caller's plan, even if the caller has sent it no
// requests.
func TestSharedPlans(t *testing.T) {
	limit := sharedLimit(100, 1, 1)
	limit.By, limit.MaxCallers, limit.Plans = ByConsumer, 10, []Plan{{Name: "team", Max: 1000}}
	a, b := twoRegions(limit)
	seq := uint64(0)
	take := func(caller byte, limit uint64, n int) (admitted int) {
		for range n {
			seq++
			a.BeginBatches(Params{LeaseMillis: 200, MinLease: 16})
			id := ID{a.Rules("d")[0].ID, Digest{caller}}
			f := &Batch{Node: "n", Incarnation: 1, Seq: seq, Version: VersionCallers, Takes: []Take{{Items: []Item{{id, limit}}, N: 1, Units: 1}}}
			admitted += int(a.Apply(f).Decisions[0].Admitted)
		}
		return admitted
	}
	if team, other := take(1, 1000, 600), take(2, 100, 60); team != 500 || other != 50 {
		t.Errorf("region a admits %d requests of a caller with the plan and %d of another one, want 500 and 50", team, other)
	}
	for _, w := range a.TakeWants() {
		if !w.Last || w.Caller != (Digest{1}) {
			continue
		}
		response := b.ApplyRegions(&RegionEntry{Ask: &TransferRequest{From: "a", Epoch: a.regions.epoch, Number: 1, Wants: []Want{w}}})
		if len(response.Given) != 1 || response.Given[0].Units != 500 {
			t.Errorf("region b gives %+v, want its 500 units", response.Given)
		}
		return
	}
	t.Error("region a does not ask for the caller with the plan")
}
