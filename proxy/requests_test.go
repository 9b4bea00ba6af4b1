package proxy

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestContinue checks that 100 Continue is only sent on request, and only if the body is needed.
func TestContinue(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	const expect = "Expect: 100-continue\r\n"
	for name, tc := range map[string]struct {
		raw  string
		want int
	}{
		"asked":                   {post + expect + "Content-Length: 3\r\n\r\n", 100},
		"asked, chunked":          {post + expect + "Transfer-Encoding: chunked\r\n\r\n", 100},
		"did not ask":             {post + "Content-Length: 3\r\n\r\nabc", 200},
		"asked and sent":          {post + expect + "Content-Length: 3\r\n\r\nabc", 200},
		"asked and sent, chunked": {post + expect + "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n", 200},
		"asked for nothing":       {post + expect + "Content-Length: 0\r\n\r\n", 200},
		"asked without a body":    {"GET /test/a HTTP/1.1\r\nHost: h\r\n" + expect + "\r\n", 200},
		"asked in HTTP/1.0":       {"POST /test/a HTTP/1.0\r\n" + expect + "Content-Length: 3\r\n\r\nabc", 200},
	} {
		c := dial(t, g.addr)
		c.send(tc.raw)
		if a := c.read(); a == nil || a.StatusCode != tc.want {
			t.Errorf("%s: %+v, want %d", name, a, tc.want)
		}
		c.Close()
	}
}

// TestVersions checks the keep-alive defaults of HTTP/1.0 and HTTP/1.1.
func TestVersions(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	for head, closes := range map[string]bool{
		"HTTP/1.1\r\nHost: h\r\n": false, "HTTP/1.1\r\nHost: h\r\nConnection: close\r\n": true,
		"HTTP/1.0\r\n": true, "HTTP/1.0\r\nConnection: keep-alive\r\n": false, "HTTP/1.0\r\nConnection: keep-alive, close\r\n": true,
	} {
		c := dial(t, g.addr)
		c.send("GET /test/a " + head + "\r\n")
		a := c.read()
		if a == nil || a.StatusCode != 200 || a.Close != closes {
			t.Fatalf("%q: %+v, want closing %v", head, a, closes)
		}
		if strings.HasPrefix(head, "HTTP/1.0") && !closes && a.Header.Get("Connection") != "keep-alive" {
			t.Errorf("%q: the response does not announce keep-alive", head)
		}
		if closes {
			c.wantClosed()
		} else {
			c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
			if c.read() == nil {
				t.Errorf("%q: closed", head)
			}
		}
		c.Close()
	}
}

// TestTargets checks the less common forms of request target.
func TestTargets(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	for target, want := range map[string]string{
		"http://h:80/test/a%20b?c=/": "GET /a%20b?c=/ ", "HTTPS://H:80/test": "GET / ", "http://h:80/test?x": "GET /?x ",
	} {
		a := ask(t, g.addr, "GET "+target+" HTTP/1.1\r\nHost: h:80\r\n\r\n")
		heard := up.requests()
		if a == nil || a.StatusCode != 200 || len(heard) != 1 || !strings.HasPrefix(heard[0], want) {
			t.Errorf("%s: got %+v, forwarded as %q", target, a, heard)
		}
	}
	for target, want := range map[string]int{"http://h": 40400, "http://h?test": 40400, "http://h#x": 40000} {
		if a := ask(t, g.addr, "GET "+target+" HTTP/1.1\r\nHost: h\r\n\r\n"); a == nil || a.code() != want {
			t.Errorf("%s: got %+v, want %d", target, a, want)
		}
	}
	// The default port of the scheme may be said or not (RFC 3986 6.2.3).
	for _, tc := range []struct {
		target, host string
		code         int
	}{
		{"http://api.example:80/test/a", "api.example", 0}, {"http://api.example/test/a", "API.example:80", 0}, {"http://api.example:/test/a", "api.example", 0},
		{"https://api.example:443/test/a", "api.example", 0}, {"http://[::1]:80/test/a", "[::1]", 0}, {"http://[::80]/test/a", "[::80]:80", 0},
		{"http://api.example:443/test/a", "api.example", 40000}, {"https://api.example:80/test/a", "api.example", 40000},
		{"http://api.example:8080/test/a", "api.example", 40000}, {"http://api.example/test/a", "api.example:8080", 40000}, {"http://[::80]/test/a", "[:]", 40000},
	} {
		if a := ask(t, g.addr, "GET "+tc.target+" HTTP/1.1\r\nHost: "+tc.host+"\r\n\r\n"); a == nil || a.code() != tc.code {
			t.Errorf("%s, Host: %s: got %+v, want %d", tc.target, tc.host, a, tc.code)
		}
	}
	c := dial(t, g.addr)
	defer c.Close()
	for _, target := range []string{"*", "http://h", "*"} {
		c.send("OPTIONS " + target + " HTTP/1.1\r\nHost: h\r\n\r\n")
		if a := c.read(); a == nil || a.StatusCode != 200 || a.body != "" || !strings.Contains(a.Header.Get("Allow"), "PATCH") {
			t.Errorf("OPTIONS %s: got %+v", target, a)
		}
	}
}

