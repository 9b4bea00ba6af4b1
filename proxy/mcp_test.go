package proxy

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const mcpResource = "https://tools.example/tools/mcp"

// mcpGateway serves an MCP route, and records what each request is charged and whether it is forwarded.
type mcpGateway struct {
	logGateway
	token string
	stats *reqstats.Recorder

	mu     sync.Mutex
	events []string
	// verdict and failure are the quota's response.
	verdict quota.Verdict
	failure error
}

func (g *mcpGateway) note(event string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.events = append(g.events, event)
}

func (g *mcpGateway) decide(v quota.Verdict, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.verdict, g.failure = v, err
}

type mcpQuota struct {
	admitAll
	*mcpGateway
}

func (q mcpQuota) Take(r *quota.Request) (quota.Verdict, error) {
	if r.Stage == quota.BeforeAuth {
		q.note(fmt.Sprintf("early=%d", r.Cost()))
		return quota.Verdict{Admitted: true}, nil
	}
	q.note(fmt.Sprintf("%s=%d", r.Endpoint, r.Cost()))
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.verdict, q.failure
}

func startMCP(t *testing.T, limits string) *mcpGateway {
	g := &mcpGateway{token: resourceToken(t, mcpResource, "tools"), stats: reqstats.New(), verdict: quota.Verdict{Admitted: true}}
	backend := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		g.note("sent")
	}))
	t.Cleanup(backend.Close)
	g.gateway = startGateway(t, func(c *Config) {
		g.lines, c.Quota, c.Stats = logTo(t, c), mcpQuota{mcpGateway: g}, g.stats
		c.Places = placesFunc(func(r *slots.Request) (slots.Verdict, error) {
			g.note("slot:" + r.Endpoint)
			return slots.Verdict{Admitted: true}, nil
		})
	}, nativeAPI(t, "tools", backend.URL, resourceAuth(mcpResource), "limits: "+limits, `routes: {/**: {serve: false}, /mcp: {scopes: tools, cost: 2, concurrency: 5,
      mcp: {tools: {search: {}, status: {cost: 0}, export_*: {cost: 5, limits: 50/h}, export_keys: {serve: false}, admin: {scopes: admin},
      sized: {cost: {reserve: {from: /params/arguments/n, max: 90}}}}}}}`))
	return g
}

// send returns the response and the events that the request has caused.
func (g *mcpGateway) send(t *testing.T, method, body string, headers ...string) (*response, string) {
	t.Helper()
	head := method + " /tools/mcp HTTP/1.1\r\nHost: tools.example\r\n" + g.token
	for _, h := range headers {
		head += h + "\r\n"
	}
	if !strings.Contains(head, "chunked") {
		head += fmt.Sprintf("Content-Length: %d\r\n", len(body))
	}
	a := ask(t, g.addr, head+"\r\n"+body)
	g.mu.Lock()
	defer g.mu.Unlock()
	events := strings.Join(g.events, " ")
	g.events = nil
	return a, events
}

func toolCall(name string) string {
	return `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"` + name + `"}}`
}

func TestMCPCharges(t *testing.T) {
	t.Parallel()
	g := startMCP(t, "1000/h")
	const free, usual, export = "sent", "=2 slot:/mcp sent", "/mcp#export_*=5 slot:/mcp sent"
	for body, want := range map[string]string{
		toolCall("search"): usual, toolCall("export_a"): export, toolCall(`\u0065xport_a`): export, toolCall("status"): "slot:/mcp sent",
		`{"method":"tools/call","params":{"name":"export_a"}}`:                                      export,
		`{"id":null,"method":"tools\/call","params":{"name":"export_a"}}`:                           export,
		`{"id":1,"params":{"arguments":{"name":"status"},"name":"export_a"},"method":"tools/call"}`: export,
		`{"id":1,"method":"tools/call","params":{"name":"sized","arguments":{"n":7}}}`:              "=7 slot:/mcp sent",

		`{"id":1,"method":"resources/read"}`: usual, `{"id":1,"method":"new/method"}`: usual, `{"method":"new/method"}`: usual,
		`{"id":1,"method":"notifications/x"}`: usual, `{"id":1,"method":"Ping"}`: usual,

		`{"id":1,"method":"initialize"}`: free, `{"id":1,"method":"server/discover"}`: free, `{"id":1,"method":"tools/list"}`: free,
		`{"id":1,"method":"ping"}`: free, `{"id":1,"method":"subscriptions/listen"}`: free, `{"method":"notifications/cancelled"}`: free,
		`{"id":1,"method":"logging/setLevel"}`: free, `{"id":1,"method":"tasks/get"}`: free, `{"id":1,"method":"tasks/result"}`: free,
		`{"id":1,"method":"tasks/cancel"}`: free, `{"id":1,"method":"tasks/update"}`: free,
		`{"id":1,"result":{}}`: free, `{"id":null,"error":{}}`: free,
	} {
		if a, got := g.send(t, "POST", body); got != want {
			t.Errorf("%s: got %q, want %q\n%s", body, got, want, a.raw)
		}
	}
	for _, method := range []string{"GET", "DELETE"} {
		if _, got := g.send(t, method, ""); got != free {
			t.Errorf("%s: %q", method, got)
		}
	}
	if _, got := g.send(t, "POST", gzipText(toolCall("export_a")), "Content-Encoding: gzip"); got != export {
		t.Errorf("compressed: %q", got)
	}
	if _, got := g.send(t, "POST", toolCall("export_a"), "Mcp-Protocol-Version: 2026-07-28", "Mcp-Method: tools/call", "Mcp-Name: =?base64?ZXhwb3J0X2E=?="); got != export {
		t.Errorf("with headers: %q", got)
	}

	g = startMCP(t, "{max: 1000, per: h, beforeAuth: true, counts: requests}")
	for body, want := range map[string]string{`{"id":1,"method":"ping"}`: "early=1 " + free, toolCall("export_a"): "early=1 " + export} {
		if _, got := g.send(t, "POST", body); got != want {
			t.Errorf("%s: got %q, want %q", body, got, want)
		}
	}
}

