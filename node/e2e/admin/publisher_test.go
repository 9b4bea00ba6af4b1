package admin

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// conditionally sends a request with If-Match, or with another header "NAME: VALUE".
func conditionally(t *testing.T, n *nodetest.Node, method, path, body, limit string) e2e.Response {
	t.Helper()
	name, value, named := strings.Cut(limit, ": ")
	if !named {
		name, value = "If-Match", limit
	}
	r, err := e2e.WithLeader(t, func() (e2e.Response, error) {
		req, err := http.NewRequest(method, n.AdminURL()+path, strings.NewReader(body))
		if err != nil {
			return e2e.Response{}, err
		}
		req.Header.Set(name, value)
		return e2e.Send(e2e.Client, req)
	})
	if err != nil {
		t.Error(err)
	}
	return r
}

// TestETag checks that a draft's ETag changes with each save, is the same at all nodes and is never reused.
func TestETag(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	at := func(i int) *nodetest.Node { return c.Nodes[i%3] }
	seen := map[string]bool{}
	fresh := func(r e2e.Response) string {
		t.Helper()
		tag := r.Header.Get("ETag")
		if r.Status != 200 || tag == "" || seen[tag] {
			t.Fatalf("%v has the ETag %s, seen %v", r, tag, seen)
		}
		seen[tag] = true
		return tag
	}
	document := e2e.Swagger("shop", "Shop", "ok", "")
	first := fresh(conditionally(t, at(0), "POST", "/v1/domains", document, "If-None-Match: *"))
	for i := range 3 {
		for _, path := range []string{"/v1/domains/shop", "/v1/domains/shop?secrets=true"} {
			if r := e2e.Admin(t, at(i), "GET", path, ""); r.Header.Get("ETag") != first {
				t.Errorf("%s at %s: %s, want %s", path, at(i).ID, r.Header.Get("ETag"), first)
			}
		}
	}
	if r := e2e.Admin(t, at(1), "POST", "/v1/domains/shop/deploy", ""); r.Header.Get("ETag") != first {
		t.Errorf("deploy: %s, want %s", r.Header.Get("ETag"), first)
	}
	if r := conditionally(t, at(2), "PUT", "/v1/domains/shop?deploy=true", document, first); r.Status != 200 || r.Header.Get("ETag") != first {
		t.Errorf("the same document again: %v with %s, want %s", r, r.Header.Get("ETag"), first)
	}
	second := fresh(conditionally(t, at(1), "PUT", "/v1/domains/shop", e2e.Swagger("shop", "Shop", "second", ""), first))
	third := fresh(e2e.Admin(t, at(2), "POST", "/v1/domains?deploy=true", e2e.Swagger("shop", "Shop", "third", "")))
	for i, r := range []e2e.Response{
		conditionally(t, at(0), "PUT", "/v1/domains/shop", document, first),
		conditionally(t, at(1), "POST", "/v1/domains", document, second),
		conditionally(t, at(2), "POST", "/v1/domains", document, "If-None-Match: *"),
		conditionally(t, at(0), "POST", "/v1/domains/shop/deploy", "", second),
		conditionally(t, at(1), "DELETE", "/v1/domains/shop?confirm=shop", "", second),
	} {
		if r.Status != 412 || r.Code != 41200 || r.Header.Get("ETag") != "" {
			t.Errorf("stale precondition %d: %v", i, r)
		}
	}
	if r := conditionally(t, at(2), "DELETE", "/v1/domains/shop?confirm=shop", "", third); r.Status != 200 {
		t.Fatal(r)
	}
	fresh(e2e.Admin(t, at(0), "POST", "/v1/domains", document))
	for tag := range seen {
		if r := e2e.Admin(t, at(1), "GET", "/v1/domains/shop", ""); r.Header.Get("ETag") == tag {
			continue
		}
		if r := conditionally(t, at(1), "PUT", "/v1/domains/shop", document, tag); r.Status != 412 {
			t.Errorf("an ETag of before the delete: %v", r)
		}
	}
}

