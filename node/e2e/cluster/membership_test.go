package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// wipe empties a stopped node's data directory.
func wipe(t *testing.T, n *nodetest.Node) {
	t.Helper()
	if err := os.RemoveAll(n.Config().DataDir); err != nil {
		t.Fatal(err)
	}
}

func readyz(t *testing.T, n *nodetest.Node) e2e.Response {
	t.Helper()
	return e2e.Admin(t, n, "GET", "/readyz", "")
}

// TestWipedFounder restarts the first node with an empty disk and its old command line. Because the others
// still dial it, it must report their cluster instead of creating a second one.
func TestWipedFounder(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	founder := c.Nodes[0]
	id := founder.Store().ClusterID()
	founder.Stop()
	wipe(t, founder)
	founder.Config().FoundingWait = 10 * time.Second // the others may be slow to dial on a busy machine
	founder.Start()
	select {
	case <-founder.Done():
	case <-time.After(nodetest.Timeout):
		t.Fatal("it goes on")
	}
	if err := founder.Err(); err == nil || !strings.Contains(err.Error(), "cluster "+id) || !strings.Contains(err.Error(), "--join") {
		t.Errorf("it ends with %v", err)
	}
	if founder.Store().ClusterID() != "" || founder.Ready() {
		t.Error("it belongs to a cluster")
	}
}

// TestFounderIsClaimed checks that a node that bootstrapped before hearing from its old cluster stops serving
// once it does.
func TestFounderIsClaimed(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	founder := c.Nodes[0]
	id := founder.Store().ClusterID()
	founder.Stop()
	wipe(t, founder)
	founder.Isolate()
	founder.Start()
	founder.WaitReady() // no conflict yet
	founder.Rejoin()
	poll.Until(t, "it is not ready, and says why", func() error {
		r := readyz(t, founder)
		return poll.That(r.Status == 503 && strings.Contains(r.Body, "cluster "+id), r)
	})
	poll.Until(t, "it rejects clients", func() error { return poll.That(e2e.RefusesClients(founder.ProxyAddr())) })
	// A conflict has no effect on a cluster with several members, even during a leader change.
	poll.Until(t, "a member of the cluster is ready", func() error {
		r := readyz(t, c.Nodes[1])
		if r.Status != 200 && !strings.Contains(r.Body, "member: ok") {
			t.Fatalf("%s: %v", c.Nodes[1].ID, r)
		}
		return poll.Equal(r.Status, 200)
	})
}

// TestFoundTogether checks that nodes with identical command lines form one cluster in any start order, and
// only once all are up.
func TestFoundTogether(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 0)
	var urls []string
	for range 3 {
		n := c.Add(func(cfg *nodetest.Config) { cfg.Bootstrap, cfg.FoundingWait = true, 50*time.Millisecond })
		urls = append(urls, "http://"+n.Config().Admin)
	}
	for _, n := range c.Nodes {
		n.Config().Join = urls
	}
	c.Nodes[2].Start()
	c.Nodes[0].Start()
	for range 20 {
		time.Sleep(20 * time.Millisecond) // time for a premature bootstrap to show
		if c.Nodes[0].Store().ClusterID() != "" || c.Nodes[2].Store().ClusterID() != "" {
			t.Fatal("a cluster was founded while a node was missing")
		}
	}
	c.Nodes[1].Start()
	for _, n := range c.Nodes {
		n.WaitReady()
	}
	id := c.Nodes[0].Store().ClusterID()
	for _, n := range c.Nodes {
		if got := n.Store().ClusterID(); got != id {
			t.Errorf("%s belongs to %s, want %s", n.ID, got, id)
		}
		poll.Until(t, n.ID+" knows three members", func() error { return poll.Equal(len(n.Store().Servers().List), 3) })
	}
	// A wiped node with the same command line rejoins its cluster.
	last := c.Nodes[0]
	last.Stop()
	wipe(t, last)
	last.Start()
	last.WaitReady()
	if got := last.Store().ClusterID(); got != id {
		t.Errorf("it belongs to %s, want %s", got, id)
	}
}

