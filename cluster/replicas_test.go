package cluster

import (
	"net"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store"
)

// TestMedianOffset checks the clock offset that a new leader starts its term with.
func TestMedianOffset(t *testing.T) {
	t.Parallel()
	const h, s, ms = time.Hour, time.Second, time.Millisecond
	for _, c := range []struct {
		name  string
		ahead []time.Duration // the other nodes' offsets, and 0 for the leader
		want  time.Duration
	}{
		{"alone", []time.Duration{0}, 0},
		{"all agree", []time.Duration{3 * ms, 0, -900 * ms}, 0},
		{"the leader is far ahead", []time.Duration{-h, 0, -h + 20*ms}, -h + 20*ms},
		{"the leader is far behind", []time.Duration{h, 0, h + 20*ms}, h},
		{"another is far ahead", []time.Duration{h, 0, 5 * ms}, 0},
		{"another is far behind", []time.Duration{-h, 0, 5 * ms}, 0},
		{"one of two, the slower counts", []time.Duration{0, -2 * s}, -2 * s},
		{"one of two, the leader is slower", []time.Duration{0, 2 * s}, 0},
		{"five", []time.Duration{0, h, -h, 2 * s, 3 * s}, 2 * s},
	} {
		if got := medianOffset(c.ahead); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// TestClocksOfAMajority checks that the offset is unknown without a majority's clocks. A leader that is
// partitioned at the start of its term must not stamp entries with its own clock.
func TestClocksOfAMajority(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	if offset, known := c.cfg.PeerClient.ClockOffset(c.store.Servers().List); offset != 0 || !known {
		t.Errorf("alone: %v %v", offset, known)
	}
	dead, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dead.Close()
	// The change cannot commit without the new voter, but it takes effect immediately.
	_ = c.store.Add(store.Server{ID: "n2", Address: dead.Addr().String(), Voter: true}, 0)
	if offset, known := c.cfg.PeerClient.ClockOffset(c.store.Servers().List); known {
		t.Errorf("with one clock of two: %v", offset)
	}
}
