package proxy

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// zeros is a body that never ends. It counts what was read of it.
type zeros struct {
	mu   sync.Mutex
	read int
}

func (e *zeros) Read(p []byte) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.read += len(p)
	return len(p), nil
}

// slowBackend sends without an end under /endless and counts that, reads nothing under /unread, and else answers
// with what it got.
func slowBackend(t *testing.T, sent *atomic.Int64) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/endless":
			for r.Context().Err() == nil {
				n, _ := w.Write(make([]byte, 16<<10))
				sent.Add(int64(n))
			}
		case "/unread":
			select {
			case <-r.Context().Done():
			case <-t.Context().Done(): // net/http does not see a client leave that has sent more
			}
		default:
			_, _ = io.Copy(w, r.Body)
		}
	}
}

// overHTTP2 is a domain with slowBackend, which speaks HTTP/2.
func overHTTP2(t *testing.T, sent *atomic.Int64) *config.API {
	url, _ := serveHTTP2(t, nil, slowBackend(t, sent))
	d := domainOf("k", url, everything...)
	d.Plugins.HTTPProxy.Protocol = config.H2C
	return d
}

// overHTTP1 is a domain with slowBackend, which speaks HTTP/1.1.
func overHTTP1(t *testing.T) *config.API {
	up := httptest.NewServer(slowBackend(t, new(atomic.Int64)))
	t.Cleanup(up.Close)
	return domainOf("k", up.URL, everything...)
}

