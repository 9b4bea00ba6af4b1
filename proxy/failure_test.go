package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// short has time for an answer on a busy machine.
func short(c *Config) {
	c.UpstreamTimeout, c.UpstreamConnectTimeout = time.Second, time.Second
}

// TestTimeoutOfDomain checks that an API's timeout overrides the node's, whether shorter or longer.
func TestTimeoutOfDomain(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, func(c net.Conn, _ int, _ string) bool {
		_, _ = io.Copy(io.Discard, c)
		return false
	})
	patient, quick := domainOf("patient", up.url(), everything...), domainOf("quick", up.url(), everything...)
	quick.Plugins.HTTPProxy.TimeoutMillis = 20
	g := startGateway(t, func(c *Config) { c.UpstreamTimeout = time.Minute }, patient, quick)
	if a := g.get(t, "/quick/a"); a.StatusCode != 504 || a.code() != 50400 {
		t.Errorf("got %+v", a)
	}
	patient.Plugins.HTTPProxy.TimeoutMillis = 60_000
	const short = 50 * time.Millisecond
	g = startGateway(t, func(c *Config) { c.UpstreamTimeout = short }, patient)
	slow := startRecorder(t, func(c net.Conn, n int, request string) bool {
		time.Sleep(4 * short) // longer than the node would wait
		return says(ok200)(c, n, request)
	})
	patient.Plugins.HTTPProxy.URL = slow.url()
	g.deploy(t, 2, patient)
	if a := g.get(t, "/patient/a"); a.StatusCode != 200 {
		t.Errorf("got %+v", a)
	}
}

// TestSilentEndpointServer checks that a silent backend is tried once and yields error 50400.
func TestSilentEndpointServer(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		if n == 1 {
			return says(ok200)(c, n, request) // so that the next one is on a kept connection
		}
		_, _ = io.Copy(io.Discard, c)
		return false
	})
	g := startGateway(t, short, domainOf("test", up.url(), everything...))
	timeouts := func() float64 { return g.metric(t, "tollgate_proxy_upstream_failures_total", "test", "timeout") }
	for _, method := range []string{"GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS"} {
		poll.Until(t, "a response in time", func() error { return poll.Equal(g.get(t, "/test/warm").StatusCode, 200) })
		before := timeouts()
		up.requests()
		c := dial(t, g.addr)
		c.send(method + " /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
		if a := c.readFor(method); a == nil || a.StatusCode != 504 || method != "HEAD" && a.code() != 50400 {
			t.Errorf("%s: got %+v", method, a)
		}
		if n := len(up.requests()); n != 1 {
			t.Errorf("%s: sent %d times", method, n)
		}
		if n := timeouts() - before; n != 1 {
			t.Errorf("%s: %v timeouts counted, want 1", method, n)
		}
		c.Close()
	}
}

// TestStaleConnection checks that only GET and HEAD are retried when a reused connection closes as the request
// arrives.
func TestStaleConnection(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		if n > 1 {
			return false // closed without a byte
		}
		return says(strings.Replace(ok200, "ok", map[bool]string{true: "", false: "ok"}[strings.HasPrefix(request, "HEAD")], 1))(c, n, request)
	})
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	for _, tc := range []struct {
		method       string
		status, sent int
	}{
		{"GET", 200, 2}, {"HEAD", 200, 2},
		{"POST", 502, 1}, {"PUT", 502, 1}, {"DELETE", 502, 1}, {"PATCH", 502, 1}, {"OPTIONS", 502, 1},
	} {
		g.deploy(t, uint64(tc.method[0])<<8|uint64(tc.method[1]), domainOf("test", up.url(), everything...)) // a new pool
		if a := g.get(t, "/test/warm"); a.StatusCode != 200 {
			t.Fatalf("warm-up got %d", a.StatusCode)
		}
		up.requests()
		c := dial(t, g.addr)
		c.send(tc.method + " /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
		if a := c.readFor(tc.method); a == nil || a.StatusCode != tc.status {
			t.Errorf("%s: got %+v, want %d", tc.method, a, tc.status)
		}
		if n := len(up.requests()); n != tc.sent {
			t.Errorf("%s: sent %d times, want %d", tc.method, n, tc.sent)
		}
		c.Close()
	}
	if n := g.metric(t, "tollgate_proxy_upstream_retries_total", "test"); n != 2 {
		t.Errorf("%v retries counted, want 2", n)
	}
}

