package proxy

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

// withPublic gives a domain public URLs.
func withPublic(t testing.TB, d *config.API, urls ...string) *config.API {
	t.Helper()
	for _, text := range urls {
		u, err := url.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		d.PublicURLs = append(d.PublicURLs, config.PublicURL{Scheme: u.Scheme, Host: u.Host, Path: u.Path})
	}
	return d
}

// TestPublicURLs checks that the host and path select the API, and that the backend gets its own path.
func TestPublicURLs(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, trusting(t, "127.0.0.0/8"),
		withPublic(t, domainOf("v1", up.url()+"/v1", "GET /items/{id}"), "https://api.example/v1"),
		withPublic(t, domainOf("admin", up.url()+"/secret", everything...), "https://api.example/v1/admin", "https://api.example/caf%C3%A9"),
		withPublic(t, domainOf("all", up.url(), everything...), "https://all.example", "https://*.example"),
		domainOf("key", up.url(), everything...),
	)
	for _, tc := range []struct{ target, host, more, path, prefix string }{
		{"/v1/items/7?a=/b", "api.example", "", "/v1/items/7?a=/b", ""},
		{"/%761/items/%37", "API.example.:8443", "", "/v1/items/%37", "/%761"},
		{"/v1/admin/items/7", "api.example", "", "/secret/items/7", "/v1/admin"},
		{"/caf%C3%A9/x", "api.example", "", "/secret/x", "/caf%C3%A9"},
		{"/caf%C3%A9", "api.example", "", "/secret/", "/caf%C3%A9"},
		{"http://api.example:80/v1/items/7", "API.example.", "", "/v1/items/7", ""},
		{"http://api.example.:81/v1/items/7", "api.example:81", "", "/v1/items/7", ""},
		{"/key/a", "all.example", "", "/key/a", ""},
		{"/key/a", "other.example", "", "/key/a", ""},
		{"//a;b//c", "all.example", "", "//a;b//c", ""},
		{"/key/a", "api.example", "", "/a", "/key"},
		{"/key/a", "127.0.0.1:8001", "", "/a", "/key"},
		{"/v1/items/7", "127.0.0.1:8001", "", "/v1/items/7", "/v1"}, // the key
		{"/v1/items/7", "a.api.example", "", "/v1/items/7", "/v1"},  // * is one label
		// Only Host counts, whoever has sent the request.
		{"/key/a", "127.0.0.1", "X-Forwarded-Host: all.example\r\nForwarded: host=all.example\r\n", "/a", "/key"},
		{"/v1/items/7", "api.example", "X-Forwarded-Prefix: /outer\r\n", "/v1/items/7", "/outer"},
		{"/a", "all.example", "X-Forwarded-Prefix: /outer\r\n", "/a", "/outer"},
	} {
		a := ask(t, g.addr, "GET "+tc.target+" HTTP/1.1\r\nHost: "+tc.host+"\r\n"+tc.more+"\r\n")
		heard := up.requests()
		if a == nil || a.StatusCode != 200 || len(heard) != 1 {
			t.Errorf("%s of %s: got %+v", tc.target, tc.host, a)
			continue
		}
		got := heard[0]
		prefix := "\r\nX-Forwarded-Prefix: " + tc.prefix + "\r\n"
		if !strings.HasPrefix(got, "GET "+tc.path+" HTTP/1.1\r\n") || strings.Contains(got, "X-Forwarded-Prefix") != (tc.prefix != "") || tc.prefix != "" && !strings.Contains(got, prefix) {
			t.Errorf("%s of %s: the server gets %q", tc.target, tc.host, got)
		}
	}
	for _, tc := range []struct {
		head string
		code int
	}{
		{"GET /v1;x/admin/items HTTP/1.1\r\nHost: api.example\r\n\r\n", 40000},
		{"GET /v1%3bx/admin/items HTTP/1.1\r\nHost: api.example\r\n\r\n", 40000},
		{"GET /v1//admin/items HTTP/1.1\r\nHost: api.example\r\n\r\n", 40000},
		{"GET /v1/other HTTP/1.1\r\nHost: api.example\r\n\r\n", 40401},
		{"GET /v2 HTTP/1.1\r\nHost: api.example\r\n\r\n", 40400},
		{"GET http://all.example/v1/items/7 HTTP/1.1\r\nHost: api.example\r\n\r\n", 40000},
		{"GET http://api.example:81/v1/items/7 HTTP/1.1\r\nHost: api.example\r\n\r\n", 40000},
	} {
		a := ask(t, g.addr, tc.head)
		if a == nil || a.code() != tc.code {
			t.Errorf("%q: got %+v, want %d", tc.head, a, tc.code)
		}
	}
	if a := ask(t, g.addr, "GET /key/a HTTP/1.0\r\n\r\n"); a == nil || a.StatusCode != 200 {
		t.Errorf("HTTP/1.0 without Host: got %+v", a)
	}
}