// TestRacingAdministrators checks that exactly one of several concurrent conditional writes through different
// nodes succeeds.
func TestRacingAdministrators(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	tag := e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains", e2e.Swagger("shop", "Shop", "0", "")).Header.Get("ETag")
	for round := range 10 {
		const racers = 6
		replies := make([]e2e.Response, racers)
		var wg sync.WaitGroup
		for i := range racers {
			wg.Go(func() {
				body := e2e.Swagger("shop", "Shop", fmt.Sprintf("%d by %d", round, i), "")
				replies[i] = conditionally(t, c.Nodes[i%3], "PUT", "/v1/domains/shop", body, tag)
			})
		}
		wg.Wait()
		winner := -1
		for i, r := range replies {
			switch {
			case r.Status == 200 && winner < 0:
				winner = i
			case r.Status == 200:
				t.Fatalf("round %d: both %d and %d won", round, winner, i)
			case r.Status != 412:
				t.Fatalf("round %d, %d: %v", round, i, r)
			}
		}
		if winner < 0 {
			t.Fatalf("round %d: no writer won", round)
		}
		tag = replies[winner].Header.Get("ETag")
		if r := e2e.Admin(t, c.Nodes[(winner+1)%3], "GET", "/v1/domains/shop", ""); r.Header.Get("ETag") != tag || !strings.Contains(r.Body, fmt.Sprintf("%d by %d", round, winner)) {
			t.Fatalf("round %d: the draft is not the winner's: %v", round, r)
		}
	}
	c.Digest()
}

// documented lists specs of various forms, with the URLs that they document and the path that the backend
// should get.
var documented = []struct{ query, document, urls, path string }{
	{"", `{"openapi":"3.0.3","info":{"title":"absolute"},"servers":[{"url":"https://api.shop.example/v1"}],PATHS}`,
		"https://api.shop.example/v1/items/7", "/v1/items/7"},
	{"", `{"openapi":"3.0.3","info":{"title":"deeper on the same host"},"servers":[{"url":"https://api.shop.example/v1/admin"}],PATHS}`,
		"https://api.shop.example/v1/admin/items/7", "/v1/admin/items/7"},
	{"", `{"openapi":"3.0.3","info":{"title":"beside it"},"servers":[{"url":"https://api.shop.example/v10/"}],PATHS}`,
		"https://api.shop.example/v10/items/7", "/v10/items/7"},
	{"", `{"openapi":"3.0.3","info":{"title":"a whole host"},"servers":[{"url":"https://whole.example"}],PATHS}`,
		"https://whole.example/items/7", "/items/7"},
	{"", `{"openapi":"3.0.0","info":{"title":"variables"},"servers":[{"url":"https://{region}.cloud.example/{version}","variables":{"region":{"default":"eu","enum":["eu","us"]},"version":{"default":"2026-01"}}}],PATHS}`,
		"https://eu.cloud.example/2026-01/items/7", "/2026-01/items/7"},
	{"", "openapi: 3.0.1\ninfo: {title: a port that is a number}\nservers:\n- url: https://ports.example:{port}/api\n  variables: {port: {default: 8443}}\nPATHS\n",
		"https://ports.example:8443/api/items/7", "/api/items/7"},
	{"", `{"openapi":"3.1.0","info":{"title":"production and test"},"servers":[{"url":"https://live.example/api"},{"url":"https://test.example/api/"},{"url":"http://localhost:3000/api"}],PATHS}`,
		"https://live.example/api/items/7 https://test.example/api/items/7", "/api/items/7"},
	{"", `{"openapi":"3.1.1","info":{"title":"without a scheme"},"servers":[{"url":"//plain.example/api"}],PATHS}`,
		"https://plain.example/api/items/7", "/api/items/7"},
	{"", `{"openapi":"3.2.0","info":{"title":"newer"},"servers":[{"url":"https://newer.example/api","name":"live"}],PATHS}`,
		"https://newer.example/api/items/7", "/api/items/7"},
	{"", `{"openapi":"3.0.3","info":{"title":"upper case"},"servers":[{"url":"HTTPS://API.Upper.Example/API"}],PATHS}`,
		"https://API.Upper.Example/API/items/7", "/API/items/7"},
	{"", `{"openapi":"3.0.3","info":{"title":"other letters"},"servers":[{"url":"https://bücher.example/caf%C3%A9"}],PATHS}`,
		"https://bücher.example/caf%C3%A9/items/7", "/caf%C3%A9/items/7"},
	{"", `{"openapi":"3.0.3","info":{"title":"a deep path"},"servers":[{"url":"https://deep.example/a/b/c/d.e~f"}],PATHS}`,
		"https://deep.example/a/b/c/d.e~f/items/7", "/a/b/c/d.e~f/items/7"},
	{"", `{"openapi":"3.0.3","info":{"title":"a developer's own"},"servers":[{"url":"http://localhost:8080/dev"}],PATHS}`,
		"http://localhost:8080/dev/items/7", "/dev/items/7"},
	{"", `{"swagger":"2.0","info":{"title":"Swagger"},"host":"old.example","basePath":"/v2","schemes":["https"],PATHS}`,
		"https://old.example/v2/items/7", "/v2/items/7"},
	{"", `{"swagger":"2.0","info":{"title":"Swagger without a path"},"host":"bare.example",PATHS}`,
		"https://bare.example/items/7", "/items/7"},
	{"", `{"swagger":"2.0","info":{"title":"Swagger with a port"},"host":"port.example:8080","basePath":"/","schemes":["http","ws"],PATHS}`,
		"http://port.example:8080/items/7", "/items/7"},
	{"https://given.example/v1", `{"openapi":"3.0.3","info":{"title":"no servers"},PATHS}`,
		"https://given.example/v1/items/7", "/items/7"},
	{"https://given.example/shop", `{"openapi":"3.0.3","info":{"title":"a relative server"},"servers":[{"url":"/api/v3"}],PATHS}`,
		"https://given.example/shop/items/7", "/api/v3/items/7"},
	{"https://*.tenants.example", `{"openapi":"3.0.3","info":{"title":"tenants"},"servers":[{"url":"https://{tenant}.tenants.example/api","variables":{"tenant":{"default":"demo"}}}],PATHS}`,
		"https://one.tenants.example/items/7 https://two.tenants.example/items/7", "/api/items/7"},
	{"-", `{"openapi":"3.0.3","info":{"title":"its own field"},"servers":[{"url":"/own"}],PATHS,"x-toastcloud-apigw":{"publicUrls":["https://own.example/x","http://own.example/y"]}}`,
		"https://own.example/x/items/7 http://own.example/y/items/7", "/own/items/7"},
}

