package cluster

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestLeaderKilled kills the leader under load. The cluster must never exceed the limit or admit after a 20004.
// It may only lose the dead node's in-flight requests and leases (guarantee 2 in docs/concepts/guarantees.md), which are at
// most half of its share in a round.
func TestLeaderKilled(t *testing.T) {
	t.Parallel()
	const limit, clients = 3000, 48
	c := nodetest.Start(t, 3)
	c.Deploy(e2e.QuotaSpec([][2]int{{limit, 3600}}, [][2]int{{limit + 500, 3600}}))
	got := killLeader(c, clients, limit)
	admitted := got.Admitted.Load()
	if admitted > limit || got.Late.Load() > 0 {
		t.Errorf("admitted %d of a limit of %d, %d of them begun after a 20004", admitted, limit, got.Late.Load())
	}
	t.Logf("admitted %d of %d", admitted, limit)
	if most := int64(limit/3 + clients/3); admitted < limit-most {
		t.Errorf("admitted %d of a limit of %d: more is lost than the dead leader's node can have held", admitted, limit)
	}
}

// killLeader kills the leader halfway through the limit, lets the others use the rest, and restarts it.
func killLeader(c *nodetest.Cluster, clients, limit int) *e2e.Tally {
	leader := c.Leader()
	var got e2e.Tally
	var wg sync.WaitGroup
	half, once := make(chan struct{}), sync.Once{}
	for i := range clients {
		nd := c.Nodes[i%3]
		cl := nd.Cluster() // nd has no cluster once it is killed
		wg.Go(func() {
			for !got.Exhausted.Load() {
				before := got.Undecided.Load()
				got.Take(cl.Take, e2e.QuotaEndpoint)
				if nd == leader && got.Undecided.Load() > before {
					return // the node is dead
				}
				if got.Admitted.Load() > int64(limit/2) {
					once.Do(func() { close(half) })
				}
			}
		})
	}
	<-half
	leader.Kill()
	c.Leader()
	wg.Wait()
	leader.Start()
	leader.WaitReady()
	c.Digest()
	return &got
}

// TestLeaderKilledStrictly checks that without leases, only the dead leader's in-flight requests can be lost.
func TestLeaderKilledStrictly(t *testing.T) {
	t.Parallel()
	const limit, clients = 3000, 48
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.MinLease = quota.MaxMinLease })
	c.Deploy(e2e.QuotaSpec([][2]int{{limit, 3600}}, [][2]int{{limit + 500, 3600}}))
	got := killLeader(c, clients, limit)
	admitted := got.Admitted.Load()
	if admitted > limit || got.Late.Load() > 0 {
		t.Errorf("admitted %d of a limit of %d, %d of them begun after a 20004", admitted, limit, got.Late.Load())
	}
	if inFlight := int64(clients / 3); admitted < limit-inFlight {
		t.Errorf("admitted %d of a limit of %d: more than the %d requests in flight at the dead leader are lost", admitted, limit, inFlight)
	}
}

// TestMinorityDecidesNothing checks that a partitioned node returns neither 200 nor 20004, and recovers when it
// rejoins.
func TestMinorityDecidesNothing(t *testing.T) {
	t.Parallel()
	// Requests at the other nodes must not time out, or they would hold a unit until it is refunded.
	c := nodetest.Start(t, 3, wait(5*time.Second))
	c.Deploy(e2e.QuotaSpec([][2]int{{5, 3600}}, nil))
	cut := c.Leader()
	cut.Isolate()
	var calls sync.WaitGroup
	for range 3 {
		calls.Go(func() {
			if v, err := cut.Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint}); err == nil {
				t.Errorf("the partitioned node still decided a request: %+v", v)
			}
		})
	}
	calls.Wait()
	poll.Until(t, "the others have a leader", func() error {
		return poll.That(!slices.ContainsFunc(c.Nodes, func(n *nodetest.Node) bool {
			leader, _ := n.Store().Leader()
			return n != cut && (leader == "" || leader == cut.ID)
		}))
	})
	var others e2e.Tally
	for _, n := range c.Nodes {
		for n != cut && others.Admitted.Load() < 2 {
			others.Take(n.Cluster().Take, e2e.QuotaEndpoint)
		}
	}
	cut.Rejoin()
	var got e2e.Tally
	poll.Until(t, "the node decides again", func() error {
		got.Take(cut.Cluster().Take, e2e.QuotaEndpoint)
		return poll.That(got.Exhausted.Load())
	})
	// The others admitted two requests and this node three. Those that timed out were refunded.
	if n := got.Admitted.Load(); n != 3 {
		t.Errorf("admitted %d, want the 3 that were left of 5", n)
	}
	c.Digest()
}

