package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tollgate/tollgate/node"
	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestQuotaMetrics checks that every node exports quota usage locally for a capped number of limits, along with
// its version.
func TestQuotaMetrics(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) { cfg.Version, cfg.DataPlane.MetricsEndpoints = "v1.2.3", 3 })
	c.Deploy(e2e.QuotaSpec([][2]int{{3, 3600}, {70, 7200}}, [][2]int{{50, 3600}}))
	more := strings.Replace(e2e.QuotaSpec([][2]int{{9, 60}}, nil), `"basePath":"/d"`, `"basePath":"/e"`, 1)
	c.Deploy(more)
	for range 4 { // one request is rejected but still counts against the other limits
		e2e.Call(t, e2e.Client, "GET", c.Nodes[0].ProxyAddr(), "/d/x/1", "")
	}
	poll.Until(t, "both know what is used", func() error {
		for _, n := range c.Nodes {
			text := e2e.Call(t, e2e.Client, "GET", n.AdminAddr(), "/metrics", "").Body
			for _, want := range []string{
				`tollgate_quota_used{domain="d",endpoint="",window="3600"} 3`,
				`tollgate_quota_maximum{domain="d",endpoint="",window="3600"} 3`,
				`tollgate_quota_used{domain="d",endpoint="",window="7200"} 4`,
				`tollgate_quota_maximum{domain="d",endpoint="",window="7200"} 70`,
				`tollgate_quota_used{domain="d",endpoint="GET /x/**",window="3600"} 4`,
				`tollgate_quota_maximum{domain="d",endpoint="GET /x/**",window="3600"} 50`,
				fmt.Sprintf(`tollgate_build_info{goversion=%q,version="v1.2.3"} 1`, runtime.Version()),
			} {
				if !strings.Contains(text, want+"\n") {
					return poll.Got(text)
				}
			}
			if strings.Contains(text, `tollgate_quota_used{domain="e"`) {
				t.Fatalf("more than 3 limits:\n%s", text)
			}
		}
		return nil
	})
}

// TestRefusalInAccessLog checks that a quota rejection logs the plugin and the key's consumer, even though no
// plugin has checked the key yet.
func TestRefusalInAccessLog(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "access.log")
	n := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AccessLog = path }).Nodes[0]
	e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", `{"swagger":"2.0","info":{"title":"L","version":"1"},"basePath":"/l","schemes":["http"],"paths":{
		"/few":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"},"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":2,"resetTimeSeconds":3600}]}}}}},
		"/many":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":7,"resetTimeSeconds":3600}]}}}}`).WantStatus(t, 200)
	e2e.Admin(t, n, "PUT", "/v1/domains/l/consumers/kim", `{"name":"Kim"}`).WantStatus(t, 200)
	var made struct{ Key string }
	e2e.Admin(t, n, "POST", "/v1/domains/l/consumers/kim/keys", "").Into(t, &made)
	var want []string
	for i, c := range []struct{ path, key, line string }{
		{"/l/few", made.Key, "200 MOCK kim"},
		{"/l/few", made.Key, "200 MOCK kim"},
		{"/l/few", made.Key, "403 ENDPOINT_USAGE_QUOTA kim"}, // decided through the log
		{"/l/few", made.Key, "403 ENDPOINT_USAGE_QUOTA kim"}, // decided locally
		{"/l/few", "tg_guessed", "403 ENDPOINT_USAGE_QUOTA <nil>"},
		{"/l/many", made.Key, "200 MOCK kim"},
		{"/l/many", "", "401 API_KEY <nil>"},
		{"/l/many", made.Key, "403 USAGE_QUOTA kim"},
		{"/l/many", "", "403 USAGE_QUOTA <nil>"},
	} {
		id := fmt.Sprint("call-", i)
		e2e.Get(t, n, c.path, "X-Api-Key", c.key, "X-Request-Id", id)
		want = append(want, id+" "+c.line)
	}
	var got []string
	poll.Until(t, "all lines are written", func() error {
		text, _ := os.ReadFile(path)
		got = nil
		for line := range strings.Lines(string(text)) {
			var e map[string]any
			if json.Unmarshal([]byte(line), &e) == nil {
				got = append(got, fmt.Sprint(e["requestId"], " ", e["status"], " ", e["plugin"], " ", e["consumer"]))
			}
		}
		return poll.Equal(len(got), len(want))
	})
	slices.Sort(got) // lines may be in another order
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("%s, want %s", got[i], want[i])
		}
	}
}

// TestTracesFlushed checks that a stopping node flushes all its spans and counts them in the metrics.
func TestTracesFlushed(t *testing.T) {
	t.Parallel()
	var got atomic.Int64
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		got.Add(n)
	}))
	defer collector.Close()
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.OTLPEndpoint, cfg.TraceRatio = collector.URL, 1 })
	n := c.Nodes[0]
	e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/nope", "")
	if text := e2e.Call(t, e2e.Client, "GET", n.AdminAddr(), "/metrics", "").Body; !strings.Contains(text, `tollgate_trace_spans_total{state="ended"}`) {
		t.Errorf("no spans are reported:\n%s", text)
	}
	n.Stop()
	if got.Load() == 0 {
		t.Error("the collector got nothing")
	}
}

