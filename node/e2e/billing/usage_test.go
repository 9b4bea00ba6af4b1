package billing

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
	"github.com/tollgate/tollgate/store/usage"
)

// metered returns a spec with a per-consumer meter and an overall quota that rejects some requests.
func metered(plugins string) string {
	return `{"swagger":"2.0","info":{"title":"d","version":"1"},"basePath":"/d","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"API_KEY":{}` + plugins + `}}}`
}

// usageOf returns each consumer's usage according to a node.
func usageOf(t *testing.T, n *nodetest.Node, by usage.Group) (list []string) {
	t.Helper()
	sums, err := n.Store().UsageSum(usage.Query{Owner: "d"}, by, time.UTC)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range sums.Groups {
		list = append(list, fmt.Sprintf("%s %s %d+%d", s.Key, s.Name, s.Units, s.Lost))
	}
	return list
}

// TestUsageRecords checks that usage records contain exactly the served requests on every node, including one
// that lost its disk and a cluster restored from a backup. A deleted consumer keeps its name.
func TestUsageRecords(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(metered(`,"USAGE_QUOTA":{"usageQuotaBeans":[
		{"meter":true,"period":{"unit":"month","timeZone":"UTC"},"by":"consumer"},
		{"maxUsageQuota":2000,"resetTimeSeconds":7200}],"order":"afterAuthentication"}`))
	const consumers = 5
	for i := range consumers {
		if r := e2e.Admin(t, c.Nodes[i%3], "PUT", fmt.Sprintf("/v1/domains/d/consumers/c%d", i), fmt.Sprintf(`{"name":"Customer %d","plan":"gold"}`, i)); r.Status >= 300 {
			t.Fatal(r)
		}
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	served := [consumers]int{}
	for client := range 30 {
		wg.Go(func() {
			cl, who := c.Nodes[client%3].Cluster(), client%consumers
			for range 100 {
				v, err := cl.Take(&quota.Request{Owner: "d", Stage: quota.AfterAuth, Caller: e2e.Consumer(fmt.Sprint("c", who))})
				if err != nil {
					t.Errorf("undecided: %v", err)
				}
				if v.Admitted {
					mu.Lock()
					served[who]++
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	var want []string
	all := 0
	for i, n := range served {
		all += n
		want = append(want, fmt.Sprintf("c%d Customer %d %d+0", i, i, n))
	}
	if all != 2000 {
		t.Errorf("%d requests were served, want 2000", all)
	}
	c.Deploy(metered("")) // removing the limits ends their windows
	if r := e2e.Admin(t, c.Nodes[1], "DELETE", "/v1/domains/d/consumers/c3", ""); r.Status >= 300 {
		t.Fatal(r)
	}
	has := func(n *nodetest.Node) func() error {
		return func() error {
			got := usageOf(t, n, usage.GroupCaller)
			return poll.That(slices.Equal(got, want), got)
		}
	}
	for _, n := range c.Nodes {
		poll.Until(t, n.ID+" has recorded all calls", has(n))
	}
	if got := usageOf(t, c.Nodes[0], usage.GroupPlan); !slices.Equal(got, []string{"gold  2000+0"}) {
		t.Errorf("by plan: %q", got)
	}

	wiped := c.Nodes[2]
	wiped.Stop()
	if err := os.RemoveAll(wiped.Config().DataDir); err != nil {
		t.Fatal(err)
	}
	wiped.Config().Join = []string{c.Nodes[0].AdminURL()}
	wiped.Start()
	wiped.WaitReady()
	poll.Until(t, "a node without a disk has copied the records", has(wiped))

	file := e2e.Backup(t, wiped)
	fresh := nodetest.Start(t, 1)
	if r := e2e.Restore(t, fresh.Nodes[0], file, ""); r.Status != 200 {
		t.Fatal(r)
	}
	if got := usageOf(t, fresh.Nodes[0], usage.GroupCaller); !slices.Equal(got, want) {
		t.Errorf("after the restore of a backup: %s", strings.Join(got, ", "))
	}
}

// TestBackupOmitsNoUsage checks that a node copies the records that it lacks before a backup, and fails if it can't.
func TestBackupOmitsNoUsage(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	has, lacks := c.Nodes[0], c.Nodes[1]

	var records bytes.Buffer
	if err := has.Store().Usage().Export(&records, usage.Span{To: has.Store().Applied()}); err != nil {
		t.Fatal(err)
	}
	if err := has.Store().Usage().ImportArchive("former-cluster", &records); err != nil {
		t.Fatal(err)
	}
	if file := e2e.Backup(t, lacks); !strings.Contains(string(file), "former-cluster") {
		t.Error("the backup omits the records that were restored on another node")
	}

	c.Nodes[2].Stop()
	e2e.Backup(t, lacks) // a stopped member alone is no obstacle

	if err := lacks.Store().Usage().Restored(1 << 30); err != nil { // a gap that only the stopped member might fill
		t.Fatal(err)
	}
	e2e.Admin(t, lacks, "GET", "/v1/backup", "").WantStatus(t, 503)
}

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
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains/shop/consumers", `{"consumers":[{"id":"kim","sha256":["`+e2e.KeyDigest(shopKey)+`"]}]}`).WantStatus(t, 200)
}

// callShop sends n requests to the nodes in turn, and expects the given status for each.
func callShop(t *testing.T, c *nodetest.Cluster, n int, query string, status int) {
	t.Helper()
	for i := range n {
		req, _ := http.NewRequest("GET", "http://"+c.Nodes[i%len(c.Nodes)].ProxyAddr()+"/shop/x"+query, nil)
		req.Header.Set("X-Api-Key", shopKey)
		r, err := e2e.Send(e2e.Client, req)
		if err != nil {
			t.Fatal(err)
		}
		r.WantStatus(t, status)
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
		poll.Until(t, fmt.Sprint("the window of ", seconds, " s is recorded"), func() error {
			sums, _ = c.Nodes[0].Store().UsageSum(usage.Query{Owner: "shop", Window: usage.Window{ResetSeconds: seconds}}, usage.GroupNone, time.UTC)
			return poll.Above(len(sums.Groups), 0)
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

	// The period needs an explicit end, because the month may not have begun yet in New York.
	now := time.Now().UTC()
	end := time.Date(now.Year(), now.Month()+2, 1, 0, 0, 0, 0, time.UTC).Format(time.DateOnly)
	query := "/v1/usage?domain=shop&from=" + now.Format("2006-01") + "-01&to=" + end
	ask := func(more string) (units int64, codes string) {
		var u adminapi.Usage
		r := e2e.Admin(t, c.Nodes[0], "GET", query+more, "")
		r.WantStatus(t, 200)
		r.Into(t, &u)
		for _, w := range u.Warnings {
			codes += w.Code
		}
		return u.Units, codes
	}
	if _, codes := ask("&timeZone=America/New_York"); codes != adminapi.UsageMisaligned {
		t.Errorf("in another time zone, before any record: warnings %q", codes)
	}
	for _, plan := range []string{"free", "team"} {
		e2e.Admin(t, c.Nodes[0], "PUT", "/v1/domains/shop/consumers/kim", `{"plan":"`+plan+`"}`).WantStatus(t, 200)
		callShop(t, c, 2, "?q=1", 200)
	}
	c.Deploy(shop("")) // the window ends with its meter
	poll.Until(t, "the window is recorded", func() error {
		units, codes := ask("")
		if units != 4 && codes != adminapi.UsagePending {
			t.Fatalf("%d of 4 units with the warnings %q", units, codes)
		}
		return poll.Equal(codes, "")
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
	poll.Until(t, "the move is complete", func() error {
		e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains/shop/move", `{"to":"partners"}`).WantStatus(t, 200)
		return poll.That(!c.Nodes[1].Store().Moving("shop", "partners"))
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
	poll.Until(t, "the move is complete", func() error {
		e2e.AdminAtOnce(t, c.Nodes[1], "POST", "/v1/domains/shop/move", `{"to":"partners"}`)
		return errors.Join(
			poll.That(!c.Nodes[1].Store().Moving("shop", "partners")),
			poll.AtLeast(usedByKim(c.Nodes[1], "partners"), 30),
		)
	})
}

// TestUsageWebhook fails a third of the deliveries and stops the leader. Each record must arrive at least once
// with a stable ID, and match the admin API's sums.
func TestUsageWebhook(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	got := map[string]adminapi.UsageEvent{}
	asked := 0
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		asked++
		if asked%3 == 1 {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		var list []adminapi.UsageEvent
		if err := json.NewDecoder(r.Body).Decode(&list); err != nil || r.Header.Get("Content-Type") != "application/cloudevents-batch+json" {
			t.Errorf("%v, %v", r.Header, err)
		}
		for _, e := range list {
			if known, ok := got[e.ID]; ok && !reflect.DeepEqual(known, e) {
				t.Errorf("%+v comes again as %+v", known, e)
			}
			got[e.ID] = e
		}
	}))
	defer hook.Close()
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.UsageWebhook = hook.URL })
	c.Raised()
	const meter = `,"USAGE_QUOTA":{"usageQuotaBeans":[{"meter":true,"period":{"unit":"month","timeZone":"UTC"},"by":"consumer"}],"order":"afterAuthentication"}`
	want := map[string]int64{}
	round := func(n int) {
		c.Deploy(metered(meter))
		for i := range 4 {
			who := fmt.Sprint("c", i)
			if r := e2e.Admin(t, c.Leader(), "PUT", "/v1/domains/d/consumers/"+who, `{"name":"Customer"}`); r.Status >= 300 {
				t.Fatal(r)
			}
			for range n {
				if v, err := c.Leader().Cluster().Take(&quota.Request{Owner: "d", Stage: quota.AfterAuth, Caller: e2e.Consumer(who)}); err != nil || !v.Admitted {
					t.Fatal(v, err)
				}
				want[who]++
			}
		}
		c.Deploy(metered("")) // removing the limit ends its windows
	}
	arrived := func() error {
		mu.Lock()
		defer mu.Unlock()
		sums := map[string]int64{}
		for _, e := range got {
			sums[e.Subject] += e.Data.Units
		}
		return poll.Equal(fmt.Sprint(sums), fmt.Sprint(want))
	}
	round(3)
	poll.Until(t, "the receiver has all records", arrived)
	leader := c.Leader()
	leader.Stop()
	poll.Until(t, "another node leads", func() error { return poll.That(c.Leader() != leader) })
	round(5)
	poll.Until(t, "the receiver has the records of the next leader", arrived)

	month := time.Now().UTC().Format("2006-01")
	r := e2e.Admin(t, c.Leader(), "GET", "/v1/usage?domain=d&by=consumer&month="+month, "")
	var u adminapi.Usage
	if err := json.Unmarshal([]byte(r.Body), &u); err != nil {
		t.Fatal(err, r)
	}
	keys := []string{}
	for _, g := range u.Groups {
		keys = append(keys, g.Key)
		if g.Units != want[g.Key] || g.Name != "Customer" {
			t.Errorf("%+v, want %d units", g, want[g.Key])
		}
	}
	if !slices.Equal(keys, []string{"c0", "c1", "c2", "c3"}) || u.Units != 32 {
		t.Errorf("%+v", u)
	}
	if r := e2e.Admin(t, c.Leader(), "GET", "/v1/usage?domain=nobody", ""); r.Status != 404 {
		t.Errorf("usage of an API that never existed: %v", r)
	}
}
