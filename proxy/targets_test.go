package proxy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestNobodySwitchesOff checks that repeatedly requesting a failing URL cannot take down the rest of the API.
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
				t.Errorf("%d targets: %d are in rotation after 40 responses with status %d", targets, healthy, status)
			}
			for range 20 {
				if a := g.get(t, "/test/good"); a.StatusCode != 200 {
					t.Fatalf("%d targets, after 40 responses with status %d elsewhere: %d %s", targets, status, a.StatusCode, a.body)
				}
			}
		}
	}
}

// TestHealthChecks checks that a failing target gets no requests, an API without healthy targets returns error
// 50201, and both recover.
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
	domain := func(key string, urls ...string) *config.API {
		d := withTargets(domainOf(key, "", everything...), urls...)
		d.Plugins.HTTPProxy.HealthCheck = &config.HealthCheck{Path: "/healthz?x=1", IntervalSeconds: 1, TimeoutMillis: 60_000}
		return d
	}
	var log lockedLines
	g := startGateway(t, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) },
		domain("one", up.url()+"/base"), domain("two", up.url(), other.url()))
	if a := g.get(t, "/one/a"); a.StatusCode != 200 {
		t.Errorf("before a check has failed: %s", a.raw)
	}
	sick.Store(true)
	poll.Until(t, "50201", func() error { return poll.Equal(g.get(t, "/one/a").code(), 50201) })
	if a := g.get(t, "/one/a"); a.StatusCode != 502 {
		t.Errorf("50201 with status %d", a.StatusCode)
	}
	poll.Until(t, "the failing target is left out", func() error {
		return poll.Equal(g.metric(t, "tollgate_proxy_target_healthy", "two"), 1)
	})
	for range 30 {
		if a := g.get(t, "/two/a"); a.body != "other" {
			t.Fatalf("served by the one that fails: %s", a.raw)
		}
	}
	sick.Store(false)
	poll.Until(t, "the only target is back", func() error { return poll.Equal(g.get(t, "/one/a").StatusCode, 200) })
	poll.Until(t, "the other target is back", func() error { return poll.Equal(g.get(t, "/two/a").body, "ok") })
	request, _ := checks.Load().(string)
	if !strings.Contains(request, "\r\nHost: "+up.Addr().String()+"\r\n") || strings.Contains(request, "/base") {
		t.Errorf("the check was %q", request)
	}
	for _, line := range []string{"a target failed its health check", "a target passed its health check again"} {
		poll.Until(t, "the log has: "+line, func() error { return poll.Contains(log.String(), line) })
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

// TestChecksStop checks that replacing a deployment doesn't wait for its health checks.
func TestChecksStop(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, hangs)
	d := withTargets(domainOf("test", "", everything...), up.url())
	d.Plugins.HTTPProxy.HealthCheck = &config.HealthCheck{Path: "/", IntervalSeconds: 1, TimeoutMillis: 600_000}
	g := startGateway(t, nil, d)
	poll.Until(t, "a check is under way", func() error { return poll.Equal(up.open(), 1) })
	g.deploy(t, 2) // nothing: it would wait for minutes, were the check not cut off
	poll.Until(t, "its connection is closed", func() error { return poll.Equal(up.open(), 0) })
}

