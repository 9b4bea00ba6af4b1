package node_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest"
)

// TestLameDuck: a node that was told to stop reports this at once, serves for the time of
// --lame-duck, and then refuses connections.
func TestLameDuck(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.LameDuck = node.MaxLameDuck })
	c.Deploy(swagger("live", "Live", "an answer", ""))
	n := c.Nodes[0]
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stopped := make(chan error, 1)
	running := n.Node
	go func() { stopped <- running.Close(ctx) }()
	nodetest.Eventually(t, "/readyz says that it stops", func() bool {
		r := api(t, n, "GET", "/readyz", "")
		return r.status == 503 && strings.Contains(r.body, "serving: stopping\n")
	})
	for range 20 {
		if r := call(t, web, "GET", n.ProxyAddr(), "/live/x", ""); r.status != 200 || r.body != "an answer" {
			t.Fatalf("a lame duck answers %v", r)
		}
	}
	// A client with an open connection is told to close it.
	resp, err := (&http.Client{Transport: &http.Transport{}, Timeout: nodetest.Timeout}).Get("http://" + n.ProxyAddr() + "/live/x")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != 200 || !resp.Close {
		t.Errorf("a lame duck answers %s, Connection: close is %v", resp.Status, resp.Close)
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
		t.Error("the client port still answers")
	}
	n.Node = nil
}

// TestNoLameDuckWithoutClients: a node that never served clients does not wait for them.
func TestNoLameDuckWithoutClients(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 0).Add(func(cfg *nodetest.Config) { cfg.LameDuck = node.MaxLameDuck })
	n.Start()
	n.Stop() // otherwise, the test never ends
}

// TestHangingStep: whichever part hangs, all others stop, the error names the part, and the node
// stops in time.
func TestHangingStep(t *testing.T) {
	t.Parallel()
	probe := nodetest.Start(t, 1)
	steps := probe.Nodes[0].StopSteps()
	if want := "membership domains rate limits clients admin statistics events cluster store listeners"; strings.Join(steps, " ") != want {
		t.Errorf("a stop goes through %v, want %s", steps, want)
	}
	for _, name := range steps {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const drain = 100 * time.Millisecond
			cfg := alone(t)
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
			if want := name + ": hangs; it was left behind"; err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("the error is %v, want %q", err, want)
			}
			// StopGrace limits the timers. A busy machine needs longer.
			if took > nodetest.Timeout {
				t.Errorf("the stop took %v", took)
			}
			if again := n.Close(t.Context()); fmt.Sprint(again) != fmt.Sprint(err) {
				t.Errorf("the second Close says %v", again)
			}
		})
	}
}

// TestStopTimesFit: the sum of all stopWithin is less than StopGrace.
func TestStopTimesFit(t *testing.T) {
	t.Parallel()
	if sum := node.StopStepTimes(); sum > node.StopGrace {
		t.Errorf("the steps have %v together, StopGrace is %v", sum, node.StopGrace)
	}
}

// TestStopDuringAdminCall: a node stops although an admin call does not end, such as one whose body
// never arrives.
func TestStopDuringAdminCall(t *testing.T) {
	t.Parallel()
	cfg := alone(t)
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
