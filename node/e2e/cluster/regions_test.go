package cluster

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// decided returns the status of a request, which it retries like a client while a region is unreachable. On a busy
// machine, that can happen at any time.
func decided(t *testing.T, rq *http.Request) int {
	for deadline := time.Now().Add(nodetest.Timeout); ; time.Sleep(10 * time.Millisecond) {
		r, err := e2e.Send(e2e.Client, rq)
		if err != nil {
			t.Error(err)
		}
		if r.Code != 50300 || time.Now().After(deadline) {
			return r.Status
		}
	}
}

// TestSharedCallers checks that a caller is the same in all regions, even during a link key rotation, and can
// use another region's units. Such a quota cannot be reset, because the other region would keep its share.
func TestSharedCallers(t *testing.T) {
	t.Parallel()
	both := e2e.KeyFile(t, "new-"+e2e.LinkKey+"\n"+e2e.LinkKey)
	regions := e2e.StartRegions(t, map[string]int{"eu": 1, "us": 1}, func(cfg *nodetest.Config) {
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
	for i := range 12 { // eu's share is 5
		want := http.StatusOK
		if i >= 10 {
			want = http.StatusForbidden
		}
		if got := status(eu, "kim"); got != want {
			t.Errorf("request %d in region eu: %d, want %d", i+1, got, want)
		}
	}
	if got := status(us, "kim"); got != http.StatusForbidden {
		t.Errorf("region us admits an 11th request: %d", got)
	}
	if got := status(us, "lee"); got != http.StatusOK {
		t.Errorf("another caller gets %d", got)
	}
	if r := e2e.Admin(t, eu, "POST", "/v1/domains/s/quota/reset", `{"window":"month","by":"header:X-Tenant","caller":"kim"}`); r.Status != http.StatusConflict || !strings.Contains(r.Body, "the other regions keep their counts") {
		t.Errorf("a reset gets %d %s", r.Status, r.Body)
	}
}

// TestSharedQuota checks that a region only rejects once the other has nothing left, even if the other's nodes
// recently held leases. Together they admit the full limit.
func TestSharedQuota(t *testing.T) {
	t.Parallel()
	const most = 900
	regions := e2e.StartRegions(t, map[string]int{"eu": 1, "us": 3})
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
		t.Error("region eu rejects a request although it has units")
	}
	var wg sync.WaitGroup
	for _, n := range regions["us"].Nodes {
		wg.Go(func() { calls(n, most) })
	}
	wg.Wait()
	if n := admitted.Load(); n != most {
		t.Errorf("region us rejects requests after %d of %d", n, most)
	}
	for _, c := range regions {
		for _, n := range c.Nodes {
			calls(n, most)
		}
	}
	if n := admitted.Load(); n != most {
		t.Errorf("the regions have admitted %d requests together, want %d", n, most)
	}
}

// TestLinkSettings checks that each invalid region setting gets an actionable error.
func TestLinkSettings(t *testing.T) {
	t.Parallel()
	good := e2e.KeyFile(t, e2e.LinkKey+"\r\n")
	us := []string{"us=https://us1:9443", "https://us2:9443"}
	open := e2e.KeyFile(t, e2e.LinkKey)
	if err := os.Chmod(open, 0o644); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		links node.LinkConfig
		want  string // empty if valid
	}{
		"right":                  {node.LinkConfig{Region: "eu", KeyFile: good, Others: us}, ""},
		"a list in a file":       {node.LinkConfig{Region: "eu", KeyFile: good, Others: []string{"us=https://us1:9443,https://us2:9443", "ap=https://ap"}}, ""},
		"two keys":               {node.LinkConfig{Region: "eu", KeyFile: e2e.KeyFile(t, "new-"+e2e.LinkKey+"\n"+e2e.LinkKey+"\n"), Others: us}, ""},
		"no region":              {node.LinkConfig{KeyFile: good, Others: us}, "--region: this region also needs a name"},
		"no links":               {node.LinkConfig{Region: "eu"}, "--region eu: also set --link NAME=URL"},
		"a bad region":           {node.LinkConfig{Region: "e u", KeyFile: good, Others: us}, `--region "e u": a region name must be`},
		"itself":                 {node.LinkConfig{Region: "us", KeyFile: good, Others: us}, "--link us: is this node's own region"},
		"a region twice":         {node.LinkConfig{Region: "eu", KeyFile: good, Others: []string{"us=https://a:1", "us=https://b:1"}}, "--link: region us appears twice: list all its URLs in one --link us=URL,URL"},
		"http":                   {node.LinkConfig{Region: "eu", KeyFile: good, Others: []string{"us=http://us1:9443"}}, `--link: region us: "http://us1:9443" must be https://`},
		"no name":                {node.LinkConfig{Region: "eu", KeyFile: good, Others: []string{"https://us1:9443"}}, `--link: "https://us1:9443": must start with the region's name, as in us=https://`},
		"a bad address":          {node.LinkConfig{Region: "eu", KeyFile: good, Others: us, Listen: "9443"}, `--link-listen "9443": must be HOST:PORT`},
		"no key":                 {node.LinkConfig{Region: "eu", Others: us}, "--link-key-file: a key file shared by all regions is required"},
		"a missing key":          {node.LinkConfig{Region: "eu", KeyFile: "/nowhere", Others: us}, "--link-key-file /nowhere: no such file"},
		"an empty key":           {node.LinkConfig{Region: "eu", KeyFile: e2e.KeyFile(t, "\n"), Others: us}, "is empty; generate a key with `tollgate keygen`"},
		"a short key":            {node.LinkConfig{Region: "eu", KeyFile: e2e.KeyFile(t, "short"), Others: us}, "the key has 5 characters, but needs at least 32"},
		"a key for everybody":    {node.LinkConfig{Region: "eu", KeyFile: open, Others: us}, "is readable or writable by every user on this machine"},
		"the key of the cluster": {node.LinkConfig{Region: "eu", KeyFile: e2e.KeyFile(t, e2e.ClusterKey), Others: us}, "is the cluster key, which must not be shared with other regions"},
	} {
		cfg := e2e.SingleNodeConfig(t)
		cfg.ClusterKey, cfg.Links = e2e.ClusterKey, c.links
		err := node.Check(&cfg)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

// TestLinks checks that two regions connect, and that followers respond as well as leaders.
func TestLinks(t *testing.T) {
	t.Parallel()
	key := e2e.KeyFile(t, e2e.LinkKey)
	ports := map[string][]string{"eu": {nodetest.FreeAddr(t)}, "us": {nodetest.FreeAddr(t), nodetest.FreeAddr(t), nodetest.FreeAddr(t)}}
	region := func(name, other string) *nodetest.Cluster {
		next := 0
		return nodetest.Start(t, len(ports[name]), func(cfg *nodetest.Config) {
			cfg.Links = node.LinkConfig{Region: name, KeyFile: key, Listen: ports[name][next], Others: []string{other + "=https://" + strings.Join(ports[other], ",https://")}}
			next++
		})
	}
	us, eu := region("us", "eu"), region("eu", "us")
	for _, n := range append(us.Nodes, eu.Nodes...) {
		poll.Until(t, n.ID+" is in contact", func() error {
			list := n.Contacts()
			return poll.That(len(list) == 1 && list[0].Err == "" && list[0].RoundTrip > 0, list)
		})
	}
	if r := e2e.Admin(t, eu.Nodes[0], "GET", "/metrics", ""); !strings.Contains(r.Body, `tollgate_link_round_trip_seconds{region="us"}`) {
		t.Error("there are no metrics of links")
	}
}

// TestTwoNamesOfOneRegion checks that a node warns if its --region differs from its cluster's.
func TestTwoNamesOfOneRegion(t *testing.T) {
	t.Parallel()
	key, names := e2e.KeyFile(t, e2e.LinkKey), []string{"eu", "us"}
	logs := make([]e2e.LogBuffer, len(names))
	next := 0
	nodetest.Start(t, len(names), func(cfg *nodetest.Config) {
		cfg.Links = node.LinkConfig{Region: names[next], KeyFile: key, Others: []string{"ap=https://127.0.0.1:1"}}
		cfg.Logger = logs[next].Logger()
		next++
	})
	poll.Until(t, "one of the nodes warns", func() error {
		return poll.Contains(logs[0].String()+logs[1].String(), "this node's --region differs from its cluster's; use the same value on")
	})
}

// sharedAPI returns a spec with a quota shared by two regions.
func sharedAPI(most int) string {
	return fmt.Sprintf(`{"openapi":"3.0.0","info":{"title":"s","version":"1"},"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"key":"s","plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},
		"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"period":{"unit":"month","timeZone":"UTC"},"regions":{"eu":1,"us":1}}]}}}}`, most)
}

// regionsRead is the response to GET /v1/regions.
type regionsRead struct {
	Region string
	Others []struct {
		Name    string
		Removed bool
	}
	Conditions []struct {
		MaxUsageQuota, Share, NextShare uint64
		WaitsFor                        []string
	}
}

// TestLostRegion checks that a quota change waits for a lost region until it is removed, and that a reachable
// region cannot be removed.
func TestLostRegion(t *testing.T) {
	t.Parallel()
	regions := e2e.StartRegions(t, map[string]int{"eu": 1, "us": 1})
	eu, us := regions["eu"].Nodes[0], regions["us"].Nodes[0]
	for _, c := range regions {
		c.Deploy(sharedAPI(100))
	}
	read := func() regionsRead { return e2e.Decode[regionsRead](t, e2e.Admin(t, eu, "GET", "/v1/regions", "")) }
	waits := func(r regionsRead) int { return len(r.Conditions[0].WaitsFor) }
	poll.Until(t, "both regions agree", func() error {
		r := read()
		return poll.That(waits(r) == 0 && r.Conditions[0].Share == 50, r)
	})
	if r := read(); r.Region != "eu" || len(r.Others) != 1 || r.Others[0].Name != "us" {
		t.Errorf("region eu knows %+v", r)
	}
	e2e.Admin(t, eu, "DELETE", "/v1/regions/us", "").WantStatus(t, 409)
	e2e.Admin(t, eu, "DELETE", "/v1/regions/ap", "").WantStatus(t, 404)

	us.Kill()
	regions["eu"].Deploy(sharedAPI(200))
	if r := read(); waits(r) != 1 || r.Conditions[0].NextShare != 50 {
		t.Errorf("without region us, region eu has %+v", r)
	}
	poll.Until(t, "region us counts as lost", func() error {
		return poll.Equal(e2e.Admin(t, eu, "DELETE", "/v1/regions/us", "").Status, 200)
	})
	if r := read(); waits(r) != 0 || !r.Others[0].Removed || r.Conditions[0].Share != 50 || r.Conditions[0].NextShare != 100 {
		t.Errorf("after the removal of region us, region eu has %+v", r)
	}
}

// TestRegionOutage deploys a shared quota while one region is down. Until that region is back and has the quota,
// requests are neither rejected nor admitted, and afterwards the whole quota can be used.
func TestRegionOutage(t *testing.T) {
	t.Parallel()
	const limit = 10
	regions := e2e.StartRegions(t, map[string]int{"eu": 1, "us": 1}, func(cfg *nodetest.Config) { cfg.QuotaWait = 3 * time.Second })
	eu, us := regions["eu"].Nodes[0], regions["us"].Nodes[0]
	document := strings.Replace(sharedAPI(limit), `"USAGE_QUOTA":{`, `"USAGE_QUOTA":{"onUnavailable":"admit",`, 1)
	request := func() e2e.Response { return e2e.Call(t, e2e.Client, "GET", eu.Self().ProxyAddress, "/s/x", "") }
	undecided := func(when string) {
		t.Helper()
		if r := request(); r.Status != http.StatusServiceUnavailable || r.Code != 50300 || r.Header.Get("Retry-After") != "1" {
			t.Fatalf("%s: %v with Retry-After %q", when, r, r.Header.Get("Retry-After"))
		}
	}
	reachable := func() bool { names, _ := eu.Store().ReachableRegions(); return len(names) == 1 }

	us.Stop()
	poll.Until(t, "us is known to be unreachable", func() error {
		return poll.That(eu.Store().Region([]string{"us"}) != "" && !reachable())
	})
	if r := e2e.Admin(t, eu, "PUT", "/v1/domains/s?deploy=true", document); !strings.Contains(r.Body, "region us is unreachable") {
		t.Errorf("the deploy does not warn: %v", r)
	}
	if r := e2e.Admin(t, eu, "POST", "/v1/domains/s/deploy", ""); !strings.Contains(r.Body, "region us is unreachable") {
		t.Errorf("the deploy of a draft does not warn: %v", r)
	}
	undecided("while us is down")
	before, began := eu.Store().Applied(), time.Now()
	for range 200 {
		undecided("while us is down")
	}
	if entries, allowed := eu.Store().Applied()-before, 20+3*uint64(time.Since(began).Seconds()); entries > allowed {
		t.Errorf("200 requests cost %d log entries", entries)
	}

	us.Start()
	poll.Until(t, "us is reachable", func() error { return poll.That(reachable()) })
	admitted := 0
	drain := func() (r e2e.Response) {
		for r = request(); r.Status == http.StatusOK && admitted <= limit; r = request() {
			admitted++
		}
		return r
	}
	poll.Until(t, "eu has used its share", func() error {
		if r := drain(); r.Code != 50300 {
			t.Fatalf("before us has the quota, after %d requests: %v", admitted, r)
		}
		return poll.AtLeast(admitted, limit/2)
	})

	regions["us"].Deploy(document)
	poll.Until(t, "the quota is exhausted", func() error { return poll.Equal(drain().Code, 20004) })
	if admitted != limit {
		t.Errorf("%d requests were admitted, want %d", admitted, limit)
	}
	if r := e2e.Admin(t, eu, "GET", "/v1/domains/s/quota", ""); !strings.Contains(r.Body, `"region":"eu"`) {
		t.Errorf("the reading does not name its region: %v", r)
	}
}

// TestAdjustedCallerWaitsForRegion checks that lowering a caller's limit does not let its requests fail open
// while they wait for another region.
func TestAdjustedCallerWaitsForRegion(t *testing.T) {
	t.Parallel()
	regions := e2e.StartRegions(t, map[string]int{"eu": 1, "us": 1}, func(cfg *nodetest.Config) { cfg.QuotaWait = 3 * time.Second })
	eu := regions["eu"].Nodes[0]
	// us never gets the quota, so it stays reachable but cannot report that it has nothing left.
	regions["eu"].Deploy(strings.NewReplacer(`"USAGE_QUOTA":{`, `"USAGE_QUOTA":{"onUnavailable":"admit",`,
		`"regions":`, `"by":"ip","regions":`).Replace(sharedAPI(10)))
	request := func() e2e.Response { return e2e.Call(t, e2e.Client, "GET", eu.Self().ProxyAddress, "/s/x", "") }
	poll.Until(t, "eu has its share", func() error { return poll.Equal(request().Status, http.StatusOK) })
	e2e.Admin(t, eu, "POST", "/v1/domains/s/quota/adjust", `{"window":"month","by":"ip","caller":"127.0.0.1","add":-4}`).WantStatus(t, 200)
	if r := request(); r.Code != 50300 {
		t.Errorf("a request without units: %v", r)
	}
}