func gzipText(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = io.WriteString(w, text)
	_ = w.Close()
	return b.String()
}

// TestMCPUnusualRequests checks that none of these requests reaches a quota or the backend.
func TestMCPUnusualRequests(t *testing.T) {
	t.Parallel()
	g := startMCP(t, "1000/h")
	const call, forbidden, modern = `"method":"tools/call",`, `"params":{"name":"export_keys"}`, "Mcp-Protocol-Version: 2026-07-28"
	bad, good := toolCall("export_keys"), toolCall("search")
	for _, tc := range []struct {
		method, body, headers string
		status                int
		part                  string
	}{
		{"POST", bad, "", 200, `"isError":true`},
		{"POST", toolCall("unlisted"), "", 200, "40305"},
		{"POST", toolCall("export_KEYS"), "", 200, "40305"},
		{"POST", gzipText(bad), "Content-Encoding: gzip", 200, "40305"},
		{"POST", toolCall("admin"), "", 403, `error="insufficient_scope", scope="admin tools", resource_metadata=`},
		{"POST", `{` + call + forbidden + `}`, "", 403, "40305"},
		{"POST", `{"id":null,` + call + forbidden + `}`, "", 403, "40305"},
		{"POST", `{"id":"` + strings.Repeat("a", 100_000) + `",` + call + forbidden + `}`, "", 400, "id must be"},
		{"POST", `{"id":{},` + call + forbidden + `}`, "", 400, "id must be"},
		{"POST", `{"id":1,"result":{},` + call + forbidden + `}`, "", 400, "either a method"},
		{"POST", `{"id":1,"error":null,` + call + forbidden + `}`, "", 400, "either a method"},
		{"POST", `{"id":1,` + forbidden + `}`, "", 400, "either a method"},
		{"POST", `{"id":1,"method":["tools/call"],` + forbidden + `}`, "", 400, "method must be"},
		{"POST", `{"id":1,"method":"Tools/Call",` + forbidden + `}`, "", 400, "method must be"},
		{"POST", `{"id":1,"method":"tools/call ",` + forbidden + `}`, "", 400, "method must be"},
		{"POST", `{"id":1,` + call + `"params":["export_keys"]}`, "", 400, "params.name"},
		{"POST", toolCall(`export_keys\u0000`), "", 400, "params.name"},
		{"POST", toolCall(""), "", 400, `"id":1,"error":{"code":40000,`},
		{"POST", `{"id":1,"method":"ping",` + call + forbidden + `}`, "", 400, "40000"},
		{"POST", `{"id":1,"result":{},"Method":"tools/call",` + forbidden + `}`, "", 400, "40000"},
		{"POST", `{"id":1,` + call + `"params":{"name":"search","Name":"export_keys"}}`, "", 400, "40000"},
		{"POST", `{"id":1,` + call + `"params":{"name":"search"},` + forbidden + `}`, "", 400, "40000"},
		{"POST", `{"id":1,` + call + `"params":{"name":"sized","arguments":{"n":1,"N":90}}}`, "", 400, `"id":1,"error":{"code":40000,`},
		{"POST", "[" + good + "," + bad + "]", "", 400, "40000"},
		{"POST", good + "\n" + bad, "", 400, "40000"},
		{"POST", "", "", 400, "40000"},
		{"POST", good, "Content-Encoding: br", 400, "Content-Encoding"},
		{"POST", good, "Content-Type: application/json; charset=utf-16", 400, "Content-Type"},
		{"POST", bad, "Connection: upgrade|Upgrade: websocket", 200, "40305"},
		{"GET", "", "Connection: upgrade|Upgrade: websocket", 400, "upgrades"},
		{"GET", bad, "", 400, "only with POST"},
		{"DELETE", bad, "", 400, "only with POST"},
		{"DELETE", "2\r\n{}\r\n0\r\n\r\n", "Transfer-Encoding: chunked", 400, "only with POST"},
		{"PUT", bad, "", 400, "only with POST"},
		{"PURGE", bad, "", 400, "only with POST"},
		{"POST", bad, "Mcp-Name: search", 400, `"id":1,"error":{"code":-32020`},
		{"POST", good, "Mcp-Name: search|Mcp-Name: export_keys", 400, "-32020"},
		{"POST", good, "Mcp-Name: =?base64?!?=", 400, "-32020"},
		{"POST", `{"id":1,"method":"ping"}`, "Mcp-Method: tools/call", 400, "-32020"},
		{"POST", `{"method":"notifications/x"}`, "Mcp-Method: tools/call", 400, `"id":null`},
		{"POST", good, modern + "|Mcp-Name: search", 400, "Mcp-Method is missing"},
		{"POST", good, modern + "|Mcp-Method: tools/call", 400, "Mcp-Name is missing"},
		{"POST", `{"id":1,"method":"resources/read","params":{"uri":"a"}}`, modern + "|Mcp-Method: resources/read|Mcp-Name: b", 400, "-32020"},
	} {
		a, events := g.send(t, tc.method, tc.body, strings.FieldsFunc(tc.headers, func(r rune) bool { return r == '|' })...)
		if events != "" || a.StatusCode != tc.status || !strings.Contains(a.raw, tc.part) {
			t.Errorf("%s %.100q with %q caused %q\n%s", tc.method, tc.body, tc.headers, events, a.raw)
		}
	}
	if a := ask(t, g.addr, "POST /tools/mcp HTTP/1.1\r\nHost: a\r\nContent-Length: 4194305\r\n"+g.token+"\r\n"); a.code() != 41300 {
		t.Errorf("a large body: %s", a.raw)
	}
	if a := ask(t, g.addr, "POST /tools/mcp HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 100000\r\n\r\n"); !strings.HasPrefix(a.raw, "HTTP/1.1 401") {
		t.Errorf("the body is requested before authentication: %s", a.raw)
	}
}

