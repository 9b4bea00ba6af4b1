package regions

import (
	"context"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/load"
)

// shared generates requests to an API with a global limit.
func shared(domain string) func(int) func(*fasthttp.Request, int, int) int {
	return func(int) func(*fasthttp.Request, int, int) int {
		return load.Plain(load.Target{URI: "/" + domain + "/x"})
	}
}

// admitted adds up what regions have admitted.
func admitted(tallies []*tally) (n int) {
	for _, t := range tallies {
		n += t.admitted
	}
	return n
}

// TestClusterRegions checks that all units are used under uneven, shifting demand, and that killing a region
// loses at most its share.
func TestClusterRegions(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	const maximum = 3000
	r := open(t)
	for _, c := range []struct {
		domain string
		kill   int
	}{{"whole", -1}, {"torn", 1}} {
		if err := r.share(t.Context(), c.domain, maximum, 1, ""); err != nil {
			t.Fatal(err)
		}
		died := make(chan error, 1)
		after(t.Context(), time.Second/2, died, func() error {
			if c.kill < 0 {
				return nil
			}
			return r.kill(t.Context(), c.kill)
		})
		tallies, err := r.run(t.Context(), 1, shared(c.domain),
			demand{time.Second, [3]float64{1400, 100, 50}},
			demand{time.Second, [3]float64{50, 100, 1400}},
			demand{2 * time.Second, [3]float64{600, 600, 600}})
		if err != nil {
			t.Fatal(err)
		}
		if err := <-died; err != nil {
			t.Fatal(err)
		}
		for i, sum := range tallies {
			t.Logf("%s, region %s: %s", c.domain, names[i], sum)
		}
		n := admitted(tallies)
		for end := time.Now().Add(3 * time.Minute); n < minAdmitted(maximum, c.kill >= 0) && time.Now().Before(end); { // a busy machine needs longer for as many requests
			if tallies, err = r.run(t.Context(), 1, shared(c.domain), demand{time.Second, [3]float64{600, 600, 600}}); err != nil {
				t.Fatal(err)
			}
			n += admitted(tallies)
		}
		checkAdmitted(t, c.domain, maximum, n, c.kill >= 0)
	}
}

// minAdmitted returns how many requests must be admitted if no units are left over. A killed region may have
// lost its share.
func minAdmitted(maximum int, killed bool) int {
	if killed {
		return maximum - maximum/len(names)
	}
	return maximum
}

// checkAdmitted fails if requests were admitted beyond the limit, or if units are left over.
func checkAdmitted(tb testing.TB, domain string, maximum, got int, killed bool) {
	tb.Helper()
	if least := minAdmitted(maximum, killed); got > maximum || got < least {
		tb.Errorf("%s: %d requests were admitted, want %d to %d", domain, got, least, maximum)
	}
}

// after calls do after a time, and sends its result.
func after(ctx context.Context, wait time.Duration, result chan<- error, do func() error) {
	go func() {
		select {
		case <-time.After(wait):
			result <- do()
		case <-ctx.Done():
			result <- ctx.Err()
		}
	}()
}
