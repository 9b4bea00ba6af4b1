package load

import (
	"sync"
	"testing"
	"time"

	"github.com/valyala/fasthttp"
)

// atRate returns a plan for one connection and two 200 ms slices, against a server that blocks requests until
// slice release starts.
func atRate(t *testing.T, rate float64, release int) Plan {
	open := make(chan struct{})
	addr := serve(t, func(*fasthttp.RequestCtx) { <-open })
	p := short(addr, Target{URI: "/"})
	p.Connections, p.Rate, p.Warmup, p.Slice, p.Slices = 1, rate, 0, 200*time.Millisecond, 2
	p.OnSlice = func(i int) {
		if i == release {
			close(open)
		}
	}
	return p
}

// slower returns how many of the outcome's requests took at least d.
func slower(o *Outcome, d time.Duration) (n int64) {
	for _, bar := range o.Latency.Distribution() {
		if bar.From >= d.Microseconds() {
			n += bar.Count
		}
	}
	return n
}

// TestOpenLoopHidesNoStall stalls the server for 200 ms. Each of the 100 requests due in the first half must
// either wait at least 100 ms or never be sent. A closed loop would send one request and hide the rest.
func TestOpenLoopHidesNoStall(t *testing.T) {
	t.Parallel()
	const maxLate = 50_000 // µs
	o := mustRun(t, atRate(t, 1000, 1))
	for tries := 0; o.Lateness.ValueAtQuantile(75) > maxLate && tries < 20; tries++ {
		o = mustRun(t, atRate(t, 1000, 1)) // the machine itself may have stalled
	}
	if o.Slices[0].Requests != 0 {
		t.Errorf("%d requests got a response during the stall", o.Slices[0].Requests)
	}
	// One request may have completed after the end, and is not counted.
	if n := slower(o, 99*time.Millisecond) + int64(o.Counts.Unsent); n < 99 {
		t.Errorf("%d requests show the stall, want 100", n)
	}
	// The server caused the delay, so it does not count as lateness.
	if late := o.Lateness.ValueAtQuantile(75); late > maxLate {
		t.Errorf("a quarter of the requests are reported as sent %d µs late", late)
	}
	if o.Counts.Offered != 400 && o.Counts.Offered != 399 {
		t.Errorf("offered %d, want 400", o.Counts.Offered)
	}

	o = mustRun(t, atRate(t, 0, 1))
	stalled := 0
	for _, c := range o.Requests {
		if c.Begin < 200*time.Millisecond {
			stalled++
		}
	}
	if stalled > 1 {
		t.Errorf("a closed loop made %d requests during the stall, want 1", stalled)
	}
}

// TestUnsent stalls the server until the load ends, so the first request completes afterward and the other 399
// are never sent.
func TestUnsent(t *testing.T) {
	t.Parallel()
	o := mustRun(t, atRate(t, 1000, 2))
	if c := o.Counts; c.Offered != 399 || c.Unsent != 399 {
		t.Errorf("got %+v, want 399 requests that were not sent", c)
	}
	if len(o.Requests) != 1 || o.Requests[0].Verdict != Admitted {
		t.Errorf("requests: %+v, want the one with a late response", o.Requests)
	}
}

// TestNoResponseAtTheEnd stalls the server for longer than the timeout.
func TestNoResponseAtTheEnd(t *testing.T) {
	t.Parallel()
	open := make(chan struct{})
	p := short(serve(t, func(*fasthttp.RequestCtx) { <-open }), Target{URI: "/"})
	defer close(open)
	p.Connections, p.Timeout = 1, p.whole()+20*time.Millisecond
	if o := mustRun(t, p); o.Counts.Offered != 1 || o.Counts.Unknown != 1 {
		t.Errorf("got %+v, want one request without a response", o.Counts)
	}
}

// TestRequestsAreDue checks that an open loop sends each request on its assigned connection, never early, and
// skips none.
func TestRequestsAreDue(t *testing.T) {
	t.Parallel()
	addr := serve(t, func(*fasthttp.RequestCtx) {})
	p := short(addr, Target{URI: "/"})
	p.Connections, p.Rate, p.Warmup, p.Slices = 7, 700, 0, 5
	var mu sync.Mutex
	made := map[[2]int]bool{}
	p.Counters = p.Connections
	p.Prepare = func(req *fasthttp.Request, conn, n int) int {
		req.SetRequestURI("/")
		mu.Lock()
		made[[2]int{conn, n}] = true
		mu.Unlock()
		return conn
	}
	o := mustRun(t, p)
	// 700 requests per second for 200 ms.
	if sum := len(o.Requests) + int(o.Counts.Unsent); sum != 140 {
		t.Errorf("%d requests made and %d not, want 140 in all", len(o.Requests), o.Counts.Unsent)
	}
	seen := make([]int, p.Connections)
	for _, c := range o.Requests {
		conn, n := int(c.Counter), seen[c.Counter]
		seen[conn]++
		if due := time.Duration(n*7+conn) * time.Second / 700; c.Begin < due-time.Microsecond {
			t.Errorf("request %d of connection %d was made at %v, due at %v", n, conn, c.Begin, due)
		}
		if !made[[2]int{conn, n}] {
			t.Errorf("request %d of connection %d was not prepared", n, conn)
		}
	}
}
