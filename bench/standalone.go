package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
)

// Bounds for Standalone.
const (
	MaxDuration = 24 * time.Hour
	MinTimeout  = time.Millisecond
	MaxBody     = 64 << 20 // bytes
	// MinDuration is the shortest run that yields a usable slice.
	MinDuration = 10 * time.Millisecond
)

// Standalone runs the load generator on its own, against a gateway that the user provides. When a value is out of
// range, Validate names the flag that sets it.
type Standalone struct {
	// Nodes share the requests equally. At least one is required.
	Nodes []StandaloneNode
	// Method, Header and Body apply to every request. Header holds extra name-value pairs, and Body may be up
	// to MaxBody bytes.
	Method string
	Header [][2]string
	Body   []byte
	// Auth selects how requests are authenticated with Secret. Issuer is the optional JWT issuer.
	Auth           Auth
	Secret, Issuer string
	// Connections is the maximum number of in-flight requests, from 1 to MaxConnections. Rate is the open-loop
	// rate in requests per second, up to MaxRate, or 0 for a closed loop.
	Connections int
	Rate        float64
	// Warmup (0 to MaxWarmup) precedes the measured Duration (MinDuration to MaxDuration).
	Warmup, Duration time.Duration
	// Timeout is the response timeout, from MinTimeout to load.MaxTimeout.
	Timeout time.Duration
	// Limit and Window describe the quota that all requests count against. The quota must be unused at the
	// start. A Limit of 0 skips the exactness check.
	Limit  uint64
	Window time.Duration
	// Commit is the revision of this program.
	Commit string
	// Command, Progress and Terminal are as in Config.
	Command  string
	Progress io.Writer
	Terminal bool
}

// StandaloneNode is a node to send requests to.
type StandaloneNode struct {
	Address string // host:port
	URI     string // path and query, as sent in the request line
}

// Validate reports all invalid settings in one error.
func (o *Standalone) Validate() error {
	var errs []error
	failf := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	if len(o.Nodes) == 0 {
		failf("missing URL: name at least one URL to send requests to")
	}
	if o.Connections < max(1, len(o.Nodes)) || o.Connections > MaxConnections {
		failf("--connections %d: must be %d to %d, with at least one per URL",
			o.Connections, max(1, len(o.Nodes)), MaxConnections)
	}
	if !(o.Rate >= 0 && o.Rate <= MaxRate) {
		failf("--rate %v: must be between 0 (a closed loop) and %v requests per second", o.Rate, MaxRate)
	}
	if len(o.Body) > MaxBody {
		failf("the body has %d bytes: must be at most %d", len(o.Body), MaxBody)
	}

	for _, d := range []struct {
		flag      string
		value     time.Duration
		low, high time.Duration
	}{
		{"warmup", o.Warmup, 0, MaxWarmup},
		{"duration", o.Duration, MinDuration, MaxDuration},
		{"timeout", o.Timeout, MinTimeout, load.MaxTimeout},
	} {
		if d.value < d.low || d.value > d.high {
			failf("--%s %v: must be %v to %v", d.flag, d.value, d.low, d.high)
		}
	}

	switch {
	case o.Limit == 0 && o.Window != 0:
		failf("--window %v: requires --limit", o.Window)
	case o.Limit > 0 && o.Window < time.Second:
		failf("--window %v: must be the length of the window that --limit applies to, at least 1s", o.Window)
	}
	return errors.Join(errs...)
}

// slices divides the duration into slices of about a second. A shorter duration is a single slice.
func (o *Standalone) slices() (n int, each time.Duration) {
	n = min(max(1, int(o.Duration/time.Second)), load.MaxSlices)
	return n, o.Duration / time.Duration(n)
}

// Run generates the load and returns a run with a single result. The result fails if the quota was violated or
// no request got a decision. Failed requests are only counted.
func (o *Standalone) Run(ctx context.Context) (*report.Run, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	prepare, err := o.prepare()
	if err != nil {
		return nil, err
	}

	run := &report.Run{
		Format: report.Format, Began: time.Now(), Commit: o.Commit, Command: o.Command, Machine: report.ThisMachine(),
	}
	setup := Setup{Connections: o.Connections, Rate: o.Rate}
	result := report.Result{
		Scenario: "load",
		System:   "tollgate",
		Load:     report.LoadText(setup.Rate, setup.Connections),
		Speed:    speed(),
	}

	n, each := o.slices()
	plan := load.Plan{
		Connections: o.Connections, Rate: o.Rate, Warmup: o.Warmup, Slices: n, Slice: each, Timeout: o.Timeout,
		Prepare: prepare, Progress: console{o.Progress, o.Terminal}.progress("load"),
	}
	for _, node := range o.Nodes {
		plan.Addresses = append(plan.Addresses, node.Address)
	}
	if o.Limit > 0 {
		plan.Counters = 1
	}

	out, err := load.Run(ctx, plan)
	if err != nil {
		return nil, err
	}
	console{o.Progress, o.Terminal}.status("")

	fill(&result, out)
	o.judge(&result, out)
	run.Results = []report.Result{result}
	run.Seconds = time.Since(run.Began).Seconds()
	return run, nil
}

// judge adds the exactness findings and any failures to r.
func (o *Standalone) judge(r *report.Result, out *load.Outcome) {
	judgeDecided(r)
	if o.Limit > 0 {
		e := load.Exactness(out.Requests, o.Limit, o.Window, 1)
		r.Exactness = &e
		judgeExactness(r, out.Requests, o.Window, false)
	}
}

// prepare returns the function that builds requests. Like package load, it assigns connection c to node c
// modulo the node count.
func (o *Standalone) prepare() (func(req *fasthttp.Request, conn, n int) int, error) {
	counter := -1
	if o.Limit > 0 {
		counter = 0
	}

	list := make([]func(req *fasthttp.Request, conn, n int) int, len(o.Nodes))
	for i, node := range o.Nodes {
		t := load.Target{Method: o.Method, URI: node.URI, Header: slices.Clone(o.Header), Body: o.Body, Counter: counter}
		var err error
		switch o.Auth {
		case HMAC:
			list[i] = load.HMAC(o.Secret, t)
		case JWT:
			list[i], err = load.JWT(o.Secret, o.Issuer, o.Warmup+o.Duration+time.Hour, t)
		default:
			list[i] = load.Plain(t)
		}
		if err != nil {
			return nil, err
		}
	}
	return func(req *fasthttp.Request, conn, n int) int { return list[conn%len(list)](req, conn, n) }, nil
}
