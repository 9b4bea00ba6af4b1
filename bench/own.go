package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/store/catalog"
)

// Bounds of Own.
const (
	MostDuration = 24 * time.Hour
	LeastTimeout = time.Millisecond
	MostBody     = 64 << 20 // bytes
	// LeastDuration leaves a slice that figures can be made of.
	LeastDuration = 10 * time.Millisecond
)

// Own is a load of somebody's own gateway: the load generator by itself.
// Validate tells of values beyond their bounds, by the names of the flags that
// set them.
type Own struct {
	// Nodes get the calls in equal shares, one or more.
	Nodes []OwnNode
	// Method and Body, at most MostBody bytes, are of every call, and Header
	// has more fields of it, as name and value.
	Method string
	Header [][2]string
	Body   []byte
	// Auth is how calls prove who they are, by Secret and, of a JWT, Issuer,
	// which may be empty.
	Auth           Auth
	Secret, Issuer string
	// Connections is how many calls may be under way at once, 1 to
	// MostConnections, Rate the calls a second of an open loop, at most
	// MostRate; 0 is a closed one.
	Connections int
	Rate        float64
	// Warmup, 0 to MostWarmup, comes before Duration, LeastDuration to
	// MostDuration, which is measured.
	Warmup, Duration time.Duration
	// Timeout bounds the wait for an answer, LeastTimeout to load.MostTimeout.
	Timeout time.Duration
	// Limit is that of the one quota that all the calls are on and that was
	// unused before, 0 if there is none to be judged; Window is its length.
	Limit  uint64
	Window time.Duration
	// Commit is the revision of this program.
	Commit string
	// Command, Progress and Terminal are as in Config.
	Command  string
	Progress io.Writer
	Terminal bool
}

// OwnNode is where to call a node.
type OwnNode struct {
	Address string // host:port
	URI     string // path and query, as they go on the request line
}

// Validate reports everything that is wrong at once.
func (o *Own) Validate() error {
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if len(o.Nodes) == 0 {
		bad("URL is missing: there is nothing to load")
	}
	if o.Connections < max(1, len(o.Nodes)) || o.Connections > MostConnections {
		bad("--connections %d: must be %d to %d, one for each URL at least", o.Connections, max(1, len(o.Nodes)), MostConnections)
	}
	if !(o.Rate >= 0 && o.Rate <= MostRate) {
		bad("--rate %v: must be 0, for a closed loop, to %v calls a second", o.Rate, MostRate)
	}
	if len(o.Body) > MostBody {
		bad("the body has %d bytes: must be at most %d", len(o.Body), MostBody)
	}
	for _, d := range []struct {
		flag       string
		value      time.Duration
		least, top time.Duration
	}{
		{"warmup", o.Warmup, 0, MostWarmup},
		{"duration", o.Duration, LeastDuration, MostDuration},
		{"timeout", o.Timeout, LeastTimeout, load.MostTimeout},
	} {
		if d.value < d.least || d.value > d.top {
			bad("--%s %v: must be %v to %v", d.flag, d.value, d.least, d.top)
		}
	}
	switch {
	case o.Limit == 0 && o.Window != 0:
		bad("--window %v: says nothing without --limit", o.Window)
	case o.Limit > 0 && o.Window < time.Second:
		bad("--window %v: must be the length of the window in which --limit calls are allowed, 1s or more", o.Window)
	}
	return errors.Join(errs...)
}

// slices cuts the duration into slices of a second, or into one that is
// shorter.
func (o *Own) slices() (n int, each time.Duration) {
	n = min(max(1, int(o.Duration/time.Second)), load.MostSlices)
	return n, o.Duration / time.Duration(n)
}

// Run makes the load and returns what it showed, as a run of one result. What
// is wrong with the quota is in its Failed, and that nothing was answered;
// calls that failed are only counted.
func (o *Own) Run(ctx context.Context) (*report.Run, error) {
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
	result := report.Result{Scenario: "load", System: "tollgate", Load: setup.loadText(), Speed: speed()}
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
	console{o.Progress, o.Terminal}.state("")
	fill(&result, out)
	o.judge(&result, out)
	run.Results = []report.Result{result}
	run.Seconds = time.Since(run.Began).Seconds()
	return run, nil
}

// judge puts in what the calls show of the quota, and what is wrong.
func (o *Own) judge(r *report.Result, out *load.Outcome) {
	judgeDecided(r)
	if o.Limit > 0 {
		e := load.Exactness(out.Requests, o.Limit, o.Window, 1)
		r.Exactness = &e
		judgeExactness(r, out.Requests, o.Window, false)
	}
}

