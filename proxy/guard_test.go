package proxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// guardedDomain returns an API with the native format's routing. Endpoints are given by their IDs.
func guardedDomain(key, url string, endpoints ...string) *config.API {
	d := domainOf(key, url)
	d.GuardRoutes, d.VerbatimPath = true, true
	for _, id := range endpoints {
		method, pattern := config.SplitEndpointID(id)
		d.Endpoints = append(d.Endpoints, config.Endpoint{Method: method, Pattern: pattern})
	}
	return d
}

// servedAt replaces an API's /{key} with URLs such as "/v1" or "api.example/v1".
func servedAt(d *config.API, urls ...string) *config.API {
	d.OnlyPublicURLs = true
	for _, u := range urls {
		host, path, _ := strings.Cut(u, "/")
		d.PublicURLs = append(d.PublicURLs, config.PublicURL{Scheme: "http", Host: host, Path: strings.TrimSuffix("/"+path, "/")})
	}
	return d
}

// requestLineBackend reports each request's method and target in the header X-Got.
func requestLineBackend(t *testing.T) string {
	return startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Got", r.Method+" "+r.RequestURI)
		if to := r.URL.Query().Get("to"); to != "" {
			w.Header().Set("Location", to)
			w.WriteHeader(http.StatusFound)
		}
	})
}

// startBackend returns the URL of a backend that speaks HTTP/1.1 and h2c.
func startBackend(t *testing.T, h http.HandlerFunc) string {
	s := httptest.NewUnstartedServer(h)
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return s.URL
}

// wantOutcomes sends requests such as "GET /a" or "GET api.example/a". An outcome is the request line that a
// requestLineBackend received, or the gateway's error code.
func (g *gateway) wantOutcomes(t *testing.T, outcomes map[string]string) {
	t.Helper()
	for request, want := range outcomes {
		method, url, _ := strings.Cut(request, " ")
		at := strings.IndexByte(url, '/')
		c := dial(t, g.addr)
		c.send(fmt.Sprintf("%s %s HTTP/1.1\r\nHost: %s.\r\n\r\n", method, url[at:], "h"+url[:at]))
		a := c.readFor(method)
		c.Close()
		got := a.Header.Get("X-Got")
		if got == "" {
			got = fmt.Sprint(a.code())
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", request, got, want)
		}
	}
}

func TestAnyMethod(t *testing.T) {
	t.Parallel()
	url, long := requestLineBackend(t), strings.Repeat("M", 32)
	g := startGateway(t, func(c *Config) { c.H2C = true }, guardedDomain("any", url, "/**"), guardedDomain("get", url, "GET /**"), domainOf("old", url, everything...))
	g.wantOutcomes(t, map[string]string{
		"PROPFIND /any/a": "PROPFIND /a", "M-SEARCH /any": "M-SEARCH /", long + " /any/": long + " /",
		long + "M /any/": "50100", "TRACE /any/": "50100", "CONNECT /any/": "50100", "Get /any/": "50100",
		"PROPFIND /any/../a": "40000",
		"PROPFIND /get/a":    "50100", "PROPFIND /old/a": "50100", "PROPFIND /old/../a": "50100", "PROPFIND /none": "50100", "PROPFIND /none/%zz": "50100",
	})

	var h2c http.Protocols
	h2c.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: &h2c}
	defer transport.CloseIdleConnections()
	for path, want := range map[string]int{"/any/a": 200, "/old/a": 501} {
		r, _ := http.NewRequest("REPORT", "http://"+g.addr+path, strings.NewReader("<a/>"))
		a, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		a.Body.Close()
		if a.StatusCode != want {
			t.Errorf("REPORT %s over HTTP/2: got %d, want %d", path, a.StatusCode, want)
		}
	}
}

func TestExtensionMethodsAreNotRetried(t *testing.T) {
	t.Parallel()
	var tries atomic.Int64
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		tries.Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer s.Close()
	d := guardedDomain("dav", s.URL, "/**")
	d.Plugins.HTTPProxy.Retries = 1
	g := startGateway(t, nil, d)
	for method, want := range map[string]int64{"LOCK": 1, "GET": 2} {
		ask(t, g.addr, method+" /dav/a HTTP/1.1\r\nHost: h\r\n\r\n")
		if got := tries.Swap(0); got != want {
			t.Errorf("%s was sent %d times, want %d", method, got, want)
		}
	}
}

