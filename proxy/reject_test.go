package proxy

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestRejected sends a corpus of invalid raw requests. Each must get an error (40000 by default) and a closed
// connection, without reaching the backend.
func TestRejected(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))

	get := func(target string) string { return "GET " + target + " HTTP/1.1\r\nHost: h\r\n\r\n" }
	with := func(header string) string {
		return "POST /test/a HTTP/1.1\r\nHost: h\r\n" + header + "\r\n\r\nabc"
	}
	const smuggled = "GET /test/smuggled HTTP/1.1\r\nHost: h\r\n\r\n"
	chunked := func(body string) string {
		return "POST /test/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n" + body
	}
	cases := []struct {
		name, raw string
		code      int // 0: 40000
	}{
		{"CL and TE", with("Content-Length: 3\r\nTransfer-Encoding: chunked"), 0},
		{"TE and CL", "POST /test/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n3\r\nabc\r\n0\r\n\r\n" + smuggled, 0},
		{"TE identity and CL", with("Transfer-Encoding: identity\r\nContent-Length: 3"), 0},
		{"TE identity", with("Transfer-Encoding: identity"), 0},
		{"TE xchunked", with("Transfer-Encoding: xchunked"), 0},
		{"TE gzip, chunked", with("Transfer-Encoding: gzip, chunked"), 0},
		{"TE twice", with("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked"), 0},
		{"TE with VT", with("Transfer-Encoding: \vchunked"), 0},
		{"TE in HTTP/1.0", "POST /test/a HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n", 0},
		{"CL twice equal", with("Content-Length: 3\r\nContent-Length: 3"), 0},
		{"CL twice", with("Content-Length: 3\r\nContent-Length: 4"), 0},
		{"CL list", with("Content-Length: 3, 3"), 0},
		{"CL +3", with("Content-Length: +3"), 0},
		{"CL 0x3", with("Content-Length: 0x3"), 0},
		{"CL -1", with("Content-Length: -1"), 0},
		{"CL 20 digits", with("Content-Length: 99999999999999999999"), 0},
		{"CL empty", with("Content-Length: "), 0},

		{"space before colon", with("Content-Length : 3"), 0},
		{"space in name", with("Content Length: 3"), 0},
		{"space in a custom name", with("Foo Bar: 3"), 0},
		{"no name", with(": v"), 0},
		{"no colon", with("nocolon"), 0},
		{"leading space line", "GET /test/a HTTP/1.1\r\n Host: h\r\n\r\n", 0},
		{"fold hides TE", with("X: a\r\n Transfer-Encoding: chunked"), 0},
		{"fold hides a key", with("X: a\r\n\tX-Api-Key: b"), 0},
		{"empty fold", with("X: a\r\n \r\nY: b"), 0},
		{"name in UTF-8", with("Hé: 1"), 0},
		{"underscore", with("X_Api_Key: 1"), 0},
		{"underscore beside", with("X-Api-Key: 1\r\nX_Api_Key: 2"), 0},
		{"bare LF", with("X: 1\nY: 2"), 0},
		{"bare LF at the end", "GET /test/a HTTP/1.1\r\nHost: h\r\nX: 1\n\r\n" + smuggled, 0},
		{"two LF and a second request", "GET /test/a HTTP/1.1\r\nHost: h\r\nX: 1\n\n" + smuggled, 0},
		{"LF behind the request line", "GET /test/a HTTP/1.1\nHost: h\r\n\r\n", 0},
		{"LF everywhere", "GET /test/a HTTP/1.1\nHost: h\n\n", 0},
		{"LF before the request line", "\nGET /test/a HTTP/1.1\r\nHost: h\r\n\r\n", 0},
		{"bare CR", with("X: 1\rY: 2"), 0},
		{"CR CR LF", with("X: 1\r"), 0},
		{"NUL", with("X: a\x00b"), 0},
		{"DEL", with("X: a\x7fb"), 0},

		{"HTTP/0.9", "GET /test/a HTTP/0.9\r\nHost: h\r\n\r\n", 0},
		{"HTTP/1.2", "GET /test/a HTTP/1.2\r\nHost: h\r\n\r\n", 0},
		{"HTTP/2.0", "GET /test/a HTTP/2.0\r\nHost: h\r\n\r\n", 0},
		{"version with a space", "GET /test/a HTTP/1.1 \r\nHost: h\r\n\r\n", 0},
		{"no version", "GET /test/a\r\nHost: h\r\n\r\n", 0},
		{"HTTP/2 preface", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 0},
		{"TLS", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n", 0},
		{"method get", "get /test/a HTTP/1.1\r\nHost: h\r\n\r\n", 50100},
		{"method FOO", "FOO /test/a HTTP/1.1\r\nHost: h\r\n\r\n", 50100},
		{"CONNECT", "CONNECT h:80 HTTP/1.1\r\nHost: h\r\n\r\n", 50100},
		{"CONNECT to a path", "CONNECT /test/a HTTP/1.1\r\nHost: h\r\n\r\n", 50100},
		{"TRACE", "TRACE /test/a HTTP/1.1\r\nHost: h\r\n\r\n", 50100},
		{"long method", strings.Repeat("A", 10<<10) + " /test/a HTTP/1.1\r\nHost: h\r\n\r\n", 50100},
		{"method with a comma", "GE,T /test/a HTTP/1.1\r\nHost: h\r\n\r\n", 0},

		{"no Host", "GET /test/a HTTP/1.1\r\n\r\n", 0},
		{"empty Host", "GET /test/a HTTP/1.1\r\nHost:\r\n\r\n", 0},
		{"Host twice", "GET /test/a HTTP/1.1\r\nHost: h\r\nHost: h\r\n\r\n", 0},
		{"Host with userinfo", "GET /test/a HTTP/1.1\r\nHost: u:p@x\r\nAuthorization: mine\r\n\r\n", 0},
		{"Host with a space", "GET /test/a HTTP/1.1\r\nHost: x y\r\n\r\n", 0},
		{"Host with a path", "GET /test/a HTTP/1.1\r\nHost: x/..\r\n\r\n", 0},
		{"Host half a bracket", "GET /test/a HTTP/1.1\r\nHost: [::1\r\n\r\n", 0},
		{"Host port 99999", "GET /test/a HTTP/1.1\r\nHost: x:99999\r\n\r\n", 0},
		{"Host port x", "GET /test/a HTTP/1.1\r\nHost: x:8x\r\n\r\n", 0},
		{"Host in 1.0", "GET /test/a HTTP/1.0\r\nHost: u@x\r\n\r\n", 0},

		{"absolute-form of another host", get("http://evil/test/a"), 0},
		{"absolute-form of another port", get("http://h:81/test/a"), 0},
		{"absolute-form without a host", "GET http:///test/a HTTP/1.0\r\n\r\n", 0},
		{"absolute-form, Host missing", "GET http://h/test/a HTTP/1.0\r\n\r\n", 0},
		{"absolute-form of another scheme", get("ftp://h/test/a"), 0},
		{"authority-form", get("h:80"), 0},
		{"absolute-form with userinfo", "GET http://u:p@h/test/a HTTP/1.1\r\nHost: h\r\nAuthorization: mine\r\n\r\n", 0},
		{"asterisk-form of GET", get("*"), 0},
		{"no slash", get("test/a"), 0},
		{"dot segments", get("/test/a/../admin"), 0},
		{"dot segments at the end", get("/test/a/.."), 0},
		{"one dot", get("/test/./a"), 0},
		{"dot segment as key", get("/../test/a"), 0},
		{"encoded dots", get("/test/a/%2e%2e/admin"), 0},
		{"half encoded dots", get("/test/a/.%2E/admin"), 0},
		{"dots with params", get("/test/a/..;/admin"), 0},
		{"encoded dots with params", get("/test/a/%2e%2e;x=1/admin"), 0},
		{"dots with encoded params", get("/test/a/..%3bx/admin"), 0},
		{"one dot with params", get("/test/a/.;x/admin"), 0},
		{"encoded slash", get("/test/a%2fb"), 0},
		{"encoded slash in the key", get("/test%2Fa"), 0},
		{"encoded backslash", get("/test/a%5cb"), 0},
		{"backslash", get(`/test/a\b`), 0},
		{"bad encoding", get("/test/%zz"), 0},
		{"short encoding", get("/test/%2"), 0},
		{"lone percent", get("/test/100%"), 0},
		{"encoded NUL", get("/test/%00"), 0},
		{"encoded CR LF", get("/test/a%0d%0aX:%20y"), 0},
		{"encoded DEL", get("/test/%7f"), 0},
		{"overlong dot", get("/test/%c0%ae%c0%ae/admin"), 0},
		{"overlong slash", get("/test/%e0%80%af"), 0},
		{"half a character", get("/test/%ea%b0"), 0},
		{"encoded NEL", get("/test/%c2%85"), 0},
		{"encoded line separator", get("/test/%e2%80%a8"), 0},
		{"raw UTF-8", get("/test/é"), 0},
		{"raw UTF-8 in the query", get("/test/a?é"), 0},
		{"fragment", get("/test/a#b"), 0},
		{"fragment in the query", get("/test/a?b#c"), 0},
		{"control in the target", get("/test/a\tb"), 0},
		{"CR in the target", get("/test/a\rb"), 0},
		{"space in the target", get("/test/a b"), 0},

		{"Authorization twice", with("Authorization: a\r\nAuthorization: b"), 0},
		{"timestamp twice", with("X-TC-Timestamp: a\r\nx-tc-timestamp: b"), 0},
		{"Content-Type twice", with("Content-Type: a/b\r\nContent-Type: c/d"), 0},
		{"Origin twice", with("Origin: http://a\r\nOrigin: http://b"), 0},
		{"Expect twice", with("Expect: 100-continue\r\nExpect: 100-continue"), 0},
		{"unknown Expect", with("Expect: the worst"), 41700},
		{"Connection names Authorization", with("Authorization: a\r\nConnection: close, authorization"), 0},
		{"Connection names a timestamp", with("X-TC-Timestamp: a\r\nConnection: x-tc-timestamp"), 0},
		{"Connection names any X-TC", with("Connection: keep-alive\r\nConnection: X-TC-Other"), 0},
		{"Connection names Content-Length", with("Content-Length: 3\r\nConnection: Content-Length"), 0},
		{"Connection names X-Forwarded-For", with("Connection: X-Forwarded-For"), 0},

		{"chunk line with LF", chunked("3\nabc\r\n0\r\n\r\n"), 0},
		{"chunk line with CR alone", chunked("3\rabc\r\n0\r\n\r\n"), 0},
		{"chunk line with CR CR LF", chunked("3\r\r\nabc\r\n0\r\n\r\n"), 0},
		{"LF behind a chunk", chunked("3\r\nabc\n0\r\n\r\n"), 0},
		{"nothing behind a chunk", chunked("3\r\nabc0\r\n\r\n"), 0},
		{"chunk longer than its size", chunked("3\r\nabcde\r\n0\r\n\r\n"), 0},
		{"chunk size empty", chunked("\r\nabc\r\n0\r\n\r\n"), 0},
		{"chunk size 0x3", chunked("0x3\r\nabc\r\n0\r\n\r\n"), 0},
		{"chunk size +3", chunked("+3\r\nabc\r\n0\r\n\r\n"), 0},
		{"chunk size -1", chunked("-1\r\nabc\r\n0\r\n\r\n"), 0},
		{"chunk size g", chunked("g\r\nabc\r\n0\r\n\r\n"), 0},
		{"chunk size overflow", chunked("ffffffffffffffff1\r\nx"), 0},
		{"chunk size overflow to 3", chunked("10000000000000003\r\nabc\r\n0\r\n\r\n"), 0},
		{"chunk size of 17 digits", chunked("00000000000000003\r\nabc\r\n0\r\n\r\n"), 0},
		{"space behind a chunk size", chunked("2 \r\nab\r\n0\r\n\r\n"), 0},
		{"space before a chunk size", chunked(" 2\r\nab\r\n0\r\n\r\n"), 0},
		{"tab behind a chunk size", chunked("2\t\r\nab\r\n0\r\n\r\n"), 0},
		{"space before an extension", chunked("2 ;a=b\r\nab\r\n0\r\n\r\n"), 0},
		{"space behind the last size", chunked("2\r\nab\r\n0 \r\n\r\n"), 0},
		{"NUL in an extension", chunked("2;a\x00b\r\nab\r\n0\r\n\r\n"), 0},
		{"control in an extension", chunked("2;a=\x01\r\nab\r\n0\r\n\r\n"), 0},
		{"DEL in an extension", chunked("2;a=\x7f\r\nab\r\n0\r\n\r\n"), 0},
		{"LF in an extension", chunked("2;a\nb\r\nab\r\n0\r\n\r\n"), 0},
		{"CR in an extension", chunked("2;a\rb\r\nab\r\n0\r\n\r\n"), 0},
		{"extension of 257 bytes", chunked("2;" + strings.Repeat("a", 256) + "\r\nab\r\n0\r\n\r\n"), 0},
		{"extension of 3 MB", chunked("2;" + strings.Repeat("a", 3<<20)), 0},
		{"extensions that outweigh the data", chunked(strings.Repeat("1;"+strings.Repeat("a", 200)+"\r\nx\r\n", 1000) + "0\r\n\r\n"), 0},
		{"LF ends the body", chunked("3\r\nabc\r\n0\r\n\n" + smuggled), 0},
		{"LF behind the last size", chunked("3\r\nabc\r\n0\n\r\n" + smuggled), 0},
		{"LF behind a trailer", chunked("0\r\nX: 1\n\n" + smuggled), 0},
		{"LF behind a trailer, CR LF then", chunked("0\r\nX: 1\n\r\n" + smuggled), 0},
		{"trailer name with a space", chunked("0\r\nX Y: 1\r\n\r\n"), 0},
		{"space before a trailer's colon", chunked("0\r\nX : 1\r\n\r\n"), 0},
		{"trailer without a name", chunked("0\r\n: 1\r\n\r\n"), 0},
		{"trailer without a colon", chunked("0\r\nnocolon\r\n\r\n"), 0},
		{"folded trailer", chunked("0\r\nX: 1\r\n Y: 2\r\n\r\n"), 0},
		{"NUL in a trailer", chunked("0\r\nX: a\x00\r\n\r\n"), 0},
		{"CR in a trailer", chunked("0\r\nX: a\rb\r\n\r\n"), 0},
		{"trailers of 20 KB", chunked("0\r\n" + strings.Repeat("X: y\r\n", 3000) + "\r\n"), 43100},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c := dial(t, g.addr)
			defer c.Close()
			c.send(tc.raw)
			// What needs more bytes before it can be judged gets an end instead.
			_ = c.Conn.(interface{ CloseWrite() error }).CloseWrite()
			a := c.read()
			if a == nil {
				t.Fatal("closed without a response")
			}
			want := cmp.Or(tc.code, 40000)
			if a.StatusCode != want/100 || a.code() != want {
				t.Errorf("got %d %s, want %d", a.StatusCode, a.body, want)
			}
			if got := a.Header.Get("Content-Type"); got != "application/json;charset=UTF-8" {
				t.Errorf("Content-Type %q", got)
			}
			c.wantClosed()
		})
	}
	t.Cleanup(func() { // after the parallel ones
		if got := up.requests(); len(got) > 0 {
			t.Errorf("reached the backend: %q", got)
		}
	})
}

