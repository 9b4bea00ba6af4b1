package proxy

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// pretended is a request as Explain takes it; ok is false for what no program
// could put so.
func pretended(raw string) (r ExplainRequest, ok bool) {
	req, err := http.ReadRequest(bufio.NewReader(strings.NewReader(raw)))
	if err != nil {
		return r, false
	}
	r = ExplainRequest{Method: req.Method, URL: req.RequestURI, Headers: map[string]string{}, ClientIP: netip.MustParseAddr("127.0.0.1")}
	for name, values := range req.Header {
		r.Headers[name] = values[0]
	}
	return r, true
}

// TestExplainAgrees checks that Explain gives the same errors as real requests, and leaves remote decisions
// unknown.
func TestExplainAgrees(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) {
			t.Error("something was counted")
			return quota.Verdict{}, nil
		})
	}, codeDomains(t, up.url(), up.url(), up.url())...)
	g.SetCluster("c")
	agreed := 0
	for _, row := range slices.Concat(seedRejections(), ourRejections()) {
		request, ok := pretended(row.raw)
		if !ok {
			continue
		}
		e := g.Explain(request)
		var code int
		if _, err := fmt.Sscanf(row.message, "%d", &code); err != nil {
			t.Fatal(err)
		}
		switch code {
		case 20004, 20008, 40800, 41300, 50000, 50200, 50300, 50400:
			if e.Response != nil || e.Request == nil {
				t.Errorf("%s: decided as %+v", row.message, e.Response)
			}
		default:
			agreed++
			if e.Request != nil || e.Response == nil || e.Response.Status != row.status || e.Response.ResultCode != code || e.Response.ResultMessage != row.message {
				t.Errorf("%s: explained as %+v", row.message, e.Response)
			}
		}
	}
	if agreed < 25 {
		t.Errorf("only %d rows were compared", agreed)
	}
	for name, value := range map[string]string{"X": "1\r\nHost: evil", "X\r\nY": "1", "X Y": "1", "X_Y": "1"} {
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/plain/a", Headers: map[string]string{name: value}})
		if e.Response == nil || e.Response.ResultCode != 40000 {
			t.Errorf("%q: explained as %+v", name, e.Response)
		}
	}
	if got := up.requests(); len(got) > 0 {
		t.Errorf("somebody was called: %q", got)
	}
}

// everyPlugin is a domain with all plugins that go together; its endpoint has
// the rest.
func everyPlugin(t testing.TB, url, preAPI string) (plugins, endpoint string) {
	t.Helper()
	plugins = `"IPACL":{"isPermit":true,"ipList":[{"ip":"10.0.0.0/8"},{"ip":"127.0.0.0/8"}]},"MAINTENANCE":{"isUse":false,"statusCode":503},` +
		`"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":100,"resetTimeSeconds":60}]},"HMAC":{"secretKey":"hunter2","clockSkew":60},` +
		`"URI_REWRITE":{"uriPattern":"/{version}/{name}","rewriteUri":"/{name}/{version}"},` + corsList
	endpoint = `"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":10,"resetTimeSeconds":1}]},"PRE_API":{"method":"POST","url":"` + preAPI + `?key=hunter2"},` +
		`"HEADER":{"requestHeaders":{"Authorization":"Basic hunter2","X-A":"1","x-api-key":"hunter2"},"responseHeaders":{"X-Out":"1"}}`
	return plugins, endpoint
}

