package config

import "testing"

// TestModelWeight checks that an exact name beats a pattern, and a longer pattern beats a shorter one.
func TestModelWeight(t *testing.T) {
	t.Parallel()
	weights := map[string]Decimal{"large*": 10 * One, "large-mini": 2 * One, "*-free": 0, "a*b*c": 3 * One, "*": One / 2}
	c := &UsageCost{ModelWeights: weights}
	for model, want := range map[string]Decimal{
		"large": 10 * One, "large-5": 10 * One, "large-mini": 2 * One, "x-free": 0, "abc": 3 * One, "a-b-b-c": 3 * One, "ac": One / 2, "abcd": One / 2,
		"": One / 2, "Large": One / 2, "large-free": 10 * One, // the larger weight breaks a tie
	} {
		if got := c.ModelWeight(model); got != want {
			t.Errorf("%q: %v, want %v", model, got, want)
		}
	}
	if top := c.TopWeight(); top != 10*One {
		t.Errorf("the largest weight is %v", top)
	}
	delete(weights, "*")
	if got := c.ModelWeight("other"); got != One {
		t.Errorf("without a match: %v", got)
	}
	for _, weights := range []map[string]Decimal{{"small": One / 2}, {"*": One}} {
		if top := (&UsageCost{ModelWeights: weights}).TopWeight(); top != One {
			t.Errorf("%v: the largest weight is %v", weights, top)
		}
	}
}
