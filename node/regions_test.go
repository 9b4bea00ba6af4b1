package node_test

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest"
)

// startRegions starts a cluster for each region, with so many nodes, and links between all of them.
func startRegions(t *testing.T, sizes map[string]int, opts ...nodetest.Option) map[string]*nodetest.Cluster {
	t.Helper()
	key, ports, urls := keyFile(t, linkKey), map[string][]string{}, map[string]string{}
	for name, n := range sizes {
		for range n {
			ports[name] = append(ports[name], nodetest.FreeAddr(t))
		}
		urls[name] = name + "=https://" + strings.Join(ports[name], ",https://")
	}
	clusters := map[string]*nodetest.Cluster{}
	for name := range sizes {
		next := 0
		clusters[name] = nodetest.Start(t, sizes[name], func(cfg *nodetest.Config) {
			cfg.Links = node.LinkConfig{Region: name, KeyFile: key, Listen: ports[name][next]}
			for other, list := range urls {
				if other != name {
					cfg.Links.Others = append(cfg.Links.Others, list)
				}
			}
			next++
			for _, o := range opts {
				o(cfg)
			}
		})
	}
	return clusters
}

// decided returns the status of a request, which it retries like a client while a region is unreachable. On a busy
// machine, that can happen at any time.
func decided(t *testing.T, rq *http.Request) int {
	for deadline := time.Now().Add(nodetest.Timeout); ; time.Sleep(10 * time.Millisecond) {
		r, err := send(web, rq)
		if err != nil {
			t.Error(err)
		}
		if r.code != 50300 || time.Now().After(deadline) {
			return r.status
		}
	}
}

// TestSharedCallers: a caller is the same one in all regions, also while the link key changes, and can use in one region what
// belongs to another. Such a quota cannot be reset, because the other region would keep what it has.
func TestSharedCallers(t *testing.T) {
	t.Parallel()
	both := keyFile(t, "new-"+linkKey+"\n"+linkKey)
	regions := startRegions(t, map[string]int{"eu": 1, "us": 1}, func(cfg *nodetest.Config) {
		if cfg.Links.Region == "us" {
			cfg.Links.KeyFile = both
		}
	})
	for _, c := range regions {
		c.Deploy(`{"openapi":"3.0.0","info":{"title":"s","version":"1"},"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
			"x-toastcloud-apigw":{"key":"s","plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},
			"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":10,"by":"header:X-Tenant","period":{"unit":"month","timeZone":"UTC"},"regions":{"eu":1,"us":1}}]}}}}`)
	}
	eu, us := regions["eu"].Nodes[0], regions["us"].Nodes[0]
	status := func(n *nodetest.Node, tenant string) int {
		rq, err := http.NewRequest("GET", "http://"+n.Self().ProxyAddress+"/s/x", nil)
		if err != nil {
			t.Fatal(err)
		}
		rq.Header.Set("X-Tenant", tenant)
		return decided(t, rq)
	}
	for i := range 12 { // the share of eu is 5
		want := http.StatusOK
		if i >= 10 {
			want = http.StatusForbidden
		}
		if got := status(eu, "kim"); got != want {
			t.Errorf("call %d in region eu: %d, want %d", i+1, got, want)
		}
	}
	if got := status(us, "kim"); got != http.StatusForbidden {
		t.Errorf("region us admits an 11th call: %d", got)
	}
	if got := status(us, "lee"); got != http.StatusOK {
		t.Errorf("another caller gets %d", got)
	}
	if r := api(t, eu, "POST", "/v1/domains/s/quota/reset", `{"window":"month","by":"header:X-Tenant","caller":"kim"}`); r.status != http.StatusConflict || !strings.Contains(r.body, "the others keep what they have") {
		t.Errorf("a reset gets %d %s", r.status, r.body)
	}
}

// TestSharedQuota: a region refuses only when the other one has nothing left, although the nodes there have just held units.
// Together, the regions admit the maximum.
func TestSharedQuota(t *testing.T) {
	t.Parallel()
	const most = 900
	regions := startRegions(t, map[string]int{"eu": 1, "us": 3})
	for _, c := range regions {
		c.Deploy(`{"openapi":"3.0.0","info":{"title":"s","version":"1"},"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
			"x-toastcloud-apigw":{"key":"s","plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},
			"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":900,"period":{"unit":"month","timeZone":"UTC"},"regions":{"eu":2,"us":1}}]}}}}`)
	}
	var admitted atomic.Int64
	calls := func(n *nodetest.Node, atMost int) (refused bool) {
		for range atMost {
			rq, err := http.NewRequest("GET", "http://"+n.Self().ProxyAddress+"/s/x", nil)
			if err != nil {
				t.Error(err)
				return true
			}
			if decided(t, rq) != http.StatusOK {
				return true
			}
			admitted.Add(1)
		}
		return false
	}
	if calls(regions["eu"].Nodes[0], 50) {
		t.Error("region eu refuses a call although it has units")
	}
	var wg sync.WaitGroup
	for _, n := range regions["us"].Nodes {
		wg.Go(func() { calls(n, most) })
	}
	wg.Wait()
	if n := admitted.Load(); n != most {
		t.Errorf("region us refuses calls after %d of %d", n, most)
	}
	for _, c := range regions {
		for _, n := range c.Nodes {
			calls(n, most)
		}
	}
	if n := admitted.Load(); n != most {
		t.Errorf("the regions have admitted %d calls together, want %d", n, most)
	}
}
