package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/http1"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/testutil/needs"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// each is what 100 KiB of a longer body hold, and what a client may hold where
// the memory for all is eight times that.
const each = body.Overhead + 2*body.SmallPiece + 2*body.LargePiece

// TestBodyMemory checks the total and per-client body memory limits, and that the memory is freed afterwards.
func TestBodyMemory(t *testing.T) {
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.BodyMemory, c.BodyBuffer = 8*each, 1<<20 }, domainOf("test", up.url(), everything...))
	held := func() float64 { return g.metric(t, "tollgate_proxy_request_body_bytes") }
	some := strings.Repeat("x", 128<<10)
	upload := func(i byte) *client {
		c := dialFrom(t, g.addr, i)
		c.send(post + "Content-Length: 200000\r\n\r\n" + some[:100<<10])
		return c
	}
	c := dialFrom(t, g.addr, 1)
	c.send(post + "Content-Length: 200000\r\n\r\n" + some + some[:200000-len(some)])
	if a := c.read(); a == nil || a.StatusCode != 503 || a.code() != 50301 || !a.Close {
		t.Errorf("more than a client may hold: %+v", a)
	}
	c.Close()
	poll.Until(t, "nothing is held", func() error { return poll.Equal(held(), 0) })
	for i := byte(1); i <= 8; i++ {
		defer upload(i).Close()
		poll.Until(t, fmt.Sprintf("client %d holds its eighth", i), func() error {
			return poll.Equal(held(), float64(i)*each)
		})
	}
	c = upload(9)
	if c.read().code() != 50301 {
		t.Error("a body larger than the total budget was not rejected")
	}
	c.Close()
	if a := ask(t, g.addr, post+"Content-Length: 3\r\n\r\nabc"); a == nil || a.StatusCode != 200 {
		t.Errorf("a short body beside them: %+v", a)
	}
	if heard := up.requests(); len(heard) != 1 {
		t.Errorf("%d requests were forwarded, want 1", len(heard))
	}
}

// TestBodyMemoryComesBack checks that complete and truncated bodies both release their memory.
func TestBodyMemoryComesBack(t *testing.T) {
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	some := strings.Repeat("x", 100<<10)
	for i := range 8 {
		c := dial(t, g.addr)
		c.send(fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", post, len(some)+i%2, some))
		if i%2 == 0 {
			c.read()
		}
		c.Close()
	}
	poll.Until(t, "nothing is held", func() error {
		return errors.Join(
			poll.Equal(g.metric(t, "tollgate_proxy_request_body_bytes"), 0),
			poll.Equal(g.inFlight("test"), 0),
		)
	})
}

// dialFrom connects from the i-th loopback address.
func dialFrom(t testing.TB, addr string, i byte) *client {
	t.Helper()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, i)}}
	c, err := d.Dial("tcp", addr)
	if err != nil {
		needs.Missing(t, "this system cannot connect from 127.0.0.%d: %v", i, err)
	}
	_ = c.SetDeadline(time.Now().Add(timeout))
	return newClient(t, c)
}

// TestClientLimitsStreams checks that a request is in flight until its response ends.
func TestClientLimitsStreams(t *testing.T) {
	t.Parallel()
	end := make(chan bool)
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		if strings.HasPrefix(request, "GET /small") {
			return says(ok200)(c, n, request)
		}
		_, _ = fmt.Fprintf(c, "%s186a0\r\n%s\r\n", inChunks, strings.Repeat("x", 100_000))
		<-end
		_, err := c.Write([]byte("0\r\n\r\n"))
		return err == nil
	})
	g := startGateway(t, func(c *Config) { c.MaxCallsPerClient = 1 }, domainOf("test", up.url(), everything...))
	for _, version := range []string{"1.1", "1.0"} {
		c := dial(t, g.addr)
		defer c.Close()
		c.send("GET /test/stream HTTP/" + version + "\r\nHost: h\r\n\r\n")
		if _, err := c.r.Peek(1); err != nil {
			t.Fatal(err)
		}
		if a := g.get(t, "/test/small"); a.code() != 42900 {
			t.Errorf("HTTP/%s: beside a stream: %s", version, a.raw)
		}
		end <- true
		if a := c.read(); a == nil || len(a.body) != 100_000 {
			t.Errorf("HTTP/%s: %+v", version, a)
		}
		poll.Until(t, "the request is over", func() error { return poll.Equal(g.get(t, "/test/small").StatusCode, 200) })
	}
}

