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
)

const (
	// defaultCheckpointEvery is between two checkpoints of a leader.
	defaultCheckpointEvery = 30 * time.Second
	// checkpointShare bounds what checkpoints cost: a digest is worked out for at
	// most this part of the time.
	checkpointShare = 100
	// digestTimeout bounds the wait for a node's digest.
	digestTimeout = 10 * time.Second
)

// watchDigests has all replicas compare their states now and then, while this node
// leads: two that differ would never say so by themselves.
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

// checkpoint compares all replicas once, also where nothing was applied since the last
// time: a member may have come back with another state.
func (c *Cluster) checkpoint(ctx context.Context) {
	res, err := c.store.Apply(ctx, store.Command{Kind: store.KindCheckpoint})
	if err != nil {
		return
	}
	if behind := c.store.TimeBehind(); behind > clockSpread {
		c.cfg.Logger.Warn("cluster time stands still, and no quota window ends: a leader before this one had a clock far ahead of its own",
			"untilSeconds", behind.Seconds())
	}
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	servers := c.store.Servers().List
	digests := make([][]byte, len(servers)) // nil where none is known
	var wg sync.WaitGroup
	for i, s := range servers {
		wg.Go(func() { digests[i] = c.digestOf(ctx, s, res.Index, nil) })
	}
	wg.Wait()
	right := rightDigest(servers, digests, c.cfg.ID)
	for i, s := range servers {
		if digests[i] != nil && right != nil && !bytes.Equal(digests[i], right) {
			c.cfg.Logger.Error("a member's state differs from the others': it decides no quotas any more", "member", s.ID, "index", res.Index)
			c.digestOf(ctx, s, res.Index, right)
		}
	}
}

// rightDigest is the digest of most of the voters that have told one; if no digest
// has a majority of them, that of self, whose answers count.
func rightDigest(servers []store.Server, digests [][]byte, self string) (right []byte) {
	votes, told := map[string]int{}, 0
	for i, s := range servers {
		if s.ID == self {
			right = digests[i]
		}
		if s.Voter && digests[i] != nil {
			told++
			votes[string(digests[i])]++
		}
	}
	for digest, n := range votes {
		if n > told/2 {
			return []byte(digest)
		}
	}
	return right
}

// digestOf asks a member for its digest at a checkpoint; nil if it has none. If
// right is not nil, the member is told that its own is another.
func (c *Cluster) digestOf(ctx context.Context, s store.Server, index uint64, right []byte) []byte {
	if s.ID == c.cfg.ID {
		return c.compareDigest(ctx, index, right)
	}
	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return nil
	}
	r, err := peer.Digest(ctx, &clusterpb.DigestRequest{Index: index, Digest: right})
	if err != nil || len(r.GetDigest()) == 0 {
		return nil
	}
	return r.GetDigest()
}

// compareDigest is this node's digest at a checkpoint. If right is another, this
// node's state is not what it should be.
func (c *Cluster) compareDigest(ctx context.Context, index uint64, right []byte) []byte {
	own, err := c.store.Checkpoint(ctx, index)
	if err != nil {
		return nil
	}
	if right != nil && !bytes.Equal(own.Digest[:], right) {
		c.diverge(index)
	}
	return own.Digest[:]
}

// diverge has this node decide nothing any more: what it would decide is not what
// the others do.
func (c *Cluster) diverge(index uint64) {
	c.mu.Lock()
	first := c.diverged == ""
	if first {
		c.diverged = fmt.Sprintf("this node's state differs from the others' at index %d of the log: start it again with --join and an empty data directory", index)
	}
	why := c.diverged
	c.mu.Unlock()
	if first {
		c.astray.Store(true)
		c.metrics.diverged.Set(1)
		c.cfg.Logger.Error(why)
	}
	c.stepDown()
}

// Diverged is why this node decides no quotas any more, "" if it does.
func (c *Cluster) Diverged() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.diverged
}

// levelsOf is what a node says that it can apply; one that says nothing knows the
// first rules only.
func levelsOf(who *clusterpb.IdentifyResponse) store.LevelRange {
	if who.GetRulesNewest() == 0 {
		return store.LevelRange{Oldest: store.Level1, Latest: store.Level1}
	}
	return store.LevelRange{Oldest: store.FeatureLevel(who.GetRulesOldest()), Latest: store.FeatureLevel(who.GetRulesNewest())}
}

// watchLevel raises the rules, while this node leads, to the newest that all members
// know. A member that does not answer has not said so.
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

