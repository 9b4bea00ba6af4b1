// Package nodetest runs real clusters inside a test process. The nodes are wired exactly as in the binary, and
// talk over a loopback network that tests can partition.
package nodetest

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest/midnight"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// Timeout is how long a test waits for a state before it fails. It only guards against hangs and is not a
// performance target.
const Timeout = poll.Timeout

// Cluster is a test cluster.
type Cluster struct {
	t     testing.TB
	net   *network
	Nodes []*Node
}

// Node is a node in a test cluster. Node.Node is nil while it is down.
type Node struct {
	*node.Node
	ID string

	c   *Cluster
	cfg Config
	log *logTail
}

// Config is a node's configuration.
type Config = node.Config

// Option modifies a node's configuration.
type Option func(*Config)

// Start starts a cluster of n nodes and waits until they are ready. When the test ends, it stops them and fails
// the test on any shutdown error. If the test has failed, it prints their logs.
func Start(t testing.TB, n int, opts ...Option) *Cluster {
	t.Helper()
	midnight.Avoid(t, "UTC")

	c := &Cluster{t: t, net: newNetwork()}
	// A test's first TempDir registers the removal of all its directories. Cleanups run in reverse order, so the nodes
	// stop before that happens.
	t.TempDir()
	t.Cleanup(c.printLogs)
	t.Cleanup(c.stop)

	for i := range n {
		nd := c.Add(opts...)
		nd.cfg.Bootstrap = i == 0
		if i > 0 {
			nd.cfg.Join = []string{c.Nodes[0].AdminURL()}
		}
		nd.Start()
		nd.WaitReady()

		// A node becomes ready before all its join entries are committed.
		poll.Until(t, nd.ID+" has settled in", func() error {
			known := c.Nodes[0].Store()
			s := known.Servers().Find(nd.cfg.ID)
			_, recorded := known.Members()[nd.cfg.ID]
			clusterID := known.ReplicatedClusterID()
			settled := s != nil && s.Voter == !nd.cfg.Nonvoter && recorded && clusterID != ""
			return poll.That(settled, s, recorded, clusterID)
		})
	}
	return c
}

// Add creates a new node without starting it.
func (c *Cluster) Add(opts ...Option) *Node {
	id := fmt.Sprintf("n%d", len(c.Nodes)+1)
	nd := &Node{ID: id, c: c, log: &logTail{}, cfg: Config{
		FoundingWait: time.Millisecond,
		// Keep checkpoints from changing an idle replica.
		CheckpointEvery: time.Hour,
		DiskTimeout:     node.MaxDiskTimeout, // the nodes share one busy disk
		ElectionTimeout: 4 * time.Second,     // the nodes share one busy process
		QuotaWait:       20 * time.Second,
		ID:              id,
		DataDir:         filepath.Join(c.t.TempDir(), id),
		Listen:          FreeAddr(c.t),
		Admin:           FreeAddr(c.t),
		Cluster:         FreeAddr(c.t),
	}}
	nd.cfg.Logger = nd.log.logger(id)

	for _, o := range opts {
		o(&nd.cfg)
	}
	nd.ID = nd.cfg.ID
	if nd.cfg.Network == nil {
		nd.cfg.Network = nodeNetwork{c.net, nd.ID}
	}

	c.Nodes = append(c.Nodes, nd)
	return nd
}

func (c *Cluster) stop() {
	for _, nd := range c.Nodes {
		if nd.Node != nil {
			if err := nd.Close(context.Background()); err != nil {
				c.t.Errorf("%s: closing: %v", nd.ID, err)
			}
		}
	}
}

// Start starts a node that is down.
func (n *Node) Start() {
	n.c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()

	var err error
	if n.Node, err = node.Open(ctx, n.cfg); err != nil {
		n.c.t.Fatalf("%s: starting: %v", n.ID, err)
	}
}

// Stop stops a node gracefully, like SIGTERM.
func (n *Node) Stop() {
	n.c.t.Helper()
	if err := n.Close(context.Background()); err != nil {
		n.c.t.Errorf("%s: stopping: %v", n.ID, err)
	}
	n.Node = nil
}

// Kill simulates kill -9. It partitions the node first, so that no other node sees its shutdown.
func (n *Node) Kill() {
	n.Isolate()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = n.Close(ctx) // it cannot return its leases
	n.Node = nil
	n.Rejoin()
}

// Isolate partitions the node from all others.
func (n *Node) Isolate() {
	for _, other := range n.c.Nodes {
		if other != n {
			n.c.net.partition(n.ID, other.ID)
		}
	}
}

// Misdirect routes connections for one node's cluster address to another node.
func (c *Cluster) Misdirect(from, to *Node) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.net.redirects[from.ClusterAddr()] = to.ClusterAddr()
}

// Throttle limits each link to rate bytes per second in each direction. Zero removes the limit.
func (c *Cluster) Throttle(rate int) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.net.rate = rate
}

// Rejoin undoes Isolate.
func (n *Node) Rejoin() {
	for _, other := range n.c.Nodes {
		n.c.net.heal(n.ID, other.ID)
	}
}

