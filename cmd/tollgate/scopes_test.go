package main

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestScopedToken runs the CLI against a real node, as a team that shares the cluster with another one.
func TestScopedToken(t *testing.T) {
	root, team := "root-"+secret32, "team-"+secret32
	tokens := writeFile(t, "tokens", "admin lee "+root+"\nadmin:shop-* kim "+team+"\n")
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AdminTokenFile = tokens })
	c.Raised()
	node := c.Nodes[0]
	as := func(token, args string) outcome {
		return command{args: words(args), env: []string{"TOLLGATE_ADMIN_URL=" + node.AdminURL(), "TOLLGATE_TOKEN=" + token}}.run(t.Context())
	}
	must := func(token, args string) string {
		t.Helper()
		got := as(token, args)
		if got.status != 0 {
			t.Fatalf("%s: %+v", args, got)
		}
		return got.out + got.err
	}
	get := func(url, token string) string {
		t.Helper()
		r, _ := http.NewRequest(http.MethodGet, url, nil)
		r.Header.Set("Authorization", "Bearer "+token)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return string(body)
	}
	file := func(text string) string {
		return writeFile(t, "tollgate.yaml", strings.ReplaceAll(text, "BACKEND", "backend: http://"+nodetest.FreeAddr(t)+", auth: apiKey"))
	}
	must(root, "apply -f "+file(`
apis:
  rival: {BACKEND}
  rival-pay: {BACKEND, urls: "https://pay.example/v1"}
  shop-old: {BACKEND, urls: /rival-free}
  shop-eu: {BACKEND}
products:
  rival-all: {apis: ["*"]}
  shop-all: {apis: ["*"]}`))
	// Dropping another team's API from a product would make that API free.
	narrower := file("products: {shop-all: {apis: [shop-*]}}")
	for _, args := range []string{"apply -f " + narrower, "import --deploy " + narrower, "delete shop-all --confirm shop-all", "apply --prune --yes -f " + file("apis: {shop-eu: {BACKEND}}")} {
		if got := as(team, args); got.status != 1 || !strings.Contains(got.err, `product "shop-all" includes an API of another team`) || !strings.Contains(got.err, "(40300)") {
			t.Errorf("%s: %+v", args, got)
		}
	}
	must(root, "apply -f "+narrower)
	must(root, "import "+file(`apis: {shop-eu: {BACKEND, urls: "https://pay.example/v1/cards"}}`))
	must(root, "import "+file(`products: {shop-every: {apis: ["*"]}}`))
	must(root, "consumers put rival-all acme")
	key := strings.TrimSpace(as(root, "keys add rival-all acme").out)
	for _, name := range []string{"rival", "shop-eu"} {
		get("http://"+node.ProxyAddr()+"/"+name+"/x", "")
	}

	for args, want := range map[string]string{
		"apply -f " + file(`apis: {rival: {BACKEND}}`):                                      `access to "rival"`,
		"apply -f " + file(`apis: {shop-new: {BACKEND, urls: "https://pay.example/v1/x"}}`): "would take requests from another API",
		"apply -f " + file(`apis: {shop-new: {BACKEND, urls: "https://gw.example"}}`):       "would take requests from another API",
		"apply -f " + file(`products: {shop-new: {apis: [shop-eu, rival]}}`):                `access to "rival"`,
		"import " + file(`products: {shop-new: {apis: ["s*"]}}`):                            `access to "s*"`,
		"apply -f " + file(`apis: {shop-new: {BACKEND, urls: /}}`):                          "every request that no other API serves",
		"import --deploy " + file(`apis: {shop-new: {BACKEND, urls: /}}`):                   "every request that no other API serves",
		"deploy shop-eu":                             "would take requests from another API",
		"rollback shop-eu 2":                         "would take requests from another API",
		"rollback shop-all 1":                        `access to "*"`,
		"clone shop-every shop-copy":                 `access to "*"`,
		"clone shop-eu mine":                         `access to "mine"`,
		"clone rival shop-copy":                      `access to "rival"`,
		"consumers move shop-eu rival-all":           `access to "rival-all"`,
		"quota shop-eu --caller rival-all/acme":      `access to "rival-all"`,
		"usage rival":                                `access to "rival"`,
		"export missing":                             `access to "missing"`,
		"explain GET /rival/x":                       "does not reach an API in scope",
		"explain GET /shop-eu/x -H X-Api-Key:" + key: "belong to another product",
		"explain GET /missing":                       "does not reach an API in scope",
		"members":                                    "requires an unscoped token",
	} {
		if got := as(team, args); got.status != 1 || !strings.Contains(got.err, want) || !strings.Contains(got.err, "kim's token is limited to shop-*") || strings.Contains(got.err, "rival-pay") {
			t.Errorf("%s: %+v, want %s", args, got, want)
		}
	}

	draft := must(team, "import "+file(`apis: {shop-draft: {BACKEND, urls: "https://pay.example/v1"}}`))
	if !strings.Contains(draft, "would take requests from another API") {
		t.Errorf("no warning about a draft that the token cannot deploy: %s", draft)
	}
	seen := []string{draft, must(team, "apply --prune --yes -f "+file("apis: {shop-eu: {BACKEND}, shop-us: {BACKEND}}\nproducts: {shop-all: {apis: [shop-*]}}"))}
	for _, args := range []string{"status --json", "apis", "products", "audit", "explain GET /shop-eu/x"} {
		seen = append(seen, must(team, args))
	}
	poll.Until(t, "both requests are in the metrics", func() error {
		return errors.Join(
			poll.Contains(get(node.AdminURL()+"/metrics", root), `domain="rival"`),
			poll.Contains(get(node.AdminURL()+"/metrics", team), `domain="shop-eu"`),
		)
	})
	for _, text := range append(seen, get(node.AdminURL()+"/metrics", team)) {
		if strings.Contains(text, "rival") || strings.Contains(text, "tollgate_raft") || !strings.Contains(text, "shop-") {
			t.Errorf("the team sees:\n%s", text)
		}
	}
	if got := must(team, "status"); !strings.Contains(got, "limited to shop-*") || !strings.Contains(got, "2 APIs, 2 live") {
		t.Errorf("status: %s", got)
	}
	if got := must(root, "apis") + must(root, "products"); strings.Contains(got, "shop-old") || !strings.Contains(got, "rival-pay") || !strings.Contains(got, "rival-all") {
		t.Errorf("after the team's --prune:\n%s", got)
	}
}

