package proxy

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/textproto"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// serveHTTP2 is a backend that speaks HTTP/2 only, with TLS if cfg is not nil.
func serveHTTP2(t *testing.T, cfg *tls.Config, handler http.HandlerFunc) (url string, stop func()) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var protocols http.Protocols
	protocols.SetHTTP2(cfg != nil)
	protocols.SetUnencryptedHTTP2(cfg == nil)
	s := &http.Server{Protocols: &protocols, TLSConfig: cfg, Handler: handler}
	go func() {
		if cfg != nil {
			_ = s.ServeTLS(ln, "", "")
		} else {
			_ = s.Serve(ln)
		}
	}()
	stop = func() { _ = s.Close() }
	t.Cleanup(stop)
	if cfg != nil {
		return "https://" + ln.Addr().String(), stop
	}
	return "http://" + ln.Addr().String(), stop
}

// TestHTTP2Backends checks that HTTP/2 backends receive the same requests as others, over shared connections.
func TestHTTP2Backends(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	conns := make(chan string, 1000)
	seen := make(chan struct{}) // by the client: the beginning of an answer
	handler := func(w http.ResponseWriter, r *http.Request) {
		conns <- r.RemoteAddr
		text, _ := io.ReadAll(r.Body)
		switch r.URL.Path {
		case "/base/trailers":
			w.Header().Set("Trailer", "X-Sum")
			_, _ = w.Write([]byte("abc"))
			w.(http.Flusher).Flush()
			w.Header().Set("X-Sum", "3")
			return
		case "/base/cut":
			_, _ = w.Write([]byte("abc"))
			w.(http.Flusher).Flush()
			select {
			case <-seen:
			case <-r.Context().Done():
			}
			panic(http.ErrAbortHandler)
		case "/base/none":
			w.WriteHeader(http.StatusNoContent)
			return
		}
		fmt.Fprintf(w, "%s %s %s %s %d", r.Proto, r.Method, r.RequestURI, r.Header.Get("X-Forwarded-For"), len(text))
	}
	plain, _ := serveHTTP2(t, nil, handler)
	secure, _ := serveHTTP2(t, &tls.Config{Certificates: []tls.Certificate{ca.pair("127.0.0.1")}}, handler)
	for protocol, url := range map[string]string{config.H2C: plain, config.H2: secure} {
		d := domainOf("k", url+"/base", everything...)
		d.Plugins.HTTPProxy.Protocol = protocol
		if protocol == config.H2 {
			d.Plugins.HTTPProxy.CACertificate = ca.pem(t)
		}
		_, _, all := speakers(t, func(*Config) {}, d)
		for _, s := range []speaker{all[0], all[2]} {
			t.Run(protocol+" from "+s.name, func(t *testing.T) {
				for _, tc := range []struct {
					method, path string
					body         int
					status       int
					want         string
				}{
					{"GET", "/a%20b/?x=1&y", 0, 200, "HTTP/2.0 GET /base/a%20b/?x=1&y 127.0.0.1 0"},
					{"GET", "/a?", 0, 200, "HTTP/2.0 GET /base/a? 127.0.0.1 0"},
					{"POST", "/a", 10, 200, "HTTP/2.0 POST /base/a 127.0.0.1 10"},
					{"POST", "/a", 1_000_000, 200, "HTTP/2.0 POST /base/a 127.0.0.1 1000000"},
					{"HEAD", "/a", 0, 200, ""},
					{"GET", "/none", 0, 204, ""},
					{"GET", "/trailers", 0, 200, "abc"},
				} {
					r, err := http.NewRequest(tc.method, s.url+"/k"+tc.path, bytes.NewReader(make([]byte, tc.body)))
					if err != nil {
						t.Fatal(err)
					}
					r.Header.Set("Te", "trailers")
					a, err := s.client.Do(r)
					if err != nil {
						t.Fatal(err)
					}
					text, err := io.ReadAll(a.Body)
					_ = a.Body.Close()
					if err != nil || a.StatusCode != tc.status || string(text) != tc.want {
						t.Errorf("%s %s: %d %q %v, want %d %q", tc.method, tc.path, a.StatusCode, text, err, tc.status, tc.want)
					}
					if tc.path == "/trailers" && a.Trailer.Get("X-Sum") != "3" {
						t.Errorf("trailers: %v", a.Trailer)
					}
				}
				a, err := s.client.Get(s.url + "/k/cut")
				if err != nil {
					t.Fatal(err)
				}
				seen <- struct{}{}
				if text, err := io.ReadAll(a.Body); err == nil {
					t.Errorf("a truncated response looks complete: %q", text)
				}
				_ = a.Body.Close()
			})
		}
	}
	close(conns)
	from := map[string]int{}
	for c := range conns {
		from[c]++
	}
	if len(from) > 8 { // of four gateways
		t.Errorf("%d connections for a few requests in turn", len(from))
	}
}

