package proxy

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

func oneLimit(onUnavailable string) *config.UsageQuota {
	return &config.UsageQuota{Limits: []config.Limit{{Max: 1, ResetTimeSeconds: 1}}, OnUnavailable: onUnavailable}
}

func mockOf(status int, body string) *config.Mock {
	return &config.Mock{Response: config.Response{StatusCode: status, Body: body}}
}

// TestUsageQuota checks what each endpoint is charged and how verdicts and errors become responses.
func TestUsageQuota(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	both := domainOf("both", up.url(), "GET /own/**", "GET /none/**", "GET /empty/**")
	both.Plugins.UsageQuota = oneLimit("")
	both.Endpoints[0].Plugins.UsageQuota = oneLimit("")
	both.Endpoints[2].Plugins.UsageQuota = &config.UsageQuota{}
	endpoint := domainOf("endpoint", up.url(), "GET /own/**", "GET /none/**")
	endpoint.Endpoints[0].Plugins.UsageQuota = oneLimit("")

	var taken []string
	verdict, fail := quota.Verdict{Admitted: true}, error(nil)
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(domain, endpoint string) (quota.Verdict, error) {
			taken = append(taken, domain+"|"+endpoint)
			return verdict, fail
		})
	}, both, endpoint)

	for target, want := range map[string]string{
		"/both/own/a":      "both|GET /own/**",
		"/both/none/a":     "both|",
		"/both/empty/a":    "both|",
		"/both/unknown":    "",
		"/endpoint/own/a":  "endpoint|GET /own/**",
		"/endpoint/none/a": "",
		"/unknown/own/a":   "",
		"/both/own/%zz":    "",
		// However it is spelled, it is the endpoint with the quota.
		"/endpoint/%6fwn/a":   "endpoint|GET /own/**",
		"/endpoint//own/a":    "endpoint|GET /own/**",
		"/endpoint/own/%2561": "endpoint|GET /own/**",
	} {
		taken = nil
		g.get(t, target)
		if got := strings.Join(taken, " "); got != want {
			t.Errorf("%s: took %q, want %q", target, got, want)
		}
	}

	up.requests()
	for _, tc := range []struct {
		after time.Duration
		want  string
	}{{0, "1"}, {time.Nanosecond, "1"}, {time.Second, "1"}, {time.Second + 1, "2"}, {90 * time.Second, "90"}, {31_536_000 * time.Second, "31536000"}} {
		verdict = quota.Verdict{RetryAfter: tc.after}
		a := g.get(t, "/both/own/a")
		if a.StatusCode != 403 || a.body != `{"header":{"resultCode":20004,"resultMessage":"20004 Usage quota exceeded","isSuccessful":false}}` ||
			a.Header.Get("Content-Type") != "application/json;charset=UTF-8" || a.Header.Get("Retry-After") != tc.want || a.Close {
			t.Errorf("after %v: got %s", tc.after, a.raw)
		}
	}
	fail = errors.New("no quorum")
	a := g.get(t, "/both/own/a")
	if a.StatusCode != 503 || a.code() != 50300 || a.Header.Get("Retry-After") != "" {
		t.Errorf("undecided: got %s", a.raw)
	}
	if got := up.requests(); len(got) > 0 {
		t.Errorf("rejected requests reached the backend: %q", got)
	}
	if n := g.metric(t, "tollgate_proxy_refusals_total", "20004"); n != 6 {
		t.Errorf("%v rejections counted, want 6", n)
	}
}

