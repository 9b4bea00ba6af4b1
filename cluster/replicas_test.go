package cluster

import (
	"net"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store"
)

// TestClocksOfAMajority checks that a survey has no quorum without a majority's clocks. A leader that is
// partitioned at the start of its term must not stamp entries with its own clock.
func TestClocksOfAMajority(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	if survey := c.cfg.PeerClient.Clocks(c.store.Servers().List, time.Now()); !survey.Agrees() {
		t.Errorf("alone: %v", survey)
	}
	dead, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dead.Close()
	// The change cannot commit without the new voter, but it takes effect immediately.
	_ = c.store.Add(store.Server{ID: "n2", Address: dead.Addr().String(), Voter: true}, 0)
	if survey := c.cfg.PeerClient.Clocks(c.store.Servers().List, time.Now()); survey.HasQuorum() {
		t.Errorf("with one clock of two: %v", survey)
	}
}