func TestRespellingCannotAvoidALimit(t *testing.T) {
	t.Parallel()
	d := guardedDomain("shop", requestLineBackend(t), "GET /login", "/**")
	d.Endpoints[0].Plugins.UsageQuota = &config.UsageQuota{Limits: []config.Limit{{Max: 1, ResetTimeSeconds: 60}}}
	g := startGateway(t, func(c *Config) {
		c.Quota = quotaFunc(func(_, endpoint string) (quota.Verdict, error) {
			return quota.Verdict{Admitted: endpoint != "GET /login"}, nil
		})
	}, d)
	g.wantOutcomes(t, map[string]string{
		"GET /shop/login": "20004", "GET /shop/login/": "20004", "GET /shop//login": "20004", "GET /shop/%6cogin": "20004",
		"HEAD /shop/login": "0", // rejected, without a body
		"GET /shop/LOGIN":  "40000", "GET /shop/login;a": "40000", "GET /shop/%4Cogin": "40000", "GET /shop/login%3Ba": "40000",
		"POST /shop/login": "POST /login", "GET /shop/Docs;v=1//A": "GET /Docs;v=1//A",
	})
}

func TestClosedEndpointsAndHTTPSOnly(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	d, secure := guardedDomain("shop", url, "/admin/**", "/**"), guardedDomain("bank", url, "/**")
	d.Endpoints[0].Closed, secure.HTTPSOnly = true, true
	startGateway(t, nil, d, secure).wantOutcomes(t, map[string]string{
		"GET /shop/admin": "40401", "MOVE /shop/admin/a": "40401", "GET /shop/Admin/a": "40000", "GET /shop/a": "GET /a", "GET /bank": "40301",
	})
}

func TestVerbatimPath(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	h2 := guardedDomain("h2", url+"/v1", "/**")
	h2.Plugins.HTTPProxy.Protocol = config.H2C
	g := startGateway(t, nil, h2, domainOf("old", url+"/v1", everything...),
		guardedDomain("top", url, "/**"), guardedDomain("base", url+"/v1", "/**"), guardedDomain("slash", url+"/v1/", "/**"))
	g.wantOutcomes(t, map[string]string{
		"GET /top": "GET /", "GET /top?a": "GET /?a", "GET /top//a/": "GET //a/",
		"GET /base": "GET /v1", "GET /base?a": "GET /v1?a", "GET /base/": "GET /v1/", "GET /base/a%20b/": "GET /v1/a%20b/",
		"GET /slash": "GET /v1/", "GET /slash/a": "GET /v1/a",
		"GET /h2": "GET /v1", "GET /h2/": "GET /v1/",
		"GET /old": "GET /v1/",
	})
	for to, want := range map[string]string{"/v1/": "/base/", "/v1": "/base", url + "/v1/a/": "/base/a/"} {
		if got := g.get(t, "/base?to="+to).Header.Get("Location"); got != want {
			t.Errorf("a redirect to %s became %s, want %s", to, got, want)
		}
	}
}

func TestHostlessURLs(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	api := func(key string, urls ...string) *config.API {
		return servedAt(guardedDomain(key, url+"/"+key, "/**"), urls...)
	}
	startGateway(t, nil,
		api("web", "/"), api("v1", "/api/v1"), api("admin", "/api/v1/admin"), api("site", "h.example/"), api("docs", "h.example/docs"),
		domainOf("old", url+"/old", everything...),
	).wantOutcomes(t, map[string]string{
		"GET /": "GET /web/", "GET /A;b//c": "GET /web/A;b//c", "GET /api": "GET /web/api",
		"GET /v1/a":  "GET /web/v1/a", // there is no hidden second address
		"GET /old/a": "GET /old/a", "PROPFIND /old/a": "50100",
		"GET /api/v1": "GET /v1", "GET /api/v1/A;b": "GET /v1/A;b", "GET /api/v%31/admin/a": "GET /admin/a",
		"GET .example/api/v1/admin": "GET /site/api/v1/admin", "GET .example/old": "GET /site/old", "GET .example/a;b": "GET /site/a;b",
		"GET /API/v1": "40000", "GET /api;a/v1": "40000", "GET /api/v1//admin": "40000", "PROPFIND /api/v1/ADMIN": "40000",
		"GET /OLD/a": "40000", "GET //old/a": "40000", "GET /%6fld/a": "40000", "GET .example/Docs": "40000", "GET .example/docs;a": "40000",
	})
}
