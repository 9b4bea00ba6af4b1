package proxy

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestEndpointMetrics checks that endpoints get separate series up to the limit, which survive a redeploy and
// disappear with the endpoint.
func TestEndpointMetrics(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says("HTTP/1.1 207 Multi\r\nContent-Length: 5\r\n\r\nhello"))
	g := startGateway(t, func(c *Config) { c.MetricsEndpoints = 2 },
		domainOf("test", up.url(), "GET /a", "GET /b", "GET /c", "GET /d"))
	const requests, sent, times = "tollgate_proxy_requests_total", "tollgate_proxy_sent_bytes_total", "tollgate_proxy_request_seconds"
	want := func(when, name string, n float64, labels ...string) {
		t.Helper()
		var got float64
		end := time.Now().Add(timeout) // what is counted at an answer's end may come later
		for got = g.metric(t, name, labels...); got != n && time.Now().Before(end) && got < n; got = g.metric(t, name, labels...) {
			time.Sleep(time.Millisecond)
		}
		if got != n {
			t.Errorf("%s: %s %v is %v, want %v", when, name, labels, got, n)
		}
	}
	for _, path := range []string{"/a", "/a", "/b", "/c", "/d", "/nope"} {
		g.get(t, "/test"+path)
	}
	want("first", requests, 2, "test", "GET /a", "2xx", "207")
	want("first", requests, 1, "test", "GET /b", "2xx", "207")
	want("first", requests, 2, "test", "other", "2xx", "207")
	want("first", requests, 1, "test", "4xx", "404")
	want("first", "tollgate_proxy_refusals_total", 1, "test", "40401")
	want("first", sent, 10, "test", "GET /a")
	want("first", times, 2, "test", "GET /a")
	want("first", "tollgate_proxy_upstream_requests_total", 2, "test", "GET /a", "207", up.Addr().String())

	g.deploy(t, 2, domainOf("test", up.url(), "GET /c", "GET /a", "POST /a"))
	g.get(t, "/test/a")
	g.get(t, "/test/c")
	want("redeployed", requests, 3, "test", "GET /a")
	want("redeployed", requests, 1, "test", "GET /c")
	want("redeployed", requests, 2, "test", "other")
	want("redeployed", requests, 0, "test", "GET /b")

	g.deploy(t, 3)
	want("removed", requests, 0, "test")
	want("removed", times, 0, "test")
	g.deploy(t, 4, domainOf("test", up.url(), "GET /x"), domainOf("next", up.url(), "GET /y", "GET /z"))
	g.get(t, "/next/y")
	g.get(t, "/next/z")
	g.get(t, "/test/x")
	own := g.metric(t, requests, "GET /x") + g.metric(t, requests, "GET /y") + g.metric(t, requests, "GET /z")
	if own != 2 || g.metric(t, requests, "other") != 1 {
		t.Errorf("%v requests in their own series, %v in others", own, g.metric(t, requests, "other"))
	}
}

// TestUpstreamFailed checks that a failed backend request is counted by its error code.
func TestUpstreamFailed(t *testing.T) {
	t.Parallel()
	gone := vacant(t)
	g := startGateway(t, nil, domainOf("gone", gone.url(), "GET /**"))
	g.get(t, "/gone/a")
	if n := g.metric(t, "tollgate_proxy_upstream_requests_total", "gone", "GET /**", "50200", gone.Addr().String()); n != 1 {
		t.Errorf("%v", n)
	}
}

