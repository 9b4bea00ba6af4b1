package admin

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// large is like swagger, with many more endpoints.
func large(key, title, body string) string {
	var more strings.Builder
	for i := range 600 {
		fmt.Fprintf(&more, `,"/items/{id%d}/{name:[a-z]+}/%d":{"get":{"summary":%q}}`, i, i, strings.Repeat("s", 100))
	}
	return strings.Replace(e2e.Swagger(key, title, body, ""), `}}}}}},`, `}}}}}`+more.String()+`},`, 1)
}

// TestBadInput checks that each invalid request gets the documented status, code and message at every node, and
// changes nothing.
func TestBadInput(t *testing.T) {
	t.Parallel()
	// An election would also change the state, so prevent one on a busy machine.
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.ElectionTimeout = 10 * time.Second })
	leader := c.Leader()
	var followers []*nodetest.Node
	for _, n := range c.Nodes {
		if n != leader {
			followers = append(followers, n)
		}
	}
	for _, doc := range []string{e2e.Swagger("live", "Live", "ok", e2e.QuotaPlugin("5", "3600")), e2e.Swagger("other", "Other", "ok", "")} {
		if r := e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", doc); r.Status != 200 {
			t.Fatal(r)
		}
	}
	if r := e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains", e2e.Swagger("draft", "Draft", "ok", "")); r.Status != 200 {
		t.Fatal(r)
	}
	strays := nodetest.Start(t, 0)
	fresh := strays.Add(func(cfg *nodetest.Config) { cfg.ID = "n9" })
	fresh.Start()
	twin := strays.Add(func(cfg *nodetest.Config) { cfg.ID = followers[0].ID })
	twin.Start()
	dead := nodetest.FreeAddr(t)
	join := func(n *nodetest.Node, id, clusterAddress string) string {
		return fmt.Sprintf(`{"id":%q,"clusterAddress":%q,"adminAddress":%q,"proxyAddress":%q}`, id, clusterAddress, n.AdminAddr(), n.ProxyAddr())
	}

	type bad struct {
		name, method, path, body string
		status                   int
		says                     string
	}
	cases := []bad{
		// Documents.
		{"not JSON", "POST", "/v1/domains", `{"swagger":"2.0",`, 400, "line 1"},
		{"no YAML", "POST", "/v1/domains", "swagger: ['2.0'\n", 400, "YAML"},
		{"nothing", "POST", "/v1/domains", "", 400, ""},
		{"an array", "POST", "/v1/domains", "[]", 422, "object"},
		{"no backend", "POST", "/v1/domains", strings.Replace(e2e.Swagger("live", "Live", "", e2e.QuotaPlugin("5", "60")), `"HTTP_PROXY":{"url":"http://127.0.0.1:1"},`, "", 1), 422, "HTTP_PROXY"},
		{"negative quota", "POST", "/v1/domains?deploy=true", e2e.Swagger("live", "Live", "", e2e.QuotaPlugin("-5", "60")), 422, "maxUsageQuota: "},
		{"quota of zero", "POST", "/v1/domains?deploy=true", e2e.Swagger("live", "Live", "", e2e.QuotaPlugin("0", "60")), 422, "maxUsageQuota: "},
		{"half a call", "POST", "/v1/domains", e2e.Swagger("live", "Live", "", e2e.QuotaPlugin("0.5", "60")), 422, "maxUsageQuota: "},
		{"quota in words", "POST", "/v1/domains", e2e.Swagger("live", "Live", "", e2e.QuotaPlugin(`"5"`, "60")), 422, "maxUsageQuota: "},
		{"quota over 10^12", "POST", "/v1/domains", e2e.Swagger("live", "Live", "", e2e.QuotaPlugin("1000000000001", "60")), 422, "maxUsageQuota: "},
		{"quota over 2^64", "POST", "/v1/domains", e2e.Swagger("live", "Live", "", e2e.QuotaPlugin("99999999999999999999999", "60")), 422, "maxUsageQuota: "},
		{"window of zero", "POST", "/v1/domains", e2e.Swagger("live", "Live", "", e2e.QuotaPlugin("5", "0")), 422, "resetTimeSeconds: "},
		{"negative window", "POST", "/v1/domains", e2e.Swagger("live", "Live", "", e2e.QuotaPlugin("5", "-1")), 422, "resetTimeSeconds: "},
		{"window over a year", "POST", "/v1/domains", e2e.Swagger("live", "Live", "", e2e.QuotaPlugin("5", "31536001")), 422, "resetTimeSeconds: "},
		{"unknown field of a plugin", "POST", "/v1/domains", strings.Replace(e2e.Swagger("live", "Live", "", ""), `"url"`, `"attempts":3,"url"`, 1), 422, "attempts: "},
		{"unknown plugin", "POST", "/v1/domains", e2e.Swagger("live", "Live", "", `"RATE_LIMIT":{}`), 422, "RATE_LIMIT: "},
		{"plugin in the wrong place", "POST", "/v1/domains", e2e.Swagger("live", "Live", "", `"MOCK":{"statusCode":200,"headers":{},"body":""}`), 422, "MOCK: "},
		{"key with a slash", "POST", "/v1/domains", e2e.Swagger("a/b", "A", "", ""), 422, "$.basePath: "},
		{"no key", "POST", "/v1/domains", e2e.Swagger("", "A", "", ""), 422, "$.basePath: "},
		{"key of dots", "POST", "/v1/domains", e2e.Swagger("..", "A", "", ""), 422, "$.basePath: "},
		{"key of 65", "POST", "/v1/domains", e2e.Swagger(strings.Repeat("k", 65), "A", "", ""), 422, "$.basePath: "},
		{"put with a key", "PUT", "/v1/domains/live?key=other", e2e.Swagger("other", "Other", "changed", ""), 422, "?key: "},
		{"another title", "POST", "/v1/domains", e2e.Swagger("live", "Other", "changed", ""), 409, "Other"},
		{"unknown parameter", "POST", "/v1/domains?dryrun=true", e2e.Swagger("live", "changed", "", ""), 422, "?dryrun: "},
		{"deploy of neither", "POST", "/v1/domains?deploy=yes", e2e.Swagger("live", "changed", "", ""), 422, "?deploy: "},
		// APIs.
		{"read what is not there", "GET", "/v1/domains/none", "", 404, "none"},
		{"read what is not deployed", "GET", "/v1/domains/draft?deployed=true", "", 404, "draft"},
		{"quota of what is not there", "GET", "/v1/domains/none/quota", "", 404, "none"},
		{"deploy what is not there", "POST", "/v1/domains/none/deploy", "", 404, "none"},
		{"key with a slash in the path", "GET", "/v1/domains/a%2Fb", "", 422, "a/b"},
		{"path of two segments", "GET", "/v1/domains/a/b", "", 404, "/v1/domains/a/b"},
		{"delete without a word", "DELETE", "/v1/domains/live", "", 422, "?confirm: "},
		{"delete with another", "DELETE", "/v1/domains/live?confirm=other", "", 422, "?confirm: "},
		{"delete what is not there", "DELETE", "/v1/domains/none?confirm=none", "", 404, "none"},
		{"clone to a taken key", "POST", "/v1/domains/live/clone", `{"key":"other","name":"x"}`, 409, ""},
		{"clone to a taken draft", "POST", "/v1/domains/live/clone", `{"key":"draft"}`, 409, ""},
		{"clone to itself", "POST", "/v1/domains/live/clone", `{"key":"live"}`, 409, ""},
		{"clone to a key with a slash", "POST", "/v1/domains/live/clone", `{"key":"a/b"}`, 422, "key: "},
		{"clone to nothing", "POST", "/v1/domains/live/clone", `{}`, 422, "$.key: "},
		{"clone what is not there", "POST", "/v1/domains/none/clone", `{"key":"new"}`, 404, "none"},
		{"clone, half an object", "POST", "/v1/domains/live/clone", `{"key":`, 400, "JSON"},
		{"clone, unknown field", "POST", "/v1/domains/live/clone", `{"key":"new","deploy":true}`, 422, "$.deploy: "},
		// Members.
		{"join of a member's ID", "POST", "/v1/cluster/join", join(twin, twin.Self().ID, twin.ClusterAddr()), 409, "already a member"},
		{"join at a member's address", "POST", "/v1/cluster/join", join(fresh, "n9", followers[1].ClusterAddr()), 409, followers[1].ID},
		{"join under another's name", "POST", "/v1/cluster/join", join(fresh, "n8", fresh.ClusterAddr()), 422, "n9, not n8"},
		{"join of nobody", "POST", "/v1/cluster/join", join(fresh, "n9", dead), 422, dead},
		{"join, port 0", "POST", "/v1/cluster/join", join(fresh, "n9", "127.0.0.1:0"), 422, "$.clusterAddress: "},
		{"join, everywhere", "POST", "/v1/cluster/join", join(fresh, "n9", "0.0.0.0:7001"), 422, "$.clusterAddress: "},
		{"join, a URL", "POST", "/v1/cluster/join", join(fresh, "n9", "http://x:1"), 422, "$.clusterAddress: "},
		{"join, bad ID", "POST", "/v1/cluster/join", join(fresh, "../n9", fresh.ClusterAddr()), 422, "$.id: "},
		{"join, nothing", "POST", "/v1/cluster/join", "{}", 422, "$.proxyAddress: "},
		{"join, a megabyte", "POST", "/v1/cluster/join", `{"id":"` + strings.Repeat("n", 1<<20) + `"}`, 413, "4096"},
		{"join by GET", "GET", "/v1/cluster/join", "", 405, "POST"},
		{"leave of nobody", "POST", "/v1/cluster/leave", `{"id":"n99"}`, 404, "n99"},
		{"leave of no name", "POST", "/v1/cluster/leave", `{}`, 422, "$.id: "},
		{"leave, a list", "POST", "/v1/cluster/leave", `["n1"]`, 422, "object"},
		{"transfer to nobody", "POST", "/v1/cluster/transfer", `{"id":"n99"}`, 404, "n99"},
		{"transfer to no name", "POST", "/v1/cluster/transfer", `{"id":""}`, 422, "$.id: "},
		{"no such route", "POST", "/v1/cluster/recover", "", 404, "/v1/cluster/recover"},
	}
	c.Raised()
	before, digest := e2e.ClusterState(t, leader), c.Digest()
	for _, b := range cases {
		for _, n := range []*nodetest.Node{leader, followers[0]} {
			r := e2e.Admin(t, n, b.method, b.path, b.body)
			if r.Status != b.status || r.Code != b.status*100 || !r.Says(b.says) {
				t.Errorf("%s, at %s: %v; want %d, code %d, and %q said", b.name, n.ID, r, b.status, b.status*100, b.says)
			}
			if got := r.Header.Get("Content-Type"); got != "application/json;charset=UTF-8" {
				t.Errorf("%s: Content-Type %s", b.name, got)
			}
		}
		// Some changes can only be rejected by the state machine. They append a log entry, which changes the
		// digest. No others may.
		now := c.Digest()
		logged := b.status == 404 && (b.method == "DELETE" || strings.HasSuffix(b.path, "/deploy")) ||
			b.status == 409 && strings.HasSuffix(b.path, "/clone")
		if now != digest && !logged {
			t.Errorf("%s: the state changed", b.name)
		}
		digest = now
	}
	if after := e2e.ClusterState(t, leader); after != before {
		t.Errorf("rejected requests changed something:\nbefore\n%s\nafter\n%s", before, after)
	}
	for _, n := range c.Nodes {
		if got := e2e.ClusterState(t, n); got != before {
			t.Errorf("%s shows another picture:\n%s\nwant\n%s", n.ID, got, before)
		}
	}
	if c.Leader() != leader {
		t.Error("the leader changed")
	}
	// A node whose join was rejected can still join under its own name.
	if r := e2e.Admin(t, followers[1], "POST", "/v1/cluster/join", join(fresh, "n9", fresh.ClusterAddr())); r.Status != 200 {
		t.Errorf("join: %v", r)
	}
	fresh.WaitReady()
}

