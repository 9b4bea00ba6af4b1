package quota

import "testing"

// TestCarry checks that a caller's usage of one limit is added to its usage of another, whose window then ends
// with the first one's. Leased units count as used.
func TestCarry(t *testing.T) {
	limit := Limit{Max: 10, ResetSeconds: 60, By: ByConsumer, MaxCallers: 100}
	f := strictFixture(t, limit)
	f.Upgrade(VersionCommonLeases)
	other := limit
	other.Plans = []Plan{{Name: "pro", Max: 8}}
	f.SetLimits("p", []Limit{other}, "")
	rule := map[string]Rule{"d": f.Rules("d")[0], "p": f.Rules("p")[0]}
	use := func(key, callerID string, n uint32) Decision {
		one := take(n)
		one.Items = []Item{{ID: ID{rule[key].ID, DigestOf(rule[key].Seed, []byte(callerID))}}}
		if key == "p" {
			one.Items[0].LimitValue = other.PlanLimit("pro")
		}
		return f.applyTake(one)
	}
	read := func(key, callerID string) Reading {
		return f.Callers(key, 0, func(By) []byte { return []byte(callerID) })[0]
	}
	use("d", "kim", 4)
	f.Advance(f.Now() + 20_000)
	use("p", "p-kim", 1)
	f.Carry("d", limit.Name(), "p", limit.Name(), []Carried{{"kim", "p-kim", "pro"}, {"nobody", "nobody", ""}})
	from, to := read("d", "kim"), read("p", "p-kim")
	if to.Used != 5 || to.WindowMax != 8 || to.WindowEnds != from.WindowEnds || from.Used != 4 {
		t.Fatalf("%+v was carried over to %+v", from, to)
	}
	if got := use("p", "p-kim", 9); got.Admitted != 3 || got.Decided != 9 {
		t.Errorf("afterwards, %+v", got)
	}
	if r := read("p", "nobody"); r.Used != 0 || r.WindowEnds != 0 {
		t.Errorf("a caller without requests has %+v", r)
	}
	f.Carry("d", limit.Name(), "p", LimitName{By: ByConsumer}, []Carried{{"kim", "p-kim", ""}}) // no such limit
	f.Advance(from.WindowEnds)
	if got := use("p", "p-kim", 9); got.Admitted != 8 {
		t.Errorf("in the next window, %+v", got)
	}
}
