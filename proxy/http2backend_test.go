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
	"net/textproto"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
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

// TestHTTP2Backends: requests reach a backend that speaks HTTP/2 as they reach others, and share
// connections.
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
	for protocol, url := range map[string]string{catalog.H2C: plain, catalog.H2: secure} {
		d := domainOf("k", url+"/base", everything...)
		d.Plugins.HTTPProxy.Protocol = protocol
		if protocol == catalog.H2 {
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
					t.Errorf("an answer that was cut off looks whole: %q", text)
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

// TestHTTP2Hints: answers before the answer come in time, and in their order.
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
	d.Plugins.HTTPProxy.Protocol = catalog.H2C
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

// TestHTTP2BackendFails: another target is called at once where no connection can be made, and a
// backend that does not speak HTTP/2 is an error.
func TestHTTP2BackendFails(t *testing.T) {
	t.Parallel()
	good, _ := serveHTTP2(t, nil, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("good")) })
	gone := vacant(t)
	old := startRecorder(t, func(c net.Conn, _ int, _ string) bool { return false })
	several := withTargets(domainOf("several", "", everything...), gone.url(), good)
	several.Plugins.HTTPProxy.Protocol, several.Plugins.HTTPProxy.Balance = catalog.H2C, catalog.RoundRobin
	alone := domainOf("alone", old.url(), everything...)
	alone.Plugins.HTTPProxy.Protocol = catalog.H2C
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

// TestGRPCErrors: clients of gRPC read status and message in the header, always with HTTP 200.
func TestGRPCErrors(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		e    *apierror.Sealed
		want int
	}{
		{apierror.KeyUnknown, 16}, {apierror.AddressNotAllowed, 7}, {apierror.UnknownDomain, 12}, {apierror.UnknownMethod, 12},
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
