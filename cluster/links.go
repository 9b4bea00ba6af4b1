package cluster

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
)

// Links lead to the other regions. The leader calls them, from any goroutine, until Close has returned.
type Links interface {
	// Regions returns the names of the other regions, sorted.
	Regions() []string
	// Send brings a message to a region, and returns the answer. The message may arrive twice, and it may
	// have arrived although there is an error.
	Send(ctx context.Context, region string, message []byte) ([]byte, error)
}

// RespondToRegion has the leader answer a message of another region.
func (c *Cluster) RespondToRegion(ctx context.Context, from string, message []byte) ([]byte, error) {
	return onLeader(ctx, c,
		func() ([]byte, error) { return c.respondHere(ctx, from, message) },
		func(p clusterpb.ClusterClient) ([]byte, error) { return respondAt(ctx, p, from, message) })
}

// respondAt has another node, which leads, answer a message.
func respondAt(ctx context.Context, leader clusterpb.ClusterClient, from string, message []byte) ([]byte, error) {
	r, err := leader.AnswerRegion(ctx, &clusterpb.AnswerRegionRequest{Region: from, Message: message})
	if status.Code(err) == codes.Unimplemented {
		err = toWire(conflict("the leader of this region runs an older release, which shares no quotas with other regions: update all nodes"))
	}
	return r.GetAnswer(), err
}

// respondHere answers a message on the leader.
func (c *Cluster) respondHere(ctx context.Context, from string, message []byte) ([]byte, error) {
	switch {
	case !c.store.IsLeader():
		return nil, store.ErrNotLeader
	case c.respond == nil:
		return nil, conflict("the leader of this region, node %s, shares no quotas with other regions: start all nodes with the same --region and --link", c.cfg.ID)
	}
	return c.respond(ctx, from, message)
}

// AnswerRegion answers a member that has got a message of another region.
func (s *service) AnswerRegion(ctx context.Context, r *clusterpb.AnswerRegionRequest) (*clusterpb.AnswerRegionResponse, error) {
	response, err := s.c.respondHere(ctx, r.GetRegion(), r.GetMessage())
	if err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.AnswerRegionResponse{Answer: response}, nil
}
