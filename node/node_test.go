package node_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// nothingLeft checks that a stopped node holds no ports.
func nothingLeft(t *testing.T, cfg node.Config) {
	t.Helper()
	for _, addr := range []string{cfg.Listen, cfg.Admin, cfg.Cluster} {
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			t.Errorf("%s is held: %v", addr, err)
			continue
		}
		ln.Close()
	}
}

// TestPortTaken checks that a port conflict names the flag and address and leaves nothing behind, and that the
// node starts once the port is free.
func TestPortTaken(t *testing.T) {
	for _, flag := range []string{"listen", "admin", "cluster"} {
		t.Run(flag, func(t *testing.T) {
			cfg := e2e.SingleNodeConfig(t)
			taken, err := net.Listen("tcp", *map[string]*string{"listen": &cfg.Listen, "admin": &cfg.Admin, "cluster": &cfg.Cluster}[flag])
			if err != nil {
				t.Fatal(err)
			}
			defer taken.Close()
			before := runtime.NumGoroutine()
			n, err := node.Open(t.Context(), cfg)
			if err == nil {
				n.Close(t.Context())
				t.Fatal("it starts on a port that is taken")
			}
			want := "--" + flag + " " + taken.Addr().String() + ": cannot listen: address already in use; stop the process that is using the port, or choose another port"
			if err.Error() != want {
				t.Errorf("%q, want %q", err, want)
			}
			poll.Until(t, "no goroutine of the node is left", func() error {
				got := runtime.NumGoroutine()
				return poll.That(got <= before, got)
			})
			taken.Close()
			nothingLeft(t, cfg)
			n, err = node.Open(t.Context(), cfg)
			if err != nil {
				t.Fatalf("with the port free: %v", err)
			}
			if err := n.Close(t.Context()); err != nil {
				t.Error(err)
			}
			nothingLeft(t, cfg)
		})
	}
}

// TestDataDirectory checks that an unusable data directory gives a clear error, leaves nothing behind and
// doesn't disturb a node that is already using it.
func TestDataDirectory(t *testing.T) {
	t.Parallel()
	var used *nodetest.Config
	running := nodetest.Start(t, 1, func(cfg *nodetest.Config) { used = cfg }).Nodes[0]
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	damaged := filepath.Join(t.TempDir(), "damaged")
	if err := os.MkdirAll(damaged, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(damaged, "raft.db"), []byte("no database"), 0o600); err != nil {
		t.Fatal(err)
	}
	for dir, why := range map[string]string{
		used.DataDir: "raft.db is in use by another process",
		file:         "not a directory",
		file + "/n1": "not a directory",
		damaged:      "raft.db",
	} {
		cfg := e2e.SingleNodeConfig(t)
		cfg.DataDir = dir
		n, err := node.Open(t.Context(), cfg)
		if err == nil {
			n.Close(t.Context())
			t.Errorf("%s: it starts", dir)
			continue
		}
		if !strings.HasPrefix(err.Error(), "--data-dir "+dir+": ") || !strings.Contains(err.Error(), why) {
			t.Errorf("%q, want --data-dir %s and %q", err, dir, why)
		}
		nothingLeft(t, cfg)
	}
	if !running.Ready() {
		t.Error("the node in the directory is no longer ready")
	}
}

// TestBootstrapAgain checks that restarting with --bootstrap doesn't create a new cluster.
func TestBootstrapAgain(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	n := c.Nodes[0]
	c.Deploy(e2e.QuotaSpec([][2]int{{5, 3600}}, nil))
	var first e2e.Tally
	e2e.Load(c, 1, 3, e2e.QuotaEndpoint, &first)
	c.Raised()
	id, digest := n.Store().ClusterID(), c.Digest()
	for range 2 {
		n.Stop()
		n.Start() // with --bootstrap, as before
		n.WaitReady()
		if got := n.Store().ClusterID(); got != id {
			t.Errorf("the cluster was %s, is %s", id, got)
		}
		if got := c.Digest(); got != digest {
			t.Errorf("digest %x after the restart, %x before", got, digest)
		}
	}
	var second e2e.Tally
	e2e.Load(c, 1, 3, e2e.QuotaEndpoint, &second)
	if second.Admitted.Load() != 2 || second.Rejected.Load() != 1 {
		t.Errorf("of 5, 3 were used before the restart; now %d of 3 are admitted", second.Admitted.Load())
	}
}