// TestOnUnavailable checks that an undecided request passes only if all its quotas fail open, with endpoints
// inheriting the API's setting.
func TestOnUnavailable(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	admitted := 0
	var domains []*config.API
	type choice struct{ domain, endpoint string }
	var choices []choice
	for _, domain := range []string{"none", "", "reject", "admit"} {
		for _, endpoint := range []string{"none", "", "reject", "admit"} {
			d := domainOf(fmt.Sprint("d", len(domains)), up.url(), "GET /**")
			if domain != "none" {
				d.Plugins.UsageQuota = oneLimit(domain)
			}
			if endpoint != "none" {
				d.Endpoints[0].Plugins.UsageQuota = oneLimit(endpoint)
			}
			domains, choices = append(domains, d), append(choices, choice{domain, endpoint})
		}
	}
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) { return quota.Verdict{}, errors.New("no quorum") })
	}, domains...)
	for i, c := range choices {
		passes := func(s string) bool { return s == "none" || s == "admit" }
		want := 503
		if passes(c.domain) && (passes(c.endpoint) || c.domain == "admit" && c.endpoint == "") {
			want = 200
			if c.domain == "admit" || c.endpoint == "admit" {
				admitted++
			}
		}
		if a := g.get(t, "/"+domains[i].Key+"/a"); a.StatusCode != want {
			t.Errorf("API %q, endpoint %q: got %d, want %d", c.domain, c.endpoint, a.StatusCode, want)
		}
	}
	if n := g.metric(t, "tollgate_proxy_quota_unavailable_admitted_total"); n != float64(admitted) {
		t.Errorf("%v admissions counted, want %d", n, admitted)
	}
}

// TestMock checks that MOCK returns the configured response after the quota check, without calling the backend.
func TestMock(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	d := domainOf("test", up.url(), "GET /m", "HEAD /m", "GET /empty", "GET /none")
	d.Plugins.UsageQuota = oneLimit("")
	m := &config.Mock{Response: config.Response{StatusCode: 418, Body: "tea",
		Headers: map[string]string{"Content-Type": "text/tea", "X-B": "2", "X-A": "1\r\nEvil: 1", "Set-Cookie": "a=1",
			"Content-Length": "99", "Transfer-Encoding": "chunked", "Connection": "close"}}}
	d.Endpoints[0].Plugins.Mock, d.Endpoints[1].Plugins.Mock = m, m
	d.Endpoints[2].Plugins.Mock = mockOf(200, "")
	d.Endpoints[3].Plugins.Mock = mockOf(204, "never sent")
	verdict := quota.Verdict{Admitted: true}
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) { return verdict, nil })
	}, d)
	const head = "HTTP/1.1 418 I'm a teapot\r\nContent-Length: 3\r\nContent-Type: text/tea\r\nSet-Cookie: a=1\r\nX-A: 1  Evil: 1\r\nX-B: 2\r\n\r\n"
	c := dial(t, g.addr)
	defer c.Close()
	for range 2 {
		for _, tc := range []struct{ method, path, want string }{
			{"GET", "/m", head + "tea"},
			{"HEAD", "/m", head},
			{"GET", "/empty", "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"},
			{"GET", "/none", "HTTP/1.1 204 No Content\r\n\r\n"},
		} {
			c.send(tc.method + " /test" + tc.path + " HTTP/1.1\r\nHost: h\r\n\r\n")
			if a := c.readFor(tc.method); a == nil || undated(a) != tc.want {
				t.Errorf("%s %s: got\n%q, want\n%q", tc.method, tc.path, undated(a), tc.want)
			}
		}
	}
	verdict = quota.Verdict{}
	if a := g.get(t, "/test/m"); a.code() != 20004 {
		t.Errorf("over quota: got %s", a.raw)
	}
	if got := up.requests(); len(got) > 0 {
		t.Errorf("reached the backend: %q", got)
	}
}