// Move assigns new addresses to a node that is down.
func (n *Node) Move() {
	n.cfg.Listen = FreeAddr(n.c.t)
	n.cfg.Admin = FreeAddr(n.c.t)
	n.cfg.Cluster = FreeAddr(n.c.t)
}

// Config returns the configuration for the node's next start.
func (n *Node) Config() *Config { return &n.cfg }

// WaitReady waits until the node is ready.
func (n *Node) WaitReady() {
	n.c.t.Helper()
	poll.Until(n.c.t, n.ID+" is ready", func() error {
		if !n.Ready() {
			return errors.New("it is not ready; its log says why the client port is closed")
		}
		return nil
	})
}

// StartAll starts a stopped cluster and waits until every node is ready.
func (c *Cluster) StartAll() {
	c.t.Helper()
	for _, n := range c.Nodes {
		n.Start()
	}
	for _, n := range c.Nodes {
		n.WaitReady()
	}
}

// Up returns the running nodes.
func (c *Cluster) Up() []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return n.Node == nil })
}

// Leader waits until all running nodes agree on a running leader, and returns it.
func (c *Cluster) Leader() *Node {
	c.t.Helper()
	var leader *Node
	poll.Until(c.t, "all nodes agree on a leader", func() error {
		leader = nil
		for _, n := range c.Up() {
			if n.Store().IsLeader() {
				leader = n
			}
		}
		if leader == nil {
			return errors.New("no running node leads")
		}

		for _, n := range c.Up() {
			if id, _ := n.Store().Leader(); id != leader.ID {
				return fmt.Errorf("%s leads, but %s follows %q", leader.ID, n.ID, id)
			}
		}
		return nil
	})
	return leader
}

// Deploy imports and deploys a spec through the first running node, and waits until all running nodes serve it.
func (c *Cluster) Deploy(document string) {
	c.t.Helper()
	doc, err := formats.Parse([]byte(document), node.ParseOptions())
	if err != nil {
		c.t.Fatalf("document: %v", err)
	}

	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()

	cmd := catalog.Put(doc.Draft(), true)
	var done cluster.Applied
	poll.Until(c.t, "the domain is deployed", func() error {
		done, err = c.Up()[0].Cluster().Apply(ctx, store.Command{Kind: store.KindCatalog, Catalog: &cmd})
		// Leadership can move on a busy machine, and retrying is harmless.
		if err != nil && !errors.Is(err, store.ErrUnknownOutcome) && !errors.Is(err, store.ErrNoLeader) {
			c.t.Fatalf("deploying: %v", err)
		}
		return err
	})

	for _, n := range c.Up() {
		if err := n.AwaitServed(ctx, done.Index); err != nil {
			c.t.Fatalf("%s does not serve the domain: %v", n.ID, err)
		}
	}
}

// Spread waits until all running members serve every change that this node has applied.
func (n *Node) Spread() {
	n.c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()

	index := n.Store().Applied()
	for _, m := range n.c.Up() {
		if n.Store().Servers().Find(m.ID) == nil {
			continue
		}
		if err := m.AwaitServed(ctx, index); err != nil {
			n.c.t.Fatalf("%s does not serve what %s has applied: %v", m.ID, n.ID, err)
		}
	}
}

// Settled waits until all leases for an API are returned. After that, replicas only change if there are
// requests.
func (c *Cluster) Settled(owner string) {
	c.t.Helper()
	poll.Until(c.t, "all leases are given back", func() error {
		for _, n := range c.Up() {
			for _, r := range n.Store().Readings(owner, 0) {
				if r.Leased > 0 {
					return fmt.Errorf("%s sees %d leased units", n.ID, r.Leased)
				}
			}
		}
		return nil
	})
}

// Raised waits until all nodes reach the latest feature level.
func (c *Cluster) Raised() {
	c.t.Helper()
	poll.Until(c.t, "all nodes reach the latest feature level", func() error {
		for _, n := range c.Up() {
			if level := n.Store().Level(); level < store.KnownLevels().Latest {
				return fmt.Errorf("%s is at level %d", n.ID, level)
			}
		}
		return nil
	})

	// A duplicate of the log entry that raises the feature level may still be pending.
	poll.Until(c.t, "it is applied", func() error {
		_, err := c.Leader().Cluster().Refresh(c.t.Context())
		return err
	})
}

// Digest waits until all running nodes reach the same index and returns their state digest. It fails the test
// if the digests differ.
func (c *Cluster) Digest() [32]byte {
	c.t.Helper()
	var sum [32]byte
	poll.Until(c.t, "all replicas at one index", func() error {
		first, s := c.Up()[0].Store().Digest()
		sum = s

		for _, n := range c.Up()[1:] {
			index, s := n.Store().Digest()
			if index != first {
				return poll.Got(index, first)
			}
			if s != sum {
				c.t.Fatalf("at index %d the state of %s has digest %x, that of %s %x", index, n.ID, s, c.Up()[0].ID, sum)
			}
		}
		return nil
	})
	return sum
}
