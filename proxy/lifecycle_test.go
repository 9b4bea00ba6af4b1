package proxy

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestNotReady checks error 50301, which keeps the connection open during startup and closes it during
// shutdown.
func TestNotReady(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := newGateway(t, nil)
	g.deploy(t, 1, domainOf("test", up.url(), everything...))
	g.SetOpen(false)
	c := dial(t, g.addr)
	defer c.Close()
	const get, garbage = "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n", "GET /%zz HTTP/1.1\r\nHost: h\r\n\r\n"
	for _, raw := range []string{get, garbage, "POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx"} {
		c.send(raw)
		a := c.read()
		if a == nil || a.StatusCode != 503 || a.body != `{"header":{"resultCode":50301,"resultMessage":"50301 Node not ready or stopping","isSuccessful":false}}` || a.Close {
			t.Fatalf("before ready: %+v", a)
		}
	}
	g.SetOpen(true)
	c.send(get)
	if a := c.read(); a == nil || a.StatusCode != 200 {
		t.Fatalf("open: %+v", a)
	}
	g.SetOpen(false)
	c.send(get)
	if a := c.read(); a == nil || a.code() != 50301 || !a.Close {
		t.Fatalf("stopping: %+v", a)
	}
	c.wantClosed()
	g.SetOpen(true)
	if a := g.get(t, "/test/a"); a.StatusCode != 200 {
		t.Errorf("open again: %d", a.StatusCode)
	}
	if n := len(up.requests()); n != 2 {
		t.Errorf("%d requests were forwarded, want 2", n)
	}
}

// TestShutdown checks that in-flight requests finish before everything is closed.
func TestShutdown(t *testing.T) {
	t.Parallel()
	hold := make(chan struct{})
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		if strings.Contains(request, "hold") {
			<-hold
		}
		return says(ok200)(c, n, request)
	})
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	idle, busy := dial(t, g.addr), dial(t, g.addr)
	defer idle.Close()
	defer busy.Close()
	idle.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
	idle.read()
	busy.send("GET /test/hold HTTP/1.1\r\nHost: h\r\n\r\n")
	up.await(t, 2)
	g.SetOpen(false)
	done := make(chan error, 1)
	go func() { done <- g.Shutdown(context.Background()) }()
	idle.wantClosed()
	for range 3 { // the port answers until the end
		a := ask(t, g.addr, "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
		if a == nil || a.StatusCode != 503 || a.code() != 50301 || !a.Close {
			t.Errorf("while it stops: %+v", a)
		}
	}
	late := dial(t, g.addr) // which sends nothing, and holds nobody up
	defer late.Close()
	select {
	case err := <-done:
		t.Fatalf("did not wait for the request: %v", err)
	default:
	}
	close(hold)
	if a := busy.read(); a == nil || a.StatusCode != 200 || !a.Close {
		t.Errorf("in flight: %+v", a)
	}
	busy.wantClosed()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if _, err := net.Dial("tcp", g.addr); err == nil {
		t.Error("still accepting")
	}
	poll.Until(t, "the backend's connections are closed", func() error { return poll.Equal(up.open(), 0) })
	g.SetOpen(true)
	if err := g.Shutdown(context.Background()); err != nil {
		t.Errorf("a second time: %v", err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Serve(ln); err != nil {
		t.Errorf("serving after the end: %v", err)
	}
}

// TestShutdownAtOnce checks that Shutdown also stops a Serve that has just started.
func TestShutdownAtOnce(t *testing.T) {
	t.Parallel()
	for range 200 {
		p, err := New(Config{Quota: admitAll{}})
		if err != nil {
			t.Fatal(err)
		}
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		served := make(chan error, 1)
		go func() { served <- p.Serve(ln) }()
		if err := p.Shutdown(context.Background()); err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-served:
			if err != nil {
				t.Fatal(err)
			}
		case <-time.After(timeout):
			t.Fatal("it keeps serving")
		}
	}
}

// TestShutdownDeadline checks that requests are aborted at the deadline.
func TestShutdownDeadline(t *testing.T) {
	t.Parallel()
	hold := make(chan struct{})
	up := startRecorder(t, func(c net.Conn, n int, request string) bool { <-hold; return says(ok200)(c, n, request) })
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	busy := dial(t, g.addr)
	defer busy.Close()
	busy.send("GET /test/hold HTTP/1.1\r\nHost: h\r\n\r\n")
	poll.Until(t, "the request is in flight", func() error { return poll.Equal(g.inFlight("test"), 1) })
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if err := g.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("shutdown: %v", err)
	}
	if a := busy.read(); a != nil {
		t.Errorf("got %+v", a)
	}
	close(hold)
	poll.Until(t, "nothing is in flight", func() error { return poll.Equal(g.inFlight("test"), 0) })
	if n := g.metric(t, "tollgate_proxy_connections"); n != 0 {
		t.Errorf("%v connections counted", n)
	}
}

