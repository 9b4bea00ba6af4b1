package proxy

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// rejectsAll is a quota that is exhausted for 2 s.
type rejectsAll struct{ onlyTakes }

func (rejectsAll) Take(*quota.Request) (quota.Verdict, error) {
	return quota.Verdict{RetryAfter: 1500 * time.Millisecond}, nil
}

const onlyQuota = `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":60}]}`

// TestErrors checks that ERRORS formats all gateway errors and no other responses.
func TestErrors(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says("HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\nno"))
	const (
		statuses = `"statuses":{"20004":429,"40000":422,"40401":410,"43100":400}`
		own      = `"body":{"error":{"code":"{code}","status":"{status}","text":"{code} {message}","id":"{requestId}","again":"{retryAfter}"}}`
	)
	g := startGateway(t, func(c *Config) { c.Quota = rejectsAll{} },
		parsed(t, "status", up.url(), onlyQuota+`,"ERRORS":{`+statuses+`}`, "GET /a", "HEAD /a"),
		parsed(t, "problem", up.url(), onlyQuota+`,"ERRORS":{"format":"problem",`+statuses+`}`, "GET /a"),
		parsed(t, "own", up.url(), onlyQuota+`,"ERRORS":{`+own+`,`+statuses+`}`, "GET /a", "HEAD /a"),
		parsed(t, "open", up.url(), `"ERRORS":{`+own+`,`+statuses+`}`, "GET /a"),
		parsed(t, "plain", up.url(), onlyQuota, "GET /a"),
	)
	const id = "X-Request-Id: i\"1\r\n"
	long := "X-A: " + strings.Repeat("a", 20<<10) + "\r\n"
	toast := func(code int, message string) string {
		return fmt.Sprintf(`{"header":{"resultCode":%d,"resultMessage":"%[1]d %s","isSuccessful":false}}`, code, message)
	}
	const toastType, problemType, ownType = "application/json;charset=UTF-8", "application/problem+json", "application/json"
	for _, tc := range []struct {
		target, fields    string
		status            int
		kind, retry, want string
	}{
		{"/plain/a", "", 403, toastType, "2", toast(20004, "Usage quota exceeded")},
		{"/status/a", "", 429, toastType, "2", toast(20004, "Usage quota exceeded")},
		{"/status/b", "", 410, toastType, "", toast(40401, "No endpoint matches")},
		{"/problem/a", id, 429, problemType, "2", `{"type":"about:blank","title":"Too Many Requests","status":429,"detail":"Usage quota exceeded","code":20004,"requestId":"i\"1"}`},
		{"/own/a", id, 429, ownType, "2", `{"error":{"code":20004,"status":429,"text":"20004 Usage quota exceeded","id":"i\"1","again":2}}`},
		{"/own/b", id, 410, ownType, "", `{"error":{"code":40401,"status":410,"text":"40401 No endpoint matches","id":"i\"1","again":null}}`},
		// Heads that are refused.
		{"/own/%2f", id, 422, ownType, "", `{"error":{"code":40000,"status":422,"text":"40000 Malformed request (backslash or encoded slash in the path)","id":"i\"1","again":null}}`},
		{"/status/a", long, 400, toastType, "", toast(43100, "Request header too large")},
		{"/nope/a", "", 404, toastType, "", toast(40400, "No domain has this key")},
		// What the backend says is no error of the gateway.
		{"/open/a", "", 404, "", "", "no"},
	} {
		a := ask(t, g.addr, withFields(tc.target, tc.fields))
		if a == nil || a.StatusCode != tc.status || a.Header.Get("Content-Type") != tc.kind || a.Header.Get("Retry-After") != tc.retry || a.body != tc.want {
			t.Errorf("%s %.20q: got\n%+v\nwant %d %q, %q, %s", tc.target, tc.fields, a, tc.status, tc.kind, tc.retry, tc.want)
		}
		if e := g.Explain(ExplainRequest{Method: "GET", URL: tc.target, ClientIP: netip.MustParseAddr("127.0.0.1")}); tc.fields != long && tc.retry == "" &&
			e.Response != nil && e.Response.Status != tc.status {
			t.Errorf("%s: explained as %+v, want %d", tc.target, e.Response, tc.status)
		}
	}
	// Two errors on one connection, the first of them without its body.
	c := dial(t, g.addr)
	defer c.Close()
	for _, method := range []string{"HEAD", "GET", "HEAD"} {
		c.send(method + " /own/a HTTP/1.1\r\nHost: h\r\nX-Request-Id: 1\r\n\r\n")
		const length = "92"
		if a := c.readFor(method); a.StatusCode != 429 || a.Header.Get("Content-Length") != length || (a.body == "") != (method == "HEAD") {
			t.Errorf("%s: got %s", method, a.raw)
		}
	}
	poll.Until(t, "both GETs are counted with 429, and as 20004", func() error {
		return errors.Join(
			poll.Equal(g.metric(t, "tollgate_proxy_requests_total", "own", "GET /a", "429"), 2),
			poll.Equal(g.metric(t, "tollgate_proxy_refusals_total", "own", "GET /a", "20004"), 2),
		)
	})
}

