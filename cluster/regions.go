package cluster

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/cluster/regions"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
)

// regionLog adapts the store to regions.Log.
type regionLog struct{ *store.Store }

func (l regionLog) StatementFor(to string) (quota.Statement, uint64, uint64) {
	s := l.RegionStatement(to)
	return s.Statement, s.Epoch, s.Number
}

func (l regionLog) IsNews(st *quota.Statement) bool { return l.IsRegionNews(st) }

func (l regionLog) Held(wants []quota.Want) ([]quota.Target, bool) { return l.HeldUnits(wants) }

func (l regionLog) Unsettled(wants []quota.Want) []quota.Target { return l.UnsettledWants(wants) }

func (l regionLog) Unconfirmed(to string) *quota.TransferResponse { return l.UnconfirmedTransfer(to) }

func (l regionLog) Reachable() ([]string, bool) { return l.ReachableRegions() }

func (l regionLog) Leads() bool { return l.IsLeader() }

func (l regionLog) Known() bool { return l.BatchVersion() >= quota.VersionCommonLeases }

func (l regionLog) Apply(ctx context.Context, e quota.RegionEntry) (quota.TransferResponse, error) {
	return l.ApplyRegions(ctx, e)
}

// shareQuotas starts sharing quotas with other regions if this cluster has a region name.
func (c *Cluster) shareQuotas() {
	if c.cfg.Region == "" || c.cfg.Links == nil {
		return
	}
	c.regions = regions.Open(c.cfg.Region, regionLog{c.store}, c.cfg.Links, c.cfg.Logger)
	c.store.OnRegionWants(c.regions.Want)
	c.respond = c.regions.Respond
}

// checkRegions rejects multi-region quotas in a cluster that was started without --region.
func (c *Cluster) checkRegions(cmd *store.Command) error {
	if cmd.Kind != store.KindCatalog || c.cfg.Region != "" {
		return nil
	}
	for i := range cmd.Catalog.Draft.Limits {
		if len(cmd.Catalog.Draft.Limits[i].Regions) > 0 {
			return reject("a quota lists regions, but this cluster is not one of them: start its nodes with --region and --link")
		}
	}
	return nil
}

// Links connects to the other regions. The leader may call it concurrently until Close returns.
type Links interface {
	// Regions returns the names of the other regions, sorted.
	Regions() []string
	// Send delivers a message to a region and returns the response. The message may be delivered twice, and may
	// have been delivered even if Send returns an error.
	Send(ctx context.Context, region string, message []byte) ([]byte, error)
}

// RespondToRegion passes a message from another region to the leader and returns its response.
func (c *Cluster) RespondToRegion(ctx context.Context, from string, message []byte) ([]byte, error) {
	return onLeader(ctx, c,
		func() ([]byte, error) { return c.handleRegionMessage(ctx, from, message) },
		func(p clusterpb.ClusterClient) ([]byte, error) { return forwardRegionMessage(ctx, p, from, message) })
}

// forwardRegionMessage forwards a region's message to a remote leader.
func forwardRegionMessage(
	ctx context.Context, leader clusterpb.ClusterClient, from string, message []byte,
) ([]byte, error) {
	r, err := leader.AnswerRegion(ctx, &clusterpb.AnswerRegionRequest{Region: from, Message: message})
	if status.Code(err) == codes.Unimplemented {
		err = toWire(conflict("this region's leader runs an older release that cannot share quotas with other regions: upgrade all nodes"))
	}
	return r.GetAnswer(), err
}

// handleRegionMessage handles a region's message on the leader.
func (c *Cluster) handleRegionMessage(ctx context.Context, from string, message []byte) ([]byte, error) {
	switch {
	case !c.store.IsLeader():
		return nil, store.ErrNotLeader
	case c.respond == nil:
		return nil, conflict("this region's leader, node %s, is not configured to share quotas: start all nodes with the same --region and --link",
			c.cfg.ID)
	}
	return c.respond(ctx, from, message)
}

// AnswerRegion handles a region's message that another member has forwarded.
func (s *service) AnswerRegion(
	ctx context.Context, r *clusterpb.AnswerRegionRequest,
) (*clusterpb.AnswerRegionResponse, error) {
	response, err := s.c.handleRegionMessage(ctx, r.GetRegion(), r.GetMessage())
	if err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.AnswerRegionResponse{Answer: response}, nil
}