// TestMoved checks that a follower can return with new addresses.
func TestMoved(t *testing.T) {
	t.Parallel()
	for name, option := range map[string]nodetest.Option{"plain": func(*nodetest.Config) {}, "secured": e2e.Secured(t)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := nodetest.Start(t, 3, option)
			var moved *nodetest.Node
			for _, n := range c.Nodes[1:] {
				if n != c.Leader() {
					moved = n
				}
			}
			moved.Stop()
			moved.Move()
			begin := time.Now()
			moved.Start()
			moved.WaitReady()
			t.Logf("ready after %v", time.Since(begin))
			poll.Until(t, "all know where it is", func() error {
				for _, n := range c.Nodes {
					s := n.Store().Servers().Find(moved.ID)
					if s == nil || s.Address != moved.ClusterAddr() || !s.Voter || n.Store().Members()[moved.ID].AdminAddress != moved.AdminAddr() {
						return poll.Got(s)
					}
				}
				return nil
			})
			c.Digest()
		})
	}
}

// TestAllMoved checks that nodes find each other through --join after all addresses change.
func TestAllMoved(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Deploy(e2e.Swagger("d", "D", "ok", ""))
	for _, n := range c.Nodes {
		n.Stop()
	}
	var urls []string
	for _, n := range c.Nodes {
		n.Move()
		urls = append(urls, "http://"+n.Config().Admin)
	}
	c.Nodes[0].Config().Join = nil // the first node never had --join
	for _, n := range c.Nodes[1:] {
		n.Config().Join = urls[:1]
	}
	begin := time.Now()
	for _, n := range c.Nodes {
		n.Start()
	}
	for _, n := range c.Nodes {
		n.WaitReady()
	}
	t.Logf("ready after %v", time.Since(begin))
	poll.Until(t, "the membership has the addresses", func() error {
		for _, n := range c.Nodes {
			if s := c.Nodes[0].Store().Servers().Find(n.ID); s == nil || s.Address != n.ClusterAddr() {
				return poll.Got(s)
			}
		}
		return nil
	})
	if r := e2e.Call(t, e2e.Client, "GET", c.Nodes[2].ProxyAddr(), "/d/x", ""); r.Status != 200 {
		t.Error(r)
	}
}

// TestCopiedDirectory checks that the cluster rejects a copy of a running member, and that the copy reports
// why.
func TestCopiedDirectory(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	original := c.Nodes[2]
	original.Stop()
	dir := t.TempDir() + "/copy"
	if err := os.CopyFS(dir, os.DirFS(original.Config().DataDir)); err != nil {
		t.Fatal(err)
	}
	original.Start()
	original.WaitReady()
	twin := nodetest.Start(t, 0).Add(func(cfg *nodetest.Config) {
		cfg.ID, cfg.DataDir, cfg.Join = original.ID, dir, original.Config().Join
	})
	twin.Start()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(readyz(t, twin))
		}
	})
	poll.Until(t, "the copy says why it is rejected", func() error {
		r := readyz(t, twin)
		return poll.That(r.Status == 503 && strings.Contains(r.Body, original.ID+" is still running at "+original.ClusterAddr()), r)
	})
	if s := c.Nodes[0].Store().Servers().Find(original.ID); s.Address != original.ClusterAddr() {
		t.Errorf("the membership has %s at %s", original.ID, s.Address)
	}
	// With a different ID, the node rejects the directory.
	cfg := *twin.Config()
	twin.Stop()
	cfg.ID = "n9"
	if n, err := node.Open(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "belongs to node "+original.ID) {
		t.Errorf("as n9: %v", err)
		if n != nil {
			_ = n.Close(t.Context())
		}
	}
}