// TestTooLarge checks the size limits for targets, headers and both sized and streamed bodies.
func TestTooLarge(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.MaxRequestBody = 1024 }, domainOf("test", up.url(), everything...))
	const post = "POST /test/a HTTP/1.1\r\nHost: h\r\n"
	big := strings.Repeat("x", 20<<10)
	for _, tc := range []struct {
		name, raw    string
		status, code int
	}{
		{"target", "GET /test/" + big + " HTTP/1.1\r\nHost: h\r\n\r\n", 431, 43100},
		{"header", post + "X: " + big + "\r\n\r\n", 431, 43100},
		{"1000 fields", post + strings.Repeat("X: y\r\n", 1000) + "\r\n", 431, 43100},
		{"field without end", post + "X: " + strings.Repeat("x", 1<<20), 431, 43100},
		{"length", post + "Content-Length: 1025\r\n\r\n", 413, 41300},
		{"length, body sent", post + "Content-Length: 1000000\r\n\r\n" + strings.Repeat("x", 1_000_000), 413, 41300},
		{"length, asking first", post + "Content-Length: 1025\r\nExpect: 100-continue\r\n\r\n", 413, 41300},
		{"chunk", post + "Transfer-Encoding: chunked\r\n\r\n401\r\n" + big, 413, 41300},
		{"chunks", post + "Transfer-Encoding: chunked\r\n\r\n" + strings.Repeat("1\r\nx\r\n", 2000), 413, 41300},
		{"chunk size overflow", post + "Transfer-Encoding: chunked\r\n\r\nffffffffffffffff1\r\nx", 400, 40000},
		{"largest chunk size", post + "Transfer-Encoding: chunked\r\n\r\nfffffffffffffff\r\nx", 413, 41300},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := dial(t, g.addr)
			defer c.Close()
			go c.send(tc.raw)
			a := c.read()
			if a == nil || a.StatusCode != tc.status || a.code() != tc.code {
				t.Fatalf("got %+v, want %d and %d", a, tc.status, tc.code)
			}
			c.wantClosed()
		})
	}
	if got := up.requests(); len(got) > 0 {
		t.Errorf("reached the backend: %q", got)
	}
	if a := ask(t, g.addr, post+"Content-Length: 1024\r\n\r\n"+big[:1024]); a.StatusCode != 200 {
		t.Errorf("a body of exactly the limit: %d", a.StatusCode)
	}
}

