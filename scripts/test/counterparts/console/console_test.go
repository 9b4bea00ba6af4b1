package console

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// shop returns an API whose quota admits limit requests.
func shop(body string, limit int) string {
	return fmt.Sprintf(`{"swagger":"2.0","info":{"title":"Shop","version":"1"},"basePath":"/shop","schemes":["http"],
		"paths":{"/orders/{id}":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":%q}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},
		"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":3600}]}}}}`, body, limit)
}

// signed is an API that requires signatures.
const signed = `{"swagger":"2.0","info":{"title":"Signed","version":"1"},"basePath":"/signed","schemes":["http"],
	"paths":{"/x":{"get":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},
	"HMAC":{"secretKey":"0123456789abcdef","clockSkew":300}}}}`

func host(url string) string { return strings.TrimPrefix(url, "http://") }

// steady keeps leadership stable on a busy machine. Without a leader, /readyz returns 503, which the browser
// logs.
func steady(cfg *nodetest.Config) { cfg.ElectionTimeout = 3 * time.Second }

// calls sends n requests to a path, rotating through the nodes, and counts the statuses.
func calls(t *testing.T, c *nodetest.Cluster, path string, n int) map[int]int {
	t.Helper()
	statuses := map[int]int{}
	for i := range n {
		resp, err := http.Get("http://" + c.Nodes[i%len(c.Nodes)].ProxyAddr() + path)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		statuses[resp.StatusCode]++
	}
	return statuses
}

