package ratelimit

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	pb "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

const (
	// maxBuckets bounds the buckets of a stream.
	maxBuckets = 10_000
	// idleReports is how many reports of no request make the service forget a bucket.
	idleReports = 60
	// openAssignment is how long a client may let everything pass that has no limit.
	openAssignment = time.Hour
	// grantReports is for how many reports a grant should last. A new grant comes when less than
	// one report's is left, which is lost. No grant has more than one part in grantShare of
	// what the window has left: other clients want some, too.
	grantReports, grantShare = 8, 4
	// marginMillis is the end of a window in which clients may not use their units any more. An
	// assignment may reach them this late.
	marginMillis = 1000
)

// quotaService implements RateLimitQuotaService: clients get units of a limit in advance.
type quotaService struct {
	pb.UnimplementedRateLimitQuotaServiceServer
	s *Service
}

// bucket is what a client counts by itself, and what it may still use.
type bucket struct {
	id      *pb.BucketId
	entries [][2]string // sorted
	// left is what the client has certainly left of its last grant, of a window that ends at
	// ends, in cluster time.
	left uint64
	ends int64
	// wants is how many requests the last report had, allowed and denied ones.
	wants uint64
	idle  int
	// open: the client may let everything pass until then.
	open time.Time
}

// StreamRateLimitQuotas implements RateLimitQuotaService.
func (q *quotaService) StreamRateLimitQuotas(stream pb.RateLimitQuotaService_StreamRateLimitQuotasServer) error {
	reports, failed := make(chan *pb.RateLimitQuotaUsageReports), make(chan error, 1)
	go func() { // ends with the stream
		for {
			r, err := stream.Recv()
			if err != nil {
				failed <- err
				return
			}
			select {
			case reports <- r:
			case <-stream.Context().Done():
				return
			}
		}
	}()
	a := assigning{s: q.s, ctx: stream.Context(), buckets: map[string]*bucket{}}
	renewal := time.NewTicker(time.Second)
	defer renewal.Stop()
	for {
		var actions []*pb.RateLimitQuotaResponse_BucketAction
		var err error
		select {
		case err = <-failed:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-q.s.left:
			return status.Error(codes.Unavailable, "this node stops")
		case r := <-reports:
			actions, err = a.report(r)
		case <-renewal.C:
			actions = a.renew()
		}
		if err != nil {
			return err
		}
		if len(actions) == 0 {
			continue
		}
		if err := stream.Send(&pb.RateLimitQuotaResponse{BucketAction: actions}); err != nil {
			return err
		}
	}
}

// assigning is one stream.
type assigning struct {
	s       *Service
	ctx     context.Context
	domain  string
	buckets map[string]*bucket
	// now is the time of the cluster when the report came, in ms; 0: it has not been asked for.
	now int64
}

// report counts what a client says, and assigns what its buckets need.
func (a *assigning) report(r *pb.RateLimitQuotaUsageReports) (actions []*pb.RateLimitQuotaResponse_BucketAction, err error) {
	if a.domain == "" {
		a.domain = r.GetDomain()
	}
	switch {
	case a.domain == "":
		return nil, status.Error(codes.InvalidArgument, "the first report names no domain")
	case r.GetDomain() != "" && r.GetDomain() != a.domain:
		return nil, status.Error(codes.InvalidArgument, "a stream is for one domain")
	case !a.s.open.Load():
		return nil, status.Error(codes.Unavailable, "this node is not ready")
	}
	a.now = 0
	for _, usage := range r.GetBucketQuotaUsages() {
		var entries [][2]string
		name := []byte{}
		for _, key := range slices.Sorted(maps.Keys(usage.GetBucketId().GetBucket())) {
			entries = append(entries, [2]string{key, usage.GetBucketId().GetBucket()[key]})
		}
		name = catalog.AppendEntries(name, entries)
		if len(entries) == 0 || len(entries) > maxEntries || len(name) > maxEntryBytes {
			return nil, status.Errorf(codes.InvalidArgument, "a bucket has %d entries, 1 to %d are allowed, with %d bytes together", len(entries), maxEntries, maxEntryBytes)
		}
		b := a.buckets[string(name)]
		if b == nil {
			if len(a.buckets) == maxBuckets {
				return nil, status.Errorf(codes.ResourceExhausted, "a stream has %d buckets at most", maxBuckets)
			}
			b = &bucket{id: usage.GetBucketId(), entries: entries}
			a.buckets[string(name)] = b
		}
		b.left -= min(b.left, usage.GetNumRequestsAllowed())
		if b.wants = usage.GetNumRequestsAllowed() + usage.GetNumRequestsDenied(); b.wants > 0 {
			b.idle = 0
		} else if b.idle++; b.idle == idleReports {
			delete(a.buckets, string(name))
			actions = append(actions, &pb.RateLimitQuotaResponse_BucketAction{
				BucketId: b.id, BucketAction: &pb.RateLimitQuotaResponse_BucketAction_AbandonAction_{AbandonAction: &pb.RateLimitQuotaResponse_BucketAction_AbandonAction{}},
			})
			continue
		}
		actions = append(actions, a.assign(b)...)
	}
	return actions, nil
}

