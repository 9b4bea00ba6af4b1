package peers

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/node/nodetest/process"
)

// Config configures Measure.
type Config struct {
	// Dir is an existing directory for the peers' files.
	Dir string
	// Origin is the host:port of a backend that returns 200 for any GET.
	Origin string
	// Connections is the maximum number of in-flight requests, at least 1.
	Connections int
	// Rate is the open-loop rate of ScenarioLatency and ScenarioOpenLoop, in requests per second.
	Rate float64
	// Warmup, Slice, Slices and Timeout are as in load.Plan. The shared-exact scenario skips the warm-up
	// because it needs the window's first requests.
	Warmup, Slice time.Duration
	Slices        int
	Timeout       time.Duration
	// Limit is the hourly quota that shared-exact exhausts, up to 10^9. It defaults to 10,000.
	Limit uint64
	// Scenarios selects scenarios such as ScenarioProxy. If it is empty, all of them run.
	Scenarios []string
	// Speed, if not nil, is called just before each load to obtain report.Result.Speed.
	Speed func() float64
	// Log, if not nil, receives status messages.
	Log func(string)
	// Progress, if not nil, is called about once per second during a load.
	Progress func(load.Progress)

	directories []string // overrides Directories in tests
	peers       []Peer   // overrides Peers in tests
}

func (c *Config) check() error {
	switch {
	case c.Dir == "":
		return errors.New("peers: Dir is empty: must be a directory")
	case c.Origin == "":
		return errors.New("peers: Origin is empty: must be the host:port of the backend")
	case c.Connections < 1:
		return fmt.Errorf("peers: Connections is %d: must be 1 or more", c.Connections)
	case c.Slices < 1:
		return fmt.Errorf("peers: Slices is %d: must be 1 or more", c.Slices)
	case c.Slice <= 0:
		return fmt.Errorf("peers: Slice is %v: must be above 0", c.Slice)
	case c.Warmup < 0:
		return fmt.Errorf("peers: Warmup is %v: must be 0 or more", c.Warmup)
	case c.Limit > maxLimit:
		return fmt.Errorf("peers: Limit is %d: must be at most %d", c.Limit, uint64(maxLimit))
	case c.Timeout < 0:
		return fmt.Errorf("peers: Timeout is %v: must be 0, which means %v, or more", c.Timeout, defaultTimeout)
	}
	return nil
}

const (
	// defaultTimeout is the default response timeout.
	defaultTimeout = 10 * time.Second
	// defaultLimit and maxLimit are the default and maximum for Config.Limit.
	defaultLimit = 10_000
	maxLimit     = 1_000_000_000
)

// Measure benchmarks each installed peer that takes part in the selected scenarios, one peer at a time. Each
// peer that is not installed appears once in the list of missing peers. A peer that fails to start or to serve
// requests yields a failed result, whereas an inexact quota is reported without failing the result. Measure
// returns an error if cfg is invalid or ctx is done. It always stops all peers before it returns.
func Measure(ctx context.Context, cfg Config) (results []report.Result, missing []report.Missing, err error) {
	if err := cfg.check(); err != nil {
		return nil, nil, err
	}

	if cfg.Timeout == 0 {
		cfg.Timeout = defaultTimeout
	}
	if cfg.Limit == 0 {
		cfg.Limit = defaultLimit
	}
	if cfg.directories == nil {
		cfg.directories = Directories()
	}
	if cfg.peers == nil {
		cfg.peers = Peers
	}

	for i := range cfg.peers {
		peer := &cfg.peers[i]
		trials := cfg.trials(peer.Duty)
		if len(trials) == 0 {
			continue
		}

		measured, err := cfg.measure(ctx, peer, trials)
		if ctx.Err() != nil {
			return nil, nil, ctx.Err()
		}
		var absent *MissingError
		if errors.As(err, &absent) {
			m := report.Missing{System: peer.Name, Why: absent.Error()}
			if !slices.Contains(missing, m) {
				missing = append(missing, m)
				cfg.log(peer.Name + " is missing: " + m.Why)
			}
			continue
		}
		results = append(results, measured...)
	}
	return results, missing, nil
}

// Loads returns the number of loads that Measure sends to the peer in the given scenarios.
func (p *Peer) Loads(scenarios []string) int {
	return len((&Config{Scenarios: scenarios}).trials(p.Duty))
}

// trials returns the selected trials for a duty.
func (c *Config) trials(duty Duty) (selected []trial) {
	for _, t := range trials[duty] {
		if len(c.Scenarios) == 0 || slices.Contains(c.Scenarios, t.scenario) {
			selected = append(selected, t)
		}
	}
	return selected
}

func (c *Config) log(line string) {
	if c.Log != nil {
		c.Log(line)
	}
}

