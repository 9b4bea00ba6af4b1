package proxy

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// valuesBackend responds with all values of one request header.
func valuesBackend(t *testing.T, name string) string {
	return startBackend(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, strings.Join(r.Header.Values(name), "+")) })
}

func TestPlanHeader(t *testing.T) {
	t.Parallel()
	url := valuesBackend(t, "X-Consumer-Plan")
	auth := startRecorder(t, says("HTTP/1.1 200 OK\r\nX-Consumer-Plan: service\r\nContent-Length: 0\r\n\r\n"))
	s := startSeller(t, url, keyOrToken, "routes:", "  /open: {auth: none}",
		"  /set: {requestHeaders: {x-consumer-plan: file}}", "  /default: {requestHeaders: {X-Consumer-Plan: {ifAbsent: file}}}",
		"  /remove: {requestHeaders: {X-Consumer-Plan: {remove: true}}}",
		"  /auth: {forwardAuth: {url: "+auth.url()+", passHeaders: X-Consumer-Plan}}",
		"  /target: {backend: [{url: "+url+", requestHeaders: {X-Consumer-Plan: target}}]}")
	s.put(catalog.ConsumerCommand{Owner: "geo", ID: "staff", Plan: "a\r\nX-Consumer-Plan: b"})
	const forged = "x-consumer-plan: forged\r\n"
	pro := keyOfConsumer("pro")
	for _, c := range []struct{ path, fields, want string }{
		{"/", pro, "pro"}, {"/", keyOfConsumer("own"), "pro"}, {"/", tokenOf(t, "idp", "pro"), "pro"}, {"/remove", pro, "pro"},
		{"/", keyOfConsumer("free"), ""}, {"/", tokenOf(t, "idp", "stranger"), ""}, {"/open", pro, ""}, {"/", keyOfConsumer("staff"), ""},
		{"/set", pro, "file"}, {"/default", pro, "file"}, {"/auth", pro, "service"}, {"/target", pro, "target"},
	} {
		if a := ask(t, s.addr, withFields("/geo"+c.path, c.fields+forged)); a.body != c.want {
			t.Errorf("%s with %.30q: got %q, want %q", c.path, c.fields, a.body, c.want)
		}
	}

	for _, c := range []struct {
		api          *config.API
		fields, want string
	}{
		{nativeAPI(t, "shop", url), forged, ""},
		{nativeAPI(t, "shop", url, "auth: {apiKey: {}, jwt: {secretKey: s, claimHeaders: {X-Consumer-Plan: tier}}, require: apiKey and jwt}"), forged + tokenOf(t, "idp", "a", "tier", "claim"), "claim"},
		{parsed(t, "shop", url, `"API_KEY":{}`, "GET /**"), "", ""},
		{parsed(t, "shop", url, `"API_KEY":{}`, "GET /**"), forged, "forged"},
	} {
		g := startGateway(t, func(c *Config) { c.Keys = members{list: []*catalog.Consumer{{Owner: "shop", ID: "pro", Plan: "pro"}}} }, c.api)
		if a := ask(t, g.addr, withFields("/shop/", pro+c.fields)); a.body != c.want {
			t.Errorf("with %.40q: got %q, want %q", c.fields, a.body, c.want)
		}
	}
}

func TestBasicCredentials(t *testing.T) {
	t.Parallel()
	var g logGateway
	g.gateway = startGateway(t, func(c *Config) {
		withKim(c)
		g.lines = logTo(t, c)
	}, nativeAPI(t, "shop", valuesBackend(t, "Authorization"), "auth: {apiKey: {basic: true}}", "routes: {/open: {auth: none}, /optional: {auth: apiKey or none}}"))
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	basic := func(text string) string { return "Authorization: Basic " + encode(text) + "\r\n" }
	cases := []accessCase{
		{"/", basic("anyone:tg_kim"), 0}, {"/", basic(":tg_kim"), 0}, {"/", basic("tg_kim:"), 0}, {"/", "Authorization: basic  " + encode("a:tg_kim") + "\r\n", 0},
		{"/", keyOfConsumer("kim") + basic("a:b"), 0}, {"/open", basic("a:tg_kim"), 0}, {"/optional", "", 0},
		{"/", "", 40100}, {"/", basic("tg_kim:x"), 40100}, {"/", basic("tg_kim"), 40100}, {"/", basic(":"), 40100},
		{"/", "Authorization: Bearer tg_kim\r\n", 40100}, {"/optional", "Authorization: Basic tg_kim\r\n", 40100},
	}
	for _, c := range cases {
		raw := withFields("/shop"+c.path, c.fields)
		a := ask(t, g.addr, raw)
		if a.code() != c.want || c.want == 0 && a.body != "" {
			t.Errorf("%s with %q: got %s", c.path, c.fields, a.raw)
		}
		if got := a.Header.Get("WWW-Authenticate"); c.want != 0 && got != `Basic realm="shop", ApiKey realm="shop", header="X-Api-Key"` {
			t.Errorf("%s with %q: the challenge is %s", c.path, c.fields, got)
		}
		request, _ := pretended(raw)
		if e := g.Explain(request); (e.Response == nil) != (c.want == 0) || strings.Contains(fmt.Sprint(e.Plugins, e.Request), "tg_kim") {
			t.Errorf("%s with %q: explained as %+v", c.path, c.fields, e.Plugins)
		}
	}
	poll.Until(t, "every request is logged", func() error {
		return poll.Equal(strings.Count(g.lines.String(), "\n"), len(cases))
	})
	if log := g.lines.String(); strings.Contains(log, "tg_kim") || strings.Contains(log, encode("anyone:tg_kim")) || !strings.Contains(log, `"kim"`) {
		t.Errorf("the log is %s", log)
	}
}
