package regions

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/rig"
	"github.com/tollgate/tollgate/node/nodetest/program"
)

// delay is the one-way latency between regions, as between continents.
const delay = 75 * time.Millisecond

// names are the regions.
var names = []string{"eu", "us", "ap"}

// demand is the request rate during one period.
type demand struct {
	time.Duration
	rates [3]float64 // requests per second per region
}

// tally holds the outcomes of one region's requests.
type tally struct {
	admitted, rejected, undecided, failed, lost int
	// slow counts the requests that took at least a round trip to another region.
	slow int
	// longest is the duration of the slowest request.
	longest time.Duration
	// latency is in µs, measured from when each request was due.
	latency *hdrhistogram.Histogram
	// counters holds the admitted requests per counter.
	counters []int
}

func (t *tally) String() string {
	return fmt.Sprintf("%d admitted, %d refused, %d undecided, %d failed, %d without a response, %d slow; p50 %.2f ms, p99 %.2f ms, at most %.0f ms",
		t.admitted, t.rejected, t.undecided, t.failed, t.lost, t.slow, millis(t.latency, 50), millis(t.latency, 99), t.longest.Seconds()*1000)
}

func millis(h *hdrhistogram.Histogram, quantile float64) float64 {
	return float64(h.ValueAtQuantile(quantile)) / 1000
}

// trial is three regions under load.
type trial struct {
	*rig.Regions
	origin *rig.Origin
	dead   [3]atomic.Bool
}

func open(tb testing.TB) *trial {
	binary := program.Path(tb)
	r, err := rig.OpenRegions(tb.Context(), rig.RegionsConfig{Binary: binary, Dir: tb.TempDir(), Names: names, Delay: delay})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(r.Close)
	origin, err := rig.OpenOrigin()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := origin.Close(); err != nil {
			tb.Error(err)
		}
	})
	return &trial{Regions: r, origin: origin}
}

// share deploys an API with a limit split evenly across the regions, and waits until each has its share. units
// is the cost per request, and more holds extra fields for the limit.
func (t *trial) share(ctx context.Context, domain string, maximum, units int, more string) error {
	document := fmt.Appendf(nil, `{"swagger":"2.0","info":{"title":%q},"basePath":"/%s","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"USAGE_COST":{"units":%d},"MOCK":{"statusCode":200,"body":"yes"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q},"USAGE_QUOTA":{"usageQuotaBeans":[
			{"maxUsageQuota":%d,"period":{"unit":"day","timeZone":%q},"regions":{"eu":1,"us":1,"ap":1}%s}]}}}}`,
		domain, domain, units, t.origin.URL(), maximum, noon(time.Now()), more)
	if err := t.Deploy(ctx, rig.API{Key: domain, Document: document}); err != nil {
		return err
	}
	return t.AwaitShares(ctx, domain)
}

// noon returns a time zone in which the day will not end soon.
func noon(now time.Time) string {
	return fmt.Sprintf("Etc/GMT%+d", now.UTC().Hour()-12) // POSIX inverts the sign
}

// run sends every region's requests and returns their outcomes.
func (t *trial) run(ctx context.Context, counters int, prepare func(region int) func(*fasthttp.Request, int, int) int, demands ...demand) ([]*tally, error) {
	tallies := make([]*tally, len(names))
	errs := make([]error, len(names))
	var wg sync.WaitGroup
	for i := range names {
		tallies[i] = &tally{latency: hdrhistogram.New(1, int64(time.Minute/time.Microsecond), 3), counters: make([]int, counters)}
		wg.Go(func() { errs[i] = t.request(ctx, i, prepare(i), demands, tallies[i]) })
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			return nil, fmt.Errorf("the load of region %s: %w", names[i], err)
		}
	}
	return tallies, nil
}

func (t *trial) request(ctx context.Context, region int, prepare func(*fasthttp.Request, int, int) int, demands []demand, sum *tally) error {
	for _, d := range demands {
		if t.dead[region].Load() {
			return nil
		}
		out, err := load.Run(ctx, load.Plan{
			Addresses: t.Clusters[region].Addresses(), Connections: 32, Rate: d.rates[region],
			Slice: d.Duration, Slices: 1, Prepare: prepare, Counters: len(sum.counters),
		})
		if err != nil {
			return err
		}
		sum.latency.Merge(out.Latency)
		for _, c := range out.Requests {
			switch c.Verdict {
			case load.Admitted:
				sum.admitted++
				sum.counters[c.Counter]++
			case load.Rejected:
				sum.rejected++
			case load.Undecided:
				sum.undecided++
			case load.Failed:
				sum.failed++
			case load.Unknown:
				sum.lost++
			}
			sum.longest = max(sum.longest, c.End-c.Begin)
			if c.End-c.Begin >= 2*delay {
				sum.slow++
			}
		}
	}
	return nil
}

// kill stops a region permanently.
func (t *trial) kill(ctx context.Context, region int) error {
	t.dead[region].Store(true)
	_, err := t.Clusters[region].Kill(ctx, t.Clusters[region].Nodes[0])
	return err
}
