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

	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

const (
	// maxBuckets is the maximum number of buckets per stream.
	maxBuckets = 10_000
	// idleReports is the number of consecutive empty reports after which a bucket is abandoned.
	idleReports = 60
	// openAssignment is the TTL of the assignment that allows all requests in a bucket with no limit.
	openAssignment = time.Hour
	// A grant is sized to last for grantReports usage reports. It is replaced when what remains would not last
	// until the next report, and that remainder is lost. To leave units for other clients, a grant never
	// exceeds 1/grantShare of the units left in the window.
	grantReports, grantShare = 8, 4
	// marginMillis makes a grant expire this long before its window ends, to allow for delivery delay.
	marginMillis = 1000
)

// quotaService implements Envoy's RateLimitQuotaService, which grants units to clients in advance.
type quotaService struct {
	pb.UnimplementedRateLimitQuotaServiceServer
	s *Service
}

// bucket tracks one of a client's local counters and its current grant.
type bucket struct {
	id      *pb.BucketId
	entries [][2]string // sorted
	// left is a lower bound on the unused part of the last grant. The ends field is when that grant's window
	// ends, in cluster time.
	left uint64
	ends int64
	// wants is the number of requests in the last report, whether allowed or denied.
	wants uint64
	idle  int
	// open is when the bucket's allow-all assignment expires.
	open time.Time
}

// StreamRateLimitQuotas implements RateLimitQuotaService.
func (q *quotaService) StreamRateLimitQuotas(stream pb.RateLimitQuotaService_StreamRateLimitQuotasServer) error {
	reports, failed := make(chan *pb.RateLimitQuotaUsageReports), make(chan error, 1)
	go func() { // exits when the stream ends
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
	a := quotaStream{s: q.s, ctx: stream.Context(), buckets: map[string]*bucket{}}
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
			return status.Error(codes.Unavailable, "this node is stopping")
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

// quotaStream is the state of one stream.
type quotaStream struct {
	s       *Service
	ctx     context.Context
	domain  string
	buckets map[string]*bucket
	// now is the cluster time for the current report in milliseconds, or 0 if it has not been fetched.
	now int64
}

// report processes a usage report and returns any new assignments.
func (a *quotaStream) report(r *pb.RateLimitQuotaUsageReports) (actions []*pb.RateLimitQuotaResponse_BucketAction, err error) {
	if a.domain == "" {
		a.domain = r.GetDomain()
	}
	switch {
	case a.domain == "":
		return nil, status.Error(codes.InvalidArgument, "the first report has no domain")
	case r.GetDomain() != "" && r.GetDomain() != a.domain:
		return nil, status.Error(codes.InvalidArgument, "a stream cannot change its domain")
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
		name = config.AppendEntries(name, entries)
		if len(entries) == 0 || len(entries) > maxEntries || len(name) > maxEntryBytes {
			return nil, status.Errorf(codes.InvalidArgument, "a bucket has %d entries, but must have 1 to %d, totaling at most %d bytes", len(entries), maxEntries, maxEntryBytes)
		}
		b := a.buckets[string(name)]
		if b == nil {
			if len(a.buckets) == maxBuckets {
				return nil, status.Errorf(codes.ResourceExhausted, "a stream can have at most %d buckets", maxBuckets)
			}
			b = &bucket{id: usage.GetBucketId(), entries: entries}
			a.buckets[string(name)] = b
		}
		b.left -= min(b.left, usage.GetNumRequestsAllowed())
		b.wants = usage.GetNumRequestsAllowed() + usage.GetNumRequestsDenied()
		if b.wants > 0 {
			b.idle = 0
		} else {
			b.idle++
			if b.idle == idleReports {
				delete(a.buckets, string(name))
				actions = append(actions, &pb.RateLimitQuotaResponse_BucketAction{
					BucketId: b.id, BucketAction: &pb.RateLimitQuotaResponse_BucketAction_AbandonAction_{AbandonAction: &pb.RateLimitQuotaResponse_BucketAction_AbandonAction{}},
				})
				continue
			}
		}
		actions = append(actions, a.assign(b)...)
	}
	return actions, nil
}

// renew makes assignments for buckets whose window has rolled over since the last report.
func (a *quotaStream) renew() (actions []*pb.RateLimitQuotaResponse_BucketAction) {
	a.now = 0
	now := a.s.Clock().UnixMilli()
	for _, b := range a.buckets {
		if b.wants > 0 && b.ends != 0 && now >= b.ends {
			actions = append(actions, a.assign(b)...)
		}
	}
	return actions
}

// assign returns a bucket's next assignment, or nil if its current one is sufficient.
func (a *quotaStream) assign(b *bucket) []*pb.RateLimitQuotaResponse_BucketAction {
	domain := (*a.s.domains.Load())[a.domain]
	var found *config.Descriptor
	h := &hit{}
	if domain != nil {
		found, h.entries = domain.Limits.FindBucket(b.entries)
		if found != nil {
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
	length := int64(config.LimitSeconds[found.Limit.Unit]) * 1000
	if a.now == 0 { // fetch once for all buckets, since it contacts the leader
		var err error
		if a.now, err = a.s.Now(a.ctx); err != nil {
			a.now = 0
			return nil // keep the current assignment and retry on the next report
		}
	}
	now := a.now
	ends := now - now%length + length
	h.call = quota.Request{Owner: domain.Key, Endpoint: found.Limit.Rule, Caller: h, Reserve: true}
	units := uint64(0)
	if b.wants > 0 && ends-now > 2*marginMillis && found.Limit.Max > 0 {
		units = min(b.wants*grantReports, max(h.remaining(a.s.Reading(&h.call, a.now))/grantShare, 1), uint64(found.Limit.Max), quota.MaxUnits)
	}
	if ends == b.ends && b.left > 0 && units < b.left*grantReports {
		return nil // a new grant would waste too much of the current one
	}
	wasOpen := !b.open.IsZero()
	b.open = time.Time{}
	granted, after := a.take(&h.call, units), now
	if granted > 0 {
		var err error
		if after, err = a.s.Now(a.ctx); err != nil || after >= ends { // the units may belong to either window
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
		return nil // the client has the remaining units, or already knows that there are none
	}
	b.left, b.ends = 0, ends
	return []*pb.RateLimitQuotaResponse_BucketAction{blanket(b.id, typev3.RateLimitStrategy_DENY_ALL, time.Duration(max(left, 0)+2)*time.Second)}
}

// take reserves up to the given number of units and returns how many it got. It halves the request until it
// fits in the window.
func (a *quotaStream) take(c *quota.Request, units uint64) uint64 {
	for ; units > 0; units /= 2 {
		c.Units = uint32(units)
		v, err := a.s.Quota.Take(c)
		if err != nil {
			return 0
		}
		if v.Admitted {
			charge.Grant(&v, units) // the client may use them all
			return units
		}
	}
	return 0
}

// grant assigns a token bucket with the given units, which is not refilled during its TTL. A deny-all action is
// sent first so that the bucket starts full. Without it, the client would fill the new bucket only to the same
// fraction as the old one, or would keep the old bucket if the two were identical.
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