// TestDocumentedURLs checks that each API is served at exactly its documented URL, with and without TLS.
func TestDocumentedURLs(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.RequestURI) }))
	t.Cleanup(backend.Close)
	ca := e2e.NewCA(t)
	names := []string{"xn--bcher-kva.example"}
	for _, d := range documented {
		for _, address := range strings.Fields(d.urls) {
			if u, err := url.Parse(address); err == nil && !strings.Contains(u.Host, "ü") {
				names = append(names, u.Hostname())
			}
		}
	}
	cert, key := ca.Pair("server", names...)
	nodes := 0
	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) {
		nodes++
		if nodes == 2 {
			cfg.TLSCert, cfg.TLSKey = []string{cert}, []string{key}
		}
	})
	for _, d := range documented {
		query := url.Values{"deploy": {"true"}, "endpointServer": {backend.URL}, "publicUrl": {d.query}}
		switch d.query {
		case "":
			query.Set("publicUrl", "document")
		case "-":
			query.Del("publicUrl")
		}
		paths := `"paths":{"/items/{id}":{"get":{}}}`
		if d.document[0] != '{' {
			paths = `paths: {"/items/{id}": {get: {}}}`
		}
		document := strings.Replace(d.document, "PATHS", paths, 1)
		if r := e2e.Admin(t, c.Nodes[0], http.MethodPost, "/v1/domains?"+query.Encode(), document); r.Status != http.StatusOK {
			t.Errorf("%s: %v", document, r)
		}
	}
	for _, d := range documented {
		for _, address := range strings.Fields(d.urls) {
			_, rest, _ := strings.Cut(address, "://")
			for i, scheme := range []string{"http", "https"} {
				curl := exec.Command("curl", "-sS", "--max-time", "60", "--noproxy", "*", "--cacert", ca.File, "--connect-to", "::"+c.Nodes[i].ProxyAddr(), scheme+"://"+rest+"?a=b")
				curl.Env = append(curl.Environ(), "LC_ALL=C.UTF-8") // so that curl accepts non-ASCII names
				if out, err := curl.CombinedOutput(); err != nil || string(out) != d.path+"?a=b" {
					t.Errorf("%v: %v, %s; want %s", curl.Args[len(curl.Args)-1], err, out, d.path)
				}
			}
		}
	}
}

