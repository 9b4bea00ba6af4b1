package cluster

import (
	"context"

	"github.com/tollgate/tollgate/cluster/regions"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
)

// regionLog is the log as package regions sees it.
type regionLog struct{ *store.Store }

func (l regionLog) Say(to string) (quota.Statement, uint64, uint64) {
	s := l.SayRegion(to)
	return s.Statement, s.Epoch, s.Number
}

func (l regionLog) IsNews(st *quota.Statement) bool { return l.IsRegionNews(st) }

func (l regionLog) Held(wants []quota.Want) ([]quota.Target, bool) { return l.HeldUnits(wants) }

func (l regionLog) Unsettled(wants []quota.Want) []quota.Target { return l.UnsettledWants(wants) }

func (l regionLog) Unconfirmed(to string) *quota.TransferResponse { return l.UnconfirmedTransfer(to) }

func (l regionLog) Reachable() ([]string, bool) { return l.ReachableRegions() }

func (l regionLog) Leads() bool { return l.IsLeader() }

func (l regionLog) Known() bool { return l.BatchVersion() >= quota.Fourth }

func (l regionLog) Apply(ctx context.Context, e quota.RegionEntry) (quota.TransferResponse, error) {
	return l.ApplyRegions(ctx, e)
}

// shareQuotas starts to share quotas with other regions, if this one has a name.
func (c *Cluster) shareQuotas() {
	if c.cfg.Region == "" || c.cfg.Links == nil {
		return
	}
	c.regions = regions.Open(c.cfg.Region, regionLog{c.store}, c.cfg.Links, c.cfg.Logger)
	c.store.OnRegionWants(c.regions.Want)
	c.respond = c.regions.Respond
}

// checkRegions refuses quotas with regions in a cluster that was started without --region.
func (c *Cluster) checkRegions(cmd *store.Command) error {
	if cmd.Kind != store.KindCatalog || c.cfg.Region != "" {
		return nil
	}
	for i := range cmd.Catalog.Draft.Limits {
		if len(cmd.Catalog.Draft.Limits[i].Regions) > 0 {
			return reject("a quota names regions, but this cluster has no name among them: start its nodes with --region and --link")
		}
	}
	return nil
}
