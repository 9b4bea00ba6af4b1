package proxy

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// silentFor answers with what a request's path says, and then says nothing until
// the test or the gateway ends that.
func silentFor(t *testing.T) (up *recorder, goOn chan string) {
	goOn = make(chan string)
	return startRecorder(t, func(c net.Conn, _ int, request string) bool {
		if strings.Contains(request, "/stream") {
			_, _ = io.WriteString(c, inChunks+"6\r\nevent\n\r\n")
		}
		ended := make(chan bool)
		go func() {
			_, _ = c.Read(make([]byte, 1))
			close(ended)
		}()
		select {
		case say := <-goOn:
			_, _ = io.WriteString(c, say)
		case <-ended:
		}
		return false
	}), goOn
}

// until waits until some text has come, and leaves it to be read.
func (c *client) until(text string) {
	c.t.Helper()
	for {
		have, _ := c.r.Peek(c.r.Buffered())
		if strings.Contains(string(have), text) {
			return
		}
		if _, err := c.r.Peek(len(have) + 1); err != nil {
			c.t.Fatalf("%q has not come: %v; seen %.300q", text, err, have)
		}
	}
}

// watchful is a gateway that gives a backend an hour, and a client one
// call at a time.
func watchful(t *testing.T, up *recorder) *logGateway {
	var lines *syncBuffer
	g := startGateway(t, func(c *Config) {
		lines = logTo(t, c)
		c.UpstreamTimeout, c.MaxCallsPerClient = time.Hour, 1
	}, domainOf("test", up.url(), everything...),
		parsed(t, "pre", up.url(), "", `GET /a "PRE_API":{"method":"GET","url":"`+up.url()+`/check","timeoutMillis":60000}`))
	return &logGateway{g, lines}
}

// TestClientLeaves checks that a client disconnect promptly closes the backend connection and frees the
// client's request count.
func TestClientLeaves(t *testing.T) {
	t.Parallel()
	up, _ := silentFor(t)
	g := watchful(t, up)
	large := strings.Repeat("x", 1<<20)
	leave := map[string]func(*client){
		"closes": func(c *client) { _ = c.Close() },
		"resets": func(c *client) {
			_ = c.Conn.(*net.TCPConn).SetLinger(0)
			_ = c.Close()
		},
	}
	for i, tc := range []struct {
		name, request string
		status        float64
	}{
		{"before the answer", "GET /test/a HTTP/1.1\r\n", 499},
		{"before the answer, HTTP/1.0", "GET /test/a HTTP/1.0\r\n", 499},
		{"between events", "GET /test/stream HTTP/1.1\r\n", 200},
		{"before the Pre API's answer", "GET /pre/a HTTP/1.1\r\n", 499},
		{"behind a large body", "POST /test/a HTTP/1.1\r\nContent-Length: 1048576\r\n", 499},
	} {
		for how, leaves := range leave {
			t.Run(tc.name+", "+how, func(t *testing.T) {
				c := dial(t, g.addr)
				id := fmt.Sprintf("%d-%s", i, how)
				c.send(tc.request + "Host: h\r\nX-Request-Id: " + id + "\r\n\r\n")
				if strings.HasPrefix(tc.request, "POST") {
					c.send(large)
				}
				poll.Until(t, "the backend has the request", func() error { return poll.Above(len(up.requests()), 0) })
				if strings.Contains(tc.request, "/stream") {
					c.until("event\n\r\n")
				}
				leaves(c)
				poll.Until(t, "the backend's connection has ended", func() error { return poll.Equal(up.open(), 0) })
				if line := g.line(t, id); line["cut"] != "client" || line["status"] != tc.status || line["resultCode"] != 0.0 {
					t.Errorf("logged %v", line)
				}
				if a := g.get(t, "/nope"); a.code() != 40400 { // 42900: the call is still counted
					t.Errorf("then got %s", a.raw)
				}
			})
		}
	}
	if n := g.metric(t, "tollgate_proxy_upstream_failures_total"); n != 0 {
		t.Errorf("%v failures of the backend counted, it had none", n)
	}
}

// TestClientEndsSending checks that a half-closed client still receives its exact response.
func TestClientEndsSending(t *testing.T) {
	t.Parallel()
	up, goOn := silentFor(t)
	ca := newAuthority(t)
	domain := domainOf("test", up.url(), everything...)
	plain := startGateway(t, nil, domain)
	secure := startGateway(t, secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}}), domain)
	large := strings.Repeat("x", 1<<17)
	for _, tc := range []struct{ name, request, early, say, body string }{
		{"answer up to the connection's end", "GET /test/a HTTP/1.0", "H", inChunks + "20000\r\n" + large + "\r\n0\r\n\r\n", large},
		{"answer", "GET /test/a HTTP/1.1", "H", ok200, "ok"},
		{"answer, HTTP/1.0", "GET /test/a HTTP/1.0", "H", ok200, "ok"},
		{"refusal", "GET /test/a HTTP/1.1", "H", "nonsense", `{"header":{"resultCode":50200,"resultMessage":"50200 Endpoint server unreachable or its answer broken","isSuccessful":false}}`},
		{"hints before the answer", "GET /test/a HTTP/1.1", "H", "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + ok200, "ok"},
		{"events", "GET /test/stream HTTP/1.1", "event\n\r\n0", "5\r\nother\r\n0\r\n\r\n", "event\nother"},
		{"last event", "GET /test/stream HTTP/1.1", "event\n\r\n0", "0\r\n\r\n", "event\n"},
	} {
		for _, encrypted := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, TLS %v", tc.name, encrypted), func(t *testing.T) {
				var c *client
				if encrypted {
					c = dialTLS(t, secure.addr, &tls.Config{RootCAs: ca.pool})
				} else {
					c = dial(t, plain.addr)
				}
				defer c.Close()
				c.send(tc.request + "\r\nHost: h\r\n\r\n")
				if secure, ok := c.Conn.(*tls.Conn); ok { // its goodbye goes first
					_ = secure.CloseWrite()
					_ = secure.NetConn().(*net.TCPConn).CloseWrite()
				} else {
					_ = c.Conn.(*net.TCPConn).CloseWrite()
				}
				c.until(tc.early) // the gateway has found out, and goes on
				goOn <- tc.say
				if a := c.read(); a == nil || a.body != tc.body {
					t.Errorf("got %+v", a)
				}
			})
		}
	}
}
