package quota

import "testing"

// TestUnrecorded checks that a window is pending from its end until its record, however it ends.
func TestUnrecorded(t *testing.T) {
	for _, limit := range []Limit{hourly(Limit{Max: 5}), hourly(Limit{Max: 5, By: ByConsumer, MaxCallers: 9})} {
		for _, how := range []string{"expires", "reset", "removed"} {
			d := recordDesk(t, limit)
			one, rule := take(1), d.Rules("d")[0]
			one.Items = []Item{{ID: ID{Rule: rule.ID}}}
			if limit.By != ByAll {
				one.Items[0].ID.Caller = DigestOf(rule.Seed, []byte("kim"))
			}
			d.decides(one)
			now := d.Now()
			pending := func(caller string, selected bool) bool {
				return d.Unrecorded("d", []byte(caller), now, func(LimitName, int64) bool { return selected })
			}
			if pending("", true) {
				t.Errorf("by %q: a running window is pending", limit.By)
			}
			switch how {
			case "expires":
				now += 3600_000
			case "reset":
				_ = d.Reset(Target{Domain: "d", Name: limit.Name(), Caller: one.Items[0].ID.Caller})
			case "removed":
				d.SetLimits("d", nil, "")
			}
			if got, want := [...]bool{pending("", true), pending("kim", true), pending("lee", true), pending("", false)}, [...]bool{true, limit.By != ByAll, false, false}; got != want {
				t.Errorf("by %q, %s: pending for all, kim, lee and another month: %v, want %v", limit.By, how, got, want)
			}
			if d.wants(how, append(d.records(0), d.records(3620)...), "1+0"); pending("", true) {
				t.Errorf("by %q, %s: a recorded window is pending", limit.By, how)
			}
		}
	}
}
