package proxy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/testutil/cpubench"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestPublishedVector checks the example signature in docs/guides/hmac.md end to end, without a time check.
func TestPublishedVector(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	const setting = `"HMAC":{"secretKey":%q,"clockSkew":%d}`
	g := startGateway(t, nil, parsed(t, "test", up.url(), fmt.Sprintf(setting, "test", 0), "GET /1", "POST /1"))
	const fields, target = "X-TC-Timestamp: 2016-07-23T12:20:02+09:00\r\nAuthorization: IqY8u/RZY8IMESwa/TPW9P9Z39Y=\r\n", "/test/1?query1=1&query2=2"
	wrong := func(name, raw string) {
		t.Helper()
		a := ask(t, g.addr, raw)
		if a == nil || a.StatusCode != 401 || a.body != `{"header":{"resultCode":20001,"resultMessage":"20001 HMAC authentication failed (Invalid authorization)","isSuccessful":false}}` {
			t.Errorf("%s: got %+v", name, a)
		}
	}
	if a := ask(t, g.addr, withFields(target, fields)); a.StatusCode != 200 {
		t.Fatalf("the vector: got %s", a.raw)
	}
	heard := up.requests()
	if len(heard) != 1 || !strings.HasPrefix(heard[0], "GET /1?query1=1&query2=2 HTTP/1.1\r\n") || !strings.Contains(heard[0], fields) {
		t.Errorf("went on as %q", heard)
	}
	for bit := range 8 { // of one character in the middle, staying within base64 or not
		b := []byte(fields)
		i := strings.Index(fields, "RZY8")
		b[i] ^= 1 << bit
		if b[i] >= ' ' && b[i] < 0x7f {
			wrong(fmt.Sprintf("bit %d", bit), withFields(target, string(b)))
		}
	}
	wrong("another order", withFields("/test/1?query2=2&query1=1", fields))
	wrong("another spelling", withFields("/test/%31?query1=1&query2=2", fields))
	wrong("one byte more", withFields(target+"&", fields))
	wrong("another method", "POST "+withFields(target, fields)[len("GET "):])
	wrong("another spelling of the time", withFields(target, strings.Replace(fields, "+09:00", "+0900", 1)))
	wrong("in lower case", withFields(target, strings.Replace(fields, "IqY8", "iqy8", 1)))
	g.deploy(t, 2, parsed(t, "test", up.url(), fmt.Sprintf(setting, "Test", 0), "GET /1", "POST /1"))
	wrong("another secret", withFields(target, fields))
	g.deploy(t, 3, parsed(t, "test", up.url(), fmt.Sprintf(setting, "test", 86400), "GET /1"))
	if a := ask(t, g.addr, withFields(target, fields)); a.StatusCode != 401 || !strings.Contains(a.body, "(Exceeded expiration time)") {
		t.Errorf("with a time check: got %s", a.raw)
	}
	if got := up.requests(); len(got) > 0 {
		t.Errorf("reached the backend: %q", got)
	}
}

// TestJWT checks that bare and Bearer tokens are accepted and forwarded. Package jwtauth and TestErrorCodes
// cover the failures.
func TestJWT(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, parsed(t, "test", up.url(), `"JWT":{"secretKey":"test","clockSkew":60,"issuer":"me"}`, "GET /a"),
		parsed(t, "any", up.url(), `"JWT":{"secretKey":"test"}`, "GET /a"))
	exp := func(in time.Duration) int64 { return time.Now().Add(in).Unix() }
	mine := token("test", fmt.Sprintf(`{"iss":"me","exp":%d}`, exp(time.Hour)))
	for _, tc := range []struct {
		target, authorization string
		status                int
	}{
		{"/test/a", mine, 200},
		{"/test/a", "Bearer " + mine, 200},
		{"/any/a", mine, 200},
		{"/any/a", token("test", fmt.Sprintf(`{"iss":"you","exp":%d}`, exp(time.Hour))), 200},
		{"/test/a", token("test", fmt.Sprintf(`{"iss":"me","exp":%d}`, exp(-30*time.Second))), 200}, // within clockSkew
		{"/any/a", token("test", fmt.Sprintf(`{"iss":"me","exp":%d}`, exp(-30*time.Second))), 401},
		{"/test/a", token("test", fmt.Sprintf(`{"iss":"me","exp":%d,"nbf":%d}`, exp(time.Hour), exp(30*time.Second))), 200},
		{"/test/a", token("test", fmt.Sprintf(`{"iss":"me","exp":%d,"nbf":%d}`, exp(time.Hour), exp(5*time.Minute))), 401},
		{"/test/a", "Basic " + mine, 401},
		{"/test/a", mine[:len(mine)-1], 401},
		{"/test/a", strings.Replace(mine, ".", "..", 1), 401},
	} {
		a := ask(t, g.addr, withFields(tc.target, "Authorization: "+tc.authorization+"\r\n"))
		heard := up.requests()
		if a == nil || a.StatusCode != tc.status || (tc.status == 200) != (len(heard) == 1) {
			t.Errorf("%s %.60s: got %+v, %d were forwarded", tc.target, tc.authorization, a, len(heard))
		} else if tc.status == 200 && !strings.Contains(heard[0], "Authorization: "+tc.authorization+"\r\n") {
			t.Errorf("went on as %q", heard)
		}
	}
}

