package proxy

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

// TestEndpointMetrics: each endpoint has series of its own, up to a limit; a
// redeploy keeps them, and what is no longer deployed is told no longer.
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
		t.Errorf("%v calls in series of their own, %v in others", own, g.metric(t, requests, "other"))
	}
}

// TestUpstreamFailed: a call of a backend that has no answer to pass on
// is counted by the code that was answered.
func TestUpstreamFailed(t *testing.T) {
	t.Parallel()
	gone := vacant(t)
	g := startGateway(t, nil, domainOf("gone", gone.url(), "GET /**"))
	g.get(t, "/gone/a")
	if n := g.metric(t, "tollgate_proxy_upstream_requests_total", "gone", "GET /**", "50200", gone.Addr().String()); n != 1 {
		t.Errorf("%v", n)
	}
}

// TestLatencyOfLongResponses: an answer that lasts as long as the client wants counts
// as fast as it began, in metrics and statistics, and the access log has all of it.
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
		eventually(t, "the call is logged", func() bool {
			for text := range strings.Lines(lines.String()) {
				if strings.Contains(text, path) {
					return json.Unmarshal([]byte(text), &line) == nil
				}
			}
			return false
		})
		if line.TotalSeconds < 2*begun.Seconds() {
			t.Errorf("%s: the log says %v s", path, line.TotalSeconds)
		}
		if took := g.sum(t, "tollgate_proxy_request_seconds", "GET "+path); took <= 0 || took > begun.Seconds() {
			t.Errorf("%s: the histogram says %v s, the answer began after %v", path, took, begun)
		}
		found := false
		stats.Take(func(_, endpoint string, c *reqstats.Counts) {
			if endpoint == "GET "+path {
				if found = true; c.Mean() > begun {
					t.Errorf("%s: the statistics say %v, the answer began after %v", path, c.Mean(), begun)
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
