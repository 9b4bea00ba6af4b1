package admin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestExplainAndDiff checks that explain uses the deployed state without consuming quota, that diff shows
// pending changes, and that neither reveals a secret.
func TestExplainAndDiff(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	n := c.Nodes[0]
	plugins := func(secret string) string {
		return e2e.QuotaPlugin("1", "3600") + `,"HMAC":{"secretKey":"` + secret + `","clockSkew":0}`
	}
	save := func(query, document string) {
		t.Helper()
		if r := e2e.Admin(t, n, "POST", "/v1/domains"+query, document); r.Status != 200 {
			t.Fatal(r)
		}
	}
	explain := func(body string) (e proxy.Explanation) {
		t.Helper()
		r := e2e.Admin(t, n, "POST", "/v1/explain", body)
		if strings.Contains(r.Body, "hunter") {
			t.Errorf("a secret is in %v", r)
		}
		r.Into(t, &e)
		return e
	}
	const get, signed = `{"method":"GET","url":"/shop/x"}`, `{"method":"GET","url":"/shop/x","headers":{"X-TC-Timestamp":["2016-07-23T12:20:02+09:00"],"authorization":"x"},"clientIp":"::1"}`
	diff := func(want string) {
		t.Helper()
		if r := e2e.Admin(t, n, "GET", "/v1/domains/shop/diff", ""); r.Status != 200 || r.Body != want {
			t.Errorf("got %v\nwant %s", r, want)
		}
	}

	save("", e2e.Swagger("shop", "Shop", "ok", ""))
	if e := explain(get); e.API != nil || e.Response == nil || e.Response.Status != 404 {
		t.Errorf("a draft is explained as %+v", e)
	}
	diff(`{"key":"shop","draftRevision":1,"deployedRevision":null,"equal":false,"changes":[],"truncated":false}`)

	save("?deploy=true", e2e.Swagger("shop", "Shop", "ok", e2e.QuotaPlugin("1", "3600")))
	diff(`{"key":"shop","draftRevision":2,"deployedRevision":2,"equal":true,"changes":[],"truncated":false}`)
	for range 3 {
		if e := explain(get); e.API == nil || e.Endpoint == nil || e.Endpoint.Pattern != "/x" || e.Response == nil || e.Response.Status != 200 || e.Request != nil {
			t.Fatalf("explained as %+v", e)
		}
	}
	if r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/shop/x", ""); r.Status != 200 {
		t.Errorf("explaining has spent the quota: %v", r)
	}

	save("?deploy=true", e2e.Swagger("shop", "Shop", "ok", plugins("hunter1")))
	save("?replace=true", e2e.Swagger("shop", "Store", "ok", plugins("hunter2")))
	diff(`{"key":"shop","draftRevision":4,"deployedRevision":3,"equal":false,"changes":[` +
		`{"path":"$.info.title","draft":"Store","deployed":"Shop"},` +
		`{"path":"$['x-toastcloud-apigw'].plugins.HMAC.secretKey","draft":"********","deployed":"********"}],"truncated":false}`)
	e := explain(signed)
	if e.Response == nil || e.Response.ResultCode != 20004 || e.API.Name != "Shop" { // the quota rejects it first
		t.Errorf("explained as %+v", e)
	}
	found := ""
	for _, f := range e.Plugins {
		found += f.StringToSign
	}
	if want := "GET\n/shop/x\n2016-07-23T12:20:02+09:00"; found != want {
		t.Errorf("to be signed is %q, want %q", found, want)
	}
	twice := explain(strings.Replace(signed, `"authorization":"x"`, `"authorization":["x","y"]`, 1))
	if twice.Response == nil || twice.Response.Status != 400 {
		t.Errorf("two signatures are explained as %+v", twice)
	}
}

// TestExplainQuota checks that explain names the same limit, caller and window end as the real rejection,
// without consuming quota.
func TestExplainQuota(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", `{"swagger":"2.0","info":{"title":"Q","version":"1"},"basePath":"/q","schemes":["http"],"paths":{
		"/few":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"},"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":2,"resetTimeSeconds":3600}]}}}}},
		"/dear":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"},"USAGE_COST":{"units":3}}}}},
		"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[
			{"maxUsageQuota":100,"resetTimeSeconds":3600},{"maxUsageQuota":3,"resetTimeSeconds":3600,"by":"consumer"},{"maxUsageQuota":1,"resetTimeSeconds":60,"shadow":true}]}}}}`).WantStatus(t, 200)
	keys := map[string]string{}
	for _, id := range []string{"kim", "lee"} {
		e2e.Admin(t, c.Nodes[0], "PUT", "/v1/domains/q/consumers/"+id, `{"name":"N"}`).WantStatus(t, 200)
		var made struct{ Key string }
		e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains/q/consumers/"+id+"/keys", "").Into(t, &made)
		keys[id] = made.Key
	}
	agree := func(node int, who, path string, code int, says string) {
		t.Helper()
		var e proxy.Explanation
		why, decisions := "", ""
		for range 2 { // the second request sees the first one's counter
			poll.Until(t, "the leader reports the counters within 2 s", func() error {
				e, why, decisions = proxy.Explanation{}, "", ""
				e2e.Admin(t, c.Nodes[node], "POST", "/v1/explain", fmt.Sprintf(`{"method":"GET","url":"/q%s","headers":{"X-Api-Key":%q}}`, path, keys[who])).Into(t, &e)
				for _, f := range e.Plugins {
					if f.Decision == plugin.Rejected {
						why = f.Reason
					}
					decisions += string(f.Decision) + " "
				}
				return poll.That(!strings.Contains(decisions, "unknown"), decisions)
			})
		}
		if e.Response == nil || e.Response.ResultCode != code || !strings.Contains(why, says) {
			t.Errorf("%s at %s: explained as %+v, %s, because %q", who, path, e.Response, decisions, why)
		}
		r := e2e.Get(t, c.Nodes[(node+1)%3], "/q"+path, "X-Api-Key", keys[who])
		if r.Code != code {
			t.Errorf("%s at %s: got %v, explained as %d", who, path, r, code)
		}
		if code == 20004 && e.Response != nil && (e.Response.Headers["Retry-After"] == "") != (r.Header.Get("Retry-After") == "") {
			t.Errorf("%s at %s: Retry-After %v, explained as %v", who, path, r.Header, e.Response.Headers)
		}
	}
	agree(0, "kim", "/few", 0, "")
	agree(1, "kim", "/few", 0, "")
	agree(2, "kim", "/few", 20004, "the route's quota of 2 per 3600 s is exhausted until 20")
	agree(0, "lee", "/few", 20004, "the route's quota of 2 per 3600 s is exhausted until 20")
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains/q/quota/adjust", `{"endpoint":"GET /few","window":3600,"add":-1}`).WantStatus(t, 200)
	agree(0, "lee", "/few", 20004, "the route's quota of 1 per 3600 s is exhausted until 20") // the adjusted limit, not the spec's
	agree(1, "kim", "/x", 0, "")
	agree(2, "kim", "/x", 20004, "the API's quota of 3 per 3600 s by consumer (kim) is exhausted until 20")
	agree(0, "lee", "/x", 0, "")
	agree(1, "lee", "/dear", 20004, "the API's quota of 3 per 3600 s by consumer (lee) has 2 left until 20")
}