// measure runs one peer's trials. Any error is a *MissingError.
func (c *Config) measure(ctx context.Context, peer *Peer, trials []trial) ([]report.Result, error) {
	instances := 1
	if peer.Duty != Proxy {
		instances = quotaInstances
	}
	var results []report.Result
	for _, t := range trials {
		results = append(results, report.Result{Scenario: t.scenario, System: peer.Name, Notes: slices.Clone(peer.Notes)})
	}

	running, err := peer.Start(ctx, Site{
		Directories: c.directories, Dir: filepath.Join(c.Dir, peer.Name+"-"+results[0].Scenario), Origin: c.Origin,
		Instances: instances, Limit: c.Limit,
	})
	if err != nil {
		var absent *MissingError
		if errors.As(err, &absent) {
			return nil, err
		}
		c.log(peer.Name + " failed to start: " + err.Error())
		for i := range results {
			results[i].Failed = []string{"it failed to start: " + err.Error()}
		}
		return results, nil
	}

	for i, t := range trials {
		r := &results[i]
		r.Notes = append([]string{peer.Name + " " + running.Version}, r.Notes...)
		c.log(t.scenario + " of " + peer.Name + " " + running.Version)
		if err := c.runTrial(ctx, peer.Duty, t, running, r); err != nil {
			r.Failed = append(r.Failed, err.Error())
		}
		if err := running.dead(); err != nil {
			r.Failed = append(r.Failed, err.Error())
		}
	}

	if err := running.Stop(); err != nil {
		c.log(peer.Name + ": " + err.Error()) // the measurements are still valid
	}
	return results, nil
}

// The scenarios that peers take part in.
const (
	ScenarioProxy       = "proxy"
	ScenarioLatency     = "latency"
	ScenarioOpenLoop    = "open-loop"
	ScenarioSharedQuota = "shared-quota"
	ScenarioSharedExact = "shared-exact"
)

// proxyPath is the path requested from proxies.
const proxyPath = "/"

// trial is one scenario as it applies to a peer.
type trial struct {
	scenario string
	// path is the request path for HTTP peers, and value is the descriptor value for gRPC peers.
	path, value string
	exact       bool // exhaust the quota, and record from the first request
	paced       bool // send at Config.Rate rather than in a closed loop
}

// trials lists each duty's trials in the order they run.
var trials = map[Duty][]trial{
	Proxy: {
		{scenario: ScenarioProxy, path: proxyPath},
		{scenario: ScenarioLatency, path: proxyPath, paced: true},
	},
	HTTPQuota: {
		{scenario: ScenarioSharedQuota, path: farPath},
		{scenario: ScenarioSharedExact, path: endPath, exact: true},
	},
	RatelimitQuota: {
		{scenario: ScenarioOpenLoop, value: farValue, paced: true},
		{scenario: ScenarioSharedQuota, value: farValue},
		{scenario: ScenarioSharedExact, value: endValue, exact: true},
	},
}

// runTrial runs one trial and fills in r.
func (c *Config) runTrial(ctx context.Context, duty Duty, t trial, running *Running, r *report.Result) error {
	if t.exact {
		if err := c.awaitHour(ctx); err != nil {
			return err
		}
	}
	if c.Speed != nil {
		r.Speed = c.Speed()
	}

	warmup := c.Warmup
	if t.exact {
		warmup = 0
	}
	r.Load = report.LoadText(c.rate(t), c.Connections)

	cpu := &cpuSlices{running: running}
	var out *load.Outcome
	var err error
	if duty == RatelimitQuota {
		out, err = c.loadRatelimit(ctx, t, warmup, running, cpu)
		r.Load = fmt.Sprintf("%s, multiplexed over %d for gRPC", r.Load, ratelimitConnections*len(running.Addresses))
	} else {
		out, err = c.loadHTTP(ctx, t, warmup, running, cpu)
	}
	if err != nil {
		return err
	}

	r.Slices = out.Slices
	r.Counts = out.Counts
	r.Latency = load.Summarize(out.Latency)
	c.judgeTrial(t, out, r)
	return cpu.fill(r)
}

// judgeTrial adds the exactness findings and any failures to r, whose counts must already be set.
func (c *Config) judgeTrial(t trial, out *load.Outcome, r *report.Result) {
	if t.exact {
		exactness := load.Exactness(out.Requests, c.Limit, time.Hour, 1)
		r.Exactness = &exactness
		if r.Counts.Rejected == 0 {
			r.Failed = append(r.Failed, fmt.Sprintf("the load did not exceed the limit of %d per hour: %d were admitted",
				c.Limit, r.Counts.Admitted))
		}
	} else if r.Counts.Rejected > 0 {
		r.Failed = append(r.Failed, fmt.Sprintf("%d of %d requests were rejected well below the limit",
			r.Counts.Rejected, r.Counts.Offered))
	}

	if bad := r.Counts.Failed + r.Counts.Unknown; bad > 0 {
		r.Failed = append(r.Failed, fmt.Sprintf("%d of %d requests failed, %d got no response",
			r.Counts.Failed, r.Counts.Offered, r.Counts.Unknown))
	}
}

