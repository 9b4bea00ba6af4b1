package proxy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/testutil/cpubench"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const (
	post        = "POST /test/a HTTP/1.1\r\nHost: h\r\n"
	postChunked = post + "Transfer-Encoding: chunked\r\n\r\n"
)

// bodyOf is what a backend got behind the head, out of its chunks.
func bodyOf(request string) string {
	head, body, _ := strings.Cut(request, "\r\n\r\n")
	if strings.Contains(head, "Transfer-Encoding: chunked") {
		whole, err := io.ReadAll(httputil.NewChunkedReader(strings.NewReader(body)))
		if err != nil {
			return fmt.Sprintf("broken behind %d bytes: %v", len(whole), err)
		}
		body = string(whole)
	}
	return body
}

// TestBodies checks that bodies of every size and framing arrive intact and leave the connection at a request
// boundary.
func TestBodies(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	c := dial(t, g.addr)
	defer c.Close()
	for _, length := range []int{0, 1, 100, 3900, 4096, 5000, 16 << 10, 16<<10 + 1, 64 << 10, 64<<10 + 1, 70_000, 300_000, 20 << 20} {
		body := strings.Repeat("0123456789abcdef!", length/17+1)[:length]
		chunk := fmt.Sprintf("%x;a=\"b c\"\r\n%s\r\n", max(1, length/3), body[:max(length/3, min(1, length))])
		rest := body[max(length/3, min(1, length)):]
		if length == 0 {
			chunk = ""
		}
		if rest != "" {
			chunk += fmt.Sprintf("%X\r\n%s\r\n", len(rest), rest)
		}
		for framing, raw := range map[string]string{
			"length":  fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", post, length, body),
			"chunked": postChunked + chunk + "0\r\nX-Trailer: 1\r\n\r\n",
		} {
			c.send(raw + "GET /test/b HTTP/1.1\r\nHost: h\r\n\r\n") // pipelined
			for i := range 2 {
				if a := c.read(); a == nil || a.StatusCode != 200 {
					t.Fatalf("%s, %d bytes, request %d: %+v", framing, length, i, a)
				}
			}
			heard := up.requests()
			sent := fmt.Sprintf("Content-Length: %d\r\n", length)
			if framing == "chunked" && length > 64<<10 {
				sent = "Transfer-Encoding: chunked\r\n"
			}
			if len(heard) != 2 || bodyOf(heard[0]) != body || strings.Contains(heard[0], "Trailer") ||
				!strings.Contains(heard[0], sent) || !strings.HasPrefix(heard[1], "GET /b ") {
				t.Fatalf("%s, %d bytes: went on as %.200q", framing, length, heard)
			}
		}
	}
	if n := g.metric(t, "tollgate_proxy_request_body_bytes"); n != 0 {
		t.Errorf("%v bytes are held in the end", n)
	}
}

// TestByteByByte checks that requests parse correctly however they are split.
func TestByteByByte(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	c := dial(t, g.addr)
	defer c.Close()
	stream := "\r\n" + postChunked + "2;x\r\nab\r\n1\r\nc\r\n0\r\nT: x\r\n\r\n" +
		post + "Content-Length: 3\r\n\r\ndef" + "HEAD /test/a HTTP/1.1\r\nHost: h\r\n\r\n" + "\r\n\r\n" + "GET /test/b HTTP/1.0\r\n\r\n"
	go func() {
		for i := range stream {
			c.send(stream[i : i+1])
		}
	}()
	for i, method := range []string{"POST", "POST", "HEAD", "GET"} {
		a := c.readFor(method)
		if a == nil || a.StatusCode != 200 || a.Close != (i == 3) {
			t.Fatalf("request %d: %+v", i, a)
		}
	}
	c.wantClosed()
	heard := up.requests()
	if len(heard) != 4 || bodyOf(heard[0]) != "abc" || bodyOf(heard[1]) != "def" {
		t.Errorf("went on as %q", heard)
	}
}

