package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/nodetest"
)

// generated lists specs in the style of common generators, each with an overlay in testdata/generated. The next
// build renames an endpoint that has a quota.
var generated = []struct{ generator, endpoint, renamed, hint string }{
	{"fastapi", "/items/{item_id}", "/articles/{item_id}", "; the closest route is GET /articles/{item_id}"},
	{"springdoc", "/items/{id}", "/products/{id}", "; the closest route is GET /products/{id}"},
	{"swashbuckle", "/api/Items/{id}", "/api/items/{id}", ", which has /api/items/{id}"},
	{"nestjs", "/api/items/{id}", "/api/v2/items/{id}", "; the closest route is GET /api/v2/items/{id}"},
}

// TestRenamedEndpoint checks that a spec with a renamed endpoint is not deployed until its overlay is fixed, so
// that authentication, quota and CORS always apply.
func TestRenamedEndpoint(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	dir := t.TempDir()
	for _, g := range generated {
		t.Run(g.generator, func(t *testing.T) {
			document, gateway := filepath.Join(dir, g.generator+".json"), filepath.Join(dir, g.generator+".yaml")
			copied := func(to, from string, change ...string) {
				t.Helper()
				text, err := os.ReadFile(filepath.Join("testdata", "generated", from))
				if err == nil {
					err = os.WriteFile(to, []byte(strings.NewReplacer(change...).Replace(string(text))), 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			publish := func() outcome {
				args := []string{"import", "--deploy", "--key", g.generator, document, "--with", gateway}
				return command{args: args, env: []string{"TOLLGATE_ADMIN_URL=http://" + n.AdminAddr()}}.run(t.Context())
			}
			copied(document, g.generator+".json")
			copied(gateway, g.generator+".gateway.yaml")
			if got := publish(); got.status != cli.Done {
				t.Fatalf("the first build: %+v", got)
			}
			protected(t, n, g.generator, g.endpoint)

			copied(document, g.generator+".json", g.endpoint, g.renamed)
			got := publish()
			if want := ": $.paths['" + g.endpoint + "']: is not in " + document + g.hint; got.status != cli.Failed || !strings.Contains(got.err, "\n  "+gateway+":") || !strings.Contains(got.err, want) {
				t.Errorf("the second build: %+v, want %s", got, want)
			}
			protected(t, n, g.generator, g.endpoint)

			copied(gateway, g.generator+".gateway.yaml", g.endpoint, g.renamed)
			if got := publish(); got.status != cli.Done {
				t.Errorf("after the correction: %+v", got)
			}
			protected(t, n, g.generator, g.renamed)
		})
	}
}

// protected checks that an endpoint has its quota and that its API has JWT and CORS.
func protected(t *testing.T, n *nodetest.Node, key, endpoint string) {
	t.Helper()
	url := "http://" + n.ProxyAddr() + "/" + key + strings.NewReplacer("{id}", "7", "{item_id}", "7").Replace(endpoint)
	ask := func(method string, header ...string) *http.Response {
		t.Helper()
		rq, err := http.NewRequestWithContext(t.Context(), method, url, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(header); i += 2 {
			rq.Header.Set(header[i], header[i+1])
		}
		resp, err := http.DefaultClient.Do(rq)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp
	}
	if got := ask(http.MethodGet); got.StatusCode != http.StatusUnauthorized {
		t.Errorf("GET %s without a token: %s", url, got.Status)
	}
	const origin = "https://shop.example"
	if got := ask(http.MethodOptions, "Origin", origin, "Access-Control-Request-Method", "GET"); got.Header.Get("Access-Control-Allow-Origin") != origin {
		t.Errorf("a preflight for %s: %s %v", url, got.Status, got.Header)
	}
	quotas := command{args: []string{"quota", key, "--json"}, env: []string{"TOLLGATE_ADMIN_URL=http://" + n.AdminAddr()}}.run(t.Context())
	if !strings.Contains(quotas.out, `"endpoint":"GET `+endpoint+`"`) || !strings.Contains(quotas.out, `"maxUsageQuota":100,`) {
		t.Errorf("the quotas are %s", quotas.out)
	}
}

// TestApplyGateways checks that shop.gateway.yaml is merged into shop.json, even if only shop.json is applied.
func TestApplyGateways(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(args string, status int, want string) {
		t.Helper()
		got := command{args: words(args), env: []string{"TOLLGATE_ADMIN_URL=http://" + n.AdminAddr()}}.run(t.Context())
		if text := strings.ReplaceAll(got.out+got.err, dir+"/", ""); got.status != status || text != want {
			t.Errorf("tollgate %s\n got %d %s\nwant %d %s", args, got.status, text, status, want)
		}
	}
	const openapi = `{"openapi":"3.1.0","info":{"title":"Shop"},"paths":{"/items":{"get":{}}}}`
	const gateway = "x-toastcloud-apigw:\n  key: shop\n  endpointServer: http://10.0.0.9\npaths:\n  /items:\n    get: {x-toastcloud-apigw: {plugins: {MOCK: {statusCode: 200}}}}\n"
	write("shop.json", openapi)
	write("Shop.Gateway.YAML", gateway)
	write("other.gateway.yaml", strings.Replace("openapi: 3.1.0\ninfo: {title: Other}\npaths: {/x: {get: {}}}\n"+gateway[:strings.Index(gateway, "paths:")], "key: shop", "key: other", 1))
	expect("apply -f "+dir, cli.Done, "other: revision 1 is live, from other.gateway.yaml\n  GET /other/x → http://10.0.0.9/x\n"+
		"shop: revision 1 is live, from shop.json with Shop.Gateway.YAML\n")
	expect("apply -f "+dir+"/shop.json", cli.Done, "shop: unchanged\n")
	changed := writeFile(t, "changed.yaml", strings.Replace(gateway, "200", "201", 1))
	expect("validate "+dir+"/shop.json --with "+changed, cli.Done, "shop.json is valid: API shop (Shop) with 1 route and 0 limits\n")
	expect("import --dry-run "+dir+"/shop.json --with "+changed, cli.Done, "shop: the document is valid; nothing was saved\n1 change from live revision 1:\n"+
		"~ $.paths['/items'].get['x-toastcloud-apigw'].plugins.MOCK.statusCode: 200 -> 201\n")
	expect("validate --key s --endpoint-server http://a "+dir+"/shop.json", cli.Done, "shop.json is valid: API s (Shop) with 1 route and 0 limits\n  GET /s/items → http://a/items\n"+
		"warning: ignoring Shop.Gateway.YAML, which is next to the document; to use it, add --with Shop.Gateway.YAML\n")
	revisions := command{args: words("revisions shop --json"), env: []string{"TOLLGATE_ADMIN_URL=http://" + n.AdminAddr()}}.run(t.Context())
	if !strings.Contains(revisions.out, `"files":["shop.json","Shop.Gateway.YAML"]`) {
		t.Errorf("the revisions are %s", revisions.out)
	}

	write("shop.json", strings.Replace(openapi, "/items", "/articles", 1))
	expect("apply -f "+dir, cli.Failed, "tollgate apply: nothing was changed\n"+
		"  Shop.Gateway.YAML:5: $.paths['/items']: is not in shop.json; the closest route is GET /articles. To serve a route that the document omits, list it under add\n")
	write("shop.json", openapi)
	write("lost.gateway.yaml", gateway)
	expect("apply -f "+dir, cli.Failed, "tollgate apply: nothing was changed\n  lost.gateway.yaml: adds plugins to lost.json or lost.yaml, but neither file is being applied\n")
}