// TestBuffersAreKept checks that a connection returns to a small buffer after a large head, and parses both
// requests correctly.
func TestBuffersAreKept(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	c := dial(t, g.addr)
	defer c.Close()
	var all bytes.Buffer
	for _, n := range []int{10, 15 << 10, 10, 3500, 4000, 4100, 15 << 10, 10} {
		fmt.Fprintf(&all, "%sX: %s\r\nContent-Length: 600\r\n\r\n%s", post, strings.Repeat("x", n), strings.Repeat("y", 600))
	}
	go c.send(all.String())
	for i := range 8 {
		if a := c.read(); a == nil || a.StatusCode != 200 {
			t.Fatalf("request %d: %+v", i, a)
		}
	}
	for i, request := range up.requests() {
		if bodyOf(request) != strings.Repeat("y", 600) {
			t.Errorf("request %d: body %.100q", i, bodyOf(request))
		}
	}
	exact := "GET /test/a HTTP/1.1\r\nHost: h\r\nX: "
	for spare, want := range map[int]int{0: 200, 1: 431} {
		if a := ask(t, g.addr, exact+strings.Repeat("x", 16<<10-len(exact)-4+spare)+"\r\n\r\n"); a == nil || a.StatusCode != want {
			t.Errorf("%d bytes over the largest head: %+v", spare, a)
		}
	}
}

// TestRequestTrailers checks that announced trailers are forwarded across all protocols, except those that the
// gateway sets or acts on.
func TestRequestTrailers(t *testing.T) {
	t.Parallel()
	handler := func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%d %v %v %v", n, err, r.Trailer, r.Header["X-Ours"])
	}
	ordinary := httptest.NewServer(http.HandlerFunc(handler))
	t.Cleanup(ordinary.Close)
	http2, _ := serveHTTP2(t, nil, handler)
	for protocol, url := range map[string]string{config.HTTP1: ordinary.URL, config.H2C: http2} {
		d := domainOf("k", url, everything...)
		d.Plugins.HTTPProxy.Protocol = protocol
		for i := range d.Endpoints {
			d.Endpoints[i].Plugins.Header = &config.Header{RequestHeaders: map[string]string{"X-Ours": "us"}}
		}
		_, _, all := speakers(t, func(*Config) {}, d)
		for _, s := range all {
			for _, size := range []int{0, 10, 3_000_000} {
				r, err := http.NewRequest("POST", s.url+"/k/a", io.MultiReader(bytes.NewReader(make([]byte, size)))) // of no known length
				if err != nil {
					t.Fatal(err)
				}
				r.Trailer = http.Header{"X-Sum": {"7"}, "X-Ours": {"them"}, "Via": {"1.1 them"}, "X-Forwarded-For": {"them"}}
				a, err := s.client.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				text, err := io.ReadAll(a.Body)
				_ = a.Body.Close()
				if want := fmt.Sprintf("%d <nil> map[X-Sum:[7]] [us]", size); err != nil || string(text) != want {
					t.Errorf("%s to %s, %d bytes: %s, %v, want %s", s.name, protocol, size, text, err, want)
				}
			}
		}
	}
}

