package proxy

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestTruncatedUpload checks that a truncated body never reaches the backend as a complete one.
func TestTruncatedUpload(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	const post = "POST /test/a HTTP/1.1\r\nHost: h\r\n"
	const chunked = post + "Transfer-Encoding: chunked\r\n\r\n"
	for _, tc := range []struct{ name, raw string }{
		{"in the header", post},
		{"length too big", post + "Content-Length: 10\r\n\r\nabc"},
		{"length and nothing", post + "Content-Length: 10\r\n\r\n"},
		{"chunked and nothing", chunked},
		{"in a chunk size", chunked + "3"},
		{"behind a chunk size", chunked + "3\r\n"},
		{"in a chunk", chunked + "3\r\nab"},
		{"behind a chunk", chunked + "3\r\nabc"},
		{"between chunks", chunked + "3\r\nabc\r\n"},
		{"in the last size", chunked + "3\r\nabc\r\n0"},
		{"behind 0 CR LF", chunked + "3\r\nabc\r\n0\r\n"},
		{"in a trailer", chunked + "3\r\nabc\r\n0\r\nX-T: 1\r\n"},
		{"asked first, between chunks", post + "Expect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n"},
		{"no CR LF behind a chunk", chunked + "3\r\nabcde\r\n0\r\n\r\n"},
		{"chunk size 0x3", chunked + "0x3\r\nabc\r\n0\r\n\r\n"},
		{"chunk line with LF only", chunked + "3\nabc\r\n0\r\n\r\n"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := dial(t, g.addr)
			defer c.Close()
			c.send(tc.raw)
			_ = c.Conn.(*net.TCPConn).CloseWrite()
			a := c.read()
			if a != nil && a.StatusCode == 100 {
				a = c.read()
			}
			if a != nil && a.code() != 40000 {
				t.Errorf("got %d %s", a.StatusCode, a.body)
			}
			c.wantClosed()
		})
	}
	for _, got := range up.requests() {
		// What pauses in its chunks goes on, and is cut off there as well.
		if !strings.HasPrefix(got, "BROKEN ") || !strings.Contains(got, "Transfer-Encoding: chunked") {
			t.Errorf("reached the backend: %q", got)
		}
	}
	if n := g.metric(t, "tollgate_proxy_requests_total", "2xx"); n != 0 {
		t.Errorf("%v requests counted as served", n)
	}
}

// TestTruncatedResponse checks that a partial backend response is neither retried nor shown to the client.
func TestTruncatedResponse(t *testing.T) {
	t.Parallel()
	const chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
	for _, say := range []string{
		"HTTP/1.1 200 OK\r\n",
		"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n",
		"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc",
		chunked,
		chunked + "3",
		chunked + "3\r\nab",
		chunked + "3\r\nabc",
		chunked + "3\r\nabc\r\n",
		chunked + "3\r\nabc\r\n0",
		chunked + "3\r\nabc\r\n0\r\n",
		chunked + "3\r\nabc\r\n0\r\nX-T: 1\r\n",
	} {
		up := startRecorder(t, func(c net.Conn, _ int, _ string) bool {
			_, _ = io.WriteString(c, say)
			return false
		})
		g := startGateway(t, nil, domainOf("test", up.url(), everything...))
		c := dial(t, g.addr)
		c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
		a := c.read()
		if a == nil || a.StatusCode != 502 || a.code() != 50200 || strings.Contains(a.raw, "abc") {
			t.Errorf("%q: got %+v", say, a)
		}
		if n := len(up.requests()); n != 1 {
			t.Errorf("%q: %d requests, want 1", say, n)
		}
		c.Close()
	}
}

// TestSlowClient checks that a slow request is rejected without delaying others.
func TestSlowClient(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.BodyTimeout, c.IdleTimeout = time.Second, time.Second }, domainOf("test", up.url(), everything...))
	for raw, code := range map[string]int{
		"POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nab":                         40800,
		"POST /test/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n":                  40800,
		"POST /test/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n":      40800,
		"POST /test/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n": 40800,
	} {
		t.Run("", func(t *testing.T) {
			t.Parallel() // it is waiting
			c := dial(t, g.addr)
			defer c.Close()
			c.send(raw)
			if a := c.read(); a == nil || a.StatusCode != code/100 || a.code() != code {
				t.Errorf("%q: got %+v, want %d", raw, a, code)
			}
			c.wantClosed()
		})
	}
	idle := dial(t, g.addr)
	defer idle.Close()
	idle.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
	if a := idle.read(); a == nil || a.StatusCode != 200 {
		t.Errorf("got %+v", a)
	}
	idle.wantClosed()
	// A body may take longer than a header.
	hasty := startGateway(t, func(c *Config) { c.HeaderTimeout = time.Second }, domainOf("test", up.url(), everything...))
	for _, tc := range []struct {
		begin, rest  string
		status, code int
	}{
		{"GET /test/a HTTP/1.1\r\nHo", "", 400, 40000},
		{"POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\n", "x", 200, 0},
	} {
		poll.Until(t, "the first byte comes in time", func() error {
			c := dial(t, hasty.addr)
			defer c.Close()
			c.send(tc.begin)
			time.Sleep(1100 * time.Millisecond) // slowness is what is tested
			c.send(tc.rest)
			a := c.read()
			if a != nil && (a.StatusCode != tc.status || a.code() != tc.code) {
				t.Errorf("%q: got %+v, want %d", tc.begin, a, tc.status)
			}
			return poll.That(a != nil, a)
		})
	}
}