// TestHostHeader checks the Host that the backend receives.
func TestHostHeader(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	target, client := domainOf("target", up.url(), everything...), domainOf("client", up.url(), everything...)
	target.Plugins.HTTPProxy.HostHeader = config.HostOfTarget
	client.Plugins.HTTPProxy.HostHeader = config.HostOfClient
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

// TestHashedRequests checks that hashing by header or client address is sticky, and that Explain names the
// target.
func TestHashedRequests(t *testing.T) {
	t.Parallel()
	var urls []string
	for i := range 4 {
		urls = append(urls, startRecorder(t, saysName(fmt.Sprint("t", i), 0)).url())
	}
	d := withTargets(domainOf("test", "", everything...), urls...)
	d.Plugins.HTTPProxy.Balance, d.Plugins.HTTPProxy.HashHeader = config.Hash, "X-User"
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

// TestWeightZero checks that a target with weight 0 gets no requests, even as a last resort.
func TestWeightZero(t *testing.T) {
	t.Parallel()
	for _, balance := range []string{config.LeastRequests, config.RoundRobin, config.Hash} {
		out, in, gone := named(t, "out"), named(t, "in"), vacant(t)
		d := withTargets(domainOf("test", "", everything...), out.url(), in.url(), gone.url())
		d.Plugins.HTTPProxy.Balance, d.Plugins.HTTPProxy.Targets[0].Weight = balance, new(int64)
		g := startGateway(t, nil, d)
		for range 30 {
			if a := g.get(t, "/test/a"); a.body != "in" {
				t.Fatalf("%s: got %s", balance, a.raw)
			}
		}
		if e := g.Explain(ExplainRequest{Method: "GET", URL: "/test/a"}); !strings.Contains(e.Plugins[len(e.Plugins)-1].Reason, out.url()+"/a has weight 0") {
			t.Errorf("%s: explained as %+v", balance, e.Plugins)
		}
		in.kill()
		if a := g.get(t, "/test/a"); a.StatusCode != 502 {
			t.Errorf("%s: got %s without the others", balance, a.raw)
		}
		if n := out.accepted(); n != 0 {
			t.Errorf("%s: %d connections to the target of weight 0", balance, n)
		}
	}
}

// TestExplainTargets checks the explanation for several targets.
func TestExplainTargets(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says("HTTP/1.1 503 X\r\nContent-Length: 0\r\n\r\n"))
	d := withTargets(domainOf("test", "", everything...), up.url()+"/a", up.url()+"/b", up.url()+"/c")
	d.Plugins.HTTPProxy.Balance, d.Plugins.HTTPProxy.Targets[2].Weight = config.RoundRobin, new(int64(1000))
	g := startGateway(t, stopped, d)
	for range 10 {
		g.get(t, "/test/x")
	}
	e := g.Explain(ExplainRequest{Method: "GET", URL: "/test/x"})
	last := e.Plugins[len(e.Plugins)-1]
	for _, part := range []string{"to one of these, by roundRobin: ", up.url() + "/a/x, " + up.url() + "/b/x", "currently skipped: " + up.url() + "/c/x is ejected for another 10s"} {
		if !strings.Contains(last.Reason, part) {
			t.Errorf("the reason lacks %q: %s", part, last.Reason)
		}
	}
	if want := []string{up.url() + "/a/x", up.url() + "/b/x"}; e.Request == nil || !slices.Equal(e.Request.Targets, want) {
		t.Errorf("explained as %+v", e.Request)
	}
}

// TestRedirectsOfTargets checks that a Location naming any target is rewritten, unless rewriteRedirects is off.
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

// TestRejectedCountsOnce checks that after a failover, the quota and Pre API see one request and the body
// arrives intact.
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
	d.Plugins.HTTPProxy.Balance = config.RoundRobin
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
			t.Fatalf("request %d: %+v", i, a)
		}
		if got := up.requests(); len(got) != 1 || !strings.HasSuffix(got[0], "\r\n\r\n"+body) {
			t.Fatalf("request %d came as %d requests", i, len(got))
		}
	}
	rejected := g.metric(t, "tollgate_proxy_target_failures_total", gone.Addr().String(), "connect")
	if asked := len(check.requests()); taken.Load() != requests || asked != requests || rejected < 3 {
		t.Errorf("%d requests took %d units and asked the Pre API %d times; %v were rejected", requests, taken.Load(), asked, rejected)
	}
}

// testCA is a certificate authority of a test's own.
type testCA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pem  string
}

func newTestCA(t *testing.T, name string) *testCA {
	t.Helper()
	ca := &testCA{}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}
	var der []byte
	ca.key, der = issue(t, template, template, nil)
	var err error
	if ca.cert, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	ca.pem = pemOf("CERTIFICATE", der)
	return ca
}

// issue makes a certificate and its key, signed by the parent's or by itself.
func issue(t *testing.T, template, parent *x509.Certificate, by *ecdsa.PrivateKey) (*ecdsa.PrivateKey, []byte) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	if by == nil {
		by = key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, by)
	if err != nil {
		t.Fatal(err)
	}
	return key, der
}

func pemOf(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// leaf makes a certificate for 127.0.0.1, for servers and clients.
func (ca *testCA) leaf(t *testing.T, name string) *config.ClientCertificate {
	t.Helper()
	key, der := issue(t, &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, ca.cert, ca.key)
	raw, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return &config.ClientCertificate{Certificate: pemOf("CERTIFICATE", der), Key: pemOf("PRIVATE KEY", raw)}
}

func (ca *testCA) roots() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(ca.cert)
	return pool
}

