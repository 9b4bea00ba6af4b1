package node_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
)

// TestProducts: a product is published, changed, listed and deleted at any node, with consumers
// of its own. An API and a product do not take each other's place.
func TestProducts(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	limits := func(n int) string {
		list := make([]string, n)
		for i := range list {
			list[i] = fmt.Sprintf(`{"maxUsageQuota":5,"resetTimeSeconds":%d}`, 3600+i)
		}
		return strings.Join(list, ",")
	}
	for _, key := range []string{"shop", "full"} {
		quotas := ""
		if key == "full" {
			quotas = `,"USAGE_QUOTA":{"usageQuotaBeans":[` + limits(32) + `]}`
		}
		api(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", `{"swagger":"2.0","info":{"title":"A","version":"1"},"basePath":"/`+key+`","schemes":["http"],
			"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[`+limits(2)+`]}}}}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{}`+quotas+`}}}`).is(t, 200)
	}
	product := func(apis string, n int) string {
		return `{"product":"partners","title":"Partners","apis":[` + apis + `],"quotas":[{"maxUsageQuota":7,"resetTimeSeconds":60,"by":"label:organisation"},` + limits(n) + `]}`
	}
	if r := api(t, c.Nodes[1], "POST", "/v1/domains?dryRun=true", product(`"shop","f*"`, 30)); !strings.Contains(r.body, "would count on 65 quota conditions") {
		t.Errorf("a dry run says %v", r)
	}
	api(t, c.Nodes[1], "POST", "/v1/domains?deploy=true", product(`"shop","f*"`, 30)).is(t, 409)
	api(t, c.Nodes[1], "POST", "/v1/domains?deploy=true", product(`"shop","f*"`, 29)).is(t, 200)
	api(t, c.Nodes[2], "PUT", "/v1/domains/shop?deploy=true", product(`"full"`, 1)).is(t, 409)

	var products []struct {
		Key           string
		Domains, APIs []string
	}
	api(t, c.Nodes[2], "GET", "/v1/products", "").into(t, &products)
	if got := fmt.Sprint(products); got != "[{partners [full shop] [shop f*]}]" {
		t.Errorf("products: %s", got)
	}
	var overview struct {
		Domains []struct {
			Key           string
			Product, Live bool
		}
	}
	api(t, c.Nodes[2], "GET", "/v1/overview", "").into(t, &overview)
	if got := fmt.Sprint(overview.Domains); !strings.Contains(got, "{partners true true}") || !strings.Contains(got, "{shop false true}") {
		t.Errorf("the overview has %s", got)
	}
	for i, id := range []string{"kim@acme.example", "lee"} {
		api(t, c.Nodes[i], "PUT", "/v1/domains/partners/consumers/"+id, `{"name":"N","labels":{"organisation":"Acme"}}`).is(t, 200)
	}
	api(t, c.Nodes[2], "PUT", "/v1/domains/partners/consumers/lee", `{"suspended":true,"labels":{"region":"eu"}}`).is(t, 200)
	for query, want := range map[string]string{"": "kim@acme.example lee", "?search=ACME.ex": "kim@acme.example", "?label=region=eu": "lee", "?suspended=true&label=organisation": "lee", "?plan=x": ""} {
		var found []struct {
			ID, Name string
			Labels   map[string]string
		}
		api(t, c.Nodes[0], "GET", "/v1/domains/partners/consumers"+query, "").into(t, &found)
		var ids []string
		for _, c := range found {
			if ids = append(ids, c.ID); c.Name != "N" || c.Labels["organisation"] != "Acme" {
				t.Errorf("%q lost what was not changed: %+v", query, c)
			}
		}
		if got := strings.Join(ids, " "); got != want {
			t.Errorf("%q found %q, want %q", query, got, want)
		}
	}
	api(t, c.Nodes[1], "DELETE", "/v1/domains/partners?confirm=partners", "").is(t, 200)
	api(t, c.Nodes[0], "GET", "/v1/domains/partners/consumers", "").is(t, 404)
}

// TestRestoredProducts: after a restore, every node knows the consumers of a product again.
func TestRestoredProducts(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(`{"swagger":"2.0","info":{"title":"A","version":"1"},"basePath":"/shop","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{}}}}`)
	c.Deploy(`{"product":"partners","apis":["s*"],"quotas":[{"maxUsageQuota":1000,"resetTimeSeconds":3600,"by":"label:organisation"}]}`)
	api(t, c.Nodes[0], "PUT", "/v1/domains/partners/consumers/kim", `{"labels":{"organisation":"Acme"}}`).is(t, 200)
	var made struct{ Key string }
	api(t, c.Nodes[0], "POST", "/v1/domains/partners/consumers/kim/keys", "").into(t, &made)
	file := backup(t, c.Nodes[1])
	api(t, c.Nodes[1], "DELETE", "/v1/domains/partners?confirm=partners", "").is(t, 200)
	with(t, c.Nodes[2], "/shop/x", "X-Api-Key", made.Key).is(t, 401)
	restore(t, c.Nodes[2], file, "?confirm=true").is(t, 200)
	for _, n := range c.Nodes {
		with(t, n, "/shop/x", "X-Api-Key", made.Key).is(t, 200)
	}
}