// TestServesWithoutLeader checks that a leaderless node still accepts connections and serves APIs without
// quotas.
func TestServesWithoutLeader(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2)
	c.Deploy(`{"swagger":"2.0","info":{"title":"free","version":"1"},"basePath":"/free","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"here"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"}}}}`)
	left := c.Nodes[1]
	c.Nodes[0].Kill()
	poll.Until(t, "it knows no leader", func() error {
		leader, _ := left.Store().Leader()
		return poll.That(leader == "" && readyz(t, left).Status == 503, leader)
	})
	if r := e2e.Call(t, e2e.Client, "GET", left.ProxyAddr(), "/free/x", ""); r.Status != 200 || r.Body != "here" {
		t.Errorf("without a leader, a new client gets %v", r)
	}
}

// TestWholeClusterRestarts checks that counters, drafts and deploys survive a restart of all nodes.
func TestWholeClusterRestarts(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Deploy(e2e.QuotaSpec([][2]int{{100, 3600}}, nil))
	var first e2e.Tally
	e2e.Load(c, 12, 60, e2e.QuotaEndpoint, &first)
	c.Settled("d")
	c.Raised()
	before := c.Digest()
	domains := c.Nodes[0].Store().APIs()
	for _, n := range c.Nodes {
		n.Kill()
	}
	c.StartAll()
	if after := c.Digest(); after != before {
		t.Errorf("digest %x after the restart, %x before", after, before)
	}
	if got := c.Nodes[2].Store().APIs(); len(got) != 1 || *got[0].DeployedRevision != *domains[0].DeployedRevision {
		t.Errorf("APIs %+v after the restart, %+v before", got, domains)
	}
	var second e2e.Tally
	e2e.Load(c, 12, 120, e2e.QuotaEndpoint, &second)
	if sum := first.Admitted.Load() + second.Admitted.Load(); sum != 100 {
		t.Errorf("admitted %d before and %d after the restart, want 100 together", first.Admitted.Load(), second.Admitted.Load())
	}
}

// TestSnapshotRestore checks that a node that fell too far behind catches up from a snapshot.
func TestSnapshotRestore(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Deploy(e2e.QuotaSpec([][2]int{{1000, 3600}}, [][2]int{{500, 60}}))
	var got e2e.Tally
	e2e.Load(c, 12, 240, e2e.QuotaEndpoint, &got)
	c.Settled("d")
	c.Raised()
	want := c.Digest()
	for _, n := range c.Nodes {
		if err := n.Store().Snapshot(); err != nil {
			t.Fatal(err)
		}
	}
	// A node reads a snapshot when it starts, and sends one to a new node.
	c.Nodes[1].Kill()
	c.Nodes[1].Start()
	c.Nodes[1].WaitReady()
	if sum := c.Digest(); sum != want {
		t.Errorf("digest %x after a start from the snapshot, %x before", sum, want)
	}
}

// wait sets QuotaWait.
func wait(d time.Duration) nodetest.Option {
	return func(cfg *nodetest.Config) { cfg.QuotaWait = d }
}

// TestMembership checks that every node, including the leader, can leave and rejoin.
func TestMembership(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Deploy(e2e.QuotaSpec([][2]int{{100, 3600}}, nil))
	ctx, cancel := context.WithTimeout(context.Background(), nodetest.Timeout)
	defer cancel()
	leaver := c.Leader()
	var via *nodetest.Node
	for _, n := range c.Nodes {
		if n != leaver {
			via = n
		}
	}
	// The leave is rejected if the third node is too busy to respond, so retry.
	poll.Until(t, "the leader leaves", func() error {
		err := via.Cluster().Leave(ctx, leaver.ID)
		if err != nil && !strings.Contains(err.Error(), "bring the others back first") {
			t.Fatalf("the leader leaving: %v", err)
		}
		return err
	})
	poll.Until(t, "the node that left is not ready", func() error { return poll.That(!leaver.Ready()) })
	if _, err := leaver.Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint}); err == nil {
		t.Error("a node that left decides requests")
	}
	if v, err := via.Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint}); err != nil || !v.Admitted {
		t.Errorf("the others decide: %+v, %v", v, err)
	}
	// After a restart with the same command line, the node returns.
	leaver.Stop()
	leaver.Start()
	if leaver == c.Nodes[0] { // the first node was started with --bootstrap, not with --join
		poll.Until(t, "it returns", func() error { // a busy node may not identify itself in time
			err := via.Cluster().Join(ctx, leaver.Self())
			if err != nil {
				t.Log(err)
			}
			return err
		})
	}
	leaver.WaitReady()
	c.Digest()
	var servers store.Servers
	poll.Until(t, "three voters", func() error {
		servers = leaver.Store().Servers()
		return poll.That(len(servers.List) == 3 && servers.Find(leaver.ID).Voter, servers)
	})
}
