package proxy

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// speaker is a client of one protocol.
type speaker struct {
	name   string
	url    string // of the gateway, without a path
	client *http.Client
	wants  string // the protocol of the answers
}

// speakers are clients of a gateway with TLS, and of one without, which accepts HTTP/2 as well.
func speakers(t *testing.T, change func(*Config), domains ...*config.API) (over, plain *gateway, all []speaker) {
	t.Helper()
	ca := newAuthority(t)
	over = startGateway(t, func(c *Config) {
		secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}, NextProtos: []string{"h2", "http/1.1"}})(c)
		change(c)
	}, domains...)
	plain = startGateway(t, func(c *Config) { c.H2C = true; change(c) }, domains...)
	for _, s := range []struct {
		name, wants string
		g           *gateway
		set         func(*http.Protocols)
	}{
		{"HTTP/1.1", "HTTP/1.1", plain, func(p *http.Protocols) { p.SetHTTP1(true) }},
		{"HTTP/1.1 over TLS", "HTTP/1.1", over, func(p *http.Protocols) { p.SetHTTP1(true) }},
		{"HTTP/2", "HTTP/2.0", over, func(p *http.Protocols) { p.SetHTTP2(true) }},
		{"HTTP/2 without TLS", "HTTP/2.0", plain, func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) }},
	} {
		var protocols http.Protocols
		s.set(&protocols)
		transport := &http.Transport{Protocols: &protocols, DisableCompression: true, TLSClientConfig: &tls.Config{RootCAs: ca.pool, ServerName: "a.example"}}
		t.Cleanup(transport.CloseIdleConnections)
		url := "http://" + s.g.addr
		if s.g == over {
			url = "https://" + s.g.addr
		}
		client := &http.Client{Transport: transport, Timeout: timeout, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
		all = append(all, speaker{s.name, url, client, s.wants})
	}
	return over, plain, all
}

// said is what a client sees of an answer, but for what differs each time. begun is called when the
// client has the header.
func said(t *testing.T, s *speaker, r *http.Request, begun func()) string {
	t.Helper()
	a, err := s.client.Do(r)
	if err != nil {
		t.Fatalf("%s: %v", s.name, err)
	}
	begun()
	defer a.Body.Close()
	text, err := io.ReadAll(a.Body)
	if err != nil {
		t.Fatalf("%s: %v", s.name, err)
	}
	if a.Proto != s.wants {
		t.Errorf("%s: served by %s", s.name, a.Proto)
	}
	if a.Header.Get("Date") == "" || a.Header.Get("X-Request-Id") == "" {
		t.Errorf("%s: no Date or X-Request-Id: %v", s.name, a.Header)
	}
	for _, name := range []string{"Date", "X-Request-Id", "Connection"} {
		a.Header.Del(name)
	}
	var b strings.Builder
	fmt.Fprintln(&b, a.StatusCode, a.ContentLength)
	for _, name := range slices.Sorted(maps.Keys(a.Header)) {
		fmt.Fprintln(&b, name, a.Header[name])
	}
	return fmt.Sprintf("%s%d bytes, %.200s", &b, len(text), text)
}

// got is what the backend was asked, with its fields in order.
func got(t *testing.T, requests []string) string {
	t.Helper()
	var all []string
	for _, r := range requests {
		head, _, _ := strings.Cut(r, "\r\n\r\n")
		lines := strings.Split(head, "\r\n")
		slices.Sort(lines[1:])
		parsed, err := http.ReadRequest(bufio.NewReader(strings.NewReader(r)))
		if err != nil {
			t.Fatal(err)
		}
		n, _ := io.Copy(io.Discard, parsed.Body) // what is cut off is shorter
		all = append(all, strings.Join(lines, "\n")+fmt.Sprintf("\n%d bytes", n))
	}
	return strings.Join(all, "\n\n")
}

