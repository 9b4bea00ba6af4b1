package cluster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/log/clocks"
)

const (
	// defaultCheckpointEvery is the default interval between checkpoints.
	defaultCheckpointEvery = 30 * time.Second
	// checkpointShare limits the time spent computing digests to 1/checkpointShare of the total.
	checkpointShare = 100
	// digestTimeout is how long the leader waits for a member's digest.
	digestTimeout = 10 * time.Second
)

// watchDigests periodically compares the replicas' state while this node is the leader. Raft by itself would
// never notice that two replicas have diverged.
func (c *Cluster) watchDigests(ctx context.Context) {
	every := c.cfg.CheckpointEvery
	if every == 0 {
		every = defaultCheckpointEvery
	}

	for {
		pause := time.NewTimer(max(every, checkpointShare*c.store.CheckpointCost()))
		select {
		case <-ctx.Done():
			pause.Stop()
			return
		case <-pause.C:
		}

		if c.store.IsLeader() && c.store.Level() >= store.Level2 {
			c.checkpoint(ctx)
		}
	}
}

// checkpoint compares all replicas once. It does so even if nothing was applied since the last checkpoint,
// because a member may have restarted with different state.
func (c *Cluster) checkpoint(ctx context.Context) {
	res, err := c.store.Apply(ctx, store.Command{Kind: store.KindCheckpoint})
	if err != nil {
		return
	}

	if behind := c.store.TimeBehind(); behind.Milliseconds() > clocks.Spread {
		c.cfg.Logger.Warn("cluster time is paused and no quota window can end, because a previous leader's clock was far ahead of this one's",
			"untilSeconds", behind.Seconds())
	}

	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()

	servers := c.store.Servers().List
	digests := make([][]byte, len(servers)) // nil for members that didn't respond
	var wg sync.WaitGroup
	for i, s := range servers {
		wg.Go(func() { digests[i] = c.digestOf(ctx, s, res.Index, nil) })
	}
	wg.Wait()

	expected := expectedDigest(servers, digests, c.cfg.ID)
	for i, s := range servers {
		if digests[i] != nil && expected != nil && !bytes.Equal(digests[i], expected) {
			c.cfg.Logger.Error("a member's state has diverged; it no longer decides quotas", "member", s.ID, "index", res.Index)
			c.digestOf(ctx, s, res.Index, expected)
		}
	}
}

// expectedDigest returns the digest that a majority of the responding voters agree on. Without a majority it
// returns the digest of the leader, whose ID is self, because clients have seen the leader's results.
func expectedDigest(servers []store.Server, digests [][]byte, self string) (expected []byte) {
	votes := map[string]int{}
	responded := 0
	for i, s := range servers {
		if s.ID == self {
			expected = digests[i]
		}
		if s.Voter && digests[i] != nil {
			responded++
			votes[string(digests[i])]++
		}
	}

	for digest, n := range votes {
		if n > responded/2 {
			return []byte(digest)
		}
	}
	return expected
}

// digestOf returns a member's digest at a checkpoint, or nil if it is unavailable. If expected is not nil, it tells
// the member which digest it should have.
func (c *Cluster) digestOf(ctx context.Context, s store.Server, index uint64, expected []byte) []byte {
	if s.ID == c.cfg.ID {
		return c.compareDigest(ctx, index, expected)
	}

	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return nil
	}
	r, err := peer.Digest(ctx, &clusterpb.DigestRequest{Index: index, Digest: expected})
	if err != nil || len(r.GetDigest()) == 0 {
		return nil
	}
	return r.GetDigest()
}

// compareDigest returns this node's digest at a checkpoint. If expected is set and differs from that digest, it marks
// the node as diverged.
func (c *Cluster) compareDigest(ctx context.Context, index uint64, expected []byte) []byte {
	local, err := c.store.Checkpoint(ctx, index)
	if err != nil {
		return nil
	}
	if expected != nil && !bytes.Equal(local.Digest[:], expected) {
		c.diverge(index)
	}
	return local.Digest[:]
}

// diverge stops this node from deciding quotas, because its decisions would differ from the other replicas'.
func (c *Cluster) diverge(index uint64) {
	c.mu.Lock()
	first := c.diverged == ""
	if first {
		c.diverged = fmt.Sprintf("this node's state diverged from the cluster's at log index %d: restart it with --join and an empty data directory",
			index)
	}
	reason := c.diverged
	c.mu.Unlock()

	if first {
		c.hasDiverged.Store(true)
		c.metrics.diverged.Set(1)
		c.cfg.Logger.Error(reason)
	}
	c.stepDown()
}

// Diverged explains why this node has stopped deciding quotas. It returns "" for a healthy node.
func (c *Cluster) Diverged() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.diverged
}