// TestTargetCertificates checks CA and client certificates for both requests and health checks.
func TestTargetCertificates(t *testing.T) {
	t.Parallel()
	own, other := newTestCA(t, "own"), newTestCA(t, "other")
	pair, err := own.leaf(t, "server").Pair()
	if err != nil {
		t.Fatal(err)
	}
	var urls [2]string
	for i, auth := range []tls.ClientAuthType{tls.NoClientCert, tls.RequireAndVerifyClientCert} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			name := "nobody"
			if len(r.TLS.PeerCertificates) > 0 {
				name = r.TLS.PeerCertificates[0].Subject.CommonName
			}
			_, _ = io.WriteString(w, name)
		}))
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: auth, ClientCAs: own.roots()}
		server.StartTLS()
		t.Cleanup(server.Close)
		urls[i] = server.URL
	}
	open, strict := urls[0], urls[1]
	cases := []struct {
		node  *testCA // what --upstream-ca has
		url   string
		ca    *testCA
		shown *config.ClientCertificate
		want  string // "" is 50200
	}{
		{nil, open, own, nil, "nobody"},
		{nil, open, nil, nil, ""},
		{nil, open, other, nil, ""},
		{own, open, nil, nil, "nobody"},
		{own, open, other, nil, ""}, // the domain's own alone is trusted
		{other, open, own, nil, "nobody"},
		{nil, strict, own, nil, ""},
		{nil, strict, own, own.leaf(t, "the gateway"), "the gateway"},
		{own, strict, nil, own.leaf(t, "the gateway"), "the gateway"},
		{nil, strict, own, other.leaf(t, "a stranger"), ""},
	}
	for i, tc := range cases {
		for _, checked := range []bool{false, true} {
			d := domainOf("test", tc.url, everything...)
			if tc.ca != nil {
				d.Plugins.HTTPProxy.CACertificate = tc.ca.pem
			}
			d.Plugins.HTTPProxy.ClientCertificate = tc.shown
			if checked {
				d.Plugins.HTTPProxy.HealthCheck = &config.HealthCheck{Path: "/", IntervalSeconds: 1, TimeoutMillis: 60_000}
			}
			g := startGateway(t, func(c *Config) {
				if tc.node != nil {
					c.TLS = &tls.Config{RootCAs: tc.node.roots(), MinVersion: tls.VersionTLS12}
				}
			}, d)
			name := fmt.Sprintf("case %d, checked %v", i, checked)
			switch a := g.get(t, "/test/a"); {
			case tc.want != "" && (a.StatusCode != 200 || a.body != tc.want):
				t.Errorf("%s: %s, want %q", name, a.raw, tc.want)
			case tc.want == "" && a.code() != 50200 && (a.code() != 50201 || !checked):
				t.Errorf("%s: %s, want 50200", name, a.raw)
			}
			if checked && tc.want == "" {
				poll.Until(t, name+": 50201", func() error { return poll.Equal(g.get(t, "/test/a").code(), 50201) })
			}
		}
	}
}

// saysName replies with a name, after a moment.
func saysName(name string, after time.Duration) reply {
	how := says(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(name), name))
	return func(c net.Conn, n int, request string) bool {
		time.Sleep(after)
		return how(c, n, request)
	}
}

// crowd is clients that call a domain again and again until stop, and count who
// has answered, and by what result codes calls have failed.
type crowd struct {
	mu        sync.Mutex
	responded map[string]int
	failed    map[int]int
	stop      func()
}

func startCrowd(t *testing.T, g *gateway, size int, domain string) *crowd {
	c := &crowd{responded: map[string]int{}, failed: map[int]int{}}
	done := make(chan struct{})
	var wg sync.WaitGroup
	c.stop = sync.OnceFunc(func() { close(done); wg.Wait() })
	t.Cleanup(c.stop)
	for i := range size {
		conn := dial(t, g.addr)
		wg.Go(func() {
			defer conn.Close()
			request := "GET /" + domain + "/a HTTP/1.1\r\nHost: h\r\n\r\n"
			if i%2 == 0 {
				request = "POST /" + domain + "/a HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nhi"
			}
			for {
				select {
				case <-done:
					return
				default:
				}
				conn.send(request)
				a := conn.read()
				if a == nil {
					t.Error("a client's connection has ended")
					return
				}
				c.count(a)
			}
		})
	}
	return c
}