// TestAddressOfClient checks that IPACL uses the normalized TCP peer address and ignores client headers.
func TestAddressOfClient(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil,
		parsed(t, "permit", up.url(), `"IPACL":{"isPermit":true,"ipList":[{"ip":"127.0.0.2"},{"ip":"127.1.0.0/16"}]}`, "GET /a"),
		parsed(t, "deny", up.url(), `"IPACL":{"isPermit":false,"ipList":[{"ip":"127.0.0.2"},{"ip":"127.1.0.0/16"}]}`, "GET /a"))
	for from, listed := range map[string]bool{"127.0.0.1": false, "127.0.0.2": true, "127.1.2.3": true, "127.2.0.0": false} {
		for _, key := range []string{"permit", "deny"} {
			d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
			conn, err := d.Dial("tcp", g.addr)
			if err != nil {
				t.Fatal(err)
			}
			_ = conn.SetDeadline(time.Now().Add(timeout))
			c := newClient(t, conn)
			c.send(withFields("/"+key+"/a", "X-Forwarded-For: 127.0.0.2\r\nX-Real-Ip: 127.0.0.2\r\nForwarded: for=127.0.0.2\r\n"))
			want := 403
			if listed == (key == "permit") {
				want = 200
			}
			if a := c.read(); a == nil || a.StatusCode != want {
				t.Errorf("%s from %s: got %+v, want %d", key, from, a, want)
			}
			_ = conn.Close()
		}
	}
}

// TestMaintenance checks that maintenance mode applies to all requests or none.
func TestMaintenance(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	const setting = `"MAINTENANCE":{"isUse":%v,"statusCode":503,"headers":{"Retry-After":"60","Content-Type":"text/html"},"body":"<p>later</p>"}`
	g := startGateway(t, nil,
		parsed(t, "on", up.url(), fmt.Sprintf(setting, true), "GET /a", "POST /a", "HEAD /a", `GET /mock "MOCK":{"statusCode":200}`,
			`GET /header "HEADER":{"responseHeaders":{"X-A":"1"}}`),
		parsed(t, "off", up.url(), fmt.Sprintf(setting, false), "GET /a"),
		parsed(t, "bare", up.url(), `"MAINTENANCE":{"isUse":true,"statusCode":204}`, "GET /a"))
	for _, tc := range []struct {
		method, target string
		status         int
		body           string
	}{
		{"GET", "/on/a", 503, "<p>later</p>"},
		{"POST", "/on/a", 503, "<p>later</p>"},
		{"HEAD", "/on/a", 503, ""},
		{"GET", "/on/mock", 503, "<p>later</p>"},
		{"GET", "/on/header", 503, "<p>later</p>"},
		{"GET", "/on/nope", 404, `{"header":{"resultCode":40401,"resultMessage":"40401 No endpoint matches","isSuccessful":false}}`},
		{"GET", "/off/a", 200, "ok"},
		{"GET", "/bare/a", 204, ""},
	} {
		c := dial(t, g.addr)
		c.send(tc.method + " " + tc.target + " HTTP/1.1\r\nHost: h\r\n\r\n")
		a := c.readFor(tc.method)
		if a == nil || a.StatusCode != tc.status || a.body != tc.body || a.Close || a.Header.Get("X-A") != "" {
			t.Errorf("%s %s: got %+v", tc.method, tc.target, a)
		}
		if tc.status == 503 && (a.Header.Get("Retry-After") != "60" || a.Header.Get("Content-Type") != "text/html" || a.ContentLength != 12) {
			t.Errorf("%s %s: got %s", tc.method, tc.target, a.raw)
		}
		c.Close()
	}
	if n := len(up.requests()); n != 1 {
		t.Errorf("%d requests were forwarded, want 1", n)
	}
}

