package peers

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/bench/load"
)

const (
	// limitCallers is the number of concurrent callers across all instances of a rate limit service.
	limitCallers = 48
	// limitRound is how long each service is under load per round, after a short warm-up.
	limitRound, limitWarmup = 3 * time.Second, 500 * time.Millisecond
)

// limitService is one of the services being compared.
type limitService struct {
	name   string
	caller *ratelimitCaller
	cpu    func() (float64, error)
	rounds []limitFigures
}

// limitFigures holds calls per second, CPU seconds per call, and latencies in ms.
type limitFigures struct{ rate, cpu, p50, p99 float64 }

// BenchmarkRateLimit compares three Tollgate nodes with three instances of envoyproxy/ratelimit and their
// Redis, using the same gRPC calls and config file. Each iteration loads both in turn.
func BenchmarkRateLimit(b *testing.B) {
	i := slices.IndexFunc(Peers, func(p Peer) bool { return p.Duty == RatelimitQuota })
	dir := b.TempDir()
	running, err := Peers[i].Start(context.Background(), Site{Directories: Directories(), Dir: dir, Instances: quotaInstances, Limit: 1000})
	if err != nil {
		b.Skipf("make bench-peers builds it, and it needs a Redis: %v", err)
	}
	b.Cleanup(func() { _ = running.Stop() })
	grpc, err := addresses(quotaInstances)
	if err != nil {
		b.Fatal(err)
	}
	var flags [][]string
	for _, addr := range grpc {
		flags = append(flags, []string{"--ratelimit-listen", addr})
	}
	nodes := startNodes(b, flags...)
	nodes.command(b, "ratelimit", "apply", "-f", filepath.Join(dir, "ratelimit/config/limits.yaml"))
	services := []*limitService{{name: "reference", cpu: running.CPU}, {name: "tollgate", cpu: nodes.cpu}}
	for i, list := range [][]string{running.Addresses, grpc} {
		if services[i].caller, err = dialRatelimit(list, ratelimitConnections); err != nil {
			b.Fatal(err)
		}
		defer services[i].caller.close()
	}
	for b.Loop() {
		for _, s := range services {
			s.round(b)
		}
	}
	for _, f := range []struct {
		name string
		of   func(limitFigures) float64
	}{
		{"req/s", func(f limitFigures) float64 { return f.rate }}, {"µs-CPU/req", func(f limitFigures) float64 { return f.cpu * 1e6 }},
		{"ms-p50", func(f limitFigures) float64 { return f.p50 }}, {"ms-p99", func(f limitFigures) float64 { return f.p99 }},
	} {
		for _, s := range services {
			var all []float64
			for _, r := range s.rounds {
				all = append(all, f.of(r))
			}
			slices.Sort(all)
			b.ReportMetric(all[len(all)/2], s.name+"-"+f.name)
		}
	}
	b.ReportMetric(0, "ns/op")
}

// round loads the service for one round.
func (s *limitService) round(b *testing.B) {
	b.Helper()
	request := rateLimitRequest(ratelimitDomain, ratelimitKey, farValue)
	var before, after float64
	out, err := load.Run(b.Context(), load.Plan{
		Connections: limitCallers, Warmup: limitWarmup, Slice: limitRound, Slices: 1, Timeout: 5 * time.Second,
		Call: func(ctx context.Context, caller int) load.Verdict {
			v, _ := s.caller.decide(ctx, caller, request, farLimit)
			return v
		},
		OnSlice: func(i int) {
			at := &before
			if i == 1 {
				at = &after
			}
			var err error
			if *at, err = s.cpu(); err != nil {
				b.Error(err)
			}
		},
	})
	if err != nil {
		b.Fatal(err)
	}
	if c := out.Counts; c.Failed+c.Unknown > 0 || out.Slices[0].Requests == 0 {
		b.Fatalf("%s: %+v", s.name, c)
	}
	one := out.Slices[0]
	s.rounds = append(s.rounds, limitFigures{float64(one.Requests) / one.Seconds, (after - before) / float64(one.Requests), one.P50, one.P99})
}

// BenchmarkRateLimitValues calls a node with 100,000 different values of one limit, each once.
func BenchmarkRateLimitValues(b *testing.B) {
	const values = 100_000
	grpc, err := addresses(1)
	if err != nil {
		b.Fatal(err)
	}
	limits := filepath.Join(b.TempDir(), "limits.yaml")
	if err := os.WriteFile(limits, []byte("domain: bench\ndescriptors:\n- {key: user, rate_limit: {unit: hour, requests_per_unit: 100}}\n"), 0o600); err != nil {
		b.Fatal(err)
	}
	nodes := startNodes(b, []string{"--ratelimit-listen", grpc[0]})
	nodes.command(b, "ratelimit", "apply", "-f", limits)
	caller, err := dialRatelimit(grpc, ratelimitConnections)
	if err != nil {
		b.Fatal(err)
	}
	defer caller.close()
	before, err := nodes.processes[0].PeakMemory()
	if err != nil {
		b.Fatal(err)
	}
	took := make([]time.Duration, values)
	var wg sync.WaitGroup
	for c := range limitCallers {
		wg.Go(func() {
			for i := c; i < values; i += limitCallers {
				begin := time.Now()
				if v, err := caller.decide(context.Background(), c, rateLimitRequest("bench", "user", strconv.Itoa(i)), 100); v != load.Admitted {
					b.Error(v, err)
					return
				}
				took[i] = time.Since(begin)
			}
		})
	}
	wg.Wait()
	slices.Sort(took)
	after, err := nodes.processes[0].PeakMemory()
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(after-before)/values, "bytes/value")
	b.ReportMetric(took[values/2].Seconds()*1e3, "ms-p50")
	b.ReportMetric(took[values*99/100].Seconds()*1e3, "ms-p99")
	b.ReportMetric(0, "ns/op")
}