func TestMCPRejections(t *testing.T) {
	t.Parallel()
	g := startMCP(t, "1000/h")
	exceeded := quota.Verdict{Scope: quota.ScopeEndpoint, RetryAfter: 90 * time.Second}
	const result = `"result":{"resultType":"complete","isError":true,"content":[{"type":"text","text":"`
	for _, tc := range []struct {
		verdict quota.Verdict
		failure error
		body    string
		status  int
		want    string
	}{
		{exceeded, nil, toolCall("export_a"), 200, `{"jsonrpc":"2.0","id":1,` + result + "The tool's limit is reached. Retry in 1m30s, at 20"},
		{exceeded, nil, `{"id":1.0e3,"method":"tools/call","params":{"name":"search"}}`, 200, `"id":1.0e3,` + result},
		{exceeded, nil, `{"id":"\u0061<","method":"tools/call","params":{"name":"search","task":{}}}`, 200, `"id":"\u0061<","error":{"code":20004,`},
		{exceeded, nil, `{"id":1,"method":"resources/read"}`, 200, `"error":{"code":20004,`},
		{exceeded, nil, `{"method":"tools/call","params":{"name":"search"}}`, 403, `"resultCode":20004`},
		{quota.Verdict{Scope: quota.ScopeProduct, Reason: quota.ExceedsBurst}, nil, toolCall("search"), 200, "The product's limit has a burst below the cost of this request. Do not retry"},
		{quota.Verdict{}, errors.New("no leader"), toolCall("search"), 200, result + "The gateway cannot check its limits right now. Retry in a few seconds (error 50300)."},
	} {
		g.decide(tc.verdict, tc.failure)
		if a, events := g.send(t, "POST", tc.body); a.StatusCode != tc.status || !strings.Contains(a.body, tc.want) || strings.Contains(events, "sent") {
			t.Errorf("%s caused %q\n%s", tc.body, events, a.raw)
		}
	}

	g.decide(exceeded, nil)
	g.send(t, "POST", toolCall("export_b"), "X-Request-Id: limited")
	g.send(t, "POST", toolCall("unlisted"), "X-Request-Id: unlisted")
	for id, want := range map[string]string{"limited": "/mcp#export_* export_b 200 20004", "unlisted": "/mcp unlisted 200 40305"} {
		l := g.line(t, id)
		if got := fmt.Sprint(l["endpoint"], " ", l["tool"], " ", l["status"], " ", l["resultCode"]); got != want {
			t.Errorf("logged %q, want %q", got, want)
		}
	}
	if n := g.metric(t, "tollgate_proxy_refusals_total", "/mcp#export_*", "20004"); n != 2 {
		t.Errorf("%v rejections are counted for the entry", n)
	}
	poll.Until(t, "the statistics count both rejections as failures", func() error {
		var got reqstats.Counts
		g.stats.Read("tools", func(endpoint string, c *reqstats.Counts) {
			if endpoint == "/mcp#export_*" {
				got = *c
			}
		})
		return errors.Join(poll.Equal(got.Failures, 2), poll.Equal(got.Successes, 0))
	})
}