// TestChallenges checks that the gateway adds a challenge to each of its 401 responses and to no others.
func TestChallenges(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says("HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n"))
	g := startGateway(t, func(c *Config) { c.Keys = noKeys{} },
		parsed(t, "keys", up.url(), `"API_KEY":{},"JWT":{"secretKey":"k"}`, "GET /a"),
		parsed(t, "own-keys", up.url(), `"API_KEY":{"header":"X-Shop"},`+corsAny, "GET /a"),
		parsed(t, "signed", up.url(), `"HMAC":{"secretKey":"k","clockSkew":60}`, "GET /a"),
		parsed(t, "tokens", up.url(), `"JWT":{"secretKey":"k"}`, "GET /a"),
		parsed(t, "open", up.url(), "", "GET /a"),
	)
	claims := func(in time.Duration) string { return fmt.Sprintf(`{"exp":%d}`, time.Now().Add(in).Unix()) }
	invalid := func(why string) string {
		return `Bearer realm="tokens", error="invalid_token", error_description="` + why + `"`
	}
	for _, tc := range []struct{ target, fields, want string }{
		{"/keys/a", "", `ApiKey realm="keys", header="X-Api-Key"`},
		{"/keys/a", "X-Api-Key: 1\r\n", `ApiKey realm="keys", header="X-Api-Key"`},
		{"/own-keys/a", "", `ApiKey realm="own-keys", header="X-Shop"`},
		{"/signed/a", "", `HMAC-SHA1 realm="signed"`},
		{"/signed/a", "Authorization: x\r\nX-TC-Timestamp: " + stamp(time.Now()) + "\r\n", `HMAC-SHA1 realm="signed"`},
		{"/tokens/a", "", `Bearer realm="tokens"`},
		{"/tokens/a", "Authorization:\r\n", `Bearer realm="tokens"`},
		{"/tokens/a", "Authorization: Basic YTpi\r\n", `Bearer realm="tokens"`},
		{"/tokens/a", "Authorization: bearer \r\n", `Bearer realm="tokens", error="invalid_request", error_description="There is no token behind Bearer"`},
		{"/tokens/a", "Authorization: Bearer x\r\n", invalid("The token is malformed")},
		{"/tokens/a", "Authorization: x\r\n", invalid("The token is malformed")},
		{"/tokens/a", "Authorization: Bearer " + token("other", claims(time.Hour)) + "\r\n", invalid("The signature of the token is wrong")},
		{"/tokens/a", "Authorization: " + token("k", claims(-time.Hour)) + "\r\n", invalid("The token has expired")},
	} {
		a := ask(t, g.addr, withFields(tc.target, tc.fields))
		if got := strings.Join(a.Header.Values("WWW-Authenticate"), " | "); a.StatusCode != 401 || got != tc.want {
			t.Errorf("%s %.60q: %d with %q, want %q", tc.target, tc.fields, a.StatusCode, got, tc.want)
		}
	}
	// What the backend says stays its own.
	for target, status := range map[string]int{"/open/a": 401, "/open/b": 404, "/nope": 404} {
		if a := g.get(t, target); a.StatusCode != status || a.Header.Values("WWW-Authenticate") != nil {
			t.Errorf("%s: got %s", target, a.raw)
		}
	}
}

