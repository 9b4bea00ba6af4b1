package proxy

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

// reportHost reports the Host header and the TLS server name in X-Got, and redirects to the parameter "to".
func reportHost(w http.ResponseWriter, r *http.Request) {
	got := r.Host
	if r.TLS != nil {
		got += " sni=" + r.TLS.ServerName
	}
	w.Header().Set("X-Got", got)
	w.Header().Set("Location", r.URL.Query().Get("to"))
}

func TestFixedHost(t *testing.T) {
	t.Parallel()
	url := startBackend(t, reportHost)
	own := strings.TrimPrefix(url, "http://")
	_, port, _ := strings.Cut(own, ":")
	for _, protocol := range []string{"http1", "h2c"} {
		g := startGateway(t, nil,
			nativeAPI(t, "a", fmt.Sprintf("{url: %q, protocol: %s, host: shop.internal}", url, protocol), "routes:",
				"  /header: {requestHeaders: {host: 'other:81'}}", "  /client: {backend: {preserveHost: true}}",
				"  /none: {backend: {host: none}}", "  /kept: {backend: {preserveHost: false}}"),
			nativeAPI(t, "b", fmt.Sprintf("{url: %q, protocol: %s, preserveHost: true}", url, protocol), "routes: {/fixed: {backend: {host: fixed}}}"),
			nativeAPI(t, "c", fmt.Sprintf("{targets: [%s/1, %[1]s/2], balance: inOrder}", url), "requestHeaders: {Host: ordered}"))
		g.wantOutcomes(t, map[string]string{
			"GET /a/": "shop.internal", "GET /a//x": "shop.internal", "GET /a/header": "other:81", "GET /a/client": "h.", "GET /a/none": own,
			"GET /a/kept": "shop.internal", "GET /b/": "h.", "GET /b/fixed": "fixed", "GET /c/": "ordered",
		})
		for to, want := range map[string]string{
			"http://shop.internal/x": "/a/x", "https://SHOP.internal:443/x": "/a/x", "http://shop.internal:" + port + "/x": "/a/x", url + "/x": "/a/x",
			"http://shop.internal:1/x": "http://shop.internal:1/x", "ftp://shop.internal/x": "ftp://shop.internal/x",
		} {
			if got := g.get(t, "/a/?to="+to).Header.Get("Location"); got != want {
				t.Errorf("%s: a redirect to %s became %s, want %s", protocol, to, got, want)
			}
		}
	}
}

func TestFixedHostInHealthChecksAndUpgrades(t *testing.T) {
	t.Parallel()
	checked := make(chan string, 1)
	url := startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		reportHost(w, r)
		if r.URL.Path == "/healthz" && len(checked) == 0 {
			checked <- r.Host
		}
	})
	g := startGateway(t, nil, nativeAPI(t, "a", fmt.Sprintf("{url: %q, host: shop.internal, healthCheck: {path: /healthz, interval: 1s}}", url)))
	upgraded := ask(t, g.addr, "GET /a/ HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n").Header.Get("X-Got")
	if check := <-checked; check != "shop.internal" || upgraded != "shop.internal" {
		t.Errorf("the health check had the host %q, and the upgrade %q", check, upgraded)
	}
}

func TestServerName(t *testing.T) {
	t.Parallel()
	s := httptest.NewTLSServer(http.HandlerFunc(reportHost)) // its certificate is for 127.0.0.1 and example.com
	t.Cleanup(s.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	g := startGateway(t, nil, nativeAPI(t, "a", fmt.Sprintf("{url: %q, host: shop, caCertificate: %q}", s.URL, ca),
		"routes: {/named: {backend: {serverName: example.com}}, /wrong: {backend: {serverName: wrong.test}}}"))
	g.wantOutcomes(t, map[string]string{"GET /a/": "shop sni=", "GET /a/named": "shop sni=example.com"})
	if a := g.get(t, "/a/wrong"); a.StatusCode != http.StatusBadGateway {
		t.Errorf("a certificate for another name got HTTP %d", a.StatusCode)
	}
}

func TestWildcardFallback(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	api := func(name, urls string) *config.API { return nativeAPI(t, name, url+"/"+name, "urls: "+urls) }
	apis := []*config.API{
		api("staff", "['https://*.mill.example/staff']"), api("ping", "[https://h.mill.example/ping, https://h.mill.example/staff/own]"),
		withPublic(t, domainOf("old", url+"/old", everything...), "https://*.mill.example/legacy"),
	}
	want := map[string]string{
		"GET .mill.example/staff/pay": "GET /staff/pay", "GET .mill.example/ping": "GET /ping", "GET .mill.example/staff/own/a": "GET /ping/a",
		"GET .mill.example/staff/OWN": "40000", "GET 2.mill.example/staff/own": "GET /staff/own",
		"GET .mill.example./staff/pay": "40000", "GET ..mill.example/staff/pay": "40000", "GET .mill.example./ping": "40000",
		// A TOAST document's wildcard stays hidden, and its name still works with any host.
		"GET .mill.example/legacy": "40400", "GET 2.mill.example/legacy": "GET /old/", "GET .mill.example./old/a": "GET /old/a",
	}
	startGateway(t, nil, apis...).wantOutcomes(t, want)

	want["GET .mill.example/legacy"], want["GET .mill.example/LEGACY"] = "GET /site/legacy", "GET /site/LEGACY"
	want["GET .mill.example/STAFF/pay"], want["GET .mill.example/staff;a/pay"], want["GET other./a"] = "40000", "40000", "40000"
	startGateway(t, nil, append(apis, api("site", "/"))...).wantOutcomes(t, want)
}