// TestScopeHidesOtherProducts checks what a team learns about the customers that another team's product brings to its API.
func TestScopeHidesOtherProducts(t *testing.T) {
	t.Parallel()
	root, team := "root-"+secret32, "team-"+secret32
	tokens := writeFile(t, "tokens", "admin lee "+root+"\nsupport:shop kim "+team+"\n")
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AdminTokenFile = tokens })
	c.Raised()
	node := c.Nodes[0]
	as := func(token, args string) outcome {
		return command{args: words(args), env: []string{"TOLLGATE_ADMIN_URL=" + node.AdminURL(), "TOLLGATE_TOKEN=" + token}}.run(t.Context())
	}
	must := func(token, args string) string {
		t.Helper()
		got := as(token, args)
		if got.status != 0 {
			t.Fatalf("%s: %+v", args, got)
		}
		return got.out
	}
	must(root, "apply -f "+writeFile(t, "tollgate.yaml", `
apis:
  shop:
    backend: http://`+nodetest.FreeAddr(t)+`
    auth: apiKey
    respond: {status: 200}
    limits: [9/24h by consumer, "9/month by label:org"]
    plans: {ours: {limits: 8/24h}}
products:
  rival: {apis: [shop], limits: 9/24h by consumer, plans: {rival-gold: {limits: 8/24h}, rival-new: {limits: 7/24h}}}`))
	var key string
	for _, who := range []struct{ name, flags string }{
		{"shop ann", "--plan ours --label org=common"},
		{"rival bob", "--label org=common"},
		{"rival eve", "--plan rival-gold --label org=rival-inc"},
	} {
		must(root, "consumers put "+who.name+" "+who.flags)
		key = strings.TrimSpace(must(root, "keys add "+who.name))
		r, _ := http.NewRequest(http.MethodGet, "http://"+node.ProxyAddr()+"/shop/x", nil)
		r.Header.Set("X-Api-Key", key)
		resp, err := http.DefaultClient.Do(r)
		if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
			t.Fatal(resp, err)
		}
	}
	check := func(args string, keeps ...string) {
		t.Helper()
		poll.Until(t, "the unscoped "+args, func() error { return poll.Contains(must(root, args), "rival") })
		got := as(team, args)
		text := strings.Join(strings.Fields(got.out+got.err), " ")
		for _, want := range keeps {
			if strings.Contains(text, "rival") || !strings.Contains(text, want) {
				t.Errorf("%s: got %s, want %s", args, text, want)
			}
		}
	}
	check("quota shop --top 9", "common", "ann", "(out of scope)")
	check("explain GET /shop/x -H X-Api-Key:"+key, "belong to another product")
	must(root, "consumers put rival eve --plan rival-new --suspended")
	check("explain GET /shop/x -H X-Api-Key:"+key, "belong to another product")

	forbidden := func(args string) {
		t.Helper()
		if got := as(team, args); got.status != 1 || !strings.Contains(got.err, "(40300)") || got.out != "" {
			t.Errorf("%s: %+v, want HTTP 403", args, got)
		}
	}
	const byOrg = " shop --window month --by label:org --caller "
	for _, value := range []string{"rival-inc", "unused"} {
		forbidden("quota shop --caller " + value)
		forbidden("quota reset" + byOrg + value)
		forbidden("quota adjust" + byOrg + value + " --add 5")
	}
	forbidden("quota adjust" + byOrg + "common --add 5")
	for _, caller := range []string{"ann", "common"} {
		if got := must(team, "quota shop --caller "+caller); !strings.Contains(got, "common") {
			t.Errorf("%s: %s", caller, got)
		}
	}
	must(team, "consumers put shop own --label org=own-inc")
	if got := as(team, "quota reset"+byOrg+"own-inc"); !strings.Contains(got.err, "no current window") {
		t.Errorf("the team's own label value: %+v", got)
	}

	for _, caller := range []string{"ann", "rival/bob", "rival/eve"} {
		must(root, "quota reset shop --window 86400 --by consumer --caller "+caller)
	}
	for _, caller := range []string{"common", "rival-inc"} {
		must(root, "quota reset shop --window month --by label:org --caller "+caller)
	}
	const usage = "usage shop --from 2000-01-01 --to 2999-01-01 "
	poll.Until(t, "all records", func() error {
		return errors.Join(
			poll.Equal(strings.Count(must(root, usage+"--json --window 86400 --by consumer"), `"units":1,`), 3),
			poll.Contains(must(root, usage+"--json --window month"), `"units":3,`),
		)
	})
	check(usage+"--window 86400 --by consumer", "ann", "(out of scope) 2")
	check(usage+"--window 86400 --by plan", "ours 1", "(out of scope) 2")
	check(usage+"--window 86400 --by label:org", "common 1", "(out of scope) 2")
	check(usage+"--window month --by label:org", "common 2", "(out of scope) 1")
	check(usage+"--window month --by consumer", "common", "(out of scope)")
	check("audit", "org=common", "org=(out of scope)")
	forbidden(usage + "--caller rival-inc")
	must(team, usage+"--caller common")

	must(root, "consumers move shop rival")
	forbidden("quota shop --caller ann")
	forbidden("quota reset shop --window 86400 --by consumer --caller ann")
}