// rate returns the trial's open-loop rate, or 0.
func (c *Config) rate(t trial) float64 {
	if t.paced {
		return c.Rate
	}
	return 0
}

// loadHTTP sends HTTP load to the peer's instances.
func (c *Config) loadHTTP(
	ctx context.Context, t trial, warmup time.Duration, running *Running, cpu *cpuSlices,
) (*load.Outcome, error) {
	counter := -1
	counters := 0
	if t.exact {
		counter = 0
		counters = 1
	}
	return load.Run(ctx, load.Plan{
		Addresses: running.Addresses, Connections: c.Connections, Rate: c.rate(t),
		Warmup: warmup, Slice: c.Slice, Slices: c.Slices, Timeout: c.Timeout,
		Prepare: load.Plain(load.Target{URI: t.path, Counter: counter}), Counters: counters,
		Judge: judge, Progress: c.Progress, OnSlice: cpu.at,
	})
}

// judge classifies a peer's response.
func judge(response *fasthttp.Response) load.Verdict {
	switch response.StatusCode() {
	case fasthttp.StatusOK:
		return load.Admitted
	case fasthttp.StatusTooManyRequests:
		return load.Rejected
	}
	return load.Failed
}

// loadRatelimit sends gRPC load to the rate limit service.
func (c *Config) loadRatelimit(
	ctx context.Context, t trial, warmup time.Duration, running *Running, cpu *cpuSlices,
) (*load.Outcome, error) {
	caller, err := dialRatelimit(running.Addresses, ratelimitConnections)
	if err != nil {
		return nil, err
	}
	defer caller.close()

	request := rateLimitRequest(ratelimitDomain, ratelimitKey, t.value)
	counters := 0
	limit := uint64(farLimit)
	if t.exact {
		counters = 1
		limit = c.Limit
	}

	var firstErr atomic.Pointer[error]
	out, err := load.Run(ctx, load.Plan{
		Connections: c.Connections, Rate: c.rate(t), Counters: counters,
		Warmup: warmup, Slice: c.Slice, Slices: c.Slices, Timeout: c.Timeout,
		Call: func(ctx context.Context, i int) load.Verdict {
			verdict, err := caller.decide(ctx, i, request, limit)
			if err != nil {
				firstErr.CompareAndSwap(nil, &err)
			}
			return verdict
		},
		OnSlice: cpu.at, Progress: c.Progress,
	})
	if err == nil && firstErr.Load() != nil {
		c.log("first failure: " + (*firstErr.Load()).Error())
	}
	return out, err
}

// awaitHour waits for the next UTC hour if the current one would end during the load, because some peers reset
// their counters on the hour.
func (c *Config) awaitHour(ctx context.Context) error {
	need := time.Duration(c.Slices)*c.Slice + c.Timeout
	now := time.Now()
	left := now.Truncate(time.Hour).Add(time.Hour).Sub(now)
	if left > need {
		return nil
	}

	c.log("waiting " + strconv.FormatFloat(left.Seconds(), 'f', 0, 64) + " s for the next hour, " +
		"so that the hourly quota does not reset during the run")
	timer := time.NewTimer(left + time.Second)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// cpuSlices samples a peer's CPU time at slice boundaries.
type cpuSlices struct {
	running *Running
	used    []float64 // CPU seconds at each boundary
	err     error
}

// at implements load.Plan.OnSlice.
func (c *cpuSlices) at(int) {
	used, err := c.running.CPU()
	c.used = append(c.used, used)
	if c.err == nil {
		c.err = err
	}
}

// fill sets the CPU time of each slice in r.
func (c *cpuSlices) fill(r *report.Result) error {
	slices := r.Slices
	if errors.Is(c.err, process.ErrNoProc) {
		r.Notes = append(r.Notes, "no CPU time: "+process.ErrNoProc.Error())
		return nil
	}
	if c.err != nil {
		return fmt.Errorf("the peer's CPU time: %w", c.err)
	}
	if len(c.used) != len(slices)+1 {
		return fmt.Errorf("the peer's CPU time was read %d times at the borders of %d slices", len(c.used), len(slices))
	}

	for i := range slices {
		slices[i].CPUSeconds = max(0, c.used[i+1]-c.used[i]) // rounding can make the difference negative
	}
	return nil
}