// TestHeaderRequest checks that HEADER overrides request headers from any source.
func TestHeaderRequest(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, parsed(t, "test", up.url(), "",
		`POST /a "HEADER":{"requestHeaders":{"X-B":"2","x-a":"1","Authorization":"Basic xyz","Content-Type":"text/plain","X-Empty":""}}`,
		`POST /forwarded "HEADER":{"requestHeaders":{"X-Forwarded-For":"192.0.2.9","x-forwarded-host":"api.example","X-Forwarded-Proto":"https","X-Real-IP":"192.0.2.9"}}`,
		`POST /prefix "HEADER":{"requestHeaders":{"x-forwarded-prefix":"/other","FORWARDED":"for=_hidden"}}`,
		`POST /none "HEADER":{}`))
	host := up.Addr().String()
	const from = "X-Forwarded-For: 127.0.0.1\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Host: h:1\r\n"
	const behind = "X-Forwarded-Prefix: /test\r\nForwarded: for=127.0.0.1;host=\"h:1\";proto=http\r\n"
	const end = "Content-Length: 1\r\n\r\nx"
	const tail = from + behind + end
	const sent = "X-A: old\r\nX-C: 3\r\nX-a: older\r\nauthorization: mine\r\nContent-Type: text/old\r\n"
	for path, want := range map[string]string{
		"/a":         "X-C: 3\r\nAuthorization: Basic xyz\r\nContent-Type: text/plain\r\nX-B: 2\r\nX-Empty: \r\nx-a: 1\r\n" + tail,
		"/forwarded": sent + "X-Forwarded-For: 192.0.2.9\r\nX-Forwarded-Proto: https\r\nX-Real-IP: 192.0.2.9\r\nx-forwarded-host: api.example\r\n" + behind + end,
		"/prefix":    sent + "FORWARDED: for=_hidden\r\nx-forwarded-prefix: /other\r\n" + from + end,
		"/none":      sent + tail,
	} {
		for range 2 {
			a := ask(t, g.addr, "POST /test"+path+" HTTP/1.1\r\nHost: h:1\r\n"+sent+"X-Real-Ip: 1.1.1.1\r\nContent-Length: 1\r\n\r\nx")
			want := "POST " + path + " HTTP/1.1\r\nHost: " + host + "\r\n" + want
			if heard := strings.Join(up.requests(), "|"); a == nil || a.StatusCode != 200 || heard != want {
				t.Errorf("%s: got %+v, forwarded as\n%q, want\n%q", path, a, heard, want)
			}
		}
	}
}