// levelsOf returns the feature levels that a node supports. A node that reports none supports only level 1.
func levelsOf(identity *clusterpb.IdentifyResponse) store.LevelRange {
	if identity.GetRulesNewest() == 0 {
		return store.LevelRange{Oldest: store.Level1, Latest: store.Level1}
	}
	return store.LevelRange{Oldest: store.FeatureLevel(identity.GetRulesOldest()), Latest: store.FeatureLevel(identity.GetRulesNewest())}
}

// watchLevel runs on the leader and raises the feature level to the highest one that all members support. It
// waits until every member responds.
func (c *Cluster) watchLevel(ctx context.Context) {
	tick := time.NewTicker(membershipPoll)
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		if c.store.IsLeader() && c.store.Level() < store.KnownLevels().Latest {
			c.raiseLevel(ctx)
		}
	}
}

// commonLevel returns the highest feature level that all members support, or 0 if any did not respond.
func commonLevel(responses []*clusterpb.IdentifyResponse) store.FeatureLevel {
	common := store.KnownLevels().Latest
	for _, identity := range responses {
		if identity == nil {
			return 0
		}
		common = min(common, levelsOf(identity).Latest)
	}
	return common
}

func (c *Cluster) raiseLevel(ctx context.Context) {
	common := commonLevel(c.identifyAll(ctx, c.store.Servers()))
	if common <= c.store.Level() {
		return
	}

	// A restarted leader doesn't know the current level until it has replayed its log.
	if _, _, err := c.store.ReadIndex(ctx); err != nil || common <= c.store.Level() {
		return
	}

	// The new level takes effect with the next log entry, so write one now.
	c.store.RaiseLevel(common)
	if _, err := c.store.Apply(ctx, store.Command{Kind: store.KindCheckpoint}); err == nil {
		c.cfg.Logger.Info("all members support a newer feature level; enabling it", "rules", uint32(common))
	}
}

// PeerClient is the RPC client that the store uses to query other nodes' clocks and logs. Closing the Cluster
// closes it.
type PeerClient struct {
	transport *Transport
	clock     func() time.Time
	peers     *peers
}

// NewPeerClient returns a client that uses the given transport and the node's clock.
func NewPeerClient(t *Transport, clock func() time.Time) *PeerClient {
	return &PeerClient{t, clock, newPeers(t)}
}

// End implements store.Others.
func (o *PeerClient) End(ctx context.Context, id, addr string) (end store.End, ok bool) {
	peer, err := o.peers.at(id, addr)
	if err != nil {
		return store.End{}, false
	}

	identity, err := peer.Identify(ctx, &clusterpb.IdentifyRequest{Asker: o.transport.id, Log: true}, grpc.WaitForReady(true))
	if err != nil || identity.GetId() != id {
		return store.End{}, false
	}
	return store.End{Term: identity.GetLastTerm(), Index: identity.GetLastIndex()}, true
}

// clockWait limits how long a leader waits for the other voters' clocks. At the start of a term, requests that need the
// log are delayed in the meantime.
const clockWait = 300 * time.Millisecond

// Clocks implements store.Others. It returns as soon as a majority agrees, so it doesn't wait for a voter that is down,
// such as the previous leader.
func (o *PeerClient) Clocks(members []store.Server, now time.Time) clocks.Survey {
	ctx, cancel := context.WithTimeout(context.Background(), clockWait)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	voters := slices.DeleteFunc(members, func(s store.Server) bool { return !s.Voter })
	responses := make(chan []int64, len(voters)) // each has one element, or none
	for _, s := range voters {
		wg.Go(func() { responses <- o.askClock(ctx, s, now) })
	}

	survey := clocks.Survey{Voters: len(voters)}
	for range voters {
		survey.Clocks = append(survey.Clocks, <-responses...)
		if survey.Agrees() {
			break
		}
	}
	return survey
}

// askClock returns what a voter's clock showed when this node's showed now, or nil if the voter doesn't respond in time.
func (o *PeerClient) askClock(ctx context.Context, s store.Server, now time.Time) []int64 {
	if s.ID == o.transport.id {
		return []int64{now.UnixMilli()}
	}

	peer, err := o.peers.at(s.ID, s.Address)
	if err != nil {
		return nil
	}
	identity, err := peer.Identify(ctx, &clusterpb.IdentifyRequest{Asker: o.transport.id}, grpc.WaitForReady(true))
	if err != nil || identity.GetId() != s.ID {
		return nil
	}

	roundTrip := o.clock().Sub(now).Milliseconds()
	if roundTrip > clocks.Spread { // this process was paused, so it can't tell when the clock was read
		return nil
	}
	return []int64{identity.GetClock() - roundTrip/2}
}