// renew assigns units of windows that have begun since the last report.
func (a *assigning) renew() (actions []*pb.RateLimitQuotaResponse_BucketAction) {
	a.now = 0
	now := a.s.Clock().UnixMilli()
	for _, b := range a.buckets {
		if b.wants > 0 && b.ends != 0 && now >= b.ends {
			actions = append(actions, a.assign(b)...)
		}
	}
	return actions
}

// assign gives a bucket what it may use next; nothing if it has enough.
func (a *assigning) assign(b *bucket) []*pb.RateLimitQuotaResponse_BucketAction {
	domain := (*a.s.domains.Load())[a.domain]
	var found *catalog.Descriptor
	h := &hit{}
	if domain != nil {
		if found, h.entries = domain.Limits.FindBucket(b.entries); found != nil {
			_, h.caller = domain.Limits.Find(h.entries, nil)
		}
	}
	if found == nil || found.Limit.Unlimited || found.Limit.Shadow {
		now := a.s.Clock()
		if b.open.Sub(now) > openAssignment/2 {
			return nil
		}
		b.open, b.ends, b.left = now.Add(openAssignment), 0, 0
		return []*pb.RateLimitQuotaResponse_BucketAction{blanket(b.id, typev3.RateLimitStrategy_ALLOW_ALL, openAssignment)}
	}
	length := int64(catalog.LimitSeconds[found.Limit.Unit]) * 1000
	if a.now == 0 { // once for all buckets: it asks the leader
		var err error
		if a.now, err = a.s.Now(a.ctx); err != nil {
			a.now = 0
			return nil // the next report asks again; until then, the client has what it has
		}
	}
	now := a.now
	ends := now - now%length + length
	h.call = quota.Request{Domain: domain.Key, Endpoint: found.Limit.Rule, Caller: h, Reserve: true}
	units := uint64(0)
	if b.wants > 0 && ends-now > 2*marginMillis && found.Limit.Max > 0 {
		units = min(b.wants*grantReports, max(left(a.s.Reading(&h.call, a.now))/grantShare, 1), uint64(found.Limit.Max), quota.MaxUnits)
	}
	if ends == b.ends && b.left > 0 && units < b.left*grantReports {
		return nil // a new grant would cost the client too much of what it has
	}
	wasOpen := !b.open.IsZero()
	b.open = time.Time{}
	granted, after := a.take(&h.call, units), now
	if granted > 0 {
		var err error
		if after, err = a.s.Now(a.ctx); err != nil || after >= ends { // nobody knows of which window the units are
			granted, after = 0, now
		}
	}
	left := (ends - after - marginMillis) / 1000
	if granted > 0 && left >= 1 {
		b.left, b.ends = granted, ends
		h.found, h.hits = found, granted
		a.s.metrics.counted(domain, h)
		return grant(b.id, granted, time.Duration(left)*time.Second, time.Duration(2*length)*time.Millisecond)
	}
	if b.ends == ends && !wasOpen {
		return nil // the client has the rest of its units, or knows that there are none
	}
	b.left, b.ends = 0, ends
	return []*pb.RateLimitQuotaResponse_BucketAction{blanket(b.id, typev3.RateLimitStrategy_DENY_ALL, time.Duration(max(left, 0)+2)*time.Second)}
}

// take takes up to so many units, and returns how many it got. It asks for less until the rest
// of the window has enough.
func (a *assigning) take(c *quota.Request, units uint64) uint64 {
	for ; units > 0; units /= 2 {
		c.Units = uint32(units)
		v, err := a.s.Quota.Take(c)
		if err != nil {
			return 0
		}
		if v.Admitted {
			if v.Reservation != nil {
				v.Reservation.Settle(units) // the client may use all of them
			}
			return units
		}
	}
	return 0
}

// grant lets a client use so many units. Its bucket must begin full: without the first action, the
// new bucket would begin with the part that the old one has left, or go on if it is equal. The
// bucket gets no tokens while it holds.
func grant(id *pb.BucketId, units uint64, ttl, refill time.Duration) []*pb.RateLimitQuotaResponse_BucketAction {
	return []*pb.RateLimitQuotaResponse_BucketAction{
		blanket(id, typev3.RateLimitStrategy_DENY_ALL, ttl),
		action(id, ttl, &typev3.RateLimitStrategy{Strategy: &typev3.RateLimitStrategy_TokenBucket{
			TokenBucket: &typev3.TokenBucket{MaxTokens: uint32(units), FillInterval: durationpb.New(refill)},
		}}),
	}
}

func blanket(id *pb.BucketId, rule typev3.RateLimitStrategy_BlanketRule, ttl time.Duration) *pb.RateLimitQuotaResponse_BucketAction {
	return action(id, ttl, &typev3.RateLimitStrategy{Strategy: &typev3.RateLimitStrategy_BlanketRule_{BlanketRule: rule}})
}

func action(id *pb.BucketId, ttl time.Duration, s *typev3.RateLimitStrategy) *pb.RateLimitQuotaResponse_BucketAction {
	return &pb.RateLimitQuotaResponse_BucketAction{BucketId: id, BucketAction: &pb.RateLimitQuotaResponse_BucketAction_QuotaAssignmentAction_{
		QuotaAssignmentAction: &pb.RateLimitQuotaResponse_BucketAction_QuotaAssignmentAction{AssignmentTimeToLive: durationpb.New(ttl), RateLimitStrategy: s},
	}}
}
