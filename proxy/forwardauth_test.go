package proxy

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// TestForwardAuthRequest: what the service is asked, to the byte: where the client wants to
// go, whatever the client says of that, and its own header.
func TestForwardAuthRequest(t *testing.T) {
	t.Parallel()
	up, auth := startRecorder(t, says(ok200)), startRecorder(t, says(ok200))
	plugin := `"FORWARD_AUTH":{"url":"` + auth.url() + `/verify?x=1","passHeaders":["Authorization","X-User"]}`
	g := startGateway(t, func(c *Config) { c.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")} },
		parsed(t, "test", up.url(), plugin, "POST /a"))
	const own = "Authorization: mine\r\nCookie: a=1\r\nX-User: eve\r\nAccept: text/html\r\n"
	const forged = "X-Forwarded-Method: DELETE\r\nX-Forwarded-Uri: /other\r\nX-Forwarded-Port: 1\r\nX-Original-Url: /x\r\n"
	a := ask(t, g.addr, "POST /test/a?b=%2F&c HTTP/1.1\r\nHost: h:1\r\n"+own+forged+
		"X-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: shop.example\r\nX-Forwarded-Prefix: /v1\r\n"+
		"Content-Type: text/plain\r\nRange: bytes=0-1\r\nContent-Length: 3\r\n\r\nabc")
	want := "GET /verify?x=1 HTTP/1.1\r\nHost: " + auth.Addr().String() + "\r\n" + own + "X-Original-Url: /x\r\n" +
		"X-Forwarded-Method: POST\r\nX-Forwarded-Uri: /v1/test/a?b=%2F&c\r\n" +
		"X-Forwarded-For: 192.0.2.1, 127.0.0.1\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: shop.example\r\n" +
		"Forwarded: for=192.0.2.1;host=shop.example;proto=https\r\n\r\n"
	if heard := strings.Join(auth.requests(), "|"); a.StatusCode != 200 || heard != want {
		t.Errorf("answered %d, asked\n%q, want\n%q", a.StatusCode, heard, want)
	}
	if heard := strings.Join(up.requests(), "|"); !strings.HasSuffix(heard, "\r\n\r\nabc") || strings.Contains(heard, "Authorization") || strings.Contains(heard, "eve") {
		t.Errorf("went on as %q", heard)
	}
}

// TestForwardAuthResponse: 2xx lets the call go on, with headers for the backend and cookies
// for the client; anything else is the answer.
func TestForwardAuthResponse(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says("HTTP/1.1 200 OK\r\nSet-Cookie: up=1\r\nContent-Length: 2\r\n\r\nok"))
	gone := vacant(t)
	var say string
	auth := startRecorder(t, func(c net.Conn, n int, request string) bool { return says(say)(c, n, request) })
	own := startRecorder(t, says("HTTP/1.1 200 OK\r\nX-Other: own\r\nX-User: own\r\nContent-Length: 0\r\n\r\n"))
	const kim = "X-USER: kim\r\nX-User: pat\r\nSet-Cookie: a=1; Path=/\r\nSet-Cookie: b=2\r\nX-Secret: 1\r\n"
	g := startGateway(t, nil, parsed(t, "test", up.url(), `"FORWARD_AUTH":{"url":"`+auth.url()+`","passHeaders":["X-User"]}`,
		"GET /a", "HEAD /a", `GET /open "FORWARD_AUTH":{"isUse":false}`, `GET /own "FORWARD_AUTH":{"url":"`+own.url()+`","passHeaders":["X-Other"]}`,
		`GET /set "HEADER":{"requestHeaders":{"x-user":"fixed"}}`, `GET /pre "PRE_API":{"method":"GET","url":"`+own.url()+`"}`,
		`GET /broken "PRE_API":{"method":"GET","url":"`+gone.url()+`"}`),
		parsed(t, "partly", up.url(), "", `GET /own "FORWARD_AUTH":{"url":"`+own.url()+`","passHeaders":["X-Other"]}`, "GET /a"))
	const passed = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nSet-Cookie: up=1\r\n"
	const cookies = "Set-Cookie: a=1; Path=/\r\nSet-Cookie: b=2\r\n"
	for _, tc := range []struct{ name, target, say, want, backend string }{
		{"200", "/test/a", "HTTP/1.1 200 OK\r\n" + kim + "Content-Length: 3\r\n\r\nabc", passed + cookies + "\r\nok", "X-User: kim X-User: pat"},
		{"202", "/test/a", "HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n", passed + "\r\nok", ""},
		{"HEADER has its way", "/test/set", "HTTP/1.1 204 No Content\r\n" + kim + "\r\n", passed + cookies + "\r\nok", "x-user: fixed"},
		{"PRE_API behind it", "/test/pre", "HTTP/1.1 204 No Content\r\n" + kim + "\r\n", passed + cookies + "\r\nok", "X-User: kim X-User: pat"},
		{"a refusal behind it", "/test/broken", "HTTP/1.1 204 No Content\r\n" + kim + "\r\n", "HTTP/1.1 502 Bad Gateway\r\nContent-Length: 102\r\nContent-Type: application/json;charset=UTF-8\r\n" + cookies +
			"\r\n" + `{"header":{"resultCode":20008,"resultMessage":"20008 Pre api connection failed","isSuccessful":false}}`, "-"},
		{"login", "/test/a", "HTTP/1.1 302 Found\r\nLocation: /oauth2/start?rd=%2F\r\n" + kim + "Content-Length: 5\r\n\r\nlogin",
			"HTTP/1.1 302 Found\r\nContent-Length: 5\r\nLocation: /oauth2/start?rd=%2F\r\n" + kim + "\r\nlogin", "-"},
		{"401", "/test/a", "HTTP/1.1 401 Unauthorized\r\nWWW-Authenticate: X\r\nContent-Length: 0\r\n\r\n", "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\nWWW-Authenticate: X\r\n\r\n", "-"},
		{"switched off", "/test/open", "", passed + "\r\nok", ""},
		{"its own", "/test/own", "", passed + "\r\nok", "X-Other: own"},
		{"only of an endpoint", "/partly/own", "", passed + "\r\nok", "X-Other: own X-User: eve"},
		{"not there, but at another endpoint", "/partly/a", "", passed + "\r\nok", "X-User: eve"},
	} {
		say = tc.say
		a := ask(t, g.addr, withFields(tc.target, "X-User: eve\r\nx-other: eve\r\n"))
		if a == nil || undated(a) != tc.want {
			t.Errorf("%s: answered\n%q, want\n%q", tc.name, undated(a), tc.want)
		}
		heard := up.requests()
		if tc.backend == "-" != (len(heard) == 0) {
			t.Errorf("%s: went on as %q", tc.name, heard)
			continue
		}
		var told []string
		for line := range strings.SplitSeq(strings.Join(heard, ""), "\r\n") {
			if name, _, _ := strings.Cut(strings.ToLower(line), ":"); name == "x-user" || name == "x-other" || name == "x-secret" {
				told = append(told, line)
			}
		}
		slices.Sort(told)
		if got := strings.Join(told, " "); got != tc.backend && tc.backend != "-" {
			t.Errorf("%s: the backend heard %q, want %q", tc.name, got, tc.backend)
		}
	}
	if n := g.metric(t, "tollgate_proxy_pre_api_answers_total", "test"); n != 2 {
		t.Errorf("%v calls counted as ended by the service, want 2", n)
	}
	for target, want := range map[string]string{"/test/a": "unknown", "/test/open": "pass", "/partly/a": "pass"} {
		e := g.Explain(ExplainRequest{Method: "GET", URL: target, Headers: map[string]string{"X-Other": "eve"}})
		if len(e.Plugins) == 0 || string(e.Plugins[0].Decision) != want || e.Plugins[0].Plugins[0] != "FORWARD_AUTH" || !slices.Contains(e.Request.DroppedHeaders, "X-Other") ||
			want == "unknown" && !strings.Contains(e.Plugins[0].Reason, "none within 5s is 20008") {
			t.Errorf("%s: explained as %+v", target, e)
		}
	}
}

// TestForwardAuthFails: without an answer the client is not let in.
func TestForwardAuthFails(t *testing.T) {
	t.Parallel()
	up, closes := startRecorder(t, says(ok200)), startRecorder(t, func(net.Conn, int, string) bool { return false })
	g := startGateway(t, nil, parsed(t, "test", up.url(), `"FORWARD_AUTH":{"url":"`+closes.url()+`"}`, "GET /a"))
	if a := g.get(t, "/test/a"); a.StatusCode != 502 || a.code() != 20008 {
		t.Errorf("answered %s", a.raw)
	}
	if got := up.requests(); len(got) > 0 {
		t.Errorf("went on as %q", got)
	}
}