// slowReaders are clients that ask for an answer without end, and read only its head. They leave
// when the function is called. refused tells whether one of them got 503.
func slowReaders(t *testing.T, g *gateway, n int) (leave func(), rejected bool) {
	var all []net.Conn
	for range n {
		c, err := net.Dial("tcp", g.addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		all = append(all, c)
		_ = c.(*net.TCPConn).SetReadBuffer(4 << 10)
		_ = c.SetDeadline(time.Now().Add(timeout))
		if _, err := io.WriteString(c, "GET /k/endless HTTP/1.1\r\nHost: h\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		head := make([]byte, 20)
		if _, err := io.ReadFull(c, head); err != nil {
			t.Fatal(err)
		}
		rejected = rejected || strings.HasPrefix(string(head), "HTTP/1.1 503")
	}
	return func() {
		for _, c := range all {
			_ = c.Close()
		}
	}, rejected
}

// TestHTTP2SlowClients checks that clients that don't read their responses don't block others.
func TestHTTP2SlowClients(t *testing.T) {
	t.Parallel()
	var sent atomic.Int64
	_, g, all := speakers(t, func(*Config) {}, overHTTP2(t, &sent))
	if _, rejected := slowReaders(t, g, 40); rejected {
		t.Error("a client that reads slowly was rejected")
	}
	poll.Until(t, "the backend waits", func() error {
		before := sent.Load()
		time.Sleep(20 * time.Millisecond)
		return poll.Equal(sent.Load(), before)
	})
	text := make([]byte, 4<<20)
	for _, s := range all {
		a, err := s.client.Post(s.url+"/k/a", "text/plain", bytes.NewReader(text))
		if err != nil {
			t.Fatalf("%s: %v", s.name, err)
		}
		n, err := io.Copy(io.Discard, a.Body)
		_ = a.Body.Close()
		if err != nil || a.StatusCode != 200 || n != int64(len(text)) {
			t.Errorf("%s: %s, %d bytes, %v", s.name, a.Status, n, err)
		}
	}
}

// TestHTTP2SlowUploads checks that unread uploads don't block others, even on the same connection.
func TestHTTP2SlowUploads(t *testing.T) {
	t.Parallel()
	_, g, all := speakers(t, func(*Config) {}, overHTTP1(t))
	for _, s := range all[2:] {
		ctx, leave := context.WithCancel(t.Context())
		stuck, begun := beginUploads(ctx, t, &s, 20)
		if begun != 20 {
			t.Errorf("%s: %d of 20 uploads have begun", s.name, begun)
		}
		text := make([]byte, 4<<20)
		a, err := s.client.Post(s.url+"/k/a", "text/plain", bytes.NewReader(text))
		if err != nil {
			t.Fatalf("%s: %v", s.name, err)
		}
		n, err := io.Copy(io.Discard, a.Body)
		_ = a.Body.Close()
		if err != nil || a.StatusCode != 200 || n != int64(len(text)) {
			t.Errorf("%s: %s, %d bytes, %v", s.name, a.Status, n, err)
		}
		leave()
		stuck.Wait()
	}
	poll.Until(t, "no memory is taken", func() error {
		return poll.Equal(g.metric(t, "tollgate_proxy_request_body_bytes"), 0)
	})
}

// beginUploads begins up to n requests whose bodies the backend does not read, and waits until some of
// each has been sent. It ends early if the gateway refuses one, and returns how many have begun.
func beginUploads(ctx context.Context, t *testing.T, s *speaker, n int) (running *sync.WaitGroup, begun int) {
	t.Helper()
	running = new(sync.WaitGroup)
	for ; begun < n; begun++ {
		e := new(zeros)
		var rejected atomic.Bool
		r, err := http.NewRequestWithContext(ctx, "POST", s.url+"/k/unread", e)
		if err != nil {
			t.Fatal(err)
		}
		running.Go(func() {
			if a, err := s.client.Do(r); err == nil {
				_ = a.Body.Close()
				if a.StatusCode != 503 {
					t.Errorf("an upload that is never read: %s", a.Status)
				}
				rejected.Store(true)
			}
		})
		poll.Until(t, "an upload has begun", func() error {
			e.mu.Lock()
			defer e.mu.Unlock()
			return poll.That(e.read > 64<<10 || rejected.Load())
		})
		if rejected.Load() {
			break
		}
	}
	return running, begun
}

// TestHTTP2BodiesFull checks that unread request data counts against the memory budget, and that error 50301
// follows when it runs out.
func TestHTTP2BodiesFull(t *testing.T) {
	t.Parallel()
	_, g, all := speakers(t, func(c *Config) { c.BodyMemory = 8 << 20 }, overHTTP1(t)) // 1 MiB for a client
	ctx, leave := context.WithCancel(t.Context())
	stuck, begun := beginUploads(ctx, t, &all[3], 14)
	post := func() int {
		a := ask(t, g.addr, "POST /k/a HTTP/1.1\r\nHost: h\r\nContent-Length: 10000\r\n\r\n"+string(make([]byte, 10000)))
		if a == nil {
			return 0
		}
		if a.code() != 0 && a.code() != apierror.NoMemory.Code {
			t.Errorf("%d %s", a.StatusCode, a.body)
		}
		return a.StatusCode
	}
	// The last upload may need more than what is left. It is then refused, and smaller bodies still fit.
	poll.Until(t, "a body is rejected", func() error { return poll.That(begun < 14 || post() == 503) })
	if a := g.get(t, "/k/a"); a.StatusCode != 200 {
		t.Errorf("a request without a body: %d %s", a.StatusCode, a.body)
	}
	leave()
	stuck.Wait()
	poll.Until(t, "bodies are taken again", func() error { return poll.Equal(post(), 200) })
}

// TestHTTP2ResponsesFull checks that unread response data counts against the memory budget, and that error
// 50301 follows when it runs out.
func TestHTTP2ResponsesFull(t *testing.T) {
	t.Parallel()
	g := startGateway(t, func(c *Config) { c.BodyMemory = 8 << 20 }, overHTTP2(t, new(atomic.Int64))) // 2 MiB for answers
	leave, rejected := slowReaders(t, g, 40)
	poll.Until(t, "a request is rejected", func() error {
		return poll.That(rejected || g.get(t, "/k/a").code() == apierror.ResponsesFull.Code)
	})
	leave()
	poll.Until(t, "requests are served again", func() error { return poll.Equal(g.get(t, "/k/a").StatusCode, 200) })
	poll.Until(t, "no memory is taken", func() error {
		return poll.Equal(g.metric(t, "tollgate_proxy_answer_bytes"), 0)
	})
}

// windows are those that the other end of a connection announces, and how many streams it takes.
type windows struct{ conn, stream, streams int }

func readWindows(t *testing.T, c net.Conn) (w windows) {
	t.Helper()
	f := http2.NewFramer(c, c)
	if err := f.WriteSettings(); err != nil {
		t.Fatal(err)
	}
	for w.conn == 0 || w.stream == 0 {
		frame, err := f.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		switch frame := frame.(type) {
		case *http2.SettingsFrame:
			if n, ok := frame.Value(http2.SettingInitialWindowSize); ok {
				w.stream = int(n)
			}
			n, _ := frame.Value(http2.SettingMaxConcurrentStreams)
			w.streams = max(w.streams, int(n))
		case *http2.WindowUpdateFrame:
			if frame.StreamID == 0 {
				w.conn = 65535 + int(frame.Increment)
			}
		}
	}
	return w
}

// TestHTTP2Windows checks that the connection window covers all stream windows and fits a client's budget. It
// fails if a new Go version ignores a window setting.
func TestHTTP2Windows(t *testing.T) {
	t.Parallel()
	for _, memory := range []int64{1 << 20, 16 << 20, 256 << 20} {
		t.Run(fmt.Sprint(memory>>20), func(t *testing.T) {
			g := startGateway(t, func(c *Config) { c.H2C, c.BodyMemory = true, memory })
			c, err := net.Dial("tcp", g.addr)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			_ = c.SetDeadline(time.Now().Add(timeout))
			if _, err := io.WriteString(c, http2.ClientPreface); err != nil {
				t.Fatal(err)
			}
			w := readWindows(t, c)
			if w.stream < 65535 || w.streams < 1 || w.streams > 250 || w.conn < w.streams*w.stream || int64(w.conn) > memory/clientShare {
				t.Errorf("%+v", w)
			}
		})
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	d := domainOf("k", "http://"+ln.Addr().String(), everything...)
	d.Plugins.HTTPProxy.Protocol = config.H2C
	g := startGateway(t, nil, d)
	asks := dial(t, g.addr)
	defer asks.Close()
	asks.send("GET /k/a HTTP/1.1\r\nHost: h\r\n\r\n")
	c, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(timeout))
	if _, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface))); err != nil {
		t.Fatal(err)
	}
	if w := readWindows(t, c); w.stream < 65535 || w.conn < g.cfg.UpstreamMaxConns*w.stream {
		t.Errorf("for a backend: %+v", w)
	}
}