// TestProtocols checks that requests and responses are the same for every client protocol.
func TestProtocols(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("0123456789", 20_000)
	seen := make(chan struct{}) // by the client: the beginning of an answer in chunks
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		switch {
		case strings.Contains(request, "/large"):
			return says("HTTP/1.1 200 OK\r\nContent-Length: 200000\r\n\r\n"+large)(c, n, request)
		case strings.Contains(request, "/middle"):
			return says("HTTP/1.1 200 OK\r\nContent-Length: 20000\r\nSet-Cookie: a=1\r\nSet-Cookie: b=2\r\n\r\n"+large[:20_000])(c, n, request)
		case strings.Contains(request, "/chunks"):
			return says("HTTP/1.1 201 Made\r\nContent-Type: a/b\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n")(c, n, request) &&
				func() bool { <-seen; return says("3\r\ndef\r\n0\r\n\r\n")(c, n, request) }()
		case strings.Contains(request, "/none"):
			return says("HTTP/1.1 204 No Content\r\n\r\n")(c, n, request)
		case strings.Contains(request, "/moved"):
			return says("HTTP/1.1 302 Found\r\nLocation: /a\r\nContent-Length: 0\r\n\r\n")(c, n, request)
		case strings.HasPrefix(request, "HEAD"):
			return says("HTTP/1.1 200 OK\r\nContent-Length: 12345\r\n\r\n")(c, n, request)
		}
		return says("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: keep-alive\r\n\r\nok")(c, n, request)
	})
	q := quotaFunc(func(domain, _ string) (quota.Verdict, error) { return quota.Verdict{Admitted: domain != "used"}, nil })
	small := domainOf("small", up.url(), everything...)
	small.Plugins.HTTPProxy.MaxRequestBody = 1000
	_, _, all := speakers(t, func(c *Config) { c.Quota = q },
		domainOf("k", up.url(), everything...),
		small, parsed(t, "token", up.url(), `"JWT":{"secretKey":"s"}`, "GET /**"),
		parsed(t, "used", up.url(), `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":60}]}`, "GET /**"))
	for _, tc := range []struct {
		method, path string
		body         int
		length       bool
		header       string
	}{
		{"GET", "/k/a?b=%20&c", 0, true, ""},
		{"GET", "/k/a", 0, true, "Cookie: a=1; b=2"},
		{"POST", "/k/a", 5, true, "Content-Type: text/plain"},
		{"PUT", "/k/a", 0, true, ""},
		{"POST", "/k/a", 50_000, true, ""},
		{"POST", "/k/a", 500_000, true, ""},
		{"POST", "/k/a", 500_000, false, ""},
		{"POST", "/small/a", 50_000, true, ""}, // over the limit
		{"HEAD", "/k/a", 0, true, ""},
		{"HEAD", "/k/missing/%2e%2e/a", 0, true, ""},
		{"GET", "/k/large", 0, true, ""},
		{"GET", "/k/middle", 0, true, ""},
		{"GET", "/k/chunks", 0, true, ""},
		{"GET", "/k/none", 0, true, ""},
		{"GET", "/k/moved", 0, true, ""},
		{"DELETE", "/nowhere/a", 0, true, ""},
		{"GET", "/token/a", 0, true, "Authorization: Bearer x"},
		{"GET", "/used/a", 0, true, ""},
		{"GET", "/k/a", 0, true, "X_User: me"},
		{"REPORT", "/k/a", 0, true, ""},
	} {
		t.Run(fmt.Sprintf("%s %s %d %s", tc.method, tc.path, tc.body, tc.header), func(t *testing.T) {
			var want, wantRequest string
			for i := range all {
				s := &all[i]
				var text io.Reader
				if tc.body > 0 {
					text = bytes.NewReader(make([]byte, tc.body))
				}
				if !tc.length {
					text = struct{ io.Reader }{text}
				}
				r, err := http.NewRequest(tc.method, s.url+tc.path, text)
				if err != nil {
					t.Fatal(err)
				}
				r.Host = "api.example"
				r.Header.Set("User-Agent", "test")
				if name, value, ok := strings.Cut(tc.header, ": "); ok {
					r.Header[name] = []string{value}
				}
				up.requests() // of before
				response := said(t, s, r, func() {
					if tc.path == "/k/chunks" {
						seen <- struct{}{}
					}
				})
				request := strings.ReplaceAll(got(t, up.requests()), "proto=https", "proto=http")
				request = strings.ReplaceAll(request, "X-Forwarded-Proto: https", "X-Forwarded-Proto: http")
				if i == 0 {
					want, wantRequest = response, request
					continue
				}
				if response != want {
					t.Errorf("%s: got\n%s\nand %s\n%s", s.name, response, all[0].name, want)
				}
				if request != wantRequest {
					t.Errorf("%s: the backend gets\n%s\nand from %s\n%s", s.name, request, all[0].name, wantRequest)
				}
			}
		})
	}
}

