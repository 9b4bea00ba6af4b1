package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// TestSlowComponentUsesSpareTime stops a node whose store is slow, as it is while Raft waits for a paused follower.
func TestSlowComponentUsesSpareTime(t *testing.T) {
	for storeTakes, wantAbandoned := range map[time.Duration]bool{2 * time.Second: false, time.Hour: true} {
		synctest.Test(t, func(t *testing.T) {
			stopsAfter := func(d time.Duration) func(context.Context) error {
				return func(context.Context) error {
					sleep(t.Context(), d)
					return nil
				}
			}
			n := &Node{started: []startedStep{
				{step{name: "listeners", stopWithin: time.Second}, stopsAfter(time.Second)},
				{step{name: "store", stopWithin: time.Second}, stopsAfter(storeTakes)},
			}}

			began := time.Now()
			err := n.Close(t.Context())

			if abandoned := err != nil; abandoned != wantAbandoned {
				t.Errorf("with a store that takes %v, Close returned %v", storeTakes, err)
			}
			if took := time.Since(began); took > StopGrace {
				t.Errorf("with a store that takes %v, Close took %v", storeTakes, took)
			}
		})
	}
}
