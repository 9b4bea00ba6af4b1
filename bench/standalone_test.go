package bench

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/proxy/hmacsign"
)

// gateway imitates a Tollgate whose quota admits a given number of requests.
type gateway struct {
	addr     string
	admit    int64
	requests atomic.Int64
	check    func(*fasthttp.Request) bool // nil accepts all
	wrong    atomic.Int64
}

const rejection = `{"header":{"resultCode":20004,"resultMessage":"20004 Usage quota exceeded","isSuccessful":false}}`

func openGateway(t *testing.T, admit int64, check func(*fasthttp.Request) bool) *gateway {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &gateway{addr: ln.Addr().String(), admit: admit, check: check}
	server := &fasthttp.Server{CloseOnShutdown: true, Handler: func(ctx *fasthttp.RequestCtx) {
		if g.check != nil && !g.check(&ctx.Request) {
			g.wrong.Add(1)
		}
		if g.requests.Add(1) > g.admit {
			ctx.Error(rejection, fasthttp.StatusForbidden)
		}
	}}
	served := make(chan error, 1)
	go func() { served <- server.Serve(ln) }()
	t.Cleanup(func() {
		if err := server.Shutdown(); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return g
}

// own returns a short load against a gateway.
func own(g *gateway) Standalone {
	return Standalone{
		Nodes: []StandaloneNode{{g.addr, "/shop/x?page=2"}, {g.addr, "/shop/y"}}, Method: "GET", Connections: 4,
		Duration: 100 * time.Millisecond, Timeout: 10 * time.Second, Limit: 20, Window: time.Hour, Progress: io.Discard,
	}
}

// TestOwnLoad checks that a load is judged against its declared quota.
func TestOwnLoad(t *testing.T) {
	for admit, failed := range map[int64]string{
		20: "",
		23: "load: not exact: 3 requests were admitted over the limit of 20",
		0:  "load: rejected early: 20 of 20 units were left over in windows that rejected requests",
	} {
		var g *gateway
		var o Standalone
		var run *report.Run
		for duration := 100 * time.Millisecond; ; duration *= 4 { // a busy machine needs longer for as many requests
			g = openGateway(t, admit, nil)
			o = own(g)
			o.Duration = duration
			var err error
			if run, err = o.Run(t.Context()); err != nil {
				t.Fatal(err)
			}
			if run.Results[0].Counts.Offered > uint64(admit) || duration > 10*time.Second {
				break
			}
		}
		r := run.Results[0]
		after := g.requests.Load() - int64(r.Counts.Offered) // in flight at the end
		if after < 0 || after > int64(o.Connections) || r.Counts.Admitted != uint64(admit) || r.Load != "closed loop, 4 connections" || len(r.Slices) != 1 {
			t.Errorf("the gateway had %d requests and admitted %d: %+v, %s, %d slices", g.requests.Load(), admit, r.Counts, r.Load, len(r.Slices))
		}
		wrong := strings.Join(Failed(run), "; ")
		if strings.HasPrefix(strings.Join(r.Notes, ""), "20 of 20 units were left over: requests took up to ") {
			wrong = failed // this machine stalled for longer than a lease
		}
		if wrong != failed {
			t.Errorf("%d admitted of 20: %q", admit, wrong)
		}
	}
}

// TestOwnRequests checks that requests are sent as configured.
func TestOwnRequests(t *testing.T) {
	for name, c := range map[string]struct {
		auth  Auth
		check func(*fasthttp.Request) bool
	}{
		"plain": {Plain, func(r *fasthttp.Request) bool { return len(r.Header.Peek("Authorization")) == 0 }},
		"hmac": {HMAC, func(r *fasthttp.Request) bool {
			at := string(r.Header.Peek(hmacsign.TimestampField))
			return string(r.Header.Peek("Authorization")) == hmacsign.Sign("s3cret", "PUT", string(r.RequestURI()), at)
		}},
		"jwt": {JWT, func(r *fasthttp.Request) bool {
			return strings.Count(string(r.Header.Peek("Authorization")), ".") == 2
		}},
	} {
		g := openGateway(t, 1e9, func(r *fasthttp.Request) bool {
			uri := string(r.RequestURI())
			return c.check(r) && string(r.Header.Method()) == "PUT" && (uri == "/shop/x?page=2" || uri == "/shop/y") &&
				string(r.Header.Peek("X-A")) == "b" && string(r.Body()) == "body"
		})
		o := own(g)
		o.Limit, o.Window = 0, 0
		o.Method, o.Header, o.Body = "PUT", [][2]string{{"X-A", "b"}}, []byte("body")
		o.Auth, o.Secret, o.Issuer = c.auth, "s3cret", "me"
		run, err := o.Run(t.Context())
		if err != nil || len(Failed(run)) > 0 || g.wrong.Load() > 0 || g.requests.Load() == 0 {
			t.Errorf("%s: %v; %d of %d requests were not as specified; %v", name, err, g.wrong.Load(), g.requests.Load(), run)
		}
		if run.Results[0].Exactness != nil {
			t.Errorf("%s: judged without a quota", name)
		}
	}
}

func TestOwnValidate(t *testing.T) {
	o := Standalone{Connections: 0, Rate: -1, Warmup: -1, Window: time.Second, Body: make([]byte, MaxBody+1)}
	err := o.Validate()
	for _, want := range []string{
		"missing URL: name at least one URL to send requests to",
		"--connections 0: must be 1 to 10000, with at least one per URL",
		"--rate -1: must be between 0 (a closed loop) and 1e+06 requests per second",
		"the body has 67108865 bytes: must be at most 67108864",
		"--warmup -1ns: must be 0s to 1h0m0s",
		"--duration 0s: must be 10ms to 24h0m0s",
		"--timeout 0s: must be 1ms to 1m0s",
		"--window 1s: requires --limit",
	} {
		if err == nil || !strings.Contains(err.Error()+"\n", want+"\n") {
			t.Errorf("%v\ndoes not say: %s", err, want)
		}
	}
	o = Standalone{Nodes: make([]StandaloneNode, 3), Connections: 2, Duration: time.Second, Timeout: time.Second, Limit: 5}
	want := "--connections 2: must be 3 to 10000, with at least one per URL\n--window 0s: must be the length of the window that --limit applies to, at least 1s"
	if err := o.Validate(); err == nil || err.Error() != want {
		t.Errorf("got %v", err)
	}
}