// TestBackendDown checks that the overview shows which API's backend is down and since when, and that the API's
// page leads to the failing endpoint and the error code that clients get.
func TestBackendDown(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 3, steady)
	base := c.Nodes[0].AdminURL()
	b.goes(base + "/console/")
	b.sees("There are no APIs yet.")
	c.Deploy(shop("fine", 1000))
	gone := "http://" + nodetest.FreeAddr(t)
	c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"Payments","version":"1"},"basePath":"/payments","schemes":["http"],
		"paths":{"/pay":{"get":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}}}}`, gone))
	calls(t, c, "/shop/orders/7", 30)
	if got := calls(t, c, "/payments/pay", 30); got[502] != 30 {
		t.Fatalf("%v, want 502", got)
	}
	b.sees("1 of 2 APIs has a problem.")
	b.sees("Backend " + host(gone) + " is down")
	b.sees("100% of requests fail with 5xx")
	b.press("payments")
	b.sees("Backends")
	b.sees("for n1, n2, n3")
	b.each("backend-health")
	b.press("Statistics")
	b.sees("50200: backend unreachable")
	b.sees("GET /pay")
	b.each("backend-down")
	b.sound(host(base))
}

// TestRaiseQuota creates a consumer with an API key, exhausts its quota, and raises it.
func TestRaiseQuota(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 3, steady)
	c.Deploy(`{"swagger":"2.0","info":{"title":"Members","version":"1"},"basePath":"/members","schemes":["http"],
		"paths":{"/me":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"me"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"API_KEY":{},
		"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":5,"resetTimeSeconds":86400,"by":"consumer","plans":{"pro":10}}]}}}}`)
	base := c.Nodes[0].AdminURL()
	b.goes(base + "/console/#/domains/members/consumers")
	b.expected = []string{"404 (Not Found)"} // the ID does not exist yet
	b.sees("This API has no consumers.")
	b.each("consumers-empty")
	b.enter("ID", "kim")
	b.enter("Name", "Kim's app")
	b.tabTo("Plan")
	b.run(chromedp.KeyEvent("p"))
	b.press("Create")
	b.sees("kim was created. Next, create an API key for it.")
	b.sees("The customer has no API key.")
	b.press("Create a key")
	b.sees("New API key")
	key := eval[string](b, `document.querySelector("dialog textarea").value`)
	if !strings.HasPrefix(key, "tg_") || strings.Contains(eval[string](b, "location.href + JSON.stringify(sessionStorage)"), key) {
		t.Errorf("the key is %q, or is stored somewhere", key)
	}
	b.press("Copy")
	b.sees("Cop") // or instructions for copying by hand
	b.each("new-key")
	eval[any](b, "history.back()")
	poll.Until(t, "the new key leaves the screen when the user goes back", func() error {
		return poll.That(eval[bool](b, `document.querySelector("dialog") === null`))
	})
	b.sees("Kim's app")
	b.sees("New consumer")
	b.each("consumers")
	call := func(n int) (admitted int) {
		for range n {
			r, _ := http.NewRequest(http.MethodGet, "http://"+c.Nodes[1].ProxyAddr()+"/members/me", nil)
			r.Header.Set("X-Api-Key", key)
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode == 200 {
				admitted++
			}
		}
		return admitted
	}
	if got := call(12); got != 10 {
		t.Errorf("%d of 12 admitted, want the 10 of the plan", got)
	}
	b.press("Overview")
	b.sees("at the limit")
	b.sees("1 API is healthy.")
	b.press("100% of 10 in 1 day")
	b.sees("Top callers")
	b.each("quota-callers")
	b.press("kim")
	b.sees("The limit of 10 requests per 24 hours is used up.")
	b.press("Raise kim")
	b.sees("Raise this quota?")
	b.enter("Additional requests", "5") // instead of the suggested 10
	b.press("Raise it")
	b.sees("10 of 15")
	if got := call(7); got != 5 {
		t.Errorf("%d more admitted, want 5", got)
	}
	b.press("Delete the customer")
	b.sees("Its API keys will stop working.")
	b.press("Delete it")
	b.sees("kim was deleted.")
	if got := call(1); got != 0 {
		t.Error("the key of a removed consumer works")
	}
	b.sound(host(base))
}

// TestPublish checks that a changed document is deployed and rolled back after reviewing a diff, and that the
// audit log shows who did it.
func TestPublish(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 1)
	c.Deploy(shop("old", 20))
	serves := func(want string) {
		t.Helper()
		resp, err := http.Get("http://" + c.Nodes[0].ProxyAddr() + "/shop/orders/7")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); string(body) != want {
			t.Errorf("%q is served, want %q", body, want)
		}
	}
	base := c.Nodes[0].AdminURL()
	b.goes(base + "/console/#/domains/shop/import")
	b.sees("Import options")
	b.each("import")
	b.expected = []string{"422 (Unprocessable Content)", "422 (Unprocessable Entity)"}
	b.drop("shop.yaml", "swagger: '2.0'\ninfo: {title: Shop, version: 1}\nbasePath: /shop\npaths:\n  /orders/{id:\n    get: {}\nx-toastcloud-apigw:\n  plugins:\n    HTTP_PROXY:\n      url: nowhere\n")
	b.sees("Nothing was saved")
	b.sees("10        url: nowhere")
	b.each("import-refused")
	b.enter("Note", "a new answer")
	b.drop("shop.json", shop("new", 20))
	b.sees("shop: revision 2 is the draft.")
	b.sees("Live revision 1 and draft revision 2")
	b.sees("+ new")
	b.each("diff")
	b.press("Deploy the draft")
	b.sees("Make revision 2 live?")
	b.sees("− old")
	serves("old")
	b.each("publish")
	b.press("Make it live")
	b.sees("Revision 2 is live.")
	serves("new")
	b.press("History")
	b.sees("a new answer")
	b.press("Compare revision 1")
	b.sees("Live revision 2 and revision 1")
	b.each("history")
	b.press("Make revision 1 live")
	b.sees("It will replace revision 2")
	b.sees("+ old")
	b.press("Roll back")
	b.sees("Revision 1 is live again.")
	serves("old")
	b.press("Audit")
	b.sees("rolled back")
	b.each("audit")
	b.sound(host(base))
}

// TestRemovedQuota checks that the page warns about a quota that a document would remove, both before saving
// and before deploying.
func TestRemovedQuota(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 1)
	c.Deploy(shop("old", 20))
	b.goes(c.Nodes[0].AdminURL() + "/console/#/domains/shop/import")
	b.sees("Import options")
	const named = "revision 1 has a quota of 20 requests"
	b.drop("shop.yaml", "swagger: '2.0'\ninfo: {title: Shop, version: 1}\nbasePath: /shop\npaths:\n  /orders/{id}: {get: {}}\n"+
		"x-toastcloud-apigw: {plugins: {HTTP_PROXY: {url: 'http://127.0.0.1:9'}}}\n")
	b.sees(named)
	b.press("Save the draft")
	b.sees("shop: revision 2 is the draft.")
	b.press("Deploy the draft")
	b.sees("Make revision 2 live?")
	b.sees(named)
	b.sound(host(c.Nodes[0].AdminURL()))
}

// TestConsole exercises the remaining pages by keyboard: endpoints, exhausting and resetting a quota on three
// nodes, explaining a pasted request, and a failover.
func TestConsole(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 3, steady)
	base := c.Nodes[0].AdminURL()
	c.Deploy(shop("x", 20))
	b.goes(base + "/console/")
	b.press("APIs")
	b.sees("1 API")
	b.each("domains")
	b.press("shop")
	b.sees("There were no requests in this period.")
	b.press("Routes")
	b.sees("/orders/{id}")
	b.each("endpoints")
	b.press("Quotas")
	b.sees("0 of 20")
	if got := calls(t, c, "/shop/orders/7", 30); got[200] != 20 || got[403] != 10 {
		t.Errorf("%v, want 20 admitted of 30", got)
	}
	b.sees("20 of 20")
	b.sees("exhausted")
	b.sees("1 hour")
	b.each("quotas")
	b.press("Reset all requests")
	b.sees("Reset this quota?")
	b.press("Reset it")
	b.sees("The quota was reset.")
	b.sees("0 of 20")
	if got := calls(t, c, "/shop/orders/7", 3); got[200] != 3 {
		t.Errorf("after the reset: %v", got)
	}

	b.press("APIs")
	b.sees("Import an API")
	b.press("Import an API")
	b.press("Import options")
	b.enter("Public URLs", "https://signed.example/v1")
	b.drop("signed.json", signed)
	b.sees("signed.example-v1: revision 1 is the draft.")
	b.press("Deploy the draft")
	b.press("Make it live")
	b.sees("Revision 1 is live.")
	b.press("Explain")
	b.sees("Paste a curl command")
	b.enter("Paste a curl command", `curl -sS 'https://signed.example/v1/x?a=b' \
		-H "Authorization: hmac nonsense" -H 'X-TC-Timestamp: 2016-07-23T12:20:02+09:00'`)
	b.press("Explain")
	b.sees("The gateway responds with 401, 20001")
	b.sees("matched by https://signed.example/v1")
	b.sees("HMAC signature missing or invalid")
	b.each("explain")
	if address := eval[string](b, "location.hash"); !strings.Contains(address, "signed") || strings.Contains(address, "nonsense") {
		t.Errorf("the address %s must have the URL, and no header", address)
	}

	b.press("Cluster")
	b.sees("leader")
	b.sees("healthy")
	b.each("cluster")
	for c.Leader() == c.Nodes[0] { // the node that serves this console; on a busy machine leadership may stay or come back
		b.press("Make n2 leader")
		b.sees("leader") // either success or the reason for failure
	}
	leader := c.Leader()
	b.expected = []string{"503 (Service Unavailable)"} // from /readyz, while there is no leader
	leader.Kill()
	b.sees(leader.ID + " is unreachable.")
	b.each("failover")
	leader.Start()
	leader.WaitReady()
	b.sound(host(base))
}

// TestCurl checks the parsing of curl commands as users paste them.
func TestCurl(t *testing.T) {
	b, url := newFake().open(t)
	b.goes(url + "/console/#/explain")
	b.sees("Explain")
	for _, c := range []struct{ command, want string }{
		{`curl http://a/x`, `GET http://a/x`},
		{`$ curl -XDELETE "http://a/x y\"z"`, `DELETE http://a/x y"z`},
		{`/usr/bin/curl -sS --request PUT --url=http://a/x -o /dev/null`, `PUT http://a/x`},
		{"curl 'http://a/x' \\\n  -H 'X-A: 1' \\\r\n  --header \"X-B:  it's\" --compressed", `GET http://a/x X-A=1 X-B=it's`},
		{`curl http://a/x -d a=1 --data-raw b=2`, `POST http://a/x Content-Type=application/x-www-form-urlencoded`},
		{`curl -G http://a/x?c=3 -d a=1 -d b=2`, `GET http://a/x?c=3&a=1&b=2`},
		{`curl http://a/x --json '{"a":1}'`, `POST http://a/x Content-Type=application/json Accept=application/json`},
		{`curl -I -u kim:é http://a/x`, `HEAD http://a/x Authorization=Basic a2ltOsOp`},
		{`curl --data-raw $'it\'s \u0041' -H 'Empty;' -H 'Gone:' http://a/`, `POST http://a/ Content-Type=application/x-www-form-urlencoded`},
		{`curl -b a=1 -A me http://a/`, `GET http://a/ Cookie=a=1 User-Agent=me`},
		{`wget http://a/`, `The command does not begin with curl.`},
		{`curl 'http://a/`, `The command is missing a closing '.`},
		{`curl -s`, `The command has no URL.`},
		{`curl http://a/ -H`, `-H has no value.`},
		{``, `The command does not begin with curl.`},
	} {
		got := eval[string](b, fmt.Sprintf(`import("/console/curl.js").then(({ curl }) => {
			const r = curl(%q);
			return [r.method, r.url, ...r.headers.map((h) => h.join("="))].join(" ");
		}).catch((error) => error.message)`, c.command))
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.command, got, c.want)
		}
	}
}

