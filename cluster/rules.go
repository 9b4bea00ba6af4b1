package cluster

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
)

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