// TestHTTP2Hints checks that interim responses arrive promptly and in order.
func TestHTTP2Hints(t *testing.T) {
	t.Parallel()
	url, _ := serveHTTP2(t, nil, func(w http.ResponseWriter, _ *http.Request) {
		for _, link := range []string{"</a.css>", "</b.css>"} {
			w.Header().Set("Link", link)
			w.WriteHeader(http.StatusEarlyHints)
		}
		w.Header().Del("Link")
		_, _ = w.Write([]byte("page"))
	})
	d := domainOf("k", url, everything...)
	d.Plugins.HTTPProxy.Protocol = config.H2C
	_, _, all := speakers(t, func(*Config) {}, d)
	for _, s := range all {
		var hints []string
		ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got1xxResponse: func(code int, h textproto.MIMEHeader) error {
			hints = append(hints, fmt.Sprint(code, h.Get("Link")))
			return nil
		}})
		r, err := http.NewRequestWithContext(ctx, "GET", s.url+"/k/a", nil)
		if err != nil {
			t.Fatal(err)
		}
		a, err := s.client.Do(r)
		if err != nil {
			t.Fatalf("%s: %v", s.name, err)
		}
		text, _ := io.ReadAll(a.Body)
		_ = a.Body.Close()
		if got := strings.Join(hints, " "); got != "103</a.css> 103</b.css>" || string(text) != "page" {
			t.Errorf("%s: %s, then %q", s.name, got, text)
		}
	}
}

// TestHTTP2BackendFails checks failover after a connection error, and the error for a backend without HTTP/2.
func TestHTTP2BackendFails(t *testing.T) {
	t.Parallel()
	good, _ := serveHTTP2(t, nil, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("good")) })
	gone := vacant(t)
	old := startRecorder(t, func(c net.Conn, _ int, _ string) bool { return false })
	several := withTargets(domainOf("several", "", everything...), gone.url(), good)
	several.Plugins.HTTPProxy.Protocol, several.Plugins.HTTPProxy.Balance = config.H2C, config.RoundRobin
	alone := domainOf("alone", old.url(), everything...)
	alone.Plugins.HTTPProxy.Protocol = config.H2C
	g := startGateway(t, nil, several, alone)
	for range 4 {
		if a := ask(t, g.addr, "POST /several/a HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nhi"); a == nil || a.body != "good" {
			t.Errorf("got %v", a)
		}
	}
	if a := g.get(t, "/alone/a"); a.code() != apierror.Unreachable.Code {
		t.Errorf("a backend of HTTP/1.1: %d %s", a.StatusCode, a.body)
	}
}

// TestGRPCErrors checks that gRPC errors use HTTP 200 with the status and message in the header.
func TestGRPCErrors(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		e    *apierror.Sealed
		want int
	}{
		{apierror.KeyUnknown, 16}, {apierror.AddressNotAllowed, 7}, {apierror.UnknownAPI, 12}, {apierror.UnknownMethod, 12},
		{apierror.QuotaExceeded, 8}, {apierror.BodyTooLarge, 8}, {apierror.TooManyCalls, 8}, {apierror.BodyLate, 4}, {apierror.TimedOut, 4},
		{apierror.Unreachable, 14}, {apierror.QuotaUndecided, 14}, {apierror.Internal, 13}, {apierror.NotInDocument("x"), 3}, {apierror.RewriteForm, 13},
	} {
		if got := grpcCode(tc.e); got != tc.want {
			t.Errorf("%s: %d, want %d", tc.e, got, tc.want)
		}
	}
	up := startRecorder(t, says(ok200))
	_, _, all := speakers(t, func(*Config) {}, parsed(t, "k", up.url(), `"API_KEY":{}`, "POST /**"))
	for _, s := range all {
		a, err := s.client.Post(s.url+"/k/pkg.Service/Method", "application/grpc+proto", strings.NewReader("x"))
		if err != nil {
			t.Fatal(err)
		}
		_ = a.Body.Close()
		status, message, code := a.Header.Get("Grpc-Status"), a.Header.Get("Grpc-Message"), 200
		if s.wants != "HTTP/2.0" {
			code = 401
		}
		if a.StatusCode != code || (status == "16") != (code == 200) || (message == "40100 API key missing or unknown") != (code == 200) {
			t.Errorf("%s: %d, %q, %q", s.name, a.StatusCode, status, message)
		}
	}
}