// prepare makes the calls: connection c is to node c modulo their number, as
// load gives them out.
func (o *Own) prepare() (func(req *fasthttp.Request, conn, n int) int, error) {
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

// Calls are recorded by cell: what is called, by whom, and at which node. A
// cell's number is ((domain × endpoints + endpoint) × callers + caller) × nodes +
// node.

// keys are those of the setup's domains.
func (s *Setup) keys() []string {
	list := make([]string, s.Domains)
	for i := range list {
		list[i] = fmt.Sprintf("bench%d", i)
	}
	return list
}

// cells is how many there are; 0 if calls count on no quota.
func (s *Setup) cells() int {
	if len(s.Quotas) == 0 {
		return 0
	}
	return s.targets() * s.Nodes
}

// targets is how many different calls there are.
func (s *Setup) targets() int { return s.Domains * s.Endpoints * s.callers() }

// callers is how many callers a domain can tell apart.
func (s *Setup) callers() int { return max(s.Callers, 1) }

// node is the number of the node of a cell, target that of the call.
func (s *Setup) node(cell int32) int   { return int(cell) % s.Nodes }
func (s *Setup) target(cell int32) int { return int(cell) / s.Nodes }

// counters is how many counters a quota makes, counter the one that a cell is
// on.
func (s *Setup) counters(q Quota) int {
	switch q.On {
	case OnDomain:
		return s.Domains
	case OnCaller:
		return s.Domains * s.callers()
	}
	return s.Domains * s.Endpoints
}

func (s *Setup) counter(q Quota, cell int32) int {
	endpoint, caller := s.target(cell)/s.callers(), s.target(cell)%s.callers()
	switch q.On {
	case OnDomain:
		return endpoint / s.Endpoints
	case OnCaller:
		return endpoint/s.Endpoints*s.callers() + caller
	}
	return endpoint
}

// most is how many calls a quota admits in a window.
func (s *Setup) most(q Quota) uint64 { return q.Limit / uint64(s.Units) }

// prepare makes the calls: every target in turn, connection c at node c modulo
// their number, as load gives them out. whole is how long the load lasts, keys
// are the callers' API keys, if they have some, by domain and caller.
func (s *Setup) prepare(whole time.Duration, keys []string) (func(req *fasthttp.Request, conn, n int) int, error) {
	var body []byte
	if s.Payload > 0 {
		body = Payload(s.Payload)
	}
	targets := make([]load.Target, 0, s.targets())
	for d, key := range s.keys() {
		for e := range s.Endpoints {
			for c := range s.callers() {
				t := load.Target{Method: s.method(), URI: target(key, e), Body: body, Counter: len(targets)}
				switch {
				case s.Auth == APIKey:
					t.Header = [][2]string{{catalog.DefaultAPIKeyHeader, keys[d*s.Callers+c]}}
				case s.Callers > 0:
					t.Header = [][2]string{{callerField, caller(c)}}
				}
				targets = append(targets, t)
			}
		}
	}
	next, err := s.authenticated(targets, whole)
	if err != nil {
		return nil, err
	}
	if s.Strangers {
		next = besideStrangers(next)
	}
	counted := len(s.Quotas) > 0
	return func(req *fasthttp.Request, conn, n int) int {
		target := next(req, conn, n)
		if !counted || target < 0 {
			return -1
		}
		return target*s.Nodes + conn%s.Nodes
	}, nil
}

// caller is the name of a caller.
func caller(number int) string { return fmt.Sprintf("caller-%d", number) }

// besideStrangers makes every second call one of somebody who never came before.
func besideStrangers(next func(req *fasthttp.Request, conn, n int) int) func(req *fasthttp.Request, conn, n int) int {
	return func(req *fasthttp.Request, conn, n int) int {
		target := next(req, conn, n/2)
		if n%2 == 0 {
			return target
		}
		req.Header.Set(callerField, fmt.Sprintf("stranger-%d-%d", conn, n))
		return -1
	}
}

// authenticated makes calls of targets that prove who they are.
func (s *Setup) authenticated(targets []load.Target, whole time.Duration) (func(req *fasthttp.Request, conn, n int) int, error) {
	switch s.Auth {
	case HMAC:
		return load.HMAC(secret, targets...), nil
	case SingleUse:
		return load.SingleUse(secret, targets...), nil
	case JWT:
		return load.JWT(secret, issuer, whole+time.Hour, targets...)
	}
	return load.Plain(targets...), nil
}

// Payload is a body of so many bytes that nothing compresses, always the same.
func Payload(size int) []byte {
	body := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(body) // never fails
	return body
}

// loadText says how a setup is loaded.
func (s *Setup) loadText() string {
	connections := fmt.Sprintf("%d connections", s.Connections)
	if s.Connections == 1 {
		connections = "1 connection"
	}
	if s.Rate == 0 {
		return "closed loop, " + connections
	}
	return fmt.Sprintf("open loop, %v calls/s, %s", s.Rate, connections)
}

// exactness judges the calls by the first of the setup's quotas; nil if it has
// none.
func (s *Setup) exactness(requests []load.Request) *report.Exactness {
	if len(s.Quotas) == 0 {
		return nil
	}
	q := s.Quotas[0]
	on := slices.Clone(requests)
	for i := range on {
		on[i].Counter = int32(s.counter(q, on[i].Counter))
	}
	e := load.Exactness(on, s.most(q), q.Window, s.counters(q))
	return &e
}