// TestFreshConnectionClosed checks that a new connection that closes is not retried, even for GET.
func TestFreshConnectionClosed(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, func(net.Conn, int, string) bool { return false })
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	if a := g.get(t, "/test/a"); a.code() != 50200 {
		t.Errorf("got %d %s", a.StatusCode, a.body)
	}
	if n := len(up.requests()); n != 1 {
		t.Errorf("sent %d times", n)
	}
}

// TestClosedWhileIdle checks that even a POST moves to a new connection if the idle one was already closed.
func TestClosedWhileIdle(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		says(ok200)(c, n, request)
		return false
	})
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	for i := range 5 {
		a := ask(t, g.addr, "POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx")
		if a == nil || a.StatusCode != 200 {
			t.Fatalf("POST %d: got %+v", i, a)
		}
		poll.Until(t, "the server has closed", func() error { return poll.Equal(up.open(), 0) })
	}
	if n := len(up.requests()); n != 5 {
		t.Errorf("sent %d times, want 5", n)
	}
}

// TestUnaskedBytes checks that extra bytes from a backend never become the next client's response.
func TestUnaskedBytes(t *testing.T) {
	t.Parallel()
	const evil = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nevil"
	for _, tc := range []struct{ method, say string }{
		{"HEAD", "HTTP/1.1 200 OK\r\nContent-Length: 47\r\n\r\n"},
		{"GET", "HTTP/1.1 204 No Content\r\n\r\n"},
		{"GET", "HTTP/1.1 304 Not Modified\r\n\r\n"},
		{"GET", "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"},
		{"GET", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"},
	} {
		for _, late := range []bool{false, true} {
			more := make(chan struct{})
			up := startRecorder(t, func(c net.Conn, n int, request string) bool {
				if !strings.Contains(request, " /first ") {
					return says(ok200)(c, n, request)
				}
				if !late {
					return says(tc.say+evil)(c, n, request)
				}
				says(tc.say)(c, n, request)
				<-more
				says(evil)(c, n, request)
				more <- struct{}{}
				return true
			})
			g := startGateway(t, nil, domainOf("test", up.url(), everything...))
			c := dial(t, g.addr)
			c.send(tc.method + " /test/first HTTP/1.1\r\nHost: h\r\n\r\n")
			if a := c.readFor(tc.method); a == nil || strings.Contains(a.raw, "evil") {
				t.Errorf("%s: first response %+v", tc.say, a)
			}
			if late {
				more <- struct{}{}
				<-more
			}
			if a := g.get(t, "/test/next"); a.body != "ok" {
				t.Errorf("%q, late=%v: the next client got %q", tc.say, late, a.raw)
			}
			if n := up.accepted(); n != 2 {
				t.Errorf("%q, late=%v: %d connections, want 2: the first is in doubt", tc.say, late, n)
			}
			c.Close()
		}
	}
}

// TestEarlyRejection checks that a response is forwarded if the backend rejects an upload partway and closes.
func TestEarlyRejection(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			_, _ = io.CopyN(io.Discard, c, 100)
			_, _ = io.WriteString(c, "HTTP/1.1 413 Too Large\r\nContent-Length: 3\r\nConnection: close\r\n\r\nbig")
			_ = c.Close()
		}
	}()
	g := startGateway(t, nil, domainOf("test", "http://"+ln.Addr().String(), everything...))
	for range 5 {
		a := ask(t, g.addr, fmt.Sprintf("POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", 8<<20, strings.Repeat("x", 8<<20)))
		if a == nil || a.StatusCode != 413 || a.body != "big" {
			t.Errorf("got %+v", a)
		}
	}
}

