package node_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
)

// nativeAPI returns a native file with one API that responds with its name. more holds further keys.
func nativeAPI(name, more string) string {
	return `{"apis":{"` + name + `":{"backend":"http://127.0.0.1:9","respond":{"body":"` + name + `"}` + more + `}}}`
}

var toastNames = regexp.MustCompile(`toastcloud|[A-Z]{3,}_[A-Z]{3,}|usageQuota|resetTime|publicUrls"?:? |\b(domain|endpoint|plugin)('s|s)?[ .,;]`)

// saysNatively checks that a response has the given status and texts, and no TOAST names.
func (r reply) saysNatively(t *testing.T, status int, texts ...string) {
	t.Helper()
	r.is(t, status)
	for _, text := range texts {
		if !strings.Contains(r.body, text) {
			t.Errorf("%q is missing in %v", text, r)
		}
	}
	if name := toastNames.FindString(regexp.MustCompile(`"plugins":\[.*?\]`).ReplaceAllString(r.body, "")); name != "" {
		t.Errorf("the TOAST name %q is in %v", name, r)
	}
}

func TestNativeAdmin(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(t *testing.T, document string) reply {
		return api(t, n, "POST", "/v1/domains?deploy=true", document)
	}

	t.Run("URLs", func(t *testing.T) {
		deploy(t, nativeAPI("shop", "")).is(t, 200)
		deploy(t, nativeAPI("web", `,"urls":"/shop/admin"`)).saysNatively(t, 409, `begins with the name of the API \"shop\"`)
		api(t, n, "POST", "/v1/domains", nativeAPI("web", `,"urls":"/shop/admin"`)).saysNatively(t, 200, "cannot be deployed yet")
		deploy(t, nativeAPI("web", `,"urls":["/","/v1/a"]`)).saysNatively(t, 200, `"publicUrls":["/","/v1/a"]`)
		deploy(t, keyed("v1")).is(t, 409)
		deploy(t, nativeAPI("other", `,"urls":"/"`)).saysNatively(t, 409, `/ is already a URL of the API \"web\"`)
		deploy(t, nativeAPI("shop", `,"urls":"/store"`)).saysNatively(t, 200, "does not have /shop,")
		file := backup(t, n)
		api(t, n, "DELETE", "/v1/domains/web?confirm=web", "").is(t, 200)
		restore(t, n, file, "?confirm=true").is(t, 200)
		for path, want := range map[string]string{"/store/a": "shop", "/shop/a": "web", "/": "web"} {
			if r := with(t, n, path); r.body != want {
				t.Errorf("%s: got %v, want %s", path, r, want)
			}
		}
		deploy(t, keyed("v1")).is(t, 409)
		api(t, n, "POST", "/v1/domains/web/clone", `{"key":"copy"}`).is(t, 200)
		api(t, n, "POST", "/v1/domains/copy/deploy", "").saysNatively(t, 200)
		api(t, n, "POST", "/v1/domains/web/clone", `{"key":"copy"}`).saysNatively(t, 409)
	})

	t.Run("lost settings", func(t *testing.T) {
		deploy(t, nativeAPI("bank", `,"auth":"apiKey","denyIps":"192.0.2.1","limits":"100/m","requestHeaders":{"A":"b"},
			"routes":{"GET /a":{"limits":"2/day","responseHeaders":{"C":"d"}},"/admin/**":{"serve":false}}`)).is(t, 200)
		api(t, n, "POST", "/v1/domains", nativeAPI("bank", `,"title":"Other"`)).saysNatively(t, 409, "--replace")
		r := deploy(t, nativeAPI("bank", `,"requestHeaders":{"A":"b"}`))
		r.saysNatively(t, 200, `"$.apis.bank.auth.apiKey"`, "revision 1 has denyIps", "does not serve /admin/**",
			"100 per minute, shared by all callers", `$.apis.bank.routes['GET /a'].limits`)
		if strings.Contains(r.body, "requestHeaders") {
			t.Errorf("a setting that the API still has is reported: %v", r)
		}
		api(t, n, "PUT", "/v1/domains/bank/consumers/kim", `{"plan":"pro"}`).saysNatively(t, 200, "auth: apiKey")
		deploy(t, `{"products":{"gold":{"apis":["bank"]}}}`).saysNatively(t, 200, "$.products.gold.apis[0]", "auth.apiKey")
		api(t, n, "POST", "/v1/domains/bank/deploy", `{"revision":1}`).saysNatively(t, 200)
		with(t, n, "/bank/a").is(t, 401)
	})

	t.Run("secrets", func(t *testing.T) {
		signed := func(secret string) string { return nativeAPI("signed", `,"auth":{"hmac":{"secretKey":"`+secret+`"}}`) }
		deploy(t, signed("hidden-0123456789")).is(t, 200)
		export := api(t, n, "GET", "/v1/domains/signed", "")
		api(t, n, "POST", "/v1/domains?dryRun=true&diff=true", export.body).saysNatively(t, 200, `"unchanged":true`)
		diff := api(t, n, "POST", "/v1/domains?dryRun=true&diff=true", signed("hidden-9876543210"))
		diff.saysNatively(t, 200, "$.apis.signed.auth.hmac.secretKey")
		if strings.Contains(export.body+diff.body, "hidden") {
			t.Errorf("a secret is shown in %v or %v", export, diff)
		}
	})

	t.Run("across formats", func(t *testing.T) {
		deploy(t, swagger("old", "old", "ok", `"HMAC":{"secretKey":"hidden-0123456789","clockSkew":300}`)).is(t, 200)
		r := api(t, n, "POST", "/v1/domains?deploy=true&dryRun=true&diff=true", nativeAPI("old", ""))
		r.saysNatively(t, 200, `"path":"$.apis.old.auth"`, `"path":"$.apis.old.errors`, "revision 1 has auth.hmac")
		if strings.Contains(r.body, "hidden") {
			t.Errorf("a secret is shown in %v", r)
		}
	})

	t.Run("explain", func(t *testing.T) {
		deploy(t, nativeAPI("docs", `,"allowIps":"192.0.2.7","auth":"apiKey","limits":"100/m","concurrency":2,"cors":"https://app.example",
			"rewrite":{"from":"/a","to":"/b"},"routes":{"/open/{id}":{"auth":"none","respond":"none"},"/old":{"serve":false}}`)).is(t, 200)
		explain := func(url string) reply {
			return api(t, n, "POST", "/v1/explain", `{"method":"PROPFIND","clientIp":"192.0.2.7","headers":{"Origin":"https://a.example","X-Api-Key":"k"},"url":"`+url+`"}`)
		}
		explain("/docs/open/7/").saysNatively(t, 200, `"native":true`, `"pattern":"/open/{id}"`, `"id":"7"`, `"key":"allowIps"`, `"key":"limits"`,
			`"key":"backend"`, "100 per minute, shared by all callers", "2 at a time")
		explain("/docs/a").saysNatively(t, 200, `"plugins":["API_KEY"],"key":"auth.apiKey"`)
		if r := explain("/docs/old"); !strings.Contains(r.body, `"closed":true`) || !strings.Contains(r.body, "40401") {
			t.Errorf("a closed route: %v", r)
		}
	})
}
