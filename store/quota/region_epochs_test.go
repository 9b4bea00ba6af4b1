package quota

import "testing"

// TestNewQuotaAfterLoss: when a region has lost state or was removed, a new quota has its share in the other regions at once. One that
// the region may have used before has to wait for the next window.
func TestNewQuotaAfterLoss(t *testing.T) {
	for name, lose := range map[string]func(a, b *State) *State{
		"removed": func(a, b *State) *State {
			a.ApplyRegions(&RegionEntry{Remove: "b"})
			return b
		},
		"restored": func(_, b *State) *State {
			b.LoseUnits(b.Now())
			return b
		},
		"without its data": func(a, _ *State) *State {
			s := NewState()
			s.Upgrade(Fourth)
			s.SetMembers(1)
			s.Advance(a.Now())
			s.ApplyRegions(&RegionEntry{Self: "b", Linked: []string{"a"}})
			s.SetLimits("d", []Limit{sharedLimit(100, 1, 1)}, "")
			return s
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := twoRegions(sharedLimit(100, 1, 1))
			a.SetLimits("gone", []Limit{sharedLimit(100, 0, 1)}, "") // region b has all of it
			b.SetLimits("gone", []Limit{sharedLimit(100, 0, 1)}, "")
			talk(a, b)
			a.SetLimits("gone", nil, "")
			for _, s := range []*State{a, b} {
				s.Advance(s.Now() + 300_000)
			}
			b = lose(a, b)
			talk(a, b)
			for _, domain := range []string{"new", "gone"} {
				for _, s := range []*State{a, b} {
					s.SetLimits(domain, []Limit{sharedLimit(100, 1, 1)}, "")
				}
			}
			talk(a, b)
			share := map[string][2]uint64{}
			for _, c := range a.ReadRegions().Limits {
				share[c.Domain] = [2]uint64{c.Share, c.Next}
			}
			if share["d"] != [2]uint64{50, 50} || share["new"] != [2]uint64{50, 50} || share["gone"] != [2]uint64{0, 50} {
				t.Errorf("region a has the shares %v in this window and the next", share)
			}
			for _, c := range b.ReadRegions().Limits {
				if c.Share != 0 {
					t.Errorf("region b has %d units of %s", c.Share, c.Domain)
				}
			}
		})
	}
}

// TestRemovedAhead: the clock of a removed region was ahead, so it has used units of the next window, too.
func TestRemovedAhead(t *testing.T) {
	const hour = 3_600_000
	a, b := twoRegions(sharedLimit(100, 1, 1))
	a.Advance(101*hour - 20_000)
	b.Advance(101*hour + 1)
	talk(a, b)
	if r := b.ReadRegions().Limits[0]; r.Share != 50 {
		t.Fatalf("region b begins the next window with %d units", r.Share)
	}
	a.SetLimits("d", []Limit{sharedLimit(100, 1)}, "")
	a.ApplyRegions(&RegionEntry{Remove: "b"})
	for window, want := range []uint64{50, 50, 100} {
		if r := a.ReadRegions().Limits[0]; r.Share != want {
			t.Errorf("region a has %d units in window %d, want %d", r.Share, window, want)
		}
		a.Advance(int64(101+window)*hour + 1)
		for _, end := range ends(a) {
			a.SetEnd(end)
		}
	}
}