// TestErrorsAsChallenge checks that a challenge is sent exactly when the final status is 401.
func TestErrorsAsChallenge(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	const acl = `"IPACL":{"isPermit":true,"ipList":[{"ip":"192.0.2.1"}]},"API_KEY":{},"JWT":{"secretKey":"k"},`
	g := startGateway(t, func(c *Config) { c.Keys = noKeys{} },
		parsed(t, "as401", up.url(), acl+`"ERRORS":{"statuses":{"40300":401}}`, "GET /a"),
		parsed(t, "as403", up.url(), `"API_KEY":{},"ERRORS":{"statuses":{"40100":403}}`, "GET /a"))
	for target, want := range map[string]string{
		"/as401/a": `401 [ApiKey realm="as401", header="X-Api-Key" Bearer realm="as401"]`,
		"/as403/a": `403 []`,
	} {
		a := g.get(t, target)
		if got := fmt.Sprint(a.StatusCode, " ", a.Header.Values("WWW-Authenticate")); got != want {
			t.Errorf("%s: %s, want %s", target, got, want)
		}
	}
}

// TestErrorsToScripts checks that cross-origin scripts can read errors when ERRORS is configured.
func TestErrorsToScripts(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	const cors = `"CORS":{"allowedOrigins":["*"],"exposedHeaders":["X-A"]}`
	g := startGateway(t, nil, parsed(t, "with", up.url(), cors+`,"ERRORS":{}`, "GET /a"), parsed(t, "without", up.url(), cors, "GET /a"))
	for target, want := range map[string]string{
		"/with/b": "X-A, Retry-After, WWW-Authenticate", "/with/a": "X-A", "/without/b": "X-A", "/without/a": "X-A",
	} {
		a := ask(t, g.addr, withFields(target, "Origin: https://a.example\r\n"))
		if got := a.Header.Get("Access-Control-Expose-Headers"); got != want {
			t.Errorf("%s: %q, want %q", target, got, want)
		}
	}
}

// rejection is an error with the request that provokes it.
type rejection struct {
	raw     string
	status  int
	message string // with its code
}