// TestRejectedWhileSending checks that a client that gets a 413 in mid-body is not reset while it is still
// sending.
func TestRejectedWhileSending(t *testing.T) {
	t.Parallel()
	g := startGateway(t, func(c *Config) { c.MaxRequestBody = 1024 }, domainOf("test", "http://127.0.0.1:1", everything...))
	some := []byte(strings.Repeat("x", 10<<10))
	poll.Until(t, "all is sent while the gateway still reads", func() error {
		c := dial(t, g.addr)
		defer c.Close()
		begun := time.Now()
		c.send("POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\n" + string(some))
		if a := c.read(); a == nil || a.code() != 41300 {
			t.Fatalf("got %+v", a)
		}
		for i := range 5 {
			if _, err := c.Write(some); err != nil {
				if time.Since(begun) < 500*time.Millisecond { // for so long it reads
					t.Fatalf("piece %d: %v", i, err)
				}
				return err
			}
		}
		_ = c.Conn.(interface{ CloseWrite() error }).CloseWrite()
		c.wantClosed()
		return nil
	})
}

// TestTooLargeComesLast checks that authentication and quotas run before an oversized body is rejected. Only
// steps that need another server or the body come later.
func TestTooLargeComesLast(t *testing.T) {
	t.Parallel()
	up, pre := startRecorder(t, says(ok200)), startRecorder(t, says(ok200))
	taken, admitted := 0, true
	deny := `"IPACL":{"isPermit":false,"ipList":[{"ip":"127.0.0.1"}]}`
	g := startGateway(t, func(c *Config) {
		c.MaxRequestBody = 1024
		c.Quota = quotaFunc(func(string, string) (quota.Verdict, error) {
			taken++
			return quota.Verdict{Admitted: admitted}, nil
		})
	}, domainOf("plain", up.url(), "POST /a"),
		parsed(t, "acl", up.url(), deny, "POST /a"),
		parsed(t, "down", up.url(), `"MAINTENANCE":{"isUse":true,"statusCode":503,"headers":{},"body":"later"}`, "POST /a"),
		parsed(t, "signed", up.url(), `"HMAC":{"secretKey":"test","clockSkew":0}`, "POST /a"),
		parsed(t, "counted", up.url(), `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":60}]}`, "POST /a "+preAPIOf("GET", pre.url()),
			`POST /mock "MOCK":{"statusCode":200,"headers":{},"body":"x"}`))
	send := func(path string) *response {
		return ask(t, g.addr, "POST "+path+" HTTP/1.1\r\nHost: h\r\nContent-Length: 1025\r\n\r\n")
	}
	for path, code := range map[string]int{
		"/plain/a": 41300, "/nope/a": 40400, "/plain/b": 40401, "/acl/a": 40300, "/signed/a": 20001, "/counted/a": 41300, "/counted/mock": 41300,
	} {
		if a := send(path); a.code() != code {
			t.Errorf("%s: got %s, want %d", path, a.raw, code)
		}
	}
	if a := send("/down/a"); a.StatusCode != 503 || a.body != "later" {
		t.Errorf("got %s, want the MAINTENANCE response", a.raw)
	}
	if taken != 2 {
		t.Errorf("%d requests are counted, want the 2 that a quota applies to", taken)
	}
	admitted = false
	if send("/counted/a").code() != 20004 {
		t.Error("a request over the quota is rejected for its size")
	}
	if asked := append(up.requests(), pre.requests()...); len(asked) > 0 {
		t.Errorf("asked for a body that will not be read: %q", asked)
	}
}