// TestPublicURLIsRefused checks that two deployed APIs cannot share a public URL, whether through an import, a
// deploy or a rollback at any node.
func TestPublicURLIsRefused(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2)
	put := func(key, more, publicURL string) (int, string) {
		r := e2e.Admin(t, c.Nodes[1], http.MethodPut, "/v1/domains/"+key+"?endpointServer=http://127.0.0.1:1&publicUrl="+url.QueryEscape(publicURL)+more, `{"openapi":"3.0.3","info":{"title":"T"},"paths":{"/a":{"get":{}}}}`)
		return r.Status, r.String()
	}
	for _, tc := range []struct {
		key, more, url string
		status         int
		says           string
	}{
		{"one", "&deploy=true", "https://api.example/v1", http.StatusOK, ""},
		{"two", "&deploy=true", "http://API.example/v1/", http.StatusConflict, `of the API \"one\"`},
		{"two", "", "http://API.example/v1/", http.StatusOK, `of the API \"one\"`}, // only a warning
		{"one", "&deploy=true", "https://api.example/v2", http.StatusOK, "does not have https://api.example/v1"},
		{"two", "&deploy=true", "http://api.example/v1", http.StatusOK, ""},
	} {
		if status, body := put(tc.key, tc.more, tc.url); status != tc.status || !strings.Contains(body, tc.says) {
			t.Errorf("%+v: %s", tc, body)
		}
	}
	if r := e2e.Admin(t, c.Nodes[0], http.MethodPost, "/v1/domains/one/deploy", `{"revision":1}`); r.Status != http.StatusConflict || !r.Says(`of the API "two"`) {
		t.Errorf("the roll back: %v", r)
	}
	if r := e2e.Admin(t, c.Nodes[1], http.MethodGet, "/v1/domains", ""); !strings.Contains(r.Body, `"publicUrls":["https://api.example/v2"]`) || !strings.Contains(r.Body, `"publicUrls":["http://api.example/v1"]`) {
		t.Errorf("the APIs: %v", r)
	}
}

// TestOwnAddressAsTarget checks that no backend, Pre API or backend override can point to a member's admin or
// cluster port.
func TestOwnAddressAsTarget(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) {
		if cfg.ID == "n1" {
			_, port, _ := net.SplitHostPort(cfg.Admin)
			cfg.AdvertiseAdmin = "gw.example:" + port
		}
	})
	first, second := c.Nodes[0], c.Nodes[1]
	advertised := first.Self().AdminAddress
	at := func(host, addr string) string {
		_, port, _ := net.SplitHostPort(addr)
		return net.JoinHostPort(host, port)
	}
	preAPI := func(u string) string {
		return strings.Replace(e2e.Swagger("shop", "Shop", "", ""), `"MOCK":{`, `"PRE_API":{"method":"GET","url":"`+u+`"},"MOCK":{`, 1)
	}
	proxy := func(u string) string {
		return strings.Replace(e2e.Swagger("shop", "Shop", "", ""), "http://127.0.0.1:1", u, 1)
	}
	targets := func(u string) string {
		return strings.Replace(e2e.Swagger("shop", "Shop", "", ""), `{"url":"http://127.0.0.1:1"}`, `{"targets":[{"url":"http://127.0.0.1:1"},{"url":"`+u+`"}]}`, 1)
	}
	const plain = `{"swagger":"2.0","info":{"title":"t"},"basePath":"/k","schemes":["http"],"paths":{}}`
	for name, what := range map[string]struct{ url, says string }{
		"own admin":         {"http://" + first.AdminAddr() + "/v1/domains", "is this node's admin address"},
		"own, unspecified":  {"http://" + at("0.0.0.0", first.AdminAddr()), "is this node's admin address"},
		"own, as IPv6 too":  {"http://" + at("::", first.ClusterAddr()), "is this node's cluster address"},
		"own, by https":     {"https://" + first.AdminAddr(), "is this node's admin address"},
		"own, advertised":   {"http://" + strings.ToUpper(advertised), "is this node's admin address"},
		"own, dot at end":   {"http://" + strings.Replace(advertised, ":", ".:", 1), "is this node's admin address"},
		"own cluster":       {"http://" + first.ClusterAddr(), "is this node's cluster address"},
		"a member's admin":  {"http://" + second.AdminAddr(), "is the admin address of member n2"},
		"a member's port 7": {"http://" + second.ClusterAddr(), "is the cluster address of member n2"},
	} {
		for where, doc := range map[string]string{"backend": proxy(what.url), "second target": targets(what.url), "Pre API": preAPI(what.url)} {
			if r := e2e.Admin(t, first, "POST", "/v1/domains?dryRun=true", doc); r.Status != 422 || !r.Says(what.says) || !r.Says("use the backend's URL") {
				t.Errorf("%s as %s: %v", name, where, r)
			}
		}
		if r := e2e.Admin(t, first, "POST", "/v1/domains?dryRun=true&endpointServer="+url.QueryEscape(what.url), plain); r.Status != 422 || !r.Says(what.says) {
			t.Errorf("%s beside a document: %v", name, r)
		}
	}
	// Client ports and other ports on the same host are allowed.
	for _, good := range []string{"http://" + first.ProxyAddr(), "http://" + strings.Split(first.AdminAddr(), ":")[0] + ":1", "http://localhost:1"} {
		if r := e2e.Admin(t, first, "POST", "/v1/domains?dryRun=true", proxy(good)); r.Status != 200 {
			t.Errorf("%s: %v", good, r)
		}
	}
}

