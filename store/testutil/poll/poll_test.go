package poll

import (
	"fmt"
	"testing"
	"testing/synctest"
)

// recorder records a test's failure.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestUntil(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{TB: t}
		calls := 0
		count := func() error {
			calls++
			return Equal(calls, 3)
		}

		Until(r, "the count is 3", count)
		if calls != 3 || r.failure != "" {
			t.Fatalf("got %d calls and the failure %q, want 3 and none", calls, r.failure)
		}

		Until(r, "the count is 3 again", count)
		want := fmt.Sprintf("timed out after 3m0s waiting until the count is 3 again: got %d, want 3", calls)
		if r.failure != want {
			t.Errorf("got %q, want %q", r.failure, want)
		}
	})
}

func TestChecks(t *testing.T) {
	for want, c := range map[string]struct{ met, unmet error }{
		`got "", want "a"`:            {Equal("a", "a"), Equal("", "a")},
		"got 1, want at least 2":      {AtLeast(2, 2), AtLeast(1, 2)},
		"got 2, want more than 2":     {Above(3, 2), Above(2, 2)},
		"\"d\" is missing from:\nabc": {Contains("abc", "b"), Contains("abc", "d")},
		`got 503, "busy"`:             {That(true, 200), That(false, 503, []byte("busy"))},
		"got false":                   {That(true), That(false)},
	} {
		if c.met != nil || fmt.Sprint(c.unmet) != want {
			t.Errorf("got %v and %q, want nil and %q", c.met, c.unmet, want)
		}
	}
}