// TestNoQuorum checks that without a quorum, requests that need consensus fail quickly with 503 and
// Retry-After, while local reads still work. Everything recovers when the quorum returns.
func TestNoQuorum(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3, wait(300*time.Millisecond))
	// These quotas are too small for leases, so no unit is lost with a node.
	for key, plugins := range map[string]string{
		"d":     e2e.QuotaPlugin("60", "3600"),
		"admit": strings.Replace(e2e.QuotaPlugin("60", "3600"), `"USAGE_QUOTA":{`, `"USAGE_QUOTA":{"onUnavailable":"admit",`, 1),
		"free":  "",
	} {
		c.Deploy(e2e.Swagger(key, key, "ok", plugins))
	}
	for _, n := range c.Nodes {
		poll.Until(t, n.ID+" admits a request", func() error {
			return poll.Equal(e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/d/x", "").Status, 200)
		})
	}
	left := c.Nodes[0]
	// An undecided request may be counted and then refunded, which opens an empty window.
	window, before := regexp.MustCompile(`"windowEndsAt":[^}]*`), ""
	poll.Until(t, "only the admitted requests count", func() error {
		before = window.ReplaceAllString(e2e.ClusterState(t, left), "")
		return poll.Contains(before, `"used":3,`)
	})
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	poll.Until(t, "the one that is left knows no leader", func() error {
		id, _ := left.Store().Leader()
		return poll.Equal(id, "")
	})

	begin := time.Now()
	var wg sync.WaitGroup
	for _, b := range []struct{ method, path, body string }{
		{"POST", "/v1/domains", e2e.Swagger("new", "New", "", "")},
		{"PUT", "/v1/domains/d?deploy=true", e2e.Swagger("d", "changed", "", "")},
		{"POST", "/v1/domains/d/deploy", ""},
		{"POST", "/v1/domains/d/clone", `{"key":"copy"}`},
		{"DELETE", "/v1/domains/d?confirm=d", ""},
		{"GET", "/v1/domains", ""},
		{"GET", "/v1/domains/d", ""},
		{"GET", "/v1/domains/d/quota", ""},
		{"POST", "/v1/cluster/join", `{"id":"n9","clusterAddress":"127.0.0.1:1","adminAddress":"127.0.0.1:2","proxyAddress":"127.0.0.1:3"}`},
		{"POST", "/v1/cluster/leave", `{"id":"n2"}`},
		{"POST", "/v1/cluster/transfer", `{"id":"n2"}`},
	} {
		wg.Go(func() {
			r, err := e2e.TryCall(e2e.Client, b.method, left.AdminAddr(), b.path, b.body)
			if err != nil || r.Status != 503 || r.Code != 50300 || r.Header.Get("Retry-After") == "" || !r.Says("no leader") {
				t.Errorf("%s %s: %v %v, Retry-After %q; want 503, 50300", b.method, b.path, r, err, r.Header.Get("Retry-After"))
			}
		})
	}
	wg.Wait()
	if took := time.Since(begin); took > 30*time.Second {
		t.Errorf("the responses took %v", took)
	}
	// If a node died during a handshake, the line also names it.
	if r := e2e.Admin(t, left, "GET", "/readyz", ""); r.Status != 503 || !strings.Contains(r.Body, "leader: no known leader") {
		t.Errorf("/readyz: %v", r)
	}
	if r := e2e.Admin(t, left, "GET", "/healthz", ""); r.Status != 200 {
		t.Errorf("/healthz: %v", r)
	}
	var status struct {
		Leader  string
		Members []struct {
			ID, Role  string
			Reachable bool
		}
	}
	e2e.Admin(t, left, "GET", "/v1/cluster", "").Into(t, &status)
	if status.Leader != "" || len(status.Members) != 3 {
		t.Errorf("/v1/cluster: %+v", status)
	}
	for _, m := range status.Members {
		if m.Reachable != (m.ID == left.ID) {
			t.Errorf("/v1/cluster: %+v", m)
		}
	}

	undecided := func() (n int) {
		r := e2e.Admin(t, left, "GET", "/metrics", "")
		_, rest, _ := strings.Cut(r.Body, `tollgate_quota_decisions_total{way="unavailable"} `)
		_, _ = fmt.Sscan(rest, &n)
		return n
	}
	told := undecided()
	for path, want := range map[string]string{
		"/d/x":     `503 {"header":{"resultCode":50300,"resultMessage":"50300 Usage quota cannot be decided now","isSuccessful":false}}`,
		"/admit/x": "200 ok",
		"/free/x":  "200 ok",
	} {
		begin := time.Now()
		if r := e2e.Call(t, e2e.Client, "GET", left.ProxyAddr(), path, ""); r.String() != want {
			t.Errorf("%s: %v, want %s", path, r, want)
		}
		if took := time.Since(begin); took > 15*time.Second {
			t.Errorf("%s took %v, the wait budget is 300ms", path, took)
		}
	}
	if n := undecided() - told; n != 2 {
		t.Errorf("the metrics report %d undecided requests, want 2", n)
	}

	c.Nodes[1].Start()
	c.Nodes[2].Start()
	for _, n := range c.Nodes {
		n.WaitReady()
	}
	after := ""
	poll.Until(t, "what was not decided is taken back", func() error {
		after = window.ReplaceAllString(e2e.ClusterState(t, left), "")
		return poll.That(after == before || !strings.Contains(after, `"used":1`), after)
	})
	if after != before {
		t.Errorf("it is not as it was:\n%s\nwant\n%s", after, before)
	}
	c.Digest()
}

