// Package http2 calls the gateway with clients that misuse HTTP/2.
package http2

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/scripts/test/counterparts/gateway"
)

// rude is a client that writes arbitrary frames.
type rude struct {
	*http2.Framer
	conn   net.Conn
	block  bytes.Buffer
	fields *hpack.Encoder
	// received counts the frames that await has read.
	received map[http2.FrameType]int
}

func dial(t *testing.T, addr string, settings ...http2.Setting) *rude {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	r := &rude{Framer: http2.NewFramer(c, c), conn: c, received: map[http2.FrameType]int{}}
	r.fields = hpack.NewEncoder(&r.block)
	if _, err := io.WriteString(c, http2.ClientPreface); err != nil {
		t.Fatal(err)
	}
	if err := r.WriteSettings(settings...); err != nil {
		t.Fatal(err)
	}
	return r
}

// ask starts a request. It returns false if the gateway has closed the connection.
func (r *rude) ask(stream uint32, path string, ended bool) bool {
	r.block.Reset()
	for _, f := range []hpack.HeaderField{{Name: ":method", Value: "GET"}, {Name: ":scheme", Value: "http"}, {Name: ":authority", Value: "h"}, {Name: ":path", Value: path}} {
		_ = r.fields.WriteField(f) // into memory
	}
	return r.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: r.block.Bytes(), EndHeaders: true, EndStream: ended}) == nil
}

// drain discards everything that the gateway sends.
func (r *rude) drain() { _, _ = io.Copy(io.Discard, r.conn) }

// waitTimeout limits each wait, and is generous to allow for a busy machine.
const waitTimeout = 3 * time.Minute

// await reads frames until the connection has received n of the given type in total.
func (r *rude) await(t *testing.T, kind http2.FrameType, n int) {
	t.Helper()
	_ = r.conn.SetReadDeadline(time.Now().Add(waitTimeout))
	for r.received[kind] < n {
		f, err := r.ReadFrame()
		if err != nil {
			t.Fatalf("after %d of %d %v frames: %v", r.received[kind], n, kind, err)
		}
		r.received[f.Header().Type]++
	}
}

// large is the body of /large. All responses share it, because the backend runs in the gateway's process.
var large = make([]byte, 10<<20)

// scene is a gateway, a backend that counts its requests, and a well-behaved client.
type scene struct {
	*gateway.Gateway
	now, most, all atomic.Int64
	polite         *http.Client
}

func start(t *testing.T, cfg proxy.Config) *scene {
	t.Helper()
	s := &scene{}
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n := s.now.Add(1)
		defer s.now.Add(-1)
		s.all.Add(1)
		for most := s.most.Load(); n > most && !s.most.CompareAndSwap(most, n); most = s.most.Load() {
		}
		switch r.URL.Path {
		case "/slow":
			select {
			case <-time.After(20 * time.Millisecond):
			case <-r.Context().Done():
			}
		case "/large":
			_, _ = w.Write(large)
		}
	}))
	t.Cleanup(backend.Close)
	cfg.H2C = true
	s.Gateway = gateway.Start(t, cfg, fmt.Sprintf(`{"swagger":"2.0","info":{"title":"t"},"basePath":"/k","paths":{"/**":{"get":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}}}}`, backend.URL))
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: &protocols}
	t.Cleanup(transport.CloseIdleConnections)
	s.polite = &http.Client{Transport: transport, Timeout: waitTimeout}
	return s
}

// othersGoOn makes requests on another connection, each of which must succeed.
func (s *scene) othersGoOn(t *testing.T) {
	t.Helper()
	for i := range 100 {
		a, err := s.polite.Get("http://" + s.Addr + "/k/a")
		if err != nil {
			t.Fatalf("request %d of another client: %v", i, err)
		}
		_ = a.Body.Close()
		if a.StatusCode != http.StatusOK {
			t.Fatalf("request %d of another client: %s", i, a.Status)
		}
	}
}

// streams is the maximum number of concurrent streams per connection.
const streams = 250

// TestResets checks that a client that resets each request immediately (CVE-2023-44487) gets no more than its
// share of the backend.
func TestResets(t *testing.T) {
	s := start(t, proxy.Config{})
	r := dial(t, s.Addr)
	go r.drain()
	for i := range uint32(10_000) {
		if !r.ask(2*i+1, "/k/slow", true) || r.WriteRSTStream(2*i+1, http2.ErrCodeCancel) != nil {
			break // the gateway closed the connection
		}
	}
	s.othersGoOn(t)
	if most := s.most.Load(); most > streams+10 {
		t.Errorf("%d requests at the backend at a time, at most %d are one client's", most, streams)
	}
	t.Logf("%d requests reached the backend, %d at a time", s.all.Load(), s.most.Load())
}

// TestEmptyFrames checks that empty frames (CVE-2019-9518) do not delay other clients.
func TestEmptyFrames(t *testing.T) {
	s := start(t, proxy.Config{})
	r := dial(t, s.Addr)
	go r.drain()
	r.ask(1, "/k/a", false)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for range 100_000 {
			if r.WriteData(1, false, nil) != nil {
				return
			}
		}
	}()
	s.othersGoOn(t)
	<-ended
}

// TestUnread checks that a client that requests large responses and never reads them holds a bounded amount of
// memory for a bounded time.
func TestUnread(t *testing.T) {
	s := start(t, proxy.Config{WriteTimeout: time.Second})
	before := liveHeap()
	r := dial(t, s.Addr, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
	for i := range uint32(streams) {
		if !r.ask(2*i+1, "/k/large", true) {
			t.Fatalf("the gateway closed the connection after %d requests", i)
		}
	}
	r.await(t, http2.FrameHeaders, streams)
	if held := liveHeap() - before; held > streams<<20 {
		t.Errorf("%d unread responses of %d MiB hold %d MiB, want at most 1 MiB each", streams, len(large)>>20, held>>20)
	}
	s.othersGoOn(t)
	r.await(t, http2.FrameRSTStream, streams)
	for end := time.Now().Add(waitTimeout); s.now.Load() > 0; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d requests are still served", s.now.Load())
		}
	}
}

// liveHeap returns the number of heap bytes in use after a garbage collection.
func liveHeap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