// oneWay is how long bytes are on their way to the other end of a far connection.
const oneWay = 50 * time.Millisecond

// memoryNet connects by net.Pipe, so that the clock of a test is nobody's but the test's.
type memoryNet struct {
	conns chan net.Conn
	far   bool
	done  chan struct{}
}

func newMemoryNet(far bool) *memoryNet {
	return &memoryNet{make(chan net.Conn), far, make(chan struct{})}
}

func (m *memoryNet) Accept() (net.Conn, error) {
	select {
	case c := <-m.conns:
		return c, nil
	case <-m.done:
		return nil, net.ErrClosed
	}
}

func (m *memoryNet) Close() error {
	select {
	case <-m.done:
	default:
		close(m.done)
	}
	return nil
}

func (*memoryNet) Addr() net.Addr { return &net.TCPAddr{} }

func (*memoryNet) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	return nil, io.EOF
}

func (m *memoryNet) DialContext(context.Context, string, string) (net.Conn, error) {
	near, other := net.Pipe()
	if m.far {
		begin, end := other, net.Conn(nil)
		end, other = net.Pipe()
		go relay(begin, end)
		go relay(end, begin)
	}
	m.conns <- other
	return near, nil
}

// relay passes bytes on, each a moment later.
func relay(to, from net.Conn) {
	type piece struct {
		due  time.Time
		text []byte
	}
	under := make(chan piece, 100_000)
	go func() {
		defer close(under)
		for {
			text := make([]byte, 64<<10)
			n, err := from.Read(text)
			if err != nil {
				return
			}
			under <- piece{time.Now().Add(oneWay), text[:n]}
		}
	}()
	for p := range under {
		time.Sleep(time.Until(p.due))
		if _, err := to.Write(p.text); err != nil {
			break
		}
	}
	_ = to.Close()
	_ = from.Close()
	for range under { // until the reader has ended
	}
}

// farGateway starts a gateway between clients and a backend of HTTP/2. It gives a client, and what ends all
// that it has started.
func farGateway(t *testing.T, clients, backends *memoryNet) (client *http.Client, end func()) {
	g, err := New(Config{Quota: admitAll{}, Logger: slog.New(slog.DiscardHandler), H2C: true, UpstreamNetwork: backends})
	if err != nil {
		t.Fatal(err)
	}
	d := domainOf("k", "http://192.0.2.1", everything...)
	d.Plugins.HTTPProxy.Protocol = config.H2C
	if err := g.Publish([]Deployment{{d, 1, nil}}); err != nil {
		t.Fatal(err)
	}
	g.SetOpen(true)
	go func() { _ = g.Serve(clients) }()
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: &protocols, DialContext: clients.DialContext}
	return &http.Client{Transport: transport}, func() {
		transport.CloseIdleConnections()
		_ = g.Shutdown(t.Context())
		_ = clients.Close()
		time.Sleep(time.Minute) // fasthttp looks every 10 s whether it has ended
	}
}