// TestLatencyOfLongResponses checks that metrics and statistics report an open-ended response's time to first
// byte, while the access log reports its full duration.
func TestLatencyOfLongResponses(t *testing.T) {
	over := make(chan struct{})
	up := startRecorder(t, func(c net.Conn, _ int, request string) bool {
		response := switching
		if !strings.Contains(request, "Upgrade: ") {
			response = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream; charset=utf-8\r\n\r\ndata: 1\n\n"
		}
		_, _ = io.WriteString(c, response)
		<-over
		return false
	})
	stats := reqstats.New()
	var lines *syncBuffer
	g := startGateway(t, func(c *Config) {
		c.Stats = stats
		lines = logTo(t, c)
	}, domainOf("test", up.url(), "GET /events", "GET /socket"))
	for path, fields := range map[string]string{"/events": "Connection: close\r\n", "/socket": "Connection: Upgrade\r\nUpgrade: raw\r\n"} {
		c := dial(t, g.addr)
		defer c.Close()
		asked := time.Now()
		c.send("GET /test" + path + " HTTP/1.1\r\nHost: h\r\n" + fields + "\r\n")
		if _, err := http.ReadResponse(c.r, nil); err != nil {
			t.Fatal(err)
		}
		begun := time.Since(asked)
		time.Sleep(max(100*time.Millisecond, 3*begun)) // it lasts
		over <- struct{}{}
		_, _ = io.Copy(io.Discard, c.r)
		c.Close()
		var line struct{ TotalSeconds float64 }
		poll.Until(t, "the request is logged", func() error {
			for text := range strings.Lines(lines.String()) {
				if strings.Contains(text, path) {
					return json.Unmarshal([]byte(text), &line)
				}
			}
			return poll.Got(lines.String())
		})
		if line.TotalSeconds < 2*begun.Seconds() {
			t.Errorf("%s: the log says %v s", path, line.TotalSeconds)
		}
		if took := g.sum(t, "tollgate_proxy_request_seconds", "GET "+path); took <= 0 || took > begun.Seconds() {
			t.Errorf("%s: the histogram says %v s, the response began after %v", path, took, begun)
		}
		found := false
		stats.Take(func(_, endpoint string, c *reqstats.Counts) {
			if endpoint == "GET "+path {
				found = true
				if c.Mean() > begun {
					t.Errorf("%s: the statistics say %v, the response began after %v", path, c.Mean(), begun)
				}
			}
		})
		if !found {
			t.Errorf("%s: not in the statistics", path)
		}
	}
}

// sum is that of the histogram of an endpoint.
func (g *gateway) sum(t *testing.T, name, endpoint string) (sum float64) {
	t.Helper()
	families, err := g.reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if f.GetName() == name && l.GetValue() == endpoint {
					sum += m.GetHistogram().GetSampleSum()
				}
			}
		}
	}
	return sum
}

// TestObserved checks the debug log line and the counters for each request.
func TestObserved(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	free := vacant(t)
	d := domainOf("test", up.url(), "GET /a/{id}")
	d.Plugins.UsageQuota = oneLimit("")
	var logs syncBuffer
	verdict := quota.Verdict{Admitted: true}
	g := startGateway(t, func(c *Config) {
		c.Logger = slog.New(slog.NewTextHandler(&logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) { return verdict, nil })
	}, d, domainOf("gone", free.url(), "GET /**"))
	g.get(t, "/test/a/1")
	g.get(t, "/test/b")
	g.get(t, "/nope/a")
	g.get(t, "/gone/a")
	g.get(t, "/test/%zz")
	ask(t, g.addr, "nonsense\r\n\r\n")
	verdict = quota.Verdict{}
	g.get(t, "/test/a/2")
	for _, want := range []string{
		`method=GET domain=test endpoint="GET /a/{id}" status=200 code=0 tookSeconds=`,
		`method=GET domain=test endpoint="" status=404 code=40401`,
		`method=GET domain="" endpoint="" status=404 code=40400`,
		`method=GET domain=gone endpoint="GET /**" status=502 code=50200`,
		`cause="connect: dial tcp`,
		`status=400 code=40000`,
		`status=403 code=20004`,
	} {
		if !strings.Contains(logs.String(), want) {
			t.Errorf("the log lacks %s:\n%s", want, logs.String())
		}
	}
	if n := strings.Count(logs.String(), "msg=request"); n != 7 {
		t.Errorf("%d lines for 7 requests", n)
	}
	if strings.Count(logs.String(), "level=WARN") != 1 || !strings.Contains(logs.String(), `level=WARN msg="a backend failed" domain=gone`) ||
		strings.Contains(logs.String(), "level=ERROR") {
		t.Errorf("more above debug than the server that is gone:\n%s", logs.String())
	}
	for _, tc := range []struct {
		name   string
		labels []string
		want   float64
	}{
		{"tollgate_proxy_requests_total", []string{"test", "2xx"}, 1},
		{"tollgate_proxy_requests_total", []string{"test", "4xx"}, 3},
		{"tollgate_proxy_requests_total", []string{"", "4xx"}, 4}, // without a domain, or an endpoint
		{"tollgate_proxy_requests_total", []string{"gone", "5xx"}, 1},
		{"tollgate_proxy_refusals_total", []string{"40000"}, 2},
		{"tollgate_proxy_refusals_total", []string{"20004"}, 1},
		{"tollgate_proxy_upstream_seconds", []string{"test"}, 1},
		{"tollgate_proxy_upstream_failures_total", []string{"gone", "connect"}, 1},
	} {
		if got := g.metric(t, tc.name, tc.labels...); got != tc.want {
			t.Errorf("%s %q: %v, want %v", tc.name, tc.labels, got, tc.want)
		}
	}
}

