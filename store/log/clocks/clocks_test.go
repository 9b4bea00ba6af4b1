package clocks

import "testing"

const (
	second = 1000
	hour   = 3600 * second
)

// TestStart checks the time at which a term begins. The right time is 0, and the first clock is the leader's.
func TestStart(t *testing.T) {
	const logTime = -10 * second
	for name, c := range map[string]struct {
		survey Survey
		want   int64
	}{
		"alone":                        {Survey{1, []int64{0}}, 0},
		"all agree":                    {Survey{3, []int64{3, 0, -900}}, 3},
		"the leader is ahead":          {Survey{3, []int64{hour, 0, 20}}, 20},
		"the leader is behind":         {Survey{3, []int64{-hour, 0, 20}}, 0},
		"a follower is ahead":          {Survey{3, []int64{0, hour, 5}}, 0},
		"a follower is behind":         {Survey{3, []int64{0, -hour, 5}}, 0},
		"of two, the leader is ahead":  {Survey{3, []int64{hour, 0}}, 0},
		"of two, the leader is behind": {Survey{3, []int64{-hour, 0}}, logTime},
		"of two, the other is ahead":   {Survey{3, []int64{0, hour}}, 0},
		"of two, the other is behind":  {Survey{3, []int64{0, -hour}}, logTime},
		"two of five agree":            {Survey{5, []int64{0, -hour, -hour}}, logTime},
		"all five differ":              {Survey{5, []int64{0, hour, -hour, 2 * second, 4 * second}}, 2 * second},
		"a majority is behind the log": {Survey{3, []int64{0, -hour, -hour}}, -hour},
	} {
		if got := c.survey.Start(c.survey.Clocks[0], logTime); got != c.want {
			t.Errorf("%s: the term starts at %d, want %d", name, got, c.want)
		}
	}
}

// TestReview checks the verdict on a timestamp of 0.
func TestReview(t *testing.T) {
	for name, c := range map[string]struct {
		clocks []int64
		want   Verdict
	}{
		"no response":           {nil, Unconfirmed},
		"one later clock":       {[]int64{hour}, Unconfirmed},
		"later clocks disagree": {[]int64{hour, 2 * hour}, Unconfirmed},
		"a majority is later":   {[]int64{hour, 0, hour + 5}, Late},
		"a majority is close":   {[]int64{1500, 1600}, Confirmed},
		"a majority is earlier": {[]int64{-hour, -hour}, Unconfirmed},
	} {
		if got := (Survey{3, c.clocks}).Review(0); got != c.want {
			t.Errorf("%s: verdict %d, want %d", name, got, c.want)
		}
	}
}
