package proxy

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// fragile is a connection that panics once certain bytes come by.
type fragile struct {
	net.Conn
	read, write string
}

func (f *fragile) Read(p []byte) (int, error) {
	n, err := f.Conn.Read(p)
	if f.read != "" && bytes.Contains(p[:n], []byte(f.read)) {
		panic("reading on purpose")
	}
	return n, err
}

func (f *fragile) Write(p []byte) (int, error) {
	if f.write != "" && bytes.Contains(p, []byte(f.write)) {
		panic("writing on purpose")
	}
	return f.Conn.Write(p)
}

type fragileListener struct{ net.Listener }

func (l fragileListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &fragile{Conn: c, read: "client-read", write: "client-write"}, nil
}

type fragileNetwork struct{ net.Dialer }

func (*fragileNetwork) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
}

func (n *fragileNetwork) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := n.Dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &fragile{Conn: c, read: "server-read"}, nil
}

// fragileTrace panics while a call is recorded: when its path says so.
type fragileTrace struct{ path string }

func (fragileTrace) Begin(time.Time, []byte, []byte) telemetry.Trace { return new(fragileTrace) }
func (*fragileTrace) ID() string                                     { return strings.Repeat("0", 32) }
func (*fragileTrace) Request(string, *upstream.Request) plugin.Span {
	return nil
}

func (f *fragileTrace) Responded(c *telemetry.Outcome) {
	f.path = string(c.Path)
	if strings.Contains(f.path, "answered") {
		panic("recording on purpose")
	}
}

func (f *fragileTrace) Ended(int64, int64, string) {
	if strings.Contains(f.path, "ended") {
		panic("recording on purpose")
	}
}

// TestPanicsContained checks that a panic outside the plugins fails at most one request, and is logged and
// counted once.
func TestPanicsContained(t *testing.T) {
	t.Parallel()
	const begin = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nbegin\r\n"
	const broken = "b\r\nserver-read\r\n0\r\n\r\n"
	seen := make(chan struct{}) // by the client: the beginning of an answer
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		switch {
		case strings.Contains(request, "GET /stream"):
			_, _ = io.WriteString(c, begin)
			<-seen
			_, _ = io.WriteString(c, broken)
		case strings.Contains(request, "Upgrade: "):
			_, _ = io.WriteString(c, switching)
			if strings.Contains(request, "GET /server") {
				_, _ = io.WriteString(c, "server-read")
			}
			_, _ = io.Copy(io.Discard, c)
			return false
		default:
			return says(ok200)(c, n, request)
		}
		return true
	})
	var logs syncBuffer
	mocked := domainOf("mock", up.url(), "GET /a")
	mocked.Endpoints[0].Plugins.Mock = mockOf(200, "client-write")
	g := startGateway(t, func(c *Config) {
		c.Logger = slog.New(slog.NewTextHandler(&logs, nil))
		c.Tracer = fragileTrace{}
		c.UpstreamNetwork = new(fragileNetwork)
	}, domainOf("test", up.url(), everything...), mocked)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- g.Serve(fragileListener{ln}) }()
	get := func(target string) string { return "GET " + target + " HTTP/1.1\r\nHost: h\r\n\r\n" }
	upgrade := func(target string) string {
		return strings.Replace(get(target), "\r\n\r\n", "\r\nConnection: Upgrade\r\nUpgrade: raw\r\n\r\n", 1)
	}
	for _, tc := range []struct {
		name, send, later string
		whole             bool // the client gets its answer all the same
	}{
		{"a request is read", get("/test/client-read"), "", false},
		{"an answer is written", get("/mock/a"), "", false},
		{"an answer streams", get("/test/stream"), "", false},
		{"an answer streams to HTTP/1.0", "GET /test/stream HTTP/1.0\r\n\r\n", "", false},
		{"a body streams", "POST /test/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nbegin\r\n", "b\r\nclient-read\r\n0\r\n\r\n", false},
		{"a tunnel reads the server", upgrade("/test/server"), "", false},
		{"a tunnel reads the client", upgrade("/test/client"), "client-read", false},
		{"an answer is recorded", get("/test/answered"), "", true},
		{"the end of an answer is recorded", get("/test/ended"), "", true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			before, said := g.metric(t, "tollgate_proxy_panics_total"), len(logs.String())
			c := dial(t, ln.Addr().String())
			defer c.Close()
			c.send(tc.send)
			if strings.Contains(tc.send, "/stream") || strings.Contains(tc.send, "Upgrade") {
				if _, err := c.r.Peek(1); err != nil {
					t.Fatal(err)
				}
			}
			if strings.Contains(tc.send, "/stream") {
				seen <- struct{}{}
			}
			if tc.later != "" {
				poll.Until(t, "the request goes on", func() error {
					return errors.Join(
						poll.Above(up.open(), 0),
						poll.Above(g.inFlight("test"), 0),
					)
				})
				time.Sleep(150 * time.Millisecond) // longer than a body is held
				c.send(tc.later)
			}
			if tc.whole {
				if a := c.read(); a == nil || a.StatusCode != 200 || a.body != "ok" {
					t.Errorf("got %+v", a)
				}
				c.send(get("/test/next"))
				if a := c.read(); a == nil || a.StatusCode != 200 {
					t.Errorf("the next one on this connection: %+v", a)
				}
				c.Close()
			} else if all, err := io.ReadAll(c.r); isTimeout(err) || bytes.HasSuffix(all, []byte("0\r\n\r\n")) {
				t.Errorf("the client took %q, %v for whole", all, err)
			}
			poll.Until(t, "everything is released", func() error {
				return errors.Join(
					poll.Equal(g.metric(t, "tollgate_proxy_connections"), 0),
					poll.Equal(g.inFlight("test")+g.inFlight("mock"), 0),
				)
			})
			poll.Until(t, "the panic is logged", func() error { return poll.Contains(logs.String()[said:], "on purpose") })
			if n := g.metric(t, "tollgate_proxy_panics_total") - before; n != 1 {
				t.Errorf("%v panics counted, want 1", n)
			}
			if s := logs.String()[said:]; strings.Count(s, "on purpose") != 1 || !strings.Contains(s, "contain_test.go") {
				t.Errorf("the log lacks the panic or its stack, or has it twice:\n%s", s)
			}
			if a := g.get(t, "/test/a"); a.StatusCode != 200 {
				t.Errorf("the next client: %d", a.StatusCode)
			}
		})
	}
	_ = g.Shutdown(t.Context())
	if err := <-served; err != nil {
		t.Error(err)
	}
}