// TestHeaderResponse checks that HEADER modifies backend and mock responses, but not gateway errors.
func TestHeaderResponse(t *testing.T) {
	t.Parallel()
	say := ok200
	up := startRecorder(t, func(c net.Conn, n int, request string) bool { return says(say)(c, n, request) })
	gone := vacant(t)
	const set = `"HEADER":{"responseHeaders":{"x-set":"1","Server":"ours","Content-Type":"text/ours","Set-Cookie":"c=3","Cache-Control":"no-store"}}`
	g := startGateway(t, nil,
		parsed(t, "test", up.url(), "", "GET /a "+set, "HEAD /a "+set,
			"GET /mock "+set+`,"MOCK":{"statusCode":418,"headers":{"X-Set":"0","X-Mock":"1"},"body":"tea"}`,
			"GET /broken "+set+`,"URI_REWRITE":{"uriPattern":"/(","rewriteUri":"/"}`),
		parsed(t, "gone", gone.url(), "", "GET /a "+set))
	const ours = "x-set: 1\nserver: ours\ncontent-type: text/ours\nset-cookie: c=3\ncache-control: no-store\n"
	list := func(a *response) string {
		var b strings.Builder
		for _, name := range []string{"X-Set", "Server", "Content-Type", "Set-Cookie", "Cache-Control", "X-Mock", "X-Up"} {
			for _, v := range a.Header[name] {
				b.WriteString(strings.ToLower(name) + ": " + v + "\n")
			}
		}
		return b.String()
	}
	for _, tc := range []struct {
		method, target, say string
		status              int
		want                string
	}{
		{"GET", "/test/a", ok200, 200, ours},
		{"GET", "/test/a", "HTTP/1.1 200 OK\r\nX-SET: 0\r\nX-Set: 00\r\nServer: up\r\nContent-Type: text/up\r\nSet-Cookie: a=1\r\nSet-Cookie: c=0\r\nCache-Control: public\r\nX-Up: 1\r\nContent-Length: 2\r\n\r\nok", 200, ours + "x-up: 1\n"},
		{"GET", "/test/a", "HTTP/1.1 500 Oops\r\nContent-Length: 2\r\n\r\nok", 500, ours},
		{"GET", "/test/a", "HTTP/1.1 304 Not Modified\r\n\r\n", 304, ours},
		{"HEAD", "/test/a", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n", 200, ours},
		{"GET", "/test/mock", "", 418, ours + "x-mock: 1\n"},
		{"GET", "/test/broken", "", 500, "content-type: application/json;charset=UTF-8\n"},
		{"GET", "/test/nope", "", 404, "content-type: application/json;charset=UTF-8\n"},
		{"GET", "/gone/a", "", 502, "content-type: application/json;charset=UTF-8\n"},
	} {
		say = tc.say
		c := dial(t, g.addr)
		for range 2 {
			c.send(tc.method + " " + tc.target + " HTTP/1.1\r\nHost: h\r\n\r\n")
			if a := c.readFor(tc.method); a == nil || a.StatusCode != tc.status || list(a) != tc.want {
				t.Errorf("%s: got\n%s\nwant %d\n%s", tc.target, a.raw, tc.status, tc.want)
			}
		}
		c.Close()
	}
}

// TestHeaderUnchecked checks that even an unvalidated configuration cannot break the framing.
func TestHeaderUnchecked(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	d := domainOf("test", up.url(), "GET /a")
	bad := map[string]string{"Content-Length": "9", "Transfer-Encoding": "chunked", "Connection": "close", "Host": "evil", "X-A": "1"}
	d.Endpoints[0].Plugins.Header = &config.Header{RequestHeaders: bad, ResponseHeaders: bad}
	g := startGateway(t, nil, d)
	a := g.get(t, "/test/a")
	if a.body != "ok" || a.Close || a.Header.Get("X-A") != "1" || a.Header.Get("Host") != "" {
		t.Errorf("got %s", a.raw)
	}
	if heard := up.requests(); len(heard) != 1 || strings.Contains(heard[0], "evil") || strings.Contains(heard[0], "chunked") || !strings.Contains(heard[0], "X-A: 1\r\n") {
		t.Errorf("went on as %q", heard)
	}
}

// TestOrderOfPlugins checks the plugin order given in docs/reference/toast.md.
func TestOrderOfPlugins(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	pre := startRecorder(t, says(ok200))
	const acl = `"IPACL":{"isPermit":false,"ipList":[{"ip":"127.0.0.1"}]},`
	const maintenance = `"MAINTENANCE":{"isUse":true,"statusCode":503,"body":"later"},`
	const counted = `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":60}]}`
	const hmac = `,"HMAC":{"secretKey":"test","clockSkew":0}`
	endpoints := []string{
		`GET /all "PRE_API":{"method":"GET","url":"` + pre.url() + `"},"URI_REWRITE":{"uriPattern":"/(","rewriteUri":"/"},"MOCK":{"statusCode":201}`,
		`GET /mock "PRE_API":{"method":"GET","url":"` + pre.url() + `"},"MOCK":{"statusCode":201}`,
	}
	var left, taken int
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) {
			taken++
			left--
			return quota.Verdict{Admitted: left >= 0, RetryAfter: time.Minute}, nil
		})
	},
		parsed(t, "acl", up.url(), acl+maintenance+counted+hmac+","+corsAny, endpoints...),
		parsed(t, "maintenance", up.url(), maintenance+counted+hmac+","+corsAny, endpoints...),
		parsed(t, "hmac", up.url(), counted+hmac+","+corsAny, endpoints...))

	const unsigned = "20001 HMAC authentication failed (The timestamp field is empty)"
	const preflight = "OPTIONS %s HTTP/1.1\r\nHost: h\r\nOrigin: https://a.example\r\nAccess-Control-Request-Method: GET\r\n\r\n"
	now := stamp(time.Now())
	left = 4
	for _, tc := range []struct {
		name, raw      string
		status         int
		holds          string
		taken, preAPIs int
	}{
		{"preflight first", fmt.Sprintf(preflight, "/acl/all"), 200, "", 0, 0},
		{"then the endpoint", withFields("/acl/nope", ""), 404, "40401 ", 0, 0},
		{"then IPACL", withFields("/acl/all", ""), 403, "40300 ", 0, 0},
		{"then MAINTENANCE", withFields("/maintenance/all", ""), 503, "later", 0, 0},
		{"then the quota, for who is not known as well", withFields("/hmac/all", ""), 401, unsigned, 1, 0},
		{"and wrongly signed", signed("Test", "/hmac/mock", now), 401, "(Invalid authorization)", 1, 0},
		{"then the Pre API, then the rewrite", signed("test", "/hmac/all", now), 500, "20005 ", 1, 1},
		{"then the mock", signed("test", "/hmac/mock", now), 201, "", 1, 1},
		{"used up: also for who is not known", withFields("/hmac/all", ""), 403, "20004 ", 1, 0},
		{"used up: wrongly signed", signed("Test", "/hmac/mock", now), 403, "20004 ", 1, 0},
		{"used up: well signed", signed("test", "/hmac/mock", now), 403, "20004 ", 1, 0},
		{"used up: preflight", fmt.Sprintf(preflight, "/hmac/mock"), 200, "", 0, 0},
	} {
		taken = 0
		a := ask(t, g.addr, tc.raw)
		if a == nil || a.StatusCode != tc.status || !strings.Contains(a.body, tc.holds) {
			t.Errorf("%s: got %+v, want %d %q", tc.name, a, tc.status, tc.holds)
		}
		if n := len(pre.requests()); taken != tc.taken || n != tc.preAPIs {
			t.Errorf("%s: %d counted and %d Pre APIs asked, want %d and %d", tc.name, taken, n, tc.taken, tc.preAPIs)
		}
	}
	if got := up.requests(); len(got) > 0 {
		t.Errorf("reached the backend: %q", got)
	}
}