// TestSlowUpload checks that a slow but steady upload succeeds, and that a stalled one fails with error 40800.
func TestSlowUpload(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	const pause = 2 * time.Second
	g := startGateway(t, func(c *Config) { c.BodyTimeout, c.HeaderTimeout = pause, pause }, domainOf("test", up.url(), everything...))
	for _, raw := range []string{post + "Content-Length: 30\r\n\r\n", postChunked + "1e\r\n"} {
		t.Run("", func(t *testing.T) {
			t.Parallel()
			c := dial(t, g.addr)
			defer c.Close()
			c.send(raw)
			for range 10 {
				time.Sleep(pause / 8) // being slow is what is tested
				c.send("abc")
			}
			if strings.Contains(raw, "chunked") {
				c.send("\r\n0\r\n\r\n")
			}
			if a := c.read(); a == nil || a.StatusCode != 200 {
				t.Errorf("got %+v", a)
			}
			c.send(raw + "a")
			if a := c.read(); a == nil || a.code() != 40800 || !a.Close {
				t.Errorf("stopped: got %+v", a)
			}
			c.wantClosed()
		})
	}
}

// TestSlowReader checks that WriteTimeout doesn't abort a slow but steady reader.
func TestSlowReader(t *testing.T) {
	t.Parallel()
	body := strings.Repeat("x", 8<<20)
	up := startRecorder(t, says("HTTP/1.1 200 OK\r\nContent-Length: 8388608\r\n\r\n"+body))
	g := startGateway(t, func(c *Config) { c.WriteTimeout = 2 * time.Second }, domainOf("test", up.url(), everything...))
	c := dial(t, g.addr)
	defer c.Close()
	_ = c.Conn.(*net.TCPConn).SetReadBuffer(256 << 10)
	_ = c.SetDeadline(time.Now().Add(6 * timeout))
	c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
	n, buf := 0, make([]byte, 512<<10)
	for n < len(body) {
		time.Sleep(100 * time.Millisecond) // being slow is what is tested
		m, err := io.ReadAtLeast(c.Conn, buf, min(len(buf)/2, len(body)-n))
		n += m
		if err != nil {
			t.Fatalf("truncated after %d bytes: %v", n, err)
		}
	}
}

// TestDecidedOnTheHead checks that rejections and gateway responses are sent before any of the body arrives.
func TestDecidedOnTheHead(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	mock := domainOf("mock", up.url(), "POST /a")
	mock.Endpoints[0].Plugins.Mock = mockOf(201, "made")
	used := domainOf("used", up.url(), "POST /a")
	used.Plugins.UsageQuota = oneLimit("")
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(domain, _ string) (quota.Verdict, error) {
			return quota.Verdict{Admitted: domain != "used"}, nil
		})
	}, domainOf("test", up.url(), "POST /a"), mock, used,
		parsed(t, "jwt", up.url(), `"JWT":{"secretKey":"test","clockSkew":60}`, "POST /a"),
		parsed(t, "acl", up.url(), `"IPACL":{"isPermit":false,"ipList":[{"ip":"127.0.0.0/8"}]}`, "POST /a"))
	for target, status := range map[string]int{
		"/nope/a": 404, "/test/nope": 404, "/mock/a": 201, "/used/a": 403, "/jwt/a": 401, "/acl/a": 403, "/test/%zz": 400,
	} {
		for framing, closes := range map[string]bool{
			"Content-Length: 10485760\r\n": true, "Content-Length: 5\r\n": status == 400, "Transfer-Encoding: chunked\r\n": status == 400,
			"Expect: 100-continue\r\nContent-Length: 5\r\n": true,
		} {
			c := dial(t, g.addr)
			c.send("POST " + target + " HTTP/1.1\r\nHost: h\r\n" + framing + "\r\n")
			a := c.read()
			if a == nil || a.StatusCode != status || a.Close != closes {
				t.Errorf("%s, %q: got %+v, want %d, closing %v", target, framing, a, status, closes)
			}
			if closes {
				c.wantClosed()
			} else { // the body comes after all, and then the next request
				if strings.HasPrefix(framing, "C") {
					c.send("abcde")
				} else {
					c.send("5\r\nabcde\r\n0\r\n\r\n")
				}
				c.send("GET /nope HTTP/1.1\r\nHost: h\r\n\r\n")
				if a := c.read(); a == nil || a.code() != 40400 {
					t.Errorf("%s, %q: the next request: %+v", target, framing, a)
				}
			}
			c.Close()
		}
	}
	if got := up.requests(); len(got) > 0 {
		t.Errorf("reached the backend: %q", got)
	}
}