// TestTargetOnAllAddresses checks that a wildcard listener is recognized under all of the machine's names.
func TestTargetOnAllAddresses(t *testing.T) {
	t.Parallel()
	cfg := e2e.SingleNodeConfig(t)
	tokens := e2e.TokenFile(t, "admin")
	cfg.ClusterKey, cfg.AdminTokenFile, cfg.Admin, cfg.AdvertiseAdmin = e2e.ClusterKey, tokens, "0.0.0.0:0", "gw.example:9001"
	c := nodetest.Start(t, 1, func(c *nodetest.Config) {
		cfg.ID, cfg.DataDir, cfg.Network, cfg.Logger = c.ID, c.DataDir, c.Network, c.Logger
		*c = cfg
	})
	n := c.Nodes[0]
	_, port, _ := net.SplitHostPort(n.AdminAddr())
	client := e2e.SecureClient(t, e2e.ClusterKey)
	for _, host := range []string{"127.0.0.1", "127.9.9.9", "localhost", "LOCALHOST.", "[::1]", "[::ffff:127.0.0.1]", "0.0.0.0", "gw.example:9001"} {
		u := "http://" + host
		if !strings.Contains(host, ":9001") {
			u += ":" + port
		}
		doc := strings.Replace(e2e.Swagger("shop", "Shop", "", ""), "http://127.0.0.1:1", u, 1)
		r := e2e.SecureAdmin(t, client, n, e2e.Token("admin"), "POST", "/v1/domains?dryRun=true", doc)
		if r.Status != 422 || !r.Says("is this node's admin address") {
			t.Errorf("%s: %v", u, r)
		}
	}
}

// TestWhatHasNoEffect checks the warnings for a note without a new revision, and for keys on an API that needs
// none.
func TestWhatHasNoEffect(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	doc := e2e.Swagger("d", "D", "ok", "")
	for i, query := range []string{"?deploy=true&note=first", "?deploy=true&note=again", "?deploy=true&replace=true&note=again", "?deploy=true"} {
		r := e2e.Admin(t, n, "POST", "/v1/domains"+query, doc)
		if r.Status != 200 || strings.Contains(r.Body, `"?note"`) != (i == 1 || i == 2) {
			t.Errorf("%s: %v", query, r)
		}
	}
	r := e2e.Admin(t, n, "PUT", "/v1/domains/d/consumers/kim", `{}`)
	if r.Status != 200 || !strings.Contains(r.Body, "does not have the API_KEY plugin") {
		t.Errorf("without API_KEY: %v", r)
	}
	e2e.Admin(t, n, "PUT", "/v1/domains/d", strings.Replace(doc, `"plugins":{"HTTP_PROXY"`, `"plugins":{"API_KEY":{},"HTTP_PROXY"`, 1)).WantStatus(t, 200)
	r = e2e.Admin(t, n, "PUT", "/v1/domains/d/consumers/kim", `{}`)
	if r.Status != 200 || strings.Contains(r.Body, "warnings") {
		t.Errorf("with API_KEY: %v", r)
	}
}