// TestRewriteWithAQuery checks rewrites whose template has a query or starts with a group.
func TestRewriteWithAQuery(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, parsed(t, "k", up.url(), "",
		`GET /users/** "URI_REWRITE":{"uriPattern":"/users/(.*)","rewriteUri":"/show?user=%1"}`,
		`GET /old/** "URI_REWRITE":{"uriPattern":"/old(.*)","rewriteUri":"%1"}`))
	for target, want := range map[string]string{
		"/k/users/7":           "GET /show?user=7 ",
		"/k/users/7?a=1&b":     "GET /show?user=7&a=1&b ",
		"/k/users/7?":          "GET /show?user=7 ",
		"/k/users/a&admin=1/x": "GET /show?user=a%26admin%3D1%2Fx ",
		"/k/users/%ED%95%9C?%": "GET /show?user=%ED%95%9C&% ",
		"/k/old/x?q":           "GET /x?q ",
	} {
		a := g.get(t, target)
		if got := up.requests(); a.StatusCode != 200 || len(got) != 1 || !strings.HasPrefix(got[0], want) {
			t.Errorf("%s: got %d, the backend got %q, want %q", target, a.StatusCode, got, want)
		}
	}
	if a := g.get(t, "/k/old"); a.StatusCode != 500 || !strings.Contains(a.body, "20006 Rewrite URI's syntax is invalid") {
		t.Errorf("a result without a slash got %d %s", a.StatusCode, a.body)
	}
}

// TestRedirects checks that a rewritten Location leads to the same resource through the gateway, for any Host.
func TestRedirects(t *testing.T) {
	t.Parallel()
	var location atomic.Value
	up := startRecorder(t, func(c net.Conn, n int, r string) bool {
		return says("HTTP/1.1 302 Found\r\nLOCATION: "+location.Load().(string)+"\r\nContent-Location: /b\r\nContent-Length: 0\r\n\r\n")(c, n, r)
	})
	g := startGateway(t, nil, domainOf("test", up.url()+"/v1", everything...))
	for from, to := range map[string]string{
		"/v1/b?c=/d":         "/test/b?c=/d",
		up.url() + "/v1/b":   "/test/b",
		up.url() + "/login":  up.url() + "/login",
		"https://other/v1/b": "https://other/v1/b",
		"b":                  "b",
	} {
		location.Store(from)
		a := ask(t, g.addr, "GET /test/a HTTP/1.1\r\nHost: evil\r\n\r\n")
		if a == nil || !strings.Contains(a.raw, "\r\nLOCATION: "+to+"\r\nContent-Location: /b\r\n") {
			t.Errorf("%s: got %q, want %s", from, a.raw, to)
		}
	}
	// A server that is told the client's Host may take that for its own.
	d := domainOf("test", up.url()+"/v1", everything...)
	d.Plugins.HTTPProxy.HostHeader = config.HostOfClient
	g.deploy(t, 2, d)
	location.Store("https://shop.example/v1/b")
	if a := ask(t, g.addr, "GET /test/a HTTP/1.1\r\nHost: shop.example\r\n\r\n"); a == nil || !strings.Contains(a.raw, "\r\nLOCATION: /test/b\r\n") {
		t.Errorf("got %q", a.raw)
	}
}

