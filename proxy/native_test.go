package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
)

// nativeAPI parses an API with a backend and the given keys. Its errors have the TOAST format, which response.code reads.
func nativeAPI(t *testing.T, name, backend string, keys ...string) *config.API {
	t.Helper()
	text := fmt.Sprintf("apis:\n  %s:\n    errors: toast\n    backend: %s\n    %s\n", name, backend, strings.Join(keys, "\n    "))
	doc, err := native.Parse([]byte(text), reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return doc.API
}

// withKim gives the API shop a consumer whose key is tg_kim.
func withKim(c *Config) { c.Keys = members{list: []*catalog.Consumer{{Owner: "shop", ID: "kim"}}} }

func TestRequireSlash(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	api := func(name string, keys ...string) *config.API { return nativeAPI(t, name, url+"/"+name, keys...) }
	const slash = "requireSlash: true"
	g := startGateway(t, nil,
		api("files", slash, "urls: [http://ha/files, http://hb/files, http://hc/files, http://ha/files/Deep, /f/g]"),
		api("site", slash, "urls: http://ha"), api("any", "urls: /files"), api("f", slash), api("b", "urls: http://hb/other"))
	g.wantOutcomes(t, map[string]string{
		"GET a/files/": "GET /files/", "GET a/files/x": "GET /files/x", "GET a/": "GET /site/",
		"GET a/files": "GET /site/files", "GET a/files?a=/": "GET /site/files?a=/", "GET a/%66iles": "GET /site/%66iles",
		"GET a/FILES": "GET /site/FILES", "GET a/files;a": "GET /site/files;a",
		"GET a/FILES/x": "40000", "GET a/files;a/x": "40000", "GET a/FILES/": "40000",
		"GET a/files/Deep": "GET /files/Deep", "GET a/files/Deep/": "GET /files/",
		"GET b/files": "GET /any", "GET c/files/": "GET /files/",
		"GET c/f": "40400", "GET c/f/": "GET /f/", "GET c/f/g": "GET /f/g", "GET c/f/g/": "GET /files/", "GET c/f/G/": "40000",
	})
}

// TestEncodedName checks that a native API's /NAME matches a percent-encoded path, as its other URLs do, while a
// TOAST API's name doesn't.
func TestEncodedName(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	api := func(name string, keys ...string) *config.API { return nativeAPI(t, name, url+"/"+name, keys...) }
	apis := []*config.API{api("shop"), api("files", "urls: /files", "requireSlash: true"), domainOf("old", url+"/old", everything...)}
	want := map[string]string{
		"GET /%73hop": "GET /shop", "GET /sho%70/%61?b": "GET /shop/%61?b", "PURGE /%73hop/a": "PURGE /shop/a",
		"GET /%66iles/": "GET /files/", "GET /%66iles": "40400", "GET /%2573hop": "40400", "GET /%6fld/a": "40400",
	}
	startGateway(t, nil, apis...).wantOutcomes(t, want)

	want["GET /%66iles"], want["GET /%2573hop"], want["GET /%6fld/a"] = "GET /web/%66iles", "GET /web/%2573hop", "40000"
	startGateway(t, nil, append(apis, api("web", "urls: /"))...).wantOutcomes(t, want)
}

// headerBackend responds with the request's headers and trailers that begin with X-, except X-Request-Id and the
// X-Forwarded family. It fails every other request first, to cause a retry.
func headerBackend(t *testing.T) string {
	failed := make(chan bool, 1)
	return startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		select {
		case failed <- true:
			w.WriteHeader(http.StatusBadGateway)
			return
		case <-failed:
		}
		var lines []string
		for _, h := range []http.Header{r.Header, r.Trailer} {
			for name, values := range h {
				if strings.HasPrefix(name, "X-") && name != "X-Request-Id" && (!strings.HasPrefix(name, "X-Forwarded") || name == "X-Forwarded-Proto") {
					lines = append(lines, name[2:]+"="+strings.Join(values, "+"))
				}
			}
		}
		slices.Sort(lines)
		fmt.Fprint(w, strings.Join(lines, " "))
	})
}