// TestExcerpt checks which lines of a YAML or JSON document a path refers to.
func TestExcerpt(t *testing.T) {
	b, url := newFake().open(t)
	b.goes(url + "/console/#/explain")
	b.sees("Explain")
	const yaml = `# an API
swagger: "2.0"
paths:
  /get:
    post: {}
  '/x':
    get:
      parameters:
      - name: a

        in: query
      -
        name: b
      - name: c
    post: {}
get: 1`
	const pretty = `{
  "paths": {
    "/x": {
      "get": {
        "tags": [
          "a",
          "b"
        ],
        "list": [
          {
            "name": 1
          },
          {
            "name": 2
          }
        ]
      }
    }
  },
  "get": 1
}`
	for _, c := range []struct {
		document, path string
		want           int
	}{
		{yaml, "$.swagger", 2}, {yaml, "$.get", 16}, {yaml, "$.paths['/x'].get", 7}, {yaml, "$.paths['/x'].post", 15},
		{yaml, "$.paths['/x'].get.parameters[0]", 9}, {yaml, "$.paths['/x'].get.parameters[0].in", 11}, {yaml, "$.paths['/x'].get.parameters[2].name", 14},
		{yaml, "$.paths['/x'].put.a", 6}, {yaml, "$.nothing", 0}, {yaml, "$", 0},
		{pretty, "$.get", 20}, {pretty, "$.paths['/x'].get.tags[1]", 7}, {pretty, "$.paths['/x'].get.list[1].name", 14},
		{`{"a":{"b":[1,2]}}`, "$.a.b[1]", 5}, {"", "$.a", 0}, {"no document", "$.a[7]", 0},
	} {
		if got := eval[int](b, fmt.Sprintf(`import("/console/excerpt.js").then(({ find, readable }) => find(readable(%q), %q) + 1)`, c.document, c.path)); got != c.want {
			t.Errorf("%s is at line %d, want %d", c.path, got, c.want)
		}
	}
}

