package node

import (
	"context"
	"errors"
	"slices"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/rejections"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Stats implements admin.Stats. It works without a leader if this node knows the API.
func (c control) Stats(ctx context.Context, q stats.Query) ([]stats.Point, []string, error) {
	if _, known := c.n.store.API(q.API); !known {
		if _, err := c.API(ctx, q.API); err != nil {
			return nil, nil, err
		}
	}

	responses, missing, err := c.n.cluster.Stats(ctx, cluster.StatsQuery{
		API:      q.API,
		Endpoint: q.Endpoint,
		From:     q.From,
		To:       q.To,
		Step:     q.Step,
	})
	if err != nil {
		return nil, nil, err
	}

	perNode := make([][]stats.Point, len(responses))
	for i, response := range responses {
		if perNode[i], err = stats.DecodePoints(response); err != nil {
			return nil, nil, err
		}
	}

	points, err := stats.Merge(q, perNode)
	if errors.Is(err, stats.ErrTooMany) {
		return nil, nil, &cluster.Rejection{Message: err.Error()}
	}
	return points, missing, err
}

// nearCallers is how many callers an overview shows for each limit.
const nearCallers = 3

// Overview implements admin.Overviews. APIs and quotas come from the local replica.
func (c control) Overview(ctx context.Context) (admin.Overview, error) {
	responses, missing := c.n.cluster.Overview(ctx)
	out := admin.Overview{APIs: c.n.store.APIs(), Missing: missing}
	out.Quotas, out.Callers = c.runningQuotas()

	hours := make([][]stats.Hour, 0, len(responses))
	for _, response := range responses {
		decoded, err := stats.DecodeHours(response.Hours)
		if err != nil {
			return out, err
		}
		hours = append(hours, decoded)

		for _, t := range response.Down {
			out.Down = append(out.Down, admin.DownTarget{API: t.API, Target: t.Target, Node: response.Node, Since: t.Since})
		}
		for _, cert := range response.Certificates {
			out.Certificates = append(out.Certificates, admin.NodeCertificate{Node: response.Node, Certificate: cert})
		}
	}

	for _, s := range c.n.acmeStatuses() {
		if s.Failures > 0 || s.Ends.IsZero() {
			out.Orders = append(out.Orders, admin.CertificateOrder{
				Host:     s.Host,
				Failures: s.Failures,
				Failed:   s.Failed,
				Next:     s.Next,
				Error:    s.Error,
			})
		}
	}

	out.Hours = stats.MergeHours(hours)
	return out, nil
}

// runningQuotas returns the current windows of the enforced limits that all callers share, and the callers that are closest
// to the others, by API name.
func (c control) runningQuotas() (map[string][]quota.Reading, map[string][]admin.NearCaller) {
	shared := map[string][]quota.Reading{}
	now := c.n.cfg.Clock().UnixMilli()
	var perCaller []string // APIs with per-caller counters
	for _, key := range c.n.store.QuotaOwners() {
		callers := 0
		for _, r := range c.n.store.Readings(key, now) {
			switch {
			case r.Shadow || r.Meter:
			case r.By != quota.ByAll:
				callers += r.Callers
			case r.WindowEnds > now:
				shared[key] = append(shared[key], r)
			}
		}

		if callers > 0 {
			perCaller = append(perCaller, key)
		}
	}

	near := map[string][]admin.NearCaller{}
	for key, list := range c.n.store.FirstCallers(perCaller, now, nearCallers) {
		list = slices.DeleteFunc(list, func(r quota.CallerReading) bool { return r.Shadow || r.Meter })
		c.n.store.NameCallers(key, list)
		for _, r := range list {
			near[key] = append(near[key], admin.NearCaller{CallerReading: r, Consumer: c.ownerOf(key, &r)})
		}
	}
	return shared, near
}

// ownerOf returns the consumer that a named counter belongs to, or nil.
func (c control) ownerOf(key string, r *quota.CallerReading) *catalog.Consumer {
	switch {
	case r.Value == "":
	case r.By == quota.ByConsumer:
		return c.n.store.FindCaller(key, r.Value)
	case r.By == quota.ByKey:
		return c.n.store.KeyOwner(key, r)
	}
	return nil
}

// Backends implements admin.Overviews.
func (c control) Backends(
	ctx context.Context, key string,
) (traffic []cluster.TargetTraffic, down []admin.DownTarget, missing []string) {
	responses, missing := c.n.cluster.Overview(ctx)
	for _, response := range responses {
		for _, t := range response.Traffic {
			if t.API == key {
				traffic = append(traffic, t)
			}
		}
		for _, t := range response.Down {
			if t.API == key {
				down = append(down, admin.DownTarget{API: key, Target: t.Target, Node: response.Node, Since: t.Since})
			}
		}
	}
	return traffic, down, missing
}

// Rejections implements admin.RejectionHistory. It works without a leader if this node knows the API and the consumer.
func (c control) Rejections(ctx context.Context, request admin.RejectionsQuery) (rejections.Result, []string, error) {
	q, known := c.resolveRejections(ctx, request)
	if !known { // the replica may be behind
		if _, err := c.API(ctx, request.APIOrProduct); err != nil {
			return rejections.Result{}, nil, err
		}
		q, known = c.resolveRejections(ctx, request)
	}

	responses, missing := c.n.cluster.Rejections(ctx, q)
	result, err := rejections.Merge(responses)
	if err == nil && !known && len(result.Counts) == 0 { // a deleted consumer's history remains available
		err = catalog.ErrNoConsumer
	}
	return result, missing, err
}

// resolveRejections finds the owners under which a caller's rejections are recorded, and reports whether the caller exists.
func (c control) resolveRejections(ctx context.Context, request admin.RejectionsQuery) (q cluster.RejectionsQuery, known bool) {
	entry, ok := c.n.store.API(request.APIOrProduct)
	if !ok {
		return q, false
	}

	q = cluster.RejectionsQuery{Owners: []string{request.APIOrProduct}, ID: request.ID, From: request.From, To: request.To}
	if entry.Draft.Offer == nil {
		// A product that doesn't include the API counts too, because that is itself a reason for rejections.
		q.API = request.APIOrProduct
		for _, summary := range c.n.store.APIs() {
			if summary.Offer != nil && admin.ScopeOf(ctx).Includes(summary.Key) {
				q.Owners = append(q.Owners, summary.Key)
			}
		}
	}
	if request.Owner != "" {
		q.Owners = slices.DeleteFunc(q.Owners, func(owner string) bool { return owner != request.Owner })
	}

	for _, owner := range slices.Clone(q.Owners) {
		consumer := c.n.store.ConsumerOf(owner, request.ID)
		if consumer == nil {
			continue
		}
		known = true

		// What happened before a move is recorded under the former API, where a new consumer may have taken the ID.
		former := consumer.Former
		hasFormerHistory := former != "" && c.n.store.ConsumerOf(former, request.ID) == nil
		if hasFormerHistory && !slices.Contains(q.Owners, former) {
			q.Owners = append(q.Owners, former)
		}
	}
	return q, known
}

// Listen implements admin.Events.
func (c control) Listen() (<-chan api.Event, func()) { return c.n.events.listen() }

// RecentEvents implements admin.Events.
func (c control) RecentEvents() []api.RecentEvent { return c.n.events.list() }