// TestExpect checks that a 100-continue request is decided before its body is sent, and charged once.
func TestExpect(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	taken := 0
	verdict := quota.Verdict{Admitted: true}
	d := domainOf("test", up.url(), "POST /a", "POST /mock")
	d.Plugins.UsageQuota = oneLimit("")
	d.Endpoints[1].Plugins.Mock = mockOf(201, "made")
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) { taken++; return verdict, nil })
	}, d)
	ask := func(path string) *client {
		c := dial(t, g.addr)
		c.send("POST /test" + path + " HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n")
		return c
	}

	c := ask("/a")
	if a := c.read(); a == nil || a.StatusCode != 100 {
		t.Fatalf("admitted: %+v, want 100 first", a)
	}
	if taken != 1 {
		t.Errorf("%d requests taken before the body, want 1", taken)
	}
	c.send("x")
	if a := c.read(); a == nil || a.StatusCode != 200 {
		t.Errorf("admitted: %+v", a)
	}
	heard := up.requests()
	if taken != 1 || len(heard) != 1 || strings.Contains(heard[0], "Expect") || !strings.HasSuffix(heard[0], "\r\n\r\nx") {
		t.Errorf("%d requests taken, forwarded as %q", taken, heard)
	}
	c.send("GET /test/nope HTTP/1.1\r\nHost: h\r\n\r\n")
	if a := c.read(); a == nil || a.code() != 40401 {
		t.Errorf("the next request of the connection: %+v", a)
	}
	c.Close()

	c = ask("/a")
	if a := c.read(); a == nil || a.StatusCode != 100 {
		t.Fatalf("admitted: %+v, want 100 first", a)
	}
	c.Close() // the body never comes: the domain must be let go
	poll.Until(t, "the API is released", func() error {
		return poll.Equal(g.table.Load().apis["test"].inFlight.Load(), 0)
	})

	verdict = quota.Verdict{RetryAfter: time.Second}
	for path, want := range map[string]int{"/a": 20004, "/nope": 40401} {
		c = ask(path)
		if a := c.read(); a == nil || a.code() != want {
			t.Errorf("%s: %+v, want %d at once", path, a, want)
		}
		c.wantClosed()
		c.Close()
	}
	verdict = quota.Verdict{Admitted: true}
	c = ask("/mock")
	if a := c.read(); a == nil || a.StatusCode != 201 || a.body != "made" {
		t.Errorf("mock: %+v, want it at once", a)
	}
	c.wantClosed()
	c.Close()
}

// TestExpectAmongOthers checks that a pooled exchange is not reused while it waits for its body.
func TestExpectAmongOthers(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		_, path, _ := strings.Cut(request, " ")
		path, _, _ = strings.Cut(path, " ")
		return says(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(path), path))(c, n, request)
	})
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	var wg sync.WaitGroup
	for i := range 4 {
		c := dial(t, g.addr)
		wg.Go(func() {
			defer c.Close()
			for n := range 100 {
				path := fmt.Sprintf("/%d-%d", i, n)
				if n%2 == 0 {
					c.send("POST /test" + path + " HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n")
					if a := c.read(); a == nil || a.StatusCode != 100 {
						t.Errorf("%s: %+v, want 100", path, a)
						return
					}
					c.send("x")
				} else {
					c.send("GET /test" + path + " HTTP/1.1\r\nHost: h\r\n\r\n")
				}
				if a := c.read(); a == nil || a.body != path {
					t.Errorf("%s: %+v", path, a)
					return
				}
			}
		})
	}
	wg.Wait()
	poll.Until(t, "nothing is held", func() error { return poll.Equal(g.inFlight("test"), 0) })
}

// TestAbandoned checks that clients that disconnect or stop reading don't hold resources for long.
func TestAbandoned(t *testing.T) {
	t.Parallel()
	body := strings.Repeat("x", 8<<20)
	up := startRecorder(t, says("HTTP/1.1 200 OK\r\nContent-Length: 8388608\r\n\r\n"+body))
	g := startGateway(t, func(c *Config) { c.WriteTimeout = 2 * time.Second }, domainOf("test", up.url(), everything...))
	const get, post = "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n", "POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\nabc"
	for _, raw := range []string{get, post, get[:20]} {
		for range 5 {
			c := dial(t, g.addr)
			c.send(raw)
			_ = c.Conn.(*net.TCPConn).SetLinger(0) // close with a reset
			c.Close()
		}
	}
	slow := dial(t, g.addr) // sends and never reads
	defer slow.Close()
	slow.send(get)
	poll.Until(t, "all are gone", func() error {
		return errors.Join(
			poll.Equal(g.metric(t, "tollgate_proxy_connections"), 0),
			poll.Equal(g.inFlight("test"), 0),
		)
	})
	if a := g.get(t, "/test/a"); a.StatusCode != 200 || len(a.body) != len(body) {
		t.Errorf("the next client: %d, %d bytes", a.StatusCode, len(a.body))
	}
}
