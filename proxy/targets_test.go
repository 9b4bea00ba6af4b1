package proxy

import (
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// TestNobodySwitchesOff: whatever a URL answers, calling it again and again does
// not keep the rest of the domain from being served.
func TestNobodySwitchesOff(t *testing.T) {
	t.Parallel()
	for targets := 1; targets <= 3; targets++ {
		for _, status := range []int{500, 502, 503, 504} {
			up := startRecorder(t, func(c net.Conn, n int, request string) bool {
				if strings.Contains(request, "/bad ") {
					return says(fmt.Sprintf("HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n", status))(c, n, request)
				}
				return says(ok200)(c, n, request)
			})
			var urls []string
			for i := range targets {
				urls = append(urls, fmt.Sprintf("%s/%d", up.url(), i))
			}
			g := startGateway(t, stopped, withTargets(domainOf("test", "", everything...), urls...))
			for range 40 {
				if a := g.get(t, "/test/bad"); a.StatusCode != status || a.code() != 0 {
					t.Fatalf("%d targets: %d %s, want the backend's %d", targets, a.StatusCode, a.body, status)
				}
			}
			healthy := int(g.metric(t, "tollgate_proxy_target_healthy", "test"))
			if want := targets - targets/2; status == 500 && healthy != targets || status != 500 && healthy != want {
				t.Errorf("%d targets: %d are in the balance after 40 answers %d", targets, healthy, status)
			}
			for range 20 {
				if a := g.get(t, "/test/good"); a.StatusCode != 200 {
					t.Fatalf("%d targets, after 40 answers %d elsewhere: %d %s", targets, status, a.StatusCode, a.body)
				}
			}
		}
	}
}

// TestHealthChecks: a target that fails its check gets no calls, a domain whose
// only target does so answers 50201, and both are back with the target.
func TestHealthChecks(t *testing.T) {
	t.Parallel()
	var sick atomic.Bool
	var checks atomic.Value
	how := func(c net.Conn, n int, request string) bool {
		if strings.HasPrefix(request, "GET /healthz?x=1 ") {
			checks.Store(request)
			if sick.Load() {
				return says("HTTP/1.1 500 X\r\nContent-Length: 0\r\n\r\n")(c, n, request)
			}
			return says("HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n")(c, n, request)
		}
		return says(ok200)(c, n, request)
	}
	up, other := startRecorder(t, how), startRecorder(t, saysName("other", 0))
	domain := func(key string, urls ...string) *catalog.Domain {
		d := withTargets(domainOf(key, "", everything...), urls...)
		d.Plugins.HTTPProxy.HealthCheck = &catalog.HealthCheck{Path: "/healthz?x=1", IntervalSeconds: 1, TimeoutMillis: 60_000}
		return d
	}
	var log lockedLines
	g := startGateway(t, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) },
		domain("one", up.url()+"/base"), domain("two", up.url(), other.url()))
	if a := g.get(t, "/one/a"); a.StatusCode != 200 {
		t.Errorf("before a check has failed: %s", a.raw)
	}
	sick.Store(true)
	eventually(t, "50201", func() bool { return g.get(t, "/one/a").code() == 50201 })
	if a := g.get(t, "/one/a"); a.StatusCode != 502 {
		t.Errorf("50201 with status %d", a.StatusCode)
	}
	eventually(t, "the failing target is left out", func() bool { return g.metric(t, "tollgate_proxy_target_healthy", "two") == 1 })
	for range 30 {
		if a := g.get(t, "/two/a"); a.body != "other" {
			t.Fatalf("answered by the one that fails: %s", a.raw)
		}
	}
	sick.Store(false)
	eventually(t, "the only target is back", func() bool { return g.get(t, "/one/a").StatusCode == 200 })
	eventually(t, "the other target is back", func() bool { return g.get(t, "/two/a").body == "ok" })
	request, _ := checks.Load().(string)
	if !strings.Contains(request, "\r\nHost: "+up.Addr().String()+"\r\n") || strings.Contains(request, "/base") {
		t.Errorf("the check was %q", request)
	}
	for _, line := range []string{"a target fails its health check", "a target passes its health check again"} {
		eventually(t, "the log has: "+line, func() bool { return strings.Contains(log.String(), line) })
	}
}

// lockedLines is a log that can be read while it is written.
type lockedLines struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *lockedLines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedLines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// TestChecksStop: a deployment that is replaced waits for no check.
func TestChecksStop(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, hangs)
	d := withTargets(domainOf("test", "", everything...), up.url())
	d.Plugins.HTTPProxy.HealthCheck = &catalog.HealthCheck{Path: "/", IntervalSeconds: 1, TimeoutMillis: 600_000}
	g := startGateway(t, nil, d)
	eventually(t, "a check is under way", func() bool { return up.open() == 1 })
	g.deploy(t, 2) // nothing: it would wait for minutes, were the check not cut off
	eventually(t, "its connection is closed", func() bool { return up.open() == 0 })
}