// TestUpstreamIdle checks that an expired idle connection is not reused.
func TestUpstreamIdle(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.UpstreamIdleTimeout = 10 * time.Millisecond }, domainOf("test", up.url(), everything...))
	g.get(t, "/test/a")
	time.Sleep(20 * time.Millisecond) // being old is what is tested
	g.get(t, "/test/a")
	if n := up.accepted(); n != 2 {
		t.Errorf("%d connections, want 2", n)
	}
}

// TestStats checks that each request is counted once for its endpoint, and attributed to the gateway if no
// backend responded.
func TestStats(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc"))
	broken := startRecorder(t, says("HTTP/1.1 500 E\r\nContent-Length: 1\r\n\r\nx"))
	free := vacant(t)
	mock := domainOf("mock", up.url(), "GET /a")
	mock.Endpoints[0].Plugins.Mock = mockOf(404, "m")
	stats := reqstats.New()
	d := domainOf("test", up.url(), "GET /a/{id}")
	g := startGateway(t, func(c *Config) { c.Stats = stats }, d, domainOf("gone", free.url(), "GET /**"), domainOf("broken", broken.url(), "GET /**"), mock)
	for _, path := range []string{"/test/a/1", "/test/a/2", "/test/b", "/nope/a", "/gone/a", "/broken/a", "/mock/a"} {
		g.get(t, path)
	}
	got, counts, total := map[string]string{}, map[string]*reqstats.Counts{}, uint64(0)
	poll.Until(t, "all requests have ended", func() error {
		stats.Take(func(domain, endpoint string, more *reqstats.Counts) {
			total += more.Total()
			c := counts[domain+" "+endpoint]
			if c == nil {
				c = new(reqstats.Counts)
				counts[domain+" "+endpoint] = c
			}
			c.Add(more)
			got[domain+" "+endpoint] = fmt.Sprintf("%d+%d/%d, %d bytes, %v, timed %t", c.Successes, c.Failures, c.ByGateway, c.BytesOut, c.Rejections, c.Micros > 0)
		})
		return poll.Equal(total, 6) // /nope has no domain
	})
	for series, want := range map[string]string{
		"test GET /a/{id}": "2+0/0, 6 bytes, [], timed true",
		"test ":            "0+1/1, 96 bytes, [{40401 1}], timed true",
		"gone GET /**":     "0+1/1, 125 bytes, [{50200 1}], timed true",
		"broken GET /**":   "0+1/0, 1 bytes, [], timed true",
		"mock GET /a":      "0+1/1, 1 bytes, [], timed true",
	} {
		if got[series] != want {
			t.Errorf("%s: %s, want %s", series, got[series], want)
		}
	}
	// A domain that goes takes its series along, once they are quiet.
	if err := g.Publish([]Deployment{{API: d, Serial: 1}}); err != nil {
		t.Fatal(err)
	}
	g.get(t, "/test/a/1")
	poll.Until(t, "the request has ended", func() error {
		ended := false
		stats.Take(func(domain, _ string, c *reqstats.Counts) { ended = domain == "test" && c.Total() == 1 })
		return poll.That(ended)
	})
}

// recorder is a backend on raw TCP that records what it gets.
type recorder struct {
	net.Listener
	mu    sync.Mutex
	heard []string
	conns int
	live  map[net.Conn]bool
	dead  bool // kill was called
	wg    sync.WaitGroup
}