// TestHTTP2CutOff checks that a truncated response never looks complete.
func TestHTTP2CutOff(t *testing.T) {
	t.Parallel()
	begun := make(chan struct{})
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		says("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n")(c, n, request)
		<-begun
		return false
	})
	_, _, all := speakers(t, func(*Config) {}, domainOf("k", up.url(), everything...))
	for _, s := range all {
		a, err := s.client.Get(s.url + "/k/a")
		if err != nil {
			t.Fatalf("%s: %v", s.name, err)
		}
		begun <- struct{}{} // the client has the head
		if text, err := io.ReadAll(a.Body); err == nil {
			t.Errorf("%s: %q looks whole", s.name, text)
		}
		_ = a.Body.Close()
	}
}

// TestHTTP2ClientLeaves checks that a canceled request ends while its connection stays usable.
func TestHTTP2ClientLeaves(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		if strings.Contains(request, "/silent") {
			return hangs(c, n, request)
		}
		return says(ok200)(c, n, request)
	})
	g, _, all := speakers(t, func(*Config) {}, domainOf("k", up.url(), everything...))
	s := all[2]
	ctx, leave := context.WithCancel(t.Context())
	r, err := http.NewRequestWithContext(ctx, "GET", s.url+"/k/silent", nil)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { _, err := s.client.Do(r); done <- err }()
	poll.Until(t, "the backend is asked", func() error { return poll.Equal(len(up.requests()), 1) })
	leave()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	poll.Until(t, "nothing is in flight", func() error {
		return errors.Join(
			poll.Equal(g.inFlight("k"), 0),
			poll.Equal(up.open(), 0),
		)
	})
	if a, err := s.client.Get(s.url + "/k/a"); err != nil || a.StatusCode != 200 {
		t.Errorf("the next request: %v, %v", a, err)
	}
	if n := g.metric(t, "tollgate_proxy_connections"); n != 1 {
		t.Errorf("%v connections", n)
	}
}

// TestHTTP2Stop checks that a leaving node redirects clients and that shutdown waits for in-flight requests.
func TestHTTP2Stop(t *testing.T) {
	t.Parallel()
	goOn := make(chan struct{})
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		if strings.Contains(request, "/held") {
			<-goOn
		}
		return says(ok200)(c, n, request)
	})
	g, _, all := speakers(t, func(*Config) {}, domainOf("k", up.url(), everything...))
	s := all[2]
	get := func(path string) error {
		a, err := s.client.Get(s.url + path)
		if err == nil {
			_, err = io.Copy(io.Discard, a.Body)
			_ = a.Body.Close()
		}
		if err == nil && a.StatusCode != 200 {
			err = errors.New(a.Status)
		}
		return err
	}
	if err := get("/k/a"); err != nil {
		t.Fatal(err)
	}
	g.Leave()
	if err := get("/k/a"); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the connection is closed after the response", func() error {
		return poll.Equal(g.metric(t, "tollgate_proxy_connections"), 0)
	})
	done := make(chan error, 1)
	up.requests() // of before
	go func() { done <- get("/k/held") }()
	poll.Until(t, "the request is in", func() error {
		select {
		case err := <-done:
			t.Fatal(err)
		default:
		}
		return poll.Above(len(up.requests()), 0)
	})
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	stopped := make(chan error, 1)
	go func() { stopped <- g.Shutdown(ctx) }()
	poll.Until(t, "new clients are turned away", func() error { return poll.That(get("/k/a") != nil) })
	close(goOn)
	if err := <-stopped; err != nil {
		t.Error(err)
	}
	if err := <-done; err != nil {
		t.Errorf("the request that was in: %v", err)
	}
	if n := g.metric(t, "tollgate_proxy_connections"); n != 0 {
		t.Errorf("%v connections are left", n)
	}
}

