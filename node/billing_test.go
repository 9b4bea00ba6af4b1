package node_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// shop is an API with a mock that requires the query parameter q, and with the given limits.
func shop(limits string) string {
	if limits != "" {
		limits = `,"USAGE_QUOTA":{"usageQuotaBeans":[` + limits + `]}`
	}
	return `{"swagger":"2.0","info":{"title":"shop","version":"1"},"basePath":"/shop",
		"paths":{"/x":{"get":{"parameters":[{"name":"q","in":"query","required":true,"type":"string"}],
			"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{},"VALIDATE":{}` + limits + `}}}`
}

const shopKey = "kept-key-of-customer-kim"

func addShopper(t *testing.T, c *nodetest.Cluster) {
	t.Helper()
	api(t, c.Nodes[0], "POST", "/v1/domains/shop/consumers", `{"consumers":[{"id":"kim","sha256":["`+digest(shopKey)+`"]}]}`).is(t, 200)
}

// callShop sends n requests to the nodes in turn, and expects the given status for each.
func callShop(t *testing.T, c *nodetest.Cluster, n int, query string, status int) {
	t.Helper()
	for i := range n {
		req, _ := http.NewRequest("GET", "http://"+c.Nodes[i%len(c.Nodes)].ProxyAddr()+"/shop/x"+query, nil)
		req.Header.Set("X-Api-Key", shopKey)
		r, err := send(web, req)
		if err != nil {
			t.Fatal(err)
		}
		r.is(t, status)
	}
}

// usedByKim returns what the consumer has used of the first per-consumer limit of an API or product.
func usedByKim(n *nodetest.Node, key string) uint64 {
	return n.Store().CallerReadings(key, 0, func(quota.By) []byte { return []byte("kim") })[0].Used
}

// TestRejectedRequestsAreNotBilled checks that requests which VALIDATE rejects count against a limit, but are
// missing from the records of a limit, a meter and a shadow limit.
func TestRejectedRequestsAreNotBilled(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	c.Deploy(shop(`{"maxUsageQuota":30,"resetTimeSeconds":3600,"by":"consumer"},{"meter":true,"resetTimeSeconds":7200,"by":"consumer"},
		{"maxUsageQuota":5,"resetTimeSeconds":9000,"by":"consumer","shadow":true},{"maxUsageQuota":100000,"resetTimeSeconds":10800}`))
	addShopper(t, c)
	callShop(t, c, 20, "", 400)
	callShop(t, c, 10, "?q=1", 200)
	callShop(t, c, 1, "?q=1", 403)
	c.Settled("shop")
	c.Deploy(shop("")) // the windows end with their limits
	for _, seconds := range []uint32{3600, 7200, 9000, 10800} {
		var sums usage.Sums
		nodetest.Eventually(t, fmt.Sprint("the window of ", seconds, " s is recorded"), func() bool {
			sums, _ = c.Nodes[0].Store().UsageSum(usage.Query{Domain: "shop", Window: usage.Window{ResetSeconds: seconds}}, usage.GroupNone, time.UTC)
			return len(sums.Groups) > 0
		})
		if got := sums.Groups[0]; got.Units != 10 || got.Lost != 0 {
			t.Errorf("the window of %d s has %+v, want the 10 requests that were served", seconds, got)
		}
	}
}

// TestUsageWarnings checks that the admin API says when its sums are misleading, and only then.
func TestUsageWarnings(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	c.Deploy(shop(`{"meter":true,"period":{"unit":"month","timeZone":"UTC"},"by":"consumer"}`))
	addShopper(t, c)
	query := "/v1/usage?domain=shop&from=" + time.Now().UTC().Format("2006-01") + "-01"
	ask := func(more string) (units int64, codes string) {
		var u adminapi.Usage
		if err := json.Unmarshal([]byte(api(t, c.Nodes[0], "GET", query+more, "").body), &u); err != nil {
			t.Fatal(err)
		}
		for _, w := range u.Warnings {
			codes += w.Code
		}
		return u.Units, codes
	}
	if _, codes := ask("&timeZone=America/New_York"); codes != adminapi.UsageMisaligned {
		t.Errorf("in another time zone, before any record: warnings %q", codes)
	}
	for _, plan := range []string{"free", "team"} {
		api(t, c.Nodes[0], "PUT", "/v1/domains/shop/consumers/kim", `{"plan":"`+plan+`"}`).is(t, 200)
		callShop(t, c, 2, "?q=1", 200)
	}
	c.Deploy(shop("")) // the window ends with its meter
	nodetest.Eventually(t, "the window is recorded", func() bool {
		units, codes := ask("")
		if units != 4 && codes != adminapi.UsagePending {
			t.Fatalf("%d of 4 units with the warnings %q", units, codes)
		}
		return codes == ""
	})
	for more, want := range map[string]string{"&by=consumer": "", "&by=plan": adminapi.UsageConsumerChanged, "&timeZone=Asia/Seoul": adminapi.UsageMisaligned} {
		if units, codes := ask(more); units != 4 || codes != want {
			t.Errorf("%s: %d units with the warnings %q, want 4 with %q", more, units, codes, want)
		}
	}
}

// TestMoveKeepsLeasedUnits checks that a move carries over the used units only, not those that nodes have leased.
func TestMoveKeepsLeasedUnits(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	const limit = `{"maxUsageQuota":1000,"resetTimeSeconds":3600,"by":"consumer"}`
	c.Deploy(shop(limit))
	c.Deploy(`{"product":"partners","apis":["shop"],"quotas":[` + limit + `]}`)
	addShopper(t, c)
	callShop(t, c, 30, "?q=1", 200)
	nodetest.Eventually(t, "the move is complete", func() bool {
		api(t, c.Nodes[1], "POST", "/v1/domains/shop/move", `{"to":"partners"}`).is(t, 200)
		return !c.Nodes[1].Store().Moving("shop", "partners")
	})
	if used := usedByKim(c.Nodes[1], "partners"); used != 30 {
		t.Errorf("the product's quota has %d used units, want 30", used)
	}
}

// TestMoveWithSilentNode checks that a node that is down does not leave the consumers with an unused quota.
func TestMoveWithSilentNode(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	const limit = `{"maxUsageQuota":1000,"resetTimeSeconds":3600,"by":"consumer"}`
	c.Deploy(shop(limit))
	c.Deploy(`{"product":"partners","apis":["shop"],"quotas":[` + limit + `]}`)
	addShopper(t, c)
	callShop(t, c, 30, "?q=1", 200)
	c.Nodes[2].Kill()
	nodetest.Eventually(t, "the move is complete", func() bool {
		apiAtOnce(t, c.Nodes[1], "POST", "/v1/domains/shop/move", `{"to":"partners"}`)
		return !c.Nodes[1].Store().Moving("shop", "partners") && usedByKim(c.Nodes[1], "partners") >= 30
	})
}