// A token identifies a consumer only at the APIs of that consumer's product, and its claim may be a list of one.
func TestConsumerClaim(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startPartners(t, &asked{verdict: quota.Verdict{Admitted: true}, by: quota.ByConsumer}, up.url(), func(c *Config) {
		m := c.Keys.(members)
		m.list = append(m.list, &catalog.Consumer{Owner: "unrelated", ID: "other", Claim: "0oa3"})
		m.apis["unrelated"] = []string{"solo"}
		c.Keys = m
	})
	listToken := func(clients ...string) string {
		token, err := jwtauth.Issue("s", "idp", time.Hour, time.Now(), map[string]any{"client_id": clients})
		if err != nil {
			t.Fatal(err)
		}
		return "Authorization: Bearer " + token + "\r\n"
	}
	for _, c := range []struct {
		name, path, token string
		code              int
		identified        bool
	}{
		{"unrelated product", "/tokens", tokenOf(t, "idp", "0oa3"), 0, false},
		{"unrelated product, key required", "/both", tokenOf(t, "idp", "0oa3"), 40100, false},
		{"list of one", "/both", listToken("0oa1"), 0, true},
		{"list of one, suspended", "/tokens", listToken("0oa2"), 40304, false},
		{"list of two", "/both", listToken("0oa1", "0oa3"), 40100, false},
	} {
		code := ask(t, g.addr, withFields(c.path+"/x", c.token)).code()
		if identified := strings.Contains(strings.Join(up.requests(), ""), "X-Consumer-Id"); code != c.code || identified != c.identified {
			t.Errorf("%s: code %d, identified %v; want %d, %v", c.name, code, identified, c.code, c.identified)
		}
	}
}

// TestForwardAuthRequest checks the exact request to the auth service, whose original URL the client cannot
// forge.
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
		t.Errorf("got %d, asked\n%q, want\n%q", a.StatusCode, heard, want)
	}
	if heard := strings.Join(up.requests(), "|"); !strings.HasSuffix(heard, "\r\n\r\nabc") || strings.Contains(heard, "Authorization") || strings.Contains(heard, "eve") {
		t.Errorf("went on as %q", heard)
	}
}

// TestForwardAuthResponse checks that a 2xx admits the request and passes on headers and cookies, and that any
// other response goes to the client.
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
			t.Errorf("%s: got\n%q, want\n%q", tc.name, undated(a), tc.want)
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
		t.Errorf("%v requests counted as ended by the service, want 2", n)
	}
	for target, want := range map[string]string{"/test/a": "unknown", "/test/open": "pass", "/partly/a": "pass"} {
		e := g.Explain(ExplainRequest{Method: "GET", URL: target, Headers: map[string]string{"X-Other": "eve"}})
		if len(e.Plugins) == 0 || string(e.Plugins[0].Decision) != want || e.Plugins[0].Plugins[0] != "FORWARD_AUTH" || !slices.Contains(e.Request.DroppedHeaders, "X-Other") ||
			want == "unknown" && !strings.Contains(e.Plugins[0].Reason, "no response within 5s is error 20008") {
			t.Errorf("%s: explained as %+v", target, e)
		}
	}
}

// TestForwardAuthFails checks that the request is rejected if the service doesn't respond.
func TestForwardAuthFails(t *testing.T) {
	t.Parallel()
	up, closes := startRecorder(t, says(ok200)), startRecorder(t, func(net.Conn, int, string) bool { return false })
	g := startGateway(t, nil, parsed(t, "test", up.url(), `"FORWARD_AUTH":{"url":"`+closes.url()+`"}`, "GET /a"))
	if a := g.get(t, "/test/a"); a.StatusCode != 502 || a.code() != 20008 {
		t.Errorf("got %s", a.raw)
	}
	if got := up.requests(); len(got) > 0 {
		t.Errorf("went on as %q", got)
	}
}

// idp is an identity provider with one key.
type idp struct {
	*httptest.Server
	key  *ecdsa.PrivateKey
	keys []byte // its JWK set
}