func TestRequestHeaderEdits(t *testing.T) {
	t.Parallel()
	auth := startRecorder(t, says("HTTP/1.1 200 OK\r\nX-User: auth\r\nContent-Length: 0\r\n\r\n"))
	for _, protocol := range []string{config.HTTP1, config.H2C} {
		g := startGateway(t, withKim, nativeAPI(t, "shop", fmt.Sprintf("{url: %q, protocol: %s, retries: 1}", headerBackend(t), protocol),
			"auth: {apiKey: {}, require: apiKey or none}",
			"requestHeaders: {X-Gone: {remove: true}, X-Consumer-Id: {remove: true}, X-User: {remove: true}, X-A: {ifAbsent: a}, X-P: {ifPresent: p}}",
			"routes:",
			"  /both: {requestHeaders: {x-a: {ifAbsent: a, ifPresent: p}, X-Gone: {remove: false}}}",
			"  /auth: {forwardAuth: {url: "+auth.url()+", passHeaders: X-User}}",
			"  /own: {requestHeaders: {X-A: set, X-Consumer-Id: {ifAbsent: nobody, ifPresent: somebody}, X-Forwarded-Proto: {ifAbsent: a, ifPresent: p}}}"))
		const key, proto = "X-Api-Key: tg_kim\r\n", " Forwarded-Proto=http"
		for _, c := range []struct{ path, fields, want string }{
			{"/", "", "A=a" + proto},
			{"/", "x-gone: 1\r\nX-GONE: 2\r\nX-A: 1\r\nX-P: 1\r\nX-P: 2\r\n", "A=1" + proto + " P=p"},
			{"/", "X-A: 1\r\nX-P: 1\r\nConnection: X-A, X-P\r\n", "A=a" + proto},
			{"/", key + "X-Consumer-Id: forged\r\n", "A=a Consumer-Id=kim" + proto},
			{"/both", "X-Gone: 1\r\n", "A=a" + proto + " Gone=1"},
			{"/both", "X-A: 1\r\n", "A=p" + proto},
			{"/auth", "X-User: forged\r\nX-Gone: 1\r\n", "A=a" + proto + " User=auth"},
			{"/own", "X-Consumer-Id: forged\r\n", "A=set Consumer-Id=nobody Forwarded-Proto=p"},
			{"/own", key, "A=set Consumer-Id=somebody Forwarded-Proto=p"},
		} {
			if a := ask(t, g.addr, withFields("/shop"+c.path, c.fields)); a.body != c.want {
				t.Errorf("%s %s %q: got %s, want %s", protocol, c.path, c.fields, a.body, c.want)
			}
		}
		if a := ask(t, g.addr, withFields("/shop/", "x_gone: 1\r\n")); a.code() != 40000 {
			t.Errorf("with an underscore: %s", a.raw)
		}
		a := ask(t, g.addr, "PUT /shop/ HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nTrailer: X-Gone, X_Gone, X-Sum\r\n\r\n1\r\na\r\n0\r\nX-Gone: 1\r\nX_Gone: 1\r\nX-Sum: 7\r\n\r\n")
		if want := "A=a" + proto + " Sum=7"; a.body != want {
			t.Errorf("%s with trailers: got %s, want %s", protocol, a.body, want)
		}
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/shop/", Headers: map[string]string{"X-Gone": "1"}})
		if !slices.Equal(e.Request.DroppedHeaders, []string{"X-Gone"}) || e.Request.SetHeaders["X-A"] != "a" || !strings.Contains(fmt.Sprint(e.Plugins), "removes X-Gone from the request") {
			t.Errorf("explained as %+v, %+v", e.Request, e.Plugins)
		}
	}
}

func TestResponseHeaderEdits(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says("HTTP/1.1 200 OK\r\nServer: b\r\nx-a: b\r\nX-P: b\r\nX-P: c\r\nContent-Length: 0\r\n\r\n"))
	g := startGateway(t, nil, nativeAPI(t, "shop", up.url(),
		"responseHeaders: {Server: {remove: true}, X-A: {ifAbsent: a}, X-P: {ifPresent: p}}",
		"routes: {/fixed: {respond: {headers: {Server: r}}}}"))
	for path, want := range map[string]string{"/shop": "[] [b] [p]", "/shop/fixed": "[] [a] []"} {
		if h := g.get(t, path).Header; fmt.Sprint(h["Server"], h["X-A"], h["X-P"]) != want {
			t.Errorf("%s: got %v, want %s", path, h, want)
		}
	}
}

