package quota

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

// offerState returns a state with the limits, and a function that returns how many of a caller's requests one of them admits.
func offerState(limits ...Limit) (*State, func(owner, caller string, n uint32) uint32) {
	s, seq := NewState(), uint64(0)
	s.Upgrade(VersionBudgets)
	s.SetMembers(1)
	s.Advance(1_000_000)
	s.SetLimits("api", limits, "")
	return s, func(owner, caller string, n uint32) uint32 {
		r := s.Rules(owner)[0]
		item := Item{ID{r.ID, DigestOf(r.Seed, []byte(caller))}, r.Shown(r.PlanValue(""))}
		seq++
		s.BeginBatches(scenarioLeases)
		return s.Apply(&Batch{Node: "n1", Incarnation: 1, Seq: seq, Takes: []Take{{Items: []Item{item}, N: n, Units: 1}}}).Decisions[0].Admitted
	}
}

// restoreOwn replaces a state with its own backup, which must encode to the same bytes again.
func restoreOwn(t *testing.T, s *State) {
	t.Helper()
	encoded := s.Append(nil)
	backup, err := DecodeState(encoded, VersionBudgets)
	if err != nil || !bytes.Equal(backup.Append(nil), encoded) {
		t.Fatalf("the state doesn't survive its encoding: %v", err)
	}
	s.Replace(backup, true)
}

func TestOverridesSurvive(t *testing.T) {
	limit := Limit{Max: 5, ResetSeconds: 3600, By: ByConsumer, MaxCallers: 10, Wait: 500, Statuses: NewStatuses(StatusRange{200, 299})}
	s, admits := offerState(limit)
	custom := Override{Name: limit.Name(), Caller: "acme", Max: 8}
	if err := s.SetOverride("api", custom); err != nil {
		t.Fatal(err)
	}
	admits("api", "acme", 3)
	limit.Max = 2
	s.SetLimits("api", []Limit{limit}, "")
	restoreOwn(t, s)
	if !slices.Equal(s.Overrides("api"), []Override{custom}) || !s.Rules("api")[0].Equal(limit) {
		t.Errorf("got %+v under %+v", s.Overrides("api"), s.Rules("api"))
	}
	if acme, other := admits("api", "acme", 9), admits("api", "other", 9); acme != 5 || other != 2 {
		t.Errorf("admitted %d and %d requests, want 5 and 2", acme, other)
	}
}

func TestBucketOverride(t *testing.T) {
	limit := Limit{Max: 1, ResetSeconds: 1, Burst: 4, By: ByConsumer, MaxCallers: 10}
	s, admits := offerState(limit)
	for caller, o := range map[string]Override{"rate": {Max: 2}, "both": {Max: 3, Burst: 7}, "free": {Max: Unlimited}} {
		o.Name, o.Caller = limit.Name(), caller
		if err := s.SetOverride("api", o); err != nil {
			t.Fatal(err)
		}
	}
	got := func() []uint32 {
		return []uint32{admits("api", "plan", 99), admits("api", "rate", 99), admits("api", "both", 99), admits("api", "free", 99)}
	}
	bursts := got()
	s.Advance(s.Now() + 1001)
	if rates := got(); !slices.Equal(bursts, []uint32{4, 4, 7, 99}) || !slices.Equal(rates, []uint32{1, 2, 3, 99}) {
		t.Errorf("admitted %v at once, and %v a second later", bursts, rates)
	}
}

func TestOverrideNeedsCallers(t *testing.T) {
	limit := Limit{Max: 5, ResetSeconds: 1}
	s, _ := offerState(limit)
	if err := s.SetOverride("api", Override{Name: limit.Name(), Caller: "acme", Max: 8}); !errors.Is(err, ErrNoOverrides) {
		t.Errorf("got %v", err)
	}
}

func TestBudget(t *testing.T) {
	s, admits := offerState()
	if first, second := s.SetBudget("ci", 3), s.SetBudget("agent", 1); !first || second {
		t.Errorf("SetBudget returned %t and %t", first, second)
	}
	before := admits(Budgets, "ci", 9)
	s.SetBudget("ci", 5)
	s.Advance(s.Now() + 50*365*24*3600*1000)
	restoreOwn(t, s)
	if after := admits(Budgets, "ci", 9); before != 3 || after != 2 {
		t.Errorf("admitted %d requests, and %d after the increase", before, after)
	}
	s.DeleteBudget("ci")
	if n := admits(Budgets, "ci", 1); n != 0 || s.Readings(Budgets, 0)[0].Callers != 1 {
		t.Errorf("a deleted budget admitted %d requests, and left %+v", n, s.Readings(Budgets, 0))
	}
}

func TestStatuses(t *testing.T) {
	s := NewStatuses(StatusRange{404, 404}, StatusRange{300, 301}, StatusRange{200, 299})
	if s.String() != "2xx, 300, 301, 404" || len(s) != 2 || !s.Has(101) || s.Has(302) || NewStatuses(StatusRange{200, 200}).Has(101) {
		t.Errorf("got %v", []StatusRange(s))
	}
}