// TestUnwantedBody checks that the rest of a rejected body is neither parsed as a request nor read
// indefinitely.
func TestUnwantedBody(t *testing.T) {
	t.Parallel()
	g := startGateway(t, func(c *Config) { c.BodyTimeout = 500 * time.Millisecond }, domainOf("test", "http://127.0.0.1:1", "GET /a"))
	for name, body := range map[string]string{
		"silent": "", "malformed": "5 \r\nabcde", "cut": "5\r\nab",
		"without end": strings.Repeat("1000\r\n"+strings.Repeat("x", 4096)+"\r\n", 100),
	} {
		c := dial(t, g.addr)
		c.send("POST /nope HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n")
		if a := c.read(); a == nil || a.code() != 40400 {
			t.Errorf("%s: %+v", name, a)
		}
		go c.send(body)
		if rest, err := io.ReadAll(c.r); isTimeout(err) || len(rest) > 0 {
			t.Errorf("%s: %q, %v, want the end", name, rest, err)
		}
		c.Close()
	}
}

// handled is a backend of net/http.
func handled(t testing.TB, h http.HandlerFunc) *httptest.Server {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s
}

// longUploads are the heads of uploads that are longer than what is held, in the
// two framings, with how a piece is sent and what ends the body.
var longUploads = map[string]struct {
	head string
	wrap func(piece string) string
	end  string
}{
	"length":  {post + "Content-Length: 500000\r\n\r\n", func(p string) string { return p }, strings.Repeat("e", 500_000)},
	"chunked": {postChunked, func(p string) string { return fmt.Sprintf("%x\r\n%s\r\n", len(p), p) }, "0\r\n\r\n"},
}

// TestUploadPieces checks full-duplex streaming, sending each piece only after the previous one has been
// echoed.
func TestUploadPieces(t *testing.T) {
	t.Parallel()
	up := handled(t, func(w http.ResponseWriter, r *http.Request) {
		rc := http.NewResponseController(w)
		if err := rc.EnableFullDuplex(); err != nil {
			t.Error(err)
		}
		_ = rc.Flush()
		buf := make([]byte, 1<<20)
		for {
			n, err := r.Body.Read(buf)
			_, _ = w.Write(buf[:n])
			_ = rc.Flush()
			if err != nil {
				return
			}
		}
	})
	g := startGateway(t, nil, domainOf("test", up.URL, everything...))
	for name, u := range longUploads {
		t.Run(name, func(t *testing.T) {
			c := dial(t, g.addr)
			defer c.Close()
			c.send(u.head)
			var body io.Reader
			sent := 0
			for i := range 20 {
				piece := fmt.Sprintf("piece %4d of %s,", i, strings.Repeat("x", 37*i*i))
				c.send(u.wrap(piece))
				sent += len(piece)
				if body == nil {
					resp, err := http.ReadResponse(c.r, &http.Request{Method: "POST"})
					if err != nil {
						t.Fatal(err)
					}
					body = resp.Body
				}
				back := make([]byte, len(piece))
				if _, err := io.ReadFull(body, back); err != nil || string(back) != piece {
					t.Fatalf("piece %d came back as %.60q, %v", i, back, err)
				}
			}
			if name == "length" {
				c.send(u.end[:500_000-sent])
			} else {
				c.send(u.end)
			}
			if rest, err := io.ReadAll(body); err != nil || name == "length" && len(rest) != 500_000-sent || name == "chunked" && len(rest) > 0 {
				t.Errorf("behind the pieces: %d bytes, %v", len(rest), err)
			}
		})
	}
	poll.Until(t, "nothing is held", func() error {
		return errors.Join(
			poll.Equal(g.metric(t, "tollgate_proxy_request_body_bytes"), 0),
			poll.Equal(g.inFlight("test"), 0),
		)
	})
}