func TestKeyInQuery(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	auth := startRecorder(t, says(ok200))
	var lines *syncBuffer
	g := startGateway(t, func(c *Config) { withKim(c); lines, c.LogQueries = logTo(t, c), true },
		nativeAPI(t, "shop", url, "auth: {apiKey: {query: api_key}}", "routes:", "  /open: {auth: none}", "  /optional: {auth: apiKey or none}",
			"  /closed: {serve: false}", "  /auth: {forwardAuth: "+auth.url()+"}", "  /old: {rewrite: {from: /old, to: '/new?v=2'}}"),
		nativeAPI(t, "other", url, "routes:", "  /moved: {respond: {status: 503}}"))
	g.get(t, "/other/moved?api_key=tg_kim")
	g.wantOutcomes(t, map[string]string{
		"GET /shop/x?api_key=tg_kim":                "GET /x",
		"GET /shop/x?api%5Fkey=tg%5fkim&a=%zz+&&b":  "GET /x?a=%zz+&&b",
		"GET /shop/x?a=1&api_key=tg_kim&api_keys=2": "GET /x?a=1&api_keys=2",
		"GET /shop/x?a=api_key=1&api_key=tg_kim":    "GET /x?a=api_key=1",
		"GET /shop/old?api_key=tg_kim&a":            "GET /new?v=2&a",
		"GET /shop/auth?api_key=tg_kim&a":           "GET /auth?a",
		"GET /other/x?api_key=theirs":               "GET /x?api_key=theirs",

		"GET /shop/x": "40100", "GET /shop/x?api_key=": "40100", "GET /shop/x?api_key=tg_kimx": "40100", "GET /shop/x?API_KEY=tg_kim": "40100",
		"GET /shop/x?a;api_key=tg_kim": "40100", "GET /shop/x?api_key=tg_kim&api_key=tg_kim": "40100", "GET /shop/optional?api_key&api_key": "40100",

		"GET /shop/open?api_key=tg_kim&api_key=tg_kim":                               "GET /open",
		"GET /shop/open?API_KEY=tg_kim&a&api.key=tg_kim&+api+key[]=tg_kim;x&api_key": "GET /open?a",
		"GET /shop/open?a=1;api_key=tg_kim;b=2":                                      "GET /open?a=1;b=2",
		"GET /shop/open?":                                                            "GET /open?",

		"GET /shop/closed?api_key=tg_kim": "40401", "GET /shpo/x?api_key=tg_kim": "40400", "GET /shop/../x?api_key=tg_kim": "40000",
		"GET /shop/OPEN?api_key=tg_kim": "40000", "TRACE /shop/x?api_key=tg_kim": "50100",
	})
	for _, c := range []struct{ key, query, want string }{{"tg_kim", "api_key=tg_kimx", "GET /x"}, {"wrong", "api_key=tg_kim", ""}} {
		if a := ask(t, g.addr, withFields("/shop/x?"+c.query, "X-Api-Key: "+c.key+"\r\n")); a.Header.Get("X-Got") != c.want {
			t.Errorf("the header must take precedence: %s", a.raw)
		}
	}
	ask(t, g.addr, "GET http://h?a=/&api_key=tg_kim HTTP/1.1\r\nHost: other\r\n\r\n")
	last := g.get(t, "/shop/x?api_key=tg_kim&last")
	if line := (&logGateway{g, lines}).line(t, last.Header.Get("X-Request-Id")); line["path"] != "/shop/x?last" || line["consumer"] != "kim" {
		t.Errorf("logged as %v", line)
	}
	if log := lines.String(); strings.Contains(log, "_kim") || strings.Contains(log, "5fkim") || !strings.Contains(log, "api_key=theirs") {
		t.Errorf("the access log:\n%s", log)
	}
	if heard := auth.requests(); len(heard) != 1 || !strings.Contains(heard[0], "X-Forwarded-Uri: /shop/auth?a\r\n") {
		t.Errorf("the auth service got %q", heard)
	}
	for _, path := range []string{"/shop/x", "/shop/old", "/shpo"} {
		e := g.Explain(ExplainRequest{Method: "GET", URL: path + "?api_key=tg_kim&a"})
		if text := fmt.Sprint(e, e.Request); strings.Contains(text, "tg_kim") || e.MaskedURL != path+"?api_key=********&a" {
			t.Errorf("explained as %s", text)
		}
	}
}

func TestKeyOnlyInQuery(t *testing.T) {
	t.Parallel()
	g := startGateway(t, withKim, nativeAPI(t, "shop", requestLineBackend(t), "auth: {apiKey: {header: none, query: key}, require: openapi}", "validate: true",
		`openapi: {openapi: 3.1.0, security: [{k: []}], components: {securitySchemes: {k: {type: apiKey, in: query, name: key}}}, paths: {/x: {get: {parameters: [`+
			`{name: key, in: query, required: true, schema: {type: integer}}, {name: n, in: query, schema: {type: integer}}]}}}}`))
	g.wantOutcomes(t, map[string]string{"GET /shop/x?key=tg_kim&n=1": "GET /x?n=1"})
	if a := g.get(t, "/shop/x?key=tg_kim&n=x"); a.StatusCode != 400 {
		t.Errorf("an invalid parameter: %s", a.raw)
	}
	if a := ask(t, g.addr, withFields("/shop/x", "X-Api-Key: tg_kim\r\nNone: tg_kim\r\n")); a.Header.Get("WWW-Authenticate") != `ApiKey realm="shop", query="key"` {
		t.Errorf("a key in a header: %s", a.raw)
	}
}

