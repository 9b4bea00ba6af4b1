package node_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
)

// TestRegionOutage deploys a shared quota while one region is down. Until that region is back and has the quota,
// requests are neither rejected nor admitted, and afterwards the whole quota can be used.
func TestRegionOutage(t *testing.T) {
	t.Parallel()
	const limit = 10
	regions := startRegions(t, map[string]int{"eu": 1, "us": 1}, func(cfg *nodetest.Config) { cfg.QuotaWait = 3 * time.Second })
	eu, us := regions["eu"].Nodes[0], regions["us"].Nodes[0]
	document := strings.Replace(sharedAPI(limit), `"USAGE_QUOTA":{`, `"USAGE_QUOTA":{"onUnavailable":"admit",`, 1)
	request := func() reply { return call(t, web, "GET", eu.Self().ProxyAddress, "/s/x", "") }
	undecided := func(when string) {
		t.Helper()
		if r := request(); r.status != http.StatusServiceUnavailable || r.code != 50300 || r.header.Get("Retry-After") != "1" {
			t.Fatalf("%s: %v with Retry-After %q", when, r, r.header.Get("Retry-After"))
		}
	}
	reachable := func() bool { names, _ := eu.Store().ReachableRegions(); return len(names) == 1 }

	us.Stop()
	nodetest.Eventually(t, "us is known to be unreachable", func() bool { return eu.Store().Region([]string{"us"}) != "" && !reachable() })
	if r := api(t, eu, "PUT", "/v1/domains/s?deploy=true", document); !strings.Contains(r.body, "region us is unreachable") {
		t.Errorf("the deploy does not warn: %v", r)
	}
	if r := api(t, eu, "POST", "/v1/domains/s/deploy", ""); !strings.Contains(r.body, "region us is unreachable") {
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
	nodetest.Eventually(t, "us is reachable", reachable)
	admitted := 0
	drain := func() (r reply) {
		for r = request(); r.status == http.StatusOK && admitted <= limit; r = request() {
			admitted++
		}
		return r
	}
	nodetest.Eventually(t, "eu has used its share", func() bool {
		if r := drain(); r.code != 50300 {
			t.Fatalf("before us has the quota, after %d requests: %v", admitted, r)
		}
		return admitted >= limit/2
	})

	regions["us"].Deploy(document)
	nodetest.Eventually(t, "the quota is exhausted", func() bool { return drain().code == 20004 })
	if admitted != limit {
		t.Errorf("%d requests were admitted, want %d", admitted, limit)
	}
	if r := api(t, eu, "GET", "/v1/domains/s/quota", ""); !strings.Contains(r.body, `"region":"eu"`) {
		t.Errorf("the reading does not name its region: %v", r)
	}
}

// TestAdjustedCallerWaitsForRegion: lowering a caller's limit does not let its requests fail open while they wait for
// another region.
func TestAdjustedCallerWaitsForRegion(t *testing.T) {
	t.Parallel()
	regions := startRegions(t, map[string]int{"eu": 1, "us": 1}, func(cfg *nodetest.Config) { cfg.QuotaWait = 3 * time.Second })
	eu := regions["eu"].Nodes[0]
	// us never gets the quota, so it stays reachable but cannot report that it has nothing left.
	regions["eu"].Deploy(strings.NewReplacer(`"USAGE_QUOTA":{`, `"USAGE_QUOTA":{"onUnavailable":"admit",`,
		`"regions":`, `"by":"ip","regions":`).Replace(sharedAPI(10)))
	request := func() reply { return call(t, web, "GET", eu.Self().ProxyAddress, "/s/x", "") }
	nodetest.Eventually(t, "eu has its share", func() bool { return request().status == http.StatusOK })
	api(t, eu, "POST", "/v1/domains/s/quota/adjust", `{"window":"month","by":"ip","caller":"127.0.0.1","add":-4}`).is(t, 200)
	if r := request(); r.code != 50300 {
		t.Errorf("a request without units: %v", r)
	}
}