// TestExplainWhole checks the JSON of a complete explanation, which must contain no secrets.
func TestExplainWhole(t *testing.T) {
	t.Parallel()
	const up, pre = "http://up.example:8080/base", "http://pre.example/check"
	plugins, endpoint := everyPlugin(t, up, pre)
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) { panic("counted") })
	}, parsed(t, "test", up, plugins, "GET /{v}/{n:[a-z]+} "+endpoint))
	now := stamp(time.Now())
	const target = "/test/v1/members?a=1&b=%2f"
	r := ExplainRequest{Method: "GET", URL: target, ClientIP: netip.MustParseAddr("::ffff:10.1.2.3"), Headers: map[string]string{
		"Host": "api.example", "X-TC-Timestamp": now, "authorization": hmacsign.Sign("hunter2", "GET", target, now),
		"Origin": "https://a.example", "x-a": "old", "X-Forwarded-For": "1.1.1.1", "Connection": "X-Own", "X-Own": "1", "Accept": "*/*",
	}}
	got, err := json.MarshalIndent(g.Explain(r), "", " ")
	if err != nil {
		t.Fatal(err)
	}
	want := `{
 "domain": {
  "key": "test",
  "name": "The test API"
 },
 "endpoint": {
  "method": "GET",
  "pattern": "/{v}/{n:[a-z]+}",
  "variables": {
   "n": "members",
   "v": "v1"
  }
 },
 "plugins": [
  {
   "plugins": [
    "CORS"
   ],
   "decision": "pass",
   "reason": "the origin is allowed, so its scripts may read the response"
  },
  {
   "plugins": [
    "IPACL"
   ],
   "decision": "pass",
   "reason": "10.1.2.3 is in 10.0.0.0/8, and only listed addresses are allowed"
  },
  {
   "plugins": [
    "USAGE_QUOTA",
    "ENDPOINT_USAGE_QUOTA"
   ],
   "decision": "unknown",
   "reason": "a real request counts against the API's quota of 100 per 60 s, the route's quota of 10 per 1 s, and fails with error 20004 if any of them is exhausted"
  },
  {
   "plugins": [
    "HMAC"
   ],
   "decision": "pass",
   "reason": "Authorization is the signature of stringToSign",
   "stringToSign": "GET\n/test/v1/members?a=1\u0026b=%2f\nNOW"
  },
  {
   "plugins": [
    "PRE_API"
   ],
   "decision": "unknown",
   "reason": "POST http://pre.example/check?… is called with the client's headers: 200 admits the request, any other status is returned to the client, and no response within 5s is error 20008"
  },
  {
   "plugins": [
    "URI_REWRITE"
   ],
   "decision": "pass",
   "reason": "uriPattern /{version}/{name} matches /v1/members: the path becomes /members/v1"
  },
  {
   "plugins": [
    "HEADER"
   ],
   "decision": "pass",
   "reason": "sets Authorization, X-A, x-api-key on the request; sets X-Out on the response"
  },
  {
   "plugins": [
    "HTTP_PROXY"
   ],
   "decision": "call",
   "reason": "GET http://up.example:8080/base/members/v1?a=1\u0026b=%2f"
  }
 ],
 "call": {
  "method": "GET",
  "url": "http://up.example:8080/base/members/v1?a=1\u0026b=%2f",
  "setHeaders": {
   "Authorization": "********",
   "Forwarded": "for=10.1.2.3;host=api.example;proto=http",
   "Host": "up.example:8080",
   "X-A": "1",
   "X-Forwarded-For": "10.1.2.3",
   "X-Forwarded-Host": "api.example",
   "X-Forwarded-Prefix": "/test",
   "X-Forwarded-Proto": "http",
   "X-Request-Id": "(generated for each request)",
   "x-api-key": "********"
  },
  "droppedHeaders": [
   "Connection",
   "X-Forwarded-For",
   "X-Own"
  ]
 },
 "answer": null
}`
	if text := strings.Replace(string(got), now, "NOW", 1); text != want {
		t.Errorf("explained as\n%s\nwant\n%s", text, want)
	}
	if strings.Contains(string(got), "hunter2") {
		t.Error("a secret is in it")
	}
	for _, bad := range []map[string]string{{"Authorization": "x"}, {"X-TC-Timestamp": "x"}, {}} {
		r.Headers = bad
		text, err := json.Marshal(g.Explain(r))
		if err != nil {
			t.Fatal(err)
		}
		if expected := hmacsign.Sign("hunter2", "GET", target, bad["X-TC-Timestamp"]); strings.Contains(string(text), "hunter2") || strings.Contains(string(text), expected) {
			t.Errorf("a secret is in %s", text)
		}
	}
}

// TestExplainEnds checks that Explain shows which plugin ends a request and marks the rest unreached.
func TestExplainEnds(t *testing.T) {
	t.Parallel()
	g := startGateway(t, nil,
		parsed(t, "mock", "http://up.example", "", `GET /a "HEADER":{"responseHeaders":{"X-A":"1"}},"MOCK":{"statusCode":418,"headers":{"Set-Cookie":"hunter2","X-B":"2"},"body":"tea"}`),
		parsed(t, "acl", "http://up.example", `"IPACL":{"isPermit":false,"ipList":[{"ip":"10.0.0.0/8"}]},"JWT":{"secretKey":"hunter2"}`, "GET /a"),
		parsed(t, "maintenance", "http://up.example", `"MAINTENANCE":{"isUse":true,"statusCode":503,"body":"later"},`+corsAny, "GET /a"))
	ten := netip.MustParseAddr("10.0.0.1")
	for _, tc := range []struct {
		r      ExplainRequest
		status int
		steps  string
	}{
		{ExplainRequest{Method: "GET", URL: "/mock/a"}, 418, "HEADER pass, MOCK answer, HTTP_PROXY unreached"},
		{ExplainRequest{Method: "GET", URL: "/acl/a", ClientIP: ten}, 403, "IPACL refuse, JWT unreached, HTTP_PROXY unreached"},
		{ExplainRequest{Method: "GET", URL: "/acl/a"}, 401, "IPACL unknown, JWT refuse, HTTP_PROXY unreached"},
		{ExplainRequest{Method: "GET", URL: "/acl/a", Headers: map[string]string{"Authorization": token("hunter2", fmt.Sprintf(`{"exp":%d}`, time.Now().Add(time.Hour).Unix()))}}, 0,
			"IPACL unknown, JWT pass, HTTP_PROXY call"},
		{ExplainRequest{Method: "GET", URL: "/maintenance/a"}, 503, "CORS pass, MAINTENANCE answer, HTTP_PROXY unreached"},
		{ExplainRequest{Method: "GET", URL: "/maintenance/b"}, 404, "CORS pass"},
		{ExplainRequest{Method: "OPTIONS", URL: "/maintenance/b", Headers: map[string]string{"Origin": "x", "Access-Control-Request-Method": "PUT"}}, 200, "CORS answer"},
		{ExplainRequest{Method: "GET", URL: "/nope"}, 404, ""},
		{ExplainRequest{Method: "GET", URL: "http://node/mock/a", Headers: map[string]string{"Host": "other"}}, 400, ""},
		{ExplainRequest{Method: "BREW", URL: "/mock/a"}, 501, ""},
		{ExplainRequest{Method: "GET", URL: "/mock/a", Headers: map[string]string{"Expect": "x"}}, 417, ""},
		{ExplainRequest{Method: "OPTIONS", URL: "*"}, 200, ""},
		{ExplainRequest{}, 400, ""},
		{ExplainRequest{Method: "GET", URL: "/mock/" + strings.Repeat("a", 16<<10)}, 431, ""},
	} {
		e := g.Explain(tc.r)
		var steps []string
		for _, f := range e.Plugins {
			steps = append(steps, strings.Join(f.Plugins, "+")+" "+string(f.Decision))
		}
		status := 0
		if e.Response != nil {
			status = e.Response.Status
		}
		if got := strings.Join(steps, ", "); got != tc.steps || status != tc.status || (e.Request != nil) != (tc.status == 0) {
			t.Errorf("%s %.40s: %d %s, want %d %s", tc.r.Method, tc.r.URL, status, got, tc.status, tc.steps)
		}
	}
	if a := g.Explain(ExplainRequest{Method: "GET", URL: "/mock/a"}).Response; a.BodyBytes != 3 || a.Headers["X-B"] != "2" || a.Headers["Set-Cookie"] != "********" {
		t.Errorf("mock explained as %+v", a)
	}
	var r ExplainRequest
	if err := json.Unmarshal([]byte(`{"method":"GET","url":"/mock/a","headers":{"a":"b"},"clientIp":"::1"}`), &r); err != nil || r.ClientIP != netip.IPv6Loopback() {
		t.Errorf("read as %+v, %v", r, err)
	}
}