// TestMemberWithBootstrap checks that --bootstrap has no effect on any node with state.
func TestMemberWithBootstrap(t *testing.T) {
	t.Parallel()
	var cfg *nodetest.Config
	c := nodetest.Start(t, 2, func(c *nodetest.Config) { cfg = c })
	id := c.Nodes[0].Store().ClusterID()
	c.Nodes[1].Stop()
	cfg.Bootstrap, cfg.Join = true, nil
	c.Nodes[1].Start()
	c.Nodes[1].WaitReady()
	if got := c.Nodes[1].Store(); got.ClusterID() != id || len(got.Servers().List) != 2 {
		t.Errorf("cluster %s with %v, want %s with two members", got.ClusterID(), got.Servers().List, id)
	}
	c.Leader()
	c.Digest()
}

// slowDomain returns an API named "slow" whose backend blocks until the test releases it.
func slowDomain(t *testing.T) (document string, arrived <-chan struct{}, response chan<- struct{}) {
	t.Helper()
	came, do := make(chan struct{}, 16), make(chan struct{})
	ln := e2e.Listen(t)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		came <- struct{}{}
		<-do
		fmt.Fprint(w, "at last")
	})}
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { server.Close() })
	return `{"swagger":"2.0","info":{"title":"slow","version":"1"},"basePath":"/slow","schemes":["http"],
		"paths":{"/x":{"get":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://` + ln.Addr().String() + `"},
			"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1000,"resetTimeSeconds":3600}]}}}}`, came, do
}

// TestGracefulStop checks that a stopping leader drains its requests, refuses new connections and transfers
// leadership.
func TestGracefulStop(t *testing.T) {
	t.Parallel()
	const electionTimeout = 30 * time.Second
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) {
		cfg.ElectionTimeout, cfg.DrainTimeout = electionTimeout, nodetest.Timeout
	})
	slow, arrived, response := slowDomain(t)
	c.Deploy(slow)
	leader := c.Leader()
	proxy, admin := leader.ProxyAddr(), leader.AdminAddr()

	kept := &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 4}}
	defer kept.CloseIdleConnections()
	if r := e2e.Call(t, kept, "GET", proxy, "/none", ""); r.Status != 404 { // opens the connection
		t.Fatalf("before the stop: %v", r)
	}
	const calls = 4
	inFlight := make(chan e2e.Response, calls)
	for range calls {
		go func() {
			r, err := e2e.TryCall(e2e.Client, "GET", proxy, "/slow/x", "")
			if err != nil {
				r.Body = err.Error()
			}
			inFlight <- r
		}()
	}
	for range calls {
		<-arrived
	}

	stopped := make(chan error, 1)
	stopping := leader.Node // leader.Node is nil after the stop
	go func() { stopped <- stopping.Close(context.Background()) }()
	// The node reports that it is stopping.
	poll.Until(t, "the node is not ready", func() error { return poll.That(!stopping.Ready()) })
	if r := e2e.Call(t, e2e.Client, "GET", admin, "/readyz", ""); r.Status != 503 || !strings.Contains(r.Body, "serving: stopping\n") || r.Header.Get("Retry-After") == "" {
		t.Errorf("/readyz: %v", r)
	}
	if r := e2e.Call(t, e2e.Client, "GET", admin, "/healthz", ""); r.Status != 200 {
		t.Errorf("/healthz: %v", r)
	}
	poll.Until(t, "new connections are refused", func() error { return poll.That(e2e.RefusesClients(proxy)) })
	poll.Until(t, "a connected client has to reconnect", func() error {
		r, err := e2e.TryCall(kept, "GET", proxy, "/none", "")
		if err == nil && r.Status != 404 {
			t.Errorf("on a connection from before the stop: %v", r)
		}
		return poll.That(errors.Is(err, syscall.ECONNREFUSED), err)
	})
	select {
	case err := <-stopped:
		t.Fatalf("the node stopped with requests in flight: %v", err)
	default:
	}
	close(response)
	for range calls {
		if r := <-inFlight; r.Status != 200 || r.Body != "at last" {
			t.Errorf("a request in flight: %v", r)
		}
	}
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	gone := time.Now()
	leader.Node = nil
	next := c.Leader()
	// Otherwise, the others would first wait for an election timeout.
	if took := time.Since(gone); took > electionTimeout {
		t.Errorf("the others were without a leader for %v", took)
	}
	if r := e2e.Call(t, e2e.Client, "GET", next.ProxyAddr(), "/slow/x", ""); r.Status != 200 {
		t.Errorf("at the next leader: %v", r)
	}
	leader.Start()
	leader.WaitReady()
	c.Digest()
}

