package bench

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/bench/rig"
)

// Estimated overhead per point, which covers cluster startup, deploys, the CPU speed test and reading back
// quota usage.
const (
	pointOverhead = 1500 * time.Millisecond
	peerOverhead  = 500 * time.Millisecond
)

// run is one run of the benchmark.
type run struct {
	cfg     Config
	console console
	dir     string // scratch directory
	origin  *rig.Origin
	report  *report.Run
}

// Run measures the configured points one at a time and returns the results, which the caller should check with
// Failed. It returns an error only if nothing could be measured or ctx is done. Everything that Run started has
// stopped by the time it returns.
func Run(ctx context.Context, cfg Config) (_ *report.Run, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	points, err := cfg.points()
	if err != nil {
		return nil, err
	}
	commit, err := rig.Commit(ctx, cfg.Binary)
	if err != nil {
		return nil, err
	}

	began := time.Now()
	r := &run{cfg: cfg, console: console{cfg.Progress, cfg.Terminal}, report: &report.Run{
		Format: report.Format, Began: began, Commit: commit, Command: cfg.Command, Machine: report.ThisMachine(),
	}}

	r.dir, err = os.MkdirTemp(cfg.Dir, "tollgate-bench-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.dir)) }()

	r.origin, err = rig.OpenOrigin()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.origin.Close()) }()

	r.console.line("%d points to measure, which takes about %v", len(points), r.estimate(points))
	done := 0
	for _, g := range cfg.groups(points) {
		results, err := r.measureGroup(ctx, g)
		if err != nil {
			return nil, err
		}
		for i := range results {
			number := "[peer]"
			if i < len(g.points) {
				done++
				number = fmt.Sprintf("[%*d/%d]", len(fmt.Sprint(len(points))), done, len(points))
			}
			r.console.result(number, &results[i])
		}
		r.report.Results = append(r.report.Results, results...)
	}

	r.report.Seconds = time.Since(began).Seconds()
	return r.report, nil
}

// measure runs one point on a fresh cluster, which starts in half a second and inherits no state from the
// previous point. Setup errors and failed checks both go into the result's Failed field, so measure returns an
// error only if ctx is done.
func (r *run) measure(ctx context.Context, p *point) (report.Result, error) {
	result := report.Result{
		Scenario: p.scenario,
		System:   "tollgate",
		Point:    p.at,
		Load:     report.LoadText(p.Rate, p.Connections),
		Speed:    speed(),
	}
	err := r.measureInto(ctx, p, &result)
	if ctx.Err() != nil {
		return result, ctx.Err()
	}
	if err != nil {
		result.Failed = append(result.Failed, "measurement failed: "+err.Error())
	}
	return result, nil
}

func (r *run) measureInto(ctx context.Context, p *point, result *report.Result) (err error) {
	dir, err := os.MkdirTemp(r.dir, p.scenario+"-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	c, err := rig.Open(ctx, rig.Config{
		Binary:    r.cfg.Binary,
		Dir:       filepath.Join(dir, "nodes"),
		Nodes:     p.Nodes,
		Nonvoters: p.Nonvoters,
	})
	if err != nil {
		return err
	}
	defer c.Close()

	return r.measureOn(ctx, c, p, result)
}

// measureOn deploys a point's APIs on a running cluster, sends its load, and checks the outcome.
func (r *run) measureOn(ctx context.Context, c *rig.Cluster, p *point, result *report.Result) (err error) {
	if err := p.deploy(ctx, c, r.origin.URL()); err != nil {
		return err
	}
	var keys []string
	if p.Auth == APIKey {
		keys, err = p.consumers(ctx, c)
		if err != nil {
			return err
		}
	}
	probes, err := p.newProbing(ctx, c, r.cfg.loadTime(p))
	if err != nil {
		return err
	}

	began := time.Now()
	served := r.origin.Requests()
	out, in, w, err := r.load(ctx, p, c, keys, probes)
	if err := errors.Join(c.Err(), err); err != nil { // a node's exit comes first, as the likely cause
		return err
	}

	fill(result, out)
	w.fill(result)
	result.Notes = append(result.Notes, in.notes...)
	p.annotate(result, out, in)
	if p.checksLoss() {
		if err := p.measureLoss(ctx, c, keys, in.deaths[0], out, result); err != nil {
			return errors.Join(c.Err(), err)
		}
	}

	result.Exactness = p.exactness(out.Requests)
	p.judge(result, out.Requests)
	if p.RateLimit.Max > 0 {
		p.judgeProbes(result, probes, in.deaths)
	}

	var wrong []string
	switch {
	case !p.readable(out.Requests, time.Since(began)):
	case !p.Plan:
		wrong, err = p.checkUsed(ctx, c, out.Requests)
	case began.UTC().Month() == time.Now().UTC().Month():
		wrong, err = p.checkCounted(ctx, c, out.Requests, probes, r.origin.Requests()-served)
	}
	result.Failed = append(result.Failed, wrong...)
	return err
}