// TestExplainSaysWhatWasSigned checks that Explain diagnoses a wrong signature without revealing the secret.
func TestExplainSaysWhatWasSigned(t *testing.T) {
	t.Parallel()
	g := startGateway(t, nil, parsed(t, "shop", "http://up.example", `"HMAC":{"secretKey":"hunter2","clockSkew":60}`, "GET /**"))
	now := stamp(time.Now())
	for signed, says := range map[string]string{
		"/a%20b?c=1":               "with the target without /shop; sign exactly what you send",
		"/shop/a b?c=1":            "with the target decoded; sign exactly what you send",
		"https://h/shop/a%20b?c=1": "with the host before the target; sign exactly what you send",
		"/other":                   "the signing key may be wrong",
	} {
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/shop/a%20b?c=1", Headers: map[string]string{
			"Host": "h", "X-TC-Timestamp": now, "Authorization": hmacsign.Sign("hunter2", "GET", signed, now)}})
		if len(e.Plugins) == 0 || !strings.Contains(e.Plugins[0].Reason, says) || strings.Contains(e.Plugins[0].Reason, "hunter2") {
			t.Errorf("%s: explained as %+v", signed, e.Plugins)
		}
	}
}

// TestReach checks that only unreachable or misleading patterns get a hint.
func TestReach(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ patterns, says string }{
		{"/users/{id} /users/{name}", "GET /users/{id} matches all the same paths"},
		{"/v1/** /v1/{tenant}/admin/**", ""},
		{"/a#b", "what follows a #"},
		{"/a/../b", "40000 (dot segment in the path)"},
		{"/a/%2e/b", "40000 (dot segment in the path)"},
		{"/a/%7Bid%7D", "write {name} for a variable"},
		{"/a%2Fb", "40000 (backslash or encoded slash in the path)"},
		{"/a%zz", "40000 (invalid percent-encoding in the path)"},
		{"/a%", "40000 (invalid percent-encoding in the path)"},
		{"/items?x=1", "write /items, which matches requests with any query"},
		{"/files/{proxy+}", "write ** for the rest of the path, as in /files/**"},
		{"/users/:id", "write /{id}"},
		{"/users/{[a-z]+}", "{name:[a-z]+}"},
		{"/users/{id} /users/me /users/** /a?b /x/{v:[0-9]{2,3}}/{w:\\d+\\.\\{a} /한글/{이름} /a%20b /a:b /v1/things:batch /", ""},
	} {
		var endpoints []config.Endpoint
		for pattern := range strings.SplitSeq(c.patterns, " ") {
			endpoints = append(endpoints, config.Endpoint{Method: "GET", Pattern: pattern})
		}
		got := Reach(endpoints)
		for i, hint := range got[:len(got)-1] {
			if hint != "" {
				t.Errorf("%s: %s", endpoints[i].Pattern, hint)
			}
		}
		if hint := got[len(got)-1]; c.says == "" && hint != "" || !strings.Contains(hint, c.says) {
			t.Errorf("%s: %q, want %q", c.patterns, hint, c.says)
		}
	}
}
