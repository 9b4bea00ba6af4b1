package http1

import (
	"context"
	"testing"
)

// TestTunnelBehindStop: after the time for a shutdown is over, a new tunnel is refused, and the
// shutdown does not wait for this tunnel.
func TestTunnelBehindStop(t *testing.T) {
	over, cancel := context.WithCancel(t.Context())
	cancel()
	var all tunnels
	if early := new(tunnel); !all.add(early) {
		t.Fatal("the first one is refused")
	} else {
		all.remove(early)
	}
	all.mu.Lock()
	all.closed = true // wait sets this if ctx ends first
	all.mu.Unlock()
	if all.add(new(tunnel)) {
		t.Error("one that comes later is let in")
	}
	if err := all.wait(over); err != nil && err != context.Canceled {
		t.Error(err)
	}
}