// TestPublicRedirects checks that Location and cookie paths are rewritten to the public URL.
func TestPublicRedirects(t *testing.T) {
	t.Parallel()
	up, field := redirecting(t)
	g := startGateway(t, nil,
		withPublic(t, domainOf("same", up.url()+"/v1", everything...), "https://same.example/v1"),
		withPublic(t, domainOf("part", up.url()+"/v1", everything...), "https://part.example/shop/v1"),
		withPublic(t, domainOf("root", up.url()+"/v1", everything...), "https://root.example"),
		withPublic(t, domainOf("other", up.url(), everything...), "https://part.example/other", "https://root.example/other"),
	)
	for _, tc := range []struct{ request, sent, want string }{
		{"same.example/v1/a", "Location: /v1/b?c", "Location: /v1/b?c"},
		{"same.example/v1/a", "Location: " + up.url() + "/v1/b", "Location: /v1/b"},
		{"same.example/v1/a", "Location: https://same.example/v1/b", "Location: https://same.example/v1/b"},
		{"same.example/v1/a", "Location: /login", "Location: /login"},
		{"same.example/v1/a", "Set-Cookie: a=b; Path=/v1/b", "Set-Cookie: a=b; Path=/v1/b"},
		{"same.example/v1/a", "Set-Cookie: a=b; Path=/", "Set-Cookie: a=b; Path=/"},
		{"part.example/shop/v1/a", "Location: /v1/b", "Location: /shop/v1/b"},
		{"part.example/shop/v1/a", "Location: /shop/v1/b", "Location: /shop/v1/b"}, // it goes by X-Forwarded-Prefix
		{"part.example/shop/v1/a", "Set-Cookie: a=b; Path=/v1/b", "Set-Cookie: a=b; Path=/shop/v1/b"},
		{"part.example/shop/v1/a", "Set-Cookie: a=b; Path=/shop/v1/b", "Set-Cookie: a=b; Path=/shop/v1/b"},
		{"part.example/shop/v1/a", "Set-Cookie: a=b; Path=/other/b", "Set-Cookie: a=b; Path=/other/b"},
		{"root.example/a", "Location: /v1/b", "Location: /b"},
		{"root.example/a", "Location: /v1", "Location: /"},
		{"root.example/a", "Location: /v1?b=c", "Location: /?b=c"},
		{"root.example/a", "Location: /v1//evil.example/", "Location: /.//evil.example/"}, // a path, not a host
		{"root.example/a", "Set-Cookie: a=b; Path=/v1/b", "Set-Cookie: a=b; Path=/b"},
		{"root.example/a", "Set-Cookie: a=b; Path=/v1; Secure", "Set-Cookie: a=b; Path=/; Secure"},
		{"127.0.0.1/same/a", "Location: /v1/b", "Location: /same/b"},
	} {
		field.Store(tc.sent)
		host, path, _ := strings.Cut(tc.request, "/")
		a := ask(t, g.addr, "GET /"+path+" HTTP/1.1\r\nHost: "+host+"\r\n\r\n")
		if a == nil || !strings.Contains(a.raw, "\r\n"+tc.want+"\r\n") {
			t.Errorf("%s, %s: got %+v, want %s", tc.request, tc.sent, a, tc.want)
		}
	}
}

// TestPublicURLIsTold checks that the access log and Explain name the public URL, even for rejected requests.
func TestPublicURLIsTold(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	var lines *syncBuffer
	g := &logGateway{gateway: startGateway(t, func(c *Config) { lines = logTo(t, c) },
		withPublic(t, domainOf("shop", up.url(), "GET /a"), "https://api.example/v1"))}
	g.lines = lines
	for i, tc := range []struct {
		head   string
		domain any
		url    any
	}{
		{"GET /v1/a HTTP/1.1\r\nHost: api.example\r\n", "shop", "https://api.example/v1"},
		{"GET /v1/a?b#c HTTP/1.1\r\nHost: api.example\r\n", "shop", "https://api.example/v1"}, // malformed
		{"GET /shop/a HTTP/1.1\r\nHost: api.example\r\n", "shop", nil},
		{"GET /a HTTP/1.1\r\nHost: api.example\r\n", nil, nil},
	} {
		id := fmt.Sprint("id-", i)
		ask(t, g.addr, tc.head+"X-Request-Id: "+id+"\r\n\r\n")
		if line := g.line(t, id); line["domain"] != tc.domain || line["publicUrl"] != tc.url {
			t.Errorf("%q: logged %v", tc.head, line)
		}
	}
	for _, r := range []ExplainRequest{
		{Method: "GET", URL: "https://API.example:8443/v1/a?b"},
		{Method: "GET", URL: "/v1/a", Headers: map[string]string{"host": "api.example"}},
	} {
		e := g.Explain(r)
		if e.API == nil || e.API.Key != "shop" || e.API.PublicURL != "https://api.example/v1" || e.Request == nil || e.Request.URL != up.url()+"/a" && e.Request.URL != up.url()+"/a?b" {
			t.Errorf("%+v: %+v, %+v", r, e.API, e.Response)
		}
	}
	if e := g.Explain(ExplainRequest{Method: "GET", URL: "https://127.0.0.1/shop/a"}); e.API == nil || e.API.PublicURL != "" {
		t.Errorf("%+v", e)
	}
	if e := g.Explain(ExplainRequest{Method: "GET", URL: "https://u@api.example/v1/a"}); e.Response == nil || e.Response.ResultCode != apierror.Malformed("").Code {
		t.Errorf("%+v", e)
	}
}

// TestPublicURLMoves checks that an API that is stuck on an older document yields its URL to the new owner.
func TestPublicURLMoves(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	old := withPublic(t, domainOf("old", up.url()+"/old", everything...), "https://api.example/v1")
	g := startGateway(t, nil, old)
	broken := domainOf("old", up.url(), everything...)
	broken.Plugins.HTTPProxy = nil
	err := g.Publish([]Deployment{{broken, 2, nil}, {withPublic(t, domainOf("new", up.url()+"/new", everything...), "http://api.example/v1"), 2, nil}})
	if err == nil || !strings.Contains(err.Error(), "previous revision has the public URL https://api.example/v1") {
		t.Error(err)
	}
	ask(t, g.addr, "GET /v1/a HTTP/1.1\r\nHost: api.example\r\n\r\n")
	g.get(t, "/old/b")
	if heard := strings.Join(up.requests(), ""); !strings.HasPrefix(heard, "GET /new/a ") || !strings.Contains(heard, "GET /old/b ") {
		t.Errorf("the server gets %q", heard)
	}
}
