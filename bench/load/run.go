// Package load is the load generator: calls over keep-alive connections, as
// fast as they are answered or at a given rate, and what became of them.
package load

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/report"
)

// load is one load while it is made.
type load struct {
	plan    *Plan
	whole   time.Duration
	judge   func(*fasthttp.Response) Verdict
	callers []*caller
	pacer   *pacer // nil for a closed loop
	// began is when it did; all times are since then.
	began time.Time
	// stopped is set to end it early.
	stopped   atomic.Bool
	recorders []*recorder
}

func (l *load) clock() time.Duration { return time.Since(l.began) }

// Run makes the load that the plan says and returns once the last call was
// answered, or given up. It fails where the plan is none that can be carried
// out, where a connection cannot be made at the beginning, and where ctx ends
// before the load does. Calls that fail are no error: Outcome.Counts has them.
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
		l.callers = append(l.callers, &caller{
			load: l, number: i, recorder: l.recorders[i%len(l.recorders)],
			wire: newWire(p.Addresses[i%len(p.Addresses)], p.timeout(), &l.stopped),
		})
	}
	return l
}

// dialAtOnce bounds the connections that are being made at the same time, well
// below what a server lets wait.
const dialAtOnce = 32

// connect makes all connections.
func (l *load) connect(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for first := range min(dialAtOnce, len(l.callers)) {
		wg.Go(func() {
			for i := first; i < len(l.callers) && ctx.Err() == nil; i += dialAtOnce {
				if err := l.callers[i].wire.dial(ctx); err != nil {
					cancel(fmt.Errorf("connection %d of the load: %w", i, err))
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// run makes the calls and reports on them. A call is not begun once ctx is over,
// and one that is under way is given up.
func (l *load) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopped := make(chan struct{})
	unhook := context.AfterFunc(ctx, func() { l.stop(); close(stopped) })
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

// pace runs the pacer. Nobody waits for it once it has returned.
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
	for _, c := range l.callers {
		c.wire.interrupt()
	}
}

func (l *load) close() {
	for _, c := range l.callers {
		c.wire.close()
	}
}

// Plan is a load.
type Plan struct {
	// Addresses are the host:port that connections go to, in equal shares. All
	// connections are made before the load begins; one that breaks later is
	// made again, to the same address, as part of the next call.
	Addresses []string
	// Connections is how many calls may be under way at once, 1 to
	// MostConnections. Each has one connection, and makes one call after the
	// other.
	Connections int
	// Rate is the calls a second of an open loop, spread evenly over time and
	// connections; latency then counts from the time that a call was due, so
	// that a stall is not hidden by the calls it kept from being made
	// (coordinated omission): call k of connection c is due at
	// (k × Connections + c) / Rate. At most MostRate; 0 is a closed loop: each
	// connection calls again once it is answered.
	Rate float64
	// Warmup is how long calls are made before they count in the figures. What
	// quotas do is recorded from the first call on.
	Warmup time.Duration
	// Slices is the number of stretches of Slice, 1 ms or more, that are
	// measured, 1 to MostSlices.
	Slice  time.Duration
	Slices int
	// Timeout is how long an answer is waited for, and a connection, 1 ms to
	// 60 s; an answer perhaps an eighth of it longer. 0 means 10 s.
	Timeout time.Duration
	// Prepare makes a call of its own ready: number n of the connection conn,
	// both from 0. It is called by one goroutine a connection, with a request
	// that has what the call before it left, and returns the counter that the
	// call counts on, below Counters, or -1. The request's URI is path and
	// query, as they go on the request line; Host, where it sets none, is the
	// address. Plain, HMAC and JWT make one.
	Prepare func(req *fasthttp.Request, conn, n int) (counter int)
	// Counters is how many quota counters the calls are on.
	Counters int
	// Judge tells what an answer means; nil is Tollgate's own way of telling.
	Judge func(*fasthttp.Response) Verdict
	// Progress, if not nil, is called about once a second.
	Progress func(Progress)
	// OnSlice, if not nil, is called as each measured slice begins, with its
	// number, and with Slices once the last one has ended, while the calls that
	// are still under way then are awaited. Neither it nor Progress may take
	// long: one goroutine calls both.
	OnSlice func(i int)
}

// Bounds of plans.
const (
	MostConnections = 20_000
	MostRate        = 1e6 // calls a second
	MostSlices      = 1000
	// MostTimeout is as much as histograms hold.
	MostTimeout = mostLatency * time.Microsecond

	defaultTimeout = 10 * time.Second
)

// Verdict is what became of a call.
type Verdict uint8

// What becomes of calls.
const (
	Admitted  Verdict = iota
	Rejected          // 20004, or a peer's 429
	Undecided         // 50300
	Failed            // another status
	Unknown           // no answer
)

// Progress is where a load stands.
type Progress struct {
	Elapsed, Whole time.Duration
	Warming        bool
	// Requests were answered since the last report, P99 is theirs.
	Requests uint64
	Seconds  float64
	P99      time.Duration
	Failed   uint64 // since the beginning, failed or without an answer
}

// Outcome is what a load showed.
type Outcome struct {
	// Slices has one entry for each measured slice; CPUSeconds is the caller's
	// to fill in.
	Slices []report.Slice
	// Latency is of the answered calls of the slices, Lateness how long after
	// they were due, or their connection was free again, they were sent: what
	// the generator itself is behind. Both are in µs; more than 60 s counts as
	// 60 s. Lateness is nil of a closed loop.
	Latency, Lateness *hdrhistogram.Histogram
	// Counts are of the calls answered, or given up, within the measured
	// slices, and of those without an answer and Unsent by the end of the last.
	// Calls that are answered after it are not among them.
	Counts report.Counts
	// Requests are all calls on counters that were sent, those of the warm-up and
	// those answered after the last slice too, for Exactness: one connection's
	// after the other's, 24 bytes each.
	Requests []Request
}

// Request is one call on a counter. It was sent after Begin and answered, or given
// up, before End; both are since the load began.
type Request struct {
	Counter    int32
	Verdict    Verdict
	Begin, End time.Duration
}

// Target is something to call.
type Target struct {
	// Method is GET if it is empty.
	Method string
	// URI is path and query, byte for byte as they go on the request line, such
	// as /shop/items?page=2.
	URI string
	// Header has the fields that go with a call, as name and value. Host, if it
	// is not there, is the address that the connection goes to.
	Header [][2]string
	// Body is sent with its length; nothing is sent if it is empty. Its type is
	// application/octet-stream, unless Header has another.
	Body []byte
	// Counter is the quota counter that the calls count on, or -1.
	Counter int
}

// Plain makes the calls of a Plan as they are, of the targets in turn. There must be one
// or more.
func Plain(targets ...Target) func(req *fasthttp.Request, conn, n int) (counter int) {
	next := inTurn(targets)
	return func(req *fasthttp.Request, _, n int) int { return targets[next(req, n)].Counter }
}

// inTurn makes a request that of the next target, which it returns the number of, whichever
// connection asks; n is the number of the connection's call. Were each connection to go
// round by itself, those that are answered sooner would come up with one that waits, and
// they would go on in step, calling one target all at once and then not for long.
func inTurn(targets []Target) func(req *fasthttp.Request, n int) int {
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

// write makes the request one for the target.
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

// check reports the first field that no load can be made of.
func (p *Plan) check() error {
	if len(p.Addresses) == 0 {
		return errors.New("load plan: Addresses is empty: must have one host:port or more")
	}
	for _, a := range p.Addresses {
		if _, _, err := net.SplitHostPort(a); err != nil {
			return fmt.Errorf("load plan: Addresses has %q: must be host:port", a)
		}
	}
	if p.Connections < 1 || p.Connections > MostConnections {
		return fmt.Errorf("load plan: Connections is %d: must be 1 to %d", p.Connections, MostConnections)
	}
	// A rate below one call an hour is taken for a mistake.
	if p.Rate != 0 && !(p.Rate >= 1.0/3600 && p.Rate <= MostRate) {
		return fmt.Errorf("load plan: Rate is %v: must be 1 an hour to %v a second, or 0 for a closed loop", p.Rate, MostRate)
	}
	if p.Slices < 1 || p.Slices > MostSlices {
		return fmt.Errorf("load plan: Slices is %d: must be 1 to %d", p.Slices, MostSlices)
	}
	for _, d := range []struct {
		name       string
		value      time.Duration
		least, top time.Duration
	}{
		{"Warmup", p.Warmup, 0, 24 * time.Hour},
		{"Slice", p.Slice, time.Millisecond, 24 * time.Hour},
		{"Timeout", p.timeout(), time.Millisecond, MostTimeout},
	} {
		if d.value < d.least || d.value > d.top {
			return fmt.Errorf("load plan: %s is %v: must be %v to %v", d.name, d.value, d.least, d.top)
		}
	}
	if p.Prepare == nil {
		return errors.New("load plan: Prepare is nil: must make the calls ready")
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

// whole is how long the load lasts.
func (p *Plan) whole() time.Duration { return p.Warmup + time.Duration(p.Slices)*p.Slice }
