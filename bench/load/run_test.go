package load

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/valyala/fasthttp"
)

// short returns a closed-loop plan with a few connections and slices.
func short(addr string, targets ...Target) Plan {
	return Plan{
		Addresses: []string{addr}, Connections: 4, Warmup: 40 * time.Millisecond, Slice: 40 * time.Millisecond, Slices: 3,
		Timeout: 30 * time.Second, Prepare: Plain(targets...), Counters: len(targets),
	}
}

// mustRun runs the plan and cross-checks the outcome. Every request must be sent and belong to a counter.
func mustRun(t *testing.T, p Plan) *Outcome {
	t.Helper()
	var slicesSeen []int
	p.OnSlice = func(next func(int)) func(int) {
		return func(i int) {
			slicesSeen = append(slicesSeen, i)
			if next != nil {
				next(i)
			}
		}
	}(p.OnSlice)
	o, err := Run(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range slicesSeen {
		if i != n {
			t.Fatalf("OnSlice was called with %v", slicesSeen)
		}
	}
	if len(slicesSeen) != p.Slices+1 {
		t.Fatalf("OnSlice was called with %v, want all up to %d", slicesSeen, p.Slices)
	}
	checkCounts(t, &p, o)
	return o
}

// enough reruns the load with longer slices until its outcome is sufficient, because a busy machine may send
// nothing in a short slice.
func enough(t *testing.T, p Plan, is func(*Outcome) bool) *Outcome {
	t.Helper()
	for ; ; p.Slice *= 4 {
		if o := mustRun(t, p); is(o) || p.Slice > longEnough {
			return o
		}
	}
}

// longEnough is a slice length in which any machine sends many requests.
const longEnough = 5 * time.Second

// checkCounts compares an outcome's counts with its requests.
func checkCounts(t *testing.T, p *Plan, o *Outcome) {
	t.Helper()
	var counts [Unknown + 1]uint64
	responded := make([]uint64, p.Slices)
	for _, c := range o.Requests {
		if c.Begin > c.End {
			t.Fatalf("a request ended before it began: %+v", c)
		}
		switch {
		case c.End < p.Warmup || c.End >= p.whole() && c.Verdict != Unknown:
			continue
		case c.Verdict != Unknown:
			responded[(c.End-p.Warmup)/p.Slice]++
		}
		counts[c.Verdict]++
	}
	c := o.Counts
	if got := [...]uint64{c.Admitted, c.Rejected, c.Undecided, c.Failed, c.Unknown}; got != counts {
		t.Errorf("counted %v, the requests say %v", got, counts)
	}
	if sum := c.Admitted + c.Rejected + c.Undecided + c.Failed + c.Unknown + c.Unsent; c.Offered != sum {
		t.Errorf("offered %d, the sum of the others is %d", c.Offered, sum)
	}
	var requests uint64
	for i, s := range o.Slices {
		if s.Requests != responded[i] {
			t.Errorf("slice %d: got %d, the requests say %d", i, s.Requests, responded[i])
		}
		if s.Requests > 0 && (s.P50 <= 0 || s.P99 < s.P50) || s.Seconds != p.Slice.Seconds() {
			t.Errorf("slice %d: %+v", i, s)
		}
		requests += s.Requests
	}
	if got := uint64(o.Latency.TotalCount()); got != requests {
		t.Errorf("the histogram has %d requests, the slices %d", got, requests)
	}
	if (o.Lateness != nil) != (p.Rate > 0) {
		t.Errorf("rate %v: lateness is %v", p.Rate, o.Lateness)
	}
	if o.Lateness != nil && uint64(o.Lateness.TotalCount()) != c.Offered-c.Unsent {
		t.Errorf("lateness was recorded for %d of %d requests", o.Lateness.TotalCount(), c.Offered-c.Unsent)
	}
}

func envelopeOf(code int) string {
	return `{"header":{"resultCode":` + strconv.Itoa(code) + `,"resultMessage":"` + strconv.Itoa(code) + ` no","isSuccessful":false}}`
}

func TestRequestsAreJudged(t *testing.T) {
	responses := []struct {
		status int
		body   string
		want   Verdict
	}{
		{200, `{"id":1}`, Admitted},
		{204, "", Admitted},
		{403, envelopeOf(20004), Rejected},
		{429, envelopeOf(20004), Rejected},
		{429, `{"status":429,"code":20004}`, Rejected},
		{429, `{"status":429,"code":42900}`, Failed},
		{503, `{"status":503,"code":50300}`, Undecided},
		{503, envelopeOf(50300), Undecided},
		{503, envelopeOf(50301), Failed},
		{403, envelopeOf(40300), Failed},
		{403, "", Failed},
		{401, envelopeOf(20001), Failed},
		{429, "", Failed},
		{500, envelopeOf(20004), Failed},
		{302, "", Failed},
	}
	var targets []Target
	for i := range responses {
		targets = append(targets, Target{URI: "/" + strconv.Itoa(i), Counter: i})
	}
	var mu sync.Mutex
	served := make([]int, len(responses))
	addr := serve(t, func(ctx *fasthttp.RequestCtx) {
		i, _ := strconv.Atoi(string(ctx.Path()[1:]))
		mu.Lock()
		served[i]++
		mu.Unlock()
		ctx.SetStatusCode(responses[i].status)
		ctx.SetBodyString(responses[i].body)
	})
	o := mustRun(t, short(addr, targets...))
	called := make([]int, len(responses))
	for _, c := range o.Requests {
		called[c.Counter]++
		if want := responses[c.Counter].want; c.Verdict != want {
			t.Fatalf("response %d %s was classified as %d, want %d", responses[c.Counter].status, responses[c.Counter].body, c.Verdict, want)
		}
	}
	if !slices.Equal(called, served) {
		t.Errorf("the requests say %v, the server %v", called, served)
	}
}

func TestJudgeOfThePlan(t *testing.T) {
	addr := serve(t, func(ctx *fasthttp.RequestCtx) { ctx.SetStatusCode(429) })
	p := short(addr, Target{URI: "/"})
	p.Judge = func(resp *fasthttp.Response) Verdict {
		if resp.StatusCode() == 429 {
			return Rejected
		}
		return Failed
	}
	o := enough(t, p, func(o *Outcome) bool { return len(o.Requests) > 0 })
	if n := len(withVerdict(o.Requests, Rejected)); n == 0 || n != len(o.Requests) {
		t.Errorf("%d of %d requests were rejected", n, len(o.Requests))
	}
}

func TestRequestsOnNoCounterAreNotKept(t *testing.T) {
	addr := serve(t, func(*fasthttp.RequestCtx) {})
	p := short(addr, Target{URI: "/", Counter: -1})
	p.Counters = 0
	var o *Outcome
	for ; o == nil || o.Counts.Admitted == 0 && p.Slice < longEnough; p.Slice *= 4 {
		var err error
		if o, err = Run(t.Context(), p); err != nil {
			t.Fatal(err)
		}
	}
	if len(o.Requests) != 0 || o.Counts.Admitted == 0 {
		t.Errorf("%d requests kept, %+v", len(o.Requests), o.Counts)
	}
}

func TestConnectionsAreKeptAndShared(t *testing.T) {
	var mu sync.Mutex
	from := map[string]int{} // requests by server and client address
	count := func(ctx *fasthttp.RequestCtx) {
		mu.Lock()
		defer mu.Unlock()
		from[ctx.LocalAddr().String()+" "+ctx.RemoteAddr().String()]++
	}
	p := short("", Target{URI: "/"})
	p.Addresses = []string{serve(t, count), serve(t, count)}
	p.Connections = 6
	byServer := map[string]int{}
	enough(t, p, func(*Outcome) bool {
		mu.Lock()
		defer mu.Unlock()
		clear(byServer)
		for pair := range from {
			server, _, _ := strings.Cut(pair, " ")
			byServer[server]++
		}
		all := len(from) >= p.Connections
		clear(from)
		return all
	})
	if byServer[p.Addresses[0]] != 3 || byServer[p.Addresses[1]] != 3 {
		t.Errorf("connections by server: %v, want 3 of each", byServer)
	}
}

// TestEveryKindOfBody sends request and response bodies of all sizes, and a HEAD request, over the same
// connections.
func TestEveryKindOfBody(t *testing.T) {
	large := slices.Repeat([]byte("0123456789abcdef"), 1<<16)
	var mu sync.Mutex
	wrong := ""
	addr := serve(t, func(ctx *fasthttp.RequestCtx) {
		want, _ := strconv.Atoi(string(ctx.QueryArgs().Peek("n")))
		if len(ctx.PostBody()) != want || ctx.IsHead() && want != 0 || string(ctx.Host()) == "" {
			mu.Lock()
			wrong = ctx.Request.Header.String()
			mu.Unlock()
		}
		ctx.SetBody(ctx.PostBody())
	})
	p := short(addr,
		Target{Method: "POST", URI: "/?n=1048576", Body: large, Counter: 0},
		Target{Method: "HEAD", URI: "/?n=0", Counter: 0},
		Target{Method: "POST", URI: "/?n=0", Counter: 0},
		Target{Method: "PUT", URI: "/?n=7", Body: large[:7], Counter: 0},
		Target{URI: "/?n=0", Counter: 0},
	)
	o := mustRun(t, p)
	if n := len(withVerdict(o.Requests, Admitted)); n != len(o.Requests) || wrong != "" {
		t.Errorf("%d of %d requests got a response; the server rejected %q", n, len(o.Requests), wrong)
	}
}

func TestPlansThatAreNone(t *testing.T) {
	good := short("127.0.0.1:1", Target{URI: "/"})
	for _, test := range []struct {
		change func(*Plan)
		want   string
	}{
		{func(p *Plan) { p.Addresses = nil }, "Addresses is empty: must have one host:port or more"},
		{func(p *Plan) { p.Addresses = []string{"nowhere"} }, `Addresses has "nowhere": must be host:port`},
		{func(p *Plan) { p.Connections = 0 }, "Connections is 0: must be 1 to 20000"},
		{func(p *Plan) { p.Connections = 20_001 }, "Connections is 20001: must be 1 to 20000"},
		{func(p *Plan) { p.Rate = -1 }, "Rate is -1: must be 1 per hour to 1e+06 per second, or 0 for a closed loop"},
		{func(p *Plan) { p.Rate = 2e6 }, "Rate is 2e+06: must be 1 per hour to 1e+06 per second, or 0 for a closed loop"},
		{func(p *Plan) { p.Slices = 0 }, "Slices is 0: must be 1 to 1000"},
		{func(p *Plan) { p.Warmup = -1 }, "Warmup is -1ns: must be 0s to 24h0m0s"},
		{func(p *Plan) { p.Slice = 0 }, "Slice is 0s: must be 1ms to 24h0m0s"},
		{func(p *Plan) { p.Timeout = 61 * time.Second }, "Timeout is 1m1s: must be 1ms to 1m0s"},
		{func(p *Plan) { p.Prepare = nil }, "Prepare is nil: it must build the requests"},
		{func(p *Plan) { p.Counters = -1 }, "Counters is -1: must be 0 to 2147483647"},
	} {
		p := good
		test.change(&p)
		if _, err := Run(t.Context(), p); err == nil || err.Error() != "load plan: "+test.want {
			t.Errorf("got %v, want load plan: %s", err, test.want)
		}
	}
}

func TestPrepareThatIsWrong(t *testing.T) {
	addr := serve(t, func(*fasthttp.RequestCtx) {})
	p := short(addr, Target{URI: "/", Counter: 1})
	if _, err := Run(t.Context(), p); err == nil || !strings.Contains(err.Error(), "to counter 1: must be -1 or below Counters, 1") {
		t.Errorf("invalid counter: %v", err)
	}
	p.Prepare = func(req *fasthttp.Request, _, _ int) int {
		req.SetBodyStream(strings.NewReader("x"), 2)
		return 0
	}
	if _, err := Run(t.Context(), p); err == nil || !strings.Contains(err.Error(), "which cannot be written") {
		t.Errorf("invalid request: %v", err)
	}
}

func TestNobodyListens(t *testing.T) {
	const addr = "127.0.0.1:1" // the OS never assigns this port to another process
	var rejected *net.OpError
	if _, err := Run(t.Context(), short(addr, Target{URI: "/"})); !errors.As(err, &rejected) || !strings.Contains(err.Error(), addr) {
		t.Errorf("got %v, want one that names %s", err, addr)
	}
}

// TestRunEndsWithItsContext cancels a run while some requests hang and others are not yet due.
func TestRunEndsWithItsContext(t *testing.T) {
	for _, rate := range []float64{0, 200, 1} {
		release := make(chan struct{})
		addr := serve(t, func(*fasthttp.RequestCtx) { <-release })
		ctx, cancel := context.WithCancelCause(t.Context())
		enough := errors.New("enough")
		p := short(addr, Target{URI: "/"})
		p.Rate, p.Slice, p.Timeout = rate, time.Hour, MaxTimeout
		p.OnSlice = func(int) { cancel(enough) }
		if _, err := Run(ctx, p); !errors.Is(err, enough) {
			t.Errorf("rate %v: got %v", rate, err)
		}
		close(release)
	}
}

func TestProgress(t *testing.T) {
	t.Parallel()
	addr := serve(t, func(ctx *fasthttp.RequestCtx) { ctx.SetStatusCode(500) })
	var seen []Progress
	ctx, cancel := context.WithCancel(t.Context())
	p := short(addr, Target{URI: "/"})
	p.Warmup, p.Slice = time.Second, time.Hour
	p.Progress = func(at Progress) {
		seen = append(seen, at)
		if len(seen) == 2 {
			cancel()
		}
	}
	if _, err := Run(ctx, p); !errors.Is(err, context.Canceled) || len(seen) != 2 {
		t.Fatalf("%v, reports: %+v", err, seen)
	}
	var before Progress
	for _, at := range seen {
		if at.Requests == 0 || at.Failed-before.Failed != at.Requests || at.P99 <= 0 {
			t.Errorf("all requests fail, after %+v: %+v", before, at)
		}
		if at.Whole != p.whole() || at.Warming != (at.Elapsed < p.Warmup) || time.Duration(at.Seconds*1e9) > at.Elapsed-before.Elapsed+time.Microsecond {
			t.Errorf("after %+v: %+v", before, at)
		}
		before = at
	}
}

// TestZipf checks that the nth target gets about 1/n of the first one's requests.
func TestZipf(t *testing.T) {
	next := Zipf(Target{URI: "/0", Counter: 0}, Target{URI: "/1", Counter: 1}, Target{URI: "/2", Counter: 2})
	var req fasthttp.Request
	var counts [3]int
	for n := range 110_000 {
		i := next(&req, 0, n)
		counts[i]++
		if string(req.RequestURI()) != fmt.Sprint("/", i) {
			t.Fatalf("the request for target %d is %s", i, req.RequestURI())
		}
	}
	for i, want := range []int{60_000, 30_000, 20_000} {
		if counts[i] < want-2000 || counts[i] > want+2000 { // more than ten standard deviations
			t.Errorf("target %d got %d requests, want about %d", i, counts[i], want)
		}
	}
}