// TestAnyNode checks that a change through any node is visible at all others, and is already served by the node
// that responded.
func TestAnyNode(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	for i := range 12 {
		n := c.Nodes[i%3]
		body := strconv.Itoa(i)
		var saved struct {
			Key      string
			Revision uint64
			Deployed bool
			Warnings []any
		}
		e2e.Admin(t, n, "PUT", "/v1/domains/d?deploy=true", e2e.Swagger("d", "title "+body, body, "")).Into(t, &saved)
		if saved.Key != "d" || saved.Revision != uint64(i+1) || !saved.Deployed {
			t.Errorf("saved %+v, want revision %d", saved, i+1)
		}
		if r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/d/x", ""); r.Status != 200 || r.Body != body {
			t.Errorf("deploy %d through %s, which then serves %v", i, n.ID, r)
		}
		for _, other := range c.Nodes {
			if r := e2e.Admin(t, other, "GET", "/v1/domains/d", ""); r.Status != 200 || !strings.Contains(r.Body, `"title `+body+`"`) {
				t.Errorf("change %d through %s, then at %s: %v", i, n.ID, other.ID, r)
			}
		}
	}
	// The same holds with an API that is slow to replicate and build.
	for i := 12; i < 15; i++ {
		n, body := c.Nodes[i%3], strconv.Itoa(i)
		if r := e2e.Admin(t, n, "PUT", "/v1/domains/d?deploy=true", large("d", "title "+body, body)); r.Status != 200 {
			t.Fatal(r.Status, r.Message, r.Errors)
		}
		if r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/d/x", ""); r.Status != 200 || r.Body != body {
			t.Errorf("deploy %d through %s, which then serves %v", i, n.ID, r)
		}
		var seen sync.WaitGroup
		for _, other := range c.Nodes {
			seen.Go(func() { // immediately
				r, err := e2e.WithLeader(t, func() (e2e.Response, error) {
					return e2e.TryCall(e2e.Client, "GET", other.AdminAddr(), "/v1/domains", "")
				})
				if err != nil || r.Status != 200 || !strings.Contains(r.Body, `"title `+body+`"`) {
					t.Errorf("change %d through %s, then at %s: %v %v", i, n.ID, other.ID, r, err)
				}
			})
		}
		seen.Wait()
	}
	// No node serves a draft.
	if r := e2e.Admin(t, c.Nodes[1], "PUT", "/v1/domains/d", e2e.Swagger("d", "draft", "draft", "")); r.Status != 200 {
		t.Fatal(r)
	}
	for _, n := range c.Nodes {
		poll.Until(t, n.ID+" serves what is deployed", func() error {
			return poll.Equal(e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/d/x", "").Body, "14")
		})
		var list []struct {
			Name                            string
			DraftRevision, DeployedRevision uint64
		}
		e2e.Admin(t, n, "GET", "/v1/domains", "").Into(t, &list)
		if len(list) != 1 || list[0].Name != "draft" || list[0].DraftRevision != 16 || list[0].DeployedRevision != 15 {
			t.Errorf("%s lists %+v", n.ID, list)
		}
	}
	// A dry run changes nothing. A clone, a deploy and a delete work through any node.
	before := e2e.ClusterState(t, c.Nodes[0])
	if r := e2e.Admin(t, c.Nodes[2], "POST", "/v1/domains?dryRun=true&deploy=true", e2e.Swagger("new", "New", "", "")); r.Status != 200 || !strings.Contains(r.Body, `"revision":0`) {
		t.Errorf("dry run: %v", r)
	}
	if after := e2e.ClusterState(t, c.Nodes[0]); after != before {
		t.Errorf("the dry run changed something:\n%s\nwas\n%s", after, before)
	}
	if r := e2e.Admin(t, c.Nodes[2], "POST", "/v1/domains/d/clone", `{"key":"copy","name":"Copy"}`); r.Status != 200 {
		t.Fatal(r)
	}
	if r := e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains/copy/deploy", ""); r.Status != 200 {
		t.Fatal(r)
	}
	if r := e2e.Call(t, e2e.Client, "GET", c.Nodes[1].ProxyAddr(), "/copy/x", ""); r.Status != 200 || r.Body != "draft" {
		t.Errorf("the clone serves %v", r)
	}
	if r := e2e.Admin(t, c.Nodes[0], "DELETE", "/v1/domains/d?confirm=d", ""); r.Status != 200 || r.Body != `{"key":"d","deleted":true}` {
		t.Fatal(r)
	}
	for _, n := range c.Nodes {
		if r := e2e.Admin(t, n, "GET", "/v1/domains/d", ""); r.Status != 404 || r.Code != 40400 {
			t.Errorf("deleted, %s shows %v", n.ID, r)
		}
		poll.Until(t, n.ID+" does not serve what is deleted", func() error {
			r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/d/x", "")
			return poll.That(r.Status == 404 && r.Code == 40400, r)
		})
	}
	c.Digest()
}