// TestViaVersions checks that the Via entry has each message's HTTP version.
func TestViaVersions(t *testing.T) {
	t.Parallel()
	handler := func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Header.Get("Via")) }
	ordinary := httptest.NewServer(http.HandlerFunc(handler))
	t.Cleanup(ordinary.Close)
	http2, _ := serveHTTP2(t, nil, handler)
	for protocol, url := range map[string]string{config.HTTP1: ordinary.URL, config.H2C: http2} {
		d := domainOf("k", url, everything...)
		d.Plugins.HTTPProxy.Protocol = protocol
		_, plain, all := speakers(t, func(*Config) {}, d)
		plain.SetCluster("c")
		for _, s := range []speaker{all[0], all[3]} {
			a, err := s.client.Get(s.url + "/k/a")
			if err != nil {
				t.Fatal(err)
			}
			text, _ := io.ReadAll(a.Body)
			_ = a.Body.Close()
			asked := strings.TrimPrefix(s.wants, "HTTP/")
			responded := map[string]string{config.HTTP1: "1.1", config.H2C: "2.0"}[protocol]
			if !strings.HasPrefix(string(text), asked+" tollgate-") || !strings.HasPrefix(a.Header.Get("Via"), responded+" tollgate-") {
				t.Errorf("%s to %s: asked with Via %q, responded with %q", s.name, protocol, text, a.Header.Get("Via"))
			}
		}
	}
}

// TestTargetAsSpelled checks that a valid target reaches the backend byte for byte, after the base path.
func TestTargetAsSpelled(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil,
		domainOf("bare", up.url(), everything...),
		domainOf("base", up.url()+"/v1/x%20y/", everything...))
	for _, tc := range []struct{ target, want string }{
		{"/bare/a", "/a"},
		{"/bare/a/", "/a/"},
		{"/bare/", "/"},
		{"/bare", "/"},
		{"/bare?q", "/?q"},
		{"/bare?", "/?"},
		{"/bare/a?", "/a?"},
		{"/bare//a//b", "//a//b"},
		{"/bare/%61%7e/%ea%b0%80", "/%61%7e/%ea%b0%80"},
		{"/bare/a%252fb", "/a%252fb"},
		{"/bare/...", "/..."},
		{"/bare/..a/.b/c..", "/..a/.b/c.."},
		{"/bare/;a=..", "/;a=.."},
		{"/bare/a;v=1/b", "/a;v=1/b"},
		{"/bare/{x}|^`<>\"", "/{x}|^`<>\""},
		{"/bare/a?b=%2f..%2e&c=%zz&&d;e=1?f", "/a?b=%2f..%2e&c=%zz&&d;e=1?f"},
		{`/bare/a?b=\&u=http://u:p@h:99999/../x`, `/a?b=\&u=http://u:p@h:99999/../x`},
		{"/bare/a?" + strings.Repeat("a=1&", 3000), "/a?" + strings.Repeat("a=1&", 3000)},
		{"/base/a?q", "/v1/x%20y/a?q"},
		{"/base", "/v1/x%20y/"},
		{"/base//a", "/v1/x%20y//a"},
	} {
		a := g.get(t, tc.target)
		heard := up.requests()
		if a.StatusCode != 200 || len(heard) != 1 {
			t.Errorf("%.80s: got %d %s, %d requests were forwarded", tc.target, a.StatusCode, a.body, len(heard))
			continue
		}
		line, _, _ := strings.Cut(heard[0], "\r\n")
		if want := "GET " + tc.want + " HTTP/1.1"; line != want {
			t.Errorf("%.80s: went on as %.80q, want %.80q", tc.target, line, want)
		}
	}
}

