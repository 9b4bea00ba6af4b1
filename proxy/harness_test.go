package proxy

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// timeout bounds every wait of these tests.
const timeout = 3 * time.Minute

// gateway is a Proxy that serves on a socket.
type gateway struct {
	*Proxy
	addr string
	reg  *prometheus.Registry
}

// startGateway starts an open Proxy with the domains; change may be nil.
func startGateway(t testing.TB, change func(*Config), domains ...*config.API) *gateway {
	t.Helper()
	g := newGateway(t, change)
	g.deploy(t, 1, domains...)
	g.SetOpen(true)
	return g
}

func newGateway(t testing.TB, change func(*Config)) *gateway {
	t.Helper()
	g := &gateway{reg: prometheus.NewRegistry()}
	cfg := Config{Quota: admitAll{}, Logger: slog.New(slog.DiscardHandler), Registerer: g.reg}
	cfg.UpstreamHold = 100 * time.Millisecond // a backend of a test may be slow
	// A busy machine can stop a test for seconds. Only tests of a time limit have a short one.
	cfg.HeaderTimeout, cfg.BodyTimeout, cfg.WriteTimeout, cfg.IdleTimeout = timeout, timeout, timeout, timeout
	cfg.UpstreamTimeout, cfg.UpstreamIdleTimeout, cfg.UpstreamConnectTimeout, cfg.UpstreamConnWait = timeout, timeout, time.Minute, 10*time.Second
	if change != nil {
		change(&cfg)
	}
	var err error
	if g.Proxy, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g.addr = ln.Addr().String()
	served := make(chan error, 1)
	go func() { served <- g.Serve(ln) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		if err := g.Shutdown(ctx); err != nil {
			t.Errorf("shutdown: %v", err)
		}
		if err := <-served; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	return g
}

func (g *gateway) deploy(t testing.TB, serial uint64, domains ...*config.API) {
	t.Helper()
	var list []Deployment
	for _, d := range domains {
		list = append(list, Deployment{d, serial, nil})
	}
	if err := g.Publish(list); err != nil {
		t.Fatal(err)
	}
}

// metric reads one sample of a metric, the sum over its series that have all
// the label values.
func (g *gateway) metric(t testing.TB, name string, labels ...string) float64 {
	t.Helper()
	families, err := g.reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	sum := 0.0
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			has := map[string]bool{}
			for _, l := range m.GetLabel() {
				has[l.GetValue()] = true
			}
			matches := true
			for _, l := range labels {
				matches = matches && has[l]
			}
			if matches {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return sum
}

// domainOf makes a domain with an endpoint for each "METHOD /pattern".
func domainOf(key, url string, endpoints ...string) *config.API {
	d := &config.API{Key: key, Name: key, Schemes: []string{"http"}}
	d.Plugins.HTTPProxy = &config.HTTPProxy{URL: url}
	for _, e := range endpoints {
		method, pattern, _ := strings.Cut(e, " ")
		d.Endpoints = append(d.Endpoints, config.Endpoint{Method: method, Pattern: pattern})
	}
	return d
}

// withTargets gives a domain several backends.
func withTargets(d *config.API, urls ...string) *config.API {
	proxy := *d.Plugins.HTTPProxy
	proxy.URL, proxy.Targets = "", nil
	for _, u := range urls {
		proxy.Targets = append(proxy.Targets, config.Target{URL: u})
	}
	d.Plugins.HTTPProxy = &proxy
	return d
}

// everything is the endpoints of a domain that takes all methods and paths.
var everything = []string{"GET /**", "POST /**", "PUT /**", "DELETE /**", "HEAD /**", "PATCH /**", "OPTIONS /**"}

type admitAll struct{ onlyTakes }

// onlyTakes provides stubs for the Quota methods other than Take.
type onlyTakes struct{}

func (onlyTakes) Queues(_ *quota.Request, into []quota.Queue) []quota.Queue { return into }

func (onlyTakes) Standings(_ *quota.Request, into []quota.Standing) []quota.Standing { return into }

func (onlyTakes) UseSignature(string, []byte, time.Time) (bool, error) { return true, nil }

func (admitAll) Take(*quota.Request) (quota.Verdict, error) {
	return quota.Verdict{Admitted: true}, nil
}

// quotaFunc makes a function a Quota.
type quotaFunc func(domain, endpoint string) (quota.Verdict, error)

func (f quotaFunc) Take(c *quota.Request) (quota.Verdict, error) { return f(c.Owner, c.Endpoint) }

func (quotaFunc) Queues(_ *quota.Request, into []quota.Queue) []quota.Queue { return into }

func (quotaFunc) Standings(c *quota.Request, into []quota.Standing) []quota.Standing {
	return onlyTakes{}.Standings(c, into)
}

func (quotaFunc) UseSignature(string, []byte, time.Time) (bool, error) { return true, nil }

// get asks for a target and wants an answer.
func (g *gateway) get(t testing.TB, target string) *response {
	t.Helper()
	a := ask(t, g.addr, "GET "+target+" HTTP/1.1\r\nHost: h\r\n\r\n")
	if a == nil {
		t.Fatalf("GET %s: no response", target)
	}
	return a
}

// stopped freezes the clock, so that temporary state lasts for the whole test.
func stopped(c *Config) {
	now := time.Now()
	c.UpstreamClock = func() time.Time { return now }
}

// response is one answer as a client sees it.
type response struct {
	*http.Response
	body string
	// raw is the answer's bytes, those of the 103s before it among them.
	raw string
}

// code returns the gateway's error code, or 0 if the response is not an error.
func (a *response) code() int {
	var e struct {
		Header struct{ ResultCode int }
	}
	_ = json.Unmarshal([]byte(a.body), &e)
	return e.Header.ResultCode
}

// ask sends raw bytes on a new connection and returns the response, or nil if there is none.
func ask(t testing.TB, addr, raw string) *response {
	t.Helper()
	c := dial(t, addr)
	defer c.Close()
	c.send(raw)
	return c.read()
}

// client is a connection to a gateway.
type client struct {
	net.Conn
	t    testing.TB
	seen *bytes.Buffer
	r    *bufio.Reader
}

func dial(t testing.TB, addr string) *client {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	_ = c.SetDeadline(time.Now().Add(timeout))
	return newClient(t, c)
}

func newClient(t testing.TB, c net.Conn) *client {
	seen := new(bytes.Buffer)
	return &client{Conn: c, t: t, seen: seen, r: bufio.NewReader(io.TeeReader(c, seen))}
}

func (c *client) send(raw string) {
	c.t.Helper()
	// A refusal may come and the connection end before everything is sent.
	_, _ = io.WriteString(c.Conn, raw)
}

// read reads one answer to a request that is not HEAD, nil at the end.
func (c *client) read() *response { return c.readFor("GET") }

func (c *client) readFor(method string) *response {
	c.t.Helper()
	c.seen.Reset()
	resp, err := http.ReadResponse(c.r, &http.Request{Method: method})
	for err == nil && resp.StatusCode == http.StatusEarlyHints {
		resp, err = http.ReadResponse(c.r, &http.Request{Method: method})
	}
	if err != nil {
		if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) && !strings.Contains(err.Error(), "reset by peer") {
			c.t.Fatalf("no response: %v; seen %.300q", err, c.seen)
		}
		return nil
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatalf("broken body: %v; seen %.300q", err, c.seen)
	}
	return &response{Response: resp, body: string(body), raw: madeID.ReplaceAllString(c.seen.String(), "")}
}

// wantClosed waits for the server to close the connection.
func (c *client) wantClosed() {
	c.t.Helper()
	rest, err := io.ReadAll(c.r)
	if isTimeout(err) {
		c.t.Error("the connection stays open")
	}
	if len(rest) > 0 {
		c.t.Errorf("more came: %q", rest)
	}
}

func isTimeout(err error) bool {
	var n net.Error
	return errors.As(err, &n) && n.Timeout()
}
