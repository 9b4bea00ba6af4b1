package proxy

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
)

// rejecting is a backend that takes some requests of each connection, and refuses the next ones in one
// of the ways that say that they were not processed.
type rejecting struct {
	net.Listener
	goAway bool // else the stream is reset with REFUSED_STREAM
	taken  int
}

func (r *rejecting) serve() {
	for {
		c, err := r.Accept()
		if err != nil {
			return
		}
		go r.talk(c)
	}
}

func (r *rejecting) talk(c net.Conn) {
	defer c.Close()
	if _, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface))); err != nil {
		return
	}
	f := http2.NewFramer(c, c)
	_ = f.WriteSettings()
	var block bytes.Buffer
	_ = hpack.NewEncoder(&block).WriteField(hpack.HeaderField{Name: ":status", Value: "200"})
	taken := 0
	for {
		frame, err := f.ReadFrame()
		if err != nil {
			return
		}
		switch frame := frame.(type) {
		case *http2.SettingsFrame:
			if !frame.IsAck() {
				_ = f.WriteSettingsAck()
			}
		case *http2.HeadersFrame:
			if taken++; taken <= r.taken {
				continue
			}
			if !r.goAway {
				_ = f.WriteRSTStream(frame.StreamID, http2.ErrCodeRefusedStream)
				continue
			}
			_ = f.WriteGoAway(frame.StreamID-2, http2.ErrCodeNo, nil)
			return
		}
		if h := frame.Header(); h.Flags.Has(http2.FlagDataEndStream) && (h.Type == http2.FrameData || h.Type == http2.FrameHeaders) && int(h.StreamID) < 2*r.taken {
			_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: h.StreamID, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: true})
		}
	}
}

// TestHTTP2Rejections: requests that a backend has certainly not processed go to another connection,
// also a POST, and also one whose body was still coming.
func TestHTTP2Rejections(t *testing.T) {
	t.Parallel()
	for _, goAway := range []bool{false, true} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = ln.Close() })
		up := &rejecting{Listener: ln, goAway: goAway, taken: 2}
		go up.serve()
		d := domainOf("k", "http://"+ln.Addr().String(), everything...)
		d.Plugins.HTTPProxy.Protocol = catalog.H2C
		_, _, all := speakers(t, func(*Config) {}, d)
		for _, s := range all {
			for i := range 10 {
				var text io.Reader = strings.NewReader("hello")
				if i%2 == 1 {
					text = struct{ io.Reader }{text} // of a length that nobody knows
				}
				a, err := s.client.Post(s.url+"/k/a", "text/plain", text)
				if err != nil {
					t.Fatalf("%s: %v", s.name, err)
				}
				_ = a.Body.Close()
				if a.StatusCode != http.StatusOK {
					t.Errorf("%s, GOAWAY %v, request %d: %s", s.name, goAway, i, a.Status)
				}
			}
		}
	}
}

// TestHTTP2LargeHeader: a request with too large a header is refused, and the others on its connection
// go on.
func TestHTTP2LargeHeader(t *testing.T) {
	t.Parallel()
	goOn := make(chan struct{})
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		<-goOn
		return says(ok200)(c, n, request)
	})
	_, g, all := speakers(t, func(*Config) {}, domainOf("k", up.url(), everything...))
	s := all[3]
	other := make(chan error, 1)
	go func() {
		a, err := s.client.Get(s.url + "/k/a")
		if err == nil {
			_ = a.Body.Close()
		}
		other <- err
	}()
	eventually(t, "another request is under way", func() bool { return len(up.requests()) == 1 })
	for _, h := range []http.Header{
		{"Authorization": {strings.Repeat("x", 17_000)}},
		{"Cookie": strings.Split(strings.TrimSuffix(strings.Repeat("a="+strings.Repeat("x", 3000)+" ", 12), " "), " ")},
	} {
		r, err := http.NewRequest("GET", s.url+"/k/a", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header = h
		a, err := s.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(a.Body)
		_ = a.Body.Close()
		if a.StatusCode != apierror.HeaderTooLarge.Status || !strings.Contains(string(text), "43100") {
			t.Errorf("%s %s", a.Status, text)
		}
	}
	close(goOn)
	if err := <-other; err != nil {
		t.Errorf("the request beside them: %v", err)
	}
	if n := g.metric(t, "tollgate_proxy_connections"); n != 1 {
		t.Errorf("%v connections", n)
	}
}

