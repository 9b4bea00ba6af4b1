package node

import (
	"context"
	"slices"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/rejections"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store/catalog"
)

// openRejections starts recording the rejection history.
func (n *Node) openRejections() (func(context.Context) error, error) {
	n.rejections = rejections.Open(rejections.Config{Dir: n.cfg.DataDir, Clock: n.cfg.Clock, Logger: n.cfg.Logger})
	return func(context.Context) error { // Node.Close abandons it if the disk hangs
		n.rejections.Close()
		return nil
	}, nil
}

// recordRejection implements proxy.Config.Rejected.
func (n *Node) recordRejection(r proxy.Rejection) {
	n.rejections.Record(rejections.Caller{Owner: r.Consumer.Owner, ID: r.Consumer.ID}, r.API, r.Code, r.Limit)
}

// Rejections implements cluster.Local.
func (l local) Rejections(_ context.Context, q cluster.RejectionsQuery) ([]byte, error) {
	if !l.n.isPrepared() {
		return nil, cluster.ErrStarting
	}
	return l.n.rejections.Query(rejections.Query(q)), nil
}

// Rejections implements admin.RejectionHistory. It works without a leader if this node knows the API and the consumer.
func (c control) Rejections(ctx context.Context, ask admin.RejectionsQuery) (rejections.Result, []string, error) {
	q, known := c.resolveRejections(ctx, ask)
	if !known { // the replica may be behind
		if _, err := c.API(ctx, ask.APIOrProduct); err != nil {
			return rejections.Result{}, nil, err
		}
		q, known = c.resolveRejections(ctx, ask)
	}
	responses, missing := c.n.cluster.Rejections(ctx, q)
	result, err := rejections.Merge(responses)
	if err == nil && !known && len(result.Counts) == 0 { // a deleted consumer's history remains available
		err = catalog.ErrNoConsumer
	}
	return result, missing, err
}

// resolveRejections finds the owners under which a caller's rejections are recorded, and reports whether the caller exists.
func (c control) resolveRejections(ctx context.Context, ask admin.RejectionsQuery) (q cluster.RejectionsQuery, known bool) {
	entry, ok := c.n.store.API(ask.APIOrProduct)
	if !ok {
		return q, false
	}
	q = cluster.RejectionsQuery{Owners: []string{ask.APIOrProduct}, ID: ask.ID, From: ask.From, To: ask.To}
	if entry.Draft.Offer == nil {
		// A product that doesn't include the API counts too, because that is itself a reason for rejections.
		q.API = ask.APIOrProduct
		for _, d := range c.n.store.APIs() {
			if d.Offer != nil && admin.ScopeOf(ctx).Includes(d.Key) {
				q.Owners = append(q.Owners, d.Key)
			}
		}
	}
	if ask.Owner != "" {
		q.Owners = slices.DeleteFunc(q.Owners, func(owner string) bool { return owner != ask.Owner })
	}
	for _, owner := range slices.Clone(q.Owners) {
		consumer := c.n.store.ConsumerOf(owner, ask.ID)
		if consumer == nil {
			continue
		}
		known = true
		// What happened before a move is recorded under the former API, where a new consumer may have taken the ID.
		if former := consumer.Former; former != "" && c.n.store.ConsumerOf(former, ask.ID) == nil && !slices.Contains(q.Owners, former) {
			q.Owners = append(q.Owners, former)
		}
	}
	return q, known
}
