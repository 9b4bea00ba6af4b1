package cluster

import (
	"sync"
	"time"
)

// conflictLife is how long a claim counts after it was last made. A cluster never
// stops dialling a member that it misses.
const conflictLife = time.Minute

// Conflict says that a member of another cluster takes this node for one of its own.
// A node makes it by dialling for Raft or RPC, with this node's ID, under the same
// cluster key: only the node of that ID, and its data, can have been meant.
type Conflict struct {
	// Cluster is the ID of the cluster that misses this node, By the member that
	// dialled.
	Cluster, By string
	at          time.Time
}

// conflicts remembers the newest claim.
type conflicts struct {
	mu     sync.Mutex
	latest Conflict
	count  uint64
}

func (c *conflicts) add(cluster, by string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest = Conflict{cluster, by, time.Now()}
	c.count++
}

// standing is the newest claim, if it still counts.
func (c *conflicts) standing() (Conflict, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest, c.latest.Cluster != "" && time.Since(c.latest.at) < conflictLife
}

func (c *conflicts) total() float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return float64(c.count)
}

// Claimed is the newest claim on this node, if it still counts.
func (t *Transport) Claimed() (Conflict, bool) { return t.conflicts.standing() }
