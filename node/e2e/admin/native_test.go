package admin

import (
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
)

func TestNativeAdmin(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(t *testing.T, document string) e2e.Response {
		return e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", document)
	}

	t.Run("URLs", func(t *testing.T) {
		deploy(t, e2e.NativeAPI("shop", "")).WantStatus(t, 200)
		deploy(t, e2e.NativeAPI("web", `,"urls":"/shop/admin"`)).WantNative(t, 409, `begins with the name of the API \"shop\"`)
		e2e.Admin(t, n, "POST", "/v1/domains", e2e.NativeAPI("web", `,"urls":"/shop/admin"`)).WantNative(t, 200, "cannot be deployed yet")
		deploy(t, e2e.NativeAPI("web", `,"urls":["/","/v1/a"]`)).WantNative(t, 200, `"publicUrls":["/","/v1/a"]`)
		deploy(t, e2e.KeyedSpec("v1")).WantStatus(t, 409)
		deploy(t, e2e.NativeAPI("other", `,"urls":"/"`)).WantNative(t, 409, `/ is already a URL of the API \"web\"`)
		deploy(t, e2e.NativeAPI("shop", `,"urls":"/store"`)).WantNative(t, 200, "does not have /shop,")
		file := e2e.Backup(t, n)
		e2e.Admin(t, n, "DELETE", "/v1/domains/web?confirm=web", "").WantStatus(t, 200)
		e2e.Restore(t, n, file, "?confirm=true").WantStatus(t, 200)
		for path, want := range map[string]string{"/store/a": "shop", "/shop/a": "web", "/": "web"} {
			if r := e2e.Get(t, n, path); r.Body != want {
				t.Errorf("%s: got %v, want %s", path, r, want)
			}
		}
		deploy(t, e2e.KeyedSpec("v1")).WantStatus(t, 409)
		e2e.Admin(t, n, "POST", "/v1/domains/web/clone", `{"key":"copy"}`).WantStatus(t, 200)
		e2e.Admin(t, n, "POST", "/v1/domains/copy/deploy", "").WantNative(t, 200)
		e2e.Admin(t, n, "POST", "/v1/domains/web/clone", `{"key":"copy"}`).WantNative(t, 409)
	})

	t.Run("lost settings", func(t *testing.T) {
		deploy(t, e2e.NativeAPI("bank", `,"auth":"apiKey","denyIps":"192.0.2.1","limits":"100/m","requestHeaders":{"A":"b"},
			"routes":{"GET /a":{"limits":"2/day","responseHeaders":{"C":"d"}},"/admin/**":{"serve":false}}`)).WantStatus(t, 200)
		e2e.Admin(t, n, "POST", "/v1/domains", e2e.NativeAPI("bank", `,"title":"Other"`)).WantNative(t, 409, "--replace")
		r := deploy(t, e2e.NativeAPI("bank", `,"requestHeaders":{"A":"b"}`))
		r.WantNative(t, 200, `"$.apis.bank.auth.apiKey"`, "revision 1 has denyIps", "does not serve /admin/**",
			"100 per minute, shared by all callers", `$.apis.bank.routes['GET /a'].limits`)
		if strings.Contains(r.Body, "requestHeaders") {
			t.Errorf("a setting that the API still has is reported: %v", r)
		}
		e2e.Admin(t, n, "PUT", "/v1/domains/bank/consumers/kim", `{"plan":"pro"}`).WantNative(t, 200, "auth: apiKey")
		deploy(t, `{"products":{"gold":{"apis":["bank"]}}}`).WantNative(t, 200, "$.products.gold.apis[0]", "auth.apiKey")
		e2e.Admin(t, n, "POST", "/v1/domains/bank/deploy", `{"revision":1}`).WantNative(t, 200)
		e2e.Get(t, n, "/bank/a").WantStatus(t, 401)
	})

	t.Run("secrets", func(t *testing.T) {
		signed := func(secret string) string {
			return e2e.NativeAPI("signed", `,"auth":{"hmac":{"secretKey":"`+secret+`"}}`)
		}
		deploy(t, signed("hidden-0123456789")).WantStatus(t, 200)
		export := e2e.Admin(t, n, "GET", "/v1/domains/signed", "")
		e2e.Admin(t, n, "POST", "/v1/domains?dryRun=true&diff=true", export.Body).WantNative(t, 200, `"unchanged":true`)
		diff := e2e.Admin(t, n, "POST", "/v1/domains?dryRun=true&diff=true", signed("hidden-9876543210"))
		diff.WantNative(t, 200, "$.apis.signed.auth.hmac.secretKey")
		if strings.Contains(export.Body+diff.Body, "hidden") {
			t.Errorf("a secret is shown in %v or %v", export, diff)
		}
	})

	t.Run("across formats", func(t *testing.T) {
		deploy(t, e2e.Swagger("old", "old", "ok", `"HMAC":{"secretKey":"hidden-0123456789","clockSkew":300}`)).WantStatus(t, 200)
		r := e2e.Admin(t, n, "POST", "/v1/domains?deploy=true&dryRun=true&diff=true", e2e.NativeAPI("old", ""))
		r.WantNative(t, 200, `"path":"$.apis.old.auth"`, `"path":"$.apis.old.errors`, "revision 1 has auth.hmac")
		if strings.Contains(r.Body, "hidden") {
			t.Errorf("a secret is shown in %v", r)
		}
	})

	t.Run("explain", func(t *testing.T) {
		deploy(t, e2e.NativeAPI("docs", `,"allowIps":"192.0.2.7","auth":"apiKey","limits":"100/m","concurrency":2,"cors":"https://app.example",
			"rewrite":{"from":"/a","to":"/b"},"routes":{"/open/{id}":{"auth":"none","respond":"none"},"/old":{"serve":false}}`)).WantStatus(t, 200)
		explain := func(url string) e2e.Response {
			return e2e.Admin(t, n, "POST", "/v1/explain", `{"method":"PROPFIND","clientIp":"192.0.2.7","headers":{"Origin":"https://a.example","X-Api-Key":"k"},"url":"`+url+`"}`)
		}
		explain("/docs/open/7/").WantNative(t, 200, `"native":true`, `"pattern":"/open/{id}"`, `"id":"7"`, `"key":"allowIps"`, `"key":"limits"`,
			`"key":"backend"`, "100 per minute, shared by all callers", "2 at a time")
		explain("/docs/a").WantNative(t, 200, `"plugins":["API_KEY"],"key":"auth.apiKey"`)
		if r := explain("/docs/old"); !strings.Contains(r.Body, `"closed":true`) || !strings.Contains(r.Body, "40401") {
			t.Errorf("a closed route: %v", r)
		}
	})
}