// TestRequestHeader checks that hop-by-hop headers, trailers and client-supplied forwarding headers are
// dropped, and that nothing unexpected is added.
func TestRequestHeader(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	host := up.Addr().String()
	const tail = "X-Forwarded-For: 127.0.0.1\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Host: h:1\r\nX-Forwarded-Prefix: /test\r\nForwarded: for=127.0.0.1;host=\"h:1\";proto=http\r\n"
	for _, tc := range []struct{ name, raw, want string }{
		{"nothing added",
			"GET /test/a HTTP/1.1\r\nHost: h:1\r\n\r\n",
			"GET /a HTTP/1.1\r\nHost: " + host + "\r\n" + tail + "\r\n"},
		{"as spelled and in order",
			"GET /test/a HTTP/1.1\r\nx-B: 2\r\nHOST: h:1\r\nX-a:1\r\ncookie: a; b=;c\r\nCookie: d\r\nAccept:\ta,  b \r\nX-A: é\r\n\r\n",
			"GET /a HTTP/1.1\r\nHost: " + host + "\r\nx-B: 2\r\nX-a: 1\r\ncookie: a; b=;c\r\nCookie: d\r\nAccept: a,  b\r\nX-A: é\r\n" + tail + "\r\n"},
		{"hop-by-hop",
			"GET /test/a HTTP/1.1\r\nHost: h:1\r\nConnection: Upgrade, x-own ,, HTTP2-Settings\r\nX-Own: 1\r\nUpgrade: h2c\r\nHTTP2-Settings: x\r\nTE: trailers\r\nKeep-Alive: 5\r\nProxy-Connection: x\r\nProxy-Authorization: y\r\nProxy: z\r\nAuthorization: mine\r\n\r\n",
			"GET /a HTTP/1.1\r\nHost: " + host + "\r\nAuthorization: mine\r\n" + tail + "\r\n"},
		{"spoofed",
			"GET /test/a HTTP/1.1\r\nHost: h:1\r\nX-Forwarded-For: 1.1.1.1\r\nx-forwarded-PROTO: https\r\nX-Forwarded-Host: evil\r\nX-Forwarded-Port: 1\r\nForwarded: for=1.1.1.1\r\nX-Real-Ip: 1.1.1.1\r\n\r\n",
			"GET /a HTTP/1.1\r\nHost: " + host + "\r\n" + tail + "\r\n"},
		{"HTTP/1.0 without Host",
			"GET /test/a HTTP/1.0\r\n\r\n",
			"GET /a HTTP/1.1\r\nHost: " + host + "\r\nX-Forwarded-For: 127.0.0.1\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Prefix: /test\r\nForwarded: for=127.0.0.1;proto=http\r\n\r\n"},
		{"body without type",
			"POST /test/a HTTP/1.1\r\nHost: h:1\r\nContent-Length: 3\r\n\r\nabc",
			"POST /a HTTP/1.1\r\nHost: " + host + "\r\n" + tail + "Content-Length: 3\r\n\r\nabc"},
		{"GET with a body",
			"GET /test/a HTTP/1.1\r\nHost: h:1\r\nContent-Length: 03\r\n\r\nabc",
			"GET /a HTTP/1.1\r\nHost: " + host + "\r\n" + tail + "Content-Length: 3\r\n\r\nabc"},
		{"DELETE without a body",
			"DELETE /test/a HTTP/1.1\r\nHost: h:1\r\n\r\n",
			"DELETE /a HTTP/1.1\r\nHost: " + host + "\r\n" + tail + "\r\n"},
		{"POST without a body",
			"POST /test/a HTTP/1.1\r\nHost: h:1\r\n\r\n",
			"POST /a HTTP/1.1\r\nHost: " + host + "\r\n" + tail + "Content-Length: 0\r\n\r\n"},
		{"chunks, extensions and trailers",
			"POST /test/a HTTP/1.1\r\nHost: h:1\r\nTransfer-Encoding: chunked\r\nTrailer: X-T\r\n\r\n1;x=y\r\na\r\n2\r\nbc\r\n0\r\nX-T: 1\r\nX-Api-Key: evil\r\nX-TC-Timestamp: evil\r\n\r\n",
			"POST /a HTTP/1.1\r\nHost: " + host + "\r\n" + tail + "Trailer: X-T\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\nX-T: 1\r\n\r\n"},
		{"trailers that nobody announced",
			"POST /test/a HTTP/1.1\r\nHost: h:1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\nX-T: 1\r\n\r\n",
			"POST /a HTTP/1.1\r\nHost: " + host + "\r\n" + tail + "Content-Length: 3\r\n\r\nabc"},
		{"multipart is left alone",
			"POST /test/a HTTP/1.1\r\nHost: h:1\r\nContent-Type: multipart/form-data; boundary=b\r\nContent-Length: 9\r\n\r\n--b\r\n??--",
			"POST /a HTTP/1.1\r\nHost: " + host + "\r\nContent-Type: multipart/form-data; boundary=b\r\n" + tail + "Content-Length: 9\r\n\r\n--b\r\n??--"},
		{"empty lines before the request",
			"\r\n\r\nGET /test/a HTTP/1.1\r\nHost: h:1\r\n\r\n",
			"GET /a HTTP/1.1\r\nHost: " + host + "\r\n" + tail + "\r\n"},
	} {
		a := ask(t, g.addr, tc.raw)
		heard := strings.Join(up.requests(), "|")
		if a == nil || a.StatusCode != 200 {
			t.Errorf("%s: got %+v", tc.name, a)
		}
		if heard != tc.want {
			t.Errorf("%s: went on as\n%q, want\n%q", tc.name, heard, tc.want)
		}
	}
}

