package node_test

import (
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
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

	p := newChatProvider(t)
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(p.api(`"limits":"$50/24h",`, "", ""))
	busy := c.Nodes[0]
	key := newKey(t, busy, "ai", "kim")

	var clients sync.WaitGroup
	for range requests {
		clients.Go(func() { chat{model: "plain", steps: "hold"}.wants(t, busy, key, 200, "usage") })
	}
	p.holds(t, requests)

	// The idle nodes exit first, and take the quorum with them.
	c.Nodes[1].Stop()
	c.Nodes[2].Stop()
	close(p.release)
	clients.Wait()
	busy.Stop()

	// A start without a quorum must keep what was saved.
	busy.Start()
	busy.Stop()

	c.StartAll()
	awaitSpending(t, busy, requests*chatCost)

	busy.Stop()
	busy.Start()
	busy.WaitReady()
	awaitSpending(t, busy, requests*chatCost)
}

func TestShortDrainTimeoutLosesNothing(t *testing.T) {
	t.Parallel()
	p := newChatProvider(t)
	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) { cfg.DrainTimeout = time.Millisecond })
	c.Raised()
	c.Deploy(p.api(`"limits":"$50/24h",`, "", ""))
	busy := c.Nodes[0]
	key := newKey(t, busy, "ai", "kim")

	defer chat{model: "plain", steps: "text hold", stream: true}.begin(t, p, busy, key)()
	c.Nodes[1].Stop()
	busy.Stop()

	c.StartAll()
	awaitSpending(t, busy, chatEstimate)
}