// TestHTTP2QuietStream checks that a backend's pause doesn't count against the client's write timeout.
func TestHTTP2QuietStream(t *testing.T) {
	t.Parallel()
	const timeout = 3 * time.Second // enough for a client on a busy machine
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		says("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n")(c, n, request)
		time.Sleep(timeout + timeout/2)
		return says("3\r\ndef\r\n0\r\n\r\n")(c, n, request)
	})
	_, _, all := speakers(t, func(c *Config) { c.WriteTimeout = timeout }, domainOf("k", up.url(), everything...))
	for _, s := range all {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			a, err := s.client.Get(s.url + "/k/a")
			if err != nil {
				t.Fatal(err)
			}
			defer a.Body.Close()
			if text, err := io.ReadAll(a.Body); err != nil || string(text) != "abcdef" {
				t.Errorf("%q, %v", text, err)
			}
		})
	}
}

// TestHTTP2SlowBackend checks that a slow backend doesn't count against the client's body timeout.
func TestHTTP2SlowBackend(t *testing.T) {
	t.Parallel()
	const timeout = 3 * time.Second // enough for a client on a busy machine
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(timeout + timeout/2)
		n, err := io.Copy(io.Discard, r.Body)
		_, _ = fmt.Fprint(w, n, err)
	}))
	t.Cleanup(up.Close)
	_, _, all := speakers(t, func(c *Config) { c.BodyTimeout = timeout }, domainOf("k", up.URL, everything...))
	for _, s := range all {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			a, err := s.client.Post(s.url+"/k/a", "text/plain", bytes.NewReader(make([]byte, 8<<20)))
			if err != nil {
				t.Fatal(err)
			}
			defer a.Body.Close()
			if text, err := io.ReadAll(a.Body); err != nil || string(text) != fmt.Sprint(8<<20, " <nil>") {
				t.Errorf("%s %q, %v", a.Status, text, err)
			}
		})
	}
}

// TestHTTP2FirstUpload checks that a client may send as much as RFC 9113 6.9.2 allows before reading our
// settings.
func TestHTTP2FirstUpload(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.H2C = true }, domainOf("k", up.url(), everything...))
	c, err := net.Dial("tcp", g.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(timeout))
	const headers, data, reset, settings = 1, 0, 3, 4
	frame := func(kind, flags, stream byte, payload string) string {
		return string([]byte{byte(len(payload) >> 16), byte(len(payload) >> 8), byte(len(payload)), kind, flags, 0, 0, 0, stream}) + payload
	}
	all := "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(settings, 0, 0, "") +
		frame(headers, 4, 1, "\x83\x86\x04\x04/k/a\x01\x01h") // POST http://h/k/a
	for left := 65535; left > 0; left -= 16384 {
		n, last := min(left, 16384), byte(0)
		if n == left {
			last = 1
		}
		all += frame(data, last, 1, strings.Repeat("x", n))
	}
	if _, err := io.WriteString(c, all); err != nil {
		t.Fatal(err)
	}
	for {
		var head [9]byte
		if _, err := io.ReadFull(c, head[:]); err != nil {
			t.Fatal(err)
		}
		payload := make([]byte, int(head[0])<<16|int(head[1])<<8|int(head[2]))
		if _, err := io.ReadFull(c, payload); err != nil {
			t.Fatal(err)
		}
		if head[8] != 1 || head[3] != headers && head[3] != reset { // of the connection, or a window
			continue
		}
		if head[3] == reset || payload[0] != 0x88 { // 200
			t.Errorf("frame %d with %x, want a 200 response", head[3], payload)
		}
		return
	}
}