// redirecting is a backend that answers each request with the field that
// is stored there.
func redirecting(t *testing.T) (up *recorder, field *atomic.Value) {
	field = new(atomic.Value)
	return startRecorder(t, func(c net.Conn, n int, r string) bool {
		return says("HTTP/1.1 302 Found\r\n"+field.Load().(string)+"\r\nContent-Length: 0\r\n\r\n")(c, n, r)
	}), field
}

// TestRedirectsOfServersThatKnowThePrefix checks redirects from a backend that honors X-Forwarded-Prefix.
func TestRedirectsOfServersThatKnowThePrefix(t *testing.T) {
	t.Parallel()
	up, field := redirecting(t)
	g := startGateway(t, trusting(t, "127.0.0.0/8"),
		domainOf("shop", up.url(), "GET /list", "POST /new", "GET /items/{id}", "GET /", "OPTIONS /**"),
		domainOf("orders", up.url(), "GET /{id}", "GET /orders/{id}"),
		domainOf("all", up.url(), everything...),
		domainOf("v", up.url()+"/v1", "GET /list"),
	)
	for _, tc := range []struct{ request, outer, location, want string }{
		{"/shop/list", "", "/shop/new", "/shop/new"},
		{"/shop/list", "", "/shop/items/%31?a=/b#c", "/shop/items/%31?a=/b#c"},
		{"/shop/list", "", "/shop", "/shop"},
		{"/shop/list", "", up.url() + "/shop/new", "/shop/new"},
		{"/shop/list", "", "http://gateway.example/shop/new", "http://gateway.example/shop/new"},
		{"/shop/list", "", "/new", "/shop/new"},
		{"/shop/list", "", "/shopping", "/shop/shopping"},
		{"/shop/list", "", "/shop/unknown", "/shop/shop/unknown"},
		{"/shop/list", "/outer", "/outer/shop/new", "/outer/shop/new"},
		{"/shop/list", "/outer", "/new", "/shop/new"},
		// The path with the prefix is an endpoint's as well.
		{"/orders/1", "", "/orders/17", "/orders/orders/17"},
		{"/orders/1", "", "/17", "/orders/17"},
		{"/all/a", "", "/all/b", "/all/all/b"},
		// The server's URL has a path of its own.
		{"/v/list", "", "/v1/list", "/v/list"},
		{"/v/list", "", "/v/v1/list", "/v/list"},
		{"/v/list", "", "/v/list", "/v/list"},
		{"/v/list", "", "/login", "/login"},
	} {
		field.Store("Location: " + tc.location)
		outer := ""
		if tc.outer != "" {
			outer = "X-Forwarded-Prefix: " + tc.outer + "\r\n"
		}
		a := ask(t, g.addr, "GET "+tc.request+" HTTP/1.1\r\nHost: gateway.example\r\n"+outer+"\r\n")
		if a == nil || a.Header.Get("Location") != tc.want {
			t.Errorf("%+v: got %+v", tc, a)
		}
	}
}