// TestImportAsks checks that another API's document cannot replace an API, and nothing is deployed, until the
// user has confirmed the diff.
func TestImportAsks(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 1)
	c.Deploy(shop("theirs", 20))
	serves := func() string {
		resp, err := http.Get("http://" + c.Nodes[0].ProxyAddr() + "/shop/orders/7")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return string(body)
	}
	b.expected = []string{"409 (Conflict)"}
	b.goes(c.Nodes[0].AdminURL() + "/console/#/domains")
	b.sees("APIs")
	mine := strings.Replace(shop("mine", 20), `"Shop"`, `"Shoes"`, 1)
	b.press("Import an API")
	b.tabTo("Deploy immediately")
	b.run(chromedp.KeyEvent(" "))
	for _, response := range []string{"Cancel", "Make it live"} {
		b.drop("shoes.json", mine)
		b.sees("Replace the API shop?")
		b.sees(`API "shop" has the title "Shop", but the document has the title "Shoes".`)
		b.sees("+ mine")
		if got := serves(); got != "theirs" {
			t.Fatalf("before the response, %q is served", got)
		}
		b.press(response)
		if response == "Cancel" {
			b.sees("Nothing was changed.")
		}
	}
	b.sees("shop: revision 2 is live.")
	if got := serves(); got != "mine" {
		t.Errorf("%q is served", got)
	}
	b.sound(host(c.Nodes[0].AdminURL()))
}

// TestSignIn checks that with tokens enabled, the console asks for one, keeps it out of the URL, and offers
// only what its role allows.
func TestSignIn(t *testing.T) {
	b := open(t)
	const reads, changes = "read-read-read-read-read-read-read", "admi-admi-admi-admi-admi-admi-admi"
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte("read kim "+reads+"\nadmin lee "+changes+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AdminTokenFile = tokens })
	base := c.Nodes[0].AdminURL()
	b.expected = []string{"401 (Unauthorized)"}
	b.goes(base + "/console/#/cluster")
	b.sees("Sign in")
	b.each("signin")
	b.enter("Token", "wrong")
	b.run(pressEnter)
	b.sees("unknown token")
	b.enter("Token", reads)
	b.run(pressEnter)
	b.sees("kim, read")
	b.sees("healthy")
	if text := b.text(); strings.Contains(text, "Remove") || strings.Contains(text, "Make") {
		t.Errorf("a reader is offered what an administrator may:\n%s", text)
	}
	b.press("Sign out")
	b.sees("Enter a token from")
	b.enter("Token", changes)
	b.run(pressEnter)
	b.sees("lee, admin")
	b.sees("Remove")
	if url := eval[string](b, "location.href"); strings.Contains(url, changes) {
		t.Errorf("the token is in the address: %s", url)
	}
	if err := os.WriteFile(tokens, []byte("read kim "+reads+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	b.sees("Sign in") // at the next poll, because the token is no longer valid
	b.sound(host(base))
}

var pressEnter = chromedp.KeyEvent(kb.Enter)
