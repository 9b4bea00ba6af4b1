package limits

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tollgate/tollgate/node/nodetest"
)

// quotaFilter mimics Envoy's rate_limit_quota filter (global_client_impl.cc). It rejects requests without an
// assignment. A changed token bucket inherits the old one's fill ratio, and an identical one is left as it is.
type quotaFilter struct {
	mu              sync.Mutex
	allowed, denied uint64
	strategy        *typev3.RateLimitStrategy // nil without an assignment
	tokens, most    float64
	expires         time.Time
}

func (f *quotaFilter) request() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	ok := false
	if f.strategy != nil && time.Now().Before(f.expires) {
		if f.strategy.GetTokenBucket() != nil {
			if ok = f.tokens >= 1; ok {
				f.tokens--
			}
		} else {
			ok = f.strategy.GetBlanketRule() == typev3.RateLimitStrategy_ALLOW_ALL
		}
	}
	if ok {
		f.allowed++
	} else {
		f.denied++
	}
	return ok
}

func (f *quotaFilter) assign(a *pb.RateLimitQuotaResponse_BucketAction_QuotaAssignmentAction) {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := a.GetRateLimitStrategy()
	if b := next.GetTokenBucket(); b != nil {
		old := f.strategy.GetTokenBucket()
		if old == nil || old.GetMaxTokens() != b.GetMaxTokens() || old.GetTokensPerFill().GetValue() != b.GetTokensPerFill().GetValue() {
			part := 1.0
			if old != nil {
				part = f.tokens / f.most
			}
			f.most = float64(b.GetMaxTokens())
			f.tokens = math.Floor(f.most * part)
		}
	}
	f.strategy, f.expires = next, time.Now().Add(time.Duration(a.GetAssignmentTimeToLive().GetSeconds())*time.Second)
}

// reportPause is longer than a busy node takes to handle a report. With stale reports, a node would replace
// grants that still have units, and those would be lost.
const reportPause = 500 * time.Millisecond

// run sends reports to a node until ctx is canceled.
func (f *quotaFilter) run(ctx context.Context, t *testing.T, addr string) {
	stream, err := pb.NewRateLimitQuotaServiceClient(rateLimitConn(t, addr)).StreamRateLimitQuotas(ctx)
	if err != nil {
		t.Error(err)
		return
	}
	go func() {
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			for _, a := range r.GetBucketAction() {
				f.assign(a.GetQuotaAssignmentAction())
			}
		}
	}()
	for ctx.Err() == nil {
		f.mu.Lock()
		usage := &pb.RateLimitQuotaUsageReports_BucketQuotaUsage{
			BucketId:    &pb.BucketId{Bucket: map[string]string{"user": "kim", "plan": "free"}},
			TimeElapsed: durationpb.New(time.Second), NumRequestsAllowed: f.allowed, NumRequestsDenied: f.denied,
		}
		f.allowed, f.denied = 0, 0
		f.mu.Unlock()
		if stream.Send(&pb.RateLimitQuotaUsageReports{Domain: "shop", BucketQuotaUsages: []*pb.RateLimitQuotaUsageReports_BucketQuotaUsage{usage}}) != nil {
			return
		}
		time.Sleep(reportPause)
	}
}

// TestRateLimitQuotas checks that three locally counting clients never exceed the limit and come close to it,
// even though one is killed with unused units.
func TestRateLimitQuotas(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3, withRateLimits)
	const limit = 5000
	c.Deploy(`
domain: shop
descriptors:
- {key: plan, value: free, descriptors: [{key: user, rate_limit: {unit: year, requests_per_unit: 5000}}]}
`)
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Timeout)
	defer cancel()
	var admitted atomic.Int64
	var wg sync.WaitGroup
	for i, n := range c.Nodes {
		f := &quotaFilter{}
		own, kill := context.WithCancel(ctx)
		defer kill()
		wg.Go(func() { f.run(own, t, n.RateLimitAddr()) })
		wg.Go(func() {
			for own.Err() == nil && admitted.Load() < limit {
				if f.request() {
					if admitted.Add(1) > limit/2 && i == 0 {
						kill()
					}
				}
				time.Sleep(2 * time.Millisecond)
			}
		})
	}
	wg.Go(func() { // until the client admits nothing more
		for last, since := int64(-1), time.Now(); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			now := admitted.Load()
			if now != last {
				last, since = now, time.Now()
			}
			if time.Since(since) > 10*reportPause && now >= limit*7/10 {
				cancel()
			}
		}
	})
	wg.Wait()
	t.Logf("%d of %d admitted", admitted.Load(), limit)
	if got := admitted.Load(); got > limit || got < limit*7/10 {
		t.Errorf("%d requests admitted of a limit of %d", got, limit)
	}
}