// TestResponseHeader checks that responses lose their hop-by-hop headers, gain only Date and keep their
// spelling, and that the connection is reused when that is safe.
func TestResponseHeader(t *testing.T) {
	t.Parallel()
	var say string
	up := startRecorder(t, func(c net.Conn, n int, request string) bool { return says(say)(c, n, request) })
	g := startGateway(t, func(c *Config) { c.UpstreamIdleTimeout = time.Minute }, domainOf("test", up.url(), everything...))
	for _, tc := range []struct{ name, method, say, want string }{
		{"nothing added", "GET",
			"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
			"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"},
		{"passed on", "GET",
			"HTTP/1.1 418 Short and stout\r\nServer: s\r\nDate: Mon, 02 Jan 2006 15:04:05 GMT\r\nContent-Length: 2\r\nSet-Cookie: a=1; Path=/\r\nSet-Cookie: a=2\r\nX-M: 1\r\nX-M: 2\r\n\r\nok",
			"HTTP/1.1 418 Short and stout\r\nContent-Length: 2\r\nServer: s\r\nDate: Mon, 02 Jan 2006 15:04:05 GMT\r\nSet-Cookie: a=1; Path=/\r\nSet-Cookie: a=2\r\nX-M: 1\r\nX-M: 2\r\n\r\nok"},
		{"hop-by-hop", "GET",
			"HTTP/1.1 200 OK\r\nConnection: keep-alive, X-Own\r\nX-Own: 1\r\nKeep-Alive: timeout=5\r\nUpgrade: h2c\r\nProxy-Authenticate: x\r\nTrailer: X-T\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nok\r\n0\r\nX-T: 1\r\nX-Evil: 1\r\n\r\n",
			"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"},
		{"interim answers", "GET",
			"HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
			"HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"},
		{"no content", "GET",
			"HTTP/1.1 204 No Content\r\nContent-Length: 0\r\n\r\n",
			"HTTP/1.1 204 No Content\r\n\r\n"},
		{"not modified", "GET",
			"HTTP/1.1 304 Not Modified\r\nEtag: x\r\nContent-Length: 10\r\n\r\n",
			"HTTP/1.1 304 Not Modified\r\nEtag: x\r\nContent-Length: 10\r\n\r\n"},
		{"HEAD with a length", "HEAD",
			"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n",
			"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n"},
		{"HEAD with chunks", "HEAD",
			"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
			"HTTP/1.1 200 OK\r\n\r\n"},
		{"names as spelled", "GET",
			"HTTP/1.1 200 OK\r\ncontent-type: a/b\r\nSERVER: s\r\ndate: today\r\nset-Cookie: a=1\r\ncontent-ENCODING: br\r\nx-XSS-protection: 0\r\nETag: x\r\nWWW-authenticate: y\r\nX_under: 1\r\nempty:\r\ncontent-length: 2\r\n\r\nok",
			"HTTP/1.1 200 OK\r\nContent-Length: 2\r\ncontent-type: a/b\r\nSERVER: s\r\ndate: today\r\nset-Cookie: a=1\r\ncontent-ENCODING: br\r\nx-XSS-protection: 0\r\nETag: x\r\nWWW-authenticate: y\r\nX_under: 1\r\nempty: \r\n\r\nok"},
		{"HEAD, names as spelled", "HEAD",
			"HTTP/1.1 200 OK\r\ncontent-LENGTH: 10\r\nconnection: foo\r\nFOO: 1\r\n\r\n",
			"HTTP/1.1 200 OK\r\ncontent-LENGTH: 10\r\n\r\n"},
		{"no phrase", "GET",
			"HTTP/1.1 200\r\nContent-Length: 2\r\n\r\nok",
			"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"},
		{"empty", "GET",
			"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
			"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"},
	} {
		say = tc.say
		c := dial(t, g.addr)
		for range 2 { // a second one on the same connections, to the client and on
			c.send(tc.method + " /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
			if a := c.readFor(tc.method); a == nil || undated(a) != tc.want {
				t.Errorf("%s: got\n%q, want\n%q", tc.name, undated(a), tc.want)
			}
		}
		c.Close()
		if tc.method == "HEAD" || strings.Contains(tc.say, " 204 ") || strings.Contains(tc.say, " 304 ") {
			poll.Until(t, tc.name+": the connection is closed", func() error { return poll.Equal(up.open(), 0) })
		} else if n := up.open(); n != 1 {
			t.Errorf("%s: %d connections to the backend are open, want 1", tc.name, n)
		}
	}
}

// TestResponseUntilClose checks that a close-delimited response doesn't close the client's connection.
func TestResponseUntilClose(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, func(c net.Conn, _ int, _ string) bool {
		says("HTTP/1.0 200 OK\r\nX: 1\r\n\r\nok")(c, 0, "")
		return false
	})
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	c := dial(t, g.addr)
	defer c.Close()
	for range 2 {
		c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
		if a := c.read(); a == nil || undated(a) != "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nX: 1\r\n\r\nok" {
			t.Fatalf("got %+v", a)
		}
	}
}