// deploy deploys the setup's APIs.
func (p *point) deploy(ctx context.Context, c *rig.Cluster, origin string) error {
	apis := make([]rig.API, 0, p.APIs)
	for _, key := range p.keys() {
		doc, err := p.document(key, origin, 1)
		if err != nil {
			return err
		}
		apis = append(apis, rig.API{Key: key, Document: doc})
	}
	return c.Deploy(ctx, apis...)
}

// consumers creates a consumer for every caller and returns their API keys, ordered by API and then by caller.
// The keys are valid on every node.
func (p *point) consumers(ctx context.Context, c *rig.Cluster) (keys []string, err error) {
	ids := make([]string, p.Callers)
	for i := range ids {
		ids[i] = caller(i)
	}
	for _, apiName := range p.keys() {
		more, err := c.Consumers(ctx, apiName, ids)
		if err != nil {
			return nil, err
		}
		keys = append(keys, more...)
	}
	return keys, nil
}

// load sends the setup's requests and runs its probes, while triggering its event and sampling the nodes.
func (r *run) load(
	ctx context.Context, p *point, c *rig.Cluster, keys []string, probes *probing,
) (*load.Outcome, incident, *watch, error) {
	whole := r.cfg.loadTime(p)
	prepare, err := p.prepare(whole, keys)
	if err != nil {
		return nil, incident{}, nil, err
	}

	w := &watch{ctx: ctx, cluster: c, slices: r.cfg.slicesOf(p), faulty: p.During.faulty()}
	plan := load.Plan{
		Addresses: c.Addresses(), Connections: p.Connections, Rate: p.Rate,
		Warmup: r.cfg.warmupOf(p), Slice: r.cfg.Slice, Slices: w.slices,
		Prepare: prepare, Counters: p.cells(),
		Progress: r.console.progress(p.name()), OnSlice: w.onSlice,
	}

	var in incident
	var wg sync.WaitGroup
	over := make(chan struct{})
	wg.Go(func() { in = p.triggerEvent(ctx, c, r.origin.URL(), whole, over) })
	var probeErr error
	wg.Go(func() { probeErr = probes.run(ctx) })

	out, err := load.Run(ctx, plan)
	close(over)
	wg.Wait()

	if p.During.faulty() { // a node may still have been restarting when the load ended
		w.read(&w.after)
	}
	w.wg.Wait()
	return out, in, w, errors.Join(err, probeErr, in.err, w.err)
}

// name returns the name of the point's result.
func (p *point) name() string {
	r := report.Result{Scenario: p.scenario, System: "tollgate", Point: p.at}
	return r.Name()
}

// annotate adds failover times, and notes on failover gaps and log write rates, to the result.
func (p *point) annotate(result *report.Result, out *load.Outcome, in incident) {
	note := func(format string, args ...any) { result.Notes = append(result.Notes, fmt.Sprintf(format, args...)) }
	if p.During == KillLeaders {
		p.timeFailovers(result, out, in.deaths)
	}
	if p.During == KillLeader {
		silence, lost := p.longestSilence(out.Requests, in.deaths[0].Node)
		note("the other nodes went without a decision for at most %.0f ms; %d of their requests failed or got no response",
			millis(silence), lost)
		if lost > 0 {
			result.Failed = append(result.Failed, fmt.Sprintf("%d requests to healthy nodes failed or got no response", lost))
		}
	}

	if cl := result.Cluster; p.at != nil && p.at.Axis == string(VaryRate) {
		span := 0.0
		for _, s := range result.Slices {
			span += s.Seconds
		}
		note("%.0f log entries and %.0f KB written per second", cl.LogEntries/span, cl.DiskBytes/span/1e3)
	}
}

// Parameters of the CPU speed test.
const (
	speedTime   = 100 * time.Millisecond
	speedBuffer = 64 << 10
)

// speed returns the current SHA-256 throughput of one core, in MB/s. It reveals contention from other workloads
// on the machine, and says nothing about the gateway.
func speed() float64 {
	buf := make([]byte, speedBuffer)
	done := 0
	began := time.Now()
	for time.Since(began) < speedTime {
		sum := sha256.Sum256(buf)
		copy(buf, sum[:]) // vary the input between rounds
		done += len(buf)
	}
	return float64(done) / 1e6 / time.Since(began).Seconds()
}