func startProvider(t testing.TB) *idp {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	p := &idp{key: key}
	if p.keys, err = json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "1"}}}); err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%q}`, p.URL, p.URL+"/keys")
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(p.keys) })
	p.Server = httptest.NewServer(mux)
	t.Cleanup(p.Close)
	return p
}

// token is one that is good for an hour, with more claims.
func (p *idp) token(t testing.TB, more map[string]any) string {
	t.Helper()
	claims := jwt.MapClaims{"iss": p.URL, "aud": "shop", "exp": time.Now().Add(time.Hour).Unix()}
	for name, value := range more {
		claims[name] = value
	}
	token := jwt.NewWithClaims(jwt.SigningMethodES256, claims)
	token.Header["kid"] = "1"
	text, err := token.SignedString(p.key)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// pem is the provider's key as a document has it.
func (p *idp) pem(t testing.TB) string {
	t.Helper()
	der, err := x509.MarshalPKIXPublicKey(p.key.Public())
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestProviderTokens checks each source of keys and each token location.
func TestProviderTokens(t *testing.T) {
	t.Parallel()
	up, p, other := startRecorder(t, says(ok200)), startProvider(t), startProvider(t)
	g := startGateway(t, nil,
		parsed(t, "issuer", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"audience":["shop"]}`, p.URL), "GET /a"),
		parsed(t, "url", up.url(), fmt.Sprintf(`"JWT":{"jwksUrl":%q}`, p.URL+"/keys"), "GET /a"),
		parsed(t, "set", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"keys":%s}`, p.URL, p.keys), "GET /a"),
		parsed(t, "pem", up.url(), fmt.Sprintf(`"JWT":{"keys":%s}`, p.pem(t)), "GET /a"),
		parsed(t, "both", up.url(), fmt.Sprintf(`"JWT":{"providers":[{"issuer":%q},{"issuer":%q,"audience":["shop"]}]}`, other.URL, p.URL), "GET /a"),
		parsed(t, "header", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"from":"header:X-Token"}`, p.URL), "GET /a"),
		parsed(t, "cookie", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"from":"cookie:session"}`, p.URL), "GET /a"))
	good, foreign := p.token(t, nil), other.token(t, nil)
	long := p.token(t, map[string]any{"fill": strings.Repeat("x", 8<<10)})
	for _, c := range []struct {
		target, fields string
		status         int
	}{
		{"/issuer/a", "Authorization: Bearer " + good, 200}, {"/issuer/a", "Authorization: Bearer " + long, 200},
		{"/issuer/a", "Authorization: Bearer " + foreign, 401}, {"/issuer/a", "Authorization: Bearer " + p.token(t, map[string]any{"aud": "x"}), 401},
		{"/url/a", "Authorization: " + good, 200}, {"/set/a", "Authorization: " + good, 200}, {"/pem/a", "Authorization: " + good, 200},
		{"/set/a", "Authorization: " + foreign, 401}, {"/pem/a", "Authorization: " + foreign, 401},
		{"/both/a", "Authorization: " + good, 200}, {"/both/a", "Authorization: " + foreign, 200},
		{"/header/a", "X-Token: " + good, 200}, {"/header/a", "x-token: Bearer " + good, 200}, {"/header/a", "Authorization: " + good, 401},
		{"/header/a", "X-Token: " + good + "\r\nX-Token: " + foreign, 401},
		{"/cookie/a", "Cookie: a=b; session=" + good, 200}, {"/cookie/a", `Cookie: session="` + good + `"`, 200}, {"/cookie/a", "Cookie: Session=" + good, 401},
		{"/cookie/a", "Cookie: session=" + good + "; session=" + foreign, 401}, {"/cookie/a", "Cookie: session=" + good + "; session=" + good, 200},
		{"/cookie/a", "Cookie: session=", 401},
	} {
		if a := ask(t, g.addr, withFields(c.target, c.fields+"\r\n")); a == nil || a.StatusCode != c.status {
			t.Errorf("%s %.60s: %+v, want %d", c.target, c.fields, a, c.status)
		}
	}
	if age := g.metric(t, "tollgate_proxy_key_set_age_seconds", p.URL); age <= 0 || age > timeout.Seconds() {
		t.Errorf("the keys are %v s old", age)
	}
	g.deploy(t, 2, parsed(t, "url", up.url(), "", "GET /a"))
	if age := g.metric(t, "tollgate_proxy_key_set_age_seconds"); age != 0 {
		t.Errorf("the unused keys are %v s old", age)
	}
}

// TestClaimHeaders checks that the backend receives claims, and never the client's values for those headers.
func TestClaimHeaders(t *testing.T) {
	t.Parallel()
	up, p := startRecorder(t, says(ok200)), startProvider(t)
	g := startGateway(t, nil, parsed(t, "c", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"claimHeaders":{"X-User":"sub","X-Roles":"/realm_access/roles","X-Forwarded-Email":"email"}}`, p.URL), "GET /a"))
	token := p.token(t, map[string]any{"sub": "kim", "realm_access": map[string]any{"roles": []string{"a", "b,admin", "c"}}})
	forged := "X-USER: eve\r\nX-Roles: admin\r\nx-forwarded-email: eve@x\r\nX-Other: 1\r\nAuthorization: Bearer " + token + "\r\n"
	for range 2 { // the second token is known
		if a := ask(t, g.addr, withFields("/c/a", forged)); a == nil || a.StatusCode != 200 {
			t.Fatalf("%+v", a)
		}
	}
	for _, got := range up.requests() {
		if !strings.Contains(got, "X-Roles: a,c\r\nX-User: kim\r\n") || !strings.Contains(got, "X-Other: 1\r\n") ||
			strings.Contains(got, "eve") || strings.Contains(got, "X-Roles: admin") {
			t.Errorf("the backend gets %q", got)
		}
	}
	e := g.Explain(ExplainRequest{Method: "GET", URL: "/c/a", Headers: map[string]string{"Authorization": token, "X-User": "eve"}})
	if e.Request == nil || e.Request.SetHeaders["X-User"] != "kim" {
		t.Errorf("explained as %+v", e)
	}
}