func (c *crowd) count(a *response) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if a.StatusCode == 200 {
		c.responded[a.body]++
	} else {
		c.failed[a.code()]++
	}
}

// seen returns the counts so far, and begins anew.
func (c *crowd) seen() (responded map[string]int, failed map[int]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	responded, failed = c.responded, c.failed
	c.responded, c.failed = map[string]int{}, map[int]int{}
	return responded, failed
}

// more waits for so many more answers of each of those named.
func (c *crowd) more(t *testing.T, n int, of ...string) {
	t.Helper()
	c.mu.Lock()
	before := map[string]int{}
	for _, name := range of {
		before[name] = c.responded[name]
	}
	c.mu.Unlock()
	poll.Until(t, "more responses from "+strings.Join(of, ", "), func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, name := range of {
			if c.responded[name] < before[name]+n {
				return poll.Got(c.responded)
			}
		}
		return nil
	})
}

func sum(failed map[int]int) (n int) {
	for _, f := range failed {
		n += f
	}
	return n
}

// skew is a clock that can be set forward.
type skew struct{ atomic.Int64 }

func (s *skew) now() time.Time { return time.Now().Add(time.Duration(s.Load())) }

// TestTargetsUnderLoad kills, restores, hangs and slows one of three targets. A refused connection must fail no
// request, and a kill only those in flight, except GETs on reused connections.
func TestTargetsUnderLoad(t *testing.T) {
	const size = 12
	var ups [3]*recorder
	var urls []string
	var quick atomic.Int64 // answers that were not slow
	for i := range ups {
		how := saysName(fmt.Sprint("t", i), time.Millisecond)
		ups[i] = startRecorderAt(t, apart()+":0", func(c net.Conn, n int, request string) bool {
			quick.Add(1)
			return how(c, n, request)
		})
		urls = append(urls, ups[i].url())
	}
	var clock skew
	g := startGateway(t, func(c *Config) { c.UpstreamClock, c.UpstreamTimeout = clock.now, 5*time.Second },
		withTargets(domainOf("test", "", everything...), urls...))
	c := startCrowd(t, g, size, "test")
	c.more(t, 50, "t0", "t1", "t2")
	if _, failed := c.seen(); sum(failed) > 0 {
		t.Fatalf("at the beginning: %v", failed)
	}

	addr := ups[1].Addr().String()
	ups[1].kill()
	c.more(t, 300, "t0", "t2")
	if _, failed := c.seen(); sum(failed) > size || sum(failed) != failed[50200] {
		t.Errorf("killed: %v, want at most the %d requests in flight", failed, size)
	} else {
		t.Logf("killed: %v failed of %d clients' requests in flight", failed, size)
	}
	for range 6 { // it is tried, ejected and comes back, refusing all the time
		clock.Add(int64(3 * time.Second))
		c.more(t, 100, "t0", "t2")
	}
	if responded, failed := c.seen(); sum(failed) > 0 || responded["t1"] > 0 {
		t.Errorf("while nothing is listening: %v failed, %v succeeded", failed, responded)
	}
	ups[1] = startRecorderAt(t, addr, saysName("t1", time.Millisecond))
	clock.Add(int64(5 * time.Minute))
	c.more(t, 100, "t1")
	if _, failed := c.seen(); sum(failed) > 0 {
		t.Errorf("returned: %v failed", failed)
	}

	ups[1].kill()
	clock.Add(int64(time.Minute)) // what a call has noticed is forgotten
	ups[1] = startRecorderAt(t, addr, hangs)
	c.seen()
	poll.Until(t, "the one that hangs is ejected", func() error {
		return poll.Equal(g.metric(t, "tollgate_proxy_target_healthy", addr), 0)
	})
	c.more(t, 300, "t0", "t2")
	c.seen() // those that have been hanging
	c.more(t, 300, "t0", "t2")
	if _, failed := c.seen(); sum(failed) > size {
		t.Errorf("ejected, hanging: %v failed", failed)
	}
	c.stop()
	ups[1].kill()

	over := make(chan struct{})
	slow := startRecorderAt(t, addr, func(c net.Conn, n int, request string) bool {
		for until := quick.Load() + 40; quick.Load() < until; { // the others answer 40 calls meanwhile
			select {
			case <-over:
				return false
			case <-time.After(time.Millisecond):
			}
		}
		return saysName("t1", 0)(c, n, request)
	})
	defer slow.kill()
	clock.Add(int64(10 * time.Minute))
	c = startCrowd(t, g, size, "test")
	c.more(t, 20, "t1")
	responded, failed := c.seen()
	close(over)
	c.stop()
	if sum(failed) > 0 || 3*responded["t1"] > responded["t0"] {
		t.Errorf("with one slow target: %v failed, %v succeeded", failed, responded)
	}
	for name, want := range map[string]bool{"tollgate_proxy_target_calls_total": true, "tollgate_proxy_target_failures_total": true, "tollgate_proxy_target_ejections_total": true} {
		if got := g.metric(t, name, "test", addr) > 0; got != want {
			t.Errorf("%s counted nothing", name)
		}
	}
}

