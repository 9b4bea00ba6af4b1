package limits

import (
	"context"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	common "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	pb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const rateLimits = `
domain: shop
descriptors:
- {key: three, rate_limit: {unit: year, requests_per_unit: 3, name: three}}
- {key: one, rate_limit: {unit: year, requests_per_unit: 1}}
- {key: none, rate_limit: {unit: year, requests_per_unit: 0}}
- {key: free, rate_limit: {unlimited: true}}
- {key: better, rate_limit: {unit: year, requests_per_unit: 9, replaces: [{name: three}]}}
- {key: shadow, shadow_mode: true, rate_limit: {unit: year, requests_per_unit: 1}}
- {key: quota, quota_mode: true, rate_limit: {unit: year, requests_per_unit: 1}}
- {key: quota2, quota_mode: true, rate_limit: {unit: year, requests_per_unit: 2}}
- {key: load, rate_limit: {unit: year, requests_per_unit: 10000}}
`

// withRateLimits enables the rate limit service.
func withRateLimits(c *nodetest.Config) {
	c.RateLimit.Listen, c.RateLimit.HTTP, c.RateLimit.Headers = "127.0.0.1:0", "127.0.0.1:0", true
}

// rateLimitClient returns a client that calls a node like Envoy.
func rateLimitClient(t *testing.T, addr string) pb.RateLimitServiceClient {
	t.Helper()
	return pb.NewRateLimitServiceClient(rateLimitConn(t, addr))
}

func rateLimitConn(t *testing.T, addr string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// descriptor parses "key=value key=value".
func descriptor(text string) *common.RateLimitDescriptor {
	d := &common.RateLimitDescriptor{}
	for _, entry := range strings.Fields(text) {
		key, value, _ := strings.Cut(entry, "=")
		d.Entries = append(d.Entries, &common.RateLimitDescriptor_Entry{Key: key, Value: value})
	}
	return d
}

func rateLimitCall(descriptors ...*common.RateLimitDescriptor) *pb.RateLimitRequest {
	return &pb.RateLimitRequest{Domain: "shop", Descriptors: descriptors}
}

func hitting(n uint64, d *common.RateLimitDescriptor) *common.RateLimitDescriptor {
	d.HitsAddend = wrapperspb.UInt64(n)
	return d
}

func returning(n uint64, d *common.RateLimitDescriptor) *common.RateLimitDescriptor {
	d.IsNegativeHits = true
	return hitting(n, d)
}

func bringing(limit uint32, unit typev3.RateLimitUnit, d *common.RateLimitDescriptor) *common.RateLimitDescriptor {
	d.Limit = &common.RateLimitDescriptor_RateLimitOverride{RequestsPerUnit: limit, Unit: unit}
	return d
}

// TestRateLimitMeaning checks that the service's responses match the reference implementation, rotating through
// all nodes.
func TestRateLimitMeaning(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3, withRateLimits)
	c.Deploy(rateLimits)
	var clients []pb.RateLimitServiceClient
	for _, n := range c.Nodes {
		clients = append(clients, rateLimitClient(t, n.RateLimitAddr()))
	}
	const year = typev3.RateLimitUnit_YEAR
	for i, tc := range []struct {
		call *pb.RateLimitRequest
		// want starts with the overall result, followed by each descriptor's result and remaining count.
		want string
	}{
		{&pb.RateLimitRequest{Domain: "other", Descriptors: []*common.RateLimitDescriptor{descriptor("three=a")}}, "ok ok:0"},
		{rateLimitCall(descriptor("unknown=a"), descriptor("three=a more=b"), descriptor("")), "ok ok:0 ok:0 ok:0"},
		{rateLimitCall(descriptor("three=a")), "ok ok:2"},
		{rateLimitCall(descriptor("three=b")), "ok ok:2"},
		{rateLimitCall(hitting(2, descriptor("three=a"))), "ok ok:0"},
		{rateLimitCall(hitting(0, descriptor("three=a"))), "ok ok:0"},
		{rateLimitCall(descriptor("three=a")), "over over:0"},
		{rateLimitCall(hitting(3, descriptor("three=b"))), "over over:0"},
		{rateLimitCall(descriptor("three=b")), "over over:0"}, // the rejected request exhausted the window
		{rateLimitCall(hitting(0, descriptor("three=b"))), "over over:0"},
		{rateLimitCall(returning(2, descriptor("three=b"))), "over over:0"},
		{rateLimitCall(hitting(3, descriptor("three=f"))), "ok ok:0"},
		{rateLimitCall(returning(2, descriptor("three=f"))), "ok ok:2"},
		{rateLimitCall(hitting(1, descriptor("three=f"))), "ok ok:1"},
		{rateLimitCall(returning(100, descriptor("three=f"))), "ok ok:3"}, // a refund cannot exceed the usage
		{rateLimitCall(returning(1, descriptor("three=g"))), "ok ok:3"},
		{rateLimitCall(hitting(0, descriptor("none=a"))), "ok ok:0"},
		{rateLimitCall(descriptor("none=a")), "over over:0"},
		{rateLimitCall(descriptor("free=a")), "ok ok:4294967295"},
		{rateLimitCall(descriptor("one=a"), descriptor("three=c")), "ok ok:0 ok:2"},
		{rateLimitCall(descriptor("one=a"), descriptor("three=c")), "over over:0 ok:1"},
		{rateLimitCall(descriptor("three=a"), descriptor("better=a")), "ok ok:0 ok:8"},
		{rateLimitCall(descriptor("shadow=a")), "ok ok:0"},
		{rateLimitCall(descriptor("shadow=a")), "ok ok:0"},
		{rateLimitCall(descriptor("quota=a"), descriptor("quota2=a")), "ok ok:0 ok:1"},
		{rateLimitCall(descriptor("quota=a"), descriptor("quota2=a")), "ok over:0 ok:0"},
		{rateLimitCall(descriptor("quota=a"), descriptor("quota2=a")), "over over:0 over:0"},
		{rateLimitCall(bringing(2, year, descriptor("any=a"))), "ok ok:1"},
		{rateLimitCall(bringing(2, year, descriptor("any=a"))), "ok ok:0"},
		{rateLimitCall(bringing(2, year, descriptor("any=a"))), "over over:0"},
		{rateLimitCall(bringing(3, year, descriptor("any=a"))), "ok ok:2"},
		{rateLimitCall(bringing(0, year, descriptor("any=a"))), "over over:0"},
		{&pb.RateLimitRequest{Domain: "shop", HitsAddend: 3, Descriptors: []*common.RateLimitDescriptor{descriptor("three=d"), hitting(1, descriptor("three=e"))}}, "ok ok:0 ok:2"},
	} {
		response, err := clients[i%len(clients)].ShouldRateLimit(t.Context(), tc.call)
		if err != nil {
			t.Errorf("%v: %v", tc.call, err)
			continue
		}
		if got := verdicts(response); got != tc.want {
			t.Errorf("request %d, %v:\n got %s\nwant %s", i, tc.call, got, tc.want)
		}
	}
	for _, tc := range []struct {
		call *pb.RateLimitRequest
		want codes.Code
	}{
		{&pb.RateLimitRequest{Descriptors: []*common.RateLimitDescriptor{descriptor("one=a")}}, codes.InvalidArgument},
		{&pb.RateLimitRequest{Domain: "shop"}, codes.InvalidArgument},
		{rateLimitCall(descriptor("one=" + strings.Repeat("x", 5000))), codes.InvalidArgument},
		{rateLimitCall(bringing(1, typev3.RateLimitUnit_UNKNOWN, descriptor("one=a"))), codes.InvalidArgument},
	} {
		if _, err := clients[0].ShouldRateLimit(t.Context(), tc.call); status.Code(err) != tc.want {
			t.Errorf("%.200v: %v, want %v", tc.call, err, tc.want)
		}
	}
}

func verdicts(response *pb.RateLimitResponse) string {
	word := map[pb.RateLimitResponse_Code]string{pb.RateLimitResponse_OK: "ok", pb.RateLimitResponse_OVER_LIMIT: "over"}
	text := word[response.GetOverallCode()]
	for _, s := range response.GetStatuses() {
		text += " " + word[s.GetCode()] + ":" + strconv.FormatUint(uint64(s.GetLimitRemaining()), 10)
	}
	return text
}

// TestRateLimitResponse checks the full response over both gRPC and JSON.
func TestRateLimitResponse(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, withRateLimits)
	c.Deploy(rateLimits)
	n := c.Nodes[0]
	response, err := rateLimitClient(t, n.RateLimitAddr()).ShouldRateLimit(t.Context(), rateLimitCall(descriptor("three=a")))
	if err != nil {
		t.Fatal(err)
	}
	const year = 365 * 86_400
	one := response.GetStatuses()[0]
	now := time.Now().Unix()
	if l := one.GetCurrentLimit(); l.GetRequestsPerUnit() != 3 || l.GetUnit() != pb.RateLimitResponse_RateLimit_YEAR || l.GetName() != "three" {
		t.Errorf("limit %v", l)
	}
	if reset := one.GetDurationUntilReset().GetSeconds(); math.Abs(float64(reset-(year-now%year))) > 60 {
		t.Errorf("reset in %d s, want %d", reset, year-now%year)
	}
	if h := response.GetResponseHeadersToAdd(); len(h) != 3 || h[0].GetKey() != "RateLimit-Limit" || h[0].GetValue() != "3" || h[1].GetValue() != "2" {
		t.Errorf("headers %v", h)
	}
	health := grpc_health_v1.NewHealthClient(rateLimitConn(t, n.RateLimitAddr()))
	for _, name := range []string{"", "ratelimit"} {
		if got, err := health.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{Service: name}); err != nil || got.GetStatus() != grpc_health_v1.HealthCheckResponse_SERVING {
			t.Errorf("health of %q: %v, %v", name, got, err)
		}
	}
	for i, want := range []int{200, 200, 429} {
		resp, err := http.Post("http://"+n.RateLimitHTTPAddr()+"/json", "application/json", strings.NewReader(`{"domain":"shop","descriptors":[{"entries":[{"key":"three","value":"a"}]}]}`))
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != want || !strings.Contains(string(body), "overallCode") {
			t.Errorf("request %d over HTTP: %d %s, want %d", i, resp.StatusCode, body, want)
		}
	}
}

// TestRateLimitIsExact checks that 200 callers on three nodes get exactly 10,000 hits, and none after a
// rejection. If the leader is killed, only its units may be lost.
func TestRateLimitIsExact(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	t.Parallel()
	for _, kill := range []bool{false, true} {
		t.Run(map[bool]string{false: "all nodes up", true: "leader killed"}[kill], func(t *testing.T) {
			c := nodetest.Start(t, 3, withRateLimits)
			c.Deploy(rateLimits)
			var ok, over, late, failed atomic.Int64
			var refused atomic.Bool
			ctx, cancel := context.WithTimeout(t.Context(), nodetest.Timeout)
			defer cancel()
			var wg sync.WaitGroup
			leader := c.Leader()
			for i := range 200 {
				client := rateLimitClient(t, c.Nodes[i%3].RateLimitAddr())
				wg.Go(func() {
					for range 100 {
						after := refused.Load()
						response, err := client.ShouldRateLimit(ctx, rateLimitCall(descriptor("load=a")))
						switch {
						case err != nil:
							failed.Add(1)
						case response.GetOverallCode() == pb.RateLimitResponse_OVER_LIMIT:
							refused.Store(true)
							over.Add(1)
							return
						default:
							if after {
								late.Add(1)
							}
							if ok.Add(1) == 3000 && kill {
								wg.Go(leader.Kill)
							}
						}
					}
				})
			}
			wg.Wait()
			up, now := c.Up()[0], int64(0)
			poll.Until(t, "there is a leader", func() error {
				var err error
				now, err = up.Cluster().Refresh(t.Context())
				return err
			})
			var lost uint64
			caller := config.AppendEntries(nil, [][2]string{{"load", "a"}})
			for _, r := range up.Store().CallerReadings(config.LimitsKey("shop"), now, func(quota.By) []byte { return caller }) {
				lost += r.Lost
			}
			t.Logf("%d ok, %d over the limit, %d failed, %d units lost", ok.Load(), over.Load(), failed.Load(), lost)
			if ok.Load() > 10_000 || late.Load() > 0 || !kill && (ok.Load() != 10_000 || failed.Load() > 0) {
				t.Errorf("%d ok of 10,000, %d after a rejection, %d failed", ok.Load(), late.Load(), failed.Load())
			}
		})
	}
}