// TestClientConnection checks that a client's Connection header only affects its own connection.
func TestClientConnection(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	for _, tc := range []struct {
		head   string
		closed bool
	}{
		{"HTTP/1.1\r\nHost: h\r\n", false},
		{"HTTP/1.1\r\nHost: h\r\nConnection: close\r\n", true},
		{"HTTP/1.1\r\nHost: h\r\nConnection: x, CLOSE\r\n", true},
		{"HTTP/1.0\r\nHost: h\r\n", true},
		{"HTTP/1.0\r\nHost: h\r\nConnection: keep-alive\r\n", false},
	} {
		c := dial(t, g.addr)
		c.send("GET /test/a " + tc.head + "\r\n")
		a := c.read()
		if a == nil || a.StatusCode != 200 || a.Close != tc.closed {
			t.Errorf("%q: got %+v", tc.head, a)
		}
		if tc.closed {
			c.wantClosed()
		} else {
			c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
			if c.read() == nil {
				t.Errorf("%q: the connection was closed", tc.head)
			}
		}
		c.Close()
	}
	if n := up.accepted(); n != 1 {
		t.Errorf("%d connections to the backend: the client's wishes reached it", n)
	}
}

// TestPipeline checks that pipelined requests get responses in order, up to the first invalid one.
func TestPipeline(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	c := dial(t, g.addr)
	defer c.Close()
	const good = "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n"
	c.send(strings.Repeat(good, 60) + "GET /test/%zz HTTP/1.1\r\nHost: h\r\n\r\n" + strings.Repeat(good, 39))
	for i := range 61 {
		a := c.read()
		if want := map[bool]int{true: 200, false: 400}[i < 60]; a == nil || a.StatusCode != want {
			t.Fatalf("response %d: %+v, want %d", i, a, want)
		}
	}
	c.wantClosed()
	if n := len(up.requests()); n != 60 {
		t.Errorf("%d requests were forwarded, want 60", n)
	}
}

// TestHalfClose checks that a half-closed client still gets its response.
func TestHalfClose(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	c := dial(t, g.addr)
	defer c.Close()
	c.send("POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx")
	_ = c.Conn.(interface{ CloseWrite() error }).CloseWrite()
	if a := c.read(); a == nil || a.StatusCode != 200 {
		t.Errorf("got %+v", a)
	}
}

// TestTLSEndpointServer checks that an HTTPS backend needs a trusted certificate.
func TestTLSEndpointServer(t *testing.T) {
	t.Parallel()
	up := httpsServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte(r.URL.Path))
	}))
	g := startGateway(t, func(c *Config) { c.TLS = &tls.Config{RootCAs: up.roots} }, domainOf("test", up.URL, everything...))
	for range 3 {
		if a := g.get(t, "/test/a"); a.StatusCode != 200 || a.body != "/a" {
			t.Errorf("got %d %s", a.StatusCode, a.body)
		}
	}
	strict := startGateway(t, nil, domainOf("test", up.URL, everything...))
	if a := strict.get(t, "/test/a"); a.code() != 50200 {
		t.Errorf("untrusted certificate: got %d %s", a.StatusCode, a.body)
	}
}

// secureServer is an https server; roots trust it.
type secureServer struct {
	*httptest.Server
	roots *x509.CertPool
}

func httpsServer(t testing.TB, h http.Handler) *secureServer {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	roots := x509.NewCertPool()
	roots.AddCert(s.Certificate())
	return &secureServer{s, roots}
}
