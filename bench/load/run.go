// Package load is an HTTP load generator. It sends requests over keep-alive connections, in a closed loop or at
// a fixed rate, and records their latency and outcome.
package load

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/report"
)

// load is the state of a running load.
type load struct {
	plan    *Plan
	whole   time.Duration
	judge   func(*fasthttp.Response) Verdict
	callers []*caller
	wires   []*wire // the callers' HTTP connections
	pacer   *pacer  // nil for a closed loop
	// began is the start time. All other times are offsets from it.
	began time.Time
	// stopped is set to end the load early.
	stopped   atomic.Bool
	recorders []*recorder
}

func (l *load) clock() time.Duration { return time.Since(l.began) }

// Run executes the plan and returns once every request has completed or timed out. It returns an error if the
// plan is invalid, an initial connection fails, or ctx is done first. Failed requests are only counted, in
// Outcome.Counts.
func Run(ctx context.Context, p Plan) (*Outcome, error) {
	if err := p.check(); err != nil {
		return nil, err
	}

	l := newLoad(&p)
	defer l.close()
	if err := l.connect(ctx); err != nil {
		return nil, err
	}
	if err := l.run(ctx); err != nil {
		return nil, err
	}

	o := outcome(&p, l.recorders)
	o.Began = l.began
	o.Requests = requests(l.callers)
	if l.pacer != nil {
		for _, c := range l.callers {
			o.Counts.Unsent += c.unsent()
		}
		o.Counts.Offered += o.Counts.Unsent
	}
	return o, nil
}

func newLoad(p *Plan) *load {
	l := &load{plan: p, whole: p.whole(), judge: p.Judge, recorders: newRecorders(p)}
	if l.judge == nil {
		l.judge = judge
	}
	if p.Rate > 0 {
		l.pacer = newPacer(p, &l.stopped)
	}

	for i := range p.Connections {
		c := &caller{load: l, number: i, recorder: l.recorders[i%len(l.recorders)]}
		if p.Call == nil {
			c.wire = newWire(p.Addresses[i%len(p.Addresses)], p.timeout(), &l.stopped)
			l.wires = append(l.wires, c.wire)
		}
		l.callers = append(l.callers, c)
	}
	return l
}

// dialAtOnce limits concurrent dials to well below a server's listen backlog.
const dialAtOnce = 32