// TestServedByAll checks that after a deploy, every node not listed as pending serves it.
func TestServedByAll(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	// deploy deploys an API that responds with body. Leadership may move on a busy machine.
	deploy := func(through func() *nodetest.Node, body string) (pending []string) {
		t.Helper()
		poll.Until(t, "a deploy", func() error {
			r := e2e.AdminAtOnce(t, through(), "PUT", "/v1/domains/d?deploy=true", e2e.Swagger("d", "D", body, ""))
			var saved struct{ Pending []string }
			if err := json.Unmarshal([]byte(r.Body), &saved); r.Status == 200 && (err != nil || saved.Pending == nil) {
				t.Fatal(r)
			}
			pending = saved.Pending
			return poll.Equal(r.Status, 200)
		})
		return pending
	}
	for i := range 9 {
		body := strconv.Itoa(i)
		named := deploy(func() *nodetest.Node { return c.Nodes[i%3] }, body)
		for _, n := range c.Nodes {
			if r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/d/x", ""); r.Body != body && !slices.Contains(named, n.ID) {
				t.Errorf("deploy %d: %s serves %v", i, n.ID, r)
			}
		}
	}
	down := c.Nodes[0]
	if down == c.Leader() {
		down = c.Nodes[1]
	}
	down.Kill()
	named := deploy(c.Leader, "last")
	if !slices.Contains(named, down.ID) {
		t.Errorf("pending are %v, want %s among them", named, down.ID)
	}
}

// TestUnreadDocument deploys a spec that this release cannot parse. A node that was serving the API keeps the
// previous revision. After a restart it is not ready, even though its snapshot has a revision that it can read.
func TestUnreadDocument(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	n := c.Nodes[0]
	c.Deploy(e2e.Swagger("d", "D", "first", ""))
	c.Raised()
	if err := n.Store().Snapshot(); err != nil {
		t.Fatal(err)
	}
	newer := catalog.Put(config.Draft{Key: "d", Name: "D", Endpoints: 1, Document: []byte(strings.Replace(e2e.Swagger("d", "D", "second", ""), `"MOCK"`, `"OF_A_LATER_RELEASE":{},"MOCK"`, 1))}, true)
	if _, err := n.Store().Apply(t.Context(), store.Command{Kind: store.KindCatalog, Catalog: &newer}); err != nil {
		t.Fatal(err)
	}
	if err := n.AwaitServed(t.Context(), n.Store().Applied()); err != nil {
		t.Fatal(err)
	}
	if r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/d/x", ""); r.Body != "first" || !n.Ready() {
		t.Errorf("%v, ready %v", r, n.Ready())
	}
	n.Stop()
	n.Start()
	poll.Until(t, "the node says why it is not ready", func() error {
		r := e2e.Admin(t, n, "GET", "/readyz", "")
		if r.Status == 200 {
			t.Fatalf("the node is ready, and serves %v", e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/d/x", ""))
		}
		return poll.That(r.Status == 503 && strings.Contains(r.Body, "this release cannot read the live documents of 1 of the APIs:"), r)
	})
}

// largeDocument returns a spec of the given size that compresses poorly.
func largeDocument(size int) string {
	r := rand.NewChaCha8([32]byte{1})
	raw := make([]byte, 900)
	var paths strings.Builder
	for i := 0; paths.Len() < size; i++ {
		_, _ = r.Read(raw)
		fmt.Fprintf(&paths, `,"/p%d":{"get":{"description":%q,"responses":{"200":{"description":"ok"}}}}`, i, base64.StdEncoding.EncodeToString(raw))
	}
	return `{"swagger":"2.0","info":{"title":"Large","version":"1"},"basePath":"/large","paths":{` + paths.String()[1:] +
		`},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"}}}}`
}

// TestLargeImportOverASlowLink deploys a large spec through a follower and the leader over 20 Mbit/s links,
// while the log keeps deciding requests.
//
// It doesn't run in parallel, because the simulated link sleeps between packets. If other tests keep the Go scheduler
// busy, every sleep overruns, and the link becomes slower than the 128 KiB/s that the admin API allows for.
func TestLargeImportOverASlowLink(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.MinLease, cfg.ElectionTimeout = 1_000_000, 10*time.Second })
	c.Deploy(e2e.QuotaSpec([][2]int{{1_000_000, 3600}}, nil))
	c.Raised() // at an older feature level, the spec would be a single entry
	leader := c.Leader()
	term := leader.Store().Term()
	c.Throttle(20_000_000 / 8)
	defer c.Throttle(0)
	stop := make(chan struct{})
	var calls sync.WaitGroup
	var decided, undecided atomic.Int64
	for _, n := range c.Nodes {
		cl := n.Cluster()
		calls.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if _, err := cl.Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint}); err != nil {
					undecided.Add(1)
				} else {
					decided.Add(1)
				}
			}
		})
	}
	large := largeDocument(5_000_000)
	for i, n := range c.Nodes {
		before := decided.Load()
		body := strings.Replace(large, `"Large"`, fmt.Sprintf(`"Large %d"`, i), 1)

		r, err := e2e.TryCall(e2e.Client, "POST", n.AdminAddr(), "/v1/domains?deploy=true&replace=true", body)
		if err != nil || r.Status != 200 {
			t.Errorf("importing %d bytes at %s: response %v, error %v", len(body), n.ID, r, err)
			break
		}
		n.Spread()

		if decided.Load() == before {
			t.Error("no request was decided meanwhile")
		}
	}
	close(stop)
	calls.Wait()

	t.Logf("%d of %d requests were decided in time", decided.Load(), decided.Load()+undecided.Load())
	if now := c.Leader().Store().Term(); now != term {
		t.Errorf("the imports caused an election: the term rose from %d to %d", term, now)
	}

	c.Throttle(0)
	c.Digest()
}

