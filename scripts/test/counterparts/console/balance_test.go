package console

import (
	"net/http"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
)

// TestBalance tops up a balance on the consumer's page.
func TestBalance(t *testing.T) {
	b := open(t)
	c := nodetest.Start(t, 1)
	c.Raised()
	c.Deploy(`{"apis":{"chat":{"backend":"http://127.0.0.1:1","auth":"apiKey"}}}`)
	c.Deploy(`{"products":{"llm":{"apis":"chat","prepaid":true}}}`)
	base := c.Nodes[0].AdminURL()
	admin := &api.Client{URL: base, HTTP: &http.Client{}}
	if err := admin.Call(t.Context(), http.MethodPut, api.ConsumerPath("llm", "acme"), struct{}{}, nil); err != nil {
		t.Fatal(err)
	}
	b.goes(base + "/console/#/domains/llm/consumers/acme")
	b.sees("Prepaid balance")
	b.enter("Amount", "500")
	b.enter("Top-up ID", "invoice-1042")
	b.press("Top up")
	b.sees("The balance is 500.")
	b.sees("invoice-1042")
	b.sound(host(base))
}