// TestPanic checks that a panic fails only one request, with error 50000.
func TestPanic(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	d := domainOf("test", up.url(), "GET /bad", "GET /good", "POST /bad")
	d.Plugins.UsageQuota = oneLimit("")
	d.Endpoints[0].Plugins.UsageQuota = oneLimit("")
	d.Endpoints[2].Plugins.UsageQuota = oneLimit("")
	var logs syncBuffer
	g := startGateway(t, func(c *Config) {
		c.Logger = slog.New(slog.NewTextHandler(&logs, nil))
		c.Quota = quotaFunc(func(_, endpoint string) (quota.Verdict, error) {
			if endpoint != "" {
				panic("on purpose")
			}
			return quota.Verdict{Admitted: true}, nil
		})
	}, d)
	for _, raw := range []string{
		"GET /test/bad HTTP/1.1\r\nHost: h\r\n\r\n",
		"POST /test/bad HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n",
	} {
		a := ask(t, g.addr, raw)
		if a == nil || a.StatusCode != 500 || a.body != `{"header":{"resultCode":50000,"resultMessage":"50000 Internal error","isSuccessful":false}}` {
			t.Fatalf("got %+v", a)
		}
	}
	if a := g.get(t, "/test/good"); a.StatusCode != 200 {
		t.Errorf("the next one: %d", a.StatusCode)
	}
	if s := logs.String(); strings.Count(s, "on purpose") != 2 || !strings.Contains(s, "lifecycle_test.go") || !strings.Contains(s, `endpoint="GET /bad"`) {
		t.Errorf("the log lacks the panic, its stack or its location:\n%s", s)
	}
	if n := g.metric(t, "tollgate_proxy_panics_total"); n != 2 {
		t.Errorf("%v panics counted, want 2", n)
	}
	poll.Until(t, "the API is released", func() error { return poll.Equal(g.inFlight("test"), 0) })
}

// syncBuffer is a bytes.Buffer for a logger and a test.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

// TestIdleConnections checks that idle connections time out, except for a trusted proxy's, which the proxy
// should close first.
func TestIdleConnections(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) {
		trusting(t, "127.0.0.9")(c)
		c.IdleTimeout, c.HeaderTimeout = time.Second, time.Second
	}, domainOf("test", up.url(), everything...))
	fresh, proxy := dialFrom(t, g.addr, aProxy), dialFrom(t, g.addr, aProxy)
	defer fresh.Close()
	defer proxy.Close()
	const get = "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n"
	proxy.send(get)
	proxy.read()
	for range 2 {
		poll.Until(t, "a client asks in time", func() error {
			c := dialFrom(t, g.addr, aClient)
			defer c.Close()
			c.send(get)
			a := c.read()
			if a != nil && a.StatusCode != 200 {
				t.Errorf("a client: %+v", a)
			}
			c.wantClosed()
			return poll.That(a != nil, a)
		})
	}
	for name, c := range map[string]*client{"used": proxy, "opened ahead of its first request": fresh} {
		c.send(get)
		if a := c.read(); a == nil || a.StatusCode != 200 || a.Close {
			t.Errorf("a proxy's connection, %s: %+v", name, a)
		}
	}
}

// TestLeaving checks that a leaving node keeps serving but closes each connection after its response.
func TestLeaving(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	requests := []string{
		"GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n",
		"POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx",
		"GET /nowhere HTTP/1.1\r\nHost: h\r\n\r\n",
		"GET /test/a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
	}
	clients := make([]*client, len(requests))
	for i, raw := range requests {
		clients[i] = dial(t, g.addr)
		defer clients[i].Close()
		clients[i].send(raw)
		if a := clients[i].read(); a == nil || a.Close {
			t.Fatalf("%q: got %+v before the stop", raw, a)
		}
	}
	g.Leave()
	g.SetOpen(true) // the node has not heard of it yet
	for i, raw := range requests {
		clients[i].send(raw)
		a := clients[i].read()
		if a == nil || a.StatusCode >= 500 || !a.Close || strings.Count(strings.ToLower(a.raw), "\r\nconnection: ") != 1 {
			t.Errorf("%q: got %+v", raw, a)
		}
		clients[i].wantClosed()
	}
}