// TestUploadCut checks that a truncated upload is never completed, and is blamed on the client rather than the
// backend.
func TestUploadCut(t *testing.T) {
	t.Parallel()
	ends := make(chan error, 1)
	up := handled(t, func(w http.ResponseWriter, r *http.Request) {
		_, err := io.Copy(io.Discard, r.Body)
		ends <- err
	})
	start := func(timeout time.Duration) *gateway {
		return startGateway(t, func(c *Config) { c.BodyTimeout, c.MaxRequestBody = timeout, 1<<20 }, domainOf("test", up.URL, everything...))
	}
	g, hasty := start(timeout), start(time.Second)
	some := strings.Repeat("x", 100_000)
	for _, tc := range []struct {
		name, raw string
		goes      bool
		code      int
	}{
		{"by its end, length", longUploads["length"].head + some, true, 40000},
		{"by its end, chunked", postChunked + "186a0\r\n" + some + "\r\n", true, 40000},
		{"by its end, in a chunk", postChunked + "186a1\r\n" + some, true, 40000},
		{"by silence, length", longUploads["length"].head + some, false, 40800},
		{"by silence, chunked", postChunked + "186a0\r\n" + some + "\r\n", false, 40800},
		{"by its size", postChunked + "186a0\r\n" + some + "\r\n100000\r\n", false, 41300},
		{"by a bare line feed", postChunked + "186a0\r\n" + some + "\r\n1\n", false, 40000},
		{"by no line end", postChunked + "186a0\r\n" + some + "xx", false, 40000},
	} {
		to := g
		if tc.code == 40800 {
			to = hasty
		}
		c := dial(t, to.addr)
		c.send(tc.raw)
		if tc.goes {
			_ = c.Conn.(*net.TCPConn).CloseWrite()
		}
		if a := c.read(); a == nil || a.code() != tc.code || !a.Close {
			t.Errorf("%s: got %+v, want %d", tc.name, a, tc.code)
		}
		c.wantClosed()
		c.Close()
		if err := <-ends; err == nil {
			t.Errorf("%s: the backend took it for whole", tc.name)
		}
	}
	if n := g.metric(t, "tollgate_proxy_upstream_failures_total") + hasty.metric(t, "tollgate_proxy_upstream_failures_total"); n != 0 {
		t.Errorf("%v failures of the backend counted", n)
	}
	// One that goes away in the middle takes everything along.
	c := dial(t, g.addr)
	c.send(longUploads["length"].head + some)
	poll.Until(t, "it streams", func() error { return poll.Above(g.metric(t, "tollgate_proxy_request_body_bytes"), 0) })
	_ = c.Conn.(*net.TCPConn).SetLinger(0)
	c.Close()
	if err := <-ends; err == nil {
		t.Error("gone: the backend took it for whole")
	}
	poll.Until(t, "nothing is held", func() error {
		return errors.Join(
			poll.Equal(g.metric(t, "tollgate_proxy_request_body_bytes"), 0),
			poll.Equal(g.inFlight("test"), 0),
			poll.Equal(g.metric(t, "tollgate_proxy_connections"), 0),
		)
	})
}

// TestUploadTooLarge checks that an oversized Content-Length is rejected without contacting the backend.
func TestUploadTooLarge(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.MaxRequestBody = 1 << 20 }, domainOf("test", up.url(), everything...))
	if a := ask(t, g.addr, post+"Content-Length: 1048577\r\n\r\n"); a == nil || a.code() != 41300 {
		t.Errorf("got %+v", a)
	}
	if a := ask(t, g.addr, post+"Content-Length: 1048576\r\n\r\n"+strings.Repeat("x", 1<<20)); a == nil || a.StatusCode != 200 {
		t.Errorf("got %+v", a)
	}
	if n := up.accepted(); n != 1 {
		t.Errorf("%d connections, want 1", n)
	}
	// A domain can have a lower limit, not a higher one.
	low, high := domainOf("low", up.url(), everything...), domainOf("high", up.url(), everything...)
	low.Plugins.HTTPProxy.MaxRequestBody, high.Plugins.HTTPProxy.MaxRequestBody = 1000, 1<<30
	g.deploy(t, 2, low, high)
	for key, most := range map[string]int{"low": 1000, "high": 1 << 20} {
		for n, want := range map[int]int{most: 200, most + 1: 413} {
			for framing, raw := range map[string]string{
				"length":  fmt.Sprintf("Content-Length: %d\r\n\r\n%s", n, strings.Repeat("x", n)),
				"chunked": fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", n, strings.Repeat("x", n)),
			} {
				if a := ask(t, g.addr, "POST /"+key+"/a HTTP/1.1\r\nHost: h\r\n"+raw); a == nil || a.StatusCode != want {
					t.Errorf("%s, %s, %d bytes: %+v, want %d", key, framing, n, a, want)
				}
			}
		}
	}
}