// TestDrainTimeout checks that a node stops even if requests never finish.
func TestDrainTimeout(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.DrainTimeout = 200 * time.Millisecond })
	slow, arrived, response := slowDomain(t)
	defer close(response)
	c.Deploy(slow)
	n := c.Nodes[0]
	ended := make(chan struct{})
	proxy := n.ProxyAddr()
	go func() {
		defer close(ended)
		_, _ = e2e.TryCall(e2e.Client, "GET", proxy, "/slow/x", "")
	}()
	<-arrived
	begin := time.Now()
	n.Stop() // fails the test if the node does not stop
	if took := time.Since(begin); took > nodetest.Timeout/3 {
		t.Errorf("the stop took %v, the drain timeout is 200ms", took)
	}
	<-ended
}

// TestNotReady checks that a node without a cluster is live, refuses clients and reports why it is not ready.
func TestNotReady(t *testing.T) {
	defer node.ComplainAfter(time.Millisecond)()
	var log e2e.LogBuffer
	n := nodetest.Start(t, 0).Add(func(cfg *nodetest.Config) { cfg.Logger = log.Logger() })
	n.Start()
	if !e2e.RefusesClients(n.ProxyAddr()) {
		t.Error("the client port is open")
	}
	poll.Until(t, "the log says why the client port is closed", func() error {
		return poll.Contains(log.String(), `msg="the client port is still closed" reason="member: this node is not in a cluster yet`)
	})
	r := e2e.Admin(t, n, "GET", "/readyz", "")
	for _, line := range []string{"member: this node is not in a cluster yet: add it with POST /v1/cluster/join on a member\n", "leader: no known leader\n", "serving: catching up with the cluster\n"} {
		if r.Status != 503 || !strings.Contains(r.Body, line) {
			t.Errorf("/readyz: %v, want 503 and %q", r, line)
		}
	}
	if r := e2e.Admin(t, n, "GET", "/healthz", ""); r.Status != 200 || r.Body != "ok\n" {
		t.Errorf("/healthz: %v", r)
	}
	if r := e2e.Admin(t, n, "GET", "/v1/cluster", ""); r.Status != 200 || !strings.Contains(r.Body, `"members":[]`) {
		t.Errorf("/v1/cluster: %v", r)
	}
	if r := e2e.Call(t, e2e.Client, "GET", n.AdminAddr(), "/v1/domains", ""); r.Status != 503 || r.Code != 50300 || r.Header.Get("Retry-After") == "" {
		t.Errorf("/v1/APIs: %v", r)
	}
}

// TestOpenGivesUp checks that a startup timeout leaves nothing behind.
func TestOpenGivesUp(t *testing.T) {
	cfg := e2e.SingleNodeConfig(t)
	before := runtime.NumGoroutine()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if n, err := node.Open(ctx, cfg); err == nil {
		n.Close(t.Context())
		t.Fatal("it starts")
	}
	poll.Until(t, "no goroutine of the node is left", func() error {
		got := runtime.NumGoroutine()
		return poll.That(got <= before, got)
	})
	nothingLeft(t, cfg)
}