// reply writes the answer to the n-th request (from 1) of a connection; false
// closes the connection.
type reply func(c net.Conn, n int, request string) bool

// says replies with the same bytes to every request.
func says(raw string) reply {
	return func(c net.Conn, _ int, _ string) bool {
		_, err := io.WriteString(c, raw)
		return err == nil
	}
}

const ok200 = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

func startRecorder(t testing.TB, how reply) *recorder {
	t.Helper()
	return startRecorderAt(t, "127.0.0.1:0", how)
}

// startRecorderAt is startRecorder at an address, such as that of one that was
// killed.
func startRecorderAt(t testing.TB, addr string, how reply) *recorder {
	t.Helper()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	r := &recorder{Listener: ln, live: map[net.Conn]bool{}}
	r.wg.Add(1)
	go func() {
		defer r.wg.Done()
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			r.mu.Lock()
			if r.dead { // accepted just before that
				r.mu.Unlock()
				_ = c.Close()
				return
			}
			r.conns++
			r.live[c] = true
			r.mu.Unlock()
			r.wg.Add(1)
			go r.serve(c, how)
		}
	}()
	t.Cleanup(r.kill)
	return r
}

// apart is a host for servers that go and come back at their port: other tests use ports of 127.0.0.1.
func apart() string {
	const host = "127.0.0.77"
	ln, err := net.Listen("tcp", host+":0")
	if err != nil { // only Linux has all of 127.0.0.0/8
		return "127.0.0.1"
	}
	_ = ln.Close()
	return host
}

// vacant is a recorder whose address refuses connections. A client of the test has the port, so that
// nobody else can get a server there.
func vacant(t testing.TB) *recorder {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	c, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return &recorder{Listener: placeholder{ln, c.LocalAddr()}}
}

// placeholder has an address at which nobody listens.
type placeholder struct {
	net.Listener
	addr net.Addr
}

func (p placeholder) Addr() net.Addr { return p.addr }

// kill ends it as a process ends: nobody listens, and all connections are
// closed. A test that has failed may never tell a reply to go on, so kill does
// not wait for replies for ever.
func (r *recorder) kill() {
	_ = r.Close()
	r.mu.Lock()
	r.dead = true
	r.mu.Unlock()
	r.closeConns()
	ended := make(chan struct{})
	go func() { r.wg.Wait(); close(ended) }()
	select {
	case <-ended:
	case <-time.After(5 * time.Second):
	}
}

func (r *recorder) serve(c net.Conn, how reply) {
	defer r.wg.Done()
	defer func() {
		_ = c.Close()
		r.mu.Lock()
		delete(r.live, c)
		r.mu.Unlock()
	}()
	var seen bytes.Buffer
	br := bufio.NewReader(io.TeeReader(c, &seen))
	for n := 1; ; n++ {
		req, err := http.ReadRequest(br)
		if err == nil {
			_, err = io.Copy(io.Discard, req.Body)
		}
		request := seen.String()
		seen.Reset()
		if err != nil {
			if request != "" {
				r.record("BROKEN " + request)
			}
			return
		}
		r.record(request)
		if !how(c, n, request) {
			return
		}
	}
}

// madeID is an X-Request-Id that the gateway has made.
var madeID = regexp.MustCompile(`X-Request-Id: [0-9a-f]{32}\r\n`)

// record leaves the ID out that each request has: it is tested by itself.
func (r *recorder) record(request string) {
	request = madeID.ReplaceAllString(request, "")
	r.mu.Lock()
	defer r.mu.Unlock()
	r.heard = append(r.heard, request)
}

// requests returns what was received so far, and forgets it.
func (r *recorder) requests() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	heard := r.heard
	r.heard = nil
	return heard
}

// await waits until the next call of requests returns n requests. A request that is in flight may still
// be refused; one that has come here was let in.
func (r *recorder) await(t testing.TB, n int) {
	t.Helper()
	poll.Until(t, "the backend has the requests", func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		return poll.Equal(len(r.heard), n)
	})
}

func (r *recorder) open() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.live)
}

func (r *recorder) accepted() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.conns
}

func (r *recorder) closeConns() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.live {
		_ = c.Close()
	}
}

func (r *recorder) url() string { return "http://" + r.Addr().String() }