// TestMCPBesideOpenRoutes checks that no other spelling of the path leads a tool call to a wider route.
func TestMCPBesideOpenRoutes(t *testing.T) {
	t.Parallel()
	g := startGateway(t, nil, nativeAPI(t, "tools", requestLineBackend(t), "routes: {/mcp: {mcp: {tools: {search: {}}}}, /**: {}, POST /**: {}, 'POST /{a}': {}, POST /m*: {}}"))
	for _, path := range []string{"/mcp", "/mcp/", "/mcp?a", "/MCP", "//mcp", "/mcp//", "/mcp;a", "/%6dcp", "/a/../mcp", "/./mcp"} {
		body := toolCall("export")
		if a := ask(t, g.addr, fmt.Sprintf("POST /tools%s HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body)); a.code() != 40000 && !strings.Contains(a.body, "40305") {
			t.Errorf("%s: %s", path, a.raw)
		}
	}
}

// TestMCPInBrowsers checks that a script can read the session ID and the challenge that starts a login.
func TestMCPInBrowsers(t *testing.T) {
	t.Parallel()
	for cors, want := range map[string]string{
		"https://app.example": "RateLimit, RateLimit-Policy, Mcp-Session-Id",
		"{origins: 'https://app.example', exposeHeaders: X-Trace}":        "X-Trace, Mcp-Session-Id",
		"{origins: 'https://app.example', exposeHeaders: mcp-session-id}": "mcp-session-id",
	} {
		g := startGateway(t, nil, nativeAPI(t, "tools", requestLineBackend(t), resourceAuth(mcpResource), "cors: "+cors, "routes: {/**: {mcp: {tools: {a: {}}}}}"))
		for token, more := range map[string]string{resourceToken(t, mcpResource, ""): "", "": ", Retry-After, WWW-Authenticate"} {
			a := ask(t, g.addr, "GET /tools/mcp HTTP/1.1\r\nHost: a\r\nOrigin: https://app.example\r\n"+token+"\r\n")
			if got := a.Header.Get("Access-Control-Expose-Headers"); got != want+more {
				t.Errorf("%s: HTTP %d exposes %q, want %q", cors, a.StatusCode, got, want+more)
			}
		}
	}
}

func TestMCPExplain(t *testing.T) {
	t.Parallel()
	g := startMCP(t, "1000/h")
	for name, want := range map[string]string{
		"":         "export_* (cost 5; 50 per hour, shared by all callers), export_keys (not served)",
		"export_a": "as 5 units against the API's limit (1000 per hour, shared by all callers), the tool's limit (50 per hour",
		"unlisted": "200 40305",
		"admin":    "403 40302",
	} {
		headers := map[string]string{"Authorization": strings.TrimSpace(strings.TrimPrefix(g.token, "Authorization:")), "Mcp-Name": name}
		e := g.Explain(ExplainRequest{Method: "POST", URL: "/tools/mcp", Headers: headers, Native: func(string) bool { return true }})
		if got := fmt.Sprint(e.Plugins, e.Response); !strings.Contains(got, want) || (e.Request == nil) == (e.Response == nil) {
			t.Errorf("%q: got %s, want %s", name, got, want)
		}
	}

	exhausted := func(string, func(quota.By) []byte) (int64, []quota.Reading, error) {
		limit := quota.Limit{Max: 1000, ResetSeconds: 3600}
		return 1000, []quota.Reading{{Limit: limit, WindowMax: 1000, Used: 1000, Window: 1, WindowEnds: 60_000, Phase: quota.Exhausted}}, nil
	}
	headers := map[string]string{"Authorization": strings.TrimSpace(strings.TrimPrefix(g.token, "Authorization:")), "Mcp-Name": "search"}
	e := g.Explain(ExplainRequest{Method: "POST", URL: "/tools/mcp", Headers: headers, Counters: exhausted})
	if r := e.Response; r == nil || r.Status != http.StatusOK || r.ResultCode != 20004 || r.Headers != nil {
		t.Errorf("an exhausted limit is explained as %+v", r)
	}
}