// TestHTTP2TrustedIdle: a trusted proxy may be idle for longer than other clients.
func TestHTTP2TrustedIdle(t *testing.T) {
	t.Parallel()
	for _, trusted := range []bool{false, true} {
		g := startGateway(t, func(c *Config) {
			c.H2C, c.IdleTimeout, c.TrustedIdleTimeout = true, 50*time.Millisecond, time.Hour
			if trusted {
				c.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
			}
		})
		c, err := net.Dial("tcp", g.addr)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, _ = io.WriteString(c, http2.ClientPreface)
		f := http2.NewFramer(c, c)
		_ = f.WriteSettings()
		wait := timeout
		if trusted {
			wait = time.Second // that nothing comes is what is tested
		}
		_ = c.SetReadDeadline(time.Now().Add(wait))
		ended := false
		for !ended && err == nil {
			var frame http2.Frame
			if frame, err = f.ReadFrame(); err == nil {
				_, ended = frame.(*http2.GoAwayFrame)
			}
		}
		if ended == trusted {
			t.Errorf("trusted %v: ended %v, %v", trusted, ended, err)
		}
	}
}

// TestGRPCDeadline: grpc-timeout bounds a call whose body is still coming, and the answer tells so.
func TestGRPCDeadline(t *testing.T) {
	t.Parallel()
	url, _ := serveHTTP2(t, nil, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	d := domainOf("k", url, everything...)
	d.Plugins.HTTPProxy.Protocol = catalog.H2C
	_, _, all := speakers(t, func(*Config) {}, d)
	for _, s := range all[2:] {
		text, rest := io.Pipe()
		defer rest.Close()
		go func() { _, _ = rest.Write(make([]byte, 5)) }()
		r, err := http.NewRequest("POST", s.url+"/k/a", text)
		if err != nil {
			t.Fatal(err)
		}
		r.Header = http.Header{"Content-Type": {"application/grpc"}, "Grpc-Timeout": {"700m"}}
		began := time.Now()
		a, err := s.client.Do(r)
		if err != nil {
			t.Fatalf("%s: %v", s.name, err)
		}
		_ = a.Body.Close()
		if a.Header.Get("Grpc-Status") != "4" || time.Since(began) < 700*time.Millisecond {
			t.Errorf("%s: %v after %v", s.name, a.Header, time.Since(began))
		}
	}
}

// TestGRPCBackendDies: a stream whose backend dies, or whose time is over, ends with a status that
// clients understand.
func TestGRPCBackendDies(t *testing.T) {
	t.Parallel()
	for _, timeout := range []string{"", "300m"} {
		url, stop := serveHTTP2(t, nil, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/grpc")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		})
		d := domainOf("k", url, everything...)
		d.Plugins.HTTPProxy.Protocol = catalog.H2C
		_, _, all := speakers(t, func(*Config) {}, d)
		var responses []*http.Response
		for _, s := range all[2:] {
			r, err := http.NewRequest("POST", s.url+"/k/a", strings.NewReader("hello"))
			if err != nil {
				t.Fatal(err)
			}
			r.Header = http.Header{"Content-Type": {"application/grpc"}}
			want := "14"
			if timeout != "" {
				want = "4"
				r.Header.Set("Grpc-Timeout", timeout)
			}
			a, err := s.client.Do(r)
			if err != nil {
				t.Fatalf("%s: %v", s.name, err)
			}
			a.Request.Header.Set("Want", want)
			responses = append(responses, a)
		}
		if timeout == "" {
			stop()
		}
		for _, a := range responses {
			_, err := io.ReadAll(a.Body)
			_ = a.Body.Close()
			status := a.Trailer.Get("Grpc-Status")
			if timeout != "" && status == "" { // the time was over before the answer began
				status = a.Header.Get("Grpc-Status")
			}
			if want := a.Request.Header.Get("Want"); err != nil || status != want {
				t.Errorf("%v, %v, %v, want the status %s", err, a.Header, a.Trailer, want)
			}
		}
	}
}