// selfSecured is a domain whose document says which credentials each endpoint needs.
func selfSecured(t *testing.T, url string, endpoints map[string]string) *config.API {
	t.Helper()
	var paths []string
	for path, security := range endpoints {
		paths = append(paths, fmt.Sprintf(`%q:{"get":{"security":%s}}`, path, security))
	}
	doc, err := parseTOAST(t, fmt.Appendf(nil, `{"openapi":"3.0.3","info":{"title":"t"},"servers":[{"url":"/k"}],
		"x-toastcloud-apigw":{"security":"document","plugins":{"HTTP_PROXY":{"url":%q},
			"JWT":{"secretKey":"s","claimHeaders":{"X-User":"sub"},"scopeClaims":["scope","scp","permissions"]},"API_KEY":{}}},
		"components":{"securitySchemes":{"token":{"type":"http","scheme":"bearer"},"key":{"type":"apiKey","in":"header","name":"X-Api-Key"}}},
		"paths":{%s}}`, url, strings.Join(paths, ",")), reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return doc.API
}

func TestSecurityOfTheDocument(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.Keys = consumers{} }, selfSecured(t, up.url(), map[string]string{
		"/public": `[]`, "/token": `[{"token":[]}]`, "/optional": `[{},{"token":[]}]`, "/any": `[{}]`,
		"/either": `[{"token":["write"]},{"key":[]}]`, "/both": `[{"token":[],"key":[]}]`,
	}))
	issue := func(secret string, claims map[string]any) string {
		token, err := jwtauth.Issue(secret, "", time.Hour, time.Now(), claims)
		if err != nil {
			t.Fatal(err)
		}
		return "Authorization: Bearer " + token + "\r\n"
	}
	const key, wrongKey = "X-Api-Key: tg_kim\r\n", "X-Api-Key: nobody\r\n"
	reader := issue("s", map[string]any{"sub": "me", "scope": "read"})
	writer := issue("s", map[string]any{"sub": "me", "scp": []string{"read", "write"}})
	permitted := issue("s", map[string]any{"sub": "me", "scope": "openid", "permissions": []string{"write"}}) // as Auth0 does
	forged := issue("other", map[string]any{"sub": "me", "scope": "write"})
	const bearer, apiKey = `Bearer realm="k"`, `ApiKey realm="k", header="X-Api-Key"`
	for _, tc := range []struct {
		path, fields string
		code         int
		challenge    string // its beginning
	}{
		{"/public", "", 0, ""},
		{"/public", forged + wrongKey, 0, ""}, // nobody looks at them
		{"/token", "", 20002, bearer},
		{"/token", key, 20002, bearer},
		{"/token", forged, 20002, bearer + `, error="invalid_token"`},
		{"/token", reader, 0, ""},
		{"/optional", "", 0, ""},
		{"/optional", reader, 0, ""},
		{"/optional", forged, 20002, bearer + `, error="invalid_token"`},
		{"/any", "", 0, ""},
		{"/any", key, 0, ""},
		{"/any", wrongKey, 40100, apiKey},
		{"/either", "", 20002, bearer + ", " + apiKey},
		{"/either", key, 0, ""},
		{"/either", key + forged, 0, ""},
		{"/either", writer, 0, ""},
		{"/either", permitted, 0, ""},
		{"/either", reader, 40302, bearer + `, error="insufficient_scope", scope="write"`},
		{"/either", wrongKey, 40100, apiKey},
		{"/both", key, 20002, bearer},
		{"/both", reader, 40100, apiKey},
		{"/both", reader + key, 0, ""},
	} {
		t.Run(tc.path+" "+fmt.Sprint(tc.code), func(t *testing.T) {
			up.requests() // of before
			a := ask(t, g.addr, withFields("/k"+tc.path, "X-User: forged\r\nX-Consumer-Id: forged\r\n"+tc.fields))
			if a.code() != tc.code || !strings.HasPrefix(a.Header.Get("WWW-Authenticate"), tc.challenge) {
				t.Errorf("got %d, %s; want %d, %s", a.code(), a.Header.Get("WWW-Authenticate"), tc.code, tc.challenge)
			}
			got := up.requests()
			if tc.code != 0 {
				if len(got) > 0 {
					t.Errorf("the backend got a request that was rejected")
				}
				return
			}
			if len(got) != 1 || strings.Contains(got[0], "forged") || strings.Contains(got[0], "X-Api-Key") {
				t.Errorf("the backend got %q", got)
			}
			if said := strings.Contains(got[0], "X-User: me"); said != (tc.fields == reader || tc.fields == writer || tc.fields == permitted || tc.fields == reader+key) {
				t.Errorf("the backend learns the user: %v", said)
			}
			e := g.Explain(ExplainRequest{Method: "GET", URL: "/k" + tc.path, Headers: headersOf(tc.fields)})
			if e.Response != nil {
				t.Errorf("explain: %+v", e.Plugins)
			}
		})
	}
	e := g.Explain(ExplainRequest{Method: "GET", URL: "/k/either", Headers: headersOf(reader)})
	if e.Response == nil || e.Response.ResultCode != 40302 || !strings.Contains(e.Plugins[0].Reason, "write") {
		t.Errorf("explain of a missing scope: %+v", e)
	}
}

func headersOf(fields string) map[string]string {
	headers := map[string]string{}
	for line := range strings.Lines(fields) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		headers[name] = value
	}
	return headers
}