// commonLevel are the newest that all members know, 0 if one does not answer.
func commonLevel(responses []*clusterpb.IdentifyResponse) store.FeatureLevel {
	common := store.KnownLevels().Latest
	for _, who := range responses {
		if who == nil {
			return 0
		}
		common = min(common, levelsOf(who).Latest)
	}
	return common
}

func (c *Cluster) raiseLevel(ctx context.Context) {
	common := commonLevel(c.identifyAll(ctx, c.store.Servers()))
	if common > c.store.Level() {
		c.store.RaiseLevel(common)
		// The cluster has come to them with the next entry: this one.
		if _, err := c.store.Apply(ctx, store.Command{Kind: store.KindCheckpoint}); err == nil {
			c.cfg.Logger.Info("all members know newer rules: entries are applied by them from now on", "rules", uint32(common))
		}
	}
}

// Others calls the other nodes. The store asks it for clocks and ends of logs; a Cluster
// closes it.
type Others struct {
	transport *Transport
	clock     func() time.Time
	peers     *peers
}

// NewOthers calls over a transport. clock is the node's.
func NewOthers(t *Transport, clock func() time.Time) *Others {
	return &Others{t, clock, newPeers(t)}
}

// End implements store.Others.
func (o *Others) End(ctx context.Context, id, addr string) (end store.End, ok bool) {
	peer, err := o.peers.at(id, addr)
	if err != nil {
		return store.End{}, false
	}
	who, err := peer.Identify(ctx, &clusterpb.IdentifyRequest{Asker: o.transport.id, Log: true}, grpc.WaitForReady(true))
	if err != nil || who.GetId() != id {
		return store.End{}, false
	}
	return store.End{Term: who.GetLastTerm(), Index: who.GetLastIndex()}, true
}

const (
	// clockSpread is how far the clocks of voters may be apart before a new
	// leader takes another time than its own.
	clockSpread = time.Second
	// clockWait bounds how long a new leader asks the others what time it is;
	// calls that need the log wait meanwhile.
	clockWait = 300 * time.Millisecond
)

// ClockOffset implements store.Others. It is 0, unless the leader's clock is far off those
// of the other voters. A leader ahead of them would end windows before their time; with one
// behind them time would stand still until its clock has caught up. The offset is known
// once the clocks of a majority are.
func (o *Others) ClockOffset(members []store.Server) (offset time.Duration, known bool) {
	ahead := o.askClocks(members)
	if ahead == nil {
		return 0, false
	}
	offset = medianOffset(ahead)
	if offset != 0 {
		o.transport.logger.Warn("this node's clock is far off those of the other voters; while it leads, time is counted on from theirs",
			"aheadSeconds", (-offset).Seconds(), "allowedSeconds", clockSpread.Seconds())
	}
	return offset, true
}

// medianOffset is how far the median of some clocks is off this node's, 0 if that is
// within bounds. Each clock is given as how far it is ahead of this node's. An even
// number of clocks has the lower median: slow time refuses calls for a while, time that
// leaps admits too many.
func medianOffset(ahead []time.Duration) time.Duration {
	slices.Sort(ahead)
	if median := ahead[(len(ahead)-1)/2]; median.Abs() > clockSpread {
		return median
	}
	return 0
}

// askClocks asks how far the voters' clocks are ahead of this node's, which is one of
// them. It returns nil if no majority answers in time. It returns as soon as the clocks
// of a majority are known and agree, and so does not wait for a voter that is down,
// such as the leader before.
func (o *Others) askClocks(members []store.Server) []time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), clockWait)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	voters := slices.DeleteFunc(members, func(s store.Server) bool { return !s.Voter })
	responses := make(chan []time.Duration, len(voters)) // one or none
	for _, s := range voters {
		wg.Go(func() { responses <- o.askClock(ctx, s) })
	}
	var known []time.Duration
	for range voters {
		known = append(known, <-responses...)
		if len(known) > len(voters)/2 && slices.Max(known)-slices.Min(known) <= clockSpread {
			break
		}
	}
	if len(known) <= len(voters)/2 {
		return nil
	}
	return known
}

// askClock asks one voter; it returns nothing if there is no answer.
func (o *Others) askClock(ctx context.Context, s store.Server) []time.Duration {
	if s.ID == o.transport.id {
		return []time.Duration{0}
	}
	sent := o.clock()
	peer, err := o.peers.at(s.ID, s.Address)
	if err != nil {
		return nil
	}
	who, err := peer.Identify(ctx, &clusterpb.IdentifyRequest{Asker: o.transport.id}, grpc.WaitForReady(true))
	if err != nil || who.GetId() != s.ID {
		return nil
	}
	half := o.clock().Sub(sent) / 2
	return []time.Duration{time.UnixMilli(who.GetClock()).Sub(sent.Add(half))}
}