// TestClientLimits checks that one client cannot take all connections or requests, and that others are
// unaffected.
func TestClientLimits(t *testing.T) {
	t.Parallel()
	hold := make(chan struct{})
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		if strings.Contains(request, "hold") {
			<-hold
		}
		return says(ok200)(c, n, request)
	})
	g := startGateway(t, func(c *Config) { c.MaxConns, c.MaxCallsPerClient = 8, 2 }, domainOf("test", up.url(), everything...))
	var open []*client
	for range 4 { // half of MaxConns
		c := dialFrom(t, g.addr, 1)
		defer c.Close()
		open = append(open, c)
	}
	for i, c := range open {
		if i < 2 {
			c.send("GET /test/hold HTTP/1.1\r\nHost: h\r\n\r\n")
		}
	}
	up.await(t, 2)
	const get = "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n"
	for range 2 {
		open[3].send(get)
		if a := open[3].read(); a == nil || a.StatusCode != 429 || a.code() != 42900 || a.Close {
			t.Errorf("one request too many: %+v", a)
		}
	}
	fifth := dialFrom(t, g.addr, 1)
	defer fifth.Close()
	fifth.send(get)
	if a := fifth.read(); a == nil || a.StatusCode != 429 || a.code() != 42900 || !a.Close || a.Header.Get("Content-Type") != "application/json;charset=UTF-8" || a.Header.Get("Date") == "" {
		t.Errorf("one connection too many: %+v", a)
	}
	fifth.wantClosed()
	if n := g.metric(t, "tollgate_proxy_connections_refused_total", "client"); n != 1 {
		t.Errorf("%v rejected connections counted, want 1", n)
	}
	other := dialFrom(t, g.addr, 2)
	defer other.Close()
	other.send(get)
	if a := other.read(); a == nil || a.StatusCode != 200 {
		t.Errorf("another client: %+v", a)
	}
	close(hold)
	for _, c := range open[:2] {
		c.read()
	}
	poll.Until(t, "its requests are over", func() error {
		open[3].send(get)
		return poll.Equal(open[3].read().StatusCode, 200)
	})
	open[0].Close()
	poll.Until(t, "its slot is free", func() error {
		c := dialFrom(t, g.addr, 1)
		defer c.Close()
		c.send(get)
		a := c.read()
		return poll.That(a != nil && a.StatusCode == 200, a)
	})
}

// TestConfig checks that all out-of-range settings are reported together, with their ranges.
func TestConfig(t *testing.T) {
	t.Parallel()
	_, err := New(Config{MaxConns: -1, MaxHeader: 1, UpstreamTimeout: time.Millisecond, IdleTimeout: 2 * time.Hour})
	if err == nil {
		t.Fatal("accepted")
	}
	for _, want := range []string{"Quota must not be nil", "MaxConns is -1: it must be between 1 and 1000000", "MaxHeader is 1:", "UpstreamTimeout is 1ms: it must be between 10ms and 1h0m0s", "IdleTimeout is 2h0m0s"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error lacks %q:\n%v", want, err)
		}
	}
	if _, err := New(Config{Quota: admitAll{}}); err != nil {
		t.Errorf("only defaults: %v", err)
	}
}

// memory is an in-memory server.Downstream.
type memory struct {
	head     string // without a body
	peer     server.Peer
	response upstream.Response
	recorded telemetry.Outcome
}

func (m *memory) Peer() *server.Peer   { return &m.peer }
func (*memory) Began() time.Time       { return time.Now() }
func (*memory) Old() bool              { return false }
func (*memory) LimitBody(int64)        {}
func (*memory) EarlyHints(header.List) {}
func (m *memory) Record(a *telemetry.Outcome) {
	m.recorded = *a
}

func (m *memory) ReadHead(h *httpreq.Head) error { return http1.ReadHead([]byte(m.head), h, 100) }

func (*memory) ReadBody(*upstream.Request, body.Account, *server.BodyBuffer) error { return nil }
func (*memory) Look() (left bool, again time.Duration)                             { return false, time.Minute }

func (m *memory) Send(a *upstream.Response, _ *server.Sending) int64 {
	m.response.Make(a.Status, append([]byte(nil), a.Body...))
	return int64(len(a.Body))
}

