package proxy

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// rejectsAll is a quota that is exhausted for 2 s.
type rejectsAll struct{ onlyTakes }

func (rejectsAll) Take(*quota.Request) (quota.Verdict, error) {
	return quota.Verdict{RetryAfter: 1500 * time.Millisecond}, nil
}

const onlyQuota = `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":60}]}`

// TestErrors: ERRORS decides how each error of the gateway looks, and no other answer.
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
			t.Errorf("%s %.20q: answered\n%+v\nwant %d %q, %q, %s", tc.target, tc.fields, a, tc.status, tc.kind, tc.retry, tc.want)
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
			t.Errorf("%s: answered %s", method, a.raw)
		}
	}
	eventually(t, "both GETs are counted with 429, and as 20004", func() bool {
		return g.metric(t, "tollgate_proxy_requests_total", "own", "GET /a", "429") == 2 &&
			g.metric(t, "tollgate_proxy_refusals_total", "own", "GET /a", "20004") == 2
	})
}

// TestErrorsAsChallenge: whatever has become a 401 says how to authenticate, and nothing
// else does.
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

// TestErrorsToScripts: with ERRORS, scripts of other websites can read what errors say.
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
