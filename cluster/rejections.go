package cluster

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
)

// RejectionsQuery selects a consumer's rejected requests; see node/rejections.
type RejectionsQuery struct {
	Owners   []string
	ID, API  string
	From, To time.Time
}

// Rejections queries all members concurrently. It also returns the sorted IDs of those that did not respond within 2 s,
// or run a release that keeps no rejections. It works without a quorum.
func (c *Cluster) Rejections(ctx context.Context, q RejectionsQuery) (responses [][]byte, missing []string) {
	return askEach(ctx, c, func(ctx context.Context, s store.Server) ([]byte, error) {
		if s.ID == c.cfg.ID {
			return c.cfg.Local.Rejections(ctx, q)
		}

		peer, err := c.peers.at(s.ID, s.Address)
		if err != nil {
			return nil, err
		}

		r, err := peer.Rejections(ctx, &clusterpb.RejectionsRequest{
			Owners:   q.Owners,
			Consumer: q.ID,
			Api:      q.API,
			From:     q.From.Unix(),
			To:       q.To.Unix(),
		})
		return r.GetCounts(), fromWire(err)
	})
}

// Rejections returns this node's rejections to another member.
func (s *service) Rejections(ctx context.Context, r *clusterpb.RejectionsRequest) (*clusterpb.RejectionsResponse, error) {
	counts, err := s.c.cfg.Local.Rejections(ctx, RejectionsQuery{
		Owners: r.GetOwners(),
		ID:     r.GetConsumer(),
		API:    r.GetApi(),
		From:   time.Unix(r.GetFrom(), 0),
		To:     time.Unix(r.GetTo(), 0),
	})
	if err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.RejectionsResponse{Counts: counts}, nil
}