// TestCookiePaths checks that rewritten cookies cover the paths that the backend intended.
func TestCookiePaths(t *testing.T) {
	t.Parallel()
	up, field := redirecting(t)
	off := domainOf("off", up.url(), everything...)
	no := false
	off.Plugins.HTTPProxy.RewriteRedirects = &no
	g := startGateway(t, nil, domainOf("shop", up.url(), everything...), domainOf("v", up.url()+"/v1/api", everything...), off)
	for _, tc := range []struct{ key, cookie, want string }{
		{"shop", "a=b; Path=/account", "a=b; Path=/shop/account"},
		{"shop", "a=b;path = /account ;Secure", "a=b;path = /shop/account ;Secure"},
		{"shop", "a=b; Path=/x; HttpOnly; PATH=/y; Secure", "a=b; Path=/shop/x; HttpOnly; PATH=/shop/y; Secure"},
		{"shop", "a=b; Path=/", ""},
		{"shop", "a=b; Path=/shop/account", ""},
		{"shop", "a=b; Path=/shop", ""},
		{"shop", "a=b; Path=/shopping", "a=b; Path=/shop/shopping"},
		{"shop", "a=b; Path=/off/x", ""}, // another API's, which is told so
		{"shop", "a=b", ""},
		{"shop", "path=/x", ""}, // the cookie's own name
		{"shop", "a=b; Path", ""},
		{"shop", "a=b; Path=", ""},
		{"shop", "a=b; Path=x", ""},
		{"shop", "a=b; Max-Age=/x;", ""},
		{"off", "a=b; Path=/account", ""},
		{"v", "a=b; Path=/v1/api/account", "a=b; Path=/v/account"},
		{"v", "a=b; Path=/v1/api", "a=b; Path=/v"},
		{"v", "a=b; Path=/v1/; Secure", "a=b; Path=/v; Secure"},
		{"v", "a=b; Path=/account", "a=b; Path=/v/account"},
		{"v", "a=b; Path=/v/v1/api/account", "a=b; Path=/v/account"},
		{"v", "a=b; Path=/v/account", ""},
	} {
		field.Store("Set-Cookie: " + tc.cookie + "\r\nSet-Cookie: c=d")
		if tc.want == "" {
			tc.want = tc.cookie
		}
		a := g.get(t, "/"+tc.key+"/a")
		if !strings.Contains(a.raw, "\r\nSet-Cookie: "+tc.want+"\r\nSet-Cookie: c=d\r\n") {
			t.Errorf("%s, %s: got %s, want %s", tc.key, tc.cookie, a.raw, tc.want)
		}
	}
}

// parsed makes a domain as a node does: of a document. plugins are the members
// beside HTTP_PROXY; an endpoint is "METHOD /pattern" and, behind a space, the
// members of its plugins.
func parsed(t testing.TB, key, url, plugins string, endpoints ...string) *config.API {
	t.Helper()
	if plugins != "" {
		plugins = "," + plugins
	}
	paths := map[string][]string{}
	var order []string
	for _, e := range endpoints {
		method, rest, _ := strings.Cut(e, " ")
		pattern, own, _ := strings.Cut(rest, " ")
		if paths[pattern] == nil {
			order = append(order, pattern)
		}
		paths[pattern] = append(paths[pattern], fmt.Sprintf(`%q:{"responses":{},"x-toastcloud-apigw":{"plugins":{%s}}}`, strings.ToLower(method), own))
	}
	var list []string
	for _, pattern := range order {
		list = append(list, fmt.Sprintf(`%q:{%s}`, pattern, strings.Join(paths[pattern], ",")))
	}
	doc, err := parseTOAST(t, fmt.Appendf(nil,
		`{"swagger":"2.0","info":{"title":"The %s API"},"basePath":"/%s","x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}%s}},"paths":{%s}}`,
		key, key, url, plugins, strings.Join(list, ",")), reader.Options{})
	if err != nil {
		t.Fatalf("API %s: %v", key, err)
	}
	return doc.API
}

// stamp is the X-TC-Timestamp of a moment.
func stamp(at time.Time) string { return at.Format("2006-01-02T15:04:05Z07:00") }

// signed is a GET with the header fields of HMAC.
func signed(secret, target, timestamp string) string {
	return "GET " + target + " HTTP/1.1\r\nHost: h\r\nX-TC-Timestamp: " + timestamp +
		"\r\nAuthorization: " + hmacsign.Sign(secret, "GET", target, timestamp) + "\r\n\r\n"
}

// token is an HS256 JWT, made without the library that checks it.
func token(secret, claims string) string {
	enc := base64.RawURLEncoding.EncodeToString
	text := enc([]byte(`{"alg":"HS256","typ":"JWT"}`)) + "." + enc([]byte(claims))
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(text))
	return text + "." + enc(mac.Sum(nil))
}

// withFields is a GET with header fields, each with its line end.
func withFields(target, fields string) string {
	return "GET " + target + " HTTP/1.1\r\nHost: h\r\n" + fields + "\r\n"
}