// TestHostHeader: what Host the backend gets.
func TestHostHeader(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	target, client := domainOf("target", up.url(), everything...), domainOf("client", up.url(), everything...)
	target.Plugins.HTTPProxy.HostHeader = catalog.HostOfTarget
	client.Plugins.HTTPProxy.HostHeader = catalog.HostOfClient
	g := startGateway(t, nil, target, client)
	for _, tc := range []struct{ request, host string }{
		{"GET /target/a HTTP/1.1\r\nHost: api.example:8080\r\n\r\n", up.Addr().String()},
		{"GET /client/a HTTP/1.1\r\nHost: api.example:8080\r\n\r\n", "api.example:8080"},
		{"GET /client/a HTTP/1.0\r\n\r\n", up.Addr().String()},
	} {
		if a := ask(t, g.addr, tc.request); a == nil || a.StatusCode != 200 {
			t.Fatalf("%q: %+v", tc.request, a)
		}
		got := up.requests()
		if len(got) != 1 || strings.Count(got[0], "\r\nHost: ") != 1 || !strings.Contains(got[0], "\r\nHost: "+tc.host+"\r\n") {
			t.Errorf("%q came as %q, want the Host %s", tc.request, got, tc.host)
		}
	}
	e := g.Explain(ExplainRequest{Method: "GET", URL: "/client/a", Headers: map[string]string{"Host": "api.example"}})
	if e.Request == nil || e.Request.SetHeaders["Host"] != "api.example" {
		t.Errorf("explained as %+v", e.Request)
	}
}

// TestHashedRequests: calls of one user, and without the header of one client, stay
// at one target, and Explain says at which.
func TestHashedRequests(t *testing.T) {
	t.Parallel()
	var urls []string
	for i := range 4 {
		urls = append(urls, startRecorder(t, saysName(fmt.Sprint("t", i), 0)).url())
	}
	d := withTargets(domainOf("test", "", everything...), urls...)
	d.Plugins.HTTPProxy.Balance, d.Plugins.HTTPProxy.HashHeader = catalog.Hash, "X-User"
	g := startGateway(t, nil, d)
	at := map[string]bool{}
	for user := range 30 {
		name := fmt.Sprint("u", user)
		if user == 0 {
			name = ""
		}
		first := ""
		for range 3 {
			request := "GET /test/a HTTP/1.1\r\nHost: h\r\nx-user: " + name + "\r\n\r\n"
			if user == 0 {
				request = "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n"
			}
			a := ask(t, g.addr, request)
			if a == nil || a.StatusCode != 200 || first != "" && a.body != first {
				t.Fatalf("user %q: %+v, before by %s", name, a, first)
			}
			first = a.body
		}
		at[first] = true
		r, _ := pretended("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
		if user != 0 {
			r.Headers["X-User"] = name
		}
		if e := g.Explain(r); e.Request == nil || e.Request.URL != urls[int(first[1]-'0')]+"/a" || len(e.Request.Targets) != 4 {
			t.Errorf("user %q, at %s, is explained as %+v", name, first, e.Request)
		}
	}
	if len(at) != 4 {
		t.Errorf("30 users were served by %v only", at)
	}
}

// TestWeightZero: a target of weight 0 gets no calls, not even when all others are
// gone.
func TestWeightZero(t *testing.T) {
	t.Parallel()
	for _, balance := range []string{catalog.LeastRequests, catalog.RoundRobin, catalog.Hash} {
		out, in, gone := named(t, "out"), named(t, "in"), vacant(t)
		d := withTargets(domainOf("test", "", everything...), out.url(), in.url(), gone.url())
		d.Plugins.HTTPProxy.Balance, d.Plugins.HTTPProxy.Targets[0].Weight = balance, new(int64)
		g := startGateway(t, nil, d)
		for range 30 {
			if a := g.get(t, "/test/a"); a.body != "in" {
				t.Fatalf("%s: answered %s", balance, a.raw)
			}
		}
		if e := g.Explain(ExplainRequest{Method: "GET", URL: "/test/a"}); !strings.Contains(e.Plugins[len(e.Plugins)-1].Reason, out.url()+"/a has weight 0") {
			t.Errorf("%s: explained as %+v", balance, e.Plugins)
		}
		in.kill()
		if a := g.get(t, "/test/a"); a.StatusCode != 502 {
			t.Errorf("%s: answered %s without the others", balance, a.raw)
		}
		if n := out.accepted(); n != 0 {
			t.Errorf("%s: %d connections to the target of weight 0", balance, n)
		}
	}
}

// TestExplainTargets: what Explain says where there are several targets.
func TestExplainTargets(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says("HTTP/1.1 503 X\r\nContent-Length: 0\r\n\r\n"))
	d := withTargets(domainOf("test", "", everything...), up.url()+"/a", up.url()+"/b", up.url()+"/c")
	d.Plugins.HTTPProxy.Balance, d.Plugins.HTTPProxy.Targets[2].Weight = catalog.RoundRobin, new(int64(1000))
	g := startGateway(t, stopped, d)
	for range 10 {
		g.get(t, "/test/x")
	}
	e := g.Explain(ExplainRequest{Method: "GET", URL: "/test/x"})
	last := e.Plugins[len(e.Plugins)-1]
	for _, part := range []string{"to one of these, by roundRobin: ", up.url() + "/a/x, " + up.url() + "/b/x", "not tried now: " + up.url() + "/c/x is ejected for 10s more"} {
		if !strings.Contains(last.Reason, part) {
			t.Errorf("the reason lacks %q: %s", part, last.Reason)
		}
	}
	if want := []string{up.url() + "/a/x", up.url() + "/b/x"}; e.Request == nil || !slices.Equal(e.Request.Targets, want) {
		t.Errorf("explained as %+v", e.Request)
	}
}

