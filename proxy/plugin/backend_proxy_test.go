package plugin

import "testing"

type counted int

func (c *counted) Inc()          { *c++ }
func (c *counted) Add(n float64) { *c += counted(n) }

// TestRetriesAreBounded: a fifth of the requests in flight may be retries, and three are always
// allowed.
func TestRetriesAreBounded(t *testing.T) {
	t.Parallel()
	for inFlight, want := range map[int64]int{1: 3, 15: 3, 20: 4, 100: 20} {
		var rejected counted
		r := &Retries{InFlight: func() int64 { return inFlight }, Rejected: &rejected}
		n := 0
		for r.enter() {
			n++
		}
		if n != want || rejected != 1 {
			t.Errorf("%d retries of %d requests in flight, %d rejected; want %d and 1", n, inFlight, rejected, want)
		}
		r.leave()
		if !r.enter() {
			t.Errorf("of %d in flight: none enters when one has left", inFlight)
		}
	}
}