// withOwnClock runs a test in a bubble of synctest. What outlives the bubble must not belong to its clock:
// fasthttp's goroutine for the date begins before, and what pools keep, with its timers, is dropped around it.
func withOwnClock(t *testing.T, test func(*testing.T)) {
	startGateway(t, nil).get(t, "/")
	dropPools()
	defer dropPools()
	synctest.Test(t, test)
}

// dropPools empties each sync.Pool, which takes two collections.
func dropPools() {
	runtime.GC()
	runtime.GC()
}

// TestGRPCSilence checks that a gRPC call can be silent indefinitely, without pings that would make the server
// disconnect.
func TestGRPCSilence(t *testing.T) {
	withOwnClock(t, func(t *testing.T) {
		clients, backends := newMemoryNet(false), newMemoryNet(false)
		pings := 0
		backend := make(chan struct{})
		go func() {
			defer close(backend)
			c, err := backends.Accept()
			if err != nil {
				return
			}
			defer c.Close()
			_, _ = io.ReadFull(c, make([]byte, len(http2.ClientPreface)))
			f := http2.NewFramer(c, c)
			settled := make(chan struct{})
			go func() { // net.Pipe has no buffer
				defer close(settled)
				_ = f.WriteSettings()
			}()
			for {
				frame, err := f.ReadFrame()
				if err != nil {
					return
				}
				switch frame := frame.(type) {
				case *http2.PingFrame:
					pings++
				case *http2.HeadersFrame:
					go func() {
						<-settled // both write from the buffer of f
						time.Sleep(time.Hour)
						var block bytes.Buffer
						_ = hpack.NewEncoder(&block).WriteField(hpack.HeaderField{Name: ":status", Value: "200"})
						_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: frame.StreamID, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: true})
					}()
				}
			}
		}()
		client, end := farGateway(t, clients, backends)
		text, rest := io.Pipe()
		go func() { _, _ = rest.Write(make([]byte, 5)) }()
		a, err := client.Post("http://h/k/a", "application/grpc", text)
		if err != nil {
			t.Fatal(err)
		}
		_ = a.Body.Close()
		if a.StatusCode != 200 || a.Header.Get("Grpc-Status") != "" || pings > 0 {
			t.Errorf("%s %v, after %d pings", a.Status, a.Header, pings)
		}
		_ = rest.Close()
		end()
		<-backend
	})
}

// TestHTTP2FarAway checks that a large body needs few round trips to a distant client or backend.
func TestHTTP2FarAway(t *testing.T) {
	const size = 10 << 20
	for _, tc := range []struct {
		name              string
		farClient, upload bool
	}{{"upload from a client", true, true}, {"download from a backend", false, false}} {
		t.Run(tc.name, func(t *testing.T) {
			withOwnClock(t, func(t *testing.T) {
				var protocols http.Protocols
				protocols.SetUnencryptedHTTP2(true)
				clients, backends := newMemoryNet(tc.farClient), newMemoryNet(!tc.farClient)
				up := &http.Server{Protocols: &protocols, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					n, _ := io.Copy(io.Discard, r.Body)
					w.Header().Set("X-Got", strconv.FormatInt(n, 10))
					if !tc.upload {
						_, _ = w.Write(make([]byte, size))
					}
				})}
				go func() { _ = up.Serve(backends) }()
				client, end := farGateway(t, clients, backends)
				began := time.Now()
				var text io.Reader
				if tc.upload {
					text = io.LimitReader(new(zeros), size)
				}
				a, err := client.Post("http://h/k/a", "text/plain", text)
				if err != nil {
					t.Fatal(err)
				}
				n, err := io.Copy(io.Discard, a.Body)
				_ = a.Body.Close()
				if err != nil || a.StatusCode != 200 || tc.upload && a.Header.Get("X-Got") != strconv.Itoa(size) || !tc.upload && n != size {
					t.Errorf("%s, %d bytes, %v, %v", a.Status, n, a.Header, err)
				}
				trips := time.Since(began) / (2 * oneWay)
				t.Logf("%d round trips", trips)
				if trips > 20 { // 160 with windows of 64 KiB
					t.Errorf("10 MB need %d round trips", trips)
				}
				_ = up.Close()
				end()
			})
		})
	}
}