// slowCluster is a cluster that fails with err once a request has run out of time.
type slowCluster struct {
	admin.Control
	err error
}

func (c slowCluster) API(ctx context.Context, _ string) (catalog.Entry, error) {
	<-ctx.Done()
	return catalog.Entry{}, c.err
}

// TestTimeoutIsNotBlamedOnTheLeader checks that a request that runs out of time says so, rather than reporting a lost
// leader. A slow import ends with ErrNoLeader on the leader, and with ErrUnknownOutcome on a follower.
func TestTimeoutIsNotBlamedOnTheLeader(t *testing.T) {
	t.Parallel()

	const late = "the cluster did not respond in time"
	spec := e2e.Swagger("d", "D", "ok", "")
	for _, c := range []struct {
		method, path, body string
		err                error
		want               string
	}{
		{"POST", "/v1/domains", spec, store.ErrNoLeader, "50300 " + late},
		{"POST", "/v1/domains", spec, store.ErrUnknownOutcome, "the outcome is unknown: " + late},
		{"GET", "/v1/domains/d", "", store.ErrNoLeader, "50300 " + late},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := httptest.NewRequest(c.method, "http://127.0.0.1"+c.path, strings.NewReader(c.body))
			r.Header.Set("Content-Type", "application/json")
			w := httptest.NewRecorder()

			admin.New(admin.Config{Control: slowCluster{err: c.err}}).ServeHTTP(w, r)
			if w.Code != 503 || !strings.Contains(w.Body.String(), c.want) {
				t.Errorf("%s %s after %q: got %d %s, want 503 with %s", c.method, c.path, c.err, w.Code, w.Body, c.want)
			}
		})
	}
}

// TestTakenURLsAndTheirAllocations checks that a dry run warns about another API's URL, and that it doesn't list all APIs to find out,
// because `tollgate apply` makes one dry run per API. It counts allocations, so it doesn't run in parallel.
func TestTakenURLsAndTheirAllocations(t *testing.T) {
	n := nodetest.Start(t, 1).Nodes[0]
	post := func(query, name, url string) e2e.Response {
		r := e2e.Admin(t, n, "POST", "/v1/apis?"+query, fmt.Sprintf("apis: {%s: {urls: %q, backend: 'http://127.0.0.1:1'}}", name, url))
		r.WantStatus(t, 200)
		return r
	}
	post("deploy=true", "live", "http://shop.example/live")
	post("", "draft", "http://shop.example/draft")
	for _, c := range []struct {
		name, url string
		taken     bool
	}{
		{"other", "http://shop.example/live", true},
		{"other", "https://shop.example/live", true},
		{"other", "http://shop.example/draft", false},
		{"live", "http://shop.example/live", false},
	} {
		if r := post("dryRun=true", c.name, c.url); strings.Contains(r.Body, "is a URL of the API") != c.taken {
			t.Errorf("%+v: %v", c, r)
		}
	}

	allocations := func() float64 {
		return testing.AllocsPerRun(50, func() { post("dryRun=true&deploy=true", "other", "http://shop.example/other") })
	}
	const more = 200
	few := allocations()
	for i := range more {
		post("deploy=true", fmt.Sprint("api", i), fmt.Sprint("http://shop.example/", i))
	}
	if many := allocations(); many > few+more/2 {
		t.Errorf("a dry run makes %.0f allocations, and %.0f with %d more APIs", few, many, more)
	}
}