// TestUnreachable checks that refused, unresolvable and busy backends each fail in time.
func TestUnreachable(t *testing.T) {
	t.Parallel()
	hold := make(chan struct{})
	busy := startRecorder(t, func(c net.Conn, n int, request string) bool {
		<-hold
		return says(ok200)(c, n, request)
	})
	g := startGateway(t, func(c *Config) {
		c.UpstreamMaxConns, c.UpstreamConnWait = 2, 50*time.Millisecond // an answer to a third call has not waited for the first two
		c.UpstreamNetwork = new(nameless)
	},
		domainOf("gone", vacant(t).url(), everything...), domainOf("unknown", "http://nowhere.invalid", everything...), domainOf("busy", busy.url(), everything...))
	for _, key := range []string{"gone", "unknown"} {
		if a := g.get(t, "/"+key+"/a"); a.code() != 50200 {
			t.Errorf("%s: got %d %s", key, a.StatusCode, a.body)
		}
	}
	var first [2]*client
	for i := range first {
		first[i] = dial(t, g.addr)
		defer first[i].Close()
		first[i].send("GET /busy/a HTTP/1.1\r\nHost: h\r\n\r\n")
	}
	poll.Until(t, "both connections are in use", func() error { return poll.Equal(busy.accepted(), 2) })
	if a := g.get(t, "/busy/a"); a.code() != 50200 {
		t.Errorf("busy: got %d %s", a.StatusCode, a.body)
	}
	if n := g.metric(t, "tollgate_proxy_upstream_failures_total", "busy"); n != 1 {
		t.Errorf("%v failures counted, want 1", n)
	}
	close(hold)
	for _, c := range first {
		if a := c.read(); a == nil || a.StatusCode != 200 {
			t.Errorf("a request that had a connection: %+v", a)
		}
	}
}

// TestSilentHandshake checks a backend that accepts a connection but never completes the TLS handshake.
func TestSilentHandshake(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, short, domainOf("test", strings.Replace(up.url(), "http:", "https:", 1), everything...))
	a := g.get(t, "/test/a")
	if a.code() != 50400 && a.code() != 50200 {
		t.Errorf("got %d %s", a.StatusCode, a.body)
	}
	poll.Until(t, "the connection is closed", func() error { return poll.Equal(up.open(), 0) })
}

// keepsOpen says something and waits for the client to go.
func keepsOpen(say string) reply {
	return func(c net.Conn, _ int, _ string) bool {
		_, _ = io.WriteString(c, say)
		_, _ = io.Copy(io.Discard, c)
		return false
	}
}

