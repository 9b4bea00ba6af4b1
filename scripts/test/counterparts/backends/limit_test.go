package backends

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// places is the number of concurrent requests that both CONCURRENCY and the backend allow.
const places = 8

// startJudge starts an nginx that returns 503 if more than 8 requests are in flight. It streams events briefly
// at /short, and for minutes at /long.
func startJudge(t *testing.T) (addr string) {
	dir := t.TempDir()
	for name, events := range map[string]int{"short": 110, "long": 40_000} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.Repeat("data: 12\n\n", events)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return nginx(t, "", "limit_conn_zone $server_port zone=all:1m;", fmt.Sprintf(`
        root %s;
        limit_conn all %d;
        limit_rate 1000;
        default_type text/event-stream;
        ssi on; ssi_types text/event-stream; # the length is then unknown
`, dir, places))
}

// TestLimitOfBackend checks that a backend limited to eight requests never has to reject one, even with 200
// concurrent clients, one node killed and another partitioned.
func TestLimitOfBackend(t *testing.T) {
	judge := startJudge(t)
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.QuotaWait = 2 * time.Second })
	c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"t","version":"1"},"basePath":"/k","schemes":["http"],"paths":{"/short":{"get":{}},"/long":{"get":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://%s"},"CONCURRENCY":{"limits":[{"max":%d,"waitMillis":60000}]}}}}`, judge, places))
	client := &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{}}
	defer client.CloseIdleConnections()

	// stream reads a stream until its end, until ctx ends, or until the gateway ends it. begun counts it.
	stream := func(ctx context.Context, addr, path string, begun *atomic.Int64) {
		r, err := http.NewRequestWithContext(ctx, "GET", "http://"+addr+"/k"+path, nil)
		if err != nil {
			t.Error(err)
			return
		}
		a, err := client.Do(r)
		if err != nil {
			return // the node is lost
		}
		defer a.Body.Close()
		if a.StatusCode == http.StatusOK {
			begun.Add(1)
		}
		text, err := io.ReadAll(a.Body)
		switch {
		case a.StatusCode != http.StatusOK && strings.Contains(string(text), "nginx"):
			t.Errorf("the backend has rejected a request: %s", a.Status)
		case path == "/short" && (a.StatusCode != http.StatusOK || err != nil):
			t.Errorf("a stream has failed: %s %.200s, %v", a.Status, text, err)
		}
	}

	var all sync.WaitGroup
	var short atomic.Int64
	for i := range 200 {
		addr := c.Nodes[i%3].ProxyAddr()
		all.Go(func() { stream(t.Context(), addr, "/short", &short) })
	}
	all.Wait()
	if short.Load() != 200 {
		t.Fatalf("%d of 200 streams were served", short.Load())
	}

	ctx, leave := context.WithCancel(t.Context())
	defer all.Wait()
	defer leave()
	long := func(n *nodetest.Node, count int) *atomic.Int64 {
		begun, addr := new(atomic.Int64), n.ProxyAddr()
		for range count {
			all.Go(func() { stream(ctx, addr, "/long", begun) })
		}
		return begun
	}
	full := func(what string, begun *atomic.Int64, count int64) {
		t.Helper()
		start := time.Now()
		poll.Until(t, what, func() error { return poll.Equal(begun.Load(), count) })
		t.Logf("%s: after %v", what, time.Since(start).Round(time.Millisecond))
		a, err := client.Get("http://" + judge + "/long") // not through the gateway
		if err != nil {
			t.Fatal(err)
		}
		defer a.Body.Close()
		if a.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("%s: the backend still has room", what)
		}
	}
	leader := c.Leader()
	var others []*nodetest.Node
	for _, n := range c.Nodes {
		if n != leader {
			others = append(others, n)
		}
	}
	first := long(leader, 5)
	poll.Until(t, "5 streams run", func() error { return poll.Equal(first.Load(), 5) })
	second := long(others[0], places)
	full("the other node has the rest", second, places-5)
	leader.Kill()
	full("it has all places after the first node was killed", second, places)
	leader.Start()
	leader.WaitReady()
	third := long(others[1], places)
	others[0].Isolate()
	full("a third node has all places after the second was cut off", third, places)
	others[0].Rejoin()
	leave()
	all.Wait()
	for i := range 40 {
		addr := c.Nodes[i%3].ProxyAddr()
		all.Go(func() { stream(t.Context(), addr, "/short", &short) })
	}
	all.Wait()
}