// TestExplainToken checks that Explain names the failing check without fetching keys.
func TestExplainToken(t *testing.T) {
	t.Parallel()
	p := startProvider(t)
	g := startGateway(t, nil, parsed(t, "c", "http://up.example", fmt.Sprintf(`"JWT":{"issuer":%q,"audience":["shop"]}`, p.URL), "GET /a"))
	poll.Until(t, "the gateway has the keys", func() error {
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/c/a", Headers: map[string]string{"Authorization": p.token(t, nil)}})
		return poll.Equal(e.Response, nil)
	})
	for _, c := range []struct {
		claims map[string]any
		want   string
	}{
		{map[string]any{"aud": "x"}, "the token is for another audience"},
		{map[string]any{"iss": "x"}, "the token is of another issuer"},
		{map[string]any{"nbf": time.Now().Add(time.Hour).Unix()}, "the token is not valid yet"},
	} {
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/c/a", Headers: map[string]string{"Authorization": p.token(t, c.claims)}})
		if e.Plugins[0].Reason != c.want || e.Response == nil || e.Response.Status != 401 {
			t.Errorf("%v: %+v, want %s", c.claims, e.Plugins[0], c.want)
		}
	}
}

// TestExplainNoKeys checks that Explain says why keys are missing, here because the issuer lacks a slash.
func TestExplainNoKeys(t *testing.T) {
	t.Parallel()
	p := startProvider(t)
	g := startGateway(t, nil, parsed(t, "c", "http://up.example", fmt.Sprintf(`"JWT":{"issuer":%q}`, p.URL+"/"), "GET /a"))
	token := p.token(t, map[string]any{"iss": p.URL + "/"})
	poll.Until(t, "the reason is said", func() error {
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/c/a", Headers: map[string]string{"Authorization": token}})
		return poll.That(e.Response != nil && e.Response.ResultCode == 50302 && strings.Contains(e.Plugins[0].Reason, "did not match the issuer URL returned by provider"), e)
	})
}

// TestTokenAllocations checks that a cached token doesn't allocate, even with claim headers.
func TestTokenAllocations(t *testing.T) {
	p := startProvider(t)
	g := startGateway(t, nil, parsed(t, "c", blunt(t), fmt.Sprintf(`"JWT":{"issuer":%q,"claimHeaders":{"X-User":"sub"}}`, p.URL), "GET /a"))
	request := "GET /c/a HTTP/1.1\r\nAuthorization: Bearer " + p.token(t, map[string]any{"sub": "kim"}) + "\r\n" + usual[len(" HTTP/1.1\r\n"):]
	wantNoAllocations(t, cpubench.Dial(t, g.addr), "token", request, "\r\n\r\nok")
}