// connect opens all connections.
func (l *load) connect(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var wg sync.WaitGroup
	for first := range min(dialAtOnce, len(l.wires)) {
		wg.Go(func() {
			for i := first; i < len(l.wires) && ctx.Err() == nil; i += dialAtOnce {
				if err := l.wires[i].dial(ctx); err != nil {
					cancel(fmt.Errorf("connection %d of the load: %w", i, err))
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// run sends the requests and reports progress. Once ctx is done, it starts no new requests and aborts those in
// flight.
func (l *load) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	stopped := make(chan struct{})
	unhook := context.AfterFunc(ctx, func() {
		l.stop()
		close(stopped)
	})
	defer func() {
		if !unhook() {
			<-stopped
		}
	}()

	var wg sync.WaitGroup
	start := func(f func() error) {
		wg.Go(func() {
			if err := f(); err != nil {
				cancel(err)
			}
		})
	}

	l.began = time.Now()
	if l.pacer != nil {
		start(l.pace)
	}
	for _, c := range l.callers {
		start(func() error { return c.run(ctx) })
	}

	if err := l.watch(ctx); err != nil {
		cancel(err)
	}
	wg.Wait()
	return context.Cause(ctx)
}

// pace runs the pacer. It leaves no connection waiting, even on error.
func (l *load) pace() error {
	a, err := newAlarm()
	if err == nil {
		defer a.close()
		err = l.pacer.run(l.clock, a)
	}
	if err != nil {
		l.stopped.Store(true)
		l.pacer.releaseAll()
	}
	return err
}

// stop ends the load early.
func (l *load) stop() {
	l.stopped.Store(true)
	for _, w := range l.wires {
		w.interrupt()
	}
}

func (l *load) close() {
	for _, w := range l.wires {
		w.close()
	}
}

// Plan describes a load.
type Plan struct {
	// Addresses lists the host:port targets, which share the connections equally. All connections are opened
	// before the load starts. If one breaks, its next request redials the same address.
	Addresses []string
	// Connections is the number of connections, from 1 to MaxConnections. Each sends one request at a time.
	Connections int
	// Rate is the open-loop rate in requests per second, up to MaxRate. Request k on connection c is due at (k
	// × Connections + c) / Rate. Latency is measured from the due time, so that a stall cannot hide the
	// requests it delayed (coordinated omission).
	//
	// A Rate of 0 selects a closed loop, in which each connection sends its next request as soon as it gets a
	// response.
	Rate float64
	// Warmup is how long to send requests before measuring. Quota decisions are recorded during warm-up too.
	Warmup time.Duration
	// The load is measured in intervals. Slices (1 to MaxSlices) is their number, and Slice (at least 1 ms) is
	// their length.
	Slice  time.Duration
	Slices int
	// Timeout is the dial and response timeout, from 1 ms to 60 s, and defaults to 10 s. The actual wait for a
	// response may be up to an eighth longer.
	Timeout time.Duration
	// Prepare builds request n for connection conn, both counted from 0. It returns the index of the quota
	// counter that the request uses, or -1. Each connection calls Prepare from one goroutine and passes in its
	// previous request for reuse. The URI must be a path and query, and Host defaults to the connection's
	// address. Plain, HMAC and JWT return suitable functions. If Prepare returns Later, it is called again shortly.
	Prepare func(req *fasthttp.Request, conn, n int) (counter int)
	// Call, if not nil, sends each request in a protocol other than HTTP, and replaces Addresses, Prepare and
	// Judge. It must return when ctx is done. Unless Counters is 0, its requests use counter 0.
	Call func(ctx context.Context, conn int) Verdict
	// Counters is the number of quota counters that the requests use.
	Counters int
	// Judge classifies a response. The default understands Tollgate's result codes.
	Judge func(*fasthttp.Response) Verdict
	// Progress, if not nil, is called about once a second.
	Progress func(Progress)
	// OnSlice, if not nil, is called with the slice index as each slice starts. When the last slice ends, it is
	// called once more with i equal to Slices, and requests may still be in flight at that point. OnSlice and
	// Progress share a goroutine, so both must return quickly.
	OnSlice func(i int)
}

// Later is what Plan.Prepare returns if it has no request to send yet.
const Later = math.MinInt

// Bounds for Plan.
const (
	MaxConnections = 20_000
	MaxRate        = 1e6 // requests per second
	MaxSlices      = 1000
	// MaxTimeout is the largest latency that a histogram can record.
	MaxTimeout = maxLatency * time.Microsecond

	defaultTimeout = 10 * time.Second
)

// Verdict is the outcome of a request.
type Verdict uint8

// The possible verdicts.
const (
	Admitted  Verdict = iota
	Rejected          // Tollgate error 20004, or HTTP 429 from a peer
	Undecided         // HTTP 503 (error 50300)
	Failed            // any other status
	Unknown           // no response
)

// Progress is a snapshot of a running load.
type Progress struct {
	Elapsed, Whole time.Duration
	Warming        bool
	// Requests and P99 cover the responses since the previous report.
	Requests uint64
	Seconds  float64
	P99      time.Duration
	Failed   uint64 // total requests that failed or got no response
}

// Outcome is the result of a load.
type Outcome struct {
	// Began is the start of the load, including warm-up.
	Began time.Time
	// Slices has one entry per measured slice. The caller fills in CPUSeconds.
	Slices []report.Slice
	// Latency covers the responses within the slices. Lateness measures how long the generator took to send a
	// request that was due and had a free connection. It is nil for a closed loop. Both are in µs and capped at
	// 60 s.
	Latency, Lateness *hdrhistogram.Histogram
	// Counts covers the requests that completed or timed out within the slices, plus those left unsent or
	// without a response at the end. It excludes responses that arrived after the last slice.
	Counts report.Counts
	// Requests is the input for Exactness. It holds every request sent against a counter, including those
	// outside the slices, grouped by connection. Each entry takes 24 bytes.
	Requests []Request
}

// Request records one request against a quota counter. It was sent after Begin, and completed or timed out
// before End. Both are offsets from the start of the load.
type Request struct {
	Counter    int32
	Verdict    Verdict
	Begin, End time.Duration
}

// Target is a request template.
type Target struct {
	// Method defaults to GET.
	Method string
	// URI is the path and query exactly as sent in the request line, such as /shop/items?page=2.
	URI string
	// Header holds name-value pairs. Host defaults to the connection's address.
	Header [][2]string
	// Body, if not empty, is sent with a Content-Length. Its type is application/octet-stream unless Header
	// sets another.
	Body []byte
	// Counter is the index of the quota counter that the requests use, or -1.
	Counter int
}

// Plain returns a Plan.Prepare function that cycles through the targets without authentication. At least one
// target is required.
func Plain(targets ...Target) func(req *fasthttp.Request, conn, n int) (counter int) {
	next := roundRobin(targets)
	return func(req *fasthttp.Request, _, n int) int { return targets[next(req, n)].Counter }
}

// Zipf is like Plain, but draws each request's target at random, the nth in proportion to 1/n. The standard
// library's generator can't do this, because it needs an exponent above 1.
func Zipf(targets ...Target) func(req *fasthttp.Request, conn, n int) (counter int) {
	cumulative := make([]float64, len(targets))
	total := 0.0
	for i := range cumulative {
		total += 1 / float64(i+1)
		cumulative[i] = total
	}
	return func(req *fasthttp.Request, _, _ int) int {
		i, _ := slices.BinarySearch(cumulative, rand.Float64()*total)
		targets[i].write(req)
		return targets[i].Counter
	}
}

// roundRobin returns a function that writes the next target into req and returns its index; n is the connection's
// request count. All connections share one cursor. With separate cursors, fast connections would catch up with
// a waiting one and then move in lockstep, hitting each target in bursts.
func roundRobin(targets []Target) func(req *fasthttp.Request, n int) int {
	var turn atomic.Uint64
	return func(req *fasthttp.Request, n int) int {
		if len(targets) == 1 {
			if n == 0 {
				targets[0].write(req)
			}
			return 0
		}
		i := int((turn.Add(1) - 1) % uint64(len(targets)))
		targets[i].write(req)
		return i
	}
}

// write resets req and fills it in from t.
func (t *Target) write(req *fasthttp.Request) {
	req.Reset()
	req.Header.SetMethod(t.method())
	req.SetRequestURI(t.URI)
	if len(t.Body) > 0 {
		req.SetBodyRaw(t.Body)
		req.Header.SetContentType("application/octet-stream")
	}
	for _, field := range t.Header {
		req.Header.Set(field[0], field[1])
	}
}

func (t *Target) method() string {
	if t.Method == "" {
		return fasthttp.MethodGet
	}
	return t.Method
}

// check returns an error for the first invalid field.
func (p *Plan) check() error {
	if len(p.Addresses) == 0 && p.Call == nil {
		return errors.New("load plan: Addresses is empty: must have one host:port or more")
	}
	for _, a := range p.Addresses {
		if _, _, err := net.SplitHostPort(a); err != nil {
			return fmt.Errorf("load plan: Addresses has %q: must be host:port", a)
		}
	}

	if p.Connections < 1 || p.Connections > MaxConnections {
		return fmt.Errorf("load plan: Connections is %d: must be 1 to %d", p.Connections, MaxConnections)
	}
	// A rate below one request per hour is assumed to be an error.
	if p.Rate != 0 && !(p.Rate >= 1.0/3600 && p.Rate <= MaxRate) {
		return fmt.Errorf("load plan: Rate is %v: must be 1 per hour to %v per second, or 0 for a closed loop", p.Rate, MaxRate)
	}
	if p.Slices < 1 || p.Slices > MaxSlices {
		return fmt.Errorf("load plan: Slices is %d: must be 1 to %d", p.Slices, MaxSlices)
	}

	for _, d := range []struct {
		name      string
		value     time.Duration
		low, high time.Duration
	}{
		{"Warmup", p.Warmup, 0, 24 * time.Hour},
		{"Slice", p.Slice, time.Millisecond, 24 * time.Hour},
		{"Timeout", p.timeout(), time.Millisecond, MaxTimeout},
	} {
		if d.value < d.low || d.value > d.high {
			return fmt.Errorf("load plan: %s is %v: must be %v to %v", d.name, d.value, d.low, d.high)
		}
	}

	if p.Prepare == nil && p.Call == nil {
		return errors.New("load plan: Prepare is nil: it must build the requests")
	}
	if p.Counters < 0 || p.Counters > math.MaxInt32 {
		return fmt.Errorf("load plan: Counters is %d: must be 0 to %d", p.Counters, math.MaxInt32)
	}
	return nil
}

func (p *Plan) timeout() time.Duration {
	if p.Timeout == 0 {
		return defaultTimeout
	}
	return p.Timeout
}

// whole returns the duration of the load, including warm-up.
func (p *Plan) whole() time.Duration { return p.Warmup + time.Duration(p.Slices)*p.Slice }