// TestUploadRejected checks that an early backend response reaches the client without waiting for the rest of
// the body.
func TestUploadRejected(t *testing.T) {
	t.Parallel()
	const rejection = "HTTP/1.1 413 Too Large\r\nContent-Length: 3\r\nConnection: close\r\n\r\nbig"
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
			r := bufio.NewReader(c)
			if _, err := http.ReadRequest(r); err == nil {
				_, _ = io.CopyN(io.Discard, r, 1000)
				_, _ = io.WriteString(c, rejection)
				_ = c.(*net.TCPConn).CloseWrite()
				_, _ = io.Copy(io.Discard, r)
			}
			_ = c.Close()
		}
	}()
	g := startGateway(t, nil, domainOf("test", "http://"+ln.Addr().String(), everything...))
	for name, u := range longUploads {
		c := dial(t, g.addr)
		c.send(u.head + u.wrap(strings.Repeat("x", 100_000)))
		if a := c.read(); a == nil || a.StatusCode != 413 || a.body != "big" || !a.Close {
			t.Errorf("%s: got %+v", name, a)
		}
		c.wantClosed()
		c.Close()
	}
	poll.Until(t, "nothing is held", func() error {
		return errors.Join(
			poll.Equal(g.metric(t, "tollgate_proxy_request_body_bytes"), 0),
			poll.Equal(g.inFlight("test"), 0),
		)
	})
}

// TestUploadEndpointFails checks that a backend that dies or stalls during an upload is reported immediately.
func TestUploadEndpointFails(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		how  func(net.Conn)
		code int
	}{
		"dies": {func(c net.Conn) {
			_, _ = io.CopyN(io.Discard, c, 90_000)
			_ = c.(*net.TCPConn).SetLinger(0)
			_ = c.Close()
		}, 50200},
		"does not read": {func(net.Conn) {}, 50400},
	} {
		t.Run(name, func(t *testing.T) {
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer ln.Close()
			go func() {
				if c, err := ln.Accept(); err == nil {
					defer c.Close()
					tc.how(c)
					<-t.Context().Done()
				}
			}()
			g := startGateway(t, func(c *Config) {
				if tc.code == 50400 {
					c.UpstreamTimeout = time.Second
				}
			}, domainOf("test", "http://"+ln.Addr().String(), everything...))
			c := dial(t, g.addr)
			defer c.Close()
			c.send(post + "Content-Length: 1000000000\r\n\r\n" + strings.Repeat("x", 100_000))
			if tc.code == 50400 {
				go func() { _, _ = io.Copy(c.Conn, endless{}) }()
			}
			if a := c.read(); a == nil || a.code() != tc.code || !a.Close {
				t.Errorf("got %+v, want %d", a, tc.code)
			}
		})
	}
}

// endless is zeros without end.
type endless struct{}

func (endless) Read(p []byte) (int, error) { clear(p); return len(p), nil }

// TestUploadKeepsConnections checks that both connections are reused after a streamed body.
func TestUploadKeepsConnections(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, domainOf("test", up.url(), everything...))
	c := dial(t, g.addr)
	defer c.Close()
	body := strings.Repeat("x", 500_000)
	for i := range 20 {
		u := longUploads[[]string{"length", "chunked"}[i%2]]
		if i%2 == 0 {
			c.send(u.head + body)
		} else {
			c.send(u.head + u.wrap(body) + u.end)
		}
		if a := c.read(); a == nil || a.StatusCode != 200 || a.Close {
			t.Fatalf("request %d: %+v", i, a)
		}
	}
	if n := up.accepted(); n != 1 {
		t.Errorf("%d connections to the backend, want 1", n)
	}
}

