package quota

import (
	"flag"
	"math/rand/v2"
	"testing"

	"github.com/tollgate/tollgate/store/testutil/mutate"
)

var (
	agreeSeeds = flag.Uint64("seeds", 3000, "schedules of TestAgreement")
	agreeFrom  = flag.Uint64("seed", 0, "seed of TestAgreement's first schedule")
)

// TestAgreement checks that the shares that all regions use in a window never add up to more than the limit.
// Meanwhile, operators change, revert, remove and redeploy the quota in some regions, statements are delayed,
// reordered and duplicated, and regions lose state.
func TestAgreement(t *testing.T) {
	t.Parallel()
	raised := 0
	for seed := *agreeFrom; seed < *agreeFrom+*agreeSeeds; seed++ {
		a := newAgreement(seed)
		for range 150 {
			a.step()
			if sum := a.check(); sum > agreeMax {
				t.Fatalf("seed %d: the regions use %d of %d units in one window", seed, sum, agreeMax)
			}
		}
		raised += a.raised
	}
	if *agreeSeeds >= 100 && raised < int(*agreeSeeds) { // a smaller sample can be unlucky
		t.Errorf("only %d changes have held in %d schedules", raised, *agreeSeeds)
	}
}

// TestAgreementCanFail disables one safeguard at a time.
func TestAgreementCanFail(t *testing.T) {
	var mutants []mutate.Mutant
	for name, change := range map[string]mutate.Change{
		"a statement counts that has not heard this region": {File: "region_agreement.go", Is: "	if capped && knows {\n", Becomes: "	if _ = knows; capped {\n"},
		"a region does not wait for the others' caps":       {File: "region_agreement.go", Is: "	if !allComply || otherEndsLater", Becomes: "	if otherEndsLater"},
		"a cap holds in the running window only":            {File: "region_agreement.go", Is: "sh.later = append(slices.Clone(sh.later), t)", Becomes: "sh.later = []Terms{t}"},
		"a removed quota keeps its share":                   {File: "region_agreement.go", Is: "sh.undeployed = true\n\tsh.later = nil", Becomes: "sh.undeployed = true"},
		"lost state keeps its share":                        {File: "region_agreement.go", Is: "sh.current = nil\n\tsh.later = nil", Becomes: ""},
		"the others forget what a region had before a loss": {File: "region_agreement.go", Is: "\t\t\tlist = append(list, pastLimit{name, now})\n", Becomes: ""},
	} {
		mutants = append(mutants, mutate.Mutant{Name: name, Changes: []mutate.Change{change}, Search: mutate.Search{Test: "TestAgreement", Seeds: 30000}})
	}
	mutate.Run(t, mutants)
}

// agreeMax is the limit in all terms, which differ only in their shares.
const agreeMax = 100

// agreement is a multi-region schedule without requests.
type agreement struct {
	rng     *rand.Rand
	states  []*State
	now     int64
	choices []Limit
	// statements holds all statements so far, by receiver.
	statements map[string][]Statement
	// stopped is set once the first region is permanently lost, which the others may then be told.
	stopped bool
	// copies holds an old state of each region.
	copies [][]byte
	// used holds each region's largest share, by window end.
	used   map[int64][]uint64
	raised int
}

func newAgreement(seed uint64) *agreement {
	a := &agreement{rng: rand.New(rand.NewPCG(seed, 3)), now: 360_000_000, statements: map[string][]Statement{}, used: map[int64][]uint64{}}
	a.states = make([]*State, 2+a.rng.IntN(2))
	a.copies = make([][]byte, len(a.states))
	for range 2 {
		weights := make([]uint32, len(a.states))
		for i := range weights {
			weights[i] = uint32(1 + a.rng.IntN(9))
		}
		a.choices = append(a.choices, sharedLimit(agreeMax, weights...))
	}
	for i := range a.states {
		a.states[i] = a.fresh(i)
		a.copies[i] = a.states[i].Append(nil)
	}
	return a
}

// fresh returns the state of a region without any data.
func (a *agreement) fresh(i int) *State {
	s := NewState()
	s.Upgrade(VersionCommonLeases)
	s.Advance(a.now)
	e := &RegionEntry{Self: a.name(i)}
	for j := range a.states {
		if j != i {
			e.Linked = append(e.Linked, a.name(j))
		}
	}
	s.ApplyRegions(e)
	return s
}

