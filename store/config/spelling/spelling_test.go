package spelling

import "testing"

func TestDistance(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want int
	}{
		{"", "", 0}, {"paths", "paths", 0}, {"", "abc", 3}, {"abc", "", 3},
		{"pahts", "paths", 1}, {"path", "paths", 1}, {"pathes", "paths", 1}, {"oaths", "paths", 1},
		{"ab", "ba", 1}, {"abcd", "badc", 2}, {"kitten", "sitting", 3},
	} {
		if got := Distance(c.a, c.b); got != c.want {
			t.Errorf("%s, %s: %d, want %d", c.a, c.b, got, c.want)
		}
	}
}