// TestRedirectsOfTargets: a Location that names any of the domain's targets
// leads below the domain, unless rewriteRedirects is off.
func TestRedirectsOfTargets(t *testing.T) {
	t.Parallel()
	var where atomic.Value
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		return says("HTTP/1.1 302 Found\r\nLocation: "+where.Load().(string)+"\r\nContent-Length: 0\r\n\r\n")(c, n, request)
	})
	on := withTargets(domainOf("on", "", everything...), up.url()+"/v1", "http://127.0.0.1:1/v2")
	off := withTargets(domainOf("off", "", everything...), up.url()+"/v1")
	keep := false
	off.Plugins.HTTPProxy.RewriteRedirects = &keep
	g := startGateway(t, nil, on, off)
	for _, tc := range []struct{ said, on string }{
		{up.url() + "/v1/x?y", "/on/x?y"},
		{"http://127.0.0.1:1/v2/x", "/on/x"},
		{"/v1/x", "/on/x"},
		{"/v2/x", "/v2/x"}, // of the target that has answered
		{"http://other.example/v1/x", "http://other.example/v1/x"},
	} {
		where.Store(tc.said)
		if got := g.get(t, "/on/a").Header.Get("Location"); got != tc.on {
			t.Errorf("%s became %s, want %s", tc.said, got, tc.on)
		}
		if got := g.get(t, "/off/a").Header.Get("Location"); got != tc.said {
			t.Errorf("with rewriteRedirects off %s became %s", tc.said, got)
		}
	}
}

// TestRejectedCountsOnce: a call that a target has refused and another one has
// answered is one call for the quota and for the Pre API, and its body comes
// whole.
func TestRejectedCountsOnce(t *testing.T) {
	t.Parallel()
	const requests = 40
	up, check := startRecorder(t, says(ok200)), startRecorder(t, says(ok200))
	gone := vacant(t)
	var taken atomic.Int64
	var clock skew
	d := parsed(t, "test", up.url(), `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1000,"resetTimeSeconds":60}]}`,
		`POST /** "PRE_API":{"method":"GET","url":"`+check.url()+`/check"}`)
	d = withTargets(d, gone.url(), up.url())
	d.Plugins.HTTPProxy.Balance = catalog.RoundRobin
	g := startGateway(t, func(c *Config) {
		c.UpstreamClock, c.BodyBuffer = clock.now, 4<<10
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) {
			taken.Add(1)
			return quota.Verdict{Admitted: true}, nil
		})
	}, d)
	for i := range requests {
		clock.Add(int64(time.Minute))        // so that each may meet the refusal
		body := strings.Repeat("x", 1+i*400) // some stream
		a := ask(t, g.addr, fmt.Sprintf("POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", len(body), body))
		if a == nil || a.StatusCode != 200 {
			t.Fatalf("call %d: %+v", i, a)
		}
		if got := up.requests(); len(got) != 1 || !strings.HasSuffix(got[0], "\r\n\r\n"+body) {
			t.Fatalf("call %d came as %d requests", i, len(got))
		}
	}
	rejected := g.metric(t, "tollgate_proxy_target_failures_total", gone.Addr().String(), "connect")
	if asked := len(check.requests()); taken.Load() != requests || asked != requests || rejected < 3 {
		t.Errorf("%d calls took %d units and asked the Pre API %d times; %v were refused", requests, taken.Load(), asked, rejected)
	}
}