// TestErrorCodes provokes every error and compares the response byte for byte. The messages are spelled out
// here because clients depend on them.
func TestErrorCodes(t *testing.T) {
	t.Parallel()
	seen := map[int]bool{}
	check := func(t *testing.T, addr string, r rejection) {
		t.Helper()
		a := ask(t, addr, r.raw)
		if a == nil {
			t.Fatalf("%s: no response", r.message)
		}
		var code int
		if _, err := fmt.Sscanf(r.message, "%d ", &code); err != nil {
			t.Fatal(err)
		}
		seen[code] = true
		want := fmt.Sprintf(`{"header":{"resultCode":%d,"resultMessage":"%s","isSuccessful":false}}`, code, r.message)
		if a.StatusCode != r.status || a.body != want || a.Header.Get("Content-Type") != "application/json;charset=UTF-8" {
			t.Errorf("got\n%s\nwant %d\n%s", a.raw, r.status, want)
		}
	}
	up, gone, silent := startRecorder(t, says(ok200)), vacant(t), startRecorder(t, hangs)
	g := startGateway(t, func(c *Config) {
		c.MaxRequestBody, c.BodyTimeout = 1024, 100*time.Millisecond
		stopped(c)
		c.Quota = quotaFunc(func(domain, _ string) (quota.Verdict, error) {
			switch domain {
			case "panics":
				panic("on purpose")
			case "undecided":
				return quota.Verdict{}, errors.New("no quorum")
			}
			return quota.Verdict{Admitted: domain != "used"}, nil
		})
	}, append(codeDomains(t, up.url(), gone.url(), silent.url()),
		parsed(t, "provider", up.url(), fmt.Sprintf(`"JWT":{"jwksUrl":%q}`, gone.url()), "GET /**"))...)
	g.SetCluster("c")
	for _, r := range slices.Concat(seedRejections(), ourRejections()) {
		check(t, g.addr, r)
	}
	// Its two targets have just refused a connection of an earlier call.
	check(t, g.addr, rejection{withFields("/bothgone/a", ""), 502, "50200 Endpoint server unreachable or its answer broken"})
	check(t, g.addr, rejection{withFields("/bothgone/a", ""), 502, "50201 No healthy endpoint server"})
	check(t, g.addr, rejection{withFields("/provider/a", "Authorization: eyJhbGciOiJSUzI1NiJ9.e30.AAAA\r\n"), 503, "50302 Keys of the identity provider not available"})
	if got := up.requests(); len(got) > 0 {
		t.Errorf("reached the backend: %q", got)
	}

	starting := newGateway(t, func(c *Config) { c.MaxConns, c.MaxConnsPerClient = 1, 1 })
	check(t, starting.addr, rejection{withFields("/test/a", ""), 503, "50301 Node not ready or stopping"})
	poll.Until(t, "that connection is gone", func() error {
		return poll.Equal(starting.metric(t, "tollgate_proxy_connections"), 0)
	})
	one := dial(t, starting.addr)
	defer one.Close()
	one.send(withFields("/test/a", ""))
	one.read() // from now on the only connection there may be
	check(t, starting.addr, rejection{"", 503, "50301 Node has too many client connections"})

	crowded := newGateway(t, func(c *Config) { c.MaxConnsPerClient = 1 })
	other := dial(t, crowded.addr)
	defer other.Close()
	other.send(withFields("/test/a", ""))
	other.read()
	check(t, crowded.addr, rejection{"", 429, "42900 Too many connections of one client"})

	secure := domainOf("secure", up.url(), everything...)
	secure.Schemes = []string{"https"}
	strict := startGateway(t, func(c *Config) { c.RequireHTTPS = true }, secure)
	check(t, strict.addr, rejection{withFields("/secure/a", ""), 403, "40301 HTTPS required"})

	locked := domainOf("locked", up.url(), everything...)
	locked.Secrets = []string{"missing"}
	check(t, startGateway(t, nil, locked).addr, rejection{withFields("/locked/a", ""), 503, "50303 A secret of this API is not available"})

	scoped := startGateway(t, nil, selfSecured(t, up.url(), map[string]string{"/a": `[{"token":["write"]}]`}))
	token, err := jwtauth.Issue("s", "", time.Hour, time.Now(), nil)
	if err != nil {
		t.Fatal(err)
	}
	check(t, scoped.addr, rejection{withFields("/k/a", "Authorization: "+token+"\r\n"), 403, "40302 Token without the scopes that the endpoint needs"})

	tools := startGateway(t, nil, nativeAPI(t, "tools", up.url(), "routes: {/**: {mcp: {tools: {a: {}}}}}"))
	const unlisted = `{"method":"tools/call","params":{"name":"b"}}`
	check(t, tools.addr, rejection{fmt.Sprintf("POST /tools HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(unlisted), unlisted), 403, "40305 Tool not allowed"})

	providers := twoProviders(t, nil, providerWith(t, 429), providerWith(t, 401))
	check(t, providers.addr, rejection{chatRequest(`{"model":"other"}`), 404, "40402 Unknown model"})
	check(t, providers.addr, rejection{chatRequest(`{"model":"large-1"}`), 429, "42902 No provider has capacity for this request"})
	check(t, providers.addr, rejection{largeRequest, 502, "50202 The provider rejected the gateway's credentials"})

	priced, err := native.Parse([]byte(`apis: {llm: {auth: none, errors: toast, llm: {providers: {type: openai, url: "`+refusingProvider+`"}, prices: {m: {input: 1}}}}}`), reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	background := strings.Replace(chatRequest(`{"model":"m","background":true}`), "/chat", "/v1/responses", 1)
	check(t, startGateway(t, nil, priced.API).addr, rejection{background, 400,
		"40002 Request uses a feature that this API does not allow (the gateway can't price background; remove it, or ask the operator to add background to llm.allow)"})

	broke := startPartners(t, quotaFunc(func(string, string) (quota.Verdict, error) { return quota.Verdict{Insufficient: true}, nil }), up.url())
	check(t, broke.addr, rejection{withFields("/shop/a", "X-Api-Key: tg_acme\r\n"), 402, "40200 Insufficient balance"})

	spent := startPartners(t, quotaFunc(func(string, string) (quota.Verdict, error) {
		return quota.Verdict{By: &quota.Limit{Endpoint: quota.BudgetEndpoint}}, nil
	}), up.url())
	check(t, spent.addr, rejection{withFields("/shop/a", "X-Api-Key: tg_acme\r\n"), 402, "40201 API key budget exhausted"})
	exclusive := startGateway(t, func(c *Config) { c.Keys = excludedKeys{} }, selfSecured(t, up.url(), map[string]string{"/a": `[{"key":[]}]`}))
	check(t, exclusive.addr, rejection{withFields("/k/a", "X-Api-Key: tg_own\r\n"), 403, "40306 This API only accepts the API keys of a product"})

	sold := startPartners(t, admitAll{}, up.url())
	check(t, sold.addr, rejection{withFields("/solo/a", "X-Api-Key: tg_acme\r\n"), 403, "40303 The product of this API key does not include this API"})
	check(t, sold.addr, rejection{withFields("/shop/a", "X-Api-Key: tg_late\r\n"), 403, "40304 Consumer suspended"})
	lapsed := startGateway(t, func(c *Config) { c.Keys = expiredKeys{} }, selfSecured(t, up.url(), map[string]string{"/a": `[{"key":[]}]`}))
	check(t, lapsed.addr, rejection{withFields("/k/a", "X-Api-Key: tg_old\r\n"), 401, "40101 API key expired"})

	full := startGateway(t, func(c *Config) {
		c.Places = placesFunc(func(*slots.Request) (slots.Verdict, error) { return slots.Verdict{Scope: quota.ScopeAPI}, nil })
	}, limited(up.url(), "", everything...))
	check(t, full.addr, rejection{withFields("/k/a", ""), 429, "42901 Too many calls in flight (limit of the domain)"})

	for _, code := range apierror.Codes {
		if !seen[code] {
			t.Errorf("%d was not provoked", code)
		}
	}
}

// hangs never replies.
func hangs(c net.Conn, _ int, _ string) bool {
	_, _ = io.Copy(io.Discard, c)
	return false
}

// codeDomains are deployed for TestErrorCodes.
func codeDomains(t *testing.T, up, gone, silent string) []*config.API {
	const one = `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":60}]}`
	preAPI := func(url string, millis int) string {
		return fmt.Sprintf(` "PRE_API":{"method":"GET","url":%q,"timeoutMillis":%d}`, url, millis)
	}
	hurried := parsed(t, "silent", silent, "", "GET /**")
	hurried.Plugins.HTTPProxy.TimeoutMillis = 50
	return []*config.API{
		parsed(t, "plain", up, "", "GET /**", "POST /**"),
		parsed(t, "used", up, one, "GET /**"),
		parsed(t, "undecided", up, one, "GET /**"),
		parsed(t, "panics", up, one, "GET /**"),
		parsed(t, "hmac", up, `"HMAC":{"secretKey":"test","clockSkew":60}`, "GET /**"),
		parsed(t, "keys", up, `"API_KEY":{}`, "GET /**"),
		parsed(t, "jwt", up, `"JWT":{"secretKey":"test","clockSkew":60,"issuer":"me"}`, "GET /**"),
		parsed(t, "acl", up, `"IPACL":{"isPermit":false,"ipList":[{"ip":"127.0.0.0/8"}]}`, "GET /**"),
		parsed(t, "cors", up, `"CORS":{"allowedOrigins":["https://a.example"],"allowedMethods":["PUT"],"allowedHeaders":["X-A"]}`, "GET /**"),
		parsed(t, "preapi", up, "", "GET /gone"+preAPI(gone, 0), "GET /silent"+preAPI(silent, 50)),
		parsed(t, "rewrite", up, `"URI_REWRITE":{"uriPattern":"/a","rewriteUri":"/%1"}`,
			`GET /pattern "URI_REWRITE":{"uriPattern":"/(a","rewriteUri":"/b"}`,
			`GET /form "URI_REWRITE":{"uriPattern":"/(.*)","rewriteUri":"/%2"}`,
			`GET /both "URI_REWRITE":{"uriPattern":"/(a","rewriteUri":"/%2"}`,
			"GET /domain"),
		parsed(t, "gone", gone, "", "GET /**"),
		hurried,
		described(t, "described", up, `"VALIDATE":{}`, `"/pets/{id}":{"get":{"parameters":[{"in":"path","name":"id","schema":{"type":"integer"}}]}}`),
		withTargets(domainOf("bothgone", "", "GET /**"), gone+"/a", gone+"/b"),
	}
}

// seedRejections lists the errors specified in docs/error-codes.ko.txt.
func seedRejections() []rejection {
	now := time.Now()
	exp := func(in time.Duration) string { return fmt.Sprintf(`{"iss":"me","exp":%d}`, now.Add(in).Unix()) }
	hmac := func(fields string) string { return withFields("/hmac/a", fields) }
	jwt := func(authorization string) string { return withFields("/jwt/a", "Authorization: "+authorization+"\r\n") }
	return []rejection{
		{withFields("/used/a", ""), 403, "20004 Usage quota exceeded"},
		{hmac("Authorization: x\r\n"), 401, "20001 HMAC authentication failed (The timestamp field is empty)"},
		{hmac("X-TC-Timestamp: \r\n"), 401, "20001 HMAC authentication failed (The timestamp field is empty)"},
		{hmac("X-TC-Timestamp: yesterday\r\n"), 401, "20001 HMAC authentication failed (Invalid timestamp format)"},
		{signed("test", "/hmac/a", stamp(now.Add(-2*time.Minute))), 401, "20001 HMAC authentication failed (Exceeded expiration time)"},
		{signed("test", "/hmac/a", stamp(now.Add(2*time.Minute))), 401, "20001 HMAC authentication failed (Exceeded expiration time)"},
		{hmac("X-TC-Timestamp: " + stamp(now) + "\r\n"), 401, "20001 HMAC authentication failed (The authorization field is empty)"},
		{hmac("Authorization:\r\nX-TC-Timestamp: " + stamp(now) + "\r\n"), 401, "20001 HMAC authentication failed (The authorization field is empty)"},
		{signed("Test", "/hmac/a", stamp(now)), 401, "20001 HMAC authentication failed (Invalid authorization)"},
		{withFields("/jwt/a", ""), 401, "20002 JWT authentication failed (The authorization field is empty)"},
		{jwt(""), 401, "20002 JWT authentication failed (The authorization field is empty)"},
		{jwt(token("test", exp(-2*time.Minute))), 401, "20002 JWT authentication failed (Exceeded expiration time)"},
		{jwt(token("Test", exp(-2*time.Minute))), 401, "20002 JWT authentication failed (Invalid authorization)"},
		{jwt(token("test", strings.Replace(exp(time.Hour), "me", "you", 1))), 401, "20002 JWT authentication failed (Invalid authorization)"},
		{jwt(token("test", `{"iss":"me"}`)), 401, "20002 JWT authentication failed (Invalid authorization)"},
		{jwt("nonsense"), 401, "20002 JWT authentication failed (Invalid authorization)"},
		{withFields("/preapi/gone", ""), 502, "20008 Pre api connection failed"},
		{withFields("/preapi/silent", ""), 502, "20008 Pre api connection failed"},
		{withFields("/rewrite/pattern", ""), 500, "20005 URI Pattern's syntax is invalid"},
		{withFields("/rewrite/both", ""), 500, "20005 URI Pattern's syntax is invalid"},
		{withFields("/rewrite/form", ""), 500, "20006 Rewrite URI's syntax is invalid"},
		{withFields("/rewrite/domain", ""), 500, "20006 Rewrite URI's syntax is invalid"},
	}
}

// ourRejections are those that the TOAST gateway does not have.
func ourRejections() []rejection {
	preflight := func(origin, method, fields string) string {
		return fmt.Sprintf("OPTIONS /cors/a HTTP/1.1\r\nHost: h\r\nOrigin: %s\r\nAccess-Control-Request-Method: %s\r\nAccess-Control-Request-Headers: %s\r\n\r\n", origin, method, fields)
	}
	return []rejection{
		{withFields("/plain/%2e%2e/a", ""), 400, "40000 Malformed request (dot segment in the path)"},
		{"nonsense\r\n\r\n", 400, "40000 Malformed request (the request line is not METHOD target HTTP/1.1)"},
		{withFields("/described/pets/x", ""), 400, "40001 Request does not match the document (path parameter id must be a whole number, not a text)"},
		{withFields("/keys/a", ""), 401, "40100 API key missing or unknown"},
		{withFields("/acl/a", ""), 403, "40300 IP address not allowed"},
		{preflight("https://b.example", "PUT", "X-A"), 403, "40300 CORS preflight refused (the origin is not in allowedOrigins)"},
		{preflight("https://a.example", "GET", "X-A"), 403, "40300 CORS preflight refused (the method is not in allowedMethods)"},
		{preflight("https://a.example", "PUT", "X-A, X-B"), 403, "40300 CORS preflight refused (a header is not in allowedHeaders)"},
		{withFields("/nope/a", ""), 404, "40400 No domain has this key"},
		{"DELETE /plain/a HTTP/1.1\r\nHost: h\r\n\r\n", 404, "40401 No endpoint matches"},
		{"POST /plain/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1025\r\n\r\n", 413, "41300 Request body too large"},
		{"POST /plain/a HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nx", 408, "40800 The request body did not come in time"},
		{withFields("/plain/a", "Expect: more\r\n"), 417, "41700 Unknown expectation (only 100-continue is known)"},
		{"BREW /plain/a HTTP/1.1\r\nHost: h\r\n\r\n", 501, "50100 Unknown method (known are GET POST PUT DELETE HEAD PATCH OPTIONS)"},
		{withFields("/plain/a", "X: "+strings.Repeat("x", 20<<10)+"\r\n"), 431, "43100 Request header too large"},
		{withFields("/panics/a", ""), 500, "50000 Internal error"},
		{withFields("/gone/a", ""), 502, "50200 Endpoint server unreachable or its answer broken"},
		{withFields("/undecided/a", ""), 503, "50300 Usage quota cannot be decided now"},
		{withFields("/used/a", "Via: "+strings.Repeat(string(viaOf("c"))+", ", 10)+"1.0 x\r\n"), 508, "50800 Call has passed through this cluster 10 times already"},
		{withFields("/silent/a", ""), 504, "50400 Endpoint server timed out"},
	}
}

// TestHTTP2BackendDoubleSlash: a path that starts with two slashes reaches an HTTP/2 backend unchanged, whichever
// Host the backend gets.
func TestHTTP2BackendDoubleSlash(t *testing.T) {
	t.Parallel()
	url, _ := serveHTTP2(t, nil, func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Host+" "+r.RequestURI) })
	for hostHeader, host := range map[string]string{"": strings.TrimPrefix(url, "http://"), config.HostOfClient: "h"} {
		d := domainOf("k", url, everything...)
		d.Plugins.HTTPProxy.Protocol, d.Plugins.HTTPProxy.HostHeader = config.H2C, hostHeader
		g := startGateway(t, nil, d)
		for _, path := range []string{"//items", "//", "///a%7Cb?x=1", "//other.example/items"} {
			if a := g.get(t, "/k"+path); a.StatusCode != 200 || a.body != host+" "+path {
				t.Errorf("hostHeader %q, %s: %d %q", hostHeader, path, a.StatusCode, a.body)
			}
		}
	}
}

// TestAbandonedUploadIsAborted: when a client leaves in the middle of an upload, the backend's connection is reset.
// After an orderly close, the kernel would keep delivering the buffered body although the slot is free.
func TestAbandonedUploadIsAborted(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	slots := newPlaces(t, 1)
	g := startGateway(t, func(c *Config) { c.Places = slots }, limited("http://"+ln.Addr().String(), config.HTTP1, everything...))
	for i, body := range []string{
		"Content-Length: 1000000\r\n\r\n" + strings.Repeat("x", 80_000), // streamed, and incomplete
		"Content-Length: 40000\r\n\r\n" + strings.Repeat("x", 40_000),   // complete, but not yet read by the backend
	} {
		client, err := net.Dial("tcp", g.addr)
		if err != nil {
			t.Fatal(err)
		}
		go func() { _, _ = io.WriteString(client, "POST /k/a HTTP/1.1\r\nHost: h\r\n"+body) }()
		backend, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer backend.Close()
		if _, err := backend.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		_ = client.(*net.TCPConn).SetLinger(0)
		client.Close()
		poll.Until(t, "the slot is free", func() error { return poll.Equal(slots.left.Load(), int64(i+1)) })
		if n, err := io.Copy(io.Discard, backend); err == nil {
			t.Errorf("upload %d: the backend read %d more bytes and an orderly end, want a reset", i, n)
		}
	}
}