func TestGRPCTimeout(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]time.Duration{
		"1S": time.Second, "250m": 250 * time.Millisecond, "99999999H": 365 * 24 * time.Hour, "5u": 5 * time.Microsecond, "7n": 7, "2M": 2 * time.Minute,
		"": 0, "S": 0, "1": 0, "1x": 0, "-1S": 0, "123456789S": 0,
	} {
		if got := readGRPCTimeout([]byte(value)); got != want {
			t.Errorf("%q: %v, want %v", value, got, want)
		}
	}
}

// pem is the authority's own certificate.
func (a *authority) pem(t *testing.T) string {
	t.Helper()
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw}))
}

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
			taken++
			if taken <= r.taken {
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

// TestHTTP2Rejections checks that unprocessed requests are retried on another connection, including POSTs and
// streaming bodies.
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
		d.Plugins.HTTPProxy.Protocol = config.H2C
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

// TestHTTP2LargeHeader checks that an oversized header fails only its own request.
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
	poll.Until(t, "another request is in flight", func() error { return poll.Equal(len(up.requests()), 1) })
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

// TestHTTP2TrustedIdle checks that trusted proxies get a longer idle timeout.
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

// TestGRPCDeadline checks that grpc-timeout applies while the request body is still streaming.
func TestGRPCDeadline(t *testing.T) {
	t.Parallel()
	url, _ := serveHTTP2(t, nil, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	d := domainOf("k", url, everything...)
	d.Plugins.HTTPProxy.Protocol = config.H2C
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

// TestGRPCBackendDies checks that a failed or expired stream ends with a gRPC status.
func TestGRPCBackendDies(t *testing.T) {
	t.Parallel()
	for _, timeout := range []string{"", "300m"} {
		url, stop := serveHTTP2(t, nil, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/grpc")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		})
		d := domainOf("k", url, everything...)
		d.Plugins.HTTPProxy.Protocol = config.H2C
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

// TestHTTP2Host checks that Host may accompany or replace :authority (RFC 9113 8.3.1), as HAProxy sends it, but
// must not conflict with it.
func TestHTTP2Host(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.H2C = true }, domainOf("k", up.url(), everything...))
	for _, tc := range []struct {
		authority string
		hosts     []string
		status    string
	}{
		{"api.example", nil, "200"},
		{"", []string{"api.example"}, "200"},
		{"api.example", []string{"api.example"}, "200"},
		{"api.example", []string{"API.example"}, "200"},
		{"api.example", []string{"other.example"}, "400"},
		{"", []string{"api.example", "api.example"}, "400"},
		{"", []string{"api.example", "other.example"}, "400"},
		{"", nil, "400"},
	} {
		c, err := net.Dial("tcp", g.addr)
		if err != nil {
			t.Fatal(err)
		}
		_ = c.SetDeadline(time.Now().Add(timeout))
		_, _ = io.WriteString(c, http2.ClientPreface)
		f := http2.NewFramer(c, c)
		f.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
		_ = f.WriteSettings()
		var block bytes.Buffer
		e := hpack.NewEncoder(&block)
		fields := []hpack.HeaderField{{Name: ":method", Value: "GET"}, {Name: ":scheme", Value: "http"}, {Name: ":path", Value: "/k/a"}}
		if tc.authority != "" {
			fields = append(fields, hpack.HeaderField{Name: ":authority", Value: tc.authority})
		}
		for _, h := range tc.hosts {
			fields = append(fields, hpack.HeaderField{Name: "host", Value: h})
		}
		for _, field := range fields {
			_ = e.WriteField(field) // into memory
		}
		_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: true})
		for status := ""; status == ""; {
			frame, err := f.ReadFrame()
			if err != nil {
				t.Fatalf("%+v: %v", tc, err)
			}
			if response, ok := frame.(*http2.MetaHeadersFrame); ok {
				status = response.PseudoValue("status")
				if status != tc.status {
					t.Errorf("%+v: %s", tc, status)
				}
			}
		}
		_ = c.Close()
	}
}
