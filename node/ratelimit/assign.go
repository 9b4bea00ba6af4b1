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
	grantReports = 8
	grantShare   = 4
	// marginMillis makes a grant expire this long before its window ends, to allow for delivery delay.
	marginMillis = 1000
)

// bucketAction tells a client what to do with one bucket.
type bucketAction = pb.RateLimitQuotaResponse_BucketAction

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
	// demand is the number of requests in the last report, whether allowed or denied.
	demand uint64
	idle   int
	// openUntil is when the bucket's allow-all assignment expires.
	openUntil time.Time
}

// receiveReports reads a stream in the background, until it fails or ends.
func receiveReports(
	stream pb.RateLimitQuotaService_StreamRateLimitQuotasServer,
) (<-chan *pb.RateLimitQuotaUsageReports, <-chan error) {
	reports := make(chan *pb.RateLimitQuotaUsageReports)
	failed := make(chan error, 1)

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
	return reports, failed
}

// StreamRateLimitQuotas implements RateLimitQuotaService.
func (q *quotaService) StreamRateLimitQuotas(stream pb.RateLimitQuotaService_StreamRateLimitQuotasServer) error {
	reports, failed := receiveReports(stream)
	state := quotaStream{s: q.s, ctx: stream.Context(), buckets: map[string]*bucket{}}
	renewal := time.NewTicker(time.Second)
	defer renewal.Stop()

	for {
		var actions []*bucketAction
		var err error
		select {
		case err = <-failed:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-q.s.stopping:
			return status.Error(codes.Unavailable, "this node is stopping")
		case r := <-reports:
			actions, err = state.report(r)
		case <-renewal.C:
			actions = state.renew()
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
func (q *quotaStream) report(r *pb.RateLimitQuotaUsageReports) (actions []*bucketAction, err error) {
	if q.domain == "" {
		q.domain = r.GetDomain()
	}
	switch {
	case q.domain == "":
		return nil, status.Error(codes.InvalidArgument, "the first report has no domain")
	case r.GetDomain() != "" && r.GetDomain() != q.domain:
		return nil, status.Error(codes.InvalidArgument, "a stream cannot change its domain")
	case !q.s.open.Load():
		return nil, status.Error(codes.Unavailable, "this node is not ready")
	}

	q.now = 0
	for _, usage := range r.GetBucketQuotaUsages() {
		b, name, err := q.bucketFor(usage.GetBucketId())
		if err != nil {
			return nil, err
		}

		b.left -= min(b.left, usage.GetNumRequestsAllowed())
		b.demand = usage.GetNumRequestsAllowed() + usage.GetNumRequestsDenied()
		if b.demand > 0 {
			b.idle = 0
		} else {
			b.idle++
		}

		if b.idle == idleReports {
			delete(q.buckets, string(name))
			actions = append(actions, abandon(b.id))
			continue
		}
		actions = append(actions, q.assign(b)...)
	}
	return actions, nil
}

// bucketFor finds or creates a bucket. It also returns the bucket's key in q.buckets.
func (q *quotaStream) bucketFor(id *pb.BucketId) (b *bucket, name []byte, err error) {
	var entries [][2]string
	for _, key := range slices.Sorted(maps.Keys(id.GetBucket())) {
		entries = append(entries, [2]string{key, id.GetBucket()[key]})
	}
	name = config.AppendEntries(nil, entries)
	if len(entries) == 0 || len(entries) > maxEntries || len(name) > maxEntryBytes {
		return nil, nil, status.Errorf(codes.InvalidArgument,
			"a bucket has %d entries, but must have 1 to %d, totaling at most %d bytes",
			len(entries), maxEntries, maxEntryBytes)
	}

	b = q.buckets[string(name)]
	if b == nil {
		if len(q.buckets) == maxBuckets {
			return nil, nil, status.Errorf(codes.ResourceExhausted, "a stream can have at most %d buckets", maxBuckets)
		}
		b = &bucket{id: id, entries: entries}
		q.buckets[string(name)] = b
	}
	return b, name, nil
}

// renew makes assignments for buckets whose window has rolled over since the last report.
func (q *quotaStream) renew() (actions []*bucketAction) {
	q.now = 0
	now := q.s.Clock().UnixMilli()
	for _, b := range q.buckets {
		if b.demand > 0 && b.ends != 0 && now >= b.ends {
			actions = append(actions, q.assign(b)...)
		}
	}
	return actions
}

// assign returns a bucket's next assignment, or nil if its current one is sufficient.
func (q *quotaStream) assign(b *bucket) []*bucketAction {
	domain := (*q.s.domains.Load())[q.domain]
	if domain == nil {
		return q.allowAll(b)
	}
	found, entries := domain.Limits.FindBucket(b.entries)
	if found == nil || found.Limit.Unlimited || found.Limit.Shadow {
		return q.allowAll(b)
	}

	if q.now == 0 { // fetch once for all buckets, since it contacts the leader
		now, err := q.s.Now(q.ctx)
		if err != nil {
			return nil // keep the current assignment and retry on the next report
		}
		q.now = now
	}

	h := &hit{entries: entries, descriptor: found}
	_, h.caller = domain.Limits.Find(entries, nil)
	h.request = quota.Request{Owner: domain.Key, Endpoint: found.Limit.Rule, Caller: h, Reserve: true}
	return q.assignUnits(b, domain, h)
}

// allowAll is the part of assign for a bucket that has no enforced limit.
func (q *quotaStream) allowAll(b *bucket) []*bucketAction {
	now := q.s.Clock()
	if b.openUntil.Sub(now) > openAssignment/2 {
		return nil
	}

	b.openUntil = now.Add(openAssignment)
	b.ends = 0
	b.left = 0
	return []*bucketAction{blanket(b.id, typev3.RateLimitStrategy_ALLOW_ALL, openAssignment)}
}

// assignUnits is the part of assign for a bucket with a limit. It grants units of the current window, or denies all
// requests until the window ends.
func (q *quotaStream) assignUnits(b *bucket, domain *config.API, h *hit) []*bucketAction {
	limit := h.descriptor.Limit
	windowMillis := int64(config.LimitSeconds[limit.Unit]) * 1000
	now := q.now
	ends := now - now%windowMillis + windowMillis

	var units uint64
	if b.demand > 0 && ends-now > 2*marginMillis && limit.Max > 0 {
		remaining := h.remaining(q.s.Reading(&h.request, now))
		share := max(remaining/grantShare, 1)
		units = min(b.demand*grantReports, share, uint64(limit.Max), quota.MaxUnits)
	}
	if ends == b.ends && b.left > 0 && units < b.left*grantReports {
		return nil // a new grant would waste too much of the current one
	}

	wasOpen := !b.openUntil.IsZero()
	b.openUntil = time.Time{}

	granted := q.take(&h.request, units)
	if granted > 0 {
		if after, err := q.s.Now(q.ctx); err == nil && after < ends {
			now = after
		} else {
			granted = 0 // the units may belong to either window
		}
	}

	secondsLeft := (ends - now - marginMillis) / 1000
	if granted > 0 && secondsLeft >= 1 {
		b.left = granted
		b.ends = ends
		h.hits = granted
		q.s.metrics.countHits(domain, h)

		refill := time.Duration(2*windowMillis) * time.Millisecond
		return grant(b.id, granted, time.Duration(secondsLeft)*time.Second, refill)
	}

	if b.ends == ends && !wasOpen {
		return nil // the client has the remaining units, or already knows that there are none
	}
	b.left = 0
	b.ends = ends
	ttl := time.Duration(max(secondsLeft, 0)+2) * time.Second // adds back the margin and the rounding
	return []*bucketAction{blanket(b.id, typev3.RateLimitStrategy_DENY_ALL, ttl)}
}

// take reserves up to the given number of units and returns how many it got. It halves the request until it
// fits in the window.
func (q *quotaStream) take(request *quota.Request, units uint64) uint64 {
	for ; units > 0; units /= 2 {
		request.Units = uint32(units)
		v, err := q.s.Quota.Take(request)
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
func grant(id *pb.BucketId, units uint64, ttl, refill time.Duration) []*bucketAction {
	return []*bucketAction{
		blanket(id, typev3.RateLimitStrategy_DENY_ALL, ttl),
		action(id, ttl, &typev3.RateLimitStrategy{Strategy: &typev3.RateLimitStrategy_TokenBucket{
			TokenBucket: &typev3.TokenBucket{MaxTokens: uint32(units), FillInterval: durationpb.New(refill)},
		}}),
	}
}

func blanket(id *pb.BucketId, rule typev3.RateLimitStrategy_BlanketRule, ttl time.Duration) *bucketAction {
	return action(id, ttl, &typev3.RateLimitStrategy{Strategy: &typev3.RateLimitStrategy_BlanketRule_{BlanketRule: rule}})
}

func action(id *pb.BucketId, ttl time.Duration, s *typev3.RateLimitStrategy) *bucketAction {
	assignment := &pb.RateLimitQuotaResponse_BucketAction_QuotaAssignmentAction{
		AssignmentTimeToLive: durationpb.New(ttl),
		RateLimitStrategy:    s,
	}
	return &bucketAction{
		BucketId:     id,
		BucketAction: &pb.RateLimitQuotaResponse_BucketAction_QuotaAssignmentAction_{QuotaAssignmentAction: assignment},
	}
}

// abandon tells the client to stop reporting a bucket.
func abandon(id *pb.BucketId) *bucketAction {
	return &bucketAction{
		BucketId: id,
		BucketAction: &pb.RateLimitQuotaResponse_BucketAction_AbandonAction_{
			AbandonAction: &pb.RateLimitQuotaResponse_BucketAction_AbandonAction{},
		},
	}
}