// TestDownstreamInMemory checks that the pipeline works without a connection.
func TestDownstreamInMemory(t *testing.T) {
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, parsed(t, "shop", up.url(), `"IPACL":{"isPermit":true,"ipList":[{"ip":"192.0.2.0/24"}]}`, `GET /mock "MOCK":{"statusCode":201,"body":"mine"}`, "GET /a"))
	for _, tc := range []struct {
		target, from string
		status       int
		body, by     string
	}{
		{"/shop/mock", "192.0.2.1", 201, "mine", "MOCK"},
		{"/shop/a", "192.0.2.1", 200, "ok", "HTTP_PROXY"},
		{"/shop/a", "198.51.100.1", 403, `{"header":{"resultCode":40300,"resultMessage":"40300 IP address not allowed","isSuccessful":false}}`, "IPACL"},
		{"/shop/none", "192.0.2.1", 404, `{"header":{"resultCode":40401,"resultMessage":"40401 No endpoint matches","isSuccessful":false}}`, ""},
	} {
		address := netip.MustParseAddr(tc.from)
		who, _ := g.clients.Enter(address, false)
		m := &memory{head: "GET " + tc.target + " HTTP/1.1\r\nHost: h\r\n\r\n", peer: server.Peer{Address: address, Text: []byte(tc.from), Scheme: "http", Client: who}}
		g.serve(m)
		g.clients.Leave(who)
		if m.response.Status != tc.status || string(m.response.Body) != tc.body || m.recorded.Plugin != tc.by || m.recorded.Status != tc.status {
			t.Errorf("%s from %s: %d %s by %s", tc.target, tc.from, m.response.Status, m.response.Body, m.recorded.Plugin)
		}
	}
	if known, _ := g.clients.Known(); known != 0 {
		t.Errorf("%d clients are counted still", known)
	}
}

// TestMaxConns checks that an excess connection gets an error and is closed.
func TestMaxConns(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.MaxConns, c.MaxConnsPerClient = 2, 2 }, domainOf("test", up.url(), everything...))
	const get = "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n"
	var first [2]*client
	for i := range first {
		first[i] = dial(t, g.addr)
		defer first[i].Close()
		first[i].send(get)
		if a := first[i].read(); a == nil || a.StatusCode != 200 {
			t.Fatalf("connection %d: %+v", i, a)
		}
	}
	c := dial(t, g.addr)
	if a := c.read(); a == nil || a.StatusCode != 503 || a.code() != 50301 || !a.Close || a.Header.Get("Content-Type") != "application/json;charset=UTF-8" {
		t.Errorf("connection 2: %+v", a)
	}
	c.wantClosed()
	c.Close()
	if n := g.metric(t, "tollgate_proxy_connections_refused_total"); n != 1 {
		t.Errorf("%v rejected connections counted, want 1", n)
	}
	if n := g.metric(t, "tollgate_proxy_connections"); n != 2 {
		t.Errorf("%v connections counted, want 2", n)
	}
	first[0].Close()
	poll.Until(t, "the slot is free", func() error { return poll.Equal(g.metric(t, "tollgate_proxy_connections"), 1) })
	if a := g.get(t, "/test/a"); a.StatusCode != 200 {
		t.Errorf("after one has left: %d", a.StatusCode)
	}
}

// faultyListener fails to accept a few times first.
type faultyListener struct {
	net.Listener
	errs []error
}

func (l *faultyListener) Accept() (net.Conn, error) {
	if len(l.errs) > 0 {
		err := l.errs[0]
		l.errs = l.errs[1:]
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: os.NewSyscallError("accept4", err)}
	}
	return l.Listener.Accept()
}

// TestAcceptSurvives checks that the server survives running out of file descriptors and reports a broken
// listener.
func TestAcceptSurvives(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	var logs syncBuffer
	g := startGateway(t, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&logs, nil)) }, domainOf("test", up.url(), everything...))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() {
		served <- g.Serve(&faultyListener{ln, []error{syscall.EMFILE, syscall.ENFILE, syscall.ECONNABORTED, syscall.ENOBUFS}})
	}()
	if a := ask(t, ln.Addr().String(), "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n"); a == nil || a.StatusCode != 200 {
		t.Errorf("got %+v", a)
	}
	if n := g.metric(t, "tollgate_proxy_accept_pauses_total"); n != 3 {
		t.Errorf("%v pauses counted, want 3", n)
	}
	if s := logs.String(); strings.Count(s, "pausing new connections") != 1 || !strings.Contains(s, "maxConns=10000") {
		t.Errorf("want one warning that names the setting:\n%s", s)
	}
	if err := g.Shutdown(context.Background()); err != nil {
		t.Error(err)
	}
	if err := <-served; err != nil {
		t.Errorf("serve: %v", err)
	}

	g = newGateway(t, nil)
	ln, err = net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if err := g.Serve(&faultyListener{ln, []error{syscall.EPERM}}); !errors.Is(err, syscall.EPERM) {
		t.Errorf("a broken listener: %v", err)
	}
}

// TestShutdownInPause checks that shutdown doesn't wait for the accept backoff.
func TestShutdownInPause(t *testing.T) {
	t.Parallel()
	g := newGateway(t, nil)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	errs := make([]error, 1000)
	for i := range errs {
		errs[i] = syscall.EMFILE
	}
	served := make(chan error, 1)
	go func() { served <- g.Serve(&faultyListener{ln, errs}) }()
	poll.Until(t, "a long pause", func() error {
		return poll.AtLeast(g.metric(t, "tollgate_proxy_accept_pauses_total"), 4)
	})
	if err := g.Shutdown(context.Background()); err != nil {
		t.Error(err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}