// TestPipelinedAtStop checks that a closing response reaches a client that has already pipelined another
// request.
func TestPipelinedAtStop(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	g.Leave()
	c := dial(t, g.addr)
	defer c.Close()
	c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n" + strings.Repeat("POST /test/b HTTP/1.1\r\nHost: h\r\nContent-Length: 10000\r\n\r\n"+strings.Repeat("x", 10000), 5))
	time.Sleep(20 * time.Millisecond) // a reset would take the answer away now
	if a := c.read(); a == nil || a.StatusCode != 200 || !a.Close {
		t.Errorf("got %+v", a)
	}
}

// TestRequestsAtShutdown checks that a partly received request is still served during shutdown.
func TestRequestsAtShutdown(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	for name, tc := range map[string]struct {
		change func(*Config)
		dial   func(testing.TB, string) *client
	}{
		"plain": {nil, dial},
		"TLS": {secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}}), func(t testing.TB, addr string) *client {
			return dialTLS(t, addr, &tls.Config{RootCAs: ca.pool})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			up := startRecorder(t, says(ok200))
			g := startGateway(t, tc.change, domainOf("test", up.url(), everything...))
			const raw = "POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx"
			clients := make([]*client, 30)
			for i := range clients {
				clients[i] = tc.dial(t, g.addr)
				defer clients[i].Close()
				if i%3 > 0 { // the others send their first request
					clients[i].send(raw)
					clients[i].read()
				}
			}
			up.requests()
			there := func(i int) int { return 1 + i*(len(raw)-1)/(len(clients)-1) } // from one byte to all
			for i, c := range clients {
				c.send(raw[:there(i)])
			}
			done := make(chan error, 1)
			go func() { done <- g.Shutdown(context.Background()) }()
			poll.Until(t, "new clients are turned away", func() error {
				_ = dial(t, g.addr).Close()
				return poll.Above(g.metric(t, "tollgate_proxy_connections_refused_total", "stopping"), 0)
			})
			for i, c := range clients {
				c.send(raw[there(i):])
				a := c.read()
				if a == nil || a.StatusCode != 200 || !a.Close && there(i) < len(raw) { // else it may have been answered before the stop
					t.Errorf("request %d, of which %d bytes had come: %+v", i, there(i), a)
				}
				c.Close()
			}
			if err := <-done; err != nil {
				t.Error(err)
			}
			if n := len(up.requests()); n != len(clients) {
				t.Errorf("%d requests were forwarded, want %d", n, len(clients))
			}
		})
	}
}

// TestStreamAtShutdown checks that shutdown waits for a close-delimited HTTP/1.0 response.
func TestStreamAtShutdown(t *testing.T) {
	t.Parallel()
	more := make(chan struct{})
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		says("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nbegin\r\n")(c, n, request)
		<-more
		return says("3\r\nend\r\n0\r\n\r\n")(c, n, request)
	})
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	c := dial(t, g.addr)
	defer c.Close()
	c.send("GET /test/a HTTP/1.0\r\n\r\n")
	if _, err := c.r.Peek(1); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- g.Shutdown(context.Background()) }()
	poll.Until(t, "new clients are turned away", func() error {
		a := ask(t, g.addr, "GET /nope HTTP/1.0\r\n\r\n")
		return poll.That(a != nil && a.code() == 50301, a)
	})
	select {
	case <-done:
		t.Error("the stop did not wait for the response")
	case <-time.After(150 * time.Millisecond): // longer than fasthttp takes
	}
	close(more)
	if a := c.read(); a == nil || a.body != "beginend" {
		t.Errorf("got %+v", a)
	}
}

// TestBusyClientsAtShutdown checks that keep-alive clients lose no requests in a sudden shutdown. It doesn't
// run in parallel, because a client that stalls for a second may lose one.
func TestBusyClientsAtShutdown(t *testing.T) {
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	var wg sync.WaitGroup
	var begun atomic.Int32
	var stop atomic.Pointer[time.Time]
	for i := range 30 {
		c := dial(t, g.addr)
		defer c.Close()
		wg.Go(func() {
			for n := 0; ; n++ {
				c.send("POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx")
				late := stop.Load() != nil && time.Since(*stop.Load()) > time.Second/2
				a := c.read()
				if n == 0 {
					begun.Add(1)
				}
				switch {
				case a == nil && late:
					t.Logf("client %d was too busy for its request %d", i, n)
					return
				case a == nil || a.StatusCode != 200:
					t.Errorf("request %d of client %d: %+v", n, i, a)
					return
				case a.Close:
					return
				}
				time.Sleep(time.Duration(5+i) * time.Millisecond) // it thinks
			}
		})
	}
	poll.Until(t, "all clients are at work", func() error { return poll.Equal(begun.Load(), 30) })
	now := time.Now()
	stop.Store(&now)
	if err := g.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	wg.Wait()
}