// lose makes a region lose its units, all changes since a copy, or its entire state.
func (a *agreement) lose(i int) {
	s := a.states[i]
	switch n := a.rng.IntN(5); {
	case n == 4:
		a.stopped = a.stopped || i == 0
	case n == 0:
		s.LoseUnits(s.Now())
	case n == 1:
		a.copies[i] = s.Append(nil)
	case n == 2:
		old, err := DecodeState(a.copies[i], VersionCommonLeases)
		if err != nil {
			panic(err)
		}
		s.Replace(old, true)
	case i == 0: // one region must remember the window
		now := max(s.Now(), a.now) + 1
		a.now = now // each epoch needs a distinct time
		a.states[i] = a.fresh(i)
	}
}

func (a *agreement) name(i int) string { return string(rune('a' + i)) }

// step performs a random action in one region.
func (a *agreement) step() {
	i := a.rng.IntN(len(a.states))
	if i == 0 && a.stopped {
		i = 1
	}
	s, name := a.states[i], a.name(i)
	switch n := a.rng.IntN(100); {
	case n < 4 && a.stopped:
		s.ApplyRegions(&RegionEntry{Remove: a.name(0)})
	case n < 8:
		s.SetLimits("d", a.choices[a.rng.IntN(len(a.choices)):][:1], "")
	case n < 9:
		s.SetLimits("d", nil, "")
	case n < 10:
		a.lose(i)
	case n < 13:
		a.now += a.rng.Int64N(1_800_000)
		for _, s := range a.states { // the clocks are skewed
			s.Advance(a.now + a.rng.Int64N(clockMargin))
			a.end(s)
		}
	case n < 55:
		to := a.name(a.rng.IntN(len(a.states)))
		a.statements[to] = append(a.statements[to], s.StatementFor(to))
	default:
		list := a.statements[name]
		if len(list) == 0 {
			return
		}
		at := len(list) - 1
		if a.rng.IntN(3) == 0 {
			at = a.rng.IntN(len(list))
		}
		s.ApplyRegions(&RegionEntry{Heard: &list[at]})
	}
	a.end(a.states[i])
}

// end tells a region the ends of its windows.
func (a *agreement) end(s *State) {
	for _, end := range ends(s) {
		s.SetEnd(end)
	}
	s.dropUndeployed()
}

// check returns the highest total that the regions use in any one window.
func (a *agreement) check() (highest uint64) {
	for i, s := range a.states {
		if i == 0 && a.stopped {
			continue
		}
		for _, id := range s.regions.rules {
			r := s.rules[id]
			end := r.end(s.now)
			if r.isUndeployed() || end == 0 {
				continue
			}
			if a.used[end] == nil {
				a.used[end] = make([]uint64, len(a.states))
			}
			regionUsed := &a.used[end][i]
			*regionUsed = max(*regionUsed, agreeMax-r.elsewhere(agreeMax, end))
			if r.isAgreed() {
				a.raised++
			}
		}
	}
	for _, shares := range a.used {
		sum := uint64(0)
		for _, n := range shares {
			sum += n
		}
		highest = max(highest, sum)
	}
	return highest
}

// TestNewQuotaAfterLoss checks that after a region loses state or is removed, the others get their share of a
// new quota immediately. A quota that the region may already have used must wait for the next window.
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
			s.Upgrade(VersionCommonLeases)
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
			exchangeStatements(a, b)
			a.SetLimits("gone", nil, "")
			for _, s := range []*State{a, b} {
				s.Advance(s.Now() + 300_000)
			}
			b = lose(a, b)
			exchangeStatements(a, b)
			for _, owner := range []string{"new", "gone"} {
				for _, s := range []*State{a, b} {
					s.SetLimits(owner, []Limit{sharedLimit(100, 1, 1)}, "")
				}
			}
			exchangeStatements(a, b)
			share := map[string][2]uint64{}
			for _, c := range a.ReadRegions().Limits {
				share[c.Owner] = [2]uint64{c.Share, c.Next}
			}
			if share["d"] != [2]uint64{50, 50} || share["new"] != [2]uint64{50, 50} || share["gone"] != [2]uint64{0, 50} {
				t.Errorf("region a has the shares %v in this window and the next", share)
			}
			for _, c := range b.ReadRegions().Limits {
				if c.Share != 0 {
					t.Errorf("region b has %d units of %s", c.Share, c.Owner)
				}
			}
		})
	}
}

// TestRemovedAhead covers a removed region whose clock was ahead, so that it also used units of the next
// window.
func TestRemovedAhead(t *testing.T) {
	const hour = 3_600_000
	a, b := twoRegions(sharedLimit(100, 1, 1))
	a.Advance(101*hour - 20_000)
	b.Advance(101*hour + 1)
	exchangeStatements(a, b)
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