// limit is one quota as the admin API shows it.
type limit struct {
	Endpoint                              *string
	MaxUsageQuota, ResetTimeSeconds, Used uint64
	WindowEndsAt                          *time.Time
}

func readOut(t *testing.T, n *nodetest.Node, key string) []limit {
	t.Helper()
	var out struct{ Conditions []limit }
	e2e.Admin(t, n, "GET", "/v1/domains/"+key+"/quota", "").Into(t, &out)
	return out.Conditions
}

// TestQuotaExceeded checks that every node returns the exact 20004 response with Retry-After once a quota is
// exhausted. All nodes report the same usage, and a redeploy doesn't reset it.
func TestQuotaExceeded(t *testing.T) {
	t.Parallel()
	const limit, seconds = 10, 3600
	c := nodetest.Start(t, 3)
	doc := fmt.Sprintf(`{"swagger":"2.0","info":{"title":"d","version":"1"},"basePath":"/d","schemes":["http"],
		"paths":{
			"/a":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"a"}}}}},
			"/b/**":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"b"},
				"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":3,"resetTimeSeconds":%d}]}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},
			"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":%d}]}}}}`, seconds, limit, seconds)
	if r := e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains?deploy=true", doc); r.Status != 200 {
		t.Fatal(r)
	}
	for _, n := range c.Nodes {
		poll.Until(t, n.ID+" serves the API", func() error {
			return poll.Equal(e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/d/none", "").Code, 40401) // uses no quota
		})
		if got := readOut(t, n, "d"); len(got) != 2 || got[0].Used != 0 || got[0].WindowEndsAt != nil || got[1].Used != 0 {
			t.Errorf("before any request, %s reads %+v", n.ID, got)
		}
	}
	begin := time.Now()
	rest := func() int { return seconds - 1 - int(time.Since(begin).Seconds()) } // a lower bound, since the window started after begin
	refused := func(n *nodetest.Node, path string) {
		t.Helper()
		r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), path, "")
		if want := `{"header":{"resultCode":20004,"resultMessage":"20004 Usage quota exceeded","isSuccessful":false}}`; r.Status != 403 || r.Body != want {
			t.Errorf("%s responds to %s with %v, want 403 %s", n.ID, path, r, want)
		}
		if got := r.Header.Get("Content-Type"); got != "application/json;charset=UTF-8" {
			t.Errorf("%s: Content-Type %q", n.ID, got)
		}
		if after, err := strconv.Atoi(r.Header.Get("Retry-After")); err != nil || after < rest() || after > seconds {
			t.Errorf("%s: Retry-After %q, the window has %d s or a little less", n.ID, r.Header.Get("Retry-After"), seconds)
		}
	}
	admitted := func(n *nodetest.Node, path string) {
		t.Helper()
		if r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), path, ""); r.Status != 200 {
			t.Errorf("%s responds to %s with %v, want 200", n.ID, path, r)
		}
	}
	// Each request counts against both limits.
	for i := range 3 {
		admitted(c.Nodes[i], "/d/b/"+strconv.Itoa(i))
	}
	for _, n := range c.Nodes {
		refused(n, "/d/b/c/d")
	}
	// Rejected requests also count against the API's limit, which is now at 6 of 10.
	for i := range limit - 6 {
		admitted(c.Nodes[i%3], "/d/a")
	}
	for _, n := range c.Nodes {
		refused(n, "/d/a")
		refused(n, "/d/b")
	}
	pattern := "GET /b/**"
	first := readOut(t, c.Nodes[0], "d")
	if len(first) != 2 || first[0].Endpoint != nil || first[0].MaxUsageQuota != limit || first[0].Used != limit ||
		first[1].Endpoint == nil || *first[1].Endpoint != pattern || first[1].MaxUsageQuota != 3 || first[1].Used != 3 {
		t.Errorf("the read-out is %+v", first)
	}
	for _, limit := range first {
		if limit.WindowEndsAt == nil || time.Until(*limit.WindowEndsAt) > seconds*time.Second || time.Until(*limit.WindowEndsAt) < time.Duration(rest())*time.Second {
			t.Errorf("the window ends at %v", limit.WindowEndsAt)
		}
	}
	for _, n := range c.Nodes[1:] {
		if got := readOut(t, n, "d"); !reflect.DeepEqual(got, first) {
			t.Errorf("%s reads %+v, %s %+v", n.ID, got, c.Nodes[0].ID, first)
		}
	}
	// A quota stays exhausted after a redeploy, even with a different limit.
	c.Raised()
	e2e.Admin(t, c.Nodes[2], "PUT", "/v1/domains/d?deploy=true", doc).WantStatus(t, 200)
	for _, n := range c.Nodes {
		refused(n, "/d/a")
	}
	e2e.Admin(t, c.Nodes[2], "PUT", "/v1/domains/d?deploy=true", strings.Replace(doc, `"maxUsageQuota":10`, `"maxUsageQuota":1000`, 1)).WantStatus(t, 200)
	for _, n := range c.Nodes {
		admitted(n, "/d/a")
		refused(n, "/d/b")
	}
	c.Digest()
}
