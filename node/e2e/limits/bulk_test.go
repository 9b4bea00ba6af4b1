package limits

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
	"github.com/tollgate/tollgate/store/usage"
)

// longTail sends a node requests from callers that never come back, until the returned function is called. That
// function returns the number of admitted requests.
func longTail(n *nodetest.Node, prefix string) (stop func() int64) {
	var sent, admitted atomic.Int64
	var done atomic.Bool
	var wg sync.WaitGroup
	cl := n.Cluster()
	for range 16 {
		wg.Go(func() {
			for !done.Load() {
				if v, err := cl.Take(tailRequest(fmt.Sprint(prefix, sent.Add(1)), 1)); err == nil && v.Admitted {
					admitted.Add(1)
				}
				time.Sleep(5 * time.Millisecond) // paces the load
			}
		})
	}
	return func() int64 {
		done.Store(true)
		wg.Wait()
		return admitted.Load()
	}
}

func tailRequest(caller string, units uint32) *quota.Request {
	return &quota.Request{Owner: "d", Stage: quota.AfterAuth, Units: units, Caller: e2e.Consumer(caller)}
}

// TestBulkLeases checks what a bulk lease costs a caller that its node has never seen: nothing after a graceful stop, and
// four units after a crash. The invoice shows the lost lease without billing it.
func TestBulkLeases(t *testing.T) {
	// Not parallel, because a bulk lease needs 100 requests per second, and its recall has 400 ms.
	const limit = 1200
	c := nodetest.Start(t, 3)
	c.Raised()
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", e2e.NativeAPI("d", fmt.Sprintf(`,"auth":"apiKey","limits":"%d/month by consumer"`, limit))).WantStatus(t, 200)
	leader := c.Leader()
	holder := c.Nodes[(slices.Index(c.Nodes, leader)+1)%3]
	holds := func() bool {
		return strings.Contains(e2e.Admin(t, holder, "GET", "/metrics", "").Body, "\ntollgate_quota_bulk_leases 1\n")
	}
	served := int64(0)
	gets := func(caller string) (units uint32) {
		for cost := uint32(limit - 20); ; cost = 1 {
			v, err := leader.Cluster().Take(tailRequest(caller, cost))
			if err != nil {
				t.Fatal(err)
			}
			if !v.Admitted {
				served += int64(units)
				return units
			}
			units += cost
		}
	}

	stop := longTail(holder, "a")
	poll.Until(t, "a bulk lease", func() error { return poll.That(holds()) })
	served += stop()
	holder.Stop()
	if units := gets("idle1"); units != limit {
		t.Errorf("after a graceful stop, a caller got %d of %d units", units, limit)
	}

	holder.Start()
	holder.WaitReady()
	stop = longTail(holder, "z")
	poll.Until(t, "a bulk lease", func() error { return poll.That(holds()) })
	for _, n := range c.Nodes { // the holder is left without a quorum
		if n != holder {
			n.Stop()
		}
	}
	holder.Stop()
	served += stop()
	c.StartAll()
	leader = c.Leader()
	if leader == holder {
		holder = c.Nodes[(slices.Index(c.Nodes, leader)+1)%3]
	}
	if units := gets("idle0"); units != limit {
		t.Errorf("after a graceful stop of all nodes, a caller got %d of %d units", units, limit)
	}

	stop = longTail(holder, "b")
	poll.Until(t, "a bulk lease", func() error { return poll.That(holds()) })
	holder.Kill()
	served += stop()
	if units := gets("idle2"); units != limit-quota.MaxBulkUnits {
		t.Errorf("after a crash, a caller got %d of %d units", units, limit)
	}

	holder.Config().NoBulkLeases = true
	holder.Start()
	holder.WaitReady()
	var wg sync.WaitGroup
	for i := range 500 {
		wg.Go(func() {
			if v, err := holder.Cluster().Take(tailRequest(fmt.Sprint("c", i), 1)); err != nil || !v.Admitted {
				t.Errorf("got %+v, %v", v, err)
			}
		})
	}
	wg.Wait()
	served += 500
	if holds() {
		t.Error("the node has a bulk lease although they are turned off")
	}

	e2e.Admin(t, leader, "POST", "/v1/domains?deploy=true", e2e.NativeAPI("d", `,"auth":"apiKey"`)).WantStatus(t, 200) // ends the windows
	poll.Until(t, "records for all that was served, and for the lost lease", func() error {
		sums, err := leader.Store().UsageSum(usage.Query{Owner: "d"}, usage.GroupCaller, time.UTC)
		if err != nil {
			t.Fatal(err)
		}
		var units, lost, unknown int64
		for _, g := range sums.Groups {
			units, lost = units+g.Units, lost+g.Lost
			if g.Key == "unknown" && g.Units == 0 {
				unknown = g.Lost
			}
		}
		if units > served+3*16 { // each client may have had a request in the log when its node stopped
			t.Fatalf("%d units are billed, but only %d were served", units, served)
		}
		return poll.That(unknown > 0 && units+lost >= served, unknown, units, lost)
	})
}
