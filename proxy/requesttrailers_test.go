package proxy

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
)

// TestRequestTrailers: the fields that a client announces reach the backend behind the body,
// whatever the two speak, unless the gateway writes them itself or they decide something.
func TestRequestTrailers(t *testing.T) {
	t.Parallel()
	handler := func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%d %v %v %v", n, err, r.Trailer, r.Header["X-Ours"])
	}
	ordinary := httptest.NewServer(http.HandlerFunc(handler))
	t.Cleanup(ordinary.Close)
	http2, _ := serveHTTP2(t, nil, handler)
	for protocol, url := range map[string]string{catalog.HTTP1: ordinary.URL, catalog.H2C: http2} {
		d := domainOf("k", url, everything...)
		d.Plugins.HTTPProxy.Protocol = protocol
		for i := range d.Endpoints {
			d.Endpoints[i].Plugins.Header = &catalog.Header{RequestHeaders: map[string]string{"X-Ours": "us"}}
		}
		_, _, all := speakers(t, func(*Config) {}, d)
		for _, s := range all {
			for _, size := range []int{0, 10, 3_000_000} {
				r, err := http.NewRequest("POST", s.url+"/k/a", io.MultiReader(bytes.NewReader(make([]byte, size)))) // of no known length
				if err != nil {
					t.Fatal(err)
				}
				r.Trailer = http.Header{"X-Sum": {"7"}, "X-Ours": {"them"}, "Via": {"1.1 them"}, "X-Forwarded-For": {"them"}}
				a, err := s.client.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				text, err := io.ReadAll(a.Body)
				_ = a.Body.Close()
				if want := fmt.Sprintf("%d <nil> map[X-Sum:[7]] [us]", size); err != nil || string(text) != want {
					t.Errorf("%s to %s, %d bytes: %s, %v, want %s", s.name, protocol, size, text, err, want)
				}
			}
		}
	}
}

// TestViaVersions: the gateway's entry has the version that each message came with.
func TestViaVersions(t *testing.T) {
	t.Parallel()
	handler := func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Header.Get("Via")) }
	ordinary := httptest.NewServer(http.HandlerFunc(handler))
	t.Cleanup(ordinary.Close)
	http2, _ := serveHTTP2(t, nil, handler)
	for protocol, url := range map[string]string{catalog.HTTP1: ordinary.URL, catalog.H2C: http2} {
		d := domainOf("k", url, everything...)
		d.Plugins.HTTPProxy.Protocol = protocol
		_, plain, all := speakers(t, func(*Config) {}, d)
		plain.SetCluster("c")
		for _, s := range []speaker{all[0], all[3]} {
			a, err := s.client.Get(s.url + "/k/a")
			if err != nil {
				t.Fatal(err)
			}
			text, _ := io.ReadAll(a.Body)
			_ = a.Body.Close()
			asked := strings.TrimPrefix(s.wants, "HTTP/")
			responded := map[string]string{catalog.HTTP1: "1.1", catalog.H2C: "2.0"}[protocol]
			if !strings.HasPrefix(string(text), asked+" tollgate-") || !strings.HasPrefix(a.Header.Get("Via"), responded+" tollgate-") {
				t.Errorf("%s to %s: asked with Via %q, answered with %q", s.name, protocol, text, a.Header.Get("Via"))
			}
		}
	}
}
