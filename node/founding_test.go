package node_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest"
)

// wipe empties the data directory of a stopped node.
func wipe(t *testing.T, n *nodetest.Node) {
	t.Helper()
	if err := os.RemoveAll(n.Config().DataDir); err != nil {
		t.Fatal(err)
	}
}

// readyz returns the response of /readyz.
func readyz(t *testing.T, n *nodetest.Node) reply {
	t.Helper()
	return api(t, n, "GET", "/readyz", "")
}

// TestWipedFounder: the first node has lost its disk and starts with its old command line. It
// creates no second cluster, because the others still dial it. It names their cluster.
func TestWipedFounder(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	founder := c.Nodes[0]
	id := founder.Store().ClusterID()
	founder.Stop()
	wipe(t, founder)
	founder.Config().FoundingWait = 10 * time.Second // the others are as busy as this machine
	founder.Start()
	select {
	case <-founder.Done():
	case <-time.After(nodetest.Timeout):
		t.Fatal("it goes on")
	}
	if err := founder.Err(); err == nil || !strings.Contains(err.Error(), "cluster "+id) || !strings.Contains(err.Error(), "--join") {
		t.Errorf("it ends with %v", err)
	}
	if founder.Store().ClusterID() != "" || founder.Ready() {
		t.Error("it belongs to a cluster")
	}
}

// TestFounderIsClaimed: a node has created a cluster before it could hear the others. When it hears
// them, it serves no clients.
func TestFounderIsClaimed(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	founder := c.Nodes[0]
	id := founder.Store().ClusterID()
	founder.Stop()
	wipe(t, founder)
	founder.Isolate()
	founder.Start()
	founder.WaitReady() // nobody has claimed it yet
	founder.Rejoin()
	nodetest.Eventually(t, "it is not ready, and says why", func() bool {
		r := readyz(t, founder)
		return r.status == 503 && strings.Contains(r.body, "cluster "+id)
	})
	nodetest.Eventually(t, "it refuses clients", func() bool { return refusesClients(founder.ProxyAddr()) })
	// Claims have no effect on a cluster with several members, even while its leader changes.
	nodetest.Eventually(t, "a member of the cluster is ready", func() bool {
		r := readyz(t, c.Nodes[1])
		if r.status != 200 && !strings.Contains(r.body, "member: ok") {
			t.Fatalf("%s: %v", c.Nodes[1].ID, r)
		}
		return r.status == 200
	})
}

// TestFoundTogether: nodes with the same command line, which names all of them, create one cluster,
// whatever their order. Until the last one is there, nobody creates it.
func TestFoundTogether(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 0)
	var urls []string
	for range 3 {
		n := c.Add(func(cfg *nodetest.Config) { cfg.Bootstrap, cfg.FoundingWait = true, 50*time.Millisecond })
		urls = append(urls, "http://"+n.Config().Admin)
	}
	for _, n := range c.Nodes {
		n.Config().Join = urls
	}
	c.Nodes[2].Start()
	c.Nodes[0].Start()
	for range 20 {
		time.Sleep(20 * time.Millisecond) // some time for what must not happen
		if c.Nodes[0].Store().ClusterID() != "" || c.Nodes[2].Store().ClusterID() != "" {
			t.Fatal("a cluster was founded while a node was missing")
		}
	}
	c.Nodes[1].Start()
	for _, n := range c.Nodes {
		n.WaitReady()
	}
	id := c.Nodes[0].Store().ClusterID()
	for _, n := range c.Nodes {
		if got := n.Store().ClusterID(); got != id {
			t.Errorf("%s belongs to %s, want %s", n.ID, got, id)
		}
		nodetest.Eventually(t, n.ID+" knows three members", func() bool { return len(n.Store().Servers().List) == 3 })
	}
	// An empty node with the same command line returns to its cluster.
	last := c.Nodes[0]
	last.Stop()
	wipe(t, last)
	last.Start()
	last.WaitReady()
	if got := last.Store().ClusterID(); got != id {
		t.Errorf("it belongs to %s, want %s", got, id)
	}
}

// TestMoved: the cluster finds a follower that returns with new addresses.
func TestMoved(t *testing.T) {
	t.Parallel()
	for name, option := range map[string]nodetest.Option{"plain": func(*nodetest.Config) {}, "secured": secured(t)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := nodetest.Start(t, 3, option)
			var moved *nodetest.Node
			for _, n := range c.Nodes[1:] {
				if n != c.Leader() {
					moved = n
				}
			}
			moved.Stop()
			moved.Move()
			begin := time.Now()
			moved.Start()
			moved.WaitReady()
			t.Logf("ready after %v", time.Since(begin))
			nodetest.Eventually(t, "all know where it is", func() bool {
				for _, n := range c.Nodes {
					s := n.Store().Servers().Find(moved.ID)
					if s == nil || s.Address != moved.ClusterAddr() || !s.Voter || n.Store().Members()[moved.ID].AdminAddress != moved.AdminAddr() {
						return false
					}
				}
				return true
			})
			c.Digest()
		})
	}
}

// TestAllMoved: if all nodes return with new addresses, they find each other through --join.
func TestAllMoved(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Deploy(swagger("d", "D", "ok", ""))
	for _, n := range c.Nodes {
		n.Stop()
	}
	var urls []string
	for _, n := range c.Nodes {
		n.Move()
		urls = append(urls, "http://"+n.Config().Admin)
	}
	c.Nodes[0].Config().Join = nil // the first node never had --join
	for _, n := range c.Nodes[1:] {
		n.Config().Join = urls[:1]
	}
	begin := time.Now()
	for _, n := range c.Nodes {
		n.Start()
	}
	for _, n := range c.Nodes {
		n.WaitReady()
	}
	t.Logf("ready after %v", time.Since(begin))
	nodetest.Eventually(t, "the membership has the addresses", func() bool {
		for _, n := range c.Nodes {
			if s := c.Nodes[0].Store().Servers().Find(n.ID); s == nil || s.Address != n.ClusterAddr() {
				return false
			}
		}
		return true
	})
	if r := call(t, web, "GET", c.Nodes[2].ProxyAddr(), "/d/x", ""); r.status != 200 {
		t.Error(r)
	}
}

// TestCopiedDirectory: the cluster refuses a copy of a member that runs beside it. The copy says
// why.
func TestCopiedDirectory(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	original := c.Nodes[2]
	original.Stop()
	dir := t.TempDir() + "/copy"
	if err := os.CopyFS(dir, os.DirFS(original.Config().DataDir)); err != nil {
		t.Fatal(err)
	}
	original.Start()
	original.WaitReady()
	twin := nodetest.Start(t, 0).Add(func(cfg *nodetest.Config) {
		cfg.ID, cfg.DataDir, cfg.Join = original.ID, dir, original.Config().Join
	})
	twin.Start()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(readyz(t, twin))
		}
	})
	nodetest.Eventually(t, "the copy says why it is not let in", func() bool {
		r := readyz(t, twin)
		return r.status == 503 && strings.Contains(r.body, original.ID+" still answers at "+original.ClusterAddr())
	})
	if s := c.Nodes[0].Store().Servers().Find(original.ID); s.Address != original.ClusterAddr() {
		t.Errorf("the membership has %s at %s", original.ID, s.Address)
	}
	// With another ID, the node refuses the directory.
	cfg := *twin.Config()
	twin.Stop()
	cfg.ID = "n9"
	if n, err := node.Open(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "belongs to node "+original.ID) {
		t.Errorf("as n9: %v", err)
		if n != nil {
			_ = n.Close(t.Context())
		}
	}
}