// TestLameDuck checks that a stopping node fails readiness immediately, serves for --lame-duck and then refuses
// connections.
func TestLameDuck(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.LameDuck = node.MaxLameDuck })
	c.Deploy(e2e.Swagger("live", "Live", "an answer", ""))
	n := c.Nodes[0]
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stopped := make(chan error, 1)
	running := n.Node
	go func() { stopped <- running.Close(ctx) }()
	poll.Until(t, "/readyz says that it stops", func() error {
		r := e2e.Admin(t, n, "GET", "/readyz", "")
		return poll.That(r.Status == 503 && strings.Contains(r.Body, "serving: stopping\n"), r)
	})
	for range 20 {
		if r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/live/x", ""); r.Status != 200 || r.Body != "an answer" {
			t.Fatalf("a draining node returns %v", r)
		}
	}
	// A client with an open connection is told to close it.
	resp, err := (&http.Client{Transport: &http.Transport{}, Timeout: nodetest.Timeout}).Get("http://" + n.ProxyAddr() + "/live/x")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != 200 || !resp.Close {
		t.Errorf("a draining node returns %s, Connection: close is %v", resp.Status, resp.Close)
	}
	select {
	case err := <-stopped:
		t.Fatalf("it stopped before its time: %v", err)
	default:
	}
	if got := running.Stopping(); got != "lame duck" {
		t.Errorf("it is at %q", got)
	}
	cancel() // Close must not wait any longer
	if err := <-stopped; err != nil {
		t.Error(err)
	}
	if _, err := net.Dial("tcp", n.ProxyAddr()); err == nil {
		t.Error("the client port still responds")
	}
	n.Node = nil
}

// TestNoLameDuckWithoutClients checks that a node that never served skips the lame-duck period.
func TestNoLameDuckWithoutClients(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 0).Add(func(cfg *nodetest.Config) { cfg.LameDuck = node.MaxLameDuck })
	n.Start()
	n.Stop() // otherwise, the test never ends
}

// TestHangingStep checks that whichever component hangs, the others stop, the error names it and Close returns
// in time.
func TestHangingStep(t *testing.T) {
	t.Parallel()
	probe := nodetest.Start(t, 1)
	steps := probe.Nodes[0].StopSteps()
	if want := "membership domains rate limits clients admin key uses rejections statistics events cluster store listeners"; strings.Join(steps, " ") != want {
		t.Errorf("a stop goes through %v, want %s", steps, want)
	}
	for _, name := range steps {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const drain = 100 * time.Millisecond
			cfg := e2e.SingleNodeConfig(t)
			cfg.DrainTimeout = drain
			n, err := node.Open(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			release := n.HangIn(name)
			defer release()
			began := time.Now()
			err = n.Close(t.Context())
			took := time.Since(began)
			if want := name + ": timed out while stopping and was abandoned"; err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("the error is %v, want %q", err, want)
			}
			// StopGrace bounds the timers, but a busy machine can take longer.
			if took > nodetest.Timeout {
				t.Errorf("the stop took %v", took)
			}
			if again := n.Close(t.Context()); fmt.Sprint(again) != fmt.Sprint(err) {
				t.Errorf("the second Close says %v", again)
			}
		})
	}
}

// TestStopTimesFit checks that the sum of all stopWithin is less than StopGrace.
func TestStopTimesFit(t *testing.T) {
	t.Parallel()
	if sum := node.StopStepTimes(); sum > node.StopGrace {
		t.Errorf("the steps have %v together, StopGrace is %v", sum, node.StopGrace)
	}
}

// TestStopDuringAdminCall checks that a node stops despite an admin request whose body never arrives.
func TestStopDuringAdminCall(t *testing.T) {
	t.Parallel()
	cfg := e2e.SingleNodeConfig(t)
	cfg.DrainTimeout = 200 * time.Millisecond
	n, err := node.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", n.AdminAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST /v1/domains HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 100\r\n\r\n{")
	began := time.Now()
	if err := n.Close(t.Context()); err != nil {
		t.Error(err)
	}
	if took := time.Since(began); took > nodetest.Timeout/3 {
		t.Errorf("the stop took %v", took)
	}
}
