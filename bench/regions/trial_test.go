package regions

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/rig"
)

// delay is the way from one region to another, as between continents.
const delay = 75 * time.Millisecond

// names are the regions.
var names = []string{"eu", "us", "ap"}

// demand is the calls of some time.
type demand struct {
	time.Duration
	rates [3]float64 // calls a second in each region
}

// tally is what became of the calls of one region.
type tally struct {
	admitted, rejected, undecided, failed, lost int
	// slow calls took as long as a message to another region and back.
	slow int
	// longest is the time of the slowest call.
	longest time.Duration
	// latency is in µs, and counts from the time that a call was due.
	latency *hdrhistogram.Histogram
	// counters are the admitted calls of each counter.
	counters []int
}

func (t *tally) String() string {
	return fmt.Sprintf("%d admitted, %d refused, %d undecided, %d failed, %d without an answer, %d slow; p50 %.2f ms, p99 %.2f ms, at most %.0f ms",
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
	binary := filepath.Join(tb.TempDir(), "tollgate")
	if out, err := exec.Command("go", "build", "-C", "../..", "-o", binary, "./cmd/tollgate").CombinedOutput(); err != nil {
		tb.Fatalf("go build: %v\n%s", err, out)
	}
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

// share deploys a domain with a condition that all regions share evenly, and waits until each has its share. A call costs
// some units; more are members of the condition.
func (t *trial) share(ctx context.Context, domain string, maximum, units int, more string) error {
	document := fmt.Appendf(nil, `{"swagger":"2.0","info":{"title":%q},"basePath":"/%s","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"USAGE_COST":{"units":%d},"MOCK":{"statusCode":200,"body":"yes"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q},"USAGE_QUOTA":{"usageQuotaBeans":[
			{"maxUsageQuota":%d,"period":{"unit":"day","timeZone":%q},"regions":{"eu":1,"us":1,"ap":1}%s}]}}}}`,
		domain, domain, units, t.origin.URL(), maximum, noon(time.Now()), more)
	if err := t.Deploy(ctx, rig.Domain{Key: domain, Document: document}); err != nil {
		return err
	}
	return t.AwaitShares(ctx, domain)
}

// noon is a time zone in which the day does not end soon.
func noon(now time.Time) string {
	return fmt.Sprintf("Etc/GMT%+d", now.UTC().Hour()-12) // the sign is that of POSIX
}

// run makes the calls of all regions, and returns what became of them.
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

// kill ends a region for good.
func (t *trial) kill(ctx context.Context, region int) error {
	t.dead[region].Store(true)
	return t.Clusters[region].Kill(ctx, t.Clusters[region].Nodes[0])
}