// brokenResponses lists invalid responses that can be recognized without waiting for more data.
var brokenResponses = []struct{ name, say string }{
	{"garbage", "SSH-2.0-OpenSSH_9.6\r\n\r\n"},
	{"an empty line first", "\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"},
	{"HTTP/2.0", "HTTP/2.0 200 OK\r\nContent-Length: 2\r\n\r\nok"},
	{"HTTP/1.2", "HTTP/1.2 200 OK\r\nContent-Length: 2\r\n\r\nok"},
	{"HTTP/0.9", "HTTP/0.9 200 OK\r\nContent-Length: 2\r\n\r\nok"},
	{"http/1.1", "http/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"},
	{"status 000", "HTTP/1.1 000 Nothing\r\nContent-Length: 2\r\n\r\nok"},
	{"status 099", "HTTP/1.1 099 Low\r\nContent-Length: 2\r\n\r\nok"},
	{"status 600", "HTTP/1.1 600 High\r\nContent-Length: 2\r\n\r\nok"},
	{"status 999", "HTTP/1.1 999 High\r\nContent-Length: 2\r\n\r\nok"},
	{"status 20", "HTTP/1.1 20 OK\r\nContent-Length: 2\r\n\r\nok"},
	{"status 2000", "HTTP/1.1 2000 OK\r\nContent-Length: 2\r\n\r\nok"},
	{"status +20", "HTTP/1.1 +20 OK\r\nContent-Length: 2\r\n\r\nok"},
	{"two spaces before the status", "HTTP/1.1  200 OK\r\nContent-Length: 2\r\n\r\nok"},
	{"NUL in the phrase", "HTTP/1.1 200 O\x00K\r\nContent-Length: 2\r\n\r\nok"},
	{"CR in the phrase", "HTTP/1.1 200 O\rK\r\nContent-Length: 2\r\n\r\nok"},
	{"switching", "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n"},
	{"100 early hints", strings.Repeat("HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\n", 100) + ok200},

	{"LF behind the status line", "HTTP/1.1 200 OK\nContent-Length: 2\r\n\r\nok"},
	{"LF behind a field", "HTTP/1.1 200 OK\r\nContent-Length: 2\nX: 1\r\n\r\nok"},
	{"LF for the empty line", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\nok"},
	{"LF everywhere", "HTTP/1.1 200 OK\nContent-Length: 2\n\nok"},
	{"LF in an interim answer", "HTTP/1.1 103 Early Hints\nLink: x\r\n\r\n" + ok200},
	{"CR in a value", "HTTP/1.1 200 OK\r\nX: a\rb\r\nContent-Length: 2\r\n\r\nok"},
	{"NUL in a value", "HTTP/1.1 200 OK\r\nX: a\x00b\r\nContent-Length: 2\r\n\r\nok"},
	{"folded", "HTTP/1.1 200 OK\r\nX: a\r\n b\r\nContent-Length: 2\r\n\r\nok"},
	{"space in a name", "HTTP/1.1 200 OK\r\nX Y: 1\r\nContent-Length: 2\r\n\r\nok"},
	{"space behind a name", "HTTP/1.1 200 OK\r\nContent-Length : 2\r\n\r\nok"},
	{"NUL in a name", "HTTP/1.1 200 OK\r\nX\x00: 1\r\nContent-Length: 2\r\n\r\nok"},
	{"no name", "HTTP/1.1 200 OK\r\n: 1\r\nContent-Length: 2\r\n\r\nok"},
	{"no colon", "HTTP/1.1 200 OK\r\nX\r\nContent-Length: 2\r\n\r\nok"},
	{"header too large", "HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", 20<<10) + "\r\n\r\n"},

	{"CL twice", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nok"},
	{"CL 2, 2", "HTTP/1.1 200 OK\r\nContent-Length: 2, 2\r\n\r\nok"},
	{"CL negative", "HTTP/1.1 200 OK\r\nContent-Length: -2\r\n\r\nok"},
	{"CL +2", "HTTP/1.1 200 OK\r\nContent-Length: +2\r\n\r\nok"},
	{"CL 0x2", "HTTP/1.1 200 OK\r\nContent-Length: 0x2\r\n\r\nok"},
	{"CL empty", "HTTP/1.1 200 OK\r\nContent-Length:\r\n\r\nok"},
	{"CL beyond int64", "HTTP/1.1 200 OK\r\nContent-Length: 18446744073709551618\r\n\r\nok"},
	{"CL and chunks", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"},
	{"gzip, chunked", "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n"},
	{"identity", "HTTP/1.1 200 OK\r\nTransfer-Encoding: identity\r\nContent-Length: 2\r\n\r\nok"},
	{"chunked twice", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"},
	{"chunked in HTTP/1.0", "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"},

	{"chunk zz", inChunks + "zz\r\n"},
	{"chunk 0x2", inChunks + "0x2\r\nok\r\n0\r\n\r\n"},
	{"chunk size empty", inChunks + "\r\nok\r\n0\r\n\r\n"},
	{"chunk size of 17 digits", inChunks + "00000000000000002\r\nok\r\n0\r\n\r\n"},
	{"chunk size beyond int64", inChunks + "fffffffffffffffff\r\nok\r\n0\r\n\r\n"},
	{"space behind a chunk size", inChunks + "2 \r\nok\r\n0\r\n\r\n"},
	{"tab before an extension", inChunks + "2\t;a=b\r\nok\r\n0\r\n\r\n"},
	{"space before a chunk size", inChunks + " 2\r\nok\r\n0\r\n\r\n"},
	{"LF behind a chunk size", inChunks + "2\nok\r\n0\r\n\r\n"},
	{"LF behind a chunk", inChunks + "2\r\nok\n0\r\n\r\n"},
	{"nothing behind a chunk", inChunks + "2\r\nok0\r\n\r\n"},
	{"LF behind the last size", inChunks + "2\r\nok\r\n0\n\r\n"},
	{"LF at the end", inChunks + "2\r\nok\r\n0\r\n\n"},
	{"NUL in an extension", inChunks + "2;a=\x00\r\nok\r\n0\r\n\r\n"},
	{"CR in an extension", inChunks + "2;a=\rb\r\nok\r\n0\r\n\r\n"},
	{"extension too long", inChunks + "2;" + strings.Repeat("x", 300) + "\r\nok\r\n0\r\n\r\n"},
	{"extension without an end", inChunks + "2;" + strings.Repeat("x", 8000)},
	{"LF behind a trailer", inChunks + "2\r\nok\r\n0\r\nX: 1\n\r\n"},
	{"space in the name of a trailer", inChunks + "2\r\nok\r\n0\r\nX Y: 1\r\n\r\n"},
	{"no colon in a trailer", inChunks + "2\r\nok\r\n0\r\nX\r\n\r\n"},
	{"folded trailer", inChunks + "2\r\nok\r\n0\r\nX: 1\r\n y\r\n\r\n"},
	{"NUL in a trailer", inChunks + "2\r\nok\r\n0\r\nX: \x00\r\n\r\n"},
	{"trailers too large", inChunks + "0\r\n" + strings.Repeat("X: y\r\n", 5000) + "\r\n"},
}

const inChunks = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"

// TestBrokenResponse checks that an invalid response fails immediately with error 50200, without a retry, and
// closes the connection.
func TestBrokenResponse(t *testing.T) {
	t.Parallel()
	for _, tc := range brokenResponses {
		t.Run(tc.name, func(t *testing.T) {
			up := startRecorder(t, keepsOpen(tc.say))
			g := startGateway(t, nil, domainOf("test", up.url(), everything...))
			if a := g.get(t, "/test/a"); a.StatusCode != 502 || a.code() != 50200 || a.Header.Get("Link") != "" {
				t.Errorf("got %s", a.raw)
			}
			if n := len(up.requests()); n != 1 {
				t.Errorf("sent %d times", n)
			}
			poll.Until(t, "the connection is closed", func() error { return poll.Equal(up.open(), 0) })
		})
	}
}

// TestOddResponse checks unusual but valid responses.
func TestOddResponse(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, say, body string }{
		{"no phrase", "HTTP/1.1 200\r\nContent-Length: 2\r\n\r\nok", "ok"},
		{"phrase beyond ASCII", "HTTP/1.1 200 \xec\x98\xa4\r\nContent-Length: 2\r\n\r\nok", "ok"},
		{"CL 002", "HTTP/1.1 200 OK\r\nContent-Length: 002\r\n\r\nok", "ok"},
		{"Chunked", "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", "ok"},
		{"extensions", inChunks + "1;a=b;c=\"d e\"\r\no\r\n1;x\r\nk\r\n00;y\r\n\r\n", "ok"},
		{"trailers", inChunks + "00002\r\nok\r\n0\r\nX-T: 1\r\nContent-Length: 9\r\n\r\n", "ok"},
		{"upper-case size", inChunks + "A\r\n0123456789\r\n0\r\n\r\n", "0123456789"},
		{"a tab in a value", "HTTP/1.1 200 OK\r\nX: a\tb\r\nContent-Length: 2\r\n\r\nok", "ok"},
	} {
		up := startRecorder(t, says(tc.say))
		g := startGateway(t, nil, domainOf("test", up.url(), everything...))
		for range 2 {
			if a := g.get(t, "/test/a"); a.StatusCode != 200 || a.body != tc.body || len(a.Trailer) > 0 {
				t.Errorf("%s: got %s", tc.name, a.raw)
			}
		}
		if n := up.accepted(); n != 1 {
			t.Errorf("%s: %d connections", tc.name, n)
		}
	}
}

// TestCutResponse checks that a response that fails partway never looks complete, in either framing.
func TestCutResponse(t *testing.T) {
	t.Parallel()
	big := strings.Repeat("x", 100_000)
	chunk := "186a0\r\n" + big + "\r\n" // 100,000
	for _, tc := range []struct {
		name, say string
		ends      bool // the server closes the connection
	}{
		{"length, cut", "HTTP/1.1 200 OK\r\nContent-Length: 200000\r\n\r\n" + big, true},
		{"length, silence", "HTTP/1.1 200 OK\r\nContent-Length: 200000\r\n\r\n" + big, false},
		{"chunks, cut in one", inChunks + chunk + "186a0\r\n" + big[:50_000], true},
		{"chunks, cut between two", inChunks + chunk + chunk, true},
		{"chunks, cut in the last size", inChunks + chunk + "0", true},
		{"chunks, cut behind 0 CR LF", inChunks + chunk + "0\r\n", true},
		{"chunks, cut in a trailer", inChunks + chunk + "0\r\nX: 1\r\n", true},
		{"chunks, silence", inChunks + chunk, false},
		{"LF behind a chunk size", inChunks + chunk + "2\nok\r\n0\r\n\r\n", false},
		{"nothing behind a chunk", inChunks + chunk + "2\r\nok0\r\n\r\n", false},
		{"space behind a chunk size", inChunks + chunk + "2 \r\nok\r\n0\r\n\r\n", false},
		{"NUL in an extension", inChunks + chunk + "2;\x00\r\nok\r\n0\r\n\r\n", false},
		{"LF at the end", inChunks + chunk + "0\r\n\n", false},
		{"a trailer's name", inChunks + chunk + "0\r\nX Y: 1\r\n\r\n", false},
	} {
		for _, version := range []string{"1.1", "1.0"} {
			t.Run(tc.name+", HTTP/"+version, func(t *testing.T) {
				t.Parallel() // some wait for silence
				up := startRecorder(t, keepsOpen(tc.say))
				if tc.ends {
					up = startRecorder(t, func(c net.Conn, n int, r string) bool { says(tc.say)(c, n, r); return false })
				}
				g := startGateway(t, func(c *Config) {
					if strings.Contains(tc.name, "silence") {
						c.UpstreamTimeout = 3 * time.Second // enough for the beginning on a busy machine
					}
				}, domainOf("test", up.url(), everything...))
				c := dial(t, g.addr)
				defer c.Close()
				c.send("GET /test/a HTTP/" + version + "\r\nHost: h\r\n\r\n")
				resp, err := http.ReadResponse(bufio.NewReader(c), &http.Request{Method: "GET"})
				if err != nil {
					t.Fatal(err)
				}
				body, err := io.ReadAll(resp.Body)
				if err == nil || isTimeout(err) {
					t.Errorf("the client took %d bytes for the whole body: %v", len(body), err)
				}
				if version == "1.0" && len(resp.TransferEncoding) > 0 {
					t.Errorf("chunks for HTTP/1.0")
				}
				if len(body) > 200_000 || strings.Trim(string(body), "x") != "" && !strings.HasSuffix(string(body), "ok") {
					t.Errorf("the client got %d bytes", len(body))
				}
				poll.Until(t, "the connection is closed", func() error { return poll.Equal(up.open(), 0) })
				poll.Until(t, "the failure is counted", func() error {
					return poll.Equal(g.metric(t, "tollgate_proxy_upstream_failures_total", "test"), 1)
				})
			})
		}
	}
}

// TestSpoiledConnections checks that an idle connection that was closed or has unexpected data is replaced
// transparently, even for requests that cannot be retried.
func TestSpoiledConnections(t *testing.T) {
	t.Parallel()
	spoil := map[string]func(net.Conn){
		"closed": func(c net.Conn) { _ = c.Close() },
		"bytes":  func(c net.Conn) { _, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nevil") },
	}
	for name, how := range spoil {
		for _, body := range []int{3, 30_000, 100_000} { // in one piece, in several, coming
			spoiled := make(chan bool)
			up := startRecorder(t, func(c net.Conn, n int, r string) bool {
				if !says(ok200)(c, n, r) {
					return false
				}
				if n == 1 {
					<-spoiled
					how(c)
					spoiled <- true
				}
				return true
			})
			g := startGateway(t, func(c *Config) { c.UpstreamIdleTimeout = time.Minute }, domainOf("test", up.url(), everything...))
			if a := g.get(t, "/test/a"); a.body != "ok" {
				t.Fatalf("got %s", a.raw)
			}
			spoiled <- true
			<-spoiled
			go func() { spoiled <- true; <-spoiled }() // the next connection's
			a := ask(t, g.addr, post+"Content-Length: "+strconv.Itoa(body)+"\r\n\r\n"+pattern(body))
			if a == nil || a.StatusCode != 200 || a.body != "ok" {
				t.Errorf("%s, a body of %d bytes: got %+v", name, body, a)
			}
			if n := up.accepted(); n != 2 {
				t.Errorf("%s, a body of %d bytes: %d connections", name, body, n)
			}
			if n := g.metric(t, "tollgate_proxy_upstream_retries_total"); n != 0 {
				t.Errorf("%s, a body of %d bytes: sent twice", name, body)
			}
		}
	}
}

// status replies with a status and a short body.
func status(code int) reply {
	return says(fmt.Sprintf("HTTP/1.1 %d X\r\nContent-Length: 1\r\n\r\nx", code))
}

// TestRetries checks which requests are retried, how often and on which targets.
func TestRetries(t *testing.T) {
	t.Parallel()
	bad := startRecorder(t, status(503))
	good := startRecorder(t, saysName("good", 0))
	for _, tc := range []struct {
		name, request string
		proxy         config.HTTPProxy
		status        int
		atBad         int
	}{
		{"without retries", "GET /k/a", config.HTTPProxy{}, 503, 1},
		{"one server, all of them", "GET /k/a", config.HTTPProxy{Retries: 2}, 503, 3},
		{"idempotent, with a body", "PUT /k/a", config.HTTPProxy{Retries: 1}, 503, 2},
		{"not idempotent", "POST /k/a", config.HTTPProxy{Retries: 5}, 503, 1},
		{"another status", "GET /k/a", config.HTTPProxy{Retries: 5, RetryOn: []int{500}}, 503, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := domainOf("k", bad.url(), everything...)
			tc.proxy.URL = bad.url()
			d.Plugins.HTTPProxy = &tc.proxy
			g := startGateway(t, nil, d)
			bad.requests() // of before
			a := ask(t, g.addr, tc.request+" HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nhi")
			requests := bad.requests()
			if a == nil || a.StatusCode != tc.status || len(requests) != tc.atBad {
				t.Fatalf("%v after %d requests, want %d after %d", a, len(requests), tc.status, tc.atBad)
			}
			for _, r := range requests {
				if !strings.HasSuffix(r, "\r\n\r\nhi") {
					t.Errorf("the body is missing:\n%s", r)
				}
			}
			if n := g.metric(t, "tollgate_proxy_upstream_retries_total"); int(n) != tc.atBad-1 {
				t.Errorf("%v retries counted", n)
			}
		})
	}
	t.Run("another target first", func(t *testing.T) {
		d := withTargets(domainOf("k", "", everything...), bad.url(), good.url())
		d.Plugins.HTTPProxy.Retries, d.Plugins.HTTPProxy.Balance = 1, config.RoundRobin
		g := startGateway(t, nil, d)
		for range 20 {
			if a := g.get(t, "/k/a"); a.StatusCode != 200 || a.body != "good" {
				t.Fatalf("%d %s", a.StatusCode, a.body)
			}
		}
	})
}

// TestRetryAfterSilence checks that each attempt gets the full timeout. It allows many attempts because a busy
// machine may miss one or two.
func TestRetryAfterSilence(t *testing.T) {
	t.Parallel()
	var asked atomic.Int32
	once := startRecorder(t, func(c net.Conn, n int, request string) bool {
		if asked.Add(1) == 1 {
			return hangs(c, n, request)
		}
		return saysName("late", 0)(c, n, request)
	})
	d := domainOf("k", "", everything...)
	d.Plugins.HTTPProxy = &config.HTTPProxy{URL: once.url(), TimeoutMillis: 1000, Retries: 5}
	g := startGateway(t, nil, d)
	if a := g.get(t, "/k/a"); a.StatusCode != 200 || a.body != "late" {
		t.Errorf("%d %s after %d requests", a.StatusCode, a.body, asked.Load())
	}
}

// TestEndpointServers checks that an endpoint's HTTP_PROXY overrides the API's, and that settings that differ
// only in limits share connections.
func TestEndpointServers(t *testing.T) {
	t.Parallel()
	own := startRecorder(t, saysName("own", 0))
	common := startRecorder(t, func(c net.Conn, n int, request string) bool {
		if strings.Contains(request, "/hurried") {
			return hangs(c, n, request)
		}
		return saysName("common", 0)(c, n, request)
	})
	d := domainOf("k", common.url(), "GET /a", "GET /b", "GET /own", "POST /small", "GET /hurried")
	with := func(endpoint string, change func(*config.HTTPProxy)) {
		for i := range d.Endpoints {
			if e := &d.Endpoints[i]; e.ID() == endpoint {
				p := *d.Plugins.HTTPProxy
				change(&p)
				e.Plugins.HTTPProxy = &p
			}
		}
	}
	with("GET /own", func(p *config.HTTPProxy) { p.URL = own.url() + "/base" })
	with("POST /small", func(p *config.HTTPProxy) { p.MaxRequestBody = 1 })
	with("GET /hurried", func(p *config.HTTPProxy) { p.TimeoutMillis = 10 })
	g := startGateway(t, nil, d)
	for _, tc := range []struct{ request, body string }{
		{"GET /k/a", "common"}, {"GET /k/b", "common"}, {"GET /k/own", "own"},
	} {
		if a := ask(t, g.addr, tc.request+" HTTP/1.1\r\nHost: h\r\n\r\n"); a == nil || a.body != tc.body {
			t.Errorf("%s: %v", tc.request, a)
		}
	}
	if got := own.requests()[0]; !strings.HasPrefix(got, "GET /base/own ") {
		t.Errorf("the server of the endpoint got\n%s", got)
	}
	if a := ask(t, g.addr, "POST /k/small HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nhi"); a.code() != 41300 {
		t.Errorf("a body over the endpoint's limit: %d", a.code())
	}
	if a := g.get(t, "/k/hurried"); a.code() != 50400 {
		t.Errorf("a response after the endpoint's timeout: %d", a.code())
	}
	if groups := len(g.table.Load().apis["k"].backends.groups); groups != 2 {
		t.Errorf("%d groups of targets, want 2", groups)
	}
	if n := g.metric(t, "tollgate_proxy_target_healthy"); n != 2 {
		t.Errorf("%v healthy targets, want 2", n)
	}
}
