package cluster

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// awaitSpending waits until the only limit of the API ai has counted exactly that much, with nothing open or lost.
func awaitSpending(t *testing.T, n *nodetest.Node, want uint64) {
	t.Helper()
	type count struct{ used, leased, reserved, lost uint64 }

	poll.Until(t, "the settled spending", func() error {
		r := n.Store().Readings("ai", 0)[0]
		return poll.Equal(count{r.Used, r.Leased, r.Reserved, r.Lost}, count{used: want})
	})
}

func TestStopOfTheWholeClusterLosesNothing(t *testing.T) {
	t.Parallel()
	const requests = 4

	p := e2e.NewChatProvider(t)
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(p.API(`"limits":"$50/24h",`, "", ""))
	busy := c.Nodes[0]
	key := e2e.NewKey(t, busy, "ai", "kim")

	var clients sync.WaitGroup
	for range requests {
		clients.Go(func() { e2e.Chat{Model: "plain", Steps: "hold"}.Want(t, busy, key, 200, "usage") })
	}
	p.AwaitHeld(t, requests)

	// The idle nodes exit first, and take the quorum with them.
	c.Nodes[1].Stop()
	c.Nodes[2].Stop()
	close(p.Release)
	clients.Wait()
	busy.Stop()

	// A start without a quorum must keep what was saved.
	busy.Start()
	busy.Stop()

	c.StartAll()
	awaitSpending(t, busy, requests*e2e.ChatCost)

	busy.Stop()
	busy.Start()
	busy.WaitReady()
	awaitSpending(t, busy, requests*e2e.ChatCost)
}

func TestShortDrainTimeoutLosesNothing(t *testing.T) {
	t.Parallel()
	p := e2e.NewChatProvider(t)
	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) { cfg.DrainTimeout = time.Millisecond })
	c.Raised()
	c.Deploy(p.API(`"limits":"$50/24h",`, "", ""))
	busy := c.Nodes[0]
	key := e2e.NewKey(t, busy, "ai", "kim")

	defer e2e.Chat{Model: "plain", Steps: "text hold", Stream: true}.Begin(t, p, busy, key)()
	c.Nodes[1].Stop()
	busy.Stop()

	c.StartAll()
	awaitSpending(t, busy, e2e.ChatEstimate)
}

func TestLeasesAreReturnedBeforeTheQuorumEnds(t *testing.T) {
	// Not parallel, because the recall has only 400 ms.
	const limit = 300

	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(e2e.QuotaSpec([][2]int{{limit, 86400}}, nil))
	holder, others := c.Nodes[0], c.Nodes[1:]

	var got e2e.Tally
	for range 60 {
		got.Take(holder.Cluster().Take, e2e.QuotaEndpoint)
	}

	var stops sync.WaitGroup
	for _, n := range others {
		stops.Go(n.Stop)
	}
	stops.Wait()
	holder.Stop()

	for _, n := range others {
		n.Start()
	}
	others[0].WaitReady()
	for range limit {
		got.Take(others[0].Cluster().Take, e2e.QuotaEndpoint)
	}
	if admitted := got.Admitted.Load(); admitted != limit {
		t.Errorf("admitted %d requests, want %d", admitted, limit)
	}
}

func TestSilenceCountsFromTheElectionInAnIdleCluster(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(e2e.QuotaSpec([][2]int{{10, 86400}}, nil))

	old := c.Leader()
	request := quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint, Units: 5, Reserve: true}
	if v, err := old.Cluster().Take(&request); err != nil || !v.Admitted {
		t.Fatalf("the reservation failed: %+v, %v", v, err)
	}
	c.Digest()
	old.Isolate()
	killed := time.Now().UnixMilli()
	old.Kill()

	replica := c.Leader().Store()
	elected := time.Now().UnixMilli()
	poll.Until(t, "the term's first command to restart the count", func() error {
		return poll.Equal(len(replica.AllLosses(killed+quota.SilenceMillis+50)), 0)
	})

	restartBy := max(killed+quota.SilenceMillis-1000, elected+3000) // an election can take several rounds
	if len(replica.AllLosses(restartBy+quota.SilenceMillis)) == 0 {
		t.Error("the count restarted only when the old leader's time was already up")
	}
}

func TestLeaderStopsInTimeWithoutASuccessor(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) {
		cfg.DrainTimeout = time.Millisecond
		cfg.ElectionTimeout = 20 * time.Second
	})
	c.Raised()
	leader, follower := c.Nodes[0], c.Nodes[1]

	// The follower has responded recently, but will never catch up with the leader's last entry.
	follower.Stop()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := leader.Store().Apply(ctx, store.Command{Kind: store.KindCheckpoint}); err == nil {
		t.Fatal("the leader committed an entry without a quorum")
	}

	if err := leader.Close(t.Context()); err != nil {
		t.Errorf("the stop failed: %v", err)
	}
}