// TestMembersByHTTP tests join, transfer and leave through the admin API.
func TestMembersByHTTP(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	leader := c.Leader()
	var followers []*nodetest.Node
	for _, n := range c.Nodes {
		if n != leader {
			followers = append(followers, n)
		}
	}
	nd := c.Add()
	nd.Start() // waits to be added
	self := nd.Self()
	join, err := json.Marshal(map[string]any{"id": self.ID, "clusterAddress": self.ClusterAddress, "adminAddress": self.AdminAddress, "proxyAddress": self.ProxyAddress, "voter": true})
	if err != nil {
		t.Fatal(err)
	}
	// check verifies every member's view.
	check := func(voters ...string) {
		t.Helper()
		for _, n := range c.Up() {
			if n.Store().Servers().Find(n.ID) == nil {
				continue
			}
			poll.Until(t, n.ID+" shows "+strings.Join(voters, ", "), func() error {
				var st struct {
					ClusterID, Leader string
					Members           []struct {
						ID, ClusterAddress, AdminAddress, ProxyAddress string
						Voter, Reachable                               bool
					}
				}
				e2e.Admin(t, n, "GET", "/v1/cluster", "").Into(t, &st)
				ok := st.ClusterID == leader.Store().ClusterID() && st.Leader != "" && len(st.Members) == len(voters)
				for _, m := range st.Members {
					ok = ok && m.Voter && m.Reachable && m.AdminAddress != "" && m.ProxyAddress != "" && m.ClusterAddress != "" && strings.Contains(strings.Join(voters, " "), m.ID)
				}
				return poll.That(ok, st)
			})
		}
	}
	for range 2 { // a second join changes nothing
		if r := e2e.Admin(t, followers[0], "POST", "/v1/cluster/join", string(join)); r.Status != 200 || !strings.Contains(r.Body, self.ProxyAddress) {
			t.Fatalf("join: %v", r)
		}
	}
	nd.WaitReady()
	check("n1", "n2", "n3", "n4")
	// willing retries a change that is rejected because a member is too busy to respond.
	willing := func(path, body string) {
		t.Helper()
		poll.Until(t, path+" "+body, func() error {
			r := e2e.Admin(t, nd, "POST", path, body)
			if r.Status != 200 && r.Status != 409 {
				t.Fatalf("%s %s: %v", path, body, r)
			}
			return poll.Equal(r.Status, 200)
		})
	}
	itself := fmt.Sprintf(`{"id":%q}`, nd.ID)
	poll.Until(t, "the new node leads", func() error { // a busy machine may change the leader again
		willing("/v1/cluster/transfer", itself)
		return poll.Equal(c.Leader().ID, nd.ID)
	})
	willing("/v1/cluster/transfer", "")
	willing("/v1/cluster/leave", itself) // a node can remove itself
	poll.Until(t, "it is not ready, and says why", func() error {
		r := e2e.Admin(t, nd, "GET", "/readyz", "")
		return poll.That(r.Status == http.StatusServiceUnavailable && strings.Contains(r.Body, "member: this node was removed from the cluster; restart it with --join to rejoin\n"), r)
	})
	poll.Until(t, "it rejects clients", func() error { return poll.That(e2e.RefusesClients(nd.ProxyAddr())) })
	if r := e2e.Admin(t, followers[0], "POST", "/v1/cluster/leave", fmt.Sprintf(`{"id":%q}`, nd.ID)); r.Status != 404 || r.Code != 40400 {
		t.Errorf("leaving again: %v", r)
	}
	poll.Until(t, "a follower knows three members", func() error {
		return poll.Equal(len(followers[0].Store().Servers().List), 3)
	})
	nd.Stop()
	check("n1", "n2", "n3")
	var s store.Servers
	poll.Until(t, "all have the same members", func() error {
		s = leader.Store().Servers()
		return poll.That(reflect.DeepEqual(followers[0].Store().Servers().List, s.List) && reflect.DeepEqual(followers[1].Store().Servers().List, s.List), s)
	})
	c.Digest()
}