// TestUploadPlaces checks that slow uploads use at most half of the connections, and that further ones wait.
func TestUploadPlaces(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.UpstreamMaxConns = 4 }, domainOf("test", up.url(), everything...))
	some := strings.Repeat("x", 100_000)
	var slow []*client
	for i := range 3 {
		c := dial(t, g.addr)
		defer c.Close()
		c.send(longUploads["length"].head + some)
		slow = append(slow, c)
		if i < 2 {
			poll.Until(t, "it streams", func() error { return poll.Equal(up.accepted(), i+1) })
		}
	}
	poll.Until(t, "the third is held", func() error { return poll.Equal(g.inFlight("test"), 3) })
	for range 10 {
		if a := g.get(t, "/test/a"); a.StatusCode != 200 {
			t.Fatalf("another request: got %s", a.raw)
		}
	}
	rest := strings.Repeat("x", 400_000)
	for i, c := range slow {
		c.send(rest)
		if a := c.read(); a == nil || a.StatusCode != 200 {
			t.Errorf("upload %d: got %+v", i, a)
		}
	}
}

// TestUploadShutdown checks that shutdown waits for an upload and aborts it at the deadline.
func TestUploadShutdown(t *testing.T) {
	t.Parallel()
	ends := make(chan error, 1)
	up := handled(t, func(w http.ResponseWriter, r *http.Request) {
		_, err := io.Copy(io.Discard, r.Body)
		ends <- err
	})
	g := startGateway(t, nil, domainOf("test", up.URL, everything...))
	c := dial(t, g.addr)
	defer c.Close()
	c.send(longUploads["length"].head + strings.Repeat("x", 100_000))
	poll.Until(t, "it streams", func() error { return poll.Above(g.metric(t, "tollgate_proxy_request_body_bytes"), 0) })
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := g.Shutdown(ctx); err == nil {
		t.Error("the stop did not wait for the body")
	}
	if err := <-ends; err == nil {
		t.Error("the backend took it for whole")
	}
	c.wantClosed()
}

// BenchmarkUpload measures bodies of several sizes on their way to a backend
// that only counts bytes.
func BenchmarkUpload(b *testing.B) {
	for _, length := range []int{1 << 10, 100 << 10, 1 << 20, 10 << 20} {
		body := strings.Repeat("x", length)
		var chunks bytes.Buffer
		for rest := body; rest != ""; rest = rest[min(len(rest), 16<<10):] {
			piece := rest[:min(len(rest), 16<<10)]
			fmt.Fprintf(&chunks, "%x\r\n%s\r\n", len(piece), piece)
		}
		const head = "POST /test/a HTTP/1.1\r\nHost: h\r\n"
		for name, raw := range map[string]string{
			"length":  fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", head, length, body),
			"chunked": head + "Transfer-Encoding: chunked\r\n\r\n" + chunks.String() + "0\r\n\r\n",
		} {
			b.Run(fmt.Sprintf("%s/%dKiB", name, length>>10), func(b *testing.B) {
				g := startGateway(b, nil, domainOf("test", swallow(b, length), everything...))
				c := cpubench.Dial(b, g.addr)
				defer c.Close()
				request, end := []byte(raw), []byte("\r\n\r\nok")
				b.SetBytes(int64(length))
				b.ReportAllocs()
				for b.Loop() {
					c.Ask(b, request, end)
				}
			})
		}
	}
}

// swallow is a backend that takes requests with bodies of a length.
func swallow(b *testing.B, length int) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				buf := make([]byte, 64<<10)
				for left := 0; ; {
					n, err := c.Read(buf)
					if err != nil {
						return
					}
					if left == 0 {
						left = bytes.Index(buf[:n], []byte("\r\n\r\n")) + 4 + length
					}
					left -= n
					if left == 0 {
						_, _ = io.WriteString(c, ok200)
					}
				}
			}()
		}
	}()
	return "http://" + ln.Addr().String()
}