// TestOTLPEndpoint checks that an invalid URL is rejected without being echoed, since it may contain a
// password.
func TestOTLPEndpoint(t *testing.T) {
	t.Parallel()
	cfg := node.Config{ID: "n1", DataDir: "/d", Listen: "127.0.0.1:0", Admin: "127.0.0.1:0", Cluster: "127.0.0.1:0", OTLPEndpoint: "http://u:secret@h"}
	if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "--otlp-endpoint: must not have a user") || strings.Contains(err.Error(), "secret") {
		t.Error(err)
	}
}

// TestOverviewOfCluster checks that each node's overview includes all nodes' down backends, top callers and
// request counts.
func TestOverviewOfCluster(t *testing.T) {
	t.Parallel()
	up := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(up.Close)
	gone := "http://" + nodetest.FreeAddr(t)
	c := nodetest.Start(t, 2)
	document := func(key, server, plugins string) string {
		return fmt.Sprintf(`{"swagger":"2.0","info":{"title":%q,"version":"1"},"basePath":"/%s","schemes":["http"],"paths":{"/x":{"get":{}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}%s}}}`, key, key, server, plugins)
	}
	c.Deploy(document("fine", up.URL, `,"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":10,"resetTimeSeconds":86400,"by":"ip"}]}`))
	c.Deploy(document("lost", gone, ""))
	for range 9 {
		e2e.Call(t, e2e.Client, "GET", c.Nodes[0].ProxyAddr(), "/fine/x", "")
		e2e.Call(t, e2e.Client, "GET", c.Nodes[1].ProxyAddr(), "/lost/x", "")
	}
	for _, n := range c.Nodes {
		var o adminapi.Overview
		poll.Until(t, n.ID+" knows all", func() error {
			e2e.Admin(t, n, "GET", "/v1/overview", "").Into(t, &o)
			return poll.That(len(o.Domains) == 2 && sum(o.Domains[0].ServerErrors) == 9 && sum(o.Domains[1].Requests) == 9 && o.Domains[1].Quota != nil &&
				len(o.Missing) == 0 && o.Cluster.Leader != "", o) // a busy node may not respond in time
		})
		lost, fine := o.Domains[0], o.Domains[1]
		if lost.Key != "lost" || len(lost.Down) != 1 || fmt.Sprint(lost.Down[0].Nodes) != "[n2]" || "http://"+lost.Down[0].Target != gone ||
			lost.Problems[0].Kind != adminapi.ProblemBackendDown || lost.ServerErrorShare != 1 {
			t.Errorf("%+v", lost)
		}
		if q := fine.Quota; q.By != "ip" || q.WindowMax != 10 || len(fine.Down) != 0 || fine.ServerErrorShare != 0 {
			t.Errorf("%+v, %+v", fine, q)
		}
		if len(o.Cluster.Members) != 2 {
			t.Errorf("%+v", o)
		}
	}
	c.Nodes[1].Kill() // the cluster loses its quorum
	var o adminapi.Overview
	e2e.Admin(t, c.Nodes[0], "GET", "/v1/overview", "").Into(t, &o)
	if len(o.Domains) != 2 || fmt.Sprint(o.Missing) != "[n2]" {
		t.Errorf("without n2: %+v", o)
	}
}

func sum(list []uint64) (all uint64) {
	for _, n := range list {
		all += n
	}
	return all
}

// TestCertificates checks that the overview lists client, admin and backend certificates.
func TestCertificates(t *testing.T) {
	t.Parallel()
	ca := e2e.NewCA(t)
	cert, key := ca.Pair("a", "a.example")
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) {
		cfg.Listen, cfg.TLSCert, cfg.TLSKey = "127.0.0.1:0", []string{cert}, []string{key}
	})
	own, ownKey := ca.Pair("gateway", "gateway.example")
	pems := map[string]string{}
	for name, file := range map[string]string{"certificate": own, "key": ownKey} {
		raw, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		pems[name] = string(raw)
	}
	pair, err := json.Marshal(pems)
	if err != nil {
		t.Fatal(err)
	}
	c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"S","version":"1"},"basePath":"/s","schemes":["http"],"paths":{"/x":{"get":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"https://127.0.0.1:1","clientCertificate":%s}}}}`, pair))
	var got adminapi.Certificates
	e2e.Admin(t, c.Nodes[0], "GET", adminapi.CertificatesPath, "").Into(t, &got)
	var all []string
	for _, one := range got.Certificates {
		all = append(all, fmt.Sprint(one.Use, one.Domain, one.Names, one.File, one.Nodes))
	}
	slices.Sort(all)
	if want := []string{"backends[gateway.example 127.0.0.1][n1]", "clients[a.example 127.0.0.1]" + cert + "[n1]"}; !slices.Equal(all, want) {
		t.Errorf("%q\nwant %q", all, want)
	}
	var o adminapi.Overview
	e2e.Admin(t, c.Nodes[0], "GET", adminapi.OverviewPath, "").Into(t, &o)
	if len(o.Certificates) != 2 { // both expire tomorrow
		t.Errorf("%+v", o.Certificates)
	}
}