func TestSignatureCoversKeyInQuery(t *testing.T) {
	t.Parallel()
	g := startGateway(t, withKim, nativeAPI(t, "shop", requestLineBackend(t), "auth: {apiKey: {query: key}, hmac: {secretKey: s, clockSkew: none}, require: apiKey and hmac}"))
	const target, stamp = "/shop/x?key=tg_kim&a", "2026-01-01T00:00:00Z"
	for signed, want := range map[string]string{target: "GET /x?a", "/shop/x?a": ""} {
		a := ask(t, g.addr, withFields(target, "X-TC-Timestamp: "+stamp+"\r\nAuthorization: "+hmacsign.Sign("s", "GET", signed, stamp)+"\r\n"))
		if a.Header.Get("X-Got") != want {
			t.Errorf("with the signature of %s: %s", signed, a.raw)
		}
	}
	if text := fmt.Sprint(g.Explain(ExplainRequest{Method: "GET", URL: target}).Plugins); !strings.Contains(text, "/shop/x?key=********&a") {
		t.Errorf("explained as %s", text)
	}
}

func TestWithoutKeys(t *testing.T) {
	t.Parallel()
	g := startGateway(t, nil, nativeAPI(t, "shop", "http://127.0.0.1:9", "auth: {apiKey: {query: key}}"), nativeAPI(t, "other", "http://127.0.0.1:9"))
	for target, want := range map[string]string{"/shop/x?key=1&a": "/shop/x?a", "/shpo?key=1": "/shpo", "/other?key=1": "/other?key=1"} {
		if got := g.WithoutKeys("h", httptest.NewRequest("GET", target, nil).URL); got != want {
			t.Errorf("%s: got %s, want %s", target, got, want)
		}
	}
}

func TestCORSKeepsExposedHeaders(t *testing.T) {
	t.Parallel()
	url := startBackend(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Access-Control-Expose-Headers"] = []string{"X-Total, ratelimit,, not valid", "ETag"}
	})
	g := startGateway(t, nil, nativeAPI(t, "default", url, "cors: https://a.example"), nativeAPI(t, "own", url, "cors: {origins: https://a.example, exposeHeaders: X-Own}"))
	for _, c := range []struct{ api, origin, want string }{
		{"default", "https://a.example", "RateLimit, RateLimit-Policy, X-Total, ETag"}, {"default", "https://b.example", ""}, {"own", "https://a.example", "X-Own"},
	} {
		a := ask(t, g.addr, "GET /"+c.api+" HTTP/1.1\r\nHost: h\r\nOrigin: "+c.origin+"\r\n\r\n")
		if got := strings.Join(a.Header.Values("Access-Control-Expose-Headers"), "|"); got != c.want {
			t.Errorf("%s from %s exposes %q, want %q", c.api, c.origin, got, c.want)
		}
	}
}

func TestRedirectWithForwardedPrefix(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	g := startGateway(t, nil, nativeAPI(t, "mill", url), nativeAPI(t, "deep", url, "urls: /a/b", "routes: {'/{x}/{y}/{z}': {}}"),
		nativeAPI(t, "orders", url, "routes: {/orders/**: {}}"), domainOf("old", url, everything...))
	for target, want := range map[string]string{
		"/mill/?to=/mill/home": "/mill/home", "/mill/?to=/mill": "/mill", "/mill/?to=" + url + "/mill/home?a": "/mill/home?a",
		"/mill/?to=/home": "/mill/home", "/mill/?to=/miller": "/mill/miller", "/a/b/?to=/a/b/home": "/a/b/home",
		"/mill/mill/1?to=/mill/2": "/mill/mill/2", "/mill/mill/1?to=/mill/mill/2": "/mill/mill/2",
		"/orders/?to=/orders/17": "/orders/orders/17", "/old/?to=/old/home": "/old/old/home",
	} {
		if got := g.get(t, target).Header.Get("Location"); got != want {
			t.Errorf("%s redirects to %s, want %s", target, got, want)
		}
	}
}
