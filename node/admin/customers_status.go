package admin

import (
	"context"

	"github.com/tollgate/tollgate/node/admin/support"
)

// getConsumerStatus says whether a consumer can make a request right now.
func (s *server) getConsumerStatus(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}

	consumer, err := s.Control.Consumer(r.Context(), key, id)
	if err != nil {
		return nil, noConsumer(key, id, err)
	}
	entry, err := s.Control.API(r.Context(), key)
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	sold, err := s.sellersOf(r, key)
	if err != nil {
		return nil, err
	}

	live := s.Control.Units(r.Context())
	customer, err := support.Read(r.Context(), supportCluster{s.Control}, support.Query{
		Consumer:  consumer,
		Live:      live,
		Exclusive: sold.exclusive,
		InScope:   r.scope().Includes,
	})
	if err != nil {
		return nil, err
	}
	described, err := s.describeConsumers(r, consumer)
	if err != nil {
		return nil, err
	}
	out := customer.Status(described[0])
	out.Product = entry.Draft.Offer != nil

	owner := live.API(key)
	if owner == nil { // consumers can be set up before the first deploy
		if err := r.queueToReread(entry.Draft); err != nil {
			return nil, err
		}
		draft := s.reread(entry.Draft)
		if draft == nil {
			return out, nil
		}
		owner = draft.API
	}

	out.Scopes = append(out.Scopes, owner.Grants.For(consumer.Plan)...)
	out.Plans = append(out.Plans, owner.PlanNames()...)
	if owner.Product != nil {
		out.Claim = owner.Product.Claim
	}
	return out, nil
}

// supportCluster adapts the server's scoped Control to support.Cluster.
type supportCluster struct{ Control }

func (c supportCluster) Counters(ctx context.Context, settle ...string) (support.Counters, error) {
	return c.View(ctx, settle...)
}

func (c supportCluster) DownBackends(ctx context.Context) (down []support.DownBackend, members int, err error) {
	overview, err := c.Overview(ctx)
	if err != nil || len(overview.Down) == 0 {
		return nil, 0, err
	}

	for _, t := range overview.Down {
		down = append(down, support.DownBackend{API: t.API, Target: t.Target, Node: t.Node})
	}
	responded := len(c.Cluster(ctx).Members) - len(overview.Missing)
	return down, max(responded, 1), nil
}
