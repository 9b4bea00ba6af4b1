package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// admin sends a request to the admin API.
func admin(t *testing.T, c *nodetest.Cluster, method, path, body string, into any) {
	t.Helper()
	r, _ := http.NewRequest(method, c.Nodes[0].AdminURL()+path, strings.NewReader(body))
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(into); err != nil || resp.StatusCode != 200 {
		t.Fatalf("%s %s: %s, %v", method, path, resp.Status, err)
	}
}

// TestProduct checks that a product's page shows its APIs, plans, quota usage and consumers.
// A consumer can be found, and is shown with its keys, labels and counters.
func TestProduct(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 3, steady)
	c.Raised()
	for _, key := range []string{"maps", "orders-eu"} {
		c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":%q,"version":"1"},"basePath":"/%s","schemes":["http"],
			"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"x"}}}}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"API_KEY":{}}}}`, key, key))
	}
	c.Deploy(`{"product":"partners","title":"Partner APIs","apis":["maps","orders-*","later"],"quotas":[
		{"maxUsageQuota":10,"period":{"unit":"month","timeZone":"UTC"},"by":"consumer","plans":{"team":1000}},
		{"maxUsageQuota":5000,"period":{"unit":"month","timeZone":"UTC"},"by":"label:organisation"},
		{"maxUsageQuota":2000000,"period":{"unit":"month","timeZone":"UTC"}}]}`)
	keys := map[string]string{}
	for i := range 12 {
		id, plan := fmt.Sprintf("kim%d@acme.example", i), []string{"", "team"}[i%2]
		path := "/v1/domains/partners/consumers/" + id
		var made struct{ Key string }
		admin(t, c, "PUT", path, fmt.Sprintf(`{"name":"App %d","plan":%q,"labels":{"organisation":"acme-inc"}}`, i, plan), &made)
		admin(t, c, "POST", path+"/keys", "", &made)
		keys[id] = made.Key
	}
	for id, calls := range map[string]int{"kim4@acme.example": 9, "kim5@acme.example": 40} {
		for i := range calls {
			r, _ := http.NewRequest(http.MethodGet, "http://"+c.Nodes[i%3].ProxyAddr()+"/"+[]string{"maps", "orders-eu"}[i%2]+"/x", nil)
			r.Header.Set("X-Api-Key", keys[id])
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != 200 {
				t.Fatalf("%s: %s", id, resp.Status)
			}
		}
	}
	base := c.Nodes[0].AdminURL()
	b.goes(base + "/console/#/domains")
	b.sees("1 product")
	b.each("products")
	b.press("partners")
	b.sees("These APIs do not exist yet: later")
	b.sees("2_000_000/month")
	b.each("product")
	b.press("Quotas")
	b.sees("49 of 2,000,000")
	b.sees("9 of 10")
	b.press("Statistics")
	b.sees("orders-eu")
	b.goes(base + "/console/#/domains/partners?label=organisation") // the URL format of earlier releases
	b.sees("acme-inc")
	b.enter("Find a consumer", "KIM4@")
	poll.Until(t, "only the one is found", func() error {
		text := b.text()
		return poll.That(strings.Contains(text, "App 4") && !strings.Contains(text, "App 5"), text)
	})
	if address := eval[string](b, "location.hash"); address != "#/domains/partners/consumers?label=organisation&search=KIM4%40" {
		t.Errorf("the address is %s", address)
	}
	b.press("kim4@acme.example")
	b.sees(keys["kim4@acme.example"][:11])
	b.sees("9 of 10")
	b.sees("shared by all customers with organisation=acme-inc")
	b.sees("49 of 5,000")
	b.press("Suspend")
	b.press("Suspend it")
	b.sees("kim4@acme.example is suspended.")
	b.sees("Lift the suspension")
	b.enter("Labels", "region=eu\n") // in front of the other
	b.press("Save")
	b.sees("kim4@acme.example was saved.")
	var after struct {
		Suspended bool
		Labels    map[string]string
	}
	admin(t, c, "GET", "/v1/domains/partners/consumers/kim4@acme.example", "", &after)
	if !after.Suspended || after.Labels["region"] != "eu" || after.Labels["organisation"] != "acme-inc" {
		t.Errorf("the consumer is %+v", after)
	}
	b.sound(host(base))
}

// TestRevocationPending checks that the console names a node that has not confirmed a revocation.
func TestRevocationPending(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 3, steady)
	c.Raised()
	c.Deploy(`{"apis":{"shop":{"backend":"http://127.0.0.1:1","auth":"apiKey"}}}`)
	admin(t, c, "PUT", "/v1/domains/shop/consumers/kim", "{}", new(any))
	leader, away := c.Leader(), c.Nodes[0]
	if away == leader {
		away = c.Nodes[1]
	}
	away.Isolate()
	b.goes(leader.AdminURL() + "/console/#/domains/shop/consumers/kim")
	b.sees("Usage and rejections")
	b.press("Suspend")
	b.press("Suspend it")
	b.sees("kim is suspended. It has not been confirmed by " + away.ID + " yet. Until then, its requests may still be accepted there.")
	b.sees("Lift the suspension") // the page is redrawn after the message appears, which takes the focus away
	b.press("Delete the customer")
	b.press("Delete it")
	b.sees("kim was deleted. It has not been confirmed by " + away.ID)
}
