package cluster

import (
	"context"
	"regexp"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// wrongClock sets the third node's clock forward by ahead.
func wrongClock(ahead time.Duration) nodetest.Option {
	return func(cfg *nodetest.Config) {
		if cfg.ID == "n3" {
			cfg.Clock = func() time.Time { return time.Now().Add(ahead) }
		}
	}
}

// TestLeaderAhead checks that a leader whose clock is two hours fast ends no window early and logs a warning.
func TestLeaderAhead(t *testing.T) {
	t.Parallel()
	var log e2e.LogBuffer
	c := nodetest.Start(t, 3, wrongClock(2*time.Hour), func(cfg *nodetest.Config) {
		if cfg.ID == "n3" {
			cfg.Logger = log.Logger()
		}
	})
	c.Deploy(e2e.QuotaSpec([][2]int{{100, 3600}}, nil))
	var got e2e.Tally
	for !got.Exhausted.Load() {
		got.Take(c.Nodes[0].Cluster().Take, e2e.QuotaEndpoint)
	}
	ends := c.Nodes[0].Store().Readings("d", 0)[0].WindowEnds
	lead(t, c, c.Nodes[2])
	for range 10 {
		for _, n := range c.Nodes {
			got.Take(n.Cluster().Take, e2e.QuotaEndpoint)
		}
	}
	if n := got.Admitted.Load(); n != 100 {
		t.Errorf("admitted %d of a limit of 100", n)
	}
	if after := c.Nodes[0].Store().Readings("d", 0)[0].WindowEnds; after != ends {
		t.Errorf("the window ends at %d, by the leader with the wrong clock at %d", ends, after)
	}
	poll.Until(t, "it warns", func() error {
		return poll.Contains(log.String(), "this node's clock is far from the other voters'")
	})
	c.Digest()
}

// TestLeaderBehind checks that one-second windows still end when the leader's clock is two hours slow.
func TestLeaderBehind(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3, wrongClock(-2*time.Hour))
	c.Deploy(e2e.QuotaSpec([][2]int{{3, 1}}, nil))
	lead(t, c, c.Nodes[2])
	// Two more windows than the old leader may have started.
	for range 4 {
		poll.Until(t, "a window ends", func() error {
			v, err := c.Nodes[0].Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint})
			return poll.That(err == nil && v.Admitted, err, v)
		})
		poll.Until(t, "the window is used up", func() error {
			v, err := c.Nodes[0].Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint})
			return poll.That(err == nil && !v.Admitted, err, v)
		})
	}
	c.Digest()
}

// lead makes a node the leader.
func lead(t *testing.T, c *nodetest.Cluster, n *nodetest.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Timeout)
	defer cancel()
	poll.Until(t, n.ID+" leads", func() error {
		err := c.Leader().Cluster().Transfer(ctx, n.ID)
		return poll.That(err == nil && c.Leader() == n, err)
	})
}

// TestTimeStandsStill corrects a single node's clock that was a year fast. Cluster time then freezes, and the
// leader reports for how long.
func TestTimeStandsStill(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) {
		cfg.Clock = func() time.Time { return time.Now().Add(year) }
	})
	n := c.Nodes[0]
	c.Deploy(e2e.QuotaSpec([][2]int{{3, 1}}, nil))
	if behind := n.Store().TimeBehind(); behind != 0 {
		t.Errorf("time stops for %v on the clock that it follows", behind)
	}
	n.Stop()
	n.Config().Clock = time.Now
	n.Start()
	n.WaitReady()
	if behind := n.Store().TimeBehind(); behind < year-time.Hour || behind > year+time.Hour {
		t.Errorf("time stops for %v", behind)
	}
	// 3.1e+07 seconds
	if text := e2e.Call(t, e2e.Client, "GET", n.AdminAddr(), "/metrics", "").Body; !regexp.MustCompile(`(?m)^tollgate_cluster_time_behind_seconds 3\.1\d*e\+07$`).MatchString(text) {
		t.Errorf("no metric says so:\n%s", text)
	}
}