// TestTargetsDeployedUnderLoad deploys revisions with other targets under load:
// no call fails, and none is served by a target of another revision.
func TestTargetsDeployedUnderLoad(t *testing.T) {
	const revisions, clients = 40, 4
	var taken, served [revisions + 1]atomic.Int64
	var ups [3]*recorder
	for i := range ups {
		ups[i] = startRecorder(t, func(c net.Conn, n int, request string) bool {
			var revision int
			if _, err := fmt.Sscanf(request, "GET /r%d/", &revision); err == nil {
				served[revision].Add(1)
			}
			return says(ok200)(c, n, request)
		})
	}
	domain := func(revision int) *config.API {
		d := domainOf("test", "", "GET /**")
		d.Endpoints[0].Pattern = fmt.Sprintf("/{r%d}", revision) // so that the ID tells the revision
		d.Endpoints[0].Plugins.UsageQuota = oneLimit("")
		var urls []string
		for i := range revision%3 + 1 {
			urls = append(urls, fmt.Sprintf("%s/r%d", ups[(revision+i)%3].url(), revision))
		}
		d = withTargets(d, urls...)
		d.Plugins.HTTPProxy.Balance = []string{"", config.RoundRobin, config.Hash}[revision%3]
		if revision%2 == 0 {
			d.Plugins.HTTPProxy.HealthCheck = &config.HealthCheck{Path: "/check", IntervalSeconds: 1}
		}
		return d
	}
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(_, endpoint string) (quota.Verdict, error) {
			var revision int
			if _, err := fmt.Sscanf(endpoint, "GET /{r%d}", &revision); err != nil {
				return quota.Verdict{}, err
			}
			taken[revision].Add(1)
			return quota.Verdict{Admitted: true}, nil
		})
	}, domain(0))
	var wg sync.WaitGroup
	var asked atomic.Int64
	stop := make(chan struct{})
	for range clients {
		c := dial(t, g.addr)
		wg.Go(func() {
			defer c.Close()
			for {
				select {
				case <-stop:
					return
				default:
				}
				c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
				if a := c.read(); a == nil || a.StatusCode != 200 {
					t.Errorf("failed: %+v", a)
					return
				}
				asked.Add(1)
			}
		})
	}
	for revision := 1; revision <= revisions && !t.Failed(); revision++ {
		before := asked.Load()
		g.deploy(t, uint64(revision)+1, domain(revision))
		poll.Until(t, "requests on this revision", func() error {
			return poll.That(t.Failed() || asked.Load() > before+2*clients, asked.Load())
		})
	}
	close(stop)
	wg.Wait()
	for revision := range served {
		if a, b := taken[revision].Load(), served[revision].Load(); a != b {
			t.Errorf("revision %d: %d taken, %d served", revision, a, b)
		}
	}
	// A revision that cannot be served leaves nothing, and the last one's are the
	// only series.
	bad := withTargets(domainOf("test", "", "GET no-slash"), "http://127.0.0.1:1")
	if err := g.Publish([]Deployment{{bad, 1000, nil}}); err == nil {
		t.Error("a bad revision was published")
	}
	labels := g.targetsOf(t, "tollgate_proxy_target_calls_total")
	var want []string
	for i := range revisions%3 + 1 {
		want = append(want, ups[(revisions+i)%3].Addr().String())
	}
	slices.Sort(want)
	if !slices.Equal(labels, want) {
		t.Errorf("series of the targets %q, want %q", labels, want)
	}
}

// targetsOf lists the targets that a metric has series of.
func (g *gateway) targetsOf(t *testing.T, name string) (labels []string) {
	families, err := g.reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if f.GetName() == name && l.GetName() == labelTarget {
					labels = append(labels, l.GetValue())
				}
			}
		}
	}
	slices.Sort(labels)
	return labels
}
